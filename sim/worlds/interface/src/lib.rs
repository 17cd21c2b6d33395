//! The environment in which a scenario runs. A world starts members, injects faults, carries client
//! operations and advances time. The loop world is simulated; the process world drives real
//! processes on loopback.
//!
//! A world has [`Hosts`], [`Faults`] and [`Clients`], and may have [`Backups`] and be a
//! [`Simulation`]. A script that needs more than its world's capabilities is skipped before it
//! starts.
//!
//! Long because it is the whole contract between the runner and a world.

pub mod interner;
pub mod keys;
pub mod options;
pub mod sidecars;
pub mod tls;

use std::borrow::Cow;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use detsim_kernel::seed::RandomSource;
use detsim_language::apps::CERTIFICATES;
use detsim_language::ast::{Action, Origin};
use detsim_language::capability::{Capabilities, Capability};
use detsim_language::fault::{
    BackupDamage, DiskFault, EffectCounts, Fault, FaultTarget, LinkQuality, Stall,
};
use detsim_language::flags;
use detsim_record::{
    Call, Claim, Evidence, History, HostUsage, Imported, Internals, MemberIndex, MemberName,
    NemesisEvent, OpId, Outcome, Release, Time,
};
use detsim_settings::{Config, Flags, value_of};
use detsim_spec::defects::{self, Defect};
use thiserror::Error;

use self::sidecars::{Database, Sidecars};

/// A world cannot do what a scenario asks.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum WorldError {
    /// The world does not support the action. The run is skipped, or ends early if it has already
    /// begun.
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

/// An application's program, with the variables of its command replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Program {
    /// The executable's path, as the command names it.
    pub name: String,
    /// Its arguments.
    pub arguments: Vec<String>,
    /// The variables that the command sets.
    pub environment: Vec<(String, String)>,
    /// The files on the real machine that the program reads.
    pub files: Vec<String>,
    /// Generated files that the program reads, each as its absolute path and its text. Only a
    /// simulated world provides them.
    pub texts: Vec<(String, String)>,
    /// The placeholders to replace in the program's files, each with its value.
    pub placeholders: Vec<(String, String)>,
    /// The member on whose host it runs, if it is a sidecar.
    pub on: Option<MemberIndex>,
    /// How many processors it sees in a simulated world, if its statement says so.
    pub cpus: Option<u32>,
    /// Its part in the test of a Kubernetes controller, if a simulated world must support that.
    pub kubernetes: Option<KubernetesPart>,
}

/// What a program does in the test of a Kubernetes controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KubernetesPart {
    /// It is a controller, and gets a certificate for its webhooks. The world relays its connections to
    /// [`KubernetesPart::RELAY_PORT`], and adds this token to its requests.
    Controller {
        /// The bearer token.
        token: String,
    },
    /// It applies manifests, whose webhooks the world points at a controller.
    Step {
        /// The controller's address.
        webhooks: String,
    },
}

impl KubernetesPart {
    /// The port on which the API server listens.
    pub const API_PORT: u16 = 6443;
    /// The port of the API server's host at which a controller finds it without TLS.
    pub const RELAY_PORT: u16 = 6080;
}

impl Program {
    /// Returns the program with `${certificates}` replaced by this directory.
    #[must_use]
    pub fn with_certificates(&self, directory: &str) -> Program {
        let mut program = self.clone();
        let values = program.environment.iter_mut().map(|(_, value)| value);
        for text in program.arguments.iter_mut().chain(values) {
            *text = text.replace(CERTIFICATES, directory);
        }
        program
    }
}

/// How to start a member: etcd's flags by name, `name` and URLs included.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Launch {
    /// Flag name without dashes, and its value, in order.
    pub flags: Vec<(String, String)>,
    /// Wipe the disk before starting.
    pub wipe: bool,
    /// The settings that the server ends up with, as flags. `None` if they equal `flags`, because
    /// no variable, configuration file or default of etcd contributes.
    pub effective: Option<Flags>,
    /// The path of a configuration file that detsim cannot read, so that `effective` lacks it.
    pub unread_file: Option<String>,
    /// Whether flags are renamed to match the server's release: `option translate-flags`.
    pub is_translated: bool,
    /// The application that runs instead of a server. `flags` is then empty.
    pub program: Option<Box<Program>>,
}

impl Launch {
    /// The server's environment variables, which a script writes among its flags.
    pub fn variables(&self) -> impl Iterator<Item = &(String, String)> {
        self.flags.iter().filter(|(name, _)| flags::is_variable(name))
    }

    /// The server's settings as flags, wherever they come from.
    pub fn settings(&self) -> &[(String, String)] {
        self.effective.as_ref().unwrap_or(&self.flags)
    }

    /// The server's typed settings. A malformed one has its default, since the server then exits.
    pub fn config(&self) -> Config {
        Config::of_readable(self.settings())
    }

    /// The value of a setting.
    pub fn flag(&self, name: &str) -> Option<&str> {
        value_of(self.settings(), name)
    }
}

/// The `snapshot status` of a saved snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupStatus {
    /// The hash of all rows of the bbolt database.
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
        value_of(&self.flags, name)
    }

    /// The value of `bump-revision`, or 0 if it is not given. The scenario's parser accepts only a
    /// count there.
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

/// Identifies an application's call, until the runner has given it an [`OpId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallId(pub u64);

/// Something that an application has done. The runner records it at the time at which
/// [`World::advance`] returns it, so a request must not have reached its member before then.
#[derive(Clone, Debug, PartialEq)]
pub enum AppEvent {
    /// The application has printed its first panic, with this message.
    Panicked(String),
    /// The application has sent a request to the member or the application on this host.
    Invoked(CallId, MemberIndex, Call),
    /// A call has ended with this outcome.
    Completed(CallId, Outcome),
    /// A watch has received a message.
    Watched(CallId, detsim_record::WatchMessage),
    /// Some of the application's calls cannot be recorded, for this reason: `it uses TLS`.
    Unread(String),
    /// The application has connected to another application, on this host.
    Dialed(MemberIndex),
    /// A connection to the application on this host cannot be decoded.
    UnreadCallee(MemberIndex),
    /// The sandbox has refused an operation that Linux would have allowed: `open a raw socket`.
    Refused(String),
    /// A process has ended after such a refusal. This line of its output best says why.
    LastWords(String),
    /// An interception has taken effect on a request of the application. The text is the request's verb
    /// and object.
    Intercepted(detsim_language::fault::Interception, String),
    /// The application has printed a claim, no earlier than this time.
    Claimed(Time, Claim),
    /// The application does something that ends the run with an error: `floods its output`.
    Misbehaved(String),
    /// The application runs a command such as `systemctl stop etcd`, and waits for
    /// `Sidecars::answer`.
    Commanded(CallId, String),
    /// A sidecar has ended. These are the programs that it executed.
    Executed(Vec<detsim_record::ScriptCommand>),
    /// A database file has appeared at this path on the application's disk.
    Stored(String, Box<Database>),
}

/// An event returned by [`World::advance`].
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
        /// The operation that opened the watch.
        op: OpId,
        /// The message.
        message: detsim_record::WatchMessage,
    },
    /// An application has done something.
    App {
        /// Its host; `None` for a program that the world has not started.
        host: Option<MemberIndex>,
        /// What the application has done.
        event: AppEvent,
    },
    /// A member's process exited.
    Exited {
        /// The member's index.
        member: MemberIndex,
        /// The exit status.
        exit: Exit,
    },
    /// A `Fault::CrashPoint` killed a member's process or cut its power.
    Crashed {
        /// The member's index.
        member: MemberIndex,
    },
    /// A thread of a member stalls for long enough that another request may overtake it.
    Stalled {
        /// The member's index.
        member: MemberIndex,
    },
    /// A restore or an offline defragmentation finished.
    Restored {
        /// The member's index.
        member: MemberIndex,
        /// The tool's exit status, if it failed.
        result: Result<(), Exit>,
    },
    /// An application's test asks the runner to perform this action now.
    Asked(Box<Action>),
    /// An application has failed with this message, which ends the script.
    AppFailed(String),
    /// The world cannot continue, for example because a sandboxed program has made an unsupported
    /// system call. The run ends at once, and the world is not advanced again.
    Failed(WorldError),
    /// The user has ended the run, which is checked as far as it has come.
    Interrupted,
    /// The requested time was reached.
    Reached,
}

/// A member's externally visible state: its process and its Status response. A simulated world
/// reads the same facts directly.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberStatus {
    /// Whether the member's process is running.
    pub running: bool,
    /// Whether the member serves clients, and was not asked to stop.
    pub ready: bool,
    /// The index of the member that it considers the leader, if any.
    pub leader: Option<MemberIndex>,
    /// Its raft term.
    pub term: u64,
    /// Its applied index.
    pub applied: u64,
    /// Its store's revision.
    pub revision: i64,
    /// `applied` and `revision` may have moved since the world last saw them.
    pub is_stale: bool,
    /// Whether a real server's log shows an unfinished transfer of a snapshot to a peer.
    pub is_sending_snapshot: bool,
    /// How its last process ended, if it did.
    pub exit: Option<Exit>,
    /// The member ID of its current or last process, if known.
    pub identity: Option<u64>,
}

/// The address of a member's simulated host unless a script gives it one: from `10.0.0.1` on.
pub fn host_address(member: MemberIndex) -> IpAddr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 0, 1).to_bits() + member.0 as u32).into()
}

/// A call with its peer URLs rewritten, for a world whose members have other addresses or schemes.
pub fn with_urls(call: &Call, rewrite: impl Fn(&str) -> String) -> Cow<'_, Call> {
    let mut call = Cow::Borrowed(call);
    // The first test keeps `to_mut` from cloning the calls that have no URLs.
    if matches!(*call, Call::MemberAdd { .. } | Call::MemberUpdate { .. })
        && let Call::MemberAdd { peer_urls, .. } | Call::MemberUpdate { peer_urls, .. } =
            call.to_mut()
    {
        for url in peer_urls {
            *url = rewrite(url);
        }
    }
    call
}

/// The log index that is assumed for an imported snapshot, which no cluster of the run has written.
pub const IMPORTED_INDEX: u64 = 1;

/// The environment in which a scenario runs.
pub trait World: Hosts + Faults + Clients {
    /// Its name in records and messages.
    fn name(&self) -> &'static str;
    /// The world's capabilities.
    fn capabilities(&self) -> &Capabilities;
    /// Time since the run began; virtual in simulated worlds.
    fn now(&self) -> Time;
    /// Advances time to the next event, but not past `until`.
    fn advance(&mut self, until: Time) -> WorldEvent;
    /// The world as a simulation, if it has [`Capability::VirtualTime`].
    fn simulation(&self) -> Option<&dyn Simulation> {
        None
    }
    /// Like [`World::simulation`], with mutable access.
    fn simulation_mut(&mut self) -> Option<&mut dyn Simulation> {
        None
    }

    /// Tells the world what the runner has just done or seen, so that it can show that to a user
    /// who watches the run.
    fn announce(&mut self, _event: &NemesisEvent) {}

    /// Completes the history with what only the world knows, once the run has ended.
    fn conclude(&mut self, _history: &mut History) {}

    /// The error for a capability that it lacks.
    fn unsupported(&self, capability: Capability) -> WorldError {
        let what = self.capabilities().explain(capability);
        WorldError::Unsupported { world: self.name(), what }
    }
}

/// The members' hosts and processes.
pub trait Hosts {
    /// The members of the run by index; grows with `add_member`.
    fn members(&self) -> &[MemberName];
    /// A member's peer URL. Also valid for members that have not been added yet.
    fn peer_url(&self, member: MemberIndex) -> String {
        format!("http://{}:2380", host_address(member))
    }
    /// A member's client URL.
    fn client_url(&self, member: MemberIndex) -> String {
        format!("http://{}:2379", host_address(member))
    }
    /// The release of each real server that `server=N` can select; `None` for one that is not etcd.
    fn releases(&self) -> Vec<Option<Release>> {
        Vec::new()
    }
    /// The known bugs of etcd in those releases.
    fn known_defects(&self) -> Vec<&'static Defect> {
        defects::of_releases(&self.releases().into_iter().flatten().collect::<Vec<_>>())
    }
    /// Checks, before anything starts, that the server of a launch has its flags, or that its
    /// program exists.
    ///
    /// # Errors
    ///
    /// If a flag or the program is missing, so that `start` would fail.
    fn check_flags(&self, _launch: &Launch) -> Result<(), WorldError> {
        Ok(())
    }
    /// The names of the variables of a launch that are meant for etcd, but that its server ignores.
    ///
    /// # Errors
    ///
    /// If the server cannot be asked.
    fn ignored_variables(&self, _launch: &Launch) -> Result<Vec<String>, WorldError> {
        Ok(Vec::new())
    }
    /// Checks, before anything starts, that some server can be stalled like this.
    ///
    /// # Errors
    ///
    /// If no server has the function that the stall names.
    fn check_stall(&self, _stall: &Stall) -> Result<(), WorldError> {
        Ok(())
    }
    /// Adds a host with an empty disk for a member. Returns the member's index.
    ///
    /// # Errors
    ///
    /// If the name is taken, or the world can hold no more hosts.
    fn add_member(&mut self, name: &MemberName) -> Result<MemberIndex, WorldError>;
    /// Adds a host for an application, which is numbered among the members.
    ///
    /// # Errors
    ///
    /// As `add_member`, and without [`Capability::Apps`].
    fn add_app(&mut self, name: &MemberName) -> Result<MemberIndex, WorldError> {
        Err(WorldError::Harness(format!("this world has no host for the application {}", name.0)))
    }
    /// Its offline tools, if it has [`Capability::Backups`].
    fn backups(&mut self) -> Option<&mut dyn Backups> {
        None
    }
    /// The world's support for applications on members' hosts, if it has [`Capability::Sidecars`].
    fn sidecars(&mut self) -> Option<&mut dyn Sidecars> {
        None
    }
    /// Starts a member's process. If the server rejects a flag's value, this still succeeds, and
    /// the process exits.
    ///
    /// # Errors
    ///
    /// If the host runs a process already, or no server of the world has these flags.
    fn start(&mut self, member: MemberIndex, launch: &Launch) -> Result<(), WorldError>;
    /// A member's status.
    fn status(&mut self, member: MemberIndex) -> MemberStatus;
    /// Whether a line with this text is in the member's log since its last start: in the message
    /// or in a field.
    fn log_contains(&mut self, member: MemberIndex, text: &str) -> bool;
    /// The goroutine stacks that a member's last process printed when it crashed. A sandboxed
    /// process that still runs is made to print them, and the world must not advance afterwards.
    fn stacks(&mut self, _member: MemberIndex) -> Vec<detsim_record::Stack> {
        Vec::new()
    }
    /// Frees the members' memory, for the checkers to use. The world must not advance afterwards.
    fn free_members(&mut self);
    /// Collects the members' logs and, for real servers, their versions and files. The world must
    /// not advance afterwards.
    fn evidence(&mut self) -> Evidence;
}

/// Injects faults into processes, links, disks and clocks.
pub trait Faults {
    /// Injects a fault, or ends one.
    ///
    /// # Errors
    ///
    /// If the world lacks the capability, or the fault does not fit the state of its host.
    fn inject(&mut self, fault: Fault) -> Result<(), WorldError>;
    /// The quality of a healthy link between members.
    fn link_quality(&self) -> LinkQuality;
    /// The fault effects on a member or link so far; zero for effects that are not counted.
    fn effect_counts(&self, target: FaultTarget) -> EffectCounts;
}

/// The clients of the cluster.
pub trait Clients {
    /// Sends a client operation, which ends with `WorldEvent::Completed`. A watch stays open until
    /// `close`, and completes when it ends.
    fn invoke(&mut self, op: OpId, member: MemberIndex, call: &Call, timeout: Duration);
    /// Closes a watch.
    fn close(&mut self, op: OpId);
    /// Makes clients authenticate with this token.
    fn log_in(&mut self, token: &str, scope: LoginScope);
    /// Asks the world to keep the raw response to an operation that was just invoked with this
    /// call.
    fn keep_response(&mut self, op: OpId, call: &Call, detail: Detail);
    /// The part of an operation's raw response that has arrived and was kept.
    fn response(&self, op: OpId) -> RawResponse;
}

/// How much of a response is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// Only the status code is kept.
    Code,
    /// The status code and the content are kept.
    Content,
}

/// A response as the member sent it. The history has only the parts that checkers read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawResponse {
    /// The name of its gRPC status code; `None` if the member has sent no status.
    pub code: Option<&'static str>,
    /// Each field by its path, such as `kvs.0.mod-revision`, with its value. The value of a
    /// list is its length. The messages of a stream are merged, as protobuf defines it.
    pub fields: Vec<(String, FieldValue)>,
    /// The body of an HTTP response.
    pub page: String,
}

/// The value of a field in a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FieldValue {
    /// A whole number.
    Number(i128),
    /// A string, or bytes.
    Text(String),
    /// A Boolean or an enumeration: its value, and the list of its possible values.
    OneOf(String, Vec<String>),
}

/// Which requests carry an authentication token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginScope {
    /// All clients, from now on.
    All,
    /// Only the operation that is invoked next.
    NextOperation,
}

/// Saved snapshots, and the tools that work on a member's files while it is down.
///
/// A method fails if the harness cannot reach the files or run the tool. A simulated world also
/// refuses to run a tool on a host that runs a process. A tool's own failure is a result.
pub trait Backups {
    /// Starts restoring a data directory from a saved snapshot. Completes with
    /// `WorldEvent::Restored` or `Crashed`.
    fn restore(&mut self, member: MemberIndex, restore: &Restore) -> Result<(), WorldError>;
    /// Starts defragmenting a database. Completes with `WorldEvent::Restored` or `Crashed`.
    fn defragment_offline(&mut self, member: MemberIndex, data_dir: &str)
    -> Result<(), WorldError>;
    /// Imports an external snapshot as if a client had saved it. Returns its content and size.
    fn import(&mut self, backup: &str, origin: &Origin) -> Result<(Imported, u64), WorldError>;
    /// What a saved snapshot holds; `None` if it cannot be read.
    fn backup_content(&mut self, backup: &str) -> Option<Imported>;
    /// The status of a saved snapshot, or the tool's exit status if it cannot read the file.
    fn backup_status(&mut self, backup: &str) -> Result<Result<BackupStatus, Exit>, WorldError>;
    /// Damages a saved snapshot.
    fn corrupt_backup(&mut self, backup: &str, damage: BackupDamage) -> Result<(), WorldError>;
    /// Replaces a member's disk by a copy of a real data directory, at the paths of this launch.
    fn copy_directory(
        &mut self,
        _member: MemberIndex,
        _launch: &Launch,
        _path: &Path,
        _wal_only: bool,
        _root_password: Option<&str>,
    ) -> Result<(), WorldError> {
        Err(WorldError::Harness("only the sandbox takes data directories".to_owned()))
    }
    /// The keys in the database of a member that has stopped; `None` if they cannot be read.
    fn stored_keys(&mut self, _member: MemberIndex) -> Option<keys::Keys> {
        None
    }
}

/// The state of a simulated disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskState {
    /// The number of writes, syncs and metadata operations so far.
    pub changes: u64,
    /// The errors that were injected and have not occurred yet.
    pub pending_errors: Vec<DiskFault>,
    /// The time at which the disk will have completed all queued operations.
    pub busy_until: Time,
}

/// A file on a simulated disk, as a process would read it now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskFile {
    /// Its path from the disk's root, without `.` and `..`.
    pub path: String,
    /// Its content without the zeros at the end.
    pub bytes: Vec<u8>,
    /// Its length in bytes, with those zeros.
    pub length: u64,
}

/// The real process in which a sandboxed program runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestProcess {
    /// Its process ID on this machine.
    pub id: u32,
    /// The program's file.
    pub program: PathBuf,
    /// The offset between the addresses in that file and the addresses in memory.
    pub load_bias: u64,
}

/// The operations that only a deterministic world offers.
pub trait Simulation {
    /// The hash of all member inputs and outputs, messages and disk operations so far, with their
    /// contents.
    fn trace_hash(&self) -> u64;
    /// Makes the trace hash cover the members' memory too, if they have memory of their own.
    fn hash_memory(&mut self) {}
    /// The CPU time that the run has used outside the thread that advances the world.
    fn guest_cpu_time(&self) -> Duration {
        Duration::ZERO
    }
    /// The use of each host's hardware so far, by member index. The last item is the clients' host.
    fn usage(&self) -> Vec<HostUsage>;
    /// Starts recording the hashed events as human-readable lines.
    fn keep_trace(&mut self);
    /// The lines kept, one for each event.
    fn trace(&self) -> Vec<String>;
    /// Reseeds the given sources of randomness for the branch with this number.
    fn branch(&mut self, number: u64, kinds: &[RandomSource]);
    /// The state of a member's disk.
    fn disk(&self, member: MemberIndex) -> DiskState;
    /// The commit index in a member's WAL, if it has one. Reading it does not affect the run.
    fn commit_in_wal(&self, _member: MemberIndex) -> Option<u64> {
        None
    }
    /// The files on a host's disk. Reading them does not affect the run.
    fn files(&self, _host: MemberIndex) -> Vec<DiskFile> {
        Vec::new()
    }
    /// The process of the sandboxed program that a host runs, if it runs one.
    fn process(&self, _host: MemberIndex) -> Option<GuestProcess> {
        None
    }
    /// Ends that program with SIGQUIT, and returns what it prints: a Go program prints the stacks
    /// of its goroutines. The world must not advance afterwards.
    fn quit(&mut self, _host: MemberIndex) -> Option<String> {
        None
    }
    /// Assigns a member to another of the run's clusters from its next start. Generation 0 is the
    /// first cluster; the others are restored from snapshots.
    fn enter(&mut self, member: MemberIndex, generation: usize);
    /// Takes the internals recorded so far, with the members' current states. Without
    /// [`Capability::Internals`] they are empty, or inferred from outside.
    fn internals(&mut self) -> Internals;
}

/// The key with this index in a database that `preload` has generated. It has the revision that wrote it.
pub fn preloaded_key(index: u64) -> String {
    format!("/preloaded/{:09}", index + 2)
}
