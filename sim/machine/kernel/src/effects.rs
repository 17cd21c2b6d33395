//! Counts the effects of faults where they occur. There is one counter per kind of effect;
//! individual occurrences are not recorded.

/// An effect of a fault on a host or link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultEffect {
    /// A message waits for a link to heal.
    MessageHeld,
    /// A message is silently dropped.
    MessageLost,
    /// A connection attempt gets no response.
    ConnectUnanswered,
    /// A lost message is retransmitted.
    MessageRepeated,
    /// A message arrives twice.
    MessageDoubled,
    /// A message may be reordered.
    MessageOvertaken,
    /// A message exceeds the link's maximum healthy latency.
    MessageSlowed,
    /// A connection is broken.
    ConnectionBroken,
    /// An event waits for a paused process.
    EventHeld,
    /// A process's step is slowed.
    StepSlowed,
    /// One thread of a process is delayed.
    ThreadStalled,
    /// A disk operation's duration is changed.
    OperationSlowed,
    /// An operation is delayed by a hung disk, in flight or in the queue.
    OperationHung,
    /// An operation is refused by a full or read-only disk.
    OperationRefused,
    /// An operation fails.
    OperationFailed,
    /// A sync reports success but makes nothing durable.
    SyncFaked,
    /// A write is lost or misdirected, which shows after a power loss.
    WriteLost,
    /// Stored data is lost or corrupted.
    Damage,
    /// A byte waits for a link to heal. Used where message boundaries are unknown.
    ByteHeld,
    /// A byte is delayed by a degraded link.
    ByteSlowed,
    /// One microsecond of wall clock error. This must stay the last variant: see `COUNT`.
    WallClockError,
}

impl FaultEffect {
    /// The number of effects. It relies on `WallClockError` being the last variant.
    const COUNT: usize = FaultEffect::WallClockError as usize + 1;

    /// The label for a count of this effect.
    pub const fn name(self) -> &'static str {
        match self {
            FaultEffect::MessageHeld => "messages held",
            FaultEffect::MessageLost => "messages lost",
            FaultEffect::ConnectUnanswered => "connection attempts unanswered",
            FaultEffect::MessageRepeated => "messages sent again",
            FaultEffect::MessageDoubled => "messages doubled",
            FaultEffect::MessageOvertaken => "messages overtaken",
            FaultEffect::MessageSlowed => "messages slowed",
            FaultEffect::ConnectionBroken => "connections broken",
            FaultEffect::EventHeld => "events held",
            FaultEffect::StepSlowed => "steps slowed",
            FaultEffect::ThreadStalled => "threads stalled",
            FaultEffect::OperationSlowed => "disk operations slowed",
            FaultEffect::OperationHung => "operations hung",
            FaultEffect::OperationRefused => "operations refused",
            FaultEffect::OperationFailed => "operations failed",
            FaultEffect::SyncFaked => "syncs faked",
            FaultEffect::WriteLost => "writes lost",
            FaultEffect::Damage => "damages",
            FaultEffect::ByteHeld => "bytes held",
            FaultEffect::ByteSlowed => "bytes slowed",
            FaultEffect::WallClockError => "microseconds of wall clock error",
        }
    }
}

/// The count of each effect so far. The wall clock error may also decrease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EffectCounts([i64; FaultEffect::COUNT]);

impl EffectCounts {
    /// Counts one occurrence.
    pub fn add(&mut self, effect: FaultEffect) {
        self.0[effect as usize] += 1;
    }

    /// Counts `count` occurrences.
    pub fn add_many(&mut self, effect: FaultEffect, count: i64) {
        self.0[effect as usize] += count;
    }

    /// The absolute change of a count since `earlier`.
    pub fn since(&self, earlier: &EffectCounts, effect: FaultEffect) -> u64 {
        (self.0[effect as usize] - earlier.0[effect as usize]).unsigned_abs()
    }
}

/// The element-wise sum.
impl std::ops::Add for EffectCounts {
    type Output = EffectCounts;

    fn add(mut self, other: EffectCounts) -> EffectCounts {
        for (sum, count) in self.0.iter_mut().zip(other.0) {
            *sum += count;
        }
        self
    }
}
