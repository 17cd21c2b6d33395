//! Linearizability of generic registers, texts, lists and sets, as other databases provide them:
//! whether every operation took effect once, at one point in its interval.
//!
//! External histories record values but no revisions, so the etcd model would have to track
//! unobserved state. Here the state holds only what an operation can return.
//!
//! | objects | what their history shows | judged by |
//! |---|---|---|
//! | lists that only grow, sets | the order of changes | that order against real time (`order`) |
//! | registers, texts | values, which may come back | search (`search`) |
//!
//! This module is independent of file formats. The importer (`crate::import`) supplies the
//! operations' effects, and describes them in the format's own terms.

mod growing;
mod longest;
mod order;
mod position;
mod search;
mod states;
#[cfg(test)]
mod tests;
mod unknown;
mod values;

use detsim_record::Rule;

pub use growing::{Growth, Shape};
pub use longest::longest_order;
pub use states::{Access, CellAccess};

/// The default limit on search steps. It decides all but the most ambiguous histories in a few
/// seconds.
pub const STEPS_MAX: u64 = 20_000_000;

/// How an operation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The operation took effect and returned its result.
    Done,
    /// The operation had no effect.
    Failed,
    /// The operation may have taken effect, may do so later, or may never.
    Unknown,
}

/// An operation of a client.
#[derive(Clone, Debug)]
pub struct Operation {
    /// The client process.
    pub process: u32,
    /// A description in the source format's terms: `read 9`.
    pub text: String,
    /// The location in the source file: `line 12`.
    pub location: String,
    /// The earliest time at which the operation can take effect.
    pub invoked: u64,
    /// The latest time at which it can take effect; `u64::MAX` if unknown.
    pub returned: u64,
    /// Invocation and return time by the history's own clock, if it has one. They are displayed,
    /// but `judge` does not read them.
    pub times: (u64, u64),
    /// How the operation ended.
    pub end: End,
}

impl Operation {
    /// A description for findings.
    fn name(&self) -> String {
        /// The most characters to print; the read of a set may be long.
        const SHOWN_MAX: usize = 100;
        match self.text.char_indices().nth(SHOWN_MAX) {
            Some((end, _)) => format!("`{}…` ({})", &self.text[..end], self.location),
            None => format!("`{}` ({})", self.text, self.location),
        }
    }
}

/// The accesses of each operation, in execution order.
#[derive(Clone, Debug)]
pub enum Effects {
    /// Accesses to registers or texts that start with the given value.
    States(String, Vec<Vec<CellAccess>>),
    /// Accesses to append-only lists or grow-only sets.
    Growing(Shape, Vec<Vec<Growth>>),
}

/// Operations on objects that are checked together.
#[derive(Clone, Debug)]
pub struct History {
    /// The operations, in the same order as their accesses in `effects`.
    pub operations: Vec<Operation>,
    /// The accesses of each operation.
    pub effects: Effects,
}

/// A consistency violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The violated rule: `unwritten-value`, `G-single-realtime`.
    pub rule: Rule,
    /// The operations involved, as indexes into the history.
    pub operations: Vec<usize>,
    /// One or two sentences with values.
    pub text: String,
}

/// The verdict on a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Judgement {
    /// The history is linearizable.
    Linearizable,
    /// The history is not linearizable.
    NotLinearizable(Vec<Violation>),
    /// The search ran out of steps.
    Undecided,
}

/// Checks a history. `steps` limits each of the three phases of the search for registers and texts.
/// Lists and sets need no search, so they are always decided.
pub fn judge(history: &History, steps: u64) -> Judgement {
    match &history.effects {
        Effects::States(initial, accesses) => {
            states::judge(&history.operations, accesses, initial, steps)
        }
        Effects::Growing(shape, growths) => growing::judge(&history.operations, growths, *shape),
    }
}
