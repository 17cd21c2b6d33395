//! Runs on until nothing is pending: the survivors serve steadily, the watches have caught up, and
//! abandoned leases have expired. Each wait lasts at most until its rule's deadline has passed, so
//! a healthy run stays short, and the record of a stuck one shows the violation.
//!
//! Only simulated worlds wait like this, since it costs them no real time.

use std::time::Duration;

use detsim_judge::check::{Checker, bounds, is_no_space_error, pending};
use detsim_language::fault::LinkQuality;
use detsim_record::{
    Alarm, Awaited, Body, Call, MemberIndex, Observed, Operation, Outcome, Policy, QuietPeriod,
    Reply, Time, Wait,
};

use super::converge::{is_denial, probe_read};
use super::member::Role;
use super::runner::{Runner, Stop};
use super::traffic::LOGGED_OUT;

/// How long watches stay open after the last operation at least, to show events that are not due.
const DELIVERY: Duration = Duration::from_secs(2);
/// How often the runner looks at watches and leases. etcd looks for expired leases this often.
const POLL: Duration = Duration::from_millis(500);
/// The refusal of every read while a `CORRUPT` alarm is raised.
const CORRUPT: &str = "etcdserver: corrupt cluster";

impl Runner<'_> {
    /// Ends a script that has run to its end, waiting for what its checkers need.
    pub(super) fn quiesce(&mut self, policy: &Policy) -> Result<(), Stop> {
        let is_last = |it: &QuietPeriod| Some(it.healed) == self.history.healed;
        if self.history.quiet_periods.last().is_some_and(is_last) {
            self.read_after_loss(policy)?;
            return self.await_expiries(policy);
        }
        // Those of an earlier `converge` say nothing about the faults since.
        self.history.survivors.clear();
        let quorums = match self.quorums() {
            Ok(quorums) => quorums,
            Err(why) => {
                self.execution.limits.push(format!("recovery at the end of the run: {why}"));
                return self.read_after_loss(policy);
            }
        };
        let (healed, due) =
            (self.undisturbed_since(), self.world.now().after(self.recovery_bound()));
        for quorum in quorums.iter().filter(|_| policy.checks(Checker::Recovery.name())) {
            if !self.await_service(quorum, self.election() * 2, due)? {
                return Ok(());
            }
            self.pass_until(due, &mut |runner| runner.is_level(quorum))?;
        }
        self.read_after_loss(policy)?;
        if self.quorums().is_ok_and(|now| now == quorums) {
            self.await_expiries(policy)?;
            let (until, survivors) = (self.world.now(), quorums.concat());
            self.history.quiet_periods.push(QuietPeriod { healed, until, survivors });
        }
        Ok(())
    }

    /// The survivors of each cluster that must make progress now, or why none must.
    fn quorums(&self) -> Result<Vec<Vec<MemberIndex>>, String> {
        if self.world.simulation().is_none() {
            return Err("this world waits for it only in `converge`".to_owned());
        }
        if self.faults.any && self.history.healed.is_none() {
            return Err("a fault was not healed".to_owned());
        }
        self.faults.usual.values().try_for_each(|link| self.check_link(link))?;
        let quorum = |cluster: &Vec<MemberIndex>| {
            let survivors = self.survivors(cluster)?;
            match survivors.iter().find(|it| self.may_be_misconfigured(**it)) {
                Some(it) => Err(format!(
                    "the flags of {} may keep it out of its cluster",
                    self.members[*it].name
                )),
                None => Ok(survivors),
            }
        };
        let mut quorums: Vec<_> = self.clusters().iter().map(quorum).collect();
        if quorums.iter().any(Result::is_ok) {
            quorums.retain(Result::is_ok);
        }
        quorums.into_iter().collect()
    }

    /// Says why a usual link is too slow for the bounds of recovery, if it is.
    fn check_link(&self, link: &LinkQuality) -> Result<(), &'static str> {
        // Raft needs round trips well within an election timeout (Raft paper, section 5.6).
        if link.latency.1 * 2 >= self.election() {
            return Err("a usual round trip takes an election timeout");
        }
        if link.bandwidth > 0
            && bounds::transfer(&self.history, link.bandwidth) > self.recovery_bound()
        {
            return Err("a usual link cannot carry the data within `option recovery=`");
        }
        Ok(())
    }

    /// Whether a member's flags may keep it out of its cluster, as a script can intend.
    fn may_be_misconfigured(&self, member: MemberIndex) -> bool {
        let own = || self.history.processes.iter().filter(|it| it.member == member);
        let Some((first, last)) = own().next().zip(own().next_back()) else { return true };
        let mut places =
            last.flags.iter().filter(|it| it.0.ends_with("-dir") || it.0.ends_with("-urls"));
        let joins = || own().any(|it| it.flag("initial-cluster-state") == Some("existing"));
        places.any(|it| !first.flags.contains(it)) || self.members[member].is_joining && !joins()
    }

    /// Reads once, and lists the leases, if only that can show what a quorum's disks have lost.
    fn read_after_loss(&mut self, policy: &Policy) -> Result<(), Stop> {
        let lists =
            policy.checks(Checker::Leases.name()) && pending::may_have_lost_leases(&self.history);
        let reads = policy.checks(Checker::Linearizability.name())
            && pending::has_unread_loss(&self.history);
        if reads || lists {
            // A list is served from local state, which the read brings up to date.
            let member = self.any_ready(None);
            for call in [probe_read()].into_iter().chain(lists.then_some(Call::LeaseLeases)) {
                self.ask(member, call, self.probe_timeout())?;
            }
        }
        Ok(())
    }

    /// From when a script without `converge` has left the cluster alone. A run that had no fault to
    /// recover from may have overloaded it on purpose, so there that is when its clients stopped.
    fn undisturbed_since(&self) -> Time {
        let history = &self.history;
        let is_server = |host: &MemberIndex| history.app_on(*host).is_none();
        let event = history.nemesis_events.iter().rfind(|it| it.members.iter().any(is_server));
        let requests = history.operations.iter().filter(|it| {
            is_administrative(it) || it.outcome.as_ref().is_some_and(is_no_space_error)
        });
        let times =
            requests.map(|it| it.completed.min(self.world.now())).chain(event.map(|it| it.at));
        let last = times.fold(self.last_expected_error, Time::max);
        let stopped = || history.waits.last().map(|it| it.from).filter(|from| *from >= last);
        history.healed.or_else(stopped).unwrap_or(self.world.now()).max(last)
    }

    pub(super) fn election(&self) -> Duration {
        Duration::from_millis(self.history.settings.election_timeout_ms)
    }

    pub(super) fn recovery_bound(&self) -> Duration {
        Duration::from_millis(self.history.settings.recovery_within_ms)
    }

    fn note_wait(&mut self, what: Awaited, members: Vec<MemberIndex>, from: Time) {
        self.history.waits.push(Wait { what, members, from, until: self.world.now() });
    }

    /// Waits for a stretch of time in which each survivor answers a read, no request to one fails,
    /// and none changes its term or leader. The last stretch that is tried begins after `due`.
    /// Returns false if the cluster refuses the script's client, so that its probes show nothing.
    pub(super) fn await_service(
        &mut self,
        survivors: &[MemberIndex],
        stretch: Duration,
        due: Time,
    ) -> Result<bool, Stop> {
        loop {
            let mut survivors = survivors.to_vec();
            survivors.retain(|it| self.is_awake(*it) && self.members[*it].role == Role::Voter);
            let (from, before) = (self.world.now(), self.leadership(&survivors));
            let mut unanswered = None;
            for &member in &survivors {
                match self.ask(member, probe_read(), self.probe_timeout())?.outcome {
                    Outcome::Ok(_) => {}
                    // The rules decide whether the member had to know the token.
                    Outcome::Fail(text) if text.contains(LOGGED_OUT) => {}
                    ref outcome @ Outcome::Fail(ref text)
                        if text == CORRUPT || is_denial(outcome) =>
                    {
                        self.execution
                            .limits
                            .push(format!("recovery: its probe is refused with {text:?}"));
                        return Ok(false);
                    }
                    Outcome::Fail(_) | Outcome::Unknown(_) => unanswered = Some(member),
                }
            }
            self.pass(stretch.max(Duration::from_millis(50)))?;
            if unanswered.is_none()
                && before == self.leadership(&survivors)
                && !pending::has_failed_request(&self.history, &survivors, from)
            {
                self.note_wait(Awaited::Service, survivors, from);
                return Ok(true);
            }
            if from >= due {
                if let Some(member) = unanswered {
                    let (state, name) = (self.state(), &self.members[member].name);
                    let what = format!(
                        "no linearizable read succeeds through {name} within `option recovery=`: \
                         {state}"
                    );
                    self.observe(Observed::NoRecovery(survivors), what);
                }
                return Ok(true);
            }
        }
    }

    /// The term and the leader of each of these members.
    fn leadership(&mut self, members: &[MemberIndex]) -> Vec<(u64, Option<MemberIndex>)> {
        let statuses = members.iter().map(|member| self.world.status(*member));
        statuses.map(|it| (it.term, it.leader)).collect()
    }

    /// Waits until the survivors' watches have every acknowledged change. No request is under way.
    pub(super) fn await_delivery(&mut self) -> Result<(), Stop> {
        let from = self.world.now();
        self.pass(DELIVERY)?;
        let Ok(survivors) = self.quorums().map(|it| it.concat()) else { return Ok(()) };
        // A restart may have outlasted the last request.
        let from = from.max(self.history.healed.unwrap_or_default());
        let due = from.after(self.recovery_bound());
        while self.world.now() <= due
            && pending::has_lagging_watch(&self.history, &survivors, from, self.world.now())
        {
            self.pass(POLL)?;
        }
        self.note_wait(Awaited::Delivery, survivors, from);
        Ok(())
    }

    fn has_corrupt_alarm(&mut self, member: MemberIndex) -> Result<bool, Stop> {
        Ok(match self.ask(member, Call::AlarmList, self.probe_timeout())?.outcome {
            Outcome::Ok(Reply { body: Body::Alarms(raised), .. }) => {
                raised.iter().any(|it| it.alarm == Alarm::Corrupt)
            }
            _ => false,
        })
    }

    /// Lists the leases until those that were about to expire are gone.
    fn await_expiries(&mut self, policy: &Policy) -> Result<(), Stop> {
        if self.world.simulation().is_none() || !policy.checks(Checker::Leases.name()) {
            return Ok(());
        }
        let from = self.world.now();
        let (abandoned, due) = pending::abandoned_leases(&self.history, from);
        if abandoned.is_empty() {
            return Ok(());
        }
        loop {
            let is_last = self.world.now() > due;
            let member = self.leader().unwrap_or_else(|| self.any_ready(None));
            let is_over = match self.ask(member, Call::LeaseLeases, self.probe_timeout())?.outcome {
                Outcome::Ok(Reply { body: Body::LeaseLeases { ids }, .. }) => {
                    !ids.iter().any(|id| abandoned.contains(id))
                }
                outcome => is_denial(&outcome),
            };
            if !is_over && is_last && self.has_corrupt_alarm(member)? {
                let what = "leases: whether they expire, since a CORRUPT alarm forbids revokes";
                self.execution.limits.push(what.to_owned());
                return Ok(());
            }
            if is_over || is_last {
                self.note_wait(Awaited::Expiry, vec![member], from);
                return Ok(());
            }
            self.pass(POLL)?;
        }
    }
}

/// Whether an operation may interrupt the service of other clients by design.
fn is_administrative(operation: &Operation) -> bool {
    use Call::{AlarmDisarm, AlarmRaise, Auth, Defragment, MoveLeader};
    let call = &operation.call;
    call.is_membership_change()
        || matches!(call, MoveLeader { .. } | Auth(_) | AlarmRaise(_) | AlarmDisarm(_) | Defragment)
}
