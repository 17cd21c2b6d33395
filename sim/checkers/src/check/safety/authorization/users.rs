//! A model of users, roles and their permissions.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{AuthCall, Blob, Right};

/// The role that may do everything.
const ROOT: &str = "root";

/// All users and roles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Users {
    is_enabled: bool,
    /// The roles of each user.
    users: BTreeMap<String, BTreeSet<String>>,
    /// What each role grants.
    roles: BTreeMap<String, Vec<Grant>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Grant {
    right: Right,
    key: Blob,
    range_end: Blob,
}

/// A permission that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need<'a> {
    /// The root role.
    Root,
    /// Read access to a whole range, given by `key` and `range_end`.
    Read(&'a Blob, &'a Blob),
    /// Write access to a whole range.
    Write(&'a Blob, &'a Blob),
}

impl Users {
    /// Applies a change.
    pub fn change(&mut self, change: &AuthCall) {
        match change {
            AuthCall::Enable => self.is_enabled = true,
            AuthCall::Disable => self.is_enabled = false,
            AuthCall::Status | AuthCall::UserPassword { .. } => {}
            AuthCall::UserAdd { user, .. } => {
                drop(self.users.insert(user.clone(), BTreeSet::new()))
            }
            AuthCall::UserDelete { user } => drop(self.users.remove(user)),
            AuthCall::UserGrant { user, role } => {
                self.users.entry(user.clone()).or_default().insert(role.clone());
            }
            AuthCall::UserRevoke { user, role } => {
                self.users.entry(user.clone()).or_default().remove(role);
            }
            AuthCall::RoleAdd { role } => drop(self.roles.insert(role.clone(), Vec::new())),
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
                    _ => {
                        let (key, range_end) = (key.clone(), range_end.clone());
                        grants.push(Grant { right: *right, key, range_end });
                    }
                }
            }
            AuthCall::RoleRevoke { role, key, range_end } => {
                let grants = self.roles.entry(role.clone()).or_default();
                grants.retain(|grant| grant.key != *key || grant.range_end != *range_end);
            }
        }
    }

    /// Whether a user has a permission. `None` is an unauthenticated caller.
    pub fn may(&self, user: Option<&str>, need: Need<'_>) -> bool {
        if !self.is_enabled {
            return true;
        }
        let Some(roles) = user.and_then(|user| self.users.get(user)) else { return false };
        let grants = || roles.iter().filter_map(|role| self.roles.get(role)).flatten();
        let with = |other: Right| grants().filter(move |grant| grant.right != other);
        roles.contains(ROOT)
            || match need {
                Need::Root => false,
                Need::Read(key, range_end) => cover(with(Right::Write), key, range_end),
                Need::Write(key, range_end) => cover(with(Right::Read), key, range_end),
            }
    }
}

/// Whether the grants together cover a range. An empty range is treated as its start key.
fn cover<'a>(grants: impl Iterator<Item = &'a Grant>, key: &Blob, range_end: &Blob) -> bool {
    let grants: Vec<_> = grants.map(|grant| limits(&grant.key, &grant.range_end)).collect();
    let (mut reached, mut end) = limits(key, range_end);
    if end.as_ref().is_some_and(|end| *end <= reached) {
        end = limits(key, &Blob::default()).1;
    }
    while end.as_ref().is_none_or(|end| reached < *end) {
        let here = grants.iter().filter(|(start, _)| *start <= reached);
        match here.map(|(_, end)| end).find(|end| end.as_ref().is_none_or(|end| *end > reached)) {
            None => return false,
            Some(None) => return true,
            Some(Some(further)) => reached.clone_from(further),
        }
    }
    true
}

/// A range's inclusive start and exclusive end; `None` if it is unbounded.
fn limits(key: &Blob, range_end: &Blob) -> (Vec<u8>, Option<Vec<u8>>) {
    let start = key.0.to_vec();
    let end = match &range_end.0[..] {
        b"" => Some([&start[..], b"\0"].concat()),
        b"\0" => None,
        end => Some(end.to_vec()),
    };
    (start, end)
}
