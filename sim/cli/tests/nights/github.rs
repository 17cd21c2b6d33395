//! Runs the script of the GitHub action as the jobs of a sharded workflow would.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::{Workdir, team};
use crate::text;

/// Runs the script with these variables, and checks its exit code and a part of its output.
#[track_caller]
fn job(workdir: &Workdir, variables: &[(&str, &str)], code: i32, part: &str) {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../.github/actions/nightly/night.sh");
    let programs = Path::new(env!("CARGO_BIN_EXE_detsim")).parent().unwrap().display();
    let output = Command::new(script)
        .current_dir(&workdir.0)
        .env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap()))
        .envs([("ARGS", ""), ("SHARD", ""), ("MERGE", "false"), ("GITHUB_STEP_SUMMARY", "summary")])
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    let printed = text(&output.stdout) + &text(&output.stderr);
    assert!(output.status.code() == Some(code) && printed.contains(part), "{output:?}");
}

#[test]
fn rerunning_the_failed_jobs_repairs_their_night_and_no_other() {
    let workdir = team("night-github").with_faults();
    let shard = |run: &str, shard: &str, attempt: u32, more: &[(&str, &str)], code, part| {
        let out = format!("{run}.shards/night.shard-{}.attempt-{attempt}", &shard[..1]);
        let arguments = ("ARGS", "ci/good.scenario --seeds 6 -j1");
        let own = [arguments, ("GITHUB_RUN_ID", run), ("SHARD", shard), ("OUT", &out)];
        job(&workdir, &[&own, more].concat(), code, part);
    };
    let merge = |run: &str, code, part| {
        job(&workdir, &[("GITHUB_RUN_ID", run), ("MERGE", "true"), ("OUT", run)], code, part);
        fs::remove_dir_all(workdir.0.join(run)).unwrap();
    };
    // This stands in for detsim, and has it killed while it logs its second run.
    fs::create_dir(workdir.0.join("killed")).unwrap();
    let killed = format!(
        "#!/bin/sh\nLD_PRELOAD=./faults.so FAULT_BELOW=\"$(pwd -P)/$OUT/sweep.jsonl\" FAULT_AT=5 \
         FAULT_SIGNAL=9 FAULT_LOG=operations exec '{}' \"$@\"\n",
        env!("CARGO_BIN_EXE_detsim")
    );
    workdir.executable("killed/detsim", &killed);
    let path = format!("killed:{}", std::env::var("PATH").unwrap());

    shard("71", "1/3", 1, &[], 0, "Night 1, shard 1/3");
    shard("71", "2/3", 1, &[("PATH", &path)], 137, "");
    merge(
        "71",
        5,
        "shard 3/3 is missing and the shard in 71.shards/night.shard-2.attempt-1 did not",
    );
    for part in ["1/3", "2/3", "3/3"] {
        shard("72", part, 1, &[], 0, "Night 2, shard");
    }
    merge("72", 0, "runs: 6, seeds: 7..12");
    let second = workdir.read("detsim-archive/nights/00002.json");

    shard("71", "2/3", 2, &[], 0, "Night 1, shard 2/3");
    shard("71", "3/3", 2, &[], 0, "Night 1, shard 3/3");
    merge("71", 0, "Night 1: green");
    merge("71", 0, "runs: 6, seeds: 1..6");
    assert_eq!(workdir.read("detsim-archive/nights/00002.json"), second);
    assert_eq!(workdir.list("detsim-archive/nights").len(), 2);
}
