//! Metrics of a member's background work: heartbeats, hashes, snapshots, compactions and leases.

use std::collections::BTreeMap;
use std::time::Duration;

use detcd::config::Config;
use detcd::config::quote::span;
use detcd::id::MemberId;
use detcd::member::io::{Input, Note, Output};
use detcd::member::work::{Job, WorkId};
use detcd::proto::raftpb::MessageType;
use detcd::report::LogLine;
use detcd::storage::database::{PinId, SnapshotTask};
use detcd::storage::log::LogWrite;
use detcd::time::{Monotonic, Now};
use litemap::LiteMap;

use super::page::{Histogram, Page};

const LATE_HEARTBEAT: &str = "leader failed to send out heartbeat on time; took too long, leader \
                              is overloaded likely from slow disk";

#[derive(Debug, Default)]
pub(super) struct Background {
    heartbeat_interval: Duration,
    /// When each peer was last sent a heartbeat. Cleared when the role changes.
    heartbeats: LiteMap<MemberId, Monotonic>,
    late_heartbeats: u64,
    /// When each running hash began.
    hashing: BTreeMap<WorkId, Monotonic>,
    hashes: Histogram,
    /// When each current pin of the database was taken.
    pinned: LiteMap<PinId, Monotonic>,
    pins: Histogram,
    /// Snapshots that raft accepted and whose databases are not in place yet.
    installing: u64,
    compactions: Histogram,
    /// When the last compaction finished, in seconds since the Unix epoch.
    compacted_at: i64,
    lease_ttls: Histogram,
}

impl Background {
    /// The buckets are those of etcd's metrics.
    pub fn new(config: &Config) -> Background {
        Background {
            heartbeat_interval: Duration::from_millis(config.heartbeat_interval_ms),
            hashes: Histogram::new(Duration::from_millis(10), 15),
            pins: Histogram::new(Duration::from_millis(10), 17),
            compactions: Histogram::new(Duration::from_millis(100), 14),
            lease_ttls: Histogram::new(Duration::from_secs(1), 24),
            ..Background::default()
        }
    }

    /// Records the duration of a hash that has succeeded.
    pub fn on_input(&mut self, input: &Input, now: Monotonic) {
        let Input::WorkDone(done) = input else { return };
        let Some(began) = self.hashing.remove(&done.id) else { return };
        if done.result.is_ok() {
            self.hashes.add(now.since(began));
        }
    }

    /// Counts an output, and adds the warning that etcd logs for a late heartbeat.
    pub fn on_output(&mut self, output: &Output, now: Now, warnings: &mut Vec<LogLine>) {
        let Now { monotonic: now, wall } = now;
        match output {
            Output::Send { to, message } if message.kind() == MessageType::MsgHeartbeat => {
                // The first heartbeat to a peer has no predecessor, so it is never late. As in
                // etcd, any other is late after two intervals.
                let last = self.heartbeats.insert(*to, now).unwrap_or(now);
                let took = now.since(last);
                let expected = 2 * self.heartbeat_interval;
                if took > expected {
                    self.late_heartbeats += 1;
                    let line = LogLine::warn(LATE_HEARTBEAT)
                        .with("to", to)
                        .with("heartbeat-interval", span(self.heartbeat_interval))
                        .with("expected-duration", span(expected));
                    warnings.push(line.with("exceeded-duration", span(took - expected)));
                }
            }
            Output::Note(Note::Role { .. }) => self.heartbeats.clear(),
            Output::Note(Note::Granted(ttl)) => {
                self.lease_ttls.add(Duration::from_secs(ttl.unsigned_abs()));
            }
            Output::Note(Note::Compacted(took)) => {
                self.compactions.add(*took);
                self.compacted_at = wall.unix_seconds();
            }
            Output::Work(work) if matches!(work.job, Job::HashKv(_)) => {
                self.hashing.insert(work.id, now);
            }
            Output::Snapshot(SnapshotTask::Pin(pin)) => {
                self.pinned.insert(*pin, now);
            }
            Output::Snapshot(SnapshotTask::Unpin(pin)) => {
                if let Some(began) = self.pinned.remove(pin) {
                    self.pins.add(now.since(began));
                }
            }
            Output::Log(staged) if matches!(staged.write(), LogWrite::Snapshot(_)) => {
                self.installing += 1;
            }
            _ => {}
        }
    }

    /// Records that the database of an accepted snapshot is in place.
    pub fn installed(&mut self) {
        self.installing -= 1;
    }

    pub fn write(&self, page: &mut Page) {
        let name = "etcd_server_heartbeat_send_failures_total";
        let help = "Heartbeats sent more than two intervals after the last.";
        page.counter(name, help, self.late_heartbeats);
        let name = "etcd_server_snapshot_apply_in_progress_total";
        page.gauge(name, "1 while installing a snapshot.", self.installing.min(1));
        let name = "etcd_mvcc_hash_rev_duration_seconds";
        page.timed(name, "Time to hash the keys at a revision.", &self.hashes);
        let name = "etcd_disk_backend_snapshot_duration_seconds";
        page.timed(name, "Time the database was pinned for a peer or a client.", &self.pins);
        let name = "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds";
        page.timed(name, "Time from a compaction's entry to its last removal.", &self.compactions);
        let name = "etcd_debugging_mvcc_db_compaction_last";
        let help = "Unix time at which a compaction last finished; 0 for never.";
        page.gauge(name, help, self.compacted_at);
        page.timed("etcd_debugging_lease_ttl_total", "TTLs of granted leases.", &self.lease_ttls);
    }
}
