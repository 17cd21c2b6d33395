//! Reads how an operator runs etcd, and writes it as the statements of a scenario.
//!
//! `formats` reads units, manifests, command lines, logs and etcd's own YAML into [`Member`]s.
//! `pattern` derives the members that have no file, `problems` finds what no run would show,
//! `adapt` changes what the sandbox cannot run, and `statements` prints the result. Every change
//! and every [`Guess`] is listed. `patch` makes [`Edit`]s in the texts of the files.
//!
//! This crate only reads files. It executes no command, resolves no name, and opens no private key.

mod access;
mod adapt;
mod advice;
mod bridge;
mod certificates;
mod container;
mod files;
mod formats;
mod host_files;
mod launcher;
mod member;
mod patch;
mod pattern;
mod problems;
mod secrets;
mod setting;
mod stand_ins;
mod statements;
#[cfg(test)]
mod tests;
pub mod url;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;
use thiserror::Error;

pub use self::advice::{Edit, Guess, Problem, Remedy, Topic};
use self::certificates::Authority;
pub use self::container::Volatile;
use self::files::Files;
pub use self::formats::RUNNING;
pub use self::launcher::{Launcher, LauncherKind, Probe};
pub use self::member::Member;
pub use self::setting::{Origin, Setting, Source};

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
    /// The directory that stands for `/` when a file names another one.
    pub root: Option<PathBuf>,
    /// The size of the cluster, if that is more than the files name.
    pub members: Option<usize>,
    /// The Unix time in seconds, from which the lifetimes of certificates are counted.
    pub now_s: i64,
}

/// A cluster as its operator has configured it.
#[derive(Clone, Debug, Default)]
pub struct Deployment {
    /// Its members as the sandbox runs them, in the order in which they join.
    pub members: Vec<Member>,
    /// The same as the files describe them.
    pub understood: Vec<Member>,
    /// What the files do not tell.
    pub guesses: Vec<Guess>,
    /// The edits of [`Deployment::patched`] that could not be made in the files.
    pub by_hand: Vec<Edit>,
    /// The release in the tag of its container image, if it has one: `3.6.5`.
    pub release: Option<String>,

    /// How it differs from those files, in sentences.
    pub changes: Vec<String>,
    /// What is wrong with those files, as far as reading them tells.
    pub problems: Vec<Problem>,
    authorities: Vec<Authority>,
    request: Request,
    /// The text of each file that was read, by its path.
    texts: BTreeMap<String, String>,
}

impl Deployment {
    /// Reads a configuration.
    ///
    /// # Errors
    ///
    /// If a file is missing or malformed, or says something that only running it could tell.
    pub fn read(request: &Request) -> Result<Deployment, Unreadable> {
        Deployment::default().read_with(request, BTreeMap::new())
    }

    /// Reads the files that are to replace those of this cluster.
    ///
    /// # Errors
    ///
    /// As [`Deployment::read`].
    pub fn read_next(&self, files: &[PathBuf]) -> Result<Deployment, Unreadable> {
        self.read_with(&Request { files: files.to_vec(), ..self.request.clone() }, BTreeMap::new())
    }

    /// Reads a later configuration of this cluster, in which `texts` stand for some files. It knows
    /// this one's certificate authorities by the same names.
    fn read_with(
        &self,
        request: &Request,
        texts: BTreeMap<String, String>,
    ) -> Result<Deployment, Unreadable> {
        let mut files = Files::new(request.root.clone(), texts);
        let mut deployment = Deployment {
            request: request.clone(),
            authorities: self.authorities.clone(),
            ..Deployment::default()
        };
        formats::read_all(&request.files, &mut files, &mut deployment)?;
        let mut tags = deployment.members.iter().filter_map(|member| member.release.clone());
        deployment.release = tags.next().filter(|first| tags.all(|tag| tag == *first));
        certificates::read(&mut deployment, &mut files, request.now_s)?;
        pattern::complete(
            &mut deployment,
            request.members.or(request.files.is_empty().then_some(3)),
            &self.understood,
        )?;
        deployment.problems = problems::find(&deployment);
        deployment.understood = deployment.members.clone();
        adapt::to_sandbox(&mut deployment)?;
        certificates::assume_missing(&mut deployment);
        if request.files.is_empty() {
            deployment.changes = vec![
                "No file was given, so the members have etcd's defaults, and compact hourly."
                    .into(),
            ];
        }
        deployment.texts = files.into_texts();
        deployment.guesses.sort();
        deployment.guesses.dedup();
        let mut seen = BTreeSet::new();
        deployment.changes.retain(|change| seen.insert(change.clone()));
        Ok(deployment)
    }

    /// The longest election timeout of a member.
    pub fn election(&self) -> Duration {
        let own = |member: &Member| member.get("election-timeout")?.parse().ok();
        let longest = self.members.iter().map(|member| own(member).unwrap_or(1_000)).max();
        // etcd refuses more than 50 s.
        Duration::from_millis(longest.expect("there is a member").min(50_000))
    }

    /// How long a member with little data may take until it serves.
    pub fn patience(&self) -> Duration {
        // Members that start together wait for each other's hash until their request timeout.
        let checks = self.members.iter().any(Member::checks_at_start);
        let waits = if checks { self.members.len() as u32 - 1 } else { 0 };
        self.election().max(Duration::from_secs(1)) * (10 + 2 * waits)
            + Duration::from_secs(5) * (3 + waits)
    }

    /// The paths of all files that were read.
    pub fn files(&self) -> Vec<String> {
        self.texts.keys().cloned().collect()
    }

    /// The same with a change to each member.
    #[must_use]
    pub fn with(&self, change: impl FnMut(&mut Member)) -> Deployment {
        let mut changed = self.clone();
        changed.members.iter_mut().for_each(change);
        changed
    }
}

/// Calls `visit` on every string within a JSON value.
fn for_each_string(value: &mut Value, visit: &mut impl FnMut(&mut String)) {
    match value {
        Value::String(text) => visit(text),
        Value::Array(items) => items.iter_mut().for_each(|item| for_each_string(item, visit)),
        Value::Object(keys) => keys.values_mut().for_each(|item| for_each_string(item, visit)),
        _ => {}
    }
}

/// The `initial-cluster` that lists these members.
pub fn initial_cluster(members: &[Member]) -> String {
    let entries = members.iter().flat_map(|member| {
        let urls = member.peer_urls().into_iter();
        urls.map(|url| format!("{}={url}", member.name()))
    });
    entries.collect::<Vec<String>>().join(",")
}

/// The flags and variables with which the unit or the manifest at `path` starts etcd. `texts` are
/// the files of a simulated host, and no other file is read.
///
/// # Errors
///
/// As [`Deployment::read`].
pub fn read_launcher(
    path: &str,
    texts: &BTreeMap<String, String>,
) -> Result<Vec<(String, String)>, String> {
    let read = formats::read_one(path.as_ref(), &mut Files::simulated(texts.clone()));
    let mut member = read.map_err(|error| error.to_string())?;
    adapt::use_host_paths(&mut member);
    Ok(member.flags_and_variables())
}
