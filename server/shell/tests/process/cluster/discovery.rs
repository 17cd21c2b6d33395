//! Bootstrapping through a discovery registry in another etcd.

use std::process::Command;

use scripts::peers;

use crate::ask;
use crate::support::member::{Certificates, Cluster, Scratch, detcd};

/// One member is a real etcd, so both implementations share the registry. The registry requires a
/// certificate and a password.
#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn v3_discovery_forms_a_cluster_and_rejects_extra_members() {
    if peers::minor() == "3.5" {
        return; // 3.5 has only v2 discovery.
    }
    let etcd = peers::etcd();
    let ctl = peers::tool("etcdctl");
    let scratch = Scratch::new("discovery");
    let certificates = Certificates::new(&scratch);
    let mut registry = Cluster::secure(&scratch, &["registry"], &certificates);
    // etcd's login times out after 2 s, which the default cost can exceed on a busy machine.
    registry.flags.push("--bcrypt-cost=4".to_owned());
    let mut member = registry.start(0, &detcd());
    let ca = &certificates.authority;
    let endpoints = member.client_url();
    let tls = [
        format!("--cacert={ca}"),
        format!("--cert={}", certificates.certificate),
        format!("--key={}", certificates.key),
        format!("--endpoints={endpoints}"),
    ];
    let send = |words: &str| {
        let flags = tls.iter().map(String::as_str);
        ask(&ctl, &flags.chain(words.split(' ')).collect::<Vec<_>>());
    };
    member.wait_until(|_| {
        let mut health = Command::new(&ctl);
        let output = health.args(&tls).args(["endpoint", "health"]).output();
        output.expect("etcdctl runs").status.success()
    });
    send("put /_etcd/registry/founding/_config/size 2");
    send("user add root:word");
    send("user grant-role root root");
    send("auth enable");

    let mut cluster = Cluster::new(&scratch, &["a", "b", "late"]);
    cluster.is_discovered = true;
    cluster.flags = vec![
        format!("--discovery-endpoints={endpoints}"),
        "--discovery-token=founding".to_owned(),
        format!("--discovery-cacert={ca}"),
        format!("--discovery-cert={}", certificates.certificate),
        format!("--discovery-key={}", certificates.key),
        "--discovery-insecure-transport=false".to_owned(),
        "--discovery-user=root".to_owned(),
        "--discovery-password=word".to_owned(),
    ];
    let mut founders = cluster.start_all(&[&detcd(), &etcd]);
    founders.iter_mut().for_each(|member| member.wait_until_ready());
    let listed = founders[0].post("/v3/cluster/member/list", "{}");
    assert_eq!(listed.matches("\"name\":").count(), 2, "{listed}");

    let mut late = cluster.start(2, &detcd());
    let printed = late.wait_for_its_end();
    assert!(
        printed.contains("failed to join discovery cluster (discovery: cluster is full)"),
        "{printed}"
    );
    // A member that has joined a cluster skips discovery on restart.
    founders[0].kill();
    drop(member);
    founders[0] = cluster.start(0, &detcd());
    founders[0].wait_until_ready();
}

/// Only etcd 3.5 can be the registry.
#[test]
#[ignore = "needs etcd 3.5: .ci/full server-tests-3.5"]
fn v2_discovery_forms_a_cluster_and_rejects_extra_members() {
    assert_eq!(peers::minor(), "3.5");
    let etcd = peers::etcd();
    let scratch = Scratch::new("v2-discovery");
    let mut registry = Cluster::new(&scratch, &["registry"]);
    registry.flags.push("--enable-v2".to_owned());
    let mut registry = registry.start(0, &etcd);
    registry.wait_until_ready();
    let mut cluster = Cluster::new(&scratch, &["a", "b", "c", "late"]);
    cluster.is_discovered = true;
    cluster.flags.push(format!("--discovery={}/v2/keys/founding", registry.client_url()));
    let printed = cluster.start(0, &detcd()).wait_for_its_end();
    assert!(printed.contains("size key not found"), "{printed}");

    registry.exchange("PUT /v2/keys/founding/_config/size?value=3 HTTP/1.0\r\n\r\n");
    let mut founders = cluster.start_all(&[&detcd(), &etcd, &detcd()]);
    founders.iter_mut().for_each(|member| member.wait_until_ready());
    let printed = cluster.start(3, &detcd()).wait_for_its_end();
    assert!(printed.contains("discovery: cluster is full"), "{printed}");
}
