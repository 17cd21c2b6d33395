//! A store loaded from its rows must answer every query like the original, at any point, including
//! during a compaction.

use bytes::Bytes;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use std::time::Duration;

use super::*;
use crate::lease::CheckpointStorage;
use crate::membership::Membership;
use crate::mvcc::{Change, CompactionBudget, Counting};
use crate::state::Alarms;
use crate::time::Monotonic;

const KEYS: [&str; 6] = ["a", "ab", "b", "c", "cd", "d"];

fn config() -> LessorConfig {
    LessorConfig { ttl_seconds_min: 2, retry: Duration::from_secs(7), checkpoint: true }
}

/// A store with its lessor, and the database that it would write.
struct Written {
    store: Store,
    lessor: Lessor,
    image: DatabaseImage,
    draw: ChaCha8Rng,
}

impl Written {
    fn new(seed: u64) -> Written {
        let mut store = Store::new();
        store.start_recording();
        let draw = ChaCha8Rng::seed_from_u64(seed);
        Written { store, lessor: Lessor::new(config()), image: DatabaseImage::initial(), draw }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.draw.next_u64() % bound
    }

    fn key(&mut self) -> Bytes {
        Bytes::from_static(KEYS[self.below(KEYS.len() as u64) as usize].as_bytes())
    }

    fn put_request(&mut self, key: Bytes) -> pb::PutRequest {
        let lease = self.below(4) as i64;
        let lease = if self.lessor.exists(lease) { lease } else { 0 };
        let value = Bytes::from(vec![b'x'; self.below(20) as usize]);
        pb::PutRequest { key, value, lease, ..Default::default() }
    }

    fn put(&mut self) {
        let key = self.key();
        let request = self.put_request(key);
        self.store.put(&request, &mut self.lessor).unwrap();
    }

    fn delete(&mut self) {
        let key = self.key();
        let range_end = self.key();
        let request = pb::DeleteRangeRequest { key, range_end, ..Default::default() };
        self.store.delete_range(&request, &mut self.lessor).unwrap();
    }

    /// Puts some keys and deletes all greater ones.
    fn txn(&mut self) {
        use pb::request_op::Request;
        let pivot = self.below(KEYS.len() as u64) as usize;
        let mut ops = vec![Request::RequestDeleteRange(pb::DeleteRangeRequest {
            key: Bytes::from_static(KEYS[pivot].as_bytes()),
            range_end: Bytes::from_static(b"\0"),
            ..Default::default()
        })];
        for key in &KEYS[..pivot] {
            let request = self.put_request(Bytes::from_static(key.as_bytes()));
            ops.push(Request::RequestPut(request));
        }
        let success = ops.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect();
        let request = pb::TxnRequest { success, ..Default::default() };
        self.store.txn(&request, &mut self.lessor).unwrap();
    }

    fn lease(&mut self) {
        let id = 1 + self.below(3) as i64;
        let mut changes = Vec::new();
        if !self.lessor.exists(id) {
            let ttl = self.below(100) as i64;
            self.lessor.grant(id, ttl, Monotonic::ZERO).unwrap();
        } else if self.below(2) == 0 {
            let remaining = self.below(50) as i64;
            self.lessor.set_checkpoint(
                id,
                remaining,
                CheckpointStorage::InDatabase,
                Monotonic::ZERO,
            );
        } else {
            let keys = self.lessor.revoke(id).unwrap();
            self.store.delete_leased(&keys);
            changes.push(lease_revoked(id));
        }
        if let Some((ttl, remaining)) = self.lessor.stored(id) {
            changes.push(lease_saved(id, ttl, remaining));
        }
        self.image.apply(&changes);
    }

    fn compact(&mut self) {
        let last = self.store.compact_revision().max(0) as u64;
        let revision = last + self.below(self.store.revision() as u64 - last + 1);
        // Like a client's request, this fails if the revision is already compacted.
        let _ = self.store.compact(revision as i64);
    }

    fn step(&mut self) {
        match self.below(20) {
            0..9 => self.put(),
            9..12 => self.delete(),
            12..14 => self.txn(),
            14..16 => self.lease(),
            16 => self.compact(),
            _ => {
                let budget = 1 + self.below(6);
                self.store.compact_within(&mut CompactionBudget::of_changes(budget));
            }
        }
        let changes = self.store.take_changes();
        self.image.apply(&changes);
    }

    fn loaded(&self) -> (Store, Lessor) {
        let mut lessor = Lessor::restore(config(), &self.image).unwrap();
        let store = Store::restore(Store::new(), &self.image, &mut lessor).unwrap();
        (store, lessor)
    }
}

fn events(store: &Store, from: i64) -> Vec<Change> {
    store.events(from).map(|it| it.into_owned()).collect()
}

/// Compares the loaded store with the original on every kind of query.
fn check_equal(written: &Written, context: &str) {
    let (store, lessor) = written.loaded();
    assert_eq!(store.revision(), written.store.revision(), "{context}");
    assert_eq!(store.compact_revision(), written.store.compact_revision(), "{context}");
    assert_eq!(store.digest(), written.store.digest(), "{context}");
    assert_eq!(lessor.digest(), written.lessor.digest(), "{context}");
    assert_eq!(lessor.leases(), written.lessor.leases(), "{context}");
    for id in lessor.leases() {
        assert_eq!(lessor.keys(id), written.lessor.keys(id), "{context}, lease {id}");
        assert_eq!(lessor.stored(id), written.lessor.stored(id), "{context}, lease {id}");
    }
    let ours = store.view();
    let theirs = written.store.view();
    // The original caches the hashes of its finished compactions; a loaded store recomputes them.
    let remembered: Vec<i64> =
        written.store.compaction_hashes().iter().map(|hash| hash.revision).collect();
    for revision in 0..=store.revision() + 1 {
        let request = pb::RangeRequest {
            key: Bytes::from_static(b"\0"),
            range_end: Bytes::from_static(b"\0"),
            revision,
            ..Default::default()
        };
        let [left, right] = [&ours, &theirs].map(|it| it.range(&request, Counting::Range));
        assert_eq!(left, right, "{context}, at {revision}");
        if !remembered.contains(&revision) {
            assert_eq!(ours.hash_kv(revision), theirs.hash_kv(revision), "{context}, {revision}");
        }
        if revision > store.compact_revision() {
            let ours = events(&store, revision);
            let theirs = events(&written.store, revision);
            let describe = |changes: &[Change]| -> Vec<_> {
                changes.iter().map(|c| (c.revision(), c.is_delete(), c.kv())).collect()
            };
            assert_eq!(describe(&ours), describe(&theirs), "{context}, events from {revision}");
        }
    }
}

#[test]
fn a_loaded_store_equals_the_original() {
    for seed in 0..16 {
        let mut written = Written::new(seed);
        for step in 0..120 {
            written.step();
            if written.below(4) == 0 {
                check_equal(&written, &format!("seed {seed}, step {step}"));
            }
        }
    }
}

#[test]
fn a_loaded_store_continues_like_the_original() {
    for seed in 100..120 {
        let mut written = Written::new(seed);
        for step in 0..200 {
            written.step();
            if written.below(25) == 0 {
                let (mut store, lessor) = written.loaded();
                store.start_recording();
                let rest = std::mem::replace(&mut written.store, store);
                written.lessor = lessor;
                assert_eq!(rest.digest(), written.store.digest(), "seed {seed}, step {step}");
            }
        }
        while !written.store.compact_within(&mut CompactionBudget::of_changes(3)) {}
        let changes = written.store.take_changes();
        written.image.apply(&changes);
        check_equal(&written, &format!("seed {seed}, at the end"));
        let rows = written.image.rows(bucket::KEY).count();
        let held = written.store.events(0).count();
        assert!(rows >= held, "seed {seed}: no row is lost");
    }
}

#[test]
fn a_bumped_revision_is_compacted_up_to_itself() {
    let mut written = Written::new(7);
    (0..30).for_each(|_| written.put());
    let changes = written.store.take_changes();
    written.image.apply(&changes);
    let last = written.store.revision();
    let bumped = Revision::new(last + 1000, 0);
    written.image.apply(&[
        BucketChange::put(bucket::KEY, bumped.bucket_key().to_vec(), Bytes::new()),
        scheduled_compact_revision(bumped.main),
    ]);
    let (mut store, _) = written.loaded();
    assert_eq!((store.revision(), store.compact_revision()), (last + 1000, last + 1000));
    store.start_recording();
    while !store.compact_within(&mut CompactionBudget::of_changes(4)) {}
    written.image.apply(&store.take_changes());
    assert_eq!(written.image.finished_compact_revision().unwrap(), Some(last + 1000));
    let live = KEYS.iter().filter(|key| store.is_live(key.as_bytes())).count();
    assert_eq!(written.image.rows(bucket::KEY).count(), live + 1, "and the bump's own row");
    let (again, _) = written.loaded();
    assert_eq!(again.digest(), store.digest());
}

#[test]
fn changes_are_not_recorded_unless_enabled() {
    let mut written = Written::new(1);
    written.store = Store::new();
    (0..5).for_each(|_| written.put());
    assert!(written.store.take_changes().is_empty());
}

#[test]
fn members_and_alarms_round_trip() {
    let mut image = DatabaseImage::initial();
    let member = MemberInfo {
        id: MemberId(5),
        peer_urls: vec!["http://h:1".to_owned()],
        ..MemberInfo::default()
    };
    let ending = Downgrade { enabled: true, target: "3.5.0".to_owned() };
    let version = Version::new(3, 6, 0);
    image.apply(&[member_saved(&member), cluster_version(&version), downgrade(&ending)]);
    image.apply(&member_removed(MemberId(6)));
    let alarm = pb::AlarmMember { member_id: 5, alarm: pb::AlarmType::Nospace.into() };
    image.apply(&[alarm_activated(&alarm)]);
    let expected = Membership::from_parts([member], [MemberId(6)], Some(version), ending);
    assert_eq!(Membership::restore(&image).unwrap(), expected);
    assert_eq!(Alarms::restore(&image).unwrap(), Alarms::from_parts([alarm]));
}

#[test]
fn an_invalid_revision_key_is_refused_and_identified() {
    let mut image = DatabaseImage::initial();
    image.apply(&[BucketChange::put(bucket::KEY, "short", Bytes::new())]);
    let mut lessor = Lessor::new(config());
    let error = Store::restore(Store::new(), &image, &mut lessor).unwrap_err();
    assert_eq!(
        error.to_string(),
        "bucket key, key short: key bucket has a key of 5 bytes that is not a revision"
    );
}
