//! The processes of a run: the release and the flags of each server, and how processes exited.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{History, MemberIndex, Operation, Settings, Time};

/// A release of etcd 3.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Release {
    /// The `6` of 3.6.18.
    pub minor: u32,
    /// The `18` of 3.6.18.
    pub patch: u32,
}

impl Release {
    /// Reads `3.6.18`. A pre-release, `3.7.0-rc.1`, counts as the release that it leads to.
    pub fn parse(text: &str) -> Option<Release> {
        let (minor, rest) = text.strip_prefix("3.")?.split_once('.')?;
        let patch = rest.split(['-', '+']).next()?;
        Some(Release { minor: minor.parse().ok()?, patch: patch.parse().ok()? })
    }

    /// The `6` of `3.6` or `3.6.0`.
    pub fn minor_of(version: &str) -> Option<u32> {
        version.strip_prefix("3.")?.split('.').next()?.parse().ok()
    }
}

impl fmt::Display for Release {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "3.{}.{}", self.minor, self.patch)
    }
}

/// One start of a server. Its position in `History::processes` identifies it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerProcess {
    /// Its member.
    pub member: MemberIndex,
    /// When it was started.
    pub started: Time,
    /// The server's release of etcd; `None` for detcd.
    pub release: Option<Release>,
    /// Its flags by name, without dashes, including those that variables or a file have set.
    pub flags: Vec<(String, String)>,
    /// The settings derived from the flags.
    #[serde(default)]
    pub settings: Settings,
    /// What its flags turn on.
    #[serde(default, skip_serializing_if = "Features::is_default")]
    pub features: Features,
    /// The flags, as `name=value`, that the checkers need but detsim could not read. `settings` has
    /// etcd's defaults in their place.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unread: Vec<String>,
}

/// What the flags of one process turn on. The default is a process without flags.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Features {
    /// It issues JSON web tokens, which are signed instead of stored.
    pub signs_tokens: bool,
    /// It takes a client's user from its certificate.
    pub client_cert_auth: bool,
    /// It compacts the history of keys by itself when it leads.
    pub compacts_automatically: bool,
    /// It regularly compares its data with that of its peers.
    pub checks_corruption: bool,
    /// It serves Go's profiler.
    pub serves_profiles: bool,
    /// It does not sync its files.
    pub unsafe_no_fsync: bool,
    /// `--max-concurrent-streams`, if that is set.
    pub streams_max: Option<u64>,
    /// `--snapshot-count`, if that is set.
    pub snapshot_count: Option<u64>,
    /// `--snapshot-catchup-entries`, if that is set.
    pub catch_up_entries: Option<u64>,
}

impl Features {
    /// Whether no flag turns anything on.
    pub fn is_default(&self) -> bool {
        *self == Features::default()
    }
}

impl ServerProcess {
    /// The server's version, for display: `etcd 3.6.18`, `detcd`, or `detcd as etcd 3.6`.
    pub fn version(&self) -> String {
        match (self.release, self.compat_version()) {
            (Some(release), _) => format!("etcd {release}"),
            (None, Some(minor)) => format!("detcd as etcd {minor}"),
            (None, None) => "detcd".to_owned(),
        }
    }

    /// The minor version of etcd 3 that the server is or imitates, if the record shows it.
    pub fn minor(&self) -> Option<u32> {
        let imitated = || Release::minor_of(self.compat_version()?);
        self.release.map(|release| release.minor).or_else(imitated)
    }

    /// The version of etcd that detcd was told to imitate, such as `3.6`.
    pub fn compat_version(&self) -> Option<&str> {
        self.flag("compat-version")
    }

    /// The value of a flag, if it was given under this name or its `experimental-` one.
    pub fn flag(&self, name: &str) -> Option<&str> {
        let is_meant =
            |known: &str| known == name || known.strip_prefix("experimental-") == Some(name);
        self.flags.iter().find(|(known, _)| is_meant(known)).map(|(_, value)| value.as_str())
    }
}

/// A process exited, on its own or because it was asked to stop. A kill or a power loss is only a
/// nemesis event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessExit {
    /// The time of the exit.
    pub at: Time,
    /// The member's index.
    pub member: MemberIndex,
    /// The process's exit code.
    pub code: i32,
    /// The fatal log line's `error` or message, or the panic's text.
    pub reason: String,
    /// The process panicked, which is a bug whatever the scenario expects.
    pub panicked: bool,
    /// The process had been sent SIGTERM.
    #[serde(default)]
    pub requested: bool,
    /// Whether the scenario expects this exit.
    pub expected: bool,
    /// The conditions that held for the member, and under which a correct process may exit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub causes: Vec<ExitCause>,
    /// The stacks that Go has printed, if the process has crashed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stacks: Vec<Stack>,
}

/// The functions on the stack of a goroutine, the innermost first, with their packages' paths.
pub type Stack = Vec<String>;

impl ProcessExit {
    /// Whether the process stopped as it was asked to: with success, or by the signal itself, which
    /// etcd raises again when it has shut down.
    pub const fn is_orderly_stop(&self) -> bool {
        const BY_SIGTERM: i32 = 128 + 15;
        self.requested && matches!(self.code, 0 | BY_SIGTERM)
    }
}

/// A condition under which a correct process may exit. The exit's error must match the condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ExitCause {
    /// An injected `EIO` has occurred in this process.
    IoError,
    /// The disk was full while this process ran.
    NoSpace,
    /// The disk was read-only while this process ran.
    ReadOnly,
    /// The process started from damaged files and has not served, or one of its values is damaged.
    Damage,
    /// The member's removal was requested, and it has logged that it learned of it.
    Removal,
    /// The member was joining a cluster during faults, or after its own removal.
    Joining,
    /// A fault has made the first calls of an application fail.
    FailedStart,
}

impl History {
    /// The last process that a member had started by a time.
    pub fn process_at(&self, member: MemberIndex, at: Time) -> Option<&ServerProcess> {
        self.processes.iter().rfind(|process| process.member == member && process.started <= at)
    }

    /// The process that answered an operation. A process that started at the instant of completion
    /// is excluded, because a response takes time to arrive.
    pub fn process_of(&self, operation: &Operation) -> Option<&ServerProcess> {
        let mut own = self.processes.iter().filter(|process| process.member == operation.member);
        own.rfind(|process| process.started < operation.completed)
    }

    /// The earliest time at which automatic compaction may have run; `None` if it is never enabled.
    pub fn automatic_compaction_since(&self) -> Option<Time> {
        // Other clients may compact an external cluster at any time.
        if self.external.is_some() {
            return Some(Time::ZERO);
        }
        Some(self.processes.iter().find(|process| process.features.compacts_automatically)?.started)
    }
}

/// Whether the value of a Boolean flag turns it on. etcd accepts each spelling that Go's
/// `strconv.ParseBool` does.
pub fn means_true(value: &str) -> bool {
    ["1", "t", "T", "true", "True", "TRUE"].contains(&value)
}
