//! Finds real etcd binaries to compare with. Nothing is built here, so that a test run downloads
//! nothing. `scripts/peers.sh 3.6` builds missing binaries.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Environment variable: space-separated minor versions whose binaries are required. If one is
/// missing, tests fail instead of being skipped.
pub const REQUIRE: &str = "DETCD_REQUIRE_PEERS";

/// Environment variable: the minor version to compare with, instead of 3.6.
pub const MINOR: &str = "DETCD_PEER_MINOR";

/// Environment variable: space-separated releases whose clusters the replacement tests take over.
pub const REPLACE: &str = "DETCD_REPLACE";

/// The default minor version to compare with. Our Go programs use its packages.
const DEFAULT_MINOR: &str = "3.6";

/// The minor version to compare with.
pub fn minor() -> String {
    std::env::var(MINOR).unwrap_or_else(|_| DEFAULT_MINOR.to_owned())
}

/// An etcd server: 3.6, unless the environment selects another version. If it is missing, reports
/// `test` as skipped, bypassing output capture; the caller should then return.
pub fn etcd(test: &str) -> Option<PathBuf> {
    let minor = minor();
    let found = locate(&["--no-build", &minor], "etcd", &minor);
    or_skip(found, test, "etcd", &minor, &format!("scripts/peers.sh {minor}"))
}

/// `etcd`, `etcdctl` or `etcdutl` of a minor version. A missing one is reported as in `etcd`.
pub fn tool(test: &str, binary: &str, minor: &str) -> Option<PathBuf> {
    let found = locate(&["--tools", "--no-build", minor], binary, minor);
    or_skip(found, test, binary, minor, &format!("scripts/peers.sh --tools {minor}"))
}

/// One of our Go programs, by its directory in `scripts`. A missing one is reported as in `etcd`.
pub fn go_program(test: &str, name: &str) -> Option<PathBuf> {
    let build = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("{name}/build.sh"));
    let output = Command::new(build).arg("--no-build").output().expect("the script runs");
    let path = String::from_utf8(output.stdout).expect("a path in UTF-8");
    let found = Some(path.trim_end()).filter(|path| !path.is_empty()).map(PathBuf::from);
    or_skip(found, test, name, DEFAULT_MINOR, &format!("scripts/{name}/build.sh"))
}

/// Returns `found`. On `None`, reports `test` as skipped with the `remedy`, bypassing output
/// capture, or panics if the minor version is required.
fn or_skip(
    found: Option<PathBuf>,
    test: &str,
    binary: &str,
    minor: &str,
    remedy: &str,
) -> Option<PathBuf> {
    if found.is_none() {
        let required = std::env::var(REQUIRE).unwrap_or_default();
        assert!(
            required.split_whitespace().all(|required| required.starts_with("3.")),
            "{REQUIRE} is `{required}`: expected versions of etcd, such as `3.5 3.6`"
        );
        let missing = format!("no {binary} {minor} on this machine");
        assert!(
            !required.split_whitespace().any(|required| required == minor),
            "{REQUIRE} is `{required}` and there is {missing}"
        );
        let skipped = format!("\nSKIPPED {test}: {missing}. `{remedy}` gets one.\n");
        // A closed standard error is no reason to fail.
        let _ = std::io::stderr().write_all(skipped.as_bytes());
    }
    found
}

fn locate(arguments: &[&str], binary: &str, minor: &str) -> Option<PathBuf> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("peers.sh");
    let output = Command::new(script).args(arguments).output().ok()?;
    let lines = String::from_utf8(output.stdout).ok()?;
    let selected = format!("{binary}-{minor}=");
    lines.lines().find_map(|line| line.strip_prefix(&selected)).map(PathBuf::from)
}
