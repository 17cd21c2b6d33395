//! Disk faults under a running process: the disk is slow, full or read-only, returns errors, or
//! acknowledges writes that are not durable. Damage to files at rest is in the module `damage`.

use std::time::Duration;

use detsim_language::ast::{Action, Targets};
use detsim_language::capability::Capability;
use detsim_language::fault::{
    DiskFault, DiskModel, Fault, FaultEffect, FaultTarget, OperationTime,
};
use detsim_language::value::ValueType::{Size, Span};
use detsim_language::value::{Parameter, words};
use detsim_record::{FaultKind, MemberIndex, PerMember};
use detsim_world::WorldError;

use super::Kind;
use super::damage::damage_files;
use super::injection::{Injection, noun_of};
use super::nemesis::{Aim, EVERY, FOR, NOW, Nemesis, Parts, Strike, TARGETS, choice, parameter};
use crate::cluster::active_faults::{ActiveFault, Detail, Impairs};
use crate::cluster::{Cluster, Control, Source, hardware};

/// The delay between consecutive steps of one fault.
const STEP: Duration = Duration::from_millis(10);

const fn impaired(kind: FaultKind, effects: &'static [FaultEffect]) -> ActiveFault {
    ActiveFault::lasting(kind, effects).impairing(Impairs::Disk)
}

const HUNG: ActiveFault = impaired(FaultKind::Hang, &[FaultEffect::OperationHung]);
const SLOW: ActiveFault = impaired(FaultKind::Disk, &[FaultEffect::OperationSlowed]);
const REFUSES: ActiveFault = impaired(FaultKind::Disk, &[FaultEffect::OperationRefused]);
const FAKES_SYNCS: ActiveFault = impaired(FaultKind::DiskError, &[FaultEffect::SyncFaked]);
const FAILS: ActiveFault =
    ActiveFault::lasting(FaultKind::DiskError, &[FaultEffect::OperationFailed]);
const FAILS_SYNC: ActiveFault = FAILS.with(Detail::Disk(&DiskFault::SyncError));
/// The file system is mounted read-only.
pub const READ_ONLY: ActiveFault = REFUSES.with(Detail::Disk(&DiskFault::ReadOnly));
/// The next write is lost or misdirected at a power loss.
pub const LOSES_WRITE: ActiveFault =
    ActiveFault { effects: &[FaultEffect::WriteLost], impairs: Impairs::Nothing, ..FAILS };

pub const KIND: Kind = Kind { nemeses: NEMESES, heal, ..Kind::DEFAULT };

/// The ways in which a disk can falsely report durability, by their keywords.
const LIES: &[(&str, DiskFault); 4] = &[
    ("syncs", DiskFault::SyncsLie),
    ("names", DiskFault::NamesLie),
    ("lost-write", DiskFault::LostWrite),
    ("misdirected-write", DiskFault::MisdirectedWrite),
];

const ABOUT: Parameter = choice(
    "about",
    &words(LIES),
    "syncs,names,lost-write,misdirected-write",
    "what the disk falsely reports as durable: file syncs, directory syncs (`names`), or one write",
);

const NEMESES: &[Nemesis] = &[
    Nemesis::new("hang", "disk syncs hang for a while")
        .needs(&[Capability::DiskFaults])
        .draws(Aim::Members, |strike| for_a_while(DiskFault::Hang, strike)),
    Nemesis::new("slow-disk", "disk syncs are slow")
        .takes(&[TARGETS, parameter("latency", Span, "20ms..500ms", "sync latency"), EVERY, FOR])
        .needs(&[Capability::DiskFaults])
        .draws(Aim::Members, |strike| for_a_while(slow_syncs(strike.duration("latency")), strike)),
    Nemesis::new("narrow-disk", "disk bandwidth is limited")
        .takes(&[TARGETS, parameter("bandwidth", Size, "1MB", "bytes per second"), EVERY, FOR])
        .needs(&[Capability::DiskFaults])
        .draws(Aim::Members, |strike| {
            for_a_while(DiskFault::Bandwidth(strike.number("bandwidth").max(1)), strike)
        }),
    Nemesis::new("full", "a disk is full for a while; members that exit are restarted")
        .needs(&[Capability::FullDisks])
        .draws(Aim::Members, |strike| fatal(DiskFault::Full, strike)),
    Nemesis::new("read-only", "a disk is read-only until its host reboots; the member exits")
        .needs(&[Capability::DiskFaults, Capability::PowerLoss])
        .draws(Aim::Members, |strike| {
            let reboot = (strike.lasts, Action::PowerLoss(strike.targets()));
            vec![
                (NOW, strike.disk(DiskFault::ReadOnly)),
                reboot,
                (strike.lasts + STEP, strike.start()),
            ]
        }),
    Nemesis::new(
        "sync-error",
        "one sync fails on at most a minority of members, which exit and restart",
    )
    .needs(&[Capability::DiskFaults])
    .draws(Aim::Expendable, |strike| fatal(DiskFault::SyncError, strike)),
    Nemesis::new("write-error", "one write fails; the member exits and is restarted")
        .needs(&[Capability::DiskFaults])
        .draws(Aim::Members, |strike| fatal(DiskFault::WriteError, strike)),
    Nemesis::new("read-error", "a member is killed, fails to read its log, and is restarted later")
        .needs(&[Capability::DiskFaults])
        .draws(Aim::Members, |strike| {
            vec![
                (NOW, Action::Kill(strike.targets())),
                (NOW, strike.disk(DiskFault::ReadError)),
                (STEP, strike.start()),
                (strike.lasts, strike.disk(DiskFault::Recover)),
                (strike.lasts + STEP, strike.start()),
            ]
        }),
    Nemesis::new(
        "lies",
        "a minority of members at most lose synced writes in a power loss, and stay down",
    )
    .takes(&[TARGETS, ABOUT, EVERY, FOR])
    .needs(&[Capability::DiskFaults, Capability::PowerLoss])
    .draws(Aim::Expendable, |strike| {
        let fault = strike.one_of(LIES, "about");
        let power_loss = (strike.lasts, Action::PowerLoss(strike.targets()));
        vec![(NOW, strike.disk(fault)), power_loss, (strike.lasts, strike.disk(DiskFault::Recover))]
    }),
];

/// The fault that gives every sync this latency.
pub fn slow_syncs(latency: Duration) -> DiskFault {
    DiskFault::SyncLatency(OperationTime::constant(latency.as_nanos() as u64))
}

fn for_a_while(fault: DiskFault, strike: &Strike<'_>) -> Parts {
    strike.between(strike.disk(fault), strike.disk(DiskFault::Recover))
}

/// A fault that makes members exit, so that they must be started after it.
fn fatal(fault: DiskFault, strike: &Strike<'_>) -> Parts {
    [for_a_while(fault, strike), vec![(strike.lasts + STEP, strike.start())]].concat()
}

/// Implements the statement `disk TARGETS FAULT`.
pub fn disk<'a>(targets: &'a mut Targets, fault: &'a DiskFault) -> Injection<'a> {
    let noun = noun_of(&Action::Disk(targets.clone(), fault.clone()), targets.len());
    let injection =
        Injection::on_members(targets, move |control, member| match lasting_fault(fault) {
            Some(active) => inject(control, member, fault, active),
            None if *fault == DiskFault::Recover => recover(control, member).map(|()| true),
            None => damage_files(control, member, fault),
        });
    let why_needless = |cluster: &Cluster| {
        let is_fine = |member| !cluster.faults.has_any(member, ends_with_recovery);
        cluster.members.indices().all(is_fine).then_some("no disk had a fault")
    };
    match fault {
        DiskFault::Recover => Injection { why_needless, ..injection },
        DiskFault::Remember => injection,
        _ => injection.called(&*noun),
    }
}

/// Implements the statement `disk TARGETS ... usual`, which sets the normal speed of disks and is
/// not a fault.
pub fn usual<'a>(targets: &'a mut Targets, model: &'a DiskModel) -> Injection<'a> {
    let injection = Injection::on_members(targets, move |control, member| {
        let disk = &mut control.cluster[member].disk;
        disk.usual = model.over(&disk.usual);
        control.history.hardware.add(hardware::of_disk(&disk.usual));
        control.world.inject(Fault::UsualDisk(member, model.clone())).map(|()| true)
    });
    Injection { is_fault: false, ..injection }
}

/// The active fault that a disk fault amounts to. `None` if it only changes files, or ends other
/// faults.
fn lasting_fault(fault: &DiskFault) -> Option<ActiveFault> {
    use DiskFault::*;
    Some(match fault {
        Hang => HUNG,
        SyncLatency(_) | Bandwidth(_) | Iops(_) => SLOW,
        Full => REFUSES.with(Detail::Disk(&Full)),
        ReadOnly => READ_ONLY,
        ReadError => FAILS.with(Detail::Disk(&ReadError)).impairing(Impairs::Nothing),
        WriteError => FAILS.with(Detail::Disk(&WriteError)),
        SyncError => FAILS_SYNC,
        LostWrite | MisdirectedWrite => LOSES_WRITE,
        SyncsLie => FAKES_SYNCS.with(Detail::Disk(&SyncsLie)),
        NamesLie => FAKES_SYNCS.with(Detail::Disk(&NamesLie)),
        Lose(_) | FileDamage(_) | TearLogTail | CorruptLogMiddle | Rot => return None,
        Remember | RollBack | Recover => return None,
    })
}

/// Injects a fault that lasts, and returns whether it did. A scheduled read error needs a member
/// that is down, so that it hits the next start.
fn inject(
    control: &mut Control<'_>,
    member: MemberIndex,
    fault: &DiskFault,
    active: ActiveFault,
) -> Result<bool, WorldError> {
    use DiskFault::{Full, ReadError, ReadOnly, SyncError, WriteError};
    let is_scheduled = control.source == Source::Schedule;
    if is_scheduled && *fault == ReadError && control.cluster[member].is_up() {
        return Ok(false);
    }
    let target = FaultTarget::Member(member);
    let before = control.world.effect_counts(target);
    let is_pending = control.pending_disk_errors(member).contains(fault);
    control.world.inject(Fault::Disk(member, fault.clone()))?;
    control.cluster.faults.begin(active, target, before);
    let disk = &mut control.cluster[member].disk;
    // Data whose sync failed may stay readable until a power loss discards it.
    let makes_volatile = fault.loses_synced_data() || *fault == SyncError;
    // An error that is injected again while it is pending still occurs only once.
    let is_listed = is_pending && disk.volatile_by.contains(fault);
    if makes_volatile && !is_listed {
        disk.volatile_by.push(fault.clone());
    }
    if matches!(fault, Full | ReadOnly | ReadError | WriteError | SyncError) {
        disk.is_healed = false;
        if !is_pending {
            disk.errors.push(fault.clone());
        }
    }
    Ok(true)
}

/// Cancels the errors that have not occurred, and makes the data of faked syncs durable. A lost or
/// misdirected write, or a sync that has already failed, keeps the disk volatile.
fn recover(control: &mut Control<'_>, index: MemberIndex) -> Result<(), WorldError> {
    use DiskFault::{NamesLie, SyncError, SyncsLie};
    let pending = control.pending_disk_errors(index);
    control.world.inject(Fault::Disk(index, DiskFault::Recover))?;
    let member = &mut control.cluster.members[index];
    let faults = &mut control.cluster.faults;
    member.disk.volatile_by.retain(|fault| !matches!(fault, SyncsLie | NamesLie));
    // A member that still runs has not met its failing sync, because it would have exited.
    if member.is_up()
        && faults.has(index, FAILS_SYNC)
        && let Some(last) = member.disk.volatile_by.iter().rposition(|fault| *fault == SyncError)
    {
        member.disk.volatile_by.remove(last);
    }
    member.disk.forget_errors(&pending);
    faults.end(FaultTarget::Member(index), ends_with_recovery);
    Ok(())
}

/// Whether `disk TARGETS recover` and `heal` end this fault.
fn ends_with_recovery(fault: ActiveFault) -> bool {
    fault.impairs == Impairs::Disk || matches!(fault.detail, Detail::Disk(_))
}

fn heal(control: &mut Control<'_>, member: MemberIndex) -> Result<(), WorldError> {
    let disk = &mut control.cluster[member].disk;
    disk.has_checkpoint = false;
    disk.is_healed = !disk.errors.is_empty();
    if control.cluster.faults.has_any(member, ends_with_recovery) {
        recover(control, member)?;
    }
    Ok(())
}
