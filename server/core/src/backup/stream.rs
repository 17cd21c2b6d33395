//! Streams a database to a client as `Maintenance.Snapshot` responses.

use bytes::Bytes;

use super::sha256::{self, Sha256};
use super::stored_version;
use crate::config::CompatVersion;
use crate::proto::etcdserverpb::SnapshotResponse;
use crate::storage::bolt::{Body, BoltError};

/// How many bytes of the database one message carries, as in etcd.
pub const BLOB_BYTES: usize = 32_768;

/// A snapshot being sent. It holds a read transaction open until it is dropped.
#[derive(Debug)]
pub struct SnapshotStream {
    body: Body,
    version: String,
    /// The hash of the bytes sent so far, or `None` once the hash itself has been sent.
    hash: Option<Box<dyn Sha256>>,
}

impl SnapshotStream {
    /// Streams `body` in the format of the given etcd version.
    ///
    /// # Errors
    ///
    /// If a page cannot be read, or is damaged.
    pub fn new(body: Body, compat: CompatVersion) -> Result<SnapshotStream, BoltError> {
        let version = if compat > CompatVersion::V3_5 {
            stored_version(body.state())?
        } else {
            String::new()
        };
        Ok(SnapshotStream { body, version, hash: Some(sha256::begin()) })
    }

    /// The next message; none after the one with the hash.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or is damaged. The stream then never gets to its hash.
    pub fn next_message(&mut self) -> Result<Option<SnapshotResponse>, BoltError> {
        let Some(hash) = &mut self.hash else { return Ok(None) };
        let blob = if self.body.remaining_bytes() == 0 {
            Bytes::copy_from_slice(&self.hash.take().expect("it is not sent yet").finish())
        } else {
            let chunk = self.body.next_chunk(BLOB_BYTES)?;
            hash.add(&chunk);
            chunk
        };
        let remaining_bytes = self.body.remaining_bytes();
        let version = self.version.clone();
        Ok(Some(SnapshotResponse { header: None, remaining_bytes, blob, version }))
    }
}
