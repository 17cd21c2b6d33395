//! Runs users' applications in the sandbox, beside the members of the loop or the sandbox world.

mod disks;
mod kubernetes;
mod sidecars;
mod world;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use detsim_client::app::{self, Output, Stream};
use detsim_client::tap::Taps;
use detsim_guest::protocol::{CLAIMS, STDOUT};
use detsim_hosts::{Event, OnKernel, member_on};
use detsim_language::capability::Capability;
use detsim_record::MemberIndex;
use detsim_servers::tls::Tls;
use detsim_world::{AppEvent, Program, WorldError, WorldEvent};

use self::disks::Databases;
use self::kubernetes::Relay;
use self::sidecars::Commands;
use crate::affinity::Pinned;
use crate::process::{
    CERTIFICATES, Command, Ending, Process, Report, Traffic, Userland, WORK, is_code, lexical,
};
use crate::symbols;
use crate::{Checkpoints, Inputs, probe};

/// The device to which an application's assertion SDK writes.
const SDK_DEVICE: &str = "/dev/claims";

/// Placeholders are replaced only in files up to this size. A larger file is assumed to be data.
const CONFIGURATION_BYTES_MAX: u64 = 1 << 20;

/// A world that also runs applications. It must stay on the thread that has made it.
#[derive(Debug)]
pub struct WithApps<W> {
    /// This field precedes `inner`, so that it is dropped first. The inner world may have pinned
    /// the thread earlier, and must unpin it last.
    _pinned: Option<Pinned>,
    inner: W,
    tls: Option<&'static Tls>,
    inputs: Arc<Inputs>,
    /// The checkpoints that its applications share with those of other runs.
    pub checkpoints: Option<Arc<Checkpoints>>,
    apps: BTreeMap<MemberIndex, AppHost>,
    /// The decoders of the applications' connections, by host and by the guest's socket number.
    taps: Taps<(MemberIndex, u32)>,
    /// The connections between applications, each with the callee's host.
    between_apps: BTreeMap<(MemberIndex, u32), MemberIndex>,
    /// Events that `advance` has not returned yet. They precede those of the inner world.
    happened: VecDeque<WorldEvent>,
    /// The processor time of the processes that have ended.
    cpu_time: Duration,
    /// The checksums of the real machine's files that the ended processes have read.
    checksums_read: BTreeSet<String>,
    /// The commands that sidecars have forwarded, and that wait for an answer.
    commands: Commands,
    /// The relay between Kubernetes controllers and their API server.
    relay: Relay,
}

#[derive(Debug, Default)]
struct AppHost {
    process: Option<Process>,
    output: Output,
    /// Its process has exited with code 0, and is not reaped yet.
    has_succeeded: bool,
    /// The sandbox has refused its process something. The process's last words are then reported,
    /// because they may show what the refusal has caused.
    was_refused: bool,
    /// If it is a sidecar, the member on whose host it runs.
    on: Option<MemberIndex>,
    /// The databases on its disk that the runner has been told of.
    databases: Databases,
}

impl<W: OnKernel> WithApps<W> {
    /// Adds applications to a world without hosts. With `tls`, they find its certificates.
    pub fn new(mut inner: W, tls: Option<&'static Tls>, inputs: Arc<Inputs>) -> WithApps<W> {
        let capabilities = &mut inner.testbed_mut().capabilities;
        match probe() {
            Ok(_) => capabilities.grant(Capability::Apps),
            Err(unavailable) => capabilities.deny(Capability::Apps, unavailable.to_string()),
        }
        WithApps {
            _pinned: Pinned::current_thread(),
            inner,
            tls,
            inputs,
            checkpoints: None,
            apps: BTreeMap::new(),
            taps: Taps::default(),
            between_apps: BTreeMap::new(),
            happened: VecDeque::new(),
            cpu_time: Duration::ZERO,
            checksums_read: BTreeSet::new(),
            commands: Commands::default(),
            relay: Relay::default(),
        }
    }

    /// The state of a host, which must be an application's.
    fn app(&mut self, host: MemberIndex) -> &mut AppHost {
        self.apps.get_mut(&host).expect("it is an application's host")
    }

    /// The error for an application that needs what the sandbox lacks. `what` follows "cannot".
    fn unsupported(&self, what: &str, host: MemberIndex) -> WorldError {
        let name = &self.inner.members()[host.0].0;
        let what = format!("{what}, for {name}; `--world process` runs any program");
        WorldError::Unsupported { world: self.inner.name(), what }
    }

    /// Describes an application's process. Fails if its program or one of its files is missing.
    fn command(&self, program: &Program) -> Result<Command, WorldError> {
        self.check_program(program)?;
        let mut files = Command::certificates(self.tls);
        files.extend(program.texts.iter().map(|(path, text)| (path.clone(), text.clone().into())));
        files.extend(program.files.iter().filter_map(|name| self.filled_in(name, program)));
        let Program { arguments, environment, .. } =
            program.with_certificates(&format!("/{CERTIFICATES}"));
        let sdk_output = (app::SDK_OUTPUT.to_owned(), SDK_DEVICE.to_owned());
        let environment = environment.into_iter().chain([sdk_output]);
        Ok(Command {
            program: program.name.clone().into(),
            inputs: self.inputs.clone(),
            checkpoints: self.checkpoints.clone(),
            userland: Some(Userland { named: program.files.clone(), ..Userland::default() }),
            arguments,
            environment: environment.map(|(name, value)| format!("{name}={value}")).collect(),
            files,
            is_tapped: true,
            cpus: program.cpus,
            ..Command::default()
        })
    }

    /// Replaces the program's placeholders in a file. Returns the file's path in the guest and its
    /// new content, or `None` if nothing changes. Code is left as it is, because `${name}` may be
    /// one of its own variables.
    fn filled_in(&self, name: &str, program: &Program) -> Option<(String, bytes::Bytes)> {
        let input = self.inputs.look_up(name)?;
        let is_executable = input.mode & 0o111 != 0;
        if is_executable || is_code(name) || input.length > CONFIGURATION_BYTES_MAX {
            return None;
        }
        let (path, _) = self.inputs.open(name)?;
        // A directory or a binary file has no placeholders.
        let text = std::fs::read_to_string(path).ok()?;
        let filled = detsim_language::apps::replace(&text, &program.placeholders);
        (filled != text).then(|| (lexical(WORK, name), filled.into()))
    }

    fn start_app(
        &mut self,
        host: MemberIndex,
        program: &Program,
        wipes_disk: bool,
    ) -> Result<(), WorldError> {
        assert!(self.app(host).process.is_none(), "the runner starts one process at a time");
        let mut command = Command { wipes_disk, ..self.command(program)? };
        self.equip_sidecar(host, &mut command);
        self.equip_for_kubernetes(host, program, &mut command);
        let process = Process::launch(self.testbed_mut(), host, command);
        let process = process.map_err(|unavailable| self.unsupported(&unavailable.0, host))?;
        self.testbed_mut().hosts[host].exit = None;
        let app = self.app(host);
        app.process = Some(process);
        app.output.begin_process();
        self.listen_for_commands(host);
        Ok(())
    }

    /// Hands an event of the kernel to an application's process, unless it belongs to a command
    /// that a sidecar forwards.
    fn handle(&mut self, host: MemberIndex, event: Event) {
        if let Event::Crashed = event {
            let exit = self.testbed_mut().crashed(host);
            return self.killed(host, exit);
        }
        let Some(event) = self.receive_command(host, event) else { return };
        let process = self.apps.get_mut(&host).and_then(|app| app.process.as_mut());
        let mut reports = Vec::new();
        let kernel = &mut self.inner.testbed_mut().kernel;
        process.expect("only processes have events").handle(kernel, event, &mut reports);
        for report in reports {
            self.report(host, report);
        }
    }

    /// Turns a report of an application's process into events for the runner.
    fn report(&mut self, host: MemberIndex, report: Report) {
        let now = self.inner.now();
        let events = match report {
            Report::Printed(stream, bytes) => {
                let stream = match stream {
                    STDOUT => Stream::Out,
                    CLAIMS => Stream::Sdk,
                    _ => Stream::Error,
                };
                self.app(host).output.write(stream, &bytes, app::When { earliest: now, now })
            }
            Report::Traffic(socket, traffic) => self.decode_traffic((host, socket), traffic),
            Report::Relayed(socket, traffic) => return self.pass_on((host, socket), traffic),
            Report::Refused(what) => {
                self.app(host).was_refused = true;
                vec![AppEvent::Refused(what)]
            }
            Report::Synced => return self.find_databases(host),
            // Only the threads of members are given stalls.
            Report::Stalled(..) => return,
            Report::Exited(status) => {
                self.testbed_mut().kill(host);
                self.app(host).has_succeeded = status == Ending::Code(0);
                self.reap(host);
                let exit = status.into_exit(|| self.app(host).output.last_words());
                self.testbed_mut().hosts[host].exit = Some(exit.clone());
                return self.happened.push_back(WorldEvent::Exited { member: host, exit });
            }
            Report::Unsupported(what, stack) => {
                let program = &self.app(host).process.as_ref().expect("it has reported").program;
                let what = what + &symbols::place(program, &stack);
                self.testbed_mut().kill(host);
                self.reap(host);
                return self.happened.push_back(WorldEvent::Failed(self.unsupported(&what, host)));
            }
        };
        self.queue_events(host, events);
    }

    /// Decodes the traffic on a connection that an application has dialed. `name` is the
    /// application's host, and the guest's number for the socket.
    fn decode_traffic(&mut self, name: (MemberIndex, u32), traffic: Traffic) -> Vec<AppEvent> {
        let mut events = match traffic {
            Traffic::Connected(peer) => {
                let member = member_on(peer);
                // Connections to members and to other applications are decoded. Those to the
                // application's own host are not.
                if !self.apps.contains_key(&member) {
                    self.taps.open(name, member);
                } else if member != name.0 {
                    self.taps.open(name, member);
                    self.between_apps.insert(name, member);
                    return vec![AppEvent::Dialed(member)];
                }
                Vec::new()
            }
            Traffic::Sent(bytes) => self.taps.sent(&name, &bytes),
            Traffic::Received(bytes) => self.taps.received(&name, &bytes),
            Traffic::Closed => {
                self.between_apps.remove(&name);
                self.taps.close(&name)
            }
        };
        // Undecodable traffic to another application is reported separately, because it cannot hide
        // a write to the cluster. `Unread` is always the last event, because it closes the tap.
        if let Some(last @ AppEvent::Unread(_)) = events.last_mut()
            && let Some(callee) = self.between_apps.get(&name)
        {
            *last = AppEvent::UnreadCallee(*callee);
        }
        events
    }

    /// Queues an application's events for the runner.
    fn queue_events(&mut self, host: MemberIndex, events: Vec<AppEvent>) {
        let of_host = |event| WorldEvent::App { host: Some(host), event };
        self.happened.extend(events.into_iter().map(of_host));
    }

    /// Cleans up after an application that the simulation has ended: reports its last events, and
    /// ends its real process. Does nothing if it has no process.
    fn reap(&mut self, host: MemberIndex) {
        let Some(mut process) = self.app(host).process.take() else { return };
        if self.testbed().hashes_memory {
            self.testbed_mut().fact(("memory", host, process.memory_hash()));
        }
        process.write_back(&self.testbed().kernel);
        self.checksums_read.extend(process.files_read().iter().cloned());
        self.commands.forget(host);
        self.relay.forget(host);
        self.find_databases(host);
        self.cpu_time += process.cpu_time();
        let now = self.inner.now();
        let mut events = self.taps.close_all(|(owner, _)| *owner == host);
        self.between_apps.retain(|(owner, _), _| *owner != host);
        let app = self.app(host);
        events.extend(
            app.output.end_process(
                app::When { earliest: now, now },
                std::mem::take(&mut app.has_succeeded),
            ),
        );
        if app.on.is_some() {
            events.push(AppEvent::Executed(std::mem::take(&mut process.script.commands)));
        }
        if std::mem::take(&mut app.was_refused) {
            events.push(AppEvent::LastWords(app.output.last_words()));
        }
        self.queue_events(host, events);
    }
}
