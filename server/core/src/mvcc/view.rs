//! A read-only view of the store at one revision, which later writes do not affect.

use std::borrow::Cow;

use super::Change;
use super::hash;
use super::range::{self, Counting};
use super::state::StoreState;
use super::txn;
use crate::api::ApiError;
use crate::proto::etcdserverpb as pb;
use crate::stored::{DamagedPage, Places, ReadError};

/// An immutable view of the store, as of the revision at which it was taken.
#[derive(Clone, Debug)]
pub struct View {
    pub(super) state: StoreState,
}

impl View {
    /// The revision at which the view was taken.
    pub fn revision(&self) -> i64 {
        self.state.revision
    }

    /// The last compaction's revision, -1 before any.
    pub fn compact_revision(&self) -> i64 {
        self.state.compact_revision
    }

    /// Why a value could not be read from the database's file, if a request has failed for that.
    pub fn read_failure(&self) -> Option<&str> {
        self.state.read_failure.get().map(String::as_str)
    }

    /// See `Store::events`.
    pub fn events(&self, from_revision: i64) -> impl Iterator<Item = Cow<'_, Change>> {
        self.state.events(from_revision)
    }

    /// See `Store::kv_at`.
    pub fn kv_at(&self, key: &[u8], revision: i64) -> Option<Cow<'_, Change>> {
        self.state.kv_at(key, revision)
    }

    /// Serves a range request; the header has only the revision.
    ///
    /// # Errors
    ///
    /// If the revision is compacted or in the future, or the sort option is unknown.
    /// `Stopped` if a stored value cannot be read. `read_failure` then says why, and the member
    /// must stop.
    pub fn range(
        &self,
        request: &pb::RangeRequest,
        counting: Counting,
    ) -> Result<pb::RangeResponse, ApiError> {
        range::range(&self.state, request, counting, &mut 0)
    }

    /// Serves a read-only transaction.
    ///
    /// # Errors
    ///
    /// If a range of the chosen branch has a compacted or future revision, or an unknown sort
    /// option.
    /// `Stopped` if a stored value cannot be read. `read_failure` then says why, and the member
    /// must stop.
    ///
    /// # Panics
    ///
    /// If the transaction is not read-only.
    pub fn read_txn(&self, request: &pb::TxnRequest) -> Result<pb::TxnResponse, ApiError> {
        txn::read(&self.state, request, &mut 0)
    }

    /// Hash of the key space at a revision, 0 for the newest. The hashes of the last ten
    /// compactions stay available even though their revisions are compacted.
    ///
    /// # Errors
    ///
    /// If the revision is in the future, or is compacted and its hash was not kept.
    pub fn hash_kv(&self, revision: i64) -> Result<pb::HashKvResponse, ApiError> {
        hash::hash_kv(&self.state, revision)
    }

    /// Reads the store's whole database from the disk, and returns the first page that is damaged.
    ///
    /// # Errors
    ///
    /// If the file cannot be read.
    pub fn scrub(&self) -> Result<Option<DamagedPage>, ReadError> {
        self.state.database.as_ref().map_or(Ok(None), Places::scrub)
    }
}
