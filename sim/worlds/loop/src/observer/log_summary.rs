//! Summaries of members' logs: the first index of each term, the last index, and the indices of
//! configuration changes. Each log has two summaries. The *staged* one includes every write that
//! the member has issued, and the *durable* one only those that the disk has confirmed. A *run* is
//! a sequence of consecutive entries with the same term.
//!
//! By raft's log matching property, a summary identifies a log. Tracking a write takes one scan of
//! its entries' terms, and memory only where a term begins.

use std::collections::VecDeque;

use detcd::message::SnapshotMark;
use detcd::storage::log::{EntryKind, LogEntry, LogImage, LogNumber, LogWrite, Staged};

/// A compact summary of a log.
#[derive(Clone, Debug, Default)]
pub struct LogSummary {
    /// The first index and the term of each run of same-term entries, in order.
    runs: Vec<(u64, u64)>,
    /// The last index.
    last: u64,
    /// Indices of configuration changes.
    changes: Vec<u64>,
}

impl LogSummary {
    /// The term of the entry at an index, 0 if there is none.
    pub fn term(&self, index: u64) -> u64 {
        if index > self.last {
            return 0;
        }
        let run = self.runs.iter().rev().find(|(first, _)| *first <= index);
        run.map_or(0, |(_, term)| *term)
    }

    /// The runs and last index of the prefix before the entries of `term`.
    pub fn before_term(&self, term: u64) -> (Vec<(u64, u64)>, u64) {
        let earlier = self.runs.iter().take_while(|(_, run_term)| *run_term < term).count();
        (self.runs[..earlier].to_vec(), self.end_of_runs(earlier))
    }

    /// The last index of the common prefix of two logs. Their runs are compared from the first one,
    /// so the result may be too low if either summary begins at a snapshot.
    pub fn common_prefix_end(&self, other: &LogSummary) -> u64 {
        let shared = self.shared_runs(other);
        if shared == 0 { 0 } else { self.end_of_runs(shared).min(other.end_of_runs(shared)) }
    }

    /// How many runs at the start of two logs begin at the same index, and have the same term.
    fn shared_runs(&self, other: &LogSummary) -> usize {
        self.runs.iter().zip(&other.runs).take_while(|(own, others)| own == others).count()
    }

    /// The index at which the first `count` runs end.
    fn end_of_runs(&self, count: usize) -> u64 {
        self.runs.get(count).map_or(self.last, |(first, _)| first - 1)
    }

    /// Removes the entries from the index `first` on. Indices begin at 1.
    fn truncate(&mut self, first: u64) {
        if first > self.last {
            return;
        }
        self.last = first - 1;
        while self.runs.pop_if(|(start, _)| *start >= first).is_some() {}
        while self.changes.pop_if(|index| *index >= first).is_some() {}
    }

    /// The last index.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// Whether the log has the entry at the snapshot's index and term.
    pub fn holds(&self, mark: &SnapshotMark) -> bool {
        mark.index > 0 && self.term(mark.index) == mark.term
    }

    /// The part up to a snapshot.
    pub fn up_to(&self, mark: &SnapshotMark) -> LogSummary {
        let mut prefix = self.clone();
        prefix.truncate(mark.index + 1);
        prefix
    }

    /// A log of which only a snapshot is known. The terms of all earlier entries read as 0.
    fn of_snapshot(mark: &SnapshotMark) -> LogSummary {
        let runs = if mark.index == 0 { Vec::new() } else { vec![(mark.index, mark.term)] };
        LogSummary { runs, last: mark.index, changes: Vec::new() }
    }

    /// Applies a write, which replaces the entries from its first index on.
    fn apply(&mut self, summary: &WriteSummary) {
        if let Some(installed) = &summary.installed {
            self.clone_from(installed);
        }
        if !summary.has_entries() {
            return;
        }
        self.truncate(summary.first);
        self.begin_run(summary.first, summary.term);
        for &(first, term) in &summary.later_runs {
            self.begin_run(first, term);
        }
        self.changes.extend(&summary.changes);
        self.last = summary.last;
    }

    /// Starts a run at the index `first`, unless the last run already has this term.
    fn begin_run(&mut self, first: u64, term: u64) {
        if self.runs.last().is_none_or(|(_, last_term)| *last_term != term) {
            self.runs.push((first, term));
        }
    }
}

/// The summary of a staged write.
#[derive(Debug, Default)]
struct WriteSummary {
    number: u64,
    /// The index of the first entry.
    first: u64,
    /// The index of the last entry; 0 if the write has no entries.
    last: u64,
    /// The term of the write's first entry.
    term: u64,
    /// The first index and the term of each further run.
    later_runs: Vec<(u64, u64)>,
    /// The indices of the write's configuration changes.
    changes: Vec<u64>,
    /// The term and the vote, if the write has a hard state.
    vote: Option<(u64, u64)>,
    /// For a snapshot install: the summary up to the snapshot, which replaces the log.
    installed: Option<LogSummary>,
}

impl WriteSummary {
    fn has_entries(&self) -> bool {
        self.last != 0
    }

    fn of(number: LogNumber, entries: &[LogEntry]) -> WriteSummary {
        let mut summary = WriteSummary { number: number.0, ..WriteSummary::default() };
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return summary };
        summary.first = first.index;
        summary.term = first.term;
        summary.last = last.index;
        let mut term = first.term;
        for entry in entries {
            if entry.term != term {
                term = entry.term;
                summary.later_runs.push((entry.index, term));
            }
            if entry.kind == EntryKind::ConfChange {
                summary.changes.push(entry.index);
            }
        }
        summary
    }
}

/// The effect of a write on a log, buffered until the ledger attributes it to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// A run of entries with a new term begins.
    Run {
        /// The run's first index.
        first: u64,
        /// The run's term.
        term: u64,
        /// The previous run's term; 0 for the first run.
        previous_term: u64,
    },
    /// Entries were overwritten.
    Replaced {
        /// The first replaced index.
        first: u64,
        /// The last replaced index.
        last: u64,
        /// The term of the replacement.
        term: u64,
    },
    /// A configuration change was appended.
    Change {
        /// The entry's index.
        index: u64,
        /// The entry's term.
        term: u64,
        /// The index of the previous configuration change; 0 if none is known.
        previous_change: u64,
        /// The applied index at the time.
        applied: u64,
    },
}

/// The staged and the durable state of a member's log.
#[derive(Debug, Default)]
pub struct WatchedLog {
    staged: LogSummary,
    durable: LogSummary,
    /// Writes that are not yet durable, in order.
    pending: VecDeque<WriteSummary>,
    /// The term in the last hard state that was staged.
    pub staged_term: u64,
    /// The term and the vote in the last durable hard state.
    pub durable_vote: (u64, u64),
    /// The last index that was applied.
    pub applied: u64,
    /// Term and index last acknowledged.
    pub acknowledged: (u64, u64),
    /// Effects that the ledger has not recorded yet.
    pub unreported: Vec<Written>,
}

impl WatchedLog {
    /// The log that a process found at startup, if any. `prefix` is the summary up to the log's
    /// starting snapshot, if known.
    pub fn found(image: Option<&LogImage>, prefix: Option<LogSummary>) -> WatchedLog {
        let mut log = WatchedLog::default();
        let Some(image) = image else { return log };
        let mut summary = WriteSummary::of(LogNumber(0), &image.entries);
        summary.installed =
            Some(prefix.unwrap_or_else(|| LogSummary::of_snapshot(&image.snapshot)));
        log.durable.apply(&summary);
        log.staged = log.durable.clone();
        log.durable_vote = (image.hard_state.term, image.hard_state.vote);
        log.staged_term = image.hard_state.term;
        log.report_runs(0);
        log
    }

    /// Tracks a staged write. For a snapshot, `prefix` is the summary up to it, if known.
    pub fn stage(&mut self, staged: &Staged, prefix: Option<LogSummary>) {
        match staged.write() {
            LogWrite::Snapshot(mark) => self.stage_snapshot(staged.number(), mark, prefix),
            // Summaries do not track the commit index.
            write if write.is_commit_index_only() => {}
            write => self.stage_entries(staged.number(), write),
        }
    }

    /// Tracks a snapshot that replaces the log. `prefix` is the summary up to the snapshot, if
    /// known.
    fn stage_snapshot(
        &mut self,
        number: LogNumber,
        mark: &SnapshotMark,
        prefix: Option<LogSummary>,
    ) {
        let prefix = prefix.unwrap_or_else(|| LogSummary::of_snapshot(mark));
        let kept = self.staged.common_prefix_end(&prefix);
        let last = self.staged.last;
        if kept < last {
            self.unreported.push(Written::Replaced { first: kept + 1, last, term: mark.term });
        }
        // Report only the runs that the old log did not have.
        let known = self.staged.shared_runs(&prefix);
        self.staged = prefix.clone();
        self.report_runs(known);
        let summary =
            WriteSummary { number: number.0, installed: Some(prefix), ..WriteSummary::default() };
        self.pending.push_back(summary);
    }

    /// Tracks a write of entries, of a hard state, or of both.
    fn stage_entries(&mut self, number: LogNumber, write: &LogWrite) {
        let (entries, hard_state) = write.content();
        let mut summary = WriteSummary::of(number, entries);
        if let Some(state) = hard_state {
            summary.vote = Some((state.term, state.vote));
            self.staged_term = state.term;
        }
        if summary.has_entries() {
            let last = self.staged.last;
            if summary.first <= last {
                self.unreported.push(Written::Replaced {
                    first: summary.first,
                    last,
                    term: summary.term,
                });
            }
            // Truncate first, so that the lengths count only what the write keeps.
            self.staged.truncate(summary.first);
            let kept_runs = self.staged.runs.len();
            let kept_changes = self.staged.changes.len();
            self.staged.apply(&summary);
            self.report_runs(kept_runs);
            self.report_changes(kept_changes);
        }
        self.pending.push_back(summary);
    }

    /// Reports the runs of the staged log from the position `from` on.
    fn report_runs(&mut self, from: usize) {
        for at in from..self.staged.runs.len() {
            let (first, term) = self.staged.runs[at];
            let previous_term = self.staged.runs[..at].last().map_or(0, |(_, term)| *term);
            self.unreported.push(Written::Run { first, term, previous_term });
        }
    }

    /// Reports the configuration changes of the staged log from the position `from` on.
    fn report_changes(&mut self, from: usize) {
        for at in from..self.staged.changes.len() {
            let index = self.staged.changes[at];
            self.unreported.push(Written::Change {
                index,
                term: self.staged.term(index),
                previous_change: self.staged.changes[..at].last().copied().unwrap_or(0),
                applied: self.applied,
            });
        }
    }

    /// Marks all writes up to `number` as durable.
    pub fn durable_up_to(&mut self, number: LogNumber) {
        while let Some(summary) = self.pending.pop_front_if(|summary| summary.number <= number.0) {
            self.durable.apply(&summary);
            self.durable_vote = summary.vote.unwrap_or(self.durable_vote);
        }
    }

    /// The log including all staged writes.
    pub fn staged(&self) -> &LogSummary {
        &self.staged
    }

    /// The index and term of the last durable entry that no staged write replaces.
    pub fn last_durable(&self) -> (u64, u64) {
        let index = self.durable_index();
        (index, self.durable.term(index))
    }

    /// The index up to which the staged log is durable.
    pub fn durable_index(&self) -> u64 {
        if self.pending.is_empty() {
            return self.durable.last;
        }
        self.durable.common_prefix_end(&self.staged)
    }
}

#[cfg(test)]
mod tests {
    use detcd::storage::log::HardState;

    use super::*;

    fn save(entries: &[(u64, u64)], vote: Option<(u64, u64)>) -> LogWrite {
        let entry = |&(index, term)| LogEntry {
            kind: if index == 3 { EntryKind::ConfChange } else { EntryKind::Normal },
            term,
            index,
            data: bytes::Bytes::new(),
        };
        LogWrite::Save {
            entries: entries.iter().map(entry).collect(),
            hard_state: vote.map(|(term, vote)| HardState { term, vote, commit: 0 }),
            sync: true,
        }
    }

    #[test]
    fn only_writes_with_receipts_are_durable() {
        let mut log = WatchedLog::default();
        log.stage_entries(LogNumber(1), &save(&[(1, 1), (2, 1)], Some((1, 7))));
        log.stage_entries(LogNumber(2), &save(&[(3, 2)], Some((2, 8))));
        assert_eq!((log.durable_index(), log.durable_vote, log.staged_term), (0, (0, 0), 2));
        log.durable_up_to(LogNumber(1));
        assert_eq!((log.durable_index(), log.durable_vote), (2, (1, 7)));
        log.durable_up_to(LogNumber(2));
        assert_eq!((log.durable_index(), log.durable_vote), (3, (2, 8)));
    }

    #[test]
    fn entries_being_replaced_do_not_count_as_durable() {
        let mut log = WatchedLog::default();
        log.stage_entries(LogNumber(1), &save(&[(1, 1), (2, 1), (3, 2), (4, 2)], None));
        log.durable_up_to(LogNumber(1));
        log.unreported.clear();
        log.stage_entries(LogNumber(2), &save(&[(3, 3), (4, 3)], None));
        assert_eq!(log.durable_index(), 2);
        assert_eq!(
            log.unreported,
            [
                Written::Replaced { first: 3, last: 4, term: 3 },
                Written::Run { first: 3, term: 3, previous_term: 1 },
                Written::Change { index: 3, term: 3, previous_change: 0, applied: 0 },
            ]
        );
        log.durable_up_to(LogNumber(2));
        assert_eq!(log.durable_index(), 4);
        assert_eq!([2, 3, 4, 5].map(|index| log.staged().term(index)), [1, 3, 3, 0]);
        assert_eq!(log.staged().before_term(3), (vec![(1, 1)], 2));
        assert_eq!(log.staged().before_term(4), (vec![(1, 1), (3, 3)], 4));
    }

    #[test]
    fn the_common_prefix_ends_where_terms_differ() {
        let log_summary = |entries: &[(u64, u64)]| {
            let mut log = WatchedLog::default();
            log.stage_entries(LogNumber(1), &save(entries, None));
            log.staged.clone()
        };
        let one = log_summary(&[(1, 1), (2, 1), (3, 2), (4, 2)]);
        assert_eq!(one.common_prefix_end(&one), 4);
        assert_eq!(one.common_prefix_end(&log_summary(&[(1, 1), (2, 1), (3, 2)])), 3);
        assert_eq!(one.common_prefix_end(&log_summary(&[(1, 1), (2, 2)])), 1);
        assert_eq!(one.common_prefix_end(&log_summary(&[(1, 1), (2, 1), (3, 3)])), 2);
        assert_eq!(one.common_prefix_end(&log_summary(&[(1, 2)])), 0);
    }
}
