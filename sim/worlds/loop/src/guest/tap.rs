//! Intercepts the traffic between a node and its production transport. It shows that traffic to the
//! observer, applies the faults that depend on a raft message's class, and lets typed messages
//! bypass the encoders.

use detcd::driver::disk::DiskEvent;
use detcd::driver::node::{Context, Transport};
use detcd::id::MemberId;
use detcd::member::io::{Input, Note, Output};
use detcd::message::RaftMessage;
use detcd::proto::raftpb::MessageType;
use detcd::storage::database::{PinId, SnapshotTask};
use detcd::time::Now;
use detcd_wire::{ids, node};
use detsim_hosts::{Frame, Task, host_of};
use detsim_language::fault::{SNAPSHOT_TIMEOUT, Side};
use detsim_record::{OpId, SnapshotTransfer};

use super::super::observer::Probe;
use super::super::{Shared, Wire};
use super::End;
use super::sockets::Sockets;
use super::typed::TypedClients;
use super::workers::Workers;

/// The `Transport` that the node gets for one step, with the parts of the process that it needs.
pub(super) struct Tap<'a> {
    pub world: &'a mut Shared,
    pub wire: &'a mut node::Wire,
    pub sockets: &'a Sockets,
    pub typed: &'a mut TypedClients,
    pub probe: &'a mut Probe,
    pub workers: &'a mut Workers,
    /// The process has ended within the step. The member's further inputs and outputs are not
    /// observed, and its outputs are not sent. Disk events and ticks still reach the transport.
    pub end: Option<End>,
}

impl Tap<'_> {
    /// Sends a raft message, unless a fault drops it. Where possible, the message crosses the link
    /// without being encoded. If it reaches a crash point, the process ends, and the message is
    /// still sent unless the crash comes before it.
    fn send_raft(&mut self, to: MemberId, message: RaftMessage, node: &mut Context<'_>) {
        let index = self.probe.index;
        let kind = message.kind();
        let crash = self.world.count_message(index, kind);
        if crash.is_some() {
            self.end = Some(End::Crash);
        }
        if crash == Some(Side::Before) {
            return;
        }
        let is_dropped = self.world.apply_class_cuts(index, to, kind);
        if is_dropped {
            return;
        }
        let stream = match self.world.options.wire {
            Wire::Messages => self.wire.peers.bypass_to(to, kind, node.now),
            Wire::Bytes => None,
        };
        let kernel = &mut self.world.testbed.kernel;
        let socket = stream.and_then(|number| self.sockets.id(number));
        // Without a stream to bypass or room in its window, the production transport takes over. It
        // encodes the message, and then queues, posts or drops it.
        let Some(socket) = socket.filter(|socket| kernel.poll_writable(*socket)) else {
            let is_posted = kind == MessageType::MsgAppResp && self.wire.peers.posts_to(to, kind);
            self.probe.posted_acknowledgements += u64::from(is_posted);
            return self.wire.send(Output::Send { to, message }, node);
        };
        let bytes = message.wire_bytes() as u32;
        // A faulty link may duplicate or reorder what `send_unordered` sends. Raft tolerates that,
        // except that it relies on etcd's transport to deliver a forwarded proposal at most once.
        if kind == MessageType::MsgProp {
            kernel.send(socket, Frame::Raft(message), bytes);
        } else {
            kernel.send_unordered(socket, message, bytes, Frame::Raft);
        }
    }

    /// The operation behind a request, if one of the run's own clients has sent it.
    fn operation(&self, request: u64) -> Option<OpId> {
        let (connection, stream_id) = ids::split(request);
        match self.world.options.wire {
            // `TypedClients` uses the operation's ID as the request's.
            Wire::Messages => Some(OpId(stream_id)),
            Wire::Bytes => {
                let socket = self.sockets.client(connection)?;
                let operations = &self.world.testbed.connections.operations;
                // An HTTP/1.1 connection has no streams, so its call is stored as stream 0.
                [stream_id, 0].iter().find_map(|stream| operations.get(&(socket, *stream)).copied())
            }
        }
    }
}

impl Transport for Tap<'_> {
    #[inline]
    fn send(&mut self, output: Output, node: &mut Context<'_>) {
        match output {
            _ if self.end.is_some() => {}
            Output::Send { to, message } => self.send_raft(to, message, node),
            Output::Reply { .. }
            | Output::StreamItem { .. }
            | Output::Broadcast(_)
            | Output::StreamEnd { .. }
                if self.world.options.wire == Wire::Messages =>
            {
                self.typed.send(&mut self.world.testbed.kernel, output);
            }
            output => self.wire.send(output, node),
        }
    }

    fn on_disk_event(&mut self, event: DiskEvent, node: &mut Context<'_>) {
        // The message of a `DiskEvent::Send` is always a snapshot for a peer.
        if let DiskEvent::Send { to, message, .. } = &event {
            let index = self.probe.index;
            let kind = message.kind();
            match self.world.count_message(index, kind) {
                Some(Side::Before) => {
                    self.end = Some(End::Crash);
                    return;
                }
                // A transfer takes many steps, so the crash waits for its end in `on_input`.
                Some(Side::Within | Side::After) => {
                    self.world.hosts[index].crashes_after = Some(*to)
                }
                None => {}
            }
            let is_dropped = self.world.apply_class_cuts(index, *to, kind);
            if is_dropped {
                // The sender learns of the loss only when the transfer times out.
                let status = Input::SnapshotStatus { peer: *to, delivered: false };
                let task = Task::Deliver(Box::new(status));
                return self.world.testbed.kernel.schedule(host_of(index), SNAPSHOT_TIMEOUT, task);
            }
            self.world.observer.internals.transfers.push(SnapshotTransfer {
                at: self.world.now(),
                sender: index,
                begins: true,
            });
        }
        self.wire.on_disk_event(event, node);
    }

    fn abort_snapshot(&mut self, pin: PinId, node: &mut Context<'_>) {
        self.wire.abort_snapshot(pin, node);
    }

    #[inline]
    fn tick(&mut self, node: &mut Context<'_>) {
        self.wire.tick(node);
    }

    #[inline]
    fn flush(&mut self, node: &mut Context<'_>) {
        self.wire.flush(node);
    }

    fn shut_down(&mut self) {
        self.wire.shut_down();
        self.typed.shut_down(&mut self.world.testbed.kernel);
        self.world.testbed.kernel.stop_listening(host_of(self.probe.index), super::CLIENT_LISTENER);
    }

    fn clients(&self) -> usize {
        self.wire.clients() + self.typed.connection_count()
    }

    #[inline]
    fn on_input(&mut self, input: &Input, now: Now) {
        if let Input::SnapshotStatus { peer, .. } = input {
            self.world.observer.internals.transfers.push(SnapshotTransfer {
                at: self.world.now(),
                sender: self.probe.index,
                begins: false,
            });
            if self.world.hosts[self.probe.index].crashes_after == Some(*peer) {
                self.end.get_or_insert(End::Crash);
            }
        }
        if self.end.is_none() {
            self.wire.on_input(input, now);
            self.world.testbed.kernel.step(host_of(self.probe.index));
            self.probe.input(self.world, input);
        }
    }

    #[inline]
    fn on_output(&mut self, output: &Output, node: &mut Context<'_>) {
        if self.end.is_some() {
            return;
        }
        self.wire.on_output(output, node);
        self.probe.output(self.world, output, node.member);
        match output {
            Output::Snapshot(SnapshotTask::Purge) => self.workers.files.requested += 1,
            Output::Note(Note::Proposed { request, entry_id }) => {
                if let Some(op) = self.operation(request.0) {
                    self.probe.proposed(self.world, *entry_id, op);
                }
            }
            _ => {}
        }
    }

    #[inline]
    fn on_step(&mut self, spent: u64, node: &mut Context<'_>) {
        if self.end.is_none() {
            let observed =
                self.probe.stepped(self.world, node, spent, |world| self.workers.counts(world));
            if let Err(overrun) = observed {
                self.end = Some(End::Panic(overrun.to_string()));
            }
        }
    }
}
