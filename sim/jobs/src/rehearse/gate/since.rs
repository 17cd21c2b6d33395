//! `detsim rehearse --since`: chooses the commit to compare with, and writes the reports.

use std::path::Path;
use std::time::Duration;

use detsim_deployment::Replaced;
use detsim_record::Verdict;
use detsim_record::text::{self, bytes_max};
use detsim_reports::rehearsal::{Report, Shortcut, Since};

use super::versions::read;
use super::{Gate, Repository, Scratch, Versions};
use crate::engine::library::cluster;
use crate::engine::{About, Campaign, Context, Usage, budget};
use crate::rehearse::steps::Step;
use crate::rehearse::{Options, Rehearsed, conclude, rehearse_in};

/// With its overrun, this ends within five minutes.
const DEFAULT_BUDGET: Duration = Duration::from_secs(240);
/// The most versions that are tried in search of one that creates a cluster.
const VERSIONS_MAX: usize = 5;

struct Job<'a> {
    context: &'a Context,
    options: &'a Options,
    repository: Repository,
    campaign: Campaign,
    /// The files that the new version reads.
    files: Vec<String>,
    /// The names of the user's scenarios.
    scenarios: Vec<String>,
}

/// Rehearses the change from a revision of Git to the working tree.
pub fn since(context: &Context, options: &Options, revision: &str) -> Result<Rehearsed, Usage> {
    let _budget = budget::begin(options.budget.or(Some(DEFAULT_BUDGET)));
    let Some(first) = options.files.first() else {
        return Err(Usage(
            "--since needs the files that configure etcd: name each, and not their directory"
                .to_owned(),
        ));
    };
    let deployment = read(options, &Replaced::default())?;
    let repository = Repository::around(first).about("--since")?;
    let fork = repository.fork(revision).about("--since")?;
    let library = context.library().on(&deployment, &cluster::name_of(&options.files));
    let names = &options.scenarios;
    let selected = if names.is_empty() { Vec::new() } else { library.select(names)? };
    let policy = context.criteria.policy_of_selection(&selected, &options.scenarios)?;
    let campaign = Campaign::open(context, "rehearse", policy)?;
    let scenarios = selected.into_iter().map(|scenario| scenario.name).collect();
    let job = Job { context, options, repository, campaign, files: deployment.files(), scenarios };
    let (mut report, verdict) = job.against(fork)?;
    report.subject = options.title();
    let directory = &job.campaign.directory;
    if let Some(since) = &mut report.since {
        since.postponed = job.campaign.postponed();
    }
    directory.put_or_defer("summary.md", report.markdown());
    directory.put_or_defer("gl-code-quality.json", report.code_quality());
    Ok(conclude(context, &job.campaign, report, verdict.exit_code()))
}

/// Whether a scenario's file has other statements than in the `old` version.
fn is_edited(name: &str, old: &Replaced) -> Result<bool, Usage> {
    let statements = |file: &Path| -> Result<Vec<String>, Usage> {
        let text = text::read(file, bytes_max::SCRIPT).about(name)?;
        let lines = text.lines().map(str::trim).filter(|it| !it.is_empty() && !it.starts_with('#'));
        Ok(lines.map(str::to_owned).collect())
    };
    // A built-in scenario has no file.
    if !Path::new(name).is_file() {
        return Ok(false);
    }
    // An old version that cannot be read has never run, so it counts as none.
    let before = old.locate(name.as_ref()).and_then(|file| statements(&file).ok());
    Ok(Some(statements(name.as_ref())?) != before)
}

impl Job<'_> {
    /// Compares with the newest version up to `fork` that creates a cluster. If there is none, all
    /// problems of the files count.
    fn against(&self, fork: String) -> Result<(Report, Verdict), Usage> {
        let earlier = |commit: &String| self.repository.before_last_change(commit, &self.files);
        for commit in std::iter::successors(Some(fork.clone()), earlier).take(VERSIONS_MAX) {
            let old = self.repository.version_of(&commit, &self.options.files)?;
            if read(self.options, &old).is_ok()
                && let Some((mut report, verdict)) = self.compare(&commit, &old)?
            {
                let since = report.since.as_mut().expect("it was compared");
                since.broken = Some(fork).filter(|fork| *fork != commit);
                return Ok((report, verdict));
            }
        }
        let (report, verdict) = rehearse_in(self.context, self.options, &self.campaign, None)?;
        let since =
            Since { revision: fork, shortcut: Some(Shortcut::NoOldCluster), ..Since::default() };
        Ok((Report { since: Some(since), ..report }, verdict))
    }

    /// `None` if the `old` files create no cluster.
    fn compare(&self, commit: &str, old: &Replaced) -> Result<Option<(Report, Verdict)>, Usage> {
        let versions = Versions::new(self.context, self.options, [old, &Replaced::default()])?;
        let mut edited = Vec::new();
        for name in &self.scenarios {
            edited.extend(is_edited(name, old)?.then_some(name));
        }
        let shortcut = if !edited.is_empty() {
            None
        } else if versions.has_no_effect()? {
            Some(Shortcut::NoEffect)
        } else {
            self.undone(commit, old)?.map(|to| Shortcut::Undoes { to })
        };
        if shortcut.is_some() {
            let since = Some(Since { revision: commit.to_owned(), shortcut, ..Since::default() });
            return Ok(Some((
                Report { since, read: self.files.clone(), ..Report::default() },
                Verdict::Passed,
            )));
        }
        let scratch = Scratch::new(&versions)?;
        let mut gate = Gate::new(&versions, &self.repository, &scratch);
        let Some((mut report, verdict)) = gate.rehearse(&self.campaign)? else { return Ok(None) };
        let runs = if verdict >= Verdict::Unmet {
            Default::default()
        } else {
            gate.search(&self.campaign)?
        };
        let mut since = Since { runs, ..gate.findings(commit) };
        // The old commit did not have this scenario, so it does not excuse its failure.
        for mut effect in since.old.extract_if(.., |effect| edited.contains(&&effect.name)) {
            effect.what.insert_str(0, "It is new or edited, and fails with the old files too. ");
            since.undecided.push(effect);
        }
        // Instructions for the rollout help only if the lack of them is a failure.
        let effects = Vec::from_iter(since.causes.iter().flat_map(|cause| &cause.effects));
        if effects.iter().any(|it| it.name != Step::RestartsOnly.name()) {
            report.rollout = None;
            report.decisions.retain(|it| it.steps != [Step::RestartsOnly.name()]);
        }
        let verdict = verdict.max(since.verdict());
        Ok(Some((Report { since: Some(since), ..report }, verdict)))
    }

    /// The earlier commit to which the files return, if the change that they undo fails. That
    /// change should never have reached the cluster, so its way back is not rehearsed.
    fn undone(&self, commit: &str, old: &Replaced) -> Result<Option<String>, Usage> {
        let Some(before) = self.repository.before_last_change(commit, &self.files) else {
            return Ok(None);
        };
        let earlier = self.repository.version(&before)?;
        let returning = Versions::new(self.context, self.options, [&earlier, &Replaced::default()]);
        if !returning.and_then(|versions| versions.has_no_effect()).unwrap_or(false) {
            return Ok(None);
        }
        // The rollout alone shows most harm, and needs few steps.
        let rollout =
            &Options { only: vec![Step::FirstStart.name().to_owned()], ..self.options.clone() };
        for (options, percent) in [(rollout, 25), (self.options, 60)] {
            let _share = budget::share(percent);
            let forward = Versions::new(self.context, options, [&earlier, old])?;
            let scratch = Scratch::new(&forward)?;
            if Gate::new(&forward, &self.repository, &scratch).does_harm(&scratch.campaign)? {
                return Ok(Some(before));
            }
        }
        Ok(None)
    }
}
