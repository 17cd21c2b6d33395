//! The user's policy, which is the only thing that can change a verdict of the judge.
//!
//! [`UserPolicy::apply`] decides for one run, and [`UserPolicy::fold`] for all runs of a job. Both
//! can only make a run undecided that had not failed. Both also edit the run's replay command, so
//! that a replay of that run alone gives the same verdict.

use std::collections::BTreeSet;

use detsim_record::Verdict;
use serde::{Deserialize, Serialize};

use crate::command::UNTESTED;
use crate::nights::failure_name;
use crate::run_summary::RunSummary;

/// `--fail-on caveats` fails a run that was skipped, hit an accepted bug, or has a remark or a
/// warning.
pub const CAVEATS: &str = "caveats";
/// `--fail-on remarks` fails a run that has a remark, which is a note that it tested less than its
/// scenario suggests.
pub const REMARKS: &str = "remarks";

/// What the runs of a job must achieve, beyond having no finding. By default, each scenario must
/// test something.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserPolicy {
    /// Whether `--fail-on caveats` was given.
    pub fails_on_caveats: bool,
    /// Whether `--fail-on remarks` was given.
    pub fails_on_remarks: bool,
    /// The scenarios that need not test anything.
    pub excused: BTreeSet<String>,
    /// The options that the judge has applied to each run, such as `--fail-on findings`. They are
    /// part of the run's script, so that its plan replays with the same verdict.
    pub judged_with: BTreeSet<String>,
    /// What the job's runs are for.
    pub purpose: Purpose,
    /// The muted failures, if they excuse a scenario that tested nothing. In a nightly run they do
    /// not: such a scenario is a failure there, which is muted like any other.
    #[serde(skip)]
    pub muted: Option<Muted>,
}

/// What the runs of a job are for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// They test a server, so at least one must not be skipped.
    #[default]
    Testing,
    /// The only run repeats one of a larger job, whose other runs have tested something.
    Excerpt,
}

/// The failures that the user has muted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Muted {
    /// The path of their file, for display.
    pub file: String,
    /// Their names.
    pub names: BTreeSet<String>,
}

/// The runs that must test something between them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Test {
    /// The scenario, as `--accept untested=` names it.
    pub scenario: String,
    /// The scenario with its kind of server, as the names of failures have it.
    pub name: String,
}

/// A demand that a run has missed.
#[derive(Debug)]
pub enum Missed<'a> {
    /// `--fail-on caveats`.
    Caveats,
    /// `--fail-on remarks`.
    Remarks,
    /// A scenario must test something.
    Testing(Excuse<'a>),
    /// A replay must repeat the recorded run, but has this difference from it.
    SameRun(&'a str),
}

/// How the user can excuse a scenario that has tested nothing.
#[derive(Debug)]
pub enum Excuse<'a> {
    /// Not at all, because the whole command has tested nothing.
    Impossible,
    /// As the nightly report says of any failure.
    InNightlyReport,
    /// With an option, or with a muted failure.
    Possible {
        /// The scenario, as `--accept untested=` names it.
        scenario: &'a str,
        /// The line that mutes the failure.
        line: String,
        /// The file of muted failures.
        file: &'a str,
    },
}

/// Explains to the user why a run has missed a demand. `detsim_reports` has this function.
pub type Wording = fn(&RunSummary, &Missed<'_>) -> String;

impl Missed<'_> {
    /// The signature of the runs that miss the demand. Muted failures are named by it.
    fn signature(&self) -> &'static str {
        match self {
            Missed::Caveats => "strict",
            Missed::Remarks => "remark",
            Missed::Testing(_) => UNTESTED,
            Missed::SameRun(_) => "",
        }
    }
}

impl UserPolicy {
    /// Applies `--fail-on` to one run. A run that tested nothing stays as it is until the fold.
    /// Applying a policy twice changes nothing, so a merge can apply a stricter one.
    pub fn apply(&self, run: &mut RunSummary, wording: Wording) {
        if run.has_failed() {
            return;
        }
        if run.has_tested_nothing() {
            run.command.excuse();
        }
        if self.fails_on_caveats && !is_plain_pass(run) {
            overrule(run, &Missed::Caveats, wording);
        } else if self.fails_on_remarks && !run.remarks.is_empty() {
            overrule(run, &Missed::Remarks, wording);
        }
    }

    /// A replay that passes, but is not the recorded run, has not shown that a failure is gone.
    pub(crate) fn apply_to_differing(
        &self,
        run: &mut RunSummary,
        difference: &str,
        wording: Wording,
    ) {
        if !run.has_failed() {
            overrule(run, &Missed::SameRun(difference), wording);
        }
    }

    /// Applies the policy to all runs of a job, and returns their worst verdict. That is `Skipped`
    /// if there is no run. The runs of a test become undecided if none of them tested anything.
    pub fn fold(
        &self,
        runs: &mut [RunSummary],
        test_of: impl Fn(&RunSummary) -> Test,
        wording: Wording,
    ) -> Verdict {
        runs.iter_mut().for_each(|run| self.apply(run, wording));
        let is_idle = |run: &RunSummary| run.has_tested_nothing() && !run.has_failed();
        if !runs.iter().any(is_idle) {
            return worst(&*runs);
        }
        let tested = runs.iter().filter(|run| !run.has_tested_nothing());
        let tested = BTreeSet::from_iter(tested.map(&test_of));
        let has_nothing_run =
            self.purpose != Purpose::Excerpt && runs.iter().all(RunSummary::was_skipped);
        for run in runs.iter_mut().filter(|run| is_idle(run)) {
            let test = test_of(run);
            let excuse = if has_nothing_run {
                Excuse::Impossible
            } else if tested.contains(&test) || self.excuses(&test) {
                continue;
            } else {
                self.how_to_excuse(&test)
            };
            overrule(run, &Missed::Testing(excuse), wording);
        }
        worst(&*runs)
    }

    fn excuses(&self, test: &Test) -> bool {
        let line = failure_name(UNTESTED, &test.name);
        self.excused.contains(&test.scenario)
            || self.muted.as_ref().is_some_and(|muted| muted.names.contains(&line))
    }

    fn how_to_excuse<'a>(&'a self, Test { scenario, name }: &'a Test) -> Excuse<'a> {
        let Some(Muted { file, .. }) = &self.muted else { return Excuse::InNightlyReport };
        Excuse::Possible { scenario, line: failure_name(UNTESTED, name), file }
    }

    /// Combines the policies of two commands, such as two shards. Whatever either demands or
    /// excuses holds for all runs, but an option counts as applied only if both have applied it.
    pub fn add(&mut self, other: UserPolicy) {
        self.judged_with.retain(|option| other.judged_with.contains(option));
        self.fails_on_caveats |= other.fails_on_caveats;
        self.fails_on_remarks |= other.fails_on_remarks;
        self.excused.extend(other.excused);
    }
}

/// The worst verdict of some runs and of a job's own test cases; `Skipped` if there are none.
pub fn worst<'a>(cases: impl IntoIterator<Item = &'a RunSummary>) -> Verdict {
    cases.into_iter().map(|case| case.verdict).max().unwrap_or(Verdict::Skipped)
}

fn is_plain_pass(run: &RunSummary) -> bool {
    run.verdict == Verdict::Passed && run.remarks.is_empty() && !run.is_vacuous
}

/// Makes a run undecided, and remembers the verdict that the judge gave it.
fn overrule(run: &mut RunSummary, missed: &Missed<'_>, wording: Wording) {
    assert!(!run.has_failed(), "the policy hides no failure");
    run.explanation = wording(run, missed);
    run.overruled = Some(std::mem::replace(&mut run.verdict, Verdict::Undecided));
    missed.signature().clone_into(&mut run.signature);
    match missed {
        Missed::Caveats => run.command.fail_on(CAVEATS),
        Missed::Remarks => run.command.fail_on(REMARKS),
        Missed::Testing(_) => run.command.withdraw_excuse(),
        Missed::SameRun(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use detsim_record::{Observed, RunRecord};

    use super::*;

    fn run(scenario: &str, verdict: Verdict, is_vacuous: bool) -> RunSummary {
        let record = RunRecord::new(Observed::of(scenario, 1), verdict);
        RunSummary::of(&RunRecord { is_vacuous, ..record })
    }

    /// The verdict and the options of each run after the fold.
    fn folded(policy: &UserPolicy, mut runs: Vec<RunSummary>) -> Vec<(Verdict, String)> {
        let test = |run: &RunSummary| Test { scenario: run.scenario.clone(), name: String::new() };
        policy.fold(&mut runs, test, |_, missed| format!("{missed:?}"));
        let once = runs.clone();
        policy.fold(&mut runs, test, |_, missed| format!("{missed:?}"));
        assert_eq!(runs, once, "a second fold changes nothing");
        let options = |run: &RunSummary| run.command.words()[5..].join(" ");
        runs.iter().map(|run| (run.verdict, options(run))).collect()
    }

    #[test]
    fn a_scenario_must_test_something_in_one_of_its_runs() {
        let runs = vec![
            run("a", Verdict::Passed, true),
            run("a", Verdict::Passed, false),
            run("b", Verdict::Passed, true),
            run("c", Verdict::Skipped, false),
        ];
        let policy = UserPolicy { excused: ["c".to_owned()].into(), ..UserPolicy::default() };
        let expected = [
            (Verdict::Passed, "--accept untested=a"),
            (Verdict::Passed, ""),
            (Verdict::Undecided, ""),
            (Verdict::Skipped, "--accept untested=c"),
        ];
        let expected = expected.map(|(verdict, options)| (verdict, options.to_owned()));
        assert_eq!(folded(&policy, runs), expected);
    }

    #[test]
    fn only_an_excerpt_may_consist_of_skipped_runs() {
        let policy = UserPolicy { excused: ["c".to_owned()].into(), ..UserPolicy::default() };
        let runs = || vec![run("c", Verdict::Skipped, false)];
        assert_eq!(folded(&policy, runs())[0].0, Verdict::Undecided);
        let excerpt = UserPolicy { purpose: Purpose::Excerpt, ..policy };
        assert_eq!(folded(&excerpt, runs())[0].0, Verdict::Skipped);
    }

    #[test]
    fn no_policy_changes_a_failure() {
        let policy = UserPolicy { fails_on_caveats: true, ..UserPolicy::default() };
        for verdict in [Verdict::Undecided, Verdict::Harness, Verdict::Unmet, Verdict::Safety] {
            assert_eq!(folded(&policy, vec![run("a", verdict, true)]), [(verdict, String::new())]);
        }
    }
}
