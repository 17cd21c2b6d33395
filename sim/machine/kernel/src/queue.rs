//! The event queue: what happens next, in the order of virtual time.
//!
//! Simultaneous events fire in the order in which they were scheduled. Heaps hold small keys
//! and events stay in reusable slots, so scheduling does not allocate once the queue has grown.
//! Events cannot be cancelled, so the caller must recognize a stale event when it is due.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The low bits of a key that hold the slot; the sequence number is above them.
const SLOT_BITS: u32 = 24;

/// Events that are scheduled further ahead than this are mostly timeouts.
const SOON_NS: u64 = 25_000_000;

/// An event's time in the upper 64 bits, then its sequence number, then its slot. One comparison of
/// integers therefore orders two events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key(u128);

impl Key {
    fn new(at: u64, order: u64) -> Key {
        Key((u128::from(at) << 64) | u128::from(order))
    }

    fn at(self) -> u64 {
        (self.0 >> 64) as u64
    }

    /// The sequence number and the slot.
    fn order(self) -> u64 {
        self.0 as u64
    }

    fn slot(self) -> usize {
        self.order() as usize % (1 << SLOT_BITS)
    }
}

/// Events ordered by time.
#[derive(Debug)]
pub struct Queue<E> {
    /// The keys of the events that were due within `SOON_NS` when they were scheduled. Timeouts go
    /// to `later`, so that this heap stays shallow. The split affects only the speed.
    soon: BinaryHeap<Reverse<Key>>,
    later: BinaryHeap<Reverse<Key>>,
    slots: Vec<Option<E>>,
    free: Vec<usize>,
    scheduled: u64,
    /// The time of the last event taken: nothing may be scheduled before it.
    now: u64,
}

impl<E> Default for Queue<E> {
    fn default() -> Queue<E> {
        Queue {
            soon: BinaryHeap::new(),
            later: BinaryHeap::new(),
            slots: Vec::new(),
            free: Vec::new(),
            scheduled: 0,
            now: 0,
        }
    }
}

impl<E> Queue<E> {
    /// Schedules an event.
    ///
    /// # Panics
    ///
    /// If `at` is in the past, or the slot or the sequence number does not fit in a `Key`.
    pub fn push(&mut self, at: u64, event: E) {
        assert!(at >= self.now, "an event at {at} is scheduled at {}", self.now);
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[slot] = Some(event);
        assert!(slot < 1 << SLOT_BITS, "more than 16 million events wait");
        self.scheduled += 1;
        assert!(self.scheduled < 1 << (64 - SLOT_BITS), "a run schedules less than 2^40 events");
        let keys = if at - self.now > SOON_NS { &mut self.later } else { &mut self.soon };
        keys.push(Reverse(Key::new(at, (self.scheduled << SLOT_BITS) | slot as u64)));
    }

    /// Takes the next event if it happens at `until` or before, with its time.
    pub fn pop_until(&mut self, until: u64) -> Option<(u64, E)> {
        // The keys are reversed, so the greater one is due earlier. An empty heap's `None` is the
        // least.
        let keys =
            if self.soon.peek() > self.later.peek() { &mut self.soon } else { &mut self.later };
        let Reverse(key) = *keys.peek()?;
        if key.at() > until {
            return None;
        }
        keys.pop();
        self.now = key.at();
        self.free.push(key.slot());
        Some((self.now, self.slots[key.slot()].take().expect("a key's slot is taken")))
    }

    /// Makes the events that satisfy `test` happen at the time `by` at the latest, which must not
    /// be in the past. Ties fire in scheduling order. Scans every event.
    pub fn expedite(&mut self, by: u64, test: impl Fn(&E) -> bool) {
        assert!(by >= self.now, "events are expedited to {by} at {}", self.now);
        let mut keys = Vec::from_iter(self.soon.drain().chain(self.later.drain()));
        for Reverse(key) in &mut keys {
            if key.at() > by && self.slots[key.slot()].as_ref().is_some_and(&test) {
                *key = Key::new(by, key.order());
            }
        }
        // Either heap may hold any key, so the split need not be restored.
        self.later = keys.into();
    }

    /// How many events were ever scheduled.
    pub fn scheduled(&self) -> u64 {
        self.scheduled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_happen_by_time_and_then_in_the_order_they_were_scheduled() {
        let mut queue = Queue::default();
        for (at, name) in [(5, "c"), (3, "a"), (5, "d"), (3, "b"), (u64::MAX, "last")] {
            queue.push(at, name);
        }
        let mut seen = Vec::new();
        while let Some((at, name)) = queue.pop_until(5) {
            seen.push((at, name));
        }
        assert_eq!(seen, [(3, "a"), (3, "b"), (5, "c"), (5, "d")]);
        assert_eq!(queue.pop_until(u64::MAX), Some((u64::MAX, "last")));
    }

    #[test]
    fn an_event_scheduled_long_ahead_precedes_later_ones_at_its_time() {
        let mut queue = Queue::default();
        queue.push(2 * SOON_NS, "timeout");
        queue.push(SOON_NS, "first");
        assert_eq!(queue.pop_until(u64::MAX), Some((SOON_NS, "first")));
        queue.push(2 * SOON_NS, "tie");
        queue.push(2 * SOON_NS - 1, "earlier");
        let seen = std::iter::from_fn(|| Some(queue.pop_until(u64::MAX)?.1));
        assert_eq!(Vec::from_iter(seen), ["earlier", "timeout", "tie"]);
    }

    #[test]
    fn expedited_events_keep_their_order_and_others_their_time() {
        let mut queue = Queue::default();
        for (at, name) in [(9, "late"), (7, "later"), (8, "other"), (2, "early")] {
            queue.push(at, name);
        }
        queue.expedite(5, |name| *name != "other");
        let mut seen = Vec::new();
        while let Some(event) = queue.pop_until(u64::MAX) {
            seen.push(event);
        }
        assert_eq!(seen, [(2, "early"), (5, "late"), (5, "later"), (8, "other")]);
    }

    #[test]
    fn slots_are_used_again() {
        let mut queue = Queue::default();
        for round in 0..1000 {
            queue.push(round, round);
            queue.push(round, round);
            assert_eq!(queue.pop_until(round), Some((round, round)));
            assert_eq!(queue.pop_until(round), Some((round, round)));
        }
        assert_eq!(queue.slots.len(), 2);
        assert_eq!(queue.scheduled(), 2000);
    }
}
