//! Directed links between hosts: how long a segment takes.
//!
//! A link behaves as it appears through TCP: a lost segment is delayed by a retransmission timeout.
//! Acknowledgements are never lost, so a link that is partitioned in one direction still carries
//! the reverse traffic of established connections.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::HostId;
use crate::effects::{EffectCounts, FaultEffect};
use crate::seed::{Draw, Stream, Streams};

/// The least retransmission timeout, as in Linux.
const RETRANSMISSION_NS: u64 = 200_000_000;

/// Congestion control lets one connection fill the queue of a narrow link for about this long.
const QUEUE_NS: u64 = 50_000_000;

/// This many consecutive losses of one segment reset its connection. Linux would retry for longer.
/// The limit keeps a segment's delay, which no heal can shorten, below seven seconds.
const LOSSES_MAX: u32 = 6;

/// The quality of one directed link. Rates are per 10,000.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkQuality {
    /// The bounds of the uniform latency. An upper bound below the lower one is raised to it.
    pub latency: (Duration, Duration),
    /// Chance that a segment is lost, and so delayed by a retransmission timeout.
    pub loss_per_10k: u32,
    /// Chance that a message of `Kernel::send_unordered` arrives twice. Harsher than TCP.
    pub duplicate_per_10k: u32,
    /// Chance that such a message may be overtaken. Harsher than TCP.
    pub reorder_per_10k: u32,
    /// Chance that a latency doubles, applied repeatedly while it is below one second.
    pub tail_per_10k: u32,
    /// Bytes per second; 0 for no limit.
    pub bandwidth: u64,
}

impl LinkQuality {
    /// A link within one data centre, with a latency of 0.1 to 1 ms.
    pub const LAN: LinkQuality = LinkQuality {
        latency: (Duration::from_micros(100), Duration::from_millis(1)),
        loss_per_10k: 0,
        duplicate_per_10k: 0,
        reorder_per_10k: 0,
        tail_per_10k: 0,
        bandwidth: 0,
    };

    /// The bounds of the latency in nanoseconds.
    fn latency_ns(&self) -> RangeInclusive<u64> {
        let (low, high) = self.latency;
        low.as_nanos() as u64..=high.max(low).as_nanos() as u64
    }
}

/// One direction between two hosts.
#[derive(Debug)]
pub(super) struct Link {
    pub is_cut: bool,
    pub effects: EffectCounts,
    healthy: LinkQuality,
    /// The longest latency of the healthy link.
    healthy_latency_max_ns: u64,
    quality: LinkQuality,
    /// The bounds of `quality`, which every segment needs.
    latency_ns: RangeInclusive<u64>,
    draws: Stream,
    /// The time at which all data sent so far has been put on the wire.
    busy_until: u64,
    /// This counter and the next are described in `LinkUsage`.
    sending_ns: u64,
    pub window_full_ns: u64,
}

impl Link {
    fn new(quality: LinkQuality, draws: Stream) -> Link {
        Link {
            is_cut: false,
            effects: EffectCounts::default(),
            healthy: quality.clone(),
            healthy_latency_max_ns: *quality.latency_ns().end(),
            latency_ns: quality.latency_ns(),
            quality,
            draws,
            busy_until: 0,
            sending_ns: 0,
            window_full_ns: 0,
        }
    }

    /// Sets the quality; `None` restores the healthy one. If this lifts a bandwidth limit, returns
    /// the time within which the queued segments must arrive.
    pub fn set_quality(&mut self, quality: Option<&LinkQuality>) -> Option<u64> {
        let was_narrow = self.quality.bandwidth > 0;
        self.quality = quality.unwrap_or(&self.healthy).clone();
        self.latency_ns = self.quality.latency_ns();
        if !was_narrow || self.quality.bandwidth > 0 {
            return None;
        }
        self.busy_until = 0;
        Some(*self.latency_ns.end())
    }

    fn mean_latency_ns(&self) -> u64 {
        self.latency_ns.start().midpoint(*self.latency_ns.end())
    }

    pub fn usage(&self) -> LinkUsage {
        let Link { sending_ns, window_full_ns, .. } = *self;
        LinkUsage { latency_ns: self.mean_latency_ns(), sending_ns, window_full_ns }
    }

    /// Draws a latency.
    pub fn draw_latency(&mut self) -> u64 {
        let latency = self.draws.within(self.latency_ns.clone());
        self.draws.with_tail(latency, self.quality.tail_per_10k)
    }

    /// Puts a segment on the wire `now`, which uses up bandwidth, and draws when it arrives.
    /// Returns `None` if it is lost too often.
    pub fn draw_arrival(&mut self, now: u64, bytes: u64) -> Option<u64> {
        let mut at = now;
        if self.quality.bandwidth > 0 {
            let nanos = u128::from(bytes) * 1_000_000_000 / u128::from(self.quality.bandwidth);
            self.busy_until = self.busy_until.max(now) + nanos as u64;
            self.sending_ns += nanos as u64;
            at = self.busy_until;
        }
        at += self.draw_latency();
        let mut losses = 0;
        while self.draw_effect(self.quality.loss_per_10k, FaultEffect::MessageRepeated) {
            at += RETRANSMISSION_NS << losses;
            losses += 1;
            if losses == LOSSES_MAX {
                return None;
            }
        }
        if at - now > self.healthy_latency_max_ns {
            self.effects.add(FaultEffect::MessageSlowed);
        }
        Some(at)
    }

    /// The delays after which copies of a datagram arrive: none if it is lost, and two if it is
    /// duplicated. A loss counts as `MessageRepeated`, like every other loss on a lossy link.
    pub fn draw_datagram(&mut self) -> Vec<u64> {
        if self.is_cut || self.draw_effect(self.quality.loss_per_10k, FaultEffect::MessageRepeated)
        {
            return Vec::new();
        }
        let delay = self.draw_latency() + self.draw_detour().unwrap_or(0);
        match self.draw_duplicate() {
            Some(gap) => vec![delay, delay + gap],
            None => vec![delay],
        }
    }

    /// Draws whether a message is reordered, and if so returns its extra delay. The delay is two
    /// more latencies, so that the messages that follow it closely are likely to arrive first.
    pub fn draw_detour(&mut self) -> Option<u64> {
        let is_overtaken =
            self.draw_effect(self.quality.reorder_per_10k, FaultEffect::MessageOvertaken);
        is_overtaken.then(|| self.draw_latency() + self.draw_latency())
    }

    /// How long after a message its duplicate arrives, if it has one.
    pub fn draw_duplicate(&mut self) -> Option<u64> {
        let is_doubled =
            self.draw_effect(self.quality.duplicate_per_10k, FaultEffect::MessageDoubled);
        is_doubled.then(|| self.draw_latency())
    }

    /// Decides at random whether an effect with this rate occurs, and counts it if so. A rate of 0
    /// consumes no random number.
    fn draw_effect(&mut self, per_10k: u32, effect: FaultEffect) -> bool {
        let happens = per_10k > 0 && self.draws.chance_per_10k(per_10k);
        if happens {
            self.effects.add(effect);
        }
        happens
    }
}

/// The speed of one direction between two hosts, and how much it was used.
#[derive(Clone, Copy, Debug)]
pub struct LinkUsage {
    /// The current mean latency, without the tail.
    pub latency_ns: u64,
    /// The total time spent sending. It is counted only while the bandwidth is limited.
    pub sending_ns: u64,
    /// The largest total time that any one connection has waited with TCP's maximum window in
    /// flight.
    pub window_full_ns: u64,
}

/// The properties of the round trip to a host that a sender's TCP depends on.
pub(super) struct Path {
    /// How long an acknowledgement takes.
    pub back_ns: u64,
    /// The retransmission timeout.
    pub timeout_ns: u64,
    /// How many bytes can be in flight without congestion.
    pub bytes: u64,
}

/// All links, by sender and receiver.
#[derive(Debug, Default)]
pub(crate) struct Links(Vec<Vec<Link>>);

impl Links {
    /// Adds the links to and from the last of the hosts with these names.
    pub fn add_host(
        &mut self,
        streams: &Streams,
        names: &[&str],
        quality: impl Fn(HostId) -> LinkQuality,
    ) {
        let new = self.0.len();
        let link = |from: usize, to: usize| {
            let draws = streams.stream(&format!("network/{}>{}", names[from], names[to]));
            // The new host has the highest ID, so the lower ID is the other end.
            Link::new(quality(HostId(from.min(to))), draws)
        };
        for (from, row) in self.0.iter_mut().enumerate() {
            row.push(link(from, new));
        }
        self.0.push((0..=new).map(|to| link(new, to)).collect());
    }

    pub(super) fn path(&self, from: HostId, to: HostId) -> Path {
        let there = self.get(from, to);
        let back_ns = self.get(to, from).mean_latency_ns();
        let round_trip_ns = there.mean_latency_ns() + back_ns;
        let bytes = match there.quality.bandwidth {
            0 => u64::MAX,
            bandwidth => bandwidth.saturating_mul(round_trip_ns + QUEUE_NS) / 1_000_000_000,
        };
        Path { back_ns, timeout_ns: RETRANSMISSION_NS + round_trip_ns, bytes }
    }

    pub(super) fn get(&self, from: HostId, to: HostId) -> &Link {
        &self.0[from.0][to.0]
    }

    pub(super) fn get_mut(&mut self, from: HostId, to: HostId) -> &mut Link {
        &mut self.0[from.0][to.0]
    }
}

#[cfg(test)]
mod tests;
