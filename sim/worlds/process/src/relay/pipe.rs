//! One direction of a connection. One thread reads chunks and assigns their due times; another
//! writes them when due, in order. The queue is bounded, so a slow link exerts backpressure on the
//! sender.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Instant;

use detsim_kernel::seed::Streams;
use detsim_language::fault::End;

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
    /// The link, if the dialer is known.
    pub link: Option<Link>,
    /// Where bytes come from.
    pub source: TcpStream,
    /// Where bytes go.
    pub sink: TcpStream,
    /// The end that the sink leads to.
    pub to: Option<End>,
}

/// Relays one direction until the source closes.
pub fn carry(ends: Ends, shared: &Arc<Shared>) {
    let mut draws = Streams::new(ends.number).stream(&format!("relay/{:?}", ends.to));
    // This fails only if the process has no descriptors left, and nothing can be relayed then.
    let Ok(mut source) = ends.source.try_clone() else { return };
    let number = ends.number;
    let tap = shared.tap.as_ref().filter(|_| ends.tapped == Some(Tapped::Requests));
    let link = ends.link;
    let (send, receive) = sync_channel(CHUNKS_IN_FLIGHT_MAX);
    let writer = {
        let shared = Arc::clone(shared);
        std::thread::spawn(move || write(ends, &receive, &shared))
    };
    let mut chunk = vec![0; CHUNK];
    let mut last = Instant::now();
    // An error, such as a reset, ends the direction like an EOF.
    while let Ok(read @ 1..) = source.read(&mut chunk) {
        if let Some(tap) = tap {
            tap.sent(number, &chunk[..read]);
        }
        // A chunk is never due before its predecessor, because TCP keeps the order.
        last = last.max(shared.due(link, read, &mut draws));
        if send.send((last, chunk[..read].to_vec())).is_err() {
            break;
        }
    }
    drop(send);
    // The thread does not panic.
    let _ = writer.join();
}

/// Writes each chunk to the sink when it is due and the link is open.
fn write(mut ends: Ends, chunks: &Receiver<(Instant, Vec<u8>)>, shared: &Shared) {
    for (due, chunk) in chunks {
        if !shared.await_passage(ends.link, due) {
            return close(&ends.source);
        }
        if let Some(tap) = shared.tap.as_ref().filter(|_| ends.tapped == Some(Tapped::Responses)) {
            tap.tell(Overheard::Received(ends.number, chunk.clone()));
        }
        if ends.sink.write_all(&chunk).is_err() {
            // The receiver is gone. This is when a half-open sender finds out.
            return close(&ends.source);
        }
    }
    // Forward the EOF once the link is open, unless the receiver must stay half-open.
    if shared.await_passage(ends.link, Instant::now())
        && !shared.is_unnotified(ends.number, ends.to)
    {
        // The receiver may have closed its socket already.
        let _ = ends.sink.shutdown(Shutdown::Write);
    }
}
