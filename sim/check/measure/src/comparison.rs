//! Compares the figures of two subjects of a benchmark, or of one subject and its stored baseline,
//! and decides whether there is a regression.

use std::collections::BTreeSet;

use detsim_record::Verdict;

use crate::benchmark::{COMPARED, Change, Figure, Subject, by_zone, compare};
use crate::statistics::Difference;

/// A comparison of the figures of subject B with those of subject A.
#[derive(Clone, Debug, Default)]
pub struct Comparison {
    /// The titles of A and B.
    pub titles: [String; 2],
    /// How each figure differs.
    pub changes: Vec<Change>,
    /// If A is a stored baseline, the fraction by which B's medians may be worse without counting
    /// as a regression.
    pub tolerance: Option<f64>,
    /// The names of the figures, and of the leader's zones, that the baseline has and B lacks.
    pub missing: Vec<String>,
    /// If A is a baseline, the changes for each zone in which the leader was placed, each with
    /// its name. The overall medians could hide a regression that affects only one zone.
    in_zones: Vec<(String, Change)>,
}

impl Comparison {
    /// Compares two subjects of one command.
    pub fn of(a: &Subject, b: &Subject) -> Comparison {
        Comparison {
            titles: [a.title(), b.title()],
            changes: compare(&a.runs, &b.runs),
            ..Comparison::default()
        }
    }

    /// Compares a subject with a stored baseline. `tolerance` is the fraction by which a median may
    /// get worse.
    pub fn with_baseline(baseline: &Subject, current: &Subject, tolerance: f64) -> Comparison {
        let titles = [format!("{} (baseline)", baseline.title()), current.title()];
        let is_missing = |figure: &&Figure| {
            current.estimate(figure.key).is_none() && baseline.estimate(figure.key).is_some()
        };
        let figures = COMPARED.iter().filter(is_missing).map(|figure| figure.name.to_owned());
        let missing = figures.chain(missing_zones(baseline, current)).collect();
        Comparison {
            titles,
            changes: compare(&baseline.runs, &current.runs),
            tolerance: Some(tolerance),
            missing,
            in_zones: changes_in_zones(baseline, current),
        }
    }

    /// The names of the figures whose overall change is selected.
    pub fn names(&self, is_selected: impl Fn(&Change) -> bool) -> Vec<String> {
        self.changes
            .iter()
            .filter(|change| is_selected(change))
            .map(|change| change.figure.name.to_owned())
            .collect()
    }

    /// Like [`Self::names`], but for the changes in single zones. Each name includes its zone.
    fn names_in_zones(&self, is_selected: impl Fn(&Change) -> bool) -> Vec<String> {
        self.in_zones
            .iter()
            .filter(|(_, change)| is_selected(change))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// The figures that are worse than in the baseline by more than the tolerance. Single zones are
    /// named only if the overall medians show no regression.
    pub fn regressions(&self) -> Vec<String> {
        let Some(tolerance) = self.tolerance else { return Vec::new() };
        let is_regression = |change: &Change| change.is_regression(tolerance);
        let overall = self.names(is_regression);
        if overall.is_empty() { self.names_in_zones(is_regression) } else { overall }
    }

    /// The figures that look like a regression in one zone, but have too few runs there to prove
    /// it. They matter only if no regression is proven.
    pub fn possible_regressions(&self) -> Vec<String> {
        match self.tolerance {
            Some(tolerance) if self.regressions().is_empty() => self.names_in_zones(|change| {
                change.difference == Difference::TooFewSamples
                    && change.is_worse_throughout(tolerance)
            }),
            _ => Vec::new(),
        }
    }

    /// Whether no figure has enough runs for a test. This also holds if A and B share no figure.
    pub fn has_too_few_runs(&self) -> bool {
        self.changes.iter().all(|change| change.difference == Difference::TooFewSamples)
    }

    /// The verdict of a comparison with a baseline, or `None` if there is no objection. If the runs
    /// are too few to reveal any regression, the verdict is undecided, so that the benchmark does
    /// not pass by default. It is also undecided if B lacks a figure or a zone of the baseline, or
    /// if a regression in one zone is possible but not proven.
    pub fn verdict(&self) -> Option<Verdict> {
        let cannot_compare = self.tolerance.is_some() && self.has_too_few_runs();
        if !self.regressions().is_empty() {
            Some(Verdict::Unmet)
        } else if cannot_compare
            || !self.missing.is_empty()
            || !self.possible_regressions().is_empty()
        {
            Some(Verdict::Undecided)
        } else {
            None
        }
    }
}

/// Names the zones that held the leader in a run of `baseline`, but in no run of `current`. A
/// regression in such a zone would go unnoticed.
fn missing_zones(baseline: &Subject, current: &Subject) -> Vec<String> {
    let [before, after] = [baseline, current].map(|subject| {
        BTreeSet::from_iter(subject.runs.iter().filter_map(|run| run.leader_zone.clone()))
    });
    before.difference(&after).map(|zone| format!("the leader in {zone}")).collect()
}

/// Compares the runs that had the leader in the same zone, and names each change. The result is
/// empty if `current` has only one zone, because no other zone can then hide a regression in its
/// overall medians. A zone that only one of the subjects has is not compared: see
/// [`missing_zones`].
fn changes_in_zones(baseline: &Subject, current: &Subject) -> Vec<(String, Change)> {
    let current_zones = by_zone(&current.runs);
    let mut changes = Vec::new();
    for (zone, before) in by_zone(&baseline.runs) {
        if current_zones.len() > 1
            && let Some(after) = current_zones.get(zone)
        {
            for change in compare(&before, after) {
                changes.push((format!("{} with the leader in {zone}", change.figure.name), change));
            }
        }
    }
    changes
}
