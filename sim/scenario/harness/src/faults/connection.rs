//! Broken TCP connections: both ends see a reset, or one end is left half open.

use detsim_language::ast::{Action, Sides};
use detsim_language::capability::Capability;
use detsim_language::fault::{End, Fault, FaultEffect, FaultTarget, NetworkFault};
use detsim_language::value::Parameter;
use detsim_record::FaultKind;

use super::Kind;
use super::injection::Injection;
use super::link::CLIENTS;
use super::nemesis::{Aim, EVERY, NOW, Nemesis, Parts, Strike, TARGETS, choice};
use super::partition::{DIRECTIONS, directed, nonempty};
use crate::cluster::active_faults::ActiveFault;

pub const KIND: Kind = Kind { nemeses: NEMESES, ..Kind::DEFAULT };

const DIRECTION: Parameter = choice(
    "direction",
    DIRECTIONS,
    "in,out",
    "the end that notices: the member (`in`) or the other end (`out`)",
);

/// These faults are instantaneous, so they cannot heal another fault by ending. They may therefore
/// also hit links that are slow or partitioned.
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

/// Implements the statement `reset SIDES`.
pub fn reset(sides: &mut Sides) -> Injection<'_> {
    break_connections(sides, FaultKind::Connection, |from, to| NetworkFault::Reset { from, to })
        .called("connection reset")
}

/// Implements the statement `half-open SIDES`.
pub fn half_open(sides: &mut Sides) -> Injection<'_> {
    break_connections(sides, FaultKind::HalfOpen, |from, to| NetworkFault::HalfOpen { from, to })
        .called("half-open connection")
}

fn break_connections(
    sides: &mut Sides,
    kind: FaultKind,
    fault: fn(End, End) -> NetworkFault,
) -> Injection<'_> {
    Injection::on_links(sides, move |control, (from, to)| {
        let active = ActiveFault::instant(kind, &[FaultEffect::ConnectionBroken]);
        control.begin_fault_on(active, FaultTarget::Link(from, to));
        control.world.inject(Fault::Network(fault(from, to)))
    })
}
