//! The read loop: how a member learns an index that is safe for linearizable reads.
//!
//! One round runs at a time (contract-cluster.md, section 4.7), and readers that arrive meanwhile
//! form the batch of the next round. A round asks the leader for a read index. It asks again, under
//! a fresh ID, every 500 ms and after the first commit of a term. Once the index is confirmed and
//! applied, the batch is served. The whole batch fails if a new leader becomes known, or the
//! request timeout passes, before the confirmation. A response counts only if its ID was issued in
//! the current round.

use std::collections::BTreeMap;
use std::time::Duration;

use super::linger::Linger;
use crate::api::ApiError;
use crate::member::io::Outputs;
use crate::planted::{Defect, Planted, Stash};
use crate::report::LogLine;
use crate::time::{Monotonic, Wall};

/// How long a read index request waits before it is sent again: etcd's `readIndexRetryTime`.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Readers by number, in arrival order.
type Batch<W> = BTreeMap<u64, W>;

/// The read loop, for readers of type `W`.
#[derive(Debug)]
pub(in crate::member) struct Reads<W> {
    request_timeout: Duration,
    /// The number of the next reader.
    next: u64,
    waiting: Batch<W>,
    round: Option<Round<W>>,
    /// `None` if each round starts as early as possible, as in etcd.
    linger: Option<Linger>,
    /// Until when a planted defect serves reads without a read index.
    pub leased_until: Stash<Wall>,
    defect: Planted,
    /// The number of stale responses and timed-out rounds.
    pub slow: u64,
    /// The number of rounds failed by a leader change.
    pub failed: u64,
    /// How often the start of a round was put off for more readers. One round can count many times.
    pub lingered: u64,
}

#[derive(Debug)]
struct Round<W> {
    batch: Batch<W>,
    started: Monotonic,
    /// The IDs of this round's read index requests.
    contexts: Vec<u64>,
    retry_at: Monotonic,
    fails_at: Monotonic,
    /// The index to wait for, once confirmed.
    confirmed: Option<u64>,
}

/// An action for the loop's caller.
#[derive(Debug)]
pub(in crate::member) enum ReadAction<W> {
    /// Request a read index under a fresh ID, and pass that ID to `requested`.
    Ask,
    /// Serve these readers now.
    Serve {
        batch: Batch<W>,
        /// When the round began: leadership was confirmed after this.
        started: Monotonic,
    },
    /// Fail these readers.
    Fail(Batch<W>, ApiError),
}

impl<W> Reads<W> {
    pub fn new(request_timeout: Duration, linger: Option<Linger>, defect: Planted) -> Reads<W> {
        Reads {
            request_timeout,
            next: 0,
            waiting: Batch::new(),
            round: None,
            linger,
            leased_until: Stash::default(),
            defect,
            slow: 0,
            failed: 0,
            lingered: 0,
        }
    }

    /// Adds a reader to the next round. Returns its number, for `forget`.
    pub fn register(&mut self, waiter: W) -> u64 {
        let number = self.next;
        self.next += 1;
        if self.defect.is(Defect::ReadJoinInflightBatch)
            && let Some(round) = &mut self.round
        {
            round.batch.insert(number, waiter);
            return number;
        }
        self.waiting.insert(number, waiter);
        number
    }

    /// Starts a round if readers are waiting and no round is in progress.
    pub fn start(&mut self, now: Monotonic) -> Option<ReadAction<W>> {
        if self.round.is_some() || self.waiting.is_empty() {
            return None;
        }
        if let Some(linger) = &mut self.linger
            && linger.try_hold(self.waiting.len(), now)
        {
            self.lingered += 1;
            return None;
        }
        self.round = Some(Round {
            batch: std::mem::take(&mut self.waiting),
            started: now,
            contexts: Vec::new(),
            retry_at: now.after(RETRY_INTERVAL),
            fails_at: now.after(self.request_timeout),
            confirmed: None,
        });
        Some(ReadAction::Ask)
    }

    /// Records the ID of a read index request of the current round.
    pub fn requested(&mut self, context: u64) {
        if let Some(round) = &mut self.round {
            round.contexts.push(context);
        }
    }

    /// Handles the read `index` that raft confirmed for the request `context`. `applied` is the
    /// last index that the member has applied.
    pub fn confirmed(
        &mut self,
        context: u64,
        index: u64,
        applied: u64,
        now: Monotonic,
        out: &mut Outputs,
    ) -> Vec<ReadAction<W>> {
        let Some(round) = self.round.as_mut().filter(|round| round.contexts.contains(&context))
        else {
            self.slow += 1;
            out.log(LogLine::warn(
                "ignored out-of-date read index response; local node read indexes queueing up \
                 and waiting to be in sync with leader",
            ));
            return Vec::new();
        };
        round.confirmed.get_or_insert(index);
        self.applied(applied, now)
    }

    /// Serves the current round if its read index is applied.
    pub fn applied(&mut self, applied: u64, now: Monotonic) -> Vec<ReadAction<W>> {
        let is_applied =
            |round: &mut Round<W>| round.confirmed.is_some_and(|index| index <= applied);
        let Some(round) = self.round.take_if(is_applied) else { return Vec::new() };
        // A sole voter confirms a round in the step that starts it, so lingering would save
        // nothing.
        if round.started < now
            && let Some(linger) = &mut self.linger
        {
            linger.served(round.batch.len(), self.waiting.len(), now);
        }
        self.end_round(ReadAction::Serve { batch: round.batch, started: round.started }, now)
    }

    /// Returns the `last` action of a round, followed by the start of the next round if readers
    /// wait.
    fn end_round(&mut self, last: ReadAction<W>, now: Monotonic) -> Vec<ReadAction<W>> {
        let mut actions = vec![last];
        actions.extend(self.start(now));
        actions
    }

    /// Fails an unconfirmed round, because the old leader may never respond.
    pub fn leader_changed(&mut self, now: Monotonic) -> Vec<ReadAction<W>> {
        if self.defect.is(Defect::ReadNoLeaderRecheck)
            && let Some(round) = self.round.take()
        {
            return self.end_round(ReadAction::Serve { batch: round.batch, started: now }, now);
        }
        self.fail_unconfirmed(ApiError::LeaderChanged, now)
    }

    /// Fails the current round with `Timeout` or `LeaderChanged`, unless its index is confirmed.
    fn fail_unconfirmed(&mut self, error: ApiError, now: Monotonic) -> Vec<ReadAction<W>> {
        // A confirmed index stays valid across leader changes; it only has to be applied.
        let Some(round) = self.round.take_if(|round| round.confirmed.is_none()) else {
            return Vec::new();
        };
        match error {
            ApiError::Timeout => self.slow += 1,
            _ => self.failed += 1,
        }
        self.end_round(ReadAction::Fail(round.batch, error), now)
    }

    /// Resends the request after the leader's first commit in its term.
    pub fn first_commit_in_term(&mut self, now: Monotonic) -> Option<ReadAction<W>> {
        let round = self.round.as_mut().filter(|round| round.confirmed.is_none())?;
        if self.defect.is(Defect::ReadNoResend) {
            return None;
        }
        round.retry_at = now.after(RETRY_INTERVAL);
        Some(ReadAction::Ask)
    }

    /// Starts a round that has lingered, resends the request, or times the round out.
    pub fn timer(&mut self, now: Monotonic, out: &mut Outputs) -> Vec<ReadAction<W>> {
        let Some(round) = &mut self.round else { return Vec::from_iter(self.start(now)) };
        if round.confirmed.is_some() {
            return Vec::new();
        }
        if now >= round.fails_at {
            out.log(LogLine::warn(
                "timed out waiting for read index response (local node might have slow network)",
            ));
            return self.fail_unconfirmed(ApiError::Timeout, now);
        }
        if now >= round.retry_at {
            round.retry_at = now.after(RETRY_INTERVAL);
            if self.defect.is(Defect::ReadNoResend) {
                return Vec::new();
            }
            out.log(LogLine::warn("waiting for ReadIndex response took too long, retrying"));
            return vec![ReadAction::Ask];
        }
        Vec::new()
    }

    pub fn next_deadline(&self) -> Option<Monotonic> {
        if self.round.is_none() && !self.waiting.is_empty() {
            return self.linger.as_ref().and_then(Linger::deadline);
        }
        let round = self.round.as_ref().filter(|round| round.confirmed.is_none())?;
        Some(round.retry_at.min(round.fails_at))
    }

    /// Drops a canceled reader.
    pub fn forget(&mut self, number: u64) {
        if self.waiting.remove(&number).is_none()
            && let Some(round) = &mut self.round
        {
            round.batch.remove(&number);
        }
    }

    /// Removes all readers when the member stops.
    pub fn drain(&mut self) -> Vec<W> {
        let mut all = self.round.take().map(|round| round.batch).unwrap_or_default();
        all.append(&mut self.waiting);
        all.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(ms: u64) -> Monotonic {
        Monotonic::from_nanos(ms * 1_000_000)
    }

    fn words(actions: impl IntoIterator<Item = ReadAction<u32>>) -> String {
        let word = |action| match action {
            ReadAction::Ask => "ask".to_owned(),
            ReadAction::Serve { batch, .. } => format!("serve {:?}", batch.values()),
            ReadAction::Fail(batch, error) => format!("fail {:?} {error}", batch.values()),
        };
        actions.into_iter().map(word).collect::<Vec<_>>().join("; ")
    }

    /// Registers a reader and tries to start a round.
    fn join(reads: &mut Reads<u32>, reader: u32, now: Monotonic) -> (u64, Option<ReadAction<u32>>) {
        (reads.register(reader), reads.start(now))
    }

    #[test]
    fn readers_that_come_during_a_round_are_served_by_the_next() {
        let mut reads = Reads::new(7 * SECOND, None, Planted::default());
        let mut out = Outputs::new();
        assert_eq!(words(join(&mut reads, 1, at(0)).1), "ask");
        reads.requested(100);
        assert_eq!(words(join(&mut reads, 2, at(1)).1), "");
        assert_eq!(words(reads.confirmed(100, 5, 4, at(2), &mut out)), "");
        assert_eq!(words(reads.applied(5, at(3))), "serve [1]; ask");
        reads.requested(101);
        assert_eq!(words(reads.confirmed(101, 5, 5, at(4), &mut out)), "serve [2]");
    }

    #[test]
    fn a_canceled_reader_is_not_served() {
        let mut reads = Reads::new(7 * SECOND, None, Planted::default());
        let mut out = Outputs::new();
        let numbers: Vec<u64> = (1..=4).map(|reader| join(&mut reads, reader, at(0)).0).collect();
        reads.requested(100);
        reads.forget(numbers[2]);
        assert_eq!(words(reads.confirmed(100, 5, 5, at(1), &mut out)), "serve [1]; ask");
        reads.requested(101);
        reads.forget(numbers[1]);
        assert_eq!(words(reads.confirmed(101, 5, 5, at(2), &mut out)), "serve [4]");
    }

    #[test]
    fn a_response_to_an_earlier_round_is_ignored() {
        let mut reads = Reads::new(7 * SECOND, None, Planted::default());
        let mut out = Outputs::new();
        let _ = join(&mut reads, 1, at(0));
        reads.requested(100);
        assert_eq!(words(reads.leader_changed(at(1))), "fail [1] etcdserver: leader changed");
        let _ = join(&mut reads, 2, at(2));
        reads.requested(101);
        assert_eq!(words(reads.confirmed(100, 9, 9, at(3), &mut out)), "");
    }

    #[test]
    fn an_unanswered_request_is_resent_after_the_first_commit_of_a_term() {
        let mut reads = Reads::new(7 * SECOND, None, Planted::default());
        let mut out = Outputs::new();
        assert_eq!(words(reads.first_commit_in_term(at(0))), "", "nobody asked");
        let _ = join(&mut reads, 1, at(0));
        reads.requested(100);
        assert_eq!(words(reads.first_commit_in_term(at(400))), "ask");
        reads.requested(101);
        assert_eq!(words(reads.timer(at(899), &mut out)), "", "the interval begins anew");
        assert_eq!(words(reads.confirmed(101, 5, 4, at(899), &mut out)), "");
        assert_eq!(words(reads.first_commit_in_term(at(900))), "", "it is answered");
        assert_eq!(words(reads.applied(5, at(900))), "serve [1]");
    }

    #[test]
    fn a_request_is_resent_and_then_times_out() {
        let mut reads = Reads::new(SECOND, None, Planted::default());
        let mut out = Outputs::new();
        let _ = join(&mut reads, 1, at(0));
        reads.requested(100);
        assert_eq!(words(reads.timer(at(499), &mut out)), "");
        assert_eq!(words(reads.timer(at(500), &mut out)), "ask");
        reads.requested(101);
        assert_eq!(
            words(reads.timer(at(1000), &mut out)),
            "fail [1] etcdserver: request timed out"
        );
        assert!(reads.next_deadline().is_none());
    }

    #[test]
    fn a_lingering_round_starts_at_its_deadline() {
        let mut reads = Reads::new(SECOND, Some(Linger::default()), Planted::default());
        let mut out = Outputs::new();
        (0..8).for_each(|reader| _ = reads.register(reader));
        assert_eq!(words(reads.start(at(0))), "ask");
        reads.requested(100);
        reads.register(8);
        let served = words(reads.confirmed(100, 5, 5, at(1), &mut out));
        assert_eq!(served, "serve [0, 1, 2, 3, 4, 5, 6, 7]");
        assert_eq!(reads.next_deadline(), Some(at(2)));
        assert_eq!(words(reads.timer(at(2), &mut out)), "ask");
    }
}
