//! Tests of a new user's first commands, without the repository: showing, running and shrinking a
//! built-in scenario that demonstrates a failure, and benchmarking a cluster.

use std::os::unix::process::CommandExt;

use super::{Workdir, text};

const COLLISION: &str = "bootstrap/token-collision-peer-hidden";

#[test]
fn the_first_output_has_four_accidents_with_verdicts_and_reports_on_one_screen() {
    let workdir = Workdir::new("tour");
    let output = workdir.detsim(&[]).arg0("target/debug/detsim").output().unwrap();
    let printed = text(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    // Standard error may have only lines of progress. A terminal would show a bar instead, and
    // remove it at the end.
    assert!(text(&output.stderr).lines().all(|line| line.contains(" runs/s")), "{output:?}");
    assert!(printed.lines().count() <= 30, "{printed}");
    assert!(printed.lines().all(|line| line.len() <= 80), "{printed}");
    for (title, verdict) in [
        ("A wrong initial-cluster-state", "passed"),
        ("A token collision", "violation, as expected: linearizability/lost-write"),
        ("A partition", "passed"),
        ("A restore", "violation, as expected: restores/revision-decreased"),
    ] {
        let paragraph = printed.split("\n\n").find(|it| it.starts_with(title)).unwrap();
        assert!(paragraph.contains(verdict), "{paragraph}");
        assert_ne!(paragraph.contains("passed"), paragraph.contains("were lost"), "{paragraph}");
        assert!(workdir.read(paragraph.lines().last().unwrap().trim()).contains("<html"));
    }
    assert!(printed.contains("Run all scenarios:  target/debug/detsim run\n"), "{printed}");
    // The first command is quick because it runs only these four scenarios.
    assert!(workdir.read("detsim-out/run/1/summary.json").contains("\"passed\": 4,"));
}

#[test]
fn the_first_output_hides_no_failure_no_remark_and_none_of_the_users_scenarios() {
    let workdir = Workdir::new("tour-spoiled");
    let run = |names: &[String], line: &str| {
        for name in names {
            let file = workdir.0.join(format!("scenarios/{name}.scenario"));
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, format!("cluster n1\nstart n1\nput k v\n{line}\n")).unwrap();
        }
        text(&workdir.run(&["--shrink", "0s"]).stdout)
    };
    let tour = [
        "bootstrap/new-again-wiped",
        "bootstrap/token-collision-peer-hidden",
        "partition/leader-isolated",
        "disaster/kube-watchers",
    ]
    .map(str::to_owned);
    let fails = "get k; expect value=w";
    assert!(run(&["own".to_owned()], fails).contains("unmet expect/answer in 1 run of own"));
    assert!(run(&tour, fails).contains("unmet expect/answer in 4 runs"));
    assert!(run(&tour, "heal").contains("`heal` did nothing"));
}

#[test]
fn the_readmes_bug_from_a_seed_ends_as_a_failure() {
    let (_, example) =
        include_str!("../../../../README.md").split_once("A bug from a seed").unwrap();
    let command = example.lines().find_map(|line| line.strip_prefix("detsim ")).unwrap();
    let parts = [": safety\n8 acknowledged writes were lost", command];
    let printed = Workdir::new("readme-seed").check(command, 1, &parts);
    assert!(!printed.contains("passed"), "{printed}");
}

#[test]
fn a_run_that_passes_with_lost_writes_first_says_why() {
    let workdir = Workdir::new("why-passed");
    let why = "so it does not fail the run";
    let replay = workdir.check(&format!("replay {COLLISION} --seed 1"), 0, &["--fail-on findings"]);
    let run = workdir.check(&format!("run {COLLISION} --seed 1 --out it"), 0, &[]);
    for (output, why) in [
        (replay, why),
        (run, "passed because it causes"),
        (workdir.read(&format!("it/{COLLISION}-1.html")), why),
        (workdir.read("it/index.html"), "passes only if its violation is found"),
    ] {
        assert!(output.split_once("writes were lost").unwrap().0.contains(why), "{output}");
    }
}

#[test]
fn a_scenario_that_expects_a_finding_says_it_and_writes_one_report() {
    let workdir = Workdir::new("demonstration");
    // The user's own scenarios do not hide the shipped ones.
    std::fs::create_dir(workdir.0.join("scenarios")).unwrap();
    let output = workdir.run(&["run", COLLISION, "--seeds", "1..2", "--out", "it"]);
    let printed = text(&output.stdout);
    assert!(output.status.success() && printed.contains(" on purpose\n"), "{printed}");
    let html_report = format!("it/{COLLISION}-1.html");
    assert!(printed.contains(&html_report) && workdir.0.join(html_report).is_file(), "{printed}");
}

#[test]
fn a_long_run_counts_what_it_demonstrated_and_what_it_skipped() {
    let workdir = Workdir::new("long-run");
    let directory = workdir.0.join("scenarios");
    std::fs::create_dir(&directory).unwrap();
    let write = |name: &str, text: &str| std::fs::write(directory.join(name), text).unwrap();
    for number in 0..40 {
        write(&format!("real-{number}.scenario"), "needs real-processes\ncluster n1\nstart all\n");
    }
    let untested = Vec::from_iter((0..40).map(|number| format!("untested in real-{number}")));
    workdir.write("detsim-acknowledged.txt", &untested.join("\n"));
    let wipe = "cluster n1\nstart n1\nput k v\nkill n1\nstart n1 wipe\nput k w\n\
                expect finding linearizability\ncheck linearizability\n";
    write("c.scenario", wipe);
    let printed = text(&workdir.run(&["--seed", "1"]).stdout);
    assert!(printed.contains("1 scenario passed by causing a violation on purpose"), "{printed}");
    assert_eq!(printed.matches("cannot run real processes").count(), 1, "{printed}");
    assert!(printed.contains("skipped 40 scenarios"), "{printed}");
    assert!(workdir.0.join("detsim-out/run/1/c-1.html").is_file());
}

#[test]
#[ignore = "many runs: .ci/full sweep-tests"]
fn the_token_collision_survives_shrinking() {
    let workdir = Workdir::new("collision");
    let shown = text(&workdir.run(&["show", COLLISION]).stdout);
    let hidden: Vec<&str> = shown.lines().filter(|line| !line.contains(" finding ")).collect();
    std::fs::create_dir(workdir.0.join("deep")).unwrap();
    std::fs::write(workdir.0.join("deep/hidden.scenario"), hidden.join("\n")).unwrap();
    let output = workdir.run(&["shrink", "deep/hidden.scenario", "--seed", "1", "--pin", "put c"]);
    let small = text(&output.stdout);
    assert!(small.ends_with(" replay detsim-out/shrink/1/hidden-1.scenario\n"), "{small}");
    assert!(small.contains("cluster n1 n2 n3 token=test\n"), "{small}");
    assert!(small.contains("2 disk wipes (n1 n2)") && small.contains(" # pin\n"), "{small}");
    let after_wipes = small.rsplit("\nstart n2 wipe").next().unwrap();
    let returns = |line: &str| line.starts_with("start ") && line.contains("n3");
    assert!(after_wipes.lines().any(returns) && !small.contains("put d"), "{small}");
}

#[test]
fn a_spent_budget_is_mentioned() {
    let workdir = Workdir::new("spent");
    let script = "cluster n1\nstart all\nput a 1\nput k v\nget k; expect value=w\n";
    std::fs::write(workdir.0.join("it"), script).unwrap();
    let spent = text(&workdir.run(&["shrink", "it", "--budget", "1ns"]).stdout);
    assert!(spent.contains("unfinished after 1ns") && spent.contains("put a"), "{spent}");
    assert!(spent.contains("To continue, run `") && !spent.contains("Needs"), "{spent}");
    let small = text(&workdir.run(&["shrink", "it"]).stdout);
    assert!(!small.contains("unfinished") && !small.contains("put a"), "{small}");
    assert!(small.contains("\nput k v"), "{small}");
}
