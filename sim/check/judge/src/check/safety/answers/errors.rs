//! Checks that what an error asserts can be true.
//!
//! The model checks refusals about keys and leases instead. With a raft log, the checkers `log` and
//! `membership` also compare errors with the exact state, and `authorization` compares them with
//! the users and roles.

use detsim_record::{
    Alarm, AuthCall, Call, Command, FaultKind, MemberIndex, Operation, RaftRole, Time,
};
use detsim_spec::deadlines::TIMER_DELAY;
use detsim_spec::errors::{
    CORRUPT, ELECTION_NO_LEADER, LEARNER, NOT_LEADER, UNHEALTHY_FOR_NO_REASON, is_auth_error,
    login_of, may_lack_token,
};
use detsim_spec::limits::{TOO_MANY_VALUES, may_have_too_many_values, may_skip_token_wait};
use detsim_spec::model::Refusal;
use detsim_spec::outcomes::{INVALID_TOKEN, NO_SPACE};

use super::{Fit, Known, members, require, waits};
use crate::check::health::Needs;
use crate::check::support::probes::Probe;
use crate::check::support::progress::Progress;

/// Checks the error `text`, which etcd can return for this kind of call in some state. A record
/// has only the text of an error. An error that no branch names passes this check.
pub(super) fn check(known: &Known<'_>, operation: &Operation, text: &str) -> Fit {
    let alarm = match text {
        NO_SPACE => Some(Alarm::NoSpace),
        CORRUPT => Some(Alarm::Corrupt),
        _ => Probe::of(operation).and_then(|it| it.blamed),
    };
    if let Some(alarm) = alarm {
        require!(
            may_have_alarm(known, operation, alarm),
            "nothing can have raised the alarm {}",
            alarm.name()
        );
    } else if is_auth_error(text) || text.ends_with("user name not found") {
        return check_auth_error(known, operation, text);
    } else if text == LEARNER || text.contains("[-]non_learner") {
        require!(known.may_be_learner(operation), "the member was not added as a learner");
    } else if text.ends_with("in sync with leader") {
        require!(known.may_have_learner(operation), "no learner was added");
    } else if text.contains("message larger than max") {
        // gRPC also refuses a response that is too large, and the record lacks its size. So the
        // error passes in any run whose responses are large enough to keep a connection busy.
        let bounds = &known.health.bounds;
        require!(
            bounds.may_be_too_large(&operation.call) || !bounds.connection_busy().is_zero(),
            "no request or response of the run was that large"
        );
    } else if text.starts_with("unknown method") || text == UNHEALTHY_FOR_NO_REASON {
        let minor = known.history.process_of(operation).and_then(|it| it.minor());
        // A streamed range needs etcd 3.7. The other calls that a release may lack need 3.5.
        let since = if matches!(operation.call, Call::Range(_)) { 7 } else { 5 };
        require!(
            minor.is_some_and(|it| it < since),
            "only releases before 3.{since} return that error"
        );
    } else if text == TOO_MANY_VALUES {
        let process = known.history.process_of(operation);
        require!(
            process.is_some_and(|it| may_have_too_many_values(it, &operation.call)),
            "only detcd has that limit, and only for far larger requests"
        );
    } else if text == ELECTION_NO_LEADER {
        return waits::check_no_leader(known, operation, operation.completed);
    } else if text.ends_with("unhealthy cluster") || text.ends_with("not enough started members") {
        return members::check_quorum_refusal(known, operation);
    } else if text.ends_with("member not found") {
        return members::check_absent_id(known, operation);
    } else if text == NOT_LEADER {
        let states = known.raft_states(operation);
        require!(
            states.is_empty() || states.iter().any(|it| it.role != RaftRole::Leader),
            "the member was the leader"
        );
    } else if let Some(refusal) = Refusal::from_text(text) {
        return check_refusal(known, operation, refusal);
    }
    Ok(())
}

/// Whether an alarm may be active, or be raised by this very operation. It may if the run has a
/// cause for it, a client has raised it, a restored snapshot contains it, or the log shows it.
pub(super) fn may_have_alarm(known: &Known<'_>, operation: &Operation, alarm: Alarm) -> bool {
    let raises = |call: &Call| matches!(call, Call::AlarmRaise(it) if it.alarm == alarm);
    let mut unrequested =
        known.log.iter().flat_map(|log| &log.internals.committed).filter(|it| it.op.is_none());
    // A list of alarms goes through the log, so it cannot be stale.
    let is_disarmed = |raise: &Operation| {
        let (&Call::AlarmRaise(entry), Some(_), Call::AlarmList) =
            (&raise.call, raise.reply(), &operation.call)
        else {
            return false;
        };
        let mut between =
            known.changes.iter().filter(|it| raise.precedes(it) && it.precedes(operation));
        between.any(|it| it.call == Call::AlarmDisarm(entry) && it.has_succeeded())
    };
    let has_cause = match alarm {
        Alarm::NoSpace => known.history.preexisting() > 0 || known.health.bounds.may_fill_quota(),
        Alarm::Corrupt => {
            let facts = known.history.facts();
            facts.faults.has_damaged(operation.completed)
                || facts.processes.data_changes.iter().any(|it| it.at <= operation.completed)
        }
    };
    let is_raised = |other: &&Operation| {
        raises(&other.call) && !operation.precedes(other) && !is_disarmed(other)
    };
    has_cause
        || known.changes.iter().any(is_raised)
        || known.snapshots().flat_map(|it| &it.alarms).any(|it| it.alarm == alarm)
        // A member raised the alarm by itself. The checker `replicas` decides whether it was right
        // to.
        || unrequested.any(|it| matches!(&it.command, Command::Client(call) if raises(call)))
}

/// Checks an error about authentication: authentication must have been enabled at some time, and a
/// token that is reported as invalid must have had a reason to become so.
fn check_auth_error(known: &Known<'_>, operation: &Operation, text: &str) -> Fit {
    // Even while authentication is off, a request about users and roles can add a user without a
    // name, or name a user that does not exist. The latter is the only error that gets here without
    // passing `is_auth_error`.
    let is_user_missing = !is_auth_error(text);
    let is_nameless =
        |change: &AuthCall| matches!(change, AuthCall::UserAdd { user, .. } if user.is_empty());
    if matches!(&operation.call, Call::Auth(it) if is_nameless(it) || is_user_missing) {
        return Ok(());
    }
    let enables = |call: &Call| matches!(call, Call::Auth(call) if **call == AuthCall::Enable);
    require!(
        known.may_have_applied(operation, enables) || known.snapshots().any(|it| it.is_guarded),
        "authentication was never enabled"
    );
    if text == INVALID_TOKEN { check_invalid_token(known, operation) } else { Ok(()) }
}

/// Checks that the operation's token may have been invalid, if that token is known.
fn check_invalid_token(known: &Known<'_>, operation: &Operation) -> Fit {
    let Known { history, health, .. } = *known;
    // The tokens of applications are not recorded, and a shared stream keeps its first token.
    if history.is_of_app(operation) || matches!(&operation.call, Call::Watch(it) if it.stream > 0) {
        return Ok(());
    }
    require!(!matches!(operation.call, Call::Authenticate { .. }), "a login has no token");
    let Some(login) = login_of(history, operation) else { return Ok(()) };

    // Each of the following explains an invalid token. The lifetime of a JSON web token is not
    // checked.
    let is_etcd = health.is_served_by_etcd(operation);
    let is_signed = history.process_of(operation).is_some_and(|it| it.features.signs_tokens);
    // A member waits until it has applied the login that issued a token. If that wait times out,
    // the member reports the token as invalid.
    let Operation { member, invoked, completed, .. } = *operation;
    let has_waited = completed.since(invoked) >= health.bounds.patience(&Call::Status)
        && known.is_excused(member, invoked, completed);
    // etcd's token contains the index of the entry before the login. So another member may stop
    // waiting one entry too early.
    let caught_up =
        health.healthy_for(member, Needs::Quorum, login.completed, health.bounds.election());
    let is_behind =
        login.member != member && known.floors.before(operation).current_at <= login.completion();
    let is_unseen = is_behind && is_etcd && invoked < caught_up;
    // etcd discards its tokens during a shutdown, while it still answers requests. A kill or a
    // power loss is not among the exits.
    let last_moments = completed..=completed.after(TIMER_DELAY);
    let is_stopping = is_etcd
        && history.exits.iter().any(|it| it.member == member && last_moments.contains(&it.at));
    // The age is rounded up to whole seconds.
    let may_have_expired =
        completed.since(login.invoked).as_secs() + 1 >= history.settings.auth_token_ttl_s;
    require!(
        is_unseen
            || has_waited
            || is_stopping
            || is_signed
            || may_have_expired
            || may_lose_tokens(known, member, login.invoked, completed)
            || may_lack_token(history, operation)
            || (is_behind && may_skip_token_wait(history, operation)),
        "the token from op {} had neither expired nor been revoked",
        login.id.0
    );
    Ok(())
}

/// Whether a member may have lost its tokens, because it installed a snapshot or its clock was
/// wrong.
fn may_lose_tokens(known: &Known<'_>, member: MemberIndex, from: Time, to: Time) -> bool {
    if known.health.internals.is_none() {
        return known.is_excused(member, from, to);
    }
    let mut clocks = known.history.facts().faults.of_kind(FaultKind::Clock);
    known.health.start_or_install_time(member, from, to.after(TIMER_DELAY)).is_some()
        || clocks.any(|it| it.fault.members.contains(&member) && it.from <= to && from <= it.to)
}

/// Checks the refusals that the model does not cover: those of HashKV, of streamed ranges, and of
/// the lock and election services. Without a timeline the compactions are unknown, so every refusal
/// passes.
fn check_refusal(known: &Known<'_>, operation: &Operation, refusal: Refusal) -> Fit {
    let Some(compacted) = known.timeline.map(|it| it.compact_revision_by(operation.completed))
    else {
        return Ok(());
    };
    // `floor` is a lower bound on the member's revision when the call began. Only an index that
    // the log contains has a known revision.
    let applied = |log: &Progress<'_>| {
        log.effect(log.reached(operation.member, operation).min(log.written(operation.completed)))
            .revision
    };
    let floor = known.floors.before(operation).revision.max(known.log.map_or(0, applied));
    // A lock waits, and a stream keeps reading, at the revision that was the newest when the call
    // began.
    let needed = match &operation.call {
        &Call::HashKv { revision } => revision,
        Call::Range(range) if range.streamed && range.revision > 0 => range.revision,
        Call::Range(range) if range.streamed => floor,
        Call::Concurrency(_) => floor,
        _ => return Ok(()),
    };
    match refusal {
        Refusal::Compacted => require!(
            may_be_compacted(known, operation, needed, compacted),
            "the revision that the request needed was not compacted"
        ),
        // The longest branch of these services' transactions has two operations.
        Refusal::TooManyOps => require!(
            known.history.process_of(operation).is_none_or(|it| it.settings.max_txn_ops < 2),
            "the transactions of that service are below --max-txn-ops"
        ),
        // Even an empty store has revision 1.
        Refusal::FutureRevision => {
            require!(needed > floor.max(1), "the member had already reached revision {floor}")
        }
        _ => {}
    }
    Ok(())
}

/// Whether a compaction to the revision `compacted` can fail a call that reads at `needed`.
fn may_be_compacted(known: &Known<'_>, operation: &Operation, needed: i64, compacted: i64) -> bool {
    // Releases before 3.5.11 refuse a hash at the compacted revision itself (etcd #16048).
    let release = known.history.process_of(operation).and_then(|it| it.release);
    let hashes_compacted = release.is_none_or(|it| (it.minor, it.patch) >= (5, 11));
    match &operation.call {
        Call::HashKv { revision: 0 } => false,
        Call::HashKv { .. } if hashes_compacted => needed < compacted,
        // A read at the compacted revision itself is possible.
        Call::Range(_) => needed < compacted,
        _ => needed <= compacted,
    }
}
