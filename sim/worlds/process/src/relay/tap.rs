//! Copies the traffic between applications and members to the world, which records their calls.

use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};

use detsim_record::MemberIndex;
use mio::Waker;

/// An event on a recorded connection, which is identified by its number.
#[derive(Debug)]
pub enum Overheard {
    /// The application on `host` has connected to `member`. A program outside the run has no host.
    Opened { number: u64, host: Option<MemberIndex>, member: MemberIndex },
    /// The client has sent bytes. The relay forwards them when the `SyncSender` is dropped.
    Sent(u64, Vec<u8>, SyncSender<()>),
    /// The client is about to receive bytes.
    Received(u64, Vec<u8>),
    /// Both directions of the connection have ended.
    Closed(u64),
}

/// The relays' end of the queue to the world.
#[derive(Debug)]
pub struct Tap {
    world: Sender<Overheard>,
    waker: Waker,
}

impl Tap {
    pub fn new(waker: Waker) -> (Tap, Receiver<Overheard>) {
        let (world, overheard) = channel();
        (Tap { world, waker }, overheard)
    }

    /// Sends an event to the world and wakes it. The event is dropped if the run is over.
    pub fn tell(&self, overheard: Overheard) {
        let _ = self.world.send(overheard);
        let _ = self.waker.wake();
    }

    /// Reports a client's bytes, and blocks until the world has put their calls into the history.
    /// No call may take effect before it is recorded.
    pub fn sent(&self, number: u64, bytes: &[u8]) {
        let (hold, held) = sync_channel(0);
        self.tell(Overheard::Sent(number, bytes.to_vec(), hold));
        // Nothing is ever sent. This returns an error as soon as the world drops `hold`.
        let _ = held.recv();
    }
}
