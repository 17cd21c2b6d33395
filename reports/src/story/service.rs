//! Member availability as clients see it: a member serves while it answers requests, and does not
//! while requests hang. Only requests that need a quorum count, since an isolated member still
//! serves local reads.

use super::timelines::{MemberState, MemberTimelines};
use detsim_record::{Call, MemberIndex, Operation, Outcome, PerMember, RunRecord};

/// A request that waits this long marks an outage, in nanoseconds.
const WAITS_NS: u64 = 1_000_000_000;

/// An interval in which a member's availability is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Service {
    /// When it begins, in nanoseconds.
    pub from: u64,
    /// When it ends.
    pub to: u64,
    /// Whether the member serves clients.
    pub is_served: bool,
}

/// Availability by member index. In the gaps between intervals the member is down or not queried.
pub fn services(run: &RunRecord, lives: &MemberTimelines) -> Vec<Vec<Service>> {
    let mut requested: Vec<Vec<&Operation>> = vec![Vec::new(); run.history.members.len()];
    for operation in run.history.operations.iter().filter(|it| needs_the_cluster(&it.call)) {
        if let Some(of_member) = requested.at_mut(operation.member) {
            of_member.push(operation);
        }
    }
    let of_member = |(member, requested): (MemberIndex, &Vec<&Operation>)| {
        let ready = run.internals.ready.iter().filter(|ready| ready.member == member);
        let ready: Vec<u64> = ready.map(|ready| ready.at.0).collect();
        let answers = answers(requested);
        let mut services = Vec::new();
        for (from, to) in running(lives, member) {
            of_process((from, to), requested, &answers, &ready, &mut services);
        }
        services
    };
    requested.indexed().map(of_member).collect()
}

/// When requests were answered, ascending.
fn answers(requested: &[&Operation]) -> Vec<u64> {
    let is_answered = |it: &&&Operation| matches!(it.outcome, Some(Outcome::Ok(_)));
    let mut answers: Vec<u64> =
        requested.iter().filter(is_answered).map(|it| it.completed.0).collect();
    answers.sort_unstable();
    answers
}

/// The intervals in which a member's process runs.
fn running(lives: &MemberTimelines, member: MemberIndex) -> Vec<(u64, u64)> {
    let mut running: Vec<(u64, u64)> = Vec::new();
    for segment in lives.0.at(member).into_iter().flatten() {
        match running.last_mut() {
            _ if segment.state == MemberState::Down => {}
            Some((_, to)) if *to == segment.from => *to = segment.to,
            _ => running.push((segment.from, segment.to)),
        }
    }
    running
}

/// Appends the availability intervals of one process lifetime.
fn of_process(
    (from, to): (u64, u64),
    requested: &[&Operation],
    answers: &[u64],
    ready: &[u64],
    services: &mut Vec<Service>,
) {
    let within = |times: &[u64]| times.iter().copied().find(|at| (from..to).contains(at));
    let ready = within(ready);
    let mut at = from;
    if let Some(ready) = ready {
        push(services, (from, ready), false);
        at = ready;
    }
    let begins = ready.or(within(answers)).unwrap_or(to);
    for operation in requested.iter().filter(|it| (from..to).contains(&it.invoked.0)) {
        let invoked = operation.invoked.0;
        let next = answers.partition_point(|answer| *answer <= invoked);
        let next = answers.get(next).copied().unwrap_or(to).min(to);
        let gave_up = operation.completed.0.min(to);
        if invoked < at || gave_up.min(next) - invoked < WAITS_NS {
            continue;
        }
        push(services, (at.max(begins.min(invoked)), invoked), true);
        push(services, (invoked, next), false);
        at = next;
    }
    push(services, (at.max(begins), to), true);
}

fn push(services: &mut Vec<Service>, (from, to): (u64, u64), is_served: bool) {
    match services.last_mut() {
        _ if from >= to => {}
        Some(last) if last.to == from && last.is_served == is_served => last.to = to,
        _ => services.push(Service { from, to, is_served }),
    }
}

/// Whether a call needs a quorum.
fn needs_the_cluster(call: &Call) -> bool {
    match call {
        Call::Range(range) => !range.serializable,
        Call::MemberList { linearizable } => *linearizable,
        Call::Put(_)
        | Call::DeleteRange(_)
        | Call::Txn(_)
        | Call::LeaseGrant { .. }
        | Call::LeaseRevoke { .. } => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_record::Ready;
    use detsim_record::samples::{History, ms};

    fn shown(history: &History) -> Vec<(u64, u64, bool)> {
        let services = services(&history.run, &MemberTimelines::of(&history.run));
        let shown = |it: &Service| (it.from / 1_000_000, it.to / 1_000_000, it.is_served);
        services[0].iter().map(shown).collect()
    }

    #[test]
    fn a_member_serves_while_requests_are_answered() {
        let mut history = History::new(1);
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
        let mut history = History::new(1);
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
        let mut history = History::new(1);
        history.starts(0, &[0], "start n1");
        let lost = history.put(1, 500, "k", "w");
        history.unknown(lost, 3_500);
        assert_eq!(shown(&history), [(500, 3_500, false)]);
    }
}
