//! Compares real servers under the same loads, as a table, a page and CSV. Each figure is the
//! median of the rounds; ratios are to the first server.

use std::time::Duration;

use maud::{Markup, html};

use crate::cells;
use crate::render::html::document;
use crate::render::plot::{Line, Plot, Point, Scale};
use crate::render::table::{Cell, Column, Table};

const STYLE: &str = concat!(include_str!("render/page.css"), include_str!("render/measured.css"));

/// Bins of a histogram.
const BINS: usize = 60;

/// Measurements from one round of one load on one server.
#[derive(Clone, Debug, Default)]
pub struct Round {
    /// How long each call took, in nanoseconds, ascending.
    pub latencies: Vec<u64>,
    /// From the first call to the last answer.
    pub took: Duration,
    /// CPU time of all members.
    pub cpu: Duration,
    /// Resident memory of the largest member afterwards, in bytes.
    pub resident: u64,
    /// The most resident memory without a file behind it that a member has afterwards, in bytes.
    pub anonymous: u64,
    /// CPU time of the single-threaded load generator.
    pub generator_cpu: Duration,
    /// Its resident memory, in bytes.
    pub generator_resident: u64,
}

impl Round {
    /// The latency at quantile `permille`, in milliseconds.
    fn quantile(&self, permille: usize) -> f64 {
        let index = self.latencies.len() * permille / 1_000;
        self.latencies.get(index).map_or(0.0, |nanos| *nanos as f64 / 1e6)
    }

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
    /// The rounds of each server.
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

/// A metric: heading, CSV name, decimal places, and its value for a round.
type Metric = (&'static str, &'static str, usize, fn(&Round) -> f64);

/// The metrics compared between servers.
const COMPARED: [Metric; 6] = [
    ("calls/s", "calls_per_s", 0, |it| it.calls() / it.took.as_secs_f64()),
    ("CPU µs/call", "cpu_us", 1, |it| it.cpu.as_secs_f64() * 1e6 / it.calls()),
    ("median ms", "median_ms", 3, |it| it.quantile(500)),
    ("p99 ms", "p99_ms", 3, |it| it.quantile(990)),
    ("memory MB", "resident_mb", 1, |it| it.resident as f64 / 1e6),
    ("anonymous MB", "anonymous_mb", 1, |it| it.anonymous as f64 / 1e6),
];

/// Those of them in the summary: throughput, p99 latency and CPU time.
const SUMMARY: [&Metric; 3] = [&COMPARED[0], &COMPARED[3], &COMPARED[1]];

/// Load generator metrics. At 100% CPU, the generator is the bottleneck.
const GENERATOR: [Metric; 2] = [
    ("load CPU %", "generator_percent", 0, |it| 100.0 * it.generator_cpu.div_duration_f64(it.took)),
    ("load MB", "generator_mb", 0, |it| it.generator_resident as f64 / 1e6),
];

fn metrics() -> impl Iterator<Item = &'static Metric> {
    COMPARED.iter().chain(&GENERATOR)
}

fn median(rounds: &[Round], of: fn(&Round) -> f64) -> f64 {
    let mut values: Vec<f64> = rounds.iter().map(of).collect();
    values.sort_unstable_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}

/// A table for `Load::add_rows`.
fn detailed() -> Table {
    let metrics = metrics().map(|metric| Column::number(metric.0));
    Table::new([Column::text("")].into_iter().chain(metrics))
}

impl Load {
    fn title(&self) -> String {
        format!("{}; members: {}, clients: {}", self.name, self.members, self.clients)
    }

    /// The median of a metric for the server with this index.
    fn figure(&self, server: usize, (_, _, digits, of): &Metric) -> String {
        format!("{:.digits$}", median(&self.rounds[server], *of))
    }

    /// That median divided by the first server's.
    fn ratio(&self, server: usize, (.., of): &Metric, digits: usize) -> String {
        let ratio = median(&self.rounds[server], *of) / median(&self.rounds[0], *of);
        if ratio.is_finite() { format!("{ratio:.digits$}") } else { "-".to_owned() }
    }

    /// Adds a row per server, each but the first followed by a row of ratios.
    fn add_rows(&self, table: &mut Table, servers: &[String]) {
        for (index, server) in servers.iter().enumerate() {
            let measurements = metrics().map(|metric| self.figure(index, metric));
            table.row([format!("  {server}")].into_iter().chain(measurements).map(Cell::from));
            if index > 0 {
                let ratios = COMPARED.iter().map(|metric| self.ratio(index, metric, 3));
                let ratios = ratios.chain(GENERATOR.map(|_| String::new()));
                table.row(["  ratio".to_owned()].into_iter().chain(ratios).map(Cell::from));
            }
        }
    }

    fn section(&self, servers: &[String]) -> Markup {
        let mut table = detailed();
        self.add_rows(&mut table, servers);
        html! { details { summary { (self.title()) } (table) (self.histogram(servers)) } }
    }

    /// The latency histogram over all rounds.
    fn histogram(&self, servers: &[String]) -> Markup {
        let all = || self.rounds.iter().flatten().flat_map(|round| &round.latencies);
        let Some((least, most)) = all().min().zip(all().max()) else { return Markup::default() };
        let scale = Scale::new(*least, *most);
        let shares = |rounds: &Vec<Round>| {
            let (mut bins, calls) = ([0.0; BINS], rounds.iter().map(Round::calls).sum::<f64>());
            for latency in rounds.iter().flat_map(|round| &round.latencies) {
                bins[(scale.position(*latency) * BINS as f64) as usize] += 100.0 / calls;
            }
            bins
        };
        let shares: Vec<[f64; BINS]> = self.rounds.iter().map(shares).collect();
        let top = shares.iter().flatten().copied().fold(1.0, f64::max).ceil();
        let line = |(server, bins): (&String, &[f64; BINS])| {
            let corners = (0..2 * BINS).map(|at| (at.div_ceil(2) as f64, bins[at / 2]));
            let point = |(x, y)| Point { at: (x / BINS as f64, y / top), tooltip: String::new() };
            Line { name: server.clone(), points: corners.map(point).collect() }
        };
        let x_labels =
            scale.marks().map(|it| (scale.position(it), format!("{} ms", it as f64 / 1e6)));
        Plot {
            label: "latency distribution",
            x_labels: x_labels.collect(),
            y_labels: vec![(0.0, "0 %".to_owned()), (1.0, format!("{top} %"))],
            lines: servers.iter().zip(&shares).map(line).collect(),
            marked: None,
        }
        .svg()
    }
}

impl Report {
    /// A table for a terminal.
    pub fn text(&self) -> String {
        let mut table = detailed();
        for load in &self.loads {
            table.heading(load.title());
            load.add_rows(&mut table, &self.servers);
        }
        table.text()
    }

    /// The figures of every round.
    pub fn csv(&self) -> String {
        let names = ["members", "load", "clients", "server", "round"];
        let names = names.into_iter().chain(metrics().map(|metric| metric.1));
        let mut table = Table::new(names.map(Column::text));
        for Load { members, name, clients, rounds } in &self.loads {
            for (server, rounds) in self.servers.iter().zip(rounds) {
                for (number, round) in (1_u64..).zip(rounds) {
                    let which = cells![u64::from(*members), name, *clients as u64, server, number];
                    let figure = |(_, _, digits, of): &Metric| format!("{:.digits$}", of(round));
                    table.row(which.into_iter().chain(metrics().map(figure).map(Cell::from)));
                }
            }
        }
        table.csv()
    }

    /// A row for each load, with the servers side by side.
    fn summary(&self) -> Table {
        let servers = |metric| (0..self.servers.len()).map(move |server| (server, metric));
        let compared = || SUMMARY.into_iter().flat_map(servers);
        let heading = |(server, metric): (usize, &Metric)| {
            Column::number(format!("{} {}", self.servers[server], metric.0))
        };
        let which = [Column::text("load"), Column::number("members"), Column::number("clients")];
        let mut table = Table::new(which.into_iter().chain(compared().map(heading)));
        for load in &self.loads {
            let figure = |(server, metric): (usize, &Metric)| match server {
                0 => load.figure(0, metric),
                _ => {
                    format!("{} (× {})", load.figure(server, metric), load.ratio(server, metric, 2))
                }
            };
            let name = Cell::from(&load.name).class("name");
            let which = cells![name, u64::from(load.members), load.clients as u64];
            table.row(which.into_iter().chain(compared().map(figure).map(Cell::from)));
        }
        table
    }

    /// The page: a summary, then for each load all its figures and a histogram of latencies.
    pub fn page(&self, command: &str) -> String {
        let title = "detsim bench process";
        let body = html! {
            header { h1 { (title) } p.command { code { (command) } } }
            main {
                section.summary {
                    h2 { "Summary" }
                    (self.summary())
                    p.rest {
                        "Medians of the rounds; ratios are to the first server. "
                        "CPU time is summed over all members."
                    }
                }
                section {
                    h2 { "Each load, with its latency distribution" }
                    p.rest {
                        "Memory is the largest member's; the kernel cannot reclaim its anonymous "
                        "part. The last two columns are the load generator's: at 100 % CPU it is "
                        "the bottleneck."
                    }
                    @for load in &self.loads { (load.section(&self.servers)) }
                }
            }
        };
        document(title, STYLE, &body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rounds of a second with a hundred calls, of 1 to 100 ms.
    fn report() -> Report {
        let round = |cpu_ms| Round {
            latencies: (1..=100).map(|ms| ms * 1_000_000).collect(),
            took: Duration::from_secs(1),
            cpu: Duration::from_millis(cpu_ms),
            generator_cpu: Duration::from_millis(250),
            ..Round::default()
        };
        let rounds = vec![[10, 90, 20].map(round).to_vec(), [5, 4, 3].map(round).to_vec()];
        let load = Load { members: 3, name: "put".to_owned(), clients: 8, rounds };
        Report { servers: vec!["one".to_owned(), "<other>".to_owned()], loads: vec![load] }
    }

    #[test]
    fn medians_are_compared_with_those_of_the_first_server() {
        let text = report().text();
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(
            text.lines().skip(1).map(words).collect::<Vec<_>>(),
            [
                "put; members: 3, clients: 8",
                "one 100 200.0 51.000 100.000 0.0 0.0 25 0",
                "<other> 100 40.0 51.000 100.000 0.0 0.0 25 0",
                "ratio 1.000 0.200 1.000 1.000 - -",
            ]
        );
    }

    #[test]
    fn the_page_opens_with_the_servers_side_by_side() {
        let summary = report().summary().csv_rows();
        assert_eq!(
            summary,
            "put,3,8,100,100 (× 1.00),100.000,100.000 (× 1.00),200.0,40.0 (× 0.20)\n"
        );
        let page = report().page("detsim");
        assert!(page.find("(× 0.20)").unwrap() < page.find("<svg").unwrap());
    }

    #[test]
    fn the_page_has_a_histogram_for_each_server_and_the_csv_a_line_for_each_round() {
        let (page, csv) = (report().page("detsim"), report().csv());
        assert_eq!(page.matches("<polyline").count(), 2);
        assert!(page.contains(">50 ms<") && !page.contains("<other>"));
        assert_eq!(csv.lines().count(), 7);
        assert_eq!(csv.lines().nth(2), Some("3,put,8,one,2,100,900.0,51.000,100.000,0.0,0.0,25,0"));
    }
}
