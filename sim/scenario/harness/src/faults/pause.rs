//! Process pauses: SIGSTOP and SIGCONT.

use detsim_language::ast::{Action, Targets};
use detsim_language::fault::{Fault, FaultEffect};
use detsim_record::{FaultKind, MemberIndex};
use detsim_world::WorldError;

use super::Kind;
use super::injection::Injection;
use super::nemesis::{Aim, Nemesis};
use crate::cluster::Control;
use crate::cluster::active_faults::ActiveFault;

const PAUSED: ActiveFault = ActiveFault::lasting(FaultKind::Pause, &[FaultEffect::EventHeld]);

pub const KIND: Kind = Kind { nemeses: &[PAUSE], heal, ..Kind::DEFAULT };

const PAUSE: Nemesis = Nemesis::new("pause", "processes are paused for a while")
    .draws(Aim::Members, |strike| {
        strike.between(Action::Pause(strike.targets()), Action::Resume(strike.targets()))
    });

/// Implements the statement `pause TARGETS`.
pub fn pause(targets: &mut Targets) -> Injection<'_> {
    let injection = Injection::on_members(targets, |control, member| {
        let is_awake = control.cluster.is_awake(member);
        if is_awake {
            control.world.inject(Fault::Pause(member))?;
            control.begin_member_fault(PAUSED, member);
        }
        Ok(is_awake)
    });
    Injection {
        why_missed: "all of these members were down or paused",
        ..injection.called("pause")
    }
}

/// Implements the statement `resume TARGETS`.
pub fn resume(targets: &mut Targets) -> Injection<'_> {
    let why_missed = "none of these members was paused";
    Injection { is_fault: false, may_miss: true, why_missed, ..Injection::on_members(targets, end) }
}

fn end(control: &mut Control<'_>, member: MemberIndex) -> Result<bool, WorldError> {
    let is_paused = control.cluster.is_paused(member);
    if is_paused {
        assert!(control.cluster[member].is_up(), "a pause ends with its process");
        control.world.inject(Fault::Resume(member))?;
        control.end_member_fault(PAUSED, member);
    }
    Ok(is_paused)
}

fn heal(control: &mut Control<'_>, member: MemberIndex) -> Result<(), WorldError> {
    control.separately(|control| {
        if end(control, member)? {
            control.nemesis_event(vec![member], format!("resume {}", control.cluster[member].name));
        }
        Ok(())
    })
}
