//! Generates scenarios for a cluster that an operator has configured. Only the load and the faults
//! differ between seeds.

use std::time::Duration;

use detsim_kernel::seed::{Draw, Streams};
use detsim_language::ast::{Expect, Flag, Statement, Target};
use detsim_language::value::Value;

use super::describe::{features, story};
use super::fit::Stage;
use super::lineup::Lineup;
use super::options::options;
use super::profiles::{LOSSES, Part, ProfileLines};
use super::timing::Timing;
use super::{Drawn, READY_WITHIN, Swarm, fault_phases, names, script};

/// The fault phase lasts at least this many election timeouts, so that several leaders are
/// replaced.
const ELECTIONS_MIN: u32 = 6;

/// A cluster whose size and settings are given.
#[derive(Debug)]
pub struct Cluster {
    /// The statements that configure and start the cluster.
    pub setup: Vec<Statement>,
    /// The number of members.
    pub members: usize,
    /// The longest election timeout of any member.
    pub election: Duration,
    /// How long the cluster may take to serve again after the faults.
    pub recovery: Duration,
}

impl Cluster {
    /// A cluster of this size with etcd's default settings. Each seed gives it the same workloads and
    /// nemeses.
    pub fn with_defaults(&self) -> Cluster {
        let members = Statement::Cluster {
            members: names(1..=self.members),
            sizes: Vec::new(),
            flags: Vec::new(),
        };
        let ready = Expect::Ready { targets: vec![Target::All], within: Some(READY_WITHIN) };
        Cluster { setup: vec![members, Statement::start_all(), Statement::Expect(ready)], ..*self }
    }
}

impl Swarm {
    /// The scenario of a seed for this cluster: one workload, and up to three families of faults.
    pub fn draw_for(&self, cluster: &Cluster, seed: u64) -> Drawn {
        let streams = &Streams::new(seed);
        let mut stream = streams.stream("swarm/cluster");
        // A workload part with statements of its own is left out, because it would change the
        // cluster, for example its users.
        let loads = self.scale.parts(Part::Workload).filter_map(|part| {
            let lines = self.fit_profile(part.lines(seed)).ok()?;
            let is_plain = lines.scripted().next().is_none();
            is_plain.then_some((part, lines))
        });
        let (part, load) = stream.pick(&Vec::from_iter(loads)).clone();

        let mut profiles = vec![part];
        // The operator's members must all survive, and keep their flags. No host stalls a chosen
        // function of etcd.
        let without = [&LOSSES[..], &["reconfigure", "stall"], &load.without].concat();
        let mut given = ProfileLines { members: names(1..=cluster.members), without, ..load };
        given.nemeses.retain(|nemesis| !given.without.contains(&&*nemesis.kind));
        let mut families = Lineup::families(&mut stream, self.scale, cluster.members);
        families.retain(|family| self.faults_of(family, seed, &given).is_some());
        for family in families.into_iter().take(*stream.pick(&[2, 3])) {
            // An earlier family may exclude this one, which then adds nothing.
            given.combine(self.faults_of(family, seed, &given).unwrap_or_default());
            profiles.push(family);
        }

        let flags = [Flag::new("election-timeout", &cluster.election.as_millis().to_string())];
        let timing = Timing::draw(streams, self.scale, &flags);
        let phase = self.faults.max(cluster.election * ELECTIONS_MIN);
        let stage = Stage { members: cluster.members, flags: &flags, phase };
        self.adapt(&mut given, &stage, timing.election_ms);
        let ProfileLines { workloads, nemeses, without, .. } = &given;
        let mut settings = options(streams, &timing, self.scale);
        // The latency is not random for a given cluster, and `recovery` is set below.
        settings.remove("latency");
        settings.remove("recovery");
        if let Some(names) = &self.accept {
            settings.set("accept", Value::Text(names.clone()));
        }

        let mut statements = vec![Statement::Seed(seed)];
        statements.extend(self.fit(Statement::Option(settings)));
        let recovery = Value::Duration(cluster.recovery + timing.recovery());
        statements.push(Statement::option("recovery", recovery));
        let reproduced = self.reproduce.clone().map(Value::Text);
        statements.extend(reproduced.map(|names| Statement::option("reproduce", names)));
        statements.extend(cluster.setup.iter().cloned());
        // The operator's settings may make the members compare hashes, so the anchor is always put
        // for servers that need it.
        statements.extend(self.anchor());
        statements.extend(workloads.iter().cloned().map(Statement::Workload));
        statements.extend(fault_phases(nemeses, phase, 1, Duration::ZERO));
        statements.extend(self.ending(streams, without));

        let story = story(seed, cluster.members, &profiles, workloads, nemeses, phase);
        Drawn {
            script: script(story, statements),
            features: features(cluster.members, workloads, nemeses, &timing, 1),
            profiles: Vec::new(),
        }
    }
}
