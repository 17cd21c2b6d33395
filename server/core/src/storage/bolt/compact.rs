//! Defragmentation: copies all rows into a new file, as etcd does. The caller replaces the original
//! with the copy.

use std::sync::Arc;

use bytes::Bytes;

use super::error::BoltError;
use super::node::Row;
use super::write::Transaction;
use super::{Bolt, BoltOptions};
use crate::storage::disk::{Disk, Path};

/// The number of rows copied per transaction, which is etcd's `defragLimit`.
const PUTS_PER_TRANSACTION: usize = 10_000;
/// A transaction also ends once its values have this size, which bounds the memory of a copy.
const BYTES_PER_TRANSACTION: usize = 8 << 20;

/// A step of the copy.
enum Step {
    Bucket(Bytes),
    Row { bucket: Bytes, key: Bytes, value: Bytes },
}

impl Bolt {
    /// Copies the last committed state to a new file at `path` on `disk`, replacing any existing
    /// file. A copy that fails is removed.
    ///
    /// # Errors
    ///
    /// If a page is unreadable, the copy cannot be written, or there are nested buckets, which etcd
    /// does not use.
    pub fn compact_into(
        &self,
        disk: Arc<dyn Disk>,
        path: &Path,
        options: BoltOptions,
    ) -> Result<Bolt, BoltError> {
        let copy = Bolt::create(Arc::clone(&disk), path, options);
        copy.and_then(|copy| self.copy_rows(copy)).inspect_err(|_| disk.discard(path))
    }

    fn copy_rows(&self, mut copy: Bolt) -> Result<Bolt, BoltError> {
        let tx = self.read();
        let mut batch = Vec::new();
        let mut puts = 0;
        let mut bytes = 0;
        for bucket in tx.buckets()? {
            batch.push(Step::Bucket(bucket.clone()));
            for element in tx.rows(&bucket)?.elements() {
                let Row { key, value, is_bucket } = element?;
                if is_bucket {
                    return Err(BoltError::incompatible(&bucket));
                }
                if puts == PUTS_PER_TRANSACTION || bytes >= BYTES_PER_TRANSACTION {
                    copy.transact(|transaction| write(transaction, &mut batch))?;
                    (puts, bytes) = (0, 0);
                }
                puts += 1;
                bytes += value.len();
                batch.push(Step::Row { bucket: bucket.clone(), key, value });
            }
        }
        copy.transact(|transaction| write(transaction, &mut batch))?;
        Ok(copy)
    }
}

/// Writes the steps of `batch`, and leaves it empty.
fn write(transaction: &mut Transaction<'_>, batch: &mut Vec<Step>) -> Result<(), BoltError> {
    for step in batch.drain(..) {
        match step {
            Step::Bucket(name) => transaction.create(&name)?,
            Step::Row { bucket, key, value } => {
                transaction.put(&bucket, key, value)?;
                // The rows arrive in key order, so pages need little room for later insertions. The
                // setting lasts only for this transaction, and a bucket may span several.
                transaction.set_sequential(&bucket)?;
            }
        }
    }
    Ok(())
}
