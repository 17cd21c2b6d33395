//! Tests of `detsim nightly`, and of sweeps over the user's own scenarios.

mod budgets;
mod deployments;
#[cfg(target_os = "linux")]
mod faults;
#[cfg(target_os = "linux")]
mod github;
#[cfg(target_os = "linux")]
mod identity;
mod performance;
mod replays;
#[cfg(target_os = "linux")]
mod sequences;

use std::fs;

use detsim_outcomes::nights::Night;
use detsim_outcomes::run_summary::RunSummary;
use detsim_outcomes::tally::{GENERATED, Tally};
use detsim_record::samples::healthy;
use detsim_reports::nights::{Format, Report};

use super::{Workdir, text};

const PASSES: &str = "cluster n1\nstart all\nput k v\nget k; expect value=v\ncheck all\n";
const FAILS: &str = "cluster n1\nstart all\nput k v\nget k; expect value=w\ncheck all\n";
const FAILURE: &str = "expect/answer in ci/bad.scenario";

/// A team's directory `ci`, with a scenario that passes and one that fails.
fn team(name: &str) -> Workdir {
    let workdir = Workdir::new(name);
    fs::create_dir(workdir.0.join("ci")).unwrap();
    workdir.write("ci/good.scenario", PASSES);
    workdir.write("ci/bad.scenario", FAILS);
    workdir
}

impl Workdir {
    pub(super) fn write(&self, file: &str, content: &str) {
        fs::write(self.0.join(file), content).unwrap();
    }

    pub(super) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.join(file)).unwrap()
    }

    /// Runs a command line, and checks its exit code and that it prints each of `parts`.
    #[track_caller]
    pub(super) fn check(&self, line: &str, code: i32, parts: &[&str]) -> String {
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
fn a_failure_is_red_until_it_is_fixed_or_muted_and_its_return_is_red_again() {
    let workdir = team("nights");
    workdir.night(7, &["Night 1: red, 1 new failure", "seeds: 1..4", FAILURE]);
    let printed = workdir.night(7, &["Night 2: red, 1 ongoing failure", "seeds: 5..8"]);
    let line = printed.lines().find(|line| line.contains("# seen in night 2")).unwrap();

    workdir.write("detsim-muted.txt", &line.replace("answer", "anwser"));
    workdir.night(7, &["detsim-muted.txt:1: ", &format!("did you mean `{FAILURE}`?")]);
    workdir.write("detsim-muted.txt", line);
    workdir.night(0, &["Night 4: green, 1 muted failure\n"]);

    // The line mutes only that expectation, and no other in the same scenario.
    workdir.write("ci/bad.scenario", &FAILS.replace("check", "get k; expect count=2\ncheck"));
    workdir.night(7, &["is muted, but `get k; expect count=2` now fails too"]);

    workdir.write("ci/bad.scenario", &FAILS.replace("check", "get k; expect value=w\ncheck"));
    workdir.night(7, &["is muted, but `get k; expect value=w # occurrence 2` now fails too"]);

    workdir.write("ci/bad.scenario", PASSES);
    workdir.night(0, &["Night 7: green, no failure", "Resolved: ", "no longer mutes anything"]);
    workdir.write("ci/bad.scenario", FAILS);
    let printed =
        workdir.night(7, &["Night 8: red, 1 recurring failure", "was resolved and has returned"]);
    let line = printed.lines().find(|line| line.contains("# seen in night 8")).unwrap();
    workdir.write("detsim-acknowledged.txt", line);
    workdir.night(0, &["Night 9: green, 1 muted failure"]);
    assert_eq!(workdir.read("detsim-archive/.gitignore"), "*\n");
}

#[test]
fn a_fix_is_resolved_in_one_night_however_few_runs_had_failed() {
    for (name, first) in [("night-few-runs", ""), ("night-one-seed", "seed 5\n")] {
        let workdir = Workdir::new(name);
        workdir.write("detsim-muted.txt", "expect/answer in it.scenario");
        for (text, code, part) in
            [(FAILS, 0, "muted"), (PASSES, 0, "Resolved"), (FAILS, 7, "no longer applies")]
        {
            workdir.write("it.scenario", &format!("{first}{text}"));
            workdir.check("nightly it.scenario --seeds 1 --shrink 0s", code, &[part]);
        }
    }
}

#[test]
fn a_failure_of_few_seeds_is_retried_until_it_is_fixed() {
    let workdir = Workdir::new("night-retries");
    let rare = |value| PASSES.replace("put k v", &format!("put k {{v|v|v|{value}}}"));
    let night = |seeds, code, parts: &[&str]| {
        workdir.check(&format!("nightly rare.scenario --shrink 0s --seeds {seeds}"), code, parts)
    };
    workdir.write("rare.scenario", &rare("w"));
    night("8", 7, &["1 new failure"]);
    let passes = |seed: &u64| {
        workdir.run(&["replay", "rare.scenario", "--seed", &seed.to_string()]).status.success()
    };
    let lucky = (100..).find(passes).unwrap();
    let lucky = format!("{lucky}..{lucky}");
    night(&lucky, 7, &["Tonight it occurred only in a retry"]);
    // After this change, another alternative is wrong, so the seed that failed passes.
    workdir.write("rare.scenario", &PASSES.replace("put k v", "put k {w|v|v|v}"));
    night(&lucky, 7, &["1 ongoing failure"]);
    workdir.write("rare.scenario", &rare("v"));
    night(&lucky, 0, &["green, no failure", "Resolved: "]);
}

#[test]
fn undecided_runs_are_a_warning_only_while_they_are_rare() {
    let workdir = Workdir::new("night-undecided");
    for (others, code, part) in [(149, 0, "had no verdict"), (1, 6, "New failure: undecided")] {
        let until = format!("option until={{{}1ms}}", "1h|".repeat(others));
        workdir.write("it.scenario", &format!("{until}\n{PASSES}"));
        workdir.check("nightly it.scenario --seeds 1..300 --shrink 0s", code, &[part]);
    }
}

#[test]
fn a_shrunk_scenario_is_retried_only_while_the_users_file_is_unchanged() {
    let workdir = Workdir::new("night-shrunk");
    let scenario = |wiped| {
        format!(
            "cluster n1 n2 n3\nstart all\nput a 1\nwait 1s\nkill all\n\
             start n1 n2 {wiped}\nget a via=n1\ncheck all\n"
        )
    };
    workdir.write("it.scenario", &scenario("wipe state=new"));
    workdir.check("nightly it.scenario --seeds 1", 1, &["New failure"]);
    assert!(workdir.read("detsim-archive/nights/00001.json").contains("other seeds fail"));
    workdir.write("it.scenario", &scenario(""));
    workdir.check("nightly it.scenario --seeds 1", 0, &["Night 2: green"]);
}

#[test]
fn an_archived_shrunk_scenario_is_retried_only_if_it_is_confirmed() {
    // Every server loses this write, so no fix could turn the nightly run green.
    let small = "# Needs 1 member.\nseed 1\ncluster n1\nstart n1\nput a 1\nkill n1\n\
                 start n1 wipe\nget a\ncheck all\n";
    for (is_confirmed, code) in [(false, 0), (true, 1)] {
        let workdir = Workdir::new(&format!("night-unconfirmed-{code}"));
        let line = "nightly --seeds 1 --faults 1s --shrink 5s";
        workdir.check(line, 0, &[]);
        let file = "detsim-archive/nights/00001.json";
        let mut stored: serde_json::Value = workdir.read(file).parse().unwrap();
        stored["night"]["failures"]["linearizability/lost-write"] = serde_json::json!({
            "test": GENERATED, "verdict": "safety", "runs": 1, "seed": 1, "explanation": "",
            "needs": "", "command": "detsim", "plan": small, "failing_seeds": 8,
            "is_confirmed": is_confirmed,
        });
        workdir.write(file, &stored.to_string());
        workdir.check(line, code, &["linearizability/lost-write"]);
    }
}

#[test]
fn a_green_night_prints_its_result_and_leaves_the_rest_to_its_report() {
    let workdir = Workdir::new("night-green");
    // The second nightly run reaches other coverage goals than the first.
    for night in ["1", "2"] {
        let output = workdir.run(&["nightly", "--seeds", "1", "--faults", "1s", "--out", night]);
        let printed = text(&output.stdout);
        let is_fixed = |line: &&str| !line.is_empty() && !line.contains("What was left out");
        let lines = Vec::from_iter(printed.lines().filter(is_fixed));
        let mut parts =
            vec![": green", "What was tested", "runs: 1", "1 passed", "server: ", "index"];
        if night == "2" {
            parts.splice(1..1, ["trend", "verdict", "failures"]);
        }
        assert_eq!(lines.len(), parts.len(), "{printed}");
        assert!(lines.iter().zip(parts).all(|(line, part)| line.contains(part)), "{printed}");
        let html_report = workdir.read(&format!("{night}/index.html"));
        assert_eq!(html_report.contains("did not test itself"), !detsim::HAS_PLANTED_DEFECTS);
    }
}

#[test]
fn a_night_prints_the_remarks_of_its_readers_scenarios_and_counts_the_others() {
    let runs = [(GENERATED, "by chance"), ("own", "by mistake")].map(|(name, remark)| RunSummary {
        scenario: name.to_owned(),
        remarks: vec![detsim_record::Remark::Text(remark.to_owned())],
        ..RunSummary::of(&healthy())
    });
    let limits = vec!["not drawn".to_owned()];
    let nights = &[Night { number: 1, tally: Tally::of(&runs), limits, ..Night::default() }];
    let night = Report { nights, shard: None, file: "", warnings: Vec::new(), code: None };
    let printed = night.text(Format::Plain);
    assert!(printed.contains("by mistake") && !printed.contains("by chance"), "{printed}");
    assert!(printed.contains("2 notes under \"What was left out\""), "{printed}");
    for report in [night.text(Format::Markdown), night.html("")] {
        let (_, notes) = report.rsplit_once("What was left out").unwrap();
        assert!(notes.contains("by chance") && notes.contains("not drawn"), "{notes}");
    }
}

#[test]
fn shards_are_merged_into_one_night() {
    let workdir = team("night-shards");
    workdir.write("ci/fixed.scenario", &format!("seed 900\n{PASSES}"));
    for (shard, out) in [("1/2", "one"), ("2/2", "two")] {
        let line = format!("nightly ci --seeds 4 --shrink 0s --shard {shard} --out {out}");
        workdir.check(&line, 7, &[&format!("Night 1, shard {shard}: red")]);
    }
    assert!(!workdir.0.join("detsim-archive").exists());
    workdir.write("detsim-muted.txt", FAILURE);
    workdir.check("merge one", 5, &["Night 1: red, shard 2/2 is missing"]);
    workdir.check("merge one two --out all", 0, &["Night 1: green", "runs: 9, seeds: 1..4"]);
    assert!(workdir.0.join("all/bad-1.html").is_file());
    workdir.night(0, &["Night 2: green", "seeds: 5..8"]);
    workdir.check("merge one two", 0, &["Night 1: green", "runs: 9, seeds: 1..4"]);
    workdir.check("merge two", 0, &["Night 1: green", "runs: 9, seeds: 1..4"]);
    workdir.night(0, &["Night 3: green", "seeds: 9..12"]);
}

#[test]
fn a_damaged_database_is_replaced_and_a_damaged_night_is_left_alone() {
    let workdir = team("night-damage");
    let truncate = |file: &str| {
        let file =
            fs::File::options().write(true).open(workdir.0.join("detsim-archive").join(file));
        file.unwrap().set_len(100).unwrap();
    };
    workdir.night(7, &[]);
    truncate("db");
    workdir.night(7, &["Night 2: ", "first seen in nightly run 1"]);
    workdir.write("detsim-archive/conf", "segment_size: damaged");
    workdir.night(7, &["Night 3: ", "the archive's database", "first seen in nightly run 1"]);
    truncate("db");
    truncate("nights/00002.json");
    workdir.night(2, &["00002.json is truncated", "the night.json of that night's report"]);
    assert_eq!(fs::metadata(workdir.0.join("detsim-archive/db")).unwrap().len(), 100);
    workdir
        .write("detsim-archive/nights/00002.json", &workdir.read("detsim-out/sweep/2/night.json"));
    workdir.night(7, &["Night 4: ", "nights 1..4"]);
    workdir.check("nightly ci --seeds 1 --archive ci", 2, &["it holds other files"]);
}

#[test]
fn an_archive_of_the_older_format_is_refused_and_left_alone() {
    let workdir = team("night-older");
    fs::create_dir(workdir.0.join("detsim-archive")).unwrap();
    workdir.write("detsim-archive/db", "all nights");
    workdir.night(2, &["Older versions of detsim", "Nothing was changed"]);
    workdir.check("nightly ci --seeds 2 --shard 1/2", 2, &["Older versions of detsim"]);
    assert_eq!(workdir.read("detsim-archive/db"), "all nights");
    assert_eq!(fs::read_dir(workdir.0.join("detsim-archive")).unwrap().count(), 1);
}

#[test]
fn the_archived_plans_of_generated_scenarios_are_replayed() {
    let workdir = Workdir::new("night-plans");
    let failure = |plan| {
        serde_json::json!({"test": "swarm", "verdict": "unmet", "runs": 1, "explanation": "",
            "needs": "", "command": "", "plan": plan})
    };
    let night = serde_json::json!({"night": {
        "number": 1, "binary": "0", "first_seed": 1, "next_seed": 41, "seeds": 40, "cpu_ns": 1,
        "tests": {"swarm": 40}, "acknowledged": {}, "remarks": [],
        "failures": {"expect/answer": failure(FAILS), "a/outdated": failure("no statement")},
    }});
    fs::create_dir_all(workdir.0.join("detsim-archive/nights")).unwrap();
    workdir.write("detsim-archive/nights/00001.json", &night.to_string());
    let parts = ["Night 2: red", "seeds 41..41", "only in a retry", "a/outdated was not retried"];
    workdir.check("nightly --seeds 1 --faults 1s", 7, &parts);
    workdir.check("replay detsim-out/sweep/1/swarm-0.plan", 7, &[]);
}

#[test]
fn a_night_in_which_every_scenario_is_skipped_is_red_and_ends_at_once() {
    let workdir = Workdir::new("night-skipped");
    workdir.write("real.scenario", &format!("needs real-processes\n{PASSES}"));
    workdir.check(
        "nightly real.scenario --budget 1h",
        6,
        &["Night 1: red", "no scenario could run"],
    );
}

#[test]
fn a_sweep_of_scenarios_resumes_unless_they_changed() {
    let workdir = team("sweep-scenarios");
    workdir.check("sweep ci --seeds 1..2 --shrink 0s", 7, &["replay ci/bad.scenario --seed"]);
    workdir.check("sweep ci --seeds 1..3 --shrink 0s --resume", 7, &["in 3 runs"]);
    let stricter = "sweep ci --seeds 1..4 --resume --fail-on findings";
    workdir.check(stricter, 2, &["`--fail-on findings` was added or removed"]);
    workdir.write("ci/bad.scenario", PASSES);
    workdir.check("sweep ci --seeds 1..4 --resume", 2, &["ci/bad.scenario was added, removed or"]);
}
