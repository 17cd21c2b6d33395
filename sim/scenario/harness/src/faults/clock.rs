//! Clock faults: a wall clock jumps, or clocks drift or freeze. `heal` does not undo a jump.

use detsim_kernel::seed::Draw;
use detsim_language::ast::{Action, Targets};
use detsim_language::capability::Capability;
use detsim_language::fault::{ClockFault, Fault, FaultEffect, FaultTarget};
use detsim_language::value::Parameter;
use detsim_language::value::ValueType::{Count, Span};
use detsim_record::{FaultKind, MemberIndex};
use detsim_world::WorldError;

use super::Kind;
use super::injection::{Injection, noun_of};
use super::nemesis::{Aim, EVERY, FOR, Nemesis, Parts, Strike, TARGETS, choice, parameter};
use crate::cluster::Control;
use crate::cluster::active_faults::{ActiveFault, Detail};

/// A drift of only the wall clock. With `Detail::Rate`, the monotonic clock drifts too.
const DRIFT: ActiveFault = ActiveFault::lasting(FaultKind::Clock, &[FaultEffect::WallClockError]);
const NO_DRIFT: ClockFault = ClockFault::Drift { ppm: 0 };
/// The drift of a clock that stands still.
const FROZEN_PPM: i32 = -1_000_000;
/// The nemesis limits `ppm=` to this chosen bound, so that a slow clock stays far from frozen.
const DRIFT_MAX_PPM: u64 = 500_000;

pub const KIND: Kind = Kind { nemeses: NEMESES, heal, ..Kind::DEFAULT };

const JUMP: Parameter = parameter("jump", Span, "1s..60s", "size of a jump, forwards or back");
const PERIOD: Parameter = parameter("period", Span, "50ms..400ms", "time between jumps");
const PPM: Parameter = parameter("ppm", Count, "500", "maximum drift, in parts per million");
const OF: Parameter =
    choice("of", &["both", "wall"], "both,wall", "`both` includes the monotonic clock");

const NEMESES: &[Nemesis] = &[
    Nemesis::new("clock", "wall clocks jump, and jump back after a while")
        .takes(&[TARGETS, JUMP, EVERY, FOR])
        .needs(&[Capability::ClockFaults])
        .draws(Aim::Members, |strike| {
            let [away, back] = jumps(strike);
            strike.between(away, back)
        }),
    Nemesis::new("drift", "clocks run too fast or too slow for a while")
        .takes(&[TARGETS, PPM, OF, EVERY, FOR])
        .needs(&[Capability::ClockFaults])
        .draws(Aim::Members, |strike| {
            let most = strike.number("ppm").min(DRIFT_MAX_PPM);
            // A drift of 0 is no fault, so it is drawn only if `ppm=0` leaves no other choice.
            let ppm = strike.stream.within(most.min(1)..=most) as i32 * sign(strike);
            drift(strike, ClockFault::Drift { ppm }, ClockFault::DriftWall { ppm })
        }),
    Nemesis::new("strobe", "wall clocks jump back and forth")
        .takes(&[TARGETS, Parameter { default: "1s..10s", ..JUMP }, PERIOD, EVERY, FOR])
        .needs(&[Capability::ClockFaults])
        .draws(Aim::Members, |strike| {
            let [away, back] = jumps(strike);
            strike.toggle(&away, &back)
        }),
    Nemesis::new("freeze", "clocks freeze for a while")
        .takes(&[TARGETS, OF, EVERY, FOR])
        .needs(&[Capability::ClockFaults])
        .draws(Aim::Members, |strike| drift(strike, ClockFault::Freeze, ClockFault::FreezeWall)),
];

fn sign(strike: &mut Strike<'_>) -> i32 {
    if strike.stream.chance_per_10k(5_000) { 1 } else { -1 }
}

/// Draws a jump, and returns it with the jump that undoes it.
fn jumps(strike: &mut Strike<'_>) -> [Action; 2] {
    let by_ms = strike.duration("jump").as_millis() as i64 * i64::from(sign(strike));
    [by_ms, -by_ms].map(|by_ms| Action::Clock(strike.targets(), ClockFault::JumpWall { by_ms }))
}

/// Injects `both` or `wall`, as `of=` chooses, and later returns the clocks to their normal rate.
fn drift(strike: &mut Strike<'_>, both: ClockFault, wall: ClockFault) -> Parts {
    let fault = if strike.word("of") == "both" { both } else { wall };
    strike
        .between(Action::Clock(strike.targets(), fault), Action::Clock(strike.targets(), NO_DRIFT))
}

/// Implements the statement `clock TARGETS ...`.
pub fn clock(targets: &mut Targets, fault: ClockFault) -> Injection<'_> {
    let noun = noun_of(&Action::Clock(targets.clone(), fault), targets.len());
    let is_repair = matches!(fault, NO_DRIFT | ClockFault::DriftWall { ppm: 0 });
    let injection = Injection::on_members(targets, move |control, member| {
        control.world.inject(Fault::Clock(member, fault))?;
        record(control, member, fault);
        Ok(true)
    });
    injection.called((!is_repair).then_some(&*noun))
}

/// Begins and ends a member's active faults to match a clock fault that was just injected.
fn record(control: &mut Control<'_>, member: MemberIndex, fault: ClockFault) {
    match fault {
        ClockFault::JumpWall { by_ms } => record_jump(control, member, by_ms),
        ClockFault::Drift { ppm } => {
            control.cluster.faults.end(FaultTarget::Member(member), is_drift);
            if ppm != 0 {
                control.begin_member_fault(DRIFT.with(Detail::Rate(ppm)), member);
            }
        }
        ClockFault::Freeze => record(control, member, ClockFault::Drift { ppm: FROZEN_PPM }),
        ClockFault::DriftWall { ppm: 0 } => control.end_member_fault(DRIFT, member),
        ClockFault::DriftWall { .. } | ClockFault::FreezeWall => {
            control.begin_member_fault(DRIFT, member);
        }
    }
}

/// Records a jump of a wall clock. A jump that cancels one earlier jump, or the sum of all, ends
/// those faults instead of beginning a new one.
fn record_jump(control: &mut Control<'_>, member: MemberIndex, by_ms: i64) {
    let jump = |by_ms| ActiveFault::permanent(FaultKind::Clock, &[]).with(Detail::Jump(by_ms));
    let faults = &mut control.cluster.faults;
    let target = FaultTarget::Member(member);
    let earlier: Vec<i64> = faults.of(target).filter_map(ActiveFault::jump_ms).collect();
    if !earlier.is_empty() && earlier.iter().sum::<i64>() == -by_ms {
        faults.end(target, |fault| fault.jump_ms().is_some());
    } else if earlier.contains(&-by_ms) {
        faults.end_last(target, jump(-by_ms));
    } else {
        control.begin_member_fault(jump(by_ms), member);
    }
}

fn is_drift(fault: ActiveFault) -> bool {
    fault.with(Detail::None) == DRIFT
}

fn heal(control: &mut Control<'_>, member: MemberIndex) -> Result<(), WorldError> {
    if control.cluster.faults.has_any(member, is_drift) {
        control.world.inject(Fault::Clock(member, NO_DRIFT))?;
        record(control, member, NO_DRIFT);
    }
    Ok(())
}
