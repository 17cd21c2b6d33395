//! Backpressure: limits a connection's unsent responses by delaying calls, never by failing them.
//!
//! A write cannot be repeated, so it waits for buffer space before the member executes it. A read
//! starts at once, because the size of its response is unknown. If the response does not fit, it is
//! dropped, and the read is repeated when there is space.

use std::collections::BTreeSet;

use detcd::api::{Request, check};
use detcd::proto::etcdserverpb as pb;
use pb::request_op::Request as Op;

/// The room reserved for an answer that may hold any number of values, in messages of the maximum
/// size.
const LIST_MESSAGES: usize = 32;

/// The room that a call has for its answer, or waits for.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Claim {
    pub bytes: usize,
    pub is_waiting: bool,
}

/// Calls whose answers are of a similar size.
#[derive(Debug, Default)]
struct Lane {
    /// No call starts while more bytes are unsent or granted.
    limit: usize,
    /// The claims of the calls that the member has.
    granted: usize,
    /// The streams of the others, the oldest first.
    waiting: BTreeSet<u32>,
}

/// The claims of a connection's calls.
#[derive(Debug)]
pub(super) struct Backlog {
    message_bytes: usize,
    /// For answers of up to `message_bytes`, and for lists. The former have twice the room, so
    /// that they pass the latter.
    lanes: [Lane; 2],
}

impl Backlog {
    /// Lists wait beyond `limit` bytes.
    pub fn new(message_bytes: usize, limit: usize) -> Backlog {
        let lanes = [limit.saturating_mul(2), limit].map(|limit| Lane { limit, ..Lane::default() });
        Backlog { message_bytes, lanes }
    }

    fn lane(&self, bytes: usize) -> usize {
        usize::from(bytes > self.message_bytes)
    }

    pub fn add(&mut self, stream: u32, claim: Claim) {
        let lane = &mut self.lanes[self.lane(claim.bytes)];
        match claim.is_waiting {
            true => _ = lane.waiting.insert(stream),
            false => lane.granted += claim.bytes,
        }
    }

    pub fn remove(&mut self, stream: u32, claim: Claim) {
        let lane = &mut self.lanes[self.lane(claim.bytes)];
        match claim.is_waiting {
            true => _ = lane.waiting.remove(&stream),
            false => lane.granted -= claim.bytes,
        }
    }

    /// The claim of a new call.
    pub fn claim(&self, request: &Request, unsent: usize) -> Claim {
        let bytes = values(request).min(LIST_MESSAGES) * self.message_bytes;
        let lane = &self.lanes[self.lane(bytes)];
        let is_waiting = match bytes {
            0 => unsent > lane.limit,
            _ => unsent + lane.granted > lane.limit || !lane.waiting.is_empty(),
        };
        Claim { bytes, is_waiting }
    }

    /// Whether there is room for the answer to a read. One that has waited may have grown a little.
    pub fn takes(&self, bytes: usize, claim: Claim, unsent: usize) -> bool {
        bytes <= 2 * claim.bytes || unsent <= self.lanes[self.lane(bytes)].limit
    }

    /// The stream of a waiting call that has room now.
    pub fn next(&self, unsent: usize) -> Option<u32> {
        let mut open = self.lanes.iter().filter(|lane| unsent + lane.granted <= lane.limit);
        open.find_map(|lane| lane.waiting.first().copied())
    }
}

/// Whether a request has no effect, and may have a large answer.
pub(super) fn is_repeatable(request: &Request) -> bool {
    match request {
        Request::Txn(txn) => check::is_read_only(txn),
        Request::Range(_)
        | Request::LeaseTimeToLive(_)
        | Request::LeaseLeases(_)
        | Request::MemberList(_)
        | Request::Leader(_) => true,
        _ => false,
    }
}

/// How many values an answer that cannot be made again may hold.
fn values(request: &Request) -> usize {
    match request {
        Request::Put(put) => usize::from(put.prev_kv),
        Request::DeleteRange(delete) => deleted_values(delete),
        Request::Txn(txn) if !check::is_read_only(txn) => txn_values(txn),
        Request::Auth(_) => 1,
        _ => 0,
    }
}

fn deleted_values(delete: &pb::DeleteRangeRequest) -> usize {
    usize::from(delete.prev_kv) * if delete.range_end.is_empty() { 1 } else { LIST_MESSAGES }
}

fn txn_values(txn: &pb::TxnRequest) -> usize {
    let of_op = |op: &pb::RequestOp| match &op.request {
        Some(Op::RequestRange(it)) if it.range_end.is_empty() || it.limit == 1 => 1,
        Some(Op::RequestRange(_)) => LIST_MESSAGES,
        Some(Op::RequestPut(put)) => usize::from(put.prev_kv),
        Some(Op::RequestDeleteRange(delete)) => deleted_values(delete),
        Some(Op::RequestTxn(nested)) => txn_values(nested),
        None => 0,
    };
    usize::max(txn.success.iter().map(of_op).sum(), txn.failure.iter().map(of_op).sum())
}
