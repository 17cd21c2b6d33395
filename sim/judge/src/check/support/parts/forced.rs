//! What a forced new cluster may lose with `option forced-loss`. It must keep the entries that its
//! member's WAL records as committed, and so all that was answered before a later entry existed.

use std::ops::RangeInclusive;

use detsim_record::{History, Internals, Time};

/// From when the first entry existed that may be lost, until the cluster was forced.
pub fn period_at_risk(history: &History, internals: &Internals) -> Option<RangeInclusive<Time>> {
    let (forced, commit) = history.forced_commit?;
    let applied = internals.committed.iter().filter(|it| it.index > commit).map(|it| it.at);
    let synced = internals.syncs.iter().filter(|it| it.last.1 > commit).map(|it| it.at);
    applied.chain(synced).min().filter(|from| *from <= forced).map(|from| from..=forced)
}

/// When a member was forced that then led a term again, which another member had led while it was
/// away. Raft's guarantees hold within each of the two clusters, but not between them.
pub fn reused_term(history: &History, internals: &Internals) -> Option<Time> {
    let mut forced = history.facts().processes.forced();
    let reusing = forced.find(|up| {
        let all = history.facts().leaderships(&internals.raft);
        let Some(own) = all.iter().find(|it| it.member == up.host && up.from <= it.from) else {
            return false;
        };
        let mut earlier = all.iter().filter(|it| it.cluster == own.cluster && it.from < up.from);
        earlier.any(|it| it.member != up.host && own.term <= it.term)
    });
    reusing.map(|up| up.from)
}

/// A history without the responses and events that may reflect the entries of a period. Its writes
/// may then have taken effect or not.
pub fn without_responses(history: &History, period: &RangeInclusive<Time>) -> History {
    let mut rest = history.clone();
    let is_at_risk =
        |sent: Time, answered: Time| sent < *period.end() && *period.start() <= answered;
    for operation in rest.operations.iter_mut().filter(|it| is_at_risk(it.invoked, it.completed)) {
        (operation.completed, operation.outcome) = (Time::NEVER, None);
    }
    rest.watched.retain(|it| !is_at_risk(history.operations[it.op.0 as usize].invoked, it.at));
    rest
}

/// What stays true of the members although their log was rewritten: terms, roles and leaders. It is
/// as much as a real server shows whose WAL cannot be read.
pub fn without_log(internals: &Internals) -> Internals {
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
