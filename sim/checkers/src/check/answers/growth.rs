//! A leader must accept a new member once it has been connected long enough to a majority of the
//! enlarged voter set, even if other voters are down (contract-cluster.md, section 2.9).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use detsim_reports::record::{
    Call, FaultKind, History, Incident, Internals, Operation, Outcome, Severity, Time,
};

use super::steady::{Change, Now, changes};
use crate::check::describe;
use crate::check::report::{Evidence, Report};

/// How long voters must have been connected (`HealthInterval` of etcd's server).
const HEALTH_INTERVAL: Duration = Duration::from_secs(5);
const UNHEALTHY: &str = "etcdserver: unhealthy cluster";

/// Checks member additions that were refused with `unhealthy cluster`.
pub(super) fn additions(
    history: &History,
    internals: &Internals,
    slack: Duration,
    report: &mut Report,
) {
    let is_refused = |it: &&Operation| {
        let refused = matches!(&it.outcome, Some(Outcome::Fail(text)) if text == UNHEALTHY);
        refused && matches!(it.call, Call::MemberAdd { .. })
    };
    let mut refused: Vec<&Operation> = history.operations.iter().filter(is_refused).collect();
    if refused.is_empty() {
        return;
    }
    refused.sort_by_cached_key(|operation| operation.completed);
    let mut refused = refused.into_iter().peekable();
    let mut now = Now::new(history.members.len());
    let mut followed = FollowerHistory::default();
    for (at, change) in changes(history, internals) {
        while let Some(operation) = refused.next_if(|it| it.completed < at) {
            judge(history, operation, &followed, slack, report);
        }
        now.change(at, &change);
        if let Change::Incident(incident) = change {
            followed.reset(incident);
        }
        followed.update(at, &now);
    }
    refused.for_each(|operation| judge(history, operation, &followed, slack, report));
}

/// Since when each voter has followed each leader, and each member's voter count.
#[derive(Default)]
struct FollowerHistory {
    since: BTreeMap<(usize, u64), Time>,
    voters: Vec<usize>,
}

impl FollowerHistory {
    /// A reset peer connection restarts the connection times kept by the members at both ends.
    fn reset(&mut self, incident: &Incident) {
        let resets = incident.faults().filter(|fault| fault.kind == FaultKind::Connection);
        for (one, other) in resets.flat_map(|fault| &fault.links) {
            if one.is_some() && other.is_some() {
                self.since.retain(|(place, _), _| *one != Some(*place) && *other != Some(*place));
            }
        }
    }

    fn update(&mut self, at: Time, now: &Now<'_>) {
        let followers: Vec<BTreeSet<u64>> =
            (0..now.members()).map(|place| now.followers(place).collect()).collect();
        self.since.retain(|(place, voter), _| followers[*place].contains(voter));
        for (place, voters) in followers.into_iter().enumerate() {
            for voter in voters {
                self.since.entry((place, voter)).or_insert(at);
            }
        }
        self.voters = (0..now.members()).map(|place| now.voters(place).len()).collect();
    }

    /// Since when a leader's followers have formed a majority of its voters plus one.
    fn may_grow_since(&self, place: usize) -> Option<Time> {
        let mut since: Vec<Time> =
            self.since.range((place, 0)..=(place, u64::MAX)).map(|(_, since)| *since).collect();
        since.sort_unstable();
        since.get(self.voters.get(place)?.div_ceil(2)).copied()
    }
}

fn judge(
    history: &History,
    operation: &Operation,
    followed: &FollowerHistory,
    slack: Duration,
    report: &mut Report,
) {
    let Some(since) = followed.may_grow_since(operation.member) else { return };
    if since.after(HEALTH_INTERVAL + slack) <= operation.invoked {
        let text = format!(
            "{} through {}, which has led a majority for {} ms, is refused with {UNHEALTHY:?}",
            describe::operation(operation),
            describe::member(history, operation.member),
            operation.invoked.since(since).as_millis()
        );
        report.find(Severity::Liveness, "cannot-grow", Evidence::of(&[operation]), text);
    }
}
