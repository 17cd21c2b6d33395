//! The event loop: owns the sockets, reports events to the node and performs its actions.
//!
//! The **node** is the member with its wire protocols, and does no I/O. A **turn** is one iteration
//! of the loop: it polls, accepts connections, continues TLS handshakes, and then runs some steps.
//! A **step** reads from the sockets, runs the node once, and writes to the sockets.

use std::io;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use detcd::config::Config;
use detcd::config::url::strip_scheme;
use detcd::driver::open::OpenError;
use detcd::member::DiskImage;
use detcd::member::io::Input;
use detcd::report::{Level, LogLine};
use detcd_wire::client::PortRole;
use detcd_wire::node::{Node, NodeAction, PEER_KEEP_ALIVE, Port};
use mio::net::UnixStream;
use mio::{Events, Poll, Token};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;

use crate::addresses::resolve_all;
use crate::clock::Clock;
use crate::files;
use crate::net::event_sources::{
    EventSources, FIRST_CONNECTION_TOKEN, FIRST_LISTENER_TOKEN, WAKER, served_client_urls,
};
use crate::net::resolver::{self, Dial, Resolver};
use crate::net::socket::{KEEP_ALIVE, Security, Stream};
use crate::net::sockets::Sockets;
use crate::notify;
use crate::security::admission::Caller;
use crate::security::side::Side;
use crate::telemetry::log::Log;
use crate::workers::{self, Message};

/// File descriptors reserved for files: a member that cannot open a file has to stop.
const RESERVED_FILES: usize = 50;

/// Limits on accepts per port and on node steps between polls, so that clients cannot starve peer
/// traffic.
const TURN_ACCEPTS: usize = 32;
const TURN_STEPS: usize = 8;

/// The most readiness events that one poll returns. The rest stay queued for the next.
const TURN_EVENTS: usize = 1024;

/// No further step begins once a turn has taken this long. Each step may use all the time budgets
/// of `Sockets`, so `TURN_STEPS` alone would allow long turns.
const TURN_TIME: Duration = Duration::from_millis(10);

/// The retry interval for accepting while at the connection limit.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// The state of the event loop.
pub struct Process {
    config: Config,
    log: Log,
    clock: Clock,
    poll: Poll,
    event_sources: EventSources,
    sockets: Sockets,
    resolver: Resolver,
    node: Node,
    /// The seed of the member's random numbers.
    seed: [u8; 32],
    /// The connection limit.
    connections_max: usize,
    /// How soon to retry accepting connections left in the backlog.
    accept_retry_in: Option<Duration>,
    /// Whether the process has begun to serve clients. From then on, it shuts down gracefully.
    is_ready: bool,
    /// The last signal that asked the process to stop.
    signal: Option<i32>,
}

/// How many connection slots a port must leave free. As slots run out, clients are refused first,
/// then metrics scrapes, then peers. The last slots are kept for outbound dials. Larger margins
/// protect the more important connections better, but leave fewer slots for clients.
fn reserved_slots(port: Port) -> usize {
    match port {
        Port::Peers => 50,
        Port::Clients(PortRole::Metrics) => 90,
        Port::Clients(_) => 100,
    }
}

impl Process {
    /// Listens, and begins to open the data directory.
    ///
    /// # Errors
    ///
    /// The exit code, if the ports cannot be opened or the system gives no entropy; the cause is
    /// logged.
    pub fn start(config: Config, mut log: Log) -> Result<Process, ExitCode> {
        let opened = EventSources::open(&config, &mut log).and_then(|(poll, event_sources)| {
            let sockets = Sockets::new(poll.registry().try_clone()?);
            Ok((poll, event_sources, sockets, entropy()?))
        });
        let (poll, event_sources, sockets, seed) = match opened {
            Ok(open) => open,
            Err(error) => {
                // etcd logs this message for a failed start even if discovery is not the cause.
                let line = LogLine::fatal("discovery failed");
                log.write(&line.with("error", error));
                return Err(ExitCode::FAILURE);
            }
        };
        Ok(Process {
            log,
            clock: Clock::start(),
            poll,
            event_sources,
            sockets,
            resolver: Resolver::new(resolve_all),
            node: Node::new(config.clone()),
            seed,
            connections_max: files::raise_limit().saturating_sub(RESERVED_FILES),
            accept_retry_in: None,
            is_ready: false,
            signal: None,
            config,
        })
    }

    /// Runs until the node stops.
    pub fn run(mut self) -> ExitCode {
        if let Err(error) = self.listen_for_signals() {
            self.log_error(Level::Warn, "cannot listen for signals", &error);
        }
        let mut events = Events::with_capacity(TURN_EVENTS);
        loop {
            if let Err(error) = self.poll.poll(&mut events, Some(self.poll_timeout()))
                && error.kind() != io::ErrorKind::Interrupted
            {
                self.log_error(Level::Fatal, "cannot poll sockets", &error);
                return ExitCode::FAILURE;
            }
            if self.accept_retry_in.take().is_some() {
                // There may be room now for connections left in the backlog.
                self.accept_all();
            }
            self.handle_events(&events);
            self.sockets.shake_hands(&mut self.node, self.clock);
            self.run_steps();
            if let Some(signal) = self.signal.filter(|_| !self.is_ready) {
                // Before the member is ready, a signal terminates the process at once. The code is
                // the one that a shell reports for it.
                return self.exit(128 + signal as u8);
            }
            if let Some(code) = self.node.core.exit().map(|stop| stop.exit_code) {
                return self.exit(code);
            }
        }
    }

    fn exit(self, code: u8) -> ExitCode {
        // Re-raise the signal so that the exit status shows it. PID 1 in a container cannot be
        // killed this way and exits normally.
        if let Some(signal) = self.signal.filter(|_| std::process::id() != 1) {
            // If this fails, the exit code remains.
            let _ = emulate_default_handler(signal);
        }
        ExitCode::from(code)
    }

    /// How long the next poll may wait: until the earliest deadline, or not at all if work is left.
    fn poll_timeout(&self) -> Duration {
        if self.sockets.has_more() || self.node.has_work() {
            return Duration::ZERO;
        }
        let due = self.node.next_deadline().min(self.sockets.next_deadline());
        let left = due.since(self.clock.monotonic());
        self.accept_retry_in.map_or(left, |time| time.min(left))
    }

    fn handle_events(&mut self, events: &Events) {
        for event in events {
            let Token(token) = event.token();
            match token.checked_sub(FIRST_CONNECTION_TOKEN) {
                Some(number) => self.sockets.wake(number as u32, event),
                None if event.token() == WAKER => {}
                None => self.accept_from(token - FIRST_LISTENER_TOKEN),
            }
        }
    }

    /// Accepts a bounded number of connections from the listener at `index`. If the node does not
    /// serve that port yet, they stay in the backlog until `accept_all` runs.
    fn accept_from(&mut self, index: usize) {
        let (port, _) = self.event_sources.listeners[index];
        if !self.node.accepts(port) {
            return;
        }
        for _ in 0..TURN_ACCEPTS {
            if self.sockets.count() + reserved_slots(port) >= self.connections_max {
                self.accept_retry_in.get_or_insert(ACCEPT_RETRY);
                return;
            }
            let (_, listener) = &mut self.event_sources.listeners[index];
            let (stream, address) = match listener.accept() {
                Ok(accepted) => accepted,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(_) => {
                    // The cause, such as a lack of file descriptors, may pass. It is not logged,
                    // and the other connections stay in the backlog until the retry.
                    self.accept_retry_in.get_or_insert(ACCEPT_RETRY);
                    return;
                }
            };
            let security = listener.security;
            self.add_inbound(port, security, stream, address);
        }
        // More connections may be waiting, and readiness is edge-triggered: retry in the next turn.
        self.accept_retry_in = Some(Duration::ZERO);
    }

    /// Registers an accepted connection with the node and the event loop.
    fn add_inbound(
        &mut self,
        port: Port,
        security: Security,
        stream: Stream,
        address: Option<SocketAddr>,
    ) {
        // The connection counts as plain until `secure` tells the node otherwise.
        let number = self.node.accept(port);
        if let Some(address) = address {
            self.node.set_address(number, address);
        }
        let now = self.clock.monotonic();
        if let Err(error) = self.sockets.add(number, stream, KEEP_ALIVE, None, now) {
            self.give_up(number, &error);
            return;
        }
        let caller = || Caller::new(&self.config.flags, port, address);
        match security {
            Security::Plain => {}
            Security::Tls => self.secure(number, caller()),
            Security::Either => self.sockets.detect_tls(number, caller()),
        }
    }

    /// Begins TLS on an inbound connection.
    fn secure(&mut self, number: u32, caller: Caller) {
        match self.event_sources.tls(Side::of(caller.port)).accept(caller.port) {
            Ok(session) => {
                self.node.secured(number);
                self.sockets.secure(number, session, caller, self.clock.monotonic());
            }
            Err(error) => self.give_up(number, &error),
        }
    }

    /// Closes an inbound connection that cannot be set up.
    fn give_up(&mut self, number: u32, error: &io::Error) {
        self.sockets.close(number);
        self.node.closed(number, "", self.clock.now());
        self.log_error(Level::Warn, "cannot accept a connection", error);
    }

    fn accept_all(&mut self) {
        for index in 0..self.event_sources.listeners.len() {
            self.accept_from(index);
        }
    }

    fn log_error(&mut self, level: Level, text: &str, error: &io::Error) {
        self.log.write(&LogLine::new(level, text).with("error", error));
    }

    /// Processes pending work, for at most `TURN_STEPS` steps.
    fn run_steps(&mut self) {
        let began = self.clock.monotonic();
        for _ in 0..TURN_STEPS {
            while let Ok(message) = self.event_sources.messages.try_recv() {
                self.handle_message(message);
            }
            self.sockets.read(&mut self.node, self.clock);
            for (connection, caller) in std::mem::take(&mut self.sockets.upgrades) {
                self.secure(connection, caller);
            }
            self.node.step(self.clock.now());
            for action in self.node.take_actions() {
                self.perform_action(action);
            }
            self.sockets.write(&mut self.node, self.clock);
            for (connection, time) in std::mem::take(&mut self.sockets.profiles) {
                workers::profile(connection, time, &self.event_sources.mailbox);
            }
            for (connection, lookup) in self.sockets.lookups.drain(..) {
                workers::check_caller(connection, lookup, &self.event_sources.mailbox);
            }
            self.log.write_all(&std::mem::take(&mut self.sockets.rejections));
            if !self.node.has_work() || self.clock.monotonic().since(began) >= TURN_TIME {
                return;
            }
        }
    }

    fn perform_action(&mut self, action: NodeAction) {
        let workers = &self.event_sources.workers;
        match action {
            NodeAction::Connect { connection, host, port, is_secure, is_unix } => {
                // The URL of a Unix socket has the same form, and `host:port` is then its path.
                let address = format!("{host}:{port}");
                let dial = Dial { connection, host, port, is_secure };
                if is_unix {
                    self.add_outbound(&dial, UnixStream::connect(address).map(Stream::Unix));
                } else if let Ok(address) = address.parse() {
                    self.add_outbound(&dial, self.connect(address));
                } else {
                    self.resolver.resolve(dial, &self.event_sources.mailbox);
                }
            }
            NodeAction::Close(number) => {
                self.sockets.chooser.ended(number);
                self.sockets.close(number);
            }
            NodeAction::Log(job) => workers.log(job),
            NodeAction::Database(job) => workers.database(job),
            NodeAction::CloseLog => workers.close_log(),
            NodeAction::Work(work) => workers.work(work),
            NodeAction::Resolve(host) => {
                resolver::resolve_for_member(host, &self.event_sources.mailbox)
            }
            NodeAction::LogLine(line) => self.log.write(&line),
            NodeAction::Ready => self.became_ready(),
            NodeAction::Trace(spans) => workers.trace(spans),
        }
    }

    fn connect(&self, peer: SocketAddr) -> io::Result<Stream> {
        Stream::connect(peer, self.config.local_address())
    }

    /// Registers the socket of a dial, or reports the failure to the node.
    fn add_outbound(&mut self, dial: &Dial, stream: io::Result<Stream>) {
        if let Err(error) = stream.and_then(|stream| self.try_add_outbound(dial, stream)) {
            self.node.closed(dial.connection, &error.to_string(), self.clock.now());
        }
    }

    fn try_add_outbound(&mut self, dial: &Dial, stream: Stream) -> io::Result<()> {
        if self.sockets.count() >= self.connections_max {
            return Err(io::Error::other("too many open files"));
        }
        let tls = if dial.is_secure {
            Some(self.event_sources.tls(Side::Peer).connect(&dial.host)?)
        } else {
            None
        };
        self.sockets.add(dial.connection, stream, PEER_KEEP_ALIVE, tls, self.clock.monotonic())
    }

    /// Starts serving clients.
    fn became_ready(&mut self) {
        // A signal has arrived first, so `run` ends the process after this turn.
        if self.signal.is_some() {
            return;
        }
        self.is_ready = true;
        self.log.write_all(&notify::ready());
        self.accept_all();
        for url in served_client_urls(&self.config) {
            let text = match Security::of(&url) {
                Security::Tls => "serving client traffic securely",
                _ => "serving client traffic insecurely; this is strongly discouraged!",
            };
            self.log.write(&LogLine::info(text).with("address", strip_scheme(&url)));
        }
    }

    fn listen_for_signals(&self) -> io::Result<()> {
        let mut signals = Signals::new([SIGINT, SIGTERM])?;
        let mailbox = self.event_sources.mailbox.clone();
        workers::spawn("signals", move || {
            for signal in signals.forever() {
                mailbox.send(Message::Signal(signal));
            }
        })
    }

    /// Handles a message from another thread.
    fn handle_message(&mut self, message: Message) {
        let now = self.clock.now();

        match message {
            Message::Founders(founders) => {
                if !self.config.discovery_srv.is_empty() {
                    self.event_sources
                        .tls_mut(Side::Peer)
                        .expect_domain(&self.config.discovery_srv);
                }
                self.node.core.discovered(founders);
            }
            Message::Opened(opened, lines) => {
                self.log.write_all(&lines);
                self.start_member(*opened);
            }
            Message::Log(done, lines, took) => {
                self.log.write_all(&lines);
                self.node.log_done(done, took);
            }
            Message::Database(done, lines, took) => {
                self.log.write_all(&lines);
                self.node.database_done(done, took);
            }
            Message::LogClosed(closed) => self.node.core.log_closed(closed),
            Message::LogLine(line) => self.log.write(&line),
            Message::Work(done) => self.node.core.submit(Input::WorkDone(Box::new(done))),
            Message::Profile(connection, profile) => self.node.profiled(connection, &profile),
            Message::DialResolved(name, found) => {
                for dial in self.resolver.take_waiting(&name) {
                    let stream = match &found {
                        Ok(all) => {
                            let address = self.sockets.chooser.choose(dial.connection, all);
                            self.connect(address)
                        }
                        Err(error) => Err(io::Error::other(error.clone())),
                    };
                    self.add_outbound(&dial, stream);
                }
            }
            Message::ResolvedForMember(resolution) => {
                self.node.core.submit(Input::Resolved(Box::new(resolution)))
            }
            Message::CallerChecked(connection, found) => {
                self.sockets.caller_checked(&mut self.node, connection, found, now);
            }
            Message::Signal(signal) if !self.is_ready => self.signal = Some(signal),
            Message::Signal(signal) => {
                let text = "received signal; shutting down";
                let name = if signal == SIGINT { "interrupt" } else { "terminated" };
                self.log.write(&LogLine::info(text).with("signal", name));
                self.signal = Some(signal);
                // Refused clients try another member at once. Peer listeners come first in the
                // list, so their indices stay valid.
                self.event_sources.listeners.retain(|(port, _)| *port == Port::Peers);
                self.node.shut_down(now);
            }
        }
    }

    /// Starts the member once the data directory is read.
    fn start_member(&mut self, opened: Result<DiskImage, OpenError>) {
        self.node.opened(opened, self.seed, self.clock.now());
        // Metrics need a member. There is none if the data directory was refused.
        if self.node.member().is_none() {
            return;
        }
        for url in self.config.flags.list("listen-metrics-urls") {
            self.log.write(&LogLine::info("serving metrics").with("address", url));
        }
        self.accept_all();
    }
}

/// Reads a seed from the OS.
fn entropy() -> io::Result<[u8; 32]> {
    let mut seed = [0; 32];
    io::Read::read_exact(&mut std::fs::File::open("/dev/urandom")?, &mut seed)?;
    Ok(seed)
}
