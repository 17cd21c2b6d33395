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

mod health;
mod liveness;
#[cfg(test)]
mod mutants;
mod obligations;
mod report;
mod safety;
#[cfg(test)]
pub(crate) mod script;
mod selection;
pub(crate) mod support;
mod white_box;

use std::cell::OnceCell;
use std::collections::BTreeMap;

use detsim_record::{Call, CheckReport, External, History, Internals, Time, Unknown};
pub use detsim_record::{Checker, Exemption, UnknownChecker};
pub(crate) use safety::apps::situations::situations;
pub use safety::linearizability::calls::Calls;
pub use safety::linearizability::longest_order;
pub(crate) use safety::monitoring::renewals::UNAVAILABLE as UNAVAILABLE_RENEWALS;
pub use safety::uninterrupted::{NAME as UNINTERRUPTED, Uninterrupted};
pub use selection::Selection;
pub use support::attribution::attribute_entries;
pub(crate) use white_box::membership::voters;

use self::liveness::{recovery, responsiveness};
use self::report::Report;
use self::safety::{
    answers, apps, authorization, headers, leases, linearizability, monitoring, reads, restores,
    watch,
};
use self::support::concurrency::Expanded;
use self::support::floors::Floors;
use self::support::generations::Generation;
use self::support::parts::undecoded::Undecoded;
use self::support::parts::{self, forced};
use self::support::progress::Progress;
use self::support::{generations, limits};
use self::white_box::{flags, log, membership, raft, replicas, resources};
use crate::check::health::Health;
use crate::check::log::check;
use crate::check::selection::{needs_all_writes, needs_only_keys};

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
    let forced = internals.and_then(|it| of_forced_cluster(history, it, selection));
    forced.unwrap_or_else(|| of_decoded_calls(history, internals, selection))
}

/// Checks a run in which `--force-new-cluster` may have discarded committed entries or a term: with
/// its log until then, and as a whole without. `None` for any other run.
fn of_forced_cluster(
    history: &History,
    internals: &Internals,
    selection: &Selection,
) -> Option<Vec<CheckReport>> {
    let exemption = Exemption::ForcedNewCluster;
    let at_risk = forced::period_at_risk(history, internals);
    let since = at_risk.as_ref().map(|it| *it.start()).or(internals.discarded);
    let since = since.into_iter().chain(forced::reused_term(history, internals)).min()?;
    if selection.withheld().contains(&exemption) {
        return None;
    }
    let kept = at_risk.map(|period| forced::without_responses(history, &period));
    // That a request was answered in time stays true, whatever became of its effect.
    let is_of_time =
        |it| matches!(it, Checker::Recovery | Checker::Responsiveness | Checker::Monitoring);
    let (kept, roles) = (kept.as_ref().unwrap_or(history), forced::without_log(internals));
    let mut reports = [
        of_decoded_calls(history, None, &selection.only(is_of_time)),
        of_decoded_calls(kept, Some(&roles), &selection.only(|it| it == Checker::Answers)),
        of_decoded_calls(
            kept,
            None,
            &selection.only(|it| !is_of_time(it) && it != Checker::Answers),
        ),
    ]
    .concat();
    sort(&mut reports);

    let reads_log = |it| matches!(it, Checker::Log | Checker::Raft | Checker::Membership);
    for report in reports.iter_mut().filter(|it| it.checker.parse().is_ok_and(reads_log)) {
        report.not_checked = vec!["the raft log from where --force-new-cluster cut it".to_owned()];
    }
    let mut raft = Report::new(Checker::Raft);
    exemption.rules().for_each(|rule| raft.exempt(rule, exemption.since(since)));
    let (early, log) = parts::before(history, Some(internals), since);
    let with_log = of_decoded_calls(&early, log.as_ref(), &selection.only(reads_log));
    for part in with_log.into_iter().chain([raft.finish()]) {
        if let Some(report) = reports.iter_mut().find(|it| it.checker == part.checker) {
            report.append(part);
        }
    }
    Some(reports)
}

/// Checks a history as far as it has all calls with an effect.
fn of_decoded_calls(
    history: &History,
    internals: Option<&Internals>,
    selection: &Selection,
) -> Vec<CheckReport> {
    let Some(undecoded) = Undecoded::of(history, internals) else {
        return of_known_calls(history, internals, selection);
    };
    let is_affected = |it: Checker| undecoded.effective != Time::NEVER && needs_all_writes(it);
    let mut reports = of_known_calls(history, internals, &selection.only(|it| !is_affected(it)));
    if undecoded.effective != Time::NEVER {
        let (history, internals) = parts::before(history, internals, undecoded.effective);
        reports.extend(of_known_calls(&history, internals.as_ref(), &selection.only(is_affected)));
        sort(&mut reports);
    }
    let named = reports.iter_mut().filter_map(|it| Some((it.checker.parse::<Checker>().ok()?, it)));
    for (checker, report) in named.filter(|it| needs_all_writes(it.0)).take(1) {
        report.append(unknown(checker, Unknown::UndecodedCalls, &undecoded.what));
    }
    reports
}

fn sort(reports: &mut [CheckReport]) {
    reports.sort_by_key(|it| Checker::ALL.iter().position(|checker| checker.name() == it.checker));
}

fn unknown(checker: Checker, cause: Unknown, what: &str) -> CheckReport {
    let mut report = Report::new(checker);
    report.unknown(cause, what);
    report.finish()
}

/// Checks a history that has all calls with an effect.
fn of_known_calls(
    history: &History,
    internals: Option<&Internals>,
    selection: &Selection,
) -> Vec<CheckReport> {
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
    sort(&mut reports);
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
    let of_all = |checker: Checker| match checker {
        Checker::Restores => {
            restores::check(history, internals, (&generations, &timelines(&clusters)))
        }
        Checker::App => apps::check(history, internals, &timelines(&clusters)),
        Checker::Monitoring => monitoring::check(history, internals),
        Checker::Process => liveness::exits::check(history, selection.withheld()),
        _ => generations::merge(clusters.iter_mut().map(|it| it.take(checker)).collect()),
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

fn timelines(clusters: &[Cluster]) -> Vec<Option<&linearizability::Timeline>> {
    clusters.iter().map(Cluster::timeline).collect()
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
    /// inherited; `lacking` says why its initial state is not known.
    fn check(
        own: Seen<'_>,
        whole: Seen<'_>,
        selection: &Selection,
        lacking: Option<&str>,
    ) -> Cluster {
        let health = Health::of(own.0, own.1, selection.withheld());
        let (linear, mut reports) = (OnceCell::new(), BTreeMap::new());
        let called = whole.1.and_then(|it| parts::called_cluster(whole.0, it));
        let subject = Subject {
            own,
            whole: (whole.0, called.as_ref().or(whole.1)),
            selection,
            health,
            linear: &linear,
            progress: OnceCell::new(),
            floors: OnceCell::new(),
        };
        for checker in Checker::ALL.iter().copied().filter(|checker| selection.holds(*checker)) {
            let report = match (&own.0.external, lacking) {
                (Some(external), _) if checker == Checker::Recovery => {
                    Some(recovery::report_external(external, &subject.health))
                }
                (Some(_), _) if !needs_only_keys(checker) => {
                    let mut report = Report::new(checker);
                    report.not_checked(EXTERNAL);
                    Some(report.finish())
                }
                (Some(External { gap: Some(gap), .. }), _) => Some(unknown(
                    checker,
                    Unknown::RevisionGap,
                    &format!("the answers about keys, because {gap}"),
                )),
                (_, Some(why)) if needs_all_writes(checker) => {
                    let what = format!(
                        "the answers of a restored cluster: its snapshot's content is not in the \
                         record, and {why}"
                    );
                    Some(unknown(checker, Unknown::Snapshot, &what))
                }
                _ => subject.judge(checker),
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
    floors: OnceCell<Floors<'a>>,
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
        let floors = || self.floors.get_or_init(|| Floors::of(own));
        Some(match checker {
            Checker::Linearizability => self.linear().report.clone(),
            Checker::Log => log::check(self.progress(), self.linear().without_log.as_deref()),
            Checker::Watch => watch::check(history, internals, timeline(), health),
            Checker::Reads => reads::check(history, timeline(), floors()),
            Checker::Leases => leases::check(history, self.progress(), health),
            Checker::Headers => headers::check(own),
            Checker::Answers => answers::check(
                own,
                &answers::Known::of(history, (timeline(), self.progress()), floors(), health),
            ),
            Checker::Authorization => authorization::check(history, internals, health),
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
