//! Recognizes the known bugs of etcd that concern watches.

use std::collections::BTreeSet;

use detsim_record::{Call, Event, LastingFault, Operation, Time, Watch, WatchMessage, Watched};
use detsim_spec::requests::revision_before;

use super::evidence::{Case, IN_PROGRESS};

impl<'a> Case<'a> {
    /// The watch that the finding is about, if its member has the bug.
    pub fn watch(&self) -> Option<(&'a Operation, &'a Watch)> {
        let watches = self.cited().filter_map(|it| Some((it, it.watch()?)));
        watches.last().filter(|(it, _)| self.is_affected(it.member, self.finding.at))
    }

    /// The responses that the finding's watch had received by the time of the finding.
    fn received(&self) -> impl Iterator<Item = &'a Watched> {
        let op = self.watch().map(|(operation, _)| operation.id);
        let all = self.history.watched.iter().take_while(|it| it.at <= self.finding.at);
        all.filter(move |it| Some(it.op) == op)
    }

    /// Whether a response that arrived at the time of the finding satisfies `test`.
    fn has_response(&self, test: impl Fn(&Watched) -> bool) -> bool {
        self.received().filter(|it| it.at == self.finding.at).any(test)
    }

    /// Whether the finding's watch, or another watch on the same stream, satisfies `test`.
    fn stream_has(&self, test: fn(&Watch) -> bool) -> bool {
        let Some((operation, watch)) = self.watch() else { return false };
        // Stream 0 stands for a stream of the watch's own.
        let shares = |other: &Watch| watch.stream != 0 && other.stream == watch.stream;
        let mut beside = self.earlier().filter(|it| it.member == operation.member);
        test(watch)
            || beside
                .any(|it| matches!(&it.call, Call::Watch(other) if shares(other) && test(other)))
    }

    /// Whether a watch on the same stream requests progress. An application's watch counts, because
    /// its progress requests are not recorded.
    pub fn stream_requests_progress(&self) -> bool {
        let is_of_app = |(it, _): (&Operation, _)| self.history.is_of_app(it);
        self.stream_has(|watch| watch.request_progress_ms > 0)
            || self.watch().is_some_and(is_of_app)
    }

    /// Whether a fault was active on the watch's member, or on one of its links, between `since`
    /// and the finding.
    fn was_watch_disturbed(&self, since: Time) -> bool {
        let Some((operation, _)) = self.watch() else { return false };
        let link_end = Some(operation.member);
        self.facts().faults.lasting.iter().any(
            |LastingFault { fault, from, felt_until, .. }| {
                let is_hit = fault.members.contains(&operation.member)
                    || fault.links.iter().any(|&(one, other)| one == link_end || other == link_end);
                is_hit && *from <= self.finding.at && since <= *felt_until
            },
        )
    }

    /// Whether the watch's stream is read slowly, or a fault has disturbed it at or after `since`.
    fn may_have_lagged(&self, since: Time) -> bool {
        self.stream_has(|watch| watch.drain_bytes_per_s > 0) || self.was_watch_disturbed(since)
    }

    /// Whether the watch's member installed a snapshot while the watch was open. A member may log
    /// the snapshot only after its watchers have noticed. Snapshots are known only where the
    /// internals were inferred from real servers. Elsewhere, a fault must have let the member fall
    /// behind.
    pub fn watch_saw_a_snapshot(&self) -> bool {
        let Some((operation, _)) = self.watch() else { return false };
        if !self.internals.is_inferred {
            return self.was_watch_disturbed(operation.invoked);
        }
        let open = operation.invoked..=self.finding.at.after(IN_PROGRESS);
        self.installs(operation.member).any(|at| open.contains(&at))
    }

    /// The events that the watch had received, in the order in which they came.
    fn events(&self) -> impl Iterator<Item = &'a Event> {
        self.received().flat_map(|it| it.message.events.iter())
    }

    /// Whether a watch that was cancelled as compacted then got only further cancellations, and its
    /// member had at least as many watches as it syncs at once.
    pub fn compaction_was_reported_again(&self) -> bool {
        let Some((own, _)) = self.watch() else { return false };
        let beside =
            self.earlier().filter(|it| it.member == own.member && own.invoked <= it.completed);
        let watches = beside.filter(|it| matches!(it.call, Call::Watch(_))).count();
        let mut late = self.received().skip_while(|it| !it.message.canceled);
        watches >= self.history.settings.watchers_per_sync as usize
            && late.next().is_some_and(|first| first.message.compact_revision > 0)
            && late.all(|it| it.message.canceled && it.message.events.is_empty())
            && self.has_response(|it| it.message.compact_revision > 0)
    }

    /// Whether the watch has received two events for the same key and revision.
    pub fn watch_repeats_an_event(&self) -> bool {
        let mut seen = BTreeSet::new();
        self.events().any(|it| !seen.insert((it.kv.mod_revision, &it.kv.key)))
    }

    /// Whether a watch from a future revision got a response about a revision before its start. A
    /// progress notification is enough. An event counts only if the watch's member had installed a
    /// snapshot.
    pub fn future_watch_began_early(&self) -> bool {
        let Some((_, &Watch { start_revision: start, .. })) = self.watch() else { return false };
        let has_early_event = |response: &Watched| {
            response.message.events.iter().any(|it| it.kv.mod_revision < start)
        };
        self.received().next().is_some_and(|created| created.message.revision + 1 < start)
            && (self.has_response(|it| it.message.progress && it.message.revision + 1 < start)
                || (self.has_response(has_early_event) && self.watch_saw_a_snapshot()))
    }

    /// The first revision that the watch had to deliver.
    fn first_revision(&self) -> Option<i64> {
        let (_, watch) = self.watch()?;
        match watch.start_revision {
            0 => Some(self.received().next()?.message.revision + 1),
            start => Some(start),
        }
    }

    /// Whether the watch may have fallen behind, because of a slow reader or a fault, and a
    /// compaction then passed its start revision.
    pub fn starved_watch_was_compacted(&self) -> bool {
        let Some(((operation, _), start)) = self.watch().zip(self.first_revision()) else {
            return false;
        };
        self.may_have_lagged(operation.invoked)
            && self.compactions().any(|(at, revision)| at >= operation.invoked && revision > start)
    }

    /// Whether the watch's next revision was a deletion that had been compacted, and the watch
    /// never received that deletion.
    pub fn watch_missed_a_compacted_deletion(&self) -> bool {
        let Some(start) = self.first_revision() else { return false };
        self.compacted_deletions().any(|(_, revision)| {
            (revision == start || self.events().any(|it| it.kv.mod_revision + 1 == revision))
                && !self.events().any(|it| it.is_delete && it.kv.mod_revision == revision)
        })
    }

    /// Whether the watch got a well-formed cancellation for a real compaction, as soon as its
    /// member had installed a snapshot and could reach the client.
    pub fn snapshot_cancelled_the_watch(&self) -> bool {
        let Some((operation, _)) = self.watch() else { return false };
        let recently = self.finding.at.before(IN_PROGRESS);
        let around = recently..=self.finding.at.after(IN_PROGRESS);
        // The cancellation may arrive late only if the client reads slowly, or a fault delayed it.
        let is_prompt = !self.internals.is_inferred
            || self.installs(operation.member).any(|at| around.contains(&at))
            || self.may_have_lagged(recently);
        let cancellation = |compact_revision| WatchMessage {
            canceled: true,
            compact_revision,
            ..WatchMessage::default()
        };
        is_prompt
            && self.watch_saw_a_snapshot()
            && self.has_response(|response| {
                self.compactions().any(|(_, revision)| response.message == cancellation(revision))
            })
    }

    /// Whether the finding is about a response without previous values, and no earlier response had
    /// any. A member records the `prev_kv` option before it confirms a watch, so the bug affects
    /// only writes that began before the confirmation.
    pub fn first_events_lack_previous_values(&self) -> bool {
        let Some(created) = self.received().next() else { return false };
        let has_previous =
            |response: &&Watched| response.message.events.iter().any(|it| it.prev_kv.is_some());
        let first_previous = self.received().find(has_previous).map_or(Time::NEVER, |it| it.at);
        // A request that was sent after the confirmation ran at `confirmed` or later, so writes
        // above that revision must have previous values.
        let later = self
            .history
            .operations
            .iter()
            .filter(|it| created.at <= it.invoked && it.call.is_linearizable());
        let confirmed = later.filter_map(revision_before).min().unwrap_or(i64::MAX);
        self.has_response(|response| {
            response.at <= first_previous
                && !has_previous(&response)
                && response.message.events.last().is_some_and(|it| it.kv.mod_revision <= confirmed)
        })
    }
}
