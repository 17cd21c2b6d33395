//! Checkers read a run's history, and its internals if recorded. They report violated guarantees,
//! what they checked, and what they did not.
//!
//! A black-box checker's verdict depends only on the history. It may use the raft log as a witness,
//! but only after verifying it in full. White-box checkers say so in their reports. No checker
//! depends on the server's code or the workload's intent: they import the record types and the
//! model.
//!
//! An obligation is one thing that must hold, such as one request's deadline. A checker takes
//! deadlines from `bounds`, and asks `health` whether an exemption waives the obligation. Its
//! report counts the obligations that it checked and those that it waived.

pub mod bounds;
mod health;
mod liveness;
#[cfg(test)]
mod mutants;
mod obligations;
pub mod pending;
mod report;
mod safety;
#[cfg(test)]
pub(crate) mod script;
mod selection;
pub(crate) mod support;
mod white_box;

use std::cell::OnceCell;
use std::collections::BTreeMap;

use detsim_record::{Call, CheckReport, History, Internals};

use self::liveness::{recovery, responsiveness};
use self::report::Report;
use self::safety::{
    anomalies, apps, authorization, headers, informers, leases, linearizability, monitoring,
    mutual_exclusion, reads, restores, set_full, watch,
};
use self::support::concurrency::Expanded;
use self::support::generations::Generation;
use self::support::progress::Progress;
use self::support::{generations, limits};
use self::white_box::{flags, log, membership, raft, replicas, resources};

pub use detsim_record::Exemption;
pub use health::Health;
pub use liveness::availability;
pub use liveness::exits;
pub use safety::linearizability::calls::Calls;
pub use safety::linearizability::longest_order;
pub use safety::uninterrupted::{NAME as UNINTERRUPTED, Uninterrupted};
pub use selection::{Checker, Selection, UnknownChecker};
pub use support::attribution::attribute_entries;
pub use support::completion::is_no_space_error;
pub use support::unrecorded::{CREATED_EARLIER, ENDLESS_TTL_S};
pub(crate) use white_box::membership::voters;

/// Runs the selected checkers, each once, in the order of `Checker::ALL`. A report has the first
/// few findings of each rule, and counts the others.
pub fn all(
    history: &History,
    internals: Option<&Internals>,
    selection: &Selection,
) -> Vec<CheckReport> {
    let mut reports = unabridged(history, internals, selection);
    reports.iter_mut().for_each(CheckReport::abridge);
    reports
}

/// Like [`all`], with every finding.
pub(crate) fn unabridged(
    history: &History,
    internals: Option<&Internals>,
    selection: &Selection,
) -> Vec<CheckReport> {
    let exemption = Exemption::ForcedNewCluster;
    if internals.is_some_and(|it| it.discarded.is_some())
        && !selection.withheld().contains(&exemption)
    {
        let mut reports = unabridged(history, None, selection);
        let mut raft = Report::new(Checker::Raft);
        exemption.rules().for_each(|rule| raft.exempt(rule, exemption));
        if let Some(report) = reports.iter_mut().find(|it| it.checker == Checker::Raft.name()) {
            report.append(raft.finish());
        }
        return reports;
    }
    let modelled = limits::under_common_limits(history);
    let expanded = Expanded::of(modelled.as_ref().unwrap_or(history), internals);
    let (seen, inside) = match (&expanded, &modelled) {
        (Some(expanded), _) => (&expanded.history, expanded.internals.as_ref()),
        (None, Some(modelled)) => (modelled, internals),
        (None, None) => return of_each_cluster(history, internals, selection),
    };
    // Whether a member answers, and how, is about the requests of clients alone.
    let is_of_clients = |it| {
        matches!(
            it,
            Checker::Headers | Checker::Monitoring | Checker::Recovery | Checker::Responsiveness
        )
    };
    let of_clients = of_each_cluster(history, internals, &selection.only(is_of_clients));
    let of_keys = selection.only(|checker| !is_of_clients(checker));
    let mut reports = of_each_cluster(seen, inside, &of_keys);
    if let Some(expanded) = &expanded {
        reports.iter_mut().for_each(|report| expanded.attribute(report));
    }
    reports.extend(of_clients);
    reports.sort_by_key(|report| Checker::ALL.iter().position(|it| it.name() == report.checker));
    reports
}

fn of_each_cluster(
    history: &History,
    internals: Option<&Internals>,
    selection: &Selection,
) -> Vec<CheckReport> {
    let generations = if history.restored.is_empty() {
        Vec::new()
    } else {
        generations::generations(history, internals)
    };
    let check = |generation: &Generation| {
        let (own, whole) = (
            (&generation.own, generation.own_internals.as_ref()),
            (generation.whole(), generation.whole_internals()),
        );
        Cluster::check(own, whole, selection, generation.unknown.as_deref())
    };
    let mut clusters: Vec<Cluster> = generations.iter().map(check).collect();
    if clusters.is_empty() {
        clusters.push(Cluster::check((history, internals), (history, internals), selection, None));
    }
    let of_all = |checker: Checker| {
        let mut report = match checker {
            Checker::Restores => restores::check(history, internals, &generations),
            Checker::App => apps::check(history, clusters[0].timeline()),
            Checker::Monitoring => monitoring::check(history, internals),
            Checker::Process => exits::check(history, selection.withheld()),
            _ => generations::merge(clusters.iter_mut().map(|it| it.take(checker)).collect()),
        };
        if checker == Checker::Informers && !generations.is_empty() {
            let timelines: Vec<_> = clusters.iter().map(Cluster::timeline).collect();
            let owners = generations::Owners::of(history, internals);
            report.append(informers::carried(history, &owners, &timelines));
        }
        report
    };
    let has_subject = |checker: &Checker| match checker {
        Checker::App => !history.apps.is_empty(),
        Checker::Monitoring if history.external.is_some() => false,
        Checker::Monitoring => {
            history.operations.iter().any(|it| matches!(it.call, Call::Http { .. }))
        }
        _ => true,
    };
    let selected = Checker::ALL.iter().copied().filter(|checker| selection.holds(*checker));
    selected.filter(has_subject).map(of_all).collect()
}

/// Why most checkers do not judge an external cluster.
const EXTERNAL: &str = "all rules, because the processes and faults of this cluster are unknown";

/// A history with its internals, if recorded.
type Seen<'a> = (&'a History, Option<&'a Internals>);

/// The results for one of a run's clusters.
struct Cluster {
    /// Computed when a checker first needs it: it costs more than all the others.
    linear: OnceCell<linearizability::Outcome>,
    reports: BTreeMap<Checker, CheckReport>,
}

impl Cluster {
    /// Checks a cluster's own history. `whole` is the same, preceded by the writes that it
    /// inherited; `unknown` says why its initial state is not known.
    fn check(
        own: Seen<'_>,
        whole: Seen<'_>,
        selection: &Selection,
        unknown: Option<&str>,
    ) -> Cluster {
        let health = Health::of(own.0, own.1, selection.withheld());
        let (linear, mut reports) = (OnceCell::new(), BTreeMap::new());
        let subject =
            Subject { own, whole, selection, health, linear: &linear, progress: OnceCell::new() };
        let unread = own.0.apps.iter().find_map(|app| {
            let (name, why) = (own.0.app_name(app), app.unread.as_ref()?);
            Some(format!("all rules, because a connection of {name} cannot be decoded: {why}"))
        });
        let unknown = unread.or(unknown.map(|why| {
            format!("all rules, because the cluster's initial state is unknown: {why}")
        }));
        for checker in Checker::ALL.iter().copied().filter(|checker| selection.holds(*checker)) {
            let external = own.0.external.as_ref();
            if let Some(gap) =
                external.and_then(|it| it.gap.as_ref()).filter(|_| checker.needs_only_keys())
            {
                let mut report = Report::new(checker);
                report.undecided(format!("all rules, because {gap}"));
                reports.insert(checker, report.finish());
                continue;
            }
            let unknown = unknown.as_deref().filter(|_| checker.needs_all_writes());
            let unknown =
                unknown.or(external.filter(|_| !checker.needs_only_keys()).map(|_| EXTERNAL));
            let report = match unknown {
                None => subject.judge(checker),
                Some(why) => {
                    let mut report = Report::new(checker);
                    report.not_checked(why);
                    Some(report.finish())
                }
            };
            reports.extend(report.map(|report| (checker, report)));
        }
        Cluster { linear, reports }
    }

    /// The order of effects, if a checker has needed it and there is one.
    fn timeline(&self) -> Option<&linearizability::Timeline> {
        self.linear.get()?.timeline.as_ref()
    }

    /// Takes a selected checker's report.
    fn take(&mut self, checker: Checker) -> CheckReport {
        self.reports.remove(&checker).expect("it was selected")
    }
}

/// What the checkers of one cluster share.
struct Subject<'a> {
    own: Seen<'a>,
    whole: Seen<'a>,
    selection: &'a Selection,
    health: Health<'a>,
    linear: &'a OnceCell<linearizability::Outcome>,
    progress: OnceCell<Option<Progress<'a>>>,
}

impl<'a> Subject<'a> {
    fn linear(&self) -> &'a linearizability::Outcome {
        let (history, internals) = self.whole;
        self.linear
            .get_or_init(|| linearizability::check(history, internals, self.selection.steps()))
    }

    /// The log, unless there is none or replies about keys contradict it.
    fn progress(&self) -> Option<&Progress<'a>> {
        let verified = || {
            let (internals, timeline) = (self.whole.1?, self.linear().timeline.as_ref()?);
            let is_verified = timeline.basis == linearizability::Basis::Witness;
            is_verified.then(|| {
                Progress::of(self.whole.0, internals, &timeline.effects, timeline.model.changes())
            })
        };
        self.progress.get_or_init(verified).as_ref()
    }

    /// A checker's report; `None` if it is about all clusters of a run.
    fn judge(&self, checker: Checker) -> Option<CheckReport> {
        let Subject { own: (own, own_internals), whole: (history, internals), ref health, .. } =
            *self;
        let inside = |it: Option<&'a Internals>| it.filter(|it| !it.is_inferred);
        let timeline = || self.linear().timeline.as_ref();
        Some(match checker {
            Checker::Linearizability => self.linear().linearizability.clone(),
            Checker::Log => {
                let mut report = self.linear().log.clone();
                self.progress().into_iter().for_each(|it| report.append(log::check(it)));
                report
            }
            Checker::Watch => watch::check(history, internals, timeline(), health),
            Checker::Reads => reads::check(history, timeline()),
            Checker::Leases => leases::check(history, self.progress(), health),
            Checker::Anomalies => anomalies::check(history),
            Checker::SetFull => set_full::check(history),
            Checker::Headers => headers::check(own),
            Checker::Authorization => authorization::check(history, internals, health),
            Checker::Locks => {
                mutual_exclusion::check(history, mutual_exclusion::ContestKind::Lock, health)
            }
            Checker::Elections => {
                mutual_exclusion::check(history, mutual_exclusion::ContestKind::Election, health)
            }
            Checker::Informers => informers::check(history, timeline(), health),
            Checker::Replicas => {
                replicas::check(history, inside(internals), self.progress(), health)
            }
            Checker::Recovery => recovery::check(own, own_internals, health),
            Checker::Responsiveness => responsiveness::check(own, own_internals, health),
            Checker::Raft => raft::check(own, own_internals),
            Checker::Membership => membership::check(own, own_internals),
            Checker::Resources => resources::check(own, inside(own_internals), health),
            Checker::Flags => flags::check(own, own_internals, self.progress(), health),
            Checker::Restores | Checker::Monitoring | Checker::Process | Checker::App => {
                return None;
            }
        })
    }
}
