//! What the caller of each request needs while authentication is enabled (contract-api.md, section
//! 6.5). The match on requests has no wildcard, so a new kind does not compile until it has a row.

use std::collections::BTreeSet;

use detsim_record::{
    AuthCall, Blob, Body, Call, ConcurrencyCall, Operation, Release, ServerProcess,
};

use crate::model::users::{Need, key_needs};
use crate::requests::leases_of;

/// The first release of each minor version that checks the callers of all requests about leases,
/// alarms, compaction and the cluster's status. 3.7 has always done so.
const CHECKS_ALL_CALLERS: [Release; 3] = [
    Release { minor: 4, patch: 42 },
    Release { minor: 5, patch: 28 },
    Release { minor: 6, patch: 9 },
];

/// The permissions that a request needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Required {
    /// Those that follow from the request and its response.
    pub needs: Vec<Need>,
    /// Those that depend on which keys have a lease.
    pub of_leases: Option<OfLeases>,
    /// How these two relate to what the server checks.
    pub fit: Fit,
}

/// A permission for every key of some leases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OfLeases {
    /// Write access to the keys of these leases.
    Write(BTreeSet<i64>),
    /// Read access to the keys of this lease, as its leader knows them.
    Read(i64),
    /// Read access to the keys of all leases.
    ReadAll,
}

/// How the permissions in a [`Required`] relate to those that the server checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fit {
    /// They are the same, so a caller who has them is never denied.
    Exact,
    /// The server may check more. Only root is certain not to be denied.
    AtLeast,
    /// Like `AtLeast`, and the release is from before etcd checked this request fully.
    Unguarded,
}

impl Required {
    /// What an operation needs. `process` is its server, if that is recorded.
    pub fn of(operation: &Operation, process: Option<&ServerProcess>) -> Required {
        let release = process.and_then(|it| it.release);
        let checks_all = release.is_none_or(|own| {
            CHECKS_ALL_CALLERS.iter().all(|first| own.minor != first.minor || own >= *first)
        });
        // A certificate can stand for a login, and the record does not show which one was presented.
        let has_certificates = process.is_some_and(|it| it.features.client_cert_auth);
        let login = || Vec::from_iter((!has_certificates).then_some(Need::Login));
        let exact = |needs, of_leases| Required { needs, of_leases, fit: Fit::Exact };
        let at_least = |needs| Required { needs, of_leases: None, fit: Fit::AtLeast };
        let unguarded = |needs, of_leases| Required { needs, of_leases, fit: Fit::Unguarded };
        let write = |id: i64| Some(OfLeases::Write(BTreeSet::from([id])));
        match &operation.call {
            call @ (Call::Range(_) | Call::Put(_) | Call::DeleteRange(_) | Call::Txn(_)) => {
                let leases = Some(leases_of(call)).filter(|leases| !leases.is_empty());
                exact(key_needs(call), leases.map(OfLeases::Write))
            }
            Call::Watch(watch) => {
                // An empty key means the smallest key.
                let key = if watch.key.is_empty() { Blob::short(b"\0") } else { watch.key.clone() };
                exact(vec![Need::Read(key, watch.range_end.clone())], None)
            }
            Call::Concurrency(call) => at_least(of_concurrency(call)),
            Call::Auth(call) => {
                exact(Vec::from_iter(of_auth(call, process.and_then(|it| it.minor()))), None)
            }
            Call::MemberAdd { .. }
            | Call::MemberRemove { .. }
            | Call::MemberUpdate { .. }
            | Call::MemberPromote { .. }
            | Call::MoveLeader { .. }
            | Call::HashKv { .. }
            | Call::Hash
            | Call::Defragment
            | Call::Snapshot { .. } => exact(vec![Need::Root], None),
            Call::Downgrade { .. } if checks_all || release.is_some_and(|it| it.minor >= 6) => {
                exact(vec![Need::Root], None)
            }
            Call::Authenticate { .. } | Call::Http { .. } => exact(Vec::new(), None),
            Call::Foreign { .. } => at_least(Vec::new()),
            &Call::LeaseRevoke { id } if checks_all => exact(login(), write(id)),
            &Call::LeaseRevoke { id } => unguarded(Vec::new(), write(id)),
            &Call::LeaseTimeToLive { id, keys } => {
                let listed = match operation.body() {
                    Some(Body::LeaseTimeToLive { keys, .. }) => &keys[..],
                    _ => &[],
                };
                let reads = Vec::from_iter(listed.iter().map(Need::read));
                if checks_all {
                    exact([login(), reads].concat(), keys.then_some(OfLeases::Read(id)))
                } else {
                    unguarded(reads, None)
                }
            }
            _ if !checks_all => unguarded(Vec::new(), None),
            &Call::LeaseKeepAlive { id } => exact(login(), write(id)),
            Call::LeaseLeases => exact(login(), Some(OfLeases::ReadAll)),
            // Some releases of 3.5 and 3.6 serve these only to root.
            Call::Status | Call::AlarmList if release.is_some_and(|it| it.minor < 7) => {
                at_least(login())
            }
            Call::LeaseGrant { .. } | Call::MemberList { .. } | Call::Status | Call::AlarmList => {
                exact(login(), None)
            }
            Call::AlarmRaise(_)
            | Call::AlarmDisarm(_)
            | Call::Downgrade { .. }
            | Call::Compact { .. } => exact(vec![Need::Root], None),
        }
    }
}

/// What a request about users and roles needs from a server of this minor version.
fn of_auth(call: &AuthCall, minor: Option<u32>) -> Option<Need> {
    match call {
        AuthCall::Status if minor.is_none_or(|minor| minor >= 7) => None,
        AuthCall::UserGet { user } => Some(Need::User(user.clone())),
        AuthCall::RoleGet { role } => Some(Need::Role(role.clone())),
        _ => Some(Need::Root),
    }
}

/// What the first request needs that a member makes for a call of the `Lock` or `Election` service.
fn of_concurrency(call: &ConcurrencyCall) -> Vec<Need> {
    let prefix = Blob([&call.name().0[..], b"/"].concat().into());
    let all_contenders = Need::Read(prefix.clone(), prefix.prefix_end());
    let Some(key) = call.contender().map(|it| it.key()) else { return vec![all_contenders] };
    match call {
        ConcurrencyCall::Unlock(_) => vec![Need::write(&key)],
        ConcurrencyCall::Lock(_) => vec![Need::write(&key), all_contenders],
        _ => vec![Need::write(&key), Need::read(&key)],
    }
}
