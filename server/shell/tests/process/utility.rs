//! The small commands of `detcdutl`.

use scripts::peers;

use super::ask;
use super::member::{Cluster, Scratch, detcd, detcdutl};

#[test]
fn a_defragmented_database_is_smaller_and_has_the_same_hash() {
    let scratch = Scratch::new("defrag");
    let mut member = Cluster::new(&scratch, &["n1"]).start(0, &detcd());
    member.wait_until_ready();
    member.post("/v3/kv/put", &format!(r#"{{"key":"YQ==","value":"{}"}}"#, "eHh4".repeat(100_000)));
    // The large value is in the file from here on.
    member.post("/v3/maintenance/defragment", "{}");
    member.post("/v3/kv/put", r#"{"key":"YQ==","value":"Yg=="}"#);
    member.post("/v3/kv/compaction", r#"{"revision":3,"physical":true}"#);
    member.post("/v3/kv/put", r#"{"key":"Yg==","value":"Yg=="}"#);
    member.terminate();
    let directory = scratch.path("n1").display().to_string();
    let file = format!("{directory}/member/snap/db");
    let size = || std::fs::metadata(&file).expect("it is there").len();
    let hashes = |tool| {
        ["simple", "json", "fields", "table"].map(|form| ask(tool, &["hashkv", &file, "-w", form]))
    };
    let own = detcdutl();
    let (large, before) = (size(), hashes(&own));
    let said = ask(&own, &["defrag", "--data-dir", &directory]);
    assert!(size() < large, "{} of {large}", size());
    assert_eq!(hashes(&own), before);
    let Some(theirs) = peers::tool("defragmented", "etcdutl", &peers::minor()) else { return };
    assert_eq!(said, ask(&theirs, &["defrag", "--data-dir", &directory]));
    // That one has no such command.
    if peers::minor() != "3.5" {
        assert_eq!(before, hashes(&theirs));
    }
}

#[test]
fn the_tool_tells_its_version_and_completes_its_commands() {
    let (version, minor) = (ask(&detcdutl(), &["version"]), peers::minor());
    assert!(version.starts_with(&format!("etcdutl version: {minor}.")), "{version}");
    assert!(version.ends_with(&format!("\nAPI version: {minor}\n")), "{version}");
    for shell in ["bash", "zsh", "fish", "powershell"] {
        assert!(ask(&detcdutl(), &["completion", shell]).contains("bump-revision"), "{shell}");
    }
}
