//! What `detsim size` reads from a run: the write outage after a fault, and the cost of a request.

use std::collections::BTreeMap;

use detsim_measure::Latencies;
use detsim_record::{
    Call, FaultEvent, MemberIndex, NemesisEvent, Operation, Outcome, RaftRole, ResourceSample,
    RunRecord, Time,
};

/// A request is stalled when it has waited this many times the p95 latency of writes.
const STALLED: u64 = 3;

/// How a cluster got over a fault; times are in nanoseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// Time from the fault until a write invoked after it first succeeds; `None` if none does. It
    /// is 0 if no remaining member stalled or failed a request meanwhile.
    pub outage: Option<u64>,
    /// Whether the fault hit the leader, if observable.
    pub hits_leader: bool,
    /// Time from the failed member's restart until it first serves a write or linearizable read.
    pub returns: Option<u64>,
}

impl Recovery {
    /// Measures a run with one fault; `None` if it has none.
    pub fn of(run: &RunRecord) -> Option<Recovery> {
        let fault = first_fault(run)?;
        let first = |since: Time, counts: &dyn Fn(&Operation) -> bool| {
            let later =
                run.history.operations.iter().filter(|it| succeeded(it) && it.invoked >= since);
            later.filter(|it| counts(it)).map(|it| it.completed.0 - since.0).min()
        };
        let recovers = first(fault.at, &is_write);
        let returns = returned(run, fault.at).and_then(|(member, since)| {
            first(since, &|it| it.member == member && needs_quorum(it))
        });
        let led =
            run.internals.raft.iter().filter(|it| it.role == RaftRole::Leader && it.at < fault.at);
        Some(Recovery {
            outage: recovers.map(|after| if is_interrupted(run, fault, after) { after } else { 0 }),
            hits_leader: led
                .max_by_key(|it| it.term)
                .is_some_and(|it| fault.members.contains(&it.member)),
            returns,
        })
    }
}

/// The elections while a run was measured, by the terms in its replies.
pub fn elections(run: &RunRecord) -> u64 {
    let measured =
        run.history.operations.iter().filter(|it| needs_quorum(it) && it.completed >= begins(run));
    let terms = measured.filter_map(|it| it.reply()).map(|it| it.header.raft_term);
    terms.clone().max().zip(terms.min()).map_or(0, |(last, first)| last - first)
}

fn begins(run: &RunRecord) -> Time {
    run.history.load.begins.unwrap_or(Time::ZERO)
}

/// Whether it is a put or a delete.
pub fn is_write(operation: &Operation) -> bool {
    matches!(operation.call, Call::Put(_) | Call::DeleteRange(_))
}

/// Whether it is a write or a linearizable read.
pub fn needs_quorum(operation: &Operation) -> bool {
    match &operation.call {
        Call::Range(range) => !range.serializable,
        call => is_write(operation) || matches!(call, Call::Txn(_)),
    }
}

/// Whether a request that needs a quorum stalled or failed within `recovers` nanoseconds of the
/// fault. Requests to the members that the fault hit say nothing about the cluster, unless it hit
/// all. Writes may be slower after the fault for good, if the new quorum is farther away.
fn is_interrupted(run: &RunRecord, fault: &NemesisEvent, recovers: u64) -> bool {
    let (from, to) = (fault.at, Time(fault.at.0 + recovers));
    let operations = &run.history.operations;
    let p95 = |is_within: &dyn Fn(&Operation) -> bool| {
        let writes = operations.iter().filter(|it| matches!(it.call, Call::Put(_)));
        let writes = writes.filter(|it| succeeded(it) && is_within(it));
        Latencies::from_iter(writes.map(|it| it.completed.0 - it.invoked.0)).at(9_500).unwrap_or(0)
    };
    let usual = p95(&|it| it.completed < from).max(p95(&|it| it.invoked >= to));
    let hits_all = fault.members.len() == run.history.members.len();
    let pending = operations.iter().filter(|it| it.invoked < to && it.completed > from);
    pending.filter(|it| hits_all || !fault.members.contains(&it.member)).any(|it| {
        let waited = it.completed.min(to).0 - it.invoked.max(from).0;
        needs_quorum(it) && (waited > STALLED * usual || it.completed <= to && !succeeded(it))
    })
}

/// The member that was started after the fault, and when.
fn returned(run: &RunRecord, fault: Time) -> Option<(MemberIndex, Time)> {
    let later = run.history.nemesis_events.iter().filter(|event| event.at > fault);
    later.flat_map(|it| it.fault_events.iter().map(|fault_event| (it.at, fault_event))).find_map(
        |(at, fault_event)| match fault_event {
            FaultEvent::Started(member) => Some((*member, at)),
            _ => None,
        },
    )
}

/// A counter's growth over all members for each request of a kind, extrapolated from its samples
/// while the run was measured; `None` if it is not observable.
pub fn cost(
    run: &RunRecord,
    counted: fn(&ResourceSample) -> u64,
    is_counted: fn(&Operation) -> bool,
) -> Option<f64> {
    let period = begins(run)..run.history.load.ends.unwrap_or(run.history.ended);
    let mut ends: BTreeMap<MemberIndex, (&ResourceSample, &ResourceSample)> = BTreeMap::new();
    for sample in run.internals.measured.iter().filter(|it| period.contains(&it.at)) {
        ends.entry(sample.member).or_insert((sample, sample)).1 = sample;
    }
    let rates = ends.values().filter(|(first, last)| first.at < last.at).map(|(first, last)| {
        counted(last).saturating_sub(counted(first)) as f64 / last.at.since(first.at).as_secs_f64()
    });
    let all = rates.reduce(|sum, it| sum + it)? * period.end.since(period.start).as_secs_f64();
    let requests = run.history.operations.iter().filter(|it| succeeded(it) && is_counted(it));
    let requests = requests.filter(|it| period.contains(&it.completed)).count();
    (requests > 0 && all > 0.0).then(|| all / requests as f64)
}

fn succeeded(operation: &Operation) -> bool {
    matches!(operation.outcome, Some(Outcome::Ok(_)))
}

/// The first fault after the warm-up. Earlier faults are part of the setup.
fn first_fault(run: &RunRecord) -> Option<&NemesisEvent> {
    let breaks = |fault_event: &FaultEvent| {
        matches!(
            fault_event,
            FaultEvent::Ended(_)
                | FaultEvent::PowerLost(_)
                | FaultEvent::Begins(_)
                | FaultEvent::Happens { .. }
        )
    };
    let mut later = run.history.nemesis_events.iter().filter(|event| event.at >= begins(run));
    later.find(|event| event.fault_events.iter().any(breaks))
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_record::samples::{History, ms};

    #[test]
    fn recovery_ends_with_the_first_write_invoked_after_the_fault() {
        let mut history = History::new(1);
        let before = history.put(0, 1_000, "k", "before");
        history.wrote(before, 1_004, 2);
        let after = history.put(0, 2_500, "k", "after");
        history.wrote(after, 3_000, 3);
        let mut run = history.run;
        assert_eq!(Recovery::of(&run), None, "nothing broke");
        let (at, fault_events) = (ms(2_000), vec![FaultEvent::Ended(MemberIndex(0))]);
        run.history.nemesis_events.push(NemesisEvent {
            at,
            members: vec![MemberIndex(0)],
            what: String::new(),
            fault_events,
        });
        assert_eq!(Recovery::of(&run).unwrap().outage, Some(1_000_000_000));
    }

    #[test]
    fn only_a_stalled_request_at_a_remaining_member_makes_an_outage() {
        let measured = |killed: usize, latency: u64, later: u64| {
            let mut history = History::new(3);
            history.raft(500, 1, RaftRole::Leader, 2, 2);
            let before = history.put(0, 1_000, "k", "before");
            history.wrote(before, 1_004, 2);
            history.stops(2_000, &[killed], "kill");
            let lost = history.put(killed as u32, 2_001, "k", "lost");
            history.unknown(lost, 2_002);
            for (at, latency) in [(2_030, latency), (4_000, later)] {
                let after = history.put(0, at, "k", "after");
                history.wrote(after, at + latency, 3);
            }
            let recovery = Recovery::of(&history.run).unwrap();
            (recovery.outage, recovery.hits_leader)
        };
        assert_eq!(measured(2, 5, 4), (Some(0), false));
        assert_eq!(measured(2, 60, 60), (Some(0), false), "the quorum is farther away");
        assert_eq!(measured(1, 970, 4), (Some(1_000_000_000), true));
    }

    #[test]
    fn catch_up_and_request_cost_are_measured() {
        let mut history = History::new(2);
        let early = history.put(0, 950, "k", "early");
        history.wrote(early, 960, 2);
        let write = history.put(0, 1_100, "k", "v");
        history.wrote(write, 1_110, 3);
        for (at, sent, syncs) in [(1_000, 10, 0), (2_000, 40, 8)] {
            let at = ms(at);
            history.run.internals.measured.push(ResourceSample {
                at,
                sent,
                syncs,
                ..ResourceSample::default()
            });
        }
        history.stops(3_000, &[1], "kill n2");
        history.starts(5_000, &[1], "start n2");
        for (at, member) in [(5_010, 0), (5_300, 1)] {
            let call = history.run.history.operations[write.0 as usize].call.clone();
            let again = history.invoke(member as u32, member, at, call);
            history.wrote(again, at + 20, 4);
        }
        let mut run = history.run;
        run.history.load.ends = Some(ms(2_500));
        assert_eq!(Recovery::of(&run).unwrap().returns, Some(320_000_000));
        // 30 messages and 8 syncs a second, for two writes in 2.5 s.
        let costs = (cost(&run, |it| it.sent, needs_quorum), cost(&run, |it| it.syncs, is_write));
        assert_eq!(costs, (Some(37.5), Some(10.0)));
    }
}
