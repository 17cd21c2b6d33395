//! The commands that measure a cluster, and what they have in common.

pub(crate) mod bench;
mod bench_process;
mod cluster;
mod cost;
mod load;
mod promtool;
mod ramp;
pub(crate) mod size;
mod variant;

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use detsim::capability::Capability;
use detsim::fault::{DiskModel, Throttling};
use detsim::language::Script;
use detsim::language::ast::{Action, Statement};
use detsim::language::value::{Value, ValueType};
use detsim::measure::benchmark::Subject;
use detsim::workload::KV;
use detsim_campaign::folder::write;
use detsim_campaign::job::remarks_on_setup;
use detsim_campaign::library::Loaded;
use detsim_campaign::paths::shown;
use detsim_campaign::workers::Workers;
use detsim_campaign::worlds::Choice;
use detsim_campaign::{Campaign, Usage, interrupt};
use detsim_record::words::counted;
use detsim_record::{Call, History, Outcome, RunRecord, Verdict};
use detsim_results::run_summary::RunSummary;

use crate::args::{ReportArgs, WorkerArgs, value};
use crate::output::{INTERRUPTED, junit};

/// Where the figures go.
#[derive(Args, Debug)]
struct ExportArgs {
    #[command(flatten)]
    report: ReportArgs,
    /// Write the figures of every run to this CSV file.
    #[arg(long, value_name = "FILE")]
    csv: Option<PathBuf>,
}

/// The figures of a command in all formats.
struct Rendered {
    text: String,
    page: String,
    json: String,
    csv: String,
}

impl ExportArgs {
    /// Prints and writes the figures, and returns the exit code of the worst test case.
    fn publish(&self, campaign: &Campaign, figures: Rendered, cases: &[RunSummary]) -> u8 {
        let folder = &campaign.folder;
        let format = &self.report.format;
        let page = folder.note(folder.put("index.html", figures.page));
        folder.note(folder.put("figures.json", &figures.json));
        if let Some(file) = &self.csv {
            let failed = |error| Usage(format!("--csv: {}: {error}", shown(file)));
            folder.note_other(write(file, figures.csv).map_err(failed));
        }
        print!("{}", if format.json { figures.json } else { figures.text });
        if interrupt::is_requested() {
            format.say(INTERRUPTED);
        }
        if let Some(page) = page {
            format.say(&format!("\n{}", shown(&page)));
        }
        let worst = cases.iter().map(|case| case.verdict).max();
        format.finish(campaign, worst.map_or(0, Verdict::exit_code), || junit(cases, &[]))
    }
}

/// Figures may be kept as a baseline, so they must say themselves that runs are missing.
fn note_interrupt(subjects: &mut [Subject]) {
    for subject in subjects.iter_mut().filter(|_| interrupt::is_requested()) {
        subject.note("The measurement was interrupted, so some runs are missing.".to_owned());
    }
}

/// The summary of a run that is there to measure. It is no shortfall if it checks nothing.
fn summary_of(scenario: &Loaded, choice: &Choice, record: &RunRecord) -> RunSummary {
    let mut summary = RunSummary { is_vacuous: false, ..RunSummary::of(record) };
    if record.policy.checkers.is_empty() && record.verdict.is_green() {
        summary.remarks.clone_from(&record.execution.omissions);
        summary.remarks.extend(remarks_on_setup(scenario, choice, record));
    }
    summary
}

fn value_size(text: &str) -> Result<Value, String> {
    match value(ValueType::Size)(text)? {
        Value::Size(bytes) if bytes > 10 << 20 => Err("a value may have at most 10MB".to_owned()),
        size => Ok(size),
    }
}

/// Runs in real time would disturb each other.
fn workers<'a>(options: WorkerArgs, mut choices: impl Iterator<Item = &'a Choice>) -> Workers {
    let is_simulated = choices.all(Choice::is_deterministic);
    WorkerArgs { jobs: options.jobs.or((!is_simulated).then_some(1)) }.get()
}

/// A subject without runs, which says whose figures it will have and what they are good for.
fn subject(scenario: &str, variant: &str, choice: &Choice) -> Subject {
    let servers = choice.environment().map_or(&[][..], |it| &it.servers);
    let name = |it: &detsim_record::ServerBinary| match it.version.starts_with(&it.name) {
        true => it.version.clone(),
        false => format!("{} {}", it.name, it.version),
    };
    let names: Vec<String> = servers.iter().map(name).collect();
    let server = if names.is_empty() { "detcd".to_owned() } else { names.join(" and ") };
    let notes = [
        (
            servers.is_empty() || servers.iter().any(|binary| binary.name == "detcd"),
            "These figures are detcd's, and do not predict how etcd behaves on a disk. To measure \
             etcd, add `--server etcd=3.7`.",
        ),
        (
            !choice.kind().has(Capability::Cores) && choice.is_deterministic(),
            "Computing takes no time in this world, so processors never saturate.",
        ),
    ];
    Subject {
        scenario: scenario.to_owned(),
        variant: variant.to_owned(),
        server,
        world: choice.kind().name.to_owned(),
        notes: notes.iter().filter(|it| it.0).map(|it| it.1.to_owned()).collect(),
        ..Subject::default()
    }
}

/// Says what a script's figures rest on: how its disks throttle, and whether it is a closed loop.
fn note_assumptions(subject: &mut Subject, script: &Script, choice: &Choice) {
    let mut disk = DiskModel::default();
    for (_, statement) in script.statements() {
        match statement {
            Statement::Do(Action::UsualDisk(_, model)) => disk = model.over(&disk),
            Statement::Workload(named) if named.kind == KV && named.settings.has("clients") => {
                subject.is_closed_loop = true;
                let note = "A closed loop hides stalls: its clients send nothing while they wait, \
                            so its percentiles are too low. To see stalls, give a rate with --load.";
                subject.note(note.to_owned());
            }
            _ => {}
        }
    }
    let how = match disk.throttle.unwrap_or_default() {
        _ if disk.iops.or(disk.bandwidth).is_none() => return,
        _ if !choice.is_deterministic() => {
            return subject.note("Linux's blk-throttle has limited the disks.".to_owned());
        }
        Throttling::Smooth => "smoothly, like cloud volumes",
        Throttling::BlkThrottle => "in slices of 100 ms, like Linux's blk-throttle",
    };
    let requests = counted(disk.sync_requests() as usize, "requests");
    let cost = disk.iops.map(|_| format!(", and a sync to take {requests} (--requests-per-sync)"));
    subject.note(format!(
        "Disks are assumed to throttle {how} (--throttle){}.",
        cost.unwrap_or_default()
    ));
}

/// The error that clients got most often, if more than one in a hundred requests got it.
fn usual_error(history: &History) -> Option<&str> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for operation in history.operations.iter().filter(|it| !history.load.retried.contains(&it.id)) {
        if let Some(Outcome::Fail(error) | Outcome::Unknown(error)) = &operation.outcome {
            *counts.entry(error).or_default() +=
                usize::from(!matches!(operation.call, Call::Http { .. }));
        }
    }
    let usual = counts.into_iter().max_by_key(|it| it.1);
    usual.filter(|it| 100 * it.1 > history.operations.len()).map(|it| it.0)
}

#[cfg(test)]
mod tests {
    use detsim_campaign::job::simulate;
    use detsim_campaign::library::read;

    use super::*;

    #[test]
    fn a_measurement_need_check_nothing_but_says_that_files_have_changed() {
        let text = "# Files read: 1 sha256=aa\ncluster n1\nstart all\n";
        let scenario = Loaded::new("plan", read("plan", text).unwrap());
        let mut record = simulate(&scenario, 1);
        assert!(record.is_vacuous);
        record.evidence.files = Some("1 sha256=bb".to_owned());
        let remarks = summary_of(&scenario, &Choice::default(), &record).remarks;
        assert!(matches!(&remarks[..], [only] if only.contains("other files")), "{remarks:?}");
    }
}
