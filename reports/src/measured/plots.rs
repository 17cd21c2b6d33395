//! Plots of latency: by percentile, against throughput, and over time.

use detsim_measure::benchmark::{Run, Subject, Unit};
use detsim_measure::statistics::Estimate;
use detsim_measure::{Interval, Latencies, NEVER, WHOLE};
use detsim_record::words::measured;
use maud::{Html, html};

use super::show;
use crate::render::plot::{COLOURS, Line, Plot, Point};
use crate::render::scale::Scale;

/// The number of straight segments in a percentile curve.
const CURVE_SEGMENTS: u32 = 160;

/// The percentile axis ends at p99.99, or earlier if there are too few requests for that.
const NINES_MAX: f64 = 4.0;
/// The label of a fault is cut to this many characters, to leave room for its neighbours.
const LABEL_CHARS_MAX: usize = 40;

/// A point of a curve, before the latency axis is known.
struct Sample {
    /// The position on the x axis, from 0 to 1.
    x: f64,
    /// The latency in nanoseconds, or [`NEVER`].
    latency: u64,
    tooltip: String,
}

/// A line's name and its points.
type Curve = (String, Vec<Sample>);

/// Draws curves over a logarithmic latency axis. Requests that were never answered are drawn at the
/// top. `plot` supplies the label, the x axis and the events; this function replaces its lines and
/// its y axis. Returns empty markup if no curve has a finite latency above zero.
fn draw(plot: Plot<'_>, curves: Vec<Curve>) -> Html {
    let latencies = curves.iter().flat_map(|(_, points)| points).map(|point| point.latency);
    // A logarithmic axis has no place for zero, which is drawn at the bottom.
    let answered = latencies.clone().filter(|latency| (1..NEVER).contains(latency));
    let Some((least, most)) = answered.clone().min().zip(answered.max()) else {
        return Html::default();
    };
    let scale = Scale::up_to_mark(least, most);
    let has_unanswered = latencies.max() == Some(NEVER);
    // Heights are fractions of the axis. The labels of faults need a line of text at the top, and a
    // gap sets `never` apart from the real latencies.
    let top = if plot.events.is_empty() { 1.0 } else { 0.92 };
    let answered_top = if has_unanswered { top - 0.1 } else { top };
    let height =
        |latency: u64| if latency == NEVER { top } else { answered_top * scale.position(latency) };
    let marks = has_unanswered.then_some(NEVER).into_iter().chain(scale.marks());
    let label = |latency| if latency == NEVER { "never".to_owned() } else { measured(latency) };
    let y_labels = marks.map(|latency| (height(latency), label(latency))).collect();
    let line = |(name, points): Curve| {
        let point = |sample: Sample| Point {
            x: sample.x,
            y: height(sample.latency),
            tooltip: sample.tooltip,
        };
        Line { name, points: points.into_iter().map(point).collect() }
    };
    Plot { y_labels, lines: curves.into_iter().map(line).collect(), ..plot }.svg()
}

/// Chooses round tick values from 0 to `most`, with at most ten steps. Returns each label with its
/// position, from 0 to 1.
fn linear_labels(most: f64, show: impl Fn(f64) -> String) -> Vec<(f64, String)> {
    // `most` is between 4 and 40 times this power of ten.
    let decade = 10_f64.powf((most / 4.0).log10().floor());
    let step = match most / decade {
        ..=10.0 => decade,
        ..=20.0 => 2.0 * decade,
        _ => 5.0 * decade,
    };
    (0..=10)
        .map(|tick| f64::from(tick) * step)
        .filter(|value| *value <= most)
        .map(|value| (value / most, show(value)))
        .collect()
}

/// Plots latency by percentile. As in HdrHistogram's plots, p90, p99 and p99.9 are evenly spaced.
pub fn percentiles(all: &[(String, &Latencies)]) -> Html {
    let requests = all.iter().map(|(_, latencies)| latencies.len()).max().unwrap_or(0);
    // The length of the axis, in nines of the last percentile: 2 for p99, and 3 for p99.9.
    let nines = (requests.max(10) as f64).log10().ceil().min(NINES_MAX);
    let curve = |(name, latencies): &(String, &Latencies)| {
        let point = |step: u32| {
            let x = f64::from(step) / f64::from(CURVE_SEGMENTS);
            let percentile = f64::from(WHOLE) * (1.0 - 10_f64.powf(-x * nines));
            Some(Sample {
                x,
                latency: latencies.at(percentile.round() as u32)?,
                tooltip: String::new(),
            })
        };
        (name.clone(), (0..=CURVE_SEGMENTS).filter_map(point).collect())
    };
    // A label's position is the number of its nines, as a fraction of the axis.
    let labels = [0.0, 50.0, 90.0, 99.0, 99.9, 99.99].map(|percentile: f64| {
        ((2.0 - (100.0 - percentile).log10()) / nines, format!("p{percentile}"))
    });
    // Rounding can put the last label slightly beyond the end of the axis.
    let x_labels = labels.into_iter().filter(|(position, _)| *position < 1.001).collect();
    draw(
        Plot { label: "latency by percentile", x_labels, ..Plot::default() },
        all.iter().map(curve).collect(),
    )
}

/// Plots percentile curves for writes, gets and watches, with one line for each subject.
pub fn of_requests(subjects: &[Subject], name: fn(&Subject) -> String) -> Html {
    let kinds = [
        ("write", "Writes"),
        ("get", "Linearizable gets"),
        ("watch", "Watch events, from the start of the write"),
    ];
    let of_kind = |kind| {
        Vec::from_iter(
            subjects
                .iter()
                .filter_map(|subject| Some((name(subject), &subject.requests_of(kind)?.latencies))),
        )
    };
    html! { section {
        h2 { "Latency by percentile" }
        p.rest { "Each curve pools the requests of all seeds. The latency axis is logarithmic." }
        @for (curves, heading) in kinds.map(|(kind, title)| (of_kind(kind), title)) {
            @if !curves.is_empty() { h3 { (heading) } (percentiles(&curves)) }
        }
    } }
}

/// The steps of a subject's ramp, each with the medians over the seeds. A constant load counts as a
/// single step. The steps are plotted by their rate, so their time `at` is left at 0.
fn steps(subject: &Subject) -> Vec<Interval> {
    let count = subject.runs.iter().map(|run| run.ramp.len()).min().unwrap_or(0);
    if count == 0 {
        return Vec::from_iter(subject.requests_of("all").and_then(|all| Interval::of(0, all)));
    }
    let median_step = |index: usize| {
        let median = |field: fn(&Interval) -> f64| {
            Estimate::of(&Vec::from_iter(subject.runs.iter().map(|run| field(&run.ramp[index]))))
                .expect("a subject with a ramp has a run")
                .median
        };
        Interval {
            at: 0,
            offered: median(|step| step.offered),
            achieved: median(|step| step.achieved),
            p50: median(|step| step.p50 as f64) as u64,
            p99: median(|step| step.p99 as f64) as u64,
        }
    };
    (0..count).map(median_step).collect()
}

/// Plots the p50 and p99 latency of all requests against the offered rate. Returns empty markup if
/// all steps have nearly the same rate.
pub fn against_throughput(subjects: &[Subject]) -> Html {
    let all = Vec::from_iter(subjects.iter().map(steps));
    // The axis extends 5% beyond the highest rate. Rates that all lie in its last sixth would only
    // make a cluster of dots.
    let axis_end = 1.05 * all.iter().flatten().map(|step| step.offered).fold(1.0, f64::max);
    if all.iter().flatten().all(|step| 1.2 * step.offered > axis_end) {
        return Html::default();
    }
    let plot = |latency: fn(&Interval) -> u64| {
        let point = |step: &Interval| {
            let [offered, achieved] =
                [step.offered, step.achieved].map(|rate| show(Unit::Rate, rate));
            let latency = latency(step);
            let tooltip = format!("{achieved} of {offered}: {}", measured(latency));
            Sample { x: step.offered / axis_end, latency, tooltip }
        };
        let curves = subjects
            .iter()
            .zip(&all)
            .map(|(subject, steps)| (subject.title(), steps.iter().map(point).collect()));
        let x_labels = linear_labels(axis_end, |rate| show(Unit::Rate, rate));
        draw(
            Plot { label: "latency against throughput", x_labels, ..Plot::default() },
            curves.collect(),
        )
    };
    let plots = [("p50", plot(|step| step.p50)), ("p99", plot(|step| step.p99))];
    html! {
        section {
            h2 { "Latency against throughput" }
            @for (heading, plot) in plots {
                @if !crate::render::html::is_empty(&plot) { h3 { (heading) ", by the offered rate" } (plot) }
            }
        }
    }
}

/// Plots the p99 latency of each seed over time, and marks the faults. Time starts at the end of
/// the warm-up.
pub fn over_time(subject: &Subject) -> Html {
    let ends = subject.runs.iter().filter_map(|run| Some(run.timeline.last()?.at - run.begins));
    // The axis extends 1% beyond the last point.
    let axis_end = 1.01 * ends.max().unwrap_or(1) as f64;
    let x = |run: &Run, at: u64| at.saturating_sub(run.begins) as f64 / axis_end;
    let curve = |(index, run): (usize, &Run)| {
        // The legend cannot tell more seeds apart than there are colours.
        let name = if index < COLOURS { format!("seed {}", run.seed) } else { String::new() };
        let points = run.timeline.iter().map(|interval| Sample {
            x: x(run, interval.at),
            latency: interval.p99,
            tooltip: String::new(),
        });
        (name, points.collect())
    };
    let events = subject.runs.iter().flat_map(|run| {
        run.marks
            .iter()
            .map(|mark| (x(run, mark.at), mark.what.chars().take(LABEL_CHARS_MAX).collect()))
    });
    let x_labels = linear_labels(axis_end, |nanos| measured(nanos as u64));
    let plot =
        Plot { label: "latency over time", x_labels, events: events.collect(), ..Plot::default() };
    draw(plot, subject.runs.iter().enumerate().map(curve).collect())
}
