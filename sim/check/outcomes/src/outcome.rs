//! The outcome of a run: its record and its summary, once the user's policy has been applied.

use std::collections::BTreeMap;

use detsim_record::diagnosis::Diagnosis;
use detsim_record::{Obligations, RunRecord, Unchecked};

use crate::command::Command;
use crate::policy::{Test, UserPolicy, Wording};
use crate::run_summary::RunSummary;

/// A run with the verdict that the user sees. Its fields are private, so that only the policy can
/// change that verdict.
#[derive(Debug)]
pub struct Outcome {
    record: RunRecord,
    summary: RunSummary,
    wording: Wording,
}

impl Outcome {
    /// Applies the policy to one of a job's runs. `replay` repeats the run, and gains the options
    /// with which it also repeats the verdict. The job's runs must still be
    /// [folded](UserPolicy::fold).
    pub fn of(
        record: RunRecord,
        replay: Command,
        policy: &UserPolicy,
        wording: Wording,
    ) -> Outcome {
        let summary = RunSummary { command: replay, ..RunSummary::of(&record) };
        Outcome { record, summary, wording }.changed(|run, wording| policy.apply(run, wording))
    }

    /// Folds a job that has only this run.
    #[must_use]
    pub fn alone(self, policy: &UserPolicy, test: Test) -> Outcome {
        self.changed(|run, wording| {
            policy.fold(std::slice::from_mut(run), |_| test.clone(), wording);
        })
    }

    /// Applies the policy to a replay that should have repeated a recorded run, but has this
    /// `difference` from it.
    #[must_use]
    pub fn differing(self, policy: &UserPolicy, difference: &str) -> Outcome {
        self.changed(|run, wording| policy.apply_to_differing(run, difference, wording))
    }

    /// Changes the summary, and gives the record the same verdict.
    fn changed(mut self, change: impl FnOnce(&mut RunSummary, Wording)) -> Outcome {
        change(&mut self.summary, self.wording);
        if self.summary.overruled.is_some() {
            self.record.verdict = self.summary.verdict;
            self.record.reason.clone_from(&self.summary.explanation);
        }
        self
    }

    /// The whole run.
    pub fn record(&self) -> &RunRecord {
        &self.record
    }

    /// The run without its history.
    pub fn summary(&self) -> &RunSummary {
        &self.summary
    }

    /// The whole run and its summary, for display.
    pub fn into_parts(self) -> (RunRecord, RunSummary) {
        (self.record, self.summary)
    }

    /// Frees the record.
    pub fn into_summary(self) -> RunSummary {
        self.summary
    }

    /// Notes the relative path of the run's HTML report.
    pub fn set_html_report(&mut self, path: String) {
        self.summary.html_report = Some(path);
    }

    /// Replaces the replay command of a failed run by one that names a saved file.
    ///
    /// # Panics
    ///
    /// If the policy has failed the run, because the new command would lack the policy's options.
    pub fn set_replay(&mut self, replay: Command) {
        assert!(self.summary.has_finding_or_doubt(), "the judge has failed the run");
        self.summary.command = replay;
    }

    /// What the summary leaves out, apart from the history.
    pub fn details(&self) -> Details {
        let obligations = self.record.obligations().into_iter();
        Details {
            sentence: Diagnosis::of(&self.record).map(|found| found.headline()),
            checked: self.record.checked.clone(),
            obligations: obligations.map(|(rule, counts)| (rule, counts.clone())).collect(),
            not_checked: self.record.not_checked.clone(),
        }
    }
}

/// What a run has and has not checked.
#[derive(Clone, Debug)]
pub struct Details {
    /// The failure in one sentence, if the run has a finding.
    pub sentence: Option<String>,
    /// What the checkers have checked, with counts.
    pub checked: Vec<String>,
    /// The obligations, by `checker/rule`.
    pub obligations: BTreeMap<String, Obligations>,
    /// What was not checked.
    pub not_checked: Vec<Unchecked>,
}
