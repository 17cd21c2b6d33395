//! A database whose rows are kept in the harness's memory. The virtual disk holds only one sector,
//! which identifies a state.
//!
//! A commit is one small write and a sync, which determine the prefix of commits that survives a
//! crash. The states of all commits are retained, most of them as changes to an earlier one. A file
//! that is copied, renamed or sent identifies the same state. Pages and their failures are not
//! modelled.

use std::cell::RefCell;
use std::hash::Hasher;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use detcd::storage::backend::{Chunk, Database, DatabaseError, Engine, Pinned};
use detcd::storage::database::{BucketChange, DatabaseSize};
use detcd::storage::disk::{Disk, File, Path};
use detcd::storage::schema::DatabaseImage;
use detsim_kernel::trace::TraceHasher;

use super::PIECE_BYTES;
use super::interner::Interner;

/// The first bytes of a database file.
const MAGIC: &[u8; 8] = b"detsimdb";
/// Magic, state, consistent index, checksum.
const FILE_BYTES: usize = 32;
/// Sizes are reported in whole pages, as for a real database file.
const PAGE: u64 = 4_096;
/// The number of pages in an empty database.
const EMPTY_PAGES: u64 = 5;
/// The per-row overhead.
const ROW_BYTES: u64 = 24;
/// The most commits that opening a database has to apply again.
const CHAIN_MAX: usize = 32;

/// A state of a database.
#[derive(Clone, Debug, Default)]
struct Contents {
    image: DatabaseImage,
    /// The total size of all rows.
    row_bytes: u64,
    /// The peak of `row_bytes` since the last defragmentation.
    most_bytes: u64,
}

impl Contents {
    fn apply(&mut self, changes: &[BucketChange]) {
        for change in changes {
            let bytes = |value: &Bytes| (change.key.len() + value.len()) as u64 + ROW_BYTES;
            let before = self.image.replace(change).as_ref().map_or(0, bytes);
            let after = change.value.as_ref().map_or(0, bytes);
            self.row_bytes = self.row_bytes + after - before;
        }
        self.most_bytes = self.most_bytes.max(self.row_bytes);
    }

    fn size(&self) -> DatabaseSize {
        let size = |bytes: u64| (EMPTY_PAGES + bytes.div_ceil(PAGE)) * PAGE;
        DatabaseSize { total_bytes: size(self.most_bytes), in_use_bytes: size(self.row_bytes) }
    }
}

/// How a state is retained. After each whole one, the next commits copy the nodes that they change.
#[derive(Debug)]
enum Retained {
    Whole(Contents),
    /// The state of this number, with these changes applied.
    After(u64, Vec<BucketChange>),
}

/// States by their number, for all databases of a world.
type States = Rc<RefCell<Vec<Retained>>>;

/// The engine for logical databases, which holds their rows.
#[derive(Clone, Debug, Default)]
pub struct LogicalEngine {
    states: States,
    /// The values of rows.
    values: Rc<RefCell<Interner>>,
}

impl LogicalEngine {
    fn add(&self, state: Retained) -> u64 {
        let mut states = self.states.borrow_mut();
        states.push(state);
        states.len() as u64 - 1
    }

    /// The state of this number, and how many commits lie between it and a whole one.
    fn state(&self, number: u64) -> Option<(Contents, usize)> {
        match self.states.borrow().get(number as usize)? {
            Retained::Whole(state) => Some((state.clone(), 0)),
            Retained::After(before, changes) => {
                let (mut state, chain) = self.state(*before)?;
                state.apply(changes);
                Some((state, chain + 1))
            }
        }
    }
}

impl Engine for LogicalEngine {
    fn create(&self, disk: &Arc<dyn Disk>, path: &Path) -> Result<(), DatabaseError> {
        let state = Contents { image: DatabaseImage::initial(), ..Contents::default() };
        let name = name_of(self.add(Retained::Whole(state)), 0);
        write_new(&**disk, path, &name)
    }

    fn open(&self, disk: &Arc<dyn Disk>, path: &Path) -> Result<Box<dyn Database>, DatabaseError> {
        let mut file = disk.open(path).map_err(DatabaseError::io("open", path))?;
        file.try_lock().map_err(DatabaseError::io("flock", path))?;
        let mut bytes = [0; FILE_BYTES];
        let read = file.read_at(0, &mut bytes).map_err(DatabaseError::io("read", path))?;
        let number = number_in(&bytes[..read]);
        let Some((number, (state, chain))) = number.zip(number.and_then(|it| self.state(it)))
        else {
            return Err(DatabaseError::Invalid { path: path.to_owned() });
        };
        Ok(Box::new(LogicalDatabase {
            engine: self.clone(),
            disk: Arc::clone(disk),
            path: path.to_owned(),
            file,
            number,
            state,
            chain,
            has_failed: false,
        }))
    }
}

/// Encodes the file content that identifies a state.
fn name_of(number: u64, consistent_index: u64) -> [u8; FILE_BYTES] {
    let mut bytes = [0; FILE_BYTES];
    bytes[..8].copy_from_slice(MAGIC);
    bytes[8..16].copy_from_slice(&number.to_le_bytes());
    bytes[16..24].copy_from_slice(&consistent_index.to_le_bytes());
    let mut checksum = TraceHasher::default();
    checksum.write(&bytes[..24]);
    bytes[24..].copy_from_slice(&checksum.finish().to_le_bytes());
    bytes
}

/// Decodes the state number from a file's content.
fn number_in(bytes: &[u8]) -> Option<u64> {
    let bytes: &[u8; FILE_BYTES] = bytes.try_into().ok()?;
    let number = u64::from_le_bytes(bytes[8..16].try_into().ok()?);
    let index = u64::from_le_bytes(bytes[16..24].try_into().ok()?);
    (name_of(number, index) == *bytes).then_some(number)
}

fn write_new(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<(), DatabaseError> {
    let mut file = disk.create(path).map_err(DatabaseError::io("open", path))?;
    file.write_at(0, bytes).map_err(DatabaseError::io("write", path))?;
    file.sync_data().map_err(DatabaseError::io("fdatasync", path))
}

fn consistent_index(image: &DatabaseImage) -> u64 {
    image.consistent_index().ok().flatten().unwrap_or(0)
}

#[derive(Debug)]
struct LogicalDatabase {
    engine: LogicalEngine,
    disk: Arc<dyn Disk>,
    path: String,
    file: Box<dyn File>,
    number: u64,
    state: Contents,
    /// The commits since the last state that was retained whole.
    chain: usize,
    has_failed: bool,
}

impl LogicalDatabase {
    fn name(&self) -> [u8; FILE_BYTES] {
        name_of(self.number, consistent_index(&self.state.image))
    }

    fn write(&mut self) -> Result<(), DatabaseError> {
        let name = self.name();
        self.file.write_at(0, &name).map_err(DatabaseError::io("write", &*self.path))?;
        self.file.sync_data().map_err(DatabaseError::io("fdatasync", &*self.path))
    }
}

impl Database for LogicalDatabase {
    fn commit(&mut self, mut changes: Vec<BucketChange>) -> Result<DatabaseSize, DatabaseError> {
        if self.has_failed {
            return Err(DatabaseError::Failed);
        }
        for value in changes.iter_mut().filter_map(|change| change.value.as_mut()) {
            self.engine.values.borrow_mut().intern(value);
        }
        self.state.apply(&changes);
        self.chain = (self.chain + 1) % CHAIN_MAX;
        self.number = self.engine.add(match self.chain {
            0 => Retained::Whole(self.state.clone()),
            _ => Retained::After(self.number, changes),
        });
        let written = self.write();
        self.has_failed = written.is_err();
        written.map(|()| self.size())
    }

    fn size(&self) -> DatabaseSize {
        self.state.size()
    }

    fn image(&self) -> Result<DatabaseImage, DatabaseError> {
        Ok(self.state.image.clone())
    }

    fn pin(&mut self) -> Result<Box<dyn Pinned>, DatabaseError> {
        let (name, state) = (self.name(), self.state.clone());
        Ok(Box::new(PinnedState { name, state }))
    }

    fn copy_into(&mut self, path: &Path) -> Result<(), DatabaseError> {
        let state = Contents { most_bytes: self.state.row_bytes, ..self.state.clone() };
        let index = consistent_index(&state.image);
        let name = name_of(self.engine.add(Retained::Whole(state)), index);
        write_new(&*self.disk, path, &name)
    }
}

#[derive(Debug)]
struct PinnedState {
    name: [u8; FILE_BYTES],
    state: Contents,
}

impl Pinned for PinnedState {
    fn meta(&self) -> Result<DatabaseImage, DatabaseError> {
        Ok(self.state.image.clone())
    }

    fn size_bytes(&self) -> u64 {
        self.state.size().total_bytes
    }

    /// The file is padded to the database's size.
    fn chunk(&self, offset: u64) -> Result<Chunk, DatabaseError> {
        let left = self.size_bytes().saturating_sub(offset) as usize;
        let mut bytes = vec![0; left.min(PIECE_BYTES)];
        if offset == 0 {
            bytes[..FILE_BYTES].copy_from_slice(&self.name);
        }
        Ok(Chunk { is_last: bytes.len() == left, bytes: bytes.into() })
    }
}

#[cfg(test)]
mod tests {
    use detsim_hosts::disk::{DiskTimes, VirtualDisk};
    use detsim_kernel::seed::Streams;

    use super::*;

    fn row(key: usize, value: Option<&'static str>) -> BucketChange {
        BucketChange {
            bucket: "key",
            key: key.to_string().into(),
            value: value.map(Bytes::from),
            stored: None,
        }
    }

    fn created() -> (LogicalEngine, Arc<dyn Disk>) {
        let disk = VirtualDisk::new(DiskTimes::SSD, Streams::new(1).stream("disk"));
        let (engine, disk) = (LogicalEngine::default(), Arc::new(disk) as Arc<dyn Disk>);
        engine.create(&disk, "db").unwrap();
        (engine, disk)
    }

    #[test]
    fn a_database_opens_as_it_was_left_after_any_number_of_commits() {
        let (engine, disk) = created();
        for key in 1..3 * CHAIN_MAX {
            let mut database = engine.open(&disk, "db").unwrap();
            let rows: Vec<_> =
                database.image().unwrap().rows("key").map(|it| it.0.clone()).collect();
            assert_eq!(rows, Vec::from_iter((key > 1).then(|| (key - 1).to_string())));
            database.commit(vec![row(key, Some("v")), row(key - 1, None)]).unwrap();
        }
        let states = engine.states.borrow();
        assert_eq!(states.iter().filter(|it| matches!(it, Retained::Whole(_))).count(), 3);
    }

    #[test]
    fn a_row_that_one_commit_adds_and_removes_takes_no_space() {
        let (engine, disk) = created();
        let mut database = engine.open(&disk, "db").unwrap();
        let empty = database.size();
        assert_eq!(database.commit(vec![row(1, Some("v")), row(1, None)]).unwrap(), empty);
    }
}
