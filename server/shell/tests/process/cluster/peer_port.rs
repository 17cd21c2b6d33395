//! Behavior of the peer port, compared between detcd and a real etcd.

use std::io::{Read, read_to_string};
use std::time::Duration;

use bytes::BytesMut;
use detcd_wire::h1::{Message, Reader};
use scripts::peers;

use crate::ask;
use crate::support::member::{Cluster, Member, Scratch, both_servers, detcd, send};

/// The identity headers of a member of `cluster`, followed by the empty line.
pub fn introduction(cluster: &str) -> String {
    format!(
        "Host: a\r\nX-Server-Version: {}.0\r\nX-Min-Cluster-Version: 3.0.0\r\n\
         X-Server-From: 9\r\nX-Etcd-Cluster-ID: {cluster}\r\n\r\n",
        peers::minor()
    )
}

pub fn answer(member: &Member, line: &str, cluster: &str, body: &str) -> Message {
    let fields = format!("Content-Length: {}\r\n{}", body.len(), introduction(cluster));
    let request = format!("{line} HTTP/1.1\r\nConnection: close\r\n{fields}{body}");
    let mut stream = send(member.peer_port, request);
    let mut reader = Reader::of_responses();
    let mut input = BytesMut::new();
    let mut byte = [0];
    loop {
        stream.read_exact(&mut byte).expect(line);
        input.extend(byte);
        if let Some(message) = reader.next(&mut input, usize::MAX).expect(line) {
            return message;
        }
    }
}

pub fn cluster_id(member: &Member) -> String {
    let members = answer(member, "GET /members", "", "");
    members.head.field("X-Etcd-Cluster-ID").expect("it has one").to_owned()
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn invalid_requests_are_rejected_as_by_etcd() {
    let etcd = peers::etcd();
    let scratch = Scratch::new("refusals");
    // With two detcd members, at least one is a follower.
    let mut members =
        Cluster::new(&scratch, &["n1", "n2", "n3"]).start_all(&[&etcd, &detcd(), &detcd()]);
    members.iter_mut().for_each(Member::wait_until_ready);
    let own = cluster_id(&members[0]);
    let compare = |line: &str, cluster: &str, body: &str| {
        let [theirs, ours @ ..] = [0, 1, 2].map(|index| {
            let Message { head, body } = answer(&members[index], line, cluster, body);
            let fields = ["Allow", "Connection", "Content-Type", "X-Etcd-Cluster-ID"];
            let fields = fields.map(|name| head.field(name).map(str::to_owned));
            (fields, head.field("X-Server-Version").is_some(), head.start, body)
        });
        for ours in ours {
            assert_eq!(ours, theirs, "{line} in cluster {cluster} with {body:?}");
        }
    };
    let paths = "/raft /raft/snapshot /raft/stream/message/9 /raft/ /raft/stream/x/1 \
                 /raft/stream/msgapp/z /raft/stream/msgapp/1/2 /members/x /members/promote/x \
                 /members/promote/9 /members/hashkv /leases /leases/internal /downgrade/enabled";
    for cluster in [&*own, "1", "z", ""] {
        for path in paths.split(' ') {
            compare(&format!("GET {path}"), cluster, "?");
            compare(&format!("POST {path}"), cluster, "?");
        }
        compare("POST /raft/snapshot", cluster, "");
        compare("POST /raft/snapshot", cluster, "\0\0\0\0\0\0\0\x01");
        compare("GET /members/hashkv", cluster, "{}");
    }
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn an_etcd_removed_while_down_learns_of_it() {
    let etcd = peers::etcd();
    let ctl = peers::tool("etcdctl");
    let scratch = Scratch::new("removed");
    let mut cluster = Cluster::new(&scratch, &["n1", "n2", "n3"]);
    cluster.flags.push("--strict-reconfig-check=false".to_owned());
    let mut members = cluster.start_all(&[&detcd(), &detcd(), &etcd]);
    members.iter_mut().for_each(Member::wait_until_ready);
    members[2].terminate();
    members[0].wait_until_ready();
    let at = format!("--endpoints={}", members[0].client_url());
    let list = ask(&ctl, &[&at, "member", "list"]);
    let id = list.lines().find_map(|line| line.split_once(", started, n3")).expect(&list).0;
    ask(&ctl, &[&at, "member", "remove", id]);
    let log = cluster.start(2, &etcd).wait_for_its_end();
    assert!(log.contains("permanently removed from the cluster"), "{log}");
}

#[test]
fn stalled_connections_and_partial_snapshots_are_dropped() {
    for program in both_servers() {
        let scratch = Scratch::new("stalled");
        let mut member = Cluster::new(&scratch, &["n1"]).start(0, &program);
        member.wait_until_ready();
        // From member 9 to member 2, at index 99 of term 1.
        let message = "\x08\x07\x10\x02\x18\x09\x4a\x06\x12\x04\x10\x63\x18\x01";
        let request = format!(
            "POST /raft/snapshot HTTP/1.1\r\nContent-Length: 999\r\n{}\0\0\0\0\0\0\0\x0e{message}db",
            introduction(&cluster_id(&member))
        );
        let files = || scratch.path("n1/member/snap").read_dir().expect("it is there").count();
        let before = files();
        let [idle, _sender] = ["", &request].map(|sent| send(member.peer_port, sent));
        member.wait_until(|_| files() > before);
        member.wait_until(|_| files() == before);
        read_to_string(idle).expect("it is closed");
    }
}

#[test]
fn a_connection_ends_with_its_last_request() {
    let scratch = Scratch::new("last-request");
    let mut member = Cluster::new(&scratch, &["n1"]).start(0, &detcd());
    member.wait_until_ready();
    for end in ["1.1\r\nConnection: close", "1.0"] {
        for count in [1, 2] {
            let stream =
                send(member.peer_port, format!("GET /members HTTP/{end}\r\n\r\n").repeat(count));
            // Shorter than the idle timeout.
            stream.set_read_timeout(Some(Duration::from_secs(4))).expect("it is open");
            assert_eq!(read_to_string(stream).expect(end).matches("200 OK").count(), 1);
        }
    }
}
