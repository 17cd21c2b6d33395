//! The error of a job that cannot do its work. A run that fails is a result, and never this error.

use std::fmt::Display;
use std::path::Path;

use crate::engine::paths::shown;

/// The exit code for an invalid command line or an unreadable script.
pub const USAGE: u8 = 2;

/// A message that tells the user why a job cannot run: an option or a script is wrong, or a file
/// cannot be read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Usage(pub String);

/// Turns any error into a [`Usage`] that says where the problem is.
pub trait About<T>: Sized {
    /// Gives the error the form `SUBJECT: ERROR`. The subject is often an option, such as `--to`.
    fn about(self, subject: impl Display) -> Result<T, Usage>;

    /// Gives the error the form `PATH: ERROR`.
    fn in_file(self, path: &Path) -> Result<T, Usage> {
        self.about(shown(path))
    }
}

impl<T, E: Display> About<T> for Result<T, E> {
    fn about(self, subject: impl Display) -> Result<T, Usage> {
        self.map_err(|error| Usage(format!("{subject}: {error}")))
    }
}
