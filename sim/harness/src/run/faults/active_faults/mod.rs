//! The ledger of active faults. Their starts and ends are recorded here and become the marks of the
//! next nemesis event.
//!
//! A fault affects one or more targets (members or links) and ends when it has ended for all of
//! them. Replacing a fault ends it.

use detsim_language::fault::{ClockFault, DiskFault, End, MessageClass, SNAPSHOT_TIMEOUT};
use detsim_language::fault::{EffectCounts, FaultEffect, FaultTarget};
use detsim_record::{Effect, Fault, FaultEvent, FaultKind, LinkEnd, MemberIndex, Time};

use crate::run::runner::Runner;
use crate::world::World;

/// What is wrong with a member or a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActiveFault {
    /// Messages of a class do not pass a link.
    Cut(MessageClass),
    /// The receiver cannot be dialed, because its host name does not resolve to it.
    Name,
    /// A link delays, loses, duplicates or throttles messages.
    Quality,
    /// Connections are reset.
    Connection,
    /// Connections are dropped without notifying one end.
    HalfOpen,
    /// A process is frozen.
    Pause,
    /// Steps are slow.
    Processor,
    /// Single threads are delayed.
    Stall,
    /// A kill is pending.
    CrashPoint,
    /// A process was asked to stop.
    Stop,
    /// A disk hangs.
    Hang,
    /// Disk operations are slow.
    OperationTime,
    /// There is no space.
    Full,
    /// Nothing can be written.
    ReadOnly,
    /// The next disk operation of this kind fails.
    Error(ErrorOf),
    /// The next write is lost or misdirected at a power loss.
    Unsafe,
    /// Syncs of files make nothing durable.
    SyncsLie,
    /// Syncs of directories make nothing durable.
    NamesLie,
    /// Data is lost or corrupted.
    Damage,
    /// A value is corrupted, which no checksum shows.
    BitRot,
    /// A wall clock is off by this many milliseconds.
    Jump(i64),
    /// Both clocks drift by this many parts per million; -1,000,000 freezes them.
    Rate(i32),
    /// Only the wall clock drifts or is frozen.
    WallRate,
    /// Not a fault: an operation was requested.
    Operation,
}

/// The disk operation that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum ErrorOf {
    Read,
    Write,
    Sync,
}

impl ActiveFault {
    const fn kind(self) -> FaultKind {
        match self {
            ActiveFault::Cut(_) | ActiveFault::Name => FaultKind::Cut,
            ActiveFault::Quality => FaultKind::Link,
            ActiveFault::Connection => FaultKind::Connection,
            ActiveFault::HalfOpen => FaultKind::HalfOpen,
            ActiveFault::Pause => FaultKind::Pause,
            ActiveFault::Processor => FaultKind::Processor,
            ActiveFault::Stall => FaultKind::Stall,
            ActiveFault::CrashPoint => FaultKind::CrashPoint,
            ActiveFault::Stop => FaultKind::Stop,
            ActiveFault::Hang => FaultKind::Hang,
            ActiveFault::OperationTime | ActiveFault::Full | ActiveFault::ReadOnly => {
                FaultKind::Disk
            }
            ActiveFault::Error(_)
            | ActiveFault::Unsafe
            | ActiveFault::SyncsLie
            | ActiveFault::NamesLie => FaultKind::DiskError,
            ActiveFault::BitRot => FaultKind::BitRot,
            ActiveFault::Damage => FaultKind::Damage,
            ActiveFault::Jump(_) | ActiveFault::Rate(_) | ActiveFault::WallRate => FaultKind::Clock,
            ActiveFault::Operation => FaultKind::Operation,
        }
    }

    /// The effects that this fault can have.
    const fn effects(self) -> &'static [FaultEffect] {
        match self {
            ActiveFault::Cut(MessageClass::All) => {
                &[FaultEffect::MessageHeld, FaultEffect::ConnectUnanswered, FaultEffect::ByteHeld]
            }
            ActiveFault::Cut(_) => &[FaultEffect::MessageLost],
            ActiveFault::Quality => &[
                FaultEffect::MessageRepeated,
                FaultEffect::MessageDoubled,
                FaultEffect::MessageOvertaken,
                FaultEffect::MessageSlowed,
                FaultEffect::ByteSlowed,
            ],
            ActiveFault::Connection | ActiveFault::HalfOpen => &[FaultEffect::ConnectionBroken],
            ActiveFault::Pause => &[FaultEffect::EventHeld],
            ActiveFault::Processor => &[FaultEffect::StepSlowed],
            ActiveFault::Stall => &[FaultEffect::ThreadStalled],
            ActiveFault::Hang => &[FaultEffect::OperationHung],
            ActiveFault::OperationTime => &[FaultEffect::OperationSlowed],
            ActiveFault::Full | ActiveFault::ReadOnly => &[FaultEffect::OperationRefused],
            ActiveFault::Error(_) => &[FaultEffect::OperationFailed],
            ActiveFault::Unsafe => &[FaultEffect::WriteLost],
            ActiveFault::SyncsLie | ActiveFault::NamesLie => &[FaultEffect::SyncFaked],
            ActiveFault::Damage | ActiveFault::BitRot => &[FaultEffect::Damage],
            ActiveFault::Rate(_) | ActiveFault::WallRate => &[FaultEffect::WallClockError],
            ActiveFault::Jump(_)
            | ActiveFault::Name
            | ActiveFault::CrashPoint
            | ActiveFault::Stop
            | ActiveFault::Operation => &[],
        }
    }

    /// Whether the fault is instantaneous.
    const fn is_momentary(self) -> bool {
        matches!(
            self,
            ActiveFault::Connection
                | ActiveFault::HalfOpen
                | ActiveFault::Stop
                | ActiveFault::Operation
        )
    }

    /// A disk is hung, slow, full or read-only, or fakes syncs.
    pub const fn impairs_disk(self) -> bool {
        use ActiveFault::{Full, Hang, OperationTime, ReadOnly};
        matches!(self, Hang | OperationTime | Full | ReadOnly) || self.is_lie()
    }

    /// Syncs make nothing durable.
    pub const fn is_lie(self) -> bool {
        matches!(self, ActiveFault::SyncsLie | ActiveFault::NamesLie)
    }

    /// A disk's next write or sync fails.
    pub const fn fails_next_write(self) -> bool {
        matches!(self, ActiveFault::Error(ErrorOf::Write | ErrorOf::Sync))
    }

    /// Data is lost or corrupted until the disk is wiped or restored.
    pub const fn is_damage(self) -> bool {
        matches!(self, ActiveFault::Damage | ActiveFault::BitRot)
    }

    /// Clocks drift or stand still.
    pub const fn is_drift(self) -> bool {
        matches!(self, ActiveFault::Rate(_) | ActiveFault::WallRate)
    }

    /// A link is cut or degraded.
    pub const fn impairs_link(self) -> bool {
        matches!(self, ActiveFault::Cut(_) | ActiveFault::Quality)
    }

    /// Ends with `recover`.
    pub const fn ends_with_recovery(self) -> bool {
        self.impairs_disk() || matches!(self, ActiveFault::Error(_))
    }

    /// A cluster is not required to recover while this fault is active.
    const fn needs_healing(self) -> bool {
        use ActiveFault::{CrashPoint, Pause, Processor, Stall};
        let is_of_process = matches!(self, Pause | Processor | Stall | CrashPoint);
        let is_of_disk = self.impairs_disk() || self.fails_next_write();
        let is_of_link = self.impairs_link() || matches!(self, ActiveFault::Name);
        is_of_process || is_of_disk || is_of_link || self.is_drift()
    }
}

#[derive(Debug)]
struct Lasting {
    id: u32,
    what: ActiveFault,
    /// The targets it began on.
    begun: Vec<FaultTarget>,
    /// The targets it still affects, with their effect counts when it began.
    left: Vec<(FaultTarget, EffectCounts)>,
    /// The targets for which it has ended since the last nemesis event.
    over: Vec<(FaultTarget, EffectCounts)>,
    /// Its effect on the targets for which it has ended.
    effect: Effect,
    /// It began since the last nemesis event.
    is_new: bool,
}

/// The active faults, and the changes since the last nemesis event.
#[derive(Debug, Default)]
pub struct ActiveFaults {
    faults: u32,
    lasting: Vec<Lasting>,
    fault_events: Vec<FaultEvent>,
}

impl ActiveFaults {
    /// The targets of the matching faults.
    fn fault_targets(
        &self,
        predicate: impl Fn(ActiveFault) -> bool,
    ) -> impl Iterator<Item = FaultTarget> {
        let lasting = self.lasting.iter().filter(move |it| predicate(it.what));
        lasting.flat_map(|it| &it.left).map(|(target, _)| *target)
    }

    /// Whether a member has a matching fault.
    pub fn has_any(&self, member: MemberIndex, predicate: impl Fn(ActiveFault) -> bool) -> bool {
        self.fault_targets(predicate).any(|target| target == FaultTarget::Member(member))
    }

    /// Whether a member has this fault.
    pub fn has(&self, member: MemberIndex, what: ActiveFault) -> bool {
        self.has_any(member, |it| it == what)
    }

    /// The directed links that are cut or degraded.
    pub fn impaired_links(&self) -> impl Iterator<Item = (End, End)> {
        self.links(ActiveFault::impairs_link)
    }

    /// The directed links that have a matching fault.
    pub fn links(&self, predicate: fn(ActiveFault) -> bool) -> impl Iterator<Item = (End, End)> {
        self.fault_targets(predicate).filter_map(|target| match target {
            FaultTarget::Link(from, to) => Some((from, to)),
            FaultTarget::Member(_) => None,
        })
    }

    /// Whether any active fault exempts the cluster from recovering.
    pub fn need_healing(&self) -> bool {
        self.fault_targets(ActiveFault::needs_healing).next().is_some()
    }

    /// Begins a lasting or instantaneous fault. The same fault on several targets within one
    /// nemesis event counts once.
    pub fn begin(&mut self, what: ActiveFault, target: FaultTarget, before: EffectCounts) {
        self.end(target, |other| match other {
            // These accumulate instead of replacing each other.
            ActiveFault::Cut(_)
            | ActiveFault::Jump(_)
            | ActiveFault::Damage
            | ActiveFault::BitRot => false,
            other => other == what,
        });
        let predicate = |it: &&mut Lasting| it.is_new && it.what == what;
        match self.lasting.iter_mut().find(predicate) {
            Some(lasting) => {
                lasting.begun.push(target);
                lasting.left.push((target, before));
            }
            None => {
                let id = self.faults;
                self.faults += 1;
                self.lasting.push(Lasting {
                    id,
                    what,
                    begun: vec![target],
                    left: vec![(target, before)],
                    over: Vec::new(),
                    effect: Effect::new(),
                    is_new: true,
                });
            }
        }
    }

    /// Ends the matching faults of one target.
    pub fn end(&mut self, target: FaultTarget, predicate: impl Fn(ActiveFault) -> bool) {
        self.end_where(|what, it| it == target && predicate(what));
    }

    /// Ends the matching faults of all targets.
    pub fn end_where(&mut self, predicate: impl Fn(ActiveFault, FaultTarget) -> bool) {
        for lasting in &mut self.lasting {
            let what = lasting.what;
            lasting.over.extend(lasting.left.extract_if(.., |(it, _)| predicate(what, *it)));
        }
    }

    /// Ends the injected disk errors of a member whose process has failed, unless they are still to
    /// come: a process ends at its first error, and leaves the others to the next.
    pub fn failed(&mut self, member: MemberIndex, pending: &[DiskFault]) {
        self.end(FaultTarget::Member(member), |it| match it {
            ActiveFault::Error(ErrorOf::Read) => !pending.contains(&DiskFault::ReadError),
            ActiveFault::Error(ErrorOf::Write) => !pending.contains(&DiskFault::WriteError),
            ActiveFault::Error(ErrorOf::Sync) => !pending.contains(&DiskFault::SyncError),
            _ => false,
        });
    }

    /// Records that a process started.
    pub fn started(&mut self, member: MemberIndex) {
        self.fault_events.push(FaultEvent::Started(member));
    }

    /// Records that a process terminated, which also ends its pause.
    pub fn ended(&mut self, member: MemberIndex) {
        self.end(FaultTarget::Member(member), |it| it == ActiveFault::Pause);
        self.fault_events.push(FaultEvent::Ended(member));
    }

    /// A tool was killed while it worked on a data directory.
    pub fn tool_killed(&mut self, member: MemberIndex) {
        self.fault_events.push(FaultEvent::ToolKilled(member));
    }

    /// Records that a disk was wiped.
    pub fn wiped(&mut self, member: MemberIndex) {
        self.fault_events.push(FaultEvent::Wiped(member));
    }

    /// Records that a data directory was restored from a snapshot.
    pub fn restored(&mut self, member: MemberIndex) {
        self.fault_events.push(FaultEvent::Restored(member));
    }

    /// Records that a process started with a different data directory.
    pub fn moved(&mut self, member: MemberIndex) {
        self.fault_events.push(FaultEvent::Elsewhere(member));
    }

    /// Records that a process started with `--force-new-cluster`.
    pub fn forced(&mut self, member: MemberIndex) {
        self.fault_events.push(FaultEvent::Forced(member));
    }

    /// Records that a host lost power.
    pub fn lost_power(&mut self, member: MemberIndex) {
        self.fault_events.push(FaultEvent::PowerLost(member));
    }

    /// Records that a disk was copied to another host.
    pub fn copied(&mut self, from: MemberIndex, to: MemberIndex) {
        self.fault_events.push(FaultEvent::Copied { from, to });
    }

    /// Records the start or end of a disk fault.
    pub fn disk(&mut self, member: MemberIndex, fault: &DiskFault, before: EffectCounts) {
        let target = FaultTarget::Member(member);
        let what = match fault {
            DiskFault::Hang => ActiveFault::Hang,
            DiskFault::SyncLatency(_) | DiskFault::Bandwidth(_) => ActiveFault::OperationTime,
            DiskFault::Full => ActiveFault::Full,
            DiskFault::ReadOnly => ActiveFault::ReadOnly,
            DiskFault::ReadError => ActiveFault::Error(ErrorOf::Read),
            DiskFault::WriteError => ActiveFault::Error(ErrorOf::Write),
            DiskFault::SyncError => ActiveFault::Error(ErrorOf::Sync),
            DiskFault::LostWrite | DiskFault::MisdirectedWrite => ActiveFault::Unsafe,
            DiskFault::SyncsLie => ActiveFault::SyncsLie,
            DiskFault::NamesLie => ActiveFault::NamesLie,
            DiskFault::FileDamage(harm) if harm.is_silent() => ActiveFault::BitRot,
            DiskFault::Lose(_)
            | DiskFault::FileDamage(_)
            | DiskFault::TearLogTail
            | DiskFault::CorruptLogMiddle
            | DiskFault::Rot
            | DiskFault::RollBack => ActiveFault::Damage,
            DiskFault::Remember => ActiveFault::Operation,
            DiskFault::Recover => return self.end(target, ActiveFault::ends_with_recovery),
        };
        self.begin(what, target, before);
    }

    /// Records the start or end of a clock fault.
    pub fn clock(&mut self, member: MemberIndex, fault: ClockFault, before: EffectCounts) {
        let target = FaultTarget::Member(member);
        match fault {
            ClockFault::JumpWall { by_ms } => self.jump(target, by_ms, before),
            ClockFault::Drift { ppm: 0 } => self.end(target, ActiveFault::is_drift),
            ClockFault::Drift { ppm } => {
                self.end(target, ActiveFault::is_drift);
                self.begin(ActiveFault::Rate(ppm), target, before);
            }
            ClockFault::Freeze => self.clock(member, ClockFault::Drift { ppm: -1_000_000 }, before),
            ClockFault::DriftWall { ppm: 0 } => self.end(target, |it| it == ActiveFault::WallRate),
            ClockFault::DriftWall { .. } | ClockFault::FreezeWall => {
                self.begin(ActiveFault::WallRate, target, before);
            }
        }
    }

    /// Records a jump, or ends the jumps that it cancels out: all, or the last opposite one.
    fn jump(&mut self, target: FaultTarget, by_ms: i64, before: EffectCounts) {
        let jumps =
            self.lasting.iter().filter(|it| it.left.iter().any(|(left, _)| *left == target));
        let jumps = jumps.filter_map(|it| match it.what {
            ActiveFault::Jump(by_ms) => Some((it.id, by_ms)),
            _ => None,
        });
        let jumps: Vec<(u32, i64)> = jumps.collect();
        let off: i64 = jumps.iter().map(|(_, by_ms)| by_ms).sum();
        if off + by_ms == 0 && !jumps.is_empty() {
            return self.end(target, |it| matches!(it, ActiveFault::Jump(_)));
        }
        let Some((undone, _)) = jumps.into_iter().rfind(|(_, it)| *it == -by_ms) else {
            return self.begin(ActiveFault::Jump(by_ms), target, before);
        };
        for lasting in self.lasting.iter_mut().filter(|it| it.id == undone) {
            lasting.over.extend(lasting.left.extract_if(.., |(it, _)| *it == target));
        }
    }

    /// The marks of a nemesis event: what has changed since the last one.
    pub fn take_events(&mut self, world: &dyn World) -> Vec<FaultEvent> {
        let mut fault_events = std::mem::take(&mut self.fault_events);
        let mut begun = Vec::new();
        self.lasting.retain_mut(|lasting| {
            if lasting.what.is_momentary() {
                lasting.over.append(&mut lasting.left);
            }
            let busy_until = lasting.disk_busy_until(world);
            lasting.count(world);
            let felt_until = busy_until.or(lasting.snapshot_timeout(world.now()));
            let is_over = lasting.left.is_empty();
            let effect = || lasting.effect.clone();
            match (std::mem::take(&mut lasting.is_new), is_over) {
                (true, true) => {
                    begun.push(FaultEvent::Happens { fault: lasting.fault(), effect: effect() })
                }
                (true, false) => begun.push(FaultEvent::Begins(lasting.fault())),
                (false, true) => {
                    fault_events.push(FaultEvent::Ends {
                        fault: lasting.id,
                        felt_until,
                        effect: effect(),
                    });
                }
                (false, false) => {}
            }
            !is_over
        });
        fault_events.extend(begun);
        fault_events
    }

    /// The effects of the faults that are still active at the end of the run.
    pub fn active_effects(&mut self, world: &dyn World) -> Vec<(u32, Effect)> {
        let counted = self.lasting.iter_mut().map(|lasting| {
            lasting.over.extend(lasting.left.iter().copied());
            lasting.count(world);
            (lasting.id, lasting.effect.clone())
        });
        counted.collect()
    }

    /// Puts marks back, so that they go to the next nemesis event.
    pub fn restore_events(&mut self, fault_events: Vec<FaultEvent>) {
        self.fault_events.splice(..0, fault_events);
    }
}

impl Lasting {
    /// When an ended disk fault stops having an effect: operations that started under it keep their
    /// latency.
    fn disk_busy_until(&self, world: &dyn World) -> Option<Time> {
        let is_disk = matches!(self.what, ActiveFault::OperationTime | ActiveFault::Hang);
        let busy = self.over.iter().filter(|_| is_disk).filter_map(|(target, _)| match target {
            FaultTarget::Member(member) => world.simulation().map(|it| it.disk(*member).busy_until),
            FaultTarget::Link(..) => None,
        });
        busy.max().filter(|until| *until > world.now())
    }

    /// When a leader has given up on a snapshot that this cut dropped. Before, it sends no other.
    fn snapshot_timeout(&self, now: Time) -> Option<Time> {
        let is_of_snapshots = self.what == ActiveFault::Cut(MessageClass::Snapshots);
        (is_of_snapshots && !self.effect.is_empty()).then(|| now.after(SNAPSHOT_TIMEOUT))
    }

    /// Adds the fault's effect on the targets for which it has ended.
    fn count(&mut self, world: &dyn World) {
        for (target, before) in std::mem::take(&mut self.over) {
            if let ActiveFault::Jump(by_ms) = self.what {
                let name = FaultEffect::WallClockError.name().to_owned();
                *self.effect.entry(name).or_default() += by_ms.unsigned_abs() * 1_000;
            }
            let now = world.effect_counts(target);
            for effect_kind in self.what.effects() {
                let count = now.since(&before, *effect_kind);
                if count > 0 {
                    *self.effect.entry(effect_kind.name().to_owned()).or_default() += count;
                }
            }
        }
    }

    fn fault(&self) -> Fault {
        let (mut members, mut links) = (Vec::new(), Vec::new());
        for target in &self.begun {
            match target {
                FaultTarget::Member(member) => members.push(*member),
                FaultTarget::Link(from, to) => links.push((link_end(*from), link_end(*to))),
            }
        }
        let rate_ppm = match self.what {
            ActiveFault::Rate(ppm) => Some(ppm),
            _ => None,
        };
        Fault { id: self.id, kind: self.what.kind(), members, links, rate_ppm }
    }
}

const fn link_end(end: End) -> LinkEnd {
    match end {
        End::Member(member) => Some(member),
        End::Clients => None,
    }
}

impl Runner<'_> {
    /// A member's process is frozen.
    pub(in crate::run) fn is_paused(&self, member: MemberIndex) -> bool {
        self.active_faults.has(member, ActiveFault::Pause)
    }

    /// The member is running and not paused.
    pub(in crate::run) fn is_awake(&self, member: MemberIndex) -> bool {
        self.members[member].is_up && !self.is_paused(member)
    }

    /// The member is awake, is not stopping, and has an unimpaired disk.
    pub(in crate::run) fn is_healthy(&self, member: MemberIndex) -> bool {
        self.is_awake(member)
            && !self.members[member].is_stopping
            && !self.active_faults.has_any(member, ActiveFault::impairs_disk)
    }

    /// The member is healthy, has its synced data safe, and has finished joining.
    pub(super) fn is_reliable(&self, index: MemberIndex) -> bool {
        let member = &self.members[index];
        let is_new = member.is_joining || member.has_new_identity;
        self.is_healthy(index) && !member.has_failed_permanently() && !is_new
    }

    /// Begins a fault on a member.
    pub(in crate::run) fn begin_member_fault(&mut self, what: ActiveFault, member: MemberIndex) {
        self.begin_fault_on(what, FaultTarget::Member(member));
    }

    /// Begins a fault on a member or link.
    pub(super) fn begin_fault_on(&mut self, what: ActiveFault, target: FaultTarget) {
        let before = self.world.effect_counts(target);
        self.active_faults.begin(what, target, before);
    }

    /// Ends a fault on a member.
    pub(super) fn end_member_fault(&mut self, what: ActiveFault, member: MemberIndex) {
        self.active_faults.end(FaultTarget::Member(member), |it| it == what);
    }
}
