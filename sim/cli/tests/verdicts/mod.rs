//! Scenarios that once got the wrong verdict. Each file says what is right, and why.

use std::path::Path;
use std::process::Command;

use super::{Workdir, skip, text};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/verdicts");

/// Runs a scenario of this folder, and asserts its exit code and a part of what it prints.
fn assert_ends(workdir: &Workdir, name: &str, options: &str, (code, words): (i32, &str)) {
    let file = format!("{FOLDER}/{name}.scenario");
    let mut arguments = vec!["run", &file, "--seed", "1", "--shrink", "0s"];
    arguments.extend(options.split_whitespace());
    let output = workdir.run(&arguments);
    let printed = text(&output.stdout) + &text(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{name} {options}:\n{printed}");
    assert!(printed.contains(words), "{name} {options} lacks `{words}`:\n{printed}");
}

fn has_sandbox() -> bool {
    detsim_sandbox::probe().inspect_err(|unavailable| skip(&unavailable.to_string())).is_ok()
}

fn on(etcd: &Path) -> String {
    format!("--world sandbox --server etcd={}", etcd.display())
}

#[test]
fn verdicts_are_right_on_simulated_members_and_on_etcd() {
    let workdir = Workdir::new("verdicts");
    let etcd = scripts::peers::etcd("verdicts").filter(|_| has_sandbox());
    let real = etcd.map(|etcd| format!("{} --accept unfixed", on(&etcd)));
    for options in std::iter::once(String::new()).chain(real) {
        for (name, expected) in [
            ("read-right-after-write", (1, "linearizability/stale-read")),
            ("kill-hides-loss", (1, "linearizability/lost-write")),
            ("pause-hides-lease", (1, "leases/expired-early")),
            ("revoke-hides-lease", (1, "leases/expired-early")),
            ("alarms/power-loss-hits-probe", (0, "passed")),
            ("alarms/quota-set-by-restart", (0, "passed")),
            ("alarms/limit-set-by-restart", (0, "passed")),
            ("refused-txn-hides-rot", (1, "safety ")),
            ("list-lacks-lease", (1, "leases/expired-early")),
            ("nobody-reads-after-loss", (1, "linearizability/lost-write")),
            ("alarms/alarm-outlasts-restart", (0, "passed")),
            ("alarms/corrupt-alarm-keeps-lease", (0, "passed")),
            ("alarms/distant-clients", (0, "passed")),
            ("alarms/joiner-founds-cluster", (0, "passed")),
            ("alarms/forced-cluster-compacts", (0, "passed")),
            ("late-expiry-without-converge", (0, "passed")),
        ] {
            assert_ends(&workdir, name, &options, expected);
        }
    }
}

#[test]
fn accepting_the_defects_of_an_old_release_hides_no_other_failure() {
    let etcd = scripts::peers::tool("old-verdicts", "etcd", "3.5.0").filter(|_| has_sandbox());
    let Some(etcd) = etcd else { return };
    let workdir = Workdir::new("old-verdicts");
    let options = format!("{} --accept unfixed,13766,14370,14685,17780", on(&etcd));
    for (name, expected) in [
        ("kill-hides-loss", (1, "linearizability/lost-write")),
        ("restart-is-no-crash", (1, "linearizability/")),
        ("late-expiry-without-converge", (3, "leases/expired-late")),
    ] {
        assert_ends(&workdir, name, &options, expected);
    }
}

#[test]
fn neither_a_requested_stop_nor_an_unsupported_call_hides_a_failure() {
    if !has_sandbox() {
        return;
    }
    let workdir = Workdir::new("stand-ins");
    for (program, definition) in [("stand-in", "-DSUPPORTED"), ("unsupported", "-DUNSUPPORTED")] {
        let mut cc = Command::new("cc");
        cc.args(["-w", definition, &format!("{FOLDER}/stand-in.c"), "-o", program]);
        assert!(cc.current_dir(&workdir.0).status().unwrap().success());
    }
    let lost = (1, "linearizability/lost-write");
    assert_ends(&workdir, "skip-hides-loss", "", lost);
    assert_ends(&workdir, "app-fails-on-stop", "", (4, "after SIGTERM"));
    let stand_in = on(Path::new("./stand-in"));
    assert_ends(&workdir, "member-fails-on-stop", &stand_in, (4, "process/unexpected-exit"));
    if let Some(etcd) = scripts::peers::etcd("stand-ins") {
        let options = format!("{} --server etcd=./unsupported", on(&etcd));
        assert_ends(&workdir, "member-skip-hides-loss", &options, lost);
    }
}
