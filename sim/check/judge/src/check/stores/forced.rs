//! Adapts the stores of a run in which `--force-new-cluster` has rewritten the raft log.
//!
//! The new cluster must keep the entries up to the commit index in its member's WAL. Under
//! `option forced-loss`, it may lose the entries above that index. A response that arrived before
//! the first of those entries existed cannot reflect them, so it must stay true. The responses from
//! then until the forced start are treated as unknown.

use std::ops::RangeInclusive;

use detsim_record::{History, Internals, MemberIndex, Time};

use super::Store;

/// A run in which `--force-new-cluster` may have discarded committed entries, or reused a term.
pub(in crate::check) struct Forced {
    /// The time from which the run's log and terms no longer belong to one cluster.
    pub since: Time,
    /// The period whose entries may be lost. `None` if no entry is at risk.
    at_risk: Option<RangeInclusive<Time>>,
}

impl Forced {
    /// `None` if no entry can have been discarded and no term was reused.
    pub fn of(history: &History, internals: &Internals) -> Option<Forced> {
        let at_risk = period_at_risk(history, internals);
        let since = at_risk.as_ref().map(|period| *period.start()).or(internals.discarded);
        let since = since.into_iter().chain(reused_term(history, internals)).min()?;
        Some(Forced { since, at_risk })
    }

    /// Removes from a store's effects the responses and events that may reflect lost entries, so
    /// that those writes have unknown outcomes. The store's calls keep them, because the responses
    /// still came in time. The calls lose their internals, which do not belong to one log.
    pub(super) fn apply(&self, store: &mut Store<'_>) {
        let history = store.effects_mut().history.to_mut();
        let is_at_risk = |sent: Time, answered: Time| {
            self.at_risk
                .as_ref()
                .is_some_and(|period| sent < *period.end() && *period.start() <= answered)
        };
        for operation in
            history.operations.iter_mut().filter(|it| is_at_risk(it.invoked, it.completed))
        {
            operation.completed = Time::NEVER;
            operation.outcome = None;
        }
        let mut watched = std::mem::take(&mut history.watched);
        watched.retain(|it| !is_at_risk(history.operation(it.op).invoked, it.at));
        history.watched = watched;
        store.calls.internals = None;
        store.is_partial = true;
    }
}

/// The period from the creation of the first entry that may be lost, until the start with
/// `--force-new-cluster`.
fn period_at_risk(history: &History, internals: &Internals) -> Option<RangeInclusive<Time>> {
    let (forced, commit) = history.forced_commit?;
    let host = history.facts().processes.forced().find(|up| up.from >= forced)?.host;
    let own = internals.syncs.iter().rfind(|it| it.member == host && it.at <= forced);
    let is_entry = |(member, at): &(MemberIndex, Time)| *member == host && *at <= forced;
    let restored = history.restored.iter().rfind(|it| it.entered.iter().any(is_entry));
    let began = restored.and_then(|it| it.entered.iter().map(|(_, at)| *at).min());
    // Other clusters have logs of their own, and so has the one with the same ID before a restore.
    let is_own = |cluster, at| own.is_none_or(|own| own.cluster == cluster) && Some(at) >= began;
    let entries = internals.committed.iter().filter(|it| is_own(it.cluster, it.at));
    let applied = entries.filter(|it| it.index > commit).map(|it| it.at);
    let syncs = internals.syncs.iter().filter(|it| is_own(it.cluster, it.at));
    // `last` is the term and the index of a WAL's last entry.
    let synced = syncs.filter(|it| it.last.1 > commit).map(|it| it.at);
    applied.chain(synced).min().filter(|from| *from <= forced).map(|from| from..=forced)
}

/// When a member started with `--force-new-cluster`, if it then led a term that is no higher than
/// a term that another member had led before that start. Raft's guarantees hold within each of the
/// two clusters, but not between them.
fn reused_term(history: &History, internals: &Internals) -> Option<Time> {
    let reusing = history.facts().processes.forced().find(|up| {
        let all = history.facts().leaderships(&internals.raft);
        let Some(own) = all.iter().find(|it| it.member == up.host && up.from <= it.from) else {
            return false;
        };
        let mut earlier = all.iter().filter(|it| it.cluster == own.cluster && it.from < up.from);
        earlier.any(|it| it.member != up.host && own.term <= it.term)
    });
    reusing.map(|up| up.from)
}

/// The internals that stay true although the log was rewritten: terms, roles and leaders. This is
/// as much as is known of a real server whose WAL cannot be read.
pub(super) fn without_log(internals: &Internals) -> Internals {
    let installs = internals.installs.iter().copied().chain(internals.loads()).collect();
    Internals {
        raft: internals.raft.clone(),
        ready: internals.ready.clone(),
        identities: internals.identities.clone(),
        installs,
        is_inferred: true,
        ..Internals::default()
    }
}
