//! Finds outages: the intervals in which clients sent requests and none of them succeeded.

use std::ops::Range;
use std::time::Duration;

use crate::{OpId, Operation, Time};

/// A time in which requests of some class waited or failed, and none of them succeeded. It begins
/// with the first such request, or with the last success if a request was already waiting. Outages
/// are ordered by their lengths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Outage {
    /// Its length. If it has not ended, this is how long clients kept trying.
    pub lasts: Duration,
    /// When it began.
    pub from: Time,
    /// The first request that waited or failed in the outage.
    pub first: OpId,
    /// Whether clients were served again afterwards.
    pub has_ended: bool,
}

impl Outage {
    /// A shorter wait is latency, and reports do not call it an outage.
    pub const NOTABLE: Duration = Duration::from_millis(200);

    /// When it ended, or when clients stopped trying.
    pub fn until(&self) -> Time {
        self.from.after(self.lasts)
    }

    /// Whether the outage never ended. A request that was merely in flight at the end of the run is
    /// too short to count.
    pub fn is_open(&self) -> bool {
        !self.has_ended && self.lasts >= Outage::NOTABLE
    }
}

/// Summarizes several outages for reports. A worse summary compares as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OutageSummary {
    /// Whether some outage never ended. That need not be the longest one.
    pub has_open: bool,
    /// The longest outage.
    pub longest: Outage,
}

impl OutageSummary {
    /// Summarizes these outages; `None` if there is none, which means that there was no request.
    pub fn of(outages: impl Iterator<Item = Outage> + Clone) -> Option<OutageSummary> {
        let has_open = outages.clone().any(|outage| outage.is_open());
        Some(OutageSummary { has_open, longest: outages.max()? })
    }
}

/// The outages of some requests from the start of a period on, in order and however short. The
/// requests must be in the order of invocation. Pending ones wait until the period ends.
pub fn outages<'a>(
    requests: impl IntoIterator<Item = &'a Operation>,
    period: &Range<Time>,
) -> Vec<Outage> {
    let requests: Vec<&Operation> =
        requests.into_iter().filter(|request| period.start < request.completed).collect();
    let successes = requests.iter().filter(|request| request.has_succeeded());
    let mut ends: Vec<Time> = successes.map(|request| request.completed).collect();
    let last_success = ends.iter().copied().max();
    let last_try = requests.iter().map(|request| request.completed.min(period.end)).max();
    // Each success ends an outage. If clients tried in vain after the last one, so does their last
    // try.
    if last_success < last_try {
        ends.extend(last_try);
    }
    ends.sort_unstable();
    ends.dedup();
    let mut waiting = requests.iter().peekable();
    let mut since = period.start;
    let mut outages = Vec::new();
    // Between two consecutive ends, the outage begins with the first request that is still open.
    for end in ends {
        while waiting.next_if(|request| request.completed <= since).is_some() {}
        let Some(first) = waiting.peek() else { break };
        let from = first.invoked.max(since);
        let has_ended = Some(end) <= last_success;
        outages.push(Outage { lasts: end.since(from), from, first: first.id, has_ended });
        since = end;
    }
    outages
}
