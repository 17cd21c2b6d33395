//! Runs a test in a network namespace of its own. There every port is free, the only device is the
//! loopback device, and nothing that a server dials can leave.

use std::process::Command;

use scripts::peers;

/// Set in the process that runs inside the namespace.
const INSIDE: &str = "DETCD_IN_NAMESPACE";

/// Whether this process is in the namespace. If not, runs the test of the full name `test` again in
/// a new one, after the `ip` commands of `setup`; the caller should then return.
pub fn is_inside(test: &str, setup: &[&str]) -> bool {
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    let setup: String = setup.iter().map(|words| format!("ip {words} && ")).collect();
    let script = format!(r#"PATH=$PATH:/usr/sbin; ip link set lo up && {setup} exec "$@""#);
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "sh", "-c", &script, "sh"]).env(INSIDE, "1");
        command
    };
    if !unshare().arg("true").output().is_ok_and(|output| output.status.success()) {
        peers::skip("it needs `unshare`, `ip` and user namespaces");
        return false;
    }
    let program = std::env::current_exe().expect("the tests are a file");
    let mut again = unshare();
    again.arg(program).args(["--exact", test, "--nocapture"]);
    let output = again
        .args(peers::is_compared().then_some("--include-ignored"))
        .output()
        .expect("it ran before");
    let [printed, complained] =
        [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success() && printed.contains(" 1 passed"), "{complained}");
    eprint!("{complained}");
    false
}
