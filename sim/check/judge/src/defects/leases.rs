//! Recognizes the known bugs of etcd that concern leases.

use std::time::Duration;

use detsim_record::{
    Body, Call, Command, Committed, FaultKind, LastingFault, MemberIndex, Operation, Outcome,
    Release, Rule, Time,
};
use detsim_spec::deadlines::{catch_up, request_timeout};
use detsim_spec::model::{NOT_PRIMARY, TTL_MAX_S};
use detsim_spec::outcomes::is_client_timeout;

use super::evidence::{Case, IN_PROGRESS};
use crate::check::UNAVAILABLE_RENEWALS;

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

/// What the grant and the keep-alives so far imply for one lease.
struct LeaseState {
    /// The TTL in the last successful response.
    ttl: Duration,
    /// When the last grant or keep-alive completed, whether or not it was acknowledged.
    renewed: Time,
    /// The earliest time at which the lease can expire on the leader. This is one TTL after the
    /// last acknowledged request was invoked, unless a checkpoint has shortened that.
    earliest_expiry: Time,
    /// Whether a checkpoint has made `earliest_expiry` earlier than the response promised.
    is_shortened: bool,
}

/// A log entry that saves the remaining TTL of a lease.
struct Checkpoint {
    at: Time,
    /// The saved TTL. A keep-alive clears the previous checkpoint by saving 0.
    ttl_s: i64,
}

/// The TTL with which an operation has granted or renewed the lease `id`.
fn promised_ttl(operation: &Operation, id: i64) -> Option<Duration> {
    let (lease, ttl) = operation.renewal()?;
    (lease == id).then_some(ttl)
}

/// The checkpoint that a log entry saves for the lease `id`.
fn checkpoint(entry: &Committed, id: i64) -> Option<Checkpoint> {
    let Command::LeaseCheckpoints(all) = &entry.command else { return None };
    let &(_, ttl_s) = all.iter().find(|(lease, _)| *lease == id)?;
    Some(Checkpoint { at: entry.at, ttl_s })
}

/// A TTL as a duration. The TTLs of grants, renewals and checkpoints are not negative.
fn seconds(ttl_s: i64) -> Duration {
    Duration::from_secs(ttl_s.unsigned_abs())
}

impl<'a> Case<'a> {
    /// Whether a fault delayed a leader until it was replaced and the lease had expired on its own
    /// clock, and the lease ended when that leader resumed.
    pub fn woken_leader_revoked_the_lease(&self) -> bool {
        let Some(cited) = self.cited().next() else { return false };
        let Some((id, ttl)) = cited.renewal() else { return false };
        let log = &self.internals.committed;
        let expiry = log
            .iter()
            .rfind(|it| it.command == Command::LeaseExpired { id } && it.at <= self.finding.at);
        // The lease was revoked between these two times. Only a log shows the exact time.
        let (revoked_from, revoked_by) = match expiry {
            Some(entry) => (entry.at, entry.at),
            None if log.is_empty() => (cited.invoked, self.finding.at),
            None => return false,
        };
        let promises = Vec::from_iter(self.earlier().filter(|it| promised_ttl(it, id).is_some()));
        let Some(first_promise) = promises.first() else { return false };
        let has_revoked = |member: MemberIndex, fault: &LastingFault| {
            let resumed = self.resumed_at(member, fault);
            // The member has missed the renewals since the fault began, so its own deadline for the
            // lease is too early.
            let last_known =
                promises.iter().rfind(|it| it.completed <= fault.from).unwrap_or(first_promise);
            let own_deadline = last_known.invoked.after(ttl);
            // That deadline must have passed at the revocation, and also when the member resumed.
            let had_expired = own_deadline <= revoked_by.min(resumed.after(IN_PROGRESS));
            // The member's proposal cannot take longer than a request's timeout.
            let is_prompt = revoked_from <= resumed.after(request_timeout(&self.history.settings));
            self.can_cause_late_revocation(member, fault)
                && self.was_replaced(member, fault)
                && had_expired
                && is_prompt
        };
        let mut faults = self.facts().faults.lasting.iter().filter(|it| it.from <= revoked_by);
        !self.is_data_destroyed(first_promise.invoked)
            && faults
                .any(|lasting| lasting.fault.members.iter().any(|it| has_revoked(*it, lasting)))
    }

    /// When a leader resumed after a fault: when the fault was over, or when the leader stepped
    /// down if that was later.
    fn resumed_at(&self, member: MemberIndex, fault: &LastingFault) -> Time {
        match self.leaderships().iter().find(|it| it.member == member && fault.from < it.until) {
            Some(led) if led.until != Time::NEVER => fault.felt_until.max(led.until),
            _ => fault.felt_until,
        }
    }

    /// Whether an empty entry was committed in the middle of a term, in place of a membership
    /// change. Applying such an entry renews all leases, even those that are already being revoked.
    fn renewed_all_leases(&self, during: std::ops::RangeInclusive<Time>) -> bool {
        self.internals.committed.array_windows().any(|[before, entry]| {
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
        let mut lease = LeaseState {
            ttl: Duration::ZERO,
            renewed: Time::ZERO,
            earliest_expiry: Time::NEVER,
            is_shortened: false,
        };
        for renewal in self.earlier().filter(|it| it.completed <= cited.completed) {
            let ttl = promised_ttl(renewal, id);
            // A keep-alive without a response may have renewed the lease too.
            let is_keep_alive = renewal.call == Call::LeaseKeepAlive { id };
            let is_unanswered_keep_alive = is_keep_alive && !renewal.has_succeeded();
            if ttl.is_none() && !is_unanswered_keep_alive {
                continue;
            }
            let checkpoints = self.racing_checkpoints(renewal, id);
            let can_race = self.leader_may_have_bug(renewal);
            if is_keep_alive
                && can_race
                && self.was_overtaken_by_expiry(renewal, &lease, &checkpoints, end)
            {
                return Some(Race::Expiry);
            }
            lease.renewed = lease.renewed.max(renewal.completed);
            let Some(ttl) = ttl else { continue };
            lease.ttl = ttl;
            // The race with a checkpoint: the leader applies the checkpoint during the keep-alive,
            // and then restarts the lease with the saved TTL instead of the promised one.
            let promised = renewal.invoked.after(lease.ttl);
            // Only the checkpoints after the last one that saves 0 can still be in effect.
            let uncleared = checkpoints.iter().rev().take_while(|it| it.ttl_s > 0);
            let deadlines = uncleared.map(|it| it.at.max(renewal.invoked).after(seconds(it.ttl_s)));
            lease.earliest_expiry = deadlines.fold(promised, Time::min);
            lease.is_shortened = can_race && lease.earliest_expiry < promised;
        }
        (lease.is_shortened && lease.earliest_expiry <= end).then_some(Race::Checkpoint)
    }

    /// The checkpoints of the lease `id` that the leader may have applied, or failed to clear,
    /// while it served `renewal`.
    fn racing_checkpoints(&self, renewal: &Operation, id: i64) -> Vec<Checkpoint> {
        let &Operation { invoked, completed, .. } = renewal;
        let recently = invoked.before(request_timeout(&self.history.settings));
        let since = if self.is_transferring_during(renewal, recently) {
            // A leader that is transferring its leadership drops the proposal that would clear the
            // checkpoint, so even an old checkpoint stays in effect.
            Time::ZERO
        } else if self
            .faults_during(renewal)
            .any(|it| matches!(it.fault.kind, FaultKind::Stall | FaultKind::Disk))
        {
            // If a member is slow to apply, a checkpoint from before the keep-alive may be applied
            // during the keep-alive.
            recently
        } else {
            invoked
        };
        let log = self.internals.committed.iter().filter(|it| (since..=completed).contains(&it.at));
        log.filter_map(|it| checkpoint(it, id)).collect()
    }

    /// Whether the leader may have been handing over its leadership while it served `renewal`: it
    /// was shutting down, or a client had asked for a transfer at or after `since`.
    fn is_transferring_during(&self, renewal: &Operation, since: Time) -> bool {
        let mut shutdowns = self.facts().processes.shutdowns.iter();
        let is_stopping = shutdowns.any(|stop| {
            self.led_during(stop.host, renewal) && (stop.from..stop.to).contains(&renewal.completed)
        });
        is_stopping
            || self.earlier().any(|transfer| {
                matches!(transfer.call, Call::MoveLeader { .. })
                    && self.led_during(transfer.member, renewal)
                    && !transfer.has_failed()
                    && (since..=renewal.completed).contains(&transfer.invoked)
            })
    }

    /// The race with the expiry: the leader finds the lease alive, the keep-alive is held up, the
    /// lease expires, and the leader still acknowledges the keep-alive. `lease` is the state before
    /// `renewal`, and `end` is when the lease ended according to the finding.
    fn was_overtaken_by_expiry(
        &self,
        renewal: &Operation,
        lease: &LeaseState,
        checkpoints: &[Checkpoint],
        end: Time,
    ) -> bool {
        let &Operation { invoked, completed, .. } = renewal;
        let &LeaseState { ttl, renewed, earliest_expiry, .. } = lease;
        let settings = &self.history.settings;
        // The race needs a stalled leader, a wait for the entry that clears a checkpoint, or a
        // renewal of all leases that revives this lease while it is being revoked.
        let is_stalled = self.faults_during(renewal).any(|LastingFault { fault, .. }| {
            fault.kind == FaultKind::Stall
                && fault.members.iter().any(|it| self.led_during(*it, renewal))
        });
        let had_opportunity = is_stalled
            || checkpoints.iter().any(|it| invoked <= it.at && it.ttl_s == 0)
            || self.renewed_all_leases(earliest_expiry.before(ttl)..=completed);
        // A new leader gives all leases their TTL plus an election timeout. A keep-alive that is
        // sent later than that must be refused.
        let extension = Duration::from_millis(settings.election_timeout_ms);
        let elections =
            self.leaderships().iter().filter(|led| (renewed..=completed).contains(&led.from));
        let restarted = elections.map(|led| led.from.after(extension)).fold(renewed, Time::max);
        let was_alive = invoked <= restarted.after(ttl);
        // The lease can have expired before the response, and its revocation followed promptly.
        let revocation = earliest_expiry.max(invoked)..=completed.after(request_timeout(settings));
        had_opportunity && was_alive && earliest_expiry <= completed && revocation.contains(&end)
    }

    /// Whether the member was the leader at some time during the operation.
    fn led_during(&self, member: MemberIndex, operation: &Operation) -> bool {
        self.leaderships().iter().any(|led| {
            led.member == member
                && led.from <= operation.completed
                && operation.invoked <= led.until
        })
    }

    /// Whether a leader with the bug may have served the operation. That is assumed if no leader is
    /// recorded for that time.
    fn leader_may_have_bug(&self, operation: &Operation) -> bool {
        let members = MemberIndex::below(self.history.members.len());
        let mut leaders = members.filter(|member| self.led_during(*member, operation)).peekable();
        leaders.peek().is_none()
            || leaders.any(|leader| self.is_affected(leader, operation.completed))
    }

    /// The lasting faults whose effects overlap the operation.
    fn faults_during(&self, operation: &Operation) -> impl Iterator<Item = &'a LastingFault> {
        self.facts()
            .faults
            .lasting
            .iter()
            .filter(|it| it.from <= operation.completed && operation.invoked <= it.felt_until)
    }

    /// The ID of the finding's lease, and the time by which the lease ends according to the wrong
    /// response or log entry.
    fn shown_end(&self, cited: &Operation) -> Option<(i64, Time)> {
        if let Body::LeaseTimeToLive { id, ttl_s: ttl_s @ 0.., .. } = cited.reply()?.body {
            // The remaining TTL is rounded down.
            return Some((id, cited.completed.after(seconds(ttl_s + 1))));
        }
        let (id, _) = cited.renewal()?;
        let mut log = self.internals.committed.iter().rev().filter(|it| it.at <= self.finding.at);
        // A lease that expired early ends with the entry of its expiry. Otherwise the finding is
        // about the last checkpoint, and the lease ends when the saved TTL runs out.
        let end = if self.finding.is_named(Rule::ExpiredEarly.name()) {
            log.find(|it| it.command == Command::LeaseExpired { id })?.at
        } else {
            log.find_map(|it| Some(it.at.after(seconds(checkpoint(it, id)?.ttl_s))))?
        };
        Some((id, end))
    }

    /// Whether this fault can make the member revoke leases after it was deposed. That depends on
    /// the member's release.
    fn can_cause_late_revocation(&self, member: MemberIndex, fault: &LastingFault) -> bool {
        let Some(release) = self.history.process_at(member, fault.from).and_then(|it| it.release)
        else {
            return false;
        };
        if self.defect.range_of(release).is_none() {
            return false;
        }
        // While the disk hangs, the raft timer does not tick, whatever else delays the member.
        let is_stuck = self.facts().faults.of_kind(FaultKind::Hang).any(|hang| {
            hang.fault.members.contains(&member)
                && hang.from <= fault.felt_until
                && fault.from <= hang.to
                && self.was_replaced(member, hang)
        });
        match fault.fault.kind {
            // `guards_revocations` helps only while the raft timer has not ticked again, so it does
            // not stop a leader that resumes after a pause or is merely slow.
            FaultKind::Pause => true,
            FaultKind::Stall | FaultKind::Processor | FaultKind::Disk => !is_stuck,
            FaultKind::Hang => !guards_revocations(release),
            _ => false,
        }
    }

    /// Whether a member became the leader, or a leader restarted, around or after the cited grant
    /// or renewal, and may still have been applying its log when it reported the lease as gone.
    pub fn leader_had_just_begun(&self) -> bool {
        let (Some(renewal), Some(answer)) = (self.cited().next(), self.cited().last()) else {
            return false;
        };
        let catch_up = catch_up(&self.history.settings);
        let is_fresh = |member: MemberIndex, began: Time| {
            let is_new = (renewal.invoked.before(catch_up)..=answer.completed).contains(&began);
            // A leader catches up within `catch_up`, unless a fault begins in that time and delays
            // it until shortly before the response.
            let recently = answer.invoked.before(catch_up);
            let mut faults = self.facts().faults.lasting.iter();
            let may_lag = recently <= began
                || faults.any(|it| it.from <= began.after(catch_up) && recently <= it.felt_until);
            // A linearizable response proves that the leader has caught up.
            let mut own = self.earlier().filter(|it| it.member == member && began <= it.invoked);
            let has_caught_up = own.any(|request| {
                request.call.is_linearizable()
                    && request.has_succeeded()
                    && request.precedes(answer)
            });
            is_new && may_lag && !has_caught_up && self.is_affected(member, answer.completed)
        };
        // Without recorded roles, the rule has already required a change of term.
        self.leaderships().is_empty()
            || self.leaderships().iter().any(|led| {
                let restart = self.facts().processes.starts(led.member).find(|at| led.from < *at);
                [led.from].into_iter().chain(restart).any(|began| is_fresh(led.member, began))
            })
    }

    /// The outcomes of the cited keep-alives that were sent to members with the bug.
    fn renewal_outcomes(&self) -> impl Iterator<Item = &'a Outcome> {
        let renewals = self.cited().filter(|it| matches!(it.call, Call::LeaseKeepAlive { .. }));
        renewals.filter(|it| self.is_affected(it.member, it.completed)).flat_map(|it| &it.outcome)
    }

    /// Whether a cited keep-alive was cancelled, and the member has counted no more keep-alives as
    /// unavailable than it has received. All received keep-alives count, because a client also
    /// cancels the stream after a response.
    pub fn renewal_was_cancelled(&self) -> bool {
        let has_plausible_count = |scrape: &Operation| {
            let Some(Body::Metrics(metrics)) = scrape.body() else {
                return false;
            };
            let received = self.earlier().filter(|renewal| {
                renewal.member == scrape.member
                    && matches!(renewal.call, Call::LeaseKeepAlive { .. })
            });
            // A missing gRPC series stands for 0, as it does in the checker `monitoring`.
            metrics.sum(UNAVAILABLE_RENEWALS).unwrap_or(0) <= received.count() as i64
        };
        self.renewal_outcomes().any(is_client_timeout) && self.cited().any(has_plausible_count)
    }

    /// Whether a cited keep-alive failed with the lessor's internal error `NOT_PRIMARY`.
    pub fn lessor_was_not_primary(&self) -> bool {
        self.renewal_outcomes().any(|it| match it {
            Outcome::Fail(text) | Outcome::Unknown(text) => text.ends_with(NOT_PRIMARY),
            Outcome::Ok(_) => false,
        })
    }

    /// Whether a cited response has the TTL that the lessor gives to leases while its member is not
    /// the leader. The release of the responding member is not checked, because that member may
    /// have forwarded the request to a leader with the bug.
    pub fn ttl_is_endless(&self) -> bool {
        let mut bodies = self.cited().filter_map(|it| it.body());
        bodies.any(|it| matches!(it, Body::LeaseTimeToLive { ttl_s: TTL_MAX_S.., .. }))
    }
}
