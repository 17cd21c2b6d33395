//! The conditions of the coverage goals for elections, the log and the transport of Raft messages.
//!
//! The entries of `GOALS` describe the conditions. A comment here adds only limits and reasons.

use std::collections::{BTreeMap, BTreeSet};

use detsim_kernel::effects::FaultEffect;
use detsim_record::{Leadership, Operation, RaftRole, Time};

use super::evidence::{Evidence, pairs};

pub fn two_leaders(run: &Evidence<'_>) -> Option<Time> {
    run.leaderships.iter().filter_map(|leadership| deposed_at(run, leadership)).min()
}

pub fn goes_to_deposed_leader(run: &Evidence<'_>, operation: &Operation) -> bool {
    run.leaderships.iter().any(|leadership| {
        leadership.member == operation.member
            && leadership.holds(operation.invoked)
            && deposed_at(run, leadership).is_some_and(|deposed| deposed <= operation.invoked)
    })
}

/// When the cluster first elected a leader of a later term while `old` still acted as leader. The
/// terms of another cluster do not count, because terms start again after a restore.
fn deposed_at(run: &Evidence<'_>, old: &Leadership) -> Option<Time> {
    let deposes = |new: &&Leadership| {
        new.cluster == old.cluster && new.term > old.term && old.holds(new.from)
    };
    Some(run.leaderships.iter().find(deposes)?.from)
}

pub fn split_vote(run: &Evidence<'_>) -> Option<Time> {
    let mut first_candidates = BTreeMap::new();
    for vote in &run.record.internals.votes {
        let election = (vote.cluster, vote.term);
        let first = *first_candidates.entry(election).or_insert(vote.candidate);
        if first != vote.candidate
            && run.leaderships.iter().all(|led| (led.cluster, led.term) != election)
        {
            return Some(vote.at);
        }
    }
    None
}

/// This is an approximation, because a pre-candidate that is killed counts until it restarts.
pub fn pre_vote_tied(run: &Evidence<'_>) -> Option<Time> {
    let mut asking = BTreeSet::new();
    for state in run.record.raft_states() {
        match state.role {
            RaftRole::PreCandidate => asking.insert(state.member),
            _ => asking.remove(&state.member),
        };
        if asking.len() > 1 {
            return Some(state.at);
        }
    }
    None
}

pub fn term_raised_alone(run: &Evidence<'_>) -> Option<Time> {
    let mut steps = pairs(run.record.raft_states(), |state| state.member);
    let (_, raised) = steps.find(|(before, after)| {
        before.incarnation == after.incarnation
            && before.role == RaftRole::Candidate
            && after.role == RaftRole::Candidate
            && before.term < after.term
    })?;
    Some(raised.at)
}

/// Every host of the run counts, so a spare host that keeps its power hides this goal.
pub fn power_loss_of_all(run: &Evidence<'_>) -> Option<Time> {
    let losses = &run.facts().processes.power_losses;
    let mut instants = losses.chunk_by(|(at, _), (next, _)| at == next);
    let (at, _) = instants.find(|hosts| hosts.len() == run.record.history.members.len())?[0];
    Some(at)
}

/// This ignores the states from the logs of real servers, which lack the index of the last entry.
pub fn lost_at_restart(run: &Evidence<'_>) -> Option<Time> {
    let mut steps = pairs(&run.record.internals.raft, |state| state.member);
    let (_, restarted) = steps.find(|(before, after)| {
        before.incarnation < after.incarnation && after.last_index < before.last_index
    })?;
    Some(restarted.at)
}

/// This notices only a member that installs no snapshot in the whole run. The names are those of
/// detcd's disk jobs, of which both `record install` and `install` belong to an installation.
pub fn snapshot_unused(run: &Evidence<'_>) -> Option<Time> {
    let jobs = || run.record.internals.transitions.iter();
    let has_installed =
        |member| jobs().any(|job| job.member == member && job.name.contains("install"));
    Some(jobs().find(|job| job.name.contains("receive snapshot") && !has_installed(job.member))?.at)
}

/// The threshold is high because a few messages are posted whenever a stream is dialed again.
pub fn posts_only(run: &Evidence<'_>) -> Option<Time> {
    run.sample(|sample| sample.paths.posted_acknowledgements >= 100)
}

/// etcd allows 512 appends in flight.
pub fn window_full(run: &Evidence<'_>) -> Option<Time> {
    run.sample(|sample| sample.appends_in_flight >= 512)
}

pub fn messages_reordered(run: &Evidence<'_>) -> Option<Time> {
    let faults = run.facts().faults.lasting.iter();
    let overtaken = FaultEffect::MessageOvertaken.name();
    faults.filter(|fault| fault.effect.contains_key(overtaken)).map(|fault| fault.to).min()
}
