//! The server side of the peer port: peer calls, stream dials, posted messages and snapshots.

use bytes::{Bytes, BytesMut};
use detcd::config::CompatVersion;
use detcd::driver::peers::Stream;
use detcd::id::{CallId, MemberId};
use detcd::member::io::{DialRefusal, Input, PeerResult};
use detcd::message::RaftMessage;
use detcd::storage::backend::Chunk;
use detcd::time::Wall;
use jiff::Timestamp;

use super::{Inbound, PeerConnections, PeerContext, Role, Unsent, Upload};
use crate::h1::{self, Malformed, Message};
use crate::peer::{self, Envelope, RaftRequest, StreamWriter};

impl PeerConnections {
    /// Reads a request or the next snapshot chunk. Returns false if more input is needed.
    pub(super) fn read_peer_request(
        &mut self,
        context: &mut PeerContext<'_>,
        number: u32,
        input: &mut BytesMut,
    ) -> Result<bool, Malformed> {
        let Some(connection) = self.connections.get_mut(&number) else { return Ok(false) };
        let Role::Server { reader, is_busy, upload, envelope } = &mut connection.role else {
            return Ok(false);
        };
        let Some(head) = reader.begun(input)? else { return Ok(false) };
        if upload.is_some() {
            let (part, is_last) = reader.part(input)?;
            let has_progressed = is_last || !part.is_empty();
            if has_progressed {
                self.on_snapshot_chunk(context, number, Chunk { bytes: part, is_last });
            }
            return Ok(has_progressed);
        }
        let message = if peer::is_snapshot(head) {
            // The body is not read until the member has approved the request.
            *upload = Some(Upload::Unwanted);
            Message { head: head.clone(), body: Bytes::new() }
        } else {
            let Some(message) = reader.next(input, peer::BODY_MAX)? else { return Ok(false) };
            message
        };
        *is_busy = true;
        if let Some(answer) =
            peer::detour(&message.head).or_else(|| peer::wrong_method(&message.head))
        {
            *envelope = Envelope::of(&message.head, None);
            self.answer(number, |out| out.extend(answer));
        } else {
            *envelope = Envelope::of(&message.head, (context.peer_header)(None));
            self.dispatch(context, number, message);
        }
        Ok(true)
    }

    /// Dispatches a peer's request.
    fn dispatch(&mut self, context: &mut PeerContext<'_>, connection: u32, message: Message) {
        let Message { head, body } = message;
        let id = CallId(self.peers.next_number());
        let (request, input) = match peer::read_raft_request(&head) {
            Some((request, header)) => {
                let from = header.from;
                (Some((request, from)), Input::PeerDial { id, header: Box::new(header) })
            }
            None if head.path() == "/raft/probing" => {
                let body = format!(r#"{{"OK":true,"Now":"{}"}}"#, json_time(context.now.wall));
                let fields = [("Content-Type", "text/plain; charset=utf-8")];
                return self.answer(connection, |out| {
                    h1::response(out, 200, &fields, (body + "\n").as_bytes());
                });
            }
            None => match peer::read_call(&head, &body) {
                Ok(call) => (None, Input::PeerCall { id, call }),
                Err(_) if peer::is_foreign_hash(&head, context.cluster()) => {
                    let refusal = DialRefusal::ClusterIdMismatch;
                    return self.answer(connection, |out| peer::refuse(out, refusal));
                }
                Err(peer::NoCall { status, text }) => {
                    return self.answer(connection, |out| peer::write_error(out, status, &text));
                }
            },
        };
        self.inbound.insert(id, Inbound { connection, request, body });
        context.inputs.push(input);
    }

    /// Writes a response. The connection then accepts another request, unless this was its last.
    pub(super) fn answer(&mut self, number: u32, write: impl FnOnce(&mut Vec<u8>)) {
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let Role::Server { is_busy, envelope, .. } = &mut connection.role else { return };
        let mut response = Vec::new();
        write(&mut response);
        envelope.write(&mut connection.output, &response);
        *is_busy = false;
        if envelope.framing.is_last {
            connection.role = Role::Closing;
        }
        self.touched.insert(number);
    }

    /// Sends the member's response to a peer call.
    pub(in crate::node) fn peer_answer(
        &mut self,
        id: CallId,
        result: &PeerResult,
        compat: CompatVersion,
    ) {
        if let Some(inbound) = self.inbound.remove(&id) {
            self.answer(inbound.connection, |out| peer::write_answer(out, result, compat));
        }
    }

    /// Acts on the member's approval or refusal of a raft request.
    pub(super) fn on_dial_answer(
        &mut self,
        context: &mut PeerContext<'_>,
        id: CallId,
        mut result: Result<(), DialRefusal>,
    ) {
        let Some(Inbound { connection, request: Some((request, from)), body }) =
            self.inbound.remove(&id)
        else {
            return;
        };
        // Anybody in the cluster may post a message, but only a known peer gets a stream.
        if result.is_ok() && matches!(request, RaftRequest::Stream(_)) && !self.peers.knows(from) {
            result = Err(DialRefusal::SenderNotFound);
        }
        if let Err(refusal) = result {
            if matches!(request, RaftRequest::Snapshot) {
                self.counts.received_snapshots.fail(None);
            }
            return self.answer(connection, |out| peer::refuse(out, refusal));
        }
        match request {
            RaftRequest::Stream(kind) => self.begin_stream(context, connection, kind, from),
            RaftRequest::Message => match RaftMessage::decode(body.clone()) {
                Ok(message) => {
                    self.counts.received(from, body.len());
                    context.inputs.push(Input::Raft { from, message });
                    self.change(context, |peers, out| peers.reached(from, out));
                    self.answer(connection, |out| h1::response(out, 204, &[], b""));
                }
                Err(_) => {
                    *self.counts.undecodable.entry(from).or_default() += 1;
                    self.answer(connection, |out| {
                        peer::write_error(out, 400, "error unmarshalling raft message");
                    });
                }
            },
            RaftRequest::Snapshot if self.connections.contains_key(&connection) => {
                self.inbound
                    .insert(id, Inbound { connection, request: Some((request, from)), body });
                self.snapshot_approved(connection, id, from);
                // An empty body is complete already, and no further byte would report it.
                self.receive(context, connection, &mut BytesMut::new());
            }
            // The sender has gone while the member decided.
            RaftRequest::Snapshot => {}
            RaftRequest::Invalid(text) => {
                self.answer(connection, |out| peer::write_error(out, 404, text))
            }
        }
    }

    /// Turns an accepted connection into a raft stream to the peer that has dialed it.
    fn begin_stream(
        &mut self,
        context: &mut PeerContext<'_>,
        number: u32,
        kind: Stream,
        from: MemberId,
    ) {
        let Some(header) = (context.peer_header)(None) else { return };
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let cluster = header.cluster.to_string();
        let fields = [("X-Server-Version", &*header.version), ("X-Etcd-Cluster-Id", &cluster)];
        h1::chunked_response(&mut connection.output, 200, &fields);
        let writer = StreamWriter::new(kind);
        let last_write = context.now.monotonic;
        let unsent = Unsent::new(connection.output.len());
        connection.role = Role::Writer { to: from, writer, unsent, last_write };
        self.touched.insert(number);
        self.change(context, |peers, out| peers.accepted(from, kind, number, out));
    }

    /// Responds to a snapshot once saving its database has succeeded or failed.
    pub(super) fn answer_snapshot(
        &mut self,
        context: &mut PeerContext<'_>,
        id: CallId,
        is_saved: bool,
    ) {
        if is_saved {
            self.counts.received_snapshots.complete(id.0, context.now.monotonic);
        } else {
            self.counts.received_snapshots.abort(id.0);
        }
        let Some(Inbound { connection, request, .. }) = self.inbound.remove(&id) else { return };
        if is_saved && let Some((_, from)) = request {
            self.change(context, |peers, out| peers.reached(from, out));
            self.answer(connection, |out| h1::response(out, 204, &[], b""));
        } else {
            self.resume_upload(connection, Some(Upload::Unwanted));
            self.answer(connection, |out| {
                peer::write_error(out, 500, "failed to save KV snapshot")
            });
        }
    }
}

/// Formats a time as Go does in JSON.
fn json_time(wall: Wall) -> String {
    Timestamp::from_nanosecond(wall.unix_nanos().into())
        .expect("64 bits of nanoseconds are within its range")
        .to_string()
}
