//! Processes that end: records each exit with its possible causes, and waits for stops and starts.

use std::time::Duration;

use detsim_judge::check::{Exemption, bounds, exits};
use detsim_record::{Call, ExitCause, MemberIndex, Observed, PerMember, ProcessExit};

use super::faults::active_faults::ActiveFault;
use super::member::Role;
use super::runner::{Runner, Stop};
use crate::world::Exit;

/// How long a process takes to check its flags and files.
const STARTUP: Duration = Duration::from_secs(1);
/// Logged by a member that exits because it was removed.
const REMOVED: &str = "permanently removed";
/// The exit code of a Rust program that panicked.
const RUST_PANIC: i32 = 101;

impl Runner<'_> {
    /// Handles the exit of a member's process, other than by a kill.
    pub(super) fn exited(&mut self, index: MemberIndex, exit: &Exit) -> Result<(), Stop> {
        self.active_faults.ended(index);
        let member = &mut self.members[index];
        // A member that failed to join has written nothing yet.
        member.is_blank |= exits::is_join_error(&exit.reason);
        let was_requested = std::mem::take(&mut member.is_stopping);
        member.is_up = false;
        let what = match member.is_app() {
            true if was_requested => format!("{} stops", member.name),
            // Its last line is no reason.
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
            member.exit = Some(self.history.exits.len());
            match member.is_app() {
                true => self.app_exited(&mut recorded),
                false => self.server_exited(&mut recorded),
            }
        }
        self.history.exits.push(recorded);
        self.nemesis_event(vec![index], what.trim_end().to_owned());
        if let (true, Some(launch)) = (was_requested, self.members[index].restart.take()) {
            let wipe = launch.wipe;
            self.start_process(index, launch)?;
            self.note_start(index, wipe);
            // A graceful stop takes up to two request timeouts, so it may outlast `heal`.
            self.note_healed();
        } else if self.members[index].is_healed && self.members[index].is_downed {
            // The error came before `heal`, which found the process still running.
            self.restart_after_fault(index)?;
            self.note_healed();
        }
        Ok(())
    }

    /// Adds to a server's exit the causes that `check::exits` judges, and notes what it means for
    /// the member.
    fn server_exited(&mut self, exit: &mut ProcessExit) {
        let index = exit.member;
        let pending = self.pending_disk_errors(index);
        self.active_faults.failed(index, &pending);
        // Use the log: a removed member that was not ready yet exits with another reason.
        let is_removed = self.world.log_contains(index, REMOVED);
        // A new member may adopt a removed member's id if a stale peer still lists it at this URL.
        let is_mistaken = is_removed && !self.members[index].is_leaving && self.was_removed(index);
        let member = &mut self.members[index];
        if is_removed && member.is_leaving {
            // A removal with an unknown outcome may take effect after the member list was read.
            member.role = Role::Removed;
        }
        let is_early = member.is_joining && self.faults.any;
        if is_early && (is_mistaken || exits::is_join_error(&exit.reason)) {
            // Healing starts it again, when its peers are reachable.
            (member.is_joining, member.has_new_identity) = (false, true);
            member.is_downed = true;
        }
        member.forget_errors(&pending);
        let mut causes = member.disk_causes();
        let has_left = member.role == Role::Removed;
        causes.extend(
            (is_removed && has_left || is_mistaken && is_early).then_some(ExitCause::Removal),
        );
        causes.extend((is_early || has_left).then_some(ExitCause::Joining));
        causes.dedup();
        (exit.causes, exit.panicked) = (causes, exit.code == RUST_PANIC);
        // Old releases report a failed read in other words.
        let is_of_disk = exit.causes.contains(&ExitCause::IoError)
            || exits::exemption(exit) == Some(Exemption::DiskError);
        member.is_downed |= is_of_disk && !exit.requested;
    }

    /// Whether the removal of this host's last member id was requested; true if the id is unknown.
    fn was_removed(&mut self, member: MemberIndex) -> bool {
        let Some(identity) = self.world.status(member).identity else { return true };
        let mut calls = self.history.operations.iter().map(|operation| &operation.call);
        calls.any(|call| matches!(call, Call::MemberRemove { id } if *id == identity))
    }

    /// Waits until those of these members that were asked to stop have stopped. One that is paused,
    /// or whose disk hangs, cannot stop before the script goes on.
    pub(super) fn await_stopped(&mut self, members: &[MemberIndex]) -> Result<(), Stop> {
        let is_held = |it| matches!(it, ActiveFault::Pause | ActiveFault::Hang);
        let stopping = |runner: &Self| {
            let mut stopping = members.iter().copied().filter(|it| runner.members[*it].is_stopping);
            stopping.find(|member| !runner.active_faults.has_any(*member, is_held))
        };
        let within = bounds::stop(self.election());
        let until = self.world.now().after(self.time_limit(within));
        self.pass_until(until, &mut |runner| stopping(runner).is_none())?;
        let Some(stuck) = stopping(self) else { return Ok(()) };
        let name = &self.members[stuck].name;
        let within = within.as_secs();
        let what = format!("{name} did not stop within {within}s of being asked");
        Err(self.observe(Observed::StillRunning(stuck), what))
    }

    /// Waits until processes that were just started serve or exit, and for exits that are under
    /// way, so that none is missed at the end of a run.
    pub(super) fn await_starts(&mut self) -> Result<(), Stop> {
        let within = self.time_limit(STARTUP);
        self.pass_until(self.world.now().after(within), &mut |runner| {
            runner.members.indices().all(|member| {
                let is_recent = runner.world.now() < runner.members[member].started.after(within);
                !runner.is_awake(member) || {
                    let status = runner.world.status(member);
                    status.running && (status.ready || !is_recent)
                }
            })
        })?;
        Ok(())
    }
}
