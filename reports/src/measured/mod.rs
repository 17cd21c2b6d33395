//! The reports of the commands that measure: `bench` and `bench process`.

mod answer;
pub mod bench;
mod causes;
mod comparison;
pub mod headroom;
mod layout;
mod plots;
mod scraped;
pub mod servers;
pub mod sizing;

use detsim_measure::benchmark::Unit;
use detsim_measure::statistics::Estimate;
use detsim_record::words::measured;

const STYLE: &str = concat!(
    include_str!("../render/base.css"),
    include_str!("../render/verdict.css"),
    include_str!("../render/measured.css")
);

/// Rounds to two significant digits, because the simulation's predictions are no more accurate.
fn rounded(value: f64) -> f64 {
    format!("{value:.1e}").parse().expect("every formatted float parses, even `inf`")
}

/// The largest of some samples, none of which is negative. It is 0 if there are no samples.
fn largest(samples: &[f64]) -> f64 {
    samples.iter().copied().fold(0.0, f64::max)
}

/// Formats a figure with its unit, rounded to two significant digits. An infinite time is a request
/// without an answer, and an infinite rate is a saturation point that the ramp did not reach.
pub(crate) fn show(unit: Unit, value: f64) -> String {
    let value = rounded(value);
    match unit {
        Unit::Time => measured(value as u64),
        Unit::Rate if value.is_infinite() => "above the ramp".to_owned(),
        Unit::Rate => format!("{value}/s"),
        Unit::Share => format!("{value}%"),
    }
}

/// Formats a confidence interval, as in `1ms to 2ms`.
fn interval(estimate: &Estimate, show: &dyn Fn(f64) -> String) -> String {
    let (low, high) = estimate.interval;
    format!("{} to {}", show(low), show(high))
}
