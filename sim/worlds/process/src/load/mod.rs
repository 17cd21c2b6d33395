//! Generates benchmark load on real servers, either closed-loop or open-loop.
#![allow(clippy::disallowed_types, reason = "real servers answer in real time")]

mod caller;
pub mod kubernetes;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use detcd::proto::etcdserverpb as pb;
use detcd_wire::grpc::{ChannelEvent, framed};
use detsim_measure::{Arrivals, Latencies};
use detsim_record::Time;
use detsim_servers::tls::Tls;
use prost::Message as _;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use self::caller::Caller;

/// A server that is silent for this long is considered dead.
const SILENCE: Duration = Duration::from_secs(120);

/// The value of every put.
pub const VALUE: &[u8] = &[b'v'; 256];

/// A prime above any number of keys: as a stride, it visits all keys in scattered order.
const STRIDE: u64 = 2_654_435_761;

/// The time between two reports of progress.
const PROGRESS: Duration = Duration::from_secs(5);

/// The kind of request that clients send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// Writes.
    Put,
    /// Writes, each complete only once this many watchers have seen it.
    PutWatched(usize),
    /// Linearizable reads.
    Get,
    /// The same requests as `Get`, for the leader only. The caller must find the leader, and give
    /// only its address to [`Clients::connect`].
    GetAtLeader,
    /// Serializable reads.
    GetSerializable,
}

impl RequestKind {
    /// The method and the message of the nth call.
    fn request(self, number: u64, keys: u64) -> (&'static str, Bytes) {
        let key = format!("key{:012}", number % keys * STRIDE % keys).into();
        match self {
            RequestKind::Put | RequestKind::PutWatched(_) => {
                let put = pb::PutRequest { key, value: VALUE.into(), ..Default::default() };
                ("/etcdserverpb.KV/Put", framed(&put))
            }
            RequestKind::Get | RequestKind::GetAtLeader | RequestKind::GetSerializable => {
                let serializable = self == RequestKind::GetSerializable;
                let range = pb::RangeRequest { key, serializable, ..Default::default() };
                ("/etcdserverpb.KV/Range", framed(&range))
            }
        }
    }
}

/// When calls begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// Each client sends its next call when the previous one is answered.
    Closed,
    /// A fixed number of calls per second, however many are in flight. Latency counts from when a
    /// call was due.
    Open(u64),
}

impl Pace {
    /// The times at which the calls of an open loop are due. A closed loop has none.
    fn due_times(self, began: Instant) -> impl Iterator<Item = Instant> {
        let mut arrivals = match self {
            // The first and the last rate are equal, so the rate is constant.
            Pace::Open(rate) => Some(Arrivals::new((rate, rate), Time::ZERO)),
            Pace::Closed => None,
        };
        // Each call is due at the very start of its interval.
        std::iter::from_fn(move || Some(began + arrivals.as_mut()?.next(|_| 0).since(Time::ZERO)))
    }
}

/// The parameters of a load.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The number of calls in flight in a closed loop. In either kind of loop, there are no more
    /// connections than clients and watchers together.
    pub clients: usize,
    /// What each call asks for.
    pub kind: RequestKind,
    /// When calls begin.
    pub pace: Pace,
    /// No call starts after this time.
    pub time: Duration,
    /// No call starts after this many calls.
    pub calls_max: u64,
    /// The size of the key space. This many consecutive calls touch each key once.
    pub keys: u64,
}

/// A call's connection index and stream ID.
type CallId = (usize, u32);

/// Clients that are connected.
pub struct Clients {
    load: Load,
    callers: Vec<Caller>,
    /// The connection of each idle client. Only a closed loop uses this.
    idle: VecDeque<usize>,
    /// The scheduled time of each unanswered call.
    waiting: BTreeMap<CallId, Instant>,
    /// Answered calls (connection, scheduled time), kept until all watchers have caught up.
    answered: VecDeque<(usize, Instant)>,
    /// How many events each watch has seen since it was created.
    events: BTreeMap<CallId, usize>,
}

impl Clients {
    /// Opens up to `connections` connections, round-robin over members, for clients and watchers.
    ///
    /// # Errors
    ///
    /// If a member does not accept a connection, or a watch fails.
    pub fn connect(
        load: Load,
        addresses: &[String],
        connections: usize,
        tls: Option<&Tls>,
    ) -> io::Result<Clients> {
        let watchers = if let RequestKind::PutWatched(watchers) = load.kind { watchers } else { 0 };
        let connections = connections.min(load.clients + watchers);
        let mut indices = (0..connections).cycle();
        let mut clients = Clients {
            load,
            callers: Caller::connect_all(addresses, connections, tls)?,
            idle: indices.by_ref().take(load.clients).collect(),
            waiting: BTreeMap::new(),
            answered: VecDeque::new(),
            events: BTreeMap::new(),
        };
        let create = pb::WatchCreateRequest {
            key: "key".into(),
            // This range covers all keys with the prefix `key`.
            range_end: "kez".into(),
            ..Default::default()
        };
        for index in indices.take(watchers) {
            clients.callers[index].watch(create.clone());
        }
        // A watch gets its entry with the response that confirms its creation.
        while clients.events.len() < watchers {
            clients.exchange(None)?;
        }
        Ok(clients)
    }

    /// Makes the calls, and returns their latencies. Every `PROGRESS`, it calls `progress` with the
    /// number of answered calls.
    ///
    /// # Errors
    ///
    /// If a call fails, a connection is lost, or the last calls get no answer.
    pub fn drive(&mut self, progress: &mut dyn FnMut(usize)) -> io::Result<Latencies> {
        let Load { kind, pace, time, calls_max, keys, .. } = self.load;
        let began = Instant::now();
        let mut report_at = began + PROGRESS;
        let mut calls = 0;
        let mut latencies = Latencies::default();
        let mut due_times = pace.due_times(began);
        // In a closed loop this is always `None`, and a call starts as soon as a client is idle.
        let mut next_due = due_times.next();
        let is_within_limits = |number: u64, at: Instant| number < calls_max && at - began < time;
        loop {
            let now = Instant::now();
            if now >= report_at {
                report_at = now + PROGRESS;
                progress(latencies.len() as usize);
            }
            loop {
                let due = next_due.unwrap_or(now);
                if due > now || !is_within_limits(calls, due) {
                    break;
                }
                let index = match pace {
                    Pace::Open(_) => Some(calls as usize % self.callers.len()),
                    Pace::Closed => self.idle.pop_front(),
                };
                let Some(index) = index else { break };
                let (method, message) = kind.request(calls, keys);
                let stream = self.callers[index].call(method, &message);
                self.waiting.insert((index, stream), due);
                calls += 1;
                next_due = due_times.next();
            }
            let wake_at = next_due.filter(|due| is_within_limits(calls, *due));
            // No call is scheduled and all are complete, so a limit of the load has been reached.
            if wake_at.is_none() && latencies.len() == calls {
                return Ok(latencies);
            }
            self.exchange(wake_at)?;
            self.complete_calls(&mut latencies);
        }
    }

    /// Records the calls that are answered, and whose events the slowest watcher has seen. Each put
    /// causes one event, so events are matched to calls by their count. Without watchers, every
    /// answered call is complete.
    fn complete_calls(&mut self, latencies: &mut Latencies) {
        let now = Instant::now();
        let seen = self.events.values().copied().min();
        while seen.is_none_or(|seen| latencies.len() < seen as u64)
            && let Some((index, due)) = self.answered.pop_front()
        {
            latencies.record((now - due).as_nanos() as u64);
            if self.load.pace == Pace::Closed {
                self.idle.push_back(index);
            }
        }
    }

    /// Sends pending calls and handles the next input, waiting no later than `until`.
    fn exchange(&mut self, until: Option<Instant>) -> io::Result<()> {
        for (index, event) in send_and_receive(&mut self.callers, until)? {
            match event {
                // A call counts as answered when its stream ends, so its response is skipped.
                ChannelEvent::Message { stream, .. }
                    if self.waiting.contains_key(&(index, stream)) => {}
                ChannelEvent::Message { stream, message, .. } => {
                    let events = pb::WatchResponse::decode(message)?.events.len();
                    *self.events.entry((index, stream)).or_default() += events;
                }
                ChannelEvent::Ended { stream, .. } => {
                    let Some(due) = self.waiting.remove(&(index, stream)) else {
                        return Err(io::Error::other("the server ended a watch early"));
                    };
                    self.answered.push_back((index, due));
                }
                ChannelEvent::Ready | ChannelEvent::GoAway => {}
            }
        }
        Ok(())
    }
}

/// Sends what is pending, and waits for input or until `until`. Returns the events, each with the
/// index of its connection. Without `until`, it fails after `SILENCE`.
fn send_and_receive(
    callers: &mut [Caller],
    until: Option<Instant>,
) -> io::Result<Vec<(usize, ChannelEvent)>> {
    callers.iter_mut().try_for_each(Caller::flush)?;
    let mut sockets: Vec<PollFd<'_>> = callers
        .iter()
        .map(|caller| PollFd::from_borrowed_fd(caller.socket(), PollFlags::IN))
        .collect();
    let left = until.map_or(SILENCE, |until| until.saturating_duration_since(Instant::now()));
    let limit = Timespec::try_from(left).map_err(io::Error::other)?;
    let ready = poll(&mut sockets, Some(&limit))?;
    if ready == 0 && until.is_none() {
        return Err(io::Error::other(format!("the server has not responded for {SILENCE:?}")));
    }
    let readiness = Vec::from_iter(sockets.iter().map(PollFd::revents));
    let mut events = Vec::new();
    for (index, flags) in readiness.iter().enumerate() {
        if !flags.is_empty() {
            events.extend(callers[index].receive()?.into_iter().map(|event| (index, event)));
        }
    }
    Ok(events)
}
