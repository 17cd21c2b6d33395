//! Members with authentication enabled (contract-api.md, section 6).

use std::time::Duration;

use crate::api::{ApiError, AuthRequest, AuthResponse, Request, Response};
use crate::auth::signer;
use crate::id::CallId;
use crate::member::io::{Credentials, Input, PeerCall, StreamItem, StreamKind, StreamMessage};
use crate::member::tests::cluster::Cluster;
use crate::member::tests::{get, put, serializable, value};
use crate::proto::authpb::{Permission, permission::Type};
use crate::proto::etcdserverpb as pb;
use crate::proto::{v3electionpb, v3lockpb};
use pb::watch_request::RequestUnion;

const SECOND: Duration = Duration::from_secs(1);

fn auth(request: AuthRequest) -> Request {
    Request::Auth(Box::new(request))
}

fn user_add(name: &str) -> Request {
    auth(AuthRequest::UserAdd(pb::AuthUserAddRequest {
        name: name.to_owned(),
        password: format!("{name}'s"),
        ..pb::AuthUserAddRequest::default()
    }))
}

fn grant_role(user: &str, role: &str) -> Request {
    let user = user.to_owned();
    let role = role.to_owned();
    auth(AuthRequest::UserGrantRole(pb::AuthUserGrantRoleRequest { user, role }))
}

fn revoke_role(name: &str, role: &str) -> Request {
    let name = name.to_owned();
    let role = role.to_owned();
    auth(AuthRequest::UserRevokeRole(pb::AuthUserRevokeRoleRequest { name, role }))
}

fn login(cluster: &mut Cluster, index: usize, name: &str) -> Result<Credentials, ApiError> {
    let request = pb::AuthenticateRequest { name: name.to_owned(), password: format!("{name}'s") };
    match cluster.ask(index, Request::Authenticate(request))? {
        Response::Auth(AuthResponse::Authenticate(response)) => {
            Ok(Credentials::Token(response.token.into()))
        }
        other => panic!("{other:?}"),
    }
}

/// A cluster with root, and with anna, who may read and write the prefix `a`.
pub(in crate::member::tests) fn guarded(size: usize, configure: impl Fn(&mut Cluster)) -> Cluster {
    let mut cluster = Cluster::new(size);
    for config in &mut cluster.configs {
        config.bcrypt_cost = 4;
    }
    configure(&mut cluster);
    cluster.start_all();
    let permission =
        Permission { perm_type: Type::Readwrite as i32, key: "a".into(), range_end: "b".into() };
    let role = || "a-role".to_owned();
    for request in [
        user_add("root"),
        grant_role("root", "root"),
        user_add("anna"),
        auth(AuthRequest::RoleAdd(pb::AuthRoleAddRequest { name: role() })),
        auth(AuthRequest::RoleGrantPermission(pb::AuthRoleGrantPermissionRequest {
            name: role(),
            perm: Some(permission),
        })),
        grant_role("anna", "a-role"),
        put("a1", "before"),
        put("x", "before"),
        auth(AuthRequest::Enable(pb::AuthEnableRequest {})),
    ] {
        cluster.ask(0, request).expect("nobody is asked who they are yet");
    }
    cluster
}

#[test]
fn a_user_is_limited_to_its_roles_and_root_is_not() {
    let mut cluster = guarded(3, |_| {});
    for index in 0..3 {
        assert_eq!(cluster.ask(index, get("a1")), Err(ApiError::UserEmpty));
        assert_eq!(cluster.ask(index, put("a1", "1")), Err(ApiError::UserEmpty));
        let unknown = Credentials::Token("word.1".into());
        assert_eq!(cluster.ask_as(index, get("a1"), &unknown), Err(ApiError::InvalidAuthToken));

        let anna = login(&mut cluster, index, "anna").expect("her password");
        for other in 0..3 {
            cluster.ask_as(other, put("a1", "1"), &anna).expect("hers");
            let read = cluster.ask_as(other, get("a1"), &anna).expect("hers");
            assert_eq!(value(read).as_deref(), Some("1"));
            for denied in [put("x", "1"), get("x"), serializable("x")] {
                let answer = cluster.ask_as(other, denied, &anna);
                assert_eq!(answer, Err(ApiError::PermissionDenied));
            }
        }
        let root = login(&mut cluster, index, "root").expect("its password");
        cluster.ask_as(index, put("x", "1"), &root).expect("root may");
        let compact = || Request::Compact(pb::CompactionRequest { revision: 2, physical: false });
        assert_eq!(cluster.ask_as(index, compact(), &anna), Err(ApiError::PermissionDenied));
    }
    let wrong = pb::AuthenticateRequest { name: "anna".to_owned(), password: "another".to_owned() };
    assert_eq!(cluster.ask(0, Request::Authenticate(wrong)), Err(ApiError::AuthFailed));
}

#[test]
fn a_transaction_needs_permission_for_both_branches() {
    let mut cluster = guarded(1, |_| {});
    let anna = login(&mut cluster, 0, "anna").expect("her password");
    let op = |request: Request| {
        let request = match request {
            Request::Put(put) => pb::request_op::Request::RequestPut(put),
            Request::Range(range) => pb::request_op::Request::RequestRange(range),
            Request::Txn(txn) => pb::request_op::Request::RequestTxn(Box::new(txn)),
            other => panic!("{other:?}"),
        };
        pb::RequestOp { request: Some(request) }
    };
    let txn = |success: Vec<Request>, failure: Vec<Request>| {
        Request::Txn(pb::TxnRequest {
            compare: Vec::new(),
            success: success.into_iter().map(op).collect(),
            failure: failure.into_iter().map(op).collect(),
        })
    };
    let nested = || txn(vec![put("a2", "1")], vec![get("x")]);
    let with_previous = Request::Put(pb::PutRequest {
        key: "x".into(),
        prev_kv: true,
        ..pb::PutRequest::default()
    });
    for (request, is_allowed) in [
        (txn(vec![put("a1", "2"), get("a1")], vec![]), true),
        (txn(vec![get("a1")], vec![get("x")]), false),
        (txn(vec![put("a1", "2")], vec![put("x", "2")]), false),
        (txn(vec![nested()], vec![]), false),
        (txn(vec![with_previous], vec![]), false),
    ] {
        let answer = cluster.ask_as(0, request.clone(), &anna);
        let expected = if is_allowed { Ok(()) } else { Err(ApiError::PermissionDenied) };
        assert_eq!(answer.map(drop), expected, "{request:?}");
    }
}

#[test]
fn role_and_password_changes_affect_existing_tokens() {
    let mut cluster = guarded(3, |_| {});
    let root = login(&mut cluster, 0, "root").expect("its password");
    let anna = login(&mut cluster, 1, "anna").expect("her password");
    cluster.ask_as(0, revoke_role("anna", "a-role"), &root).expect("root may");
    assert_eq!(cluster.ask_as(2, get("a1"), &anna), Err(ApiError::PermissionDenied));
    let change = AuthRequest::UserChangePassword(pb::AuthUserChangePasswordRequest {
        name: "anna".to_owned(),
        password: "new".to_owned(),
        ..pb::AuthUserChangePasswordRequest::default()
    });
    assert_eq!(cluster.ask_as(0, auth(change.clone()), &anna), Err(ApiError::PermissionDenied));
    cluster.ask_as(0, auth(change), &root).expect("root may");
    cluster.run(SECOND);
    assert_eq!(cluster.ask_as(2, get("a1"), &anna), Err(ApiError::InvalidAuthToken));
    assert_eq!(login(&mut cluster, 2, "anna"), Err(ApiError::AuthFailed));
}

#[test]
fn a_request_waits_until_the_member_has_applied_its_token() {
    let mut cluster = guarded(3, |_| {});
    let behind = (0..3).find(|index| cluster.leader() != Some(*index)).expect("a follower");
    let other = (0..3).find(|index| *index != behind).expect("another");
    cluster.isolate(behind);
    let anna = login(&mut cluster, other, "anna").expect("her password");
    let read = cluster.request_as(behind, serializable("a1"), &anna);
    let watch = cluster.open_as(behind, StreamKind::Watch, 1 << 20, &anna);
    let message = Box::new(StreamMessage::Watch(create("a1")));
    cluster.input(behind, Input::StreamMessage { id: watch, message });
    cluster.run(SECOND);
    assert!(!cluster.replies.contains_key(&read), "it does not know the token yet");
    cluster.cut.clear();
    cluster.run(3 * SECOND);
    let read = cluster.replies.remove(&read).expect("served").expect("her key");
    assert_eq!(value(read).as_deref(), Some("before"));
    assert!(matches!(&cluster.items[&watch][..], [StreamItem::Watch(first)] if !first.canceled));
}

fn create(key: &'static str) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest {
        key: key.into(),
        range_end: "\0".into(),
        ..pb::WatchCreateRequest::default()
    };
    let create = if key == "a1" {
        pb::WatchCreateRequest { range_end: "b".into(), ..create }
    } else {
        create
    };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

#[test]
fn an_unauthorized_watch_is_refused_and_its_stream_stays_open() {
    let mut cluster = guarded(1, |_| {});
    let anna = login(&mut cluster, 0, "anna").expect("her password");
    let watch = cluster.open_as(0, StreamKind::Watch, 1 << 20, &anna);
    for key in ["a", "a1"] {
        let message = Box::new(StreamMessage::Watch(create(key)));
        cluster.input(0, Input::StreamMessage { id: watch, message });
    }
    let [StreamItem::Watch(refused), StreamItem::Watch(created)] = &cluster.items[&watch][..]
    else {
        panic!("{:?}", cluster.items[&watch])
    };
    let reason = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    assert!(refused.canceled && refused.cancel_reason == reason, "{refused:?}");
    assert!(created.created && !created.canceled);
}

#[test]
fn using_a_lease_requires_permission_for_all_its_keys() {
    let mut cluster = guarded(1, |_| {});
    let root = login(&mut cluster, 0, "root").expect("its password");
    let anna = login(&mut cluster, 0, "anna").expect("her password");
    let grant = Request::LeaseGrant(pb::LeaseGrantRequest { id: 7, ttl: 2 });
    cluster.ask_as(0, grant, &anna).expect("anybody may");
    let leased = |key: &'static str| {
        Request::Put(pb::PutRequest { key: key.into(), lease: 7, ..pb::PutRequest::default() })
    };
    cluster.ask_as(0, leased("a1"), &anna).expect("hers");
    cluster.ask_as(0, leased("x"), &root).expect("root may");
    let times = |keys| Request::LeaseTimeToLive(pb::LeaseTimeToLiveRequest { id: 7, keys });
    cluster.ask_as(0, times(false), &anna).expect("no keys are told");
    let revoke = Request::LeaseRevoke(pb::LeaseRevokeRequest { id: 7 });
    for denied in [leased("a2"), times(true), revoke] {
        let answer = cluster.ask_as(0, denied.clone(), &anna);
        assert_eq!(answer, Err(ApiError::PermissionDenied), "{denied:?}");
    }
    // The member's own revocation needs no user's permission.
    cluster.run(5 * SECOND);
    let read = cluster.ask_as(0, get("x"), &root).expect("root may");
    assert_eq!(value(read), None, "the lease has expired");
}

#[test]
fn users_and_roles_survive_a_restart_and_arrive_with_a_snapshot() {
    let mut cluster = guarded(3, |cluster| {
        for config in &mut cluster.configs {
            (config.snapshot_count, config.snapshot_catchup_entries) = (10, 1);
        }
    });
    let follower = (0..3).find(|index| cluster.leader() != Some(*index)).expect("a follower");
    let other = (0..3).find(|index| *index != follower).expect("another");
    cluster.kill(follower);
    let root = login(&mut cluster, other, "root").expect("its password");
    cluster.ask_as(other, user_add("ben"), &root).expect("root may");
    for _ in 0..30 {
        cluster.ask_as(other, put("a1", "more"), &root).expect("root may");
    }
    cluster.restart(follower);
    for index in 0..3 {
        assert_eq!(cluster.ask(index, get("a1")), Err(ApiError::UserEmpty));
        let ben = login(&mut cluster, index, "ben").expect("his password");
        assert_eq!(cluster.ask_as(index, get("a1"), &ben), Err(ApiError::PermissionDenied));
        let anna = login(&mut cluster, index, "anna").expect("her password");
        cluster.ask_as(index, put("a1", "after"), &anna).expect("hers");
    }
    cluster.run(SECOND);
    let digest = |index| cluster.host(index).member().running().expect("running").state.digest();
    assert_eq!([digest(1), digest(2)], [digest(0); 2]);
}

#[test]
fn a_signed_token_is_valid_on_every_member_until_it_expires_or_roles_change() {
    let mut cluster = guarded(3, |cluster| {
        for (index, config) in cluster.configs.iter_mut().enumerate() {
            config.signer = Some(signer("a", index < 2));
        }
    });
    assert_eq!(login(&mut cluster, 2, "anna"), Err(ApiError::VerifyOnly));
    let root = login(&mut cluster, 0, "root").expect("its password");
    let anna = login(&mut cluster, 1, "anna").expect("her password");
    for index in 0..3 {
        cluster.kill(index);
        cluster.restart(index);
    }
    cluster.run(SECOND);
    for index in 0..3 {
        cluster.ask_as(index, put("a1", "1"), &anna).expect("hers");
        assert_eq!(cluster.ask_as(index, put("x", "1"), &anna), Err(ApiError::PermissionDenied));
    }
    cluster.ask_as(0, user_add("ben"), &root).expect("root may");
    cluster.run(SECOND);
    let grant = |id| Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl: 60 });
    for index in 0..3 {
        for token in [&anna, &root] {
            let answer = cluster.ask_as(index, put("a1", "2"), token);
            assert_eq!(answer, Err(ApiError::AuthRevisionOld));
        }
        cluster.ask_as(index, grant(index as i64 + 1), &anna).expect("anybody may");
    }
    cluster.run(60 * SECOND);
    assert_eq!(cluster.ask_as(0, grant(9), &anna), Err(ApiError::InvalidAuthToken));
    let anna = login(&mut cluster, 0, "anna").expect("her password");
    cluster.ask_as(2, put("a1", "2"), &anna).expect("hers");
}

#[test]
fn a_forwarded_promotion_requires_root() {
    let mut cluster = guarded(3, |_| {});
    let root = login(&mut cluster, 0, "root").expect("its password");
    let disable = auth(AuthRequest::Disable(pb::AuthDisableRequest {}));
    cluster.ask_as(0, disable, &root).expect("root may");
    let (index, learner) = cluster.add(true);
    cluster.start(index);
    cluster.run(4 * SECOND);
    cluster.ask(0, auth(AuthRequest::Enable(pb::AuthEnableRequest {}))).expect("enabled");
    let leader = cluster.leader().expect("elected");
    let Ok(Credentials::Token(anna)) = login(&mut cluster, 0, "anna") else { panic!("no token") };
    for token in [None, Some(anna)] {
        let call = PeerCall::Promote(learner, token);
        cluster.input(leader, Input::PeerCall { id: CallId(0), call });
    }
    let root = login(&mut cluster, 0, "root").expect("its password");
    let promote = Request::MemberPromote(pb::MemberPromoteRequest { id: learner.0 });
    cluster.ask_as((leader + 1) % 3, promote, &root).expect("it was still a learner");
}

fn delete(key: &'static str) -> Request {
    Request::DeleteRange(pb::DeleteRangeRequest { key: key.into(), ..Default::default() })
}

#[test]
fn a_contender_that_loses_permission_while_waiting_gets_no_lock() {
    let mut cluster = guarded(1, |_| {});
    let root = login(&mut cluster, 0, "root").expect("its password");
    let anna = login(&mut cluster, 0, "anna").expect("her password");
    cluster.ask_as(0, put("a/1", ""), &root).expect("root may");
    let lock = Request::Lock(v3lockpb::LockRequest { name: "a".into(), lease: 0 });
    let waiting = cluster.request_as(0, lock, &anna);
    cluster.ask_as(0, revoke_role("anna", "a-role"), &root).expect("root may");
    assert!(!cluster.replies.contains_key(&waiting));
    cluster.ask_as(0, delete("a/1"), &root).expect("root may");
    assert_eq!(cluster.replies.remove(&waiting), Some(Err(ApiError::PermissionDenied)));
}

#[test]
fn an_observer_with_an_expired_token_is_not_sent_the_next_leader() {
    let mut cluster = guarded(1, |cluster| cluster.configs[0].signer = Some(signer("a", true)));
    let anna = login(&mut cluster, 0, "anna").expect("her password");
    let id = cluster.open_as(0, StreamKind::Observe, 1 << 20, &anna);
    let message = StreamMessage::Observe(v3electionpb::LeaderRequest { name: "a".into() });
    cluster.input(0, Input::StreamMessage { id, message: Box::new(message) });
    for key in ["a/1", "a/2"] {
        cluster.ask_as(0, put(key, ""), &anna).expect("hers");
    }
    cluster.run(70 * SECOND);
    let root = login(&mut cluster, 0, "root").expect("its password");
    cluster.ask_as(0, delete("a/1"), &root).expect("root may");
    assert_eq!(cluster.items[&id].len(), 1);
    assert_eq!(cluster.ends.get(&id), Some(&Ok(())));
}

#[test]
fn a_user_may_list_alarms_and_nothing_else() {
    let mut cluster = guarded(1, |_| {});
    let anna = login(&mut cluster, 0, "anna").expect("her password");
    let alarm = |action| Request::Alarm(pb::AlarmRequest { action, ..Default::default() });
    cluster.ask_as(0, alarm(0), &anna).expect("anybody may");
    for action in 1..8 {
        assert_eq!(cluster.ask_as(0, alarm(action), &anna), Err(ApiError::PermissionDenied));
    }
}
