//! Starts processes, and records each exit with its possible causes.

use detsim_language::ast::{Action, Flag, StartAction};
use detsim_language::capability::Capability;
use detsim_language::fault::{DiskFault, FaultTarget};
use detsim_language::flags::CONFIG_FILE;
use detsim_language::promises::{REAL_SERVER, lacked_by_simulation};
use detsim_record::{
    Call, Exemption, ExitCause, FaultEvent, MemberIndex, OmissionKind, ProcessExit, Time,
};
use detsim_spec::defects::{Defect, Workaround};
use detsim_spec::exits;
use detsim_world::{Exit, Launch, WorldError};

use super::active_faults::{ActiveFault, Detail};
use super::launch::launch;
use super::member::{Data, Join, Process, Restart, Role};
use super::services::{SERVICE_RESTART, is_failed_start};
use super::{Cluster, Control, Source};
use crate::stop::Stop;

/// Logged by a member that exits because it was removed.
const REMOVED: &str = "permanently removed";

/// How often in one run the runner restarts members after the same known bug. The limit is needed
/// because the bug might recur at each start.
const RESTARTS_MAX: usize = 10;

/// The exit code of a Rust program that panicked.
const RUST_PANIC: i32 = 101;

impl Control<'_> {
    /// Starts a host's process, which must be down. Fails if the world cannot start it, or if it is
    /// a member and an application replaces the members.
    pub fn start_process(&mut self, index: MemberIndex, launch: Launch) -> Result<(), WorldError> {
        assert!(!self.cluster[index].is_up(), "a host runs one process at a time");
        if launch.program.is_none() && self.cluster.store().is_some() {
            let why = "an application with `store` replaces the members, so no member can start: \
                 start only the application";
            return Err(WorldError::Harness(why.to_owned()));
        }
        let is_wiped_by_sidecar = self.follow_data_directory(index, &launch);
        let is_wiped = is_wiped_by_sidecar || launch.wipe;
        if launch.program.is_none() && (is_wiped || !self.cluster[index].disk.is_initialized) {
            self.begin_in_generation(index, &launch);
        }
        self.inherit_disk_errors(index);
        // Without a WAL, etcd ignores `force-new-cluster`.
        let has_data =
            self.cluster[index].disk.is_initialized || self.cluster.generations.has_outside_data;
        let is_forced = launch.config().force_new_cluster && has_data && !is_wiped;
        // `option forced-loss` excuses the loss of entries after the commit index in the WAL. That
        // index is read before the start, because the new process changes the WAL.
        if is_forced && self.cluster.allows_forced_loss && self.history.forced_commit.is_none() {
            let commit =
                self.world.simulation().and_then(|simulation| simulation.commit_in_wal(index));
            self.history.forced_commit = commit.map(|commit| (self.world.now(), commit));
        }
        let is_translated = self.cluster.translates_flags;
        self.world.start(index, &Launch { is_translated, ..launch.clone() })?;
        self.note_flags(index, &launch);
        self.note_ignored_variables(index, &launch)?;
        if is_forced {
            self.note_forced_cluster(index);
        }
        let Cluster { members, faults, .. } = &mut *self.cluster;
        let before = members[index].launch.as_ref();
        if before.is_some_and(|before| before.flag("data-dir") != launch.flag("data-dir")) {
            faults.record(FaultEvent::Elsewhere(index));
        }
        // A restored member has data before its first start.
        if is_wiped && (before.is_some() || members[index].disk.is_initialized) {
            faults.record(FaultEvent::Wiped(index));
        }
        faults.record(FaultEvent::Started(index));
        if is_wiped {
            faults.end(FaultTarget::Member(index), ActiveFault::is_damage);
        }
        members[index].note_started(launch, is_wiped, self.world.now());
        self.power_on(index);
        self.note_names();
        self.load_trust(index);
        Ok(())
    }

    /// Notes the disk errors that a starting process may meet: those that the previous process did
    /// not reach, and those of a disk that is still full or read-only.
    fn inherit_disk_errors(&mut self, index: MemberIndex) {
        let mut errors = self.pending_disk_errors(index);
        for lasting in &[DiskFault::Full, DiskFault::ReadOnly] {
            if self.cluster.faults.has_any(index, |fault| fault.detail == Detail::Disk(lasting)) {
                errors.push(lasting.clone());
            }
        }
        self.cluster[index].disk.errors = errors;
    }

    /// Records a starting server's flags.
    fn note_flags(&mut self, index: MemberIndex, launch: &Launch) {
        if launch.program.is_none() {
            super::settings::record(self.history, self.world, index, launch);
        }
        if !self.world.capabilities().has(Capability::RealProcesses) {
            self.note_ignored_flags(index, launch);
        }
    }

    /// Records a start with `force-new-cluster`, after which the other members of that member's
    /// cluster count as removed.
    fn note_forced_cluster(&mut self, index: MemberIndex) {
        self.cluster.faults.record(FaultEvent::Forced(index));
        let generation = self.cluster[index].membership.generation;
        for (other, member) in MemberIndex::enumerate(&mut self.cluster.members) {
            if other != index
                && member.membership.generation == generation
                && member.is_in_configuration()
            {
                member.membership.role = Role::Removed;
                member.membership.is_leaving = true;
            }
        }
    }

    /// Notes an omission for each variable that a starting server ignores.
    fn note_ignored_variables(
        &mut self,
        index: MemberIndex,
        launch: &Launch,
    ) -> Result<(), WorldError> {
        if launch.variables().next().is_none() {
            return Ok(());
        }
        let why = match self.history.processes.last().and_then(|process| process.release) {
            _ if launch.flag(CONFIG_FILE).is_some() => "a server with a configuration file".into(),
            Some(release) => format!("etcd {release}"),
            None => self.cluster[index].name.clone(),
        };
        for name in self.world.ignored_variables(launch)? {
            let kind = OmissionKind::Variable(name.clone());
            self.omissions.add(kind, &name, &format!("is ignored by {why}: correct or remove it"));
        }
        Ok(())
    }

    /// Notes an omission for each flag that a simulated detcd ignores.
    fn note_ignored_flags(&mut self, index: MemberIndex, launch: &Launch) {
        for (name, value) in &launch.flags {
            let is_elsewhere =
                name == "listen-client-urls" && *value != self.world.client_url(index);
            let lacked = lacked_by_simulation(name, self.cluster.has_bytes);
            let lacked = lacked.or(is_elsewhere.then_some(REAL_SERVER));
            if let Some(lacked) = lacked {
                self.omissions.leave_out(name, &format!("had no effect: it needs {lacked}"));
            }
        }
    }

    /// Records a start that happens as a side effect, such as the second half of a restart.
    pub fn note_start(&mut self, member: MemberIndex, wipe: bool) {
        let targets = vec![self.cluster.name_of(member)];
        let start = Action::Start(StartAction { wipe, ..StartAction::plain(targets) });
        self.nemesis_event(vec![member], start.to_string());
    }

    /// The member's previous launch. A member that is still joining gets the current member list:
    /// it may have exited before creating its log, and the cluster may have changed since. That
    /// list is the one of the member's default launch, and is empty if that launch has none.
    pub fn launch_again(&self, member: MemberIndex) -> Launch {
        const LISTED: &str = "initial-cluster";
        let mut again = self.cluster[member].relaunch();
        if self.cluster[member].is_joining() {
            let now = launch(self.world, &self.cluster.members, member, &[]);
            let listed = now.flag(LISTED).unwrap_or_default();
            if let Some((_, value)) = again.flags.iter_mut().find(|(name, _)| name == LISTED) {
                listed.clone_into(value);
            }
        }
        self.cluster[member].with_effective_settings(again)
    }

    /// Starts a host that a fault has taken down or added. A member that has lost or damaged data
    /// is left to the script, and a sidecar stays down while its host has no power.
    pub fn restart_after_fault(&mut self, index: MemberIndex) -> Result<(), WorldError> {
        let member = &self.cluster[index];
        let is_off = member.on.is_some_and(|host| self.cluster[host].is_off);
        if member.restart != Restart::ByHeal || member.is_up() || is_off {
            return Ok(());
        }
        let is_new = member.has_new_identity();
        let keeps_damage = !is_new && matches!(member.disk.data, Data::Damaged(..));
        if keeps_damage || !member.may_start(is_new) {
            self.cluster[index].restart = Restart::ByScript;
            return Ok(());
        }
        let launch = if is_new {
            let joining = launch(self.world, &self.cluster.members, index, &[Flag::existing()]);
            Launch { wipe: true, ..joining }
        } else {
            self.launch_again(index)
        };
        self.start_process(index, launch)?;
        self.note_start(index, is_new);
        Ok(())
    }

    /// Restarts the members and applications whose restart delay has elapsed.
    pub fn restart_due_members(&mut self) -> Result<(), Stop> {
        let now = self.world.now();
        let is_due = |(at, _): &mut (Time, MemberIndex)| *at <= now;
        let due: Vec<MemberIndex> =
            self.cluster.returning.extract_if(.., is_due).map(|(_, member)| member).collect();
        for member in due {
            let was_down = !self.cluster[member].is_up();
            self.restart_after_fault(member)?;
            let is_server = !self.cluster[member].is_app();
            let is_sidecar = self.cluster[member].on.is_some();
            // The host boots even if its member has to stay down.
            if is_server {
                self.power_on(member);
            }
            // `note_healed` moves `History::healed` to now, so it is skipped if no downtime can
            // have ended, and for an application that has a host of its own.
            if was_down && (is_server || is_sidecar) {
                self.note_healed();
            }
        }
        Ok(())
    }

    /// Notes that a process was killed. The source of the action decides who starts it again.
    pub fn note_killed(&mut self, index: MemberIndex) {
        let member = &mut self.cluster[index];
        if member.is_up() {
            member.process = Process::Down;
        }
        member.restart = match self.source {
            Source::Supervisor => Restart::AtBoot,
            Source::Statement => Restart::ByScript,
            Source::Schedule => Restart::ByHeal,
        };
        self.cluster.faults.note_process_ended(index);
    }

    /// Records the exit of a host's process, other than by a kill, and starts the next process if
    /// one is due at once. Fails if that start fails.
    pub fn handle_exit(&mut self, index: MemberIndex, exit: &Exit) -> Result<(), Stop> {
        self.cluster.faults.note_process_ended(index);
        let member = &mut self.cluster[index];
        // A member that failed to join has written nothing yet.
        if exits::is_join_error(&exit.reason) {
            member.disk.is_initialized = false;
        }
        let was_requested = member.is_stopping();
        let before = std::mem::take(&mut member.process);
        let what = match member.is_app() {
            true if was_requested => format!("{} stops", member.name),
            // The last output line of an application that succeeded is not a reason for its exit.
            true if exit.code == 0 => format!("{} exits code=0", member.name),
            _ => format!("{} exits code={} {}", member.name, exit.code, exit.reason),
        };
        let mut recorded = ProcessExit {
            at: self.world.now(),
            member: index,
            code: exit.code,
            reason: exit.reason.clone(),
            requested: was_requested,
            ..ProcessExit::default()
        };
        if !recorded.is_orderly_stop() {
            member.process = Process::Exited(self.history.exits.len());
            if member.is_app() {
                self.handle_app_exit(&mut recorded)
            } else {
                self.handle_server_exit(&mut recorded)
            }
        }
        self.history.exits.push(recorded);
        self.nemesis_event(vec![index], what.trim_end().to_owned());
        self.restart_after_exit(index, before)
    }

    /// Starts the next process if the exit was half of a restart, came from a disk error that
    /// `heal` has already ended, or came from a known bug. `before` is the state before the exit.
    fn restart_after_exit(&mut self, index: MemberIndex, before: Process) -> Result<(), Stop> {
        if let Process::Stopping(Some(launch)) = before {
            let wipe = launch.wipe;
            self.start_process(index, launch)?;
            self.note_start(index, wipe);
        } else if self.cluster[index].disk.is_healed
            && self.cluster[index].restart == Restart::ByHeal
        {
            // The disk error came before `heal`, but the process was still running then, so `heal`
            // could not restart it.
            self.restart_after_fault(index)?;
        } else if before != Process::Stopping(None)
            && let Some(defect) = self.bug_to_restart_after()
        {
            self.cluster
                .workarounds
                .insert(defect.explain("A member that had exited was restarted"));
            self.cluster[index].restart = Restart::ByHeal;
            self.restart_after_fault(index)?;
        } else {
            return Ok(());
        }
        // Each of these restarts may come after `heal`. A graceful stop, for example, takes up to
        // two request timeouts.
        self.note_healed();
        Ok(())
    }

    /// The known bug that caused the latest exit, if its workaround is a restart and `RESTARTS_MAX`
    /// is not reached.
    fn bug_to_restart_after(&self) -> Option<&'static Defect> {
        let exits = &self.history.exits;
        self.cluster.avoided.iter().copied().find(|defect| {
            let shows = |exit: &&ProcessExit| defect.has_trace(&exit.reason, &exit.stacks);
            defect.workaround == Some(Workaround::Restart)
                && exits.last().is_some_and(|last| shows(&last))
                && exits.iter().filter(shows).count() <= RESTARTS_MAX
        })
    }

    /// Adds to a server's exit the possible causes, by which `exits::exemption` decides whether the
    /// exit is excused. Also decides whether `heal` restarts the member.
    fn handle_server_exit(&mut self, exit: &mut ProcessExit) {
        let index = exit.member;
        exit.stacks = self.world.stacks(index);
        let pending = self.pending_disk_errors(index);
        self.cluster.faults.end_spent_disk_errors(index, &pending);
        // The exit's reason is not enough: a removed member that was not ready yet gives another
        // reason.
        let has_logged_removal = self.world.log_contains(index, REMOVED);
        // A new member may adopt a removed member's id if a stale peer still lists it at this URL.
        let has_adopted_removed_id = has_logged_removal
            && !self.cluster[index].membership.is_leaving
            && self.was_removal_requested(index);
        let is_joining_under_faults =
            self.cluster[index].is_joining() && self.cluster.was_disturbed;
        let member = &mut self.cluster[index];
        if has_logged_removal && member.membership.is_leaving {
            // A removal with an unknown outcome may take effect after the member list was read.
            member.membership.role = Role::Removed;
        }
        let has_failed_to_join = has_adopted_removed_id || exits::is_join_error(&exit.reason);
        if is_joining_under_faults && has_failed_to_join {
            // `heal` starts the member again, and its peers are reachable by then.
            member.membership.join = Join::Added;
            member.restart = Restart::ByHeal;
        }
        member.disk.forget_errors(&pending);
        let mut causes = member.disk_causes();
        let is_removed = member.membership.role == Role::Removed;
        if (has_logged_removal && is_removed) || (has_adopted_removed_id && is_joining_under_faults)
        {
            causes.push(ExitCause::Removal);
        }
        // A member cannot join a cluster that has removed it. This cause excuses only an exit with
        // a join error.
        if is_joining_under_faults || is_removed {
            causes.push(ExitCause::Joining);
        }
        causes.dedup();
        exit.causes = causes;
        exit.panicked = exit.code == RUST_PANIC;
        // Old releases word a failed read differently, so the injected error counts as well as the
        // exit's text.
        let is_of_disk = exit.causes.contains(&ExitCause::IoError)
            || exits::exemption(exit) == Some(Exemption::DiskError);
        // A disk fault has taken the member down, so `heal` brings it back, unless the scenario
        // wanted it to stop anyway.
        if is_of_disk && !exit.requested {
            member.restart = Restart::ByHeal;
        }
    }

    /// Whether any client has asked to remove this host's last member ID. Also true if the ID is
    /// unknown.
    fn was_removal_requested(&mut self, member: MemberIndex) -> bool {
        let Some(identity) = self.world.status(member).identity else { return true };
        let mut calls = self.history.operations.iter().map(|operation| &operation.call);
        calls.any(|call| matches!(call, Call::MemberRemove { id } if *id == identity))
    }

    /// Handles an exit of an application other than an orderly stop, as its supervisor would.
    fn handle_app_exit(&mut self, exit: &mut ProcessExit) {
        let was_disturbed = self.cluster.was_disturbed;
        let member = &mut self.cluster[exit.member];
        let is_retried = member.is_step() && exit.code != 0 && was_disturbed;
        let is_service = member.is_app_with("service");
        let has_failed_start = is_service && exit.code != 0 && is_failed_start(self.history, exit);
        let restart =
            member.restart_delay().or((has_failed_start || is_retried).then_some(SERVICE_RESTART));
        exit.expected = restart.is_some() || (is_service && exit.requested);
        if has_failed_start {
            exit.causes.push(ExitCause::FailedStart);
        }
        if !exit.requested {
            member.restart = if exit.expected { Restart::ByHeal } else { Restart::ByScript };
            self.cluster.returning.extend(restart.map(|delay| (exit.at.after(delay), exit.member)));
        }
    }
}
