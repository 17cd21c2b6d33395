//! Random histories of every model, written in an external format and read through its importer.
//!
//! Concurrent clients call a serial implementation, so each history is valid. Then one answer is
//! falsified, and the verdict must be that of a brute force over all orders, which shares nothing
//! with the checkers. `DETSIM_HISTORIES` sets the number of histories for each model.

mod etcd;
mod objects;
mod writers;

use detsim_kernel::seed::{Draw, Stream, Streams};

use super::rules;
use crate::import::Imported;

/// A sequential specification with the format of its histories.
trait Model {
    type State: Clone + Default;
    type Call: Clone;
    type Answer: Clone + PartialEq;

    /// Generates a request that suits the state. `serial` is different for each request.
    fn draw(&self, rng: &mut Stream, state: &Self::State, serial: u32) -> Self::Call;

    fn apply(&self, state: &mut Self::State, call: &Self::Call) -> Self::Answer;

    /// How the format records an answer.
    fn recorded(&self, answer: Self::Answer) -> End<Self::Answer>;

    /// How the format records a request that was rejected before it could take effect.
    fn rejected(&self) -> End<Self::Answer>;

    /// Records what is seen of a run besides its answers.
    fn observe(&mut self, _rng: &mut Stream, _states: &[(u64, Self::State)]) {}

    /// Whether a final state explains what `observe` recorded.
    fn explains(&self, _state: &Self::State) -> bool {
        true
    }

    /// Tries to change one answer.
    fn falsify(&mut self, rng: &mut Stream, run: &mut Run<Self>) -> bool;

    /// The history's text, and its import.
    fn import(&self, rng: &mut Stream, operations: &[Operation<Self>]) -> (String, Imported);
}

#[derive(Clone, PartialEq)]
enum End<A> {
    Answered(A),
    Failed,
    Unknown,
}

struct Operation<M: Model + ?Sized> {
    process: u64,
    call: M::Call,
    invoked: u64,
    /// When the client got an answer or gave up.
    returned: u64,
    end: End<M::Answer>,
}

struct Run<M: Model + ?Sized> {
    operations: Vec<Operation<M>>,
    /// Each state, with the time at which it began.
    states: Vec<(u64, M::State)>,
}

/// Runs at least `count` operations. Each takes effect at a moment of its interval, or is rejected,
/// or times out and takes effect at any later time or never. The last one is answered.
fn run<M: Model>(model: &M, rng: &mut Stream, count: u64) -> Run<M> {
    let clients = rng.within(1..=4);
    let unknown_per_10k = *rng.pick(&[0, 1_000, 3_000]);
    let mut free = vec![(0, 0); clients as usize];
    let mut moments: Vec<(u64, usize, Moment)> = Vec::new();
    let mut times = Vec::new();
    for nth in 0..count as usize {
        let client = rng.below(clients);
        let (since, crashes) = &mut free[client as usize];
        let invoked = *since + rng.within(10..=30);
        let returned = invoked + rng.within(2..=60);
        let is_last = nth + 1 == count as usize;
        let is_unknown = !is_last && rng.chance_per_10k(unknown_per_10k);
        moments.push((invoked, nth, Moment::Invoked));
        match (is_unknown, rng.below(12)) {
            (true, 0..4) => {}
            (true, _) => moments.push((invoked + rng.within(1..=150), nth, Moment::Applied)),
            (false, 0) if !is_last => moments.push((returned, nth, Moment::Rejected)),
            (false, _) => moments.push((rng.within(invoked..=returned), nth, Moment::Answered)),
        }
        times.push((client + clients * *crashes, invoked, returned));
        (*since, *crashes) = (returned, *crashes + u64::from(is_unknown));
    }
    moments.sort_unstable();
    let mut operations: Vec<Option<Operation<M>>> = times.iter().map(|_| None).collect();
    let mut states = vec![(0, M::State::default())];
    for (now, nth, moment) in moments {
        let mut state = states[states.len() - 1].1.clone();
        let (process, invoked, returned) = times[nth];
        let operation = operations[nth].get_or_insert_with(|| {
            let call = model.draw(rng, &state, nth as u32 + 1);
            Operation { process, call, invoked, returned, end: End::Unknown }
        });
        match moment {
            Moment::Invoked => continue,
            Moment::Rejected => operation.end = model.rejected(),
            Moment::Applied => drop(model.apply(&mut state, &operation.call)),
            Moment::Answered => {
                operation.end = model.recorded(model.apply(&mut state, &operation.call))
            }
        }
        states.push((now, state));
    }
    Run { operations: operations.into_iter().flatten().collect(), states }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Moment {
    Invoked,
    Rejected,
    /// The request takes effect, and its client does not learn it.
    Applied,
    Answered,
}

/// Whether some order of the operations that are `left` explains their answers from `state` on.
fn has_order<M: Model>(model: &M, state: &M::State, left: &[&Operation<M>]) -> bool {
    let answered = left.iter().filter(|it| matches!(it.end, End::Answered(_)));
    let until = answered.map(|it| it.returned).min();
    if until.is_none() && model.explains(state) {
        return true;
    }
    left.iter().enumerate().any(|(nth, next)| {
        if next.end == End::Failed || until.is_some_and(|until| next.invoked > until) {
            return false;
        }
        let mut state = state.clone();
        let end = model.recorded(model.apply(&mut state, &next.call));
        (next.end == End::Unknown || next.end == end)
            && has_order(model, &state, &[&left[..nth], &left[nth + 1..]].concat())
    })
}

/// Compares the checkers with brute force on many histories. `draw` chooses a new model at random
/// for each history.
fn agree<M: Model>(name: &str, draw: impl Fn(&mut Stream) -> M) {
    let count = std::env::var("DETSIM_HISTORIES").map_or(Ok(2_000), |count| count.parse());
    let count: u64 = count.expect("DETSIM_HISTORIES is a number");
    let mut seed = 0;
    let mut falsified = 0;
    let mut violations = 0;
    while falsified < count {
        seed += 1;
        let rng = &mut Streams::new(seed).stream(name);
        let mut model = draw(rng);
        let judge = |rng: &mut Stream, model: &M, run: &Run<M>, is_valid: bool| {
            let (text, imported) = model.import(rng, &run.operations);
            assert!(imported.not_understood.is_empty(), "{name} {seed}: {imported:?}\n{text}");
            let found = rules(&imported);
            let has_passed = found.iter().all(|(_, rules)| rules.is_empty());
            assert_eq!(has_passed, is_valid, "{name} {seed}: {found:?}\n{text}");
        };
        // Brute force cannot handle long histories, so those are only required to pass.
        let length = if seed % 50 == 0 { 60 } else { rng.within(1..=9) };
        let mut run = run(&model, rng, length);
        model.observe(rng, &run.states);
        judge(rng, &model, &run, true);
        if length < 60 && (0..100).any(|_| model.falsify(rng, &mut run)) {
            let all: Vec<&Operation<M>> = run.operations.iter().collect();
            let is_valid = has_order(&model, &M::State::default(), &all);
            judge(rng, &model, &run, is_valid);
            falsified += 1;
            violations += u64::from(!is_valid);
        }
    }
    println!(
        "{name}: {seed} valid histories, {falsified} falsified, {violations} with a violation"
    );
    assert!((count / 5..count * 49 / 50).contains(&violations), "{name}: both verdicts must occur");
}
