//! One call: its messages on their way in and out.

use std::borrow::Cow;
use std::collections::VecDeque;

use bytes::Bytes;
use detcd::api::Code;
use detcd::id::{RequestId, StreamId};
use detcd::member::io::{CallOptions, Credentials, Input, StreamKind};
use prost::{DecodeError, Message as _};

use super::message::{Messages, frame};
use super::methods::Method;
use super::opening::{answer_type, first_fields};
use super::status::Status;
use super::trace::Traced;
use crate::h2::{Fields, Head};

/// What the member may send on a stream before the client takes some of it.
pub const STREAM_WINDOW: u64 = 1 << 20;

/// What came of something that a client said.
#[derive(Debug)]
pub(super) enum Taken {
    /// There is more to come, from either side.
    More,
    /// The call is over.
    All,
    /// The client asked for the server's health, once or for as long as it listens.
    Health { answer: Bytes, is_last: bool },
}

/// A call that is not over.
#[derive(Debug)]
pub(super) struct Call {
    pub method: Method,
    options: CallOptions,
    /// When nobody waits for an answer any more, if the client has said so.
    pub deadline_ns: Option<u64>,
    /// What traces tell of it.
    pub traced: Option<Traced>,
    /// The type of the answer.
    pub kind: Cow<'static, str>,
    messages: Messages,
    /// Messages of the client that are not yet counted in the metrics.
    pub received: u64,
    /// The member knows of it.
    pub is_asked: bool,
    /// The client compresses, and is answered alike.
    pub compresses: bool,
    /// The answer has begun.
    pub has_begun: bool,
    /// The client has said all.
    is_whole: bool,
    /// Messages of the client that have no answer, where each has one.
    unanswered: u32,
    /// Messages that are not sent whole: what is left of them, and what the member counted.
    unsent: VecDeque<(u64, u64)>,
    /// What the member counted of those that are sent, and is not told of.
    taken: u64,
}

impl Call {
    /// A call of somebody who is known by `caller` unless it brings a token.
    pub fn new(method: Method, head: &Head, caller: &Credentials) -> Result<Call, Status> {
        let compresses = match head.field("grpc-encoding").map(|value| &**value) {
            None | Some(b"identity") => false,
            Some(b"gzip") => true,
            Some(other) => {
                let other = String::from_utf8_lossy(other);
                let text =
                    format!("grpc: Decompressor is not installed for grpc-encoding {other:?}");
                return Err(Status::new(Code::Unimplemented, text));
            }
        };
        let token = head.field("token").or_else(|| head.field("authorization"));
        // A gateway shows its own certificate, which says nothing of whom it calls for.
        let is_relayed = head.field("grpcgateway-accept").is_some();
        let caller = if is_relayed { &Credentials::None } else { caller };
        let options = CallOptions {
            require_leader: head.field("hasleader").is_some_and(|value| &**value == b"true"),
            credentials: token.map_or_else(|| caller.clone(), bearer),
        };
        Ok(Call {
            method,
            options,
            deadline_ns: None,
            traced: None,
            kind: answer_type(head),
            messages: Messages::default(),
            received: 0,
            is_asked: false,
            compresses,
            has_begun: false,
            is_whole: false,
            unanswered: 0,
            unsent: VecDeque::new(),
            taken: 0,
        })
    }

    /// The header fields of an answer that has messages, unless it has begun already.
    pub fn begin_answer(&mut self) -> Option<Fields> {
        if std::mem::replace(&mut self.has_begun, true) {
            return None;
        }
        let mut fields = first_fields("200", self.kind.clone());
        if self.compresses {
            fields.push(("grpc-encoding", "gzip".into()));
        }
        Some(fields)
    }

    /// Tells the member of a stream that it serves before the client has said anything.
    pub fn open(&mut self, id: StreamId) -> Option<Input> {
        let Method::Streaming(method) = self.method else { return None };
        (!method.has_single_request).then(|| self.opened(id, method.kind))
    }

    fn opened(&mut self, id: StreamId, kind: StreamKind) -> Input {
        self.is_asked = true;
        let options = std::mem::take(&mut self.options);
        Input::StreamOpen { id, kind, options, window_bytes: STREAM_WINDOW }
    }

    /// Takes a part of what the client says.
    pub fn take(
        &mut self,
        data: Bytes,
        is_last: bool,
        id: u64,
        max_bytes: usize,
        inputs: &mut Vec<Input>,
    ) -> Result<Taken, Status> {
        let mut next = if data.is_empty() { None } else { self.messages.push(data) };
        loop {
            let message = match next.take() {
                Some(message) => message,
                None => match self.messages.next(max_bytes)? {
                    Some(message) => message,
                    None => break,
                },
            };
            self.received += 1;
            if let Method::HealthCheck | Method::HealthWatch = self.method {
                // Who asks again is not heard.
                if std::mem::replace(&mut self.is_asked, true) {
                    continue;
                }
                let is_last = matches!(self.method, Method::HealthCheck);
                return Ok(Taken::Health { answer: health(message, self.compresses)?, is_last });
            }
            self.message(message, id, inputs)?;
        }
        self.is_whole |= is_last;
        if is_last {
            self.check_end()?;
        }
        Ok(if self.is_over() { Taken::All } else { Taken::More })
    }

    /// How much there is of a message that is not whole.
    pub fn unfinished(&self) -> usize {
        self.messages.unfinished()
    }

    /// Whether a client that says no more has said enough. Codes and texts are grpc-go's.
    fn check_end(&self) -> Result<(), Status> {
        const UNASKED: &str =
            "cardinality violation: received no request message from non-client-streaming RPC";
        let is_truncated = self.messages.is_truncated();
        let (code, text) = match self.method {
            Method::Unary(_) | Method::HealthCheck if is_truncated => {
                (Code::Unknown, "unexpected EOF")
            }
            _ if is_truncated => (Code::Internal, "unexpected EOF"),
            _ if self.is_asked => return Ok(()),
            Method::Unary(_) | Method::HealthCheck => (Code::Unknown, "EOF"),
            Method::Streaming(_) | Method::HealthWatch => (Code::Internal, UNASKED),
        };
        Err(Status::new(code, text))
    }

    /// The client has said all and has every answer. Whoever watches may have said all long before.
    fn is_over(&self) -> bool {
        let Method::Streaming(method) = self.method else { return false };
        self.is_whole && method.kind == StreamKind::KeepAlive && self.unanswered == 0
    }

    fn message(&mut self, message: Bytes, id: u64, inputs: &mut Vec<Input>) -> Result<(), Status> {
        match self.method {
            Method::Unary(_) if self.is_asked => {}
            Method::Unary(method) => {
                let request = Box::new((method.decode)(message).map_err(unreadable)?);
                let options = std::mem::take(&mut self.options);
                self.is_asked = true;
                inputs.push(Input::Request { id: RequestId(id), request, options });
            }
            // The member was asked once, and who asks again is not heard, as in etcd.
            Method::Streaming(method) if method.has_single_request && self.is_asked => {}
            Method::Streaming(method) => {
                let id = StreamId(id);
                if !self.is_asked {
                    inputs.push(self.opened(id, method.kind));
                }
                // What a stream asks for is kept as long as it lasts, and must not keep the rest of
                // what arrived with it.
                let message = Bytes::copy_from_slice(&message);
                let message = Box::new((method.decode)(message).map_err(unreadable)?);
                self.unanswered += u32::from(method.kind == StreamKind::KeepAlive);
                inputs.push(Input::StreamMessage { id, message });
            }
            Method::HealthCheck | Method::HealthWatch => {}
        }
        Ok(())
    }

    /// A message goes out that answers one of the client's. True when the call is over.
    pub fn answered(&mut self) -> bool {
        self.unanswered = self.unanswered.saturating_sub(1);
        self.is_over()
    }

    /// A message waits to be sent: so long, and so much to the member.
    pub fn owes(&mut self, length: u64, counted: u64) {
        self.unsent.push_back((length, counted));
    }

    /// So much was sent. Returns what the member may count as taken, when that is worth telling.
    pub fn sent(&mut self, mut bytes: u64) -> Option<u64> {
        while let Some((left, counted)) = self.unsent.front_mut() {
            let part = bytes.min(*left);
            (*left, bytes) = (*left - part, bytes - part);
            if *left > 0 {
                break;
            }
            self.taken += *counted;
            self.unsent.pop_front();
        }
        let is_enough = self.taken >= STREAM_WINDOW / 4 || self.unsent.is_empty();
        (is_enough && self.taken > 0).then(|| std::mem::take(&mut self.taken))
    }
}

/// A token as it stands in a header field.
pub(crate) fn bearer(field: &Bytes) -> Credentials {
    let token = field.strip_prefix(b"Bearer ").map(|token| field.slice_ref(token));
    Credentials::Token(token.unwrap_or_else(|| field.clone()))
}

fn unreadable(error: DecodeError) -> Status {
    Status::new(Code::Internal, format!("grpc: error unmarshalling request: {error}"))
}

/// `grpc.health.v1.HealthCheckRequest`.
#[derive(Clone, PartialEq, prost::Message)]
struct HealthRequest {
    #[prost(string, tag = "1")]
    service: String,
}

/// `grpc.health.v1.HealthCheckResponse`.
#[derive(Clone, PartialEq, prost::Message)]
struct HealthResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

/// A server is well as a whole, and knows of no parts (contract-api.md, section 1.2).
fn health(message: Bytes, compresses: bool) -> Result<Bytes, Status> {
    const SERVING: i32 = 1;
    match HealthRequest::decode(message).map_err(unreadable)?.service.is_empty() {
        true => Ok(frame(&HealthResponse { status: SERVING }, compresses)),
        false => Err(Status::new(Code::NotFound, "unknown service")),
    }
}
