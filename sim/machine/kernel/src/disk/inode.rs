//! A file's content, with a journal of its changes since the last sync.
//!
//! `pages` is what a process sees. The journal can roll it back to an earlier time (the storage
//! code runs ahead of the device's clock), or to a state that a power loss may leave. Each sector
//! then holds one of its states since the last sync, never a mixture. Length changes survive in
//! order, independently of the data, and so do allocations. If a truncation is lost, so are later
//! writes beyond it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;

use super::blocks::{self, BLOCK, Blocks, Replaced, Space};
use super::pages::{Pages, Taken};
use super::power::{Persistence, Survival};
use super::timing::Shift;
use crate::seed::{Draw, Stream};

/// The number of bytes that the device writes atomically.
pub const SECTOR: u64 = 512;
/// A journal with more entries than this drops its durable prefix, even if the rest is not durable.
/// The value only trades memory against the time for moving the rest.
const JOURNAL_MAX: usize = 4096;
/// How much room for overwritten bytes an empty journal keeps, so that small writes do not
/// allocate.
const UNDO_KEPT: usize = 256 << 10;

/// One change of content, length or space.
#[derive(Clone, Debug)]
struct Change {
    /// When the device completes the change.
    end: u64,
    len_before: u64,
    kind: ChangeKind,
    /// Undoes its effect on the file's blocks.
    replaced: Replaced,
}

impl Change {
    /// Allocates or frees the blocks that the change concerns.
    fn apply_to(&mut self, all: &mut Blocks) {
        self.replaced = match self.kind {
            ChangeKind::Write { offset, len, .. } => {
                all.set(blocks::touched(offset..offset + len as u64), Space::Allocated)
            }
            // An extension leaves a hole. As on ext4, it keeps the space beyond the old end.
            ChangeKind::SetLen { len, .. } if len > self.len_before => Replaced::default(),
            ChangeKind::SetLen { len, .. } => all.set(blocks::covered(len..u64::MAX), Space::Free),
            ChangeKind::SetSpace { ref blocks, space, .. } => all.set(blocks.clone(), space),
        };
    }
}

#[derive(Clone, Debug)]
enum ChangeKind {
    /// `undo` is the position in `Inode::undo` of the overwritten bytes, or of the written bytes
    /// while the write is undone. A write into a hole gets room there only when it is first undone.
    Write { offset: u64, len: usize, undo: Option<usize> },
    /// `taken` holds the pages that a truncation has removed. It is `None` while the change is
    /// undone.
    SetLen { len: u64, taken: Option<Taken> },
    /// Allocates or frees blocks, and extends the file to `len`.
    SetSpace { blocks: Range<u64>, space: Space, len: u64 },
}

/// Latent corruption: the content that a sector will have after the next power loss.
#[derive(Clone, Debug)]
struct Latent {
    /// When the device completes the operation that causes the corruption.
    end: u64,
    sector: u64,
    content: [u8; SECTOR as usize],
}

/// A sync that may still be in flight.
#[derive(Clone, Debug)]
struct FileSync {
    end: u64,
    /// How many entries at the start of the journal it makes durable.
    covered: usize,
}

/// A file. All times are nanoseconds of virtual time. `now` is when an operation is issued, and
/// `end` is when the device completes it. The changes of one file take effect in the order in which
/// they are issued, even if they run in different lanes.
#[derive(Clone, Debug, Default)]
pub(super) struct Inode {
    pages: Pages,
    blocks: Blocks,
    journal: Vec<Change>,
    /// The bytes that the journal's writes have overwritten.
    undo: Vec<u8>,
    /// Each of these covers at least as many entries as the one before it.
    syncs: Vec<FileSync>,
    latent: Vec<Latent>,
    /// The offset of the last write, unless a crash or an error may have undone it.
    pub last_write: Option<u64>,
    /// The handle that holds the lock.
    pub locked_by: Option<u64>,
    /// Open handles.
    pub handles: u32,
}

/// Whether a write reaches the medium as intended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    Faithful,
    /// The medium keeps its old data.
    Lost,
    /// The target keeps its old data, and the write lands at `to_sector` instead.
    Misdirected {
        to_sector: u64,
    },
}

/// The numbers of the sectors that a write touches.
fn sectors(offset: u64, len: usize) -> Range<u64> {
    offset / SECTOR..(offset + len as u64).div_ceil(SECTOR)
}

/// The bytes that a write has saved at the position `at` of `undo`. For a write into a hole, this
/// first appends zeros and stores their position in `at`.
fn saved<'a>(undo: &'a mut Vec<u8>, at: &mut Option<usize>, len: usize) -> &'a mut [u8] {
    let at = *at.get_or_insert_with(|| {
        undo.resize(undo.len() + len, 0);
        undo.len() - len
    });
    &mut undo[at..at + len]
}

impl Inode {
    /// An empty file that shares the pages that it has in common with `base`.
    pub fn over(base: Bytes) -> Inode {
        Inode { pages: Pages::over(base), ..Inode::default() }
    }

    /// The content as a process sees it, including unsynced changes.
    pub fn pages(&self) -> &Pages {
        &self.pages
    }

    pub fn len(&self) -> u64 {
        self.pages.len()
    }

    /// How many bytes can be written at `offset` without new space.
    pub fn room_at(&self, offset: u64) -> u64 {
        self.blocks.room_at(offset)
    }

    /// Reads up to the end of the file; returns the number of bytes read.
    pub fn read(&self, offset: u64, buffer: &mut [u8]) -> usize {
        let size = buffer.len().min(self.len().saturating_sub(offset) as usize);
        self.pages.read(offset, &mut buffer[..size]);
        size
    }

    /// Empties the journal if all of it is durable by `now`. Otherwise, only a long journal drops
    /// its durable prefix.
    fn prune(&mut self, now: u64) {
        let Some(&FileSync { end, covered }) = self.syncs.last() else { return };
        if end <= now && covered == self.journal.len() {
            self.journal.clear();
            self.undo.clear();
            self.undo.shrink_to(UNDO_KEPT);
            self.syncs.clear();
        } else if self.journal.len() > JOURNAL_MAX {
            self.prune_part(now);
        }
    }

    /// Drops the journal's prefix that is durable by `now`, and rebases the positions in what
    /// remains.
    fn prune_part(&mut self, now: u64) {
        let ended = self.syncs.iter().filter(|sync| sync.end <= now);
        let Some(covered) = ended.map(|sync| sync.covered).max() else { return };
        self.journal.drain(..covered);
        // A sync in flight may cover less than one that has overtaken it in another lane. It then
        // has nothing left to make durable, and is dropped with those that have ended.
        self.syncs.retain(|sync| sync.covered > covered);
        for later in &mut self.syncs {
            later.covered -= covered;
        }
        let kept = self.journal.iter().filter_map(|change| match change.kind {
            ChangeKind::Write { undo, .. } => undo,
            ChangeKind::SetLen { .. } | ChangeKind::SetSpace { .. } => None,
        });
        let first = kept.min().unwrap_or(self.undo.len());
        self.undo.drain(..first);
        for change in &mut self.journal {
            if let ChangeKind::Write { undo: Some(undo), .. } = &mut change.kind {
                *undo -= first;
            }
        }
    }

    /// Writes at `offset`; the device completes the write at `end`.
    pub fn write(&mut self, offset: u64, data: &[u8], delivery: Delivery, now: u64, end: u64) {
        self.prune(now);
        self.last_write = Some(offset);
        let touched = sectors(offset, data.len());
        self.latent.retain(|latent| !touched.contains(&latent.sector));
        if delivery != Delivery::Faithful {
            for sector in touched.clone() {
                self.keep_latent(sector, sector, end);
            }
        }
        let undo = (!self.pages.is_hole(offset, data.len())).then_some(self.undo.len());
        if undo.is_some() {
            self.pages.append_to(offset, data.len(), &mut self.undo);
        }
        self.record(ChangeKind::Write { offset, len: data.len(), undo }, self.len(), end);
        self.pages.write(offset, data);
        self.pages.grow(offset + data.len() as u64);
        if let Delivery::Misdirected { to_sector } = delivery {
            for (at, sector) in touched.enumerate() {
                self.keep_latent(sector, to_sector + at as u64, end);
            }
        }
    }

    /// After a power loss, `sector` will hold what the sector `source` holds now.
    fn keep_latent(&mut self, source: u64, sector: u64, end: u64) {
        let mut content = [0; SECTOR as usize];
        self.pages.read(source * SECTOR, &mut content);
        self.latent.push(Latent { end, sector, content });
    }

    /// Truncates or extends the file; the device completes the change at `end`.
    pub fn set_len(&mut self, len: u64, now: u64, end: u64) {
        self.prune(now);
        let len_before = self.len();
        let taken = Some(self.pages.set_len(len));
        self.record(ChangeKind::SetLen { len, taken }, len_before, end);
    }

    /// Allocates or frees blocks, and extends the file to `len`. Their content does not change.
    pub fn set_space(&mut self, blocks: Range<u64>, space: Space, len: u64, now: u64, end: u64) {
        self.prune(now);
        self.record(ChangeKind::SetSpace { blocks, space, len }, self.len(), end);
        self.pages.grow(len);
    }

    /// Overwrites a range with zeros, except where the file has a hole or has ended.
    pub fn zero(&mut self, bytes: Range<u64>, now: u64, end: u64) {
        let bytes = bytes.start..bytes.end.min(self.used());
        for block in blocks::touched(bytes.clone()) {
            let from = bytes.start.max(block * BLOCK);
            let len = (bytes.end.min((block + 1) * BLOCK) - from) as usize;
            if !self.pages.is_hole(from, len) {
                self.write(from, &[0; BLOCK as usize][..len], Delivery::Faithful, now, end);
            }
        }
    }

    /// Adds a change to the journal, and applies it to the file's blocks.
    fn record(&mut self, kind: ChangeKind, len_before: u64, end: u64) {
        let mut change = Change { end, len_before, kind, replaced: Replaced::default() };
        change.apply_to(&mut self.blocks);
        self.journal.push(change);
    }

    /// The offset and the length of each write that no sync covers.
    pub fn unsynced(&self) -> impl Iterator<Item = (u64, u64)> {
        self.journal[self.synced_len()..].iter().filter_map(|change| match change.kind {
            ChangeKind::Write { offset, len, .. } => Some((offset, len as u64)),
            ChangeKind::SetLen { .. } | ChangeKind::SetSpace { .. } => None,
        })
    }

    /// Makes all changes so far durable at `end`.
    pub fn sync(&mut self, now: u64, end: u64) {
        self.prune(now);
        if !self.journal.is_empty() {
            self.syncs.push(FileSync { end, covered: self.journal.len() });
        }
    }

    /// Makes the changes that had ended by `at` durable. This is only for a power loss, after
    /// `roll_back`, when no sync is in flight.
    pub fn write_back(&mut self, at: u64) {
        let expired = self.journal.iter().take_while(|change| change.end <= at).count();
        if self.syncs.iter().all(|sync| sync.covered < expired) {
            self.syncs.push(FileSync { end: at, covered: expired });
        }
    }

    /// Simulates a failed sync: the changes count as durable, but some of their sectors are not.
    pub fn fail_sync(&mut self, now: u64, end: u64, rng: &mut Stream) {
        self.prune(now);
        let synced = self.synced_len();
        for at in (synced..self.journal.len()).rev() {
            self.undo_change(at);
        }
        let writes = self.unsynced().map(|(offset, len)| sectors(offset, len as usize));
        let touched: BTreeSet<u64> = writes.flatten().collect();
        for sector in touched {
            if rng.one_in(2) {
                self.keep_latent(sector, sector, end);
            }
        }
        for at in synced..self.journal.len() {
            self.redo_change(at);
        }
        self.sync(now, end);
    }

    /// Reverts the entry at position `at` of the journal. All later entries must be undone already.
    fn undo_change(&mut self, at: usize) {
        self.last_write = None;
        let change = &mut self.journal[at];
        self.blocks.restore(std::mem::take(&mut change.replaced));
        match &mut change.kind {
            ChangeKind::Write { offset, len, undo } => {
                self.pages.swap(*offset, saved(&mut self.undo, undo, *len));
                self.pages.set_len(change.len_before);
            }
            ChangeKind::SetLen { taken, .. } => {
                let taken = taken.take().expect("a change is undone once");
                self.pages.restore(change.len_before, taken);
            }
            ChangeKind::SetSpace { .. } => _ = self.pages.set_len(change.len_before),
        }
    }

    /// Applies an undone entry again. All earlier entries must be in effect.
    fn redo_change(&mut self, at: usize) {
        self.journal[at].apply_to(&mut self.blocks);
        match &mut self.journal[at].kind {
            ChangeKind::Write { offset, len, undo } => {
                self.pages.swap(*offset, saved(&mut self.undo, undo, *len));
                self.pages.grow(*offset + *len as u64);
            }
            ChangeKind::SetLen { len, taken } => *taken = Some(self.pages.set_len(*len)),
            ChangeKind::SetSpace { len, .. } => self.pages.grow(*len),
        }
    }

    /// Undoes the operations that had not completed by `at`.
    pub fn roll_back(&mut self, at: u64) {
        while self.journal.last().is_some_and(|change| change.end > at) {
            self.undo_change(self.journal.len() - 1);
            self.journal.pop();
        }
        // A sync in one lane may end before a write of another lane that it covers. It is undone
        // with that write, or else it would cover whatever is written next.
        self.syncs.retain(|sync| sync.end <= at && sync.covered <= self.journal.len());
        self.latent.retain(|latent| latent.end <= at);
    }

    /// Moves the end times of operations in flight.
    pub fn shift(&mut self, shift: Shift) {
        let ends = self.journal.iter_mut().map(|change| &mut change.end);
        let ends = ends.chain(self.syncs.iter_mut().map(|sync| &mut sync.end));
        let latent = self.latent.iter_mut().map(|latent| &mut latent.end);
        for end in ends.chain(latent) {
            shift.apply(end);
        }
    }

    /// Simulates a power loss. The file must have been rolled back to the time of that loss.
    pub fn lose_power(&mut self, survival: Survival, rng: &mut Stream) {
        let durable = self.synced_len();
        for change in (durable..self.journal.len()).rev() {
            self.undo_change(change);
        }
        self.journal.drain(..durable);
        if !self.journal.is_empty() {
            self.keep_subset(survival, rng);
        }
        for latent in std::mem::take(&mut self.latent) {
            let offset = latent.sector * SECTOR;
            let size = SECTOR.min(self.len().saturating_sub(offset)) as usize;
            self.pages.write(offset, &latent.content[..size]);
        }
        self.undo.clear();
        self.syncs.clear();
    }

    /// Forgets all handles and the lock, as when the process ends.
    pub fn close_handles(&mut self) {
        self.locked_by = None;
        self.handles = 0;
    }

    /// Draws which sectors of the journal's writes survive. Returns the position of the last
    /// surviving write to each sector. Earlier writes to that sector survive with it.
    fn draw_survivors(
        &self,
        persistences: &[Persistence],
        rng: &mut Stream,
    ) -> BTreeMap<u64, usize> {
        let mut kept = BTreeMap::new();
        for (at, change) in self.journal.iter().enumerate() {
            let ChangeKind::Write { offset, len, .. } = change.kind else { continue };
            let touched = sectors(offset, len);
            let survivors = persistences[at].survivors(touched.clone().count(), rng);
            let surviving = touched.zip(survivors).filter(|(_, survives)| *survives);
            kept.extend(surviving.map(|(sector, _)| (sector, at)));
        }
        kept
    }

    /// Reapplies the surviving changes, and empties the journal. The journal must have been undone.
    fn keep_subset(&mut self, survival: Survival, rng: &mut Stream) {
        let persistences: Vec<_> =
            self.journal.iter().map(|change| survival.persistence(change.end, rng)).collect();
        let kept = self.draw_survivors(&persistences, rng);
        // The changes before this position in the journal keep their effect on the file's length
        // and blocks.
        let lengths_kept = survival.surviving_lengths(&persistences, rng);
        let mut journal = std::mem::take(&mut self.journal);
        // The lowest length of a truncation that was lost. Later writes from there on are lost with
        // it.
        let mut lost_from = u64::MAX;
        for (at, change) in journal.iter_mut().enumerate() {
            if at < lengths_kept {
                change.apply_to(&mut self.blocks);
            }
            match &mut change.kind {
                ChangeKind::SetSpace { len, .. } if at < lengths_kept => self.pages.grow(*len),
                ChangeKind::SetSpace { .. } => {}
                ChangeKind::SetLen { len, .. } if at < lengths_kept => {
                    self.pages.set_len(*len);
                }
                ChangeKind::SetLen { len, .. } => {
                    if *len < change.len_before {
                        lost_from = lost_from.min(*len);
                    }
                }
                ChangeKind::Write { offset, len, undo } => {
                    let data = saved(&mut self.undo, undo, *len);
                    for sector in sectors(*offset, *len) {
                        let from = (sector * SECTOR).max(*offset);
                        let to = ((sector + 1) * SECTOR).min(*offset + *len as u64);
                        let survives = kept.get(&sector).is_some_and(|last| at <= *last);
                        if survives && from < lost_from {
                            let part = (from - *offset) as usize..(to - *offset) as usize;
                            self.pages.write(from, &data[part]);
                            let in_file = from..to.min(self.pages.len());
                            self.blocks.set(blocks::touched(in_file), Space::Allocated);
                        }
                    }
                    if at < lengths_kept {
                        self.pages.grow(*offset + *len as u64);
                    }
                }
            }
        }
        // Drop surviving sectors that lie beyond the surviving length.
        self.pages.set_len(self.len());
    }

    /// Overwrites bytes on the medium and in the page cache, bypassing the journal. They must lie
    /// within the file.
    pub fn overwrite(&mut self, offset: u64, data: &[u8]) {
        self.pages.write(offset, data);
    }

    /// The end times of the changes that a power loss may undo.
    pub fn volatile_ends(&self) -> impl Iterator<Item = u64> {
        self.journal[self.synced_len()..].iter().map(|change| change.end)
    }

    /// How many entries at the start of the journal are covered by a sync, which may be in flight.
    fn synced_len(&self) -> usize {
        self.syncs.last().map_or(0, |sync| sync.covered)
    }

    /// The offset just past the last nonzero byte.
    pub fn used(&self) -> u64 {
        self.pages.used()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_is_undone_together_with_a_change_that_it_covers() {
        let mut file = Inode::default();
        file.set_len(100, 0, 30);
        file.sync(10, 20);
        file.roll_back(25);
        file.set_len(200, 40, 50);
        assert_eq!(Vec::from_iter(file.volatile_ends()), [50]);
    }

    #[test]
    fn a_long_journal_is_pruned_after_one_sync_has_overtaken_another() {
        let mut file = Inode::default();
        file.set_len(1, 0, 1);
        file.sync(1, 100);
        file.set_len(2, 1, 2);
        file.sync(2, 4);
        for _ in 0..JOURNAL_MAX {
            file.set_len(3, 3, 4);
        }
        file.set_len(4, 5, 6);
        assert_eq!(file.journal.len(), JOURNAL_MAX + 1);
        assert_eq!(file.volatile_ends().count(), JOURNAL_MAX + 1);
    }
}
