//! Combines the attempts at one nightly run. An attempt is a command that has added to it: its
//! first start, a resumption, a repetition or a merge.
//!
//! No attempt removes a failure or a measurement of another. Runs are counted for each shard, so
//! that a shard counts once however often it is run or merged.

use std::collections::BTreeMap;
use std::mem::{swap, take};

use detsim_record::Verdict;
use serde::{Deserialize, Serialize};

use super::{Failure, Gap, Measured, Night};
use crate::tally::{Counted, Tally};

/// The totals of one shard. A nightly run without shards has one part.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// Why the shard is incomplete, if it is.
    pub gap: Option<Gap>,
    /// How many seeds were run.
    pub seeds: u64,
    /// The number of runs of each test, without skipped runs.
    pub tests: BTreeMap<String, u64>,
    /// The number of runs that had each failure.
    pub failed: BTreeMap<String, u64>,
    /// The numbers of runs in the order of [`Tally::counts`].
    pub verdicts: [u64; 5],
    /// The CPU time of the runs.
    pub cpu_ns: u64,
}

/// What an attempt has reported, and no longer counts. It is kept for the record.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Superseded {
    /// Failures that held only for a part of the runs, such as too high a share of undecided runs.
    pub failures: BTreeMap<String, Failure>,
    /// Repeated measurements that gave other figures than the first, as real processes do.
    pub measured: Vec<Measured>,
}

impl Part {
    fn runs(&self) -> u64 {
        self.verdicts.iter().sum()
    }

    /// Whether this attempt at a shard has come at least as far as `other`.
    fn covers(&self, other: &Part) -> bool {
        self.gap.is_none() || (other.gap.is_some() && self.runs() >= other.runs())
    }

    /// Adds another attempt at the same shard. Only the runs of the longer one count, because it
    /// has repeated those of the other, unless they began with different archives.
    fn absorb(&mut self, mut other: Part) {
        if other.runs() > self.runs() {
            swap(self, &mut other);
        }
        if other.gap.is_none() {
            self.gap = None;
        }
        keep_greater(&mut self.failed, other.failed);
    }
}

impl Failure {
    /// The shrunk scenario, if there is one.
    pub fn small(&self) -> Option<&str> {
        Some(&*self.plan).filter(|plan| !plan.is_empty() && **plan != self.original)
    }

    /// Adds another occurrence in the same nightly run. The worse one serves as the example, or
    /// else the one with a plan that later nightly runs can retry.
    fn absorb(&mut self, mut other: Failure) {
        let weight =
            |it: &Failure| (!it.is_carried, it.verdict, it.is_confirmed, !it.plan.is_empty());
        if weight(&other) > weight(self) {
            swap(self, &mut other);
        }
        self.runs = self.runs.max(other.runs);
        keep_greater(&mut self.expectations, other.expectations);
    }
}

impl Night {
    /// Adds the earlier attempts at this nightly run.
    pub fn absorb(&mut self, mut other: Night) {
        self.keep_first_measurements(take(&mut other.measured));
        // From here on, `self` is the attempt that has come further, if either has.
        if other.covers(self) && !self.covers(&other) {
            swap(self, &mut other);
        }
        if !self.covers(&other) {
            self.add_notes(&mut other);
        } else if !other.gaps.is_empty() {
            // Whether undecided runs are a failure depends on all runs of their test.
            let is_undecided =
                |_: &String, failure: &mut Failure| failure.verdict == Verdict::Undecided;
            self.superseded.failures.extend(other.failures.extract_if(.., is_undecided));
        }
        for (shard, part) in take(&mut other.parts) {
            self.parts.entry(shard).or_insert_with(|| part.clone()).absorb(part);
        }
        self.add_findings(other);
        self.total();
    }

    /// Adds all that `other` has found apart from its parts and its notes. If both have measured a
    /// test, the figures of `other` count.
    pub fn add_findings(&mut self, other: Night) {
        for (name, failure) in other.failures {
            self.failures.entry(name).or_insert_with(|| failure.clone()).absorb(failure);
        }
        self.superseded.failures.extend(other.superseded.failures);
        self.keep_first_measurements(other.measured);
        for measured in other.superseded.measured {
            self.supersede(measured);
        }
        self.refuted.extend(other.refuted);
        self.caused.extend(other.caused);
        self.deployment = self.deployment.or(other.deployment);
        keep_greater(&mut self.other_cpu_ns, other.other_cpu_ns);
        self.known.get_or_insert_default().extend(other.known.unwrap_or_default());
        self.is_blind |= other.is_blind;
        if self.found_defect.is_empty() {
            self.found_defect = other.found_defect;
        }
        self.first_seed = self.first_seed.min(other.first_seed);
        self.next_seed = self.next_seed.max(other.next_seed);
        if let Some((own, other)) = self.origin.as_mut().zip(other.origin) {
            own.aliases.extend(other.ids().filter(|id| **id != own.id).cloned());
            own.reserved_until = own.reserved_until.max(other.reserved_until);
        }
        keep_greater(&mut self.coverage.goals, other.coverage.goals);
        self.coverage.outcomes = self.coverage.outcomes.max(other.coverage.outcomes);
    }

    /// Moves the remarks of `other`, and the lists of its tally, to this nightly run.
    pub fn add_notes(&mut self, other: &mut Night) {
        self.remarks.append(&mut other.remarks);
        self.limits.append(&mut other.limits);
        let Tally { servers, accepts, avoided, defects, remarks, .. } = take(&mut other.tally);
        self.tally.servers.extend(servers);
        self.tally.accepts.extend(accepts);
        self.tally.avoided.extend(avoided);
        add_new_items(&mut self.tally.defects, defects);
        add_new_items(&mut self.tally.remarks, remarks);
    }

    /// Computes the totals and the gaps from the parts, and removes what is listed twice.
    pub fn total(&mut self) {
        let parts = || self.parts.values();
        self.seeds = parts().map(|part| part.seeds).sum();
        self.cpu_ns =
            parts().map(|part| part.cpu_ns).chain(self.other_cpu_ns.values().copied()).sum();
        self.failures.retain(|name, _| !self.caused.contains_key(name));
        self.tests.clear();
        for (test, runs) in parts().flat_map(|part| &part.tests) {
            *self.tests.entry(test.clone()).or_default() += runs;
        }
        let Tally { passed, accepted, undecided, skipped, failed, .. } = &mut self.tally;
        for (index, sum) in [passed, accepted, undecided, skipped, failed].into_iter().enumerate() {
            *sum = parts().map(|part| part.verdicts[index]).sum();
        }
        for (name, failure) in &mut self.failures {
            failure.runs = failure.runs.max(parts().filter_map(|part| part.failed.get(name)).sum());
            self.refuted.remove(name);
            self.superseded.failures.remove(name);
        }
        self.gaps = parts().filter_map(|part| part.gap.clone()).collect();
        if self.gaps.is_empty() && self.runs() == 0 {
            self.gaps.push(Gap::NothingRan);
        }
        self.gaps.sort();
        self.gaps.dedup();
        self.remarks.sort();
        self.remarks.dedup();
        self.limits.sort();
        self.limits.dedup();
    }

    /// Whether each shard has come at least as far as in `other`.
    fn covers(&self, other: &Night) -> bool {
        let is_covered = |(shard, part)| self.parts.get(shard).is_some_and(|own| own.covers(part));
        other.parts.iter().all(is_covered)
    }

    /// Later nightly runs may have been compared with the `first` figures, so those stay.
    fn keep_first_measurements(&mut self, first: BTreeMap<String, Measured>) {
        for (test, first) in first {
            let runs = first.runs.clone();
            if let Some(again) = self.measured.insert(test, first)
                && again.runs != runs
            {
                self.supersede(again);
            }
        }
    }

    fn supersede(&mut self, measured: Measured) {
        if self.superseded.measured.iter().all(|kept| kept.runs != measured.runs) {
            self.superseded.measured.push(measured);
        }
    }
}

/// Gives each key the greater of its values in two maps.
fn keep_greater<T: Copy + Ord>(own: &mut BTreeMap<String, T>, other: BTreeMap<String, T>) {
    for (key, value) in other {
        own.entry(key).and_modify(|own| *own = value.max(*own)).or_insert(value);
    }
}

fn add_new_items<T: PartialEq>(own: &mut Vec<Counted<T>>, other: Vec<Counted<T>>) {
    for counted in other {
        if own.iter().all(|listed| listed.item != counted.item) {
            own.push(counted);
        }
    }
}
