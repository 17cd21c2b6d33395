//! CI stages of the sandbox world, in which real binaries run from a seed.

use std::path::Path;
use std::process::{Command, Stdio};

use super::scenarios::{self, detcd, detsim, etcd};
use super::stage::{Ending, Stages};
use super::{Peers, Scope};

/// Links, signals, power losses and a release's own tool.
const REPEATED: [&str; 3] =
    ["bootstrap/changed-flags", "disaster/restore-advertised", "disk/torn-tail"];

/// Certificates, files, variables and addresses, which only this world can give to hosts.
const OF_HOSTS: [&str; 2] = ["operations/certificates", "operations/configuration"];

/// The scenarios of a full run, for every server. The others simulate hours, or heavy loads.
const GROUPS: [&str; 7] = [
    "auth",
    "crash",
    "disaster",
    "names",
    "runbooks",
    "operations/dialects",
    "operations/gateway-dialects",
];

/// Has a row for each bug: its name, scenario, release, finding, and any release with the fix.
const TRACK_RECORD: &str = "scenarios/etcd/README.md";

fn run(root: &Path, scope: Scope, server: &str) -> Command {
    let mut run = detsim(root, scope);
    run.args(["run", "--shrink", "0s", "--world", "sandbox", "--server", server]);
    run.args(["--accept", "unfixed"]);
    run
}

/// Adds the stages, or says why there are none.
pub fn add(root: &Path, scope: Scope, peers: Peers, stages: &mut Stages) {
    if cfg!(not(all(target_os = "linux", target_arch = "x86_64"))) {
        let why = "WITHOUT THE SANDBOX: it needs Linux on x86-64".to_owned();
        stages.function("sandbox", || Ending::Skipped(why));
        return;
    }
    let minors = scope.minors().iter().filter(|_| peers == Peers::Needed);
    let releases =
        minors.filter_map(|minor| Some((*minor, format!("etcd={}", etcd(root, minor)?))));
    for (name, server) in [("detcd", detcd())].into_iter().chain(releases) {
        let mut twice = run(root, scope, &server);
        twice.args(["--strict", "--check-determinism", "--seed", "1"]).args(REPEATED);
        stages.command(&format!("sandbox {name} twice"), &mut twice);
        // Older releases lack what some of these scenarios are about.
        let all: &[&str] =
            if scope == Scope::Full && ["detcd", "3.7"].contains(&name) { &GROUPS } else { &[] };
        let hosts: &[&str] = if name == "3.4" { &[] } else { &OF_HOSTS };
        let mut once = run(root, scope, &server);
        stages.command(
            &format!("sandbox {name}"),
            once.args(["--seed", "1"]).args(REPEATED).args(hosts).args(all),
        );
    }
    if peers == Peers::Skipped {
        return;
    }
    stages.command("pinned plans", &mut pinned_plans(root, &[]));
    if scope == Scope::Full {
        for host in ["qemu", "gvisor"] {
            stages.command(&format!("pinned {host}"), &mut pinned_plans(root, &["--under", host]));
        }
        stages.function("track record", || track_record(root));
    }
}

fn pinned_plans(root: &Path, options: &[&str]) -> Command {
    let mut script = Command::new(root.join("scripts/pinned-plans.sh"));
    script.args(options).arg(scenarios::built("detsim"));
    script
}

/// Each bug must show on its release in one of ten seeds, and in none where it is fixed.
fn track_record(root: &Path) -> Ending {
    let table = std::fs::read_to_string(root.join(TRACK_RECORD)).unwrap_or_default();
    let is_row = |line: &&str| line.starts_with("| #") || line.starts_with("| `");
    let rows: Vec<&str> = table.lines().filter(is_row).collect();
    let mut wrong = Vec::new();
    for row in &rows {
        let cells: Vec<&str> = row.split('|').map(|cell| cell.trim().trim_matches('`')).collect();
        let [_, issue, scenario, broken, finding, fixed, ..] = cells[..] else {
            return Ending::Failed(format!("{TRACK_RECORD}: too few cells in {row}"));
        };
        let lines = |release: &str| {
            let mut run = run(root, Scope::Full, &format!("etcd={release}"));
            run.args(["--json", "--seeds", "1..10", &format!("etcd/{scenario}")])
                .stderr(Stdio::null());
            run.output()
                .map(|it| String::from_utf8_lossy(&it.stdout).into_owned())
                .unwrap_or_default()
        };
        if !lines(broken).contains(&format!("\"signature\":\"{finding}")) {
            wrong.push(format!("{issue} does not show on {broken}"));
        }
        // A scenario never accepts the defect that it reproduces.
        let green = |lines: String| {
            let count = |verdict| lines.matches(&format!("\"verdict\":\"{verdict}\"")).count();
            count("passed") + count("accepted")
        };
        if !fixed.is_empty() && green(lines(fixed)) < 10 {
            wrong.push(format!("{issue} does not pass on {fixed}"));
        }
    }
    wrong.extend(rows.is_empty().then(|| format!("{TRACK_RECORD} has no rows")));
    if wrong.is_empty() { Ending::Passed } else { Ending::Failed(wrong.join("; ")) }
}
