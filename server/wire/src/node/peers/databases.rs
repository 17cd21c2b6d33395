//! Streaming of the database that follows a snapshot message. Whatever its size, only the chunks in
//! flight to the disk or the socket are in memory.

use bytes::{Bytes, BytesMut};
use detcd::driver::disk::{DiskEvent, DiskQueue, Incoming};
use detcd::id::{CallId, MemberId};
use detcd::storage::backend::Chunk;
use detcd::storage::database::PinId;

use super::{NodeAction, PeerConnections, PeerContext, Purpose, Role};
use crate::peer;

/// A database that this member sends.
#[derive(Debug)]
pub(super) struct Outgoing {
    pub pin: PinId,
    /// A chunk read from disk but not yet written to the socket.
    next: Bytes,
    /// The disk is reading the next chunk.
    is_awaited: bool,
    /// The disk has delivered the last chunk.
    has_read_all: bool,
}

impl Outgoing {
    /// Starts at the beginning of a pinned database.
    pub fn new(pin: PinId) -> Outgoing {
        Outgoing { pin, next: Bytes::new(), is_awaited: false, has_read_all: false }
    }

    /// Moves the next chunk to `output` and prefetches the one after it.
    pub fn refill(&mut self, output: &mut Vec<u8>, disk: &mut DiskQueue) {
        output.extend_from_slice(&std::mem::take(&mut self.next));
        if !self.is_awaited && !self.has_read_all {
            self.is_awaited = true;
            disk.read_for_peer(self.pin);
        }
    }
}

/// The state of an inbound snapshot, which arrives over several turns.
#[derive(Debug)]
pub(super) enum Upload {
    /// The snapshot awaits approval, was refused or has failed. Reading pauses while it awaits
    /// approval, so only the data of a refused or failed snapshot is discarded.
    Unwanted,
    /// Reading the raft message, which comes first.
    Begun { id: CallId, from: MemberId, start: BytesMut },
    /// Reading the database.
    Database(CallId),
}

impl PeerConnections {
    /// Aborts the transfer of a database that has been unpinned.
    pub(in crate::node) fn abort_snapshot(&mut self, context: &mut PeerContext<'_>, pin: PinId) {
        self.peers.abort_snapshot(pin);
        let mut aborted = Vec::new();
        for (number, connection) in &self.connections {
            if let Role::Client { purpose: Purpose::Post(post), .. } = connection.role
                && !self.peers.is_posting(post)
            {
                aborted.push(*number);
                self.counts.sent_snapshots.abort(post);
            }
        }
        for number in aborted {
            self.close(context, number);
        }
    }

    /// Routes a disk event to its peer connection.
    pub(in crate::node) fn on_disk_event(
        &mut self,
        context: &mut PeerContext<'_>,
        event: DiskEvent,
    ) {
        match event {
            DiskEvent::Send { to, message, database } => self.change(context, |peers, out| {
                peers.send_snapshot(to, message, database, out);
            }),
            DiskEvent::Chunk(pin, chunk) => self.on_chunk_read(context, pin, chunk),
            DiskEvent::Taken(id) => self.on_chunk_taken(id),
            DiskEvent::Answer { id, is_saved, .. } => self.answer_snapshot(context, id, is_saved),
            DiskEvent::Deliver(_) | DiskEvent::LogLine(_) => unreachable!("the node takes these"),
        }
    }

    /// Handles the next chunk of an outbound database; `None` if it is no longer pinned.
    fn on_chunk_read(&mut self, context: &mut PeerContext<'_>, pin: PinId, chunk: Option<Chunk>) {
        let mut sent = self.connections.iter_mut().filter_map(|(number, connection)| {
            let database = connection.database.as_mut().filter(|database| database.pin == pin)?;
            Some((*number, database))
        });
        let Some((number, database)) = sent.next() else { return };
        let Some(chunk) = chunk else { return self.lost(context, number, "the database is gone") };
        database.next = chunk.bytes;
        database.has_read_all = chunk.is_last;
        database.is_awaited = false;
        self.touched.insert(number);
    }

    /// Starts reading a snapshot that the member has approved.
    pub(super) fn snapshot_approved(&mut self, number: u32, id: CallId, from: MemberId) {
        self.resume_upload(number, Some(Upload::Begun { id, from, start: BytesMut::new() }));
    }

    /// Resumes reading once the disk has consumed a chunk of an inbound database.
    fn on_chunk_taken(&mut self, id: CallId) {
        if let Some(inbound) = self.inbound.get(&id) {
            self.resume_upload(inbound.connection, None);
        }
    }

    /// The fields `is_busy` and `upload` of an accepted connection, or `None` if it has closed.
    fn upload(&mut self, number: u32) -> Option<(&mut bool, &mut Option<Upload>)> {
        match &mut self.connections.get_mut(&number)?.role {
            Role::Server { is_busy, upload, .. } => Some((is_busy, upload)),
            _ => None,
        }
    }

    /// Resumes reading a snapshot, switching to the state `next` if given.
    pub(super) fn resume_upload(&mut self, number: u32, next: Option<Upload>) {
        if let Some((is_busy, upload)) = self.upload(number) {
            *is_busy = false;
            // `upload` is `None` once the last chunk has been read. Setting it again would make the
            // connection's next request look like more of this snapshot.
            if upload.is_some() && next.is_some() {
                *upload = next;
            }
        }
        self.touched.insert(number);
    }

    /// Processes a chunk of an inbound snapshot.
    pub(super) fn on_snapshot_chunk(
        &mut self,
        context: &mut PeerContext<'_>,
        number: u32,
        chunk: Chunk,
    ) {
        let is_last = chunk.is_last;
        let Some(before) = self.upload(number).and_then(|(_, upload)| upload.take()) else {
            return;
        };
        let next = self.feed_upload(context, number, before, chunk);
        if let Some((is_busy, upload)) = self.upload(number) {
            // Reading pauses until the disk has taken a chunk of the database.
            *is_busy = matches!(next, Upload::Database(_));
            *upload = (!is_last).then_some(next);
        }
    }

    /// Drops a snapshot whose raft message is malformed or cut off.
    pub(super) fn undecodable_snapshot(&mut self, id: CallId, from: MemberId) {
        self.inbound.remove(&id);
        *self.counts.undecodable.entry(from).or_default() += 1;
        self.counts.received_snapshots.fail(Some(from));
    }

    /// Feeds a chunk to an upload, and returns the upload's next state.
    fn feed_upload(
        &mut self,
        context: &mut PeerContext<'_>,
        number: u32,
        upload: Upload,
        chunk: Chunk,
    ) -> Upload {
        let (id, from, mut start) = match upload {
            Upload::Unwanted => return Upload::Unwanted,
            Upload::Database(id) => {
                context.disk.receive_chunk(id, chunk);
                return upload;
            }
            Upload::Begun { id, from, start } => (id, from, start),
        };
        start.extend_from_slice(&chunk.bytes);
        let length = start.len();
        let refusal = match peer::read_snapshot(&mut start) {
            Ok(Some(message)) => {
                self.counts.received(from, length - start.len());
                self.counts.received_snapshots.begin(id.0, from, context.now.monotonic);
                let line = context.disk.receive(Incoming { id, from, message });
                context.actions.push(NodeAction::LogLine(line));
                context.disk.receive_chunk(id, Chunk { bytes: start.freeze(), ..chunk });
                return Upload::Database(id);
            }
            Ok(None) if !chunk.is_last => return Upload::Begun { id, from, start },
            Ok(None) => {
                // Go reports a plain EOF if the body ends just before the length or the message.
                let is_plain = matches!(length, 0 | peer::LENGTH_BYTES);
                let end = if is_plain { "EOF" } else { "unexpected EOF" };
                format!("failed to decode raft message ({end})")
            }
            Err(error) => error.to_string(),
        };
        self.undecodable_snapshot(id, from);
        self.answer(number, |out| peer::write_error(out, 400, &refusal));
        Upload::Unwanted
    }
}
