//! End-to-end tests of the binaries: starting them, using them with etcd's own tools, killing them,
//! and swapping them with real etcd in both directions.
#![cfg(target_os = "linux")]
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "processes take real time")]

mod alerts;
mod cluster;
mod conformance;
mod connections;
mod damage;
mod gates;
mod locked_memory;
mod logs;
mod memory;
mod metrics;
mod migrate;
mod permissions;
mod proxies;
mod recovery;
mod security;
mod settings;
mod startup;
mod stored;
mod support;
mod traces;
mod utility;

use std::path::Path;
use std::process::{Command, Output};

use scripts::peers;

use self::support::member::{Certificates, Cluster, Member, Scratch, command, detcd, detcdutl};

/// Runs a tool, which must succeed; returns what it printed.
fn ask(tool: &Path, arguments: &[&str]) -> String {
    let Output { status, stdout, stderr } =
        command(tool).args(arguments).output().expect("the tool runs");
    let printed = String::from_utf8_lossy(&stdout);
    let complained = String::from_utf8_lossy(&stderr);
    assert!(status.success(), "{tool:?} {arguments:?}: {status}\n{printed}{complained}");
    printed.into_owned()
}

#[test]
fn acknowledged_writes_survive_sigkill_and_sigterm_is_reraised() {
    let scratch = Scratch::new("kill");
    let cluster = Cluster::new(&scratch, &["n1"]);
    let mut member = cluster.start(0, &detcd());
    member.wait_until_ready();
    let put = member.post("/v3/kv/put", r#"{"key":"YQ==","value":"Yg=="}"#);
    assert!(put.contains(r#""revision":"2""#), "{put}");
    member.kill();
    let mut member = cluster.start(0, &detcd());
    member.wait_until_ready();
    let got = member.post("/v3/kv/range", r#"{"key":"YQ=="}"#);
    assert!(got.contains(r#""value":"Yg==""#), "{got}");
    let version = format!(r#""etcdcluster":"{}.0""#, peers::minor());
    assert!(member.get("/version").contains(&version));
    assert!(member.get("/nothing").starts_with("HTTP/1.1 404"));
    assert_eq!(member.terminate().signal, Some(15));
}

#[test]
fn pipelined_requests_are_answered_in_order() {
    let scratch = Scratch::new("at-once");
    let mut member = Cluster::new(&scratch, &["n1"]).start(0, &detcd());
    member.wait_until_ready();
    let paths = ["/metrics", "/version", "/metrics", "/health"];
    let requests = paths.map(|path| format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n")).concat();
    let last = "GET /metrics HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    let answers = member.exchange(&(requests + last)).expect("it answers");
    assert_eq!(answers.matches("HTTP/1.1 200 OK").count(), 5, "{answers}");
    assert_eq!(answers.matches("\netcd_server_has_leader 1\n").count(), 3, "{answers}");
}

#[test]
fn startup_errors_have_etcds_messages_and_exit_codes() {
    let run = |arguments: &[&str]| {
        let output = Command::new(detcd()).args(arguments).output().expect("it runs");
        let printed = String::from_utf8_lossy(&output.stderr).into_owned();
        (output.status.code(), printed)
    };
    let (code, printed) = run(&["--no-such-flag"]);
    assert_eq!(code, Some(2));
    assert!(printed.starts_with("flag provided but not defined: -no-such-flag"), "{printed}");
    let (code, printed) = run(&["--log-outputs=/no/file"]);
    assert_eq!(code, Some(1));
    assert!(printed.contains("open /no/file: no such file or directory"), "{printed}");
    // Without a TLS port, no cipher suite is needed.
    let scratch = Scratch::new("cipher-suites");
    let data = format!("--data-dir={}", scratch.path("n1").display());
    let suites = "--cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA";
    let urls =
        ["--listen-peer-urls=https://127.0.0.1:0", "--listen-client-urls=http://127.0.0.1:0"];
    let advertised = "--advertise-client-urls=http://127.0.0.1:0";
    let (code, printed) = run(&[&data, suites, urls[0], urls[1], advertised, "--peer-auto-tls"]);
    assert_eq!(code, Some(1));
    assert!(printed.contains("not supported"), "{printed}");
}

#[test]
fn a_full_log_is_rotated_and_compressed() {
    let scratch = Scratch::new("log");
    let directory = scratch.path("logs");
    let log = scratch.path("logs/n1.log");
    std::fs::create_dir(&directory).expect("there is room");
    std::fs::write(&log, vec![b'x'; 1 << 20]).expect("there is room");
    let mut cluster = Cluster::new(&scratch, &["n1"]);
    cluster.flags = vec![
        format!("--log-outputs={}", log.display()),
        "--enable-log-rotation".to_owned(),
        r#"--log-rotation-config-json={"maxsize":1,"compress":true}"#.to_owned(),
    ];
    let mut member = cluster.start(0, &detcd());
    member.wait_until_ready();
    member.wait_until(|_| {
        let files = std::fs::read_dir(&directory).expect("it is there").flatten();
        let names: Vec<String> =
            files.map(|file| file.file_name().to_string_lossy().into_owned()).collect();
        names.len() == 2 && names.iter().any(|name| name.ends_with(".log.gz"))
    });
    let lines = std::fs::read_to_string(&log).expect("it is text");
    assert!(lines.starts_with("{\"level\":"), "{lines}");
}

/// Every kind of call that `etcdctl` makes, over gRPC.
#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn etcdctl_works() {
    let program = peers::tool("etcdctl");
    let scratch = Scratch::new("etcdctl");
    let cluster = Cluster::new(&scratch, &["n1"]);
    let mut member = cluster.start(0, &detcd());
    member.wait_until_ready();
    let endpoint = format!("--endpoints={}", member.client_url());
    let ctl = |arguments: &[&str]| ask(&program, &[&[&*endpoint], arguments].concat());
    let watch = member.watch(&program, "a");
    assert_eq!(ctl(&["put", "a", "1"]), "OK\n");
    assert_eq!(ctl(&["get", "a"]), "a\n1\n");
    assert_eq!(ctl(&["del", "a"]), "1\n");
    assert_eq!(watch.first_lines(5), ["PUT", "a", "1", "DELETE", "a"]);
    let lease = ctl(&["lease", "grant", "60"]);
    let lease = lease.split(' ').nth(1).expect("an identity");
    ctl(&["put", "b", "2", &format!("--lease={lease}")]);
    assert!(ctl(&["lease", "timetolive", lease, "--keys"]).contains("attached keys([b])"));
    assert!(ctl(&["lease", "keep-alive", "--once", lease]).contains("keepalived with TTL(60)"));
    ctl(&["lease", "revoke", lease]);
    assert_eq!(ctl(&["get", "b"]), "");
    assert!(ctl(&["member", "list"]).contains(", started, n1, "));
    assert!(ctl(&["endpoint", "health"]).contains("is healthy"));
    assert!(ctl(&["endpoint", "status"]).contains(&format!(", {}.", peers::minor())));
    assert!(ctl(&["defrag"]).starts_with("Finished defragmenting"));
    assert_eq!(ctl(&["compaction", "3"]), "compacted revision 3\n");
    // Larger than a window, a frame and a single read.
    let large = "x".repeat(1_000_000);
    let file = scratch.path("large");
    std::fs::write(&file, &large).expect("it is written");
    let put = format!("'{}' {endpoint} put large < '{}'", program.display(), file.display());
    ask(Path::new("sh"), &["-c", &put]);
    assert_eq!(ctl(&["get", "large", "--print-value-only"]).trim_end(), large);
}

/// A snapshot is saved by etcdctl, inspected by both tools, restored by ours and served again.
#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_restored_cluster_has_the_same_keys() {
    let ctl = peers::tool("etcdctl");
    let utl = peers::tool("etcdutl");
    let own = detcdutl();
    let scratch = Scratch::new("snapshot");
    let cluster = Cluster::new(&scratch, &["n1"]);
    let mut member = cluster.start(0, &detcd());
    member.wait_until_ready();
    let endpoint = format!("--endpoints={}", member.client_url());
    ask(&ctl, &[&endpoint, "put", "secret", "kept"]);
    let file = scratch.path("saved.db");
    let file = file.to_str().expect("a path in UTF-8");
    ask(&ctl, &[&endpoint, "snapshot", "save", file]);
    for form in ["simple", "json", "fields", "table"] {
        let arguments = ["snapshot", "status", file, "-w", form];
        assert_eq!(ask(&own, &arguments), ask(&utl, &arguments));
    }
    member.terminate();
    let restored = Cluster::new(&scratch, &["n2"]);
    let restore = [&["snapshot", "restore", file][..], &restored.restore_flags(0)].concat();
    let done = command(&own).args(restore).output().expect("it runs");
    let warned = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success() && done.stdout.is_empty(), "{warned}");
    let warning = warned.find("caches such as those of Kubernetes stay out of date");
    assert!(warning.is_some() && warning < warned.find("restoring snapshot"), "{warned}");
    let mut member = restored.start(0, &detcd());
    member.wait_until_ready();
    let endpoint = format!("--endpoints={}", member.client_url());
    assert_eq!(ask(&ctl, &[&endpoint, "get", "secret"]), "secret\nkept\n");
}

/// Two of three members start as real etcd. Between writes, each in turn restarts as the other
/// program on the same directory. All must end up with the same data.
#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn rolling_replacement_works_in_both_directions() {
    let etcd = peers::etcd();
    let ctl = peers::tool("etcdctl");
    let scratch = Scratch::new("mixed");
    let cluster = Cluster::new(&scratch, &["n1", "n2", "n3"]);
    let own = detcd();
    let mut programs = [&etcd, &own, &etcd];
    let mut members = cluster.start_all(&programs);
    members.iter_mut().for_each(Member::wait_until_ready);
    let endpoints = |members: &[Member]| -> String {
        let urls: Vec<String> = members.iter().map(Member::client_url).collect();
        format!("--endpoints={}", urls.join(","))
    };
    let mut written = 0;
    for round in 0..4 {
        for _ in 0..20 {
            written += 1;
            let key = format!("k{written}");
            let all = endpoints(&members);
            ask(&ctl, &[&all, "put", &key, "v"]);
        }
        let index = round % 3;
        members[index].terminate();
        programs[index] = if *programs[index] == own { &etcd } else { &own };
        members[index] = cluster.start(index, programs[index]);
        members[index].wait_until_ready();
    }
    let all = endpoints(&members);
    let count = ask(&ctl, &[&all, "get", "k", "--prefix", "--count-only", "-w", "fields"]);
    assert!(count.contains(&format!("\"Count\" : {written}")), "{count}");
    let hashes = ask(&ctl, &[&all, "endpoint", "hashkv"]);
    let mut hashes: Vec<&str> =
        hashes.lines().filter_map(|line| line.split_once(", ")).map(|(_, hash)| hash).collect();
    assert_eq!(hashes.len(), 3);
    hashes.dedup();
    assert_eq!(hashes.len(), 1, "{hashes:?}");
}

/// Two detcd members and a real etcd use TLS on all connections. Clients without a certificate are
/// rejected.
#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn clients_and_members_talk_over_tls() {
    let etcd = peers::etcd();
    let ctl = peers::tool("etcdctl");
    let scratch = Scratch::new("tls");
    let files = Certificates::new(&scratch);
    let cluster = Cluster::secure(&scratch, &["n1", "n2", "n3"], &files);
    let own = detcd();
    let programs = [&own, &etcd, &own];
    let mut members = cluster.start_all(&programs);
    let trusts = format!("--cacert={}", files.authority);
    let shows = [format!("--cert={}", files.certificate), format!("--key={}", files.key)];
    for member in &mut members {
        let endpoint = format!("--endpoints={}", member.client_url());
        let is_well = |arguments: &[&str]| {
            let mut command = Command::new(&ctl);
            command.args([&*endpoint, &*trusts]).args(arguments).args(["endpoint", "health"]);
            command.output().expect("etcdctl runs").status.success()
        };
        member.wait_until(|_| is_well(&[&*shows[0], &*shows[1]]));
        assert!(!is_well(&[]), "nobody is served without a certificate");
    }
    let call = |index: usize, arguments: &[&str]| {
        let endpoint = format!("--endpoints={}", members[index].client_url());
        ask(&ctl, &[&[&*endpoint, &*trusts, &*shows[0], &*shows[1]], arguments].concat())
    };
    call(0, &["put", "a", "1"]);
    for index in 0..3 {
        assert_eq!(call(index, &["get", "a"]), "a\n1\n");
    }
}

/// A mixed cluster with auto TLS. detcd also takes over a directory with etcd's certificates.
#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn auto_tls_generates_certificates() {
    let etcd = peers::etcd();
    let ctl = peers::tool("etcdctl");
    let scratch = Scratch::new("self-signed");
    let cluster = Cluster::self_signed(&scratch, &["n1", "n2", "n3"]);
    let own = detcd();
    let mut members = cluster.start_all(&[&own, &etcd, &own]);
    let call = |member: &Member, arguments: &[&str]| {
        let mut command = Command::new(&ctl);
        command
            .args([&format!("--endpoints={}", member.client_url()), "--insecure-transport=false"]);
        command.arg("--insecure-skip-tls-verify").args(arguments);
        let output = command.output().expect("etcdctl runs");
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    };
    for member in &mut members {
        member.wait_until(|member| call(member, &["endpoint", "health"]).is_some());
    }
    assert_eq!(call(&members[0], &["put", "a", "1"]).as_deref(), Some("OK\n"));
    members[1].terminate();
    let certificate = || std::fs::read(scratch.path("n2/fixtures/client/cert.pem")).ok();
    let of_etcd = certificate().expect("etcd has made one");
    members[1] = cluster.start(1, &own);
    members[1].wait_until(|member| call(member, &["get", "a"]).as_deref() == Some("a\n1\n"));
    assert_eq!(certificate(), Some(of_etcd), "what etcd made is served");
}
