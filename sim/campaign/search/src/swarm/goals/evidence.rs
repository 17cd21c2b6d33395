//! Facts that many goals need, extracted once from a run's record: leaderships, link cuts, disk
//! hangs, and the commit time of each operation.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{
    Applied, Call, Committed, FaultEvent, FaultKind, LastingFault, MemberIndex, OpId, Operation,
    Outcome, RaftRole, RaftState, Reply, RunRecord, Time, Txn, TxnOp, WatchMessage, lasting_faults,
};

/// One member's time as leader of a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The member's index.
    pub member: MemberIndex,
    /// The term.
    pub term: u64,
    /// When it became leader.
    pub from: Time,
    /// When it stepped down or its process ended.
    pub until: Time,
}

impl Leadership {
    /// Whether the member considered itself leader at this time.
    pub fn holds(&self, at: Time) -> bool {
        self.from <= at && at < self.until
    }
}

/// A record with the facts derived from it.
pub struct Evidence<'a> {
    /// The record.
    pub run: &'a RunRecord,
    /// Sorted by start time.
    pub leaderships: Vec<Leadership>,
    won: BTreeSet<(u64, u64)>,
    /// When some link was cut.
    cuts: Vec<LastingFault<'a>>,
    /// When disks hung.
    hangs: Vec<LastingFault<'a>>,
    committed: BTreeMap<OpId, Time>,
}

impl<'a> Evidence<'a> {
    /// Extracts the facts from a record.
    pub fn new(run: &'a RunRecord) -> Evidence<'a> {
        let committed = run.internals.committed.iter();
        let committed = committed.filter_map(|entry| Some((entry.op?, entry.at)));
        let leads = run.raft_states().iter().filter(|state| state.role == RaftRole::Leader);
        let lasting = lasting_faults(&run.history.nemesis_events);
        let faults = |kind| lasting.iter().filter(|it| it.fault.kind == kind).copied().collect();
        Evidence {
            run,
            leaderships: leaderships(run),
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

    /// When the first matching operation was invoked.
    pub fn invocation(&self, mut predicate: impl FnMut(&Operation) -> bool) -> Option<Time> {
        Some(self.operations().find(|operation| predicate(operation))?.invoked)
    }

    /// When the first matching successful operation was invoked.
    pub fn success(&self, mut predicate: impl FnMut(&Operation, &Reply) -> bool) -> Option<Time> {
        self.invocation(|operation| match &operation.outcome {
            Some(Outcome::Ok(reply)) => predicate(operation, reply),
            _ => false,
        })
    }

    /// When the first operation or watch was invoked whose error contains one of `texts`.
    pub fn error(&self, texts: &[&str]) -> Option<Time> {
        self.invocation(|operation| match &operation.outcome {
            Some(Outcome::Fail(what) | Outcome::Unknown(what)) => {
                texts.iter().any(|text| what.contains(text))
            }
            _ => false,
        })
    }

    /// When a client got the first matching watch message.
    pub fn watch_message(&self, predicate: fn(&WatchMessage) -> bool) -> Option<Time> {
        Some(self.run.history.watched.iter().find(|watched| predicate(&watched.message))?.at)
    }

    /// When the first matching entry was committed.
    pub fn commit(&self, predicate: impl Fn(&Committed) -> bool) -> Option<Time> {
        Some(self.run.internals.committed.iter().find(|entry| predicate(entry))?.at)
    }

    /// The first matching change from one leader to the next.
    pub fn succession(&self, predicate: impl Fn(&Leadership, &Leadership) -> bool) -> Option<Time> {
        Some(self.leaderships.windows(2).find(|pair| predicate(&pair[0], &pair[1]))?[1].from)
    }

    /// When the entry of an operation was committed, if it was.
    pub fn committed_at(&self, op: OpId) -> Option<Time> {
        self.committed.get(&op).copied()
    }

    /// Whether this term had a leader.
    pub fn is_led(&self, cluster: u64, term: u64) -> bool {
        self.won.contains(&(cluster, term))
    }

    /// Whether some link was cut at this time.
    pub fn has_cut(&self, at: Time) -> bool {
        self.cuts.iter().any(|cut| cut.from <= at && at < cut.to)
    }

    /// Whether a member's disk hung at this time.
    pub fn is_hung(&self, member: MemberIndex, at: Time) -> bool {
        let mut hangs = self.hangs.iter().filter(|hang| hang.fault.members.contains(&member));
        hangs.any(|hang| hang.from <= at && at < hang.to)
    }

    /// The first matching change of a member's raft state, within one incarnation.
    pub fn raft_step(&self, predicate: fn(&RaftState, &RaftState) -> bool) -> Option<Time> {
        pairs(self.run.raft_states(), |state| state.member)
            .find(|(before, after)| {
                before.incarnation == after.incarnation && predicate(before, after)
            })
            .map(|(_, after)| after.at)
    }

    /// The last raft state before a restart, and the first one after it.
    pub fn restarts(&self) -> impl Iterator<Item = (&'a RaftState, &'a RaftState)> + use<'a> {
        pairs(&self.run.internals.raft, |state| state.member)
            .filter(|(before, after)| before.incarnation < after.incarnation)
    }

    /// The first matching pair of consecutive `Applied` records of a member.
    pub fn application(&self, predicate: impl Fn(&Applied, &Applied) -> bool) -> Option<Time> {
        pairs(&self.run.internals.applied, |applied| applied.member)
            .find(|(before, after)| predicate(before, after))
            .map(|(_, after)| after.at)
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

/// Pairs of consecutive items of the same member.
fn pairs<T>(all: &[T], whose: fn(&T) -> MemberIndex) -> impl Iterator<Item = (&T, &T)> {
    let mut last: BTreeMap<MemberIndex, &T> = BTreeMap::new();
    all.iter().filter_map(move |item| Some((last.insert(whose(item), item)?, item)))
}

fn leaderships(run: &RunRecord) -> Vec<Leadership> {
    let mut open: BTreeMap<MemberIndex, Leadership> = BTreeMap::new();
    let mut leaderships = Vec::new();
    for state in run.raft_states() {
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
    // A leadership also ends with its process, which no raft state records.
    leaderships.extend(open.into_values());
    let ends: Vec<(Time, MemberIndex)> = downs(run).collect();
    for leadership in &mut leaderships {
        let down =
            ends.iter().find(|(at, member)| *member == leadership.member && *at > leadership.from);
        leadership.until = down.map_or(leadership.until, |(at, _)| leadership.until.min(*at));
    }
    leaderships.sort_by_key(|leadership| (leadership.from, leadership.term));
    leaderships
}

/// The time and member of every process termination.
fn downs(run: &RunRecord) -> impl Iterator<Item = (Time, MemberIndex)> {
    run.history.nemesis_events.iter().flat_map(|event| {
        event.fault_events.iter().filter_map(|fault_event| match fault_event {
            FaultEvent::Ended(member) => Some((event.at, *member)),
            _ => None,
        })
    })
}
