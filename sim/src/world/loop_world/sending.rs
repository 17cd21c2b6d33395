//! Sending: packets over links, and what connects members. Which way a raft message takes is the
//! driver's business (`detcd::driver::peers`).
//!
//! Messages of one stream arrive in order, unless the link's quality lets them be overtaken. What
//! cannot be delivered is reported to the sender as unreachable.

use detcd::driver::disk::SentDatabase;
use detcd::driver::peers::{PeerAction, Peers};
use detcd::id::MemberId;
use detcd::member::io::{DialRefusal, Input};
use detcd::message::RaftMessage;
use detcd::proto::raftpb::MessageType;
use detcd::storage::database::PinId;

use super::LoopWorld;
use super::calls::Bounce;
use super::connection::ConnRef;
use super::network::{self, Held, LinkOutcome};
use super::packet::{CarriedDatabase, Event, Packet, ProcessRef, Purpose};
use crate::fault::End;

/// A snapshot that may be sent.
#[derive(Debug)]
pub struct SnapshotPost {
    /// To whom.
    pub to: MemberId,
    /// Raft's message.
    pub message: RaftMessage,
    /// The state that it speaks of.
    pub database: SentDatabase,
}

impl LoopWorld {
    /// Sends a packet over a link. Packets of one flow carry the flow's last arrival as
    /// `not_before` and learn when they arrive; `None` when that is unknown.
    pub(super) fn transmit(
        &mut self,
        from: End,
        to: End,
        bytes: u64,
        not_before: u64,
        packet: Packet,
    ) -> Option<u64> {
        let leaves = self.leaves(from);
        let class = match &packet {
            Packet::Post(post) => network::class_of(post.message.kind()),
            _ => None,
        };
        match self.network.passage((from, to), leaves, bytes, class, false) {
            LinkOutcome::Arrives { at, .. } => {
                let at = at.max(not_before);
                self.queue.push(at, Event::Arrives { from, to, packet });
                Some(at)
            }
            LinkOutcome::Waits if self.network.can_hold(from, to) => {
                self.network.hold(from, to, Held { sent: leaves, packet });
                None
            }
            LinkOutcome::Vanishes => None,
            LinkOutcome::Waits | LinkOutcome::Resets => {
                self.bounce(to, from, packet, Bounce::Reset);
                None
            }
        }
    }

    /// Does what becomes of a change in what connects a process to its peers.
    pub(super) fn peers(
        &mut self,
        at: ProcessRef,
        change: impl FnOnce(&mut Peers<ConnRef>, &mut Vec<PeerAction<ConnRef>>),
    ) {
        let mut actions = std::mem::take(&mut self.peer_actions);
        change(&mut self.process(at.place).peers, &mut actions);
        for action in actions.drain(..) {
            match action {
                PeerAction::Dial { attempt, url, pause } => {
                    let purpose = Purpose::Dial(attempt);
                    if pause.is_zero() {
                        self.begin_connect(at, url, purpose);
                    } else {
                        let started = self.now + pause.as_nanos() as u64;
                        let event = Event::Connect { from: at, url, started, purpose };
                        self.queue.push(started, event);
                    }
                }
                PeerAction::Post { number, url, message, database } => {
                    let read = &mut self.process(at.place).read;
                    let database =
                        database.map(|SentDatabase { pin, size_bytes }| CarriedDatabase {
                            pieces: read.remove(&pin).unwrap_or_default(),
                            size_bytes,
                        });
                    self.begin_connect(at, url, Purpose::Post { number, message, database });
                }
                PeerAction::Write { to, stream, message } => self.send_on(at, to, stream, message),
                PeerAction::Close(stream) => self.close_from(at, stream),
                PeerAction::Tell(input) => self.deliver_peer_input(at, input),
                PeerAction::LogLine(line) => self.hosts[at.place].log(self.now, line),
            }
        }
        self.peer_actions = actions;
    }

    /// A raft message leaves a member.
    pub(super) fn send(&mut self, place: usize, to: MemberId, message: RaftMessage) {
        let Some(sender) = self.hosts[place].process_ref(place) else { return };
        self.peers(sender, |peers, out| peers.send(to, message, out));
    }

    /// A snapshot leaves a member, whose database was read; the sender is to be killed once it has
    /// arrived if that `fires_trap`.
    pub(super) fn send_snapshot(&mut self, place: usize, post: SnapshotPost, fires_trap: bool) {
        let Some(sender) = self.hosts[place].process_ref(place) else { return };
        let SnapshotPost { to, message, database } = post;
        let mut is_begun = false;
        self.peers(sender, |peers, out| {
            is_begun = peers.send_snapshot(to, message, database, out).is_some();
        });
        if fires_trap && is_begun {
            self.process(place).fires_trap = Some(to);
        }
    }

    /// Nobody needs a snapshot any more: its transfer ends.
    pub(super) fn give_up_snapshot(&mut self, place: usize, unpinned: PinId) {
        let process = self.process(place);
        process.peers.give_up_snapshot(unpinned);
        process.leaving.remove(&unpinned);
        process.read.remove(&unpinned);
    }

    /// Whether a POST has not ended for its sender.
    pub(super) fn is_posting(&mut self, sender: ProcessRef, number: u64) -> bool {
        self.runs(sender) && self.process(sender.place).peers.is_posting(number)
    }

    fn send_on(&mut self, sender: ProcessRef, to: MemberId, name: ConnRef, message: RaftMessage) {
        // A dead connection that its writer does not know to be dead: the message is lost.
        let Some(conn) = self.connections.get(name) else { return };
        let ends = (End::Member(sender.place), End::Member(conn.dialer.place));
        let not_before = conn.last_arrival;
        let class = network::class_of(message.kind());
        let bytes = message.wire_bytes() as u64;
        let leaves = self.leaves(ends.0);
        // A forwarded proposal that arrived twice would take effect twice: that it does not is what
        // etcd's transport owes to raft.
        let may_repeat = message.kind() != MessageType::MsgProp;
        match self.network.passage(ends, leaves, bytes, class, may_repeat) {
            LinkOutcome::Arrives { at, again, overtakes } => {
                let at = if overtakes { at } else { at.max(not_before) };
                if let Some(conn) = self.connections.get_mut(name)
                    && !overtakes
                {
                    conn.last_arrival = at;
                }
                let arrives = |message| Event::Arrives {
                    from: ends.0,
                    to: ends.1,
                    packet: Packet::Raft { conn: name, message },
                };
                if let Some(again) = again {
                    self.queue.push(again.max(not_before), arrives(message.clone()));
                }
                self.queue.push(at, arrives(message));
            }
            LinkOutcome::Vanishes => {}
            LinkOutcome::Waits if self.network.can_hold(ends.0, ends.1) => {
                let packet = Packet::Raft { conn: name, message };
                self.network.hold(ends.0, ends.1, Held { sent: leaves, packet });
            }
            LinkOutcome::Waits => self.peers(sender, |peers, out| peers.lost(to, true, out)),
            LinkOutcome::Resets => self.break_stream(name),
        }
    }

    /// A POST ended.
    pub(super) fn post_answered(
        &mut self,
        sender: ProcessRef,
        number: u64,
        result: Result<(), Option<DialRefusal>>,
    ) {
        if self.runs(sender) {
            self.peers(sender, |peers, out| {
                peers.posted(number, result, out);
            });
        }
    }

    /// A member hears something of its peers. Its process is killed if it waits for that.
    pub(super) fn deliver_peer_input(&mut self, at: ProcessRef, input: Box<Input>) {
        let snapshot_for = match &*input {
            Input::SnapshotStatus { peer, .. } => Some(*peer),
            _ => None,
        };
        self.queue.push(self.now, Event::Tell(at, input));
        let fires_trap = &mut self.process(at.place).fires_trap;
        if snapshot_for.is_some() && *fires_trap == snapshot_for {
            *fires_trap = None;
            self.queue.push(self.now, Event::Trapped(at));
        }
    }

    /// A message arrives on a stream.
    pub(super) fn raft_arrived(&mut self, place: usize, name: ConnRef, message: RaftMessage) {
        let Some(conn) = self.connections.get(name) else { return };
        let from = conn.server_id;
        self.step(place, Input::Raft { from, message });
    }

    /// A link carries messages again: what waited is sent again, each flow in its order.
    pub(super) fn flush(&mut self, from: End, to: End) {
        let held = self.network.take_held(from, to);
        let is_raft = |held: &&Held| matches!(held.packet, Packet::Raft { .. });
        let first_raft = held.iter().find(is_raft).map(|held| held.sent);
        for Held { sent, packet, .. } in held {
            // Messages of streams stand behind the first one that was not acknowledged.
            let sent = match &packet {
                Packet::Raft { .. } => first_raft.expect("this is one"),
                _ => sent,
            };
            let again = network::retransmission(sent, self.now);
            let mut at = again + self.network.latency(from, to);
            let floor = match &packet {
                Packet::Raft { conn, .. } => {
                    self.connections.get_mut(*conn).map(|conn| &mut conn.last_arrival)
                }
                Packet::Segment(name, _) => {
                    self.tcp.end(*name).map(|socket| &mut socket.last_arrival)
                }
                Packet::Bytes(number, _) | Packet::Closed(number) => {
                    self.sockets.floor(*number, to)
                }
                other => other.op().and_then(|op| self.clients.floor(op, to)),
            };
            if let Some(floor) = floor {
                at = at.max(*floor);
                *floor = at;
            }
            self.queue.push(at, Event::Arrives { from, to, packet });
        }
    }
}
