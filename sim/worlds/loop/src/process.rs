//! Starts a host's process, hands it the kernel's events, and records how it ends.

use detcd::config::{Config, flags};
use detcd::report::LogLine;
use detsim_hosts::{Event, Task, address, client_address, host_of};
use detsim_language::flags::host_name;
use detsim_record::MemberIndex;
use detsim_world::{Exit, Launch, WorldError, WorldEvent, host_address};

use super::LoopWorld;
use super::guest::{CLIENT_LISTENER, Detcd, End, PEER_LISTENER, TERMINATED, panic};

/// The exit code of a Rust panic.
const PANICKED: i32 = 101;

/// The process that runs on a host.
pub(super) enum Process {
    Detcd(Box<Detcd>),
    /// A run of `detcdutl`. Its code has already run, and it exits with this result when its disk
    /// operations complete.
    Tool(Result<(), Exit>),
}

/// How a process ends before it opens its data directory.
pub(super) struct FailedStart {
    pub exit: Exit,
    lines: Vec<LogLine>,
}

/// Reads a member's flags.
pub(super) fn parse(given: &[(String, String)]) -> Result<Config, FailedStart> {
    flags::parse(given).map_err(|error| {
        let mut lines = error.lines();
        if lines.is_empty() {
            // A real process prints this error directly, because its logger does not exist yet.
            lines.push(LogLine::fatal(&*error.text));
        }
        FailedStart { exit: Exit { code: error.exit_code.into(), reason: error.text }, lines }
    })
}

/// The addresses at which a member listens for peers. A wildcard address stands for the host's own
/// address, and for the IP addresses that the member advertises.
fn peer_addresses(index: MemberIndex, config: &Config) -> Vec<String> {
    let own = format!("//{}:", host_address(index));
    let bound = |url: &String| url.replace("//0.0.0.0:", &own).replace("//[::]:", &own);
    let mut urls: Vec<String> = config.listen_peer_urls.iter().map(bound).collect();
    let has_wildcard = urls != config.listen_peer_urls;
    if has_wildcard {
        let advertised = config.initial_advertise_peer_urls.iter();
        urls.extend(advertised.filter(|url| host_name(url).is_none()).cloned());
    }
    let mut addresses: Vec<String> = urls.iter().map(|url| address(url)).collect();
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}

impl LoopWorld {
    /// Starts a member's process. Bad flags or a port in use make the process exit, as they would a
    /// real one.
    ///
    /// # Errors
    ///
    /// If a process already runs on the host.
    pub(super) fn start_process(
        &mut self,
        index: MemberIndex,
        launch: &Launch,
    ) -> Result<(), WorldError> {
        self.shared.testbed.need_idle(index)?;
        self.shared.testbed.fact(("start", index, &launch.flags, launch.wipe));
        if launch.wipe {
            self.shared.testbed.kernel.wipe_disk(host_of(index));
        }
        self.spawn(index);
        self.shared.testbed.hosts[index].exit = None;
        match parse(&launch.flags).and_then(|config| self.listen(index, config)) {
            Ok(config) => {
                let options = &self.shared.options;
                let config = Config {
                    planted: options.planted,
                    direct_follower_reads: options.direct_follower_reads,
                    thrifty_reads: options.thrifty_reads,
                    prompt_renewals: options.prompt_renewals,
                    step_keys_max: options.step_keys_max,
                    archiving: Some(options.archiving),
                    ..config
                };
                self.processes[index] = Some(Process::Detcd(Box::new(Detcd::new(index, config))));
                self.handle(index, Event::Task(Task::Boot));
            }
            Err(FailedStart { exit, lines }) => {
                for line in lines {
                    self.shared.log(index, line);
                }
                self.exit(index, exit);
            }
        }
        Ok(())
    }

    /// Binds a starting member's ports, and logs the lines that etcd logs before and after that.
    /// Clients find the member at its host's address, whatever its flags.
    fn listen(&mut self, index: MemberIndex, config: Config) -> Result<Config, FailedStart> {
        for line in flags::warnings(&config) {
            self.shared.log(index, line);
        }
        let peers =
            peer_addresses(index, &config).into_iter().map(|address| (address, PEER_LISTENER));
        for (address, token) in peers.chain([(client_address(index), CLIENT_LISTENER)]) {
            if self.shared.testbed.kernel.listen(host_of(index), &address, token).is_err() {
                let reason = format!("listen tcp {address}: bind: address already in use");
                // etcd logs every error of its start with this message.
                let line = LogLine::fatal("discovery failed").with("error", &*reason);
                return Err(FailedStart { exit: Exit { code: 1, reason }, lines: vec![line] });
            }
        }
        self.shared.log(index, config.startup_line());
        Ok(config)
    }

    /// Begins a process, of a member or of a tool.
    pub(super) fn spawn(&mut self, index: MemberIndex) {
        self.shared.testbed.kernel.spawn(host_of(index));
        self.shared.hosts[index].log.begin_process();
    }

    /// Hands an event of the kernel to a host's process.
    #[inline]
    pub(super) fn handle(&mut self, index: MemberIndex, event: Event) {
        let process = self.processes[index].as_mut().expect("only processes have events");
        let turn = match (process, event) {
            (_, Event::Crashed) => return self.crashed(index),
            (Process::Tool(result), Event::DiskDone(_)) => {
                let result = std::mem::replace(result, Ok(()));
                self.shared.testbed.kill(index);
                self.processes[index] = None;
                let restored = WorldEvent::Restored { member: index, result };
                return self.shared.testbed.happened.push_back(restored);
            }
            // A tool's code has already run, so it waits for nothing but its disk.
            (Process::Tool(_), _) => return,
            (Process::Detcd(detcd), event) => panic::guard(|| detcd.turn(&mut self.shared, event)),
        };
        let has_diverged = self.shared.observer.take_divergence();
        if has_diverged {
            self.sample_all();
        }
        // A caught panic ends the process like one that the process has reported itself.
        if let Err(end) = turn.map_err(End::Panic).flatten() {
            self.end_process(index, end);
        }
    }

    /// Ends a member's process in the way that its last turn has asked for.
    fn end_process(&mut self, index: MemberIndex, end: End) {
        match end {
            End::Exit(exit) => self.exit(index, exit),
            End::Panic(reason) => self.panicked(index, reason),
            End::Crash => {
                self.shared.testbed.crash(index);
                self.crashed(index);
            }
        }
    }

    /// Ends a member that has panicked, or violated a rule that the world enforces.
    pub(super) fn panicked(&mut self, index: MemberIndex, reason: String) {
        self.shared.log(index, LogLine::fatal(format!("panic: {reason}")));
        self.exit(index, Exit { code: PANICKED, reason });
    }

    /// Ends a process that has exited by itself, and reports the exit to the runner.
    fn exit(&mut self, index: MemberIndex, exit: Exit) {
        self.shared.testbed.kill(index);
        self.shared.testbed.fact(("exit", index, exit.code, &exit.reason));
        self.forget(index, exit.clone());
        self.shared.testbed.happened.push_back(WorldEvent::Exited { member: index, exit });
    }

    /// Records that a process has ended at its crash point.
    fn crashed(&mut self, index: MemberIndex) {
        let exit = self.shared.testbed.crashed(index);
        self.forget(index, exit);
    }

    /// Drops a process that the kernel has ended.
    pub(super) fn forget(&mut self, index: MemberIndex, exit: Exit) {
        self.processes[index] = None;
        self.shared.observer.flush_deferred(index, self.shared.now());
        let host = &mut self.shared.hosts[index];
        host.runs_member = false;
        host.crashes_after = None;
        self.shared.testbed.hosts[index].exit = Some(exit);
    }

    /// Sends SIGTERM. A process has no handler for it until it is ready to serve clients.
    pub(super) fn stop_process(&mut self, index: MemberIndex) {
        match &mut self.processes[index] {
            Some(Process::Detcd(detcd)) if detcd.is_ready => detcd.terminate(&mut self.shared),
            _ => {
                self.exit(index, Exit { code: TERMINATED, reason: "signal: terminated".to_owned() })
            }
        }
    }

    /// A host's `detcd`, if one runs.
    pub(super) fn detcd(&self, index: MemberIndex) -> Option<&Detcd> {
        let Some(Process::Detcd(detcd)) = &self.processes[index] else { return None };
        Some(detcd)
    }
}
