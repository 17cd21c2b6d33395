//! The snapshot files of a run, which clients save, or a scenario imports or generates. This module
//! assembles, stores, reads and damages them.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;

use bytes::Bytes;
use detcd::backup::{BackupError, HASH_BYTES, NamedPath};
use detcd::mvcc::Revision;
use detcd::proto::etcdserverpb::SnapshotResponse;
use detcd::proto::mvccpb;
use detcd::storage::bolt::{self, Bolt, BoltOptions};
use detcd::storage::database::BucketChange;
use detcd::storage::disk::Disk;
use detcd::storage::memory::MemoryDisk;
use detcd::storage::schema::{self, DatabaseImage, SchemaError, bucket};
use detsim_client::convert::{alarms as alarms_of, key_value};
use detsim_kernel::disk::SECTOR;
use detsim_kernel::seed::Streams;
use detsim_language::ast::Origin;
use detsim_language::fault::BackupDamage;
use detsim_record::{Body, Event, Header, Imported, KeyValue, Outcome, Reply};
use detsim_world::WorldError;
use detsim_world::sidecars::Database;
use prost::Message;

use crate::disk::{DiskTimes, VirtualDisk};

/// The name of a database on a temporary disk, which error messages show.
const NAME: &str = "the database";

/// The snapshot files of a run, by name.
#[derive(Debug, Default)]
pub struct Snapshots(pub BTreeMap<String, Snapshot>);

/// A snapshot file.
#[derive(Clone, Debug)]
pub struct Snapshot {
    pub file: Bytes,
    /// The file comes from outside the run and may be large, so disks share its bytes instead of
    /// copying them.
    pub is_imported: bool,
}

impl Snapshots {
    /// The snapshot with this name, or an error if there is none or it is empty.
    pub fn get(&self, name: &str) -> Result<Snapshot, WorldError> {
        let none = || {
            WorldError::Harness(format!(
                "no snapshot {name} was saved: save it first, and wait until that has succeeded"
            ))
        };
        self.0.get(name).filter(|snapshot| !snapshot.file.is_empty()).cloned().ok_or_else(none)
    }

    /// The content of the snapshot with this name; `None` if it cannot be read.
    pub fn content(&self, name: &str) -> Option<Imported> {
        import(&self.0.get(name)?.file).ok()
    }

    /// Damages the snapshot with this name, or fails as [`Snapshots::get`] does.
    pub fn corrupt(&mut self, name: &str, damage: BackupDamage) -> Result<(), WorldError> {
        let mut file = self.get(name)?.file.to_vec();
        corrupt_backup(&mut file, damage);
        self.0.insert(name.to_owned(), Snapshot { file: file.into(), is_imported: false });
        Ok(())
    }

    /// Keeps the snapshot that a client has received, if it is complete.
    pub(crate) fn save(&mut self, name: &str, chunks: Vec<SnapshotResponse>) -> Outcome {
        let (file, outcome) = assemble(name, chunks);
        if let Some(file) = file {
            self.0.insert(name.to_owned(), Snapshot { file: file.into(), is_imported: false });
        }
        outcome
    }
}

/// The revision and index recorded in a database.
struct Position {
    /// The database's newest revision.
    revision: i64,
    /// The consistent index: the last log entry applied to the database, or 0 if it records none.
    index: u64,
}

/// Joins the chunks of a snapshot stream. Returns the file if the chunks are complete, and the
/// outcome of the client's operation. A complete file that fails its verification is returned too,
/// with a failed outcome.
pub fn assemble(name: &str, chunks: Vec<SnapshotResponse>) -> (Option<Vec<u8>>, Outcome) {
    let disk = MemoryDisk::new();
    let at = NamedPath::new(name, format!("{name}.db"));
    let saved = match detcd::backup::save(&disk, &at, chunks.into_iter().map(Ok)) {
        Ok(saved) => saved,
        Err(error) => return (None, Outcome::Fail(error.to_string())),
    };
    let file = disk.read(&at.path).expect("it was saved");
    let outcome = match detcd::backup::verify(&file).and_then(|()| position_of(file.clone())) {
        Ok(Position { revision, index }) => {
            let body = Body::Snapshot {
                size_bytes: saved.size_bytes,
                version: saved.version,
                revision,
                index,
            };
            Outcome::Ok(Reply { header: Header::default(), body })
        }
        Err(error) => Outcome::Fail(error.to_string()),
    };
    (Some(file), outcome)
}

/// Reads the revision and index of a saved snapshot without modifying it.
fn position_of(file: Vec<u8>) -> Result<Position, BackupError> {
    let disk = MemoryDisk::new();
    disk.put("file", file);
    let database = Bolt::open(Arc::new(disk), "file", BoltOptions::ETCD)?;
    let image = DatabaseImage::read_buckets(&database.read(), &[bucket::KEY, bucket::META])?;
    Ok(Position {
        revision: current_revision(&image)?,
        index: image.consistent_index()?.unwrap_or(0),
    })
}

/// Summarizes a file's content; `None` unless it is an intact database of etcd.
pub fn identify(file: &Bytes) -> Option<Database> {
    use bucket::{ALARM, AUTH_ROLES, AUTH_USERS, KEY, LEASE};
    let disk = disk_with(NAME, file);
    if !bolt::check(&*disk, NAME).ok()?.is_empty() {
        return None;
    }
    let database = Bolt::open_mapped(disk, NAME, BoltOptions::ETCD).ok()?;
    let image = DatabaseImage::read(&database.read()).ok()?;
    let compacted = image.finished_compact_revision().ok()?.unwrap_or(0);
    // The digest covers the data that a restore must preserve, and so omits the membership.
    // Its first value packs the compacted revision with one bit for whether auth is enabled.
    let mut hash = (compacted as u64) << 1 | u64::from(image.auth_enabled().ok()?);
    for name in [KEY, LEASE, AUTH_USERS, AUTH_ROLES, ALARM] {
        // A restore that bumps the revision adds an empty row.
        for (key, row) in image.rows(name).filter(|(_, row)| name != KEY || !row.is_empty()) {
            let parts = [hash, fingerprint(key), fingerprint(row)];
            hash = fingerprint(parts.map(u64::to_le_bytes).as_flattened());
        }
    }
    let members = image.members().map(|row| row.ok().map(|member| (member.id.0, member.peer_urls)));
    Some(Database {
        digest: hash,
        content: content_of(&image).ok(),
        revision: current_revision(&image).ok()?,
        index: image.consistent_index().ok()??,
        size_bytes: file.len() as u64,
        members: members.collect::<Option<_>>()?,
    })
}

/// The revision of a database. A compaction may have removed the rows of the newest revisions, and
/// an empty store has revision 1.
fn current_revision(image: &DatabaseImage) -> Result<i64, SchemaError> {
    let newest =
        image.rows(bucket::KEY).next_back().and_then(|(key, _)| Revision::from_bucket_key(key));
    Ok(newest.map_or(1, |(revision, _)| revision.main).max(compact_revision(image)?))
}

/// The revision of the last compaction that was begun, or -1 if there was none.
pub(crate) fn compact_revision(image: &DatabaseImage) -> Result<i64, SchemaError> {
    let compacted = [image.scheduled_compact_revision()?, image.finished_compact_revision()?];
    Ok(compacted.into_iter().flatten().fold(-1, i64::max))
}

/// Creates or replaces a file. Syncs its content, but not its directory.
pub fn put_file(disk: &dyn Disk, at: &str, content: &[u8]) -> std::io::Result<()> {
    if let Some((above, _)) = at.rsplit_once('/') {
        disk.create_dir_all(above)?;
    }
    if disk.exists(at)? {
        disk.remove(at)?;
    }
    let mut file = disk.create(at)?;
    file.write_at(0, content)?;
    file.sync_data()
}

/// A disk with this one file, which is not copied.
pub fn disk_with(name: &str, file: &Bytes) -> Arc<dyn Disk> {
    let disk = VirtualDisk::new(DiskTimes::STEPS, Streams::new(0).stream("backup"));
    disk.share_pages_with(file.clone());
    put_file(&disk, name, file).expect("a disk without faults takes a file");
    Arc::new(disk)
}

/// Why no cluster can start from an external file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// A bbolt database of another program, with the names of its buckets.
    #[error("a bbolt database without etcd's buckets")]
    Foreign(Vec<String>),
    /// A page, a bucket or a row is corrupt or missing.
    #[error("{0}")]
    Damaged(String),
}

/// The file of an external snapshot, and its content.
///
/// # Errors
///
/// If the file cannot be read, or no cluster can start from it.
pub fn obtain(origin: &Origin) -> Result<(Bytes, Imported), WorldError> {
    let name = match origin {
        Origin::File(path) => path,
        Origin::Generated { .. } => NAME,
    };
    load(origin).map_err(|error| WorldError::Harness(format!("{name}: {error}")))
}

fn load(origin: &Origin) -> Result<(Bytes, Imported), Box<dyn Error>> {
    let file = match *origin {
        Origin::File(ref path) => detcd_os::read(path.as_ref())?,
        Origin::Generated { bytes, value_bytes } => generate(bytes, value_bytes as usize)?.into(),
    };
    let imported = import(&file)?;
    Ok((file, imported))
}

/// A database of about `bytes` bytes, in which each key `/preloaded/N` was written once.
fn generate(bytes: u64, value_bytes: usize) -> Result<Vec<u8>, Box<dyn Error>> {
    /// The bytes that a row needs in addition to its value.
    const OVERHEAD: u64 = 80;
    /// The most bytes that one commit adds, which bounds its memory.
    const COMMIT_BYTES_MAX: u64 = 16 << 20;
    let disk = MemoryDisk::new();
    let value = Bytes::from(vec![b'v'; value_bytes]);
    let mut database = Bolt::create(Arc::new(disk.clone()), NAME, BoltOptions::ETCD)?;
    schema::initialize(&mut database)?;
    // An empty store has revision 1, so the first put has revision 2.
    let mut rows = (2..).map(|revision: i64| {
        let key = detsim_world::preloaded_key(revision as u64 - 2).into();
        let kv = mvccpb::KeyValue {
            key,
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            value: value.clone(),
            lease: 0,
        };
        BucketChange::put(
            bucket::KEY,
            Revision::new(revision, 0).bucket_key().to_vec(),
            kv.encode_to_vec(),
        )
    });
    // Pages are only partly filled, so rows take more room than their own size. Each commit
    // therefore writes rows for only half of the missing bytes, to avoid overshooting by much.
    while database.size_bytes() < bytes {
        let missing = bytes - database.size_bytes();
        let count = (missing / 2).min(COMMIT_BYTES_MAX) / (value_bytes as u64 + OVERHEAD);
        database.commit(rows.by_ref().take(count.max(1) as usize))?;
    }
    let size = database.size_bytes() as usize;
    let mut file = disk.read(NAME).ok_or("the database has no file")?;
    file.truncate(size);
    Ok(file)
}

/// Reads the content of an external snapshot or database. Keys and values are slices of `file`. A
/// trailing hash is not verified.
///
/// # Errors
///
/// If the file is no database, is damaged, or is one that no cluster can start from.
pub fn import(file: &Bytes) -> Result<Imported, ImportError> {
    fn damaged(error: impl ToString) -> ImportError {
        ImportError::Damaged(error.to_string())
    }
    let disk = disk_with(NAME, file);
    if let Some(first) = bolt::check(&*disk, NAME).map_err(damaged)?.first() {
        return Err(damaged(first));
    }
    let database = Bolt::open_mapped(disk, NAME, BoltOptions::ETCD).map_err(damaged)?;
    let names = database.read().buckets().map_err(damaged)?;
    let missing = bucket::missing(&names);
    // Other programs also have buckets named `meta` or `key`, so a few matches prove nothing. The
    // file counts as etcd's only if it has at least half of etcd's buckets.
    if missing.len() > bucket::CREATED.len() / 2 {
        let names = names.iter().map(|name| name.escape_ascii().to_string());
        return Err(ImportError::Foreign(names.collect()));
    }
    if let Some(first) = missing.first() {
        return Err(damaged(format!("the bucket `{first}` is missing")));
    }
    let image = DatabaseImage::read(&database.read()).map_err(damaged)?;
    content_of(&image).map_err(damaged)
}

/// Extracts the key history, the leases and the cluster's settings from a database.
fn content_of(image: &DatabaseImage) -> Result<Imported, Box<dyn Error>> {
    let mut changes = Vec::new();
    let rows = image.bucket(bucket::KEY).ok_or("the bucket `key` is missing")?;
    rows.try_each(|key, row| -> Result<(), String> {
        let (revision, is_delete) =
            Revision::from_bucket_key(key).ok_or("a row of the bucket `key` has no revision")?;
        let kv = mvccpb::KeyValue::decode(row)
            .map_err(|error| format!("the row of revision {}: {error}", revision.main))?;
        let kv = KeyValue { mod_revision: revision.main, ..key_value(kv) };
        // A restore that bumps the revision adds a row without a key, and compacts up to it.
        if !kv.key.0.is_empty() {
            changes.push(Event { is_delete, kv, prev_kv: None });
        }
        Ok(())
    })?;
    let compact_revision = compact_revision(image)?;
    // Calling `current_revision` would give the same result, but would build a map of all rows.
    let revision = changes.last().map_or(1, |change| change.kv.mod_revision).max(compact_revision);
    let has_rows = |name| image.rows(name).next().is_some();
    let leases = image.leases().map(|row| row.map(|lease| (lease.id, lease.ttl)));
    Ok(Imported {
        revision,
        compact_revision,
        changes: changes.into(),
        is_guarded: image.auth_enabled()?,
        has_users: has_rows(bucket::AUTH_USERS) || has_rows(bucket::AUTH_ROLES),
        alarms: alarms_of(&image.alarms().collect::<Result<Vec<_>, _>>()?),
        cluster_version: image
            .cluster_version()?
            .map(|version| format!("{}.{}", version.major, version.minor)),
        downgrade: image
            .downgrade()?
            .filter(|downgrade| downgrade.enabled)
            .map(|downgrade| downgrade.target),
        leases: leases.collect::<Result<_, _>>()?,
        is_private: false,
    })
}

/// Damages a file, unless it is empty. `NoHash` cuts off the bytes in which a saved snapshot has
/// its hash, without checking that this file has one.
pub fn corrupt_backup(file: &mut Vec<u8>, damage: BackupDamage) {
    let middle = file.len() / 2;
    match damage {
        BackupDamage::Corrupt if file.is_empty() => {}
        BackupDamage::Corrupt => file[middle] ^= 1,
        // Truncate at a sector boundary, as an interrupted copy would.
        BackupDamage::Truncate => file.truncate(middle - middle % SECTOR as usize),
        BackupDamage::NoHash => file.truncate(file.len().saturating_sub(HASH_BYTES as usize)),
    }
}

/// A hash that stands for some bytes in comparisons. The digest of traces is not enough for that,
/// because similar texts often share it.
pub fn fingerprint(bytes: &[u8]) -> u64 {
    twox_hash::XxHash3_64::oneshot(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_was_truncated_to_nothing_can_be_damaged_again() {
        let mut file = vec![1; 100];
        for damage in [BackupDamage::Truncate, BackupDamage::Corrupt, BackupDamage::NoHash] {
            corrupt_backup(&mut file, damage);
            assert!(file.is_empty());
        }
    }

    #[test]
    fn the_row_of_a_revision_bump_is_no_key() {
        let disk = MemoryDisk::new();
        let mut database = Bolt::create(Arc::new(disk.clone()), NAME, BoltOptions::ETCD).unwrap();
        schema::initialize(&mut database).unwrap();
        let row = |(revision, key): (i64, &'static str)| {
            let kv = mvccpb::KeyValue { key: key.into(), ..Default::default() };
            BucketChange::put(
                bucket::KEY,
                Revision::new(revision, 0).bucket_key().to_vec(),
                kv.encode_to_vec(),
            )
        };
        database.commit([(2, "a"), (1_002, ""), (1_003, "b")].map(row)).unwrap();
        let imported = import(&disk.read(NAME).unwrap().into()).unwrap();
        let revisions = Vec::from_iter(imported.changes.iter().map(|it| it.kv.mod_revision));
        assert_eq!((imported.revision, revisions), (1_003, vec![2, 1_003]));
    }

    #[test]
    fn similar_keys_have_different_fingerprints() {
        let key = |number: usize| format!("/registry/pods/ns{}/object-{number}", number % 50);
        let all = (0..50_000).map(|number| fingerprint(key(number).as_bytes()));
        assert_eq!(std::collections::BTreeSet::from_iter(all).len(), 50_000);
    }
}
