//! Compares a patched etcd with its base, which is the same build without the patch.
//!
//! Two binaries schedule their threads differently, so one seed gives two different runs. A failure
//! is therefore blamed on the patch only if the base shows it with none of several seeds.

use std::collections::BTreeSet;
use std::path::Path;

use crate::engine::diff::changed_by;
use crate::engine::{About, Case, Choice, Context, Loaded, Usage, interrupt};
use detsim::language::value::Value;
use detsim::run::Options;
use detsim_record::{Remark, RunRecord, Verdict};
use detsim_sandbox::{Changes, Code};

/// A known bug must appear again on the patched build with [`REPEATS_MIN`] of this many other
/// seeds.
const PATCHED_SEEDS: u64 = 5;
const REPEATS_MIN: usize = 2;
/// The number of seeds with which the base may show a failure. A known bug that is equally likely
/// on both builds is then blamed on the patch in at most about one of 100 comparisons.
const BASE_SEEDS: u64 = 20;

/// The build without the patch.
pub struct Base {
    /// The value of `--base`.
    server: String,
    choice: Choice,
    /// The indices of the patched build's lines that `--diff` changes.
    diff: Option<BTreeSet<usize>>,
}

impl Base {
    /// The base that the options `--base` and `--diff` describe, if any.
    ///
    /// # Errors
    ///
    /// If that server cannot replace the patched one, or the diff cannot be read.
    pub fn named(
        context: &Context,
        server: Option<&str>,
        diff: Option<&Path>,
        patched: &Choice,
    ) -> Result<Option<Base>, Usage> {
        let Some(server) = server else { return Ok(None) };
        let choice = patched.with_server("--base", server)?;
        let [base_digest, patched_digest] =
            [&choice, patched].map(|world| world.servers().first()?.sha256().ok());
        if base_digest == patched_digest {
            context.monitor.note("--base and --server are the same binary, so no patch is tested");
        }
        let code =
            patched.servers().first().map(|server| Code::of(&server.program)).unwrap_or_default();
        let diff = diff.map(|diff| changed_by(diff, &code, &mut BTreeSet::new()).about("--diff"));
        let diff = diff.transpose()?.map(BTreeSet::from_iter);
        Ok(Some(Base { server: server.to_owned(), choice, diff }))
    }

    /// The base in the world of one scenario.
    ///
    /// # Errors
    ///
    /// If the base can no longer be read.
    pub(crate) fn in_place_of(&self, patched: &Choice) -> Result<Choice, Usage> {
        patched.with_server("--base", &self.server)
    }

    /// The functions that the patch has changed. `None` unless both servers are builds of etcd.
    pub(crate) fn changes(&self, patched: &Choice) -> Option<Changes> {
        let [patched, base] = [patched, &self.choice].map(|choice| choice.servers().first());
        Changes::between(&patched?.program, &base?.program, self.diff.as_ref())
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
