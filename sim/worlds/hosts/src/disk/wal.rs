//! Damages a write-ahead log on a simulated disk. Records are found by their frames, and are not
//! decoded.

use detcd::storage::disk::Path;
use detsim_kernel::disk::{Extent, SECTOR};
use detsim_language::fault::Missing;

use super::{Damage, VirtualDisk, join};
use crate::wal::{FRAME, RecordFrame};

impl VirtualDisk {
    /// Tears the tail of the newest log segment in `dir` by zeroing up to three whole sectors. Does
    /// nothing if there is no segment.
    pub fn tear_log_tail(&self, dir: &Path) -> Option<Damage> {
        let path = join(dir, &self.segments(dir).pop()?);
        let Extent { len, used } = self.extent(&path)?;
        let last_sector = used.checked_sub(1)? / SECTOR;
        // Spare the first sector, which has the segment's header, unless it is the only one in use.
        let lowest_sector = last_sector.min(1);
        let first_sector = last_sector.saturating_sub(self.draw(3)).max(lowest_sector);
        let offset = first_sector * SECTOR;
        // The file may end within its last sector, and must not grow.
        let end = len.min((last_sector + 1) * SECTOR);
        self.overwrite(&path, offset, &vec![0; (end - offset) as usize]);
        Some(Damage { path, offset })
    }

    /// Like `rot_log`, for the record at a random offset in the middle half of the newest segment.
    /// If that is the segment's first record, which `rot_log` skips too, the second is damaged.
    pub fn corrupt_log_middle(&self, dir: &Path) -> Option<Damage> {
        let path = join(dir, &self.segments(dir).pop()?);
        let used = self.extent(&path)?.used;
        let within = used / 4 + self.draw((used / 2).max(1));
        let offset = self.record_ends(&path).skip(1).find(|end| *end > within)? - 1;
        self.rot(&path, offset).then_some(Damage { path, offset })
    }

    /// Flips a bit in the last byte of a random record of the log in `dir`. That byte is payload,
    /// so only the checksum detects it. Does nothing if there is no record.
    pub fn rot_log(&self, dir: &Path) -> Option<Damage> {
        let paths: Vec<String> = self.segments(dir).iter().map(|name| join(dir, name)).collect();
        // Skip a segment's first record. It ends in the varint of a checksum, whose highest bits
        // are ignored, so a flip there could go unnoticed.
        let ends = |path| self.record_ends(path).skip(1);
        let records = paths.iter().flat_map(|path| ends(path).map(move |end| (path, end)));
        let records: Vec<(&String, u64)> = records.collect();
        if records.is_empty() {
            return None;
        }
        let (path, end) = records[self.draw(records.len() as u64) as usize];
        self.rot(path, end - 1).then(|| Damage { path: path.clone(), offset: end - 1 })
    }

    /// Removes segments of the log in `dir` and makes the rest durable, like an incomplete copy of
    /// the disk. Invalidates all handles. Returns the names of the removed segments.
    pub fn lose_segments(&self, dir: &Path, missing: Missing) -> Vec<String> {
        let mut lost = self.segments(dir);
        missing.retain_in(&mut lost);
        self.remove_and_persist(dir, &lost);
        lost
    }

    /// The names of the segments, oldest first.
    fn segments(&self, dir: &Path) -> Vec<String> {
        self.names(dir).into_iter().filter(|name| name.ends_with(".wal")).collect()
    }

    /// The offset just after each record of a segment, before its padding. The records end at the
    /// first frame that is empty or that reaches beyond the file.
    fn record_ends(&self, path: &Path) -> impl Iterator<Item = u64> {
        let len = self.extent(path).map_or(0, |extent| extent.len);
        let mut at = 0;
        std::iter::from_fn(move || {
            let mut frame = [0; FRAME as usize];
            if self.peek(path, at, &mut frame) < frame.len() {
                return None;
            }
            let RecordFrame { length, padding } = RecordFrame::decode(frame);
            let end = at.checked_add(FRAME)?.checked_add(length)?;
            at = end + padding;
            (length > 0 && end <= len).then_some(end)
        })
    }
}

#[cfg(test)]
mod tests {
    use detcd::storage::disk::Disk;
    use detsim_kernel::seed::Streams;

    use super::*;
    use crate::disk::{DiskTimes, Time};

    fn disk() -> VirtualDisk {
        VirtualDisk::new(DiskTimes::STEPS, Streams::new(1).stream("disk"))
    }

    #[test]
    fn losing_segments_leaves_the_other_files_durable() {
        let left = |missing| {
            let disk = disk();
            disk.begin(Time(0));
            disk.create_dir_all("wal").unwrap();
            for name in ["0-0.wal", "1-5.wal", "2-9.wal", "2.tmp"] {
                disk.create(&format!("wal/{name}")).unwrap().write_at(0, b"b").unwrap();
            }
            let at = disk.completion();
            disk.kill(at);
            disk.lose_segments("wal", missing);
            disk.power_loss(at);
            let disk = disk.mount();
            let names = disk.list("wal").unwrap();
            for name in &names {
                assert_eq!(disk.read_file(&format!("wal/{name}")).unwrap(), b"b");
            }
            names.join(" ")
        };
        assert_eq!(left(Missing::FirstSegment), "1-5.wal 2-9.wal 2.tmp");
        assert_eq!(left(Missing::LastSegment), "0-0.wal 1-5.wal 2.tmp");
        assert_eq!(left(Missing::Log), "2.tmp");
    }

    #[test]
    fn damage_is_at_the_reported_offset() {
        let disk = disk();
        disk.create_dir_all("wal").unwrap();
        assert_eq!(disk.tear_log_tail("wal"), None);
        let records = [&112_u64.to_le_bytes()[..], &[7; 112]].concat().repeat(25);
        for name in ["wal/0-0.wal", "wal/1-1.wal"] {
            let mut file = disk.create(name).unwrap();
            file.set_len(64_000_000).unwrap();
            file.write_at(0, &records).unwrap();
        }
        let flipped = disk.corrupt_log_middle("wal").unwrap();
        assert_eq!(flipped.path, "wal/1-1.wal");
        let bytes = disk.read_file("wal/1-1.wal").unwrap();
        let changed: Vec<u64> =
            (0..3000).filter(|at| bytes[*at as usize] != records[*at as usize]).collect();
        assert_eq!(changed, [flipped.offset]);
        assert_eq!(flipped.offset % 120, 119, "the last byte of a record, which is never padding");
        let torn = disk.tear_log_tail("wal").unwrap();
        assert_eq!(torn.offset % 512, 0);
        let bytes = disk.read_file("wal/1-1.wal").unwrap();
        let (kept, lost) = bytes.split_at(torn.offset as usize);
        let differing = kept.iter().zip(&records).filter(|(now, before)| now != before);
        assert_eq!(differing.count(), usize::from(flipped.offset < torn.offset));
        assert!(torn.offset < 3000 && lost.iter().all(|byte| *byte == 0));
        assert!(!disk.rot("wal/2", 0));
        assert!(!disk.rot("wal/1-1.wal", 64_000_000));
    }
}
