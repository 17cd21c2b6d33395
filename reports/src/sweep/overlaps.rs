//! Counts the runs of a sweep in which two states of the cluster, such as an election and a
//! snapshot transfer, held at the same time.

use maud::Html;

use super::requests::cell;
use super::swarm::CoverageGoal;
use crate::render::table::{Cell, Table};
use detsim_outcomes::sweep::reached::Reached;

/// The key under which runs record that two states overlapped: `first+second`. If both indices are
/// equal, it is the name of that one state.
fn name(states: &[CoverageGoal<'_>], one: usize, other: usize) -> String {
    let [first, second] = [one.min(other), one.max(other)].map(|index| states[index].name);
    if one == other { first.to_owned() } else { format!("{first}+{second}") }
}

/// Lists each pair of different states with the number of runs in which they overlapped.
pub fn counts(reached: &Reached, states: &[CoverageGoal<'_>]) -> Vec<(String, u64)> {
    let counts = reached.counts();
    let pairs =
        (0..states.len()).flat_map(|one| (0..one).map(move |other| name(states, one, other)));
    pairs.map(|pair| (pair.clone(), counts.get(&*pair).copied().unwrap_or(0))).collect()
}

/// Says in one terminal line how many pairs overlapped. The result is empty if there are no pairs.
pub fn summary(reached: &Reached, states: &[CoverageGoal<'_>]) -> String {
    let all = counts(reached, states);
    let met = all.iter().filter(|(_, runs)| *runs > 0).count();
    match all.len() {
        0 => String::new(),
        pairs => format!("{met} of {pairs} pairs of states overlapped during writes\n"),
    }
}

/// Renders the matrix of overlaps as a section of the HTML report.
pub fn section(reached: &Reached, states: &[CoverageGoal<'_>]) -> Html {
    let mut table = Table::new(["state", "meaning"])
        .numbers((1..=states.len()).map(|number| number.to_string()));
    for (row, state) in states.iter().enumerate() {
        let heading = Cell::from(format!("{}. {}", row + 1, state.name)).class("name");
        let cells = (0..states.len()).map(|column| cell(reached, &name(states, row, column)));
        table.row([heading, state.meaning.into()].into_iter().chain(cells));
    }
    table.section(
        "States that overlapped",
        "Many bugs need two conditions at once. A cell counts the runs in which both of its states \
         held while a write was in flight. The diagonal counts the runs in which the state \
         occurred at all. A pair that never overlapped was not tested.",
    )
}
