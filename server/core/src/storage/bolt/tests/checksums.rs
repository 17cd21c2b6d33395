//! One bit flips in a file, and no reader of the file may return other rows than were written.

use super::*;
use crate::storage::bolt::check;
use crate::storage::disk::Disk;
use crate::stored::{Places, Reader};

const PAGE: usize = SMALL.page_bytes as usize;
/// Without a cache, every reader depends on the file.
const UNCACHED: BoltOptions = BoltOptions { cache_bytes: 0, growth_bytes: 1, ..SMALL };

#[derive(Debug)]
struct Content(Vec<u8>);

impl Reader for Content {
    fn read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> std::io::Result<()> {
        buffer.copy_from_slice(&self.0[offset as usize..][..buffer.len()]);
        Ok(())
    }

    fn read_cached(&self, _: u64, _: usize) -> Option<std::borrow::Cow<'_, [u8]>> {
        None
    }
}

/// An open database with a random history, and what it holds.
fn written(draw: &mut Draw) -> (MemoryDisk, Bolt, Model) {
    let (disk, mut bolt) = created(UNCACHED);
    let mut model = empty_model();
    for _ in 0..4 {
        let changes: Vec<_> = (0..15).map(|_| draw.change(&model, 2)).collect();
        bolt.commit(&changes).unwrap();
        apply(&mut model, &changes);
    }
    (disk, bolt, model)
}

/// Flips a bit outside the meta pages. Returns whether its page is part of the newest state.
fn flip(disk: &MemoryDisk, bolt: &Bolt, draw: &mut Draw) -> bool {
    let at = 2 * PAGE as u64 + draw.below(bolt.size_bytes() - 2 * PAGE as u64);
    let byte = disk.read(PATH).unwrap()[at as usize] ^ 1 << draw.below(8);
    disk.open(PATH).unwrap().write_at(at, &[byte]).unwrap();
    !bolt.shared.borrow().free.pages().contains(&(at / PAGE as u64))
}

fn try_content(tx: &ReadTx) -> Result<Model, BoltError> {
    let rows = |name: &str| tx.rows(name.as_bytes())?.collect::<Result<Rows, _>>();
    BUCKETS.iter().map(|&name| Ok((name, rows(name)?))).collect()
}

fn disk_with(bytes: Vec<u8>) -> Arc<MemoryDisk> {
    let disk = MemoryDisk::new();
    disk.put(PATH, bytes);
    Arc::new(disk)
}

fn opened(bytes: Vec<u8>) -> Result<Model, BoltError> {
    try_content(&Bolt::open(disk_with(bytes), PATH, UNCACHED)?.read())
}

#[test]
fn every_reader_notices_exactly_the_damage_to_pages_in_use() {
    let mut noticed = 0;
    for seed in 0..300 {
        let mut draw = Draw::new(seed);
        let (disk, bolt, model) = written(&mut draw);
        let is_in_use = flip(&disk, &bolt, &mut draw);
        noticed += usize::from(is_in_use);
        let file = || disk.read(PATH).unwrap();
        let copy = bolt.compact_into(Arc::new(MemoryDisk::new()), PATH, UNCACHED);
        let inspected = Bolt::inspect(&*disk_with(file()), PATH);
        for (reader, result) in [
            ("a scan", try_content(&bolt.read())),
            ("a snapshot", read_body(bolt.body()).map(|body| opened(body).unwrap())),
            ("a defragmentation", copy.map(|copy| content(&copy.read()))),
            ("a restart", opened(file())),
            ("a tool", inspected.map(|tx| content(&tx))),
        ] {
            match result {
                Ok(rows) => assert!(!is_in_use && rows == model, "{reader}, seed {seed}"),
                Err(error) => assert!(is_in_use && error.is_damage(), "{reader}, {seed}: {error}"),
            }
        }
        assert_eq!(check(&*disk_with(file()), PATH).unwrap().is_empty(), !is_in_use, "{seed}");
        let checksums = bolt.shared.borrow().pager.checksums().clone();
        let scrubbed = Places::new(Box::new(Content(file())), checksums).scrub().unwrap();
        assert_eq!(scrubbed.is_some(), is_in_use, "{seed}");
    }
    assert!((100..290).contains(&noticed), "{noticed} flips hit a page in use");
}

#[test]
fn no_commit_gives_a_damaged_page_a_new_checksum() {
    let mut refused = 0;
    for seed in 0..300 {
        let mut draw = Draw::new(seed);
        let (disk, mut bolt, mut model) = written(&mut draw);
        let is_in_use = flip(&disk, &bolt, &mut draw);
        for _ in 0..5 {
            let changes = draw.changes(&model);
            if bolt.commit(&changes).is_err() {
                refused += 1;
                break;
            }
            apply(&mut model, &changes);
        }
        match opened(disk.read(PATH).unwrap()) {
            Ok(rows) => assert!(!is_in_use && rows == model, "seed {seed}"),
            Err(error) => assert!(is_in_use, "seed {seed}: {error}"),
        }
    }
    assert!(refused > 50, "only {refused} commits needed the damaged page");
}

#[test]
fn a_snapshot_is_verified_as_it_was_when_it_began_and_again_when_it_is_opened() {
    let (disk, mut bolt) = created(UNCACHED);
    bolt.commit([put("key", b"k", &[b'a'; 3000])]).unwrap();
    let [intact, damaged] = [bolt.body(), bolt.body()];
    bolt.commit([put("key", b"k", b"newer")]).unwrap();
    bolt.commit([put("key", b"k", b"newest")]).unwrap();
    let mut snapshot = read_body(intact).unwrap();
    assert_eq!(opened(snapshot.clone()).unwrap()["key"][&b"k"[..]], &[b'a'; 3000][..]);

    let at = snapshot.iter().rposition(|byte| *byte == b'a').unwrap();
    disk.open(PATH).unwrap().write_at(at as u64, b"b").unwrap();
    assert!(read_body(damaged).is_err());
    snapshot[at] = b'b';
    assert!(matches!(opened(snapshot), Err(BoltError::Changed { .. })));
}

#[test]
fn a_file_without_a_checksum_opens_and_is_protected_from_the_first_commit_on() {
    let (disk, mut bolt) = created(UNCACHED);
    bolt.commit([put("key", b"k", &[b'a'; 3000])]).unwrap();
    let mut bytes = disk.read(PATH).unwrap();
    erase_sums(&mut bytes);
    let at = bytes.iter().rposition(|byte| *byte == b'a').unwrap();
    let disk = disk_with(bytes);
    let mut bolt = Bolt::open(disk.clone(), PATH, UNCACHED).unwrap();
    assert!(!bolt.has_checksum());
    bolt.commit([put("meta", b"other", b"bucket")]).unwrap();

    let mut bytes = disk.read(PATH).unwrap();
    assert!(opened(bytes.clone()).is_ok());
    bytes[at] = b'b';
    assert!(matches!(opened(bytes), Err(BoltError::Changed { .. })));
}
