//! `detsim explain`: renders the page of one run, from its record or by replaying it.

use std::path::Path;

use detsim_reports::record::RunRecord;
use detsim_reports::{page, story};

use super::campaign::{self, Job, Keep};
use super::folder::{Folder, write};
use super::library::shown;
use super::worlds::Choice;
use super::{Explain, Usage, certainty, output, pool};

/// Writes the page and prints its path.
pub fn explain(command: &Explain) -> Result<u8, Usage> {
    let path = Path::new(&command.run);
    let (record, text) = match is_record(path) && command.certainty.is_none() {
        true => {
            let record = read_record(path)?;
            let text = page::page(&record);
            (record, text)
        }
        false => run(command)?,
    };
    let out = match &command.out {
        Some(file) => write(file, &text).map(|()| file.clone()),
        None => {
            let mut folder = Folder::open(None, "explain")?;
            let name = format!("{}.html", folder.name(&record));
            folder.put(&name, &text)
        }
    };
    let out = out.map_err(|error| Usage(format!("cannot write the page: {error}")))?;
    println!("{}", shown(&out));
    Ok(0)
}

/// Whether a path names a run record.
pub fn is_record(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "json") && path.is_file()
}

/// The record in a file.
pub fn read_record(path: &Path) -> Result<RunRecord, Usage> {
    let fail = |what: String| Usage(format!("{}: {what}", shown(path)));
    let text = std::fs::read_to_string(path).map_err(|error| fail(error.to_string()))?;
    RunRecord::from_json(&text).map_err(|error| fail(format!("not a run record: {error}")))
}

fn run(command: &Explain) -> Result<(RunRecord, String), Usage> {
    let (loaded, seed) = super::one(&command.run, command.seed)?;
    let choice = Choice::new(&command.place)?;
    let job = Job { scenario: &loaded, seed };
    let (mut record, _) = campaign::run_one(&job, &choice, Keep::Nothing);
    if let Some(budget) = command.certainty {
        if !matches!(choice, Choice::Loop) {
            return Err(Usage("only simulated runs have branches: leave out `--world`".to_owned()));
        }
        record.certainty = Some(certainty::find(&loaded, &record, budget, pool::threads(None))?);
        println!("{}", story::certainty::render(&record));
    }
    let command = output::replay_command(&loaded, &record, &choice);
    let text = page::page_with(&record, &command);
    Ok((record, text))
}
