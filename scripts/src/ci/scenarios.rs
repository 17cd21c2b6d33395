//! The scenarios as stages: in the loop world for many seeds, and with real etcd, whose behaviour
//! is the measure of every expectation.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::stage::{Ending, Stages};
use super::{Scope, cargo};

/// Scenarios that two fresh processes must agree on, event for event.
const REPEATED: [&str; 3] =
    ["bootstrap/token-collision-peer-hidden", "process/chaos", "partition/shapes"];

/// Scenarios that are ended at each of their disk operations in a full run, in every way. All of
/// them are some 21,000 runs, at 50 to 400 a second on one core.
const CRASHED: &[(&str, &[&str])] = &[
    ("crash/first-start", &[]),
    ("crash/write-load", &[]),
    ("crash/member-add", &[]),
    ("crash/compaction", &[]),
    ("crash/defragment", &[]),
    ("crash/defragment-offline", &["--members", "n1"]),
    ("crash/snapshot-save", &[]),
    ("crash/snapshot-receive", &[]),
    ("crash/save", &[]),
    // The hosts that are restored.
    ("crash/restore", &["--members", "n4,n5,n6"]),
];

/// Some of them for every change, which has no minutes to spare.
const CRASHED_A_LITTLE: &[(&str, &[&str])] =
    &[("crash/first-start", &["--every", "6"]), ("crash/snapshot-save", &["--every", "60"])];

/// What every version is asked, and the groups that a full run adds. Not among them: `clock`, for
/// real processes read this machine's clocks; `crash`, whose members end at operations of disks
/// that count them; `planted`, whose defects are ours; `mixed`, which needs two servers.
const ASKED: &[&str] = &["bootstrap"];
const ASKED_IN_FULL: &[&str] = &[
    "bootstrap",
    "disaster",
    "disk",
    "findings",
    "kubernetes",
    "lease",
    "membership",
    "near-miss",
    "overload",
    "partition",
    "process",
    "snapshot",
];
/// What 3.5 is not asked: its checks for corruption name nobody in their alarms.
const ASKED_FROM_3_6: &[&str] = &["operations"];
/// What 3.6 is not asked either: members of it apply transactions that another refuses.
const ASKED_FROM_3_7: &[&str] = &["auth"];

/// An etcd that sends each batch of raft's messages in reverse, as 3.7.0 to 3.7.2 do.
pub const REVERSING: &str = "3.7.2";

/// Runs them simulated: their form, many seeds, and whether runs repeat.
pub fn in_the_loop(root: &Path, scope: Scope, stages: &mut Stages) {
    let seeds = match scope {
        Scope::Change => "1..3",
        // Sweeps and nights go further.
        Scope::Full => "1..20",
    };
    let crashed = match scope {
        Scope::Change => CRASHED_A_LITTLE,
        Scope::Full => CRASHED,
    };
    let mut repeated = detsim(root, scope);
    repeated.args(["run", "--check-determinism", "--seed", "1"]).args(REPEATED);
    stages.command("scenario form", detsim(root, scope).args(["fmt", "--check"]));
    stages.command("loop world", detsim(root, scope).args(["run", "--seeds", seeds]));
    stages.command("determinism", &mut repeated);
    for (scenario, how) in crashed {
        let mut enumerate = detsim(root, scope);
        stages.command(scenario, enumerate.args(["enumerate", scenario]).args(*how));
    }
}

/// Tests the tester: every planted defect must be found.
pub fn planted(root: &Path, stages: &mut Stages) {
    stages.command("planted", detsim(root, Scope::Full).arg("planted"));
}

/// Runs them with processes of our own.
pub fn with_detcd(root: &Path, scope: Scope, stages: &mut Stages) {
    let mut run = with_servers(root, scope, &[&detcd()], &asked(scope, "3.7"));
    stages.command("detcd", &mut run);
}

/// What servers are asked that behave like this version.
fn asked(scope: Scope, minor: &str) -> Vec<&'static str> {
    match (scope, minor) {
        (Scope::Change, _) => ASKED.to_vec(),
        (Scope::Full, "3.5") => ASKED_IN_FULL.to_vec(),
        (Scope::Full, "3.6") => [ASKED_IN_FULL, ASKED_FROM_3_6].concat(),
        (Scope::Full, _) => [ASKED_IN_FULL, ASKED_FROM_3_6, ASKED_FROM_3_7].concat(),
    }
}

/// Our own server, as `--server` takes it.
fn detcd() -> String {
    format!("detcd={}", built("detcd").display())
}

/// A program that was built with this one, and lies beside it. `cargo run` would compile the server
/// again, for without the benchmarks its dependencies have fewer features.
pub fn built(name: &str) -> PathBuf {
    std::env::current_exe().expect("a process may know its own file").with_file_name(name)
}

/// Runs them with the real etcds of this machine.
pub fn with_peers(root: &Path, scope: Scope, stages: &mut Stages) {
    let reversing = (scope == Scope::Full).then_some(REVERSING);
    for version in scope.minors().iter().copied().chain(reversing) {
        let name = format!("etcd {version}");
        let Some(etcd) = etcd(root, version) else {
            let why = format!("no etcd {version} on this machine");
            stages.function(&name, || Ending::Failed(why));
            continue;
        };
        let etcd = format!("etcd={etcd}");
        if version != REVERSING {
            stages.command(&name, &mut with_servers(root, scope, &[&etcd], &asked(scope, version)));
        }
        // Two members are of the first server, and one is of the second. No run may be skipped.
        let together = ["mixed", "process/servers-exchanged"];
        let mut run = with_servers(root, scope, &[&etcd, &detcd()], &together);
        stages.command(&format!("detcd in {version}"), run.arg("--strict"));
        let mut run = with_servers(root, scope, &[&detcd(), &etcd], &["mixed"]);
        stages.command(&format!("{version} in detcd"), run.arg("--strict"));
    }
}

fn with_servers(root: &Path, scope: Scope, servers: &[&str], scenarios: &[&str]) -> Command {
    // Real processes wait more than they work, so an optimised harness would gain nothing.
    let mut run = detsim(root, Scope::Change);
    let jobs = if scope == Scope::Full { "12" } else { "8" };
    run.args(["run", "--seed", "1", "--jobs", jobs, "--world", "process"]);
    run.args(servers.iter().flat_map(|server| ["--server", server]));
    run.args(scenarios);
    run
}

/// The path of a server that `peers.sh` has found or built before.
pub fn etcd(root: &Path, version: &str) -> Option<String> {
    let mut peers = Command::new(root.join("scripts/peers.sh"));
    let output = peers.args(["--no-build", version]).output().ok()?;
    let lines = String::from_utf8(output.stdout).ok()?;
    let prefix = format!("etcd-{version}=");
    lines.lines().find_map(|line| line.strip_prefix(&prefix)).map(str::to_owned)
}

/// The `detsim` command: as it was built with the tests, or optimised where many seeds pay for the
/// build. Planted defects are inert unless a scenario names them, so one such build serves all.
fn detsim(root: &Path, scope: Scope) -> Command {
    if scope == Scope::Change {
        let mut detsim = Command::new(built("detsim"));
        detsim.current_dir(root);
        return detsim;
    }
    let mut detsim = cargo(root);
    detsim.args(["run", "--quiet", "--release", "--bin", "detsim", "--features", "planted", "--"]);
    detsim
}
