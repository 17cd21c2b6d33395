//! The known bugs of etcd's releases, and the workarounds with which runs avoid them. The module
//! `defects` of `detsim-judge` recognizes these bugs in findings.

mod catalog;
mod traces;

use detsim_record::{Release, Stack};

pub use self::catalog::{DEFECTS, NEWEST_MINOR};

/// A known bug of some releases of etcd.
#[derive(Clone, Copy, Debug)]
pub struct Defect {
    /// The name for `option accept=` and `reproduce=`. It is the number of etcd's issue, if there
    /// is one.
    pub name: &'static str,
    /// What goes wrong.
    pub what: &'static str,
    /// The releases that have the bug, with one range for each minor version in ascending order.
    pub releases: &'static [Affected],
    /// The pull requests that fixed the bug, as etcd's changelogs name them, with any caveats. It
    /// is empty if no fix is known.
    pub fix: &'static str,
    /// How runs avoid the bug, so that it does not mask other bugs.
    pub workaround: Option<Workaround>,
}

/// The patch releases of one minor version that have a bug.
#[derive(Clone, Copy, Debug)]
pub struct Affected {
    /// The first release with the bug.
    pub first: Release,
    /// The number of the first patch release without the bug, if there is one.
    pub fixed: Option<u32>,
}

/// How runs avoid a known bug, unless their scenario asks to reproduce it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workaround {
    /// Workloads leave out some requests, through this value of their `avoid` parameter.
    Avoid(&'static str),
    /// etcd does not sync the directory after it renames a file with this suffix. A world that
    /// simulates power losses makes that sync on etcd's behalf.
    SyncRename(&'static str),
    /// Sweeps skip the profiles in which several members serve users other than root.
    OnlyRoot,
    /// A member that crashes from this bug is restarted at once, as a service manager would do. The
    /// checkers still report the exit.
    Restart,
}

impl Defect {
    /// A sentence that gives this bug as the reason for a workaround, which `done` describes.
    pub fn explain(&self, done: &str) -> String {
        format!("{done}, because of etcd's known bug {}: {}.", self.name, self.what)
    }

    /// Whether this bug is known to crash with this message and one of these stacks. For a process
    /// that hangs while it stops, pass an empty message and the stacks of all its goroutines.
    pub fn has_trace(&self, message: &str, stacks: &[Stack]) -> bool {
        traces::TRACES.iter().any(|trace| {
            trace.defect == self.name
                && message.contains(trace.message)
                // Every message contains the empty one of a hang, but a crash is not a hang.
                && message.is_empty() == trace.message.is_empty()
                && stacks.iter().any(|stack| trace.fits(stack))
        })
    }

    /// The range of affected releases that contains `release`; `None` if that release lacks the
    /// bug. A minor version that is newer than the catalog is assumed to have all unfixed bugs.
    pub fn range_of(&self, release: Release) -> Option<&Affected> {
        // A newer minor version is looked up as the last possible patch of the newest known one.
        let release = release.min(Release { minor: NEWEST_MINOR, patch: u32::MAX });
        self.releases.iter().find(|affected| {
            let is_unfixed = affected.fixed.is_none_or(|fixed| release.patch < fixed);
            release.minor == affected.first.minor && release >= affected.first && is_unfixed
        })
    }

    /// The first release after an affected `release` that no longer has the bug, if there is one.
    pub fn fixed_after(&self, release: Release) -> Option<Release> {
        (release.minor..=NEWEST_MINOR).find_map(|minor| {
            // The search starts at `release` itself, and at the first patch of each later minor
            // version. It goes on to the next minor version only if this one has no fix.
            match self.range_of(release.max(Release { minor, patch: 0 })) {
                Some(affected) => affected.fixed.map(|patch| Release { minor, patch }),
                None => Some(Release { minor, patch: 0 }),
            }
        })
    }
}

/// The known bugs that at least one of these releases has.
pub fn of_releases(releases: &[Release]) -> Vec<&'static Defect> {
    let is_present =
        |defect: &&Defect| releases.iter().any(|release| defect.range_of(*release).is_some());
    DEFECTS.iter().filter(is_present).collect()
}
