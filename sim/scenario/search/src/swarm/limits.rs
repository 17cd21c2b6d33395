//! etcd's batch sizes, queue lengths and timers that have no flag. Short runs would never reach
//! them, so some seeds lower them in the server's memory, as etcd's own unit tests do. Correct code
//! gives the same answers with any of these values.

use detsim_kernel::seed::{Draw, Streams};

/// Go variables, each with the values that seeds give it. The comments state etcd's defaults.
pub const LIMITS: &[(&str, &[u64])] = &[
    // 10,000 rows are copied in each transaction of a defragmentation.
    ("backend.defragLimit", &[3, 20]),
    // Leases are checkpointed every five minutes, in nanoseconds, and 1,000 in one entry.
    ("lease.defaultLeaseCheckpointInterval", &[1_000_000_000]),
    ("lease.maxLeaseCheckpointBatchSize", &[2]),
    // A watch stream buffers 128 responses.
    ("mvcc.chanBufLen", &[1, 4]),
    // 512 watchers catch up at a time.
    ("mvcc.maxWatchersPerSync", &[4]),
    // A start reads 10,000 rows at a time.
    ("mvcc.restoreChunkKeys", &[3, 20]),
    // A watcher that catches up gets 1,000 revisions at a time.
    ("mvcc.watchBatchMaxRevs", &[30]),
    // A WAL segment has 64 MB.
    ("wal.SegmentSizeBytes", &[8 << 10, 64 << 10]),
];

/// Chooses a seed's value of `option go-variables` from the variables that are `present` in the
/// servers. A third of the seeds lower none, and the others lower each variable with a probability
/// of two thirds.
pub(super) fn draw(streams: &Streams, present: &[&str]) -> Option<String> {
    if streams.stream("swarm/limits").below(3) == 0 {
        return None;
    }
    let mut lowered = Vec::new();
    for (name, values) in LIMITS.iter().filter(|(name, _)| present.contains(name)) {
        let mut stream = streams.stream(&format!("swarm/limit/{name}"));
        if stream.below(3) > 0 {
            lowered.push(format!("{name}={}", stream.pick(values)));
        }
    }
    (!lowered.is_empty()).then(|| lowered.join(","))
}

/// Merges several values of `option go-variables`. The first value that sets a variable wins.
pub(super) fn joined<'a>(lists: impl Iterator<Item = &'a String>) -> Option<String> {
    let mut all = Vec::from_iter(lists.flat_map(|list| list.split(',')));
    // The sort is stable, so the first assignment of each variable is the one that remains.
    all.sort_by_key(|item| item.split('=').next());
    all.dedup_by_key(|item| item.split('=').next());
    (!all.is_empty()).then(|| all.join(","))
}
