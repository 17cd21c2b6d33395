//! A three-member cluster for fuzzing, on in-memory disks. Messages and disk jobs complete
//! instantly, and time passes only in `run`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use detcd::config::Config;
use detcd::driver::disk::{DiskEvent, Incoming};
use detcd::driver::node::{Context, Node, NodeAction, Transport};
use detcd::driver::open::{OpenSettings, open};
use detcd::driver::workers::DatabaseWorker;
use detcd::id::{CallId, MemberId};
use detcd::member::RaftView;
use detcd::member::io::{Input, Output, PeerCallError, PeerChange};
use detcd::message::RaftMessage;
use detcd::storage::backend::{BoltEngine, Chunk, LogStore};
use detcd::storage::bolt::BoltOptions;
use detcd::storage::disk::Disk;
use detcd::storage::memory::MemoryDisk;
use detcd::storage::wal::WalSettings;
use detcd::time::{Monotonic, Now, Wall};

pub const SIZE: usize = 3;
pub const TICK: Duration = Duration::from_millis(100);

const PAGES: BoltOptions =
    BoltOptions { page_bytes: 512, map_bytes: 0, growth_bytes: 1, ..BoltOptions::ETCD };
/// Members with impossible logs may answer each other for ever, as etcd's would.
const STEPS_MAX: usize = 2_000;

#[derive(Default)]
struct Outbox {
    outputs: Vec<Output>,
    events: Vec<DiskEvent>,
}

impl Transport for Outbox {
    fn send(&mut self, output: Output, _: &mut Context<'_>) {
        self.outputs.push(output);
    }

    fn on_disk_event(&mut self, event: DiskEvent, _: &mut Context<'_>) {
        self.events.push(event);
    }
}

struct Process {
    node: Node,
    workers: Option<(LogStore, DatabaseWorker)>,
}

#[derive(Default)]
pub struct Cluster {
    disks: [MemoryDisk; SIZE],
    processes: [Option<Process>; SIZE],
    pub ids: [MemberId; SIZE],
    /// Whether each member is cut off from the others.
    pub is_cut: [bool; SIZE],
    inputs: VecDeque<(usize, Input)>,
    elapsed: Duration,
    transfers: u64,
}

fn config(index: usize) -> Config {
    let url = |index: usize| format!("http://127.0.0.{}:2380", index + 1);
    let members: Vec<String> = (0..SIZE).map(|it| format!("n{it}={}", url(it))).collect();
    Config {
        name: format!("n{index}"),
        data_dir: "data".to_owned(),
        initial_cluster: members.join(","),
        initial_advertise_peer_urls: vec![url(index)],
        listen_peer_urls: vec![url(index)],
        election_timeout_ms: 500,
        snapshot_count: 12,
        snapshot_catchup_entries: 4,
        bcrypt_cost: 4,
        ..Config::default()
    }
}

impl Cluster {
    /// A cluster that has elected a leader.
    pub fn new() -> Cluster {
        let mut cluster = Cluster::default();
        (0..SIZE).for_each(|index| cluster.start(index));
        cluster.run(12);
        cluster
    }

    fn now(&self) -> Now {
        let nanos = self.elapsed.as_nanos() as u64;
        let wall = Wall::from_unix_nanos(1_700_000_000_000_000_000 + nanos as i64);
        Now { monotonic: Monotonic::from_nanos(nanos), wall }
    }

    /// Kills a member if it runs, and starts it from its disk.
    pub fn start(&mut self, index: usize) {
        self.processes[index] = None;
        self.inputs.retain(|(target, _)| *target != index);
        let config = config(index);
        let disk = Arc::new(self.disks[index].clone()) as Arc<dyn Disk>;
        let wal = WalSettings { segment_bytes: 1 << 14, ..WalSettings::ETCD };
        let engine = BoltEngine::new(PAGES);
        let settings = OpenSettings { engine, wal, locate: str::to_owned };
        let mut workers = None;
        let image = open(&disk, &config, &settings, &mut Vec::new()).map(|opened| {
            workers = Some((opened.log, opened.database));
            opened.image
        });
        let mut node = Node::new(config);
        node.opened(image, [index as u8; 32], self.now());
        self.processes[index] = Some(Process { node, workers });
    }

    /// The member's raft, if it runs.
    pub fn view(&self, index: usize) -> Option<RaftView> {
        self.processes[index].as_ref()?.node.member()?.raft_view()
    }

    pub fn submit(&mut self, index: usize, input: Input) {
        self.inputs.push_back((index, input));
    }

    /// Transfers a snapshot message, with the present database of a member.
    pub fn transfer(&mut self, to: usize, message: RaftMessage, database_of: usize) {
        let bytes = self.disks[database_of].read("data/member/snap/db").unwrap_or_default().into();
        let Some(process) = self.processes[to].as_mut().filter(|_| message.snapshot_index() > 0)
        else {
            return;
        };
        self.transfers += 1;
        let id = CallId(self.transfers);
        let disk = &mut process.node.queues.disk;
        disk.receive(Incoming { id, from: message.from(), message });
        disk.receive_chunk(id, Chunk { bytes, is_last: true });
    }

    pub fn run(&mut self, ticks: u32) {
        self.settle();
        for _ in 0..ticks {
            self.elapsed += TICK;
            self.settle();
        }
    }

    fn settle(&mut self) {
        (0..SIZE).for_each(|index| self.step(index));
        for _ in 0..STEPS_MAX {
            let has_work = |process: &Option<Process>| {
                process.as_ref().is_some_and(|process| process.node.has_work(0))
            };
            if let Some(index) = self.processes.iter().position(has_work) {
                self.step(index);
            } else if let Some((index, input)) = self.inputs.pop_front() {
                self.processes[index].iter_mut().zip([input]).for_each(|(it, input)| {
                    it.node.submit(input);
                });
            } else {
                return;
            }
        }
    }

    fn step(&mut self, index: usize) {
        let now = self.now();
        let mut outbox = Outbox::default();
        let Some(Process { node, workers }) = &mut self.processes[index] else { return };
        node.step(now, &mut outbox);
        self.ids[index] = node.member().and_then(|it| it.id()).unwrap_or(self.ids[index]);
        for action in std::mem::take(&mut node.queues.actions) {
            let Some((log, database)) = workers else { break };
            match action {
                NodeAction::Log(job) => node.log_done(log.perform(job)),
                NodeAction::Database(job) => node.database_done(database.perform(job)),
                NodeAction::CloseLog => node.log_closed(Ok(())),
                NodeAction::Work(work) => node.submit(Input::WorkDone(Box::new(work.run()))),
                _ => {}
            }
        }
        if node.exit().is_some() {
            self.processes[index] = None;
        }
        outbox.outputs.into_iter().for_each(|output| self.route(index, output));
        for event in outbox.events {
            if let DiskEvent::Send { to: peer, message, .. } = event {
                let target = self.reachable(index, peer);
                target.into_iter().for_each(|to| self.transfer(to, message.clone(), index));
                self.submit(index, Input::SnapshotStatus { peer, delivered: target.is_some() });
            }
        }
    }

    fn reachable(&self, from: usize, to: MemberId) -> Option<usize> {
        let target = self.ids.iter().position(|id| *id == to)?;
        (!self.is_cut[from] && !self.is_cut[target]).then_some(target)
    }

    fn route(&mut self, index: usize, output: Output) {
        match output {
            Output::Send { to, message } => {
                if let Some(target) = self.reachable(index, to) {
                    self.submit(target, Input::Raft { from: self.ids[index], message });
                }
            }
            Output::Peers(PeerChange::Add { id, .. }) => self.submit(index, Input::PeerActive(id)),
            Output::PeerCall { id, .. } => {
                let result = Box::new(Err(PeerCallError::Unreachable(String::new())));
                self.submit(index, Input::PeerCallDone { id, result });
            }
            _ => {}
        }
    }
}
