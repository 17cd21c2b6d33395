//! The log of a store: all changes that no compaction has removed, in the order of their revisions.
//!
//! It consists of **chunks**. The last one is open, and takes new changes. A closed chunk that the
//! database has committed, and that is no longer recent, is **archived**: its changes become the
//! records of a segment, and their values leave memory. The index then points to such a record
//! too, unless it keeps that key's current value in memory.
//!
//! An **era** is the time between two compactions. A view of the store holds on to the era in which
//! it was taken, and that keeps the rows that later compactions remove readable for the view.

pub(super) mod segment;

use std::borrow::Cow;
use std::ops::Bound::Excluded;
use std::sync::Arc;

use imbl::OrdMap;

use self::segment::{RecordSource, Segment};
use super::change::Change;
use super::index::Index;
use super::revision::Revision;
use crate::config::Archiving;
use crate::stored::{Era, Places};

/// The most changes that one call of `Log::archive` handles, which bounds the time of a step. The
/// call counts each chunk as full, so this must be at least `Archiving::segment_changes`.
const ARCHIVED_MAX: usize = 32_768;
/// A chunk is closed once it holds more than `Archiving::recent_bytes` divided by this number. Only
/// closed chunks are archived, so a chunk of large values must not stay open until it is full.
const CHUNKS_OF_RECENT_BYTES: usize = 16;
/// The key of the open chunk in `Log::chunks`. It is above every real revision.
const OPEN: Revision = Revision::new(i64::MAX, i64::MAX);

#[derive(Clone)]
pub(super) struct Log {
    /// The limits that decide when chunks are closed and archived.
    pub sizes: Archiving,
    /// The current era of the database's rows, or `None` if nothing is ever archived.
    era: Option<Arc<Era>>,
    /// The chunks by their upper bounds. Each has the changes above the previous chunk's bound, up
    /// to and including its own bound.
    chunks: OrdMap<Revision, Arc<Chunk>>,
    /// The end of the log.
    total: Mark,
    /// How many changes were ever removed.
    pub removed: usize,
    /// Where the open chunk begins.
    closed: Mark,
    /// The bound of the last chunk that was archived.
    archived_bound: Revision,
    /// Where that chunk ends.
    archived: Mark,
    /// Whether the index has ever pointed to a record.
    has_archived_current: bool,
}

/// A position in the log: how many changes and bytes had been appended up to it. Removals do not
/// change it, so the difference of two marks also counts the changes that were removed since.
#[derive(Clone, Copy, Default)]
struct Mark {
    changes: usize,
    bytes: usize,
}

/// A part of the log. It holds either whole changes or a segment, and is never empty.
#[derive(Clone, Default)]
struct Chunk {
    /// The changes with their values. This is empty once the chunk is archived.
    whole: Vec<Change>,
    /// The changes without their values, if the chunk is archived.
    segment: Option<Segment>,
    /// The number of changes, in either form.
    len: usize,
    /// `Log::total` after the chunk's last change was appended.
    end: Mark,
}

impl Chunk {
    fn iter_from(&self, from: Revision) -> impl Iterator<Item = Cow<'_, Change>> {
        let whole = &self.whole[self.whole.partition_point(|change| change.revision() < from)..];
        let records = self.segment.iter().flat_map(move |segment| segment.records(from));
        whole.iter().map(Cow::Borrowed).chain(records.map(|record| Cow::Owned(record.into())))
    }

    fn changes(&self) -> impl Iterator<Item = Change> {
        self.iter_from(Revision::default()).map(Cow::into_owned)
    }
}

impl Log {
    pub fn new() -> Log {
        Log {
            sizes: Archiving::DEFAULT,
            era: None,
            chunks: OrdMap::new(),
            total: Mark::default(),
            removed: 0,
            closed: Mark::default(),
            archived_bound: Revision::default(),
            archived: Mark::default(),
            has_archived_current: false,
        }
    }

    /// Enables archiving. Archived values are read from the database that `places` describes.
    pub fn attach(&mut self, places: &Places) {
        self.era = Some(places.begin_era());
    }

    /// Starts a new era at `revision`, so that existing views can still read what the next compaction removes.
    pub fn begin_era(&mut self, revision: i64) {
        self.era = self.era.as_ref().map(|era| era.next(revision.cast_unsigned()));
    }

    /// How many changes were ever appended.
    pub fn appended(&self) -> usize {
        self.total.changes
    }

    /// Whether a read of the past may need the database's file.
    pub fn has_archive(&self) -> bool {
        self.archived.changes > 0
    }

    /// Whether a read of the present may need the database's file.
    pub fn has_archived_current(&self) -> bool {
        self.has_archived_current
    }

    /// The changes from a revision on. Their values are not read.
    pub fn iter_from(&self, from: Revision) -> impl Iterator<Item = Cow<'_, Change>> {
        self.chunks.range(from..).flat_map(move |(_, chunk)| chunk.iter_from(from))
    }

    /// Like `iter_from`, but only as far as the first change's chunk goes.
    pub fn chunk_from(&self, from: Revision) -> impl Iterator<Item = Cow<'_, Change>> {
        let mut chunks = self.chunks.range(from..).map(|(_, chunk)| chunk);
        let chunk = chunks.find(|chunk| chunk.iter_from(from).next().is_some());
        chunk.into_iter().flat_map(move |chunk| chunk.iter_from(from))
    }

    /// The change with exactly this revision, unless a compaction has removed it.
    pub fn get(&self, revision: Revision) -> Option<Cow<'_, Change>> {
        let (_, chunk) = self.chunks.get_next(&revision)?;
        chunk.iter_from(revision).next().filter(|change| change.revision() == revision)
    }

    /// How many changes come after a main revision that is not compacted.
    pub fn count_after(&self, revision: i64) -> usize {
        let from = Revision::new(revision + 1, 0);
        let Some((_, chunk)) = self.chunks.get_next(&from) else { return 0 };
        // No compaction has touched the later chunks, so the marks give their exact length.
        self.total.changes - chunk.end.changes + chunk.iter_from(from).count()
    }

    /// Appends a change that is later than all others.
    pub fn push(&mut self, change: Change) {
        let revision = change.revision();
        self.total.changes += 1;
        self.total.bytes += change.row_bytes();
        let open = Arc::make_mut(self.chunks.entry(OPEN).or_default());
        let is_later = open.whole.last().is_none_or(|last| last.revision() < revision);
        assert!(is_later, "changes are appended in the order of their revisions");
        open.whole.push(change);
        open.len += 1;
        open.end = self.total;
        let open_bytes = self.total.bytes - self.closed.bytes;
        if open.len >= self.sizes.segment_changes
            || open_bytes > self.sizes.recent_bytes / CHUNKS_OF_RECENT_BYTES
        {
            let chunk = self.chunks.remove(&OPEN).expect("it has just taken a change");
            self.chunks.insert(revision, chunk);
            self.closed = self.total;
        }
    }

    /// Archives the oldest closed chunks while the unarchived changes exceed the limits of `sizes`,
    /// up to `ARCHIVED_MAX` changes. Their values may then have to be read from the database.
    pub fn archive(&mut self, keys: &mut Index) {
        for _ in 0..ARCHIVED_MAX / self.sizes.segment_changes {
            let Some(era) = &self.era else { return };
            let is_due = self.total.changes - self.archived.changes > self.sizes.recent_changes
                || self.total.bytes - self.archived.bytes > self.sizes.recent_bytes;
            if !is_due {
                return;
            }
            let unarchived = (Excluded(self.archived_bound), Excluded(OPEN));
            let Some((&bound, chunk)) = self.chunks.range(unarchived).next() else { return };
            // Values may leave memory only after the database has committed them.
            if !era.places.reaches(bound.row_id()) {
                return;
            }
            self.archived_bound = bound;
            self.archived = chunk.end;
            self.seal(bound, chunk.whole.clone(), chunk.end, keys);
        }
    }

    /// Removes changes of one chunk, which are given in order.
    pub fn remove(&mut self, removed: &[Change], keys: &mut Index) {
        let Some(first) = removed.first() else { return };
        let (&bound, chunk) = self.chunks.get_next(&first.revision()).expect("it is in the log");
        self.removed += removed.len();
        let is_kept = |change: &Change| {
            removed.binary_search_by_key(&change.revision(), Change::revision).is_err()
        };
        let kept: Vec<Change> = chunk.changes().filter(is_kept).collect();
        assert_eq!(kept.len() + removed.len(), chunk.len, "all removed changes are in one chunk");
        let end = chunk.end;
        if kept.is_empty() {
            self.chunks.remove(&bound);
        } else if chunk.segment.is_some() {
            self.seal(bound, kept, end, keys);
        } else {
            let chunk = Chunk { len: kept.len(), whole: kept, segment: None, end };
            self.chunks.insert(bound, Arc::new(chunk));
        }
    }

    /// Replaces the chunk at `bound` with a segment of `changes`. The segment absorbs the previous
    /// chunk if both fit into one, so that compaction does not leave many tiny segments.
    ///
    /// If a change is its key's newest and its value must leave memory, `keys` is pointed to the
    /// new record, because the index would otherwise keep the value alive.
    fn seal(&mut self, bound: Revision, mut changes: Vec<Change>, end: Mark, keys: &mut Index) {
        let Archiving { segment_changes, resident_value_bytes_max, resident_keys_max, .. } =
            self.sizes;
        if let Some((&earlier, chunk)) = self.chunks.range(..bound).next_back()
            && chunk.len + changes.len() <= segment_changes
        {
            changes.splice(..0, chunk.changes());
            self.chunks.remove(&earlier);
        }
        if !keys.is_small() {
            keys.prefetch(changes.iter().map(Change::key));
        }
        // For each change, this says whether the index must point to the new record.
        let mut is_replaced = Vec::with_capacity(changes.len());
        let mut sources = Vec::with_capacity(changes.len());
        for change in &changes {
            let key = change.key();
            let history = keys.get(key).expect("a change stands under its key");
            let newest = history.newest();
            let head = change.head();
            // A small current value stays in memory while the store has few keys. A value that has
            // already left memory does not return.
            let is_resident = !newest.is_archived()
                && head.value.len() <= resident_value_bytes_max
                && keys.len() <= resident_keys_max;
            is_replaced.push(newest.stamp() == head.stamp && !is_resident);
            sources.push(RecordSource { head, key, shared_key: history.shared_key() });
        }
        let era = self.era.as_ref().expect("only a log with a database archives");
        let segment = Segment::encode(&sources, &era.places);
        for (record, is_replaced) in segment.records(Revision::default()).zip(is_replaced) {
            if is_replaced {
                keys.get_mut(record.key())
                    .expect("it was just found")
                    .replace_newest(record.into());
                self.has_archived_current = true;
            }
        }
        let chunk = Chunk { whole: Vec::new(), segment: Some(segment), len: changes.len(), end };
        self.chunks.insert(bound, Arc::new(chunk));
    }
}
