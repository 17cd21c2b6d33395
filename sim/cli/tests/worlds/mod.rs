//! Tests of the commands on real binaries in the sandbox world, and that plans select that world.

mod bisect;
mod bundles;
mod causes;
mod checkpoints;
mod code;
mod inferred;
mod inside;
mod releases;

use detsim::Json;
use detsim_record::RunRecord;

use super::{Workdir, eventually, skip, text};

/// A scenario whose expectation is wrong, so that it fails with any server.
const SCENARIO: &str = "cluster n1 heartbeat-interval=20 election-timeout=200\nstart all\n\
                        expect all ready\nput a 1\nput b 2\nget a; expect value=2\n";

/// Standard output and error of a command line.
fn printed(workdir: &Workdir, line: &str) -> String {
    let output = workdir.run(&line.split(' ').collect::<Vec<_>>());
    text(&output.stdout) + &text(&output.stderr)
}

fn assert_prints(workdir: &Workdir, line: &str, expected: &str) {
    let printed = printed(workdir, line);
    assert!(printed.contains(expected), "`{line}` lacks `{expected}`:\n{printed}");
}

/// Runs a bash script that must succeed, and returns its output. `$DETSIM` is the program.
fn shell(workdir: &Workdir, script: &str) -> String {
    let mut bash = std::process::Command::new("bash");
    bash.args(["-ec", &format!("exec 2>&1\n{script}")]).current_dir(&workdir.0);
    // Otherwise the `tar` of macOS adds entries for extended attributes.
    bash.env("COPYFILE_DISABLE", "1");
    let output = bash.env("DETSIM", env!("CARGO_BIN_EXE_detsim")).output().unwrap();
    assert!(output.status.success(), "{script}\n{}", text(&output.stdout));
    text(&output.stdout)
}

fn write(workdir: &Workdir, file: &str, text: &str) {
    std::fs::write(workdir.0.join(file), text).unwrap();
}

fn read(workdir: &Workdir, file: &str) -> String {
    std::fs::read_to_string(workdir.0.join(file)).unwrap()
}

/// A directory with the failed run `out/wrong-1`, and the options of its world.
fn failed_in_the_sandbox(name: &str) -> (Workdir, String) {
    let world = format!("--world sandbox --server etcd={}", scripts::peers::etcd().display());
    let workdir = Workdir::new(name);
    std::fs::write(workdir.0.join("wrong.scenario"), SCENARIO).unwrap();
    let run =
        printed(&workdir, &format!("run wrong.scenario --seed 1 --shrink 0s --out out {world}"));
    assert!(run.contains("unmet expect") && run.contains("simulated s"), "{run}");
    (workdir, world)
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_plan_chooses_its_world_and_says_when_its_binary_is_another() {
    let (workdir, _) = failed_in_the_sandbox("plan-of-a-world");
    let record = RunRecord::from_json(&read(&workdir, "out/wrong-1.json")).unwrap();
    let trace = format!("trace {:016x}", record.trace_hash.unwrap());
    for file in ["plan", "json", "html"] {
        assert_prints(&workdir, &format!("replay out/wrong-1.{file}"), &trace);
    }
    assert_prints(&workdir, "replay out/wrong-1.plan --world loop", "plan --world loop\n");
    assert_prints(&workdir, "replay --diff out/wrong-1.plan --without put", "is internal event");
    assert_prints(&workdir, "shrink out/wrong-1.plan --budget 1s", "\n# World: sandbox cpu=");

    let sha256 = record.environment.clone().unwrap().servers.remove(0).sha256.unwrap();
    std::fs::write(workdir.0.join("old.plan"), record.plan.replace(&sha256, "0123")).unwrap();
    assert_prints(&workdir, "replay old.plan", &format!("was 0123, and is {sha256}"));
    assert!(!printed(&workdir, "replay out/wrong-1.plan").contains("differ"));
    write(&workdir, "old.plan", &read(&workdir, "old.plan").replace("value=2", "value=1"));
    assert_eq!(
        workdir.run(&["replay", "old.plan"]).status.code(),
        Some(6),
        "it is no reproduction"
    );
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn fresh_processes_repeat_a_run_in_its_world() {
    let (workdir, world) = failed_in_the_sandbox("repeated-in-a-world");
    let twice = format!("run wrong.scenario --seed 1 --check-determinism {world}");
    assert_prints(&workdir, &twice, "1 of 1 run had identical events");
    assert_prints(&workdir, &twice, "--hash-memory");
    let sweep =
        "sweep wrong.scenario --seeds 1..1 --shrink 0s --check-determinism=100% --out swept";
    assert!(!printed(&workdir, &format!("{sweep} {world}")).contains("determinism/"));
    assert!(read(&workdir, "swept/sweep.jsonl").contains("\"repeated\":true"));
    assert_prints(&workdir, &format!("{sweep} --resume"), "in the sandbox world, not loop");
}

#[test]
fn a_plan_starts_no_program_but_a_server() {
    let workdir = Workdir::new("foreign-plan");
    let program = workdir.executable("program", "#!/bin/sh\n: >started\n");
    let header = format!("# World: process\n# Server: etcd 0 path={}\n", program.display());
    std::fs::write(workdir.0.join("foreign.plan"), header + "seed 1\n" + SCENARIO).unwrap();
    assert_prints(&workdir, "replay foreign.plan", "the plan needs etcd 0: name its binary");
    assert!(!workdir.0.join("started").exists());
}

/// The sandboxed programs that are children of the process `parent`.
fn guests(parent: u32) -> Vec<std::path::PathBuf> {
    let processes = std::fs::read_dir("/proc").unwrap().map(|entry| entry.unwrap().path());
    let is_guest = |process: &std::path::PathBuf| {
        let status = std::fs::read_to_string(process.join("status")).unwrap_or_default();
        status.starts_with("Name:\tdetsim-guest") && status.contains(&format!("PPid:\t{parent}\n"))
    };
    processes.filter(is_guest).collect()
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn no_guest_outlives_a_killed_detsim() {
    let (workdir, world) = failed_in_the_sandbox("killed");
    std::fs::write(workdir.0.join("long.scenario"), "cluster n1 n2 n3\nstart all\nwait 10h\n")
        .unwrap();
    let line = format!("run long.scenario --seed 1 {world}");
    let mut detsim = workdir.detsim(&line.split(' ').collect::<Vec<_>>()).spawn().unwrap();
    let has_started = eventually(|| guests(detsim.id()).len() == 3);
    let started = guests(detsim.id());
    detsim.kill().unwrap();
    detsim.wait().unwrap();
    // A zombie has no executable.
    let have_ended = || started.iter().all(|guest| guest.join("exe").read_link().is_err());
    assert!(has_started && eventually(have_ended));
}

#[test]
fn a_world_on_another_simulator_is_handed_to_its_program() {
    let workdir = Workdir::new("hand-over");
    let arguments = ["run", "process/chaos", "--world", "madsim"];
    let run = || workdir.detsim(&arguments).env("PATH", &workdir.0).output().unwrap();
    let missing = run();
    assert!(!missing.status.success());
    assert!(text(&missing.stderr).contains("cargo install --locked --path sim/worlds/hosted/cli"));
    std::os::unix::fs::symlink("/bin/echo", workdir.0.join("detsim-madsim")).unwrap();
    assert_eq!(text(&run().stdout).trim_end(), arguments.join(" "));
}
