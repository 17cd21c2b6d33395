//! Tests which of a patch's functions cause a failure, by reverting them to the base's code.
//!
//! If the failure stays, all reverted functions are cleared. A run that passes proves less, because
//! it may only have taken another schedule. So each group that is not cleared is split, and a single
//! function counts as the cause only if many seeds pass without it.
//!
//! A reverted function may misread a structure to which the patch has added a field. That can bring
//! about the same failure, and so hide the cause in its group. If all groups are cleared, their
//! functions are therefore tried one by one.

use std::collections::BTreeMap;

use detsim::language::Script;
use detsim::shrink::SAMPLE;
use detsim_record::Sign;
use detsim_sandbox::Graft;

use super::controls::{seeds, seeds_to_tell_apart};
use super::failure::{Failure, Trial};
use super::lab::Lab;
use crate::engine::worlds::Choice;

/// The most groups that are tried. One cause among 64 functions needs twelve.
const GROUPS_MAX: usize = 32;
/// The most seeds with which a group is tried.
const SEEDS_MAX: usize = 2;

/// A failing script, and the means to revert its server's functions.
pub struct Reverts<'a> {
    pub graft: &'a Graft,
    pub subject: &'a Choice,
    pub script: &'a Script,
    pub failure: &'a Failure,
    /// The seeds with which the script is known to fail.
    pub failing_seeds: &'a [u64],
    /// How many of `SAMPLE` other seeds fail, if that is known.
    pub rate: Option<u64>,
}

impl Reverts<'_> {
    /// The result for each of these changes that has one. They are indices of `Changes::functions`,
    /// with the most suspicious first.
    pub fn test(&self, lab: &mut Lab<'_>, changes: &[usize]) -> BTreeMap<usize, Sign> {
        let all = Vec::from_iter(changes.iter().copied().filter(|it| self.graft.can_revert(*it)));
        let mut signs = BTreeMap::new();
        let mut open = Vec::from(halves(&all));
        let mut left = Vec::new();
        for _ in 0..GROUPS_MAX {
            let Some(group) = open.pop() else { break };
            if group.is_empty() {
                continue;
            }
            match self.trial(lab, group) {
                None => break,
                Some(Trial::Failed) => {
                    signs.extend(group.iter().map(|change| (*change, Sign::Cleared)))
                }
                Some(_) if group.len() > 1 => open.extend(halves(group)),
                Some(Trial::Passed) => left.extend(group),
                Some(Trial::Void) => {}
            }
        }
        for change in left {
            signs.insert(change, self.verdict(lab, change));
        }
        if self.rate.is_some() && signs.values().all(|sign| *sign == Sign::Cleared) {
            let cleared = all.iter().copied().filter(|change| signs.contains_key(change));
            signs.extend(self.hidden_cause(lab, &Vec::from_iter(cleared)));
        }
        signs
    }

    /// The first of these functions without which the failure goes, and how sure that is.
    fn hidden_cause(&self, lab: &mut Lab<'_>, changes: &[usize]) -> Option<(usize, Sign)> {
        for &change in changes {
            if self.trial(lab, &[change])? == Trial::Passed {
                match self.verdict(lab, change) {
                    Sign::Cleared => {}
                    sign => return Some((change, sign)),
                }
            }
        }
        None
    }

    /// Whether the failure stays without a group. Another failure counts as void, because a function
    /// that runs on another version of its data may cause it.
    fn trial(&self, lab: &mut Lab<'_>, group: &[usize]) -> Option<Trial> {
        let mut result = Trial::Passed;
        for seed in self.failing_seeds.iter().take(SEEDS_MAX) {
            match self.sample(lab, group, &[*seed])?[0] {
                Trial::Failed => return Some(Trial::Failed),
                Trial::Void => result = Trial::Void,
                Trial::Passed => {}
            }
        }
        Some(result)
    }

    /// Tests a function without which the known seeds have passed.
    fn verdict(&self, lab: &mut Lab<'_>, change: usize) -> Sign {
        let count = self.rate.and_then(seeds_to_tell_apart).filter(|count| *count <= SAMPLE);
        let first = self.failing_seeds[0].wrapping_add(SAMPLE);
        let trials = count.and_then(|count| self.sample(lab, &[change], &seeds(first, count)));
        match trials {
            Some(trials) if trials.contains(&Trial::Failed) => Sign::Cleared,
            Some(trials) if !trials.contains(&Trial::Void) => Sign::Causes,
            _ => Sign::Matters,
        }
    }

    fn sample(&self, lab: &mut Lab<'_>, group: &[usize], seeds: &[u64]) -> Option<Vec<Trial>> {
        let choice = self.subject.reverting(&self.graft.without(group));
        lab.sample((self.script, &choice), seeds, |record| self.failure.trial(record))
    }
}

/// The second half of a list and then the first, as a stack takes them.
fn halves(list: &[usize]) -> [&[usize]; 2] {
    let (first, second) = list.split_at(list.len() / 2);
    [second, first]
}
