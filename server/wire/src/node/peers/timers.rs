//! Timers of the peer transport: dials, keep-alives and timeouts.

use detcd::driver::peers::{Attempt, KEEP_ALIVE_NS, READ_TIMEOUT_NS};
use detcd::report::{Level, LogLine};

use super::{Connection, NodeAction, PeerConnections, PeerContext, Role};

impl PeerConnections {
    /// When `tick` is next due, or earlier.
    #[inline]
    pub(in crate::node) fn next_deadline_ns(&self) -> u64 {
        let due_ns = self.due_ns.get().unwrap_or_else(|| self.earliest_timer_ns());
        self.due_ns.set(Some(due_ns));
        due_ns
    }

    fn earliest_timer_ns(&self) -> u64 {
        let of = |connection: &Connection| match &connection.role {
            Role::Server { .. } | Role::Closing => u64::MAX,
            Role::Writer { last_write_ns, .. } => last_write_ns + KEEP_ALIVE_NS,
            Role::Client { limit_ns, .. } | Role::Idle { limit_ns, .. } => *limit_ns,
            Role::Reader { last_read_ns, .. } => last_read_ns + READ_TIMEOUT_NS,
        };
        let dials = self.delayed.iter().map(|(at, ..)| *at);
        let has_peers = self.peers.addresses().next().is_some();
        let probes = has_peers.then(|| self.prober.next_deadline_ns());
        let all = self.connections.values().map(of).chain(dials).chain(probes);
        all.min().unwrap_or(u64::MAX)
    }

    /// Runs the timers that are due.
    pub(in crate::node) fn tick(&mut self, context: &mut PeerContext<'_>) {
        let now_ns = context.now_ns();
        self.due_ns.set(None);
        if self.earliest_timer_ns() > now_ns {
            return;
        }
        self.probe(context);
        let is_due = |(at, ..): &(u64, Attempt, String)| *at <= now_ns;
        let (due, delayed): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.delayed).into_iter().partition(is_due);
        self.delayed = delayed;
        for (_, attempt, url) in due {
            if self.peers.is_dialing(&attempt) {
                self.dial(context, attempt, &url);
            }
        }
        let mut silent = Vec::new();
        for (number, connection) in &mut self.connections {
            match &mut connection.role {
                Role::Writer { writer, unsent, last_write_ns, .. }
                    if *last_write_ns + KEEP_ALIVE_NS <= now_ns =>
                {
                    *last_write_ns = now_ns;
                    if unsent.has_room(connection.output.len()) {
                        let mut frame = Vec::new();
                        writer.keep_alive(&mut frame);
                        unsent.write(&frame, &mut connection.output);
                        self.touched.insert(*number);
                    }
                }
                Role::Client { limit_ns, .. } | Role::Idle { limit_ns, .. }
                    if *limit_ns <= now_ns =>
                {
                    silent.push(*number)
                }
                Role::Reader { last_read_ns, from, .. }
                    if *last_read_ns + READ_TIMEOUT_NS <= now_ns =>
                {
                    let text = "lost TCP streaming connection with remote peer";
                    let line = LogLine::new(Level::Warn, text);
                    let line = line.with("remote-peer-id", from.to_string());
                    context.actions.push(NodeAction::LogLine(line));
                    silent.push(*number);
                }
                _ => {}
            }
        }
        for number in silent {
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
