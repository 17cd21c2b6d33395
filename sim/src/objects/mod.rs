//! Registers, texts, lists and sets as other databases promise them, and whether a history keeps to
//! it: whether every operation took effect once, at one moment of its interval.
//!
//! Histories of others record values and no revisions, so that etcd's model, which counts them,
//! would have to carry what nobody saw. Here a state is what an operation may be told, and nothing
//! else.
//!
//! | objects | what their history shows | judged by |
//! |---|---|---|
//! | lists that only grow, sets | the order of changes | that order against real time (`order`) |
//! | registers, texts | values, which may come back | search (`search`) |
//!
//! It knows no file format: who reads one (`crate::import`) says what operations did, and names
//! them in the words of their format.

mod calls;
mod growing;
mod order;
mod position;
mod search;
mod states;
#[cfg(test)]
mod tests;
mod unknown;
mod values;

pub(crate) use calls::Calls;
pub use growing::{Growth, Shape};
pub use states::{Access, CellAccess};

/// Steps of search that decide all but the most ambiguous histories within a few seconds.
pub const STEPS_MAX: u64 = 20_000_000;

/// How an operation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// It took effect, and told what it found.
    Done,
    /// It had no effect.
    Failed,
    /// It may have taken effect, may still, or never will.
    Unknown,
}

/// An operation of a client.
#[derive(Clone, Debug)]
pub struct Operation {
    /// Who asked.
    pub process: u32,
    /// What it did, in the words of its format: `read 9`.
    pub text: String,
    /// Where its file has it: `line 12`.
    pub place: String,
    /// It took effect after this,
    pub invoked: u64,
    /// and before this; `u64::MAX` if nobody knows.
    pub returned: u64,
    /// Both in nanoseconds, to be shown.
    pub times: (u64, u64),
    /// How it ended.
    pub end: End,
}

impl Operation {
    /// For explanations.
    fn name(&self) -> String {
        /// A set may be long.
        const SHOWN_MAX: usize = 100;
        match self.text.char_indices().nth(SHOWN_MAX) {
            Some((end, _)) => format!("`{}…` ({})", &self.text[..end], self.place),
            None => format!("`{}` ({})", self.text, self.place),
        }
    }
}

/// What operations did, each in the order in which it did it.
#[derive(Clone, Debug)]
pub enum Effects {
    /// On registers or texts that hold this at first.
    States(String, Vec<Vec<CellAccess>>),
    /// On lists that only grow, or sets.
    Growing(Shape, Vec<Vec<Growth>>),
}

/// Operations on objects that are judged together.
#[derive(Clone, Debug)]
pub struct History {
    /// Who did what.
    pub operations: Vec<Operation>,
    /// What that was, for each operation.
    pub effects: Effects,
}

/// A broken promise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Its kind: `unwritten-value`, `G-single-realtime`.
    pub rule: &'static str,
    /// Who shows it, by place in the history.
    pub operations: Vec<usize>,
    /// One or two sentences with values.
    pub text: String,
}

/// What can be said of a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Judgement {
    /// It has an order that explains all that was told.
    Kept,
    /// It has none.
    Broken(Vec<Violation>),
    /// The bound on steps of search was reached.
    Undecided,
}

/// Judges a history, in at most so many steps of search.
pub fn judge(history: &History, steps: u64) -> Judgement {
    match &history.effects {
        Effects::States(initial, touches) => {
            states::judge(&history.operations, touches, initial, steps)
        }
        Effects::Growing(shape, growths) => growing::judge(&history.operations, growths, *shape),
    }
}
