//! What other members meet at the peer port, of detcd and of a real etcd.

use std::io::{Read, read_to_string};

use bytes::BytesMut;
use detcd_wire::h1::{Message, Reader};
use scripts::peers;

use super::ask;
use super::member::{Cluster, Member, Scratch, both_servers, detcd, send};

/// The fields of a member of a cluster, with the end of the head.
fn introduction(cluster: &str) -> String {
    format!(
        "Host: a\r\nX-Server-Version: {}.0\r\nX-Min-Cluster-Version: 3.0.0\r\n\
         X-Server-From: 9\r\nX-Etcd-Cluster-ID: {cluster}\r\n\r\n",
        peers::minor()
    )
}

fn answer(member: &Member, line: &str, cluster: &str) -> Message {
    let request = format!("{line} HTTP/1.1\r\nContent-Length: 1\r\n{}?", introduction(cluster));
    let mut stream = send(member.peer_port, request);
    let (mut reader, mut input, mut byte) = (Reader::of_responses(), BytesMut::new(), [0]);
    loop {
        stream.read_exact(&mut byte).expect(line);
        input.extend(byte);
        if let Some(message) = reader.next(&mut input, usize::MAX).expect(line) {
            return message;
        }
    }
}

fn cluster_id(member: &Member) -> String {
    let members = answer(member, "GET /members", "");
    members.head.field("X-Etcd-Cluster-ID").expect("it has one").to_owned()
}

#[test]
fn wrong_requests_are_refused_as_by_etcd() {
    let Some(etcd) = peers::etcd("wrong_requests_are_refused_as_by_etcd") else { return };
    let scratch = Scratch::new("refusals");
    let mut members = Cluster::new(&scratch, &["n1", "n2"]).start_all(&[&etcd, &detcd()]);
    members.iter_mut().for_each(Member::wait_until_ready);
    let own = cluster_id(&members[0]);
    let of_raft = ["/raft", "/raft/snapshot", "/raft/stream/message/9"];
    let others = "/raft/ /raft/stream/x/1 /raft/stream/msgapp/z /members/x /members/promote/x \
                  /members/hashkv /leases /leases/internal";
    let cases = others.split(' ').chain(of_raft).map(|path| (path, &*own));
    for (path, cluster) in cases.chain(of_raft.map(|path| (path, "1"))) {
        for line in ["GET", "POST"].map(|method| format!("{method} {path}")) {
            let [theirs, ours] = [0, 1].map(|place| {
                let Message { head, body } = answer(&members[place], &line, cluster);
                (head.field("Allow").map(str::to_owned), head.start, body)
            });
            assert_eq!(ours, theirs, "{line} in cluster {cluster}");
        }
    }
}

#[test]
fn an_etcd_that_was_removed_while_it_was_down_is_told() {
    let name = "an_etcd_that_was_removed_while_it_was_down_is_told";
    let Some(etcd) = peers::etcd(name) else { return };
    let Some(ctl) = peers::tool(name, "etcdctl", &peers::minor()) else { return };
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
fn silent_callers_are_closed_and_half_a_snapshot_is_removed() {
    for program in both_servers("silent_callers_are_closed_and_half_a_snapshot_is_removed") {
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
