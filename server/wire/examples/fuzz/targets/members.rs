//! Fuzz targets for the peer protocol, on both the dialing and the accepting side.

use bytes::{Bytes, BytesMut};
use detcd::config::CompatVersion;
use detcd::driver::peers::Stream;
use detcd::id::{ClusterId, MemberId};
use detcd::member::io::{PeerAnswer, PeerCall, PeerHeader};
use detcd::membership::MemberInfo;
use detcd::membership::json::{decode_members, encode_members};
use detcd::message::RaftMessage;
use detcd::proto::etcdserverpb as pb;
use detcd::proto::raftpb::{self, MessageType};
use detcd_wire::h1::{self, Malformed, Message, Reader, Start};
use detcd_wire::peer::{self, StreamReader, StreamWriter};

use super::{chunk_sizes, finished};

const BODY_MAX: usize = 1 << 20;

/// Parses messages up to the first error.
fn messages(
    mut reader: Reader,
    bytes: &[u8],
    chunk_bytes: usize,
) -> (Vec<Message>, Option<Malformed>) {
    let mut input = BytesMut::new();
    let mut messages = Vec::new();
    for part in bytes.chunks(chunk_bytes) {
        input.extend_from_slice(part);
        loop {
            match reader.next(&mut input, BODY_MAX) {
                Ok(None) => break,
                Ok(Some(message)) => messages.push(message),
                Err(error) => return (messages, Some(error)),
            }
        }
    }
    messages.extend(reader.finish());
    (messages, None)
}

/// Parses all messages from one chunk, and ignores an error after them.
fn whole(reader: Reader, bytes: &[u8]) -> Vec<Message> {
    let (messages, _) = messages(reader, bytes, usize::MAX);
    messages
}

/// HTTP/1.1 in both directions.
pub fn http1(bytes: &[u8]) {
    let bytes = &finished(bytes);
    let [all, others @ ..] = chunk_sizes(bytes);
    for reader in [Reader::of_requests, Reader::of_responses] {
        let expected = messages(reader(), bytes, all);
        for chunk_bytes in others {
            assert_eq!(messages(reader(), bytes, chunk_bytes), expected);
        }
        let (parsed, _) = expected;
        parsed.iter().for_each(write_again);
    }
}

/// Headers that the writer generates itself.
const OWN_FIELDS: &[&str] = &["host", "content-length", "transfer-encoding"];

/// Checks that a request is read back unchanged after it is written.
fn write_again(message: &Message) {
    let Start::Request { method, target } = &message.head.start else { return };
    let is_own = |name: &str| OWN_FIELDS.iter().any(|own| own.eq_ignore_ascii_case(name));
    let fields = message.head.fields.iter().filter(|(name, _)| !is_own(name));
    let fields: Vec<(&str, &str)> = fields.map(|(name, value)| (&**name, &**value)).collect();
    if fields.len() + OWN_FIELDS.len() > h1::FIELDS_MAX {
        return;
    }
    // Only a whole URL can have an empty path.
    let written = if target == "*" { target.clone() } else { format!("http://a{target}") };
    let mut out = Vec::new();
    h1::request(&mut out, method, &written, "a", &fields, &message.body);
    let (again, error) = messages(Reader::of_requests(), &out, out.len());
    assert_eq!((again.len(), error), (1, None));
    assert_eq!((&again[0].head.start, &again[0].body), (&message.head.start, &message.body));
    let read = again[0].head.fields.iter().filter(|(name, _)| !is_own(name));
    assert!(read.map(|(name, value)| (&**name, &**value)).eq(fields));
}

/// Peer requests and responses.
pub fn peer(bytes: &[u8]) {
    for Message { head, body } in whole(Reader::of_requests(), bytes) {
        if let Some((request, header)) = peer::read_raft_request(&head) {
            let Start::Request { method, target } = &head.start else { unreachable!() };
            let mut out = Vec::new();
            h1::request_head(&mut out, method, target, "a", &peer::identity_fields(&header), 0);
            let again = whole(Reader::of_requests(), &out);
            assert_eq!(peer::read_raft_request(&again[0].head), Some((request, header)));
        }
        if let Ok(call) = peer::read_call(&head, &body) {
            let mut out = Vec::new();
            peer::write_call(&mut out, "a", &call);
            let again = whole(Reader::of_requests(), &out);
            assert_eq!(peer::read_call(&again[0].head, &again[0].body), Ok(call));
        }
    }
    for message in whole(Reader::of_responses(), bytes) {
        for call in calls() {
            if let Ok(answer) = peer::read_answer(&call, &message) {
                let mut out = Vec::new();
                peer::write_answer(&mut out, &Ok(answer.clone()), CompatVersion::V3_6);
                let again = whole(Reader::of_responses(), &out);
                assert_eq!(peer::read_answer(&call, &again[0]), Ok(answer));
            }
        }
    }
}

/// The messages of a stream, and how it ended.
fn read(kind: Stream, bytes: &[u8], chunk_bytes: usize) -> (Vec<RaftMessage>, Option<String>) {
    let mut reader = StreamReader::new(kind, MemberId(1), MemberId(2));
    let mut input = BytesMut::new();
    let mut messages = Vec::new();
    for part in bytes.chunks(chunk_bytes) {
        input.extend_from_slice(part);
        loop {
            match reader.next(&mut input) {
                Ok(None) => break,
                Ok(Some(message)) => messages.push(message),
                Err(error) => return (messages, Some(error.to_string())),
            }
        }
    }
    (messages, None)
}

/// Streams of raft messages.
pub fn stream(bytes: &[u8]) {
    let [all, others @ ..] = chunk_sizes(bytes);
    for kind in Stream::ALL {
        let expected = read(kind, bytes, all);
        for chunk_bytes in others {
            assert_eq!(read(kind, bytes, chunk_bytes), expected);
        }
        // The append stream carries only plain appends, since it omits all other fields.
        let is_plain = |message: &RaftMessage| {
            let plain = (MemberId(1), MemberId(2), MessageType::MsgApp);
            (message.from(), message.to(), message.kind()) == plain
                && !message.is_reject()
                && message.to_raftpb().reject_hint() == 0
                && message.context().is_empty()
                && message.snapshot_index() == 0
        };
        let (mut messages, _) = expected;
        messages.retain(|message| kind == Stream::Message || is_plain(message));
        let mut writer = StreamWriter::new(kind);
        let mut out = Vec::new();
        messages.iter().for_each(|message| writer.write(message, &mut out));
        assert_eq!(read(kind, &out, out.len().max(1)), (messages, None));
    }
}

/// Message bodies.
pub fn body(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    if let Ok(message) = RaftMessage::decode(bytes.clone()) {
        let again = RaftMessage::decode(message.encode().into());
        assert_eq!(again.expect("it was written here"), message);
    }
    let mut rest = BytesMut::from(&*bytes);
    if let Ok(Some(message)) = peer::read_snapshot(&mut rest) {
        let mut again = BytesMut::from(&*[&peer::snapshot_start(&message)[..], &rest].concat());
        assert_eq!(peer::read_snapshot(&mut again).ok(), Some(Some(message)));
        assert_eq!(again, rest);
    }
    if let Ok(members) = decode_members(&bytes) {
        let again = decode_members(encode_members(&members).as_bytes());
        assert_eq!(again.expect("it was written here"), members);
    }
}

fn calls() -> [PeerCall; 7] {
    [
        PeerCall::Members,
        PeerCall::Version,
        PeerCall::DowngradeEnabled,
        PeerCall::Promote(MemberId(255), Some("word.1".into())),
        PeerCall::LeaseKeepAlive(pb::LeaseKeepAliveRequest { id: 3 }),
        PeerCall::LeaseTimeToLive(pb::LeaseTimeToLiveRequest { id: 3, keys: true }),
        PeerCall::HashKv { cluster: Some(ClusterId(255)), revision: 4 },
    ]
}

fn member() -> MemberInfo {
    let name = "é".to_owned();
    let peer_urls = vec!["http://a:1".to_owned()];
    MemberInfo { id: MemberId(u64::MAX), name, peer_urls, ..Default::default() }
}

fn append(term: u64, index: u64, entries: u64) -> RaftMessage {
    let entry = |index| raftpb::Entry {
        term: Some(term),
        index: Some(index),
        data: Some(vec![index as u8; 9].into()),
        ..Default::default()
    };
    let message = raftpb::Message {
        r#type: Some(MessageType::MsgApp as i32),
        from: Some(1),
        to: Some(2),
        term: Some(term),
        log_term: Some(term),
        index: Some(index),
        entries: (index + 1..=index + entries).map(entry).collect(),
        commit: Some(index),
        ..Default::default()
    };
    RaftMessage::from_raftpb(message).expect("appends travel")
}

fn snapshot() -> RaftMessage {
    let metadata = raftpb::SnapshotMetadata {
        conf_state: Some(raftpb::ConfState { voters: vec![1, 2], ..Default::default() }),
        index: Some(7),
        term: Some(2),
    };
    let message = raftpb::Message {
        r#type: Some(MessageType::MsgSnap as i32),
        to: Some(2),
        from: Some(1),
        snapshot: Some(raftpb::Snapshot { data: None, metadata: Some(metadata) }),
        ..Default::default()
    };
    RaftMessage::from_raftpb(message).expect("snapshots travel")
}

/// Peer calls, responses, dials and posted messages.
pub fn seeds() -> Vec<Vec<u8>> {
    let answers = [
        PeerAnswer::Members { cluster: ClusterId(255), members: vec![member()] },
        PeerAnswer::Version { server: "3.6.0".to_owned(), cluster: "3.6.0".to_owned() },
        PeerAnswer::DowngradeEnabled(true),
        PeerAnswer::LeaseKeepAlive(pb::LeaseKeepAliveResponse { id: 3, ttl: 9, header: None }),
        PeerAnswer::LeaseTimeToLive(pb::LeaseTimeToLiveResponse::default()),
        PeerAnswer::HashKv(pb::HashKvResponse { hash: 7, ..Default::default() }),
    ];
    let header = PeerHeader {
        from: MemberId(1),
        to: Some(MemberId(2)),
        cluster: ClusterId(255),
        version: "3.6.0".to_owned(),
        min_cluster_version: "3.0.0".to_owned(),
        peer_urls: vec!["http://a:1".to_owned()],
    };
    let mut seeds = Vec::new();
    let mut add = |write: &dyn Fn(&mut Vec<u8>)| {
        let mut out = Vec::new();
        write(&mut out);
        seeds.push(out);
    };
    calls().iter().for_each(|call| add(&|out| peer::write_call(out, "a", call)));
    for answer in answers {
        add(&|out| peer::write_answer(out, &Ok(answer.clone()), CompatVersion::V3_6));
    }
    for stream in Stream::ALL {
        let target = peer::stream_target(stream, header.from);
        add(&|out| h1::request_head(out, "GET", &target, "a", &peer::identity_fields(&header), 0));
    }
    let mut fields = peer::identity_fields(&header);
    fields.pop();
    let message = append(3, 7, 2).encode();
    add(&|out| {
        h1::request_head(out, "POST", "/raft", "a", &fields, message.len());
        out.extend_from_slice(&message);
    });
    add(&|out| {
        h1::chunked_response(out, 200, &[("Content-Type", "application/json")]);
        h1::chunk(out, b"[{\"id\":1,");
        h1::chunk(out, b"\"peerURLs\":null}]");
        h1::last_chunk(out);
    });
    add(&|out| {
        let head = "POST /members/promote/7 HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n";
        out.extend_from_slice(head.as_bytes());
        h1::chunk(out, b"0123456789abcdef");
        out.extend_from_slice(b"0;last\r\nA: b\r\n\r\nGET /version HTTP/1.0\r\n\r\n");
    });
    seeds
}

/// Streams of both kinds.
pub fn streams() -> Vec<Vec<u8>> {
    let messages = [append(3, 7, 2), append(3, 9, 1), append(3, 10, 0), append(4, 10, 1)];
    let stream = |kind| {
        let mut writer = StreamWriter::new(kind);
        let mut out = Vec::new();
        for message in &messages {
            writer.write(message, &mut out);
            writer.keep_alive(&mut out);
        }
        out
    };
    Stream::ALL.map(stream).to_vec()
}

/// Messages, the start of a snapshot, and members.
pub fn bodies() -> Vec<Vec<u8>> {
    vec![
        append(3, 7, 2).encode(),
        snapshot().encode(),
        [&peer::snapshot_start(&snapshot())[..], b"a database"].concat(),
        encode_members(&[member(), MemberInfo::default()]).into(),
    ]
}
