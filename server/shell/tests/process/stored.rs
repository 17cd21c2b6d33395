//! Tests that the data directories of earlier versions of detcd open, with all that they held.
//!
//! Each release has a directory in `tests/fixtures/detcd`. `member.tar.gz` is the data directory of
//! a member that was killed, and `contents.json` is what that member served just before. To add
//! them, run these tests with `DETCD_STORE=0.3.0=/path/to/its/detcd`.

use std::fs::File;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde_json::{Value, json};

use crate::support::member::{Cluster, Member, Scratch, detcd};

/// The value that was written last. Only the log has it.
const UNCOMMITTED: &str = "the database has not committed this";
/// A value that has a page of its own, so that later commits leave it in place.
const LARGE: [u8; 9_000] = [b'L'; 9_000];
const COMPACTED: i64 = 5;

fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/detcd")
}

fn encoded(bytes: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// A client of the JSON gateway.
struct Client<'a> {
    member: &'a Member,
    token: String,
}

impl<'a> Client<'a> {
    /// Logs in as a user whose password is its name, backwards.
    fn of(member: &'a Member, user: &str) -> Client<'a> {
        let password: String = user.chars().rev().collect();
        let anonymous = Client { member, token: String::new() };
        let login =
            anonymous.call("auth/authenticate", json!({"name": user, "password": password}));
        Client { member, token: login["token"].as_str().expect("it has a token").to_owned() }
    }

    fn try_call(&self, path: &str, request: &Value) -> Value {
        let token = &self.token;
        let body = request.to_string();
        let length = body.len();
        let head = format!("Authorization: {token}\r\nContent-Length: {length}");
        let request = format!("POST /v3/{path} HTTP/1.0\r\n{head}\r\n\r\n{body}");
        let response = self.member.exchange(&request).expect("it answers");
        let (_, body) = response.split_once("\r\n\r\n").expect("it has a body");
        serde_json::from_str(body).expect(body)
    }

    /// The response without its header, whose term changes with each start.
    fn call(&self, path: &str, request: Value) -> Value {
        let mut response = self.try_call(path, &request);
        let header = response.as_object_mut().and_then(|fields| fields.remove("header"));
        assert!(header.is_some(), "{path} {request}: {response}");
        response
    }

    fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, lease: i64) {
        self.call("kv/put", json!({"key": encoded(key), "value": encoded(value), "lease": lease}));
    }

    /// The details of each entry of a list.
    fn each(&self, list: &str, field: &str, path: &str, ask: fn(&Value) -> Value) -> Vec<Value> {
        let listed = self.call(list, json!({}));
        let mut entries = listed[field].as_array().expect("it lists some").clone();
        entries.sort_by_key(Value::to_string);
        entries.iter().map(|entry| json!([entry, self.call(path, ask(entry))])).collect()
    }
}

/// Everything that a member knows, with the keys as they were at each revision up to `revision`.
fn contents(member: &Member, revision: i64) -> Value {
    let root = Client::of(member, "root");
    let all_at = |at: i64| json!({"key": "AA==", "range_end": "AA==", "revision": at});
    let mut history = Vec::new();
    let mut before = Vec::new();
    for at in COMPACTED..=revision {
        let now = root.call("kv/range", all_at(at))["kvs"].as_array().expect("keys").clone();
        let missing = |from: &[Value], to: &[Value]| {
            Vec::from_iter(from.iter().filter(|pair| !to.contains(pair)).cloned())
        };
        let gone = missing(&before, &now).into_iter().map(|pair| pair["key"].clone());
        history.push(json!({"at": at, "old": Vec::from_iter(gone), "new": missing(&now, &before)}));
        before = now;
    }
    let with_keys = |lease: &Value| json!({"ID": lease["ID"], "keys": true});
    let mut leases = root.each("lease/leases", "leases", "lease/timetolive", with_keys);
    for lease in &mut leases {
        lease[1]["TTL"].take();
        lease[1]["keys"].as_array_mut().into_iter().for_each(|it| it.sort_by_key(Value::to_string));
    }
    let mut members = root.call("cluster/member/list", json!({}));
    members["members"][0]["clientURLs"].take();
    let reader = Client::of(member, "reader");
    let may_read = |key| reader.try_call("kv/range", &json!({"key": encoded(key)}))["code"].clone();
    json!({
        "revision": revision,
        "history": history,
        "before the compaction": root.try_call("kv/range", &all_at(COMPACTED - 1))["message"],
        "hash": root.call("maintenance/hashkv", json!({"revision": revision})),
        "leases": leases,
        "users": root.each("auth/user/list", "users", "auth/user/get", |it| json!({"name": it})),
        "roles": root.each("auth/role/list", "roles", "auth/role/get", |it| json!({"role": it})),
        "auth": root.call("auth/status", json!({})),
        "error codes of the reader": [may_read("app/0"), may_read("large")],
        "members": members,
        "alarms": root.call("maintenance/alarm", json!({})),
    })
}

fn current_revision(member: &Member) -> i64 {
    let response = Client::of(member, "root").try_call("kv/range", &json!({"key": "AA=="}));
    response["header"]["revision"].as_str().and_then(|it| it.parse().ok()).expect("a revision")
}

/// Gives a new member a history, leases, users and Raft snapshots.
fn fill(member: &Member) {
    let client = Client { member, token: String::new() };
    for lease in [7, 8, 9] {
        client.call("lease/grant", json!({"ID": lease, "TTL": lease * 10_000}));
    }
    client.put("large", LARGE, 0);
    client.put([0xff, 0, b'\n'], "", 7);
    for round in 0..40 {
        client.put(format!("app/{}", round % 12), format!("round {round}"), [0, 7, 9][round % 3]);
    }
    client.call("kv/deleterange", json!({"key": encoded("app/3"), "range_end": encoded("app/5")}));
    let put = |key| json!({"request_put": {"key": encoded(key), "value": encoded("both")}});
    client.call("kv/txn", json!({"success": [put("app/3"), put("txn")]}));
    client.call("lease/revoke", json!({"ID": 9}));
    client.call("kv/compaction", json!({"revision": COMPACTED, "physical": true}));
    for user in ["root", "reader"] {
        let password: String = user.chars().rev().collect();
        client.call("auth/user/add", json!({"name": user, "password": password}));
        client.call("auth/role/add", json!({"name": user}));
        client.call("auth/user/grant", json!({"user": user, "role": user}));
    }
    let perm = json!({"permType": "READ", "key": encoded("app/"), "range_end": encoded("app0")});
    client.call("auth/role/grant", json!({"name": "reader", "perm": perm}));
    client.call("auth/enable", json!({}));
}

fn cluster(scratch: &Scratch, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(scratch, &["n1"]);
    let all = ["--compat-version=3.7", "--bcrypt-cost=4"].iter().chain(flags);
    cluster.flags = all.map(ToString::to_string).collect();
    cluster
}

fn started(cluster: &Cluster, program: &Path) -> Member {
    let mut member = cluster.start(0, program);
    member.wait_until_it_says("serving client traffic");
    member
}

/// Writes the fixture of a release with its own program.
fn store(release: &str, program: &Path) {
    let scratch = Scratch::new("store");
    let mut member = started(&cluster(&scratch, &["--snapshot-count=20"]), program);
    fill(&member);
    member.terminate();
    let mut member = started(&cluster(&scratch, &["--backend-batch-interval=1h"]), program);
    let root = Client::of(&member, "root");
    root.call("lease/grant", json!({"ID": 10, "TTL": 100_000}));
    root.call("auth/user/add", json!({"name": "latest", "password": "tsetal"}));
    root.put("latest", UNCOMMITTED, 10);
    let contents = contents(&member, current_revision(&member));
    member.kill();

    let fixture = fixtures().join(release);
    std::fs::create_dir_all(&fixture).expect("it is made");
    std::fs::write(fixture.join("contents.json"), format!("{contents:#}\n")).expect("written");
    let file = File::create(fixture.join("member.tar.gz")).expect("it is made");
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::best()));
    archive.mode(tar::HeaderMode::Deterministic);
    archive.append_dir_all("member", scratch.path("n1/member")).expect("it is written");
    archive.into_inner().and_then(GzEncoder::finish).expect("it is written");
}

fn position(bytes: &[u8], part: &[u8]) -> Option<usize> {
    bytes.windows(part.len()).position(|window| window == part)
}

fn open_and_compare(fixture: &Path) {
    let scratch = Scratch::new("stored");
    let archive = File::open(fixture.join("member.tar.gz")).expect("it is there");
    tar::Archive::new(GzDecoder::new(archive)).unpack(scratch.path("n1")).expect("it unpacks");
    let expected = std::fs::read(fixture.join("contents.json")).expect("it is there");
    let expected: Value = serde_json::from_slice(&expected).expect("it is JSON");
    let revision = expected["revision"].as_i64().expect("it has a revision");
    let database = scratch.path("n1/member/snap/db");
    let read = || std::fs::read(&database).expect("it is there");
    assert_eq!(position(&read(), UNCOMMITTED.as_bytes()), None, "the end was unclean");

    let cluster = cluster(&scratch, &[]);
    let mut member = started(&cluster, &detcd());
    assert!(member.log().contains("Skipping snapshot backend"), "it has a Raft snapshot");
    assert_eq!(current_revision(&member), revision, "{fixture:?}");
    assert_eq!(contents(&member, revision), expected, "{fixture:?}");
    Client::of(&member, "root").put("today", "written", 0);
    member.terminate();
    let mut member = started(&cluster, &detcd());
    assert_eq!(current_revision(&member), revision + 1, "{fixture:?}");
    assert_eq!(contents(&member, revision), expected, "{fixture:?}, after a write");
    member.terminate();

    // Whatever the old version recorded, its values now have a checksum.
    let mut bytes = read();
    while let Some(at) = position(&bytes, &LARGE) {
        bytes[at + LARGE.len() / 2] = b'X';
    }
    std::fs::write(&database, bytes).expect("it is written");
    let log = cluster.start(0, &detcd()).wait_for_its_end();
    assert!(log.contains("its pages differ from what was written"), "{fixture:?}: {log}");
}

#[test]
fn the_directories_of_earlier_versions_open_whole_and_are_then_protected() {
    if let Ok(setting) = std::env::var("DETCD_STORE") {
        let (release, program) = setting.split_once('=').expect("it is RELEASE=PROGRAM");
        store(release, Path::new(program));
    }
    let releases = std::fs::read_dir(fixtures()).expect("it is there");
    let releases: Vec<_> = releases.map(|entry| entry.expect("it is listed").path()).collect();
    releases.iter().for_each(|release| open_and_compare(release));
    for first in ["0.2.0", "0.3.0", "0.4.0"] {
        assert!(releases.contains(&fixtures().join(first)), "{first} has no fixture");
    }
}
