//! Gives falsified responses to the checkers, and counts those that they catch.

use std::collections::{BTreeMap, BTreeSet};

use detsim::run::{Registry, judge};
use detsim_record::{Call, RunRecord, Verdict};

use super::falsify::{self, Lie, variant};
use super::legal;

/// How often the same falsification is tried, each time in another record.
const REPEATS: usize = 2;
/// How many responses of each kind are falsified in one record.
const SAMPLES: usize = 4;

/// The results so far.
#[derive(Default)]
pub struct Score {
    told: BTreeMap<(String, String), Vec<String>>,
    /// For each kind of response: how many illegal histories the checkers caught, and how many
    /// there were.
    pub kinds: BTreeMap<String, (usize, usize)>,
    /// The illegal histories that the checkers missed.
    pub survivors: Vec<String>,
    /// How many falsifications were skipped because a correct etcd could respond that way, by
    /// reason.
    pub legal: BTreeMap<&'static str, usize>,
    /// The kinds of requests whose responses were falsified.
    pub requests: BTreeSet<String>,
}

impl Score {
    /// Falsifies some responses of a passing run, one at a time.
    pub fn add_sample(&mut self, run: &RunRecord, registry: &Registry) {
        let name = format!("{} with seed {}", run.scenario, run.seed);
        for lie in sample(run) {
            let told = self.told.entry((lie.kind.clone(), lie.what.clone())).or_default();
            if told.len() == REPEATS || told.contains(&name) {
                continue;
            }
            if legal::reason(&run.history, &lie).is_none() {
                told.push(name.clone());
            }
            self.tell(&lie, run, registry, &name);
        }
    }

    /// Falsifies every response of a passing run in every way, once for each distinct request.
    pub fn add_all(&mut self, run: &RunRecord, registry: &Registry) {
        let history = &run.history;
        let of_operations =
            history.operations.iter().flat_map(|answered| falsify::of_operation(history, answered));
        let of_messages =
            (0..history.watched.len()).flat_map(|at| falsify::of_message(history, at));
        for lie in of_operations.chain(of_messages) {
            let request = format!("{:?}", history.operations[lie.op.0 as usize].call);
            let told = self.told.entry((lie.kind.clone(), lie.what.clone())).or_default();
            if !told.contains(&request) {
                told.push(request.clone());
                self.tell(&lie, run, registry, &format!("{}, {request}", run.scenario));
            }
        }
    }

    fn tell(&mut self, lie: &Lie, run: &RunRecord, registry: &Registry, place: &str) {
        if let Some(reason) = legal::reason(&run.history, lie) {
            *self.legal.entry(reason).or_default() += 1;
            return;
        }
        let mut falsified = run.clone();
        if lie.tell(&mut falsified.history).is_none() {
            return;
        }
        self.requests.insert(match &run.history.operations[lie.op.0 as usize].call {
            Call::Auth(call) => variant(call),
            Call::Concurrency(call) => variant(call),
            call => variant(call),
        });
        let verdict = judge(registry, falsified.observed).verdict;
        let is_caught = verdict > Verdict::Undecided;
        let (caught, all) = self.kinds.entry(lie.kind.clone()).or_default();
        *caught += usize::from(is_caught);
        *all += 1;
        if !is_caught {
            let Lie { kind, what, op, .. } = lie;
            let log = if run.internals.committed.is_empty() { " without a Raft log" } else { "" };
            let end = if verdict == Verdict::Undecided { ", now undecided" } else { "" };
            self.survivors.push(format!("{kind} {what}{log}: op {} of {place}{end}", op.0));
        }
    }

    /// How many illegal histories the checkers caught, and how many there were.
    pub fn total(&self) -> (usize, usize) {
        self.kinds.values().fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1))
    }
}

/// The falsifications of a few responses of each kind, spread over the run.
fn sample(run: &RunRecord) -> Vec<Lie> {
    let history = &run.history;
    let spread = |all: Vec<usize>| {
        let step = all.len().div_ceil(SAMPLES);
        let mut some = Vec::from_iter(all.into_iter().skip(step / 2).step_by(step));
        let turn = run.seed as usize % some.len();
        some.rotate_left(turn);
        some
    };
    let mut operations = BTreeMap::<_, Vec<_>>::new();
    let mut messages = BTreeMap::<_, Vec<_>>::new();
    for operation in
        history.operations.iter().filter(|operation| operation.invoked < operation.completed)
    {
        let Some(reply) = operation.reply() else { continue };
        operations
            .entry((
                variant(&operation.call),
                variant(&reply.body),
                operation.call.is_linearizable(),
            ))
            .or_default()
            .push(operation.id.0 as usize);
    }
    for (at, it) in history.watched.iter().enumerate() {
        messages
            .entry((it.message.created, it.message.canceled, it.message.progress))
            .or_default()
            .push(at);
    }
    let of_operations = operations
        .into_values()
        .flat_map(spread)
        .flat_map(|at| falsify::of_operation(history, &history.operations[at]));
    of_operations
        .chain(
            messages.into_values().flat_map(spread).flat_map(|at| falsify::of_message(history, at)),
        )
        .collect()
}
