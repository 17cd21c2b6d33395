//! Finds a release of etcd on this machine, or builds it.
//!
//! A shell script does the work, so that other scripts can use it without compiling Rust. Only that
//! script knows the cache directories and the pinned patch releases.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::{Server, ServerError};

const SCRIPT: &str = include_str!("obtain.sh");
/// The script's exit code for a release that it does not know.
const USAGE: i32 = 2;
/// The suffix of a release that selects etcd's official binaries: `3.7.5-official`.
const OFFICIAL: &str = "-official";

/// Whether a text has the form of a release: `3.7`, `3.5.4` or `3.5.4-official`.
pub fn is_release(text: &str) -> bool {
    let text = text.strip_suffix(OFFICIAL).unwrap_or(text);
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    matches!(text.split('.').count(), 2 | 3) && text.split('.').all(is_number)
}

/// Returns the path of an etcd binary of this release. A minor version such as `3.7` stands for one
/// pinned patch release.
///
/// It looks in `$DETCD_PEERS_DIR` and in the cache first. Otherwise it builds or downloads etcd
/// with its tools, and prints progress to standard error. The `PATH` is the last resort, because
/// its etcd differs between machines.
///
/// # Errors
///
/// Fails if the release is not installed, and cannot be built or downloaded.
pub fn obtain(release: &str) -> Result<PathBuf, ServerError> {
    let cached = script(release, "--no-build", Stdio::null())?;
    if let Some(found) = cached.server {
        return Ok(found);
    }
    let failed = |why| ServerError::Unusable(format!("etcd {release} is not installed, and {why}"));
    if cached.exit_code == Some(USAGE) {
        return on_path(release).ok_or_else(|| failed("only 3.4 to 3.7 can be built"));
    }
    // Ignore the exit code, because the server is usable even if its tools could not be obtained.
    let built = script(release, "--tools", Stdio::inherit())?;
    built.server.or_else(|| on_path(release)).ok_or_else(|| {
        failed("it could not be built or downloaded. Offline, pass --server etcd=PATH")
    })
}

/// The server of a release, if the cache has it. Nothing is built or downloaded.
pub fn installed(release: &str) -> Option<PathBuf> {
    script(release, "--no-build", Stdio::null()).ok()?.server
}

/// Builds or downloads `etcdctl` and `etcdutl` of a release, unless the cache has them.
///
/// # Errors
///
/// Fails only if bash cannot be run. A missing tool is merely reported on standard error.
pub fn obtain_tools(release: &str) -> Result<(), ServerError> {
    script(release, "--tools", Stdio::inherit()).map(drop)
}

/// The result of a run of the script.
struct Search {
    /// The server's path, if the script has printed one.
    server: Option<PathBuf>,
    exit_code: Option<i32>,
}

/// Runs the script with one `switch`, and sends its standard error to `progress`.
fn script(release: &str, switch: &str, progress: Stdio) -> Result<Search, ServerError> {
    let mut bash = Command::new("bash");
    bash.args(["-c", SCRIPT, "peers.sh", switch]);
    if release.ends_with(OFFICIAL) {
        bash.arg("--official");
    }
    let release = release.trim_end_matches(OFFICIAL);
    let output = bash.arg(release).stderr(progress).output();
    let output = output.map_err(|error| {
        ServerError::Unusable(format!("looking for etcd {release} requires bash: {error}"))
    })?;
    let printed = String::from_utf8_lossy(&output.stdout);
    let label = format!("etcd-{release}=");
    let server = printed.lines().find_map(|line| line.strip_prefix(&label));
    Ok(Search { server: server.map(PathBuf::from), exit_code: output.status.code() })
}

/// Finds an etcd of this release on the `PATH`, and warns that its build is unknown.
fn on_path(release: &str) -> Option<PathBuf> {
    let is_meant = |program: &PathBuf| {
        let found = Server::identify(program).ok().and_then(|server| server.release);
        found.is_some_and(|installed| {
            installed.to_string() == release || format!("3.{}", installed.minor) == release
        })
    };
    let path = std::env::split_paths(&std::env::var_os("PATH")?)
        .map(|directory| directory.join("etcd"))
        .find(is_meant)?;
    eprintln!(
        "using {} from the PATH; a seed may run differently with another build of this release",
        path.display()
    );
    Some(path)
}
