//! Computes the cluster's health over a run, once for all checkers: when faults affect each member
//! or link, when the cluster must recover, and when each member has a working leader.
//!
//! Checkers ask this module whether a member was healthy, instead of reading the faults themselves.
//! They get either the time from which a requirement applies, or a `Waiver`: the exemption that
//! lifts the requirement, with the time of its cause.

mod load;
mod periods;
mod service;
mod windows;

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::time::Duration;

use detsim_record::{
    Exemption, History, Internals, Leadership, MemberIndex, Operation, PerMember, QuietPeriod,
    RaftRole, RaftState, Time, Waiver,
};
use detsim_spec::deadlines::Bounds;

pub(super) use self::periods::Needs;
pub(super) use self::service::Span;
pub(super) use self::windows::{Scope, Window};
use crate::check::liveness::SpaceEstimate;
use crate::check::support::real_time::HighestRevisions;

/// The health of one cluster.
pub struct Health<'a> {
    pub(super) history: &'a History,
    pub(super) internals: Option<&'a Internals>,
    /// The deadlines that apply when no exemption does.
    pub(super) bounds: Bounds,
    /// The periods in which members led, ordered by their beginnings. Empty without internals.
    pub(super) leaderships: Vec<Leadership>,
    /// The exemptions that the scenario has turned off.
    withheld: &'a [Exemption],
    /// The periods in which exemptions apply, ordered by their beginnings.
    windows: Vec<Window>,
    /// By member, the windows in which its clients lose their connections, ordered by their ends.
    disconnections: Vec<Vec<Window>>,
    /// The windows of `BitRot`, which are looked up for every applied entry.
    rotten: Vec<Window>,
    /// The periods without faults in which a quorum is running, in order. They include the one at
    /// the end of the run.
    pub(super) recovery_periods: Vec<QuietPeriod>,
    /// For each member, when it had which working leader. The spans follow each other without
    /// gaps. Empty without internals.
    spans: Vec<Vec<Span>>,
    /// The voters in each member's configuration, in time order. Empty without internals.
    configurations: Vec<service::Voters>,
    /// For each member, when it need not serve. Computed only if a request was late or failed.
    excuses: OnceCell<Vec<periods::Excuses>>,
    /// The cache of [`Health::full_streams`].
    full_streams: OnceCell<Vec<Window>>,
    /// The cache of [`Health::backlogs`].
    backlogs: OnceCell<Vec<(Time, Time)>>,
    /// When clients first saw each revision.
    pub(super) acknowledged: HighestRevisions<'a>,
    /// The cache of [`Health::space`].
    space: OnceCell<SpaceEstimate>,
}

impl<'a> Health<'a> {
    /// Computes the health from the history, and from the members' internal state if it was
    /// recorded. The `withheld` exemptions get no windows. A method such as [`Health::no_leader`]
    /// may still name one as a cause, and [`Health::grants`] says whether it is turned on.
    pub fn of(
        history: &'a History,
        internals: Option<&'a Internals>,
        withheld: &'a [Exemption],
    ) -> Health<'a> {
        let mut windows = windows::all(history, internals);
        windows.retain(|window| !withheld.contains(&window.exemption));
        let disconnections = history.members.indices().map(|member| {
            let mut own: Vec<Window> =
                windows.iter().filter(|window| window.disconnects(member)).copied().collect();
            own.sort_by_key(|window| window.until);
            own
        });
        let mut health = Health {
            history,
            internals,
            bounds: Bounds::of(history, internals),
            leaderships: history.facts().leaderships(internals.map_or(&[], |seen| &seen.raft)),
            withheld,
            disconnections: disconnections.collect(),
            rotten: windows
                .iter()
                .filter(|window| window.exemption == Exemption::BitRot)
                .copied()
                .collect(),
            windows,
            recovery_periods: recovery_periods(history, withheld),
            spans: Vec::new(),
            excuses: OnceCell::new(),
            full_streams: OnceCell::new(),
            backlogs: OnceCell::new(),
            acknowledged: HighestRevisions::of_all(history),
            space: OnceCell::new(),
            configurations: Vec::new(),
        };
        if let Some(internals) = internals {
            health.configurations = service::configurations(history, internals);
            health.spans = service::spans(&health, &health.windows, internals);
        }
        health
    }

    /// A waiver for a cause that happened at `since`. `None` if the scenario has turned the
    /// exemption off.
    pub(super) fn grant(&self, exemption: Exemption, since: Time) -> Option<Waiver> {
        self.grants(exemption).then_some(exemption.since(since))
    }

    /// Whether the exemption is turned on in this run.
    pub(super) fn grants(&self, exemption: Exemption) -> bool {
        !self.withheld.contains(&exemption)
    }

    /// Whether the operation went to a real etcd. detcd has no release, and does not get the
    /// excuses that are for etcd's quirks.
    pub(super) fn is_served_by_etcd(&self, operation: &Operation) -> bool {
        self.history.process_of(operation).is_some_and(|process| process.release.is_some())
    }

    /// An upper bound on the database space that the run's puts take.
    pub(super) fn space(&self) -> &SpaceEstimate {
        let internals = self.internals.filter(|internals| !internals.is_inferred);
        self.space.get_or_init(|| SpaceEstimate::of(self.history, internals))
    }

    /// Why a request need not have been answered by `until`, although more than the `allowed` time
    /// has passed. The time counts only once the member has had one working leader for long enough
    /// to catch up. If the voters are not known, the result is always a waiver.
    pub(super) fn postponement(
        &self,
        operation: &Operation,
        allowed: Duration,
        until: Time,
    ) -> Option<Waiver> {
        let Operation { ref call, invoked, member, .. } = *operation;
        let mut cause = None;
        let spans = if self.knows_voters() { self.spans_from(member, invoked) } else { &[] };
        for span in spans.iter().take_while(|span| span.since <= until) {
            // A proposal that was sent before the span became reliable may be lost. Its request
            // then ends only when it times out, which takes the `extra` time.
            let may_be_lost = invoked < span.reliable_since && call.is_proposal();
            let extra = if may_be_lost { self.bounds.lost_proposal() } else { Duration::ZERO };
            let caught_up = span.since.after(self.bounds.catch_up());
            let due = caught_up.max(invoked).after(allowed + extra);
            match span.term {
                Err(waiver) => cause = cause.or(Some(waiver)),
                // If the proposal of a membership change is lost, the call hangs until its client
                // gives up.
                Ok(_)
                    if may_be_lost
                        && call.is_membership_change()
                        && self.grants(Exemption::MembershipChange) =>
                {
                    return Some(Exemption::MembershipChange.since(invoked));
                }
                // The member had a working leader for the whole allowed time, so nothing excuses
                // it.
                Ok(_) if due < span.until.min(until) => return None,
                Ok(_) => {}
            }
        }
        // Without another cause, the leader changed between two spans that follow each other
        // directly.
        cause.or(Some(self.no_leader(until)))
    }

    /// The windows that overlap `from..=to`.
    pub(super) fn during(&self, from: Time, to: Time) -> impl Iterator<Item = &Window> {
        let begun = self.windows.partition_point(|window| window.from <= to);
        self.windows[..begun].iter().filter(move |window| window.until >= from)
    }

    /// Whether a fault, or links or disks that are too slow, may have held back a proposal at some
    /// time in `from..=to`.
    pub(super) fn may_delay_proposals(&self, from: Time, to: Time) -> bool {
        // The window of a first start never ends if that member is never started.
        let delays = |window: &Window| window.impairs() && window.exemption != Exemption::Starting;
        let is_slow = |window: &Window| {
            window.exemption == Exemption::SlowHardware && window.from <= to && from <= window.until
        };
        self.during(from, to).any(delays)
            || (self.grants(Exemption::SlowHardware) && load::overloads(self).iter().any(is_slow))
    }

    /// The fault that delayed a member's timers, or its responses on their way to clients, in
    /// `from..=to`.
    pub(super) fn delay(&self, member: MemberIndex, from: Time, to: Time) -> Option<Waiver> {
        use Exemption::{ClockDrift, DegradedLink, Partition, Paused, SlowProcessor};
        let delays = |window: &&Window| match window.exemption {
            Paused | SlowProcessor | ClockDrift => window.scope == Scope::Member(member),
            Partition | DegradedLink => window.scope == Scope::link(Some(member), None),
            _ => false,
        };
        self.during(from, to).find(delays).map(Window::waiver)
    }

    /// `BitRot`, if a value in the member's database was corrupt at some time in `from..=to`. A
    /// bit that was flipped exactly at `to` does not count.
    pub(super) fn bit_rot(&self, member: MemberIndex, from: Time, to: Time) -> Option<Waiver> {
        let mut windows = self.rotten.iter().filter(|window| window.scope == Scope::Member(member));
        windows.find(|window| window.from < to && from <= window.until).map(Window::waiver)
    }

    /// Among the windows in which the clients of the operation's member lose their connections, the
    /// first to end at or after the invocation. It may begin after the operation has completed.
    pub(super) fn disconnection(&self, operation: &Operation) -> Option<&Window> {
        let own = self.disconnections.at(operation.member)?;
        own.get(own.partition_point(|window| window.until < operation.invoked))
    }

    /// `DeadConnection`, if the operation's connection died by `until` without its client being
    /// notified.
    pub(super) fn dead_connection(&self, operation: &Operation, until: Time) -> Option<Waiver> {
        let open = operation.invoked..=until.min(operation.completed);
        let mut own = self.disconnections.at(operation.member)?.iter();
        let dead = own.find(|window| {
            window.exemption == Exemption::DeadConnection && open.contains(&window.from)
        });
        dead.map(Window::waiver)
    }

    /// A time in `from..=to` at which a member started or installed a snapshot. `None` if it did
    /// neither, or if internals were not recorded.
    pub(super) fn start_or_install_time(
        &self,
        member: MemberIndex,
        from: Time,
        to: Time,
    ) -> Option<Time> {
        let internals = self.internals?;
        let mut loads = internals.loads().chain(internals.installs.iter().copied());
        loads.find(|(host, at)| *host == member && (from..=to).contains(at)).map(|(_, at)| at)
    }

    /// The recovery period that contains `at`, if the member is one of those that must recover in
    /// it.
    pub(super) fn recovery_period(&self, member: MemberIndex, at: Time) -> Option<&QuietPeriod> {
        let holds = |period: &&QuietPeriod| (period.healed..=period.until).contains(&at);
        self.recovery_periods.iter().filter(holds).find(|period| period.survivors.contains(&member))
    }

    /// Whether a window is about members or their clients, and not about an application's host.
    fn is_of_cluster(&self, window: &Window) -> bool {
        !matches!(window.scope, Scope::Member(host) if self.history.app_on(host).is_some())
    }

    /// A waiver `Unhealed` whose cause is the last event of the scenario.
    pub(super) fn unhealed(&self) -> Waiver {
        Exemption::Unhealed.since(self.history.facts().last_event)
    }

    /// A waiver `NoLeader` whose cause is the last election up to the time `by`.
    pub(super) fn no_leader(&self, by: Time) -> Waiver {
        let last = self.leaderships.iter().rfind(|led| led.from <= by);
        Exemption::NoLeader.since(last.map_or(Time::ZERO, |led| led.from))
    }

    /// The waiver for a leader whose followers have followed it only from `since` on. It is
    /// `Starting` if there was no fault before then, and `NoQuorum` otherwise.
    pub(super) fn without_quorum(&self, since: Time) -> Waiver {
        let is_before_faults = self.history.facts().disturbances().all(|at| since < at);
        let exemption = if is_before_faults { Exemption::Starting } else { Exemption::NoQuorum };
        exemption.since(since)
    }

    /// Whether the record shows who the voters were at any time.
    pub(super) fn knows_voters(&self) -> bool {
        self.configurations
            .iter()
            .any(|config| config.since != Time::NEVER && !config.voters.is_empty())
    }

    /// A member's spans, beginning with the span that contains `at`. Empty without internals.
    pub(super) fn spans_from(&self, member: MemberIndex, at: Time) -> &[Span] {
        let spans = self.spans.at(member).map_or(&[][..], Vec::as_slice);
        &spans[spans.partition_point(|span| span.until <= at)..]
    }

    /// Why the member has not had one working leader for all of `from..=to`; `None` if it has.
    /// Without internals no leader is known, so the result is always a waiver.
    pub(super) fn impairment(&self, member: MemberIndex, from: Time, to: Time) -> Option<Waiver> {
        let spans = self.spans_from(member, from);
        if spans
            .first()
            .is_some_and(|span| span.term.is_ok() && span.since <= from && to < span.until)
        {
            return None;
        }
        // A span that ends in the interval means a fault, or else that the leader has changed.
        let mut overlapping = spans.iter().take_while(|span| span.since <= to);
        overlapping.find_map(|span| span.term.err()).or(Some(self.no_leader(to)))
    }

    /// One item for each voter of `leader` just before `at`: since when the voter has followed that
    /// leader without a fault, or why it does not follow. The leader's own item comes first. Empty
    /// unless `leader` leads at that time and is a voter. A power loss of the voter or the leader
    /// counts as a fault for at least `redial`.
    pub(super) fn following_voters(
        &self,
        leader: MemberIndex,
        at: Time,
        redial: Duration,
    ) -> Vec<Result<Time, Waiver>> {
        let Some(internals) = self.internals else { return Vec::new() };
        let led = internals.raft.iter().rfind(|state| state.member == leader && state.at < at);
        let Some(led) = led.filter(|state| state.role == RaftRole::Leader) else {
            return Vec::new();
        };
        let configured =
            self.configurations.iter().rfind(|config| config.member == leader && config.since < at);
        let Some(configured) = configured.filter(|config| config.voters.contains(&led.identity))
        else {
            return Vec::new();
        };
        let mut voters = configured.voters.clone();
        voters.sort_by_key(|voter| *voter != led.identity);
        voters
            .into_iter()
            .map(|voter| self.following_since(voter, led, &internals.raft, (at, redial)))
            .collect()
    }

    /// Since when the `voter` has followed a leader without a fault just before `at`, or why it
    /// does not follow. That is the later of two times: when it learned of this leader, and when
    /// the last fault on it or on its link to the leader ended. `led` is the leader's state.
    fn following_since(
        &self,
        voter: u64,
        led: &RaftState,
        states: &[RaftState],
        (at, redial): (Time, Duration),
    ) -> Result<Time, Waiver> {
        let newest_first = || states.iter().rev().filter(|state| state.at < at);
        let Some(&RaftState { member, .. }) = newest_first().find(|state| state.identity == voter)
        else {
            return Err(Exemption::Starting.since(Time::ZERO));
        };
        let path = [Scope::Member(member), Scope::link(Some(member), Some(led.member))];
        let faults = self.windows.iter().filter(|window| window.from < at && window.impairs());
        let healed = match faults
            .filter(|fault| path.contains(&fault.scope))
            .max_by_key(|fault| fault.until)
        {
            Some(fault) if fault.until >= at => return Err(fault.waiver()),
            Some(fault) => fault.until,
            None => Time::ZERO,
        };
        let following = newest_first()
            .filter(|state| state.member == member)
            .take_while(|state| (state.leader, state.term) == (led.identity, led.term));
        let first = following.last().ok_or(self.no_leader(at))?;
        let losses = [member, led.member].map(|it| self.history.facts().processes.lost_power(it));
        let redialed = losses.into_iter().flatten().filter(|lost| *lost < at);
        Ok(redialed.map(|lost| lost.after(redial)).fold(first.at.max(healed), Time::max))
    }
}

/// The recovery periods in the middle of a run, and the one at its end if all faults were healed.
fn recovery_periods(history: &History, withheld: &[Exemption]) -> Vec<QuietPeriod> {
    // Without this exemption, every member that got a request must recover throughout the run.
    if withheld.contains(&Exemption::Unhealed) {
        let requested: BTreeSet<MemberIndex> =
            history.operations.iter().map(|operation| operation.member).collect();
        let survivors = requested.into_iter().collect();
        return vec![QuietPeriod { healed: Time::ZERO, until: history.ended, survivors }];
    }
    let survivors = history.survivors.clone();
    let last = history.healed.map(|healed| QuietPeriod { healed, until: history.ended, survivors });
    let all = history.quiet_periods.iter().cloned().chain(last);
    all.filter(|period| !period.survivors.is_empty()).collect()
}
