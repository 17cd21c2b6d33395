//! The replicated auth state: users, roles and permissions.

mod access;

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use prost::Message;

use super::{Grants, ROOT};
use crate::api::{ApiError, AuthRequest, AuthResponse};
use crate::digest::{Digest, Part};
use crate::planted::{Defect, Planted};
use crate::proto::authpb::{Permission, Role, User, UserAddOptions, permission};
use crate::proto::etcdserverpb as pb;
use crate::report::LogLine;
use crate::version::CompatVersion;

/// All users and roles.
#[derive(Clone, Debug)]
pub struct AuthStore {
    is_enabled: bool,
    /// The auth revision, starting at 1. A caller with an older one must authenticate again.
    revision: u64,
    users: BTreeMap<Bytes, Account>,
    roles: BTreeMap<Bytes, Role>,
    /// Sum of the digests of all users and roles.
    digest_sum: u64,
}

/// A user, with the merged permissions of its roles.
#[derive(Clone, Debug)]
struct Account {
    user: User,
    reads: Grants,
    writes: Grants,
}

/// The result of applying a request.
#[derive(Debug)]
pub struct Outcome {
    /// The response, without its header.
    pub response: AuthResponse,
    /// The change that the request made, if any.
    pub changed: Option<Changed>,
}

/// A change of users or roles.
#[derive(Debug)]
pub struct Changed {
    /// The database rows to update.
    pub rows: Vec<Row>,
    /// The message to log.
    pub line: LogLine,
    /// The tokens to invalidate.
    pub logged_out: Option<LoggedOut>,
}

/// A changed database row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Row {
    Enabled,
    Revision,
    User(Bytes),
    Role(Bytes),
}

/// Which tokens to invalidate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoggedOut {
    /// All tokens.
    All,
    /// The tokens of one user.
    User(String),
}

impl Account {
    fn is_root(&self) -> bool {
        self.user.roles.iter().any(|role| role == ROOT)
    }
}

impl Default for AuthStore {
    fn default() -> AuthStore {
        AuthStore {
            is_enabled: false,
            revision: 1,
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
            digest_sum: 0,
        }
    }
}

impl AuthStore {
    /// Builds the store from the contents of a database.
    pub fn from_parts(
        is_enabled: bool,
        revision: u64,
        users: impl IntoIterator<Item = User>,
        roles: impl IntoIterator<Item = Role>,
    ) -> AuthStore {
        let mut store = AuthStore { is_enabled, revision, ..AuthStore::default() };
        // Roles come first, because a user's permissions are computed from them.
        for role in roles {
            store.put_role(role);
        }
        for user in users {
            store.put_user(user);
        }
        store
    }

    /// Applies the planted defects that damage a store while it is loaded.
    #[must_use]
    pub fn with_defect(mut self, planted: Planted) -> AuthStore {
        if planted.is(Defect::AuthCacheBoot) {
            for account in self.users.values_mut() {
                (account.reads, account.writes) = Default::default();
            }
        }
        if planted.is(Defect::AuthRevCheck) {
            self.revision = 1;
        }
        self
    }

    /// Whether authentication is enabled.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// The auth revision, which counts changes.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// A user's stored record.
    pub fn user(&self, name: &[u8]) -> Option<&User> {
        self.users.get(name).map(|account| &account.user)
    }

    /// A role's stored record.
    pub fn role(&self, name: &[u8]) -> Option<&Role> {
        self.roles.get(name)
    }

    /// The password hash to authenticate a user against.
    ///
    /// # Errors
    ///
    /// If auth is disabled, or the user is unknown or has no password.
    pub fn password(&self, name: &str) -> Result<&Bytes, ApiError> {
        if !self.is_enabled {
            return Err(ApiError::AuthNotEnabled);
        }
        let user = self.user(name.as_bytes()).ok_or(ApiError::AuthFailed)?;
        if has_password(user) { Ok(&user.password) } else { Err(ApiError::NoPasswordUser) }
    }

    /// The users that were added, deleted or given another password since an earlier state.
    pub fn passwords_changed_since(&self, before: &AuthStore) -> BTreeSet<String> {
        let password = |store: &AuthStore, name| store.user(name).map(|user| user.password.clone());
        let names = self.users.keys().chain(before.users.keys());
        names.filter(|name| password(self, name) != password(before, name)).map(name_text).collect()
    }

    /// Checks that a user whose password was just verified may still log in.
    ///
    /// # Errors
    ///
    /// If auth is disabled, or the user is unknown or has no password.
    pub fn may_log_in(&self, name: &str) -> Result<(), ApiError> {
        match self.password(name) {
            Ok(_) => Ok(()),
            Err(ApiError::NoPasswordUser) => Err(ApiError::AuthFailed),
            Err(error) => Err(error),
        }
    }

    /// Whether a user has a role.
    pub fn has_role(&self, user: &str, role: &str) -> bool {
        self.user(user.as_bytes()).is_some_and(|user| user.roles.iter().any(|own| own == role))
    }

    /// Digest of the whole store; 0 in its initial state.
    pub fn digest(&self) -> u64 {
        if self.revision <= 1 && !self.is_enabled && self.digest_sum == 0 {
            return 0;
        }
        let digest = Digest::of(Part::Auth).u64(self.revision).u64(u64::from(self.is_enabled));
        digest.u64(self.digest_sum).finish()
    }

    /// Applies a request.
    ///
    /// # Errors
    ///
    /// If the request is invalid, names a user, role or grant that is missing or already exists, or
    /// would leave auth enabled without root.
    pub fn apply(
        &mut self,
        request: AuthRequest,
        compat: CompatVersion,
    ) -> Result<Outcome, ApiError> {
        let changed = match request {
            AuthRequest::Enable(_) => self.enable()?,
            AuthRequest::Disable(_) => self.disable(),
            AuthRequest::UserAdd(request) => Some(self.add_user(request)?),
            AuthRequest::UserDelete(request) => Some(self.delete_user(&request.name)?),
            AuthRequest::UserChangePassword(request) => Some(self.change_password(request)?),
            AuthRequest::UserGrantRole(request) => self.grant_role(&request.user, request.role)?,
            AuthRequest::UserRevokeRole(request) => {
                Some(self.revoke_role(&request.name, &request.role)?)
            }
            AuthRequest::RoleAdd(request) => Some(self.add_role(request.name)?),
            AuthRequest::RoleDelete(request) => Some(self.delete_role(&request.role)?),
            AuthRequest::RoleGrantPermission(request) => Some(self.grant_permission(request)?),
            AuthRequest::RoleRevokePermission(request) => Some(self.revoke_permission(&request)?),
            question => {
                return Ok(Outcome { response: self.answer(&question, compat)?, changed: None });
            }
        };
        Ok(Outcome { response: AuthResponse::Done(None), changed })
    }

    /// Serves a read-only request.
    fn answer(
        &self,
        question: &AuthRequest,
        compat: CompatVersion,
    ) -> Result<AuthResponse, ApiError> {
        Ok(match question {
            AuthRequest::UserGet(request) => {
                let user = self.user(request.name.as_bytes()).ok_or(ApiError::UserNotFound)?;
                let roles = user.roles.clone();
                AuthResponse::UserGet(pb::AuthUserGetResponse { header: None, roles })
            }
            AuthRequest::RoleGet(request) => {
                let role = self.role(request.role.as_bytes()).ok_or(ApiError::RoleNotFound)?;
                let perm = if request.role == ROOT && compat >= CompatVersion::V3_6 {
                    vec![everything()]
                } else {
                    role.key_permission.clone()
                };
                AuthResponse::RoleGet(pb::AuthRoleGetResponse { header: None, perm })
            }
            AuthRequest::UserList(_) => {
                let users = self.users.keys().map(name_text).collect();
                AuthResponse::UserList(pb::AuthUserListResponse { header: None, users })
            }
            AuthRequest::RoleList(_) => {
                let roles = self.roles.keys().map(name_text).collect();
                AuthResponse::RoleList(pb::AuthRoleListResponse { header: None, roles })
            }
            AuthRequest::Status(_) => AuthResponse::Status(pb::AuthStatusResponse {
                header: None,
                enabled: self.is_enabled,
                auth_revision: self.revision,
            }),
            _ => unreachable!("`apply` handles all changes"),
        })
    }

    fn enable(&mut self) -> Result<Option<Changed>, ApiError> {
        if self.is_enabled {
            return Ok(None);
        }
        let root = self.users.get(ROOT.as_bytes()).ok_or(ApiError::RootUserMissing)?;
        if !root.is_root() {
            return Err(ApiError::RootRoleMissing);
        }
        // As in etcd, enabling leaves the auth revision unchanged, although disabling raises it.
        self.is_enabled = true;
        let line = LogLine::info("enabled authentication");
        Ok(Some(Changed { rows: vec![Row::Enabled], line, logged_out: None }))
    }

    fn disable(&mut self) -> Option<Changed> {
        if !self.is_enabled {
            return None;
        }
        self.is_enabled = false;
        let changed = self.record_change([Row::Enabled], "disabled authentication");
        Some(Changed { logged_out: Some(LoggedOut::All), ..changed })
    }

    /// Records a change and increments the auth revision.
    fn record_change(&mut self, rows: impl IntoIterator<Item = Row>, text: &str) -> Changed {
        // A damaged database may hold any revision. It wraps, as in etcd.
        self.revision = self.revision.wrapping_add(1);
        let rows = rows.into_iter().chain([Row::Revision]).collect();
        Changed { rows, line: LogLine::info(text), logged_out: None }
    }

    /// Stores a new or changed user, and increments the auth revision.
    fn record_user_change(&mut self, user: User, text: &str) -> Changed {
        let name = user.name.clone();
        self.put_user(user);
        let user_name = name_text(&name);
        let changed = self.record_change([Row::User(name)], text);
        Changed { line: changed.line.with("user-name", user_name), ..changed }
    }

    /// Stores a new or changed role, and increments the auth revision.
    fn record_role_change(&mut self, role: Role, text: &str) -> Changed {
        let name = role.name.clone();
        self.put_role(role);
        let role_name = name_text(&name);
        let changed = self.record_change([Row::Role(name)], text);
        Changed { line: changed.line.with("role-name", role_name), ..changed }
    }

    fn add_user(&mut self, request: pb::AuthUserAddRequest) -> Result<Changed, ApiError> {
        let pb::AuthUserAddRequest { name, options, hashed_password, .. } = request;
        if name.is_empty() {
            return Err(ApiError::UserEmpty);
        }
        if self.users.contains_key(name.as_bytes()) {
            return Err(ApiError::UserExists);
        }
        let options = options.unwrap_or(UserAddOptions { no_password: false });
        let password =
            if options.no_password { Bytes::new() } else { decode_hash(&hashed_password)? };
        // A token that was issued to an earlier user of this name must not be valid for this one.
        let logged_out = Some(LoggedOut::User(name.clone()));
        let user = User { name: name.into(), password, roles: Vec::new(), options: Some(options) };
        Ok(Changed { logged_out, ..self.record_user_change(user, "added a user") })
    }

    fn delete_user(&mut self, name: &str) -> Result<Changed, ApiError> {
        if self.is_enabled && name == ROOT {
            return Err(ApiError::InvalidAuthManagement);
        }
        let account = self.users.remove(name.as_bytes()).ok_or(ApiError::UserNotFound)?;
        self.digest_sum = self.digest_sum.wrapping_sub(digest_of(Part::User, &account.user));
        let changed = self.record_change([Row::User(account.user.name)], "deleted a user");
        let logged_out = Some(LoggedOut::User(name.to_owned()));
        Ok(Changed { line: changed.line.with("user-name", name), logged_out, ..changed })
    }

    fn existing_user(&self, name: &str) -> Result<User, ApiError> {
        self.user(name.as_bytes()).cloned().ok_or(ApiError::UserNotFound)
    }

    fn change_password(
        &mut self,
        request: pb::AuthUserChangePasswordRequest,
    ) -> Result<Changed, ApiError> {
        let user = self.existing_user(&request.name)?;
        let password =
            if has_password(&user) { decode_hash(&request.hashed_password)? } else { Bytes::new() };
        let changed =
            self.record_user_change(User { password, ..user }, "changed a password of a user");
        Ok(Changed { logged_out: Some(LoggedOut::User(request.name)), ..changed })
    }

    fn grant_role(&mut self, name: &str, role: String) -> Result<Option<Changed>, ApiError> {
        let mut user = self.existing_user(name)?;
        // As in etcd, the root role can be granted without having been created.
        if role != ROOT && !self.roles.contains_key(role.as_bytes()) {
            return Err(ApiError::RoleNotFound);
        }
        let Err(index) = user.roles.binary_search(&role) else { return Ok(None) };
        user.roles.insert(index, role);
        Ok(Some(self.record_user_change(user, "granted a role to a user")))
    }

    fn revoke_role(&mut self, name: &str, role: &str) -> Result<Changed, ApiError> {
        if self.is_enabled && name == ROOT && role == ROOT {
            return Err(ApiError::InvalidAuthManagement);
        }
        let mut user = self.existing_user(name)?;
        let before = user.roles.len();
        user.roles.retain(|own| own != role);
        if user.roles.len() == before {
            return Err(ApiError::RoleNotGranted);
        }
        Ok(self.record_user_change(user, "revoked a role from a user"))
    }

    fn add_role(&mut self, name: String) -> Result<Changed, ApiError> {
        if name.is_empty() {
            return Err(ApiError::RoleEmpty);
        }
        if self.roles.contains_key(name.as_bytes()) {
            return Err(ApiError::RoleExists);
        }
        let role = Role { name: name.into(), key_permission: Vec::new() };
        Ok(self.record_role_change(role, "created a role"))
    }

    /// Also revokes the role from all users.
    fn delete_role(&mut self, name: &str) -> Result<Changed, ApiError> {
        if self.is_enabled && name == ROOT {
            return Err(ApiError::InvalidAuthManagement);
        }
        let role = self.roles.remove(name.as_bytes()).ok_or(ApiError::RoleNotFound)?;
        self.digest_sum = self.digest_sum.wrapping_sub(digest_of(Part::Role, &role));
        let mut rows = vec![Row::Role(role.name)];
        for mut user in self.holders(name.as_bytes()) {
            user.roles.retain(|own| own != name);
            rows.push(Row::User(user.name.clone()));
            self.put_user(user);
        }
        let changed = self.record_change(rows, "deleted a role");
        Ok(Changed { line: changed.line.with("role-name", name), ..changed })
    }

    fn existing_role(&self, name: &str) -> Result<Role, ApiError> {
        self.role(name.as_bytes()).cloned().ok_or(ApiError::RoleNotFound)
    }

    fn grant_permission(
        &mut self,
        request: pb::AuthRoleGrantPermissionRequest,
    ) -> Result<Changed, ApiError> {
        let permission = request.perm.ok_or(ApiError::PermissionNotGiven)?;
        let key = &permission.key;
        let end = &permission.range_end;
        let is_valid_range = end.is_empty() || &end[..] == b"\0" || key < end;
        if key.is_empty() || !is_valid_range {
            return Err(ApiError::InvalidAuthManagement);
        }
        let mut role = self.existing_role(&request.name)?;
        // All members, including etcd ones, must end up with the same list. etcd looks only at the
        // first permission with this key.
        let permissions = &mut role.key_permission;
        let first = permissions.partition_point(|known| known.key < permission.key);
        match permissions.get_mut(first) {
            Some(known) if known.key == *key && known.range_end == *end => {
                known.perm_type = permission.perm_type;
            }
            _ => {
                let behind = permissions.partition_point(|known| known.key <= permission.key);
                permissions.insert(behind, permission);
            }
        }
        Ok(self.record_role_change(role, "granted/updated a permission to a user"))
    }

    fn revoke_permission(
        &mut self,
        request: &pb::AuthRoleRevokePermissionRequest,
    ) -> Result<Changed, ApiError> {
        let mut role = self.existing_role(&request.role)?;
        let before = role.key_permission.len();
        role.key_permission
            .retain(|known| known.key != request.key || known.range_end != request.range_end);
        if role.key_permission.len() == before {
            return Err(ApiError::PermissionNotGranted);
        }
        Ok(self.record_role_change(role, "revoked a permission on range"))
    }

    /// The users that have a role.
    fn holders(&self, role: &[u8]) -> Vec<User> {
        let users = self.users.values().map(|account| &account.user);
        users.filter(|user| user.roles.iter().any(|own| own.as_bytes() == role)).cloned().collect()
    }

    /// Inserts or replaces a role, and recomputes the permissions of its users.
    fn put_role(&mut self, role: Role) {
        self.digest_sum = self.digest_sum.wrapping_add(digest_of(Part::Role, &role));
        let name = role.name.clone();
        if let Some(before) = self.roles.insert(name.clone(), role) {
            self.digest_sum = self.digest_sum.wrapping_sub(digest_of(Part::Role, &before));
        }
        for user in self.holders(&name) {
            self.put_user(user);
        }
    }

    /// Inserts or replaces a user, and computes its permissions from its roles.
    fn put_user(&mut self, user: User) {
        self.digest_sum = self.digest_sum.wrapping_add(digest_of(Part::User, &user));
        let roles = user.roles.iter().filter_map(|role| self.roles.get(role.as_bytes()));
        let permissions: Vec<&Permission> = roles.flat_map(|role| &role.key_permission).collect();
        let grants = |kind: permission::Type| -> Grants {
            // Compare raw values: the enum accessor maps an unknown type to the first variant.
            let kinds = [kind as i32, permission::Type::Readwrite as i32];
            let granted = permissions.iter().filter(|known| kinds.contains(&known.perm_type));
            granted.map(|permission| (&permission.key, &permission.range_end)).collect()
        };
        let reads = grants(permission::Type::Read);
        let writes = grants(permission::Type::Write);
        let name = user.name.clone();
        if let Some(before) = self.users.insert(name, Account { user, reads, writes }) {
            self.digest_sum = self.digest_sum.wrapping_sub(digest_of(Part::User, &before.user));
        }
    }
}

fn has_password(user: &User) -> bool {
    !user.options.as_ref().is_some_and(|options| options.no_password)
}

/// The permission reported for the root role.
fn everything() -> Permission {
    Permission {
        perm_type: permission::Type::Readwrite as i32,
        key: Bytes::new(),
        range_end: Bytes::from_static(b"\0"),
    }
}

/// Decodes the hash in a request. The member that proposes a request has already replaced its
/// password with this hash, so the store never reads the field `password`. An empty text gives an
/// empty hash. The error for invalid base64 is misleading, but it is etcd's.
fn decode_hash(hashed_password: &str) -> Result<Bytes, ApiError> {
    BASE64.decode(hashed_password).map(Bytes::from).map_err(|_| ApiError::NoPasswordUser)
}

/// A name as text. Only a damaged database holds a name that is not UTF-8.
fn name_text(name: &Bytes) -> String {
    String::from_utf8_lossy(name).into_owned()
}

fn digest_of(part: Part, message: &impl Message) -> u64 {
    Digest::of(part).bytes(&message.encode_to_vec()).finish()
}
