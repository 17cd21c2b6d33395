//! Checks that an application which resumes a broken watch skips no revisions, unless it reads the
//! keys again. In such a case etcd has kept its guarantees, but the application has missed changes.

use std::time::Duration;

use detsim_record::{App, Call, History, Operation, Reason, Rule, Time, words};
use detsim_spec::model::{Change, Model, Span};
use detsim_spec::requests::{Step, taken};
use detsim_spec::watches::{AppWatch, concerns, watches_of};

use crate::check::report::Report;

/// An application may take this long to repeat a read that has failed. It is a chosen margin: a
/// longer one leaves more resumed watches unchecked.
const RETRY: Duration = Duration::from_secs(5);

/// When the application's process that made this call ended, or `Time::NEVER` if it did not.
fn end_of_process(history: &History, app: &App, call: &Operation) -> Time {
    let mut ends = app.host.into_iter().flat_map(|it| history.facts().processes.ends(it));
    ends.find(|at| call.invoked <= *at).unwrap_or(Time::NEVER)
}

/// Checks the watches of one application. `model` has the cluster's changes, if they are known.
pub(super) fn check(history: &History, app: &App, model: Option<&Model>, report: &mut Report) {
    let watches = watches_of(history, app);
    for broken in watches.iter().filter(|it| it.is_broken(history)) {
        let exited = end_of_process(history, app, broken.operation);
        let successors = watches.iter().filter(|successor| {
            successor.span() == broken.span()
                && broken.operation.completed < successor.operation.completed
                && successor.created < exited
        });
        let Some(next) = successors.clone().next() else { continue };
        report.count(&[Rule::SkippedEvents, Rule::WatchGap], 1);
        // There is no gap if some successor begins at or before the next revision.
        if successors.clone().any(|it| it.first <= broken.position() + 1) {
            continue;
        }
        let calls = history
            .calls_of(app)
            .filter(|it| broken.created <= it.invoked && it.completed < exited);
        let gap = Gap {
            broken,
            next,
            calls: calls.filter(|it| !matches!(it.call, Call::Watch(_))).collect(),
        };
        let Some((rule, how)) = gap.violation(model) else { continue };
        if rule == Rule::WatchGap && was_reading(history, app, next, exited) {
            report.not_checked(
                Reason::NotReached,
                "a resumed watch, because its process ended while it was still trying to read \
                 the keys again",
            );
            continue;
        }
        let key = words::blob(&broken.request.key);
        let text = format!("{} resumes its watch on {key} {how}", history.app_name(app));
        report.find_in(rule, &[broken.operation, next.operation], text);
    }
}

/// Whether the process was trying without success to read the watched keys, both when it resumed
/// the watch and when it exited.
fn was_reading(history: &History, app: &App, watch: &AppWatch<'_>, exited: Time) -> bool {
    let has_tried = |at: Time| {
        history.calls_of(app).any(|call| {
            let Call::Range(range) = &call.call else { return false };
            !call.has_succeeded()
                && watch.span().holds(&range.key)
                && call.invoked <= at.after(RETRY).min(exited)
                && at.before(RETRY) <= call.completed
        })
    };
    has_tried(watch.created) && has_tried(exited)
}

/// Revisions that neither a broken watch nor its successor covers.
struct Gap<'a> {
    broken: &'a AppWatch<'a>,
    next: &'a AppWatch<'a>,
    /// The other calls that the same process has made since the broken watch began.
    calls: Vec<&'a Operation>,
}

impl Gap<'_> {
    /// The rule that the gap violates, and a clause that says how the watch was resumed. `None` if
    /// the application has missed nothing, or has skipped the revisions on purpose.
    fn violation(&self, model: Option<&Model>) -> Option<(Rule, String)> {
        let Gap { broken, next, calls } = self;
        let missed = model.and_then(|it| self.missed(it));
        let span = broken.span();
        let has_read_again = self.reads().any(|(read, revision)| {
            revision > broken.position() && (read.holds(span.start()) || span.holds(read.start()))
        });
        if missed.is_none() && has_read_again {
            return None;
        }
        // If the application took the revision from one of its own responses, it may have meant to
        // start afresh there. Such a watch begins at the response's revision, or at the next one.
        let is_from_a_response = calls
            .iter()
            .filter_map(|it| it.reply())
            .any(|it| (0..=1).contains(&(next.first - it.header.revision)));
        let how = match missed {
            _ if next.request.start_revision <= 0 => "from the current revision",
            _ if broken.is_compacted() => "after the compacted revisions",
            None if is_from_a_response => return None,
            Some(_) if is_from_a_response => "at a revision that it took from another response",
            None => "at a later revision than the previous watch had reached",
            Some(Change { kv, .. }) => {
                let how = format!(
                    "at revision {}, and never learns that {} changed at revision {}",
                    next.first,
                    words::blob(&kv.key),
                    kv.mod_revision
                );
                return Some((Rule::SkippedEvents, how));
            }
        };
        Some((Rule::WatchGap, format!("{how}, and does not read what has changed meanwhile")))
    }

    /// The first change in the gap that the watch would have delivered, and that no read has seen.
    fn missed<'m>(&self, model: &'m Model) -> Option<&'m Change> {
        let mut changes = model.changes_in(
            self.broken.span(),
            self.broken.position() + 1,
            (self.next.first - 1).min(model.revision()),
        );
        let was_read = |Change { kv, .. }: &Change| {
            self.reads().any(|(span, revision)| span.holds(&kv.key) && kv.mod_revision <= revision)
        };
        changes.find(|change| concerns(self.broken.request, change) && !was_read(change))
    }

    /// The key ranges that the application has read, each with the revision of the read.
    fn reads(&self) -> impl Iterator<Item = (Span<'_>, i64)> {
        let answered = self.calls.iter().filter_map(|it| Some((it, it.revision()?)));
        let steps = answered.flat_map(|(call, revision)| {
            taken(call).steps.into_iter().map(move |step| (step, revision))
        });
        steps.filter_map(|(step, revision)| {
            let Step::Range { range, .. } = step else { return None };
            let revision = if range.revision > 0 { range.revision } else { revision };
            (!range.count_only).then(|| (range.span(), revision))
        })
    }
}
