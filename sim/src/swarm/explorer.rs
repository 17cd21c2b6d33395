//! Decides what a sweep runs next: a fresh seed, or a branch from the moment at which an earlier
//! run reached a rare goal. This module runs nothing.
//!
//! The choice depends on measured CPU time, so two sweeps take different branches. Each branch is a
//! complete scenario, which replays like any other.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;
use std::time::Duration;

use detsim_reports::record::Time;

use super::{Drawn, draw};
use crate::language::ast::{Branch, Statement};

/// A goal is rare if at most one seed in this many reaches it.
const RARE: u64 = 6;
/// How long faults continue after a branch: much later, a run is no rarer than any other.
const HORIZON: Duration = Duration::from_secs(10);
/// How many moments are kept.
const ORIGINS_MAX: usize = 256;

/// A run to be done.
#[derive(Clone, Debug, PartialEq)]
pub struct Trial {
    /// Its seed.
    pub seed: u64,
    /// Its scenario.
    pub drawn: Drawn,
    /// The number of its last branch; 0 for a fresh seed.
    pub branch: u64,
    /// The key of the origin that it branches from.
    origin: Option<u64>,
}

impl Trial {
    /// A seed's own scenario.
    pub fn fresh(seed: u64, faults: Duration) -> Trial {
        Trial { seed, drawn: draw(seed, faults), branch: 0, origin: None }
    }
}

/// A moment to branch from.
struct Origin {
    trial: Trial,
    goal: &'static str,
    at: Time,
    /// The goals that the run and its branches have reached.
    known: BTreeSet<&'static str>,
    /// The CPU time of its latest run.
    cpu_ns: u64,
    branches: u64,
    /// How many of its branches reached a rare goal that was not yet `known`.
    discoveries: u64,
}

impl Origin {
    /// Lower is better: rare, cheap, little tried, and productive so far.
    fn price(&self, counts: &BTreeMap<&str, u64>) -> u128 {
        let seeds = counts.get(self.goal).copied().unwrap_or(0) + 1;
        u128::from(self.cpu_ns) * u128::from(seeds) * u128::from(self.branches + 1)
            / u128::from(self.discoveries + 1)
    }
}

/// A sweep's runs, as an iterator that ends with the seeds.
pub struct Explorer<S: Iterator<Item = u64>> {
    seeds: Peekable<S>,
    faults: Duration,
    share_per_10k: u32,
    /// Finished fresh seeds, and how many of them reached each goal.
    finished: u64,
    counts: BTreeMap<&'static str, u64>,
    origins: BTreeMap<u64, Origin>,
    /// The last number given to an origin or a branch.
    numbered: u64,
    cpu_ns: u128,
    branch_cpu_ns: u128,
}

impl<S: Iterator<Item = u64>> Explorer<S> {
    /// Spends `share_per_10k` of the CPU time on branches, which must be less than all of it.
    pub fn new(seeds: S, faults: Duration, share_per_10k: u32) -> Explorer<S> {
        assert!(share_per_10k < 10_000, "the seeds would never end");
        Explorer {
            seeds: seeds.peekable(),
            faults,
            share_per_10k,
            finished: 0,
            counts: BTreeMap::new(),
            origins: BTreeMap::new(),
            numbered: 0,
            cpu_ns: 0,
            branch_cpu_ns: 0,
        }
    }

    /// Whether any time is spent on branches.
    pub fn takes_branches(&self) -> bool {
        self.share_per_10k > 0
    }

    /// Takes note of a finished run. Give no `goals` for a run that failed, since its branches
    /// would mostly repeat the failure.
    pub fn observe(&mut self, trial: &Trial, goals: &[(&'static str, Time)], cpu_ns: u64) {
        if !self.takes_branches() {
            return;
        }
        self.cpu_ns += u128::from(cpu_ns);
        let known: BTreeSet<_> = goals.iter().map(|(goal, _)| *goal).collect();
        if trial.origin.is_none() {
            self.finished += 1;
            known.iter().for_each(|goal| *self.counts.entry(goal).or_default() += 1);
        }
        let mut rare = goals.to_vec();
        rare.retain(|(goal, _)| self.counts.get(goal).is_none_or(|it| it * RARE <= self.finished));
        if let Some(key) = trial.origin {
            self.branch_cpu_ns += u128::from(cpu_ns);
            let Some(origin) = self.origins.get_mut(&key) else { return };
            rare.retain(|(goal, at)| *at > origin.at && !origin.known.contains(goal));
            origin.known.extend(&known);
            origin.discoveries += u64::from(!rare.is_empty());
            origin.cpu_ns = cpu_ns;
        }
        for (goal, at) in rare {
            let (trial, known) = (trial.clone(), known.clone());
            self.keep(Origin { trial, goal, at, known, cpu_ns, branches: 0, discoveries: 0 });
        }
    }

    fn keep(&mut self, origin: Origin) {
        self.numbered += 1;
        self.origins.insert(self.numbered, origin);
        if self.origins.len() > ORIGINS_MAX
            && let Some((&key, _)) = self.origins.iter().max_by_key(|it| it.1.price(&self.counts))
        {
            self.origins.remove(&key);
        }
    }

    fn branch(&mut self) -> Option<Trial> {
        if self.branch_cpu_ns * 10_000 >= self.cpu_ns * u128::from(self.share_per_10k) {
            return None;
        }
        let (key, origin) = self.origins.iter_mut().min_by_key(|it| it.1.price(&self.counts))?;
        origin.branches += 1;
        self.numbered += 1;
        let at = origin.at.since(Time::ZERO);
        let from = Statement::From(Branch { at, number: self.numbered, of: Vec::new() });
        let mut script = origin.trial.drawn.script.before_cluster(from);
        // No `run` begins before time zero, so this changes nothing before the branch.
        for line in &mut script.lines {
            if let Some(Statement::Run(length)) = &mut line.statement {
                *length = (*length).min(at + HORIZON);
            }
        }
        let mut features = origin.trial.drawn.features.clone();
        features.push(format!("branch at {}", origin.goal));
        let drawn = Drawn { script, features };
        Some(Trial { seed: origin.trial.seed, drawn, branch: self.numbered, origin: Some(*key) })
    }
}

impl<S: Iterator<Item = u64>> Iterator for Explorer<S> {
    type Item = Trial;

    fn next(&mut self) -> Option<Trial> {
        self.seeds.peek()?;
        self.branch().or_else(|| Some(Trial::fresh(self.seeds.next()?, self.faults)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swarm::FAULTS;

    const COMMON: (&str, Time) = ("common", Time(1_000_000_000));
    const SELDOM: (&str, Time) = ("seldom", Time(2_000_000_000));
    const DEEP: (&str, Time) = ("deep", Time(3_000_000_000));

    /// The branches of a sweep of 61 seeds, in which all runs cost the same.
    fn branches(share: u32, goals: fn(&Trial) -> Vec<(&'static str, Time)>) -> Vec<Trial> {
        let mut explorer = Explorer::new(1..=61, FAULTS, share);
        let mut branches = Vec::new();
        while let Some(trial) = explorer.next() {
            explorer.observe(&trial, &goals(&trial), 1_000);
            branches.extend((trial.branch > 0).then_some(trial));
        }
        branches
    }

    #[test]
    fn branches_start_at_rare_goals_and_get_their_share() {
        let goals = |trial: &Trial| match trial.seed {
            12 => vec![COMMON, SELDOM],
            _ => vec![COMMON],
        };
        assert_eq!(branches(0, goals), []);
        assert_eq!(branches(2_500, |_| vec![COMMON]), []);
        let branches = branches(2_500, goals);
        assert_eq!(branches.len(), 20);
        for trial in branches {
            let text = trial.drawn.script.to_string();
            assert!(text.contains(&format!("\nfrom 2s draw {}\n", trial.branch)), "{text}");
            assert!(text.contains("\nseed 12\n") && text.contains("\nrun 12s\n"), "{text}");
        }
    }

    #[test]
    fn a_branch_that_reaches_something_new_earns_more_and_is_branched_from() {
        let branches = branches(5_000, |trial| match (trial.seed, trial.branch) {
            (13, 1..) => vec![SELDOM, DEEP],
            (12 | 13, _) => vec![SELDOM],
            _ => Vec::new(),
        });
        let count = |seed, depth| {
            let depth_of = |it: &Trial| it.drawn.script.to_string().matches("\nfrom ").count();
            branches.iter().filter(|it| it.seed == seed && depth_of(it) == depth).count()
        };
        assert!(count(13, 1) > count(12, 1));
        assert!(count(13, 2) > 0);
        assert_eq!(count(12, 2) + count(13, 3), 0);
    }
}
