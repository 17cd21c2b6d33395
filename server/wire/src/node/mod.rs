//! A member with its connections, disk queue and shutdown sequence, without I/O. The host owns the
//! sockets, threads and clocks: it reports events to the node and performs the node's actions.

mod clients;
mod metrics;
mod peers;
#[cfg(test)]
mod tests;
mod timers;
mod traces;
mod variables;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use detcd::config::Config;
use detcd::driver::disk::{DatabaseDone, DatabaseJob, DiskEvent, DiskQueue, Lane, LogDone, LogJob};
use detcd::driver::open::OpenError;
use detcd::driver::peers::READ_TIMEOUT_NS;
use detcd::driver::roles::RoleLog;
use detcd::member::bootstrap::Resolution;
use detcd::member::io::{Input, Note, Output, Outputs};
use detcd::member::work::{Work, WorkDone};
use detcd::member::{DiskImage, Member};
use detcd::report::{Level, LogLine, Stop};
use detcd::storage::backend::Failure;
use detcd::storage::database::SnapshotTask;
use detcd::time::Now;

pub use self::metrics::{Histogram, Page};
pub use self::peers::{EOF, PeerConnections, PeerContext, UNREADABLE};

use self::clients::{Clients, is_timeout};
use self::metrics::Metrics;
use self::traces::Traces;
use crate::client::{MetricsRequest, PortRole};
use crate::grpc::{Broadcasts, Health};
use crate::ids;

/// An action that the host must perform for the node.
#[derive(Debug)]
pub enum NodeAction {
    /// Open an outbound connection. Its request is already buffered.
    Connect {
        /// The number of the connection.
        connection: u32,
        /// The host to dial.
        host: String,
        /// The port to dial.
        port: String,
        /// Whether to use TLS.
        is_secure: bool,
        /// Whether to use a Unix socket, whose file is named `host:port`.
        is_unix: bool,
    },
    /// Close a connection if it is still open.
    Close(u32),
    /// Run a job on the log worker, then call `Node::log_done`.
    Log(LogJob),
    /// Run a job on the database worker, then call `Node::database_done`.
    Database(DatabaseJob),
    /// Close the log, then call `Node::log_closed`.
    CloseLog,
    /// Run slow work that needs neither disk worker, then call `Node::work_done`.
    Work(Box<Work>),
    /// Resolve a host name, then call `Node::resolved`.
    Resolve(String),
    /// Write a log line.
    LogLine(LogLine),
    /// Start serving clients.
    Ready,
    /// Send spans to the trace collector. The bytes are a length-prefixed gRPC message.
    Trace(Bytes),
}

/// The kind of a listening port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// The peer port.
    Peers,
    /// A client port. Only metrics ports accept connections before the member is ready.
    Clients(PortRole),
}

/// The phase of a node's shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    /// Not shutting down.
    None,
    /// Clients may finish their open requests until this time.
    Draining(u64),
    /// The member is transferring leadership.
    Leaving,
    /// Pending disk writes are being flushed.
    Flushing(u8),
    /// The log is being closed.
    Closing(u8),
    Over(u8),
}

/// A member, its connections and its disk queue.
pub struct Node {
    config: Config,
    member: Option<Member>,
    clients: Clients,
    peers: PeerConnections,
    /// The most recently assigned connection numbers.
    last_peer: u32,
    last_client: u32,
    /// When to next check for stalled peer connections.
    stall_check_ns: u64,
    disk: DiskQueue,
    /// Whether the log worker and the database worker are running a job.
    is_log_busy: bool,
    is_database_busy: bool,
    inputs: Vec<Input>,
    /// Processed after the turn's other inputs: a confirmed read index starts the next round, which
    /// reads from the same turn would otherwise just miss.
    peer_inputs: Vec<Input>,
    outputs: Outputs,
    /// Empty between steps.
    broadcasts: Broadcasts,
    actions: Vec<NodeAction>,
    metrics: Metrics,
    traces: Option<Traces>,
    roles: RoleLog,
    /// The fatal error has been logged.
    has_said_why: bool,
    ending: Ending,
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
            actions: Vec::new(),
            roles: RoleLog::default(),
            has_said_why: false,
            ending: Ending::None,
        }
    }

    /// Sets the result of discovery: the initial cluster or an error. Call before `opened`.
    pub fn discovered(&mut self, founders: Result<String, String>) {
        self.config.discovered(founders);
    }

    /// Starts the member from the opened data directory, or fails the node if opening failed.
    /// `seed` seeds the member's random numbers.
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

    /// Whether a port currently accepts connections.
    pub fn accepts(&self, port: Port) -> bool {
        match (&self.member, port) {
            (_, Port::Peers) => true,
            (None, Port::Clients(_)) => false,
            (Some(_), Port::Clients(PortRole::Metrics)) => true,
            (Some(member), Port::Clients(_)) => member.is_ready() && self.ending == Ending::None,
        }
    }

    /// Adds an accepted connection and returns its number.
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

    /// Records a client's address. `address` is called only if tracing is enabled.
    pub fn set_address(&mut self, connection: u32, address: impl FnOnce() -> Option<SocketAddr>) {
        if self.traces.is_some()
            && self.clients.has(connection)
            && let Some(address) = address()
        {
            self.clients.set_address(connection, address);
        }
    }

    /// Records that an accepted connection has turned out to use TLS. Precedes `receive`.
    pub fn secured(&mut self, connection: u32) {
        self.clients.secured(connection);
    }

    /// Whether the client's certificate name must be passed to `certified` before `receive`.
    pub fn needs_common_name(&self, connection: u32) -> bool {
        self.clients.needs_common_name(connection)
    }

    /// Records the name in a client's certificate.
    pub fn certified(&mut self, connection: u32, name: String) {
        self.clients.certified(connection, name);
    }

    /// Whether more is to be read from a connection now.
    pub fn wants_read(&mut self, connection: u32) -> bool {
        self.clients.wants_read(connection)
            || self.member.is_some() && self.peers.wants_read(connection)
    }

    /// Processes as many received bytes as currently possible.
    pub fn receive(&mut self, connection: u32, bytes: &mut BytesMut, now: Now) {
        if bytes.is_empty() || !self.wants_read(connection) {
            return;
        }
        if self.clients.has(connection) {
            if let Some(member) = &self.member {
                self.clients.follow(member);
            }
            let (now_ns, inputs) = (now.monotonic.as_nanos(), &mut self.inputs);
            return self.clients.receive(connection, bytes, now_ns, inputs, &mut self.metrics);
        }
        self.with_peers(now, |peers, context| peers.receive(context, connection, bytes));
    }

    /// Bytes to write to a connection, or `None` if it must be closed at once.
    pub fn output(&mut self, connection: u32, now: Now) -> Option<&mut Vec<u8>> {
        if self.clients.has(connection) {
            let (now_ns, inputs) = (now.monotonic.as_nanos(), &mut self.inputs);
            return self.clients.output(connection, now_ns, inputs, &mut self.metrics);
        }
        self.peers.output(connection, &mut self.disk)
    }

    /// Records that bytes were written to a connection.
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

    /// Handles a connection that closed or could not be established.
    pub fn closed(&mut self, connection: u32, why: &str, now: Now) {
        let now_ns = now.monotonic.as_nanos();
        self.clients.close(connection, now_ns, &mut self.inputs, &mut self.metrics);
        self.with_peers(now, |peers, context| peers.lost(context, connection, why));
    }

    /// Returns a client's pending metrics request, only once.
    pub fn take_wanted(&mut self, connection: u32) -> Option<MetricsRequest> {
        self.clients.take_wanted(connection)
    }

    /// Answers a client's metrics request. `process` is the part that the host provides.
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

    /// Answers a client's profile request with a profile or an error.
    pub fn profiled(&mut self, connection: u32, profile: &Result<Vec<u8>, String>) {
        self.clients.profiled(connection, profile);
    }

    /// Takes the set of connections that may have new output.
    pub fn take_touched(&mut self) -> BTreeSet<u32> {
        let mut touched = std::mem::take(&mut self.clients.touched);
        touched.append(&mut self.peers.touched);
        touched
    }

    /// Takes the pending actions, which must be performed in order.
    pub fn take_actions(&mut self) -> Vec<NodeAction> {
        std::mem::take(&mut self.actions)
    }

    /// Whether inputs, actions or jobs are pending, or draining has finished.
    pub fn has_work(&self) -> bool {
        !self.inputs.is_empty()
            || !self.peer_inputs.is_empty()
            || !self.actions.is_empty()
            || self.has_job()
            || self.drain_end_ns() == 0
    }

    /// When `step` is next due if no event occurs.
    pub fn next_deadline_ns(&self) -> u64 {
        let member = self.member.as_ref().and_then(Member::next_deadline);
        let connections = self.peers.next_deadline_ns().min(self.clients.next_deadline_ns());
        let own = self.stall_check_ns.min(self.drain_end_ns());
        member.map_or(u64::MAX, |at| at.as_nanos()).min(connections).min(own)
    }

    /// When draining ends and the member is told to shut down.
    fn drain_end_ns(&self) -> u64 {
        match self.ending {
            Ending::Draining(_) if self.clients.count() == 0 => 0,
            Ending::Draining(until_ns) => until_ns,
            _ => u64::MAX,
        }
    }

    /// Turns finished calls into spans and exports them when due.
    fn trace(&mut self, now: Now) {
        let Some(traces) = &mut self.traces else { return self.clients.traced.clear() };
        self.clients.traced.drain(..).for_each(|call| traces.add(call));
        self.actions.extend(traces.take_due(now).map(NodeAction::Trace));
    }

    /// Runs due timers, steps the member and starts disk jobs.
    pub fn step(&mut self, now: Now) {
        if let Ending::Over(_) = self.ending {
            // No write may follow a failed write.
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
        if let Ending::Flushing(code) = self.ending
            && is_idle
        {
            self.actions.push(NodeAction::CloseLog);
            self.ending = Ending::Closing(code);
        }
    }

    /// Whether an idle disk worker has a job waiting.
    fn has_job(&self) -> bool {
        !self.is_log_busy && self.disk.is_due(Lane::Log)
            || !self.is_database_busy && self.disk.is_due(Lane::Database)
    }

    /// Gives jobs to idle disk workers.
    fn start_jobs(&mut self) {
        if !self.is_log_busy
            && let Some(job) = self.disk.next_log()
        {
            self.is_log_busy = true;
            self.actions.push(NodeAction::Log(job));
        }
        if !self.is_database_busy
            && let Some(job) = self.disk.next_database()
        {
            self.is_database_busy = true;
            self.actions.push(NodeAction::Database(job));
        }
    }

    /// Runs `act` on the peer transport. Does nothing until the member has started.
    fn with_peers<T: Default>(
        &mut self,
        now: Now,
        act: impl FnOnce(&mut PeerConnections, &mut PeerContext<'_>) -> T,
    ) -> T {
        let Some(member) = &self.member else { return T::default() };
        let (last, disk) = (&mut self.last_peer, &mut self.disk);
        let (inputs, actions) = (&mut self.peer_inputs, &mut self.actions);
        let peer_header = &|to| member.peer_header(to);
        act(&mut self.peers, &mut PeerContext { peer_header, now, last, disk, inputs, actions })
    }

    fn take_all(&mut self, mut outputs: Outputs, now: Now) {
        let is_serving = self.member.as_ref().is_none_or(Member::is_grpc_serving);
        self.clients.set_health(if is_serving { Health::Serving } else { Health::NotServing });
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
                self.metrics.failed_proposals += u64::from(is_timeout(&result));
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
                    self.with_peers(now, |peers, context| peers.abort_snapshot(context, pin));
                }
                self.disk.snapshot(task);
            }
            Output::PeerAnswer { id, result } => match ids::split(id.0) {
                (0, _) => self.peers.peer_answer(id, &result, self.config.compat),
                _ => self.clients.peer_answer(id, &result),
            },
            Output::Work(work) => self.actions.push(NodeAction::Work(work)),
            Output::Resolve(host) => self.actions.push(NodeAction::Resolve(host)),
            Output::LogLine(line) => self.log(line),
            Output::Stop(stop) => self.stopped(&stop),
            Output::Note(note @ Note::Role { leader, .. }) => {
                self.metrics.follows(leader.0);
                let id = self.member.as_ref().and_then(Member::id).unwrap_or_default();
                self.roles.lines(id, &note).into_iter().for_each(|line| self.log(line));
            }
            Output::Ready => self.actions.push(NodeAction::Ready),
            Output::Note(_) => {}
            Output::Send { .. }
            | Output::Peers(_)
            | Output::DialAnswer { .. }
            | Output::PeerCall { .. } => {
                self.with_peers(now, |peers, context| peers.perform_action(context, output));
            }
        }
    }

    fn log(&mut self, line: LogLine) {
        self.has_said_why |= line.level == Level::Fatal;
        self.actions.push(NodeAction::LogLine(line));
    }

    /// Starts a graceful shutdown. As in etcd, the member keeps running until clients have their
    /// responses, for at most the request timeout (contract-cluster.md, section 9.2).
    pub fn shut_down(&mut self, now: Now) {
        if self.ending == Ending::None {
            self.clients.shut_down();
            let until = now.monotonic.after(self.config.request_timeout());
            self.ending = Ending::Draining(until.as_nanos());
        }
    }

    /// The exit code, once the node has stopped.
    pub fn exit_code(&self) -> Option<u8> {
        if let Ending::Over(code) = self.ending { Some(code) } else { None }
    }

    /// Handles the member's stop.
    fn stopped(&mut self, stop: &Stop) {
        if stop.exit_code != 0 {
            if !self.has_said_why {
                let line = LogLine::new(Level::Fatal, "server stopped");
                self.log(line.with("error", &*stop.reason));
            }
            self.ending = Ending::Over(stop.exit_code);
            return;
        }
        self.clients.shut_down();
        self.disk.begin_shutdown();
        self.ending = Ending::Flushing(stop.exit_code);
    }

    /// A disk failure terminates the process, as in etcd.
    fn fail(&mut self, failure: &Failure) {
        self.log(failure.line(self.config.compat));
        self.ending = Ending::Over(failure.exit_code);
    }

    /// Reports the result and duration of a log job.
    pub fn log_done(&mut self, done: Result<LogDone, Failure>, took: Duration, now: Now) {
        self.is_log_busy = false;
        done.iter().for_each(|done| self.metrics.log_done(done, took));
        self.done(done, DiskQueue::log_done, now);
    }

    /// Reports the result and duration of a database job.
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
        self.with_peers(now, |peers, context| {
            events.into_iter().for_each(|event| peers.on_disk_event(context, event));
        });
    }

    /// Reports the result of a `NodeAction::Work`.
    pub fn work_done(&mut self, done: WorkDone) {
        self.inputs.push(Input::WorkDone(Box::new(done)));
    }

    /// Reports the result of a `NodeAction::Resolve`.
    pub fn resolved(&mut self, resolution: Resolution) {
        self.inputs.push(Input::Resolved(Box::new(resolution)));
    }

    /// Reports the result of closing the log.
    pub fn log_closed(&mut self, closed: Result<(), Failure>) {
        if let Ending::Closing(code) = self.ending {
            self.log(LogLine::new(Level::Info, "closed etcd server"));
            self.ending = Ending::Over(code);
        }
        if let Err(failure) = closed {
            self.fail(&failure);
        }
    }
}
