//! A minimal in-memory cluster of nodes for tests: messages arrive at once, logs and databases are
//! durable at once, and time advances only when a test says so.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use raft::eraftpb::MessageType;

use super::host::Host;
use crate::api::{ApiError, Request, Response};
use crate::config::{ClusterState, Config};
use crate::driver::disk::DiskEvent;
use crate::id::{CallId, MemberId, RequestId, StreamId};
use crate::member::io::{
    CallOptions, Credentials, Input, Output, PeerCall, PeerCallError, PeerChange, StreamItem,
    StreamKind,
};
use crate::message::RaftMessage;
use crate::proto::etcdserverpb as pb;
use crate::report::Stop;
use crate::storage::schema::DatabaseImage;
use crate::time::{Monotonic, Now, Wall};

pub(super) struct Cluster {
    pub configs: Vec<Config>,
    pub hosts: Vec<Option<Host>>,
    pub now: Duration,
    /// Pairs of hosts that are partitioned from each other.
    pub cut: Vec<(usize, usize)>,
    /// Calls that cannot arrive hang, as they do when packets are dropped, instead of failing.
    pub calls_hang: bool,
    /// Messages of this type never arrive.
    pub lost: Option<MessageType>,
    /// Delivered snapshots, with their receiver and sender.
    pub arrived: Vec<(usize, MemberId, RaftMessage, DatabaseImage)>,
    pub replies: BTreeMap<RequestId, Result<Response, ApiError>>,
    pub items: BTreeMap<StreamId, Vec<StreamItem>>,
    pub ends: BTreeMap<StreamId, Result<(), ApiError>>,
    pub inputs: VecDeque<(usize, Input)>,
    /// Calls in flight, with the calling host and its call ID.
    calls: BTreeMap<CallId, (usize, CallId)>,
    next: u64,
}

const WALL_START: i64 = 1_700_000_000_000_000_000;

fn peer_url(index: usize) -> String {
    format!("http://10.0.0.{}:2380", index + 1)
}

impl Cluster {
    /// Configures `size` members for a new cluster, without starting them.
    pub(super) fn new(size: usize) -> Cluster {
        let listed = (0..size).map(|index| format!("n{}={}", index + 1, peer_url(index)));
        let initial_cluster = listed.collect::<Vec<_>>().join(",");
        let config = |index: usize| Config {
            name: format!("n{}", index + 1),
            data_dir: "data".to_owned(),
            initial_cluster: initial_cluster.clone(),
            initial_advertise_peer_urls: vec![peer_url(index)],
            listen_peer_urls: vec![peer_url(index)],
            advertise_client_urls: vec![format!("http://10.0.0.{}:2379", index + 1)],
            ..Config::default()
        };
        Cluster {
            configs: (0..size).map(config).collect(),
            hosts: (0..size).map(|_| None).collect(),
            now: Duration::ZERO,
            cut: Vec::new(),
            calls_hang: false,
            lost: None,
            arrived: Vec::new(),
            replies: BTreeMap::new(),
            items: BTreeMap::new(),
            ends: BTreeMap::new(),
            inputs: VecDeque::new(),
            calls: BTreeMap::new(),
            next: 1,
        }
    }

    /// A running cluster with a leader, in which all members are ready.
    pub(super) fn ready(size: usize) -> Cluster {
        let mut cluster = Cluster::new(size);
        cluster.start_all();
        cluster
    }

    /// Starts all members and runs until they are ready.
    pub(super) fn start_all(&mut self) {
        for index in 0..self.hosts.len() {
            self.start(index);
        }
        self.run(Duration::from_secs(6));
        for index in 0..self.hosts.len() {
            assert!(self.host(index).is_ready, "n{} serves", index + 1);
        }
    }

    /// Adds a member to the cluster without starting it.
    pub(super) fn add(&mut self, is_learner: bool) -> (usize, MemberId) {
        let index = self.hosts.len();
        let name = format!("n{}", index + 1);
        let url = peer_url(index);
        let mut config = self.configs[0].clone();
        config.initial_cluster += &format!(",{name}={url}");
        config.name = name;
        config.initial_advertise_peer_urls = vec![url.clone()];
        config.initial_cluster_state = ClusterState::Existing;
        self.configs.push(config);
        self.hosts.push(None);
        let add = pb::MemberAddRequest { peer_ur_ls: vec![url], is_learner };
        let added = self.ask(0, Request::MemberAdd(add)).expect("added");
        let Response::MemberAdd(added) = added else { panic!("{added:?}") };
        (index, MemberId(added.member.expect("the member").id))
    }

    pub(super) fn host(&self, index: usize) -> &Host {
        self.hosts[index].as_ref().expect("started")
    }

    pub(super) fn host_mut(&mut self, index: usize) -> &mut Host {
        self.hosts[index].as_mut().expect("started")
    }

    pub(super) fn time(&self) -> Now {
        let nanos = self.now.as_nanos() as u64;
        Now {
            monotonic: Monotonic::from_nanos(nanos),
            wall: Wall::from_unix_nanos(WALL_START + nanos as i64),
        }
    }

    pub(super) fn start(&mut self, index: usize) {
        self.boot(index);
        self.settle();
    }

    /// Starts a process, which takes its first step when the cluster next settles.
    pub(super) fn boot(&mut self, index: usize) {
        let (log, database) = match self.hosts[index].take() {
            Some(host) => (host.log, host.database),
            None => (None, super::storage::database::Database::new()),
        };
        let config = self.configs[index].clone();
        let seed = [index as u8 + 1; 32];
        self.hosts[index] = Some(Host::new(config, seed, (log, database), self.time()));
    }

    /// Kills a process, keeping its log.
    pub(super) fn kill(&mut self, index: usize) {
        if let Some(host) = &mut self.hosts[index] {
            host.stop = Some(Stop { exit_code: 137, reason: "killed".to_owned() });
            host.database.crash();
        }
        self.inputs.retain(|(target, _)| *target != index);
    }

    /// Kills and restarts a process, and runs until it has caught up.
    pub(super) fn restart(&mut self, index: usize) {
        self.kill(index);
        self.start(index);
        self.run(Duration::from_secs(6));
    }

    pub(super) fn wipe(&mut self, index: usize) {
        self.hosts[index] = None;
        self.configs[index].initial_cluster_state = ClusterState::New;
    }

    pub(super) fn is_up(&self, index: usize) -> bool {
        self.hosts[index].as_ref().is_some_and(|host| host.stop.is_none())
    }

    pub(super) fn is_cut(&self, one: usize, other: usize) -> bool {
        self.cut.contains(&(one, other)) || self.cut.contains(&(other, one))
    }

    /// Partitions one member from all others.
    pub(super) fn isolate(&mut self, index: usize) {
        for other in 0..self.hosts.len() {
            if other != index {
                self.cut.push((index, other));
            }
        }
    }

    /// Advances time in steps of a millisecond.
    pub(super) fn run(&mut self, span: Duration) {
        let end = self.now + span;
        while self.now < end {
            self.now += Duration::from_millis(1);
            for index in 0..self.hosts.len() {
                let now = self.time().monotonic;
                if self.is_up(index) && self.host(index).node.next_deadline() <= now {
                    self.step(index, None);
                }
            }
            self.settle();
        }
    }

    /// Delivers inputs, one in each step, until no node has anything to do at once.
    pub(super) fn settle(&mut self) {
        loop {
            let has_work = |index: &usize| self.is_up(*index) && self.host(*index).has_work();
            if let Some(index) = (0..self.hosts.len()).find(has_work) {
                self.step(index, None);
            } else if let Some((index, input)) = self.inputs.pop_front() {
                if self.is_up(index) {
                    self.step(index, Some(input));
                }
            } else {
                return;
            }
        }
    }

    pub(super) fn input(&mut self, index: usize, input: Input) {
        self.inputs.push_back((index, input));
        self.settle();
    }

    fn step(&mut self, index: usize, input: Option<Input>) {
        let now = self.time();
        for output in self.host_mut(index).step(now, input) {
            self.output(index, output);
        }
        for event in std::mem::take(&mut self.host_mut(index).outbox.disk_events) {
            if let DiskEvent::Send { to, message, database } = event {
                self.send_snapshot(index, to, message, database.pin);
            }
        }
        self.host_mut(index).act();
    }

    fn output(&mut self, index: usize, output: Output) {
        match output {
            Output::Reply { id, result } => {
                let result =
                    (*result).map_err(|error| error.api().expect("no disk refuses anything"));
                assert!(self.replies.insert(id, result).is_none(), "one reply a request");
            }
            Output::StreamItem { id, item, .. } => self.items.entry(id).or_default().push(*item),
            Output::StreamEnd { id, result } => {
                let result = result.map_err(|error| error.api().expect("no disk refuses anything"));
                assert!(self.ends.insert(id, result).is_none(), "a stream ends once");
            }
            Output::Send { to, message } => self.send(index, to, message),
            Output::Peers(PeerChange::Add { id, .. }) => {
                self.inputs.push_back((index, Input::PeerActive(id)));
            }
            Output::Peers(_) | Output::DialAnswer { .. } => {}
            Output::PeerCall { id, url, call, .. } => self.peer_call(index, id, &url, call),
            Output::PeerAnswer { id, result } => {
                if let Some((asker, id)) = self.calls.remove(&id) {
                    self.inputs
                        .push_back((asker, Input::PeerCallDone { id, result: Box::new(result) }));
                }
            }
            output => unreachable!("a transport is not given {output:?}"),
        }
    }

    pub(super) fn index_of(&self, id: MemberId) -> Option<usize> {
        (0..self.hosts.len()).find(|index| {
            self.hosts[*index].as_ref().is_some_and(|host| host.member().id() == Some(id))
        })
    }

    fn send(&mut self, from: usize, to: MemberId, message: RaftMessage) {
        let Some(target) = self.index_of(to).filter(|_| self.lost != Some(message.0.msg_type))
        else {
            return;
        };
        let id = self.host(from).member().id().expect("running");
        if !self.is_cut(from, target) && self.is_up(target) {
            self.inputs.push_back((target, Input::Raft { from: id, message }));
        }
    }

    fn peer_call(&mut self, from: usize, id: CallId, url: &str, call: PeerCall) {
        let target = (0..self.hosts.len()).find(|index| peer_url(*index) == url);
        match target.filter(|target| self.is_up(*target) && !self.is_cut(from, *target)) {
            Some(target) => {
                let call_id = CallId(1_000_000 + self.next);
                self.next += 1;
                self.calls.insert(call_id, (from, id));
                self.inputs.push_back((target, Input::PeerCall { id: call_id, call }));
            }
            None if self.calls_hang => {}
            None => {
                let result = Err(PeerCallError::Unreachable("connection refused".to_owned()));
                self.inputs.push_back((from, Input::PeerCallDone { id, result: Box::new(result) }));
            }
        }
    }

    pub(super) fn request(&mut self, index: usize, request: Request) -> RequestId {
        self.request_as(index, request, &Credentials::None)
    }

    pub(super) fn request_as(
        &mut self,
        index: usize,
        request: Request,
        who: &Credentials,
    ) -> RequestId {
        let id = self.queue_request(index, request, who);
        self.settle();
        id
    }

    /// Queues a request behind earlier inputs, without delivering it yet.
    pub(super) fn queue_request(
        &mut self,
        index: usize,
        request: Request,
        who: &Credentials,
    ) -> RequestId {
        let id = RequestId(self.next);
        self.next += 1;
        let options = CallOptions { credentials: who.clone(), ..CallOptions::default() };
        self.inputs.push_back((index, Input::Request { id, request: Box::new(request), options }));
        id
    }

    /// Sends a request and waits up to ten seconds for the reply.
    pub(super) fn ask(&mut self, index: usize, request: Request) -> Result<Response, ApiError> {
        self.ask_as(index, request, &Credentials::None)
    }

    pub(super) fn ask_as(
        &mut self,
        index: usize,
        request: Request,
        who: &Credentials,
    ) -> Result<Response, ApiError> {
        let id = self.request_as(index, request, who);
        for _ in 0..10_000 {
            if let Some(result) = self.replies.remove(&id) {
                return result;
            }
            self.run(Duration::from_millis(1));
        }
        panic!("no reply within ten seconds")
    }

    pub(super) fn open(&mut self, index: usize, kind: StreamKind) -> StreamId {
        self.open_with(index, kind, 1 << 20)
    }

    pub(super) fn open_with(
        &mut self,
        index: usize,
        kind: StreamKind,
        window_bytes: u64,
    ) -> StreamId {
        self.open_as(index, kind, window_bytes, &Credentials::None)
    }

    pub(super) fn open_as(
        &mut self,
        index: usize,
        kind: StreamKind,
        window_bytes: u64,
        who: &Credentials,
    ) -> StreamId {
        let id = StreamId(self.next);
        self.next += 1;
        let options = CallOptions { credentials: who.clone(), ..CallOptions::default() };
        self.input(index, Input::StreamOpen { id, kind, options, window_bytes });
        id
    }

    pub(super) fn leader(&self) -> Option<usize> {
        (0..self.hosts.len()).filter(|index| self.is_up(*index)).find(|index| {
            let view = self.host(*index).member().raft_view();
            view.is_some_and(|view| view.role == crate::member::io::Role::Leader)
        })
    }

    pub(super) fn has_line(&self, index: usize, text: &str) -> bool {
        self.host(index).lines.iter().any(|line| line.contains(text))
    }
}
