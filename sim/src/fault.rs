//! What can be broken: links, disks, clocks, processes and saved snapshots. Scripts name these, and
//! worlds bring them about.

use std::time::Duration;

use crate::disk::{Harm, Missing, OperationTime};

/// One direction of a link between two ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    /// A member, by its place in `World::members`.
    Member(usize),
    /// All clients.
    Clients,
}

/// Which raft or client messages a link fault touches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum MessageClass {
    All,
    Heartbeats,
    Appends,
    Votes,
    ReadIndex,
    Snapshots,
}

/// The quality of one directed link. Rates are per 10,000.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkQuality {
    /// Uniform latency bounds.
    pub latency: (Duration, Duration),
    /// Chance that a message is delayed by a retransmission timeout instead of lost.
    pub loss_per_10k: u32,
    /// Chance of a second delivery; allows reordering. A harsher mode than TCP.
    pub duplicate_per_10k: u32,
    /// Chance that a message is overtaken. A harsher mode than TCP.
    pub reorder_per_10k: u32,
    /// Chance that the latency of a message doubles, and then again, until it is a second long: a
    /// heavy tail.
    pub tail_per_10k: u32,
    /// Bytes per second; 0 for no limit.
    pub bandwidth: u64,
}

/// A change of the network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NetworkFault {
    /// Nothing of this class passes from one end to another.
    Cut {
        /// From.
        from: End,
        /// To.
        to: End,
        /// Which messages.
        class: MessageClass,
    },
    /// What was cut from one end to another passes again.
    Heal {
        /// From.
        from: End,
        /// To.
        to: End,
    },
    /// All cuts end and all qualities are the run's defaults again.
    HealAll,
    /// The connections between two ends are reset.
    Reset {
        /// One end.
        from: End,
        /// The other.
        to: End,
    },
    /// The connections between two ends are gone, and one of them is not told.
    HalfOpen {
        /// Who still believes in them.
        from: End,
        /// Who does not.
        to: End,
    },
    /// A link's quality from now on.
    Quality {
        /// From.
        from: End,
        /// To.
        to: End,
        /// As this.
        quality: LinkQuality,
    },
}

/// A change of one member's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// Syncs take this long.
    SyncLatency(OperationTime),
    /// So many bytes are read or written in a second.
    Bandwidth(u64),
    /// Syncs do not end until `Recover`.
    Hang,
    /// The next sync fails with an input/output error.
    SyncError,
    /// The next write fails with an input/output error.
    WriteError,
    /// Writes fail for lack of space until `Recover`.
    Full,
    /// The file system is mounted read-only: nothing can be written or synced, nor opened for it,
    /// until a power loss or `Recover`.
    ReadOnly,
    /// What is there is a copy of the disk in which files are missing. Only while no process has it
    /// open.
    Lose(Missing),
    /// What is there is a copy of the disk in which the database or a snapshot is damaged. Only
    /// while no process has it open.
    Harm(Harm),
    /// Bytes of the newest log segment's unsynced or last record are torn off at 512-byte borders.
    TearLogTail,
    /// A byte in the middle of the log is flipped.
    CorruptLogMiddle,
    /// The next read fails with an input/output error.
    ReadError,
    /// A bit of some record's content, in any segment of the log, is flipped: the record's checksum
    /// tells.
    Rot,
    /// The next write is not there after the next power loss, though it was synced.
    LostWrite,
    /// The same, and another sector of its file has its data instead.
    MisdirectedWrite,
    /// Syncs of files end well and make nothing durable, until `Recover`.
    SyncsLie,
    /// Syncs of directories end well and make no name durable, until `Recover`.
    NamesLie,
    /// The disk's content is kept aside as it is now.
    Remember,
    /// The disk's content is again as it was when it was kept aside. Only while no process has it
    /// open.
    RollBack,
    /// Hangs, latencies, narrow bandwidths, lies and lack of space end.
    Recover,
}

impl DiskFault {
    /// Whether something is lost, now or later, that was synced.
    pub fn loses(&self) -> bool {
        matches!(
            self,
            DiskFault::Lose(_)
                | DiskFault::Harm(_)
                | DiskFault::TearLogTail
                | DiskFault::CorruptLogMiddle
                | DiskFault::Rot
                | DiskFault::LostWrite
                | DiskFault::MisdirectedWrite
                | DiskFault::SyncsLie
                | DiskFault::NamesLie
                | DiskFault::RollBack
        )
    }
}

/// A change of one member's clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockFault {
    /// The wall clock jumps.
    JumpWall {
        /// By so many milliseconds, forwards or back.
        by_ms: i64,
    },
    /// Both clocks run this much faster, in parts per million.
    Drift {
        /// Negative: slower.
        ppm: i32,
    },
    /// The wall clock alone runs this much faster.
    DriftWall {
        /// Negative: slower.
        ppm: i32,
    },
    /// Both clocks stand still.
    Freeze,
    /// The wall clock stands still.
    FreezeWall,
}

/// What a process does that it can be killed at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashTrigger {
    /// A write to a file.
    Write,
    /// A sync of a file or a directory.
    Sync,
    /// A change of names or lengths: a file is made, renamed, removed, cut.
    Name,
    /// Any of these.
    Disk,
    /// A raft message of this class is sent.
    Send(MessageClass),
}

/// Before or after, or half-way, which only disk operations have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Side {
    Before,
    Within,
    After,
}

/// The moment at which a process is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trap {
    /// Before or after it.
    pub side: Side,
    /// What.
    pub occasion: CrashTrigger,
    /// The nth time from now, from 1.
    pub count: u32,
    /// Its machine loses power then; otherwise only the process is killed.
    pub power: bool,
    /// It is started again so long afterwards, as it was.
    pub back: Option<Duration>,
}

/// How a saved snapshot is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupDamage {
    /// A byte in its middle is flipped.
    Corrupt,
    /// Its second half is missing.
    Truncate,
    /// Its hash is missing, as of a database that was copied from a member's directory.
    NoHash,
}
