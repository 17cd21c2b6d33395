//! Builds a member's command line. Flags are passed as they are written, unless a scenario asks to
//! translate them to the names of the server's release. That probes the binary, because patch
//! releases add flags and `--help` omits some.

use detsim_language::flags::{self, COMPAT_VERSION, CONFIG_FILE, SERVER};
pub use detsim_settings::Flags;
use detsim_world::Launch;

use crate::ServerError::Unsupported;
use crate::{Server, ServerError, ask};

const FEATURE_GATES: &str = "feature-gates";
/// The prefix of a flag's name until the flag becomes stable.
const EXPERIMENTAL: &str = "experimental-";

/// Parts of etcd's error messages for an unknown flag and for an unknown feature gate.
const REJECTIONS: [&str; 2] = ["not defined", "unrecognized feature gate"];

/// Feature gates of 3.6 that were flags of 3.5.
const GATES: [(&str, &str); 6] = [
    ("CompactHashCheck", "experimental-compact-hash-check-enabled"),
    ("InitialCorruptCheck", "experimental-initial-corrupt-check"),
    ("LeaseCheckpoint", "experimental-enable-lease-checkpoint"),
    ("LeaseCheckpointPersist", "experimental-enable-lease-checkpoint-persist"),
    ("StopGRPCServiceOnDefrag", "experimental-stop-grpc-service-on-defrag"),
    ("TxnModeWriteWithSharedBuffer", "experimental-txn-mode-write-with-shared-buffer"),
];

/// Flags about the v2 store and its `.snap` files, which releases after 3.7 do not have.
const OF_V2_STORE: [&str; 2] = ["max-snapshots", "v2-deprecation"];

/// The name, directory and URLs that a world gives a member, unless the scenario sets them.
#[derive(Clone, Debug)]
pub struct Place {
    /// The member's name.
    pub name: String,
    /// The member's data directory.
    pub data_dir: String,
    /// The URL on which the member listens for peers, and which it advertises to them.
    pub peer_url: String,
    /// The URL on which the member listens for clients, and which it advertises to them.
    pub client_url: String,
}

impl Place {
    /// The flags that set this name, directory and URLs.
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

/// Appends each default whose flag is not set yet.
pub fn add_defaults(flags: &mut Flags, defaults: impl IntoIterator<Item = (&'static str, String)>) {
    for (name, value) in defaults {
        if !flags.iter().any(|(flag, _)| flag == name) {
            flags.push((name.to_owned(), value));
        }
    }
}

/// Formats flags as command-line arguments: `--name=value`.
pub fn arguments(flags: &[(String, String)]) -> Vec<String> {
    flags.iter().map(|(name, value)| format!("--{name}={value}")).collect()
}

impl Server {
    /// The flags of a launch that go on this server's command line.
    ///
    /// # Errors
    ///
    /// Fails if `compat-version` names another version of etcd, or if flags are translated and this
    /// release has no equivalent of one, or its binary cannot be run.
    pub fn flags(&self, launch: &Launch) -> Result<Flags, ServerError> {
        let mut given = self.resolve_compat_version(&launch.flags)?;
        // `server=` selects the binary, and variables belong in the environment.
        given.retain(|(name, _)| name != SERVER && !flags::is_variable(name));
        if !launch.is_translated {
            return Ok(given);
        }
        let compat = given.iter().find(|(name, _)| name == COMPAT_VERSION);
        let spelling = Spelling { server: self, compat: compat.cloned() };
        let mut spelled = Flags::new();
        for (name, value) in &given {
            match spelling.translate_flag(name, value) {
                Ok(flags) => spelled.extend(flags),
                // Pass on a flag that no release has, so that the server itself rejects it.
                Err(Unsupported(_)) if !is_known(name) => {
                    spelled.push((name.clone(), value.clone()));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(with_one_list_of_gates(spelled))
    }

    /// Whether the server knows a flag, and for `feature-gates` the gates in its value. A detcd
    /// is asked without `compat-version`, so it answers for its default version of etcd.
    ///
    /// # Errors
    ///
    /// Fails if the program cannot be run.
    pub fn has_flag(&self, name: &str, value: &str) -> Result<bool, ServerError> {
        // Only the name matters, and an empty value lets all values share one cached answer.
        let value = if name == FEATURE_GATES { value } else { "" };
        Spelling { server: self, compat: None }.accepts(name, value)
    }

    /// The names of the variables that are meant for etcd, but have no effect on this server: it
    /// has no such flag, or it reads a configuration file instead.
    ///
    /// # Errors
    ///
    /// As [`Server::flags`].
    pub fn ignored_variables(&self, launch: &Launch) -> Result<Vec<String>, ServerError> {
        let given = self.resolve_compat_version(&launch.flags)?;
        let compat = given.iter().find(|(name, _)| name == COMPAT_VERSION).cloned();
        let spelling = Spelling { server: self, compat };
        let is_set = |(_, value): &&(String, String)| !value.is_empty();
        let has_file =
            given.iter().filter(is_set).any(|(name, _)| flags::setting(name) == CONFIG_FILE);
        let mut ignored = Vec::new();
        for (name, _) in launch.variables().filter(is_set) {
            ignored.extend(flags::with_right_prefix(name).map(|_| name.clone()));
            let Some(flag) = flags::meant_by(name) else { continue };
            if (has_file && flag != CONFIG_FILE) || !spelling.accepts(&flag, "")? {
                ignored.push(name.clone());
            }
        }
        Ok(ignored)
    }

    /// Handles `compat-version`, which only detcd has. For detcd, it adds the default version. For
    /// etcd, it removes the flag, and fails if the flag names another version.
    /// A release after 3.7 counts as 3.7.
    pub(crate) fn resolve_compat_version(
        &self,
        flags: &[(String, String)],
    ) -> Result<Flags, ServerError> {
        let mut flags = flags.to_vec();
        // Only etcd has a release, so a server without one is detcd.
        let Some(release) = self.release else {
            add_defaults(
                &mut flags,
                self.compat.map(|minor| (COMPAT_VERSION, format!("3.{minor}"))),
            );
            return Ok(flags);
        };
        let own = format!("3.{}", release.minor);
        for (_, version) in flags.extract_if(.., |(name, _)| name == COMPAT_VERSION) {
            // The newest version that detcd imitates stands for all later ones.
            let is_newest = version == "3.7" && release.minor > 7;
            if version != own && !is_newest {
                return Err(Unsupported(format!("run etcd {own} as version {version}")));
            }
        }
        Ok(flags)
    }
}

/// Translates flags to the names that one server uses, by probing its binary.
struct Spelling<'a> {
    server: &'a Server,
    /// The `compat-version` flag for detcd, whose flags depend on the version that it emulates.
    compat: Option<(String, String)>,
}

impl Spelling<'_> {
    /// Translates a flag of any release into the equivalent flags of this server.
    fn translate_flag(&self, name: &str, value: &str) -> Result<Flags, ServerError> {
        if name == FEATURE_GATES {
            let gates = value.split(',').filter(|gate| !gate.is_empty());
            let gates = gates.map(|gate| gate.split_once('=').unwrap_or((gate, "true")));
            return gates.map(|(gate, value)| self.translate_gate(gate, value)).collect();
        }
        let stable = name.strip_prefix(EXPERIMENTAL).unwrap_or(name);
        for spelled in [name, stable, &format!("{EXPERIMENTAL}{stable}")] {
            if self.accepts(spelled, "")? {
                return Ok(vec![(spelled.to_owned(), value.to_owned())]);
            }
        }
        let is_obsolete =
            OF_V2_STORE.contains(&name) && self.server.release.is_some_and(|it| it.minor > 7);
        match GATES.iter().find(|(_, flag)| *flag == name) {
            Some((gate, _)) => Ok(vec![self.translate_gate(gate, value)?]),
            None if is_obsolete => Ok(Flags::new()),
            None => Err(self.lacks(&format!("flag --{name}"))),
        }
    }

    /// Sets a feature gate or, for a server without that gate, the flag that the gate replaced.
    fn translate_gate(&self, gate: &str, value: &str) -> Result<(String, String), ServerError> {
        if self.accepts(FEATURE_GATES, &format!("{gate}=true"))? {
            return Ok((FEATURE_GATES.to_owned(), format!("{gate}={value}")));
        }
        match GATES.iter().find(|(known, _)| *known == gate) {
            Some((_, flag)) if self.accepts(flag, "")? => Ok((flag.to_string(), value.to_owned())),
            _ => Err(self.lacks(&format!("feature {gate}"))),
        }
    }

    /// Whether the server knows a flag. With `--version`, it parses its flags and exits. An error
    /// about the value still shows that it knows the name.
    fn accepts(&self, name: &str, value: &str) -> Result<bool, ServerError> {
        let mut asked = arguments(self.compat.as_slice());
        asked.extend([format!("--{name}={value}"), "--version".to_owned()]);
        let answer = ask::first_error(&self.server.program, asked)?;
        Ok(!REJECTIONS.iter().any(|rejection| answer.contains(rejection)))
    }

    fn lacks(&self, what: &str) -> ServerError {
        let role = self.compat.as_ref().map(|(_, compat)| format!(" as etcd {compat}"));
        let version = &self.server.version;
        let role = role.unwrap_or_default();
        Unsupported(format!("start {version}{role}, which lacks the {what}"))
    }
}

/// Whether the scenario language knows the flag from any release of etcd.
fn is_known(name: &str) -> bool {
    let stable = name.strip_prefix(EXPERIMENTAL).unwrap_or(name);
    flags::names().any(|known| known == stable) || GATES.iter().any(|(_, flag)| *flag == name)
}

/// Merges all `feature-gates` flags into the first one. The translation yields one for each gate.
fn with_one_list_of_gates(flags: Flags) -> Flags {
    let mut joined = Flags::new();
    for (name, value) in flags {
        match joined.iter_mut().find(|(known, _)| name == FEATURE_GATES && *known == name) {
            Some((_, gates)) => *gates = format!("{gates},{value}"),
            None => joined.push((name, value)),
        }
    }
    joined
}
