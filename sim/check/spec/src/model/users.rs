//! A model of users, roles and their permissions.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{
    AuthCall, Blob, Body, Call, Compare, DeleteRange, Part, Permission, Range, Right,
};

/// The name of the role that may do everything, and of the user who must have that role.
pub const ROOT: &str = "root";

/// bcrypt ignores the bytes of a password beyond this length.
pub(crate) const PASSWORD_BYTES_MAX: usize = 72;

const USER_EXISTS: &str = "etcdserver: user name already exists";
const USER_NOT_FOUND: &str = "etcdserver: user name not found";
const ROLE_EXISTS: &str = "etcdserver: role name already exists";
const ROLE_NOT_FOUND: &str = "etcdserver: role name not found";
const ROLE_NOT_GRANTED: &str = "etcdserver: role is not granted to the user";
const PERMISSION_NOT_GRANTED: &str = "etcdserver: permission is not granted to the role";

/// The refusals that depend on which users, roles and grants exist.
pub const REFUSALS: [&str; 6] = [
    USER_EXISTS,
    USER_NOT_FOUND,
    ROLE_EXISTS,
    ROLE_NOT_FOUND,
    ROLE_NOT_GRANTED,
    PERMISSION_NOT_GRANTED,
];

/// All users and roles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Users {
    /// Whether authentication is enabled.
    pub is_enabled: bool,
    /// The roles of each user.
    users: BTreeMap<String, BTreeSet<String>>,
    /// The password of each user.
    passwords: BTreeMap<String, String>,
    /// What each role grants.
    roles: BTreeMap<String, Vec<Permission>>,
}

/// A permission that a request needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Need {
    /// Any login, even that of a user who has been deleted since.
    Login,
    /// The root role.
    Root,
    /// Being this user, or having the root role.
    User(String),
    /// This role, or the root role.
    Role(String),
    /// Read access to a whole range, given by `key` and `range_end`.
    Read(Blob, Blob),
    /// Write access to a whole range.
    Write(Blob, Blob),
}

impl Need {
    /// Read access to one key.
    pub fn read(key: &Blob) -> Need {
        Need::Read(key.clone(), Blob::default())
    }

    /// Write access to one key.
    pub fn write(key: &Blob) -> Need {
        Need::Write(key.clone(), Blob::default())
    }
}

impl Users {
    /// The error from `REFUSALS` that a request gets in this state, if any.
    pub fn refusal(&self, call: &AuthCall) -> Option<&'static str> {
        let no_user = |user: &String| (!self.users.contains_key(user)).then_some(USER_NOT_FOUND);
        let no_role = |role: &String| (!self.roles.contains_key(role)).then_some(ROLE_NOT_FOUND);
        match call {
            AuthCall::UserAdd { user, .. } => self.users.contains_key(user).then_some(USER_EXISTS),
            AuthCall::RoleAdd { role } => self.roles.contains_key(role).then_some(ROLE_EXISTS),
            AuthCall::UserDelete { user }
            | AuthCall::UserPassword { user, .. }
            | AuthCall::UserGet { user } => no_user(user),
            // The root role can be granted before it exists.
            AuthCall::UserGrant { user, role } if role == ROOT => no_user(user),
            AuthCall::UserGrant { user, role } => no_user(user).or(no_role(role)),
            AuthCall::UserRevoke { user, role } => no_user(user)
                .or_else(|| (!self.users[user].contains(role)).then_some(ROLE_NOT_GRANTED)),
            AuthCall::RoleDelete { role }
            | AuthCall::RoleGrant { role, .. }
            | AuthCall::RoleGet { role } => no_role(role),
            AuthCall::RoleRevoke { role, key, range_end } => no_role(role).or_else(|| {
                let is_other = |permission: &Permission| {
                    (&permission.key, &permission.range_end) != (key, range_end)
                };
                self.roles[role].iter().all(is_other).then_some(PERMISSION_NOT_GRANTED)
            }),
            AuthCall::Enable
            | AuthCall::Disable
            | AuthCall::Status
            | AuthCall::UserList
            | AuthCall::RoleList => None,
        }
    }

    /// The response to a request that lists something, in ascending order. `minor` is the member's
    /// minor version, or `None` for the newest.
    pub fn listing(&self, call: &AuthCall, minor: Option<u32>) -> Option<Body> {
        Some(match call {
            AuthCall::UserList => Body::Names(self.users.keys().cloned().collect()),
            AuthCall::RoleList => Body::Names(self.roles.keys().cloned().collect()),
            AuthCall::UserGet { user } => {
                Body::Names(self.users.get(user)?.iter().cloned().collect())
            }
            // Since etcd 3.6, the root role is listed with access to all keys, whatever it was
            // granted.
            AuthCall::RoleGet { role } if role == ROOT && minor.is_none_or(|minor| minor >= 6) => {
                Body::Permissions(vec![Permission {
                    key: Blob::default(),
                    range_end: Blob::short(b"\0"),
                    right: Right::ReadWrite,
                }])
            }
            AuthCall::RoleGet { role } => {
                let mut permissions = self.roles.get(role)?.clone();
                permissions.sort_unstable();
                Body::Permissions(permissions)
            }
            _ => return None,
        })
    }

    /// Whether the user has been granted the role.
    pub fn has_role(&self, user: &str, role: &str) -> bool {
        self.users.get(user).is_some_and(|roles| roles.contains(role))
    }

    /// The error for an administrative call by a user who was deleted while it was in flight.
    pub fn refusal_of_caller(&self, user: &str) -> Option<&'static str> {
        (self.is_enabled && !self.users.contains_key(user)).then_some(USER_NOT_FOUND)
    }

    /// Whether this is the user's password, as far as bcrypt reads it.
    pub fn accepts(&self, user: &str, password: &str) -> bool {
        let is_same = |own: &String| {
            own.bytes().take(PASSWORD_BYTES_MAX).eq(password.bytes().take(PASSWORD_BYTES_MAX))
        };
        self.passwords.get(user).is_some_and(is_same)
    }

    /// Applies a change, unless [`Users::refusal`] refuses it. The caller's rights are not checked.
    pub fn change(&mut self, change: &AuthCall) {
        if self.refusal(change).is_some() {
            return;
        }
        match change {
            AuthCall::Enable => self.is_enabled = true,
            AuthCall::Disable => self.is_enabled = false,
            AuthCall::Status
            | AuthCall::UserGet { .. }
            | AuthCall::UserList
            | AuthCall::RoleGet { .. }
            | AuthCall::RoleList => {}
            AuthCall::UserAdd { user, password } | AuthCall::UserPassword { user, password } => {
                self.users.entry(user.clone()).or_default();
                self.passwords.insert(user.clone(), password.clone());
            }
            AuthCall::UserDelete { user } => {
                self.users.remove(user);
                self.passwords.remove(user);
            }
            AuthCall::UserGrant { user, role } => {
                self.users.entry(user.clone()).or_default().insert(role.clone());
            }
            AuthCall::UserRevoke { user, role } => {
                self.users.entry(user.clone()).or_default().remove(role);
            }
            AuthCall::RoleAdd { role } => {
                self.roles.insert(role.clone(), Vec::new());
            }
            AuthCall::RoleDelete { role } => {
                self.roles.remove(role);
                for roles in self.users.values_mut() {
                    roles.remove(role);
                }
            }
            AuthCall::RoleGrant { role, right, key, range_end } => {
                let grants = self.roles.entry(role.clone()).or_default();
                // etcd considers only the first grant with this start key.
                match grants.iter_mut().find(|grant| grant.key == *key) {
                    Some(grant) if grant.range_end == *range_end => grant.right = *right,
                    _ => grants.push(Permission {
                        right: *right,
                        key: key.clone(),
                        range_end: range_end.clone(),
                    }),
                }
            }
            AuthCall::RoleRevoke { role, key, range_end } => {
                let grants = self.roles.entry(role.clone()).or_default();
                grants.retain(|grant| grant.key != *key || grant.range_end != *range_end);
            }
        }
    }

    /// Whether a user has a permission. `None` is an unauthenticated caller.
    pub fn may(&self, user: Option<&str>, need: &Need) -> bool {
        let Some(user) = user.filter(|_| self.is_enabled) else { return !self.is_enabled };
        let (right, key, range_end) = match need {
            _ if self.has_role(user, ROOT) => return true,
            Need::Login => return true,
            Need::Root => return false,
            Need::User(name) => return name == user,
            Need::Role(role) => return self.has_role(user, role),
            Need::Read(key, range_end) => (Right::Read, key, range_end),
            Need::Write(key, range_end) => (Right::Write, key, range_end),
        };
        let Some(roles) = self.users.get(user) else { return false };
        let grants = roles.iter().filter_map(|role| self.roles.get(role)).flatten();
        let sufficient = grants.filter(|it| it.right == right || it.right == Right::ReadWrite);
        covers(sufficient, key, range_end)
    }
}

/// Whether the grants together cover a range. An empty range is treated as its start key.
fn covers<'a>(grants: impl Iterator<Item = &'a Permission>, key: &Blob, range_end: &Blob) -> bool {
    let grants: Vec<_> = grants.map(|grant| limits(&grant.key, &grant.range_end)).collect();
    let is_below = |key: &Vec<u8>, end: &Option<Vec<u8>>| end.as_ref().is_none_or(|end| key < end);
    let (mut reached, mut end) = limits(key, range_end);
    if !is_below(&reached, &end) {
        (_, end) = limits(key, &Blob::default());
    }
    // All keys of the range below `reached` are covered.
    while is_below(&reached, &end) {
        let covering = grants.iter().find(|(grant_start, grant_end)| {
            *grant_start <= reached && is_below(&reached, grant_end)
        });
        let Some((_, grant_end)) = covering else { return false };
        // A grant without an end covers the rest of the range.
        let Some(further) = grant_end else { return true };
        reached.clone_from(further);
    }
    true
}

/// A range's inclusive start and exclusive end. The end is `None` if the range is unbounded. A
/// single key ends at the next possible key, which is the same key with a zero byte appended.
fn limits(key: &Blob, range_end: &Blob) -> (Vec<u8>, Option<Vec<u8>>) {
    let start = key.0.to_vec();
    let end = match &range_end.0[..] {
        b"" => Some([&start[..], b"\0"].concat()),
        b"\0" => None,
        end => Some(end.to_vec()),
    };
    (start, end)
}

/// The permissions that a request of the `KV` service needs for the keys that it names.
pub fn key_needs(call: &Call) -> Vec<Need> {
    let mut needs = Vec::new();
    for part in call.parts() {
        match part {
            Part::Compare(Compare { key, range_end, .. })
            | Part::Range(Range { key, range_end, .. }) => {
                needs.push(Need::Read(key.clone(), range_end.clone()));
            }
            Part::Put(put) => {
                needs.push(Need::write(&put.key));
                needs.extend(put.prev_kv.then(|| Need::read(&put.key)));
            }
            Part::Delete(DeleteRange { key, range_end, prev_kv }) => {
                needs.push(Need::Write(key.clone(), range_end.clone()));
                needs.extend(prev_kv.then(|| Need::Read(key.clone(), range_end.clone())));
            }
        }
    }
    needs
}
