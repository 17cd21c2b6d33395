//! Decides to which nightly run the shards of a merge belong, and joins what they have saved.

use std::path::{Path, PathBuf};

use crate::engine::files::{names_in, target_of_partial};
use crate::engine::paths::SWEEP_LOG;
use crate::engine::{About, Campaign, Usage, shown};
use detsim_outcomes::command;
use detsim_outcomes::nights::Night;

use super::entry::archived_as;
use super::start::{OF_SHARD, Start};
use crate::sweep::SweepRecorder;

/// The shards of a merge that have begun.
pub struct Shards {
    /// Their output directories.
    pub directories: Vec<PathBuf>,
    /// What each directory has saved.
    starts: Vec<Start>,
}

impl Shards {
    /// Reads the shards in these directories. It is `None` if none belongs to a nightly run. A
    /// shard that was killed before it had an identity is left out, and so counts as missing.
    ///
    /// # Errors
    ///
    /// If a shard cannot be read, or only some of the directories are shards of a nightly run.
    pub fn read(directories: &[PathBuf]) -> Result<Option<Shards>, Usage> {
        let mut shards = Shards { directories: Vec::new(), starts: Vec::new() };
        let mut foreign = None;
        for directory in directories {
            if let Some(start) = Start::read(&directory.join(OF_SHARD))? {
                shards.directories.push(directory.clone());
                shards.starts.push(start);
            } else if !has_only_first_files(directory)? {
                foreign = Some(shown(directory));
            }
        }
        match foreign {
            _ if shards.starts.is_empty() => Ok(None),
            Some(other) => {
                Err(Usage(format!("{other} is not a shard of a nightly run: it has no {OF_SHARD}")))
            }
            None => Ok(Some(shards)),
        }
    }

    /// Joins what the shards have saved, apart from their runs. `recorder` has merged those, and
    /// its directory has copies of the shards' files.
    ///
    /// # Errors
    ///
    /// If the shards belong to different nightly runs, or not to the archive in `location`.
    pub fn join(
        mut self,
        recorder: &SweepRecorder,
        archived: &[Night],
        location: &Path,
    ) -> Result<Night, Usage> {
        let to = shown(recorder.directory.path());
        for (start, directory) in self.starts.iter_mut().zip(&self.directories) {
            for failure in start.night.failures.values_mut() {
                failure.command.move_files(start.directory.as_ref(), to.as_ref());
            }
            start.directory = shown(directory);
            start.require_archive(archived, location)?;
        }
        // The nightly run is the archived one, or else began with its earliest shard.
        let entry_of = |start: &Start| archived_as(archived, &start.night);
        let first =
            self.starts.iter().min_by_key(|it| (entry_of(it).is_none(), it.night.follows()));
        let first = first.expect("a merge has a shard");
        let own = entry_of(first).unwrap_or(&first.night);
        for (start, (shard, _)) in self.starts.iter().zip(&recorder.shards) {
            let is_own = start.night.origin.as_ref().is_some_and(|origin| own.has_origin(origin));
            if is_own || (entry_of(start).is_none() && fills_gap(start, &shard.to_string(), own)) {
                continue;
            }
            return Err(Usage(format!(
                "{} and {} belong to different nightly runs. Merge them separately. Shards of one \
                 nightly run need the same options, and the same archive or the same `--resume=ID`",
                first.directory, start.directory
            )));
        }
        let mut night = Night { origin: own.origin.clone(), ..first.night.clone() };
        for mut start in self.starts {
            night.add_notes(&mut start.night);
            night.add_findings(start.night);
        }
        Ok(night)
    }
}

/// Whether a shard with an ID of its own can join the archived nightly run `night`. A missing shard
/// that is run without `--resume` after the merge cannot know that it is not the next night's.
/// The user says so by merging it with the other shards.
fn fills_gap(start: &Start, shard: &str, night: &Night) -> bool {
    let [own, other] = [&start.night, night].map(|it| it.origin.as_ref().map(|it| &it.setup));
    !start.is_named
        && own == other
        && start.night.follows() >= night.number
        && night.parts.get(shard).is_some_and(|part| part.gap.is_some())
}

/// Whether a directory has only the files that a shard writes before it saves its identity.
fn has_only_first_files(directory: &Path) -> Result<bool, Usage> {
    let is_early = |name: &String| {
        [Campaign::UNFINISHED, SWEEP_LOG].contains(&name.as_str())
            || target_of_partial(name).is_some()
    };
    Ok(names_in(directory).in_file(directory)?.iter().all(is_early))
}

/// Warnings for a nightly run whose shards are incomplete, or were merged late.
pub fn advice(night: &Night) -> Vec<String> {
    let mut advice = Vec::new();
    if night.parts.len() > 1
        && night.parts.values().any(|part| part.gap.is_some())
        && let Some(id) = night.id()
    {
        advice.push(format!(
            "to complete this nightly run, run its incomplete shards again with `{}`, and merge \
             again",
            command::line([format!("--resume={id}").as_str()])
        ));
    }
    if night.follows() + 1 < night.number {
        advice.push(format!(
            "these shards began before nightly run {} was in their archive. They count as older \
             than it, may have used its seeds, and did not retry its failures",
            night.follows() + 1
        ));
    }
    advice
}
