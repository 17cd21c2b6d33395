//! The database's storage version, which follows the cluster version (contract-cluster.md,
//! section 6.8). Since etcd 3.6 each member checks its own when the cluster version changes, and
//! every four seconds.
//!
//! Only a new cluster version can make the two differ, so no timer runs while they agree.

use super::versions::INTERVAL;
use crate::config::CompatVersion;
use crate::member::io::Outputs;
use crate::member::part::Facts;
use crate::membership::Membership;
use crate::report::LogLine;
use crate::storage::database::BucketChange;
use crate::storage::schema;
use crate::time::Monotonic;
use crate::version::Version;

/// The stored version, and the time of the next check.
#[derive(Debug, Default)]
pub struct StorageVersion {
    /// The version recorded in the database, since etcd 3.6.
    stored: Option<Version>,
    next_at: Option<Monotonic>,
}

impl StorageVersion {
    /// Schedules an immediate check after the cluster version changed.
    pub fn schedule_check(&mut self) {
        self.next_at = Some(Monotonic::ZERO);
    }

    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.next_at
    }

    /// The storage version. If none is recorded, a stored term implies 3.5, the first to write one.
    /// `term` is the term of the last entry that the database includes.
    pub fn current(&self, term: u64) -> Option<Version> {
        match &self.stored {
            None if term > 0 => Some(schema::UNWRITTEN_VERSION),
            stored => stored.clone(),
        }
    }

    /// Adopts a loaded database's version, and schedules a check if it needs migration.
    pub fn adopt(
        &mut self,
        stored: Option<Version>,
        term: u64,
        facts: &Facts,
        membership: &Membership,
    ) {
        self.stored = stored;
        self.next_at = self.target(term, facts, membership).map(|_| facts.now.after(INTERVAL));
    }

    /// The version to migrate to: the cluster version, if the storage version differs from it. etcd
    /// 3.5 never migrates, and there is no storage version below 3.5 to migrate to.
    fn target(&self, term: u64, facts: &Facts, membership: &Membership) -> Option<Version> {
        let target = membership.cluster_version()?.major_minor();
        let needs_migration = facts.compat >= CompatVersion::V3_6
            && target >= schema::UNWRITTEN_VERSION
            && self.current(term).is_some_and(|stored| stored.major_minor() != target);
        needs_migration.then_some(target)
    }

    /// Migrates the database if a check is due, and returns the rows to write. `log_version` gives
    /// the highest version that an entry after the last snapshot requires: a downgrade below it is
    /// refused, and retried later.
    pub fn timer(
        &mut self,
        term: u64,
        log_version: impl FnOnce() -> Option<Version>,
        facts: &Facts,
        membership: &Membership,
        out: &mut Outputs,
    ) -> Vec<BucketChange> {
        if self.next_at.take_if(|at| *at <= facts.now).is_none() {
            return Vec::new();
        }
        let (Some(target), Some(stored)) =
            (self.target(term, facts, membership), self.current(term))
        else {
            return Vec::new();
        };
        let text = "cluster version differs from storage version.";
        out.log(
            LogLine::info(text).with("cluster-version", &target).with("storage-version", &stored),
        );
        if target < stored
            && let Some(error) = schema::downgrade_refusal(&target, log_version())
        {
            out.log(
                LogLine::error("failed to update storage version")
                    .with("cluster-version", &target)
                    .with("error", error),
            );
            self.next_at = Some(facts.now.after(INTERVAL));
            return Vec::new();
        }
        let mut rows = Vec::new();
        for (step, change) in schema::migration(&stored, &target) {
            rows.push(change);
            out.log(LogLine::info("updated storage version").with("new-storage-version", step));
        }
        // etcd 3.5 records no version, so the migration to it has deleted the row.
        self.stored = (target > schema::UNWRITTEN_VERSION).then_some(target);
        assert!(self.target(term, facts, membership).is_none(), "a migration reaches its target");
        let downgrade = membership.downgrade();
        if downgrade.enabled {
            log_ready_to_downgrade(&downgrade.target, facts.compat, out);
        }
        rows
    }
}

/// Logs that this member can be restarted with the target version.
pub fn log_ready_to_downgrade(target: &str, compat: CompatVersion, out: &mut Outputs) {
    let line = LogLine::info("The server is ready to downgrade")
        .with("target-version", target)
        .with("server-version", compat.server_version());
    out.log(line);
}
