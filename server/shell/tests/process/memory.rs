//! Values stay in the database's file, where the kernel can reclaim their memory, whenever a member
//! has loaded a whole database.

use detcd_os::usage::anonymous_bytes;
use regex::Regex;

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
fn a_received_snapshot_and_a_defragmentation_leave_the_values_in_the_file() {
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
    assert!(anonymous_bytes(leader.pid()) > Some((VALUES * VALUE_BYTES) as u64));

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
    // Both files are written again, and the hash of a new revision reads every value.
    put(&leader, 0, "");
    let old = leader.post("/v3/maintenance/hashkv", "{}");
    assert!(!old.contains(&before), "{old}");
    let revision = 1 + VALUES + 20;
    let old = leader.post("/v3/maintenance/hashkv", &format!(r#"{{"revision":{revision}}}"#));
    assert!(old.contains(&before), "{old}");
    let read = r#"{"key":"0042","serializable":true}"#;
    assert!(learner.post("/v3/kv/range", read).contains(&"0042".repeat(1_000)));
}
