//! `detcd`: an etcd member as a process.

use std::ffi::OsString;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // A flag whose value is not UTF-8 is refused later, by its replacement characters.
    let text = |raw: OsString| raw.to_string_lossy().into_owned();
    let arguments: Vec<String> = std::env::args_os().skip(1).map(text).collect();
    let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    let environment: Vec<(String, String)> = variables.collect();
    detcd_shell::serve(&arguments, &environment)
}
