//! Examines each member's own files: its WAL, its database, its alarms and its log.

use std::collections::BTreeSet;
use std::path::PathBuf;

use detsim::hosts::stored::{Database, Log, first_id};
use detsim::world::keys::Keys;
use detsim_deployment::Member;
use detsim_record::Alarm;
use detsim_record::words::{and, counted};

use super::super::comparison::{SAME_ID, has_begun_after, overwritten};
use super::super::files::{has_never_joined, token, unheard};
use super::super::found::Found;
use super::super::logs::LOST_LOG;
use super::super::losses::count;
use super::{Examiner, Weight};
use crate::rehearse::growth::{compacts, quota};

/// A sentence on a member whose log ends before the one of `newest`.
fn behind(member: &Found, log: &Log, newest: &Found) -> (Weight, String) {
    let (name, missing) = (&member.name, counted(newest.committed() - log.last, "entries"));
    let proposed = newest.log.as_ref().and_then(|it| it.proposed.get(&(log.member as u16)));
    let has_panicked = member.logged.iter().flat_map(|it| &it.errors).any(|it| it.0 == LOST_LOG);
    let (weight, why) = match proposed {
        _ if has_panicked => (
            Weight::Broken,
            "The leader knew that it had them, so its disk was rolled back.".to_owned(),
        ),
        Some(index) if *index > log.last + 1 => (
            Weight::Behind,
            format!(
                "It has itself proposed entry {index}, so it ran after its data ends. Unless you \
                 copied it earlier than the others, its disk was rolled back."
            ),
        ),
        _ => (
            Weight::Behind,
            "It was down or was copied earlier, or its disk was rolled back.".to_owned(),
        ),
    };
    (weight, format!("The log of {name} lacks {missing} that {} has committed. {why}", newest.name))
}

/// What a start would do to a member without data.
fn empty_start(files: &Member, has_cluster: bool) -> String {
    let place = files.place_of("initial-cluster-state");
    match (files.is_guarded(), files.joins(), has_cluster) {
        (true, ..) | (_, false, false) => String::new(),
        (_, true, false) => format!(
            " Its initial-cluster-state is `existing` ({place}), but no member has a cluster that it could join."
        ),
        (_, true, true) => {
            " If it starts, it may vote under its old ID without its log, which can lose writes."
                .to_owned()
        }
        (_, false, true) => format!(
            " Its initial-cluster-state is `new` ({place}), so it cannot join. If it starts before the \
             others, it founds a cluster, or votes without its log. Both can lose writes."
        ),
    }
}

/// Sentences on what fills a database.
fn fullness(database: &Database, files: &Member) -> String {
    let Database { size_bytes, live_bytes, .. } = *database;
    let [size, quota, live] =
        [size_bytes, quota(files), live_bytes].map(|it| it as f64 / f64::from(1 << 20));
    let rest = match (2 * live_bytes < size_bytes, compacts(files)) {
        (false, _) => "",
        (true, true) => {
            " Most of the space holds old revisions, or is free until a defragmentation."
        }
        (true, false) => {
            " Most of the space holds old revisions, or is free until a defragmentation. The files have no auto-compaction-retention."
        }
    };
    format!(
        " Its database has {size:.1} MiB, and the quota is {quota:.1} MiB. The current values take {live:.1} MiB.{rest}"
    )
}

/// A sentence on a database below a member's directory, if it has keys that the member's own lacks.
fn stray(member: &Found, (path, keys): &(PathBuf, Option<Keys>)) -> Option<String> {
    let second = format!(
        "{} has a second data directory, `{}`, which etcd does not use.",
        member.name,
        path.display()
    );
    let Some(keys) = keys else {
        return Some(format!(
            "{second} Its database cannot be read, so it may have keys that the member lacks. If you do not \
             need it, move it away and run this again."
        ));
    };
    let own = member.database.as_ref().map(|it| it.keys.clone()).unwrap_or_default();
    let agreement = keys.agreement(&own);
    let is_earlier =
        !agreement.has_diverged && agreement.last_shared > 1 && keys.revision <= own.revision;
    let lost = count(keys.lost_in(&own, agreement.last_shared));
    (!is_earlier && lost.total() > 0).then(|| {
        format!(
            "{second} It has {} that the member lacks. A restore may have gone there. To recover from it, pass \
             its `snap/db` with --backup.",
            lost.describe()
        )
    })
}

impl Examiner<'_> {
    /// Finds the members of a side that lack committed entries.
    pub(super) fn examine_progress(&mut self, side: &[usize]) {
        let newest = &self.members[side[0]];
        for (member, files) in side.iter().map(|it| (&self.members[*it], &self.files[*it])) {
            let Some(log) = member.log.as_ref().filter(|_| member.lacks_requests_of(newest)) else {
                continue;
            };
            if member.has_served() {
                self.findings.push(behind(member, log, newest));
                continue;
            }
            let name = &member.name;
            let mut text = format!(
                "{name} has begun on an empty directory, and has none of the writes of {}. If it had data \
                 before, it has forgotten its votes, and must be replaced.",
                newest.name
            );
            if log.member == first_id(&files.peer_urls(), &token(files)) && !files.joins() {
                text += &format!(
                    " It has its old ID because it bootstrapped again, with the old token and \
                     initial-cluster-state `new` ({}).",
                    files.place_of("initial-cluster-state")
                );
            }
            self.add(Weight::Broken, text);
        }
    }

    /// Examines what concerns one member alone.
    pub(super) fn examine_member(&mut self, index: usize) {
        let (members, files) = (self.members, &self.files[index]);
        let (member, name) = (&members[index], &members[index].name);
        self.findings.extend(member.damage.iter().map(|text| (Weight::Broken, text.clone())));
        if member.directory.is_none() && !member.has_only_log() {
            let has_cluster = members.iter().any(|it| it.directory.is_some() || it.has_only_log());
            let start = match files.joins() && has_never_joined(files, members) {
                true => String::new(),
                false => empty_start(files, has_cluster),
            };
            self.add(Weight::Broken, format!("{name} has no data.{start}"));
        }
        self.findings.extend(unheard(files).map(|text| (Weight::Notable, text)));
        if files.config().force_new_cluster {
            self.add(Weight::Broken, format!("{}: {name} has force-new-cluster, so each of its starts removes all other members.", files.place_of("force-new-cluster")));
        }
        self.examine_storage(member);
        if let Some(index) = overwritten(member, self.members) {
            let text = format!(
                "Up to entry {index}, the WAL of {name} has an earlier history with the same cluster ID. The \
                 leader of a later one has replaced its database. {SAME_ID}"
            );
            self.add(Weight::Replaced, text);
        }
        let mut others =
            (0..members.len()).filter(|it| self.apart.has(index, *it)).map(|it| &members[it]);
        if let Some(older) = others.find(|other| has_begun_after(member, other)) {
            let mut text = format!(
                "{name} founded a cluster on an empty directory, and the data of {} is older.",
                older.name
            );
            if !files.joins() {
                text += &format!(
                    " initial-cluster-state `new` allows that ({}).",
                    files.place_of("initial-cluster-state")
                );
            }
            self.add(Weight::Notable, text);
        }
        for alarm in member.alarms().iter().filter(|alarm| Some(alarm.member) == member.id()) {
            let (what, why) = match (alarm.alarm, &member.database) {
                (Alarm::NoSpace, Some(database)) => ("NOSPACE", fullness(database, files)),
                _ => (
                    "CORRUPT",
                    " A check has found that its keys differ from the others'.".to_owned(),
                ),
            };
            let text = format!("{name} has the alarm {what}, so the cluster refuses writes.{why}");
            self.add(Weight::Broken, text);
        }
        self.examine_log(member);
    }

    /// Compares a member's WAL with its database and its `.snap` files.
    fn examine_storage(&mut self, member: &Found) {
        let name = &member.name;
        self.findings.extend(
            member.strays.iter().filter_map(|it| Some((Weight::Replaced, stray(member, it)?))),
        );
        if let Some((log, database)) = member.log.as_ref().zip(member.database.as_ref()) {
            if database.applied > log.last {
                self.add(Weight::Broken, format!("The database of {name} has applied entry {}, but its WAL ends at {}. They are from different times.", database.applied, log.last));
            }
            if database.applied < log.snapshot {
                let text = format!(
                    "The database of {name} ends at entry {}, before its Raft snapshot at {}. It has lost writes, or was replaced by an older file.",
                    database.applied, log.snapshot
                );
                self.add(Weight::Broken, text);
            }
        }
        let Some(log) = &member.log else { return };
        let has_usable = member.snapshots.iter().flatten().any(|index| *index <= log.commit);
        // Newer releases write no such files, and the plain restart shows whether this one needs them.
        if log.snapshot > 0 && !has_usable {
            let what = match member.snapshots.contains(&None) {
                true => "are empty or damaged",
                false => "are missing",
            };
            let first = log.entries.keys().next().filter(|first| **first > 1);
            let wal = first.map(|first| {
                format!(" Its WAL has no entry before {first}, so it cannot do without.")
            });
            let text = format!(
                "The `.snap` files of {name} {what}, although it has taken a Raft snapshot at entry {}.{}",
                log.snapshot,
                wal.unwrap_or_default()
            );
            self.add(Weight::Notable, text);
        }
    }

    fn examine_log(&mut self, member: &Found) {
        let Some(logged) = &member.logged else { return };
        // The data, if it is given, shows whether a logged error still holds.
        let weight = |weight| if member.has_only_log() { weight } else { Weight::Notable };
        let ids = |ids: &BTreeSet<u64>| and(ids.iter().map(|id| format!("{id:x}")).collect());
        let name = &member.name;
        if !logged.foreign_clusters.is_empty() {
            self.add(
                weight(Weight::Split),
                format!(
                    "{name} has logged \"cluster ID mismatch\": a peer is in the cluster {}.",
                    ids(&logged.foreign_clusters)
                ),
            );
        }
        if !logged.former_clusters.is_empty() {
            self.add(Weight::Notable, format!("At an earlier start, {name} was in the cluster {}. Its data has been replaced since.", ids(&logged.former_clusters)));
        }
        for (error, meaning) in &logged.errors {
            self.add(
                weight(Weight::Broken),
                format!("{name} has logged \"{error}\": it {meaning}."),
            );
        }
    }
}
