//! Compares sizing measurements across cluster settings, as a table, a page and CSV, and recommends
//! a setting.

use std::fmt::Write;
use std::io;
use std::time::Duration;

use maud::{Markup, html};

use super::{Measurements, Percentiles};
use crate::cells;
use crate::render::html::document;
use crate::render::plot::{Line, Plot, Point, Scale};
use crate::render::table::{Cell, Column, Table};
use detsim_record::words::seconds;
use detsim_results::tally::Tally;

const STYLE: &str =
    concat!(include_str!("../render/page.css"), include_str!("../render/measured.css"));

/// Points of a curve.
const POINTS: usize = 100;
/// The fewest samples for a p95 or a curve. Of fewer, the p95 would be the maximum.
const SAMPLES_MIN: usize = 20;

/// A cluster's timing configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting {
    /// `--election-timeout`.
    pub election: Duration,
    /// `--heartbeat-interval`.
    pub heartbeat: Duration,
}

/// An injected fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// A description: `the leader is killed`.
    pub description: String,
    /// What it hits, which decides what is measured.
    pub kind: FaultKind,
}

/// What a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// A member with a given role. The metric is the write outage.
    Member,
    /// A zone. The write outage is reported apart for the runs in which the zone had the leader.
    Zone,
    /// A member that goes down and returns. The metric is its catch-up time.
    Absence,
}

impl Fault {
    /// The names of its metrics. Each run gives a sample of one, see `Run::metric`.
    fn metrics(&self) -> Vec<String> {
        let description = &self.description;
        match self.kind {
            FaultKind::Member => vec![format!("write outage after {description}")],
            FaultKind::Zone => ["with", "without"]
                .map(|it| format!("write outage after {description}, {it} the leader"))
                .to_vec(),
            FaultKind::Absence => vec![format!("catch-up of {description}")],
        }
    }
}

/// The result of one run.
#[derive(Clone, Debug)]
pub struct Run {
    /// An index into `Report::settings`.
    pub setting: usize,
    /// An index into `Report::faults`.
    pub fault: usize,
    /// Its seed.
    pub seed: u64,
    /// What was measured.
    pub measurements: Measurements,
}

impl Run {
    /// The outage or catch-up time after the fault; `None` if service never resumed.
    fn after(&self, fault: &Fault) -> Option<u64> {
        match fault.kind {
            FaultKind::Absence => self.measurements.returns,
            FaultKind::Member | FaultKind::Zone => self.measurements.outage(),
        }
    }

    /// An index into `Fault::metrics`.
    fn metric(&self, fault: &Fault) -> usize {
        usize::from(fault.kind == FaultKind::Zone && !self.measurements.hits_leader)
    }
}

/// The results of a sizing experiment.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The settings compared.
    pub settings: Vec<Setting>,
    /// The faults injected.
    pub faults: Vec<Fault>,
    /// All runs.
    pub runs: Vec<Run>,
    /// The fault-free period before each run's fault.
    pub fault_free: Duration,
    /// The server and the verdicts, also of the runs that measured nothing.
    pub tally: Tally,
}

/// The unit of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    Nanoseconds,
    /// A count, in thousandths.
    Milli,
}

/// One metric under one setting.
struct Row {
    what: String,
    unit: Unit,
    /// In ascending order.
    samples: Vec<u64>,
}

/// The sample of a run in which service never resumed. It ranks above all others.
const NEVER: u64 = u64::MAX;

impl Unit {
    fn show(self, value: u64) -> String {
        match self {
            _ if value == NEVER => "never".to_owned(),
            Unit::Nanoseconds if value == 0 => "none".to_owned(),
            Unit::Nanoseconds if value >= 1_000_000_000 => format!("{} s", seconds(value, 2)),
            Unit::Nanoseconds => format!("{} ms", seconds(value.saturating_mul(1_000), 1)),
            Unit::Milli => seconds(value.saturating_mul(1_000_000), 2),
        }
    }
}

fn show_time(time: Duration) -> String {
    match time.as_millis() {
        ms if ms.is_multiple_of(1_000) => format!("{}s", ms / 1_000),
        ms => format!("{ms}ms"),
    }
}

impl Setting {
    /// A description for display.
    pub fn describe(self) -> String {
        let (election, heartbeat) = (show_time(self.election), show_time(self.heartbeat));
        format!("election timeout {election}, heartbeats every {heartbeat}")
    }
}

/// What the cells of a table may say besides a figure.
const LEGEND: [&str; 2] = [
    "none: no request to the other members stalled or failed. never: service did not resume.",
    "A p95 needs 20 samples; more seeds give more.",
];

/// A table for `Row::cells`.
fn distributions(heading: &str) -> Table {
    let numbers = ["samples", "median", "p95", "max"].map(Column::number);
    Table::new([Column::text(heading)].into_iter().chain(numbers))
}

/// A metric of every run: name, unit, accessor.
type Measure = (&'static str, Unit, fn(&Measurements) -> &[u64]);

const REQUESTS: [Measure; 3] = [
    ("a write", Unit::Nanoseconds, |it| &it.writes),
    ("a linearizable read", Unit::Nanoseconds, |it| &it.reads),
    ("a watch event, from the start of the write", Unit::Nanoseconds, |it| &it.events),
];

const COSTS: [Measure; 2] = [
    ("peer messages per request", Unit::Milli, |it| it.messages.as_slice()),
    ("disk syncs per write, all members", Unit::Milli, |it| it.syncs.as_slice()),
];

impl Report {
    fn of(&self, setting: usize) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(move |run| run.setting == setting)
    }

    /// What was measured with one setting. All settings have the same rows.
    fn rows(&self, setting: usize) -> Vec<Row> {
        let all = |(what, unit, of): &Measure| {
            let samples = self.of(setting).flat_map(|run| of(&run.measurements)).copied();
            Row::new((*what).to_owned(), *unit, samples)
        };
        let mut rows: Vec<Row> = REQUESTS.iter().map(all).collect();
        for (index, fault) in self.faults.iter().enumerate() {
            for (metric, what) in fault.metrics().into_iter().enumerate() {
                let runs = self.of(setting).filter(|run| run.fault == index);
                let runs = runs.filter(|run| run.metric(fault) == metric);
                let samples = runs.map(|run| run.after(fault).unwrap_or(NEVER));
                rows.push(Row::new(what, Unit::Nanoseconds, samples));
            }
        }
        rows.extend(COSTS.iter().map(all));
        rows
    }

    fn elections(&self, setting: usize) -> u64 {
        self.of(setting).map(|run| run.measurements.elections).sum()
    }

    fn describe_elections(&self, setting: usize) -> String {
        let plural = |count: u64| if count == 1 { "" } else { "s" };
        let (elections, periods) = (self.elections(setting), self.of(setting).count() as u64);
        format!(
            "{elections} spurious election{} in {periods} fault-free period{} of {}",
            plural(elections),
            plural(periods),
            show_time(self.fault_free)
        )
    }

    /// All that was measured with one setting.
    fn table(&self, setting: usize, rows: &[Row]) -> Table {
        let mut table = distributions(&self.settings[setting].describe());
        for row in rows.iter().filter(|row| !row.samples.is_empty()) {
            table.row(row.cells(&row.what));
        }
        table.note(self.describe_elections(setting));
        table
    }

    /// A table for each setting, for a terminal.
    pub fn text(&self) -> String {
        let table = |setting| self.table(setting, &self.rows(setting)).text();
        let mut parts: Vec<String> = (0..self.settings.len()).map(table).collect();
        parts.push(LEGEND.map(|line| format!("{line}\n")).concat());
        parts.push(self.tally.lines().join("\n") + "\n");
        parts.extend(self.advice().map(|advice| advice + "\n"));
        parts.join("\n")
    }

    /// Writes all samples as CSV: times in nanoseconds, counts in thousandths. An outage of 0 is
    /// none; one that never ended has no value. A thousand seeds give half a gigabyte.
    ///
    /// # Errors
    ///
    /// If `out` fails.
    pub fn write_csv(&self, out: &mut dyn io::Write) -> io::Result<()> {
        let names =
            ["what", "election_timeout_ms", "heartbeat_interval_ms", "seed", "unit", "value"];
        let empty = Table::new(names.map(Column::text));
        out.write_all(empty.csv().as_bytes())?;
        for run in &self.runs {
            let Setting { election, heartbeat } = self.settings[run.setting];
            let [election, heartbeat] = [election, heartbeat].map(|it| it.as_millis().to_string());
            let (seed, mut table) = (run.seed.to_string(), empty.clone());
            let mut add = |what: &str, unit: Unit, value: Option<u64>| {
                let unit = if unit == Unit::Milli { "thousandths" } else { "ns" };
                let value = value.map(|it| it.to_string()).unwrap_or_default();
                table.row(cells![what, &election, &heartbeat, &seed, unit, value]);
            };
            let fault = &self.faults[run.fault];
            add(&fault.metrics()[run.metric(fault)], Unit::Nanoseconds, run.after(fault));
            for (what, unit, of) in REQUESTS.iter().chain(&COSTS) {
                of(&run.measurements).iter().for_each(|value| add(what, *unit, Some(*value)));
            }
            out.write_all(table.csv_rows().as_bytes())?;
        }
        Ok(())
    }

    /// Recommends a setting and states its cost: the one with the shortest write outage after
    /// losing the leader, among those without spurious elections.
    pub fn advice(&self) -> Option<String> {
        if self.settings.len() < 2 {
            return None;
        }
        let first = self.faults.first()?;
        let fault = &first.description;
        let outage = |index: usize| {
            let runs = self.of(index).filter(|run| run.fault == 0);
            let after = runs.map(|run| run.after(first).unwrap_or(NEVER)).collect();
            Percentiles::of(after).map(|spread| spread.median).filter(|it| *it != NEVER)
        };
        let messages = |index: usize| {
            let count = self.of(index).filter_map(|run| run.measurements.messages).collect();
            Percentiles::of(count).map(|spread| spread.median)
        };
        let quiet = (0..self.settings.len()).filter(|index| self.elections(*index) == 0);
        let best = quiet.filter_map(|index| Some((outage(index)?, index))).min();
        let Some((outage, best)) = best else {
            return Some(
                "Every setting had spurious elections or never resumed writes: try longer \
                 election timeouts."
                    .to_owned(),
            );
        };
        let setting = self.settings[best].describe();
        let fault_free = self.fault_free * self.of(best).count() as u32;
        // The rule of three.
        let rare = show_time(Duration::from_secs(fault_free.as_secs() / 3));
        let mut text = format!(
            "Use {setting}: after {fault}, the median write outage is {}. That is the shortest \
             among the settings that had no spurious election. With 95% confidence, such an \
             election occurs at most once every {rare}.",
            Unit::Nanoseconds.show(outage)
        );
        let others = (0..self.settings.len()).filter(|index| *index != best);
        let cheapest = others.filter_map(|index| Some((messages(index)?, index))).min();
        if let (Some(costs), Some((least, other))) = (messages(best), cheapest)
            && least < costs
        {
            let _ = write!(
                text,
                " It costs {} peer messages per request; {} would cost {}.",
                Unit::Milli.show(costs),
                self.settings[other].describe(),
                Unit::Milli.show(least)
            );
        }
        Some(text)
    }

    /// The page: a summary, then for each metric its distribution under each setting.
    pub fn page(&self, command: &str) -> String {
        let by_setting: Vec<Vec<Row>> = (0..self.settings.len()).map(|it| self.rows(it)).collect();
        let metrics = (0..by_setting.first().map_or(0, Vec::len))
            .map(|index| by_setting.iter().map(|rows| &rows[index]).collect::<Vec<&Row>>())
            .filter(|rows| rows.iter().any(|row| !row.samples.is_empty()));
        let metrics: Vec<Vec<&Row>> = metrics.collect();
        let summary = match by_setting.as_slice() {
            [only] => self.table(0, only),
            _ => self.comparison(&metrics),
        };
        let body = html! {
            header { h1 { "detsim size" } p.command { code { (command) } } }
            main {
                section.summary {
                    h2 { "Summary" }
                    @if let Some(advice) = self.advice() { p.advice { (advice) } }
                    (summary)
                    p.rest { (LEGEND.join(" ")) }
                }
                (crate::summary::tally_section(&self.tally))
                section {
                    h2 { "Distributions" }
                    p.rest {
                        "Each curve is a cumulative distribution. A curve needs at least "
                        (SAMPLES_MIN) " samples."
                    }
                    @for rows in &metrics { (self.distribution(rows)) }
                }
            }
        };
        document("detsim size", STYLE, &body)
    }

    /// The settings side by side: a row for each metric, with its median and maximum.
    fn comparison(&self, metrics: &[Vec<&Row>]) -> Table {
        let settings = self.settings.iter().map(|setting| Column::number(setting.describe()));
        let mut table = Table::new([Column::text("median (max)")].into_iter().chain(settings));
        for rows in metrics {
            let measurements = rows.iter().map(|row| match Percentiles::of(row.samples.clone()) {
                Some(it) if it.median == it.all => row.unit.show(it.all),
                Some(it) => format!("{} ({})", row.unit.show(it.median), row.unit.show(it.all)),
                None => "-".to_owned(),
            });
            table.row([rows[0].what.clone()].into_iter().chain(measurements).map(Cell::from));
        }
        let elections = (0..self.settings.len()).map(|it| Cell::from(self.elections(it)));
        table.row([Cell::from("spurious elections")].into_iter().chain(elections));
        table
    }

    /// One metric under all settings.
    fn distribution(&self, rows: &[&Row]) -> Markup {
        let mut table = distributions("");
        for (setting, row) in self.settings.iter().zip(rows) {
            table.row(row.cells(&setting.describe()));
        }
        html! { details { summary { (rows[0].what) } (table) (self.curves(rows)) } }
    }

    /// Plots a metric's cumulative distribution for each setting that has enough samples.
    fn curves(&self, rows: &[&Row]) -> Markup {
        let drawn = || self.settings.iter().zip(rows).filter(|(_, row)| row.has_enough_samples());
        let is_measured = |value: &u64| (1..NEVER).contains(value);
        let values = || drawn().flat_map(|(_, row)| &row.samples).copied().filter(is_measured);
        let Some((least, largest)) = values().min().zip(values().max()) else {
            return Markup::default();
        };
        let scale = Scale::new(least, largest);
        let line = |(setting, row): (&Setting, &&Row)| {
            let samples = &row.samples;
            let ranks = (0..=POINTS).map(|step| (samples.len() - 1) * step / POINTS);
            let points = ranks.filter(|rank| is_measured(&samples[*rank])).map(|rank| Point {
                at: (scale.position(samples[rank]), (rank + 1) as f64 / samples.len() as f64),
                tooltip: String::new(),
            });
            Line { name: setting.describe(), points: points.collect() }
        };
        let unit = rows[0].unit;
        let x_labels = scale.marks().map(|value| (scale.position(value), unit.show(value)));
        Plot {
            label: &rows[0].what,
            x_labels: x_labels.collect(),
            y_labels: [(0.0, "0 %"), (0.5, "50 %"), (0.95, "95 %")]
                .map(|(position, label)| (position, label.to_owned()))
                .to_vec(),
            lines: drawn().map(line).collect(),
            marked: None,
        }
        .svg()
    }
}

impl Row {
    fn new(what: String, unit: Unit, samples: impl Iterator<Item = u64>) -> Row {
        let mut samples: Vec<u64> = samples.collect();
        samples.sort_unstable();
        Row { what, unit, samples }
    }

    fn has_enough_samples(&self) -> bool {
        self.samples.len() >= SAMPLES_MIN
    }

    /// `name`, the number of samples, and their median, p95 and maximum.
    fn cells(&self, name: &str) -> [Cell; 5] {
        let spread = Percentiles::of(self.samples.clone());
        let show = |value: Option<u64>| value.map_or("-".to_owned(), |it| self.unit.show(it));
        cells![
            name,
            self.samples.len() as u64,
            show(spread.map(|it| it.median)),
            show(spread.filter(|_| self.has_enough_samples()).map(|it| it.p95)),
            show(spread.map(|it| it.all)),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// Two settings and two faults (leader loss, follower downtime), ten runs each.
    fn report(needless: u64) -> Report {
        let setting = |ms| Setting {
            election: Duration::from_millis(ms),
            heartbeat: Duration::from_millis(ms / 10),
        };
        let fault = |description: &str, kind| Fault { description: description.to_owned(), kind };
        let mut runs = Vec::new();
        for (setting, fault) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
            for seed in 1..=10 {
                let is_first = setting == 0 && seed == 1;
                let measurements = Measurements {
                    recovers: Some((setting as u64 + 1) * 500 * MS + seed * MS),
                    is_interrupted: true,
                    returns: (fault == 1 && seed < 10).then_some(40 * MS),
                    writes: vec![3 * MS, 4 * MS],
                    messages: Some(3_000 - 1_000 * setting as u64),
                    elections: if is_first { needless } else { 0 },
                    ..Measurements::default()
                };
                runs.push(Run { setting, fault, seed, measurements });
            }
        }
        let faults = vec![
            fault("the leader ends", FaultKind::Member),
            fault("a follower, away 1m", FaultKind::Absence),
        ];
        let settings = vec![setting(500), setting(1_000)];
        Report {
            settings,
            faults,
            runs,
            fault_free: Duration::from_secs(5),
            tally: Tally::default(),
        }
    }

    /// The figures in the first line of the report's text that contains `what`.
    fn measurements(report: &Report, what: &str) -> Vec<String> {
        let text = report.text();
        let line = text.lines().find(|line| line.contains(what)).expect("it is there");
        let cells = line.split("  ").map(str::trim).filter(|it| !it.is_empty());
        cells.skip(1).map(str::to_owned).collect()
    }

    #[test]
    fn never_recovering_ranks_worst_and_few_samples_have_no_p95() {
        let report = report(0);
        assert_eq!(measurements(&report, "a write"), ["40", "3.0 ms", "4.0 ms", "4.0 ms"]);
        assert_eq!(measurements(&report, "write outage"), ["10", "505.0 ms", "-", "510.0 ms"]);
        assert_eq!(measurements(&report, "catch-up"), ["10", "40.0 ms", "-", "never"]);
        assert!(!report.text().contains("linearizable read"), "none was measured");
    }

    #[test]
    fn a_zone_that_had_the_leader_is_reported_apart() {
        let mut report = report(0);
        report.faults[0].kind = FaultKind::Zone;
        for run in &mut report.runs {
            run.measurements.hits_leader = run.seed <= 3;
            run.measurements.is_interrupted = run.seed <= 3;
        }
        assert_eq!(measurements(&report, "with the leader"), ["3", "502.0 ms", "-", "503.0 ms"]);
        assert_eq!(measurements(&report, "without the leader"), ["7", "none", "-", "none"]);
    }

    #[test]
    fn the_fastest_setting_without_spurious_elections_is_recommended() {
        let advice = |needless| report(needless).advice().expect("there is a choice");
        assert!(advice(0).starts_with("Use election timeout 500ms"), "{}", advice(0));
        assert!(advice(0).contains("costs 3.00 peer messages") && advice(0).contains("cost 2.00"));
        assert!(advice(1).starts_with("Use election timeout 1s"), "{}", advice(1));
        // 20 periods of 5 s without a spurious election.
        assert!(advice(1).contains("every 33s"), "{}", advice(1));
        let mut one = report(0);
        one.settings.truncate(1);
        one.runs.retain(|run| run.setting == 0);
        assert_eq!(one.advice(), None);
    }

    #[test]
    fn the_page_has_a_summary_then_curves_of_enough_samples_and_the_csv_every_sample() {
        let report = report(0);
        let page = report.page("detsim size --seeds 1..10");
        assert_eq!(page.matches("<svg").count(), 2, "writes and messages, but no fault");
        assert!(page.find("505.0 ms (510.0 ms)").unwrap() < page.find("<details").unwrap());
        assert_eq!(page.matches("<polyline").count(), 4);
        let mut csv = Vec::new();
        report.write_csv(&mut csv).unwrap();
        let csv = String::from_utf8(csv).unwrap();
        assert_eq!(csv.lines().count(), 1 + 20 + 20 + 80 + 40);
        assert!(csv.contains("\n\"catch-up of a follower, away 1m\",500,50,10,ns,\n"), "{csv}");
    }
}
