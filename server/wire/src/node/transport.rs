//! The node's production `Transport`: all client and peer connections, with metrics and tracing.

use detcd::config::{CompatVersion, Config};
use detcd::driver::disk::DiskEvent;
use detcd::driver::node::{Context, NodeAction, Transport};
use detcd::member::io::{Input, Note, Output};
use detcd::storage::database::PinId;
use detcd::time::{Monotonic, Now};

use super::clients::Clients;
use super::metrics::Metrics;
use super::peers::{PeerConnections, PeerContext};
use super::slow::SlowLog;
use super::traces::Traces;
use crate::grpc::{Broadcasts, Health};
use crate::ids;

/// All connections of a node.
pub struct Wire {
    pub(super) clients: Clients,
    /// The peer connections.
    pub peers: PeerConnections,
    pub(super) metrics: Metrics,
    pub(super) slow: SlowLog,
    pub(super) traces: Option<Traces>,
    /// When to next check for stalled peer connections. Checks are one write timeout apart, so a
    /// connection is closed after it has stalled for one to two timeouts.
    stall_check_at: Monotonic,
    /// Events that are still to be encoded, once for all their watchers. Empty between steps.
    broadcasts: Broadcasts,
    compat: CompatVersion,
}

impl Wire {
    pub(super) fn new(config: &Config) -> Wire {
        Wire {
            clients: Clients::new(config),
            peers: PeerConnections::new(config),
            metrics: Metrics::new(config),
            slow: SlowLog::new(config),
            traces: Traces::of(config),
            stall_check_at: Monotonic::ZERO,
            broadcasts: Broadcasts::default(),
            compat: config.compat,
        }
    }

    /// When `tick` is due. Log lines and traces have no timer of their own: they wait for the
    /// node's next step.
    pub(super) fn next_deadline(&self) -> Monotonic {
        let connections = self.peers.next_deadline().min(self.clients.next_deadline());
        connections.min(self.stall_check_at)
    }

    /// Calls the peer transport.
    pub(super) fn with_peers(
        &mut self,
        node: &mut Context<'_>,
        act: impl FnOnce(&mut PeerConnections, &mut PeerContext<'_>),
    ) {
        let Context { member, now, queues } = node;
        let disk = &mut queues.disk;
        let inputs = &mut queues.peer_inputs;
        let actions = &mut queues.actions;
        let peer_header = &|to| member.peer_header(to);
        act(&mut self.peers, &mut PeerContext { peer_header, now: *now, disk, inputs, actions });
    }

    /// Sends the collected events. Call it before any other output on a stream, to keep the order.
    fn flush_broadcasts(&mut self, node: &mut Context<'_>) {
        if !self.broadcasts.is_empty() {
            self.clients.broadcast(&mut self.broadcasts, &mut node.queues.inputs);
        }
    }
}

impl Transport for Wire {
    fn send(&mut self, output: Output, node: &mut Context<'_>) {
        match output {
            Output::Reply { id, result } => {
                self.clients.reply(id, *result, &mut node.queues.inputs);
            }
            Output::Broadcast(broadcast) => {
                if !self.broadcasts.accepts(&broadcast) {
                    self.flush_broadcasts(node);
                }
                self.broadcasts.push(*broadcast);
            }
            Output::StreamItem { id, item, bytes } => {
                self.flush_broadcasts(node);
                if let Some(client) = self.clients.touch_client_of(id.0) {
                    client.item(id, *item, bytes, &mut node.queues.inputs);
                }
            }
            Output::StreamEnd { id, result } => {
                self.flush_broadcasts(node);
                if let Some(client) = self.clients.touch_client_of(id.0) {
                    client.stream_end(id, &result);
                }
            }
            // A client's request for `/version` is served as a peer call too.
            Output::PeerAnswer { id, result } if ids::is_of_client(id.0) => {
                if let Some(client) = self.clients.touch_client_of(id.0) {
                    client.peer_answer(id, &result);
                }
            }
            Output::PeerAnswer { id, result } => self.peers.peer_answer(id, &result, self.compat),
            output => self.with_peers(node, |peers, context| peers.perform_output(context, output)),
        }
    }

    fn on_disk_event(&mut self, event: DiskEvent, node: &mut Context<'_>) {
        self.with_peers(node, |peers, context| peers.on_disk_event(context, event));
    }

    fn abort_snapshot(&mut self, pin: PinId, node: &mut Context<'_>) {
        self.with_peers(node, |peers, context| peers.abort_snapshot(context, pin));
    }

    fn tick(&mut self, node: &mut Context<'_>) {
        let now = node.now.monotonic;
        if self.stall_check_at <= now {
            self.stall_check_at = now.after(self.peers.write_timeout);
            self.with_peers(node, PeerConnections::close_stalled);
        }
        self.clients.begin_step();
        if self.clients.next_deadline() <= now {
            self.clients.tick(now, &mut node.queues.inputs);
        }
        if self.peers.next_deadline() <= now {
            self.with_peers(node, PeerConnections::tick);
        }
        for call in self.clients.slow.drain(..) {
            self.slow.log_call(call, node.now);
        }
        let lines = self.slow.lines.drain(..).chain(self.metrics.warnings.drain(..));
        node.queues.actions.extend(lines.map(NodeAction::LogLine));
        let Some(traces) = &mut self.traces else { return self.clients.traced.clear() };
        for call in self.clients.traced.drain(..) {
            traces.add(call);
        }
        node.queues.actions.extend(traces.take_due(node.now).map(NodeAction::Trace));
    }

    fn flush(&mut self, node: &mut Context<'_>) {
        let is_serving = node.member.is_grpc_serving();
        self.clients.set_health(if is_serving { Health::Serving } else { Health::NotServing });
        self.flush_broadcasts(node);
    }

    fn shut_down(&mut self) {
        self.clients.shut_down();
    }

    fn clients(&self) -> usize {
        self.clients.count()
    }

    fn on_input(&mut self, input: &Input, now: Now) {
        self.metrics.on_input(input, now.monotonic);
        if let Input::WorkDone(done) = input {
            self.slow.work_done(done.id, now.monotonic);
        }
    }

    fn on_output(&mut self, output: &Output, node: &mut Context<'_>) {
        self.metrics.on_output(output, node.now);
        match output {
            Output::Note(Note::Role { leader, .. }) => self.metrics.set_leader(leader.0),
            Output::Work(work) => self.slow.work_began(work, node.now.monotonic),
            _ => {}
        }
    }
}
