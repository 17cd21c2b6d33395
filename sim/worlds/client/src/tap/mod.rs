//! Records an application's calls where they cross the network, without I/O: the bytes of its
//! connections go in, and invocations, completions and watch messages come out.
//!
//! An operation is invoked when its request leaves the application, and completes when the response
//! arrives there. It takes effect within this interval, which is no longer than the one that the
//! application sees. Each retry of a client library is recorded as a separate operation.

mod rpc;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry::{Occupied, Vacant};

use detcd_wire::capture::{Capture, Captured, Events, Opaque};
use detsim_record::{Call, MemberIndex, Outcome};
use detsim_world::{AppEvent, CallId};

use self::rpc::Rpc;

/// Applications' watch streams have numbers above this one, and those of workloads do not.
const WATCH_STREAM_BASE: u32 = 1 << 16;

/// Records the connections of all applications of a run. `K` identifies a connection.
#[derive(Debug)]
pub struct Taps<K> {
    connections: BTreeMap<K, Connection>,
    counts: Counts,
}

#[derive(Debug)]
struct Connection {
    member: MemberIndex,
    capture: Capture,
    rpcs: BTreeMap<u32, Rpc>,
}

#[derive(Debug, Default)]
struct Counts {
    calls: u64,
    streams: u32,
}

/// Collects the events of the calls on one connection.
struct Recorder<'a> {
    member: MemberIndex,
    counts: &'a mut Counts,
    events: Vec<AppEvent>,
}

/// An operation that has not completed.
#[derive(Clone, Copy, Debug)]
struct Open {
    id: CallId,
    is_read: bool,
}

impl Recorder<'_> {
    fn invoke(&mut self, call: Call) -> Open {
        self.counts.calls += 1;
        let open = Open { id: CallId(self.counts.calls), is_read: call.is_read() };
        self.events.push(AppEvent::Invoked(open.id, self.member, call));
        open
    }

    fn complete(&mut self, open: Open, outcome: Outcome) {
        self.events.push(AppEvent::Completed(open.id, outcome));
    }

    fn new_stream(&mut self) -> u32 {
        self.counts.streams += 1;
        WATCH_STREAM_BASE + self.counts.streams
    }
}

impl<K> Default for Taps<K> {
    fn default() -> Taps<K> {
        Taps { connections: BTreeMap::new(), counts: Counts::default() }
    }
}

impl<K: Ord> Taps<K> {
    /// Begins to read a new connection to a member's client port. The other methods ignore
    /// connections that were not opened.
    ///
    /// # Panics
    ///
    /// Panics if a connection of this name is already open.
    pub fn open(&mut self, name: K, member: MemberIndex) {
        let connection = Connection { member, capture: Capture::default(), rpcs: BTreeMap::new() };
        let replaced = self.connections.insert(name, connection);
        assert!(replaced.is_none(), "names are distinct");
    }

    /// Reads bytes that the application has written. Call it before the member can receive them.
    pub fn sent(&mut self, name: &K, bytes: &[u8]) -> Vec<AppEvent> {
        self.read(name, |capture, events| capture.sent(bytes, events))
    }

    /// Reads bytes from the member. Call it before the application can receive them.
    pub fn received(&mut self, name: &K, bytes: &[u8]) -> Vec<AppEvent> {
        self.read(name, |capture, events| capture.received(bytes, events))
    }

    /// Closes a connection, and completes its operations as lost.
    pub fn close(&mut self, name: &K) -> Vec<AppEvent> {
        let Some(Connection { member, rpcs, .. }) = self.connections.remove(name) else {
            return Vec::new();
        };
        let mut recorder = Recorder { member, counts: &mut self.counts, events: Vec::new() };
        for rpc in rpcs.into_values() {
            rpc.lose(&mut recorder);
        }
        recorder.events
    }

    /// Closes all matching connections, such as those of one process.
    pub fn close_all(&mut self, is_affected: impl Fn(&K) -> bool) -> Vec<AppEvent>
    where
        K: Clone,
    {
        let names: Vec<K> =
            self.connections.keys().filter(|name| is_affected(name)).cloned().collect();
        names.iter().flat_map(|name| self.close(name)).collect()
    }

    /// Feeds bytes to a capture, and records its events. A connection that cannot be read is closed
    /// and reported, after the events that came before the error.
    fn read(
        &mut self,
        name: &K,
        feed: impl FnOnce(&mut Capture, &mut Events) -> Result<(), Opaque>,
    ) -> Vec<AppEvent> {
        let Some(Connection { member, capture, rpcs }) = self.connections.get_mut(name) else {
            return Vec::new();
        };
        let mut captured = Events::new();
        let decoded = feed(capture, &mut captured).map_err(|opaque| opaque.to_string());
        let mut recorder =
            Recorder { member: *member, counts: &mut self.counts, events: Vec::new() };
        let recorded = dispatch(captured, rpcs, &mut recorder);
        let mut events = recorder.events;
        if let Err(why) = recorded.and(decoded) {
            events.extend(self.close(name));
            events.push(AppEvent::Unread(why));
        }
        events
    }
}

/// Passes each captured event to its RPC. Stops at the first message that cannot be recorded, and
/// returns the reason.
fn dispatch(
    captured: Events,
    rpcs: &mut BTreeMap<u32, Rpc>,
    recorder: &mut Recorder<'_>,
) -> Result<(), String> {
    for (number, event) in captured {
        match (event, rpcs.entry(number)) {
            (Captured::Began { method, requires_leader }, entry) => {
                if let Some(rpc) = Rpc::new(method, requires_leader) {
                    entry.insert_entry(rpc);
                }
            }
            (Captured::Request(message), Occupied(rpc)) => {
                rpc.into_mut().request(message, recorder)?;
            }
            (Captured::Response(message), Occupied(rpc)) => {
                rpc.into_mut().response(message, recorder).map_err(rpc::undecodable)?;
            }
            (Captured::Cancelled, Occupied(rpc)) => rpc.remove().cancel(recorder),
            (Captured::Ended(ending), Occupied(rpc)) => rpc.remove().end(ending, recorder),
            // An HTTP GET is not recorded, and `Taps::close` handles the end of a connection. An
            // RPC has no entry if it has ended, or if `Rpc::new` has declined its method.
            (Captured::Page(..) | Captured::Closing, _) | (_, Vacant(_)) => {}
        }
    }
    Ok(())
}
