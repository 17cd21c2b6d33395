//! The known defects of etcd's releases, and how runs keep clear of them.
//! The judge recognizes them.

mod catalog;
mod traces;

use detsim_record::{Release, Stack};

pub use self::catalog::{DEFECTS, NEWEST_MINOR};

/// A bug of some releases.
#[derive(Clone, Copy, Debug)]
pub struct Defect {
    /// What `option accept=` and `reproduce=` call it: the number of its issue, if it has one.
    pub name: &'static str,
    /// What goes wrong.
    pub what: &'static str,
    /// The releases that have it, by minor version in ascending order.
    pub releases: &'static [Affected],
    /// The pull requests that fixed it, as the changelogs name them.
    pub fix: &'static str,
    /// How runs keep clear of it, so that it does not mask other bugs.
    pub workaround: Option<Workaround>,
}

/// The patches of one minor version that have a bug.
#[derive(Clone, Copy, Debug)]
pub struct Affected {
    /// The first release with the bug.
    pub first: Release,
    /// The first patch without it, if there is one.
    pub fixed: Option<u32>,
}

/// How runs keep clear of a known defect, unless they reproduce it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workaround {
    /// Workloads leave out some requests, through this value of their `avoid` parameter.
    Avoid(&'static str),
    /// The server does not sync the directory after it renames a file whose name ends so. A world
    /// with power losses does that for it.
    SyncRename(&'static str),
    /// Sweeps leave out the profiles in which several members serve other users than root.
    OnlyRoot,
    /// A member that crashes so is restarted at once, as by a service manager. The exit is judged
    /// like any other.
    Restart,
}

impl Defect {
    /// A sentence that gives this defect as the reason for what a run has done.
    pub fn explain(&self, done: &str) -> String {
        format!("{done}, because of etcd's known bug {}: {}.", self.name, self.what)
    }

    /// Whether it is known to crash with this message and one of these stacks. For a process that
    /// does not stop, the message is empty, and the stacks are those of all its goroutines.
    pub fn has_trace(&self, message: &str, stacks: &[Stack]) -> bool {
        let fits = |stack: &Stack, names: &[&str]| {
            let innermost = stack.iter().find(|function| function.starts_with("go.etcd.io/"));
            innermost.is_some_and(|function| function.contains(names[0]))
                && names.iter().all(|name| stack.iter().any(|function| function.contains(name)))
        };
        traces::TRACES.iter().any(|(defect, words, names)| {
            *defect == self.name
                && message.contains(words)
                && message.is_empty() == words.is_empty()
                && stacks.iter().any(|stack| fits(stack, names))
        })
    }

    /// The range that holds a release, if that has the defect. A minor version that is newer than
    /// the catalog is taken to have what the newest one has not fixed.
    pub fn range_of(&self, release: Release) -> Option<&Affected> {
        let release = release.min(Release { minor: NEWEST_MINOR, patch: u32::MAX });
        self.releases.iter().find(|affected| {
            let is_unfixed = affected.fixed.is_none_or(|fixed| release.patch < fixed);
            release.minor == affected.first.minor && release >= affected.first && is_unfixed
        })
    }

    /// The first release without the defect after one that has it, if there is any.
    pub fn fixed_after(&self, release: Release) -> Option<Release> {
        (release.minor..=NEWEST_MINOR).find_map(|minor| {
            let range = self.range_of(release.max(Release { minor, patch: 0 }));
            Some(Release { minor, patch: range.map_or(Some(0), |it| it.fixed)? })
        })
    }
}

/// The known defects that any of these releases has.
pub fn of_releases(releases: &[Release]) -> Vec<&'static Defect> {
    let is_present =
        |defect: &&Defect| releases.iter().any(|release| defect.range_of(*release).is_some());
    DEFECTS.iter().filter(is_present).collect()
}
