//! The event queue: what happens next, in the order of virtual time.
//!
//! Simultaneous events fire in the order in which they were scheduled. Heaps hold small keys
//! and events stay in reusable slots, so scheduling does not allocate once the queue has grown.
//! Events cannot be canceled: one that may become stale carries a generation number.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The low bits of a key that hold the slot; the sequence number is above them.
const SLOT_BITS: u32 = 24;

/// Events that are scheduled further ahead than this are mostly timeouts.
const SOON_NS: u64 = 25_000_000;

/// Events ordered by time.
#[derive(Debug)]
pub struct Queue<E> {
    /// Two heaps of keys. A key has the event's time in its upper 64 bits, then the sequence
    /// number, then the slot. The first heap has the events that are due within `SOON_NS`. Timeouts
    /// go to the second, so that the first stays shallow.
    keys: [BinaryHeap<Reverse<u128>>; 2],
    slots: Vec<Option<E>>,
    free: Vec<u32>,
    scheduled: u64,
    /// The time of the last event taken: nothing may be scheduled before it.
    now: u64,
}

impl<E> Default for Queue<E> {
    fn default() -> Queue<E> {
        Queue {
            keys: Default::default(),
            slots: Vec::new(),
            free: Vec::new(),
            scheduled: 0,
            now: 0,
        }
    }
}

impl<E> Queue<E> {
    /// Schedules an event. `at` must not be in the past.
    pub fn push(&mut self, at: u64, event: E) {
        assert!(at >= self.now, "an event at {at} is scheduled at {}", self.now);
        let slot = match self.free.pop() {
            Some(slot) => {
                self.slots[slot as usize] = Some(event);
                slot
            }
            None => {
                self.slots.push(Some(event));
                u32::try_from(self.slots.len() - 1).expect("fewer slots than 2^24")
            }
        };
        assert!(slot < 1 << SLOT_BITS, "more than 16 million events wait");
        self.scheduled += 1;
        assert!(self.scheduled < 1 << (64 - SLOT_BITS), "a run schedules less than 2^40 events");
        let order = (self.scheduled << SLOT_BITS) | u64::from(slot);
        let keys = &mut self.keys[usize::from(at - self.now > SOON_NS)];
        keys.push(Reverse((u128::from(at) << 64) | u128::from(order)));
    }

    /// Takes the next event if it happens at `until` or before, with its time.
    pub fn pop_until(&mut self, until: u64) -> Option<(u64, E)> {
        let [soon, later] = &mut self.keys;
        // The keys are reversed, so the greater one is due earlier. An empty heap's `None` is the
        // least.
        let keys = if soon.peek() > later.peek() { soon } else { later };
        let Reverse(key) = *keys.peek()?;
        let at = (key >> 64) as u64;
        if at > until {
            return None;
        }
        keys.pop();
        self.now = at;
        let slot = (key as u64 & ((1 << SLOT_BITS) - 1)) as u32;
        let event = self.slots[slot as usize].take().expect("a key's slot is taken");
        self.free.push(slot);
        Some((at, event))
    }

    /// Moves the events that satisfy `test` up to `by` if they are later. Ties fire in scheduling
    /// order. Scans every event.
    pub fn expedite(&mut self, by: u64, test: impl Fn(&E) -> bool) {
        assert!(by >= self.now, "events are expedited to {by} at {}", self.now);
        let slots = &self.slots;
        let hastened = self.keys.iter_mut().flat_map(BinaryHeap::drain).map(|Reverse(key)| {
            let slot = (key as u64 & ((1 << SLOT_BITS) - 1)) as usize;
            let is_late = (key >> 64) as u64 > by;
            if is_late && slots[slot].as_ref().is_some_and(&test) {
                Reverse((u128::from(by) << 64) | u128::from(key as u64))
            } else {
                Reverse(key)
            }
        });
        // Either heap may hold any key. The split affects only the speed.
        self.keys[1] = hastened.collect::<Vec<_>>().into();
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
