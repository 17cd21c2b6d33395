//! Tests of replays on a later day: from the archive, and by another version of detsim.

use detsim_record::Build;

use super::{PASSES, Workdir, team};

/// The build under test, and one with another simulation version.
fn builds(workdir: &Workdir) -> [Build; 2] {
    let own: Build = workdir.check("--version", 0, &[]).parse().unwrap();
    let commit = Some("c0ffee".to_owned());
    let other = Build { version: "7.0.0".to_owned(), simulation: 9_999, commit, ..own };
    [own, other]
}

const ADVICE: &str = "use detsim 7.0.0 at commit c0ffee";

#[test]
fn a_replay_says_whether_it_has_reproduced_a_nights_run() {
    let workdir = team("archived");
    let replay = |run: &str, code, parts: &[&str]| {
        workdir.check(&format!("replay {run} --archive detsim-archive"), code, parts)
    };
    replay("ci/bad.scenario --seed 1", 2, &["detsim-archive holds no archived nightly run"]);
    assert!(!workdir.0.join("detsim-archive").exists());
    workdir.write("ci/fixed.scenario", &format!("seed 2\n{PASSES}"));
    workdir.night(7, &[]);
    workdir.night(7, &[]);
    replay(
        "ci/bad.scenario --seed 6",
        7,
        &["reproduces the run that nightly run 2 recorded as unmet"],
    );
    replay("./ci/good.scenario --seed 2", 0, &["reproduces the run that nightly run 1"]);
    replay("ci/fixed.scenario", 0, &["reproduces the run that nightly run 2"]);
    replay("ci/good.scenario --seed 9", 2, &["no nightly run has used that seed"]);
    replay("swarm --seed 3", 2, &["that seed ran only ci/bad.scenario and ci/good.scenario"]);

    workdir.write(
        "ci/good.scenario",
        &PASSES.replace("check", "expect finding restores/shared-cluster\ncheck"),
    );
    replay(
        "ci/good.scenario --seed 2",
        7,
        &["as passed, but the checkers now give another result"],
    );
    workdir.write("ci/good.scenario", PASSES);
    workdir.write("ci/bad.scenario", PASSES);
    replay(
        "ci/bad.scenario --seed 6",
        6,
        &["differs from", "as unmet expect/answer in nightly run 2"],
    );

    // An equal trace proves the replay, whichever version has recorded it.
    let [own, other] = builds(&workdir).map(String::from);
    let night = "detsim-archive/nights/00001.json";
    workdir.write(night, &workdir.read(night).replace(&own, &other));
    replay("ci/good.scenario --seed 2", 0, &[ADVICE, "reproduces the run"]);
}

#[test]
fn a_plan_of_another_simulation_version_does_not_pass() {
    let workdir = team("other-simulation");
    let [own, other] = builds(&workdir).map(String::from);
    workdir.check("run ci/bad.scenario --seed 1 --shrink 0s --out out", 7, &[]);
    let plan = workdir.read("out/bad-1.plan").replace("value=w", "value=v");
    workdir.write("it.plan", &plan);
    workdir.check("replay it.plan", 0, &[]);
    workdir.write("it.plan", &plan.replace(&own, &other));
    workdir.check("replay it.plan", 6, &["recorded with simulation version 9999", ADVICE]);
    workdir.check("replay it.plan --seed 2", 0, &[]);
    workdir.check("run it.plan", 0, &[]);
    workdir.write("it.plan", &plan.replace("simulation=", "simulation=x"));
    workdir.check("replay it.plan", 2, &["it.plan: expected `detsim VERSION"]);
}

#[test]
fn a_file_of_a_newer_format_is_refused_with_the_version_to_use() {
    let workdir = team("newer-format");
    let [own, other] = builds(&workdir);
    let newer = Build { format: Build::FORMAT + 1, ..other };
    workdir.check("run ci/bad.scenario --seed 1 --shrink 0s --out out", 7, &[]);
    workdir.night(7, &[]);
    for (file, command) in [
        ("out/bad-1.plan", "replay out/bad-1.plan"),
        ("out/bad-1.json", "replay --explain out/bad-1.json"),
        ("detsim-archive/nights/00001.json", "nightly ci --seeds 1"),
    ] {
        let text = workdir.read(file).replace(&own.to_string(), &newer.to_string());
        let unknown = text.replace("start ", "launch ").replace("\"unmet\"", "7");
        workdir.write(file, &unknown);
        workdir.check(command, 2, &[file, "this detsim reads only up to format", ADVICE]);
    }
}
