//! Tests of nightly runs that are resumed, repeated or merged after newer ones.

use super::faults::Kind;
use super::{FAILS, PASSES, Workdir, team};

fn workdir(name: &str) -> Workdir {
    team(name).with_faults()
}

/// A nightly run on one thread and without shrinking.
fn nightly(arguments: &str) -> String {
    format!("nightly --shrink 0s -j1 {arguments}")
}

impl Workdir {
    /// Ends a nightly run into the directory `out` when it has logged about this many runs.
    fn cut(&self, kind: Kind, arguments: &str, out: &str, runs: u64) -> String {
        let line = nightly(&format!("{arguments} --out {out}"));
        // Three operations create the log.
        self.suffer(&line, kind, &format!("{out}/sweep.jsonl"), 4 + runs);
        assert!(self.0.join(out).join("unfinished.json").exists());
        line
    }

    fn archived(&self, number: u64) -> String {
        self.read(&format!("detsim-archive/nights/{number:05}.json"))
    }
}

#[test]
fn each_of_two_unfinished_nights_is_resumed_with_its_own_seeds() {
    for kind in [Kind::Interrupt, Kind::Kill] {
        let workdir = workdir("night-two-unfinished");
        let one = workdir.cut(kind, "ci/good.scenario --seeds 20", "one", 3);
        let two = workdir.cut(kind, "ci --seeds 20", "two", 3);
        let second = workdir.archived(2);
        assert!(second.contains("expect/answer"));
        workdir.check(&one, 0, &["Night 1: green", "runs: 20, seeds: 1..20"]);
        assert_eq!(workdir.archived(2), second);
        workdir.check(&two, 7, &["Night 2: red, 1 new failure\n", "runs: 40, seeds: 21..40"]);
    }
}

#[test]
fn a_resumed_night_with_only_a_budget_skips_the_seeds_of_newer_nights() {
    let workdir = workdir("night-budget");
    workdir.cut(Kind::Interrupt, "ci/good.scenario --budget 1h", "one", 3);
    workdir.check(&nightly("ci/good.scenario --seeds 5 --out two"), 0, &[]);
    workdir.cut(Kind::Interrupt, "ci/good.scenario --budget 1h", "one", 10);
    let [one, two] = ["one", "two"].map(|out| workdir.logged(out));
    assert!(one.keys().all(|run| !two.contains_key(run)));
    assert!(one.keys().max() > two.keys().max());
}

#[test]
fn a_failure_that_is_found_late_is_not_resolved_by_nights_that_never_retried_it() {
    let workdir = workdir("night-late-failure");
    workdir.write("rare", &PASSES.replace("put k v", "put k {v|v|v|w}"));
    let passes =
        |seed: &u64| workdir.run(&["run", "rare", &format!("--seed={seed}")]).status.success();
    let unlucky = (1..).find(|seed| !passes(seed)).unwrap();
    let lucky = (1..).find(passes).unwrap();
    let first = workdir.cut(Kind::Kill, &format!("rare --seeds {unlucky}..{unlucky}"), "one", 0);
    assert!(!workdir.archived(1).contains("expect/answer"));
    let later = nightly(&format!("rare --seeds {lucky}..{lucky}"));
    for _ in 0..3 {
        workdir.check(&later, 0, &["green"]);
    }
    workdir.check(&first, 7, &["Night 1: red, 1 new failure\n"]);
    workdir.check(&later, 7, &["Night 5: red, 1 ongoing failure", "only in a retry"]);
}

#[test]
fn shards_that_are_merged_late_neither_resolve_a_newer_failure_nor_replace_a_newer_baseline() {
    let workdir = workdir("night-late-merge");
    let load = |sync| {
        format!(
            "cluster n1\ndisk all sync-latency={sync} usual\nstart all\nexpect all ready\n\
             workload kv rate=60/s\nrun 1s\ncheck all\n"
        )
    };
    workdir.write("ci/bad.scenario", PASSES);
    workdir.write("ci/load.scenario", &load("1ms..2ms"));
    workdir.check(&nightly("ci --seeds 4 --shard 1/1 --out old"), 0, &[]);
    workdir.write("ci/load.scenario", &load("9ms..11ms"));
    workdir.check(&nightly("ci --seeds 1"), 0, &["Night 1: green"]);
    workdir.write("ci/bad.scenario", FAILS);
    workdir.check(&nightly("ci --seeds 1"), 7, &["Night 2: red"]);
    let newer = [1, 2].map(|number| workdir.archived(number));
    workdir.check("merge old", 0, &["Night 3: green", "began before nightly run 1"]);
    assert_eq!([1, 2].map(|number| workdir.archived(number)), newer);
    workdir.check(
        &nightly("ci --seeds 1"),
        7,
        &["Night 4: red, 1 ongoing failure\n", "seeds: 5..5"],
    );
}

#[test]
fn resuming_an_old_night_without_a_mute_does_not_renew_that_mute() {
    let workdir = workdir("night-late-mute");
    workdir.night(7, &[]);
    workdir.write("detsim-muted.txt", super::FAILURE);
    workdir.night(0, &[]);
    workdir.write("ci/bad.scenario", &FAILS.replace("check", "get k; expect count=2\ncheck"));
    let old = workdir.cut(Kind::Kill, "ci --seeds 4", "old", 0);
    workdir.night(7, &["now fails too"]);
    workdir.write("none", "");
    workdir.check(&format!("{old} --muted none"), 7, &["Night 3: red"]);
    workdir.night(7, &["Night 5: red", "now fails too"]);
}

#[test]
fn a_missing_shard_completes_its_night_with_or_without_the_id() {
    for has_id in [true, false] {
        let workdir = workdir("night-missing-shard");
        let shard = |rest: &str| nightly(&format!("ci/good.scenario --seeds 6 --shard {rest}"));
        workdir.check(&shard("1/2 --out one"), 0, &[]);
        let printed = workdir.check("merge one", 5, &["Night 1: red, shard 2/2 is missing"]);
        let id = printed.split('`').find(|part| part.starts_with("--resume")).unwrap();
        let id = if has_id { format!(" {id}") } else { String::new() };
        workdir.check(&shard(&format!("2/2 --out two{id}")), 0, &[]);
        let seeds = if has_id { "runs: 6, seeds: 1..6" } else { "runs: 6, seeds: 1..11" };
        for directories in ["two one", "one two two", "two"] {
            workdir.check(&format!("merge {directories}"), 0, &["Night 1: green", seeds]);
        }
        // The directory of an earlier night does not stand in for one of tonight's shards.
        workdir.check(&shard("2/2 --out next"), 0, &["Night 2, shard 2/2"]);
        workdir.check("merge one next", 2, &["belong to different nightly runs"]);
        workdir.check("merge next --archive other", 2, &["after a nightly run 1 that the archive"]);
        workdir.check("merge next", 5, &["Night 2: red, shard 1/2 is missing"]);
    }
}

#[test]
fn a_night_that_was_killed_before_it_had_an_entry_takes_the_seeds_of_its_repetition() {
    let workdir = workdir("night-no-entry");
    let line = |out| nightly(&format!("ci/good.scenario --seeds 2 --resume=monday --out {out}"));
    assert!(workdir.suffer(&line("one"), Kind::Kill, "detsim-archive/nights/", 1));
    workdir.check(&nightly("ci/good.scenario --seeds 2"), 0, &["Night 1: "]);
    for out in ["two", "one"] {
        workdir.check(&line(out), 0, &["Night 2: green", "runs: 2, seeds: 3..4"]);
    }
}

#[test]
fn a_directory_is_not_resumed_under_another_id() {
    let workdir = workdir("night-other-id");
    let line = workdir.cut(Kind::Kill, "ci --seeds 4 --resume=monday", "out", 1);
    workdir.check(&line.replace("monday", "tuesday"), 2, &["with the ID monday, not tuesday"]);
    workdir.check(&line, 7, &["Night 1: "]);
    workdir.check(
        &nightly("ci --seeds 4 --resume=monday"),
        7,
        &["Night 1: ", "runs: 8, seeds: 1..4"],
    );
    workdir.check(&nightly("ci --seeds 4 --resume=tuesday"), 7, &["Night 2: ", "seeds: 5..8"]);
}

#[test]
fn a_share_of_undecided_runs_is_decided_again_when_the_night_is_complete() {
    let workdir = workdir("night-late-undecided");
    workdir.write("it", &format!("option until={{{}1ms}}\n{PASSES}", "1h|".repeat(149)));
    workdir.check(&nightly("it --seeds 1..300 --archive other --out all"), 0, &[]);
    let seed = workdir.logged("all").into_iter().find(|(_, has_failed)| *has_failed).unwrap().0.0;
    let line = workdir.cut(Kind::Interrupt, &format!("it --seeds {seed}..300"), "out", 2);
    assert!(workdir.read("out/night.md").contains("New failure: undecided"));
    workdir.check(&line, 0, &["Night 1: green"]);
    assert!(workdir.archived(1).contains("\"undecided in it\": {"));
}

#[test]
fn pruning_spares_the_runs_of_newer_nights() {
    let workdir = workdir("night-late-pruning");
    let replay = |seed, code, part| {
        let line = format!("replay ci/good.scenario --seed {seed} --archive detsim-archive");
        workdir.check(&line, code, &[part])
    };
    let old = workdir.cut(Kind::Kill, "ci/good.scenario --seeds 1..2 --keep-runs 1", "old", 0);
    workdir.check(&nightly("ci/good.scenario --seeds 2..3 --keep-runs 1"), 0, &[]);
    workdir.check(&old, 0, &["Night 1: "]);
    replay(1, 0, "that nightly run 1 recorded");
    replay(2, 0, "that nightly run 2 recorded");
    workdir.check(&nightly("ci/good.scenario --seeds 1 --keep-runs 2"), 0, &[]);
    replay(1, 2, "was not kept");
    replay(2, 0, "that nightly run 2 recorded");
}
