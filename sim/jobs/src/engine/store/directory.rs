//! Output directories. Each invocation gets its own: the next numbered directory for its
//! subcommand, with a `latest` symlink, or an empty directory that the user names. Output is
//! therefore never overwritten or mixed.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock};

use detsim_outcomes::command::Command;
use detsim_record::RunRecord;

use super::evidence;
use super::files::{names_in, target_of_partial, write};
use super::runs::SavedRuns;
use crate::engine::paths::{DEFAULT_OUTPUT, UNFINISHED, shown};
use crate::engine::workers::lock;
use crate::engine::{About, Context, Usage};

/// The link to the newest of a command's directories.
const LATEST: &str = "latest";

/// How the directory was obtained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// Created with the next number.
    Numbered,
    /// Created with the user's name for it.
    Named,
    /// It already existed.
    Found,
}

/// An open output directory. If newly created and still empty, it is removed on drop.
#[derive(Debug)]
pub struct Store {
    directory: PathBuf,
    /// The open directory, on which this process holds an exclusive lock.
    _lock: File,
    origin: Origin,
    /// The run names already assigned.
    names: Mutex<BTreeSet<String>>,
    pub(super) saved: Mutex<SavedRuns>,
    write_error: OnceLock<String>,
}

impl Store {
    /// Creates the command's next numbered directory, or opens the named one, which must be empty.
    ///
    /// # Errors
    ///
    /// If the directory cannot be created, is not empty, or is locked by another command.
    pub fn open(named: Option<&Path>, command: &str) -> Result<Store, Usage> {
        let Some(directory) = named else {
            let parent = default_parent(command);
            let directory = create_numbered(&parent).map_err(|error| unwritable(&parent, error))?;
            return Store::locked(directory, Origin::Numbered);
        };
        let origin = if directory.exists() { Origin::Found } else { Origin::Named };
        let fail = |error| unwritable(directory, error);
        fs::create_dir_all(directory).map_err(fail)?;
        // The lock comes first, so that no other command fills the directory after the check.
        let output = Store::locked(directory.to_owned(), origin)?;
        // A command that was killed while it wrote its first file has left nothing to protect.
        let is_partial = |name: &String| target_of_partial(name) == Some(UNFINISHED);
        let names = names_in(directory).map_err(fail)?;
        if names.iter().any(|name| name == UNFINISHED) {
            return Err(Usage(format!(
                "--out: {} has the results of an unfinished command. To resume it, repeat it with \
                 the same options and the same version of detsim. Otherwise name another directory",
                shown(directory)
            )));
        }
        if !names.iter().all(is_partial) {
            return Err(Usage(format!(
                "--out: {} already contains files: remove them, or name another directory",
                shown(directory)
            )));
        }
        Ok(output)
    }

    /// Reopens the named directory, or the command's newest.
    ///
    /// # Errors
    ///
    /// If there is no such directory, or another command has locked it.
    pub fn resume(named: Option<&Path>, command: &str) -> Result<Store, Usage> {
        let parent = default_parent(command);
        let latest = || Some(parent.join(newest_number(&parent)?.to_string()));
        match named.map(Path::to_owned).or_else(latest) {
            Some(directory) => Store::locked(directory, Origin::Found),
            None => Err(Usage(format!(
                "--resume: nothing to resume in {}; use `--out` to name the directory of the \
                 sweep",
                shown(&parent)
            ))),
        }
    }

    /// Locks the directory; fails if another command holds it.
    fn locked(directory: PathBuf, origin: Origin) -> Result<Store, Usage> {
        let lock = File::open(&directory).in_file(&directory)?;
        // Any other error means that the file system has no locks, so the command goes on without
        // one.
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            return Err(Usage(format!(
                "{} is being written by another command",
                shown(&directory)
            )));
        }
        Ok(Store {
            directory,
            _lock: lock,
            origin,
            names: Mutex::default(),
            saved: Mutex::default(),
            write_error: OnceLock::new(),
        })
    }

    /// Returns the value of `written`, or `None` if it is an error. The first error is remembered,
    /// so that the command can go on and report it at the end.
    pub fn defer_error<T>(&self, written: Result<T, Usage>) -> Option<T> {
        match written {
            Ok(value) => Some(value),
            Err(Usage(why)) => {
                self.write_error.get_or_init(|| why);
                None
            }
        }
    }

    /// Writes a file that the command can do without. An error is [deferred](Self::defer_error).
    pub fn put_or_defer(&self, name: &str, contents: impl AsRef<[u8]>) {
        self.defer_error(self.put(name, contents));
    }

    /// The first write error that [`Store::defer_error`] has recorded.
    pub fn write_error(&self) -> Option<&str> {
        self.write_error.get().map(String::as_str)
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.directory
    }

    /// The path of a file in the directory, as messages and commands show it.
    pub fn shown_file(&self, name: &str) -> String {
        shown(&self.directory.join(name))
    }

    /// Writes a file and returns its path.
    ///
    /// # Errors
    ///
    /// If a file cannot be written.
    pub fn put(&self, name: &str, contents: impl AsRef<[u8]>) -> Result<PathBuf, Usage> {
        let path = self.directory.join(name);
        write(&path, contents)?;
        self.link_latest();
        Ok(path)
    }

    /// Writes the report of a run, with its members' files beside it, and returns its path.
    ///
    /// # Errors
    ///
    /// If a file cannot be written.
    pub fn put_run(
        &self,
        name: &str,
        record: &RunRecord,
        command: &Command,
    ) -> Result<PathBuf, Usage> {
        let path = self.directory.join(name);
        evidence::write_report(&path, record, command)?;
        self.link_latest();
        Ok(path)
    }

    /// Reads a text file in the directory.
    ///
    /// # Errors
    ///
    /// If it is missing or cannot be read.
    pub fn read(&self, name: &str) -> Result<String, Usage> {
        let path = self.directory.join(name);
        fs::read_to_string(&path).in_file(&path)
    }

    /// Points the symlink `latest` to this directory, if it is a numbered one. Errors are ignored,
    /// because the link is only a convenience, and the file system may have no symlinks.
    fn link_latest(&self) {
        let link = self.directory.with_file_name(LATEST);
        let name = self.directory.file_name().unwrap_or_default();
        // If `latest` is not a symlink, the user has created it.
        let is_users = link.exists() && !link.is_symlink();
        let is_current = fs::read_link(&link).is_ok_and(|target| target == name);
        if self.origin != Origin::Numbered || is_users || is_current {
            return;
        }
        // A rename replaces the link atomically.
        let temporary = link.with_file_name(format!(".{LATEST}-{}", std::process::id()));
        let linked = symlink(name, &temporary).and_then(|()| fs::rename(&temporary, &link));
        if linked.is_err() {
            let _ = fs::remove_file(&temporary);
        }
    }

    /// Reserves a unique base name for a run's files, in the subdirectory of its scenario's group.
    pub fn reserve_for(&self, scenario: &str, seed: u64) -> String {
        self.reserve(file_name(scenario, seed))
    }

    /// Reserves `name`, adding a numeric suffix if it is taken.
    pub fn reserve(&self, name: String) -> String {
        let mut taken = lock(&self.names);
        let numbered = (2..).map(|number| format!("{name}-{number}"));
        let mut names = std::iter::once(name.clone()).chain(numbered);
        let free = names.find(|name| !taken.contains(name)).expect("numbers do not end");
        taken.insert(free.clone());
        free
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        if self.origin != Origin::Found {
            // This succeeds only if the directory is empty.
            let _ = fs::remove_dir(&self.directory);
        }
    }
}

impl Context {
    /// Opens the directory that `--out` names, or else a new one for `job`.
    ///
    /// # Errors
    ///
    /// As [`Store::open`].
    pub fn open_directory(&self, job: &str) -> Result<Store, Usage> {
        Store::open(self.out.as_deref(), job)
    }
}

/// The error for a directory that cannot be created or listed.
fn unwritable(directory: &Path, error: io::Error) -> Usage {
    Usage(format!(
        "cannot write reports to {}: {error}; use `--out` to name another directory",
        shown(directory)
    ))
}

/// The default parent of a command's directories: below `reports/out` inside detsim's repository,
/// and otherwise below `detsim-out` in the current directory.
fn default_parent(command: &str) -> PathBuf {
    let here = std::env::current_dir().unwrap_or_default();
    let is_repository =
        |above: &&Path| above.join("scenarios").is_dir() && above.join("reports/src").is_dir();
    match here.ancestors().find(is_repository) {
        Some(root) => root.join("reports/out").join(command),
        None => here.join(DEFAULT_OUTPUT).join(command),
    }
}

/// The highest number among a command's directories.
fn newest_number(location: &Path) -> Option<u64> {
    let entries = fs::read_dir(location).ok()?.flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).max()
}

/// Creates the next numbered directory. Concurrent commands each get their own.
fn create_numbered(location: &Path) -> io::Result<PathBuf> {
    fs::create_dir_all(location)?;
    let mut number = newest_number(location).map_or(1, |newest| newest + 1);
    loop {
        let directory = location.join(number.to_string());
        match fs::create_dir(&directory) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            made => return made.map(|()| directory),
        }
    }
}

/// The base name of a run's files: `SCENARIO-SEED`.
///
/// For a scenario file, only the stem is used, because the file may be in the output directory of
/// an earlier command. The stem of such a plan or record may already end with the seed, which is
/// then not repeated. The name of a `.scenario` file always gets the seed.
fn file_name(scenario: &str, seed: u64) -> String {
    let path = Path::new(scenario);
    let is_file = path.extension().is_some() || path.is_file();
    let name = match path.file_stem() {
        Some(stem) if is_file => &*stem.to_string_lossy(),
        _ => scenario,
    };
    // The name must not lead out of the output directory.
    let parts: Vec<&str> =
        name.split('/').filter(|part| !matches!(*part, "" | "." | "..")).collect();
    let name = parts.join("/");
    let seed = format!("-{seed}");
    let has_seed =
        path.extension().is_some_and(|extension| extension != "scenario") && name.ends_with(&seed);
    if has_seed { name } else { name + &seed }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A temporary directory for one test.
    fn scratch(name: &str) -> PathBuf {
        let process = std::process::id();
        let output = std::env::temp_dir().join(format!("detsim-directory-{process}-{name}"));
        let _ = fs::remove_dir_all(&output);
        fs::create_dir_all(&output).unwrap();
        output
    }

    #[test]
    fn each_command_gets_its_own_number_and_latest_points_to_the_newest() {
        let location = scratch("numbers");
        let open = || Store::locked(create_numbered(&location).unwrap(), Origin::Numbered).unwrap();
        let one = open();
        let other = open();
        one.put("index.html", "one").unwrap();
        other.put("a/b-1.plan", "other").unwrap();
        assert_eq!(fs::read_to_string(location.join("1/index.html")).unwrap(), "one");
        assert_eq!(fs::read_to_string(location.join("latest/a/b-1.plan")).unwrap(), "other");
        let empty = open();
        assert_eq!(newest_number(&location), Some(3));
        drop(empty);
        assert_eq!(newest_number(&location), Some(2));
        fs::remove_dir_all(location).unwrap();
    }

    #[test]
    fn a_named_directory_must_be_empty_and_unlocked() {
        let location = scratch("named");
        let out = location.join("out");
        let refusal = || Store::open(Some(&out), "run").unwrap_err().0;
        let output = Store::open(Some(&out), "run").unwrap();
        assert!(refusal().ends_with("is being written by another command"));
        output.put("index.html", "").unwrap();
        drop(output);
        assert!(refusal().ends_with("remove them, or name another directory"), "{}", refusal());
        assert!(Store::resume(Some(&out), "run").is_ok());
        fs::remove_dir_all(location).unwrap();
    }
}
