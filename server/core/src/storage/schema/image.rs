//! A whole database in memory: all rows of all buckets, in order.
//!
//! Unknown buckets are preserved. Clones are copy-on-write, so changing one does not affect the
//! others.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use bytes::Bytes;
use imbl::{OrdMap, ordmap};

use super::{auth, bucket};
use crate::storage::bolt::Leaves;
use crate::storage::database::BucketChange;
use crate::stored::Places;

/// The rows of one bucket. They stay in the file's leaf pages while they are only scanned; a map is
/// built lazily for any other access.
#[derive(Clone, Debug, Default)]
pub struct Rows {
    /// The leaves that the rows were read from, until a row changes.
    pub(crate) leaves: Option<Leaves>,
    /// The same rows, once anything but a scan has needed them.
    map: OnceLock<OrdMap<Bytes, Bytes>>,
}

impl Rows {
    /// Rows backed by a file's leaf pages.
    pub(super) fn of(leaves: Leaves) -> Rows {
        Rows { leaves: Some(leaves), map: OnceLock::new() }
    }

    fn map(&self) -> &OrdMap<Bytes, Bytes> {
        let read = || self.leaves.iter().flat_map(Leaves::shared_rows).collect();
        self.map.get_or_init(read)
    }

    fn map_mut(&mut self) -> &mut OrdMap<Bytes, Bytes> {
        // Build the map before the leaves are dropped.
        self.map();
        self.leaves = None;
        self.map.get_mut().expect("the map was just built")
    }

    /// The rows, ascending by key.
    pub fn iter(&self) -> ordmap::Iter<'_, Bytes, Bytes, imbl::shared_ptr::DefaultSharedPtr> {
        self.map().iter()
    }

    /// Calls `take` on each row in key order, stopping at the first error. Cheaper than `iter` for
    /// rows that come from a file.
    ///
    /// # Errors
    ///
    /// The first error that `take` returns.
    pub fn try_each<E>(
        &self,
        mut take: impl FnMut(&[u8], Bytes) -> Result<(), E>,
    ) -> Result<(), E> {
        match &self.leaves {
            Some(leaves) => leaves.shared_rows().try_for_each(|(key, value)| take(&key, value)),
            None => self.map().iter().try_for_each(|(key, value)| take(key, value.clone())),
        }
    }
}

impl<'r> IntoIterator for &'r Rows {
    type Item = (&'r Bytes, &'r Bytes);
    type IntoIter = ordmap::Iter<'r, Bytes, Bytes, imbl::shared_ptr::DefaultSharedPtr>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl PartialEq for Rows {
    fn eq(&self, other: &Rows) -> bool {
        self.map() == other.map()
    }
}

impl Eq for Rows {}

/// All rows by bucket. Each bucket's module adds typed accessors, which fail on malformed rows.
#[derive(Clone, Debug, Default)]
pub struct DatabaseImage {
    buckets: BTreeMap<Bytes, Rows>,
    /// The locations of rows in the database file, if a store that is loaded from this image can
    /// leave its values on disk.
    pub(crate) places: Option<Places>,
}

impl PartialEq for DatabaseImage {
    fn eq(&self, other: &DatabaseImage) -> bool {
        self.buckets == other.buckets
    }
}

impl Eq for DatabaseImage {}

impl DatabaseImage {
    /// An image without buckets.
    pub fn new() -> DatabaseImage {
        DatabaseImage::default()
    }

    /// The database of a new member that has not applied any entry.
    pub fn initial() -> DatabaseImage {
        let mut image = DatabaseImage::new();
        for name in bucket::CREATED {
            image.create_bucket(Bytes::from_static(name.as_bytes()));
        }
        image.apply(&[auth::first_auth_revision()]);
        image
    }

    /// Adds a bucket if it does not exist.
    pub fn create_bucket(&mut self, name: Bytes) {
        self.buckets.entry(name).or_default();
    }

    /// Adds a bucket with its rows, unless the bucket exists.
    pub(super) fn add(&mut self, name: Bytes, rows: Rows) {
        self.buckets.entry(name).or_insert(rows);
    }

    /// Adds a row, creating its bucket if needed.
    pub fn insert(&mut self, bucket: Bytes, key: Bytes, value: Bytes) {
        self.buckets.entry(bucket).or_default().map_mut().insert(key, value);
    }

    /// Applies changes in order. Any change creates its bucket, even a deletion.
    pub fn apply(&mut self, changes: &[BucketChange]) {
        for change in changes {
            self.replace(change);
        }
    }

    /// Applies a change, and returns the value that the row had.
    pub fn replace(&mut self, change: &BucketChange) -> Option<Bytes> {
        let name = Bytes::from_static(change.bucket.as_bytes());
        let rows = self.buckets.entry(name).or_default().map_mut();
        match &change.value {
            Some(value) => rows.insert(change.key.clone(), value.clone()),
            None => rows.remove(&change.key),
        }
    }

    /// The value of a row.
    pub fn get(&self, bucket: &str, key: impl AsRef<[u8]>) -> Option<&Bytes> {
        self.bucket(bucket)?.map().get(key.as_ref())
    }

    /// The rows of a bucket in key order; empty if the bucket does not exist.
    pub fn rows(&self, bucket: &str) -> impl DoubleEndedIterator<Item = (&Bytes, &Bytes)> {
        self.bucket(bucket).into_iter().flatten()
    }

    /// The rows of a bucket, if it exists.
    pub fn bucket(&self, name: &str) -> Option<&Rows> {
        self.buckets.get(name.as_bytes())
    }

    /// All buckets with their rows, ascending by name.
    pub fn buckets(&self) -> impl Iterator<Item = (&Bytes, &Rows)> {
        self.buckets.iter()
    }
}
