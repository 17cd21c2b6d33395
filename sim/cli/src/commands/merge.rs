//! `detsim merge`: combines the shards of a sweep or of a nightly run.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use detsim_campaign::folder::copy_tree;
use detsim_campaign::paths::shown;
use detsim_campaign::workers::Workers;
use detsim_campaign::{Campaign, Usage};

use super::{nightly, sweep};
use crate::args::{DemandArgs, FileArgs, ReportArgs};
use crate::output::ColourArgs;

/// The command line.
#[derive(Args, Debug)]
pub struct Merge {
    /// Output folders of the shards.
    #[arg(required = true)]
    folders: Vec<PathBuf>,
    #[command(flatten)]
    report: ReportArgs,
    #[command(flatten)]
    look: ColourArgs,
    #[command(flatten)]
    demands: DemandArgs,
    #[command(flatten)]
    file: FileArgs,
    #[command(flatten, next_help_heading = "For the shards of a night")]
    memory: nightly::ArchiveArgs,
}

/// Reports the combined results, with the exit code that a single machine would have had.
///
/// # Errors
///
/// If a folder holds no sweep, or the sweeps do not belong together.
pub fn merge(command: &Merge) -> Result<u8, Usage> {
    if let Some(other) = command.folders.iter().find(|folder| !folder.is_dir()) {
        return Err(Usage(format!("{} is not a sweep's output folder", shown(other))));
    }
    let folder = command.report.folder("sweep")?;
    let mut recorder = sweep::SweepRecorder::merged(&command.folders, folder)?;
    let scenarios = BTreeSet::from_iter(recorder.results.runs.iter().map(|run| &run.scenario));
    recorder.head.demands.add(command.demands.on(scenarios)?);
    // What is left are the files of failed runs.
    let own = [&sweep::OWN_FILES[..], &nightly::OWN_FILES].concat();
    let into = recorder.folder.path();
    for from in &command.folders {
        let fail = |error| Usage(format!("cannot copy {}: {error}", shown(from)));
        let from = from.canonicalize().map_err(fail)?;
        let into = into.canonicalize().map_err(fail)?;
        if into.starts_with(&from) {
            return Err(Usage(format!("--out: {} is within a shard's folder", shown(&into))));
        }
        copy_tree(&from, &into, &own).map_err(fail)?;
    }
    let gate = recorder.head.demands.clone().less(command.file.path())?;
    let campaign = Campaign::new(Workers::default(), recorder.folder.clone(), gate);
    let format = &command.report.format;
    if command.folders.iter().any(|folder| nightly::is_shard(folder)) {
        return nightly::merge(&command.folders, recorder, &command.memory, &campaign, format);
    }
    Ok(recorder.conclude(&campaign, format, command.look))
}
