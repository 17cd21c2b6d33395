//! TCP relays that partition and degrade links between processes. Each member has one relay for
//! peers and one for clients.
//!
//! A relay identifies the dialing member by the socket's owner, which works only on Linux. A
//! partition holds back one direction's bytes but keeps connections open, like packet loss; healing
//! releases them, like retransmission. Relays carry bytes, not messages: a loss stalls the whole
//! connection for a retransmission timeout, and nothing is duplicated or reordered, as TCP
//! guarantees.

#[cfg(target_os = "linux")]
mod owner;
mod pipe;
mod tap;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use detsim_kernel::seed::{Draw, Stream};
use detsim_language::fault::{EffectCounts, End, FaultEffect, LinkQuality};
use detsim_record::MemberIndex;
use detsim_world::WorldError;

use self::pipe::{Ends, Tapped, carry};
pub use self::tap::Overheard;
use self::tap::Tap;

/// Linux's minimum retransmission timeout.
const RETRANSMISSION: Duration = Duration::from_millis(200);

const NOT_POISONED: &str = "no thread panics while it holds the lock";

/// A directed link.
pub type Link = (End, End);

/// The relays of a world.
#[derive(Debug, Default)]
pub struct Relays {
    shared: Arc<Shared>,
    listening: Vec<SocketAddr>,
}

/// Who dials a relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialers {
    /// Other members.
    Peers,
    /// Clients of this world, and applications.
    Clients,
}

/// The relay in front of one port of a member.
#[derive(Clone)]
struct Relay {
    member: MemberIndex,
    dialers: Dialers,
    /// Where the member listens.
    upstream: SocketAddr,
    shared: Arc<Shared>,
}

/// The process that has dialed a connection.
struct Dialer {
    /// `None` for a peer that could not be identified. No fault affects its connection.
    end: Option<End>,
    /// Whether its calls are recorded. That is so for applications and programs outside the run.
    is_tapped: bool,
}

impl Dialer {
    /// The world's own clients, which record their calls themselves.
    const OWN_CLIENTS: Dialer = Dialer { end: Some(End::Clients), is_tapped: false };
}

/// What the world and the threads of all relays share.
#[derive(Debug, Default)]
struct Shared {
    state: Mutex<Links>,
    /// Wakes the threads that wait in `await_passage`.
    changed: Condvar,
    /// Present only if the run may have applications.
    tap: Option<Tap>,
}

/// The faults, processes and connections of all links.
#[derive(Debug, Default)]
struct Links {
    /// The relays have been dropped, so their threads end.
    is_over: bool,
    cuts: BTreeSet<Link>,
    /// The qualities of degraded links.
    qualities: BTreeMap<Link, LinkQuality>,
    /// When each bandwidth-limited link finishes sending its backlog.
    busy_until: BTreeMap<Link, Instant>,
    effects: BTreeMap<Link, EffectCounts>,
    /// Process IDs by member index.
    processes: BTreeMap<MemberIndex, u32>,
    /// The process groups of applications, by host.
    apps: BTreeMap<MemberIndex, u32>,
    /// The connections that are being relayed, by their numbers.
    connections: BTreeMap<u64, Connection>,
    /// Connections that were dialed during a partition and wait for it to heal.
    waiting: BTreeMap<u64, (Link, TcpStream)>,
    /// The number of the newest connection. Numbers begin at 1.
    last_connection: u64,
}

#[derive(Debug)]
struct Connection {
    dialer_end: Option<End>,
    member_end: End,
    /// The socket to the dialer.
    downstream: TcpStream,
    /// The socket to the member.
    upstream: TcpStream,
    /// The end of a half-open connection that is not notified of the close.
    unnotified: Option<End>,
}

impl Links {
    /// Breaks and counts the connections between two ends that wait for a partition to heal. A
    /// dialer that is `unnotified` finds out only when it heals.
    fn break_waiting(&mut self, (one, other): Link, unnotified: Option<End>) -> i64 {
        let links = [(one, other), (other, one)];
        let mut broken = 0;
        for (_, ((dialer, _), downstream)) in
            self.waiting.extract_if(.., |_, (link, _)| links.contains(link))
        {
            if unnotified != Some(dialer) {
                close(&downstream);
            }
            broken += 1;
        }
        broken
    }

    /// Counts effects of faults on a link.
    fn count_effect(&mut self, link: Link, effect: FaultEffect, number: i64) {
        self.effects.entry(link).or_default().add_many(effect, number);
    }
}

impl Connection {
    fn is_between(&self, (one, other): Link) -> bool {
        let ends = [self.dialer_end, Some(self.member_end)];
        ends == [Some(one), Some(other)] || ends == [Some(other), Some(one)]
    }
}

impl Relays {
    /// Relays that show the calls of all other programs to the world, and wake it for them.
    pub fn tapped(waker: mio::Waker) -> (Relays, Receiver<Overheard>) {
        let (tap, overheard) = Tap::new(waker);
        let shared = Arc::new(Shared { tap: Some(tap), ..Shared::default() });
        (Relays { shared, listening: Vec::new() }, overheard)
    }

    /// Sets the process group of an application.
    pub fn set_app_group(&self, host: MemberIndex, group: u32) {
        self.shared.lock().apps.insert(host, group);
    }

    /// Puts a relay in front of the member that will listen at `upstream`.
    pub(crate) fn add(
        &mut self,
        member: MemberIndex,
        dialers: Dialers,
        at: &str,
        upstream: &str,
    ) -> Result<(), WorldError> {
        let cannot_start = |error: io::Error| {
            WorldError::Harness(format!("cannot start a TCP relay at {at}: {error}"))
        };
        let upstream: SocketAddr = upstream.parse().expect("the world made this address");
        let listener = TcpListener::bind(at).map_err(cannot_start)?;
        self.listening.push(listener.local_addr().map_err(cannot_start)?);
        let relay = Relay { member, dialers, upstream, shared: Arc::clone(&self.shared) };
        std::thread::spawn(move || relay.accept(&listener));
        Ok(())
    }

    /// Sets a member's process ID.
    pub fn set_process(&self, member: MemberIndex, pid: u32) {
        self.shared.lock().processes.insert(member, pid);
    }

    /// Partitions one direction of a link.
    pub fn cut(&self, link: Link) {
        self.shared.lock().cuts.insert(link);
    }

    /// Heals one direction of a link.
    pub fn heal(&self, link: Link) {
        self.shared.lock().cuts.remove(&link);
        self.shared.changed.notify_all();
    }

    /// Heals all partitions, and ends all degradations.
    pub fn heal_all(&self) {
        let mut state = self.shared.lock();
        state.cuts.clear();
        state.qualities.clear();
        state.busy_until.clear();
        self.shared.changed.notify_all();
    }

    /// Degrades a link to `quality`; `None` restores it.
    pub fn shape(&self, link: Link, quality: Option<LinkQuality>) {
        let mut state = self.shared.lock();
        state.busy_until.remove(&link);
        match quality {
            Some(quality) => state.qualities.insert(link, quality),
            None => state.qualities.remove(&link),
        };
        self.shared.changed.notify_all();
    }

    /// Breaks the connections between two ends, regardless of which end opened them.
    pub fn reset(&self, link: Link) {
        self.break_connections(link, None);
    }

    /// Breaks the connections between two ends without notifying the first, which notices when it
    /// next sends.
    pub fn half_open(&self, link: Link) {
        self.break_connections(link, Some(link.0));
    }

    /// Closes the connections between two ends, except for the socket of the `unnotified` end.
    fn break_connections(&self, link: Link, unnotified: Option<End>) {
        let mut state = self.shared.lock();
        let mut broken = state.break_waiting(link, unnotified);
        for connection in state.connections.values_mut().filter(|open| open.is_between(link)) {
            connection.unnotified = unnotified.or(connection.unnotified);
            if unnotified != connection.dialer_end {
                close(&connection.downstream);
            }
            if unnotified != Some(connection.member_end) {
                close(&connection.upstream);
            }
            broken += 1;
        }
        state.count_effect(link, FaultEffect::ConnectionBroken, broken);
    }

    /// The fault effects on a link so far.
    pub fn effect_counts(&self, link: Link) -> EffectCounts {
        self.shared.lock().effects.get(&link).copied().unwrap_or_default()
    }
}

impl Drop for Relays {
    fn drop(&mut self) {
        let mut state = self.shared.lock();
        state.is_over = true;
        self.shared.changed.notify_all();
        for connection in state.connections.values() {
            close(&connection.downstream);
            close(&connection.upstream);
        }
        drop(state);
        // Wake each listener with a connection so that it notices the shutdown. One that refuses
        // the connection has ended already.
        for address in &self.listening {
            let _ = TcpStream::connect(address);
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Links> {
        self.state.lock().expect(NOT_POISONED)
    }

    /// Waits until the link is open and `due` has passed; returns false on shutdown. A link that is
    /// no longer degraded ignores `due`.
    fn await_passage(&self, link: Option<Link>, due: Instant) -> bool {
        let mut state = self.lock();
        while !state.is_over {
            let is_cut = link.is_some_and(|link| state.cuts.contains(&link));
            let is_degraded = link.is_some_and(|link| state.qualities.contains_key(&link));
            let left = due.saturating_duration_since(Instant::now());
            state = if is_cut {
                self.changed.wait(state).expect(NOT_POISONED)
            } else if is_degraded && !left.is_zero() {
                let waited = self.changed.wait_timeout(state, left);
                waited.expect(NOT_POISONED).0
            } else {
                return true;
            }
        }
        false
    }

    /// Numbers a new connection and waits while its link is partitioned. `None` if it was reset
    /// meanwhile, or on shutdown: what its dialer has already sent is then never delivered.
    fn admit(&self, link: Option<Link>, downstream: &TcpStream) -> io::Result<Option<u64>> {
        let mut state = self.lock();
        state.last_connection += 1;
        let number = state.last_connection;
        let Some(cut) = link.filter(|link| state.cuts.contains(link)) else {
            return Ok((!state.is_over).then_some(number));
        };
        state.count_effect(cut, FaultEffect::ConnectUnanswered, 1);
        state.waiting.insert(number, (cut, downstream.try_clone()?));
        drop(state);
        let has_healed = self.await_passage(link, Instant::now());
        // `break_waiting` removes the entry of a connection that it breaks.
        let is_intact = self.lock().waiting.remove(&number).is_some();
        Ok((has_healed && is_intact).then_some(number))
    }

    /// Accounts for bytes that are sent now: they use up the link's bandwidth, and count as effects
    /// of its faults. Returns when they arrive, unless a partition holds them longer.
    fn schedule(&self, link: Option<Link>, bytes: usize, draws: &mut Stream) -> Instant {
        let now = Instant::now();
        let Some(link) = link else { return now };
        let mut state = self.lock();
        if state.cuts.contains(&link) {
            state.count_effect(link, FaultEffect::ByteHeld, bytes as i64);
        }
        let Some(quality) = state.qualities.get(&link).cloned() else { return now };
        state.count_effect(link, FaultEffect::ByteSlowed, bytes as i64);
        let (low, high) = quality.latency;
        let drawn_ns = draws.duration(low, high).as_nanos() as u64;
        let mut latency = Duration::from_nanos(draws.with_tail(drawn_ns, quality.tail_per_10k));
        if draws.chance_per_10k(quality.loss_per_10k) {
            latency += RETRANSMISSION;
        }
        let mut sent_at = now;
        // A bandwidth of 0 means no limit.
        if let Some(sending_ns) = (bytes as u64 * 1_000_000_000).checked_div(quality.bandwidth) {
            let busy = state.busy_until.entry(link).or_insert(now);
            sent_at = now.max(*busy) + Duration::from_nanos(sending_ns);
            *busy = sent_at;
        }
        sent_at + latency
    }

    /// Whether the receiving end of a link must not be told that a connection is gone.
    fn is_unnotified(&self, number: u64, link: Option<Link>) -> bool {
        let Some((_, to)) = link else { return false };
        self.lock().connections.get(&number).is_some_and(|open| open.unnotified == Some(to))
    }
}

impl Relay {
    /// Serves each connection on a thread of its own, until the relays are dropped.
    fn accept(&self, listener: &TcpListener) {
        for downstream in listener.incoming() {
            if self.shared.lock().is_over {
                return;
            }
            // A failed `accept` loses at most one connection, and the listener remains usable.
            let Ok(downstream) = downstream else { continue };
            let relay = self.clone();
            // An error, as when the member does not listen, only closes the connection.
            std::thread::spawn(move || relay.serve(downstream));
        }
    }

    /// Identifies a new connection's dialer, waits while a partition keeps it from the member, and
    /// then relays the connection until both directions have ended.
    fn serve(&self, downstream: TcpStream) -> io::Result<()> {
        let shared = &self.shared;
        // Connect first: if the member is not listening, the expensive owner lookup is
        // unnecessary. During a partition, the dialer must be identified before connecting.
        let is_partitioned = !shared.lock().cuts.is_empty();
        let early_upstream =
            if is_partitioned { None } else { Some(TcpStream::connect(self.upstream)?) };
        let dialer = match self.dialers {
            Dialers::Clients if shared.tap.is_none() => Dialer::OWN_CLIENTS,
            _ => self.identify(&downstream),
        };
        let inbound = dialer.end.map(|end| (end, End::Member(self.member)));
        let Some(number) = shared.admit(inbound, &downstream)? else { return Ok(()) };
        let upstream = match early_upstream {
            Some(connected) => connected,
            None => TcpStream::connect(self.upstream)?,
        };
        self.forward(number, dialer, downstream, upstream)
    }

    /// Carries both directions of an admitted connection until they have ended. Meanwhile the
    /// connection is registered, so that faults can break it.
    fn forward(
        &self,
        number: u64,
        dialer: Dialer,
        downstream: TcpStream,
        upstream: TcpStream,
    ) -> io::Result<()> {
        let shared = &self.shared;
        let Dialer { end: dialer_end, is_tapped } = dialer;
        let member_end = End::Member(self.member);
        downstream.set_nodelay(true)?;
        upstream.set_nodelay(true)?;
        let connection = Connection {
            dialer_end,
            member_end,
            downstream: downstream.try_clone()?,
            upstream: upstream.try_clone()?,
            unnotified: None,
        };
        let responses = Ends {
            number,
            tapped: is_tapped.then_some(Tapped::Responses),
            link: dialer_end.map(|end| (member_end, end)),
            source: upstream.try_clone()?,
            sink: downstream.try_clone()?,
        };
        let requests = Ends {
            number,
            tapped: is_tapped.then_some(Tapped::Requests),
            link: dialer_end.map(|end| (end, member_end)),
            source: downstream,
            sink: upstream,
        };

        shared.lock().connections.insert(number, connection);
        let tap = shared.tap.as_ref().filter(|_| is_tapped);
        if let Some(tap) = tap {
            let host = if let Some(End::Member(host)) = dialer_end { Some(host) } else { None };
            tap.tell(Overheard::Opened { number, host, member: self.member });
        }
        std::thread::scope(|scope| {
            scope.spawn(|| carry(responses, shared));
            carry(requests, shared);
        });
        shared.lock().connections.remove(&number);
        if let Some(tap) = tap {
            tap.tell(Overheard::Closed(number));
        }
        Ok(())
    }

    /// Finds the process that has dialed a connection.
    #[cfg(target_os = "linux")]
    fn identify(&self, downstream: &TcpStream) -> Dialer {
        let ends = downstream.peer_addr().ok().zip(downstream.local_addr().ok());
        let socket = ends.and_then(|(here, there)| owner::socket_between(here, there));
        let holds = |pid: u32| socket.is_some_and(|socket| owner::holds(pid, socket));
        if self.dialers == Dialers::Peers {
            let processes = self.shared.lock().processes.clone();
            let owner = processes.into_iter().find(|(_, pid)| holds(*pid));
            return Dialer { end: owner.map(|(member, _)| End::Member(member)), is_tapped: false };
        }
        if holds(std::process::id()) {
            return Dialer::OWN_CLIENTS;
        }
        let apps = self.shared.lock().apps.clone();
        // The leaders of the groups are tried first, because listing a group reads all of `/proc`.
        let app = apps.iter().find(|(_, leader)| holds(**leader));
        let app = app.or_else(|| apps.iter().find(|(_, group)| owner::group(**group).any(holds)));
        let end = app.map_or(End::Clients, |(host, _)| End::Member(*host));
        Dialer { end: Some(end), is_tapped: true }
    }

    #[cfg(not(target_os = "linux"))]
    fn identify(&self, _: &TcpStream) -> Dialer {
        unreachable!("only Linux has relays")
    }
}

fn close(socket: &TcpStream) {
    // The socket may already be closed.
    let _ = socket.shutdown(Shutdown::Both);
}
