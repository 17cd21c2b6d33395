//! Checks leases. A lease does not expire until its TTL has passed since the last acknowledged
//! renewal; it expires within a bound once a leader can serve; it never comes back; and its
//! reported TTL is correct. The model of keys requires that its keys are deleted with it.
//!
//! Each grant counts as a separate lease, and each leader has its own deadline for it (`terms`).
//! The earliest legal expiry is measured from a renewal's invocation, and the latest from its
//! completion. Only a linearizable reply proves that a lease has ended. A TTL of -1 does not: it
//! means that the lease expired on the leader's clock, which a leader change may undo.
//!
//! Not checked: expiry while no leader can serve, and leases whose grant was not acknowledged.

mod clocks;
mod expiry;
mod lifetime;
mod lists;
mod logged;
mod terms;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use detsim_record::{
    Blob, Body, Call, CheckReport, Exemption, FaultKind, History, Leadership, Operation, Reason,
    Rule, Time, Unknown, Waiver,
};
use detsim_spec::model::Refusal;
use detsim_spec::outcomes::{Completion, completion, is_one_cluster};
use detsim_spec::requests::puts;

use self::clocks::Clocks;
use self::lifetime::{End, Lifetime};
use self::terms::Terms;
use crate::check::Checker;
use crate::check::gaps::Gap;
use crate::check::health::{Health, Needs};
use crate::check::report::Report;
use crate::check::stores::may_have_ttl;
use crate::check::support::progress::Progress;
use crate::check::support::writes::Writes;

/// Checks every lease.
pub(in crate::check) fn check(
    history: &History,
    log: Option<&Progress<'_>>,
    health: &Health<'_>,
) -> CheckReport {
    let mut report = Report::new(Checker::Leases);
    if !is_one_cluster(history) {
        if history.operations.iter().any(|it| matches!(it.call, Call::LeaseGrant { .. })) {
            report.unknown(
                Unknown::SeveralClusters,
                "the leases, because several clusters responded, and each has its own leases",
            );
        }
        return report.finish();
    }
    check_chosen_ids(history, health, &mut report);
    let mut lifetimes = lifetime::lifetimes(history);
    if lifetimes.is_empty() {
        return report.finish();
    }
    let releases = BTreeSet::from_iter(history.processes.iter().map(|it| it.release));
    if releases.len() > 1 && health.leaderships.is_empty() {
        report.gap(Gap::MixedReleases);
    }
    lists::add_ends(history, &mut lifetimes);
    if log.is_none() {
        add_vanished_keys(history, &mut lifetimes);
    }
    let leases = Leases {
        clocks: Clocks::of(history),
        terms: Terms::of(history, health),
        attachments: attachments(history),
        health,
    };
    let mut renewals = 0;
    let mut ends = 0;
    for lifetime in &lifetimes {
        renewals += lifetime.renewals.len();
        ends += lifetime.ends.len();
        leases.check_not_early(lifetime, &mut report);
        leases.check_not_resurrected(lifetime, &mut report);
        for sighting in &lifetime.sightings {
            leases.check_reply(lifetime, sighting.operation, &mut report);
        }
    }
    if let Some(log) = log {
        leases.check_log(log, &lifetimes, &mut report);
    }
    expiry::check(history, &lifetimes, health, &mut report);
    report.list_checked(lifetimes.len(), "leases");
    report.list_checked(renewals, "acknowledged grants and renewals checked for early expiry");
    report.list_checked(ends, "answers that a lease is gone");
    report.list_rule_total(
        Rule::ExpiredLate,
        "answers about a lease, checked against its expiry deadline",
    );
    report.finish()
}

/// Adds an end to each lease for the first read that lacks one of its keys, if no request has
/// deleted that key. This is needed only without a log, which would show the expiry itself.
fn add_vanished_keys<'a>(history: &'a History, lifetimes: &mut [Lifetime<'a>]) {
    let writes = Writes::of(history, |put| put.lease != 0);
    let mut ended = BTreeSet::new();
    for read in &history.operations {
        for (write, put) in writes.missed_by(read) {
            if !ended.insert(write.id) {
                continue;
            }
            let is_own = |lifetime: &&mut Lifetime<'a>| {
                lifetime.id == put.lease
                    && lifetime.grant.precedes(write)
                    && read.completed <= lifetime.until
            };
            if let Some(lifetime) = lifetimes.iter_mut().find(is_own) {
                lifetime.ends.push(End {
                    operation: read,
                    what: "lacks a key of the lease",
                    is_definite: false,
                });
            }
        }
    }
}

/// Checks that a lease ID which a member chooses is not in use. The ID consists of the member's ID,
/// the time at which its process started, and a counter. So only a wrong clock can repeat it.
/// Only the first violation is reported.
fn check_chosen_ids(history: &History, health: &Health<'_>, report: &mut Report) {
    let is_chosen =
        |operation: &&Operation| matches!(operation.call, Call::LeaseGrant { id: 0, .. });
    let grants = history.operations.iter().filter(is_chosen);
    let (refused, others): (Vec<_>, Vec<_>) =
        grants.partition(|it| is_refused(it, Refusal::LeaseExists));
    report.count(&[Rule::IdTaken], others.len());
    for grant in refused {
        let started = history.facts().processes.serving(grant).unwrap_or(grant.completed);
        let mut skews = history.facts().faults.of_kind(FaultKind::Clock);
        let skew =
            skews.find(|skew| skew.fault.members.contains(&grant.member) && skew.from <= started);
        let waiver = skew.and_then(|skew| health.grant(Exemption::RepeatedWallTime, skew.from));
        if report.count_obligation(Rule::IdTaken, waiver) {
            let fact = "failed because the member chose a lease ID that is already in use";
            return report.blame(Rule::IdTaken, grant, fact.to_owned());
        }
    }
}

/// What the checks of all leases share.
struct Leases<'a> {
    clocks: Clocks,
    terms: Terms,
    /// See [`attachments`].
    attachments: BTreeSet<(i64, &'a Blob)>,
    health: &'a Health<'a>,
}

impl Leases<'_> {
    /// The earliest time at which a TTL that began at `since` can run out, given the clocks' drifts
    /// up to the time `by`.
    fn earliest_expiry(&self, lifetime: &Lifetime<'_>, since: Time, by: Time) -> Time {
        since.after(self.clocks.shortest_life(lifetime.ttl, since, by))
    }

    /// Checks that the lease does not expire early, and that a new or restarted leader knows it.
    fn check_not_early(&self, lifetime: &Lifetime<'_>, report: &mut Report) {
        let answers = lifetime.sightings.iter().map(|it| it.operation);
        let answers = answers.chain(lifetime.ends.iter().map(|it| it.operation));
        let at_risk = answers.filter(|it| self.terms.may_lack_grant(lifetime.grant, it));
        report.count(&[Rule::GrantUnseen], at_risk.count());
        for end in &lifetime.ends {
            // A revocation that may have come first explains the end.
            let may_be_revoked = lifetime.revokes.iter().any(|revoke| {
                !end.operation.precedes(revoke)
                    && !self.terms.was_applied_before(revoke, lifetime.grant)
            });
            if !may_be_revoked {
                self.check_end(lifetime, end, report);
            }
        }
    }

    /// Checks an end that no revocation explains. It is early if the member must have known of a
    /// renewal whose TTL outlasts the response.
    fn check_end(&self, lifetime: &Lifetime<'_>, end: &End<'_>, report: &mut Report) {
        let terms = &self.terms;
        let operation = end.operation;
        let Operation { invoked, completed, .. } = *operation;
        let outlasts = |since| completed < self.earliest_expiry(lifetime, since, completed);
        let known = lifetime.renewals_by(invoked).filter(|it| terms.must_know(it, operation));
        // A client counts the TTL from its renewal, but the successor of a deposed leader may count
        // from an earlier time. The end breaks a renewal only if it is early by both counts.
        let unexpired = Vec::from_iter(known.filter(|it| outlasts(it.invoked)));
        let broken = unexpired.iter().copied().filter(|it| outlasts(terms.counts_from(it)));
        let broken = broken.max_by_key(|it| it.invoked);
        let newest = lifetime.renewals_by(invoked).max_by_key(|it| it.invoked);
        let last_election = self.health.no_leader(completed).since;
        if broken.is_none() && !unexpired.is_empty() {
            report.not_checked(
                Reason::NotSpecified,
                format!(
                    "the last TTL of lease {}: the lease expired early, which etcd allows when a \
                 deposed leader acknowledged the renewal (`deposed-renewal`)",
                    lifetime.id
                ),
            );
            return report
                .exempt(Rule::ExpiredEarly, Exemption::DeposedRenewal.since(last_election));
        }
        // A deposed leader may have let the lease expire because it missed the newest renewal.
        if broken.is_none() && newest.is_some_and(|it| !terms.must_know(it, operation)) {
            return report.exempt(Rule::ExpiredEarly, Exemption::StaleLeader.since(last_election));
        }
        report.count(&[Rule::ExpiredEarly], 1);
        let Some(last) = broken else { return };
        let text = format!(
            "lease {} was gone {} ms after {last} was invoked, which gave it a TTL of {} s: \
             {operation} {}",
            lifetime.id,
            completed.since(last.invoked).as_millis(),
            lifetime.ttl.as_secs(),
            end.what
        );
        // A leader that knows an expired lease still reports its granted TTL. So a granted TTL of 0
        // means that the leader does not know the lease.
        let is_unknown =
            matches!(operation.body(), Some(Body::LeaseTimeToLive { granted_ttl_s: 0, .. }));
        let is_unseen = is_unknown && terms.may_lack_grant(lifetime.grant, operation);
        let rule = if is_unseen { Rule::GrantUnseen } else { Rule::ExpiredEarly };
        report.find_in(rule, &[last, operation], text);
    }

    /// Checks that a lease that has ended does not come back.
    fn check_not_resurrected(&self, lifetime: &Lifetime<'_>, report: &mut Report) {
        let knows_all = |end: &&End<'_>| {
            let mut before = lifetime.renewals_by(end.operation.invoked);
            before.all(|renewal| self.terms.must_know(renewal, end.operation))
        };
        let definite = lifetime.ends.iter().filter(|end| end.is_definite).filter(knows_all);
        let Some(end) = definite.min_by_key(|end| end.operation.completed) else { return };
        report.count(&[Rule::Resurrected], 1);
        for sighting in lifetime.sightings.iter().filter(|it| end.operation.precedes(it.operation))
        {
            let waiver = stale_leader_waiver(sighting.operation, end.operation, self.health);
            let is_required = report.count_obligation(Rule::Resurrected, waiver);
            if is_required && !may_overtake(sighting.operation, end.operation, self.health) {
                let text = format!(
                    "lease {} came back after it had ended: {} {}, but later {} {}",
                    lifetime.id, end.operation, end.what, sighting.operation, sighting.what
                );
                report.find_in(Rule::Resurrected, &[end.operation, sighting.operation], text);
            }
        }
    }

    /// Checks the TTLs and keys that the reply to a keep-alive or a time-to-live request reports.
    fn check_reply(&self, lifetime: &Lifetime<'_>, operation: &Operation, report: &mut Report) {
        let Some(body) = operation.body() else { return };
        let (Body::LeaseKeepAlive { ttl_s: reported, .. }
        | Body::LeaseTimeToLive { granted_ttl_s: reported, .. }) = *body
        else {
            return;
        };
        let granted = lifetime.ttl.as_secs() as i64;
        let is_right = may_have_ttl(self.health.history, granted, reported);
        // The answer may be about an earlier lease with this ID.
        if !is_right && lifetime.earlier_ttls_s.contains(&reported) {
            if may_overtake(operation, lifetime.grant, self.health) {
                return;
            }
            if let Some(waiver) = stale_leader_waiver(operation, lifetime.grant, self.health) {
                return report.exempt(Rule::WrongTtl, waiver);
            }
        }
        report.count(&[Rule::WrongTtl, Rule::TtlTooShort, Rule::ForeignKey], 1);
        if !is_right {
            let fact = format!(
                "reports that the lease was granted for {reported} s instead of {granted} s"
            );
            report.blame(Rule::WrongTtl, operation, fact);
        }
        let Body::LeaseTimeToLive { ttl_s, keys, .. } = body else { return };
        if is_right {
            self.check_remaining_ttl(lifetime, operation, *ttl_s, report);
        }
        for key in keys.iter().filter(|key| !self.attachments.contains(&(lifetime.id, *key))) {
            let fact = format!("lists the key {key:?}, which was never attached to the lease");
            report.blame(Rule::ForeignKey, operation, fact);
        }
    }

    /// Checks the remaining TTL, which is rounded down to whole seconds. A leader change resets a
    /// lease to its full TTL plus an election timeout, so it never shortens the lease.
    fn check_remaining_ttl(
        &self,
        lifetime: &Lifetime<'_>,
        operation: &Operation,
        ttl_s: i64,
        report: &mut Report,
    ) {
        let Leases { terms, health, .. } = self;
        let extended = lifetime.ttl + health.bounds.lease_extension();
        // A lease with no time left is reported by the rule `expired-late` instead.
        let left =
            expiry::longest_remaining(lifetime, operation, health).filter(|it| !it.is_zero());
        // `extended` always bounds the TTL. `left` is a closer bound, where it is known.
        let most = left.map_or(extended, |it| it.min(extended));
        if ttl_s > most.as_secs() as i64 {
            let fact = format!(
                "reports a remaining TTL of {ttl_s} s, which is too long for a lease with a TTL \
                 of {} s",
                lifetime.ttl.as_secs()
            );
            return report.blame(Rule::WrongTtl, operation, fact);
        }
        let Operation { invoked, completed, .. } = *operation;
        let known = lifetime.renewals_by(invoked).filter(|it| terms.must_know(it, operation));
        let Some(last) = known.max_by_key(|it| terms.counts_from(it)) else { return };
        let least =
            self.earliest_expiry(lifetime, terms.counts_from(last), completed).since(completed);
        if least.is_zero() {
            report.gap(Gap::ExtendedLease);
        }
        if ttl_s < least.as_secs() as i64 {
            let fact = format!(
                "reports a remaining TTL of {ttl_s} s, but after {last} at least {} ms must remain",
                least.as_millis()
            );
            report.blame(Rule::TtlTooShort, operation, fact);
        }
    }
}

/// `StaleLeader`, if the leader that gave the `answer` need not have applied an earlier `change`.
fn stale_leader_waiver(
    answer: &Operation,
    change: &Operation,
    health: &Health<'_>,
) -> Option<Waiver> {
    if !matches!(answer.call, Call::LeaseKeepAlive { .. }) && !Terms::is_deposed(answer, change) {
        return None;
    }
    // A leader that has lost its quorum keeps answering until it notices the loss, so the search
    // for a cause begins an election timeout before the request.
    let cause = health.excuse(
        answer.member,
        Needs::Quorum,
        answer.invoked.before(health.bounds.election()),
        answer.completed,
    )?;
    health.grant(Exemption::StaleLeader, cause.since)
}

/// Whether a renewal may have overtaken a change that a follower has just acknowledged. Since 3.7,
/// a leader renews a lease that it knows without waiting to apply committed entries. The leader is
/// allowed an election timeout to apply the change. It cannot be behind if it is the only member,
/// or if it acknowledged the change itself and still leads.
fn may_overtake(answer: &Operation, change: &Operation, health: &Health<'_>) -> bool {
    let leads = |leadership: &Leadership| {
        leadership.member == change.member
            && leadership.holds(change.completed)
            && leadership.holds(answer.completed)
    };
    matches!(answer.call, Call::LeaseKeepAlive { .. })
        && answer.invoked < change.completed.after(health.bounds.election())
        && health.history.members.len() > 1
        && !health.leaderships.iter().any(leads)
}

/// Whether an operation was refused for this reason.
fn is_refused(operation: &Operation, refusal: Refusal) -> bool {
    completion(operation) == Completion::Refused(refusal)
}

/// Each lease with each key that a put may have attached to it, in any branch and with any outcome.
fn attachments(history: &History) -> BTreeSet<(i64, &Blob)> {
    let all = history.operations.iter().flat_map(|it| puts(&it.call));
    all.filter(|put| put.lease != 0).map(|put| (put.lease, &put.key)).collect()
}
