//! Compares a patched etcd with its base, which is the same build without the patch.
//!
//! Two binaries schedule their threads differently, so one seed gives two different runs. A failure
//! is therefore blamed on the patch only if the base shows it with none of several seeds.

use std::collections::BTreeSet;

use crate::engine::{Case, Choice, Context, Loaded, Usage, interrupt};
use detsim::language::value::Value;
use detsim::run::Options;
use detsim_record::{Remark, RunRecord, Verdict};

/// A known bug must appear again on the patched build with [`REPEATS_MIN`] of this many other
/// seeds.
const PATCHED_SEEDS: u64 = 5;
const REPEATS_MIN: usize = 2;
/// The number of seeds with which the base may show a failure. A known bug that is equally likely
/// on both builds is then blamed on the patch in at most about one of 100 comparisons.
const BASE_SEEDS: u64 = 20;

/// The build without the patch.
pub struct Base {
    choice: Choice,
}

impl Base {
    /// `server` is the value of `--base`.
    ///
    /// # Errors
    ///
    /// If that server cannot replace the patched one.
    pub fn new(context: &Context, server: &str, patched: &Choice) -> Result<Base, Usage> {
        let choice = patched.with_server("--base", server)?;
        let [base_digest, patched_digest] =
            [&choice, patched].map(|world| world.servers().first()?.sha256().ok());
        if base_digest == patched_digest {
            context.monitor.note("--base and --server are the same binary, so no patch is tested");
        }
        Ok(Base { choice })
    }

    /// Checks whether a known bug that `run` has accepted appears only on the patched build. If so,
    /// returns a remark that says this, and a copy of the scenario that does not accept the bug.
    pub fn regression(
        &self,
        patched: &Choice,
        scenario: &Loaded,
        run: &RunRecord,
    ) -> Option<(Remark, Loaded)> {
        if run.verdict != Verdict::Accepted {
            return None;
        }
        let accepted = BTreeSet::from_iter(
            run.labels.iter().filter(|label| label.is_accepted).map(|label| &label.defect),
        );
        let is_from_patch = |name: &&String| {
            let shows = |other: &RunRecord| other.labels.iter().any(|label| label.defect == **name);
            // The runs are lazy, so each search stops as soon as its answer is known.
            let repeats = following_seeds(patched, scenario, run.seed, PATCHED_SEEDS).filter(shows);
            repeats.take(REPEATS_MIN).count() == REPEATS_MIN
                && !following_seeds(&self.choice, scenario, run.seed, BASE_SEEDS)
                    .any(|other| shows(&other))
                && !interrupt::is_requested()
        };
        let name = accepted.into_iter().find(is_from_patch)?;
        // The plan already says which requests the workloads avoid, so the new option changes only
        // the verdict and not the run.
        let plan = Loaded::read(&scenario.name, &run.plan, scenario.registry);
        let plan = plan.expect("the runner writes legal plans").script;
        let options = Options::of(&plan, run.seed);
        let names = Vec::from_iter(options.reproduced().chain([name.as_str()])).join(",");
        let why = Remark::BlamedOnPatch { defect: name.clone(), base_seeds: BASE_SEEDS };
        Some((why, scenario.drawn(plan.with_option("reproduce", Value::Text(names)))))
    }
}

/// Runs a scenario lazily with the `count` seeds that follow `seed`.
fn following_seeds(
    choice: &Choice,
    scenario: &Loaded,
    seed: u64,
    count: u64,
) -> impl Iterator<Item = RunRecord> {
    (1..=count).map(move |nth| Case { scenario, seed: seed.wrapping_add(nth), choice }.run())
}
