//! Tests of wrong arguments, and of the files that options may overwrite.

use std::fs;

use super::Workdir;

const GOOD: &str = "cluster n1\nstart all\nput k v\nget k; expect value=v\ncheck all\n";

fn workdir(name: &str) -> Workdir {
    let workdir = Workdir::new(name);
    workdir.write("good.scenario", GOOD);
    workdir.write("bad.scenario", &GOOD.replace("value=v", "value=w"));
    workdir
}

#[test]
fn an_output_overwrites_neither_an_input_nor_a_file_of_another_kind() {
    let workdir = workdir("overwriting");
    workdir.check("replay bad.scenario --seed 1 --bundle it.bundle --trace it.trace", 7, &[]);
    workdir.check("replay bad.scenario --seed 1 --out it.html", 0, &[]);
    workdir.check("shrink bad.scenario --out small.scenario", 0, &[]);
    fs::create_dir(workdir.0.join("scenarios")).unwrap();
    fs::copy(workdir.0.join("small.scenario"), workdir.0.join("scenarios/kept.scenario")).unwrap();
    std::os::unix::fs::symlink("good.scenario", workdir.0.join("link.bundle")).unwrap();
    workdir.write("notes.html", "<!DOCTYPE html>\n<p>Our notes about detsim</p>");
    for (line, file) in [
        ("replay good.scenario --seed 1 --out notes.html", "notes.html"),
        ("shrink --out scenarios/kept.scenario small.scenario", "scenarios/kept.scenario"),
        ("run good.scenario --junit ./good.scenario", "good.scenario"),
        ("run --junit bad.scenario good.scenario", "bad.scenario"),
        ("--junit good.scenario", "good.scenario"),
        ("replay good.scenario --seed 1 --out good.scenario", "good.scenario"),
        ("replay good.scenario --seed 1 --trace bad.scenario", "bad.scenario"),
        ("replay bad.scenario --seed 1 --bundle link.bundle", "good.scenario"),
        ("replay it.bundle --bundle it.bundle", "it.bundle"),
        ("replay it.html --out it.html", "it.html"),
        ("replay good.scenario --seed 1 --trace it.trace --junit it.trace", "it.trace"),
        ("shrink small.scenario --out small.scenario", "small.scenario"),
        ("shrink kept --out scenarios/kept.scenario", "scenarios/kept.scenario"),
        ("shrink bad.scenario --out good.scenario", "good.scenario"),
        ("run good.scenario --junit new/../good.scenario", "good.scenario"),
        ("bench --csv good.scenario", "good.scenario"),
        ("bench process --server etcd=x --csv good.scenario", "good.scenario"),
    ] {
        let before = fs::read(workdir.0.join(file)).unwrap();
        workdir.check(line, 2, &["will not overwrite"]);
        assert_eq!(fs::read(workdir.0.join(file)).unwrap(), before, "{line}");
    }
    let line = "replay good.scenario --seed 1 --trace one/../both --junit other/../both";
    workdir.check(line, 2, &["will not overwrite"]);
}

#[test]
fn a_new_report_leaves_a_directory_with_the_name_of_its_logs_alone() {
    let workdir = workdir("logs");
    fs::create_dir(workdir.0.join("it.members")).unwrap();
    workdir.write("it.members/n1.log", "ours");
    workdir.check("replay good.scenario --seed 1 --out it.html", 0, &[]);
    assert_eq!(fs::read(workdir.0.join("it.members/n1.log")).unwrap(), b"ours");
    assert!(workdir.0.join("it.members-2/n1.log").exists());
}

#[test]
fn an_output_replaces_what_an_earlier_command_wrote() {
    let workdir = workdir("replacing");
    for line in [
        "replay good.scenario --seed 1 --bundle it.bundle --trace it.trace --junit junit",
        "replay good.scenario --seed 1 --out it.html",
        "shrink bad.scenario --out small.scenario",
        "bench --zones a=1 --time 1s --seeds 1..1 --csv it.csv",
    ] {
        workdir.check(line, 0, &[]);
        workdir.check(line, 0, &[]);
    }
}

#[test]
fn a_wrong_argument_gets_an_error_that_says_what_to_write() {
    let workdir = workdir("wrong-arguments");
    for (line, advice) in [
        ("replay --seed 12345", "replay swarm --seed 12345"),
        ("run --seeds 5", "`1..5`"),
        ("nightly --seeds many", "a count like `500`, or a range like `1..500`"),
        ("run --fail-on remark", "remarks"),
        ("run --accept scenario=x", "`untested=SCENARIO`"),
        ("rehearse --accept step=disk-los", "`disk-loss`"),
        ("bench --load read=10%", "reads"),
        ("planted --sweep 1s --budget 1s", "cannot be used with"),
        ("bench --outages good.scenario", "takes deployment files, but no scenarios"),
        ("run --strict", "unexpected argument '--strict'"),
        ("sweep profiles/rights-that-end", "there is no scenario and no file"),
    ] {
        workdir.check(line, 2, &[advice]);
    }
}

#[test]
fn a_night_takes_a_range_of_seeds_and_a_benchmark_one_round_trip_for_all_zones() {
    let workdir = workdir("ranges");
    workdir.check("nightly good.scenario --seeds 3..5 -j 100000", 0, &["seeds 3..5", "at most"]);
    workdir.check("bench --rtt 8ms,a-c=20ms --leader a --time 1s --seeds 1..1 --out out", 0, &[]);
    let scenario = fs::read_to_string(workdir.0.join("out/load-200-leader-in-a.scenario")).unwrap();
    for link in ["n1 | n2 latency=4ms", "n1 | n3 latency=10ms", "n2 | n3 latency=4ms"] {
        assert!(scenario.contains(link), "{scenario}");
    }
}

#[test]
fn a_merge_refuses_a_criterion_that_its_shards_did_not_have() {
    let workdir = workdir("late-criterion");
    workdir.check("sweep good.scenario --seed 1 --shard 1/1 --accept unfixed --out shard", 0, &[]);
    workdir.check("merge shard --accept unfixed", 0, &[]);
    workdir.check("merge shard --fail-on findings", 2, &["ran without `--fail-on findings`"]);
}

#[test]
fn a_file_of_disk_measurements_may_have_any_name() {
    let workdir = workdir("disk-name");
    workdir.write("bs=4k,sync.json", include_str!("../../../../tests/fixtures/disks/fio.json"));
    workdir.check("bench --zones a=1 --time 1s --seeds 1..1 --disk bs=4k,sync.json", 0, &[]);
}

#[test]
fn the_file_of_acknowledgements_takes_the_words_of_both_options() {
    let workdir = workdir("criteria");
    let collision = "bootstrap/token-collision-peer-hidden";
    workdir.write("skipped", &format!("needs real-processes\n{GOOD}"));
    workdir.check("run good.scenario skipped --seed 1", 6, &[]);
    workdir.write("detsim-acknowledged.txt", "accept untested=skipped\n--fail-on findings # why\n");
    workdir.check("run good.scenario skipped --seed 1", 0, &[]);
    for command in ["run --shrink 0s", "replay", "sweep --shrink 0s"] {
        workdir.check(&format!("{command} {collision} --seed 1"), 1, &["--fail-on findings"]);
    }
}

#[test]
fn the_scenarios_that_test_detsim_itself_are_listed_on_request() {
    let workdir = Workdir::new("list");
    let listed = workdir.check("list", 0, &["partition/leader-isolated", "`--all`"]);
    assert!(!listed.contains("planted/"), "{listed}");
    workdir.check("list --all", 0, &["planted/", "exemptions/"]);
}

#[test]
fn the_count_of_unlisted_scenarios_is_that_of_the_chosen_world() {
    let workdir = Workdir::new("list-world");
    let count = |line: &str| {
        workdir.check(line, 0, &[]).lines().filter(|line| !line.starts_with("`--all`")).count()
    };
    let unlisted = count("list --world sandbox --all") - count("list --world sandbox");
    workdir.check("list --world sandbox", 0, &[&format!("the {unlisted} scenarios")]);
}
