//! The server binary that members run, and its flags. Scenarios use etcd 3.6's flag names, which
//! are translated for 3.5.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::known;
use detsim::world::{KnownDefect, WorldError};

/// Flags of 3.6 that have the prefix `experimental-` in 3.5.
const EXPERIMENTAL: [&str; 11] = [
    "bootstrap-defrag-threshold-megabytes",
    "compact-hash-check-time",
    "compaction-batch-limit",
    "compaction-sleep-interval",
    "corrupt-check-time",
    "downgrade-check-time",
    "memory-mlock",
    "peer-skip-client-san-verification",
    "snapshot-catchup-entries",
    "warning-apply-duration",
    "watch-progress-notify-interval",
];

/// Feature gates of 3.6 that were flags of 3.5.
const GATES: [(&str, &str); 6] = [
    ("CompactHashCheck", "experimental-compact-hash-check-enabled"),
    ("InitialCorruptCheck", "experimental-initial-corrupt-check"),
    ("LeaseCheckpoint", "experimental-enable-lease-checkpoint"),
    ("LeaseCheckpointPersist", "experimental-enable-lease-checkpoint-persist"),
    ("StopGRPCServiceOnDefrag", "experimental-stop-grpc-service-on-defrag"),
    ("TxnModeWriteWithSharedBuffer", "experimental-txn-mode-write-with-shared-buffer"),
];

/// A server's binary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    /// The binary's path.
    pub program: PathBuf,
    /// Its name and version: `etcd 3.6.18`, `detcd 0.1.0`.
    pub version: String,
    /// etcd's minor version (`6` for 3.6); `None` for detcd, which supports every version.
    minor: Option<u32>,
    /// The minor version that detcd emulates, unless the scenario sets `compat-version`.
    compat: Option<u32>,
}

impl Server {
    /// Identifies a binary from its `--version` output.
    pub(crate) fn identify(program: &Path) -> Result<Server, WorldError> {
        let harness = |why: String| WorldError::Harness(format!("{}: {why}", program.display()));
        // A process starts in its own folder, where a relative path would mean something else.
        let program = program.canonicalize().map_err(|error| harness(error.to_string()))?;
        let output = Command::new(&program)
            .arg("--version")
            .env_clear()
            .output()
            .map_err(|error| harness(error.to_string()))?;
        let given = String::from_utf8_lossy(&output.stdout);
        let version =
            version_of(&given).ok_or_else(|| harness("it is neither etcd nor detcd".into()))?;
        Ok(Server { program, minor: minor_of(&version), version, compat: None })
    }

    /// Where its `etcdutl` or `detcdutl` is expected: beside it.
    pub fn utility(&self) -> PathBuf {
        self.program.with_file_name(if self.minor.is_some() { "etcdutl" } else { "detcdutl" })
    }

    /// Whether it has the method `RangeStream`, which came with etcd 3.7.
    pub fn streams_ranges(&self) -> bool {
        self.minor.is_none_or(|minor| minor >= 7)
    }

    /// The server's known defects.
    pub fn known_defects(&self) -> Vec<KnownDefect> {
        self.minor.map(known::of_etcd).unwrap_or_default()
    }

    /// The flags as this server names them.
    pub(crate) fn translate(
        &self,
        flags: Vec<(String, String)>,
    ) -> Result<Vec<(String, String)>, WorldError> {
        let is_given = flags.iter().any(|(name, _)| name == "compat-version");
        let own = self.compat.filter(|_| !is_given);
        let Some(minor) = self.minor.or(own) else { return Ok(flags) };
        let mut translated = Vec::new();
        for (name, value) in flags {
            match name.as_str() {
                "compat-version" if value == format!("3.{minor}") => {}
                "compat-version" => return Err(cannot(format!("make etcd 3.{minor} a {value}"))),
                "feature-gates" if minor < 6 => translated.extend(old_gates(&value)?),
                old if minor < 6 && EXPERIMENTAL.contains(&old) => {
                    translated.push((format!("experimental-{old}"), value));
                }
                _ => translated.push((name, value)),
            }
        }
        translated.extend(own.map(|minor| ("compat-version".to_owned(), format!("3.{minor}"))));
        Ok(translated)
    }
}

/// Identifies binaries. A detcd that runs alongside an etcd emulates that etcd's version.
pub(crate) fn identify(programs: &[&Path]) -> Result<Vec<Server>, WorldError> {
    let mut servers: Vec<Server> =
        programs.iter().map(|program| Server::identify(program)).collect::<Result<_, _>>()?;
    let beside = servers.iter().find_map(|server| server.minor);
    for server in servers.iter_mut().filter(|server| server.minor.is_none()) {
        server.compat = beside;
    }
    Ok(servers)
}

/// A binary's name and version: `etcd 3.6.18`, `detcd 0.1.0`.
///
/// # Errors
///
/// If the program cannot be run, or is neither.
pub fn version(program: &Path) -> Result<String, WorldError> {
    Ok(Server::identify(program)?.version)
}

pub fn cannot(what: String) -> WorldError {
    WorldError::Unsupported { world: "process", what }
}

/// Name and version, from what `--version` prints. detcd has its own where etcd has its commit.
fn version_of(given: &str) -> Option<String> {
    let after = |prefix: &str| given.lines().find_map(|line| line.strip_prefix(prefix));
    let detcd = after("Git SHA: detcd-").map(|version| format!("detcd {version}"));
    detcd.or_else(|| Some(format!("etcd 3.{}", after("etcd Version: 3.")?)))
}

/// The `6` in `etcd 3.6.16`.
fn minor_of(version: &str) -> Option<u32> {
    version.strip_prefix("etcd 3.")?.split('.').next()?.parse().ok()
}

fn old_gates(gates: &str) -> Result<Vec<(String, String)>, WorldError> {
    let gates = gates.split(',').filter(|gate| !gate.is_empty());
    gates
        .map(|gate| {
            let (name, value) = gate.split_once('=').unwrap_or((gate, "true"));
            let old = GATES.iter().find(|(new, _)| *new == name).map(|(_, old)| *old);
            let old = old.ok_or_else(|| cannot(format!("set the gate {name} of etcd 3.5")))?;
            Ok((old.to_owned(), value.to_owned()))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(minor: Option<u32>, compat: Option<u32>) -> Server {
        Server { program: PathBuf::new(), version: String::new(), minor, compat }
    }

    fn translated(minor: u32, flag: &str, value: &str) -> Result<String, String> {
        let server = server(Some(minor), None);
        let flags = server.translate(vec![(flag.to_owned(), value.to_owned())]);
        let flags = flags.map_err(|error| error.to_string())?;
        Ok(flags
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect::<Vec<_>>()
            .join(" "))
    }

    #[test]
    fn a_version_is_read_from_what_etcd_prints() {
        assert_eq!(version_of("etcd Version: 3.6.16\nGit SHA: x\n").unwrap(), "etcd 3.6.16");
        let detcd = "etcd Version: 3.7.5\nGit SHA: detcd-0.1.0\n";
        assert_eq!(version_of(detcd).unwrap(), "detcd 0.1.0");
        assert_eq!(version_of("bash 5.2"), None);
        assert_eq!((minor_of("etcd 3.6.16"), minor_of("detcd 3.1.0")), (Some(6), None));
    }

    #[test]
    fn an_older_etcd_gets_its_own_names() {
        assert_eq!(
            translated(5, "snapshot-catchup-entries", "10").unwrap(),
            "experimental-snapshot-catchup-entries=10"
        );
        assert_eq!(
            translated(5, "feature-gates", "InitialCorruptCheck=true,LeaseCheckpoint=false")
                .unwrap(),
            "experimental-initial-corrupt-check=true experimental-enable-lease-checkpoint=false"
        );
        assert_eq!(
            translated(5, "feature-gates", "FastLeaseKeepAlive=true").unwrap_err(),
            "the process world cannot set the gate FastLeaseKeepAlive of etcd 3.5"
        );
        assert_eq!(translated(6, "corrupt-check-time", "1s").unwrap(), "corrupt-check-time=1s");
    }

    #[test]
    fn detcd_defaults_to_the_version_of_the_accompanying_etcd() {
        let server = server(None, Some(7));
        let flag = |minor| vec![("compat-version".to_owned(), format!("3.{minor}"))];
        assert_eq!(server.translate(Vec::new()).unwrap(), flag(7));
        assert_eq!(server.translate(flag(5)).unwrap(), flag(5));
    }

    #[test]
    fn a_detcd_beside_an_older_etcd_gets_the_older_names() {
        let server = server(None, Some(5));
        let flag = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        assert_eq!(
            server.translate(vec![flag("corrupt-check-time", "1s")]).unwrap(),
            [flag("experimental-corrupt-check-time", "1s"), flag("compat-version", "3.5")]
        );
    }

    #[test]
    fn etcd_cannot_be_another_version() {
        assert_eq!(translated(6, "compat-version", "3.6").unwrap(), "");
        assert_eq!(
            translated(6, "compat-version", "3.5").unwrap_err(),
            "the process world cannot make etcd 3.6 a 3.5"
        );
    }
}
