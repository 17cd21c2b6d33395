//! Decides from the records alone whether a smaller run can have failed for the original's reason.

use std::collections::BTreeSet;

use detsim_language::Vocabulary;
use detsim_record::{Operation, RunRecord, Time, Verdict};

use super::loss::Loss;
use super::unmet::{Strain, Unmet};
use crate::timeline::plan_of;

/// The circumstances of a failure. A smaller run fails for the same reason only if it shares these,
/// as well as the violated rule.
#[derive(Clone, Debug)]
pub struct Cause {
    loss: Loss,
    unmet: Option<Unmet>,
    /// For a failure to recover, the faults that were still active.
    strain: Option<Strain>,
    clusters: usize,
    /// Whether an application has failed to recover from a fault. Without any fault, the same
    /// finding could mean that the application merely lacks its input.
    is_lapse_after_fault: bool,
    vocabulary: Vocabulary,
}

impl Cause {
    /// The circumstances of a run's failure.
    pub fn of(record: &RunRecord, vocabulary: Vocabulary) -> Cause {
        let plan = plan_of(record, vocabulary);
        let is_lapse_after_fault = record.verdict == Verdict::Liveness
            && !record.situations.is_empty()
            && record.primary().is_some_and(|finding| finding.is_of(detsim_record::Checker::App));
        let at = record.primary().map_or(Time::NEVER, |finding| finding.at);
        Cause {
            strain: (record.verdict == Verdict::Liveness).then(|| Strain::of(record, at)),
            clusters: clusters(record, at),
            loss: Loss::of(record, &plan),
            is_lapse_after_fault,
            unmet: Unmet::of(record, &plan),
            vocabulary,
        }
    }

    /// Whether a smaller run must have a fault too. That is assumed of an application that has not
    /// recovered, until [`Cause::needs_no_fault`] is called.
    pub fn needs_fault(&self) -> bool {
        self.is_lapse_after_fault
    }

    /// Notes that the original fails without its faults too.
    pub fn needs_no_fault(&mut self) {
        self.is_lapse_after_fault = false;
    }

    /// How much of the acknowledged data the faults have destroyed.
    pub fn loss(&self) -> Loss {
        self.loss
    }

    /// Whether another run that violates the same rule is at most as hard on the cluster, and so
    /// has the same cause.
    pub fn is_kept_by(&self, record: &RunRecord) -> bool {
        let other = Cause::of(record, self.vocabulary);
        let keeps_unmet = match (&self.unmet, &other.unmet) {
            (Some(own), Some(other)) => own.is_kept_by(other),
            (own, _) => own.is_none(),
        };
        let keeps_fault = other.is_lapse_after_fault || !self.is_lapse_after_fault;
        let strains = self.strain.as_ref().zip(other.strain.as_ref());
        other.loss <= self.loss
            && other.clusters <= self.clusters.max(1)
            && strains.is_none_or(|(own, other)| other.has_only_faults_of(own))
            && keeps_fault
            && keeps_unmet
    }
}

/// The number of clusters that have answered or elected a leader, up to a time.
fn clusters(record: &RunRecord, until: Time) -> usize {
    let earlier = record.history.operations.iter().filter(|operation| operation.completed <= until);
    let states =
        record.internals.raft.iter().filter(|state| state.at <= until && state.leader != 0);
    let ids = earlier.filter_map(Operation::cluster_id).chain(states.map(|state| state.cluster));
    BTreeSet::from_iter(ids.filter(|id| *id != 0)).len()
}
