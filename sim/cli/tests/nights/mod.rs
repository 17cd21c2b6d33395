//! `detsim nightly`, and sweeps of the user's scenarios.

use std::fs;

use super::{Place, text};

const PASSES: &str = "cluster n1\nstart all\nput k v\nget k; expect value=v\ncheck all\n";
const FAILS: &str = "cluster n1\nstart all\nput k v\nget k; expect value=w\ncheck all\n";
const FAILURE: &str = "expect/answer in ci/bad.scenario";

/// A team's folder `ci`, with a scenario that passes and one that fails.
fn team(name: &str) -> Place {
    let place = Place::new(name);
    fs::create_dir(place.0.join("ci")).unwrap();
    place.write("ci/good.scenario", PASSES);
    place.write("ci/bad.scenario", FAILS);
    place
}

impl Place {
    fn write(&self, file: &str, content: &str) {
        fs::write(self.0.join(file), content).unwrap();
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.join(file)).unwrap()
    }

    /// Runs a command line, and checks its exit code and that it prints each of `parts`.
    #[track_caller]
    fn check(&self, line: &str, code: i32, parts: &[&str]) -> String {
        let output = self.run(&line.split(' ').collect::<Vec<_>>());
        let printed = text(&output.stdout) + &text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{printed}");
        for part in parts {
            assert!(printed.contains(part), "no {part:?} in:\n{printed}");
        }
        printed
    }

    #[track_caller]
    fn night(&self, code: i32, parts: &[&str]) -> String {
        self.check("nightly ./ci/ --seeds 4 --shrink 0s", code, parts)
    }
}

#[test]
fn a_failure_stays_red_until_the_printed_line_is_pasted() {
    let place = team("nights");
    place.night(7, &["Night 1: red", "8 runs with seeds 1..4", &format!("New: {FAILURE}")]);
    let printed = place.night(7, &["Night 2: red", "seeds 5..8", "Nothing since night 1"]);
    let line = printed.lines().find(|line| line.contains("# first seen in night 1")).unwrap();

    place.write("detsim-acknowledged.txt", &line.replace("answer", "anwser"));
    place.night(7, &["detsim-acknowledged.txt:1: ", &format!("did you mean `{FAILURE}`?")]);
    place.write("detsim-acknowledged.txt", line);
    place.night(0, &["Night 4: green, with 1 acknowledged failure\n"]);
    let summary = place.read("detsim-out/sweep/4/night.md");
    assert!(summary.contains("bar [4, 4, 4, 4]") && summary.contains("goals reached"), "{summary}");

    // The line covers neither another scenario nor, for long, a fixed one.
    place.write("ci/bad.scenario", PASSES);
    place.write("ci/good.scenario", FAILS);
    place.night(7, &["New: expect/answer in ci/good.scenario", "is resolved; remove the line"]);
    assert_eq!(place.read("detsim-archive/.gitignore"), "*\n");
}

#[test]
fn shards_are_merged_into_one_night() {
    let place = team("night-shards");
    place.write("ci/fixed.scenario", &format!("seed 900\n{PASSES}"));
    for (shard, out) in [("1/2", "one"), ("2/2", "two")] {
        let line = format!("nightly ci --seeds 4 --shrink 0s --shard {shard} --out {out}");
        place.check(&line, 7, &[&format!("Night 1, shard {shard}: red")]);
    }
    assert!(!place.0.join("detsim-archive").exists());
    place.write("detsim-acknowledged.txt", FAILURE);
    place.check("merge one", 5, &["Night 1: red, shard 2/2 is missing"]);
    place.check("merge one two --out all", 0, &["Night 1: green", "9 runs with seeds 1..4"]);
    assert!(place.0.join("all/bad-1.html").is_file());
    place.night(0, &["Night 2: green", "seeds 5..8"]);
    place.check("merge one two", 2, &["shards of night 1, but the archive"]);
}

#[test]
fn a_damaged_archive_is_repaired_from_its_other_copy_or_left_alone() {
    let place = team("night-damage");
    let truncate = |file: &str| {
        let file = fs::File::options().write(true).open(place.0.join("detsim-archive").join(file));
        file.unwrap().set_len(100).unwrap();
    };
    place.night(7, &[]);
    truncate("nights/00001.json");
    place.night(7, &["00001.json was damaged or missing, and was restored", "since night 1"]);
    truncate("db");
    place.night(7, &["Night 3: ", "the archive's database", "ongoing since night 1"]);
    truncate("db");
    truncate("nights/00002.json");
    place.night(2, &["00002.json is truncated", "the night.json of that night's report"]);
    assert_eq!(fs::metadata(place.0.join("detsim-archive/db")).unwrap().len(), 100);
    place.write("detsim-archive/nights/00002.json", &place.read("detsim-out/sweep/2/night.json"));
    place.night(7, &["Night 4: ", "nights 1..4"]);
    place.check("nightly ci --seeds 1 --archive ci", 2, &["it holds other files"]);
}

#[test]
fn an_archive_of_the_oldest_format_is_continued_and_its_plans_are_replayed() {
    let place = Place::new("night-oldest");
    let failure = r#"{"verdict":"unmet","runs":1,"explanation":"","needs":"","command":""}"#;
    let night = format!(
        r#"{{"number":1,"binary":"0","first_seed":1,"seeds":40,"cpu_ns":1,"remarks":[],
            "failures":{{"expect/answer":{failure},"a/outdated":{failure}}}}}"#
    );
    let database = sled::open(place.0.join("written")).unwrap();
    database.open_tree("nights").unwrap().insert(1_u64.to_be_bytes(), night.as_str()).unwrap();
    for (signature, plan) in [("expect/answer", FAILS), ("a/outdated", "no statement")] {
        database.open_tree("plans").unwrap().insert(signature, plan).unwrap();
    }
    database.flush().unwrap();
    // A copy, because the children of other tests may inherit the original's lock for a moment.
    fs::create_dir(place.0.join("detsim-archive")).unwrap();
    for file in ["db", "conf"] {
        fs::copy(place.0.join("written").join(file), place.0.join("detsim-archive").join(file))
            .unwrap();
    }
    let parts =
        ["Night 2: red", "seeds 41..41", "replay of an earlier run", "cannot replay a/outdated"];
    place.check("nightly --seeds 1 --faults 1s", 7, &parts);
    place.check("replay detsim-out/sweep/1/replayed/1.plan", 7, &[]);
}

#[test]
fn a_night_in_which_every_scenario_is_skipped_is_red_and_ends_at_once() {
    let place = Place::new("night-skipped");
    place.write("real.scenario", &format!("needs real-processes\n{PASSES}"));
    place.check("nightly real.scenario --budget 1h", 5, &["red, no scenario could run"]);
}

#[test]
fn a_sweep_of_scenarios_resumes_unless_they_changed() {
    let place = team("sweep-scenarios");
    place.check("sweep ci --seeds 1..2 --shrink 0s", 7, &["replay ci/bad.scenario --seed"]);
    place.check("sweep ci --seeds 1..3 --shrink 0s --resume", 7, &["in 3 runs"]);
    place.write("ci/bad.scenario", PASSES);
    place.check("sweep ci --seeds 1..4 --resume", 2, &["ci/bad.scenario was added, removed or"]);
}
