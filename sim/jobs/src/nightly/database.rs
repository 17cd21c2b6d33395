//! The archive's database, which has the result of each seed. It is a sled database, whose keys
//! begin with the seed. Each nightly run has keys of its own, even for a seed that another has run.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::engine::files::names_in;
use detsim_outcomes::formats::archive::{Owner, read_run, seed_prefix, write_run};
use detsim_outcomes::nights::Night;
use detsim_outcomes::sweep::SeedResult;

const SEEDS: &str = "seeds";
/// The database's cache. Runs are seldom read, and sled's default would keep a gigabyte of them.
const CACHE_BYTES: u64 = 1 << 20;
/// sled's settings, its log, and its directory of large values.
const SETTINGS: &str = "conf";
const LOG: &str = "db";
const BLOBS: &str = "blobs";

/// An open database. Whoever opens it must hold the archive's lock.
pub struct Database {
    directory: PathBuf,
    seeds: sled::Tree,
    _open: sled::Db,
}

impl Database {
    /// Opens or creates the database in an archive. Damage is `ErrorKind::InvalidData`.
    pub fn open(directory: &Path) -> io::Result<Database> {
        remove_torn_files(directory)?;
        let damaged = || io::Error::new(ErrorKind::InvalidData, "its database is damaged");
        let open = || -> io::Result<_> {
            let config = sled::Config::new().path(directory).cache_capacity(CACHE_BYTES);
            let database = config.open().map_err(|error| match error {
                sled::Error::Io(error) if error.kind() != ErrorKind::UnexpectedEof => error,
                _ => damaged(),
            })?;
            let seeds = database.open_tree(SEEDS).map_err(|_| damaged())?;
            Ok(Database { directory: directory.to_owned(), seeds, _open: database })
        };
        // sled panics on some damaged files instead of returning an error.
        std::panic::catch_unwind(open).unwrap_or_else(|_| Err(damaged()))
    }

    /// Like [`Database::open`], but a damaged database is moved to a new directory in the archive,
    /// which is returned too.
    pub fn open_or_replace(directory: &Path) -> io::Result<(Database, Option<PathBuf>)> {
        match Database::open(directory) {
            Err(error) if error.kind() == ErrorKind::InvalidData => {}
            opened => return Ok((opened?, None)),
        }
        let mut locations = (1..).map(|number| directory.join(format!("damaged-{number}")));
        let aside = locations.find(|location| !location.exists()).expect("numbers do not end");
        fs::create_dir(&aside)?;
        for name in names_in(directory)?.iter().filter(|name| owns(name)) {
            fs::rename(directory.join(name), aside.join(name))?;
        }
        Ok((Database::open(directory)?, Some(aside)))
    }

    /// Stores a run of the nightly run with this number. If that already has the run, the worse
    /// verdict stays, because a run in real time may pass when it is repeated.
    pub fn put(&self, night: u64, run: SeedResult) -> io::Result<()> {
        // These fields would fill most of the archive, and only tonight's report needs them.
        let mut kept =
            SeedResult { requests: Default::default(), obligations: Default::default(), ..run };
        if !kept.summary.has_finding_or_doubt() {
            kept.script.clear();
        }
        let (key, value) = write_run(night, &kept);
        // An entry that cannot be read is replaced.
        let before = self.seeds.get(&key)?.and_then(|value| read_run(&key, &value).ok()?);
        if before.is_none_or(|before| before.summary.verdict <= kept.summary.verdict) {
            self.seeds.insert(key, value)?;
        }
        Ok(())
    }

    /// Removes all runs but those of the nightly runs in `kept`.
    pub fn retain(&self, kept: &[&Night]) -> io::Result<()> {
        for entry in &self.seeds {
            let (key, value) = entry?;
            let owner = Owner::of(&key, &value);
            if !kept.iter().any(|night| owner.is(night)) {
                self.seeds.remove(key)?;
            }
        }
        Ok(())
    }

    /// The runs of all scenarios and nightly runs with a seed.
    pub fn runs_of_seed(&self, seed: u64) -> io::Result<Vec<(Owner, SeedResult)>> {
        let mut runs = Vec::new();
        for entry in self.seeds.scan_prefix(seed_prefix(seed)) {
            let (key, value) = entry?;
            runs.extend(read_run(&key, &value)?.map(|run| (Owner::of(&key, &value), run)));
        }
        Ok(runs)
    }

    /// Writes all changes to the disk. sled's `flush` syncs neither its settings, nor its large
    /// values, nor any directory.
    pub fn sync(&self) -> io::Result<()> {
        self.seeds.flush()?;
        let blobs = names_in(&self.directory.join(BLOBS))?;
        let blobs = blobs.iter().map(|name| Path::new(BLOBS).join(name));
        for name in blobs.chain([BLOBS, SETTINGS, LOG, "."].map(PathBuf::from)) {
            match File::open(self.directory.join(name)) {
                // sled removes obsolete values in the background.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                file => file?.sync_all()?,
            }
        }
        Ok(())
    }
}

/// Whether sled gives this name to one of its files or directories.
pub fn owns(name: &str) -> bool {
    [LOG, SETTINGS, BLOBS].contains(&name) || name.starts_with("snap.0")
}

/// Whether a directory has a database, or at least the first file of one.
pub fn exists(directory: &Path) -> bool {
    directory.join(SETTINGS).is_file()
}

/// Removes what sled was writing when it was killed, and would take for a damaged database.
fn remove_torn_files(directory: &Path) -> io::Result<()> {
    // sled writes its settings in place, before it creates its log.
    if exists(directory) && !directory.join(LOG).exists() {
        fs::remove_file(directory.join(SETTINGS))?;
    }
    // It renames a snapshot when that is complete, but reads it under either name.
    for name in names_in(directory)? {
        if owns(&name) && name.ends_with(".generating") {
            fs::remove_file(directory.join(name))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use detsim_outcomes::run_summary::RunSummary;
    use detsim_process::Scratch;
    use detsim_record::{Observed, RunRecord, Verdict};

    use super::*;

    #[test]
    fn each_night_keeps_its_own_worst_result_of_a_seed_until_it_is_pruned() {
        let scratch = Scratch::create().unwrap();
        let database = Database::open(scratch.as_ref()).unwrap();
        let [failed, passed] = [Verdict::Crash, Verdict::Passed];
        for (night, verdict) in [(2, passed), (1, failed), (1, passed), (3, passed)] {
            let record = RunRecord::new(Observed::of("a", 7), verdict);
            database.put(night, SeedResult::of(RunSummary::of(&record))).unwrap();
        }
        let stored = || {
            let runs = database.runs_of_seed(7).unwrap().into_iter();
            let night = |owner: Owner| {
                (1..).find(|&number| owner.is(&Night { number, ..Night::default() }))
            };
            Vec::from_iter(runs.map(|(owner, run)| (night(owner).unwrap(), run.summary.verdict)))
        };
        assert_eq!(stored(), [(1, failed), (2, passed), (3, passed)]);
        let [first, third] = [1, 3].map(|number| Night { number, ..Night::default() });
        database.retain(&[&first, &third]).unwrap();
        assert_eq!(stored(), [(1, failed), (3, passed)]);
    }
}
