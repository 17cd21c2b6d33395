//! A healthy member owes a watch its responses at every moment: the confirmation, the events of
//! acknowledged changes, and the answers to progress requests. A watch that is far behind need not
//! catch up at once, but it must keep receiving events.

use std::time::Duration;

use detsim_record::{Operation, Rule, Time, Waiver, Watch, Watched};

use super::Deliveries;
use super::state::WatchState;
use crate::check::health::{Health, Needs};
use crate::check::report::{Evidence, Report};
use detsim_spec::describe;

/// A time in which a watch did not get a response that it was owed.
struct Gap {
    rule: Rule,
    from: Time,
    until: Time,
    owed: String,
}

/// Follows the times between the responses of one watch.
pub(super) struct Silences<'a> {
    operation: &'a Operation,
    watch: &'a Watch,
    deliveries: &'a Deliveries<'a>,
    health: &'a Health<'a>,
    /// When it got its last response, and its last one other than a progress notification.
    last: Option<(Time, Time)>,
    /// The gaps that are too long for a healthy member.
    gaps: Vec<Gap>,
}

impl<'a> Silences<'a> {
    pub fn new(
        (operation, watch): (&'a Operation, &'a Watch),
        deliveries: &'a Deliveries<'a>,
        health: &'a Health<'a>,
    ) -> Silences<'a> {
        Silences { operation, watch, deliveries, health, last: None, gaps: Vec::new() }
    }

    /// Notes the next response, or for `None` the end of the watch. `state` is that before it.
    pub fn note(&mut self, state: &WatchState<'_, '_>, next: Option<&Watched>) {
        let until =
            next.map_or(self.operation.completed.min(self.health.history.ended), |it| it.at);
        let is_progress = next.is_some_and(|it| it.message.progress);
        let latest = until.before(self.health.bounds.silence());
        let mut add = |rule, from: Time, owed: &str| {
            self.gaps.extend((from < latest).then(|| Gap {
                rule,
                from,
                until,
                owed: owed.to_owned(),
            }));
        };
        let Some((response, delivery)) = self.last.replace((until, until)) else {
            return add(Rule::Undelivered, self.operation.invoked, "its confirmation");
        };
        if is_progress {
            self.last = Some((until, delivery));
        } else if delivery < latest
            && let Some(change) = state.first_undelivered(self.deliveries.newest(latest))
        {
            let (key, revision) = (&change.kv.key, change.kv.mod_revision);
            let from = delivery.max(self.deliveries.acknowledged(revision));
            add(Rule::Undelivered, from, &format!("the change of {key:?} at revision {revision}"));
        }
        if self.watch.request_progress_ms > 0 && state.next().is_some() {
            add(Rule::ProgressUnanswered, response, "an answer to its progress requests");
        }
    }

    /// Reports the first gap that nothing excuses. With an external cluster it only returns that
    /// gap's description, because its faults are not recorded.
    pub fn check(self, report: &mut Report) -> Option<String> {
        let (operation, history) = (self.operation, self.health.history);
        if history.app_of(operation.client).is_some() {
            return None;
        }
        report.count(&[Rule::Undelivered], usize::from(self.gaps.is_empty()));
        for gap in &self.gaps {
            match self.deadline(gap) {
                None => {}
                Some(Err(waiver)) => report.exempt(gap.rule, waiver),
                Some(Ok(at)) => {
                    let text = format!(
                        "{} on {} has waited {} ms for {}",
                        describe::operation(operation),
                        describe::member(history, operation.member),
                        gap.until.since(gap.from).as_millis(),
                        gap.owed
                    );
                    if history.external.is_some() {
                        return Some(text);
                    }
                    report.count(&[gap.rule], 1);
                    let evidence = Evidence { at, ..Evidence::of(&[operation]) };
                    report.find(
                        gap.rule,
                        evidence,
                        format!("{text}, though its member was healthy"),
                    );
                    break;
                }
            }
        }
        None
    }

    /// When the response was due, or why it was not. `None` if the gap is short enough.
    fn deadline(&self, gap: &Gap) -> Option<Result<Time, Waiver>> {
        let Silences { operation, watch, deliveries, health, .. } = *self;
        let mut waiver = deliveries.exemption(operation, watch, gap.until);
        let mut allowed = health.bounds.silence();
        if gap.rule == Rule::ProgressUnanswered {
            // A member ignores a request while any watcher of the stream is behind.
            allowed += Duration::from_millis(watch.request_progress_ms) * 2;
            waiver = waiver.or(deliveries.future_revision(operation, watch, gap.from));
        }
        let usual = Some(gap.from.after(allowed)).filter(|it| *it < gap.until)?;
        if health.history.external.is_some() {
            return Some(waiver.map_or(Ok(usual), Err));
        }
        waiver = waiver.or_else(|| health.dead_stream(operation));
        waiver = waiver.or_else(|| health.watcher_limit(operation.member, (gap.from, gap.until)));
        let due = health.healthy_for(operation.member, Needs::Quorum, (gap.from, allowed));
        let excuse = health.excuse(operation.member, Needs::Quorum, (gap.from, gap.until));
        Some(waiver.or(excuse.filter(|_| gap.until <= due)).map_or(Ok(due), Err))
    }
}
