//! Keeps a measured client on a schedule that ignores answers.
//!
//! Most workloads have a fixed number of clients, each with one request in flight. A client that
//! waits for an answer falls behind its schedule. It then sends without pausing until it has caught
//! up, and each latency counts from when the request should have been sent, as in wrk2.

use std::time::Duration;

use detsim_record::{OpId, Time};

/// How far one client is behind its schedule.
#[derive(Clone, Copy, Debug, Default)]
pub struct Schedule {
    /// The mean time between its requests; `None` if it has no rate.
    interval: Option<Duration>,
    /// By how much its last request was late, and how long it has waited for answers since.
    behind: Duration,
    /// Its last request.
    pub last: Option<OpId>,
    /// Since when it waits for an answer, if it does.
    waiting_since: Option<Time>,
    /// When the request is due that it sends as it wakes up.
    pub due: Option<Time>,
}

impl Schedule {
    /// Plans the next request, which follows the last one after `drawn`. Returns when to wake up.
    pub fn rest(&mut self, now: Time, mean: Duration, drawn: Duration) -> Time {
        let due = now.after(drawn).before(self.behind);
        (self.interval, self.behind, self.due) = (Some(mean), now.since(due), Some(due));
        due.max(now)
    }

    /// The client has sent a request.
    pub fn sent(&mut self, op: OpId, now: Time) {
        self.last = Some(op);
        self.waiting_since.get_or_insert(now);
    }

    /// The client has its answer.
    pub fn answered(&mut self, now: Time) {
        self.behind += self.waiting_since.take().map_or(Duration::ZERO, |since| now.since(since));
    }

    /// When each request was due that the client has not sent yet, with its last one.
    pub fn unsent(&self, now: Time) -> impl Iterator<Item = (Time, OpId)> + use<> {
        let behind =
            self.behind + self.waiting_since.map_or(Duration::ZERO, |since| now.since(since));
        self.interval.zip(self.last).into_iter().flat_map(move |(interval, last)| {
            let due =
                std::iter::successors(Some(now.before(behind)), move |it| Some(it.after(interval)));
            due.skip(1).take_while(move |due| *due < now).map(move |due| (due, last))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_has_waited_owes_requests_and_catches_up() {
        let (ms, step) = (|at: u64| Time(at * 1_000_000), Duration::from_millis(10));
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
