//! Combines the shards of a sweep or of a nightly run.

use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::engine::files::copy_tree;
use crate::engine::{About, Campaign, Context, Usage, shown};
use detsim_outcomes::policy::UserPolicy;

use crate::nightly::{self, ArchiveOptions, Nights};
use crate::sweep::{self, Swept};

/// The result of merging shards.
pub enum Merged {
    /// The shards were parts of a sweep.
    Sweep(Box<Swept>),
    /// The shards were parts of a nightly run, which is now in the archive.
    Night(Box<Nights>),
}

/// Combines the shards in `directories` into the result that a single machine would have had.
/// `archive` is used only for the shards of a nightly run.
///
/// # Errors
///
/// If a directory holds no sweep, the sweeps do not belong together, or the context's criteria
/// would have changed how their runs were checked.
pub fn merge(
    context: &Context,
    directories: &[PathBuf],
    archive: &ArchiveOptions,
) -> Result<Merged, Usage> {
    if let Some(other) = directories.iter().find(|directory| !directory.is_dir()) {
        return Err(Usage(format!(
            "{} is not a sweep's output directory; name the directories that the shards wrote",
            shown(other)
        )));
    }
    let shards = nightly::shards::Shards::read(directories)?;
    let directories = shards.as_ref().map_or(directories, |shards| &shards.directories);
    let directory = context.open_directory("sweep")?;
    let mut recorder = sweep::SweepRecorder::merged(directories, directory)?;
    let scenarios = BTreeSet::from_iter(recorder.results.runs.iter().map(|run| &*run.scenario));
    let mut own = context.criteria.policy(scenarios)?;
    // The records of passed runs are not kept, so the runs cannot be judged again.
    if let Some(option) = own.judged_with.difference(&recorder.head.policy.judged_with).next() {
        return Err(Usage(format!(
            "the shards ran without `{option}`, and it cannot be applied to their results \
             afterwards. Run the shards again with that option, or merge without it"
        )));
    }
    let muted = own.muted.take().filter(|_| shards.is_none());
    recorder.head.policy.add(own);
    // The merge writes these files anew. All other files belong to failed runs, and are copied.
    let rewritten = [&sweep::OWN_FILES[..], &nightly::OWN_FILES].concat();
    let into = recorder.directory.path();
    for from in directories {
        let action = format!("cannot copy {}", shown(from));
        let from = from.canonicalize().about(&action)?;
        let into = into.canonicalize().about(&action)?;
        if into.starts_with(&from) {
            return Err(Usage(format!(
                "--out: {} is within a shard's directory; name a directory outside it",
                shown(&into)
            )));
        }
        copy_tree(&from, &into, &rewritten).about(&action)?;
    }
    let policy = UserPolicy { muted, ..recorder.head.policy.clone() };
    let campaign = Campaign::new(context.workers(), recorder.directory.clone(), policy);
    if let Some(shards) = shards {
        let nights = nightly::merge(context, shards, recorder, archive, &campaign)?;
        return Ok(Merged::Night(Box::new(nights)));
    }
    Ok(Merged::Sweep(Box::new(recorder.conclude(&campaign))))
}
