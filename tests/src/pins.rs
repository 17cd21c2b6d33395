//! Tests that `scripts/peers.sh` provides exactly the etcd releases whose versions detcd reports.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use detcd::config::CompatVersion;
use detcd::version::Version;

/// Whether `peers.sh` hands out a user's etcd that reports `version`, when asked for `minor`.
fn is_handed_out(minor: &str, version: &str) -> bool {
    let cache = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/tmp/pins").join(version);
    let etcd = cache.join("detcd-peers").join(minor).join("etcd");
    std::fs::create_dir_all(etcd.parent().unwrap()).unwrap();
    // Another process writes the script: one that this process has open cannot be executed.
    let script = format!("#!/bin/sh\necho etcd Version: {version}");
    let mut write = Command::new("sh");
    write.args(["-c", "echo \"$0\" >\"$1\"", &script]).arg(&etcd).status().unwrap();
    std::fs::set_permissions(&etcd, PermissionsExt::from_mode(0o755)).unwrap();
    let mut peers = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/peers.sh"));
    peers.args(["--no-build", minor]).env("XDG_CACHE_HOME", &cache).env_remove("DETCD_PEERS_DIR");
    assert!(!peers.output().unwrap().status.success(), "the cache holds only pinned builds");
    peers.env("XDG_CACHE_HOME", cache.join("empty"));
    peers.env("DETCD_PEERS_DIR", cache.join("detcd-peers")).output().unwrap().status.success()
}

#[test]
fn the_pinned_patch_is_the_reported_version_and_no_other_is_handed_out() {
    for compat in [CompatVersion::V3_5, CompatVersion::V3_6, CompatVersion::V3_7] {
        let reported = Version::parse(compat.server_version()).unwrap();
        assert!(is_handed_out(compat.name(), &reported.to_string()), "{reported} is not pinned");
        for patch in [reported.patch - 1, reported.patch * 10] {
            let other = Version { patch, ..reported.clone() };
            assert!(!is_handed_out(compat.name(), &other.to_string()), "{other}");
        }
    }
}
