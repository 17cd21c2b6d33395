//! Searches in a run's record that many coverage goals share.

use std::collections::BTreeMap;

use detsim_record::{
    Call, Command, Committed, Facts, Leadership, MemberIndex, OpId, Operation, Outcome, Reply,
    ResourceSample, RunRecord, Time, WatchMessage,
};
use detsim_spec::model::Refusal;

/// A run, as coverage goals see it: its record, and the facts derived from that.
pub struct Evidence<'a> {
    /// The record.
    pub record: &'a RunRecord,
    /// The periods in which members were leader, sorted by their start.
    pub leaderships: Vec<Leadership>,
    committed: BTreeMap<OpId, Time>,
}

impl<'a> Evidence<'a> {
    /// Extracts the facts from a record.
    pub fn new(record: &'a RunRecord) -> Evidence<'a> {
        let committed = record.internals.committed.iter();
        let committed = committed.filter_map(|entry| Some((entry.op?, entry.at)));
        let leaderships = record.history.facts().leaderships(record.raft_states());
        Evidence { record, leaderships, committed: committed.collect() }
    }

    /// What happened to the hosts.
    pub fn facts(&self) -> &'a Facts {
        self.record.history.facts()
    }

    /// The operations of clients.
    pub fn operations(&self) -> impl Iterator<Item = &'a Operation> + Clone + use<'a> {
        self.record.history.operations.iter()
    }

    /// When the first matching operation was invoked.
    pub fn invocation(&self, predicate: impl Fn(&Operation) -> bool) -> Option<Time> {
        Some(self.operations().find(|operation| predicate(operation))?.invoked)
    }

    /// When the first matching successful operation was invoked.
    pub fn success(&self, predicate: impl Fn(&Operation, &Reply) -> bool) -> Option<Time> {
        self.invocation(|operation| {
            operation.reply().is_some_and(|reply| predicate(operation, reply))
        })
    }

    /// When the first operation was invoked whose error contains one of `texts`.
    pub fn error(&self, texts: &[&str]) -> Option<Time> {
        self.invocation(|operation| match &operation.outcome {
            Some(Outcome::Fail(what) | Outcome::Unknown(what)) => {
                texts.iter().any(|text| what.contains(text))
            }
            _ => false,
        })
    }

    /// When the first range or transaction was invoked that was refused for this reason.
    pub fn refused_read(&self, refusal: Refusal) -> Option<Time> {
        self.invocation(|operation| {
            matches!(operation.call, Call::Range(_) | Call::Txn(_))
                && operation
                    .outcome
                    .as_ref()
                    .is_some_and(|outcome| outcome.failed_with(refusal.text()))
        })
    }

    /// When a client got the first matching watch message.
    pub fn watch_message(&self, predicate: fn(&WatchMessage) -> bool) -> Option<Time> {
        Some(self.record.history.watched.iter().find(|watched| predicate(&watched.message))?.at)
    }

    /// When the first matching sample of a member's counters was taken.
    pub fn sample(&self, predicate: fn(&ResourceSample) -> bool) -> Option<Time> {
        Some(self.record.internals.measured.iter().find(|sample| predicate(sample))?.at)
    }

    /// When the first matching entry was committed.
    pub fn commit(&self, predicate: impl Fn(&Committed) -> bool) -> Option<Time> {
        Some(self.record.internals.committed.iter().find(|entry| predicate(entry))?.at)
    }

    /// When the first matching call was committed that a member proposed without a client.
    pub fn own_proposal(&self, predicate: fn(&Call) -> bool) -> Option<Time> {
        self.commit(|entry| {
            entry.op.is_none() && matches!(&entry.command, Command::Client(call) if predicate(call))
        })
    }

    /// Whether a matching call was invoked while `operation` was in flight. Its own call counts.
    pub fn is_invoked_during(&self, operation: &Operation, predicate: fn(&Call) -> bool) -> bool {
        // An operation's ID is its index, and calls to members are in the order of their
        // invocation. Calls that applications have served may follow them, and can be missed.
        let later = self.operations().skip(operation.id.0 as usize);
        later
            .take_while(|other| other.invoked < operation.completed)
            .any(|other| predicate(&other.call))
    }

    /// When the entry of an operation was committed, if it was.
    pub fn committed_at(&self, op: OpId) -> Option<Time> {
        self.committed.get(&op).copied()
    }
}

/// Pairs of consecutive items of the same member.
pub fn pairs<T>(all: &[T], whose: fn(&T) -> MemberIndex) -> impl Iterator<Item = (&T, &T)> {
    let mut last: BTreeMap<MemberIndex, &T> = BTreeMap::new();
    all.iter().filter_map(move |item| {
        let previous = last.insert(whose(item), item)?;
        Some((previous, item))
    })
}
