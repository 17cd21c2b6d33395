//! Measures what sweeps fail to test in the server, with two independent tools: LLVM's source
//! coverage, and mutation testing with `cargo-mutants`.

pub mod coverage;
pub mod mutants;

use std::ops::RangeInclusive;
use std::process::{Command, Stdio};

/// What is measured: all of the server that runs in the loop world, but its configuration and API
/// tables, and the data structures that have property tests of their own.
const SCOPE: [&str; 5] = [
    "server/src/member/",
    "server/src/state/",
    "server/src/driver/",
    "server/src/storage/",
    "server/wire/src/",
];

/// Reads `1..2000`, which includes both ends.
pub fn seeds(text: &str) -> Option<RangeInclusive<u64>> {
    let (first, last) = text.split_once("..")?;
    Some(first.parse().ok()?..=last.parse().ok()?).filter(|seeds| !seeds.is_empty())
}

/// Runs a command that must succeed, and returns its standard output.
fn output(command: &mut Command) -> Result<String, String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let done =
        command.stderr(Stdio::inherit()).output().map_err(|error| format!("{name}: {error}"))?;
    if !done.status.success() {
        return Err(format!("{name}: {}", done.status));
    }
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}
