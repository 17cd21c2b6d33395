//! Tests that large values stay in the database file instead of on the heap: after a write, after a
//! member receives them from a peer, and after a defragmentation.

use std::os::unix::fs::FileExt;

use detcd_os::usage::anonymous_bytes;
use regex_lite::Regex;

use crate::locked_memory::may_lock;
use crate::support::member::{Cluster, Member, Scratch, detcd};

const VALUES: usize = 100;
const VALUE_BYTES: usize = 900_000;

fn put(member: &Member, key: usize, value: &str) {
    let answer = member.post("/v3/kv/put", &format!(r#"{{"key":"{key:04}","value":"{value}"}}"#));
    assert!(answer.contains("revision"), "{answer}");
}

fn hash(member: &Member) -> String {
    let answer = member.post("/v3/maintenance/hashkv", "{}");
    let hash = Regex::new(r#""hash":\d+"#).expect("it is one").find(&answer).expect(&answer);
    hash.as_str().to_owned()
}

/// Waits until most values are in no anonymous memory. The allocator returns memory only while it
/// is used, so the member is kept busy.
fn wait_until_values_are_in_the_file(member: &mut Member) {
    member.wait_until(|member| {
        member.get("/metrics");
        let bytes = anonymous_bytes(member.pid()).expect("it runs");
        println!("{bytes} anonymous bytes");
        bytes < (VALUES * VALUE_BYTES / 2) as u64
    });
}

#[test]
fn writes_snapshots_and_defragmentations_leave_the_values_in_the_file() {
    let scratch = Scratch::new("memory");
    let mut cluster = Cluster::new(&scratch, &["n0", "n1"]);
    let founder = format!("--initial-cluster=n0={}", cluster.peer_url(0));
    let flags = ["--snapshot-count=5", "--snapshot-catchup-entries=1", "--election-timeout=5000"];
    cluster.flags = flags.map(str::to_owned).to_vec();
    cluster.flags.extend(["--compat-version=3.7".to_owned(), founder.clone()]);
    let mut leader = cluster.start(0, &detcd());
    leader.wait_until_ready();
    for key in 0..VALUES {
        put(&leader, key, &format!("{key:04}").repeat(VALUE_BYTES / 3));
    }
    let url = cluster.peer_url(1);
    leader.post("/v3/cluster/member/add", &format!(r#"{{"peerURLs":["{url}"],"isLearner":true}}"#));
    (0..20).for_each(|key| put(&leader, VALUES + key, ""));
    wait_until_values_are_in_the_file(&mut leader);

    cluster
        .flags
        .extend([format!("{founder},n1={url}"), "--initial-cluster-state=existing".into()]);
    let mut learner = cluster.start(1, &detcd());
    learner.wait_until_it_says("serving client traffic");
    assert!(learner.log().contains("applied snapshot"));
    wait_until_values_are_in_the_file(&mut learner);

    let before = hash(&leader);
    leader.post("/v3/maintenance/defragment", "{}");
    wait_until_values_are_in_the_file(&mut leader);
    // Both files are written again.
    put(&leader, 0, "");
    let old = leader.post("/v3/maintenance/hashkv", "{}");
    assert!(!old.contains(&before), "{old}");
    let revision = 1 + VALUES + 20;
    let old = leader.post("/v3/maintenance/hashkv", &format!(r#"{{"revision":{revision}}}"#));
    assert!(old.contains(&before), "{old}");
    let read = r#"{"key":"0042","serializable":true}"#;
    for member in [&leader, &learner] {
        assert!(member.post("/v3/kv/range", read).contains(&"0042".repeat(1_000)));
    }
}

#[test]
fn a_value_that_changed_in_the_file_stops_the_member_unless_values_are_kept_in_memory() {
    for is_locked in [false].into_iter().chain(may_lock().then_some(true)) {
        let scratch = Scratch::new("changed-value");
        let mut cluster = Cluster::new(&scratch, &["n1"]);
        cluster.flags =
            vec!["--compat-version=3.7".to_owned(), format!("--memory-mlock={is_locked}")];
        let mut member = cluster.start(0, &detcd());
        member.wait_until_ready();
        put(&member, 1, &"YWFh".repeat(1_000));
        // This commit leaves an old copy of the value in a free page, as a timed commit may.
        member.post("/v3/maintenance/hash", "{}");
        // The latest megabytes stay in memory.
        (2..8).for_each(|key| put(&member, key, &"YmJi".repeat(VALUE_BYTES / 3)));
        // This waits for the commit.
        member.post("/v3/maintenance/hash", "{}");
        let path = scratch.path("n1/member/snap/db");
        let content = std::fs::read(&path).expect("it is there");
        let file = std::fs::File::options().write(true).open(&path).expect("it is there");
        for (at, bytes) in content.windows(3_000).enumerate() {
            if bytes.iter().all(|byte| *byte == b'a') {
                file.write_all_at(b"b", at as u64).expect("it is written");
            }
        }
        assert!(std::fs::read(path).expect("it is there") != content, "the value is committed");
        let read = "POST /v3/kv/range HTTP/1.0\r\nContent-Length: 14\r\n\r\n{\"key\":\"0001\"}";
        let answer = member.exchange(read).unwrap_or_default();
        assert_eq!(answer.contains("YWFh"), is_locked, "{answer}");
        if !is_locked {
            let log = member.wait_for_its_end();
            assert!(log.contains("failed to read a value from the database"), "{log}");
        }
    }
}
