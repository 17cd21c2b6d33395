//! A run's record, looked at once for what many goals ask: who led when, when links were cut and
//! disks hung, which operation was committed when.

use std::collections::{BTreeMap, BTreeSet};

use detsim_reports::record::{
    Applied, Call, FaultKind, LastingFault, Mark, OpId, Operation, Outcome, RaftRole, RaftState,
    Reply, RunRecord, Time, Txn, TxnOp, lasting_faults,
};

/// A member led in a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// Its place.
    pub member: usize,
    /// The term.
    pub term: u64,
    /// Since when.
    pub from: Time,
    /// Until when it thought so.
    pub until: Time,
}

impl Leadership {
    /// Whether it thought so at this time.
    pub fn holds(&self, at: Time) -> bool {
        self.from <= at && at < self.until
    }
}

/// A record with what was found in it.
pub struct Evidence<'a> {
    /// The record.
    pub run: &'a RunRecord,
    /// In the order of their beginnings.
    pub leaderships: Vec<Leadership>,
    /// Who stood for election, by cluster and term.
    pub candidates: BTreeMap<(u64, u64), BTreeSet<u64>>,
    won: BTreeSet<(u64, u64)>,
    /// When some link was cut.
    cuts: Vec<LastingFault<'a>>,
    /// When disks hung.
    hangs: Vec<LastingFault<'a>>,
    committed: BTreeMap<OpId, Time>,
}

impl<'a> Evidence<'a> {
    /// Looks through a record.
    pub fn new(run: &'a RunRecord) -> Evidence<'a> {
        let committed = run.internals.committed.iter();
        let committed = committed.filter_map(|entry| Some((entry.op?, entry.at)));
        let mut candidates: BTreeMap<(u64, u64), BTreeSet<u64>> = BTreeMap::new();
        for vote in &run.internals.votes {
            candidates.entry((vote.cluster, vote.term)).or_default().insert(vote.candidate);
        }
        let leads = run.internals.raft.iter().filter(|state| state.role == RaftRole::Leader);
        let lasting = lasting_faults(&run.history.incidents);
        let faults = |kind| lasting.iter().filter(|it| it.fault.kind == kind).copied().collect();
        Evidence {
            run,
            leaderships: leaderships(run),
            candidates,
            won: leads.map(|state| (state.cluster, state.term)).collect(),
            cuts: faults(FaultKind::Cut),
            hangs: faults(FaultKind::Hang),
            committed: committed.collect(),
        }
    }

    /// The operations of clients.
    pub fn operations(&self) -> impl Iterator<Item = &'a Operation> + use<'a> {
        self.run.history.operations.iter()
    }

    /// Those that were answered, with the answers.
    pub fn replies(&self) -> impl Iterator<Item = (&'a Operation, &'a Reply)> + use<'a> {
        self.operations().filter_map(|operation| match &operation.outcome {
            Some(Outcome::Ok(reply)) => Some((operation, reply)),
            _ => None,
        })
    }

    /// Whether an operation or a watch ended with this in its text.
    pub fn has_error(&self, text: &str) -> bool {
        self.operations().any(|operation| match &operation.outcome {
            Some(Outcome::Fail(what) | Outcome::Unknown(what)) => what.contains(text),
            _ => false,
        })
    }

    /// When the entry of an operation was committed, if it was.
    pub fn committed_at(&self, op: OpId) -> Option<Time> {
        self.committed.get(&op).copied()
    }

    /// Whether somebody led in this term.
    pub fn is_led(&self, cluster: u64, term: u64) -> bool {
        self.won.contains(&(cluster, term))
    }

    /// Whether some link was cut at this time.
    pub fn has_cut(&self, at: Time) -> bool {
        self.cuts.iter().any(|cut| cut.from <= at && at < cut.to)
    }

    /// Whether a member's disk hung at this time.
    pub fn is_hung(&self, member: usize, at: Time) -> bool {
        let mut hangs = self.hangs.iter().filter(|hang| hang.fault.members.contains(&member));
        hangs.any(|hang| hang.from <= at && at < hang.to)
    }

    /// Raft states of a member that follow each other in one life of its process.
    pub fn raft_steps(&self) -> impl Iterator<Item = (&'a RaftState, &'a RaftState)> + use<'a> {
        pairs(&self.run.internals.raft, |state| state.member)
            .filter(|(before, after)| before.incarnation == after.incarnation)
    }

    /// The last raft state before a restart, and the first one after it.
    pub fn restarts(&self) -> impl Iterator<Item = (&'a RaftState, &'a RaftState)> + use<'a> {
        pairs(&self.run.internals.raft, |state| state.member)
            .filter(|(before, after)| before.incarnation < after.incarnation)
    }

    /// Applications of a member that follow each other.
    pub fn applications(&self) -> impl Iterator<Item = (&'a Applied, &'a Applied)> + use<'a> {
        pairs(&self.run.internals.applied, |applied| applied.member)
    }
}

/// Whether a call changes keys or leases, if it succeeds.
pub fn is_write(call: &Call) -> bool {
    match call {
        Call::Put(_)
        | Call::DeleteRange(_)
        | Call::LeaseGrant { .. }
        | Call::LeaseRevoke { .. } => true,
        Call::Txn(txn) => txn_writes(txn),
        _ => false,
    }
}

fn txn_writes(txn: &Txn) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match op {
        TxnOp::Range(_) => false,
        TxnOp::Put(_) | TxnOp::DeleteRange(_) => true,
        TxnOp::Txn(inner) => txn_writes(inner),
    })
}

/// What follows what, of the same member.
fn pairs<T>(all: &[T], whose: fn(&T) -> usize) -> impl Iterator<Item = (&T, &T)> {
    let mut last: BTreeMap<usize, &T> = BTreeMap::new();
    all.iter().filter_map(move |item| Some((last.insert(whose(item), item)?, item)))
}

fn leaderships(run: &RunRecord) -> Vec<Leadership> {
    let mut open: BTreeMap<usize, Leadership> = BTreeMap::new();
    let mut leaderships = Vec::new();
    for state in &run.internals.raft {
        let leads = state.role == RaftRole::Leader;
        let goes_on = open.get(&state.member).is_some_and(|it| leads && it.term == state.term);
        if goes_on {
            continue;
        }
        if let Some(ended) = open.remove(&state.member) {
            leaderships.push(Leadership { until: state.at, ..ended });
        }
        if leads {
            let (member, term) = (state.member, state.term);
            open.insert(member, Leadership { member, term, from: state.at, until: Time::NEVER });
        }
    }
    // A process that ended led no longer, though no state says so.
    leaderships.extend(open.into_values());
    let ends: Vec<(Time, usize)> = downs(run).collect();
    for leadership in &mut leaderships {
        let down =
            ends.iter().find(|(at, member)| *member == leadership.member && *at > leadership.from);
        leadership.until = down.map_or(leadership.until, |(at, _)| leadership.until.min(*at));
    }
    leaderships.sort_by_key(|leadership| (leadership.from, leadership.term));
    leaderships
}

/// When which member's process ended.
fn downs(run: &RunRecord) -> impl Iterator<Item = (Time, usize)> {
    run.history.incidents.iter().flat_map(|incident| {
        incident.marks.iter().filter_map(|mark| match mark {
            Mark::Ended(member) => Some((incident.at, *member)),
            _ => None,
        })
    })
}
