//! Tests of the process world with real etcd, since it is the reference for the simulation.

use std::time::Duration;

use detsim::capability::Capability;
use detsim::fault::{End, Fault, MessageClass, NetworkFault};
use detsim::world::{Clients, Exit, Faults, Hosts, Launch, World, WorldEvent};
use detsim_process::ProcessWorld;
use detsim_record::{
    Blob, Body, Call, MemberIndex, MemberName, OpId, Outcome, Put, Range, Reply, Watch,
    WatchMessage,
};

use crate::peers;

const TIMEOUT: Duration = Duration::from_secs(30);

/// A process world with test helpers.
struct Cluster {
    world: ProcessWorld,
    next_op: u32,
    watched: Vec<WatchMessage>,
    exits: Vec<(MemberIndex, Exit)>,
}

impl Cluster {
    fn new(size: usize) -> Cluster {
        Cluster::linked(size, &[])
    }

    fn linked(size: usize, needs: &[Capability]) -> Cluster {
        let etcd = peers::etcd();
        let mut world = ProcessWorld::new(&[&*etcd], needs).unwrap();
        for member in MemberIndex::below(size) {
            assert_eq!(
                world.add_member(&MemberName(format!("n{}", member.number()))).unwrap(),
                member
            );
        }
        Cluster { world, next_op: 0, watched: Vec::new(), exits: Vec::new() }
    }

    fn launch(&self, state: &str) -> Launch {
        let members = self.world.members().iter().enumerate();
        let cluster: Vec<String> = members
            .map(|(member, name)| {
                format!("{}={}", name.0, self.world.peer_url(MemberIndex(member)))
            })
            .collect();
        let flag = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let flags = vec![
            flag("initial-cluster", &cluster.join(",")),
            flag("initial-cluster-state", state),
            flag("initial-cluster-token", "process-world"),
            flag("heartbeat-interval", "50"),
            flag("election-timeout", "500"),
        ];
        Launch { flags, ..Launch::default() }
    }

    fn start(&mut self, members: std::ops::Range<usize>) {
        let launch = self.launch("new");
        for member in members.clone() {
            self.world.start(MemberIndex(member), &launch).unwrap();
        }
        for member in members {
            self.until(|cluster| cluster.world.status(MemberIndex(member)).leader.is_some());
        }
    }

    /// Advances time in small steps until the condition holds.
    fn until(&mut self, mut holds: impl FnMut(&mut Cluster) -> bool) {
        let deadline = self.world.now().after(TIMEOUT);
        while !holds(self) {
            assert!(self.world.now() < deadline, "it did not happen within {TIMEOUT:?}");
            let soon = self.world.now().after(Duration::from_millis(20));
            let event = self.world.advance(soon);
            self.note(event);
        }
    }

    fn note(&mut self, event: WorldEvent) -> Option<(OpId, Outcome)> {
        match event {
            WorldEvent::Completed { op, outcome } => return Some((op, outcome)),
            WorldEvent::Watched { message, .. } => self.watched.push(message),
            WorldEvent::Exited { member, exit } => self.exits.push((member, exit)),
            WorldEvent::Failed(error) => panic!("{error}"),
            WorldEvent::App { .. }
            | WorldEvent::Asked(_)
            | WorldEvent::AppFailed(_)
            | WorldEvent::Restored { .. }
            | WorldEvent::Crashed { .. }
            | WorldEvent::Interrupted
            | WorldEvent::Stalled { .. }
            | WorldEvent::Reached => {}
        }
        None
    }

    fn invoke(&mut self, member: usize, call: &Call, timeout: Duration) -> OpId {
        let op = OpId(self.next_op);
        self.next_op += 1;
        self.world.invoke(op, MemberIndex(member), call, timeout);
        op
    }

    fn outcome(&mut self, op: OpId) -> Outcome {
        let deadline = self.world.now().after(TIMEOUT);
        while self.world.now() < deadline {
            let event = self.world.advance(deadline);
            match self.note(event) {
                Some((ended, outcome)) if ended == op => return outcome,
                _ => {}
            }
        }
        panic!("{op:?} did not end within {TIMEOUT:?}");
    }

    fn call(&mut self, member: usize, call: &Call) -> Outcome {
        let op = self.invoke(member, call, Duration::from_secs(10));
        self.outcome(op)
    }

    fn ok(&mut self, member: usize, call: &Call) -> Reply {
        match self.call(member, call) {
            Outcome::Ok(reply) => reply,
            other => panic!("{call:?} ended with {other:?}"),
        }
    }

    fn value(&mut self, member: usize, key: &str) -> Option<Blob> {
        let call = Call::Range(Range { key: Blob::text(key), ..Range::default() });
        let Body::Range(range) = self.ok(member, &call).body else { panic!("not a range") };
        range.kvs.into_iter().next().map(|kv| kv.value)
    }
}

fn put(key: &str, value: &str) -> Call {
    Call::Put(Put { key: Blob::text(key), value: Blob::text(value), ..Put::default() })
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_member_keeps_what_it_acknowledged_when_it_is_killed() {
    let mut cluster = Cluster::new(1);
    cluster.start(0..1);
    assert_eq!(cluster.ok(0, &put("k", "v")).header.revision, 2);
    cluster.world.inject(Fault::Kill(MemberIndex(0))).unwrap();
    let status = cluster.world.status(MemberIndex(0));
    assert_eq!(status.exit.map(|exit| exit.code), Some(137));
    assert!(matches!(cluster.call(0, &put("k", "w")), Outcome::Fail(_)), "nobody listens");
    cluster.start(0..1);
    assert_eq!(cluster.value(0, "k"), Some(Blob::text("v")));
    assert!(cluster.exits.is_empty(), "a killed process did not end by itself");
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn three_members_serve_watches_and_survive_the_loss_of_one() {
    let mut cluster = Cluster::new(3);
    cluster.start(0..3);
    let leader = cluster.world.status(MemberIndex(0)).leader.unwrap();
    let one = (leader.0 + 1) % 3;
    let other = (leader.0 + 2) % 3;
    let watch = Watch { key: Blob::text("k"), request_progress_ms: 100, ..Watch::default() };
    let op = cluster.invoke(one, &Call::Watch(watch), Duration::from_secs(10));
    cluster.until(|cluster| cluster.watched.iter().any(|message| message.created));
    cluster.ok(leader.0, &put("k", "v"));
    cluster.until(|cluster| cluster.watched.iter().any(|message| !message.events.is_empty()));
    cluster.until(|cluster| cluster.watched.iter().any(|message| message.progress));
    let event = cluster.watched.iter().flat_map(|message| &message.events).next().unwrap();
    assert_eq!((event.is_delete, &event.kv.value), (false, &Blob::text("v")));
    cluster.world.close(op);
    let Outcome::Ok(closed) = cluster.outcome(op) else { panic!("the watch broke") };
    assert_eq!((closed.body, closed.header.revision), (Body::WatchClosed, 2));

    cluster.world.inject(Fault::Kill(leader)).unwrap();
    cluster.until(|cluster| {
        cluster.world.status(MemberIndex(one)).leader.is_some_and(|now| now != leader)
    });
    cluster.ok(other, &put("k", "w"));
    assert_eq!(cluster.value(one, "k"), Some(Blob::text("w")));
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn watches_share_a_stream_and_one_that_requires_a_leader_ends_without_it() {
    let mut cluster = Cluster::new(2);
    cluster.start(0..2);
    let watch = |stream, require_leader| {
        Call::Watch(Watch { key: Blob::text("k"), stream, require_leader, ..Watch::default() })
    };
    let shared = [1, 1].map(|stream| cluster.invoke(0, &watch(stream, false), TIMEOUT));
    let strict = cluster.invoke(0, &watch(0, true), TIMEOUT);
    cluster.until(|cluster| cluster.watched.iter().filter(|it| it.created).count() == 3);
    cluster.world.close(shared[0]);
    cluster.ok(1, &put("k", "v"));
    cluster.until(|cluster| cluster.watched.iter().filter(|it| !it.events.is_empty()).count() == 2);
    cluster.world.inject(Fault::Kill(MemberIndex(1))).unwrap();
    assert_eq!(cluster.outcome(strict), Outcome::Fail("etcdserver: no leader".to_owned()));
    cluster.world.close(shared[1]);
    assert!(matches!(cluster.outcome(shared[1]), Outcome::Ok(_)), "it was still open");
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_partitioned_leader_loses_leadership_and_its_writes() {
    let mut cluster = Cluster::linked(3, &[Capability::LinkFaults]);
    cluster.start(0..3);
    let leader = cluster.world.status(MemberIndex(0)).leader.unwrap();
    let rest = [1, 2].map(|ahead| MemberIndex((leader.0 + ahead) % 3));
    for member in rest {
        for (from, to) in [(leader, member), (member, leader)] {
            let from = End::Member(from);
            let to = End::Member(to);
            let cut = NetworkFault::Cut { from, to, class: MessageClass::All };
            cluster.world.inject(Fault::Network(cut)).unwrap();
        }
    }
    let op = cluster.invoke(leader.0, &put("k", "minority"), Duration::from_secs(2));
    assert!(matches!(cluster.outcome(op), Outcome::Unknown(_)));
    cluster.until(|cluster| cluster.world.status(rest[0]).leader.is_some_and(|now| now != leader));
    cluster.ok(rest[0].0, &put("k", "majority"));
    cluster.world.inject(Fault::Network(NetworkFault::HealAll)).unwrap();
    cluster.until(|cluster| {
        let leaders = [0, 1, 2].map(|member| cluster.world.status(MemberIndex(member)).leader);
        leaders[0].is_some() && leaders.iter().all(|one| *one == leaders[0])
    });
    assert_eq!(cluster.value(leader.0, "k"), Some(Blob::text("majority")));
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_paused_member_leaves_a_write_unknown_and_serves_when_resumed() {
    let mut cluster = Cluster::new(1);
    cluster.start(0..1);
    assert_eq!(cluster.value(0, "k"), None, "the client connects");
    cluster.world.inject(Fault::Pause(MemberIndex(0))).unwrap();
    let op = cluster.invoke(0, &put("k", "v"), Duration::from_millis(300));
    assert!(matches!(cluster.outcome(op), Outcome::Unknown(_)));
    let status = cluster.world.status(MemberIndex(0));
    assert!(status.running && !status.ready);
    cluster.world.inject(Fault::Resume(MemberIndex(0))).unwrap();
    cluster.until(|cluster| cluster.world.status(MemberIndex(0)).ready);
    cluster.ok(0, &put("k", "w"));
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn joining_a_nonexistent_cluster_is_fatal() {
    let mut cluster = Cluster::new(3);
    let launch = cluster.launch("existing");
    cluster.world.start(MemberIndex(0), &launch).unwrap();
    cluster.until(|cluster| !cluster.exits.is_empty());
    let reason = "cannot fetch cluster info from peer urls: could not retrieve cluster \
                  information from the given URLs";
    assert_eq!(cluster.exits, [(MemberIndex(0), Exit { code: 1, reason: reason.to_owned() })]);
    assert!(cluster.world.log_contains(MemberIndex(0), "discovery failed"));
    assert!(!cluster.world.log_contains(MemberIndex(0), "ready to serve client requests"));
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_stopped_member_exits_gracefully_and_a_wiped_one_starts_empty() {
    let mut cluster = Cluster::new(1);
    cluster.start(0..1);
    cluster.ok(0, &put("k", "v"));
    cluster.world.inject(Fault::Stop(MemberIndex(0))).unwrap();
    cluster.until(|cluster| !cluster.exits.is_empty());
    assert_eq!((cluster.exits[0].0, cluster.exits[0].1.code), (MemberIndex(0), 143));
    assert!(cluster.world.log_contains(MemberIndex(0), "closed etcd server"));
    let launch = Launch { wipe: true, ..cluster.launch("new") };
    cluster.world.start(MemberIndex(0), &launch).unwrap();
    cluster.until(|cluster| cluster.world.status(MemberIndex(0)).leader.is_some());
    assert_eq!(cluster.value(0, "k"), None);
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_member_that_listens_without_answering_does_not_hold_up_each_event() {
    let mut cluster = Cluster::new(2);
    let launch = cluster.launch("new");
    cluster.world.start(MemberIndex(0), &launch).unwrap();
    cluster.until(|cluster| cluster.world.log_contains(MemberIndex(0), "serving peer traffic"));
    // Waiting for each of these answers would exceed the limit of `until` threefold.
    let mut questions = 0..400;
    cluster.until(|cluster| {
        assert!(!cluster.world.status(MemberIndex(0)).ready);
        questions.next().is_none()
    });
    cluster.start(1..2);
    cluster.until(|cluster| cluster.world.status(MemberIndex(0)).ready);
}
