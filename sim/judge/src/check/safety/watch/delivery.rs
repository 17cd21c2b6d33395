//! Computes deadlines for watch events. A watch is checked when a fault-free period ends, or when
//! the watch ends within one. By then it must have delivered every write acknowledged at least the
//! recovery time limit earlier. A watch that caught up while the runner waited also counts.

use std::collections::BTreeMap;

use detsim_record::{
    Awaited, Exemption, History, MemberIndex, Operation, QuietPeriod, Time, Waiver, Watch,
};

use super::watches;
use crate::check::health::Health;
use crate::check::support::acknowledged::Acknowledged;

/// One deadline of a watch.
#[derive(Clone, Copy, Debug)]
pub(in crate::check) struct Due {
    /// From when the watch had to make progress.
    pub since: Time,
    /// The newest revision that was acknowledged by then.
    pub revision: i64,
    /// When it must have arrived.
    pub until: Time,
    /// The runner stopped waiting before the deadline, because the watch seemed to have caught up.
    is_early: bool,
}

impl Due {
    /// Whether a watch that `lacks` a change, or does not, can be judged at this deadline.
    pub fn is_reached(due: Result<Due, Waiver>, lacks: bool) -> bool {
        !due.is_ok_and(|due| due.is_early && lacks)
    }
}

/// The deadlines of a history's watches.
pub(in crate::check) struct Deliveries<'a> {
    history: &'a History,
    health: &'a Health<'a>,
    acknowledged: Acknowledged,
    /// The quiet periods, and the waits for delivery outside them, in order.
    periods: Vec<QuietPeriod>,
    /// The watches of each shared stream, by member and stream.
    streams: BTreeMap<(MemberIndex, u32), Stream>,
}

#[derive(Default)]
struct Stream {
    /// One of its watches is read slowly.
    is_slow: bool,
    /// The latest start revision of its watches.
    start_revision: i64,
}

impl<'a> Deliveries<'a> {
    pub fn of(history: &'a History, health: &'a Health<'a>) -> Deliveries<'a> {
        let mut streams: BTreeMap<(MemberIndex, u32), Stream> = BTreeMap::new();
        for (operation, watch) in watches(history).filter(|(_, watch)| watch.stream > 0) {
            let stream = streams.entry((operation.member, watch.stream)).or_default();
            stream.is_slow |= watch.drain_bytes_per_s > 0;
            stream.start_revision = stream.start_revision.max(watch.start_revision);
        }
        let mut periods = health.quiet_periods().to_vec();
        for wait in history.waits.iter().filter(|it| it.what == Awaited::Delivery) {
            let (healed, until) = (wait.from, wait.until);
            if !periods.iter().any(|it| it.healed <= healed && until <= it.until) {
                periods.push(QuietPeriod { healed, until, survivors: wait.members.clone() });
            }
        }
        periods.sort_by_key(|period| period.until);
        Deliveries { history, health, periods, acknowledged: Acknowledged::of(history), streams }
    }

    /// A watch's deadline in each quiet period in which it was open for a whole recovery bound or
    /// was waited for, or why it has none. The watch of an application has none.
    pub fn of_watch(&self, operation: &Operation, watch: &Watch) -> Vec<Result<Due, Waiver>> {
        if self.history.app_of(operation.client).is_some() {
            return Vec::new();
        }
        let due = |period: &QuietPeriod| {
            let within = self.history.recovery_within(period.until);
            let until = operation.completed.min(period.until);
            let is_early = until < operation.invoked.max(period.healed).after(within);
            let mut waits = self.history.waits_in(period, Awaited::Delivery);
            let since = match is_early {
                true => waits.find(|it| operation.invoked <= it.from && it.until <= until)?.from,
                false => until.before(within),
            };
            period.survivors.contains(&operation.member).then(|| {
                let due = Due { since, revision: self.acknowledged.by(since), until, is_early };
                self.exemption(operation, watch, until).map_or(Ok(due), Err)
            })
        };
        self.periods.iter().filter_map(due).collect()
    }

    /// Why a watch need not have delivered anything by a time, though its member serves.
    pub fn exemption(&self, operation: &Operation, watch: &Watch, by: Time) -> Option<Waiver> {
        self.health.dead_connection(operation, by).or(self.slow_reader(operation, watch))
    }

    /// The newest revision that a client had been told of by a time.
    pub fn newest(&self, by: Time) -> i64 {
        self.acknowledged.by(by)
    }

    /// When a client was first told of a revision or a later one; `Time::NEVER` if none was.
    pub fn acknowledged(&self, revision: i64) -> Time {
        self.acknowledged.first(revision)
    }

    /// `FutureRevision`, if a watch of this one's stream waits for a revision at that time.
    pub fn future_revision(
        &self,
        operation: &Operation,
        watch: &Watch,
        since: Time,
    ) -> Option<Waiver> {
        let due =
            Due { since, revision: self.acknowledged.by(since), until: since, is_early: true };
        self.of_progress(operation, watch, due).err()
    }

    /// The same deadline for the watch's progress requests, or why they have none.
    pub(crate) fn of_progress(
        &self,
        operation: &Operation,
        watch: &Watch,
        due: Due,
    ) -> Result<Due, Waiver> {
        let stream = self.streams.get(&(operation.member, watch.stream));
        let start = stream.map_or(watch.start_revision, |stream| stream.start_revision);
        let is_ahead = start > due.revision;
        self.health
            .grant(Exemption::FutureRevision, operation.invoked)
            .filter(|_| is_ahead)
            .map_or(Ok(due), Err)
    }

    /// Whether a watch asks for progress often enough to be owed an answer within a recovery bound.
    pub fn asks_for_progress(&self, watch: &Watch) -> bool {
        (1..=self.history.settings.recovery_within_ms / 2).contains(&watch.request_progress_ms)
    }

    /// Whether a watch is owed an answer to its progress requests, and has had none since a time.
    pub fn awaits_progress(&self, operation: &Operation, watch: &Watch, since: Time) -> bool {
        let mut recent = self.history.watched.iter().rev().take_while(|it| it.at >= since);
        self.asks_for_progress(watch)
            && self.future_revision(operation, watch, since).is_none()
            && !recent.any(|it| it.op == operation.id)
    }

    /// `SlowReader`, if the watch or another on its stream is read slowly.
    pub fn slow_reader(&self, operation: &Operation, watch: &Watch) -> Option<Waiver> {
        let stream = self.streams.get(&(operation.member, watch.stream));
        let is_slow = watch.drain_bytes_per_s > 0 || stream.is_some_and(|stream| stream.is_slow);
        self.health.grant(Exemption::SlowReader, operation.invoked).filter(|_| is_slow)
    }
}
