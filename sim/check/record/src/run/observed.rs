//! What happened in one run. It has no verdict, which only the judge can add.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Build, Ending, Execution, Policy};
use crate::{
    Clock, Environment, Evidence, History, Internals, MemberIndex, OpId, Operation, PerMember,
    RaftState, Situation, Source,
};

/// The facts of a run, as the runner returns them.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Observed {
    /// The build of detsim that ran it, if known. This field is first, so that a file of a newer
    /// format fails with that reason and not at some later field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recorded_by: Option<Build>,
    /// The scenario's name: `partition/leader-isolated`.
    pub scenario: String,
    /// The seed.
    pub seed: u64,
    /// The world: `loop`.
    pub world: String,
    /// The world's servers and settings, if it has real servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub environment: Option<Environment>,
    /// Digest of the binary that ran it; empty if unknown.
    pub binary: String,
    /// Sentences that say which requests the run avoided, and because of which known bug.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub avoided: Vec<String>,
    /// Whether the run is the result of shrinking, so that its maintenance requests are worth
    /// listing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_shrunk: bool,
    /// The difficult situations that the run's applications were in.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub situations: Vec<Situation>,
    /// The names of the applications that no fault has reached.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreached_apps: Vec<String>,
    /// Hash of all events; `None` in nondeterministic worlds.
    pub trace_hash: Option<u64>,
    /// Simulated time that passed, in nanoseconds.
    pub simulated_ns: u64,
    /// CPU time in nanoseconds, measured outside the run; 0 if not measured.
    pub cpu_ns: u64,
    /// How many client operations were invoked.
    pub operations: u64,
    /// The scenario with its random choices written out; replays the run.
    pub plan: String,
    /// Set if the history was imported from a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<Source>,
    /// What the script asks to check and to tolerate.
    pub policy: Policy,
    /// How the script was carried out.
    pub execution: Execution,
    /// Black-box observations.
    pub history: History,
    /// White-box observations.
    pub internals: Internals,
    /// The members' logs, and which real servers they were.
    pub evidence: Evidence,
}

impl Observed {
    /// A run in which nothing has happened yet.
    pub fn of(scenario: &str, seed: u64) -> Observed {
        Observed { scenario: scenario.to_owned(), seed, ..Observed::default() }
    }

    /// The same run with another ending.
    #[must_use]
    pub fn ended(mut self, ending: Ending) -> Observed {
        self.execution.ending = ending;
        self
    }

    /// How reports name an operation: `#78`, or where it stands in an imported file: `line 79`.
    pub fn operation_name(&self, op: OpId) -> String {
        let location = self.source.as_ref().and_then(|source| source.locations.get(op.0 as usize));
        location.cloned().unwrap_or_else(|| format!("#{}", op.0))
    }

    /// The member that an operation was sent to. An imported history may not say.
    pub fn target(&self, operation: &Operation) -> Option<&str> {
        let name = self.history.members.at(operation.member)?;
        (!name.0.is_empty()).then_some(name.0.as_str())
    }

    /// The unit of the history's times.
    pub fn clock(&self) -> Clock {
        self.source.as_ref().map_or(Clock::Nanoseconds, |source| source.clock)
    }

    /// Whether it is known when members ran and which faults were active. Other tools' histories
    /// have only the clients' side.
    pub fn has_cluster(&self) -> bool {
        self.source.is_none() || !self.history.nemesis_events.is_empty()
    }

    /// The command-line options that select its world.
    pub fn world_arguments(&self) -> Vec<String> {
        match (&self.environment, self.world.as_str()) {
            (Some(environment), _) => environment.arguments(),
            (None, "" | "loop") => Vec::new(),
            // An older record, without its servers.
            (None, world) => vec!["--world".to_owned(), world.to_owned()],
        }
    }

    /// The members' raft states over time, for display: as observed in a simulation, or as real
    /// servers logged them.
    pub fn raft_states(&self) -> &[RaftState] {
        if self.internals.raft.is_empty() { &self.evidence.roles } else { &self.internals.raft }
    }

    /// Member indices by member ID, as far as they were observed inside the members. It lacks the
    /// ID 0, which stands for no member, as in a state without a leader.
    pub fn identities(&self) -> BTreeMap<u64, MemberIndex> {
        let known = self.internals.identities.indexed().map(|(index, identity)| (*identity, index));
        let seen = self.raft_states().iter().map(|state| (state.identity, state.member));
        known.chain(seen).filter(|(identity, _)| *identity != 0).collect()
    }
}
