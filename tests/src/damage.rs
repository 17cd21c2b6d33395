//! Corrupts every file of a data directory, byte by byte. The member must either start with all
//! acknowledged writes, or refuse to start and name the file and the problem.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use detcd::api::{Request, Response};
use detcd::config::{CompatVersion, Config};
use detcd::proto::etcdserverpb as pb;
use detcd::proto::mvccpb::KeyValue;
use detcd::proto::raftpb::ConfState;
use detcd::storage::bolt::{Bolt, BoltOptions};
use detcd::storage::disk::Disk;
use detcd::storage::memory::MemoryDisk;
use detcd::storage::schema::{self, DatabaseImage};
use detcd::storage::wal::WalSettings;

use crate::driven::{Driven, Refusal};

const WAL: WalSettings = WalSettings { segment_bytes: 1024, ..WalSettings::ETCD };
const PAGES: BoltOptions =
    BoltOptions { page_bytes: 512, map_bytes: 1 << 13, growth_bytes: 1 << 12, ..BoltOptions::ETCD };
const LOG_DIR: &str = "d/member/wal";
const SNAP_DIR: &str = "d/member/snap";

fn config() -> Config {
    Config {
        name: "a".to_owned(),
        data_dir: "d".to_owned(),
        initial_cluster: "a=http://localhost:2380".to_owned(),
        snapshot_count: 8,
        snapshot_catchup_entries: 3,
        max_wals: 5,
        compat: CompatVersion::V3_6,
        ..Config::default()
    }
}

/// Starts a member from a disk.
fn start(disk: &MemoryDisk) -> Result<Driven, Refusal> {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    Driven::start(&disk, config(), PAGES, WAL)
}

fn put(member: &mut Driven, key: &str, value: impl Into<Bytes>) {
    let key = Bytes::copy_from_slice(key.as_bytes());
    let value = value.into();
    member.ask(Request::Put(pb::PutRequest { key, value, ..Default::default() })).unwrap();
}

/// The revision and all key-value pairs, from a linearizable read.
fn served(member: &mut Driven) -> Result<Content, Refusal> {
    let all = Bytes::from_static(b"\0");
    let range = pb::RangeRequest { key: all.clone(), range_end: all, ..Default::default() };
    match member.ask(Request::Range(range))? {
        Response::Range(answer) => {
            let revision = answer.header.map_or(0, |header| header.revision);
            let pairs = answer.kvs.into_iter().map(|pair| (pair.key.clone(), pair));
            Ok(Content { revision, pairs: pairs.collect() })
        }
        other => panic!("{other:?}"),
    }
}

/// What a member serves.
#[derive(Clone, Debug, PartialEq)]
struct Content {
    revision: i64,
    pairs: BTreeMap<Bytes, KeyValue>,
}

/// A member's data directory after some puts, with everything that it acknowledged.
struct Base {
    files: BTreeMap<String, Vec<u8>>,
    content: Content,
}

impl Base {
    fn new() -> Base {
        let disk = MemoryDisk::new();
        let mut member = start(&disk).unwrap();
        for round in 0..3 {
            for key in 0..5 {
                put(&mut member, &format!("k{key}"), format!("{round} {key} ").repeat(4 + key));
            }
        }
        put(&mut member, "large", vec![b'l'; 600]);
        member.rest();
        put(&mut member, "last", "x");
        member.rest();
        let content = served(&mut member).unwrap();
        drop(member);
        let mut files = BTreeMap::new();
        for dir in [LOG_DIR, SNAP_DIR] {
            for name in disk.list(dir).unwrap() {
                let path = format!("{dir}/{name}");
                files.insert(path.clone(), disk.read(&path).unwrap());
            }
        }
        Base { files, content }
    }

    /// Starts a member with one file replaced by `bytes`, or removed, and reads its content.
    fn with(&self, path: &str, bytes: Option<Vec<u8>>) -> Result<Content, Refusal> {
        let disk = MemoryDisk::new();
        for (name, content) in &self.files {
            match (name == path, &bytes) {
                (true, Some(bytes)) => disk.put(name, &bytes[..]),
                (true, None) => {}
                (false, _) => disk.put(name, &content[..]),
            }
        }
        served(&mut start(&disk)?)
    }
}

/// The outcome of a startup.
#[derive(Clone, Debug, PartialEq)]
enum Outcome {
    /// The member serves all its data.
    Whole,
    /// The member refused to start.
    Refused(String),
    /// The member serves different data.
    Differs(Content),
    /// The member neither serves nor exits.
    Stalls,
}

impl Base {
    fn outcome(&self, path: &str, bytes: Option<Vec<u8>>) -> Outcome {
        match self.with(path, bytes) {
            Ok(content) if content == self.content => Outcome::Whole,
            Ok(content) => Outcome::Differs(content),
            Err(Refusal::Stalls) => Outcome::Stalls,
            Err(Refusal::Exits(text)) => Outcome::Refused(text),
        }
    }

    /// All files whose names end with `suffix`, oldest first.
    fn ending(&self, suffix: &str) -> Vec<(&str, &[u8])> {
        let files = self.files.iter().filter(|(name, _)| name.ends_with(suffix));
        files.map(|(name, bytes)| (&**name, &**bytes)).collect()
    }

    fn database(&self) -> (&str, &[u8]) {
        self.ending("/db")[0]
    }

    /// The rows of a database, by bucket and key. Panics if it cannot be opened.
    fn rows(bytes: &[u8]) -> BTreeMap<(Bytes, Bytes), Bytes> {
        let disk = MemoryDisk::new();
        disk.put("db", bytes);
        let bolt = Bolt::open(Arc::new(disk), "db", PAGES).unwrap();
        let image = DatabaseImage::read(&bolt.read()).unwrap();
        let rows = image.buckets().flat_map(|(name, rows)| {
            rows.iter().map(move |(key, value)| ((name.clone(), key.clone()), value.clone()))
        });
        rows.collect()
    }
}

/// Whether an error message identifies a file or a part of the database.
fn names_a_file(text: &str) -> bool {
    [LOG_DIR, SNAP_DIR, ".wal", "database"].iter().any(|name| text.contains(name))
}

/// The offsets to corrupt: every `nth`, or all of them with `DETCD_EVERY_BYTE`.
fn places(end: usize, nth: usize) -> impl Iterator<Item = usize> {
    let nth = if std::env::var_os("DETCD_EVERY_BYTE").is_some() { 1 } else { nth };
    (0..end).step_by(nth)
}

/// The length without trailing zeros.
fn used(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

fn flipped(bytes: &[u8], offset: usize) -> Vec<u8> {
    let mut damaged = bytes.to_vec();
    damaged[offset] ^= 1 << (offset % 8);
    damaged
}

/// Asserts that the member has all its data, or refused to start and named the file.
fn assert_sound(outcome: &Outcome, what: &str) {
    match outcome {
        Outcome::Whole => {}
        Outcome::Refused(text) => assert!(names_a_file(text), "{what}: {text}"),
        other => panic!("{what}: {other:?}"),
    }
}

#[test]
fn a_second_process_on_the_same_directory_is_refused_and_the_first_keeps_serving() {
    let disk = MemoryDisk::new();
    let mut first = start(&disk).unwrap();
    put(&mut first, "k", "v");
    let Err(Refusal::Exits(text)) = start(&disk) else { panic!("two members on one disk") };
    assert_eq!(text, "failed to open database path=d/member/snap/db error=timeout");
    put(&mut first, "k", "w");
    let content = served(&mut first).unwrap();
    assert_eq!(content.pairs[&b"k"[..]].value, "w");
    first.rest();
    drop(first);
    assert_eq!(start(&disk).ok().map(|mut next| served(&mut next).unwrap()), Some(content));
}

#[test]
fn a_corrupt_or_truncated_log_is_refused_or_loses_nothing() {
    let base = Base::new();
    let segments = base.ending(".wal");
    assert!(segments.len() > 2, "{} segments: none lies between two others", segments.len());
    for (path, bytes) in segments {
        let mut refused = 0;
        for offset in places(used(bytes), 7) {
            let outcome = base.outcome(path, Some(flipped(bytes, offset)));
            assert_sound(&outcome, &format!("{path}: bit flipped at {offset}"));
            refused += usize::from(outcome != Outcome::Whole);
        }
        assert!(refused > 0, "{path}: no damage is noticed");
        for len in places(used(bytes), 29) {
            let outcome = base.outcome(path, Some(bytes[..len].to_vec()));
            assert_sound(&outcome, &format!("{path}: cut at {len}"));
        }
        assert_sound(&base.outcome(path, None), &format!("{path}: gone"));
    }
}

#[test]
fn a_database_whose_log_is_gone_is_refused() {
    let base = Base::new();
    let disk = MemoryDisk::new();
    let kept = base.files.iter().filter(|(name, _)| !name.starts_with(LOG_DIR));
    kept.for_each(|(name, content)| disk.put(name, &content[..]));
    let Err(Refusal::Exits(text)) = start(&disk) else { panic!("it begins anew") };
    assert!(
        text.contains("/snap/db index") && text.contains("no raft log in d/member/wal"),
        "{text}"
    );
}

#[test]
fn a_corrupt_or_missing_snap_file_is_tolerated() {
    let base = Base::new();
    let snapshots = base.ending(".snap");
    assert!(snapshots.len() > 1, "there is none to fall back to");
    for (path, bytes) in snapshots {
        for offset in places(bytes.len(), 89) {
            let outcome = base.outcome(path, Some(flipped(bytes, offset)));
            assert_eq!(outcome, Outcome::Whole, "{path}: bit flipped at {offset}");
        }
        for len in places(bytes.len(), 401) {
            let outcome = base.outcome(path, Some(bytes[..len].to_vec()));
            assert_eq!(outcome, Outcome::Whole, "{path}: cut at {len}");
        }
        assert_eq!(base.outcome(path, None), Outcome::Whole, "{path}: gone");
    }
}

/// etcd leaves a database in this state after a restore, until the membership changes.
#[test]
fn a_database_with_another_clusters_conf_state_is_served_and_corrected() {
    let base = Base::new();
    let disk = MemoryDisk::new();
    base.files.iter().for_each(|(name, content)| disk.put(name, &content[..]));
    let path = base.database().0;
    let voters = vec![1, 2, 3];
    let foreign = schema::conf_state(&ConfState { voters, ..ConfState::default() });
    Bolt::open(Arc::new(disk.clone()), path, PAGES).unwrap().commit([foreign]).unwrap();
    let mut member = start(&disk).unwrap();
    assert_eq!(served(&mut member).unwrap(), base.content);
    member.rest();
    drop(member);
    let row = (Bytes::from_static(b"meta"), Bytes::from_static(b"confState"));
    let [before, after] = [base.database().1, &disk.read(path).unwrap()].map(Base::rows);
    assert_eq!(before[&row], after[&row]);
}

#[test]
fn a_truncated_database_is_refused() {
    let base = Base::new();
    let (path, bytes) = base.database();
    for len in places(used(bytes), 23) {
        let outcome = base.outcome(path, Some(bytes[..len].to_vec()));
        assert!(matches!(outcome, Outcome::Refused(_)), "cut at {len}: {outcome:?}");
        assert_sound(&outcome, &format!("cut at {len}"));
    }
    for content in [None, Some(vec![0; bytes.len()])] {
        let outcome = base.outcome(path, content);
        assert!(matches!(&outcome, Outcome::Refused(text) if names_a_file(text)), "{outcome:?}");
    }
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn a_flipped_bit_of_a_database_is_refused_or_changes_nothing() {
    let base = Base::new();
    let (path, bytes) = base.database();
    let mut refused = 0;
    for offset in places(used(bytes), 3) {
        let outcome = base.outcome(path, Some(flipped(bytes, offset)));
        assert_sound(&outcome, &format!("bit flipped at {offset}"));
        refused += usize::from(outcome != Outcome::Whole);
    }
    assert!(refused > 50, "only {refused} flips hit a page that is in use");
}
