//! Decides which edits of a script to try together, by probabilistic delta debugging (Wang et al.,
//! ESEC/FSE 2021).
//!
//! Each edit has a risk, which is the probability that the failure needs what the edit removes. The
//! next group of edits is the one with the greatest expected gain. If the run with that group
//! passes, the risks of its edits rise by Bayes' rule. A race can pass by chance, so for races a
//! passing run proves less, and its edits are tried again.

use std::collections::BTreeSet;

/// An edit is abandoned when its risk reaches this value, provided that it has been tried alone.
/// The value is a chosen margin: a higher one spends more runs on edits that probably cannot stay.
const CERTAIN: f64 = 0.8;

/// The assumptions about an edit before any run.
#[derive(Clone, Copy, Debug)]
pub struct Prior {
    /// The probability that the edit makes the failure disappear. It must be above 0.
    pub risk: f64,
    /// The value of the edit, where removing one line is worth 1.
    pub gain: f64,
}

/// What the runs so far say about some edits, which are identified by their indices.
#[derive(Clone, Debug)]
pub struct Beliefs {
    priors: Vec<Prior>,
    /// The edits that have kept the failure.
    pub accepted: BTreeSet<usize>,
    passed: Vec<PassedRun>,
}

/// A run that has passed with a group of edits.
#[derive(Clone, Debug)]
struct PassedRun {
    /// The edits of the group, without those that were accepted since.
    suspects: BTreeSet<usize>,
    /// The probability that the run would have failed if all its edits were harmless.
    chance_to_fail: f64,
}

impl Beliefs {
    pub fn new(priors: Vec<Prior>) -> Beliefs {
        Beliefs { priors, accepted: BTreeSet::new(), passed: Vec::new() }
    }

    /// Notes that the script still fails after these edits.
    pub fn accept(&mut self, group: &BTreeSet<usize>) {
        self.accepted.extend(group);
        for run in &mut self.passed {
            run.suspects.retain(|edit| !group.contains(edit));
        }
    }

    /// Notes that a run with these edits has passed. `chance_to_fail` is the probability that it
    /// would have failed if all of them were harmless.
    pub fn reject(&mut self, suspects: BTreeSet<usize>, chance_to_fail: f64) {
        self.passed.push(PassedRun { suspects, chance_to_fail });
    }

    /// The number of passing runs that had exactly these edits, apart from the accepted ones.
    pub fn rejections(&self, group: &BTreeSet<usize>) -> usize {
        self.passed.iter().filter(|run| run.suspects == *group).count()
    }

    /// The current risk of each edit. Small groups are evaluated first, because an edit that is
    /// known to remove the failure explains why a larger group has passed.
    fn risks(&self) -> Vec<f64> {
        let mut risks = Vec::from_iter(self.priors.iter().map(|prior| prior.risk));
        let mut passed = Vec::from_iter(&self.passed);
        passed.sort_by_key(|run| run.suspects.len());
        for PassedRun { suspects, chance_to_fail } in passed {
            let harmless: f64 = suspects.iter().map(|edit| 1.0 - risks[*edit]).product();
            for edit in suspects {
                // By Bayes' rule, the risk is divided by the probability that the run passes,
                // because the run certainly passes if this edit removes the failure.
                risks[*edit] = (risks[*edit] / (1.0 - chance_to_fail * harmless)).min(1.0);
            }
        }
        risks
    }

    /// The edits to try next. `None` if every edit is accepted or abandoned.
    pub fn next_group(&self) -> Option<BTreeSet<usize>> {
        let risks = self.risks();
        let is_open = |edit: &usize| {
            !self.accepted.contains(edit)
                && (risks[*edit] < CERTAIN || self.rejections(&BTreeSet::from([*edit])) == 0)
        };
        // Among equally good edits, those of later lines come first, because earlier lines cannot
        // depend on them.
        let mut open = Vec::from_iter((0..risks.len()).rev().filter(is_open));
        let price = |edit: &usize| risks[*edit] / self.priors[*edit].gain;
        open.sort_by(|one, other| price(one).total_cmp(&price(other)));
        let mut group = BTreeSet::new();
        let mut gain = 0.0;
        for edit in open {
            // Stop when one more edit would lower the expected gain of the group. That gain is the
            // sum of the edits' gains, times the probability that all of them are harmless. The
            // probability for the earlier edits is on both sides of the comparison, and cancels.
            let more = gain + self.priors[edit].gain;
            if more * (1.0 - risks[edit]) < gain {
                break;
            }
            gain = more;
            group.insert(edit);
        }
        (!group.is_empty()).then_some(group)
    }
}
