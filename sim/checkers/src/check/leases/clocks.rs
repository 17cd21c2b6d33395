//! Time bounds for leases: how early clock drift can expire one, and by when it must be gone.
//!
//! Leases are timed by the leader's monotonic clock, and a fast clock expires them early. So only
//! faults that speed up a monotonic clock count, and only while active. They count on any member,
//! since any may become leader. Wall clock faults do not affect leases.

use std::time::Duration;

use detsim_reports::record::{Call, History, Incident, Mark, Time, lasting_faults};

/// The tolerance of a clock reading.
const GRAIN: Duration = Duration::from_millis(1);
/// Time allowed from a lease's expiry to its removal: the leader scans twice a second, then
/// proposes and commits the revoke.
const REMOVAL: Duration = Duration::from_secs(3);
/// How many leases a leader removes in a second.
const REMOVED_PER_S: u64 = 1_000;

/// The time bounds of a run.
pub(super) struct Clocks {
    fast: Vec<FastPeriod>,
    /// The time from which a leader can serve undisturbed.
    pub steady: Option<Time>,
    /// An exclusive bound on the time that a leader change adds to a lease.
    pub extension: Duration,
    removal: Duration,
}

/// A period in which a monotonic clock runs fast.
struct FastPeriod {
    from: Time,
    to: Time,
    ppm: u64,
}

impl Clocks {
    pub fn of(history: &History) -> Clocks {
        let granted =
            history.operations.iter().filter(|op| matches!(op.call, Call::LeaseGrant { .. }));
        Clocks {
            fast: fast(history),
            steady: steady(history),
            extension: Duration::from_secs(history.settings.lease_ttl_min_s.max(0) as u64),
            removal: REMOVAL + Duration::from_secs(granted.count() as u64 / REMOVED_PER_S),
        }
    }

    /// The minimum lifetime, on any member's clock, of a lease renewed at `from` and observed by
    /// `to`.
    pub fn at_least(&self, ttl: Duration, from: Time, to: Time) -> Duration {
        let meanwhile = self.fast.iter().filter(|fast| fast.from <= to && from <= fast.to);
        let ppm = meanwhile.map(|fast| fast.ppm).max().unwrap_or(0);
        let early = ttl.as_nanos() * u128::from(ppm) / 1_000_000;
        ttl.saturating_sub(Duration::from_nanos(early as u64) + GRAIN)
    }

    /// The time by which a lease must be gone if it was last renewed at `renewed`.
    pub fn expiry_deadline(&self, renewed: Time, ttl: Duration) -> Option<Time> {
        let from = renewed.max(self.steady?);
        Some(from.after(ttl + GRAIN + self.extension + self.removal))
    }
}

/// When clocks ran fast.
fn fast(history: &History) -> Vec<FastPeriod> {
    let fast = lasting_faults(&history.incidents).into_iter().filter_map(|it| {
        let ppm = u64::try_from(it.fault.rate_ppm?).ok().filter(|ppm| *ppm > 0)?;
        Some(FastPeriod { from: it.from, to: it.to, ppm })
    });
    fast.collect()
}

/// The time after which nothing disturbs the leader.
fn steady(history: &History) -> Option<Time> {
    let is_start = |incident: &Incident| {
        incident.marks.iter().all(|mark| matches!(mark, Mark::Started(_) | Mark::Wiped(_)))
    };
    let begun = match history.healed {
        Some(healed) => (!history.survivors.is_empty()).then_some(healed)?,
        None if history.incidents.iter().all(is_start) => {
            history.incidents.last().map_or(Time::ZERO, |last| last.at)
        }
        None => return None,
    };
    let moves = history.operations.iter().filter(|operation| is_disturbing(&operation.call));
    let last = moves.map(|operation| operation.completed).fold(begun, Time::max);
    let bound = Duration::from_millis(history.settings.recovery_within_ms);
    (last != Time::NEVER).then(|| last.after(bound))
}

/// Whether the request may change the leader.
fn is_disturbing(call: &Call) -> bool {
    matches!(
        call,
        Call::MoveLeader { .. }
            | Call::MemberAdd { .. }
            | Call::MemberRemove { .. }
            | Call::MemberUpdate { .. }
            | Call::MemberPromote { .. }
    )
}
