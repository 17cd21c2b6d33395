//! Compares each NOSPACE alarm with the space that the log before it needs. The alarm is false if
//! everything that was ever sent would fit, or if the rows would fit by reusing the pages that
//! compactions have freed.
//!
//! A database file keeps its largest size, so the bound is the peak so far. Defragmentations do not
//! lower the bound, because a snapshot can bring a large file back, and an alarm's proposal can be
//! delayed.

use std::collections::{BTreeMap, VecDeque};

use detsim_record::{
    Alarm, Blob, Call, Command, Committed, History, Operation, Reason, Rule, ServerProcess, Time,
};
use detsim_spec::deadlines::{COPIED_BYTES, row_bytes};
use detsim_spec::model::Change;
use detsim_spec::requests::{put_bytes, puts};

use super::alarms::raised;
use crate::check::report::Report;
use crate::check::support::progress::Progress;

/// bbolt does not split a leaf with this many rows, however large. A commit copies them all.
const LEAF_ROWS: u64 = 4;
/// The size of the other buckets, the branch pages, and the copies that a few commits make of them.
const FIXED_BYTES: u64 = 4 * COPIED_BYTES;
/// etcd's default for `--snapshot-catchup-entries`, which is lower than the default for
/// `--snapshot-count`.
const KEPT_ENTRIES: u64 = 5_000;
/// The most compactions that detcd applies after a compaction before its pages are free. detcd
/// waits if space is short.
const DETCD_LAG: usize = 1;
/// The same for etcd, which removes rows in a goroutine that competes for a lock with the apply
/// loop. etcd enforces no such limit, so the value is an allowance: a higher one would let more
/// false alarms pass.
const ETCD_LAG: usize = 4;

/// The most space that the row of a change takes.
fn change_bytes(change: &Change) -> u64 {
    row_bytes(change.kv.key.0.len() + change.kv.value.0.len())
}

/// The space that the rows of a log take, entry by entry.
#[derive(Default)]
struct Space<'a> {
    /// The changes that no applied entry has written yet, and the changes that no compaction has
    /// reached yet.
    unwritten: &'a [Change],
    uncompacted: &'a [Change],
    /// The size of each key's row at the compacted revision.
    kept: BTreeMap<&'a Blob, u64>,
    /// The bytes that each of the latest compactions has removed, and that may not be free yet.
    freeing: VecDeque<u64>,
    /// `DETCD_LAG` or `ETCD_LAG`.
    lag: usize,
    /// The bytes of all rows that are not free yet.
    used: u64,
    /// The highest value that `used` has had.
    peak: u64,
    /// The bytes of the largest row so far.
    largest_row: u64,
    /// The size of the file that the cluster was restored from.
    restored: u64,
    /// The most bytes that any compaction has kept. A compaction may copy all of them when it
    /// rewrites leaf pages.
    most_kept: u64,
    /// The most rows that a compaction has visited.
    most_visited: usize,
}

impl Space<'_> {
    /// Adds the rows of the log's next entry, or starts to free those that it compacts.
    fn apply(&mut self, entry: &Committed, log: &Progress<'_>) {
        let effect = log.effect(entry.index);
        let count = self.unwritten.partition_point(|it| it.kv.mod_revision <= effect.revision);
        for change in &self.unwritten[..count] {
            self.used += change_bytes(change);
            self.largest_row = self.largest_row.max(change_bytes(change));
        }
        self.unwritten = &self.unwritten[count..];
        match entry.command {
            Command::Client(Call::Compact { revision, .. }) if effect.has_succeeded => {
                self.compact(revision);
            }
            // These entries write a small row to another bucket, which never counts as freed.
            Command::Client(Call::LeaseGrant { .. } | Call::Auth(_))
            | Command::ConfChange { .. } => self.used += row_bytes(0),
            Command::Restored { size_bytes, .. } => self.restored = size_bytes,
            _ => {}
        }
        self.peak = self.peak.max(self.used);
    }

    /// Removes the rows that are obsolete at `revision`. Their bytes become free `lag` compactions
    /// later.
    fn compact(&mut self, revision: i64) {
        let count = self.uncompacted.partition_point(|it| it.kv.mod_revision <= revision);
        let (passed, rest) = self.uncompacted.split_at(count);
        self.uncompacted = rest;
        self.most_visited = self.most_visited.max(self.kept.len() + count);
        let mut removed = 0;
        for change in passed {
            // A compaction removes the row that a change supersedes, and the tombstone of a
            // deletion.
            removed += if change.is_delete {
                change_bytes(change) + self.kept.remove(&change.kv.key).unwrap_or(0)
            } else {
                self.kept.insert(&change.kv.key, change_bytes(change)).unwrap_or(0)
            };
        }
        self.most_kept = self.most_kept.max(self.kept.values().sum());
        self.freeing.push_back(removed);
        if self.freeing.len() > self.lag {
            self.used -= self.freeing.pop_front().expect("a compaction was just added");
        }
    }

    /// An upper bound on the file's size so far, if each of the `readers` pins one old state of the
    /// database.
    fn file_bytes(&self, readers: u64) -> u64 {
        let copies = self.most_kept + LEAF_ROWS * self.largest_row;
        self.restored + (1 + readers) * self.peak + copies + FIXED_BYTES
    }
}

/// How many backups and snapshot transfers can have read one database at once before an entry.
fn readers(log: &Progress<'_>, entry: &Committed) -> u64 {
    let Progress { history, internals, .. } = log;
    let sent = || history.operations.iter().filter(|it| it.invoked <= entry.at);
    let backups = sent().filter(|it| matches!(it.call, Call::Snapshot { .. }));
    let has_compacted_log = |process: &ServerProcess| {
        let counts = [process.features.snapshot_count, process.features.catch_up_entries];
        counts.iter().any(|count| count.unwrap_or(KEPT_ENTRIES) <= entry.index)
    };
    // A leader sends a snapshot to a new member, or to a peer that needs compacted entries. It may
    // then send one to each peer at once.
    let may_transfer = history.processes.iter().any(has_compacted_log)
        || sent().any(|it| matches!(it.call, Call::MemberAdd { .. }))
        || internals.measured.iter().any(|it| it.log.holds > 0)
        || !internals.installs.is_empty();
    let transfers = if may_transfer { history.members.len().saturating_sub(1) } else { 0 };
    (most_at_once(backups) + transfers) as u64
}

/// The most of these requests that a member may have served at one time. A request without a
/// response never ends, because a member need not notice that its client has given up.
fn most_at_once<'a>(requests: impl Iterator<Item = &'a Operation>) -> usize {
    let spans: Vec<_> =
        requests.map(|it| it.invoked..=it.reply().map_or(Time::NEVER, |_| it.completed)).collect();
    let open_at = |at| spans.iter().filter(|span| span.contains(at)).count();
    spans.iter().map(|span| open_at(span.start())).max().unwrap_or(0)
}

/// The size of each request invoked by the time `by`. A request that would not fit raises the
/// alarm, although it takes no space.
fn request_bytes(history: &History, by: Time) -> impl Iterator<Item = u64> {
    let bytes = |call: &Call| -> u64 { puts(call).map(|put| row_bytes(put_bytes(put))).sum() };
    let sent = history.operations.iter().filter(move |operation| operation.invoked <= by);
    sent.map(move |operation| bytes(&operation.call))
}

/// Checks the NOSPACE alarms against the size of everything that was sent, and then against the
/// tighter bound of `check_reuse`.
pub(super) fn check(log: &Progress<'_>, report: &mut Report) {
    // This bound only grows, so it is enough to check the first alarm. Restored clusters are
    // skipped, because their databases do not start empty.
    let first = raised(log.own(), Alarm::NoSpace).find(|(entry, _)| entry.generation == 0);
    if let Some((alarm, member)) = first {
        let sent_bytes: u64 = request_bytes(log.history, alarm.at).sum();
        // A commit writes the last rows again, and frees their old pages only afterwards. So
        // two copies of a row can exist at once, and the third is a margin. Each entry may also
        // have had a commit of its own, whose copied pages were never reused.
        let bound = 3 * sent_bytes + alarm.index * COPIED_BYTES;
        let quota = log.history.settings.quota_bytes;
        report.count(&[Rule::FalseAlarm], 1);
        if bound < quota {
            let text = format!(
                "entry {} raises a NOSPACE alarm for member {member:x}, although the database \
                 can have at most {bound} bytes and the quota is {quota} bytes",
                alarm.index
            );
            return report.find_at(Rule::FalseAlarm, alarm.at, text);
        }
    }
    check_reuse(log, report);
}

/// Checks each NOSPACE alarm against the size that the database needs if it reuses freed pages.
fn check_reuse(log: &Progress<'_>, report: &mut Report) {
    let history = log.history;
    let is_etcd = log.internals.is_inferred;
    let quota = history.settings.quota_bytes;
    let lag = if is_etcd { ETCD_LAG } else { DETCD_LAG };
    let mut space =
        Space { unwritten: log.changes, uncompacted: log.changes, lag, ..Space::default() };
    let mut entries = log.internals.committed.iter().peekable();
    for (alarm, member) in raised(log.own(), Alarm::NoSpace) {
        while let Some(entry) = entries.next_if(|it| it.index < alarm.index) {
            space.apply(entry, log);
        }
        let readers = readers(log, alarm);
        let bound = space.file_bytes(readers) + request_bytes(history, alarm.at).max().unwrap_or(0);
        // While a reader is open, bbolt never reuses the pages by which it has grown the file. And
        // while etcd pauses between two batches of a compaction, it applies any number of entries.
        let has_paused = space.most_visited as u64 >= history.settings.compaction_batch_limit;
        if bound < quota && is_etcd && (readers > 0 || has_paused) {
            return report.not_checked(
                Reason::NotSpecified,
                "NOSPACE alarms: etcd's database may grow without a known bound during a \
                 snapshot or a long compaction",
            );
        }
        report.count(&[Rule::FalseAlarm], 1);
        if bound < quota {
            let text = format!(
                "entry {} raises a NOSPACE alarm for member {member:x}, although the database \
                 needs at most {bound} bytes if it reuses compacted pages, and the quota is \
                 {quota} bytes",
                alarm.index
            );
            return report.find_at(Rule::FalseAlarm, alarm.at, text);
        }
    }
}
