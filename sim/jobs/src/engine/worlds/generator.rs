//! Fits the generator of random scenarios to what a world and its servers can run.

use std::sync::Arc;
use std::time::Duration;

use detsim::capability::Capability;
use detsim::language::Script;
use detsim::language::ast::Flag;
use detsim::language::flags::{SERVER, long};
use detsim::language::value::show_duration;
use detsim::run::Registry;
use detsim::swarm::{LIMITS, Swarm};
use detsim::world::Launch;
use detsim_sandbox::{Code, has_variable};
use detsim_servers::Server;

use super::Choice;
use crate::engine::Usage;
use crate::engine::library::Loaded;

/// The options that change which scenario a seed generates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Generation {
    /// For how long the scenario injects faults. `None` means the world's default.
    pub faults: Option<Duration>,
    /// The known bugs of etcd that the scenario may trigger, separated by commas.
    pub reproduce: Option<String>,
}

impl Generation {
    /// The same as command-line options.
    pub(super) fn arguments(&self) -> Vec<String> {
        let options =
            [("--faults", self.faults.map(show_duration)), ("--reproduce", self.reproduce.clone())];
        options
            .into_iter()
            .filter_map(|(flag, value)| Some([flag.to_owned(), value?]))
            .flatten()
            .collect()
    }
}

impl Choice {
    /// Returns the same world, in which scenarios are generated with these options.
    #[must_use]
    pub fn generating(&self, generation: &Generation) -> Choice {
        self.changed(&|choice| choice.generation = generation.clone())
    }

    /// Creates the generator of scenarios that this world and its servers can run.
    ///
    /// # Errors
    ///
    /// If the world cannot be made.
    pub fn swarm(&self) -> Result<Swarm, Usage> {
        // This world is made only to ask for its capabilities and known bugs, and never runs.
        let empty = Loaded::new("", Script::default(), Registry::BUILT_IN);
        let world = (self.kind.make)(self, &empty, Capability::ALL, 0)
            .map_err(|error| Usage(error.to_string()))?;
        let mut capabilities = world.capabilities().clone();
        // A seed must generate the same scenario on every machine. So backups are always generated,
        // and a scenario that needs a missing `etcdutl` is skipped later.
        if self.kind.has_servers() {
            capabilities.grant(Capability::Backups);
        }
        let has_etcd = self.servers.iter().any(|server| server.release.is_some());
        // A generated scenario lowers a limit of etcd by setting a Go variable in the binary.
        let can_set = |name: &&str| {
            capabilities.has(Capability::GoVariables)
                && self.servers.iter().any(|server| has_variable(&server.program, name))
        };
        let can_stall = capabilities.has(Capability::Stalls);
        let for_flags = self.servers.clone();
        let for_code = self.servers.clone();
        Ok(Swarm {
            faults: self.generation.faults.unwrap_or(self.kind.scale().faults),
            reproduce: self.generation.reproduce.clone(),
            takes: Arc::new(move |flag| all_accept(&for_flags, flag)),
            has_code: Arc::new(move |name| can_stall && all_have_code(&for_code, name)),
            accept: self.criteria.accepted_in_generated().filter(|_| has_etcd),
            defects: world.known_defects(),
            limits: LIMITS.iter().map(|(variable, _)| *variable).filter(can_set).collect(),
            ..Swarm::new(self.kind.scale(), capabilities)
        })
    }
}

/// Whether all servers accept a flag with its first value. `server=N` needs at least N servers.
fn all_accept(servers: &[Server], flag: &Flag) -> bool {
    if flag.name == SERVER {
        return flag.choices[0].parse().is_ok_and(|nth: usize| nth <= servers.len());
    }
    let flags = vec![(long(&flag.name).to_owned(), flag.choices[0].clone())];
    let launch = Launch { flags, is_translated: true, ..Launch::default() };
    servers.iter().all(|server| server.flags(&launch).is_ok())
}

/// Whether every server has a function within the code that `name` stands for.
fn all_have_code(servers: &[Server], name: &str) -> bool {
    servers.iter().all(|server| {
        Code::of(&server.program).functions.iter().any(|function| function.is_within(name))
    })
}
