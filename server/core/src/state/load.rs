//! Loads the replicated state from a database, at startup or when a snapshot arrives. Loading is a
//! single pass without side effects, so it can run on the worker that read the file while the
//! member keeps running. Installing the result is a swap.
//!
//! The lessor is loaded before the store, so that keys can be attached to their leases.
//! `Store::take_changes` is the inverse of `Store::restore`: it turns changes into rows.

use prost::Message as _;

use super::{Alarms, State};
use crate::auth::AuthStore;
use crate::config::{Config, json};
use crate::id::MemberId;
use crate::lease::{Lessor, LessorConfig};
use crate::membership::{Identity, MemberInfo, Membership};
use crate::message::SnapshotMark;
use crate::mvcc::{Restore, Store, Written};
use crate::proto::raftpb::{ConfChange, ConfChangeType, ConfState};
use crate::report::{Level, LogLine};
use crate::storage::database::{BucketChange, DatabaseSize};
use crate::storage::log::{EntryKind, LogEntry};
use crate::storage::schema::bucket::KEY;
use crate::storage::schema::{self, DatabaseImage, SchemaError};
use crate::version::Version;

/// The state loaded from a database.
pub struct Recovered {
    /// The database's consistent index and term; zeros if it was never written to.
    pub(crate) mark: SnapshotMark,
    /// The state at that index.
    pub(crate) state: State,
    /// The storage version, if recorded.
    pub(crate) storage_version: Option<Version>,
    /// The size of the file, if it came with a snapshot.
    pub(crate) size: DatabaseSize,
}

impl std::fmt::Debug for Recovered {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recovered").field("mark", &self.mark).finish_non_exhaustive()
    }
}

impl Recovered {
    /// Reads all rows.
    ///
    /// # Errors
    ///
    /// If a row is malformed, other than that of the storage version.
    pub fn load(image: &DatabaseImage, config: &Config) -> Result<Recovered, SchemaError> {
        let lessor = Lessor::restore(LessorConfig::of(config), image)?;
        let mut lessor = lessor.with_defect(config.planted);
        let store = Store::restore(Store::from_config(config), image, &mut lessor)?;
        let membership = Membership::restore(image)?;
        let alarms = Alarms::restore(image)?;
        let auth = AuthStore::restore(image)?.with_defect(config.planted);
        let state = State { store, lessor, membership, alarms, auth, rows: Some(Vec::new()) };
        Ok(Recovered {
            mark: image.mark()?,
            state,
            // An unparsable version is treated as unknown.
            storage_version: image.storage_version().ok().flatten(),
            size: DatabaseSize::default(),
        })
    }

    /// The cluster's members.
    pub fn membership(&self) -> &Membership {
        &self.state.membership
    }

    /// The raft configuration at the database's consistent index: that of the log's snapshot, plus
    /// the changes that the database covers. The member list determines the outcome of additions.
    /// The database's own `ConfState` is ignored: it has no checksum, and after a restore it
    /// describes the source cluster until the first membership change.
    pub(crate) fn conf_state(&self, snapshot: &SnapshotMark, entries: &[LogEntry]) -> ConfState {
        let mut conf_state =
            snapshot.conf_state.clone().unwrap_or_else(|| self.listed_conf_state());
        let covered = entries.iter().take_while(|entry| entry.index <= self.mark.index);
        let changes = covered.filter(|entry| entry.kind == EntryKind::ConfChange);
        // The database covers these entries, so they were decoded when they were applied.
        for change in changes.filter_map(|entry| ConfChange::decode(entry.data.clone()).ok()) {
            let id = change.node_id();
            let member = match change.r#type() {
                ConfChangeType::ConfChangeUpdateNode => continue,
                ConfChangeType::ConfChangeRemoveNode => None,
                // This is an addition or a promotion. It may have been rejected while another for
                // the same member was accepted, so the member list gives the role.
                _ => {
                    // A member that is not listed was rejected, or is removed by a later entry.
                    let Some(listed) = self.state.membership.get(MemberId(id)) else { continue };
                    Some(listed)
                }
            };
            conf_state.voters.retain(|known| *known != id);
            conf_state.learners.retain(|known| *known != id);
            match member {
                Some(member) if member.is_learner => conf_state.learners.push(id),
                Some(_) => conf_state.voters.push(id),
                None => {}
            }
        }
        conf_state
    }

    /// The configuration derived from the member list. Snapshot records lack it before 3.5.
    fn listed_conf_state(&self) -> ConfState {
        let (learners, voters): (Vec<_>, Vec<_>) =
            self.state.membership.members().partition(|member| member.is_learner);
        let ids = |members: Vec<&MemberInfo>| members.iter().map(|member| member.id.0).collect();
        ConfState { voters: ids(voters), learners: ids(learners), ..ConfState::default() }
    }

    /// Log lines for the recovered members, cluster version and revision.
    pub(crate) fn lines(&self, identity: Identity) -> Vec<LogLine> {
        let member_line = |member: &MemberInfo| {
            identity
                .line(Level::Info, "recovered/added member from store")
                .with("recovered-remote-peer-id", member.id)
                .with("recovered-remote-peer-urls", json::list(&member.peer_urls))
                .with("recovered-remote-peer-is-learner", member.is_learner)
        };
        let mut lines: Vec<LogLine> = self.state.membership.members().map(member_line).collect();
        if let Some(version) = self.state.membership.cluster_version() {
            lines.push(
                LogLine::info("set cluster version from store")
                    .with("cluster-version", version.short()),
            );
        }
        let revision = self.state.store.revision();
        lines.push(LogLine::info("kvstore restored").with("current-rev", revision));
        lines
    }
}

impl Store {
    /// Restores an empty store from an image. An unfinished compaction is resumed.
    ///
    /// # Errors
    ///
    /// If a key's row or a compaction revision is malformed.
    pub fn restore(
        empty: Store,
        image: &DatabaseImage,
        lessor: &mut Lessor,
    ) -> Result<Store, SchemaError> {
        let finished = image.finished_compact_revision()?;
        let scheduled = image.scheduled_compact_revision()?;
        let mut restore = Restore::new(empty, finished, scheduled);
        if let Some(places) = &image.places {
            restore.read_from(places);
        }
        if let Some(rows) = image.bucket(KEY) {
            rows.try_each(|key, value| {
                restore.pair(key, value).map_err(|error| SchemaError::new(KEY, key, error.into()))
            })?;
        }
        Ok(restore.finish(lessor))
    }

    /// The changes since the last call, as database writes. There are none until `start_recording`
    /// is called.
    pub fn take_changes(&mut self) -> Vec<BucketChange> {
        let written = self.take_written();
        // Spare capacity lets the other changes of the same commit be added without copying a long
        // list. An eighth is a chosen margin, which affects only speed.
        let mut changes: Vec<BucketChange> = Vec::with_capacity(written.len() + written.len() / 8);
        changes.extend(written.into_iter().map(|written| match written {
            Written::Recorded(change) => schema::change_recorded(&change),
            Written::Removed(change) => schema::change_removed(&change),
            Written::Scheduled(revision) => schema::scheduled_compact_revision(revision),
            Written::Finished(revision) => schema::finished_compact_revision(revision),
        }));
        changes
    }
}

impl Lessor {
    /// Restores a lessor from an image. It has no keys attached yet and is not primary.
    ///
    /// # Errors
    ///
    /// If a lease's row is malformed.
    pub fn restore(config: LessorConfig, image: &DatabaseImage) -> Result<Lessor, SchemaError> {
        let mut lessor = Lessor::new(config);
        for lease in image.leases() {
            let lease = lease?;
            lessor.restore_lease(lease.id, lease.ttl, lease.remaining_ttl);
        }
        Ok(lessor)
    }
}

impl Membership {
    /// Restores the membership from an image.
    ///
    /// # Errors
    ///
    /// If the row of a member, the cluster version or the downgrade is malformed.
    pub fn restore(image: &DatabaseImage) -> Result<Membership, SchemaError> {
        let members: Vec<_> = image.members().collect::<Result<_, _>>()?;
        let removed: Vec<_> = image.removed_members().collect::<Result<_, _>>()?;
        let downgrade = image.downgrade()?.unwrap_or_default();
        Ok(Membership::from_parts(members, removed, image.cluster_version()?, downgrade))
    }
}

impl AuthStore {
    /// Restores users and roles from an image.
    ///
    /// # Errors
    ///
    /// If the row of a user, a role or an auth setting is malformed.
    pub fn restore(image: &DatabaseImage) -> Result<AuthStore, SchemaError> {
        let users: Vec<_> = image.users().collect::<Result<_, _>>()?;
        let roles: Vec<_> = image.roles().collect::<Result<_, _>>()?;
        // The row is missing until the first change, and the revision starts at 1.
        let revision = image.auth_revision()?.unwrap_or(1);
        Ok(AuthStore::from_parts(image.auth_enabled()?, revision, users, roles))
    }
}

impl Alarms {
    /// Restores the alarms from an image.
    pub(crate) fn restore(image: &DatabaseImage) -> Result<Alarms, SchemaError> {
        let alarms: Vec<_> = image.alarms().collect::<Result<_, _>>()?;
        Ok(Alarms::from_parts(alarms))
    }
}
