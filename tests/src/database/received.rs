//! Tests that etcd can install the snapshot that detcd sends to a lagging follower.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use detcd::config::CompatVersion;
use detcd::id::MemberId;
use detcd::membership::MemberInfo;
use detcd::membership::{Downgrade, Membership};
use detcd::message::SnapshotMark;
use detcd::proto::raftpb;
use detcd::storage::snap::MembersImage;
use prost::Message as _;

use super::start::{ask, start};
use super::written::Work;
use crate::peers;

/// The ID of the sending leader.
const LEADER: u64 = 0x2222;

/// A snapshot message whose configuration includes a member removed since: the leader itself.
fn message(to: u64) -> raftpb::Message {
    let peer_urls = vec!["http://127.0.0.1:3".to_owned()];
    let receiver = MemberInfo { id: MemberId(to), peer_urls, ..MemberInfo::default() };
    let members = Membership::from_parts([receiver], [], None, Downgrade::default());
    let conf_state = raftpb::ConfState { voters: vec![LEADER, to], ..Default::default() };
    let mark = SnapshotMark { index: 1000, term: 5, conf_state: Some(conf_state) };
    raftpb::Message {
        r#type: Some(raftpb::MessageType::MsgSnap as i32),
        to: Some(to),
        from: Some(LEADER),
        term: Some(mark.term),
        snapshot: Some(raftpb::Snapshot {
            data: Some(MembersImage::at(&mark, &members).to_json()),
            metadata: Some(raftpb::SnapshotMetadata {
                index: Some(mark.index),
                term: Some(mark.term),
                conf_state: mark.conf_state,
            }),
        }),
        ..Default::default()
    }
}

/// Sends the snapshot message with its database, and returns the response.
fn send(work: &Work, cluster: u64, to: u64, compat: CompatVersion, database: &[u8]) -> String {
    let message = message(to).encode_to_vec();
    let body = [&(message.len() as u64).to_be_bytes(), &message[..], database].concat();
    let version = compat.server_version();
    let length = body.len();
    let head = format!(
        "POST /raft/snapshot HTTP/1.1\r\nHost: peer\r\nConnection: close\r\n\
         X-Etcd-Cluster-ID: {cluster:x}\r\nX-Server-From: {LEADER:x}\r\nX-Raft-To: {to:x}\r\n\
         X-Server-Version: {version}\r\nX-Min-Cluster-Version: 3.0.0\r\n\
         Content-Length: {length}\r\n\r\n"
    );
    let mut stream = UnixStream::connect(work.root.join("peer:1")).unwrap();
    stream.write_all(&[head.as_bytes(), &body].concat()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn etcd_installs_our_snapshot() {
    for (minor, compat) in [("3.5", CompatVersion::V3_5), ("3.6", CompatVersion::V3_6)] {
        let etcd = peers::of_release("etcd", minor);
        let etcdctl = peers::of_release("etcdctl", minor);
        let work = Work::new(&format!("received-{minor}"));
        let mut member = start(&etcd, &work, &[]);
        ask(&etcdctl, &work, &["put", "k", "sent"]);
        ask(&etcdctl, &work, &["snapshot", "save", "saved"]);
        ask(&etcdctl, &work, &["put", "k", "own"]);
        let status = ask(&etcdctl, &work, &["endpoint", "status"]);
        let header = &status[0]["Status"]["header"];
        let id = |name: &str| header[name].as_u64().unwrap();
        let saved = std::fs::read(work.root.join("saved")).unwrap();
        let database = &saved[..saved.len() - 32];
        let answer = send(&work, id("cluster_id"), id("member_id"), compat, database);
        assert!(answer.starts_with("HTTP/1.1 204"), "{minor}: {answer}");
        let mut lines = member.log().map_while(Result::ok);
        assert!(lines.any(|line| line.contains("\"applied snapshot\"")), "{minor}");
        let read = ask(&etcdctl, &work, &["get", "k", "--consistency=s"]);
        assert_eq!(read["kvs"][0]["value"], "c2VudA==", "{minor}: {read}");
    }
}
