//! Tries the random faults that have failed the user's cluster on one with etcd's defaults. A failure
//! that occurs there too still fails the nightly run, but the user cannot fix it in the files.

use std::sync::atomic::{AtomicBool, Ordering};

use detsim::language::Script;
use detsim::language::ast::Statement;
use detsim::swarm::Cluster;
use detsim_outcomes::groups::groups;
use detsim_outcomes::nights::{Night, Warning, failure_name};
use detsim_outcomes::run_summary::RunSummary;

use crate::engine::library::Form;
use crate::engine::{Case, Choice, Goal, Loaded, Store, Usage, budget, header};
use crate::export::{self, Trial};
use crate::sweep::{Sweep, SweepRecorder};

/// With how many seeds the scenario of a failure is tried. A race needs several.
const SEEDS: u64 = 8;

/// Adds a remark with an export for each such failure that no change of the files explains.
pub fn compare(sweep: &Sweep<'_>, recorder: &SweepRecorder, night: &mut Night) {
    let _overtime = budget::overtime();
    for scenario in &sweep.suite.scenarios {
        let Form::Cluster(cluster, _) = &scenario.form else { continue };
        let (choice, test) =
            (sweep.suite.choice.of(&scenario.name), sweep.suite.choice.test_name(&scenario.name));
        let own = recorder
            .results
            .runs
            .iter()
            .filter(|run| run.scenario == scenario.name && run.has_failed());
        for group in groups(&Vec::from_iter(own.flat_map(RunSummary::by_failure))) {
            let failure = failure_name(group.name, &test);
            if !night.caused.contains_key(&failure) {
                let found = exported((sweep, recorder), (cluster, choice), group.runs[0]);
                let export = recorder.directory.defer_error(found).flatten();
                night
                    .remarks
                    .extend(export.map(|export| Warning::AlsoWithDefaults { failure, export }));
            }
        }
    }
}

/// The path of the bug report, if a cluster with the defaults fails as `failed` did.
fn exported(
    (sweep, recorder): (&Sweep<'_>, &SweepRecorder),
    (cluster, choice): (&Cluster, &Choice),
    failed: &RunSummary,
) -> Result<Option<String>, Usage> {
    let context = sweep.context;
    let mut script: Script = choice.swarm()?.draw_for(&cluster.with_defaults(), failed.seed).script;
    script.lines.retain(|line| !matches!(line.statement, Some(Statement::Seed(_))));
    let scenario = &Loaded::generated(choice.amend(&script).into_owned(), context.registry);
    let has_failed = AtomicBool::new(false);
    let fails = |seed| {
        let record = Case { scenario, seed, choice }.run();
        let is_same = |it: &RunSummary| it.failure() == failed.failure();
        let is_found = RunSummary::of(&record).by_failure().iter().any(is_same);
        has_failed.fetch_or(is_found, Ordering::Relaxed);
        is_found.then_some(record)
    };
    let seeds = (0..SEEDS).map(|nth| failed.seed.wrapping_add(nth));
    let seeds = seeds.take_while(|_| !has_failed.load(Ordering::Relaxed));
    let results = context.workers().begin(Goal::default()).map(seeds, fails, Option::is_some);
    let Some(record) = results.into_iter().flatten().next() else { return Ok(None) };
    let name = recorder.directory.reserve(format!("with-defaults-{}", failed.seed));
    let output = Store::open(Some(&recorder.directory.path().join(&name)), "export")?;
    output.put("failure.plan", header::write(&record.plan, choice.environment()))?;
    let case = Case { scenario, seed: record.seed, choice };
    export::write(context, (&case, &record), &output, Trial::None)?;
    Ok(Some(format!("{name}/issue.md")))
}
