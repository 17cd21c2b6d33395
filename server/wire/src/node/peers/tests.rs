//! Tests of peer timeouts and connection reuse.

use std::cell::Cell;
use std::time::Duration;

use detcd::driver::disk::DiskEvent;
use detcd::member::io::PeerChange;
use detcd::storage::database::PinId;
use detcd::time::{Monotonic, Wall};

use super::*;

const SECOND_NS: u64 = 1_000_000_000;
const PEER: MemberId = MemberId(2);

/// The transport of a member with one known peer.
struct Side {
    connections: PeerConnections,
    disk: DiskQueue,
    now_ns: Cell<u64>,
}

impl Side {
    fn new() -> Side {
        let connections = PeerConnections::new(&Config::default());
        let mut side =
            Side { connections, disk: DiskQueue::default(), now_ns: Cell::new(SECOND_NS) };
        let urls = vec!["http://10.0.0.2:2380".to_owned()];
        // No streams are dialed to a remote.
        let known = PeerChange::Remote { id: PEER, urls };
        side.with(|peers, context| peers.perform_output(context, Output::Peers(known)));
        side
    }

    fn with(
        &mut self,
        act: impl FnOnce(&mut PeerConnections, &mut PeerContext<'_>),
    ) -> (Vec<Input>, Vec<NodeAction>) {
        let mut inputs = Vec::new();
        let mut actions = Vec::new();
        let wall = Wall::from_unix_nanos(self.now_ns.get() as i64);
        let peer_header = &|to| {
            Some(PeerHeader {
                from: MemberId(1),
                to,
                cluster: ClusterId(3),
                version: "3.7.1".to_owned(),
                min_cluster_version: "3.0.0".to_owned(),
                peer_urls: Vec::new(),
            })
        };
        act(
            &mut self.connections,
            &mut PeerContext {
                peer_header,
                now: Now { monotonic: Monotonic::from_nanos(self.now_ns.get()), wall },
                disk: &mut self.disk,
                inputs: &mut inputs,
                actions: &mut actions,
            },
        );
        (inputs, actions)
    }

    /// Begins to send a snapshot; returns the connection's number.
    fn send_snapshot(&mut self) -> u32 {
        let message = RaftMessage::decode(Bytes::from_static(b"\x08\x07\x10\x02\x18\x01"));
        let message = message.expect("it is one");
        let database = SentDatabase { pin: PinId(7), size_bytes: 1 << 30 };
        let sent = DiskEvent::Send { to: PEER, message, database };
        let (_, actions) = self.with(|peers, context| peers.on_disk_event(context, sent));
        let called = actions.iter().find_map(|action| match action {
            NodeAction::Connect { connection, .. } => Some(*connection),
            _ => None,
        });
        called.expect("somebody is called")
    }

    /// Advances to `now_ns` and returns whether the snapshot was reported as failed.
    fn has_failed_by(&mut self, now_ns: u64) -> bool {
        self.now_ns.set(now_ns);
        let (inputs, _) = self.with(|peers, context| peers.tick(context));
        let predicate =
            |input: &Input| matches!(input, Input::SnapshotStatus { delivered: false, .. });
        inputs.iter().any(predicate)
    }
}

#[test]
fn a_snapshot_to_an_unreachable_peer_fails_at_the_dial_timeout() {
    let mut side = Side::new();
    side.send_snapshot();
    assert!(!side.has_failed_by(2 * SECOND_NS));
    assert!(side.has_failed_by(3 * SECOND_NS));
}

#[test]
fn a_snapshot_in_progress_has_no_timeout() {
    let mut side = Side::new();
    let connection = side.send_snapshot();
    side.connections.wrote(connection, Monotonic::from_nanos(2 * SECOND_NS));
    assert!(!side.has_failed_by(3_600 * SECOND_NS));
}

#[test]
fn forwarded_renewals_share_a_connection_until_it_has_been_idle() {
    let mut side = Side::new();
    let mut renew = |url: &str, connection| {
        let (inputs, actions) = side.with(|peers, context| {
            let call = PeerCall::LeaseKeepAlive(Default::default());
            peers.call(context, CallId(1), url, call, Duration::from_secs(5));
            let sent = peers.output(connection, context.disk).map(std::mem::take);
            assert!(sent.is_some_and(|sent| sent.starts_with(b"POST /leases")));
            let answer = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
            peers.receive(context, connection, &mut answer.into());
        });
        assert!(matches!(&inputs[..], [Input::PeerCallDone { result, .. }] if result.is_ok()));
        actions
    };
    assert!(matches!(renew("http://a:1", 1)[..], [NodeAction::Connect { .. }]));
    assert!(renew("http://a:1", 1).is_empty());
    assert!(matches!(renew("http://b:1", 2)[..], [NodeAction::Connect { .. }]));
    side.now_ns.set(3 * SECOND_NS);
    let (_, actions) = side.with(PeerConnections::tick);
    assert!(matches!(actions[..], [.., NodeAction::Close(1), NodeAction::Close(2)]));
}

#[test]
fn a_connection_to_a_member_that_does_not_lead_is_not_reused() {
    let (_, actions) = Side::new().with(|peers, context| {
        let call = PeerCall::LeaseKeepAlive(Default::default());
        peers.call(context, CallId(1), "http://a:1", call, Duration::from_secs(5));
        let refusal = "HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n";
        peers.receive(context, 1, &mut refusal.into());
    });
    assert!(matches!(actions[..], [.., NodeAction::Close(1)]));
}

#[test]
fn snapshots_that_time_out_or_are_given_up_count_as_failures() {
    let shows = |side: &Side, name: &str, value: u64| {
        let mut page = crate::node::Page::default();
        side.connections.counts.sent_snapshots.write(&mut page, "send", "To");
        page.text.contains(&format!("send_{name}{{To=\"2\"}} {value}\n"))
    };
    let mut side = Side::new();
    side.send_snapshot();
    assert!(shows(&side, "inflights_total", 1));
    assert!(side.has_failed_by(3 * SECOND_NS));
    side.send_snapshot();
    side.with(|peers, context| peers.abort_snapshot(context, PinId(7)));
    assert!(shows(&side, "inflights_total", 0) && shows(&side, "failures", 2));
}

#[test]
fn an_oversized_response_fails_the_call() {
    let (inputs, actions) = Side::new().with(|peers, context| {
        peers.call(context, CallId(1), "http://a:1", PeerCall::Version, Duration::from_secs(5));
        peers.receive(context, 1, &mut "HTTP/1.1 200 OK\r\n\r\n".into());
        peers.receive(context, 1, &mut BytesMut::zeroed(peer::BODY_MAX));
        assert!(context.inputs.is_empty());
        peers.receive(context, 1, &mut BytesMut::zeroed(1));
    });
    assert!(matches!(&inputs[..], [Input::PeerCallDone { result, .. }] if result.is_err()));
    assert!(matches!(actions[..], [.., NodeAction::Close(1)]));
}

#[test]
fn a_response_without_a_length_ends_at_a_clean_close() {
    let response = "HTTP/1.0 200 OK\r\n\r\n{\"etcdserver\":\"3.6.0\",\"etcdcluster\":\"3.6.0\"}";
    for why in [super::EOF, "connection reset by peer"] {
        let (inputs, _) = Side::new().with(|peers, context| {
            peers.call(context, CallId(1), "http://a:1", PeerCall::Version, Duration::from_secs(5));
            peers.receive(context, 1, &mut response.into());
            peers.lost(context, 1, why);
        });
        let [Input::PeerCallDone { result, .. }] = &inputs[..] else { panic!("no result") };
        assert_eq!(result.is_ok(), why == super::EOF, "{result:?}");
    }
}

#[test]
fn a_congested_stream_queues_a_repeated_probe_once() {
    use detcd::{driver::peers::Stream, proto::raftpb};
    let mut side = Side::new();
    let stream = side.send_snapshot();
    let writer = StreamWriter::new(Stream::Message);
    let unsent = Unsent::new(0);
    let connection = side.connections.connections.get_mut(&stream).expect("it is open");
    connection.role = Role::Writer { to: PEER, writer, unsent, last_write: Monotonic::ZERO };
    connection.output.clear();
    // How many mebibytes wait after a probe with one entry, before which the socket may take all.
    let mut probe = |term, is_drained| {
        let data = Some(vec![0; 1 << 20].into());
        let entries = vec![raftpb::Entry { index: Some(8), data, ..Default::default() }];
        let r#type = Some(raftpb::MessageType::MsgApp as i32);
        let term = Some(term);
        let probe = raftpb::Message { r#type, term, index: Some(7), entries, ..Default::default() };
        let probe = RaftMessage::from_raftpb(probe).expect("it is one");
        if is_drained {
            side.connections.connections.get_mut(&stream).expect("it is open").output.clear();
        }
        assert!(side.connections.write_message(stream, &probe, Monotonic::ZERO).is_ok());
        side.connections.connections[&stream].output.len() >> 20
    };
    let queued = [probe(2, false), probe(2, false), probe(3, false), probe(3, true)];
    assert_eq!(queued, [1, 1, 2, 1]);
}
