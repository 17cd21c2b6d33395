//! A queue in which clients' connections take turns, so that one cannot keep the others waiting.
//!
//! This is start-time fair queueing (Goyal, Vin and Cheng, SIGCOMM 1996). Each item has a weight,
//! and all connections with waiting items are served equal weights. The item of a connection that
//! was idle is due at once, so it does not wait behind the backlog of another.

use std::collections::BTreeMap;

/// Items of several connections, each with a weight.
#[derive(Debug)]
pub struct Turns<T> {
    /// The items, ordered by the virtual time at which they are due, and then by arrival.
    waiting: BTreeMap<(u64, u64), T>,
    /// The virtual time at which each connection's last item ends. A time that has passed has no
    /// effect, and is removed lazily.
    ends: BTreeMap<Option<u32>, u64>,
    /// The virtual time: the time at which the last item taken was due.
    now: u64,
    arrivals: u64,
}

impl<T> Default for Turns<T> {
    fn default() -> Turns<T> {
        Turns { waiting: BTreeMap::new(), ends: BTreeMap::new(), now: 0, arrivals: 0 }
    }
}

impl<T> Turns<T> {
    /// Adds an item for a connection, or for the member itself if `connection` is `None`. A weight
    /// of 0 counts as 1, so that every item moves its connection's next turn back.
    pub fn push(&mut self, connection: Option<u32>, weight: u64, item: T) {
        let end = self.ends.entry(connection).or_default();
        let due = self.now.max(*end);
        *end = due + weight.max(1);
        self.arrivals += 1;
        self.waiting.insert((due, self.arrivals), item);
    }

    /// Takes the item whose turn it is.
    pub fn pop(&mut self) -> Option<T> {
        let ((due, _), item) = self.waiting.pop_first()?;
        self.now = due;
        // Forget connections whose last turn has ended, so that closed ones do not accumulate.
        // The scan runs only once most connections have no item, because it visits them all.
        if self.waiting.is_empty() {
            self.ends.clear();
        } else if self.ends.len() > 2 * self.waiting.len() {
            self.ends.retain(|_, end| *end > due);
        }
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_does_not_wait_behind_the_backlog_of_another() {
        let mut turns = Turns::default();
        (0..50).for_each(|_| turns.push(Some(1), 100, 'a'));
        assert_eq!(turns.pop(), Some('a'));
        turns.push(Some(2), 1, 'b');
        assert_eq!(turns.pop(), Some('b'));
    }

    #[test]
    fn busy_connections_get_equal_weight_and_keep_their_own_order() {
        let mut turns = Turns::default();
        (0..3).for_each(|item| turns.push(Some(1), 30, item));
        (10..16).for_each(|item| turns.push(Some(2), 10, item));
        let order: Vec<i32> = std::iter::from_fn(|| turns.pop()).collect();
        assert_eq!(order, [0, 10, 11, 12, 1, 13, 14, 15, 2]);
        assert!(turns.ends.is_empty());
    }
}
