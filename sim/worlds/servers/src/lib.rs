//! Support for running real `etcd` and `detcd` binaries: their releases, flags, logs and tools.

mod ask;
mod checksum;
mod flags;
pub mod goroutines;
pub mod log;
mod obtain;
mod server;
pub mod tls;
pub mod tool;

use std::fmt::Display;
use std::path::Path;

use detsim_language::capability::{Capabilities, Capability};
pub use detsim_record::Release;
use detsim_world::WorldError;
use thiserror::Error;

pub use self::checksum::sha256;
pub use self::flags::{Flags, Place, add_defaults, arguments};
pub use self::obtain::{installed, is_release, obtain, obtain_tools};
pub use self::server::{Server, choose, identify};

/// Removes from a world's capabilities those that these servers or their tools lack.
///
/// # Panics
///
/// Panics if there is no server.
pub fn limit(capabilities: &mut Capabilities, servers: &[Server]) {
    // The worlds run only the first server's tool, whichever server a member runs.
    let utility = servers[0].utility();
    if !utility.is_file() {
        capabilities.deny(Capability::Backups, format!("there is no {}", utility.display()));
    }
    if let Some(etcd) = servers.iter().find(|server| server.release.is_some()) {
        capabilities.deny(Capability::Detcd, format!("the server is {}", etcd.version));
    }
    if let Some(old) = servers.iter().find(|server| !server.streams_ranges()) {
        capabilities.deny(Capability::RangeStream, format!("{} has no RangeStream", old.version));
    }
}

/// A server cannot do what is asked.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ServerError {
    /// The server's release lacks a feature. The string is the requested action, as a verb phrase.
    #[error("cannot {0}")]
    Unsupported(String),
    /// The program cannot be found, read, run or understood.
    #[error("{0}")]
    Unusable(String),
}

impl ServerError {
    /// Converts this into an error of the named world.
    pub fn in_world(self, world: &'static str) -> WorldError {
        match self {
            ServerError::Unsupported(what) => WorldError::Unsupported { world, what },
            ServerError::Unusable(why) => WorldError::Harness(why),
        }
    }

    fn unusable(path: &Path, why: impl Display) -> ServerError {
        ServerError::Unusable(format!("{}: {why}", path.display()))
    }
}
