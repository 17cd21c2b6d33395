//! Relates a verified raft log to time: which entries the cluster, or one process, must have
//! applied at a moment, and which it may have applied. These bounds replace the applied index of a
//! real server, which is not recorded.

use std::collections::BTreeMap;

use detsim_record::{Committed, History, Internals, MemberIndex, Operation, Release, Time};
use detsim_spec::model::Change;

/// Before this release, the only voter of a cluster applies an entry while it is still writing it.
const SYNCS_FIRST: Release = Release { minor: 5, patch: 5 };

/// How many records of applied entries are searched backwards for a member's last one. The limit
/// is a chosen trade: it keeps each lookup cheap, and a member whose last record is older only gets
/// a weaker bound.
const LOOK_BACK: usize = 100;

/// What an entry has done in the model.
#[derive(Clone, Copy, Debug)]
pub(in crate::check) struct Effect {
    /// The revision afterwards.
    pub revision: i64,
    /// Whether the entry is about keys or leases, and has succeeded.
    pub has_succeeded: bool,
}

/// One cluster's raft log, which all replies about keys agree with. The log of a restored cluster
/// begins with the entries that it has inherited.
pub(in crate::check) struct Progress<'a> {
    pub history: &'a History,
    pub internals: &'a Internals,
    /// All changes of keys, in order.
    pub changes: &'a [Change],
    effects: &'a [Effect],
    /// For each entry, a time by which some member had applied it.
    applied_by: Vec<Time>,
    /// For each member and start time of its process: pairs of a time and an index that the process
    /// had applied by then.
    marks: BTreeMap<(MemberIndex, Time), Vec<(Time, u64)>>,
    /// See [`syncs_first`].
    syncs_first: bool,
}

impl<'a> Progress<'a> {
    /// Computes the bounds for a log. `effects` must have one element for each entry.
    pub fn of(
        history: &'a History,
        internals: &'a Internals,
        effects: &'a [Effect],
        changes: &'a [Change],
    ) -> Self {
        let syncs_first = syncs_first(history);
        let applied_by = applied_by(history, internals);
        let marks = BTreeMap::new();
        let mut progress =
            Progress { history, internals, changes, effects, applied_by, marks, syncs_first };
        for status in &internals.statuses {
            // The process may have ended at the very instant of its response, so it is looked up
            // one nanosecond earlier.
            let sent = Time(status.at.0.saturating_sub(1));
            progress.add_mark(status.member, sent, status.at, status.applied);
        }
        // A member that answers a linearizable request has applied all that was committed before.
        for operation in
            history.operations.iter().filter(|it| it.has_succeeded() && it.call.is_linearizable())
        {
            progress.add_mark(
                operation.member,
                operation.invoked,
                operation.completed,
                progress.committed(operation.invoked),
            );
        }
        // An applied index never falls, so each mark includes all earlier ones.
        for marks in progress.marks.values_mut() {
            marks.sort_unstable();
            let mut highest = 0;
            for (_, index) in marks {
                highest = highest.max(*index);
                *index = highest;
            }
        }
        progress
    }

    /// Records that the process which the member ran at the time `running` had applied `index` by
    /// the time `by`.
    fn add_mark(&mut self, member: MemberIndex, running: Time, by: Time, index: u64) {
        self.marks.entry(self.process(member, running)).or_default().push((by, index));
    }

    /// The key of a process in `marks`: its member, and when it started.
    fn process(&self, member: MemberIndex, at: Time) -> (MemberIndex, Time) {
        (member, self.history.process_at(member, at).map_or(Time::ZERO, |it| it.started))
    }

    /// The entries that are not inherited.
    pub fn own(&self) -> &'a [Committed] {
        let log = &self.internals.committed;
        let generation = log.last().map_or(0, |it| it.generation);
        &log[log.partition_point(|it| it.generation < generation)..]
    }

    /// How many entries are inherited.
    pub fn inherited(&self) -> u64 {
        (self.internals.committed.len() - self.own().len()) as u64
    }

    /// The entry at an index.
    pub fn entry(&self, index: u64) -> Option<&'a Committed> {
        self.internals.committed.get(index.checked_sub(1)? as usize)
    }

    /// The lowest and the highest applied index that the operation's member can have had. Inherited
    /// entries are not counted, because the member does not count them.
    pub fn own_indexes(&self, operation: &Operation) -> (u64, u64) {
        let own = |index: u64| index.saturating_sub(self.inherited());
        (own(self.reached(operation.member, operation)), own(self.written(operation.completed)))
    }

    /// What the entry at an index has done. Index 0 stands for the empty store. Panics if the index
    /// is beyond the log.
    pub fn effect(&self, index: u64) -> Effect {
        let empty = Effect { revision: 1, has_succeeded: false };
        self.effects[..index as usize].last().copied().unwrap_or(empty)
    }

    /// The last index that was certainly committed before a time.
    pub fn committed(&self, before: Time) -> u64 {
        self.applied_by.partition_point(|by| *by < before) as u64
    }

    /// The last index that any member can have applied by a time.
    pub fn written(&self, by: Time) -> u64 {
        // A server that applies entries before it syncs them may be ahead of its whole WAL.
        self.internals.committed.partition_point(|it| it.at <= by || !self.syncs_first) as u64
    }

    /// An index that a member had already applied when the operation began. It is the higher of
    /// what the responses of its process imply and what that process was recorded to apply.
    pub fn reached(&self, member: MemberIndex, operation: &Operation) -> u64 {
        let (_, started) = self.process(member, operation.completed);
        let marks = self.marks.get(&(member, started));
        let marks = marks.map_or(&[][..], Vec::as_slice);
        let reported = marks[..marks.partition_point(|(at, _)| *at <= operation.invoked)]
            .last()
            .map_or(0, |(_, index)| *index);
        let all = &self.internals.applied;
        let earlier = all[..all.partition_point(|it| it.at < operation.invoked)].iter().rev();
        let applied = earlier.take(LOOK_BACK).find(|it| it.member == member && started < it.at);
        applied.map_or(reported, |it| it.index.max(reported))
    }
}

/// Whether every process syncs an entry before it applies the entry, so that no entry has had an
/// effect before its `at`.
pub(in crate::check) fn syncs_first(history: &History) -> bool {
    history.processes.iter().filter_map(|it| it.release).all(|it| it >= SYNCS_FIRST)
}

/// For each entry of one complete log, a time by which some member had applied it.
pub(in crate::check) fn applied_by(history: &History, internals: &Internals) -> Vec<Time> {
    let answered = |entry: &Committed| {
        let operation = history.operation(entry.op?);
        operation.reply().map(|_| operation.completed)
    };
    // In a log that was read from WALs, `at` is when the entry was written. Only the response to
    // its operation shows that it was applied.
    let shown = |entry: &Committed| {
        if internals.is_inferred { answered(entry).unwrap_or(Time::NEVER) } else { entry.at }
    };
    let mut times: Vec<Time> = internals.committed.iter().map(shown).collect();
    for status in internals.statuses.iter().filter(|it| it.applied > 0) {
        if let Some(time) = times.get_mut(status.applied as usize - 1) {
            *time = status.at.min(*time);
        }
    }
    // Entries are applied in order, so an entry was applied no later than the next one.
    for at in (1..times.len()).rev() {
        times[at - 1] = times[at - 1].min(times[at]);
    }
    times
}
