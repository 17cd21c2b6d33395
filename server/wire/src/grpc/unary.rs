//! The details of a finished unary call that the slow-request log needs.

use bytes::Bytes;
use detcd::api::Response;
use detcd::time::Monotonic;

use super::methods::Unary;

/// A unary call that has ended, for the log of slow ones.
#[derive(Debug)]
pub struct UnaryCall {
    /// The call's method.
    pub method: &'static Unary,
    /// The encoded request.
    pub request: Bytes,
    /// When the request headers arrived.
    pub began_at: Monotonic,
    /// The size of the response; `None` if the call failed.
    pub answer: Option<AnswerSize>,
}

/// How large a response was.
#[derive(Clone, Copy, Debug, Default)]
pub struct AnswerSize {
    /// The response's encoded length.
    pub bytes: usize,
    /// The keys that a range has counted, or a deletion has deleted.
    pub count: i64,
    /// The key-value pairs of a range.
    pub pairs: usize,
    /// Whether the comparisons of a transaction held.
    pub has_succeeded: bool,
}

impl AnswerSize {
    /// Summarizes a response. `bytes` stays 0 until the response is encoded.
    pub(super) fn of(response: &Response) -> AnswerSize {
        let mut size = AnswerSize::default();
        match response {
            Response::Range(range) => {
                size.count = range.count;
                size.pairs = range.kvs.len();
            }
            Response::DeleteRange(delete) => size.count = delete.deleted,
            Response::Txn(txn) => size.has_succeeded = txn.succeeded,
            _ => {}
        }
        size
    }
}
