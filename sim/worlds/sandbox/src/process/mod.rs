//! Runs any Linux program, the guest, as the process of a simulated host.
//!
//! The guest runs in turns. In each, it runs ahead of the kernel's clock and queues its system
//! calls. Each call is performed when the clock reaches its time, so a kill drops the later ones.
//! The next turn begins when the queue is empty.

mod dns;
mod files;
mod script;
mod sockets;
mod spinning;
#[cfg(test)]
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::Hash;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use detsim_guest::abi::ENOENT;
use detsim_guest::protocol::{self, Call, Clocks, NEVER, Program, QUANTUM_NS, STDERR};
use detsim_hosts::{Event, Kernel, Task, Testbed, host_of, member_on};
use detsim_kernel::{HostId, Monotonic, Time};
use detsim_record::MemberIndex;
use detsim_servers::tls::Tls;
use detsim_world::{Exit, GuestProcess};
use rand_chacha::rand_core::Rng;

pub use self::files::layout::{Userland, WORK};
use self::files::{Failure, Files, Tree, layout};
pub use self::files::{is_code, lexical};
use self::script::Script;
use self::sockets::Sockets;
pub use self::sockets::on_loopback;
use crate::checkpoints::{Checkpoints, Guest};
use crate::child::{Unavailable, probe};
use crate::code::coverage::RunCoverage;
use crate::code::graft::Reverted;
use crate::inputs::Inputs;
use crate::instructions::in_file;
use crate::symbols::Symbols;

/// The signal that asks a process to stop.
const SIGTERM: u32 = 15;
/// The signal at which a Go program prints all goroutines, and exits.
const SIGQUIT: u32 = 3;
/// How many turns a program gets to print its goroutines after SIGQUIT. At `QUANTUM_NS` each, they
/// add up to five virtual seconds.
const QUIT_TURNS: u64 = 20_000;

/// Linux's limit on the length of a host's name.
const HOST_NAME_MAX: usize = 64;

/// etcd's client port. A sidecar that binds it is starting an etcd of its own.
pub const CLIENT_PORT: u16 = 2379;

/// How many processors a program sees by default.
const CPUS: u32 = 2;

/// Where guests find their certificates.
pub const CERTIFICATES: &str = "etc/etcd";

/// What to run.
#[derive(Clone, Debug, Default)]
pub struct Command {
    /// A server's path on the real machine, or an application's name as a shell would take it.
    pub program: PathBuf,
    /// What an application sees of the machine. A server has none.
    pub userland: Option<Userland>,
    pub arguments: Vec<String>,
    /// The name of its host, if that is not the one in the scenario.
    pub hostname: Option<String>,
    /// The host on whose loopback network it is, if that is not its own machine.
    pub loopback: Option<HostId>,
    /// Whether `Process::launch` empties the host's disk first.
    pub wipes_disk: bool,
    /// Each is `NAME=VALUE`.
    pub environment: Vec<String>,
    /// Read-only files that it sees besides its disk, by their paths from the root.
    pub files: BTreeMap<String, Bytes>,
    /// Renaming a file whose name has one of these endings also syncs its directory.
    pub synced_renames: Vec<&'static str>,
    /// See `Program::always_traps`.
    pub always_traps: bool,
    /// The instructions that are patched even if the host can trap them.
    pub patched: u32,
    /// The source of the real machine's files, such as shared libraries.
    pub inputs: Arc<Inputs>,
    /// The checkpoints that the guest shares with those of other runs.
    pub checkpoints: Option<Arc<Checkpoints>>,
    /// The coverage in which the executed lines are recorded.
    pub coverage: Option<Arc<RunCoverage>>,
    /// The program's functions that run as in its base.
    pub reverted: Option<Reverted>,
    /// Whether the traffic on the connections that the program dials is reported.
    pub is_tapped: bool,
    /// Whether its connections to `KubernetesPart::RELAY_PORT` go through the world's relay.
    pub is_relayed: bool,
    /// How long it waits before its first instruction, unless it gets a signal.
    pub delay: Duration,
    /// How many processors it sees, if not `CPUS`.
    pub cpus: Option<u32>,
    /// What its computing costs, if that takes time.
    pub processor: Option<protocol::Processor>,
}

impl Command {
    /// The files in `CERTIFICATES`.
    pub fn certificates(tls: Option<&Tls>) -> BTreeMap<String, Bytes> {
        let file =
            |(name, text): &(&str, String)| (format!("{CERTIFICATES}/{name}"), text.clone().into());
        tls.iter().flat_map(|tls| tls.files()).map(file).collect()
    }

    /// The set of instructions to patch instead of trapping. To trap `CPUID` and `RDTSC`, Linux
    /// reprograms the processor at each context switch, which is slow in a virtual machine. So they
    /// are also patched in a static Go server, whose function table covers all its code.
    fn instructions_to_patch(&self) -> Result<u32, Unavailable> {
        let needed = self.patched | probe()?.untrapped;
        let more = needed | protocol::CPUID | protocol::RDTSC;
        if self.userland.is_some() {
            return Ok(needed);
        }
        let server = in_file(&self.program, protocol::LOAD_BIAS, more);
        Ok(if server.is_go && server.linker.is_none() { more } else { needed })
    }

    /// Builds the guest's file system, and the description of the program that the guest kernel
    /// loads.
    fn for_guest(&self, kernel: &Kernel, host: HostId) -> Result<(Files, Program), Unavailable> {
        let ip = kernel.addresses(host)[0];
        let hostname = self.hostname.clone().unwrap_or_default();
        let mut tree =
            Tree::new(kernel.disk(host).mount(), self.userland.clone(), self.inputs.clone());
        let cpus = self.cpus.unwrap_or(CPUS);

        for (path, text) in dns::FILES {
            tree.put(path.to_owned(), text.into());
        }
        if self.userland.is_some() {
            for (path, text) in layout::files(&hostname, ip, cpus) {
                tree.put(path.to_owned(), text.into());
            }
        }
        for (path, content) in self.files.clone() {
            tree.put(path, content);
        }
        let patched = self.instructions_to_patch()?;
        let path = self.program.display().to_string();
        let mut files = Files::new(tree, self.synced_renames.clone(), patched);
        let (executable, name, directory) = match self.userland {
            // A server's `argv[0]` is fixed, so that a run does not depend on where the binary is.
            None => (files.server(&self.program), "guest", ""),
            Some(_) => (files.application(&path, &self.arguments), &*path, layout::WORK),
        };
        let executable = executable.map_err(|failure| {
            Unavailable(match failure {
                Failure::Unsupported(what) => what,
                Failure::Errno(ENOENT) => {
                    format!("run {path}: it is missing, or the interpreter in its `#!` line is")
                }
                _ => format!(
                    "run {path}: it is neither an ELF executable nor a script that begins with `#!`"
                ),
            })
        })?;
        let is_set = |default: &String| {
            self.environment
                .iter()
                .any(|given| given.split('=').next() == default.split('=').next())
        };
        let defaults =
            self.userland.iter().flat_map(Userland::environment).filter(|default| !is_set(default));
        let program = Program {
            executable,
            is_server: self.userland.is_none(),
            is_sidecar: files.tree.is_sidecar(),
            user: files.tree.user(),
            directory: format!("/{directory}"),
            arguments: [&[name.to_owned()], &self.arguments[..]].concat(),
            environment: defaults.chain(self.environment.clone()).collect(),
            hostname,
            ip: ip.to_bits(),
            cpus,
            always_traps: self.always_traps,
            patched,
        };
        Ok((files, program))
    }
}

/// How a program has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It has exited by itself, with this code.
    Code(i32),
    /// A signal with this number has ended it.
    Signal(u32),
}

impl Ending {
    /// Calls `reason` only if the program has exited by itself. A signal becomes the code 128 plus
    /// its number, as in a shell.
    pub fn into_exit(self, reason: impl FnOnce() -> String) -> Exit {
        match self {
            Ending::Code(code) => Exit { code, reason: reason() },
            Ending::Signal(signal) => {
                Exit { code: 128 + signal as i32, reason: format!("ended by signal {signal}") }
            }
        }
    }
}

/// What has happened on a connection that a process has dialed.
#[derive(Debug)]
pub enum Traffic {
    Connected(HostId),
    Sent(Bytes),
    Received(Bytes),
    /// Nothing more is sent or received.
    Closed,
}

/// An event of a process that the world must handle.
#[derive(Debug)]
pub enum Report {
    /// It has written to a stream, as in `Call::Print`.
    Printed(u32, Vec<u8>),
    /// Traffic on the socket with this number, if the process is tapped.
    Traffic(u32, Traffic),
    /// Bytes on a relayed socket, which have not reached the other side yet, or the socket's end.
    Relayed(u32, Traffic),
    /// It has made a file durable.
    Synced,
    /// A thread has stalled: its ID, the length of the stall, and its stack.
    Stalled(u32, Duration, Vec<u64>),
    Exited(Ending),
    /// It was refused something that Linux would have given.
    Refused(String),
    /// The process cannot continue, because the sandbox lacks something. The stack shows where.
    Unsupported(String, Vec<u64>),
}

/// A running guest, with its sockets and files in the simulation.
#[derive(Debug)]
pub struct Process {
    /// The executable's path on the real machine, which is empty if it is on the simulated disk.
    pub program: PathBuf,
    /// Its virtual CPU time, if computing takes time.
    pub computed_ns: u64,
    /// What it has executed, if it is a sidecar.
    pub script: Script,
    host: HostId,
    /// The host whose loopback it uses.
    machine: HostId,
    guest: Guest,
    coverage: Option<Arc<RunCoverage>>,
    /// The calls of its last turn that are not due yet.
    calls: VecDeque<(u64, Call)>,
    /// When it wants its next turn.
    next_turn: Time,
    /// Whether `notify` was called since the last turn. Only such a turn is charged the delay of a
    /// slow CPU.
    has_news: bool,
    /// When the earliest `Step` is due.
    step_at: Time,
    sockets: Sockets,
    files: Files,
    /// The refusals that were reported.
    refused: BTreeSet<String>,
    /// Whether the guest has called `execve`, so that its stacks may belong to another program.
    has_executed: bool,
    /// Whether the guest is an application with several processors, so that `cpus=1` may help if it
    /// spins.
    suggests_one_cpu: bool,
    /// It has written to a file through a shared mapping.
    has_mapped_writes: bool,
}

impl Process {
    /// Starts a program on a host that has no process.
    pub fn start(
        kernel: &mut Kernel,
        host: HostId,
        command: Command,
        seed: u64,
    ) -> Result<Process, Unavailable> {
        let (files, mut booted) = command.for_guest(kernel, host)?;
        let program = PathBuf::from(&booted.executable.real_path);
        let suggests_one_cpu = !booted.is_server && booted.cpus > 1;
        let next_turn = kernel.now() + command.delay;
        let Command { checkpoints, is_tapped, coverage, processor, reverted, .. } = command;
        if let Some(reverted) = &reverted {
            booted.executable.real_path = reverted.file.to_string_lossy().into_owned();
        }
        let mut guest = Guest::start(checkpoints)?;
        guest.post(&protocol::Event::Seed { seed });
        guest.post(&protocol::Event::Boot { program: booted });
        for (address, value) in reverted.into_iter().flat_map(|reverted| reverted.stores) {
            guest.post(&protocol::Event::Store { address, value });
        }
        if let Some(processor) = processor {
            guest.post(&protocol::Event::Compute { processor });
        }
        if let Some(coverage) = &coverage {
            guest.post(&protocol::Event::Cover { addresses: coverage.breakpoints() });
        }
        kernel.spawn(host);
        let mut process = Process {
            program,
            computed_ns: 0,
            script: Script::default(),
            host,
            machine: command.loopback.unwrap_or(kernel.machine(host)),
            guest,
            coverage,
            calls: VecDeque::new(),
            next_turn,
            has_news: false,
            step_at: Time::NEVER,
            sockets: Sockets::new(is_tapped, command.is_relayed),
            files,
            refused: BTreeSet::new(),
            has_executed: false,
            suggests_one_cpu,
            has_mapped_writes: false,
        };
        process.schedule_step(kernel);
        Ok(process)
    }

    /// Starts a program on a testbed's host, with a seed from that host's random stream.
    pub fn launch(
        testbed: &mut Testbed,
        member: MemberIndex,
        mut command: Command,
    ) -> Result<Process, Unavailable> {
        let host = host_of(member);
        command
            .hostname
            .get_or_insert_with(|| testbed.names[member].0.chars().take(HOST_NAME_MAX).collect());
        testbed.fact(("start", member, &command.arguments, command.wipes_disk));
        if command.wipes_disk {
            testbed.kernel.wipe_disk(host);
        }
        // The kernel has not counted the new process yet, so its incarnation is the next one.
        let seed = testbed.entropy(member, testbed.kernel.incarnation(host) + 1).next_u64();
        Process::start(&mut testbed.kernel, host, command, seed)
    }

    /// Gives the program a new seed, from the run's current branch.
    pub fn reseed(&mut self, testbed: &Testbed, member: MemberIndex) {
        let seed = testbed.entropy(member, testbed.kernel.incarnation(self.host)).next_u64();
        self.post(&protocol::Event::Seed { seed });
    }

    /// Sends the program SIGTERM.
    pub fn terminate(&mut self, kernel: &mut Kernel) {
        self.notify(kernel, &protocol::Event::Signal { number: SIGTERM });
    }

    /// Queues an event, and gives the guest a turn as soon as possible.
    pub fn notify(&mut self, kernel: &mut Kernel, event: &protocol::Event) {
        self.guest.post(event);
        self.next_turn = kernel.now();
        self.has_news = true;
        self.schedule_step(kernel);
    }

    /// Queues an event for the guest's next turn, without asking for a turn.
    pub fn post(&mut self, event: &protocol::Event) {
        self.guest.post(event);
    }

    /// The checksums of the machine's files that it has read.
    pub fn files_read(&self) -> &BTreeSet<String> {
        &self.files.tree.checksums_read
    }

    /// Writes what an ended process has stored through shared mappings to the disk. Those stores
    /// survive in the page cache, unless the host has lost power.
    pub fn write_back(&mut self, kernel: &Kernel) {
        if self.has_mapped_writes && kernel.is_powered(self.host) {
            let collected = self.guest.exchange(&protocol::Event::Collect {});
            for (_, call) in self.calls.drain(..).chain(collected) {
                if let Call::WriteBack { inode, offset, bytes } = call {
                    kernel.disk(self.host).write_mapped(inode, offset, &bytes);
                }
            }
        }
    }

    pub fn cpu_time(&self) -> Duration {
        self.guest.cpu_time()
    }

    /// A hash of the program's writable memory; `None` if the guest has given up or died.
    pub fn memory_hash(&mut self) -> Option<u64> {
        match self.guest.exchange(&protocol::Event::HashMemory {}).pop()? {
            (_, Call::Yield { hash, .. }) => Some(hash),
            _ => None,
        }
    }

    /// The real process, for a debugger.
    pub fn describe(&self) -> Option<GuestProcess> {
        let load_bias = Symbols::of(&self.program).bias;
        Some(GuestProcess { id: self.guest.id()?, program: self.program.clone(), load_bias })
    }

    /// Sends the program SIGQUIT, and returns what it then writes to standard error. It runs alone,
    /// and none of its calls is performed. It must get no event afterwards.
    pub fn quit(&mut self, kernel: &Kernel) -> String {
        let is_end = |call: &Call| {
            matches!(call, Call::Exit { .. } | Call::Unsupported { .. } | Call::Spins { .. })
        };
        let clocks = kernel.clocks(self.host);
        let mut printed = Vec::new();
        self.guest.post(&protocol::Event::Signal { number: SIGQUIT });
        // A guest is up to a quantum ahead of the kernel, and its time must not go back. So its
        // turns go on from its last queued call.
        let mut now = self.calls.back().map_or(0, |(at, _)| *at).max(kernel.now().0);
        for _ in 0..QUIT_TURNS {
            if self.calls.iter().any(|(_, call)| is_end(call)) {
                break;
            }
            let clocks = Clocks {
                now,
                monotonic: clocks.monotonic.0 + (now - kernel.now().0),
                monotonic_span: QUANTUM_NS,
                wall: clocks.wall.0,
                wall_span: 0,
            };
            self.calls = self.guest.exchange(&protocol::Event::Run { clocks }).into();
            now += QUANTUM_NS;
            for (at, call) in &self.calls {
                now = now.max(*at);
                if let Call::Print { stream: STDERR, bytes } = call {
                    printed.extend(bytes);
                }
            }
        }
        String::from_utf8_lossy(&printed).into_owned()
    }

    /// Handles an event of the kernel. After `Exited` or `Unsupported` it must get no more.
    pub fn handle(&mut self, kernel: &mut Kernel, event: Event, reports: &mut Vec<Report>) {
        match event {
            Event::Task(Task::Step) => self.step(kernel, reports),
            Event::Deadline => self.next_turn = kernel.now(),
            Event::DiskDone(lane) => self.disk_done(kernel, lane, reports),
            Event::DiskRecovered => self.begin_operations(kernel),
            Event::Crashed => unreachable!("the owner ends the process"),
            of_socket => self.on_socket(kernel, of_socket, reports),
        }
        // Refusals are reported first, because nothing may follow the report of the program's end.
        let new =
            self.files.tree.refusals.drain(..).filter(|what| self.refused.insert(what.clone()));
        reports.splice(..0, new.map(Report::Refused));
        self.schedule_step(kernel);
    }

    /// Schedules a `Task::Step` for the next queued call or turn, unless an earlier one is
    /// scheduled. Only steps give the guest a turn, so simultaneous events share one.
    fn schedule_step(&mut self, kernel: &mut Kernel) {
        let next = self.calls.front().map_or(self.next_turn, |(at, _)| Time(*at)).max(kernel.now());
        if next < self.step_at {
            self.step_at = next;
            kernel.schedule(self.host, next.since(kernel.now()), Task::Step);
        }
    }

    /// Performs the queued calls that are due, and then gives the guest a turn if it is ready.
    fn step(&mut self, kernel: &mut Kernel, reports: &mut Vec<Report>) {
        let now = kernel.now();
        // `schedule_step` does not cancel the task that it supersedes, so that task still fires.
        // It is ignored unless a step is due at the same time.
        if now < self.step_at {
            return;
        }
        self.step_at = Time::NEVER;
        while let Some((_, call)) = self.calls.pop_front_if(|(at, _)| *at <= now.0) {
            // `Spins` stays out of the trace, because its stack depends on the real machine's
            // timing.
            if !matches!(call, Call::Spins { .. }) {
                kernel.trace.record(
                    now,
                    |hasher| call.hash(hasher),
                    || trace_line(self.host, &call),
                );
            }
            self.perform(kernel, call, reports);
        }
        let has_ended = matches!(reports.last(), Some(Report::Exited(_) | Report::Unsupported(..)));
        if self.calls.is_empty() && self.next_turn <= now && !has_ended {
            self.turn(kernel);
        }
    }

    /// Lets the guest run for one quantum, and queues its calls.
    fn turn(&mut self, kernel: &mut Kernel) {
        if std::mem::take(&mut self.has_news) {
            kernel.step(self.host);
        }
        let quantum = Duration::from_nanos(QUANTUM_NS);
        let first = kernel.clocks(self.host);
        let last = kernel.clocks_after(self.host, quantum);
        let clocks = Clocks {
            now: kernel.now().0,
            monotonic: first.monotonic.0,
            monotonic_span: last.monotonic.0 - first.monotonic.0,
            wall: first.wall.0,
            wall_span: last.wall.0.abs_diff(first.wall.0),
        };
        self.next_turn = Time::NEVER;
        self.calls = self.guest.exchange(&protocol::Event::Run { clocks }).into();
        if let Some(coverage) = &self.coverage {
            // Coverage must not change the run, so these calls never reach the trace.
            self.calls.retain(|(_, call)| {
                let Call::Covered { address } = call else { return true };
                coverage.hit(*address);
                false
            });
        }
    }

    /// Carries out one call of the guest, whose time has come.
    fn perform(&mut self, kernel: &mut Kernel, call: Call, reports: &mut Vec<Report>) {
        self.script.record_call(&call);
        match call {
            Call::Yield { ready, deadline, computed, .. } => {
                self.computed_ns = computed;
                // An event that has come since the turn began may have asked for an earlier one.
                self.next_turn = self.next_turn.min(Time(ready));
                kernel.set_deadline(self.host, (deadline != NEVER).then_some(Monotonic(deadline)));
            }
            Call::Print { stream, bytes } => reports.push(Report::Printed(stream, bytes)),
            Call::Stalled { thread, span, stack } => {
                reports.push(Report::Stalled(thread, Duration::from_nanos(span), stack));
            }
            Call::Exit { code, signal: 0 } => reports.push(Report::Exited(Ending::Code(code))),
            Call::Exit { signal, .. } => reports.push(Report::Exited(Ending::Signal(signal))),
            Call::Unsupported { what, stack } => {
                // A guest that has given up answers no more, so `write_back` must not ask it.
                self.has_mapped_writes = false;
                let stack = if self.has_executed { Vec::new() } else { stack };
                reports.push(Report::Unsupported(what, stack));
            }
            Call::Spins { stack, maps } => {
                let what = spinning::describe(&stack, &maps, self.suggests_one_cpu);
                self.perform(kernel, Call::Unsupported { what, stack: Vec::new() }, reports);
            }
            Call::Refused { what } => self.files.tree.refusals.push(what),
            Call::WriteBack { inode, offset, bytes } => {
                self.has_mapped_writes = true;
                kernel.disk(self.host).write_mapped(inode, offset, &bytes);
            }
            Call::File { thread, operation } => self.request(kernel, thread, operation),
            // The guest kernel has granted the lock already, and does not wait for an answer.
            Call::Locked { handle } => _ = self.files.lock(handle),
            Call::Cloned { .. } | Call::Executed { .. } | Call::Ended { .. } => {}
            Call::Release { handle } => self.files.release(handle),
            Call::Bind { address, .. }
                if address.port == CLIENT_PORT && self.files.tree.is_sidecar() =>
            {
                self.calls.clear();
                let what = "check an etcd that a script starts without `systemctl`";
                reports.push(Report::Unsupported(what.to_owned(), Vec::new()));
            }
            Call::Bind { thread, address } => self.bind(kernel, thread, address),
            Call::Listen { socket, address, is_udp } => {
                self.listen(kernel, socket, address, is_udp)
            }
            Call::Datagram { from, to, bytes } => self.send_datagram(kernel, from, to, &bytes),
            Call::Timeouts { socket, idle, interval, count, user } => {
                let timeouts = sockets::timeouts([idle, interval], count, user);
                self.sockets.on_connection(socket, |id| kernel.set_timeouts(id, timeouts));
            }
            Call::Connect { socket, address } => self.connect(kernel, socket, address),
            Call::Send { socket, bytes } => self.send(kernel, socket, bytes, reports),
            // The relay has taken the bytes at once.
            Call::Consume { socket, .. } if self.sockets.is_relayed(socket) => {}
            Call::Consume { socket, count } => {
                self.sockets.on_connection(socket, |id| kernel.consume(id, count))
            }
            Call::Shutdown { socket } => {
                self.sockets.on_connection(socket, |id| kernel.shutdown(id))
            }
            Call::Close { socket } => self.close(kernel, socket, reports),
            Call::Forked { .. } | Call::Aside { .. } | Call::Covered { .. } => {
                unreachable!("it is no part of a turn")
            }
        }
    }
}

/// A call as a line of the trace. Bytes that go to a socket or a disk have lines of their own.
fn trace_line(host: HostId, call: &Call) -> String {
    let member = member_on(host).0;
    match call {
        Call::Print { bytes, .. } => {
            format!("{member} prints {:?}", String::from_utf8_lossy(bytes))
        }
        Call::Send { socket, bytes } => format!("{member} sends {} bytes on {socket}", bytes.len()),
        Call::File { thread, operation: protocol::FileOperation::Write { handle, .. } } => {
            format!("{member} thread {thread} writes to {handle}")
        }
        Call::WriteBack { inode, offset, .. } => format!("{member} stores to {inode} at {offset}"),
        other => format!("{member} {other:?}"),
    }
}
