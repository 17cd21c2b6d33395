//! The archive of nightly runs, in an embedded database: each night's statistics, each run's
//! features and outcome, and a plan for each failure signature.

use std::path::Path;

use detsim_reports::nights::Night;
use detsim_reports::sweep::swarm::SeedResult;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sled::{Db, Tree};

use super::Usage;
use super::library::shown;

/// The archive. Numeric keys are big-endian, so that they iterate in numeric order.
pub struct Archive {
    store: Db,
    nights: Tree,
    seeds: Tree,
    plans: Tree,
    place: String,
}

impl Archive {
    /// Opens the archive in a folder, creating it if needed.
    pub fn open(folder: &Path) -> Result<Archive, Usage> {
        let place = shown(folder);
        let open = || -> sled::Result<Archive> {
            let store = sled::open(folder)?;
            let tree = |name| store.open_tree(name);
            let (nights, seeds, plans) = (tree("nights")?, tree("seeds")?, tree("plans")?);
            Ok(Archive { store, nights, seeds, plans, place: place.clone() })
        };
        open().map_err(|error| fail(&place, &error))
    }

    /// All nights, oldest first.
    pub fn nights(&self) -> Result<Vec<Night>, Usage> {
        let values = self.nights.iter().values();
        values.map(|value| self.read(&value.map_err(|error| self.fail(&error))?)).collect()
    }

    /// The first seed that no night has run.
    pub fn next_seed(&self) -> Result<u64, Usage> {
        let last = self.seeds.last().map_err(|error| self.fail(&error))?;
        let number = |key: &[u8]| key[..key.len().min(8)].try_into().map(u64::from_be_bytes);
        match last.map(|(key, _)| number(&key)) {
            None => Ok(1),
            Some(Ok(last)) => Ok(last + 1),
            Some(Err(error)) => Err(self.fail(&error)),
        }
    }

    /// Stores the result of a seed, or of a branch, whose key follows its seed's.
    pub fn keep_seed(&self, swept: &SeedResult) -> Result<(), Usage> {
        let (seed, branch) = swept.key();
        // These would be most of the archive, and only the night's report needs them.
        let (requests, obligations) = Default::default();
        let kept = SeedResult { requests, obligations, ..swept.clone() };
        self.put(&self.seeds, &[seed.to_be_bytes(), branch.to_be_bytes()].concat(), &kept)
    }

    /// Removes the results of earlier seeds and their branches, so that later ones reuse the space.
    pub fn forget_seeds_before(&self, first: u64) -> Result<(), Usage> {
        // The last one stays, or a night without a finished seed would reset `next_seed`.
        let end = first.min(self.next_seed()? - 1).to_be_bytes();
        let remove = |key: sled::Result<_>| self.seeds.remove::<sled::IVec>(key?).map(drop);
        self.seeds.range(..end).keys().try_for_each(remove).map_err(|error| self.fail(&error))
    }

    /// Stores a night, and flushes it and its seeds to disk.
    pub fn keep_night(&self, night: &Night) -> Result<(), Usage> {
        self.put(&self.nights, &night.number.to_be_bytes(), night)?;
        self.store.flush().map(|_| ()).map_err(|error| self.fail(&error))
    }

    /// The stored script that reproduces a failure.
    pub fn plan(&self, signature: &str) -> Result<Option<String>, Usage> {
        let plan = self.plans.get(signature).map_err(|error| self.fail(&error))?;
        Ok(plan.map(|plan| String::from_utf8_lossy(&plan).into_owned()))
    }

    /// Stores a script that reproduces a failure, replacing any earlier one.
    pub fn keep_plan(&self, signature: &str, plan: &str) -> Result<(), Usage> {
        self.plans.insert(signature, plan).map(|_| ()).map_err(|error| self.fail(&error))
    }

    fn put(&self, tree: &Tree, key: &[u8], value: &impl Serialize) -> Result<(), Usage> {
        let value = serde_json::to_vec(value).map_err(|error| self.fail(&error))?;
        tree.insert(key, value).map(|_| ()).map_err(|error| self.fail(&error))
    }

    fn read<T: DeserializeOwned>(&self, value: &[u8]) -> Result<T, Usage> {
        serde_json::from_slice(value).map_err(|error| self.fail(&error))
    }

    fn fail(&self, error: &dyn std::fmt::Display) -> Usage {
        fail(&self.place, error)
    }
}

fn fail(place: &str, error: &dyn std::fmt::Display) -> Usage {
    Usage(format!("cannot use the archive in {place}: {error}"))
}

#[cfg(test)]
mod tests {
    use detsim_reports::outline::Outline;
    use detsim_reports::record::RunRecord;

    use super::*;

    #[test]
    fn a_branch_is_stored_and_forgotten_with_its_seed_and_takes_no_seed_of_its_own() {
        let place = std::env::temp_dir().join(format!("detsim-archive-{}", std::process::id()));
        let archive = Archive::open(&place).unwrap();
        for (seed, branch) in [(6, 0), (7, 0), (7, 300), (6, 301)] {
            let outline = Outline { branch, ..Outline::of(&RunRecord::of("swarm", seed)) };
            let (features, goals, requests, obligations, repeated, script) = Default::default();
            let run =
                SeedResult { outline, features, goals, requests, obligations, repeated, script };
            archive.keep_seed(&run).unwrap();
        }
        assert_eq!((archive.seeds.len(), archive.next_seed().unwrap()), (4, 8));
        for first in [7, 8] {
            archive.forget_seeds_before(first).unwrap();
            assert_eq!((archive.seeds.len(), archive.next_seed().unwrap()), (2, 8));
        }
        drop(archive);
        std::fs::remove_dir_all(place).unwrap();
    }
}
