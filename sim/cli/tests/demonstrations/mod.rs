//! Tests of a new user's first commands, without the repository: showing, running and shrinking a
//! built-in scenario that demonstrates a failure, and benchmarking a cluster.

use super::{Workdir, text};

const COLLISION: &str = "bootstrap/token-collision-peer-hidden";

#[test]
fn a_scenario_that_expects_a_finding_says_it_and_writes_one_page() {
    let workdir = Workdir::new("demonstration");
    // The user's own scenarios do not hide the shipped ones.
    std::fs::create_dir(workdir.0.join("scenarios")).unwrap();
    let output = workdir.run(&["run", COLLISION, "--seeds", "1..2", "--out", "it"]);
    let printed = text(&output.stdout);
    assert!(output.status.success() && printed.contains(", as expected\n"), "{printed}");
    let page = format!("it/{COLLISION}-1.html");
    assert!(printed.contains(&page) && workdir.0.join(page).is_file(), "{printed}");
}

#[test]
fn a_long_run_ends_with_the_showcase_and_says_what_it_skipped() {
    let workdir = Workdir::new("showcase");
    let folder = workdir.0.join("scenarios");
    std::fs::create_dir(&folder).unwrap();
    let write = |name: &str, text: &str| std::fs::write(folder.join(name), text).unwrap();
    for number in 0..40 {
        write(&format!("real-{number}.scenario"), "needs real-processes\ncluster n1\nstart all\n");
    }
    let untested = Vec::from_iter((0..40).map(|number| format!("untested in real-{number}")));
    workdir.write("detsim-acknowledged.txt", &untested.join("\n"));
    let wipe = "cluster n1\nstart n1\nput k v\nkill n1\nstart n1 wipe\nput k w\n\
                expect finding linearizability\ncheck linearizability\n";
    write("a.scenario", &format!("# Showcase: 2.\n{wipe}"));
    write("b.scenario", &format!("# Showcase: 1.\n{wipe}"));
    write("c.scenario", wipe);
    let printed = text(&workdir.run(&["--seed", "1"]).stdout);
    let found: Vec<_> = printed.lines().filter_map(|line| line.split_once(" found ")).collect();
    assert_eq!(found.iter().map(|(name, _)| *name).collect::<Vec<_>>(), ["b", "a"], "{printed}");
    assert!(printed.ends_with(" replay a --seed 1\n"), "{printed}");
    assert_eq!(printed.matches("cannot run real processes").count(), 1, "{printed}");
    assert!(printed.contains("skipped 40 scenarios"), "{printed}");
    assert!(workdir.0.join("detsim-out/run/1/c-1.html").is_file());
}

#[test]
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
    assert!(spent.contains("The time budget of 1ns ran out") && spent.contains("put a"), "{spent}");
    let small = text(&workdir.run(&["shrink", "it"]).stdout);
    assert!(!small.contains("ran out") && !small.contains("put a"), "{small}");
    assert!(small.contains("\nput k v"), "{small}");
}
