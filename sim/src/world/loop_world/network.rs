//! Directed links between hosts and clients: how long a message takes, and what is cut.
//!
//! A link behaves as it would appear through TCP: a lost message is delayed by a retransmission
//! timeout, and a cut holds messages at the sender until the link heals or the connection breaks.
//! Duplication and reordering occur only if the link's quality enables them. Each link has its own
//! random stream. Acknowledgements are not modelled: a link cut in one direction still carries the
//! reverse traffic of established connections.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use detcd::member::bootstrap::Resolver;
use detcd::proto::raftpb::MessageType;

use super::packet::Packet;
use crate::fault::{End, LinkQuality, MessageClass};
use crate::seed::{Draw, Stream, Streams};
use crate::world::effect_counts::{EffectCounts, FaultEffect};

/// The first retransmission timeout; each further one is twice as long.
const RETRANSMISSION_NS: u64 = 200_000_000;

/// This many consecutive losses of one message reset its connection.
const LOSSES_MAX: u32 = 6;

/// The maximum number of messages that a cut link and its senders buffer.
const HELD_MAX: usize = 4096;

/// What becomes of a message that enters a link.
#[derive(Debug, PartialEq, Eq)]
pub enum LinkOutcome {
    /// The message arrives, possibly twice.
    Arrives {
        /// The arrival time.
        at: u64,
        /// The arrival time of the duplicate.
        again: Option<u64>,
        /// The message is exempt from in-order delivery.
        overtakes: bool,
    },
    /// The message is silently dropped.
    Vanishes,
    /// The message is held until the link heals.
    Waits,
    /// The message is lost and its connection is reset.
    Resets,
}

/// A message that waits for a link to heal.
#[derive(Debug)]
pub struct Held {
    /// When it was sent.
    pub sent: u64,
    /// The message.
    pub packet: Packet,
}

/// One direction between two ends.
#[derive(Debug)]
struct Link {
    quality: LinkQuality,
    latency_ns: (u64, u64),
    /// The link has only latency: no loss, duplication, reordering or bandwidth limit.
    is_plain: bool,
    cuts: u8,
    draws: Stream,
    /// When the last byte of what was sent is on the wire.
    busy_until: u64,
    held: Vec<Held>,
    /// The maximum latency of the healthy link.
    usual_ns: u64,
    effect_counts: EffectCounts,
}

impl Link {
    fn new(quality: &LinkQuality, draws: Stream) -> Link {
        let mut link = Link {
            quality: quality.clone(),
            latency_ns: (0, 0),
            is_plain: true,
            cuts: 0,
            draws,
            busy_until: 0,
            held: Vec::new(),
            usual_ns: 0,
            effect_counts: EffectCounts::default(),
        };
        link.set(quality);
        link.usual_ns = link.latency_ns.1;
        link
    }

    fn set(&mut self, quality: &LinkQuality) {
        let nanos = |latency: Duration| latency.as_nanos() as u64;
        let (low, high) = (nanos(quality.latency.0), nanos(quality.latency.1));
        self.latency_ns = (low, high.max(low));
        self.is_plain = quality.loss_per_10k == 0
            && quality.duplicate_per_10k == 0
            && quality.reorder_per_10k == 0
            && quality.bandwidth == 0;
        self.quality = quality.clone();
    }

    fn latency(&mut self) -> u64 {
        let latency = self.draws.within(self.latency_ns.0..=self.latency_ns.1);
        self.draws.with_tail(latency, self.quality.tail_per_10k)
    }

    fn route(&mut self, now: u64, bytes: u64, may_repeat: bool) -> LinkOutcome {
        let latency = self.latency();
        if self.is_plain {
            if latency > self.usual_ns {
                self.effect_counts.add(FaultEffect::MessageSlowed);
            }
            return LinkOutcome::Arrives { at: now + latency, again: None, overtakes: false };
        }
        let mut at = now + latency;
        if self.quality.bandwidth > 0 {
            let nanos = u128::from(bytes) * 1_000_000_000 / u128::from(self.quality.bandwidth);
            self.busy_until = self.busy_until.max(now) + nanos as u64;
            at = self.busy_until + latency;
        }
        let mut losses = 0;
        while self.draws.chance_per_10k(self.quality.loss_per_10k) {
            at += RETRANSMISSION_NS << losses;
            losses += 1;
            self.effect_counts.add(FaultEffect::MessageRepeated);
            if losses == LOSSES_MAX {
                return LinkOutcome::Resets;
            }
        }
        if at - now > self.usual_ns {
            self.effect_counts.add(FaultEffect::MessageSlowed);
        }
        if !may_repeat {
            return LinkOutcome::Arrives { at, again: None, overtakes: false };
        }
        let overtakes = self.draws.chance_per_10k(self.quality.reorder_per_10k);
        if overtakes {
            self.effect_counts.add(FaultEffect::MessageOvertaken);
            at += self.latency() + self.latency();
        }
        let repeats = self.draws.chance_per_10k(self.quality.duplicate_per_10k);
        if repeats {
            self.effect_counts.add(FaultEffect::MessageDoubled);
        }
        let again = repeats.then(|| at + self.latency());
        LinkOutcome::Arrives { at, again, overtakes }
    }
}

const fn bit(class: MessageClass) -> u8 {
    1 << class as u8
}

/// The class of a raft message, if it has one.
pub fn class_of(kind: MessageType) -> Option<MessageClass> {
    use MessageType as Kind;
    match kind {
        Kind::MsgHeartbeat | Kind::MsgHeartbeatResp => Some(MessageClass::Heartbeats),
        Kind::MsgApp | Kind::MsgAppResp => Some(MessageClass::Appends),
        Kind::MsgVote | Kind::MsgVoteResp | Kind::MsgPreVote | Kind::MsgPreVoteResp => {
            Some(MessageClass::Votes)
        }
        Kind::MsgReadIndex | Kind::MsgReadIndexResp => Some(MessageClass::ReadIndex),
        Kind::MsgSnap => Some(MessageClass::Snapshots),
        _ => None,
    }
}

/// The first retransmission, at or after `now`, of an unacknowledged message sent at `sent`.
pub fn retransmission(sent: u64, now: u64) -> u64 {
    let mut at = sent;
    let mut timeout = RETRANSMISSION_NS;
    while at < now {
        at = at.saturating_add(timeout);
        timeout = (timeout * 2).min(120_000_000_000);
    }
    at
}

/// All links and listen addresses.
#[derive(Debug)]
pub struct Network {
    streams: Streams,
    peers: LinkQuality,
    clients: LinkQuality,
    /// By sender, then receiver; the clients first, then members by place.
    links: Vec<Vec<Link>>,
    listeners: BTreeMap<String, usize>,
    /// The address of each host name, in lower case. All hosts see the same, and none caches it.
    pub names: BTreeMap<String, IpAddr>,
}

fn row(end: End) -> usize {
    match end {
        End::Clients => 0,
        End::Member(place) => place + 1,
    }
}

impl Network {
    /// A network without members. `peers` and `clients` are the default link qualities.
    pub fn new(streams: Streams, peers: LinkQuality, clients: LinkQuality) -> Network {
        let links = vec![vec![Link::new(&clients, streams.stream("network/clients>clients"))]];
        Network {
            streams,
            peers,
            clients,
            links,
            listeners: BTreeMap::new(),
            names: BTreeMap::new(),
        }
    }

    /// Adds the links to and from a new member.
    pub fn add_member(&mut self) {
        let new = self.links.len();
        let label = |row: usize| match row {
            0 => "clients".to_owned(),
            row => (row - 1).to_string(),
        };
        let draws = |from: usize, to: usize| {
            self.streams.stream(&format!("network/{}>{}", label(from), label(to)))
        };
        let default = |other: usize| if other == 0 { &self.clients } else { &self.peers };
        for from in 0..new {
            let link = Link::new(default(from), draws(from, new));
            self.links[from].push(link);
        }
        let back = (0..=new).map(|to| Link::new(default(to), draws(new, to))).collect();
        self.links.push(back);
    }

    fn link(&mut self, from: End, to: End) -> &mut Link {
        &mut self.links[row(from)][row(to)]
    }

    /// Decides what becomes of a message. `may_repeat` allows duplication and reordering.
    pub fn route(
        &mut self,
        (from, to): (End, End),
        now: u64,
        bytes: u64,
        class: Option<MessageClass>,
        may_repeat: bool,
    ) -> LinkOutcome {
        if !self.is_open(from, to) {
            self.link(from, to).effect_counts.add(FaultEffect::MessageHeld);
            return LinkOutcome::Waits;
        }
        if self.drops_class((from, to), class) {
            return LinkOutcome::Vanishes;
        }
        self.link(from, to).route(now, bytes, may_repeat)
    }

    /// Whether the link drops this message class. If so, counts one lost message.
    pub fn drops_class(&mut self, (from, to): (End, End), class: Option<MessageClass>) -> bool {
        let link = self.link(from, to);
        let is_lost = class.is_some_and(|class| link.cuts & bit(class) != 0);
        if is_lost {
            link.effect_counts.add(FaultEffect::MessageLost);
        }
        is_lost
    }

    /// The fault effects on a link so far.
    pub fn effect_counts(&self, from: End, to: End) -> EffectCounts {
        self.links[row(from)][row(to)].effect_counts
    }

    /// Counts `many` occurrences of a fault effect on a link.
    pub fn note(&mut self, from: End, to: End, deed: FaultEffect, many: usize) {
        self.link(from, to).effect_counts.add_many(deed, many as i64);
    }

    /// Counts an unanswered connection attempt on each direction that is cut.
    pub fn note_dropped_connect(&mut self, from: End, to: End) {
        for (from, to) in [(from, to), (to, from)] {
            if !self.is_open(from, to) {
                self.note(from, to, FaultEffect::ConnectUnanswered, 1);
            }
        }
    }

    /// Whether the sender's buffers have room for one more message that waits for a link to heal.
    pub fn can_hold(&mut self, from: End, to: End) -> bool {
        self.link(from, to).held.len() < HELD_MAX
    }

    /// Keeps a message until the link heals.
    pub fn hold(&mut self, from: End, to: End, held: Held) {
        self.link(from, to).held.push(held);
    }

    /// Takes the messages held on a link.
    pub fn take_held(&mut self, from: End, to: End) -> Vec<Held> {
        std::mem::take(&mut self.link(from, to).held)
    }

    /// Draws a latency for a packet that has no size or class.
    pub fn latency(&mut self, from: End, to: End) -> u64 {
        self.link(from, to).latency()
    }

    /// Whether the link carries any traffic.
    pub fn is_open(&self, from: End, to: End) -> bool {
        self.links[row(from)][row(to)].cuts & bit(MessageClass::All) == 0
    }

    /// Whether a new connection can be made: packets must pass both ways.
    pub fn can_connect(&self, from: End, to: End) -> bool {
        self.is_open(from, to) && self.is_open(to, from)
    }

    /// Cuts a class of messages. Returns whether this call stopped all traffic on the link.
    pub fn cut(&mut self, from: End, to: End, class: MessageClass) -> bool {
        let was_open = self.is_open(from, to);
        self.link(from, to).cuts |= bit(class);
        was_open && class == MessageClass::All
    }

    /// Removes all cuts from a link. Returns whether all traffic had been stopped.
    pub fn heal(&mut self, from: End, to: End) -> bool {
        let was_open = self.is_open(from, to);
        self.link(from, to).cuts = 0;
        !was_open
    }

    /// Sets a link's quality; `None` restores the default. If this lifts a bandwidth limit, returns
    /// the time within which the queued messages must arrive.
    pub fn set_quality(
        &mut self,
        from: End,
        to: End,
        quality: Option<&LinkQuality>,
    ) -> Option<u64> {
        let touches_clients = from == End::Clients || to == End::Clients;
        let first = if touches_clients { &self.clients } else { &self.peers };
        let quality = quality.unwrap_or(first).clone();
        let link = self.link(from, to);
        let was_narrow = link.quality.bandwidth > 0;
        link.set(&quality);
        if !was_narrow || quality.bandwidth > 0 {
            return None;
        }
        link.busy_until = 0;
        Some(link.latency_ns.1)
    }

    /// All pairs of different ends.
    pub fn pairs(&self) -> Vec<(End, End)> {
        let end = |row: usize| if row == 0 { End::Clients } else { End::Member(row - 1) };
        let count = self.links.len();
        let all = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        all.filter(|(from, to)| from != to).map(|(from, to)| (end(from), end(to))).collect()
    }

    /// Binds a member to exactly the addresses of `urls`. If an address belongs to another process
    /// that `runs`, returns it as the error.
    pub fn listen(
        &mut self,
        place: usize,
        urls: &[String],
        runs: impl Fn(usize) -> bool,
    ) -> Result<(), String> {
        self.listeners.retain(|_, owner| *owner != place);
        for url in urls {
            let address = address(url);
            if self.listeners.get(&address).is_some_and(|&owner| runs(owner)) {
                return Err(address);
            }
            self.listeners.insert(address, place);
        }
        Ok(())
    }

    /// The member that listens at a URL, or at the address that its host name has now.
    pub fn resolve(&self, url: &str) -> Option<usize> {
        // Dead peers are dialed ten times a second, mostly at a URL that spells the address.
        let spelled = url.strip_prefix("http://").and_then(|rest| self.listeners.get(rest));
        let resolved = || {
            let address = address(url);
            let (host, port) = address.rsplit_once(':')?;
            match self.names.resolve(host) {
                Ok(ip) => self.listeners.get(&SocketAddr::new(ip, port.parse().ok()?).to_string()),
                Err(_) => self.listeners.get(&address),
            }
        };
        spelled.or_else(resolved).copied()
    }
}

/// `host:port` of a URL, with the scheme's port when it names none.
pub fn address(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    let host = rest.split('/').next().unwrap_or_default();
    let host = host.replace("localhost", "127.0.0.1");
    if host.rsplit(']').next().is_some_and(|tail| tail.contains(':')) {
        return host;
    }
    let port = if scheme == "https" { 443 } else { 80 };
    format!("{host}:{port}")
}

#[cfg(test)]
mod tests;
