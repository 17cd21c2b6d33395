//! Runs the user's release of etcd with the user's configuration through what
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
use std::time::Duration;

use detsim_campaign::criteria::{CAVEATS, STEP, WARNINGS};
use detsim_campaign::demands::Gate;
use detsim_campaign::library::cluster;
use detsim_campaign::paths::shown;
use detsim_campaign::seeds::Seeds;
use detsim_campaign::worlds::Choice;
use detsim_campaign::{Campaign, Conclusion, Context, Usage, interrupt};
use detsim_deployment::{Deployment, Request};
use detsim_record::Verdict;
use detsim_record::words::and;
use detsim_reports::rehearsal::{Cluster, Decision, Flaw, Outcome, Patch, Report, Row};
use detsim_results::command;
use detsim_results::tally::Tally;

use self::backup::Backup;
use self::conditions::Conditions;
use self::decisions::{Decisions, merge};
use self::round::{Judged, Round};
pub use self::runbook::Runbook;
use self::steps::{Step, Subject};
use crate::disks::Disk;

/// The exit code for a backup that is not usable.
const BAD_BACKUP: u8 = 8;
/// One mistake can hide another, so the patch grows up to so many times.
const PATCHES_MAX: usize = 3;
const PATCH: &str = "advice.patch";

/// The names of all steps.
pub const STEPS: &[&str] = Step::NAMES;

/// What to rehearse. The release that runs is the context's server, or else the one in the tag of
/// the container image.
#[derive(Clone, Debug)]
pub struct Options {
    /// The files that configure and start etcd: one for each member, or one as the pattern for all.
    /// If there is none, three plain members are rehearsed.
    pub files: Vec<PathBuf>,
    /// The size of the cluster, if it is larger than the files say.
    pub members: Option<u8>,
    /// The directory below which the certificates and other files of the configuration are.
    pub root: Option<PathBuf>,
    /// The release to which the cluster is upgraded, and from which it goes back.
    pub upgrade_to: Option<String>,
    /// A snapshot, a copy of `member/snap/db`, or a data directory to restore. It is only read.
    pub backup: Option<PathBuf>,
    /// The user's backup and restore scripts.
    pub runbook: Runbook,
    /// Whether the advice is left without a patch.
    pub no_patch: bool,
    /// If it is not empty, only the first start and these [`STEPS`] are rehearsed.
    pub only: Vec<String>,
    /// The seeds of each step. The report shows the worst run.
    pub seeds: Seeds,
    /// A step fails if clients are not served for longer than this.
    pub max_outage: Duration,
    /// The round-trip time between members.
    pub rtt: Option<Duration>,
    /// The members' disks.
    pub disk: Disk,
    /// The clients' writes: a rate such as `100/s`, with `size=` and `compacted-every=`.
    pub load: Vec<String>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            files: Vec::new(),
            members: None,
            root: None,
            upgrade_to: None,
            backup: None,
            runbook: Runbook::default(),
            no_patch: false,
            only: Vec::new(),
            seeds: Seeds::one(1),
            max_outage: Duration::from_secs(30),
            rtt: None,
            disk: Disk::default(),
            load: Vec::new(),
        }
    }
}

impl Options {
    /// Whether `only` names this step.
    fn names(&self, step: Step) -> bool {
        self.only.iter().any(|name| name == step.name())
    }
}

/// The result of a rehearsal.
pub struct Rehearsed {
    /// What it has found.
    pub report: Report,
    /// Whether a step with a warning counts as undecided.
    pub fails_on_warnings: bool,
    /// The exit code is 8 if the backup is not usable, or else that of the worst step that is not
    /// accepted.
    pub conclusion: Conclusion,
}

/// The cluster as the files describe it, and the scenario of its first start. Nothing is run.
///
/// # Errors
///
/// If the configuration cannot be read.
pub fn understand(context: &Context, options: &Options) -> Result<(Cluster, String), Usage> {
    require_known_steps(context)?;
    let deployment = deployment(options)?;
    let conditions = Conditions::of(options)?;
    let scenario = Subject::new(&deployment, options, &conditions).scenario(Step::FirstStart);
    Ok((understood::cluster(&deployment, &conditions), scenario))
}

fn require_known_steps(context: &Context) -> Result<(), Usage> {
    let Some(name) = context.criteria.accepted(STEP).find(|name| !STEPS.contains(name)) else {
        return Ok(());
    };
    Err(Usage(format!("`step={name}` is accepted, but the steps are `{}`", STEPS.join("`, `"))))
}

/// Rehearses, and writes the report. The monitor first gets the cluster that was understood.
///
/// # Errors
///
/// If the configuration, the backup or a server cannot be read, or no report can be written. A
/// damaged backup is a result.
pub fn rehearse(context: &Context, options: &Options) -> Result<Rehearsed, Usage> {
    require_known_steps(context)?;
    let deployment = deployment(options)?;
    let conditions = Conditions::of(options)?;
    let cluster = understood::cluster(&deployment, &conditions);
    let mut subject = Subject::new(&deployment, options, &conditions);
    let campaign = Campaign::open(context, "rehearse", Gate::of(&context.criteria, None)?)?;
    let open = |path: &PathBuf| {
        Backup::open(path, &campaign.folder).map_err(|it| Usage(format!("{}: {it}", shown(path))))
    };
    let backup = match options.backup.as_ref().map(open).transpose()?.transpose() {
        Ok(backup) => backup,
        Err(flaw) => return Ok(conclude(context, options, &campaign, refused(flaw), BAD_BACKUP)),
    };
    let choice = choice(context, options, &deployment)?;
    subject.servers = choice.servers();
    subject.backup = backup.as_ref();
    for step in Step::ALL.iter().filter(|step| options.names(**step)) {
        if let Some(why) = subject.why_skipped(*step) {
            return Err(Usage(format!("--only names `{}`, which cannot run. {why}", step.name())));
        }
    }
    context.monitor.announce(&cluster.text());
    let (report, verdict) = rounds(context, options, subject, &choice, &campaign)?;
    Ok(conclude(context, options, &campaign, Report { cluster, ..report }, verdict.exit_code()))
}

fn fails_on_warnings(context: &Context) -> bool {
    context.criteria.fails_on(WARNINGS) || context.criteria.fails_on(CAVEATS)
}

/// Rehearses the files as they are, and then with the patch for as long as that grows. Also
/// returns the worst verdict without the patch.
fn rounds(
    context: &Context,
    options: &Options,
    subject: Subject<'_>,
    choice: &Choice,
    campaign: &Campaign,
) -> Result<(Report, Verdict), Usage> {
    let first = Round::run(context, options, subject, choice, campaign, 0)?;
    let before = first.judge_all();
    let mut decisions = Decisions::default();
    let mut edits = decisions.add(&before, subject.deployment);
    let mut patched = subject.deployment.clone();
    let mut made = 0;
    let mut after = Vec::new();
    for number in 1..=PATCHES_MAX {
        if edits.is_empty() || options.no_patch || interrupt::is_requested() {
            break;
        }
        patched = patched.patched(&edits);
        made += edits.len();
        after = Round::run(
            context,
            options,
            Subject { deployment: &patched, ..subject },
            choice,
            campaign,
            number,
        )?
        .judge_all();
        edits = decisions.add(&after, &patched);
    }
    let verdict = |step: &Judged| match step.row.outcome {
        Outcome::Warning if fails_on_warnings(context) => Verdict::Undecided,
        _ => step.verdict,
    };
    let worst = before.iter().map(verdict).fold(Verdict::Passed, Verdict::max);
    let mut changes = subject.deployment.changes.clone();
    changes.extend(
        (!options.only.is_empty()).then(|| "--only has left out the other steps.".to_owned()),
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
        notes: forecast
            .into_iter()
            .chain(enumeration(context, &subject, &before, campaign))
            .collect(),
        rows: before.into_iter().map(|step| step.row).collect(),
        after: after.into_iter().map(|step| step.row).collect(),
        changes,
        read: subject.deployment.files(),
        backup: subject.backup.map(|backup| backup.content.clone()),
        tally: Tally::of(first.summaries()),
        ..Report::default()
    };
    Ok((report, worst))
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
fn enumeration(
    context: &Context,
    subject: &Subject<'_>,
    steps: &[Judged],
    campaign: &Campaign,
) -> Option<String> {
    let row = steps
        .iter()
        .map(|step| &step.row)
        .find(|row| row.name == Step::Runbook.name() && row.outcome <= Outcome::Warning)?;
    let scenario = shown(&campaign.folder.path().join(&row.run.as_ref()?.scenario));
    let backup = if subject.runbook.backup_script.is_some() { "second-backup," } else { "" };
    let apps = format!("{backup}restore-{}", subject.deployment.names()[0]);
    let line =
        context.command(&["enumerate", &scenario, "--members", &apps, "--budget", "10m"], &[]);
    Some(format!("To interrupt your scripts at their disk operations, run `{line}`."))
}

fn deployment(options: &Options) -> Result<Deployment, Usage> {
    if let Some(root) = options.root.as_ref().filter(|it| !it.is_dir()) {
        return Err(Usage(format!("--root: there is no folder {}", shown(root))));
    }
    let files = options.files.clone();
    let root = options.root.clone();
    let members = options.members.map(usize::from);
    let mut deployment = cluster::read(Request { files, root, members, ..Request::default() })?;
    deployment.guesses.extend(options.runbook.guess(&deployment));
    Ok(deployment)
}

/// The sandbox with the release that runs, and the one to upgrade to.
fn choice(context: &Context, options: &Options, deployment: &Deployment) -> Result<Choice, Usage> {
    let named = |server: &String| {
        if server.contains('=') { server.clone() } else { format!("etcd={server}") }
    };
    let Some(server) = context.server.first().or(deployment.release.as_ref()) else {
        return Err(Usage(
            "name the release that you run, for example with --server etcd=3.6".into(),
        ));
    };
    let server =
        [Some(server), options.upgrade_to.as_ref()].into_iter().flatten().map(named).collect();
    Choice::new(&Context { server, ..context.clone() })
}

/// The result for a backup from which no cluster can be restored.
fn refused(Flaw { kind, what, advice }: Flaw) -> Report {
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
    Report { rows: vec![row], decisions: vec![decision], ..Report::default() }
}

fn conclude(
    context: &Context,
    options: &Options,
    campaign: &Campaign,
    mut report: Report,
    exit_code: u8,
) -> Rehearsed {
    let named = Vec::from_iter(options.files.iter().chain(&options.backup).map(|it| shown(it)));
    report.subject = if named.is_empty() { "etcd's defaults".to_owned() } else { and(named) };
    campaign.folder.note(campaign.folder.put("index.html", report.page()));
    let fails_on_warnings = fails_on_warnings(context);
    Rehearsed { report, fails_on_warnings, conclusion: campaign.finish(exit_code) }
}
