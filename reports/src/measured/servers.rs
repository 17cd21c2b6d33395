//! Renders the results of `detsim bench process`, which compares real servers under the same loads,
//! as text, HTML, CSV and JSON. Each figure is the median over the rounds. Ratios are relative to
//! the first server.

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_measure::statistics::{self, Difference, Estimate};
use detsim_measure::{Latencies, SERVED_PERCENT_MIN};
use maud::{Html, html};
use serde_json::{Map, Value, json};

use super::{STYLE, plots};
use crate::cells;
use crate::render::html::document;
use crate::render::table::{Cell, Table};

/// Explains the symbols in the tables.
const LEGEND: [&str; 3] = [
    "± is the 95% confidence interval of the median, or the range if there are fewer than six \
     rounds.",
    "~ means no significant difference. ? means too few rounds to test for one: use --seeds 1..8.",
    "In a closed loop, clients wait for each answer, so its latencies hide stalls.",
];

/// Measurements from one round of one load on one server.
#[derive(Clone, Debug, Default)]
pub struct Round {
    /// How long the calls took.
    pub latencies: Latencies,
    /// The time from the first call to the last response.
    pub took: Duration,
    /// CPU time of all members.
    pub cpu: Duration,
    /// Resident memory of the largest member afterwards, in bytes.
    pub resident: u64,
    /// The largest anonymous (not file-backed) resident memory of any member afterwards, in bytes.
    pub anonymous: u64,
    /// CPU time of the single-threaded load generator.
    pub generator_cpu: Duration,
    /// The load generator's resident memory, in bytes.
    pub generator_resident: u64,
}

impl Round {
    fn calls(&self) -> f64 {
        self.latencies.len() as f64
    }
}

/// One load on clusters of one size.
#[derive(Clone, Debug, Default)]
pub struct Load {
    /// The cluster size.
    pub members: u8,
    /// The load's name.
    pub name: String,
    /// The number of concurrent clients.
    pub clients: usize,
    /// The offered calls per second of an open loop, or `None` for a closed loop.
    pub offered: Option<u64>,
    /// The measurements, indexed by server and then by round. Rendering panics unless each of
    /// the report's servers has at least one round.
    pub rounds: Vec<Vec<Round>>,
}

/// The results of a benchmark.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The names of the servers.
    pub servers: Vec<String>,
    /// The loads that were run.
    pub loads: Vec<Load>,
}

/// A quantity that has one value for each round.
struct Metric {
    /// The heading of the metric's column.
    heading: &'static str,
    /// The metric's name in CSV and JSON.
    key: &'static str,
    /// The number of decimal places shown.
    digits: usize,
    /// Computes the metric's value in one round.
    of: fn(&Round) -> f64,
}

const fn metric(
    heading: &'static str,
    key: &'static str,
    digits: usize,
    of: fn(&Round) -> f64,
) -> Metric {
    Metric { heading, key, digits, of }
}

const THROUGHPUT: Metric =
    metric("calls/s", "calls_per_s", 0, |round| round.calls() / round.took.as_secs_f64());
const CPU: Metric =
    metric("CPU µs/call", "cpu_us", 1, |round| round.cpu.as_secs_f64() * 1e6 / round.calls());
const P99: Metric =
    metric("p99 ms", "p99_ms", 3, |round| round.latencies.p99().unwrap_or(0) as f64 / 1e6);

/// The metrics compared between servers. A round without calls has latencies of zero.
const COMPARED: [Metric; 6] = [
    THROUGHPUT,
    CPU,
    metric("median ms", "median_ms", 3, |round| round.latencies.median().unwrap_or(0) as f64 / 1e6),
    P99,
    metric("memory MB", "resident_mb", 1, |round| round.resident as f64 / 1e6),
    metric("anonymous MB", "anonymous_mb", 1, |round| round.anonymous as f64 / 1e6),
];

/// Load generator metrics. At 100% CPU, the generator is the bottleneck.
const GENERATOR: [Metric; 2] = [
    metric("load CPU %", "generator_percent", 0, |round| {
        100.0 * round.generator_cpu.div_duration_f64(round.took)
    }),
    metric("load MB", "generator_mb", 0, |round| round.generator_resident as f64 / 1e6),
];

fn metrics() -> impl Iterator<Item = &'static Metric> {
    COMPARED.iter().chain(&GENERATOR)
}

/// An empty table with a column for each metric, which `Report::add_rows` fills.
fn detailed_table() -> Table {
    Table::new([""]).numbers(metrics().map(|metric| metric.heading))
}

impl Load {
    fn title(&self) -> String {
        let pace = match self.offered {
            Some(rate) => format!("offered: {rate}/s"),
            None => format!("clients: {}, closed loop", self.clients),
        };
        format!("{}; members: {}, {pace}", self.name, self.members)
    }

    /// The value of a metric in each round of the server with this index.
    fn samples(&self, server: usize, metric: &Metric) -> Vec<f64> {
        self.rounds[server].iter().map(metric.of).collect()
    }

    fn estimate(&self, server: usize, metric: &Metric) -> Estimate {
        Estimate::of(&self.samples(server, metric)).expect("there is a round")
    }

    /// Formats a median with its uncertainty, as in `230.0 ±17%`. The interval need not be
    /// symmetric, so the percentage is the distance from the median to the farther end.
    fn figure(&self, server: usize, metric: &Metric) -> String {
        let Estimate { median, interval: (low, high), .. } = self.estimate(server, metric);
        let digits = metric.digits;
        // The percentage is undefined if the median is zero, and is then shown as 0.
        let reach = 100.0 * (median - low).max(high - median) / median;
        format!("{median:.digits$} ±{:.0}%", if reach.is_finite() { reach } else { 0.0 })
    }

    /// Divides a server's median by that of the first server, if they differ significantly.
    /// [`LEGEND`] explains the symbols for the other cases.
    fn ratio(&self, server: usize, metric: &Metric, difference: Difference) -> String {
        match difference {
            Difference::TooFewSamples => "?".to_owned(),
            Difference::NotShown => "~".to_owned(),
            Difference::Lower | Difference::Higher => format!(
                "× {:.2}",
                self.estimate(server, metric).median / self.estimate(0, metric).median
            ),
        }
    }

    /// Percentile curves of the servers, each over all of its rounds.
    fn curves(&self, servers: &[String]) -> Html {
        let mut pooled = vec![Latencies::default(); servers.len()];
        for (all, rounds) in pooled.iter_mut().zip(&self.rounds) {
            for round in rounds {
                all.add(&round.latencies);
            }
        }
        plots::percentiles(&Vec::from_iter(servers.iter().cloned().zip(&pooled)))
    }
}

/// A load with its formatted ratios to the first server.
struct ComparedLoad<'a> {
    load: &'a Load,
    /// The ratios by server index and [`Metric::key`]. The first server has none, and neither have
    /// the metrics of the load generator.
    ratios: BTreeMap<(usize, &'static str), String>,
}

impl Report {
    /// Compares each server with the first one, under every load.
    fn compare(&self) -> Vec<ComparedLoad<'_>> {
        let mut all = Vec::from_iter(
            self.loads.iter().map(|load| ComparedLoad { load, ratios: BTreeMap::new() }),
        );
        for server in 1..self.servers.len() {
            let samples = self.loads.iter().flat_map(|load| {
                COMPARED.map(|metric| [load.samples(0, &metric), load.samples(server, &metric)])
            });
            // One call tests all loads and metrics, so that it can correct for their number.
            let differences = statistics::compare(&Vec::from_iter(samples));
            for (compared, differences) in all.iter_mut().zip(differences.chunks(COMPARED.len())) {
                for (metric, difference) in COMPARED.iter().zip(differences) {
                    let ratio = compared.load.ratio(server, metric, *difference);
                    compared.ratios.insert((server, metric.key), ratio);
                }
            }
        }
        all
    }

    /// Adds one row per server for a load. Each server but the first also gets a row of ratios.
    fn add_rows(&self, table: &mut Table, ComparedLoad { load, ratios }: &ComparedLoad<'_>) {
        for (server, name) in self.servers.iter().enumerate() {
            table.labelled_row(
                format!("  {name}"),
                metrics().map(|metric| load.figure(server, metric)),
            );
            let achieved = load.estimate(server, &THROUGHPUT).median;
            let share = SERVED_PERCENT_MIN as f64 / 100.0;
            if load.offered.is_some_and(|offered| achieved < share * offered as f64) {
                table.note("This server did not keep up with the offered rate.");
            }
            if server > 0 {
                let ratios = metrics().map(|metric| ratios.get(&(server, metric.key)).cloned());
                table.labelled_row("  ratio", ratios.map(Option::unwrap_or_default));
            }
        }
    }

    /// Renders the report for a terminal.
    pub fn text(&self) -> String {
        let mut table = detailed_table();
        for compared in self.compare() {
            table.heading(compared.load.title());
            self.add_rows(&mut table, &compared);
        }
        format!("{}\n{}\n", table.text(), LEGEND.join("\n"))
    }

    /// Renders JSON with the samples, median and interval of each metric, by load and server.
    pub fn json(&self) -> String {
        let of_load = |load: &Load| {
            let of_server = |(server, name): (usize, &String)| {
                let figure = |metric: &Metric| {
                    let Estimate { median, interval, .. } = load.estimate(server, metric);
                    let rounds = load.samples(server, metric);
                    (
                        metric.key.to_owned(),
                        json!({"median": median, "interval": interval, "rounds": rounds}),
                    )
                };
                json!({"server": name, "figures": Map::from_iter(metrics().map(figure))})
            };
            let Load { members, name, clients, offered, .. } = load;
            let servers = Value::from_iter(self.servers.iter().enumerate().map(of_server));
            json!({
                "load": name, "members": members, "clients": clients,
                "offered_per_s": offered, "servers": servers,
            })
        };
        format!("{:#}\n", json!({"loads": Value::from_iter(self.loads.iter().map(of_load))}))
    }

    /// Renders CSV with a row for each round.
    pub fn csv(&self) -> String {
        let mut table = Table::new(["members", "load", "clients", "server", "round"])
            .texts(metrics().map(|metric| metric.key));
        for Load { members, name, clients, rounds, .. } in &self.loads {
            for (server, rounds) in self.servers.iter().zip(rounds) {
                for (number, round) in (1_u64..).zip(rounds) {
                    let labels = cells![u64::from(*members), name, *clients as u64, server, number];
                    let figure =
                        |Metric { digits, of, .. }: &Metric| format!("{:.digits$}", of(round));
                    table.row(labels.into_iter().chain(metrics().map(figure).map(Cell::from)));
                }
            }
        }
        table.csv()
    }

    /// A row for each load, with the servers side by side.
    fn summary(&self, loads: &[ComparedLoad<'_>]) -> Table {
        let servers = |metric| (0..self.servers.len()).map(move |server| (server, metric));
        let columns = [&THROUGHPUT, &P99, &CPU].into_iter().flat_map(servers);
        let headings = columns
            .clone()
            .map(|(server, metric)| format!("{} {}", self.servers[server], metric.heading));
        let mut table = Table::new(["load"]).numbers(["members", "clients"]).numbers(headings);
        for ComparedLoad { load, ratios } in loads {
            let figures = columns.clone().map(|(server, metric)| {
                let figure = load.figure(server, metric);
                Cell::from(match ratios.get(&(server, metric.key)) {
                    Some(ratio) => format!("{figure} ({ratio})"),
                    None => figure,
                })
            });
            let name = Cell::from(&load.name).class("name");
            let labels = cells![name, u64::from(load.members), load.clients as u64];
            table.row(labels.into_iter().chain(figures));
        }
        table
    }

    /// Renders the HTML report: a summary, and then the figures and percentile curves of each load.
    pub fn html(&self, command: &str) -> String {
        let title = "detsim bench process";
        let loads = self.compare();
        let section = |compared: &ComparedLoad<'_>| {
            let load = compared.load;
            let mut rows = detailed_table();
            self.add_rows(&mut rows, compared);
            html! { details { summary { (load.title()) } (rows) (load.curves(&self.servers)) } }
        };
        let body = html! {
            header { h1 { (title) } p.command { code { (command) } } }
            main {
                section.summary {
                    h2 { "Summary" }
                    (self.summary(&loads))
                    p.rest {
                        "Figures are medians over the rounds. Ratios compare with the first \
                         server. "
                        "CPU time is summed over all members. " (LEGEND.join(" "))
                    }
                }
                section {
                    h2 { "Each load, with its latency distribution" }
                    p.rest {
                        "Memory is the largest member's; the kernel cannot reclaim its anonymous "
                        "part. The last two columns are the load generator's: at 100 % CPU it is "
                        "the bottleneck."
                    }
                    @for load in &loads { (section(load)) }
                }
            }
        };
        document(title, STYLE, &body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a report whose rounds last one second, and have a hundred calls that take 1 to 100
    /// ms. The second server uses less CPU.
    fn report(rounds: u64) -> Report {
        let round = |cpu_ms| Round {
            latencies: (1..=100).map(|ms| ms * 1_000_000).collect(),
            took: Duration::from_secs(1),
            cpu: Duration::from_millis(cpu_ms),
            ..Round::default()
        };
        let rounds = [100, 20].map(|least| (least..least + rounds).map(round).collect()).to_vec();
        let load =
            Load { members: 3, name: "put".to_owned(), clients: 8, offered: Some(200), rounds };
        Report { servers: vec!["one".to_owned(), "<other>".to_owned()], loads: vec![load] }
    }

    #[test]
    fn a_ratio_is_printed_only_if_the_rounds_show_a_difference() {
        let ratios = |rounds| {
            let text = report(rounds).text();
            let line = text.lines().find(|line| line.contains("ratio")).unwrap();
            Vec::from_iter(line.split_whitespace()).join(" ")
        };
        assert_eq!([3, 8].map(ratios), ["ratio ? ? ? ? ? ?", "ratio ~ × 0.22 ~ ~ ~ ~"]);
        assert!(report(3).text().contains("did not keep up"));
    }

    #[test]
    fn the_report_opens_with_the_servers_side_by_side_and_exports_have_every_round() {
        let report = report(8);
        let html_report = report.html("detsim");
        assert!(
            html_report.find("230.0 ±17% (× 0.22)").unwrap() < html_report.find("<svg").unwrap()
        );
        assert!(html_report.matches("<polyline").count() == 2 && !html_report.contains("<other>"));
        assert_eq!(report.csv().lines().count(), 17);
        let json: Value = serde_json::from_str(&report.json()).unwrap();
        assert_eq!(json["loads"][0]["servers"][1]["figures"]["cpu_us"]["rounds"][7], 270.0);
    }
}
