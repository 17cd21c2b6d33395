//! Fits the speed of the simulated processor to a real run of etcd's `benchmark` tool.

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::engine::{About, Case, Context, Usage};
use detsim::capability::Capability;
use detsim::measure::benchmark::{Run, Subject};
use detsim::run::measure::measurement;
use detsim_record::text::{self, bytes_max};
use detsim_record::words::and;

use super::cluster::ClusterOptions;
use super::load::{Load, Setup};
use super::variant;

/// A figure that both `benchmark` and a simulation give.
struct Figure {
    /// The text before it in the output of `benchmark`.
    label: &'static str,
    /// Its key in a [`Run`].
    key: &'static str,
    /// Its name in messages.
    name: &'static str,
    /// Converts it from the unit of `benchmark` to that of the key.
    factor: f64,
}

/// The figures that are compared. The speed is fitted to the first.
const FIGURES: [Figure; 3] = [
    Figure { label: "Requests/sec:", key: "all.achieved_per_s", name: "the rate", factor: 1.0 },
    Figure { label: "50% in", key: "all.p50_ns", name: "the median latency", factor: 1e9 },
    Figure { label: "99% in", key: "all.p99_ns", name: "the p99 latency", factor: 1e9 },
];

/// A fitted processor is at most this many times faster or slower than the default.
const COST_RATIO_MAX: f64 = 10.0;
/// If the time per request grows with a lower power of the cost than this, something else than the
/// processor limits the load, and a fit would be noise. The value is a chosen margin.
const SENSITIVITY_MIN: f64 = 0.25;
/// The second cost that is tried is at most the first of these bounds, or at least the second. That
/// keeps it far enough from the default of 1 to show what the processor changes.
const SECOND_COST_BELOW: f64 = 0.7;
const SECOND_COST_ABOVE: f64 = 1.4;
/// A simulated rate that is off by less than this fraction is not corrected further.
const CLOSE_ENOUGH: f64 = 0.03;

/// The speed of a core.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Processor {
    /// A percentage of the speed of an Intel Xeon at 2 GHz.
    Percent(NonZeroU32),
    /// The speed at which the simulation matches the output of etcd's `benchmark` in this file.
    Like(PathBuf),
}

impl Processor {
    /// The speed as a percentage. It fails for a speed that has not been fitted.
    pub(super) fn percent(&self) -> Result<NonZeroU32, Usage> {
        match self {
            Processor::Percent(percent) => Ok(*percent),
            Processor::Like(_) => Err(Usage(FIT_REQUIREMENTS.to_owned())),
        }
    }
}

const FIT_REQUIREMENTS: &str = "--cores: to fit the speed to the output of etcd's `benchmark`, \
    add `--server`, and describe the load of that benchmark, as with `--load \
    clients=100,reads=0%`. Otherwise give a speed, such as `150%`";

/// The result of a real benchmark, and the simulated speed that matches it best.
pub(super) struct Fit {
    /// The real values of [`FIGURES`], in the same order, so that the first is the rate.
    real: Vec<f64>,
    /// The fitted speed as a percentage, or `None` if the processor hardly affects that load.
    pub speed: Option<NonZeroU32>,
}

impl Fit {
    /// Reads the real benchmark's output, and fits the speed by simulating one second of its load
    /// at up to three speeds.
    ///
    /// # Errors
    ///
    /// If the file is not the output of one run without errors, the load is not a closed loop, the
    /// world does not simulate cores, or the simulated cluster serves no request.
    pub fn new(context: &Context, setup: &Setup, file: &Path) -> Result<Fit, Usage> {
        let real = read_benchmark(file).in_file(file).about("--cores")?;
        if !setup.load.as_ref().is_some_and(Load::is_closed_loop) {
            return Err(Usage(FIT_REQUIREMENTS.to_owned()));
        }
        context.monitor.note("fitting the speed of the processor");
        // A cost is the inverse of a speed. `time` is the simulated time per request, relative to
        // the real one. It is about linear in the cost, and the fit is where it equals 1.
        let time = |cost| simulated_rate(context, setup, cost).map(|rate| real[0] / rate);
        let default_time = time(1.0)?;
        // If the time were proportional to the cost, the fit would be at `1 / default_time`.
        let second_cost = plausible(if default_time > 1.0 {
            default_time.recip().min(SECOND_COST_BELOW)
        } else {
            default_time.recip().max(SECOND_COST_ABOVE)
        });
        let second_time = time(second_cost)?;
        // This is the exponent in `time = default_time * cost ^ sensitivity`. It is 1 if only the
        // processor limits the load, and 0 if the processor has no effect.
        let sensitivity = (second_time / default_time).ln() / second_cost.ln();
        if sensitivity < SENSITIVITY_MIN {
            return Ok(Fit { real, speed: None });
        }
        // Draws a straight line through the first simulation, at `(1, default_time)`, and another
        // one, at `(cost, time)`. Returns the cost at which that line has a time of 1.
        let solve = |cost: f64, time: f64| {
            plausible(1.0 + (1.0 - default_time) * (cost - 1.0) / (time - default_time))
        };
        // A slower server forms larger batches, so the relation is not quite linear. A third
        // simulation corrects the first estimate.
        let third_cost = solve(second_cost, second_time);
        let third_time = time(third_cost)?;
        let is_close = (third_time - 1.0).abs() < CLOSE_ENOUGH;
        let cost = if is_close { third_cost } else { solve(third_cost, third_time) };
        Ok(Fit { real, speed: Some(speed(cost)) })
    }

    /// Returns a sentence on the fitted speed, and one on how far the measurement is from the real
    /// benchmark.
    pub fn describe(&self, subject: &Subject) -> Vec<String> {
        let fitted = match self.speed {
            Some(percent) => format!(
                "The processor that fits your run of `benchmark` has a speed of {percent}%. Add \
                 `--cores {percent}%` to other loads whose values have a similar size."
            ),
            None => {
                "Your run of `benchmark` hardly depends on the processor, so no speed was fitted. \
                 Repeat it with more clients."
                    .to_owned()
            }
        };
        let errors =
            FIGURES.iter().zip(&self.real).filter_map(|(Figure { key, name, .. }, real)| {
                Some(format!("{:+.0}% in {name}", 100.0 * (subject.median(key)? / real - 1.0)))
            });
        vec![fitted, format!("The remaining error is {}.", and(errors.collect()))]
    }
}

/// Limits a cost to [`COST_RATIO_MAX`] in both directions.
fn plausible(cost: f64) -> f64 {
    cost.clamp(1.0 / COST_RATIO_MAX, COST_RATIO_MAX)
}

/// The speed, as a percentage, at which work takes `cost` times as long as at the default speed.
fn speed(cost: f64) -> NonZeroU32 {
    NonZeroU32::new((100.0 / cost).round() as u32).unwrap_or(NonZeroU32::MIN)
}

/// Simulates the load briefly with seed 1, and returns the requests per second. `cost` is the
/// inverse of the processor's speed. If the leader's zone matters, only the first zone is tried.
fn simulated_rate(context: &Context, setup: &Setup, cost: f64) -> Result<f64, Usage> {
    let mut load = setup.load.clone().unwrap_or_default();
    load.warm_up = Some(Duration::from_millis(300));
    let short = Setup {
        cluster: ClusterOptions {
            cpu: Some(Processor::Percent(speed(cost))),
            ..setup.cluster.clone()
        },
        load: Some(load),
        time: Some(Duration::from_secs(1)),
        ..setup.clone()
    };
    let scenario = &short.scenarios(0, context.registry)?[0].scenario;
    let choice = context.choose(scenario)?;
    if !choice.is_deterministic() || !choice.kind().has(Capability::Cores) {
        return Err(Usage(FIT_REQUIREMENTS.to_owned()));
    }
    let scenario = &variant::with_usual_disk(scenario, &choice)?;
    let record = Case { scenario, seed: 1, choice: &choice }.run();
    let figures = Run::of(1, &measurement(&record.history)).figures;
    let rate = figures.get(FIGURES[0].key).copied().flatten().filter(|rate| *rate > 0.0);
    rate.ok_or_else(|| {
        Usage(
            "--cores: cannot fit the speed, because the simulated cluster served no request"
                .to_owned(),
        )
    })
}

/// The values of [`FIGURES`] in the output of `benchmark`.
fn read_benchmark(file: &Path) -> Result<Vec<f64>, String> {
    let text = text::read(file, bytes_max::SETTINGS).map_err(|error| error.to_string())?;
    if text.contains("Error distribution") {
        return Err(
            "some requests of that benchmark failed, so it does not show the speed of the \
             processor; use a run without errors"
                .to_owned(),
        );
    }
    let figure = |Figure { label, factor, .. }: &Figure| {
        let values = text.lines().filter_map(|line| line.trim_start().strip_prefix(label));
        let value = match Vec::from_iter(values)[..] {
            [only] => only.split_whitespace().next().and_then(|number| number.parse::<f64>().ok()),
            _ => None,
        };
        let why =
            || format!("expected the output of one run of etcd's `benchmark`, with `{label}`");
        value.filter(|value| *value > 0.0).map(|value| value * factor).ok_or_else(why)
    };
    FIGURES.iter().map(figure).collect()
}
