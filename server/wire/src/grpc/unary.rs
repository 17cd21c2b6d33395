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
    /// The summary of the response; `None` if the call failed.
    pub answer: Option<AnswerSummary>,
}

/// What the log of slow calls shows of a response.
#[derive(Clone, Copy, Debug, Default)]
pub struct AnswerSummary {
    /// The response's encoded length.
    pub bytes: usize,
    /// The keys that a range has counted, or a deletion has deleted.
    pub count: i64,
    /// The key-value pairs of a range.
    pub pairs: usize,
    /// Whether the comparisons of a transaction held.
    pub has_succeeded: bool,
}

impl AnswerSummary {
    /// Summarizes a response. `bytes` stays 0 until the response is encoded.
    pub(super) fn of(response: &Response) -> AnswerSummary {
        let mut summary = AnswerSummary::default();
        match response {
            Response::Range(range) => {
                summary.count = range.count;
                summary.pairs = range.kvs.len();
            }
            Response::DeleteRange(delete) => summary.count = delete.deleted,
            Response::Txn(txn) => summary.has_succeeded = txn.succeeded,
            _ => {}
        }
        summary
    }
}
