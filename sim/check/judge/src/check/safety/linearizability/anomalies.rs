//! Names the anomalies in a history that is not linearizable, and cites the write that each is
//! about. The names are those of Adya (1999) and of Jepsen's Elle.
//!
//! An anomaly is evident from the requests and responses alone, in whatever order they took effect.
//! So an anomaly also decides a history on which the search has given up.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{Blob, History, KeyValue, Operation, Rule, Time};
use detsim_spec::describe;
use detsim_spec::outcomes::{Completion, completion, had_no_effect};
use detsim_spec::requests::{Step, deletions, implied_mod_revision, taken};

use crate::check::report::{Evidence, Violation};
use crate::check::support::writes::Writes;

/// The last operation that showed each key with each value.
type LastShown<'a> = BTreeMap<(&'a Blob, &'a Blob), &'a Operation>;

/// Returns one violation for each wrong response. If `found` says only that a response is wrong, a
/// named anomaly of that response replaces it. If the run `has_log`, only the pass over that log
/// calls a write lost, so a read that misses a write is called stale here.
pub(super) fn name(history: &History, has_log: bool, mut found: Vec<Violation>) -> Vec<Violation> {
    cite_suspect(history, &mut found);
    let (vague, exact): (Vec<_>, Vec<_>) = found.into_iter().partition(is_vague);
    let mut all = [exact, anomalies(history, has_log), vague].concat();
    // Keep only the first, and so the most specific, violation for each response.
    let mut answers = BTreeSet::new();
    all.retain(|it| it.evidence.operations.last().is_none_or(|last| answers.insert(*last)));
    all
}

/// Whether a violation says only that a response is wrong, and names no anomaly.
fn is_vague(violation: &Violation) -> bool {
    matches!(violation.rule, Rule::WrongReply | Rule::WrongRevision)
}

/// Cites the refused write that may have caused the violations, if the first of them is vague.
fn cite_suspect(history: &History, found: &mut [Violation]) {
    let first = found.iter().min_by_key(|violation| violation.evidence.at);
    if let Some(refused) = first.filter(|it| is_vague(it)).and_then(|it| suspect(history, it)) {
        let clause = format!(". The wrong responses began after {refused} was refused");
        // The report's headline compares the first cited operation with the last, so insert the
        // refused write between them.
        for violation in found {
            let takes_suspect = is_vague(violation) || violation.evidence.operations.len() > 1;
            let cited = &mut violation.evidence.operations;
            if takes_suspect && !cited.contains(&refused.id) {
                cited.insert(cited.len().saturating_sub(1), refused.id);
                violation.explanation += &clause;
            }
        }
    }
}

/// The last write that was refused between a member's last correct response and its first wrong
/// response. That write may have been applied after all.
fn suspect<'a>(history: &'a History, first: &Violation) -> Option<&'a Operation> {
    let wrong = history.operation(*first.evidence.operations.last()?);
    let earlier = history
        .operations
        .iter()
        .rev()
        .filter(|it| it.invoked <= wrong.completed && it.id != wrong.id);
    let is_right = |other: &&Operation| {
        other.member == wrong.member
            && other.call.is_linearizable()
            && other.has_succeeded()
            && other.precedes(wrong)
    };
    let since = earlier.clone().find(is_right).map_or(Time::ZERO, |right| right.invoked);
    let mut refused = earlier
        .filter(|it| since <= it.completed && matches!(completion(it), Completion::Refused(_)));
    refused.find(|it| it.call.may_put() || deletions(&it.call).next().is_some())
}

/// Finds unwritten and aborted values, lost updates, lost writes and stale reads.
fn anomalies(history: &History, has_log: bool) -> Vec<Violation> {
    let writes = Writes::of(history, |_| true);
    let mut last_shown = LastShown::new();
    // The first transaction that changed each key on the condition of each mod revision.
    let mut updaters = BTreeMap::new();
    let mut found = Vec::new();
    for operation in history.operations.iter().filter(|it| it.call.is_linearizable()) {
        let taken = taken(operation);
        for step in &taken.steps {
            if step.omits_values() {
                continue;
            }
            for kv in step.kvs() {
                // Only the first response that shows a value is blamed for it.
                let earlier = last_shown.insert((&kv.key, &kv.value), operation);
                if earlier.is_none() {
                    found.extend(unsourced(history, &writes, operation, kv));
                }
            }
            let Step::Put { put, .. } = step else { continue };
            for compare in taken.held.iter().filter(|compare| compare.key == put.key) {
                // Mod revision 0 means that the key is absent, which it can be more than once.
                let Some(revision @ 1..) = implied_mod_revision(compare) else { continue };
                let first = *updaters.entry((&put.key, revision)).or_insert(operation);
                if first.id != operation.id {
                    let fact = format!(
                        "changed {:?} on the condition that its mod revision is {revision}, and \
                         so did",
                        put.key
                    );
                    found.push(with_cause(Rule::LostUpdate, operation, &fact, first));
                }
            }
        }
    }
    for read in &history.operations {
        found.extend(missed_write(&writes, &last_shown, has_log, read));
    }
    found
}

/// Reports the first acknowledged put that a linearizable read lacks.
fn missed_write(
    writes: &Writes<'_>,
    last_shown: &LastShown<'_>,
    has_log: bool,
    read: &Operation,
) -> Option<Violation> {
    // A key with a lease may simply have expired.
    let (write, put) = writes.missed_by(read).into_iter().find(|(_, put)| put.lease == 0)?;
    let is_seen_later = last_shown.get(&(&put.key, &put.value)).is_some_and(|it| read.id < it.id);
    // A read that is at or past the write's revision is not merely behind. The write is then lost,
    // unless a later response shows its value.
    let is_lost = !has_log && write.revision() <= read.revision() && !is_seen_later;
    let rule = if is_lost { Rule::LostWrite } else { Rule::StaleRead };
    let fact = format!("does not show the value of {:?} that had already been written by", put.key);
    Some(with_cause(rule, read, &fact, write))
}

/// Reports a value that a read shows, if no request that may have taken effect has written it.
fn unsourced(
    history: &History,
    writes: &Writes<'_>,
    read: &Operation,
    kv: &KeyValue,
) -> Option<Violation> {
    let is_rewritten = writes.of_key(&kv.key).iter().any(|(_, put)| put.ignore_value);
    // The value may be older than the history, even if an `ignore_value` put has renumbered it.
    if (is_rewritten && history.preexisting() > 0) || kv.mod_revision <= history.preexisting() {
        return None;
    }
    let mut sources = writes.of_key(&kv.key).iter().filter(|(_, put)| put.value == kv.value);
    let fact = format!("shows {}, a value", describe::key_value(kv));
    match sources.clone().next() {
        None => Some(Violation {
            rule: Rule::UnwrittenValue,
            evidence: Evidence::of(&[read]),
            explanation: format!("{read} {fact} that no request has written"),
        }),
        Some((failed, _)) if sources.all(|(write, _)| had_no_effect(write)) => {
            let fact = format!("{fact} that was written only by the failed");
            Some(with_cause(Rule::AbortedRead, read, &fact, failed))
        }
        Some(_) => None,
    }
}

/// A violation whose text is the `wrong` operation, then `fact`, then the operation that is its
/// `cause`.
fn with_cause(rule: Rule, wrong: &Operation, fact: &str, cause: &Operation) -> Violation {
    let explanation = format!("{wrong} {fact} {cause}");
    Violation { rule, evidence: Evidence::of(&[cause, wrong]), explanation }
}
