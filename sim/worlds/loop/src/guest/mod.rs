//! Runs detcd's production node on the kernel. This module does the job of `server/shell`, with
//! simulated sockets, disks and timers.

pub mod panic;
mod sockets;
mod tap;
mod typed;
mod workers;

use std::time::Duration;

use detcd::config::Config;
use detcd::driver::disk::Lane;
use detcd::driver::node::NodeAction;
use detcd::member::Member;
use detcd::member::bootstrap::Resolver;
use detcd::member::io::Input;
use detcd::report::{Level, LogLine};
use detcd::time::{Monotonic, Now, Wall};
use detcd_wire::node::{Node, UNREADABLE};
use detsim_hosts::{Event, Frame, Kernel, Task, host_of};
use detsim_kernel::HostId;
use detsim_kernel::effects::FaultEffect;
use detsim_kernel::seed::Draw;
use detsim_record::{MemberIndex, Ready};
use detsim_world::Exit;

use self::sockets::Sockets;
pub use self::sockets::{CLIENT_LISTENER, PEER_LISTENER};
use self::tap::Tap;
use self::typed::TypedClients;
use self::workers::{Job, Workers};
use super::Shared;
use super::observer::Probe;

/// The exit code after SIGTERM.
pub const TERMINATED: i32 = 143;

/// How long a name server takes to answer.
const LOOKUP_TIME: Duration = Duration::from_millis(1);

/// The shortest and the longest duration of background work, such as a large range.
const WORK_TIME_MIN: Duration = Duration::from_micros(10);
const WORK_TIME_MAX: Duration = Duration::from_micros(200);

/// How often the node is stepped before the kernel has its turn again, as in `server/shell`.
const STEPS_PER_TURN_MAX: usize = 8;

/// The reason for ending a member's process.
#[derive(Debug)]
pub enum End {
    Exit(Exit),
    /// The member has panicked, or violated a rule that the world enforces, such as the limit on
    /// work per step.
    Panic(String),
    /// The member has reached a crash point at a raft message.
    Crash,
}

/// A `detcd` process.
pub struct Detcd {
    /// The member's index.
    index: MemberIndex,
    node: Node,
    sockets: Sockets,
    typed: TypedClients,
    workers: Workers,
    /// The results of background work that has read from a hung disk, each with the delay after
    /// which it is delivered once the disk recovers.
    hung_work: Vec<(Duration, Task)>,
    pub probe: Probe,
    /// The member has been ready to serve clients.
    pub is_ready: bool,
    /// The process has been sent SIGTERM.
    pub is_stopping: bool,
    /// An empty buffer that replaces the node's queue of actions, so that no step allocates one.
    spare_actions: Vec<NodeAction>,
}

/// Reads a host's clocks, and converts the reading to the member's type.
pub fn now(kernel: &Kernel, host: HostId) -> Now {
    let reading = kernel.clocks(host);
    let monotonic = Monotonic::from_nanos(reading.monotonic.0);
    Now { monotonic, wall: Wall::from_unix_nanos(reading.wall.0) }
}

/// Converts a member's deadline to the kernel's type; `None` for no deadline.
fn deadline(at: Monotonic) -> Option<detsim_kernel::Monotonic> {
    (at != Monotonic::NEVER).then(|| detsim_kernel::Monotonic(at.as_nanos()))
}

impl Detcd {
    /// A process that has read its flags. It opens its data directory with its first event.
    pub fn new(index: MemberIndex, config: Config) -> Detcd {
        Detcd {
            index,
            sockets: Sockets::default(),
            typed: TypedClients::new(config.compat),
            workers: Workers::new(index),
            probe: Probe::new(index, config.clone()),
            node: Node::new(config),
            is_ready: false,
            is_stopping: false,
            spare_actions: Vec::new(),
            hung_work: Vec::new(),
        }
    }

    /// The member, once its data directory is read.
    pub fn member(&self) -> Option<&Member> {
        self.node.member()
    }

    /// Gives the member new entropy, from the run's current branch.
    pub fn reseed(&mut self, world: &Shared) {
        self.node.core.reseed(world.entropy(self.index));
    }

    /// Handles an event, and those that are ready with it, as one iteration of the event loop in
    /// `server/shell` does. An error means that the process has ended, and the caller must remove
    /// it from its host.
    pub(crate) fn turn(&mut self, world: &mut Shared, first: Event) -> Result<(), End> {
        let host = host_of(self.index);
        let now = now(&world.testbed.kernel, host);
        self.handle(world, first, now);
        while let Some(event) = world.testbed.kernel.next_in_batch(host) {
            self.handle(world, event, now);
        }
        for _ in 0..STEPS_PER_TURN_MAX {
            self.step(world, now)?;
            if !self.has_work() {
                world.testbed.kernel.set_deadline(host, deadline(self.node.next_deadline()));
                return Ok(());
            }
        }
        // Work is left, so ask to be woken at once, after the other events of this instant.
        world.testbed.kernel.set_deadline(host, deadline(now.monotonic));
        Ok(())
    }

    /// Whether another step would make progress without a new event.
    fn has_work(&self) -> bool {
        let clients = self.node.clients() + self.typed.connection_count();
        self.node.has_touched() || self.node.core.has_work(clients)
    }

    /// Passes an event to the part of the process that it concerns, without stepping the node.
    fn handle(&mut self, world: &mut Shared, event: Event, now: Now) {
        match event {
            Event::Message(socket, Frame::Raft(message)) => {
                let number = *world.testbed.kernel.token(socket);
                // The message is lost unless the node still reads a raft stream on this connection.
                if let Some(from) = self.node.wire.peers.bypassed_from(number, now) {
                    self.node.core.queues.peer_inputs.push(Input::Raft { from, message });
                }
            }
            Event::Message(socket, Frame::Client(frame)) => {
                self.typed.receive(world, socket, frame, &mut self.node.core);
            }
            Event::Closed(socket, _) if self.typed.has(socket) => {
                self.typed.closed(&mut world.testbed.kernel, socket, &mut self.node.core);
            }
            Event::Accepted(_) | Event::Writable(_) | Event::Bytes(..) | Event::Closed(..) => {
                self.sockets.handle(world, event, &mut self.node, &mut self.typed, now);
            }
            // A deadline only wakes the process. The step that follows handles what is due.
            Event::Deadline => {}
            Event::Task(Task::Boot) => self.workers.run(world, Job::Open, &mut self.node),
            Event::Task(Task::Deliver(input)) => self.node.core.submit(*input),
            Event::Task(Task::Terminate) => {
                world.testbed.kernel.stop_listening(host_of(self.index), CLIENT_LISTENER);
                self.node.shut_down(now);
                self.typed.shut_down(&mut world.testbed.kernel);
            }
            Event::DiskDone(lane) => self.workers.finish(world, lane, &mut self.node, now),
            Event::DiskRecovered => {
                self.workers.resume(world, &mut self.node);
                for (delay, task) in self.hung_work.drain(..) {
                    world.testbed.kernel.schedule(host_of(self.index), delay, task);
                }
            }
            Event::Message(_, Frame::Server(_))
            | Event::Crashed
            | Event::Task(Task::Step | Task::Crash | Task::Probe | Task::Datagram(_)) => {
                unreachable!("{event:?} is not for a member")
            }
        }
    }

    /// Steps the node, performs its actions, and writes to its sockets.
    fn step(&mut self, world: &mut Shared, now: Now) -> Result<(), End> {
        let mut tap = Tap {
            world,
            wire: &mut self.node.wire,
            sockets: &self.sockets,
            typed: &mut self.typed,
            probe: &mut self.probe,
            workers: &mut self.workers,
            end: None,
        };
        self.node.core.step(now, &mut tap);
        if let Some(end) = tap.end {
            // A real process would already have handed its earlier messages to the operating
            // system, so they still go out.
            self.sockets.flush(&mut world.testbed.kernel, &mut self.node, now);
            return Err(end);
        }
        // Performing an action can queue another: a job that fails at once adds a log line.
        while !self.node.core.queues.actions.is_empty() {
            let spare = std::mem::take(&mut self.spare_actions);
            let mut actions = std::mem::replace(&mut self.node.core.queues.actions, spare);
            for action in actions.drain(..) {
                self.perform(world, action, now)?;
            }
            self.spare_actions = actions;
        }
        self.sockets.flush(&mut world.testbed.kernel, &mut self.node, now);
        let Some(stop) = self.node.core.exit() else { return Ok(()) };
        // After a clean shutdown, etcd ends itself with the signal that it has received.
        let is_terminated = self.is_stopping && stop.exit_code == 0;
        let code = if is_terminated { TERMINATED } else { stop.exit_code.into() };
        Err(End::Exit(Exit { code, reason: stop.reason.clone() }))
    }

    /// Performs an action that the node has asked for.
    fn perform(&mut self, world: &mut Shared, action: NodeAction, now: Now) -> Result<(), End> {
        let host = host_of(self.index);
        match action {
            NodeAction::Connect { connection, host: name, port, .. } => {
                self.sockets.connect(&mut world.testbed.kernel, host, connection, &name, &port);
            }
            NodeAction::Close(connection) => {
                self.sockets.close(&mut world.testbed.kernel, connection)
            }
            NodeAction::Log(job) => self.workers.run(world, Job::Log(job), &mut self.node),
            NodeAction::Database(job) => {
                self.workers.run(world, Job::Database(job), &mut self.node)
            }
            NodeAction::CloseLog => self.workers.run(world, Job::CloseLog, &mut self.node),
            NodeAction::Work(work) => {
                // The work runs at once. Only its result waits for the simulated time to pass.
                let work_time = world.work.duration(WORK_TIME_MIN, WORK_TIME_MAX);
                let disk = world.testbed.kernel.disk(host);
                let (done, disk_time) = disk.meter(|| Input::WorkDone(Box::new(work.run())));
                let task = Task::Deliver(Box::new(done));
                let delay = work_time + disk_time;
                if !disk_time.is_zero() && disk.is_hung() {
                    self.hung_work.push((delay, task));
                } else {
                    world.testbed.kernel.schedule(host, delay, task);
                }
            }
            NodeAction::Resolve(name) => {
                let answer = Input::Resolved(Box::new(world.testbed.kernel.names().resolve(&name)));
                world.testbed.kernel.schedule(host, LOOKUP_TIME, Task::Deliver(Box::new(answer)));
            }
            // Only members write to peer connections, so unreadable data is a bug. The node
            // reports it only in this log line.
            NodeAction::LogLine(line)
                if line.level == Level::Warn && line.message == UNREADABLE =>
            {
                return Err(End::Panic(format!("{line:?}")));
            }
            NodeAction::LogLine(line) => world.log(self.index, line),
            NodeAction::Ready => {
                self.is_ready = true;
                world.observer.internals.ready.push(Ready { at: world.now(), member: self.index });
                self.sockets.serve_backlog(world, &mut self.node, &mut self.typed, now);
            }
            // This world has no OpenTelemetry collector to receive the spans.
            NodeAction::Trace(_) => {}
        }
        Ok(())
    }

    /// Sends the process SIGTERM, for which it has a handler once it is ready.
    pub fn terminate(&mut self, world: &mut Shared) {
        self.is_stopping = true;
        let line = LogLine::info("received signal; shutting down");
        world.log(self.index, line.with("signal", "terminated"));
        world.testbed.kernel.schedule(host_of(self.index), Duration::ZERO, Task::Terminate);
    }

    /// Adds the jobs that a hung disk has kept from starting to the effects of that fault.
    pub fn count_hung_jobs(&self, kernel: &mut Kernel) {
        let waiting =
            [Lane::Log, Lane::Database].into_iter().filter(|lane| self.workers.waits(*lane));
        let jobs = waiting.count() + self.node.core.queues.disk.awaited();
        kernel.count_on_host(host_of(self.index), FaultEffect::OperationHung, jobs);
    }
}
