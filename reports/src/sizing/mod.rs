//! Sizing measurements: request latency, cost per request, and the write outage after a fault.

pub mod report;

use std::collections::BTreeMap;

use detsim_record::{
    Call, FaultEvent, MemberIndex, NemesisEvent, Operation, Outcome, RaftRole, ResourceSample,
    RunRecord, Time, event_latencies,
};

/// A request is stalled when it has waited this many times the p95 latency of writes.
const STALLED: u64 = 3;

/// The measurements of one run; times are in nanoseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Measurements {
    /// Time from the fault until a write invoked after it first succeeds; `None` without a fault or
    /// such a write.
    pub recovers: Option<u64>,
    /// Whether, in that time, a remaining member stalled or failed a request. If not, the time is
    /// that of an ordinary write, and no outage.
    pub is_interrupted: bool,
    /// Whether the fault hit the leader, if observable.
    pub hits_leader: bool,
    /// Time from the failed member's restart until it first serves a write or linearizable read.
    pub returns: Option<u64>,
    /// Latencies of successful writes before the fault.
    pub writes: Vec<u64>,
    /// Latencies of linearizable reads before the fault.
    pub reads: Vec<u64>,
    /// Latencies from a write's invocation to the arrival of its watch event, before the fault.
    pub events: Vec<u64>,
    /// Raft messages per 1000 requests before the fault, if observable.
    pub messages: Option<u64>,
    /// Syncs on all disks per 1000 writes.
    pub syncs: Option<u64>,
    /// Elections after the first and before the fault, if observable.
    pub elections: u64,
}

impl Measurements {
    /// Measures a run with at most one fault.
    pub fn of(run: &RunRecord) -> Measurements {
        let fault = first_fault(run);
        let until = fault.map_or(Time::NEVER, |fault| fault.at);
        let events = event_latencies(&run.history, Time::ZERO..until);
        let mut measurements = Measurements { events, ..Measurements::default() };
        let returned = returned(run, until);
        for operation in run.history.operations.iter().filter(|it| succeeded(it)) {
            let took = operation.completed.since(operation.invoked).as_nanos() as u64;
            let is_earlier = operation.completed < until;
            let is_agreed = match &operation.call {
                Call::Put(_) | Call::DeleteRange(_) => {
                    if is_earlier {
                        measurements.writes.push(took);
                    } else if operation.invoked >= until {
                        first(&mut measurements.recovers, operation, until);
                    }
                    true
                }
                Call::Range(range) if !range.serializable => {
                    if is_earlier {
                        measurements.reads.push(took);
                    }
                    true
                }
                _ => false,
            };
            if let Some((member, since)) = returned
                && is_agreed
                && operation.member == member
                && operation.invoked >= since
            {
                first(&mut measurements.returns, operation, since);
            }
        }
        let writes = measurements.writes.len();
        measurements.messages = cost(run, until, writes + measurements.reads.len(), |it| it.sent);
        measurements.syncs = cost(run, until, writes, |it| it.syncs);
        let led = run.internals.raft.iter();
        let led = led.filter(|state| state.role == RaftRole::Leader && state.at < until);
        if let Some(fault) = fault {
            let leader = led.clone().max_by_key(|state| state.term);
            measurements.hits_leader = leader.is_some_and(|it| fault.members.contains(&it.member));
            measurements.is_interrupted =
                measurements.recovers.is_none_or(|after| is_interrupted(run, fault, after));
        }
        let mut terms: Vec<u64> = led.map(|state| state.term).collect();
        terms.sort_unstable();
        terms.dedup();
        measurements.elections = terms.len().saturating_sub(1) as u64;
        measurements
    }

    /// The write outage after the fault: 0 if there was none, `None` if writes never resumed.
    pub fn outage(&self) -> Option<u64> {
        self.recovers.map(|after| if self.is_interrupted { after } else { 0 })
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
        let latencies = writes.map(|it| it.completed.0 - it.invoked.0).collect();
        Percentiles::of(latencies).map_or(0, |it| it.p95)
    };
    let usual = p95(&|it| it.completed < from).max(p95(&|it| it.invoked >= to));
    let hits_all = fault.members.len() == run.history.members.len();
    let pending = operations.iter().filter(|it| it.invoked < to && it.completed > from);
    pending.filter(|it| hits_all || !fault.members.contains(&it.member)).any(|it| {
        let needs_quorum = match &it.call {
            Call::Put(_) | Call::DeleteRange(_) | Call::Txn(_) => true,
            Call::Range(range) => !range.serializable,
            _ => false,
        };
        let waited = it.completed.min(to).0 - it.invoked.max(from).0;
        needs_quorum && (waited > STALLED * usual || it.completed <= to && !succeeded(it))
    })
}

/// Keeps in `soonest` the shortest time from `since` to an operation's completion.
fn first(soonest: &mut Option<u64>, operation: &Operation, since: Time) {
    let after = operation.completed.since(since).as_nanos() as u64;
    *soonest = Some(soonest.map_or(after, |it| it.min(after)));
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

/// A counter's growth over all members per 1000 requests, extrapolated from samples under load.
fn cost(
    run: &RunRecord,
    until: Time,
    requests: usize,
    counted: fn(&ResourceSample) -> u64,
) -> Option<u64> {
    let requested = run.history.operations.first()?.invoked;
    let lasts = until.min(run.history.ended).since(requested).as_nanos();
    let mut ends: BTreeMap<MemberIndex, (&ResourceSample, &ResourceSample)> = BTreeMap::new();
    let within = run.internals.measured.iter().filter(|it| requested <= it.at && it.at < until);
    for measured in within {
        ends.entry(measured.member).or_insert((measured, measured)).1 = measured;
    }
    let each = ends.values().filter(|(first, last)| first.at < last.at).map(|(first, last)| {
        let count = u128::from(counted(last).saturating_sub(counted(first)));
        count * lasts / last.at.since(first.at).as_nanos()
    });
    let each: Vec<u128> = each.collect();
    let requests = u128::try_from(requests).ok().filter(|count| *count > 0 && !each.is_empty())?;
    Some((each.iter().sum::<u128>() * 1_000 / requests) as u64)
}

fn succeeded(operation: &Operation) -> bool {
    matches!(operation.outcome, Some(Outcome::Ok(_)))
}

/// The first fault after the first request. Earlier faults are part of the setup.
fn first_fault(run: &RunRecord) -> Option<&NemesisEvent> {
    let requested = run.history.operations.first()?.invoked;
    let breaks = |fault_event: &FaultEvent| {
        matches!(
            fault_event,
            FaultEvent::Ended(_)
                | FaultEvent::PowerLost(_)
                | FaultEvent::Begins(_)
                | FaultEvent::Happens { .. }
        )
    };
    let mut later = run.history.nemesis_events.iter().filter(|event| event.at > requested);
    later.find(|event| event.fault_events.iter().any(breaks))
}

/// Median, 95th percentile and maximum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Percentiles {
    /// The median.
    pub median: u64,
    /// The 95th percentile.
    pub p95: u64,
    /// The maximum.
    pub all: u64,
}

impl Percentiles {
    /// Computes the percentiles; `None` if there are no values.
    pub fn of(mut measurements: Vec<u64>) -> Option<Percentiles> {
        measurements.sort_unstable();
        let last = measurements.len().checked_sub(1)?;
        let at = |share: usize| {
            measurements[(measurements.len() * share).div_ceil(100).clamp(1, last + 1) - 1]
        };
        Some(Percentiles { median: at(50), p95: at(95), all: measurements[last] })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_record::samples::{History, ms};
    use detsim_record::{Event, KeyValue, WatchMessage, Watched};

    #[test]
    fn recovery_ends_with_the_first_write_invoked_after_the_fault() {
        let mut history = History::new(1);
        let before = history.put(0, 1_000, "k", "before");
        history.wrote(before, 1_004, 2);
        let after = history.put(0, 2_500, "k", "after");
        history.wrote(after, 3_000, 3);
        let mut run = history.run;
        assert_eq!(Measurements::of(&run).recovers, None, "nothing broke");
        let (at, fault_events) = (ms(2_000), vec![FaultEvent::Ended(MemberIndex(0))]);
        run.history.nemesis_events.push(NemesisEvent {
            at,
            members: vec![MemberIndex(0)],
            what: String::new(),
            fault_events,
        });
        let measurements = Measurements::of(&run);
        assert_eq!(
            (measurements.recovers, measurements.writes),
            (Some(1_000_000_000), vec![4_000_000])
        );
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
            let measurements = Measurements::of(&history.run);
            (measurements.outage(), measurements.hits_leader)
        };
        assert_eq!(measured(2, 5, 4), (Some(0), false));
        assert_eq!(measured(2, 60, 60), (Some(0), false), "the quorum is farther away");
        assert_eq!(measured(1, 970, 4), (Some(1_000_000_000), true));
    }

    #[test]
    fn watch_latency_catch_up_and_request_cost_are_measured() {
        let mut history = History::new(2);
        let watch = history.invoke(9, 0, 900, Call::AlarmList);
        let early = history.put(0, 950, "k", "early");
        history.wrote(early, 960, 2);
        let write = history.put(0, 1_100, "k", "v");
        history.wrote(write, 1_110, 3);
        let mut deliver = |at, revisions: &[i64]| {
            let kv = |mod_revision| KeyValue { mod_revision, ..KeyValue::default() };
            let event = |it: &i64| Event { is_delete: false, kv: kv(*it), prev_kv: None };
            let events = revisions.iter().map(event).collect();
            let message = WatchMessage { events, ..WatchMessage::default() };
            history.run.history.watched.push(Watched { op: watch, at: ms(at), message });
        };
        deliver(1_000, &[]);
        deliver(1_106, &[2, 3]);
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
        run.history.ended = ms(6_000);
        let measurements = Measurements::of(&run);
        // The write invoked before the watch was created does not count.
        assert_eq!(measurements.events, [6_000_000]);
        assert_eq!(measurements.returns, Some(320_000_000));
        // 30 messages and 8 syncs a second, for two writes in 2.1 s.
        assert_eq!((measurements.messages, measurements.syncs), (Some(31_500), Some(8_000)));
    }

    #[test]
    fn percentiles_are_measured_values() {
        assert_eq!(
            Percentiles::of((1..=100).rev().collect()),
            Some(Percentiles { median: 50, p95: 95, all: 100 })
        );
        assert_eq!(Percentiles::of(vec![7]), Some(Percentiles { median: 7, p95: 7, all: 7 }));
        assert_eq!(Percentiles::of(Vec::new()), None);
    }
}
