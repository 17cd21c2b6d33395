//! CI stages that run scenarios: in the loop world with many seeds, and against real etcd, which is
//! the reference for every expectation.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::stage::{Ending, Stages};
use super::{Scope, cargo};

/// Scenarios that two fresh processes must agree on, event for event.
const REPEATED: [&str; 3] =
    ["bootstrap/token-collision-peer-hidden", "process/chaos", "partition/shapes"];

/// Scenarios for crash enumeration in a full run: every kind of crash at every disk operation. That
/// is about 21,000 runs, at 50 to 400 per second on one core.
const CRASH_SCENARIOS: &[(&str, &[&str])] = &[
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

/// A quick sample of the crash points, run for every change.
const QUICK_CRASH_SCENARIOS: &[(&str, &[&str])] =
    &[("crash/first-start", &["--every", "6"]), ("crash/snapshot-save", &["--every", "60"])];

/// Scenario groups run against every version, for each change and in a full run. Excluded: `clock`
/// and `names`, because real processes use the host's clocks and resolver; `crash`, which needs
/// disks that count operations; `planted`, whose defects only detcd has; `mixed`, which needs two
/// servers.
const GROUPS: &[&str] = &["bootstrap"];
const GROUPS_IN_FULL: &[&str] = &[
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
    "runbooks",
    "snapshot",
];
/// Not run against 3.5, whose corruption alarms do not identify a member.
const GROUPS_FROM_3_6: &[&str] = &["operations"];
/// Not run against 3.5 or 3.6, where one member can apply a transaction that another rejects.
const GROUPS_FROM_3_7: &[&str] = &["auth"];

/// Peers, relays, snapshots and every kind of stream.
const OVER_TLS: [&str; 4] = [
    "disaster/restore-advertised",
    "operations/range-stream",
    "partition/leader-isolated",
    "partition/half-open-clients",
];

/// An etcd that sends each batch of raft's messages in reverse, as 3.7.0 to 3.7.2 do.
pub const REVERSING: &str = "3.7.2";

/// Adds the simulated stages: scenario formatting, many seeds, determinism and crash enumeration.
pub fn in_the_loop(root: &Path, scope: Scope, stages: &mut Stages) {
    let seeds = match scope {
        Scope::Change => "1..1",
        // Sweeps and nightly runs cover more seeds.
        Scope::Full => "1..20",
    };
    let crashed = match scope {
        Scope::Change => QUICK_CRASH_SCENARIOS,
        Scope::Full => CRASH_SCENARIOS,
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

/// Runs the scenarios against `detcd` processes.
pub fn with_detcd(root: &Path, scope: Scope, stages: &mut Stages) {
    stages.command("detcd", &mut with_servers(root, &[&detcd()], &groups_for(scope, "3.7")));
    // One restore must run, so that the rest cannot be skipped unnoticed.
    let mut run = with_servers(root, &[&detcd()], &["disaster/restore-advertised"]);
    stages.command("detcd restore", run.arg("--strict"));
}

/// Runs a few scenarios on real processes over mutual TLS.
pub fn with_tls(root: &Path, stages: &mut Stages) {
    let etcd = etcd(root, "3.7").map(|etcd| ("TLS etcd 3.7", format!("etcd={etcd}")));
    for (name, server) in [("TLS detcd", detcd())].into_iter().chain(etcd) {
        let mut run = detsim(root, Scope::Full);
        run.args(["run", "--seed", "1", "--strict", "--tls", "--world", "process"]);
        stages.command(name, run.args(["--accept", "unfixed", "--server", &server]).args(OVER_TLS));
    }
}

/// The scenario groups for a server that behaves like this etcd version.
fn groups_for(scope: Scope, minor: &str) -> Vec<&'static str> {
    match (scope, minor) {
        (Scope::Change, _) => GROUPS.to_vec(),
        (Scope::Full, "3.5") => GROUPS_IN_FULL.to_vec(),
        (Scope::Full, "3.6") => [GROUPS_IN_FULL, GROUPS_FROM_3_6].concat(),
        (Scope::Full, _) => [GROUPS_IN_FULL, GROUPS_FROM_3_6, GROUPS_FROM_3_7].concat(),
    }
}

/// The `--server` argument for `detcd`.
pub fn detcd() -> String {
    format!("detcd={}", built("detcd").display())
}

/// The path of a binary built alongside this one.
pub fn built(name: &str) -> PathBuf {
    std::env::current_exe().expect("a process may know its own file").with_file_name(name)
}

/// Runs the scenarios against the locally available etcd binaries.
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
            stages.command(&name, &mut with_servers(root, &[&etcd], &groups_for(scope, version)));
        }
        // Two members run the first server and one runs the second. No run may be skipped.
        let together = ["mixed", "process/servers-exchanged"];
        let mut run = with_servers(root, &[&etcd, &detcd()], &together);
        stages.command(&format!("detcd in {version}"), run.arg("--strict"));
        let mut run = with_servers(root, &[&detcd(), &etcd], &["mixed"]);
        stages.command(&format!("{version} in detcd"), run.arg("--strict"));
    }
}

fn with_servers(root: &Path, servers: &[&str], scenarios: &[&str]) -> Command {
    // Real processes wait more than they work, so an optimised harness would gain nothing.
    let mut run = detsim(root, Scope::Change);
    run.args(["run", "--seed", "1", "--jobs", "8", "--world", "process", "--accept", "unfixed"]);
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
pub fn detsim(root: &Path, scope: Scope) -> Command {
    if scope == Scope::Change {
        let mut detsim = Command::new(built("detsim"));
        detsim.current_dir(root);
        return detsim;
    }
    let mut detsim = cargo(root);
    detsim.args(["run", "--quiet", "--release", "--bin", "detsim"]);
    detsim.args(["--features", "planted", "--"]);
    detsim
}
