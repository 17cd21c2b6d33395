//! Measures latency, errors, throughput and outages as clients saw them, for `expect` and for
//! `detsim bench`. Only the history is read, so the measures mean the same in every world.

use std::ops::Range;
use std::time::Duration;

use detsim_language::budget::{Budget, Limit, MAX, RequestClass};
use detsim_language::value::{Value, show_duration};
use detsim_record::{
    Awaited, Call, History, Observed, OpId, Operation, Outcome, Time, event_latencies,
};

use super::converge::probe_read;
use crate::run::runner::Runner;
use crate::stop::Stop;

/// The latency of a request that was never answered.
const NEVER: Duration = Duration::MAX;

/// The requests of one class that were invoked in a period.
#[derive(Clone, Debug, Default)]
pub struct Requests {
    /// Ascending. A request with an unknown outcome takes `NEVER`, and one in flight as long as it
    /// has waited. A refused one has no latency.
    latencies: Vec<(Duration, Option<OpId>)>,
    /// How many have ended.
    pub ended: u64,
    /// How many of these have succeeded.
    succeeded: u64,
    /// For how long clients were at work.
    load: Duration,
}

/// A time in which clients asked for a quorum's answer and got none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Outage {
    /// Its length.
    pub lasts: Duration,
    /// When it began.
    pub from: Time,
    /// The first request that it held up.
    pub first: OpId,
}

/// The period that is measured at `now`. Requests that wait together for the cluster's first answer
/// measure its bootstrap, and are left out.
pub fn period(history: &History, now: Time) -> Range<Time> {
    let answered = history.operations.iter().filter(|it| has_succeeded(it));
    let first = answered.map(|it| it.completed).min();
    let is_awaited = |first: &Time| history.operations.get(1).is_some_and(|it| it.invoked < *first);
    first.filter(is_awaited).unwrap_or(Time::ZERO)..now
}

impl Requests {
    /// Measures a class of requests in a period, which ends with the history.
    pub fn of(history: &History, class: RequestClass, period: &Range<Time>) -> Requests {
        // What the runner asks while it waits for the cluster is no part of the load.
        let expiry = history.waits.iter().find(|it| it.what == Awaited::Expiry);
        let (invoked, probe) =
            (period.start..expiry.map_or(Time::NEVER, |it| it.from), probe_read());
        let within = history
            .operations
            .iter()
            .filter(|it| invoked.contains(&it.invoked) && it.call != probe);
        let load = within.clone().filter(|it| is_of(RequestClass::All, &it.call));
        let began = load.clone().map(|it| it.invoked).min().unwrap_or(period.end);
        let ended = load.map(|it| it.completed.min(period.end)).max().unwrap_or(began);
        let mut requests = Requests { load: ended.since(began), ..Requests::default() };
        if class == RequestClass::Watch {
            let events = event_latencies(history, period.clone());
            (requests.ended, requests.succeeded) = (events.len() as u64, events.len() as u64);
            requests.latencies.extend(events.iter().map(|ns| (Duration::from_nanos(*ns), None)));
        }
        for operation in within.filter(|it| is_of(class, &it.call)) {
            let latency = match operation.outcome {
                Some(Outcome::Fail(_)) => None,
                Some(Outcome::Unknown(_)) => Some(NEVER),
                _ => Some(operation.completed.min(period.end).since(operation.invoked)),
            };
            requests.latencies.extend(latency.map(|latency| (latency, Some(operation.id))));
            requests.ended += u64::from(operation.outcome.is_some());
            requests.succeeded += u64::from(has_succeeded(operation));
        }
        requests.latencies.sort_unstable();
        requests
    }

    /// Adds the requests of another run.
    pub fn add(&mut self, other: Requests) {
        self.latencies.extend(other.latencies);
        self.latencies.sort();
        self.ended += other.ended;
        self.succeeded += other.succeeded;
        self.load += other.load;
    }

    /// The latency at a percentile (nearest rank, in hundredths of a percent), with its request.
    pub fn latency(&self, percentile: u32) -> Option<(Duration, Option<OpId>)> {
        let rank = (self.latencies.len() * percentile as usize).div_ceil(MAX as usize);
        self.latencies.get(rank.checked_sub(1)?).copied()
    }

    /// The share that was refused or has an unknown outcome, in hundredths of a percent.
    pub fn errors(&self) -> Option<u32> {
        let share = ((self.ended - self.succeeded) * u64::from(MAX)).checked_div(self.ended)?;
        Some(share as u32)
    }

    /// Successful requests per second, rounded up.
    pub fn throughput(&self) -> Option<u64> {
        let rate = || (u128::from(self.succeeded) * 1_000_000_000).div_ceil(self.load.as_nanos());
        (!self.load.is_zero()).then(|| rate() as u64)
    }
}

/// The longest outage that reaches into a period, which ends with the history. It counts from its
/// true beginning, or a short period could never show a long outage. `None` if no request needed a
/// quorum. Writes are also judged alone, because a cluster may serve reads and refuse writes.
pub fn longest_outage(history: &History, measured: &Range<Time>) -> Option<Outage> {
    use RequestClass::{Get, Txn, Write};
    let period = &(period(history, measured.end).start.min(measured.start)..measured.end);
    let of = |classes: &[RequestClass]| {
        let is_requested = |it: &&Operation| classes.iter().any(|class| is_of(*class, &it.call));
        let within = history.operations.iter().filter(|it| period.start < it.completed);
        longest_wait(
            &within.filter(is_requested).collect::<Vec<&Operation>>(),
            period,
            measured.start,
        )
    };
    of(&[Write]).max(of(&[Write, Get, Txn]))
}

/// The longest time from a request, or from a success while it waited, to the next success, among
/// those that end after `after`.
fn longest_wait(requested: &[&Operation], period: &Range<Time>, after: Time) -> Option<Outage> {
    let mut ends: Vec<Time> =
        requested.iter().filter(|it| has_succeeded(it)).map(|it| it.completed).collect();
    ends.push(requested.iter().map(|it| it.completed.min(period.end)).max()?);
    ends.sort_unstable();
    // Requests are in the order of invocation, so the first that has not ended only moves on.
    let mut waiting = requested.iter().peekable();
    let (mut since, mut longest) = (period.start, None);
    for end in ends {
        while waiting.next_if(|it| it.completed <= since).is_some() {}
        let Some(first) = waiting.peek() else { break };
        let from = first.invoked.max(since);
        let outage = Outage { lasts: end.since(from), from, first: first.id };
        longest = longest.max((after < end).then_some(outage));
        since = end;
    }
    longest
}

fn has_succeeded(operation: &Operation) -> bool {
    matches!(operation.outcome, Some(Outcome::Ok(_)))
}

fn is_of(class: RequestClass, call: &Call) -> bool {
    let own = match call {
        Call::Put(_) => RequestClass::Put,
        Call::Range(range) if range.serializable => RequestClass::SerializableGet,
        Call::Range(_) => RequestClass::Get,
        Call::DeleteRange(_) => RequestClass::Delete,
        Call::Txn(_) => RequestClass::Txn,
        Call::LeaseGrant { .. } => RequestClass::LeaseGrant,
        Call::LeaseKeepAlive { .. } => RequestClass::LeaseKeepAlive,
        _ => return false,
    };
    let may_write = matches!(own, RequestClass::Put | RequestClass::Delete | RequestClass::Txn);
    match class {
        RequestClass::All => true,
        RequestClass::Write => may_write && !call.is_read(),
        class => class == own,
    }
}

/// A measured time to three digits, as a scenario would write it, or `no answer`.
pub fn show_measured(time: Duration) -> String {
    if time == NEVER {
        return "no answer".to_owned();
    }
    let nanos = time.as_nanos() as u64;
    let unit = 10_u64.pow(nanos.checked_ilog10().unwrap_or(0).saturating_sub(2));
    show_duration(Duration::from_nanos(nanos / unit * unit))
}

/// A measure beside its limit.
struct Measured {
    is_within: bool,
    /// The measure, as a clause.
    text: String,
    /// The request that shows it, and when it exceeded the limit.
    evidence: Option<(OpId, Time)>,
}

/// Measures what a limit is about; `None` if there was no such request.
fn measure(limit: Limit, history: &History, period: &Range<Time>) -> Option<Measured> {
    let requests = |class| Requests::of(history, class, period);
    Some(match limit {
        Limit::Latency { percentile, of, below } => {
            let requests = requests(of);
            let (latency, op) = requests.latency(percentile).filter(|_| requests.ended > 0)?;
            let all = requests.latencies.len();
            let slow = all - requests.latencies.partition_point(|(it, _)| *it < below);
            let measured = match latency {
                NEVER => "that request got no answer".to_owned(),
                latency => format!("the latency was {}", show_measured(latency)),
            };
            let late = |op: OpId| (op, history.operations[op.0 as usize].invoked.after(below));
            let text = format!("{measured}; {slow} of {all} took {} or more", show_duration(below));
            Measured { is_within: latency < below, text, evidence: op.map(late) }
        }
        Limit::Outage { below } => {
            let Outage { lasts, from, first } = longest_outage(history, period)?;
            let began = show_measured(from.since(Time::ZERO));
            let text = format!("no write succeeded for {}, from {began} on", show_measured(lasts));
            Measured { is_within: lasts < below, text, evidence: Some((first, from.after(below))) }
        }
        Limit::Errors { of, below } => {
            let requests = requests(of);
            let (share, all) = (requests.errors()?, requests.ended);
            let failed = all - requests.succeeded;
            let text = format!("{failed} of {all} did not succeed, or {}", Value::Percent(share));
            Measured { is_within: share < below || failed == 0, text, evidence: None }
        }
        Limit::Throughput { of, above } => {
            let rate = requests(of).throughput()?;
            Measured {
                is_within: rate > above,
                text: format!("{rate}/s succeeded"),
                evidence: None,
            }
        }
    })
}

/// Holds the run so far to a budget. No time passes, and real time gets no allowance.
pub fn expect_budget(runner: &mut Runner<'_>, budget: &Budget) -> Result<(), Stop> {
    let now = runner.world.now();
    let mut period = period(&runner.history, now);
    period.start = budget.last.map_or(period.start, |last| now.before(last).max(period.start));
    let Some(measured) = measure(budget.limit, &runner.history, &period) else {
        let what = "no such request was answered in the measured time: that needs a `workload`, \
                    a `run`, and a cluster that serves";
        return Err(runner.unmet("unmeasured", format!("`expect {budget}`: {what}")));
    };
    let Measured { is_within, mut text, evidence } = measured;
    if is_within {
        runner.execution.met.push(format!("`expect {budget}` holds: {text}"));
        return Ok(());
    }
    let kind = match budget.limit {
        Limit::Latency { .. } => "latency",
        Limit::Outage { .. } => "outage",
        Limit::Errors { .. } => "errors",
        Limit::Throughput { .. } => "throughput",
    };
    let timeout = runner.traffic.timeout();
    if matches!(budget.limit, Limit::Outage { below } if below <= timeout) {
        let timeout = show_duration(timeout);
        text += &format!(" (clients wait out `client-timeout={timeout}` before they retry)");
    }
    let what = format!("`expect {budget}` does not hold: {text}");
    let shown = evidence.map(|(op, at)| (op, at.min(now)));
    Err(runner.observe_in(Observed::Unmet(kind.to_owned()), what, shown))
}

#[cfg(test)]
mod tests {
    use detsim_record::{Body, ClientId, Header, MemberIndex, Put, Reply};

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
            let outage = longest_outage(&history(puts), &(ms(0)..ms(9_000)));
            outage.map(|it| (it.from.0 / 1_000_000, it.lasts.as_millis()))
        };
        assert_eq!(outage(&[]), None);
        assert_eq!(outage(&[(0, 5, '+'), (8_000, 8_003, '+')]), Some((0, 5)), "idle is no outage");
        let retried = [(0, 5, '+'), (100, 600, '?'), (700, 701, '-'), (1_500, 1_600, '+')];
        assert_eq!(outage(&retried), Some((100, 1_500)));
        let others_succeed = [(0, 5_000, '?'), (10, 2_000, '+'), (2_001, 4_500, '+')];
        assert_eq!(outage(&others_succeed), Some((2_000, 2_500)));
        assert_eq!(outage(&[(0, 5, '+'), (100, 0, ' ')]), Some((100, 8_900)), "it goes on");
        assert_eq!(outage(&[(0, 5, '+'), (100, 600, '?')]), Some((100, 500)), "clients left");
    }

    #[test]
    fn a_request_without_an_answer_is_slower_than_all_others() {
        let puts = [(0, 3, '+'), (10, 11, '+'), (20, 22, '+'), (30, 31, '?'), (40, 1_000, '-')];
        let requests = Requests::of(&history(&puts), RequestClass::Write, &(ms(0)..ms(2_000)));
        let at = |share| show_measured(requests.latency(share).unwrap().0);
        assert_eq!([at(1), at(5_000), at(7_500), at(7_501)], ["1ms", "2ms", "3ms", "no answer"]);
        assert_eq!((requests.errors(), requests.throughput()), (Some(4_000), Some(3)));
    }

    #[test]
    fn the_wait_for_the_first_answer_is_not_measured() {
        let begins = |puts: &[(u64, u64, char)]| period(&history(puts), ms(2_000)).start;
        assert_eq!(begins(&[(0, 905, '+'), (5, 900, '+'), (910, 912, '+')]), ms(900));
        assert_eq!(begins(&[(900, 903, '+'), (903, 905, '+')]), Time::ZERO);
    }
}
