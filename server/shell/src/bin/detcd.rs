//! `detcd`: an etcd member as a process.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    // A flag whose value is not UTF-8 is refused later, by its replacement characters.
    let text = |raw: std::ffi::OsString| raw.to_string_lossy().into_owned();
    let arguments: Vec<String> = std::env::args_os().skip(1).map(text).collect();
    let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    let environment: Vec<(String, String)> = variables.collect();
    detcd_shell::serve(&arguments, &environment)
}

#[cfg(not(target_os = "linux"))]
fn main() -> ExitCode {
    eprintln!("detcd needs Linux to run as a server. On this system, `detsim` can simulate it.");
    ExitCode::FAILURE
}
