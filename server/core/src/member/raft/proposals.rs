//! Pending proposals: the waiter and deadline of each entry, and the proposals held back while
//! there is no leader (contract-cluster.md, section 4.6).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use crate::storage::log::EntryKind;
use crate::time::Monotonic;

/// A proposal that waits for a leader.
#[derive(Debug)]
pub(in crate::member) struct Unsent {
    pub id: u64,
    pub kind: EntryKind,
    pub data: Bytes,
}

/// A waiter that has timed out.
#[derive(Debug)]
pub(in crate::member) struct Expired<W> {
    pub waiter: W,
    /// When the request began.
    pub since: Monotonic,
    /// The proposal never reached raft, so it certainly has no effect.
    pub unsent: bool,
}

#[derive(Debug)]
struct Waiting<W> {
    waiter: W,
    since: Monotonic,
    /// What is to be proposed once there is a leader.
    held: Option<(EntryKind, Bytes)>,
}

/// Waiters of one kind, `W`, by the id of their entry. All wait equally long, so deadlines come in
/// the order of registration.
#[derive(Debug)]
pub(in crate::member) struct Proposals<W> {
    timeout: Duration,
    waiting: BTreeMap<u64, Waiting<W>>,
    /// The front always belongs to a pending waiter.
    deadlines: VecDeque<(Monotonic, u64)>,
    /// Held proposals, in order. The front always belongs to a pending waiter.
    unsent: VecDeque<u64>,
    /// How many have timed out, were dropped by raft or were given up by their clients.
    pub failed: u64,
}

impl<W> Proposals<W> {
    pub fn new(timeout: Duration) -> Proposals<W> {
        Proposals {
            timeout,
            waiting: BTreeMap::new(),
            deadlines: VecDeque::new(),
            unsent: VecDeque::new(),
            failed: 0,
        }
    }

    /// Registers a waiter for the result of entry `id`.
    pub fn register(&mut self, id: u64, waiter: W, now: Monotonic) {
        self.waiting.insert(id, Waiting { waiter, since: now, held: None });
        self.deadlines.push_back((now.after(self.timeout), id));
    }

    /// Holds a proposal back until there is a leader or its waiter is removed.
    pub fn hold(&mut self, Unsent { id, kind, data }: Unsent) {
        let waiting =
            self.waiting.get_mut(&id).expect("a proposal is registered before it is held");
        waiting.held = Some((kind, data));
        self.unsent.push_back(id);
    }

    /// Takes the oldest held proposals until they total `enough_bytes`: at least one, if any.
    pub fn take_unsent(&mut self, enough_bytes: usize) -> Vec<Unsent> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < enough_bytes
            && let Some(id) = self.unsent.pop_front()
        {
            if let Some((kind, data)) = self.waiting.get_mut(&id).and_then(|it| it.held.take()) {
                bytes += data.len();
                batch.push(Unsent { id, kind, data });
            }
        }
        self.skip_forgotten();
        batch
    }

    fn skip_forgotten(&mut self) {
        while self.unsent.front().is_some_and(|id| !self.waiting.contains_key(id)) {
            self.unsent.pop_front();
        }
    }

    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Whether entry `id` has a waiter.
    pub fn has(&self, id: u64) -> bool {
        self.waiting.contains_key(&id)
    }

    /// Removes a waiter that has its result.
    pub fn take(&mut self, id: u64) -> Option<W> {
        self.remove(id).map(|waiting| waiting.waiter)
    }

    /// Removes a waiter that will get no result. A proposal still held is dropped.
    pub fn give_up(&mut self, id: u64) -> Option<W> {
        self.take(id).inspect(|_| self.failed += 1)
    }

    /// Removes a waiter, and obsolete deadlines at the front of the queue.
    fn remove(&mut self, id: u64) -> Option<Waiting<W>> {
        let removed = self.waiting.remove(&id)?;
        while self.deadlines.front().is_some_and(|(_, id)| !self.waiting.contains_key(id)) {
            self.deadlines.pop_front();
        }
        self.skip_forgotten();
        Some(removed)
    }

    /// Takes the next waiter that has timed out.
    pub fn expire(&mut self, now: Monotonic) -> Option<Expired<W>> {
        let (_, id) = *self.deadlines.front().filter(|(deadline, _)| *deadline <= now)?;
        let Waiting { waiter, since, held } =
            self.remove(id).expect("the first deadline is a waiter's");
        self.failed += 1;
        Some(Expired { waiter, since, unsent: held.is_some() })
    }

    /// The number of waiters.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// How long the oldest waiter has waited.
    pub fn longest_wait(&self, now: Monotonic) -> Duration {
        let waits = self.waiting.values().map(|waiting| now.since(waiting.since));
        waits.max().unwrap_or_default()
    }

    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.deadlines.front().map(|(deadline, _)| *deadline)
    }

    /// Removes all waiters when the member stops.
    pub fn drain(&mut self) -> Vec<W> {
        self.unsent.clear();
        self.deadlines.clear();
        std::mem::take(&mut self.waiting).into_values().map(|waiting| waiting.waiter).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proposal_without_a_leader_expires_as_unsent() {
        let mut proposals = Proposals::new(Duration::from_secs(7));
        let now = Monotonic::ZERO;
        for id in [1, 2] {
            proposals.register(id, id * 10, now);
        }
        proposals.hold(Unsent { id: 2, kind: EntryKind::Normal, data: Bytes::new() });
        let later = now.after(Duration::from_secs(7));
        assert!(proposals.expire(now).is_none());
        let first = proposals.expire(later).expect("due");
        assert_eq!((first.waiter, first.unsent), (10, false));
        let second = proposals.expire(later).expect("due");
        assert_eq!((second.waiter, second.unsent), (20, true));
        assert!(!proposals.has_unsent());
        assert_eq!(proposals.next_deadline(), None);
    }

    #[test]
    fn a_canceled_proposal_is_never_sent() {
        let mut proposals = Proposals::new(Duration::from_secs(7));
        for id in 1..=3 {
            proposals.register(id, id, Monotonic::ZERO);
            proposals.hold(Unsent { id, kind: EntryKind::Normal, data: Bytes::new() });
        }
        assert_eq!(proposals.take(2), Some(2));
        let sent: Vec<u64> =
            proposals.take_unsent(usize::MAX).iter().map(|unsent| unsent.id).collect();
        assert_eq!(sent, [1, 3]);
        assert!(proposals.take_unsent(usize::MAX).is_empty() && !proposals.has_unsent());
        assert_eq!(proposals.take(1), Some(1), "its entry may still have a result");
    }

    #[test]
    fn deadlines_of_answered_requests_are_skipped() {
        let mut proposals = Proposals::new(Duration::from_secs(7));
        proposals.register(1, 'a', Monotonic::ZERO);
        proposals.register(2, 'b', Monotonic::ZERO);
        assert_eq!(proposals.take(1), Some('a'));
        let later = Monotonic::ZERO.after(Duration::from_secs(8));
        assert_eq!(proposals.expire(later).map(|expired| expired.waiter), Some('b'));
    }

    #[test]
    fn a_removed_waiter_leaves_no_deadline() {
        let mut proposals = Proposals::new(Duration::from_secs(7));
        let at = |second| Monotonic::ZERO.after(Duration::from_secs(second));
        for second in 0..3 {
            proposals.register(second, second, at(second));
        }
        assert_eq!(proposals.next_deadline(), Some(at(7)));
        assert_eq!(proposals.take(0), Some(0));
        assert_eq!(proposals.next_deadline(), Some(at(8)));
        assert_eq!(proposals.take(1), Some(1));
        assert_eq!(proposals.next_deadline(), Some(at(9)));
    }
}
