//! Database tests: comparison with a map, power loss at every disk operation, and corrupt files.

mod checksums;
mod compact;
mod crash;
mod damage;
mod model;
mod mutation;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::meta::META_END;
use super::{Body, Bolt, BoltError, BoltOptions, ReadTx};
use crate::storage::database::BucketChange;
use crate::storage::memory::MemoryDisk;

const PATH: &str = "member/snap/db";
const BUCKETS: [&str; 4] = ["alarm", "key", "lease", "meta"];

/// Small pages, so that few rows make deep trees.
const SMALL: BoltOptions = BoltOptions {
    page_bytes: 512,
    map_bytes: 0,
    growth_bytes: 8 << 10,
    cache_bytes: 16 << 10,
    ..BoltOptions::ETCD
};

type Rows = BTreeMap<Bytes, Bytes>;
type Model = BTreeMap<&'static str, Rows>;

fn empty_model() -> Model {
    BUCKETS.iter().map(|&name| (name, Rows::new())).collect()
}

/// A database with all buckets on a disk of its own.
fn created(options: BoltOptions) -> (MemoryDisk, Bolt) {
    let disk = MemoryDisk::new();
    let mut bolt = Bolt::create(Arc::new(disk.clone()), PATH, options).unwrap();
    bolt.create_buckets(&BUCKETS).unwrap();
    (disk, bolt)
}

fn put(bucket: &'static str, key: &[u8], value: &[u8]) -> BucketChange {
    BucketChange::put(bucket, Bytes::copy_from_slice(key), Bytes::copy_from_slice(value))
}

fn delete(bucket: &'static str, key: &[u8]) -> BucketChange {
    BucketChange::delete(bucket, Bytes::copy_from_slice(key))
}

/// All rows that a read transaction sees.
fn content(tx: &ReadTx) -> Model {
    BUCKETS.iter().map(|&name| (name, rows(tx, name))).collect()
}

fn rows(tx: &ReadTx, bucket: &str) -> Rows {
    let mut last = Bytes::new();
    let mut rows = Rows::new();
    for row in tx.rows(bucket.as_bytes()).unwrap() {
        let (key, value) = row.unwrap();
        assert!(last < key, "keys ascend");
        last = key.clone();
        rows.insert(key, value);
    }
    rows
}

/// A whole snapshot, read in chunks that are no multiple of a page.
fn read_body(mut body: Body) -> Result<Vec<u8>, BoltError> {
    let mut bytes = Vec::new();
    while body.remaining_bytes() > 0 {
        bytes.extend_from_slice(&body.next_chunk(1000)?);
    }
    Ok(bytes)
}

/// Makes a file with `SMALL` pages look as if bbolt had written it: without the sum of its pages.
fn erase_sums(bytes: &mut [u8]) {
    for page in bytes.as_chunks_mut::<{ SMALL.page_bytes as usize }>().0.iter_mut().take(2) {
        page[META_END - 8..META_END].fill(0);
    }
}

fn apply(model: &mut Model, changes: &[BucketChange]) {
    for change in changes {
        let rows = model.get_mut(change.bucket).unwrap();
        match &change.value {
            Some(value) => rows.insert(change.key.clone(), value.clone()),
            None => rows.remove(&change.key),
        };
    }
}

/// Generates random changes: sequential and random puts, deletes of existing and missing keys, and
/// values of up to several pages.
struct Draw {
    random: ChaCha8Rng,
    sequence: u64,
}

impl Draw {
    fn new(seed: u64) -> Draw {
        Draw { random: ChaCha8Rng::seed_from_u64(seed), sequence: 0 }
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    fn value(&mut self) -> Vec<u8> {
        let len = match self.below(20) {
            0 => self.below(3000),
            1..=4 => self.below(200),
            _ => self.below(30),
        };
        (0..len).map(|_| self.random.next_u32() as u8).collect()
    }

    fn changes(&mut self, model: &Model) -> Vec<BucketChange> {
        let count = match self.below(10) {
            0 => 0,
            1 => 200,
            2..=4 => 30,
            _ => 5,
        };
        let deletes = [0, 2, 5, 9][self.below(4) as usize];
        let sweep = self.below(8) == 0;
        let mut changes: Vec<BucketChange> =
            (0..count).map(|_| self.change(model, deletes)).collect();
        if sweep {
            let bucket = BUCKETS[self.below(4) as usize];
            let keep = self.below(4);
            let kept = |index: usize| (index as u64 % 4) < keep;
            let keys = model[bucket].keys().enumerate().filter(|(index, _)| !kept(*index));
            changes.extend(keys.map(|(_, key)| delete(bucket, key)));
        }
        changes
    }

    fn change(&mut self, model: &Model, deletes: u64) -> BucketChange {
        let bucket = BUCKETS[self.below(4) as usize];
        if self.below(10) < deletes {
            let at = self.below(1000).to_be_bytes();
            let after = model[bucket].range(Bytes::copy_from_slice(&at)..).next();
            return delete(bucket, after.map_or(&at[..], |(key, _)| key));
        }
        let mut key = if bucket == "key" {
            self.sequence += 1;
            self.sequence.to_be_bytes().to_vec()
        } else {
            self.below(1000).to_be_bytes().to_vec()
        };
        if self.below(10) == 0 {
            key.extend((0..self.below(300)).map(|index| index as u8));
        }
        let value = self.value();
        put(bucket, &key, &value)
    }
}
