//! Selects the operations of unknown outcome that the linearizability search must try: those that
//! write a value that a remaining operation reads. All others can be left out.

use super::position::{Candidate, Position};
use super::states::{CellEffect, Machine, Precondition, Step};
use super::values::{UNOBSERVED, Value};

/// Precomputed facts about the optional operations.
pub(super) struct Unknown {
    /// The classes of optional operations that write each value.
    writers_of: Vec<Vec<u32>>,
    /// For each value, whether an optional operation has it as a precondition.
    is_needed_by_optional: Vec<bool>,
    /// Whether any required operation has a `Not` precondition.
    has_unequal: bool,
    /// For each observed version, whether a required operation created it.
    is_made: Vec<bool>,
    /// Whether every operation is a single step on a register. An optional operation is then useful
    /// only right before the one that needs its value.
    is_plain: bool,
}

impl Unknown {
    /// Indexes a history.
    pub fn of(machine: &Machine) -> Unknown {
        let Machine { required, optional, values, .. } = machine;
        let count = values.count();
        let mut writers_of = vec![Vec::new(); count];
        let mut is_needed_by_optional = vec![false; count];
        let is_plain = machine.steps().all(|steps| {
            steps.len() == 1 && !matches!(steps[0].does, CellEffect::Append(_) | CellEffect::Next)
        });
        for (class, steps) in (0..).zip(optional.iter().map(|class| &class.steps)) {
            for step in steps {
                if let Precondition::Is(value) = step.meets {
                    is_needed_by_optional[value.0 as usize] = true;
                }
                if is_plain && let CellEffect::Set(value) = step.does {
                    writers_of[value.0 as usize].push(class);
                }
            }
        }
        let mut is_made = vec![false; count];
        let mut has_unequal = false;
        for step in required.iter().flat_map(|item| &item.steps) {
            has_unequal |= matches!(step.meets, Precondition::Not(_));
            if let (Precondition::Is(version), CellEffect::Next) = (step.meets, step.does) {
                is_made[values.next(version).0 as usize] = true;
            }
        }
        Unknown { writers_of, is_needed_by_optional, has_unequal, is_made, is_plain }
    }

    /// The optional operations worth trying here. `callable` are the required operations that can
    /// come next, and `until` is their earliest return time.
    pub fn helpers(&self, at: &mut Position<'_>, callable: &[u32], until: u64) -> Vec<Candidate> {
        if at.used.is_empty() {
            return Vec::new();
        }
        if self.is_plain {
            return self.plain_helpers(at, callable, until);
        }
        let all = 0..at.used.len() as u32;
        let open: Vec<u32> = all.filter(|class| is_open(at, *class, until)).collect();
        let open = open.into_iter().map(Candidate::Optional);
        open.filter(|what| at.fits(*what) && self.is_selected(at, *what)).collect()
    }

    /// Whether the operation's result still has to be read. An observed version is needed if no
    /// required operation created it.
    fn is_selected(&self, at: &mut Position<'_>, what: Candidate) -> bool {
        let steps = at.steps(what).to_vec();
        let version = steps.iter().find(|step| step.does == CellEffect::Next);
        match version.map(|step| at.after(step)) {
            Some(version) if version != UNOBSERVED => !self.is_made[version.0 as usize],
            _ => steps.iter().any(|step| {
                let after = at.after(step);
                after != at.cells[step.cell] && self.is_still_needed(at, after)
            }),
        }
    }

    /// Whether a class of optional operations can still be useful. If not, it does not matter how
    /// many of them were used.
    pub fn is_useful(&self, at: &Position<'_>, class: u32) -> bool {
        at.steps(Candidate::Optional(class)).iter().any(|step| match step.does {
            CellEffect::Set(value) => self.is_still_needed(at, value),
            _ => true,
        })
    }

    /// Whether a value, or an extension of it, still has to be read.
    fn is_still_needed(&self, at: &Position<'_>, value: Value) -> bool {
        let is_still_needed = |reached: u32| {
            at.expected[reached as usize] > 0 || self.is_needed_by_optional[reached as usize]
        };
        self.has_unequal || at.machine.values.reach(value).any(is_still_needed)
    }

    /// Selects the helpers if all operations are plain register accesses. These are the writes of a
    /// value that a callable operation needs, and the operations that lead to that value through a
    /// chain of swaps. For each value a swap is preferred to a write, because the unused write can
    /// replace a swap later.
    fn plain_helpers(&self, at: &Position<'_>, callable: &[u32], until: u64) -> Vec<Candidate> {
        let next_steps = callable.iter().map(|item| at.steps(Candidate::Required(*item))[0]);
        let mut expected: Vec<Step<Value>> = next_steps.filter(|step| !at.meets(step)).collect();
        // Each item is a value, whether a plain write gives it, and the class. So swaps sort first.
        let mut helpers: Vec<(Value, bool, u32)> = Vec::new();
        let mut done = 0;
        while let Some(&Step { cell, meets, .. }) = expected.get(done) {
            done += 1;
            let values = match meets {
                Precondition::Is(value) => value.0..value.0 + 1,
                _ => 0..self.writers_of.len() as u32,
            };
            let helps = |value: &Value| match meets {
                Precondition::Not(unwanted) => *value != unwanted,
                _ => *value != UNOBSERVED,
            };
            for value in values.map(Value).filter(helps) {
                for &class in &self.writers_of[value.0 as usize] {
                    let step = at.steps(Candidate::Optional(class))[0];
                    if step.cell != cell || !is_open(at, class, until) {
                        continue;
                    }
                    if at.meets(&step) {
                        helpers.push((value, step.meets == Precondition::Any, class));
                    } else if !expected.contains(&step) {
                        expected.push(step);
                    }
                }
            }
        }
        helpers.sort_unstable();
        helpers.dedup_by_key(|(value, ..)| *value);
        helpers.into_iter().map(|(.., class)| Candidate::Optional(class)).collect()
    }
}

/// Whether the class has an unused operation that was invoked by `until`.
fn is_open(at: &Position<'_>, class: u32, until: u64) -> bool {
    let members = &at.machine.optional[class as usize].members;
    members.get(at.used[class as usize] as usize).is_some_and(|next| next.invoked <= until)
}
