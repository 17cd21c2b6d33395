//! When TCP tries again, and when it gives a connection up. The times are Linux's defaults, as in
//! `tcp(7)`.

use std::time::Duration;

use super::{CloseReason, Segment, SocketId, TcpState};
use crate::{HostId, Kernel, Scheduled, Time};

const SECOND: u64 = 1_000_000_000;
/// `TCP_RTO_MAX`: the longest time between two retransmissions.
const RETRANSMISSION_MAX_NS: u64 = 120 * SECOND;
/// The total time of the retransmissions that `tcp_retries2 = 15` allows.
const RETRIES_NS: u64 = 924_600_000_000;
/// The times at which a SYN is repeated, in seconds since the first SYN, with the
/// `tcp_syn_linear_timeouts` of Linux 6.5. At the last of them, the attempt fails instead.
const SYN_RETRIES: [u64; 11] = [1, 2, 3, 4, 5, 7, 11, 19, 35, 67, 131];

/// The socket options that end a connection whose peer is silent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timeouts {
    /// `SO_KEEPALIVE`.
    pub keep_alive: Option<KeepAlive>,
    /// `TCP_USER_TIMEOUT`: how long a SYN, data or keepalive probes may go unanswered. Linux's
    /// value 0, which selects the defaults, is `None` here.
    pub user: Option<Duration>,
}

/// How an idle connection is probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeepAlive {
    /// `TCP_KEEPIDLE`: the silence before the first probe; more than zero.
    pub idle: Duration,
    /// `TCP_KEEPINTVL`: the time between probes; more than zero.
    pub interval: Duration,
    /// `TCP_KEEPCNT`: the number of unanswered probes that ends a connection without a user
    /// timeout.
    pub count: u32,
}

impl Timeouts {
    /// Keepalive with one time for idleness and between probes, and Linux's nine probes.
    pub const fn probing(interval: Duration) -> Timeouts {
        Timeouts { keep_alive: Some(KeepAlive { idle: interval, interval, count: 9 }), user: None }
    }

    fn user_ns(&self) -> Option<u64> {
        self.user.map(|timeout| timeout.as_nanos() as u64)
    }

    /// When a connection times out if the segment that it sent at the time `sent` is never
    /// acknowledged. `timeout_ns` is the path's retransmission timeout.
    pub(super) fn gives_up_at(&self, sent: u64, timeout_ns: u64) -> u64 {
        // Linux counts from the first retransmission. One timeout passes until the tail loss probe,
        // and another until that retransmission.
        let first = sent + 2 * timeout_ns;
        match self.user_ns() {
            Some(user_ns) => first + user_ns,
            None => next_retransmission(sent, first + RETRIES_NS, timeout_ns),
        }
    }

    /// The time of the next retry or of the final timeout, counted from the first SYN. Returns
    /// `None` if the attempt to connect has timed out.
    pub(super) fn next_syn(&self, elapsed_ns: u64) -> Option<u64> {
        let limit = self.user_ns().unwrap_or(u64::MAX);
        SYN_RETRIES.into_iter().map(|at| limit.min(at * SECOND)).find(|at| *at > elapsed_ns)
    }
}

/// The time of the first retransmission, at or after `now`, of a segment that was sent at the time
/// `sent`. A tail loss probe comes first (RFC 8985), and then the timeout doubles (RFC 6298).
/// `timeout_ns` is the path's retransmission timeout, which must be more than zero.
pub(super) fn next_retransmission(sent: u64, now: u64, timeout_ns: u64) -> u64 {
    let mut at = sent;
    while at < now {
        // Waiting as long as all earlier waits together is what doubles the timeout.
        at += (at - sent).max(timeout_ns).min(RETRANSMISSION_MAX_NS);
    }
    at
}

/// A connection that one end has given up.
#[derive(Clone, Copy, Debug)]
pub struct TimedOut {
    /// The time at which it was given up.
    pub at: Time,
    /// The host that gave up.
    pub host: HostId,
    /// The other host, which is not told.
    pub peer: HostId,
}

/// For how long a socket has not heard from its peer.
#[derive(Debug, Default)]
pub(super) struct Silence {
    /// When the socket last heard from its peer.
    since: u64,
    /// How many probes have not been answered since then.
    probes: u32,
    /// When the last of those probes was sent.
    probed_at: u64,
}

impl Silence {
    /// Starts the silence anew, because the socket has heard from its peer.
    pub fn begin(&mut self, now: u64) {
        self.since = now;
        self.probes = 0;
    }

    fn next_probe(&self, KeepAlive { idle, interval, .. }: KeepAlive) -> u64 {
        match self.probes {
            0 => self.since + idle.as_nanos() as u64,
            _ => self.probed_at + interval.as_nanos() as u64,
        }
    }

    /// Whether the connection is given up in place of its next probe. As in Linux, a user timeout
    /// replaces the count of probes, but applies only once a probe has gone unanswered.
    fn is_too_long(&self, timeouts: &Timeouts, now: u64) -> bool {
        match timeouts.user_ns() {
            Some(user_ns) => self.probes > 0 && self.since + user_ns <= now,
            None => timeouts.keep_alive.is_some_and(|probing| self.probes >= probing.count),
        }
    }
}

impl<M, T> Kernel<M, T> {
    /// Replaces a socket's timeouts. When one expires, its process gets `CloseReason::TimedOut`.
    /// Panics if the process has closed the socket.
    pub fn set_timeouts(&mut self, id: SocketId, timeouts: Timeouts) {
        self.network.connections.expect_open(id)[0].timeouts = timeouts;
        self.arm_timeout(id);
    }

    /// The established connections that have timed out, oldest first.
    pub fn timed_out(&self) -> &[TimedOut] {
        &self.network.timed_out
    }

    /// When a connection is next probed or given up. Returns `None` if it is not established, or if
    /// it is neither stalled nor probed.
    fn next_timeout(&mut self, id: SocketId) -> Option<u64> {
        let [socket, peer] = self.network.connections.pair(id)?;
        if socket.state != TcpState::Established {
            return None;
        }
        let timeout_ns = self.network.links.path(socket.host, peer.host).timeout_ns;
        Some(match socket.stalled_since {
            Some(since) => socket.timeouts.gives_up_at(since, timeout_ns),
            None => socket.silence.next_probe(socket.timeouts.keep_alive?),
        })
    }

    /// Queues an entry for the socket's next timeout, unless an earlier entry exists. Entries
    /// cannot be cancelled, so one that fires too early calls this again.
    pub(super) fn arm_timeout(&mut self, id: SocketId) {
        let Some(at) = self.next_timeout(id).map(|at| at.max(self.now)) else { return };
        let [socket, _] = self.network.connections.expect_open(id);
        if at < socket.armed_at {
            socket.armed_at = at;
            self.queue.push(at, Scheduled::Timeout(id));
        }
    }

    /// Handles `Scheduled::Timeout`: probes the connection or gives it up, unless the entry is
    /// stale.
    pub(crate) fn handle_timeout(&mut self, id: SocketId) {
        let Some([socket, _]) = self.network.connections.pair(id) else { return };
        if socket.armed_at != self.now {
            return;
        }
        // No entry is queued any more, so `arm_timeout` must queue one for any time.
        socket.armed_at = u64::MAX;
        if self.next_timeout(id).is_some_and(|at| at <= self.now) {
            let [socket, peer] = self.network.connections.expect_open(id);
            if socket.stalled_since.is_some()
                || socket.silence.is_too_long(&socket.timeouts, self.now)
            {
                let timed_out = TimedOut { at: Time(self.now), host: socket.host, peer: peer.host };
                self.network.timed_out.push(timed_out);
                return self.abort(id, CloseReason::TimedOut);
            }
            self.probe(id);
        }
        self.arm_timeout(id);
    }

    /// Sends a keepalive probe. If both directions of the link work and the peer's host is on, the
    /// probe is acknowledged at once, or answered with RST if the peer's socket is gone.
    fn probe(&mut self, id: SocketId) {
        let [socket, peer] = self.network.connections.expect_open(id);
        let is_cut = |from, to| self.network.links.get(from, to).is_cut;
        if is_cut(socket.host, peer.host)
            || is_cut(peer.host, socket.host)
            || !self.hosts[peer.host.0].is_powered
        {
            socket.silence.probes += 1;
            socket.silence.probed_at = self.now;
            return;
        }
        socket.silence.begin(self.now);
        if peer.state != TcpState::Established {
            self.send_reset(id.peer());
        }
    }

    /// Sends RST on behalf of a socket that is gone. Its stalled segments are dropped, unless the
    /// link is still partitioned.
    pub(super) fn send_reset(&mut self, id: SocketId) {
        let [socket, peer] = self.network.connections.pair(id).expect("one end is open");
        if socket.stalled_since.is_some() && !self.network.links.get(socket.host, peer.host).is_cut
        {
            socket.discard();
        }
        self.transmit(id, Segment::Rst);
    }
}
