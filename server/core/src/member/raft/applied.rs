//! How far a member has applied its raft log.

use raft::eraftpb::Entry;

use crate::message::SnapshotMark;

/// The index and term of the last entry that was applied, or of the last snapshot installed.
#[derive(Clone, Copy, Debug)]
pub struct AppliedPosition {
    index: u64,
    term: u64,
    /// The commit index when the member started.
    replayed_to: u64,
}

impl AppliedPosition {
    pub fn new(snapshot: &SnapshotMark, replayed_to: u64) -> AppliedPosition {
        AppliedPosition { index: snapshot.index, term: snapshot.term, replayed_to }
    }

    pub fn index(&self) -> u64 {
        self.index
    }

    pub fn term(&self) -> u64 {
        self.term
    }

    /// The index of the entry that is being applied, or is next.
    pub fn next_index(&self) -> u64 {
        self.index + 1
    }

    /// Whether an earlier process of this member may have applied the entry at this index.
    pub fn is_replayed(&self, index: u64) -> bool {
        index <= self.replayed_to
    }

    pub fn skip_to(&mut self, snapshot: &SnapshotMark) {
        self.index = snapshot.index;
        self.term = snapshot.term;
    }

    pub fn advance(&mut self, entry: &Entry) {
        self.index = entry.index;
        self.term = entry.term;
    }
}
