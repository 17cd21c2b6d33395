//! Crash points: a kill or a power loss that happens at a later disk operation, message or stall.

use std::time::Duration;

use detsim_kernel::seed::Draw;
use detsim_language::ast::{Action, Direction, Targets};
use detsim_language::capability::Capability;
use detsim_language::fault::{CrashPoint, CrashTrigger, Fault, MessageClass, Side};
use detsim_language::value::Parameter;
use detsim_language::value::ValueType::{Count, Percent};
use detsim_language::{CRASH_TRIGGER_WORDS, CRASH_TRIGGERS};
use detsim_record::{FaultEvent, FaultKind, MemberIndex};
use detsim_world::WorldError;

use super::Kind;
use super::injection::Injection;
use super::nemesis::{Aim, EVERY, FOR, NOW, Nemesis, Parts, Strike, TARGETS, choice, parameter};
use super::partition::nonempty;
use super::power_loss::note_lost_power;
use crate::cluster::active_faults::ActiveFault;
use crate::cluster::{Control, Source};

/// How long a crash point stays armed after a partition. The time is a chosen margin for catching
/// up: a longer one would mostly kill members that have already caught up.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);

const ARMED: ActiveFault = ActiveFault::lasting(FaultKind::CrashPoint, &[]);

pub const KIND: Kind = Kind {
    nemeses: NEMESES,
    heal: |control, member| arm(control, member, None).map(drop),
    ..Kind::DEFAULT
};

const AT: Parameter = choice(
    "at",
    CRASH_TRIGGER_WORDS,
    "write,sync,name",
    "the event that triggers the kill; `disk` replaces message events if detsim cannot decode \
     peer traffic",
);
const COUNT: Parameter =
    parameter("count", Count, "10", "the kill comes at the Nth event, with a random N up to this");
pub const POWER: Parameter =
    parameter("power", Percent, "0%", "share of the crashes that are power losses");

const NEMESES: &[Nemesis] = &[
    Nemesis::new("kill-at", "a process is killed at a disk operation, a message or a stall")
        .takes(&[
            TARGETS,
            Parameter { default: "write,sync,name,appends,votes", ..AT },
            COUNT,
            POWER,
            EVERY,
            FOR,
        ])
        .needs(&[Capability::CrashPoints])
        .draws(Aim::Members, |strike| {
            let disarm = Action::KillAt(strike.targets(), None);
            vec![
                (NOW, draw_crash_point(strike)),
                (strike.lasts, disarm),
                (strike.lasts, strike.start()),
            ]
        }),
    Nemesis::new("left-behind", "a member is partitioned, and then killed while it catches up")
        .takes(&[TARGETS, AT, Parameter { default: "20", ..COUNT }, POWER, EVERY, FOR])
        .needs(&[Capability::LinkFaults, Capability::CrashPoints])
        .draws(Aim::Own, left_behind),
];

fn left_behind(strike: &mut Strike<'_>) -> Parts {
    // Healing this partition would also heal another fault on the same links.
    if strike.view.has_peer_link_faults {
        return Vec::new();
    }
    strike.members = strike.view.targets(strike.settings, strike.stream);
    let others = strike.view.others(&strike.members);
    let sides = strike.view.sides(&others, &strike.members, Direction::Both);
    let Some(sides) = nonempty(sides) else { return Vec::new() };
    vec![
        (NOW, Action::Partition(sides.clone(), MessageClass::All)),
        (strike.lasts, draw_crash_point(strike)),
        (strike.lasts, Action::Heal(Some(sides))),
        (strike.lasts + CATCH_UP_TIME, Action::KillAt(strike.targets(), None)),
        (strike.lasts + CATCH_UP_TIME, strike.start()),
    ]
}

fn draw_crash_point(strike: &mut Strike<'_>) -> Action {
    let occasion = match strike.one_of(&CRASH_TRIGGERS, "at") {
        CrashTrigger::Send(_) if !strike.view.sees_messages => CrashTrigger::Disk,
        occasion => occasion,
    };
    let side = *strike.stream.pick(&[Side::Before, Side::After]);
    let most = strike.number("count").clamp(1, u64::from(u32::MAX));
    let count = strike.stream.within(1..=most) as u32;
    let power = strike.chance("power");
    let point = CrashPoint { side, occasion, count, power, names_only: false, back: None };
    Action::KillAt(strike.targets(), Some(point))
}

/// Implements the statement `kill-at TARGETS ...`. Without a crash point, it disarms the current
/// one.
pub fn kill_at(targets: &mut Targets, point: Option<CrashPoint>) -> Injection<'_> {
    let given = Action::KillAt(targets.clone(), point);
    let mut injection = Injection::on_members(targets, move |control, member| {
        if point.is_none() {
            control.omissions.note_disarmed(member);
        } else if control.source == Source::Statement {
            control.omissions.note_armed(member, &given);
        }
        arm(control, member, point)
    });
    injection.may_skip = true;
    match point {
        Some(point) => {
            injection.called(if point.power { "timed power loss" } else { "timed kill" })
        }
        None => Injection { may_miss: true, why_missed: "no `kill-at` was armed", ..injection },
    }
}

/// Arms a crash point, or disarms the current one with `None`. Returns whether that was possible.
fn arm(
    control: &mut Control<'_>,
    index: MemberIndex,
    point: Option<CrashPoint>,
) -> Result<bool, WorldError> {
    let member = &mut control.cluster[index];
    let is_possible = match point {
        // A crash point on a disk operation can be armed before the process starts.
        Some(point) => member.is_up() || !matches!(point.occasion, CrashTrigger::Send(_)),
        None => member.crash_point.is_some(),
    };
    if is_possible {
        control.world.inject(Fault::CrashPoint(index, point))?;
        member.crash_point = point;
        match point {
            Some(_) => control.begin_member_fault(ARMED, index),
            None => control.end_member_fault(ARMED, index),
        }
    }
    Ok(is_possible)
}

/// Handles a crash point that has hit the process of a member or an application.
pub fn handle_crash(mut control: Control<'_>, process: MemberIndex) {
    // The crash counts as a scheduled fault, which `heal` undoes, even if a statement armed it.
    control.source = Source::Schedule;
    let has_lost_power = control.cluster[process].crash_point.is_some_and(|point| point.power);
    // A power loss hits the whole host, also if the crash point was that of a sidecar on it.
    let member = if has_lost_power { control.cluster.host_of(process) } else { process };
    let is_sidecar = control.cluster[member].on.is_some();
    if is_sidecar {
        control.note_interrupted(member);
    } else if member == process || control.cluster[member].is_up() {
        // If a sidecar's crash point has cut the power, the member may have been down already.
        control.note_killed(member);
    }
    let (point, what) = take_fired(&mut control, process);
    if has_lost_power {
        note_lost_power(&mut control, member);
    }
    control.nemesis_event(vec![member], what);
    control.cluster.was_disturbed = true;
    control.note_healed();
    // `note_interrupted` has already scheduled the retry of a sidecar.
    if !is_sidecar && let Some(CrashPoint { back: Some(back), .. }) = point {
        control.cluster.returning.push((control.world.now().after(back), member));
    }
}

/// Handles a crash point that has hit an offline tool. Returns the delay before the retry, if the
/// crash point has one.
pub fn handle_tool_crash(mut control: Control<'_>, member: MemberIndex) -> Option<Duration> {
    let (point, what) = take_fired(&mut control, member);
    if point.is_some_and(|point| point.power) {
        control.power_off(member);
    }
    control.cluster.faults.record(FaultEvent::ToolKilled(member));
    control.nemesis_event(vec![member], format!("{what}, where a tool was running"));
    point?.back
}

/// Removes a crash point that has fired. Returns it with a description of its effect, such as `kill
/// n1`.
fn take_fired(control: &mut Control<'_>, member: MemberIndex) -> (Option<CrashPoint>, String) {
    let point = control.cluster[member].crash_point.take();
    control.omissions.note_disarmed(member);
    control.end_member_fault(ARMED, member);
    let (keyword, hit) = if point.is_some_and(|point| point.power) {
        ("power-loss", control.cluster.host_of(member))
    } else {
        ("kill", member)
    };
    (point, format!("{keyword} {}", control.cluster[hit].name))
}
