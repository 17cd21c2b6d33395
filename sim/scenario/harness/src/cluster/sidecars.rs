//! Stops sidecars when their host loses power, and restarts them afterwards. A sidecar is an
//! application that runs on a member's host.

use std::time::Duration;

use detsim_record::MemberIndex;

use super::member::{Member, Process, Restart};
use super::{Cluster, Control, Source};

impl Member {
    /// The delay before a sidecar runs again after an interruption. `None` if it does not run
    /// again.
    fn retry_delay(&self) -> Option<Duration> {
        self.app.as_ref()?.duration("retry").or(self.restart_delay())
    }
}

impl Cluster {
    /// The applications on a member's host.
    pub fn sidecars_of(&self, member: MemberIndex) -> Vec<MemberIndex> {
        self.select(|app| app.on == Some(member))
    }

    /// The member on whose host a sidecar runs. Any other host is returned unchanged.
    pub fn host_of(&self, index: MemberIndex) -> MemberIndex {
        self[index].on.unwrap_or(index)
    }

    /// Whether a sidecar was interrupted and will not run again, and its host is not booting.
    pub fn is_abandoned(&self, app: MemberIndex) -> bool {
        self[app].process == Process::Interrupted
            && self[app].restart == Restart::ByScript
            && self.returning.iter().all(|(_, host)| *host != self.host_of(app))
    }
}

impl Control<'_> {
    /// Notes that a crash point or a power loss has ended a sidecar.
    pub fn note_interrupted(&mut self, app: MemberIndex) {
        self.cluster.faults.note_process_ended(app);
        let sidecar = &mut self.cluster[app];
        let is_retried = sidecar.retry_delay().is_some() && !sidecar.is_stopping();
        sidecar.process = Process::Interrupted;
        sidecar.restart = if is_retried { Restart::ByHeal } else { Restart::ByScript };
        self.schedule_retry(app);
    }

    /// Schedules the restart of an interrupted sidecar. If its host is off, `power_on` does that.
    fn schedule_retry(&mut self, app: MemberIndex) {
        let sidecar = &self.cluster[app];
        if sidecar.restart == Restart::ByHeal
            && !self.cluster[self.cluster.host_of(app)].is_off
            && let Some(delay) = sidecar.retry_delay()
        {
            self.cluster.returning.push((self.world.now().after(delay), app));
        }
    }

    /// Notes that a member's host has lost power, which interrupts its sidecars.
    pub fn power_off(&mut self, member: MemberIndex) {
        self.cluster[member].is_off = true;
        for app in self.cluster.sidecars_of(member) {
            if self.cluster[app].is_up() {
                self.note_interrupted(app);
            }
        }
        // `heal` undoes a scheduled power loss, and that boot starts a service that was stopped.
        if self.cluster[member].restart == Restart::AtBoot && self.source == Source::Schedule {
            self.cluster[member].restart = Restart::ByHeal;
        }
    }

    /// Notes that the host of a member or a sidecar has power, and schedules the retries of its
    /// sidecars.
    pub fn power_on(&mut self, index: MemberIndex) {
        let member = self.cluster.host_of(index);
        if self.cluster[member].is_off {
            self.cluster[member].is_off = false;
            for app in self.cluster.sidecars_of(member) {
                self.schedule_retry(app);
            }
        }
    }
}
