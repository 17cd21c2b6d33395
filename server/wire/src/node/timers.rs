//! Per-connection timers.

use std::collections::{BTreeMap, BTreeSet};

use detcd::time::Monotonic;

/// At most one timer per connection. A timer may fire early, if its request has since completed,
/// but never late. Most deadlines therefore need no update here.
#[derive(Debug, Default)]
pub(super) struct Timers {
    times: BTreeSet<(Monotonic, u32)>,
    by_connection: BTreeMap<u32, Monotonic>,
}

impl Timers {
    /// Ensures that a connection's timer fires no later than `at`.
    pub fn set(&mut self, connection: u32, at: Monotonic) {
        let current = self.by_connection.entry(connection).or_insert(Monotonic::NEVER);
        if at < *current {
            self.times.remove(&(*current, connection));
            self.times.insert((at, connection));
            *current = at;
        }
    }

    /// Cancels a connection's timer.
    pub fn unset(&mut self, connection: u32) {
        if let Some(at) = self.by_connection.remove(&connection) {
            self.times.remove(&(at, connection));
        }
    }

    /// When the earliest timer fires.
    pub fn next_at(&self) -> Monotonic {
        self.times.first().map_or(Monotonic::NEVER, |(at, _)| *at)
    }

    /// Removes an expired timer and returns its connection.
    pub fn pop(&mut self, now: Monotonic) -> Option<u32> {
        let &(_, connection) = self.times.first().filter(|(at, _)| *at <= now)?;
        self.unset(connection);
        Some(connection)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_earliest_deadline_of_a_connection_counts() {
        let mut timers = Timers::default();
        let at = Monotonic::from_nanos;
        for (connection, nanos) in [(1, 50), (1, 90), (2, 60), (1, 40), (3, 10)] {
            timers.set(connection, at(nanos));
        }
        timers.unset(3);
        assert_eq!((timers.next_at(), timers.pop(at(39))), (at(40), None));
        assert_eq!(
            [timers.pop(at(70)), timers.pop(at(70)), timers.pop(at(70))],
            [Some(1), Some(2), None]
        );
        assert_eq!(timers.next_at(), Monotonic::NEVER);
    }
}
