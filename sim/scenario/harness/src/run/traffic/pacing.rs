//! Paces the clients of workloads. [`Schedule`] keeps a measured client on a schedule that does not
//! depend on responses. [`Turns`] counts any client's requests, to show if it falls short of its
//! rate.
//!
//! Most workloads have a fixed number of clients, each with one request in flight. A measured one
//! that waits for a response falls behind its schedule. It then sends without pausing until it has
//! caught up. As in wrk2, each latency counts from when the request should have been sent.

use std::time::Duration;

use detsim_record::{OpId, Time};

/// How far one client is behind its schedule.
#[derive(Clone, Copy, Debug, Default)]
pub struct Schedule {
    /// The mean time between the client's requests, or `None` if it has no rate.
    interval: Option<Duration>,
    /// How late the last request was, plus the time spent waiting for responses since then.
    behind: Duration,
    /// The client's last request.
    pub last: Option<OpId>,
    /// When the client began to wait for a response, if it is waiting.
    waiting_since: Option<Time>,
    /// The due time of the request that the client sends when it wakes up.
    pub due: Option<Time>,
}

impl Schedule {
    /// Plans the next request, which is due `drawn` after the last one was. Returns when to wake
    /// the client.
    pub fn rest(&mut self, now: Time, mean: Duration, drawn: Duration) -> Time {
        let due = now.after(drawn).before(self.behind);
        self.interval = Some(mean);
        self.behind = now.since(due);
        self.due = Some(due);
        due.max(now)
    }

    /// Notes that the client has sent a request.
    pub fn sent(&mut self, op: OpId, now: Time) {
        self.last = Some(op);
        self.waiting_since.get_or_insert(now);
    }

    /// Notes that the client has received its response.
    pub fn answered(&mut self, now: Time) {
        self.behind += self.waiting_since.take().map_or(Duration::ZERO, |since| now.since(since));
    }

    /// The due time of each overdue request that the client has not sent, paired with the client's
    /// last operation.
    pub fn unsent(&self, now: Time) -> impl Iterator<Item = (Time, OpId)> + use<> {
        let behind =
            self.behind + self.waiting_since.map_or(Duration::ZERO, |since| now.since(since));
        self.interval.zip(self.last).into_iter().flat_map(move |(interval, last)| {
            let due = std::iter::successors(Some(now.before(behind)), move |due| {
                Some(due.after(interval))
            });
            // The first time stands for the last request, which was sent.
            due.skip(1).take_while(move |due| *due < now).map(move |due| (due, last))
        })
    }
}

/// Counts the requests that one client makes at its rate. A request of several steps counts once.
#[derive(Clone, Copy, Debug, Default)]
pub struct Turns {
    /// When the client began, and the mean time between its requests.
    pace: Option<(Time, Duration)>,
    /// The number of requests that the client has completed.
    pub made: u64,
    ended: Option<Time>,
}

impl Turns {
    /// A client whose mean pause is longer than this gets a shorter first pause. Otherwise a short
    /// run could end before its first request.
    const LONG_PAUSE: Duration = Duration::from_secs(2);

    /// Notes that the client pauses, and returns the length of the pause. Every pause but the first
    /// follows a request, which this counts. `drawn` must be between half of `mean` and one and a
    /// half times `mean`, so that a shortened first pause is between zero and `mean`.
    pub fn rest(&mut self, now: Time, mean: Duration, drawn: Duration) -> Duration {
        let is_first = self.pace.is_none();
        self.pace.get_or_insert((now, mean));
        self.made += u64::from(!is_first);
        if is_first && mean > Turns::LONG_PAUSE { drawn - mean / 2 } else { drawn }
    }

    /// Notes that the workloads have stopped.
    pub fn end(&mut self, now: Time) {
        self.ended.get_or_insert(now);
    }

    /// The number of requests that the rates of these clients have asked for from `since` on. The
    /// sum is taken in thousandths, so that many slow clients do not each round down to nothing.
    pub fn asked<'a>(all: impl Iterator<Item = &'a Turns>, since: Time) -> u64 {
        let thousandths = |turns: &Turns| {
            let (began, mean) = turns.pace?;
            (turns.ended?.since(began.max(since)).as_nanos() * 1_000).checked_div(mean.as_nanos())
        };
        (all.filter_map(thousandths).sum::<u128>() / 1_000) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_has_waited_owes_requests_and_catches_up() {
        let ms = |at: u64| Time(at * 1_000_000);
        let step = Duration::from_millis(10);
        let mut schedule = Schedule::default();
        assert_eq!(schedule.rest(ms(0), step, step), ms(10));
        schedule.sent(OpId(0), ms(10));
        let unsent = Vec::from_iter(schedule.unsent(ms(35)).map(|it| it.0));
        assert_eq!(unsent, [ms(20), ms(30)]);
        let mut now = ms(35);
        let mut next = |op| {
            schedule.answered(now);
            let wakes = schedule.rest(now, step, step);
            schedule.sent(OpId(op), wakes);
            now = wakes.after(Duration::from_millis(1));
            (schedule.due.unwrap(), wakes)
        };
        assert_eq!(
            [next(1), next(2), next(3)],
            [(ms(20), ms(35)), (ms(30), ms(36)), (ms(40), ms(40))]
        );
    }
}
