//! When a busy member starts its next round of reads. A round requests one read index, and then
//! serves the batch of readers that were waiting when it began (see `reads`).
//!
//! Busy clients send their next read as soon as they are served. A round that started at once would
//! just miss them, so each read would wait for two rounds, each with half of the readers. After a
//! large batch, the next round therefore lingers until most of its clients are back (Iyer and
//! Druschel, "Anticipatory scheduling", 2001).

use std::time::Duration;

use crate::time::Monotonic;

/// No round lingers after a batch with fewer readers than this. This value and the next two are
/// chosen margins, which trade the latency of a single read for throughput.
const BATCH_MIN: usize = 8;
/// The longest time that a round lingers.
const LINGER_MAX: Duration = Duration::from_millis(1);
/// Rounds do not linger for this long after one has lingered in vain. That bounds the cost to
/// clients that wait for a whole burst of reads before they send more.
const BACKOFF: Duration = Duration::from_millis(10);

/// Whether the next round waits for more readers.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::member) enum Linger {
    #[default]
    Idle,
    /// The next round starts when `readers` wait, or at `until`.
    Waiting { readers: usize, until: Monotonic },
    /// The last wait ran out before enough readers came, so no round lingers before `until`.
    BackingOff { until: Monotonic },
}

impl Linger {
    /// A round has served `batch` readers, and `waiting` others need the next one.
    pub(super) fn served(&mut self, batch: usize, waiting: usize, now: Monotonic) {
        let is_backing_off = matches!(*self, Linger::BackingOff { until } if now < until);
        if batch >= BATCH_MIN && !is_backing_off {
            // Wait until three quarters of the served clients are back.
            let readers = waiting + batch * 3 / 4;
            *self = Linger::Waiting { readers, until: now.after(LINGER_MAX) };
        }
    }

    /// Returns true if a round for `waiting` readers must wait for more. Otherwise the wait ends,
    /// and the caller starts the round.
    pub fn try_hold(&mut self, waiting: usize, now: Monotonic) -> bool {
        if let Linger::Waiting { readers, until } = *self {
            if waiting >= readers {
                *self = Linger::Idle;
            } else if now >= until {
                *self = Linger::BackingOff { until: until.after(BACKOFF) };
            }
        }
        self.deadline().is_some()
    }

    /// When a held round starts at the latest.
    pub fn deadline(&self) -> Option<Monotonic> {
        if let Linger::Waiting { until, .. } = *self { Some(until) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_waits_for_most_clients_of_a_large_batch_only() {
        let mut linger = Linger::default();
        let now = Monotonic::ZERO;
        linger.served(7, 3, now);
        assert!(!linger.try_hold(3, now));
        linger.served(8, 3, now);
        assert_eq!([8, 9, 1].map(|waiting| linger.try_hold(waiting, now)), [true, false, false]);
    }

    #[test]
    fn lingering_in_vain_is_not_repeated_at_once() {
        let mut linger = Linger::default();
        let late = Monotonic::ZERO.after(LINGER_MAX);
        linger.served(8, 1, Monotonic::ZERO);
        assert!(!linger.try_hold(1, late));
        for (now, is_held) in [(late, false), (late.after(BACKOFF), true)] {
            linger.served(8, 1, now);
            assert_eq!(linger.try_hold(1, now), is_held);
        }
    }
}
