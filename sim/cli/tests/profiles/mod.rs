//! A user's own profiles, and scenarios with choices.

use super::Workdir;

const PASSES: &str = "profile without=member-loss\ncluster n1\nworkload register rate={5|9}/s\n";

#[test]
fn a_failure_of_a_profile_replays_by_the_printed_command() {
    let workdir = Workdir::new("own-profile");
    workdir.write("p.scenario", &format!("{PASSES}heal\nconverge\nget {{a|b}}; expect value=x\n"));
    let json = |printed: &str| -> serde_json::Value {
        serde_json::from_str(printed.lines().next().unwrap()).unwrap()
    };
    for option in ["--check-determinism=100%", "--faults=2s"] {
        let swept =
            workdir.run(&["sweep", "p.scenario", "--seeds=2..2", "--json", "--shrink=0s", option]);
        let first = json(&super::text(&swept.stdout));
        assert!(first["signature"].as_str().unwrap().starts_with("expect/"), "{first}");
        let (_, arguments) = first["command"].as_str().unwrap().split_once(" replay ").unwrap();
        let code = swept.status.code().unwrap();
        let again = json(&workdir.check(&format!("replay {arguments} --json"), code, &[]));
        assert_eq!(again["trace_hash"], first["trace_hash"]);
    }
}

#[test]
fn sweeps_of_different_profiles_do_not_mix() {
    let workdir = Workdir::new("changed-profile");
    let sweep = "sweep p.scenario --seeds 1..2 --faults 2s";
    workdir.write("p.scenario", PASSES);
    workdir.check(&format!("{sweep} --shard 1/2 --out a"), 0, &[]);
    workdir.write("p.scenario", &PASSES.replace('9', "8"));
    workdir.check(&format!("{sweep} --shard 2/2 --out b"), 0, &[]);
    workdir.check(&format!("{sweep} --shard 1/2 --out a --resume"), 2, &["p.scenario"]);
    workdir.check("merge a b", 2, &["p.scenario"]);
}

#[test]
fn profiles_run_only_when_they_are_named() {
    let workdir = Workdir::new("named-profile");
    assert!(!workdir.check("list", 0, &[]).contains("profiles/"));
    workdir.check(
        "sweep profiles/torn-writes --dry-run --seed 9",
        0,
        &["Profiles: torn-writes.", "within=sync"],
    );
}

#[test]
fn mistakes_in_a_profile_are_refused_with_their_line() {
    let workdir = Workdir::new("wrong-profile");
    for (text, error) in [
        ("profile without=kil\ncluster n1", "p:1:1: there is no nemesis `kil`"),
        ("profile\ncluster a b", "p:2:1: the members of a profile"),
        ("profile\ncluster n1\nstart all", "p:3:1: the sweep starts"),
        ("profile\ncluster n1 n2 size=2|1\nkill n2", "p:3:6: "),
        ("profile\ncluster n1\nnemesis kill every={1s|9s}\nrun 2s", "p:3:1: `nemesis kill`"),
    ] {
        workdir.write("p", text);
        workdir.check("sweep p", 2, &[error]);
    }
}

#[test]
fn an_app_in_a_later_alternative_needs_consent_too() {
    let workdir = Workdir::new("chosen-app");
    workdir.write("p", "# World: process\ncluster n1\neither heal\nor app a cmd=true\n");
    workdir.check("run p", 2, &["--world process"]);
}
