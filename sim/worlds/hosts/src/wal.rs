//! Follows a member's write-ahead log as it grows. Its reads are not simulated operations, so they
//! do not affect the run.

use std::collections::BTreeMap;

use detcd::proto::{raftpb, v2pb, walpb};
use detsim_kernel::disk::Disk;
use prost::Message as _;

/// The size of a record's frame in bytes. Records are padded to a multiple of it.
pub const FRAME: u64 = 8;

// The types of records, with etcd's numbers.
const METADATA: i64 = 1;
const ENTRY: i64 = 2;
const STATE: i64 = 3;
const CRC: i64 = 4;
const SNAPSHOT: i64 = 5;

/// The frame that precedes each record of a segment.
pub struct RecordFrame {
    /// The size of the record in bytes; 0 in the unused rest of a segment.
    pub length: u64,
    /// The number of bytes between the record and the next frame.
    pub padding: u64,
}

impl RecordFrame {
    /// Decodes a frame, whose low 56 bits are the length, and whose next three are the padding.
    pub fn decode(bytes: [u8; FRAME as usize]) -> RecordFrame {
        let frame = u64::from_le_bytes(bytes);
        RecordFrame { length: frame & (u64::MAX >> 8), padding: (frame >> 56) & 7 }
    }
}

/// An entry that a member has written.
#[derive(Debug)]
pub struct Appended {
    pub cluster: u64,
    pub entry: raftpb::Entry,
    /// The term of the entry before it, if this WAL shows that.
    pub previous_term: Option<u64>,
}

/// The inodes of a segment and of the directory in which it was found.
#[derive(Debug)]
struct Inodes {
    segment: u64,
    directory: u64,
}

/// Reads the WAL of one process. A restart needs a new reader, because it may repair or replace the
/// WAL.
#[derive(Debug, Default)]
pub struct WalReader {
    /// The cluster ID from the WAL's metadata record; 0 until that is read.
    pub cluster: u64,
    /// The index of the last snapshot record.
    pub snapshot: u64,
    /// The commit index in the last hard state.
    pub commit: u64,
    /// The term and the vote in the last hard state.
    pub vote: (u64, u64),
    /// The term and the index of the last entry.
    pub last: (u64, u64),
    /// The name of the current segment, and the offset of its next record.
    segment: String,
    offset: u64,
    /// Where the current segment is; `None` until there is one.
    inodes: Option<Inodes>,
    /// The checksum of the last record, from which the checksum of the next record continues.
    chain: u32,
    /// The terms of the member's entries, by index.
    terms: BTreeMap<u64, u64>,
}

impl WalReader {
    /// The entries that the segments in `dir` have gained since the last call.
    pub fn read(&mut self, disk: &Disk, dir: &str) -> Vec<Appended> {
        let mut appended = Vec::new();
        // A missing directory counts as the inode 0, so it differs from the one that was opened.
        let directory = disk.metadata(dir).map_or(0, |metadata| metadata.inode);
        if let Some(inodes) = &self.inodes
            && inodes.directory != directory
        {
            // A script has moved or removed the directory, and the server still writes to its open
            // segment.
            self.read_segment(disk, inodes.segment, &mut appended);
            return appended;
        }
        let mut names = disk.names(dir);
        names.retain(|name| name.ends_with(".wal") && *name >= self.segment);
        names.sort();
        // A segment is complete before the next one gets its name.
        for name in names {
            let Ok(segment) = disk.metadata(&format!("{dir}/{name}")) else { continue };
            if name != self.segment {
                self.segment = name;
                self.offset = 0;
            }
            self.inodes = Some(Inodes { segment: segment.inode, directory });
            self.read_segment(disk, segment.inode, &mut appended);
        }
        appended
    }

    fn read_segment(&mut self, disk: &Disk, inode: u64, appended: &mut Vec<Appended>) {
        while let Some(record) = self.next_record(disk, inode) {
            appended.extend(self.apply(&record));
        }
    }

    /// The next record, unless it is missing, damaged, or only partly written so far.
    fn next_record(&mut self, disk: &Disk, inode: u64) -> Option<walpb::Record> {
        let frame = disk.peek_inode(inode, self.offset, FRAME)?.try_into().ok()?;
        // The frame's padding is ignored, because the length determines it.
        let length = RecordFrame::decode(frame).length;
        let begins = self.offset + FRAME;
        let bytes = disk.peek_inode(inode, begins, length).filter(|bytes| !bytes.is_empty())?;
        let record = walpb::Record::decode(&*bytes).ok()?;
        // A `CRC` record has no data. It carries the running checksum over to a new segment.
        if record.r#type() != CRC && record.crc() != detcd::crc::append(self.chain, record.data()) {
            return None;
        }
        self.chain = record.crc();
        self.offset = begins + length.next_multiple_of(FRAME);
        Some(record)
    }

    /// Updates the reader's state from a record. Returns the record's entry, if it has a valid one.
    fn apply(&mut self, record: &walpb::Record) -> Option<Appended> {
        match record.r#type() {
            METADATA => self.cluster = v2pb::Metadata::decode(record.data()).ok()?.cluster_id(),
            STATE => {
                let state = raftpb::HardState::decode(record.data()).ok()?;
                self.vote = (state.term(), state.vote());
                self.commit = state.commit();
            }
            SNAPSHOT => {
                let snapshot = walpb::Snapshot::decode(record.data()).ok()?;
                self.snapshot = snapshot.index();
                self.terms.insert(snapshot.index(), snapshot.term());
            }
            ENTRY => {
                let entry = raftpb::Entry::decode(record.data()).ok()?;
                // No checksum covers a record's type, so a flipped bit can make a hard state look
                // like an entry.
                if !raftpb::EntryType::is_valid(entry.r#type.unwrap_or(0)) {
                    return None;
                }
                let previous_term = self.terms.get(&entry.index().checked_sub(1)?).copied();
                self.terms.insert(entry.index(), entry.term());
                self.last = (entry.term(), entry.index());
                return Some(Appended { cluster: self.cluster, entry, previous_term });
            }
            // `next_record` has handled a `CRC` record. Any other type is unknown, and is skipped.
            _ => {}
        }
        None
    }
}
