//! Faults of single members (crash points, disks, clocks) and the healing of all faults. Also
//! tracks whether each member's data can still be trusted.
//!
//! A member that has lost synced data counts as permanently failed: scheduled faults and healing
//! restart it only as a new member on an empty disk. A member with damage that its checksums detect
//! may be started, and must refuse to serve.

use std::time::Duration;

use detsim_judge::check::bounds::JOIN_PER_PEER;
use detsim_language::ast::Flag;
use detsim_language::capability::Capability;
use detsim_language::fault::Fault;
use detsim_language::fault::{ClockFault, CrashPoint, CrashTrigger, DiskFault, NetworkFault};
use detsim_language::fault::{FaultEffect, FaultTarget};
use detsim_record::{MemberIndex, Observed, PerMember, Time};

use super::active_faults::ActiveFault;
use crate::run::member::{Damage, Role, launch};
use crate::run::runner::{Runner, Stop};
use crate::world::WorldError;

impl Runner<'_> {
    /// Arms a crash point, or disarms it with `None`.
    pub(super) fn arm_crash_point(
        &mut self,
        index: MemberIndex,
        crash_point: Option<CrashPoint>,
    ) -> Result<bool, WorldError> {
        let member = &self.members[index];
        // A disk crash point can be armed before the process starts.
        let can = match crash_point {
            Some(crash_point) => {
                member.is_up || !matches!(crash_point.occasion, CrashTrigger::Send(_))
            }
            None => member.crash_point.is_some(),
        };
        if !can {
            return Ok(false);
        }
        self.world.inject(Fault::CrashPoint(index, crash_point))?;
        self.members[index].crash_point = crash_point;
        match crash_point {
            Some(_) => self.begin_member_fault(ActiveFault::CrashPoint, index),
            None => self.end_member_fault(ActiveFault::CrashPoint, index),
        }
        Ok(true)
    }

    /// Handles a crash point that has killed a process or cut its power.
    pub(in crate::run) fn crashed(&mut self, member: MemberIndex) {
        self.in_fault = true;
        self.went_down(member);
        self.in_fault = false;
        let (crash_point, what) = self.take_crash_point(member);
        if crash_point.is_some_and(|crash_point| crash_point.power) {
            self.note_lost_power(member);
        }
        let what = format!("{what} {}", self.members[member].name);
        self.nemesis_event(vec![member], what);
        self.faults.any = true;
        self.note_healed();
        if let Some(back) = crash_point.and_then(|crash_point| crash_point.back) {
            self.returning.push((self.world.now().after(back), member));
        }
    }

    /// Removes a crash point that has fired. Also returns its keyword: `kill` or `power-loss`.
    pub(in crate::run) fn take_crash_point(
        &mut self,
        member: MemberIndex,
    ) -> (Option<CrashPoint>, &'static str) {
        let crash_point = self.members[member].crash_point.take();
        self.omissions.stop_awaiting(member);
        self.end_member_fault(ActiveFault::CrashPoint, member);
        let is_power = crash_point.is_some_and(|crash_point| crash_point.power);
        (crash_point, if is_power { "power-loss" } else { "kill" })
    }

    /// Records a power loss, which loses any synced data that a disk fault left volatile.
    pub(super) fn note_lost_power(&mut self, index: MemberIndex) {
        self.end_member_fault(ActiveFault::Unsafe, index);
        self.active_faults.lost_power(index);
        let member = &mut self.members[index];
        let has_lost = std::mem::take(&mut member.loses_synced_on_power_loss);
        member.is_intact &= !has_lost;
        if has_lost {
            self.begin_member_fault(ActiveFault::Damage, index);
        }
    }

    /// Restarts the members whose restart delay has elapsed.
    pub(in crate::run) fn restart_due_members(&mut self) -> Result<(), Stop> {
        let now = self.world.now();
        let is_due = |(at, _): &mut (Time, MemberIndex)| *at <= now;
        let due: Vec<MemberIndex> =
            self.returning.extract_if(.., is_due).map(|(_, member)| member).collect();
        for member in due {
            let was_down = !self.members[member].is_up;
            self.restart_after_fault(member)?;
            if was_down && !self.members[member].is_app() {
                self.note_healed();
            }
        }
        Ok(())
    }

    pub(super) fn act_clock(
        &mut self,
        member: MemberIndex,
        fault: ClockFault,
    ) -> Result<(), WorldError> {
        self.world.inject(Fault::Clock(member, fault))?;
        let before = self.world.effect_counts(FaultTarget::Member(member));
        self.active_faults.clock(member, fault, before);
        Ok(())
    }

    pub(super) fn act_disk(
        &mut self,
        index: MemberIndex,
        fault: &DiskFault,
    ) -> Result<(), WorldError> {
        let before = self.world.effect_counts(FaultTarget::Member(index));
        let pending = self.pending_disk_errors(index);
        self.world.inject(Fault::Disk(index, fault.clone()))?;
        let after = self.world.effect_counts(FaultTarget::Member(index));
        let has_missed = after.since(&before, FaultEffect::Damage) == 0;
        let member = &mut self.members[index];
        match fault {
            DiskFault::SyncLatency(_) | DiskFault::Bandwidth(_) | DiskFault::Hang => {}
            DiskFault::SyncsLie
            | DiskFault::NamesLie
            | DiskFault::LostWrite
            | DiskFault::MisdirectedWrite => member.loses_synced_on_power_loss = true,
            DiskFault::Remember => member.is_remembered = true,
            DiskFault::RollBack | DiskFault::Lose(_) | DiskFault::TearLogTail => {
                member.is_intact = false;
            }
            DiskFault::Full
            | DiskFault::ReadOnly
            | DiskFault::ReadError
            | DiskFault::WriteError
            | DiskFault::SyncError => {
                member.is_healed = false;
                member.disk_errors.extend((!pending.contains(fault)).then(|| fault.clone()));
                // Data whose sync failed may stay readable until a power loss discards it.
                member.loses_synced_on_power_loss |= *fault == DiskFault::SyncError;
            }
            DiskFault::CorruptLogMiddle | DiskFault::Rot => {
                member.is_intact = false;
                // A member that was killed before it had a log may start, and is intact then.
                member.damage = Some(if has_missed { Damage::Files } else { Damage::Log });
                member.damaged = self.world.now();
            }
            DiskFault::FileDamage(harm) => {
                member.is_intact = false;
                if !harm.is_silent() {
                    member.damage = Some(Damage::Files);
                    member.damaged = self.world.now();
                }
            }
            DiskFault::Recover => {
                member.forget_errors(&pending);
                member.disk_recovers(&self.active_faults, index);
            }
        }
        self.active_faults.disk(index, fault, before);
        Ok(())
    }

    /// Copies a disk to another host, which takes over the member's identity, role and acknowledged
    /// data. The source must stay down, or the same member would run twice.
    pub(in crate::run) fn copy_disk(
        &mut self,
        from: MemberIndex,
        to: MemberIndex,
    ) -> Result<(), Stop> {
        if from == to {
            let what = format!("a disk cannot be a copy of itself: {}", self.members[to].name);
            return Err(Stop::Harness(what));
        }
        let identity = self.members[from].identity.or(self.world.status(from).identity);
        self.world.inject(Fault::CopyDisk(from, to))?;
        self.active_faults.copied(from, to);
        let was = self.members[from].clone();
        let moved = &mut self.members[to];
        moved.is_intact = was.is_intact;
        moved.is_blank = was.is_blank;
        moved.is_joining = was.is_joining;
        moved.is_leaving = was.is_leaving;
        moved.has_new_identity = was.has_new_identity;
        moved.damage = was.damage;
        moved.damaged = was.damaged;
        moved.role = was.role;
        moved.identity = identity;
        moved.generation = was.generation;
        moved.added_to = was.added_to;
        let left = &mut self.members[from];
        left.role = Role::Outside;
        left.is_intact = false;
        left.is_downed = false;
        Ok(())
    }

    /// Ends all link, process, disk and clock faults, and restarts members that a fault took down.
    pub(super) fn heal_all(&mut self) -> Result<(), Stop> {
        if self.active_faults.impaired_links().next().is_some() {
            self.world.inject(Fault::Network(NetworkFault::HealAll))?;
            for (&(from, to), quality) in &self.faults.usual {
                let quality = quality.clone();
                self.world.inject(Fault::Network(NetworkFault::Quality { from, to, quality }))?;
            }
        }
        self.active_faults.end_where(|what, _| what.impairs_link());
        self.heal_names()?;
        for member in self.members.indices() {
            let host = &mut self.members[member];
            (host.is_remembered, host.is_healed) = (false, !host.disk_errors.is_empty());
            if self.active_faults.has_any(member, ActiveFault::ends_with_recovery) {
                self.act_disk(member, &DiskFault::Recover)?;
            }
            if self.active_faults.has_any(member, ActiveFault::is_drift) {
                self.act_clock(member, ClockFault::Drift { ppm: 0 })?;
            }
            if self.active_faults.has(member, ActiveFault::Processor) {
                self.world.inject(Fault::Processor(member, Duration::ZERO))?;
                self.end_member_fault(ActiveFault::Processor, member);
            }
            if self.active_faults.has(member, ActiveFault::Stall) {
                self.world.inject(Fault::Stall(member, None))?;
                self.end_member_fault(ActiveFault::Stall, member);
            }
            self.arm_crash_point(member, None)?;
            // These marks belong to the `heal` nemesis event, not to the resume or start below.
            let ended = self.active_faults.take_events(self.world);
            if self.act_resume(member)? {
                let what = format!("resume {}", self.members[member].name);
                self.nemesis_event(vec![member], what);
            }
            self.restart_after_fault(member)?;
            self.active_faults.restore_events(ended);
        }
        self.allow_for_joining();
        Ok(())
    }

    /// Extends the recovery deadline: a joining member times out on each dead voter in turn. etcd
    /// answers no peer while it does that, so members that join together wait for each other too.
    fn allow_for_joining(&mut self) {
        self.note_joined();
        let joining = self.members.iter().filter(|it| it.is_up && it.is_joining).count();
        let gone = self.members.iter().filter(|it| it.role == Role::Voter && !it.is_up).count();
        let silent = match joining {
            0 => 0,
            _ if self.world.capabilities().has(Capability::Detcd) => gone,
            _ => gone + joining - 1,
        };
        self.joining_takes = JOIN_PER_PEER * silent as u32;
        let within = self.options.recovery() + self.joining_takes;
        // A history has one deadline, which also holds for its earlier quiet periods.
        let longest = &mut self.history.settings.recovery_within_ms;
        *longest = (*longest).max(within.as_millis() as u64);
    }

    /// Starts a member that a fault took down or added, unless it has permanently failed.
    pub(in crate::run) fn restart_after_fault(&mut self, index: MemberIndex) -> Result<(), Stop> {
        let member = &self.members[index];
        if !member.is_downed || member.is_up {
            return Ok(());
        }
        let is_new = member.has_new_identity;
        if !member.may_start(is_new) || member.damage.is_some() && !is_new {
            self.members[index].is_downed = false;
            return Ok(());
        }
        let launch = match is_new {
            true => launch(&*self.world, &self.members, index, &[Flag::existing()], true),
            false => self.launch_again(index),
        };
        self.start_process(index, launch)?;
        self.note_start(index, is_new);
        Ok(())
    }

    /// Records members that serve from a detectably corrupt log. A member that serves after damage
    /// to other files is treated, and checked, as intact.
    pub(in crate::run) fn find_accepted_damage(&mut self) {
        for index in self.members.indices() {
            let member = &self.members[index];
            if !self.is_awake(index) || member.damage.is_none() {
                continue;
            }
            if member.started > member.damaged && self.world.status(index).ready {
                if member.damage == Some(Damage::Files) {
                    let member = &mut self.members[index];
                    (member.is_intact, member.damage) = (true, None);
                    let what = format!("{} serves after damage to its files", member.name);
                    self.end_member_fault(ActiveFault::Damage, index);
                    self.nemesis_event(vec![index], what);
                    continue;
                }
                let name = &self.members[index].name;
                let what = format!("{name} serves from a log that was damaged");
                self.observe(Observed::ServedFromDamagedLog(index), what);
            }
        }
    }
}
