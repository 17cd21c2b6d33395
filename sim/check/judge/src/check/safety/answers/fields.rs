//! Checks the fields of a successful response. If a field is bound to `_` here, either the checker
//! in the nearest comment checks it, or it is ignored for a reason that `sim/check/judge/README.md`
//! gives.

use std::collections::BTreeSet;

use detsim_record::{
    AlarmEntry, Blob, Body, Call, ConcurrencyCall, Header, KeyValue, Observation, Operation,
    Release, Reply, WatchMessage,
};
use detsim_spec::describe;
use detsim_spec::model::Span;

use super::errors::may_have_alarm;
use super::members::{check_member_list, check_moved_leader, check_named_leader};
use super::{Fit, Known, require};

/// A member accepts no proposals while it has this many committed entries left to apply
/// (`maxGapBetweenApplyAndCommitIndex` of etcd's server).
const UNAPPLIED_MAX: u64 = 5_000;

/// Checks the header and the body of one response.
pub(super) fn check(known: &Known<'_>, operation: &Operation, reply: &Reply) -> Fit {
    check_header(known, operation, reply)?;
    match &reply.body {
        // The checkers `linearizability` and `reads` compare these whole bodies with the model.
        Body::Range(_)
        | Body::Put { .. }
        | Body::DeleteRange { .. }
        | Body::Txn(_)
        | Body::LeaseGrant { .. } => Ok(()),
        // The checker `leases` checks the remaining TTLs.
        &Body::LeaseKeepAlive { id, ttl_s } => check_granted_ttl(known, operation, id, ttl_s),
        Body::LeaseTimeToLive { id, ttl_s, granted_ttl_s, keys } => {
            check_time_to_live(known, operation, *id, *ttl_s, *granted_ttl_s, keys)
        }
        Body::LeaseLeases { ids } => check_lease_list(known, operation, ids),
        Body::Members { added, members } => check_member_list(known, operation, *added, members),
        &Body::Status { leader, raft_index, raft_applied_index, is_learner } => {
            require!(
                !is_learner || known.may_be_learner(operation),
                "the response says that the member is a learner, but the member was not added as \
                 a learner"
            );
            check_indexes(known, operation, raft_index, raft_applied_index)?;
            check_named_leader(known, operation, leader)
        }
        // The checker `replicas` compares the hashes.
        &Body::HashKv { hash: _, compact_revision, hash_revision } => {
            check_hash_revisions(known, operation, compact_revision, hash_revision)
        }
        Body::Alarms(listed) => check_alarms(known, operation, listed),
        Body::Downgrade { version } => {
            require!(
                Release::minor_of(version).is_some(),
                "{version:?} is not a valid cluster version"
            );
            Ok(())
        }
        // The checker `restores` checks the snapshot's content, and that it is not stale.
        Body::Snapshot { size_bytes: _, version, revision, index } => {
            require!(
                version.is_empty() || Release::minor_of(version).is_some(),
                "{version:?} is not a valid storage version"
            );
            check_snapshot(known, operation, *revision, *index)
        }
        Body::Authenticated { token } => {
            require!(!token.is_empty(), "the response has an empty token");
            Ok(())
        }
        // The checkers `authorization` and `log` check these bodies.
        Body::AuthStatus { is_enabled: _, revision: _ } | Body::Names(_) | Body::Permissions(_) => {
            Ok(())
        }
        // The checker `log` and the module `owners` decide whether the caller really is the owner.
        Body::Acquired { key, create_revision } => {
            check_acquired(known, operation, key, *create_revision)
        }
        Body::Leader(kv) => check_key_value(known, kv),
        Body::Observed(all) => check_observations(known, operation, all),
        Body::MoveLeader => check_moved_leader(known, operation),
        // The checker `monitoring` checks health checks and metrics. The result of `Hash` is
        // opaque.
        Body::Page(_) | Body::Metrics(_) | Body::Hash(_) => Ok(()),
        Body::Compact
        | Body::LeaseRevoke
        | Body::Defragment
        | Body::Auth
        | Body::Concurrency
        | Body::WatchClosed
        | Body::Foreign => Ok(()),
    }
}

pub(super) fn are_distinct<T: Ord>(items: impl IntoIterator<Item = T>) -> bool {
    let mut seen = BTreeSet::new();
    items.into_iter().all(|it| seen.insert(it))
}

/// Compares a header with what is known of its member. The checker `headers` compares headers with
/// each other.
fn check_header(known: &Known<'_>, operation: &Operation, reply: &Reply) -> Fit {
    let Header { cluster_id, member_id, revision: shown, raft_term } = reply.header;
    let is_optional = matches!(
        reply.body,
        Body::Defragment
            | Body::MoveLeader
            | Body::Downgrade { .. }
            | Body::Snapshot { .. }
            | Body::Page(_)
            | Body::Metrics(_)
            | Body::WatchClosed
    );
    // A history that was made without the runner may lack headers.
    if (is_optional && reply.header == Header::default()) || known.history.processes.is_empty() {
        return Ok(());
    }
    require!(
        cluster_id != 0 && member_id != 0 && raft_term != 0,
        "the response's header lacks the cluster ID, the member ID or the term"
    );
    require!(
        known.may_have_identity(operation.member, (cluster_id, member_id)),
        "the response's header names member {member_id:x} of cluster {cluster_id:x}, but that \
         server has never had these IDs"
    );
    if let Some(term) = known.term_by(operation.completed) {
        require!(
            raft_term <= term,
            "the response's header has term {raft_term}, but no member had a term above {term}"
        );
    }
    match reply.body {
        // The checker `linearizability` places a read by its revision, but without the log's times.
        Body::Range(_) | Body::Txn(_) if operation.call.is_linearizable_read() => {
            known.log.map_or(Ok(()), |_| check_revision_exists(known, operation, shown))
        }
        // The checkers `linearizability` and `reads` compare these revisions with the model.
        Body::Range(_) | Body::Put { .. } | Body::DeleteRange { .. } | Body::Txn(_) => Ok(()),
        // These headers need not have a revision.
        Body::Members { .. } | Body::WatchClosed if shown == 0 => Ok(()),
        // These headers may have an older revision: the last message of a watch may be an old
        // batch, and a TTL may come from the leader.
        Body::WatchClosed | Body::LeaseTimeToLive { .. } | Body::Observed(_) => {
            check_revision_exists(known, operation, shown)
        }
        _ => check_newest_revision(known, operation, shown),
    }
}

/// Checks a revision that the member reports as its newest: the revision must exist, and not be
/// older than one that the member has already returned.
pub(super) fn check_newest_revision(known: &Known<'_>, operation: &Operation, shown: i64) -> Fit {
    let floor = known.floors.before(operation).revision;
    require!(
        floor <= shown,
        "the response's header has revision {shown}, but the member had already returned \
         revision {floor}"
    );
    check_revision_exists(known, operation, shown)
}

/// Checks the headers with which a watch has ended as compacted. They need not have a revision, but
/// a member has reached the revision that it has compacted.
pub(super) fn check_compacted_watch(watch: &Operation, last: &WatchMessage) -> Fit {
    let compacted = last.compact_revision;
    // On a shared stream, messages still arrive after the client has closed the watch.
    let closed = watch.reply().filter(|_| watch.watch().is_some_and(|it| it.stream == 0));
    for shown in closed.map(|it| it.header.revision).into_iter().chain([last.revision]) {
        require!(
            shown == 0 || compacted <= shown,
            "the response's header has revision {shown}, but the member had compacted {compacted}"
        );
    }
    Ok(())
}

/// Checks that a revision can have existed by the end of the operation.
fn check_revision_exists(known: &Known<'_>, operation: &Operation, revision: i64) -> Fit {
    require!(
        known.timeline.is_none_or(|it| it.may_exist_by(revision, operation.completed)),
        "the response has revision {revision}, which did not exist at that time"
    );
    Ok(())
}

/// Checks that an observer receives each leader, and each of its values, at most once and in order
/// (contract-api.md, section 10.3).
fn check_observations(known: &Known<'_>, operation: &Operation, all: &[Observation]) -> Fit {
    require!(
        all.is_sorted_by(|one, next| one.position() < next.position()),
        "the observer received a leader or a value that is not newer than the previous one"
    );
    // etcd watches the leader's key, and so skips none of its values. detcd sends the newest one.
    let is_skip = |pair: &[Observation]| {
        let (one, next) = (&pair[0].kv, &pair[1].kv);
        one.create_revision == next.create_revision && one.version + 1 < next.version
    };
    require!(
        !known.health.is_served_by_etcd(operation) || !all.windows(2).any(is_skip),
        "the observer missed a value of a leader"
    );
    for Observation { at, revision, kv } in all {
        require!(
            kv.mod_revision <= *revision,
            "the observer received a key of revision {} in a response with the older revision \
             {revision}",
            kv.mod_revision
        );
        require!(
            known.timeline.is_none_or(|it| it.may_exist_by(*revision, *at)),
            "the observer received revision {revision}, which did not exist at that time"
        );
        check_key_value(known, kv)?;
    }
    Ok(())
}

/// Checks that a key-value pair has existed exactly like this.
fn check_key_value(known: &Known<'_>, kv: &KeyValue) -> Fit {
    let timeline = known.timeline_up_to(kv.mod_revision);
    require!(
        timeline.is_none_or(|it| it.get_at(&kv.key, kv.mod_revision) == Some(kv)),
        "the response has {}, which never existed",
        describe::key_value(kv)
    );
    Ok(())
}

/// Checks the ID and the granted TTL in a response about a lease. `granted_s` is 0 if the response
/// says that the lease is gone.
fn check_granted_ttl(known: &Known<'_>, operation: &Operation, id: i64, granted_s: i64) -> Fit {
    let (Call::LeaseKeepAlive { id: asked } | Call::LeaseTimeToLive { id: asked, .. }) =
        operation.call
    else {
        return Ok(());
    };
    require!(id == asked, "the response is about another lease, with the ID {id}");
    require!(
        granted_s == 0 || known.may_have_ttl(id, granted_s, operation),
        "lease {id} was never granted with a TTL of {granted_s} s"
    );
    Ok(())
}

/// Checks that a list of leases has no extra lease. The checker `leases` finds missing leases. With
/// a raft log, the checker `log` compares the whole list instead.
fn check_lease_list(known: &Known<'_>, operation: &Operation, ids: &[i64]) -> Fit {
    if known.log.is_some() {
        return Ok(());
    }
    require!(are_distinct(ids), "the response lists a lease twice");
    let current_at = known.floors.before(operation).current_at;
    for &id in ids {
        require!(
            known.granted_ttls(id, operation).next().is_some(),
            "the response lists lease {id}, which was never granted"
        );
        let (grants, revokes): (Vec<_>, Vec<_>) = known
            .grants_and_revokes(id, operation)
            .partition(|it| matches!(it.call, Call::LeaseGrant { .. }));
        // A revocation is final if the member had applied it, and it follows every grant of the ID.
        let is_final = |revoke: &&Operation| {
            revoke.has_succeeded()
                && (revoke.completion() < current_at || revoke.invocation() == current_at)
                && grants.iter().all(|it| it.has_succeeded() && it.precedes(revoke))
        };
        require!(
            !revokes.iter().any(is_final),
            "the response lists lease {id}, although the member had applied its revocation"
        );
    }
    Ok(())
}

/// Checks the commit index and the applied index in a response to Status.
fn check_indexes(known: &Known<'_>, operation: &Operation, commit: u64, applied: u64) -> Fit {
    let floor = known.floors.before(operation);
    let (reached, most) = known.log.map_or((0, u64::MAX), |log| log.own_indexes(operation));
    // After etcd has installed a snapshot, its status keeps the old applied index until the next
    // entry is applied.
    let is_of_snapshot = known.log.is_some_and(|log| {
        log.internals.installs.iter().any(|&(member, at)| {
            member == operation.member && at <= operation.completed && reached <= log.written(at)
        })
    });
    // A member answers a write before it counts its entry as applied.
    let counted = if is_of_snapshot { 0 } else { reached.saturating_sub(1) };
    // A member that serves has applied at least one entry.
    let least = counted.max(floor.applied_index).max(1);
    require!(
        (least..=most).contains(&applied),
        "the response has applied index {applied}, but the member's applied index was at least \
         {least} and at most {most}"
    );
    // The recorded log lacks the entries that are committed but not yet applied by any member, so
    // the commit index may be beyond it. The margin is the backlog at which a member refuses
    // proposals, plus one entry for each request that may have been accepted before then.
    let least_commit = least.max(floor.commit_index);
    let most_commit = most.saturating_add(u64::from(known.history.next_op().0) + UNAPPLIED_MAX);
    require!(
        (least_commit..=most_commit).contains(&commit),
        "the response has commit index {commit}, but the member's commit index was at least \
         {least_commit} and at most {most_commit}"
    );
    Ok(())
}

/// Checks the two revisions in a response to HashKV.
fn check_hash_revisions(
    known: &Known<'_>,
    operation: &Operation,
    compacted: i64,
    hashed: i64,
) -> Fit {
    let Call::HashKv { revision: asked } = operation.call else { return Ok(()) };
    let minor = known.history.process_of(operation).and_then(|it| it.minor());
    match asked {
        // Before 3.6, etcd omits the hashed revision. 3.6 omits it if the request names none.
        _ if hashed == 0 && minor.is_some_and(|it| it < 6 || (it == 6 && asked == 0)) => {}
        0 => check_newest_revision(known, operation, hashed)?,
        _ => require!(hashed == asked, "the response has the hash of another revision, {hashed}"),
    }
    // A compaction stores the hash of its own revision together with the previous compact revision.
    // So only the hash of a later revision must have the current compact revision.
    let highest = known.timeline.map(|it| it.compact_revision_by(operation.completed));
    let is_fresh = highest.is_some_and(|it| it < asked);
    let floor = known.floors.before(operation).compact_revision;
    require!(
        !is_fresh || floor <= compacted.max(0),
        "the response has compact revision {compacted}, but the member had already compacted \
         revision {floor}"
    );
    // A store that was never compacted reports -1. Only a log shows every compaction.
    let is_in_range = compacted >= -1 && highest.is_none_or(|it| compacted <= it);
    let is_missing_from_log = compacted >= 0
        && known.log.is_some()
        && known.timeline.is_some_and(|it| it.compaction_time(compacted).is_none());
    require!(
        is_in_range && !is_missing_from_log,
        "the response has compact revision {compacted}, but there was no such compaction"
    );
    Ok(())
}

/// Checks a list of alarms against the requests. With a raft log, the checker `log` also compares
/// it with the exact state.
fn check_alarms(known: &Known<'_>, operation: &Operation, listed: &[AlarmEntry]) -> Fit {
    match &operation.call {
        Call::AlarmRaise(own) => {
            require!(
                listed == [*own],
                "the response does not list exactly the alarm that the request raised"
            )
        }
        Call::AlarmDisarm(own) => {
            require!(
                listed.is_empty() || listed == [*own],
                "the response lists an alarm that the request did not disarm"
            )
        }
        _ => {}
    }
    for AlarmEntry { member: _, alarm } in listed {
        require!(
            may_have_alarm(known, operation, *alarm),
            "the response lists the alarm {}, which was never raised or has been disarmed",
            alarm.name()
        );
    }
    if operation.call != Call::AlarmList {
        return Ok(());
    }
    // A list must have every alarm that was raised before it, unless it may have been disarmed.
    for raise in known.changes.iter().filter(|it| it.has_succeeded() && it.precedes(operation)) {
        let Call::AlarmRaise(alarm) = raise.call else { continue };
        let may_disarm = |other: &&Operation| {
            let is_too_early = other.has_succeeded() && other.precedes(raise);
            other.call == Call::AlarmDisarm(alarm) && !is_too_early && !operation.precedes(other)
        };
        require!(
            listed.contains(&alarm) || known.changes.iter().any(may_disarm),
            "the response lacks the alarm that op {} raised",
            raise.id.0
        );
    }
    Ok(())
}

/// Checks the revision and the raft index that a snapshot claims to have.
fn check_snapshot(known: &Known<'_>, operation: &Operation, revision: i64, index: u64) -> Fit {
    // The runner records a file that was imported, or only seen on a disk, as a snapshot call that
    // took no time. Such a call has nothing to check.
    if operation.invoked == operation.completed {
        return Ok(());
    }
    // A member that serves has applied entries. Before 3.5, only a write saves their index.
    let minor = known.history.process_of(operation).and_then(|it| it.minor());
    require!(
        index > 0 || known.history.processes.is_empty() || minor.is_some_and(|it| it < 5),
        "the snapshot has no raft index"
    );
    let saved = known.floors.before(operation).saved_index;
    require!(
        saved <= index,
        "the snapshot has raft index {index}, but an earlier one of that member had {saved}"
    );
    if let Some(log) = known.log {
        let (_, most) = log.own_indexes(operation);
        require!(
            index <= most && log.effect(log.inherited() + index).revision == revision,
            "the snapshot has revision {revision} at index {index}, which contradicts the raft \
             log"
        );
    }
    check_revision_exists(known, operation, revision)
}

/// Checks that a successful `Lock` or `Campaign` returns the caller's own key.
fn check_acquired(
    known: &Known<'_>,
    operation: &Operation,
    key: &Blob,
    create_revision: Option<i64>,
) -> Fit {
    let call = operation.concurrency_call();
    require!(
        call.and_then(|it| it.contender()).is_some_and(|it| it.key() == *key),
        "the response has the key {key:?}, which is not the caller's key"
    );
    require!(
        create_revision.is_some() == matches!(call, Some(ConcurrencyCall::Campaign { .. })),
        "a response to Campaign must have a create revision, and a response to Lock must not"
    );
    let Some(created) = create_revision else { return Ok(()) };
    let Some(timeline) = known.timeline_up_to(created) else { return Ok(()) };
    require!(
        timeline.get_at(key, created).is_some_and(|kv| kv.create_revision == created),
        "{key:?} was not created at revision {created}"
    );
    Ok(())
}

/// Checks the keys and the TTLs in a response to LeaseTimeToLive.
fn check_time_to_live(
    known: &Known<'_>,
    operation: &Operation,
    id: i64,
    ttl_s: i64,
    granted_ttl_s: i64,
    keys: &[Blob],
) -> Fit {
    let wants_keys = matches!(operation.call, Call::LeaseTimeToLive { keys: true, .. });
    require!(
        keys.is_empty() || (wants_keys && granted_ttl_s != 0),
        "the response lists keys, although the request asked for none or the lease is gone"
    );
    require!(are_distinct(keys), "the response lists a key twice");
    require!(
        granted_ttl_s != 0 || ttl_s == -1,
        "the response has a TTL of {ttl_s} s for a lease that is gone, instead of -1"
    );
    if wants_keys && ttl_s > 0 && known.log.is_none() {
        check_attached_keys(known, operation, id, keys)?;
    }
    check_granted_ttl(known, operation, id, granted_ttl_s)
}

/// Checks, without a raft log, that a lease lists every key whose put a healthy leader must have
/// applied.
fn check_attached_keys(known: &Known<'_>, operation: &Operation, id: i64, keys: &[Blob]) -> Fit {
    let Some(timeline) = known.timeline_up_to(i64::MAX) else {
        return Ok(());
    };
    // A healthy leader has applied what was committed an election timeout earlier.
    let from = operation.invoked.before(known.health.bounds.election());
    let to = operation.completed;
    let applied = known.revision_by(from);
    let listed = BTreeSet::from_iter(keys);
    for key in known.keys_of(id).filter(|it| !listed.contains(it)) {
        let next = timeline.model.changes_in(Span::One(key), applied + 1, i64::MAX).next();
        require!(
            timeline.get_at(key, applied).is_none_or(|it| it.lease != id)
                || next.is_some_and(|it| timeline.earliest_time(it.kv.mod_revision) <= Some(to))
                || known.is_excused(operation.member, from, to),
            "the response lacks the key {key:?}, which is attached to the lease"
        );
    }
    Ok(())
}
