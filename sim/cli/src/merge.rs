//! `detsim merge`: combines the sweeps of several machines.

use std::path::{Path, PathBuf};

use clap::Args;

use super::Usage;
use super::folder::Folder;
use super::library::shown;
use super::sweep;

/// The command line.
#[derive(Args, Debug)]
pub struct Merge {
    /// Output folders of the sweeps.
    #[arg(required = true)]
    folders: Vec<PathBuf>,
    #[command(flatten)]
    report: sweep::Report,
}

/// Reports the combined results, with the exit code that a single sweep would have had.
pub fn merge(command: &Merge) -> Result<u8, Usage> {
    if let Some(other) = command.folders.iter().find(|folder| !folder.is_dir()) {
        return Err(Usage(format!("{} is not a sweep's output folder", shown(other))));
    }
    let folder = Folder::open(command.report.out.as_deref(), "sweep")?;
    for from in &command.folders {
        copy(from, folder.path())
            .map_err(|(path, error)| Usage(format!("cannot copy {}: {error}", shown(&path))))?;
    }
    let recorder = sweep::SweepRecorder::merged(&command.folders, folder)?;
    let worst = detsim_reports::sweep::swarm::worst(&recorder.runs);
    Ok(recorder.conclude(&command.report, (sweep::TITLE, &Default::default()), worst.exit_code()))
}

/// Copies the pages, plans and records of failed runs, but not the sweep's own files.
fn copy(from: &Path, to: &Path) -> Result<(), (PathBuf, std::io::Error)> {
    let entries = std::fs::read_dir(from).map_err(|error| (from.to_owned(), error))?;
    for entry in entries {
        let path = entry.map_err(|error| (from.to_owned(), error))?.path();
        let Some(name) = path.file_name().filter(|_| path.is_file()) else { continue };
        if sweep::OWN_FILES.iter().any(|own| name == *own) {
            continue;
        }
        std::fs::copy(&path, to.join(name)).map_err(|error| (path, error))?;
    }
    Ok(())
}
