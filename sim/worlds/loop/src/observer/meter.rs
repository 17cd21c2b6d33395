//! The world's own counts of traffic between a process and its clients: confirmed watchers, bytes
//! in flight on streams, pending requests, and accepted writes.
//!
//! The member's own statistics are checked against these counts. The meter follows the flow control
//! windows of watch and snapshot streams. Of the other streams it keeps only the number.
//!
//! The *apply lag* is the number of entries that a member has committed but not applied yet.

use std::collections::{BTreeMap, BTreeSet};

use detcd::api::Request;
use detcd::id::{RequestId, StreamId};
use detcd::member::RaftView;
use detcd::member::io::{Input, Output, StreamItem, StreamKind};

/// A flow-controlled response stream.
#[derive(Debug, Default)]
struct Flow {
    /// The remaining window in bytes; negative if the last response exceeded it.
    capacity: i64,
    /// The number of the last input during which a response found the window open.
    last_open_at_input: u64,
    /// Watchers confirmed to the client and not canceled.
    watchers: u64,
}

/// Counts for one process.
#[derive(Debug, Default)]
pub struct Meter {
    /// The open watch and snapshot streams.
    streams: BTreeMap<StreamId, Flow>,
    /// The other open streams, whose windows the meter does not follow.
    unmetered: BTreeSet<StreamId>,
    /// Pending client requests.
    requests: BTreeSet<RequestId>,
    /// The number of inputs so far.
    inputs: u64,
    /// The write request being handled, and the apply lag when it arrived.
    write: Option<(RequestId, u64)>,
    /// The counters. `reading` fills in the numbers of open streams, watchers and requests.
    counts: Reading,
}

/// A meter's current counts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reading {
    /// Open streams.
    pub streams: u64,
    /// Watchers confirmed to clients and not canceled.
    pub watchers: u64,
    /// Pending client requests.
    pub requests: u64,
    /// The highest apply lag at which a client write was accepted.
    pub taken_behind: u64,
    /// Responses sent while the window was exhausted.
    pub without_room: u64,
    /// Raft messages sent.
    pub sent: u64,
}

impl Meter {
    /// Counts an input that the process is about to handle in raft state `raft`.
    pub fn input(&mut self, input: &Input, raft: Option<RaftView>) {
        self.inputs += 1;
        self.write = None;
        match input {
            Input::Cancel(id) => {
                self.requests.remove(id);
            }
            Input::Request { id, request, .. } => {
                self.requests.insert(*id);
                if is_subject_to_apply_limit(request) {
                    let lag = raft.map_or(0, |raft| raft.commit.saturating_sub(raft.applied));
                    self.write = Some((*id, lag));
                }
            }
            Input::StreamOpen {
                id,
                kind: StreamKind::Watch | StreamKind::Snapshot,
                window_bytes,
                ..
            } => {
                let capacity = i64::try_from(*window_bytes).unwrap_or(i64::MAX);
                self.streams.insert(*id, Flow { capacity, ..Flow::default() });
            }
            Input::StreamOpen { id, .. } => {
                self.unmetered.insert(*id);
            }
            Input::StreamWindow { id, bytes } => {
                if let Some(flow) = self.streams.get_mut(id) {
                    flow.capacity = flow.capacity.saturating_add_unsigned(*bytes);
                }
            }
            Input::StreamClose(id) => self.close(*id),
            _ => {}
        }
    }

    /// Counts an output.
    pub fn output(&mut self, output: &Output) {
        match output {
            Output::Reply { id, .. } => {
                self.requests.remove(id);
            }
            Output::StreamItem { id, item, bytes } => self.count_item(*id, item, *bytes),
            Output::Broadcast(all) => {
                for recipient in all.recipients.iter() {
                    self.charge(recipient.stream, recipient.bytes);
                }
            }
            Output::Send { .. } => self.counts.sent += 1,
            Output::StreamEnd { id, .. } => self.close(*id),
            _ => {}
        }
    }

    fn close(&mut self, id: StreamId) {
        self.streams.remove(&id);
        self.unmetered.remove(&id);
    }

    /// Takes a response's bytes from its stream's window, and returns the stream. Returns `None` if
    /// the stream is closed, or if the meter does not follow its window.
    fn charge(&mut self, id: StreamId, bytes: u64) -> Option<&mut Flow> {
        let flow = self.streams.get_mut(&id)?;
        // One step's responses for several watchers are sent together, so they may overshoot.
        if flow.capacity > 0 {
            flow.last_open_at_input = self.inputs;
        } else if flow.last_open_at_input != self.inputs {
            self.counts.without_room += 1;
        }
        flow.capacity = flow.capacity.saturating_sub_unsigned(bytes);
        Some(flow)
    }

    /// Charges a response to its stream, and counts the watcher that it creates or cancels.
    fn count_item(&mut self, id: StreamId, item: &StreamItem, bytes: u64) {
        let Some(flow) = self.charge(id, bytes) else { return };
        if let StreamItem::Watch(response) = item {
            match (response.created, response.canceled) {
                (true, false) => flow.watchers += 1,
                (false, true) => flow.watchers = flow.watchers.saturating_sub(1),
                // The response carries events or progress, or refuses a new watcher.
                _ => {}
            }
        }
    }

    /// Notes that the member has proposed a request. For a write, this records the apply lag at
    /// which it was accepted.
    pub fn proposed(&mut self, request: RequestId) {
        if let Some((id, lag)) = self.write
            && id == request
        {
            self.counts.taken_behind = self.counts.taken_behind.max(lag);
        }
    }

    /// The current counts.
    pub fn reading(&self) -> Reading {
        Reading {
            streams: (self.streams.len() + self.unmetered.len()) as u64,
            watchers: self.streams.values().map(|flow| flow.watchers).sum(),
            requests: self.requests.len() as u64,
            ..self.counts
        }
    }
}

/// Whether a request is rejected when the apply lag is too high.
fn is_subject_to_apply_limit(request: &Request) -> bool {
    matches!(
        request,
        Request::Put(_)
            | Request::DeleteRange(_)
            | Request::Txn(_)
            | Request::Compact(_)
            | Request::LeaseGrant(_)
            | Request::LeaseRevoke(_)
            | Request::Alarm(_)
    )
}
