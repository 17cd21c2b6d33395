//! A host: one machine with a disk and clocks, and the process that runs on it, if one does.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use detcd::config::{CompatVersion, Config};
use detcd::driver::peers::{Attempt, Peers};
use detcd::driver::roles::RoleLog;
use detcd::id::{CallId, ClusterId, MemberId};
use detcd::member::io::PeerHeader;
use detcd::member::{DiskImage, RaftView};
use detcd::message::RaftMessage;
use detcd::report::LogLine;
use detcd::storage::backend::Piece;
use detcd::storage::database::PinId;
use detcd::time::Monotonic;
use detcd_wire::client::ClientSettings;
use detsim_reports::record::{MemberName, OpId};
use rand_chacha::rand_core::RngCore;

use super::clock::Clocks;
use super::connection::ConnRef;
use super::device::Device;
use super::log::HostLog;
use super::machine::Machine;
use super::meter::Meter;
use super::packet::{CarriedDatabase, Event, ProcessRef};
use super::sending::SnapshotPost;
use super::tcp::PeerSide;
use crate::fault::Trap;
use crate::seed::Streams;
use crate::world::Exit;
use crate::world::convert::Shape;
use crate::world::effect_counts::EffectCounts;

/// A machine.
#[derive(Debug)]
pub struct Host {
    /// The member's name.
    pub name: MemberName,
    /// How many processes were started here.
    pub incarnation: u32,
    /// The machine has power.
    pub is_powered: bool,
    /// The process is paused.
    pub is_paused: bool,
    /// Fault effects on the host, excluding its disk.
    pub effect_counts: EffectCounts,
    /// The processor time per step; zero for the default.
    pub step_ns: u64,
    /// The armed trap, which kills the process at a future raft message or disk operation.
    pub trap: Option<Trap>,
    /// The processor is busy until this time.
    pub busy_until: u64,
    /// `Event::Free` is scheduled.
    pub will_be_free: bool,
    /// Events waiting for the processor, in order.
    pub waiting: VecDeque<Event>,
    /// Clocks.
    pub clocks: Clocks,
    /// The disk with its workers.
    pub device: Device,
    /// The process.
    pub process: Option<Process>,
    /// The most recently known identity of a process on this host.
    pub identity: Option<(MemberId, ClusterId)>,
    /// How the last process ended.
    pub exit: Option<Exit>,
    /// What its processes logged.
    pub lines: HostLog,
}

impl Host {
    /// A machine without a process.
    pub fn new(name: MemberName, device: Device) -> Host {
        Host {
            name,
            incarnation: 0,
            is_powered: true,
            is_paused: false,
            effect_counts: EffectCounts::default(),
            step_ns: 0,
            trap: None,
            busy_until: 0,
            will_be_free: false,
            waiting: VecDeque::new(),
            clocks: Clocks::default(),
            device,
            process: None,
            identity: None,
            exit: None,
            lines: HostLog::default(),
        }
    }

    /// Whether a member is running and accepts inputs.
    pub fn has_member(&self) -> bool {
        self.process.as_ref().is_some_and(|it| matches!(it.stage, Stage::Running(_)))
    }

    /// Whether there is a process whose member has not started yet, or has stopped.
    pub fn lacks_member(&self) -> bool {
        self.process.is_some() && !self.has_member()
    }

    /// The random seed of the current process.
    pub fn entropy(&self, streams: &Streams) -> [u8; 32] {
        let mut entropy = [0; 32];
        let name = format!("member/{}/{}", self.name.0, self.incarnation);
        streams.stream(&name).fill_bytes(&mut entropy);
        entropy
    }

    /// Adds a log line.
    pub fn log(&mut self, time: u64, line: LogLine) {
        self.lines.write(time, line);
    }

    /// A reference to the running process, if any. `place` is this host's index.
    pub fn process_ref(&self, place: usize) -> Option<ProcessRef> {
        let incarnation = self.incarnation;
        self.process.as_ref().map(|_| ProcessRef { place, incarnation })
    }
}

/// The lifecycle stage of a process.
pub enum Stage {
    /// The disk has not been read yet.
    Starting(Box<Config>),
    /// The disk is being read. Holds its content and any corruption found in the database.
    Booting(Box<(Config, DiskImage, Vec<String>)>),
    /// The member accepts inputs.
    Running(Box<dyn Machine>),
    /// The member has stopped. The process exits once its disk jobs complete.
    Ending(Exit),
}

/// An inbound peer request that awaits the member's response.
#[derive(Debug)]
pub enum Inbound {
    /// A dial.
    Dial {
        /// The dialer's process.
        dialer: ProcessRef,
        /// The attempt.
        attempt: Attempt,
        /// The dialer's claimed member ID.
        from: MemberId,
    },
    /// A POST.
    Post {
        /// The sender's process.
        sender: ProcessRef,
        /// The sender's number for the POST.
        number: u64,
        /// The sender's claimed member ID.
        from: MemberId,
        /// The message, delivered once the sender is accepted.
        message: RaftMessage,
        /// The database that goes with a snapshot.
        database: Option<CarriedDatabase>,
    },
    /// A snapshot whose database is being written to disk.
    Snapshot {
        /// The sender's process.
        sender: ProcessRef,
        /// The sender's number for the POST.
        number: u64,
    },
    /// A call.
    Call {
        /// The caller's process.
        caller: ProcessRef,
        /// The caller's ID for the call.
        id: CallId,
    },
}

/// A process.
pub struct Process {
    /// The lifecycle stage, which holds the running member.
    pub stage: Stage,
    /// The etcd version whose messages the process uses.
    pub compat: CompatVersion,
    /// What the process has logged of its role.
    pub roles: RoleLog,
    /// The member is ready to serve clients.
    pub is_ready: bool,
    /// Settings of client connections, with `wire=bytes`.
    pub client_settings: Option<ClientSettings>,
    /// A graceful stop was requested.
    pub is_stopping: bool,
    /// The timeout for dialing a peer.
    pub dial_timeout: Duration,
    /// The peer transport with `wire=bytes`.
    pub peer_side: Option<PeerSide>,
    /// The peer transport with typed messages. It also allocates the process's unique numbers.
    pub peers: Peers<ConnRef>,
    /// Inbound peer requests that await a response, by world-assigned ID.
    pub inbound: BTreeMap<CallId, Inbound>,
    /// Snapshots whose databases are being read.
    pub leaving: BTreeMap<PinId, SnapshotPost>,
    /// The chunks read so far for the snapshots in `leaving`.
    pub read: BTreeMap<PinId, Vec<Piece>>,
    /// The member's pending peer calls, with their deadlines.
    pub calls: BTreeMap<CallId, Monotonic>,
    /// The process is killed once its snapshot for this peer has arrived.
    pub fires_trap: Option<MemberId>,
    /// The time and generation of the armed deadline.
    pub armed: Option<(u64, u64)>,
    /// Client requests that arrived before the member was ready.
    pub early: Vec<(OpId, Shape)>,
    /// The number of log entries kept for slow followers.
    pub catchup_entries: u64,
    /// The log is compacted as entries are applied, not only when a snapshot is saved.
    pub cuts_early: bool,
    /// How many snapshots, and how many segments of the log, are kept; 0 for all.
    pub files_max: (u64, u64),
    /// How long a request may wait.
    pub request_timeout: Duration,
    /// Traffic counters.
    pub meter: Meter,
    /// The raft state last recorded.
    pub recorded: Option<RaftView>,
    /// The applied index before which its state is not sampled again.
    pub next_sample: u64,
    /// The identity, once known.
    pub identity: Option<(MemberId, ClusterId)>,
}

impl std::fmt::Debug for Process {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Process").field("identity", &self.identity).finish_non_exhaustive()
    }
}

impl Process {
    /// A process that has read its flags.
    pub fn starting(config: Config) -> Process {
        Process {
            compat: config.compat,
            roles: RoleLog::default(),
            catchup_entries: config.snapshot_catchup_entries,
            cuts_early: config.compat >= CompatVersion::V3_6,
            files_max: (config.max_snapshots as u64, config.max_wals as u64),
            request_timeout: config.request_timeout(),
            dial_timeout: config.dial_timeout(),
            meter: Meter::default(),
            client_settings: None,
            stage: Stage::Starting(Box::new(config)),
            is_ready: false,
            is_stopping: false,
            peer_side: None,
            peers: Peers::default(),
            inbound: BTreeMap::new(),
            leaving: BTreeMap::new(),
            read: BTreeMap::new(),
            calls: BTreeMap::new(),
            fires_trap: None,
            armed: None,
            early: Vec::new(),
            recorded: None,
            next_sample: 0,
            identity: None,
        }
    }

    /// The state machine, while it is running.
    pub fn machine(&mut self) -> Option<&mut Box<dyn Machine>> {
        match &mut self.stage {
            Stage::Starting(_) | Stage::Booting(_) | Stage::Ending(_) => None,
            Stage::Running(machine) => Some(machine),
        }
    }

    /// The peer header to send to `to`, once the member knows its identity.
    pub fn header_to(&mut self, to: Option<MemberId>) -> Option<PeerHeader> {
        self.machine().and_then(|machine| machine.peer_header(to))
    }
}
