//! The state of the linearizability search: the operations linearized so far, the resulting values,
//! and the values still to be read and written. Every step can be undone.

use detsim_judge::check::{Calls, mix};

use super::states::{CellEffect, Machine, Precondition, Step};
use super::values::{UNOBSERVED, Value};

/// How often an operation of unknown outcome may be placed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Supply {
    /// At most once, as in reality.
    Once,
    /// Any number of times. If the search finds no order even with this relaxation, then none
    /// exists. Such a search need not count the uses, so it has far fewer states to memoize.
    Endless,
}

/// An operation to place: a required one, or one from a class of equivalent optional ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Candidate {
    /// An index of `Machine::required`.
    Required(u32),
    /// An index of `Machine::optional`.
    Optional(u32),
}

impl Candidate {
    /// The candidate's preconditions and effects.
    fn steps(self, machine: &Machine) -> &[Step<Value>] {
        match self {
            Candidate::Required(item) => &machine.required[item as usize].steps,
            Candidate::Optional(class) => &machine.optional[class as usize].steps,
        }
    }
}

/// A placed operation.
pub(super) struct Placed {
    pub what: Candidate,
    /// The number of cell changes before this operation.
    changes: usize,
    /// The hash sum before this operation.
    hash: u128,
}

/// The state of a search.
pub(super) struct Position<'a> {
    pub machine: &'a mut Machine,
    supply: Supply,
    /// Calls and returns of the required operations that are not placed yet.
    pub calls: Calls,
    /// The number of unplaced required operations.
    pub unplaced: usize,
    /// The value that each cell holds now.
    pub cells: Vec<Value>,
    /// Every change of a cell, with what it held before.
    changes: Vec<(usize, Value)>,
    /// The placed operations, in order.
    pub path: Vec<Placed>,
    /// A hash sum over the placed required operations and the cell values.
    pub hash: u128,
    /// For each observed value, how many unplaced required operations read it.
    pub readers: Vec<u32>,
    /// For each observed value, how many unplaced operations write it or a prefix of it.
    suppliers: Vec<u32>,
    /// How many optional operations of each class are placed. With `Supply::Endless`, all stay 0.
    pub used: Vec<u32>,
    /// The classes with a placed operation, in order of first use.
    pub in_use: Vec<u32>,
}

/// A cell's share of the hash sum. Cells are counted from 1 here, because 0 stands for operations.
fn cell_hash(cell: usize, value: Value) -> u128 {
    mix(cell as u64 + 1, u64::from(value.0))
}

impl<'a> Position<'a> {
    /// The initial state.
    pub fn new(machine: &'a mut Machine, supply: Supply) -> Position<'a> {
        let count = machine.values.count();
        let cells = machine.initial.clone();
        let hashes = cells.iter().enumerate().map(|(cell, value)| cell_hash(cell, *value));
        let hash = hashes.fold(0, u128::wrapping_add);
        let mut position = Position {
            supply,
            calls: Calls::new(
                machine.required.iter().map(|item| (item.invoked, item.returned)),
                u64::MAX,
            ),
            unplaced: machine.required.len(),
            cells,
            changes: Vec::new(),
            path: Vec::with_capacity(machine.required.len()),
            hash,
            readers: vec![0; count],
            suppliers: vec![0; count],
            used: vec![0; machine.optional.len()],
            in_use: Vec::new(),
            machine,
        };
        for item in 0..position.unplaced as u32 {
            position.adjust_counts(Candidate::Required(item), 1);
        }
        for class in 0..position.used.len() {
            let members = position.machine.optional[class].members.len();
            position.adjust_counts(Candidate::Optional(class as u32), members as i32);
        }
        position
    }

    /// How many required operations are placed.
    pub fn placed(&self) -> usize {
        self.machine.required.len() - self.unplaced
    }

    /// Whether visited states must be distinguished by the optional operations used to reach them.
    pub fn counts_optional(&self) -> bool {
        !self.used.is_empty() && self.supply == Supply::Once
    }

    /// An operation's preconditions and effects.
    pub fn steps(&self, what: Candidate) -> &[Step<Value>] {
        what.steps(self.machine)
    }

    /// A candidate's index in the history; for a class, that of its first operation.
    pub fn operation(&self, what: Candidate) -> usize {
        match what {
            Candidate::Required(item) => self.machine.required[item as usize].operation,
            Candidate::Optional(class) => {
                self.machine.optional[class as usize].members[0].operation
            }
        }
    }

    /// Whether all preconditions of an operation hold.
    pub fn fits(&self, what: Candidate) -> bool {
        self.steps(what).iter().all(|step| self.meets(step))
    }

    /// Whether a step's precondition holds.
    pub fn meets(&self, step: &Step<Value>) -> bool {
        let held = self.cells[step.cell];
        match step.precondition {
            Precondition::Any => true,
            Precondition::Is(value) => held == value && value != UNOBSERVED,
            Precondition::Not(value) => held != value,
        }
    }

    /// What a cell holds after a step.
    pub fn value_after(&mut self, step: &Step<Value>) -> Value {
        let held = self.cells[step.cell];
        let Machine { values, texts, .. } = &mut *self.machine;
        match step.effect {
            CellEffect::Nothing => held,
            CellEffect::Set(value) => value,
            CellEffect::Append(text) => values.append(step.cell, held, text, &texts[text as usize]),
            CellEffect::Next => values.next(held),
        }
    }

    /// Places an operation that fits. Returns a value that this makes unreachable although an
    /// unplaced operation must still read it, if there is one.
    pub fn place(&mut self, what: Candidate) -> Option<Value> {
        self.path.push(Placed { what, changes: self.changes.len(), hash: self.hash });
        match what {
            Candidate::Required(item) => {
                self.adjust_counts(what, -1);
                self.unplaced -= 1;
                self.hash = self.hash.wrapping_add(mix(0, u64::from(item)));
                self.calls.lift(item);
            }
            // An endless supply is not used up, so no count changes.
            Candidate::Optional(_) if self.supply == Supply::Endless => {}
            Candidate::Optional(class) => {
                self.adjust_counts(what, -1);
                self.used[class as usize] += 1;
                if self.used[class as usize] == 1 {
                    self.in_use.push(class);
                }
            }
        }
        let mut stranded = None;
        for index in 0..self.steps(what).len() {
            let step = self.steps(what)[index];
            let held = self.cells[step.cell];
            let after = self.value_after(&step);
            if held != after {
                self.set(step.cell, after);
                stranded = stranded.or_else(|| self.stranded_value(held, after));
            }
        }
        stranded
    }

    fn set(&mut self, cell: usize, after: Value) {
        let held = std::mem::replace(&mut self.cells[cell], after);
        self.changes.push((cell, held));
        self.hash =
            self.hash.wrapping_sub(cell_hash(cell, held)).wrapping_add(cell_hash(cell, after));
    }

    /// A value that is still needed but becomes unreachable when `after` replaces `held`.
    fn stranded_value(&self, held: Value, after: Value) -> Option<Value> {
        let kept = self.machine.values.reach(after);
        let mut lost = self.machine.values.reach(held).filter(|value| !kept.contains(value));
        lost.find(|&value| self.readers[value as usize] > 0 && self.suppliers[value as usize] == 0)
            .map(Value)
    }

    /// Undoes the last placement.
    pub fn undo(&mut self) {
        let Placed { what, changes, hash } = self.path.pop().expect("there is a placement to undo");
        for (cell, held) in self.changes.drain(changes..).rev() {
            self.cells[cell] = held;
        }
        self.hash = hash;
        match what {
            Candidate::Required(item) => {
                self.adjust_counts(what, 1);
                self.unplaced += 1;
                self.calls.put_back(item);
            }
            Candidate::Optional(_) if self.supply == Supply::Endless => {}
            Candidate::Optional(class) => {
                self.adjust_counts(what, 1);
                self.used[class as usize] -= 1;
                if self.used[class as usize] == 0 {
                    // Placements are undone in reverse, so this class is the last entry.
                    self.in_use.pop();
                }
            }
        }
    }

    /// Updates `readers` and `suppliers` after the number of unplaced operations like `what` has
    /// changed by `change`.
    fn adjust_counts(&mut self, what: Candidate, change: i32) {
        for step in what.steps(self.machine) {
            if let (Precondition::Is(value), Candidate::Required(_)) = (step.precondition, what) {
                let readers = &mut self.readers[value.0 as usize];
                *readers = readers.wrapping_add_signed(change);
            }
            if let CellEffect::Set(value) = step.effect {
                for value in self.machine.values.reach(value) {
                    let suppliers = &mut self.suppliers[value as usize];
                    *suppliers = suppliers.wrapping_add_signed(change);
                }
            }
        }
    }
}
