//! The environment in which a scenario runs. A world starts members, injects faults, carries client
//! operations and advances time. The loop world is simulated; the process world drives real
//! processes on loopback.

pub mod backup;
pub mod loop_world;
pub mod process;

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use detsim_reports::record::{
    Call, ClientId, Evidence, FaultKind, Imported, Internals, MemberName, OpId, Outcome, Time,
};
use thiserror::Error;

use crate::fault::{
    BackupDamage, ClockFault, DiskFault, EffectCounts, LinkQuality, NetworkFault, Subject, Trap,
};
use crate::language::ast::Statement;
use crate::seed::RandomSource;

/// A world cannot do what a scenario asks.
#[derive(Debug, Error)]
pub enum WorldError {
    /// The world does not support the action, so the scenario is skipped with this reason.
    #[error("the {world} world cannot {what}")]
    Unsupported {
        /// The world's name.
        world: &'static str,
        /// What was asked, as a verb phrase.
        what: String,
    },
    /// The harness itself failed.
    #[error("{0}")]
    Harness(String),
}

/// A known bug in a world's servers that would mask other bugs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownDefect {
    /// How runs work around the bug.
    pub bypass: Bypass,
    /// A description of the bug, with a reference.
    pub what: &'static str,
}

/// How runs work around a known defect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bypass {
    /// Workloads avoid triggering it, through this value of their `avoid` parameter.
    Avoid(&'static str),
    /// The finding is tolerated in runs in which the fault occurred.
    Allow {
        /// The finding's name in the scenario language.
        finding: &'static str,
        /// The fault that triggers the defect.
        after: FaultKind,
    },
    /// Members may exit with this message.
    Exit(&'static str),
}

/// How to start a member: etcd's flags by name, `name` and URLs included.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Launch {
    /// Flag name without dashes, and its value, in order.
    pub flags: Vec<(String, String)>,
    /// Wipe the disk before starting.
    pub wipe: bool,
}

impl Launch {
    /// The value of a flag.
    pub fn flag(&self, name: &str) -> Option<&str> {
        self.flags.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

/// The `snapshot status` of a saved snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupStatus {
    /// The hash of all rows.
    pub hash: u32,
    /// The last revision that has a row.
    pub revision: i64,
    /// The number of live keys; before 3.6, of rows in all buckets.
    pub keys: u64,
    /// The size of the database.
    pub size_bytes: u64,
}

impl fmt::Display for BackupStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let BackupStatus { hash, revision, keys, size_bytes } = self;
        write!(f, "hash {hash:x}, revision {revision}, {keys} keys, {size_bytes} bytes")
    }
}

/// How to restore a data directory from a saved snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restore {
    /// The snapshot.
    pub from: String,
    /// Wipe the disk before restoring.
    pub wipe: bool,
    /// Flags of `etcdutl snapshot restore` by name, in order; switches have no value.
    pub flags: Vec<(String, String)>,
}

impl Restore {
    /// The value of a flag.
    pub fn flag(&self, name: &str) -> Option<&str> {
        self.flags.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// The value of `bump-revision`, or 0.
    pub fn bumped(&self) -> u64 {
        self.flag("bump-revision").and_then(|by| by.parse().ok()).unwrap_or(0)
    }
}

/// How a member's process ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    /// The process's exit code; 137 when it was killed.
    pub code: i32,
    /// The `error` field or message of the fatal log line, or why the process was killed.
    pub reason: String,
}

/// An event returned by `World::advance`.
#[derive(Clone, Debug, PartialEq)]
pub enum WorldEvent {
    /// A client operation completed.
    Completed {
        /// The operation.
        op: OpId,
        /// Its outcome.
        outcome: Outcome,
    },
    /// A message arrived on an open watch.
    Watched {
        /// The operation that opened it.
        op: OpId,
        /// The message.
        message: detsim_reports::record::WatchMessage,
    },
    /// A member's process exited.
    Exited {
        /// The member's index.
        member: usize,
        /// The exit status.
        exit: Exit,
    },
    /// A trap set by `World::trap` killed a member's process or cut its power.
    Trapped {
        /// The member's index.
        member: usize,
    },
    /// A restore or an offline defragmentation finished.
    Restored {
        /// The member's index.
        member: usize,
        /// The tool's exit status, if it failed.
        result: Result<(), Exit>,
    },
    /// The requested time was reached.
    Reached,
}

/// A member's externally visible state: its process and its Status response. A simulated world
/// reads the same facts directly.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberStatus {
    /// Its process runs.
    pub running: bool,
    /// It serves clients, and was not asked to stop.
    pub ready: bool,
    /// The index of the member that it considers the leader, if any.
    pub leader: Option<usize>,
    /// Its raft term.
    pub term: u64,
    /// Its applied index.
    pub applied: u64,
    /// Its store's revision.
    pub revision: i64,
    /// How its last process ended, if it did.
    pub exit: Option<Exit>,
    /// The member ID of its current or last process, if known.
    pub identity: Option<u64>,
}

/// The address of a member's simulated host, from `10.0.0.1` on.
pub fn host_address(member: usize) -> IpAddr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 0, 1).to_bits() + member as u32).into()
}

/// The environment in which a scenario runs.
pub trait World {
    /// `loop` or `process`.
    fn name(&self) -> &'static str;
    /// Time since the run began; virtual in simulated worlds.
    fn now(&self) -> Time;
    /// Why this world can never execute a statement, as a verb phrase; `None` if it can.
    fn cannot_express(&self, _statement: &Statement) -> Option<&'static str> {
        None
    }
    /// The members of the run by index; grows with `add_member`.
    fn members(&self) -> &[MemberName];
    /// A member's peer URL. Also valid for members that have not been added yet.
    fn peer_url(&self, member: usize) -> String {
        format!("http://{}:2380", host_address(member))
    }
    /// A member's client URL.
    fn client_url(&self, member: usize) -> String {
        format!("http://{}:2379", host_address(member))
    }
    /// The known server defects that runs work around, unless a script says otherwise.
    fn known_defects(&self) -> Vec<KnownDefect> {
        Vec::new()
    }
    /// Adds a host with an empty disk for a member. Returns the member's index.
    fn add_member(&mut self, name: &MemberName) -> Result<usize, WorldError>;
    /// Starts a member's process.
    fn start(&mut self, member: usize, launch: &Launch) -> Result<(), WorldError>;
    /// Kills a member's process. Writes that reached the operating system survive.
    fn kill(&mut self, member: usize) -> Result<(), WorldError>;
    /// Cuts the power of members at the same moment: unsynced writes may be lost.
    fn power_loss(&mut self, members: &[usize]) -> Result<(), WorldError>;
    /// Asks a member to stop gracefully.
    fn stop(&mut self, member: usize) -> Result<(), WorldError>;
    /// Pauses a process.
    fn pause(&mut self, member: usize) -> Result<(), WorldError>;
    /// Resumes a paused process.
    fn resume(&mut self, member: usize) -> Result<(), WorldError>;
    /// Applies a network fault.
    fn network(&mut self, fault: &NetworkFault) -> Result<(), WorldError>;
    /// Makes a host name, in lower case, resolve to an address from now on, or to none.
    fn set_address(&mut self, _name: &str, _address: Option<IpAddr>) -> Result<(), WorldError> {
        let what = "change what a name resolves to".to_owned();
        Err(WorldError::Unsupported { world: self.name(), what })
    }
    /// The quality of a healthy link between members.
    fn link_quality(&self) -> LinkQuality {
        LinkQuality {
            latency: (Duration::from_micros(200), Duration::from_millis(1)),
            loss_per_10k: 0,
            duplicate_per_10k: 0,
            reorder_per_10k: 0,
            tail_per_10k: 0,
            bandwidth: 0,
        }
    }
    /// Copies one host's disk to another's. Neither host may be running a process.
    fn copy_disk(&mut self, from: usize, to: usize) -> Result<(), WorldError>;
    /// Applies a disk fault to a member.
    fn disk(&mut self, member: usize, fault: &DiskFault) -> Result<(), WorldError>;
    /// Applies a clock fault to a member.
    fn clock(&mut self, member: usize, fault: ClockFault) -> Result<(), WorldError>;
    /// Arms a one-shot trap that kills a member at a future crash point; `None` clears it.
    fn trap(&mut self, _member: usize, trap: Option<Trap>) -> Result<(), WorldError> {
        let what = "kill a process at a chosen moment".to_owned();
        match trap {
            None => Ok(()),
            Some(_) => Err(WorldError::Unsupported { world: self.name(), what }),
        }
    }
    /// The number of writes, syncs and metadata operations on a member's disk, if known.
    fn disk_changes(&self, _member: usize) -> Option<u64> {
        None
    }
    /// The errors that were injected into a member's disk and have not occurred yet.
    fn pending_disk_errors(&self, _member: usize) -> Vec<DiskFault> {
        Vec::new()
    }
    /// When a member's disk completes all queued operations, if known.
    fn disk_busy_until(&self, _member: usize) -> Option<Time> {
        None
    }
    /// The fault effects on a member or link so far; zero for effects that are not counted.
    fn effect_counts(&self, _subject: Subject) -> EffectCounts {
        EffectCounts::default()
    }
    /// Sets a member's processor time per step; zero restores the default.
    fn processor(&mut self, _member: usize, step: Duration) -> Result<(), WorldError> {
        let what = "slow a processor down".to_owned();
        match step.is_zero() {
            true => Ok(()),
            false => Err(WorldError::Unsupported { world: self.name(), what }),
        }
    }
    /// Whether clients can save snapshots here.
    fn can_save(&self) -> Result<(), WorldError> {
        let what = "save a snapshot".to_owned();
        Err(WorldError::Unsupported { world: self.name(), what })
    }
    /// Starts restoring a stopped member's data directory from a saved snapshot. Completes with
    /// `WorldEvent::Restored` or `Trapped`.
    fn restore(&mut self, _member: usize, _restore: &Restore) -> Result<(), WorldError> {
        let what = "restore a snapshot".to_owned();
        Err(WorldError::Unsupported { world: self.name(), what })
    }
    /// Starts defragmenting a stopped member's database. Completes with `WorldEvent::Restored` or
    /// `Trapped`.
    fn defragment_offline(&mut self, _member: usize, _data_dir: &str) -> Result<(), WorldError> {
        let what = "defragment the database of a member that does not run".to_owned();
        Err(WorldError::Unsupported { world: self.name(), what })
    }
    /// Imports an external snapshot as if a client had saved it. Returns its content and size.
    fn import(&mut self, _backup: &str, _file: &str) -> Result<(Imported, u64), WorldError> {
        let what = "import a snapshot".to_owned();
        Err(WorldError::Unsupported { world: self.name(), what })
    }
    /// The status of a saved snapshot, or the tool's exit status if it cannot read the file.
    fn backup_status(&mut self, _backup: &str) -> Result<Result<BackupStatus, Exit>, WorldError> {
        let what = "inspect a snapshot".to_owned();
        Err(WorldError::Unsupported { world: self.name(), what })
    }
    /// Damages a saved snapshot.
    fn corrupt_backup(&mut self, _backup: &str, _damage: BackupDamage) -> Result<(), WorldError> {
        let what = "damage a snapshot".to_owned();
        Err(WorldError::Unsupported { world: self.name(), what })
    }
    /// Assigns a member to another of the run's clusters from its next start. Era 0 is the first
    /// cluster; the others are restored from snapshots.
    fn enter(&mut self, _member: usize, _era: usize) {}
    /// A member's status.
    fn status(&mut self, member: usize) -> MemberStatus;
    /// Whether a line with this text is in the member's log since its last start: in the message
    /// or in a field.
    fn log_contains(&mut self, member: usize, text: &str) -> bool;
    /// Makes all clients authenticate with this token from now on.
    fn log_in(&mut self, _token: &str) {}
    /// Reseeds the given sources of randomness for the branch with this number.
    fn branch(&mut self, _number: u64, _kinds: &[RandomSource]) {}
    /// Sends a client operation, which ends with `WorldEvent::Completed`. A watch stays open until
    /// `close`, and completes when it ends.
    fn invoke(&mut self, op: OpId, client: ClientId, member: usize, call: &Call, timeout: Duration);
    /// Closes a watch.
    fn close(&mut self, op: OpId);
    /// Advances time to the next event, but not past `until`.
    fn advance(&mut self, until: Time) -> WorldEvent;
    /// The hash of all member inputs and outputs, messages and disk operations so far, with their
    /// contents; `None` in nondeterministic worlds.
    fn trace_hash(&self) -> Option<u64> {
        None
    }
    /// Starts recording the hashed events as human-readable lines.
    fn keep_trace(&mut self) {}
    /// The lines kept, one for each event.
    fn trace(&self) -> Vec<String> {
        Vec::new()
    }
    /// Takes the internals recorded so far, with the members' current states. Empty in worlds
    /// without white-box access.
    fn internals(&mut self) -> Internals {
        Internals::default()
    }
    /// Frees the members' memory, for the checkers to use. The world must not advance afterwards.
    fn free_members(&mut self) {}
    /// Takes what the members left: their logs and, of real servers, versions and files. The world
    /// must not advance afterwards.
    fn evidence(&mut self) -> Evidence {
        Evidence::default()
    }
}
