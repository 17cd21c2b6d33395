//! Visits each reachable page once, to rebuild the freelist on open and to check for corruption. On
//! any input the walk terminates, and needs only a few bytes per page plus the path from the root,
//! unless the caller asks it to keep the leaves.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::error::{BoltError, PageFault};
use super::free::Extent;
use super::meta::{Meta, NO_FREELIST};
use super::page::{BucketValue, Page};
use super::pager::Pager;
use super::tree::DEPTH_MAX;
use crate::stored::Checksums;

/// A set of pages below the high water mark.
#[derive(Debug)]
pub(super) struct PageSet {
    words: Vec<u64>,
}

impl PageSet {
    pub fn new(pages: u64) -> PageSet {
        PageSet { words: vec![0; (pages as usize).div_ceil(64)] }
    }

    /// Adds a page and returns whether it was new.
    pub fn insert(&mut self, id: u64) -> bool {
        let word = &mut self.words[(id / 64) as usize];
        let bit = 1 << (id % 64);
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }

    pub fn contains(&self, id: u64) -> bool {
        self.words[(id / 64) as usize] & (1 << (id % 64)) != 0
    }
}

/// A callback for faults. Returning an error aborts the walk.
pub(super) type Report<'r> = &'r mut dyn FnMut(u64, PageFault) -> Result<(), BoltError>;

/// Leaf pages in order, by the root page of their bucket.
pub(super) type LeavesByRoot = BTreeMap<u64, Vec<Page>>;

/// A walk over all pages of a state.
pub(super) struct Walk<'a> {
    pager: &'a Pager,
    high_water: u64,
    reached: PageSet,
    checksums: Checksums,
    report: Report<'a>,
    /// Collects the visited leaves, if the caller wants them.
    leaves: Option<&'a mut LeavesByRoot>,
    /// The root page of the current bucket.
    root: u64,
}

/// The half-open range that a page's keys must be in.
#[derive(Clone, Default)]
struct Bounds {
    from: Option<Bytes>,
    below: Option<Bytes>,
}

impl<'a> Walk<'a> {
    /// Visits and returns all pages reachable from `meta`. Each fault goes to `report`, and the
    /// subtree of a damaged page is skipped. An I/O error or an error from `report` ends the
    /// walk.
    pub fn all(
        pager: &'a Pager,
        meta: &Meta,
        report: Report<'a>,
        leaves: Option<&'a mut LeavesByRoot>,
    ) -> Result<(PageSet, Checksums), BoltError> {
        let high_water = meta.high_water;
        let reached = PageSet::new(high_water);
        let root = meta.root;
        let mut walk = Walk {
            pager,
            high_water,
            reached,
            checksums: Checksums::new(pager.page_bytes()),
            report,
            leaves,
            root,
        };
        // The two meta pages are always in use.
        walk.reached.insert(0);
        walk.reached.insert(1);
        if meta.freelist != NO_FREELIST {
            match pager.read_freelist(meta.freelist, high_water) {
                Ok((_, pages)) => walk.mark_reached(Extent { id: meta.freelist, pages })?,
                Err(error) => walk.report_fault(error)?,
            }
        }
        walk.visit_page(meta.root, &Bounds::default(), 0)?;
        Ok((walk.reached, walk.checksums))
    }

    /// Reports a page fault; propagates any other error.
    fn report_fault(&mut self, error: BoltError) -> Result<(), BoltError> {
        match error {
            BoltError::Page { page, fault, .. } => (self.report)(page, fault),
            other => Err(other),
        }
    }

    /// Marks pages as reached, and reports those that were reached before.
    fn mark_reached(&mut self, extent: Extent) -> Result<(), BoltError> {
        for id in extent.id..extent.id + extent.pages {
            if !self.reached.insert(id) {
                (self.report)(id, PageFault::MultipleReferences)?;
            }
        }
        Ok(())
    }

    /// Visits the subtree below a page, whose keys must be within `bounds`.
    fn visit_page(&mut self, id: u64, bounds: &Bounds, depth: usize) -> Result<(), BoltError> {
        if id < self.high_water && self.reached.contains(id) {
            return (self.report)(id, PageFault::MultipleReferences);
        }
        if depth == DEPTH_MAX {
            return (self.report)(id, PageFault::TooDeep);
        }
        let page = match self.pager.read(id, self.high_water) {
            Ok(page) => page,
            Err(error) => {
                // A page that is damaged is still in use.
                if (2..self.high_water).contains(&id) {
                    self.reached.insert(id);
                }
                return self.report_fault(error);
            }
        };
        let pages = (page.bytes().len() / self.pager.page_bytes()) as u64;
        self.mark_reached(Extent { id, pages })?;
        self.checksums.add(id, page.bytes());
        self.check_bounds(&page, bounds)?;
        if page.is_leaf() {
            self.visit_buckets(&page, depth)?;
            if let Some(leaves) = &mut self.leaves {
                leaves.entry(self.root).or_default().push(page);
            }
            return Ok(());
        }
        for index in 0..page.len() {
            let below = if index + 1 < page.len() {
                Some(page.key_bytes(index + 1))
            } else {
                bounds.below.clone()
            };
            let bounds = Bounds { from: Some(page.key_bytes(index)), below };
            self.visit_page(page.child(index), &bounds, depth + 1)?;
        }
        Ok(())
    }

    /// Checks that a page's sorted keys are within the bounds set by its ancestors.
    fn check_bounds(&mut self, page: &Page, bounds: &Bounds) -> Result<(), BoltError> {
        let Some(last) = page.len().checked_sub(1) else { return Ok(()) };
        if bounds.from.as_ref().is_some_and(|from| page.key(0) < &from[..]) {
            (self.report)(page.id(), PageFault::BelowAncestor)?;
        }
        if bounds.below.as_ref().is_some_and(|below| page.key(last) >= &below[..]) {
            (self.report)(page.id(), PageFault::AboveAncestor { index: last })?;
        }
        Ok(())
    }

    /// Visits the buckets that a leaf holds.
    fn visit_buckets(&mut self, page: &Page, depth: usize) -> Result<(), BoltError> {
        for index in (0..page.len()).filter(|&index| page.is_bucket(index)) {
            match BucketValue::parse(page.value(index)) {
                Ok(BucketValue { inline: Some(_), .. }) => {}
                Ok(BucketValue { root, .. }) => {
                    let outer = std::mem::replace(&mut self.root, root);
                    self.visit_page(root, &Bounds::default(), depth + 1)?;
                    self.root = outer;
                }
                Err(cause) => (self.report)(page.id(), PageFault::Bucket { index, cause })?,
            }
        }
        Ok(())
    }
}
