//! The maintenance part. In the background it compacts history, checks for corruption and purges
//! old files. For clients it defragments, streams snapshots and transfers leadership.

mod compactor;
pub(super) mod corruption;
mod database_tasks;
mod exports;
mod removal;
pub(super) mod transfer;

use std::time::Duration;

use self::compactor::Compactor;
use self::corruption::{CompactCheck, PeriodicCheck};
use self::database_tasks::DatabaseTasks;
use self::exports::Exports;
use self::removal::Removal;
use self::transfer::Transfers;
use super::io::{Output, Outputs};
use crate::config::{Config, quote};
use crate::membership::Identity;
use crate::report::LogLine;
use crate::state::Recovered;
use crate::storage::database::SnapshotTask;
use crate::time::Monotonic;

/// How often excess snapshots and log segments are purged: etcd's `purgeFileInterval`.
const PURGE_INTERVAL: Duration = Duration::from_secs(30);

/// The state of the maintenance part.
#[derive(Debug)]
pub(super) struct Maintenance {
    pub compactor: Compactor,
    /// The corruption check that compares hashes of the current keys.
    pub periodic_check: PeriodicCheck,
    /// The corruption check that compares the hashes of past compactions.
    pub compact_check: CompactCheck,
    pub removal: Removal,
    pub tasks: DatabaseTasks,
    pub exports: Exports,
    pub transfers: Transfers,
    /// The time of the next purge; `None` if purging is disabled.
    purge_at: Option<Monotonic>,
}

impl Maintenance {
    /// Creates the tasks at startup, from the recovered state.
    pub fn new(
        config: &Config,
        identity: Identity,
        recovered: &Recovered,
        now: Monotonic,
        out: &mut Outputs,
    ) -> Maintenance {
        let revision = recovered.state.store.revision();
        let compact_check_interval =
            config.compact_hash_check.then_some(config.compact_hash_check_time);
        let maintenance = Maintenance {
            compactor: Compactor::new(config.auto_compaction, revision, now),
            periodic_check: PeriodicCheck::new(config.corrupt_check_time, now),
            compact_check: CompactCheck::new(compact_check_interval, now),
            removal: Removal::default(),
            tasks: DatabaseTasks::new(config),
            exports: Exports::default(),
            transfers: Transfers::default(),
            purge_at: None,
        };
        out.extend_lines(maintenance.periodic_check.startup_line(identity.member));
        maintenance
    }

    /// Logs the purge settings, and purges the files that an earlier process left.
    pub fn begin_purging(&mut self, config: &Config, now: Monotonic, out: &mut Outputs) {
        // A limit of 0 keeps all files of its kind.
        let Config { max_snapshots, max_wals, .. } = *config;
        if max_snapshots == 0 && max_wals == 0 {
            return;
        }
        let snap_dir = config.snap_dir();
        let wal_dir = config.wal_dir();
        let purged = [
            (&snap_dir, "snap.db", max_snapshots),
            (&snap_dir, "snap", max_snapshots),
            (&wal_dir, "wal", max_wals),
        ];
        for (dir, suffix, max) in purged.into_iter().filter(|(_, _, max)| *max > 0) {
            let line = LogLine::info("started to purge file")
                .with("dir", &**dir)
                .with("suffix", suffix)
                .with("max", max)
                .with("interval", quote::span(PURGE_INTERVAL));
            out.log(line);
        }
        self.purge_at = Some(now);
        self.purge_timer(now, out);
    }

    /// Purges excess files if that is due.
    pub fn purge_timer(&mut self, now: Monotonic, out: &mut Outputs) {
        if self.purge_at.is_some_and(|at| at <= now) {
            self.purge_at = Some(now.after(PURGE_INTERVAL));
            out.push(Output::Snapshot(SnapshotTask::Purge));
        }
    }
}
