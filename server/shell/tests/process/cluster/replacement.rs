//! Tests a rolling replacement of etcd by detcd, and back, in clusters that have been in use.
//!
//! The tests take minutes. `DETCD_REPLACE` lists the releases of etcd to replace, as in
//! `"3.5.0 3.6 3.5.16/3.6"`. A version after a slash is detcd's `--compat-version`. With
//! `DETCD_FIXTURES=DIR`, they also save a data directory that etcd wrote, for
//! `tests/fixtures/directories`.

use std::path::{Path, PathBuf};
use std::process::Command;

use scripts::peers;
use serde_json::{Value, json};

use crate::ask;
use crate::support::member::{Cluster, Member, Scratch, detcd, exchange};

const NAMES: [&str; 4] = ["n1", "n2", "n3", "n4"];
/// The members that every past ends with.
const THREE: [usize; 3] = [0, 1, 2];
const SNAPSHOT_COUNT: usize = 5;

/// Whether members take raft snapshots during a trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Snapshots {
    None,
    Frequent,
}

/// A cluster of one etcd release, to be replaced.
struct Trial {
    members: [Option<Member>; 4],
    cluster: Cluster,
    scratch: Scratch,
    release: String,
    compat: String,
    etcd: PathBuf,
    snapshots: Snapshots,
    /// How many keys were acknowledged.
    written: usize,
}

/// Runs `story` for each requested release, with and without raft snapshots.
fn for_each_trial(name: &str, story: impl Fn(&mut Trial)) {
    let releases = std::env::var("DETCD_REPLACE").unwrap_or_else(|_| peers::minor());
    for version in releases.split_whitespace() {
        let (release, compat) = version.split_once('/').unwrap_or((version, &version[..3]));
        for snapshots in [Snapshots::None, Snapshots::Frequent] {
            println!("{name}: etcd {release}, detcd as {compat}, snapshots: {snapshots:?}");
            let scratch = Scratch::new(&format!("replacement-{name}"));
            story(&mut Trial {
                members: Default::default(),
                cluster: Cluster::new(&scratch, &NAMES),
                scratch,
                release: release.to_owned(),
                compat: compat.to_owned(),
                etcd: peers::of_release("etcd", release),
                snapshots,
                written: 0,
            });
        }
    }
}

/// The JSON in an HTTP response; null if there is none.
fn body(response: &str) -> Value {
    let (_, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    let json = body.find(['{', '[']).map_or("", |at| &body[at..]);
    let first = serde_json::Deserializer::from_str(json).into_iter().next();
    first.and_then(Result::ok).unwrap_or_default()
}

/// The members as one of them lists them for its peers.
fn listed(member: &Member) -> Vec<Value> {
    let response = exchange(member.peer_port, "GET /members HTTP/1.0\r\n\r\n").unwrap_or_default();
    body(&response).as_array().cloned().unwrap_or_default()
}

/// Whether a put is acknowledged within two seconds.
fn put(member: &Member, key: &str) -> bool {
    let request = json!({ "key": key, "value": "dg==" }).to_string();
    let response = member.exchange(&format!(
        "POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nConnection: close\r\nGrpc-Timeout: 2S\r\n\
         Content-Length: {}\r\n\r\n{request}",
        request.len()
    ));
    response.is_some_and(|response| response.starts_with("HTTP/1.1 200"))
}

impl Trial {
    fn member(&mut self, index: usize) -> &mut Member {
        self.members[index].as_mut().expect("it runs")
    }

    fn initial_cluster(&self, indexes: &[usize]) -> String {
        let member = |index: &usize| format!("{}={}", NAMES[*index], self.cluster.peer_url(*index));
        format!("--initial-cluster={}", indexes.iter().map(member).collect::<Vec<_>>().join(","))
    }

    fn start(&mut self, index: usize, program: &Path, flags: &[&str]) {
        let mut all = vec!["--strict-reconfig-check=false".to_owned()];
        if self.snapshots == Snapshots::Frequent {
            all.push(format!("--snapshot-count={SNAPSHOT_COUNT}"));
        }
        if program == detcd() {
            all.push(format!("--compat-version={}", self.compat));
        }
        all.extend(flags.iter().map(|flag| (*flag).to_owned()));
        self.cluster.flags = all;
        self.members[index] = Some(self.cluster.start(index, program));
    }

    fn stop(&mut self, index: usize) {
        self.members[index].take().expect("it runs").terminate();
    }

    fn restart(&mut self, index: usize, program: &Path, flags: &[&str]) {
        self.stop(index);
        self.start(index, program, flags);
        self.write(index);
    }

    /// Writes a new key through a member.
    fn write(&mut self, index: usize) {
        // Valid as base64.
        let key = format!("a{:03}", self.written);
        self.member(index).wait_until(|member| put(member, &key));
        self.written += 1;
    }

    /// Writes enough for a raft snapshot, if these are frequent.
    fn write_many(&mut self) {
        (0..2 * SNAPSHOT_COUNT).for_each(|_| self.write(0));
    }

    fn found(&mut self, indexes: &[usize], program: &Path, flags: &[&str]) {
        let initial = self.initial_cluster(indexes);
        indexes
            .iter()
            .for_each(|index| self.start(*index, program, &[&[&*initial], flags].concat()));
        indexes.iter().for_each(|index| self.write(*index));
    }

    /// The first member's entry for another.
    fn entry(&mut self, index: usize) -> Option<Value> {
        let url = self.cluster.peer_url(index);
        listed(self.member(0)).into_iter().find(|member| member["peerURLs"][0] == url)
    }

    /// Repeats a membership request at the first member until its list shows the effect.
    fn change(&mut self, verb: &str, request: &Value, is_done: impl Fn(&[Value]) -> bool) {
        self.member(0).wait_until(|member| {
            if !is_done(&listed(member)) {
                member.post(&format!("/v3/cluster/member/{verb}"), &request.to_string());
            }
            is_done(&listed(member))
        });
    }

    /// Adds a member with the given fields of a request, and returns its ID.
    fn add(&mut self, index: usize, mut request: Value) -> Value {
        let url = self.cluster.peer_url(index);
        request["peerURLs"] = json!([url]);
        self.change("add", &request, |all| all.iter().any(|it| it["peerURLs"][0] == url));
        self.entry(index).expect("it was added")["id"].clone()
    }

    /// Starts an added member. All before it are members.
    fn join(&mut self, index: usize, program: &Path) {
        self.cluster.forget(index);
        let initial = self.initial_cluster(&(0..=index).collect::<Vec<_>>());
        self.start(index, program, &[&initial, "--initial-cluster-state=existing"]);
    }

    fn join_as_learner(&mut self, index: usize, program: &Path) {
        let id = self.add(index, json!({ "isLearner": true }));
        // A second learner is refused, but its entry stays in the log.
        let second = json!({ "peerURLs": ["http://127.0.0.1:9"], "isLearner": true });
        self.member(0).wait_until(|member| {
            member.post("/v3/cluster/member/add", &second.to_string()).contains("too many learner")
        });
        self.join(index, program);
        let is_voter = |listed: &Value| listed["id"] == id && listed["isLearner"] != true;
        self.change("promote", &json!({ "ID": id.to_string() }), |all| all.iter().any(is_voter));
        self.write(index);
    }

    fn grow_by_learners(&mut self, program: &Path) {
        self.found(&[0], program, &[]);
        [1, 2].into_iter().for_each(|index| self.join_as_learner(index, program));
    }

    /// The release before this one. For 3.6 it is one that does not record promotions.
    fn older_etcd(&self) -> PathBuf {
        let older = [("3.5", "3.4"), ("3.6", "3.5.16"), ("3.7", "3.6")];
        let older = older.iter().find(|(minor, _)| self.release.starts_with(minor));
        peers::of_release("etcd", older.expect("a known release").1)
    }

    fn upgrade(&mut self) {
        let etcd = self.etcd.clone();
        // 3.6 counts the learners that 3.5.16 has left in its database.
        let flags: &[&str] =
            if self.release.starts_with("3.6") { &["--max-learners=2"] } else { &[] };
        THREE.into_iter().for_each(|index| self.restart(index, &etcd, flags));
    }

    /// Waits until a member lists exactly the running ones as voters, and has every key.
    fn check(&mut self, index: usize) {
        let running = self.members.iter().zip(0..).filter_map(|(member, index)| {
            let peer = self.cluster.peer_url(index);
            let client = member.as_ref()?.client_url();
            Some(json!({ "name": NAMES[index], "peerURLs": [peer], "clientURLs": [client] }))
        });
        let expected: Vec<Value> = running.collect();
        self.member(index).wait_until(|member| {
            let mut found = listed(member);
            found.iter_mut().for_each(|it| drop(it.as_object_mut().map(|it| it.remove("id"))));
            found.sort_by_key(|it| it["name"].to_string());
            found == expected
        });
        let count = self.written.to_string();
        let range = r#"{"key":"aAAA","range_end":"bAAA","count_only":true}"#;
        self.member(index)
            .wait_until(|member| body(&member.post("/v3/kv/range", range))["count"] == count);
    }

    /// Pauses all other members. This one must give up its leader and acknowledge no write.
    fn check_without_quorum(&mut self, index: usize) {
        let signal = |trial: &Trial, signal| {
            let others = trial.members.iter().zip(0..).filter(|(_, other)| *other != index);
            others.flat_map(|(member, _)| member).for_each(|member| member.signal(signal));
        };
        signal(self, "-STOP");
        // A signal takes effect some time after it is sent. The only voter would stay its leader.
        let has_no_leader =
            |member: &Member| member.get("/metrics").contains("\netcd_server_has_leader 0");
        self.member(index).wait_until(has_no_leader);
        assert!(!put(self.member(index), "zzzz"), "{} wrote alone", NAMES[index]);
        signal(self, "-CONT");
    }

    /// Replaces every member in turn, and then goes back.
    fn replace(&mut self, past: &str) {
        self.write_many();
        for index in THREE {
            let members = listed(self.member(index));
            match index {
                1 => self.members[index].take().expect("it runs").kill(),
                _ => self.stop(index),
            }
            if index == 0 {
                self.keep(past, &members);
            }
            self.start(index, &detcd(), &[]);
            self.write(index);
            self.check(index);
            self.check_without_quorum(index);
            THREE.into_iter().for_each(|index| self.write(index));
        }
        self.write_many();
        // Once the cluster version has risen, there is no way back.
        let back = if self.release.starts_with(&self.compat) { self.etcd.clone() } else { detcd() };
        for index in THREE {
            self.restart(index, &back, &[]);
            self.check(index);
        }
        self.check_without_quorum(0);
    }

    /// Copies the first member's files without their trailing zeros, if fixtures are asked for.
    fn keep(&self, past: &str, members: &[Value]) {
        let Some(fixtures) = std::env::var_os("DETCD_FIXTURES") else { return };
        let suffix = if self.snapshots == Snapshots::Frequent { "-snapshot" } else { "" };
        let kept = Path::new(&fixtures).join(format!("{}-{past}{suffix}", self.release));
        std::fs::create_dir_all(&kept).expect("there is room");
        let mut files = files(&self.scratch.path("n1"));
        let newest = files.iter().map(|(path, _)| path.clone()).rfind(|it| it.ends_with(".snap"));
        files.retain(|(path, _)| {
            path.ends_with("/db") || path.ends_with(".wal") || Some(path) == newest.as_ref()
        });
        files.push(("members.json".to_owned(), format!("{}\n", json!(members)).into_bytes()));
        for (path, bytes) in files {
            let end = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
            let name = path.rsplit('/').next().expect("it has a name");
            std::fs::write(kept.join(name), &bytes[..end]).expect("there is room");
        }
    }

    /// Sends a request to the first member's v2 API, which must take it.
    fn v2(&mut self, method: &str, path: &str) {
        let request = format!("{method} /v2/keys{path} HTTP/1.0\r\n\r\n");
        let response = self.member(0).exchange(&request).expect("it answers");
        assert!(response.starts_with("HTTP/1.0 20"), "{response}");
    }
}

/// The path and content of every file below a directory, sorted.
fn files(directory: &Path) -> Vec<(String, Vec<u8>)> {
    let found = Command::new("find").arg(directory).args(["-type", "f"]).output();
    let found = String::from_utf8(found.expect("find runs").stdout).expect("paths in UTF-8");
    let read = |path: &str| (path.to_owned(), std::fs::read(path).expect("it is there"));
    let mut files: Vec<_> = found.lines().map(read).collect();
    files.sort();
    files
}

#[test]
#[ignore = "needs etcd: .ci/full replacement"]
fn grown_by_voters_and_shrunk() {
    for_each_trial("resized", |trial| {
        let etcd = trial.etcd.clone();
        trial.found(&[0, 1], &etcd, &[]);
        for index in [2, 3] {
            trial.add(index, json!({}));
            trial.join(index, &etcd);
            trial.write(index);
        }
        let id = trial.entry(3).expect("it was added")["id"].to_string();
        trial.change("remove", &json!({ "ID": id }), |all| all.len() == 3);
        trial.members[3] = None;
        trial.replace("resized");
    });
}

#[test]
#[ignore = "needs etcd: .ci/full replacement"]
fn grown_by_learners() {
    for_each_trial("promoted", |trial| {
        trial.grow_by_learners(&trial.etcd.clone());
        trial.replace("promoted");
    });
}

#[test]
#[ignore = "needs etcd: .ci/full replacement"]
fn with_a_new_peer_url() {
    for_each_trial("moved", |trial| {
        let etcd = trial.etcd.clone();
        trial.found(&THREE, &etcd, &[]);
        let id = trial.entry(2).expect("it is a founder")["id"].to_string();
        trial.stop(2);
        trial.cluster.change_peer_port(2);
        let url = trial.cluster.peer_url(2);
        let request = json!({ "ID": id, "peerURLs": [url] });
        trial.change("update", &request, |all| all.iter().any(|it| it["peerURLs"][0] == url));
        trial.start(2, &etcd, &[]);
        trial.write(2);
        trial.replace("moved");
    });
}

#[test]
#[ignore = "needs etcd: .ci/full replacement"]
fn forced_into_a_new_cluster() {
    for_each_trial("forced", |trial| {
        let etcd = trial.etcd.clone();
        trial.found(&THREE, &etcd, &[]);
        trial.write_many();
        [2, 0, 1].into_iter().for_each(|index| trial.stop(index));
        trial.start(0, &etcd, &["--force-new-cluster"]);
        trial.write(0);
        [1, 2].into_iter().for_each(|index| trial.join_as_learner(index, &etcd));
        trial.replace("forced");
    });
}

#[test]
#[ignore = "needs etcd: .ci/full replacement"]
fn upgraded_from_the_release_before() {
    for_each_trial("upgraded", |trial| {
        trial.grow_by_learners(&trial.older_etcd());
        trial.write_many();
        trial.upgrade();
        let version = format!(r#""etcdcluster":"{}.0""#, &trial.release[..3]);
        for index in THREE {
            trial.member(index).wait_until(|member| member.get("/version").contains(&version));
        }
        trial.replace("upgraded");
    });
}

#[test]
#[ignore = "needs etcd: .ci/full replacement"]
fn restored_by_an_older_tool() {
    for_each_trial("restored", |trial| {
        let (ctl, tool) = match &trial.release[..3] {
            "3.5" => (peers::of_release("etcdctl", "3.4"), peers::of_release("etcdctl", "3.4")),
            "3.6" => (peers::of_release("etcdctl", "3.5"), peers::of_release("etcdutl", "3.5")),
            _ => (peers::of_release("etcdctl", "3.6"), peers::of_release("etcdutl", "3.6")),
        };
        // 3.5.0 takes its members from the database, where that tool writes none.
        let first = if trial.release == "3.5.0" { trial.older_etcd() } else { trial.etcd.clone() };
        trial.found(&[3], &first, &[]);
        let saved = trial.scratch.path("saved.db").to_string_lossy().into_owned();
        let endpoint = format!("--endpoints={}", trial.member(3).client_url());
        ask(&ctl, &[&endpoint, "snapshot", "save", &saved]);
        trial.stop(3);
        let initial = trial.initial_cluster(&THREE);
        for index in THREE {
            let flags = trial.cluster.restore_flags(index);
            ask(&tool, &[&["snapshot", "restore", &saved][..], &flags, &[&initial]].concat());
        }
        trial.found(&THREE, &first, &[]);
        if first != trial.etcd {
            trial.upgrade();
        }
        trial.replace("restored");
    });
}

/// With raft snapshots, the new member gets the leader's database, stale rows included.
#[test]
#[ignore = "needs etcd: .ci/full replacement"]
fn joined_by_detcd() {
    for_each_trial("joined", |trial| {
        let etcd = trial.etcd.clone();
        trial.found(&[0], &etcd, &[]);
        trial.join_as_learner(1, &etcd);
        trial.write_many();
        // etcd 3.5 compacts only the first entry of a short log, and later versions not even that.
        let is_sent = trial.snapshots == Snapshots::Frequent && trial.release.starts_with("3.5");
        trial.add(2, json!({}));
        trial.join(2, &detcd());
        trial.write(2);
        assert!(!is_sent || trial.member(2).log().contains("applied snapshot"));
        trial.check(2);
        trial.check_without_quorum(2);
        for program in [&detcd(), &etcd] {
            trial.restart(2, program, &[]);
            trial.check(2);
        }
    });
}

#[test]
#[ignore = "needs etcd: .ci/full replacement"]
fn v2_data_is_never_dropped_unasked() {
    for_each_trial("v2", |trial| {
        if !trial.release.starts_with("3.5") || trial.compat != "3.5" {
            return;
        }
        let etcd = trial.etcd.clone();
        let v2 = ["--enable-v2"];
        trial.found(&[0], &etcd, &v2);
        trial.v2("PUT", "/app/kept?value=v");
        trial.v2("PUT", "/brief?value=v&ttl=1");
        trial.member(0).wait_until(|member| member.get("/v2/keys/brief").contains("not found"));
        trial.write_many();
        let members = listed(trial.member(0));
        trial.stop(0);
        trial.keep("v2-keys", &members);
        let before = files(&trial.scratch.path("n1"));
        trial.start(0, &detcd(), &v2);
        let log = trial.member(0).wait_for_its_end();
        assert!(log.contains("would lose: directory /app, key /app/kept."), "{log}");
        assert!(files(&trial.scratch.path("n1")) == before, "the directory was changed");

        trial.start(0, &etcd, &v2);
        trial.write(0);
        trial.v2("GET", "/app/kept");
        trial.v2("DELETE", "/app?recursive=true");
        trial.stop(0);
        trial.keep("v2-deleted", &members);
        trial.start(0, &detcd(), &v2);
        trial.write(0);
        trial.member(0).wait_until_it_says("--enable-v2 has no effect");

        // detcd stops at a write that another member takes, and etcd in its place has it.
        trial.restart(0, &etcd, &v2);
        trial.join_as_learner(1, &etcd);
        trial.restart(1, &detcd(), &[]);
        trial.v2("PUT", "/late?value=v");
        assert!(trial.member(1).wait_for_its_end().contains("would lose: key /late."));
        trial.start(1, &etcd, &v2);
        trial.write(1);
        assert!(trial.member(1).get("/v2/keys/late").starts_with("HTTP/1.1 200"));
    });
}
