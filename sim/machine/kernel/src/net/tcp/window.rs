//! How much a sender may have in flight, and how much its process may write ahead of the reader.
//!
//! The congestion window is that of Linux's CUBIC on a path without loss. It doubles in each round
//! trip that uses it, and halves in each retransmission timeout in which nothing is sent
//! (RFC 5681).

use std::collections::VecDeque;

/// Ten segments of Ethernet (RFC 6928).
const INITIAL_BYTES: u64 = 10 * 1_448;
/// The largest send buffer, as in `net.ipv4.tcp_wmem`. It holds all that is in flight.
const FLIGHT_BYTES_MAX: u64 = 4 << 20;
/// The combined size of the send and receive buffers of a new connection. This size and the factors
/// below approximate the measurements in `sim/machine/kernel/tests/linux.rs`.
const BUFFER_BYTES_MIN: u64 = 300 << 10;
/// The combined size of the send and receive buffers after they have grown fully.
const BUFFER_BYTES_MAX: u64 = 2 * FLIGHT_BYTES_MAX;

/// The windows of one direction of a connection.
#[derive(Debug)]
pub(super) struct Window {
    congestion: u64,
    buffers: u64,
    /// When each segment in flight is acknowledged, and its bytes.
    flight: VecDeque<(u64, u64)>,
    flight_bytes: u64,
    /// The limit on the congestion window's growth: a multiple of the most bytes that were in
    /// flight.
    ceiling: u64,
    /// The time of the last `advance`.
    last_active: u64,
}

impl Window {
    pub const fn new() -> Window {
        Window {
            congestion: INITIAL_BYTES,
            buffers: BUFFER_BYTES_MIN,
            flight: VecDeque::new(),
            flight_bytes: 0,
            ceiling: 0,
            last_active: 0,
        }
    }

    /// Processes the acknowledgements up to `now`, and adjusts the congestion window to them and
    /// to a path that holds `path_bytes`. The caller has data to send, so this also ends an idle
    /// period.
    pub fn advance(&mut self, now: u64, timeout_ns: u64, path_bytes: u64) {
        // In slow start, each acknowledged byte widens the window by one byte.
        while let Some((_, bytes)) = self.flight.pop_front_if(|(at, _)| *at <= now) {
            self.flight_bytes -= bytes;
            if self.congestion < self.ceiling {
                self.congestion = self.ceiling.min(self.congestion + bytes);
            }
        }
        let idle_ns = now.saturating_sub(self.last_active);
        self.last_active = now;
        if idle_ns > timeout_ns && self.flight.is_empty() {
            // Halve the window once per timeout. The limit of 32 keeps the shift from overflowing.
            self.congestion >>= (idle_ns / timeout_ns).min(32);
            self.ceiling = 0;
        }
        self.congestion = self.congestion.min(path_bytes).clamp(INITIAL_BYTES, FLIGHT_BYTES_MAX);
    }

    /// How many more bytes may be in flight.
    pub fn room(&self) -> u64 {
        self.congestion.saturating_sub(self.flight_bytes)
    }

    /// Notes that a segment is in flight until the time `acknowledged`.
    pub fn note_sent(&mut self, bytes: u64, acknowledged: u64) {
        self.flight.push_back((acknowledged, bytes));
        self.flight_bytes += bytes;
        // The window may grow to twice what is in flight. Linux remembers for another round trip
        // that the window was full, so a full window may double twice.
        let factor = if self.flight_bytes < self.congestion { 2 } else { 4 };
        self.ceiling = self.ceiling.max(factor * self.flight_bytes);
    }

    /// When the next acknowledgement arrives, if anything is in flight.
    pub fn opens_at(&self) -> Option<u64> {
        self.flight.front().map(|(at, _)| *at)
    }

    pub fn is_at_maximum(&self) -> bool {
        self.congestion == FLIGHT_BYTES_MAX
    }

    /// Moves the acknowledgements of all segments in flight to the time `by` at the latest.
    pub fn expedite(&mut self, by: u64) {
        for (at, _) in &mut self.flight {
            *at = by.min(*at);
        }
    }

    /// Begins slow start anew, as after a retransmission timeout.
    pub fn restart(&mut self) {
        *self = Window { buffers: self.buffers, ..Window::new() };
    }

    /// How many bytes may be written that the other process has not read.
    pub fn buffers(&self) -> u64 {
        self.buffers
    }

    /// Grows the buffers, which Linux keeps ahead of the congestion window as long as the receiver
    /// reads. Each of the two buffers holds two windows. They never shrink.
    pub fn grow_buffers(&mut self) {
        self.buffers = (4 * self.congestion).clamp(self.buffers, BUFFER_BYTES_MAX);
    }
}
