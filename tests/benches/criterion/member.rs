//! Costs of a three-member cluster: a replicated write from request to reply, and an idle tick,
//! with real files on in-memory disks and instant message delivery. There is no network, clock or
//! checker, so this is a lower bound for every simulated figure.

use std::sync::Arc;
use std::time::Duration;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};

use detcd::api::Request;
use detcd::config::Config;
use detcd::driver::disk::DiskEvent;
use detcd::driver::node::{Context, Node, NodeAction, Transport};
use detcd::driver::open::{OpenSettings, Opened, open};
use detcd::driver::workers::DatabaseWorker;
use detcd::id::{MemberId, RequestId};
use detcd::member::io::{CallOptions, Input, Output, PeerCallError, PeerChange};
use detcd::proto::etcdserverpb as pb;
use detcd::storage::backend::{BoltEngine, LogStore};
use detcd::storage::bolt::BoltOptions;
use detcd::storage::disk::Disk;
use detcd::storage::memory::MemoryDisk;
use detcd::storage::wal::WalSettings;
use detcd::time::{Monotonic, Now, Wall};

struct Cluster {
    nodes: Vec<(Node, (LogStore, DatabaseWorker))>,
    network: Network,
    now: u64,
    next_request: u64,
}

/// The transport of all nodes.
#[derive(Default)]
struct Network {
    /// Messages in flight, with their receivers.
    sent: Vec<(MemberId, Input)>,
    replies: usize,
}

impl Transport for Network {
    fn send(&mut self, output: Output, node: &mut Context<'_>) {
        match output {
            Output::Reply { result, .. } => {
                (*result).expect("the write is taken");
                self.replies += 1;
            }
            Output::Send { to, message } => {
                let from = node.member.id().expect("it runs");
                self.sent.push((to, Input::Raft { from, message }));
            }
            Output::Peers(PeerChange::Add { id, .. }) => {
                node.queues.inputs.push(Input::PeerActive(id))
            }
            // Without the peers' versions, the cluster version stays at the minimum.
            Output::PeerCall { id, .. } => {
                let result = Box::new(Err(PeerCallError::Unreachable("no network".to_owned())));
                node.queues.inputs.push(Input::PeerCallDone { id, result });
            }
            _ => {}
        }
    }

    fn on_disk_event(&mut self, event: DiskEvent, _: &mut Context<'_>) {
        panic!("no database is transferred: {event:?}");
    }
}

impl Cluster {
    fn new(size: usize) -> Cluster {
        let url = |index: usize| format!("http://10.0.0.{}:2380", index + 1);
        let listed: Vec<String> =
            (0..size).map(|index| format!("n{}={}", index + 1, url(index))).collect();
        let mut cluster =
            Cluster { nodes: Vec::new(), network: Network::default(), now: 0, next_request: 1 };
        for index in 0..size {
            let config = Config {
                name: format!("n{}", index + 1),
                data_dir: "data".to_owned(),
                initial_cluster: listed.join(","),
                initial_advertise_peer_urls: vec![url(index)],
                ..Config::default()
            };
            let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
            let wal = WalSettings { segment_bytes: 4_000_000, ..WalSettings::ETCD };
            let settings = OpenSettings {
                engine: BoltEngine::new(BoltOptions::ETCD),
                wal,
                locate: str::to_owned,
            };
            let Opened { image, log, database } =
                open(&disk, &config, &settings, &mut Vec::new()).expect("an empty disk");
            let mut node = Node::new(config);
            node.opened(Ok(image), [index as u8 + 1; 32], cluster.time());
            cluster.nodes.push((node, (log, database)));
        }
        cluster.settle();
        for _ in 0..60 {
            cluster.tick();
        }
        cluster
    }

    fn time(&self) -> Now {
        Now {
            monotonic: Monotonic::from_nanos(self.now),
            wall: Wall::from_unix_nanos(self.now as i64),
        }
    }

    /// Advances time by 100 ms.
    fn tick(&mut self) {
        self.now += Duration::from_millis(100).as_nanos() as u64;
        self.settle();
    }

    fn put(&mut self, index: usize, key: u64) {
        let request = Request::Put(pb::PutRequest {
            key: format!("key-{key:08}").into_bytes().into(),
            value: vec![b'v'; 64].into(),
            ..pb::PutRequest::default()
        });
        let id = RequestId(self.next_request);
        self.next_request += 1;
        let request = Box::new(request);
        let options = CallOptions::default();
        self.nodes[index].0.submit(Input::Request { id, request, options });
        self.settle();
    }

    /// Steps the nodes until none has anything to do now.
    fn settle(&mut self) {
        let now = self.time();
        let is_due = |node: &Node| node.has_work(0) || node.next_deadline() <= now.monotonic;
        while let Some((node, (log, database))) =
            self.nodes.iter_mut().find(|(node, _)| is_due(node))
        {
            node.step(now, &mut self.network);
            for action in std::mem::take(&mut node.queues.actions) {
                match action {
                    NodeAction::Log(job) => node.log_done(log.perform(job)),
                    NodeAction::Database(job) => node.database_done(database.perform(job)),
                    _ => {}
                }
            }
            for (to, input) in self.network.sent.drain(..) {
                let is_receiver = |node: &Node| node.member().and_then(|it| it.id()) == Some(to);
                if let Some((node, _)) = self.nodes.iter_mut().find(|(node, _)| is_receiver(node)) {
                    node.submit(input);
                }
            }
        }
    }
}

fn writes(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("three members");
    for keys in [16u64, 10_000] {
        let mut cluster = Cluster::new(3);
        let mut key = 0;
        group.throughput(Throughput::Elements(1));
        group.bench_function(format!("put over {keys} keys"), |bencher| {
            bencher.iter(|| {
                key = (key + 7919) % keys;
                let before = cluster.network.replies;
                cluster.put(0, key);
                assert!(cluster.network.replies > before, "the put is answered");
            });
        });
    }
    let mut cluster = Cluster::new(3);
    group.bench_function("idle tenth of a second", |bencher| bencher.iter(|| cluster.tick()));
    group.finish();
}

criterion_group!(benches, writes);
criterion_main!(benches);
