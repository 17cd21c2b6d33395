//! Performs the actions of statements, `at` lines and nemeses: resolves their targets, applies them
//! to the world, records the nemesis event, and returns the fully resolved action for the plan.
//! Long because it has every action.

use std::collections::BTreeMap;

use detsim_language::USUAL;
use detsim_language::ast::{Action, Address, Direction, Sides, StartAction, Target, Targets};
use detsim_language::fault::Fault;
use detsim_language::fault::FaultTarget;
use detsim_language::fault::{DiskFault, End, LinkQuality, NetworkFault, StallSites};
use detsim_language::flags::OWN_NAME;
use detsim_language::value::Settings;
use detsim_record::{MemberIndex, NemesisEvent};

use super::active_faults::ActiveFault;
use crate::run::member::{Role, expand, launch};
use crate::run::processes;
use crate::run::runner::{Runner, Stop};
use crate::world::{Launch, WorldError};

/// The origin of an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A statement: an impossible action is a script error.
    Statement,
    /// A scheduled fault: an impossible action is skipped.
    Fault,
}

/// The baseline that faults depart from. Ongoing faults are in `ActiveFaults`.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    /// Links whose fault-free quality differs from the default.
    pub usual: BTreeMap<(End, End), LinkQuality>,
    /// Whether any fault was injected.
    pub any: bool,
}

impl Runner<'_> {
    /// Performs an action. Returns it resolved, or `None` if there was nothing to do.
    pub(in crate::run) fn act(
        &mut self,
        action: &Action,
        source: Source,
    ) -> Result<Option<Action>, Stop> {
        let done = match action {
            Action::Start(start) => self.act_start(start, source)?.map(Action::Start),
            Action::Restart(start) => self.act_restart(start, source)?.map(Action::Restart),
            Action::Heal(None) => {
                self.heal_all()?;
                Some(Action::Heal(None))
            }
            Action::Stop(targets) => {
                self.each(targets, source, Runner::act_stop)?.map(Action::Stop)
            }
            Action::Kill(targets) => {
                self.each(targets, source, Runner::act_kill)?.map(Action::Kill)
            }
            Action::Pause(targets) => {
                self.each(targets, source, Runner::act_pause)?.map(Action::Pause)
            }
            Action::Resume(targets) => {
                self.each(targets, source, Runner::act_resume)?.map(Action::Resume)
            }
            Action::PowerLoss(targets) => {
                self.act_power_loss(targets, source)?.map(Action::PowerLoss)
            }
            Action::Cut(..)
            | Action::Heal(Some(_))
            | Action::Reset(_)
            | Action::HalfOpen(_)
            | Action::Link(..) => self.act_on_links(action)?,
            Action::Disk(..)
            | Action::Clock(..)
            | Action::Processor(..)
            | Action::Stall(..)
            | Action::KillAt(..) => self.act_on_hosts(action, source)?,
            Action::CopyDisk(copy, of) => {
                let (to, from) = (self.one(copy)?, self.one(of)?);
                self.copy_disk(from, to)?;
                Some(Action::CopyDisk(self.name_of(to), self.name_of(from)))
            }
            Action::Resolve(name, address) => Some(self.act_resolve(name, address)?),
            Action::Ask(operation) => {
                self.request_detached(operation)?.map(|operation| Action::Ask(Box::new(operation)))
            }
        };
        if let Some(done) = &done {
            self.note_names();
            let members = self.concerned(done);
            let moment = match done {
                Action::Stop(_) | Action::Restart(_) => Some(ActiveFault::Stop),
                Action::Ask(_) => Some(ActiveFault::Operation),
                _ => None,
            };
            if let Some(moment) = moment {
                members.iter().for_each(|&member| self.begin_member_fault(moment, member));
            }
            self.nemesis_event(members, done.to_string());
            self.note_fault(done);
        }
        Ok(done)
    }

    fn act_on_links(&mut self, action: &Action) -> Result<Option<Action>, Stop> {
        Ok(match action {
            Action::Cut(sides, class) => self
                .links(sides, |runner, from, to| {
                    runner.world.inject(Fault::Network(NetworkFault::Cut {
                        from,
                        to,
                        class: *class,
                    }))?;
                    runner.begin_fault_on(ActiveFault::Cut(*class), FaultTarget::Link(from, to));
                    Ok(())
                })?
                .map(|sides| Action::Cut(sides, *class)),
            Action::Heal(Some(sides)) => self
                .links(sides, |runner, from, to| {
                    runner.world.inject(Fault::Network(NetworkFault::Heal { from, to }))?;
                    let is_cut = |it| matches!(it, ActiveFault::Cut(_));
                    runner.active_faults.end(FaultTarget::Link(from, to), is_cut);
                    Ok(())
                })?
                .map(|sides| Action::Heal(Some(sides))),
            Action::Reset(sides) => self
                .links(sides, |runner, from, to| {
                    runner.begin_fault_on(ActiveFault::Connection, FaultTarget::Link(from, to));
                    runner.world.inject(Fault::Network(NetworkFault::Reset { from, to }))
                })?
                .map(Action::Reset),
            Action::HalfOpen(sides) => self
                .links(sides, |runner, from, to| {
                    runner.begin_fault_on(ActiveFault::HalfOpen, FaultTarget::Link(from, to));
                    runner.world.inject(Fault::Network(NetworkFault::HalfOpen { from, to }))
                })?
                .map(Action::HalfOpen),
            Action::Link(sides, settings) if settings.has(USUAL) => self
                .links(sides, |runner, from, to| {
                    let quality = quality(runner.world.link_quality(), settings);
                    runner.faults.usual.insert((from, to), quality.clone());
                    runner.world.inject(Fault::Network(NetworkFault::Quality { from, to, quality }))
                })?
                .map(|sides| Action::Link(sides, settings.clone())),
            Action::Link(sides, settings) => self
                .links(sides, |runner, from, to| {
                    let usual = runner.faults.usual.get(&(from, to)).cloned();
                    let normal = usual.unwrap_or_else(|| runner.world.link_quality());
                    let quality = quality(normal.clone(), settings);
                    let is_bad = quality != normal;
                    runner.world.inject(Fault::Network(NetworkFault::Quality {
                        from,
                        to,
                        quality,
                    }))?;
                    let link = FaultTarget::Link(from, to);
                    if is_bad {
                        runner.begin_fault_on(ActiveFault::Quality, link);
                    } else {
                        runner.active_faults.end(link, |it| it == ActiveFault::Quality);
                    }
                    Ok(())
                })?
                .map(|sides| Action::Link(sides, settings.clone())),
            other => unreachable!("`{other}` is not about links"),
        })
    }

    fn act_on_hosts(&mut self, action: &Action, source: Source) -> Result<Option<Action>, Stop> {
        Ok(match action {
            Action::KillAt(targets, crash_point) => {
                let (crash_point, aimed) = (*crash_point, action.clone());
                self.each(targets, Source::Fault, |runner, member| {
                    match crash_point {
                        Some(_) if source == Source::Statement => {
                            runner.omissions.awaits(member, action);
                        }
                        Some(_) => {}
                        None => runner.omissions.stop_awaiting(member),
                    }
                    runner.arm_crash_point(member, crash_point)
                })?
                .map(|targets| aimed.aimed_at(targets))
            }
            Action::Disk(targets, fault) => {
                let fault = fault.clone();
                self.each(targets, source, move |runner, member| {
                    if source == Source::Fault && !runner.members[member].is_eligible_for(&fault) {
                        return Ok(false);
                    }
                    runner.act_disk(member, &fault)?;
                    Ok(true)
                })?
                .map(|targets| action.clone().aimed_at(targets))
            }
            Action::Clock(targets, fault) => {
                let fault = *fault;
                self.each(targets, Source::Statement, move |runner, member| {
                    runner.act_clock(member, fault)?;
                    Ok(true)
                })?
                .map(|targets| action.clone().aimed_at(targets))
            }
            Action::Processor(targets, step) => {
                let step = *step;
                self.each(targets, Source::Statement, move |runner, member| {
                    runner.world.inject(Fault::Processor(member, step))?;
                    match step.is_zero() {
                        true => runner.end_member_fault(ActiveFault::Processor, member),
                        false => runner.begin_member_fault(ActiveFault::Processor, member),
                    }
                    Ok(true)
                })?
                .map(|targets| action.clone().aimed_at(targets))
            }
            Action::Stall(targets, stall) => self
                .each(targets, Source::Statement, |runner, member| {
                    runner.world.inject(Fault::Stall(member, stall.clone()))?;
                    if stall.as_ref().is_some_and(|it| matches!(it.sites, StallSites::Named(_))) {
                        runner.omissions.stalled_functions.push((member, action.clone()));
                    }
                    match stall {
                        Some(_) => runner.begin_member_fault(ActiveFault::Stall, member),
                        None => runner.end_member_fault(ActiveFault::Stall, member),
                    }
                    Ok(true)
                })?
                .map(|targets| action.clone().aimed_at(targets)),
            other => unreachable!("`{other}` is not about hosts"),
        })
    }

    /// Records what happened.
    pub(in crate::run) fn nemesis_event(&mut self, members: Vec<MemberIndex>, what: String) {
        let at = self.world.now();
        let fault_events = self.active_faults.take_events(self.world);
        let event = NemesisEvent { at, members, what, fault_events };
        self.world.announce(&event);
        self.history.nemesis_events.push(event);
    }

    /// Updates `healed`, the time at which the last fault ended.
    fn note_fault(&mut self, done: &Action) {
        let is_fault = match done {
            Action::Start(_) | Action::Heal(_) | Action::Resume(_) | Action::Resolve(..) => false,
            Action::Link(_, settings) => !settings.has(USUAL),
            _ => true,
        };
        self.faults.any |= is_fault;
        self.note_healed();
    }

    pub(in crate::run) fn note_healed(&mut self) {
        let is_hurt =
            self.active_faults.need_healing() || self.members.iter().any(|member| member.is_downed);
        self.history.healed = (self.faults.any && !is_hurt).then(|| self.world.now());
    }

    pub(in crate::run) fn concerned(&self, done: &Action) -> Vec<MemberIndex> {
        let named = |targets: &[Target]| -> Vec<MemberIndex> {
            let members = targets.iter().filter_map(|target| match target {
                Target::Name(name) => self.index_of(name).ok(),
                _ => None,
            });
            members.collect()
        };
        match done {
            Action::Start(start) | Action::Restart(start) => named(&start.targets),
            Action::Stop(targets)
            | Action::Kill(targets)
            | Action::KillAt(targets, _)
            | Action::Processor(targets, _)
            | Action::Stall(targets, _)
            | Action::PowerLoss(targets)
            | Action::Pause(targets)
            | Action::Resume(targets)
            | Action::Disk(targets, _)
            | Action::Clock(targets, _) => named(targets),
            Action::CopyDisk(copy, of) => named(&[copy.clone(), of.clone()]),
            Action::Resolve(_, Address::Of(target)) => named(std::slice::from_ref(target)),
            Action::Heal(None) | Action::Resolve(..) => Vec::new(),
            Action::Ask(operation) => named(operation.via.as_slice()),
            Action::Cut(sides, _)
            | Action::Heal(Some(sides))
            | Action::Reset(sides)
            | Action::HalfOpen(sides)
            | Action::Link(sides, _) => {
                let mut members = named(&sides.from);
                members.extend(named(&sides.to));
                members
            }
        }
    }

    /// Applies `what` to each targeted member. Returns those for which it was possible.
    fn each(
        &mut self,
        targets: &[Target],
        source: Source,
        mut what: impl FnMut(&mut Self, MemberIndex) -> Result<bool, WorldError>,
    ) -> Result<Option<Targets>, Stop> {
        let mut done = Vec::new();
        for member in self.indices_of(targets)? {
            if what(self, member)? {
                done.push(member);
            } else if source == Source::Statement
                && is_named(targets)
                && !self.members[member].has_left()
            {
                let state = match self.members[member].is_up {
                    true if self.is_paused(member) => "is paused",
                    true => "runs",
                    false => "does not run",
                };
                let name = &self.members[member].name;
                let what = format!("it cannot be done: {name} {state}");
                return Err(Stop::Impossible(what));
            }
        }
        Ok((!done.is_empty()).then(|| self.named(&done)))
    }

    fn act_start(
        &mut self,
        start: &StartAction,
        source: Source,
    ) -> Result<Option<StartAction>, Stop> {
        let mut drawn = start.clone();
        drawn.flags = self.draw_flags(&start.flags, &drawn.targets);
        let started = self.each(&start.targets, source, |runner, index| {
            let member = &runner.members[index];
            let may_start = source == Source::Statement || member.may_start(drawn.wipe);
            let will_be_down = member.is_stopping && member.restart.is_none();
            if (member.is_up && !will_be_down) || !may_start {
                return Ok(false);
            }
            runner.launch(index, &drawn)?;
            Ok(true)
        })?;
        Ok(started.map(|targets| StartAction { targets, ..drawn }))
    }

    /// Starts a member now or, if it is still stopping, when its process has exited.
    fn launch(&mut self, member: MemberIndex, start: &StartAction) -> Result<(), WorldError> {
        let extra = &start.flags;
        // A member that a fault took down restarts with its previous flags.
        let relaunch = self.members[member].is_downed && extra.is_empty() && !start.wipe;
        let launch = match relaunch {
            true => self.launch_again(member),
            false => launch(&*self.world, &self.members, member, extra, start.wipe),
        };
        let overrides =
            |flag: &str| extra.iter().any(|extra| extra.name == flag) && !self.was_started(member);
        if overrides("initial-cluster") || overrides("initial-cluster-token") {
            self.is_config_known = false;
        }
        if self.members[member].is_stopping {
            self.members[member].restart = Some(launch);
            return Ok(());
        }
        self.start_process(member, launch)
    }

    /// The member's previous launch. A member that is still joining gets the current member list:
    /// it may have exited before creating its log, and the cluster may have changed since.
    pub(super) fn launch_again(&self, member: MemberIndex) -> Launch {
        const LISTED: &str = "initial-cluster";
        let mut again = self.members[member].relaunch();
        if self.members[member].is_joining {
            let now = launch(&*self.world, &self.members, member, &[], false);
            let listed = now.flag(LISTED).unwrap_or_default();
            let listen_flags = again.flags.iter_mut().filter(|(name, _)| name == LISTED);
            listen_flags.for_each(|(_, value)| listed.clone_into(value));
        }
        again
    }

    fn was_started(&self, member: MemberIndex) -> bool {
        self.members[member].launch.is_some()
    }

    /// Starts a member's process.
    pub(in crate::run) fn start_process(
        &mut self,
        index: MemberIndex,
        launch: Launch,
    ) -> Result<(), WorldError> {
        if launch.program.is_none() && (launch.wipe || self.members[index].is_blank) {
            self.begin_in_generation(index, &launch);
        }
        // A process that has failed leaves the errors that are still to come to the next one.
        let mut disk_errors = self.pending_disk_errors(index);
        let lasting =
            [(ActiveFault::Full, DiskFault::Full), (ActiveFault::ReadOnly, DiskFault::ReadOnly)];
        let lasting =
            lasting.into_iter().filter(|(fault, _)| self.active_faults.has(index, *fault));
        disk_errors.extend(lasting.map(|(_, error)| error));
        self.members[index].disk_errors = disk_errors;
        self.world
            .start(index, &Launch { is_verbatim: self.expects_bad_flag, ..launch.clone() })?;
        self.note_flags(index, &launch);
        self.retire_app_clients(index);
        let was_started = self.was_started(index);
        let before = self.members[index].launch.as_ref();
        if before.is_some_and(|before| before.flag("data-dir") != launch.flag("data-dir")) {
            self.active_faults.moved(index);
        }
        if launch.wipe && was_started {
            self.active_faults.wiped(index);
        }
        self.active_faults.started(index);
        let now = self.world.now();
        if launch.wipe {
            self.active_faults.end(FaultTarget::Member(index), ActiveFault::is_damage);
        }
        let member = &mut self.members[index];
        if launch.wipe {
            // A wipe loses acknowledged data, unless the member starts with a new identity.
            member.is_intact = member.has_new_identity || !was_started;
            member.loses_synced_on_power_loss = false;
            member.damage = None;
        }
        member.is_leaving &= !member.has_new_identity;
        member.is_joining |= member.has_new_identity;
        member.has_new_identity = false;
        member.is_up = true;
        member.is_blank = false;
        member.started = now;
        (member.is_stopping, member.is_ended) = (false, false);
        (member.is_downed, member.is_healed) = (false, false);
        member.restart = None;
        member.exit = None;
        member.launch = Some(launch);
        self.note_names();
        Ok(())
    }

    /// Records a starting server's flags, and what they mean for other members.
    fn note_flags(&mut self, index: MemberIndex, launch: &Launch) {
        if launch.program.is_none() {
            processes::record(&mut self.history, &*self.world, index, launch);
        }
        if launch.flag("force-new-cluster") == Some("true") {
            self.active_faults.forced(index);
            let generation = self.members[index].generation;
            for (other, member) in MemberIndex::enumerate(&mut self.members) {
                if other != index && member.generation == generation && member.is_in_configuration()
                {
                    (member.role, member.is_leaving) = (Role::Removed, true);
                }
            }
        }
    }

    /// Records a start that is not an action of its own.
    pub(in crate::run) fn note_start(&mut self, member: MemberIndex, wipe: bool) {
        let targets = vec![Target::Name(self.members[member].name.clone())];
        let start = Action::Start(StartAction { wipe, ..StartAction::plain(targets) });
        self.nemesis_event(vec![member], start.to_string());
    }

    fn act_restart(
        &mut self,
        start: &StartAction,
        source: Source,
    ) -> Result<Option<StartAction>, Stop> {
        let mut drawn = start.clone();
        drawn.flags = self.draw_flags(&start.flags, &drawn.targets);
        let restarted = self.each(&start.targets, source, |runner, member| {
            let again = runner.changed_launch(member, &drawn);
            if !runner.members[member].is_up {
                if source == Source::Fault && !runner.members[member].may_start(drawn.wipe) {
                    return Ok(false);
                }
                runner.start_process(member, again)?;
                return Ok(true);
            }
            runner.members[member].restart = Some(again);
            runner.act_stop(member)
        })?;
        Ok(restarted.map(|targets| StartAction { targets, ..drawn }))
    }

    /// The member's previous launch, with the flags of `start` overriding it.
    fn changed_launch(&self, member: MemberIndex, start: &StartAction) -> Launch {
        if !self.was_started(member) {
            return launch(&*self.world, &self.members, member, &start.flags, start.wipe);
        }
        let mut again = self.members[member].relaunch();
        again.wipe = start.wipe;
        for flag in &start.flags {
            let value = flag.choices.concat().replace(OWN_NAME, &self.members[member].name);
            let value = expand(&*self.world, &self.members, &value);
            match again.flags.iter_mut().find(|(name, _)| *name == flag.name) {
                Some((_, old)) => *old = value,
                None => again.flags.push((flag.name.clone(), value)),
            }
        }
        again
    }

    fn act_stop(&mut self, member: MemberIndex) -> Result<bool, WorldError> {
        if !self.members[member].is_up {
            return Ok(false);
        }
        self.members[member].is_stopping = true;
        self.members[member].is_downed |= self.in_fault;
        self.world.inject(Fault::Stop(member))?;
        Ok(true)
    }

    fn act_kill(&mut self, member: MemberIndex) -> Result<bool, WorldError> {
        if !self.members[member].is_up {
            return Ok(false);
        }
        self.world.inject(Fault::Kill(member))?;
        self.went_down(member);
        Ok(true)
    }

    pub(in crate::run) fn went_down(&mut self, index: MemberIndex) {
        let member = &mut self.members[index];
        member.is_up = false;
        member.is_stopping = false;
        member.is_downed = self.in_fault;
        self.active_faults.ended(index);
    }

    fn act_power_loss(
        &mut self,
        targets: &[Target],
        source: Source,
    ) -> Result<Option<Targets>, Stop> {
        // On a host without a process, a power loss only clears a read-only mount.
        let mut together = Vec::new();
        let named = self.each(targets, source, |runner, index| {
            let member = &runner.members[index];
            let matters = member.is_up || runner.active_faults.has(index, ActiveFault::ReadOnly);
            together.extend(matters.then_some(index));
            Ok(matters)
        })?;
        if named.is_some() {
            self.world.inject(Fault::PowerLoss(together.clone()))?;
            for index in together {
                if self.members[index].is_up {
                    self.went_down(index);
                }
                self.end_member_fault(ActiveFault::ReadOnly, index);
                self.note_lost_power(index);
            }
        }
        Ok(named)
    }

    fn act_pause(&mut self, member: MemberIndex) -> Result<bool, WorldError> {
        if !self.is_awake(member) {
            return Ok(false);
        }
        self.world.inject(Fault::Pause(member))?;
        self.begin_member_fault(ActiveFault::Pause, member);
        Ok(true)
    }

    pub(super) fn act_resume(&mut self, member: MemberIndex) -> Result<bool, WorldError> {
        if !self.members[member].is_up || !self.is_paused(member) {
            return Ok(false);
        }
        self.world.inject(Fault::Resume(member))?;
        self.end_member_fault(ActiveFault::Pause, member);
        Ok(true)
    }

    /// Applies `what` to every link between two sides. Returns the resolved sides.
    fn links(
        &mut self,
        sides: &Sides,
        mut what: impl FnMut(&mut Self, End, End) -> Result<(), WorldError>,
    ) -> Result<Option<Sides>, Stop> {
        let (from, to) = self.ends(sides)?;
        let mut any = false;
        for &one in &from {
            for &other in &to {
                if one == other {
                    continue;
                }
                any = true;
                what(self, one, other)?;
                if sides.direction == Direction::Both {
                    what(self, other, one)?;
                }
            }
        }
        let (from, to) = (self.named_ends(&from), self.named_ends(&to));
        Ok(any.then_some(Sides { from, to, direction: sides.direction }))
    }
}

/// Whether a member is named explicitly, in which case the action must be possible.
pub(in crate::run) fn is_named(targets: &[Target]) -> bool {
    targets.iter().any(|target| matches!(target, Target::Name(_)))
}

/// A link quality with the script's settings applied.
fn quality(mut quality: LinkQuality, settings: &Settings) -> LinkQuality {
    let rate = |name| settings.number(name).map(|rate| rate as u32);
    quality.latency = settings.span("latency").unwrap_or(quality.latency);
    quality.loss_per_10k = rate("loss").unwrap_or(quality.loss_per_10k);
    quality.duplicate_per_10k = rate("duplicate").unwrap_or(quality.duplicate_per_10k);
    quality.reorder_per_10k = rate("reorder").unwrap_or(quality.reorder_per_10k);
    quality.tail_per_10k = rate("tail").unwrap_or(quality.tail_per_10k);
    quality.bandwidth = settings.number("bandwidth").unwrap_or(quality.bandwidth);
    quality
}
