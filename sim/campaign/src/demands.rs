//! Keeps a command from passing when it tested nothing. A scenario that was always skipped or
//! checked nothing is reported as undecided, unless it is exempt. With `--fail-on caveats`, so is
//! each run that was skipped, hit an accepted defect or has a remark.

use std::borrow::Cow;
use std::collections::BTreeSet;

use detsim::language::did_you_mean;
use detsim_record::{RunRecord, Verdict};
use detsim_results::nights::failure_name;
use detsim_results::run_summary::RunSummary;
use serde::{Deserialize, Serialize};

use crate::Usage;
use crate::criteria::muted::Mutes;
use crate::criteria::{CAVEATS, Criteria, REMARKS, UNTESTED};
use crate::library::Loaded;
use crate::paths::{shown, tidy_path};
use crate::worlds::Choice;

/// The signature of runs which only `--fail-on caveats` objects to. Files of muted failures
/// have it, so it keeps the name that the option had in version 0.2.0.
const STRICT: &str = "strict";
/// That of runs which only `--fail-on remarks` objects to.
const REMARK: &str = "remark";

/// The demands on the runs of some scenarios. By default, each must test something.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demands {
    is_strict: bool,
    #[serde(default)]
    fails_on_remarks: bool,
    /// The scenarios that need not test anything.
    excused: BTreeSet<String>,
    /// The options that took effect while each run was judged, such as `--fail-on findings`.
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
        if let Some(name) = criteria.given(UNTESTED).find(|it| !names.contains(&tidy_path(it))) {
            let meant = did_you_mean(name, names.iter().map(String::as_str));
            return Err(Usage(format!("--accept untested=: `{name}` is not among the selected scenarios{meant}")));
        }
        Ok(Demands {
            is_strict: criteria.fails_on(CAVEATS),
            fails_on_remarks: criteria.fails_on(REMARKS),
            excused: criteria.accepted(UNTESTED).map(tidy_path).collect(),
            judged_with: criteria
                .of_one_run()
                .map(|(flag, word)| format!("{flag} {word}"))
                .collect(),
        })
    }

    /// What the criteria demand of the scenarios that the words in `sought` have `selected`. The
    /// shipped scenarios are written for several worlds, so only those that are sought by name must
    /// test something.
    ///
    /// # Errors
    ///
    /// As [`Demands::new`].
    pub fn on(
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

    /// Checks that the options of a later command can be added.
    ///
    /// # Errors
    ///
    /// If it would have judged a run differently. The records of passed runs are gone by then.
    pub fn admit(&self, other: &Demands) -> Result<(), Usage> {
        if let Some(option) = other.judged_with.difference(&self.judged_with).next() {
            return Err(Usage(format!(
                "the shards ran without `{option}`, and it cannot be applied to their results \
                 afterwards. Run the shards again with that option, or merge without it"
            )));
        }
        Ok(())
    }

    /// Adds the options of another command on the same runs.
    pub fn add(&mut self, other: Demands) {
        self.judged_with.retain(|option| other.judged_with.contains(option));
        self.is_strict |= other.is_strict;
        self.fails_on_remarks |= other.fails_on_remarks;
        self.excused.extend(other.excused);
    }

    /// Makes the runs undecided that fall short. `advice` says how to allow that a scenario
    /// tests nothing, or `None` if that has been done.
    pub fn enforce(&self, runs: &mut [RunSummary], advice: impl Fn(&str) -> Option<String>) {
        let is_empty = |run: &RunSummary| run.was_skipped() || run.is_vacuous && !run.has_failed();
        let tested = runs.iter().filter(|run| !is_empty(run)).map(|run| &run.scenario);
        let tested: BTreeSet<String> = BTreeSet::from_iter(tested).into_iter().cloned().collect();
        let has_any_run = runs.iter().any(|run| !run.was_skipped());
        for run in runs.iter_mut().filter(|run| !run.has_failed()) {
            let Some(what) = shortfall(run) else { continue };
            if self.is_strict {
                overrule(run, STRICT, format!("{what}. That does not satisfy --fail-on caveats."));
                run.command.extend((!run.command.is_empty()).then_some(" --fail-on caveats"));
            } else if self.fails_on_remarks && !run.remarks.is_empty() {
                let remarks = run.remarks.join("; ");
                overrule(run, REMARK, format!("Nothing failed, but {remarks}."));
                run.command.extend((!run.command.is_empty()).then_some(" --fail-on remarks"));
            } else if !has_any_run {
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

/// Why a run that has not failed is less than a plain pass.
fn shortfall(run: &RunSummary) -> Option<String> {
    let defects = || Vec::from_iter(run.defects.iter().map(|it| it.name.as_str())).join(", ");
    Some(match run.verdict {
        Verdict::Skipped => format!("The run was skipped: {}", run.explanation),
        Verdict::Accepted => format!("The run hit an accepted known bug of etcd: {}", defects()),
        _ if !run.remarks.is_empty() => format!("Nothing failed, but {}", run.remarks.join("; ")),
        _ if run.is_vacuous => "The run checked nothing".to_owned(),
        _ => return None,
    })
}

fn overrule(run: &mut RunSummary, signature: &str, explanation: String) {
    run.overruled = Some(std::mem::replace(&mut run.verdict, Verdict::Undecided));
    (run.signature, run.explanation) = (signature.to_owned(), explanation);
}

/// Demands with the muted failures: what stands between runs and their command's exit code.
#[derive(Debug, Default)]
pub struct Gate {
    demands: Demands,
    known: Mutes,
}

impl Gate {
    /// The gate of these demands, with the muted failures of the criteria.
    pub fn new(demands: Demands, criteria: &Criteria) -> Gate {
        Gate { demands, known: criteria.known.clone() }
    }

    /// The gate of a job that runs one named scenario, or none.
    ///
    /// # Errors
    ///
    /// As [`Demands::new`].
    pub fn of(criteria: &Criteria, scenario: Option<&Loaded>) -> Result<Gate, Usage> {
        Ok(Gate::new(Demands::new(criteria, scenario.map(|scenario| &scenario.name))?, criteria))
    }

    /// A run with the verdict that `--fail-on` gives it. Unlike the other demands, that option
    /// need not wait for the other runs.
    pub fn as_demanded<'a>(&self, record: &'a RunRecord, choice: &Choice) -> Cow<'a, RunRecord> {
        let has_remarks = !record.remarks.is_empty();
        let is_plain_pass = record.verdict == Verdict::Passed && !has_remarks;
        let mut record = Cow::Borrowed(record);
        if self.demands.is_strict && !is_plain_pass || self.demands.fails_on_remarks && has_remarks
        {
            self.judge_one(record.to_mut(), choice);
        }
        record
    }

    /// Makes the runs undecided that fall short, and returns the worst verdict.
    pub fn judge(&self, runs: &mut [RunSummary], choice: &Choice) -> Verdict {
        self.judge_tests(runs, |scenario| choice.test(scenario))
    }

    /// The same, given what [`Choice::test`] said.
    pub fn judge_tests(&self, runs: &mut [RunSummary], test: impl Fn(&str) -> String) -> Verdict {
        let reasons = self.known.reasons();
        let file = shown(&self.known.file);
        self.demands.enforce(runs, |scenario| {
            let line = failure_name(UNTESTED, &test(scenario));
            let how = format!("`--accept untested={scenario}`, or the line `{line}` in {file}");
            (!reasons.contains_key(&line)).then(|| format!(" To allow this, add {how}."))
        });
        runs.iter().map(|run| run.verdict).max().unwrap_or(Verdict::Skipped)
    }

    /// Makes a command's only run undecided if it falls short.
    pub fn judge_one(&self, record: &mut RunRecord, choice: &Choice) {
        let mut run = RunSummary::of(record);
        self.judge(std::slice::from_mut(&mut run), choice);
        if run.overruled.is_some() {
            (record.verdict, record.reason) = (run.verdict, run.explanation);
        }
    }
}
