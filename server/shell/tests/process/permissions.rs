//! Tests that detcd and detcdutl need no more file permissions than etcd and etcdutl.

use std::path::Path;
use std::process::Command;

use rustix::thread::{
    CapabilitySet, capabilities, remove_capability_from_bounding_set, set_capabilities,
};

use super::ask;
use crate::support::member::{Cluster, Member, Scratch, detcd, detcdutl};

/// Runs a test whose processes are bound by the modes of their own files, even if they are root's.
/// It gets a thread of its own, because capabilities belong to a thread.
fn unprivileged(name: &str, test: fn(&Scratch)) {
    let scratch = Scratch::new(name);
    let confined = || {
        if rustix::process::geteuid().is_root() {
            let mut sets = capabilities(None).expect("a thread has capabilities");
            for capability in [CapabilitySet::DAC_OVERRIDE, CapabilitySet::DAC_READ_SEARCH] {
                remove_capability_from_bounding_set(capability).expect("root may drop it");
                sets.inheritable.remove(capability);
            }
            set_capabilities(None, sets).expect("anybody may drop them");
        }
        shell(&scratch, "touch probe && chmod 0 probe && ! cat probe");
        test(&scratch);
    };
    let ended = std::thread::scope(|scope| scope.spawn(confined).join());
    ask(Path::new("chmod"), &["-R", "u+rwx", &scratch.path("").to_string_lossy()]);
    ended.expect("the test passes");
}

/// Runs a script in the directory, with `detcdutl` as `utl`. Each of its commands must succeed.
fn shell(scratch: &Scratch, script: &str) {
    let script = format!("utl() {{ \"$0\" \"$@\"; }}\n{script}");
    let mut command = Command::new("sh");
    command.args(["-exc", &script]).arg(detcdutl()).current_dir(scratch.path(""));
    let output = command.output().expect("there is a shell");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Starts the member, and writes more entries than `--snapshot-count=5` keeps without a snapshot.
fn serving(cluster: &Cluster) -> Member {
    let mut member = cluster.start(0, &detcd());
    member.wait_until_ready();
    for _ in 0..10 {
        let put = member.post("/v3/kv/put", r#"{"key":"YQ==","value":"Yg=="}"#);
        assert!(put.starts_with("HTTP/1.1 200"), "{put}");
    }
    member
}

#[test]
fn directories_above_the_data_need_not_be_readable() {
    unprivileged("ancestors", |scratch| {
        shell(scratch, "chmod 300 .");
        let mut member = serving(&Cluster::new(scratch, &["n1"]));
        let answer = member.post("/v3/maintenance/defragment", "{}");
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        member.terminate();
        shell(scratch, "utl defrag --data-dir n1");
        shell(scratch, "utl snapshot restore n1/member/snap/db --skip-hash-check --data-dir r");
    });
}

#[test]
fn relative_paths_need_no_access_above_the_working_directory() {
    unprivileged("relative", |scratch| {
        serving(&Cluster::new(scratch, &["n1"])).terminate();
        let script = "cd n1; chmod 0 ..
            utl snapshot restore member/snap/db --skip-hash-check --data-dir r
            utl defrag --data-dir r";
        shell(scratch, script);
    });
}

#[test]
fn the_tool_only_reads_a_backup_and_a_log() {
    unprivileged("read-only", |scratch| {
        serving(&Cluster::new(scratch, &["n1"])).terminate();
        shell(scratch, "mkdir b; cp n1/member/snap/db b; chmod -R a-w b n1/member/wal");
        let other_reader = std::fs::File::open(scratch.path("b/db")).unwrap();
        other_reader.lock_shared().unwrap();
        let script = "utl snapshot status b/db
            utl hashkv b/db
            utl snapshot restore b/db --skip-hash-check --data-dir r 2>warnings
            grep 'caches such as those of Kubernetes' warnings
            utl migrate --data-dir n1 --target-version 3.5 --force";
        shell(scratch, script);
    });
}

#[test]
fn a_member_starts_from_read_only_snap_files() {
    unprivileged("snap-files", |scratch| {
        let mut cluster = Cluster::new(scratch, &["n1"]);
        // 3.7 would not read them.
        cluster.flags = ["--compat-version=3.6", "--snapshot-count=5"].map(str::to_owned).to_vec();
        let mut member = serving(&cluster);
        member.wait_until_it_says("saved snapshot");
        member.terminate();
        shell(scratch, "chmod 400 n1/member/snap/*.snap");
        let log = serving(&cluster).log();
        assert!(!log.contains("failed to read a snap file"), "{log}");
    });
}
