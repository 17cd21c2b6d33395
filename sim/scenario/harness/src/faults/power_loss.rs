//! Power losses: hosts stop at the same moment, and writes that were not synced may be lost.

use std::time::Duration;

use detsim_language::ast::{Action, Targets};
use detsim_language::capability::Capability;
use detsim_language::fault::{DiskFault, Fault};
use detsim_language::value::Parameter;
use detsim_language::value::ValueType::Percent;
use detsim_record::{FaultEvent, MemberIndex};
use detsim_world::WorldError;

use super::Kind;
use super::damage::DAMAGED;
use super::disk::{LOSES_WRITE, READ_ONLY, slow_syncs};
use super::injection::Injection;
use super::kill::NONE_RAN;
use super::nemesis::{Aim, EVERY, FOR, NOW, Nemesis, TARGETS, parameter};
use crate::cluster::Control;

/// How long syncs are slowed before a power loss interrupts them.
const BUSY: Duration = Duration::from_millis(150);

pub const KIND: Kind = Kind { nemeses: &[POWER_LOSS], ..Kind::DEFAULT };

const BUSY_SHARE: Parameter =
    parameter("busy", Percent, "0%", "share of faults preceded by slow syncs");

const POWER_LOSS: Nemesis =
    Nemesis::new("power-loss", "hosts lose power together, and start again")
        .takes(&[TARGETS, BUSY_SHARE, EVERY, FOR])
        .needs(&[Capability::PowerLoss])
        .draws(Aim::Members, |strike| {
            if !strike.chance("busy") {
                return strike.between(Action::PowerLoss(strike.targets()), strike.start());
            }
            // Syncs that outlast `BUSY` cannot complete, so unsynced writes pile up.
            vec![
                (NOW, strike.disk(slow_syncs(BUSY * 2))),
                (BUSY, Action::PowerLoss(strike.targets())),
                (BUSY, strike.disk(DiskFault::Recover)),
                (BUSY + strike.lasts, strike.start()),
            ]
        });

/// Implements the statement `power-loss TARGETS`. It skips a host without a process or sidecars,
/// unless that host has a read-only mount for the reboot to end.
pub fn power_loss(targets: &mut Targets) -> Injection<'_> {
    // This only selects the hosts. `finish` then cuts the power of all of them at once.
    let injection = Injection::on_members(targets, |control, member| {
        let has_sidecars = !control.cluster.sidecars_of(member).is_empty();
        Ok(has_sidecars
            || control.cluster[member].is_up()
            || control.cluster.faults.has(member, READ_ONLY))
    });
    Injection { finish, why_missed: NONE_RAN, ..injection.called("power loss") }
}

fn finish(control: &mut Control<'_>, members: &[MemberIndex]) -> Result<(), WorldError> {
    control.world.inject(Fault::PowerLoss(members.to_vec()))?;
    for &member in members {
        if control.cluster[member].is_up() {
            control.note_killed(member);
        }
        control.end_member_fault(READ_ONLY, member);
        note_lost_power(control, member);
    }
    Ok(())
}

/// Records a power loss, which loses any synced data that a disk fault left volatile.
pub fn note_lost_power(control: &mut Control<'_>, member: MemberIndex) {
    control.power_off(member);
    control.end_member_fault(LOSES_WRITE, member);
    control.cluster.faults.record(FaultEvent::PowerLost(member));
    let disk = &mut control.cluster[member].disk;
    if !disk.volatile_by.is_empty() {
        disk.volatile_by.clear();
        disk.lose_data();
        control.begin_member_fault(DAMAGED, member);
    }
}
