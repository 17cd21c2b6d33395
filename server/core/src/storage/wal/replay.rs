//! Replays a log's records into entries, a hard state and snapshots.
//!
//! No checksum covers the record type, so corruption could turn one kind of record into another.
//! Replay therefore checks more than etcd does: terms never decrease, and entries and hard states
//! have their required fields.

use bytes::Bytes;
use prost::Message;

use super::error::WalError;
use super::read::{Reader, Record, Source};
use super::record::{ParsedEntry, RecordKind, parse_entry};
use crate::message::SnapshotMark;
use crate::proto::{raftpb, walpb};
use crate::storage::log::{EntryKind, HardState, LogEntry, LogImage};

/// The snapshot records at or below the last commit index; a torn tail is tolerated.
pub(super) fn committed_snapshots(sources: &[Source]) -> Result<Vec<SnapshotMark>, WalError> {
    let Replay { mut snapshots, state, .. } = Replay::default().until_torn(sources)?;
    snapshots.retain(|mark| mark.index <= state.commit);
    Ok(snapshots)
}

/// The entries after a snapshot and the last hard state; a torn tail is tolerated.
pub(super) fn entries(
    sources: &[Source],
    start: &SnapshotMark,
) -> Result<(Vec<LogEntry>, HardState), WalError> {
    let replay = Replay::after(start).until_torn(sources)?;
    Ok((replay.entries, replay.state))
}

/// The position at which appending resumes after a replay.
#[derive(Debug)]
pub(super) struct End {
    /// The end offset of the last record in the last segment.
    pub offset: u64,
    /// The checksum so far.
    pub chain: u32,
    /// The index of the last entry or snapshot.
    pub last_index: u64,
}

/// Reads everything from a snapshot on.
pub(super) fn replay(
    sources: &[Source],
    start: &SnapshotMark,
) -> Result<(LogImage, End), WalError> {
    let mut reader = Reader::new(sources)?;
    let mut replay = Replay::after(start);
    while let Some(record) = reader.next()? {
        replay.take(&record)?;
    }
    let Some(snapshot) = replay.matched else {
        return Err(WalError::SnapshotNotFound { index: start.index });
    };
    let Some(metadata) = replay.metadata else {
        return Err(WalError::NoMetadata { file: sources[0].name.clone() });
    };
    let last_index = replay.last_index.max(snapshot.index);
    let end = End { offset: reader.offset(), chain: reader.chain(), last_index };
    Ok((LogImage { metadata, hard_state: replay.state, snapshot, entries: replay.entries }, end))
}

/// A decoded log record. CRC records are omitted.
#[derive(Clone, Debug, PartialEq)]
pub enum LogRecord {
    /// At the head of every segment.
    Metadata(Bytes),
    /// An entry. It replaces earlier entries at or above its index.
    Entry(LogEntry),
    /// A hard state. It supersedes earlier ones.
    State(HardState),
    /// A snapshot that was taken or received.
    Snapshot(SnapshotMark),
}

/// Every record of all segments in order, up to the end or a torn tail.
pub(super) fn records(sources: &[Source]) -> Result<Vec<LogRecord>, WalError> {
    let mut reader = Reader::new(sources)?;
    let mut records = Vec::new();
    while let Some(record) = reader.next_unless_torn()? {
        records.push(match record.kind {
            RecordKind::Crc => continue,
            RecordKind::Metadata => LogRecord::Metadata(Bytes::copy_from_slice(record.data)),
            RecordKind::Entry => LogRecord::Entry(decode_entry(&record)?.to_entry()),
            RecordKind::State => LogRecord::State(decode_state(&record)?),
            RecordKind::Snapshot => LogRecord::Snapshot(decode_snapshot(&record)?),
        });
    }
    Ok(records)
}

/// The state of a log after the records that have been read so far.
#[derive(Debug, Default)]
struct Replay {
    /// The snapshot after which entries are collected; `None` when only scanning for snapshots.
    start: Option<SnapshotMark>,
    /// The log's own record of `start`, once it has been read.
    matched: Option<SnapshotMark>,
    /// The term of the entry at the snapshot's index, if the log holds one.
    term_at_start: Option<u64>,
    metadata: Option<Bytes>,
    state: HardState,
    entries: Vec<LogEntry>,
    /// The index of the entry that was read last. It is tracked only if there is a `start`.
    last_index: u64,
    /// All snapshot records. They are collected only if there is no `start`.
    snapshots: Vec<SnapshotMark>,
}

impl Replay {
    /// A replay that collects the entries after a snapshot.
    fn after(start: &SnapshotMark) -> Replay {
        Replay { start: Some(start.clone()), ..Replay::default() }
    }

    /// Takes all records, up to the end of the log or a torn tail.
    fn until_torn(mut self, sources: &[Source]) -> Result<Replay, WalError> {
        let mut reader = Reader::new(sources)?;
        while let Some(record) = reader.next_unless_torn()? {
            self.take(&record)?;
        }
        Ok(self)
    }

    fn take(&mut self, record: &Record<'_>) -> Result<(), WalError> {
        match record.kind {
            RecordKind::Crc => Ok(()),
            RecordKind::Metadata => self.take_metadata(record),
            _ if self.metadata.is_none() => Err(damaged(record, "no metadata before it")),
            RecordKind::Entry => self.take_entry(record),
            RecordKind::State => self.take_state(record),
            RecordKind::Snapshot => self.take_snapshot(record),
        }
    }

    fn take_metadata(&mut self, record: &Record<'_>) -> Result<(), WalError> {
        match &self.metadata {
            Some(known) if known != record.data => {
                Err(WalError::ConflictingMetadata { file: record.file.to_owned() })
            }
            Some(_) => Ok(()),
            None => {
                self.metadata = Some(Bytes::copy_from_slice(record.data));
                Ok(())
            }
        }
    }

    fn take_entry(&mut self, record: &Record<'_>) -> Result<(), WalError> {
        let entry = decode_entry(record)?;
        let Some(start) = &self.start else { return Ok(()) };
        self.last_index = entry.index;
        if entry.index <= start.index {
            // Overwriting an entry also discards all entries after it.
            self.entries.clear();
            self.term_at_start = (entry.index == start.index).then_some(entry.term);
            return Ok(());
        }
        // `entries[0]` has the index after the snapshot's. An index that is already held replaces
        // that entry and all later ones.
        let position = usize::try_from(entry.index - start.index - 1).unwrap_or(usize::MAX);
        if position > self.entries.len() {
            return Err(WalError::Gap {
                file: record.file.to_owned(),
                snapshot_index: start.index,
                snapshot_term: start.term,
                index: entry.index,
                term: entry.term,
                held: self.entries.len(),
            });
        }
        self.entries.truncate(position);
        if self.entries.last().is_some_and(|last| last.term > entry.term) {
            return Err(damaged(record, "an entry of an older term than the one before"));
        }
        let before = self.entries.last().map_or(start.index, |last| last.index);
        assert_eq!(entry.index - 1, before, "replayed entries are consecutive");
        self.entries.push(entry.to_entry());
        Ok(())
    }

    fn take_state(&mut self, record: &Record<'_>) -> Result<(), WalError> {
        let state = decode_state(record)?;
        if state.term < self.state.term {
            return Err(damaged(record, "the term decreases"));
        }
        self.state = state;
        Ok(())
    }

    fn take_snapshot(&mut self, record: &Record<'_>) -> Result<(), WalError> {
        let mark = decode_snapshot(record)?;
        match &self.start {
            None => self.snapshots.push(mark),
            Some(start) if start.index != mark.index => {}
            Some(start) if start.term != mark.term => {
                return Err(WalError::SnapshotMismatch { file: record.file.to_owned() });
            }
            Some(start) => {
                // If the log's own entry at the snapshot's index has another term, a leader's
                // snapshot has replaced the whole log, and the entries read so far are stale. This
                // applies only to the snapshot's first record: the entries between it and a
                // repeated record follow the snapshot, and must stay.
                let conflicts = self.term_at_start.is_some_and(|term| term != start.term);
                if self.matched.is_none() && conflicts {
                    self.entries.clear();
                }
                self.matched = Some(mark);
            }
        }
        Ok(())
    }
}

fn decode_state(record: &Record<'_>) -> Result<HardState, WalError> {
    let decoded = raftpb::HardState::decode(record.data);
    let decoded = decoded.map_err(|_| damaged(record, "not a hard state"))?;
    let state = HardState { term: decoded.term(), vote: decoded.vote(), commit: decoded.commit() };
    // Decoding skips unknown fields, so another kind of record can pass for a hard state. Its
    // skipped fields make the record longer than the state's encoding.
    if decoded.encoded_len() != record.data.len() {
        return Err(damaged(record, "a hard state with unknown fields"));
    }
    if state.term == 0 && state != HardState::default() {
        return Err(damaged(record, "a hard state without a term"));
    }
    Ok(state)
}

fn decode_snapshot(record: &Record<'_>) -> Result<SnapshotMark, WalError> {
    let decoded = walpb::Snapshot::decode(record.data);
    let decoded = decoded.map_err(|_| damaged(record, "not a snapshot record"))?;
    let index = decoded.index();
    let term = decoded.term();
    Ok(SnapshotMark { index, term, conf_state: decoded.conf_state })
}

/// A valid entry whose payload is not copied yet, because most entries are only passed over.
struct BorrowedEntry<'a> {
    kind: EntryKind,
    term: u64,
    index: u64,
    data: &'a [u8],
}

impl BorrowedEntry<'_> {
    fn to_entry(&self) -> LogEntry {
        let BorrowedEntry { kind, term, index, data } = *self;
        LogEntry { kind, term, index, data: Bytes::copy_from_slice(data) }
    }
}

fn decode_entry<'a>(record: &Record<'a>) -> Result<BorrowedEntry<'a>, WalError> {
    let ParsedEntry { kind, term, index, data } =
        parse_entry(record.data).ok_or_else(|| damaged(record, "not an entry"))?;
    // These are the numbers of `raftpb.EntryType`.
    let kind = match kind {
        0 => EntryKind::Normal,
        1 if !data.is_empty() => EntryKind::ConfChange,
        1 => return Err(damaged(record, "a configuration change without content")),
        _ => return Err(damaged(record, "an entry of a type that etcd does not use")),
    };
    if term == 0 || index == 0 {
        return Err(damaged(record, "an entry without term or index"));
    }
    Ok(BorrowedEntry { kind, term, index, data })
}

fn damaged(record: &Record<'_>, cause: &'static str) -> WalError {
    WalError::Damaged { file: record.file.to_owned(), position: record.position, cause }
}
