//! `--auto-compaction-mode` and `--auto-compaction-retention`: the leader compacts what is older
//! than the retention, and nothing newer (contract-cluster.md, section 8.5).

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_record::{Call, Command, Committed, PerMember, Retention, Severity, Time};

use super::Promises;
use crate::check::bounds::CLOCK_RESOLUTION;
use crate::check::exemptions::Exemption;
use crate::check::report::{Evidence, Report};

/// When each revision of a cluster was first applied, in ascending order.
struct Revisions(Vec<(Time, i64)>);

impl Revisions {
    /// The newest revision at this time, and at least the one that the cluster began with.
    fn at(&self, at: Time) -> i64 {
        self.0[self.0.partition_point(|it| it.0 <= at).saturating_sub(1)].1
    }
}

/// The revision of an entry that compacts on no client's behalf.
fn compacts(entry: &Committed) -> Option<i64> {
    match entry.command {
        Command::Client(Call::Compact { revision, .. }) if entry.op.is_none() => Some(revision),
        _ => None,
    }
}

impl Promises<'_> {
    pub(super) fn auto_compaction(&self, report: &mut Report) {
        let Some(retention) = self.internals.flags.first().map(|it| it.retention) else { return };
        if self.internals.flags.iter().any(|it| it.retention != retention) {
            return report.not_checked("automatic compaction: the members' retentions differ");
        }
        let mut clusters: BTreeMap<u64, Revisions> = BTreeMap::new();
        for applied in &self.internals.applied {
            let Revisions(all) = clusters.entry(applied.cluster).or_insert(Revisions(Vec::new()));
            if all.last().is_none_or(|last| last.1 < applied.revision) {
                all.push((applied.at, applied.revision));
            }
        }
        for entry in &self.internals.committed {
            if let (Some(revision), Some(revisions)) =
                (compacts(entry), clusters.get(&entry.cluster))
            {
                self.is_not_early(retention, (entry.at, revision), revisions, report);
            }
        }
        if let [revisions] = clusters.values().collect::<Vec<_>>()[..] {
            self.is_not_missed(retention, revisions, report);
        }
    }

    fn is_not_early(
        &self,
        retention: Retention,
        (at, revision): (Time, i64),
        revisions: &Revisions,
        report: &mut Report,
    ) {
        let (since, allowed) = match retention {
            Retention::All => (at, 0),
            Retention::Period(ms) => {
                let since = at.before(Duration::from_millis(ms)).after(CLOCK_RESOLUTION);
                (since, revisions.at(since))
            }
            Retention::Revisions(kept) => (at, revisions.at(at) - kept),
        };
        let mut exemptions = self.health.during(since, at).map(|window| window.exemption);
        let drift = exemptions.find(|it| *it == Exemption::ClockDrift);
        if report.is_owed("compacted-early", drift) && revision > allowed {
            let text = format!(
                "at {} ms the leader compacts revision {revision} automatically; with {}, it may \
                 compact only up to {allowed}",
                at.0 / 1_000_000,
                shown(retention)
            );
            report.safety("compacted-early", Evidence::internal(Vec::new(), at), text);
        }
    }

    /// At the end of each span with a working leader, that has compacted what was due.
    fn is_not_missed(&self, retention: Retention, revisions: &Revisions, report: &mut Report) {
        let bounds = &self.health.bounds;
        let Some((lag, kept)) = bounds.compaction_lag(retention) else { return };
        for member in self.history.members.indices() {
            for span in self.health.spans_from(member, Time::ZERO) {
                let end = span.until.min(self.history.ended);
                let due = revisions.at(end.before(lag)) - kept;
                if end < span.since.after(bounds.request_timeout() + lag)
                    || due <= revisions.at(Time::ZERO)
                {
                    continue;
                }
                let by_then = self.internals.committed.iter().take_while(|entry| entry.at <= end);
                let compacted = by_then.filter_map(compacts).max().unwrap_or(0);
                if report.is_owed("compaction-missed", span.term.err()) && compacted < due {
                    let text = format!(
                        "has had a working leader for {} ms, but history is compacted only up to \
                         revision {compacted}; with {}, it should be compacted up to {due}",
                        end.since(span.since).as_millis(),
                        shown(retention)
                    );
                    return self.find(
                        (Severity::Liveness, "compaction-missed"),
                        (member, end),
                        &text,
                        report,
                    );
                }
            }
        }
    }
}

fn shown(retention: Retention) -> String {
    match retention {
        Retention::All => "automatic compaction off".to_owned(),
        Retention::Period(ms) => format!("a retention of {ms} ms"),
        Retention::Revisions(count) => format!("a retention of {count} revisions"),
    }
}
