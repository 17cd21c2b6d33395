//! Finds the real etcd and the other programs that tests compare with.
//!
//! A plain `cargo test` uses none of them, so it does the same on every machine. A test that needs
//! one is marked as ignored, with the job of `.ci/jobs.toml` that installs the program and runs the
//! test. A test that is also of use without etcd calls `is_compared` to find out whether to
//! compare.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Environment variable: the minor version of etcd to compare with.
const MINOR: &str = "DETCD_PEER_MINOR";

/// Environment variable, set by every job: a test fails where it would skip something.
pub const NO_SKIPS: &str = "DETCD_NO_SKIPS";

/// The minor version to compare with. By default it is 3.6, whose packages our Go programs use.
pub fn minor() -> String {
    std::env::var(MINOR).unwrap_or_else(|_| "3.6".to_owned())
}

/// Whether this run uses etcd: it names a version in `DETCD_PEER_MINOR`, or runs ignored tests.
pub fn is_compared() -> bool {
    std::env::var_os(MINOR).is_some()
        || std::env::args().any(|word| word == "--ignored" || word == "--include-ignored")
}

/// The etcd server, if this run uses one.
pub fn compared() -> Option<PathBuf> {
    is_compared().then(etcd)
}

/// The etcd server of the version to compare with. Panics as `of_release` does.
pub fn etcd() -> PathBuf {
    tool("etcd")
}

/// `etcd`, `etcdctl` or `etcdutl` of the version to compare with. Panics as `of_release` does.
pub fn tool(binary: &str) -> PathBuf {
    of_release(binary, &minor())
}

/// `etcd`, `etcdctl` or `etcdutl` of a release, such as `3.6` or `3.5.0`.
///
/// # Panics
///
/// If it is not installed, or if this run does not use etcd.
pub fn of_release(binary: &str, release: &str) -> PathBuf {
    let arguments: &[&str] = if binary == "etcd" { &[release] } else { &["--tools", release] };
    installed("peers.sh", arguments, &format!("{binary}-{release}="))
}

/// One of our Go programs, by its directory in `scripts`. Panics as `of_release` does.
pub fn go_program(name: &str) -> PathBuf {
    installed(&format!("{name}/build.sh"), &[], "")
}

/// Finds an installed program. `script` runs with `--no-build`, and prints the program's path after
/// `prefix`.
fn installed(script: &str, arguments: &[&str], prefix: &str) -> PathBuf {
    assert!(is_compared(), "this test needs etcd: mark it as ignored, as CONTRIBUTING.md says");
    let mut find = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join(script));
    let output = find.arg("--no-build").args(arguments).output().expect("the script runs");
    let lines = String::from_utf8(output.stdout).expect("paths are in UTF-8");
    let Some(path) = lines.lines().find_map(|line| line.strip_prefix(prefix)) else {
        panic!("a program is missing: `scripts/{script} {}` gets it", arguments.join(" "));
    };
    PathBuf::from(path)
}

/// Says that this machine cannot run the rest of a test, as when it has no user namespaces. Rust's
/// test runner cannot count that, so the notice bypasses its capture of the output.
///
/// # Panics
///
/// In a job, which must not pass on tests that did not run.
pub fn skip(why: &str) {
    assert!(std::env::var_os(NO_SKIPS).is_none(), "{NO_SKIPS} is set, but {why}");
    let test = std::thread::current();
    // A closed standard error is no reason to fail.
    let _ = writeln!(std::io::stderr(), "\nSKIPPED {}: {why}", test.name().unwrap_or("a test"));
}
