//! Timers of the peer transport: dials, keep-alives and timeouts.

use std::time::Duration;

use detcd::time::Monotonic;

use super::{DelayedDial, PeerConnections, PeerContext, Role};

/// An idle stream gets this many keep-alives within the reader's timeout, as in etcd.
const KEEP_ALIVES_PER_TIMEOUT: u32 = 3;

impl Role {
    /// When the connection needs a keep-alive or times out.
    fn deadline(&self, read_timeout: Duration) -> Monotonic {
        match self {
            Role::Server { .. } | Role::Closing => Monotonic::NEVER,
            Role::Writer { last_write, .. } => {
                last_write.after(read_timeout / KEEP_ALIVES_PER_TIMEOUT)
            }
            Role::Client { deadline, .. } | Role::Idle { deadline, .. } => *deadline,
            Role::Reader { last_read, .. } => last_read.after(read_timeout),
        }
    }
}

impl PeerConnections {
    /// When `tick` is next due, or earlier.
    #[inline]
    pub(in crate::node) fn next_deadline(&self) -> Monotonic {
        let due = self.cached_deadline.get().unwrap_or_else(|| self.earliest_timer());
        self.cached_deadline.set(Some(due));
        due
    }

    fn earliest_timer(&self) -> Monotonic {
        let dials = self.delayed.iter().map(|dial| dial.at);
        let has_peers = self.peers.addresses().next().is_some();
        let probes = has_peers.then(|| self.prober.next_deadline());
        let connections =
            self.connections.values().map(|connection| connection.role.deadline(self.read_timeout));
        connections.chain(dials).chain(probes).min().unwrap_or(Monotonic::NEVER)
    }

    /// Runs the timers that are due.
    pub(in crate::node) fn tick(&mut self, context: &mut PeerContext<'_>) {
        let now = context.now.monotonic;
        self.cached_deadline.set(None);
        if self.earliest_timer() > now {
            return;
        }
        self.probe(context);
        let due = Vec::from_iter(self.delayed.extract_if(.., |dial| dial.at <= now));
        for DelayedDial { attempt, url, .. } in due {
            if self.peers.is_dialing(&attempt) {
                self.dial(context, attempt, &url);
            }
        }
        let mut timed_out = Vec::new();
        for (number, connection) in &mut self.connections {
            if connection.role.deadline(self.read_timeout) > now {
                continue;
            }
            let Role::Writer { writer, unsent, last_write, .. } = &mut connection.role else {
                timed_out.push(*number);
                continue;
            };
            // The timer restarts even if the queue is full, or it would stay due. The queued
            // messages then serve as the keep-alive.
            *last_write = now;
            if unsent.has_capacity(connection.output.len()) {
                let mut frame = Vec::new();
                writer.keep_alive(&mut frame);
                unsent.write(&frame, &mut connection.output);
                self.touched.insert(*number);
            }
        }
        for number in timed_out {
            self.lost(context, number, "context deadline exceeded");
        }
    }

    /// Closes accepted connections that have waited on the peer without progress since the last
    /// call: idle connections, interrupted snapshots and unread streams.
    pub(in crate::node) fn close_stalled(&mut self, context: &mut PeerContext<'_>) {
        let mut stalled = Vec::new();
        for (number, connection) in &mut self.connections {
            let waits = match connection.role {
                Role::Server { is_busy, .. } => !is_busy,
                Role::Closing => true,
                Role::Writer { .. } => !connection.output.is_empty(),
                _ => false,
            };
            if waits && connection.is_stalling {
                stalled.push(*number);
            }
            connection.is_stalling = waits;
        }
        for number in stalled {
            self.lost(context, number, "i/o timeout");
        }
    }
}
