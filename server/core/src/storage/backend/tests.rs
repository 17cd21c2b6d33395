//! Tests of startup recovery, and of the files left by saving, receiving and purging snapshots.

use bytes::Bytes;

use super::*;
use crate::membership::Membership;
use crate::proto::raftpb::ConfState;
use crate::storage::bolt::BoltOptions;
use crate::storage::database::{BucketChange, DatabaseNumber};
use crate::storage::log::{EntryKind, HardState, LogEntry, LogImage, LogNumber, LogWrite, Staged};
use crate::storage::memory::MemoryDisk;
use crate::storage::schema::{self, bucket};
use crate::storage::snap::{self, MembersImage};
use crate::storage::wal::WalSettings;

const WAL: WalSettings = WalSettings { segment_bytes: 1024, ..WalSettings::ETCD };
const DIR: &str = "d/member/snap";

/// The chunk size for sending a database.
const CHUNK: usize = 7_000;

fn engine() -> BoltEngine {
    let options = BoltOptions { growth_bytes: 64 << 10, ..BoltOptions::ETCD };
    BoltEngine::new(options).in_chunks_of(CHUNK)
}

/// A database file that contains these rows.
fn file_of(rows: Vec<BucketChange>) -> Vec<u8> {
    let memory = MemoryDisk::new();
    let disk: Arc<dyn Disk> = Arc::new(memory.clone());
    engine().create(&disk, "db").unwrap();
    engine().open(&disk, "db").unwrap().commit(rows).unwrap();
    memory.read("db").unwrap()
}

fn image_of(file: Vec<u8>) -> DatabaseImage {
    let memory = MemoryDisk::new();
    memory.put("db", file);
    engine().open(&(Arc::new(memory) as Arc<dyn Disk>), "db").unwrap().image().unwrap()
}

fn layout() -> Layout {
    Layout {
        wal_dir: "d/member/wal".to_owned(),
        snap_dir: DIR.to_owned(),
        snap_dir_named: "/d/member/snap".to_owned(),
        max_wals: 1,
        max_snapshots: 2,
        defragment_from_bytes: 0,
        compat: CompatVersion::V3_6,
        v2_data: Default::default(),
    }
}

fn open_with(disk: &MemoryDisk, layout: Layout) -> (Result<Opened, Failure>, Vec<String>) {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let mut lines = Vec::new();
    let opened = open(&disk, &engine(), layout, WAL, &mut lines);
    (opened, lines.into_iter().map(|line| line.message).collect())
}

fn started(disk: &MemoryDisk) -> (Opened, Vec<String>) {
    let (opened, lines) = open_with(disk, layout());
    (opened.unwrap(), lines)
}

fn refusal(disk: &MemoryDisk) -> (u8, &'static str, String) {
    let failure = open_with(disk, layout()).0.unwrap_err();
    (failure.exit_code, failure.message, failure.to_string())
}

fn mark(index: u64) -> SnapshotMark {
    let conf_state = ConfState { voters: vec![1], auto_leave: Some(false), ..ConfState::default() };
    SnapshotMark { index, term: 1, conf_state: Some(conf_state) }
}

/// A write of row `k` with the given consistent index.
fn write(number: u64, index: u64) -> DatabaseWrite {
    let row = BucketChange::put(bucket::KEY, "k", index.to_string());
    let changes = schema::consistent(index, 1).into_iter().chain([row]).collect();
    DatabaseWrite {
        number: DatabaseNumber(number),
        consistent_index: index,
        consistent_term: 1,
        changes,
    }
}

/// Creates the log if needed, and appends committed entries that each fill a segment.
fn log(opened: &mut Opened, numbers: u64, entries: std::ops::RangeInclusive<u64>) {
    let writer = opened.store.writer();
    if writer.wal().is_none() {
        let create = LogWrite::create(Bytes::from_static(b"m"));
        writer.append(LogNumber(numbers), &create).unwrap();
    }
    for index in entries {
        let data = Bytes::from(vec![7; 1024]);
        let entry = LogEntry { kind: EntryKind::Normal, term: 1, index, data };
        let hard_state = Some(HardState { term: 1, vote: 1, commit: index });
        let save = LogWrite::Save { entries: vec![entry], hard_state, sync: true };
        writer.append(LogNumber(numbers + index), &save).unwrap();
    }
    writer.commit().unwrap();
}

fn members(index: u64) -> MembersImage {
    MembersImage::at(&mark(index), &Membership::default())
}

/// Saves a snapshot and removes older received databases.
fn save(opened: &mut Opened, index: u64) {
    opened.store.save(&mark(index), &members(index)).unwrap();
    opened.backend.release(index).unwrap();
}

/// A member that applied ten entries and saved a snapshot of them.
fn with_snapshot() -> (MemoryDisk, Opened) {
    let disk = MemoryDisk::new();
    let (mut opened, _) = started(&disk);
    log(&mut opened, 1, 1..=10);
    let receipt = opened.backend.commit(vec![write(1, 4), write(2, 10)]).unwrap();
    assert_eq!((receipt.up_to(), receipt.consistent_index()), (DatabaseNumber(2), 10));
    save(&mut opened, 10);
    (disk, opened)
}

/// Receives a peer's database in chunks.
fn receive(backend: &mut Backend, index: u64, body: &[u8]) -> Result<DatabaseImage, Cause> {
    let mut chunks = body.chunks(CHUNK).peekable();
    while let Some(bytes) = chunks.next() {
        let bytes = Bytes::copy_from_slice(bytes);
        let is_last = chunks.peek().is_none();
        if let Some(image) = backend.receive(CallId(1), index, &Chunk { bytes, is_last })? {
            return Ok(image);
        }
    }
    panic!("the last chunk is told from others")
}

fn snap_files(disk: &MemoryDisk) -> Vec<String> {
    disk.list(DIR).unwrap()
}

fn image(opened: &Opened) -> &LogImage {
    opened.log.as_ref().unwrap()
}

fn row(image: &DatabaseImage) -> Option<&[u8]> {
    image.get(bucket::KEY, "k").map(|value| &value[..])
}

#[test]
fn a_new_member_has_an_empty_database_and_no_log() {
    let disk = MemoryDisk::new();
    let (opened, lines) = started(&disk);
    assert!(opened.log.is_none() && row(&opened.database).is_none());
    assert_eq!(snap_files(&disk), ["db"]);
    assert!(lines.is_empty());
}

#[test]
fn a_member_restarts_from_its_saved_snapshot() {
    let (disk, mut opened) = with_snapshot();
    log(&mut opened, 20, 11..=12);
    opened.backend.commit(vec![write(3, 11)]).unwrap();
    drop(opened);
    assert_eq!(snap_files(&disk), ["0000000000000001-000000000000000a.snap", "db"]);
    let (opened, lines) = started(&disk);
    assert_eq!(image(&opened).snapshot, mark(10));
    let indices: Vec<u64> = image(&opened).entries.iter().map(|entry| entry.index).collect();
    assert_eq!(indices, [11, 12]);
    assert_eq!(opened.database.consistent_index().unwrap(), Some(11));
    assert_eq!(row(&opened.database), Some(&b"11"[..]));
    assert_eq!(lines, ["Skipping snapshot backend"]);
}

#[test]
fn purge_removes_released_files_beyond_the_retention_limit() {
    let (disk, mut opened) = with_snapshot();
    for (number, index) in [(3, 12), (4, 14), (5, 16)] {
        log(&mut opened, number * 100, index - 1..=index);
        opened.backend.commit(vec![write(number, index)]).unwrap();
        disk.put(&format!("{DIR}/{:016x}.snap.db", index - 1), "left");
        save(&mut opened, index);
    }
    assert_eq!(snap_files(&disk).len(), 5, "saves purge nothing");
    let segments = disk.list("d/member/wal").unwrap();
    assert!(segments.len() > 2, "{segments:?}");
    opened.store.purge().unwrap();
    opened.backend.purge().unwrap();
    let kept = ["0000000000000001-000000000000000e.snap", "0000000000000001-0000000000000010.snap"];
    assert_eq!(snap_files(&disk), [kept[0], kept[1], "db"]);
    let segments = disk.list("d/member/wal").unwrap();
    assert!(segments.len() <= 2, "{segments:?}");
    drop(opened);
    let (opened, _) = started(&disk);
    assert_eq!((image(&opened).snapshot.index, image(&opened).entries.len()), (16, 0));
}

#[test]
fn a_purge_leaves_databases_that_may_still_be_installed() {
    let (disk, mut opened) = with_snapshot();
    for index in [30_u64, 31, 32, 33] {
        disk.put(&format!("{DIR}/{index:016x}.snap.db"), "left");
    }
    let other = write(1, 20).changes;
    receive(&mut opened.backend, 20, &file_of(other)).unwrap();
    opened.store.purge().unwrap();
    opened.backend.purge().unwrap();
    let received = |index: u64| format!("{index:016x}.snap.db");
    let mut left = snap_files(&disk);
    left.retain(|name| name.ends_with(".snap.db"));
    assert_eq!(left, [received(20), received(32), received(33)]);
    opened.backend.layout.max_snapshots = 0;
    opened.store.purge().unwrap();
    opened.backend.purge().unwrap();
    assert!(snap_files(&disk).contains(&received(32)), "zero keeps all");
}

#[test]
fn a_corrupt_received_database_does_not_block_a_retry() {
    let (disk, mut opened) = with_snapshot();
    let file = file_of(Vec::new());
    receive(&mut opened.backend, 20, &file[1..]).unwrap_err();
    assert!(!snap_files(&disk).contains(&files::received(20)));
    receive(&mut opened.backend, 20, &file).unwrap();
}

#[test]
fn aborted_transfers_leave_no_files() {
    let (disk, mut opened) = with_snapshot();
    let before = snap_files(&disk);
    let half = Chunk { bytes: Bytes::from("ro"), is_last: false };
    for id in [1, 2] {
        assert!(opened.backend.receive(CallId(id), 20, &half).unwrap().is_none());
    }
    assert_eq!(snap_files(&disk).len(), before.len() + 2);
    for id in [1, 2, 3] {
        opened.backend.abandon(CallId(id)).unwrap();
    }
    assert_eq!(snap_files(&disk), before);
}

#[test]
fn a_snapshot_without_a_log_record_is_ignored() {
    let (disk, mut opened) = with_snapshot();
    opened.store.write_snapshot(&mark(11), &members(11)).unwrap();
    drop(opened);
    assert_eq!(image(&started(&disk).0).snapshot.index, 10);
}

#[test]
fn recovery_falls_back_from_a_corrupt_snapshot_to_an_older_one() {
    let (disk, mut opened) = with_snapshot();
    log(&mut opened, 20, 11..=12);
    opened.backend.commit(vec![write(3, 12)]).unwrap();
    save(&mut opened, 12);
    drop(opened);
    let damaged = format!("{DIR}/{}", snap::file_name(&mark(12)));
    let mut bytes = disk.read(&damaged).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    disk.put(&damaged, bytes);
    let (opened, lines) = started(&disk);
    assert_eq!((image(&opened).snapshot.index, image(&opened).entries.len()), (10, 2));
    assert!(lines.contains(&"renamed to a broken snap file".to_owned()), "{lines:?}");
    assert!(snap_files(&disk).contains(&format!("{}.broken", snap::file_name(&mark(12)))));
}

#[test]
fn since_3_7_recovery_needs_no_snap_file() {
    let (disk, opened) = with_snapshot();
    drop(opened);
    disk.remove(&format!("{DIR}/{}", snap::file_name(&mark(10)))).unwrap();
    let newer = Layout { compat: CompatVersion::V3_7, ..layout() };
    assert_eq!(image(&open_with(&disk, newer).0.unwrap()).snapshot.index, 10);
}

/// A member that received the snapshot at index 20 and recorded it.
fn with_received() -> (MemoryDisk, Opened, DatabaseImage) {
    let (disk, mut opened) = with_snapshot();
    let other = write(1, 20).changes;
    let body = file_of(other);
    let image = receive(&mut opened.backend, 20, &body).unwrap();
    opened.store.write_snapshot(&mark(20), &members(20)).unwrap();
    opened.store.writer().append(LogNumber(50), &LogWrite::Snapshot(Box::new(mark(20)))).unwrap();
    let hard_state = Some(HardState { term: 1, vote: 1, commit: 20 });
    let save = LogWrite::Save { entries: Vec::new(), hard_state, sync: true };
    opened.store.writer().append(LogNumber(51), &save).unwrap();
    opened.store.writer().commit().unwrap();
    (disk, opened, image)
}

#[test]
fn the_files_of_a_snapshot_get_durable_names() {
    let (disk, mut opened) = with_snapshot();
    let is_durable = |name: &str| disk.was_name_synced(&format!("{DIR}/{name}"));
    receive(&mut opened.backend, 20, &file_of(write(1, 20).changes)).unwrap();
    assert!(is_durable("0000000000000014.snap.db"));
    opened.store.write_snapshot(&mark(20), &members(20)).unwrap();
    assert!(is_durable("0000000000000001-0000000000000014.snap"));
}

#[test]
fn installing_a_snapshot_replaces_the_database() {
    let (disk, mut opened, image) = with_received();
    assert_eq!(row(&image), Some(&b"20"[..]));
    assert!(snap_files(&disk).contains(&"0000000000000014.snap.db".to_owned()));
    opened.backend.install(20).unwrap();
    assert!(!snap_files(&disk).contains(&"0000000000000014.snap.db".to_owned()));
    log(&mut opened, 60, 21..=21);
    opened.backend.commit(vec![write(9, 21)]).unwrap();
    drop(opened);
    let (opened, _) = started(&disk);
    assert_eq!(super::tests::image(&opened).snapshot.index, 20);
    assert_eq!(row(&opened.database), Some(&b"21"[..]));
}

#[test]
fn a_save_keeps_every_database_that_may_still_be_installed() {
    let (disk, mut opened) = with_snapshot();
    for index in [20, 30, 40] {
        let other = write(1, index).changes;
        receive(&mut opened.backend, index, &file_of(other)).unwrap();
    }
    log(&mut opened, 20, 11..=12);
    opened.backend.commit(vec![write(3, 12)]).unwrap();
    save(&mut opened, 12);
    let staged = [Staged::new(LogNumber(50), LogWrite::Snapshot(Box::new(mark(20))), Vec::new())];
    opened.store.write(&staged, Some(&Membership::default())).unwrap();
    opened.backend.install(20).unwrap();
    assert!(!snap_files(&disk).contains(&"0000000000000014.snap.db".to_owned()));
    assert_eq!(row(&opened.backend.database.image().unwrap()), Some(&b"20"[..]));
}

#[test]
fn an_interrupted_install_is_finished_at_the_next_start() {
    let (disk, opened, _) = with_received();
    drop(opened);
    let (opened, lines) = started(&disk);
    assert_eq!(row(&opened.database), Some(&b"20"[..]));
    assert_eq!(lines, ["Recovering from snapshot backend"]);
    assert!(!snap_files(&disk).contains(&"0000000000000014.snap.db".to_owned()));
}

#[test]
fn startup_fails_without_the_snapshots_database() {
    let (disk, opened, _) = with_received();
    drop(opened);
    disk.remove(&format!("{DIR}/0000000000000014.snap.db")).unwrap();
    let text = "failed to find database snapshot file (snap: snapshot file doesn't exist)";
    let message = "failed to recover v3 backend from snapshot";
    assert_eq!(refusal(&disk), (2, message, text.to_owned()));
}

#[test]
fn a_database_older_than_the_snapshot_is_refused() {
    let (disk, opened, _) = with_received();
    drop(opened);
    let old = write(1, 15).changes;
    disk.put(&format!("{DIR}/0000000000000014.snap.db"), file_of(old));
    let text = "database file (/d/member/snap/db index 15) does not match with snapshot (index 20)";
    assert_eq!(refusal(&disk), (1, "discovery failed", text.to_owned()));
}

#[test]
fn a_database_ahead_of_the_log_is_refused() {
    let (disk, mut opened) = with_snapshot();
    opened.backend.commit(vec![write(3, 11)]).unwrap();
    drop(opened);
    let text = "database file (/d/member/snap/db index 11) is out of range [lastIndex(10)]. Was the raft \
                log corrupted, truncated, or lost?";
    assert_eq!(refusal(&disk), (2, "database is ahead of the raft log", text.to_owned()));
}

#[test]
fn a_missing_database_is_not_recreated() {
    let (disk, opened, _) = with_received();
    drop(opened);
    let mut known = write(1, 20).changes;
    known.push(BucketChange::put(bucket::CLUSTER, "clusterVersion", "3.6.0"));
    disk.put(&format!("{DIR}/0000000000000014.snap.db"), file_of(known));
    disk.remove(&format!("{DIR}/db")).unwrap();
    let text = "database file (/d/member/snap/db) of the backend is missing";
    assert_eq!(refusal(&disk), (1, "discovery failed", text.to_owned()));
    assert!(!snap_files(&disk).contains(&"db".to_owned()));
}

#[test]
fn temporary_files_are_removed_at_startup() {
    let (disk, opened) = with_snapshot();
    drop(opened);
    disk.put(&format!("{DIR}/tmp17"), "half");
    disk.put(&format!("{DIR}/db.tmp.3"), "half");
    let (_, lines) = started(&disk);
    assert!(lines.contains(&"found orphaned defragmentation file; deleting".to_owned()));
    assert!(!snap_files(&disk).iter().any(|name| name.contains("tmp")));
}

#[test]
fn a_pinned_state_does_not_see_later_commits() {
    let (_, mut opened) = with_snapshot();
    let backend = &mut opened.backend;
    assert_eq!(backend.pin(PinId(1)).unwrap().index, 10);
    backend.commit(vec![write(3, 11)]).unwrap();
    let mut body = Vec::new();
    while body.len() < backend.pinned_bytes(PinId(1)).unwrap() as usize {
        let chunk = backend.next_chunk(PinId(1)).unwrap().unwrap();
        body.extend_from_slice(&chunk.bytes);
        assert_eq!(chunk.is_last, body.len() as u64 == backend.pinned_bytes(PinId(1)).unwrap());
    }
    let pinned = image_of(body);
    assert_eq!(row(&pinned), Some(&b"10"[..]));
    backend.unpin(PinId(1));
    assert_eq!(backend.next_chunk(PinId(1)).unwrap(), None);
}

#[test]
fn commits_after_defragmentation_go_to_the_new_file() {
    let (disk, mut opened) = with_snapshot();
    let answer = opened.backend.perform(DatabaseTask::Defragment).unwrap();
    assert_eq!(answer, DatabaseAnswer::Defragmented(opened.backend.size()));
    log(&mut opened, 20, 11..=11);
    opened.backend.commit(vec![write(3, 11)]).unwrap();
    drop(opened);
    assert_eq!(row(&started(&disk).0.database), Some(&b"11"[..]));
    assert!(!snap_files(&disk).iter().any(|name| name.contains("tmp")));
}
