//! The contents of a member's log at startup: its identity, the first entries of a new cluster, and
//! the entries by which `--force-new-cluster` removes all other members.
//! Source: contract-cluster.md, sections 2.8, 4.3 and 6.2.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;

use crate::config::{CompatVersion, Config};
use crate::exit;
use crate::id::{ClusterId, MemberId};
use crate::membership::{Identity, MemberChange, MemberInfo};
use crate::proto::raftpb::{ConfChange, ConfChangeType};
use crate::proto::v2pb::Metadata;
use crate::report::{Level, LogLine, Stop};
use crate::storage::damage;
use crate::storage::log::{EntryKind, HardState, LogEntry, LogImage};
use crate::storage::schema::DatabaseImage;

/// The record at the head of a member's log.
pub fn encode_metadata(member: MemberId, cluster: ClusterId) -> Bytes {
    let metadata = Metadata { node_id: Some(member.0), cluster_id: Some(cluster.0) };
    metadata.encode_to_vec().into()
}

/// Reads the member and cluster IDs from the log's metadata.
///
/// # Errors
///
/// If the metadata cannot be decoded.
pub fn decode_metadata(metadata: &[u8]) -> Result<Identity, Stop> {
    let metadata = Metadata::decode(metadata).map_err(|_| unreadable("metadata"))?;
    // A missing member ID reads as 0, with which raft refuses to start.
    Ok(Identity { cluster: ClusterId(metadata.cluster_id()), member: MemberId(metadata.node_id()) })
}

fn unreadable(what: &str) -> Stop {
    exit::panic(format!("unmarshal should never fail ({what} in the log)"))
}

/// Why a member does not start from its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// etcd's last log line.
    pub line: LogLine,
    /// How the process exits.
    pub stop: Stop,
}

/// Refuses to create or join a cluster with a database whose log is lost: the member would forget
/// its vote, and mistake new entries for ones already applied. etcd starts anyway.
pub fn refuse_lost_log(config: &Config, database: &DatabaseImage) -> Option<Refusal> {
    // Unreadable rows are reported when the database is loaded.
    let Ok(Some(consistent @ 1..)) = database.consistent_index() else { return None };
    let error = format!(
        "database file ({}/db index {consistent}) has no raft log in {}. Was it lost, or is it \
         elsewhere?",
        config.snap_dir(),
        config.wal_dir()
    );
    let message = "database is ahead of the raft log";
    let line = damage::with_remedy(LogLine::fatal(message).with("error", &*error));
    Some(Refusal { line, stop: exit::panic(format!("{message}: {error}")) })
}

/// The first entries of a new cluster, identical on all members. Each adds one member, in term 1.
pub fn bootstrap_entries(members: &[MemberInfo], compat: CompatVersion) -> Vec<LogEntry> {
    assert!(members.is_sorted_by_key(|member| member.id), "members ascend by id");
    let changes = members.iter().cloned().map(MemberChange::Add);
    changes.zip(1..).map(|(change, index)| entry(&change, 1, index, compat)).collect()
}

/// The hard state after the first entries: all of them are committed.
pub fn bootstrap_state(members: &[MemberInfo]) -> HardState {
    HardState { term: 1, vote: 0, commit: members.len() as u64 }
}

/// A configuration change without a request. Its ID is 0 up to etcd 3.6, and omitted later.
fn entry(change: &MemberChange, term: u64, index: u64, compat: CompatVersion) -> LogEntry {
    let change = change.encode((compat < CompatVersion::V3_7).then_some(0));
    LogEntry { kind: EntryKind::ConfChange, term, index, data: change.encode_to_vec().into() }
}

/// A log after `--force-new-cluster`.
#[derive(Clone, Debug, PartialEq)]
pub struct Forced {
    /// The log without its uncommitted entries, and with the appended ones.
    pub image: LogImage,
    /// The appended entries, to be written to the log before anything else.
    pub appended: Vec<LogEntry>,
    /// The lines to log.
    pub lines: Vec<LogLine>,
}

/// Rewrites a log so that its member is the only one: discards uncommitted entries, and appends
/// committed entries that remove all other members. The database may be ahead of the hard state's
/// commit index.
///
/// # Errors
///
/// If a configuration change in the log is unreadable, or the database is ahead of a log that must
/// be extended.
pub fn force_new_cluster(
    mut image: LogImage,
    identity: Identity,
    consistent_index: u64,
    compat: CompatVersion,
) -> Result<Forced, Stop> {
    let commit_before = image.hard_state.commit;
    let commit = commit_before.max(consistent_index);
    let mut lines = Vec::new();
    if let Some(at) = image.entries.iter().position(|entry| entry.index > commit) {
        lines.push(
            LogLine::info("discarding uncommitted WAL entries")
                .with("entry-index", image.entries[at].index)
                .with("commit-index-from-wal", commit)
                .with("number-of-discarded-entries", image.entries.len() - at),
        );
        image.entries.truncate(at);
    }
    let last = image.last_index();
    let changes = changes_that_leave_only(identity.member, effective_ids(&image)?);
    if last < commit && !changes.is_empty() {
        // Appending would leave a gap in the log. The reason is the panic of etcd's raft library.
        let first = image.snapshot.index;
        let count = changes.len() as u64;
        let reason = format!(
            "{} state.commit {} is out of range [{first}, {}]",
            identity.member,
            commit + count,
            last + count
        );
        return Err(exit::panic(reason));
    }
    // The database can be ahead of the log here only if nothing is appended. Raft refuses a commit
    // index beyond its last entry.
    let commit = commit.min(last);
    let term = image.hard_state.term;
    let appended: Vec<LogEntry> = changes
        .iter()
        .zip(commit + 1..)
        .map(|(change, index)| entry(change, term, index, compat))
        .collect();
    image.entries.extend(appended.iter().cloned());
    image.hard_state.commit = image.entries.last().map_or(commit, |entry| entry.index);
    lines.push(
        identity
            .line(Level::Info, "forcing restart member")
            .with("wal-commit-index", commit_before)
            .with("commit-index", image.hard_state.commit),
    );
    Ok(Forced { image, appended, lines })
}

/// The changes after which `own` is the only member of a cluster that has the members `ids`.
fn changes_that_leave_only(own: MemberId, ids: BTreeSet<MemberId>) -> Vec<MemberChange> {
    let mut changes = Vec::new();
    // Like etcd, add this member with a placeholder URL if the log does not list it.
    if !ids.contains(&own) {
        changes.push(MemberChange::Add(MemberInfo {
            id: own,
            peer_urls: vec!["http://localhost:2380".to_owned()],
            ..MemberInfo::default()
        }));
    }
    changes.extend(ids.into_iter().filter(|id| *id != own).map(MemberChange::Remove));
    changes
}

/// Voters and learners after all entries. Like etcd, ignores whether each change was valid when it
/// was applied.
fn effective_ids(image: &LogImage) -> Result<BTreeSet<MemberId>, Stop> {
    let mut ids = BTreeSet::new();
    if let Some(state) = &image.snapshot.conf_state {
        ids.extend(state.voters.iter().chain(&state.learners).copied().map(MemberId));
    }
    for entry in image.entries.iter().filter(|entry| entry.kind == EntryKind::ConfChange) {
        let change = ConfChange::decode(entry.data.clone());
        let change = change.map_err(|_| unreadable("configuration change"))?;
        let id = MemberId(change.node_id());
        // The accessor `r#type()` would turn an unknown type into the first one.
        match ConfChangeType::try_from(change.r#type.unwrap_or_default()) {
            Ok(ConfChangeType::ConfChangeAddNode | ConfChangeType::ConfChangeAddLearnerNode) => {
                ids.insert(id);
            }
            Ok(ConfChangeType::ConfChangeRemoveNode) => {
                ids.remove(&id);
            }
            Ok(ConfChangeType::ConfChangeUpdateNode) => {}
            Err(_) => return Err(exit::panic("unknown ConfChange Type")),
        }
    }
    Ok(ids)
}
