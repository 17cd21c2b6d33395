//! Bit flips and truncation at every offset of a small log.
//!
//! The format cannot distinguish a corrupt record with an all-zero sector from a torn one, or a
//! truncated last segment from a partly filled one. So these logs have no such records, and
//! truncated last segments are accepted.
use std::sync::Arc;

use detcd::storage::disk::Disk;
use detcd::storage::log::{LogImage, LogNumber, LogWrite};
use detcd::storage::memory::MemoryDisk;
use detcd::storage::wal::{LogWriter, WalError, WalSettings};

use super::script::script;

const DIR: &str = "member/wal";
const SETTINGS: WalSettings = WalSettings { segment_bytes: 2048, ..WalSettings::ETCD };

/// A log of several segments, with its image and the segments' paths.
fn log(seed: u64) -> (MemoryDisk, LogImage, Vec<String>) {
    let disk = MemoryDisk::new();
    let (mut writer, ..) = LogWriter::open(Arc::new(disk.clone()), DIR, SETTINGS).unwrap();
    let script = script(seed, 12);
    // Sync every write, so that an unsynced commit index is not mistaken for data loss.
    for (write, number) in script.writes.iter().zip(1..) {
        let mut write = write.clone();
        if let LogWrite::Save { sync, .. } = &mut write {
            *sync = true;
        }
        writer.append(LogNumber(number), &write).unwrap();
        writer.commit().unwrap();
    }
    let names = disk.list(DIR).unwrap();
    assert!(names.len() > 1, "{names:?}");
    let paths = names.iter().map(|name| format!("{DIR}/{name}")).collect();
    (disk, script.image(script.records.len()), paths)
}

fn open(disk: &MemoryDisk) -> Result<LogImage, WalError> {
    Ok(LogWriter::open(Arc::new(disk.clone()), DIR, SETTINGS)?.1.expect("there is a log"))
}

/// A copy of the log with one segment's content replaced.
fn with(disk: &MemoryDisk, paths: &[String], path: &str, bytes: Vec<u8>) -> MemoryDisk {
    let copy = MemoryDisk::new();
    for path in paths {
        copy.put(path, disk.read(path).unwrap());
    }
    copy.put(path, bytes);
    copy
}

/// The length without trailing zeros, capped at 64 bytes before the end of the file.
fn used(bytes: &[u8]) -> usize {
    let used = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
    used.min(bytes.len().saturating_sub(64))
}

fn assert_clear(error: &WalError, what: &str) {
    assert!(file_of(error).is_some(), "{what}: the error names no file: {error:?}");
    assert!(error.to_string().len() > 10, "{what}: the error names no cause: {error:?}");
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn a_flipped_byte_is_harmless_or_refused_with_file_and_cause() {
    for seed in 0..2 {
        let (disk, image, paths) = log(seed);
        assert_eq!(open(&disk).unwrap(), image);
        let mut refused = 0;
        for path in &paths {
            let bytes = disk.read(path).unwrap();
            for at in 0..used(&bytes) + 64 {
                for mask in [0x01, 0x82, 0xff] {
                    let mut flipped = bytes.clone();
                    flipped[at] ^= mask;
                    let what = format!("seed {seed}, byte {at} of {path} with {mask:#x}");
                    match open(&with(&disk, &paths, path, flipped)) {
                        Err(error) => {
                            assert_clear(&error, &what);
                            refused += 1;
                        }
                        Ok(found) => assert_eq!(found, image, "{what}: lost without a word"),
                    }
                }
            }
        }
        assert!(refused > 1000, "{refused}");
    }
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn a_short_segment_gives_a_prefix_or_is_refused_with_file_and_cause() {
    for seed in 0..4 {
        let (disk, image, paths) = log(seed);
        for path in &paths {
            let bytes = disk.read(path).unwrap();
            for len in 0..bytes.len() {
                let what = format!("seed {seed}, {path} cut at {len}");
                match open(&with(&disk, &paths, path, bytes[..len].to_vec())) {
                    Err(error) => assert_clear(&error, &what),
                    Ok(found) => {
                        assert_eq!(Some(path), paths.last(), "{what}: lost without a word");
                        assert_eq!(found.metadata, image.metadata, "{what}");
                        let newer = image.snapshot.index;
                        for entry in found.entries.iter().filter(|entry| entry.index > newer) {
                            let index = image.entries.iter().find(|held| held.index == entry.index);
                            assert!(index.is_none_or(|held| held.term >= entry.term), "{what}");
                        }
                    }
                }
            }
        }
    }
}

/// The file or directory that the error is about.
fn file_of(error: &WalError) -> Option<&str> {
    match error {
        WalError::Io { path, .. } | WalError::Locked { path } => Some(path),
        WalError::NoFile { dir } | WalError::AlreadyExists { dir } => Some(dir),
        WalError::Checksum { file, .. }
        | WalError::UnexpectedEof { file, .. }
        | WalError::ConflictingMetadata { file }
        | WalError::NoMetadata { file }
        | WalError::SnapshotMismatch { file }
        | WalError::Gap { file, .. }
        | WalError::UnexpectedKind { file, .. }
        | WalError::Damaged { file, .. } => Some(file),
        WalError::Refused { cause, .. } => file_of(cause),
        WalError::NoSegment { .. }
        | WalError::Sequence { .. }
        | WalError::SnapshotNotFound { .. }
        | WalError::MissingConfState { .. }
        | WalError::NotCreated { .. }
        | WalError::Failed => None,
    }
}
