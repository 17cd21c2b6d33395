//! The freelist: free pages, and pending pages that a transaction has freed but older readers may
//! still use. It is not persisted, but rebuilt when the file is opened.
//!
//! A reader keeps only the pages of its own state. So however long a backup or a snapshot transfer
//! takes, it costs at most the space that was in use when it began.

use std::collections::{BTreeMap, BTreeSet};

/// A run of contiguous pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Extent {
    pub id: u64,
    pub pages: u64,
}

/// A page was freed although it was free. The file must have changed after it was opened.
#[derive(Debug)]
pub(super) struct FreedTwice {
    pub page: u64,
}

/// Free pages in ascending order, and pending pages.
#[derive(Debug, Default)]
pub(super) struct Freelist {
    /// First page and length of each run. Adjacent runs are merged.
    free: BTreeMap<u64, u64>,
    /// The pending pages, keyed by the newest transaction ID at which a reader may see them.
    pending: BTreeMap<u64, Vec<Extent>>,
    /// The transaction that wrote each extent, by its first page. An extent that is not listed was
    /// written before every current reader began.
    written_by: BTreeMap<u64, u64>,
    /// The states whose pending pages stay pending, although they may have no reader.
    pub held: BTreeSet<u64>,
    /// How many pages are free.
    count: u64,
}

impl Freelist {
    /// The number of free pages, excluding pending ones.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// All free and pending pages, unordered.
    pub fn pages(&self) -> Vec<u64> {
        let free = self.free.iter().flat_map(|(&from, &pages)| from..from + pages);
        let pending = self.pending.values().flatten();
        free.chain(pending.flat_map(|extent| extent.id..extent.id + extent.pages)).collect()
    }

    /// Makes pages available immediately. None of them may be free.
    pub fn add(&mut self, extent: Extent) {
        assert!(extent.id >= 2 && extent.pages > 0, "the meta pages are never free");
        assert!(!self.overlaps(extent), "a page is free once");
        self.count += extent.pages;
        let mut from = extent.id;
        let mut pages = extent.pages;
        if let Some((&before, &size)) = self.free.range(..from).next_back()
            && before + size == from
        {
            self.free.remove(&before);
            from = before;
            pages += size;
        }
        if let Some(size) = self.free.remove(&(from + pages)) {
            pages += size;
        }
        self.free.insert(from, pages);
    }

    /// Whether any of these pages is free.
    fn overlaps(&self, extent: Extent) -> bool {
        let last = self.free.range(..extent.id + extent.pages).next_back();
        last.is_some_and(|(from, pages)| from + pages > extent.id)
    }

    /// Allocates the lowest run of `pages` contiguous pages.
    pub fn take(&mut self, pages: u64) -> Option<u64> {
        let (&from, &size) = self.free.iter().find(|&(_, &size)| size >= pages)?;
        self.free.remove(&from);
        if size > pages {
            self.free.insert(from + pages, size - pages);
        }
        self.count -= pages;
        assert_eq!(self.count == 0, self.free.is_empty(), "the count is that of the runs");
        Some(from)
    }

    /// Notes the first pages of the extents that `txid` wrote, which older readers cannot see.
    pub fn note_written(&mut self, txid: u64, ids: impl IntoIterator<Item = u64>) {
        self.written_by.extend(ids.into_iter().map(|id| (id, txid)));
    }

    /// Marks pages as pending: they are unreachable as of `txid`.
    pub fn free_pending(&mut self, txid: u64, extents: Vec<Extent>) {
        let state = txid - 1;
        assert!(self.pending.keys().next_back() < Some(&state), "transactions commit in order");
        self.pending.insert(state, extents);
    }

    /// Frees the pending pages that no reader sees. `readers` counts them by the ID of their state.
    ///
    /// After an error, the list must not be used.
    pub fn release(&mut self, readers: &BTreeMap<u64, usize>) -> Result<(), FreedTwice> {
        if readers.is_empty() {
            self.written_by.clear();
        }
        let is_unused = |txid: &u64| !readers.contains_key(txid) && !self.held.contains(txid);
        let unused: Vec<u64> = self.pending.keys().copied().filter(is_unused).collect();
        for state in unused {
            // No reader is at `state`. The next older reader keeps the pages that existed when it
            // began.
            let older = readers.range(..state).next_back().map(|(txid, _)| *txid);
            for extent in self.pending.remove(&state).expect("the state is a key of the map") {
                let written_by = self.written_by.get(&extent.id).copied().unwrap_or(0);
                if let Some(reader) = older
                    && written_by <= reader
                {
                    self.pending.entry(reader).or_default().push(extent);
                } else if self.overlaps(extent) {
                    return Err(FreedTwice { page: extent.id });
                } else {
                    self.written_by.remove(&extent.id);
                    self.add(extent);
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_become_one_run_and_the_lowest_fit_is_taken() {
        let mut list = Freelist::default();
        for id in [9, 5, 7, 6] {
            list.add(Extent { id, pages: 1 });
        }
        assert_eq!((list.take(4), list.take(3), list.take(1)), (None, Some(5), Some(9)));
        assert_eq!((list.take(1), list.count()), (None, 0));
    }

    #[test]
    fn pending_pages_become_free_when_no_reader_is_older() {
        let mut list = Freelist::default();
        list.free_pending(4, vec![Extent { id: 3, pages: 2 }]);
        list.free_pending(6, vec![Extent { id: 8, pages: 1 }]);
        list.release(&[(3, 1), (5, 1)].into()).unwrap();
        assert_eq!((list.take(1), list.count()), (None, 0));
        list.release(&[(5, 1)].into()).unwrap();
        assert_eq!((list.count(), list.take(2), list.take(1)), (2, Some(3), None));
    }

    #[test]
    fn a_held_state_keeps_only_the_pages_that_the_next_commit_has_freed() {
        let mut list = Freelist { held: [3].into(), ..Freelist::default() };
        list.free_pending(4, vec![Extent { id: 3, pages: 2 }]);
        list.free_pending(5, vec![Extent { id: 8, pages: 1 }]);
        list.release(&BTreeMap::new()).unwrap();
        assert_eq!((list.take(1), list.count()), (Some(8), 0));
        list.held.clear();
        list.release(&BTreeMap::new()).unwrap();
        assert_eq!(list.take(2), Some(3));
    }

    #[test]
    fn a_page_is_kept_for_exactly_the_readers_between_its_write_and_its_end() {
        for (reader, is_kept) in [(3, false), (4, true), (6, true), (7, false)] {
            let mut list = Freelist::default();
            list.note_written(4, [9]);
            list.free_pending(7, vec![Extent { id: 9, pages: 1 }]);
            list.release(&[(2, 1), (5, 1), (reader, 1)].into()).unwrap();
            assert_eq!(list.count(), 0);
            list.release(&[(2, 1), (reader, 1)].into()).unwrap();
            assert_eq!(list.count() == 0, is_kept, "{reader}");
        }
    }
}
