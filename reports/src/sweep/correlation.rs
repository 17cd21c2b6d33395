//! Finds what correlates with a failure in a sweep. Failing and passing runs are compared by their
//! features. Here, a feature is a choice of the generator, a coverage goal that a run reached, or
//! an outcome of its requests.

use std::collections::BTreeSet;

use maud::Html;

use crate::cells;
use crate::render::html::grouped;
use crate::render::table::{Cell, Table};
use detsim_outcomes::sweep::features::FeatureCounts;
use detsim_record::words::counted;

/// Maximum number of features reported per failure.
const SHOWN_MAX: usize = 6;
/// Sets the significance level: a spurious correlation is expected for a failure at most once in
/// this many sweeps.
const SWEEPS_PER_FALSE_POSITIVE: f64 = 20.0;

/// A feature that is more common in a failure's runs than in passing runs.
#[derive(Debug, PartialEq)]
struct CorrelatedFeature<'a> {
    /// The feature: `nemesis kill`, `split-vote`, `put: is lost`.
    name: &'a str,
    /// Failing runs with the feature.
    failed: u64,
    /// Passing runs with the feature.
    passed: u64,
}

/// The features that distinguish the runs of one failure from passing runs.
#[derive(Debug, PartialEq)]
struct Correlation<'a> {
    /// The failure's signature.
    signature: &'a str,
    /// How many runs have this failure.
    failed: u64,
    /// How many runs of the sweep passed.
    passed: u64,
    /// The distinguishing features, most significant first. There is at least one.
    features: Vec<CorrelatedFeature<'a>>,
}

/// The statistically significant features of each failure.
fn correlations(FeatureCounts { passed, failed }: &FeatureCounts) -> Vec<Correlation<'_>> {
    let names: BTreeSet<&String> =
        failed.values().flat_map(|group| group.features.keys()).collect();
    // Bonferroni correction for comparing many features.
    let threshold = (SWEEPS_PER_FALSE_POSITIVE * names.len() as f64).ln();
    let mut all = Vec::new();
    // A failure with a single run proves nothing, because every run has some rare features.
    for (signature, group) in failed.iter().filter(|(_, group)| group.runs > 1) {
        let mut significant = Vec::new();
        for (name, &count) in &group.features {
            let feature = CorrelatedFeature {
                name,
                failed: count,
                passed: passed.features.get(name).copied().unwrap_or(0),
            };
            let evidence = evidence(&feature, group.runs, passed.runs);
            if evidence > threshold {
                significant.push((evidence, feature));
            }
        }
        if !significant.is_empty() {
            significant.sort_by(|(one, _), (other, _)| other.total_cmp(one));
            let features =
                significant.into_iter().take(SHOWN_MAX).map(|(_, feature)| feature).collect();
            all.push(Correlation { signature, failed: group.runs, passed: passed.runs, features });
        }
    }
    all
}

/// The negative log of the probability that this many failing runs have a feature, given its rate
/// in passing runs (Chernoff bound); 0 if the feature is no more common in failing runs. The rate
/// in passing runs is taken as exact, which overstates the evidence if few runs passed.
fn evidence(feature: &CorrelatedFeature<'_>, failed_runs: u64, passed_runs: u64) -> f64 {
    let share = feature.failed as f64 / failed_runs as f64;
    // Laplace smoothing: a feature never seen in passing runs still gets a nonzero rate.
    let usual = (feature.passed + 1) as f64 / (passed_runs + 2) as f64;
    // The smoothed rate is below 1 even if every passing run has the feature, and is 1/2 if no run
    // passed. The observed rates are therefore compared too, cross-multiplied to avoid dividing.
    if share <= usual || feature.failed * passed_runs <= feature.passed * failed_runs {
        return 0.0;
    }
    // The two terms of the Kullback-Leibler divergence between the shares.
    let term = |seen: f64, usual: f64| if seen > 0.0 { seen * (seen / usual).ln() } else { 0.0 };
    failed_runs as f64 * (term(share, usual) + term(1.0 - share, 1.0 - usual))
}

/// One terminal line for each failure with a correlated feature.
pub fn summary(counts: &FeatureCounts) -> String {
    let mut text = String::new();
    for Correlation { signature, failed, passed, features } in correlations(counts) {
        let first = &features[0];
        text += &format!(
            "{signature}: `{}` occurs in {} of {} with this failure, and in {} of {passed} that \
             passed\n",
            first.name,
            first.failed,
            counted(failed, "runs"),
            first.passed
        );
    }
    text
}

/// The HTML section.
pub fn section(counts: &FeatureCounts) -> Html {
    let mut table = Table::new(["failure", "feature"]).numbers(["failing runs", "passing runs"]);
    let share = |part, all| format!("{} of {}", grouped(part), grouped(all));
    for Correlation { signature, failed, passed, features } in correlations(counts) {
        for (number, feature) in features.iter().enumerate() {
            let failure = Cell::from(if number == 0 { signature } else { "" }).class("name");
            table.row(cells![
                failure,
                feature.name,
                share(feature.failed, failed),
                share(feature.passed, passed)
            ]);
        }
    }
    table.section(
        "What failures share",
        "These features are significantly more common in failing runs than in passing runs.",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_outcomes::run_summary::RunSummary;
    use detsim_outcomes::sweep::Results;
    use detsim_outcomes::sweep::SeedResult;
    use detsim_record::samples::{healthy, stale_read};

    /// A run for each of a hundred seeds, of which every tenth fails.
    fn runs(features: impl Fn(u64) -> Vec<&'static str>) -> Vec<SeedResult> {
        let run = |seed| {
            let record = if seed % 10 == 0 { stale_read() } else { healthy() };
            let features = features(seed).into_iter().map(str::to_owned).collect();
            SeedResult {
                features,
                ..SeedResult::of(RunSummary { seed, ..RunSummary::of(&record) })
            }
        };
        (0..100).map(run).collect()
    }

    fn counts(runs: Vec<SeedResult>) -> FeatureCounts {
        Results::from_iter(runs).feature_counts
    }

    #[test]
    fn features_unique_to_failures_rank_first_and_universal_ones_are_omitted() {
        let runs = runs(|seed| {
            let mut features = vec!["3 members"];
            features.extend((seed % 10 == 0).then_some("nemesis pause"));
            features.extend((seed % 5 == 0).then_some("pre-vote false"));
            features.extend((seed % 3 == 0).then_some("workload mixed"));
            features
        });
        let runs = counts(runs);
        let found = correlations(&runs);
        assert_eq!(found.len(), 1);
        let names: Vec<&str> = found[0].features.iter().map(|feature| feature.name).collect();
        assert_eq!(names, ["nemesis pause", "pre-vote false"]);
        assert_eq!(
            summary(&runs),
            "linearizability/stale-read: `nemesis pause` occurs in 10 of 10 runs with this \
             failure, and in 0 of 90 that passed\n"
        );
        assert!(
            section(&runs)
                .into_string()
                .contains("<td>pre-vote false</td><td class=\"n\">10 of 10")
        );
    }

    #[test]
    fn a_skipped_run_does_not_count_as_passed() {
        let mut runs = runs(|_| Vec::new());
        runs[1].summary.verdict = detsim_record::Verdict::Skipped;
        assert_eq!(counts(runs).passed.runs, 89);
    }

    #[test]
    fn a_feature_of_all_runs_is_no_evidence_even_if_few_of_them_pass() {
        for passed in [0, 2] {
            let feature = CorrelatedFeature { name: "3 members", failed: 100, passed };
            assert!(evidence(&feature, 100, passed) <= 0.0, "{passed} passed");
        }
    }

    #[test]
    fn one_run_proves_nothing() {
        let mut runs = runs(|seed| if seed == 0 { vec!["nemesis pause"] } else { Vec::new() });
        runs.retain(|run| run.summary.seed % 10 != 0 || run.summary.seed == 0);
        assert_eq!(correlations(&counts(runs)), []);
    }
}
