//! etcd's database file in bbolt's format (contract-cluster.md, section 6.6): buckets of rows in
//! copy-on-write B+ trees.
//!
//! A transaction commits atomically: it writes new pages, syncs, writes one of the two meta pages
//! and syncs again. The pages it frees are reused once no reader can see them. The freelist is not
//! persisted; opening a file walks every reachable page and fails on corruption. The meaning of
//! rows, commit timing and write buffering are handled elsewhere.

mod body;
mod check;
mod compact;
mod edit;
mod error;
mod free;
mod meta;
mod node;
mod page;
mod pager;
mod read;
mod tree;
mod walk;
mod write;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

pub use body::Body;
pub use check::{Finding, check};
pub use error::{BoltError, BucketFault, PageFault};
pub use read::{Leaves, ReadTx, Rows};

use super::database::{BucketChange, DatabaseSize};
use super::disk::{Disk, Path, parent, sync_ancestors};
use crate::planted::{Defect, Planted};
use crate::stored::{Reader, SharedChecksums};
use free::{Extent, FreedTwice, Freelist};
use meta::Meta;
use pager::{NewestMeta, Pager};
use walk::{LeavesByRoot, PageSet, Walk};
use write::{PendingCommit, Transaction};

/// How a database file is laid out and read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BoltOptions {
    /// The size of a page in a new file: a power of two from 512 to a mebibyte.
    pub page_bytes: u32,
    /// bbolt's initial mmap size. While the mapping is at most `growth_bytes`, the file grows to
    /// the mapping's size; beyond that, to the required size plus `growth_bytes`.
    pub map_bytes: u64,
    /// How much the file grows at a time.
    pub growth_bytes: u64,
    /// The size of the page cache.
    pub cache_bytes: usize,
    /// The bucket whose keys are inserted in ascending order. Its pages get a higher fill factor.
    pub sequential: &'static str,
    /// The planted defects, if any.
    pub planted: Planted,
}

impl BoltOptions {
    /// As etcd: pages of 4 KiB, a map of 10 GiB, growth by 16 MiB.
    pub const ETCD: BoltOptions = BoltOptions {
        page_bytes: 4096,
        map_bytes: 10 << 30,
        growth_bytes: 16 << 20,
        // New revisions are appended to the largest tree, whose older pages are rarely read.
        cache_bytes: 256 << 10,
        sequential: "key",
        planted: Planted::NONE,
    };
}

/// The result of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The transaction ID.
    pub txid: u64,
    /// The size afterwards. As in etcd, pages freed by this transaction count as in use until the
    /// next one begins.
    pub size: DatabaseSize,
}

/// How a file is read until its first write.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reading {
    ByPage,
    /// Through a memory mapping, if the disk supports that.
    Mapped,
}

/// State shared by the database and its readers.
#[derive(Debug)]
struct Shared {
    /// Mapped leaves found while opening, kept until a reader takes them or a transaction begins.
    /// Dropped before `pager`, which would otherwise have to preserve their pages.
    opened: LeavesByRoot,
    pager: Pager,
    meta: Meta,
    free: Freelist,
    /// Reader counts by the transaction ID that they see.
    readers: BTreeMap<u64, usize>,
    file_bytes: u64,
    map_bytes: u64,
    /// The state of the file is unknown after an error, so all writes are refused.
    has_failed: bool,
    planted: Planted,
}

/// A database, open for writing; it holds the file's lock.
#[derive(Debug)]
pub struct Bolt {
    shared: Rc<RefCell<Shared>>,
    options: BoltOptions,
}

impl Bolt {
    /// Opens an existing database. A zero-length file is initialized as an empty database.
    ///
    /// # Errors
    ///
    /// If the file is missing, locked, unreadable or not a valid database.
    pub fn open(disk: Arc<dyn Disk>, path: &Path, options: BoltOptions) -> Result<Bolt, BoltError> {
        Bolt::open_newest(Bolt::open_pager(&*disk, path, options)?, options, Reading::ByPage)
    }

    /// Like `open`, for a caller that reads all rows next. If the disk supports mapping, the
    /// rows share the file's pages.
    ///
    /// # Errors
    ///
    /// If the file is missing, locked, unreadable or not a valid database.
    pub fn open_mapped(
        disk: Arc<dyn Disk>,
        path: &Path,
        options: BoltOptions,
    ) -> Result<Bolt, BoltError> {
        Bolt::open_newest(Bolt::open_pager(&*disk, path, options)?, options, Reading::Mapped)
    }

    /// Reads a database without writing or syncing its file, which may be on a read-only volume.
    /// Unlike `open`, it accepts a state without a checksum if the other meta page is damaged.
    ///
    /// # Errors
    ///
    /// If the file is missing, locked by a writer, unreadable or not a valid database.
    pub fn inspect(disk: &dyn Disk, path: &Path) -> Result<ReadTx, BoltError> {
        let mut pager = Pager::open_read_only(disk, path, BoltOptions::ETCD.cache_bytes)?;
        let meta = pager.read_meta()?.meta;
        Ok(Bolt::open_state(pager, meta, BoltOptions::ETCD)?.read())
    }

    /// Opens and locks a file, and formats it if it is empty.
    fn open_pager(disk: &dyn Disk, path: &Path, options: BoltOptions) -> Result<Pager, BoltError> {
        let mut pager = Pager::open(disk, path, options.cache_bytes)?;
        if pager.file_bytes()? == 0 {
            pager.format(options.page_bytes)?;
        }
        Ok(pager)
    }

    /// Atomically creates an empty database, and its directory if needed. Replaces an existing
    /// file.
    ///
    /// # Errors
    ///
    /// If the directory or the file cannot be created, written, renamed or synced.
    pub fn create(
        disk: Arc<dyn Disk>,
        path: &Path,
        options: BoltOptions,
    ) -> Result<Bolt, BoltError> {
        let building = format!("{path}.tmp.new");
        let dir = parent(path);
        if !dir.is_empty() {
            disk.create_dir_all(dir).map_err(BoltError::io("mkdir", dir))?;
        }
        disk.remove_if_exists(&building).map_err(BoltError::io("remove", &*building))?;
        let file = disk.create(&building).map_err(BoltError::io("open", &*building))?;
        let built = Pager::over(file, &building, options.cache_bytes).and_then(|mut pager| {
            pager.format(options.page_bytes)?;
            disk.rename(&building, path).map_err(BoltError::io("rename", &*building))?;
            Ok(pager)
        });
        let mut pager = built.inspect_err(|_| disk.discard(&building))?;
        sync_ancestors(&*disk, path).map_err(|(dir, error)| BoltError::io("fsync", dir)(error))?;
        pager.renamed(path);
        Bolt::open_newest(pager, options, Reading::ByPage)
    }

    /// Opens a database, or creates it where there is none.
    ///
    /// # Errors
    ///
    /// As `open` if the file exists, and otherwise as `create`.
    pub fn open_or_create(
        disk: Arc<dyn Disk>,
        path: &Path,
        options: BoltOptions,
    ) -> Result<Bolt, BoltError> {
        if disk.exists(path).map_err(BoltError::io("stat", path))? {
            Bolt::open(disk, path, options)
        } else {
            Bolt::create(disk, path, options)
        }
    }

    /// Opens the newest state of a file for writing.
    fn open_newest(
        mut pager: Pager,
        options: BoltOptions,
        reading: Reading,
    ) -> Result<Bolt, BoltError> {
        let NewestMeta { meta, is_other_valid } = pager.read_meta()?;
        // The previous process may have crashed before syncing this meta page. The pages it freed
        // must not be reused while the older meta page may still be the durable one.
        pager.sync()?;
        if reading == Reading::Mapped {
            pager.map(&meta);
        }
        let path = pager.path().to_owned();
        let bolt = Bolt::open_state(pager, meta, options);
        // If the other meta page is damaged, it may have been the newer one, and a later commit may
        // have overwritten pages of this state. Only their checksum can rule that out. A power loss
        // alone damages neither meta page, because the fields of each are in one sector.
        match bolt {
            Ok(bolt) if is_other_valid || bolt.has_checksum() => Ok(bolt),
            Ok(_) => Err(BoltError::Unverified { path }),
            Err(BoltError::Changed { .. }) if !is_other_valid => {
                Err(BoltError::Unverified { path })
            }
            Err(error) => Err(error),
        }
    }

    /// Validates the pages that a meta page reaches, and takes all others as free.
    fn open_state(mut pager: Pager, meta: Meta, options: BoltOptions) -> Result<Bolt, BoltError> {
        let mut refuse = |page, fault| Err(pager.fault(page, fault));
        let mut opened = LeavesByRoot::new();
        let leaves = pager.is_mapped().then_some(&mut opened);
        let (reached, checksums) = Walk::all(&pager, &meta, &mut refuse, leaves)?;
        if meta.contradicts(checksums.sum()) && !options.planted.is(Defect::BootDamageAccepted) {
            return Err(BoltError::Changed { path: pager.path().to_owned() });
        }
        pager.mark_checked(checksums);
        let free = unreached(&reached, meta.high_water);
        let file_bytes = pager.file_bytes()?;
        let map_bytes = map_size(options.map_bytes.max(file_bytes));
        let shared = Shared {
            pager,
            meta,
            free,
            readers: BTreeMap::new(),
            file_bytes,
            map_bytes,
            has_failed: false,
            planted: options.planted,
            opened,
        };
        Ok(Bolt { shared: Rc::new(RefCell::new(shared)), options })
    }

    /// Applies changes in order, in one durable transaction.
    ///
    /// # Errors
    ///
    /// If a change is invalid, a page is damaged or the disk fails. After a disk error, further
    /// writes are refused, and the file holds either this transaction or the previous one.
    pub fn commit<C: Into<BucketChange>>(
        &mut self,
        changes: impl IntoIterator<Item = C>,
    ) -> Result<Committed, BoltError> {
        self.commit_and_tell(changes, |_| {})
    }

    /// Like `commit`. Once the commit is durable, `on_durable` gets the new leaves of the
    /// sequential bucket. The pages that they replace are intact until the next commit.
    ///
    /// # Errors
    ///
    /// As `commit`.
    pub fn commit_and_tell<C: Into<BucketChange>>(
        &mut self,
        changes: impl IntoIterator<Item = C>,
        on_durable: impl FnOnce(&Leaves),
    ) -> Result<Committed, BoltError> {
        self.shared.borrow_mut().transact(
            &self.options,
            |transaction| {
                apply(transaction, changes.into_iter().map(C::into), self.options.sequential)
            },
            on_durable,
        )
    }

    /// Creates any missing buckets, durably.
    ///
    /// # Errors
    ///
    /// If a name is invalid, a page is damaged, or the disk fails or has failed before.
    pub fn create_buckets(&mut self, names: &[&str]) -> Result<Committed, BoltError> {
        self.transact(|transaction| {
            names.iter().try_for_each(|name| transaction.create(name.as_bytes()))
        })
    }

    fn transact(
        &mut self,
        apply_changes: impl FnOnce(&mut Transaction<'_>) -> Result<(), BoltError>,
    ) -> Result<Committed, BoltError> {
        self.shared.borrow_mut().transact(&self.options, apply_changes, |_| {})
    }

    /// Begins a read transaction on the last committed state.
    pub fn read(&self) -> ReadTx {
        let meta = self.shared.borrow().meta;
        ReadTx::pin(&self.shared, meta)
    }

    /// Keeps the pages that the commits after these states free from being reused. It replaces the
    /// states of the previous call. Unlike a reader, it keeps no other page of a state.
    pub fn hold_freed(&mut self, txids: impl Iterator<Item = u64>) {
        self.shared.borrow_mut().free.held = txids.collect();
    }

    /// The body of a snapshot of the last committed state.
    pub fn body(&self) -> Body {
        Body::of(self.read())
    }

    /// Whether the file records the checksum of its pages. Every commit writes it.
    pub fn has_checksum(&self) -> bool {
        self.shared.borrow().meta.pages_sum != Meta::NO_SUM
    }

    /// Drops the mapped leaves that no reader has taken, so that later readers verify them again.
    pub fn forget_opened_leaves(&mut self) {
        self.shared.borrow_mut().opened.clear();
    }

    /// Like the `check` function, but also verifies that the in-memory freelist holds exactly the
    /// unreachable pages.
    ///
    /// # Errors
    ///
    /// If the file cannot be read far enough to begin; damage is reported in the result.
    pub fn check(&self) -> Result<Vec<Finding>, BoltError> {
        let shared = self.shared.borrow();
        let free = shared.free.pages();
        check::check_state(&shared.pager, &shared.meta, Some(&free))
    }

    /// A handle for reading the file on other threads, if the disk supports that, and the checksums
    /// of its pages.
    pub fn reader(&self) -> Option<(Box<dyn Reader>, SharedChecksums)> {
        let pager = &self.shared.borrow().pager;
        Some((pager.reader()?, pager.checksums().clone()))
    }

    /// Notes that the file has been renamed.
    pub fn renamed(&mut self, path: &Path) {
        self.shared.borrow_mut().pager.renamed(path);
    }

    /// The ID of the last committed transaction.
    pub fn txid(&self) -> u64 {
        self.shared.borrow().meta.txid
    }

    /// The size of all pages ever allocated, which etcd reports as the database size.
    pub fn size_bytes(&self) -> u64 {
        self.size().total_bytes
    }

    /// The size with and without free pages.
    pub fn size(&self) -> DatabaseSize {
        self.shared.borrow().size()
    }

    /// The size without free pages.
    pub fn in_use_bytes(&self) -> u64 {
        self.size().in_use_bytes
    }
}

impl Shared {
    fn size(&self) -> DatabaseSize {
        // The two meta pages are never free.
        assert!(self.free.count() + 2 <= self.meta.high_water, "only allocated pages are free");
        let total_bytes = self.meta.size_bytes();
        let in_use_bytes = total_bytes - self.free.count() * u64::from(self.meta.page_bytes);
        DatabaseSize { total_bytes, in_use_bytes, freed_bytes: 0 }
    }

    /// Runs one write transaction and commits it. A failure before the first write to the file
    /// leaves the committed state as it was.
    fn transact(
        &mut self,
        options: &BoltOptions,
        apply_changes: impl FnOnce(&mut Transaction<'_>) -> Result<(), BoltError>,
        on_durable: impl FnOnce(&Leaves),
    ) -> Result<Committed, BoltError> {
        if self.has_failed {
            return Err(BoltError::Failed);
        }
        self.opened.clear();
        let newest = self.readers.keys().next_back();
        assert!(newest <= Some(&self.meta.txid), "readers see only committed states");
        if let Err(FreedTwice { page }) = self.free.release(&self.readers) {
            self.has_failed = true;
            return Err(self.pager.fault(page, PageFault::MultipleReferences));
        }
        let mut transaction = Transaction::begin(&mut self.pager, &mut self.free, self.meta);
        apply_changes(&mut transaction)?;
        let mut pending = match transaction.finish(options.sequential) {
            Ok(pending) => pending,
            Err(write::Aborted { error, allocated }) => {
                for extent in allocated {
                    self.free.add(extent);
                }
                return Err(error);
            }
        };
        let checksums = self.pager.checksums().read().update(
            pending.freed.iter().map(|extent| extent.id),
            pending.pages.iter().map(|(id, bytes)| (*id, &bytes[..])),
        );
        pending.meta.pages_sum = checksums.sum;
        // The flag stays set if the write fails, because the state of the file is then unknown.
        self.has_failed = true;
        self.write(options, &pending)?;
        self.has_failed = false;
        self.pager.checksums().apply(checksums);
        let PendingCommit { meta, pages, freed, leaves } = pending;
        on_durable(&Leaves::new(leaves, meta.page_bytes));
        self.meta = meta;
        // Only a reader that began before this commit can tell its pages from older ones.
        if !self.readers.is_empty() {
            self.free.note_written(meta.txid, pages.iter().map(|(id, _)| *id));
        }
        self.pager.cache_written(pages);
        let freed_pages: u64 = freed.iter().map(|extent| extent.pages).sum();
        let freed_bytes = freed_pages * u64::from(meta.page_bytes);
        self.free.free_pending(meta.txid, freed);
        Ok(Committed { txid: meta.txid, size: DatabaseSize { freed_bytes, ..self.size() } })
    }

    /// Makes a commit durable: first its pages, and then its meta page.
    fn write(&mut self, options: &BoltOptions, pending: &PendingCommit) -> Result<(), BoltError> {
        let meta = pending.meta;
        assert_eq!(meta.txid, self.meta.txid + 1, "a commit spares the durable meta page");
        assert!(meta.high_water >= self.meta.high_water, "the high water mark never falls");
        assert!((2..meta.high_water).contains(&meta.root), "the root is an allocated page");
        if let Some((id, bytes)) = pending.pages.last() {
            let end = id * u64::from(meta.page_bytes) + bytes.len() as u64;
            assert!(end <= meta.size_bytes(), "pages are written below the high water mark");
        }
        if meta.high_water > self.meta.high_water {
            // Like bbolt, leave room for one page beyond the high water mark.
            self.grow((meta.high_water + 1) * u64::from(meta.page_bytes), options)?;
        }
        if !pending.pages.is_empty() {
            self.pager.write_pages(&pending.pages)?;
            self.pager.sync()?;
        }
        self.pager.write_meta(&meta)?;
        self.pager.sync()
    }

    /// Grows the file to at least `needed` bytes, with a hole at its end as bbolt does. `map_bytes`
    /// is the size that bbolt's mapping would have. It only serves to give the file bbolt's length.
    fn grow(&mut self, needed: u64, options: &BoltOptions) -> Result<(), BoltError> {
        if needed >= self.map_bytes {
            self.map_bytes = map_size(needed.max(self.file_bytes));
        }
        if needed <= self.file_bytes {
            return Ok(());
        }
        let len = if self.map_bytes <= options.growth_bytes {
            self.map_bytes
        } else {
            needed + options.growth_bytes
        };
        assert!(len >= needed, "the file grows to hold all pages");
        self.pager.set_len(len)?;
        self.file_bytes = len;
        Ok(())
    }
}

/// Applies changes in order. A put into the bucket `sequential` raises that bucket's fill factor.
fn apply(
    transaction: &mut Transaction<'_>,
    changes: impl Iterator<Item = BucketChange>,
    sequential: &str,
) -> Result<(), BoltError> {
    let mut is_fill_raised = false;
    let mut changes = changes.peekable();
    while let Some(BucketChange { bucket, key, value, .. }) = changes.next() {
        let name = bucket.as_bytes();
        let Some(value) = value else {
            // Consecutive deletions from one bucket are passed on together.
            let next_deletion =
                || changes.next_if(|next| next.bucket == bucket && next.value.is_none());
            let more = std::iter::from_fn(next_deletion).map(|change| change.key);
            transaction.delete(name, [key].into_iter().chain(more))?;
            continue;
        };
        transaction.put(name, key, value)?;
        if bucket == sequential && !is_fill_raised {
            transaction.set_sequential(name)?;
            is_fill_raised = true;
        }
    }
    Ok(())
}

/// bbolt's mmap size for a file size: a power of two from 32 KiB to 1 GiB, then whole GiB.
fn map_size(bytes: u64) -> u64 {
    if bytes <= 1 << 30 {
        bytes.next_power_of_two().max(1 << 15)
    } else {
        bytes.next_multiple_of(1 << 30)
    }
}

/// The freelist that has all pages that the walk has not reached.
fn unreached(reached: &PageSet, high_water: u64) -> Freelist {
    let mut free = Freelist::default();
    for id in (2..high_water).filter(|&id| !reached.contains(id)) {
        free.add(Extent { id, pages: 1 });
    }
    free
}

#[cfg(test)]
mod tests;
