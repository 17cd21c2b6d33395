//! Derives facts from a run's raw events: when processes ran, which faults were active, who led,
//! which requests are writes, and when clients were not served.
//!
//! Checkers, coverage goals, measurements and reports all use these facts, so that they cannot
//! disagree. A member's health and the membership also depend on deadlines and on the model, so
//! `detsim_judge` derives those.

mod faults;
mod latency;
mod leaders;
mod outages;
mod processes;
mod requests;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};

pub use self::faults::{Faults, InstantFault, LastingFault};
pub use self::latency::event_latencies;
pub use self::leaders::Leadership;
pub use self::outages::{Outage, OutageSummary, outages};
pub use self::processes::{DataChange, Downtime, NewData, Processes, Shutdown, Uptime};
pub use self::requests::{RequestClass, is_linearizable_health_check};
use crate::{FaultKind, MemberIndex, NemesisEvent, Time};

/// The nemesis events of a run, in order. It is used like a vector. Its facts are computed when
/// they are first needed, and again only after the events have changed.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NemesisLog {
    events: Vec<NemesisEvent>,
    #[serde(skip)]
    facts: OnceLock<Box<Facts>>,
}

impl NemesisLog {
    pub(crate) fn facts(&self) -> &Facts {
        self.facts.get_or_init(|| Box::new(Facts::of(&self.events)))
    }
}

impl Deref for NemesisLog {
    type Target = Vec<NemesisEvent>;

    fn deref(&self) -> &Vec<NemesisEvent> {
        &self.events
    }
}

impl DerefMut for NemesisLog {
    fn deref_mut(&mut self) -> &mut Vec<NemesisEvent> {
        self.facts.take();
        &mut self.events
    }
}

impl PartialEq for NemesisLog {
    fn eq(&self, other: &NemesisLog) -> bool {
        self.events == other.events
    }
}

impl fmt::Debug for NemesisLog {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.events.fmt(out)
    }
}

/// What happened to the hosts of a run. [`History::facts`](crate::History::facts) returns it.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The processes of members and applications, and their data.
    pub processes: Processes,
    /// The faults of links, disks, clocks and running processes.
    pub faults: Faults,
    /// When the harness last did anything; zero if it never did.
    pub last_event: Time,
}

impl Facts {
    fn of(events: &[NemesisEvent]) -> Facts {
        let mut facts = Facts::default();
        for event in events {
            for change in &event.fault_events {
                facts.processes.follow(event, change);
                facts.faults.follow(event, change);
            }
            facts.last_event = event.at;
        }
        facts
    }

    /// The times at which a member lost its client connections without notifying the clients: in a
    /// power loss, or through a `half-open` fault.
    pub fn unnoticed_disconnections(&self) -> impl Iterator<Item = (Time, MemberIndex)> {
        let half_open =
            self.faults.instant.iter().filter(|instant| instant.fault.kind == FaultKind::HalfOpen);
        let of_clients = half_open.flat_map(|instant| {
            let links = instant.fault.links.iter().filter(|(from, _)| from.is_none());
            links.filter_map(|(_, member)| Some((instant.at, (*member)?)))
        });
        self.processes.power_losses.iter().copied().chain(of_clients)
    }

    /// Every time at which a fault began, changed or ended, a process ended, or a host got other
    /// data, in no order. A wipe does not count, and a start counts only with
    /// `--force-new-cluster`.
    pub fn disturbances(&self) -> impl Iterator<Item = Time> {
        let Processes { downtimes, power_losses, data_changes, .. } = &self.processes;
        let lasting = self.faults.lasting.iter().flat_map(|fault| [fault.from, fault.to]);
        let replaced = data_changes.iter().filter(|change| change.data != NewData::Wiped);
        lasting
            .filter(|at| *at != Time::NEVER)
            .chain(self.faults.narrowed.iter().copied())
            .chain(self.faults.instant.iter().map(|fault| fault.at))
            .chain(downtimes.iter().map(|downtime| downtime.from))
            .chain(power_losses.iter().map(|(at, _)| *at))
            .chain(replaced.map(|change| change.at))
            .chain(self.processes.forced().map(|process| process.from))
    }

    /// The start of the undisturbed period that ends at `until`. In that period no fault was in
    /// effect, no data was replaced, and no host for which `matters` holds has restarted. `None` if
    /// such a host is down, or a fault is active, at `until`. A fault counts until its
    /// `felt_until`, so the result can be later than `until`.
    pub fn undisturbed_since(
        &self,
        until: Time,
        matters: impl Fn(MemberIndex) -> bool,
    ) -> Option<Time> {
        let Processes { uptimes, downtimes, data_changes, .. } = &self.processes;
        let faults = self.faults.lasting.iter().filter(|fault| fault.from < until);
        let mut downtimes = downtimes.iter().filter(|down| matters(down.host) && down.from < until);
        if faults.clone().any(|fault| until <= fault.to) || downtimes.any(|down| until <= down.to) {
            return None;
        }
        let starts = uptimes.iter().filter(|up| matters(up.host)).map(|up| up.from);
        let changes = starts.chain(data_changes.iter().map(|change| change.at));
        let all = changes.filter(|at| *at < until).chain(faults.map(|fault| fault.felt_until));
        Some(all.max().unwrap_or(Time::ZERO))
    }

    /// The hosts that lost synced data or got another data directory in `from..=to`.
    pub(crate) fn lost_data(&self, from: Time, to: Time) -> BTreeSet<MemberIndex> {
        let period = from..=to;
        let changes = self.processes.data_changes.iter();
        let replaced = changes.filter(|change| period.contains(&change.at));
        let damages = self.faults.of_kind(FaultKind::Damage);
        let damages = damages.filter(|damage| period.contains(&damage.from));
        let damaged = damages.flat_map(|damage| damage.fault.members.iter().copied());
        replaced.map(|change| change.host).chain(damaged).collect()
    }
}
