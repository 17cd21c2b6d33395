//! An application's handle to the cluster. It opens channels to the members and injects faults.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use detsim::language::Script;
use detsim::language::ast::Statement;
use detsim::record::MemberIndex;
use detsim::run::Registry;
use detsim::seed::{Stream, Streams};

use crate::channel::{self, Channel, ChannelOptions};
use crate::relay::{Report, Reporter};
use crate::simulator::Simulator;

/// The text given to `Cluster::inject` is not an action of the scenario language.
#[derive(Debug, thiserror::Error)]
#[error("cannot inject `{text}`: {why}")]
pub struct InvalidAction {
    text: String,
    why: String,
}

type Change<S> = Box<dyn FnOnce(&mut <S as Simulator>::Sim) + Send>;

struct Member {
    name: String,
    was_started: bool,
}

struct State<S: Simulator> {
    /// The scenario's text, which declares the names that actions use.
    scenario: String,
    streams: Streams,
    /// How many random streams were handed out. The count names the next stream.
    streams_opened: u64,
    /// The declared members, by `MemberIndex`.
    members: Vec<Member>,
    /// The changes that `with_sim` has queued for the end of the current step.
    changes: Vec<Change<S>>,
}

/// A handle to the cluster of one run. Clones share it.
pub struct Cluster<S: Simulator> {
    state: Arc<Mutex<State<S>>>,
    reporter: Reporter,
}

impl<S: Simulator> Clone for Cluster<S> {
    fn clone(&self) -> Cluster<S> {
        Cluster { state: Arc::clone(&self.state), reporter: self.reporter.clone() }
    }
}

impl<S: Simulator> Cluster<S> {
    /// A channel with the default options.
    pub fn channel(&self) -> Channel {
        self.channel_with(ChannelOptions::default())
    }

    /// A gRPC channel. It connects at its first call, from the host that makes that call.
    pub fn channel_with(&self, options: ChannelOptions) -> Channel {
        let cluster = self.clone();
        channel::open::<S>(options, self.random(), move || cluster.members())
    }

    /// The names of the members that have been started so far. Each member's host has the same
    /// name. Each serves clients at port 2379. There are none before the simulation's first step.
    pub fn members(&self) -> Vec<String> {
        let state = self.state();
        let started = state.members.iter().filter(|member| member.was_started);
        started.map(|member| member.name.clone()).collect()
    }

    /// A new stream of random numbers, which follows from the run's seed.
    pub fn random(&self) -> Stream {
        let mut state = self.state();
        state.streams_opened += 1;
        state.streams.stream(&format!("application/{}", state.streams_opened))
    }

    /// Performs an action that an `at` line of the scenario could contain, such as `kill leader` or
    /// `heal`, right after the simulation's current step. The run fails if the scenario is not
    /// executing a `run` statement at that time, or if the fault has no target.
    ///
    /// # Errors
    ///
    /// If the text is not one such action.
    pub fn inject(&self, action: &str) -> Result<(), InvalidAction> {
        let invalid = |why: &str| InvalidAction { text: action.to_owned(), why: why.to_owned() };
        if action.contains('\n') {
            return Err(invalid("expected one line"));
        }
        let text = format!("{}\nat 0s {action}", self.state().scenario);
        let script = Registry::BUILT_IN.parse("", &text).map_err(|errors| {
            // Drop the line and column, which refer to a text that the caller has never seen.
            let error = errors[0].to_string();
            invalid(error.split_once(": ").map_or(&error, |(_, why)| why))
        })?;
        let Some(Statement::At(_, parsed)) = script.statements().last() else {
            return Err(invalid("expected an action, such as `kill n1`"));
        };
        self.reporter.tell(Report::Asked(Box::new(parsed.clone())));
        Ok(())
    }

    /// Runs `change` on the simulation after its current step, for example to crash or restart one
    /// of the application's hosts. Tasks cannot do that themselves, because it needs exclusive
    /// access to the simulation.
    pub fn with_sim(&self, change: impl FnOnce(&mut S::Sim) + Send + 'static) {
        self.state().changes.push(Box::new(change));
    }

    pub(crate) fn new(script: &Script, seed: u64, reporter: Reporter) -> Cluster<S> {
        let state = State {
            scenario: script.to_string(),
            streams: Streams::new(seed),
            streams_opened: 0,
            members: Vec::new(),
            changes: Vec::new(),
        };
        Cluster { state: Arc::new(Mutex::new(state)), reporter }
    }

    pub(crate) fn reporter(&self) -> Reporter {
        self.reporter.clone()
    }

    /// Adds a member. Members must be declared in the order of their indexes.
    pub(crate) fn declare(&self, member: &str) {
        self.state().members.push(Member { name: member.to_owned(), was_started: false });
    }

    pub(crate) fn note_start(&self, member: MemberIndex) {
        self.state().members[member.0].was_started = true;
    }

    pub(crate) fn apply_changes(&self, sim: &mut S::Sim) {
        // The lock is released first, because a change may use the cluster.
        let changes = std::mem::take(&mut self.state().changes);
        for change in changes {
            change(sim);
        }
    }

    fn state(&self) -> MutexGuard<'_, State<S>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
