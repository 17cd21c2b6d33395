//! Identifies server binaries, and selects the one that a member runs.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use detsim_language::flags::SERVER;
use detsim_record::Release;
use detsim_world::Launch;

use crate::ServerError;

/// A server's binary.
#[derive(Clone, Debug)]
pub struct Server {
    /// The binary's canonical path.
    pub program: PathBuf,
    /// The program's name and version: `etcd 3.6.18`, `detcd 0.1.0`.
    pub version: String,
    /// etcd's release; `None` for detcd, which supports every version.
    pub release: Option<Release>,
    /// The minor version that detcd emulates, unless the scenario sets `compat-version`.
    pub(crate) compat: Option<u32>,
    /// The cached checksum, which all clones of this value share.
    sha256: Arc<OnceLock<Result<String, ServerError>>>,
}

impl Server {
    /// Identifies a binary from its `--version` output. Each binary is asked once.
    ///
    /// # Errors
    ///
    /// Fails if the program cannot be run, or is neither etcd nor detcd.
    pub fn identify(program: &Path) -> Result<Server, ServerError> {
        static IDENTIFIED: Mutex<BTreeMap<PathBuf, Server>> = Mutex::new(BTreeMap::new());
        // Members run in their own working directories, so a relative path would not work.
        let path = program.canonicalize().map_err(|error| ServerError::unusable(program, error))?;
        let mut identified = IDENTIFIED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(server) = identified.get(&path) {
            return Ok(server.clone());
        }
        let output = Command::new(&path).arg("--version").env_clear().output();
        let output = output.map_err(|error| ServerError::unusable(program, error))?;
        let version = version_of(&String::from_utf8_lossy(&output.stdout)).ok_or_else(|| {
            ServerError::unusable(program, "this program is neither etcd nor detcd")
        })?;
        let release = version.strip_prefix("etcd ").and_then(Release::parse);
        let server = Server {
            program: path.clone(),
            version,
            release,
            compat: None,
            sha256: Arc::default(),
        };
        identified.insert(path, server.clone());
        Ok(server)
    }

    /// The SHA-256 of the binary, in hexadecimal. Each binary is read once.
    ///
    /// # Errors
    ///
    /// Fails if the binary cannot be read.
    pub fn sha256(&self) -> Result<&str, ServerError> {
        let read = || {
            File::open(&self.program)
                .and_then(crate::sha256)
                .map_err(|error| ServerError::unusable(&self.program, error))
        };
        self.sha256.get_or_init(read).as_deref().map_err(Clone::clone)
    }

    /// How [`obtain`](crate::obtain()) got the binary: `official`, or a Go toolchain. `None` if it
    /// came from anywhere else.
    pub fn origin(&self) -> Option<String> {
        let note = std::fs::read_to_string(self.program.with_extension("origin")).ok()?;
        let (origin, sha256) = note.trim_end().split_once(' ')?;
        (self.sha256() == Ok(sha256)).then(|| origin.to_owned())
    }

    /// The expected path of the tool for snapshots and data directories, next to the server's
    /// binary.
    pub fn utility(&self) -> PathBuf {
        self.program.with_file_name(match self.release {
            None => "detcdutl",
            Some(Release { minor: ..5, .. }) => "etcdctl",
            Some(_) => "etcdutl",
        })
    }

    /// Whether the server has the method `RangeStream`, which etcd 3.7 introduced.
    pub fn streams_ranges(&self) -> bool {
        self.release.is_none_or(|release| release.minor >= 7)
    }
}

/// Identifies the binaries of one cluster. If any of them is an etcd, each detcd emulates the minor
/// version of the first etcd.
///
/// # Errors
///
/// Fails if a program cannot be run, or is neither etcd nor detcd.
pub fn identify(programs: &[&Path]) -> Result<Vec<Server>, ServerError> {
    let mut servers: Vec<Server> =
        programs.iter().map(|program| Server::identify(program)).collect::<Result<_, _>>()?;
    let etcd_minor = servers.iter().find_map(|server| Some(server.release?.minor));
    for server in servers.iter_mut().filter(|server| server.release.is_none()) {
        server.compat = etcd_minor;
    }
    Ok(servers)
}

/// The server that a launch selects with `server=N`, or the first.
///
/// # Errors
///
/// Fails if `N` is not the number of one of the servers, counted from 1.
pub fn choose<'a>(servers: &'a [Server], launch: &Launch) -> Result<&'a Server, ServerError> {
    let number = launch.flag(SERVER).unwrap_or("1");
    let index = number.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
    index.and_then(|index| servers.get(index)).ok_or_else(|| {
        ServerError::Unsupported(format!("run server {number}: name it with another --server"))
    })
}

/// Extracts the name and version from the output of `--version`. detcd prints its own version in
/// the line `Git SHA`.
fn version_of(given: &str) -> Option<String> {
    let after = |prefix: &str| given.lines().find_map(|line| line.strip_prefix(prefix));
    let detcd = after("Git SHA: detcd-").map(|version| format!("detcd {version}"));
    let etcd = after("etcd Version: ").filter(|version| Release::parse(version).is_some());
    detcd.or_else(|| Some(format!("etcd {}", etcd?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_read_from_what_etcd_prints() {
        assert_eq!(version_of("etcd Version: 3.6.16\nGit SHA: x\n").unwrap(), "etcd 3.6.16");
        let detcd = "etcd Version: 3.7.5\nGit SHA: detcd-0.1.0\n";
        assert_eq!(version_of(detcd).unwrap(), "detcd 0.1.0");
        assert_eq!(version_of("bash 5.2"), None);
        assert_eq!(Release::parse("3.7.0-rc.1"), Some(Release { minor: 7, patch: 0 }));
    }
}
