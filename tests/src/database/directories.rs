//! Tests on data directories from etcd 3.5.16 whose databases have a wrong member list.
//! `server/shell/tests/process/cluster/replacement.rs` generated them. `members.json` has the
//! correct list, as etcd reported it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use detcd::config::{CompatVersion, Config, flags};
use detcd::driver::disk::{DatabaseDone, DatabaseJob};
use detcd::driver::open::{self, OpenError, OpenSettings, Opened};
use detcd::id::CallId;
use detcd::member::Member;
use detcd::member::io::{Note, Output, Outputs};
use detcd::membership::{MemberInfo, Membership, json};
use detcd::message::RaftMessage;
use detcd::proto::{raftpb, walpb};
use detcd::storage::backend::{BoltEngine, Chunk};
use detcd::storage::bolt::BoltOptions;
use detcd::storage::disk::Disk;
use detcd::storage::memory::MemoryDisk;
use detcd::storage::wal::WalSettings;
use detcd::time::{Monotonic, Now, Wall};
use prost::Message as _;

const COMPATS: [CompatVersion; 3] = [CompatVersion::V3_5, CompatVersion::V3_6, CompatVersion::V3_7];
const SNAP: &str = "d/member/snap";
const WAL: &str = "d/member/wal";
const DATABASE: &str = "d/member/snap/db";

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("fixtures/directories/3.5.16-{name}"))
}

fn etcds_members(name: &str) -> Vec<MemberInfo> {
    json::decode_members(&std::fs::read(fixture(name).join("members.json")).unwrap()).unwrap()
}

/// A disk with a fixture as the directory `d`, and with the zeros that its files ended in.
fn disk(name: &str) -> MemoryDisk {
    let disk = MemoryDisk::new();
    for file in std::fs::read_dir(fixture(name)).unwrap().flatten() {
        let name = file.file_name().into_string().unwrap();
        let mut bytes = std::fs::read(file.path()).unwrap();
        if !name.ends_with(".json") && !name.ends_with(".snap") {
            bytes.resize(128 << 10, 0);
        }
        match name.rsplit('.').next() {
            Some("wal") => disk.put(&format!("{WAL}/{name}"), bytes),
            Some("json") => {}
            _ => disk.put(&format!("{SNAP}/{name}"), bytes),
        }
    }
    disk
}

fn files(disk: &MemoryDisk) -> Vec<(String, Option<Vec<u8>>)> {
    let paths = |dir| disk.list(dir).unwrap().into_iter().map(move |name| format!("{dir}/{name}"));
    [SNAP, WAL].into_iter().flat_map(paths).map(|path| (path.clone(), disk.read(&path))).collect()
}

fn config(compat: CompatVersion) -> Config {
    Config { data_dir: "d".to_owned(), compat, ..Config::default() }
}

/// Opens the directory; an error is the last line of the log.
fn open(disk: &MemoryDisk, config: &Config) -> Result<Opened, String> {
    let engine = BoltEngine::new(BoltOptions::ETCD);
    let settings = OpenSettings { engine, wal: WalSettings::ETCD, locate: str::to_owned };
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    open::open(&disk, config, &settings, &mut Vec::new()).map_err(|error| match error {
        OpenError::Failed(failure) => format!("{}: {failure}", failure.message),
        OpenError::Refused(stop) => stop.reason,
    })
}

/// The members in the database file.
fn stored(disk: &MemoryDisk) -> Vec<MemberInfo> {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let database = BoltEngine::new(BoltOptions::ETCD).open(&disk, DATABASE).unwrap();
    Membership::restore(&database.image().unwrap()).unwrap().members().cloned().collect()
}

#[test]
fn a_member_starts_with_the_members_and_voters_that_etcd_had() {
    for name in ["promoted", "promoted-snapshot", "moved", "restored", "upgraded"] {
        let expected = etcds_members(name);
        for compat in COMPATS {
            let disk = disk(name);
            assert!(name == "upgraded" || stored(&disk) != expected, "{name} needs no repair");
            let image = open(&disk, &config(compat)).unwrap().image;
            let now = Now { monotonic: Monotonic::ZERO, wall: Wall::default() };
            let mut out = Outputs::default();
            let member = Member::start(config(compat), [0; 32], image, now, &mut out);
            let voters = out.drain().find_map(|output| match output {
                Output::Note(Note::Loaded { voters, .. }) => Some(voters),
                _ => None,
            });
            let ids = expected.iter().map(|member| member.id).collect();
            assert_eq!(voters, Some(ids), "{name} as {compat:?}");
            assert!(member.id().is_some(), "{name} as {compat:?} has stopped");
            assert_eq!(stored(&disk), expected, "{name} as {compat:?}");
        }
    }
}

/// Sends a fixture's raft snapshot and database to a new member, and installs them.
fn receive(name: &str, to: &MemoryDisk) -> Result<Vec<MemberInfo>, String> {
    let from = disk(name);
    let (_, file) = files(&from).into_iter().find(|(path, _)| path.ends_with(".snap")).unwrap();
    let file = walpb::SnapFile::decode(&file.unwrap()[..]).unwrap();
    let message = RaftMessage::from_raftpb(raftpb::Message {
        r#type: Some(raftpb::MessageType::MsgSnap as i32),
        snapshot: Some(raftpb::Snapshot::decode(file.data()).unwrap()),
        ..Default::default()
    });
    let id = CallId(1);
    let message = message.unwrap();
    let index = message.snapshot_index();
    let chunk = Chunk { bytes: from.read(DATABASE).unwrap().into(), is_last: true };
    let mut worker = open(to, &config(CompatVersion::V3_5)).unwrap().database;
    let done = worker.perform(DatabaseJob::Receive { id, message, chunk }).unwrap();
    let DatabaseDone::Received(_, state) = done else { panic!("{done:?}") };
    let members = state?.membership().members().cloned().collect();
    worker.perform(DatabaseJob::Install(index)).unwrap();
    Ok(members)
}

#[test]
fn a_leaders_database_is_repaired_from_its_message() {
    let disk = MemoryDisk::new();
    let expected = etcds_members("promoted-snapshot");
    assert_eq!(receive("promoted-snapshot", &disk).unwrap(), expected);
    assert_eq!(stored(&disk), expected);
}

#[test]
fn a_leaders_snapshot_with_v2_data_is_not_saved() {
    let disk = MemoryDisk::new();
    let error = receive("v2-keys-snapshot", &disk).unwrap_err();
    assert!(error.starts_with("the leader's snapshot holds data of etcd's v2 API"), "{error}");
    assert_eq!(disk.list(SNAP).unwrap(), ["db"]);
}

#[test]
fn a_directory_with_v2_data_is_refused_untouched() {
    for (name, compat) in
        ["v2-keys", "v2-keys-snapshot"].iter().flat_map(|it| COMPATS.map(|c| (it, c)))
    {
        let disk = disk(name);
        // A start would delete the first, rename the second, and rewrite the database.
        disk.put(&format!("{SNAP}/db.tmp.1"), "left");
        disk.put(&format!("{SNAP}/ffffffffffffffff-ffffffffffffffff.snap"), "broken");
        let config = Config { bootstrap_defrag_bytes: 1, ..config(compat) };
        let before = files(&disk);
        let error = open(&disk, &config).unwrap_err();
        assert!(error.contains("would lose: directory /app, key /app/kept."), "{name}: {error}");
        assert!(files(&disk) == before, "{name} as {compat:?} was changed");
    }
}

#[test]
fn v2_data_that_was_deleted_or_given_up_is_no_obstacle() {
    for name in ["v2-deleted", "v2-deleted-snapshot"] {
        open(&disk(name), &config(CompatVersion::V3_5)).unwrap();
    }
    for (minor, stage, starts) in [
        ("3.5", "write-only-drop-data", true),
        ("3.7", "write-only-drop-data", true),
        ("3.5", "write-only-skip-check", false),
        ("3.6", "write-only-skip-check", true),
    ] {
        let given = [("data-dir", "d"), ("compat-version", minor), ("v2-deprecation", stage)];
        let config = flags::parse(&given.map(|(name, value)| (name.into(), value.into()))).unwrap();
        assert_eq!(open(&disk("v2-keys"), &config).is_ok(), starts, "{stage} as {minor}");
    }
}
