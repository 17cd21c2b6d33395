//! Resource limits on connections, and draining them at shutdown.

use std::io::{ErrorKind, Read, Write, read_to_string};
use std::net::TcpStream;
use std::time::Duration;

use crate::support::member::{Cluster, Member, Scratch, detcd, free_port, send};

const METRICS: &str = "GET /metrics HTTP/1.0\r\n\r\n";

fn start(scratch: &Scratch) -> Member {
    let mut member = Cluster::new(scratch, &["n1"]).start(0, &detcd());
    member.wait_until_ready();
    member
}

fn post(member: &Member, path: &str, body: &str) -> TcpStream {
    let head = format!("POST {path} HTTP/1.1\r\nHost: a\r\nContent-Length: {}", body.len());
    send(member.client_port, format!("{head}\r\n\r\n{body}"))
}

/// Opens a watch and waits for its first response.
fn watch(member: &Member) -> TcpStream {
    let mut stream = post(member, "/v3/watch", r#"{"create_request":{"key":"dw=="}}"#);
    stream.read_exact(&mut [0]).expect("it begins");
    stream
}

fn sample(page: &str, name: &str) -> usize {
    page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).expect(name)
}

#[test]
fn input_pipelined_behind_a_watch_is_bounded() {
    let scratch = Scratch::new("backlog");
    let mut member = start(&scratch);
    let mut stream = watch(&member);
    stream.set_write_timeout(Some(Duration::from_secs(2))).expect("it is open");
    let megabyte = vec![b'x'; 1 << 20];
    let sent = (0..200).try_for_each(|_| stream.write_all(&megabyte));
    assert_eq!(sent.map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
    drop(stream);
    let watchers = "etcd_debugging_mvcc_watcher_total";
    member.wait_until(|member| sample(&member.get("/metrics"), watchers) == 0);
}

#[test]
fn connections_cannot_exhaust_the_members_file_descriptors() {
    let scratch = Scratch::new("files");
    let metrics = free_port();
    let mut cluster = Cluster::new(&scratch, &["n1"]);
    cluster.flags.push(format!("--listen-metrics-urls=http://127.0.0.1:{metrics}"));
    cluster.files_max = Some(170);
    let mut member = cluster.start(0, &detcd());
    member.wait_until_ready();
    let mut client = send(member.client_port, "POST /v3/maintenance/defragment HTTP/1.0\r\n");
    member.wait_until_ready();
    let ports = [metrics, member.peer_port].repeat(100);
    let flood: Vec<TcpStream> = ports.into_iter().map(|port| send(port, "")).collect();
    client.write_all(b"\r\n").expect("it reads");
    let answer = read_to_string(client).expect("it answers");
    assert!(answer.contains(" 200 OK"), "{answer}\n{}", member.log());
    drop(flood);
    member.wait_until_ready();
}

#[test]
fn long_pipelines_and_connection_bursts_do_not_starve_a_client() {
    let scratch = Scratch::new("turns");
    let mut member = start(&scratch);
    let mut hasty = send(member.client_port, "");
    member.wait_until_ready();
    // Pause the process so that it sees everything at once.
    member.signal("-STOP");
    let last = "POST /v3/kv/range HTTP/1.1\r\nContent-Length: 2\r\n\r\n{}";
    let pipeline = "GET /version HTTP/1.1\r\n\r\n".repeat(1000) + last;
    hasty.write_all(pipeline.as_bytes()).expect("there is room");
    let client = send(member.client_port, METRICS);
    let crowd: Vec<TcpStream> = (0..120).map(|_| send(member.client_port, "")).collect();
    member.signal("-CONT");
    let page = read_to_string(client).expect("it answers");
    let ranges = r#"{grpc_method="Range",grpc_service="etcdserverpb.KV",grpc_type="unary"}"#;
    assert_eq!(sample(&page, &format!("grpc_server_started_total{ranges}")), 0);
    assert!(sample(&page, "process_open_fds") < crowd.len());
}

#[test]
fn a_refusal_reaches_a_client_that_is_still_sending() {
    let scratch = Scratch::new("linger");
    let member = start(&scratch);
    let answer = read_to_string(post(&member, "/v3/kv/put", &"x".repeat(8 << 20)));
    assert!(answer.expect("it is not reset").contains("too large"));
}

#[test]
fn shutdown_finishes_open_requests_and_refuses_new_connections() {
    let scratch = Scratch::new("drain");
    let mut member = start(&scratch);
    // The second waits for the lock until the lease of the first has expired.
    member.post("/v3/lease/grant", r#"{"ID":1,"TTL":4}"#);
    member.post("/v3/lease/grant", r#"{"ID":2,"TTL":600}"#);
    member.post("/v3/lock/lock", r#"{"name":"YQ==","lease":1}"#);
    let second = post(&member, "/v3/lock/lock", r#"{"name":"YQ==","lease":2}"#);
    let _endless = watch(&member);
    member.signal("-TERM");
    let answer = read_to_string(second).expect("it answers");
    assert!(answer.contains(" 200 OK"), "{answer}");
    assert!(TcpStream::connect(("127.0.0.1", member.client_port)).is_err());
    assert!(member.wait_for_its_end().contains("closed etcd server"));
}

#[test]
fn a_signal_terminates_a_member_that_waits_for_quorum() {
    let scratch = Scratch::new("unready");
    let mut member = Cluster::new(&scratch, &["n1", "n2"]).start(0, &detcd());
    member.wait_until_it_says("starting local member");
    assert_eq!(member.terminate().signal, Some(15));
    assert!(!member.log().contains("received signal"));
}
