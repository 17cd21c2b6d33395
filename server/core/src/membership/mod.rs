//! Replicated membership: the current members, the removed IDs and the cluster version. It is
//! changed only by applied entries, and equal on all members at the same applied index.
//!
//! A change is validated when it is applied, against the state at that moment; the checks before a
//! proposal (`reconfigure`) only keep a cluster from losing its quorum.
//! Source: contract-cluster.md, sections 2.9, 4.9, 5.8 and 6.8; contract-api.md, section 5.1.

mod change;
pub mod json;
mod reconfigure;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use thiserror::Error;

pub use change::{ChangeError, MemberChange};
pub(crate) use reconfigure::describe;
pub use reconfigure::{Connectivity, HEALTH_INTERVAL, Refused, learner_is_ready};

use crate::api::ApiError;
use crate::config::json::list;
use crate::exit;
use crate::id::{ClusterId, MemberId};
use crate::report::{Level, LogLine, Stop};
use crate::version::{CompatVersion, Version};

/// A member, as returned by `GET /members`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct MemberInfo {
    /// The member ID.
    pub id: MemberId,
    /// Empty until the member has published its attributes.
    pub name: String,
    /// The advertised peer URLs.
    pub peer_urls: Vec<String>,
    /// The advertised client URLs; empty until the member has published its attributes.
    pub client_urls: Vec<String>,
    /// Whether the member is a non-voting learner.
    pub is_learner: bool,
}

/// The local cluster and member IDs, for log lines about membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterId,
    /// The local member.
    pub member: MemberId,
}

impl Identity {
    /// Starts a log line with the `cluster-id` and `local-member-id` fields.
    #[track_caller]
    pub fn line(self, level: Level, message: &str) -> LogLine {
        LogLine::new(level, message)
            .with("cluster-id", self.cluster)
            .with("local-member-id", self.member)
    }
}

/// Why a committed membership change is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum MembershipError {
    #[error("membership: ID removed")]
    IdRemoved,
    #[error("membership: ID exists")]
    IdExists,
    #[error("membership: ID not found")]
    IdNotFound,
    #[error("membership: peerURL exists")]
    PeerUrlExists,
    #[error("membership: can only promote a learner member")]
    NotLearner,
    #[error("{}", crate::config::TOO_MANY_LEARNERS)]
    TooManyLearners,
}

impl MembershipError {
    /// The error returned to the client that requested the change.
    pub fn api(self) -> ApiError {
        match self {
            MembershipError::IdRemoved | MembershipError::IdNotFound => ApiError::MemberNotFound,
            MembershipError::IdExists => ApiError::MemberExists,
            MembershipError::PeerUrlExists => ApiError::PeerUrlExists,
            MembershipError::NotLearner => ApiError::NotLearner,
            MembershipError::TooManyLearners => ApiError::TooManyLearners,
        }
    }
}

/// The cluster's downgrade status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Downgrade {
    /// Whether a downgrade is in progress.
    pub enabled: bool,
    /// The target version; empty if no downgrade is in progress.
    pub target: String,
}

/// The current members, the removed IDs (which may never rejoin) and the cluster version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    members: BTreeMap<MemberId, MemberInfo>,
    removed: BTreeSet<MemberId>,
    cluster_version: Option<Version>,
    downgrade: Downgrade,
    /// Cached digest of the fields above: they rarely change, but it is needed for every entry.
    digest: u64,
}

impl Default for Membership {
    fn default() -> Membership {
        Membership::from_parts([], [], None, Downgrade::default())
    }
}

impl Membership {
    /// Builds the membership from the contents of a database or snapshot.
    pub fn from_parts(
        members: impl IntoIterator<Item = MemberInfo>,
        removed: impl IntoIterator<Item = MemberId>,
        cluster_version: Option<Version>,
        downgrade: Downgrade,
    ) -> Membership {
        let mut membership = Membership {
            members: members.into_iter().map(|member| (member.id, member)).collect(),
            removed: removed.into_iter().collect(),
            cluster_version,
            downgrade,
            digest: 0,
        };
        membership.update_digest();
        membership
    }

    /// All members, ascending by id.
    pub fn members(&self) -> impl ExactSizeIterator<Item = &MemberInfo> {
        self.members.values()
    }

    /// The members that vote, ascending by id.
    pub fn voters(&self) -> impl Iterator<Item = &MemberInfo> {
        self.members().filter(|member| !member.is_learner)
    }

    /// The member with this ID.
    pub fn get(&self, id: MemberId) -> Option<&MemberInfo> {
        self.members.get(&id)
    }

    /// Whether the ID belongs to a removed member.
    pub fn is_removed(&self, id: MemberId) -> bool {
        self.removed.contains(&id)
    }

    /// Forgets that an ID was removed, for a planted defect.
    pub fn readmit(&mut self, id: MemberId) {
        if self.removed.remove(&id) {
            self.update_digest();
        }
    }

    /// All removed IDs, ascending.
    pub fn removed(&self) -> impl ExactSizeIterator<Item = MemberId> {
        self.removed.iter().copied()
    }

    /// The cluster's version, once it is decided.
    pub fn cluster_version(&self) -> Option<&Version> {
        self.cluster_version.as_ref()
    }

    /// The downgrade status.
    pub fn downgrade(&self) -> &Downgrade {
        &self.downgrade
    }

    /// Whether a change may take effect in this state.
    ///
    /// # Errors
    ///
    /// If the member is removed, is unknown or would be added twice, a peer URL is taken, there
    /// would be too many learners, or a voter would be promoted.
    pub fn validate(
        &self,
        change: &MemberChange,
        max_learners: usize,
    ) -> Result<(), MembershipError> {
        let id = change.id();
        if self.is_removed(id) {
            return Err(MembershipError::IdRemoved);
        }
        match change {
            MemberChange::Promote(_) => {
                let member = self.get(id).ok_or(MembershipError::IdNotFound)?;
                if !member.is_learner {
                    return Err(MembershipError::NotLearner);
                }
            }
            MemberChange::Add(member) => {
                if self.members.contains_key(&id) {
                    return Err(MembershipError::IdExists);
                }
                self.check_urls_free(id, &member.peer_urls)?;
                if member.is_learner {
                    self.check_learners(max_learners, 1)?;
                }
            }
            MemberChange::Remove(_) => {
                self.get(id).ok_or(MembershipError::IdNotFound)?;
            }
            MemberChange::Update { peer_urls, .. } => {
                self.get(id).ok_or(MembershipError::IdNotFound)?;
                self.check_urls_free(id, peer_urls)?;
            }
        }
        Ok(())
    }

    /// Checks that adding `more` learners stays within the limit.
    ///
    /// # Errors
    ///
    /// `TooManyLearners` if they would exceed `max_learners`.
    pub fn check_learners(&self, max_learners: usize, more: usize) -> Result<(), MembershipError> {
        let learners = self.members().filter(|member| member.is_learner).count();
        if learners + more > max_learners {
            return Err(MembershipError::TooManyLearners);
        }
        Ok(())
    }

    fn check_urls_free(&self, id: MemberId, peer_urls: &[String]) -> Result<(), MembershipError> {
        let used = self
            .members()
            .filter(|member| member.id != id)
            .any(|member| member.peer_urls.iter().any(|url| peer_urls.contains(url)));
        if used { Err(MembershipError::PeerUrlExists) } else { Ok(()) }
    }

    /// Applies a change, and returns a line to log. An addition or an update must have passed
    /// `validate`. A promotion or a removal may name an ID that is not a member.
    ///
    /// # Panics
    ///
    /// If the change adds a removed ID, or updates an unknown member.
    pub fn apply(&mut self, change: MemberChange, identity: Identity) -> LogLine {
        let line = match change {
            MemberChange::Add(member) => {
                let line = identity
                    .line(Level::Info, "added member")
                    .with("added-peer-id", member.id)
                    .with("added-peer-peer-urls", list(&member.peer_urls))
                    .with("added-peer-is-learner", member.is_learner);
                assert!(!self.is_removed(member.id), "a removed ID never returns");
                self.members.insert(member.id, member);
                line
            }
            MemberChange::Promote(id) => {
                // `state::repair` promotes each of raft's voters, even one that is not listed here.
                if let Some(member) = self.members.get_mut(&id) {
                    member.is_learner = false;
                }
                identity.line(Level::Info, "promote member").with("promoted-member-id", id)
            }
            MemberChange::Remove(id) => {
                self.removed.insert(id);
                removed_line(identity, id, self.members.remove(&id).as_ref())
            }
            MemberChange::Update { id, peer_urls, .. } => {
                let member = self.members.get_mut(&id).expect("only a member is updated");
                member.peer_urls = peer_urls;
                identity
                    .line(Level::Info, "updated member")
                    .with("updated-remote-peer-id", id)
                    .with("updated-remote-peer-urls", list(&member.peer_urls))
                    .with("updated-remote-peer-is-learner", member.is_learner)
            }
        };
        self.update_digest();
        line
    }

    /// Applies a member's published name and client URLs. For a removed member, it only returns a
    /// warning.
    ///
    /// # Errors
    ///
    /// If the member is unknown: the log then cannot belong to this cluster.
    pub fn set_attributes(
        &mut self,
        id: MemberId,
        name: String,
        client_urls: Vec<String>,
        identity: Identity,
    ) -> Result<Option<LogLine>, Stop> {
        if let Some(member) = self.members.get_mut(&id) {
            member.name = name;
            member.client_urls = client_urls;
            self.update_digest();
            return Ok(None);
        }
        if self.is_removed(id) {
            let line = identity
                .line(Level::Warn, "skipped attributes update of removed member")
                .with("updated-peer-id", id);
            return Ok(Some(line));
        }
        Err(exit::panic("failed to update; member unknown"))
    }

    /// Sets the cluster version. A member with an older version must stop.
    ///
    /// # Errors
    ///
    /// If this member's version is older than the cluster's.
    pub fn set_cluster_version(
        &mut self,
        version: Version,
        identity: Identity,
        local: CompatVersion,
    ) -> Result<LogLine, Stop> {
        let line = match &self.cluster_version {
            Some(before) => identity
                .line(Level::Info, "updated cluster version")
                .with("from", before.short())
                .with("to", version.short()),
            None => identity
                .line(Level::Info, "set initial cluster version")
                .with("cluster-version", version.short()),
        };
        check_downgrade(local, &version)?;
        self.cluster_version = Some(version);
        self.update_digest();
        Ok(line)
    }

    /// Starts or ends a downgrade.
    pub fn set_downgrade(&mut self, downgrade: Downgrade) {
        self.downgrade = downgrade;
        self.update_digest();
    }

    /// A digest of everything replicated here: equal states have equal digests.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Recomputes the digest. Must be called after every change.
    fn update_digest(&mut self) {
        // Each field is prefixed with its length.
        let mut fields: Vec<u8> = Vec::new();
        let mut add = |field: &[u8]| {
            fields.extend((field.len() as u64).to_be_bytes());
            fields.extend(field);
        };
        for member in self.members() {
            add(json::encode_member(member).as_bytes());
        }
        for id in self.removed() {
            add(&id.0.to_be_bytes());
        }
        let version = self.cluster_version.as_ref().map(Version::to_string).unwrap_or_default();
        add(version.as_bytes());
        add(self.downgrade.target.as_bytes());
        add(&[u8::from(self.downgrade.enabled)]);
        self.digest = crate::digest::fnv(&fields);
    }
}

/// The version of the etcd release that a member imitates.
pub(crate) fn server_version(compat: CompatVersion) -> Version {
    Version::parse(compat.server_version()).expect("the server's own version is valid")
}

/// Checks that the local version is not older than the cluster's. On failure, etcd 3.5 logs a fatal
/// error and later versions panic.
///
/// # Errors
///
/// If this member's version is older than the cluster's.
pub fn check_downgrade(local: CompatVersion, cluster: &Version) -> Result<(), Stop> {
    let server =
        Version::parse(local.cluster_version()).expect("the server's own version is valid");
    if server >= *cluster {
        return Ok(());
    }
    let reason = "invalid downgrade; server version is lower than determined cluster version";
    Err(if local == CompatVersion::V3_5 { exit::fatal(reason) } else { exit::panic(reason) })
}

fn removed_line(identity: Identity, id: MemberId, member: Option<&MemberInfo>) -> LogLine {
    let Some(member) = member else {
        return identity
            .line(Level::Warn, "skipped removing already removed member")
            .with("removed-remote-peer-id", id);
    };
    identity
        .line(Level::Info, "removed member")
        .with("removed-remote-peer-id", id)
        .with("removed-remote-peer-urls", list(&member.peer_urls))
        .with("removed-remote-peer-is-learner", member.is_learner)
}
