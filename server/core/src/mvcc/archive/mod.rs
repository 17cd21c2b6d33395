//! The log of a store: its changes in the order of their revisions.
//!
//! Only the most recent changes are whole in memory. Older ones are **archived** in `Segment`s,
//! which leave the values in the database's file and take about 50 bytes for each change. The index
//! holds each key's newest change itself, so only reads of the past need the archive.
//!
//! A change passes through these stages:
//!
//! 1. It is appended to `recent`.
//! 2. It is **sealed** into a segment, which goes to the database with the store's other writes.
//!    The log still holds the whole change.
//! 3. Once the database has told the segment where its rows are, the log **releases** the change.
//! 4. Compaction **thaws** the oldest segment into whole changes again, and removes them one by
//!    one.

mod segment;

use std::borrow::Cow;
use std::sync::Arc;

use imbl::Vector;

pub use self::segment::{Placed, Segment};
use super::change::Change;
use super::index::Index;
use super::revision::Revision;
use crate::config::Archiving;

/// The most changes that one call of `Log::release` frees, since that is a part of a step.
const RELEASED_MAX: usize = 32_768;

/// The changes since the last finished compaction: `thawed`, then `sealed`, then `recent`.
#[derive(Clone, Default)]
pub(super) struct Log {
    thawed: Vector<Change>,
    /// All have the same length.
    sealed: Vector<Sealed>,
    /// How many of the last of `sealed` are not released.
    unreleased: usize,
    recent: Vector<Change>,
    has_sealed: bool,
}

#[derive(Clone)]
struct Sealed {
    segment: Arc<Segment>,
    /// The whole changes, until they are released.
    changes: Option<Arc<[Change]>>,
}

/// Where a position of the log is.
enum Part<'a> {
    Whole(&'a Change),
    Archived(&'a Arc<Segment>, usize),
}

impl<'a> Part<'a> {
    fn change(self) -> Cow<'a, Change> {
        match self {
            Part::Whole(change) => Cow::Borrowed(change),
            Part::Archived(segment, index) => Cow::Owned(segment.change(index)),
        }
    }
}

impl Sealed {
    fn part(&self, index: usize) -> Part<'_> {
        match &self.changes {
            Some(changes) => Part::Whole(&changes[index]),
            None => Part::Archived(&self.segment, index),
        }
    }
}

impl Log {
    pub fn len(&self) -> usize {
        self.thawed.len() + self.sealed_len() + self.recent.len()
    }

    fn segment_len(&self) -> usize {
        self.sealed.front().map_or(1, |it| it.segment.revisions().len())
    }

    fn sealed_len(&self) -> usize {
        self.sealed.len() * self.segment_len()
    }

    /// Whether a read of the past may need the database's file.
    pub fn has_archive(&self) -> bool {
        self.has_sealed
    }

    fn part(&self, position: usize) -> Option<Part<'_>> {
        let Some(position) = position.checked_sub(self.thawed.len()) else {
            return self.thawed.get(position).map(Part::Whole);
        };
        if let Some(position) = position.checked_sub(self.sealed_len()) {
            return self.recent.get(position).map(Part::Whole);
        }
        let each = self.segment_len();
        Some(self.sealed[position / each].part(position % each))
    }

    /// The change at a position. Its value is not read.
    pub fn get(&self, position: usize) -> Option<Cow<'_, Change>> {
        self.part(position).map(Part::change)
    }

    /// The revision of the change at a position. This is cheaper than `get`.
    pub fn revision(&self, position: usize) -> Option<Revision> {
        Some(match self.part(position)? {
            Part::Whole(change) => change.revision(),
            Part::Archived(segment, index) => segment.revisions()[index].revision(),
        })
    }

    /// The revision of the last change.
    pub fn last_revision(&self) -> Option<Revision> {
        self.revision(self.len().checked_sub(1)?)
    }

    /// The position of the first change that is not before `revision`.
    pub fn position(&self, revision: Revision) -> usize {
        let Some(last) = self.last_revision().filter(|last| *last >= revision) else {
            return self.len();
        };
        let is_before = |position: usize| self.revision(position) < Some(revision);
        // This guess is exact if each later request made one change, as most do.
        let distance = usize::try_from(last.main.abs_diff(revision.main)).unwrap_or(usize::MAX);
        let guess = (self.len() - 1).saturating_sub(distance);
        if !is_before(guess) && (guess == 0 || is_before(guess - 1)) {
            return guess;
        }
        let mut low = 0;
        let mut high = self.len();
        while low < high {
            let middle = low.midpoint(high);
            (low, high) = if is_before(middle) { (middle + 1, high) } else { (low, middle) };
        }
        low
    }

    /// The changes from a position on.
    pub fn iter_from(&self, position: usize) -> impl Iterator<Item = Cow<'_, Change>> {
        let older = self.len() - self.recent.len();
        let recent = self.recent.focus().narrow(position.saturating_sub(older)..).into_iter();
        (position..older).filter_map(|it| self.get(it)).chain(recent.map(Cow::Borrowed))
    }

    /// The first changes, as far as they are whole.
    pub fn whole_front(&self) -> impl Iterator<Item = &Change> + Clone {
        let is_contiguous = self.sealed.is_empty();
        self.thawed.iter().chain(self.recent.iter().take_while(move |_| is_contiguous))
    }

    /// Appends a change that is later than all others.
    pub fn push(&mut self, change: Change) {
        let is_later = self.last_revision() < Some(change.revision());
        assert!(is_later, "changes are appended in the order of their revisions");
        self.recent.push_back(change);
    }

    /// Seals the oldest recent changes, if there are enough. The database must get the segment.
    pub fn seal(&mut self, sizes: Archiving, keys: &Index) -> Option<Arc<Segment>> {
        if self.recent.len() < sizes.recent_changes + sizes.segment_changes {
            return None;
        }
        let oldest = std::iter::from_fn(|| self.recent.pop_front());
        let changes: Arc<[Change]> = oldest.take(sizes.segment_changes).collect();
        let segment = Segment::of(&changes, keys);
        self.sealed.push_back(Sealed { segment: Arc::clone(&segment), changes: Some(changes) });
        (self.unreleased, self.has_sealed) = (self.unreleased + 1, true);
        Some(segment)
    }

    /// Drops the whole changes of the segments whose rows the database has located. Values that
    /// were pinned before must be pinned again.
    pub fn release(&mut self) {
        for _ in 0..RELEASED_MAX / self.segment_len() {
            let next = self.sealed.len() - self.unreleased;
            if !self.sealed.get(next).is_some_and(|it| it.segment.is_located()) {
                return;
            }
            (self.sealed[next].changes, self.unreleased) = (None, self.unreleased - 1);
        }
    }

    /// Removes the change at a position. All segments up to there are thawed.
    pub fn remove(&mut self, position: usize, keys: &Index) -> Change {
        while position >= self.thawed.len()
            && let Some(Sealed { segment, changes }) = self.sealed.pop_front()
        {
            self.unreleased -= usize::from(changes.is_some());
            self.thawed.extend(segment.thaw(changes, keys).iter().cloned());
        }
        match position.checked_sub(self.thawed.len()) {
            None => self.thawed.remove(position),
            Some(position) => self.recent.remove(position),
        }
    }
}
