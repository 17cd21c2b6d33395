//! `detsim query`: reports which failures were preceded by an event, and which were not.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use detsim_record::{Finding, RunRecord};
use detsim_reports::story::moments;

use super::explain::read_record;
use detsim_campaign::campaign::run_in;
use detsim_campaign::library::shown;
use detsim_campaign::worlds::WorldArgs;
use detsim_campaign::{Named, Usage, time};

/// The command line.
#[derive(Args, Debug)]
pub struct Query {
    /// Text to search for, ignoring case: `kill`, `cut n1`, `n2 leads`, `put k`.
    text: String,
    /// Folders of runs or sweeps, or records. A run of which only the plan was kept is replayed.
    #[arg(required = true)]
    runs: Vec<PathBuf>,
    /// How far before the failure to search.
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "10s")]
    within: Duration,
    /// Only failures whose `checker/rule` contains this text.
    #[arg(long, value_name = "TEXT")]
    failure: Option<String>,
}

/// A failure's runs: those preceded by the event, with its lead time, and the others.
#[derive(Debug, Default)]
struct Answer {
    preceded: Vec<(u64, String)>,
    others: Vec<String>,
}

/// Runs the query and prints the results.
pub(crate) fn query(command: &Query) -> Result<u8, Usage> {
    let mut answers: BTreeMap<String, Answer> = BTreeMap::new();
    for found in records(&command.runs)? {
        let (path, run) = found?;
        let Some(finding) = run.primary() else { continue };
        let signature = detsim_reports::run_summary::signature(&run);
        if command.failure.as_ref().is_some_and(|selected| !signature.contains(selected)) {
            continue;
        }
        let answer = answers.entry(signature).or_default();
        match before(&run, finding, command) {
            Some(since) => answer.preceded.push((since, shown(&path))),
            None => answer.others.push(shown(&path)),
        }
    }
    if answers.is_empty() {
        return Err(Usage("no record of such a failure was found".to_owned()));
    }
    for (signature, Answer { mut preceded, others }) in answers {
        preceded.sort();
        let all = preceded.len() + others.len();
        let (text, within) =
            (&command.text, detsim::language::value::show_duration(command.within));
        println!("{signature}: {} of {all} preceded by `{text}` within {within}", preceded.len());
        for (since, path) in preceded {
            println!(
                "  {:>6}.{:03} s before  {path}",
                since / 1_000_000_000,
                since / 1_000_000 % 1_000
            );
        }
        others.iter().for_each(|path| println!("               not  {path}"));
    }
    Ok(0)
}

/// How long before a finding the event occurred, if within the search window.
fn before(run: &RunRecord, finding: &Finding, command: &Query) -> Option<u64> {
    let since = moments::last_before(run, finding, &command.text)?;
    (u128::from(since) <= command.within.as_nanos()).then_some(since)
}

/// Lazily loads the named records and the runs in the named folders.
fn records(
    named: &[PathBuf],
) -> Result<impl Iterator<Item = Result<(PathBuf, RunRecord), Usage>>, Usage> {
    let (folders, records): (Vec<_>, Vec<_>) = named.iter().partition(|path| path.is_dir());
    let mut files = Vec::new();
    for path in folders {
        collect(path, &mut files)
            .map_err(|error| Usage(format!("cannot read {}: {error}", shown(path))))?;
    }
    files.sort();
    let found = files.into_iter().filter_map(|file| {
        let record = match file.extension()?.to_str()? {
            // Other files of a sweep are JSON too.
            "json" => Ok(read_record(&file).ok()?),
            "plan" if !file.with_extension("json").exists() => replay(&file),
            _ => return None,
        };
        Some(record.map(|record| (file, record)))
    });
    Ok(records.into_iter().map(|path| Ok((path.clone(), read_record(path)?))).chain(found))
}

/// Replays a plan that has no record; only the first runs of each failure have one.
fn replay(plan: &Path) -> Result<RunRecord, Usage> {
    let plan = Named::find(&plan.to_string_lossy(), None, &WorldArgs::default())?;
    Ok(run_in(&plan.choice, &plan.loaded, plan.seed.unwrap_or(1)))
}

fn collect(folder: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, files)?;
        } else {
            files.push(path);
        }
    }
    Ok(())
}
