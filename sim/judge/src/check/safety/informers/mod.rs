//! Informers: clients that list keys page by page at one revision, watch from the next revision,
//! and resume where a watch ended. Their caches are rebuilt here from what they received. A cache
//! must never miss an event or go backwards, and must match the store at its revision. Once faults
//! are healed, it must hold every acknowledged change.
//!
//! Any client that follows this pattern counts as an informer. Its cache is checked on its own,
//! against other caches and lists at the same revision, and against the timeline if there is one.

mod cache;
mod carried;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use detsim_record::{
    Blob, Body, Call, CheckReport, ClientId, History, KeyValue, OpId, Operation, Outcome, Range,
    Rule, Waiver, Watch, Watched,
};

use self::cache::{Cache, CacheViolation, Keys, Listing};
use super::linearizability::{Basis, Timeline};
use super::watch::{Deliveries, Due};
use crate::check::Checker;
use crate::check::health::Health;
use crate::check::obligations;
use crate::check::report::{Evidence, Report};
use crate::check::support::completion::{Completion, completion, is_one_cluster};
use crate::check::support::describe;
use crate::model::Span;

pub(in crate::check) use carried::check as carried;

/// Checks every informer.
pub(in crate::check) fn check(
    history: &History,
    timeline: Option<&Timeline>,
    health: &Health<'_>,
) -> CheckReport {
    let mut report = Report::new(Checker::Informers);
    if !is_one_cluster(history) {
        report.not_checked("informers: several clusters answered, each with keys of its own");
        return report.finish();
    }
    let informers = informers(history);
    if informers.is_empty() {
        return report.finish();
    }
    let mut messages: BTreeMap<OpId, Vec<&Watched>> = BTreeMap::new();
    for watched in &history.watched {
        messages.entry(watched.op).or_default().push(watched);
    }
    let mut judge = Judge {
        timeline: timeline.filter(|timeline| is_certain(timeline, history)),
        deliveries: Deliveries::of(history, health),
        messages,
        sights: BTreeMap::new(),
        tally: Tally::default(),
        report,
    };
    for operations in informers.values() {
        judge.informer(operations);
    }
    judge.finish()
}

/// Whether the timeline is the only possible order. A verified log order is; an order found by
/// search is only if the history has no write of unknown outcome and no lease that could expire.
fn is_certain(timeline: &Timeline, history: &History) -> bool {
    let is_open = |operation: &Operation| {
        matches!(operation.call, Call::LeaseGrant { .. })
            || (operation.call.is_mutation() && completion(operation) == Completion::Unknown)
    };
    match timeline.basis {
        Basis::Witness => true,
        Basis::Search => !history.operations.iter().any(is_open),
        Basis::Log => false,
    }
}

/// The operations of each client that watches. An application's do not tell its caches apart.
fn informers(history: &History) -> BTreeMap<ClientId, Vec<&Operation>> {
    let watches = |operation: &&Operation| matches!(operation.call, Call::Watch(_));
    let watching = history.own_operations().filter(watches).map(|operation| operation.client);
    let mut by_client: BTreeMap<ClientId, Vec<&Operation>> =
        watching.map(|client| (client, Vec::new())).collect();
    for operation in &history.operations {
        if let Some(own) = by_client.get_mut(&operation.client) {
            own.push(operation);
        }
    }
    by_client
}

#[derive(Default)]
struct Tally {
    caches: usize,
    watches: usize,
    events: usize,
    compared: usize,
}

/// The content of a cache or list at one revision, and the operation that produced it.
type Sight<'a> = (BTreeMap<Blob, KeyValue>, &'a Operation);

struct Judge<'a> {
    timeline: Option<&'a Timeline>,
    deliveries: Deliveries<'a>,
    messages: BTreeMap<OpId, Vec<&'a Watched>>,
    sights: BTreeMap<(Keys, i64), Sight<'a>>,
    tally: Tally,
    report: Report,
}

impl<'a> Judge<'a> {
    /// Follows one client.
    fn informer(&mut self, operations: &[&'a Operation]) {
        let mut listing: Option<Listing<'a>> = None;
        let mut cache: Option<Cache<'a>> = None;
        for operation in operations {
            match &operation.call {
                Call::Range(range) => self.page(range, operation, &mut listing),
                Call::Watch(watch) => {
                    let listed = listing.take_if(|listing| begins(watch, listing));
                    cache = match listed {
                        Some(listing) => self.relisted(listing, cache.as_ref()),
                        None => cache.filter(|cache| goes_on(watch, cache)),
                    };
                    if let Some(known) = cache.take() {
                        cache = self.watch(watch, operation, known);
                    }
                }
                _ => {}
            }
        }
    }

    fn report_violation(&mut self, operation: &Operation, mismatch: CacheViolation) {
        let text = format!("{}: {}", describe::operation(operation), mismatch.text);
        self.report.find(mismatch.rule, Evidence::of(&[operation]), text);
    }

    fn page(&mut self, range: &Range, operation: &'a Operation, listing: &mut Option<Listing<'a>>) {
        let Some(Outcome::Ok(reply)) = &operation.outcome else { return };
        let Body::Range(body) = &reply.body else { return };
        let is_next = listing.as_ref().is_some_and(|listing| listing.is_continued_by(range));
        if !is_next {
            *listing = Listing::begin(range, reply.header.revision, operation);
        }
        let added = listing.as_mut().map(|list| list.add(&body.kvs, body.more, operation));
        if let Some(Err(mismatch)) = added {
            self.report_violation(operation, mismatch);
            *listing = None;
        }
    }

    /// Starts a cache from a complete list, which must not be older than the cache it replaces.
    fn relisted(&mut self, listing: Listing<'a>, before: Option<&Cache<'a>>) -> Option<Cache<'a>> {
        self.tally.caches += 1;
        let behind = before.filter(|before| {
            before.keys == listing.keys
                && before.known > listing.revision
                && !listing.is_serializable
        });
        if let Some(before) = behind {
            let text = format!(
                "a list is at revision {} after its client's cache was at {}",
                listing.revision, before.known
            );
            self.report_violation(
                listing.operation,
                CacheViolation { rule: Rule::CacheWentBack, text },
            );
        }
        let cache = Cache::of(listing);
        self.compare(&cache).then_some(cache)
    }

    /// Applies a watch's messages. Returns `None` if the cache turns out wrong.
    fn watch(
        &mut self,
        watch: &Watch,
        operation: &'a Operation,
        mut cache: Cache<'a>,
    ) -> Option<Cache<'a>> {
        self.tally.watches += 1;
        cache.operation = operation;
        let events = cache.events;
        let messages = self.messages.remove(&operation.id).unwrap_or_default();
        let cancelled = messages.iter().find(|it| it.message.canceled).map(|it| it.at);
        let mut dues = self.deliveries.of_watch(operation, watch).into_iter().peekable();
        for watched in messages.into_iter().map(Some).chain([None]) {
            let is_reached = |due: &Result<Due, Waiver>| {
                !due.is_ok_and(|due| watched.is_some_and(|next| next.at <= due.until))
            };
            while let Some(due) = dues.next_if(is_reached) {
                if !due.is_ok_and(|due| cancelled.is_some_and(|at| at <= due.until)) {
                    self.converged(operation, &cache, due);
                }
            }
            if let Some(Err(mismatch)) = watched.map(|watched| cache.receive(&watched.message)) {
                self.report_violation(operation, mismatch);
                return None;
            }
        }
        self.tally.events += cache.events - events;
        if !self.compare(&cache) {
            return None;
        }
        Some(cache)
    }

    /// Whether the cache matches other caches and the store at its revision.
    fn compare(&mut self, cache: &Cache<'a>) -> bool {
        let sight = (cache.keys.clone(), cache.known);
        let other = self.sights.entry(sight).or_insert((cache.content.clone(), cache.operation));
        if let Some(difference) = difference(&cache.content, &other.0) {
            let text = format!(
                "{} and {} differ at revision {}: {difference}",
                describe::operation(other.1),
                describe::operation(cache.operation),
                cache.known
            );
            let evidence = Evidence::of(&[other.1, cache.operation]);
            self.report.find(Rule::CachesDiffer, evidence, text);
            return false;
        }
        let Some(timeline) = self.timeline else { return true };
        let Some(store) = due(timeline, cache) else { return true };
        self.tally.compared += 1;
        let Some(difference) = difference(&cache.content, &store) else { return true };
        let text = format!("the cache is wrong at revision {}: {difference}", cache.known);
        self.report_violation(cache.operation, CacheViolation { rule: Rule::CacheDiverged, text });
        false
    }

    /// Checks that, after healing, a cache holds every change acknowledged long enough ago.
    fn converged(&mut self, operation: &Operation, cache: &Cache<'a>, due: Result<Due, Waiver>) {
        let Some(timeline) = self.timeline else { return };
        let span = Span::new(&cache.keys.0, &cache.keys.1);
        let missing = due.ok().and_then(|due| {
            let changes = timeline.model.changes_between(cache.known + 1, due.revision);
            changes.iter().find(|change| span.holds(&change.kv.key))
        });
        if Due::is_reached(due, missing.is_some())
            && self.report.is_owed(Rule::NotConverged, due.err())
            && let (Ok(due), Some(change)) = (due, missing)
        {
            let text = format!(
                "{} is at revision {} at the end of the fault-free period, and has not seen the \
                 change of {:?} at revision {}",
                describe::operation(operation),
                cache.known,
                change.kv.key,
                change.kv.mod_revision
            );
            let evidence = Evidence { at: due.until, ..Evidence::of(&[operation]) };
            self.report.find(Rule::NotConverged, evidence, text);
        }
    }

    fn finish(mut self) -> CheckReport {
        let tally = self.tally;
        self.report.checked(obligations::LISTS, tally.caches, "informer caches");
        self.report.note(tally.watches, "watches of informers");
        self.report.checked(obligations::CACHE_EVENTS, tally.events, "events applied to caches");
        self.report.checked(
            &[Rule::CacheDiverged],
            tally.compared,
            "comparisons of a cache with the cluster's data",
        );
        self.report
            .summarize(Rule::NotConverged, "caches required to have every acknowledged change");
        if self.timeline.is_none() && tally.caches > 0 {
            self.report.not_checked(
                "whether caches match the cluster's data: no linearization is certain, so caches \
                 were only compared with each other",
            );
        }
        self.report.finish()
    }
}

/// Whether a watch begins where a list ended.
fn begins(watch: &Watch, listing: &Listing<'_>) -> bool {
    listing.is_complete
        && is_whole(watch, &listing.keys)
        && watch.start_revision == listing.revision + 1
}

/// Whether a watch resumes right after the cache's revision.
fn goes_on(watch: &Watch, cache: &Cache<'_>) -> bool {
    is_whole(watch, &cache.keys) && watch.start_revision == cache.known + 1
}

fn is_whole(watch: &Watch, keys: &Keys) -> bool {
    (&watch.key, &watch.range_end) == (&keys.0, &keys.1) && !watch.no_put && !watch.no_delete
}

/// What a cache should hold at its revision.
fn due(timeline: &Timeline, cache: &Cache<'_>) -> Option<BTreeMap<Blob, KeyValue>> {
    let (key, range_end) = cache.keys.clone();
    let all = Call::Range(Range { key, range_end, ..Range::default() });
    match timeline.model.read_at(&all, cache.known).body {
        Body::Range(reply) => Some(reply.kvs.into_iter().map(|kv| (kv.key.clone(), kv)).collect()),
        _ => None,
    }
}

/// The first difference between the actual and the expected content.
fn difference(
    held: &BTreeMap<Blob, KeyValue>,
    expected: &BTreeMap<Blob, KeyValue>,
) -> Option<String> {
    let keys = held.keys().chain(expected.keys());
    let differs = |key: &&Blob| held.get(*key) != expected.get(*key);
    let key = keys.filter(differs).min()?;
    let show = |kv: Option<&KeyValue>| kv.map_or_else(|| "nothing".to_owned(), describe::key_value);
    Some(format!("{} instead of {}", show(held.get(key)), show(expected.get(key))))
}
