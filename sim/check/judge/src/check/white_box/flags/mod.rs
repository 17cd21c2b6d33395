//! Checks that members obey their flags for automatic compaction, snapshots, log retention,
//! pre-vote, request size, strict reconfiguration, progress notifications and token lifetime.
//! `detsim list flags` shows which rules check the other flags.
//!
//! White box, since only internals show each process's flags, and whether it has a working leader.

mod compaction;
mod tokens;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use detsim_record::{
    Body, Call, CheckReport, History, Internals, MemberIndex, Operation, ProcessFlags, RaftRole,
    Reason, ResourceSample, Rule, Time, Watch, Watched,
};
use detsim_spec::deadlines::REDIAL;
use detsim_spec::requests::payloads;
use detsim_spec::watches::responses;

use super::resources::by_process;
use crate::check::Checker;
use crate::check::health::Health;
use crate::check::liveness::{competing_change, slow_reader};
use crate::check::report::Report;
use crate::check::support::progress::Progress;

/// Checks the behaviour of all processes against their flags.
pub(in crate::check) fn check(
    history: &History,
    internals: Option<&Internals>,
    log: Option<&Progress<'_>>,
    health: &Health<'_>,
) -> CheckReport {
    let mut report = Report::new(Checker::Flags);
    let Some(internals) = internals else {
        report.not_checked(Reason::NotRecorded, "flags: this world records no internal state");
        return report.finish();
    };
    let loads = internals.loads().map(|(member, at)| (member, at..=at));
    // A real server logs a snapshot only when it has finished installing it, so the installation
    // began earlier.
    let installs = internals
        .installs
        .iter()
        .map(|&(member, at)| (member, at.before(health.bounds.round())..=at));
    let checker =
        FlagChecker { history, internals, health, loads: loads.chain(installs).collect() };
    if internals.is_inferred {
        report.not_checked(
            Reason::NotRecorded,
            "snapshots and the log's length: this world records no internal state",
        );
    }
    for samples in &by_process(internals.measured.iter()) {
        checker.check_snapshot_count(samples, &mut report);
        checker.check_catchup_entries(samples, &mut report);
    }
    checker.check_auto_compaction(log, &mut report);
    checker.check_pre_vote(&mut report);
    for operation in history.own_operations() {
        checker.check_max_request_bytes(operation, &mut report);
        checker.check_strict_reconfig(operation, &mut report);
    }
    checker.check_progress_interval(&mut report);
    checker.check_token_ttl(&mut report);
    report
        .list_checked(internals.flags.len(), "processes checked against their command-line flags");
    report.finish()
}

struct FlagChecker<'a> {
    history: &'a History,
    internals: &'a Internals,
    health: &'a Health<'a>,
    /// When members loaded their state, at a start or from a leader's snapshot.
    loads: Vec<(MemberIndex, RangeInclusive<Time>)>,
}

impl FlagChecker<'_> {
    /// The flags of the member's process at this time.
    fn flags(&self, member: MemberIndex, at: Time) -> Option<&ProcessFlags> {
        let all = &self.internals.flags;
        all[..all.partition_point(|it| it.at <= at)].iter().rfind(|it| it.member == member)
    }

    /// Whether the member may have started or installed a snapshot in `from..=to`.
    fn has_loaded(&self, member: MemberIndex, from: Time, to: Time) -> bool {
        self.loads
            .iter()
            .any(|(who, during)| *who == member && *during.start() <= to && from <= *during.end())
    }

    /// Checks `--snapshot-count`: a member must take a snapshot soon after it has applied that many
    /// entries since its last snapshot. `samples` are those of one process. Reports only the first
    /// miss.
    fn check_snapshot_count(&self, samples: &[&ResourceSample], report: &mut Report) {
        for now in samples {
            // `then` is the last sample that is old enough for its snapshot to have been taken.
            let due =
                samples.partition_point(|it| it.at.after(self.health.bounds.round()) <= now.at);
            let (Some(then), Some(flags)) = (samples[..due].last(), self.flags(now.member, now.at))
            else {
                continue;
            };
            let count = flags.snapshot_count;
            let applied = then.log.applied;
            // No snapshot is owed before the first `count` entries have been applied.
            if applied > count
                && report.count_obligation(
                    Rule::SnapshotMissed,
                    self.health.impairment(now.member, then.at, now.at),
                )
                && now.log.snapshot.saturating_add(count) < applied
            {
                let text = format!(
                    "has its newest snapshot at index {}, although it had already applied index \
                     {applied} {} ms earlier; --snapshot-count is {count}",
                    now.log.snapshot,
                    now.at.since(then.at).as_millis()
                );
                return report.blame_member(
                    self.history,
                    Rule::SnapshotMissed,
                    now.member,
                    now.at,
                    &text,
                );
            }
        }
    }

    /// Checks `--snapshot-catchup-entries`: a member must keep that many entries when it compacts
    /// its log. `samples` are those of one process. Reports only the first violation.
    fn check_catchup_entries(&self, samples: &[&ResourceSample], report: &mut Report) {
        /// detcd keeps fewer entries once they have this size, for each 5,000 that the flag allows.
        const ENOUGH_BYTES: u64 = 64 << 20;
        for [then, now] in samples.array_windows() {
            // Only a compaction counts. Loading a snapshot raises the base too, and a member
            // discards its first entry even if the log is shorter than the catch-up entries.
            if now.log.base <= then.log.base.max(1) || self.has_loaded(now.member, then.at, now.at)
            {
                continue;
            }
            report.count(&[Rule::CatchupCut], 1);
            let kept = now.log.applied.saturating_sub(now.log.base);
            let promised = now.log.catchup_entries;
            let enough = ENOUGH_BYTES.saturating_mul(promised.div_ceil(5_000));
            if kept < promised && now.log.bytes < enough {
                let text = format!(
                    "has kept only {kept} applied entries in its log; --snapshot-catchup-entries \
                     is {promised}"
                );
                return report.blame_member(
                    self.history,
                    Rule::CatchupCut,
                    now.member,
                    now.at,
                    &text,
                );
            }
        }
    }

    /// Checks `--pre-vote`: a candidate that has not won must hold another pre-vote before it
    /// raises its term (Ongaro's thesis, section 9.6).
    fn check_pre_vote(&self, report: &mut Report) {
        let mut last = BTreeMap::new();
        for state in &self.internals.raft {
            let Some(before) = last.insert((state.member, state.incarnation), state) else {
                continue;
            };
            if before.role == RaftRole::Candidate
                && self.flags(state.member, state.at).is_some_and(|it| it.pre_vote)
            {
                report.count(&[Rule::NoPreVote], 1);
                if state.role == RaftRole::Candidate && state.term > before.term {
                    let text = format!(
                        "campaigns in term {} without a pre-vote, although --pre-vote is on",
                        state.term
                    );
                    report.blame_member(
                        self.history,
                        Rule::NoPreVote,
                        state.member,
                        state.at,
                        &text,
                    );
                }
            }
        }
    }

    /// Checks `--max-request-bytes`: no larger put or writing transaction may be acknowledged.
    fn check_max_request_bytes(&self, operation: &Operation, report: &mut Report) {
        let is_write =
            matches!(operation.call, Call::Put(_) | Call::Txn(_)) && !operation.call.is_read();
        if !is_write || !operation.has_succeeded() {
            return;
        }
        let Some(flags) = self.flags(operation.member, operation.completed) else { return };
        report.count(&[Rule::TooLarge], 1);
        let bytes = payloads(&operation.call).into_iter().sum::<usize>() as u64;
        if bytes > flags.max_request_bytes {
            let fact = format!(
                "was accepted with {bytes} bytes of keys and values; --max-request-bytes is {}",
                flags.max_request_bytes
            );
            report.blame(Rule::TooLarge, operation, fact);
        }
    }

    /// Checks `--strict-reconfig-check`: a member must refuse a change after which the running
    /// voters are no quorum. The exception is a cluster of one member that adds its second.
    fn check_strict_reconfig(&self, operation: &Operation, report: &mut Report) {
        let (
            Call::MemberAdd { is_learner: false, .. } | Call::MemberRemove { .. },
            Some(Body::Members { added, members }),
        ) = (&operation.call, operation.body())
        else {
            return;
        };
        let &Operation { member, invoked, completed, .. } = operation;
        let voters: Vec<u64> = members.iter().filter(|it| !it.is_learner).map(|it| it.id).collect();
        let is_strict = self.flags(member, completed).is_some_and(|it| it.strict_reconfig_check);
        if !is_strict || (added.is_some() && voters.len() == 2) {
            return;
        }
        // A member needs this long to notice that a peer is gone.
        let since = invoked.before(REDIAL);
        let exemption = self
            .health
            .impairment(member, since, invoked)
            .or_else(|| competing_change(self.health, operation));
        let is_running = |id: &&u64| Some(**id) != *added && !self.is_down(**id, since, completed);
        let running = voters.iter().filter(is_running).count();
        if report.count_obligation(Rule::UnsafeChange, exemption) && running <= voters.len() / 2 {
            let fact = format!(
                "leaves {} voters, of which only {running} are running; \
                 --strict-reconfig-check is on",
                voters.len()
            );
            report.blame(Rule::UnsafeChange, operation, fact);
        }
    }

    /// Whether the host of the member with this ID ran no process in all of `from..=to`. An ID that
    /// no process has reported has no known host, and is given the benefit of the doubt.
    fn is_down(&self, id: u64, from: Time, to: Time) -> bool {
        let Some(state) = self.internals.raft.iter().find(|it| it.identity == id) else {
            return false;
        };
        self.history.facts().processes.is_down(state.member, from, to)
    }

    /// When the first response after `since` shows that the member has reached the revision;
    /// `Time::NEVER` if none does.
    fn first_seen_at_revision(&self, member: MemberIndex, revision: i64, since: Time) -> Time {
        self.history
            .sent_to(member)
            .filter(|it| since <= it.completed && it.revision() >= Some(revision))
            .fold(Time::NEVER, |first, operation| first.min(operation.completed))
    }

    /// Checks `--watch-progress-notify-interval`: a watch that asked for notifications must get one
    /// by the second tick after its last event. etcd adds up to 10% of jitter to the interval.
    fn check_progress_interval(&self, report: &mut Report) {
        for (op, received) in responses(self.history) {
            let operation = self.history.operation(op);
            // An application reads at its own pace.
            if let Call::Watch(watch) = &operation.call
                && watch.progress_notify
                && !self.history.is_of_app(operation)
            {
                self.check_notified(operation, watch, &received, report);
            }
        }
    }

    /// Checks the silence after each response that a watch has `received`. There must be at least
    /// one response.
    fn check_notified(
        &self,
        operation: &Operation,
        watch: &Watch,
        received: &[&Watched],
        report: &mut Report,
    ) {
        let Some(flags) = self.flags(operation.member, received[0].at) else { return };
        // Two intervals with their jitter are 2.2 intervals.
        let bound = Duration::from_millis(flags.progress_interval_ms) * 22 / 10
            + self.health.bounds.round();
        let ends = received[1..]
            .iter()
            .map(|it| it.at)
            .chain([operation.completed.min(self.history.ended)]);
        for (last, end) in received.iter().zip(ends) {
            let mut due = last.at.after(bound);
            // A member sends no notification before it has reached the start revision.
            if due < end && last.message.revision < watch.start_revision {
                let reached =
                    self.first_seen_at_revision(operation.member, watch.start_revision, last.at);
                due = reached.after(bound);
            }
            if end <= due || last.message.canceled {
                // Nothing is overdue. Only a notification that did arrive counts as a check.
                report.count(&[Rule::ProgressMissed], usize::from(last.message.progress));
                continue;
            }
            let exemption = (self.health.impairment(operation.member, last.at, due))
                .or_else(|| self.health.dead_connection(operation, due))
                .or_else(|| slow_reader(self.health, operation));
            if report.count_obligation(Rule::ProgressMissed, exemption) {
                let text = format!(
                    "{operation} has received nothing for {} ms; \
                         --watch-progress-notify-interval is {} ms",
                    end.since(last.at).as_millis(),
                    flags.progress_interval_ms
                );
                report.find_timed(Rule::ProgressMissed, operation, due, text);
            }
        }
    }
}
