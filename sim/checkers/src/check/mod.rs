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

use std::collections::BTreeMap;

use detsim_reports::record::{CheckReport, History, Internals};

use self::eras::Era;
use self::linearizability::Timeline;
use self::report::Report;

pub use fate::is_no_space_error;
pub use selection::{Checker, Selection, UnknownChecker};
pub use uninterrupted::{NAME as UNINTERRUPTED, Uninterrupted};

/// Runs the selected checkers, each once, in the order of `Checker::ALL`. The history is cut and
/// put together again meanwhile; it is unchanged afterwards.
pub fn all(
    history: &mut History,
    internals: Option<&Internals>,
    selection: &Selection,
) -> Vec<CheckReport> {
    let selected = || Checker::ALL.iter().copied().filter(|checker| selection.holds(*checker));
    if history.restored.is_empty() {
        let mut cluster = Cluster::check((history, internals), None, selection, None);
        let report = |checker| match checker {
            Checker::Restores => restores::check(history, internals, &[]),
            checker => cluster.take(checker),
        };
        return selected().map(report).collect();
    }
    let mut eras = eras::eras(history, internals);
    let check = |era: &mut Era| {
        let own = (&mut era.own, era.own_internals.as_ref());
        let whole = era.inherited.as_mut().map(|(history, internals)| (history, Some(&*internals)));
        Cluster::check(own, whole, selection, era.unknown.as_deref())
    };
    let mut clusters: Vec<Cluster> = eras.iter_mut().map(check).collect();
    let of_all = |checker: Checker| {
        if checker == Checker::Restores {
            return restores::check(history, internals, &eras);
        }
        let merged = eras::merge(clusters.iter_mut().map(|it| it.take(checker)).collect());
        if checker != Checker::Informers {
            return merged;
        }
        let timelines: Vec<_> = clusters.iter().map(|it| it.linear.timeline.as_ref()).collect();
        let owners = eras::Owners::of(history, internals);
        eras::joined(merged, informers::carried(history, &owners, &timelines))
    };
    selected().map(of_all).collect()
}

/// A history with its internals, if recorded.
type Seen<'a> = (&'a History, Option<&'a Internals>);
type SeenMut<'a> = (&'a mut History, Option<&'a Internals>);

/// The results for one of a run's clusters.
struct Cluster {
    linear: linearizability::Outcome,
    reports: BTreeMap<Checker, CheckReport>,
}

impl Cluster {
    /// Checks a cluster's own history. `whole` is the same, preceded by the writes that it
    /// inherited, if there are any; `unknown` says why its initial state is not known.
    fn check(
        (own, own_internals): SeenMut<'_>,
        mut whole: Option<SeenMut<'_>>,
        selection: &Selection,
        unknown: Option<&str>,
    ) -> Cluster {
        let of_own = (&*own, own_internals);
        let of_whole = whole.as_ref().map_or(of_own, |(whole, internals)| (&**whole, *internals));
        let linear = linearizability::check(of_whole.0, of_whole.1, selection.steps());
        let mut cluster = Cluster { linear, reports: BTreeMap::new() };
        let lacks_state = |checker: Checker| unknown.filter(|_| checker.needs_initial_state());
        let is_wanted =
            |checker: &Checker| selection.holds(*checker) && *checker != Checker::Restores;
        for checker in Checker::ALL.iter().copied().filter(is_wanted) {
            let report = match lacks_state(checker) {
                None => cluster.judge(checker, of_own, of_whole),
                Some(why) => {
                    let mut report = Report::new(checker);
                    report.not_checked(format!("its initial state: {why}"));
                    report.finish()
                }
            };
            cluster.reports.insert(checker, report);
        }
        let timeline = cluster.linear.timeline.as_ref();
        for nth in 0..own.quiet_periods.len() {
            let mut judge = |own: &History, whole: &History| {
                for (checker, report) in &mut cluster.reports {
                    if lacks_state(*checker).is_none()
                        && let Some(period) = owed(*checker, (own, own_internals), whole, timeline)
                    {
                        quiet_periods::join(report, period);
                    }
                }
            };
            quiet_periods::until_end(own, nth, |own| match &mut whole {
                None => judge(own, own),
                Some((whole, _)) => quiet_periods::until_end(whole, nth, |whole| judge(own, whole)),
            });
        }
        cluster
    }

    /// Takes a selected checker's report.
    fn take(&mut self, checker: Checker) -> CheckReport {
        self.reports.remove(&checker).expect("it was selected")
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

/// Checks what is owed once faults are healed; `None` if the checker knows nothing of that kind.
fn owed(
    checker: Checker,
    (own, own_internals): Seen<'_>,
    whole: &History,
    timeline: Option<&Timeline>,
) -> Option<CheckReport> {
    match checker {
        Checker::Recovery => Some(recovery::check(own, own_internals)),
        Checker::Watch => Some(watch::check_delivery(whole, timeline)),
        Checker::Leases => Some(leases::check(whole)),
        Checker::Informers => Some(informers::check(whole, timeline)),
        _ => None,
    }
}
