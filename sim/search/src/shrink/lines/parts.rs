//! The lines and words that belong together, although they may stand far apart.

use std::collections::BTreeSet;

use super::{Lines, Position, is_pinned};

impl Lines {
    /// The lines that begin or end stalls.
    pub fn stalls(&self) -> BTreeSet<usize> {
        self.scheduled("stall")
            .union(&self.beginning("stall"))
            .copied()
            .filter(|at| !is_pinned(&self.lines[*at]))
            .collect()
    }

    /// The `at` lines with this action.
    fn scheduled(&self, action: &str) -> BTreeSet<usize> {
        let has_action = |at: &usize| self.lines[*at].get(2).is_some_and(|it| it == action);
        self.beginning("at").into_iter().filter(has_action).collect()
    }

    /// Candidates that each lack one of the things that a generated scenario combines: the
    /// procedure before the last workloads, a workload, all scheduled actions of one kind, all
    /// variables and feature gates, or all flags.
    pub fn without_parts(&self) -> Vec<Lines> {
        let workloads = self.beginning("workload");
        let converged =
            self.beginning("converge").into_iter().rfind(|at| Some(at) < workloads.last());
        let procedure = self
            .beginning("expect")
            .first()
            .zip(converged)
            .map(|(ready, end)| (ready + 1..=end).collect());
        let actions = self.beginning("at").into_iter().filter_map(|at| self.lines[at].get(2));
        let mut kinds =
            Vec::from_iter(BTreeSet::from_iter(actions).into_iter().map(|it| self.scheduled(it)));
        kinds.sort_by_key(|it| std::cmp::Reverse(it.len()));
        let single = workloads.iter().rev().map(|at| BTreeSet::from([*at]));
        let groups = procedure.into_iter().chain(single).chain(kinds);
        let settings = [self.without_items(&self.items()), self.without_words(&self.flags())];
        groups.map(|it| self.without_lines(&it)).chain(settings).collect()
    }

    /// The flags of the cluster.
    pub fn flags(&self) -> Vec<Position> {
        let is_flag = |position: &Position| {
            self.lines[position.0][0] == "cluster" && self.word(*position).contains('=')
        };
        self.words().into_iter().filter(is_flag).collect()
    }
}
