//! Tests that etcd's `grpc-proxy` and `gateway` work in front of detcd, which has no such commands.

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use scripts::peers;

use super::ask;
use crate::support::member::{Cluster, Member, Scratch, Watch, detcd, free_port};

/// Starts `etcd grpc-proxy` or `etcd gateway` for these members.
fn start_proxy(etcd: &Path, kind: &str, scratch: &Scratch, members: &[Member]) -> Member {
    let port = free_port();
    let endpoints = members.iter().map(|member| format!("127.0.0.1:{}", member.client_port));
    let mut command = Command::new(etcd);
    command.args([kind, "start", &format!("--listen-addr=127.0.0.1:{port}")]);
    command.arg(format!("--endpoints={}", endpoints.collect::<Vec<_>>().join(",")));
    if kind == "grpc-proxy" {
        command.arg(format!("--advertise-client-url=127.0.0.1:{port}"));
        command.arg(format!("--data-dir={}", scratch.path(kind).display()));
    }
    let mut proxy = Member::proxy(command, port, scratch.path(&format!("{kind}.log")));
    proxy.wait_until(|_| TcpStream::connect(("127.0.0.1", port)).is_ok());
    proxy
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn etcds_proxies_work_in_front_of_detcd() {
    let etcd = peers::etcd();
    let ctl = peers::tool("etcdctl");
    let scratch = Scratch::new("proxies");
    let mut members = Cluster::new(&scratch, &["n1", "n2"]).start_all(&[&detcd(), &detcd()]);
    members.iter_mut().for_each(Member::wait_until_ready);
    let at = |to: &Member, line: &str| {
        let endpoints = format!("--endpoints={}", to.client_url());
        let flags = [&*endpoints, "--dial-timeout=60s", "--command-timeout=60s"];
        ask(&ctl, &flags.into_iter().chain(line.split(' ')).collect::<Vec<_>>())
    };
    for kind in ["grpc-proxy", "gateway"] {
        let proxy = start_proxy(&etcd, kind, &scratch, &members);
        let through = |line: &str| at(&proxy, line);
        let put: serde_json::Value =
            serde_json::from_str(&through(&format!("put {kind} one -w json"))).expect("it is JSON");
        assert_eq!(at(&members[1], &format!("get {kind}")), format!("{kind}\none\n"));
        at(&members[0], &format!("put {kind} two"));
        assert_eq!(through(&format!("get {kind}")), format!("{kind}\ntwo\n"));

        let mut watch = Command::new(&ctl);
        watch.arg(format!("--endpoints={}", proxy.client_url())).args(["watch", kind]);
        let watch = Watch::of(watch.arg(format!("--rev={}", put["header"]["revision"])));
        assert_eq!(watch.first_lines(6), ["PUT", kind, "one", "PUT", kind, "two"]);

        let granted = through("lease grant 600");
        let lease = granted.split(' ').nth(1).expect(&granted);
        through(&format!("put {kind} three --lease={lease}"));
        assert!(through(&format!("lease keep-alive --once {lease}")).contains("TTL(600)"));
        assert!(
            through(&format!("lease timetolive --keys {lease}")).contains(&format!("[{kind}]"))
        );
        assert!(through("lease list").contains(lease));
        through(&format!("lease revoke {lease}"));
        assert_eq!(watch.first_lines(5), ["PUT", kind, "three", "DELETE", kind]);

        // The gRPC proxy lists itself, so that clients which follow the list stay with it.
        let listed = if kind == "gateway" { &members[..] } else { std::slice::from_ref(&proxy) };
        let list = through("member list");
        assert!(listed.iter().all(|it| list.contains(&it.client_port.to_string())), "{list}");
        assert!(through("endpoint status").contains(&peers::minor()));
    }
}

#[test]
fn detcd_refers_to_etcds_proxies_in_one_line() {
    for kind in ["grpc-proxy", "gateway"] {
        let output = Command::new(detcd()).args([kind, "start"]).output().expect("it runs");
        let printed = String::from_utf8_lossy(&output.stderr);
        assert_eq!((output.status.code(), printed.lines().count()), (Some(1), 1), "{printed}");
        assert!(printed.contains(&format!("`etcd {kind}`")), "{printed}");
    }
}
