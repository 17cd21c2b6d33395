//! Streams a database to a client as `Maintenance.Snapshot` responses.

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

use super::stored_version;
use crate::config::CompatVersion;
use crate::proto::etcdserverpb::SnapshotResponse;
use crate::storage::bolt::{BoltError, ReadTx};

/// How many bytes of the database one message carries, as in etcd.
pub const BLOB_BYTES: usize = 32_768;

/// A snapshot being sent. It holds a read transaction open until it is dropped.
#[derive(Debug)]
pub struct SnapshotStream {
    tx: ReadTx,
    version: String,
    sent: u64,
    /// The hash of the bytes sent so far, or `None` once the hash itself has been sent.
    hash: Option<Sha256>,
}

impl SnapshotStream {
    /// Streams the database as of `tx`, in the format of the given etcd version.
    ///
    /// # Errors
    ///
    /// If a page cannot be read, or is damaged.
    pub fn new(tx: ReadTx, compat: CompatVersion) -> Result<SnapshotStream, BoltError> {
        let version =
            if compat > CompatVersion::V3_5 { stored_version(&tx)? } else { String::new() };
        Ok(SnapshotStream { tx, version, sent: 0, hash: Some(Sha256::new()) })
    }

    /// The next message; none after the one with the hash.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or is shorter than its meta page claims.
    pub fn next_message(&mut self) -> Result<Option<SnapshotResponse>, BoltError> {
        let Some(hash) = &mut self.hash else { return Ok(None) };
        let left = self.tx.size_bytes() - self.sent;
        let blob = if left == 0 {
            let digest = hash.finalize_reset();
            self.hash = None;
            Bytes::copy_from_slice(&digest)
        } else {
            let mut chunk = vec![0; left.min(BLOB_BYTES as u64) as usize];
            self.tx.read_body(self.sent, &mut chunk)?;
            hash.update(&chunk);
            self.sent += chunk.len() as u64;
            chunk.into()
        };
        let remaining_bytes = self.tx.size_bytes() - self.sent;
        let version = self.version.clone();
        Ok(Some(SnapshotResponse { header: None, remaining_bytes, blob, version }))
    }
}
