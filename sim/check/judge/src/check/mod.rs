//! Checkers read a run's history, and its internals if they were recorded. Internals are the
//! members' raft states, logs and resource usage. A checker reports violated guarantees, what it
//! checked, and what it did not check.
//!
//! A black-box checker's verdict depends only on the history. It may use the raft log to order
//! operations, but only after verifying that order in full. White-box checkers say so in their
//! reports. No checker depends on the server's code or the workload's intent: checkers import only
//! the record types and the model.
//!
//! An obligation is one thing that must hold, such as one request's deadline. A checker takes
//! deadlines from `Bounds`, and asks `Health` whether an exemption waives the obligation. Its
//! report counts the obligations that it checked and those that it waived.
//!
//! Most checkers run once for each store, which is a cluster between two restores (see `stores`).

mod gaps;
mod health;
mod liveness;
mod report;
mod safety;
mod selection;
mod stores;
pub(crate) mod support;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod white_box;

use std::cell::OnceCell;
use std::collections::BTreeMap;

use detsim_record::{
    Call, CheckReport, External, History, Internals, Reason, Time, Unchecked, Unknown,
};
pub use detsim_record::{Checker, Exemption, UnknownChecker};

use self::health::Health;
use self::liveness::{recovery, responsiveness};
use self::report::Report;
use self::safety::linearizability::{Basis, SEARCH_STEPS, Timeline};
use self::safety::restores::Restores;
use self::safety::{
    answers, apps, authorization, by_revision, headers, leases, linearizability, monitoring, reads,
    watch,
};
use self::selection::{is_across_stores, needs_all_writes, needs_only_keys, reads_log};
use self::stores::{Forced, Served, Store, Undecoded, View};
use self::support::floors::Floors;
use self::support::progress::Progress;
use self::white_box::{flags, log, membership, raft, replicas, resources};
pub use safety::linearizability::calls::{Calls, mix};
pub use safety::linearizability::longest_order;
pub(crate) use safety::monitoring::renewals::UNAVAILABLE as UNAVAILABLE_RENEWALS;
pub use safety::uninterrupted::{NAME as UNINTERRUPTED, Uninterrupted};
pub use selection::Selection;
pub(crate) use stores::Owners;
pub use support::attribution::attribute_entries;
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

/// Like [`all`], but the reports keep every finding.
pub(crate) fn unabridged(
    history: &History,
    internals: Option<&Internals>,
    selection: &Selection,
) -> Vec<CheckReport> {
    let apart = history.with_served_apart();
    let history = apart.as_ref().unwrap_or(history);
    let run = View::of(history, internals);
    let forced = match internals {
        Some(internals) if !selection.withheld.contains(&Exemption::ForcedNewCluster) => {
            Forced::of(history, internals)
        }
        _ => None,
    };
    let mut reports = check_stores(&run, forced.as_ref(), selection);
    if let Some(Forced { since, .. }) = forced {
        check_log_before(since, &run, selection, &mut reports);
    }

    // What was not decoded makes the run undecided. One report is enough to say so.
    if let Some((checker, report)) = reports.iter_mut().find(|(it, _)| needs_all_writes(**it)) {
        for Undecoded { cause, what, .. } in Undecoded::all(history, internals) {
            report.append(undecided_report(*checker, cause, &what));
        }
    }
    // So does an unread setting, for all checkers but those of exits and applications.
    let mut affected = reports
        .iter_mut()
        .filter(|(checker, _)| !matches!(checker, Checker::Process | Checker::App));
    if let Some((what, (checker, report))) = unread_setting(history, internals).zip(affected.next())
    {
        report.append(undecided_report(*checker, Unknown::UnreadSetting, &what));
    }
    reports.into_values().collect()
}

/// Runs each checker on every store and merges its reports, or else on all stores at once.
fn check_stores(
    run: &View<'_>,
    forced: Option<&Forced>,
    selection: &Selection,
) -> BTreeMap<Checker, CheckReport> {
    let (history, internals) = (&*run.history, run.internals.as_deref());
    let selected = || Checker::ALL.iter().copied().filter(|checker| selection.holds(*checker));
    let owners = Owners::of(history, internals);
    let mut restores =
        selection.holds(Checker::Restores).then(|| Restores::begin(history, &owners));
    let keeps_timelines = restores.as_ref().is_some_and(Restores::needs_timelines)
        || (selection.holds(Checker::App) && !history.apps.is_empty());
    let mut timelines = vec![None; owners.count()];
    let mut parts = BTreeMap::new();
    let mut usable = internals;
    stores::split(run, &owners, forced, |number, store| {
        // A subject caches values that borrow from its outcome, so the outcome must live outside it.
        let outcome = OnceCell::new();
        let subject = Subject::of(store, &outcome, selection);
        parts.extend(selected().filter_map(|it| Some(((it, number), subject.report(it)?))));
        if let Some(restores) = &mut restores {
            restores.check_snapshots_of(number, store, || subject.complete_timeline());
        }
        let is_kept = keeps_timelines && subject.complete_timeline().is_some();
        drop(subject);
        timelines[number] = outcome.into_inner().filter(|_| is_kept).and_then(|it| it.timeline);
        // After `--force-new-cluster`, the recorded roles of the members do not belong to one log.
        // The stores then lack their internals, and no checker may use the run's.
        usable = usable.filter(|_| store.calls.internals.is_some());
    });
    let timelines = Vec::from_iter(timelines.iter().map(Option::as_ref));
    let mut reports = BTreeMap::new();
    for ((checker, _), part) in parts {
        let merged = reports.remove(&checker).into_iter().chain([part]).reduce(merge);
        reports.extend(merged.map(|report| (checker, report)));
    }
    let has_http_calls =
        || history.operations.iter().any(|it| matches!(it.call, Call::Http { .. }));
    for checker in selected() {
        let report = match checker {
            Checker::Restores => restores.take().map(|it| it.finish(&timelines)),
            Checker::App if !history.apps.is_empty() => {
                let of_programs = Served::all(history).into_iter().map(|store| {
                    let timeline = store.cluster.and_then(|cluster| timelines[cluster]);
                    by_revision::check(history, &store, timeline)
                });
                Some(of_programs.fold(apps::check(history, internals, &timelines), merge))
            }
            Checker::Monitoring if history.external.is_none() && has_http_calls() => {
                Some(monitoring::check(history, usable))
            }
            Checker::Process => Some(liveness::exits::check(history, &selection.withheld)),
            _ => None,
        };
        reports.extend(report.map(|report| (checker, report)));
    }
    reports
}

/// Describes the first setting that detsim could not read, of a process that has served. A server
/// exits for a setting that it cannot read either, and then that setting does not matter.
fn unread_setting(history: &History, internals: Option<&Internals>) -> Option<String> {
    if history.processes.iter().all(|it| it.unread.is_empty()) {
        return None;
    }
    let ready = internals.iter().flat_map(|it| &it.ready);
    let ready = ready.filter_map(|it| history.process_at(it.member, it.at));
    let answered = history.operations.iter().filter(|it| it.has_succeeded());
    let mut served = ready.chain(answered.filter_map(|it| history.process_of(it)));
    let process = served.find(|it| !it.unread.is_empty())?;
    let name = history.member_name(process.member);
    Some(format!("{name} against its settings: it cannot read `{}`", process.unread.join("`, `")))
}

/// Checks the raft log up to the time `since`, at which `--force-new-cluster` truncated it, and
/// adds the results to the `reports`.
fn check_log_before(
    since: Time,
    run: &View<'_>,
    selection: &Selection,
    reports: &mut BTreeMap<Checker, CheckReport>,
) {
    // The reports so far were made without the log. What they lacked is the part after `since`, and
    // the reports on the earlier part say for themselves what that lacks.
    for (_, report) in reports.iter_mut().filter(|(checker, _)| reads_log(**checker)) {
        let rest = "the raft log after the point at which --force-new-cluster truncated it";
        report.not_checked.retain(|it| it.reason != Reason::NotRecorded);
        report.not_checked.insert(0, Unchecked::new(Reason::NotRecorded, rest));
    }
    let early = run.before(since);
    let owners = Owners::of(&early.history, early.internals.as_deref());
    stores::split(&early, &owners, None, |_, store| {
        let outcome = OnceCell::new();
        let subject = Subject::of(store, &outcome, selection);
        for (checker, report) in reports.iter_mut().filter(|(checker, _)| reads_log(**checker)) {
            let mut early =
                subject.report(*checker).expect("only checkers of one store read the log");
            early.findings.retain(|finding| !report.findings.contains(finding));
            *report = merge(std::mem::take(report), early);
        }
    });
    let exemption = Exemption::ForcedNewCluster;
    let mut waived = Report::new(Checker::Raft);
    for rule in exemption.rules() {
        waived.exempt(rule, exemption.since(since));
    }
    if let Some(report) = reports.get_mut(&Checker::Raft) {
        report.append(waived.finish());
    }
}

/// Joins two reports of one checker.
fn merge(mut first: CheckReport, mut next: CheckReport) -> CheckReport {
    // What a world cannot check is the same for each store, so it is listed only once.
    next.not_checked.retain(|line| !first.not_checked.contains(line));
    first.append(next);
    first
}

/// A report that only says that `what` can be shown neither right nor wrong.
fn undecided_report(checker: Checker, cause: Unknown, what: &str) -> CheckReport {
    let mut report = Report::new(checker);
    report.unknown(cause, what);
    report.finish()
}

/// One store, with the intermediate results that its checkers share.
struct Subject<'a> {
    store: &'a Store<'a>,
    selection: &'a Selection,
    health: Health<'a>,
    /// The health computed from `Store::effects`, if those lack some of the store's responses.
    partial_health: Option<Health<'a>>,
    /// The result of the linearizability check. It is computed once, because it costs more than all
    /// other checks together.
    outcome: &'a OnceCell<linearizability::Outcome>,
    progress: OnceCell<Option<Progress<'a>>>,
    floors: OnceCell<Floors<'a>>,
}

impl<'a> Subject<'a> {
    fn of(
        store: &'a Store<'a>,
        outcome: &'a OnceCell<linearizability::Outcome>,
        selection: &'a Selection,
    ) -> Subject<'a> {
        let health = |view: &'a View<'a>| {
            Health::of(&view.history, view.internals.as_deref(), &selection.withheld)
        };
        Subject {
            store,
            selection,
            health: health(&store.calls),
            partial_health: store.is_partial.then(|| health(store.effects())),
            outcome,
            progress: OnceCell::new(),
            floors: OnceCell::new(),
        }
    }

    /// The result of the linearizability check, which runs on first use.
    fn linearized(&self) -> &'a linearizability::Outcome {
        let View { history, internals } = self.store.effects();
        self.outcome
            .get_or_init(|| linearizability::check(history, internals.as_deref(), SEARCH_STEPS))
    }

    /// The order of all the store's effects, if it is known for the whole run.
    fn complete_timeline(&self) -> Option<&Timeline> {
        let is_complete = self.store.effects().history.ended == self.store.calls.history.ended;
        let is_known =
            is_complete && self.store.unknown.is_none() && self.health.history.external.is_none();
        if is_known { self.linearized().timeline.as_ref() } else { None }
    }

    /// The verified raft log. `None` if there is no log, or if responses about keys contradict it.
    fn progress(&self) -> Option<&Progress<'a>> {
        let View { history, internals } = self.store.effects();
        let verified = || {
            let timeline =
                self.linearized().timeline.as_ref().filter(|it| it.basis == Basis::VerifiedLog)?;
            Some(Progress::of(
                history,
                internals.as_deref()?,
                &timeline.effects,
                timeline.model.changes(),
            ))
        };
        self.progress.get_or_init(verified).as_ref()
    }

    /// Runs a checker on this store. `None` if that checker looks at all stores together.
    fn report(&self, checker: Checker) -> Option<CheckReport> {
        if is_across_stores(checker) {
            return None;
        }
        let mut report = match (&self.store.calls.history.external, &self.store.unknown) {
            (Some(external), _) if checker == Checker::Recovery => {
                recovery::report_external(external, &self.health)
            }
            (Some(_), _) if !needs_only_keys(checker) => {
                let mut report = Report::new(checker);
                report.not_checked(
                    Reason::NotRecorded,
                    "all rules, because the processes and faults of this cluster are unknown",
                );
                report.finish()
            }
            (Some(External { gap: Some(gap), .. }), _) => undecided_report(
                checker,
                Unknown::RevisionGap,
                &format!("the responses about keys, because {gap}"),
            ),
            (_, Some(why)) if needs_all_writes(checker) => {
                let what = format!(
                    "the responses of a restored cluster: its snapshot's content is not in the \
                     record, and {why}"
                );
                undecided_report(checker, Unknown::Snapshot, &what)
            }
            _ => self.check(checker),
        };
        self.store.translate(&mut report);
        Some(report)
    }

    /// Runs a checker of one store, with the inputs that it needs.
    fn check(&self, checker: Checker) -> CheckReport {
        // Checkers of timing and of raft read what really happened in this store: `calls` and
        // `call_internals`. Checkers that use the model read `effects` and `effect_internals`.
        let calls = &*self.store.calls.history;
        let call_internals = self.store.calls.internals.as_deref();
        let effects = &*self.store.effects().history;
        let effect_internals = self.store.effects().internals.as_deref();
        let health = match &self.partial_health {
            Some(partial) if needs_all_writes(checker) => partial,
            _ => &self.health,
        };
        let is_exact = |internals: &&Internals| !internals.is_inferred;
        let timeline = || self.linearized().timeline.as_ref();
        let floors = || self.floors.get_or_init(|| Floors::of(calls));
        match checker {
            Checker::Linearizability => self.linearized().report.clone(),
            Checker::Log => {
                let report = log::check(self.progress(), self.linearized().without_log.as_deref());
                // The linearizability check compares the responses about keys with the log. If it
                // is not selected itself, `log` reports its findings.
                if self.selection.holds(Checker::Linearizability) {
                    report
                } else {
                    merge(report, self.linearized().report.clone())
                }
            }
            Checker::Watch => watch::check(effects, effect_internals, timeline(), health),
            Checker::Reads => reads::check(effects, timeline(), floors()),
            Checker::Leases => leases::check(effects, self.progress(), health),
            Checker::Answers => answers::check(
                self.store,
                &answers::Known::of(effects, timeline(), self.progress(), floors(), health),
            ),
            Checker::Authorization => {
                authorization::check(effects, effect_internals, timeline(), self.progress(), health)
            }
            Checker::Replicas => {
                replicas::check(effects, effect_internals.filter(is_exact), self.progress(), health)
            }
            Checker::Headers => headers::check(calls),
            Checker::Recovery => recovery::check(calls, call_internals, health),
            Checker::Responsiveness => responsiveness::check(calls, call_internals, health),
            Checker::Raft => raft::check(calls, call_internals),
            Checker::Membership => membership::check(calls, call_internals),
            Checker::Resources => resources::check(calls, call_internals.filter(is_exact), health),
            Checker::Flags => {
                // The log is verified against `effects`, so it covers `calls` only if `effects`
                // lacks none of their responses.
                let log = self.progress().filter(|_| !self.store.is_partial);
                flags::check(calls, call_internals, log, &self.health)
            }
            Checker::Restores | Checker::Monitoring | Checker::Process | Checker::App => {
                unreachable!("{checker:?} checks all stores together")
            }
        }
    }
}
