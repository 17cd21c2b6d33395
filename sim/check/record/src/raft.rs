//! Observed changes to members' logs and configurations, against which raft's durability, quorum
//! and log invariants are checked.
//!
//! Only changes are recorded. "Durable" means that the disk has confirmed a sync, or that the data
//! was found on the disk at startup.

use serde::{Deserialize, Serialize};

use super::{MemberIndex, Time};

/// A raft event observed on one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftFact {
    /// The time of the event.
    pub at: Time,
    /// The cluster ID.
    pub cluster: u64,
    /// The member's index.
    pub member: MemberIndex,
    /// The member ID.
    pub identity: u64,
    /// The process's restart count.
    pub incarnation: u32,
    /// The event.
    pub event: RaftEvent,
}

/// What a member did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RaftEvent {
    /// A run of entries with a new term begins in the member's log, either found at startup or
    /// submitted to the disk.
    Run {
        /// The index of the first entry.
        first: u64,
        /// Their term.
        term: u64,
        /// The term of the entry before them, 0 at the log's head.
        before: u64,
    },
    /// The member overwrote log entries.
    Replaced {
        /// The first index that was replaced.
        first: u64,
        /// The last index that was replaced.
        last: u64,
        /// The member's commit index.
        commit: u64,
        /// Whether the member is the leader of the new entries' term.
        leads: bool,
    },
    /// The member reported its match index to a leader. Recorded when the index advances.
    Acknowledged {
        /// The leader.
        to: u64,
        /// The term in which this happened.
        term: u64,
        /// The match index.
        index: u64,
        /// The last durable index of the member's log. `None` if the log had moved on to a later
        /// term, so that the disk no longer shows what it held in this one.
        durable: Option<u64>,
    },
    /// The member became leader.
    Elected {
        /// The term in which this happened.
        term: u64,
        /// Its log before its own entries, as (first index, term) for each term.
        log: Vec<(u64, u64)>,
        /// The last index of that log.
        last: u64,
    },
    /// The leader advanced its commit index.
    Committed {
        /// The leader's term.
        term: u64,
        /// The commit index.
        index: u64,
        /// The term of the entry there.
        entry_term: u64,
        /// The leader's own last durable index.
        durable: u64,
    },
    /// The leader appended a configuration change.
    ChangeAppended {
        /// Its index.
        index: u64,
        /// The index of the previous change in the log, 0 for none.
        before: u64,
        /// The leader's applied index.
        applied: u64,
    },
    /// The member applied a configuration change.
    Configured {
        /// The entry's index.
        index: u64,
        /// Voter IDs, ascending.
        voters: Vec<u64>,
        /// Learner IDs, ascending.
        learners: Vec<u64>,
    },
    /// The member loaded its configuration from a database: at startup, or from a snapshot.
    Loaded {
        /// The database's consistent index.
        index: u64,
        /// Voter IDs, ascending.
        voters: Vec<u64>,
        /// Learner IDs, ascending.
        learners: Vec<u64>,
    },
    /// The member restarted after its disk had confirmed writes to the log as durable. The
    /// `promised` fields are what was confirmed, and the `found` fields what the member read.
    Resumed {
        /// The last index of the log.
        last: u64,
        /// The last index reported durable.
        promised: u64,
        /// The term of that entry.
        promised_term: u64,
        /// The term now found at that index, 0 if the entry is missing.
        found_term: u64,
        /// The term and vote reported durable.
        promised_vote: (u64, u64),
        /// The term and vote found at startup.
        found_vote: (u64, u64),
    },
    /// The member started from a log and a database.
    Found {
        /// The snapshot that the log follows.
        snapshot: u64,
        /// The last index of the log.
        last: u64,
        /// The database's consistent index.
        consistent: u64,
        /// The consistent index previously reported durable.
        promised: u64,
        /// Corruption in the database file, if its format can detect any.
        #[serde(default)]
        damage: Vec<String>,
    },
    /// The member received a read index. Recorded when either field changes.
    ReadIndex {
        /// The index.
        index: u64,
        /// The highest commit index in the cluster when the read index was requested.
        floor: u64,
    },
}
