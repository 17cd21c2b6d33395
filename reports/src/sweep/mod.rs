//! Renders the HTML report of many runs. It shows their verdicts, the failures grouped by signature
//! with links to the runs' own reports, a grid of scenarios by seeds, and the slowest runs.

pub mod catalog;
pub mod code;
pub mod correlation;
mod overlaps;
pub mod requests;
pub mod situations;
pub mod swarm;

use std::collections::BTreeSet;

use maud::{Html, html};

use self::catalog::Catalog;
use crate::cells;
use crate::render::html::{self, address, document, grouped, prose, script};
use crate::render::table::{Cell, Table};
use crate::summary::{REASONS_MAX, Totals, by_scenario_and_world, clock};
use detsim_outcomes::command;
use detsim_outcomes::groups::{Group, groups};
use detsim_outcomes::nights::test_title;
use detsim_outcomes::run_summary::RunSummary;
use detsim_outcomes::tally::Tally;
use detsim_record::Verdict;
use detsim_record::words::seconds;

pub(crate) const STYLE: &str = concat!(
    include_str!("../render/base.css"),
    include_str!("../render/verdict.css"),
    include_str!("sweep.css")
);
const SCRIPT: &str = include_str!("sweep.js");

/// A scenario with more runs than this gets a proportional bar instead of one cell per run.
const CELLS_MAX: usize = 240;
/// Maximum number of runs listed per failure.
const LISTED_MAX: usize = 25;
/// Maximum number of further runs per failure, which get only a link.
const LINKED_MAX: usize = 200;
/// Maximum number of runs in the table of the slowest.
const SLOWEST_MAX: usize = 10;

/// Renders the HTML report of many runs, and appends the sections in `last`. Each run links to the
/// path in its `html_report`.
pub fn index(title: &str, runs: &[RunSummary], catalog: &Catalog, last: &Html) -> String {
    document(title, STYLE, &body(title, runs, catalog, &[], &catalog.demonstrations(), last))
}

/// Renders the body of the report. The caller adds `measurements` to the header, the sections in
/// `after_failures` above the table of scenarios, and those in `last` at the end.
fn body(
    title: &str,
    runs: &[RunSummary],
    catalog: &Catalog,
    measurements: &[(&str, String)],
    after_failures: &Html,
    last: &Html,
) -> Html {
    html! {
        (header(title, runs, measurements))
        main {
            (failures(runs)) (crate::render::tally::tally_section(&Tally::of(runs), &[]))
            (app_goals(runs)) (after_failures)
            (scenarios(runs, catalog)) (slowest(runs)) (last)
        }
        (script(&[html::COPY, SCRIPT]))
    }
}

fn app_goals(runs: &[RunSummary]) -> Html {
    let mut table = Table::new(["coverage goal"]).numbers(["runs"]);
    for (goal, count) in detsim_outcomes::run_summary::app_goals(runs) {
        table.row_with_class((count == 0).then_some("never"), cells![goal, count]);
    }
    table.section(
        "Coverage goals of the applications",
        "The applications' assertions expect some run to reach each of these conditions. The table \
         shows how many runs did.",
    )
}

/// Renders the verdicts, the title and the totals, followed by the measurements in `more`.
fn header(title: &str, runs: &[RunSummary], more: &[(&str, String)]) -> Html {
    let totals = Totals::of(runs);
    let scenarios: BTreeSet<&str> = runs.iter().map(|run| run.scenario.as_str()).collect();
    let mut measurements = vec![
        ("runs", grouped(totals.runs)),
        ("scenarios", grouped(scenarios.len() as u64)),
        ("operations", grouped(totals.operations)),
        (clock(runs), format!("{} s", seconds(totals.simulated_ns, 1))),
        ("cpu", format!("{} s", seconds(totals.cpu_ns, 2))),
    ];
    let servers: BTreeSet<String> = runs.iter().flat_map(RunSummary::tested).collect();
    measurements.extend(servers.into_iter().map(|server| ("server", server)));
    html! {
        header {
            span class={ "verdict " (totals.worst().name()) } { (totals.verdicts()) }
            h1 { (title) }
            (html::measurements(&[&measurements[..], more].concat()))
        }
    }
}

/// Renders a note on the runs with warnings, and an article for each kind of failure.
fn failures(runs: &[RunSummary]) -> Html {
    let groups = groups(runs);
    let warned = Vec::from_iter(runs.iter().filter(|run| !run.warnings.is_empty()));
    html! {
        @if let Some(first) = warned.first() {
            p.verdict.undecided { "with warnings in " (warned.len()) " of " (runs.len()) " runs" }
            p { (first.warnings.join(", ")) ": " code { (first.command) } }
        }
        @if groups.is_empty() {
            p.sentence { "No run failed." }
        } @else {
            section { @for group in &groups { (failure(group)) } }
        }
    }
}

fn failure(group: &Group<'_>) -> Html {
    // A group is never empty, and its first run is the best example of the failure.
    let example = group.runs[0];
    let verdict = group.verdict.name();
    let count = group.runs.len();
    let (listed, rest) = group.runs.split_at(count.min(LISTED_MAX));
    html! {
        article.finding {
            h2 { (group.name) }
            p.what { (verdict) " in " (detsim_record::words::counted(count, "runs")) }
            p.sentence { (prose(example.headline())) }
            @if !example.last_output.is_empty() { pre { (example.last_output.join("\n")) } }
            @if let Some(small) = &example.small {
                p.explanation {
                    (small.verb()) " " a href=(address(&small.html_report)) { (small.needs) } ": "
                    a href=(address(&small.scenario)) { "scenario" }
                    @if small.is_unfinished {
                        ". Shrinking is unfinished; to continue: "
                        code { (command::line(["detsim", "shrink", small.scenario.as_str()])) }
                    }
                }
                p.explanation { (prose(&crate::shrinking::confirmation(&small.confirmation))) }
                (crate::shrinking::suspects_html(&small.suspects))
            }
            (html::command(&example.command.to_string()))
            (failed_runs(listed))
            @if !rest.is_empty() {
                p.rest {
                    "and " (rest.len()) " more:"
                    @for run in rest.iter().take(LINKED_MAX) {
                        " " a href=[run.html_report.as_deref().map(address)] { (run.seed) }
                    }
                }
            }
        }
    }
}

fn failed_runs(runs: &[&RunSummary]) -> Table {
    let time = format!("{} s", clock(runs.iter().copied()));
    let mut table = Table::new(["scenario", "world"]).numbers(["seed", "operations", &time]);
    for run in runs {
        let seed = Cell::from(run.seed.to_string()).link(run.html_report.as_deref());
        let simulated = seconds(run.simulated_ns, 1);
        table.row(cells![scenario(run), &run.world, seed, run.operations, simulated]);
    }
    table
}

/// A run's scenario, linked to the run's report if it has one.
fn scenario(run: &RunSummary) -> Cell {
    Cell::from(test_title(&run.scenario)).class("name").link(run.html_report.as_deref())
}

/// Renders the table that has a row for each scenario and world.
fn scenarios(runs: &[RunSummary], catalog: &Catalog) -> Html {
    let time = format!("{} s", clock(runs));
    let mut table = Table::new(["scenario", "world", "verdict", "seeds"]).numbers([
        "runs",
        "operations",
        &time,
        "cpu s",
    ]);
    for ((scenario, world), mut runs) in by_scenario_and_world(runs) {
        runs.sort_by_key(|run| run.seed);
        let totals = Totals::of(runs.iter().copied());
        let worst = totals.worst();
        let row = cells![
            Cell::default().markup(catalog.describe(scenario)).class("name"),
            world,
            Cell::from(totals.verdicts()).class(worst.name()),
            Cell::default().markup(seeds(&runs, &totals)),
            totals.runs,
            totals.operations,
            seconds(totals.simulated_ns, 1),
            seconds(totals.cpu_ns, 2),
        ];
        table.row_with_class((worst == Verdict::Passed).then_some("all-passed"), row);
        // The notes say why runs were skipped or undecided. An overruled run has a signature, but
        // that names a criterion of the command, such as `--fail-on remarks`, and not a finding.
        let without_finding =
            runs.iter().filter(|run| run.signature.is_empty() || run.overruled.is_some());
        let reasons: BTreeSet<&str> = without_finding.map(|run| run.explanation.as_str()).collect();
        for reason in reasons.into_iter().filter(|reason| !reason.is_empty()).take(REASONS_MAX) {
            table.note(reason);
        }
    }
    html! {
        section.scenarios {
            div.bar {
                h2 { "Scenarios" }
                input type="search" id="by-name" placeholder="name" aria-label="name";
                label { input type="checkbox" id="only-failed"; " hide passed" }
            }
            (table)
        }
    }
}

/// Draws a coloured cell for each seed. With too many seeds, it draws one bar per verdict instead.
fn seeds(runs: &[&RunSummary], totals: &Totals) -> Html {
    html! {
        span.cells {
            @if runs.len() > CELLS_MAX {
                @for (verdict, count) in totals.by_verdict.iter().rev() {
                    i class={ "part " (verdict.name()) } style={ "flex-grow:" (count) }
                        title={ (count) " " (verdict.name()) } {}
                }
            } @else {
                @for run in runs {
                    a class=(run.verdict.name()) href=[run.html_report.as_deref().map(address)]
                        title={ "seed " (run.seed) ": " (run.verdict.name()) } {}
                }
            }
        }
    }
}

/// Renders the runs that took the most CPU time, or nothing if no run has a measured time.
fn slowest(runs: &[RunSummary]) -> Html {
    let mut costly: Vec<&RunSummary> = runs.iter().filter(|run| run.cpu_ns > 0).collect();
    costly.sort_by_key(|run| std::cmp::Reverse(run.cpu_ns));
    let mut table = Table::new(["scenario", "world"])
        .numbers(["seed"])
        .texts(["verdict"])
        .numbers(["cpu s", &format!("{} s", clock(runs)), "operations"])
        .texts(["replay"]);
    for run in costly.into_iter().take(SLOWEST_MAX) {
        table.row(cells![
            scenario(run),
            &run.world,
            run.seed,
            Cell::from(run.verdict.name()).class(run.verdict.name()),
            seconds(run.cpu_ns, 2),
            seconds(run.simulated_ns, 1),
            run.operations,
            Cell::from(run.command.to_string()).class("v name"),
        ]);
    }
    html! { @if !table.is_empty() { section { h2 { "Slowest" } (table) } } }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_record::samples::{healthy, stale_read};

    fn runs(count: u64) -> Vec<RunSummary> {
        let mut runs: Vec<RunSummary> =
            (1..=count).map(|seed| RunSummary { seed, ..RunSummary::of(&healthy()) }).collect();
        for seed in [7, 8] {
            let html_report = Some(format!("partition/leader #{seed}.html"));
            runs.push(RunSummary { seed, html_report, ..RunSummary::of(&stale_read()) });
        }
        runs
    }

    #[test]
    fn failures_are_grouped_with_links_to_their_reports() {
        let text = index("nightly", &runs(3), &Catalog::default(), &html! {});
        assert_eq!(text.matches("<article").count(), 1);
        assert!(text.contains("stale-read</h2><p class=\"what\">safety in 2 runs"));
        assert!(text.contains("<a href=\"./partition/leader%20%237.html\">7</a>"));
        assert!(text.contains("detsim replay partition/leader-isolated --seed 7"));
        assert!(text.contains("title=\"seed 3: passed\""));
        assert!(!text.contains("http://") && !text.contains("https://"));
    }

    #[test]
    fn a_scenario_has_its_description_and_a_link_to_its_text() {
        let run = RunSummary::of(&healthy());
        let description = "Nothing <breaks>.".to_owned();
        let text = "cluster n1".to_owned();
        let entry = catalog::Entry { description, text, ..catalog::Entry::default() };
        let catalog = Catalog { scenarios: [(run.scenario.clone(), entry)].into(), found: vec![] };
        let text = index("run", &[run], &catalog, &html! {});
        assert!(text.contains("Nothing &lt;breaks&gt;.") && text.contains("scenarios.html#s0"));
        assert!(catalog.html().contains("id=\"s0\"") && catalog.html().contains("cluster n1"));
    }

    #[test]
    fn the_command_that_continues_shrinking_is_quoted() {
        let small = detsim_outcomes::run_summary::ShrunkRun {
            needs: "3 members".to_owned(),
            has_untested: true,
            is_unfinished: true,
            failing_seeds: 0,
            confirmation: Default::default(),
            suspects: Vec::new(),
            explanation: String::new(),
            consequences: Vec::new(),
            scenario: "my test-7-small.scenario".to_owned(),
            html_report: "my test-7-small.html".to_owned(),
        };
        let run = RunSummary { small: Some(small), ..RunSummary::of(&stale_read()) };
        let text = index("run", &[run], &Catalog::default(), &html! {});
        assert!(text.contains("detsim shrink 'my test-7-small.scenario'"), "{text}");
    }

    #[test]
    fn the_table_of_scenarios_shows_the_title_of_generated_ones() {
        let scenario = detsim_outcomes::tally::GENERATED.to_owned();
        let run = RunSummary { scenario, ..RunSummary::of(&healthy()) };
        let table = scenarios(&[run], &Catalog::default()).into_string();
        assert!(table.contains(">generated scenarios</td>"), "{table}");
    }

    #[test]
    fn many_seeds_become_proportions() {
        let text = index("nightly", &runs(500), &Catalog::default(), &html! {});
        assert!(text.contains("style=\"flex-grow:500\" title=\"500 passed\""));
        assert!(!text.contains("title=\"seed 3: passed\""));
    }

    #[test]
    fn hostile_names_stay_text() {
        let scenario = "<img src=x onerror=alert(1)>\"".to_owned();
        let html_report = Some("javascript:alert(1)\"".to_owned());
        let run = RunSummary { scenario, html_report, ..RunSummary::of(&stale_read()) };
        let text = index("<script>", &[run], &Catalog::default(), &html! {});
        assert!(!text.contains("<img"));
        assert!(text.contains("<h1>&lt;script&gt;</h1>"));
        assert!(text.contains("href=\"./javascript%3Aalert%281%29%22\""));
    }

    #[test]
    fn the_report_says_when_no_run_failed() {
        assert!(
            index("run", &[RunSummary::of(&healthy())], &Catalog::default(), &html! {})
                .contains("No run failed.")
        );
        assert!(index("run", &[], &Catalog::default(), &html! {}).contains("No run failed."));
    }
}
