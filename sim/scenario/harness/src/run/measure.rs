//! Measures latency, errors, throughput and outages as clients saw them, for performance
//! expectations and benchmarks. Only the history is read, so the figures mean the same in every
//! world.

use std::ops::Range;
use std::time::Duration;

use detsim_measure::saturation::Backlog;
use detsim_measure::{Interval, Latencies, Measurement, NEVER, Requests, resources, saturation};
use detsim_record::{
    Awaited, Call, History, OpId, Operation, Outage, OutageSummary, Outcome, RequestClass, Time,
    Usage, event_latencies, outages,
};
use detsim_spec::model::Refusal;

use super::script::converge::probe_read;

/// The number of intervals in a timeline, and in a ramp.
const TIMELINE_STEPS: u32 = 80;
const RAMP_STEPS: u32 = 25;
/// Even a short ramp gets this many intervals, so that it still shows a trend.
const RAMP_STEPS_MIN: u32 = 8;
/// The shortest interval of a ramp. A shorter one would mostly show individual commits of the
/// database.
const RAMP_STEP_MIN: Duration = Duration::from_millis(200);
/// Clients that send no request of a class for this long are assumed to have stopped trying.
const ABANDONED: Duration = Duration::from_secs(1);
/// The number of first requests whose median is the idle latency. It is a chosen compromise: more
/// would be steadier, but would include requests that already queue.
const IDLE_SAMPLES: usize = 9;
/// A write counts as typical if its latency differs from the median by at most one part in this
/// many.
const TYPICAL_WITHIN: u64 = 20;

/// One request, with all the attempts that its client made.
#[derive(Clone, Copy, Debug)]
pub struct Sample<'a> {
    /// The request's last attempt. For a request that was never sent, this is its client's previous
    /// operation.
    pub operation: &'a Operation,
    /// When the request should have been sent.
    pub due: Time,
    /// The nanoseconds from `due` to the response. `NEVER` if the request ended without being
    /// served.
    pub latency: u64,
    /// The outcome, once the request has ended.
    outcome: Option<&'a Outcome>,
}

/// The period that is measured, as of `now`. It excludes the requests that waited for the cluster's
/// first response, which would measure the bootstrap. It also excludes the runner's own requests at
/// the end of a run.
pub fn period(history: &History, now: Time) -> Range<Time> {
    let answered = history.operations.iter().filter(|request| request.has_succeeded());
    let first = answered
        .filter(|request| RequestClass::All.contains(&request.call))
        .map(|request| request.completed)
        .min();
    // Requests count as having waited for the bootstrap if a second one was sent before the first
    // response. Otherwise the first response does not move the period's start.
    let is_awaited =
        |first: &Time| history.operations.get(1).is_some_and(|second| second.invoked < *first);
    let start = first.filter(is_awaited).max(history.load.begins).unwrap_or(Time::ZERO);
    // If the load's end was not recorded, the period ends when the runner begins to wait for leases
    // to expire, because it polls the cluster from then on.
    let expiry =
        history.waits.iter().find(|wait| wait.what == Awaited::Expiry).map(|wait| wait.from);
    start..history.load.ends.or(expiry).unwrap_or(now).min(now).max(start)
}

/// Whether a member has executed a request. A refusal by the state machine, such as "revision
/// compacted", counts as executed.
fn is_served(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Ok(_) => true,
        Outcome::Fail(text) => Refusal::from_text(text).is_some(),
        Outcome::Unknown(_) => false,
    }
}

/// The requests of a history that goes up to `now`. `unsent` adds overdue requests that the history
/// does not list yet, each with its due time and its client's last operation.
pub fn samples<'a>(history: &'a History, unsent: &[(Time, OpId)], now: Time) -> Vec<Sample<'a>> {
    let load = &history.load;
    let mut samples = Vec::new();
    for operation in history.operations.iter().filter(|sent| !load.retried.contains(&sent.id)) {
        let due = load.due(operation);
        let outcome = operation.outcome.as_ref();
        let latency = match outcome {
            Some(outcome) if !is_served(outcome) => NEVER,
            Some(_) => operation.completed.since(due).as_nanos() as u64,
            None => now.since(due).as_nanos() as u64,
        };
        samples.push(Sample { operation, due, latency, outcome });
    }
    for &(due, previous) in load.unsent.iter().chain(unsent) {
        let operation = history.operation(previous);
        // The request has waited only until the load ended, unless its client is still blocked.
        let until = if operation.outcome.is_some() { load.ends.unwrap_or(now) } else { now };
        let latency = until.since(due).as_nanos() as u64;
        samples.push(Sample { operation, due, latency, outcome: None });
    }
    // The reads with which the runner probes for recovery are no part of the load.
    let probe = probe_read();
    samples.retain(|Sample { operation, .. }| {
        RequestClass::All.contains(&operation.call) && operation.call != probe
    });
    samples
}

impl Sample<'_> {
    /// Whether the request is of this class, and was due within the period or exactly at its end.
    pub fn is_in(&self, class: RequestClass, period: &Range<Time>) -> bool {
        (period.start..=period.end).contains(&self.due) && class.contains(&self.operation.call)
    }
}

/// Measures a class of requests in a period. For watches, it measures the delivery of events.
pub fn requests(
    history: &History,
    samples: &[Sample<'_>],
    class: RequestClass,
    period: &Range<Time>,
) -> Requests {
    // Requests without a schedule have no rate, which a duration of zero expresses.
    let lasts = if history.load.is_paced { period.end.since(period.start) } else { Duration::ZERO };
    let mut requests = Requests { lasts, ..Requests::default() };
    if class == RequestClass::Watch {
        requests.latencies = event_latencies(history, period.clone()).into_iter().collect();
        requests.ended = requests.count();
        requests.served = requests.ended;
    }
    for sample in samples.iter().filter(|sample| class.contains(&sample.operation.call)) {
        let was_served = sample.outcome.is_some_and(is_served);
        requests.served += u64::from(was_served && period.contains(&sample.operation.completed));
        if sample.is_in(class, period) {
            requests.latencies.record(sample.latency);
            requests.ended += u64::from(sample.outcome.is_some());
            requests.failed += u64::from(sample.outcome.is_some_and(|outcome| !outcome.is_ok()));
        }
    }
    requests
}

/// Divides a period into `count` equal intervals, and measures those that have requests. An
/// interval's `p50` is the median of all requests or that of the writes, whichever is higher.
fn intervals(
    history: &History,
    samples: &[Sample<'_>],
    period: &Range<Time>,
    count: u32,
) -> Vec<Interval> {
    let step = period.end.since(period.start) / count;
    let number = |at: Time| (at.since(period.start).as_nanos() / step.as_nanos().max(1)) as usize;
    // A sample matters only to the step in which it was due and to the step in which it ended.
    let mut by_step = vec![Vec::new(); count as usize];
    for sample in samples {
        let due = number(sample.due);
        let ended = number(sample.operation.completed);
        if let Some(selected) = by_step.get_mut(due) {
            selected.push(*sample);
        }
        if ended != due
            && let Some(selected) = by_step.get_mut(ended)
        {
            selected.push(*sample);
        }
    }
    let interval = |number: u32| {
        let begins = period.start.after(step * number);
        let selected = &by_step[number as usize];
        let of = |class| requests(history, selected, class, &(begins..begins.after(step)));
        let all = Interval::of(begins.after(step / 2).0, &of(RequestClass::All))?;
        // Quick reads must not hide writes that queue up.
        let write_median = of(RequestClass::Write).latencies.median().unwrap_or(0);
        Some(Interval { p50: all.p50.max(write_median), ..all })
    };
    (0..count).filter_map(interval).collect()
}

/// All figures of a run that has ended.
pub fn measurement(history: &History) -> Measurement {
    let period = period(history, history.ended);
    let samples = samples(history, &[], history.ended);
    let of_class = |(name, class)| {
        let requests = requests(history, &samples, class, &period);
        // Requests that were due before the period could make it seem to serve more than it was
        // offered.
        (name, Requests { served: requests.served.min(requests.count()), ..requests })
    };
    let (outage, outages) = outage_summaries(history);
    // The usage at the period's start and end can be compared only if no host was added.
    let usage = history.load.usage.first_chunk::<2>();
    let usage = usage.filter(|[first, last]| first.hosts.len() == last.hosts.len());
    Measurement {
        is_disturbed: is_disturbed(history, &period),
        busiest_disk: usage.and_then(resources::busiest_disk_rates),
        utilizations: usage.map(|usage| resources::utilizations(usage, &history.members)),
        latency_parts: usage.and_then(|usage| latency_parts(usage, &samples, &period)),
        requests: RequestClass::WORDS
            .map(of_class)
            .into_iter()
            .filter(|(_, requests)| requests.count() > 0)
            .collect(),
        outage,
        outages,
        begins: period.start.0,
        ends: period.end.0,
        timeline: intervals(history, &samples, &period, TIMELINE_STEPS),
        ramp: history.load.ramp.map_or_else(Vec::new, |(from, to)| {
            let count = to.since(from).div_duration_f64(RAMP_STEP_MIN) as u32;
            intervals(history, &samples, &(from..to), count.clamp(RAMP_STEPS_MIN, RAMP_STEPS))
        }),
    }
}

/// Whether a period had a fault, a request without a successful response, or a call that belongs to
/// no class of requests. HTTP requests do not count.
fn is_disturbed(history: &History, period: &Range<Time>) -> bool {
    let is_unusual = |request: &Operation| match request.call {
        Call::Http { .. } => false,
        _ => !request.has_succeeded() || !RequestClass::All.contains(&request.call),
    };
    let mut measured =
        history.operations.iter().filter(|request| period.contains(&request.invoked));
    history.facts().disturbances().any(|at| period.contains(&at)) || measured.any(is_unusual)
}

/// Splits the median write latency into the parts that [`resources::split_latency`] defines, in
/// nanoseconds.
fn latency_parts(
    usage: &[Usage; 2],
    samples: &[Sample<'_>],
    period: &Range<Time>,
) -> Option<[u64; 4]> {
    let mut writes =
        Vec::from_iter(samples.iter().filter(|sample| sample.is_in(RequestClass::Write, period)));
    writes.sort_unstable_by_key(|write| (write.latency, write.operation.member));
    let median = writes[writes.len().checked_sub(1)? / 2].latency;
    if median == NEVER {
        return None;
    }
    writes.retain(|write| write.latency.abs_diff(median) <= median / TYPICAL_WITHIN);
    let entry_members = Vec::from_iter(writes.iter().map(|write| write.operation.member));
    let ended = samples.iter().filter(|sample| period.contains(&sample.operation.completed));
    resources::split_latency(usage, median, &entry_members, ended.count() as u64)
}

/// The requests of a load that has ended, and their period. The period begins `warm_up` before the
/// ramp or the measured period.
fn with_warm_up(history: &History, warm_up: Duration) -> (Vec<Sample<'_>>, Range<Time>) {
    let Range { start, end } = period(history, history.ended);
    let period = history.load.ramp.map_or(start, |(from, _)| from).before(warm_up)..end;
    let mut samples = samples(history, &[], history.ended);
    samples.retain(|sample| period.contains(&sample.due));
    (samples, period)
}

/// The backlog of a constant load, from the beginning of its warm-up.
pub fn backlog(history: &History, warm_up: Duration) -> Backlog {
    let (samples, period) = with_warm_up(history, warm_up);
    // Each request is in the backlog from when it was due until it was served, which may be never.
    let times = |sample: &Sample<'_>| {
        (
            sample.due.0,
            sample.outcome.map_or(NEVER, |_| sample.due.0.saturating_add(sample.latency)),
        )
    };
    let of = |class| {
        let selected = samples.iter().filter(|sample| sample.is_in(class, &period));
        saturation::backlog(&Vec::from_iter(selected.map(times)), period.start.0..period.end.0)
    };
    // Many quick reads must not hide writes that queue up.
    of(RequestClass::All).max(of(RequestClass::Write))
}

/// The latency of a load's first requests, before any backlog has built up. It is the median of the
/// first few writes or, without writes, of the first few requests.
pub fn idle_latency(history: &History, warm_up: Duration) -> Duration {
    let (samples, period) = with_warm_up(history, warm_up);
    let of = |class| {
        let served =
            samples.iter().filter(|sample| sample.is_in(class, &period) && sample.latency != NEVER);
        Latencies::from_iter(served.take(IDLE_SAMPLES).map(|sample| sample.latency)).median()
    };
    Duration::from_nanos(of(RequestClass::Write).or_else(|| of(RequestClass::All)).unwrap_or(0))
}

/// The outages of the requests that `is_relevant` selects, if they reach into the measured period.
/// Each outage counts from its true beginning, or a short period could never show a long outage.
fn outages_of(
    history: &History,
    measured: &Range<Time>,
    is_relevant: impl Fn(&Call) -> bool,
) -> Vec<Outage> {
    let load = period(history, measured.end);
    let start = load.start.min(measured.start);
    // A prompt refusal of an invalid request is not an outage. It does not end one either, because
    // it may not have needed a quorum.
    let is_refused = |request: &Operation| {
        !request.has_succeeded()
            && request.outcome.as_ref().is_some_and(is_served)
            && request.completed.since(request.invoked) < Outage::NOTABLE
    };
    let selected = history.operations.iter().filter(|request| is_relevant(&request.call));
    let mut all = outages(selected.filter(|request| !is_refused(request)), &(start..measured.end));
    all.retain(|outage| measured.start < outage.until());
    if let Some(last) = all.last_mut().filter(|last| !last.has_ended) {
        let newest = history
            .operations
            .iter()
            .rfind(|request| is_relevant(&request.call) && request.invoked < measured.end);
        if newest.is_some_and(|newest| newest.has_succeeded() && newest.completed <= measured.end) {
            // The newest request has succeeded, so the older ones were only lost, for example at a
            // deposed leader. That is not an outage.
            all.pop();
        } else {
            // The outage is not still open if clients merely stopped sending such requests while
            // the cluster served their other writes.
            let later = last.until().after(ABANDONED)..load.end;
            last.has_ended = history.operations.iter().any(|request| {
                later.contains(&request.invoked)
                    && request.call.may_put()
                    && request.has_succeeded()
            });
        }
    }
    all
}

/// The outages of the cluster that reach into a period, each with the kind of request that did not
/// succeed. Writes are also counted separately, because a cluster may serve reads and refuse
/// writes. So are puts, because a full database refuses puts and accepts deletes.
pub fn cluster_outages(history: &History, measured: &Range<Time>) -> Vec<(Outage, &'static str)> {
    let of = |word, is_relevant: fn(&Call) -> bool| {
        outages_of(history, measured, is_relevant).into_iter().map(move |outage| (outage, word))
    };
    let with_reads =
        of("read or write", |call| call.is_write() || call.is_read() && call.is_linearizable());
    with_reads.chain(of("write", Call::is_write)).chain(of("put", Call::may_put)).collect()
}

/// Summarizes the outages of a run that has ended: first for the whole cluster, and then for each
/// class of request that clients sent.
pub fn outage_summaries(
    history: &History,
) -> (Option<OutageSummary>, Vec<(&'static str, OutageSummary)>) {
    let measured = period(history, history.ended).start..history.ended;
    let probe = probe_read();
    let of_class = |(name, class): (&'static str, RequestClass)| {
        let selected =
            outages_of(history, &measured, |call| class.contains(call) && *call != probe);
        Some((name, OutageSummary::of(selected.iter().copied())?))
    };
    let of_cluster = cluster_outages(history, &measured);
    let of_cluster = OutageSummary::of(of_cluster.iter().map(|(outage, _)| *outage));
    (of_cluster, RequestClass::WORDS.into_iter().filter_map(of_class).collect())
}

#[cfg(test)]
mod tests {
    use detsim_record::{Body, ClientId, Header, MemberIndex, OpId, Put, Reply};

    use super::*;

    const fn ms(at: u64) -> Time {
        Time(at * 1_000_000)
    }

    /// Puts as (invoked, completed, outcome), in milliseconds: `+` ok, `-` refused, `?` unknown.
    fn history(puts: &[(u64, u64, char)]) -> History {
        let operation = |(id, (invoked, completed, outcome)): (u32, &(u64, u64, char))| Operation {
            id: OpId(id),
            client: ClientId(id),
            member: MemberIndex(0),
            invoked: ms(*invoked),
            call: Call::Put(Put::default()),
            completed: if *outcome == ' ' { Time::NEVER } else { ms(*completed) },
            outcome: match outcome {
                '+' => Some(Outcome::Ok(Reply { header: Header::default(), body: Body::Compact })),
                '-' => Some(Outcome::Fail(String::new())),
                '?' => Some(Outcome::Unknown(String::new())),
                _ => None,
            },
            login: None,
            sequence: Default::default(),
        };
        History { operations: (0..).zip(puts).map(operation).collect(), ..History::default() }
    }

    #[test]
    fn an_outage_lasts_from_the_first_request_held_up_to_the_next_success() {
        let outage = |puts: &[(u64, u64, char)]| {
            let longest = cluster_outages(&history(puts), &(ms(0)..ms(9_000))).into_iter().max();
            longest.map(|(outage, _)| (outage.from.0 / 1_000_000, outage.lasts.as_millis()))
        };
        assert_eq!(outage(&[]), None);
        assert_eq!(outage(&[(0, 5, '+'), (8_000, 8_003, '+')]), Some((0, 5)), "idle is no outage");
        let retried = [(0, 5, '+'), (100, 600, '?'), (700, 701, '-'), (1_500, 1_600, '+')];
        assert_eq!(outage(&retried), Some((100, 1_500)));
        let others_succeed = [(0, 5_000, '?'), (10, 2_000, '+'), (2_001, 4_500, '+')];
        assert_eq!(outage(&others_succeed), Some((2_000, 2_500)));
        assert_eq!(outage(&[(0, 5, '+'), (100, 0, ' ')]), Some((100, 8_900)), "it goes on");
        assert_eq!(outage(&[(0, 5, '+'), (100, 600, '?')]), Some((100, 500)), "clients left");
        let overtaken = [(0, 5, '+'), (100, 5_000, '?'), (200, 205, '+')];
        assert_eq!(outage(&overtaken), Some((100, 105)), "one request was lost");
    }

    #[test]
    fn deletes_that_succeed_do_not_end_an_outage_of_puts() {
        let requests = [
            (0, 5, '+'),
            (100, 101, '-'),
            (900, 905, '+'),
            (3_000, 3_100, '-'),
            (3_200, 3_205, '+'),
        ];
        let mut full = history(&requests);
        full.ended = ms(4_000);
        for delete in [2, 4] {
            full.operations[delete].call = Call::DeleteRange(Default::default());
        }
        let measured = measurement(&full);
        let shown = |&(class, all): &(_, OutageSummary)| {
            (class, all.longest.lasts.as_millis(), all.has_open)
        };
        assert_eq!(shown(&("", measured.outage.unwrap())), ("", 3_000, true));
        let by_class: Vec<_> = measured.outages.iter().map(shown).collect();
        assert_eq!(
            by_class[..3],
            [("put", 3_000, true), ("delete", 5, false), ("write", 805, false)]
        );
    }

    #[test]
    fn a_wrong_request_neither_begins_nor_ends_an_outage() {
        let longest = |first| {
            let mut history = history(&[(0, 5, first), (100, 101, '-'), (5_000, 5_005, '+')]);
            history.operations[1].outcome = Some(Outcome::Fail(Refusal::EmptyKey.text().into()));
            cluster_outages(&history, &(ms(0)..ms(9_000)))
                .iter()
                .map(|(outage, _)| outage.lasts.as_millis())
                .max()
        };
        assert_eq!([longest('+'), longest('?')], [Some(5), Some(5_005)]);
    }

    #[test]
    fn an_outage_is_open_only_if_clients_tried_until_the_end() {
        let is_open = |gives_up| {
            let mut history = history(&[(0, 5, '+'), (100, gives_up, '?'), (5_000, 5_005, '+')]);
            history.operations[1].call = Call::DeleteRange(Default::default());
            history.ended = ms(6_000);
            outage_summaries(&history).1.iter().any(|(_, summary)| summary.has_open)
        };
        assert_eq!([is_open(900), is_open(4_900)], [false, true]);
    }

    /// The writes of the first two seconds.
    fn writes(mut history: History) -> Requests {
        history.load.is_paced = true;
        requests(
            &history,
            &samples(&history, &[], ms(2_000)),
            RequestClass::Write,
            &(ms(0)..ms(2_000)),
        )
    }

    fn millis(requests: &Requests, percentile: u32) -> Option<u64> {
        requests.latencies.at(percentile).filter(|it| *it != NEVER).map(|it| it / 1_000_000)
    }

    #[test]
    fn a_request_that_is_not_served_is_slower_than_all_others() {
        let puts = [(0, 3, '+'), (10, 11, '+'), (20, 22, '+'), (30, 31, '?'), (40, 41, '-')];
        let writes = writes(history(&puts));
        assert_eq!(
            [1, 4_000, 6_000, 6_001].map(|it| millis(&writes, it)),
            [Some(1), Some(2), Some(3), None]
        );
        assert_eq!((writes.errors(), writes.achieved()), (Some(4_000), Some(1.5)));
    }

    #[test]
    fn latency_counts_from_when_a_request_was_due() {
        let mut history = history(&[(100, 101, '-'), (101, 110, '+'), (1_000, 0, ' ')]);
        history.load.retried.insert(OpId(0));
        history.load.late.insert(OpId(1), ms(70));
        history.load.unsent.push((ms(1_500), OpId(2)));
        let writes = writes(history);
        assert_eq!([1, 5_000, 10_000].map(|it| millis(&writes, it)), [40, 500, 1_000].map(Some));
        assert_eq!((writes.count(), writes.errors()), (3, Some(0)));
    }

    #[test]
    fn neither_the_wait_for_the_first_answer_nor_a_warm_up_is_measured() {
        let begins = |history: &History| period(history, ms(2_000)).start;
        let mut waited = history(&[(0, 905, '+'), (5, 900, '+'), (910, 912, '+')]);
        assert_eq!(begins(&waited), ms(900));
        assert_eq!(begins(&history(&[(900, 903, '+'), (903, 905, '+')])), Time::ZERO);
        waited.load.begins = Some(ms(1_200));
        assert_eq!(begins(&waited), ms(1_200));
    }
}
