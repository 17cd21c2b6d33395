//! Bucket `meta`: the consistent index and term, raft's configuration at that index, the storage
//! version, and compaction progress.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::bucket::META;
use super::error::{Problem, SchemaError, decode_number, decode_version};
use super::image::DatabaseImage;
use crate::message::SnapshotMark;
use crate::mvcc::Revision;
use crate::proto::raftpb::ConfState;
use crate::storage::database::BucketChange;
use crate::version::Version;

pub(super) const CONSISTENT_INDEX: &str = "consistent_index";
pub(super) const TERM: &str = "term";
const CONF_STATE: &str = "confState";
pub(super) const STORAGE_VERSION: &str = "storageVersion";
const SCHEDULED_COMPACT: &str = "scheduledCompactRev";
const FINISHED_COMPACT: &str = "finishedCompactRev";

#[derive(Serialize, Deserialize)]
struct ConfStateText {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    voters: Vec<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    learners: Vec<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    voters_outgoing: Vec<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    learners_next: Vec<u64>,
    #[serde(default)]
    auto_leave: bool,
}

/// The index and term of the last entry whose effects the same transaction makes durable.
pub fn consistent(index: u64, term: u64) -> [BucketChange; 2] {
    let row = |key: &'static str, value: u64| {
        BucketChange::put(META, Bytes::from_static(key.as_bytes()), big_endian(value))
    };
    [row(CONSISTENT_INDEX, index), row(TERM, term)]
}

/// Stores raft's configuration after a configuration change.
pub fn conf_state(conf_state: &ConfState) -> BucketChange {
    let text = ConfStateText {
        voters: conf_state.voters.clone(),
        learners: conf_state.learners.clone(),
        voters_outgoing: conf_state.voters_outgoing.clone(),
        learners_next: conf_state.learners_next.clone(),
        auto_leave: conf_state.auto_leave(),
    };
    let value = serde_json::to_vec(&text).expect("numbers and lists always have a JSON form");
    BucketChange::put(META, CONF_STATE, value)
}

/// Stores the storage version. `None` deletes the row, which does not exist before 3.6.
pub fn storage_version(version: Option<&Version>) -> BucketChange {
    match version {
        Some(version) => BucketChange::put(META, STORAGE_VERSION, version.to_string()),
        None => BucketChange::delete(META, STORAGE_VERSION),
    }
}

/// A compaction has begun.
pub fn scheduled_compact_revision(main: i64) -> BucketChange {
    BucketChange::put(META, SCHEDULED_COMPACT, encode_revision(main))
}

/// A compaction has finished.
pub fn finished_compact_revision(main: i64) -> BucketChange {
    BucketChange::put(META, FINISHED_COMPACT, encode_revision(main))
}

fn big_endian(value: u64) -> Bytes {
    Bytes::copy_from_slice(&value.to_be_bytes())
}

fn encode_revision(main: i64) -> Bytes {
    Bytes::copy_from_slice(&Revision::new(main, 0).bucket_key())
}

impl DatabaseImage {
    /// The index of the last applied entry. `None` or 0 before the first entry.
    ///
    /// # Errors
    ///
    /// If the row is not an eight-byte number.
    pub fn consistent_index(&self) -> Result<Option<u64>, SchemaError> {
        self.meta_number(CONSISTENT_INDEX)
    }

    /// The term of the last applied entry; 3.4 does not store it.
    ///
    /// # Errors
    ///
    /// If the row is not an eight-byte number.
    pub fn term(&self) -> Result<Option<u64>, SchemaError> {
        self.meta_number(TERM)
    }

    /// Raft's configuration; 3.4 does not store it.
    ///
    /// # Errors
    ///
    /// If the row is not the JSON that etcd writes.
    pub fn conf_state(&self) -> Result<Option<ConfState>, SchemaError> {
        let Some(value) = self.get(META, CONF_STATE) else { return Ok(None) };
        let text: ConfStateText = serde_json::from_slice(value)
            .map_err(|error| invalid_row(CONF_STATE, Problem::Text(error.to_string())))?;
        Ok(Some(ConfState {
            voters: text.voters,
            learners: text.learners,
            voters_outgoing: text.voters_outgoing,
            learners_next: text.learners_next,
            auto_leave: Some(text.auto_leave),
        }))
    }

    /// The database's log position. Missing values default to zero.
    ///
    /// # Errors
    ///
    /// If the row of the index, the term or raft's configuration is malformed.
    pub fn mark(&self) -> Result<SnapshotMark, SchemaError> {
        Ok(SnapshotMark {
            index: self.consistent_index()?.unwrap_or(0),
            term: self.term()?.unwrap_or(0),
            conf_state: self.conf_state()?,
        })
    }

    /// The storage version, stored since 3.6.
    ///
    /// # Errors
    ///
    /// If the row is not a version.
    pub fn storage_version(&self) -> Result<Option<Version>, SchemaError> {
        let value = self.get(META, STORAGE_VERSION);
        value.map(|value| decode_version(META, STORAGE_VERSION, value)).transpose()
    }

    /// Whether the database is in the format of 3.6 or later, which does not rely on a v2 store.
    pub fn has_storage_version(&self) -> bool {
        self.get(META, STORAGE_VERSION).is_some()
    }

    /// The revision of the last scheduled compaction.
    ///
    /// # Errors
    ///
    /// If the row is not an encoded revision, or is one above `Revision::LOADED_MAX`.
    pub fn scheduled_compact_revision(&self) -> Result<Option<i64>, SchemaError> {
        self.meta_revision(SCHEDULED_COMPACT)
    }

    /// The revision of the last finished compaction.
    ///
    /// # Errors
    ///
    /// If the row is not an encoded revision, or is one above `Revision::LOADED_MAX`.
    pub fn finished_compact_revision(&self) -> Result<Option<i64>, SchemaError> {
        self.meta_revision(FINISHED_COMPACT)
    }

    fn meta_number(&self, key: &'static str) -> Result<Option<u64>, SchemaError> {
        self.get(META, key).map(|value| decode_number(META, key.as_bytes(), value)).transpose()
    }

    fn meta_revision(&self, key: &'static str) -> Result<Option<i64>, SchemaError> {
        let Some(value) = self.get(META, key) else { return Ok(None) };
        if value.len() != Revision::BUCKET_KEY_LEN {
            return Err(invalid_row(
                key,
                Problem::Length { expected: Revision::BUCKET_KEY_LEN, found: value.len() },
            ));
        }
        match Revision::from_bucket_key(value) {
            Some((revision, _)) if revision.main <= Revision::LOADED_MAX => Ok(Some(revision.main)),
            _ => Err(invalid_row(key, Problem::Revision)),
        }
    }
}

fn invalid_row(key: &str, problem: Problem) -> SchemaError {
    SchemaError::new(META, key.as_bytes(), problem)
}
