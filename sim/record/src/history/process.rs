//! The server processes of a run: which release each was, and which flags it had.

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
}

impl ServerProcess {
    /// The server's version, for display: `etcd 3.6.18`, `detcd`, or `detcd as etcd 3.6`.
    pub fn version(&self) -> String {
        match (self.release, self.flag("compat-version")) {
            (Some(release), _) => format!("etcd {release}"),
            (None, Some(minor)) => format!("detcd as etcd {minor}"),
            (None, None) => "detcd".to_owned(),
        }
    }

    /// The minor version of etcd 3 that the server is or imitates, if the record shows it.
    pub fn minor(&self) -> Option<u32> {
        let imitated = || Release::minor_of(self.flag("compat-version")?);
        self.release.map(|release| release.minor).or_else(imitated)
    }

    /// The value of a flag, if it was given under this name or its `experimental-` one.
    pub fn flag(&self, name: &str) -> Option<&str> {
        let is_meant =
            |known: &str| known == name || known.strip_prefix("experimental-") == Some(name);
        self.flags.iter().find(|(known, _)| is_meant(known)).map(|(_, value)| value.as_str())
    }

    /// The value of a flag, if it is a number other than 0, which stands for etcd's default.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.flag(name)?.parse().ok().filter(|number| *number > 0)
    }

    /// Whether it compacts the history of keys by itself when it leads.
    pub fn compacts_automatically(&self) -> bool {
        let retention = self.flag("auto-compaction-retention");
        // The value is a number or a duration, and any form of zero turns compaction off.
        retention.is_some_and(|value| value.contains(|digit| matches!(digit, '1'..='9')))
    }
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
        Some(self.processes.iter().find(|process| process.compacts_automatically())?.started)
    }
}
