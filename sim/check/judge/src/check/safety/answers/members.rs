//! Checks what responses say about the members and their leader.

use std::collections::BTreeSet;

use detsim_record::{Body, Call, MemberEntry, Operation, RaftRole};
use detsim_spec::deadlines::CLOCK_RESOLUTION;

use super::fields::are_distinct;
use super::{Fit, Known, require};

/// Checks a member list against its request and against the run's first list. With a raft log, the
/// checker `membership` also compares it with the exact state.
pub(super) fn check_member_list(
    known: &Known<'_>,
    operation: &Operation,
    added: Option<u64>,
    members: &[MemberEntry],
) -> Fit {
    let find = |id| members.iter().find(|it| it.id == id);
    let has_effect = match (&operation.call, added) {
        (Call::MemberAdd { is_learner, .. }, Some(id)) => {
            find(id).is_some_and(|it| it.is_learner == *is_learner)
        }
        (Call::MemberAdd { .. }, None) | (_, Some(_)) => false,
        (&Call::MemberRemove { id }, _) => find(id).is_none(),
        (&Call::MemberPromote { id }, _) => find(id).is_some_and(|it| !it.is_learner),
        _ => true,
    };
    require!(has_effect, "the members in the response do not show the requested change");
    require!(
        !members.is_empty() && are_distinct(members.iter().map(|it| it.id)),
        "the response lists no member, or lists a member twice"
    );
    for MemberEntry { id, name, peer_urls, client_urls: _, is_learner } in members {
        require!(
            name.is_empty() || known.may_be_named(name),
            "the response lists a member named {name:?}, but no server has that name"
        );
        require!(!peer_urls.is_empty(), "the response lists member {id:x} without a peer URL");
        require!(
            !is_learner || known.may_have_learner(operation),
            "the response lists a learner, but no learner was added"
        );
    }
    require!(
        known.founders().is_none_or(|it| it.len() == members.len()),
        "the response lists more or fewer members than --initial-cluster, although the \
         membership never changed"
    );
    if let Some(Body::Members { members: first, .. }) = known.first_list.and_then(|it| it.body())
        && known.has_fixed_members
    {
        let is_kept = |entry: &MemberEntry| {
            find(entry.id).is_some_and(|own| own.peer_urls == entry.peer_urls)
        };
        require!(
            first.len() == members.len() && first.iter().all(is_kept),
            "the members in the response differ from those in the run's first member list, \
             although the membership never changed"
        );
        require!(
            known.identities.iter().flatten().all(|id| find(*id).is_some()),
            "the response lacks a member that has served requests"
        );
    }
    Ok(())
}

/// Checks the leader in a response to Status. `leader` is 0 if the member knows no leader.
pub(super) fn check_named_leader(known: &Known<'_>, operation: &Operation, leader: u64) -> Fit {
    let Operation { member, invoked, completed, .. } = *operation;
    let states = known.raft_states(operation);
    // A real follower's log does not show each time that it forgets its leader.
    let is_exact = known.health.internals.is_some_and(|it| !it.is_inferred)
        || states.iter().all(|it| it.role == RaftRole::Leader);
    let fits = if states.iter().any(|it| it.leader == leader) {
        true
    } else if is_exact && !states.is_empty() {
        false
    } else if leader == 0 {
        known.is_excused(member, invoked, completed)
    } else if let Some(newest) = states.first() {
        // etcd's logger may drop the line that names the leader. But a term has only one leader, so
        // look it up by the term.
        known.health.leaderships.iter().any(|it| (it.term, it.identity) == (newest.term, leader))
    } else {
        known.identities.as_ref().is_none_or(|all| all.contains(&leader))
    };
    require!(
        fits,
        "the response names {leader:x} as the leader, but the member did not follow that leader \
         at the time"
    );
    if states.is_empty() && leader != 0 {
        check_same_leader(known, operation, leader)?;
        check_after_transfers(known, operation, leader)?;
    }
    Ok(())
}

/// Checks that the target of a successful leadership transfer has become the leader. Nothing is
/// checked if no leaders are recorded.
pub(super) fn check_moved_leader(known: &Known<'_>, operation: &Operation) -> Fit {
    let Call::MoveLeader { target } = operation.call else { return Ok(()) };
    let leaderships = &known.health.leaderships;
    // A leader that is killed amid its first appends records nothing, but may have a follower.
    let has_followed = has_gone_down(known, target, operation)
        && known.raft_states(operation).iter().any(|it| it.leader == target);
    require!(
        leaderships.is_empty()
            || has_followed
            || leaderships.iter().any(|it| it.identity == target && it.from <= operation.completed),
        "the transfer succeeded, but member {target:x} has not become the leader"
    );
    Ok(())
}

/// Whether the process of the member with this ID has ended during an operation.
fn has_gone_down(known: &Known<'_>, id: u64, operation: &Operation) -> bool {
    let states = known.health.internals.map_or(&[][..], |it| &it.raft);
    known.history.facts().processes.downtimes.iter().any(|down| {
        (operation.invoked..=operation.completed).contains(&down.from)
            && states.iter().any(|it| (it.member, it.identity) == (down.host, id))
    })
}

/// The cluster ID and the term in the header of an operation's reply.
fn cluster_and_term(operation: &Operation) -> Option<(u64, u64)> {
    operation.reply().map(|it| (it.header.cluster_id, it.header.raft_term))
}

/// Compares the leader in a status with the previous status, if that has the same term. This is for
/// runs that do not record raft states.
fn check_same_leader(known: &Known<'_>, operation: &Operation, leader: u64) -> Fit {
    let earlier = &known.statuses[..known.statuses.partition_point(|it| it.id < operation.id)];
    if let Some(last) =
        earlier.last().filter(|it| cluster_and_term(it) == cluster_and_term(operation))
        && let Some(&Body::Status { leader: named @ 1.., .. }) = last.body()
    {
        // During an election, a header's term lags behind the leader.
        let until = last.completed.max(operation.completed);
        require!(
            named == leader
                || known.is_excused(last.member, last.invoked, until)
                || known.is_excused(operation.member, last.invoked, until),
            "the response names {leader:x} as the leader, but the response to op {} names \
             {named:x} in the same term",
            last.id.0
        );
    }
    Ok(())
}

/// Checks that a status does not have a term from before a successful transfer, which begins a new
/// term. This is for runs that do not record raft states, and applies only before the first fault.
fn check_after_transfers(known: &Known<'_>, operation: &Operation, leader: u64) -> Fit {
    if known.history.facts().disturbances().any(|at| at <= operation.completed) {
        return Ok(());
    }
    // Without faults, every member learns of the new term within an election timeout.
    let settled = operation.invoked.before(known.health.bounds.election());
    for transfer in known.changes.iter().filter(|it| it.has_succeeded() && it.completed < settled) {
        let Call::MoveLeader { target } = transfer.call else { continue };
        let mut before = known.history.operations.iter().take_while(|it| it.id < transfer.id);
        require!(
            target == leader
                || !before.any(|it| it.precedes(transfer)
                    && cluster_and_term(it) == cluster_and_term(operation)),
            "the response still has the leader and the term from before op {} transferred the \
             leadership",
            transfer.id.0
        );
    }
    Ok(())
}

/// Checks a membership change that was refused because it would endanger the quorum. The refusal is
/// wrong if the cluster has several members, and all of them have been running without a fault for
/// long enough.
pub(super) fn check_quorum_refusal(known: &Known<'_>, operation: &Operation) -> Fit {
    let health = known.health;
    let processes = &known.history.processes;
    let since = operation.invoked.before(health.bounds.healthy_interval());
    let until = operation.invoked.before(CLOCK_RESOLUTION);
    let is_all_healthy =
        known.founders().is_some_and(|it| it.len() > 1 && it.len() == processes.len())
            && (health.knows_voters() || known.identities.is_some())
            && known.history.facts().disturbances().all(|at| operation.completed < at)
            && processes.iter().all(|process| {
                process.started < since && !known.is_excused(process.member, since, until)
            });
    require!(!is_all_healthy, "all members had been healthy for long enough");
    Ok(())
}

/// Checks that the member which a request names can have been absent.
pub(super) fn check_absent_id(known: &Known<'_>, operation: &Operation) -> Fit {
    let (Call::MemberRemove { id } | Call::MemberUpdate { id, .. } | Call::MemberPromote { id }) =
        operation.call
    else {
        return check_removed_id(known, operation);
    };
    let is_listed = matches!(
        known.first_list.and_then(|it| it.body()),
        Some(Body::Members { members, .. }) if members.iter().any(|it| it.id == id)
    );
    require!(
        !(is_listed && known.has_fixed_identities),
        "member {id:x} is in the member list, and no member was ever added or removed"
    );
    Ok(())
}

/// Checks an addition that failed with "member not found", which means that the new member's ID is
/// that of a removed one. An ID is a hash of the peer URLs and the time, so a member with the same
/// URLs must have been added before, and some member removed.
fn check_removed_id(known: &Known<'_>, operation: &Operation) -> Fit {
    let Call::MemberAdd { peer_urls, .. } = &operation.call else { return Ok(()) };
    let urls = BTreeSet::from_iter(peer_urls);
    let is_same = |call: &Call| matches!(call, Call::MemberAdd { peer_urls, .. } if BTreeSet::from_iter(peer_urls) == urls);
    let mut earlier = known.changes.iter().filter(|it| !operation.precedes(it));
    let was_added = earlier.any(|it| it.id != operation.id && is_same(&it.call));
    // `--force-new-cluster` removes members without a request.
    let was_removed = known
        .may_have_applied(operation, |it| matches!(it, Call::MemberRemove { .. }))
        || known.history.facts().processes.forced().next().is_some();
    require!(was_added && was_removed, "no member with these URLs had been added and removed");
    Ok(())
}
