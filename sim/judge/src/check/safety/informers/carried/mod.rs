//! Checks informers that keep their cache while the cluster is restored from a snapshot. The cache
//! may hold changes that the snapshot lacks. If the informer resumes at a revision that the new
//! cluster has not reached, it silently skips the revisions in between. Otherwise it keeps data
//! that the new cluster never had. If the restore bumped the revision and compacted everything
//! below it, the watch must be refused and the client must relist.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use detsim_record::{
    Body, Call, CheckReport, ClientId, Exemption, History, OpId, Operation, Outcome, Range, Rule,
    Time, Watch, WatchMessage, Watched,
};

use super::cache::{Cache, Listing};
use super::{begins, difference, due, goes_on, informers, is_certain};
use crate::check::Checker;
use crate::check::obligations;
use crate::check::report::{Evidence, Report};
use crate::check::safety::linearizability::Timeline;
use crate::check::support::describe;
use crate::check::support::generations::{Owners, begun_at};

/// Follows every informer through all clusters of a run. `timelines` has one entry per cluster.
pub(in crate::check) fn check(
    history: &History,
    owners: &Owners<'_>,
    timelines: &[Option<&Timeline>],
) -> CheckReport {
    let mut received: BTreeMap<OpId, Vec<&Watched>> = BTreeMap::new();
    for watched in &history.watched {
        received.entry(watched.op).or_default().push(watched);
    }
    let certain = |timeline: &&Timeline| is_certain(timeline, history);
    let mut judge = Judge {
        history,
        owners,
        timelines: timelines.iter().map(|timeline| timeline.filter(certain)).collect(),
        received,
        tally: Tally::default(),
        report: Report::new(Checker::Informers),
    };
    for (client, operations) in &informers(history) {
        judge.informer(*client, operations);
    }
    judge.finish()
}

#[derive(Default)]
struct Tally {
    carried: usize,
    refused: usize,
    listed: usize,
    compared: usize,
}

/// A cache, and the cluster it currently follows.
struct TrackedCache<'a> {
    cache: Cache<'a>,
    generation: usize,
    /// The cluster that it was listed from.
    listed_in: usize,
}

struct Judge<'a> {
    history: &'a History,
    owners: &'a Owners<'a>,
    /// Timelines by generation; `None` where the order is not certain.
    timelines: Vec<Option<&'a Timeline>>,
    received: BTreeMap<OpId, Vec<&'a Watched>>,
    tally: Tally,
    report: Report,
}

/// A list in progress, with its generation.
type Pages<'a> = Option<(usize, Listing<'a>)>;

impl<'a> Judge<'a> {
    fn informer(&mut self, client: ClientId, operations: &[&'a Operation]) {
        let mut pages: Pages<'a> = None;
        let mut known: Option<TrackedCache<'a>> = None;
        let mut refused: Option<(Time, &'a Operation)> = None;
        for operation in operations {
            let generation = self.owners.generation(operation);
            match &operation.call {
                Call::Range(range) => {
                    page(range, operation, generation, &mut pages);
                    let is_whole = pages.as_ref().is_some_and(|(_, list)| list.is_complete);
                    if is_whole && refused.take().is_some() {
                        self.tally.listed += 1;
                    }
                }
                Call::Watch(watch) => {
                    let begun = pages.take_if(|(_, listing)| begins(watch, listing));
                    known = match begun {
                        Some((generation, listing)) => Some(TrackedCache {
                            cache: Cache::of(listing),
                            generation,
                            listed_in: generation,
                        }),
                        None => known.filter(|known| goes_on(watch, &known.cache)),
                    };
                    let Some(before) = known.take() else { continue };
                    let is_refused = self.refusal(operation);
                    known = self.watch(watch, operation, generation, before, is_refused);
                    refused = is_refused.map(|at| (at, *operation)).or(refused);
                }
                _ => {}
            }
        }
        if let Some((at, operation)) = refused {
            self.owes_a_list(client, at, operation, operations);
        }
    }

    /// When the watch was cancelled because of a compaction, if it was.
    fn refusal(&self, operation: &Operation) -> Option<Time> {
        let gone =
            |watched: &&&Watched| watched.message.canceled && watched.message.compact_revision > 0;
        self.received.get(&operation.id)?.iter().find(gone).map(|watched| watched.at)
    }

    /// Resumes a cache with a watch. Returns the cache if it is still usable.
    fn watch(
        &mut self,
        watch: &Watch,
        operation: &'a Operation,
        generation: usize,
        mut known: TrackedCache<'a>,
        refused: Option<Time>,
    ) -> Option<TrackedCache<'a>> {
        let messages = self.received.remove(&operation.id).unwrap_or_default();
        let created = messages.iter().find(|watched| watched.message.created);
        let is_new = known.generation < generation;
        if let (true, Some(created)) = (is_new, created) {
            self.tally.carried += 1;
            if refused.is_some() {
                self.tally.refused += 1;
                return None;
            }
            if self.is_ahead(watch, operation, generation, &created.message)
                || self.is_overlooked(watch, operation, generation, &messages)
            {
                return None;
            }
            if self.is_compacted(watch, generation) {
                // The watch ended before the compaction error arrived, so the cache has not
                // resumed.
                return Some(known);
            }
        }
        if created.is_some() {
            known.generation = generation;
        }
        known.cache.operation = operation;
        let is_carried = known.listed_in < known.generation;
        for watched in &messages {
            // The per-cluster check reports messages that are wrong in themselves.
            if known.cache.receive(&watched.message).is_err() {
                if is_carried {
                    self.differs(operation, &known, "its events contradict the cache".to_owned());
                }
                return None;
            }
        }
        (!is_carried || self.fits(operation, &known)).then_some(known)
    }

    /// Reports a watch that resumes at a revision its cluster has not reached.
    fn is_ahead(
        &mut self,
        watch: &Watch,
        operation: &Operation,
        generation: usize,
        created: &WatchMessage,
    ) -> bool {
        let known = watch.start_revision - 1;
        let Some(begun) = begun_at(self.history, generation).filter(|begun| known > *begun) else {
            return false;
        };
        if created.revision >= known {
            return false;
        }
        let text = format!(
            "{} resumes with a cache at revision {known}. The restored cluster accepts the watch, \
             though it began at revision {begun} and is only at {}, so the cache will miss the \
             changes in between",
            describe::operation(operation),
            created.revision
        );
        self.report.find(Rule::AheadOfCluster, Evidence::of(&[operation]), text);
        true
    }

    /// Whether the restore compacted the watch's start revision.
    fn is_compacted(&self, watch: &Watch, generation: usize) -> bool {
        let begun = begun_at(self.history, generation)
            .filter(|_| self.history.restored[generation - 1].bumped > 0);
        begun.is_some_and(|begun| watch.start_revision <= begun)
    }

    /// Reports a watch that is served although the restore compacted its start revision.
    fn is_overlooked(
        &mut self,
        watch: &Watch,
        operation: &Operation,
        generation: usize,
        messages: &[&Watched],
    ) -> bool {
        let is_served =
            messages.iter().any(|it| it.message.progress || !it.message.events.is_empty());
        let begun = begun_at(self.history, generation)
            .filter(|_| is_served && self.is_compacted(watch, generation));
        let Some(begun) = begun else { return false };
        let text = format!(
            "{} is served from revision {}, although the restore marked all revisions below \
             {begun} as compacted",
            describe::operation(operation),
            watch.start_revision
        );
        self.report.find(Rule::InformerNotRefused, Evidence::of(&[operation]), text);
        true
    }

    /// Whether a carried cache holds what its new cluster holds.
    fn fits(&mut self, operation: &Operation, known: &TrackedCache<'a>) -> bool {
        let Some(timeline) = self.timelines.get(known.generation).copied().flatten() else {
            return true;
        };
        if known.cache.known > timeline.model.revision() {
            return true;
        }
        let Some(store) = due(timeline, &known.cache) else { return true };
        self.tally.compared += 1;
        match difference(&known.cache.content, &store) {
            Some(difference) => {
                self.differs(operation, known, difference);
                false
            }
            None => true,
        }
    }

    fn differs(&mut self, operation: &Operation, known: &TrackedCache<'_>, difference: String) {
        let text = format!(
            "{} resumes with a cache from before the restore, which differs from the restored \
             cluster at revision {}: {difference}",
            describe::operation(operation),
            known.cache.known
        );
        self.report.find(Rule::StaleCache, Evidence::of(&[operation]), text);
    }

    /// Checks that a refused informer relists once the cluster has healed.
    fn owes_a_list(
        &mut self,
        client: ClientId,
        at: Time,
        operation: &Operation,
        operations: &[&Operation],
    ) {
        let within = self.history.recovery_within(Time::NEVER);
        let due = self.history.healed.map(|healed| at.max(healed).after(within));
        let is_due = due.is_some_and(|due| operations.iter().any(|it| it.invoked >= due));
        if !self.report.is_owed(
            Rule::NotListedAgain,
            (!is_due).then_some(Exemption::Unhealed.since(self.history.facts().last_event)),
        ) {
            return;
        }
        let text = format!(
            "{} was refused because its start revision is compacted, and client {} has not listed \
             again within {} ms",
            describe::operation(operation),
            client.0,
            within.as_millis()
        );
        self.report.find(Rule::NotListedAgain, Evidence::of(&[operation]), text);
    }

    fn finish(mut self) -> CheckReport {
        let tally = self.tally;
        self.report.checked(
            obligations::CARRIED_CACHES,
            tally.carried,
            "client caches kept across a snapshot restore",
        );
        self.report.note(
            tally.refused,
            "client caches whose watch the restored cluster refused as compacted",
        );
        self.report.checked(&[Rule::NotListedAgain], tally.listed, "lists after a refusal");
        self.report.checked(
            &[Rule::StaleCache],
            tally.compared,
            "comparisons of a cache from before a restore with the restored data",
        );
        self.report.finish()
    }
}

/// Adds a page to the list it continues, or starts a new list. A list never spans clusters.
fn page<'a>(range: &Range, operation: &'a Operation, generation: usize, pages: &mut Pages<'a>) {
    let Some(Outcome::Ok(reply)) = &operation.outcome else { return };
    let Body::Range(body) = &reply.body else { return };
    let is_next =
        pages.as_ref().is_some_and(|(of, list)| *of == generation && list.is_continued_by(range));
    if !is_next {
        *pages =
            Listing::begin(range, reply.header.revision, operation).map(|list| (generation, list));
    }
    let added = pages.as_mut().map(|(_, list)| list.add(&body.kvs, body.more, operation));
    if let Some(Err(_)) = added {
        *pages = None;
    }
}
