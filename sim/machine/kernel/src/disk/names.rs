//! Directory entries, and the changes to them that a power loss may undo.
//!
//! A rename is atomic. Any subset of the changes since the last `sync_dir` may survive, except that
//! a change survives only if all earlier changes to the same name do.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};

use crate::seed::Stream;

use super::power::Survival;
use super::timing::Shift;

/// A file or directory, as an index into the disk's inode table.
pub(super) type InodeNumber = usize;

/// The root directory.
pub(super) const ROOT: InodeNumber = 0;

/// A directory, and a name in it.
type Entry<'a> = (InodeNumber, &'a str);

/// The time at which a change becomes durable if no sync covers it.
const NEVER: u64 = u64::MAX;

/// The change of one directory entry, from `before` to `after`. `None` means that the name is
/// absent.
#[derive(Clone, Debug)]
struct Edit {
    dir: InodeNumber,
    name: String,
    before: Option<InodeNumber>,
    after: Option<InodeNumber>,
}

impl Edit {
    fn entry(&self) -> Entry<'_> {
        (self.dir, &self.name)
    }
}

/// An atomic operation on names. A rename has two edits, and every other operation has one.
#[derive(Clone, Debug)]
struct Change {
    /// When the device completes the operation.
    end: u64,
    /// When the sync that covers this change ends; `NEVER` if there is none.
    durable: u64,
    edits: Vec<Edit>,
}

/// All directories.
#[derive(Clone, Debug)]
pub(super) struct Names {
    dirs: BTreeMap<InodeNumber, BTreeMap<String, InodeNumber>>,
    /// The changes that `prune` has not dropped yet, in the order of their end times.
    changes: Vec<Change>,
}

impl Names {
    pub fn new() -> Names {
        Names { dirs: BTreeMap::from([(ROOT, BTreeMap::new())]), changes: Vec::new() }
    }

    /// Resolves a path.
    pub fn find(&self, path: &str) -> io::Result<InodeNumber> {
        let mut node = ROOT;
        for name in path.split('/').filter(|name| !name.is_empty()) {
            let dir = self.dirs.get(&node).ok_or(ErrorKind::NotADirectory)?;
            node = *dir.get(name).ok_or(ErrorKind::NotFound)?;
        }
        Ok(node)
    }

    /// The parent directory and the last component of a path.
    pub fn find_parent<'a>(&self, path: &'a str) -> io::Result<Entry<'a>> {
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        let dir = self.find(parent)?;
        if !self.is_dir(dir) {
            Err(ErrorKind::NotADirectory.into())
        } else if name.is_empty() {
            Err(ErrorKind::InvalidInput.into())
        } else {
            Ok((dir, name))
        }
    }

    pub fn is_dir(&self, node: InodeNumber) -> bool {
        self.dirs.contains_key(&node)
    }

    pub fn get(&self, dir: InodeNumber, name: &str) -> Option<InodeNumber> {
        self.dirs.get(&dir)?.get(name).copied()
    }

    /// The entries of a directory, sorted by name.
    pub fn entries(&self, dir: InodeNumber) -> impl Iterator<Item = (&str, InodeNumber)> {
        self.dirs.get(&dir).into_iter().flatten().map(|(name, node)| (name.as_str(), *node))
    }

    /// Adds an empty, nameless directory.
    pub fn add_dir(&mut self, node: InodeNumber) {
        self.dirs.insert(node, BTreeMap::new());
    }

    /// Adds an empty directory whose name no power loss undoes.
    pub fn provide_dir(&mut self, dir: InodeNumber, name: &str, node: InodeNumber) {
        self.add_dir(node);
        self.dirs.entry(dir).or_default().insert(name.to_owned(), node);
    }

    /// How many names a node has.
    pub fn links(&self, node: InodeNumber) -> usize {
        self.dirs.values().flat_map(BTreeMap::values).filter(|named| **named == node).count()
    }

    /// Links a name to a node, or unlinks it.
    pub fn set(&mut self, dir: InodeNumber, name: &str, after: Option<InodeNumber>, end: u64) {
        self.apply(vec![self.edit((dir, name), after)], end);
    }

    /// Moves a name, which must exist, and replaces whatever is at `to`.
    pub fn rename(&mut self, from: Entry<'_>, to: Entry<'_>, end: u64) {
        let removal = self.edit(from, None);
        let creation = self.edit(to, removal.before);
        self.apply(vec![removal, creation], end);
    }

    fn edit(&self, (dir, name): Entry<'_>, after: Option<InodeNumber>) -> Edit {
        Edit { dir, name: name.to_owned(), before: self.get(dir, name), after }
    }

    /// Applies the edits now, and records them as one change that the device completes at `end`.
    fn apply(&mut self, edits: Vec<Edit>, end: u64) {
        for edit in &edits {
            put(&mut self.dirs, edit, edit.after);
        }
        // Another lane may already have queued changes that end later.
        let later = self.changes.iter().rev().take_while(|change| change.end > end).count();
        let index = self.changes.len() - later;
        self.changes.insert(index, Change { end, durable: NEVER, edits });
    }

    /// Makes a directory's entries durable at `end`, along with the changes they depend on.
    pub fn sync(&mut self, dir: InodeNumber, end: u64) {
        let mut covered: BTreeSet<Entry<'_>> = BTreeSet::new();
        for change in self.changes.iter_mut().rev().skip_while(|change| change.end > end) {
            let touches = |edit: &Edit| edit.dir == dir || covered.contains(&edit.entry());
            if change.edits.iter().any(touches) {
                change.durable = change.durable.min(end);
                covered.extend(change.edits.iter().map(Edit::entry));
            }
        }
    }

    /// If a file's creation is not durable by `end`, commits all changes up to `end`, as a journal
    /// does.
    pub fn commit_creation(&mut self, file: InodeNumber, end: u64) {
        let creates =
            |change: &Change| matches!(&*change.edits, [edit] if edit.after == Some(file));
        if self.changes.iter().any(|change| change.durable > end && creates(change)) {
            self.commit(end);
        }
    }

    /// Makes all changes that are complete by `end` durable at that time.
    pub fn commit(&mut self, end: u64) {
        let earlier = self.changes.iter_mut().take_while(|change| change.end <= end);
        for change in earlier {
            change.durable = change.durable.min(end);
        }
    }

    /// Makes all changes durable at `end`. Unlike `commit`, it also covers those that end later.
    pub fn sync_all(&mut self, end: u64) {
        for change in &mut self.changes {
            change.durable = change.durable.min(end);
        }
    }

    /// Drops changes that are durable by `now`; returns whether there were any.
    pub fn prune(&mut self, now: u64) -> bool {
        let before = self.changes.len();
        self.changes.retain(|change| change.durable > now);
        self.changes.len() < before
    }

    /// Undoes the operations that had not completed by `at`, and cancels the syncs that had not.
    pub fn roll_back(&mut self, at: u64) {
        while let Some(change) = self.changes.pop_if(|change| change.end > at) {
            self.undo(&change);
        }
        for change in &mut self.changes {
            if change.durable > at {
                change.durable = NEVER;
            }
        }
    }

    fn undo(&mut self, change: &Change) {
        for edit in change.edits.iter().rev() {
            put(&mut self.dirs, edit, edit.before);
        }
    }

    pub fn shift(&mut self, shift: Shift) {
        for change in &mut self.changes {
            shift.apply(&mut change.end);
            shift.apply(&mut change.durable);
        }
    }

    /// The end times of the changes that a power loss may undo.
    pub fn volatile_ends(&self) -> impl Iterator<Item = u64> {
        let volatile = self.changes.iter().filter(|change| change.durable == NEVER);
        volatile.map(|change| change.end)
    }

    /// Simulates a power loss. The names must have been rolled back to the time of that loss. With
    /// a journal, no removal overtakes another.
    pub fn lose_power(&mut self, has_journal: bool, survival: Survival, rng: &mut Stream) {
        let mut changes = std::mem::take(&mut self.changes);
        changes.retain(|change| change.durable == NEVER);
        for change in changes.iter().rev() {
            self.undo(change);
        }
        // Redo the changes that survive. Once a change is lost, so are all later ones to its names.
        let mut lost: BTreeSet<Entry<'_>> = BTreeSet::new();
        let mut has_lost_removal = false;
        for change in &changes {
            let is_ordered = has_journal && change.edits.iter().all(|edit| edit.after.is_none());
            let names = || change.edits.iter().map(Edit::entry);
            let can_survive =
                names().all(|name| !lost.contains(&name)) && !(is_ordered && has_lost_removal);
            // The draw is made in any case, so that the stream does not depend on earlier losses.
            let is_written = survival.persistence(change.end, rng).survivors(1, rng)[0];
            if is_written && can_survive {
                for edit in &change.edits {
                    put(&mut self.dirs, edit, edit.after);
                }
            } else {
                lost.extend(names());
                has_lost_removal |= is_ordered;
            }
        }
    }

    /// Every node that is reachable by name, now or after a rollback.
    pub fn reachable(&self) -> BTreeSet<InodeNumber> {
        let mut reachable = BTreeSet::new();
        let mut queue = vec![ROOT];
        let edits = self.changes.iter().flat_map(|change| &change.edits);
        queue.extend(edits.flat_map(|edit| [Some(edit.dir), edit.before, edit.after]).flatten());
        while let Some(node) = queue.pop() {
            if reachable.insert(node) {
                queue.extend(self.entries(node).map(|(_, node)| node));
            }
        }
        reachable
    }

    /// Drops unreachable directories.
    pub fn retain(&mut self, reachable: &BTreeSet<InodeNumber>) {
        self.dirs.retain(|node, _| reachable.contains(node));
    }
}

/// Points the name of an edit at `target`, or removes the name if `target` is `None`. Does nothing
/// if the edit's `dir` is not a directory. `reachable` keeps the directory of every recorded edit.
fn put(
    dirs: &mut BTreeMap<InodeNumber, BTreeMap<String, InodeNumber>>,
    edit: &Edit,
    target: Option<InodeNumber>,
) {
    let Some(dir) = dirs.get_mut(&edit.dir) else { return };
    match target {
        Some(node) => dir.insert(edit.name.clone(), node),
        None => dir.remove(&edit.name),
    };
}
