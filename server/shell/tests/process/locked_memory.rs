//! `--memory-mlock` either locks all of a member's memory, or ends its start.

use std::process::Command;

use rustix::process::{Resource, getrlimit};
use rustix::thread::{CapabilitySet, capabilities};
use scripts::peers;

use crate::support::member::{Cluster, Member, Scratch, detcd, free_port};

/// Whether members may lock any amount of memory. If not, says that the test is skipped. Even in
/// CI, an ordinary user cannot get that right.
pub fn may_lock() -> bool {
    let is_capable =
        capabilities(None).expect("Linux has them").effective.contains(CapabilitySet::IPC_LOCK);
    // A capability within a user namespace does not lift the limit.
    let users = std::fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    let may = getrlimit(Resource::Memlock).maximum.is_none()
        || is_capable && users.contains(&u32::MAX.to_string());
    if !may {
        eprintln!("not tested with locked memory: that needs `ulimit -l unlimited` or root");
    }
    may
}

/// A figure of `/proc/PID/smaps_rollup`, in kB.
fn kilobytes(member: &Member, name: &str) -> u64 {
    let page = std::fs::read_to_string(format!("/proc/{}/smaps_rollup", member.pid()));
    let page = page.expect("it runs");
    let line = page.lines().find_map(|line| line.strip_prefix(name)).expect(name);
    line.trim_end_matches("kB").trim().parse().expect("a number")
}

#[test]
fn values_are_locked_after_a_write_and_after_a_restart() {
    if !may_lock() {
        return;
    }
    let scratch = Scratch::new("locked");
    let mut cluster = Cluster::new(&scratch, &["n1"]);
    cluster.flags = ["--compat-version=3.7", "--memory-mlock"].map(str::to_owned).to_vec();
    let mut member = cluster.start(0, &detcd());
    member.wait_until_ready();
    let before = kilobytes(&member, "Locked:");
    let value = "YWFh".repeat(350_000);
    for key in 0..40 {
        let answer =
            member.post("/v3/kv/put", &format!(r#"{{"key":"{key:04}","value":"{value}"}}"#));
        assert!(answer.contains("revision"), "{answer}");
    }
    assert!(kilobytes(&member, "Locked:") >= before + 40_000);
    member.terminate();
    let mut member = cluster.start(0, &detcd());
    member.wait_until_ready();
    assert!(kilobytes(&member, "Locked:") >= 40_000);
}

#[test]
fn a_limit_on_locked_memory_ends_the_start_with_a_remedy() {
    // In a user namespace, not even root is exempt from the limit.
    let limited = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "sh", "-c", r#"ulimit -l 64 && exec "$@""#, "sh"]);
        command
    };
    if !limited().arg("true").output().is_ok_and(|output| output.status.success()) {
        return peers::skip("it needs `unshare` and user namespaces");
    }
    let scratch = Scratch::new("limited");
    for (compat, flag) in [("3.5", "--experimental-memory-mlock"), ("3.7", "--memory-mlock")] {
        let mut server = limited();
        server.arg(detcd()).args(["--compat-version", compat, flag]).current_dir(scratch.path(""));
        for name in ["listen-client-urls", "advertise-client-urls", "listen-peer-urls"] {
            server.arg(format!("--{name}=http://127.0.0.1:{}", free_port()));
        }
        let log = Member::proxy(server, 0, scratch.path("log")).wait_for_its_end();
        let last = log.lines().last().unwrap_or_default();
        for text in ["cannot lock memory", "LimitMEMLOCK=infinity", flag] {
            assert!(last.contains(text), "{log}");
        }
    }
}
