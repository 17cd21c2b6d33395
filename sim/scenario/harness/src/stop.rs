//! The reasons for which a run ends before its script does.

use detsim_world::WorldError;

/// Why the runner stops executing a scenario.
#[derive(Debug)]
pub enum Stop {
    /// A deviation was recorded, and the rest of the scenario depends on what failed.
    Failed,
    /// The run reached its `until=` time, or the user has ended it.
    Ended,
    /// The world does not support a statement.
    Unsupported(String),
    /// A condition could be neither proved nor refuted.
    CutShort(String),
    /// A statement is impossible in the current state.
    Impossible(String),
    /// An error in the harness.
    Harness(String),
    /// An error in an application. The text includes the line that declares the application.
    App(String),
}

impl From<WorldError> for Stop {
    fn from(error: WorldError) -> Stop {
        match error {
            WorldError::Unsupported { .. } => Stop::Unsupported(error.to_string()),
            WorldError::Harness(what) => Stop::Harness(what),
        }
    }
}
