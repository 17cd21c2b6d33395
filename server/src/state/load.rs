//! The replicated state as a database holds it: at the start of a member, and when a snapshot of
//! the leader's arrives. Loading reads everything once and has no effect, so that whoever has read
//! the file can do it beside a member that goes on; taking it is a swap.
//!
//! The lessor comes before the store, whose keys are attached to their leases.

use prost::Message as _;

use super::{Alarms, State};
use crate::auth::AuthStore;
use crate::config::Config;
use crate::id::MemberId;
use crate::lease::{Lessor, LessorConfig};
use crate::membership::{Identity, MemberInfo, Membership, json};
use crate::message::SnapshotMark;
use crate::mvcc::{Restore, Store, Written};
use crate::proto::raftpb::{ConfChange, ConfChangeType, ConfState};
use crate::report::{Level, LogLine};
use crate::storage::database::BucketChange;
use crate::storage::log::{EntryKind, LogEntry};
use crate::storage::schema::bucket::KEY;
use crate::storage::schema::{self, DatabaseImage, SchemaError};
use crate::version::Version;

/// What a database holds.
pub struct Recovered {
    /// Where in the log it stands; zeros when it was never written to.
    pub(crate) mark: SnapshotMark,
    /// The state there.
    pub(crate) state: State,
    /// The version of the format, where it is written.
    pub(crate) storage_version: Option<Version>,
}

impl std::fmt::Debug for Recovered {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recovered").field("mark", &self.mark).finish_non_exhaustive()
    }
}

impl Recovered {
    /// Reads all rows.
    pub fn load(image: &DatabaseImage, config: &Config) -> Result<Recovered, SchemaError> {
        let lessor = Lessor::restore(LessorConfig::of(config), image)?;
        let mut lessor = lessor.with_defect(config.defect());
        let store = Store::restore(Store::with_defect(config.defect()), image, &mut lessor)?;
        let (membership, alarms) = (Membership::restore(image)?, Alarms::restore(image)?);
        let auth = AuthStore::restore(image)?.with_defect(config.defect());
        let state = State { store, lessor, membership, alarms, auth, rows: Some(Vec::new()) };
        Ok(Recovered {
            mark: image.mark()?,
            state,
            // One that cannot be read is one that is not known.
            storage_version: image.storage_version().ok().flatten(),
        })
    }

    /// The cluster's members.
    pub fn membership(&self) -> &Membership {
        &self.state.membership
    }

    /// Raft's configuration where the database stands: that of the snapshot which the log follows,
    /// with the changes that the database covers. The members tell what additions came to.
    /// What the database says itself is not asked: after a restore that is the configuration of the
    /// cluster it was saved from, until the first change, and it has no checksum.
    pub(crate) fn conf_state(&self, snapshot: &SnapshotMark, entries: &[LogEntry]) -> ConfState {
        let mut state = snapshot.conf_state.clone().unwrap_or_else(|| self.listed());
        let covered = entries.iter().take_while(|entry| entry.index <= self.mark.index);
        let changes = covered.filter(|entry| entry.kind == EntryKind::ConfChange);
        for change in changes.filter_map(|entry| ConfChange::decode(entry.data.clone()).ok()) {
            let (id, kind) = (change.node_id(), change.r#type());
            let is_removal = kind == ConfChangeType::ConfChangeRemoveNode;
            let listed = self.state.membership.get(MemberId(id));
            if kind == ConfChangeType::ConfChangeUpdateNode || !(is_removal || listed.is_some()) {
                continue;
            }
            state.voters.retain(|known| *known != id);
            state.learners.retain(|known| *known != id);
            // The entry may have been refused, beside another for the same member that was not.
            match listed.filter(|_| !is_removal) {
                Some(member) if member.is_learner => state.learners.push(id),
                Some(_) => state.voters.push(id),
                None => {}
            }
        }
        state
    }

    /// The configuration by the members alone: logs do not tell it with a snapshot before 3.5.
    fn listed(&self) -> ConfState {
        let (learners, voters): (Vec<_>, Vec<_>) =
            self.state.membership.members().partition(|member| member.is_learner);
        let ids = |members: Vec<&MemberInfo>| members.iter().map(|member| member.id.0).collect();
        ConfState { voters: ids(voters), learners: ids(learners), ..ConfState::default() }
    }

    /// What the log tells of the members that were found.
    pub(crate) fn lines(&self, identity: Identity) -> Vec<LogLine> {
        let member_line = |member: &MemberInfo| {
            identity
                .line(Level::Info, "recovered/added member from store")
                .with("recovered-remote-peer-id", member.id.to_string())
                .with("recovered-remote-peer-urls", json::list(&member.peer_urls))
                .with("recovered-remote-peer-is-learner", member.is_learner.to_string())
        };
        let mut lines: Vec<LogLine> = self.state.membership.members().map(member_line).collect();
        if let Some(version) = self.state.membership.cluster_version() {
            lines.push(
                LogLine::new(Level::Info, "set cluster version from store")
                    .with("cluster-version", version.short()),
            );
        }
        lines
    }
}

impl Store {
    /// The store of an image, into one that nothing was applied to. A compaction that was begun
    /// and not finished goes on.
    pub fn restore(
        empty: Store,
        image: &DatabaseImage,
        lessor: &mut Lessor,
    ) -> Result<Store, SchemaError> {
        let finished = image.finished_compact_revision()?;
        let scheduled = image.scheduled_compact_revision()?;
        let mut restore = Restore::new(empty, finished, scheduled);
        if let Some(rows) = image.bucket(KEY) {
            rows.try_each(|key, value| {
                let added = restore.pair(key, value);
                added.map_err(|error| SchemaError::new(KEY, key, error.into()))
            })?;
        }
        Ok(restore.finish(lessor))
    }

    /// What changed since this was last asked, as a database takes it. Nothing before
    /// `note_written`.
    pub fn take_changes(&mut self) -> Vec<BucketChange> {
        let change = |written: Written| match written {
            Written::Recorded(change) => schema::change_recorded(&change),
            Written::Removed(revision, is_delete) => schema::revision_removed(revision, is_delete),
            Written::Scheduled(revision) => schema::scheduled_compact_revision(revision),
            Written::Finished(revision) => schema::finished_compact_revision(revision),
        };
        self.take_written().into_iter().map(change).collect()
    }
}

impl Lessor {
    /// The lessor of an image; it has no keys yet, and is not primary.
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
    /// The member set of an image.
    pub fn restore(image: &DatabaseImage) -> Result<Membership, SchemaError> {
        let members: Vec<_> = image.members().collect::<Result<_, _>>()?;
        let removed: Vec<_> = image.removed_members().collect::<Result<_, _>>()?;
        let downgrade = image.downgrade()?.unwrap_or_default();
        Ok(Membership::from_parts(members, removed, image.cluster_version()?, downgrade))
    }
}

impl AuthStore {
    /// The users and roles of an image.
    pub fn restore(image: &DatabaseImage) -> Result<AuthStore, SchemaError> {
        let users: Vec<_> = image.users().collect::<Result<_, _>>()?;
        let roles: Vec<_> = image.roles().collect::<Result<_, _>>()?;
        let revision = image.auth_revision()?.unwrap_or(1);
        Ok(AuthStore::from_parts(image.auth_enabled()?, revision, users, roles))
    }
}

impl Alarms {
    /// The alarms of an image.
    pub(crate) fn restore(image: &DatabaseImage) -> Result<Alarms, SchemaError> {
        let alarms: Vec<_> = image.alarms().collect::<Result<_, _>>()?;
        Ok(Alarms::from_parts(alarms))
    }
}
