//! Predicts the work of a request before it runs. A *cost* is an upper bound: a member hands costly
//! requests to a worker, so that they do not block its event loop. A *weight* is only an estimate,
//! by which jobs for workers are queued.
//!
//! The unit is a key visited, or a kibibyte that is hashed, copied or compared. The bounds leave
//! out reads of the database's file (`FILE_READ_UNITS`), which `pins` rules out separately.

use super::index::FANOUT;
use super::keys::KeyRange;
use super::range::{self, Counting};
use super::store::Store;
use crate::proto::etcdserverpb as pb;
use crate::proto::etcdserverpb::compare::CompareTarget;
use crate::proto::etcdserverpb::range_request::SortTarget;
use crate::proto::etcdserverpb::request_op::Request;

const UNIT_BYTES: u64 = 1_024;

/// The cap on the units of one value, which is above etcd's default limit on a request. The work on
/// a single value cannot be split, so counting more would gain nothing.
const VALUE_UNITS_MAX: u64 = 2_500;

/// How many values at the start of a range are sampled. The longest is the estimate for all values.
const SAMPLED_VALUES: usize = 4;

/// The cost of a read that may wait for the disk. It exceeds the limit of any step of the member.
pub(super) const FILE_READ_UNITS: u64 = 1 << 20;

/// The units for the bytes of one value or entry.
pub fn units_of(bytes: usize) -> u64 {
    (bytes as u64 / UNIT_BYTES).min(VALUE_UNITS_MAX)
}

/// The cost of a transaction's parts so far.
#[derive(Default)]
struct Sum {
    units: u64,
    /// The number of puts so far. Each may add a key that a later range visits.
    puts: u64,
}

impl Store {
    /// The most units that a range would spend.
    pub fn range_cost(&self, request: &pb::RangeRequest, counting: Counting) -> u64 {
        let state = &self.state;
        // A request for an unreadable revision fails before it visits a key.
        let Ok(revision) = state.readable(request.revision) else { return 1 };
        let count = state.count(KeyRange::new(&request.key, &request.range_end), state.revision);
        // Besides the keys that it fetches, the walk passes those that do not exist at `revision`.
        // Each of them is deleted now, or was created by a change after `revision`.
        let later = state.log.count_after(revision) as u64;
        let hidden = count.keys - count.live + later;
        let walked = count.keys.min((range::fetched_max(request) as u64).saturating_add(hidden));
        let counted = match counting {
            // A count takes the totals of whole subtrees from their census (`index::census`). It
            // visits keys only in the two leaves at the ends of the range, and in leaves that have
            // changed after `revision`: two for each change, which may have split its leaf.
            Counting::Range => count.keys.min(2 * FANOUT as u64 * (1 + later)),
            Counting::Chunk => 0,
        };
        1 + walked * self.key_units(request.sort_target() == SortTarget::Value) + counted
    }

    /// The units that a range is expected to take, with the bytes of the values that it returns.
    /// Unlike `range_cost`, this is no bound: it decides only how long the range waits for a
    /// worker.
    pub fn range_weight(&self, request: &pb::RangeRequest) -> u64 {
        let state = &self.state;
        let range = KeyRange::new(&request.key, &request.range_end);
        let count = state.count(range, state.revision);
        let found = count.live.min(range::fetched_max(request) as u64);
        // The estimate assumes that deleted keys are spread evenly.
        let walked = if found == count.live { count.keys } else { found * count.keys / count.live };
        let returned = if request.limit > 0 { found.min(request.limit as u64) } else { found };
        let histories = range.bounds().map(|(start, end)| state.keys.range(start, end));
        let sample = histories.into_iter().flatten().take(SAMPLED_VALUES);
        let bytes = sample.map(|history| history.newest().value_bytes() as u64).max().unwrap_or(0);
        1 + walked + if request.keys_only { 0 } else { returned * bytes / UNIT_BYTES }
    }

    /// Like `range_weight`, for a read-only transaction.
    pub fn txn_weight(&self, request: &pb::TxnRequest) -> u64 {
        let compared = request
            .compare
            .iter()
            .map(|compare| self.visited_max(&compare.key, &compare.range_end, 0));
        let ops = request.success.iter().chain(&request.failure).map(|op| match &op.request {
            Some(Request::RequestRange(range)) => self.range_weight(range),
            Some(Request::RequestTxn(nested)) => self.txn_weight(nested),
            _ => 0,
        });
        compared.chain(ops).sum()
    }

    /// The most units that a deletion would spend.
    pub fn delete_cost(&self, request: &pb::DeleteRangeRequest) -> u64 {
        self.visited_max(&request.key, &request.range_end, 0)
    }

    /// The most units that a transaction would spend. The sum stops early once it exceeds `enough`,
    /// so a result above `enough` says only that the bound is above it too.
    pub fn txn_cost(&self, request: &pb::TxnRequest, enough: u64) -> u64 {
        let mut sum = Sum::default();
        self.add_cost(request, enough, &mut sum);
        sum.units
    }

    /// Adds the cost of both branches, because evaluating the comparisons to choose one may itself
    /// be expensive.
    fn add_cost(&self, request: &pb::TxnRequest, enough: u64, sum: &mut Sum) {
        for compare in &request.compare {
            // Only the values of a range are charged. A single value is compared with an operand in
            // the request, so the request's size limits that work.
            let reads_values = compare.target() == CompareTarget::Value;
            sum.units += self.visited_max(&compare.key, &compare.range_end, 0)
                * self.key_units(reads_values && !compare.range_end.is_empty());
        }
        for op in request.success.iter().chain(&request.failure) {
            if sum.units > enough {
                return;
            }
            match &op.request {
                Some(Request::RequestRange(range)) => {
                    // Each key may be visited twice: once to read it and once to count it.
                    let units = 1 + self.key_units(range.sort_target() == SortTarget::Value);
                    sum.units += self.visited_max(&range.key, &range.range_end, sum.puts) * units;
                }
                Some(Request::RequestPut(put)) => {
                    sum.units += self.key_units(put.ignore_value);
                    sum.puts += 1;
                }
                Some(Request::RequestDeleteRange(delete)) => {
                    sum.units += self.visited_max(&delete.key, &delete.range_end, sum.puts);
                }
                Some(Request::RequestTxn(nested)) => self.add_cost(nested, enough, sum),
                None => {}
            }
        }
    }

    /// How many keys a walk of a range visits at most, after `puts` more puts.
    fn visited_max(&self, key: &[u8], range_end: &[u8], puts: u64) -> u64 {
        match KeyRange::new(key, range_end) {
            KeyRange::One(_) | KeyRange::Empty => 1,
            range => 1 + puts + self.state.count(range, self.state.revision).keys,
        }
    }

    /// The most that one key costs, with or without the work on its value.
    fn key_units(&self, reads_value: bool) -> u64 {
        1 + if reads_value { units_of(self.value_bytes_max) } else { 0 }
    }
}
