//! Backpressure: limits a connection's unsent responses by delaying calls. A call fails only if
//! the requests that wait exceed their own limit, which `GrpcConnection` enforces.
//!
//! A write cannot be repeated, so it waits for buffer space before the member executes it. A read
//! starts at once, because the size of its response is unknown. If the response does not fit, it is
//! dropped, and the read is repeated when there is space.

use std::collections::BTreeSet;

use detcd::api::{Request, check};
use detcd::proto::etcdserverpb as pb;
use pb::request_op::Request as Op;

/// The buffer space reserved for a list, that is, a response with any number of values, in
/// multiples of the maximum message size. The real size is unknown until the write has run, so this
/// is an estimate. A higher value lets fewer such writes run at once, and a lower one lets their
/// responses exceed the limit by more.
const LIST_MESSAGES: usize = 32;

/// A repeated read may exceed its claim by this factor, because the store may have grown while the
/// read waited. Without some slack it could be delayed again and again.
const GROWTH_FACTOR: usize = 2;

/// The buffer space that a call has reserved for its response, or is waiting for.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Claim {
    pub bytes: usize,
    pub is_waiting: bool,
}

/// A queue of calls whose responses are of a similar size.
#[derive(Debug, Default)]
struct Lane {
    /// No call starts while the connection's unsent bytes plus `granted` exceed this limit.
    limit: usize,
    /// The bytes reserved for the calls that the member is executing.
    granted: usize,
    /// The stream IDs of the delayed calls. The lowest ID is the oldest call.
    waiting: BTreeSet<u32>,
}

/// The claims of a connection's calls.
#[derive(Debug)]
pub(super) struct Backlog {
    message_bytes: usize,
    /// Calls whose responses have at most `message_bytes`. This lane's limit is twice that of
    /// `lists`, so small calls still start while lists wait.
    small: Lane,
    /// Calls with larger responses.
    lists: Lane,
}

impl Backlog {
    /// `message_bytes` is the maximum size of a request, and so of one value. Lists are delayed
    /// once more than `limit` bytes are unsent or reserved.
    pub fn new(message_bytes: usize, limit: usize) -> Backlog {
        let lane = |limit| Lane { limit, ..Lane::default() };
        Backlog { message_bytes, small: lane(limit.saturating_mul(2)), lists: lane(limit) }
    }

    /// The lane for a response of `bytes`.
    fn lane(&mut self, bytes: usize) -> &mut Lane {
        if bytes > self.message_bytes { &mut self.lists } else { &mut self.small }
    }

    pub fn add(&mut self, stream: u32, claim: Claim) {
        let lane = self.lane(claim.bytes);
        if claim.is_waiting {
            lane.waiting.insert(stream);
        } else {
            lane.granted += claim.bytes;
        }
    }

    pub fn remove(&mut self, stream: u32, claim: Claim) {
        let lane = self.lane(claim.bytes);
        if claim.is_waiting {
            lane.waiting.remove(&stream);
        } else {
            lane.granted -= claim.bytes;
        }
    }

    /// Decides how much space a new call needs, and whether it must wait for that space.
    pub fn claim(&mut self, request: &Request, unsent: usize) -> Claim {
        // A transaction with many operations reserves no more than one list. Otherwise a single
        // claim could exceed the whole limit, and delay all other lists.
        let bytes = estimated_values(request).min(LIST_MESSAGES) * self.message_bytes;
        let lane = self.lane(bytes);
        let is_waiting = match bytes {
            // A read, or a write that returns no value, reserves nothing. It takes no space from
            // earlier calls, so it need not queue behind them.
            0 => unsent > lane.limit,
            _ => unsent + lane.granted > lane.limit || !lane.waiting.is_empty(),
        };
        Claim { bytes, is_waiting }
    }

    /// Whether a read's response of `bytes` may be sent: it is at most `GROWTH_FACTOR` times its
    /// claim, or the `unsent` bytes are within its lane's limit. One response may therefore exceed
    /// the limit by its whole size.
    pub fn has_room(&mut self, bytes: usize, claim: Claim, unsent: usize) -> bool {
        bytes <= GROWTH_FACTOR * claim.bytes || unsent <= self.lane(bytes).limit
    }

    /// The stream of the oldest waiting call in a lane that is within its limit. Small calls go
    /// before lists.
    pub fn next_ready(&self, unsent: usize) -> Option<u32> {
        let mut open = [&self.small, &self.lists]
            .into_iter()
            .filter(|lane| unsent + lane.granted <= lane.limit);
        open.find_map(|lane| lane.waiting.first().copied())
    }
}

/// Whether a request has no effect, and may have a large response.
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

/// Estimates how many values the response to a write holds. A list counts as `LIST_MESSAGES`. Reads
/// count as 0, because they can be repeated.
fn estimated_values(request: &Request) -> usize {
    match request {
        Request::Put(put) => usize::from(put.prev_kv),
        Request::DeleteRange(delete) => deleted_values(delete),
        Request::Txn(txn) if !check::is_read_only(txn) => txn_values(txn),
        // A user or a role, or a list of them, is estimated at one value.
        Request::Auth(_) => 1,
        // Any other request is a read, or its response holds no stored value.
        _ => 0,
    }
}

fn deleted_values(delete: &pb::DeleteRangeRequest) -> usize {
    if !delete.prev_kv {
        return 0;
    }
    if delete.range_end.is_empty() { 1 } else { LIST_MESSAGES }
}

fn txn_values(txn: &pb::TxnRequest) -> usize {
    let of_op = |op: &pb::RequestOp| match &op.request {
        Some(Op::RequestRange(range)) if range.range_end.is_empty() || range.limit == 1 => 1,
        Some(Op::RequestRange(_)) => LIST_MESSAGES,
        Some(Op::RequestPut(put)) => usize::from(put.prev_kv),
        Some(Op::RequestDeleteRange(delete)) => deleted_values(delete),
        Some(Op::RequestTxn(nested)) => txn_values(nested),
        None => 0,
    };
    usize::max(txn.success.iter().map(of_op).sum(), txn.failure.iter().map(of_op).sum())
}
