//! `option audit`: after a recovery, reads every kind of stored state from every member. A member
//! that has failed to save or to rebuild something shows that only when it is asked. The checkers
//! judge the responses, like those of any client.

use detsim_record::{AuthCall, Blob, Body, Call, MemberIndex, Outcome, Range};

use super::converge::probe_timeout;
use crate::run::runner::Runner;
use crate::stop::Stop;

/// How many leases, users and roles are looked at.
const ITEMS_MAX: usize = 8;
/// How many keys a read returns. It counts them all, and hashes cover the rest.
const KEYS_MAX: i64 = 64;

/// Reads from members that have applied the same entries. Then it revokes half of the leases, and
/// reads again: only that shows which keys a follower has attached to a lease.
pub fn audit(runner: &mut Runner<'_>, members: &[MemberIndex]) -> Result<(), Stop> {
    let mut leases = Vec::new();
    for &member in members {
        // A linearizable read comes first, so that the local ones are up to date too.
        if ask(runner, member, all_keys(0))?.is_none() {
            continue;
        }
        for revision in last_compaction(runner).into_iter().flat_map(|it| [it - 1, it]) {
            ask(runner, member, all_keys(revision))?;
        }
        if let Some(Body::LeaseLeases { ids }) = ask(runner, member, Call::LeaseLeases)? {
            leases = ids;
        }
        for call in [Call::MemberList { linearizable: true }, Call::AlarmList, Call::Status] {
            ask(runner, member, call)?;
        }
        if runner.history.operations.iter().any(|it| matches!(it.call, Call::Auth(_))) {
            ask(runner, member, Call::Auth(Box::new(AuthCall::Status)))?;
            each(runner, member, AuthCall::UserList, |user| AuthCall::UserGet { user })?;
            each(runner, member, AuthCall::RoleList, |role| AuthCall::RoleGet { role })?;
        }
    }
    leases.sort_unstable();
    for ((nth, &id), &member) in (0..ITEMS_MAX).zip(&leases).zip(members.iter().cycle()) {
        ask(runner, member, Call::LeaseTimeToLive { id, keys: true })?;
        if nth % 2 == 1 {
            ask(runner, member, Call::LeaseRevoke { id })?;
        }
    }
    for &member in members.iter().filter(|_| leases.len() > 1) {
        ask(runner, member, all_keys(0))?;
    }
    Ok(())
}

fn ask(runner: &mut Runner<'_>, member: MemberIndex, call: Call) -> Result<Option<Body>, Stop> {
    Ok(match runner.ask(member, call, probe_timeout(runner))?.outcome {
        Outcome::Ok(reply) => Some(reply.body),
        Outcome::Fail(_) | Outcome::Unknown(_) => None,
    })
}

/// Lists users or roles, and gets each.
fn each(
    runner: &mut Runner<'_>,
    member: MemberIndex,
    list: AuthCall,
    get: fn(String) -> AuthCall,
) -> Result<(), Stop> {
    if let Some(Body::Names(names)) = ask(runner, member, Call::Auth(Box::new(list)))? {
        for name in names.into_iter().take(ITEMS_MAX) {
            ask(runner, member, Call::Auth(Box::new(get(name))))?;
        }
    }
    Ok(())
}

fn all_keys(revision: i64) -> Call {
    let (key, range_end) = (Blob::text("\0"), Blob::text("\0"));
    Call::Range(Range { key, range_end, revision, limit: KEYS_MAX, ..Range::default() })
}

/// The revision of the last compaction that a client saw succeed.
fn last_compaction(runner: &Runner<'_>) -> Option<i64> {
    runner.history.operations.iter().rev().find_map(|it| match (&it.call, &it.outcome) {
        (Call::Compact { revision: revision @ 2.., .. }, Some(Outcome::Ok(_))) => Some(*revision),
        _ => None,
    })
}
