//! The effect of systemd notification, configuration files and individual flags.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::{UnixDatagram, UnixStream};

use detcd::config::CompatVersion;
use detcd::config::flags::TABLE;
use regex_lite::Regex;
use scripts::peers;

use crate::support::member::{
    Cluster, Member, Scratch, TIMEOUT, both_servers, detcd, exchange, free_port,
};

fn start(scratch: &Scratch, flags: &[&str]) -> Member {
    let mut cluster = Cluster::new(scratch, &["n1"]);
    cluster.flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
    cluster.start(0, &detcd())
}

#[test]
fn the_init_daemon_is_notified_once_the_member_serves() {
    let scratch = Scratch::new("notify");
    let daemon = UnixDatagram::bind(scratch.path("daemon")).expect("there is room");
    let mut cluster = Cluster::new(&scratch, &["n1", "n2"]);
    cluster.environment.push(("NOTIFY_SOCKET", scratch.path("daemon")));
    let mut first = cluster.start(0, &detcd());
    first.wait_until_it_says("starting local member");
    let mut response = [0; 64];
    daemon.set_nonblocking(true).expect("it is open");
    assert!(daemon.recv(&mut response).is_err(), "one of two does not serve");
    let _second = cluster.start(1, &detcd());
    first.wait_until_it_says("successfully notified init daemon");
    let size = daemon.recv(&mut response).expect("it was told");
    assert_eq!(&response[..size], b"READY=1");
}

#[test]
fn the_console_log_format_has_columns() {
    let scratch = Scratch::new("console");
    let mut member = start(&scratch, &["--compat-version=3.7", "--log-format=console"]);
    member.wait_until_ready();
    let line = r#"(?m)^\d{4}-\S+\tinfo\t\S+:\d+\tstarting an etcd server\t\{.*"name":"n1".*\}$"#;
    assert!(Regex::new(line).expect("it is one").is_match(&member.log()), "{}", member.log());
}

#[test]
fn a_configuration_file_overrides_all_flags() {
    for program in both_servers() {
        let scratch = Scratch::new("yaml");
        let data = scratch.path("data");
        let clients = free_port();
        let peers = free_port();
        let text = format!(
            "# A member.
name: 'from-the-file'
data-dir: {data:?}
wal-dir:
listen-client-urls: http://127.0.0.1:{clients}
listen-peer-urls: http://127.0.0.1:{peers}
enable-grpc-gateway: true
log-outputs: [stderr]
proxy: 'off'
peer-transport-security:
  auto-tls: true
self-signed-cert-validity: 1
"
        );
        let mut cluster = Cluster::new(&scratch, &["n1"]);
        cluster.flags.push(format!("--config-file={}", scratch.write("etcd.yml", text)));
        let mut member = cluster.start(0, &program);
        member.client_port = clients;
        member.wait_until_ready();
        let members = member.post("/v3/cluster/member/list", "{}");
        assert!(members.contains("from-the-file"), "{members}");
        assert!(data.join("fixtures/peer/cert.pem").exists() && !scratch.path("n1").exists());
    }
}

/// No flag restricts the common names of clients; only a file does.
#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_configuration_file_admits_only_the_clients_that_it_names() {
    let ctl = peers::tool("etcdctl");
    for program in both_servers() {
        for allowed in ["rcgen self signed cert", "somebody else"] {
            let scratch = Scratch::new("allowed-cn");
            let super::Certificates { authority, certificate, key } =
                super::Certificates::new(&scratch);
            let clients = free_port();
            let peers = free_port();
            let text = format!(
                "listen-client-urls: https://127.0.0.1:{clients}
listen-peer-urls: http://127.0.0.1:{peers}
client-transport-security:
  cert-file: {certificate}
  key-file: {key}
  trusted-ca-file: {authority}
  allowed-cn: [{allowed}]
"
            );
            let mut cluster = Cluster::new(&scratch, &["n1"]);
            cluster.flags.push(format!("--config-file={}", scratch.write("etcd.yml", text)));
            cluster.start(0, &program).wait_until(|member| {
                let mut get = std::process::Command::new(&ctl);
                get.args(["--cacert", &authority, "--cert", &certificate, "--key", &key]);
                get.arg(format!("--endpoints=https://127.0.0.1:{clients}"));
                let output = get.args(["--command-timeout=1s", "get", "a"]).output();
                let is_admitted = output.expect("etcdctl runs").status.success();
                if allowed != "somebody else" {
                    return is_admitted;
                }
                assert!(!is_admitted, "{program:?}");
                member.log().contains("client certificate authentication failed")
            });
        }
    }
}

#[test]
fn a_unix_listener_replaces_a_stale_socket_file() {
    let scratch = Scratch::new("unix");
    let path = scratch.write("socket", "");
    let mut member = start(&scratch, &[&format!("--listen-client-urls=unix://{path}")]);
    member.wait_until_it_says("serving client traffic");
    let mut stream = UnixStream::connect(path).expect("it listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("it is open");
    let request = b"GET /version HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    stream.write_all(request).expect("it listens");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it answers");
    assert!(answer.contains("etcdserver"), "{answer}");
}

#[test]
fn a_keepalive_timeout_disconnects_the_client() {
    for program in both_servers() {
        let scratch = Scratch::new("keep-alive");
        let mut cluster = Cluster::new(&scratch, &["n1"]);
        cluster.flags =
            ["interval", "timeout"].map(|name| format!("--grpc-keepalive-{name}=1s")).to_vec();
        let mut member = cluster.start(0, &program);
        member.wait_until_ready();
        let greeting = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
        let response = exchange(member.client_port, greeting).expect("the server closes");
        let ping = "\0\0\x08\x06\0\0\0\0\0";
        assert!(response.contains(ping), "{program:?}: {response:?}");
    }
}

#[test]
fn the_v2_proxy_is_refused_unless_the_directory_is_a_members() {
    let scratch = Scratch::new("missing");
    let flags = ["--compat-version=3.5", "--proxy=readonly", "--experimental-enable-v2v3=a"];
    let log = start(&scratch, &flags).wait_for_its_end();
    assert!(log.contains("not supported") && log.contains("--proxy"), "{log}");
    start(&scratch, &flags[..1]).wait_until_ready();
    start(&scratch, &flags).wait_until_ready();
}

#[test]
fn a_leftover_enable_v2_is_a_warning_wherever_it_is_set() {
    for source in ["flag", "environment", "file"] {
        let scratch = Scratch::new("enable-v2");
        let mut cluster = Cluster::new(&scratch, &["n1"]);
        cluster.flags.push("--compat-version=3.5".to_owned());
        let peer = cluster.peer_url(0);
        let client = format!("http://127.0.0.1:{}", free_port());
        let file = format!(
            "enable-v2: true\nlisten-peer-urls: {peer}\nlisten-client-urls: {client}\n\
             advertise-client-urls: {client}\n"
        );
        match source {
            "flag" => cluster.flags.push("--enable-v2".to_owned()),
            "environment" => cluster.environment.push(("ETCD_ENABLE_V2", "true".into())),
            _ => cluster.flags.push(format!("--config-file={}", scratch.write("c.yml", file))),
        }
        let mut member = cluster.start(0, &detcd());
        member.wait_until_it_says("ready to serve client requests");
        assert!(member.log().contains("--enable-v2 has no effect"), "{source}");
    }
}

#[test]
fn flags_without_an_effect_are_logged() {
    let scratch = Scratch::new("idle");
    let gates = "--feature-gates=PriorityRequest=true,SetMemberLocalAddr=false";
    let flags = ["--compat-version=3.7", "--socket-reuse-address", "--max-snapshots=3", gates];
    let mut member = start(&scratch, &flags);
    member.wait_until_ready();
    let log = member.log();
    let idle = log.split(r#"no effect yet","flag":""#).skip(1);
    let idle: Vec<&str> = idle.filter_map(|rest| rest.split('"').next()).collect();
    assert_eq!(idle, ["socket-reuse-address", "PriorityRequest"]);
    assert!(log.contains("--max-snapshots is deprecated"), "{log}");
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn deprecation_warnings_match_etcd() {
    // 3.6 has the most deprecated flags.
    let etcd = peers::of_release("etcd", "3.6");
    let scratch = Scratch::new("deprecated");
    let mut cluster = Cluster::new(&scratch, &["n1"]);
    let flags = TABLE.iter().filter(|flag| flag.is_in(CompatVersion::V3_6));
    let flags = flags.filter(|flag| flag.name.starts_with("experimental-"));
    let flags = flags.map(|flag| format!("--{}={}", flag.name, flag.default.replace("0s", "9m")));
    cluster.flags = flags.chain(["--v2-deprecation=write-only".to_owned()]).collect();
    let warnings = |mut member: Member| {
        member.wait_until_it_says("configuring peer listeners");
        let log = member.log();
        let texts = log.split('"').filter(|text| text.contains("is deprecated"));
        texts.map(str::to_owned).collect::<BTreeSet<_>>()
    };
    let theirs = warnings(cluster.start(0, &etcd));
    assert!(theirs.len() > 10, "{theirs:?}");
    cluster.flags.push("--compat-version=3.6".to_owned());
    assert_eq!(warnings(cluster.start(0, &detcd())), theirs);
}

#[test]
fn a_unix_url_with_a_port_names_a_file_for_clients_and_peers() {
    for program in both_servers() {
        let scratch = Scratch::new("unix-peers");
        let mut cluster = Cluster::new(&scratch, &["n1", "n2"]);
        cluster.scheme = "unix";
        for member in &mut cluster.start_all(&[&detcd(), &program]) {
            member.wait_until_it_says("serving client traffic");
            for port in [member.client_port, member.peer_port] {
                assert!(scratch.path(&format!("127.0.0.1:{port}")).exists());
            }
        }
    }
}

#[test]
fn the_wildcard_address_binds_ipv4_and_ipv6() {
    for program in both_servers() {
        let scratch = Scratch::new("wildcard");
        let port = free_port();
        let mut cluster = Cluster::new(&scratch, &["n1"]);
        cluster.flags.push(format!("--listen-metrics-urls=http://0.0.0.0:{port}"));
        let mut member = cluster.start(0, &program);
        member.wait_until_it_says("serving metrics");
        for host in ["127.0.0.1", "::1"] {
            let exists = TcpListener::bind((host, 0)).is_ok();
            assert_eq!(TcpStream::connect((host, port)).is_ok(), exists, "{program:?} at {host}");
        }
    }
}
