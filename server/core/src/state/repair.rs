//! Repairs the membership in a database from the raft snapshot and the log.
//!
//! etcd up to 3.5 keeps its members twice, and validates changes against the v2 store: that of the
//! raft snapshot, plus the entries after it. The copy in the database can be wrong:
//!
//! * 3.5.1 to 3.5.19 never update a member's row, so it lacks promotions, new peer URLs, names and
//!   client URLs (etcd-io/etcd#19557).
//! * `etcdctl snapshot restore` of 3.4 leaves the rows of the source cluster (etcd-io/etcd#13196),
//!   and `--force-new-cluster` can leave those of removed members (etcd-io/etcd#20967).
//! * 3.4 writes rows without advancing the consistent index.
//!
//! detcd reads its membership only from the database, so it repairs the database first. If the
//! database has a storage version (3.6 and later), etcd too trusts it, and only learner promotions
//! are repaired. Invariant: a database that detcd wrote needs no repair.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;

use super::{Command, Proposal};
use crate::config::Config;
use crate::id::{ClusterId, MemberId};
use crate::membership::{Identity, MemberChange, MemberInfo, Membership, json};
use crate::message::SnapshotMark;
use crate::planted::Defect;
use crate::proto::raftpb::{ConfChange, ConfState};
use crate::report::LogLine;
use crate::storage::database::BucketChange;
use crate::storage::log::{EntryKind, LogEntry};
use crate::storage::schema::{self, DatabaseImage};
use crate::version::Version;

/// A placeholder identity for log lines that a replay discards.
const NOBODY: Identity = Identity { cluster: ClusterId(0), member: MemberId(0) };

/// Raft's record of the membership.
#[derive(Clone, Copy, Debug)]
pub struct RaftRecord<'a> {
    /// The raft snapshot; index 0 for none.
    pub snapshot: &'a SnapshotMark,
    /// The membership in the snapshot's v2 store, if that is available.
    pub v2_members: Option<&'a Membership>,
    /// The entries after the snapshot.
    pub entries: &'a [LogEntry],
}

/// The writes that make a database list the membership at its consistent index.
#[derive(Debug, Default)]
pub struct Repair {
    /// To be committed together, before the database is used.
    pub rows: Vec<BucketChange>,
    /// A warning for each member whose row changes.
    pub lines: Vec<LogLine>,
}

impl Repair {
    /// Compares a database with raft's record. Returns `None` if it is right, or has unreadable
    /// rows, which loading it reports.
    pub fn of(image: &DatabaseImage, record: RaftRecord<'_>, config: &Config) -> Option<Repair> {
        let stored = Membership::restore(image).ok()?;
        let mark = image.mark().ok()?;
        let covered = record.entries.partition_point(|entry| entry.index <= mark.index);
        let entries = &record.entries[..covered];
        let conf_state = record.snapshot.conf_state.clone().unwrap_or_default();
        // The planted defect leaves a removed member in the database, and a replay would undo that.
        let is_trusted = image.has_storage_version() || config.planted.is(Defect::MemberDualStore);
        let actual = match record.v2_members {
            Some(v2_members) if !is_trusted => {
                let learners = mark.conf_state.unwrap_or_default().learners;
                let replay = Replay { stored: &stored, stored_learners: learners, config };
                replay.run(v2_members, &conf_state, entries)
            }
            _ => promoted(&stored, &conf_state, entries),
        };
        let repair = Repair::between(&stored, &actual);
        if repair.rows.is_empty() { None } else { Some(repair) }
    }

    /// The writes that turn the `stored` membership into the `actual` one.
    fn between(stored: &Membership, actual: &Membership) -> Repair {
        let mut repair = Repair::default();
        let ids = stored.members().chain(actual.members()).map(|member| member.id);
        for id in ids.collect::<BTreeSet<_>>() {
            let before = stored.get(id);
            let after = actual.get(id);
            if before == after {
                continue;
            }
            repair
                .rows
                .push(after.map_or_else(|| schema::member_deleted(id), schema::member_saved));
            let text =
                |row: Option<&MemberInfo>| row.map_or("none".to_owned(), json::encode_member);
            repair.lines.push(
                LogLine::warn("repaired a member in the database from the raft log")
                    .with("member-id", id)
                    .with("was", text(before))
                    .with("is", text(after)),
            );
        }
        let unrecorded = actual.removed().filter(|id| !stored.is_removed(*id));
        repair.rows.extend(unrecorded.flat_map(schema::member_removed));
        let foreign = stored.removed().filter(|id| !actual.is_removed(*id));
        repair.rows.extend(foreign.map(schema::removal_deleted));
        if actual.cluster_version() != stored.cluster_version() {
            repair.rows.extend(actual.cluster_version().map(schema::cluster_version));
        }
        repair
    }
}

/// The stored membership, with the promotions that raft has seen.
fn promoted(stored: &Membership, conf_state: &ConfState, entries: &[LogEntry]) -> Membership {
    let mut voters: BTreeSet<MemberId> = conf_state.voters.iter().copied().map(MemberId).collect();
    let mut learners: BTreeSet<_> = conf_state.learners.iter().copied().map(MemberId).collect();
    for change in entries.iter().filter_map(member_change) {
        match change {
            // A new voter may count as a learner here, because promoting it has no effect.
            MemberChange::Add(member) => {
                learners.insert(member.id);
            }
            MemberChange::Promote(id) if learners.contains(&id) => {
                voters.insert(id);
            }
            // A promotion of an ID that was never a learner was rejected. Removals and updates
            // promote nobody.
            _ => {}
        }
    }
    let mut actual = stored.clone();
    for id in voters {
        actual.apply(MemberChange::Promote(id), NOBODY);
    }
    actual
}

/// Replays entries on a v2 store. The log does not say which changes were rejected; where that
/// depended on the flags or the release of the etcd that applied them, the database decides.
struct Replay<'a> {
    stored: &'a Membership,
    /// The learners of the raft configuration in the database.
    stored_learners: Vec<u64>,
    config: &'a Config,
}

impl Replay<'_> {
    /// The membership after `entries`, given the v2 store and raft's configuration before them.
    fn run(&self, v2: &Membership, conf_state: &ConfState, entries: &[LogEntry]) -> Membership {
        // Old releases list a learner as a voter once its peer URLs were updated, and then reject
        // its promotion. Raft keeps it as a learner. This set has the members to which that may
        // have happened, before the snapshot or in an entry.
        let voters = v2.voters().map(|member| member.id);
        let mut maybe_mislisted: BTreeSet<_> =
            voters.filter(|id| conf_state.learners.contains(&id.0)).collect();
        let members = v2.members().map(|member| with_raft_role(member, conf_state));
        let mut actual = Membership::from_parts(members, v2.removed(), None, Default::default());
        let mut version = v2.cluster_version().cloned();
        let last_additions: BTreeMap<MemberId, u64> = entries.iter().filter_map(addition).collect();
        for entry in entries {
            if let Some(change) = member_change(entry) {
                let id = change.id();
                // Such a promotion failed if the database's raft configuration still has a learner.
                let is_failed_promotion = matches!(change, MemberChange::Promote(_))
                    && maybe_mislisted.contains(&id)
                    && self.stored_learners.contains(&id.0);
                let limit = self.learners_max(id, entry.index, &last_additions);
                if !is_failed_promotion && actual.validate(&change, limit).is_ok() {
                    if matches!(change, MemberChange::Update { .. }) {
                        maybe_mislisted.insert(id);
                    }
                    actual.apply(change, NOBODY);
                }
            }
            match command(entry) {
                Some(Command::Attributes(id, attributes)) => {
                    // This fails only for a member that the v2 store does not list.
                    let _ =
                        actual.set_attributes(id, attributes.name, attributes.client_urls, NOBODY);
                }
                Some(Command::ClusterVersion(text)) => {
                    // A malformed version stops a member, so it never took effect.
                    version = Version::parse(&text).ok().or(version);
                }
                _ => {}
            }
        }
        let members = actual.members().map(|member| self.with_stored_name(member));
        Membership::from_parts(members, actual.removed(), version, Default::default())
    }

    /// The learner limit with which to validate the entry at `index`, which changes member `id`.
    /// `last_additions` has the index of the last entry that adds each member.
    ///
    /// The limit that etcd applied is unknown, but every release writes a row for a new member, so
    /// the database tells which additions succeeded.
    fn learners_max(
        &self,
        id: MemberId,
        index: u64,
        last_additions: &BTreeMap<MemberId, u64>,
    ) -> usize {
        if self.stored.get(id).is_none() && !self.stored.is_removed(id) {
            // The database has never seen the member, so etcd may have rejected it. Assume a limit
            // no higher than etcd's default of one learner.
            self.config.max_learners.min(1)
        } else if last_additions.get(&id) == Some(&index) {
            // The database knows the member, so its last addition was within etcd's limit.
            usize::MAX
        } else {
            // The database says nothing about this entry, so the current limit is the best guess.
            self.config.max_learners
        }
    }

    /// The v2 store lacks the name of a founding member until it publishes its attributes.
    fn with_stored_name(&self, member: &MemberInfo) -> MemberInfo {
        match self.stored.get(member.id) {
            Some(stored) if member.name.is_empty() => {
                MemberInfo { name: stored.name.clone(), ..member.clone() }
            }
            _ => member.clone(),
        }
    }
}

/// The member with the role that raft gives it. If raft does not know it, its role stays.
fn with_raft_role(member: &MemberInfo, conf_state: &ConfState) -> MemberInfo {
    let id = member.id.0;
    let is_learner = conf_state.learners.contains(&id)
        || (member.is_learner && !conf_state.voters.contains(&id));
    MemberInfo { is_learner, ..member.clone() }
}

/// The change of members in an entry. An unreadable entry is skipped here and in `command`: the
/// database covers it, so it had no effect.
fn member_change(entry: &LogEntry) -> Option<MemberChange> {
    match entry.kind {
        EntryKind::ConfChange => {
            MemberChange::decode(&ConfChange::decode(entry.data.clone()).ok()?).ok()
        }
        EntryKind::Normal => None,
    }
}

/// The member that an entry adds, and the entry's index.
fn addition(entry: &LogEntry) -> Option<(MemberId, u64)> {
    let MemberChange::Add(member) = member_change(entry)? else { return None };
    Some((member.id, entry.index))
}

/// The command in a normal entry.
fn command(entry: &LogEntry) -> Option<Command> {
    match entry.kind {
        EntryKind::Normal => Some(Proposal::decode(&entry.data).ok()?.command),
        EntryKind::ConfChange => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voter(id: u64) -> MemberInfo {
        let peer_urls = vec![format!("http://h{id}:1")];
        MemberInfo { id: MemberId(id), peer_urls, ..MemberInfo::default() }
    }

    fn learner(id: u64) -> MemberInfo {
        MemberInfo { is_learner: true, ..voter(id) }
    }

    fn promote(id: u64) -> MemberChange {
        MemberChange::Promote(MemberId(id))
    }

    /// A database that covers `index` entries.
    fn database(index: u64, members: &[MemberInfo], more: &[BucketChange]) -> DatabaseImage {
        let mut image = DatabaseImage::initial();
        image.apply(&schema::consistent(index, 1));
        image.apply(&members.iter().map(schema::member_saved).collect::<Vec<_>>());
        image.apply(more);
        image
    }

    /// The membership after a repair from a log that adds voter 1 and then has `changes`.
    fn repaired(mut image: DatabaseImage, changes: &[MemberChange], limit: usize) -> Membership {
        let entry = |(change, index): (&MemberChange, u64)| {
            let data = change.encode(None).encode_to_vec().into();
            LogEntry { kind: EntryKind::ConfChange, term: 1, index, data }
        };
        let first = MemberChange::Add(voter(1));
        let entries: Vec<_> = [&first].into_iter().chain(changes).zip(1..).map(entry).collect();
        let snapshot = SnapshotMark::default();
        let v2 = Membership::default();
        let record = RaftRecord { snapshot: &snapshot, v2_members: Some(&v2), entries: &entries };
        let config = Config { max_learners: limit, ..Config::default() };
        image.apply(&Repair::of(&image, record, &config).unwrap_or_default().rows);
        assert!(Repair::of(&image, record, &config).is_none(), "one repair is enough");
        Membership::restore(&image).unwrap()
    }

    #[track_caller]
    fn check(found: &Membership, expected: &[MemberInfo]) {
        assert_eq!(found.members().cloned().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn only_entries_up_to_the_consistent_index_count() {
        let changes = [MemberChange::Add(learner(2)), promote(2)];
        let rows = [voter(1), learner(2)];
        check(&repaired(database(3, &rows, &[]), &changes, 1), &[voter(1), voter(2)]);
        check(&repaired(database(2, &rows, &[]), &changes, 1), &rows);
        check(&repaired(database(1, &rows, &[]), &changes, 1), &[voter(1)]);
    }

    #[test]
    fn the_rows_of_another_cluster_are_deleted() {
        let image = database(1, &[voter(7)], &schema::member_removed(MemberId(1)));
        let found = repaired(image, &[], 1);
        check(&found, &[voter(1)]);
        assert_eq!(found.removed().len(), 0);
    }

    #[test]
    fn a_changed_learner_limit_does_not_change_the_past() {
        let changes = [MemberChange::Add(learner(2)), MemberChange::Add(learner(3))];
        let one = [voter(1), learner(2)];
        let two = [voter(1), learner(2), learner(3)];
        check(&repaired(database(3, &one, &[]), &changes, 2), &one);
        check(&repaired(database(3, &two, &[]), &changes, 1), &two);
        let retried = [&changes[..], &[MemberChange::Add(voter(3))]].concat();
        let rows = [voter(1), learner(2), voter(3)];
        check(&repaired(database(4, &rows, &[]), &retried, 1), &rows);
    }

    #[test]
    fn the_stored_configuration_decides_whether_an_updated_learner_was_promoted() {
        let update = MemberChange::Update {
            id: MemberId(2),
            peer_urls: voter(2).peer_urls,
            is_learner: false,
        };
        let changes = [MemberChange::Add(learner(2)), update, promote(2)];
        for (learners, expected) in [(vec![2], learner(2)), (vec![], voter(2))] {
            let conf_state = schema::conf_state(&ConfState { learners, ..ConfState::default() });
            let image = database(4, &[voter(1), learner(2)], &[conf_state]);
            check(&repaired(image, &changes, 1), &[voter(1), expected]);
        }
    }

    #[test]
    fn with_a_storage_version_only_promotions_are_repaired() {
        let version = schema::storage_version(Some(&Version::new(3, 6, 0)));
        let image = database(4, &[voter(1), learner(2), learner(3), voter(7)], &[version]);
        let changes = [MemberChange::Add(learner(2)), promote(2), MemberChange::Add(learner(3))];
        check(&repaired(image, &changes, 1), &[voter(1), voter(2), learner(3), voter(7)]);
    }
}
