//! Tests that detcd's metrics have the same names, types and labels as those of a real etcd.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

use detcd::proto::raftpb;
use prost::Message as _;
use regex_lite::Regex;
use scripts::peers;

use crate::cluster::peer_port::{answer, cluster_id, introduction};
use crate::support::grpc::Client;
use crate::support::member::{Cluster, Member, Scratch, both_servers, detcd, send};

/// The metrics that etcd's dashboards and alerts use (contract-api.md, section 8.5).
const REQUESTED: &[&str] = &[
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

/// Absent until their first event, which other tests here bring about.
const AFTER_EVENTS: &[&str] = &[
    "etcd_network_peer_received_failures_total",
    "etcd_network_server_stream_failures_total",
    "etcd_network_snapshot_receive_*",
    "etcd_network_snapshot_send_*",
    "etcd_server_learner_promote_failures",
];

/// Fetches a member's metrics. HTTP/1.0 avoids chunked encoding.
fn page(member: &Member) -> String {
    let answer = member.exchange("GET /metrics HTTP/1.0\r\nConnection: close\r\n\r\n");
    answer.expect("it answers").split_once("\r\n\r\n").expect("a body").1.to_owned()
}

/// The types and series on a page, without values or member identities.
fn shapes(page: &str) -> BTreeSet<String> {
    let varying = r#"(To|From|Local|Remote|server_id|server_version)="[^"]*"| [-+.e\d]+$"#;
    let varying = Regex::new(varying).expect("it is one");
    page.lines()
        .filter(|line| !line.starts_with("# HELP"))
        .map(|line| varying.replace_all(line, "$1").into_owned())
        .collect()
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn metric_names_match_etcd() {
    let etcd = peers::etcd();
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
    let theirs = shapes(&page(&members[0]));
    let ours = shapes(&page(&members[1]));
    let strange: Vec<&String> = ours.difference(&theirs).collect();
    assert!(strange.is_empty(), "etcd has none of {strange:#?}");
    let of_calls = Regex::new("^grpc_server_(started|handled).*etcdserverpb").expect("it is one");
    assert_eq!(theirs.difference(&ours).find(|line| of_calls.is_match(line)), None);
    for name in REQUESTED {
        assert!(ours.iter().any(|line| line.split('{').next() == Some(name)), "{name} is missing");
    }
    compare_families(&page(&members[0]), &page(&members[1]));
}

/// The names that have a comment of this kind on a page.
fn families<'p>(page: &'p str, comment: &str) -> BTreeSet<&'p str> {
    page.lines().filter_map(|line| line.strip_prefix(comment)?.split(' ').next()).collect()
}

/// Every family has a help text, and `differences` lists exactly those that only etcd has.
fn compare_families(theirs: &str, ours: &str) {
    assert_eq!(families(ours, "# TYPE "), families(ours, "# HELP "));
    let theirs = families(theirs, "# TYPE ");
    let ours = families(ours, "# TYPE ");
    let listed = families(include_str!("../conformance/differences"), "metric ");
    let covers = |listed: &str, name: &str| {
        listed.strip_suffix('*').map_or(listed == name, |prefix| name.starts_with(prefix))
    };
    let is_listed = |name: &str| listed.iter().any(|listed| covers(listed, name));
    let lacking = theirs.difference(&ours).filter(|name| name.starts_with("etcd_"));
    let unlisted =
        lacking.filter(|name| !is_listed(name) && !AFTER_EVENTS.iter().any(|it| covers(it, name)));
    let lines: Vec<String> = unlisted.map(|name| format!("metric {name} => ")).collect();
    assert!(lines.is_empty(), "serve these, or list them with a reason:\n{}", lines.join("\n"));
    if peers::minor() == "3.7" {
        let is_unknown = |listed: &&&str| !theirs.iter().any(|name| covers(listed, name));
        assert_eq!(listed.iter().find(is_unknown), None, "etcd has no such metric");
    }
    assert_eq!(ours.iter().find(|name| is_listed(name)), None, "it is served");
    for name in include_str!("../conformance/metrics").lines().skip(1) {
        if AFTER_EVENTS.contains(&name) {
            continue;
        }
        let is_newer = peers::minor() != "3.7" && !theirs.contains(name);
        assert!(
            ours.contains(name) || is_listed(name) || is_newer,
            "{name} must be either served or listed"
        );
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
    "|etcd_debugging_(mvcc_total_put_size|auth_revision|lease_ttl_total)",
    "|etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count",
    "|etcd_debugging_(server_)?lease_(granted|renewed|revoked|expired)",
    "|etcd_server_client_requests|etcd_server_request_duration_seconds_count.*(Put|Txn|Del|Comp)",
    r"|\w+_(defrag|hash|hash_rev|backend_snapshot)_duration_seconds_count|grpc_server_msg_.*etcdserverpb)",
);

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn counters_equal_those_of_etcd_after_the_same_requests() {
    let etcd = peers::etcd();
    let compared = Regex::new(COMPARED).expect("it is one");
    // Since 3.6 etcd lists the groups of gates, and counts a stream's end as a message.
    let skipped = Regex::new("AllAlpha|AllBeta|msg_received.*LeaseKeepAlive").expect("it is one");
    let [theirs, ours] = [etcd, detcd()].map(|program| {
        let scratch = Scratch::new("counters");
        let mut cluster = Cluster::new(&scratch, &["n1"]);
        cluster.flags.push("--metrics=extensive".to_owned());
        let mut member = cluster.start(0, &program);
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
            "Maintenance/HashKV {}",
            "Maintenance/Snapshot {}",
            "KV/Txn {}",
            "Maintenance/Defragment {}",
        ] {
            client.call(&format!("/etcdserverpb.{call}"));
        }
        Client::connect(member.client_port)
            .call("client-api-version=3.4 /etcdserverpb.Maintenance/Status {}");
        member.post("/v3/maintenance/status", "{}");
        // Counted separately, because etcd also counts its internal reads.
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
    for program in both_servers() {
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

/// The sum of the series that begin with a prefix.
fn sum(member: &Member, prefix: &str) -> f64 {
    let value = |line: &str| line.strip_prefix(prefix)?.rsplit(' ').next()?.parse::<f64>().ok();
    page(member).lines().filter_map(value).sum()
}

fn wait_for(member: &mut Member, prefix: &str, expected: f64) {
    println!("waiting for {prefix} {expected}");
    member.wait_until(|member| sum(member, prefix) == expected);
}

#[test]
fn client_traffic_is_that_of_grpc_messages() {
    for program in both_servers() {
        let scratch = Scratch::new("traffic");
        let mut member = Cluster::new(&scratch, &["n1"]).start(0, &program);
        member.wait_until_it_says("ready to serve client requests");
        let received = "etcd_network_client_grpc_rec";
        let sent = "etcd_network_client_grpc_sent";
        member.wait_until(|member| member.get("/health").contains("true"));
        assert_eq!([sum(&member, received), sum(&member, sent)], [0.0; 2], "{program:?}");
        Client::connect(member.client_port).call(r#"/etcdserverpb.KV/Range {"key":"YQ=="}"#);
        assert_eq!(sum(&member, received), 3.0, "{program:?}");
        // A header, whose two IDs are varints that depend on the ports.
        assert!((22.0..=28.0).contains(&sum(&member, sent)), "{program:?}");
    }
}

/// A leader, and a member that joined with a snapshot and was promoted after one refusal.
fn leader_and_newcomer(scratch: &Scratch, program: &Path) -> ([Member; 2], String) {
    let mut cluster = Cluster::new(scratch, &["n0", "n1"]);
    let founder = format!("--initial-cluster=n0={}", cluster.peer_url(0));
    let prefix = if peers::minor() == "3.5" { "experimental-" } else { "" };
    cluster.flags = [
        "--strict-reconfig-check=false",
        "--election-timeout=5000",
        "--snapshot-count=5",
        &founder,
        &format!("--{prefix}snapshot-catchup-entries=1"),
    ]
    .map(str::to_owned)
    .to_vec();
    let mut leader = cluster.start(0, program);
    leader.wait_until_ready();
    let url = cluster.peer_url(1);
    let added = leader
        .post("/v3/cluster/member/add", &format!(r#"{{"peerURLs":["{url}"],"isLearner":true}}"#));
    let id = Regex::new(r#""ID":\s*"\d+""#).expect("it is one").find(&added).expect(&added);
    let id = format!("{{{}}}", id.as_str());
    leader.post("/v3/cluster/member/promote", &id);
    leader.wait_until(|leader| {
        leader.post("/v3/kv/put", r#"{"key":"YQ=="}"#);
        sum(leader, "etcd_snap_fsync_duration_seconds_count") >= 2.0
    });
    cluster
        .flags
        .extend([format!("{founder},n1={url}"), "--initial-cluster-state=existing".to_owned()]);
    let mut newcomer = cluster.start(1, program);
    newcomer.wait_until_it_says("serving client traffic");
    leader.wait_until(|leader| leader.post("/v3/cluster/member/promote", &id).contains("members"));
    wait_for(&mut newcomer, "etcd_server_is_learner", 0.0);
    ([leader, newcomer], id)
}

#[test]
fn snapshot_transfers_and_promotions_are_counted() {
    let compared = Regex::new("etcd_network_snapshot_|learner_promote").expect("it is one");
    let all = both_servers().map(|program| {
        println!("{program:?}");
        let scratch = Scratch::new("transfer-counts");
        let ([mut leader, mut newcomer], id) = leader_and_newcomer(&scratch, &program);
        leader.post("/v3/cluster/member/promote", &id);
        wait_for(&mut leader, "etcd_server_learner_promote_successes", 1.0);
        wait_for(
            &mut leader,
            r#"etcd_server_learner_promote_failures{Reason="membership: can"#,
            1.0,
        );
        wait_for(&mut leader, "etcd_network_snapshot_send_inflights_total", 0.0);
        let sent = sum(&leader, "etcd_network_snapshot_send_success");
        assert!(sent >= 1.0 && sum(&newcomer, "etcd_snap_db_fsync_duration_seconds_sum") > 0.0);
        for (name, expected) in [
            ("etcd_network_snapshot_receive_success", sent),
            ("etcd_snap_db_save_total_duration_seconds_count", sent),
            ("etcd_network_snapshot_receive_inflights_total", 0.0),
            ("etcd_server_snapshot_apply_in_progress_total", 0.0),
            ("etcd_server_learner_promote_successes", 0.0),
        ] {
            wait_for(&mut newcomer, name, expected);
        }
        let mut series = shapes(&(page(&leader) + &page(&newcomer)));
        series.retain(|line| compared.is_match(line));

        if program == detcd() {
            newcomer.post("/v3/cluster/member/promote", r#"{"ID":"1"}"#);
            wait_for(
                &mut leader,
                r#"etcd_server_learner_promote_failures{Reason="membership: ID"#,
                1.0,
            );
            wait_for(&mut newcomer, "etcd_server_learner_promote_failures", 0.0);
        }
        let late = "etcd_server_heartbeat_send_failures_total";
        let before = sum(&leader, late);
        // A linearizable read takes a heartbeat, from which the pause is measured.
        leader.post("/v3/kv/range", r#"{"key":"YQ=="}"#);
        leader.signal("-STOP");
        std::thread::sleep(Duration::from_millis(400));
        leader.signal("-CONT");
        leader.wait_until(|leader| sum(leader, late) > before);
        leader.wait_until_it_says("leader failed to send out heartbeat on time");
        series
    });
    let all: Vec<_> = all.collect();
    assert_eq!(all.first(), all.last());
}

#[test]
fn broken_messages_and_transfers_are_counted() {
    for program in both_servers() {
        println!("{program:?}");
        let scratch = Scratch::new("failure-counts");
        let mut member = Cluster::new(&scratch, &["n1"]).start(0, &program);
        member.wait_until_ready();
        let cluster = cluster_id(&member);
        answer(&member, "POST /raft", &cluster, "?");
        wait_for(&mut member, "etcd_network_peer_received_failures_total{From=", 1.0);
        answer(&member, "POST /raft/snapshot", "1", "");
        let failures = "etcd_network_snapshot_receive_failures";
        wait_for(&mut member, &format!(r#"{failures}{{From="UNKNOWN_SNAPSHOT_SENDER"}}"#), 1.0);

        let metadata = raftpb::SnapshotMetadata { index: Some(99), ..Default::default() };
        let message = raftpb::Message {
            r#type: Some(raftpb::MessageType::MsgSnap as i32),
            from: Some(9),
            snapshot: Some(raftpb::Snapshot { metadata: Some(metadata), ..Default::default() }),
            ..Default::default()
        }
        .encode_to_vec();
        let head = format!(
            "POST /raft/snapshot HTTP/1.1\r\nContent-Length: 999\r\n{}",
            introduction(&cluster)
        );
        let length = (message.len() as u64).to_be_bytes();
        let upload = send(member.peer_port, [head.as_bytes(), &length, &message].concat());
        wait_for(&mut member, "etcd_network_snapshot_receive_inflights_total", 1.0);
        drop(upload);
        wait_for(&mut member, "etcd_network_snapshot_receive_inflights_total", 0.0);
        wait_for(&mut member, &format!(r#"{failures}{{From="9"}}"#), 1.0);

        Client::connect(member.client_port).call("/etcdserverpb.Watch/Watch raw:AAAAAAH/");
        let name = r#"etcd_network_server_stream_failures_total{API="watch",Type="receive"}"#;
        // See `differences`.
        if program == detcd() {
            wait_for(&mut member, name, 1.0);
        }
    }
}

#[test]
fn writes_that_are_given_up_or_time_out_without_a_quorum_count_as_failed_proposals() {
    for program in both_servers() {
        println!("{program:?}");
        let scratch = Scratch::new("failed-proposals");
        let mut members = Cluster::new(&scratch, &["n1", "n2"]).start_all(&[&program, &program]);
        members.iter_mut().for_each(Member::wait_until_ready);
        // The leader proposes the cluster's version by itself, and that proposal must not fail too.
        members[0].wait_until(|member| !member.get("/version").contains("not_decided"));
        members[1].kill();
        let member = &mut members[0];
        let failed = "etcd_server_proposals_failed_total";
        wait_for(member, "etcd_server_has_leader", 0.0);
        let before = sum(member, failed);
        let client = Client::connect(member.client_port);
        let put = r#"/etcdserverpb.KV/Put {"key":"YQ=="}"#;
        for _ in 0..3 {
            client.call(&format!("grpc-timeout=200m {put}"));
        }
        client.call(r#"grpc-timeout=200m /etcdserverpb.KV/Range {"key":"YQ=="}"#);
        wait_for(member, failed, before + 3.0);
        client.call(put);
        wait_for(member, failed, before + 4.0);
    }
}

#[test]
fn log_bytes_are_counted() {
    let scratch = Scratch::new("log-bytes");
    let mut member = Cluster::new(&scratch, &["n1"]).start(0, &detcd());
    member.wait_until_ready();
    let client = Client::connect(member.client_port);
    let call = format!(r#"/etcdserverpb.KV/DeleteRange {{"key":"{}"}}"#, "YWFh".repeat(10_000));
    for _ in 0..3 {
        client.call(&call);
    }
    let bytes = sum(&member, "etcd_disk_wal_write_bytes_total");
    assert!((90_000.0..93_000.0).contains(&bytes), "{bytes}");
}
