//! Timers of the peer transport: dials, keep-alives and timeouts.

use detcd::report::LogLine;
use detcd::time::Monotonic;

use super::{Connection, DelayedDial, NodeAction, PeerConnections, PeerContext, Role};

/// An idle stream gets this many keep-alives within the reader's timeout, as in etcd.
const KEEP_ALIVES_PER_TIMEOUT: u32 = 3;

impl PeerConnections {
    /// When `tick` is next due, or earlier.
    #[inline]
    pub(in crate::node) fn next_deadline(&self) -> Monotonic {
        let due = self.due.get().unwrap_or_else(|| self.earliest_timer());
        self.due.set(Some(due));
        due
    }

    fn earliest_timer(&self) -> Monotonic {
        let deadline_of = |connection: &Connection| match &connection.role {
            Role::Server { .. } | Role::Closing => Monotonic::NEVER,
            Role::Writer { last_write, .. } => {
                last_write.after(self.read_timeout / KEEP_ALIVES_PER_TIMEOUT)
            }
            Role::Client { deadline, .. } | Role::Idle { deadline, .. } => *deadline,
            Role::Reader { last_read, .. } => last_read.after(self.read_timeout),
        };
        let dials = self.delayed.iter().map(|dial| dial.at);
        let has_peers = self.peers.addresses().next().is_some();
        let probes = has_peers.then(|| self.prober.next_deadline());
        let all = self.connections.values().map(deadline_of).chain(dials).chain(probes);
        all.min().unwrap_or(Monotonic::NEVER)
    }

    /// Runs the timers that are due.
    pub(in crate::node) fn tick(&mut self, context: &mut PeerContext<'_>) {
        let now = context.now.monotonic;
        self.due.set(None);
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
            match &mut connection.role {
                Role::Writer { writer, unsent, last_write, .. }
                    if last_write.after(self.read_timeout / KEEP_ALIVES_PER_TIMEOUT) <= now =>
                {
                    *last_write = now;
                    if unsent.has_capacity(connection.output.len()) {
                        let mut frame = Vec::new();
                        writer.keep_alive(&mut frame);
                        unsent.write(&frame, &mut connection.output);
                        self.touched.insert(*number);
                    }
                }
                Role::Client { deadline, .. } | Role::Idle { deadline, .. } if *deadline <= now => {
                    timed_out.push(*number)
                }
                Role::Reader { last_read, from, .. }
                    if last_read.after(self.read_timeout) <= now =>
                {
                    let line = LogLine::warn("lost TCP streaming connection with remote peer");
                    let line = line.with("remote-peer-id", from);
                    context.actions.push(NodeAction::LogLine(line));
                    timed_out.push(*number);
                }
                _ => {}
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
            if std::mem::replace(&mut connection.is_stalling, waits) && waits {
                stalled.push(*number);
            }
        }
        for number in stalled {
            self.lost(context, number, "i/o timeout");
        }
    }
}
