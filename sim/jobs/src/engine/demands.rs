//! Keeps a command from passing when it tested nothing. A scenario that was always skipped or
//! checked nothing is reported as undecided, unless the user accepts that. With `--fail-on
//! caveats`, every run that was skipped, hit an accepted bug or has a remark is undecided too.

use std::borrow::Cow;
use std::collections::BTreeSet;

use detsim::language::did_you_mean;
use detsim_record::{RunRecord, Verdict};
use detsim_results::nights::failure_name;
use detsim_results::run_summary::RunSummary;
use serde::{Deserialize, Serialize};

use crate::engine::Usage;
use crate::engine::criteria::muted::Mutes;
use crate::engine::criteria::{CAVEATS, Criteria, REMARKS, UNTESTED};
use crate::engine::library::Loaded;
use crate::engine::paths::{shown, tidy_path};
use crate::engine::worlds::Choice;

/// The signature of runs that fail only because of `--fail-on caveats`. It is part of the JSON
/// output and of the names of muted failures, so it must not change.
const STRICT: &str = "strict";
/// The signature of runs that fail only because of `--fail-on remarks`.
const REMARK: &str = "remark";

/// What the runs of a job must achieve, beyond having no finding. By default, each scenario must
/// test something.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demands {
    /// Whether `--fail-on caveats` was given.
    #[serde(rename = "is_strict")]
    fails_on_caveats: bool,
    /// Whether `--fail-on remarks` was given.
    #[serde(default)]
    fails_on_remarks: bool,
    /// The scenarios that need not test anything.
    excused: BTreeSet<String>,
    /// The options that were applied while each run was checked, such as `--fail-on findings`.
    #[serde(default)]
    judged_with: BTreeSet<String>,
}

impl Demands {
    /// What the criteria demand of the scenarios with these `names`.
    ///
    /// # Errors
    ///
    /// If `--accept untested=` names another scenario.
    pub fn new<'a>(
        criteria: &Criteria,
        names: impl IntoIterator<Item = &'a String>,
    ) -> Result<Demands, Usage> {
        let names: BTreeSet<_> = names.into_iter().map(|name| tidy_path(name)).collect();
        let mut must_exist = criteria.accepted_on_command_line(UNTESTED);
        if let Some(name) = must_exist.find(|name| !names.contains(&tidy_path(name))) {
            let meant = did_you_mean(name, names.iter().map(String::as_str));
            return Err(Usage(format!(
                "--accept untested=: `{name}` is not among the selected scenarios{meant}"
            )));
        }
        Ok(Demands {
            fails_on_caveats: criteria.fails_on(CAVEATS),
            fails_on_remarks: criteria.fails_on(REMARKS),
            excused: criteria.accepted(UNTESTED).map(tidy_path).collect(),
            judged_with: criteria
                .of_one_run()
                .map(|(flag, word)| format!("{flag} {word}"))
                .collect(),
        })
    }

    /// What the criteria demand of the `selected` scenarios, which the user asked for with the
    /// words in `sought`. A built-in scenario may be written for another world, so it must test
    /// something only if the user named it, and not just its group.
    ///
    /// # Errors
    ///
    /// As [`Demands::new`].
    pub fn of_selection(
        criteria: &Criteria,
        selected: &[Loaded],
        sought: &[String],
    ) -> Result<Demands, Usage> {
        let mut demands = Demands::new(criteria, selected.iter().map(|scenario| &scenario.name))?;
        let unnamed = selected.iter().filter(|scenario| !scenario.is_named_in(sought));
        let shipped = unnamed.filter(|scenario| scenario.is_shipped());
        demands.excused.extend(shipped.map(|scenario| scenario.name.clone()));
        Ok(demands)
    }

    /// Checks that the options of `detsim merge` can be applied to runs that were done with these
    /// demands.
    ///
    /// # Errors
    ///
    /// If `other` has an option that must be applied while a run is checked. The records of passed
    /// runs are not kept, so the runs cannot be checked again.
    pub fn require_applicable(&self, other: &Demands) -> Result<(), Usage> {
        if let Some(option) = other.judged_with.difference(&self.judged_with).next() {
            return Err(Usage(format!(
                "the shards ran without `{option}`, and it cannot be applied to their results \
                 afterwards. Run the shards again with that option, or merge without it"
            )));
        }
        Ok(())
    }

    /// An option that only one of two commands applies while it checks each run, if there is one.
    pub fn differing_option<'a>(&'a self, other: &'a Demands) -> Option<&'a String> {
        self.judged_with.symmetric_difference(&other.judged_with).next()
    }

    /// Combines the demands of two commands, such as two shards. Whatever either demands or excuses
    /// holds for all runs, but an option counts as applied only if both commands have applied it.
    pub fn add(&mut self, other: Demands) {
        self.judged_with.retain(|option| other.judged_with.contains(option));
        self.fails_on_caveats |= other.fails_on_caveats;
        self.fails_on_remarks |= other.fails_on_remarks;
        self.excused.extend(other.excused);
    }

    /// Changes the verdict to undecided for each run that does not meet the demands.
    ///
    /// `advice` gets the name of a scenario that tested nothing, and returns `None` if the user has
    /// allowed that. Otherwise it returns the text to append to the run's explanation, which is
    /// empty or begins with a space.
    pub fn enforce(&self, runs: &mut [RunSummary], advice: impl Fn(&str) -> Option<String>) {
        let tested_nothing =
            |run: &RunSummary| run.was_skipped() || (run.is_vacuous && !run.has_failed());
        let tested: BTreeSet<_> = runs
            .iter()
            .filter(|run| !tested_nothing(run))
            .map(|run| run.scenario.clone())
            .collect();
        let were_all_skipped = runs.iter().all(RunSummary::was_skipped);
        for run in runs.iter_mut().filter(|run| !run.has_failed()) {
            let Some(what) = shortfall(run) else { continue };
            if self.fails_on_caveats {
                overrule(run, STRICT, format!("{what}. That does not satisfy --fail-on caveats."));
                add_to_command(run, " --fail-on caveats");
            } else if self.fails_on_remarks && !run.remarks.is_empty() {
                let remarks = run.remarks.join("; ");
                overrule(run, REMARK, format!("Nothing failed, but {remarks}."));
                add_to_command(run, " --fail-on remarks");
            } else if were_all_skipped {
                // No excuse applies here, because the command as a whole has tested nothing.
                overrule(run, UNTESTED, format!("{what}. No other run tested anything either."));
            } else if !tested.contains(&run.scenario)
                && !self.excused.contains(&tidy_path(&run.scenario))
                && let Some(advice) = advice(&run.scenario)
            {
                overrule(run, UNTESTED, format!("{what}.{advice}"));
            }
        }
    }
}

/// Says why a run that has not failed is still not a plain pass. `None` if it is one.
fn shortfall(run: &RunSummary) -> Option<String> {
    Some(match run.verdict {
        Verdict::Skipped => format!("The run was skipped: {}", run.explanation),
        Verdict::Accepted => {
            let names = Vec::from_iter(run.defects.iter().map(|defect| defect.name.as_str()));
            format!("The run hit an accepted known bug of etcd: {}", names.join(", "))
        }
        _ if !run.remarks.is_empty() => format!("Nothing failed, but {}", run.remarks.join("; ")),
        _ if run.is_vacuous => "The run checked nothing".to_owned(),
        _ => return None,
    })
}

/// Makes a run undecided, and remembers the verdict that the checkers gave it.
fn overrule(run: &mut RunSummary, signature: &str, explanation: String) {
    run.overruled = Some(std::mem::replace(&mut run.verdict, Verdict::Undecided));
    run.signature = signature.to_owned();
    run.explanation = explanation;
}

/// Appends an option to the command that replays a run, if the run has such a command.
fn add_to_command(run: &mut RunSummary, option: &str) {
    if !run.command.is_empty() {
        run.command += option;
    }
}

/// Applies the demands to runs, before their verdicts decide the command's exit code. The file of
/// muted failures is consulted only for lines that allow a scenario to test nothing.
#[derive(Debug, Default)]
pub struct Gate {
    demands: Demands,
    mutes: Mutes,
}

impl Gate {
    /// Combines demands with the muted failures of the criteria.
    pub fn new(demands: Demands, criteria: &Criteria) -> Gate {
        Gate { demands, mutes: criteria.mutes.clone() }
    }

    /// Creates the gate of a job that runs one named scenario, or no scenario.
    ///
    /// # Errors
    ///
    /// As [`Demands::new`].
    pub fn of(criteria: &Criteria, scenario: Option<&Loaded>) -> Result<Gate, Usage> {
        Ok(Gate::new(Demands::new(criteria, scenario.map(|scenario| &scenario.name))?, criteria))
    }

    /// Returns the run with the verdict that `--fail-on` gives it. Unlike the other demands, that
    /// option can be applied before the other runs have ended. A run that passed without a remark
    /// is returned as it is, even if it checked nothing; [`Gate::judge`] catches that later.
    pub fn as_demanded<'a>(&self, record: &'a RunRecord, choice: &Choice) -> Cow<'a, RunRecord> {
        let has_remarks = !record.remarks.is_empty();
        let is_plain_pass = record.verdict == Verdict::Passed && !has_remarks;
        let mut record = Cow::Borrowed(record);
        if (self.demands.fails_on_caveats && !is_plain_pass)
            || (self.demands.fails_on_remarks && has_remarks)
        {
            self.judge_one(record.to_mut(), choice);
        }
        record
    }

    /// Changes the verdict to undecided for each run that does not meet the demands, and returns
    /// the worst verdict. That is `Skipped` if there is no run.
    pub fn judge(&self, runs: &mut [RunSummary], choice: &Choice) -> Verdict {
        self.judge_tests(runs, |scenario| choice.test_name(scenario))
    }

    /// Like [`Gate::judge`], but `test` maps a scenario to its name in the file of muted failures,
    /// as [`Choice::test_name`] does.
    pub fn judge_tests(&self, runs: &mut [RunSummary], test: impl Fn(&str) -> String) -> Verdict {
        let reasons = self.mutes.reasons();
        let file = shown(&self.mutes.file);
        self.demands.enforce(runs, |scenario| {
            let line = failure_name(UNTESTED, &test(scenario));
            let how = format!("`--accept untested={scenario}`, or the line `{line}` in {file}");
            (!reasons.contains_key(&line)).then(|| format!(" To allow this, add {how}."))
        });
        runs.iter().map(|run| run.verdict).max().unwrap_or(Verdict::Skipped)
    }

    /// Changes the verdict of a command's only run to undecided if it does not meet the demands.
    pub fn judge_one(&self, record: &mut RunRecord, choice: &Choice) {
        let mut run = RunSummary::of(record);
        self.judge(std::slice::from_mut(&mut run), choice);
        if run.overruled.is_some() {
            record.verdict = run.verdict;
            record.reason = run.explanation;
        }
    }
}
