//! The reports of the commands that measure: `bench` and `bench process`.

mod answer;
pub mod bench;
mod causes;
mod layout;
mod plots;
mod recovery;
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
    format!("{value:.1e}").parse().unwrap_or(value)
}

/// Formats a figure with its unit, rounded to two significant digits.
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
    format!("{} to {}", show(estimate.interval.0), show(estimate.interval.1))
}
