//! Routes TCP traffic through an external network (a *carrier*), such as turmoil's. After a segment
//! crosses the kernel's link, the caller takes it, sends it over the carrier, and delivers it.
//!
//! Only bytes, FIN and RST use the carrier. Handshakes and window updates do not. Nor do the typed
//! messages of `Kernel::send`, which have no encoding. They could overtake carried bytes, so a
//! connection must not mix the two while a carrier is in use.

use bytes::Bytes;

use super::{Segment, SocketId};
use crate::{HostId, Kernel, Scheduled};

/// The content of a segment that travels over the external network (the carrier).
#[derive(Debug, PartialEq, Eq)]
pub enum Cargo {
    /// Data, which the carrier may split and join.
    Bytes(Bytes),
    /// The sender has closed the connection.
    Fin,
    /// The connection is reset.
    Rst,
}

/// Cargo with its destination. Parcels for one socket must be delivered in order.
#[derive(Debug)]
pub struct Parcel {
    /// The sending and the receiving host, which differ.
    pub link: (HostId, HostId),
    /// The receiving socket.
    pub socket: SocketId,
    /// The content.
    pub cargo: Cargo,
}

/// The calls of a carrier.
impl<M, T> Kernel<M, T> {
    /// Routes the connections between different hosts over the external network from now on,
    /// except those that `Kernel::bypass_carrier` has exempted.
    pub fn use_carrier(&mut self) {
        self.network.parcels.get_or_insert_default();
    }

    /// Takes the parcels that have passed their links so far, oldest first.
    pub fn take_parcels(&mut self) -> Vec<Parcel> {
        self.network.parcels.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Delivers a carried segment now. It is dropped if both ends of its connection are closed.
    pub fn deliver_cargo(&mut self, socket: SocketId, cargo: Cargo) {
        let segment = match cargo {
            Cargo::Bytes(bytes) => Segment::Bytes(bytes),
            Cargo::Fin => Segment::Fin,
            Cargo::Rst => Segment::Rst,
        };
        self.queue.push(self.now, Scheduled::Carried(socket, segment));
    }

    /// Whether either end of a socket's connection is still open.
    pub fn has_connection(&self, socket: SocketId) -> bool {
        self.network.connections.link_to(socket).is_some()
    }

    /// Queues a segment for the carrier and returns `None`. A segment that does not use the carrier
    /// is returned instead.
    #[inline]
    pub(crate) fn hand_to_carrier(
        &mut self,
        socket: SocketId,
        segment: Segment<M>,
    ) -> Option<Segment<M>> {
        let Some(parcels) = &mut self.network.parcels else { return Some(segment) };
        let Some(link) = self.network.connections.carried_link(socket) else {
            return Some(segment);
        };
        let cargo = match segment {
            Segment::Bytes(bytes) => Cargo::Bytes(bytes),
            Segment::Fin => Cargo::Fin,
            Segment::Rst => Cargo::Rst,
            Segment::Ack | Segment::WindowUpdate | Segment::Message(..) => return Some(segment),
        };
        parcels.push(Parcel { link, socket, cargo });
        None
    }
}
