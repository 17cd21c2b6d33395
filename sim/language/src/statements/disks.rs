//! The description of a disk without faults: `sync-latency=2ms iops=500 usual`.

use super::actions::{SPAN_NS, USUAL};
use crate::capability::Capability;
use crate::fault::{DiskModel, OperationTime, SyncTime, Throttling};
use crate::lexer::TokenKind;
use crate::syntax::*;
use crate::value::{decimal, duration, show_decimal, show_duration};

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
            model if model == DiskModel::default() => invalid(column, NOTHING),
            model => Ok(model),
        }
    },
    print: |model| format!("{} {USUAL}", MODEL.print(model)),
    words: || vec![USUAL],
};

const NOTHING: &str =
    "`usual` needs `sync-latency=`, `sync-percentiles=`, `bandwidth=` or `iops=` in its line";
const NOT_ZERO: &str = "a limit must be more than 0; to block a disk, use `hang`";

syntax! {
    const MODEL: DiskModel;
    DiskModel { sync, bandwidth, iops, throttle, requests_per_sync } = [{sync: Opt(SYNC_TIME)}
        {bandwidth: Opt(Check(Set("bandwidth", SIZE), |bytes| *bytes > 0, NOT_ZERO))}
        {iops: Opt(Check(Set("iops", NUMBER), |requests| *requests > 0, NOT_ZERO))}
        {throttle: Opt(Set("throttle", OneOf("a kind of throttle", &Throttling::WORDS)))}
        {requests_per_sync: Opt(Check(Set("requests-per-sync", NUMBER),
            |count| (1..=100).contains(count), "`requests-per-sync=` must be from 1 to 100"))}];
}

syntax! {
    const SYNC_TIME: SyncTime;
    SyncTime::Between(OperationTime { min_ns, max_ns, tail_per_10k, ns_per_kib }) = [
        {(min_ns, max_ns): Set("sync-latency", SPAN_NS)} {tail_per_10k: Or(Set("tail", PERCENT), 0)}
        {ns_per_kib: unwritten::<u64>()}];
    SyncTime::Percentiles(points) = [{points: Set("sync-percentiles", PERCENTILES)}];
}

/// A percentile has up to four decimals, so it is stored in millionths.
const DECIMALS: u32 = 4;

const PERCENTILES: Word<Vec<(u32, u64)>> = Word(
    "ascending percentiles like `0:500us,50:1ms,99:8ms,100:40ms`",
    |text| {
        let point = |point: &str| {
            let (share, time) = point.split_once(':')?;
            let share = decimal(share, DECIMALS).filter(|share| *share <= 1_000_000)?;
            Some((share as u32, duration(time)?.as_nanos() as u64))
        };
        let points: Vec<(u32, u64)> = text.split(',').map(point).collect::<Option<_>>()?;
        points.is_sorted_by(|one, next| one.0 < next.0 && one.1 <= next.1).then_some(points)
    },
    |points| {
        let point = |&(share, time): &(u32, u64)| {
            let time = show_duration(std::time::Duration::from_nanos(time));
            format!("{}:{time}", show_decimal(share.into(), DECIMALS))
        };
        points.iter().map(point).collect::<Vec<String>>().join(",")
    },
);

/// The capabilities that a world needs to provide such a disk.
pub fn needs_of_model(model: &DiskModel) -> impl Iterator<Item = Capability> + use<> {
    let is_limited = model.bandwidth.is_some() || model.iops.is_some();
    // Real processes have only `blk-throttle`.
    let is_simulated =
        model.throttle == Some(Throttling::Smooth) || model.requests_per_sync.is_some();
    let needs = [
        model.sync.is_some().then_some(Capability::SlowDisks),
        is_limited.then_some(Capability::ThrottledDisks),
        is_simulated.then_some(Capability::VirtualTime),
    ];
    needs.into_iter().flatten()
}
