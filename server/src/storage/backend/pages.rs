//! The storage engine that keeps the database in etcd's file format, bbolt.
use std::sync::{Arc, Weak};

use super::engine::{Chunk, Database, DatabaseError, Engine, Pinned};
use crate::storage::bolt::{self, Bolt, BoltOptions, ReadTx};
use crate::storage::database::{BucketChange, DatabaseSize};
use crate::storage::disk::{Disk, Path};
use crate::storage::schema::{self, DatabaseImage, HashScope, Places, bucket};
use crate::stored::StoredRow;

/// The chunk size for sending a database.
const CHUNK_BYTES: usize = 256 * 1024;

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
}

impl Engine for BoltEngine {
    fn create(&self, disk: &Arc<dyn Disk>, path: &Path) -> Result<(), DatabaseError> {
        let mut bolt = Bolt::create(Arc::clone(disk), path, self.options)?;
        Ok(schema::initialize(&mut bolt)?)
    }

    fn open(&self, disk: &Arc<dyn Disk>, path: &Path) -> Result<Box<dyn Database>, DatabaseError> {
        let mut bolt = Bolt::open_mapped(Arc::clone(disk), path, self.options)?;
        let buckets = bolt.read().buckets()?;
        // Like etcd, treat a zero-length file as an empty database.
        if buckets.is_empty() {
            schema::initialize(&mut bolt)?;
        } else if let Some(bucket) =
            bucket::CREATED.into_iter().find(|name| buckets.iter().all(|it| it != name.as_bytes()))
        {
            // Recreating the bucket would hide the loss of its rows.
            return Err(DatabaseError::NoBucket { path: path.to_owned(), bucket });
        }
        let (places, disk) = (bolt.reader().map(Places::new), Arc::clone(disk));
        Ok(Box::new(BoltDatabase { bolt, disk, engine: *self, places, deleted: Vec::new() }))
    }

    fn check(&self, disk: &dyn Disk, path: &Path) -> Result<Vec<String>, DatabaseError> {
        Ok(bolt::check(disk, path)?.iter().map(ToString::to_string).collect())
    }
}

#[derive(Debug)]
struct BoltDatabase {
    bolt: Bolt,
    disk: Arc<dyn Disk>,
    engine: BoltEngine,
    places: Option<Places>,
    /// Deleted rows that a view may still read, each batch with a state that keeps their pages.
    deleted: Vec<(ReadTx, Vec<Weak<StoredRow>>)>,
}

impl BoltDatabase {
    /// Takes the stored rows out of a commit's changes.
    fn track(&mut self, changes: &mut [BucketChange]) {
        self.deleted.retain(|(_, rows)| rows.iter().any(|row| row.strong_count() > 0));
        let Some(places) = &self.places else { return };
        let replaced = places.replace(changes);
        if !replaced.is_empty() {
            self.deleted.push((self.bolt.read(), replaced.iter().map(Arc::downgrade).collect()));
        }
    }
}

impl Database for BoltDatabase {
    fn commit(&mut self, mut changes: Vec<BucketChange>) -> Result<DatabaseSize, DatabaseError> {
        self.track(&mut changes);
        let tell = |leaves: &_| self.places.iter().for_each(|places| places.written(leaves));
        let made = self.bolt.commit_and_tell(changes, tell)?;
        Ok(DatabaseSize { total_bytes: made.size_bytes, in_use_bytes: made.in_use_bytes })
    }

    fn size(&self) -> DatabaseSize {
        let (total_bytes, in_use_bytes) = (self.bolt.size_bytes(), self.bolt.in_use_bytes());
        DatabaseSize { total_bytes, in_use_bytes }
    }

    fn image(&self) -> Result<DatabaseImage, DatabaseError> {
        let mut image = DatabaseImage::read(&self.bolt.read())?;
        image.places = self.places.clone().filter(Places::is_unchanged);
        Ok(image)
    }

    fn pin(&mut self) -> Result<Box<dyn Pinned>, DatabaseError> {
        Ok(Box::new(PinnedPages { state: self.bolt.read(), chunk_bytes: self.engine.chunk_bytes }))
    }

    fn copy_into(&mut self, path: &Path) -> Result<(), DatabaseError> {
        self.bolt.compact_into(Arc::clone(&self.disk), path, self.engine.options)?;
        Ok(())
    }

    fn hash(&self, scope: HashScope) -> Result<u32, DatabaseError> {
        Ok(schema::hash_file(&self.bolt.read(), scope)?)
    }

    fn places(&self) -> Option<&Places> {
        self.places.as_ref()
    }

    fn inherit(&mut self, original: &Places) -> Result<(), DatabaseError> {
        if let Some(places) = self.places.as_ref().filter(|_| !original.is_empty()) {
            places.inherit(original, &self.bolt.read().leaves(bucket::KEY.as_bytes())?);
        }
        Ok(())
    }

    fn renamed(&mut self, path: &Path) {
        self.bolt.renamed(path);
    }
}

#[derive(Debug)]
struct PinnedPages {
    state: ReadTx,
    chunk_bytes: usize,
}

impl Pinned for PinnedPages {
    fn meta(&self) -> Result<DatabaseImage, DatabaseError> {
        let names = [bucket::CLUSTER, bucket::MEMBERS, bucket::MEMBERS_REMOVED, bucket::META];
        Ok(DatabaseImage::read_buckets(&self.state, &names)?)
    }

    fn size_bytes(&self) -> u64 {
        self.state.size_bytes()
    }

    fn chunk(&self, offset: u64) -> Result<Chunk, DatabaseError> {
        let left = self.state.size_bytes().saturating_sub(offset);
        let mut bytes = vec![0; left.min(self.chunk_bytes as u64) as usize];
        let read = self.state.read_body(offset, &mut bytes)?;
        assert_eq!(read, bytes.len(), "a chunk is read whole");
        assert!(read > 0 || left == 0, "every chunk advances the transfer");
        Ok(Chunk { is_last: bytes.len() as u64 == left, bytes: bytes.into() })
    }

    fn pages(&self) -> Option<ReadTx> {
        Some(self.state.clone())
    }
}
