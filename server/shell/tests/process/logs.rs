//! Tests that detcd logs etcd's messages, with etcd's fields for slow requests and compactions.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use regex_lite::Regex;
use serde_json::{Map, Value};

use crate::support::grpc::Client;
use crate::support::member::{Cluster, Member, Scratch, both_servers};

/// Fields whose values depend on the time, the port or the layout of the file.
const VARYING: [&str; 8] = [
    "ts",
    "start time",
    "time spent",
    "took",
    "current-db-size-bytes",
    "current-db-size",
    "current-db-size-in-use-bytes",
    "current-db-size-in-use",
];

/// The lines with a message, with only the names of the fields that vary.
fn lines(member: &Member, message: &str) -> Vec<Map<String, Value>> {
    let log = member.log();
    let all = log.lines().filter_map(|line| serde_json::from_str::<Map<String, Value>>(line).ok());
    let steady = |mut line: Map<String, Value>| {
        assert!(line.remove("caller").is_some(), "{line:?}");
        for (name, value) in &mut line {
            *value = match (name.as_str(), value.as_str()) {
                (name, _) if VARYING.contains(&name) => Value::Null,
                ("remote", Some(address)) => address.split(':').next().into(),
                // The spaces of Go's text format differ between builds, and so do its brackets.
                (_, Some(text)) => text.replace([' ', '<', '>', '{', '}'], "").into(),
                _ => continue,
            };
        }
        line
    };
    all.filter(|line| line["msg"] == message).map(steady).collect()
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn slow_requests_and_compactions_are_logged_as_by_etcd() {
    if scripts::peers::minor() == "3.5" {
        return println!("3.5 has no limit on unary calls to set");
    }
    let all = both_servers().map(|program| {
        let scratch = Scratch::new("slow-log");
        let mut cluster = Cluster::new(&scratch, &["n1"]);
        let limits = ["--warning-unary-request-duration=1ns", "--warning-apply-duration=1ns"];
        cluster.flags.extend(limits.map(str::to_owned));
        let mut member = cluster.start(0, &program);
        member.wait_until_it_says("ready to serve client requests");
        member.wait_until_it_says("cluster version");
        let client = Client::connect(member.client_port);
        let calls = [
            r#"KV/Put {"key":"YQ==","value":"c2VjcmV0"}"#,
            r#"KV/Range {"key":"YQ==","range_end":"eg==","limit":"5"}"#,
            concat!(
                r#"KV/Txn {"compare":[{"target":"MOD","key":"YQ==","mod_revision":"2"}],"#,
                r#""success":[{"request_put":{"key":"YQ==","value":"c2VjcmV0"}}],"#,
                r#""failure":[{"request_range":{"key":"YQ=="}}]}"#
            ),
            r#"KV/Compact {"revision":"3","physical":true}"#,
            r#"KV/DeleteRange {"key":"YQ=="}"#,
            r#"Auth/UserAdd {"name":"a","password":"secret"}"#,
        ];
        for call in calls {
            client.call(&format!("/etcdserverpb.{call}"));
        }
        member.wait_until(|member| lines(member, "request stats").len() == calls.len());
        member.wait_until_it_says("storing new hash");
        assert!(!member.log().contains("secret"), "{program:?}");
        let mut found = lines(&member, "apply request took too long");
        found.retain(|line| line["request"].as_str().is_some_and(|it| it.contains("limit:5")));
        let others = [
            "request stats",
            "compact tree index",
            "finished scheduled compaction",
            "storing new hash",
        ];
        found.extend(others.iter().flat_map(|message| lines(&member, message)));
        assert_eq!(found.len(), 1 + calls.len() + 3, "{program:?}: {found:#?}");
        // The IDs in a response's header are varints, and depend on the ports.
        for line in &mut found {
            line.remove("response size");
            line.entry("response").and_modify(|response| {
                *response = response.as_str().and_then(|text| text.split("size").next()).into();
            });
        }
        found
    });
    let all: Vec<_> = all.collect();
    for (theirs, ours) in all[0].iter().zip(&all[all.len() - 1]) {
        assert_eq!(theirs, ours);
    }
}

/// The levels and messages in a member's log, with `N` for numbers and IDs.
fn messages(log: &str) -> BTreeSet<String> {
    let varying = Regex::new(r"\b[0-9a-f]{12,16}\b|\d+").expect("it is one");
    let lists = Regex::new(r"\bN( N)+\b").expect("it is one");
    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let message = |line: Value| {
        let text = varying.replace_all(line["msg"].as_str()?.trim(), "N");
        Some(format!("{} {}", line["level"].as_str()?, lists.replace_all(&text, "N")))
    };
    lines.filter_map(message).collect()
}

fn member_id(member: &Member) -> String {
    let status = member.post("/v3/maintenance/status", "{}");
    let id = Regex::new(r#""member_id":\s*"(\d+)""#).expect("it is one").captures(&status);
    id.expect(&status)[1].to_owned()
}

/// Repeats a call until it succeeds.
fn insist(member: &mut Member, path: &str, body: &str) {
    let is_done =
        |member: &Member| member.post(&format!("/v3/{path}"), body).starts_with("HTTP/1.1 200");
    member.wait_until(is_done);
}

/// The messages of a cluster's life: it grows by a snapshot, is maintained, loses a member for a
/// while, shrinks, gets users, and stops.
fn life(program: &Path) -> BTreeSet<String> {
    let scratch = Scratch::new("life");
    let mut cluster = Cluster::new(&scratch, &["n0", "n1", "n2"]);
    let listed = |cluster: &Cluster, count: usize| {
        let members: Vec<_> =
            (0..count).map(|it| format!("n{it}={}", cluster.peer_url(it))).collect();
        format!("--initial-cluster={}", members.join(","))
    };
    let flags =
        ["--snapshot-count=10", "--snapshot-catchup-entries=1", "--strict-reconfig-check=false"];
    cluster.flags = [&flags.map(str::to_owned)[..], &[listed(&cluster, 2)]].concat();
    let mut members = vec![cluster.start(0, program), cluster.start(1, program)];
    members.iter_mut().for_each(Member::wait_until_ready);
    let put = r#"{"key":"YQ==","value":"Yg=="}"#;
    (0..220).for_each(|_| insist(&mut members[0], "kv/put", put));

    let learner = format!(r#"{{"peerURLs":["{}"],"isLearner":true}}"#, cluster.peer_url(2));
    insist(&mut members[0], "cluster/member/add", &learner);
    members[1].wait_until(|it| it.post("/v3/cluster/member/list", "{}").contains("isLearner"));
    cluster.flags.extend([listed(&cluster, 3), "--initial-cluster-state=existing".to_owned()]);
    members.push(cluster.start(2, program));
    members[2].wait_until_it_says("serving client traffic");
    let newcomer = format!(r#"{{"ID":"{}"}}"#, member_id(&members[2]));
    insist(&mut members[0], "cluster/member/promote", &newcomer);

    let alarm =
        |action: &str| format!(r#"{{"action":"{action}","memberID":"1","alarm":"NOSPACE"}}"#);
    for (path, body) in [
        ("lease/grant", r#"{"ID":"1","TTL":"1"}"#),
        ("kv/compaction", r#"{"revision":"100","physical":true}"#),
        ("maintenance/defragment", "{}"),
        ("maintenance/snapshot", "{}"),
        ("maintenance/alarm", &alarm("ACTIVATE")),
        ("maintenance/alarm", &alarm("DEACTIVATE")),
    ] {
        insist(&mut members[0], path, body);
    }
    let leads = |member: &Member| member.get("/metrics").contains("\netcd_server_is_leader 1");
    let leader = members.iter().position(leads).expect("one leads");
    let target = format!(r#"{{"targetID":"{}"}}"#, member_id(&members[(leader + 1) % 3]));
    members[leader].post("/v3/maintenance/transfer-leadership", &target);

    members[1].kill();
    let mut log = members[1].log();
    members[0].wait_until_it_says("peer became inactive");
    members[1] = cluster.start(1, program);
    members.iter_mut().for_each(Member::wait_until_ready);
    insist(&mut members[0], "cluster/member/remove", &newcomer);
    log += &members[2].wait_for_its_end();
    for (path, body) in [
        ("user/add", r#"{"name":"root","password":"a"}"#),
        ("user/add", r#"{"name":"anna","password":"a"}"#),
        ("role/add", r#"{"name":"a"}"#),
        ("role/grant", r#"{"name":"a","perm":{"key":"YQ=="}}"#),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("user/changepw", r#"{"name":"anna","password":"b"}"#),
        ("user/delete", r#"{"name":"anna"}"#),
        ("role/delete", r#"{"role":"a"}"#),
        ("enable", "{}"),
    ] {
        insist(&mut members[0], &format!("auth/{path}"), body);
    }
    members[0].post("/v3/auth/authenticate", r#"{"name":"root","password":"wrong"}"#);
    for member in &mut members[..2] {
        member.terminate();
        log += &member.log();
    }
    messages(&log)
}

/// The messages of `life` that do not depend on timing, and that operators search for.
const MILESTONES: &[&str] = &[
    "info starting an etcd server",
    "info ready to serve client requests",
    "info added member",
    "info promote member",
    "info removed member",
    "info peer became active",
    "warn peer became inactive (message send to peer failed)",
    "info N became leader at term N",
    "info raft.node: N elected leader N at term N",
    "info N is starting a new election at term N",
    "info N switched to configuration voters=(N) learners=(N)",
    "info leadership transfer finished",
    "info established TCP streaming connection with remote peer",
    "warn lost TCP streaming connection with remote peer",
    "info triggering snapshot",
    "info sending merged snapshot",
    "info applying snapshot",
    "info applied snapshot",
    "info compact tree index",
    "info finished scheduled compaction",
    "info starting defragment",
    "info finished defragment",
    "info successfully sent database snapshot to client",
    "info added a user",
    "info deleted a user",
    "info enabled authentication",
    "info invalid password",
    "info received signal; shutting down",
];

#[test]
#[ignore = "needs etcd 3.7: .ci/full server-tests-3.7"]
fn the_life_of_a_cluster_is_logged_with_etcds_messages() {
    assert_eq!(scripts::peers::minor(), "3.7", "the list of messages is that of 3.7");
    let programs: Vec<_> = both_servers().collect();
    let mut unlisted = only_etcds(&programs);
    // A message that depends on timing does not recur in every life.
    for _ in 0..3 {
        if !unlisted.is_empty() {
            unlisted = &unlisted & &only_etcds(&programs);
        }
    }
    let lines: Vec<String> = unlisted.iter().map(|it| format!("log {it} => ")).collect();
    assert!(lines.is_empty(), "log these, or list them with a reason:\n{}", lines.join("\n"));
}

/// The messages of one life that only the first program logs, and that `differences` lacks.
fn only_etcds(programs: &[PathBuf]) -> BTreeSet<String> {
    let all: Vec<_> = programs.iter().map(|it| life(it)).collect();
    for messages in &all {
        let missing: Vec<_> = MILESTONES.iter().filter(|it| !messages.contains(**it)).collect();
        assert!(missing.is_empty(), "{missing:?} are not among {messages:#?}");
    }
    let lines = include_str!("../conformance/differences").lines();
    let patterns = lines.filter_map(|line| line.strip_prefix("log ")?.split(" => ").next());
    let listed = format!("^({})$", Vec::from_iter(patterns).join("|"));
    let listed = Regex::new(&listed).expect("they are regexes");
    let lacking = all[0].difference(&all[all.len() - 1]);
    // A busy machine makes some call of etcd's slow in every life. Another test compares these.
    let slow = ["warn request stats", "warn apply request took too long"];
    lacking
        .filter(|line| !listed.is_match(line) && !slow.contains(&line.as_str()))
        .cloned()
        .collect()
}
