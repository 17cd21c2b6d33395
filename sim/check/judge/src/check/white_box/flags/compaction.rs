//! `--auto-compaction-mode` and `--auto-compaction-retention`: the leader compacts what is older
//! than the retention, and nothing newer (contract-cluster.md, section 8.5).

use std::time::Duration;

use detsim_record::{
    Call, Command, Committed, Exemption, PerMember, Reason, Retention, Rule, Time,
};
use detsim_spec::deadlines::CLOCK_RESOLUTION;

use super::FlagChecker;
use crate::check::report::Report;
use crate::check::support::progress::Progress;

/// The revision after the entry at `index`, or the revision that the cluster began with if that is
/// higher.
fn revision_at(log: &Progress<'_>, index: u64) -> i64 {
    log.effect(index.max(log.own().first().map_or(0, |it| it.index))).revision
}

/// The revision that an entry compacts, if the entry is a compaction.
fn compacted_revision(entry: &Committed) -> Option<i64> {
    match entry.command {
        Command::Client(Call::Compact { revision, .. }) => Some(revision),
        _ => None,
    }
}

/// The highest revision of an automatic compaction, or of a client's successful one, up to a time.
/// It is 0 if there is none.
fn compacted_by(log: &Progress<'_>, time: Time) -> i64 {
    log.own()
        .iter()
        .take_while(|entry| entry.at <= time)
        .filter(|entry| entry.op.is_none() || log.effect(entry.index).has_succeeded)
        .filter_map(compacted_revision)
        .max()
        .unwrap_or(0)
}

impl FlagChecker<'_> {
    /// Checks that automatic compactions come neither too early nor too late.
    pub(super) fn check_auto_compaction(&self, log: Option<&Progress<'_>>, report: &mut Report) {
        let Some(retention) = self.internals.flags.first().map(|it| it.retention) else { return };
        if self.internals.flags.iter().any(|it| it.retention != retention) {
            return report.not_checked(
                Reason::NotSpecified,
                "automatic compaction: the members have different values of \
                 --auto-compaction-retention",
            );
        }
        let Some(log) = log else {
            if retention != Retention::All {
                report.not_checked(
                    Reason::Undecidable,
                    "automatic compaction: there is no verified raft log",
                );
            }
            return;
        };
        for entry in log.own().iter().filter(|entry| entry.op.is_none()) {
            if let Some(revision) = compacted_revision(entry) {
                self.check_not_early(retention, entry, revision, log, report);
            }
        }
        self.check_not_missed(retention, log, report);
    }

    /// Checks that an automatic compaction up to `revision` keeps everything within the retention.
    fn check_not_early(
        &self,
        retention: Retention,
        &Committed { at, index, .. }: &Committed,
        revision: i64,
        log: &Progress<'_>,
        report: &mut Report,
    ) {
        // The leader measures the retention from `since`, and may compact up to `allowed`.
        let (since, allowed) = match retention {
            Retention::All => (at, 0),
            Retention::Period(ms) => {
                let since = at.before(Duration::from_millis(ms)).after(CLOCK_RESOLUTION);
                (since, revision_at(log, log.written(since)))
            }
            Retention::Revisions(kept) => (at, revision_at(log, index) - kept),
        };
        let mut exemptions = self.health.during(since, at).map(|window| window.waiver());
        let drift = exemptions.find(|it| it.exemption == Exemption::ClockDrift);
        if report.count_obligation(Rule::CompactedEarly, drift) && revision > allowed {
            let text = format!(
                "at {} ms the leader compacts revision {revision} automatically; with {}, it may \
                 compact only up to {allowed}",
                at.since(Time::ZERO).as_millis(),
                describe_retention(retention)
            );
            report.find_at(Rule::CompactedEarly, at, text);
        }
    }

    /// Checks that the leader has compacted everything that was due, at the end of each span in
    /// which a member had a working leader. Reports only the first miss.
    fn check_not_missed(&self, retention: Retention, log: &Progress<'_>, report: &mut Report) {
        let bounds = &self.health.bounds;
        let Some((lag, kept)) = bounds.compaction_lag(retention) else { return };
        for member in self.history.members.indices() {
            for span in self.health.spans_from(member, Time::ZERO) {
                let end = span.until.min(self.history.ended);
                let due = revision_at(log, log.committed(end.before(lag))) - kept;
                // Nothing is owed if the span is too short, or if nothing new is old enough.
                if end < span.since.after(bounds.request_timeout() + lag)
                    || due <= revision_at(log, 0)
                {
                    continue;
                }
                let compacted = compacted_by(log, end);
                if report.count_obligation(Rule::CompactionMissed, span.term.err())
                    && compacted < due
                {
                    let text = format!(
                        "has had a working leader for {} ms, but history is compacted only up to \
                         revision {compacted}; with {}, it should be compacted up to {due}",
                        end.since(span.since).as_millis(),
                        describe_retention(retention)
                    );
                    return report.blame_member(
                        self.history,
                        Rule::CompactionMissed,
                        member,
                        end,
                        &text,
                    );
                }
            }
        }
    }
}

fn describe_retention(retention: Retention) -> String {
    match retention {
        Retention::All => "automatic compaction off".to_owned(),
        Retention::Period(ms) => format!("a retention of {ms} ms"),
        Retention::Revisions(count) => format!("a retention of {count} revisions"),
    }
}
