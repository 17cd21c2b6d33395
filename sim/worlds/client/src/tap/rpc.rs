//! Turns one tapped RPC into operations of the history. A watch or keep-alive stream yields many.

use std::collections::VecDeque;

use bytes::Bytes;
use detcd::api::Response;
use detcd::member::io::{StreamItem, StreamKind, StreamMessage};
use detcd::proto::etcdserverpb as pb;
use detcd::proto::etcdserverpb::watch_request::RequestUnion;
use detcd_wire::capture::Opaque;
use detcd_wire::grpc::{self, Ending, Method};
use detsim_record::{Body, Call, Header, Outcome, Range, Reply, Watch};
use detsim_spec::errors;
use detsim_world::AppEvent;
use prost::DecodeError;

use super::{Open, Recorder};
use crate::answers::{call_error, merge_chunk, refused, unanswered};
use crate::convert;
use crate::watches::TO_ALL;

#[derive(Debug)]
pub(super) struct Rpc {
    method: Method,
    requires_leader: bool,
    /// The operations that wait for one response each, oldest first.
    waiting: VecDeque<Open>,
    /// The chunks of a streamed range so far.
    range: Option<Box<pb::RangeResponse>>,
    /// The number of the watch stream, once the RPC has had a watch.
    stream: Option<u32>,
    watches: Vec<OpenWatch>,
}

#[derive(Debug)]
struct OpenWatch {
    open: Open,
    /// The watch ID. Before the watch is created, this is the ID that the client has asked for, or
    /// 0.
    id: i64,
    is_created: bool,
    /// The header of the watch's last message.
    last_header: Header,
}

impl OpenWatch {
    fn close(self, recorder: &mut Recorder<'_>) {
        let reply = Reply { header: self.last_header, body: Body::WatchClosed };
        recorder.complete(self.open, Outcome::Ok(reply));
    }
}

/// The reason to report for a connection with a malformed message.
pub(super) fn undecodable(error: DecodeError) -> String {
    Opaque::Message(error.to_string()).to_string()
}

impl Rpc {
    /// Returns `None` for a read-only method that no checker examines.
    pub fn new(method: Method, requires_leader: bool) -> Option<Rpc> {
        use StreamKind::{KeepAlive, Range, Watch};
        let is_known = match method {
            Method::Unary(_) => true,
            Method::Streaming(method) => matches!(method.kind, Watch | KeepAlive | Range),
            Method::HealthCheck | Method::HealthList | Method::HealthWatch => false,
        };
        is_known.then_some(Rpc {
            method,
            requires_leader,
            waiting: VecDeque::new(),
            range: None,
            stream: None,
            watches: Vec::new(),
        })
    }

    /// Handles a message from the client. Fails with the reason if a history cannot represent the
    /// message.
    pub fn request(&mut self, message: Bytes, recorder: &mut Recorder<'_>) -> Result<(), String> {
        let call = match self.method {
            Method::Unary(method) => {
                let request = (method.decode)(message).map_err(undecodable)?;
                convert::call(request).map_err(|error| error.to_string())?
            }
            Method::Streaming(method) => match (method.decode)(message).map_err(undecodable)? {
                StreamMessage::KeepAlive(lease) => Some(Call::LeaseKeepAlive { id: lease.id }),
                StreamMessage::Range(range) => {
                    Some(Call::Range(Range { streamed: true, ..convert::range_call(range) }))
                }
                StreamMessage::Watch(request) => {
                    if let Some(request) = request.request_union {
                        self.watch_request(request, recorder);
                    }
                    None
                }
                StreamMessage::Snapshot(_) | StreamMessage::Observe(_) => None,
            },
            Method::HealthCheck | Method::HealthList | Method::HealthWatch => None,
        };
        if let Some(call) = call {
            self.waiting.push_back(recorder.invoke(call));
        }
        Ok(())
    }

    fn watch_request(&mut self, request: RequestUnion, recorder: &mut Recorder<'_>) {
        match request {
            RequestUnion::CreateRequest(create) => {
                let stream = *self.stream.get_or_insert_with(|| recorder.new_stream());
                let id = create.watch_id;
                let require_leader = self.requires_leader;
                let watch = Watch { stream, require_leader, ..convert::watch_call(create) };
                let open = recorder.invoke(Call::Watch(watch));
                let last_header = Header::default();
                self.watches.push(OpenWatch { open, id, is_created: false, last_header });
            }
            RequestUnion::CancelRequest(cancel) => {
                let is_canceled =
                    |watch: &mut OpenWatch| watch.is_created && watch.id == cancel.watch_id;
                for watch in self.watches.extract_if(.., is_canceled) {
                    watch.close(recorder);
                }
            }
            RequestUnion::ProgressRequest(_) => {}
        }
    }

    /// Handles a message from the member. If the message lacks a part that its reply needs, the
    /// operation stays open until the RPC ends.
    pub fn response(
        &mut self,
        message: Bytes,
        recorder: &mut Recorder<'_>,
    ) -> Result<(), DecodeError> {
        let reply = match self.method {
            Method::Streaming(method) => match grpc::read_item(method.kind, message)? {
                StreamItem::KeepAlive(response) => Some(convert::keep_alive(&response)),
                StreamItem::Range(chunk) => {
                    merge_chunk(&mut self.range, chunk);
                    None
                }
                StreamItem::Watch(response) => {
                    self.watch_response(response, recorder);
                    None
                }
                StreamItem::Snapshot(_) | StreamItem::Observe(_) => None,
            },
            Method::Unary(method) => convert::reply((method.read)(message)?),
            Method::HealthCheck | Method::HealthList | Method::HealthWatch => None,
        };
        if let Some(reply) = reply
            && let Some(open) = self.waiting.pop_front()
        {
            recorder.complete(open, Outcome::Ok(reply));
        }
        Ok(())
    }

    fn watch_response(&mut self, response: pb::WatchResponse, recorder: &mut Recorder<'_>) {
        let pb::WatchResponse { watch_id: id, created, canceled, header, .. } = response;
        // The member responds to create requests in order. A response fits a request that asked for
        // its ID, or that left the choice to the member (0). A rejection has no ID, and fits any.
        let oldest_request = self
            .watches
            .iter()
            .find(|watch| !watch.is_created && (id == TO_ALL || watch.id == 0 || watch.id == id));
        let created_call = oldest_request.map(|watch| watch.open.id);
        let is_recipient = |watch: &OpenWatch| {
            if created {
                Some(watch.open.id) == created_call
            } else {
                watch.is_created && (watch.id == id || id == TO_ALL)
            }
        };
        let message = convert::watch_message(response);
        for watch in self.watches.iter_mut().filter(|watch| is_recipient(watch)) {
            watch.is_created = true;
            watch.last_header = convert::header(header);
            if created {
                watch.id = id;
            }
            recorder.events.push(AppEvent::Watched(watch.open.id, message.clone()));
        }
        for watch in self.watches.extract_if(.., |watch| canceled && is_recipient(watch)) {
            watch.close(recorder);
        }
    }

    /// Handles the end of the RPC by the member.
    pub fn end(mut self, ending: Ending, recorder: &mut Recorder<'_>) {
        match (ending, self.range.take()) {
            (Ending::Done, range) => {
                if let Some(range) = range
                    && let Some(open) = self.waiting.pop_front()
                {
                    let reply = convert::reply(Response::Range(*range))
                        .expect("every range response has a reply");
                    recorder.complete(open, Outcome::Ok(reply));
                }
                self.abandon(errors::STREAM_ENDED, recorder);
            }
            (Ending::Unprocessed, _) => {
                self.complete_all(recorder, |_| Outcome::Fail(errors::REFUSED.to_owned()))
            }
            // After the first chunk, an error is about a later state than the read's revision, so
            // it must not count as a refusal.
            (Ending::Failed(_, text), Some(_)) => {
                self.complete_all(recorder, |_| {
                    Outcome::Fail(format!("{}{text}", errors::STREAM_BROKE))
                });
            }
            (Ending::Failed(code, text), None) => {
                let error = call_error(code, text);
                self.complete_all(recorder, |open| refused(open.is_read, &error));
            }
        }
    }

    /// Handles the cancellation of the RPC by the client.
    pub fn cancel(self, recorder: &mut Recorder<'_>) {
        self.abandon("context canceled", recorder);
    }

    /// Handles the loss of the connection.
    pub fn lose(self, recorder: &mut Recorder<'_>) {
        self.complete_all(recorder, |open| unanswered(open.is_read, errors::CONNECTION_LOST));
    }

    /// Closes the watches in good order, and leaves the other operations unanswered.
    fn abandon(mut self, why: &str, recorder: &mut Recorder<'_>) {
        for watch in self.watches.drain(..) {
            watch.close(recorder);
        }
        self.complete_all(recorder, |open| unanswered(open.is_read, why));
    }

    /// Completes all open operations, each with the result of `outcome`.
    fn complete_all(self, recorder: &mut Recorder<'_>, outcome: impl Fn(Open) -> Outcome) {
        for open in self.waiting.into_iter().chain(self.watches.into_iter().map(|watch| watch.open))
        {
            recorder.complete(open, outcome(open));
        }
    }
}
