//! Options of a run: what a script may set with `option`, and their defaults, which plans write
//! out.
//!
//! Long because it has an entry and an accessor for each option.

use std::num::NonZeroU32;
use std::time::Duration;

use detsim_kernel::seed::{Draw, Streams};
use detsim_language::ast::{Action, Expect, Statement};
use detsim_language::capability::Capability;
use detsim_language::value::{
    Parameter, Settings, Value, ValueType, assignments, parameter, switch,
};
use detsim_language::{Script, Vocabulary, statement_needs};
use detsim_record::{Exemption, Policy};

/// The name of the workload that exists only to be measured.
pub const KV: &str = "kv";

/// The name of the workload that scrapes metrics over HTTP.
pub const MONITOR: &str = "monitor";

/// The form in which the simulated network carries traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wire {
    /// Raft messages and clients' calls are passed as values, without encoding. The rest of the
    /// peer protocol is always encoded.
    Messages,
    /// The encoded bytes that members and clients write, split at random points.
    Bytes,
}

/// The values of `option warn=`.
const WARNINGS: &[&str] = &[
    "none",
    "watch-gap",
    "retry-storm",
    "paused-holder",
    "not-registered",
    "not-renewing",
    "not-watching",
    "not-calling",
];

/// The rules of the checker `app` that `option warn=` can turn into warnings: all its values except
/// `none`.
pub const WARNABLE: &[&str] = WARNINGS.split_at(1).1;

/// The options that scripts can set.
pub const OPTIONS: &[Parameter] = &[
    parameter("client-timeout", ValueType::Duration, "client request timeout").with_default("5s"),
    parameter(
        "patient-timeout",
        ValueType::Duration,
        "a longer request timeout for a quarter of the workloads' clients. The checkers can \
         report a hung request only if its client is still waiting",
    ),
    parameter(
        "bursts",
        ValueType::Duration,
        "the workloads send most requests at multiples of this interval, so that they \
         race with each other and share Raft's batches. A measured run ignores it",
    ),
    switch(
        "measure",
        "measures performance: workloads keep their rates even if the cluster is slow, clients \
         fail over, and servers in the sandbox use simulated CPU time. A performance expectation, \
         a rising rate, `warm-up` and `workload kv` each imply this option",
    ),
    switch(
        "benchmark",
        "implies `measure`, scrapes the members' metrics each second, and sets `client-window` to \
         16MB. `detsim bench` sets this option",
    ),
    switch(
        "fail-fast",
        "the run ends at the first expectation that fails. Normally it continues, so that later \
         expectations are checked too",
    ),
    switch(
        "no-failover",
        "in a measured run, each client stays with its member even if that member is down, and \
         never retries",
    ),
    switch(
        "no-cpu-model",
        "servers in the sandbox use no simulated CPU time, even in a measured run. The run then \
         finishes sooner",
    ),
    parameter(
        "cpu-per-1000-calls",
        ValueType::Duration,
        "the simulated CPU time of a thousand Go function calls, in a measured run in the sandbox",
    ),
    parameter(
        "cpu-per-system-call",
        ValueType::Duration,
        "the simulated CPU time of a system call, in a measured run in the sandbox",
    ),
    parameter(
        "cpu-per-kilobyte",
        ValueType::Duration,
        "the simulated CPU time for each kilobyte that a server reads or writes, in a measured \
         run in the sandbox",
    ),
    switch(
        "translate-flags",
        "renames each flag to match the real server's release, as with `experimental-` prefixes, \
         and skips the run if the release lacks the flag. `nemesis reconfigure` implies this \
         option",
    ),
    switch(
        "exact-flags",
        "members get only the flags of the script. Otherwise detsim adds their names, data \
         directories, URLs and `initial-cluster`",
    ),
    switch(
        "all-endpoints",
        "workloads also send requests to the hosts of `member` statements, and not only to the \
         members in the `cluster` line",
    ),
    parameter("latency", ValueType::Span, "message latency without faults")
        .with_default("100us..1ms"),
    parameter(
        "client-window",
        ValueType::Size,
        "the flow-control window of a client's stream. A larger window puts more revisions into \
         each response to a watcher that is catching up",
    )
    .with_default("64KB"),
    parameter(
        "tcp-window",
        ValueType::Size,
        "fixes the window of simulated TCP at this size (32KB at least), so that it fills up \
         sooner. If unset, windows start small and grow to 4MB, as in Linux",
    ),
    parameter(
        "connections",
        ValueType::Count,
        "clients spread their calls over this many connections to each member, instead of \
         sharing one",
    ),
    parameter(
        "wire",
        ValueType::Words(&["drawn", "messages", "bytes"]),
        "whether the simulated network carries whole messages or encoded bytes in \
         arbitrary chunks. `drawn` chooses at random: one seed in sixteen uses bytes",
    )
    .with_default("drawn"),
    switch(
        "gateway",
        "clients call the JSON gateway over HTTP/1.1, but still use gRPC for streamed ranges, and \
         for watches that share a stream, request progress or read slowly",
    ),
    switch(
        "dialects",
        "each client connection uses a random set of protocol features: compression, \
         split and padded frames, deadlines, pings, health checks, HTTP/1.0, WebSockets \
         and invalid requests",
    ),
    parameter(
        "wal-segment",
        ValueType::Words(&["drawn", "64KB", "256KB", "1MB", "4MB", "64MB"]),
        "the size of WAL segments. The seed picks one of the listed sizes; `drawn` means any size \
         up to 4MB",
    )
    .with_default("drawn"),
    switch(
        "production",
        "members are configured exactly as a detcd process is: `wire=bytes \
         wal-segment=64MB mmap follower-reads=direct read-rounds=thrifty \
         renewals=prompt`, and snapshots are sent in chunks of 256KB instead of 8KB",
    ),
    parameter(
        "database",
        ValueType::Words(&["none", "logical", "pages"]),
        "has no effect, and is accepted so that older plans still run; members always \
         have a bbolt database",
    ),
    switch("mmap", "members memory-map their bbolt files, as a detcd process does"),
    parameter(
        "stored-values",
        ValueType::Words(&["cached", "mixed", "uncached"]),
        "members read every committed value from the bbolt file instead of from memory. The page \
         cache serves all of these reads (`cached`), three quarters (`mixed`) or none (`uncached`)",
    ),
    switch(
        "small-steps",
        "makes small workloads reach detcd's code for large data. Members use a worker thread for \
         watch events and lock searches from 2 keys on, instead of above 5,000. They also archive \
         all but their last few changes, instead of all but the last 4,096",
    ),
    switch(
        "simultaneous-starts",
        "a server in the sandbox runs from the moment of its `start`. Normally it waits for \
         a random part of its heartbeat interval, so that members do not tick together",
    ),
    parameter(
        "follower-reads",
        ValueType::Words(&["heartbeat", "direct"]),
        "how a leader confirms a follower's linearizable read. `heartbeat` uses a round of \
         heartbeats, as etcd does. `direct` skips the round if the leader and that follower form \
         a quorum, as a detcd process does",
    )
    .with_default("heartbeat"),
    parameter(
        "read-rounds",
        ValueType::Words(&["eager", "thrifty"]),
        "how a busy leader confirms linearizable reads. `eager` asks all followers immediately, \
         as etcd does. `thrifty` collects larger batches and asks the fastest quorum first, as a \
         detcd process does",
    )
    .with_default("eager"),
    parameter(
        "renewals",
        ValueType::Words(&["waiting", "prompt"]),
        "with `waiting`, a lease renewal waits as in etcd: for the leader's defragmentation and, \
         at a follower, for the leader's unapplied entries and for a deposed leader's response. \
         With `prompt`, it waits for none of these, as in a detcd process",
    )
    .with_default("waiting"),
    parameter(
        "planted",
        ValueType::Text,
        "the planted bugs to enable in detcd, separated by commas. This needs a build of detsim \
         that has planted bugs",
    )
    .with_default("none"),
    parameter(
        "recovery",
        ValueType::Duration,
        "how long recovery may take once the last fault has ended",
    )
    .with_default("10s"),
    parameter(
        "linger",
        ValueType::Duration,
        "`converge` ends early once the cluster has served for this long without a failed \
         request or a change of leader. If unset, it runs until the recovery deadline",
    ),
    switch(
        "audit",
        "after each restart and during `converge`, a client reads the members' current and past \
         keys, hashes, events, leases, member lists, alarms, users and roles, so that the \
         checkers see them. `converge` also revokes some leases",
    ),
    switch(
        "forced-loss",
        "the first `force-new-cluster` may lose the writes that its member's WAL does not \
         record as committed. Only simulated worlds can tell which those are",
    ),
    switch("tls", "real servers use mutual TLS, as with `--tls`"),
    parameter(
        "go-variables",
        ValueType::Assignments,
        "sets integer variables of a sandboxed etcd before it runs, such as limits that \
         have no flag: `wal.SegmentSizeBytes=64KB,mvcc.chanBufLen=4`",
    ),
    parameter(
        "without-exemption",
        ValueType::Words(Exemption::NAMES),
        "turns off these exemptions, which are cases that the checkers normally excuse; \
         see `detsim list exemptions`",
    ),
    parameter(
        "warn",
        ValueType::Words(WARNINGS),
        "the rules of the checker `app` that give a warning instead of failing the run. The \
         default is `watch-gap` and `retry-storm`",
    ),
    parameter(
        "reproduce",
        ValueType::Text,
        "the known bugs of etcd that the run should trigger and report, instead of avoiding or \
         tolerating them. Write a list such as `14370,18667`, or `all`",
    ),
    parameter(
        "accept",
        ValueType::Text,
        "the known bugs of etcd that do not fail the run, such as `15247,20418`. `unfixed` means \
         every bug that no patch release of the server's minor version fixes. The list may also \
         name reasons for an `undecided` verdict, such as `undecoded-calls`",
    ),
    parameter(
        "until",
        ValueType::Duration,
        "ends the run at this time. detsim still waits for pending operations, and checks the \
         history",
    ),
];

/// The WAL segment sizes from which a seed chooses.
const SEGMENTS: [&str; 4] = ["64KB", "256KB", "1MB", "4MB"];

/// The default CPU costs, in nanoseconds. `tests/benches/accuracy` says how they were fitted to
/// real runs.
const CALIBRATION: [(&str, u64); 3] =
    [("cpu-per-1000-calls", 14_000), ("cpu-per-system-call", 3_000), ("cpu-per-kilobyte", 1_800)];

/// The virtual time that a sandboxed server's computing takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct CpuCosts {
    pub per_thousand_calls: Duration,
    pub per_system_call: Duration,
    pub per_kilobyte: Duration,
}

impl CpuCosts {
    /// The `option` statement for a CPU whose speed is this percentage of the default.
    pub fn statement(percent: NonZeroU32) -> String {
        let costs = CALIBRATION
            .map(|(name, ns)| format!("{name}={}ns", (ns * 100).div_ceil(percent.get().into())));
        format!("option {}", costs.join(" "))
    }
}

/// Whether a statement makes sense only in a run that is measured.
fn is_measuring(statement: &Statement) -> bool {
    match statement {
        Statement::Workload(it) => {
            it.kind == KV || matches!(it.settings.get("rate"), Some(Value::Ramp(..)))
        }
        Statement::Expect(expect) => matches!(expect, Expect::Performance(_)),
        Statement::Option(it) => it.has("measure") || it.has("benchmark"),
        Statement::Do(action) => matches!(action, Action::Cores(..)),
        other => matches!(other, Statement::WarmUp(_)),
    }
}

/// Whether a statement restarts members with flags that detsim chooses.
fn changes_flags(statement: &Statement) -> bool {
    matches!(statement, Statement::Nemesis(nemesis) if nemesis.kind == "reconfigure")
}

/// Whether a statement causes traffic that exists only as bytes: HTTP, or that of an application.
fn needs_bytes(statement: &Statement) -> bool {
    let needs = statement_needs(statement, Vocabulary::default());
    matches!(statement, Statement::Workload(it) if it.kind == MONITOR)
        || needs.iter().any(|it| matches!(it, Capability::Apps | Capability::Http))
}

/// Reduces an option's values to one, chosen by the seed.
fn draw_one(option: &str, words: &mut Vec<String>, seed: u64) {
    if words.len() > 1 {
        *words = vec![Streams::new(seed).stream(option).pick(words).clone()];
    }
}

/// The options that a script sets, and those that its statements and options imply. If an option
/// occurs more than once in the result, its first value counts.
fn given_and_implied(script: &Script) -> Settings {
    let mut given = Settings::default();
    for (_, statement) in script.statements() {
        if let Statement::Option(settings) = statement {
            given.0.extend(settings.0.iter().cloned());
        }
    }
    // The script's last setting of an option wins.
    given.0.reverse();
    let has_statement = |is_wanted: fn(&Statement) -> bool| {
        script.statements().any(|(_, statement)| is_wanted(statement))
    };
    if has_statement(is_measuring) {
        let costs = CALIBRATION.map(|(name, ns)| (name, Value::Duration(Duration::from_nanos(ns))));
        let implied = costs.into_iter().chain([("measure", Value::Switch)]);
        given.0.extend(implied.map(|(name, value)| (name.to_owned(), value)));
    }
    if has_statement(changes_flags) {
        given.0.push(("translate-flags".to_owned(), Value::Switch));
    }
    if given.has("benchmark") || has_statement(needs_bytes) {
        // This comes first, so that it overrides the script's own `wire`.
        given.0.insert(0, ("wire".to_owned(), Value::Words(vec!["bytes".to_owned()])));
    }
    if given.has("benchmark") {
        // The windows of etcd's Go client grow to this, so they do not limit a long link.
        given.0.push(("client-window".to_owned(), Value::Size(16 << 20)));
    }
    if given.has("production") {
        // These come last, so that the script's own options override them.
        given.0.extend(Options::production().0);
    }
    given
}

/// The options of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// All options, as script settings.
    pub settings: Settings,
}

impl Options {
    /// Draws the `wire` option from the seed. Only one seed in sixteen uses bytes, because they
    /// double the cost of a run.
    pub fn draw_wire(streams: &Streams) -> &'static str {
        if streams.stream("wire").below(16) == 0 { "bytes" } else { "messages" }
    }

    /// The settings that `option production` implies.
    pub fn production() -> Settings {
        let word = |word: &str| Value::Words(vec![word.to_owned()]);
        let settings = [
            ("wire", word("bytes")),
            ("wal-segment", word("64MB")),
            ("mmap", Value::Switch),
            ("follower-reads", word("direct")),
            ("read-rounds", word("thrifty")),
            ("renewals", word("prompt")),
        ];
        Settings(settings.map(|(name, value)| (name.to_owned(), value)).to_vec())
    }

    /// Whether `option production` is set.
    pub fn is_production(&self) -> bool {
        self.settings.has("production")
    }

    /// A script's options, with defaults filled in and random choices resolved.
    pub fn of(script: &Script, seed: u64) -> Options {
        let mut settings = given_and_implied(script).with_defaults(OPTIONS);
        for (name, value) in &mut settings.0 {
            match (name.as_str(), &mut *value) {
                ("wire", Value::Words(words)) if *words == ["drawn"] => {
                    *words = vec![Options::draw_wire(&Streams::new(seed)).to_owned()];
                }
                ("wal-segment", Value::Words(words)) => {
                    if words.iter().any(|word| word == "drawn") {
                        *words = SEGMENTS.map(str::to_owned).to_vec();
                    }
                    draw_one(name, words, seed);
                }
                (
                    "stored-values" | "follower-reads" | "read-rounds" | "renewals",
                    Value::Words(words),
                ) => draw_one(name, words, seed),
                _ => {}
            }
        }
        Options { settings }
    }

    /// Whether the run measures performance, so that its latencies and rates must be realistic.
    pub fn is_measured(&self) -> bool {
        self.settings.has("measure")
    }

    /// Whether `option translate-flags` is set.
    pub fn translates_flags(&self) -> bool {
        self.settings.has("translate-flags")
    }

    /// Whether `option exact-flags` is set.
    pub fn has_exact_flags(&self) -> bool {
        self.settings.has("exact-flags")
    }

    /// Whether `option all-endpoints` is set.
    pub fn has_all_endpoints(&self) -> bool {
        self.settings.has("all-endpoints")
    }

    /// Whether `option fail-fast` is set.
    pub fn fails_fast(&self) -> bool {
        self.settings.has("fail-fast")
    }

    /// Whether `option benchmark` is set.
    pub fn is_benchmark(&self) -> bool {
        self.settings.has("benchmark")
    }

    /// Whether the clients of workloads avoid members that are down, and retry as etcd's do.
    pub fn fails_over(&self) -> bool {
        self.is_measured() && !self.settings.has("no-failover")
    }

    /// The CPU costs of servers in the sandbox; `None` if they use no simulated CPU time.
    pub fn cpu_costs(&self) -> Option<CpuCosts> {
        if !self.is_measured() || self.settings.has("no-cpu-model") {
            return None;
        }
        let [calls, system_call, kilobyte] =
            CALIBRATION.map(|(name, _)| self.settings.duration(name));
        Some(CpuCosts {
            per_thousand_calls: calls?,
            per_system_call: system_call?,
            per_kilobyte: kilobyte?,
        })
    }

    /// How long a client waits for an answer.
    pub fn client_timeout(&self) -> Duration {
        self.settings.duration("client-timeout").expect("it has a default")
    }

    /// The longer timeout that a quarter of the clients use, if the script sets one.
    pub fn patient_timeout(&self) -> Option<Duration> {
        self.settings.duration("patient-timeout")
    }

    /// The interval between the workloads' bursts of requests, if they come in bursts.
    pub fn bursts(&self) -> Option<Duration> {
        self.settings.duration("bursts").filter(|interval| !interval.is_zero())
    }

    /// How long `converge` continues after the cluster has recovered. With `None`, it continues
    /// until the recovery deadline.
    pub fn linger(&self) -> Option<Duration> {
        self.settings.duration("linger")
    }

    /// Whether a forced new cluster may lose what its WAL does not record as committed.
    pub fn allows_forced_loss(&self) -> bool {
        self.settings.has("forced-loss")
    }

    /// Whether members are asked for all kinds of state, after restarts and in `converge`.
    pub fn audits(&self) -> bool {
        self.settings.has("audit")
    }

    /// The rules of `app` that do not fail the run.
    pub fn warned(&self) -> Vec<String> {
        match self.settings.words("warn") {
            [] => vec!["watch-gap".to_owned(), "retry-storm".to_owned()],
            words => words.to_vec(),
        }
    }

    /// Whether the script itself makes a retry storm a warning.
    pub fn accepts_storms(&self) -> bool {
        self.settings.words("warn").iter().any(|rule| rule == "retry-storm")
    }

    /// Whether real servers use mutual TLS.
    pub fn tls(&self) -> bool {
        self.settings.has("tls")
    }

    /// The Go variables that are set in a sandboxed etcd, with their values.
    pub fn go_variables(&self) -> Vec<(String, u64)> {
        self.settings.text("go-variables").and_then(assignments).unwrap_or_default()
    }

    /// Whether clients call the JSON gateway.
    pub fn gateway(&self) -> bool {
        self.settings.has("gateway")
    }

    /// Whether each client connection uses a random set of protocol features.
    pub fn dialects(&self) -> bool {
        self.settings.has("dialects")
    }

    /// Whether members memory-map their databases.
    pub fn mmap(&self) -> bool {
        self.settings.has("mmap")
    }

    /// With `option stored-values`, how many of every four reads the page cache serves.
    pub fn stored_value_hits(&self) -> Option<u64> {
        Some(match self.settings.words("stored-values").first()?.as_str() {
            "uncached" => 0,
            "mixed" => 3,
            // The only other value is `cached`.
            _ => 4,
        })
    }

    /// Whether members use worker threads even for requests with only a few keys.
    pub fn small_steps(&self) -> bool {
        self.settings.has("small-steps")
    }

    /// Whether servers in the sandbox run from the moment of their `start`.
    pub fn simultaneous_starts(&self) -> bool {
        self.settings.has("simultaneous-starts")
    }

    /// Message latency without faults.
    pub fn latency(&self) -> (Duration, Duration) {
        self.settings.span("latency").expect("it has a default")
    }

    /// The flow-control window of a client's stream, in bytes.
    pub fn client_window(&self) -> u64 {
        self.settings.number("client-window").expect("it has a default")
    }

    /// The fixed window of simulated TCP in bytes, if it has one.
    pub fn tcp_window(&self) -> Option<u64> {
        // A sandboxed program reports what it has read only in steps of 16 KB.
        self.settings.number("tcp-window").map(|bytes| bytes.max(32 << 10))
    }

    /// How many connections clients have to each member.
    pub fn connections(&self) -> usize {
        self.settings.number("connections").unwrap_or(1) as usize
    }

    /// Whether peer and client links carry typed messages or bytes.
    pub fn wire(&self) -> Wire {
        if self.settings.words("wire") == ["bytes"] { Wire::Bytes } else { Wire::Messages }
    }

    /// See `Config::direct_follower_reads`.
    pub fn direct_follower_reads(&self) -> bool {
        self.settings.words("follower-reads") == ["direct"]
    }

    /// See `Config::thrifty_reads`.
    pub fn thrifty_reads(&self) -> bool {
        self.settings.words("read-rounds") == ["thrifty"]
    }

    /// See `Config::prompt_renewals`.
    pub fn prompt_renewals(&self) -> bool {
        self.settings.words("renewals") == ["prompt"]
    }

    /// The WAL segment size, in bytes.
    pub fn wal_segment(&self) -> u64 {
        let word = self.settings.words("wal-segment").first();
        match word.and_then(|word| ValueType::Size.read(word)) {
            Some(Value::Size(bytes)) => bytes,
            _ => unreachable!("`Options::of` has drawn one size"),
        }
    }

    /// The names of the planted bugs that are enabled, separated by commas.
    pub fn planted(&self) -> Option<&str> {
        self.settings.text("planted").filter(|names| *names != "none")
    }

    /// The exemptions that the script has turned off.
    pub fn withheld(&self) -> Vec<Exemption> {
        let names = self.settings.words("without-exemption").iter();
        names.map(|name| Exemption::named(name).expect("the parser knows the names")).collect()
    }

    /// The known bugs of etcd that the run tries to trigger instead of avoiding them.
    pub fn reproduced(&self) -> impl Iterator<Item = &str> {
        self.settings.text("reproduce").unwrap_or_default().split_terminator(',')
    }

    /// In `option reproduce=`, this word stands for every known bug.
    pub const ALL: &str = Policy::ALL;

    /// Whether the run must not work around the known bug with this name.
    pub fn reproduces(&self, defect: &str) -> bool {
        self.reproduced().any(|name| name == defect || name == Options::ALL)
    }

    /// The known bugs whose findings do not fail the run, unless `option reproduce=` names them
    /// too.
    pub fn accepted(&self) -> impl Iterator<Item = &str> {
        self.settings.text("accept").unwrap_or_default().split_terminator(',')
    }

    /// In `option accept=`, this word stands for the bugs that no patch of the server's minor
    /// version fixes.
    pub const UNFIXED: &str = Policy::UNFIXED;

    /// When the run ends at the latest.
    pub fn until(&self) -> Option<Duration> {
        self.settings.duration("until")
    }

    /// How long recovery may take.
    pub fn recovery(&self) -> Duration {
        self.settings.duration("recovery").expect("it has a default")
    }
}
