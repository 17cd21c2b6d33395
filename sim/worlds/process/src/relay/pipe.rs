//! One direction of a connection. One thread reads chunks and assigns their due times; another
//! writes them when due, in order. The queue is bounded, so a slow link exerts backpressure on the
//! sender.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Instant;

use detsim_kernel::seed::Streams;

use super::{Link, Overheard, Shared, close};

/// The most bytes that get one due time.
const CHUNK: usize = 16 * 1024;
/// The maximum number of chunks in flight. They stand for TCP's window, of one megabyte.
const CHUNKS_IN_FLIGHT_MAX: usize = 64;

/// The direction of a connection whose traffic is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tapped {
    Requests,
    Responses,
}

/// The endpoints of one direction.
#[derive(Debug)]
pub struct Ends {
    /// The connection's number.
    pub number: u64,
    /// Which direction this is, if the connection's traffic is recorded.
    pub tapped: Option<Tapped>,
    /// The link from the source to the sink. It is `None` if the dialer is unknown, and then no
    /// fault affects the connection.
    pub link: Option<Link>,
    /// Where bytes come from.
    pub source: TcpStream,
    /// Where bytes go.
    pub sink: TcpStream,
}

/// Relays one direction until the source closes.
pub fn carry(ends: Ends, shared: &Shared) {
    let (send, receive) = sync_channel(CHUNKS_IN_FLIGHT_MAX);
    std::thread::scope(|scope| {
        scope.spawn(|| write(&ends, receive, shared));
        read(&ends, send, shared);
    });
}

/// Queues each chunk of the source with its due time, until the source or the writer ends.
fn read(ends: &Ends, chunks: SyncSender<(Instant, Vec<u8>)>, shared: &Shared) {
    let mut draws = Streams::new(ends.number).stream(&format!("relay/{:?}", ends.link));
    let tap = shared.tap.as_ref().filter(|_| ends.tapped == Some(Tapped::Requests));
    let mut chunk = vec![0; CHUNK];
    let mut due = Instant::now();
    // An error, such as a reset, ends the direction like an EOF.
    while let Ok(length @ 1..) = (&ends.source).read(&mut chunk) {
        if let Some(tap) = tap {
            tap.sent(ends.number, &chunk[..length]);
        }
        // A chunk is never due before its predecessor, because TCP keeps the order.
        due = due.max(shared.schedule(ends.link, length, &mut draws));
        if chunks.send((due, chunk[..length].to_vec())).is_err() {
            break;
        }
    }
}

/// Writes each chunk to the sink when it is due and the link is open.
fn write(ends: &Ends, chunks: Receiver<(Instant, Vec<u8>)>, shared: &Shared) {
    for (due, chunk) in chunks {
        if !shared.await_passage(ends.link, due) {
            return close(&ends.source);
        }
        if let Some(tap) = shared.tap.as_ref().filter(|_| ends.tapped == Some(Tapped::Responses)) {
            tap.tell(Overheard::Received(ends.number, chunk.clone()));
        }
        if (&ends.sink).write_all(&chunk).is_err() {
            // The receiver is gone. This is when a half-open sender finds out.
            return close(&ends.source);
        }
    }
    // Forward the EOF once the link is open, unless the receiver must stay half-open.
    if shared.await_passage(ends.link, Instant::now())
        && !shared.is_unnotified(ends.number, ends.link)
    {
        // The receiver may have closed its socket already.
        let _ = ends.sink.shutdown(Shutdown::Write);
    }
}
