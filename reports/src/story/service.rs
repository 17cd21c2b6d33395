//! Determines when each member was available to clients. A member serves while it answers requests,
//! and does not while requests hang. Only requests that need a quorum count, because an isolated
//! member still serves serializable reads.

use std::time::Duration;

use super::timelines::{MemberState, MemberTimelines};
use detsim_record::{MemberIndex, Operation, PerMember, RunRecord, Time, outages};

/// An outage is drawn only from the first request that waits at least this long.
const HANG_MIN: Duration = Duration::from_secs(1);

/// An interval in which a member's availability is known.
pub struct Service {
    /// The start time, in nanoseconds.
    pub from: u64,
    /// The end time, in nanoseconds.
    pub to: u64,
    /// Whether the member serves clients.
    pub is_served: bool,
}

/// The availability intervals of each member. In the gaps between them, the member is down, or its
/// process has not yet shown whether it serves.
pub fn services(run: &RunRecord, timelines: &MemberTimelines) -> Vec<Vec<Service>> {
    let of_member = |member| {
        let sent = run.history.sent_to(member);
        let mut requests = Vec::from_iter(sent.filter(|request| request.call.is_linearizable()));
        requests.sort_by_key(|request| request.invoked);
        let ready = run.internals.ready.iter().filter(|ready| ready.member == member);
        let ready_times: Vec<u64> = ready.map(|ready| ready.at.0).collect();
        let mut services = Vec::new();
        for lifetime in running(timelines, member) {
            append_intervals(lifetime, &requests, &ready_times, &mut services);
        }
        services
    };
    run.history.members.indices().map(of_member).collect()
}

/// The intervals in which a member's process runs, each as its start and end. A restart without
/// downtime does not begin a new interval.
fn running(timelines: &MemberTimelines, member: MemberIndex) -> Vec<(u64, u64)> {
    let mut running: Vec<(u64, u64)> = Vec::new();
    for segment in timelines.0.at(member).into_iter().flatten() {
        match running.last_mut() {
            _ if segment.state == MemberState::Down => {}
            Some((_, to)) if *to == segment.from => *to = segment.to,
            _ => running.push((segment.from, segment.to)),
        }
    }
    running
}

/// Appends the availability intervals of the process that ran between `from` and `to`. `requests`
/// has the member's requests, sorted by invocation, and `ready_times` the times at which any of its
/// processes became ready.
fn append_intervals(
    (from, to): (u64, u64),
    requests: &[&Operation],
    ready_times: &[u64],
    services: &mut Vec<Service>,
) {
    let is_within = |at: &u64| (from..to).contains(at);
    let ready = ready_times.iter().copied().find(is_within);
    // The intervals are complete up to this time. A member that reports its readiness does not
    // serve before that. Without such a report, nothing is known about its start.
    let mut covered = ready.unwrap_or(from);
    push(services, Service { from, to: covered, is_served: false });
    let answered = requests.iter().filter(|request| request.has_succeeded());
    let first_answer = answered.map(|request| request.completed.0).filter(is_within).min();
    // Nothing shows that the member serves before this time, so no served interval begins earlier.
    // A process that never became ready and never answered gets no served interval at all.
    let serves_from = ready.or(first_answer).unwrap_or(to);
    let sent = requests.iter().copied().take_while(|request| request.invoked.0 < to);
    for outage in outages(sent.clone(), &(Time(from)..Time(to))) {
        if outage.lasts < HANG_MIN {
            continue;
        }
        // An outage is cut off when the process exits, because a member that is down has a gap.
        let until = if outage.has_ended { outage.until().min(Time(to)) } else { Time(to) };
        // A member that rejects a request promptly counts as serving, so look for a request that
        // hangs. It must have been sent in this outage, and after the intervals so far.
        let hangs = |request: &&Operation| {
            covered.max(outage.from.0) <= request.invoked.0
                && request.completed.min(until).since(request.invoked) >= HANG_MIN
        };
        let Some(first_hanging) = sent.clone().find(hangs) else { continue };
        let invoked = first_hanging.invoked.0;
        push(services, Service { from: covered.max(serves_from), to: invoked, is_served: true });
        push(services, Service { from: invoked, to: until.0, is_served: false });
        covered = until.0;
    }
    push(services, Service { from: covered.max(serves_from), to, is_served: true });
}

/// Appends an interval, or extends the last one if it continues the same state. An empty interval
/// is dropped.
fn push(services: &mut Vec<Service>, next: Service) {
    match services.last_mut() {
        _ if next.from >= next.to => {}
        Some(last) if last.to == next.from && last.is_served == next.is_served => last.to = next.to,
        _ => services.push(next),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_record::Ready;
    use detsim_record::samples::{RecordBuilder, ms};

    fn shown(history: &RecordBuilder) -> Vec<(u64, u64, bool)> {
        let services = services(&history.run, &MemberTimelines::of(&history.run));
        let shown = |service: &Service| {
            (service.from / 1_000_000, service.to / 1_000_000, service.is_served)
        };
        services[0].iter().map(shown).collect()
    }

    #[test]
    fn a_member_serves_while_requests_are_answered() {
        let mut history = RecordBuilder::new(1);
        history.starts(0, &[0], "start n1");
        history.run.internals.ready = vec![Ready { at: ms(300), member: MemberIndex(0) }];
        for at in [1_000, 2_000, 9_000] {
            let put = history.put(0, at, "k", "v");
            history.wrote(put, at + 10, 2);
        }
        let lost = history.put(1, 3_000, "k", "w");
        history.unknown(lost, 8_000);
        history.nemesis_event(10_000, &[], "heal");
        assert_eq!(
            shown(&history),
            [(0, 300, false), (300, 3_000, true), (3_000, 9_010, false), (9_010, 10_000, true)]
        );
    }

    #[test]
    fn availability_is_unknown_without_requests_or_a_process() {
        let mut history = RecordBuilder::new(1);
        history.starts(0, &[0], "start n1");
        history.nemesis_event(5_000, &[], "heal");
        assert_eq!(shown(&history), []);
        let put = history.put(0, 6_000, "k", "v");
        history.wrote(put, 6_010, 2);
        history.stops(7_000, &[0], "kill n1");
        let lost = history.put(1, 7_500, "k", "w");
        history.unknown(lost, 9_500);
        assert_eq!(shown(&history), [(6_010, 7_000, true)]);
    }

    #[test]
    fn a_member_that_never_answers_is_unavailable() {
        let mut history = RecordBuilder::new(1);
        history.starts(0, &[0], "start n1");
        let lost = history.put(1, 500, "k", "w");
        history.unknown(lost, 3_500);
        assert_eq!(shown(&history), [(500, 3_500, false)]);
    }
}
