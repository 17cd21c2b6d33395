//! What a scenario runs in: a world starts and breaks members, carries client operations, and moves
//! time. The loop world simulates; the process world drives real processes on loopback.

pub mod backup;
pub mod convert;
pub mod effect_counts;
pub mod loop_world;
pub mod process;

use std::fmt;
use std::time::Duration;

use detsim_reports::record::{
    Call, ClientId, FaultKind, Imported, Internals, MemberName, OpId, Outcome, Time,
};
use thiserror::Error;

use crate::fault::{BackupDamage, ClockFault, DiskFault, LinkQuality, NetworkFault, Trap};
use crate::language::ast::Statement;
use crate::seed::RandomSource;
use effect_counts::{EffectCounts, Subject};

/// A world cannot do what a scenario asks.
#[derive(Debug, Error)]
pub enum WorldError {
    /// The world has no means for it: the scenario is skipped there, with this reason.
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

/// Something that a world's servers are known to do wrong, which hides what else they may do wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownDefect {
    /// How runs get past it.
    pub bypass: Bypass,
    /// What is wrong, and where that is written down.
    pub what: &'static str,
}

/// How runs get past a known defect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bypass {
    /// Workloads do not cause it, whose parameter `avoid` says so.
    Avoid(&'static str),
    /// Such a finding does not make a run fail in which there was such a fault.
    Allow {
        /// As the language names findings.
        finding: &'static str,
        /// What it takes.
        after: FaultKind,
    },
    /// Members may end by themselves where this is their last word.
    Exit(&'static str),
}

/// How to start a member: etcd's flags by name, `name` and URLs included.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Launch {
    /// Flag name without dashes, and its value, in order.
    pub flags: Vec<(String, String)>,
    /// Start on an empty disk, whatever was there.
    pub wipe: bool,
}

impl Launch {
    /// The value of a flag.
    pub fn flag(&self, name: &str) -> Option<&str> {
        self.flags.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

/// What is told of a saved snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupStatus {
    /// Of all rows.
    pub hash: u32,
    /// The last revision that has a row.
    pub revision: i64,
    /// Keys that exist; before 3.6, rows of all buckets.
    pub keys: u64,
    /// Of the database in it.
    pub size_bytes: u64,
}

impl fmt::Display for BackupStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let BackupStatus { hash, revision, keys, size_bytes } = self;
        write!(f, "hash {hash:x}, revision {revision}, {keys} keys, {size_bytes} bytes")
    }
}

/// How a data directory is made from a saved snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restore {
    /// The snapshot.
    pub from: String,
    /// On an empty disk, whatever was there.
    pub wipe: bool,
    /// Flags of `etcdutl snapshot restore` by name, in order; switches have no value.
    pub flags: Vec<(String, String)>,
}

impl Restore {
    /// The value of a flag.
    pub fn flag(&self, name: &str) -> Option<&str> {
        self.flags.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// By how much revisions are raised.
    pub fn bumped(&self) -> u64 {
        self.flag("bump-revision").and_then(|by| by.parse().ok()).unwrap_or(0)
    }
}

/// How a member's process ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    /// The process's exit code; 137 when it was killed.
    pub code: i32,
    /// The `error` field or message of the fatal log line, or why it was ended.
    pub reason: String,
}

/// Something that happened while time moved.
#[derive(Clone, Debug, PartialEq)]
pub enum WorldEvent {
    /// A client operation ended.
    Completed {
        /// Which.
        op: OpId,
        /// How.
        outcome: Outcome,
    },
    /// A message arrived on an open watch.
    Watched {
        /// The operation that opened it.
        op: OpId,
        /// The message.
        message: detsim_reports::record::WatchMessage,
    },
    /// A member's process ended by itself.
    Exited {
        /// Its place.
        member: usize,
        /// How.
        exit: Exit,
    },
    /// A member's process was killed, or its power cut, at the moment that `World::trap` had named.
    Trapped {
        /// Its place.
        member: usize,
    },
    /// A data directory was made from a snapshot, or could not be.
    Restored {
        /// Whose.
        member: usize,
        /// What the tool said when it failed.
        result: Result<(), Exit>,
    },
    /// Time reached what was asked for.
    Reached,
}

/// What can be known of a member from outside: its process and its Status answer, or, in a
/// simulated world, the same facts read directly.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberStatus {
    /// Its process runs.
    pub running: bool,
    /// It serves clients, and was not asked to stop.
    pub ready: bool,
    /// Whom it thinks leader, if anyone: a member's place.
    pub leader: Option<usize>,
    /// Its raft term.
    pub term: u64,
    /// Its applied index.
    pub applied: u64,
    /// Its store's revision.
    pub revision: i64,
    /// How its last process ended, if it did.
    pub exit: Option<Exit>,
    /// Who its process is in the cluster, or its last one was; where that can be told.
    pub identity: Option<u64>,
}

/// A world.
pub trait World {
    /// `loop` or `process`.
    fn name(&self) -> &'static str;
    /// Time since the run began; virtual in simulated worlds.
    fn now(&self) -> Time;
    /// Why no run here can do what a statement says, whatever happens before; as a verb phrase.
    fn cannot_express(&self, _statement: &Statement) -> Option<&'static str> {
        None
    }
    /// The members of the run by place; grows with `add_member`.
    fn members(&self) -> &[MemberName];
    /// Where peers reach the member of this place; places that are not taken yet included.
    fn peer_url(&self, member: usize) -> String {
        format!("http://10.0.0.{}:2380", member + 1)
    }
    /// Where clients reach the member of this place.
    fn client_url(&self, member: usize) -> String {
        format!("http://10.0.0.{}:2379", member + 1)
    }
    /// What workloads avoid here unless a script says otherwise.
    fn known_defects(&self) -> Vec<KnownDefect> {
        Vec::new()
    }
    /// Makes room for a member: a host with an empty disk. Returns its place.
    fn add_member(&mut self, name: &MemberName) -> Result<usize, WorldError>;
    /// Starts a member's process.
    fn start(&mut self, member: usize, launch: &Launch) -> Result<(), WorldError>;
    /// Kills processes at once; what they wrote to the operating system stays.
    fn kill(&mut self, member: usize) -> Result<(), WorldError>;
    /// Cuts the power of members at the same moment: unsynced writes may be lost.
    fn power_loss(&mut self, members: &[usize]) -> Result<(), WorldError>;
    /// Asks a member to stop gracefully.
    fn stop(&mut self, member: usize) -> Result<(), WorldError>;
    /// Freezes a process.
    fn pause(&mut self, member: usize) -> Result<(), WorldError>;
    /// Lets it go on.
    fn resume(&mut self, member: usize) -> Result<(), WorldError>;
    /// Changes the network.
    fn network(&mut self, fault: &NetworkFault) -> Result<(), WorldError>;
    /// The quality of a link between members when nothing is wrong.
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
    /// Puts what is on one host's disk on another's. No process has either open.
    fn copy_disk(&mut self, from: usize, to: usize) -> Result<(), WorldError>;
    /// Changes a member's disk.
    fn disk(&mut self, member: usize, fault: &DiskFault) -> Result<(), WorldError>;
    /// Changes a member's clocks.
    fn clock(&mut self, member: usize, fault: ClockFault) -> Result<(), WorldError>;
    /// Kills a member's process at a moment that is still to come, once; `None` forgets it.
    fn trap(&mut self, _member: usize, trap: Option<Trap>) -> Result<(), WorldError> {
        let what = "kill a process at a chosen moment".to_owned();
        match trap {
            None => Ok(()),
            Some(_) => Err(WorldError::Unsupported { world: self.name(), what }),
        }
    }
    /// How many operations have changed what is on a member's disk, or made it durable; where that
    /// is known.
    fn disk_changes(&self, _member: usize) -> Option<u64> {
        None
    }
    /// When a member's disk has done what it was asked for; where that is known.
    fn disk_busy_until(&self, _member: usize) -> Option<Time> {
        None
    }
    /// What faults have done to a member or a link until now; nothing where that is not counted.
    fn effect_counts(&self, _subject: Subject) -> EffectCounts {
        EffectCounts::default()
    }
    /// How long each step of a member takes its processor; zero for what is usual.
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
    /// Begins to make a data directory from a saved snapshot on the host of a member that does not
    /// run. Ends with `WorldEvent::Restored`, or `Trapped`.
    fn restore(&mut self, _member: usize, _restore: &Restore) -> Result<(), WorldError> {
        let what = "restore a snapshot".to_owned();
        Err(WorldError::Unsupported { world: self.name(), what })
    }
    /// Begins to rewrite the database in a data directory of a member that does not run. Ends with
    /// `WorldEvent::Restored`, or `Trapped`.
    fn defragment_offline(&mut self, _member: usize, _data_dir: &str) -> Result<(), WorldError> {
        let what = "defragment the database of a member that does not run".to_owned();
        Err(WorldError::Unsupported { world: self.name(), what })
    }
    /// Takes a snapshot that was saved elsewhere, as a client's: what it holds, and its size.
    fn import(&mut self, _backup: &str, _file: &str) -> Result<(Imported, u64), WorldError> {
        let what = "take a snapshot from elsewhere".to_owned();
        Err(WorldError::Unsupported { world: self.name(), what })
    }
    /// What is told of a saved snapshot; or how the tool ends that cannot read it.
    fn backup_status(&mut self, _backup: &str) -> Result<Result<BackupStatus, Exit>, WorldError> {
        let what = "look at a snapshot".to_owned();
        Err(WorldError::Unsupported { world: self.name(), what })
    }
    /// Damages a saved snapshot.
    fn spoil(&mut self, _backup: &str, _damage: BackupDamage) -> Result<(), WorldError> {
        let what = "damage a snapshot".to_owned();
        Err(WorldError::Unsupported { world: self.name(), what })
    }
    /// From its next start on, a member belongs to another of the run's clusters: 0 is the first,
    /// others began from snapshots.
    fn enter(&mut self, _member: usize, _era: usize) {}
    /// What is known of a member.
    fn status(&mut self, member: usize) -> MemberStatus;
    /// Whether a line with this text is in the member's log since its last start: in the message
    /// or in a field.
    fn log_contains(&mut self, member: usize, text: &str) -> bool;
    /// From now on all clients are known by this token.
    fn log_in(&mut self, _token: &str) {}
    /// From now on, chance decides otherwise here: of other numbers than before, for these kinds.
    fn branch(&mut self, _number: u64, _kinds: &[RandomSource]) {}
    /// Sends a client operation; it ends with `WorldEvent::Completed`. A watch stays open until
    /// `close`, and completes with its end.
    fn invoke(&mut self, op: OpId, client: ClientId, member: usize, call: &Call, timeout: Duration);
    /// Ends a watch.
    fn close(&mut self, op: OpId);
    /// Moves time until something happens, but not past `until`.
    fn advance(&mut self, until: Time) -> WorldEvent;
    /// Hash of every input and output of every member, every message and every disk operation with
    /// its content, so far; `None` in worlds whose runs do not repeat.
    fn trace_hash(&self) -> Option<u64> {
        None
    }
    /// Keeps, from now on, what goes into the trace hash as lines for a reader.
    fn keep_trace(&mut self) {}
    /// The lines kept, one for each event.
    fn trace(&self) -> Vec<String> {
        Vec::new()
    }
    /// Hands over what was seen from inside so far, and the members' states as they are now; empty
    /// where nothing can be seen.
    fn internals(&mut self) -> Internals {
        Internals::default()
    }
}
