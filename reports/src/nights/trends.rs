//! Extracts time series of failures and measurements from the recent nightly runs.

use detsim_measure::benchmark::{COMPARED, Change, Figure, Run, Subject, Unit};
use detsim_outcomes::nights::{Measured, Night, verdict};
use detsim_record::Verdict;

use super::Report;
use crate::measured::show;

/// The maximum number of nightly runs that a trend shows.
const NIGHTS_MAX: usize = 60;

/// The trend of one performance figure of one test.
pub(super) struct Series {
    pub figure: Figure,
    /// The figure's median in each recent nightly run, or `None` where it was not measured.
    pub medians: Vec<Option<f64>>,
}

/// Converts a nightly measurement into a `Subject`, so that `benchmark` can evaluate its runs.
pub fn subject(measured: &Measured) -> Subject {
    let runs =
        measured.runs.iter().map(|figures| Run { figures: figures.clone(), ..Run::default() });
    Subject { runs: runs.collect(), ..Subject::default() }
}

/// Describes a change, as in `write p99 went from 5ms to 8ms`.
pub fn describe_change(change: &Change) -> String {
    let [then, now] = change.estimates.map(|estimate| show(change.figure.unit, estimate.median));
    format!("{} went from {then} to {now}", full_name(change.figure))
}

/// A figure's name outside a table, where `achieved` alone would be unclear.
pub(super) fn full_name(Figure { name, unit, .. }: Figure) -> String {
    if unit == Unit::Rate { format!("{name} rate") } else { name.to_owned() }
}

/// The verdict of a nightly run, as reports show it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Colour {
    Green,
    Red,
}

impl Colour {
    /// The colour of the last of these nightly runs.
    pub fn of(nights: &[Night]) -> Colour {
        if verdict(nights) == Verdict::Passed { Colour::Green } else { Colour::Red }
    }

    pub fn name(self) -> &'static str {
        match self {
            Colour::Green => "green",
            Colour::Red => "red",
        }
    }
}

/// The largest finite value of a series, or `floor` if that is larger.
pub(super) fn largest_finite(values: &[Option<f64>], floor: f64) -> f64 {
    values.iter().flatten().copied().filter(|value| value.is_finite()).fold(floor, f64::max)
}

impl<'a> Report<'a> {
    /// The number of failures in each recent nightly run.
    pub(super) fn failure_counts(&self) -> Vec<Option<f64>> {
        self.recent().iter().map(|night| Some(night.failures.len() as f64)).collect()
    }

    /// The nightly runs that trends show, oldest first.
    pub(super) fn recent(&self) -> &'a [Night] {
        &self.nights[self.nights.len().saturating_sub(NIGHTS_MAX)..]
    }

    /// The colour of each recent nightly run.
    pub(super) fn colours(&self) -> Vec<Colour> {
        let all = self.nights.len();
        (all - self.recent().len()..all).map(|last| Colour::of(&self.nights[..=last])).collect()
    }

    /// The trends of a measured test. Figures that are always zero, as errors usually are, are
    /// omitted.
    pub(super) fn series(&self, test: &str) -> Vec<Series> {
        let subjects =
            Vec::from_iter(self.recent().iter().map(|night| night.measured.get(test).map(subject)));
        let series = COMPARED.into_iter().map(|figure| {
            let median = |night: &Option<Subject>| night.as_ref()?.median(figure.key);
            Series { figure, medians: subjects.iter().map(median).collect() }
        });
        series
            .filter(|series| series.medians.iter().flatten().any(|median| *median > 0.0))
            .collect()
    }
}
