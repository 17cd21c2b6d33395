//! Loads ("pins") the on-disk values that a request will read, so that the request cannot block the
//! member on the disk. Each method returns `None` if a value is not in the page cache, or if there
//! are too many values. A worker must then run the request.

use std::borrow::Cow;

use super::change::Change;
use super::cost::units_of;
use super::keys::KeyRange;
use super::range::{self, Lookup};
use super::store::Store;
use super::txn;
use crate::api::ApiError;
use crate::proto::etcdserverpb as pb;
use crate::proto::etcdserverpb::compare::CompareTarget;
use crate::proto::etcdserverpb::range_request::SortTarget;
use crate::proto::etcdserverpb::request_op::Request;
use crate::stored::Pins;

/// Collects the pins of one request. The methods return whether all values could be pinned.
struct Pinner<'a> {
    store: &'a Store,
    pins: Pins,
    /// Whether a client waits for the response. Otherwise only the values that decide the effect
    /// are read.
    is_answered: bool,
    /// Whether the request reads a past revision. It may overwrite a value and then read the old
    /// one from the archive, so the archived copy must be pinned too.
    reads_past: bool,
}

impl Store {
    /// Whether any value may have to be read from the database's file.
    pub fn has_stored_values(&self) -> bool {
        self.state.log.has_archive()
    }

    /// Whether a read at a revision, or 0 for the current one, may need the database's file. Every
    /// positive revision counts as a past one, even if it is the current revision.
    pub fn has_stored_values_at(&self, revision: i64) -> bool {
        self.state.log.has_archived_current() || (revision > 0 && self.has_stored_values())
    }

    /// Answers a range request for one key, or returns `None` if that would wait for the disk.
    /// The request must have no `range_end`.
    pub fn try_get(
        &self,
        request: &pb::RangeRequest,
    ) -> Option<Result<pb::RangeResponse, ApiError>> {
        // A request that returns no value never reads the file.
        if request.keys_only {
            return Some(self.range(request));
        }
        self.spend(1);
        let response = match range::look_up(&self.state, request) {
            Ok(Lookup { response, put: Some(put) }) => {
                let mut pins = Pins::default();
                let kv = put.try_kv(&mut pins);
                self.spend(units_of(pins.read_bytes()));
                Ok(pb::RangeResponse { kvs: vec![kv?], ..response })
            }
            other => other.map(|lookup| lookup.response),
        };
        self.counts.add_range();
        Some(response)
    }

    /// Pins the values that a put reads. `is_answered` says whether a client waits for the
    /// response, which may return further values.
    pub fn pin_put(&self, request: &pb::PutRequest, is_answered: bool) -> Option<Pins> {
        self.pin(0, is_answered, |pinner| pinner.put(request))
    }

    /// Pins the values that a deletion reads.
    pub fn pin_delete(&self, request: &pb::DeleteRangeRequest, is_answered: bool) -> Option<Pins> {
        self.pin(0, is_answered, |pinner| pinner.delete(request))
    }

    /// Pins the values that a transaction reads.
    pub fn pin_txn(&self, request: &pb::TxnRequest, is_answered: bool) -> Option<Pins> {
        self.pin(highest_revision(request), is_answered, |pinner| pinner.txn(request))
    }

    /// Runs `add`, unless all values that the request can read are in memory. `revision` is
    /// positive if the request reads the past.
    #[inline]
    fn pin(
        &self,
        revision: i64,
        is_answered: bool,
        add: impl FnOnce(&mut Pinner<'_>) -> bool,
    ) -> Option<Pins> {
        let reads_past = revision > 0;
        let mut pinner = Pinner { store: self, pins: Pins::default(), is_answered, reads_past };
        let is_pinned = !self.has_stored_values_at(revision) || add(&mut pinner);
        self.spend(units_of(pinner.pins.read_bytes()));
        is_pinned.then_some(pinner.pins)
    }
}

/// The highest revision that a range of a transaction names; 0 if none does.
fn highest_revision(request: &pb::TxnRequest) -> i64 {
    let named = request.success.iter().chain(&request.failure).map(|op| match &op.request {
        Some(Request::RequestRange(range)) => range.revision,
        Some(Request::RequestTxn(nested)) => highest_revision(nested),
        _ => 0,
    });
    named.max().unwrap_or(0)
}

impl Pinner<'_> {
    /// Pins all values in the range, even those that the limit or a filter will leave out.
    fn range(&mut self, request: &pb::RangeRequest) -> bool {
        let is_read = !request.keys_only || request.sort_target() == SortTarget::Value;
        if !self.is_answered || !is_read || request.count_only {
            return true;
        }
        // A range at an unreadable revision fails without reading a value.
        let Ok(revision) = self.store.state.readable(request.revision) else { return true };
        self.pin_values(&request.key, &request.range_end, revision)
    }

    fn put(&mut self, request: &pb::PutRequest) -> bool {
        let is_read = request.ignore_value || (request.prev_kv && self.is_answered);
        !is_read || self.pin_values(&request.key, b"", self.store.revision())
    }

    fn delete(&mut self, request: &pb::DeleteRangeRequest) -> bool {
        let is_read = request.prev_kv && self.is_answered;
        !is_read || self.pin_values(&request.key, &request.range_end, self.store.revision())
    }

    /// Pins only values from before the transaction. The values that it writes are in memory.
    fn txn(&mut self, request: &pb::TxnRequest) -> bool {
        let store = self.store;
        for compare in &request.compare {
            if compare.target() == CompareTarget::Value
                && !self.pin_values(&compare.key, &compare.range_end, store.revision())
            {
                return false;
            }
        }
        // Only the branch that is taken needs pins. The comparisons' cost is discarded here,
        // because it is counted when the transaction runs.
        let succeeds = txn::succeeds(&store.state, request, &mut 0).expect("its values are pinned");
        txn::branch(request, succeeds).iter().all(|op| match &op.request {
            Some(Request::RequestRange(range)) => self.range(range),
            Some(Request::RequestPut(put)) => self.put(put),
            Some(Request::RequestDeleteRange(delete)) => self.delete(delete),
            Some(Request::RequestTxn(nested)) => self.txn(nested),
            None => true,
        })
    }

    /// Pins the values of the keys in a range at a revision.
    fn pin_values(&mut self, key: &[u8], range_end: &[u8], revision: i64) -> bool {
        let state = &self.store.state;
        let pin = |change: Cow<'_, Change>| {
            change.try_pin(&mut self.pins)
                && (!self.reads_past || state.logged(change.revision()).try_pin(&mut self.pins))
        };
        match KeyRange::new(key, range_end) {
            KeyRange::One(key) => state.live_at(key, revision).is_none_or(pin),
            range => state.live_range(range, revision, &mut 0).all(pin),
        }
    }
}
