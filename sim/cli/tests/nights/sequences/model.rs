//! What the archive must hold. The model knows which nightly run each command was meant for, what
//! the commands have printed, and which runs their logs have. It reads the archive as plain JSON.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::Workdir;

/// Whether each run has failed, by seed and scenario.
pub type Runs = BTreeMap<(u64, String), bool>;

/// All that the reports of one nightly run, or of one shard, have shown.
#[derive(Clone, Default)]
pub struct Reported {
    /// The highest number of failed runs of each failure.
    failures: BTreeMap<String, u64>,
    /// The figures of each measured test.
    measured: BTreeMap<String, Value>,
    /// The highest number of runs.
    runs: u64,
    pub was_complete: bool,
}

/// The archive as the last command has left it, and what it must have.
#[derive(Default)]
pub struct Model {
    /// The content of each archived nightly run, by its number.
    files: BTreeMap<u64, Value>,
    /// The number of each nightly run, by its index in the test.
    pub numbers: BTreeMap<usize, u64>,
    /// What has been reported of each nightly run, by its index.
    pub reported: BTreeMap<usize, Reported>,
}

impl Workdir {
    /// The runs in the log of an output directory.
    pub(in crate::nights) fn logged(&self, directory: &str) -> Runs {
        let log = std::fs::read(self.0.join(directory).join("sweep.jsonl")).unwrap_or_default();
        let run = |line: &[u8]| {
            let line: Value = serde_json::from_slice(line).ok()?;
            let run = &line["outline"];
            let key = (run["seed"].as_u64()?, run["scenario"].as_str()?.to_owned());
            Some((key, run["verdict"] != "passed"))
        };
        log.split(|byte| *byte == b'\n').filter_map(run).collect()
    }
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().unwrap().iter()
}

impl Reported {
    /// What a nightly run in a report or in the archive shows.
    pub fn of(night: &Value) -> Reported {
        let count = |value: &Value| value.as_u64().unwrap();
        Reported {
            failures: entries(&night["failures"])
                .map(|(name, failure)| (name.clone(), count(&failure["runs"])))
                .collect(),
            measured: entries(&night["measured"])
                .map(|(test, measured)| (test.clone(), measured["runs"].clone()))
                .collect(),
            runs: entries(&night["tests"]).map(|(_, runs)| count(runs)).sum(),
            was_complete: night["gaps"].as_array().unwrap().is_empty(),
        }
    }

    pub fn add(&mut self, other: Reported) {
        for (name, runs) in other.failures {
            let most = self.failures.entry(name).or_default();
            *most = runs.max(*most);
        }
        for (test, figures) in other.measured {
            assert_eq!(self.measured.entry(test).or_insert(figures.clone()), &figures);
        }
        self.runs = self.runs.max(other.runs);
        self.was_complete |= other.was_complete;
    }
}

impl Model {
    /// Notes the report of a command that has written to the archive.
    pub fn report(&mut self, index: usize, night: &Value) {
        self.assign(index, night["number"].as_u64().unwrap());
        self.reported.entry(index).or_default().add(Reported::of(night));
    }

    /// A nightly run has one number, which no other has.
    fn assign(&mut self, index: usize, number: u64) {
        assert_eq!(*self.numbers.entry(index).or_insert(number), number, "it has a new number");
        let owners = self.numbers.values().filter(|other| **other == number).count();
        assert_eq!(owners, 1, "two nightly runs have the number {number}");
    }

    /// Checks the archive after commands for the nightly runs in `writers`. `runs_max` says how
    /// many different runs each nightly run may have done.
    pub fn check(&mut self, workdir: &Workdir, writers: &[usize], runs_max: impl Fn(usize) -> u64) {
        let names = workdir.list("detsim-archive/nights");
        let files = BTreeMap::from_iter(names.iter().filter_map(|name| {
            let number: u64 = name.strip_suffix(".json")?.parse().unwrap();
            let json = workdir.read(&format!("detsim-archive/nights/{name}"));
            Some((number, serde_json::from_str::<Value>(&json).unwrap()["night"].take()))
        }));
        // A command that was killed may have made an entry without reporting it.
        for number in files.keys() {
            if !self.numbers.values().any(|known| known == number) {
                assert_eq!(writers.len(), 1, "no command was meant to add night {number}");
                self.assign(writers[0], *number);
            }
        }
        for (index, number) in &self.numbers {
            let night = files.get(number).unwrap_or_else(|| panic!("night {number} is lost"));
            if !writers.contains(index) {
                assert_eq!(self.files[number], *night, "another night has changed {number}");
            }
            let kept = Reported::of(night);
            let told = self.reported.entry(*index).or_default();
            for (name, runs) in &told.failures {
                assert!(kept.failures.get(name) >= Some(runs), "night {number} has lost {name}");
            }
            for (test, figures) in &told.measured {
                let figures = Some(figures);
                assert_eq!(kept.measured.get(test), figures, "night {number} has lost {test}");
            }
            assert!(kept.runs >= told.runs, "night {number} has lost runs");
            assert!(kept.was_complete || !told.was_complete, "night {number} was complete");
            assert!(kept.runs <= runs_max(*index), "night {number} counts a run twice");
            // What was in the archive may have been shown in the trends of another night.
            told.add(kept);
        }
        let names = workdir.list("detsim-archive");
        assert!(names.iter().all(|name| !name.starts_with("damaged")), "{names:?}");
        self.files = files;
    }

    /// Checks that a nightly run is complete, and counts each of these runs once.
    pub fn check_totals(&self, index: usize, runs: &Runs) {
        let night = &self.files[&self.numbers[&index]];
        let kept = Reported::of(night);
        let failed = runs.values().filter(|has_failed| **has_failed).count() as u64;
        let seeds = BTreeSet::from_iter(runs.keys().map(|(seed, _)| seed)).len() as u64;
        assert!(kept.was_complete, "{}", night["gaps"]);
        assert_eq!([kept.runs, kept.failures.values().sum()], [runs.len() as u64, failed]);
        assert_eq!([&night["seeds"], &night["tally"]["failed"]], [seeds, failed]);
    }

    /// The names of all failures that have been reported.
    pub fn failures(&self) -> BTreeSet<&str> {
        self.reported.values().flat_map(|night| night.failures.keys()).map(String::as_str).collect()
    }
}
