//! The linearizability search of Wing, Gong and Lowe: depth first over the operations that real
//! time allows next, memoizing visited states. To place an operation is to append it to the order.
//! `states` defines required and optional operations, their classes, and when they fit.
//!
//! These rules prune the search:
//!
//! - An operation that fits and writes nothing is placed at once.
//! - A value is not overwritten while an unplaced operation must read it and none can write it
//!   again.
//! - Of equal operations that may come next, only the one that returns first is tried. Any order can
//!   have them exchanged.
//! - An operation of unknown outcome is placed only where its write is needed (`unknown`), and only
//!   after the alternatives of the last few steps. Equivalent ones are interchangeable, and a state
//!   already reached with fewer of them is not explored again with more.
//!
//! Sets of placed operations and states are identified by 128-bit hash sums.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::position::{Candidate, Position, Supply};
use super::states::{CellEffect, Machine, Precondition, Step};
use super::unknown::OptionalIndex;
use super::values::Value;

/// How a search ended.
pub(super) enum Found {
    /// A linearization exists.
    Order,
    /// No linearization exists. The obstacle stopped the longest attempt.
    Nothing(Obstacle),
    /// The search ran out of steps.
    OutOfSteps,
}

/// Where the best attempt ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Obstacle {
    /// The number of required operations placed.
    pub placed: usize,
    /// The operation that could not be placed, as an index of `Machine::required`.
    pub item: usize,
    /// The history index of the write that the blocked operation would have seen.
    pub after: Option<usize>,
}

/// Searches in three phases of at most `steps` steps each: briefly for an order, then for a proof
/// that there is none (`Supply::Endless`), then in full.
pub(super) fn search(machine: &mut Machine, steps: u64) -> Found {
    // The first phase allows ten steps for each operation, which suits a history that needs little
    // backtracking. More steps would decide more such histories at once, but delay the proof for
    // the others.
    let short = steps.min(10_000 + 10 * machine.required.len() as u64);
    let found = Search::new(machine, Supply::Once).run(short);
    if short == steps || !matches!(found, Found::OutOfSteps) {
        return found;
    }
    if !machine.optional.is_empty()
        && let Found::Nothing(obstacle) = Search::new(machine, Supply::Endless).run(steps)
    {
        return Found::Nothing(obstacle);
    }
    Search::new(machine, Supply::Once).run(steps)
}

/// The longest attempt at an order.
pub(super) struct Attempt {
    /// History indexes of the operations placed.
    pub order: Vec<usize>,
    pub obstacle: Obstacle,
    /// Whether the search has proven that no order is longer.
    pub is_proven: bool,
}

/// The longest partial order of a history. `None` if the search finds a complete order, or runs out
/// of steps before it meets an obstacle.
///
/// The search for a complete order backtracks as soon as it overwrites a value that a later read
/// needs, although the operations before that read may well have an order. This search continues,
/// which costs more steps.
pub(super) fn longest(machine: &mut Machine) -> Option<Attempt> {
    // A larger budget explains some violations better, but delays the report of every violation
    // that exhausts it. It never changes a verdict.
    let steps = 200_000 + 20 * machine.required.len() as u64;
    let mut attempt = |goal| {
        let mut search = Search { goal, ..Search::new(machine, Supply::Once) };
        let is_proven = match search.run(steps) {
            Found::Order => return None,
            Found::Nothing(_) => goal == Goal::Longest,
            Found::OutOfSteps => false,
        };
        Some(Attempt { obstacle: search.obstacle?, order: search.longest_order(), is_proven })
    };
    let longest = attempt(Goal::Longest)?;
    if longest.is_proven {
        return Some(longest);
    }
    // The budget ran out. The search for a complete order prunes more, so it may get further.
    let pruned =
        attempt(Goal::Complete).filter(|other| other.obstacle.placed > longest.obstacle.placed);
    pruned.or(Some(longest))
}

/// Whether a search looks for a complete order, or for the longest partial order.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Goal {
    Complete,
    Longest,
}

/// What to do next: one operation, or several.
enum Next {
    One(Candidate),
    Detour(Vec<Candidate>),
}

/// A state with several continuations.
struct Choice {
    /// The length of the path to this state.
    depth: usize,
    /// The index in `untried` at which this state's continuations begin.
    first_untried: usize,
    /// The continuations to try after those, from front to back. Each is a sequence that ends with
    /// an operation of unknown outcome.
    detours: VecDeque<Vec<Candidate>>,
}

/// How many optional operations of one class are placed.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ClassUse {
    class: u32,
    count: u32,
}

/// One depth-first search for an order.
struct Search<'a> {
    goal: Goal,
    at: Position<'a>,
    optional_index: OptionalIndex,
    /// The states to backtrack to, as a stack with at most one for each depth.
    choices: Vec<Choice>,
    /// The untried continuations of all choices, as a stack.
    untried: Vec<Candidate>,
    /// The hashes of the visited states, if optional operations are not counted.
    visited: BTreeSet<u128>,
    /// Otherwise the visited states, each with the smallest multisets of optional operations that
    /// have been used to reach it.
    visited_with: BTreeMap<u128, Vec<Vec<ClassUse>>>,
    /// What stopped the longest attempt so far.
    obstacle: Option<Obstacle>,
    /// The path to the obstacle.
    longest: Vec<Candidate>,
    /// The length of the common prefix of `longest` and the current path.
    shared: usize,
    /// Required operations that real time allows next.
    callable: Vec<u32>,
}

impl<'a> Search<'a> {
    fn new(machine: &'a mut Machine, supply: Supply) -> Search<'a> {
        Search {
            goal: Goal::Complete,
            longest: Vec::new(),
            shared: 0,
            optional_index: OptionalIndex::of(machine),
            at: Position::new(machine, supply),
            choices: Vec::new(),
            untried: Vec::new(),
            visited: BTreeSet::new(),
            visited_with: BTreeMap::new(),
            obstacle: None,
            callable: Vec::new(),
        }
    }

    /// Tries at most `steps` continuations. The reads that `place_reads` places cost no step.
    fn run(&mut self, mut steps: u64) -> Found {
        // False while the last placement has destroyed a value that must still be read.
        let mut is_viable = true;
        loop {
            let first_untried = self.untried.len();
            if is_viable {
                let until = self.place_reads();
                if self.at.unplaced == 0 {
                    return Found::Order;
                }
                let is_new = self.record_visit();
                if is_new {
                    self.push_continuations(until);
                }
            }
            // No partial order is longer than one that lacks a single operation.
            if self.goal == Goal::Longest
                && let Some(obstacle) = self.obstacle
                && obstacle.placed + 1 == self.at.machine.required.len()
            {
                return Found::Nothing(obstacle);
            }
            if self.untried.len() > first_untried {
                self.choose_here(first_untried);
            }
            let Some(next) = self.backtrack() else {
                if self.obstacle.is_none() {
                    // Optional operations were tried, and led only to states already visited. No
                    // operation is more to blame than another, so take the first callable one.
                    self.note_stuck(self.callable[0]);
                }
                return Found::Nothing(self.obstacle.expect("an obstacle was recorded"));
            };
            if steps == 0 {
                return Found::OutOfSteps;
            }
            steps -= 1;
            is_viable = match next {
                Next::One(candidate) => self.place(candidate),
                // A detour ends at its first placement that is not viable.
                Next::Detour(detour) => detour.into_iter().all(|candidate| self.place(candidate)),
            };
        }
    }

    /// Makes the current state a choice, unless it is one.
    fn choose_here(&mut self, first_untried: usize) {
        let depth = self.at.path.len();
        if self.choices.last().is_none_or(|last| last.depth < depth) {
            self.choices.push(Choice { depth, first_untried, detours: VecDeque::new() });
        }
    }

    /// Backtracks to the last choice and takes its next continuation.
    fn backtrack(&mut self) -> Option<Next> {
        let choice = self.choices.last_mut()?;
        while self.at.path.len() > choice.depth {
            self.at.undo();
        }
        self.shared = self.shared.min(choice.depth);
        let next = if self.untried.len() > choice.first_untried {
            self.untried.pop().map(Next::One)
        } else {
            choice.detours.pop_front().map(Next::Detour)
        };
        if self.untried.len() == choice.first_untried && choice.detours.is_empty() {
            self.choices.pop();
        }
        Some(next.expect("a choice is kept while it has continuations"))
    }

    /// Places an operation that fits. False if that destroys a value that another must read.
    fn place(&mut self, what: Candidate) -> bool {
        match self.at.place(what) {
            Some(stranded) if self.goal == Goal::Complete => {
                self.note_stranded(stranded, what);
                false
            }
            _ => true,
        }
    }

    /// Places matching read-only operations until none is left. Returns the earliest return time of
    /// the remaining required operations.
    fn place_reads(&mut self) -> u64 {
        loop {
            let until = self.at.calls.callable(&mut self.callable);
            let mut has_placed = false;
            for &item in &self.callable {
                let read = Candidate::Required(item);
                let writes = |step: &Step<Value>| step.effect != CellEffect::Nothing;
                if !self.at.steps(read).iter().any(writes) && self.at.fits(read) {
                    self.at.place(read);
                    has_placed = true;
                }
            }
            if !has_placed {
                return until;
            }
        }
    }

    /// Records the current state as visited. Returns whether it has not been reached before, or
    /// only by using more optional operations.
    fn record_visit(&mut self) -> bool {
        let at = &self.at;
        if !at.counts_optional() {
            return self.visited.insert(at.hash);
        }
        let used = at.in_use.iter().filter(|class| self.optional_index.is_useful(at, **class));
        let mut used: Vec<ClassUse> =
            used.map(|&class| ClassUse { class, count: at.used[class as usize] }).collect();
        used.sort_unstable();
        let known = self.visited_with.entry(at.hash).or_default();
        if known.iter().any(|known| is_within(known, &used)) {
            return false;
        }
        known.retain(|known| !is_within(&used, known));
        known.push(used);
        true
    }

    /// Pushes the required operations that fit onto `untried`, and defers the optional ones that
    /// were invoked by the time `until`.
    ///
    /// The most urgent operation is the one that returns first. It comes on top, or else those that
    /// write what it must read. So no write is used up before it is needed.
    fn push_continuations(&mut self, until: u64) {
        /// With how many others an operation is compared. If there are more kinds, few are equal.
        const COMPARED_MAX: usize = 16;
        let helpers = self.optional_index.helpers(&mut self.at, &self.callable, until);
        // The longest order may end here, even if an optional operation can follow.
        let may_end_here = helpers.is_empty() || self.goal == Goal::Longest;
        self.defer(helpers);
        let at = &self.at;
        self.callable.sort_by_key(|item| at.machine.required[*item as usize].returned);
        let urgent = *self.callable.first().expect("an unplaced operation is callable");
        let first = self.untried.len();
        for what in self.callable.iter().map(|item| Candidate::Required(*item)) {
            let mut others = self.untried[first..].iter().take(COMPARED_MAX);
            if at.fits(what) && others.all(|other| at.steps(*other) != at.steps(what)) {
                self.untried.push(what);
            }
        }
        self.untried[first..].reverse();
        let unmet = at.steps(Candidate::Required(urgent)).iter().find(|step| !at.meets(step));
        if let Some(&Step { cell, precondition: Precondition::Is(value), .. }) = unmet {
            let supplies =
                |step: &Step<Value>| (step.cell, step.effect) == (cell, CellEffect::Set(value));
            self.untried[first..].sort_by_key(|what| at.steps(*what).iter().any(supplies));
        }
        if self.untried.len() == first && may_end_here {
            self.note_stuck(urgent);
        }
    }

    /// Defers optional operations until the alternatives of the last few steps are exhausted.
    ///
    /// Each helper is added to the earliest choice of the recent steps. By the time it is taken, the
    /// search has undone those steps, so its detour repeats them and then places the helper.
    fn defer(&mut self, helpers: Vec<Candidate>) {
        /// How many steps back alternatives take priority. The number affects only the order in
        /// which the search tries continuations.
        const LOOKBACK: usize = 32;
        if helpers.is_empty() {
            return;
        }
        let here = self.at.path.len();
        let horizon = here.saturating_sub(LOOKBACK);
        let index = self.choices.partition_point(|choice| choice.depth < horizon);
        if index == self.choices.len() {
            self.choose_here(self.untried.len());
        }
        let choice = &mut self.choices[index];
        let way_here = self.at.path[choice.depth..].iter().map(|placed| placed.what);
        let detour = |helper| way_here.clone().chain([helper]).collect();
        choice.detours.extend(helpers.into_iter().map(detour));
    }

    /// Whether the current path places more required operations than any that met an obstacle.
    fn is_longest_attempt(&self) -> bool {
        self.obstacle.is_none_or(|known| known.placed < self.at.placed())
    }

    /// Records an obstacle of the longest attempt: nothing can be placed, and `item` is blocked.
    fn note_stuck(&mut self, item: u32) {
        if !self.is_longest_attempt() {
            return;
        }
        let at = &self.at;
        let steps = at.steps(Candidate::Required(item));
        let mismatching = steps.iter().find(|step| !at.meets(step)).or(steps.first());
        let cell = mismatching.map(|step| step.cell);
        let writes =
            |step: &Step<Value>| Some(step.cell) == cell && step.effect != CellEffect::Nothing;
        let last = at.path.iter().rfind(|placed| at.steps(placed.what).iter().any(writes));
        self.set_obstacle(item, last.map(|placed| placed.what));
    }

    /// Records an obstacle of the longest attempt: `writer` overwrote a value that another
    /// operation must read.
    fn note_stranded(&mut self, value: Value, writer: Candidate) {
        if !self.is_longest_attempt() {
            return;
        }
        let at = &self.at;
        let wants = |step: &Step<Value>| step.precondition == Precondition::Is(value);
        let reads_value = |item: &u32| at.steps(Candidate::Required(*item)).iter().any(wants);
        let reader = at.calls.remaining().find(reads_value);
        self.set_obstacle(reader.expect("an unplaced operation reads the value"), Some(writer));
    }

    /// Records the current path as the longest, with the blocked operation and the write that
    /// conflicts with it.
    fn set_obstacle(&mut self, item: u32, writer: Option<Candidate>) {
        let after = writer.map(|writer| self.at.operation(writer));
        self.obstacle = Some(Obstacle { placed: self.at.placed(), item: item as usize, after });
        self.longest.truncate(self.shared);
        self.longest.extend(self.at.path[self.shared..].iter().map(|placed| placed.what));
        self.shared = self.longest.len();
    }

    /// The history indexes of `longest`. The operations of a class are used in the order of their
    /// invocations.
    fn longest_order(&self) -> Vec<usize> {
        let classes = self.at.machine.optional.iter().map(|class| class.members.iter());
        let mut classes: Vec<_> = classes.collect();
        let operation = |what: &Candidate| match what {
            Candidate::Required(_) => self.at.operation(*what),
            Candidate::Optional(class) => {
                classes[*class as usize].next().expect("each is used at most once").operation
            }
        };
        self.longest.iter().map(operation).collect()
    }
}

/// Whether the multiset `part` is contained in `total`. Both must be sorted by class.
fn is_within(part: &[ClassUse], total: &[ClassUse]) -> bool {
    let mut total = total.iter();
    part.iter().all(|needed| {
        let found = total.find(|held| held.class >= needed.class);
        found.is_some_and(|held| held.class == needed.class && held.count >= needed.count)
    })
}
