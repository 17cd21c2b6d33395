//! A CRC-32C over a whole database: each bucket's name, then its keys and values, in order.
//! `etcdutl snapshot status` prints it. `Maintenance.Hash` returns it, excluding rows that may
//! differ between members (contract-cluster.md, sections 7.4 and 8.6).

use std::convert::Infallible;

use super::bucket::META;
use super::image::DatabaseImage;
use super::meta::{CONSISTENT_INDEX, STORAGE_VERSION, TERM};
use crate::config::CompatVersion;
use crate::storage::bolt::{BoltError, ReadTx};

/// Which rows are hashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HashScope {
    /// All of them.
    Everything,
    /// All but the `meta` rows that this etcd version skips, because they can differ between
    /// members with the same client data.
    Replicated(CompatVersion),
}

/// An incremental hasher. Buckets and rows must be added in order.
#[derive(Debug)]
pub struct DatabaseHasher {
    scope: HashScope,
    hash: u32,
    is_meta: bool,
}

impl DatabaseHasher {
    /// An empty hasher.
    pub fn new(scope: HashScope) -> DatabaseHasher {
        DatabaseHasher { scope, hash: 0, is_meta: false }
    }

    /// Starts the next bucket.
    pub fn bucket(&mut self, name: &[u8]) {
        self.is_meta = name == META.as_bytes();
        self.hash = crate::crc::append(self.hash, name);
    }

    /// Adds the current bucket's next row.
    pub fn row(&mut self, key: &[u8], value: &[u8]) {
        if self.is_meta && self.skips(key) {
            return;
        }
        self.hash = crate::crc::append(self.hash, key);
        self.hash = crate::crc::append(self.hash, value);
    }

    fn skips(&self, key: &[u8]) -> bool {
        let HashScope::Replicated(compat) = self.scope else { return false };
        let is = |name: &str| key == name.as_bytes();
        is(CONSISTENT_INDEX) || is(TERM) || (compat > CompatVersion::V3_5 && is(STORAGE_VERSION))
    }

    /// The hash.
    pub fn finish(&self) -> u32 {
        self.hash
    }
}

/// The hash of all rows of a file that are in `scope`, read page by page.
///
/// # Errors
///
/// If a page cannot be read, or is damaged.
pub fn hash_file(tx: &ReadTx, scope: HashScope) -> Result<u32, BoltError> {
    let mut hasher = DatabaseHasher::new(scope);
    for name in tx.buckets()? {
        hasher.bucket(&name);
        if !hasher.is_meta {
            hasher.hash = tx.checksum(&name, hasher.hash)?;
            continue;
        }
        tx.scan(&name, |key, value| {
            hasher.row(key, value);
            Ok::<(), BoltError>(())
        })?;
    }
    Ok(hasher.finish())
}

impl DatabaseImage {
    /// The hash of all rows in `scope`.
    pub fn hash(&self, scope: HashScope) -> u32 {
        let mut hasher = DatabaseHasher::new(scope);
        for (name, rows) in self.buckets() {
            hasher.bucket(name);
            let Ok(()) = rows.try_each(|key, value| {
                hasher.row(key, &value);
                Ok::<(), Infallible>(())
            });
        }
        hasher.finish()
    }
}
