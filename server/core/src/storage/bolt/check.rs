//! Consistency check of the newest state's reachable pages and freelist. Finds what `bbolt check`
//! finds, and corruption on which bbolt itself would fail.

use std::fmt;

use super::error::{BoltError, PageFault};
use super::meta::{Meta, NO_FREELIST};
use super::pager::Pager;
use super::walk::{PageSet, Walk};
use crate::storage::disk::{Disk, Path};

/// A fault found in a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The page ID.
    pub page: u64,
    /// What is wrong with it.
    pub fault: PageFault,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.fault {
            // The sum does not tell which page is damaged.
            PageFault::Sum => write!(f, "{}", self.fault),
            fault => write!(f, "page {}: {fault}", self.page),
        }
    }
}

/// Checks a file that is not open elsewhere. Subtrees of unreadable pages are skipped.
///
/// # Errors
///
/// If the file cannot be opened or read, neither meta page is valid, or the file is shorter than
/// the meta page claims.
pub fn check(disk: &dyn Disk, path: &Path) -> Result<Vec<Finding>, BoltError> {
    // The walk reads each page once, so it needs no cache.
    let mut pager = Pager::open_read_only(disk, path, 0)?;
    let meta = pager.read_meta()?.meta;
    check_state(&pager, &meta, None)
}

/// Checks one state. The free pages are `free` if given, or else those on the freelist page. With
/// neither, all unreachable pages count as free.
pub(super) fn check_state(
    pager: &Pager,
    meta: &Meta,
    free: Option<&[u64]>,
) -> Result<Vec<Finding>, BoltError> {
    let mut findings = Vec::new();
    let mut report = |page, fault| {
        findings.push(Finding { page, fault });
        Ok(())
    };
    let (reached, checksums) = Walk::all(pager, meta, &mut report, None)?;
    // Any fault of a page explains a wrong sum, and says more.
    if findings.is_empty() && meta.contradicts(checksums.sum()) {
        findings.push(Finding { page: meta.txid % 2, fault: PageFault::Sum });
    }
    for id in [0, 1] {
        match pager.check_meta(id) {
            Err(BoltError::Page { page, fault, .. }) => findings.push(Finding { page, fault }),
            other => other?,
        }
    }
    if let Some(free) = free {
        // A list in memory has no page, so its faults are reported for page 0.
        findings.extend(compare(&reached, free, 0, meta.high_water));
    } else if meta.freelist != NO_FREELIST
        // The walk has already reported an unreadable freelist page.
        && let Ok((free, _)) = pager.read_freelist(meta.freelist, meta.high_water)
    {
        findings.extend(compare(&reached, &free, meta.freelist, meta.high_water));
    }
    Ok(findings)
}

/// Checks that every page is either reachable or listed as free exactly once. An entry of `free`
/// that is out of bounds is reported as a fault of the page `freelist`.
fn compare(reached: &PageSet, free: &[u64], freelist: u64, high_water: u64) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut freed = PageSet::new(high_water);
    for &id in free {
        // Pages 0 and 1 are the meta pages, which are never free.
        if !(2..high_water).contains(&id) {
            let fault = PageFault::FreeOutOfBounds { page: id };
            findings.push(Finding { page: freelist, fault });
            continue;
        }
        if !freed.insert(id) {
            findings.push(Finding { page: id, fault: PageFault::AlreadyFreed });
        } else if reached.contains(id) {
            findings.push(Finding { page: id, fault: PageFault::ReachableFreed });
        }
    }
    for page in (0..high_water).filter(|&id| !reached.contains(id) && !freed.contains(id)) {
        findings.push(Finding { page, fault: PageFault::UnreachableUnfreed });
    }
    findings
}
