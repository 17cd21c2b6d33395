//! Damages a member's log, database and snapshots on the real disk. The kinds of damage are those
//! of the virtual disk, but the place is not random. The process may be running; it notices when it
//! reads the files.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use detsim_hosts::disk::{Change, NO_PAGES_SUM, damaged_file, damaging_change};
use detsim_hosts::wal::{FRAME, RecordFrame};
use detsim_kernel::disk::SECTOR;
use detsim_language::fault::{FileDamage, Missing};

/// Zeroes the last used sector of the newest segment. Returns false if there is no such sector.
pub(crate) fn tear_tail(log: &Path) -> io::Result<bool> {
    let Some((file, used)) = open_newest_segment(log)? else { return Ok(false) };
    let offset = (used - 1) / SECTOR * SECTOR;
    file.write_all_at(&vec![0; (used - offset) as usize], offset)?;
    Ok(true)
}

/// Changes the last byte of the middle record of the newest segment. That byte is payload, so only
/// the checksum detects the change. Returns false if there is no such record.
pub(crate) fn corrupt_middle(log: &Path) -> io::Result<bool> {
    let Some((file, used)) = open_newest_segment(log)? else { return Ok(false) };
    let mut at = 0;
    while let Some(RecordEnd { last, next }) = record_at(&file, at)? {
        if next > used / 2 {
            let mut byte = [0];
            file.read_exact_at(&mut byte, last)?;
            // Flipping a bit would repair the record if this fault came twice.
            byte[0] = byte[0].wrapping_add(1);
            file.write_all_at(&byte, last)?;
            return Ok(true);
        }
        at = next;
    }
    Ok(false)
}

/// Removes segments, as in an incomplete copy. Returns false if there are none.
pub(crate) fn lose_segments(log: &Path, missing: Missing) -> io::Result<bool> {
    let mut segments = segments(log)?;
    missing.retain_in(&mut segments);
    for path in &segments {
        fs::remove_file(path)?;
    }
    Ok(!segments.is_empty())
}

/// Damages the database or a snapshot. Returns false if there is nothing to damage.
pub(crate) fn damage_file(dir: &Path, damage: FileDamage) -> io::Result<bool> {
    let names: Vec<String> = files(dir)?.iter().map(|path| file_name(path)).collect();
    let Some(path) = damaged_file(damage, &names).map(|name| dir.join(name)) else {
        return Ok(false);
    };
    let bytes = fs::read(&path)?;
    // This world has no random stream for damage, so it always takes the middle choice.
    let Some(change) = damaging_change(damage, &bytes, |bound| bound / 2) else { return Ok(false) };
    let file = OpenOptions::new().write(true).open(&path)?;
    match change {
        Change::Flip { offset, mask, erased } => {
            file.write_all_at(&[bytes[offset as usize] ^ mask], offset)?;
            erased.into_iter().try_for_each(|sum| file.write_all_at(&NO_PAGES_SUM, sum))?;
        }
        Change::Zero => {
            file.set_len(0)?;
            file.set_len(bytes.len() as u64)?;
        }
        Change::Remove => fs::remove_file(&path)?,
    }
    Ok(true)
}

/// Where a record of the WAL ends.
struct RecordEnd {
    /// The offset of its last byte.
    last: u64,
    /// The offset of the next record, after the padding.
    next: u64,
}

/// The record whose frame is at `at`, unless the log ends there.
fn record_at(file: &File, at: u64) -> io::Result<Option<RecordEnd>> {
    let mut frame = [0; FRAME as usize];
    file.read_exact_at(&mut frame, at)?;
    let RecordFrame { length, padding } = RecordFrame::decode(frame);
    let end = at + FRAME + length;
    Ok((length > 0).then_some(RecordEnd { last: end - 1, next: end + padding }))
}

/// Lists a directory, which may not exist if the member is new or was wiped.
fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(dir) {
        Ok(entries) => entries.map(|entry| Ok(entry?.path())).collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

fn file_name(path: &Path) -> String {
    path.file_name().expect("an entry has a name").to_string_lossy().into_owned()
}

/// All segments, in their order.
fn segments(log: &Path) -> io::Result<Vec<PathBuf>> {
    let mut segments = files(log)?;
    segments.retain(|path| path.extension().is_some_and(|end| end == "wal"));
    segments.sort();
    Ok(segments)
}

/// The newest segment and its used length. The rest is zeros, because segments are preallocated.
/// `None` if there is no segment, or if the newest has only zeros.
fn open_newest_segment(log: &Path) -> io::Result<Option<(File, u64)>> {
    let Some(path) = segments(log)?.pop() else { return Ok(None) };
    let bytes = fs::read(&path)?;
    let Some(last) = bytes.iter().rposition(|byte| *byte != 0) else { return Ok(None) };
    let file = OpenOptions::new().read(true).write(true).open(&path)?;
    Ok(Some((file, last as u64 + 1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_hits_the_used_part_of_the_newest_segment() {
        let log = std::env::temp_dir().join(format!("detsim-damage-{}", std::process::id()));
        fs::create_dir_all(&log).unwrap();
        let old = log.join("0-0.wal");
        let new = log.join("1-7.wal");
        fs::write(&old, [1; 100]).unwrap();
        fs::write(log.join("2.tmp"), [1; 100]).unwrap();
        // Two records: 600 bytes without padding, 397 bytes with three.
        let mut content = 600u64.to_le_bytes().to_vec();
        content.resize(608, 1);
        content.extend((397 | 0x83u64 << 56).to_le_bytes());
        content.resize(608 + 8 + 397, 1);
        content.resize(4096, 0);
        fs::write(&new, &content).unwrap();

        assert!(corrupt_middle(&log).unwrap());
        let mut expected = content;
        expected[607] = 2;
        assert!(fs::read(&new).unwrap() == expected, "the last byte of the first record");
        assert!(tear_tail(&log).unwrap());
        expected[512..1013].fill(0);
        assert!(fs::read(&new).unwrap() == expected, "the last sector that is used");
        assert_eq!(fs::read(&old).unwrap(), [1; 100]);
        assert!(lose_segments(&log, Missing::LastSegment).unwrap());
        assert!(old.exists() && !new.exists() && log.join("2.tmp").exists());
        assert!(lose_segments(&log, Missing::FirstSegment).unwrap());
        assert!(!old.exists());
        assert!(!lose_segments(&log, Missing::Log).unwrap(), "nothing is left");
        fs::remove_dir_all(&log).unwrap();
        assert!(!corrupt_middle(&log).unwrap(), "a member that begins anew has no log");
        assert!(!damage_file(&log, FileDamage::LoseDatabase).unwrap());
    }
}
