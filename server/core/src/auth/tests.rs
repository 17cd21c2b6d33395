//! Changes to users and roles, and their errors (contract-api.md, sections 6.2, 6.3).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;

use super::{AuthStore, Caller, LoggedOut, Row, SignedTokens, signer};
use crate::api::{ApiError, AuthRequest, AuthResponse};
use crate::proto::authpb::{Permission, UserAddOptions, permission::Type};
use crate::proto::etcdserverpb as pb;
use crate::time::Wall;
use crate::version::CompatVersion;

fn user_add(name: &str) -> AuthRequest {
    let hashed_password = BASE64.encode(format!("hash of {name}'s"));
    AuthRequest::UserAdd(pb::AuthUserAddRequest {
        name: name.to_owned(),
        hashed_password,
        ..pb::AuthUserAddRequest::default()
    })
}

fn role_add(name: &str) -> AuthRequest {
    AuthRequest::RoleAdd(pb::AuthRoleAddRequest { name: name.to_owned() })
}

fn grant_role(user: &str, role: &str) -> AuthRequest {
    let user = user.to_owned();
    let role = role.to_owned();
    AuthRequest::UserGrantRole(pb::AuthUserGrantRoleRequest { user, role })
}

fn revoke_role(name: &str, role: &str) -> AuthRequest {
    let name = name.to_owned();
    let role = role.to_owned();
    AuthRequest::UserRevokeRole(pb::AuthUserRevokeRoleRequest { name, role })
}

fn grant(role: &str, kind: Type, key: &'static str, end: &'static str) -> AuthRequest {
    let permission =
        Permission { perm_type: kind as i32, key: key.into(), range_end: Bytes::from(end) };
    let name = role.to_owned();
    let perm = Some(permission);
    AuthRequest::RoleGrantPermission(pb::AuthRoleGrantPermissionRequest { name, perm })
}

fn revoke(role: &str, key: &'static str, end: &'static str) -> AuthRequest {
    AuthRequest::RoleRevokePermission(pb::AuthRoleRevokePermissionRequest {
        role: role.to_owned(),
        key: key.into(),
        range_end: end.into(),
    })
}

fn user_delete(name: &str) -> AuthRequest {
    AuthRequest::UserDelete(pb::AuthUserDeleteRequest { name: name.to_owned() })
}

fn role_delete(role: &str) -> AuthRequest {
    AuthRequest::RoleDelete(pb::AuthRoleDeleteRequest { role: role.to_owned() })
}

fn enable() -> AuthRequest {
    AuthRequest::Enable(pb::AuthEnableRequest {})
}

fn disable() -> AuthRequest {
    AuthRequest::Disable(pb::AuthDisableRequest {})
}

/// A store with the root user, after applying `requests`.
fn store(requests: impl IntoIterator<Item = AuthRequest>) -> AuthStore {
    let mut store = AuthStore::default();
    let root = [user_add("root"), grant_role("root", "root")];
    for request in root.into_iter().chain(requests) {
        store.apply(request.clone(), CompatVersion::V3_6).unwrap_or_else(|error| {
            panic!("{request:?}: {error}");
        });
    }
    store
}

fn refusal(store: &AuthStore, request: AuthRequest) -> Option<ApiError> {
    store.clone().apply(request, CompatVersion::V3_6).err()
}

#[test]
fn invalid_requests_fail_with_etcds_errors() {
    use ApiError::{
        InvalidAuthManagement, PermissionNotGiven, PermissionNotGranted, RoleEmpty, RoleExists,
        RoleNotFound, RoleNotGranted, RootRoleMissing, RootUserMissing, UserEmpty, UserExists,
        UserNotFound,
    };
    let nobody = AuthStore::default();
    assert_eq!(refusal(&nobody, enable()), Some(RootUserMissing));
    let mut without_role = AuthStore::default();
    without_role.apply(user_add("root"), CompatVersion::V3_6).unwrap();
    assert_eq!(refusal(&without_role, enable()), Some(RootRoleMissing));

    let store = store([
        user_add("anna"),
        role_add("root"),
        role_add("writer"),
        grant("writer", Type::Write, "a", "c"),
        enable(),
    ]);
    let no_permission = AuthRequest::RoleGrantPermission(pb::AuthRoleGrantPermissionRequest {
        name: "writer".to_owned(),
        perm: None,
    });
    for (request, error) in [
        (user_add(""), UserEmpty),
        (user_add("anna"), UserExists),
        (user_delete("ben"), UserNotFound),
        (user_delete("root"), InvalidAuthManagement),
        (grant_role("ben", "writer"), UserNotFound),
        (grant_role("anna", "reader"), RoleNotFound),
        (revoke_role("anna", "writer"), RoleNotGranted),
        (revoke_role("root", "root"), InvalidAuthManagement),
        (role_add(""), RoleEmpty),
        (role_add("writer"), RoleExists),
        (role_delete("reader"), RoleNotFound),
        (role_delete("root"), InvalidAuthManagement),
        (no_permission, PermissionNotGiven),
        (grant("writer", Type::Read, "", "\0"), InvalidAuthManagement),
        (grant("writer", Type::Read, "b", "a"), InvalidAuthManagement),
        (grant("reader", Type::Read, "a", ""), RoleNotFound),
        (revoke("writer", "a", "b"), PermissionNotGranted),
    ] {
        assert_eq!(refusal(&store, request.clone()), Some(error), "{request:?}");
    }
}

#[test]
fn the_auth_revision_counts_changes() {
    let mut store = store([role_add("writer"), user_add("anna")]);
    assert_eq!(store.revision(), 5);
    for (request, revision) in [
        (grant_role("anna", "writer"), 6),
        (grant_role("anna", "writer"), 6),
        (enable(), 6),
        (enable(), 6),
        (grant("writer", Type::Write, "a", ""), 7),
        (disable(), 8),
        (disable(), 8),
        (role_delete("writer"), 9),
    ] {
        store.apply(request.clone(), CompatVersion::V3_6).unwrap();
        assert_eq!(store.revision(), revision, "{request:?}");
    }
    assert!(store.user(b"anna").unwrap().roles.is_empty());
}

#[test]
fn a_user_has_the_union_of_its_roles_permissions() {
    let mut store = store([
        user_add("anna"),
        role_add("reader"),
        role_add("writer"),
        grant("reader", Type::Read, "a", "m"),
        grant("writer", Type::Readwrite, "m", "z"),
        grant_role("anna", "reader"),
        grant_role("anna", "writer"),
        enable(),
    ]);
    let caller = |store: &AuthStore, user: &str| Caller {
        user: user.to_owned(),
        revision: store.revision(),
    };
    let anna = caller(&store, "anna");
    assert_eq!(store.may_read(&anna, b"a", b"z"), Ok(()));
    assert_eq!(store.may_write(&anna, b"x", b""), Ok(()));
    assert_eq!(store.may_write(&anna, b"a", b""), Err(ApiError::PermissionDenied));
    assert_eq!(store.may_write(&caller(&store, "root"), b"a", b"\0"), Ok(()));
    assert_eq!(store.may_read(&caller(&store, "ben"), b"a", b""), Err(ApiError::PermissionDenied));
    assert_eq!(store.may_read(&Caller::default(), b"a", b""), Err(ApiError::UserEmpty));
    assert_eq!(store.require_root(&anna), Err(ApiError::PermissionDenied));
    assert_eq!(store.require_root(&caller(&store, "stranger")), Err(ApiError::UserNotFound));

    store.apply(revoke("writer", "m", "z"), CompatVersion::V3_6).unwrap();
    assert_eq!(store.may_write(&anna, b"x", b""), Err(ApiError::AuthRevisionOld));
    let anna = caller(&store, "anna");
    assert_eq!(store.may_write(&anna, b"x", b""), Err(ApiError::PermissionDenied));
    assert_eq!(store.may_read(&anna, b"b", b"c"), Ok(()));
}

#[test]
fn changing_a_password_or_disabling_auth_invalidates_tokens() {
    let mut store = store([user_add("anna"), enable()]);
    let change = AuthRequest::UserChangePassword(pb::AuthUserChangePasswordRequest {
        name: "anna".to_owned(),
        hashed_password: BASE64.encode("new"),
        ..pb::AuthUserChangePasswordRequest::default()
    });
    let mut logged_out = |request| {
        let outcome = store.apply(request, CompatVersion::V3_6).unwrap();
        (outcome.changed.unwrap(), store.clone())
    };
    let (changed, store) = logged_out(change);
    assert_eq!(changed.logged_out, Some(LoggedOut::User("anna".to_owned())));
    assert_eq!(changed.rows, [Row::User("anna".into()), Row::Revision]);
    assert_eq!(store.password("anna").unwrap(), "new");
    let (changed, _) = logged_out(disable());
    assert_eq!(changed.logged_out, Some(LoggedOut::All));
}

#[test]
fn a_user_without_a_password_cannot_log_in_with_one() {
    let add = AuthRequest::UserAdd(pb::AuthUserAddRequest {
        name: "host".to_owned(),
        options: Some(UserAddOptions { no_password: true }),
        ..pb::AuthUserAddRequest::default()
    });
    let store = store([add, enable()]);
    assert_eq!(store.password("host"), Err(ApiError::NoPasswordUser));
    assert_eq!(store.may_log_in("host"), Err(ApiError::AuthFailed));
    assert_eq!(store.password("nobody"), Err(ApiError::AuthFailed));
    assert_eq!(AuthStore::default().password("host"), Err(ApiError::AuthNotEnabled));
}

#[test]
fn users_are_listed_by_name_and_the_root_role_depends_on_the_version() {
    let mut store = store([user_add("ben"), user_add("anna"), role_add("root")]);
    let mut ask = |request, compat| store.apply(request, compat).unwrap().response;
    let users = AuthRequest::UserList(pb::AuthUserListRequest {});
    let AuthResponse::UserList(list) = ask(users, CompatVersion::V3_6) else { panic!("a list") };
    assert_eq!(list.users, ["anna", "ben", "root"]);
    let root = || AuthRequest::RoleGet(pb::AuthRoleGetRequest { role: "root".to_owned() });
    for (compat, count) in [(CompatVersion::V3_5, 0), (CompatVersion::V3_6, 1)] {
        let AuthResponse::RoleGet(role) = ask(root(), compat) else { panic!("a role") };
        assert_eq!(role.perm.len(), count, "{compat:?}");
    }
}

#[test]
fn a_store_rebuilt_from_its_records_is_identical() {
    let store = store([
        user_add("anna"),
        role_add("writer"),
        grant("writer", Type::Write, "a", "c"),
        grant_role("anna", "writer"),
        enable(),
    ]);
    let users = ["anna", "root"].map(|name| store.user(name.as_bytes()).cloned().unwrap());
    let roles = [store.role(b"writer").cloned().unwrap()];
    let again = AuthStore::from_parts(true, store.revision(), users, roles);
    assert_eq!(again.digest(), store.digest());
    let anna = Caller { user: "anna".to_owned(), revision: store.revision() };
    assert_eq!(again.may_write(&anna, b"b", b""), Ok(()));
    assert_ne!(AuthStore::default().digest(), store.digest());
    assert_eq!(AuthStore::default().digest(), 0);
}

#[test]
fn a_revocation_covers_only_the_earlier_signed_tokens_of_its_user() {
    let now = Wall::from_unix_nanos(0);
    let mut tokens = SignedTokens::new(signer("a", true));
    tokens.revoke("anna", 8);
    let mut present = |user: &str, revision| {
        let token = tokens.issue(&Caller { user: user.to_owned(), revision }, now).unwrap();
        tokens.verify(token.as_bytes(), now).unwrap();
        tokens.caller(token.as_bytes()).err()
    };
    assert_eq!(present("anna", 7), Some(ApiError::AuthRevisionOld));
    assert_eq!(present("anna", 8), None);
    assert_eq!(present("ben", 7), None);
}
