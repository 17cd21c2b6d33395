//! Pending proposals: the waiter and deadline of each entry, and the proposals held back while
//! there is no leader (contract-cluster.md, section 4.6).
//!
//! An ID does not identify an entry: another member, or an earlier process of this one, can have
//! used it too (etcd-io/etcd#20232). So a waiter gets only the result of an entry with its bytes.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use crate::storage::log::EntryKind;
use crate::time::Monotonic;

/// A proposal that raft has not been given yet. It stays held while there is no leader, or while
/// more requests are being gathered.
#[derive(Debug)]
pub(in crate::member) struct Held {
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
    pub was_held: bool,
}

#[derive(Debug)]
struct Waiting<W> {
    waiter: W,
    since: Monotonic,
    /// The content of its entry.
    data: Bytes,
    /// The kind of the entry while it is held back; `None` once raft has it.
    held_kind: Option<EntryKind>,
}

/// Waiters of one kind, `W`, by the id of their entry. All wait equally long, so deadlines come in
/// the order of registration.
#[derive(Debug)]
pub(in crate::member) struct Proposals<W> {
    timeout: Duration,
    waiting: BTreeMap<u64, Waiting<W>>,
    /// Each waiter's deadline and ID, oldest first. The front always belongs to a pending waiter.
    deadlines: VecDeque<(Monotonic, u64)>,
    /// Held proposals, in order. The front always belongs to a pending waiter.
    held_ids: VecDeque<u64>,
    /// How many proposals have timed out, were dropped by raft or were canceled by their clients.
    pub failed: u64,
}

impl<W> Proposals<W> {
    pub fn new(timeout: Duration) -> Proposals<W> {
        Proposals {
            timeout,
            waiting: BTreeMap::new(),
            deadlines: VecDeque::new(),
            held_ids: VecDeque::new(),
            failed: 0,
        }
    }

    /// Registers a waiter for the result of the entry with this ID and content. No other pending
    /// proposal may have that ID.
    pub fn register(&mut self, id: u64, data: Bytes, waiter: W, now: Monotonic) {
        self.waiting.insert(id, Waiting { waiter, since: now, data, held_kind: None });
        self.deadlines.push_back((now.after(self.timeout), id));
    }

    /// Holds a proposal back until there is a leader or its waiter is removed.
    pub fn hold(&mut self, id: u64, kind: EntryKind) {
        let waiting =
            self.waiting.get_mut(&id).expect("a proposal is registered before it is held");
        waiting.held_kind = Some(kind);
        self.held_ids.push_back(id);
    }

    /// Takes the oldest held proposals until they total `enough_bytes`: at least one, if any.
    pub fn take_held(&mut self, enough_bytes: usize) -> Vec<Held> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < enough_bytes
            && let Some(id) = self.held_ids.pop_front()
        {
            if let Some(Waiting { held_kind, data, .. }) = self.waiting.get_mut(&id)
                && let Some(kind) = held_kind.take()
            {
                bytes += data.len();
                batch.push(Held { id, kind, data: data.clone() });
            }
        }
        self.skip_forgotten();
        batch
    }

    /// Drops held proposals without a waiter from the front of the queue.
    fn skip_forgotten(&mut self) {
        while self.held_ids.front().is_some_and(|id| !self.waiting.contains_key(id)) {
            self.held_ids.pop_front();
        }
    }

    pub fn has_held(&self) -> bool {
        !self.held_ids.is_empty()
    }

    /// Whether a waiter has proposed the entry with this ID and content.
    pub fn awaits(&self, id: u64, data: &[u8]) -> bool {
        self.waiting
            .get(&id)
            .is_some_and(|waiting| waiting.held_kind.is_none() && waiting.data == data)
    }

    /// Removes the waiter that has proposed this entry, and now gets its result.
    pub fn take(&mut self, id: u64, data: &[u8]) -> Option<W> {
        if self.awaits(id, data) { Some(self.remove(id)?.waiter) } else { None }
    }

    /// Removes a waiter that will get no result. A proposal still held is dropped.
    pub fn give_up(&mut self, id: u64) -> Option<W> {
        let waiting = self.remove(id)?;
        self.failed += 1;
        Some(waiting.waiter)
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
        let Waiting { waiter, since, held_kind, .. } =
            self.remove(id).expect("the first deadline is a waiter's");
        self.failed += 1;
        Some(Expired { waiter, since, was_held: held_kind.is_some() })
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
        self.held_ids.clear();
        self.deadlines.clear();
        std::mem::take(&mut self.waiting).into_values().map(|waiting| waiting.waiter).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proposal_without_a_leader_expires_as_held() {
        let mut proposals = Proposals::new(Duration::from_secs(7));
        let now = Monotonic::ZERO;
        for id in [1, 2] {
            proposals.register(id, Bytes::new(), id * 10, now);
        }
        proposals.hold(2, EntryKind::Normal);
        let later = now.after(Duration::from_secs(7));
        assert!(proposals.expire(now).is_none());
        let first = proposals.expire(later).expect("due");
        assert_eq!((first.waiter, first.was_held), (10, false));
        let second = proposals.expire(later).expect("due");
        assert_eq!((second.waiter, second.was_held), (20, true));
        assert!(!proposals.has_held());
        assert_eq!(proposals.next_deadline(), None);
    }

    #[test]
    fn a_waiter_gets_only_the_result_of_the_entry_that_it_has_sent() {
        let mut proposals = Proposals::new(Duration::from_secs(7));
        proposals.register(1, "own".into(), 'a', Monotonic::ZERO);
        proposals.hold(1, EntryKind::Normal);
        assert_eq!(proposals.take(1, b"own"), None, "it has not left this member");
        assert_eq!(proposals.take_held(usize::MAX).len(), 1);
        assert!(!proposals.awaits(1, b"other"));
        assert_eq!(proposals.take(1, b"other"), None);
        assert_eq!(proposals.take(1, b"own"), Some('a'));
    }

    #[test]
    fn a_canceled_proposal_is_never_sent() {
        let mut proposals = Proposals::new(Duration::from_secs(7));
        for id in 1..=3 {
            proposals.register(id, Bytes::new(), id, Monotonic::ZERO);
            proposals.hold(id, EntryKind::Normal);
        }
        assert_eq!(proposals.give_up(2), Some(2));
        let sent: Vec<u64> = proposals.take_held(usize::MAX).iter().map(|held| held.id).collect();
        assert_eq!(sent, [1, 3]);
        assert!(proposals.take_held(usize::MAX).is_empty() && !proposals.has_held());
        assert_eq!(proposals.take(1, b""), Some(1), "its entry may still have a result");
    }

    #[test]
    fn deadlines_of_answered_requests_are_skipped() {
        let mut proposals = Proposals::new(Duration::from_secs(7));
        proposals.register(1, Bytes::new(), 'a', Monotonic::ZERO);
        proposals.register(2, Bytes::new(), 'b', Monotonic::ZERO);
        assert_eq!(proposals.take(1, b""), Some('a'));
        let later = Monotonic::ZERO.after(Duration::from_secs(8));
        assert_eq!(proposals.expire(later).map(|expired| expired.waiter), Some('b'));
    }

    #[test]
    fn a_removed_waiter_leaves_no_deadline() {
        let mut proposals = Proposals::new(Duration::from_secs(7));
        let at = |second| Monotonic::ZERO.after(Duration::from_secs(second));
        for second in 0..3 {
            proposals.register(second, Bytes::new(), second, at(second));
        }
        assert_eq!(proposals.next_deadline(), Some(at(7)));
        assert_eq!(proposals.take(0, b""), Some(0));
        assert_eq!(proposals.next_deadline(), Some(at(8)));
        assert_eq!(proposals.take(1, b""), Some(1));
        assert_eq!(proposals.next_deadline(), Some(at(9)));
    }
}
