//! Metrics of snapshot transfers between members.

use std::time::Duration;

use detcd::id::MemberId;
use detcd::time::Monotonic;
use litemap::LiteMap;

use super::page::{Histogram, Kind, Page};

/// The transfers of one direction. As in etcd, a series appears with its first event.
#[derive(Debug, Default)]
pub struct Transfers {
    /// The peer and start time of each transfer in progress, by request number.
    active: LiteMap<u64, (MemberId, Monotonic)>,
    /// The number of active transfers by peer. Unlike `active`, it keeps a peer that has none left.
    in_flight: LiteMap<MemberId, u64>,
    succeeded: LiteMap<MemberId, Histogram>,
    failed: LiteMap<Option<MemberId>, u64>,
}

impl Transfers {
    /// Records the start of a transfer, which `complete` or `abort` ends.
    pub fn begin(&mut self, request: u64, peer: MemberId, now: Monotonic) {
        self.active.insert(request, (peer, now));
        *self.in_flight.entry(peer).or_default() += 1;
    }

    /// Records that a transfer has succeeded. Does nothing if the request is no active transfer.
    pub fn complete(&mut self, request: u64, now: Monotonic) {
        let Some((peer, began)) = self.active.remove(&request) else { return };
        *self.in_flight.entry(peer).or_default() -= 1;
        let empty = || Histogram::new(Duration::from_millis(100), 10);
        self.succeeded.entry(peer).or_insert_with(empty).add(now.since(began));
    }

    /// Records that a transfer has failed. Does nothing if the request is no active transfer.
    pub fn abort(&mut self, request: u64) {
        let Some((peer, _)) = self.active.remove(&request) else { return };
        *self.in_flight.entry(peer).or_default() -= 1;
        self.fail(Some(peer));
    }

    /// Counts a failure, also of a transfer that has not begun. `peer` is `None` if the request's
    /// headers were refused.
    pub fn fail(&mut self, peer: Option<MemberId>) {
        *self.failed.entry(peer).or_default() += 1;
    }

    /// Writes the metrics. `direction` is part of their names, and `label` holds the peer.
    pub fn write(&self, page: &mut Page, direction: &str, label: &str) {
        let name = |suffix| format!("etcd_network_snapshot_{direction}_{suffix}");
        let rows = self.in_flight.iter().map(|(peer, count)| ([peer], *count));
        page.table(&name("inflights_total"), Kind::Gauge, "Transfers under way.", [label], rows);
        let rows = self.succeeded.iter().map(|(peer, histogram)| ([peer], histogram.count));
        page.table(&name("success"), Kind::Counter, "Transfers completed.", [label], rows);
        let rows = self.failed.iter().map(|(peer, count)| {
            ([peer.map_or("UNKNOWN_SNAPSHOT_SENDER".to_owned(), |id| id.to_string())], *count)
        });
        page.table(&name("failures"), Kind::Counter, "Transfers that failed.", [label], rows);
        let name = name("total_duration_seconds");
        if !self.succeeded.is_empty() {
            page.family(&name, Kind::Histogram, "Time that completed transfers took.");
        }
        for (peer, histogram) in &self.succeeded {
            page.distribution(&name, &[(label, &peer.to_string())], histogram);
        }
    }
}
