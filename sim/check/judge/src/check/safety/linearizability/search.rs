//! The linearizability search of Wing, Gong and Lowe. It goes depth first over the operations that
//! real time allows next, removes placed operations from a list of calls and returns, and memoizes
//! visited states.
//!
//! Three rules prune the search:
//! * An operation that matches the state and changes nothing is placed at once.
//! * A reply fixes the revision at which its operation ran, so the state never advances past a
//!   revision that an unplaced operation needs.
//! * An operation of unknown outcome is tried only to fill a missing revision, or to change a lease
//!   or compaction that blocks a candidate. The likeliest is tried first.
//!
//! Long because every step of the search reads and undoes the same private state.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use detsim_record::{Blob, LongestOrder, Moment, Rule, Time};
use detsim_spec::answers::Disagreement;
use detsim_spec::model::{Checkpoint, Model};
use detsim_spec::outcomes::Completion;
use detsim_spec::requests::{puts, ranges};

use super::calls::{Calls, mix};
use super::items::{Item, Items, Revisions, changed_resource, touches};
use super::observed::Observed;

/// How a search ended.
pub(super) enum Found {
    /// A linearization, as indexes into `required` followed by `optional`.
    Order(Vec<usize>),
    /// No linearization exists. The obstacle stopped the longest attempt.
    Nothing(Obstacle),
    /// The search ran out of steps.
    OutOfSteps,
}

/// Where the best attempt ended.
#[derive(Clone, Debug)]
pub(super) struct Obstacle {
    /// The number of operations placed.
    pub placed: usize,
    /// The index in `required` of the operation that had to come next; `None` if all were placed
    /// but an observation remained unexplained.
    pub item: Option<usize>,
    /// Why the operation could not be placed.
    pub mismatch: Disagreement,
    /// The operation that was placed last, if any.
    pub last: Option<usize>,
}

/// Searches for an order of the items that explains every reply, in at most `steps` steps.
pub(super) fn search(
    items: &Items<'_>,
    model: Model,
    observed: Option<&Observed>,
    steps: u64,
) -> Found {
    Search::new(items, model, observed, steps).run()
}

/// The longest partial order of items that have no complete order, as indexes like those of
/// `Found::Order`.
///
/// `search` backtracks before it passes a revision that a later operation needs, although the
/// operations before that one may well have an order. This function continues until real time
/// forces it to place that operation.
pub(super) fn longest(items: &Items<'_>, model: Model, steps: u64) -> Option<LongestOrder<usize>> {
    let mut search = Search { longest: Some(Vec::new()), ..Search::new(items, model, None, steps) };
    let is_proven = match search.run() {
        Found::Order(_) => return None,
        Found::Nothing(_) => true,
        Found::OutOfSteps => false,
    };
    Some(LongestOrder { placed: search.longest?, blocked: search.obstacle?.item?, is_proven })
}

/// The hash sums that identify a state.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Sums {
    placed: u128,
    keys: u128,
}

/// A placed operation.
struct Step {
    item: usize,
    mark: Checkpoint,
    /// The hash sums before this step.
    sums: Sums,
}

/// A state with several continuations.
struct Choice {
    /// The length of the path to this state.
    depth: usize,
    /// The value of `Search::next_limit` in this state.
    next_limit: usize,
    /// A stack of untried continuations.
    untried: Vec<usize>,
}

struct Search<'a> {
    items: &'a Items<'a>,
    observed: Option<&'a Observed>,
    model: Model,
    /// Each trial of an item costs one step.
    steps_left: u64,
    /// Calls and returns of the unplaced required items.
    calls: Calls<Moment>,
    /// Required items, sorted by their limit: the highest revision at which they can run.
    by_limit: Vec<usize>,
    /// The index into `by_limit` before which all items are placed or passed over.
    next_limit: usize,
    is_placed: Vec<bool>,
    /// For each key, the optional items that may put it.
    putters: BTreeMap<&'a Blob, Vec<usize>>,
    /// The number of required items that are not placed yet.
    unplaced: usize,
    path: Vec<Step>,
    choices: Vec<Choice>,
    /// Hash sums of the placed operations and of the keys.
    sums: Sums,
    /// Whether any request reads at a past revision.
    reads_past: bool,
    /// The revision and the two hash sums of each state that was reached. One sum covers the placed
    /// operations, which also determine the leases and the compactions, and no item reads a lease's
    /// TTL. The other sum covers the keys. Unless an item reads a past revision, only the live keys
    /// are hashed, so that all orders of the same expiries lead to one state.
    visited: BTreeSet<(Sums, i64)>,
    obstacle: Option<Obstacle>,
    /// The path to the obstacle. It is `Some` exactly if the search is for the longest order.
    longest: Option<Vec<usize>>,
}

impl<'a> Search<'a> {
    fn new(
        items: &'a Items<'a>,
        model: Model,
        observed: Option<&'a Observed>,
        steps_left: u64,
    ) -> Self {
        let count = items.required.len();
        assert!(items.required.iter().all(|item| !matches!(item.claim, Completion::Unknown)));
        let intervals = items.required.iter().map(|item| (item.invoked, item.returned));
        let mut by_limit: Vec<usize> = (0..count).collect();
        by_limit.sort_by_key(|&item| items.required[item].revisions_before.high);
        let mut putters: BTreeMap<&Blob, Vec<usize>> = BTreeMap::new();
        for (index, item) in items.optional.iter().enumerate() {
            for put in puts(&item.call) {
                putters.entry(&put.key).or_default().push(count + index);
            }
        }
        let all = items.required.iter().chain(&items.optional);
        let reads_past = all.flat_map(|item| ranges(&item.call)).any(|range| range.revision > 0)
            || observed.is_some_and(Observed::reads_past);
        Search {
            items,
            observed,
            model,
            steps_left,
            calls: Calls::new(intervals, Moment::NEVER),
            by_limit,
            next_limit: 0,
            is_placed: vec![false; count + items.optional.len()],
            putters,
            unplaced: count,
            path: Vec::with_capacity(count),
            choices: Vec::new(),
            sums: Sums::default(),
            reads_past,
            visited: BTreeSet::new(),
            obstacle: None,
            longest: None,
        }
    }

    fn item(&self, item: usize) -> &'a Item<'a> {
        self.items.get(item)
    }

    fn spend_step(&mut self) {
        self.steps_left = self.steps_left.saturating_sub(1);
    }

    /// Searches until an order is found, every choice has been tried, or no step is left.
    fn run(&mut self) -> Found {
        loop {
            let mut next = Vec::new();
            if self.advance_limit() < self.model.revision() {
                self.note_passed_over();
            } else {
                self.place_all_without_effect();
                if self.is_done() {
                    return Found::Order(self.path.iter().map(|step| step.item).collect());
                }
                if self.visited.insert((self.sums, self.model.revision())) {
                    next = self.continuations();
                }
            }
            if self.steps_left == 0 {
                return Found::OutOfSteps;
            }
            match next.pop() {
                Some(item) => {
                    if !next.is_empty() {
                        self.choices.push(Choice {
                            depth: self.path.len(),
                            next_limit: self.next_limit,
                            untried: next,
                        });
                    }
                    self.place(item);
                }
                None if self.choices.is_empty() => {
                    let obstacle = self.obstacle.clone().expect("the first state has an obstacle");
                    return Found::Nothing(obstacle);
                }
                None => self.go_back(),
            }
        }
    }

    /// Records an obstacle when the state has passed the limit of the item at `next_limit`.
    fn note_passed_over(&mut self) {
        // The explanation reads the model, so it is built only if it will be kept.
        if self.is_deepest() {
            let item = self.by_limit[self.next_limit];
            self.note_obstacle(Some(item), self.passed_over(item));
        }
    }

    /// Why a required item has no place, now that the state has passed its revision.
    fn passed_over(&self, item: usize) -> Disagreement {
        let Item { call, claim, revisions_before: Revisions { high, .. }, .. } =
            &self.items.required[item];
        if let Completion::Answered(reply) = claim
            && call.is_linearizable_read()
            && self.model.refusals(call).is_empty()
            && *high > 0
            && let Some(found) = self.model.read_at(call, *high).disagreement(call, reply)
        {
            return found;
        }
        let revision = self.model.revision();
        let text = format!(
            "its response implies that it ran at revision {high}, but the store was already at \
             revision {revision}"
        );
        Disagreement { rule: Rule::WrongRevision, text }
    }

    /// The highest revision that the state may reach before more required items are placed.
    /// Advances `next_limit` to the item that sets this limit.
    fn advance_limit(&mut self) -> i64 {
        // The search for the longest order goes on past the operations whose revision it has
        // missed.
        let passed = if self.longest.is_some() { self.model.revision() } else { i64::MIN };
        let is_settled = |item: &usize| {
            self.is_placed[*item] || self.items.required[*item].revisions_before.high < passed
        };
        while self.by_limit.get(self.next_limit).is_some_and(is_settled) {
            self.next_limit += 1;
        }
        self.by_limit
            .get(self.next_limit)
            .map_or(i64::MAX, |&item| self.items.required[item].revisions_before.high)
    }

    /// Whether all required items are placed, and the order reaches every observed revision.
    fn is_done(&self) -> bool {
        let expected = self.observed.map_or(i64::MIN, |observed| observed.newest);
        self.unplaced == 0 && self.model.revision() >= expected
    }

    /// The required items that real time allows next, and the earliest of their return times.
    fn callable(&self) -> (Vec<usize>, Moment) {
        let mut items = Vec::new();
        let until = self.calls.callable(&mut items);
        (items.into_iter().map(|item| item as usize).collect(), until)
    }

    /// Places matching items that change nothing, until none is left.
    fn place_all_without_effect(&mut self) {
        loop {
            let mut has_placed_any = false;
            let (callable, _) = self.callable();
            for item in callable {
                if !self.may_run_now(item) {
                    continue;
                }
                self.spend_step();
                let mark = self.model.mark();
                let fits = self.try_apply(item).is_none();
                let is_unchanged = self.model.mark() == mark;
                if !is_unchanged {
                    self.model.undo(mark);
                } else if fits {
                    self.note_placed(item, mark);
                    has_placed_any = true;
                }
            }
            if !has_placed_any {
                return;
            }
        }
    }

    /// Whether the item's reply allows it to run at the current revision.
    fn may_run_now(&self, item: usize) -> bool {
        let Revisions { low, high } = self.item(item).revisions_before;
        (low..=high).contains(&self.model.revision())
    }

    /// Applies an item and returns any mismatch with its observed outcome.
    fn try_apply(&mut self, item: usize) -> Option<Disagreement> {
        let item = self.item(item);
        let result = self.model.apply(&item.call);
        self.model.disagreement(&item.call, &result, item.claim)
    }

    /// The state-changing items that can be placed next; the best is last. Records an obstacle if
    /// no required item is among them.
    fn continuations(&mut self) -> Vec<usize> {
        let (callable, until) = self.callable();
        let mut without_revision = Vec::new();
        let mut with_revision = Vec::new();
        let mut mismatching = Vec::new();
        for &item in &callable {
            if !self.may_run_now(item) {
                continue;
            }
            self.spend_step();
            match self.effect(item) {
                Effect::Contradicts => mismatching.push(item),
                Effect::Nothing => {}
                Effect::WithoutRevision => without_revision.push(item),
                Effect::Revision => with_revision.push(item),
            }
        }
        // A reply that is wrong at its own revision does not become right at a later one, so no
        // required item that makes a revision is tried. There are two exceptions: a change of a
        // lease or a compaction may still make the reply right, and the search for the longest
        // order continues past wrong replies.
        let revision = self.model.revision();
        let wrong = mismatching
            .iter()
            .copied()
            .find(|&item| self.item(item).revisions_before.high == revision);
        if let Some(item) = wrong
            && without_revision.is_empty()
            && self.longest.is_none()
        {
            with_revision.clear();
            self.note_stuck(&[item]);
        } else if without_revision.is_empty() && with_revision.is_empty() {
            self.note_stuck(&callable);
        }
        let by_return = |items: &mut Vec<usize>| {
            items.sort_by_key(|&item| Reverse(self.items.required[item].returned));
        };
        by_return(&mut with_revision);
        by_return(&mut without_revision);
        // The last item is tried first. So required items go before optional ones, and among them
        // those that take no revision, in the order of their returns.
        let mut next = self.optional_continuations(&mismatching, until);
        next.append(&mut with_revision);
        next.append(&mut without_revision);
        next
    }

    /// What placing an item would do. Leaves the state as it is.
    fn effect(&mut self, item: usize) -> Effect {
        let mark = self.model.mark();
        let effect = if self.try_apply(item).is_some() {
            Effect::Contradicts
        } else if self.model.mark() == mark {
            Effect::Nothing
        } else if self.model.revision() == mark.revision {
            Effect::WithoutRevision
        } else if self.observed.is_none_or(|observed| observed.agrees(&self.model)) {
            Effect::Revision
        } else {
            Effect::Contradicts
        };
        self.model.undo(mark);
        effect
    }

    /// Optional items that can fill a missing revision or unblock one of the `mismatching` required
    /// items. The likeliest is last.
    fn optional_continuations(&mut self, mismatching: &[usize], until: Moment) -> Vec<usize> {
        let next_revision = self.model.revision() + 1;
        // Optional items may fill the revisions up to the limit of the next required item. After
        // the last required item, they may fill those up to the newest observed revision.
        let limit = match self.unplaced {
            0 => self.observed.map_or(i64::MIN, |observed| observed.newest),
            _ => self.advance_limit(),
        };
        let mut blocked = mismatching.to_vec();
        let mut with_revision = Vec::new();
        if next_revision <= limit {
            for item in self.may_take_revision(next_revision) {
                match self.optional_effect(item, until) {
                    Effect::Contradicts => blocked.push(item),
                    Effect::Nothing | Effect::WithoutRevision => {}
                    Effect::Revision => with_revision.push(item),
                }
            }
        }
        let mut next = self.unblocking_items(&blocked, until);
        with_revision.sort_by_key(|&item| self.likelihood(item, until));
        next.append(&mut with_revision);
        next
    }

    /// Optional items that may explain a missing revision. If a put was observed there, only those
    /// that can put its key.
    fn may_take_revision(&self, revision: i64) -> Vec<usize> {
        match self.observed.and_then(|observed| observed.put_at(revision)) {
            Some(key) => self.putters.get(key).cloned().unwrap_or_default(),
            None => self.items.optional_numbers().collect(),
        }
    }

    /// Optional items that take no revision and change a resource that a `blocked` item uses.
    fn unblocking_items(&mut self, blocked: &[usize], until: Moment) -> Vec<usize> {
        if blocked.is_empty() {
            return Vec::new();
        }
        let mut without_revision = Vec::new();
        for item in self.items.optional_numbers() {
            let Some(resource) = changed_resource(&self.item(item).call) else { continue };
            let is_needed = blocked.iter().any(|&other| touches(&self.item(other).call, resource));
            if is_needed && self.optional_effect(item, until) == Effect::WithoutRevision {
                without_revision.push(item);
            }
        }
        without_revision.sort_by_key(|&item| self.likelihood(item, until));
        without_revision
    }

    /// An optional item's priority; higher is tried sooner.
    fn likelihood(&self, item: usize, until: Moment) -> Likelihood {
        let item = self.item(item);
        match item.operation {
            None if item.due <= until.at => Likelihood::Overdue(Reverse(item.due)),
            None => Likelihood::NotDue(Reverse(item.due)),
            Some(_) => Likelihood::Requested(item.invoked.at),
        }
    }

    /// Like `effect`, but a refused item gives `Contradicts` and an unavailable one `Nothing`.
    fn optional_effect(&mut self, item: usize, until: Moment) -> Effect {
        if self.is_placed[item] || self.item(item).invoked > until {
            return Effect::Nothing;
        }
        self.spend_step();
        if self.model.refusals(&self.item(item).call).is_empty() {
            self.effect(item)
        } else {
            Effect::Contradicts
        }
    }

    /// Places an item that changes the state.
    fn place(&mut self, item: usize) {
        let mark = self.model.mark();
        let mismatch = self.try_apply(item);
        assert!(mismatch.is_none(), "only what fits is placed");
        self.note_placed(item, mark);
    }

    /// Records that an item, which the model has applied since `mark`, is placed.
    fn note_placed(&mut self, item: usize, mark: Checkpoint) {
        self.path.push(Step { item, mark, sums: self.sums });
        self.is_placed[item] = true;
        self.sums.placed = self.sums.placed.wrapping_add(mix(item as u64, 0));
        if self.model.revision() > mark.revision {
            self.sums.keys = self.sums.keys.wrapping_add(self.hash_of_changes());
        }
        if item < self.items.required.len() {
            self.unplaced -= 1;
            self.calls.lift(item as u32);
        }
    }

    /// What the newest revision adds to the hash sum of the keys.
    fn hash_of_changes(&self) -> u128 {
        let revision = self.model.revision();
        // If past revisions are read, they are part of the state. Hashing the revision with each
        // pair keeps a replaced pair from cancelling out.
        let salt = if self.reads_past { revision as u64 } else { 0 };
        let hash_of = |kv| mix(BuildHasherDefault::<DefaultHasher>::new().hash_one(kv), salt);
        let hash = |key, at| self.model.get_at(key, at).map_or(0, hash_of);
        let changes = self.model.changes_at(revision).iter();
        let keys: BTreeSet<&Blob> = changes.map(|change| &change.kv.key).collect();
        let difference = |key| hash(key, revision).wrapping_sub(hash(key, revision - 1));
        keys.into_iter().map(difference).fold(0, u128::wrapping_add)
    }

    /// Undoes the last step.
    fn undo_step(&mut self) {
        let step = self.path.pop().expect("there is a step to undo");
        self.model.undo(step.mark);
        self.is_placed[step.item] = false;
        self.sums = step.sums;
        if step.item < self.items.required.len() {
            self.unplaced += 1;
            self.calls.put_back(step.item as u32);
        }
    }

    /// Backtracks to the last choice and places its next continuation.
    fn go_back(&mut self) {
        let mut choice = self.choices.pop().expect("there is a choice to go back to");
        while self.path.len() > choice.depth {
            self.undo_step();
        }
        self.next_limit = choice.next_limit;
        let item = choice.untried.pop().expect("a choice is kept while it has continuations");
        if !choice.untried.is_empty() {
            self.choices.push(choice);
        }
        self.place(item);
    }

    /// Records an obstacle when no required item can go next. It blames the item that returns
    /// first.
    fn note_stuck(&mut self, callable: &[usize]) {
        let urgent = callable.iter().min_by_key(|&&item| self.items.required[item].returned);
        let Some(&item) = urgent else {
            let text = "a client saw a revision that no write explains".to_owned();
            self.note_obstacle(None, Disagreement { rule: Rule::WrongRevision, text });
            return;
        };
        let revision = self.model.revision();
        let Revisions { low, high } = self.item(item).revisions_before;
        let mismatch = if high < revision {
            self.passed_over(item)
        } else if low > revision {
            let text = format!(
                "its response implies that it ran at revision {low}, but no earlier or concurrent \
                 write explains revision {}",
                revision + 1
            );
            Disagreement { rule: Rule::WrongRevision, text }
        } else {
            let mark = self.model.mark();
            let mismatch = self.try_apply(item);
            self.model.undo(mark);
            mismatch.unwrap_or(Disagreement {
                rule: Rule::WrongReply,
                text:
                    "it fits at this point of the order, but then the remaining operations do not"
                        .to_owned(),
            })
        };
        self.note_obstacle(Some(item), mismatch);
    }

    /// Whether the path is longer than the path to any earlier obstacle.
    fn is_deepest(&self) -> bool {
        self.obstacle.as_ref().is_none_or(|known| known.placed < self.path.len())
    }

    fn note_obstacle(&mut self, item: Option<usize>, mismatch: Disagreement) {
        if self.is_deepest() {
            let last = self.path.last().map(|step| step.item);
            self.obstacle = Some(Obstacle { placed: self.path.len(), item, mismatch, last });
            if let Some(longest) = &mut self.longest {
                longest.clear();
                longest.extend(self.path.iter().map(|step| step.item));
            }
        }
    }
}

/// How likely an optional item is to come next, in ascending order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Likelihood {
    /// An expiry or an automatic compaction that is not due yet. An earlier one is likelier.
    NotDue(Reverse<Time>),
    /// A client's operation. A later invocation is likelier.
    Requested(Time),
    /// An expiry or an automatic compaction that is due. An earlier one is likelier.
    Overdue(Reverse<Time>),
}

/// What placing an operation does.
#[derive(PartialEq, Eq)]
enum Effect {
    /// The result contradicts the history.
    Contradicts,
    Nothing,
    /// The operation changes leases or the compact revision, without a new revision.
    WithoutRevision,
    /// The operation creates a revision.
    Revision,
}
