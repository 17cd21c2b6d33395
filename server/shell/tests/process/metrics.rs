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
    let varying = r#"(To|From|Local|Remote|server_id|server_version)="[^"]*"| [-+.e\d]+$"#;
    let varying = Regex::new(varying).expect("it is one");
    page.lines()
        .filter(|line| !line.starts_with("# HELP"))
        .map(|line| varying.replace_all(line, "$1").into_owned())
        .collect()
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
        member.get("/readyz");
        client.converse("begin health /grpc.health.v1.Health/Watch {}");
        client.converse("finish health");
        client.converse("hear health 1");
        member.wait_until(|member| page(member).contains("round_trip_time_seconds_bucket"));
    }
    let alarm = r#"/etcdserverpb.Maintenance/Alarm {"action":1,"memberID":"1","alarm":1}"#;
    for member in &members[..2] {
        Client::connect(member.client_port).call(alarm);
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
    let differences = include_str!("../conformance/differences");
    for name in include_str!("../conformance/metrics").lines().skip(1) {
        let is_in = |page: &BTreeSet<String>| {
            page.iter().any(|line| line.starts_with(&format!("# TYPE {name} ")))
        };
        let is_listed = differences.contains(&format!("\nmetric {name} => "));
        let is_newer = peers::minor() == "3.5" && !is_in(&theirs);
        assert!(is_in(&ours) != is_listed || is_newer, "{name} must be either served or listed");
    }
}

fn ranges(member: &Member) -> u64 {
    let page = page(member);
    let count = page.lines().find_map(|line| line.strip_prefix("etcd_mvcc_range_total "));
    count.expect("it is served").parse().expect("a number")
}

/// Series whose values depend on nothing but the requests.
const COMPARED: &str = concat!(
    "^(etcd_mvcc_(put|delete|txn)_total|etcd_cluster_version|etcd_server_(health|feature)",
    "|etcd_debugging_mvcc_(keys|events|compact_rev|db_compaction_keys)|etcd_disk_defrag",
    "|etcd_debugging_(server_)?lease_(granted|renewed|revoked|expired)",
    r"|\w+_(defrag|hash)_duration_seconds_count|grpc_server_msg_.*etcdserverpb)",
);

#[test]
fn counters_equal_those_of_etcd_after_the_same_requests() {
    let Some(etcd) = peers::etcd("counters_equal_those_of_etcd") else { return };
    let compared = Regex::new(COMPARED).expect("it is one");
    // Since 3.6 etcd lists the groups of gates, and counts a stream's end as a message.
    let skipped = Regex::new("AllAlpha|AllBeta|msg_received.*LeaseKeepAlive").expect("it is one");
    let [theirs, ours] = [etcd, detcd()].map(|program| {
        let scratch = Scratch::new("counters");
        let mut member = Cluster::new(&scratch, &["n1"]).start(0, &program);
        member.wait_until_ready();
        let mut watcher = Client::connect(member.client_port);
        watcher.converse(r#"begin w /etcdserverpb.Watch/Watch {"create_request":{"key":"YQ=="}}"#);
        watcher.converse("hear w 1");
        let client = Client::connect(member.client_port);
        for call in [
            r#"Lease/LeaseGrant {"ID":"1","TTL":"60"}"#,
            r#"Lease/LeaseGrant {"ID":"2","TTL":"1"}"#,
            r#"Lease/LeaseKeepAlive {"ID":"1"}"#,
            r#"KV/Put {"key":"YQ=="}"#,
            r#"KV/Put {"key":"YQ=="}"#,
            r#"KV/Put {"key":"Yg==","lease":"1"}"#,
            r#"KV/Txn {"success":[{"request_put":{"key":"Yw=="}},{"request_put":{"key":"ZA=="}}]}"#,
            r#"KV/DeleteRange {"key":"Yw=="}"#,
            r#"Lease/LeaseRevoke {"ID":"1"}"#,
            r#"KV/Compact {"revision":"4","physical":true}"#,
            "Maintenance/Hash {}",
            "Maintenance/Defragment {}",
        ] {
            client.call(&format!("/etcdserverpb.{call}"));
        }
        // Counted apart, because etcd also reads for itself.
        let before = ranges(&member);
        client.call(r#"/etcdserverpb.KV/Range {"key":"YQ=="}"#);
        client.call(r#"/etcdserverpb.KV/Range {"key":"YQ==","range_end":"eg=="}"#);
        assert_eq!(ranges(&member) - before, 2, "{program:?}");
        watcher.converse("hear w 2");
        for path in ["/health", "/livez", "/readyz"] {
            member.get(path);
        }
        member.wait_until(|member| page(member).contains("lease_revoked_total 2"));
        let page = page(&member);
        page.lines()
            .filter(|line| compared.is_match(line) && !skipped.is_match(line))
            .map(str::to_owned)
            .collect::<BTreeSet<_>>()
    });
    assert!(ours.contains("etcd_mvcc_put_total 5"), "{ours:#?}");
    assert!(theirs == ours, "etcd {:#?}\ndetcd {:#?}", &theirs - &ours, &ours - &theirs);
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
