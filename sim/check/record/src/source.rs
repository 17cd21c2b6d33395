//! Details of an imported history: file positions, time unit and longest partial linearization.

use serde::{Deserialize, Serialize};

use super::OpId;

/// What is known of a history that was read from a file. Such a run has no seed and no plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// Where each operation stands in the file, by operation number: `line 79`. Empty if the file
    /// numbers its operations itself.
    pub locations: Vec<String>,
    /// The unit of the history's times.
    pub clock: Clock,
    /// The longest partial linearization found, if the history is not linearizable.
    pub order: Option<LongestOrder>,
}

/// The unit of a history's times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Clock {
    /// Nanoseconds.
    #[default]
    Nanoseconds,
    /// Numbers without a known unit, which only order the events.
    Logical,
}

/// A partial linearization: a prefix of operations that respects real time and explains all their
/// results, and the operation at which it gets stuck.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LongestOrder<Id = OpId> {
    /// The order, with the operations of unknown outcome that it needs.
    pub placed: Vec<Id>,
    /// The operation that must come next, but whose result does not fit.
    pub blocked: Id,
    /// Whether it is proven that no longer order exists. False if the search reached its limit.
    pub is_proven: bool,
}

impl<Id> LongestOrder<Id> {
    /// Converts the IDs of the operations.
    pub fn map<New>(self, rename: impl Fn(Id) -> New) -> LongestOrder<New> {
        let LongestOrder { placed, blocked, is_proven } = self;
        let blocked = rename(blocked);
        LongestOrder { placed: placed.into_iter().map(rename).collect(), blocked, is_proven }
    }
}
