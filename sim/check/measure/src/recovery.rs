//! Extracts the measurements of `bench --outages` from the record of a run. A run with a fault
//! yields the times of its recovery. A run without one yields its number of elections, and the cost
//! of a request in messages or syncs.

use std::collections::{BTreeMap, BTreeSet};

use crate::Latencies;
use detsim_record::{
    Call, MemberIndex, Operation, Processes, ResourceSample, RunRecord, Time, outages,
};

/// A request is stalled when it has waited this many times the p95 latency of writes. The factor is
/// a chosen margin: a lower one would count ordinary slow requests as outages.
const STALL_FACTOR: u64 = 3;
/// The 95th percentile, as [`Latencies::at`] takes it.
const P95: u32 = 9_500;

/// How a cluster recovered from a fault. Times are in nanoseconds.
#[derive(Debug, PartialEq)]
pub struct Recovery {
    /// The longest outage of puts between the fault and the first success of a put invoked after
    /// it. It is `None` if no such put succeeded, and 0 if no request to a surviving member stalled
    /// or failed in that time.
    pub outage: Option<u64>,
    /// Whether the fault hit the leader. This is false if the leader is not known.
    pub hits_leader: bool,
    /// The time from the first restart of a member that the fault hit, until that member first
    /// serves a write or a linearizable read. It is `None` if no such member restarted, or if the
    /// member served no such request.
    pub catch_up: Option<u64>,
}

impl Recovery {
    /// Measures the recovery from a run's first fault. Returns `None` if the run has no fault.
    pub fn of(run: &RunRecord) -> Option<Recovery> {
        let fault = first_fault(run)?;
        let leaderships = run.history.facts().leaderships(&run.internals.raft);
        let leader =
            leaderships.iter().filter(|led| led.from < fault.at).max_by_key(|led| led.term);
        let hits_leader = leader.is_some_and(|led| fault.members.contains(&led.member));
        Some(Recovery {
            outage: write_outage(run, &fault),
            hits_leader,
            catch_up: catch_up_time(run, &fault),
        })
    }
}

/// Measures [`Recovery::outage`].
fn write_outage(run: &RunRecord, fault: &Fault) -> Option<u64> {
    // Only puts count, because a database that has exceeded its quota still accepts deletes.
    let puts = run.history.operations.iter().filter(|request| request.call.may_put());
    let recovered = first_success(puts.clone(), fault.at)?;
    if !is_interrupted(run, fault, recovered) {
        return Some(0);
    }
    // `outages` returns a list in time order, which continues after the recovery. `max` finds the
    // longest outage, because `Outage` compares by length.
    let put_outages = outages(puts, &(fault.at..recovered));
    let longest = put_outages.iter().take_while(|outage| outage.from < recovered).max();
    Some(longest.map_or(0, |outage| outage.lasts.as_nanos() as u64))
}

/// Measures [`Recovery::catch_up`].
fn catch_up_time(run: &RunRecord, fault: &Fault) -> Option<u64> {
    let uptimes = &run.history.facts().processes.uptimes;
    let restart =
        uptimes.iter().find(|up| fault.at < up.from && fault.members.contains(&up.host))?;
    let requests = run.history.sent_to(restart.host);
    let at_restarted = requests.filter(|request| request.call.is_linearizable());
    Some(first_success(at_restarted, restart.from)?.0 - restart.from.0)
}

/// The time of the first success among the requests that were invoked at or after `since`.
fn first_success<'a>(requests: impl Iterator<Item = &'a Operation>, since: Time) -> Option<Time> {
    let later = requests.filter(|request| request.has_succeeded() && since <= request.invoked);
    later.map(|request| request.completed).min()
}

/// Counts the elections in the measured period, as the growth of the Raft term in the responses.
pub fn elections(run: &RunRecord) -> u64 {
    let measured =
        run.history.operations.iter().filter(|request| {
            request.call.is_linearizable() && request.completed >= warm_up_end(run)
        });
    let terms = measured.filter_map(|request| request.reply()).map(|reply| reply.header.raft_term);
    terms.clone().max().zip(terms.min()).map_or(0, |(last, first)| last - first)
}

/// The start of the measured period, which follows the warm-up.
fn warm_up_end(run: &RunRecord) -> Time {
    run.history.load.begins.unwrap_or(Time::ZERO)
}

/// Whether a request that needs a quorum stalled or failed between the fault and `recovered`.
///
/// Requests to the failed members are ignored, unless all members failed. The normal latency is the
/// higher of those before and after the fault, because the new quorum may be farther away.
fn is_interrupted(run: &RunRecord, fault: &Fault, recovered: Time) -> bool {
    let operations = &run.history.operations;
    // A period without a successful write has no usual latency, so only the other period counts.
    // If neither has one, every request that waited at all counts as stalled.
    let p95 = |is_within: &dyn Fn(&Operation) -> bool| {
        let writes = operations.iter().filter(|request| request.call.is_write());
        let writes = writes.filter(|write| write.has_succeeded() && is_within(write));
        Latencies::from_iter(writes.map(|write| write.completed.0 - write.invoked.0))
            .at(P95)
            .unwrap_or(0)
    };
    let usual =
        p95(&|write| write.completed < fault.at).max(p95(&|write| write.invoked >= recovered));
    let hits_all = fault.members.len() == run.history.members.len();
    let pending = operations
        .iter()
        .filter(|request| request.invoked < recovered && request.completed > fault.at);
    pending.filter(|request| request.call.is_linearizable()).any(|request| {
        let is_relevant = hits_all || !fault.members.contains(&request.member);
        let waited = request.completed.min(recovered).0 - request.invoked.max(fault.at).0;
        let has_failed = request.completed <= recovered && !request.has_succeeded();
        is_relevant && (waited > STALL_FACTOR * usual || has_failed)
    })
}

/// The cost of one request: the growth of the `counter`, summed over all members, divided
/// by the number of successful requests that `is_counted` selects. The growth is extrapolated from
/// samples to the whole measured period. Returns `None` if there are no such requests, or if
/// the samples show no growth.
pub fn cost(
    run: &RunRecord,
    counter: fn(&ResourceSample) -> u64,
    is_counted: fn(&Call) -> bool,
) -> Option<f64> {
    let period = warm_up_end(run)..run.history.load.ends.unwrap_or(run.history.ended);
    // The first and the last sample of each member.
    let mut by_member: BTreeMap<MemberIndex, (&ResourceSample, &ResourceSample)> = BTreeMap::new();
    for sample in run.internals.measured.iter().filter(|sample| period.contains(&sample.at)) {
        let (_, last) = by_member.entry(sample.member).or_insert((sample, sample));
        *last = sample;
    }
    let rates =
        by_member.values().filter(|(first, last)| first.at < last.at).map(|(first, last)| {
            counter(last).saturating_sub(counter(first)) as f64
                / last.at.since(first.at).as_secs_f64()
        });
    let growth = rates.sum::<f64>() * period.end.since(period.start).as_secs_f64();
    let requests = run
        .history
        .operations
        .iter()
        .filter(|request| {
            request.has_succeeded()
                && is_counted(&request.call)
                && period.contains(&request.completed)
        })
        .count();
    (requests > 0 && growth > 0.0).then(|| growth / requests as f64)
}

/// A moment at which members were killed, lost power or were asked to stop.
struct Fault {
    at: Time,
    members: BTreeSet<MemberIndex>,
}

/// Finds the first kill, power loss or stop after the warm-up. Earlier ones are part of the setup.
fn first_fault(run: &RunRecord) -> Option<Fault> {
    let Processes { downtimes, shutdowns, .. } = &run.history.facts().processes;
    let stops = shutdowns.iter().map(|shutdown| (shutdown.from, shutdown.host));
    let all = stops.chain(downtimes.iter().map(|down| (down.from, down.host)));
    let at = all.clone().map(|(at, _)| at).filter(|at| warm_up_end(run) <= *at).min()?;
    let members = all.filter(|(when, _)| *when == at).map(|(_, host)| host).collect();
    Some(Fault { at, members })
}

#[cfg(test)]
mod tests {
    use detsim_record::RaftRole;

    use super::*;
    use detsim_record::samples::{RecordBuilder, ms};

    #[test]
    fn recovery_ends_with_the_first_write_invoked_after_the_fault() {
        let mut history = RecordBuilder::new(1);
        let before = history.put(0, 1_000, "k", "before");
        history.wrote(before, 1_004, 2);
        let after = history.put(0, 2_500, "k", "after");
        history.wrote(after, 3_000, 3);
        assert_eq!(Recovery::of(&history.run), None, "nothing broke");
        history.stops(2_000, &[0], "kill n1");
        assert_eq!(Recovery::of(&history.run).unwrap().outage, Some(500_000_000));
    }

    #[test]
    fn a_delete_is_no_recovery() {
        let mut history = RecordBuilder::new(2);
        history.stops(1_000, &[1], "kill n2");
        let delete = history.delete(0, 2_000, "k", "");
        history.deleted(delete, 2_005, 1, 0);
        assert_eq!(Recovery::of(&history.run).unwrap().outage, None);
    }

    #[test]
    fn only_a_stalled_request_at_a_remaining_member_makes_an_outage() {
        let measured = |killed: usize, latency: u64, later: u64| {
            let mut history = RecordBuilder::new(3);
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
        assert_eq!(measured(1, 970, 4), (Some(999_000_000), true));
    }

    #[test]
    fn the_restart_of_another_member_is_no_catch_up() {
        let mut history = RecordBuilder::new(2);
        history.stops(1_000, &[1], "kill n2");
        history.stops(2_000, &[0], "kill n1");
        history.starts(3_000, &[0], "start n1");
        let write = history.put(0, 3_100, "k", "v");
        history.wrote(write, 3_110, 2);
        assert_eq!(Recovery::of(&history.run).unwrap().catch_up, None);
    }

    #[test]
    fn catch_up_and_request_cost_are_measured() {
        let mut history = RecordBuilder::new(2);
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
        assert_eq!(Recovery::of(&run).unwrap().catch_up, Some(320_000_000));
        // 30 messages and 8 syncs a second, for two writes in 2.5 s.
        let costs = (
            cost(&run, |sample| sample.sent, Call::is_linearizable),
            cost(&run, |sample| sample.syncs, Call::is_write),
        );
        assert_eq!(costs, (Some(37.5), Some(10.0)));
    }
}
