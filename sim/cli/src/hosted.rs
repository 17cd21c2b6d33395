//! Delegates `--world turmoil` and `--world madsim` to the programs `detsim-turmoil` and
//! `detsim-madsim`. They are separate so that building `detsim` does not compile those simulators.

use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use detsim_jobs::engine::{MakeHosted, Usage};

/// Replaces this process by `detsim-WORLD`, with the same command line. That program is looked for
/// beside this one, and then on the `PATH`.
///
/// # Errors
///
/// It returns only if the program cannot be started. If the program is missing, the error has the
/// command that installs it.
pub fn hand_over(world: &'static str) -> Result<MakeHosted, Usage> {
    let name = format!("detsim-{world}");
    let program = match std::env::current_exe().map(|own| own.with_file_name(&name)) {
        Ok(beside) if beside.is_file() => beside,
        _ => PathBuf::from(&name),
    };
    let mut arguments = std::env::args_os();
    // Keep the name with which the user called detsim, because reports print commands with it.
    let called = arguments.next().unwrap_or_default();
    let error = Command::new(&program).arg0(called).args(arguments).exec();
    if error.kind() != ErrorKind::NotFound {
        return Err(Usage(format!("--world {world}: {}: {error}", program.display())));
    }
    let mut install = "cargo install --locked --path sim/worlds/hosted/cli".to_owned();
    if world == "madsim" {
        install = format!("RUSTFLAGS='--cfg madsim' {install} --features madsim");
    }
    Err(Usage(format!(
        "--world {world} needs the program {name}, beside this one or on the PATH. To install it, \
         run this in detsim's repository:\n    {install}"
    )))
}
