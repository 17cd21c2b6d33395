//! The state of one gRPC call and its inbound and outbound messages.

use std::borrow::Cow;
use std::collections::VecDeque;

use bytes::Bytes;
use detcd::api::{ApiError, Code, Request};
use detcd::config::CompatVersion;
use detcd::id::{RequestId, StreamId};
use detcd::member::io::{CallOptions, Credentials, Input, StreamKind};
use detcd::time::Monotonic;
use prost::DecodeError;

use super::backlog::{self, Claim};
use super::health::Question;
use super::message::Messages;
use super::methods::{Method, find_method};
use super::opening::{answer_type, first_fields};
use super::status::Status;
use super::trace::Traced;
use super::unary::AnswerSummary;
use super::{GrpcSettings, txn};
use crate::h2::{Fields, Head};
use crate::tally::MessageCounts;

/// Bytes that the member may send on a stream ahead of the client.
pub const STREAM_WINDOW: u64 = 1 << 20;

/// The outcome of processing request data.
#[derive(Debug)]
pub(super) enum Progress {
    /// The call stays open.
    Open,
    /// The call is complete.
    Complete,
    /// The client asked the health service; only a `Watch` stays open.
    Health { is_last: bool },
}

/// A response message that is not fully sent.
#[derive(Debug)]
struct Unsent {
    /// The bytes that are left to send.
    left: u64,
    /// What the whole message took of the member's window.
    counted: u64,
}

/// An open call.
#[derive(Debug)]
pub(super) struct Call {
    pub method: Method,
    options: CallOptions,
    /// The client's deadline, if it set one.
    pub deadline: Option<Monotonic>,
    /// Trace data, if calls are timed.
    pub traced: Option<Traced>,
    /// The content type of the response.
    pub content_type: Cow<'static, str>,
    messages: Messages,
    /// Messages of the client that are not yet counted in the metrics.
    pub counts: MessageCounts,
    /// The request, if this is a call of the health service.
    pub question: Option<Question>,
    /// When the call began.
    pub began_at: Monotonic,
    /// The request of a unary call, for a later start and for the log of slow ones.
    pub request: Option<Bytes>,
    /// The decoded request, from its arrival until the connection starts or delays the call.
    pub arrived: Option<Box<Request>>,
    /// Whether the request has no effect, so that it can be passed to the member again.
    pub is_repeatable: bool,
    /// The buffer space reserved for the response. `Backlog` keeps the connection's total.
    pub claim: Claim,
    /// The summary of the response, for the log.
    pub answer: Option<AnswerSummary>,
    /// The call was passed to the member, or its health request was answered.
    pub is_dispatched: bool,
    /// The client uses gzip, so responses do too.
    pub compresses: bool,
    /// The response headers were sent.
    pub has_begun: bool,
    /// The client has half-closed the stream.
    is_half_closed: bool,
    /// Lease keep-alive requests that await a response.
    unanswered: u32,
    unsent: VecDeque<Unsent>,
    /// Window credit for sent messages that is not yet returned to the member.
    credit: u64,
}

impl Call {
    /// Creates a call. Its credentials are the request's token, if any, or else `caller`.
    ///
    /// # Errors
    ///
    /// `Unimplemented` if this version lacks the method, or the request is compressed with anything
    /// but gzip.
    pub fn new(
        head: &Head,
        compat: CompatVersion,
        caller: &Credentials,
        now: Monotonic,
    ) -> Result<Call, Status> {
        let Ok(path) = str::from_utf8(&head.path) else {
            return Err(Status::new(Code::Unimplemented, "malformed method name"));
        };
        let method = find_method(path, compat)
            .map_err(|error| Status::new(Code::Unimplemented, error.to_string()))?;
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
        // A gateway presents its own certificate, which does not identify the end user.
        let is_relayed = head.field("grpcgateway-accept").is_some();
        let caller = if is_relayed { &Credentials::None } else { caller };
        let options = CallOptions {
            require_leader: head.field("hasleader").is_some_and(|value| &**value == b"true"),
            credentials: token.map_or_else(|| caller.clone(), bearer),
        };
        Ok(Call {
            method,
            options,
            deadline: None,
            traced: None,
            content_type: answer_type(head),
            messages: Messages::default(),
            counts: MessageCounts::default(),
            question: None,
            began_at: now,
            request: None,
            arrived: None,
            is_repeatable: false,
            claim: Claim::default(),
            answer: None,
            is_dispatched: false,
            compresses,
            has_begun: false,
            is_half_closed: false,
            unanswered: 0,
            unsent: VecDeque::new(),
            credit: 0,
        })
    }

    /// Returns the response headers, only once.
    pub fn begin_answer(&mut self) -> Option<Fields> {
        if self.has_begun {
            return None;
        }
        self.has_begun = true;
        let mut fields = first_fields("200", self.content_type.clone());
        if self.compresses {
            fields.push(("grpc-encoding", "gzip".into()));
        }
        Some(fields)
    }

    /// Opens a bidirectional stream in the member without waiting for the first request.
    pub fn open(&mut self, id: StreamId) -> Option<Input> {
        let Method::Streaming(method) = self.method else { return None };
        (!method.has_single_request).then(|| self.open_stream(id, method.kind))
    }

    fn open_stream(&mut self, id: StreamId, kind: StreamKind) -> Input {
        assert!(!self.is_dispatched, "a stream is opened once");
        self.is_dispatched = true;
        let options = std::mem::take(&mut self.options);
        Input::StreamOpen { id, kind, options, window_bytes: STREAM_WINDOW }
    }

    /// Processes a chunk of request data.
    ///
    /// # Errors
    ///
    /// The status that ends the call, if a message is too large or undecodable, a transaction has
    /// too many operations, a health check names a service, or the request ends early.
    pub fn receive(
        &mut self,
        data: Bytes,
        is_last: bool,
        id: u64,
        settings: &GrpcSettings,
        inputs: &mut Vec<Input>,
    ) -> Result<Progress, Status> {
        // A message that `push` returns needs no size check. It came in one HTTP/2 frame, which is
        // smaller than the `OVERHEAD_BYTES` that the size limit always includes.
        let mut unbuffered = if data.is_empty() { None } else { self.messages.push(data) };
        loop {
            let next = match unbuffered.take() {
                None => self.messages.next(settings.message_bytes)?,
                message => message,
            };
            let Some(message) = next else { break };
            self.counts.received += 1;
            self.counts.received_bytes += message.len() as u64;
            if let Method::HealthCheck | Method::HealthList | Method::HealthWatch = self.method {
                // Requests after the first are ignored.
                if self.is_dispatched {
                    continue;
                }
                self.is_dispatched = true;
                self.question = Some(Question::of(self.method, message)?);
                return Ok(Progress::Health { is_last: !self.method.is_stream() });
            }
            if self.method.path() == txn::PATH && txn::is_too_large(&message, settings.txn_ops) {
                return Err(Status::of(&ApiError::TooManyOps.into(), settings.compat));
            }
            self.dispatch(message, id, inputs)?;
        }
        self.is_half_closed |= is_last;
        if is_last {
            self.check_end()?;
        }
        Ok(if self.is_over() { Progress::Complete } else { Progress::Open })
    }

    /// Takes the number of bytes decompressed since the last invocation.
    pub fn take_inflated(&mut self) -> usize {
        std::mem::take(&mut self.messages.inflated)
    }

    /// Buffered bytes of an incomplete message, and of a request that waits.
    pub fn buffered_bytes(&self) -> usize {
        let waiting = self.request.as_ref().filter(|_| self.claim.is_waiting);
        self.messages.buffered_bytes() + waiting.map_or(0, Bytes::len)
    }

    /// Passes the request of a unary call to the member.
    pub fn start(&mut self, id: u64, request: Box<Request>) -> Input {
        self.is_dispatched = true;
        self.is_repeatable = backlog::is_repeatable(&request);
        // A request that may be repeated needs its credentials again.
        let options = if self.is_repeatable {
            self.options.clone()
        } else {
            std::mem::take(&mut self.options)
        };
        Input::Request { id: RequestId(id), request, options }
    }

    /// Makes a unary call wait until the buffer has room for a response of `bytes`.
    pub fn delay(&mut self, bytes: usize) {
        self.is_dispatched = false;
        self.claim = Claim { bytes, is_waiting: true };
        // The request must not pin the receive buffer meanwhile.
        self.request = self.request.as_deref().map(Bytes::copy_from_slice);
    }

    /// Starts a call that was delayed.
    pub fn resume(&mut self, id: u64) -> Input {
        let (Method::Unary(method), Some(message)) = (self.method, self.request.clone()) else {
            unreachable!("only a unary call with a request is delayed")
        };
        self.claim.is_waiting = false;
        self.start(id, Box::new((method.decode)(message).expect("it was decoded before")))
    }

    /// Checks at half-close that the request is complete. Codes and messages match grpc-go.
    fn check_end(&self) -> Result<(), Status> {
        const NO_REQUEST: &str =
            "cardinality violation: received no request message from non-client-streaming RPC";
        let is_truncated = self.messages.is_truncated();
        let (code, text) = match self.method {
            method if is_truncated && !method.is_stream() => (Code::Unknown, "unexpected EOF"),
            _ if is_truncated => (Code::Internal, "unexpected EOF"),
            _ if self.is_dispatched || self.request.is_some() => return Ok(()),
            method if method.is_stream() => (Code::Internal, NO_REQUEST),
            _ => (Code::Unknown, "EOF"),
        };
        Err(Status::new(code, text))
    }

    /// Whether a keep-alive stream is half-closed and fully answered. Watches stay open after a
    /// half-close.
    fn is_over(&self) -> bool {
        let Method::Streaming(method) = self.method else { return false };
        self.is_half_closed && method.kind == StreamKind::KeepAlive && self.unanswered == 0
    }

    /// Decodes a message. A stream's goes to the member, and a unary call's waits in `arrived`.
    fn dispatch(&mut self, message: Bytes, id: u64, inputs: &mut Vec<Input>) -> Result<(), Status> {
        match self.method {
            // A unary call ignores messages after the first.
            Method::Unary(_) if self.request.is_some() => {}
            Method::Unary(method) => {
                let request = Box::new((method.decode)(message.clone()).map_err(unreadable)?);
                self.request = Some(message);
                self.arrived = Some(request);
            }
            // Requests after the first are ignored, as in etcd.
            Method::Streaming(method) if method.has_single_request && self.is_dispatched => {}
            Method::Streaming(method) => {
                let id = StreamId(id);
                if !self.is_dispatched {
                    inputs.push(self.open_stream(id, method.kind));
                }
                // Copy: the request lives as long as the stream and must not pin the receive
                // buffer.
                let message = Bytes::copy_from_slice(&message);
                let message = Box::new((method.decode)(message).map_err(unreadable)?);
                self.unanswered += u32::from(method.kind == StreamKind::KeepAlive);
                inputs.push(Input::StreamMessage { id, message });
            }
            // `receive` handles the health service without calling this function.
            Method::HealthCheck | Method::HealthList | Method::HealthWatch => {}
        }
        Ok(())
    }

    /// Records a response on a stream. Returns whether the call is complete, which only a
    /// keep-alive stream can be; other streams count no requests.
    pub fn record_response(&mut self) -> bool {
        self.unanswered = self.unanswered.saturating_sub(1);
        self.is_over()
    }

    /// Records a queued message of `length` bytes that took `counted` bytes of the member's window.
    pub fn record_queued(&mut self, length: u64, counted: u64) {
        self.unsent.push_back(Unsent { left: length, counted });
    }

    /// Records sent bytes. Returns window credit for the member once it reaches a quarter of the
    /// window or the queue is empty. Each credit is an input to the member, so small ones are
    /// combined.
    pub fn record_sent(&mut self, mut bytes: u64) -> Option<u64> {
        while let Some(Unsent { left, counted }) = self.unsent.front_mut() {
            let part = bytes.min(*left);
            *left -= part;
            bytes -= part;
            if *left > 0 {
                break;
            }
            self.credit += *counted;
            self.unsent.pop_front();
        }
        let is_enough = self.credit >= STREAM_WINDOW / 4 || self.unsent.is_empty();
        (is_enough && self.credit > 0).then(|| std::mem::take(&mut self.credit))
    }
}

/// Parses a token from a header value, with or without the `Bearer` prefix.
pub(crate) fn bearer(field: &Bytes) -> Credentials {
    let token = field.strip_prefix(b"Bearer ").map(|token| field.slice_ref(token));
    Credentials::Token(token.unwrap_or_else(|| field.clone()))
}

pub(super) fn unreadable(error: DecodeError) -> Status {
    Status::new(Code::Internal, format!("grpc: error unmarshalling request: {error}"))
}
