//! Finds when a failure became inevitable. It runs branches, which repeat the run up to some moment
//! and make new random choices from there on, and counts how many of them still fail.

use std::time::Duration;

use crate::engine::{Case, Choice, Context, Goal, Loaded, Probe, Usage, interrupt};
use detsim::certainty;
use detsim::language::Script;
use detsim::language::ast::{Branch, Statement};
use detsim::language::value::Value;
use detsim::seed::RandomSource;
use detsim_record::{Certainty, Finding, RunRecord};

/// The minimum extra time that a branch gets to fail, beyond the original failure's time.
const GRACE: Duration = Duration::from_millis(500);

/// Finds when the primary finding became certain, as precisely as the budget allows.
///
/// # Errors
///
/// If the run has no finding, or the budget ends before the first branches do.
pub(super) fn find(
    context: &Context,
    choice: &Choice,
    loaded: &Loaded,
    record: &RunRecord,
    budget: Duration,
) -> Result<Certainty, Usage> {
    let Some(first) = record.primary() else {
        return Err(Usage(format!(
            "{} with seed {} has no failure to analyze (verdict: {})",
            loaded.name,
            record.seed,
            record.verdict.name()
        )));
    };
    let signature = first.signature();
    let choice = &choice.of(&loaded.name).with_checkpoints();
    interrupt::defer();
    let mut pool = context.workers().begin(Goal::within(budget));
    let deadline = pool.deadline();
    let at = first.at.min(record.history.ended);
    // A much later failure may have a different cause, so branches get only a tenth more time,
    // and `GRACE`.
    let until = at.after(Duration::from_nanos(at.0 / 10) + GRACE);
    let script_fails = |script: Script| {
        let case =
            Case { scenario: &loaded.with_script(script.lenient()), seed: record.seed, choice };
        let record = case.run_with(Probe { deadline, ..Probe::default() });
        let is_same = |found: &Finding| found.at <= until && found.signature() == signature;
        record.findings.iter().any(is_same)
    };
    let shortened =
        loaded.script.with_option("until", Value::Duration(Duration::from_nanos(until.0)));
    // Branches stop at that time to save work, unless the original run then no longer fails.
    let script = if script_fails(shortened.clone()) { &shortened } else { &loaded.script };
    let branch_fails =
        |branch: &Branch| script_fails(script.before_cluster(Statement::From(branch.clone())));
    let mut judge = |branches: &[Branch]| {
        let done = pool.map(branches.iter(), branch_fails, |has_failed| *has_failed);
        // A branch that was abandoned at the deadline must not count as passed.
        (done.len() == branches.len() && pool.has_time()).then_some(done)
    };
    let sources = random_sources(&loaded.script);
    let certainty = certainty::find(&signature, at, &sources, &mut judge);
    if certainty.moments.is_empty() {
        return Err(Usage(
            "--certainty: the time ran out before any repeat had ended; allow more, \
            as with `--certainty=5m`"
                .to_owned(),
        ));
    }
    Ok(certainty)
}

/// The sources of randomness that a script uses. A plan's faults are explicit, not random.
fn random_sources(script: &Script) -> Vec<RandomSource> {
    let is_drawn = |kind: &RandomSource| match kind {
        RandomSource::Faults => script.has(|statement| matches!(statement, Statement::Nemesis(_))),
        RandomSource::Workload => {
            script.has(|statement| matches!(statement, Statement::Workload(_)))
        }
        RandomSource::Network | RandomSource::Disk | RandomSource::Clocks => true,
    };
    RandomSource::ALL.map(|(_, kind)| kind).into_iter().filter(is_drawn).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_lines_go_before_the_cluster_line() {
        let text = "seed 7\noption recovery=1s\ncluster n1\nstart all\n";
        let script = detsim::run::Registry::BUILT_IN.parse("test", text).expect("legal");
        let branch = Branch { at: Duration::from_secs(3), number: 9, of: vec![RandomSource::Disk] };
        let script = script.with_option("until", Value::Duration(Duration::from_secs(4)));
        assert_eq!(
            script.before_cluster(Statement::From(branch)).to_string(),
            "seed 7\noption recovery=1s\noption until=4s\nfrom 3s draw 9 of=disk\ncluster n1\n\
             start all\n"
        );
        assert_eq!(
            random_sources(&script),
            [RandomSource::Network, RandomSource::Disk, RandomSource::Clocks]
        );
    }
}
