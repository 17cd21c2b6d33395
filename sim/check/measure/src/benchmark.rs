//! The results of `detsim bench`: the runs of each server or setting, and how those compare.

use std::collections::BTreeMap;

use detsim_record::{Outage, PerformanceResult};
use serde::{Deserialize, Serialize};

use crate::alerts::Fired;
use crate::resources::{PARTS, Resource, Utilization};
use crate::saturation::Saturation;
use crate::scrapes::Scraped;
use crate::statistics::{self, Difference, Estimate};
use crate::{Interval, Measurement, NEVER, Requests, WHOLE};

/// The unit of a figure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Nanoseconds; infinite for a request that was not served. Less is better.
    Time,
    /// Requests per second. More is better.
    Rate,
    /// Percent. Less is better.
    Share,
}

/// A measurement that has one value per run, such as the p99 latency of writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Figure {
    /// The figure's name in JSON and CSV.
    pub key: &'static str,
    /// The figure's name in tables.
    pub name: &'static str,
    /// The figure's unit.
    pub unit: Unit,
}

/// The key of the saturation point.
pub const SATURATION: &str = "saturation_per_s";

/// The key of the bytes per second that the busiest disk wrote.
pub const DISK_BYTES: &str = "disk.bytes_per_s";

/// The key of the syncs per second of the busiest disk.
pub const DISK_SYNCS: &str = "disk.syncs_per_s";

/// The latency figures of each kind of request, with their percentiles in hundredths of a percent.
const PERCENTILES: [(&str, u32); 4] =
    [("p50_ns", 5_000), ("p99_ns", 9_900), ("p999_ns", 9_990), ("max_ns", WHOLE)];

/// The figures that get confidence intervals and are compared. Keep this list short: the correction
/// for multiple tests makes each added figure weaken the others.
pub const COMPARED: [Figure; 10] = {
    const fn figure(key: &'static str, name: &'static str, unit: Unit) -> Figure {
        Figure { key, name, unit }
    }
    [
        figure("write.p50_ns", "write p50", Unit::Time),
        figure("write.p99_ns", "write p99", Unit::Time),
        figure("get.p50_ns", "get p50", Unit::Time),
        figure("get.p99_ns", "get p99", Unit::Time),
        figure("serializable-get.p99_ns", "serializable-get p99", Unit::Time),
        figure("watch.p99_ns", "watch p99", Unit::Time),
        figure("all.achieved_per_s", "achieved", Unit::Rate),
        figure("all.errors_percent", "errors", Unit::Share),
        figure("outage_ns", "longest outage", Unit::Time),
        figure(SATURATION, "saturation", Unit::Rate),
    ]
};

/// A fault, for a plot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The time at which the fault began or ended, in nanoseconds since the run began.
    pub at: u64,
    /// The description of the nemesis event.
    pub what: String,
}

/// The measurements of one seed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Run {
    /// The seed.
    pub seed: u64,
    /// The figures, by keys such as `put.p99_ns`. `None` means that a request was not served, or
    /// that an outage of that kind of request never ended. The cluster's own `outage_ns` is always
    /// a number: see `is_outage_open`. The saturation point is `None` if it is above the ramp, and
    /// 0 if it is below.
    pub figures: BTreeMap<String, Option<f64>>,
    /// The zone in which the leader was placed, if the benchmark chose one.
    pub leader_zone: Option<String>,
    /// The saturation point, as confirmed by constant loads after the ramp.
    #[serde(skip)]
    pub saturation: Option<Saturation>,
    /// Whether the backlog at that point grew so slowly that a longer trial may see it level off.
    #[serde(skip)]
    pub may_level_off: bool,
    /// How busy the simulated hardware was. If there is a saturation point, this was measured at
    /// that rate.
    #[serde(skip)]
    pub utilizations: Option<Vec<Utilization>>,
    /// The results of the scenario's performance expectations.
    #[serde(rename = "budgets")]
    pub performance: Vec<PerformanceResult>,
    /// The error that clients got most often, or `None` if errors were rare.
    pub usual_error: Option<String>,
    /// The alerts that the run would have raised, or `None` if no metrics could be scraped.
    pub alerts: Option<Vec<Fired>>,
    /// Whether Prometheus' `promtool` evaluated the alerts. Only a stored baseline can say so.
    #[serde(default)]
    pub is_by_promtool: bool,
    /// The run's longest outage, if it lasted at least [`Outage::NOTABLE`] and the run was
    /// disturbed, as [`Measurement::is_disturbed`] defines that.
    #[serde(skip)]
    pub outage: Option<Outage>,
    /// Whether an outage went on until the run ended.
    pub is_outage_open: bool,
    /// When the measured period began, in nanoseconds since the run began.
    #[serde(skip)]
    pub begins: u64,
    /// See [`Measurement::timeline`].
    #[serde(skip)]
    pub timeline: Vec<Interval>,
    /// See [`Measurement::ramp`].
    #[serde(skip)]
    pub ramp: Vec<Interval>,
    /// The run's faults, for the plot of latency over time.
    #[serde(skip)]
    pub marks: Vec<Mark>,
}

impl Run {
    /// The figures of a run, without performance expectations, alerts and faults.
    pub fn of(seed: u64, measurement: &Measurement) -> Run {
        let mut figures = BTreeMap::new();
        for (kind, requests) in &measurement.requests {
            add_request_figures(&mut figures, kind, requests);
        }
        // An outage that is not notable has the figure 0, so that it stays comparable between runs.
        let is_notable =
            |outage: &Outage| measurement.is_disturbed && outage.lasts >= Outage::NOTABLE;
        let notable_ns =
            |outage| if is_notable(&outage) { outage.lasts.as_nanos() as f64 } else { 0.0 };
        for (kind, summary) in &measurement.outages {
            let ended_ns = (!summary.has_open).then(|| notable_ns(summary.longest));
            figures.insert(format!("{kind}.outage_ns"), ended_ns);
        }
        let longest = measurement.outage.map(|summary| summary.longest);
        if let Some(outage) = longest {
            figures.insert("outage_ns".to_owned(), Some(notable_ns(outage)));
        }
        for (name, nanos) in PARTS.iter().zip(measurement.latency_parts.into_iter().flatten()) {
            figures.insert(format!("write.{name}_ns"), Some(nanos as f64));
        }
        if let Some(disk) = measurement.busiest_disk {
            figures.insert(DISK_BYTES.to_owned(), Some(disk.bytes_per_s));
            figures.insert(DISK_SYNCS.to_owned(), Some(disk.syncs_per_s));
        }
        Run {
            seed,
            figures,
            outage: longest.filter(is_notable),
            is_outage_open: measurement.outage.is_some_and(|summary| summary.has_open),
            utilizations: measurement.utilizations.clone(),
            begins: measurement.begins,
            timeline: measurement.timeline.clone(),
            ramp: measurement.ramp.clone(),
            ..Run::default()
        }
    }

    /// Records the run's saturation point. Its figure is the lowest rate that overloaded the
    /// cluster. Points outside the searched range rank below or above all others, as 0 or infinity.
    pub fn set_saturation(&mut self, found: Saturation) {
        let figure = match found {
            Saturation::Below(_) => Some(0.0),
            Saturation::Between { overloading, .. } => Some(overloading as f64),
            Saturation::Above(_) => None,
        };
        self.figures.insert(SATURATION.to_owned(), figure);
        self.saturation = Some(found);
    }

    /// Whether the run had an outage, and no alert would have fired by its end. An outage that
    /// never ended is noticed by any alert, however late.
    pub fn has_silent_outage(&self) -> bool {
        let Some((outage, alerts)) = self.outage.zip(self.alerts.as_ref()) else { return false };
        !alerts
            .iter()
            .any(|fired| outage.is_open() || fired.at_seconds * 1_000_000_000 <= outage.until().0)
    }
}

/// Adds the latencies, rates and errors of one kind of request. At least one request must have been
/// due, or its missing percentiles would read as requests that were not served.
fn add_request_figures(
    figures: &mut BTreeMap<String, Option<f64>>,
    kind: &str,
    requests: &Requests,
) {
    for (name, percentile) in PERCENTILES {
        let served = requests.latencies.at(percentile).filter(|nanos| *nanos != NEVER);
        figures.insert(format!("{kind}.{name}"), served.map(|nanos| nanos as f64));
    }
    for (name, value) in [
        ("count", Some(requests.count() as f64)),
        ("mean_ns", requests.latencies.mean().map(|mean| mean as f64)),
        ("offered_per_s", requests.offered()),
        ("achieved_per_s", requests.achieved()),
        ("errors_percent", requests.errors().map(|hundredths| f64::from(hundredths) / 100.0)),
    ] {
        // An unknown figure is left out, because `None` stands for infinity.
        if value.is_some() {
            figures.insert(format!("{kind}.{name}"), value);
        }
    }
}

/// The subject of a benchmark: one scenario with one server and one setting, and all of its runs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Subject {
    /// The scenario's name.
    pub scenario: String,
    /// What was added to the scenario; empty if nothing was.
    pub variant: String,
    /// The server that was measured, such as `etcd 3.7.5`.
    pub server: String,
    /// The world's name.
    pub world: String,
    /// Whether the load is a closed loop, in which clients wait for responses and no rate is
    /// offered.
    #[serde(skip)]
    pub is_closed_loop: bool,
    /// The runs, sorted by seed.
    pub runs: Vec<Run>,
    /// The requests of all runs together, by the name of their kind.
    #[serde(skip)]
    pub requests: Vec<(&'static str, Requests)>,
    /// Caveats about these figures, in sentences.
    pub notes: Vec<String>,
    /// Why the figures are unreliable or incomplete, such as the explanation of the first failed
    /// run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The HTML report of one of the runs, relative to the output directory.
    #[serde(skip)]
    pub html_report: Option<String>,
    /// What the scrapes show from which the load was derived, if it was.
    #[serde(skip)]
    pub scraped: Option<Scraped>,
}

impl Subject {
    /// Names the scenario and its variant.
    pub fn name(&self) -> String {
        match &*self.variant {
            "" => self.scenario.clone(),
            variant => format!("{} with {variant}", self.scenario),
        }
    }

    /// Names the server and the world, as in `etcd 3.7.5 in the sandbox world`.
    pub fn source(&self) -> String {
        format!("{} in the {} world", self.server, self.world)
    }

    /// Names the scenario, its variant, the server and the world.
    pub fn title(&self) -> String {
        format!("{}: {}", self.name(), self.source())
    }

    /// Adds a note, unless the same note is already there.
    pub fn note(&mut self, note: String) {
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// The requests of a kind, such as `write`.
    pub fn requests_of(&self, kind: &str) -> Option<&Requests> {
        self.requests.iter().find(|(name, _)| *name == kind).map(|(_, requests)| requests)
    }

    /// The offered rate per second if the cluster did not keep up with it, and otherwise `None`.
    pub fn unsustained_rate(&self) -> Option<f64> {
        if self.is_closed_loop || !self.requests_of("all")?.falls_short() {
            return None;
        }
        self.median("all.offered_per_s")
    }

    /// Adds a run.
    pub fn add(&mut self, run: Run, requests: &[(&'static str, Requests)]) {
        for (kind, more) in requests {
            match self.requests.iter_mut().find(|(name, _)| name == kind) {
                Some((_, all)) => all.add(more),
                None => self.requests.push((kind, more.clone())),
            }
        }
        self.runs.insert(self.runs.partition_point(|earlier| earlier.seed < run.seed), run);
    }

    /// The [`samples`] of a figure in all runs.
    pub fn samples(&self, key: &str) -> Vec<f64> {
        samples(&self.runs, key)
    }

    /// The largest share of the time for which a kind of resource was busy; 0 if that was not
    /// measured.
    pub fn busy(&self, resource: Resource) -> f64 {
        let all = self.runs.iter().flat_map(|run| run.utilizations.iter().flatten());
        all.filter(|utilization| utilization.resource == resource)
            .map(|utilization| utilization.share)
            .fold(0.0, f64::max)
    }

    /// The median of a figure, with its interval.
    pub fn estimate(&self, key: &str) -> Option<Estimate> {
        Estimate::of(&self.samples(key))
    }

    /// The median of a figure over the runs. Every report shows this as the figure's value.
    pub fn median(&self, key: &str) -> Option<f64> {
        median(&self.runs, key)
    }
}

/// Groups runs by the zone of their leader. The zone is empty if the leader was not placed.
pub fn by_zone(runs: &[Run]) -> BTreeMap<&str, Vec<Run>> {
    let mut zones = BTreeMap::<_, Vec<_>>::new();
    for run in runs {
        zones.entry(run.leader_zone.as_deref().unwrap_or("")).or_default().push(run.clone());
    }
    zones
}

/// The value of a figure in each run that has it. A value of `None` becomes infinity.
pub fn samples(runs: &[Run], key: &str) -> Vec<f64> {
    let samples = runs.iter().filter_map(|run| run.figures.get(key));
    samples.map(|sample| sample.unwrap_or(f64::INFINITY)).collect()
}

/// The median of a figure over the runs that have it.
pub fn median(runs: &[Run], key: &str) -> Option<f64> {
    Some(Estimate::of(&samples(runs, key))?.median)
}

/// How one figure differs between A and B.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Change {
    /// The figure.
    pub figure: Figure,
    /// The figure's medians for A and for B.
    pub estimates: [Estimate; 2],
    /// Whether the difference is statistically significant, and its direction.
    pub difference: Difference,
}

impl Change {
    /// B's median as a multiple of A's; 1 if they are equal, even at zero or infinity.
    pub fn ratio(&self) -> f64 {
        let [a, b] = self.estimates.map(|estimate| estimate.median);
        if a == b { 1.0 } else { b / a }
    }

    /// Whether B is significantly worse than A.
    pub fn is_worse(&self) -> bool {
        match self.figure.unit {
            Unit::Rate => self.difference == Difference::Lower,
            Unit::Time | Unit::Share => self.difference == Difference::Higher,
        }
    }

    /// Whether B is significantly better than A.
    pub fn is_better(&self) -> bool {
        matches!(self.difference, Difference::Lower | Difference::Higher) && !self.is_worse()
    }

    /// Whether even the best end of B's interval is worse than the worst end of A's by more than
    /// the fraction `tolerance`.
    pub fn is_worse_throughout(&self, tolerance: f64) -> bool {
        let [(a_low, a_high), (b_low, b_high)] = self.estimates.map(|estimate| estimate.interval);
        match self.figure.unit {
            Unit::Rate => b_high < a_low * (1.0 - tolerance),
            Unit::Time | Unit::Share => b_low > a_high * (1.0 + tolerance),
        }
    }

    /// Whether B is significantly worse, and its median differs from A's by more than the fraction
    /// `tolerance`.
    pub fn is_regression(&self, tolerance: f64) -> bool {
        self.is_worse() && (self.ratio() - 1.0).abs() > tolerance
    }
}

/// Compares the figures that the runs of both A and B have, with one sample per seed. Figures that
/// are always zero, as errors usually are, are skipped so that they do not weaken the other tests.
pub fn compare(a: &[Run], b: &[Run]) -> Vec<Change> {
    let zones = [a, b].map(by_zone);
    let mut changes = Vec::new();
    let mut tested = Vec::new();
    for figure in COMPARED {
        let [a_samples, b_samples] = [a, b].map(|runs| samples(runs, figure.key));
        if let Some(of_a) = Estimate::of(&a_samples)
            && let Some(of_b) = Estimate::of(&b_samples)
            && a_samples.iter().chain(&b_samples).any(|sample| *sample != 0.0)
        {
            changes.push((figure, [of_a, of_b]));
            tested.push(aligned(&zones, figure.key));
        }
    }
    let change = |((figure, estimates), difference)| Change { figure, estimates, difference };
    changes.into_iter().zip(statistics::compare(&tested)).map(change).collect()
}

/// Returns the samples of a figure for A and B, each divided by the median of both subjects in its
/// leader's zone. The variation between zones would otherwise hide a difference between A and B
/// (Hodges and Lehmann, 1962: aligned ranks). If A and B have different zones, the samples are
/// returned unscaled.
fn aligned([a, b]: &[BTreeMap<&str, Vec<Run>>; 2], key: &str) -> [Vec<f64>; 2] {
    if !a.keys().eq(b.keys()) {
        return [a, b].map(|zones| zones.values().flat_map(|runs| samples(runs, key)).collect());
    }
    let mut all = [Vec::new(), Vec::new()];
    for (a_zone, b_zone) in a.values().zip(b.values()) {
        let in_zone = [samples(a_zone, key), samples(b_zone, key)];
        let median = Estimate::of(&in_zone.concat()).map(|both| both.median);
        // A median of zero or infinity cannot scale anything, so such a zone stays as it is.
        let scale = median.filter(|median| median.is_normal()).unwrap_or(1.0);
        for (scaled, samples) in all.iter_mut().zip(in_zone) {
            scaled.extend(samples.iter().map(|sample| sample / scale));
        }
    }
    all
}
