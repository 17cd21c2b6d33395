//! Carries the connections between the cluster's hosts over the other simulator's TCP. Each
//! direction of a connection has a *pipe*, which is opened for its first bytes.

use std::collections::BTreeMap;

use bytes::Bytes;
use detsim::loop_world::LoopWorld;
use detsim_kernel::net::{Cargo, Parcel, SocketId};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::relay::Dial;

/// One direction of a connection.
#[derive(Debug)]
struct Pipe {
    /// The receiving socket.
    socket: SocketId,
    /// The queue of bytes for the pipe; `None` once the connection has ended.
    sender: Option<UnboundedSender<Bytes>>,
    /// The FIN or RST that ended the connection, and any later segments. They wait here so that
    /// they do not overtake the bytes in the pipe.
    rest: Vec<Cargo>,
}

/// A host of the cluster in the other simulator.
#[derive(Debug)]
struct Host {
    name: String,
    /// The queue of dial requests for the host's relay task.
    dials: UnboundedSender<Dial>,
}

/// The pipes between all hosts of the cluster.
#[derive(Debug, Default)]
pub struct Pipes {
    /// The hosts, by `HostId`.
    hosts: Vec<Host>,
    /// The open pipes, by number.
    open: BTreeMap<u64, Pipe>,
    /// The number of the pipe that leads to each socket.
    numbers: BTreeMap<SocketId, u64>,
    /// How many pipes were ever opened. The count numbers the next pipe.
    opened: u64,
}

impl Pipes {
    /// Adds the kernel's next host. Returns the queue of dial requests for its relay task.
    pub fn add_host(&mut self, name: &str) -> UnboundedReceiver<Dial> {
        let (sender, dials) = unbounded_channel();
        self.hosts.push(Host { name: name.to_owned(), dials: sender });
        dials
    }

    /// Moves the segments that have crossed the loop world's links into their pipes.
    pub fn send(&mut self, world: &mut LoopWorld) {
        for parcel in world.take_parcels() {
            let number = match (self.numbers.get(&parcel.socket), &parcel.cargo) {
                (Some(number), _) => *number,
                (None, Cargo::Bytes(_)) => self.dial(world, &parcel),
                // Without a pipe, no bytes are in flight that this segment could overtake.
                (None, _) => {
                    world.deliver_cargo(parcel.socket, parcel.cargo);
                    continue;
                }
            };
            let pipe = self.open.get_mut(&number).expect("both maps have the same pipes");
            match (&pipe.sender, parcel.cargo) {
                // If the send fails, the relay task has already reported the pipe as broken.
                (Some(sender), Cargo::Bytes(bytes)) => drop(sender.send(bytes)),
                (_, cargo) => {
                    pipe.sender = None;
                    pipe.rest.push(cargo);
                }
            }
        }
    }

    /// Opens a pipe for a parcel's socket, and returns the pipe's number.
    fn dial(&mut self, world: &LoopWorld, parcel: &Parcel) -> u64 {
        // Forget stale pipes first, because resets and power losses end connections without a
        // parcel.
        self.open.retain(|_, pipe| world.has_connection(pipe.socket));
        self.numbers.retain(|_, number| self.open.contains_key(number));
        self.opened += 1;
        let Parcel { link: (from, to), socket, .. } = parcel;
        let pipe = self.opened;
        let (sender, bytes) = unbounded_channel();
        let host = self.hosts[to.0].name.clone();
        // The send fails if the application has crashed the host `from`, which then sends nothing.
        let _ = self.hosts[from.0].dials.send(Dial { pipe, host, bytes });
        self.open.insert(pipe, Pipe { socket: *socket, sender: Some(sender), rest: Vec::new() });
        self.numbers.insert(*socket, pipe);
        pipe
    }

    /// Delivers bytes that have come out of a pipe to the receiving socket.
    pub fn read(&self, world: &mut LoopWorld, number: u64, bytes: Bytes) {
        if let Some(pipe) = self.open.get(&number) {
            world.deliver_cargo(pipe.socket, Cargo::Bytes(bytes));
        }
    }

    /// Handles the end of a pipe. If the connection has ended, delivers the segments that waited
    /// for the pipe's bytes. Otherwise the pipe has ended too early, and the connection is reset.
    pub fn closed(&mut self, world: &mut LoopWorld, number: u64) {
        match self.open.get(&number) {
            Some(pipe) if pipe.sender.is_some() => self.broken(world, number),
            _ => {
                let Some(Pipe { socket, rest, .. }) = self.remove(number) else { return };
                for cargo in rest {
                    world.deliver_cargo(socket, cargo);
                }
            }
        }
    }

    /// A pipe has lost bytes, so its connection is reset at both ends.
    pub fn broken(&mut self, world: &mut LoopWorld, number: u64) {
        if let Some(Pipe { socket, .. }) = self.remove(number) {
            for end in [socket, socket.peer()] {
                world.deliver_cargo(end, Cargo::Rst);
            }
        }
    }

    fn remove(&mut self, number: u64) -> Option<Pipe> {
        let pipe = self.open.remove(&number)?;
        self.numbers.remove(&pipe.socket);
        Some(pipe)
    }
}
