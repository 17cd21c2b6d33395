//! The stored forms of nightly runs, and of the single runs in their archive's database.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::nights::{Night, REGRESSION};
use crate::sweep::SeedResult;

/// A key has the seed, this bit plus the nightly run's number, and the scenario. Up to format 2 it
/// has 0 in the middle, and in format 1 also the small number of a variation of the seed's run.
const NIGHT_BIT: u64 = 1 << 63;

/// The file of a nightly run in the archive. The `night.json` of a report has this form too.
#[derive(Serialize, Deserialize)]
struct StoredNight<N> {
    night: N,
}

/// A value of the database.
#[derive(Serialize)]
struct StoredRun<'a> {
    /// The number of the nightly run. Format 1 lacks it.
    night: u64,
    #[serde(flatten)]
    run: &'a SeedResult,
}

/// The content of a nightly run's file.
pub fn write_night(night: &Night) -> Vec<u8> {
    serde_json::to_vec_pretty(&StoredNight { night }).expect("a night is plain data")
}

/// Reads the file of a nightly run, in any format.
pub fn read_night(json: &[u8]) -> serde_json::Result<Night> {
    let StoredNight::<Night> { mut night } = serde_json::from_slice(json)?;
    // Up to format 2, only the name marks a regression.
    for (name, failure) in night.failures.iter_mut().chain(&mut night.superseded.failures) {
        failure.is_regression |= name.starts_with(REGRESSION);
        // Up to format 2, there is only one script. If it is a shrunk one, the original is lost.
        if failure.original.is_empty() && !is_shrunk(&failure.plan) {
            failure.original.clone_from(&failure.plan);
        }
    }
    Ok(night)
}

/// Whether a script's opening comments are those that shrinking writes.
fn is_shrunk(script: &str) -> bool {
    let mut comments = script.lines().map_while(|line| line.strip_prefix("# "));
    // A plan repeats the comments of its scenario, which may be a shrunk one.
    !script.starts_with("# Plan of ")
        && comments
            .any(|comment| comment.starts_with("Needs ") || comment.starts_with("Shrunk to "))
}

/// The beginning of the keys of all runs with this seed.
pub fn seed_prefix(seed: u64) -> [u8; 8] {
    seed.to_be_bytes()
}

/// The key and the value of a run in the nightly run with this number.
pub fn write_run(night: u64, run: &SeedResult) -> (Vec<u8>, Vec<u8>) {
    let (seed, scenario) = run.summary.key();
    let key = [&seed_prefix(seed), &(NIGHT_BIT | night).to_be_bytes(), scenario.as_bytes()];
    (key.concat(), serde_json::to_vec(&StoredRun { night, run }).expect("a run is plain data"))
}

/// Reads a run, in any format. `None` if the entry is not the run that its seed gives.
pub fn read_run(key: &[u8], value: &[u8]) -> serde_json::Result<Option<SeedResult>> {
    let [_, middle] = numbers_of(key);
    if (1..NIGHT_BIT).contains(&middle) {
        return Ok(None);
    }
    serde_json::from_slice(value)
}

/// What tells to which nightly run an entry of the database belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    number: Option<u64>,
    seed: u64,
}

impl Owner {
    /// The owner of an entry. If the entry is damaged, or too old to name its nightly run, its seed
    /// decides.
    pub fn of(key: &[u8], value: &[u8]) -> Owner {
        let [seed, middle] = numbers_of(key);
        let in_value = || serde_json::from_slice::<Value>(value).ok()?["night"].as_u64();
        Owner { number: middle.checked_sub(NIGHT_BIT).or_else(in_value), seed }
    }

    /// Whether the entry belongs to this nightly run.
    pub fn is(&self, night: &Night) -> bool {
        match self.number {
            Some(number) => number == night.number,
            None => (night.first_seed..night.next_seed).contains(&self.seed),
        }
    }
}

/// The two numbers with which a key begins.
fn numbers_of(key: &[u8]) -> [u64; 2] {
    let (numbers, _) = key.as_chunks();
    [0, 1].map(|index| numbers.get(index).copied().map_or(0, u64::from_be_bytes))
}

#[cfg(test)]
mod tests {
    use detsim_record::Verdict;

    use super::*;
    use crate::nights::Failure;
    use crate::run_summary::RunSummary;

    #[test]
    fn the_number_of_an_old_variation_is_not_taken_for_that_of_a_night() {
        let run = SeedResult::of(RunSummary::of_job("a", Verdict::Passed, String::new()));
        let (_, value) = write_run(3, &run);
        let [third, fourth] = [3, 4].map(|number| Night { number, ..Night::default() });
        for variation in [0_u64, 3, 4] {
            let key = [seed_prefix(7), variation.to_be_bytes()].concat();
            assert_eq!(read_run(&key, &value).unwrap().is_some(), variation == 0);
            let owner = Owner::of(&key, &value);
            assert!(owner.is(&third) && !owner.is(&fourth));
        }
    }

    #[test]
    fn an_old_shrunk_scenario_is_kept_but_is_not_taken_for_the_plan() {
        let small = "# a/b, from swarm.\n# It failed.\n# Needs 1 member.\ncluster n1\n";
        let plan = "# Plan of swarm with seed 1.\ncluster n1\n";
        let stored =
            |text: &str| (text.to_owned(), Failure { plan: text.to_owned(), ..Failure::default() });
        let failures = [small, plan].map(stored).into();
        let night = read_night(&write_night(&Night { failures, ..Night::default() })).unwrap();
        let read = |text: &str| {
            let failure = &night.failures[text];
            (failure.original.as_str(), failure.small(), failure.is_confirmed)
        };
        assert_eq!([small, plan].map(read), [("", Some(small), false), (plan, None, false)]);
    }

    #[test]
    fn an_old_regression_is_recognized() {
        let names = [format!("{REGRESSION} in a"), "expect/latency in a".to_owned()];
        let failures = names.clone().map(|name| (name, Failure::default())).into();
        let night = read_night(&write_night(&Night { failures, ..Night::default() })).unwrap();
        assert_eq!(names.map(|name| night.failures[&name].is_regression), [true, false]);
    }
}
