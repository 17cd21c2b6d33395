//! Renders the reports of a swarm sweep, in which each seed generates its own scenario. They show
//! the verdicts, the coverage goals that were reached and missed, and the failure rate of each
//! feature.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};

use super::{body, code, correlation, overlaps, requests};
use crate::cells;
use crate::obligations;
use crate::render::html::{document, grouped, prose};
use crate::render::table::{Cell, Table};
use crate::summary::Totals;
use detsim_outcomes::groups::groups;
use detsim_outcomes::nights::Warning;
use detsim_outcomes::sweep::{FeatureTally, Results};
use detsim_record::words::{counted, seconds};

/// A condition that a sweep should reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CoverageGoal<'a> {
    /// The coverage goal's name.
    pub name: &'a str,
    /// A description of the condition.
    pub meaning: &'a str,
}

/// Everything that a sweep could cover, against which its actual coverage is reported.
#[derive(Clone, Debug, Default)]
pub struct CoverageGoals<'a> {
    /// The coverage goals, in display order.
    pub goals: Vec<CoverageGoal<'a>>,
    /// The states that may overlap, in display order.
    pub states: Vec<CoverageGoal<'a>>,
    /// The kinds of request and their possible outcomes.
    pub requested: requests::RequestTable<'a>,
    /// All rules, as `checker/rule`.
    pub rules: Vec<String>,
    /// The features that this sweep cannot generate, each with the reason.
    pub left_out: Vec<String>,
    /// What was changed or assumed when deployment files were read.
    pub caveats: Vec<String>,
}

/// Pairs each coverage goal with the number of seeds that reached it.
pub fn seeds_per_goal<'a>(
    results: &Results,
    goals: &[CoverageGoal<'a>],
) -> Vec<(CoverageGoal<'a>, u64)> {
    let counts = results.goals.counts();
    let count = |goal: &CoverageGoal<'_>| counts.get(goal.name).copied().unwrap_or(0);
    goals.iter().map(|goal| (*goal, count(goal))).collect()
}

/// Summarizes the sweep's speed, determinism checks and coverage for a terminal. The individual
/// gaps are listed only in the HTML report.
pub fn summary(results: &Results, coverage: &CoverageGoals<'_>) -> String {
    let mut text = String::new();
    let runs = counted(results.runs.len(), "runs");
    if let Some(rate) = results.per_core_hour() {
        text += &format!("{rate} seeds per core-hour\n");
    }
    if results.repeated > 0 {
        text += &format!("{} of {runs} repeated to check determinism\n", results.repeated);
    }
    text.push_str(&overlaps::summary(&results.goals, &coverage.states));
    let counts = seeds_per_goal(results, &coverage.goals);
    let reached = counts.iter().filter(|(_, count)| *count > 0).count();
    text += &format!("{reached} of {} coverage goals reached\n", coverage.goals.len());
    text.push_str(&coverage.requested.summary(&results.requests));
    text.push_str(&obligations::summary(&results.obligations.with_rules(&coverage.rules)));
    let last_new = results.last_new_coverage();
    let seeds = results.runs.len();
    if last_new < seeds {
        text += &format!("no new coverage in the last {} of {seeds} seeds\n", seeds - last_new);
    }
    text + &correlation::summary(&results.feature_counts)
}

/// The lines of [`limits`], followed by those of [`weak_profiles`].
fn caveats(results: &Results, coverage: &CoverageGoals<'_>) -> Vec<String> {
    let mut lines = limits(results, coverage);
    lines.extend(weak_profiles(results).values().map(crate::notes::warning));
    lines
}

/// Describes what the sweep could not generate, what it changed in the server, and what it did not
/// measure.
pub fn limits(results: &Results, coverage: &CoverageGoals<'_>) -> Vec<String> {
    let mut lines = coverage.caveats.clone();
    lines.extend(coverage.left_out.iter().map(|feature| format!("not generated: {feature}")));
    // The generator in `sim/scenario/search` gives this name to the feature that sets
    // `go-variables`.
    if let Some(FeatureTally { seeds, .. }) = results.features.get("lowered limits") {
        let runs = counted(seeds, "runs");
        lines.push(format!("{runs} lowered limits in etcd's memory, with `option go-variables`"));
    }
    if let Some(code) = results.code.as_ref().filter(|code| code.runs < results.runs.len() as u64) {
        let measured = code.runs;
        let all = results.runs.len();
        lines.push(format!("line coverage was measured in only {measured} of the {all} runs"));
    }
    lines
}

/// Returns a warning for each profile that reached its subject (the situation that it is meant to
/// test) in fewer than half of its seeds. The keys are the profiles' names.
pub fn weak_profiles(results: &Results) -> BTreeMap<&str, Warning> {
    /// A profile with fewer seeds than this gets no warning, because the sample is too small.
    const SEEDS_MIN: u64 = 5;
    let mut warnings = BTreeMap::new();
    for (profile, &(reached, seeds)) in &results.subjects {
        if seeds >= SEEDS_MIN && reached * 2 < seeds {
            let warning = Warning::WeakProfile { profile: profile.clone(), reached, seeds };
            warnings.insert(profile.as_str(), warning);
        }
    }
    warnings
}

/// Renders the caveats and the line coverage for a terminal.
pub fn caveats_and_line_coverage(results: &Results, coverage: &CoverageGoals<'_>) -> String {
    let caveats = caveats(results, coverage).into_iter().map(|line| line + "\n");
    caveats.chain(results.code.as_ref().map(code::summary)).collect()
}

/// Returns the sweep's statistics and coverage as a JSON object.
pub fn json(results: &Results, coverage: &CoverageGoals<'_>) -> serde_json::Value {
    let verdicts = Totals::of(&results.runs).by_verdict;
    let mut signatures: BTreeMap<&str, u64> = BTreeMap::new();
    for run in results.runs.iter().filter(|run| run.has_failed()) {
        *signatures.entry(run.failure()).or_default() += 1;
    }
    let counts = seeds_per_goal(results, &coverage.goals);
    let goals: BTreeMap<&str, u64> =
        counts.iter().map(|(goal, count)| (goal.name, *count)).collect();
    let never = counts.iter().filter(|(_, count)| *count == 0).map(|(goal, _)| goal.name);
    let obligations = results.obligations.with_rules(&coverage.rules);
    let mut object = serde_json::json!({
        "seeds": results.runs.iter().map(|run| run.seed).collect::<BTreeSet<_>>().len(),
        "seeds_per_core_hour": results.per_core_hour(),
        "learned_until_seed_number": results.last_new_coverage(),
        "repeated": results.repeated,
        "verdicts": verdicts,
        "tally": crate::tally::json(&detsim_outcomes::tally::Tally::of(&results.runs)),
        "signatures": signatures,
        "goals": goals,
        "goals_never_reached": never.collect::<Vec<&str>>(),
        "overlaps": BTreeMap::from_iter(overlaps::counts(&results.goals, &coverage.states)),
        "requests": results.requests.counts(),
        "obligations": obligations.by_rule(),
        "rules_that_checked_nothing": obligations.untested(),
        "subjects": results.subjects,
        "not_drawn": coverage.left_out,
        "line_coverage": results.code.as_ref().map(code::json),
    });
    let situations = super::situations::counts(&results.runs);
    if !results.points.is_empty() {
        object["points"] = serde_json::json!(results.points);
    }
    if !situations.is_empty() {
        object["app_situations"] = serde_json::json!(situations);
    }
    let of_apps = detsim_outcomes::run_summary::app_goals(&results.runs);
    if !of_apps.is_empty() {
        object["app_goals"] = serde_json::json!(of_apps);
    }
    object
}

/// Renders the HTML report of a sweep.
pub fn html(title: &str, results: &Results, coverage: &CoverageGoals<'_>) -> String {
    let mut measurements = Vec::new();
    measurements.extend(results.per_core_hour().map(|rate| ("seeds per core-hour", grouped(rate))));
    if results.repeated > 0 {
        measurements.push(("repeated", grouped(results.repeated)));
    }
    let after_failures = html! {
        @if !results.warned.is_empty() {
            section {
                h2 { "Warnings" }
                p.rest { (prose(crate::summary::WARNINGS)) }
                @for group in &groups(&results.warned) { (super::failure(group)) }
            }
        }
        (super::situations::section(results))
        (correlation::section(&results.feature_counts))
    };
    // A user who passes a patch wants to know which of its lines ran, so expand that section.
    let has_patch = results.code.as_ref().is_some_and(|lines| lines.changed.is_some());
    let last = html! {
        section { details open[has_patch] {
            summary { "Coverage: states, lines, goals, features and requests" }
            @for line in caveats(results, coverage) { p.rest { (prose(&line)) } }
            @if let Some(lines) = &results.code { (code::section(lines)) }
            (overlaps::section(&results.goals, &coverage.states))
            div.pair {
                (goals(results, &coverage.goals))
                (features(results))
            }
            (coverage.requested.section(&results.requests))
        } }
        (obligations::of_totals(&results.obligations.with_rules(&coverage.rules)))
    };
    document(
        title,
        super::STYLE,
        &body(
            title,
            &results.runs,
            &super::Catalog::default(),
            &measurements,
            &after_failures,
            &last,
        ),
    )
}

/// Tabulates how many seeds reached each coverage goal.
fn goals(results: &Results, goals: &[CoverageGoal<'_>]) -> Html {
    let mut table = Table::new(["coverage goal", "meaning"]).numbers(["seeds", "per 1000"]);
    for (goal, count) in seeds_per_goal(results, goals) {
        let shown = if count == 0 { Cell::from("never") } else { Cell::from(count) };
        let share = count * 1_000 / (results.runs.len().max(1) as u64);
        let name = Cell::from(goal.name).class("name");
        table.row_with_class(
            (count == 0).then_some("never"),
            cells![name, goal.meaning, shown, share],
        );
    }
    table.section(
        "Goals",
        "A long sweep should reach each of these conditions at least once. A coverage goal that no \
         seed reaches is a gap in the testing, not a failure.",
    )
}

/// A feature's sort key: the text before its trailing number, then the number, and then the whole
/// name. The number may have a unit, so `delay 20ms` sorts before `delay 100ms`.
fn sort_key(feature: &str) -> (&str, u64, &str) {
    let without_unit = feature.trim_end_matches(|character: char| character.is_ascii_alphabetic());
    let words = without_unit.trim_end_matches(|character: char| character.is_ascii_digit());
    match without_unit[words.len()..].parse() {
        Ok(number) => (words, number, feature),
        Err(_) => (feature, 0, feature),
    }
}

/// Tabulates, for each feature, its number of seeds, its failures and its CPU time.
fn features(results: &Results) -> Html {
    let rows = results.features.iter().map(|(feature, tally)| (sort_key(feature), *tally));
    let mut table =
        Table::new(["feature"]).numbers(["seeds", "failed", "per 1000", "cpu s per seed"]);
    for ((.., feature), FeatureTally { seeds, failed, cpu_ns }) in BTreeMap::from_iter(rows) {
        // A feature has a tally only if some seed had it, so `seeds` is not 0.
        let cost = seconds(cpu_ns / seeds, 2);
        table.row(cells![feature, seeds, failed, failed * 1_000 / seeds, cost]);
    }
    table.section("Features", "Failure rate by feature. Look at the outliers first.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_outcomes::run_summary::RunSummary;
    use detsim_outcomes::sweep::SeedResult;
    use detsim_record::samples::{healthy, stale_read};

    fn coverage() -> CoverageGoals<'static> {
        CoverageGoals {
            goals: vec![
                CoverageGoal { name: "split-vote", meaning: "a vote was split" },
                CoverageGoal { name: "torn-tail", meaning: "a tail was torn <off>" },
            ],
            requested: requests::RequestTable {
                requests: vec!["get", "put"],
                endings: vec!["succeeds", "is lost"],
            },
            ..CoverageGoals::default()
        }
    }

    fn runs() -> Results {
        swept().into_iter().collect()
    }

    fn swept() -> Vec<SeedResult> {
        let labels = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let swept = |seed, run: &detsim_record::RunRecord, goals: &[&str]| SeedResult {
            features: labels(&["nemesis kill"]),
            goals: labels(goals),
            requests: if seed < 3 { labels(&["put: is lost"]) } else { Vec::new() },
            repeated: seed == 1,
            ..SeedResult::of(RunSummary { seed, cpu_ns: 500_000_000, ..RunSummary::of(run) })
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
        let expected = "7200 seeds per core-hour\n1 of 3 runs repeated to check determinism\n\
                        1 of 2 coverage goals reached\n\
                        1 of 4 request outcomes covered\n\
                        no new coverage in the last 2 of 3 seeds\n";
        assert_eq!(text, expected);
        let line = json(&runs(), &coverage());
        assert_eq!(line["goals"]["split-vote"], 2);
        assert_eq!(line["goals_never_reached"], serde_json::json!(["torn-tail"]));
        assert_eq!(line["signatures"]["linearizability/stale-read"], 1);
    }

    #[test]
    fn pairs_of_states_are_counted_and_those_that_never_met_are_named() {
        let states = ["a", "b", "c"].map(|name| CoverageGoal { name, meaning: "" }).into();
        let coverage = CoverageGoals { states, ..coverage() };
        let goals = Vec::from(["a", "b", "c", "a+c"].map(str::to_owned));
        let runs =
            swept().into_iter().map(|run| SeedResult { goals: goals.clone(), ..run }).collect();
        let lines = "1 of 3 pairs of states overlapped during writes\n";
        assert!(summary(&runs, &coverage).contains(lines));
        assert_eq!(
            json(&runs, &coverage)["overlaps"],
            serde_json::json!({"a+b": 0, "a+c": 3, "b+c": 0})
        );
    }

    #[test]
    fn the_order_in_which_runs_finish_changes_no_figure() {
        let backwards = swept().into_iter().rev().collect();
        assert_eq!(json(&backwards, &coverage()), json(&runs(), &coverage()));
    }

    #[test]
    fn the_report_has_goals_features_and_failures() {
        let text = html("detsim sweep", &runs(), &coverage()).replace("</td>", "");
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
