//! Generates the work of a careless operator: a bootstrap, and then a few procedures, each of which
//! draws its details and its mistakes.
//!
//! The operator keeps a model of the cluster, and writes what etcd must do as expectations. Each
//! procedure repairs its mistakes, and ends with one cluster whose members and keys are known. So any
//! procedure can follow any other.

mod members;
mod recoveries;

use std::collections::BTreeSet;

use detsim_harness::run::VOCABULARY;
use detsim_kernel::seed::{Draw, Stream, Streams};
use detsim_language::ast::Flag;
use detsim_language::parse;
use detsim_record::words::{and, counted};
use detsim_spec::joining::{Cluster, Founding, Hosts};

use super::{Drawn, Swarm};

/// Appends lines to the scenario.
macro_rules! say {
    ($operator:ident: $($line:literal),+ $(,)?) => {{ $($operator.lines.push(format!($line));)+ }};
}
use say;

/// The number of hosts, of which a cluster has at most `MEMBERS_MAX`.
const HOSTS: usize = 7;
const MEMBERS_MAX: usize = 5;
const SIZES: [(u64, usize); 5] = [(2, 1), (1, 2), (8, 3), (1, 4), (2, 5)];
/// The first is etcd's default.
const TOKENS: [&str; 3] = ["etcd-cluster", "second", "third"];
/// The beginning of the keys that the model knows.
const PREFIX: &str = "op/";
const LOAD: &str = "workload mixed clients=3 rate=80/s keys=4";
/// The flags of all hosts, with their possible values.
const FLAGS: [(&str, &[&str]); 5] = [
    ("election-timeout", &["500"]),
    ("snapshot-count", &["5", "20", "10000"]),
    ("snapshot-catchup-entries", &["2", "5000"]),
    ("pre-vote", &["true", "true", "false"]),
    ("backend-batch-interval", &["100ms", "100ms", "10s"]),
];

type Procedure = fn(&mut Operator);

/// What may follow the bootstrap, with its weight and its name.
const PROCEDURES: [(u64, (&str, Procedure)); 7] = [
    (5, ("restore", Operator::restore)),
    (4, ("replacement", Operator::replace)),
    (3, ("forced cluster", Operator::force)),
    (2, ("new member", Operator::grow)),
    (1, ("removal", Operator::shrink)),
    (1, ("restart with other flags", Operator::restart_carelessly)),
    (1, ("crash", Operator::crash)),
];

/// The scenario so far, and the state in which it leaves the cluster.
struct Operator {
    stream: Stream,
    lines: Vec<String>,
    cluster: Cluster,
    /// The keys that the cluster must have.
    keys: Vec<String>,
    /// How many keys were written, in any cluster.
    written: usize,
    /// The keys of each backup.
    backups: Vec<Vec<String>>,
    /// Whether `strict-reconfig-check` is on.
    is_strict: bool,
    /// The flags of the other clusters that have existed, also with a single member.
    former: Vec<Founding>,
    /// Whether the cluster comes from a restore.
    is_restored: bool,
    /// Whether a host has lost power since the last change of members.
    has_dead_streams: bool,
    /// Whether a member was started with `force-new-cluster`.
    was_forced: bool,
    /// Whether the first such start followed a crash, which needs `option forced-loss`.
    may_lose_last: bool,
    /// Whether two clusters have served at the same time.
    has_second_cluster: bool,
    /// The mistakes that were made, for the statistics of a sweep.
    mistakes: BTreeSet<String>,
}

fn name(host: usize) -> String {
    format!("n{host}")
}

fn names(hosts: &Hosts) -> String {
    Vec::from_iter(hosts.iter().map(|host| name(*host))).join(" ")
}

/// The flags `token` and `initial-cluster`.
fn flags(Founding { token, hosts }: &Founding) -> String {
    let list = Vec::from_iter(hosts.iter().map(|host| format!("n{host}=${{n{host}.peer}}")));
    format!("token={token} initial-cluster={}", list.join(","))
}

impl Operator {
    fn any_of(&mut self, hosts: &Hosts) -> usize {
        *self.stream.pick(&Vec::from_iter(hosts.iter().copied()))
    }

    fn shuffled(&mut self, hosts: &Hosts) -> Vec<usize> {
        let mut order = Vec::from_iter(hosts.iter().copied());
        self.stream.shuffle(&mut order);
        order
    }

    /// The name of a running member.
    fn any_member(&mut self) -> String {
        name(self.any_of(&self.cluster.up.clone()))
    }

    /// The hosts outside of the member list. They are down, and may have old data.
    fn spares(&self) -> Hosts {
        &Hosts::from_iter(1..=HOSTS) - &self.cluster.hosts()
    }

    fn note(&mut self, mistake: &str) {
        say!(self: "# The mistake: {mistake}.");
        self.mistakes.insert(format!("mistake: {mistake}"));
    }

    /// Ends some members in any way.
    fn end(&mut self, hosts: &Hosts) {
        let (how, who) = (self.stream.pick(&["kill", "stop", "power-loss"]), names(hosts));
        say!(self: "{how} {who}");
        self.has_dead_streams |= *how == "power-loss";
        self.cluster.up.retain(|host| !hosts.contains(host));
    }

    /// Waits until the running members serve under one leader.
    fn await_service(&mut self) {
        let up = names(&self.cluster.up);
        say!(self: "expect {up} ready within=60s", "expect leader in {up} within=60s");
        for host in &self.cluster.up {
            self.cluster.seats.get_mut(host).expect("it is a member").has_served = true;
        }
    }

    /// Writes a new key through a host, and returns it.
    fn put(&mut self, via: &str) -> String {
        self.written += 1;
        let key = format!("{PREFIX}{:02}", self.written);
        say!(self: "put {key} v via={via}");
        key
    }

    fn expect_keys(&mut self, host: usize, keys: &[String], how: &str) {
        let keys = keys.join(",");
        say!(self: "get {PREFIX} prefix{how} via=n{host}; expect keys={keys}");
    }

    /// Requires that the running members are one cluster, take a write, and have exactly the keys.
    fn verify(&mut self) {
        self.await_service();
        let via = self.any_member();
        let key = self.put(&via);
        self.keys.push(key);
        for host in self.cluster.up.clone() {
            self.expect_keys(host, &self.keys.clone(), "");
        }
        let (up, all) = (names(&self.cluster.up), names(&self.cluster.hosts()));
        if self.cluster.up.len() > 1 {
            say!(self: "expect same-cluster {up}");
        }
        if up == all {
            say!(self: "expect stored-members {all}");
        }
    }

    /// Sometimes adds a burst of other requests, and sometimes saves a backup for a later restore.
    fn pass_time(&mut self) {
        if self.stream.one_in(3) {
            say!(self: "{LOAD}", "wait 300ms", "settle");
        }
        if self.stream.one_in(3) {
            self.save();
        }
    }

    fn crash(&mut self) {
        let all = self.cluster.up.clone();
        self.end(&all);
        let who = names(&all);
        say!(self: "start {who}");
        self.cluster.up = all;
    }

    /// The hosts that the scenario has named so far.
    fn used(&self) -> Hosts {
        let words = self.lines.iter().flat_map(|line| line.split(|it: char| !it.is_alphanumeric()));
        let words = BTreeSet::from_iter(words);
        (1..=HOSTS).filter(|host| words.contains(&*name(*host))).collect()
    }

    /// Draws the whole scenario, and returns the names of its procedures.
    fn work(&mut self) -> Vec<&'static str> {
        self.bootstrap();
        // The findings that this expects would hide those of any other procedure.
        if self.stream.one_in(25) {
            self.verify();
            self.lose_all_data();
            say!(self: "check all");
            return vec!["second bootstrap"];
        }
        let mut done = Vec::new();
        for _ in 0..self.stream.within(1..=3) {
            self.verify();
            self.pass_time();
            let (name, procedure) = *self.stream.weigh(&PROCEDURES);
            say!(self: "", "# The procedure: {name}.");
            procedure(self);
            done.push(name);
        }
        self.verify();
        say!(self: "", "# The cluster survives a restart.");
        self.crash();
        self.verify();
        let gone = names(&(&self.used() - &self.cluster.hosts()));
        let except = if gone.is_empty() { "" } else { " except " };
        say!(self: "converge{except}{gone}", "check all");
        done
    }
}

impl Swarm {
    /// The operator's scenario of a seed. `None` if the world cannot run it.
    pub(super) fn operate(&self, seed: u64) -> Option<Drawn> {
        let mut stream = Streams::new(seed).stream("swarm/operator");
        let (size, is_strict) = (*stream.weigh(&SIZES), stream.one_in(3));
        let strict = Flag::new("strict-reconfig-check", &is_strict.to_string());
        let drawn = FLAGS.map(|(name, values)| Flag::new(name, stream.pick(values)));
        let common = drawn.into_iter().chain([strict]).filter(|flag| self.has_flag(flag));
        let common = common.chain(self.garbage_collection());
        let common = String::from_iter(common.map(|flag| flag.to_string()));
        let founding = Founding { token: stream.pick(&TOKENS), hosts: (1..=size).collect() };
        let lines = vec![format!("cluster {}{common}", names(&founding.hosts))];
        let mut operator = Operator {
            stream,
            lines,
            cluster: Cluster::founded(founding),
            keys: Vec::new(),
            written: 0,
            backups: Vec::new(),
            is_strict,
            former: Vec::new(),
            is_restored: false,
            has_dead_streams: false,
            was_forced: false,
            may_lose_last: false,
            has_second_cluster: false,
            mistakes: BTreeSet::new(),
        };
        let done = operator.work();
        let spares = operator.used().split_off(&(size + 1));
        let spares = spares.into_iter().map(|host| format!("member n{host}{common}"));
        let Operator { mut lines, mistakes, has_second_cluster, may_lose_last, .. } = operator;
        // The checker of leases cannot tell those of two clusters apart.
        for line in lines.iter_mut().filter(|line| has_second_cluster && *line == LOAD) {
            *line += " leases=0%";
        }
        lines.splice(1..1, spares);
        let loss = if may_lose_last { " forced-loss" } else { "" };
        lines
            .insert(0, format!("needs virtual-time\noption client-timeout=20s linger=500ms{loss}"));

        let body = parse("operator", &lines.join("\n"), VOCABULARY)
            .unwrap_or_else(|errors| panic!("seed {seed}: {}", errors[0]));
        self.require(detsim_language::needs(&body, VOCABULARY).map(|it| it.capability)).ok()?;
        let size = counted(size, "members");
        let procedures = and(done.iter().map(|name| format!("a {name}")).collect());
        let mut script =
            self.head(seed, &format!("an operator bootstraps {size}, and does {procedures}"));
        script.lines.extend(body.lines);
        let procedures = BTreeSet::from_iter(done.iter().map(|name| format!("procedure: {name}")));
        let features = [size].into_iter().chain(procedures).chain(mistakes).collect();
        Some(Drawn { script, features, profiles: Vec::new() })
    }
}
