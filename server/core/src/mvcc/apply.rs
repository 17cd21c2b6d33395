//! Puts, deletes and transactions. All checks run before any change, so a failed request has no
//! effect, and it fails identically on every member. The exception is a stored value that cannot be
//! read, after which the store must not be used.

use bytes::Bytes;

use super::change::Change;
use super::cost::units_of;
use super::fork::LeaseMove;
use super::keys::KeyRange;
use super::range::{self, Counting};
use super::revision::Revision;
use super::store::Store;
use super::txn::{self, Path};
use super::written::Written;
use crate::api::ApiError;
use crate::digest::{Digest, Part};
use crate::lease::Lessor;
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::response_op::Response;
use crate::proto::mvccpb::KeyValue;

/// Context shared by all operations of one request.
#[derive(Clone, Copy, Debug)]
struct Execution {
    /// The revision before the request.
    revision_before: i64,
    /// Whether a client of this member is waiting for the response.
    is_answered: bool,
}

/// What a put stores under its key, after `ignore_value` and `ignore_lease` are resolved.
#[derive(Clone, Copy)]
struct Put<'v> {
    value: &'v Bytes,
    /// 0 for no lease.
    lease: i64,
}

impl Store {
    /// Applies a put.
    ///
    /// # Errors
    ///
    /// If the lease does not exist, or if the put keeps the value or the lease of a missing key.
    /// `Stopped` if a stored value cannot be read.
    pub fn put(
        &mut self,
        request: &pb::PutRequest,
        lessor: &mut Lessor,
    ) -> Result<pb::PutResponse, ApiError> {
        // As in etcd, the lease is checked first here, but last in a transaction.
        if request.lease != 0 && !lessor.exists(request.lease) {
            return Err(ApiError::LeaseNotFound);
        }
        txn::check_put(&self.state, request, lessor)?;
        self.execute_put(request, lessor, self.begin())
    }

    /// Applies a delete.
    ///
    /// # Errors
    ///
    /// Only `Stopped`, if a stored value cannot be read.
    pub fn delete_range(
        &mut self,
        request: &pb::DeleteRangeRequest,
        lessor: &mut Lessor,
    ) -> Result<pb::DeleteRangeResponse, ApiError> {
        self.execute_delete(request, lessor, self.begin())
    }

    /// Applies a transaction atomically.
    ///
    /// # Errors
    ///
    /// If an operation of the chosen branch is invalid in this state, such as a put with an unknown
    /// lease; nothing is changed then. `Stopped` if a stored value cannot be read, which may leave
    /// the transaction half applied.
    pub fn txn(
        &mut self,
        request: &pb::TxnRequest,
        lessor: &mut Lessor,
    ) -> Result<pb::TxnResponse, ApiError> {
        self.apply_txn(request, lessor, self.begin())
    }

    /// Applies a transaction that no client of this member is waiting for. Its effect and its error
    /// are the same as with `txn`, but its ranges are not read.
    ///
    /// # Errors
    ///
    /// As `txn`.
    pub fn txn_unanswered(
        &mut self,
        request: &pb::TxnRequest,
        lessor: &mut Lessor,
    ) -> Result<(), ApiError> {
        let execution = Execution { is_answered: false, ..self.begin() };
        self.apply_txn(request, lessor, execution).map(drop)
    }

    /// Deletes the keys of a revoked lease, ascending, in one revision (none for no keys). The
    /// keys are not detached from the lease, which ceases to exist.
    pub fn delete_leased(&mut self, keys: &[Bytes]) {
        let execution = self.begin();
        self.spend(keys.len() as u64);
        let operations_before = self.counts.operations();
        self.counts.deletes += keys.len() as u64;
        self.counts.end_txn(operations_before);
        for key in keys {
            if self.is_live(key) {
                self.record(execution, key, None);
            }
        }
    }

    fn begin(&self) -> Execution {
        Execution { revision_before: self.state.revision, is_answered: true }
    }

    fn apply_txn(
        &mut self,
        request: &pb::TxnRequest,
        lessor: &mut Lessor,
        execution: Execution,
    ) -> Result<pb::TxnResponse, ApiError> {
        let mut units = 0;
        let mut path = Path::evaluate(&self.state, request, &mut units)?;
        self.spend(units);
        txn::check(&self.state, request, &mut path, lessor)?;
        path.rewind();
        let operations_before = self.counts.operations();
        let response = self.execute_txn(request, &mut path, lessor, execution)?;
        self.counts.end_txn(operations_before);
        Ok(pb::TxnResponse { header: self.state.header(), ..response })
    }

    /// Leaves the response header empty, as nested transactions require.
    fn execute_txn(
        &mut self,
        request: &pb::TxnRequest,
        path: &mut Path,
        lessor: &mut Lessor,
        execution: Execution,
    ) -> Result<pb::TxnResponse, ApiError> {
        let succeeded = path.enter();
        let ops = txn::branch(request, succeeded);
        let mut responses = Vec::new();
        for op in ops {
            let response = match &op.request {
                Some(Request::RequestRange(request)) if execution.is_answered => {
                    Some(Response::ResponseRange(self.execute_range(request, execution)?))
                }
                Some(Request::RequestPut(request)) => {
                    Some(Response::ResponsePut(self.execute_put(request, lessor, execution)?))
                }
                Some(Request::RequestDeleteRange(request)) => {
                    let response = self.execute_delete(request, lessor, execution)?;
                    Some(Response::ResponseDeleteRange(response))
                }
                Some(Request::RequestTxn(request)) => {
                    let response = self.execute_txn(request, path, lessor, execution)?;
                    Some(Response::ResponseTxn(Box::new(response)))
                }
                // A range that no client waits for has no effect, and neither has an empty
                // operation.
                Some(Request::RequestRange(_)) | None => None,
            };
            if execution.is_answered {
                responses.push(pb::ResponseOp { response });
            }
        }
        Ok(pb::TxnResponse { header: Some(pb::ResponseHeader::default()), succeeded, responses })
    }

    /// Reads a range within a transaction, so it sees the transaction's earlier changes.
    fn execute_range(
        &self,
        request: &pb::RangeRequest,
        execution: Execution,
    ) -> Result<pb::RangeResponse, ApiError> {
        // Planted defect: the range reads the state from before the transaction.
        if self.state.defect.is(Defect::TxnStaleRange) && request.revision == 0 {
            let before =
                pb::RangeRequest { revision: execution.revision_before, ..request.clone() };
            return self.execute_range(&before, execution);
        }
        let mut units = 0;
        self.counts.add_range();
        let response = range::range(&self.state, request, Counting::Range, &mut units);
        self.spend(units);
        let is_checked = response.is_ok() || self.read_failure().is_some();
        assert!(is_checked, "ranges are checked before the transaction executes");
        response
    }

    /// The current key-value pair of a key.
    fn read_live(&self, key: &[u8]) -> Result<Option<KeyValue>, ApiError> {
        let mut units = 0;
        let kv = self.state.live(key).map(|change| self.state.read(change, &mut units));
        self.spend(units);
        kv.transpose()
    }

    fn execute_put(
        &mut self,
        request: &pb::PutRequest,
        lessor: &mut Lessor,
        execution: Execution,
    ) -> Result<pb::PutResponse, ApiError> {
        self.spend(1);
        self.counts.puts += 1;
        let wants_previous = request.prev_kv && execution.is_answered;
        let needs_previous = wants_previous || request.ignore_value;
        let previous = if needs_previous { self.read_live(&request.key)? } else { None };
        let value = match &previous {
            Some(previous) if request.ignore_value => {
                self.spend(units_of(previous.value.len()));
                &previous.value
            }
            _ => &request.value,
        };
        self.counts.put_bytes += (request.key.len() + value.len()) as u64;
        let lease = if request.ignore_lease
            && let Some(previous) = self.state.live(&request.key)
        {
            previous.head().lease
        } else {
            request.lease
        };
        let old_lease = self.record(execution, &request.key, Some(Put { value, lease }));
        if old_lease != lease {
            // Planted defect: the key also stays attached to its old lease.
            if old_lease != 0 && !self.state.defect.is(Defect::LeaseNeverDetached) {
                lessor.detach(old_lease, &request.key);
            }
            if lease != 0 {
                // The copy keeps the lease from holding on to the buffer of the whole request.
                lessor.attach(lease, &Bytes::copy_from_slice(&request.key));
            }
        }
        let prev_kv = if wants_previous { previous } else { None };
        Ok(pb::PutResponse { header: self.state.header(), prev_kv })
    }

    fn execute_delete(
        &mut self,
        request: &pb::DeleteRangeRequest,
        lessor: &mut Lessor,
        execution: Execution,
    ) -> Result<pb::DeleteRangeResponse, ApiError> {
        self.counts.deletes += 1;
        let mut response = pb::DeleteRangeResponse::default();
        for key in self.live_keys(KeyRange::new(&request.key, &request.range_end)) {
            if request.prev_kv && execution.is_answered {
                response.prev_kvs.extend(self.read_live(&key)?);
            }
            let lease = self.record(execution, &key, None);
            if lease != 0 {
                lessor.detach(lease, &key);
            }
            response.deleted += 1;
        }
        response.header = self.state.header();
        Ok(response)
    }

    /// Records a put, or the delete of a live key if `put` is `None`. Returns the lease that the
    /// key was attached to, or 0 if it had none.
    fn record(&mut self, execution: Execution, key: &Bytes, put: Option<Put<'_>>) -> i64 {
        // The first change of a request opens the revision, which its later changes share.
        if self.state.revision == execution.revision_before {
            self.state.revision += 1;
            self.last_changes.clear();
        }
        assert_eq!(
            self.state.revision,
            execution.revision_before + 1,
            "a request makes one revision"
        );
        assert!(
            self.state.revision > self.state.compact_revision
                || self.state.defect.is(Defect::MvccRevFromRows),
            "a new revision is not compacted"
        );
        let revision = Revision::new(self.state.revision, self.last_changes.len() as i64);
        let lease = put.map_or(0, |put| put.lease);
        let mut lease_before = 0;
        let change = self.append(key, |newest| {
            let mut kv = KeyValue {
                key: key.clone(),
                create_revision: revision.main,
                mod_revision: revision.main,
                version: 1,
                value: put.map_or_else(Bytes::new, |put| put.value.clone()),
                lease,
            };
            match newest {
                Some(previous) if !previous.is_delete() => {
                    let previous = previous.head();
                    lease_before = previous.lease;
                    kv.create_revision = previous.create_revision;
                    // A damaged database can hold any version. It wraps, as in etcd.
                    kv.version = previous.version.wrapping_add(1);
                }
                _ => assert!(put.is_some(), "only a live key is deleted"),
            }
            Change::new(revision, put.is_none(), kv)
        });
        if lease != lease_before
            && let Some(moves) = &mut self.moves
        {
            moves.push(LeaseMove { key: change.owned_key(), from: lease_before, to: lease });
        }
        self.written.add(|| Written::Recorded(change.clone()));
        self.last_changes.push(change);
        lease_before
    }

    /// Adds a change that is later than all others to the history. `make` is given the newest
    /// change of the same key.
    pub(super) fn append(
        &mut self,
        key: &[u8],
        make: impl FnOnce(Option<&Change>) -> Change,
    ) -> Change {
        // The digest of the live pair that the change replaces. It stays 0 if there is none, which
        // leaves the sum in `live_digest` as it is.
        let mut replaced_digest = 0;
        let change = self.state.keys.append(key, |newest| {
            if let Some(put) = newest
                && !put.is_delete()
            {
                replaced_digest = put.head().digest();
            }
            make(newest)
        });
        let head = change.head();
        self.live_digest = self.live_digest.wrapping_sub(replaced_digest);
        if !change.is_delete() {
            self.live_digest = self.live_digest.wrapping_add(head.digest());
        }
        self.value_bytes_max = self.value_bytes_max.max(head.value.len());
        // Only uncompacted changes count in `Store::digest`, as members remove the others at
        // different times.
        if change.revision().main > self.state.compact_revision {
            let link = Digest::of(Part::Change).u64(head.digest()).u64(replaced_digest).finish();
            self.history_digest.push(link as u32);
        }
        self.state.log.push(change.clone());
        change
    }
}
