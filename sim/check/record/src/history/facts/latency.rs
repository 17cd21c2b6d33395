//! Measures watch latency: the time from when a put was due until its event arrives.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::{Call, History, Time};

/// Returns the latency of each watch event within a period, in nanoseconds. It is measured from
/// when the put was due to be sent. Watches that were created after that time do not count, nor do
/// the events of other requests than successful puts.
pub fn event_latencies(history: &History, period: Range<Time>) -> Vec<u64> {
    let operations =
        history.operations.iter().filter(|operation| period.start <= operation.invoked);
    let puts = operations.filter_map(|operation| match (&operation.call, operation.reply()) {
        (Call::Put(_), Some(reply)) => Some((reply.header.revision, history.load.due(operation))),
        _ => None,
    });
    let due_by_revision: BTreeMap<i64, Time> = puts.collect();
    let mut created = BTreeMap::new();
    let mut latencies = Vec::new();
    for watched in history.watched.iter().filter(|watched| watched.at < period.end) {
        // The first message of a watch confirms its creation.
        let since = *created.entry(watched.op).or_insert(watched.at);
        let due_times = watched.message.events.iter();
        let due_times = due_times.filter_map(|event| due_by_revision.get(&event.kv.mod_revision));
        let due_times = due_times.filter(|due| **due > since);
        latencies.extend(due_times.map(|due| watched.at.since(*due).as_nanos() as u64));
    }
    latencies
}
