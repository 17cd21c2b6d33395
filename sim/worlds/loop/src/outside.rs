//! Connects the loop world to another simulator, such as turmoil. That simulator carries the bytes
//! between hosts, and runs the user's programs. Their connections start at the clients' host, so
//! faults of client links affect them too. Their calls are recorded in the history.

use std::collections::BTreeMap;

use bytes::Bytes;
use detsim_client::tap::Taps;
use detsim_hosts::clients::socket_of;
use detsim_hosts::{CLIENTS, Event, client_address};
use detsim_kernel::net::{Cargo, Parcel, SocketId};
use detsim_record::MemberIndex;
use detsim_world::{AppEvent, WorldEvent};

use super::LoopWorld;

/// The connections of programs outside the world.
#[derive(Debug, Default)]
pub(super) struct Outside {
    /// For each connection, the bytes that wait until it is established; `None` afterwards.
    connections: BTreeMap<SocketId, Option<Vec<Bytes>>>,
    /// Decodes the programs' calls for the history.
    taps: Taps<SocketId>,
    /// See `LoopWorld::take_answers`.
    answers: Vec<(SocketId, Option<Bytes>)>,
}

impl Outside {
    /// The socket that an event of the clients' host concerns, if it belongs to an outside program.
    #[inline]
    pub fn socket_of(&self, event: &Event) -> Option<SocketId> {
        socket_of(event).filter(|socket| self.connections.contains_key(socket))
    }
}

/// The calls of a carrier: see [`detsim_kernel::net::Parcel`].
impl LoopWorld {
    /// Takes the segments that the other simulator must carry, oldest first.
    pub fn take_parcels(&mut self) -> Vec<Parcel> {
        self.shared.testbed.kernel.take_parcels()
    }

    /// Delivers a segment that the other simulator has carried.
    pub fn deliver_cargo(&mut self, socket: SocketId, cargo: Cargo) {
        self.shared.testbed.kernel.deliver_cargo(socket, cargo);
    }

    /// Whether either end of a socket's connection is still open.
    pub fn has_connection(&self, socket: SocketId) -> bool {
        self.shared.testbed.kernel.has_connection(socket)
    }
}

/// Socket operations for programs outside the world. They do nothing on a connection that has
/// ended.
impl LoopWorld {
    /// Connects to a member's client port. The program may write at once.
    pub fn dial(&mut self, member: MemberIndex) -> SocketId {
        let kernel = &mut self.shared.testbed.kernel;
        // The token 0 means nothing, because `Outside` finds its connections by their sockets.
        let socket = kernel.connect(CLIENTS, client_address(member), 0);
        // Its bytes have crossed the other network on their way here.
        kernel.bypass_carrier(socket);
        self.outside.connections.insert(socket, Some(Vec::new()));
        self.outside.taps.open(socket, member);
        socket
    }

    /// Sends a program's bytes.
    pub fn write(&mut self, socket: SocketId, bytes: Bytes) {
        let Some(connection) = self.outside.connections.get_mut(&socket) else { return };
        match connection {
            Some(unsent) => unsent.push(bytes),
            None => {
                let events = self.outside.taps.sent(&socket, &bytes);
                self.record(events);
                self.shared.testbed.kernel.write(socket, bytes);
            }
        }
    }

    /// Closes a program's connection.
    pub fn hang_up(&mut self, socket: SocketId) {
        if self.outside.connections.remove(&socket).is_some() {
            let events = self.outside.taps.close(&socket);
            self.record(events);
            self.shared.testbed.kernel.close(socket);
        }
    }

    /// Takes the bytes that have arrived for programs, oldest first. `None` ends a connection.
    pub fn take_answers(&mut self) -> Vec<(SocketId, Option<Bytes>)> {
        std::mem::take(&mut self.outside.answers)
    }

    fn record(&mut self, events: Vec<AppEvent>) {
        let events = events.into_iter().map(|event| WorldEvent::App { host: None, event });
        self.shared.testbed.happened.extend(events);
    }

    /// Handles an event of a program's socket.
    pub(super) fn handle_outside(&mut self, socket: SocketId, event: Event) {
        let connection = self.outside.connections.get_mut(&socket).expect("it is a program's");
        match event {
            // The connection is established. `take` leaves `None`, so `write` now sends at once.
            Event::Writable(_) => {
                for bytes in connection.take().unwrap_or_default() {
                    self.write(socket, bytes);
                }
            }
            Event::Bytes(_, bytes) => {
                self.shared.testbed.kernel.consume(socket, bytes.len() as u64);
                let events = self.outside.taps.received(&socket, &bytes);
                self.record(events);
                self.outside.answers.push((socket, Some(bytes)));
            }
            // The only other event of a dialed connection that carries bytes is its end.
            _ => {
                self.hang_up(socket);
                self.outside.answers.push((socket, None));
            }
        }
    }
}
