//! The archive of nightly runs. Each night is a JSON file in `nights/`, and is also in an embedded
//! database, with its single runs. Either copy repairs the other. Nothing damaged is deleted: it is
//! moved aside, or the archive is refused as it is.
//!
//! The oldest archives have only the database, with plans in a tree of their own.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use detsim_record::words::counted;
use detsim_reports::nights::Night;
use detsim_reports::sweep::results::SeedResult;
use serde::{Deserialize, Serialize};
use sled::Db;

use crate::Usage;
use crate::folder::{copy_tree, write};
use crate::library::shown;

const NIGHTS: &str = "nights";
const SEEDS: &str = "seeds";
/// The database's cache. Runs are only written, and sled's default would keep a gigabyte of them.
const CACHE_BYTES: u64 = 1 << 20;

/// A night's file. The `night.json` of its report has this form too.
#[derive(Serialize, Deserialize)]
struct Stored<N> {
    night: N,
}

/// The nights' files by number, each with its content or with what is wrong.
type Files = BTreeMap<u64, Result<Night, String>>;

/// The archive, locked. Numeric keys are big-endian, so that they iterate in numeric order.
pub struct Archive {
    folder: PathBuf,
    database: Db,
    /// All nights, oldest first.
    pub nights: Vec<Night>,
    /// What was damaged, and what was done about it.
    pub repairs: Vec<String>,
    _lock: File,
}

impl Archive {
    /// Opens the archive in a folder, creating or repairing it if needed.
    ///
    /// # Errors
    ///
    /// If it cannot be created, read or locked.
    pub fn open(folder: &Path) -> Result<Archive, Usage> {
        let fail = |error: io::Error| fail(folder, &error);
        let lock = lock(folder).map_err(fail)?;
        let (files, mut repairs) = (files(folder).map_err(fail)?, Vec::new());
        let is_oldest = !folder.join(NIGHTS).exists() && !database_files(folder).is_empty();
        if is_oldest || files.values().any(Result::is_err) {
            require_copies(folder, &files)?;
        }
        fs::create_dir_all(folder.join(NIGHTS)).map_err(fail)?;
        if !folder.join(".gitignore").exists() {
            write(&folder.join(".gitignore"), "*\n").map_err(fail)?;
        }
        let (database, mut stored) = match open_database(folder) {
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                let aside = move_aside(folder, &database_files(folder)).map_err(fail)?;
                repairs.push(format!("the archive's database was damaged, and is now in {aside}"));
                open_database(folder).map_err(fail)?
            }
            opened => opened.map_err(fail)?,
        };
        let mut archive = Archive {
            folder: folder.to_owned(),
            database,
            nights: Vec::new(),
            repairs,
            _lock: lock,
        };
        let mut lost = Vec::new();
        for (number, file) in files {
            match file {
                Ok(night) if stored.remove(&number).is_some() => archive.nights.push(night),
                Ok(night) => lost.push(night),
                Err(_) => _ = move_aside(folder, &[file_of(folder, number)]).map_err(fail)?,
            }
        }
        archive.repair(stored.into_values().collect(), lost).map_err(fail)?;
        if is_oldest {
            // Nothing tells a database that was cut between two nights from a shorter one.
            archive.repairs = vec![format!(
                "the archive of an older build was converted, with {}; if it had more, it was \
                 truncated: put back an earlier copy",
                counted(archive.nights.len(), "nights")
            )];
        }
        Ok(archive)
    }

    /// The nights, for a shard. Many shards can read a sound archive at once.
    ///
    /// # Errors
    ///
    /// If the archive cannot be read.
    pub fn read(folder: &Path) -> Result<Vec<Night>, Usage> {
        let files = files(folder).map_err(|error| fail(folder, &error))?;
        match files.into_values().collect::<Result<Vec<Night>, String>>() {
            Ok(nights) if !nights.is_empty() || !folder.exists() => Ok(nights),
            _ => Archive::open(folder).map(|archive| archive.nights),
        }
    }

    /// Writes the second copy of the nights that have only one.
    fn repair(&mut self, in_database: Vec<Night>, in_files: Vec<Night>) -> io::Result<()> {
        if let (Some(first), Some(last)) = (in_files.first(), in_files.last()) {
            self.repairs.push(format!(
                "the archive's database lacked nights {}..{}: their figures and failures were \
                 restored from their files, their single runs were not",
                first.number, last.number
            ));
        }
        for night in &in_database {
            let file = shown(&file_of(&self.folder, night.number));
            self.repairs.push(format!("{file} was damaged or missing, and was restored"));
        }
        for night in in_database.into_iter().chain(in_files) {
            self.put(&night)?;
            self.nights.push(night);
        }
        self.nights.sort_by_key(|night| night.number);
        Ok(())
    }

    /// Stores a night, and the runs that `runs` hands to its argument. Removes the runs of seeds
    /// before `oldest_seed`.
    ///
    /// # Errors
    ///
    /// If the archive cannot be written, or `runs` fails.
    pub fn keep(
        &self,
        night: &Night,
        runs: impl FnOnce(&mut dyn FnMut(SeedResult)) -> Result<(), Usage>,
        oldest_seed: u64,
    ) -> Result<(), Usage> {
        let mut written = self.put(night);
        runs(&mut |run| {
            if written.is_ok() {
                written = self.put_run(run);
            }
        })?;
        let kept = written.and_then(|()| self.remove_runs(oldest_seed));
        kept.map_err(|error| fail(&self.folder, &error))
    }

    fn put_run(&self, run: SeedResult) -> io::Result<()> {
        let (seed, branch, scenario) = run.summary.key();
        let key = [&seed.to_be_bytes()[..], &branch.to_be_bytes(), scenario.as_bytes()].concat();
        // These would be most of the archive, and only the night's report needs them.
        let (requests, obligations) = Default::default();
        let mut kept = SeedResult { requests, obligations, ..run };
        if !kept.summary.has_failed() {
            kept.script.clear();
            kept.features.retain(|_| branch == 0);
        }
        self.database.open_tree(SEEDS)?.insert(key, serde_json::to_vec(&kept)?)?;
        Ok(())
    }

    fn remove_runs(&self, before_seed: u64) -> io::Result<()> {
        let seeds = self.database.open_tree(SEEDS)?;
        for key in seeds.range(..before_seed.to_be_bytes()).keys() {
            seeds.remove(key?)?;
        }
        Ok(self.database.flush().map(drop)?)
    }

    fn put(&self, night: &Night) -> io::Result<()> {
        write(&file_of(&self.folder, night.number), serde_json::to_vec_pretty(&Stored { night })?)?;
        let nights = self.database.open_tree(NIGHTS)?;
        nights.insert(night.number.to_be_bytes(), serde_json::to_vec(night)?)?;
        Ok(self.database.flush().map(drop)?)
    }
}

/// Creates the folder and locks it, waiting for another command if needed.
fn lock(folder: &Path) -> io::Result<File> {
    fs::create_dir_all(folder)?;
    let lock = File::open(folder)?;
    if let Err(TryLockError::WouldBlock) = lock.try_lock() {
        eprintln!("waiting for another command that uses the archive in {}", shown(folder));
        lock.lock()?;
    }
    // A name such as `db` or `nights` does not make a folder ours, so the database's settings must.
    let is_archive = fs::read(folder.join("conf")).is_ok_and(|it| it.starts_with(b"segment_size:"));
    let is_harmless = |name: &str| {
        [".gitignore", ".gitkeep", "lost+found", NIGHTS].contains(&name)
            || name.starts_with("damaged-")
            || is_of_database(name)
    };
    let mut names = fs::read_dir(folder)?.flatten().map(|entry| entry.file_name());
    if !is_archive && !names.all(|name| is_harmless(&name.to_string_lossy())) {
        return Err(io::Error::other("it holds other files; name an archive or an empty folder"));
    }
    Ok(lock)
}

fn file_of(folder: &Path, number: u64) -> PathBuf {
    folder.join(format!("{NIGHTS}/{number:05}.json"))
}

fn files(folder: &Path) -> io::Result<Files> {
    let mut files = Files::new();
    for entry in fs::read_dir(folder.join(NIGHTS)).into_iter().flatten() {
        let path = entry?.path();
        let number = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
        let Some(number) = number.filter(|number| file_of(folder, *number) == path) else {
            continue;
        };
        let night = match serde_json::from_slice::<Stored<Night>>(&fs::read(&path)?) {
            Ok(Stored { night }) if night.number == number => Ok(night),
            Ok(Stored { night }) => Err(format!("holds night {}", night.number)),
            Err(error) if error.is_eof() => Err("is truncated".to_owned()),
            Err(error) => Err(format!("is corrupt at line {}", error.line())),
        };
        files.insert(number, night);
    }
    Ok(files)
}

fn is_of_database(name: &str) -> bool {
    ["db", "conf", "blobs"].contains(&name) || name.starts_with("snap.0")
}

fn database_files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries
        .filter(|it| is_of_database(&it.file_name().to_string_lossy()))
        .map(|it| it.path())
        .collect()
}

/// Opens the database and reads its nights. Damage is `ErrorKind::InvalidData`.
fn open_database(folder: &Path) -> io::Result<(Db, BTreeMap<u64, Night>)> {
    let open = || -> io::Result<_> {
        let config = sled::Config::new().path(folder).cache_capacity(CACHE_BYTES);
        let database = config.open().map_err(|error| match error {
            sled::Error::Io(error) if error.kind() != ErrorKind::UnexpectedEof => error,
            _ => ErrorKind::InvalidData.into(),
        })?;
        let nights = stored_nights(&database).map_err(|_| ErrorKind::InvalidData)?;
        Ok((database, nights))
    };
    // The library asserts what it reads.
    std::panic::catch_unwind(open).unwrap_or_else(|_| Err(ErrorKind::InvalidData.into()))
}

/// The database's nights. Those of the oldest archives get their plans and their next seed.
fn stored_nights(database: &Db) -> io::Result<BTreeMap<u64, Night>> {
    let (plans, mut nights) = (database.open_tree("plans")?, BTreeMap::new());
    for value in database.open_tree(NIGHTS)?.iter().values() {
        let mut night: Night = serde_json::from_slice(&value?)?;
        if night.acknowledged.is_none() {
            night.next_seed = night.first_seed + night.seeds;
            for (signature, failure) in &mut night.failures {
                let plan = plans.get(signature)?.unwrap_or_default();
                failure.plan = String::from_utf8_lossy(&plan).into_owned();
            }
        }
        nights.insert(night.number, night);
    }
    Ok(nights)
}

/// Fails unless the database has the nights that no sound file has. Opening a damaged database
/// discards parts of it, so this opens a copy.
fn require_copies(folder: &Path, files: &Files) -> Result<(), Usage> {
    let copy = detsim_process::Scratch::create().map_err(|error| fail(folder, &error))?;
    let copy = copy.as_ref();
    let stored = copy_tree(folder, copy, &[NIGHTS]).and_then(|()| open_database(copy));
    let stored = stored.map(|(_, nights)| nights);
    let stored = match stored {
        Err(error) if error.kind() != ErrorKind::InvalidData => return Err(fail(folder, &error)),
        stored => stored.unwrap_or_default(),
    };
    let lost = files.iter().filter(|(number, _)| !stored.contains_key(number));
    let lost = lost.filter_map(|(number, file)| {
        Some(format!("  {} {}\n", shown(&file_of(folder, *number)), file.as_ref().err()?))
    });
    let (lost, location): (String, _) = (lost.collect(), shown(folder));
    let (what, way_out) = if !lost.is_empty() {
        let way_out = "replace each of these files with the night.json of that night's report, or\n  \
                       remove them, to go on without those nights and their failures";
        (format!("{lost}  and its database has no copy"), way_out)
    } else if files.is_empty() && stored.is_empty() {
        let way_out = "move the folder away, to begin again with night 1: failures that recur are \
                       then new";
        ("  no night can be read from its database".to_owned(), way_out)
    } else {
        return Ok(());
    };
    Err(Usage(format!(
        "the archive in {location} is damaged:\n{what}\nNothing was run or changed. \
         What you can do:\n  \
         put back an earlier copy of the folder, such as last night's cache, or\n  {way_out}"
    )))
}

/// Moves files to a new folder in the archive, and returns its path.
fn move_aside(folder: &Path, files: &[PathBuf]) -> io::Result<String> {
    let mut locations = (1..).map(|number| folder.join(format!("damaged-{number}")));
    let aside = locations.find(|location| !location.exists()).expect("numbers do not end");
    fs::create_dir(&aside)?;
    for file in files {
        fs::rename(file, aside.join(file.file_name().unwrap_or_default()))?;
    }
    Ok(shown(&aside))
}

fn fail(folder: &Path, error: &io::Error) -> Usage {
    Usage(format!("cannot use the archive in {}: {error}", shown(folder)))
}

#[cfg(test)]
mod tests {
    use detsim_record::RunRecord;
    use detsim_reports::run_summary::RunSummary;

    use super::*;

    #[test]
    fn old_runs_are_forgotten_with_their_branches_and_nights_are_not() {
        let location = std::env::temp_dir().join(format!("detsim-forget-{}", std::process::id()));
        let archive = Archive::open(&location).unwrap();
        let runs =
            [("a", 6, 0), ("a", 7, 0), ("b", 7, 0), ("a", 6, 301)].map(|(name, seed, branch)| {
                SeedResult::of(RunSummary { branch, ..RunSummary::of(&RunRecord::of(name, seed)) })
            });
        for (number, oldest_seed, left) in [(1, 0, 4), (2, 7, 2)] {
            let runs = |keep: &mut dyn FnMut(_)| {
                runs.iter().cloned().for_each(keep);
                Ok(())
            };
            archive.keep(&Night { number, ..Night::default() }, runs, oldest_seed).unwrap();
            assert_eq!(archive.database.open_tree(SEEDS).unwrap().len(), left);
        }
        assert_eq!(Archive::read(&location).unwrap().len(), 2);
        drop(archive);
        fs::remove_dir_all(location).unwrap();
    }
}
