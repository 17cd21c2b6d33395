//! A member's log writes, and the receipts that prove them durable.
//!
//! The member emits a write as `Staged`, with the messages that must wait for it. Releasing them
//! requires a `LogReceipt`, which only the log writer can create, so the compiler enforces
//! "acknowledged means durable".

use bytes::Bytes;

use crate::id::MemberId;
use crate::message::{RaftMessage, SnapshotMark};

/// The kind of a raft entry that etcd allows in its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EntryKind {
    /// An `InternalRaftRequest`, a raw v2 request, or nothing (the first entry of a term).
    Normal,
    /// A `raftpb.ConfChange`, in etcd's numbering.
    ConfChange,
}

/// One raft entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LogEntry {
    /// The kind of entry that `data` encodes.
    pub kind: EntryKind,
    /// Term of the leader that proposed it.
    pub term: u64,
    /// Position in the log, from 1.
    pub index: u64,
    /// The payload.
    pub data: Bytes,
}

/// Raft's hard state: term, vote, commit index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HardState {
    /// Current term.
    pub term: u64,
    /// The candidate voted for in this term, or 0 for none.
    pub vote: u64,
    /// Highest index known to be committed.
    pub commit: u64,
}

/// One write to the log. Writes are durable in the order they are staged.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum LogWrite {
    /// Atomically creates the log directory with its metadata record, the mark {0, 0} and the
    /// initial entries. Without those entries, a founding member would not know its cluster.
    Create {
        /// A marshalled `etcdserverpb.Metadata`.
        metadata: Bytes,
        /// The initial entries, from index 1. Empty for a joining member.
        entries: Vec<LogEntry>,
        /// The hard state, written after the entries.
        hard_state: HardState,
    },
    /// Entries first, then the hard state. An entry at an index already held replaces it and all
    /// that follow.
    Save {
        /// Consecutive entries.
        entries: Vec<LogEntry>,
        /// The new hard state if it changed.
        hard_state: Option<HardState>,
        /// Whether it must be synced: entries, a term or a vote changed. A commit index alone
        /// need not be.
        sync: bool,
    },
    /// A snapshot record; always synced. When a member stages it, a received snapshot replaces the
    /// member's state: the driver drops earlier database writes, and installs the received database
    /// before reporting the write as durable. The driver itself records local snapshots
    /// (`SnapshotTask::Save`).
    Snapshot(Box<SnapshotMark>),
}

impl LogWrite {
    /// The first write of a log that begins without entries.
    pub fn create(metadata: Bytes) -> LogWrite {
        LogWrite::Create { metadata, entries: Vec::new(), hard_state: HardState::default() }
    }

    /// The entries and the hard state that it writes.
    pub fn content(&self) -> (&[LogEntry], Option<HardState>) {
        match self {
            LogWrite::Create { entries, hard_state, .. } => {
                (entries, Some(*hard_state).filter(|state| *state != HardState::default()))
            }
            LogWrite::Save { entries, hard_state, .. } => (entries, *hard_state),
            LogWrite::Snapshot(_) => (&[], None),
        }
    }

    /// Whether the write only updates the commit index, which need not be synced.
    pub fn is_commit_index_only(&self) -> bool {
        matches!(self, LogWrite::Save { entries, sync: false, .. } if entries.is_empty())
    }
}

/// The content of a log directory, as read at startup.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LogImage {
    /// The marshalled `etcdserverpb.Metadata`.
    pub metadata: Bytes,
    /// The last hard state.
    pub hard_state: HardState,
    /// The snapshot that the entries follow.
    pub snapshot: SnapshotMark,
    /// Entries above the snapshot, consecutive.
    pub entries: Vec<LogEntry>,
}

impl LogImage {
    /// The index of the last entry, or of the snapshot if there are no entries.
    pub fn last_index(&self) -> u64 {
        self.entries.last().map_or(self.snapshot.index, |last| last.index)
    }
}

/// The position of a staged write in the member's sequence of log writes, from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogNumber(pub u64);

/// Proof that all writes up to a number are durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogReceipt {
    up_to: LogNumber,
}

impl LogReceipt {
    /// Restricted, so that only the log writer can declare writes durable.
    pub(in crate::storage) fn new(up_to: LogNumber) -> LogReceipt {
        LogReceipt { up_to }
    }

    /// A receipt for tests of code that only waits for one.
    #[cfg(test)]
    pub(crate) fn for_test(up_to: LogNumber) -> LogReceipt {
        LogReceipt { up_to }
    }

    /// The highest number covered.
    pub fn up_to(&self) -> LogNumber {
        self.up_to
    }
}

/// A log write, with the messages that may be sent only once it is durable.
#[must_use = "dropping a staged write loses entries that were promised"]
#[derive(Debug)]
pub struct Staged {
    number: LogNumber,
    write: LogWrite,
    held: Vec<(MemberId, RaftMessage)>,
}

impl Staged {
    /// Panics if `held` messages would wait for a write that is not awaited, or if the first and
    /// the last index do not match the number of entries.
    pub(crate) fn new(
        number: LogNumber,
        write: LogWrite,
        held: Vec<(MemberId, RaftMessage)>,
    ) -> Staged {
        assert!(
            held.is_empty() || !write.is_commit_index_only(),
            "messages wait only for an awaited write"
        );
        if let ([first, between @ .., last], _) = write.content() {
            let span = between.len() as u64 + 1;
            assert_eq!(last.index, first.index + span, "a write's entries are consecutive");
        }
        Staged { number, write, held }
    }

    /// The write's sequence number.
    pub fn number(&self) -> LogNumber {
        self.number
    }

    /// The records to write.
    pub fn write(&self) -> &LogWrite {
        &self.write
    }

    /// Whether the member needs a durability notification. Nothing waits for a commit index alone.
    pub fn is_awaited(&self) -> bool {
        !self.write.is_commit_index_only()
    }

    /// Converts a durable write into its notification (`Input::LogDurable`). The member then sends
    /// the held messages, so that raft knows what is persisted before any response can arrive.
    pub fn release(self, receipt: LogReceipt) -> LogDurable {
        assert!(receipt.up_to >= self.number, "the receipt does not cover this write");
        LogDurable { number: self.number, held: self.held }
    }
}

/// Tells the member that a staged write is durable. Made only by `Staged::release`.
#[derive(Debug)]
pub struct LogDurable {
    number: LogNumber,
    held: Vec<(MemberId, RaftMessage)>,
}

impl LogDurable {
    /// The write's sequence number.
    pub fn number(&self) -> LogNumber {
        self.number
    }

    pub(crate) fn into_held(self) -> Vec<(MemberId, RaftMessage)> {
        self.held
    }
}
