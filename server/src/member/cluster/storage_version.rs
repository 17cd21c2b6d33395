//! The database's storage version, which follows the cluster version (contract-cluster.md,
//! section 6.8). Since etcd 3.6 each member checks its own when the cluster version changes, and
//! every four seconds.
//!
//! Only a new cluster version can make the two differ, so no timer runs while they agree.

use std::time::Duration;

use crate::config::CompatVersion;
use crate::member::Server;
use crate::member::io::{Output, Outputs};
use crate::report::{Level, LogLine};
use crate::storage::schema;
use crate::time::{Monotonic, Now};
use crate::version::Version;

const INTERVAL: Duration = Duration::from_secs(4);

/// The stored version, and the time of the next check.
#[derive(Debug, Default)]
pub(in crate::member) struct StorageVersion {
    /// The version recorded in the database, since etcd 3.6.
    stored: Option<Version>,
    next_at: Option<Monotonic>,
}

impl StorageVersion {
    /// Schedules an immediate check after the cluster version changed.
    pub(in crate::member) fn schedule_check(&mut self) {
        self.next_at = Some(Monotonic::ZERO);
    }

    pub(in crate::member) fn next_deadline(&self) -> Option<Monotonic> {
        self.next_at
    }
}

impl Server {
    /// The storage version. If none is recorded, a stored term implies 3.5, the first to write one.
    pub(in crate::member) fn storage_version(&self) -> Option<Version> {
        let unwritten =
            || (self.persistence.consistent().1 > 0).then_some(schema::UNWRITTEN_VERSION);
        self.maintenance.storage.stored.clone().or_else(unwritten)
    }

    /// Adopts a loaded database's version, and schedules a check if it needs migration.
    pub(in crate::member) fn adopt_storage_version(&mut self, stored: Option<Version>, now: Now) {
        self.maintenance.storage.stored = stored;
        self.maintenance.storage.next_at =
            self.target_version().map(|_| now.monotonic.after(INTERVAL));
    }

    /// The cluster version, if the storage version differs from it.
    fn target_version(&self) -> Option<Version> {
        let target = self.state.membership.cluster_version()?.major_minor();
        let is_known = self.config.compat >= CompatVersion::V3_6
            && target >= schema::UNWRITTEN_VERSION
            && self.storage_version().is_some_and(|stored| stored.major_minor() != target);
        is_known.then_some(target)
    }

    pub(in crate::member) fn storage_version_timer(&mut self, now: Now, out: &mut Outputs) {
        if self.maintenance.storage.next_at.take_if(|at| *at <= now.monotonic).is_none() {
            return;
        }
        let (Some(target), Some(stored)) = (self.target_version(), self.storage_version()) else {
            return;
        };
        let text = "cluster version differs from storage version.";
        out.push(Output::LogLine(
            LogLine::new(Level::Info, text)
                .with("cluster-version", target.to_string())
                .with("storage-version", stored.to_string()),
        ));
        if target < stored
            && let Some(error) = schema::refusal(&target, self.log_version())
        {
            out.push(Output::LogLine(
                LogLine::new(Level::Error, "failed to update storage version")
                    .with("cluster-version", target.to_string())
                    .with("error", error),
            ));
            self.maintenance.storage.next_at = Some(now.monotonic.after(INTERVAL));
            return;
        }
        for (step, change) in schema::migration(&stored, &target) {
            self.persistence.record(|| change);
            let line = LogLine::new(Level::Info, "updated storage version");
            out.push(Output::LogLine(line.with("new-storage-version", step.to_string())));
        }
        self.maintenance.storage.stored = (target > schema::UNWRITTEN_VERSION).then_some(target);
        let downgrade = self.state.membership.downgrade();
        if downgrade.enabled {
            self.ready_to_downgrade(&downgrade.target.clone(), out);
        }
    }

    /// Logs that this member can be restarted with the target version.
    pub(in crate::member) fn ready_to_downgrade(&self, target: &str, out: &mut Outputs) {
        let line = LogLine::new(Level::Info, "The server is ready to downgrade")
            .with("target-version", target)
            .with("server-version", self.config.compat.server_version());
        out.push(Output::LogLine(line));
    }
}
