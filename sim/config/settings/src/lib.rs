//! detsim's model of etcd's configuration.
//!
//! [`effective`] combines a server's flags, variables and configuration file into one list of
//! settings. [`Config::read`] gives those settings their types and etcd's defaults, or says which
//! are malformed. The server itself gets all three as they were written.
//!
//! The names, and the syntax of YAML, numbers and durations, are shared with detcd. The defaults and meanings are
//! not, so that a mistake of detcd is not repeated by what checks it. Their source is
//! `docs/contracts/contract-cluster.md`, section 1.

mod config;
pub mod names;
mod sources;
mod types;
pub mod url;

pub use detcd_config::yaml;

pub use self::config::{Config, Malformed, Quota, Timing};
pub use self::sources::{Keys, effective, file_of, flag_of_key, keys_of, read_file};
pub use self::types::{Type, go_bool, go_duration, go_integer, key_value};

/// Flags or variables in order, each a name without dashes and a value.
pub type Flags = Vec<(String, String)>;

/// etcd's default for `initial-cluster-token`.
pub const DEFAULT_TOKEN: &str = "etcd-cluster";

/// The first value of a flag in a list.
pub fn value_of<'a>(flags: &'a [(String, String)], name: &str) -> Option<&'a str> {
    flags.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
}
