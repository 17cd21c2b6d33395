//! Tracks the active faults. The history has a nemesis event for each action, such as a kill or a
//! heal. Each of those events reports which faults have begun or ended since the one before it.
//!
//! A fault affects one or more targets, which are members or links. It ends when it has ended for
//! all its targets. The kinds of faults are defined in the module `faults`.

use detsim_language::fault::{
    DiskFault, EffectCounts, End, FaultEffect, FaultTarget, MessageClass, SNAPSHOT_TIMEOUT,
};
use detsim_record::{Effect, Fault, FaultEvent, FaultKind, LinkEnd, MemberIndex, Time};
use detsim_world::World;

/// A fault of a member or a link. Two equal values stand for the same fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveFault {
    /// The fault's kind in the record. The checkers derive from it which failures the fault
    /// excuses.
    pub kind: FaultKind,
    /// The counters of the world that show whether the fault had an effect.
    pub effects: &'static [FaultEffect],
    pub lifetime: Lifetime,
    pub impairs: Impairs,
    pub detail: Detail,
}

/// How long a fault lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// The fault has no duration.
    Momentary,
    /// The fault lasts until it is ended, or until the same fault hits the same target again.
    UntilReplaced,
    /// The fault lasts until it is ended. Repetitions on the same target add up.
    UntilEnded,
}

/// What a fault impairs. The cluster need not recover while a fault that impairs anything is
/// active.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impairs {
    Nothing,
    /// The fault only delays recovery. Nemeses may still choose its target.
    Recovery,
    /// The fault impairs a disk, so the disk's member does not count as healthy.
    Disk,
    /// The fault impairs a link, so nemeses begin no other link fault.
    Link,
}

/// Distinguishes faults of the same kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    None,
    /// The messages that a partition blocks.
    Class(MessageClass),
    /// The way in which a disk fails until it recovers.
    Disk(&'static DiskFault),
    /// A wall clock is off by this many milliseconds.
    Jump(i64),
    /// Both clocks drift by this many parts per million; -1,000,000 freezes them.
    Rate(i32),
}

impl ActiveFault {
    /// Marks an operator's request or tool in the history. It is recorded like a fault, but impairs
    /// nothing.
    pub const OPERATION: ActiveFault = ActiveFault::instant(FaultKind::Operation, &[]);

    /// A fault that must end before the cluster is required to recover.
    pub const fn lasting(kind: FaultKind, effects: &'static [FaultEffect]) -> ActiveFault {
        ActiveFault {
            lifetime: Lifetime::UntilReplaced,
            impairs: Impairs::Recovery,
            ..ActiveFault::permanent(kind, effects)
        }
    }

    /// A fault that the cluster must tolerate, so it need not end before the cluster recovers.
    pub const fn permanent(kind: FaultKind, effects: &'static [FaultEffect]) -> ActiveFault {
        let lifetime = Lifetime::UntilEnded;
        let impairs = Impairs::Nothing;
        ActiveFault { kind, effects, lifetime, impairs, detail: Detail::None }
    }

    /// A fault without a duration.
    pub const fn instant(kind: FaultKind, effects: &'static [FaultEffect]) -> ActiveFault {
        ActiveFault { lifetime: Lifetime::Momentary, ..ActiveFault::permanent(kind, effects) }
    }

    pub const fn impairing(self, impairs: Impairs) -> ActiveFault {
        ActiveFault { impairs, ..self }
    }

    pub const fn with(self, detail: Detail) -> ActiveFault {
        ActiveFault { detail, ..self }
    }

    /// The size of the jump, if the fault is the jump of a wall clock.
    pub fn jump_ms(self) -> Option<i64> {
        if let Detail::Jump(ms) = self.detail { Some(ms) } else { None }
    }

    /// Whether data is lost or corrupted until the disk is wiped or restored.
    pub const fn is_damage(self) -> bool {
        self.kind.is_damage()
    }
}

/// One fault of the record, which has begun on some targets at the same time.
#[derive(Clone, Debug)]
struct Tracked {
    id: u32,
    what: ActiveFault,
    /// The targets on which the fault began.
    begun: Vec<FaultTarget>,
    /// The targets that the fault still affects, each with its effect counters at the fault's
    /// beginning.
    affected: Vec<(FaultTarget, EffectCounts)>,
    /// The targets for which the fault has ended since the last nemesis event.
    just_ended: Vec<(FaultTarget, EffectCounts)>,
    /// The fault's total effect on the targets for which it has ended.
    effect: Effect,
    /// Whether the fault began after the last nemesis event.
    is_new: bool,
}

/// The active faults, and the changes since the last nemesis event.
#[derive(Debug, Default)]
pub struct ActiveFaults {
    next_id: u32,
    tracked: Vec<Tracked>,
    fault_events: Vec<FaultEvent>,
}

impl ActiveFaults {
    /// The targets of the matching faults.
    fn fault_targets(
        &self,
        predicate: impl Fn(ActiveFault) -> bool,
    ) -> impl Iterator<Item = FaultTarget> {
        let tracked = self.tracked.iter().filter(move |tracked| predicate(tracked.what));
        tracked.flat_map(|tracked| &tracked.affected).map(|(target, _)| *target)
    }

    /// Whether a member has a matching fault.
    pub fn has_any(&self, member: MemberIndex, predicate: impl Fn(ActiveFault) -> bool) -> bool {
        self.of(FaultTarget::Member(member)).any(predicate)
    }

    /// Whether a member has this fault.
    pub fn has(&self, member: MemberIndex, what: ActiveFault) -> bool {
        self.has_any(member, |fault| fault == what)
    }

    /// The directed links that are partitioned or degraded.
    pub fn impaired_links(&self) -> impl Iterator<Item = (End, End)> {
        self.links(|fault| fault.impairs == Impairs::Link)
    }

    /// The directed links that have a matching fault.
    pub fn links(
        &self,
        predicate: impl Fn(ActiveFault) -> bool,
    ) -> impl Iterator<Item = (End, End)> {
        self.fault_targets(predicate).filter_map(|target| match target {
            FaultTarget::Link(from, to) => Some((from, to)),
            FaultTarget::Member(_) => None,
        })
    }

    /// Whether any active fault exempts the cluster from recovering.
    pub fn need_healing(&self) -> bool {
        self.fault_targets(|fault| fault.impairs != Impairs::Nothing).next().is_some()
    }

    /// Begins a fault on a target, whose effect counters are `before`. If the same fault begins on
    /// several targets within one nemesis event, it is recorded as one fault.
    pub fn begin(&mut self, what: ActiveFault, target: FaultTarget, before: EffectCounts) {
        if what.lifetime != Lifetime::UntilEnded {
            self.end(target, |other| other == what);
        }
        match self.tracked.iter_mut().find(|tracked| tracked.is_new && tracked.what == what) {
            Some(tracked) => {
                tracked.begun.push(target);
                tracked.affected.push((target, before));
            }
            None => {
                self.tracked.push(Tracked {
                    id: self.next_id,
                    what,
                    begun: vec![target],
                    affected: vec![(target, before)],
                    just_ended: Vec::new(),
                    effect: Effect::new(),
                    is_new: true,
                });
                self.next_id += 1;
            }
        }
    }

    /// Ends the matching faults of one target.
    pub fn end(&mut self, target: FaultTarget, predicate: impl Fn(ActiveFault) -> bool) {
        self.end_where(|what, hit| hit == target && predicate(what));
    }

    /// Ends the matching faults of all targets.
    pub fn end_where(&mut self, predicate: impl Fn(ActiveFault, FaultTarget) -> bool) {
        for tracked in &mut self.tracked {
            let what = tracked.what;
            tracked
                .just_ended
                .extend(tracked.affected.extract_if(.., |(hit, _)| predicate(what, *hit)));
        }
    }

    /// Ends the newest fault of a target that equals `what`.
    pub fn end_last(&mut self, target: FaultTarget, what: ActiveFault) {
        if let Some(last) =
            self.tracked.iter_mut().rfind(|tracked| tracked.what == what && tracked.hits(target))
        {
            last.just_ended.extend(last.affected.extract_if(.., |(hit, _)| *hit == target));
        }
    }

    /// The faults of a target, oldest first.
    pub fn of(&self, target: FaultTarget) -> impl Iterator<Item = ActiveFault> {
        self.tracked.iter().filter(move |tracked| tracked.hits(target)).map(|tracked| tracked.what)
    }

    /// Ends the injected I/O errors of a member whose process has failed, except those that are
    /// still `pending`. A process exits at its first error, so the pending ones will hit the next
    /// process.
    pub fn end_spent_disk_errors(&mut self, member: MemberIndex, pending: &[DiskFault]) {
        use DiskFault::{ReadError, SyncError, WriteError};
        self.end(FaultTarget::Member(member), |fault| match fault.detail {
            Detail::Disk(error @ (ReadError | WriteError | SyncError)) => !pending.contains(error),
            _ => false,
        });
    }

    /// Adds an event, which the next nemesis event will carry.
    pub fn record(&mut self, event: FaultEvent) {
        self.fault_events.push(event);
    }

    /// Records that a process terminated, which also ends its pause.
    pub fn note_process_ended(&mut self, member: MemberIndex) {
        self.end(FaultTarget::Member(member), |fault| fault.kind == FaultKind::Pause);
        self.fault_events.push(FaultEvent::Ended(member));
    }

    /// Takes the changes since the last nemesis event, and forgets the faults that have ended.
    /// Endings come before beginnings in the result.
    pub fn take_events(&mut self, world: &dyn World) -> Vec<FaultEvent> {
        let mut fault_events = std::mem::take(&mut self.fault_events);
        let mut begun = Vec::new();
        for tracked in &mut self.tracked {
            let changes = if tracked.is_new { &mut begun } else { &mut fault_events };
            changes.extend(tracked.take_change(world));
        }
        self.tracked.retain(|tracked| !tracked.affected.is_empty());
        fault_events.extend(begun);
        fault_events
    }

    /// The effects that the active faults have had so far, by their IDs.
    pub fn active_effects(&self, world: &dyn World) -> Vec<(u32, Effect)> {
        let mut effects = Vec::new();
        for mut tracked in self.tracked.clone() {
            tracked.just_ended.append(&mut tracked.affected);
            tracked.collect_effects(world);
            effects.push((tracked.id, tracked.effect));
        }
        effects
    }

    /// Puts changes back, so that they go to the next nemesis event.
    pub fn restore_events(&mut self, fault_events: Vec<FaultEvent>) {
        self.fault_events.splice(..0, fault_events);
    }
}

impl Tracked {
    /// Takes the fault's change since the last nemesis event, if there is one.
    fn take_change(&mut self, world: &dyn World) -> Option<FaultEvent> {
        if self.what.lifetime == Lifetime::Momentary {
            self.just_ended.append(&mut self.affected);
        }
        // `collect_effects` empties `just_ended`, so that is read first.
        let has_narrowed = !self.just_ended.is_empty();
        let busy_until = self.disk_busy_until(world);
        self.collect_effects(world);
        let felt_until = busy_until.or(self.snapshot_timeout(world.now()));
        assert!(
            self.affected.len() <= self.begun.len(),
            "a fault never gains a target after it has begun"
        );
        let was_new = std::mem::take(&mut self.is_new);
        let is_over = self.affected.is_empty();
        Some(match (was_new, is_over) {
            (true, true) => FaultEvent::Happens {
                fault: self.fault_on(&self.begun),
                effect: self.effect.clone(),
            },
            // A new fault is reported with all targets on which it began, even if it has already
            // ended for some of them.
            (true, false) => FaultEvent::Begins(self.fault_on(&self.begun)),
            (false, true) => {
                FaultEvent::Ends { fault: self.id, felt_until, effect: self.effect.clone() }
            }
            (false, false) if has_narrowed => {
                let targets: Vec<_> = self.affected.iter().map(|(target, _)| *target).collect();
                FaultEvent::Narrows(self.fault_on(&targets))
            }
            (false, false) => return None,
        })
    }

    fn hits(&self, target: FaultTarget) -> bool {
        self.affected.iter().any(|(hit, _)| *hit == target)
    }

    /// When a disk fault that has ended stops having an effect. Operations that started during the
    /// fault keep their latency.
    fn disk_busy_until(&self, world: &dyn World) -> Option<Time> {
        let [FaultEffect::OperationSlowed | FaultEffect::OperationHung] = self.what.effects else {
            return None;
        };
        let simulation = world.simulation()?;
        let busy = self.just_ended.iter().filter_map(|(target, _)| match target {
            FaultTarget::Member(member) => Some(simulation.disk(*member).busy_until),
            FaultTarget::Link(..) => None,
        });
        busy.max().filter(|until| *until > world.now())
    }

    /// When the leader gives up on a snapshot that this partition has dropped. The leader sends no
    /// other snapshot until then.
    fn snapshot_timeout(&self, now: Time) -> Option<Time> {
        let is_of_snapshots = self.what.detail == Detail::Class(MessageClass::Snapshots);
        (is_of_snapshots && !self.effect.is_empty()).then(|| now.after(SNAPSHOT_TIMEOUT))
    }

    /// Adds the fault's effect on the targets in `just_ended`, and forgets those targets.
    fn collect_effects(&mut self, world: &dyn World) {
        for (target, before) in std::mem::take(&mut self.just_ended) {
            if let Detail::Jump(by_ms) = self.what.detail {
                // The effect of a jump is its size, in microseconds like the counter for drift.
                let name = FaultEffect::WallClockError.name().to_owned();
                *self.effect.entry(name).or_default() += by_ms.unsigned_abs() * 1_000;
            }
            let now = world.effect_counts(target);
            for effect_kind in self.what.effects {
                let count = now.since(&before, *effect_kind);
                if count > 0 {
                    *self.effect.entry(effect_kind.name().to_owned()).or_default() += count;
                }
            }
        }
    }

    /// The fault as the record describes it, with these targets.
    fn fault_on(&self, targets: &[FaultTarget]) -> Fault {
        let mut members = Vec::new();
        let mut links = Vec::new();
        for target in targets {
            match target {
                FaultTarget::Member(member) => members.push(*member),
                FaultTarget::Link(from, to) => links.push((link_end(*from), link_end(*to))),
            }
        }
        let rate_ppm = match self.what.detail {
            Detail::Rate(ppm) => Some(ppm),
            _ => None,
        };
        Fault { id: self.id, kind: self.what.kind, members, links, rate_ppm }
    }
}

const fn link_end(end: End) -> LinkEnd {
    match end {
        End::Member(member) => Some(member),
        End::Clients => None,
    }
}
