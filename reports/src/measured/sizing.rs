//! Renders the results of `detsim bench --outages`. It compares election timeouts and heartbeat
//! intervals, and recommends a setting if the measurements support one.

use std::time::Duration;

use detsim_measure::Latencies;
use detsim_measure::benchmark::{Subject, Unit};
use detsim_measure::outages::{Fault, MESSAGE_COST, Outages, SYNC_COST, Setting, observed};
use detsim_measure::statistics::Estimate;
use detsim_outcomes::tally::Tally;
use detsim_record::words::counted;
use maud::html;
use serde_json::json;

use super::layout::{Layout, Part};
use super::{answer, bench, interval, largest, plots, rounded, show};
use crate::cells;
use crate::render::table::Table;

/// Explains the words that a table shows in place of a number.
const LEGEND: &str = "`none` means that no request to the other members stalled or failed, and \
    `never` that service did not resume.";

/// The results of `detsim bench --outages`.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// What was measured.
    pub outages: Outages,
    /// The server and the verdicts of all runs, including those that yielded no measurement.
    pub tally: Tally,
}

/// Formats a time in the largest unit that divides it, as a flag would be written: `90s` or `2h`.
fn show_as_flag(time: Duration) -> String {
    let units = [(3_600_000, "h"), (60_000, "m"), (1_000, "s")];
    let (unit, name) = units
        .into_iter()
        .find(|(millis, _)| time.as_millis().is_multiple_of(*millis))
        .unwrap_or((1, "ms"));
    format!("{}{name}", time.as_millis() / unit)
}

/// Formats the length of an outage, with the words that [`LEGEND`] explains.
fn show_outage(nanos: f64) -> String {
    match nanos {
        0.0 => "none".to_owned(),
        f64::INFINITY => "never".to_owned(),
        _ => show(Unit::Time, nanos),
    }
}

/// Describes a setting.
pub fn describe(setting: Setting) -> String {
    let election = show_as_flag(setting.election);
    let heartbeat = show_as_flag(setting.heartbeat);
    format!("election timeout {election}, heartbeats every {heartbeat}")
}

fn describe_elections(subject: &Subject) -> String {
    let (elections, time) = observed(subject);
    format!(
        "{} in {} without faults",
        counted(elections as usize, "spurious elections"),
        show_as_flag(time)
    )
}

impl Report {
    /// Sentences that recommend a setting, or say why none is recommended.
    pub fn advice(&self) -> Vec<String> {
        let Some(limit) = self.outages.tolerated.map(show_as_flag) else { return Vec::new() };
        let mut advice = Vec::new();
        for setting in self.outages.candidates() {
            let name = describe(self.outages.settings[setting]);
            let seen = describe_elections(&self.outages.subjects[setting]);
            match self.outages.is_stable(setting) {
                Some(false) => advice.push(format!(
                    "Do not use {name}: it had {seen}, which is more than one in {limit}."
                )),
                None => advice.push(format!(
                    "Cannot tell whether {name} has less than one spurious election in {limit}: it \
                     had {seen}. Raise --time to at least three times --tolerate, or more if it \
                     had any."
                )),
                Some(true) => {
                    let outage = show_outage(
                        self.outages.outage(setting).expect("every candidate has an outage").median,
                    );
                    advice.push(format!(
                        "Use {name}: it had {seen}, which shows less than one in {limit} with 95% \
                         confidence. After {}, its median write outage is {outage}.",
                        self.outages.faults[0].description
                    ));
                    return advice;
                }
            }
        }
        advice.push(
            "No setting is recommended: none was shown to sustain the load, recover from the \
             fault, and have few enough spurious elections."
                .to_owned(),
        );
        advice
    }

    /// A table of the outages and the costs per request of one setting.
    fn table(&self, subject: &Subject) -> Table {
        let mut table = Table::new([""]).numbers(["runs", "median", "95% interval", "max"]);
        let mut add_row = |name: &str, show: &dyn Fn(f64) -> String| {
            let samples = subject.samples(name);
            let Some(estimate) = Estimate::of(&samples) else { return };
            let max = largest(&samples);
            let range = if estimate.is_confident {
                interval(&estimate, show)
            } else {
                "needs 6 runs".to_owned()
            };
            table.row(cells![name, samples.len() as u64, show(estimate.median), range, show(max)]);
        };
        for name in self.outages.faults.iter().flat_map(Fault::figure_names) {
            add_row(&name, &show_outage);
        }
        for name in [MESSAGE_COST, SYNC_COST] {
            add_row(name, &|value| rounded(value).to_string());
        }
        table.note(describe_elections(subject));
        table.note(LEGEND);
        table
    }

    fn layout(&self) -> Layout<'_> {
        let mut parts =
            vec![Part { heading: "Advice".to_owned(), answer: self.advice(), tables: Vec::new() }];
        for (setting, subject) in self.outages.subjects.iter().enumerate() {
            let outage = self.outages.outage(setting).map(|outage| {
                let fault = &self.outages.faults[0].description;
                format!("After {fault}, the median write outage is {}.", show_outage(outage.median))
            });
            parts.push(Part {
                heading: format!("{}: {}", subject.variant, subject.source()),
                answer: outage.into_iter().chain(answer::sentences(subject)).collect(),
                tables: vec![bench::requests(subject), self.table(subject)],
            });
        }
        Layout::new(parts, &self.outages.subjects, &self.tally)
    }

    /// Renders the report for a terminal.
    pub fn text(&self) -> String {
        self.layout().text()
    }

    /// Renders the advice and the figures of every run as JSON.
    pub fn json(&self) -> String {
        format!("{:#}\n", json!({"advice": self.advice(), "subjects": self.outages.subjects}))
    }

    /// Renders the HTML report, which also plots the distribution of each figure.
    pub fn html(&self, command: &str) -> String {
        // An outage that never ended is infinite, and the cast saturates it to `NEVER`.
        let curves = |name: &str| {
            let samples = |subject: &Subject| {
                Latencies::from_iter(subject.samples(name).into_iter().map(|sample| sample as u64))
            };
            let all = Vec::from_iter(self.outages.subjects.iter().map(samples));
            plots::percentiles(&Vec::from_iter(
                self.outages.subjects.iter().map(|subject| subject.variant.clone()).zip(&all),
            ))
        };
        let outages = self
            .outages
            .faults
            .iter()
            .flat_map(Fault::figure_names)
            .map(|name| (curves(&name), name));
        let plots = html! {
            (plots::of_requests(&self.outages.subjects, |subject| subject.variant.clone()))
            @for (curves, name) in outages.filter(|(plot, _)| !crate::render::html::is_empty(plot)) {
                details { summary { (name) } (curves) }
            }
        };
        self.layout().html(command, &plots)
    }
}

#[cfg(test)]
mod tests {
    use detsim_measure::benchmark::Run;
    use detsim_measure::outages::{ELECTIONS, FaultKind, OBSERVED};

    use super::*;

    /// Timeouts of 500 ms and 1 s, each with its elections and the minutes that it was observed
    /// for.
    fn report(observed: [(u32, u32); 2]) -> Report {
        let faults =
            vec![Fault { description: "the leader is killed".to_owned(), kind: FaultKind::Member }];
        let setting = |ms| Setting {
            election: Duration::from_millis(ms),
            heartbeat: Duration::from_millis(ms / 10),
        };
        let settings = vec![setting(500), setting(1_000)];
        let mut subjects = Vec::new();
        for (setting, (elections, minutes)) in settings.iter().zip(observed) {
            let outage = |seed: u64| {
                (seed < 10).then(|| (setting.election.as_millis() as u64 + seed) as f64 * 1e6)
            };
            let run = |seed, figures: &[(&str, Option<f64>)]| Run {
                seed,
                figures: figures.iter().map(|&(key, value)| (key.to_owned(), value)).collect(),
                ..Run::default()
            };
            let mut runs = Vec::from_iter(
                (1..=10).map(|seed| run(seed, &[(&faults[0].figure_name(true), outage(seed))])),
            );
            runs.push(run(
                11,
                &[(ELECTIONS, Some(elections.into())), (OBSERVED, Some((minutes * 60).into()))],
            ));
            subjects.push(Subject { variant: describe(*setting), runs, ..Subject::default() });
        }
        Report {
            outages: Outages {
                settings,
                subjects,
                faults,
                tolerated: Some(Duration::from_secs(3_600)),
            },
            tally: Tally::default(),
        }
    }

    #[test]
    fn only_a_setting_that_is_shown_to_be_stable_is_recommended() {
        let advice = |observed| {
            Vec::from_iter(report(observed).advice().iter().map(|line| line[..24].to_owned()))
                .join("|")
        };
        assert_eq!(advice([(0, 180), (0, 1)]), "Use election timeout 500");
        assert_eq!(advice([(3, 5), (0, 180)]), "Do not use election time|Use election timeout 1s,");
        assert_eq!(
            advice([(1, 180), (0, 179)]),
            "Cannot tell whether elec|Cannot tell whether elec|No setting is recommende"
        );
    }

    #[test]
    fn never_recovering_ranks_worst() {
        let text = report([(0, 1); 2]).text();
        let html_report = report([(0, 1); 2]).html("detsim bench --outages");
        let line = text.lines().find(|line| line.starts_with("write outage")).unwrap();
        assert!(
            Vec::from_iter(line.split_whitespace())
                .join(" ")
                .ends_with("10 500ms 500ms to 510ms never"),
            "{line}"
        );
        assert_eq!(html_report.matches("<polyline").count(), 2);
    }
}
