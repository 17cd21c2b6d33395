//! What runs that fail alike have in common and others lack: what they drew, what they reached, how
//! their requests ended.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use super::swarm::SeedResult;
use crate::html::{escape, grouped};

/// What is told of a failure, at most.
const TOLD_MAX: usize = 6;
/// It would be so by accident once in so many sweeps.
const ACCIDENT: f64 = 20.0;

/// Something that runs of a failure have more often than others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorrelatedFeature<'a> {
    /// What: `nemesis kill`, `goal split-vote`, `put: is lost`.
    pub name: &'a str,
    /// Runs that fail so and have it.
    pub failed: u64,
    /// Runs that passed and have it.
    pub passed: u64,
}

/// What the runs of a failure share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Correlation<'a> {
    /// The failure.
    pub signature: &'a str,
    /// How many runs fail so.
    pub failed: u64,
    /// How many passed.
    pub passed: u64,
    /// What tells them apart, the most telling first.
    pub common: Vec<CorrelatedFeature<'a>>,
}

/// For each failure what its runs share, where that is no accident.
pub fn shared(runs: &[SeedResult]) -> Vec<Correlation<'_>> {
    let mut passed: BTreeMap<&str, u64> = BTreeMap::new();
    let mut failed: BTreeMap<&str, (u64, BTreeMap<&str, u64>)> = BTreeMap::new();
    let mut healthy = 0;
    for run in runs {
        let counts = if run.outline.has_failed() {
            let (many, counts) = failed.entry(run.outline.failure()).or_default();
            *many += 1;
            counts
        } else {
            healthy += 1;
            &mut passed
        };
        for name in traits(run) {
            *counts.entry(name).or_default() += 1;
        }
    }
    let names: BTreeSet<&str> = failed.values().flat_map(|(_, it)| it.keys().copied()).collect();
    // Of many things that are compared some differ by accident.
    let least = (ACCIDENT * names.len() as f64).ln();
    let all = failed.into_iter().map(|(signature, (many, counts))| {
        let mut common: Vec<(f64, CorrelatedFeature<'_>)> = Vec::new();
        for (name, failed) in counts {
            let passed = passed.get(name).copied().unwrap_or(0);
            let evidence = evidence((failed, many), (passed, healthy));
            // One run has much that others lack.
            if evidence > least && many > 1 {
                common.push((evidence, CorrelatedFeature { name, failed, passed }));
            }
        }
        common.sort_by(|(one, _), (other, _)| other.total_cmp(one));
        let common = common.into_iter().take(TOLD_MAX).map(|(_, common)| common).collect();
        Correlation { signature, failed: many, passed: healthy, common }
    });
    all.filter(|shared| !shared.common.is_empty()).collect()
}

fn traits(run: &SeedResult) -> BTreeSet<&str> {
    let all = run.features.iter().chain(&run.goals).chain(&run.requests);
    all.map(String::as_str).collect()
}

/// How unlikely it is, as a logarithm, that so many of the runs that failed have something if it is
/// as frequent among them as among those that passed (Chernoff's bound); nothing where it is rarer.
fn evidence((failed, of_failed): (u64, u64), (passed, of_passed): (u64, u64)) -> f64 {
    let share = failed as f64 / of_failed as f64;
    // Who was never seen with it may still have it.
    let usual = (passed + 1) as f64 / (of_passed + 2) as f64;
    if share <= usual {
        return 0.0;
    }
    let part = |is: f64, usual: f64| if is > 0.0 { is * (is / usual).ln() } else { 0.0 };
    of_failed as f64 * (part(share, usual) + part(1.0 - share, 1.0 - usual))
}

/// For the terminal: a line for each failure of which there is something to tell.
pub fn summary(runs: &[SeedResult]) -> String {
    let mut text = String::new();
    for Correlation { signature, failed, passed, common } in shared(runs) {
        let Some(first) = common.first() else { continue };
        let _ = writeln!(
            text,
            "{signature}: {} of {failed} runs have `{}`, and {} of {passed} that passed",
            first.failed, first.name, first.passed
        );
    }
    text
}

/// For the page.
pub fn section(runs: &[SeedResult]) -> String {
    let shared = shared(runs);
    if shared.is_empty() {
        return String::new();
    }
    let mut text = "<section>\n<h2>What failures share</h2>\n<p class=\"rest\">Features that are \
                    significantly more common in failing runs than in passing runs.</p>\n<table>\
                    <thead><tr><th>failure<th>feature<th class=\"n\">failing runs\
                    <th class=\"n\">passing runs</tr></thead><tbody>\n"
        .to_owned();
    for Correlation { signature, failed, passed, common } in &shared {
        for (number, it) in common.iter().enumerate() {
            let _ = writeln!(
                text,
                "<tr><td>{}<td>{}<td class=\"n\">{} of {}<td class=\"n\">{} of {}</tr>",
                if number == 0 { escape(signature) } else { String::new() },
                escape(it.name),
                grouped(it.failed),
                grouped(*failed),
                grouped(it.passed),
                grouped(*passed)
            );
        }
    }
    text.push_str("</tbody></table>\n</section>\n");
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outline::Outline;
    use crate::tests::{healthy, stale_read};

    /// A run for each of a hundred seeds, of which every tenth fails.
    fn runs(features: impl Fn(u64) -> Vec<&'static str>) -> Vec<SeedResult> {
        let run = |seed| SeedResult {
            outline: Outline {
                seed,
                ..Outline::of(&if seed % 10 == 0 { stale_read() } else { healthy() })
            },
            features: features(seed).into_iter().map(str::to_owned).collect(),
            goals: Vec::new(),
            requests: Vec::new(),
            repeated: false,
            script: String::new(),
        };
        (0..100).map(run).collect()
    }

    #[test]
    fn what_only_failures_have_is_told_first_and_what_all_have_is_not() {
        let runs = runs(|seed| {
            let mut features = vec!["3 members"];
            features.extend((seed % 10 == 0).then_some("nemesis pause"));
            features.extend((seed % 5 == 0).then_some("pre-vote false"));
            features.extend((seed % 3 == 0).then_some("workload mixed"));
            features
        });
        let shared = shared(&runs);
        assert_eq!(shared.len(), 1);
        let names: Vec<&str> = shared[0].common.iter().map(|it| it.name).collect();
        assert_eq!(names, ["nemesis pause", "pre-vote false"]);
        assert_eq!(
            summary(&runs),
            "linearizability/stale-read: 10 of 10 runs have `nemesis pause`, and 0 of 90 that \
             passed\n"
        );
        assert!(section(&runs).contains("<td>pre-vote false<td class=\"n\">10 of 10"));
    }

    #[test]
    fn one_run_proves_nothing() {
        let mut runs = runs(|seed| if seed == 0 { vec!["nemesis pause"] } else { Vec::new() });
        runs.retain(|run| run.outline.seed % 10 != 0 || run.outline.seed == 0);
        assert_eq!(shared(&runs), []);
    }
}
