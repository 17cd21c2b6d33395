//! Compares election timeouts and heartbeat intervals by the outages after faults, and by the
//! spurious elections without faults.

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_record::{Call, RunRecord};

use crate::NEVER;
use crate::benchmark::Subject;
use crate::recovery::{Recovery, cost, elections};
use crate::statistics::{Estimate, is_rarer};

/// The number of elections. Like the next keys, it names a figure of a run without faults.
pub const ELECTIONS: &str = "spurious_elections";
/// The time for which it was observed.
pub const OBSERVED: &str = "observed_s";
/// The cost of a request in messages.
pub const MESSAGE_COST: &str = "peer messages per request";
/// The cost of a write in syncs.
pub const SYNC_COST: &str = "disk syncs per write, all members";

/// A cluster's timing configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting {
    /// `--election-timeout`.
    pub election: Duration,
    /// `--heartbeat-interval`.
    pub heartbeat: Duration,
}

/// An injected fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// A description: `the leader is killed`.
    pub description: String,
    /// The target of the fault, which determines what is measured.
    pub kind: FaultKind,
}

/// The target of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// A member with a given role. The metric is the write outage.
    Member,
    /// A whole zone. The write outage is reported separately for runs with the leader in that zone.
    Zone,
    /// A member that goes down and returns. The metric is its catch-up time.
    Absence,
}

impl Fault {
    /// The name of the figure that a run with this fault yields. Only the name for a zone depends
    /// on whether the fault hit the leader.
    pub fn figure_name(&self, hits_leader: bool) -> String {
        let description = &self.description;
        match self.kind {
            FaultKind::Member => format!("write outage after {description}"),
            FaultKind::Zone => {
                let word = if hits_leader { "with" } else { "without" };
                format!("write outage after {description}, {word} the leader")
            }
            FaultKind::Absence => format!("catch-up of {description}"),
        }
    }

    /// The names of all figures that this fault can yield.
    pub fn figure_names(&self) -> Vec<String> {
        let mut names = Vec::from([true, false].map(|hits_leader| self.figure_name(hits_leader)));
        names.dedup();
        names
    }

    /// Measures a run with this fault. The map has at most one entry, in nanoseconds. Its value is
    /// `None` if service never resumed.
    pub fn figures(&self, run: &RunRecord) -> BTreeMap<String, Option<f64>> {
        let Some(recovery) = Recovery::of(run) else { return BTreeMap::new() };
        let name = self.figure_name(recovery.hits_leader);
        let time =
            if self.kind == FaultKind::Absence { recovery.catch_up } else { recovery.outage };
        [(name, time.map(|nanos| nanos as f64))].into()
    }
}

/// Measures the elections and the costs per request of a run that had no fault for the time
/// `lasts`.
pub fn fault_free_figures(
    run: &RunRecord,
    lasts: Duration,
) -> impl Iterator<Item = (String, Option<f64>)> + use<> {
    let figures = [
        (ELECTIONS, Some(elections(run) as f64)),
        (OBSERVED, Some(lasts.as_secs_f64())),
        (MESSAGE_COST, cost(run, |sample| sample.sent, Call::is_linearizable)),
        (SYNC_COST, cost(run, |sample| sample.syncs, Call::is_write)),
    ];
    // A cost that is not known is left out, because a figure of `None` stands for infinity.
    figures
        .into_iter()
        .filter(|(_, value)| value.is_some())
        .map(|(key, value)| (key.to_owned(), value))
}

/// The results of an experiment.
#[derive(Clone, Debug, Default)]
pub struct Outages {
    /// The settings compared.
    pub settings: Vec<Setting>,
    /// The measurements of each setting, at the same index as in `settings`. Their `requests` come
    /// only from the runs without faults.
    pub subjects: Vec<Subject>,
    /// The faults injected. Settings are ranked by the write outage after the first, which
    /// therefore must not be a [`FaultKind::Absence`].
    pub faults: Vec<Fault>,
    /// A setting is stable if it has less than one spurious election in this time. With `None`, the
    /// report gives no advice.
    pub tolerated: Option<Duration>,
}

/// The number of spurious elections of a setting, and the time for which it was observed.
pub fn observed(subject: &Subject) -> (u64, Duration) {
    let [elections, seconds] =
        [ELECTIONS, OBSERVED].map(|key| subject.samples(key).iter().sum::<f64>());
    (elections as u64, Duration::from_secs(seconds as u64))
}

impl Outages {
    /// The write outage after the first fault, by which the setting with this index is ranked. If
    /// that fault hits a zone, only the runs with the leader in that zone count. Returns `None` if
    /// there is no fault, or if no run measured that outage.
    pub fn outage(&self, setting: usize) -> Option<Estimate> {
        let hits_leader = true;
        self.subjects[setting].estimate(&self.faults.first()?.figure_name(hits_leader))
    }

    /// The indices of the settings that sustain the load and recover from the first fault, sorted
    /// by their write outage.
    pub fn candidates(&self) -> Vec<usize> {
        let serving = (0..self.settings.len())
            .filter(|setting| self.subjects[*setting].unsustained_rate().is_none());
        // The median is infinite if service never resumed, and the cast saturates it to `NEVER`.
        let ranked =
            serving.filter_map(|setting| Some((self.outage(setting)?.median as u64, setting)));
        let mut ranked = Vec::from_iter(ranked.filter(|(outage, _)| *outage != NEVER));
        ranked.sort_unstable();
        ranked.into_iter().map(|(_, setting)| setting).collect()
    }

    /// Whether the setting with this index has fewer spurious elections than tolerated, with 95%
    /// confidence. Returns `None` if the observation was too short to decide, or if no rate is
    /// given as tolerated.
    pub fn is_stable(&self, setting: usize) -> Option<bool> {
        let (elections, time) = observed(&self.subjects[setting]);
        is_rarer(elections, time.div_duration_f64(self.tolerated?))
    }
}
