//! `detsim rehearse`: runs the user's release of etcd with the user's configuration through what
//! happens to a cluster in its life, and says what to change.
//!
//! Each [`Step`] is an ordinary scenario. What the steps find becomes decisions, and those become
//! one patch. The patched files are read and rehearsed again, so that the advice is tested too.

mod advice;
mod backup;
mod concern;
mod conditions;
mod decisions;
mod file;
mod growth;
mod observed;
mod round;
mod runbook;
mod scenarios;
mod scripts;
mod settings;
mod steps;
mod understood;

use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use clap::Args;
use clap::builder::PossibleValuesParser;
use detsim_campaign::paths::shown;
use detsim_campaign::seeds::{self, Seeds};
use detsim_campaign::worlds::{Choice, WorldOptions};
use detsim_campaign::{Campaign, Usage, interrupt};
use detsim_deployment::{Deployment, RUNNING, Request};
use detsim_record::Verdict;
use detsim_record::words::and;
use detsim_reports::rehearsal::{Decision, Flaw, Outcome, Patch, Report, Row};
use detsim_results::command;
use detsim_results::tally::Tally;

use self::backup::Backup;
use self::conditions::{ConditionArgs, Conditions};
use self::decisions::{Decisions, merge};
use self::round::{Judged, Round};
use self::runbook::Runbook;
use self::steps::{Step, Subject};
use crate::args::{AcceptArgs, CampaignArgs, StrictArgs};
use crate::output;

/// The exit code for a backup that is not usable.
const BAD_BACKUP: u8 = 8;
/// One mistake can hide another, so the patch grows up to so many times.
const PATCHES_MAX: usize = 3;
const PATCH: &str = "advice.patch";

fn names() -> PossibleValuesParser {
    PossibleValuesParser::new(Step::NAMES)
}

/// The command line.
#[derive(Args, Debug)]
pub struct Rehearse {
    /// Units, manifests, a Compose file, a start script, etcd's YAML, or a running etcd's command
    /// line or log: one for each member, or one as the pattern for all. Default: three plain
    /// members.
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

    /// The size of the cluster, if it is larger than the files say.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=9))]
    pub members: Option<u8>,
    /// Seek the certificates and other files that the configuration names below this folder.
    /// Otherwise they are sought beside it, and below the folder that holds its `etc`.
    #[arg(long, value_name = "DIR")]
    pub root: Option<PathBuf>,
    /// Print the cluster that was understood and its first scenario, and run nothing.
    #[arg(long)]
    pub print: bool,
    /// Neither write nor rehearse a patch.
    #[arg(long)]
    pub no_patch: bool,
    /// Rehearse only the first start and these steps.
    #[arg(long, value_name = "STEP", value_delimiter = ',', value_parser = names())]
    pub only: Vec<String>,
    /// Let these steps fail or stay undecided without changing the exit code.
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
    pub conditions: ConditionArgs,
    #[command(flatten)]
    pub runbook: Runbook,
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
    let mut deployment = deployment(command)?;
    deployment.guesses.extend(command.runbook.guess(&deployment));
    let conditions = Conditions::of(&command.conditions)?;
    let cluster = understood::cluster(&deployment, &conditions);
    let mut subject = Subject {
        deployment: &deployment,
        servers: &[],
        backup: None,
        runbook: &command.runbook,
        conditions: &conditions,
        has_past: true,
    };
    if command.print {
        cluster.text().lines().for_each(|line| println!("# {line}"));
        print!("{}", subject.scenario(Step::FirstStart));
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
    for step in Step::ALL.iter().filter(|it| command.only.iter().any(|name| name == it.name())) {
        if let Some(why) = subject.why_skipped(*step) {
            return Err(Usage(format!("--only names `{}`, which cannot run. {why}", step.name())));
        }
    }
    command.campaign.format().say(&cluster.text());
    let mut result = rounds(command, subject, &choice, &campaign)?;
    result.report.cluster = cluster;
    Ok(publish(command, &campaign, result))
}

/// Rehearses the files as they are, and then with the patch for as long as that grows.
fn rounds(
    command: &Rehearse,
    subject: Subject<'_>,
    choice: &Choice,
    campaign: &Campaign,
) -> Result<Rehearsed, Usage> {
    let first = Round::run(command, subject, choice, campaign, 0)?;
    let before = first.judge_all();
    let mut decisions = Decisions::default();
    let mut edits = decisions.add(&before, subject.deployment);
    let mut patched = subject.deployment.clone();
    let mut made = 0;
    let mut after = Vec::new();
    for number in 1..=PATCHES_MAX {
        if edits.is_empty() || command.no_patch || interrupt::is_requested() {
            break;
        }
        (patched, made) = (patched.patched(&edits), made + edits.len());
        after = Round::run(
            command,
            Subject { deployment: &patched, ..subject },
            choice,
            campaign,
            number,
        )?
        .judge_all();
        edits = decisions.add(&after, &patched);
    }
    let verdict = |step: &Judged| match step.row.outcome {
        Outcome::Warning if command.strictness.strict => Verdict::Undecided,
        _ => step.verdict,
    };
    let exit_code = before.iter().map(verdict).fold(Verdict::Passed, Verdict::max).exit_code();
    let mut changes = subject.deployment.changes.clone();
    changes.extend(
        (!command.only.is_empty()).then(|| "--only has left out the other steps.".to_owned()),
    );
    merge(
        &mut changes,
        first.changes().chain(subject.backup.iter().flat_map(|backup| backup.changes.clone())),
    );
    let has_room = before
        .iter()
        .any(|step| (step.row.name, step.row.outcome) == (Step::Quota.name(), Outcome::Passed));
    let forecast = has_room.then(|| growth::Growth::of(&subject).forecast());
    let report = Report {
        facts: ["server", "upgrade to"]
            .into_iter()
            .zip(subject.servers.iter().map(|server| server.version.clone()))
            .collect(),
        decisions: decisions.ranked(&patched, made),
        patch: write_patch(campaign, subject.deployment, &patched),
        notes: forecast.into_iter().chain(enumeration(&subject, &before, campaign)).collect(),
        rows: before.into_iter().map(|step| step.row).collect(),
        after: after.into_iter().map(|step| step.row).collect(),
        changes,
        read: subject.deployment.files(),
        backup: subject.backup.map(|backup| backup.content.clone()),
        tally: Tally::of(first.summaries()),
        ..Report::default()
    };
    Ok(Rehearsed { report, exit_code })
}

fn write_patch(campaign: &Campaign, before: &Deployment, after: &Deployment) -> Option<Patch> {
    let (folder, diff) = before.diff(after)?;
    let file = shown(&campaign.folder.note(campaign.folder.put(PATCH, diff))?);
    let folder = Some(shown(&folder)).filter(|folder| !folder.is_empty()).unwrap_or(".".to_owned());
    let command =
        format!("{} < {}", command::line(["patch", "-p1", "-d", &folder]), command::line([&*file]));
    Some(Patch {
        file: PATCH,
        command,
        is_partial: before.understood.iter().any(|member| member.is_derived),
    })
}

/// How to interrupt the scripts, as a sentence, if they have passed.
fn enumeration(subject: &Subject<'_>, steps: &[Judged], campaign: &Campaign) -> Option<String> {
    let row = steps
        .iter()
        .map(|step| &step.row)
        .find(|row| row.name == Step::Runbook.name() && row.outcome <= Outcome::Warning)?;
    let scenario = shown(&campaign.folder.path().join(&row.run.as_ref()?.scenario));
    let backup = if subject.runbook.backup_script.is_some() { "second-backup," } else { "" };
    let apps = format!("{backup}restore-{}", subject.deployment.names()[0]);
    let line = command::line([
        &*output::program(),
        "enumerate",
        &scenario,
        "--members",
        &apps,
        "--budget",
        "10m",
    ]);
    Some(format!("To interrupt your scripts at their disk operations, run `{line}`."))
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
    let files = command.files.clone();
    let root = command.root.clone();
    let members = command.members.map(usize::from);
    Deployment::read(&Request { files, root, members, now_s })
        .map_err(|it| Usage(format!("{it}\nThere is a way in for any launcher. {RUNNING}")))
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
    let name = Step::Backup.name();
    let story = Step::Backup.story();
    let outcome = Outcome::Failed;
    let decision = Decision {
        title: advice,
        outcome,
        reasons: seen.clone(),
        steps: vec![name],
        ..Decision::default()
    };
    let row = Row { name, story, outcome, seen, ..Row::default() };
    Rehearsed {
        report: Report { rows: vec![row], decisions: vec![decision], ..Report::default() },
        exit_code: BAD_BACKUP,
    }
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
