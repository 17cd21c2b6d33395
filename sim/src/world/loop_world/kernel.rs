//! The event loop: takes the next event, steps a member, and turns its outputs into events.

use std::hash::Hasher;

use detcd::driver::peers::Dialed;
use detcd::id::MemberId;
use detcd::member::RaftView;
use detcd::member::bootstrap::Resolver;
use detcd::member::io::{Input, Note, Output, STEP_BUDGET};
use detcd::time::Monotonic;
use detcd_wire::node::PeerConnections;
use detsim_reports::record::{Internals, OpId};

use super::LoopWorld;
use super::host::{Host, Inbound, Process, Stage};
use super::machine::Machine;
use super::observer::Seen;
use super::packet::{Event, Packet, ProcessRef};
use super::panic;
use super::trace::TraceHasher;
use crate::fault::End;
use crate::seed::Draw;
use crate::world::effect_counts::FaultEffect;
use crate::world::{MemberStatus, WorldEvent};

/// The number of applied entries between full samples of a member's state. A larger state waits for
/// as many entries as it has keys, or samples would take quadratic time and memory.
const SAMPLED: u64 = 1_024;

/// This many events at one instant indicate a livelock: a member keeps asking to be woken.
const EVENTS_AT_ONCE_MAX: u32 = 1_000_000;

/// How long a name server takes to answer.
const LOOKUP_NS: u64 = 1_000_000;

impl LoopWorld {
    /// Advances time to the next `WorldEvent`, but not past `until`.
    pub(super) fn run_until(&mut self, until: u64) -> WorldEvent {
        loop {
            if let Some(event) = self.happened.pop_front() {
                return event;
            }
            match self.queue.pop_until(until) {
                Some((at, event)) => {
                    assert!(at >= self.now, "time does not go back");
                    self.at_once = if at == self.now { self.at_once + 1 } else { 0 };
                    let stands = self.at_once >= EVENTS_AT_ONCE_MAX;
                    assert!(!stands, "time stands still at {at} with {event:?}");
                    self.now = at;
                    self.dispatch(event);
                }
                None => {
                    self.now = self.now.max(until);
                    return WorldEvent::Reached;
                }
            }
        }
    }

    /// Handles an event, or queues it at its host if the host cannot process it now.
    fn dispatch(&mut self, event: Event) {
        let Some(place) = taker(&event) else { return self.happen(event) };
        let host = &mut self.hosts[place];
        if host.lacks_member() {
            match event {
                // The event is rescheduled when the process resumes.
                Event::DiskDone(_) if host.is_paused => {}
                Event::DiskDone(_) => self.happen(event),
                event => host.waiting.push_back(event),
            }
        } else if host.is_paused {
            host.effect_counts.add(FaultEffect::EventHeld);
            host.waiting.push_back(event);
        } else if host.busy_until > self.now || !host.waiting.is_empty() {
            host.waiting.push_back(event);
            self.schedule_processor(place);
        } else {
            self.happen(event);
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Arrives { from, to: End::Member(place), packet } => {
                self.arrived_at_member(place, from, packet);
            }
            Event::Arrives { to: End::Clients, packet, .. } => self.arrived_at_clients(packet),
            Event::Deadline { place, generation } => self.deadline(place, generation),
            Event::DiskDone(at) => self.disk_done(at),
            Event::Trapped(at) => {
                if self.runs(at) {
                    self.trapped(at);
                }
            }
            Event::ToolExit { place, incarnation, result } => {
                self.restore_ended(place, incarnation, result);
            }
            Event::Deliver(at, input) => {
                if self.runs(at) {
                    self.step(at.place, *input);
                }
            }
            Event::Connect { from, url, started, purpose } => {
                self.connect(from, url, started, purpose);
            }
            Event::ConnectAttempt { at, caller, address, started } => {
                if self.runs(at) {
                    self.try_connect(at, caller, address, started);
                }
            }
            Event::GiveUp { from, what } => {
                if self.runs(from) {
                    self.give_up(from, what);
                }
            }
            Event::StreamBroke { at, conn } => self.stream_broke(at, conn),
            Event::Silence { conn, silence } => self.read_timed_out(conn, silence),
            Event::Free { place } => self.free(place),
            Event::ClientTimeouts => self.client_timeouts(),
            Event::Drain(op) => self.drain(op),
            Event::Progress(op) => self.ask_progress(op),
        }
    }

    /// Schedules a host's queued events for when its processor is free.
    pub(super) fn schedule_processor(&mut self, place: usize) {
        let host = &mut self.hosts[place];
        if !host.will_be_free {
            host.will_be_free = true;
            self.queue.push(host.busy_until.max(self.now), Event::Free { place });
        }
    }

    /// Handles a host's queued events while its processor is free.
    fn free(&mut self, place: usize) {
        self.hosts[place].will_be_free = false;
        loop {
            let host = &mut self.hosts[place];
            if host.is_paused || host.lacks_member() {
                return;
            }
            if host.busy_until > self.now {
                break;
            }
            let Some(event) = host.waiting.pop_front() else { return };
            self.happen(event);
        }
        if !self.hosts[place].waiting.is_empty() {
            self.schedule_processor(place);
        }
    }

    /// Gives a member an input.
    pub(super) fn step(&mut self, place: usize, input: Input) {
        let host = &mut self.hosts[place];
        let Some(process) = host.process.as_mut() else { return };
        let Stage::Running(machine) = &mut process.stage else { return };
        self.trace.input(self.now, place, &input);
        self.steps += 1;
        let is_background = input.is_background();
        let now = host.clocks.at(self.now);
        process.meter.input(&input, process.recorded);
        let outputs = &mut self.outputs;
        // Batch queued inputs, as a real process does with all it reads in one loop iteration.
        let step = if host.waiting.is_empty() { Machine::step } else { Machine::gather };
        if let Err(panic) = panic::guard(|| step(&mut **machine, now, input, outputs)) {
            return self.panicked(place, panic);
        }
        host.busy_until = self.now + self.options.step_ns.max(host.step_ns);
        if host.step_ns > 0 {
            host.effect_counts.add(FaultEffect::StepSlowed);
        }
        let spent = self.outputs.take_spent();
        if is_background && spent > STEP_BUDGET {
            let reason = format!("a step spent {spent} units of its budget of {STEP_BUDGET}");
            return self.panicked(place, reason);
        }
        self.after_step(place);
    }

    /// Turns a member's outputs into events, records its state, and arms its deadline.
    pub(super) fn after_step(&mut self, place: usize) {
        let incarnation = self.hosts[place].incarnation;
        let mut outputs = std::mem::take(&mut self.outputs);
        self.learn_identity(place);
        for output in outputs.drain() {
            // Outputs after a stop are ignored.
            if !self.hosts[place].has_member() {
                break;
            }
            self.trace.output(self.now, place, &output);
            self.process(place).meter.output(&output);
            self.perform(place, output);
        }
        self.outputs = outputs;
        let at = ProcessRef { place, incarnation };
        if self.runs(at) {
            self.write_disk(place);
            self.observe(place);
            self.arm(place);
        }
    }

    fn perform(&mut self, place: usize, output: Output) {
        match output {
            Output::Reply { id, result } => self.replied(place, id, result),
            Output::StreamItem { id, item, bytes } => self.streamed(place, id, item, bytes),
            Output::Broadcast(_) => unreachable!("these outputs expand broadcasts"),
            Output::StreamEnd { id, result } => self.stream_ended(place, id, result),
            Output::Send { to, message } => {
                if self.options.observe
                    && let Some(seen) = self.seen(place)
                {
                    self.observer.sent(seen, to, &message);
                }
                self.send_past_trap(place, to, message);
            }
            Output::Log(staged) => {
                if self.options.observe {
                    self.observer.ledger.staged(place, &staged);
                }
                self.hosts[place].device.queue().log(staged);
            }
            Output::Database(write) => self.hosts[place].device.queue().write(write),
            Output::DatabaseTask { id, task } => self.hosts[place].device.queue().work(id, task),
            Output::Snapshot(task) => self.snapshot(place, task),
            Output::Peers(_)
            | Output::DialAnswer { .. }
            | Output::PeerCall { .. }
            | Output::PeerAnswer { .. }
                if self.peer_links_carry_bytes() =>
            {
                self.send_to_peers(place, output);
            }
            Output::Peers(change) => {
                let at = self.hosts[place].process_ref(place).expect("it was stepped");
                self.peers(at, |peers, out| peers.change(change, out));
            }
            Output::DialAnswer { id, result } => self.dial_decided(place, id, result),
            Output::PeerCall { id, url, call, timeout } => {
                self.call(place, id, &url, call, timeout);
            }
            Output::PeerAnswer { id, result } => self.call_served(place, id, result),
            Output::Work(work) => {
                let (low, high) = self.options.work;
                let takes = self.work.duration(low, high).as_nanos() as u64;
                let at = self.hosts[place].process_ref(place).expect("it was stepped");
                let done = Box::new(Input::WorkDone(Box::new(work.run())));
                self.queue.push(self.now + takes, Event::Deliver(at, done));
            }
            Output::Resolve(host) => {
                let at = self.hosts[place].process_ref(place).expect("it was stepped");
                let answer = Input::Resolved(Box::new(self.network.names.resolve(&host)));
                self.queue.push(self.now + LOOKUP_NS, Event::Deliver(at, Box::new(answer)));
            }
            Output::LogLine(line) => self.hosts[place].log(self.now, line),
            Output::Ready => self.became_ready(place),
            Output::Stop(stop) => self.stopped(place, stop),
            Output::Note(note) => self.noted(place, &note),
        }
    }

    /// Schedules an input for a member at the current time, after the current event.
    pub(super) fn deliver_input(&mut self, at: ProcessRef, input: Input) {
        self.queue.push(self.now, Event::Deliver(at, Box::new(input)));
    }

    /// Handles a deadline event, unless it is stale.
    fn deadline(&mut self, place: usize, generation: u64) {
        let host = &mut self.hosts[place];
        let Some(process) = host.process.as_mut() else { return };
        if process.armed.is_none_or(|(_, armed)| armed != generation) {
            return;
        }
        process.armed = None;
        if process.peer_side.is_some() {
            let incarnation = host.incarnation;
            self.with_peers(ProcessRef { place, incarnation }, PeerConnections::tick);
        }
        let host = &mut self.hosts[place];
        let Some(process) = host.process.as_mut() else { return };
        let due = process.machine().and_then(|machine| machine.next_deadline());
        if due.is_some_and(|due| due <= host.clocks.at(self.now).monotonic) {
            self.step(place, Input::Deadline);
        } else {
            self.arm(place);
        }
    }

    /// Schedules a member's next deadline, unless an earlier one is already armed.
    pub(super) fn arm(&mut self, place: usize) {
        let host = &mut self.hosts[place];
        let Some(process) = host.process.as_mut() else { return };
        let Stage::Running(machine) = &process.stage else { return };
        let peers = process.peer_side.as_ref().map(|side| side.connections.next_deadline_ns());
        let peers = peers.filter(|at| *at < u64::MAX).map(Monotonic::from_nanos);
        let Some(due) = machine.next_deadline().into_iter().chain(peers).min() else { return };
        let at = host.clocks.when(due, self.now);
        if process.armed.is_some_and(|(armed, _)| armed <= at) {
            return;
        }
        let generation = process.peers.number() | (u64::from(host.incarnation) << 40);
        process.armed = Some((at, generation));
        // A deadline on a frozen clock never fires.
        if at == u64::MAX {
            return;
        }
        self.queue.push(at, Event::Deadline { place, generation });
    }

    /// The departure time of a packet sent now: a member's leaves when its current step ends.
    pub(super) fn departure_time(&self, end: End) -> u64 {
        match end {
            End::Clients => self.now,
            End::Member(place) => self.hosts[place].busy_until.max(self.now),
        }
    }

    /// Whether this incarnation of the process is still running.
    pub(super) fn runs(&self, at: ProcessRef) -> bool {
        let host = &self.hosts[at.place];
        host.process.is_some() && host.incarnation == at.incarnation
    }

    /// The process at `place`, which must be running.
    pub(super) fn process(&mut self, place: usize) -> &mut Process {
        self.hosts[place].process.as_mut().expect("a process runs there")
    }

    /// Fails the inbound peer requests of a dying process.
    pub(super) fn inbound_orphaned(&mut self, place: usize) {
        let here = End::Member(place);
        for inbound in std::mem::take(&mut self.process(place).inbound).into_values() {
            let (to, packet) = match inbound {
                Inbound::Dial { dialer, attempt, .. } => {
                    let packet = Packet::DialAnswer { dialer, attempt, result: Dialed::Failed };
                    (dialer.place, packet)
                }
                Inbound::Post { sender, number, .. } | Inbound::Snapshot { sender, number } => {
                    let packet = Packet::PostAnswer { sender, number, result: Err(None) };
                    (sender.place, packet)
                }
                Inbound::Call { caller, id, .. } => (caller.place, self.call_refused(caller, id)),
            };
            self.transmit(here, End::Member(to), 0, 0, packet);
        }
    }

    fn learn_identity(&mut self, place: usize) {
        let Some(process) = self.hosts[place].process.as_mut() else { return };
        if process.identity.is_some() {
            return;
        }
        let Some(identity) = process.machine().and_then(|machine| machine.identity()) else {
            return;
        };
        process.identity = Some(identity);
        self.hosts[place].identity = Some(identity);
        self.observer.identified(place, identity.0);
    }

    fn seen(&self, place: usize) -> Option<Seen> {
        let host = &self.hosts[place];
        let identity = host.process.as_ref()?.identity?;
        let era = self.observer.era(place);
        let incarnation = host.incarnation - 1;
        Some(Seen { at: self.now, member: place, incarnation, era, identity })
    }

    fn noted(&mut self, place: usize, note: &Note) {
        if matches!(note, Note::Role { .. }) {
            let process = self.process(place);
            let (id, _) = process.identity.unwrap_or_default();
            for line in process.roles.lines(id, note) {
                self.hosts[place].log(self.now, line);
            }
        }
        if !self.options.observe {
            return;
        }
        let Some(seen) = self.seen(place) else { return };
        if let Note::Proposed { request, entry_id } = note {
            self.process(place).meter.proposed(*request);
            let op = self.sockets.op(*request).unwrap_or(OpId(request.0 as u32));
            return self.observer.proposed(seen, *entry_id, op);
        }
        let process = self.hosts[place].process.as_ref().expect("it is seen");
        if let Stage::Running(machine) = &process.stage {
            self.observer.note(seen, note, &**machine);
        }
    }

    fn observe(&mut self, place: usize) {
        if !self.options.observe {
            return;
        }
        let Some(seen) = self.seen(place) else { return };
        let host = &mut self.hosts[place];
        let process = host.process.as_mut().expect("it is seen");
        let Stage::Running(machine) = &process.stage else { return };
        if process.meter.is_due(self.now) {
            let now = host.clocks.at(self.now).monotonic;
            let disk = (host.device.files(), host.device.syncs());
            self.observer.measure(seen, process, disk, now);
        }
        let Some(view) = machine.raft() else { return };
        let before = process.recorded.replace(view);
        self.observer.ledger.record_step(seen, before, view);
        if before.map(|before| RaftView { applied: view.applied, ..before }) != Some(view) {
            self.observer.raft(seen, before, view);
        }
        let is_due = before.is_some_and(|before| before.applied / SAMPLED < view.applied / SAMPLED);
        if is_due && view.applied >= process.next_sample {
            let keys = self.observer.sample(seen, &**machine);
            process.next_sample = (view.applied / SAMPLED + keys / SAMPLED + 1) * SAMPLED;
        }
        if self.observer.has_new_divergence() {
            self.sample_all();
        }
    }

    /// Records the states of all running members.
    fn sample_all(&mut self) {
        for place in 0..self.hosts.len() {
            let Some(seen) = self.seen(place) else { continue };
            let stage = self.hosts[place].process.as_ref().map(|process| &process.stage);
            if let Some(Stage::Running(machine)) = stage {
                self.observer.sample(seen, &**machine);
            }
        }
    }

    /// Takes the recorded internals, including the current states of running members.
    pub(super) fn collect_internals(&mut self) -> Internals {
        self.sample_all();
        let mut internals = self.observer.take_recorded(self.now);
        internals.identities.resize(self.hosts.len(), 0);
        internals
    }

    /// The trace hash, combined with those of the disks.
    pub(super) fn hash(&self) -> u64 {
        let mut hasher = TraceHasher::default();
        hasher.write_u64(self.now);
        hasher.write_u64(self.trace.hash());
        for host in &self.hosts {
            hasher.write_u64(host.device.trace_hash());
        }
        hasher.finish()
    }

    /// A member's status.
    pub(super) fn status_of(&mut self, place: usize) -> MemberStatus {
        let mut status = MemberStatus::default();
        let host = &self.hosts[place];
        status.exit = host.exit.clone();
        status.identity = host.identity.map(|(member, _)| member.0);
        let Some(process) = &host.process else { return status };
        status.running = true;
        status.ready = process.is_ready && !process.is_stopping;
        let Stage::Running(machine) = &process.stage else { return status };
        status.revision = machine.revision();
        if let Some(view) = machine.raft() {
            status.term = view.term;
            status.applied = view.applied;
            status.leader = self.place_of(process, view.leader);
        }
        status
    }

    /// The index of the host where member `id` of the process's cluster runs, or last ran.
    pub(super) fn place_of(&self, process: &Process, id: MemberId) -> Option<usize> {
        let wanted = Some((id, process.identity?.1));
        let runs = |host: &Host| host.process.as_ref().is_some_and(|it| it.identity == wanted);
        let running = self.hosts.iter().position(runs);
        running.or_else(|| self.hosts.iter().position(|host| host.identity == wanted))
    }
}

/// The host whose processor handles an event.
fn taker(event: &Event) -> Option<usize> {
    match event {
        Event::Arrives { to: End::Member(place), .. } | Event::Deadline { place, .. } => {
            Some(*place)
        }
        Event::DiskDone(at)
        | Event::Deliver(at, _)
        | Event::ConnectAttempt { at, .. }
        | Event::StreamBroke { at, .. } => Some(at.place),
        Event::Connect { from, .. } | Event::GiveUp { from, .. } => Some(from.place),
        Event::Arrives { to: End::Clients, .. }
        | Event::Silence { .. }
        | Event::Free { .. }
        | Event::Trapped(_)
        | Event::ToolExit { .. }
        | Event::ClientTimeouts
        | Event::Drain(_)
        | Event::Progress(_) => None,
    }
}
