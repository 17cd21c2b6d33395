//! A member's process on a simulated host. The host provides connections and clocks, detsim
//! provides the disk, and everything in between is `detcd`'s production code.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use detcd::config::Config;
use detcd::config::flags::parse;
use detcd::driver::disk::{DatabaseDone, Lane, LogDone};
use detcd::driver::open::{self, OpenSettings};
use detcd::driver::workers::DatabaseWorker;
use detcd::member::io::Input;
use detcd::member::work::WorkDone;
use detcd::storage::backend::{BoltEngine, Failure, LogStore};
use detcd::storage::bolt::BoltOptions;
use detcd::storage::disk::Disk;
use detcd::storage::wal::WalSettings;
use detcd_wire::client::PortRole;
use detcd_wire::node::{Node, NodeAction, Port};
use detsim::disk::{Time, VirtualDisk};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::host::{Sleep, TcpListener, TcpStream, now, sleep};

/// The size of one read from a connection.
const READ_BYTES: usize = 1 << 14;

type Pending<T> = Pin<Box<dyn Future<Output = T>>>;

/// A listening port and its pending accept.
struct Acceptor {
    port: Port,
    listener: Rc<TcpListener>,
    next: Pending<io::Result<TcpStream>>,
}

impl Acceptor {
    async fn open(port: Port, number: u16) -> io::Result<Acceptor> {
        let listener = Rc::new(TcpListener::bind(("0.0.0.0", number)).await?);
        let next = Acceptor::next(&listener);
        Ok(Acceptor { port, listener, next })
    }

    fn next(listener: &Rc<TcpListener>) -> Pending<io::Result<TcpStream>> {
        let listener = Rc::clone(listener);
        Box::pin(async move { listener.accept().await.map(|(stream, _)| stream) })
    }
}

struct Connection {
    stream: TcpStream,
    input: BytesMut,
}

impl Connection {
    fn new(stream: TcpStream) -> Connection {
        Connection { stream, input: BytesMut::new() }
    }
}

/// The result of a worker's job.
enum Done {
    Log(Result<LogDone, Failure>),
    Database(Result<DatabaseDone, Failure>),
    Work(WorkDone),
}

/// The process.
pub(super) struct Process {
    name: &'static str,
    node: Node,
    disk: VirtualDisk,
    log: LogStore,
    database: DatabaseWorker,
    acceptors: Vec<Acceptor>,
    calls: Vec<(u32, Pending<io::Result<TcpStream>>)>,
    connections: BTreeMap<u32, Connection>,
    /// Job results with their completion times.
    done: Vec<(Time, Done)>,
    alarm: Pin<Box<Sleep>>,
}

/// The configuration of a member of a new cluster. Each member's name is also its host name.
pub(super) fn config(name: &str, members: &[&str]) -> Config {
    let urls = members.iter().map(|name| format!("{name}=http://{name}:2380"));
    let flags = [
        ("name", name.to_owned()),
        ("data-dir", name.to_owned()),
        ("initial-advertise-peer-urls", format!("http://{name}:2380")),
        ("advertise-client-urls", format!("http://{name}:2379")),
        ("initial-cluster", urls.collect::<Vec<_>>().join(",")),
    ];
    parse(&flags.map(|(flag, value)| (flag.to_owned(), value))).expect("these flags are fine")
}

impl Process {
    /// Starts the member from its disk and runs until it stops.
    pub(super) async fn run(
        name: &'static str,
        config: Config,
        disk: VirtualDisk,
    ) -> io::Result<()> {
        let files: Arc<dyn Disk> = Arc::new(disk.clone());
        let engine = Some(Rc::new(BoltEngine::new(BoltOptions::ETCD)) as Rc<_>);
        let settings = OpenSettings { engine, wal: WalSettings::ETCD, locate: str::to_owned };
        let mut lines = Vec::new();
        disk.begin(Time(now().monotonic.as_nanos()));
        let opened = open::open(&files, &config, &settings, &mut lines)
            .map_err(|error| io::Error::other(format!("{name} does not start: {error:?}")))?;
        let mut node = Node::new(config);
        node.opened(Ok(opened.image), [name.as_bytes()[1]; 32], now());
        let acceptors = vec![
            Acceptor::open(Port::Peers, 2380).await?,
            Acceptor::open(Port::Clients(PortRole::All), 2379).await?,
        ];
        let process = Process {
            name,
            node,
            disk,
            log: opened.log,
            database: opened.database.expect("it was opened with an engine"),
            acceptors,
            calls: Vec::new(),
            connections: BTreeMap::new(),
            done: Vec::new(),
            alarm: Box::pin(sleep(Duration::ZERO)),
        };
        process.await
    }

    /// Accepts incoming connections and completes outgoing ones.
    fn connect(&mut self, cx: &mut Context<'_>) {
        for index in 0..self.acceptors.len() {
            let acceptor = &mut self.acceptors[index];
            while self.node.accepts(acceptor.port)
                && let Poll::Ready(stream) = acceptor.next.as_mut().poll(cx)
            {
                acceptor.next = Acceptor::next(&acceptor.listener);
                if let Ok(stream) = stream {
                    let number = self.node.accept(acceptor.port, false);
                    self.connections.insert(number, Connection::new(stream));
                }
            }
        }
        for (number, mut call) in std::mem::take(&mut self.calls) {
            match call.as_mut().poll(cx) {
                Poll::Pending => self.calls.push((number, call)),
                Poll::Ready(Ok(stream)) => {
                    self.connections.insert(number, Connection::new(stream));
                }
                Poll::Ready(Err(error)) => self.node.closed(number, &error.to_string(), now()),
            }
        }
    }

    fn finish_jobs(&mut self) {
        let now = now();
        let is_due = |(at, _): &(Time, Done)| at.0 <= now.monotonic.as_nanos();
        let (due, later): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.done).into_iter().partition(is_due);
        self.done = later;
        for (_, done) in due {
            match done {
                Done::Log(done) => self.node.log_done(done, Duration::ZERO),
                Done::Database(done) => self.node.database_done(done, Duration::ZERO),
                Done::Work(done) => self.node.core.submit(Input::WorkDone(Box::new(done))),
            }
        }
    }

    fn read(&mut self, cx: &mut Context<'_>) {
        let mut buffer = [0; READ_BYTES];
        let mut lost = Vec::new();
        for (number, Connection { stream, input }) in &mut self.connections {
            while self.node.wants_read(*number) {
                let mut read = ReadBuf::new(&mut buffer);
                match Pin::new(&mut *stream).poll_read(cx, &mut read) {
                    Poll::Pending => break,
                    Poll::Ready(Ok(())) if !read.filled().is_empty() => {
                        input.extend_from_slice(read.filled());
                        self.node.receive(*number, input, now());
                    }
                    Poll::Ready(end) => {
                        let why = end.map_or_else(|error| error.to_string(), |()| "EOF".to_owned());
                        lost.push((*number, why));
                        break;
                    }
                }
            }
        }
        self.close_lost(lost);
    }

    fn close_lost(&mut self, lost: Vec<(u32, String)>) {
        for (number, why) in lost {
            self.connections.remove(&number);
            self.node.closed(number, &why, now());
        }
    }

    fn write(&mut self, cx: &mut Context<'_>) {
        let mut lost = Vec::new();
        for (number, Connection { stream, input }) in &mut self.connections {
            let mut has_written = false;
            let end = loop {
                self.node.receive(*number, input, now());
                let Some(output) = self.node.output(*number, now()) else {
                    break Some("closed".to_owned());
                };
                if output.is_empty() {
                    break self.node.is_over(*number).then(|| "closed".to_owned());
                }
                match Pin::new(&mut *stream).poll_write(cx, output) {
                    Poll::Pending => break None,
                    Poll::Ready(Ok(written)) => {
                        output.drain(..written);
                        self.node.wrote(*number, written, now());
                        has_written = true;
                    }
                    Poll::Ready(Err(error)) => break Some(error.to_string()),
                }
            };
            // Some hosts buffer writes until they are flushed.
            let sent = has_written.then(|| Pin::new(&mut *stream).poll_flush(cx));
            let broken = match sent {
                Some(Poll::Ready(Err(error))) => Some(error.to_string()),
                _ => None,
            };
            lost.extend(end.or(broken).map(|why| (*number, why)));
        }
        self.close_lost(lost);
    }

    fn perform_action(&mut self, order: NodeAction) {
        let begun = Time(now().monotonic.as_nanos());
        match order {
            NodeAction::Connect { connection, host, port, .. } => {
                let port = port.parse().expect("the flags had numbers");
                let call = async move { TcpStream::connect((host.as_str(), port)).await };
                self.calls.push((connection, Box::pin(call)));
            }
            NodeAction::Close(number) => {
                self.connections.remove(&number);
                self.calls.retain(|(called, _)| *called != number);
            }
            NodeAction::Log(job) => {
                self.disk.begin_in(Lane::Log as usize, begun);
                let done = Done::Log(self.log.perform(job));
                self.done.push((self.disk.completion_in(Lane::Log as usize), done));
            }
            NodeAction::Database(job) => {
                self.disk.begin_in(Lane::Database as usize, begun);
                let done = Done::Database(self.database.perform(job));
                self.done.push((self.disk.completion_in(Lane::Database as usize), done));
            }
            NodeAction::Work(work) => self.done.push((begun, Done::Work(work.run()))),
            NodeAction::Resolve(host) => unreachable!("all flags spell {host} alike"),
            // These members are never shut down gracefully.
            NodeAction::CloseLog | NodeAction::Ready | NodeAction::Trace(_) => {}
            NodeAction::LogLine(line) => println!("{:?} {}: {line:?}", now().monotonic, self.name),
        }
    }
}

impl Future for Process {
    type Output = io::Result<()>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            self.connect(cx);
            self.finish_jobs();
            self.read(cx);
            self.node.step(now());
            let orders = self.node.take_actions();
            let is_idle = orders.is_empty();
            orders.into_iter().for_each(|order| self.perform_action(order));
            self.write(cx);
            if let Some(code) = self.node.core.exit().map(|stop| stop.exit_code) {
                return Poll::Ready(Err(io::Error::other(format!("exit code {code}"))));
            }
            if !is_idle || self.node.has_work() {
                continue;
            }
            let done = self.done.iter().map(|(at, _)| at.0).min().unwrap_or(u64::MAX);
            let due = self.node.next_deadline().as_nanos().min(done);
            let wait = Duration::from_nanos(due.saturating_sub(now().monotonic.as_nanos()));
            self.alarm = Box::pin(sleep(wait));
            if self.alarm.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
        }
    }
}
