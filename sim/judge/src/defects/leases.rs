//! Recognizes the known etcd defects of leases.

use std::time::Duration;

use detsim_record::{
    Body, Call, Command, FaultKind, LastingFault, MemberIndex, Operation, Outcome, Release, Time,
};

use super::evidence::{Case, IN_PROGRESS};
use crate::check::UNAVAILABLE_RENEWALS;
use crate::check::bounds::{catch_up, request_timeout};
use crate::check::support::completion::is_client_timeout;
use crate::model::NOT_PRIMARY;

/// etcd's longest TTL in seconds (`MaxLeaseTTL`).
const TTL_MAX_S: i64 = 9_000_000_000;

/// Whether a leader of this release revokes nothing while its raft loop is stuck on the disk
/// (etcd-io/etcd#17465 and #17425).
fn guards_revocations(release: Release) -> bool {
    release >= Release { minor: 5, patch: 13 } || release.minor == 4 && release.patch >= 31
}

impl<'a> Case<'a> {
    /// Whether a leader was held up until it was replaced and the lease had expired on its own
    /// clock, and the lease ended when that leader woke up.
    pub fn woken_leader_revoked_the_lease(&self) -> bool {
        let lease = |operation: &Operation| match operation.reply()?.body {
            Body::LeaseGrant { id, ttl_s } | Body::LeaseKeepAlive { id, ttl_s: ttl_s @ 1.. } => {
                Some((id, ttl_s))
            }
            _ => None,
        };
        let Some((last, (id, ttl_s))) = self.cited().next().and_then(|it| Some((it, lease(it)?)))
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
            Vec::from_iter(self.earlier().filter(|it| lease(it).is_some_and(|it| it.0 == id)));
        let is_by = |member: MemberIndex, fault: &LastingFault| {
            let led =
                self.leaderships().iter().find(|it| it.member == member && fault.from < it.until);
            let woke = fault
                .felt_until
                .max(led.map(|it| it.until).filter(|it| *it != Time::NEVER).unwrap_or_default());
            let known =
                renewals.iter().rfind(|it| it.completed <= fault.from).unwrap_or(&renewals[0]);
            let expired = known.invoked.after(Duration::from_secs(ttl_s.unsigned_abs()));
            self.can_mislead(member, fault)
                && self.was_replaced(member, fault)
                && expired <= latest.min(woke.after(IN_PROGRESS))
                && earliest <= woke.after(request_timeout(&self.run.history.settings))
        };
        let mut faults = self.facts().faults.lasting.iter().filter(|it| it.from <= latest);
        !self.is_data_destroyed(renewals[0].invoked)
            && faults.any(|fault| fault.fault.members.iter().any(|it| is_by(*it, fault)))
    }

    /// Whether a checkpoint of a lease was logged during the cited keep-alive, and the lease then
    /// lasted for as long as that checkpoint says.
    pub fn checkpoint_shortened_the_renewal(&self) -> bool {
        let Some(renewal) = self.cited().next() else { return false };
        let Some(&Body::LeaseKeepAlive { id, ttl_s }) = renewal.reply().map(|it| &it.body) else {
            return false;
        };
        let later = self.run.internals.committed.iter().filter(|it| renewal.invoked <= it.at);
        let expiry = later.clone().find(|it| it.command == Command::LeaseExpired { id });
        let Some(expiry) = expiry.filter(|it| it.at <= self.finding.at) else { return false };
        later.filter(|it| it.at <= renewal.completed).any(|entry| {
            let Command::LeaseCheckpoints(all) = &entry.command else { return false };
            let mut own = all.iter().filter(|it| it.0 == id && (1..ttl_s).contains(&it.1));
            own.any(|it| entry.at.after(Duration::from_secs(it.1.unsigned_abs())) <= expiry.at)
        })
    }

    /// Whether a fault can make a member of its release revoke leases after it was deposed.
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
    /// and had served no linearizable request before the answer that denies the lease.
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
                && !own.any(|it| {
                    it.call.is_linearizable() && it.reply().is_some() && it.precedes(answer)
                })
        };
        // Without recorded roles, the rule has already required a change of term.
        self.leaderships().is_empty()
            || self.leaderships().iter().any(|led| {
                let restart = self.facts().processes.starts(led.member).find(|at| led.from < *at);
                [led.from].into_iter().chain(restart).any(|began| is_fresh(led.member, began))
            })
    }

    /// How the cited keep-alives have ended on members with the defect.
    fn renewals(&self) -> impl Iterator<Item = &'a Outcome> {
        let renewals = self.cited().filter(|it| matches!(it.call, Call::LeaseKeepAlive { .. }));
        renewals.filter(|it| self.is_affected(it.member, it.completed)).flat_map(|it| &it.outcome)
    }

    /// Whether a member has counted no more keep-alives as unavailable than have gone unanswered,
    /// and a cited one was cancelled.
    pub fn renewal_was_cancelled(&self) -> bool {
        let fits = |page: &Operation| {
            let Some(Body::Metrics(metrics)) = page.reply().map(|it| &it.body) else {
                return false;
            };
            let own = self.earlier().filter(|it| {
                it.member == page.member && matches!(it.call, Call::LeaseKeepAlive { .. })
            });
            metrics.sum(UNAVAILABLE_RENEWALS)
                <= Some(own.filter(|it| it.reply().is_none()).count() as i64)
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
        let mut bodies = self.cited().filter_map(|it| Some(&it.reply()?.body));
        bodies.any(|it| matches!(it, Body::LeaseTimeToLive { ttl_s: TTL_MAX_S.., .. }))
    }
}
