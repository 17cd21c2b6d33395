//! Interoperability with bbolt: it checks and reads our files, and we check, read and modify its
//! files.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use bytes::Bytes;
use detcd::storage::bolt::{Bolt, BoltOptions, ReadTx, check};
use detcd::storage::database::BucketChange;
use detcd_os::disk::OsDisk;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use serde_json::{Value, json};

use crate::{hex, peers};

const DB: &str = "member/snap/db";
const BUCKETS: [&str; 3] = ["key", "lease", "meta"];

type Rows = BTreeMap<(String, Bytes), Bytes>;
type Transaction = Vec<BucketChange>;

/// A directory with a database, removed if the test passes.
struct TestDir {
    boltcheck: PathBuf,
    root: PathBuf,
    options: BoltOptions,
    /// Makes bbolt allocate the lowest free pages that fit, not arbitrary ones.
    is_ordered: bool,
    random: ChaCha8Rng,
    sequence: u64,
    expected: Rows,
}

impl TestDir {
    fn new(boltcheck: &Path, seed: u64, page_bytes: u32) -> TestDir {
        let name = format!("detcd-bolt-{seed}-{page_bytes}-{}", std::process::id());
        let root = std::env::temp_dir().join(name);
        let _ = std::fs::remove_dir_all(&root);
        std::fs::create_dir_all(root.join("member/snap")).unwrap();
        TestDir {
            boltcheck: boltcheck.to_owned(),
            root,
            options: BoltOptions { page_bytes, map_bytes: 0, ..BoltOptions::ETCD },
            is_ordered: false,
            random: ChaCha8Rng::seed_from_u64(seed),
            sequence: 0,
            expected: Rows::new(),
        }
    }

    fn disk(&self) -> Arc<OsDisk> {
        Arc::new(OsDisk::new(&self.root))
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    /// Generates random transactions and applies them to the expected rows.
    fn draw(&mut self, count: usize) -> Vec<Transaction> {
        (0..count).map(|_| self.transaction()).collect()
    }

    fn transaction(&mut self) -> Transaction {
        let count = [1, 10, 100][self.below(3) as usize];
        let deletes = [0, 3, 9][self.below(3) as usize];
        let mut changes = Vec::new();
        for _ in 0..count {
            let bucket = BUCKETS[self.below(3) as usize];
            let change = if self.below(10) < deletes {
                let at = Bytes::copy_from_slice(&self.below(2000).to_be_bytes());
                let mut after = self.expected.range((bucket.to_owned(), at.clone())..);
                let found = after.next().filter(|((name, _), _)| name == bucket);
                let key = found.map_or(at, |((_, key), _)| key.clone());
                BucketChange::delete(bucket, key)
            } else {
                self.sequence += 1;
                let number = if bucket == "key" { self.sequence } else { self.below(2000) };
                let key = Bytes::copy_from_slice(&number.to_be_bytes());
                let len = if self.below(30) == 0 { 20_000 } else { 60 };
                let value = vec![number as u8; self.below(len) as usize];
                BucketChange::put(bucket, key, value)
            };
            match &change.value {
                Some(value) => {
                    let key = (bucket.to_owned(), change.key.clone());
                    self.expected.insert(key, value.clone())
                }
                None => self.expected.remove(&(bucket.to_owned(), change.key.clone())),
            };
            changes.push(change);
        }
        changes
    }

    /// Has bbolt create or modify the file. Returns the total and in-use sizes after each commit.
    fn bbolt_writes(&self, is_synced: bool, transactions: &[Transaction]) -> Vec<(u64, u64)> {
        let mut command = Command::new(&self.boltcheck);
        command.args(["write", "-page", &self.options.page_bytes.to_string()]);
        if is_synced {
            command.arg("-synced");
        }
        if self.is_ordered {
            command.arg("-ordered");
        }
        command.arg(self.root.join(DB)).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let row = |change: &BucketChange| {
            let value = change.value.as_deref().map(hex::encode);
            json!({"bucket": change.bucket, "key": hex::encode(&change.key), "value": value})
        };
        let mut stdin = child.stdin.take().unwrap();
        for transaction in transactions {
            let rows: Vec<Value> = transaction.iter().map(row).collect();
            writeln!(stdin, "{}", Value::from(rows)).unwrap();
        }
        drop(stdin);
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success(), "bbolt refuses to write");
        let number = |line: &Value, name: &str| line[name].as_u64().unwrap();
        let lines = String::from_utf8(output.stdout).unwrap();
        let lines = lines.lines().map(|line| serde_json::from_str(line).unwrap());
        lines.map(|line| (number(&line, "size"), number(&line, "in_use"))).collect()
    }

    /// Has bbolt check and read a file, asserts the expected rows, and returns its size.
    fn bbolt_reads(&self, path: &str) -> u64 {
        let file = self.root.join(path);
        let output = Command::new(&self.boltcheck).arg("read").arg(file).output().unwrap();
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "bbolt refuses the file: {complaint}");
        let lines = String::from_utf8(output.stdout).unwrap();
        let mut size = 0;
        let mut rows = Rows::new();
        for line in lines.lines() {
            let line: Value = serde_json::from_str(line).unwrap();
            match line["size"].as_u64() {
                Some(found) => size = found,
                None => {
                    let text = |name: &str| line[name].as_str().unwrap();
                    let key = (text("bucket").to_owned(), hex::decode(text("key")));
                    rows.insert(key, hex::decode(text("value")));
                }
            }
        }
        assert!(rows == self.expected, "bbolt reads other rows");
        size
    }

    fn we_write(&self, transactions: &[Transaction]) {
        let mut bolt = Bolt::open_or_create(self.disk(), DB, self.options).unwrap();
        bolt.create_buckets(&BUCKETS).unwrap();
        for transaction in transactions {
            bolt.commit(transaction).unwrap();
        }
        assert_eq!(bolt.check().unwrap(), []);
    }

    fn we_read(&self) {
        assert_eq!(check(&*self.disk(), DB).unwrap(), []);
        let bolt = Bolt::open(self.disk(), DB, self.options).unwrap();
        assert!(rows(&bolt.read()) == self.expected, "we read other rows");
    }

    fn end(self) {
        std::fs::remove_dir_all(&self.root).unwrap();
    }
}

fn rows(tx: &ReadTx) -> Rows {
    let mut rows = Rows::new();
    for bucket in tx.buckets().unwrap() {
        let name = String::from_utf8(bucket.to_vec()).unwrap();
        for row in tx.rows(&bucket).unwrap() {
            let (key, value) = row.unwrap();
            rows.insert((name.clone(), key), value);
        }
    }
    rows
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn bbolt_validates_and_reads_our_files() {
    let boltcheck = peers::go_program("boltcheck");
    for (seed, page_bytes) in [(1, 1024), (2, 4096), (3, 16_384), (4, 4096)] {
        let mut test_dir = TestDir::new(&boltcheck, seed, page_bytes);
        let transactions = test_dir.draw(40);
        test_dir.we_write(&transactions);
        let size = test_dir.bbolt_reads(DB);
        let bolt = Bolt::open(test_dir.disk(), DB, test_dir.options).unwrap();
        assert_eq!(bolt.size_bytes(), size);
        let copy = bolt.compact_into(test_dir.disk(), "copy", test_dir.options).unwrap();
        let size = copy.size_bytes();
        drop((bolt, copy));
        assert_eq!(test_dir.bbolt_reads("copy"), size);
        test_dir.end();
    }
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn bbolt_files_round_trip_through_our_writes() {
    let boltcheck = peers::go_program("boltcheck");
    for (seed, page_bytes) in [(11, 1024), (12, 4096), (13, 65_536), (14, 4096)] {
        let mut test_dir = TestDir::new(&boltcheck, seed, page_bytes);
        for is_synced in [true, false, true] {
            let transactions = test_dir.draw(15);
            test_dir.bbolt_writes(is_synced, &transactions);
            test_dir.we_read();
            let transactions = test_dir.draw(15);
            test_dir.we_write(&transactions);
            test_dir.we_read();
            test_dir.bbolt_reads(DB);
        }
        test_dir.end();
    }
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_snapshot_body_is_a_valid_bbolt_file() {
    let boltcheck = peers::go_program("boltcheck");
    let mut test_dir = TestDir::new(&boltcheck, 21, 4096);
    let transactions = test_dir.draw(20);
    test_dir.we_write(&transactions);
    let mut bolt = Bolt::open(test_dir.disk(), DB, test_dir.options).unwrap();
    let tx = bolt.read();
    let mut chunks = bolt.body();
    let mut body = Vec::new();
    while chunks.remaining_bytes() > 0 {
        body.extend_from_slice(&chunks.next_chunk(32 << 10).unwrap());
        bolt.commit([BucketChange::put("meta", Bytes::from_static(b"later"), body.clone())])
            .unwrap();
    }
    std::fs::write(test_dir.root.join("body"), body).unwrap();
    assert_eq!(test_dir.bbolt_reads("body"), tx.size_bytes());
    test_dir.end();
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn our_files_grow_as_bbolts_do() {
    let boltcheck = peers::go_program("boltcheck");
    let mut ours = TestDir::new(&boltcheck, 31, 4096);
    let mut theirs = TestDir::new(&boltcheck, 32, 4096);
    theirs.is_ordered = true;
    drop(Bolt::create(ours.disk(), DB, ours.options).unwrap());
    theirs.bbolt_writes(false, &[]);
    let file = |test_dir: &TestDir| std::fs::read(test_dir.root.join(DB)).unwrap();
    assert!(file(&ours) == file(&theirs), "an empty file is the same byte by byte");
    let create: Transaction =
        BUCKETS.iter().map(|bucket| BucketChange::delete(bucket, "none")).collect();
    theirs.bbolt_writes(false, &[create]);
    for _ in 0..10 {
        let transactions = ours.draw(4);
        ours.we_write(&transactions);
        theirs.bbolt_writes(false, &transactions);
        theirs.expected = ours.expected.clone();
        // The format does not specify which free pages are used, so sizes may differ slightly.
        let size = ours.bbolt_reads(DB);
        let expected = theirs.bbolt_reads(DB);
        assert!(size.abs_diff(expected) * 20 <= expected, "{size} bytes and {expected}");
    }
    ours.end();
    theirs.end();
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn statistics_match_bbolt_after_each_transaction() {
    let boltcheck = peers::go_program("boltcheck");
    let test_dir = TestDir::new(&boltcheck, 41, 4096);
    let number = |number: u64| Bytes::copy_from_slice(&number.to_be_bytes());
    let created: Transaction =
        BUCKETS.iter().map(|bucket| BucketChange::delete(bucket, "none")).collect();
    // No page overflows, so the choice of free pages does not affect the sizes.
    let puts = |round: u64| -> Transaction {
        let row =
            |position| BucketChange::put("key", number(round * 20 + position), vec![b'v'; 60]);
        let index =
            BucketChange::put("meta", Bytes::from_static(b"consistent_index"), number(round));
        (0..20).map(row).chain([index]).collect()
    };
    let deletes = |round| -> Transaction {
        let delete = |change| BucketChange { value: None, ..change };
        puts(round).into_iter().map(delete).collect()
    };
    let transactions: Vec<Transaction> =
        (0..30).map(puts).chain((5..30).rev().map(deletes)).collect();
    let theirs = test_dir.bbolt_writes(false, &[vec![created], transactions.clone()].concat());
    std::fs::remove_file(test_dir.root.join(DB)).unwrap();
    let mut bolt = Bolt::create(test_dir.disk(), DB, test_dir.options).unwrap();
    let mut ours = vec![bolt.create_buckets(&BUCKETS).unwrap()];
    ours.extend(transactions.iter().map(|changes| bolt.commit(changes).unwrap()));
    let ours: Vec<(u64, u64)> =
        ours.iter().map(|made| (made.size.total_bytes, made.size.in_use_bytes)).collect();
    assert_eq!(ours, theirs);
    test_dir.end();
}
