//! A deterministic simulation of hosts, clocks, disks and TCP, for programs of any kind.
//!
//! A simulated program, or *guest*, is a state machine. The code that owns the [`Kernel`] takes
//! [`Event`]s from [`Kernel::next`] and passes them to the guest. The guest responds by calling the
//! kernel, as a process does with `epoll_wait` and system calls. Other methods inject faults.
//!
//! A run is a function of the seed and the calls. Time moves only in `next`. Simultaneous events
//! happen in the order in which they were scheduled. Every link and disk has its own random
//! stream, so traffic on one does not change the random choices of another.
//!
//! ```
//! use detsim_kernel::net::LinkQuality;
//! use detsim_kernel::{Event, Kernel, Settings, Time};
//!
//! let mut kernel: Kernel<&str, ()> = Kernel::new(Settings::new(7));
//! let server = kernel.add_host("server", |_| LinkQuality::LAN);
//! let client = kernel.add_host("client", |_| LinkQuality::LAN);
//! kernel.spawn(server);
//! kernel.spawn(client);
//! kernel.listen(server, "10.0.0.1:80", 0).expect("the address is free");
//! kernel.connect(client, "10.0.0.1:80".to_owned(), 0);
//! let mut received = Vec::new();
//! while let Some((_, event)) = kernel.next(Time::NEVER) {
//!     match event {
//!         Event::Writable(socket) => kernel.send(socket, "hello", 5),
//!         Event::Message(_, message) => received.push(message),
//!         _ => {}
//!     }
//! }
//! assert_eq!(received, ["hello"]);
//! ```

pub mod clock;
pub mod disk;
pub mod effects;
mod host;
pub mod net;
mod queue;
pub mod seed;
mod storage;
pub mod trace;

use std::hash::Hasher;

use bytes::Bytes;

pub use self::clock::{Monotonic, Time};
use self::disk::{Disk, DiskTimes};
use self::host::Host;
use self::net::{CloseReason, LinkQuality, Network, Segment, SocketId};
use self::queue::Queue;
use self::seed::Streams;
pub use self::storage::{CrashPoint, Side};
use self::trace::{Trace, TraceHasher};

/// A host, and the process that runs on it. Hosts are numbered from 0 in the order of `add_host`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostId(pub usize);

/// This many events at one instant indicate a livelock: a guest keeps asking to be woken.
const EVENTS_AT_ONCE_MAX: u32 = 1_000_000;

/// The parameters of a kernel.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The seed.
    pub seed: u64,
    /// How long disk operations take.
    pub disk: DiskTimes,
    /// A fixed TCP window, in place of Linux's growing ones. A socket is then writable while fewer
    /// of its bytes are in flight or unread.
    pub window_bytes: Option<u64>,
}

impl Settings {
    /// Good disks, and Linux's windows.
    pub const fn new(seed: u64) -> Settings {
        Settings { seed, disk: DiskTimes::SSD, window_bytes: None }
    }
}

/// An event that a process must handle. `M` is the type of messages, and `T` is the type of tasks.
#[derive(Debug, PartialEq, Eq)]
pub enum Event<M, T> {
    /// A listener has accepted a connection. The new socket inherits the listener's token.
    Accepted(SocketId),
    /// A connection is established, or its window has opened again.
    Writable(SocketId),
    /// Bytes have arrived. They take up the window until `Kernel::consume`.
    Bytes(SocketId, Bytes),
    /// A message has arrived.
    Message(SocketId, M),
    /// Nothing more will arrive. The process still has to close the socket.
    Closed(SocketId, CloseReason),
    /// The deadline set with `Kernel::set_deadline` has been reached.
    Deadline,
    /// A task scheduled with `Kernel::schedule` is due.
    Task(T),
    /// The operations of this disk lane are complete.
    DiskDone(usize),
    /// The disk no longer hangs.
    DiskRecovered,
    /// The process was killed at the disk operation chosen with `Kernel::set_crash_point`.
    Crashed,
}

/// An entry of the event queue. Entries cannot be cancelled, so each is checked when it is due.
#[derive(Debug)]
enum Scheduled<M, T> {
    /// A segment reaches the host of a socket.
    Segment(SocketId, Segment<M>),
    /// A segment reaches the host of a socket after crossing the external network (the carrier).
    Carried(SocketId, Segment<M>),
    /// A socket sends or repeats its SYN. The number is the time of its first SYN.
    Syn(SocketId, u64),
    /// An acknowledgement makes room in a socket's congestion window.
    Flush(SocketId),
    /// A socket may have to probe its connection, or to give it up.
    Timeout(SocketId),
    /// The deadline of a process may have been reached.
    Deadline(HostId),
    /// A task is due. It is dropped unless the process with this incarnation number still runs.
    Task(HostId, u32, T),
    /// A disk lane may be done.
    Disk(HostId, usize),
    /// The process with this incarnation number may have reached its crash point.
    Crash(HostId, u32),
    /// A process may take the events that wait for it.
    Runnable(HostId),
}

/// Hosts and the network between them, on one virtual clock. Sockets carry bytes, or messages of
/// the type `M`, which cost no encoding. Processes schedule tasks of the type `T` for themselves.
///
/// Each host runs at most one process, so a `HostId` also identifies the process. For more
/// processes on one machine, see [`Kernel::make_sidecar`]. Methods panic on a host of another
/// kernel. Methods that act for a process require that the host has one, and may panic otherwise.
#[derive(Debug)]
pub struct Kernel<M, T> {
    /// The trace of all events. Simulated programs add their own entries.
    pub trace: Trace,
    settings: Settings,
    streams: Streams,
    now: u64,
    /// The number of events at the current instant.
    events_at_once: u32,
    queue: Queue<Scheduled<M, T>>,
    hosts: Vec<Host<M, T>>,
    network: Network<M>,
}

impl<M, T> Kernel<M, T> {
    /// A kernel without hosts, at time zero.
    pub fn new(settings: Settings) -> Kernel<M, T> {
        let streams = Streams::new(settings.seed);
        Kernel {
            trace: Trace::default(),
            network: Network::new(&streams),
            settings,
            streams,
            now: 0,
            events_at_once: 0,
            queue: Queue::default(),
            hosts: Vec::new(),
        }
    }

    /// Adds a host with an empty disk. Its name selects its random streams. `links` gives the
    /// quality of the healthy link to each host, itself included.
    ///
    /// # Panics
    ///
    /// If another host has this name.
    pub fn add_host(&mut self, name: &str, links: impl Fn(HostId) -> LinkQuality) -> HostId {
        assert!(self.hosts.iter().all(|host| host.name != name), "two hosts are named {name}");
        let mut stream = self.streams.stream(&format!("disk/{name}"));
        let disk = Disk::new(self.settings.disk, stream.split());
        self.hosts.push(Host::new(HostId(self.hosts.len()), name, disk, stream));
        let names: Vec<&str> = self.hosts.iter().map(|host| &*host.name).collect();
        self.network.links.add_host(&self.streams, &names, links);
        HostId(self.hosts.len() - 1)
    }

    /// The virtual time.
    pub fn now(&self) -> Time {
        Time(self.now)
    }

    /// The random streams of the run.
    pub fn streams(&self) -> &Streams {
        &self.streams
    }

    /// How many entries the event queue has had.
    pub fn scheduled(&self) -> u64 {
        self.queue.scheduled()
    }

    /// A hash of the trace, of the time and host of each event, and of all disk operations.
    pub fn hash(&self) -> u64 {
        let mut hasher = TraceHasher::default();
        hasher.write_u64(self.now);
        hasher.write_u64(self.trace.hash());
        for host in &self.hosts {
            hasher.write_u64(host.storage.disk.trace_hash());
        }
        hasher.finish()
    }

    /// Advances time to the next event that a process has to handle, but not past `until`.
    /// If there is no such event, time advances to `until`, and the result is `None`. So
    /// after `None` for `Time::NEVER`, the simulation cannot continue.
    ///
    /// # Panics
    ///
    /// After a million events at one instant.
    pub fn next(&mut self, until: Time) -> Option<(HostId, Event<M, T>)> {
        while let Some((at, scheduled)) = self.queue.pop_until(until.0) {
            self.events_at_once = if at == self.now { self.events_at_once + 1 } else { 0 };
            assert!(self.events_at_once < EVENTS_AT_ONCE_MAX, "time stands still at {at} ns");
            self.now = at;
            if let Some((host, event)) = self.handle_entry(scheduled) {
                self.trace.event(at, host.0);
                return Some((host, event));
            }
        }
        self.now = self.now.max(until.0);
        None
    }

    /// Handles an entry of the queue that is due. Returns the resulting event if a process can take
    /// it now.
    fn handle_entry(&mut self, scheduled: Scheduled<M, T>) -> Option<(HostId, Event<M, T>)> {
        let (host, event) = match scheduled {
            Scheduled::Segment(socket, segment) => {
                let segment = self.hand_to_carrier(socket, segment)?;
                self.arrive(socket, segment)?
            }
            Scheduled::Carried(socket, segment) => self.arrive(socket, segment)?,
            Scheduled::Syn(socket, since) => self.try_connect(socket, since)?,
            Scheduled::Flush(socket) => {
                self.flush(socket);
                return None;
            }
            Scheduled::Timeout(socket) => {
                self.handle_timeout(socket);
                return None;
            }
            Scheduled::Deadline(host) => (host, self.handle_deadline(host)?),
            Scheduled::Task(host, incarnation, task) => {
                if !self.runs(host, incarnation) {
                    return None;
                }
                (host, Event::Task(task))
            }
            Scheduled::Disk(host, lane) => (host, self.disk_done(host, lane)?),
            Scheduled::Crash(host, incarnation) => return self.crash(host, incarnation),
            Scheduled::Runnable(host) => return Some((host, self.run_waiting(host)?)),
        };
        Some((host, self.deliver(host, event)?))
    }
}
