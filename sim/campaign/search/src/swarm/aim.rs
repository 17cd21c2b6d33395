//! Aims a sweep at the lines of a real server that a patch has changed. This module runs nothing.
//!
//! An aimed run varies a seed that has reached such a line, and stalls and crashes members within
//! the line's function. Each is a complete scenario, which replays like any other.

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream, Streams};
use detsim_language::ast::{Branch, Named, Statement};
use detsim_language::value::{Settings, Value};

use super::{Drawn, Swarm};

/// How many seeds are kept for each line.
const ORIGINS_MAX: usize = 256;

/// A line that runs have reached.
#[derive(Default)]
struct Target {
    function: String,
    /// Seeds that reach it and pass.
    seeds: Vec<u64>,
    /// How many runs have reached it, and how many were aimed at it.
    runs: u64,
}

/// The lines that were reached so far, by any number that identifies them.
#[derive(Default)]
pub struct Targets(BTreeMap<usize, Target>);

impl Targets {
    /// Notes that a run has reached a line of a function. `seed` is given if it may be varied.
    pub fn reached(&mut self, line: usize, function: &str, seed: Option<u64>) {
        let new = || Target { function: function.to_owned(), ..Target::default() };
        let target = self.0.entry(line).or_insert_with(new);
        target.runs += 1;
        target.seeds.extend(seed.filter(|_| target.seeds.len() < ORIGINS_MAX));
    }

    /// The aimed run with this number, and its seed. The fewer runs a line has had, the likelier
    /// it is chosen.
    pub(super) fn aim(&mut self, swarm: &Swarm, number: u64) -> Option<(u64, Drawn)> {
        let mut stream = Streams::new(number).stream("aim");
        let open = self.0.iter().filter(|(_, it)| !it.seeds.is_empty());
        let weights =
            Vec::from_iter(open.map(|(line, it)| (1 + (1 << 32) / it.runs.pow(2), *line)));
        let line = (!weights.is_empty()).then(|| stream.weigh(&weights))?;
        let target = self.0.get_mut(line)?;
        target.runs += 1;
        let seed = *stream.pick(&target.seeds);
        // The profile may be what reaches the line, or else something that the seed has added.
        let choices = if stream.below(2) == 0 { seed } else { stream.below(u64::MAX) };
        let aimed = Swarm { aimed: nemeses(&target.function, &mut stream), ..swarm.clone() };
        let mut drawn = aimed.draw_variant(seed, &Streams::new(choices));
        let branch = Branch { at: Duration::ZERO, number, of: Vec::new() };
        drawn.features.push(format!("aimed at {}", target.function));
        let script = drawn.script.before_cluster(Statement::From(branch));
        Some((seed, Drawn { script, ..drawn }))
    }
}

/// Stalls within a function, and in half of the runs crashes at those stalls.
fn nemeses(function: &str, stream: &mut Stream) -> Vec<Named> {
    let millis = Duration::from_millis;
    let span = |low, high| Value::Span(millis(low), millis(high));
    let word = |word: &str| Value::Words(vec![word.to_owned()]);
    let named = |kind: &str, settings: &[(&str, Value)]| Named {
        kind: kind.to_owned(),
        settings: Settings(settings.iter().map(|it| (it.0.to_owned(), it.1.clone())).collect()),
    };
    let stall = [
        ("targets", word("all")),
        ("within", Value::Text(function.to_owned())),
        ("every", span(1, 10)),
        ("for", span(500, 3_000)),
    ];
    let crash = [
        ("targets", word(stream.pick::<&str>(&["one", "all"]))),
        ("at", word("stall")),
        ("count", Value::Count(*stream.pick(&[2, 8]))),
        ("power", Value::Percent(5_000)),
        ("every", span(50, 700)),
        ("for", span(300, 1_000)),
    ];
    let crashes = (stream.below(2) == 0).then(|| named("kill-at", &crash));
    [named("stall", &stall)].into_iter().chain(crashes).collect()
}

#[cfg(test)]
mod tests {
    use detsim_harness::run::VOCABULARY;

    use super::*;
    use crate::swarm::tests::short;

    #[test]
    #[ignore = "a sweep: .ci/full sweep-tests"]
    fn a_rare_line_gets_most_runs_and_each_is_a_scenario_of_its_own() {
        let mut targets = Targets::default();
        assert!(targets.aim(&short(), 1).is_none());
        (1..=100).for_each(|seed| targets.reached(0, "common", Some(seed)));
        targets.reached(1, "mvcc.(*store).rare", Some(1));
        targets.reached(2, "reached only by a run that failed", None);
        let all = (1..=20).filter_map(|number| targets.aim(&short(), number));
        let all = Vec::from_iter(all.map(|(_, drawn)| drawn.script.to_string()));
        let count = |text: &str| all.iter().filter(|it| it.contains(text)).count();
        assert!(count("(*store).rare") >= 17 && (5..16).contains(&count(" at=stall ")));
        for text in &all {
            assert_eq!(detsim_language::parse("", text, VOCABULARY).unwrap().to_string(), *text);
        }
    }
}
