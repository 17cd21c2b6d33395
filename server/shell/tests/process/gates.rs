//! Tests of the feature gates for health status during defragmentation and for the source address
//! of peer connections. Also tests which address a member advertises by default.

use std::net::{IpAddr, TcpListener};

use scripts::peers;

use crate::support::grpc::Client;
use crate::support::member::{Cluster, Scratch, both_servers};
use crate::support::namespace;

/// Health responses, in base64.
const SERVING: &str = "CAE=";
const NOT_SERVING: &str = "CAI=";

/// Two addresses on the loopback device, the first of them the source of the default route.
const ADDRESSES: [&str; 3] = [
    "address add 192.0.2.1/32 dev lo",
    "address add 192.0.2.2/32 dev lo",
    "route add default dev lo src 192.0.2.1",
];

#[test]
fn health_watchers_learn_of_a_defragmentation_only_with_the_gate() {
    let gate = match &*peers::minor() {
        "3.5" => "--experimental-stop-grpc-service-on-defrag",
        _ => "--feature-gates=StopGRPCServiceOnDefrag",
    };
    for program in both_servers() {
        for is_on in [true, false] {
            let scratch = Scratch::new("defrag-gate");
            let mut cluster = Cluster::new(&scratch, &["n1"]);
            cluster.flags.push(format!("{gate}={is_on}"));
            let mut member = cluster.start(0, &program);
            member.wait_until_ready();
            // Enough to copy that etcd's watcher runs before the status changes back.
            let put = format!(r#"{{"key":"YQ==","value":"{}"}}"#, "A".repeat(1 << 20));
            (0..4).for_each(|_| drop(member.post("/v3/kv/put", &put)));
            let mut client = Client::connect(member.client_port);
            client.converse("begin w /grpc.health.v1.Health/Watch {}");
            client.converse("finish w");
            let first = client.converse("hear w 1").expect("it is a command");
            assert!(first.ends_with(SERVING), "{program:?}: {first}");
            let answer = member.post("/v3/maintenance/defragment", "{}");
            assert!(answer.starts_with("HTTP/1.1 200"), "{program:?}: {answer}");
            let check = client.call("/grpc.health.v1.Health/Check {}");
            assert!(check.contains(SERVING), "{program:?}: {check}");
            assert_eq!(member.log().contains("defrag is active"), is_on, "{program:?}");
            if !is_on {
                member.kill();
            }
            let next = client.converse("hear w 2").expect("it is a command");
            let next: Vec<&str> = next.split_whitespace().filter(|it| it.ends_with('=')).collect();
            let expected: &[&str] = if is_on { &[NOT_SERVING, SERVING] } else { &[] };
            assert_eq!(next, expected, "{program:?}");
        }
    }
}

#[test]
fn peers_are_dialed_from_the_advertised_address_only_with_the_gate() {
    let name = "gates::peers_are_dialed_from_the_advertised_address_only_with_the_gate";
    let programs: Vec<_> = both_servers().collect();
    if peers::minor() == "3.5" || !namespace::is_inside(name, &ADDRESSES) {
        return;
    }
    for program in programs {
        // Left to itself, Linux reaches one of its own addresses from that address.
        for (is_on, expected) in [(true, [192, 0, 2, 1]), (false, [192, 0, 2, 2])] {
            let scratch = Scratch::new("local-address");
            let peer = TcpListener::bind("192.0.2.2:0").expect("the address exists");
            let other = peer.local_addr().expect("it is bound");
            let mut cluster = Cluster::new(&scratch, &["n1"]);
            let own = "http://127.0.0.1:2380,http://192.0.2.1:2380";
            cluster.flags = vec![
                format!("--feature-gates=SetMemberLocalAddr={is_on}"),
                format!("--initial-advertise-peer-urls={own}"),
                format!("--initial-cluster=n1={},n2=http://{other}", own.replace(',', ",n1=")),
            ];
            let mut member = cluster.start(0, &program);
            peer.set_nonblocking(true).expect("it is open");
            member.wait_until(|_| {
                let Ok((_, source)) = peer.accept() else { return false };
                assert_eq!(source.ip(), IpAddr::from(expected), "{program:?}");
                true
            });
        }
    }
}

#[test]
fn a_member_on_all_addresses_advertises_that_of_the_default_route() {
    let name = "gates::a_member_on_all_addresses_advertises_that_of_the_default_route";
    let programs: Vec<_> = both_servers().collect();
    if !namespace::is_inside(name, &ADDRESSES) {
        return;
    }
    for program in programs {
        let scratch = Scratch::new("default-host");
        let mut cluster = Cluster::new(&scratch, &["n1"]);
        let file =
            "name: n1\nlisten-peer-urls: http://0.0.0.0:1\nlisten-client-urls: http://0.0.0.0:2";
        cluster.flags.push(format!("--config-file={}", scratch.write("etcd.yml", file)));
        let mut member = cluster.start(0, &program);
        member.client_port = 2;
        member.wait_until_ready();
        let members = member.post("/v3/cluster/member/list", "{}");
        let is_listed = |url| members.contains(&format!(r#"["http://{url}"]"#));
        assert!(is_listed("192.0.2.1:1") && is_listed("192.0.2.1:2"), "{program:?}: {members}");
    }
}
