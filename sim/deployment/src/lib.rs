//! Reads how an operator runs etcd, and writes it as the statements of a scenario.
//!
//! `formats` reads systemd units, static pod manifests, Compose files and etcd's own YAML into
//! [`Member`]s. `pattern` derives the members that have no file, `problems` finds what no run would
//! show, `adapt` changes what the sandbox cannot run, and `statements` prints the result. Every
//! change is listed.
//!
//! This crate only reads files. It executes no command, resolves no name, and opens no private key.

mod adapt;
mod certificates;
mod container;
mod files;
mod formats;
mod member;
mod pattern;
mod problems;
mod stand_ins;
mod statements;
#[cfg(test)]
mod tests;
mod url;

use std::fmt;
use std::path::PathBuf;

use thiserror::Error;

use self::certificates::Authority;
pub use self::container::Volatile;
use self::files::Files;
pub use self::member::{Member, Setting, Source};
pub use self::problems::Problem;

/// A line of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The file's path, as the user would write it.
    pub file: String,
    /// The line, counted from 1; 0 for the whole file.
    pub line: usize,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => f.write_str(&self.file),
            line => write!(f, "{}:{line}", self.file),
        }
    }
}

/// Why a configuration cannot be read.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{place}: {reason}")]
pub struct Unreadable {
    /// Where.
    pub place: Place,
    /// Why.
    pub reason: String,
}

impl Place {
    fn refuse<T>(&self, reason: impl Into<String>) -> Result<T, Unreadable> {
        Err(Unreadable { place: self.clone(), reason: reason.into() })
    }
}

/// What to read.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The files that describe members. Without any, members have etcd's defaults.
    pub files: Vec<PathBuf>,
    /// The folder that stands for `/` when a file names another one.
    pub root: Option<PathBuf>,
    /// The size of the cluster, if that is more than the files name.
    pub members: Option<usize>,
    /// The Unix time in seconds, from which the lifetimes of certificates are counted.
    pub now_s: i64,
}

/// A cluster as its operator has configured it.
#[derive(Clone, Debug, Default)]
pub struct Deployment {
    /// Its members, in the order in which they join. A scenario calls them `n1`, `n2` and so on.
    pub members: Vec<Member>,
    /// The release in the tag of its container image, if it has one: `3.6.5`.
    pub release: Option<String>,
    /// All files that were read.
    pub read: Vec<String>,
    /// How it differs from those files, in sentences.
    pub changes: Vec<String>,
    /// What is wrong with those files, as far as reading them tells.
    pub problems: Vec<Problem>,
    authorities: Vec<Authority>,
}

impl Deployment {
    /// Reads a configuration.
    ///
    /// # Errors
    ///
    /// If a file is missing or malformed, or says something that only running it could tell.
    pub fn read(request: &Request) -> Result<Deployment, Unreadable> {
        let (mut files, mut deployment) = (Files::new(request.root.clone()), Deployment::default());
        deployment.members =
            formats::read_all(&request.files, &mut files, &mut deployment.changes)?;
        let mut tags = deployment.members.iter().filter_map(|member| member.release.clone());
        deployment.release = tags.next().filter(|first| tags.all(|it| it == *first));
        certificates::read(&mut deployment, &mut files, request.now_s)?;
        pattern::complete(
            &mut deployment,
            request.members.or(request.files.is_empty().then_some(3)),
        )?;
        deployment.problems = problems::find(&deployment);
        adapt::to_sandbox(&mut deployment)?;
        certificates::assume_missing(&mut deployment);
        if request.files.is_empty() {
            deployment.changes =
                vec!["No file was given, so the members have etcd's defaults.".into()];
        }
        deployment.read = files.into_read();
        let mut seen = std::collections::BTreeSet::new();
        deployment.changes.retain(|change| seen.insert(change.clone()));
        Ok(deployment)
    }

    /// The same with a change to each member.
    #[must_use]
    pub fn with(&self, change: impl FnMut(&mut Member)) -> Deployment {
        let mut changed = self.clone();
        changed.members.iter_mut().for_each(change);
        changed
    }

    /// The `initial-cluster` that lists the first `count` members.
    pub fn initial_cluster(&self, count: usize) -> String {
        let entries = self.members[..count].iter().flat_map(|member| {
            let urls = member.list("initial-advertise-peer-urls").into_iter();
            urls.map(|url| format!("{}={url}", member.name()))
        });
        entries.collect::<Vec<String>>().join(",")
    }
}
