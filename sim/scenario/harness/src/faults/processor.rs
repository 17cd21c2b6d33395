//! A slow processor: each step of a member takes a given time.

use std::time::Duration;

use detsim_language::ast::{Action, Targets};
use detsim_language::capability::Capability;
use detsim_language::fault::{Fault, FaultEffect};
use detsim_language::value::ValueType::Span;
use detsim_record::{FaultKind, MemberIndex};
use detsim_world::WorldError;

use super::Kind;
use super::injection::Injection;
use super::nemesis::{Aim, EVERY, FOR, Nemesis, TARGETS, parameter};
use crate::cluster::Control;
use crate::cluster::active_faults::ActiveFault;

const SLOW: ActiveFault = ActiveFault::lasting(FaultKind::Processor, &[FaultEffect::StepSlowed]);

pub const KIND: Kind = Kind { nemeses: &[SLOW_PROCESSOR], heal, ..Kind::DEFAULT };

const SLOW_PROCESSOR: Nemesis = Nemesis::new("slow-processor", "a member's CPU is slowed down")
    .takes(&[TARGETS, parameter("step", Span, "500us..5ms", "duration of each step"), EVERY, FOR])
    .needs(&[Capability::SlowProcessors])
    .draws(Aim::Members, |strike| {
        let begin = Action::Processor(strike.targets(), strike.duration("step"));
        strike.between(begin, Action::Processor(strike.targets(), Duration::ZERO))
    });

/// Implements the statement `processor TARGETS step=TIME`. A step of zero ends the fault.
pub fn processor(targets: &mut Targets, step: Duration) -> Injection<'_> {
    Injection::on_members(targets, move |control, member| set(control, member, step).map(|()| true))
        .called((!step.is_zero()).then_some("slow processor"))
}

fn set(control: &mut Control<'_>, member: MemberIndex, step: Duration) -> Result<(), WorldError> {
    control.world.inject(Fault::Processor(member, step))?;
    if step.is_zero() {
        control.end_member_fault(SLOW, member)
    } else {
        control.begin_member_fault(SLOW, member)
    }
    Ok(())
}

fn heal(control: &mut Control<'_>, member: MemberIndex) -> Result<(), WorldError> {
    if control.cluster.faults.has(member, SLOW) {
        set(control, member, Duration::ZERO)?;
    }
    Ok(())
}

/// Implements the statement `processor TARGETS cores=N`, which describes hosts and is not a fault.
/// The member must be down, because Go counts the cores only at startup.
pub fn cores(targets: &mut Targets, cores: u32) -> Injection<'_> {
    let injection = Injection::on_members(targets, move |control, member| {
        if control.cluster[member].is_up() {
            let name = &control.cluster[member].name;
            return Err(WorldError::Harness(format!(
                "the cores of {name} cannot change while it is running: set them before `start`"
            )));
        }
        control.world.inject(Fault::Cores(member, cores)).map(|()| true)
    });
    Injection { is_fault: false, ..injection }
}
