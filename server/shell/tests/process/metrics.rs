//! Figures have the names, types and labels of a real etcd's in the same cluster.

use std::collections::BTreeSet;
use std::io::Read;

use regex::Regex;
use scripts::peers;

use super::grpc::Client;
use super::member::{Cluster, Member, Scratch, both_servers, detcd, send};

/// What etcd's dashboards and alerts ask for (contract-api.md, section 8.5).
const ASKED_FOR: &[&str] = &[
    "etcd_disk_backend_commit_duration_seconds_bucket",
    "etcd_disk_wal_fsync_duration_seconds_bucket",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
    "etcd_network_peer_received_bytes_total",
    "etcd_network_peer_round_trip_time_seconds_bucket",
    "etcd_network_peer_sent_bytes_total",
    "etcd_network_peer_sent_failures_total",
    "etcd_server_has_leader",
    "etcd_server_is_learner",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_applied_total",
    "etcd_server_proposals_committed_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_proposals_pending",
    "etcd_server_quota_backend_bytes",
    "grpc_server_handled_total",
    "grpc_server_handling_seconds_bucket",
    "grpc_server_started_total",
    "process_resident_memory_bytes",
    "process_start_time_seconds",
];

/// A member's page. The older protocol has no chunks.
fn page(member: &Member) -> String {
    let answer = member.exchange("GET /metrics HTTP/1.0\r\nConnection: close\r\n\r\n");
    answer.expect("it answers").split_once("\r\n\r\n").expect("a body").1.to_owned()
}

/// The types and series on a page, without values and without who is who.
fn shapes(page: &str) -> BTreeSet<String> {
    let varying = r#"(To|From|server_id|server_version)="[^"]*"| [-+.e\d]+$"#;
    let varying = Regex::new(varying).expect("it is one");
    page.lines().map(|line| varying.replace_all(line, "$1").into_owned()).collect()
}

#[test]
fn figures_are_named_as_those_of_etcd() {
    let Some(etcd) = peers::etcd("figures_are_named_as_those_of_etcd") else { return };
    let scratch = Scratch::new("metrics");
    let mut cluster = Cluster::new(&scratch, &["n1", "n2", "n3"]);
    cluster.flags.push("--metrics=extensive".to_owned());
    let mut members = cluster.start_all(&[&etcd, &detcd(), &detcd()]);
    members.iter_mut().for_each(Member::wait_until_ready);
    for member in &mut members[..2] {
        let mut client = Client::connect(member.client_port);
        for method in ["KV/Range", "KV/RangeStream"] {
            client.call(&format!(r#"/etcdserverpb.{method} {{"key":"YQ=="}}"#));
        }
        client.call("/etcdserverpb.Lease/LeaseKeepAlive {}");
        client.converse("begin health /grpc.health.v1.Health/Watch {}");
        client.converse("finish health");
        client.converse("hear health 1");
        member.wait_until(|member| page(member).contains("round_trip_time_seconds_bucket"));
    }
    members[2].kill();
    let failed = Regex::new(r"peer_sent_failures_total\S+ [1-9]").expect("it is one");
    for member in &mut members[..2] {
        member.wait_until(|member| failed.is_match(&page(member)));
    }
    let (theirs, ours) = (shapes(&page(&members[0])), shapes(&page(&members[1])));
    let strange: Vec<&String> = ours.difference(&theirs).collect();
    assert!(strange.is_empty(), "etcd has none of {strange:#?}");
    let of_calls = Regex::new("^grpc_server_(started|handled).*etcdserverpb").expect("it is one");
    assert_eq!(theirs.difference(&ours).find(|line| of_calls.is_match(line)), None);
    for name in ASKED_FOR {
        assert!(ours.iter().any(|line| line.split('{').next() == Some(name)), "{name} is missing");
    }
}

#[test]
fn gateway_calls_count_as_grpc_calls() {
    let counter = r#"(?m)^grpc_server_(?:started|handled)_total\{(.*),grpc_service.* ([1-9]\d*)$"#;
    let counter = Regex::new(counter).expect("it is one");
    for program in both_servers("gateway_calls_count_as_grpc_calls") {
        let scratch = Scratch::new("gateway-counts");
        let mut member = Cluster::new(&scratch, &["n1"]).start(0, &program);
        member.wait_until_ready();
        for (path, body) in [
            ("kv/put", r#"{"key":"YQ=="}"#),
            ("kv/put", "{}"),
            ("kv/put", "{"),
            ("watch", r#"{"create_request":{"key":"YQ=="}}"#),
        ] {
            let fields = format!("Host: a\r\nContent-Length: {}\r\n", body.len());
            let request = format!("POST /v3/{path} HTTP/1.1\r\n{fields}\r\n{body}");
            send(member.client_port, request).read_exact(&mut [0]).expect(path);
        }
        for expected in [
            [r#"grpc_method="Put""#, "2"],
            [r#"grpc_code="OK",grpc_method="Put""#, "1"],
            [r#"grpc_code="InvalidArgument",grpc_method="Put""#, "1"],
            [r#"grpc_code="Canceled",grpc_method="Watch""#, "1"],
        ] {
            member.wait_until(|member| {
                counter.captures_iter(&page(member)).any(|found| found.extract().1 == expected)
            });
        }
    }
}
