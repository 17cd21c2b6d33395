//! Port roles and access control (contract-api.md, sections 8.1 and 8.4).

use std::collections::BTreeMap;
use std::path::Path;

use scripts::peers;

use crate::support::member::{
    Certificates, Cluster, Member, Scratch, command, detcd, exchange, free_port,
};

/// Port, request, host and a real etcd's response: the status and the allowed CORS origin.
const ANSWERS: &[(&str, &str, &str, &str)] = &[
    ("metrics", "GET /metrics", "a", "200 OK"),
    ("metrics", "GET /health", "b", "200 OK"),
    ("metrics", "GET /readyz", "a", "200 OK"),
    ("metrics", "GET /version", "a", "404 Not Found"),
    ("metrics", "POST /v3/kv/range", "a", "404 Not Found"),
    ("http", "POST /v3/maintenance/status", "a", "200 OK"),
    ("http", "GET /version", "a:1\r\nOrigin: http://page:1", "200 OK for http://page:1"),
    ("http", "GET /version", "a\r\nOrigin: http://page:2", "200 OK"),
    ("http", "OPTIONS /version", "a", "200 OK"),
    ("http", "GET /health", "b", "421 Misdirected Request"),
    ("http", "GET http://b/health", "a", "421 Misdirected Request"),
    ("http", "GET http://a/health", "b", "200 OK"),
    ("grpc", "GET /health", "a", "no answer"),
];

fn answers(program: &Path) -> Vec<String> {
    let scratch = Scratch::new("ports");
    let [metrics, http] = [free_port(), free_port()];
    let mut cluster = Cluster::new(&scratch, &["n1"]);
    cluster.flags = vec![
        format!("--listen-metrics-urls=http://127.0.0.1:{metrics}"),
        format!("--listen-client-http-urls=http://127.0.0.1:{http}"),
        "--host-whitelist=a".to_owned(),
        "--cors=http://page:1".to_owned(),
    ];
    let ask = |port: u16, line: &str, host: &str| {
        let request = format!(
            "{line} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{{}}"
        );
        exchange(port, &request).unwrap_or_default()
    };
    let mut member = cluster.start(0, program);
    member.wait_until(|_| ask(http, "GET /health", "a").contains("\"true\""));
    let answer = |(port, line, host, _): &(&str, &str, &str, &str)| {
        let port = match *port {
            "metrics" => metrics,
            "http" => http,
            _ => member.client_port,
        };
        let answer = ask(port, line, host);
        let status = answer.lines().next().and_then(|first| first.strip_prefix("HTTP/1.1 "));
        let origin =
            answer.lines().find_map(|line| line.strip_prefix("Access-Control-Allow-Origin: "));
        let origin = origin.map_or_else(String::new, |origin| format!(" for {origin}"));
        status.unwrap_or("no answer").to_owned() + &origin
    };
    ANSWERS.iter().map(answer).collect()
}

#[test]
fn each_port_serves_only_its_role() {
    let expected: Vec<&str> = ANSWERS.iter().map(|(.., expected)| *expected).collect();
    assert_eq!(answers(&detcd()), expected);
    if let Some(etcd) = peers::compared() {
        assert_eq!(answers(&etcd), expected, "of a real etcd");
    }
}

#[test]
fn a_request_without_a_host_does_not_pass_the_whitelist() {
    let scratch = Scratch::new("no-host");
    let mut cluster = Cluster::new(&scratch, &["n1"]);
    cluster.flags = vec!["--host-whitelist=a".to_owned()];
    let mut member = cluster.start(0, &detcd());
    member.wait_until_ready();
    for rest in ["HTTP/1.0", "HTTP/1.1", "HTTP/1.1\r\nHost:"] {
        let answer = member.exchange(&format!("GET /version {rest}\r\nConnection: close\r\n\r\n"));
        assert!(answer.expect("it answers").contains(" 421 Misdirected Request"), "{rest}");
    }
}

#[test]
fn no_port_verifies_its_callers_with_the_roots_of_the_system() {
    let scratch = Scratch::new("system-roots");
    let Certificates { authority, certificate, key } = Certificates::new(&scratch);
    let secure = format!("https://127.0.0.1:{}", free_port());
    for (prefix, flag, url) in [
        ("", "listen-client-urls", &*secure),
        ("", "listen-client-urls", "unixs://socket:1"),
        ("", "listen-client-http-urls", &secure),
        ("", "listen-metrics-urls", &secure),
        ("peer-", "listen-peer-urls", &secure),
    ] {
        let [client, peer] = [(); 2].map(|()| format!("http://127.0.0.1:{}", free_port()));
        let mut urls = BTreeMap::from([
            ("listen-client-urls", &*client),
            ("advertise-client-urls", &client),
            ("listen-peer-urls", &peer),
        ]);
        urls.insert(flag, url);
        let security =
            [("cert-file", &*certificate), ("key-file", &key), ("client-cert-auth", "true")];
        let mut flags: Vec<_> = urls.iter().map(|(name, url)| format!("--{name}={url}")).collect();
        flags.extend(security.map(|(name, value)| format!("--{prefix}{name}={value}")));
        let mut file: Vec<_> = urls.iter().map(|(name, url)| format!("{name}: {url}")).collect();
        file.push(format!(
            "{}transport-security:",
            if prefix.is_empty() { "client-" } else { prefix }
        ));
        file.extend(security.map(|(name, value)| format!("  {name}: {value}")));
        let file = scratch.write("etcd.yml", file.join("\n"));
        for arguments in [flags, vec![format!("--config-file={file}")]] {
            let mut server = command(&detcd());
            server.args(arguments).env("SSL_CERT_FILE", &authority).current_dir(scratch.path(""));
            let log = Member::proxy(server, 0, scratch.path("log")).wait_for_its_end();
            let refusal = format!("--{prefix}client-cert-auth needs --{prefix}trusted-ca-file");
            assert!(log.contains(&refusal), "{flag}: {log}");
        }
    }
}

#[test]
fn profiling_requires_enable_pprof() {
    let scratch = Scratch::new("profile");
    let mut cluster = Cluster::new(&scratch, &["n1"]);
    cluster.flags = vec!["--enable-pprof".to_owned()];
    let mut member = cluster.start(0, &detcd());
    member.wait_until_ready();
    assert!(member.get("/debug/pprof/cmdline").contains("\0--enable-pprof"));
    let profile = member.get("/debug/pprof/profile?seconds=1");
    assert!(profile.starts_with("HTTP/1.1 200 OK\r\nContent-Type: application/octet-stream\r\n"));
    drop(member);
    cluster.flags.clear();
    let mut member = cluster.start(0, &detcd());
    member.wait_until_ready();
    assert!(member.get("/debug/pprof/profile?seconds=1").starts_with("HTTP/1.1 404 "));
}
