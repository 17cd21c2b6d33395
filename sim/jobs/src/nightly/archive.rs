//! The archive of nightly runs. The figures and failures of each nightly run are one JSON file in
//! `nights/`. The results of single seeds are in an embedded database, which only `detsim replay`
//! reads.
//!
//! The JSON files are replaced atomically and synced. If one of them cannot be read, the archive is
//! refused and left unchanged.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use crate::engine::files::{names_in, sync_name, target_of_partial, write_durably};
use crate::engine::paths::tidy_path;
use crate::engine::progress::Monitor;
use crate::engine::{Usage, shown};
use detsim_outcomes::formats::archive::{Owner, read_night, write_night};
use detsim_outcomes::nights::Night;
use detsim_outcomes::nights::Warning;
use detsim_outcomes::sweep::SeedResult;
use detsim_record::words::and;

use super::database::{self, Database};

const NIGHTS: &str = "nights";
const GITIGNORE: &str = ".gitignore";

/// An open, locked archive.
pub struct Archive {
    directory: PathBuf,
    database: Database,
    /// A remark for the report, if a damaged database was replaced.
    pub repair: Option<Warning>,
    _lock: File,
}

impl Archive {
    /// Opens the archive in a directory, creating or repairing it if needed. Also returns all
    /// nightly runs, oldest first.
    ///
    /// # Errors
    ///
    /// If it cannot be created or read, or waiting for its lock fails.
    pub fn open(directory: &Path, monitor: &dyn Monitor) -> Result<(Archive, Vec<Night>), Usage> {
        let fail = archive_error(directory);
        let is_new = !directory.exists();
        let lock = lock(directory, monitor).map_err(fail)?;
        if is_new {
            sync_name(directory).map_err(fail)?;
        }
        let nights = Archive::read(directory)?;
        // A database without this directory would be taken for an older format, so it comes first.
        fs::create_dir_all(directory.join(NIGHTS)).map_err(fail)?;
        sync_name(&directory.join(NIGHTS)).map_err(fail)?;
        if !directory.join(GITIGNORE).exists() {
            write_durably(&directory.join(GITIGNORE), "*\n")?;
        }
        let (database, aside) = Database::open_or_replace(directory).map_err(fail)?;
        remove_partial_files(directory).map_err(fail)?;
        let repair = aside.map(|aside| Warning::DatabaseReplaced { moved_to: shown(&aside) });
        Ok((Archive { directory: directory.to_owned(), database, repair, _lock: lock }, nights))
    }

    /// Reads all nightly runs, oldest first. It takes no lock, so many shards can read at once.
    ///
    /// # Errors
    ///
    /// If the directory is not an archive of this format, or one of its JSON files cannot be read.
    pub fn read(directory: &Path) -> Result<Vec<Night>, Usage> {
        let fail = archive_error(directory);
        require_archive(directory).map_err(fail)?;
        let mut nights = Vec::new();
        let mut unreadable = String::new();
        for number in night_numbers(directory).map_err(fail)? {
            let file = file_of(directory, number);
            match parse_night(&fs::read(&file).map_err(fail)?, number) {
                Ok(night) => nights.push(night),
                Err(why) => unreadable += &format!("  {} {why}\n", shown(&file)),
            }
        }
        if unreadable.is_empty() {
            nights.sort_by_key(Night::rank);
            return Ok(nights);
        }
        Err(Usage(format!(
            "the archive in {} cannot be read:\n{unreadable}\
             Nothing was run or changed. What you can do:\n  \
             put back an earlier copy of the directory, such as last night's cache, or\n  \
             replace each of these files with the night.json of that night's report, or\n  \
             remove them, to go on without those nights and their failures",
            shown(directory)
        )))
    }

    /// Stores a nightly run, in place of the one with its number.
    ///
    /// # Errors
    ///
    /// If its file cannot be written.
    pub fn put_night(&self, night: &Night) -> Result<(), Usage> {
        write_durably(&file_of(&self.directory, night.number), write_night(night))
    }

    /// Stores the results of single seeds for the nightly run with this number. `for_each_run` must
    /// call its argument with each. If `kept` is given, only those nightly runs keep theirs.
    ///
    /// # Errors
    ///
    /// If the database cannot be written, or `for_each_run` fails.
    pub fn put_runs(
        &self,
        night: u64,
        for_each_run: impl FnOnce(&mut dyn FnMut(SeedResult)) -> Result<(), Usage>,
        kept: Option<&[&Night]>,
    ) -> Result<(), Usage> {
        // The callback cannot fail, so the first error is kept here, and ends the writing.
        let mut written = Ok(());
        for_each_run(&mut |run| {
            if written.is_ok() {
                written = self.database.put(night, run);
            }
        })?;
        written
            .and_then(|()| kept.map_or(Ok(()), |kept| self.database.retain(kept)))
            .and_then(|()| self.database.sync())
            .map_err(archive_error(&self.directory))
    }
}

/// Finds the latest archived run of a scenario with a seed, and the nightly run that it belongs to.
///
/// # Errors
///
/// If the archive has no such run, or cannot be read.
pub fn find_run(
    directory: &Path,
    scenario: &str,
    seed: u64,
    monitor: &dyn Monitor,
) -> Result<(Night, SeedResult), Usage> {
    let nights = Archive::read(directory)?;
    if nights.is_empty() {
        return Err(Usage(format!(
            "{} holds no archived nightly run; name the `--archive` directory of `detsim nightly`",
            shown(directory)
        )));
    }
    let runs = runs_of_seed(directory, seed, monitor).map_err(archive_error(directory))?;
    let with_seed = |night: &Night| (night.first_seed..night.next_seed).contains(&seed);
    let position = |(owner, _): &(Owner, _)| nights.iter().position(|night| owner.is(night));
    let name = |(_, run): &(Owner, SeedResult)| tidy_path(&run.summary.scenario);
    let matching = runs.iter().filter(|stored| name(stored) == tidy_path(scenario));
    let why = if let Some(latest) = matching.max_by_key(|stored| position(stored)) {
        if let Some(position) = position(latest) {
            return Ok((nights[position].clone(), latest.1.clone()));
        }
        "the file of the nightly run that had it was removed from the archive".to_owned()
    } else if !runs.is_empty() {
        let names = BTreeSet::from_iter(runs.iter().map(name));
        format!("that seed ran only {}", and(Vec::from_iter(names)))
    } else if let Some(night) = nights.iter().find(|night| with_seed(night)) {
        format!("nightly run {} did not run it, or its result was not kept", night.number)
    } else {
        "no nightly run has used that seed".to_owned()
    };
    Err(Usage(format!("{} has no run of {scenario} with seed {seed}: {why}", shown(directory))))
}

/// The runs of all scenarios with a seed.
fn runs_of_seed(
    directory: &Path,
    seed: u64,
    monitor: &dyn Monitor,
) -> io::Result<Vec<(Owner, SeedResult)>> {
    let _lock = lock(directory, monitor)?;
    Database::open(directory)?.runs_of_seed(seed)
}

/// Removes the files that a killed command was writing.
fn remove_partial_files(directory: &Path) -> io::Result<()> {
    for (directory, ending) in [(directory, GITIGNORE), (&directory.join(NIGHTS), ".json")] {
        for name in names_in(directory)? {
            if target_of_partial(&name).is_some_and(|target| target.ends_with(ending)) {
                fs::remove_file(directory.join(name))?;
            }
        }
    }
    Ok(())
}

/// Creates the directory and locks it, waiting for another command if needed. If the file system
/// cannot lock a directory, the command goes on without the lock.
fn lock(directory: &Path, monitor: &dyn Monitor) -> io::Result<File> {
    fs::create_dir_all(directory)?;
    let lock = File::open(directory)?;
    if let Err(TryLockError::WouldBlock) = lock.try_lock() {
        let location = shown(directory);
        monitor.note(&format!("waiting for another command that uses the archive in {location}"));
        lock.lock()?;
    }
    Ok(lock)
}

/// Fails unless the directory is missing, is an archive of the current format, or holds only names
/// that an archive or a file system would create.
fn require_archive(directory: &Path) -> io::Result<()> {
    // A user's directory may also contain `conf` or `nights`, but hardly both.
    let is_archive = database::exists(directory) && directory.join(NIGHTS).is_dir();
    let is_harmless = |name: &str| {
        [GITIGNORE, ".gitkeep", "lost+found", NIGHTS].contains(&name)
            || target_of_partial(name) == Some(GITIGNORE)
            || name.starts_with("damaged-")
            || database::owns(name)
    };
    let names = names_in(directory)?;
    if !is_archive && !names.iter().all(|name| is_harmless(name)) {
        return Err(io::Error::other(
            "it holds other files; name an archive or an empty directory",
        ));
    }
    if names.iter().any(|name| database::owns(name)) && !directory.join(NIGHTS).exists() {
        return Err(io::Error::other(
            "it has a database but no directory `nights`. Older versions of detsim wrote that \
             format, and this version cannot read it. Nothing was changed. To begin a new \
             archive, name an empty directory with `--archive`",
        ));
    }
    Ok(())
}

/// The JSON file of the nightly run with this number.
fn file_of(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{NIGHTS}/{number:05}.json"))
}

/// The numbers of the files in `nights/` that are named as [`file_of`] names them.
fn night_numbers(directory: &Path) -> io::Result<BTreeSet<u64>> {
    let number = |name: &String| {
        let number = name.strip_suffix(".json")?.parse().ok()?;
        file_of(directory, number).ends_with(name).then_some(number)
    };
    Ok(names_in(&directory.join(NIGHTS))?.iter().filter_map(number).collect())
}

/// Parses the file of the nightly run with this number. An error is the rest of a sentence that
/// begins with the file's name.
fn parse_night(json: &[u8], number: u64) -> Result<Night, String> {
    match read_night(json) {
        Ok(night) if night.number == number => Ok(night),
        Ok(night) => {
            Err(format!("holds nightly run {}, which does not match its name", night.number))
        }
        Err(error) if error.is_eof() => Err("is truncated".to_owned()),
        Err(error) => Err(format!("is corrupt, or has another format: {error}")),
    }
}

/// Returns a function that turns an I/O error into a message that names the archive.
fn archive_error(directory: &Path) -> impl Fn(io::Error) -> Usage + Copy {
    move |error| Usage(format!("cannot use the archive in {}: {error}", shown(directory)))
}
