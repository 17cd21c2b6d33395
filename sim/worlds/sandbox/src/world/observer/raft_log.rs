//! A cluster's raft log, pieced together from all entries that its members have ever written.
//!
//! An index and a term identify an entry and all entries before it (Raft's log matching). The most
//! up-to-date log holds every committed entry (leader completeness). So the log is the chain that
//! ends with the highest term and index, whatever was purged, overwritten or wiped since. It needs
//! no commit index, which members write lazily; but its last entries may be uncommitted.

use std::collections::BTreeMap;

use bytes::Bytes;
use detcd::proto::raftpb::EntryType;
use detsim_client::convert::{Decoded, decode_conf_change, decode_normal};
use detsim_hosts::wal::Appended;
use detsim_record::{Committed, Time};

#[derive(Debug)]
struct Entry {
    /// When it was first seen.
    at: Time,
    kind: EntryType,
    data: Bytes,
    /// The term of the entry before this one, if some WAL has shown it.
    previous_term: Option<u64>,
}

#[derive(Debug, Default)]
pub struct RaftLog {
    /// By term and index.
    entries: BTreeMap<(u64, u64), Entry>,
    /// Two entries with the same term and index have different data, as after a cluster has lost
    /// all of its disks. Log matching then no longer holds.
    is_forked: bool,
}

impl RaftLog {
    /// Notes an entry that some member has written by now.
    pub fn add(&mut self, now: Time, Appended { entry, previous_term, .. }: Appended) {
        let key = (entry.term(), entry.index());
        let kind = entry.r#type();
        let data: Bytes = entry.data.unwrap_or_default();
        let first = Entry { at: now, kind, data: data.clone(), previous_term };
        let known = self.entries.entry(key).or_insert(first);
        known.previous_term = known.previous_term.or(previous_term);
        self.is_forked |= known.data != data;
    }

    /// The log from index 1 on; `None` if it is empty, has a gap or has forked. `generation` and
    /// the ID `cluster` only label the entries.
    pub fn into_chain(mut self, generation: usize, cluster: u64) -> Option<Vec<Committed>> {
        if self.is_forked {
            return None;
        }
        let (mut term, last) = *self.entries.keys().next_back()?;
        let mut chain = Vec::new();
        for index in (1..=last).rev() {
            let Entry { at, kind, data, previous_term } = self.entries.remove(&(term, index))?;
            let decode =
                if kind == EntryType::EntryNormal { decode_normal } else { decode_conf_change };
            let Decoded { command, caller, .. } = decode(&data);
            chain.push(Committed {
                at,
                cluster,
                generation,
                index,
                term,
                command,
                op: None,
                caller,
            });
            if index > 1 {
                term = previous_term?;
            }
        }
        chain.reverse();
        Some(chain)
    }
}
