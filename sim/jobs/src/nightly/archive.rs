//! The archive of nightly runs. The figures and failures of each nightly run are one JSON file in
//! `nights/`. The results of single seeds are in an embedded database, which only `detsim replay`
//! reads.
//!
//! A damaged database is moved aside and replaced. If one of the JSON files cannot be read, the
//! archive is refused and left unchanged.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use detsim_campaign::files::write;
use detsim_campaign::paths::tidy_path;
use detsim_campaign::progress::Monitor;
use detsim_campaign::{Usage, shown};
use detsim_record::words::and;
use detsim_reports::sweep::results::SeedResult;
use detsim_results::nights::Night;
use serde::{Deserialize, Serialize};
use sled::Db;

const NIGHTS: &str = "nights";
const SEEDS: &str = "seeds";
/// The database's cache. Runs are seldom read, and sled's default would keep a gigabyte of them.
const CACHE_BYTES: u64 = 1 << 20;

/// The content of a file in `nights/`. The `night.json` in a report directory has this form too.
#[derive(Serialize, Deserialize)]
struct Stored<N> {
    night: N,
}

/// The result of one seed, as the database stores it.
#[derive(Serialize, Deserialize)]
struct StoredRun {
    /// The number of the nightly run. The seed does not imply it, because a plan runs with its own
    /// seed every time. Older archives lack this field.
    night: Option<u64>,
    #[serde(flatten)]
    run: SeedResult,
}

/// An open, locked archive. The database's keys begin with the seed in big-endian order, so that
/// they iterate in numeric order.
pub struct Archive {
    directory: PathBuf,
    database: Db,
    /// All nightly runs, oldest first.
    pub nights: Vec<Night>,
    /// A remark for the report, if a damaged database was replaced.
    pub repair: Option<String>,
    _lock: File,
}

impl Archive {
    /// Opens the archive in a directory, creating or repairing it if needed.
    ///
    /// # Errors
    ///
    /// If it cannot be created or read, or waiting for its lock fails.
    pub fn open(directory: &Path, monitor: &dyn Monitor) -> Result<Archive, Usage> {
        let fail = archive_error(directory);
        let lock = lock(directory, monitor).map_err(fail)?;
        let nights = Archive::read(directory)?;
        fs::create_dir_all(directory.join(NIGHTS)).map_err(fail)?;
        if !directory.join(".gitignore").exists() {
            write(&directory.join(".gitignore"), "*\n")?;
        }
        let mut repair = None;
        let database = match open_database(directory) {
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                let aside = move_database_aside(directory).map_err(fail)?;
                repair = Some(format!(
                    "the archive's database of single runs was damaged, and was moved to {aside}"
                ));
                open_database(directory).map_err(fail)?
            }
            opened => opened.map_err(fail)?,
        };
        Ok(Archive { directory: directory.to_owned(), database, nights, repair, _lock: lock })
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

    /// Stores a nightly run. `for_each_run` must call its argument with the result of each seed. If
    /// `oldest_kept` is given, the results of all nightly runs before that one are removed.
    ///
    /// # Errors
    ///
    /// If the archive cannot be written, or `for_each_run` fails. The nightly run's file is written
    /// first, so it may exist without the results of its seeds.
    pub fn keep(
        &self,
        night: &Night,
        for_each_run: impl FnOnce(&mut dyn FnMut(SeedResult)) -> Result<(), Usage>,
        oldest_kept: Option<&Night>,
    ) -> Result<(), Usage> {
        let json = serde_json::to_vec_pretty(&Stored { night }).expect("a night is plain data");
        write(&file_of(&self.directory, night.number), json)?;
        // The callback cannot fail, so the first error is kept here, and ends the writing.
        let mut written = Ok(());
        for_each_run(&mut |run| {
            if written.is_ok() {
                written = self.put_run(night.number, run);
            }
        })?;
        let fail = archive_error(&self.directory);
        written.map_err(fail)?;
        if let Some(oldest) = oldest_kept {
            self.remove_runs_before(oldest).map_err(fail)?;
        }
        self.database.flush().map(drop).map_err(|error| fail(error.into()))
    }

    fn put_run(&self, night: u64, run: SeedResult) -> io::Result<()> {
        let (seed, scenario) = run.summary.key();
        let key = key(seed, scenario);
        // These fields would fill most of the archive, and only tonight's report needs them.
        let mut kept =
            SeedResult { requests: Default::default(), obligations: Default::default(), ..run };
        if !kept.summary.has_failed() {
            kept.script.clear();
        }
        let value = serde_json::to_vec(&StoredRun { night: Some(night), run: kept })?;
        self.database.open_tree(SEEDS)?.insert(key, value)?;
        Ok(())
    }

    /// Removes the results of the nightly runs that precede `oldest_kept`. Only the seeds below its
    /// first one are examined. Such a seed may still belong to a later run of a plan, which stays.
    fn remove_runs_before(&self, oldest_kept: &Night) -> io::Result<()> {
        let seeds = self.database.open_tree(SEEDS)?;
        for entry in seeds.range(..oldest_kept.first_seed.to_be_bytes()) {
            let (key, value) = entry?;
            // An entry that cannot be read, or is too old to name its night, gives `None`, which is
            // less than any number. Its seed alone then decides.
            let night = serde_json::from_slice(&value).ok().and_then(|run: StoredRun| run.night);
            if night < Some(oldest_kept.number) {
                seeds.remove(key)?;
            }
        }
        Ok(())
    }
}

/// The database key of a run. The eight zero bytes keep the layout of version 0.2.0, which stored
/// the number of a seed's variation there.
fn key(seed: u64, scenario: &str) -> Vec<u8> {
    [&seed.to_be_bytes()[..], &[0; 8], scenario.as_bytes()].concat()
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
    let night_of_seed =
        nights.iter().find(|night| (night.first_seed..night.next_seed).contains(&seed));
    let name = |stored: &StoredRun| tidy_path(&stored.run.summary.scenario);
    let matching = runs.iter().filter(|stored| name(stored) == tidy_path(scenario));
    let why = if let Some(latest) = matching.max_by_key(|stored| stored.night) {
        let night = match latest.night {
            Some(number) => nights.iter().find(|night| night.number == number),
            None => night_of_seed,
        };
        if let Some(night) = night {
            return Ok((night.clone(), latest.run.clone()));
        }
        "the file of the nightly run that had it was removed from the archive".to_owned()
    } else if !runs.is_empty() {
        format!("that seed ran only {}", and(runs.iter().map(name).collect()))
    } else if let Some(night) = night_of_seed {
        format!("nightly run {} did not run it, or its result was not kept", night.number)
    } else {
        "no nightly run has used that seed".to_owned()
    };
    Err(Usage(format!("{} has no run of {scenario} with seed {seed}: {why}", shown(directory))))
}

/// The runs of all scenarios with a seed.
fn runs_of_seed(directory: &Path, seed: u64, monitor: &dyn Monitor) -> io::Result<Vec<StoredRun>> {
    let _lock = lock(directory, monitor)?;
    let seeds = open_database(directory)?.open_tree(SEEDS)?;
    let values = seeds.scan_prefix(key(seed, "")).values();
    values.map(|value| Ok(serde_json::from_slice(&value?)?)).collect()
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
    // A user's directory may also contain `db` or `nights`. Only sled's settings file identifies an
    // archive reliably.
    let is_archive = fs::read(directory.join("conf"))
        .is_ok_and(|settings| settings.starts_with(b"segment_size:"));
    let is_harmless = |name: &str| {
        [".gitignore", ".gitkeep", "lost+found", NIGHTS].contains(&name)
            || name.starts_with("damaged-")
            || is_of_database(name)
    };
    let names = names_in(directory)?;
    if !is_archive && !names.iter().all(|name| is_harmless(name)) {
        return Err(io::Error::other(
            "it holds other files; name an archive or an empty directory",
        ));
    }
    if names.iter().any(|name| is_of_database(name)) && !directory.join(NIGHTS).exists() {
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

/// The names of a directory's entries. A missing directory has none.
fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => {
            entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
        }
    }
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
    match serde_json::from_slice::<Stored<Night>>(json) {
        Ok(Stored { night }) if night.number == number => Ok(night),
        Ok(Stored { night }) => {
            Err(format!("holds nightly run {}, which does not match its name", night.number))
        }
        Err(error) if error.is_eof() => Err("is truncated".to_owned()),
        Err(error) => Err(format!("is corrupt, or has another format: {error}")),
    }
}

/// Whether sled gives this name to one of its files or directories.
fn is_of_database(name: &str) -> bool {
    ["db", "conf", "blobs"].contains(&name) || name.starts_with("snap.0")
}

/// Opens the database. Damage is `ErrorKind::InvalidData`.
fn open_database(directory: &Path) -> io::Result<Db> {
    let damaged = || io::Error::new(ErrorKind::InvalidData, "its database is damaged");
    let open = || -> io::Result<_> {
        let config = sled::Config::new().path(directory).cache_capacity(CACHE_BYTES);
        let database = config.open().map_err(|error| match error {
            sled::Error::Io(error) if error.kind() != ErrorKind::UnexpectedEof => error,
            _ => damaged(),
        })?;
        database.open_tree(SEEDS).map_err(|_| damaged())?;
        Ok(database)
    };
    // sled panics on some damaged files instead of returning an error.
    std::panic::catch_unwind(open).unwrap_or_else(|_| Err(damaged()))
}

/// Moves the database's files to a new directory in the archive, and returns its path.
fn move_database_aside(directory: &Path) -> io::Result<String> {
    let mut locations = (1..).map(|number| directory.join(format!("damaged-{number}")));
    let aside = locations.find(|location| !location.exists()).expect("numbers do not end");
    fs::create_dir(&aside)?;
    for name in names_in(directory)?.iter().filter(|name| is_of_database(name)) {
        fs::rename(directory.join(name), aside.join(name))?;
    }
    Ok(shown(&aside))
}

/// Returns a function that turns an I/O error into a message that names the archive.
fn archive_error(directory: &Path) -> impl Fn(io::Error) -> Usage + Copy {
    move |error| Usage(format!("cannot use the archive in {}: {error}", shown(directory)))
}

#[cfg(test)]
mod tests {
    use detsim_record::RunRecord;
    use detsim_results::run_summary::RunSummary;

    use super::*;

    #[test]
    fn old_runs_are_forgotten_and_nights_are_not() {
        let location = std::env::temp_dir().join(format!("detsim-forget-{}", std::process::id()));
        let archive = Archive::open(&location, &detsim_campaign::progress::Silent).unwrap();
        let runs = [("a", 6), ("a", 7), ("b", 7), ("b", 6)]
            .map(|(name, seed)| SeedResult::of(RunSummary::of(&RunRecord::of(name, seed))));
        // The second night repeats an old seed, as it does for a plan.
        for (number, first_seed, runs, left) in [(1, 6, &runs[..], 4), (2, 7, &runs[..1], 3)] {
            let runs = |keep: &mut dyn FnMut(_)| {
                runs.iter().cloned().for_each(keep);
                Ok(())
            };
            let night = Night { number, first_seed, ..Night::default() };
            archive.keep(&night, runs, Some(&night)).unwrap();
            assert_eq!(archive.database.open_tree(SEEDS).unwrap().len(), left);
        }
        assert_eq!(Archive::read(&location).unwrap().len(), 2);
        drop(archive);
        fs::remove_dir_all(location).unwrap();
    }
}
