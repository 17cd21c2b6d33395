//! The schema in a database's file: writes the rows of a new file, and loads a file's rows.

use super::bucket::CREATED;
use super::image::{DatabaseImage, Rows};
use crate::storage::bolt::{Bolt, BoltError, ReadTx};

impl DatabaseImage {
    /// Reads all buckets.
    ///
    /// # Errors
    ///
    /// If a page cannot be read, or is damaged.
    pub fn read(tx: &ReadTx) -> Result<DatabaseImage, BoltError> {
        DatabaseImage::read_where(tx, |_| true)
    }

    /// Reads the named buckets, skipping those that do not exist.
    ///
    /// # Errors
    ///
    /// If a page cannot be read, or is damaged.
    pub fn read_buckets(tx: &ReadTx, names: &[&str]) -> Result<DatabaseImage, BoltError> {
        DatabaseImage::read_where(tx, |name| names.iter().any(|sought| name == sought.as_bytes()))
    }

    fn read_where(
        tx: &ReadTx,
        predicate: impl Fn(&[u8]) -> bool,
    ) -> Result<DatabaseImage, BoltError> {
        let mut image = DatabaseImage::new();
        for name in tx.buckets()?.into_iter().filter(|name| predicate(name)) {
            let rows = Rows::of(tx.leaves(&name)?);
            image.add(name, rows);
        }
        Ok(image)
    }
}

/// Writes a new member's initial buckets and rows to an empty database.
///
/// # Errors
///
/// If the database cannot be written or synced.
pub fn initialize(database: &mut Bolt) -> Result<(), BoltError> {
    database.create_buckets(&CREATED)?;
    database.commit([super::auth::first_auth_revision()])?;
    Ok(())
}
