//! `heal` ends the faults that keep a cluster from recovering, and restarts the members that a
//! scheduled fault took down. It does not undo the jump of a clock, the loss of data, or a change
//! of certificate authority.

use std::time::Duration;

use detsim_language::capability::Capability;
use detsim_language::value::show_duration;
use detsim_record::{FaultEvent, FaultKind, PerMember};
use detsim_spec::deadlines::{JOIN_PER_PEER, PEER_KEEPALIVE};
use detsim_world::WorldError;

use super::injection::{Injection, Scope};
use crate::cluster::Control;
use crate::cluster::active_faults::Impairs;

/// Implements the statement `heal` without arguments.
pub fn heal() -> Injection<'static> {
    Injection {
        is_fault: false,
        why_needless: |cluster| (!cluster.was_disturbed).then_some("no fault was injected"),
        ..Injection::new(Scope::Cluster(Vec::new(), Box::new(|control, _| heal_all(control))))
    }
}

fn heal_all(control: &mut Control<'_>) -> Result<(), WorldError> {
    for kind in super::ALL {
        (kind.heal_network)(control)?;
    }
    for member in control.cluster.members.indices() {
        for kind in super::ALL {
            (kind.heal)(control, member)?;
        }
        let is_left =
            control.cluster.faults.has_any(member, |fault| fault.impairs != Impairs::Nothing);
        assert!(!is_left, "each kind of fault that delays recovery must define `heal`");
    }
    control.note_joined();
    control.cluster.recovery_delay = delay_of_joining(control) + note_stuck_transfers(control);
    let within = control.cluster.recovery + control.cluster.recovery_delay;
    let now = control.world.now();
    // The checkers learn of a longer deadline from the history, where deadlines only ever grow.
    if within > control.history.recovery_within(now) {
        control.history.recovery_extensions.push((now, within.as_millis() as u64));
    }
    Ok(())
}

/// The extra recovery time for joining members, each of which times out on every dead voter in
/// turn. A real etcd does not answer its peers meanwhile, so members that join together also wait
/// for each other.
fn delay_of_joining(control: &Control<'_>) -> Duration {
    let joining = control.cluster.select(|member| member.is_up() && member.is_joining()).len();
    let gone = control.cluster.select(|member| member.is_voter() && !member.is_up()).len();
    let unanswering = match joining {
        0 => 0,
        _ if control.world.capabilities().has(Capability::Detcd) => gone,
        _ => gone + joining - 1,
    };
    JOIN_PER_PEER * unanswering as u32
}

/// Returns the extra recovery time for a snapshot transfer that may be stuck, and lists it among
/// the run's workarounds. etcd has no timeout for sending a snapshot. If the receiver has lost the
/// connection without a reset, only a TCP keepalive probe reveals that. A transfer is suspect if
/// any earlier fault was a half-open connection or a power loss.
fn note_stuck_transfers(control: &mut Control<'_>) -> Duration {
    let capabilities = control.world.capabilities();
    let is_simulated_etcd =
        capabilities.has(Capability::VirtualTime) && !capabilities.has(Capability::Detcd);
    let mut events = control.history.nemesis_events.iter().flat_map(|event| &event.fault_events);
    let loses_connections = |event: &FaultEvent| match event {
        FaultEvent::Begins(fault) | FaultEvent::Happens { fault, .. } => {
            fault.kind == FaultKind::HalfOpen
        }
        event => matches!(event, FaultEvent::PowerLost(_)),
    };
    let mut servers = control.cluster.servers().into_iter();
    let is_stuck = is_simulated_etcd
        && events.any(loses_connections)
        && servers.any(|server| control.world.status(server).is_sending_snapshot);
    if !is_stuck {
        return Duration::ZERO;
    }
    control.cluster.workarounds.insert(format!(
        "The recovery deadline was extended by {}, because etcd needs a TCP keepalive probe to \
         notice that the receiver of a snapshot is gone.",
        show_duration(PEER_KEEPALIVE)
    ));
    PEER_KEEPALIVE
}
