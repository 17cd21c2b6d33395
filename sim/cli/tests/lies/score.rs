//! Tells lies to the judge, and counts those that it catches.

use std::collections::BTreeMap;

use detsim_record::{RunRecord, Verdict};

use super::falsify::{self, Lie, variant};
use super::legal;

/// How often the same lie is told, each time in another record.
const REPEATS: usize = 2;
/// How many answers of each kind are tried in one record.
const SAMPLES: usize = 4;

/// The results so far.
#[derive(Default)]
pub struct Score {
    told: BTreeMap<(String, String), Vec<String>>,
    /// By kind, how many illegal histories have failed, and how many there were.
    pub kinds: BTreeMap<String, (usize, usize)>,
    /// The illegal histories that have not failed.
    pub survivors: Vec<String>,
    /// The lies that are not told, because a correct etcd may answer so, by reason.
    pub legal: BTreeMap<&'static str, usize>,
}

impl Score {
    /// Falsifies answers of a green run, one at a time.
    pub fn add(&mut self, run: &RunRecord, judge: impl Fn(RunRecord) -> Verdict) {
        let name = format!("{} with seed {}", run.scenario, run.seed);
        for lie in sample(run) {
            let told = self.told.entry((lie.kind.clone(), lie.what.clone())).or_default();
            if told.len() == REPEATS || told.contains(&name) {
                continue;
            }
            if let Some(reason) = legal::reason(&run.history, &lie) {
                *self.legal.entry(reason).or_default() += 1;
                continue;
            }
            told.push(name.clone());
            let mut falsified = run.clone();
            if lie.tell(&mut falsified.history).is_none() {
                continue;
            }
            let is_caught = judge(falsified) > Verdict::Undecided;
            let (caught, all) = self.kinds.entry(lie.kind.clone()).or_default();
            (*caught, *all) = (*caught + usize::from(is_caught), *all + 1);
            if !is_caught {
                self.survivors
                    .push(format!("{} {}: op {} of {name}", lie.kind, lie.what, lie.op.0));
            }
        }
    }

    /// How many illegal histories have failed, and how many there were.
    pub fn total(&self) -> (usize, usize) {
        self.kinds.values().fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1))
    }
}

/// The lies about some answers of each kind, which are spread over the run.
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
