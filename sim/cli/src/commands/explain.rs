//! `detsim explain`: renders the page of one run, from its record or by replaying it.

use std::path::Path;

use detsim::Json;
use detsim_campaign::folder::Folder;
use detsim_campaign::job::Job;
use detsim_campaign::paths::shown;
use detsim_campaign::{Usage, evidence, inside, interrupt};
use detsim_record::RunRecord;
use detsim_reports::story;

use super::certainty;
use crate::{Explain, output};

/// Writes the page and prints its path.
pub(crate) fn explain(command: &Explain) -> Result<u8, Usage> {
    let path = Path::new(&command.run);
    let (record, again) = if is_record(path) && command.certainty.is_none() {
        let mut record = read_record(path)?;
        evidence::find_beside(path, &mut record);
        let again = detsim_results::command::replay(&record);
        (record, again)
    } else {
        run(command)?
    };
    let out = match &command.out {
        Some(file) => evidence::write_page(file, &record, &again).map(|()| file.clone()),
        None => {
            let folder = Folder::open(None, "explain")?;
            let name = format!("{}.html", folder.name(&record));
            folder.put_run(&name, &record, &again)
        }
    };
    let out = out.map_err(|error| Usage(format!("cannot write the page: {error}")))?;
    println!("{}", shown(&out));
    Ok(interrupt::exit_code(0))
}

/// Whether a path names a run record.
pub fn is_record(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "json") && path.is_file()
}

/// The record in a file.
pub(crate) fn read_record(path: &Path) -> Result<RunRecord, Usage> {
    let fail = |what: String| Usage(format!("{}: {what}", shown(path)));
    let text = std::fs::read_to_string(path).map_err(|error| fail(error.to_string()))?;
    RunRecord::from_json(&text)
        .map_err(|error| fail(format!("cannot be read as a run record: {error}")))
}

/// Does the run. Returns its record and its replay command.
fn run(command: &Explain) -> Result<(RunRecord, String), Usage> {
    let named = command.world.find_run(&command.run, command.seed)?;
    let Job { scenario, seed } = named.job()?;
    let choice = &named.choice;
    if command.certainty.is_some() {
        choice.require_deterministic("--certainty")?;
    }
    let mut record = inside::run_explained(&Job { scenario, seed }, choice);
    if let Some(budget) = command.certainty {
        record.certainty = Some(certainty::find(choice, scenario, &record, budget)?);
        println!("{}", story::certainty::render(&record));
    }
    let command = output::replay_command(scenario, &record, choice);
    Ok((record, command))
}
