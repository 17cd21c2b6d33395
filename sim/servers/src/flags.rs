//! A member's command line. Scenarios use etcd 3.6's flag names, which are translated for 3.5.

use detsim_harness::language::flags::SERVER;
use detsim_harness::world::Launch;

use crate::ServerError::Unsupported;
use crate::{Server, ServerError};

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

/// Flags in order, each a name without dashes and a value.
pub type Flags = Vec<(String, String)>;

/// Where a world puts a member whose launch does not say.
#[derive(Clone, Debug)]
pub struct Place {
    /// The member's name.
    pub name: String,
    /// Its data directory.
    pub data_dir: String,
    /// The URL that it listens on and advertises for peers.
    pub peer_url: String,
    /// The same for clients.
    pub client_url: String,
}

impl Place {
    /// The flags that put a member there.
    pub fn flags(self) -> [(&'static str, String); 6] {
        [
            ("name", self.name),
            ("data-dir", self.data_dir),
            ("listen-peer-urls", self.peer_url.clone()),
            ("initial-advertise-peer-urls", self.peer_url),
            ("listen-client-urls", self.client_url.clone()),
            ("advertise-client-urls", self.client_url),
        ]
    }
}

/// Appends those of the defaults that are not given.
pub fn add_defaults(flags: &mut Flags, defaults: impl IntoIterator<Item = (&'static str, String)>) {
    for (name, value) in defaults {
        if !flags.iter().any(|(flag, _)| flag == name) {
            flags.push((name.to_owned(), value));
        }
    }
}

/// Flags as a program's arguments.
pub fn arguments(flags: &[(String, String)]) -> Vec<String> {
    flags.iter().map(|(name, value)| format!("--{name}={value}")).collect()
}

impl Server {
    /// The flags of a launch that are for the server, as it names them.
    ///
    /// # Errors
    ///
    /// If its release lacks one.
    pub fn flags(&self, launch: &Launch) -> Result<Flags, ServerError> {
        self.translate(launch.flags.iter().filter(|(name, _)| name != SERVER).cloned().collect())
    }

    /// The flags as this server names them.
    ///
    /// # Errors
    ///
    /// If its release lacks one.
    pub fn translate(&self, flags: Flags) -> Result<Flags, ServerError> {
        let is_given = flags.iter().any(|(name, _)| name == "compat-version");
        let own = self.compat.filter(|_| !is_given);
        let Some(minor) = self.release.map(|it| it.minor).or(own) else { return Ok(flags) };
        let mut translated = Vec::new();
        for (name, value) in flags {
            match name.as_str() {
                "compat-version" if value == format!("3.{minor}") => {}
                "compat-version" => {
                    return Err(Unsupported(format!("make etcd 3.{minor} a {value}")));
                }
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

fn old_gates(gates: &str) -> Result<Flags, ServerError> {
    let gates = gates.split(',').filter(|gate| !gate.is_empty());
    gates
        .map(|gate| {
            let (name, value) = gate.split_once('=').unwrap_or((gate, "true"));
            let old = GATES.iter().find(|(new, _)| *new == name).map(|(_, old)| *old);
            let old = old.ok_or_else(|| Unsupported(format!("set the gate {name} of etcd 3.5")))?;
            Ok((old.to_owned(), value.to_owned()))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Release;

    fn server(minor: Option<u32>, compat: Option<u32>) -> Server {
        Server::imagined(minor.map(|minor| Release { minor, patch: 0 }), compat)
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
            "cannot set the gate FastLeaseKeepAlive of etcd 3.5"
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
            "cannot make etcd 3.6 a 3.5"
        );
    }
}
