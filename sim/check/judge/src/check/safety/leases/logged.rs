//! Checks the expiries and checkpoints of leases that a leader writes to the log. The log shows an
//! early expiry even if no client asks for the lease in time. A checkpoint must save the remaining
//! TTL, and later leaders must respect it.

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_record::{Body, Call, Command, Committed, OpId, Operation, Rule, ServerProcess, Time};

use super::Leases;
use super::lifetime::Lifetime;
use crate::check::gaps::Gap;
use crate::check::report::Report;
use crate::check::support::progress::Progress;

impl Leases<'_> {
    /// Follows each lease through the log, and checks its checkpoints and its expiry.
    pub(super) fn check_log(
        &self,
        log: &Progress<'_>,
        lifetimes: &[Lifetime<'_>],
        report: &mut Report,
    ) {
        let by_grant: BTreeMap<OpId, _> = lifetimes.iter().map(|it| (it.grant.id, it)).collect();
        let mut live: BTreeMap<i64, &Lifetime<'_>> = BTreeMap::new();
        for entry in &log.internals.committed {
            match &entry.command {
                Command::LeaseCheckpoints(all) => {
                    // A checkpoint of 0 saves no TTL: it clears an earlier checkpoint.
                    for (id, left_s) in all.iter().filter(|(_, left_s)| *left_s > 0) {
                        let Some(lifetime) = live.get(id) else { continue };
                        let left = Duration::from_secs(left_s.unsigned_abs());
                        self.check_checkpoint(lifetime, entry, left, report);
                        self.check_later_ttls(log, lifetime, entry, left, report);
                    }
                }
                _ if !log.effect(entry.index).has_succeeded => {}
                Command::Client(Call::LeaseGrant { id, .. }) => {
                    if let Some(&lifetime) = entry.op.and_then(|op| by_grant.get(&op)) {
                        live.insert(*id, lifetime);
                    }
                }
                Command::Client(Call::LeaseRevoke { id }) => {
                    live.remove(id);
                }
                Command::LeaseExpired { id } => {
                    if let Some(lifetime) = live.remove(id) {
                        self.check_expiry(lifetime, entry, report);
                    }
                }
                _ => {}
            }
        }
    }

    /// The last grant or renewal that was acknowledged by the time `by`, and whose TTL reaches
    /// beyond `end`.
    fn last_promise<'a>(
        &self,
        lifetime: &Lifetime<'a>,
        by: Time,
        end: Time,
    ) -> Option<&'a Operation> {
        let mut renewals = lifetime.renewals_by(by);
        renewals.rfind(|it| end < self.earliest_expiry(lifetime, self.terms.counts_from(it), end))
    }

    /// Checks that no acknowledged TTL reaches beyond the entry that expires the lease.
    fn check_expiry(&self, lifetime: &Lifetime<'_>, entry: &Committed, report: &mut Report) {
        report.count(&[Rule::ExpiredEarly], 1);
        // A renewal that is acknowledged after the expiry was logged has also promised the full
        // TTL.
        let Some(last) = self.last_promise(lifetime, Time::NEVER, entry.at) else { return };
        // If a client has seen this expiry, it has been reported already.
        if !lifetime.renewals.iter().any(|it| report.cites(Rule::ExpiredEarly, it)) {
            let text = format!(
                "log entry {} revokes lease {} as expired, although {last} promised the lease a \
                 TTL of {} s that had not run out by then",
                entry.index,
                lifetime.id,
                lifetime.ttl.as_secs()
            );
            report.find_timed(Rule::ExpiredEarly, last, entry.at.max(last.completed), text);
        }
    }

    /// The earliest time at which the leader can have proposed a checkpoint. Later renewals may
    /// have overtaken the checkpoint on its way to the log.
    fn earliest_proposal(&self, entry: &Committed) -> Time {
        // Without faults, a proposal takes at most one request timeout to reach the log. A fault
        // that was active within that time may have held it back since the fault began.
        let timeout = self.health.bounds.request_timeout();
        let faults = self.health.during(entry.at.before(timeout), entry.at).map(|it| it.from);
        // A window that begins with the run is that of a member which has not started yet. Such a
        // member delays nothing.
        faults.filter(|from| *from > Time::ZERO).fold(entry.at, Time::min).before(timeout)
    }

    /// Checks that a checkpoint saves at least the promised remaining TTL, and at most the whole
    /// TTL.
    fn check_checkpoint(
        &self,
        lifetime: &Lifetime<'_>,
        entry: &Committed,
        left: Duration,
        report: &mut Report,
    ) {
        report.count(&[Rule::TtlTooShort, Rule::WrongTtl], 1);
        let (rule, last) = match self.last_promise(
            lifetime,
            self.earliest_proposal(entry),
            entry.at.after(left),
        ) {
            Some(last) => (Rule::TtlTooShort, last),
            None if left > lifetime.ttl => (Rule::WrongTtl, lifetime.grant),
            None => return,
        };
        let text = format!(
            "log entry {} checkpoints a remaining TTL of {} s for lease {}, {} ms after {last} \
             gave the lease {} s",
            entry.index,
            left.as_secs(),
            lifetime.id,
            entry.at.since(last.invoked).as_millis(),
            lifetime.ttl.as_secs()
        );
        report.find_timed(rule, last, entry.at, text);
    }

    /// Whether a member may have lost a checkpoint by a time. While any member is older than 3.6,
    /// all keep checkpoints only in memory, and lose them when they start or install a snapshot.
    fn may_have_forgotten(&self, checkpoint: &Committed, by: Time) -> bool {
        let processes = &self.health.history.processes;
        // A member logs that it has installed a snapshot only afterwards.
        let until = by.after(self.health.bounds.election());
        let has_loaded = |process: &ServerProcess| {
            (checkpoint.at..=by).contains(&process.started)
                || self.health.start_or_install_time(process.member, checkpoint.at, until).is_some()
        };
        processes.iter().any(|it| it.minor().is_some_and(|minor| minor < 6))
            && processes.iter().any(has_loaded)
    }

    /// Checks that no leader reports more time for a lease than its checkpoint saved, until the
    /// next renewal. It reports only the first such response.
    fn check_later_ttls(
        &self,
        log: &Progress<'_>,
        lifetime: &Lifetime<'_>,
        entry: &Committed,
        left: Duration,
        report: &mut Report,
    ) {
        let bounds = &self.health.bounds;
        let proposed = self.earliest_proposal(entry);
        // A renewal restores the whole TTL, so only the responses before the next one count.
        // An unacknowledged renewal may take effect at any later time, however early it was sent.
        let sure =
            lifetime.renewals.iter().filter(|it| it.completed >= proposed).map(|it| it.invoked);
        let renewed =
            sure.chain(lifetime.doubtful.iter().map(|it| it.invoked)).min().unwrap_or(Time::NEVER);
        // The saved TTL gets the same allowances as a whole TTL does in `Bounds::lease_life`,
        // including the time that a new leader adds.
        let most = left + bounds.lease_extension() + bounds.lease_removal();
        for answer in lifetime.sightings.iter().map(|it| it.operation) {
            if let Some(&Body::LeaseTimeToLive { ttl_s, .. }) = answer.body()
                && entry.index <= log.committed(answer.invoked)
                && answer.completed < renewed
                && ttl_s > most.as_secs() as i64
            {
                if self.may_have_forgotten(entry, answer.completed) {
                    return report.gap(Gap::ForgottenCheckpoint);
                }
                let fact = format!(
                    "reports a remaining TTL of {ttl_s} s, although log entry {} has \
                     checkpointed only {} s",
                    entry.index,
                    left.as_secs()
                );
                return report.blame(Rule::WrongTtl, answer, fact);
            }
        }
    }
}
