//! The process lifecycle: start, read the disk, run, and exit or be killed.

use detcd::config::{Config, flags};
use detcd::driver::open::OpenError;
use detcd::id::MemberId;
use detcd::member::io::{Input, Output};
use detcd::message::RaftMessage;
use detcd::report::{Level, LogLine, Stop};
use detcd::storage::backend::Failure;
use detcd::storage::schema::DatabaseImage;

use detcd_wire::client;

use super::LoopWorld;
use super::host::{Process, Stage};
use super::machine::BootState;
use super::network::class_of;
use super::packet::{Event, Packet, ProcessRef};
use super::panic;
use super::tcp::PeerSide;
use crate::fault::{CrashTrigger, MessageClass, Side, Trap};
use crate::language::flags::{SERVER, host_name};
use crate::world::{Exit, Launch, WorldError, WorldEvent, host_address};

/// The exit code of a process that was killed.
const KILLED: i32 = 137;

/// The exit code after SIGTERM.
const TERMINATED: i32 = 143;

/// The exit code of a Rust panic.
const PANICKED: i32 = 101;

/// The message that storage logs after truncating a torn log tail.
const REPAIRED: &str = "repaired WAL";

/// How a process terminates.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Ending {
    /// It exits.
    Exits(Exit),
    /// It receives SIGKILL.
    Killed,
    /// Its host loses power.
    PowerLost,
}

impl LoopWorld {
    /// Starts a process.
    pub(super) fn start_process(
        &mut self,
        place: usize,
        launch: &Launch,
    ) -> Result<(), WorldError> {
        let host = &mut self.hosts[place];
        if host.process.is_some() {
            return Err(WorldError::Harness(format!("{} is already running", host.name.0)));
        }
        if launch.flags.iter().any(|(name, _)| name == SERVER) {
            let what = "run a program other than detcd".to_owned();
            return Err(WorldError::Unsupported { world: "loop", what });
        }
        self.trace.fact(self.now, ("start", place, &launch.flags, launch.wipe));
        host.incarnation += 1;
        host.exit = None;
        host.lines.begin_process();
        let was_dark = !std::mem::replace(&mut host.is_powered, true);
        host.is_paused = false;
        host.busy_until = self.now;
        host.waiting.clear();
        if launch.wipe {
            host.device.wipe();
        }
        if was_dark {
            self.reset_stale_connections(place);
        }
        let config = match (self.options.parse)(&launch.flags) {
            Ok(config) => Config {
                planted: self.options.planted,
                direct_follower_reads: self.options.direct_follower_reads,
                thrifty_reads: self.options.thrifty_reads,
                ..config
            },
            Err((exit, mut lines)) => {
                if lines.is_empty() {
                    // The process prints this bare, before it has a log.
                    lines.push(LogLine::new(Level::Fatal, &*exit.reason));
                }
                for line in lines {
                    self.hosts[place].log(self.now, line);
                }
                self.exited_at_start(place, exit);
                return Ok(());
            }
        };
        self.boot(place, config);
        Ok(())
    }

    /// Continues startup after flag parsing: binds the peer addresses and reads the disk.
    fn boot(&mut self, place: usize, config: Config) {
        for line in flags::warnings(&config) {
            self.hosts[place].log(self.now, line);
        }
        let hosts = &self.hosts;
        let runs = |other: usize| hosts[other].process.is_some();
        // A wildcard stands for the host's own address, and for those that it advertises.
        let own = format!("//{}:", host_address(place));
        let bound = |url: &String| url.replace("//0.0.0.0:", &own).replace("//[::]:", &own);
        let mut urls: Vec<String> = config.listen_peer_urls.iter().map(bound).collect();
        if urls != config.listen_peer_urls {
            let advertised = config.initial_advertise_peer_urls.iter();
            urls.extend(advertised.filter(|url| host_name(url).is_none()).cloned());
        }
        if let Err(address) = self.network.listen(place, &urls, runs) {
            let reason = format!("listen tcp {address}: bind: address already in use");
            let line = LogLine::new(Level::Fatal, "discovery failed").with("error", &*reason);
            self.hosts[place].log(self.now, line);
            return self.exited_at_start(place, Exit { code: 1, reason });
        }
        self.hosts[place].log(self.now, config.startup_line());
        let client_settings = self.sockets.carry_bytes().then(|| client::settings(&config));
        let peer_side = self.peer_links_carry_bytes().then(|| PeerSide::new(&config));
        let process = Process { client_settings, peer_side, ..Process::starting(config) };
        self.hosts[place].process = Some(process);
        self.read_disk(place);
    }

    /// Opens a starting process's data directory. On a hung disk, this is deferred until recovery.
    pub(super) fn read_disk(&mut self, place: usize) {
        let host = &mut self.hosts[place];
        let Some(at) = host.process_ref(place) else { return };
        let Some(Process { stage, .. }) = &mut host.process else { return };
        let Stage::Starting(config) = stage else { return };
        if host.device.is_hung() {
            return;
        }
        let config = std::mem::take(&mut **config);
        let (device, now) = (&mut host.device, self.now);
        let mut lines = Vec::new();
        let opened = panic::guard(|| device.open(now, &config, &mut lines));
        for line in lines {
            if line.message == REPAIRED {
                self.observer.repaired(self.now, place);
            }
            host.log(self.now, line);
        }
        let mut opened = match opened {
            Ok(Ok(opened)) => opened,
            Ok(Err(OpenError::Refused(stop))) => return self.stopped(place, stop),
            Ok(Err(OpenError::Failed(failure))) => return self.disk_failed(place, &failure),
            Err(panic) => return self.panicked(place, panic),
        };
        for entry in opened.image.log.iter_mut().flat_map(|log| &mut log.entries) {
            self.payloads.intern(&mut entry.data);
        }
        if let Some(process) = &mut host.process {
            process.stage = Stage::Booting(Box::new((config, opened.image, opened.damage)));
        }
        self.watch_disk(place, at);
        self.disk_busy(place, at);
    }

    /// Schedules completion events for the disk jobs in flight.
    pub(super) fn disk_busy(&mut self, place: usize, at: ProcessRef) {
        while let Some(done_at) = self.hosts[place].device.take_due() {
            self.queue.push(done_at.max(self.now), Event::DiskDone(at));
        }
    }

    /// Starts the member once the disk has been read.
    pub(super) fn booted(&mut self, at: ProcessRef) {
        let host = &mut self.hosts[at.place];
        let entropy = host.entropy(&self.streams);
        let Some(process) = host.process.as_mut() else { return };
        let Stage::Booting(boot) = &mut process.stage else { return };
        let (config, disk, damage) = std::mem::take(&mut **boot);
        if self.options.observe {
            let index =
                |image: &DatabaseImage| image.consistent_index().ok().flatten().unwrap_or(0);
            let database = disk.database.as_ref().map(|image| (index(image), damage));
            if let Some(log) = disk.log.as_ref().filter(|_| config.force_new_cluster) {
                let consistent = database.as_ref().map_or(0, |(index, _)| *index);
                self.observer.forced(self.now, at.place, log.hard_state.commit.max(consistent));
            }
            self.observer.ledger.started(at.place, disk.log.as_ref(), database);
        }
        let beginning = BootState { config, entropy, disk, now: host.clocks.at(self.now) };
        let (program, outputs) = (&self.program, &mut self.outputs);
        match panic::guard(|| program.start(beginning, outputs)) {
            Ok(machine) => process.stage = Stage::Running(machine),
            Err(panic) => return self.panicked(at.place, panic),
        }
        // Do not charge the cost of booting to the next step's budget.
        self.outputs.take_spent();
        self.after_step(at.place);
        self.schedule_processor(at.place);
    }

    /// Reseeds all running members from the run's current branch.
    pub(super) fn reseed_members(&mut self) {
        for host in &mut self.hosts {
            let entropy = host.entropy(&self.streams);
            if let Some(Process { stage: Stage::Running(machine), .. }) = &mut host.process {
                machine.reseed(entropy);
            }
        }
    }

    /// Terminates a member that panicked or violated an invariant.
    pub(super) fn panicked(&mut self, place: usize, reason: String) {
        self.outputs.drain().for_each(drop);
        self.outputs.take_spent();
        self.hosts[place].log(self.now, LogLine::new(Level::Fatal, format!("panic: {reason}")));
        self.end(place, Ending::Exits(Exit { code: PANICKED, reason }));
    }

    /// Handles a member's decision to stop.
    pub(super) fn stopped(&mut self, place: usize, stop: Stop) {
        let is_asked = self.process(place).is_stopping;
        let code = if is_asked && stop.exit_code == 0 { TERMINATED } else { stop.exit_code.into() };
        let exit = Exit { code, reason: stop.reason };
        if stop.exit_code != 0 {
            let host = &mut self.hosts[place];
            if !host.lines.of_last_process().any(|(_, line)| line.level == Level::Fatal) {
                let line = LogLine::new(Level::Fatal, "server stopped");
                host.log(self.now, line.with("error", &*exit.reason));
            }
            return self.end(place, Ending::Exits(exit));
        }
        self.leave_clients(place);
        self.process(place).stage = Stage::Ending(exit);
        self.hosts[place].device.queue().begin_shutdown();
        // Reschedule disk completions, which may be stuck in the stopped member's event queue.
        let at = self.hosts[place].process_ref(place).expect("it runs");
        self.hosts[place].device.forget_due();
        self.disk_busy(place, at);
        self.write_disk(place);
        self.end_when_idle(place);
    }

    /// Exits a process whose member has stopped, unless its disk is busy.
    pub(super) fn end_when_idle(&mut self, place: usize) {
        let host = &self.hosts[place];
        let stage = host.process.as_ref().map(|process| &process.stage);
        if let Some(Stage::Ending(exit)) = stage
            && !host.device.is_busy()
        {
            let exit = exit.clone();
            self.hosts[place].log(self.now, LogLine::new(Level::Info, "closed etcd server"));
            self.end(place, Ending::Exits(exit));
        }
    }

    /// Exits the process after a disk error, as etcd does.
    pub(super) fn disk_failed(&mut self, place: usize, failure: &Failure) {
        let process = self.hosts[place].process.as_ref();
        let compat = process.map_or(Config::default().compat, |process| process.compat);
        self.hosts[place].log(self.now, failure.line(compat));
        let exit = Exit { code: failure.exit_code.into(), reason: failure.text(compat) };
        if self.hosts[place].process.is_some() {
            self.end(place, Ending::Exits(exit));
        } else {
            self.exited_at_start(place, exit);
        }
    }

    /// Records an exit so early in startup that no `Process` exists yet.
    fn exited_at_start(&mut self, place: usize, exit: Exit) {
        self.hosts[place].device.kill(self.now);
        self.record_exit(place, exit);
    }

    fn record_exit(&mut self, place: usize, exit: Exit) {
        self.trace.fact(self.now, ("exit", place, exit.code, &exit.reason));
        self.hosts[place].exit = Some(exit.clone());
        self.happened.push_back(WorldEvent::Exited { member: place, exit });
    }

    /// Sends SIGTERM. A process has no handler for it until it is ready to serve clients.
    pub(super) fn stop_process(&mut self, place: usize) -> Result<(), WorldError> {
        self.check_runs(place)?;
        self.trace.fact(self.now, ("stop", place));
        let host = &mut self.hosts[place];
        let at = host.process_ref(place).expect("it runs");
        let process = host.process.as_mut().expect("it runs");
        if process.is_ready {
            process.is_stopping = true;
            let line = LogLine::new(Level::Info, "received signal; shutting down");
            host.log(self.now, line.with("signal", "terminated"));
            self.deliver_input(at, Input::Shutdown);
        } else {
            let reason = "signal: terminated".to_owned();
            self.end(place, Ending::Exits(Exit { code: TERMINATED, reason }));
        }
        Ok(())
    }

    /// Kills a process.
    pub(super) fn kill_process(&mut self, place: usize) -> Result<(), WorldError> {
        self.check_runs(place)?;
        self.trace.fact(self.now, ("kill", place));
        self.end(place, Ending::Killed);
        Ok(())
    }

    /// Arms or clears the trap that kills a process at a future crash point.
    pub(super) fn set_trap(&mut self, place: usize, trap: Option<Trap>) {
        self.trace.fact(self.now, ("trap", place, format!("{trap:?}")));
        let host = &mut self.hosts[place];
        host.device.await_trigger(trap);
        host.trap = trap;
    }

    /// Schedules the trap if its disk operation has been issued.
    pub(super) fn watch_disk(&mut self, place: usize, at: ProcessRef) {
        if let Some(moment) = self.hosts[place].device.take_trigger_time() {
            self.queue.push(moment.max(self.now), Event::Trapped(at));
        }
    }

    /// Counts a message toward the trap. Returns the trap's side if this message triggers it.
    pub(super) fn count_message(&mut self, place: usize, message: &RaftMessage) -> Option<Side> {
        let class = class_of(message.kind());
        let is_meant = |wanted: MessageClass| wanted == MessageClass::All || class == Some(wanted);
        match &mut self.hosts[place].trap {
            Some(Trap { side, occasion: CrashTrigger::Send(wanted), count, .. })
                if *count > 0 && is_meant(*wanted) =>
            {
                *count -= 1;
                (*count == 0).then_some(*side)
            }
            _ => None,
        }
    }

    /// Sends a raft message, unless the process is to be killed before it.
    pub(super) fn send_past_trap(&mut self, place: usize, to: MemberId, message: RaftMessage) {
        let fired = self.count_message(place, &message);
        if fired != Some(Side::Before) {
            self.process(place).meter.sent();
            match self.peer_links_carry_bytes() {
                true => self.send_to_peers(place, Output::Send { to, message }),
                false => self.send(place, to, message),
            }
        }
        match fired {
            Some(Side::Before) => self.fire_trap(place),
            Some(Side::Within | Side::After) => self.fire_trap_when_arrived(place, to),
            None => {}
        }
    }

    /// Fires the trap once the last message has reached the peer; a kill drops messages in flight.
    fn fire_trap_when_arrived(&mut self, place: usize, to: MemberId) {
        let Some(at) = self.hosts[place].process_ref(place) else { return };
        let there = self.hosts[place].process.as_ref().and_then(|it| self.place_of(it, to));
        let arrival = match there {
            Some(there) if self.peer_links_carry_bytes() => self.tcp.last_arrival(place, there),
            _ => {
                let writers = self.hosts[place].process.iter().flat_map(|it| it.peers.writers(to));
                let standing = writers.filter_map(|name| self.connections.get(name));
                standing.map(|conn| conn.last_arrival).max()
            }
        };
        let arrival = arrival.unwrap_or(self.now);
        self.queue.push(arrival.max(self.now), Event::Trapped(at));
    }

    /// Fires the trap, or reschedules it if its disk operation has been delayed.
    pub(super) fn trapped(&mut self, at: ProcessRef) {
        match self.hosts[at.place].device.occasion().filter(|moment| *moment > self.now) {
            Some(later) => self.queue.push(later, Event::Trapped(at)),
            None => self.fire_trap(at.place),
        }
    }

    /// Kills the process or cuts its power, as the trap specifies.
    pub(super) fn fire_trap(&mut self, place: usize) {
        let trap = self.hosts[place].trap.take();
        self.trace.fact(self.now, ("trapped", place));
        match trap {
            Some(Trap { power: true, .. }) => self.cut_power(place),
            _ => self.end(place, Ending::Killed),
        }
        self.happened.push_back(WorldEvent::Trapped { member: place });
    }

    /// Cuts the power of a machine.
    pub(super) fn cut_power(&mut self, place: usize) {
        self.trace.fact(self.now, ("power loss", place));
        self.hosts[place].is_powered = false;
        self.end(place, Ending::PowerLost);
    }

    /// Fails unless a process runs there.
    pub(super) fn check_runs(&self, place: usize) -> Result<(), WorldError> {
        let host = &self.hosts[place];
        match host.process {
            Some(_) => Ok(()),
            None => Err(WorldError::Harness(format!("{} does not run", host.name.0))),
        }
    }

    /// Tears down a process.
    fn end(&mut self, place: usize, ending: Ending) {
        let has_power = ending != Ending::PowerLost;
        let gone = self.hosts[place].process_ref(place);
        let not_taken = self.not_taken(place);
        if let Some(gone) = gone {
            self.connections_orphaned(gone, has_power);
            self.streams_orphaned(gone, has_power);
            if has_power {
                self.inbound_orphaned(place);
            }
        }
        self.observer.flush_deferred(place, self.now);
        let host = &mut self.hosts[place];
        host.process = None;
        host.is_paused = false;
        match &ending {
            Ending::PowerLost => host.device.power_loss(self.now),
            Ending::Exits(_) | Ending::Killed => host.device.kill(self.now),
        }
        match has_power {
            true => self.clients_orphaned(place, not_taken),
            false => {
                self.clients.sever(place);
                self.sockets.sever(place);
            }
        }
        match ending {
            Ending::Exits(exit) => self.record_exit(place, exit),
            Ending::Killed => {
                let reason = "signal: killed".to_owned();
                self.hosts[place].exit = Some(Exit { code: KILLED, reason });
            }
            Ending::PowerLost if gone.is_some() => {
                let reason = "power loss".to_owned();
                self.hosts[place].exit = Some(Exit { code: KILLED, reason });
            }
            Ending::PowerLost => {}
        }
    }

    /// Takes the client requests that reached the host but not the member.
    fn not_taken(&mut self, place: usize) -> Vec<Packet> {
        let host = &mut self.hosts[place];
        let early = host.process.as_mut().map(|process| std::mem::take(&mut process.early));
        let early = early.unwrap_or_default().into_iter();
        let waiting = std::mem::take(&mut host.waiting).into_iter();
        let waiting = waiting.filter_map(|event| match event {
            Event::Arrives {
                packet: packet @ (Packet::Request(..) | Packet::Bytes(..)), ..
            } => Some(packet),
            _ => None,
        });
        early.map(|(op, shape)| Packet::Request(op, shape)).chain(waiting).collect()
    }
}
