//! Measures watch latency: the time from a put's invocation to the arrival of its event.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::{Call, History, Time};

/// Returns the latency of each watch event within a period, in nanoseconds. It is measured from
/// when the put was due to be sent. Watches that were created after that time do not count.
pub fn event_latencies(history: &History, period: Range<Time>) -> Vec<u64> {
    let operations =
        history.operations.iter().filter(|operation| period.start <= operation.invoked);
    let written = operations.filter_map(|operation| match (&operation.call, operation.reply()) {
        (Call::Put(_), Some(reply)) => Some((reply.header.revision, history.load.due(operation))),
        _ => None,
    });
    let written: BTreeMap<i64, Time> = written.collect();
    let mut created = BTreeMap::new();
    let mut latencies = Vec::new();
    for watched in history.watched.iter().filter(|watched| watched.at < period.end) {
        let since = *created.entry(watched.op).or_insert(watched.at);
        let due_times = watched.message.events.iter();
        let due_times = due_times.filter_map(|event| written.get(&event.kv.mod_revision));
        let due_times = due_times.filter(|due| **due > since);
        latencies.extend(due_times.map(|due| watched.at.since(*due).as_nanos() as u64));
    }
    latencies
}
