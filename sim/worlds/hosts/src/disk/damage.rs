//! Damage to a member's database and snapshot files. The damage is chosen from the files' contents
//! alone, so virtual and real disks are damaged in the same way.
//!
//! Bit flips target live data: a current value, or a meta page. This module only describes the
//! change, and returns `None` if there is nothing to damage.

use std::ops::Range;

use detsim_language::fault::FileDamage;

use super::rows::Database;

/// The database's name.
pub(super) const DATABASE: &str = "db";
/// The suffix of snapshot files.
const SNAPSHOT: &str = ".snap";
/// The byte range of a meta page's fields, after the page header.
const META: Range<u64> = 16..80;
/// What follows those fields in a file that etcd wrote. detcd has the checksum of its pages there.
pub const NO_PAGES_SUM: [u8; 8] = [0; 8];

/// The change to a file that implements a `FileDamage`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Flips bits of one byte.
    Flip {
        /// Which byte.
        offset: u64,
        /// Which bits.
        mask: u8,
        /// The offsets to which `NO_PAGES_SUM` is written.
        erased: Vec<u64>,
    },
    /// Fills the file with zeros.
    Zero,
    /// Removes the file.
    Remove,
}

/// Picks the file to damage from a directory listing. Of several snapshot files it picks the
/// newest, whose name sorts last.
pub fn damaged_file(damage: FileDamage, names: &[String]) -> Option<String> {
    let is_target = |name: &&String| match damage {
        FileDamage::RotSnapshot | FileDamage::LoseSnapshot => name.ends_with(SNAPSHOT),
        FileDamage::RotValue
        | FileDamage::WrongValue
        | FileDamage::RotMeta
        | FileDamage::ZeroDatabase
        | FileDamage::LoseDatabase => *name == DATABASE,
    };
    names.iter().filter(is_target).max().cloned()
}

/// Picks the change to the file. `below(n)` draws a number in `0..n`.
pub fn damaging_change(
    damage: FileDamage,
    bytes: &[u8],
    mut below: impl FnMut(u64) -> u64,
) -> Option<Change> {
    // `below` needs a positive bound, hence each `max(1)`. With nothing to choose from, the number
    // that is drawn is out of range, and the result is `None`.
    let mut flip_within = |range: Range<u64>| {
        let offset = range.start + below((range.end - range.start).max(1));
        let mask = 1 << below(8);
        range.contains(&offset).then_some(Change::Flip { offset, mask, erased: Vec::new() })
    };
    match damage {
        FileDamage::RotValue | FileDamage::WrongValue => {
            let values = Database::find(bytes)?.values();
            let value = values.get(below(values.len().max(1) as u64) as usize)?;
            // `values` has no empty value, so this bound is positive.
            let offset = value.start as u64 + below(value.len() as u64);
            let metas = Database::metas(bytes).filter(|_| damage == FileDamage::WrongValue);
            let erased = metas.map(|state| state.meta_at + META.end).collect();
            Some(Change::Flip { offset, mask: 1 << below(8), erased })
        }
        FileDamage::RotMeta => {
            let at = Database::find(bytes)?.meta_at;
            flip_within(at + META.start..at + META.end)
        }
        FileDamage::RotSnapshot => flip_within(0..bytes.len() as u64),
        FileDamage::ZeroDatabase => Some(Change::Zero),
        FileDamage::LoseDatabase | FileDamage::LoseSnapshot => Some(Change::Remove),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use detcd::proto::mvccpb::KeyValue;
    use detcd::storage::bolt::{self, Bolt, BoltError, BoltOptions};
    use detcd::storage::database::BucketChange;
    use detcd::storage::disk::Disk;
    use detcd::storage::schema::{self, DatabaseImage, bucket};
    use detsim_kernel::seed::Streams;
    use prost::Message;

    use super::*;
    use crate::disk::{DiskTimes, VirtualDisk};

    const SMALL: BoltOptions =
        BoltOptions { map_bytes: 1 << 15, growth_bytes: 1 << 15, ..BoltOptions::ETCD };

    /// A put at revision `main`, or a tombstone if `value` is `None`.
    fn change(main: u64, key: &str, value: Option<&str>) -> BucketChange {
        let mut row_key = [&main.to_be_bytes()[..], b"_", &0u64.to_be_bytes()[..]].concat();
        row_key.extend(value.is_none().then_some(b't'));
        let value = value.unwrap_or_default().as_bytes().to_vec().into();
        let pair = KeyValue { key: key.as_bytes().to_vec().into(), value, ..KeyValue::default() };
        BucketChange::put(bucket::KEY, row_key, pair.encode_to_vec())
    }

    /// A database that was written in these commits.
    fn committed(commits: impl IntoIterator<Item = Vec<BucketChange>>) -> VirtualDisk {
        let disk = VirtualDisk::new(DiskTimes::STEPS, Streams::new(1).stream("disk"));
        disk.create_dir_all("snap").unwrap();
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let mut bolt = Bolt::create(shared, "snap/db", SMALL).unwrap();
        schema::initialize(&mut bolt).unwrap();
        for rows in commits {
            bolt.commit(rows).unwrap();
        }
        disk
    }

    /// A database with `keys` keys, each written twice, and one deleted key.
    fn database(keys: u64) -> VirtualDisk {
        let round = |first: u64, value: &str| -> Vec<BucketChange> {
            let value = value.repeat(30);
            let row = |key: u64| change(first + key, &format!("k{key}"), Some(&value));
            (0..keys).map(row).collect()
        };
        let last = 2 + 2 * keys;
        let gone = vec![change(last, "gone", Some("x")), change(last + 1, "gone", None)];
        committed([round(2, "old"), round(2 + keys, "new"), gone])
    }

    fn open(disk: &VirtualDisk) -> Result<Bolt, BoltError> {
        Bolt::open(Arc::new(disk.mount()), "snap/db", SMALL)
    }

    fn image(disk: &VirtualDisk) -> DatabaseImage {
        DatabaseImage::read(&open(disk).unwrap().read()).unwrap()
    }

    fn damaged(disk: &VirtualDisk, seed: u64, kind: FileDamage) -> VirtualDisk {
        let fork = disk.fork(seed);
        assert_eq!(
            fork.damage_file("snap", kind).map(|damage| damage.path).as_deref(),
            Some("snap/db")
        );
        fork
    }

    #[test]
    fn a_flipped_bit_of_a_value_changes_what_one_key_holds_and_nothing_else() {
        for keys in [1, 300] {
            let disk = database(keys);
            let before = image(&disk);
            for seed in 0..20 {
                let rotten = open(&damaged(&disk, seed, FileDamage::RotValue));
                assert!(matches!(rotten, Err(BoltError::Changed { .. })), "{rotten:?}");
                let after = image(&damaged(&disk, seed, FileDamage::WrongValue));
                let rows = |image: &DatabaseImage| -> Vec<_> {
                    let all = image.buckets().flat_map(|(name, rows)| {
                        rows.iter()
                            .map(move |(key, value)| (name.clone(), key.clone(), value.clone()))
                    });
                    all.collect()
                };
                let before = rows(&before);
                let after = rows(&after);
                let differing: Vec<usize> =
                    (0..before.len()).filter(|at| before[*at] != after[*at]).collect();
                let [at] = differing[..] else { panic!("{} rows differ", differing.len()) };
                let pair = |row: &(_, _, bytes::Bytes)| KeyValue::decode(row.2.clone()).unwrap();
                let before = pair(&before[at]);
                let after = pair(&after[at]);
                assert_eq!(before.key, after.key);
                assert_eq!(before.value, "new".repeat(30), "the newest");
                let bits = before.value.iter().zip(&after.value).map(|(a, b)| (a ^ b).count_ones());
                assert_eq!(bits.sum::<u32>(), 1);
            }
        }
    }

    #[test]
    fn leased_values_are_damaged_only_if_there_are_no_others() {
        let row = |main: u64, key: &str, lease: i64| {
            let row_key = [&main.to_be_bytes()[..], b"_", &0u64.to_be_bytes()[..]].concat();
            let key = key.as_bytes().to_vec().into();
            let value = b"value".to_vec().into();
            let pair = KeyValue { key, value, lease, ..KeyValue::default() };
            BucketChange::put(bucket::KEY, row_key, pair.encode_to_vec())
        };
        let rotten = |rows: Vec<BucketChange>, seed: u64| {
            let disk = committed([rows]);
            let before = image(&disk);
            let after = image(&damaged(&disk, seed, FileDamage::WrongValue));
            let rows = |image: &DatabaseImage| {
                let key = image.buckets().find(|(name, _)| *name == bucket::KEY);
                key.expect("there are keys")
                    .1
                    .iter()
                    .map(|(_, row)| row.clone())
                    .collect::<Vec<_>>()
            };
            let differs = rows(&before).into_iter().zip(rows(&after)).position(|(a, b)| a != b);
            differs.expect("one is rotten")
        };
        for seed in 0..20 {
            assert_eq!(rotten(vec![row(2, "a", 7), row(3, "b", 0), row(4, "c", 7)], seed), 1);
        }
        assert_eq!(rotten(vec![row(2, "a", 7)], 1), 0);
    }

    #[test]
    fn a_corrupt_meta_page_reverts_the_database_to_the_previous_commit() {
        let disk = database(300);
        let before = open(&disk).unwrap().txid();
        for seed in 0..20 {
            let after = open(&damaged(&disk, seed, FileDamage::RotMeta)).unwrap();
            assert_eq!(after.txid(), before - 1);
            assert_eq!(after.check().unwrap(), []);
        }
    }

    #[test]
    fn a_write_after_the_meta_page_is_an_interrupted_commit() {
        let disk = database(300);
        let free = open(&disk).unwrap().read().size_bytes();
        assert!(disk.has_finished_its_commit("snap"));
        Disk::open(&disk.mount(), "snap/db").unwrap().write_at(free, &[1]).unwrap();
        assert!(!disk.has_finished_its_commit("snap"));
    }

    #[test]
    fn a_zeroed_or_missing_database_cannot_be_opened() {
        let disk = database(300);
        for kind in [FileDamage::ZeroDatabase, FileDamage::LoseDatabase] {
            for seed in 0..10 {
                let after = damaged(&disk, seed, kind);
                let read = open(&after).and_then(|bolt| bolt.check());
                assert!(read.is_err(), "{kind:?}, seed {seed}: {read:?}");
            }
        }
        assert!(bolt::check(&disk, "snap/db").unwrap().is_empty(), "a fork is another disk");
    }

    #[test]
    fn snapshot_damage_targets_the_newest_snapshot() {
        let disk = VirtualDisk::new(DiskTimes::STEPS, Streams::new(1).stream("disk"));
        disk.create_dir_all("snap").unwrap();
        assert_eq!(disk.damage_file("snap", FileDamage::RotSnapshot), None, "there is none");
        for name in ["1-2.snap", "1-9.snap", "9.snap.db", "1-7.snap"] {
            disk.create(&format!("snap/{name}")).unwrap().write_at(0, b"b").unwrap();
        }
        let rotten = disk.fork(1);
        let damage = rotten.damage_file("snap", FileDamage::RotSnapshot).unwrap();
        assert_eq!((damage.path.as_str(), damage.offset), ("snap/1-9.snap", 0));
        assert_ne!(rotten.read_file("snap/1-9.snap").unwrap(), b"b");
        disk.damage_file("snap", FileDamage::LoseSnapshot).unwrap();
        disk.power_loss(disk.completion());
        let mut left = disk.mount().list("snap").unwrap();
        left.sort();
        assert_eq!(left, ["1-2.snap", "1-7.snap", "9.snap.db"]);
    }
}
