//! Checks that the `Lock` and `Election` services name only the oldest contender as the owner
//! (contract-api.md, section 10.2). With a raft log, the checker `log` does that more exactly.
//!
//! Without a log, it is not known when a member wrote a contender's key. But a response of a
//! service implies that certain contenders were gone by some revision, and other responses may show
//! that such a contender was still there. A contender is identified by its token, which is the
//! create revision of its key.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use detsim_record::{
    Blob, Body, ConcurrencyCall, History, Observation, Operation, Operator, Rule, Target,
};
use detsim_spec::requests::{Step, Taken, taken};

use crate::check::Report;
use crate::check::support::concurrency::Entrants;
use crate::check::support::real_time::HighestRevisions;

/// The last sighting of each contender, by the name of its lock or election and by its token.
type Contenders<'a> = BTreeMap<(&'a [u8], i64), Sighting<'a>>;

/// A response that shows that a contender's key existed at a revision.
#[derive(Clone, Copy)]
struct Sighting<'a> {
    revision: i64,
    by: &'a Operation,
}

/// Checks each answered call of the two services against the contenders that other calls saw.
pub(super) fn check(history: &History, report: &mut Report) {
    let calls =
        history.operations.iter().filter_map(|it| Some((it, it.concurrency_call()?, it.reply()?)));
    let calls = Vec::from_iter(calls);
    if calls.is_empty() {
        return;
    }
    let contenders = contenders(history);
    let acknowledged = HighestRevisions::of_all(history);
    let entrants = Entrants::of(history);
    for (operation, call, reply) in calls {
        // Reports a contender with one of the `tokens` whose key was still seen at `revision` or
        // later.
        let mut require_gone = |tokens: RangeInclusive<i64>, revision: i64| {
            report.count(&[Rule::WrongOwner], 1);
            let name = &call.name().0[..];
            // A key that was created after `revision` contradicts nothing.
            let last = (name, revision.min(*tokens.end()));
            let from_first = contenders.range((name, *tokens.start())..);
            let mut candidates = from_first.take_while(|(contender, _)| **contender <= last);
            let survivor = candidates.find(|(_, sighting)| revision <= sighting.revision);
            if let Some(((_, token), Sighting { revision: shown, by })) = survivor {
                let text = format!(
                    "the response to {operation} implies that the contender whose key was \
                     created at revision {token} was gone by revision {revision}, but {by} shows \
                     that key at revision {shown}"
                );
                report.find_in(Rule::WrongOwner, &[by, operation], text);
            }
        };
        let revision = reply.header.revision;
        match (call, &reply.body) {
            (&ConcurrencyCall::Resign { create_revision: own, .. }, _) => {
                require_gone(own..=own, revision)
            }
            (_, Body::Leader(kv)) => require_gone(0..=kv.create_revision - 1, revision),
            (_, Body::Observed(all)) => {
                for Observation { kv, revision, .. } in all {
                    require_gone(0..=kv.create_revision - 1, *revision);
                }
            }
            // A campaign's header has the revision from when the campaign began. So use the
            // revision of the next linearizable response, by which all older contenders must be
            // gone. Without such a response, no sighting can contradict the campaign.
            (_, Body::Acquired { create_revision: Some(own), .. }) => {
                let mut later = history.operations[history.position(operation.id)..].iter();
                let later = later.find(|next| {
                    operation.precedes(next) && next.call.is_linearizable() && next.has_succeeded()
                });
                require_gone(0..=own - 1, later.and_then(Operation::revision).unwrap_or(i64::MAX));
            }
            // The response to `Lock` has no token. But if the call created its key, the token is
            // above every revision that clients had seen before.
            (_, Body::Acquired { key, .. }) if entrants.is_first(operation, key) => {
                require_gone(0..=acknowledged.by(operation.invoked), revision);
            }
            _ => {}
        }
    }
}

/// Collects the contenders that comparisons, ranges and observers have shown to exist.
fn contenders<'a>(history: &'a History) -> Contenders<'a> {
    let mut all = Contenders::new();
    let mut note = |key: &'a Blob, token: i64, revision: i64, by: &'a Operation| {
        if let Some(slash) = key.0.iter().rposition(|byte| *byte == b'/') {
            let sighting = Sighting { revision, by };
            let last = all.entry((&key.0[..slash], token)).or_insert(sighting);
            if last.revision < revision {
                *last = sighting;
            }
        }
    };
    for operation in &history.operations {
        let Some(reply) = operation.reply() else { continue };
        let Taken { steps, held } = taken(operation);
        // The comparisons and the reads saw the store before the call's own write.
        let before = reply.header.revision - i64::from(steps.iter().any(Step::is_change));
        for compare in held.into_iter().filter(|it| it.operator == Operator::Equal) {
            if let Target::Create(token @ 1..) = compare.target {
                note(&compare.key, token, before, operation);
            }
        }
        for step in steps {
            let is_current = !matches!(step, Step::Range { range, .. } if range.revision > 0);
            for kv in step.kvs() {
                let revision =
                    if is_current { before.max(kv.mod_revision) } else { kv.mod_revision };
                note(&kv.key, kv.create_revision, revision, operation);
            }
        }
        if let Body::Observed(observed) = &reply.body {
            for kv in observed.iter().map(|it| &it.kv) {
                note(&kv.key, kv.create_revision, kv.mod_revision, operation);
            }
        }
    }
    all
}
