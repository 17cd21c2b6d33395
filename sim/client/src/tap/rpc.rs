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
use crate::answers::error;
use crate::watches::TO_ALL;
use crate::{convert, merge_chunk, refused, unanswered};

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
    last: Header,
}

impl OpenWatch {
    fn close(self, recorder: &mut Recorder<'_>) {
        let reply = Reply { header: self.last, body: Body::WatchClosed };
        recorder.complete(self.open, Outcome::Ok(reply));
    }
}

pub(super) fn undecodable(error: DecodeError) -> String {
    Opaque::Message(error.to_string()).to_string()
}

impl Rpc {
    /// Returns `None` for a read-only method that no checker examines.
    pub fn new(method: Method, requires_leader: bool) -> Option<Rpc> {
        use StreamKind::{KeepAlive, Range, Watch};
        let is_known = match method {
            Method::Unary(_) => true,
            Method::Streaming(it) => matches!(it.kind, Watch | KeepAlive | Range),
            Method::HealthCheck | Method::HealthList | Method::HealthWatch => false,
        };
        let (waiting, range, stream, watches) = Default::default();
        is_known.then_some(Rpc { method, requires_leader, waiting, range, stream, watches })
    }

    /// Handles a message from the client. Fails with the reason if a history cannot represent the
    /// message.
    pub fn request(&mut self, message: Bytes, recorder: &mut Recorder<'_>) -> Result<(), String> {
        let call = match self.method {
            Method::Unary(method) => {
                let request = (method.decode)(message).map_err(undecodable)?;
                convert::call(request).map_err(|it| it.to_string())?
            }
            Method::Streaming(method) => match (method.decode)(message).map_err(undecodable)? {
                StreamMessage::KeepAlive(it) => Some(Call::LeaseKeepAlive { id: it.id }),
                StreamMessage::Range(it) => {
                    Some(Call::Range(Range { streamed: true, ..convert::range_call(it) }))
                }
                StreamMessage::Watch(it) => {
                    it.request_union.into_iter().for_each(|it| self.watch_request(it, recorder));
                    None
                }
                StreamMessage::Snapshot(_) | StreamMessage::Observe(_) => None,
            },
            Method::HealthCheck | Method::HealthList | Method::HealthWatch => None,
        };
        self.waiting.extend(call.map(|call| recorder.invoke(call)));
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
                let last = Header::default();
                self.watches.push(OpenWatch { open, id, is_created: false, last });
            }
            RequestUnion::CancelRequest(cancel) => {
                let is_meant =
                    |watch: &mut OpenWatch| watch.is_created && watch.id == cancel.watch_id;
                self.watches.extract_if(.., is_meant).for_each(|it| it.close(recorder));
            }
            RequestUnion::ProgressRequest(_) => {}
        }
    }

    /// Handles a message from the member.
    pub fn response(&mut self, message: Bytes, to: &mut Recorder<'_>) -> Result<(), DecodeError> {
        let reply = match self.method {
            Method::Streaming(method) => match grpc::read_item(method.kind, message)? {
                StreamItem::KeepAlive(response) => Some(convert::keep_alive(&response)),
                StreamItem::Range(chunk) => {
                    merge_chunk(&mut self.range, chunk);
                    None
                }
                StreamItem::Watch(response) => {
                    self.watch_response(response, to);
                    None
                }
                StreamItem::Snapshot(_) | StreamItem::Observe(_) => None,
            },
            Method::Unary(method) => convert::reply((method.read)(message)?),
            Method::HealthCheck | Method::HealthList | Method::HealthWatch => None,
        };
        if let Some((reply, open)) = reply.and_then(|it| Some((it, self.waiting.pop_front()?))) {
            to.complete(open, Outcome::Ok(reply));
        }
        Ok(())
    }

    fn watch_response(&mut self, response: pb::WatchResponse, recorder: &mut Recorder<'_>) {
        let pb::WatchResponse { watch_id: id, created, canceled, header, .. } = response;
        // The member responds to create requests in order, and gives a rejected watch no ID.
        let is_answered =
            |watch: &OpenWatch| !watch.is_created && (id == TO_ALL || [0, id].contains(&watch.id));
        let answered =
            self.watches.iter().find(|it| created && is_answered(it)).map(|it| it.open.id);
        let is_recipient = |watch: &OpenWatch| {
            if created {
                Some(watch.open.id) == answered
            } else {
                watch.is_created && (watch.id == id || id == TO_ALL)
            }
        };
        let message = convert::watch_message(response);
        for watch in self.watches.iter_mut().filter(|it| is_recipient(it)) {
            (watch.is_created, watch.last) = (true, convert::header(header));
            watch.id = if created { id } else { watch.id };
            recorder.events.push(AppEvent::Watched(watch.open.id, message.clone()));
        }
        let ended = self.watches.extract_if(.., |it| canceled && is_recipient(it));
        ended.for_each(|it| it.close(recorder));
    }

    /// Handles the end of the RPC by the member.
    pub fn end(mut self, ending: Ending, recorder: &mut Recorder<'_>) {
        match (ending, self.range.take()) {
            (Ending::Done, range) => {
                if let Some((range, open)) =
                    range.and_then(|it| Some((it, self.waiting.pop_front()?)))
                {
                    let reply = convert::reply(Response::Range(*range)).expect("it is a range");
                    recorder.complete(open, Outcome::Ok(reply));
                }
                self.close(errors::STREAM_ENDED, recorder);
            }
            (Ending::Unprocessed, _) => self.fail(recorder, |_| unanswered(true, errors::REFUSED)),
            // After the first chunk, an error is about a later state than the read's revision, so
            // it must not count as a refusal.
            (Ending::Failed(_, text), Some(_)) => {
                self.fail(recorder, |_| {
                    unanswered(true, &format!("{}{text}", errors::STREAM_BROKE))
                });
            }
            (Ending::Failed(code, text), None) => {
                let error = error(code, text);
                self.fail(recorder, |is_read| refused(is_read, &error));
            }
        }
    }

    /// Handles the cancellation of the RPC by the client.
    pub fn cancel(self, recorder: &mut Recorder<'_>) {
        self.close("context canceled", recorder);
    }

    /// Handles the loss of the connection.
    pub fn lose(self, recorder: &mut Recorder<'_>) {
        self.fail(recorder, |is_read| unanswered(is_read, errors::CONNECTION_LOST));
    }

    fn close(mut self, why: &str, recorder: &mut Recorder<'_>) {
        self.watches.drain(..).for_each(|it| it.close(recorder));
        self.fail(recorder, |is_read| unanswered(is_read, why));
    }

    fn fail(self, recorder: &mut Recorder<'_>, outcome: impl Fn(bool) -> Outcome) {
        let all = self.waiting.into_iter().chain(self.watches.into_iter().map(|it| it.open));
        all.for_each(|open| recorder.complete(open, outcome(open.is_read)));
    }
}
