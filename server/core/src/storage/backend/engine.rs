//! The storage engine that keeps the database in etcd's file format, bbolt.

use std::sync::Arc;

use bytes::Bytes;
use thiserror::Error;

use super::removed::RemovedRows;
use crate::planted::Planted;
use crate::storage::bolt::{self, Body, Bolt, BoltError, BoltOptions};
use crate::storage::database::{BucketChange, DatabaseSize};
use crate::storage::disk::{Disk, Path};
use crate::storage::schema::{self, DatabaseImage, HashScope, bucket};
use crate::stored::{Placed, Places};

/// The chunk size for sending a database.
const CHUNK_BYTES: usize = 256 * 1024;

/// A chunk of a database that is being transferred between members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The bytes that the receiver appends to its file.
    pub bytes: Bytes,
    /// Whether this is the final chunk.
    pub is_last: bool,
}

/// Opens bbolt files.
#[derive(Clone, Copy, Debug)]
pub struct BoltEngine {
    options: BoltOptions,
    chunk_bytes: usize,
}

impl BoltEngine {
    /// An engine that creates and opens files with these options.
    pub fn new(options: BoltOptions) -> BoltEngine {
        BoltEngine { options, chunk_bytes: CHUNK_BYTES }
    }

    /// Sets the chunk size for sending a database.
    pub fn in_chunks_of(self, chunk_bytes: usize) -> BoltEngine {
        BoltEngine { chunk_bytes, ..self }
    }

    /// Switches on planted defects.
    pub(super) fn with_defect(self, planted: Planted) -> BoltEngine {
        BoltEngine { options: BoltOptions { planted, ..self.options }, ..self }
    }

    /// Creates a new member's database in a new file, durably.
    ///
    /// # Errors
    ///
    /// If the file or its directory cannot be written or synced.
    pub fn create(&self, disk: &Arc<dyn Disk>, path: &Path) -> Result<(), DatabaseError> {
        let mut bolt = Bolt::create(Arc::clone(disk), path, self.options)?;
        Ok(schema::initialize(&mut bolt)?)
    }

    /// Opens the database in a file. A file without buckets is initialized.
    ///
    /// # Errors
    ///
    /// If the file is missing, locked, unreadable or damaged, or lacks a required bucket.
    pub fn open(&self, disk: &Arc<dyn Disk>, path: &Path) -> Result<Database, DatabaseError> {
        let mut bolt = Bolt::open_mapped(Arc::clone(disk), path, self.options)?;
        let buckets = bolt.read().buckets()?;
        // Like etcd, treat a zero-length file as an empty database.
        if buckets.is_empty() {
            schema::initialize(&mut bolt)?;
        } else if let [bucket, ..] = bucket::missing(&buckets)[..] {
            // Recreating the bucket would hide the loss of its rows.
            return Err(DatabaseError::NoBucket { path: path.to_owned(), bucket });
        }
        let places = bolt.reader().map(|(file, checksums)| Places::new(file, checksums));
        let disk = Arc::clone(disk);
        Ok(Database {
            bolt,
            disk,
            engine: *self,
            places,
            removed: RemovedRows::default(),
            keeps_stale_offsets: false,
        })
    }

    /// Lists the corruption in a database file, which must be openable but not currently open.
    ///
    /// # Errors
    ///
    /// If the file cannot be opened or read, or has no valid meta page.
    pub fn check(&self, disk: &dyn Disk, path: &Path) -> Result<Vec<String>, DatabaseError> {
        Ok(bolt::check(disk, path)?.iter().map(ToString::to_string).collect())
    }
}

/// An open database.
#[derive(Debug)]
pub struct Database {
    bolt: Bolt,
    disk: Arc<dyn Disk>,
    engine: BoltEngine,
    /// Where the rows of the `key` bucket are in the file, or `None` if the disk cannot be read
    /// from other threads. The store then keeps all values in memory.
    places: Option<Places>,
    removed: RemovedRows,
    /// A planted defect: a row's offset is not updated when a commit moves the row.
    pub(super) keeps_stale_offsets: bool,
}

impl Database {
    /// Applies changes in order, atomically and durably.
    ///
    /// # Errors
    ///
    /// If a change is invalid, a page is damaged, or the disk fails. After a failed write or sync,
    /// all later commits fail.
    pub fn commit(&mut self, changes: Vec<BucketChange>) -> Result<DatabaseSize, DatabaseError> {
        if let Some(places) = &self.places {
            self.removed.before_commit(&mut self.bolt, places, &changes);
        }
        // A commit moves every row of a leaf that it rewrites, so all their offsets are recorded.
        let record_places = |leaves: &_| {
            let Some(places) = &self.places else { return };
            let is_recorded =
                |row: &Placed<'_>| !self.keeps_stale_offsets || !places.reaches(row.id);
            // The rows are collected first, because `reaches` needs the lock that `place` holds.
            let rows: Vec<_> = schema::placed_rows(leaves).filter(is_recorded).collect();
            places.place(rows.into_iter());
        };
        Ok(self.bolt.commit_and_tell(changes, record_places)?.size)
    }

    /// Writes the checksum of the pages into a file that has none, because etcd wrote it.
    ///
    /// # Errors
    ///
    /// As `commit`.
    pub fn protect(&mut self) -> Result<(), DatabaseError> {
        if !self.bolt.has_checksum() {
            self.commit(Vec::new())?;
        }
        Ok(())
    }

    /// The current size.
    pub fn size(&self) -> DatabaseSize {
        self.bolt.size()
    }

    /// All rows of all buckets. It also records where the rows of the `key` bucket are, so that
    /// a store that is loaded from the image can read archived values.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or a page is damaged.
    pub fn image(&self) -> Result<DatabaseImage, DatabaseError> {
        let mut image = DatabaseImage::read(&self.bolt.read())?;
        let leaves = image.bucket(bucket::KEY).and_then(|rows| rows.leaves.as_ref());
        if let Some((places, leaves)) = self.places.as_ref().zip(leaves) {
            places.place(schema::placed_rows(leaves));
            image.places = Some(places.clone());
        }
        Ok(image)
    }

    /// The log position and cluster metadata: buckets `meta`, `cluster` and the membership buckets.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or a page is damaged.
    pub fn meta(&self) -> Result<DatabaseImage, DatabaseError> {
        let names = [bucket::CLUSTER, bucket::MEMBERS, bucket::MEMBERS_REMOVED, bucket::META];
        Ok(DatabaseImage::read_buckets(&self.bolt.read(), &names)?)
    }

    /// Pins the current state.
    pub fn pin(&self) -> Pinned {
        Pinned { body: self.bolt.body(), chunk_bytes: self.engine.chunk_bytes }
    }

    /// Writes a compact copy to a new file, durably.
    ///
    /// # Errors
    ///
    /// If a page is unreadable, or the copy cannot be written. The copy is then removed.
    pub fn copy_into(&self, path: &Path) -> Result<(), DatabaseError> {
        self.bolt.compact_into(Arc::clone(&self.disk), path, self.engine.options)?;
        Ok(())
    }

    /// The hash of all rows in `scope`.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or a page is damaged.
    pub fn hash(&self, scope: HashScope) -> Result<u32, DatabaseError> {
        Ok(schema::hash_file(&self.bolt.read(), scope)?)
    }

    /// Redirects the readers of stored rows from `original` to this database, which must be a copy
    /// of `original`.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or a page is damaged.
    pub fn inherit(&mut self, original: &Database) -> Result<(), DatabaseError> {
        if let Some((places, (file, checksums))) = original.places.clone().zip(self.bolt.reader()) {
            let leaves = self.bolt.read().leaves(bucket::KEY.as_bytes())?;
            places.move_to(file, checksums, schema::placed_rows(&leaves));
            self.places = Some(places);
        }
        self.bolt.forget_opened_leaves();
        Ok(())
    }

    /// Updates the path in error messages after the file was renamed.
    pub fn renamed(&mut self, path: &Path) {
        self.bolt.renamed(path);
    }
}

/// A point-in-time view of a database, unaffected by later commits.
#[derive(Debug)]
pub struct Pinned {
    body: Body,
    chunk_bytes: usize,
}

impl Pinned {
    /// The size of its transfer over the network.
    pub fn size_bytes(&self) -> u64 {
        self.body.state().size_bytes()
    }

    /// The next chunk of the transfer.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or a page is damaged.
    pub fn next_chunk(&mut self) -> Result<Chunk, DatabaseError> {
        let bytes = self.body.next_chunk(self.chunk_bytes)?;
        Ok(Chunk { bytes, is_last: self.body.remaining_bytes() == 0 })
    }

    /// The part of the transfer that `next_chunk` has not returned.
    pub fn body(&self) -> Body {
        self.body.clone()
    }
}

/// Why a database cannot be read or written.
#[derive(Debug, Error)]
pub enum DatabaseError {
    /// A required bucket is missing.
    #[error("{path}: bucket {bucket:?} is missing")]
    NoBucket {
        /// The file.
        path: String,
        /// The bucket's name.
        bucket: &'static str,
    },
    /// An error from the bbolt engine.
    #[error(transparent)]
    Bolt(#[from] BoltError),
}

impl DatabaseError {
    /// Whether the file's content is damaged.
    pub fn is_damage(&self) -> bool {
        match self {
            DatabaseError::NoBucket { .. } => true,
            DatabaseError::Bolt(error) => error.is_damage(),
        }
    }

    /// The affected file, for errors whose message does not name it.
    pub fn path(&self) -> Option<&Path> {
        match self {
            DatabaseError::Bolt(
                BoltError::Invalid { path }
                | BoltError::Version { path }
                | BoltError::Checksum { path }
                | BoltError::TooSmall { path, .. }
                | BoltError::Locked { path },
            ) => Some(path),
            _ => None,
        }
    }
}
