//! The open calls of a connection and their deadlines (`grpc-timeout`).

use std::collections::{BTreeMap, BTreeSet};

use detcd::member::io::Input;
use detcd::time::Monotonic;

use super::backlog::Backlog;
use super::call::Call;
use super::health::Question;
use crate::ids;

/// Open calls by stream id. Deadlines are indexed separately, so calls without one add no cost and
/// only the earliest is ever checked.
#[derive(Debug)]
pub(super) struct Calls {
    /// Boxed, because the tree shifts its values whenever the oldest call ends.
    calls: BTreeMap<u32, Box<Call>>,
    /// Deadlines, and the streams of their calls.
    deadlines: BTreeSet<(Monotonic, u32)>,
    /// The sum of `Call::buffered_bytes`: bytes of incomplete messages, and of requests that wait.
    buffered_bytes: usize,
    /// The buffer space that the calls have reserved for their responses, or are waiting for.
    pub backlog: Backlog,
}

impl Calls {
    pub fn new(backlog: Backlog) -> Calls {
        Calls { calls: BTreeMap::new(), deadlines: BTreeSet::new(), buffered_bytes: 0, backlog }
    }

    pub fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    pub fn buffered_bytes(&self) -> usize {
        self.buffered_bytes
    }

    /// Applies a change that may affect the bytes that a call buffers, and keeps their total
    /// correct. Returns `None` if the stream has no call.
    pub fn update<T>(&mut self, stream: u32, change: impl FnOnce(&mut Call) -> T) -> Option<T> {
        let call = self.calls.get_mut(&stream)?.as_mut();
        self.buffered_bytes -= call.buffered_bytes();
        let result = change(call);
        self.buffered_bytes += call.buffered_bytes();
        Some(result)
    }

    /// Returns a call in order to answer it. Request data goes through `update` instead. To change
    /// a call's deadline or claim, which are indexed here, remove the call and insert it again.
    pub fn get_mut(&mut self, stream: u32) -> Option<&mut Call> {
        self.calls.get_mut(&stream).map(Box::as_mut)
    }

    pub fn insert(&mut self, stream: u32, call: Box<Call>) {
        self.buffered_bytes += call.buffered_bytes();
        self.backlog.add(stream, call.claim);
        self.deadlines.extend(call.deadline.map(|at| (at, stream)));
        let replaced = self.calls.insert(stream, call);
        assert!(replaced.is_none(), "a stream carries one call");
    }

    pub fn remove(&mut self, stream: u32) -> Option<Box<Call>> {
        let call = self.calls.remove(&stream)?;
        self.buffered_bytes -= call.buffered_bytes();
        self.backlog.remove(stream, call.claim);
        if let Some(at) = call.deadline {
            let was_indexed = self.deadlines.remove(&(at, stream));
            assert!(was_indexed, "a call keeps its deadline");
        }
        assert!(self.buffered_bytes == 0 || !self.is_empty(), "buffered bytes have a call");
        Some(call)
    }

    /// Starts or delays the request that has arrived on a stream. `unsent` is the number of
    /// response bytes queued on the connection.
    pub fn admit(&mut self, stream: u32, id: u64, unsent: usize) -> Option<Input> {
        let call = self.calls.get_mut(&stream)?;
        let request = call.arrived.take()?;
        let claim = self.backlog.claim(&request, unsent);
        self.backlog.add(stream, claim);
        if claim.is_waiting {
            self.update(stream, |call| call.delay(claim.bytes));
            return None;
        }
        call.claim = claim;
        Some(call.start(id, request))
    }

    /// Starts the delayed calls whose responses now fit, given `unsent` queued response bytes.
    pub fn resume(&mut self, connection: u32, unsent: usize, inputs: &mut Vec<Input>) {
        while let Some(stream) = self.backlog.next_ready(unsent) {
            let mut call = self.remove(stream).expect("only an open call waits");
            inputs.push(call.resume(ids::join(connection, stream)));
            self.insert(stream, call);
        }
    }

    /// The streams that watch the health of the server.
    pub fn health_watches(&self) -> Vec<u32> {
        // `Check` asks the same question, but it is answered and removed as soon as it has asked.
        let is_watch = |call: &Call| call.question == Some(Question::Server);
        self.calls.iter().filter(|(_, call)| is_watch(call)).map(|(stream, _)| *stream).collect()
    }

    /// Removes the oldest call.
    pub fn pop(&mut self) -> Option<(u32, Box<Call>)> {
        let stream = *self.calls.first_key_value()?.0;
        self.remove(stream).map(|call| (stream, call))
    }

    /// The earliest deadline.
    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Removes a call whose deadline has passed.
    pub fn pop_late(&mut self, now: Monotonic) -> Option<(u32, Box<Call>)> {
        let &(_, stream) = self.deadlines.first().filter(|(at, _)| *at <= now)?;
        Some((stream, self.remove(stream).expect("only an open call has a deadline")))
    }
}
