//! Recognizes the known bugs of etcd that concern leases.

use std::time::Duration;

use detsim_record::{
    Body, Call, Command, Committed, FaultKind, LastingFault, MemberIndex, Operation, Outcome,
    Release, Rule, Time,
};

use super::evidence::{Case, IN_PROGRESS};
use crate::check::UNAVAILABLE_RENEWALS;
use detsim_spec::deadlines::{catch_up, request_timeout};
use detsim_spec::model::{NOT_PRIMARY, TTL_MAX_S};
use detsim_spec::outcomes::is_client_timeout;

/// Whether a leader of this release revokes nothing while its raft loop is stuck on the disk
/// (etcd-io/etcd#17465 and #17425).
fn guards_revocations(release: Release) -> bool {
    release >= Release { minor: 5, patch: 13 } || release.minor == 4 && release.patch >= 31
}

/// What can happen to a lease while etcd's `lessor.Renew` does not hold its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Race {
    /// A checkpoint is applied, and its remaining TTL replaces the whole one.
    Checkpoint,
    /// The lease expires, and its revocation is proposed.
    Expiry,
}

/// The lease that an operation has granted or renewed, with its TTL in seconds.
fn promise(operation: &Operation) -> Option<(i64, i64)> {
    match operation.reply()?.body {
        Body::LeaseGrant { id, ttl_s } | Body::LeaseKeepAlive { id, ttl_s: ttl_s @ 1.. } => {
            Some((id, ttl_s))
        }
        _ => None,
    }
}

/// The remaining TTL that an entry saves for a lease, in seconds. A keep-alive clears it with 0.
fn saved_ttl(entry: &Committed, id: i64) -> Option<i64> {
    let Command::LeaseCheckpoints(all) = &entry.command else { return None };
    all.iter().find(|it| it.0 == id).map(|it| it.1)
}

fn seconds(ttl_s: i64) -> Duration {
    Duration::from_secs(ttl_s.unsigned_abs())
}

impl<'a> Case<'a> {
    /// Whether a fault delayed a leader until it was replaced and the lease had expired on its own
    /// clock, and the lease ended when that leader resumed.
    pub fn woken_leader_revoked_the_lease(&self) -> bool {
        let Some((last, (id, ttl_s))) = self.cited().next().and_then(|it| Some((it, promise(it)?)))
        else {
            return false;
        };
        let log = &self.run.internals.committed;
        let expiry = log
            .iter()
            .rfind(|it| it.command == Command::LeaseExpired { id } && it.at <= self.finding.at);
        let (earliest, latest) = match expiry {
            Some(entry) => (entry.at, entry.at),
            None if log.is_empty() => (last.invoked, self.finding.at),
            None => return false,
        };
        let renewals =
            Vec::from_iter(self.earlier().filter(|it| promise(it).is_some_and(|it| it.0 == id)));
        let is_by = |member: MemberIndex, fault: &LastingFault| {
            let led =
                self.leaderships().iter().find(|it| it.member == member && fault.from < it.until);
            let woke = fault
                .felt_until
                .max(led.map(|it| it.until).filter(|it| *it != Time::NEVER).unwrap_or_default());
            let known =
                renewals.iter().rfind(|it| it.completed <= fault.from).unwrap_or(&renewals[0]);
            let expired = known.invoked.after(seconds(ttl_s));
            self.can_mislead(member, fault)
                && self.was_replaced(member, fault)
                && expired <= latest.min(woke.after(IN_PROGRESS))
                && earliest <= woke.after(request_timeout(&self.run.history.settings))
        };
        let mut faults = self.facts().faults.lasting.iter().filter(|it| it.from <= latest);
        !self.is_data_destroyed(renewals[0].invoked)
            && faults.any(|fault| fault.fault.members.iter().any(|it| is_by(*it, fault)))
    }

    /// Whether an empty entry was committed in the middle of a term, in place of a membership
    /// change. Applying such an entry renews all leases, even those that are already being revoked.
    fn renewed_all_leases(&self, during: std::ops::RangeInclusive<Time>) -> bool {
        self.run.internals.committed.array_windows().any(|[before, entry]| {
            entry.command == Command::TermStart
                && entry.term == before.term
                && during.contains(&entry.at)
        })
    }

    /// The race with a keep-alive that explains why the lease ended early, or was reported with too
    /// short a TTL. `None` if no race explains that.
    pub fn lost_race(&self) -> Option<Race> {
        let cited = self.cited().next()?;
        let (id, end) = self.shown_end(cited)?;
        let timeout = request_timeout(&self.run.history.settings);
        let (mut earliest, mut is_shortened) = (Time::NEVER, false);
        let (mut renewed, mut ttl) = (Time::ZERO, Duration::ZERO);
        for renewal in self.earlier().filter(|it| it.completed <= cited.completed) {
            let ttl_s = promise(renewal).filter(|it| it.0 == id).map(|it| it.1);
            let may_renew = renewal.call == Call::LeaseKeepAlive { id }
                && (ttl_s.is_some() || renewal.reply().is_none());
            if ttl_s.is_none() && !may_renew {
                continue;
            }
            let &Operation { invoked, completed, .. } = renewal;
            let leaders = || self.leaderships().iter().filter(|it| it.from <= completed);
            let leads = |member: &MemberIndex| {
                leaders().any(|it| it.member == *member && invoked <= it.until)
            };
            let faults = |kind| {
                self.facts()
                    .faults
                    .of_kind(kind)
                    .filter(|it| it.from <= completed && invoked <= it.felt_until)
            };
            // If a member is slow to apply, a checkpoint from before the keep-alive may be applied
            // during the keep-alive.
            let lags = faults(FaultKind::Stall).chain(faults(FaultKind::Disk)).next().is_some();
            let since = if lags { invoked.before(timeout) } else { invoked };
            // A leader that is transferring its leadership drops the proposal that would clear the
            // checkpoint, so even an old checkpoint stays in effect.
            let hands_over = self
                .facts()
                .processes
                .shutdowns
                .iter()
                .any(|stop| leads(&stop.host) && (stop.from..stop.to).contains(&completed))
                || self.earlier().any(|transfer| {
                    matches!(transfer.call, Call::MoveLeader { .. })
                        && leads(&transfer.member)
                        && !matches!(transfer.outcome, Some(Outcome::Fail(_)))
                        && (invoked.before(timeout)..=completed).contains(&transfer.invoked)
                });
            let since = if hands_over { Time::ZERO } else { since };
            let log = self.run.internals.committed.iter();
            let log = log.filter(|it| (since..=completed).contains(&it.at));
            let saved = Vec::from_iter(log.filter_map(|it| Some((it.at, saved_ttl(it, id)?))));
            let has_waited = faults(FaultKind::Stall).any(|it| it.fault.members.iter().any(leads))
                || saved.iter().any(|it| invoked <= it.0 && it.1 == 0)
                || self.renewed_all_leases(earliest.before(ttl)..=completed);
            // A new leader gives all leases their TTL plus an election timeout. A keep-alive that
            // is sent later than that must be refused.
            let extension = Duration::from_millis(self.run.history.settings.election_timeout_ms);
            let elected = leaders().map(|led| led.from).filter(|from| renewed <= *from);
            let last = elected.map(|from| from.after(extension)).fold(renewed, Time::max);
            let was_alive = invoked <= last.after(ttl);
            if has_waited
                && may_renew
                && was_alive
                && earliest <= completed
                && (earliest.max(invoked)..=completed.after(timeout)).contains(&end)
            {
                return Some(Race::Expiry);
            }
            renewed = renewed.max(completed);
            let Some(ttl_s) = ttl_s else { continue };
            ttl = seconds(ttl_s);
            let uncleared = saved.iter().rev().take_while(|it| it.1 > 0);
            let promised = invoked.after(ttl);
            earliest = uncleared
                .map(|it| it.0.max(invoked).after(seconds(it.1)))
                .fold(promised, Time::min);
            is_shortened = earliest < promised;
        }
        (is_shortened && earliest <= end).then_some(Race::Checkpoint)
    }

    /// The ID of the finding's lease, and the time by which the lease ends according to the wrong
    /// response or log entry.
    fn shown_end(&self, cited: &Operation) -> Option<(i64, Time)> {
        if let Body::LeaseTimeToLive { id, ttl_s: ttl_s @ 0.., .. } = cited.reply()?.body {
            // The remaining TTL is rounded down.
            return Some((id, cited.completed.after(seconds(ttl_s + 1))));
        }
        let (id, _) = promise(cited)?;
        let mut log =
            self.run.internals.committed.iter().rev().filter(|it| it.at <= self.finding.at);
        let end = if self.finding.is_named(Rule::ExpiredEarly.name()) {
            log.find(|it| it.command == Command::LeaseExpired { id })?.at
        } else {
            log.find_map(|it| Some(it.at.after(seconds(saved_ttl(it, id)?))))?
        };
        Some((id, end))
    }

    /// Whether this fault can make the member revoke leases after it was deposed. That depends on
    /// the member's release.
    fn can_mislead(&self, member: MemberIndex, fault: &LastingFault) -> bool {
        let Some(release) =
            self.run.history.process_at(member, fault.from).and_then(|it| it.release)
        else {
            return false;
        };
        // While the disk hangs, the raft timer does not tick, whatever else delays the member.
        let is_stuck = self.facts().faults.of_kind(FaultKind::Hang).any(|hang| {
            hang.fault.members.contains(&member)
                && hang.from <= fault.felt_until
                && fault.from <= hang.to
                && self.was_replaced(member, hang)
        });
        match fault.fault.kind {
            FaultKind::Pause => true,
            FaultKind::Stall | FaultKind::Processor | FaultKind::Disk => !is_stuck,
            FaultKind::Hang => !guards_revocations(release),
            _ => false,
        }
    }

    /// Whether a member became the leader, or a leader restarted, after the cited grant or renewal,
    /// and had served no linearizable request before it reported the lease as gone.
    pub fn leader_had_just_begun(&self) -> bool {
        let (Some(renewal), Some(answer)) = (self.cited().next(), self.cited().last()) else {
            return false;
        };
        let catch_up = catch_up(&self.run.history.settings);
        let is_fresh = |member: MemberIndex, began: Time| {
            let mut own = self.earlier().filter(|it| it.member == member && began <= it.invoked);
            let mut faults = self.facts().faults.lasting.iter();
            let recently = answer.invoked.before(catch_up);
            (renewal.invoked.before(catch_up)..=answer.completed).contains(&began)
                && (recently <= began
                    || faults
                        .any(|it| it.from <= began.after(catch_up) && recently <= it.felt_until))
                && !own.any(|request| {
                    request.call.is_linearizable()
                        && request.reply().is_some()
                        && request.precedes(answer)
                })
        };
        // Without recorded roles, the rule has already required a change of term.
        self.leaderships().is_empty()
            || self.leaderships().iter().any(|led| {
                let restart = self.facts().processes.starts(led.member).find(|at| led.from < *at);
                [led.from].into_iter().chain(restart).any(|began| is_fresh(led.member, began))
            })
    }

    /// The outcomes of the cited keep-alives that were sent to members with the bug.
    fn renewals(&self) -> impl Iterator<Item = &'a Outcome> {
        let renewals = self.cited().filter(|it| matches!(it.call, Call::LeaseKeepAlive { .. }));
        renewals.filter(|it| self.is_affected(it.member, it.completed)).flat_map(|it| &it.outcome)
    }

    /// Whether a cited keep-alive was cancelled, and the member has counted no more keep-alives as
    /// unavailable than it has received. All received keep-alives count, because a client also
    /// cancels the stream after a response.
    pub fn renewal_was_cancelled(&self) -> bool {
        let fits = |page: &Operation| {
            let Some(Body::Metrics(metrics)) = page.body() else {
                return false;
            };
            let own = self.earlier().filter(|renewal| {
                renewal.member == page.member && matches!(renewal.call, Call::LeaseKeepAlive { .. })
            });
            metrics.sum(UNAVAILABLE_RENEWALS) <= Some(own.count() as i64)
        };
        self.renewals().any(is_client_timeout) && self.cited().any(fits)
    }

    pub fn lessor_was_not_primary(&self) -> bool {
        self.renewals().any(|it| match it {
            Outcome::Fail(text) | Outcome::Unknown(text) => text.ends_with(NOT_PRIMARY),
            Outcome::Ok(_) => false,
        })
    }

    pub fn ttl_is_endless(&self) -> bool {
        let mut bodies = self.cited().filter_map(|it| it.body());
        bodies.any(|it| matches!(it, Body::LeaseTimeToLive { ttl_s: TTL_MAX_S.., .. }))
    }
}
