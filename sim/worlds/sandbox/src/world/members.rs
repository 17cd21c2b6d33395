//! Starts a server or a tool on a host, hands it the kernel's events, and records how it ends.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use detsim_guest::protocol::{self, Processor, STDOUT};
use detsim_hosts::clients::{FIRST_TOKEN, socket_of};
use detsim_hosts::{CLIENTS, Event, Task, host_of, resolve};
use detsim_kernel::HostId;
use detsim_kernel::seed::Draw;
use detsim_language::capability::Capability;
use detsim_language::fault::{LinkQuality, Stall};
use detsim_record::{
    Evidence, MemberIndex, MemberName, PerMember, RaftState, Release, SnapshotTransfer,
    StatusSample, Time,
};
use detsim_servers::{Flags, Place, Server, add_defaults, goroutines, log, tls, tool};
use detsim_world::{Backups, Hosts, Launch, MemberStatus, World, WorldError, WorldEvent};
use litemap::LiteMap;

use super::log::HostLog;
use super::monitor::{Monitor, Seen};
use super::{LOOPBACK, SandboxWorld, failed, stalls};
use crate::process::{CERTIFICATES, CLIENT_PORT, Command, Ending, Process, Report};
use crate::{cannot, symbols};

/// What every release logs when it begins to serve.
const READY: &str = "ready to serve client requests";
/// What a server logs once clients can read the data of a snapshot that its leader has sent. A slow
/// member finishes installing that snapshot much later.
const RESTORED: &str = "\"restored mvcc store\"";
/// What etcd logs after its Raft loop has waited in vain for a reader.
const READ_INDEX_WAIT: &str = "timed out sending read state";

const PEER_PORT: u16 = 2380;
const DATA_DIR: &str = "data";

/// The cores of a host unless the script says otherwise: the fewest in etcd's hardware guide.
pub(super) const CORES: u32 = 2;

/// What the world knows of a member's host, beyond the testbed.
#[derive(Debug, Default)]
pub struct Member {
    pub running: Option<Running>,
    pub log: HostLog,
    /// The ID of the last member that ran here.
    pub identity: Option<u64>,
    pub stall: Option<Stall>,
    /// Its number of cores, if the script gives one.
    pub cores: Option<u32>,
    /// Its name, if the script gives one.
    pub hostname: Option<String>,
    /// The files that the script has put on it, by their paths from the root.
    pub files: BTreeMap<String, Bytes>,
    /// The parts of the PEM files among `files`, by their paths.
    pub pem_files: LiteMap<String, PemFile>,
    /// The versions of the servers that it has run, in the order of their first start.
    pub servers: Vec<String>,
    /// The server that it has started last, whose tools its sidecars get.
    pub last_server: Option<Server>,
    /// The real database of which it has got a copy.
    pub outside_database: Option<Bytes>,
    /// The standard output of its last tool.
    pub output: Vec<u8>,
}

impl Member {
    pub fn runs_tool(&self) -> bool {
        matches!(self.running, Some(Running { monitor: None, .. }))
    }
}

/// The parts of a PEM file. One file may hold a certificate, its key and trusted authorities.
#[derive(Debug, Default)]
pub struct PemFile {
    pub certificate: String,
    pub key: String,
    pub authorities: String,
}

#[derive(Debug)]
pub struct Running {
    pub process: Process,
    /// `None` for a tool.
    pub monitor: Option<Monitor>,
    /// The last role that it has logged.
    role: Option<RaftState>,
    pub is_stopping: bool,
}

impl Hosts for SandboxWorld {
    fn members(&self) -> &[MemberName] {
        &self.testbed.names
    }

    fn peer_url(&self, member: MemberIndex) -> String {
        self.url(member, PEER_PORT)
    }

    fn client_url(&self, member: MemberIndex) -> String {
        self.url(member, CLIENT_PORT)
    }

    fn releases(&self) -> Vec<Option<Release>> {
        self.servers.iter().map(|server| server.release).collect()
    }

    fn ignored_variables(&self, launch: &Launch) -> Result<Vec<String>, WorldError> {
        let server = detsim_servers::choose(&self.servers, launch).map_err(failed)?;
        server.ignored_variables(launch).map_err(failed)
    }

    fn check_flags(&self, launch: &Launch) -> Result<(), WorldError> {
        let server = detsim_servers::choose(&self.servers, launch).map_err(failed)?;
        server.flags(launch).map(drop).map_err(failed)
    }

    fn check_stall(&self, stall: &Stall) -> Result<(), WorldError> {
        stalls::check(stall, &self.servers)
    }

    fn add_member(&mut self, name: &MemberName) -> Result<MemberIndex, WorldError> {
        let own = host_of(MemberIndex(self.members.len()));
        let remote = self.testbed.link.latency;
        let links = |to| LinkQuality {
            latency: if to == own { LOOPBACK } else { remote },
            ..LinkQuality::LAN
        };
        let member = self.testbed.add_host(name, links)?;
        // etcd never syncs the directory of its first WAL segment, and relies on the file system's
        // journal instead.
        self.testbed.disk(member).enable_journal();
        self.members.push(Member::default());
        Ok(member)
    }

    fn backups(&mut self) -> Option<&mut dyn Backups> {
        self.testbed.capabilities.has(Capability::Backups).then_some(self)
    }

    fn start(&mut self, member: MemberIndex, launch: &Launch) -> Result<(), WorldError> {
        self.testbed.need_idle(member)?;
        self.locate_data(member, launch);
        let server = detsim_servers::choose(&self.servers, launch).map_err(failed)?;
        let mut flags = server.flags(launch).map_err(failed)?;
        let effective = self.complete_flags(member, launch, &mut flags);
        let endpoint = self.endpoint(member, &effective);
        self.testbed.hosts[member].exit = None;
        if !self.members[member].servers.contains(&server.version) {
            self.members[member].servers.push(server.version.clone());
        }
        self.members[member].last_server = Some(server.clone());
        // Start the process, with a monitor that polls its status.
        let delay = self.start_delay(member, effective.config().timing.heartbeat_ms);
        let processor = self.processor(member, &server.program);
        let program = server.program.clone();
        self.dial_at(member, &endpoint);
        let mut monitor = Monitor::new(host_of(member), endpoint, self.tls);
        monitor.use_certificates(self.monitor_certificates());
        let variable = |(name, value): &(String, String)| {
            format!("{name}={}", self.testbed.with_scheme(value))
        };
        let environment = launch.variables().map(variable).collect();
        let command = Command {
            program,
            arguments: detsim_servers::arguments(&flags),
            environment,
            files: Command::certificates(self.tls),
            wipes_disk: launch.wipe,
            delay,
            processor,
            ..Command::default()
        };
        self.spawn(member, command, Some(monitor))?;
        // A member that joins gets a running one's database, which may be large. Sharing its pages
        // saves memory.
        let mut running = self.members.iter().filter(|it| it.running.is_some());
        if let Some(database) = running.find_map(|it| it.outside_database.clone()) {
            self.testbed.disk(member).share_pages_with(database);
        }
        let incarnation = self.testbed.restart_count(member);
        self.observer.started(member, incarnation, &effective.flags);
        self.apply_stall(member)
    }

    fn status(&mut self, member: MemberIndex) -> MemberStatus {
        let Member { running, identity, .. } = &self.members[member];
        let exit = self.testbed.hosts[member].exit.clone();
        let status = MemberStatus { exit, identity: *identity, ..MemberStatus::default() };
        let Some(Running { monitor: Some(monitor), is_stopping, .. }) = running else {
            return status;
        };
        let seen = monitor.seen;
        let leads = |member: &Member| member.identity == Some(seen.leader);
        // Several hosts may have run the leader's member ID, so a running one is preferred.
        let leader = self.members.index_where(|host| leads(host) && host.running.is_some());
        MemberStatus {
            running: true,
            ready: seen.is_ready && !is_stopping,
            leader: leader.or_else(|| self.members.index_where(leads)),
            term: seen.term,
            applied: seen.applied,
            revision: seen.revision,
            is_stale: monitor.is_stale(),
            is_sending_snapshot: seen.transfers > 0,
            ..status
        }
    }

    fn log_contains(&mut self, member: MemberIndex, text: &str) -> bool {
        let text = &self.testbed.with_scheme(text);
        // A plain search suffices, unless the text has characters that a JSON log line would
        // escape.
        let is_plain = !text
            .contains(|character: char| character.is_control() || "\"\\<>&".contains(character));
        let has =
            |line: &str| if is_plain { line.contains(text) } else { log::contains(line, text) };
        self.members[member].log.lines.of_last_process().map(String::as_str).any(has)
    }

    fn stacks(&mut self, member: MemberIndex) -> Vec<detsim_record::Stack> {
        let host = &mut self.members[member];
        goroutines::stacks(&match &mut host.running {
            Some(running) => running.process.quit(&self.testbed.kernel),
            None => host.log.last_output(),
        })
    }

    fn free_members(&mut self) {
        for member in self.testbed.names.indices() {
            self.reap(member);
        }
    }

    fn evidence(&mut self) -> Evidence {
        self.free_members();
        let mut evidence = std::mem::take(&mut self.evidence);
        for Member { log, servers, .. } in self.members.iter_mut().map(std::mem::take) {
            evidence.add_log(log.into_record(servers));
        }
        evidence
    }
}

impl SandboxWorld {
    /// Records where a launch has its WAL and its snapshots, for the observer and for disk faults.
    pub(super) fn locate_data(&mut self, member: MemberIndex, launch: &Launch) {
        let path = |name: &str| resolve(self.testbed.disk(member), name);
        let data_dir = launch.flag("data-dir").unwrap_or(DATA_DIR);
        let inside = |dir: &str| path(&format!("{data_dir}/member/{dir}"));
        let wal_dir = path(launch.flag("wal-dir").unwrap_or_default());
        let found = (if wal_dir.is_empty() { inside("wal") } else { wal_dir }, inside("snap"));
        let host = &mut self.testbed.hosts[member];
        (host.wal_dir, host.snap_dir) = found;
    }

    /// The host on whose loopback network a member is.
    pub(super) fn loopback_of(&self, member: MemberIndex) -> HostId {
        if self.shares_loopback { CLIENTS } else { host_of(member) }
    }

    /// Adds the world's defaults and its URL scheme to the `flags` that a server gets. Returns the
    /// whole configuration that results, from which the world reads addresses and directories.
    fn complete_flags(&self, member: MemberIndex, launch: &Launch, flags: &mut Flags) -> Launch {
        let place = Place {
            name: self.testbed.names[member].0.clone(),
            data_dir: DATA_DIR.to_owned(),
            peer_url: self.peer_url(member),
            client_url: self.client_url(member),
        };
        let of_tls = self.tls.iter().flat_map(|_| tls::flags(Path::new(CERTIFICATES)));
        let defaults = place.flags().into_iter().chain(of_tls);
        let defaults = Vec::from_iter(defaults.filter(|(name, _)| launch.flag(name).is_none()));
        let mut effective = Launch { flags: launch.settings().to_vec(), ..Launch::default() };
        for flags in [flags, &mut effective.flags] {
            for (_, value) in flags.iter_mut() {
                *value = self.testbed.with_scheme(value);
            }
            add_defaults(flags, defaults.clone());
        }
        effective
    }

    fn url(&self, member: MemberIndex, port: u16) -> String {
        let address = self.testbed.kernel.addresses(host_of(member))[0];
        self.testbed.with_scheme(&format!("http://{address}:{port}"))
    }

    /// What a server's computing costs, if it takes time.
    fn processor(&self, member: MemberIndex, program: &Path) -> Option<Processor> {
        let costs = self.cpu_costs?;
        let symbols = symbols::Symbols::of(program);
        let is_go = symbols.functions.iter().any(|(_, name)| name == "runtime.main");
        // `casfrom_Gscanstatus` releases a goroutine's status, for which another thread may spin
        // without entering the kernel. So it is not counted, and no thread waits at its entry.
        let is_counted =
            |(_, name): &&(u64, String)| is_go && name != "runtime.casfrom_Gscanstatus";
        let nanos = |time: Duration| time.as_nanos() as u64;
        Some(Processor {
            cores: self.members[member].cores.unwrap_or(CORES),
            functions: symbols.functions.iter().filter(is_counted).map(|(at, _)| *at).collect(),
            per_thousand_calls: nanos(costs.per_thousand_calls),
            per_system_call: nanos(costs.per_system_call),
            per_kilobyte: nanos(costs.per_kilobyte),
        })
    }

    /// How long a server waits before it runs. Members that started together would tick together,
    /// and so split their votes far more often than those of a real cluster.
    fn start_delay(&self, member: MemberIndex, heartbeat_ms: u64) -> Duration {
        if self.starts_at_once {
            return Duration::ZERO;
        }
        let kernel = &self.testbed.kernel;
        let name = &self.testbed.names[member].0;
        let stream = format!("member/{name}/{}/delay", kernel.incarnation(host_of(member)));
        // The limit keeps a long interval from delaying the start by more than a second.
        let heartbeat = Duration::from_millis(heartbeat_ms.min(1_000));
        kernel.streams().stream(&stream).duration(Duration::ZERO, heartbeat)
    }

    /// Starts a server, which has a monitor, or a tool.
    pub(super) fn spawn(
        &mut self,
        member: MemberIndex,
        mut command: Command,
        monitor: Option<Monitor>,
    ) -> Result<(), WorldError> {
        self.testbed.need_idle(member)?;
        if command.wipes_disk {
            self.testbed.need_unmounted(member)?;
        }
        command.synced_renames = self.synced_renames.clone();
        command.inputs = self.inputs.clone();
        command.checkpoints = self.checkpoints.clone();
        command.loopback = Some(self.loopback_of(member));
        command.hostname = self.members[member].hostname.clone();
        command.coverage =
            self.coverage.clone().filter(|coverage| coverage.is_of(&command.program));
        command.reverted = self.reverted.clone().filter(|it| it.program == command.program);
        command.files.extend(self.members[member].files.clone());
        let process = Process::launch(&mut self.testbed, member, command);
        let mut process = process.map_err(|unavailable| cannot(unavailable.0))?;
        for &(ref name, value) in &self.variables {
            // Tools get no variables. A server without this one is skipped, because
            // `SandboxWorld::new` requires only that one of the run's servers has it.
            if monitor.is_some()
                && let Some(&address) = symbols::Symbols::of(&process.program).variables.get(name)
            {
                process.post(&protocol::Event::Store { address, value });
            }
        }
        let host = &mut self.members[member];
        host.running = Some(Running { process, monitor, role: None, is_stopping: false });
        host.log.lines.begin_process();
        host.output.clear();
        Ok(())
    }

    /// Hands an event of the kernel to a host's process, or to its monitor.
    pub(super) fn handle(&mut self, member: MemberIndex, event: Event) {
        let kernel = &mut self.testbed.kernel;
        let host = &mut self.members[member];
        let Some(running) = &mut host.running else { return };
        if let Event::Crashed = event {
            self.testbed.hosts[member].exit = Some(self.testbed.crashed(member));
            return self.reap(member);
        }
        if let Event::Task(Task::Crash) = event {
            return self.crash_at_stall(member);
        }
        // The monitor shares the process with the server. Its sockets have the tokens of clients.
        let is_for_monitor = matches!(event, Event::Task(Task::Probe))
            || socket_of(&event).is_some_and(|socket| *kernel.token(socket) >= FIRST_TOKEN);
        if is_for_monitor && let Some(monitor) = &mut running.monitor {
            let has_status = monitor.handle(kernel, event, &self.testbed.clients.credentials);
            if has_status {
                let Seen { cluster, leader, applied, .. } = monitor.seen;
                let at = Time(kernel.now().0);
                self.observer.answered(StatusSample { at, cluster, member, leader, applied });
            }
            host.identity = monitor.seen.identity.or(host.identity);
            return;
        }
        let mut reports = Vec::new();
        running.process.handle(kernel, event, &mut reports);
        for report in reports {
            self.report(member, report);
        }
    }

    fn report(&mut self, member: MemberIndex, report: Report) {
        let host = &mut self.members[member];
        let running = host.running.as_mut().expect("a process reports its end last");
        match (report, &mut running.monitor) {
            (Report::Printed(STDOUT, bytes), None) => host.output.extend(bytes),
            (Report::Printed(_, bytes), _) => {
                for line in host.log.complete_lines(&bytes) {
                    self.record_line(member, line);
                }
            }
            (Report::Synced, Some(monitor)) => {
                monitor.changed(&mut self.testbed.kernel);
                self.read_wal(member);
            }
            // The observer reads only the WALs of servers. Only applications are tapped, and only
            // their refusals are recorded. A server or a tool just gets the error number.
            (Report::Synced, None)
            | (Report::Traffic(..) | Report::Relayed(..) | Report::Refused(_), _) => {}
            (Report::Stalled(thread, span, stack), _) => self.stalled(member, thread, span, &stack),
            (Report::Exited(status), _) => self.exited(member, status),
            (Report::Unsupported(mut what, stack), _) => {
                what += &symbols::place(&running.process.program, &stack);
                self.testbed.kill(member);
                self.reap(member);
                let what = format!("{what}, for {}", self.testbed.names[member].0);
                self.testbed.happened.push_back(WorldEvent::Failed(cannot(what)));
            }
        }
    }

    /// Stores a line of a host's log, and updates the monitor and the observer with what it shows.
    fn record_line(&mut self, member: MemberIndex, line: String) {
        let now = self.now();
        let incarnation = self.testbed.restart_count(member);
        let host = &mut self.members[member];
        if let Some(Running { monitor: Some(monitor), role, .. }) = &mut host.running {
            if line.contains(READY) {
                monitor.seen.is_ready = true;
                self.observer.serves(now, member);
                monitor.changed(&mut self.testbed.kernel);
            } else if let Some(index) = log::installed_snapshot(&line) {
                monitor.installed(index);
            } else if line.contains(RESTORED) {
                self.observer.seen.installs.push((member, now));
            } else if line.contains(READ_INDEX_WAIT) {
                self.observer.seen.read_index_waits.push((member, now));
            } else if log::is_own_removal(&line) {
                monitor.seen.is_removed = true;
            } else if let Some(change) = log::transfer_change(&line) {
                let begins = change == log::Transfer::Begun;
                monitor.seen.transfers += if begins { 1 } else { -1 };
                self.observer.seen.transfers.push(SnapshotTransfer {
                    at: now,
                    sender: member,
                    begins,
                });
            } else if log::may_tell_role(&line)
                && let Some(next) = log::role(&log::parse(&line), *role, member, incarnation)
            {
                let next = role.insert(RaftState { at: now, ..next });
                monitor.logged(next);
                host.identity = Some(next.identity);
                self.evidence.roles.push(*next);
            }
        }
        host.log.lines.write(now, line);
    }

    /// Ends a process that has exited, and tells the runner. The end of any tool is reported as
    /// `Restored`, whichever command it has run.
    fn exited(&mut self, member: MemberIndex, status: Ending) {
        self.testbed.kill(member);
        let is_tool = self.members[member].runs_tool();
        self.reap(member);
        let printed = self.members[member].log.last_output();
        let exit = status.into_exit(|| {
            if is_tool { tool::exit_reason(printed.as_bytes()) } else { log::exit_reason(&printed) }
        });
        let event = if is_tool {
            WorldEvent::Restored { member, result: if exit.code == 0 { Ok(()) } else { Err(exit) } }
        } else {
            self.testbed.hosts[member].exit = Some(exit.clone());
            WorldEvent::Exited { member, exit }
        };
        self.testbed.happened.push_back(event);
    }

    /// Ends a guest's real process, if there is one, after recording what it leaves behind.
    pub(super) fn reap(&mut self, member: MemberIndex) {
        self.trace_memory(member);
        self.read_wal(member);
        let now = self.now();
        self.observer.ended(now, member);
        let host = &mut self.members[member];
        host.log.end_process(now);
        let Some(mut running) = host.running.take() else { return };
        running.process.write_back(&self.testbed.kernel);
        self.cpu_time += running.process.cpu_time();
    }

    /// Adds a guest's memory to the trace, if that is asked for.
    pub(super) fn trace_memory(&mut self, member: MemberIndex) {
        if self.testbed.hashes_memory
            && let Some(running) = &mut self.members[member].running
        {
            let hash = running.process.memory_hash();
            self.testbed.fact(("memory", member, hash));
        }
    }
}
