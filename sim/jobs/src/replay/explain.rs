//! Writes the HTML report of one run, from its record or by replaying it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::engine::{Artifact, Context, Usage, evidence, inside};
use detsim_outcomes::command::Command;
use detsim_outcomes::outcome::Outcome;
use detsim_record::RunRecord;

use super::{Source, certainty, find, is_record, read_record};

/// The result of [`explain`].
#[derive(Debug)]
pub struct Explained {
    /// The run's record. With a `certainty` budget, it also says when the failure became
    /// inevitable.
    pub record: RunRecord,
    /// The path of the HTML report.
    pub file: PathBuf,
}

/// Writes the report to a `file`, or into a new directory. With a `certainty` budget, it first
/// finds when the run's failure became inevitable.
///
/// # Errors
///
/// If the run cannot be found or read, or the report cannot be written. With `certainty`, also if
/// the run has no failure, or the budget is too short.
pub fn explain(
    context: &Context,
    source: &Source,
    certainty: Option<Duration>,
    file: Option<&Path>,
) -> Result<Explained, Usage> {
    let path = Path::new(&source.name);
    let (record, command) = if is_record(path) && certainty.is_none() {
        let mut record = read_record(path)?;
        evidence::find_beside(path, &mut record);
        let command = Command::replay(&record);
        (record, command)
    } else {
        run(context, source, certainty)?
    };
    let file = match file {
        Some(file) => {
            evidence::write_report(file, &record, &command)?;
            file.to_owned()
        }
        None => {
            let directory = context.open_directory("explain")?;
            let stem = directory.reserve_for(&record.scenario, record.seed);
            directory.put_run(&Artifact::Report.of(&stem), &record, &command)?
        }
    };
    Ok(Explained { record, file })
}

/// Does the run. Returns its record and its replay command.
fn run(
    context: &Context,
    source: &Source,
    certainty: Option<Duration>,
) -> Result<(RunRecord, Command), Usage> {
    let (named, _) = find(context, source)?;
    let case = named.case()?;
    let choice = &named.choice;
    if certainty.is_some() {
        choice.require_deterministic("--certainty")?;
    }
    let mut record = case.run();
    inside::explain_hang(&case, &mut record);
    if let Some(budget) = certainty {
        record.certainty = Some(certainty::find(context, choice, case.scenario, &record, budget)?);
    }
    let policy = super::policy_of(context, &case)?;
    let outcome =
        Outcome::of(record, context.replay_command(&case), &policy, detsim_reports::notes::missed)
            .alone(&policy, choice.test(&case.scenario.name));
    let (record, summary) = outcome.into_parts();
    Ok((record, summary.command))
}
