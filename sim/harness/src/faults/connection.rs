//! Broken TCP connections: both ends see a reset, or one end is left half open.

use detsim_language::ast::{Action, Sides};
use detsim_language::capability::Capability;
use detsim_language::fault::{Fault, FaultEffect, FaultTarget, NetworkFault};
use detsim_language::value::Parameter;
use detsim_record::FaultKind;

use super::Kind;
use super::injection::Injection;
use super::link::CLIENTS;
use super::nemesis::{Aim, EVERY, NOW, Nemesis, Parts, Strike, TARGETS, choice};
use super::partition::{DIRECTIONS, directed, nonempty};
use crate::cluster::active_faults::ActiveFault;

const BROKEN: &[FaultEffect] = &[FaultEffect::ConnectionBroken];
const RESET: ActiveFault = ActiveFault::instant(FaultKind::Connection, BROKEN);
const HALF_OPEN: ActiveFault = ActiveFault::instant(FaultKind::HalfOpen, BROKEN);

pub const KIND: Kind = Kind { nemeses: NEMESES, ..Kind::DEFAULT };

const DIRECTION: Parameter = choice(
    "direction",
    DIRECTIONS,
    "in,out",
    "which end learns of the drop: the member (`in`) or the other end (`out`)",
);

/// These faults have no end that could heal another, so they also hit links that are slow or cut.
const NEMESES: &[Nemesis] = &[
    Nemesis::new("reset", "a member's connections to its peers or its clients are reset")
        .takes(&[TARGETS, Parameter { default: "25%", ..CLIENTS }, EVERY])
        .needs(&[Capability::LinkFaults])
        .draws(Aim::Own, |strike| once(links(strike), Action::Reset)),
    Nemesis::new("half-open", "a member's connections are dropped without notifying one end")
        .takes(&[TARGETS, DIRECTION, CLIENTS, EVERY])
        .needs(&[Capability::LinkFaults])
        .draws(Aim::Own, |strike| {
            once(directed(links(strike), strike.word("direction")), Action::HalfOpen)
        }),
];

fn links(strike: &mut Strike<'_>) -> Sides {
    if strike.chance("clients") { strike.client_links() } else { strike.peer_links() }
}

fn once(sides: Sides, action: fn(Sides) -> Action) -> Parts {
    Vec::from_iter(nonempty(sides).map(|sides| (NOW, action(sides))))
}

/// `reset SIDES`.
pub fn reset(sides: &mut Sides) -> Injection<'_> {
    let injection = Injection::on_links(sides, |control, (from, to)| {
        control.begin_fault_on(RESET, FaultTarget::Link(from, to));
        control.world.inject(Fault::Network(NetworkFault::Reset { from, to }))
    });
    injection.called("connection reset")
}

/// `half-open SIDES`.
pub fn half_open(sides: &mut Sides) -> Injection<'_> {
    let injection = Injection::on_links(sides, |control, (from, to)| {
        control.begin_fault_on(HALF_OPEN, FaultTarget::Link(from, to));
        control.world.inject(Fault::Network(NetworkFault::HalfOpen { from, to }))
    });
    injection.called("half-open connection")
}
