//! Decodes a server's messages and status codes, for gRPC and for the JSON gateway alike, and
//! decides whether an operation that did not succeed has failed or has an unknown outcome.

use bytes::Bytes;
use detcd::api::{ApiError, CallError, Code, Response};
use detcd::member::io::StreamKind;
use detcd::proto::etcdserverpb as pb;
use detcd_wire::capture::Opaque;
use detcd_wire::grpc::{Ending, read_item};
use detsim_record::{OpId, Outcome};
use detsim_spec::model::{NOT_PRIMARY, Refusal, with_code};
use prost::DecodeError;
use thiserror::Error;

use super::{Clients, ConnectionId, ServerFrame};

/// The reason why a client cannot decode what a server has sent.
#[derive(Debug, Error)]
pub enum Unreadable {
    /// The data is not valid HTTP/2 or gRPC.
    #[error("a client cannot decode the server's HTTP/2 or gRPC data: {0}")]
    Protocol(detcd_wire::h2::Broken),
    /// The data is not valid HTTP/1.1, or not the gateway's JSON.
    #[error("a client cannot decode the server's HTTP/1.1 or JSON data: {0}")]
    Gateway(#[from] Opaque),
    /// A message does not have the type of its method.
    #[error("a client cannot decode a response as the protobuf message of its method: {0}")]
    Message(#[from] DecodeError),
    /// A unary call has got two responses, or has succeeded without one.
    #[error("a client did not get exactly one response to a unary call that succeeded")]
    Cardinality,
    /// The server has responded wrongly to something that only a [`crate::Dialect`] sends.
    #[error("the server mishandled a protocol feature of `option dialects`: {0}")]
    Dialect(String),
}

impl Clients {
    /// Notes that the responses on a connection cannot be decoded. The world must then report the
    /// connection as closed. Requests that were not sent yet are left out, because a port that does
    /// not speak the protocol at all has only refused them.
    pub fn note_unreadable(&mut self, connection: ConnectionId, error: &Unreadable) {
        let sent = self.operations_on(connection).into_iter();
        let sent = sent.filter(|op| self.pending[op].unsent.is_none());
        self.undecoded.extend(sent.map(|op| (op, error.to_string())));
    }
}

type Read = fn(Bytes) -> Result<Response, DecodeError>;

/// What an open call expects from the server: one response, or a stream of messages.
#[derive(Debug)]
pub(super) enum Expected {
    Reply { read: Read, message: Option<Bytes> },
    Items(StreamKind),
}

impl Expected {
    pub fn reply(read: Read) -> Expected {
        Expected::Reply { read, message: None }
    }

    /// Handles a message that has used `bytes` of its stream's flow-control window. Returns a frame
    /// for a streamed message. A unary response is kept until its call ends.
    pub fn message(
        &mut self,
        op: OpId,
        message: Bytes,
        bytes: u64,
    ) -> Result<Option<ServerFrame>, Unreadable> {
        Ok(match self {
            Expected::Reply { message: Some(_), .. } => return Err(Unreadable::Cardinality),
            Expected::Reply { message: reply, .. } => {
                *reply = Some(message);
                None
            }
            Expected::Items(kind) => {
                Some(ServerFrame::Item(op, Box::new(read_item(*kind, message)?), bytes))
            }
        })
    }

    /// The frame that ends the call.
    pub fn end(self, op: OpId, ending: Ending) -> Result<ServerFrame, Unreadable> {
        Ok(match (self, ending) {
            (_, Ending::Unprocessed) => ServerFrame::Unprocessed(op),
            (Expected::Reply { read, message }, Ending::Done) => {
                let response = read(message.ok_or(Unreadable::Cardinality)?)?;
                ServerFrame::Reply(op, Box::new(Ok(response)), Code::Ok)
            }
            (Expected::Reply { .. }, Ending::Failed(code, text)) => {
                ServerFrame::Reply(op, Box::new(Err(call_error(code, text))), code)
            }
            (Expected::Items(_), Ending::Done) => ServerFrame::End(op, Ok(()), Code::Ok),
            (Expected::Items(_), Ending::Failed(code, text)) => {
                ServerFrame::End(op, Err(call_error(code, text)), code)
            }
        })
    }
}

/// The outcome of an operation without a response. `has_no_effect` says that the operation cannot
/// have changed anything, because it only reads or was never sent. Its failure is then definite.
pub fn unanswered(has_no_effect: bool, why: &str) -> Outcome {
    if has_no_effect { Outcome::Fail(why.to_owned()) } else { Outcome::Unknown(why.to_owned()) }
}

/// The outcome of an operation for which the member returns `error`.
pub fn refused(has_no_effect: bool, error: &CallError) -> Outcome {
    // etcd 3.5 words a refused caller differently in some calls. The history has the usual words.
    let text = error.api().map_or(error.text(), |error| error.translated().text());
    unanswered(has_no_effect || error.api().is_some_and(is_definite), text)
}

/// Adds a chunk to a streamed range. Only the last chunk has the header, `more` and `count`.
pub fn merge_chunk(all: &mut Option<Box<pb::RangeResponse>>, chunk: pb::RangeStreamResponse) {
    if let Some(chunk) = chunk.range_response {
        let all = all.get_or_insert_default();
        all.kvs.extend(chunk.kvs);
        all.header = chunk.header;
        all.more = chunk.more;
        all.count = chunk.count;
    }
}

/// Whether this error is definite, meaning that the request had and will have no effect: it was
/// rejected before being proposed, or identically by every member that applies it.
///
/// The list below has the errors after which the request may still take effect. Every other error
/// is a refusal, so a new error that is not one must be added here.
fn is_definite(error: ApiError) -> bool {
    !matches!(
        error,
        ApiError::Timeout
            | ApiError::TimeoutLeaderFailure
            | ApiError::TimeoutConnectionLost
            | ApiError::TimeoutWaitAppliedIndex
            | ApiError::TimeoutLeaderTransfer
            | ApiError::LeaderChanged
            | ApiError::Stopped
            | ApiError::RequestCanceled
            | ApiError::ContextCanceled
            | ApiError::DeadlineExceeded
            // A member that exceeds its quota while applying the entry still applies it.
            | ApiError::NoSpace
    )
}

/// Converts a gRPC status to an error. gRPC carries no type of error, so the text identifies it, as
/// in etcd's own client. The code is checked only for definite refusals, because only their codes
/// are the same in all etcd releases.
///
/// `CallError::Disk` is the only variant that holds free text. So it carries every error that is
/// not one of etcd's known ones, and every error whose code the history must record.
pub(super) fn call_error(code: Code, text: String) -> CallError {
    // This error is no refusal, but the checker of status codes looks for it with this code.
    if text == NOT_PRIMARY && code == Code::Unknown {
        return CallError::Disk(with_code("Unknown", &text));
    }
    let Some(error) = ApiError::from_text(&text) else { return CallError::Disk(text) };
    match miscoded(code, &text) {
        None => CallError::Api(error),
        // The lock and election services pass a refusal on with the code `Unknown`. The status does
        // not name its service, so `Pending::refused` decides whether that code is wrong.
        Some(_) if code == Code::Unknown => CallError::Relayed(error),
        Some(text) => CallError::Disk(text),
    }
}

/// The error text for the history if a refusal has a different status code than etcd gives it.
/// `None` if the code is right.
pub(super) fn miscoded(code: Code, text: &str) -> Option<String> {
    // The names of the variants of `Code` are those that the specification uses.
    Refusal::from_text(text)?.miscoded(&format!("{code:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unary_call_succeeds_with_exactly_one_response() {
        let end_after = |count| {
            let mut expected = Expected::reply(|_| Ok(Response::Put(pb::PutResponse::default())));
            for _ in 0..count {
                expected.message(OpId(0), Bytes::new(), 0)?;
            }
            expected.end(OpId(0), Ending::Done)
        };
        assert!(matches!(end_after(1), Ok(ServerFrame::Reply(..))));
        assert!(matches!(end_after(0), Err(Unreadable::Cardinality)));
        assert!(matches!(end_after(2), Err(Unreadable::Cardinality)));
    }
}
