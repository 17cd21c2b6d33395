//! Calls in a row: as fast as they are answered, or at moments that do not wait for answers.
#![allow(clippy::disallowed_types, reason = "real servers answer in real time")]

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use detcd::proto::etcdserverpb as pb;
use detcd::proto::etcdserverpb::watch_request::RequestUnion;
use detcd_wire::grpc::{ChannelEvent, framed};
use prost::Message as _;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::caller::Caller;

/// A server that says nothing for so long will never.
const SILENCE: Duration = Duration::from_secs(30);

/// What is written.
pub const VALUE: &[u8] = &[b'v'; 256];

/// Keys that calls go through; so many calls meet each once.
pub const KEYS: u64 = 100_000;

/// What clients ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// Writes.
    Put,
    /// Writes, each of which lasts until so many watchers have seen it.
    PutWatched(usize),
    /// Reads that the cluster agrees on.
    Get,
    /// The same, all sent to the leader.
    GetAtLeader,
    /// Reads of what one member has.
    GetSerializable,
}

impl RequestKind {
    /// The method and the message of the nth call.
    fn request(self, number: u64) -> (&'static str, Bytes) {
        // A large prime leads through all keys in no order.
        let key = format!("key{:012}", number * 7_919 % KEYS).into();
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
    /// Each client's next with the answer to its last.
    Closed,
    /// So many a second, whether the server is slow or not. What waits for a free client is late,
    /// and its time counts from when it was due.
    Open(u64),
}

/// What is asked, and how.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    pub clients: usize,
    pub ask: RequestKind,
    pub pace: Pace,
    /// No call begins after this time, or after so many.
    pub time: Duration,
    pub calls_max: u64,
}

/// A call: the place of its connection, and its stream.
type CallId = (usize, u32);

/// Clients that are connected.
pub struct Clients {
    load: Load,
    callers: Vec<Caller>,
    /// The connection of each client that has no call under way.
    idle: VecDeque<usize>,
    /// When the calls were due that have no answer yet.
    waiting: BTreeMap<CallId, Instant>,
    /// Calls that have theirs, with their connections, until all watchers have seen as many.
    answered: VecDeque<(usize, Instant)>,
    /// How many events each watch has seen since it was created.
    events: BTreeMap<CallId, usize>,
}

impl Clients {
    /// Clients and watchers share at most so many connections, which go to the members in turn.
    pub fn connect(load: Load, addresses: &[String], connections: usize) -> io::Result<Clients> {
        let watchers = if let RequestKind::PutWatched(watchers) = load.ask { watchers } else { 0 };
        let connections = connections.min(load.clients + watchers);
        let callers = addresses.iter().cycle().take(connections).map(|it| Caller::connect(it));
        let mut places = (0..connections).cycle();
        let mut clients = Clients {
            load,
            callers: callers.collect::<io::Result<_>>()?,
            idle: places.by_ref().take(load.clients).collect(),
            waiting: BTreeMap::new(),
            answered: VecDeque::new(),
            events: BTreeMap::new(),
        };
        let (key, range_end) = ("key".into(), "kez".into());
        let create = pb::WatchCreateRequest { key, range_end, ..Default::default() };
        let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        for place in places.take(watchers) {
            clients.callers[place].call("/etcdserverpb.Watch/Watch", &framed(&create));
        }
        while clients.events.len() < watchers {
            clients.exchange(None)?;
        }
        Ok(clients)
    }

    /// Makes the calls. Returns how long each took, in nanoseconds.
    pub fn drive(&mut self) -> io::Result<Vec<u64>> {
        let Load { clients, ask, pace, time, calls_max } = self.load;
        let (began, mut calls, mut latencies) = (Instant::now(), 0, Vec::new());
        loop {
            let (now, mut next) = (Instant::now(), None);
            while now - began < time
                && calls < calls_max
                && let Some(place) = self.idle.front().copied()
            {
                let due = match pace {
                    Pace::Closed => now,
                    Pace::Open(rate) => began + Duration::from_nanos(calls * 1_000_000_000 / rate),
                };
                if due > now {
                    next = Some(due);
                    break;
                }
                self.idle.pop_front();
                let (method, message) = ask.request(calls);
                self.waiting.insert((place, self.callers[place].call(method, &message)), due);
                calls += 1;
            }
            if next.is_none() && self.idle.len() == clients {
                return Ok(latencies);
            }
            self.exchange(next)?;
            let (now, seen) = (Instant::now(), self.events.values().copied().min());
            while seen.is_none_or(|seen| latencies.len() < seen)
                && let Some((place, due)) = self.answered.pop_front()
            {
                latencies.push((now - due).as_nanos() as u64);
                self.idle.push_back(place);
            }
        }
    }

    /// Sends what waits, and takes what arrives first, but waits only until a moment.
    fn exchange(&mut self, until: Option<Instant>) -> io::Result<()> {
        self.callers.iter_mut().try_for_each(Caller::flush)?;
        for place in wait(&self.callers, until)? {
            for told in self.callers[place].receive()? {
                match told {
                    ChannelEvent::Message { stream, .. }
                        if self.waiting.contains_key(&(place, stream)) => {}
                    ChannelEvent::Message { stream, message, .. } => {
                        let events = pb::WatchResponse::decode(message)?.events.len();
                        *self.events.entry((place, stream)).or_default() += events;
                    }
                    ChannelEvent::Ended { stream, .. } => {
                        let due = self.waiting.remove(&(place, stream));
                        let due = due.ok_or_else(|| io::Error::other("a watch has ended"))?;
                        self.answered.push_back((place, due));
                    }
                    ChannelEvent::Ready | ChannelEvent::Leaving => {}
                }
            }
        }
        Ok(())
    }
}

/// Waits until somebody has received something, or until a moment; says who.
fn wait(callers: &[Caller], until: Option<Instant>) -> io::Result<Vec<usize>> {
    let mut sockets: Vec<PollFd<'_>> =
        callers.iter().map(|it| PollFd::from_borrowed_fd(it.socket(), PollFlags::IN)).collect();
    let left = until.map_or(SILENCE, |until| until.saturating_duration_since(Instant::now()));
    let limit = Timespec { tv_sec: left.as_secs() as i64, tv_nsec: left.subsec_nanos().into() };
    let ready = poll(&mut sockets, Some(&limit))?;
    if ready == 0 && until.is_none() {
        return Err(io::Error::other("the server does not answer"));
    }
    let sockets = sockets.iter().enumerate();
    Ok(sockets.filter(|(_, it)| !it.revents().is_empty()).map(|(place, _)| place).collect())
}
