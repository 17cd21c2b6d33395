//! Selects the operations of unknown outcome that the linearizability search must try: those that
//! write a value that a remaining operation reads, or that can make a compare-and-swap fail. All
//! others can be left out.

use super::position::{Candidate, Position};
use super::states::{CellEffect, Machine, Precondition, Step};
use super::values::{UNOBSERVED, Value};

/// Precomputed facts about the optional operations.
pub(super) struct OptionalIndex {
    /// The classes of optional operations that write each value. It is filled only if `is_plain`.
    writers_of: Vec<Vec<u32>>,
    /// For each value, whether an optional operation has it as a precondition.
    is_needed_by_optional: Vec<bool>,
    /// Whether any required operation has a `Not` precondition.
    has_failed_swap: bool,
    /// For each observed version, whether a required operation created it.
    is_created: Vec<bool>,
    /// Whether every operation is a single step on a register. An optional operation is then useful
    /// only right before the one that needs its value.
    is_plain: bool,
}

/// A class of optional operations that can set a register to `value`. Among the helpers for one
/// value, swaps sort before writes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Helper {
    value: Value,
    is_write: bool,
    class: u32,
}

impl OptionalIndex {
    /// Indexes a history.
    pub fn of(machine: &Machine) -> OptionalIndex {
        let Machine { required, optional, values, .. } = machine;
        let count = values.count();
        let mut writers_of = vec![Vec::new(); count];
        let mut is_needed_by_optional = vec![false; count];
        let is_plain = machine.steps().all(|steps| {
            steps.len() == 1 && !matches!(steps[0].effect, CellEffect::Append(_) | CellEffect::Next)
        });
        for (class, steps) in (0..).zip(optional.iter().map(|class| &class.steps)) {
            for step in steps {
                if let Precondition::Is(value) = step.precondition {
                    is_needed_by_optional[value.0 as usize] = true;
                }
                if is_plain && let CellEffect::Set(value) = step.effect {
                    writers_of[value.0 as usize].push(class);
                }
            }
        }
        let mut is_created = vec![false; count];
        let mut has_failed_swap = false;
        for step in required.iter().flat_map(|item| &item.steps) {
            has_failed_swap |= matches!(step.precondition, Precondition::Not(_));
            if let (Precondition::Is(version), CellEffect::Next) = (step.precondition, step.effect)
            {
                is_created[values.next(version).0 as usize] = true;
            }
        }
        OptionalIndex { writers_of, is_needed_by_optional, has_failed_swap, is_created, is_plain }
    }

    /// The helpers, which are the optional operations worth trying here. `callable` are the
    /// required operations that can come next, and `until` is their earliest return time.
    pub fn helpers(
        &self,
        position: &mut Position<'_>,
        callable: &[u32],
        until: u64,
    ) -> Vec<Candidate> {
        if position.used.is_empty() {
            return Vec::new();
        }
        if self.is_plain {
            return self.plain_helpers(position, callable, until);
        }
        let mut helpers = Vec::new();
        for class in 0..position.used.len() as u32 {
            let candidate = Candidate::Optional(class);
            if is_available(position, class, until)
                && position.fits(candidate)
                && self.is_result_needed(position, candidate)
            {
                helpers.push(candidate);
            }
        }
        helpers
    }

    /// Whether placing the operation here would produce something that the history needs. If it
    /// creates an observed version, that version decides: it is needed unless a required operation
    /// creates it. Otherwise it must change a cell to a value that is still needed.
    fn is_result_needed(&self, position: &mut Position<'_>, candidate: Candidate) -> bool {
        let steps = position.steps(candidate).to_vec();
        let version = steps.iter().find(|step| step.effect == CellEffect::Next);
        match version.map(|step| position.value_after(step)) {
            Some(version) if version != UNOBSERVED => !self.is_created[version.0 as usize],
            _ => steps.iter().any(|step| {
                let after = position.value_after(step);
                after != position.cells[step.cell] && self.is_still_needed(position, after)
            }),
        }
    }

    /// Whether a class of optional operations can still be useful. If not, it does not matter how
    /// many of them were used.
    pub fn is_useful(&self, position: &Position<'_>, class: u32) -> bool {
        position.steps(Candidate::Optional(class)).iter().any(|step| match step.effect {
            CellEffect::Set(value) => self.is_still_needed(position, value),
            // What an append or an increment produces depends on the state, so any other step is
            // assumed to be useful. That only makes the search prune less.
            _ => true,
        })
    }

    /// Whether a value, or an extension of it, still has to be read. Any value may be needed if
    /// some compare-and-swap has to fail.
    fn is_still_needed(&self, position: &Position<'_>, value: Value) -> bool {
        let is_read = |reached: u32| {
            position.readers[reached as usize] > 0 || self.is_needed_by_optional[reached as usize]
        };
        self.has_failed_swap || position.machine.values.reach(value).any(is_read)
    }

    /// Selects the helpers if all operations are plain register accesses. These are the writes of a
    /// value that a callable operation needs, and the operations that lead to that value through a
    /// chain of swaps. For each value a swap is preferred to a write, because the unused write can
    /// replace a swap later.
    fn plain_helpers(
        &self,
        position: &Position<'_>,
        callable: &[u32],
        until: u64,
    ) -> Vec<Candidate> {
        let next_steps = callable.iter().map(|item| position.steps(Candidate::Required(*item))[0]);
        let mut unmet: Vec<Step<Value>> = next_steps.filter(|step| !position.meets(step)).collect();
        let mut helpers = Vec::new();
        // `unmet` is a work list: a swap that does not fit yet adds its own precondition to it.
        let mut next = 0;
        while let Some(&Step { cell, precondition, .. }) = unmet.get(next) {
            next += 1;
            // `Is` is met by one value, and `Not` by any other. `Any` is never unmet.
            let values = match precondition {
                Precondition::Is(value) => value.0..value.0 + 1,
                _ => 0..self.writers_of.len() as u32,
            };
            let helps = |value: &Value| match precondition {
                Precondition::Not(unwanted) => *value != unwanted,
                _ => *value != UNOBSERVED,
            };
            for value in values.map(Value).filter(helps) {
                for &class in &self.writers_of[value.0 as usize] {
                    let step = position.steps(Candidate::Optional(class))[0];
                    if step.cell != cell || !is_available(position, class, until) {
                        continue;
                    }
                    if position.meets(&step) {
                        let is_write = step.precondition == Precondition::Any;
                        helpers.push(Helper { value, is_write, class });
                    } else if !unmet.contains(&step) {
                        unmet.push(step);
                    }
                }
            }
        }
        helpers.sort_unstable();
        // Equal values belong to one cell. All cells share `UNOBSERVED`, but that value helps only
        // a failed swap, whose history has a single key.
        helpers.dedup_by_key(|helper| helper.value);
        helpers.into_iter().map(|helper| Candidate::Optional(helper.class)).collect()
    }
}

/// Whether the class has an unused operation that was invoked by `until`.
fn is_available(position: &Position<'_>, class: u32, until: u64) -> bool {
    let members = &position.machine.optional[class as usize].members;
    members.get(position.used[class as usize] as usize).is_some_and(|next| next.invoked <= until)
}
