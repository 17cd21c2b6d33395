//! The reports of the commands that measure: `bench` and `bench process`.

pub mod bench;
mod causes;
mod page;
mod plots;
mod recovery;
pub mod servers;
pub mod sizing;

use detsim_measure::benchmark::{Subject, Unit};
use detsim_measure::statistics::Estimate;
use detsim_record::words::measured;

const STYLE: &str =
    concat!(include_str!("../render/page.css"), include_str!("../render/measured.css"));

/// A figure with its unit.
pub(crate) fn show(unit: Unit, value: f64) -> String {
    match unit {
        Unit::Time => measured(value as u64),
        Unit::Rate if value.is_infinite() => "above the ramp".to_owned(),
        Unit::Rate => format!("{value:.0}/s"),
        Unit::Share => format!("{}%", (value * 100.0).round() / 100.0),
    }
}

/// `1ms to 2ms`.
fn interval(estimate: &Estimate, show: &dyn Fn(f64) -> String) -> String {
    format!("{} to {}", show(estimate.interval.0), show(estimate.interval.1))
}

/// The notes of all subjects, each once.
fn notes(subjects: &[Subject]) -> Vec<String> {
    let mut all = Subject::default();
    subjects.iter().flat_map(|it| &it.notes).for_each(|note| all.note(note.clone()));
    all.notes
}

fn lines(lines: Vec<String>) -> String {
    lines.into_iter().map(|line| line + "\n").collect()
}
