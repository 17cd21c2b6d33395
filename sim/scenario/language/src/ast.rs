//! The syntax tree of a scenario or plan, line by line, including comments.
//!
//! The original formatting is not kept: printing a script gives its canonical text.
//!
//! Long because it defines every statement.

use std::net::IpAddr;
use std::time::Duration;

use detsim_kernel::seed::RandomSource;
use detsim_record::{Alarm, AuthCall, Compare, ConcurrencyCall, DowngradeAction, SortTarget};

use super::performance::PerformanceExpectation;
use super::value::{Settings, Value};
use crate::capability::Capability;
use crate::fault::{
    BackupDamage, ClockFault, CrashPoint, DiskFault, DiskModel, Interception, MessageClass, Stall,
};
use crate::response::Comparison;

/// A scenario or a plan.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Script {
    /// Its lines in order.
    pub lines: Vec<Line>,
}

/// One line: a statement, a comment, both, or neither.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Line {
    /// The 1-based line number; 0 if the line was not read from a file.
    pub number: u32,
    /// Its statement.
    pub statement: Option<Statement>,
    /// Its comment, without the `#`.
    pub comment: Option<String>,
    /// The line's role in a `repeat`, if it has one.
    pub repeat: Option<Repeat>,
}

/// The role of a line in a `repeat` loop. `Script::steps` unrolls the loops.
#[derive(Clone, Debug, PartialEq)]
pub enum Repeat {
    /// `repeat N`: the lines up to the matching `end` are executed N times.
    Begin(u64),
    /// `end`.
    End,
    /// A statement that mentions `${round}`. The line's own statement is that of the first round.
    Template {
        /// The statement as it was written.
        text: String,
        /// The statement of each round.
        rounds: Vec<Statement>,
    },
}

impl From<Statement> for Line {
    fn from(statement: Statement) -> Line {
        Line { statement: Some(statement), ..Line::default() }
    }
}

impl Script {
    /// Returns a copy with the line `option NAME=VALUE` inserted before the `cluster` line.
    pub fn with_option(&self, name: &str, value: Value) -> Script {
        self.before_cluster(Statement::option(name, value))
    }

    /// Returns a copy with `option lenient`, for a script that detsim has written or changed.
    #[must_use]
    pub fn lenient(&self) -> Script {
        let is_set = |it: &Statement| matches!(it, Statement::Option(set) if set.has("lenient"));
        if self.has(is_set) { self.clone() } else { self.with_option("lenient", Value::Switch) }
    }

    /// The index of the last line that is neither blank, a comment nor a `check`. Every line with
    /// a role in a `repeat` counts, such as its `end`.
    pub fn last_step(&self) -> Option<usize> {
        self.lines.iter().rposition(|line| {
            !matches!(line.statement, None | Some(Statement::Check { .. })) || line.repeat.is_some()
        })
    }

    /// Returns a copy with `statement` inserted before the `cluster` line.
    pub fn before_cluster(&self, statement: Statement) -> Script {
        self.with_above(statement, |line| matches!(line.statement, Some(Statement::Cluster { .. })))
    }

    /// Returns a copy with `statement` inserted above the first line that satisfies `test`, or at
    /// the end.
    pub fn with_above(&self, statement: Statement, test: impl Fn(&Line) -> bool) -> Script {
        let mut script = self.clone();
        let index = script.lines.iter().take_while(|line| !test(line)).count();
        script.lines.insert(index, statement.into());
        script
    }

    /// The statements in the order of execution.
    pub fn statements(&self) -> impl Iterator<Item = &Statement> {
        self.steps().into_iter().map(|step| step.statement)
    }

    /// The statements in the order of execution, with their lines' numbers.
    pub fn numbered_statements(&self) -> impl Iterator<Item = (u32, &Statement)> {
        self.steps().into_iter().map(|step| (step.number, step.statement))
    }

    /// Whether any statement satisfies `test`.
    pub fn has(&self, test: impl Fn(&Statement) -> bool) -> bool {
        self.statements().any(test)
    }

    /// The seed with which a run of `seed` begins. All runs of a script that has `reseed` are the
    /// same up to that statement, so sandboxed programs need to do that part of their work once.
    pub fn initial_seed(&self, seed: u64) -> u64 {
        let reseeds = self.lines.iter().any(|line| line.statement == Some(Statement::Reseed));
        if reseeds { 0 } else { seed }
    }

    /// The comment lines before the first statement, which describe the scenario.
    pub fn story(&self) -> Vec<&str> {
        self.lines
            .iter()
            .take_while(|line| line.statement.is_none())
            .filter_map(|line| line.comment.as_deref())
            .map(str::trim)
            .collect()
    }
}

/// A statement.
#[derive(Clone, Debug, PartialEq)]
pub enum Statement {
    /// Capabilities that the world must have, and that detsim cannot infer from other statements.
    Needs(Vec<Capability>),
    /// The seed to replay with; written in plans.
    Seed(u64),
    /// Reseeds the run at a given time.
    From(Branch),
    /// Options of the run.
    Option(Settings),
    /// The initial members.
    Cluster {
        /// The members' names.
        members: Vec<String>,
        /// Cluster sizes for the seed to choose from; all members if empty.
        sizes: Vec<usize>,
        /// Flags of every member.
        flags: Vec<Flag>,
    },
    /// A host with an empty disk that is not in the initial cluster.
    Member {
        /// Its name.
        name: String,
        /// Its flags.
        flags: Vec<Flag>,
    },
    /// Changes what is installed on hosts, or on the clients.
    Configure(Targets, Configuration),
    /// Declares a certificate authority.
    Authority {
        /// Its name.
        name: String,
        /// How long the authority's own certificate is valid.
        expires: Option<Duration>,
    },
    /// A host for a user's program.
    App {
        /// Its name.
        name: String,
        /// Its `apps::PARAMETERS`.
        settings: Settings,
    },
    /// Binds a name to the member that a target resolves to now.
    Let {
        /// The name.
        name: String,
        /// The member that the name stands for.
        target: Target,
    },
    /// An action performed now.
    Do(Action),
    /// An action performed during the next `run`, at this offset from its start.
    At(Duration, Action),
    /// Clients that work from now until `settle`, `converge`, `check` or the end.
    Workload(Named),
    /// A source of faults during the next `run`.
    Nemesis(Named),
    /// Time passes, with workloads and nemeses.
    Run(Duration),
    /// Time passes, with workloads only.
    Wait(Duration),
    /// Does the work of Kubernetes' garbage collector and kubelets once.
    CollectGarbage,
    /// Does that work while time passes.
    StandIn {
        /// For how long.
        time: Duration,
        /// Whether the time begins anew whenever an object changes.
        is_quiet: bool,
    },
    /// Makes the run depend on its seed from here on; see [`Script::initial_seed`].
    Reseed,
    /// Stops the workloads and waits for their outstanding operations.
    Settle,
    /// Waits for the cluster to recover.
    Converge {
        /// The time limit.
        within: Option<Duration>,
        /// The members that need not recover.
        except: Vec<Target>,
    },
    /// Checks the history.
    Check {
        /// The checkers to run; all if empty.
        checkers: Vec<String>,
    },
    /// A condition that must hold.
    Expect(Expect),
    /// A finding of this checker or rule does not make the run fail.
    Allow(String),
    /// A scripted client operation.
    Operation(Operation),
    /// Creates the data directories of a new cluster from a saved snapshot.
    Restore(Restore),
    /// Defragments the databases of stopped members.
    DefragmentOffline {
        /// The members to defragment.
        targets: Targets,
        /// The expected result; success if empty.
        expect: Vec<Answer>,
    },
    /// Registers an external snapshot file under a name.
    Import {
        /// The snapshot's name.
        backup: String,
        /// The file's path.
        file: String,
    },
    /// Gives a stopped member a copy of a real data directory.
    Data {
        /// The member.
        member: Target,
        /// The path of the directory, or of a tar file of it.
        path: String,
        /// Whether the database and the Raft snapshots are left out.
        wal_only: bool,
        /// The password that the user `root` gets in the copy.
        root_password: Option<String>,
    },
    /// Gives the initial members a database before they first start.
    Preload(Origin),
    /// Lets time pass. Performance expectations and benchmarks count nothing before its end.
    WarmUp(Duration),
    /// Reads the status of a saved snapshot.
    Inspect {
        /// The snapshot's name.
        backup: String,
        /// The expected status; success if empty.
        expect: Vec<Answer>,
    },
    /// Damages a saved snapshot.
    CorruptBackup {
        /// The snapshot's name.
        backup: String,
        /// The kind of damage.
        damage: BackupDamage,
    },
    /// Copies a file or a directory to the disks of hosts.
    Copy {
        /// Its path, which is the same on all hosts.
        path: String,
        /// The source of the copy.
        from: CopySource,
        /// The hosts that get the copy.
        to: Targets,
    },
}

impl Statement {
    /// The statement `start all`.
    pub fn start_all() -> Statement {
        Statement::Do(Action::Start(StartAction::plain(vec![Target::All])))
    }

    /// The statement `option NAME=VALUE`.
    pub fn option(name: &str, value: Value) -> Statement {
        Statement::Option(Settings::of([(name, value)]))
    }

    /// The action that the statement performs now, or schedules with `at`.
    pub fn action(&self) -> Option<&Action> {
        match self {
            Statement::Do(action) | Statement::At(_, action) => Some(action),
            _ => None,
        }
    }

    /// The request that the statement sends now. One that `at` schedules does not count.
    pub fn request(&self) -> Option<&Request> {
        match self {
            Statement::Operation(operation) => Some(&operation.request),
            _ => None,
        }
    }

    /// The etcd flags that the statement gives to members.
    pub fn flags(&self) -> &[Flag] {
        match self {
            Statement::Cluster { flags, .. }
            | Statement::Member { flags, .. }
            | Statement::Configure(_, Configuration::Flags(flags)) => flags,
            _ => match self.action() {
                Some(Action::Start(start) | Action::Restart(start)) => &start.flags,
                _ => &[],
            },
        }
    }
}

/// The source of a `copy` statement.
#[derive(Clone, Debug, PartialEq)]
pub enum CopySource {
    /// The disk of a host.
    Host(Target),
    /// The saved snapshot with this name.
    Snapshot(String),
}

/// A piece of configuration that an operator installs on a host.
#[derive(Clone, Debug, PartialEq)]
pub enum Configuration {
    /// Flags and environment variables for the member's later starts.
    Flags(Vec<Flag>),
    /// Removes the member's flags and environment variables, except for the choice of its server.
    NoFlags,
    /// The host's name and addresses.
    Host(Settings),
    /// A read-only file at this path, which survives a wipe of the disk.
    File(String, Content),
    /// A certificate with its private key.
    Certificate(Settings),
    /// A file of trusted certificate authorities.
    Trust(Settings),
    /// A file at this path on the host's disk, where scripts can change it.
    DiskFile(String, Content),
    /// The supervisor that starts and restarts the member, such as systemd.
    Supervisor(Settings),
    /// A health check of the supervisor.
    Probe(Settings),
    /// The URL that clients dial.
    Endpoint(String),
}

/// The content that a statement writes to a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// This text replaces the file's content.
    Text(String),
    /// This line is appended to the file.
    Line(String),
    /// The content comes from this file on the machine that runs detsim.
    From(String),
}

/// Reseeds the run at a given time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Branch {
    /// Time since the start of the run.
    pub at: Duration,
    /// Selects the new random sequence.
    pub number: u64,
    /// The sources of randomness to reseed; all if empty.
    pub of: Vec<RandomSource>,
}

impl Branch {
    /// The sources of randomness that are reseeded.
    pub fn sources(&self) -> Vec<RandomSource> {
        match self.of.as_slice() {
            [] => RandomSource::ALL.map(|(_, source)| source).to_vec(),
            some => some.to_vec(),
        }
    }
}

/// A workload or nemesis with its parameters.
#[derive(Clone, Debug, PartialEq)]
pub struct Named {
    /// The name of the workload or nemesis.
    pub kind: String,
    /// Its parameters.
    pub settings: Settings,
}

/// An etcd flag or an environment variable, with one value or with several for the seed to choose
/// from. [`crate::flags::is_variable`] tells the two kinds apart by their names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flag {
    /// Its name, without dashes.
    pub name: String,
    /// The flag's value, or several values from which the seed chooses one.
    pub choices: Vec<String>,
}

impl Flag {
    /// A flag with one value.
    pub fn new(name: &str, value: &str) -> Flag {
        Flag { name: name.to_owned(), choices: vec![value.to_owned()] }
    }

    /// The flag for joining an existing cluster.
    pub fn existing() -> Flag {
        Flag::new("initial-cluster-state", "existing")
    }
}

/// The source of a snapshot that was not saved during the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The file at this path.
    File(String),
    /// A generated database of about `bytes` bytes, whose values have `value_bytes` bytes each.
    #[allow(missing_docs)]
    Generated { bytes: u64, value_bytes: u64 },
}

/// The members that a statement applies to.
pub type Targets = Vec<Target>;

/// One or more members, selected by name or by current role.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Target {
    /// A member's name, or a name given by `let`.
    Name(String),
    All,
    Leader,
    /// A random follower.
    Follower,
    Followers,
    /// A random minority of maximal size.
    Minority,
    /// A random quorum.
    Majority,
    /// A random running member.
    Any,
    /// All members not on the other side of the link. Outside link statements, all members not
    /// bound by `let`.
    Rest,
    /// All clients; valid only as a side of a link.
    Clients,
}

impl Target {
    /// Whether the target selects at most one member.
    pub fn is_one(&self) -> bool {
        matches!(self, Target::Name(_) | Target::Leader | Target::Follower | Target::Any)
    }
}

/// Whether a link statement affects both directions, or only the one from left to right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Direction {
    Both,
    OneWay,
}

/// The links between two sides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sides {
    /// The sending side.
    pub from: Targets,
    /// The receiving side.
    pub to: Targets,
    /// Whether the reverse direction is included.
    pub direction: Direction,
}

/// How a member is started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartAction {
    /// The members to start.
    pub targets: Targets,
    /// Whether the disk is erased first.
    pub wipe: bool,
    /// Flags in addition to the cluster's and the member's own.
    pub flags: Vec<Flag>,
}

impl StartAction {
    /// A start without extra flags or a wipe.
    pub fn plain(targets: Targets) -> StartAction {
        StartAction { targets, wipe: false, flags: Vec::new() }
    }
}

/// A fault, a repair or a start. A script performs it at once, or schedules it with `at`.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs)]
pub enum Action {
    Start(StartAction),
    Restart(StartAction),
    Stop(Targets),
    Kill(Targets),
    /// Arms a crash point, or disarms it with `None`.
    KillAt(Targets, Option<CrashPoint>),
    PowerLoss(Targets),
    Pause(Targets),
    Resume(Targets),
    Partition(Sides, MessageClass),
    /// Heals these links, or all faults with `None`.
    Heal(Option<Sides>),
    /// Resets the TCP connections between the sides.
    Reset(Sides),
    /// Drops the connections between the sides, without notifying the side `from`.
    HalfOpen(Sides),
    /// Sets the latency, the loss and other qualities of links.
    Link(Sides, Settings),
    Disk(Targets, DiskFault),
    Clock(Targets, ClockFault),
    /// Replaces the disk of `to`, which thus takes over the member identity of `from`.
    CopyDisk {
        from: Target,
        to: Target,
    },
    /// Sets the processor time that a member needs to handle one input; zero restores the default.
    Processor(Targets, Duration),
    /// Gives hosts a number of cores.
    Cores(Targets, u32),
    /// Sets the normal speed of disks, which `heal` keeps.
    UsualDisk(Targets, DiskModel),
    /// Delays single threads, or ends that with `None`.
    Stall(Targets, Option<Stall>),
    /// Intercepts the requests of controllers to Kubernetes.
    Intercept(Targets, Interception),
    /// Sets what a host name, in lower case, resolves to.
    Resolve(String, Address),
    /// Makes the certificates on hosts expire now.
    Expire(Targets, Settings),
    /// Replaces the certificates on hosts by new ones with the same names and usages.
    Renew(Targets, Settings),
    /// A client request that is sent in the background, while the script continues.
    Ask(Box<Operation>),
}

/// What a host name resolves to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// The address of a member's host.
    Of(Target),
    /// This fixed address.
    Ip(IpAddr),
    /// The name does not resolve.
    Nobody,
}

/// The condition of an `expect` statement. `within` is how long detsim waits for it to become true,
/// and `lasts` is how long it must stay true.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs)]
pub enum Expect {
    /// The members exit on their own.
    Exits { targets: Targets, code: Option<i32>, log: Option<String>, within: Option<Duration> },
    /// The members keep running for this long.
    Running { targets: Targets, lasts: Option<Duration> },
    /// The members serve clients.
    Ready { targets: Targets, within: Option<Duration> },
    /// The members' logs contain this text.
    Log { targets: Targets, text: String, within: Option<Duration> },
    /// The members' logs stay free of this text for this long.
    NoLog { targets: Targets, text: String, lasts: Option<Duration> },
    /// After the last fault, all but `except` of the applications resume this activity, on keys
    /// with this prefix.
    Resumes {
        targets: Targets,
        activity: detsim_record::Activity,
        prefix: Option<String>,
        except: Option<u64>,
    },
    /// Kubernetes ends up with exactly these objects. Each is written as a kind and a name. A final
    /// `*` matches one generated suffix, and `**` any number of objects. A digest of the content
    /// may follow after ` #`.
    Objects(Vec<String>),
    /// Kubernetes has the objects that it has at this line in runs without faults.
    Reconciled,
    /// The running members agree on a leader, which is one of these.
    Leader { among: Targets, within: Option<Duration> },
    /// These members have no leader.
    NoLeader { among: Targets, within: Option<Duration> },
    /// The members hold the same keys at the same revision.
    SameData { targets: Targets, within: Option<Duration> },
    /// The members' keys or revisions differ.
    DifferentData { targets: Targets },
    /// The members report the same cluster id.
    SameCluster { targets: Targets, within: Option<Duration> },
    /// The members report different cluster ids.
    DifferentCluster { targets: Targets },
    /// The member list holds these names and no other.
    Members { names: Vec<String>, via: Option<Target>, within: Option<Duration> },
    /// Each of these members, or only `via`, lists exactly them as voters, at the peer URLs of
    /// their flags.
    StoredMembers { targets: Targets, via: Option<Target>, within: Option<Duration> },
    /// No member is in this term or a later one.
    TermBelow(u64),
    /// So far, linearizable reads have failed only around elections and restarts.
    ReadsSucceed,
    /// So far, clients have seen latencies, outages, errors or a throughput within a limit.
    Performance(PerformanceExpectation),
    /// A finding of this checker or rule makes the run pass, and its absence makes it fail.
    Finding(String),
    /// A checker reports that it checked this, which shows that the run exercised it.
    Checked(String),
}

/// A restore of data directories from a saved snapshot.
#[derive(Clone, Debug, PartialEq)]
pub struct Restore {
    /// The hosts to restore on. By default they are the new cluster's members.
    pub targets: Targets,
    /// Whether the disks are erased first.
    pub wipe: bool,
    /// `from`, and flags of `etcdutl snapshot restore`.
    pub settings: Settings,
    /// The expected result; success if empty.
    pub expect: Vec<Answer>,
}

/// A client operation and its expected result.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation {
    /// The request.
    pub request: Request,
    /// The member to send it to; any by default.
    pub via: Option<Target>,
    /// How long the client waits.
    pub timeout: Option<Duration>,
    /// The name by which later requests refer to the revision in its response.
    pub name: Option<String>,
    /// The expected response; `ok` if empty.
    pub expect: Vec<Answer>,
}

impl Operation {
    /// A request without settings, which must succeed.
    pub fn new(request: Request) -> Operation {
        Operation { request, via: None, timeout: None, name: None, expect: Vec::new() }
    }
}

/// The revision that a request asks for: `7`, `first` or `first+2`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revision {
    /// The `as=` name of an earlier request. With `None`, `offset` is the revision itself.
    pub after: Option<String>,
    /// The offset from the revision in the response to that request.
    pub offset: i64,
}

impl From<i64> for Revision {
    fn from(offset: i64) -> Revision {
        Revision { after: None, offset }
    }
}

/// The keys of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Extent {
    /// A single key.
    #[default]
    Key,
    /// All keys with this prefix.
    Prefix,
    /// All keys up to this exclusive end.
    To(String),
}

/// A scripted request.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs)]
pub enum Request {
    Put {
        key: String,
        value: String,
        /// Repeats the value up to this many bytes; 0 leaves it unchanged.
        size: u64,
        /// The id of the lease to which the key is attached, or 0 for none.
        lease: i64,
        prev_kv: bool,
    },
    Get {
        key: String,
        extent: Extent,
        /// 0 stands for the newest revision.
        revision: Revision,
        /// Other range options: order and filters.
        how: Settings,
    },
    /// A watch that is open for a while.
    Watch {
        key: String,
        extent: Extent,
        /// The start revision; by default, the watch starts now.
        revision: Option<Revision>,
        prev_kv: bool,
        /// The client requests progress whenever the watch has been silent for this long.
        progress: Option<Duration>,
        /// Watches on one member share a gRPC stream if they give it the same name.
        stream: Option<String>,
        end: WatchEnd,
    },
    /// Lets time pass, and then reads what a named watch has received since it was created.
    WatchEvents {
        watch: String,
        lasts: Duration,
    },
    /// Cancels a named watch.
    WatchCancel {
        watch: String,
    },
    Delete {
        key: String,
        extent: Extent,
        prev_kv: bool,
    },
    Txn {
        compare: Vec<Compare>,
        success: Vec<Request>,
        failure: Vec<Request>,
    },
    /// Without a revision, the client compacts at the newest one that it knows.
    Compact {
        revision: Option<Revision>,
        physical: bool,
    },
    LeaseGrant {
        id: i64,
        ttl_s: i64,
    },
    LeaseRevoke {
        id: i64,
    },
    LeaseKeepAlive {
        id: i64,
    },
    LeaseTimeToLive {
        id: i64,
        keys: bool,
    },
    LeaseList,
    MemberAdd {
        member: String,
        learner: bool,
        urls: Option<String>,
    },
    MemberRemove {
        member: String,
    },
    MemberUpdate {
        member: String,
        urls: String,
    },
    MemberPromote {
        member: String,
    },
    MemberList {
        serializable: bool,
    },
    MoveLeader {
        to: Target,
    },
    Status,
    /// An HTTP GET on the client port.
    Http {
        /// The path, with its query string.
        path: String,
    },
    /// Reads the hash of a member's keys up to a revision, where 0 stands for the newest.
    Hash {
        revision: Revision,
    },
    /// Reads the hash of a member's whole database.
    HashDatabase,
    AlarmList,
    AlarmRaise(AlarmOf),
    /// Disarms this alarm, or all active alarms with `None`.
    AlarmDisarm(Option<AlarmOf>),
    Defragment,
    /// A downgrade action and its target version, which is empty for a cancellation.
    Downgrade {
        action: DowngradeAction,
        version: String,
    },
    /// All clients act as this user from now on.
    Login {
        user: String,
        password: String,
    },
    /// A request to the auth service.
    Auth(AuthCall),
    /// Saves a snapshot under a name.
    Save {
        backup: String,
    },
    /// A request to the lock or the election service. A proclamation or resignation gets its
    /// `create_revision` when it is sent, from the campaign that was won.
    Concurrency(ConcurrencyCall),
}

/// The condition on which a scripted watch ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchEnd {
    /// The watch ends after this long, and the script waits for it.
    After(Duration),
    /// The watch has this name, and stays open while the script continues. It ends at
    /// `watch-cancel`, or when the clients are stopped.
    Named(String),
}

/// An alarm and its member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlarmOf {
    /// The kind of alarm.
    pub alarm: Alarm,
    /// The member's name; `None` for member id 0.
    pub member: Option<String>,
}

impl AlarmOf {
    /// The alarms by keyword.
    pub const WORDS: [(&'static str, Alarm); 2] =
        [("nospace", Alarm::NoSpace), ("corrupt", Alarm::Corrupt)];
}

/// The fields by which `get` can sort, each with its keyword.
pub const SORTS: [(&str, SortTarget); 5] = [
    ("key", SortTarget::Key),
    ("version", SortTarget::Version),
    ("create", SortTarget::Create),
    ("mod", SortTarget::Mod),
    ("value", SortTarget::Value),
];

impl Request {
    /// The member that this request adds, removes or promotes, if any.
    pub fn reconfigures(&self) -> Option<&str> {
        match self {
            Request::MemberAdd { member, .. }
            | Request::MemberRemove { member }
            | Request::MemberPromote { member } => Some(member),
            _ => None,
        }
    }
}

/// An assertion on a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Success.
    Ok,
    /// A definite failure whose message contains this text.
    Fail(String),
    /// An indeterminate outcome whose message contains this text.
    Unknown(String),
    /// Either `Fail` or `Unknown`.
    Error(String),
    /// Any outcome is acceptable.
    Any,
    /// The single returned key, or the previous key-value pair, has this value.
    Value(String),
    /// The response has no key.
    None,
    /// The response has this many keys, or other items such as members or events.
    Count(i64),
    /// The response has these keys, in this order.
    Keys(Vec<String>),
    /// The watch received exactly these events: `put k v`, `delete k`.
    Events(Vec<String>),
    /// The lease's granted TTL, in seconds.
    Ttl(i64),
    /// The response has this revision.
    Revision(i64),
    /// The saved snapshot has the same hash as the named one.
    Hash(String),
    /// The reported cluster version.
    ClusterVersion(String),
    /// The member has answered with the gRPC status code of this name.
    Code(String),
    /// A field of the response satisfies this comparison.
    Field(Comparison),
    /// The sum of the selected metric series satisfies this comparison.
    Metric(Comparison),
    /// No metric series matches this selector.
    NoMetric(String),
    /// The response includes this alarm.
    Alarm(AlarmOf),
    /// The transaction took its success branch.
    Succeeded,
    /// The transaction took its failure branch.
    NotSucceeded,
}
