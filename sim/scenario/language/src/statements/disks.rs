//! What can follow the targets of `disk`: a fault such as `full`, or the speed of a disk without
//! faults, as in `sync-latency=2ms iops=500 usual`.

use std::time::Duration;

use detsim_kernel::disk::WHOLE;

use super::actions::USUAL;
use crate::capability::Capability::{self, *};
use crate::fault::*;
use crate::lexer::TokenKind;
use crate::syntax::*;
use crate::value::{Value, ValueType, decimal, duration, show_decimal, show_duration};

// The faults without `needs` only change files at rest, which every world can do.
syntax! {
    pub const DISK_FAULT: DiskFault;
    DiskFault::SyncLatency(time) = [{time: SYNC_LATENCY}], needs [SlowDisks];
    DiskFault::Bandwidth(bytes) = [{bytes: BANDWIDTH}], needs [ThrottledDisks];
    DiskFault::Iops(requests) = [{requests: IOPS}], needs [ThrottledDisks];
    DiskFault::Hang = ["hang"], needs [DiskFaults];
    DiskFault::SyncError = ["sync-error"], needs [DiskFaults];
    DiskFault::WriteError = ["write-error"], needs [DiskFaults];
    DiskFault::Full = ["full"], needs [FullDisks];
    DiskFault::ReadOnly = ["read-only"], needs [DiskFaults];
    DiskFault::TearLogTail = ["tear-tail"];
    DiskFault::CorruptLogMiddle = ["corrupt-middle"];
    DiskFault::ReadError = ["read-error"], needs [DiskFaults];
    DiskFault::Rot = ["rot"];
    DiskFault::LostWrite = ["lost-write"], needs [DiskFaults];
    DiskFault::MisdirectedWrite = ["misdirected-write"], needs [DiskFaults];
    DiskFault::SyncsLie = ["syncs-lie"], needs [DiskFaults];
    DiskFault::NamesLie = ["names-lie"], needs [DiskFaults];
    DiskFault::Remember = ["remember"];
    DiskFault::RollBack = ["roll-back"];
    DiskFault::Lose(Missing::FirstSegment) = ["lose-first-segment"];
    DiskFault::Lose(Missing::LastSegment) = ["lose-last-segment"];
    DiskFault::Lose(Missing::Log) = ["lose-log"];
    DiskFault::FileDamage(FileDamage::RotValue) = ["rot-value"];
    DiskFault::FileDamage(FileDamage::WrongValue) = ["wrong-value"];
    DiskFault::FileDamage(FileDamage::RotMeta) = ["rot-meta"];
    DiskFault::FileDamage(FileDamage::RotSnapshot) = ["rot-snapshot"];
    DiskFault::FileDamage(FileDamage::ZeroDatabase) = ["zero-database"];
    DiskFault::FileDamage(FileDamage::LoseDatabase) = ["lose-database"];
    DiskFault::FileDamage(FileDamage::LoseSnapshot) = ["lose-snapshot"];
    DiskFault::Recover = ["recover"];
}

/// The lower and the upper bound of a range of durations, in nanoseconds.
const SPAN_NS: Word<(u64, u64)> = Word(
    "a duration or an ascending range like `1ms..8ms`",
    |text| match ValueType::Span.read(text)? {
        Value::Span(low, high) => Some((low.as_nanos() as u64, high.as_nanos() as u64)),
        _ => None,
    },
    |(low, high)| Value::Span(Duration::from_nanos(*low), Duration::from_nanos(*high)).to_string(),
);

syntax! {
    const SYNC_LATENCY: OperationTime;
    OperationTime { min_ns, max_ns, tail_per_10k, ns_per_kib } = [
        {(min_ns, max_ns): Set("sync-latency", SPAN_NS)} {tail_per_10k: Or(Set("tail", PERCENT), 0)}
        {ns_per_kib: unwritten::<u64>()}];
}

const BANDWIDTH: Check<Set<Word<u64>>> = Check(
    Set("bandwidth", SIZE),
    |bytes| *bytes > 0,
    "`bandwidth=` must be more than 0; to block a disk, use `hang`",
);
const IOPS: Check<Set<Word<u64>>> = Check(
    Set("iops", NUMBER),
    |requests| *requests > 0,
    "`iops=` must be more than 0; to block a disk, use `hang`",
);

/// Matches only a line that has the word `usual`. Without it, the same settings are faults.
pub const USUAL_DISK: Custom<DiskModel> = Custom {
    parse: |parser| {
        let is_usual =
            parser.rest().any(|token| matches!(token, TokenKind::Word(word) if word == USUAL));
        if !is_usual {
            return Err(Failure::Mismatch);
        }
        let column = parser.column();
        parser.take_switch(USUAL)?;
        match MODEL.parse(parser)? {
            model if model == DiskModel::default() => invalid(column, EMPTY_MODEL),
            model => Ok(model),
        }
    },
    print: |model| format!("{} {USUAL}", MODEL.print(model)),
    words: || vec![USUAL],
};

/// The error for `usual` without any setting.
const EMPTY_MODEL: &str =
    "`usual` needs `sync-latency=`, `sync-percentiles=`, `bandwidth=` or `iops=` in its line";

syntax! {
    const MODEL: DiskModel;
    DiskModel { sync, bandwidth, iops, throttle, requests_per_sync } = [{sync: Opt(SYNC_TIME)}
        {bandwidth: Opt(BANDWIDTH)} {iops: Opt(IOPS)}
        {throttle: Opt(Set("throttle", OneOf("a kind of throttle", &Throttling::WORDS)))}
        {requests_per_sync: Opt(Check(Set("requests-per-sync", NUMBER),
            |count| (1..=100).contains(count), "`requests-per-sync=` must be from 1 to 100"))}];
}

syntax! {
    const SYNC_TIME: SyncTime;
    SyncTime::Between(time) = [{time: SYNC_LATENCY}];
    SyncTime::Percentiles(points) = [{points: Set("sync-percentiles", PERCENTILES)}];
}

/// The decimals that a percentile may have. With four, the last one counts millionths of the whole,
/// which is the unit of [`WHOLE`].
const DECIMALS: u32 = 4;

/// Pairs of a percentile in millionths and a time in nanoseconds. The percentiles must rise, and
/// the times must not fall.
const PERCENTILES: Word<Vec<(u32, u64)>> = Word(
    "ascending percentiles like `0:500us,50:1ms,99:8ms,100:40ms`",
    |text| {
        let point = |point: &str| {
            let (share, time) = point.split_once(':')?;
            let share = decimal(share, DECIMALS).filter(|share| *share <= u64::from(WHOLE))?;
            Some((share as u32, duration(time)?.as_nanos() as u64))
        };
        let points: Vec<(u32, u64)> = text.split(',').map(point).collect::<Option<_>>()?;
        points.is_sorted_by(|one, next| one.0 < next.0 && one.1 <= next.1).then_some(points)
    },
    |points| {
        let point = |&(share, time): &(u32, u64)| {
            let time = show_duration(Duration::from_nanos(time));
            format!("{}:{time}", show_decimal(share.into(), DECIMALS))
        };
        points.iter().map(point).collect::<Vec<String>>().join(",")
    },
);

/// The capabilities that a world needs to provide such a disk.
pub fn needs_of_model(model: &DiskModel) -> impl Iterator<Item = Capability> + use<> {
    let is_limited = model.bandwidth.is_some() || model.iops.is_some();
    // Linux throttles a real process as `blk-throttle` does. Only a simulated disk can be throttled
    // smoothly, or charge a chosen number of requests for a sync.
    let is_simulated =
        model.throttle == Some(Throttling::Smooth) || model.requests_per_sync.is_some();
    let needs = [
        model.sync.is_some().then_some(SlowDisks),
        is_limited.then_some(ThrottledDisks),
        is_simulated.then_some(VirtualTime),
    ];
    needs.into_iter().flatten()
}
