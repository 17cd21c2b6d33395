//! Reports which difficult situations the applications under test met during a sweep, and whether
//! those runs passed.

use std::collections::{BTreeMap, BTreeSet};

use detsim_outcomes::run_summary::RunSummary;
use detsim_outcomes::sweep::{Points, Results};
use detsim_record::Situation;
use detsim_record::words::counted;
use maud::{Html, html};
use serde::Serialize;

use crate::cells;
use crate::render::table::Table;

/// The results of the runs that met one situation. Runs that neither survived nor warned have
/// failed or are undecided.
#[derive(Clone, Copy, Default, Serialize)]
pub(super) struct Counts {
    runs: u64,
    /// The runs that passed without a warning.
    survived: u64,
    /// The runs that passed with a warning.
    warned: u64,
}

/// The counts of all situations; empty if no run had an application.
pub(super) fn counts(runs: &[RunSummary]) -> BTreeMap<Situation, Counts> {
    let mut all: BTreeMap<Situation, Counts> = BTreeMap::new();
    for (run, met) in runs.iter().filter_map(|run| Some((run, run.situations.as_ref()?))) {
        for situation in Situation::ALL {
            let counts = all.entry(*situation).or_default();
            // A run whose faults reached no application says nothing about how those handle faults,
            // so it does not count even for `AnyFault`.
            if met.contains(situation) && has_reached_an_app(met) {
                counts.runs += 1;
                let passed =
                    if run.warnings.is_empty() { &mut counts.survived } else { &mut counts.warned };
                *passed += u64::from(run.verdict.is_green());
            }
        }
    }
    all
}

/// Whether some fault has reached an application, and not only the cluster. `AnyFault` says only
/// that a fault was injected while an application ran.
fn has_reached_an_app(met: &[Situation]) -> bool {
    met.iter().any(|situation| *situation != Situation::AnyFault)
}

/// Returns a table of the situations that the applications met, and notes on what remained
/// untested.
fn table_and_notes(Results { runs, points, .. }: &Results) -> (Table, Vec<String>) {
    let mut table =
        Table::new(["the applications met"]).numbers(["runs", "survived", "warned", "not passed"]);
    let mut never = Vec::new();
    for (situation, Counts { runs, survived, warned }) in counts(runs) {
        match runs {
            0 if situation.is_of_controllers() => {}
            0 => never.push(situation.meaning()),
            _ => table.row(cells![
                situation.meaning(),
                runs,
                survived,
                warned,
                runs - survived - warned
            ]),
        }
    }
    let mut notes = Vec::from_iter(points.iter().map(|(name, points)| points_note(name, points)));
    // A controller cannot meet most situations, and its points say what is left.
    if !never.is_empty() && !table.is_empty() && points.is_empty() {
        notes.push(format!("The applications never met these situations: {}.", never.join(", ")));
    }
    notes.extend(scenario_notes(runs));
    (table, notes)
}

/// Says how many of a controller's points of failure were tried.
fn points_note(scenario: &str, Points { total, aimed, tried, random_runs }: &Points) -> String {
    let mut note =
        format!("{scenario}: {tried} of {} of failure were tried", counted(*total, "points"));
    if *random_runs > 0 {
        note += &format!(", and {} had random faults", counted(*random_runs, "runs"));
    }
    if aimed.len() > *tried {
        note += &format!(
            ". At {}, the fault found no such request, or the run was undecided",
            aimed.len() - tried
        );
    }
    if *total > aimed.len() {
        note += &format!(". {} are untested: the seeds 1..{total} try all", total - aimed.len());
    }
    note + "."
}

/// Returns a note for each scenario that left an application untested, because no fault was
/// injected or because none reached that application.
fn scenario_notes(runs: &[RunSummary]) -> Vec<String> {
    // For each scenario that had a fault, the applications that no fault has reached in any run.
    let mut unreached: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    // The scenarios in which some run passed without a fault.
    let mut undisturbed = BTreeSet::new();
    for run in runs {
        let Some(met) = &run.situations else { continue };
        if !met.is_empty() {
            let names =
                unreached.entry(&run.scenario).or_insert_with(|| run.unreached_apps.clone());
            names.retain(|name| run.unreached_apps.contains(name));
        } else if run.verdict.is_green() {
            undisturbed.insert(run.scenario.as_str());
        }
    }
    undisturbed.retain(|scenario| !unreached.contains_key(scenario));
    let mut notes = Vec::new();
    for name in undisturbed {
        notes.push(format!(
            "In {name}, no fault was injected while an application ran. A sweep chooses faults \
             only for `--app`, and for a `profile` with `app` before its `run`."
        ));
    }
    for (scenario, names) in unreached {
        if !names.is_empty() {
            let names = detsim_record::words::and(names);
            notes.push(format!(
                "No fault reached {names} in any run of {scenario}, so its handling of faults is \
                 untested."
            ));
        }
    }
    notes
}

/// Renders the table and the notes for a terminal. The result is empty if no run had an
/// application.
pub fn text(results: &Results) -> String {
    let (table, notes) = table_and_notes(results);
    let mut text = if table.is_empty() { String::new() } else { format!("\n{}", table.text()) };
    text.extend(notes.iter().map(|note| format!("{note}\n")));
    text
}

pub(super) fn section(results: &Results) -> Html {
    let (table, notes) = table_and_notes(results);
    html! {
        @if !table.is_empty() || !notes.is_empty() {
            section {
                h2 { "What the applications met" }
                @if !table.is_empty() { (table) }
                @for note in notes { p.rest { (note) } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_record::samples::healthy;

    fn text(runs: &[RunSummary]) -> String {
        super::text(&Results { runs: runs.to_vec(), ..Results::default() })
    }

    #[test]
    fn a_point_counts_once_and_only_if_its_fault_has_struck() {
        use detsim_outcomes::sweep::{Point, SeedResult};
        let seeds = [(Some(0), true), (Some(0), false), (Some(1), false), (None, true)];
        let results = Results::from_iter(seeds.map(|(index, has_struck)| SeedResult {
            point: Some(Point { index, total: 5, has_struck }),
            ..SeedResult::of(RunSummary::of(&healthy()))
        }));
        let note = "1 of 5 points of failure were tried, and 1 run had random faults. At 1, the fault \
            found no such request, or the run was undecided. 3 are untested: the seeds 1..5 try all.";
        assert!(super::text(&results).contains(note), "{}", super::text(&results));
    }

    #[test]
    fn a_run_without_applications_does_not_count_as_reaching_them() {
        let missed = RunSummary {
            situations: Some(vec![Situation::AnyFault]),
            unreached_apps: vec!["worker".to_owned()],
            ..RunSummary::of(&healthy())
        };
        let notes = text(&[missed.clone(), RunSummary::of(&healthy())]);
        assert!(notes.starts_with("No fault reached worker in any run"), "{notes}");

        let reached = RunSummary {
            situations: Some(vec![Situation::AnyFault, Situation::LostAnswer]),
            ..RunSummary::of(&healthy())
        };
        assert!(!text(&[missed, reached]).contains("No fault reached"));
    }
}
