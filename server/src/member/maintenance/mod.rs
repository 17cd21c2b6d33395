//! A member's periodic background tasks. Some run only on the leader.

mod compactor;
pub(super) mod corruption;
pub(super) mod removal;

use std::time::Duration;

use super::Server;
use super::cluster::downgrade::DowngradeMonitor;
use super::cluster::storage_version::StorageVersion;
use super::cluster::versions::VersionMonitor;
use super::io::{Output, Outputs};
use super::services::lease_expiry::LeaseScan;
use crate::config::Config;
use crate::membership::Identity;
use crate::mvcc::Store;
use crate::report::{Level, LogLine};
use crate::state::Recovered;
use crate::storage::database::SnapshotTask;
use crate::time::{Monotonic, Now};
use compactor::Compactor;
use corruption::{CompactCheck, PeriodicCheck};

/// How often excess snapshots and log segments are purged.
const PURGE_INTERVAL: Duration = Duration::from_secs(30);

/// The tasks, each with its own timer.
#[derive(Debug)]
pub(super) struct Maintenance {
    pub compactor: Compactor,
    pub periodic: PeriodicCheck,
    pub compact: CompactCheck,
    pub storage: StorageVersion,
    pub downgrades: DowngradeMonitor,
    pub versions: VersionMonitor,
    pub lease_scan: LeaseScan,
    /// The time of the next purge; `None` if purging is disabled.
    purge_at: Option<Monotonic>,
}

impl Maintenance {
    /// Creates the tasks at startup, from the recovered state.
    pub(super) fn new(
        config: &Config,
        identity: Identity,
        recovered: Option<&Recovered>,
        now: Monotonic,
        out: &mut Outputs,
    ) -> Maintenance {
        let empty = || Store::new().revision();
        let revision = recovered.map_or_else(empty, |found| found.state.store.revision());
        let compact = config.compact_hash_check.then_some(config.compact_hash_check_time);
        let maintenance = Maintenance {
            compactor: Compactor::new(config.auto_compaction, revision, now),
            periodic: PeriodicCheck::new(config.corrupt_check_time, now),
            compact: CompactCheck::new(compact, now),
            storage: StorageVersion::default(),
            downgrades: DowngradeMonitor::default(),
            versions: VersionMonitor::default(),
            lease_scan: LeaseScan::default(),
            purge_at: None,
        };
        out.extend_lines(maintenance.periodic.line(identity.member));
        maintenance
    }
}

impl Server {
    /// Logs the purge settings, and purges the files that an earlier process left.
    pub(super) fn begin_purging(&mut self, now: Now, out: &mut Outputs) {
        let Config { max_snapshots, max_wals, .. } = self.config;
        if !self.persistence.has_database() || max_snapshots.max(max_wals) == 0 {
            return;
        }
        let (snap_dir, wal_dir) = (self.config.snap_dir(), self.config.wal_dir());
        let purged = [
            (&snap_dir, "snap.db", max_snapshots),
            (&snap_dir, "snap", max_snapshots),
            (&wal_dir, "wal", max_wals),
        ];
        for (dir, suffix, max) in purged.into_iter().filter(|(_, _, max)| *max > 0) {
            let line = LogLine::new(Level::Info, "started to purge file")
                .with("dir", &**dir)
                .with("suffix", suffix)
                .with("max", max.to_string())
                .with("interval", format!("{}s", PURGE_INTERVAL.as_secs()));
            out.push(Output::LogLine(line));
        }
        self.purge(now, out);
    }

    fn purge(&mut self, now: Now, out: &mut Outputs) {
        self.maintenance.purge_at = Some(now.monotonic.after(PURGE_INTERVAL));
        out.push(Output::Snapshot(SnapshotTask::Purge));
    }

    pub(super) fn maintenance_timers(&mut self, now: Now, out: &mut Outputs) {
        if self.maintenance.purge_at.is_some_and(|at| at <= now.monotonic) {
            self.purge(now, out);
        }
        self.storage_version_timer(now, out);
        self.downgrade_timer(now, out);
        self.compactor_timer(now, out);
        self.periodic_check_timer(now, out);
        self.compact_check_timer(now, out);
    }
}
