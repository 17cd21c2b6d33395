//! Tests that a value which is damaged on a real disk reaches no client, backup or peer, and that
//! the remedy in the member's log works.

use std::os::unix::fs::FileExt;
use std::path::Path;

use regex_lite::Regex;

use crate::support::member::{Cluster, Member, Scratch, command, detcd, detcdutl};

/// The value of `KEY` is this many times the letter `a`, which is `YWFh` for three in base64.
const VALUE_BYTES: usize = 300_000;
const KEY: &str = r#"{"key":"a2V5"}"#;
const REMEDY: &str = "replace this member: remove it with `etcdctl member remove`";
const REFUSAL: &str = "its pages differ from what was written";

fn put_value(member: &Member) {
    let value = "YWFh".repeat(VALUE_BYTES / 3);
    let answer = member.post("/v3/kv/put", &format!(r#"{{"key":"a2V5","value":"{value}"}}"#));
    assert!(answer.contains("revision"), "{answer}");
}

fn has_value(member: &Member) -> bool {
    member.post("/v3/kv/range", KEY).contains(&"YWFh".repeat(VALUE_BYTES / 3))
}

/// Changes one byte in each copy of the value, once the member has committed it.
fn damage(member: &Member, database: &Path) {
    assert!(has_value(member));
    // This waits for the commit.
    member.post("/v3/maintenance/hash", "{}");
    let content = std::fs::read(database).expect("it is there");
    let file = std::fs::File::options().write(true).open(database).expect("it is there");
    let mut at = 0;
    let mut copies = 0;
    for run in content.chunk_by(|one, next| one == next) {
        if run[0] == b'a' && run.len() >= VALUE_BYTES {
            file.write_all_at(b"b", (at + run.len() / 2) as u64).expect("it is written");
            copies += 1;
        }
        at += run.len();
    }
    assert!(copies > 0, "the value is committed");
}

fn field(answer: &str, name: &str) -> String {
    let pattern = Regex::new(&format!(r#""{name}":"?(\d+)"#)).expect("it is one");
    pattern.captures(answer).expect(answer)[1].to_owned()
}

fn hash(member: &Member) -> String {
    field(&member.post("/v3/maintenance/hashkv", "{}"), "hash")
}

fn id(member: &Member) -> String {
    field(&member.post("/v3/maintenance/status", "{}"), "member_id")
}

#[test]
fn a_damaged_value_gets_into_no_hash_backup_or_copy_and_prevents_a_restart() {
    let scratch = Scratch::new("damaged-value");
    let cluster = Cluster::new(&scratch, &["n1"]);
    let database = scratch.path("n1/member/snap/db");
    let mut member = cluster.start(0, &detcd());
    member.wait_until_ready();
    put_value(&member);
    let intact = hash(&member);
    damage(&member, &database);

    assert_ne!(hash(&member), intact);
    assert!(member.log().contains(REMEDY));
    for call in ["snapshot", "defragment"] {
        let answer = member.post(&format!("/v3/maintenance/{call}"), "{}");
        assert!(answer.contains("differs from what was written"), "{call}: {answer}");
    }
    assert!(has_value(&member), "the copy in memory is intact");
    member.kill();

    for _ in 0..2 {
        let log = cluster.start(0, &detcd()).wait_for_its_end();
        let last = log.lines().last().expect("it has a log");
        assert!(last.contains(REFUSAL) && last.contains(REMEDY), "{log}");
    }
    for line in [
        "snapshot status n1/member/snap/db",
        "snapshot restore n1/member/snap/db --skip-hash-check --data-dir restored",
        "defrag --data-dir n1",
    ] {
        let mut tool = command(&detcdutl());
        let output = tool.args(line.split(' ')).current_dir(scratch.path("")).output();
        let output = output.expect("the tool runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(REFUSAL), "{line}: {said}");
    }
}

#[test]
fn the_periodic_check_names_the_damaged_member_and_the_remedy_heals_the_cluster() {
    let scratch = Scratch::new("damaged-member");
    let names = ["n0", "n1", "n2"];
    let mut cluster = Cluster::new(&scratch, &names);
    cluster.flags = vec!["--corrupt-check-time=500ms".to_owned()];
    let mut members = cluster.start_all(&[&detcd(); 3]);
    members.iter_mut().for_each(Member::wait_until_ready);
    put_value(&members[0]);
    let damaged = id(&members[2]);
    damage(&members[2], &scratch.path("n2/member/snap/db"));
    let alarms = |member: &Member| member.post("/v3/maintenance/alarm", "{}");
    members[0].wait_until(|member| alarms(member).contains("CORRUPT"));
    assert_eq!(field(&alarms(&members[0]), "memberID"), damaged);
    assert!(members[2].log().contains(REMEDY));

    members[2].kill();
    // A cluster refuses changes until its members have been connected for five seconds.
    let change = |member: &mut Member, path: &str, body: String, done: &str| {
        member.wait_until(|member| {
            let answer = member.post(path, &body);
            answer.starts_with("HTTP/1.1 200") || answer.contains(done)
        });
    };
    let remove = format!(r#"{{"ID":"{damaged}"}}"#);
    change(&mut members[0], "/v3/cluster/member/remove", remove, "member not found");
    cluster.forget(2);
    let add = format!(r#"{{"peerURLs":["{}"]}}"#, cluster.peer_url(2));
    change(&mut members[0], "/v3/cluster/member/add", add, "already exists");
    cluster.flags.push("--initial-cluster-state=existing".to_owned());
    // Both peers must know of the new member before it asks one of them.
    members[1].post("/v3/cluster/member/list", r#"{"linearizable":true}"#);
    members[2] = cluster.start(2, &detcd());
    members[2].wait_until_it_says("serving client traffic");
    let disarm = format!(r#"{{"action":"DEACTIVATE","memberID":"{damaged}","alarm":"CORRUPT"}}"#);
    members[0].post("/v3/maintenance/alarm", &disarm);

    members.iter_mut().for_each(Member::wait_until_ready);
    assert!(has_value(&members[2]));
    assert_eq!(hash(&members[2]), hash(&members[0]));
    put_value(&members[2]);
}
