//! Restores a snapshot into a data directory for a new cluster, whose members all start from the
//! same file (contract-cluster.md, section 7.5).
//!
//! The old cluster's log and membership are discarded. The new log holds the entries that add the
//! new members, already committed and covered by a raft snapshot.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;

use super::copy::copy;
use super::{BackupError, NamedPath, SNAP_DIR, WAL_DIR};
use crate::config::{CompatVersion, DEFAULT_CLUSTER_TOKEN};
use crate::id::MemberId;
use crate::member::bootstrap::{
    Resolver, RestoredCluster, bootstrap_entries, bootstrap_state, encode_metadata,
    restored_cluster,
};
use crate::member::identity::cluster_id;
use crate::membership::{Identity, MemberChange, Membership};
use crate::message::SnapshotMark;
use crate::mvcc::Revision;
use crate::planted::{Defect, Planted};
use crate::proto::mvccpb::KeyValue;
use crate::proto::raftpb::ConfState;
use crate::report::LogLine;
use crate::storage::bolt::{Bolt, BoltOptions, ReadTx};
use crate::storage::database::BucketChange;
use crate::storage::disk::Disk;
use crate::storage::log::{HardState, LogNumber, LogWrite};
use crate::storage::schema::{self, bucket};
use crate::storage::snap::{self, MembersImage};
use crate::storage::wal::{Wal, WalSettings};

/// Whether to verify a snapshot's hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HashCheck {
    /// The file must end with the hash of its body.
    Required,
    /// `--skip-hash-check`: for a database that was copied from a member's directory.
    Skipped,
}

/// The flags of `etcdutl snapshot restore`.
#[derive(Clone, Debug)]
pub struct RestoreSettings {
    /// The snapshot file.
    pub snapshot: NamedPath,
    /// `--data-dir`.
    pub data_dir: NamedPath,
    /// `--wal-dir`, if it is given.
    pub wal_dir: Option<NamedPath>,
    /// `--name`.
    pub name: String,
    /// `--initial-cluster`.
    pub initial_cluster: String,
    /// `--initial-cluster-token`.
    pub token: String,
    /// `--initial-advertise-peer-urls`.
    pub advertise_peer_urls: String,
    /// `--skip-hash-check`.
    pub hash_check: HashCheck,
    /// `--bump-revision`; 0 leaves revisions as they are.
    pub bump_revision: u64,
    /// `--mark-compacted`: must be given with a bump, and only then.
    pub is_marked_compacted: bool,
    /// `--initial-memory-map-size`.
    pub map_bytes: u64,
    /// The etcd version whose file formats are written.
    pub compat: CompatVersion,
    /// The planted defect, if any.
    pub planted: Planted,
}

/// Creates the data directory and appends the command's log output to `lines`. After an error,
/// `lines` shows how far the restore got, and its files are removed unless the hash was refused.
///
/// # Errors
///
/// If the settings are inconsistent, the directories are not empty, the snapshot is damaged, or a
/// file cannot be written.
pub fn restore(
    disk: &Arc<dyn Disk>,
    settings: &RestoreSettings,
    resolver: &dyn Resolver,
    lines: &mut Vec<LogLine>,
) -> Result<(), BackupError> {
    if (settings.bump_revision > 0) != settings.is_marked_compacted {
        return Err(BackupError::BumpWithoutMark);
    }
    let token = if settings.planted.is(Defect::BackupSameToken) {
        DEFAULT_CLUSTER_TOKEN
    } else {
        &settings.token
    };
    let cluster = restored_cluster(
        &settings.name,
        &settings.initial_cluster,
        token,
        &settings.advertise_peer_urls,
        resolver,
        lines,
    )
    .map_err(BackupError::Cluster)?;
    check_directories(&**disk, settings)?;
    let snap_dir = settings.data_dir.below(SNAP_DIR);
    let wal_dir = settings.wal_dir.clone();
    let wal_dir = wal_dir.unwrap_or_else(|| settings.data_dir.below(WAL_DIR));
    let log_line = |text: &str| {
        LogLine::info(text)
            .with("path", &settings.snapshot.named)
            .with("wal-dir", &wal_dir.named)
            .with("data-dir", &settings.data_dir.named)
            .with("snap-dir", &snap_dir.named)
            .with("initial-memory-map-size", settings.map_bytes)
    };
    lines.push(log_line("restoring snapshot"));
    let restored = write_files(disk, &wal_dir, &snap_dir, settings, &cluster, lines);
    // Both directories are new, so a failed restore removes them. After a bad hash they stay, as in
    // etcd.
    if !matches!(
        restored,
        Ok(()) | Err(BackupError::HashMissing | BackupError::HashMismatch { .. })
    ) {
        disk.discard(&wal_dir.path);
        disk.discard(&settings.data_dir.below("member").path);
    }
    restored?;
    lines.push(log_line("restored snapshot"));
    Ok(())
}

/// Fails unless the data directory is empty or missing, and a separate WAL directory is missing.
fn check_directories(disk: &dyn Disk, settings: &RestoreSettings) -> Result<(), BackupError> {
    let is_free = match disk.list(&settings.data_dir.path) {
        Ok(names) => names.is_empty(),
        Err(error) => error.kind() == ErrorKind::NotFound,
    };
    if !is_free {
        return Err(BackupError::DataDir(settings.data_dir.clone()));
    }
    let Some(wal_dir) = &settings.wal_dir else { return Ok(()) };
    if disk.exists(&wal_dir.path).map_err(BackupError::io("stat", wal_dir))? {
        Err(BackupError::WalDir(wal_dir.clone()))
    } else {
        Ok(())
    }
}

/// The raft snapshot that covers the entries adding the members.
fn snapshot_mark(cluster: &RestoredCluster, compat: CompatVersion) -> SnapshotMark {
    let conf_state = ConfState {
        voters: cluster.members.iter().map(|member| member.id.0).collect(),
        // Before 3.7, etcd encodes this field even if it is false.
        auto_leave: (compat < CompatVersion::V3_7).then_some(false),
        ..ConfState::default()
    };
    let index = cluster.members.len() as u64;
    SnapshotMark { index, term: 1, conf_state: Some(conf_state) }
}

/// Replaces the membership and the log position in the copied database, and bumps its revision.
fn change_database(
    disk: &Arc<dyn Disk>,
    file: &NamedPath,
    settings: &RestoreSettings,
    cluster: &RestoredCluster,
    mark: &SnapshotMark,
    lines: &mut Vec<LogLine>,
) -> Result<(), BackupError> {
    let options = BoltOptions { map_bytes: settings.map_bytes, ..BoltOptions::ETCD };
    let mut database = Bolt::open(Arc::clone(disk), &file.path, options)?;
    // `meta` is the only bucket that etcdutl writes to without creating it.
    if bucket::missing(&database.read().buckets()?).contains(&bucket::META) {
        return Err(BackupError::NoBucket(bucket::META));
    }
    database.create_buckets(&[
        bucket::CLUSTER,
        bucket::KEY,
        bucket::MEMBERS,
        bucket::MEMBERS_REMOVED,
    ])?;
    let tx = database.read();
    let mut changes = Vec::new();
    lines.push(LogLine::info("Trimming membership information from the backend..."));
    let mut emptied = vec![bucket::MEMBERS, bucket::MEMBERS_REMOVED];
    if settings.planted.is(Defect::BackupLeasesLost) {
        emptied.push(bucket::LEASE);
    }
    for name in emptied {
        for row in tx.rows(name.as_bytes())? {
            let (key, _) = row?;
            changes.push(BucketChange::delete(name, key));
        }
    }
    if settings.planted.is(Defect::BackupHistoryLost) {
        forget_history(&tx, &mut changes)?;
    }
    if settings.bump_revision > 0 && !settings.planted.is(Defect::BackupBumpLost) {
        bump(&tx, settings, &mut changes, lines)?;
    }
    let ids = cluster.members.iter().map(|member| member.id);
    // The identity appears only in log lines, where etcdutl reports a local member ID of 0.
    let identity = Identity { cluster: cluster_id(ids), member: MemberId(0) };
    let mut membership = Membership::default();
    for member in &cluster.members {
        lines.push(membership.apply(MemberChange::Add(member.clone()), identity));
        changes.push(schema::member_saved(member));
    }
    changes.extend(schema::consistent(mark.index, mark.term));
    drop(tx);
    database.commit(&changes)?;
    Ok(())
}

/// For a planted defect: keeps only the newest row of each key.
fn forget_history(tx: &ReadTx, changes: &mut Vec<BucketChange>) -> Result<(), BackupError> {
    let mut newest = BTreeMap::new();
    for row in tx.rows(bucket::KEY.as_bytes())? {
        let (revision, value) = row?;
        let unreadable = |error| BackupError::Row(format!("row {revision:?}: {error}"));
        let key = KeyValue::decode(value).map_err(unreadable)?.key;
        if let Some(older) = newest.insert(key, revision) {
            changes.push(BucketChange::delete(bucket::KEY, older));
        }
    }
    Ok(())
}

/// Bumps the revision so that revisions that clients saw after the snapshot are not reused. All
/// earlier revisions are compacted when the member starts.
fn bump(
    tx: &ReadTx,
    settings: &RestoreSettings,
    changes: &mut Vec<BucketChange>,
    lines: &mut Vec<LogLine>,
) -> Result<(), BackupError> {
    let by = settings.bump_revision;
    let latest = latest_revision(tx)?;
    let too_large = || BackupError::BumpTooLarge { latest, by };
    let amount = i64::try_from(by).map_err(|_| too_large())?;
    let bumped = latest.checked_add(amount).filter(|bumped| *bumped <= Revision::BUMPED_MAX);
    let bumped = bumped.ok_or_else(too_large)?;
    lines.push(
        LogLine::info("bumping latest revision")
            .with("latest-revision", latest)
            .with("bump-amount", by)
            .with("new-latest-revision", bumped),
    );
    // A member never starts below the revision of its newest row, so an empty row is enough.
    let key = Bytes::copy_from_slice(&Revision::new(bumped, 0).bucket_key());
    changes.push(BucketChange::put(bucket::KEY, key, Bytes::new()));
    if settings.planted.is(Defect::BackupUnmarked) {
        return Ok(());
    }
    lines.push(LogLine::info("marking revision compacted").with("revision", bumped));
    changes.push(schema::scheduled_compact_revision(bumped));
    Ok(())
}

fn latest_revision(tx: &ReadTx) -> Result<i64, BackupError> {
    let mut latest = 0;
    for row in tx.rows(bucket::KEY.as_bytes())? {
        let (key, _) = row?;
        let unreadable =
            || BackupError::Row(format!("key {key:?} of bucket key is not a revision"));
        let (revision, _) = Revision::from_bucket_key(&key).ok_or_else(unreadable)?;
        latest = latest.max(revision.main);
    }
    Ok(latest)
}

/// Writes the database, a log with the committed bootstrap entries, and a raft snapshot that covers
/// them.
fn write_files(
    disk: &Arc<dyn Disk>,
    wal_dir: &NamedPath,
    snap_dir: &NamedPath,
    settings: &RestoreSettings,
    cluster: &RestoredCluster,
    lines: &mut Vec<LogLine>,
) -> Result<(), BackupError> {
    let mark = &snapshot_mark(cluster, settings.compat);
    let database = snap_dir.below("db");
    copy(&**disk, &settings.snapshot, &database, settings.hash_check)?;
    change_database(disk, &database, settings, cluster, mark, lines)?;

    let ids = cluster.members.iter().map(|member| member.id);
    let metadata = encode_metadata(cluster.local, cluster_id(ids));
    let mut wal = Wal::create(Arc::clone(disk), &wal_dir.path, WalSettings::ETCD, metadata)?;
    // As in etcdutl, every restored member has voted for the first member in term 1.
    let vote = cluster.members.first().map_or(0, |member| member.id.0);
    let hard_state = HardState { vote, ..bootstrap_state(&cluster.members) };
    let entries = bootstrap_entries(&cluster.members, settings.compat);
    let saved = LogWrite::Save { entries, hard_state: Some(hard_state), sync: true };
    wal.append(LogNumber(1), &saved)?;
    wal.commit()?;

    // etcdutl counts one failed lookup in the v2 store since 3.6, and the file must match its own.
    let lookups_failed = u64::from(settings.compat > CompatVersion::V3_5);
    let members = MembersImage::founded(&cluster.members, lookups_failed);
    let file = snap_dir.below(&snap::file_name(mark));
    let content = snap::encode(mark, &members);
    let mut opened = disk.create(&file.path).map_err(BackupError::io("open", &file))?;
    opened.write_at(0, &content).map_err(BackupError::io("write", &file))?;
    opened.sync_data().map_err(BackupError::io("fsync", &file))?;
    disk.sync_dir(&snap_dir.path).map_err(BackupError::io("fsync", snap_dir))?;
    wal.append(LogNumber(2), &LogWrite::Snapshot(Box::new(mark.clone())))?;
    wal.close()?;
    Ok(())
}
