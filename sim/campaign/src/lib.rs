//! Commands that make many runs: sweeps, nightly runs, rehearsals and crash enumerations.
//!
//! Each has a struct of options, which is also its command line, and a function that runs it on all
//! cores, shows progress on standard error, and leaves a folder of reports. Only this part of the
//! harness reads real clocks and starts threads. Each run stays on one thread.
//!
//! ```
//! use detsim_campaign::sweep::{self, Suite, Sweep};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let out = std::env::temp_dir().join(format!("detsim-example-{}", std::process::id()));
//! let mut options = Sweep { seeds: Some("1..3".parse()?), ..Sweep::default() };
//! options.suite.scenarios.push("bootstrap/new-three".to_owned());
//! options.report.out = Some(out.clone());
//!
//! let (swept, _) = sweep::execute(&options, &Suite::new(&options.suite)?)?;
//! assert_eq!(swept.results.runs.iter().filter(|run| !run.has_failed()).count(), 3);
//! # Ok(std::fs::remove_dir_all(out)?)
//! # }
//! ```

pub mod accept;
pub mod binary;
pub mod campaign;
pub mod demands;
pub mod determinism;
pub mod enumerate;
mod header;
pub mod interrupt;
mod investigate;
pub mod library;
pub mod merge;
mod named;
pub mod nightly;
pub mod paths;
pub mod pool;
pub mod rehearse;
mod reporting;
pub mod seeds;
pub mod shrink;
pub mod sweep;
pub mod worlds;

use std::ffi::OsStr;
use std::time::Duration;

use clap::Args;
use detsim::language::value::{Value, ValueType, duration};

pub use investigate::{bisect, bundle, inside};
pub use named::Named;
pub use reporting::{evidence, folder, output, progress};
pub use worlds::disks;

/// The exit code for an invalid command line or an unreadable script.
pub const USAGE: u8 = 2;
/// The exit code for nondeterminism and harness errors.
pub const HARNESS: u8 = 5;

/// Why a campaign cannot run, for its user: a wrong option or script, or a file that cannot be read
/// or written. Runs that fail are results, and never this.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Usage(pub String);

/// Options as the command line has them by default, given the arguments that it requires.
fn defaults<T: Args>(required: &[&OsStr]) -> T {
    let command = T::augment_args(clap::Command::new("defaults").no_binary_name(true));
    let matches = command.try_get_matches_from(required).expect("nothing else is required");
    T::from_arg_matches(&matches).expect("the defaults are valid")
}

/// The parser of an option whose value is written as in a scenario.
pub fn value(kind: ValueType) -> impl Fn(&str) -> Result<Value, String> + Clone {
    move |text| {
        kind.read(text).ok_or_else(|| format!("expected {}, found `{text}`", kind.describe()))
    }
}

/// Parses a percentage, and returns it in parts of 10,000.
fn share(text: &str) -> Result<u32, Usage> {
    match ValueType::Percent.read(text) {
        Some(Value::Percent(rate)) => Ok(rate),
        _ => Err(Usage(format!("expected a percentage like `1%`, found `{text}`"))),
    }
}

/// Parses a nonzero duration, real or simulated: `10m`, `90s`, `8m30s`.
///
/// # Errors
///
/// If it is anything else.
pub fn time(text: &str) -> Result<Duration, Usage> {
    let mut parts: Vec<String> = Vec::new();
    for letter in text.chars() {
        let begins = letter.is_ascii_digit()
            && parts.last().is_none_or(|it| it.ends_with(|last: char| last.is_ascii_alphabetic()));
        match parts.last_mut() {
            Some(part) if !begins => part.push(letter),
            _ => parts.push(letter.to_string()),
        }
    }
    let read = parts.iter().map(|part| duration(part)).sum::<Option<Duration>>();
    let read = read.filter(|time| !time.is_zero());
    read.ok_or_else(|| Usage(format!("expected a time like `10m` or `8m30s`, found `{text}`")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_may_have_several_parts() {
        assert_eq!(time("8m30s"), Ok(Duration::from_secs(510)));
        assert_eq!(time("1.5s"), Ok(Duration::from_millis(1_500)));
        for wrong in ["", "8", "m", "8m30", "0s", "8 m"] {
            assert!(time(wrong).is_err(), "{wrong}");
        }
    }
}
