//! The hosted world. It advances the loop world and another simulator in turn, on one time line.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use bytes::Bytes;
use detsim::capability::Capabilities;
use detsim::fault::{EffectCounts, Fault, FaultTarget, LinkQuality};
use detsim::language::Script;
use detsim::loop_world::{self, LoopWorld};
use detsim::record::{Call, Evidence, History, MemberIndex, MemberName, OpId, Time};
use detsim::world::{
    Backups, Clients, Detail, Faults, Hosts, Launch, LoginScope, MemberStatus, RawResponse,
    Simulation, World, WorldError, WorldEvent, host_address,
};
use detsim_kernel::net::SocketId;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::cluster::Cluster;
use crate::pipes::Pipes;
use crate::relay::{self, Link, Report, Reporter};
use crate::simulator::Simulator;

/// The host of the scenario's own clients. No member can have this name.
const CLIENTS: &str = "clients";
const CLIENTS_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 255, 1);

/// The least time between two steps of the simulator.
const STEP_MIN: Duration = Duration::from_millis(1);

/// A cluster whose connections all cross the network of the simulator `S`.
pub struct HostedWorld<S: Simulator> {
    inner: LoopWorld,
    simulator: S,
    cluster: Cluster<S>,
    reports: UnboundedReceiver<Report>,
    pipes: Pipes,
    /// The socket in the loop world for each connection of the application.
    sockets: BTreeMap<Link, SocketId>,
    /// The queue that carries the responses of each such socket back to the application.
    answers: BTreeMap<SocketId, UnboundedSender<Bytes>>,
    /// When the simulator takes its next step.
    next_step: Time,
    /// The application has failed. Its later failures and its requests for faults are ignored.
    has_failed: bool,
}

impl<S: Simulator> HostedWorld<S> {
    /// A fresh world for a script's options and a seed, on a simulation that has not begun.
    ///
    /// The statement `reseed` affects only the members and the scenario. The other simulator and
    /// the application cannot be reseeded, so they follow the run's seed from the start.
    pub fn new(script: &Script, seed: u64, simulator: S) -> HostedWorld<S> {
        let (sender, reports) = unbounded_channel();
        let mut world = HostedWorld {
            inner: loop_world::carried(script, seed),
            simulator,
            cluster: Cluster::new(script, seed, Reporter(sender)),
            reports,
            pipes: Pipes::default(),
            sockets: BTreeMap::new(),
            answers: BTreeMap::new(),
            next_step: Time::ZERO,
            has_failed: false,
        };
        world.add_host(CLIENTS, CLIENTS_ADDRESS.into(), None);
        world
    }

    /// The simulation, to add the application's hosts to, and the cluster as they see it.
    pub fn application(&mut self) -> (&mut S::Sim, &Cluster<S>) {
        (self.simulator.sim(), &self.cluster)
    }

    /// Whether all the application's clients have returned.
    pub fn is_finished(&self) -> bool {
        self.simulator.is_finished()
    }

    fn add_host(&mut self, name: &str, address: IpAddr, member: Option<MemberIndex>) {
        let relay = relay::run::<S>(member, self.pipes.add_host(name), self.cluster.reporter());
        self.simulator.add_host(name, address, relay);
    }

    /// Passes the members' responses on to the application. `None` in place of bytes means that the
    /// member has closed the socket. Dropping its queue then closes the application's connection.
    fn forward_answers(&mut self) {
        for (socket, bytes) in self.inner.take_answers() {
            match (self.answers.get(&socket), bytes) {
                // If the send fails, the relay task has already reported the connection as ended.
                (Some(answers), Some(bytes)) => drop(answers.send(bytes)),
                // The member has closed the socket, or the application has hung up already.
                _ => {
                    self.answers.remove(&socket);
                    self.sockets.retain(|_, open| *open != socket);
                }
            }
        }
    }

    /// Lets the simulator take a step. Returns the application's failure, if this is its first.
    fn step(&mut self) -> Option<String> {
        self.pipes.send(&mut self.inner);
        self.forward_answers();
        let stepped = self.simulator.step();
        self.cluster.apply_changes(self.simulator.sim());
        // The loop world catches up with the simulator before the next step. It gains at least
        // `STEP_MIN`, so that time passes even if the simulator's clock has not moved.
        self.next_step =
            Time::ZERO.after(self.simulator.elapsed()).max(self.next_step.after(STEP_MIN));
        if self.has_failed {
            return None;
        }
        self.has_failed = stepped.is_err();
        stepped.err()
    }

    /// Handles a report. Returns an event if the runner must see one before the next report.
    fn handle(&mut self, report: Report) -> Option<WorldEvent> {
        let inner = &mut self.inner;
        match report {
            Report::Read(Link::Pipe(pipe), bytes) => self.pipes.read(inner, pipe, bytes),
            Report::Closed(Link::Pipe(pipe)) => self.pipes.closed(inner, pipe),
            Report::Broken(Link::Pipe(pipe)) => self.pipes.broken(inner, pipe),
            Report::Accepted(member, link, answers) => {
                let socket = inner.dial(member);
                self.sockets.insert(link, socket);
                self.answers.insert(socket, answers);
            }
            // A link has no socket once its member has closed it. Its reports are then dropped.
            Report::Read(link, bytes) => inner.write(*self.sockets.get(&link)?, bytes),
            Report::Closed(link) | Report::Broken(link) => {
                let socket = self.sockets.remove(&link)?;
                self.answers.remove(&socket);
                inner.hang_up(socket);
            }
            Report::Asked(_) if self.has_failed => {}
            Report::Asked(action) => return Some(WorldEvent::Asked(action)),
        }
        None
    }
}

impl<S: Simulator> World for HostedWorld<S> {
    fn name(&self) -> &'static str {
        S::NAME
    }

    fn capabilities(&self) -> &Capabilities {
        self.inner.capabilities()
    }

    fn now(&self) -> Time {
        self.inner.now()
    }

    fn advance(&mut self, until: Time) -> WorldEvent {
        loop {
            while let Ok(report) = self.reports.try_recv() {
                if let Some(event) = self.handle(report) {
                    return event;
                }
            }
            // The simulator steps only when the loop world has reached `next_step` without an
            // event. A step that is due exactly at `until` is left to a later call.
            let event = self.inner.advance(until.min(self.next_step));
            if event != WorldEvent::Reached || until <= self.next_step {
                return event;
            }
            if let Some(failure) = self.step() {
                return WorldEvent::AppFailed(failure);
            }
        }
    }

    fn conclude(&mut self, history: &mut History) {
        self.inner.conclude(history);
    }

    fn simulation(&self) -> Option<&dyn Simulation> {
        self.inner.simulation()
    }

    fn simulation_mut(&mut self) -> Option<&mut dyn Simulation> {
        self.inner.simulation_mut()
    }
}

impl<S: Simulator> Hosts for HostedWorld<S> {
    fn members(&self) -> &[MemberName] {
        self.inner.members()
    }

    fn add_member(&mut self, name: &MemberName) -> Result<MemberIndex, WorldError> {
        let member = self.inner.add_member(name)?;
        self.add_host(&name.0, host_address(member), Some(member));
        self.cluster.declare(&name.0);
        Ok(member)
    }

    fn backups(&mut self) -> Option<&mut dyn Backups> {
        self.inner.backups()
    }

    fn start(&mut self, member: MemberIndex, launch: &Launch) -> Result<(), WorldError> {
        self.inner.start(member, launch)?;
        self.cluster.note_start(member);
        Ok(())
    }

    fn status(&mut self, member: MemberIndex) -> MemberStatus {
        self.inner.status(member)
    }

    fn log_contains(&mut self, member: MemberIndex, text: &str) -> bool {
        self.inner.log_contains(member, text)
    }

    fn free_members(&mut self) {
        self.inner.free_members();
    }

    fn evidence(&mut self) -> Evidence {
        self.inner.evidence()
    }
}

impl<S: Simulator> Faults for HostedWorld<S> {
    fn inject(&mut self, fault: Fault) -> Result<(), WorldError> {
        self.inner.inject(fault)
    }

    fn link_quality(&self) -> LinkQuality {
        self.inner.link_quality()
    }

    fn effect_counts(&self, target: FaultTarget) -> EffectCounts {
        self.inner.effect_counts(target)
    }
}

impl<S: Simulator> Clients for HostedWorld<S> {
    fn invoke(&mut self, op: OpId, member: MemberIndex, call: &Call, timeout: Duration) {
        self.inner.invoke(op, member, call, timeout);
    }

    fn close(&mut self, op: OpId) {
        self.inner.close(op);
    }

    fn log_in(&mut self, token: &str, scope: LoginScope) {
        self.inner.log_in(token, scope);
    }

    fn keep_response(&mut self, op: OpId, call: &Call, detail: Detail) {
        self.inner.keep_response(op, call, detail);
    }

    fn response(&self, op: OpId) -> RawResponse {
        self.inner.response(op)
    }
}
