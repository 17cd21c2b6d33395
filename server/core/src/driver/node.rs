//! The node: a member with its disk queue and its shutdown sequence, without I/O.
//!
//! Production and simulation run the same node. The calling code (the host) owns threads and
//! clocks. It reports events, calls `Node::step`, and performs the resulting actions. A `Transport`
//! connects the node to clients and peers.
//!
//! One call of `Node::step` is a turn. A turn runs several rounds, because the member's outputs can
//! cause new inputs. Each round gives the member the inputs that are queued when it begins.

use bytes::Bytes;

use super::disk::{DatabaseDone, DatabaseJob, DiskEvent, DiskQueue, Lane, LogDone, LogJob};
use super::open::OpenError;
use super::roles::RoleLog;
use crate::config::Config;
use crate::member::io::{Input, Note, Output, Outputs, STEP_BUDGET};
use crate::member::work::Work;
use crate::member::{DiskImage, Member};
use crate::report::{Level, LogLine, Stop};
use crate::storage::backend::Failure;
use crate::storage::database::{PinId, SnapshotTask};
use crate::time::{Monotonic, Now};

/// The maximum number of rounds of inputs in one call of `Node::step`, so that a busy member cannot
/// starve its host. The value is a chosen compromise: more rounds save trips through the host's
/// event loop, and fewer let it read its sockets sooner.
const ROUNDS_MAX: usize = 8;

/// Once a call of `Node::step` has spent this many units (see `STEP_BUDGET`), the remaining client
/// inputs wait for the next call. One read from a socket may hold thousands of requests.
const TURN_BUDGET: u64 = ROUNDS_MAX as u64 * STEP_BUDGET;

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
    /// Run slow work that needs neither disk worker, then call `Node::submit` with its result.
    Work(Box<Work>),
    /// Resolve a host name, then call `Node::submit` with its result.
    Resolve(String),
    /// Write a log line.
    LogLine(LogLine),
    /// Start serving clients.
    Ready,
    /// Send spans to the trace collector. The bytes are a length-prefixed gRPC message.
    Trace(Bytes),
}

/// The queues between a node, its transport and its host.
#[derive(Debug, Default)]
pub struct Queues {
    /// Inputs for the member.
    pub inputs: Vec<Input>,
    /// Inputs from peers and from the disk, which are handled after the other inputs of their
    /// round. A confirmed read index starts the next batch of reads, and reads that arrived at the
    /// same time would otherwise just miss that batch.
    pub peer_inputs: Vec<Input>,
    /// Jobs for the disk.
    pub disk: DiskQueue,
    /// Actions for the host, to be performed in order.
    pub actions: Vec<NodeAction>,
}

/// The node, as its transport sees it.
pub struct Context<'a> {
    /// The member.
    pub member: &'a Member,
    /// The current time.
    pub now: Now,
    /// The node's queues.
    pub queues: &'a mut Queues,
}

/// A node's connections to clients and peers. It can also observe every input and output of the
/// member.
pub trait Transport {
    /// Delivers an output that is addressed to a client, to a peer, or to the transport.
    fn send(&mut self, output: Output, node: &mut Context<'_>);

    /// Handles the progress of a snapshot that is sent or received.
    fn on_disk_event(&mut self, event: DiskEvent, node: &mut Context<'_>);

    /// Ends the transfer of a database that the member has given up.
    fn abort_snapshot(&mut self, _pin: PinId, _node: &mut Context<'_>) {}

    /// Runs the timers that are due, at the beginning of `Node::step`.
    fn tick(&mut self, _node: &mut Context<'_>) {}

    /// Delivers what `send` has held back, after a round of inputs.
    fn flush(&mut self, _node: &mut Context<'_>) {}

    /// Lets clients finish their calls, and refuses new ones. May be called twice.
    fn shut_down(&mut self) {}

    /// The number of client connections, for which a shutdown waits.
    fn clients(&self) -> usize {
        0
    }

    /// Sees an input before the member does.
    fn on_input(&mut self, _input: &Input, _now: Now) {}

    /// Sees an output before it takes effect.
    fn on_output(&mut self, _output: &Output, _node: &mut Context<'_>) {}

    /// Called after the outputs of each step, with the units that count against `STEP_BUDGET`.
    fn on_step(&mut self, _spent: u64, _node: &mut Context<'_>) {}
}

/// How far a node's shutdown has come.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    /// Clients may finish their open requests until this time.
    Draining(Monotonic),
    /// The member is transferring leadership.
    Leaving,
    /// Pending disk writes are being flushed.
    Flushing(Stop),
    /// The log is being closed.
    Closing(Stop),
    Exited(Stop),
}

/// A member and its disk queue.
pub struct Node {
    config: Config,
    member: Option<Member>,
    /// The queues that the node shares with the transport and the host.
    pub queues: Queues,
    /// The member has started, and its first outputs are still to take effect.
    has_first_outputs: bool,
    outputs: Outputs,
    /// Empty between steps; kept for its capacity.
    batch: Vec<Input>,
    /// The units that the current or last call of `step` has spent.
    spent: u64,
    /// See `Node::is_behind`.
    is_behind: bool,
    disk_events: Vec<DiskEvent>,
    /// Whether the worker of each `Lane` is running a job.
    is_busy: [bool; 2],
    roles: RoleLog,
    /// The fatal error has been logged.
    has_logged_fatal: bool,
    phase: Phase,
}

impl Node {
    /// A node whose data directory is being opened.
    pub fn new(config: Config) -> Node {
        Node {
            config,
            member: None,
            queues: Queues::default(),
            has_first_outputs: false,
            outputs: Outputs::new(),
            batch: Vec::new(),
            spent: 0,
            is_behind: false,
            disk_events: Vec::new(),
            is_busy: [false; 2],
            roles: RoleLog::default(),
            has_logged_fatal: false,
            phase: Phase::Running,
        }
    }

    /// The node's settings.
    pub fn config(&self) -> &Config {
        &self.config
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
        assert!(self.member.is_none(), "a node opens its data directory once");
        self.member = Some(Member::start(self.config.clone(), seed, image, now, &mut self.outputs));
        self.has_first_outputs = true;
    }

    /// The member, once its data directory is read.
    pub fn member(&self) -> Option<&Member> {
        self.member.as_ref()
    }

    /// Replaces the member's random seed.
    pub fn reseed(&mut self, seed: [u8; 32]) {
        if let Some(member) = &mut self.member {
            member.reseed(seed);
        }
    }

    /// The node for its transport, once it has a member.
    #[inline]
    pub fn context(&mut self, now: Now) -> Option<Context<'_>> {
        Some(Context { member: self.member.as_ref()?, now, queues: &mut self.queues })
    }

    /// Whether the member is ready for clients, and no shutdown has begun.
    pub fn is_serving(&self) -> bool {
        self.phase == Phase::Running && self.member.as_ref().is_some_and(Member::is_ready)
    }

    /// Queues an input for the next step.
    #[inline]
    pub fn submit(&mut self, input: Input) {
        self.queues.inputs.push(input);
    }

    /// Whether the node has something to do at once, given its number of client connections.
    #[inline]
    pub fn has_work(&self, clients: usize) -> bool {
        let Queues { inputs, peer_inputs, actions, .. } = &self.queues;
        let shutdown_can_advance = match self.phase {
            Phase::Draining(_) => clients == 0,
            Phase::Flushing(_) => self.is_disk_idle(),
            _ => false,
        };
        self.has_first_outputs
            || shutdown_can_advance
            || !(inputs.is_empty() && peer_inputs.is_empty() && actions.is_empty())
            || !self.disk_events.is_empty()
            || self.has_job(Lane::Log)
            || self.has_job(Lane::Database)
    }

    fn is_disk_idle(&self) -> bool {
        self.is_busy == [false; 2]
    }

    /// The reading of the monotonic clock at which `step` is due if no event occurs, apart from the
    /// transport's timers; `Monotonic::NEVER` for never.
    #[inline]
    pub fn next_deadline(&self) -> Monotonic {
        let due = self.member.as_ref().and_then(Member::next_deadline).unwrap_or(Monotonic::NEVER);
        match self.phase {
            Phase::Draining(until) => due.min(until),
            _ => due,
        }
    }

    /// Whether the last `step` ran out of budget and left client inputs queued. The host should
    /// then stop reading from clients.
    pub fn is_behind(&self) -> bool {
        self.is_behind
    }

    /// Runs due timers, steps the member with the queued inputs, and starts disk jobs. Until the
    /// data directory is `opened` there is no member, and queued inputs are dropped.
    pub fn step(&mut self, now: Now, transport: &mut impl Transport) {
        if self.exit().is_some() {
            // No write may follow a failed write.
            return;
        }
        let Some(member) = &self.member else { return self.queues.inputs.clear() };
        let mut context = Context { member, now, queues: &mut self.queues };
        for event in self.disk_events.drain(..) {
            match event {
                DiskEvent::Deliver(input) => context.queues.peer_inputs.push(input),
                DiskEvent::LogLine(line) => context.queues.actions.push(NodeAction::LogLine(line)),
                event => transport.on_disk_event(event, &mut context),
            }
        }
        transport.tick(&mut context);
        if std::mem::take(&mut self.has_first_outputs) {
            self.route_outputs(now, transport);
        }
        self.spent = 0;
        self.is_behind = false;
        for _ in 0..ROUNDS_MAX {
            let had_work = self.run_round(now, transport);
            if !had_work || self.spent >= TURN_BUDGET {
                break;
            }
        }
        self.start_jobs();
    }

    /// Steps the member with the queued inputs, and then with its deadline if that is due. Returns
    /// false if there was nothing to do.
    fn run_round(&mut self, now: Now, transport: &mut impl Transport) -> bool {
        if let Phase::Draining(until) = self.phase
            && (until <= now.monotonic || transport.clients() == 0)
        {
            self.phase = Phase::Leaving;
            self.submit(Input::Shutdown);
        }
        let Queues { inputs, peer_inputs, .. } = &mut self.queues;
        let count = inputs.len() + peer_inputs.len();
        // A lone input is stepped rather than gathered, which saves the step that ends a batch.
        if count == 1 {
            let input = inputs.pop().or_else(|| peer_inputs.pop()).expect("one input is queued");
            self.step_member(Member::step, input, now, transport);
        } else if count > 1 {
            self.gather_inputs(now, transport);
        }
        let due = self.member.as_ref().and_then(Member::next_deadline);
        let is_due = due.is_some_and(|due| due <= now.monotonic);
        if is_due {
            self.step_member(Member::step, Input::Deadline, now, transport);
        } else if count == 0 {
            return false;
        }
        transport.flush(&mut self.context(now).expect("the member has started"));
        true
    }

    /// Gives the queued inputs to the member as one batch. Client inputs that exceed `TURN_BUDGET`
    /// return to the front of their queue. Inputs from peers and from the disk are never postponed.
    fn gather_inputs(&mut self, now: Now, transport: &mut impl Transport) {
        let mut batch = std::mem::take(&mut self.batch);
        std::mem::swap(&mut batch, &mut self.queues.inputs);
        let from_clients = batch.len();
        batch.append(&mut self.queues.peer_inputs);
        let mut postponed = Vec::new();
        for (at, input) in batch.drain(..).enumerate() {
            if at < from_clients && self.spent >= TURN_BUDGET {
                postponed.push(input);
            } else {
                self.step_member(Member::gather, input, now, transport);
            }
        }
        self.is_behind = !postponed.is_empty();
        self.queues.inputs.splice(..0, postponed);
        self.batch = batch;
    }

    #[inline]
    fn step_member(
        &mut self,
        step: impl FnOnce(&mut Member, Now, Input, &mut Outputs),
        input: Input,
        now: Now,
        transport: &mut impl Transport,
    ) {
        transport.on_input(&input, now);
        step(self.member.as_mut().expect("the member has started"), now, input, &mut self.outputs);
        self.route_outputs(now, transport);
    }

    /// Routes the member's outputs to the disk queue, the host and the transport.
    fn route_outputs(&mut self, now: Now, transport: &mut impl Transport) {
        let member = self.member.as_ref().expect("the member has started");
        let mut context = Context { member, now, queues: &mut self.queues };
        let mut stop = None;
        for output in self.outputs.drain() {
            transport.on_output(&output, &mut context);
            let Queues { disk, actions, .. } = &mut *context.queues;
            match output {
                Output::Log(staged) => disk.log(staged),
                Output::Database(write) => disk.write(write),
                Output::DatabaseTask { id, task } => disk.database_task(id, task),
                Output::Snapshot(task) => {
                    if let SnapshotTask::Unpin(pin) = task {
                        transport.abort_snapshot(pin, &mut context);
                    }
                    context.queues.disk.snapshot(task);
                }
                Output::Work(work) => actions.push(NodeAction::Work(work)),
                Output::Resolve(host) => actions.push(NodeAction::Resolve(host)),
                Output::Ready => actions.push(NodeAction::Ready),
                Output::LogLine(line) => {
                    self.has_logged_fatal |= line.level == Level::Fatal;
                    actions.push(NodeAction::LogLine(line));
                }
                Output::Note(Note::Role { role, term, leader }) => {
                    // A member that stopped in this step has no ID any more, and is logged as 0.
                    let lines =
                        self.roles.record(member.id().unwrap_or_default(), role, term, leader);
                    actions.extend(lines.into_iter().map(NodeAction::LogLine));
                }
                // The other notes are for observers, which have seen them in `on_output`.
                Output::Note(_) => {}
                Output::Stop(stopped) => stop = Some(stopped),
                Output::Reply { .. }
                | Output::StreamItem { .. }
                | Output::Broadcast(_)
                | Output::StreamEnd { .. }
                | Output::Send { .. }
                | Output::Peers(_)
                | Output::DialAnswer { .. }
                | Output::PeerCall { .. }
                | Output::PeerAnswer { .. } => transport.send(output, &mut context),
            }
        }
        // The turn is charged for all work, including what is exempt from the budget of a step.
        self.spent += self.outputs.spent();
        transport.on_step(self.outputs.take_spent(), &mut context);
        if let Some(stop) = stop {
            transport.flush(&mut context);
            transport.shut_down();
            self.stopped(&stop);
        }
    }

    /// Whether a lane's worker is idle and has a job waiting.
    #[inline]
    fn has_job(&self, lane: Lane) -> bool {
        !self.is_busy[lane as usize] && self.queues.disk.is_due(lane)
    }

    /// Gives jobs to idle disk workers. During a shutdown, closes the log once both are idle.
    fn start_jobs(&mut self) {
        if self.exit().is_some() {
            return;
        }
        if self.has_job(Lane::Log) {
            self.is_busy[Lane::Log as usize] = true;
            self.queues.actions.extend(self.queues.disk.next_log().map(NodeAction::Log));
        }
        if self.has_job(Lane::Database) {
            self.is_busy[Lane::Database as usize] = true;
            self.queues.actions.extend(self.queues.disk.next_database().map(NodeAction::Database));
        }
        if let Phase::Flushing(stop) = &self.phase
            && self.is_disk_idle()
        {
            self.phase = Phase::Closing(stop.clone());
            // The log is gone from now on, so its worker never becomes idle again.
            self.is_busy[Lane::Log as usize] = true;
            self.queues.actions.push(NodeAction::CloseLog);
        }
    }

    /// Starts a graceful shutdown. As in etcd, the member keeps running until clients have their
    /// responses, for at most the request timeout (contract-cluster.md, section 9.2).
    pub fn shut_down(&mut self, now: Now, transport: &mut impl Transport) {
        if self.phase == Phase::Running {
            transport.shut_down();
            let until = now.monotonic.after(self.config.request_timeout());
            self.phase = Phase::Draining(until);
        }
    }

    /// The exit code and its reason, once the node has stopped.
    #[inline]
    pub fn exit(&self) -> Option<&Stop> {
        if let Phase::Exited(stop) = &self.phase { Some(stop) } else { None }
    }

    fn log(&mut self, line: LogLine) {
        self.queues.actions.push(NodeAction::LogLine(line));
    }

    /// Handles the member's stop. A clean stop flushes the pending writes first, and any other
    /// exits at once.
    fn stopped(&mut self, stop: &Stop) {
        if stop.exit_code == 0 {
            self.queues.disk.begin_shutdown();
            self.phase = Phase::Flushing(stop.clone());
            return;
        }
        if !self.has_logged_fatal {
            self.log(LogLine::fatal("server stopped").with("error", &stop.reason));
        }
        self.phase = Phase::Exited(stop.clone());
    }

    /// A disk failure terminates the process, as in etcd.
    fn fail(&mut self, failure: &Failure) {
        let compat = self.config.compat;
        self.log(failure.line(compat));
        self.phase =
            Phase::Exited(Stop { exit_code: failure.exit_code, reason: failure.text(compat) });
    }

    /// Reports the result of a `NodeAction::Log`.
    pub fn log_done(&mut self, done: Result<LogDone, Failure>) {
        let was_busy = std::mem::take(&mut self.is_busy[Lane::Log as usize]);
        assert!(was_busy, "the log had a job");
        match done {
            Ok(done) => self.queues.disk.log_done(done, &mut self.disk_events),
            Err(failure) => self.fail(&failure),
        }
    }

    /// Reports the result of a `NodeAction::Database`.
    pub fn database_done(&mut self, done: Result<DatabaseDone, Failure>) {
        let was_busy = std::mem::take(&mut self.is_busy[Lane::Database as usize]);
        assert!(was_busy, "the database had a job");
        match done {
            Ok(done) => self.queues.disk.database_done(done, &mut self.disk_events),
            Err(failure) => self.fail(&failure),
        }
    }

    /// Reports the result of a `NodeAction::CloseLog`. If the node has failed meanwhile, a
    /// successful close does not replace that exit.
    pub fn log_closed(&mut self, closed: Result<(), Failure>) {
        if let Phase::Closing(stop) = &self.phase {
            self.phase = Phase::Exited(stop.clone());
            self.log(LogLine::info("closed etcd server"));
        }
        if let Err(failure) = closed {
            self.fail(&failure);
        }
    }
}
