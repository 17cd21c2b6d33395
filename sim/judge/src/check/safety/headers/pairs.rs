//! Checks the revisions and version of every key-value pair in replies and events, and that ranges
//! return only what was requested.
//!
//! For each pair, create revision <= mod revision <= the revision read at, and the version counts
//! the writes since creation. A key is always the same at a given revision, and its version
//! increases with its mod revision.

use std::collections::BTreeMap;

use detsim_record::{Blob, Event, History, KeyValue, Operation, Outcome, Rule};

use crate::check::report::{Evidence, Report};
use crate::check::support::completion::is_one_cluster;
use crate::check::support::describe;
use crate::check::support::steps::{Step, repeated, taken};
use crate::model::Span;

/// Pairs by key and revision, with the operation that showed each first.
type Shown<'a> = BTreeMap<&'a Blob, BTreeMap<i64, (&'a KeyValue, &'a Operation)>>;

/// Checks every pair that was shown.
pub(super) fn check(history: &History, report: &mut Report) {
    let mut shown = Shown::new();
    let are_comparable = is_one_cluster(history);
    let mut compare = |operation, kv, report: &mut Report| {
        if are_comparable {
            check_against_first(operation, kv, &mut shown, report);
        }
    };
    let mut pairs = 0;
    for operation in &history.operations {
        let Some(Outcome::Ok(reply)) = &operation.outcome else { continue };
        for step in taken(&operation.call, reply).steps {
            if let Some(text) = wrong_range(&step) {
                report_violation(Rule::ImpossibleRange, operation, &text, report);
            }
            for kv in step.kvs().0 {
                pairs += 1;
                let limit = newest(&step);
                check_pair(operation, kv, limit, report);
                compare(operation, kv, report);
            }
        }
    }
    for watched in &history.watched {
        let Some(operation) = history.operations.get(watched.op.0 as usize) else { continue };
        for event in &watched.message.events {
            pairs += 1;
            if let Some(text) = wrong_event(event, watched.message.revision) {
                report_violation(Rule::ImpossibleEvent, operation, &text, report);
            }
            if !event.is_delete {
                check_pair(operation, &event.kv, watched.message.revision, report);
                compare(operation, &event.kv, report);
            }
            if let Some(kv) = &event.prev_kv {
                check_pair(operation, kv, event.kv.mod_revision - 1, report);
                compare(operation, kv, report);
            }
        }
    }
    if are_comparable {
        check_version_order(&shown, report);
    } else {
        report.not_checked("the order of each key's versions: replies come from several clusters");
    }
    report.checked(crate::check::obligations::KEY_VALUES, pairs, "key-value pairs");
}

fn report_violation(rule: Rule, operation: &Operation, text: &str, report: &mut Report) {
    let text = format!("{}: {text}", describe::operation(operation));
    report.find(rule, Evidence::of(&[operation]), text);
}

/// The highest mod revision that a pair returned by this step can have.
fn newest(step: &Step<'_>) -> i64 {
    match step {
        Step::Range { range, revision, .. } if range.revision > 0 => range.revision.min(*revision),
        Step::Range { revision, .. } => *revision,
        Step::Put { revision, .. } | Step::Delete { revision, .. } => revision - 1,
    }
}

/// Describes how a range reply contradicts its request, if it does.
fn wrong_range(step: &Step<'_>) -> Option<String> {
    let Step::Range { range, reply, .. } = step else { return None };
    let span = Span::new(&range.key, &range.range_end);
    if range.count_only && !reply.kvs.is_empty() {
        return Some("it returned key-value pairs, though count_only was set".to_owned());
    }
    if range.limit > 0 && reply.kvs.len() as i64 > range.limit {
        return Some(format!("it returned {} keys, more than its limit", reply.kvs.len()));
    }
    if (reply.kvs.len() as i64) > reply.count {
        return Some(format!("it returned {} keys but count={}", reply.kvs.len(), reply.count));
    }
    if let Some(kv) = reply.kvs.iter().find(|kv| !span.holds(&kv.key)) {
        return Some(format!("it returned {:?}, which is outside the requested range", kv.key));
    }
    repeated(&reply.kvs).map(|kv| format!("it returned {:?} twice", kv.key))
}

/// What is wrong with an event of a message with this revision.
fn wrong_event(event: &Event, revision: i64) -> Option<String> {
    let kv = &event.kv;
    if kv.mod_revision > revision {
        return Some(format!(
            "an event has revision {}, above the revision {revision} in the response header",
            kv.mod_revision
        ));
    }
    let counters = (kv.create_revision, kv.version, kv.lease);
    if event.is_delete && (counters != (0, 0, 0) || !kv.value.is_empty()) {
        return Some(format!("a delete event carries data: {}", describe::key_value(kv)));
    }
    None
}

/// Checks one pair in isolation. Its mod revision must not exceed `newest`.
fn check_pair(operation: &Operation, kv: &KeyValue, newest: i64, report: &mut Report) {
    let KeyValue { create_revision: created, mod_revision: modified, version, .. } = *kv;
    // The empty store has revision 1.
    let is_possible = 2 <= created
        && created <= modified
        && modified <= newest
        && 1 <= version
        && version <= modified - created + 1
        && (version == 1) == (created == modified);
    if !is_possible {
        let text = format!("{} is impossible at revision {newest}", describe::key_value(kv));
        report_violation(Rule::ImpossiblePair, operation, &text, report);
    }
}

/// Checks a pair against its first sighting at that mod revision. Values may be omitted from
/// replies, so they are not compared.
fn check_against_first<'a>(
    operation: &'a Operation,
    kv: &'a KeyValue,
    shown: &mut Shown<'a>,
    report: &mut Report,
) {
    let of_key = shown.entry(&kv.key).or_default();
    let (first, by) = *of_key.entry(kv.mod_revision).or_insert((kv, operation));
    let counters = |kv: &KeyValue| (kv.create_revision, kv.version, kv.lease);
    if counters(first) != counters(kv) {
        let text = format!(
            "{} shows {}, but {} shows {}",
            describe::operation(by),
            describe::key_value(first),
            describe::operation(operation),
            describe::key_value(kv)
        );
        report.find(Rule::PairChanged, Evidence::of(&[by, operation]), text);
    }
}

/// Checks that each key's successive versions are consistent with their revisions.
fn check_version_order(shown: &Shown<'_>, report: &mut Report) {
    for versions in shown.values() {
        let mut pairs = versions.values();
        let Some(mut before) = pairs.next() else { continue };
        for after in pairs {
            let ((older, by), (newer, operation)) = (before, after);
            let since = newer.mod_revision - older.mod_revision;
            let fits = match newer.create_revision == older.create_revision {
                true => (1..=since).contains(&(newer.version - older.version)),
                false => newer.create_revision > older.mod_revision,
            };
            if !fits {
                let text = format!(
                    "{}, shown by {}, cannot follow {}, shown by {}",
                    describe::key_value(newer),
                    describe::operation(operation),
                    describe::key_value(older),
                    describe::operation(by)
                );
                report.find(Rule::VersionOrder, Evidence::of(&[by, operation]), text);
            }
            before = after;
        }
    }
}
