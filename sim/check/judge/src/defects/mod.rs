//! Labels findings that match a known bug of the etcd release under test. A labelled finding still
//! fails the run, unless the user has accepted that bug.

mod divergence;
mod evidence;
mod leases;
mod repairs;
mod signs;
#[cfg(test)]
mod tests;
mod waiters;
mod watches;

use std::collections::BTreeSet;

use detsim_record::{Environment, Finding, Label, Observed, Policy, Release, Rule, RunRecord};
pub use detsim_spec::defects::*;

pub(crate) use self::evidence::Cache;
use self::evidence::Case;
use self::signs::{SIGNS, Symptoms};

/// Returns a label for each known bug whose evidence the finding has. `cache` must be used for one
/// run only.
pub(crate) fn labels(run: &RunRecord, cache: &Cache, finding: &Finding) -> Vec<Label> {
    let Observed { history, internals, .. } = &run.observed;
    let started = history.processes.iter().filter(|it| it.started <= finding.at);
    let releases: BTreeSet<Release> = started.filter_map(|it| it.release).collect();
    let label = |defect: &Defect| {
        let release = *releases.iter().find(|it| defect.range_of(**it).is_some())?;
        let &(_, symptoms, has_evidence) = SIGNS.iter().find(|(name, ..)| *name == defect.name)?;
        let is_symptom = match symptoms {
            Symptoms::Rules(rules) => rules.iter().any(|rule| finding.is(*rule)),
            Symptoms::Checkers(all) => all.iter().any(|checker| finding.is_of(*checker)),
            Symptoms::Anything => true,
        };
        if !is_symptom || !has_evidence(&Case { run, history, internals, finding, defect, cache }) {
            return None;
        }
        // A patched build may crash or hang in the same place because of its patch, so accepting
        // all unfixed bugs must not cover that.
        let is_of_patch = (finding.is(Rule::UnexpectedExit) || finding.is(Rule::DoesNotStop))
            && run.environment.as_ref().is_some_and(Environment::has_custom_build);
        let is_unfixed = defect.range_of(release)?.fixed.is_none() && !is_of_patch;
        let accepts = |name: &String| name == defect.name || name == Policy::UNFIXED && is_unfixed;
        Some(Label {
            defect: defect.name.to_owned(),
            what: defect.what.to_owned(),
            fixed_in: defect.fixed_after(release).map(|it| it.to_string()),
            is_accepted: run.policy.accepted.iter().any(accepts)
                && !run.policy.reproduces(defect.name),
            finding: finding.clone(),
        })
    };
    DEFECTS.iter().filter_map(label).collect()
}
