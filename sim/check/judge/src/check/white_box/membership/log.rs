//! A model of the member list, independent of the server's, built by replaying the committed
//! configuration changes and attribute publications.
//!
//! An invalid change leaves the list as it is: one that names a removed or unknown member, reuses
//! another member's URL, or exceeds the learner limit. The initial members of a restored cluster
//! may be known by id only. Their names are then compared once published, and their peer URLs must
//! be among those that the restore was given.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{Command, Committed, MemberEntry, MembershipChange, OpId, StatusSample, Time};

/// A member's attributes; `None` where unknown.
#[derive(Clone, Default)]
struct Attributes {
    name: Option<String>,
    peer_urls: Option<Vec<String>>,
    client_urls: Option<Vec<String>>,
    is_learner: bool,
}

/// The member list after an entry.
#[derive(Clone, Default)]
pub struct Members {
    members: BTreeMap<u64, Attributes>,
    removed: BTreeSet<u64>,
    /// See `Context::founder_urls`.
    founder_urls: Vec<String>,
}

/// The change that an entry made.
#[derive(PartialEq, Eq)]
pub enum Change {
    Add(u64),
    Promote(u64),
    Remove(u64),
    Update(u64),
    Publish,
}

/// The member list in effect from one entry on.
pub struct Configuration {
    /// The entry's index; 0 for the empty list before all entries.
    pub index: u64,
    /// The entry was first applied, by any member, between `at` and `applied_by`. The two differ
    /// only in a log that was inferred from WALs. There, `applied_by` is `Time::NEVER` if no member
    /// has confirmed the entry.
    pub at: Time,
    pub applied_by: Time,
    /// The change that the entry made.
    pub change: Option<Change>,
    pub members: Members,
}

/// The successive states of one cluster's member list.
pub struct Log {
    /// In the order of their indexes. The first is the empty list at index 0.
    states: Vec<Configuration>,
    /// The log index of each operation's configuration change.
    entries: BTreeMap<OpId, u64>,
    /// The index of the last entry.
    pub last: u64,
    is_inferred: bool,
}

/// What a replay needs to know besides the entries.
pub struct Context<'a> {
    /// `--max-learners`.
    pub max_learners: usize,
    /// Indexes of changes that members report as effective. Trusted where the model cannot decide.
    pub configured: &'a BTreeSet<u64>,
    /// The responses to Status, if the log was inferred from WALs. Its entries then have the times
    /// of their writing, and only these responses show by when they were applied.
    pub statuses: Option<&'a [StatusSample]>,
    /// The peer URLs that the cluster was restored with. Empty if they are not known.
    pub founder_urls: &'a [String],
}

impl Log {
    /// Replays a log. `Err` describes a gap or an entry that the model does not understand.
    pub(crate) fn replay(entries: &[&Committed], context: &Context<'_>) -> Result<Log, String> {
        let is_inferred = context.statuses.is_some();
        let first = Configuration {
            index: 0,
            at: Time::ZERO,
            applied_by: Time::ZERO,
            change: None,
            members: Members::default(),
        };
        let mut log = Log { states: vec![first], entries: BTreeMap::new(), last: 0, is_inferred };
        let mut members =
            Members { founder_urls: context.founder_urls.to_vec(), ..Members::default() };
        for (entry, due) in entries.iter().zip(1..) {
            if entry.index != due {
                return Err("its log is incomplete".to_owned());
            }
            log.last = entry.index;
            if let (Command::ConfChange { .. }, Some(op)) = (&entry.command, entry.op) {
                log.entries.insert(op, entry.index);
            }
            let change = match &entry.command {
                Command::ConfChange { change: Some(change), .. } => {
                    members.configure(entry.index, change, context)
                }
                Command::ConfChange { what, change: None } => {
                    return Err(format!("entry {} cannot be replayed: `{what}`", entry.index));
                }
                Command::Attributes { member, name, client_urls } => {
                    members.publish(*member, name, client_urls)
                }
                _ => None,
            };
            if change.is_some() {
                let Committed { index, at, .. } = **entry;
                let applied_by = context.statuses.map_or(at, |it| first_confirmation(entry, it));
                log.states.push(Configuration {
                    index,
                    at,
                    applied_by,
                    change,
                    members: members.clone(),
                });
            }
        }
        Ok(log)
    }

    /// The state after an entry.
    pub fn after(&self, index: u64) -> &Configuration {
        let later = self.states.partition_point(|state| state.index <= index);
        &self.states[later - 1]
    }

    /// The log index of an operation's configuration change.
    pub fn entry(&self, op: OpId) -> Option<u64> {
        self.entries.get(&op).copied()
    }

    /// The states that may have been in effect at any time between `from` and `to`. There is at
    /// least one.
    pub fn between(&self, from: Time, to: Time) -> &[Configuration] {
        // `known` counts the states that were certainly applied before `from`, and `reached` those
        // that may have been applied by `to`. Both include the empty list, so neither is 0.
        let known =
            self.states.partition_point(|state| state.index == 0 || state.applied_by < from);
        let mut reached = self.states.partition_point(|state| state.index == 0 || state.at <= to);
        // Before 3.5.5, the only voter of a cluster applies an entry while it is still writing it.
        // So its next state may be in effect before the WAL shows the entry.
        while self.is_inferred
            && reached < self.states.len()
            && self.states[reached - 1].members.voters().len() <= 1
        {
            reached += 1;
        }
        // The last known state was still in effect at `from`, unless a later one had replaced it.
        &self.states[known.min(reached) - 1..reached]
    }

    /// The states with a configuration change that took effect.
    pub fn changes(&self) -> impl Iterator<Item = &Configuration> {
        let is_change =
            |state: &&Configuration| !matches!(state.change, None | Some(Change::Publish));
        self.states.iter().filter(is_change)
    }
}

impl Members {
    /// Applies the change of the entry at `index`. Returns `None`, and changes nothing, if the
    /// change is invalid.
    fn configure(
        &mut self,
        index: u64,
        change: &MembershipChange,
        context: &Context<'_>,
    ) -> Option<Change> {
        let id = match change {
            MembershipChange::Add(entry) => entry.id,
            MembershipChange::Promote(id) | MembershipChange::Remove(id) => *id,
            MembershipChange::AddById { member, .. } | MembershipChange::Update { member, .. } => {
                *member
            }
        };
        if self.removed.contains(&id) {
            return None;
        }
        match change {
            MembershipChange::Add(entry) => {
                let is_full = entry.is_learner && self.learners().len() >= context.max_learners;
                if self.members.contains_key(&id)
                    || is_full
                    || !self.are_free(index, id, &entry.peer_urls, context)
                {
                    return None;
                }
                let known = Attributes {
                    name: Some(entry.name.clone()),
                    peer_urls: Some(entry.peer_urls.clone()),
                    client_urls: Some(entry.client_urls.clone()),
                    is_learner: entry.is_learner,
                };
                self.members.insert(id, known);
                Some(Change::Add(id))
            }
            &MembershipChange::AddById { is_learner, .. } => {
                self.members.insert(id, Attributes { is_learner, ..Attributes::default() });
                Some(Change::Add(id))
            }
            MembershipChange::Promote(_) => {
                let learner = self.members.get_mut(&id).filter(|known| known.is_learner)?;
                learner.is_learner = false;
                Some(Change::Promote(id))
            }
            MembershipChange::Remove(_) => {
                self.members.remove(&id)?;
                self.removed.insert(id);
                Some(Change::Remove(id))
            }
            MembershipChange::Update { peer_urls, .. } => {
                if !self.are_free(index, id, peer_urls, context) {
                    return None;
                }
                self.members.get_mut(&id)?.peer_urls = Some(peer_urls.clone());
                Some(Change::Update(id))
            }
        }
    }

    /// Whether no other member uses one of these URLs. Trusts `context` if some URLs are unknown.
    fn are_free(&self, index: u64, id: u64, urls: &[String], context: &Context<'_>) -> bool {
        let mut others = self.members.iter().filter(|(other, _)| **other != id);
        let is_known = others.clone().all(|(_, known)| known.peer_urls.is_some());
        let is_taken =
            |known: &Attributes| known.peer_urls.iter().flatten().any(|url| urls.contains(url));
        !others.any(|(_, known)| is_taken(known))
            && (is_known || context.configured.contains(&index))
    }

    /// Whether a member may have one of these peer URLs.
    pub fn may_use(&self, urls: &[String]) -> bool {
        self.members.values().any(|member| {
            member.peer_urls.as_ref().is_none_or(|own| own.iter().any(|it| is_among(it, urls)))
        })
    }

    /// Records a member's name and client URLs. Returns `None` if it is not a member.
    fn publish(&mut self, member: u64, name: &str, client_urls: &[String]) -> Option<Change> {
        let known = self.members.get_mut(&member)?;
        known.name = Some(name.to_owned());
        known.client_urls = Some(client_urls.to_vec());
        Some(Change::Publish)
    }

    /// Voter ids, in ascending order.
    pub fn voters(&self) -> Vec<u64> {
        self.members.iter().filter(|(_, it)| !it.is_learner).map(|(id, _)| *id).collect()
    }

    /// Learner ids, in ascending order.
    pub fn learners(&self) -> Vec<u64> {
        self.members.iter().filter(|(_, it)| it.is_learner).map(|(id, _)| *id).collect()
    }

    /// Whether a reply lists exactly these members, as far as they are known.
    pub fn matches(&self, listed: &[MemberEntry]) -> bool {
        let are_founders = |urls: &[String]| {
            self.founder_urls.is_empty()
                || urls.iter().all(|it| is_among(it, &self.founder_urls))
                    && BTreeSet::from_iter(urls).len() == urls.len()
        };
        let same = |known: &Attributes, entry: &MemberEntry| {
            known.is_learner == entry.is_learner
                && known.name.as_ref().is_none_or(|name| *name == entry.name)
                && match &known.peer_urls {
                    Some(urls) => *urls == entry.peer_urls,
                    None => are_founders(&entry.peer_urls),
                }
                && known.client_urls.as_ref().is_none_or(|urls| *urls == entry.client_urls)
        };
        let is_known =
            |entry: &MemberEntry| self.members.get(&entry.id).is_some_and(|it| same(it, entry));
        let ids: BTreeSet<u64> = listed.iter().map(|entry| entry.id).collect();
        ids.len() == listed.len() && ids.len() == self.members.len() && listed.iter().all(is_known)
    }

    /// A human-readable description of the list.
    pub fn describe(&self) -> String {
        let each = |(id, known): (&u64, &Attributes)| {
            let unknown = || "?".to_owned();
            let name = known.name.clone().unwrap_or_else(unknown);
            let urls = [&known.peer_urls, &known.client_urls]
                .map(|urls| urls.as_ref().map_or_else(unknown, |urls| urls.join(" ")));
            describe_member(*id, &name, urls, known.is_learner)
        };
        join_or_nobody(self.members.iter().map(each))
    }
}

/// When a response to Status first showed that the entry was applied. `Time::NEVER` if none did.
fn first_confirmation(entry: &Committed, statuses: &[StatusSample]) -> Time {
    let first = statuses.iter().find(|it| it.cluster == entry.cluster && it.applied >= entry.index);
    first.map_or(Time::NEVER, |it| it.at)
}

/// Compares URLs by the text after their last slash, which is the host and the port. This is for
/// URLs from a request or a restore, whose scheme a world with TLS replaces. URLs from the log and
/// from responses are the servers' own, and are compared exactly.
fn is_among(url: &str, urls: &[String]) -> bool {
    urls.iter().any(|it| it.rsplit('/').next() == url.rsplit('/').next())
}

/// Describes a reply's list in the format of `Members::describe`.
pub(super) fn describe_entries(entries: &[MemberEntry]) -> String {
    join_or_nobody(entries.iter().map(|entry| {
        let urls = [&entry.peer_urls, &entry.client_urls].map(|urls| urls.join(" "));
        describe_member(entry.id, &entry.name, urls, entry.is_learner)
    }))
}

fn describe_member(id: u64, name: &str, [peers, clients]: [String; 2], is_learner: bool) -> String {
    let role = if is_learner { "learner" } else { "voter" };
    let [name, peers, clients] =
        [name, &peers, &clients].map(|text| if text.is_empty() { "none" } else { text });
    format!("{role} {id:x} ({name}, peers {peers}, clients {clients})")
}

fn join_or_nobody(members: impl Iterator<Item = String>) -> String {
    let members: Vec<String> = members.collect();
    if members.is_empty() { "nobody".to_owned() } else { members.join(", ") }
}
