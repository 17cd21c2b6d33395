//! Reports of a swarm sweep, where each run has its own configuration: verdicts, goals reached and
//! missed, and the failure rate of each feature.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use internment::Intern;
use maud::{Markup, html};
use serde::{Deserialize, Serialize};

use super::requests::{self, RequestCoverage};
use super::{body, correlation, counts};
use crate::cells;
use crate::obligations::{Counts, Totals};
use crate::render::html::{document, grouped};
use crate::render::table::{Cell, Column, Table};
use crate::run_summary::RunSummary;
use detsim_record::Verdict;
use detsim_record::words::counted;
use detsim_record::words::seconds;

/// A name that many runs share. A night keeps some eighty for each of its seeds.
pub type Label = Intern<String>;

/// Labels with these names.
pub fn labels<T: AsRef<str>>(names: &[T]) -> Vec<Label> {
    names.iter().map(|name| Label::from_ref(name.as_ref())).collect()
}

/// The result of one seed, or of a branch of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedResult {
    /// Its run.
    #[serde(rename = "outline")]
    pub summary: RunSummary,
    /// The names of the drawn features: `nemesis kill`.
    pub features: Vec<Label>,
    /// The names of the goals that it reached.
    pub goals: Vec<Label>,
    /// How its requests ended, `put lease: is refused`.
    #[serde(default)]
    pub requests: Vec<Label>,
    /// How many obligations each rule checked and exempted.
    #[serde(default)]
    pub obligations: Counts,
    /// It ran twice, and the traces were compared.
    pub repeated: bool,
    /// The scenario that was drawn; empty after `forget_details`.
    pub script: String,
}

impl SeedResult {
    /// Identifies the run within a sweep.
    pub fn key(&self) -> (u64, u64) {
        (self.summary.seed, self.summary.branch)
    }

    /// Frees what no report shows of a run that passed, which is most of its memory: the scenario,
    /// and of a branch also what it has from its seed.
    pub fn forget_details(&mut self) {
        if self.summary.has_failed() {
            return;
        }
        self.script = String::new();
        if self.summary.branch > 0 {
            (self.features, self.summary.remarks) = Default::default();
        }
    }
}

/// The runs that are not branches. Only they are independent samples.
fn seeds(runs: &[SeedResult]) -> impl Iterator<Item = &SeedResult> {
    runs.iter().filter(|run| run.summary.branch == 0)
}

/// How many runs are branches.
fn branches(runs: &[SeedResult]) -> u64 {
    (runs.len() - seeds(runs).count()) as u64
}

/// A condition that a sweep should reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CoverageGoal<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its description.
    pub meaning: &'a str,
}

/// What a sweep could reach.
#[derive(Clone, Debug, Default)]
pub struct CoverageGoals<'a> {
    /// Goals, in display order.
    pub goals: Vec<CoverageGoal<'a>>,
    /// Requests, and how each can end.
    pub requested: requests::Table<'a>,
    /// All rules, as `checker/rule`.
    pub rules: Vec<String>,
}

/// The obligations of all seeds.
fn obligations(runs: &[SeedResult], coverage: &CoverageGoals<'_>) -> Totals {
    Totals::of(&coverage.rules, seeds(runs).map(|run| &run.obligations))
}

/// The runs' request coverage.
fn request_coverage(runs: &[SeedResult]) -> RequestCoverage {
    let mut requested = RequestCoverage::default();
    seeds(runs).for_each(|run| requested.add(&run.summary, &run.requests));
    requested
}

/// How many seeds reached each goal, in the goals' order.
pub fn reached<'a>(
    runs: &[SeedResult],
    coverage: &[CoverageGoal<'a>],
) -> Vec<(CoverageGoal<'a>, u64)> {
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for name in seeds(runs).flat_map(|run| &run.goals) {
        *counts.entry(name).or_default() += 1;
    }
    let count = |aim: &CoverageGoal<'_>| counts.get(aim.name).copied().unwrap_or(0);
    coverage.iter().map(|aim| (*aim, count(aim))).collect()
}

/// Seeds per core-hour, based on CPU time so far; `None` if none was measured.
pub fn per_core_hour(runs: &[SeedResult]) -> Option<u64> {
    let cost: u64 = runs.iter().map(|run| run.summary.cpu_ns).sum();
    let hour = 3_600_000_000_000_u128 * seeds(runs).count() as u128;
    (cost > 0).then(|| (hour / u128::from(cost)) as u64)
}

/// The 1-based position, in seed order, of the last run that reached a new goal or request outcome.
pub fn last_new_coverage(runs: &[SeedResult]) -> usize {
    let mut seen: BTreeSet<&str> = BTreeSet::new();
    let mut last = 0;
    for (number, run) in (1..).zip(seeds(runs)) {
        for reached in run.goals.iter().chain(&run.requests) {
            if seen.insert(reached) {
                last = number;
            }
        }
    }
    last
}

/// A line for the terminal on rate and repetitions, and one or more on goals.
pub fn summary(runs: &[SeedResult], coverage: &CoverageGoals<'_>) -> String {
    let mut text = String::new();
    if let Some(rate) = per_core_hour(runs) {
        let _ = writeln!(text, "{rate} seeds per core-hour");
    }
    if let count @ 1.. = branches(runs) {
        let _ = writeln!(text, "branches: {count} of {}", counted(runs.len(), "runs"));
    }
    let repeated = runs.iter().filter(|run| run.repeated).count();
    if repeated > 0 {
        let _ =
            writeln!(text, "{repeated} of {} repeated and compared", counted(runs.len(), "runs"));
    }
    let reached = reached(runs, &coverage.goals);
    let met = reached.iter().filter(|(_, count)| *count > 0).count();
    let _ = writeln!(text, "{met} of {} goals reached", coverage.goals.len());
    for (aim, _) in reached.iter().filter(|(_, count)| *count == 0) {
        let _ = writeln!(text, "  never: {} ({})", aim.name, aim.meaning);
    }
    text.push_str(&request_coverage(runs).summary(&coverage.requested));
    text.push_str(&obligations(runs, coverage).summary());
    let (learned, seeds) = (last_new_coverage(runs), seeds(runs).count());
    if learned < seeds {
        let _ = writeln!(text, "nothing new in the last {} of {seeds} seeds", seeds - learned);
    }
    text + &correlation::summary(runs)
}

/// The sweep as one line of JSON: figures, goals with counts, and those that were never reached.
pub fn json(runs: &[SeedResult], coverage: &CoverageGoals<'_>) -> String {
    let summaries: Vec<&RunSummary> = runs.iter().map(|run| &run.summary).collect();
    let verdicts: BTreeMap<&str, u64> = counts(summaries.iter().copied())
        .into_iter()
        .map(|(it, count)| (it.name(), count))
        .collect();
    let mut signatures: BTreeMap<&str, u64> = BTreeMap::new();
    for run in summaries.iter().filter(|run| run.has_failed()) {
        *signatures.entry(run.failure()).or_default() += 1;
    }
    let reached = reached(runs, &coverage.goals);
    let requested = request_coverage(runs);
    let goals: BTreeMap<&str, u64> =
        reached.iter().map(|(aim, count)| (aim.name, *count)).collect();
    let never = reached.iter().filter(|(_, count)| *count == 0).map(|(aim, _)| aim.name);
    let obligations = obligations(runs, coverage);
    let mut line = serde_json::json!({
        "seeds": seeds(runs).map(|run| run.summary.seed).collect::<BTreeSet<_>>().len(),
        "branches": branches(runs),
        "seeds_per_core_hour": per_core_hour(runs),
        "learned_until_seed_number": last_new_coverage(runs),
        "repeated": runs.iter().filter(|run| run.repeated).count(),
        "verdicts": verdicts,
        "signatures": signatures,
        "goals": goals,
        "goals_never_reached": never.collect::<Vec<&str>>(),
        "requests": requested.counts(),
        "obligations": obligations.by_rule(),
        "rules_that_checked_nothing": obligations.idle(),
    });
    let of_apps = crate::run_summary::app_goals(summaries);
    if !of_apps.is_empty() {
        line["app_goals"] = serde_json::json!(of_apps);
    }
    line.to_string()
}

/// The page of a sweep.
pub fn page(title: &str, runs: &[SeedResult], coverage: &CoverageGoals<'_>) -> String {
    let summaries: Vec<RunSummary> = runs.iter().map(|run| run.summary.clone()).collect();
    let mut more = Vec::new();
    if let count @ 1.. = branches(runs) {
        more.push(("seeds", grouped(seeds(runs).count() as u64)));
        more.push(("branches", grouped(count)));
    }
    more.extend(per_core_hour(runs).map(|rate| ("seeds per core-hour", grouped(rate))));
    let repeated = runs.iter().filter(|run| run.repeated).count() as u64;
    more.extend((repeated > 0).then(|| ("repeated", grouped(repeated))));
    more.push(("nothing new since seed no.", grouped(last_new_coverage(runs) as u64)));
    let own = html! {
        (correlation::section(runs))
        section { details {
            summary { "Coverage: goals, features and requests" }
            div.pair {
                (goals(&reached(runs, &coverage.goals), seeds(runs).count())) (features(runs))
            }
            (request_coverage(runs).section(&coverage.requested))
        } }
        (obligations(runs, coverage).section())
    };
    document(
        title,
        super::STYLE,
        &body(title, &summaries, &super::Catalog::default(), &more, (&own, &html! {})),
    )
}

fn goals(reached: &[(CoverageGoal<'_>, u64)], seeds: usize) -> Markup {
    let mut table = Table::new([
        Column::text("goal"),
        Column::text("meaning"),
        Column::number("seeds"),
        Column::number("per 1000"),
    ]);
    for (goal, count) in reached {
        let never = (*count == 0).then_some("never");
        let shown = never.map_or_else(|| Cell::from(*count), Cell::from);
        let share = count * 1_000 / (seeds.max(1) as u64);
        let name = Cell::from(goal.name).class("name");
        table.row_with_class(never, cells![name, goal.meaning, shown, share]);
    }
    html! {
        @if !table.is_empty() {
            section {
                h2 { "Goals" }
                p.rest {
                    "Conditions that a long sweep should sometimes reach. "
                    "A goal that no seed reaches is a coverage gap, not a failure."
                }
                (table)
            }
        }
    }
}

/// A feature's sort key: the text before its trailing number, then the number.
fn by_number(feature: &str) -> (&str, u64, &str) {
    let end = feature.trim_end_matches(|it: char| it.is_ascii_alphabetic());
    let words = end.trim_end_matches(|it: char| it.is_ascii_digit());
    match end[words.len()..].parse() {
        Ok(number) => (words, number, feature),
        Err(_) => (feature, 0, feature),
    }
}

/// How many seeds had a feature, how many of these failed, and what they cost.
fn features(runs: &[SeedResult]) -> Markup {
    let mut rows: BTreeMap<(&str, u64, &str), (u64, u64, u64)> = BTreeMap::new();
    for run in seeds(runs) {
        for feature in &run.features {
            let row = rows.entry(by_number(feature)).or_default();
            row.0 += 1;
            row.1 += u64::from(run.summary.has_failed());
            row.2 += run.summary.cpu_ns;
        }
    }
    let numbers = ["seeds", "failed", "per 1000", "cpu s per seed"].map(Column::number);
    let mut table = Table::new([Column::text("feature")].into_iter().chain(numbers));
    for ((.., feature), (count, failed, cpu_ns)) in rows {
        let cost = seconds(cpu_ns / count, 2);
        table.row(cells![feature, count, failed, failed * 1_000 / count, cost]);
    }
    html! {
        @if !table.is_empty() {
            section {
                h2 { "Features" }
                p.rest { "Failure rate by feature. Look at the outliers first." }
                (table)
            }
        }
    }
}

/// The worst verdict of a sweep.
pub fn worst(runs: &[SeedResult]) -> Verdict {
    runs.iter().map(|run| run.summary.verdict).max().unwrap_or(Verdict::Skipped)
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_record::samples::{healthy, stale_read};

    fn coverage() -> CoverageGoals<'static> {
        CoverageGoals {
            goals: vec![
                CoverageGoal { name: "split-vote", meaning: "a vote was split" },
                CoverageGoal { name: "torn-tail", meaning: "a tail was torn <off>" },
            ],
            requested: requests::Table {
                requests: vec!["get", "put"],
                endings: vec!["succeeds", "is lost"],
            },
            rules: Vec::new(),
        }
    }

    fn runs() -> Vec<SeedResult> {
        let swept = |seed, run: &detsim_record::RunRecord, goals: &[&str]| SeedResult {
            summary: RunSummary { seed, cpu_ns: 500_000_000, ..RunSummary::of(run) },
            features: labels(&["nemesis kill"]),
            goals: labels(goals),
            requests: if seed < 3 { labels(&["put: is lost"]) } else { Vec::new() },
            obligations: Counts::default(),
            repeated: seed == 1,
            script: String::new(),
        };
        vec![
            swept(1, &healthy(), &["split-vote"]),
            swept(2, &healthy(), &[]),
            swept(3, &stale_read(), &["split-vote"]),
        ]
    }

    #[test]
    fn goals_are_counted_and_those_never_reached_are_named() {
        let text = summary(&runs(), &coverage());
        let expected = "7200 seeds per core-hour\n1 of 3 runs repeated and compared\n\
                        1 of 2 goals reached\n  never: torn-tail (a tail was torn <off>)\n\
                        1 of 4 request outcomes covered\n\
                        nothing new in the last 2 of 3 seeds\n";
        assert_eq!(text, expected);
        let line: serde_json::Value = serde_json::from_str(&json(&runs(), &coverage())).unwrap();
        assert_eq!(line["goals"]["split-vote"], 2);
        assert_eq!(line["goals_never_reached"], serde_json::json!(["torn-tail"]));
        assert_eq!(line["signatures"]["linearizability/stale-read"], 1);
    }

    #[test]
    fn the_page_counts_branches_apart_from_seeds() {
        let mut runs = runs();
        assert!(!page("", &runs, &coverage()).contains("<dt>branches"));
        runs[0].summary.branch = 1;
        let text = page("", &runs, &coverage());
        assert!(text.contains("<dt>seeds</dt><dd>2</dd></div><div><dt>branches</dt><dd>1<"));
        assert!(text.contains("<td>nemesis kill</td><td class=\"n\">2<"));
    }

    #[test]
    fn the_page_has_goals_features_and_failures() {
        let text = page("detsim sweep", &runs(), &coverage()).replace("</td>", "");
        assert!(text.contains(
            "<tr class=\"never\"><td class=\"name\">torn-tail<td>a tail was torn &lt;off&gt;"
        ));
        assert!(
            text.contains("<td>nemesis kill<td class=\"n\">3<td class=\"n\">1<td class=\"n\">333")
        );
        assert!(
            text.contains("<tr><td>get<td class=\"n rest\">never<td class=\"n rest\">never</tr>")
        );
        assert!(text.contains("<td class=\"n\" title=\"operations/quiet with seed 1\">2</tr>"));
        assert!(text.contains("linearizability/stale-read"));
        assert!(text.contains("<dt>seeds per core-hour</dt><dd>7\u{2009}200</dd>"));
    }
}
