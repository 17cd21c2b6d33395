//! The linearization chosen for a run, with the store's state at every revision. Watches and
//! serializable reads are checked against it.

use std::collections::BTreeSet;

use detsim_record::{Blob, Call, Command, Committed, KeyValue, Time};
use detsim_spec::model::Model;

use crate::check::support::progress::Effect;

/// The source of a timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::check) enum Basis {
    /// The raft log, verified against every reply.
    VerifiedLog,
    /// An order that a search found, consistent with every reply.
    Search,
    /// The raft log, although replies contradict it.
    ContradictedLog,
    /// The revisions in the responses. The order of the changes within one revision is unknown.
    Revisions,
}

impl Basis {
    /// A description for reports.
    pub fn name(self) -> &'static str {
        match self {
            Basis::VerifiedLog => "the verified raft log",
            Basis::Search => "a linearization found by search",
            Basis::ContradictedLog => "the raft log, although some responses contradict that log",
            Basis::Revisions => "the revisions in the responses",
        }
    }
}

/// The order in which the operations took effect.
#[derive(Clone, Debug)]
pub(in crate::check) struct Timeline {
    /// The state at the end, with all history.
    pub model: Model,
    /// The source of the order.
    pub basis: Basis,
    /// What each entry has done, if the order is that of a log.
    pub effects: Vec<Effect>,
    /// The earliest time at which each revision can have existed, from revision 1 on. A revision
    /// that is not listed has the time of the next listed revision.
    earliest_time: Vec<(i64, Time)>,
    /// When the entry that made each revision was first applied or synced, in ascending order of
    /// the revisions. Empty unless a verified log shows that.
    logged: Vec<(i64, Time)>,
    /// Actual and possible compactions: the revision and the earliest time.
    compactions: Vec<(i64, Time)>,
    /// The compact revision at the last call of `note_step`; -1 for none.
    compacted_to: i64,
    /// The revisions that no client saw, and that the search filled with an operation of unknown
    /// outcome.
    guessed: BTreeSet<i64>,
}

impl Timeline {
    /// A timeline that begins with this state.
    pub fn new(model: Model, basis: Basis) -> Timeline {
        let mut timeline = Timeline {
            model,
            basis,
            effects: Vec::new(),
            earliest_time: vec![(1, Time::ZERO)],
            logged: Vec::new(),
            compactions: Vec::new(),
            compacted_to: -1,
            guessed: BTreeSet::new(),
        };
        timeline.note_step(Time::ZERO, Time::ZERO);
        timeline
    }

    /// Records a step of the model. A new revision cannot have existed before `earliest`, nor a new
    /// compaction before `invoked`.
    pub fn note_step(&mut self, earliest: Time, invoked: Time) {
        let revision = self.model.revision();
        if self.earliest_time.last().is_none_or(|(last, _)| revision > *last) {
            self.earliest_time.push((revision, earliest));
        }
        if self.model.compact_revision() > self.compacted_to {
            self.compacted_to = self.model.compact_revision();
            self.compactions.push((self.compacted_to, invoked));
        }
    }

    /// Records that no revision and no compaction existed before its entry. `entries` is the log
    /// that `effects` describes, and no member may have applied an entry before its time.
    pub fn note_entry_times(&mut self, entries: &[Committed]) {
        let mut revision = 1;
        for (entry, effect) in entries.iter().zip(&self.effects) {
            // The content of a snapshot has no time of its own, and does not count as a success.
            if effect.has_succeeded && effect.revision > revision {
                self.logged.push((effect.revision, entry.at));
            }
            revision = effect.revision;
            if let Command::Client(Call::Compact { revision, .. }) = entry.command
                && effect.has_succeeded
                && let Some((_, earliest)) = self.compactions.iter_mut().find(|it| it.0 == revision)
            {
                *earliest = entry.at.max(*earliest);
            }
        }
    }

    /// Marks a revision as a guess: no client saw it, and the search placed an optional item there.
    pub fn mark_guessed(&mut self, revision: i64) {
        self.guessed.insert(revision);
    }

    /// Treats every guessed revision as certain.
    pub fn forget_guesses(&mut self) {
        self.guessed.clear();
    }

    /// Whether the change at the revision is a guess, so that another change may have happened
    /// instead.
    pub fn is_guessed(&self, revision: i64) -> bool {
        self.guessed.contains(&revision)
    }

    /// Whether no change up to the revision is a guess.
    pub fn is_certain_at(&self, revision: i64) -> bool {
        self.guessed.first().is_none_or(|first| *first > revision)
    }

    /// The earliest time at which the revision can have existed, judging only by when requests were
    /// invoked; `None` if it never did.
    pub fn earliest_time(&self, revision: i64) -> Option<Time> {
        if revision < 1 {
            return None;
        }
        let at = self.earliest_time.partition_point(|(known, _)| *known < revision);
        self.earliest_time.get(at).map(|(_, earliest)| *earliest)
    }

    /// Whether the revision can have existed by the time `at`.
    pub fn may_exist_by(&self, revision: i64, at: Time) -> bool {
        let logged = self.logged.binary_search_by_key(&revision, |(own, _)| *own).ok();
        self.earliest_time(revision).is_some_and(|earliest| earliest <= at)
            && logged.is_none_or(|position| self.logged[position].1 <= at)
    }

    /// The earliest time of the order's own compaction to this revision, or else of the first
    /// possible one that was noted. `None` if there is neither.
    pub fn compaction_time(&self, revision: i64) -> Option<Time> {
        let found = self.compactions.iter().find(|&&(compacted, _)| compacted == revision);
        found.map(|&(_, earliest)| earliest)
    }

    /// Records a compaction that may have happened even if the order omits it. Its request has an
    /// unknown outcome, or no client of the history has requested it.
    pub fn note_possible_compaction(&mut self, revision: i64, earliest: Time) {
        self.compactions.push((revision, earliest));
    }

    /// The highest possible compact revision at time `at`; -1 for none.
    pub fn compact_revision_by(&self, at: Time) -> i64 {
        let possible = self.compactions.iter().filter(|&&(_, earliest)| earliest <= at);
        possible.map(|&(revision, _)| revision).max().unwrap_or(-1)
    }

    /// A key as it was after a revision.
    pub fn get_at(&self, key: &Blob, revision: i64) -> Option<&KeyValue> {
        self.model.get_at(key, revision)
    }
}
