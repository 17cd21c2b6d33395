//! Faults of links, disks, clocks, processes and saved snapshots. Scripts name them, and worlds
//! inject them.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

pub use detsim_kernel::Side;
pub use detsim_kernel::clock::ClockFault;
pub use detsim_kernel::disk::{DiskModel, OperationTime, SyncTime, Throttling};
pub use detsim_kernel::effects::{EffectCounts, FaultEffect};
pub use detsim_kernel::net::LinkQuality;
use detsim_record::MemberIndex;

use crate::capability::Capability;

/// A change that the runner asks a world to make to its hosts or its network. Worlds add the
/// `Debug` text of a fault to the trace hash, so renaming a variant or a field in this file changes
/// that hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// SIGKILL. Writes that reached the operating system survive.
    Kill(MemberIndex),
    /// Hosts lose their power at the same moment: unsynced writes may be lost.
    PowerLoss(Vec<MemberIndex>),
    /// SIGTERM.
    Stop(MemberIndex),
    /// SIGSTOP.
    Pause(MemberIndex),
    /// SIGCONT.
    Resume(MemberIndex),
    /// Arms a kill at a future event; `None` clears it.
    CrashPoint(MemberIndex, Option<CrashPoint>),
    /// Sets the processor time that a member needs to handle one input; zero restores the default.
    Processor(MemberIndex, Duration),
    /// Delays single threads from now on, also those of the member's later processes; `None` ends
    /// it.
    Stall(MemberIndex, Option<Stall>),
    /// Intercepts the requests of these applications to Kubernetes. `None` ends all interceptions.
    Intercept(Vec<MemberIndex>, Option<Interception>),
    /// A change of the network.
    Network(NetworkFault),
    /// A host name, in lower case, resolves to this address from now on, or to none.
    Resolve(String, Option<IpAddr>),
    /// A change of a disk.
    Disk(MemberIndex, DiskFault),
    /// Sets the normal speed of a disk. Fields that the model leaves unset keep their values.
    UsualDisk(MemberIndex, DiskModel),
    /// Sets a host's number of cores, which takes effect for its next process.
    Cores(MemberIndex, u32),
    /// Copies the first host's disk to the second's, which thereby takes over the member's
    /// identity. Neither may be running a process.
    CopyDisk(MemberIndex, MemberIndex),
    /// A change of a host's clocks.
    Clock(MemberIndex, ClockFault),
    /// Installs something on a host or on the clients. Running processes see new files at once.
    Install(End, Installed),
}

/// Configuration that a world installs on a host. Paths are as the member sees them, and are
/// ignored for the clients.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Installed {
    /// The host's name, as `uname` gives it.
    Hostname(String),
    /// The host's addresses. Its connections come from the first.
    Addresses(Vec<Ipv4Addr>),
    /// The URL at which clients dial the member, until its next start.
    Endpoint(String),
    /// A read-only file, which survives the loss of the member's disk.
    File { path: String, text: String },
    /// A certificate and its private key, as PEM.
    Certificate { path: String, key_path: String, certificate: Certificate },
    /// The certificates of trusted authorities, as PEM.
    Trust { path: String, authorities: Vec<Certificate> },
}

/// Everything that determines an X.509 certificate (RFC 5280) and its private key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Certificate {
    /// The common name of its subject; may be empty.
    pub common_name: String,
    /// Its subject alternative names: IP addresses and DNS names.
    pub names: Vec<String>,
    /// Its extended key usages, `server` and `client`. Without any, it is valid for both.
    pub usages: Vec<String>,
    /// The start and the end of the validity, in seconds since the run began.
    pub valid: (i64, i64),
    /// The seed of its Ed25519 key.
    pub key: [u8; 32],
    /// The signing authority; `None` if this is an authority's own certificate.
    pub issuer: Option<Box<Certificate>>,
}

/// Where, how often and for how long the threads of a real server are delayed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stall {
    /// Where a thread may stall.
    pub sites: StallSites,
    /// A thread that reaches such a site stalls there one time in this many. At least 1.
    pub one_in: u32,
    /// A stall lasts for a random time of up to this, which must be more than zero.
    pub longest: Duration,
    /// A stall lasts at least this long, which must not be more than `longest`.
    pub shortest: Duration,
}

/// The places in a program at which its threads may stall.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StallSites {
    /// Every system call and clock read.
    All,
    /// Some call sites of system calls and clock reads.
    Sample {
        /// A site is chosen if its hash is divisible by this. At least 1.
        one_in: u32,
        /// Mixed into each hash, so that another salt selects other places.
        salt: u64,
    },
    /// The entries of some of etcd's own Go functions.
    Functions {
        /// A function is chosen if its hash is divisible by this. At least 1.
        one_in: u32,
        /// Mixed into each hash, so that another salt selects other places.
        salt: u64,
    },
    /// The entries of the functions whose full name ends with this: `mvcc.(*store).Compact`.
    Named(String),
    /// Some lines of etcd's server: entries of functions, and places to which a call returns.
    Lines {
        /// A place is chosen if its hash is divisible by this. At least 1.
        one_in: u32,
        /// Mixed into each hash, so that another salt selects other places.
        salt: u64,
    },
    /// Some places at which etcd's server has just released a mutex.
    Unlocks {
        /// A place is chosen if its hash is divisible by this. At least 1.
        one_in: u32,
        /// Mixed into each hash, so that another salt selects other places.
        salt: u64,
    },
    /// All places that `Lines` or `Unlocks` could choose, within the functions whose full name ends
    /// with this text. With a final dot, the text names a package or a type.
    Within(String),
    /// All places that `Lines` or `Unlocks` could choose on these source lines:
    /// `mvcc/kvstore.go:212,wal/wal.go:840`.
    Places(String),
}

/// What happens to a controller's requests to the API server of Kubernetes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Interception {
    /// One request has this fate.
    Request {
        /// What happens to it.
        fate: Fate,
        /// Its verb and resource: `update widgets/status`.
        request: String,
        /// It is the nth such request from now, starting at 1.
        count: u32,
    },
    /// The events of the watches of this resource, or of [`Interception::ALL`], are held back.
    Lag(String),
    /// Lists that accept any resource version get this one, and all events are held back.
    StaleAt(i64),
    /// Like `StaleAt`, with the revision of the last write of this application, which has `step`.
    StaleAfter(String),
}

impl Interception {
    /// Stands for every resource.
    pub const ALL: &str = "all";
}

/// What happens to an intercepted request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It has no effect, and gets the status 500.
    Fails,
    /// It takes effect, but its connection is reset before the response arrives.
    LosesResponse,
    /// It takes effect, and the controller is killed before the response arrives.
    Kills,
    /// It takes effect, but its response is held back.
    IsLate,
}

/// An endpoint of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    /// A member, by its index in `Hosts::members`.
    Member(MemberIndex),
    /// All clients.
    Clients,
}

/// A member or a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultTarget {
    /// The member with this index.
    Member(MemberIndex),
    /// A link from one end to another.
    Link(End, End),
}

/// The class of messages that a link fault affects.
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

/// How long the sender of a dropped snapshot waits for the response: etcd's `--raft-read-timeout`.
pub const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);

/// A change of the network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NetworkFault {
    /// Blocks one class of messages on one link, in one direction. A `partition` statement does
    /// this to each link between its sides. The variant's name enters the trace hash.
    Cut {
        /// The sender.
        from: End,
        /// The receiver.
        to: End,
        /// The messages that are blocked.
        class: MessageClass,
    },
    /// Unblocks one link, in one direction.
    Heal {
        /// The sender.
        from: End,
        /// The receiver.
        to: End,
    },
    /// Unblocks all links, and restores the run's default link quality.
    HealAll,
    /// The connections between two ends are reset.
    Reset {
        /// One end of the connections.
        from: End,
        /// The other end.
        to: End,
    },
    /// Drops the connections between two ends without notifying one of them.
    HalfOpen {
        /// The end that is not notified.
        from: End,
        /// The end that sees the connections close.
        to: End,
    },
    /// A link's quality from now on.
    Quality {
        /// The sender.
        from: End,
        /// The receiver.
        to: End,
        /// The new quality.
        quality: LinkQuality,
    },
}

/// A change of one member's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// Syncs take this long.
    SyncLatency(OperationTime),
    /// Limits reads and writes, in bytes per second.
    Bandwidth(u64),
    /// Limits the write requests of syncs, per second.
    Iops(u64),
    /// The device hangs: no operation completes until `Recover`.
    Hang,
    /// The next sync fails with an input/output error.
    SyncError,
    /// The next write fails with an input/output error.
    WriteError,
    /// Writes fail for lack of space until `Recover`.
    Full,
    /// The file system is mounted read-only: writes, syncs and opens for writing fail until a power
    /// loss or `Recover`.
    ReadOnly,
    /// Replaces the disk with a copy that lacks some files. No process may have it open.
    Lose(Missing),
    /// Replaces the disk with a copy whose database or snapshot is damaged. No process may have it
    /// open.
    FileDamage(FileDamage),
    /// Tears the newest log segment's unsynced or last record at a 512-byte boundary.
    TearLogTail,
    /// A byte in the middle of the log is flipped.
    CorruptLogMiddle,
    /// The next read fails with an input/output error.
    ReadError,
    /// Flips a bit in a record's payload, in any log segment. The record's checksum detects it.
    Rot,
    /// The next write is lost at the next power loss, even if it was synced.
    LostWrite,
    /// Like `LostWrite`, but the data lands in another sector of the file.
    MisdirectedWrite,
    /// File syncs succeed but make nothing durable, until `Recover`.
    SyncsLie,
    /// Directory syncs succeed but make no entry durable, until `Recover`.
    NamesLie,
    /// Saves the disk's current content for `RollBack`.
    Remember,
    /// Restores the content saved by `Remember`. No process may have the disk open.
    RollBack,
    /// Ends hangs, added latency, limits, faked syncs, lack of space and the read-only mode. It
    /// also disarms a pending `SyncError`, `WriteError` or `ReadError`.
    Recover,
}

impl DiskFault {
    /// Whether the fault loses synced data, now or later.
    pub fn loses_synced_data(&self) -> bool {
        matches!(
            self,
            DiskFault::Lose(_)
                | DiskFault::FileDamage(_)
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

/// Which files a copy of a member's disk lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// The oldest segment of the log.
    FirstSegment,
    /// The newest segment of the log.
    LastSegment,
    /// All segments of the log.
    Log,
}

impl Missing {
    /// Reduces a sorted list of all segments to the missing ones.
    pub fn retain_in<T>(self, segments: &mut Vec<T>) {
        match self {
            Missing::FirstSegment => segments.truncate(1),
            Missing::LastSegment => drop(segments.drain(..segments.len().saturating_sub(1))),
            Missing::Log => {}
        }
    }
}

/// Damage to the database or a snapshot file. No process may have the file open, except for
/// `RotValue` in a world with `Capability::Internals`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileDamage {
    /// Flips a bit in the newest value of some key. detcd has a checksum for it, and etcd has none.
    RotValue,
    /// Like `RotValue`, but also erases detcd's checksum, as if the member had written that value.
    WrongValue,
    /// Flips a bit in the newest meta page, which has a checksum.
    RotMeta,
    /// Flips a bit in the newest `.snap` file, which has a checksum.
    RotSnapshot,
    /// Fills the database with zeros.
    ZeroDatabase,
    /// Removes the database.
    LoseDatabase,
    /// Removes the newest `.snap` file.
    LoseSnapshot,
}

/// An event at which a process can be killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashTrigger {
    /// A write to a file.
    Write,
    /// A sync of a file or a directory.
    Sync,
    /// A metadata change: a file is created, renamed, removed or truncated.
    Name,
    /// A write, a sync or a metadata change.
    Disk,
    /// A raft message of this class is sent.
    Send(MessageClass),
    /// A thread stalls. `Side::After` is the end of the stall, before the thread goes on.
    Stall,
}

impl CrashTrigger {
    /// The capability that a world needs to detect this event.
    pub fn capability(self) -> Capability {
        match self {
            Self::Write | Self::Sync | Self::Name | Self::Disk => Capability::CrashPoints,
            Self::Send(_) => Capability::MessageClasses,
            Self::Stall => Capability::Stalls,
        }
    }

    /// Whether the event is a disk operation. Exactly those events need `CrashPoints`.
    pub fn is_on_disk(self) -> bool {
        self.capability() == Capability::CrashPoints
    }
}

/// A pending kill, triggered by an event in the process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct CrashPoint {
    /// Before, within or after the event.
    pub side: Side,
    /// The triggering event.
    pub occasion: CrashTrigger,
    /// The nth occurrence from now, starting at 1.
    pub count: u32,
    /// Whether the host also loses power.
    pub power: bool,
    /// If set, the power loss keeps all directory entries and no unsynced data. Otherwise a random
    /// part of each survives.
    pub names_only: bool,
    /// Delay after which the member is restarted with the same flags.
    pub back: Option<Duration>,
}

/// This text enters trace hashes, which must stay the same for existing plans. It therefore
/// mentions `names_only` only if that is set.
impl std::fmt::Debug for CrashPoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut fields = f.debug_struct("CrashPoint");
        fields.field("side", &self.side).field("occasion", &self.occasion);
        fields.field("count", &self.count).field("power", &self.power);
        if self.names_only {
            fields.field("names_only", &true);
        }
        fields.field("back", &self.back).finish()
    }
}

/// How a saved snapshot is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupDamage {
    /// A byte in its middle is flipped.
    Corrupt,
    /// Its second half is missing.
    Truncate,
    /// Its hash is missing, as in a database copied from a member's data directory.
    NoHash,
}
