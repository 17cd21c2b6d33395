//! A model of the permission check that every member makes when it applies an entry. The entry's
//! header names its user, so the log alone decides which entries are denied.

use std::collections::BTreeSet;

use detsim_record::{AuthCall, Call, Caller, Command, Committed};

use super::users::{Need, ROOT, Users, key_needs};
use super::{Model, Span};
use crate::requests::leases_of;

/// The users and roles that result from the log entries applied so far.
#[derive(Clone, Debug, Default)]
pub struct Access {
    users: Users,
    /// How many changes have raised the auth revision.
    changes: u64,
}

impl Access {
    /// Whether authentication is enabled.
    pub fn is_enabled(&self) -> bool {
        self.users.is_enabled
    }

    /// The auth revision, which begins at 1.
    pub fn revision(&self) -> u64 {
        self.changes + 1
    }

    /// Whether an entry about keys or leases is permitted in the state `model`.
    pub fn permits(&self, entry: &Committed, model: &Model) -> bool {
        use Command::*;
        let (mut needs, leases) = match &entry.command {
            _ if !self.users.is_enabled => return true,
            LeaseExpired { id } | Client(Call::LeaseRevoke { id }) => {
                (Vec::new(), BTreeSet::from([*id]))
            }
            Client(call) => (key_needs(call), leases_of(call)),
            // These entries are not requests about keys or leases, so they need no permission.
            TermStart
            | ConfChange { .. }
            | Attributes { .. }
            | ClusterVersion(_)
            | Downgrade(_)
            | LeaseCheckpoints(_)
            | Internal { .. }
            | Undecoded
            | Restored { .. }
            | Imported(_) => return true,
        };
        let caller = entry.caller.as_deref();
        // Revoking a lease, or attaching a key to it, needs write access to all of its keys. Root
        // is exempt, and so may revoke a lease even with an old auth revision.
        if !self.may(caller, Need::Root) {
            let keys = leases.into_iter().filter_map(|id| model.lease(id)).flat_map(|it| &it.keys);
            needs.extend(keys.map(Need::write));
        }
        // etcd compares the auth revision as a part of each permission check. So an entry that
        // needs no permission, such as the revoke of a lease without keys, passes for any caller.
        let is_current = caller.is_some_and(|it| it.auth_revision >= self.revision());
        needs.into_iter().all(|need| is_current && self.may(caller, need))
    }

    /// Whether a change of users or roles succeeds.
    pub fn accepts(&self, change: &AuthCall, caller: Option<&Caller>) -> bool {
        let is_protected = |name: &str| self.users.is_enabled && name == ROOT;
        let is_valid = match change {
            AuthCall::Enable => self.users.has_role(ROOT, ROOT),
            AuthCall::UserAdd { user: name, .. } | AuthCall::RoleAdd { role: name } => {
                !name.is_empty()
            }
            AuthCall::UserDelete { user: name } | AuthCall::RoleDelete { role: name } => {
                !is_protected(name)
            }
            AuthCall::UserRevoke { user, role } => !is_protected(user) || role != ROOT,
            AuthCall::RoleGrant { key, range_end, .. } => {
                // A span has no bounds if its end is not after its start.
                !key.is_empty() && Span::new(key, range_end).bounds().is_some()
            }
            // Any other change can fail only for its caller, or through `Users::refusal`.
            _ => true,
        };
        is_valid && self.may(caller, Need::Root) && self.users.refusal(change).is_none()
    }

    /// Applies a change of users or roles, unless it fails. `change` must not be a read such as
    /// `UserGet`, which would count as a change. The record has no such call in a log entry.
    pub fn apply(&mut self, change: &AuthCall, caller: Option<&Caller>) {
        if !self.accepts(change, caller) {
            return;
        }
        // Enabling never raises the auth revision. Neither does a repeated `Disable` or a repeated
        // grant of a role, which succeed and change nothing.
        let raises_revision = match change {
            AuthCall::Enable => false,
            AuthCall::Disable => self.users.is_enabled,
            AuthCall::UserGrant { user, role } => !self.users.has_role(user, role),
            _ => true,
        };
        self.changes += u64::from(raises_revision);
        self.users.change(change);
    }

    fn may(&self, caller: Option<&Caller>, need: Need) -> bool {
        self.users.may(caller.map(|it| &*it.user), &need)
    }
}
