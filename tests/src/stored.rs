//! Compares a store that reads its values from a real database file with one that keeps them in
//! memory. Every read must agree, even after commits move rows and reuse their old pages.

use std::os::unix::fs::FileExt;
use std::time::Duration;

use bytes::Bytes;
use detcd::api::ApiError;
use detcd::config::Archiving;
use detcd::lease::{Lessor, LessorConfig};
use detcd::mvcc::{CompactionBudget, Counting, Store, View};
use detcd::proto::etcdserverpb as pb;
use detcd::proto::mvccpb::KeyValue;
use detcd::storage::backend::{BoltEngine, Database};
use detcd::stored::Pins;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::mapped::{TemporaryDirectory, options};

const PATH: &str = "d/db";

struct Run {
    directory: TemporaryDirectory,
    engine: BoltEngine,
    database: Database,
    store: Store,
    /// The same history, in memory.
    twin: Store,
    lessor: Lessor,
    random: ChaCha8Rng,
    archiving: Archiving,
}

fn all_keys() -> pb::RangeRequest {
    pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() }
}

fn list(view: &View) -> Result<pb::RangeResponse, ApiError> {
    view.range(&all_keys(), Counting::Range)
}

/// All that a view can tell of the past: every fifth revision's keys, and every change.
fn past(view: &View) -> Vec<KeyValue> {
    let revisions = (view.compact_revision().max(1)..=view.revision()).step_by(5);
    let lists = revisions.flat_map(|revision| {
        view.range(&pb::RangeRequest { revision, ..all_keys() }, Counting::Range).unwrap().kvs
    });
    let changes = view.events(0).map(|change| {
        let rows = Vec::from_iter(change.stored_row());
        let _pins = Pins::load(&rows).unwrap();
        change.kv()
    });
    lists.chain(changes).collect()
}

impl Run {
    fn new(name: &str, page_bytes: u32) -> Run {
        Run::archiving(name, page_bytes, Archiving::ALL)
    }

    fn archiving(name: &str, page_bytes: u32, archiving: Archiving) -> Run {
        let directory = TemporaryDirectory::new(&format!("stored-{name}-{page_bytes}"));
        let engine = BoltEngine::new(options(page_bytes));
        engine.create(&directory.disk(), PATH).unwrap();
        let database = engine.open(&directory.disk(), PATH).unwrap();
        let config = LessorConfig { ttl_seconds_min: 1, retry: Duration::ZERO, checkpoint: false };
        let store = Store::new();
        let twin = Store::new();
        let lessor = Lessor::new(config);
        let random = ChaCha8Rng::seed_from_u64(page_bytes.into());
        let mut run = Run { directory, engine, database, store, twin, lessor, random, archiving };
        run.load();
        run
    }

    fn load(&mut self) {
        let empty = Store::new().archiving(Some(self.archiving));
        let image = self.database.image().unwrap();
        self.store = Store::restore(empty, &image, &mut self.lessor).unwrap();
        self.store.start_recording();
    }

    fn commit(&mut self) {
        self.database.commit(self.store.take_changes()).unwrap();
        self.store.archive();
    }

    fn put(&mut self, key: u32, len: u32) {
        let mut value = vec![0; len as usize];
        self.random.fill_bytes(&mut value);
        let key = format!("k{key}").into();
        let value = Bytes::from(value);
        let put = pb::PutRequest { key, value, prev_kv: true, ..Default::default() };
        assert_eq!(self.store.put(&put, &mut self.lessor), self.twin.put(&put, &mut self.lessor));
    }

    fn write(&mut self, puts: u32) {
        for _ in 0..puts {
            let [key, len] = [40, 9_000].map(|end| self.random.next_u32() % end);
            self.put(key, if len % 3 == 0 { len } else { len % 300 });
        }
        self.commit();
    }

    fn delete(&mut self, key: u32) {
        let delete = pb::DeleteRangeRequest { key: format!("k{key}").into(), ..Default::default() };
        for store in [&mut self.store, &mut self.twin] {
            store.delete_range(&delete, &mut self.lessor).unwrap();
        }
    }

    fn compact(&mut self) {
        self.compact_but(0);
    }

    /// Compacts all but so many revisions.
    fn compact_but(&mut self, kept: i64) {
        for store in [&mut self.store, &mut self.twin] {
            store.compact(store.revision() - kept).unwrap();
            assert!(store.compact_within(&mut CompactionBudget::of_changes(u64::MAX)));
        }
        self.commit();
        assert_eq!(self.store.compaction_hashes().last(), self.twin.compaction_hashes().last());
    }

    fn defragment(&mut self) {
        self.database.copy_into("d/copy").unwrap();
        self.directory.disk().rename("d/copy", PATH).unwrap();
        let mut copy = self.engine.open(&self.directory.disk(), PATH).unwrap();
        copy.inherit(&self.database).unwrap();
        self.database = copy;
    }

    fn check(&self) {
        let views = [self.store.view(), self.twin.view()];
        assert_eq!(list(&views[0]), list(&views[1]));
        assert_eq!(views[0].hash_kv(0), views[1].hash_kv(0));
    }

    /// Whether reading all keys needs the file.
    fn reads_file(&self) -> bool {
        self.store.take_units();
        self.store.range(&all_keys()).unwrap();
        self.store.take_units() > detcd::member::io::STEP_BUDGET
    }

    fn file(&self) -> std::fs::File {
        std::fs::File::options().write(true).open(self.directory.0.join(PATH)).unwrap()
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.directory.0);
    }
}

#[test]
fn values_follow_their_rows_through_compactions_defragmentations_and_loads() {
    for page_bytes in [512, 4_096, 65_536] {
        let mut run = Run::new("follow", page_bytes);
        for round in 1..=40 {
            run.write(30);
            if round % 3 == 0 {
                run.compact();
            }
            if round % 7 == 0 {
                let old = run.file();
                run.defragment();
                run.check();
                if round % 2 == 0 {
                    run.load();
                }
                old.set_len(0).unwrap();
            }
            run.check();
            assert!(run.reads_file());
        }
    }
}

#[test]
fn a_view_keeps_the_pages_of_compacted_values_until_it_is_dropped() {
    let mut run = Run::new("view", 4_096);
    run.write(100);
    let view = run.store.view();
    let expected = list(&run.twin.view());
    let churn = |run: &mut Run| {
        let before = run.database.size().total_bytes;
        for _ in 0..10 {
            run.write(100);
            run.compact();
        }
        run.database.size().total_bytes - before
    };
    assert!(churn(&mut run) > 0);
    assert_eq!(list(&view), expected);
    drop(view);
    assert_eq!(churn(&mut run), 0, "free pages are used again");
}

#[test]
fn a_value_is_found_when_its_bucket_becomes_inline_and_when_it_gets_pages_again() {
    let mut run = Run::new("inline", 4_096);
    run.put(1, 5_000);
    run.put(2, 200);
    run.put(1, 1);
    run.commit();
    assert!(run.reads_file());
    run.compact();
    (0..5).for_each(|_| run.commit());
    run.check();
    run.write(30);
    run.check();
}

#[test]
fn a_value_that_was_changed_in_the_file_is_not_served() {
    let mut run = Run::new("changed", 4_096);
    run.put(1, 5_000);
    run.commit();
    let bytes = run.database.size().total_bytes as usize;
    run.file().write_all_at(&vec![7; bytes], 0).unwrap();
    let get = pb::RangeRequest { key: "k1".into(), ..Default::default() };
    assert!(run.store.try_get(&get).is_none(), "a step leaves it to a worker");
    let view = run.store.view();
    assert_eq!(list(&view), Err(ApiError::Stopped));
    let failure = view.read_failure().unwrap();
    assert!(failure.starts_with("revision 2: the row at offset"), "{failure}");
}

#[test]
fn the_archive_has_every_revision_through_compactions_defragmentations_and_loads() {
    for page_bytes in [512, 4_096, 65_536] {
        let mut run = Run::archiving("archive", page_bytes, Archiving::TINY);
        let mut older = None;
        for round in 1..=30 {
            run.delete(round);
            run.write(20);
            if round % 4 == 0 {
                older = Some((run.store.view(), past(&run.twin.view())));
                run.compact_but(i64::from(round % 17));
            }
            if round % 7 == 0 {
                run.defragment();
                if round % 2 == 0 {
                    older = None;
                    run.load();
                }
            }
            run.check();
            assert!(past(&run.store.view()) == past(&run.twin.view()), "round {round}");
            assert!(older.iter().all(|(view, seen)| past(view) == *seen), "round {round}");
        }
    }
}

#[test]
fn superseded_small_values_leave_memory_and_current_ones_stay() {
    let mut run = Run::archiving("superseded", 512, Archiving::TINY);
    (0..40).for_each(|at| run.put(at % 4, 50));
    let is_in_file = |run: &Run| run.store.kv_at(b"k0", 2).unwrap().stored_row().is_some();
    assert!(!is_in_file(&run), "it is not committed");
    run.commit();
    assert!(is_in_file(&run) && !run.reads_file());
    run.defragment();
    run.load();
    assert!(is_in_file(&run) && !run.reads_file());
    let old = pb::RangeRequest { revision: 2, ..all_keys() };
    assert_eq!(run.store.range(&old), run.twin.range(&old));
}

#[test]
fn current_values_of_a_store_with_many_keys_stay_in_the_file_after_a_compaction() {
    let mut run = Run::archiving("many", 512, Archiving::TINY);
    (0..300).for_each(|at| run.put(if at % 2 == 0 { at } else { 1 }, 50));
    let in_memory = |run: &Run| {
        let current = |key| run.store.kv_at(format!("k{key}").as_bytes(), run.store.revision());
        (0..300).filter_map(current).filter(|put| put.stored_row().is_none()).count()
    };
    assert_eq!(in_memory(&run), 151, "they are not committed");
    run.commit();
    run.compact();
    assert!(in_memory(&run) <= Archiving::TINY.recent_changes);
    run.load();
    assert!(in_memory(&run) <= Archiving::TINY.resident_keys_max + Archiving::TINY.recent_changes);
    run.check();
}

#[test]
fn compacted_archives_give_their_pages_back() {
    let mut run = Run::archiving("reuse", 4_096, Archiving::TINY);
    let mut churn = || {
        for _ in 0..10 {
            run.write(100);
            run.compact_but(7);
        }
        run.database.size().total_bytes
    };
    let sizes = [churn(), churn(), churn(), churn()];
    assert!(sizes[3] < sizes[0] * 3 / 2, "{sizes:?}");
}
