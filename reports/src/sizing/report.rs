//! Compares sizing measurements across cluster settings, as a table, a page and CSV, and recommends
//! a setting.

use std::fmt::Write;
use std::io;
use std::time::Duration;

use super::{Measurements, Percentiles};
use crate::html::{document, escape, seconds};
use crate::plot::{Line, Plot, Point, Scale};

const STYLE: &str = concat!(include_str!("../page.css"), include_str!("../measured.css"));

/// Points of a curve.
const POINTS: usize = 100;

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
    /// A member goes down and returns, so the metric is its catch-up time.
    pub is_absence: bool,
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
    pub figures: Measurements,
}

impl Run {
    /// The outage or catch-up time after the fault; `None` if service never resumed.
    fn after(&self, fault: &Fault) -> Option<u64> {
        match fault.is_absence {
            true => self.figures.returns,
            false => self.figures.recovers,
        }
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
    values: Vec<u64>,
    /// Runs in which service never resumed.
    never: usize,
}

impl Unit {
    fn show(self, value: u64) -> String {
        match self {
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

    /// `Run::after` for each run with the given setting and fault index.
    fn after(&self, setting: usize, place: usize) -> Vec<Option<u64>> {
        let runs = self.of(setting).filter(|run| run.fault == place);
        runs.map(|run| run.after(&self.faults[place])).collect()
    }

    /// What was measured with one setting. All settings have the same rows.
    fn rows(&self, setting: usize) -> Vec<Row> {
        let all = |(what, unit, of): &Measure| {
            let values = self.of(setting).flat_map(|run| of(&run.figures)).copied().collect();
            Row { what: (*what).to_owned(), unit: *unit, values, never: 0 }
        };
        let faults = self.faults.iter().enumerate().map(|(place, fault)| {
            let after = self.after(setting, place);
            let what = match fault.is_absence {
                true => format!("catch-up of {}", fault.description),
                false => format!("write outage after {}", fault.description),
            };
            let never = after.iter().filter(|it| it.is_none()).count();
            let values = after.into_iter().flatten().collect();
            Row { what, unit: Unit::Nanoseconds, values, never }
        });
        REQUESTS.iter().map(all).chain(faults).chain(COSTS.iter().map(all)).collect()
    }

    fn elections(&self, setting: usize) -> u64 {
        self.of(setting).map(|run| run.figures.elections).sum()
    }

    fn describe_elections(&self, setting: usize) -> String {
        let many = self.of(setting).count();
        let fault_free = show_time(self.fault_free);
        format!(
            "{} spurious elections in {many} fault-free periods of {fault_free}",
            self.elections(setting)
        )
    }

    /// A table for each setting, for a terminal.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for (place, setting) in self.settings.iter().enumerate() {
            let _ = writeln!(
                text,
                "\n{:<56}{:>11}{:>13}{:>11}",
                setting.describe(),
                "median",
                "p95",
                "max"
            );
            for row in self.rows(place) {
                let cells = row.cells();
                if let Some([median, p95, all]) = cells {
                    let _ = writeln!(text, "  {:<54}{median:>11}{p95:>13}{all:>11}", row.what);
                }
            }
            let _ = writeln!(text, "  {}", self.describe_elections(place));
        }
        if let Some(advice) = self.advice() {
            let _ = writeln!(text, "\n{advice}");
        }
        text
    }

    /// Writes all values as CSV: times in nanoseconds, counts in thousandths. A thousand seeds give
    /// half a gigabyte.
    pub fn write_csv(&self, out: &mut dyn io::Write) -> io::Result<()> {
        writeln!(out, "what,election_timeout_ms,heartbeat_interval_ms,seed,unit,value")?;
        for run in &self.runs {
            let Setting { election, heartbeat } = self.settings[run.setting];
            let (election, heartbeat) = (election.as_millis(), heartbeat.as_millis());
            let mut lines = |what: &str, unit: Unit, values: &[u64]| {
                let what = what.replace(", ", "; ");
                let unit = if unit == Unit::Milli { "thousandths" } else { "ns" };
                let head = format!("{what},{election},{heartbeat},{},{unit}", run.seed);
                values.iter().try_for_each(|value| writeln!(out, "{head},{value}"))
            };
            let fault = &self.faults[run.fault];
            lines(&fault.description, Unit::Nanoseconds, run.after(fault).as_slice())?;
            for (what, unit, of) in REQUESTS.iter().chain(&COSTS) {
                lines(what, *unit, of(&run.figures))?;
            }
        }
        Ok(())
    }

    /// Recommends a setting and states its cost: the one with the shortest write outage after
    /// losing the leader, among those without spurious elections.
    pub fn advice(&self) -> Option<String> {
        if self.settings.len() < 2 {
            return None;
        }
        let fault = &self.faults.first()?.description;
        let outage = |place: usize| {
            let after = self.after(place, 0).into_iter().flatten().collect();
            Percentiles::of(after).map(|spread| spread.median)
        };
        let messages = |place: usize| {
            let many = self.of(place).filter_map(|run| run.figures.messages).collect();
            Percentiles::of(many).map(|spread| spread.median)
        };
        let quiet = (0..self.settings.len()).filter(|place| self.elections(*place) == 0);
        let best = quiet.filter_map(|place| Some((outage(place)?, place))).min();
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
            "Use {setting}: after {fault}, the median write outage is {}, the shortest of the \
             settings without a spurious election. With 95% confidence, such an election occurs \
             at most once every {rare}.",
            Unit::Nanoseconds.show(outage)
        );
        let others = (0..self.settings.len()).filter(|place| *place != best);
        let cheapest = others.filter_map(|place| Some((messages(place)?, place))).min();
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

    /// The page: a table and a plot for each metric.
    pub fn page(&self, command: &str) -> String {
        let mut body = format!(
            "<header>\n<h1>detsim size</h1>\n<p class=\"command\"><code>{}</code></p>\n",
            escape(command)
        );
        if let Some(advice) = self.advice() {
            let _ = writeln!(body, "<p class=\"advice\">{}</p>", escape(&advice));
        }
        body.push_str("</header>\n<main>\n");
        let by_setting: Vec<Vec<Row>> =
            (0..self.settings.len()).map(|place| self.rows(place)).collect();
        let rows = by_setting.first().map_or(0, Vec::len);
        for place in 0..rows {
            let rows: Vec<&Row> = by_setting.iter().map(|rows| &rows[place]).collect();
            self.measure(&mut body, &rows);
        }
        body.push_str("<section>\n<h2>Without a fault</h2>\n<ul>\n");
        for (place, setting) in self.settings.iter().enumerate() {
            let (setting, elections) = (setting.describe(), self.describe_elections(place));
            let _ = writeln!(body, "<li>{setting}: {elections}");
        }
        body.push_str("</ul>\n</section>\n</main>\n");
        document("detsim size", STYLE, &body)
    }

    /// Renders one metric for all settings.
    fn measure(&self, text: &mut String, rows: &[&Row]) {
        let Some(first) = rows.first().filter(|_| rows.iter().any(|row| row.cells().is_some()))
        else {
            return;
        };
        let _ = writeln!(
            text,
            "<section>\n<h2>{}</h2>\n<table><thead><tr><th><th class=\"n\">median\
             <th class=\"n\">p95<th class=\"n\">max</tr></thead><tbody>",
            escape(&first.what)
        );
        for (setting, row) in self.settings.iter().zip(rows) {
            let [median, p95, all] = row.cells().unwrap_or_default();
            let _ = writeln!(
                text,
                "<tr><td>{}<td class=\"n\">{median}<td class=\"n\">{p95}<td class=\"n\">{all}</tr>",
                setting.describe()
            );
        }
        let _ = writeln!(text, "</tbody></table>\n{}</section>", self.curves(rows));
    }

    /// Plots a metric's cumulative distribution for each setting.
    fn curves(&self, rows: &[&Row]) -> String {
        let values = || rows.iter().flat_map(|row| &row.values).map(|it| (*it).max(1));
        let Some((least, largest)) = values().min().zip(values().max()) else {
            return String::new();
        };
        let scale = Scale::new(least, largest);
        let line = |(setting, row): (&Setting, &&Row)| {
            let mut sorted = row.values.clone();
            sorted.sort_unstable();
            let all = sorted.len() + row.never;
            let shares = (0..=POINTS).filter_map(|step| {
                let at = (sorted.len().checked_sub(1)?) * step / POINTS;
                Some((sorted[at], (at + 1) as f64 / all as f64))
            });
            let points = shares.map(|(value, share)| Point {
                at: (scale.place(value), share),
                tooltip: String::new(),
            });
            Line { name: setting.describe(), points: points.collect() }
        };
        let unit = rows[0].unit;
        let x_labels = scale.marks().map(|value| (scale.place(value), unit.show(value)));
        Plot {
            label: &rows[0].what,
            x_labels: x_labels.collect(),
            y_labels: [(0.0, "0 %"), (0.5, "50 %"), (0.95, "95 %")]
                .map(|(place, label)| (place, label.to_owned()))
                .to_vec(),
            lines: self.settings.iter().zip(rows).map(line).collect(),
            marked: None,
        }
        .svg()
    }
}

impl Row {
    /// The formatted median, p95 and maximum; `None` without measurements.
    fn cells(&self) -> Option<[String; 3]> {
        // Runs that never recovered rank above all measured values.
        let never = std::iter::repeat_n(u64::MAX, self.never);
        let Percentiles { median, p95, all } =
            Percentiles::of(self.values.iter().copied().chain(never).collect())?;
        let show = |value| match value {
            u64::MAX => "never".to_owned(),
            value => self.unit.show(value),
        };
        Some([median, p95, all].map(show))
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
        let fault = |description: &str, is_absence| Fault {
            description: description.to_owned(),
            is_absence,
        };
        let mut runs = Vec::new();
        for (setting, fault) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
            for seed in 1..=10 {
                let is_first = setting == 0 && seed == 1;
                let figures = Measurements {
                    recovers: Some((setting as u64 + 1) * 500 * MS + seed * MS),
                    returns: (fault == 1 && seed < 10).then_some(40 * MS),
                    writes: vec![3 * MS, 4 * MS],
                    messages: Some(3_000 - 1_000 * setting as u64),
                    elections: if is_first { needless } else { 0 },
                    ..Measurements::default()
                };
                runs.push(Run { setting, fault, seed, figures });
            }
        }
        let faults = vec![fault("the leader ends", false), fault("a follower, away 1m", true)];
        let settings = vec![setting(500), setting(1_000)];
        Report { settings, faults, runs, fault_free: Duration::from_secs(5) }
    }

    #[test]
    fn never_recovering_ranks_worse_than_any_value() {
        let text = report(0).text();
        let line = |what: &str| -> Vec<String> {
            let line = text.lines().find(|line| line.contains(what)).expect("it is there");
            line.split("  ").map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned).collect()
        };
        assert_eq!(
            line("write outage")[1..],
            ["505.0 ms".to_owned(), "510.0 ms".to_owned(), "510.0 ms".to_owned()]
        );
        assert_eq!(line("catch-up")[1..], ["40.0 ms", "never", "never"]);
        assert!(!text.contains("linearizable read"), "none was measured");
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
    fn the_page_has_a_curve_for_each_measure_and_the_csv_a_line_for_each_figure() {
        let report = report(0);
        let page = report.page("detsim size --seeds 1..10");
        assert_eq!(page.matches("<svg").count(), 4, "writes, two faults, messages");
        assert_eq!(page.matches("<polyline").count(), 8);
        let mut csv = Vec::new();
        report.write_csv(&mut csv).unwrap();
        let csv = String::from_utf8(csv).unwrap();
        assert_eq!(csv.lines().count(), 1 + 20 + 18 + 80 + 40);
        assert!(csv.lines().all(|line| line.split(',').count() == 6), "{csv}");
    }
}
