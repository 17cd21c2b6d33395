//! The options of a run. They result from the script's `option` statements, from what its other
//! statements imply, and from the defaults and the seed. Plans write them out.

mod table;

use std::num::NonZeroU32;
use std::time::Duration;

use detsim_kernel::seed::{Draw, Streams};
use detsim_language::ast::{Action, Expect, Statement};
use detsim_language::capability::Capability;
use detsim_language::value::{Settings, Value, ValueType, assignments};
use detsim_language::{Script, Vocabulary, statement_needs};
use detsim_record::{Exemption, Policy};

pub use self::table::{OPTIONS, WARNABLE};

/// The name of the workload that exists only to be measured.
pub const KV: &str = "kv";
/// The name of the workload that measures the requests of a Kubernetes cluster.
pub const CONTROL_PLANE: &str = "control-plane";
/// The name of the workload that only keeps watches open.
pub const CACHES: &str = "caches";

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

/// The WAL segment sizes from which a seed chooses with `wal-segment=drawn`.
const SEGMENTS: [&str; 4] = ["64KB", "256KB", "1MB", "4MB"];

/// The default CPU costs, in nanoseconds. `tests/benches/accuracy` says how they were fitted to
/// real runs.
const CALIBRATION: [(&str, u64); 3] =
    [("cpu-per-1000-calls", 14_000), ("cpu-per-system-call", 3_000), ("cpu-per-kilobyte", 1_800)];

/// The virtual time that a sandboxed server's computing takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CpuCosts {
    /// The time of a thousand calls of Go functions.
    pub per_thousand_calls: Duration,
    /// The time of one system call.
    pub per_system_call: Duration,
    /// The time for each kilobyte that the server reads or writes.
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
        Statement::Workload(workload) => {
            [KV, CONTROL_PLANE].contains(&&*workload.kind)
                || matches!(workload.settings.get("rate"), Some(Value::Ramp(..)))
        }
        Statement::Expect(expect) => matches!(expect, Expect::Performance(_)),
        Statement::Option(settings) => settings.has("measure") || settings.has("benchmark"),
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
    matches!(statement, Statement::Workload(workload) if workload.kind == MONITOR)
        || needs.iter().any(|need| matches!(need, Capability::Apps | Capability::Http))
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
    for statement in script.statements() {
        if let Statement::Option(settings) = statement {
            given.0.extend(settings.0.iter().cloned());
        }
    }
    // The script's last setting of an option wins.
    given.0.reverse();
    if script.has(is_measuring) {
        let costs = CALIBRATION.map(|(name, ns)| (name, Value::Duration(Duration::from_nanos(ns))));
        let implied = costs.into_iter().chain([("measure", Value::Switch)]);
        given.0.extend(implied.map(|(name, value)| (name.to_owned(), value)));
    }
    if script.has(changes_flags) {
        given.0.push(("translate-flags".to_owned(), Value::Switch));
    }
    if given.has("benchmark") || script.has(needs_bytes) {
        // This comes first, so that it overrides the script's own `wire`.
        given.0.insert(0, ("wire".to_owned(), Value::word("bytes")));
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
    /// In `option reproduce=`, this word stands for every known bug.
    pub const ALL: &str = Policy::ALL;

    /// In `option accept=`, this word stands for the bugs that no patch of the server's minor
    /// version fixes.
    pub const UNFIXED: &str = Policy::UNFIXED;

    /// Draws the `wire` option from the seed. Only one seed in sixteen uses bytes, because they
    /// double the cost of a run.
    pub fn draw_wire(streams: &Streams) -> &'static str {
        if streams.stream("wire").below(16) == 0 { "bytes" } else { "messages" }
    }

    /// The settings that `option production` implies.
    pub fn production() -> Settings {
        Settings::of([
            ("wire", Value::word("bytes")),
            ("wal-segment", Value::word("64MB")),
            ("mmap", Value::Switch),
            ("follower-reads", Value::word("direct")),
            ("read-rounds", Value::word("thrifty")),
            ("renewals", Value::word("prompt")),
        ])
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
                ("wire", Value::Words(words)) if words.iter().any(|word| word == "drawn") => {
                    *words = vec![Options::draw_wire(&Streams::new(seed)).to_owned()];
                }
                ("wal-segment", Value::Words(words)) => {
                    if words.iter().any(|word| word == "drawn") {
                        *words = SEGMENTS.map(str::to_owned).to_vec();
                    }
                    draw_one(name, words, seed);
                }
                (
                    "wire" | "stored-values" | "follower-reads" | "read-rounds" | "renewals",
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

    /// The reason in `option doubt=`.
    pub fn doubt(&self) -> Option<&str> {
        self.settings.text("doubt")
    }

    /// Whether `option lenient` is set.
    pub fn is_lenient(&self) -> bool {
        self.settings.has("lenient")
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

    /// The length of the periods in which the load has one shape, if it varies.
    pub fn waves(&self) -> Option<Duration> {
        self.settings.duration("waves").filter(|length| !length.is_zero())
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

    /// The rules of the checker `app` that do not fail the run. With `option warn=none`, the list
    /// holds the word `none`, which names no rule.
    pub fn warned(&self) -> Vec<String> {
        match self.settings.words("warn") {
            [] => vec!["watch-gap".to_owned(), "retry-storm".to_owned()],
            words => words.to_vec(),
        }
    }

    /// Whether the script itself makes a retry storm a warning. The default of [`Options::warned`]
    /// does not count, because a storm ends the run early and leaves later expectations unchecked.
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

    /// Whether the servers in the sandbox reach each other's loopback addresses.
    pub fn shares_loopback(&self) -> bool {
        self.settings.has("shared-loopback")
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
        // A sandboxed program reports what it has read only in steps of 16 KB, so a window below
        // one step would never reopen. The minimum leaves room for two steps.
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

    /// Whether the run must not work around the known bug with this name.
    pub fn reproduces(&self, defect: &str) -> bool {
        self.reproduced().any(|name| name == defect || name == Options::ALL)
    }

    /// The known bugs whose findings do not fail the run, unless `option reproduce=` names them
    /// too.
    pub fn accepted(&self) -> impl Iterator<Item = &str> {
        self.settings.text("accept").unwrap_or_default().split_terminator(',')
    }

    /// When the run ends at the latest.
    pub fn until(&self) -> Option<Duration> {
        self.settings.duration("until")
    }

    /// How long recovery may take.
    pub fn recovery(&self) -> Duration {
        self.settings.duration("recovery").expect("it has a default")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seed_chooses_among_the_listed_wires() {
        let vocabulary = Vocabulary { options: OPTIONS, ..Vocabulary::default() };
        let text = "cluster n1 n2 n3\noption wire=messages,bytes\n";
        let script = detsim_language::parse("test", text, vocabulary).unwrap();
        let wires: Vec<Wire> = (0..64).map(|seed| Options::of(&script, seed).wire()).collect();
        assert!(wires.contains(&Wire::Messages) && wires.contains(&Wire::Bytes));
    }
}
