//! Power loss tests: record all disk operations, then rebuild the files that a power loss at any
//! point could leave. Any write since the last sync may be lost, or torn at 512-byte sectors.

use std::io;
use std::sync::Mutex;

use super::*;
use crate::storage::bolt::{BoltError, check};
use crate::storage::disk::{Disk, File, Path};

const SECTOR: usize = 512;

#[derive(Clone, Debug)]
enum Step {
    Write(u64, Vec<u8>),
    SetLen(u64),
    Sync,
    /// A commit returned successfully.
    Confirmed,
}

/// An in-memory disk that records all file operations in one list, and fails from step `fails_at`
/// on.
#[derive(Clone, Debug)]
struct Recorder {
    disk: MemoryDisk,
    steps: Arc<Mutex<Vec<Step>>>,
    fails_at: usize,
}

#[derive(Debug)]
struct RecordedFile {
    file: Box<dyn File>,
    recorder: Recorder,
}

impl Recorder {
    fn new(disk: MemoryDisk) -> Recorder {
        Recorder { disk, steps: Arc::default(), fails_at: usize::MAX }
    }

    fn step(&self, step: Step) -> io::Result<()> {
        if self.steps.lock().unwrap().len() == self.fails_at {
            return Err(io::Error::other("broken"));
        }
        self.steps.lock().unwrap().push(step);
        Ok(())
    }
}

impl Disk for Recorder {
    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(RecordedFile { file: self.disk.open(path)?, recorder: self.clone() }))
    }
    fn create(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(RecordedFile { file: self.disk.create(path)?, recorder: self.clone() }))
    }
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }
    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(path)
    }
    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.disk.list(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }
}

impl File for RecordedFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(offset, buffer)
    }
    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.recorder.step(Step::Write(offset, data.to_vec()))?;
        self.file.write_at(offset, data)
    }
    fn sync_data(&mut self) -> io::Result<()> {
        self.recorder.step(Step::Sync)
    }
    fn set_len(&mut self, len: u64) -> io::Result<()> {
        self.recorder.step(Step::SetLen(len))?;
        self.file.set_len(len)
    }
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
    fn try_lock(&mut self) -> io::Result<()> {
        self.file.try_lock()
    }
}

/// Replays a step onto a file. A write applies only the sectors for which `reached` returns true.
fn redo(bytes: &mut Vec<u8>, step: &Step, mut reached: impl FnMut() -> bool) {
    match step {
        Step::Write(offset, data) => {
            let end = *offset as usize + data.len();
            if bytes.len() < end {
                bytes.resize(end, 0);
            }
            for (index, sector) in data.chunks(SECTOR).enumerate() {
                let at = *offset as usize + index * SECTOR;
                if reached() {
                    bytes[at..at + sector.len()].copy_from_slice(sector);
                }
            }
        }
        Step::SetLen(len) => {
            if reached() {
                bytes.resize(*len as usize, 0);
            }
        }
        Step::Sync | Step::Confirmed => {}
    }
}

/// Asserts that a file left by a crash is valid and holds one of `states`.
fn survives(bytes: Vec<u8>, states: &[Model], index: usize) {
    let disk = MemoryDisk::new();
    disk.put(PATH, bytes);
    assert_eq!(check(&disk, PATH).unwrap(), [], "step {index}");
    let mut bolt = Bolt::open(Arc::new(disk.clone()), PATH, SMALL).unwrap();
    let found = content(&bolt.read());
    assert!(states.contains(&found), "step {index}: neither the state before nor the one after");
    bolt.commit([put("meta", b"after", b"the crash")]).unwrap();
    assert_eq!(bolt.check().unwrap(), []);
}

/// Simulates a power loss before every step and checks the possible files. `states[n]` lists the
/// states allowed after `n` confirmed commits.
fn cut(start: Vec<u8>, steps: &[Step], states: &[&[Model]], seed: u64) {
    let mut draw = Draw::new(seed);
    let mut durable = start;
    let mut open: Vec<&Step> = Vec::new();
    let mut confirmed = 0;
    for (index, step) in steps.iter().enumerate() {
        let possible = states[confirmed];
        let variants = if open.is_empty() { 1 } else { 4 };
        for variant in 0..variants {
            let mut bytes = durable.clone();
            for step in &open {
                match variant {
                    0 => redo(&mut bytes, step, || true),
                    1 => {}
                    2 if draw.below(2) == 0 => redo(&mut bytes, step, || true),
                    2 => {}
                    _ => redo(&mut bytes, step, || draw.below(2) == 0),
                }
            }
            survives(bytes, possible, index);
        }
        match step {
            Step::Sync => {
                open.drain(..).for_each(|step| redo(&mut durable, step, || true));
            }
            Step::Confirmed => confirmed += 1,
            other => open.push(other),
        }
    }
    assert_eq!(confirmed + 1, states.len());
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn power_loss_leaves_the_last_committed_state_or_the_next() {
    for seed in 0..3 {
        let (disk, bolt) = created(SMALL);
        drop(bolt);
        let start = disk.read(PATH).unwrap();
        let recorder = Recorder::new(disk);
        let mut bolt = Bolt::open(Arc::new(recorder.clone()), PATH, SMALL).unwrap();
        let mut states = vec![empty_model()];
        let mut draw = Draw::new(seed);
        for _ in 0..25 {
            let mut next = states.last().unwrap().clone();
            let changes = draw.changes(&next);
            bolt.commit(&changes).unwrap();
            recorder.step(Step::Confirmed).unwrap();
            apply(&mut next, &changes);
            states.push(next);
        }
        let steps = recorder.steps.lock().unwrap().clone();
        let possible: Vec<&[Model]> =
            (0..states.len()).map(|at| &states[at..states.len().min(at + 2)]).collect();
        cut(start, &steps, &possible, seed);
    }
}

#[test]
fn a_process_that_died_before_a_sync_leaves_a_file_that_is_safe_to_continue() {
    let first = [put("key", b"a", &[1; 2000]), put("meta", b"b", b"2")];
    // This needs more pages than were free before the first commit.
    let second = BUCKETS.map(|bucket| put(bucket, b"c", &[3; 300]));
    let mut after = empty_model();
    apply(&mut after, &first);
    for fails_at in 0.. {
        let (disk, bolt) = created(SMALL);
        drop(bolt);
        let start = disk.read(PATH).unwrap();
        let mut recorder = Recorder { fails_at: usize::MAX, ..Recorder::new(disk) };
        let mut bolt = Bolt::open(Arc::new(recorder.clone()), PATH, SMALL).unwrap();
        let opened = recorder.steps.lock().unwrap().len();
        drop(bolt);
        recorder.fails_at = opened * 2 + fails_at;
        bolt = Bolt::open(Arc::new(recorder.clone()), PATH, SMALL).unwrap();
        if bolt.commit(&first).is_ok() {
            break;
        }
        drop(bolt);
        recorder.fails_at = usize::MAX;
        bolt = Bolt::open(Arc::new(recorder.clone()), PATH, SMALL).unwrap();
        let mut last = content(&bolt.read());
        bolt.commit(&second).unwrap();
        recorder.step(Step::Confirmed).unwrap();
        apply(&mut last, &second);
        let steps = recorder.steps.lock().unwrap().clone();
        let before = [empty_model(), after.clone(), last.clone()];
        (0..16).for_each(|seed| cut(start.clone(), &steps, &[&before, &[last.clone()]], seed));
    }
}

#[test]
fn a_disk_error_stops_writes_and_keeps_the_commit_atomic() {
    let changes = [put("key", b"a", &[1; 2000]), put("meta", b"b", b"2")];
    let mut after = empty_model();
    apply(&mut after, &changes);
    let mut failures = 0;
    // Step 0 is the sync in `open`.
    for fails_at in 1.. {
        let (disk, bolt) = created(SMALL);
        drop(bolt);
        let recorder = Recorder { fails_at, ..Recorder::new(disk.clone()) };
        let mut bolt = Bolt::open(Arc::new(recorder.clone()), PATH, SMALL).unwrap();
        let Err(error) = bolt.commit(&changes) else { break };
        failures += 1;
        assert!(matches!(error, BoltError::Io { .. }), "{error}");
        let steps = recorder.steps.lock().unwrap().len();
        assert!(matches!(bolt.commit(&[] as &[BucketChange]), Err(BoltError::Failed)));
        assert_eq!(recorder.steps.lock().unwrap().len(), steps);
        assert_eq!(content(&bolt.read()), empty_model());
        drop(bolt);
        survives(disk.read(PATH).unwrap(), &[empty_model(), after.clone()], fails_at);
    }
    assert!(failures >= 5, "{failures}: length, pages, sync, meta, sync");
}

#[test]
fn creating_a_database_is_atomic() {
    for fails_at in 0..2 {
        let disk = MemoryDisk::new();
        let recorder = Recorder { fails_at, ..Recorder::new(disk.clone()) };
        assert!(Bolt::create(Arc::new(recorder), PATH, SMALL).is_err());
        assert_eq!(disk.read(PATH), None);
        let bolt = Bolt::open_or_create(Arc::new(disk.clone()), PATH, SMALL).unwrap();
        assert_eq!(bolt.txid(), 1);
        assert_eq!(disk.list("member/snap").unwrap(), ["db"]);
    }
}
