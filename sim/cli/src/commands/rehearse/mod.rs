//! `detsim rehearse`: runs the user's release of etcd with the user's configuration through what
//! happens to a cluster in its life, and says what to change.
//!
//! Each [`Step`] is an ordinary scenario. If one fails and a remedy is known, the step is run again
//! with that change, so that the advice is tested too.

mod backup;
mod file;
mod observed;
mod runbook;
mod scenarios;
mod settings;
mod steps;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use clap::Args;
use clap::builder::PossibleValuesParser;
use detsim::fault::DiskModel;
use detsim_campaign::job::run_in;
use detsim_campaign::library::{Loaded, read};
use detsim_campaign::paths::shown;
use detsim_campaign::seeds::{self, Seeds};
use detsim_campaign::worlds::{Choice, WorldOptions};
use detsim_campaign::{Campaign, Series, Usage, header, interrupt};
use detsim_deployment::{Deployment, Request};
use detsim_record::Verdict;
use detsim_record::words::and;
use detsim_reports::rehearsal::{Flaw, Outcome, Replay, Report, Row};
use detsim_results::command;
use detsim_results::run_summary::RunSummary;
use detsim_results::tally::Tally;

use self::backup::Backup;
use self::observed::Observed;
use self::runbook::Runbook;
use self::settings::{Ineffective, ineffective};
use self::steps::{Step, Subject};
use crate::args::disks::{DiskArgs, usual_disks};
use crate::args::{AcceptArgs, CampaignArgs, StrictArgs};
use crate::output;

/// The exit code for a backup that is not usable.
const BAD_BACKUP: u8 = 8;
/// The bandwidth of the disks to which a backup is restored, unless the user gives one.
const BANDWIDTH: u64 = 125 << 20;
/// The name of the row about settings without an effect.
const SETTINGS: &str = "settings";
const INTERRUPTED: &str = "The rehearsal was interrupted.";

fn names() -> PossibleValuesParser {
    PossibleValuesParser::new(Step::NAMES.iter().chain(&[SETTINGS]))
}

/// The command line.
#[derive(Args, Debug)]
pub struct Rehearse {
    /// A systemd unit, a static pod manifest, a Compose file or etcd's YAML: one for each member,
    /// or one as the pattern for all. Default: three members with etcd's defaults.
    #[arg(value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// The release that you run: `etcd=3.6`, `etcd=3.5.21` or `etcd=PATH`. It is built if this
    /// machine lacks it. Default: the one in the tag of the container image.
    #[arg(long, value_name = "NAME=PATH")]
    pub server: Option<String>,
    /// Also rehearse the upgrade to this release, and the way back: `3.7`, or `etcd=PATH`.
    #[arg(long, value_name = "RELEASE")]
    pub upgrade_to: Option<String>,
    /// Also restore this snapshot, copy of `member/snap/db`, or data directory. It is only read.
    #[arg(long, value_name = "FILE")]
    pub backup: Option<PathBuf>,
    #[command(flatten)]
    pub runbook: Runbook,
    /// The size of the cluster, if it is larger than the files say.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=9))]
    pub members: Option<u8>,
    /// Seek the certificates and other files that the configuration names below this folder.
    /// Otherwise they are sought beside it, and below the folder that holds its `etc`.
    #[arg(long, value_name = "DIR")]
    pub root: Option<PathBuf>,
    /// Print the scenario of the first start, and run nothing.
    #[arg(long)]
    pub print: bool,
    /// Rehearse only the first start and these steps.
    #[arg(long, value_name = "STEP", value_delimiter = ',', value_parser = names())]
    pub only: Vec<String>,
    /// Let these steps fail without changing the exit code.
    #[arg(long, value_name = "STEP", value_delimiter = ',', value_parser = names())]
    #[arg(hide_possible_values = true)]
    pub allow: Vec<String>,
    #[command(flatten)]
    pub strictness: StrictArgs,
    /// The seeds with which each step runs. The report shows the worst run.
    #[arg(long, value_name = "A..B", default_value = "1..1", value_parser = seeds::ending)]
    pub seeds: Seeds,
    #[command(flatten)]
    pub campaign: CampaignArgs,
    #[command(flatten)]
    pub defects: AcceptArgs,
    #[command(flatten)]
    pub disks: DiskArgs,
}

/// The result of a rehearsal.
#[derive(Default)]
pub struct Rehearsed {
    /// What it has found.
    pub report: Report,
    /// 8 if the backup is not usable, or else that of the worst step that is not allowed.
    pub exit_code: u8,
}

/// Rehearses, prints the result, and writes its page.
///
/// # Errors
///
/// If the configuration, the backup or a server cannot be read, or no report can be written. A
/// damaged backup is a result.
pub fn rehearse(command: &Rehearse) -> Result<Rehearsed, Usage> {
    let deployment = deployment(command)?;
    let model = command.disks.model(None)?;
    let limited = DiskModel { bandwidth: model.bandwidth.or(Some(BANDWIDTH)), ..model.clone() };
    let (disk, backup_disk) = (usual_disks(model), usual_disks(limited).expect("it has a limit"));
    let mut subject = Subject {
        deployment: &deployment,
        servers: &[],
        backup: None,
        runbook: &command.runbook,
        disk,
        backup_disk,
        lost_in_upgrade: Vec::new(),
    };
    if command.print {
        print!("{}", subject.scenario(Step::FirstStart, &deployment));
        return Ok(Rehearsed::default());
    }
    let gate = command.strictness.demands().less(command.defects.file.path())?;
    let campaign = command.campaign.open("rehearse", gate)?;
    let open = |path: &PathBuf| {
        Backup::open(path, &campaign.folder).map_err(|it| Usage(format!("{}: {it}", shown(path))))
    };
    let backup = match command.backup.as_ref().map(open).transpose()?.transpose() {
        Ok(backup) => backup,
        Err(flaw) => return Ok(publish(command, &campaign, refused(flaw))),
    };
    let choice = choice(command, &deployment)?;
    (subject.servers, subject.backup) = (choice.servers(), backup.as_ref());
    let before = ineffective(&deployment, &subject.servers[0]);
    let after = subject.servers.get(1).map(|new| ineffective(&deployment, new)).unwrap_or_default();
    let is_new = |it: &Ineffective| {
        before.iter().all(|old| (&old.setting, old.is_fatal) != (&it.setting, it.is_fatal))
    };
    subject.lost_in_upgrade = after.into_iter().filter(is_new).collect();
    let mut rehearsal =
        Rehearsal { command, subject, choice: &choice, campaign: &campaign, runs: BTreeMap::new() };
    rehearsal.run_all()?;
    Ok(publish(command, &campaign, rehearsal.conclude(&before)))
}

#[allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "certificates expire in real time"
)]
fn deployment(command: &Rehearse) -> Result<Deployment, Usage> {
    if let Some(root) = command.root.as_ref().filter(|it| !it.is_dir()) {
        return Err(Usage(format!("--root: there is no folder {}", shown(root))));
    }
    let now_s = UNIX_EPOCH.elapsed().map_or(0, |it| it.as_secs() as i64);
    let (files, root, members) =
        (command.files.clone(), command.root.clone(), command.members.map(usize::from));
    Deployment::read(&Request { files, root, members, now_s }).map_err(|it| Usage(it.to_string()))
}

/// The sandbox with the release that runs, and the one to upgrade to.
fn choice(command: &Rehearse, deployment: &Deployment) -> Result<Choice, Usage> {
    let named = |it: &String| if it.contains('=') { it.clone() } else { format!("etcd={it}") };
    let Some(server) = command.server.as_ref().or(deployment.release.as_ref()) else {
        return Err(Usage(
            "name the release that you run, for example with --server etcd=3.6".into(),
        ));
    };
    let server =
        [Some(server), command.upgrade_to.as_ref()].into_iter().flatten().map(named).collect();
    let accepted = command.defects.accepted()?;
    Choice::new(&WorldOptions { server, accepted, ..WorldOptions::default() })
}

/// The result for a backup from which no cluster can be restored.
fn refused(Flaw { kind, what, advice }: Flaw) -> Rehearsed {
    let seen =
        vec![format!("The backup is not usable: {kind}: {what}."), "No step was run.".to_owned()];
    let (name, story) = (Step::Backup.name(), Step::Backup.story());
    let row =
        Row { name, story, outcome: Outcome::Failed, seen, advice: vec![advice], ..Row::default() };
    Rehearsed { report: Report { rows: vec![row], ..Report::default() }, exit_code: BAD_BACKUP }
}

fn publish(command: &Rehearse, campaign: &Campaign, mut result: Rehearsed) -> Rehearsed {
    let named: Vec<String> =
        command.files.iter().chain(&command.backup).map(|it| shown(it)).collect();
    result.report.subject =
        if named.is_empty() { "etcd's defaults".to_owned() } else { and(named) };
    let format = command.campaign.format();
    let report = &result.report;
    print!("{}", if format.json { report.json() } else { report.text() });
    if let Some(page) = campaign.folder.note(campaign.folder.put("index.html", report.page())) {
        format.say(&shown(&page));
    }
    let junit = || report.junit(command.strictness.strict);
    result.exit_code = format.finish(campaign, result.exit_code, junit);
    result
}

/// A step as the user has configured it, or with its remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Variant {
    AsConfigured,
    Remedied,
}

/// The scenario of a step, and the name of its files.
struct Case {
    step: Step,
    name: String,
    scenario: Loaded,
}

/// What is kept of a run.
struct Run {
    summary: RunSummary,
    observed: Observed,
    replay: Replay,
}

/// A rehearsal under way.
struct Rehearsal<'a> {
    command: &'a Rehearse,
    subject: Subject<'a>,
    choice: &'a Choice,
    campaign: &'a Campaign,
    runs: BTreeMap<(Step, Variant), Vec<Run>>,
}

impl Rehearsal<'_> {
    fn is_selected(&self, name: &str) -> bool {
        self.command.only.is_empty() || self.command.only.iter().any(|it| it == name)
    }

    fn is_allowed(&self, name: &str) -> bool {
        self.command.allow.iter().any(|allowed| allowed == name)
    }

    fn seeds(&self, step: Step) -> Seeds {
        // Runs of a large backup must not take their memory at the same time.
        if step == Step::Backup { Seeds::one(self.command.seeds.first) } else { self.command.seeds }
    }

    /// The run of a step with the worst verdict, and among those with the longest outage.
    fn worst(&self, step: Step, variant: Variant) -> Option<&Run> {
        let rank = |run: &&Run| {
            (!run.summary.verdict.is_green(), run.summary.verdict, run.observed.outage)
        };
        self.runs.get(&(step, variant))?.iter().rev().max_by_key(rank)
    }

    fn has_passed(&self, step: Step, variant: Variant) -> bool {
        self.worst(step, variant).is_some_and(|run| run.summary.verdict.is_green())
    }

    /// Whether the real cluster cannot start, for a reason that the sandbox does not simulate.
    fn is_doomed(&self) -> bool {
        self.subject.deployment.problems.iter().any(|it| it.is_fatal)
    }

    /// Runs the first start, then all other steps, and then the remedies of those that failed.
    fn run_all(&mut self) -> Result<(), Usage> {
        self.run(Variant::AsConfigured, vec![(Step::FirstStart, self.subject.deployment.clone())])?;
        if self.has_passed(Step::FirstStart, Variant::AsConfigured) && !self.is_doomed() {
            let applies = |it: &&Step| {
                self.is_selected(it.name()) && self.subject.why_skipped(**it).is_none()
            };
            // The last ones take longest.
            let steps = Step::ALL[1..].iter().rev().filter(applies);
            self.run(
                Variant::AsConfigured,
                steps.map(|it| (*it, self.subject.deployment_for(*it))).collect(),
            )?;
        }
        let failed = self
            .runs
            .keys()
            .map(|(step, _)| *step)
            .filter(|it| !self.has_passed(*it, Variant::AsConfigured));
        let remedies =
            failed.filter_map(|step| Some((step, self.subject.remedy(step)?.0))).collect();
        self.run(Variant::Remedied, remedies)
    }

    fn run(&mut self, variant: Variant, steps: Vec<(Step, Deployment)>) -> Result<(), Usage> {
        let folder = &self.campaign.folder;
        let unwritten = |error| Usage(format!("cannot write to {}: {error}", shown(folder.path())));
        let suffix = if variant == Variant::Remedied { "-remedied" } else { "" };
        let mut series = Vec::new();
        for (step, deployment) in steps {
            let name = format!("{}{suffix}", step.name());
            let text =
                header::write(&self.subject.scenario(step, &deployment), self.choice.environment());
            let path = shown(&folder.put(&format!("{name}.scenario"), &text).map_err(unwritten)?);
            let scenario = Loaded::new(&path, read(&path, &text)?);
            series.push(Series { case: Case { step, name, scenario }, seeds: self.seeds(step) });
        }
        let mut done = Vec::new();
        let work = |case: &Case, seed| self.run_one(case, seed);
        self.campaign.run(&series, None, work, |case, run| {
            let verdict = run.summary.verdict;
            done.push((case.step, run));
            verdict
        });
        done.sort_by_key(|(_, run)| run.summary.seed);
        for (step, run) in done {
            self.runs.entry((step, variant)).or_default().push(run);
        }
        Ok(())
    }

    fn run_one(&self, Case { name, scenario, .. }: &Case, seed: u64) -> Run {
        let record = run_in(self.choice, scenario, seed);
        let accepted = self.choice.accepted.argument();
        let (program, seed) = (output::program(), seed.to_string());
        let mut words = vec![&*program, "replay", &scenario.name, "--seed", &seed];
        words.extend(accepted.as_deref().map(|it| ["--accept", it]).into_iter().flatten());
        let command = command::line(words);
        let replay = Replay {
            scenario: format!("{name}.scenario"),
            page: format!("{name}-{seed}.html"),
            command,
        };
        let folder = &self.campaign.folder;
        if !interrupt::is_requested() {
            folder.note(folder.put_run(&replay.page, &record, &replay.command));
        }
        Run { summary: RunSummary::of(&record), observed: Observed::of(&record), replay }
    }

    /// The row of a step. One that has passed is undecided if some of its seeds were not run, or
    /// if a run falls short of the demands and the user has not allowed that.
    fn judged_row(&self, step: Step) -> (Row, Verdict) {
        let (mut row, verdict) = self.row(step);
        if !verdict.is_green() {
            return (row, verdict);
        }
        let runs = &self.runs[&(step, Variant::AsConfigured)];
        let mut runs = Vec::from_iter(runs.iter().map(|run| run.summary.clone()));
        self.campaign.gate.judge(&mut runs, self.choice);
        let (outcome, why) = if self.seeds(step).count() != Some(runs.len() as u64) {
            (Outcome::Undecided, INTERRUPTED)
        } else if let Some(run) = runs.iter().find(|run| run.overruled.is_some()) {
            let is_allowed = self.is_allowed(row.name);
            (if is_allowed { Outcome::Warning } else { Outcome::Undecided }, &*run.explanation)
        } else {
            return (row, verdict);
        };
        row.seen.insert(0, why.to_owned());
        (Row { outcome, ..row }, Verdict::Undecided)
    }

    /// The row of a step, and the verdict that it stands for.
    fn row(&self, step: Step) -> (Row, Verdict) {
        let mut row = Row { name: step.name(), story: step.story(), ..Row::default() };
        let Some(Run { summary, observed, replay }) = self.worst(step, Variant::AsConfigured)
        else {
            if let Some(why) = self.subject.why_skipped(step) {
                row.seen.push(why.to_owned());
                return (row, Verdict::Skipped);
            }
            if interrupt::is_requested() {
                row.outcome = Outcome::Undecided;
                row.seen.push(INTERRUPTED.to_owned());
            } else {
                row.seen.push("The first start failed.".to_owned());
            }
            return (row, Verdict::Undecided);
        };
        let has_passed = summary.verdict.is_green();
        row.seen.clone_from(&observed.seen);
        row.outage = observed.outage;
        row.outages.clone_from(&observed.outages);
        row.lost = observed.lost;
        row.runs.push(replay.clone());
        if let Some((remedied, (_, sentences))) =
            self.worst(step, Variant::Remedied).zip(self.subject.remedy(step))
        {
            row.runs.push(remedied.replay.clone());
            let passes = self.has_passed(step, Variant::Remedied);
            row.advice.extend(sentences);
            row.advice.push(
                if passes {
                    "With this change, the step passes."
                } else {
                    "That alone does not mend the step."
                }
                .to_owned(),
            );
        }
        for defect in summary.defects.iter().filter(|it| !it.is_accepted) {
            let fixed = defect.fixed_in.as_ref();
            row.advice.extend(fixed.map(|it| {
                format!("Upgrade to etcd {it}, which fixes the known defect {}.", defect.name)
            }));
        }
        let advice = self.subject.advice(step, has_passed, observed);
        row.advice.extend(advice.sentences);
        if step == Step::Runbook && has_passed && self.command.runbook.backup_script.is_some() {
            let scenario = shown(&self.campaign.folder.path().join(&replay.scenario));
            let words =
                [&*output::program(), "enumerate", &scenario, "--members", "backup-again-n1"];
            let line = command::line(words);
            row.advice.push(format!("To interrupt a backup at each disk operation, run `{line}`."));
        }
        if has_passed && self.is_doomed() {
            let seen = "The simulated cluster started, but a real one would not.".to_owned();
            let (name, story, advice) = (row.name, row.story, row.advice);
            let outcome = Outcome::Failed;
            return (
                Row { name, story, outcome, seen: vec![seen], advice, ..Row::default() },
                Verdict::Unmet,
            );
        }
        row.outcome = match summary.verdict {
            _ if has_passed && advice.is_warning => Outcome::Warning,
            _ if has_passed => Outcome::Passed,
            Verdict::Skipped | Verdict::Undecided | Verdict::Harness => Outcome::Undecided,
            _ => Outcome::Failed,
        };
        (row, if has_passed { summary.verdict } else { summary.verdict.max(Verdict::Undecided) })
    }

    /// The row of the settings that have no effect, before the upgrade or only after it.
    fn settings(&self, before: &[Ineffective]) -> (Row, Verdict) {
        let (lost, story) = (
            &self.subject.lost_in_upgrade,
            "Each flag, variable and key must have an effect.".to_owned(),
        );
        let all = || lost.iter().chain(before);
        let (outcome, verdict) = match (lost.is_empty(), before.is_empty()) {
            (false, _) => (Outcome::Failed, Verdict::Unmet),
            (true, false) => (Outcome::Warning, Verdict::Passed),
            (true, true) => (Outcome::Passed, Verdict::Passed),
        };
        let seen = all().map(Ineffective::sentence).collect();
        let mut advice: Vec<String> = all().filter_map(Ineffective::replacement).collect();
        advice.sort();
        advice.dedup();
        (Row { name: SETTINGS, story, outcome, seen, advice, ..Row::default() }, verdict)
    }

    fn conclude(&self, before: &[Ineffective]) -> Rehearsed {
        let Subject { deployment, servers, backup, .. } = self.subject;
        let settings = self.is_selected(SETTINGS).then(|| self.settings(before));
        let steps =
            Step::ALL.iter().filter(|it| **it == Step::FirstStart || self.is_selected(it.name()));
        let (mut rows, mut worst) = (Vec::new(), Verdict::Passed);
        for (mut row, verdict) in steps.map(|step| self.judged_row(*step)).chain(settings) {
            match row.outcome {
                Outcome::Warning | Outcome::Failed if self.is_allowed(row.name) => {
                    row.outcome = Outcome::Allowed;
                }
                Outcome::Warning if self.command.strictness.strict => {
                    worst = worst.max(Verdict::Undecided)
                }
                _ => worst = worst.max(verdict),
            }
            rows.push(row);
        }
        let members = (1..)
            .zip(&deployment.members)
            .map(|(number, it)| format!("n{number} is {}", it.name()));
        let mut facts = vec![("server", servers[0].version.clone())];
        facts.extend(servers.get(1).map(|new| ("upgrade to", new.version.clone())));
        facts.push(("members", members.collect::<Vec<String>>().join(", ")));
        let ran = self.runs.keys().filter(|it| it.1 == Variant::AsConfigured);
        let mut changes = deployment.changes.clone();
        changes.extend(
            (!self.command.only.is_empty())
                .then(|| "--only has left out the other steps.".to_owned()),
        );
        changes.extend(ran.filter_map(|(step, _)| self.subject.change(*step)));
        changes.extend(backup.iter().flat_map(|it| it.changes.clone()));
        changes.extend(backup.map(|_| {
            format!("The backup is restored to disks as in `{}`.", self.subject.backup_disk)
        }));
        let tally = Tally::of(self.runs.values().flatten().map(|run| &run.summary));
        let (read, backup) = (deployment.read.clone(), backup.map(|it| it.content.clone()));
        let report = Report { subject: String::new(), facts, rows, changes, read, backup, tally };
        Rehearsed { report, exit_code: worst.exit_code() }
    }
}
