//! A member with everything that surrounds it in its process, without the process: connections by
//! their numbers, what waits for the disk, and the end. Whoever runs it has sockets, threads and
//! clocks, tells it what happens to them, and does what it orders.

mod alarms;
mod clients;
mod metrics;
mod peers;
#[cfg(test)]
mod tests;
mod traces;
mod variables;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use detcd::api::{ApiError, CallError};
use detcd::config::Config;
use detcd::driver::disk::{DatabaseDone, DatabaseJob, DiskEvent, DiskQueue, Lane, LogDone, LogJob};
use detcd::driver::open::OpenError;
use detcd::driver::peers::READ_TIMEOUT_NS;
use detcd::member::io::{Input, Note, Output, Outputs};
use detcd::member::work::{Work, WorkDone};
use detcd::member::{DiskImage, Member};
use detcd::report::{Level, LogLine, Stop};
use detcd::storage::backend::Failure;
use detcd::storage::database::SnapshotTask;
use detcd::time::Now;

pub use self::metrics::{Histogram, Page};
pub use self::peers::{PeerConnections, PeerContext, UNREADABLE};

use self::clients::Clients;
use self::metrics::Metrics;
use self::traces::Traces;
use crate::client::{MetricsRequest, PortRole};
use crate::grpc::Broadcasts;
use crate::ids;

/// What a node has done for it.
#[derive(Debug)]
pub enum NodeAction {
    /// Somebody is to be called. What is to be said waits already.
    Connect {
        /// The number of the connection.
        connection: u32,
        /// Whom.
        host: String,
        /// Where.
        port: String,
        /// With TLS.
        is_secure: bool,
        /// Through a Unix socket, whose file is named `host:port`.
        is_unix: bool,
    },
    /// A connection is to be closed, if it still stands.
    Close(u32),
    /// The log's worker has something to do; `Node::log_done` follows.
    Log(LogJob),
    /// The database's worker has; `Node::database_done` follows.
    Database(DatabaseJob),
    /// The log is to be closed; `Node::log_closed` follows.
    CloseLog,
    /// Something that takes long and needs neither; `Node::work_done` follows.
    Work(Box<Work>),
    /// A line for the log.
    LogLine(LogLine),
    /// Clients are served from now on.
    Ready,
    /// A collector is to be told of these spans, in a message with what stands before it.
    Trace(Bytes),
}

/// Who comes to a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// Other members.
    Peers,
    /// Nobody but who asks for figures is taken before the member serves.
    Clients(PortRole),
}

/// How a node comes to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    /// It does not.
    None,
    /// Clients may finish what they have begun, until this time.
    Draining(u64),
    /// The member hands its leadership over.
    Leaving,
    /// What was to be written is written first.
    WindingUp(u8),
    /// The log is being closed.
    Closing(u8),
    Over(u8),
}

/// A member, its connections, and what waits for its disk.
pub struct Node {
    config: Config,
    member: Option<Member>,
    clients: Clients,
    peers: PeerConnections,
    /// The last numbers that connections got.
    last_peer: u32,
    last_client: u32,
    /// When peers are next checked for connections that stand still.
    stall_check_ns: u64,
    disk: DiskQueue,
    /// The log's worker has something to do, and the database's.
    is_log_busy: bool,
    is_database_busy: bool,
    inputs: Vec<Input>,
    /// They follow the others of a turn: a confirmed read index begins the next round, which the
    /// reads of the same turn would otherwise just miss.
    peer_inputs: Vec<Input>,
    outputs: Outputs,
    /// Empty between steps.
    broadcasts: Broadcasts,
    orders: Vec<NodeAction>,
    metrics: Metrics,
    traces: Option<Traces>,
    /// Why the process ends has been said.
    has_said_why: bool,
    ending: Ending,
}

/// Whether the cluster did not get a request done in time.
fn is_late<T>(result: &Result<T, CallError>) -> bool {
    use ApiError::{Timeout, TimeoutConnectionLost, TimeoutLeaderFailure};
    let error = result.as_ref().err().and_then(CallError::api);
    matches!(error, Some(Timeout | TimeoutConnectionLost | TimeoutLeaderFailure))
}

impl Node {
    /// A node whose data directory is being opened.
    pub fn new(config: Config) -> Node {
        Node {
            clients: Clients::new(&config),
            traces: Traces::of(&config),
            peers: PeerConnections::new(config.dial_timeout().as_nanos() as u64),
            metrics: Metrics::new(&config),
            config,
            member: None,
            last_peer: 0,
            last_client: ids::CONNECTIONS,
            stall_check_ns: 0,
            disk: DiskQueue::default(),
            is_log_busy: false,
            is_database_busy: false,
            inputs: Vec::new(),
            peer_inputs: Vec::new(),
            outputs: Outputs::with_broadcasts(),
            broadcasts: Broadcasts::default(),
            orders: Vec::new(),
            has_said_why: false,
            ending: Ending::None,
        }
    }

    /// Who founds the cluster, or why nobody knows, where others were to tell: before the member
    /// begins.
    pub fn discovered(&mut self, founders: Result<String, String>) {
        self.config.discovered(founders);
    }

    /// The data directory is read, or cannot be: the member begins, with a seed for its random
    /// numbers.
    pub fn opened(&mut self, opened: Result<DiskImage, OpenError>, seed: [u8; 32], now: Now) {
        let image = match opened {
            Ok(image) => image,
            Err(OpenError::Failed(failure)) => return self.fail(&failure),
            Err(OpenError::Refused(stop)) => return self.stopped(&stop),
        };
        self.traces.iter_mut().for_each(|traces| traces.reseed(seed));
        let mut outputs = std::mem::take(&mut self.outputs);
        self.member = Some(Member::start(self.config.clone(), seed, image, now, &mut outputs));
        self.peers.begin();
        self.take_all(outputs, now);
    }

    /// The member, once its data directory is read.
    pub fn member(&self) -> Option<&Member> {
        self.member.as_ref()
    }

    /// Whether whoever comes to a port is taken now.
    pub fn takes(&self, port: Port) -> bool {
        match (&self.member, port) {
            (_, Port::Peers) => true,
            (None, Port::Clients(_)) => false,
            (Some(_), Port::Clients(PortRole::Metrics)) => true,
            (Some(member), Port::Clients(_)) => member.is_ready() && self.ending == Ending::None,
        }
    }

    /// Somebody came; returns the number of the connection.
    pub fn accept(&mut self, port: Port, is_secure: bool) -> u32 {
        match port {
            Port::Peers => {
                let number = self.peers.next_number(&mut self.last_peer);
                self.peers.accept(number);
                number
            }
            Port::Clients(offer) => {
                let number = ids::next_connection(&mut self.last_client, |it| self.clients.has(it));
                self.clients.accept(number, offer, is_secure);
                number
            }
        }
    }

    /// Who called on a connection is at this address, which only traces want to know.
    pub fn is_at(&mut self, connection: u32, address: impl FnOnce() -> Option<SocketAddr>) {
        if self.traces.is_some()
            && self.clients.has(connection)
            && let Some(address) = address()
        {
            self.clients.is_at(connection, address);
        }
    }

    /// Whether the name in the certificate of who called is to be told before what was said.
    pub fn asks_name(&self, connection: u32) -> bool {
        self.clients.asks_name(connection)
    }

    /// Who called has shown a certificate with this name.
    pub fn certified(&mut self, connection: u32, name: String) {
        self.clients.certified(connection, name);
    }

    /// Whether more is to be read from a connection now.
    pub fn wants_read(&mut self, connection: u32) -> bool {
        self.clients.wants_read(connection)
            || self.member.is_some() && self.peers.wants_read(connection)
    }

    /// Takes what was received on a connection, as far as it can be now.
    pub fn receive(&mut self, connection: u32, bytes: &mut BytesMut, now: Now) {
        if bytes.is_empty() || !self.wants_read(connection) {
            return;
        }
        if self.clients.has(connection) {
            let (now_ns, inputs) = (now.monotonic.as_nanos(), &mut self.inputs);
            return self.clients.receive(connection, bytes, now_ns, inputs, &mut self.metrics);
        }
        self.with_peers(now, |peers, around| peers.receive(around, connection, bytes));
    }

    /// What is to be written to a connection next; nothing if it is to be closed at once.
    pub fn output(&mut self, connection: u32, now: Now) -> Option<&mut Vec<u8>> {
        if self.clients.has(connection) {
            let (now_ns, inputs) = (now.monotonic.as_nanos(), &mut self.inputs);
            return self.clients.output(connection, now_ns, inputs, &mut self.metrics);
        }
        self.peers.output(connection, &mut self.disk)
    }

    /// So much has gone to a connection.
    pub fn wrote(&mut self, connection: u32, bytes: usize, now: Now) {
        if self.clients.has(connection) {
            self.metrics.sent_bytes += bytes as u64;
        } else {
            self.peers.wrote(connection, now.monotonic.as_nanos());
        }
    }

    /// Whether a connection is to be closed once all is written.
    pub fn is_over(&self, connection: u32) -> bool {
        self.clients.is_over(connection) || self.peers.is_over(connection)
    }

    /// A connection is gone, or never came about.
    pub fn closed(&mut self, connection: u32, why: &str, now: Now) {
        let now_ns = now.monotonic.as_nanos();
        self.clients.close(connection, now_ns, &mut self.inputs, &mut self.metrics);
        self.with_peers(now, |peers, around| peers.lost(around, connection, why));
    }

    /// The figures that a client waits for, once.
    pub fn take_wanted(&mut self, connection: u32) -> Option<MetricsRequest> {
        self.clients.take_wanted(connection)
    }

    /// Tells them, with those that are known of the process.
    pub fn provide_metrics(
        &mut self,
        connection: u32,
        wanted: MetricsRequest,
        process: &str,
        now: Now,
    ) {
        let Some(member) = &self.member else { return };
        let peers = (&self.peers.counts, &self.peers.prober.round_trips);
        let text = match wanted {
            MetricsRequest::Metrics => {
                self.clients.collect(&mut self.metrics);
                self.metrics.text(member, &self.config, peers, now.monotonic) + process
            }
            MetricsRequest::Variables => variables::text(member, process),
            MetricsRequest::CommandLine | MetricsRequest::Profile(_) => process.to_owned(),
        };
        self.clients.provide_metrics(connection, &text);
    }

    /// Hands over the profile that a client waits for, or tells why there is none.
    pub fn profiled(&mut self, connection: u32, profile: &Result<Vec<u8>, String>) {
        self.clients.profiled(connection, profile);
    }

    /// The connections that may have something to be written since this was last asked.
    pub fn take_touched(&mut self) -> BTreeSet<u32> {
        let mut touched = std::mem::take(&mut self.clients.touched);
        touched.append(&mut self.peers.touched);
        touched
    }

    /// What is to be done, in this order.
    pub fn take_actions(&mut self) -> Vec<NodeAction> {
        std::mem::take(&mut self.orders)
    }

    /// Whether something has happened since the last step, or is to be done.
    pub fn has_work(&self) -> bool {
        !self.inputs.is_empty()
            || !self.peer_inputs.is_empty()
            || !self.orders.is_empty()
            || self.has_job()
            || self.drain_end_ns() == 0
    }

    /// When `step` is due though nothing happens.
    pub fn next_deadline_ns(&self) -> u64 {
        let member = self.member.as_ref().and_then(Member::next_deadline);
        let connections = self.peers.next_deadline_ns().min(self.clients.next_deadline_ns());
        let own = self.stall_check_ns.min(self.drain_end_ns());
        member.map_or(u64::MAX, |at| at.as_nanos()).min(connections).min(own)
    }

    /// When the member is to leave, while clients are drained.
    fn drain_end_ns(&self) -> u64 {
        match self.ending {
            Ending::Draining(_) if self.clients.count() == 0 => 0,
            Ending::Draining(until_ns) => until_ns,
            _ => u64::MAX,
        }
    }

    /// Tells the collector of calls that ended.
    fn trace(&mut self, now: Now) {
        let Some(traces) = &mut self.traces else { return self.clients.traced.clear() };
        self.clients.traced.drain(..).for_each(|call| traces.add(call));
        self.orders.extend(traces.take_due(now).map(NodeAction::Trace));
    }

    /// Does all that can be done now.
    pub fn step(&mut self, now: Now) {
        if let Ending::Over(_) = self.ending {
            // Nothing may be written behind a write that failed.
            return;
        }
        let now_ns = now.monotonic.as_nanos();
        if self.drain_end_ns() <= now_ns {
            self.ending = Ending::Leaving;
            self.inputs.push(Input::Shutdown);
        }
        if self.stall_check_ns <= now_ns {
            self.stall_check_ns = now_ns + READ_TIMEOUT_NS;
            self.with_peers(now, PeerConnections::close_stalled);
        }
        self.clients.tick(now_ns, &mut self.inputs);
        self.with_peers(now, PeerConnections::tick);
        self.trace(now);
        loop {
            self.inputs.append(&mut self.peer_inputs);
            let Some(member) = &mut self.member else { return self.inputs.clear() };
            let is_due = member.next_deadline().is_some_and(|due| due <= now.monotonic);
            if self.inputs.is_empty() && !is_due {
                break;
            }
            let mut outputs = std::mem::take(&mut self.outputs);
            for input in self.inputs.drain(..) {
                self.metrics.input(&input, now.monotonic);
                member.gather(now, input, &mut outputs);
            }
            if is_due {
                member.step(now, Input::Deadline, &mut outputs);
            }
            self.take_all(outputs, now);
        }
        self.start_jobs();
        let is_idle = !self.is_log_busy && !self.is_database_busy;
        if let Ending::WindingUp(code) = self.ending
            && is_idle
        {
            self.orders.push(NodeAction::CloseLog);
            self.ending = Ending::Closing(code);
        }
    }

    /// Whether a worker could begin with something.
    fn has_job(&self) -> bool {
        !self.is_log_busy && self.disk.is_due(Lane::Log)
            || !self.is_database_busy && self.disk.is_due(Lane::Database)
    }

    /// Lets workers begin that have nothing to do.
    fn start_jobs(&mut self) {
        if !self.is_log_busy
            && let Some(job) = self.disk.next_log()
        {
            self.is_log_busy = true;
            self.orders.push(NodeAction::Log(job));
        }
        if !self.is_database_busy
            && let Some(job) = self.disk.next_database()
        {
            self.is_database_busy = true;
            self.orders.push(NodeAction::Database(job));
        }
    }

    /// Nothing comes of it before there is a member.
    fn with_peers<T: Default>(
        &mut self,
        now: Now,
        act: impl FnOnce(&mut PeerConnections, &mut PeerContext<'_>) -> T,
    ) -> T {
        let Some(member) = &self.member else { return T::default() };
        let (last, disk) = (&mut self.last_peer, &mut self.disk);
        let (inputs, orders) = (&mut self.peer_inputs, &mut self.orders);
        let introduce = &|to| member.peer_header(to);
        act(&mut self.peers, &mut PeerContext { introduce, now, last, disk, inputs, orders })
    }

    fn take_all(&mut self, mut outputs: Outputs, now: Now) {
        for output in outputs.drain() {
            let must_follow = match &output {
                Output::Broadcast(next) => !self.broadcasts.accepts(next),
                Output::StreamItem { .. } | Output::StreamEnd { .. } | Output::Stop(_) => true,
                _ => false,
            };
            if must_follow {
                self.clients.broadcast(&mut self.broadcasts, &mut self.inputs);
            }
            self.take(output, now);
        }
        self.clients.broadcast(&mut self.broadcasts, &mut self.inputs);
        outputs.take_spent();
        self.outputs = outputs;
    }

    fn take(&mut self, output: Output, now: Now) {
        self.metrics.output(&output, now.monotonic);
        match output {
            Output::Reply { id, result } => {
                self.metrics.failed_proposals += u64::from(is_late(&result));
                self.clients.reply(id, &result, &mut self.inputs);
            }
            Output::StreamItem { id, item, bytes } => {
                self.clients.item(id, &item, bytes, &mut self.inputs);
            }
            Output::Broadcast(broadcast) => self.broadcasts.push(*broadcast),
            Output::StreamEnd { id, result } => self.clients.stream_end(id, &result),
            Output::Log(staged) => self.disk.log(staged),
            Output::Database(write) => self.disk.write(write),
            Output::DatabaseTask { id, task } => self.disk.work(id, task),
            Output::Snapshot(task) => {
                if let SnapshotTask::Unpin(pin) = task {
                    self.with_peers(now, |peers, around| peers.give_up_snapshot(around, pin));
                }
                self.disk.snapshot(task);
            }
            Output::PeerAnswer { id, result } => match ids::split(id.0) {
                (0, _) => self.peers.told(id, &result, self.config.compat),
                _ => self.clients.told(id, &result),
            },
            Output::Work(work) => self.orders.push(NodeAction::Work(work)),
            Output::LogLine(line) => self.say(line),
            Output::Stop(stop) => self.stopped(&stop),
            Output::Note(Note::Role { leader, .. }) => self.metrics.follows(leader.0),
            Output::Ready => self.orders.push(NodeAction::Ready),
            Output::Note(_) => {}
            Output::Send { .. }
            | Output::Peers(_)
            | Output::DialAnswer { .. }
            | Output::PeerCall { .. } => {
                self.with_peers(now, |peers, around| peers.perform_action(around, output));
            }
        }
    }

    fn say(&mut self, line: LogLine) {
        self.has_said_why |= line.level == Level::Fatal;
        self.orders.push(NodeAction::LogLine(line));
    }

    /// Ends in good order. As in etcd, the member goes on until clients have their answers, for as
    /// long as a request may take (contract-cluster.md, section 9.2).
    pub fn shut_down(&mut self, now: Now) {
        if self.ending == Ending::None {
            self.clients.shut_down();
            let until = now.monotonic.after(self.config.request_timeout());
            self.ending = Ending::Draining(until.as_nanos());
        }
    }

    /// The code to exit with, once the node is at its end.
    pub fn exit_code(&self) -> Option<u8> {
        if let Ending::Over(code) = self.ending { Some(code) } else { None }
    }

    /// The member is at its end.
    fn stopped(&mut self, stop: &Stop) {
        if stop.exit_code != 0 {
            if !self.has_said_why {
                let line = LogLine::new(Level::Fatal, "server stopped");
                self.say(line.with("error", &*stop.reason));
            }
            self.ending = Ending::Over(stop.exit_code);
            return;
        }
        self.clients.shut_down();
        self.disk.begin_shutdown();
        self.ending = Ending::WindingUp(stop.exit_code);
    }

    /// A disk that fails takes the process with it, as etcd's does.
    fn fail(&mut self, failure: &Failure) {
        self.say(failure.line(self.config.compat));
        self.ending = Ending::Over(failure.exit_code);
    }

    /// The log's worker is done with a job, which took so long.
    pub fn log_done(&mut self, done: Result<LogDone, Failure>, took: Duration, now: Now) {
        self.is_log_busy = false;
        done.iter().for_each(|done| self.metrics.log_done(done, took));
        self.done(done, DiskQueue::log_done, now);
    }

    /// The database's worker is.
    pub fn database_done(&mut self, done: Result<DatabaseDone, Failure>, took: Duration, now: Now) {
        self.is_database_busy = false;
        done.iter().for_each(|done| self.metrics.database_done(done, took));
        self.done(done, DiskQueue::database_done, now);
    }

    fn done<D>(
        &mut self,
        done: Result<D, Failure>,
        take: impl FnOnce(&mut DiskQueue, D, &mut Vec<DiskEvent>),
        now: Now,
    ) {
        let mut events = Vec::new();
        match done {
            Ok(done) => take(&mut self.disk, done, &mut events),
            Err(failure) => self.fail(&failure),
        }
        self.with_peers(now, |peers, around| {
            events.into_iter().for_each(|event| peers.on_disk_event(around, event));
        });
    }

    /// A piece of work is done.
    pub fn work_done(&mut self, done: WorkDone) {
        self.inputs.push(Input::WorkDone(Box::new(done)));
    }

    /// The log is closed, or could not be.
    pub fn log_closed(&mut self, closed: Result<(), Failure>) {
        if let Ending::Closing(code) = self.ending {
            self.say(LogLine::new(Level::Info, "closed etcd server"));
            self.ending = Ending::Over(code);
        }
        if let Err(failure) = closed {
            self.fail(&failure);
        }
    }
}
