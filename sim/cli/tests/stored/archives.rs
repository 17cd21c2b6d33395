//! Tests that a stored archive of nightly runs opens whole, and stays whole when today's detsim
//! adds to it. Its file of muted failures must keep its meaning.

use std::collections::BTreeMap;

use detsim_jobs::engine::criteria::Criteria;
use detsim_outcomes::formats::archive::{read_night, read_run};
use serde_json::{Value, json};

use super::losses::{Dropped, Losses};
use super::{Release, items, json, json_file, text};

const ARCHIVE: &str = "detsim-archive";
const MUTED: &str = "expect/answer in ci/unmet.scenario";
const UNMUTED: &str = "linearizability/lost-write in ci/safety.scenario";
const MEASURED: &str = "ci/load.scenario";

const DROPPED_FROM_RUNS: &[Dropped] = &[(
    ".outline.branch",
    "0.2.0 could branch a run. A branch stays in the archive, and no release could look one up",
)];

/// The contents of an archive, as plain JSON.
struct Contents {
    nights: Vec<Value>,
    /// The saved runs, by their keys in the database.
    runs: BTreeMap<Vec<u8>, Value>,
}

impl Contents {
    fn of(release: &Release) -> Contents {
        let files = release.files(&format!("{ARCHIVE}/nights"), "json");
        // A copy is opened, so that only detsim ever changes the archive.
        let copy = release.path("copy");
        let mut tar = tar::Builder::new(Vec::new());
        tar.append_dir_all(".", release.path(ARCHIVE)).unwrap();
        tar::Archive::new(&*tar.into_inner().unwrap()).unpack(&copy).unwrap();
        let database = sled::Config::new().path(copy).temporary(true).open().unwrap();
        let entries = database.open_tree("seeds").unwrap().iter().map(Result::unwrap);
        Contents {
            nights: files.iter().map(|file| json_file(file)["night"].take()).collect(),
            runs: entries.map(|(key, run)| (key.to_vec(), json(&text(&run)))).collect(),
        }
    }

    fn last_night(&self) -> &Value {
        self.nights.last().unwrap()
    }

    /// What a report must say of each failure: its nights, its number of runs and its details.
    fn failures(&self) -> BTreeMap<&str, Value> {
        let mut all = BTreeMap::new();
        for night in &self.nights {
            for (name, failure) in night["failures"].as_object().unwrap() {
                let new = json!({"first_night": night["number"], "seeds": 0});
                let history = all.entry(name.as_str()).or_insert(new);
                let seeds = history["seeds"].as_u64().unwrap() + failure["runs"].as_u64().unwrap();
                history["seeds"] = seeds.into();
                history["last_night"] = night["number"].clone();
                history["failure"] = failure.clone();
            }
        }
        all
    }
}

/// Adds a nightly run with one seed, and returns its JSON.
fn add_night(release: &Release, scenarios: &str, code: i32) -> Value {
    let line = ["nightly", scenarios, "--seeds", "1", "--shrink", "0s", "--json"];
    let output = release.workdir.run(&line);
    assert_eq!(output.status.code(), Some(code), "{}: {output:?}", release.name);
    json(&text(&output.stdout))
}

fn reported<'a>(report: &'a Value, failure: &str) -> &'a Value {
    let found = items(&report["failures"]).iter().find(|it| it["signature"] == failure);
    found.unwrap_or_else(|| panic!("no {failure} in {report:#}"))
}

/// Asserts that `detsim replay` finds a saved run, and knows its night and its result.
fn assert_is_found(release: &Release, run: &Value) {
    let field = |name: &str| run["outline"][name].as_str().unwrap();
    let seed = run["outline"]["seed"].to_string();
    let output =
        release.workdir.run(&["replay", field("scenario"), "--seed", &seed, "--archive", ARCHIVE]);
    let printed = text(&output.stdout) + &text(&output.stderr);
    let result = format!("{} {}", field("verdict"), field("signature"));
    let result = result.trim_end();
    let night = &run["night"];
    let command = field("command");
    // Only the disk of the measured scenario has changed since its first runs.
    let expected = if field("world") != "loop" {
        format!("in nightly run {night}, this seed ran in the sandbox world, as `{command}`")
    } else if release.has_same_runs && field("scenario") != MEASURED {
        format!("reproduces the run that nightly run {night} recorded as {result}")
    } else if printed.contains("this run differs") {
        format!("recorded as {result} in nightly run {night} (`{command}`)")
    } else {
        format!("nightly run {night} recorded as {result}")
    };
    assert!(printed.contains(&expected), "{}: no {expected:?} in:\n{printed}", release.name);
}

#[test]
fn every_night_and_saved_run_is_loaded_whole() {
    let mut in_nights = Losses::default();
    let mut in_runs = Losses::default();
    for release in Release::all("nights") {
        let stored = Contents::of(&release);
        assert!(stored.nights.len() >= 5 && stored.runs.len() >= 20, "too little to compare");
        for night in &stored.nights {
            let loaded = read_night(json!({"night": night}).to_string().as_bytes()).unwrap();
            in_nights.compare(&release.name, night, &json!(loaded));
        }
        for run in stored.runs.values() {
            let mut loaded = json!(read_run(&[], run.to_string().as_bytes()).unwrap());
            // Only `detsim replay` shows which night it has read. The next test checks that.
            loaded["night"] = run["night"].clone();
            in_runs.compare(&release.name, run, &loaded);
        }
    }
    in_nights.assert_only(&[]);
    in_runs.assert_only(DROPPED_FROM_RUNS);
}

#[test]
fn an_archive_stays_whole_when_a_night_is_added() {
    let mut losses = Losses::default();
    for release in Release::all("added") {
        let stored = Contents::of(&release);
        // The scenarios that are left out are its only red failures.
        let report = add_night(&release, "ci/passed.scenario", 6);
        let is_gone = |it: &&Value| it["signature"].as_str().unwrap().starts_with("gone");
        let (gone, others): (Vec<_>, Vec<_>) = items(&report["failures"]).iter().partition(is_gone);
        assert!(!gone.is_empty() && others.iter().all(|it| it["fails_the_night"] == false));
        assert_eq!(report["night"]["number"], stored.nights.len() + 1);
        assert_eq!(report["night"]["first_seed"], stored.last_night()["next_seed"]);
        let mut failures = stored.failures();
        // Stored failures of that kind go on tonight, which changes their histories.
        for (name, history) in failures.extract_if(.., |name, _| name.starts_with("gone")) {
            assert_eq!(reported(&report, name)["first_night"], history["first_night"], "{name}");
        }
        assert_eq!(others.len(), failures.len());
        for (name, history) in &failures {
            losses.compare(&release.name, history, reported(&report, name));
        }

        let after = Contents::of(&release);
        assert_eq!(after.nights[..stored.nights.len()], stored.nights);
        assert_eq!(after.nights.len(), stored.nights.len() + 1);
        assert_eq!(after.runs.len(), stored.runs.len() + 1);
        for (key, run) in &stored.runs {
            assert_eq!(after.runs.get(key), Some(run));
            if run["outline"]["branch"].as_u64().unwrap_or(0) == 0 {
                assert_is_found(&release, run);
            }
        }
    }
    losses.assert_only(&[]);
}

#[test]
fn old_runs_expire_by_their_night_and_the_nights_stay() {
    for release in Release::all("expired") {
        let stored = Contents::of(&release);
        let line = "nightly ci/passed.scenario --seeds 1 --shrink 0s --keep-runs 2";
        release.workdir.check(line, 6, &["gone in ci/load.scenario"]);
        let after = Contents::of(&release);
        assert_eq!(after.nights[..stored.nights.len()], stored.nights);
        for (key, run) in &stored.runs {
            let is_recent = run["night"] == stored.last_night()["number"];
            assert_eq!(after.runs.get(key), is_recent.then_some(run), "{}", release.name);
        }
    }
}

#[test]
fn mutes_and_measurements_keep_their_meaning() {
    let mut losses = Losses::default();
    for release in Release::all("mutes") {
        let stored = Contents::of(&release);
        let report = add_night(&release, "ci", 1);
        // The stored night has the file's lines as the earlier build understood them.
        let mutes = &stored.last_night()["acknowledged"];
        assert_eq!(mutes[MUTED], "on purpose, see #7");
        losses.compare(&release.name, mutes, &report["night"]["acknowledged"]);
        // Accepted bugs show only in the night that ran etcd.
        let of_etcd = stored.nights.iter().find(|night| night["environment"].is_object()).unwrap();
        let file = &release.files(".", "txt")[0];
        let accepted = Criteria::new(&[], &[], Some(file)).unwrap().accepted_words();
        let accepted = Value::from_iter(accepted.unwrap().split(','));
        assert_eq!(accepted, of_etcd["tally"]["accepts"]);
        for (name, is_red) in [(MUTED, false), (UNMUTED, true)] {
            let failure = reported(&report, name);
            assert_eq!(failure["fails_the_night"], is_red, "{failure:#}");
            assert_eq!(failure["state"], "ongoing", "{failure:#}");
            assert_eq!(failure["first_night"], 1, "{failure:#}");
        }
        // 0.2.0 measured nothing, and another simulation version begins a new baseline.
        if release.has_same_runs {
            let baseline = json_file(&release.path("detsim-out/sweep/latest/baseline-1.json"));
            let runs = items(&baseline["subjects"][0]["runs"]).iter();
            let figures = Value::from_iter(runs.map(|run| run["figures"].clone()));
            assert_eq!(figures, stored.nights[0]["measured"][MEASURED]["runs"]);
        }
    }
    losses.assert_only(&[]);
}
