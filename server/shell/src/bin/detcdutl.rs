//! `detcdutl`: snapshots and data directories, as `etcdutl` has them.

use std::process::ExitCode;

fn main() -> ExitCode {
    detcd_shell::utility::run()
}
