//! Pins, shared copies, eras and the map of offsets.

use std::collections::BTreeMap;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::offsets::Offsets;
use super::*;

/// A file of which the page cache has the first half.
#[derive(Debug)]
struct HalfCached(&'static [u8]);

impl Reader for HalfCached {
    fn read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        io::Read::read_exact(&mut &self.0[offset as usize..], buffer)
    }

    fn read_cached(&self, offset: u64, len: usize) -> Option<Cow<'_, [u8]>> {
        self.borrow(offset, len).ok().filter(|_| (offset as usize) < self.0.len() / 2)
    }
}

const ID: RowId = [2, 0];

fn no_pages() -> SharedChecksums {
    SharedChecksums::new(Checksums::new(4096))
}

fn row_at(offset: u64) -> StoredRow {
    let places = Places::new(Box::new(HalfCached(b"row.raw.row.r")), no_pages());
    places.place([Placed { id: ID, offset: Some(offset), row: b"row" }].into_iter());
    StoredRow { places, id: ID, size_bytes: 3, checksum: crate::crc::of(b"row") }
}

fn is_in_memory(row: &StoredRow) -> bool {
    let RowRead { bytes, is_from_file: was_read } = row.read().unwrap();
    assert_eq!(bytes, "row");
    !was_read
}

#[test]
fn a_row_is_in_memory_while_it_is_pinned() {
    let row = row_at(0);
    assert!(!is_in_memory(&row));
    let mut pins = Pins::default();
    assert!(!pins.try_add(&row, 2), "it is longer");
    assert!(pins.try_add(&row, 3) && pins.try_add(&row, 3), "it is read once");
    let more = Pins::load(std::slice::from_ref(&row)).unwrap();
    drop(pins);
    assert!(is_in_memory(&row));
    drop(more);
    assert!(!is_in_memory(&row));
}

#[test]
fn readers_share_one_copy_for_as_long_as_any_holds_it() {
    const LONG: usize = PRIVATE_BYTES_MAX + 1;
    let places = Places::new(Box::new(HalfCached(&[7; 2 * LONG])), no_pages());
    places.place([Placed { id: ID, offset: Some(LONG as u64), row: &[] }].into_iter());
    let row = StoredRow { places, id: ID, size_bytes: LONG, checksum: crate::crc::of(&[7; LONG]) };
    let first = row.read().unwrap().bytes.slice(1..);
    assert_eq!(row.read().unwrap().bytes[1..].as_ptr(), first.as_ptr());
    drop(row.places.copies().add(ID, b"row".into()));
    assert!(Pins::default().try_add(&row, 0), "a second read has not displaced the copy");
    drop(first);
    assert!(!Pins::default().try_add(&row, LONG), "only the disk has it");
}

#[test]
fn only_a_worker_waits_for_the_disk_and_learns_of_errors() {
    for offset in [4, 8, 12] {
        assert!(!Pins::default().try_add(&row_at(offset), 3), "{offset}");
    }
    let loaded = |offset| Pins::load(&[row_at(offset)]);
    assert!(loaded(8).is_ok());
    assert!(matches!(loaded(4), Err(ReadError::Changed(4))));
    assert!(matches!(loaded(12), Err(ReadError::Io(12, _))));
}

#[test]
fn a_removed_row_stays_in_its_file_until_all_earlier_eras_end() {
    let row = row_at(0);
    let [oldest, older, _current] = [(); 3].map(|()| row.places.begin_era());
    let removed = row.places.remove(&[ID], || None);
    row.places.move_to(Box::new(HalfCached(b"another file")), no_pages(), std::iter::empty());
    drop(older);
    assert_eq!(row.read().unwrap().bytes, "row");
    drop(oldest);
    assert_eq!(removed.strong_count(), 0);
    assert!(matches!(row.read(), Err(ReadError::Missing)));
}

#[test]
fn an_earlier_era_keeps_only_the_commits_that_remove_its_own_rows() {
    let row = row_at(0);
    let earlier = row.places.begin_era();
    let _current = earlier.next(ID[0]);
    let kept = [&[][..], &[[ID[0] + 1, 0]], &[ID]]
        .map(|ids| row.places.remove(ids, || None).strong_count());
    assert_eq!(kept, [0, 0, 1]);
}

#[test]
fn offsets_match_an_ordered_map() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut offsets = Offsets::default();
    let mut model = BTreeMap::new();
    let id = |number: u64| [number / 7, number % 7];
    for _ in 0..40 {
        let [from, len, step] = [1_500, 900, 3].map(|end| random.next_u64() % end);
        let is_removal = random.next_u32() % 3 == 0;
        let change = |at| (id(from + at), (!is_removal).then(|| random.next_u64() >> (at % 64)));
        let mut changes: Vec<_> = (0..len).step_by(1 + step as usize).map(change).collect();
        changes.rotate_left(len as usize / 8);
        model.extend(changes.iter().copied());
        offsets.update(changes.into_iter());
        for id in (0..2_400).map(id) {
            assert_eq!(offsets.get(id), model.get(&id).copied().flatten(), "{id:?}");
        }
    }
}
