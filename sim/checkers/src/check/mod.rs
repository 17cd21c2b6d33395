//! Checkers read a run's history, and its internals if recorded. They report violated guarantees,
//! what they checked, and what they did not.
//!
//! A black-box checker's verdict depends only on the history. It may use the raft log as a witness,
//! but only after verifying it in full. White-box checkers say so in their reports. No checker
//! depends on the server's code or the workload's intent: they import the record types and the
//! model.

mod agreement;
mod anomalies;
mod answers;
mod ascending;
pub mod availability;
mod contests;
mod contrast;
mod describe;
mod eras;
mod fate;
mod headers;
mod informers;
mod leases;
mod linearizability;
mod membership;
#[cfg(test)]
mod mutants;
mod quiet_periods;
mod raft;
mod reads;
mod recovery;
mod replay;
mod replicas;
mod report;
mod resources;
mod restores;
mod rights;
#[cfg(test)]
mod script;
mod selection;
mod set_full;
mod steps;
mod uninterrupted;
mod unrecorded;
mod watch;

use detsim_reports::record::{CheckReport, History, Internals};

use self::report::Report;

pub use fate::is_no_space_error;
pub use selection::{Checker, Selection, UnknownChecker};
pub use uninterrupted::{NAME as UNINTERRUPTED, Uninterrupted};

/// Runs the selected checkers, each once, in the order of `Checker::ALL`.
pub fn all(
    history: &History,
    internals: Option<&Internals>,
    selection: &Selection,
) -> Vec<CheckReport> {
    let selected = || Checker::ALL.iter().copied().filter(|checker| selection.holds(*checker));
    if history.restored.is_empty() {
        let cluster = Cluster::new((history, internals), (history, internals), selection);
        return selected()
            .map(|checker| match checker {
                Checker::Restores => restores::check(history, internals, &[]),
                checker => cluster.check(checker),
            })
            .collect();
    }
    let eras = eras::eras(history, internals);
    let clusters: Vec<Cluster<'_>> = eras
        .iter()
        .map(|era| {
            let (own, whole) = (era.own_internals.as_ref(), era.whole_internals.as_ref());
            Cluster::new((&era.own, own), (&era.whole, whole), selection)
        })
        .collect();
    let of_all = |checker: Checker| match checker {
        Checker::Restores => restores::check(history, internals, &eras),
        checker => {
            let each = eras.iter().zip(&clusters);
            let reports = each.map(|(era, cluster)| match &era.unknown {
                Some(why) if checker.needs_initial_state() => {
                    let mut report = Report::new(checker);
                    report.not_checked(format!("its initial state: {why}"));
                    report.finish()
                }
                _ => cluster.check(checker),
            });
            let merged = eras::merge(reports.collect());
            match checker {
                Checker::Informers => {
                    let owners = eras::Owners::of(history, internals);
                    let timelines: Vec<_> =
                        clusters.iter().map(|it| it.linear.timeline.as_ref()).collect();
                    let across = informers::carried(history, &owners, &timelines);
                    eras::joined(merged, across)
                }
                _ => merged,
            }
        }
    };
    selected().map(of_all).collect()
}

/// A history with its internals, if recorded.
type Seen<'a> = (&'a History, Option<&'a Internals>);

/// A cluster's own history, and the same history preceded by the writes it inherited.
struct Cluster<'a> {
    own: Seen<'a>,
    whole: Seen<'a>,
    linear: linearizability::Outcome,
    quiet_periods: Vec<QuietPeriodHistory>,
}

/// A quiet period before the last one: both histories, up to its end.
struct QuietPeriodHistory {
    own: History,
    /// `None` if equal to `own`.
    whole: Option<History>,
}

impl<'a> Cluster<'a> {
    fn new(own: Seen<'a>, whole: Seen<'a>, selection: &Selection) -> Cluster<'a> {
        let linear = linearizability::check(whole.0, whole.1, selection.steps());
        let is_whole = std::ptr::eq(own.0, whole.0);
        let spells = own.0.quiet_periods.iter().zip(&whole.0.quiet_periods).map(
            |(quiet_periods, of_whole)| {
                let whole =
                    (!is_whole).then(|| quiet_periods::history_until_end(whole.0, of_whole));
                QuietPeriodHistory {
                    own: quiet_periods::history_until_end(own.0, quiet_periods),
                    whole,
                }
            },
        );
        Cluster { own, whole, linear, quiet_periods: spells.collect() }
    }

    fn check(&self, checker: Checker) -> CheckReport {
        let report = self.judge(checker, self.own, self.whole);
        if !checker.checks_quiet_periods() {
            return report;
        }
        let judged = self.quiet_periods.iter().map(|period| {
            let own = (&period.own, self.own.1);
            self.judge(checker, own, (period.whole.as_ref().unwrap_or(&period.own), self.whole.1))
        });
        quiet_periods::joined(report, judged.collect())
    }

    fn judge(&self, checker: Checker, own: Seen<'_>, whole: Seen<'_>) -> CheckReport {
        let (own, own_internals) = own;
        let (history, internals) = whole;
        let timeline = self.linear.timeline.as_ref();
        match checker {
            Checker::Linearizability => self.linear.linearizability.clone(),
            Checker::Log => self.linear.log.clone(),
            Checker::Watch => watch::check(history, internals, timeline),
            Checker::Reads => reads::check(history, timeline),
            Checker::Leases => leases::check(history),
            Checker::Anomalies => anomalies::check(history),
            Checker::SetFull => set_full::check(history),
            Checker::Headers => headers::check(own),
            Checker::Rights => rights::check(history),
            Checker::Locks => contests::check(history, contests::Kind::Lock),
            Checker::Elections => contests::check(history, contests::Kind::Election),
            Checker::Informers => informers::check(history, timeline),
            Checker::Replicas => replicas::check(history, internals),
            Checker::Recovery => recovery::check(own, own_internals),
            Checker::Answers => answers::check(own, own_internals),
            Checker::Raft => raft::check(own, own_internals),
            Checker::Membership => membership::check(own, own_internals),
            Checker::Resources => resources::check(own, own_internals),
            Checker::Restores => unreachable!("it is about all clusters of a run"),
        }
    }
}
