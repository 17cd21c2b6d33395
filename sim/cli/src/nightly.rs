//! `detsim nightly`: sweeps fresh seeds and compares the results with all earlier nights.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use detsim_reports::nights::{self, Failure, Night, State};
use detsim_reports::outline::Outline;
use detsim_reports::record::Verdict;
use detsim_reports::{command, summary};

use super::archive::Archive;
use super::campaign::simulate;
use super::folder::Folder;
use super::library::{Library, Loaded, read, shown};
use super::sweep::{self, Sweep};
use super::{HARNESS, Usage, binary, output, planted, time};
use detsim::run::{HAS_PLANTED_DEFECTS, planned_seed};

/// A planted defect that a working harness finds at once.
const DEFECT: &str = "planted/read-local";

/// The command line.
#[derive(Args, Debug)]
pub struct Nightly {
    /// Time budget for new seeds: `8h`, `30m`.
    #[arg(long, value_name = "TIME", value_parser = time)]
    budget: Duration,
    /// The archive folder, created if missing. Keep it between nightly runs.
    #[arg(long, value_name = "DIR", default_value = "detsim-archive")]
    archive: PathBuf,
    /// Keep the single runs of only this many nights; a core-hour adds some 50 MB to the archive.
    /// Each night's figures and failures always stay. Default: all.
    #[arg(long, value_name = "NIGHTS")]
    keep_runs: Option<NonZeroUsize>,
    /// The share of the CPU time for branches, as in `detsim sweep`.
    #[arg(long, value_name = "SHARE", value_parser = sweep::branch_share, default_value = "0%")]
    branches: u32,
    /// Number of parallel runs. Default: one per core.
    #[arg(long, short)]
    jobs: Option<usize>,
    /// Where the report goes: an empty folder. Default: a new one under `reports/out/sweep` in the
    /// project, and `detsim-out/sweep` elsewhere.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// Runs the nightly sweep and reports the results.
pub fn nightly(command: &Nightly) -> Result<u8, Usage> {
    let archive = Archive::open(&command.archive)?;
    let mut nights = archive.nights()?;
    let first_seed = archive.next_seed()?;
    let mut night = Night {
        number: nights.last().map_or(1, |night| night.number + 1),
        binary: binary::digest().to_owned(),
        commit: commit(),
        first_seed,
        ..Night::default()
    };
    let is_blind = !finds_a_defect(&mut night)?;
    night.is_blind = is_blind;
    let Nightly { budget, branches, jobs, ref out, .. } = *command;
    let sweep = Sweep::from(first_seed, budget, branches, jobs, out.clone());
    let (mut recorder, interrupt) = sweep::execute(&sweep)?;
    known(&archive, &nights, &mut recorder.folder, &mut night)?;
    for swept in &recorder.runs {
        archive.keep_seed(swept)?;
        night.cpu_ns += swept.outline.cpu_ns;
        night.seeds += u64::from(swept.outline.branch == 0);
    }
    if interrupt.is_requested() {
        night.remarks.push("the rest of the budget: the nightly run was interrupted".to_owned());
    }
    add_failures(&archive, &recorder, &mut night)?;
    archive.keep_night(&night)?;
    nights.push(night);
    if let Some(oldest) = command.keep_runs.and_then(|it| nights.iter().nth_back(it.get() - 1)) {
        archive.forget_seeds_before(oldest.first_seed)?;
    }

    let printed = nights::markdown(&nights);
    let kept = recorder
        .folder
        .put("night.json", nights::json(&nights))
        .and_then(|_| recorder.folder.put("night.xml", nights::junit(&nights)))
        .and_then(|_| recorder.folder.put("night.md", &printed));
    let kept = kept.map_err(unwritten)?;
    let failure_histories = nights::failure_histories(&nights);
    let new = failure_histories.iter().filter(|it| it.state.is_regression());
    let code = new.map(|it| it.failure.verdict).max().map_or(0, Verdict::exit_code);
    let code = if is_blind && code == 0 { HARNESS } else { code };
    let page = (&*nights::heading(&nights), &nights::section(&nights));
    let code = recorder.conclude(&sweep.report, page, code);
    if std::env::var_os("GITHUB_ACTIONS").is_some() {
        print!("{}", nights::annotations(&nights));
    }
    println!("\n{printed}\n{}", shown(&kept));
    Ok(interrupt.code(code))
}

/// Self-test: whether the harness finds a planted defect. Skipped in builds without defects.
fn finds_a_defect(night: &mut Night) -> Result<bool, Usage> {
    if !HAS_PLANTED_DEFECTS {
        let what = "whether the harness finds anything: build it with `--features planted`";
        night.remarks.push(what.to_owned());
        return Ok(true);
    }
    let is_found = planted::finds(&Library::find().one(DEFECT)?)?;
    match is_found {
        true => night.found_defect = DEFECT.to_owned(),
        false => {
            night.remarks.push(format!("anything: the harness does not even find {DEFECT}"));
        }
    }
    Ok(is_found)
}

/// The commit of the enclosing checkout; empty if there is none.
fn commit() -> String {
    let printed = std::process::Command::new("git").args(["rev-parse", "--short", "HEAD"]).output();
    printed
        .map(|printed| String::from_utf8_lossy(&printed.stdout).trim().to_owned())
        .unwrap_or_default()
}

/// Replays the unresolved failures of earlier nights and adds those that still fail. Uses their
/// plans, because this build may generate a different scenario from the same seed.
fn known(
    archive: &Archive,
    nights: &[Night],
    folder: &mut Folder,
    night: &mut Night,
) -> Result<(), Usage> {
    for standing in nights::failure_histories(nights) {
        let plan = match standing.state {
            State::Resolved => None,
            _ => archive.plan(standing.signature)?,
        };
        let Some(plan) = plan else { continue };
        let signature = standing.signature;
        let Ok(script) = read(signature, &plan) else {
            night.remarks.push(format!("the plan of {signature}: this build cannot read it"));
            continue;
        };
        let seed = planned_seed(&script).unwrap_or(1);
        let record = simulate(&Loaded::new(signature, script), seed);
        let mut outline = Outline::of(&record);
        if outline.failure() != signature {
            continue;
        }
        let name = folder.name(&record);
        let file = shown(&folder.path().join(format!("{name}.plan")));
        outline.command = command::line([&*output::program(), "replay", &file]);
        folder.keep(&name, &record, &mut outline).map_err(unwritten)?;
        let again = Failure { runs: 0, command: outline.command, ..standing.failure.clone() };
        night.failures.insert(signature.to_owned(), again);
    }
    Ok(())
}

fn unwritten(error: std::io::Error) -> Usage {
    Usage(format!("cannot write the nightly report: {error}"))
}

/// Adds the sweep's failures to the night, and archives a reproducing script for each.
fn add_failures(
    archive: &Archive,
    recorder: &sweep::SweepRecorder,
    night: &mut Night,
) -> Result<(), Usage> {
    let outlines: Vec<Outline> = recorder.runs.iter().map(|run| run.outline.clone()).collect();
    for group in summary::groups(&outlines) {
        let Some(shortest) = group.runs.first() else { continue };
        let failure = Failure {
            verdict: group.verdict,
            runs: group.runs.len() as u64,
            explanation: shortest.explanation.clone(),
            needs: shortest.small.as_ref().map(|small| small.needs.clone()).unwrap_or_default(),
            command: shortest.command.clone(),
        };
        let file = match (&shortest.small, &shortest.page) {
            (Some(small), _) => Some(small.scenario.clone()),
            (None, Some(page)) => Some(page.replace(".html", ".plan")),
            (None, None) => None,
        };
        if let Some(plan) = file.and_then(|it| recorder.folder.read(&it)) {
            archive.keep_plan(group.name, &plan)?;
        }
        night.failures.insert(group.name.to_owned(), failure);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_failures_are_replayed_from_plans_and_unreadable_plans_are_skipped() {
        let place = std::env::temp_dir().join(format!("detsim-known-{}", std::process::id()));
        let archive = Archive::open(&place.join("archive")).unwrap();
        let mut before = Night { number: 1, ..Night::default() };
        let fails = "cluster n1\nstart all\nexpect all ready\nget k; expect value=v\n";
        for (signature, plan) in [("a/outdated", "no statement"), ("expect/answer", fails)] {
            archive.keep_plan(signature, plan).unwrap();
            let [explanation, needs, command] = Default::default();
            let failure = Failure { verdict: Verdict::Unmet, runs: 1, explanation, needs, command };
            before.failures.insert(signature.to_owned(), failure);
        }
        let mut folder = Folder::open(Some(&place.join("out")), "sweep").unwrap();
        let mut night = Night::default();
        known(&archive, &[before], &mut folder, &mut night).unwrap();
        assert_eq!(night.remarks, ["the plan of a/outdated: this build cannot read it"]);
        assert!(night.failures["expect/answer"].command.contains("out/expect/answer-1.plan"));
        assert!(folder.read("expect/answer-1.plan").is_some());
        drop(archive);
        std::fs::remove_dir_all(&place).unwrap();
    }
}
