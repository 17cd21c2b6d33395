//! `detcdutl`: the equivalent of `etcdutl`, for snapshots and data directories.

use std::process::ExitCode;

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    detcd_shell::utility::run()
}

#[cfg(not(target_os = "linux"))]
fn main() -> ExitCode {
    eprintln!("detcdutl needs Linux. On this system, use etcd's `etcdutl` instead.");
    ExitCode::FAILURE
}
