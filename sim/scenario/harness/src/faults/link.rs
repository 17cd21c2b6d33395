//! Degraded links: messages are delayed, retransmitted, duplicated, reordered or throttled. Client
//! links keep their order, so there a loss shows as a delay and nothing is duplicated.

use detsim_language::USUAL;
use detsim_language::ast::{Action, Sides};
use detsim_language::capability::Capability;
use detsim_language::fault::{Fault, FaultEffect, FaultTarget, LinkQuality, NetworkFault};
use detsim_language::value::ValueType::{Percent, Size, Span};
use detsim_language::value::{Parameter, Settings, Value};
use detsim_record::FaultKind;

use super::Kind;
use super::injection::Injection;
use super::nemesis::{Aim, EVERY, FOR, Nemesis, Parts, Strike, TARGETS, parameter};
use super::partition::nonempty;
use crate::cluster::active_faults::{ActiveFault, Impairs};
use crate::cluster::hardware;

const DEGRADED: ActiveFault = {
    use FaultEffect::*;
    let effects = &[MessageRepeated, MessageDoubled, MessageOvertaken, MessageSlowed, ByteSlowed];
    ActiveFault::lasting(FaultKind::Link, effects).impairing(Impairs::Link)
};

pub const KIND: Kind = Kind { nemeses: NEMESES, ..Kind::DEFAULT };

/// The share of a nemesis' faults that hit client links.
pub const CLIENTS: Parameter =
    parameter("clients", Percent, "0%", "share of faults that hit client links, not peer links");
const LATENCY: Parameter = parameter("latency", Span, "50ms..200ms", "one-way latency");
const LOSS: Parameter = parameter("loss", Percent, "0%", "share of messages retransmitted");
const DUPLICATE: Parameter = parameter("duplicate", Percent, "10%", "share of messages duplicated");
const REORDER: Parameter = parameter("reorder", Percent, "10%", "share of messages reordered");
const TAIL: Parameter =
    parameter("tail", Percent, "50%", "probability that latency doubles, applied repeatedly");
const BANDWIDTH: Parameter = parameter("bandwidth", Size, "64KB", "bytes per second");

const NEMESES: &[Nemesis] = &[
    Nemesis::new("slow-link", "messages between a member and the others are delayed")
        .takes(&[TARGETS, LATENCY, LOSS, CLIENTS, EVERY, FOR])
        .needs(&[Capability::LinkFaults])
        .draws(Aim::Own, draw),
    Nemesis::new("lossy", "a member's messages are retransmitted, duplicated and reordered")
        .takes(&[
            TARGETS,
            Parameter { default: "20%", ..LOSS },
            DUPLICATE,
            REORDER,
            CLIENTS,
            EVERY,
            FOR,
        ])
        .needs(&[Capability::LinkFaults])
        .draws(Aim::Own, draw),
    Nemesis::new("heavy-tail", "some of a member's messages take far longer than most")
        .takes(&[TARGETS, TAIL, Parameter { default: "1ms..5ms", ..LATENCY }, CLIENTS, EVERY, FOR])
        .needs(&[Capability::LinkFaults])
        .draws(Aim::Own, draw),
    Nemesis::new("narrow", "bandwidth between a member and the others is limited")
        .takes(&[TARGETS, BANDWIDTH, CLIENTS, EVERY, FOR])
        .needs(&[Capability::LinkFaults])
        .draws(Aim::Own, draw),
];

/// Degrades some links. All nemeses of this file share the function, and differ only in the
/// parameters that they declare.
fn draw(strike: &mut Strike<'_>) -> Parts {
    let sides = match strike.chance("clients") {
        // Faults of the same links must not overlap, because ending one would end both.
        true if !strike.view.has_client_link_faults => strike.client_links(),
        false if strike.view.has_free_peer_links() => strike.peer_links(),
        _ => return Vec::new(),
    };
    let Some(sides) = nonempty(sides) else { return Vec::new() };
    let given =
        |Parameter { name, .. }| Some((name.to_owned(), strike.settings.get(name)?.clone()));
    let qualities = [LATENCY, LOSS, DUPLICATE, REORDER, TAIL, BANDWIDTH];
    let degraded = Settings(qualities.into_iter().filter_map(given).collect());
    // A `link` statement resets every property that it omits to the link's baseline, so this one
    // ends the fault. If the baseline has losses, the link still differs from it until `heal`.
    let usual = Settings::of([("loss", Value::Percent(0))]);
    strike.between(Action::Link(sides.clone(), degraded), Action::Link(sides, usual))
}

/// Implements the statement `link SIDES ...`. With `usual`, it sets the normal quality of the links
/// and is not a fault.
pub fn link<'a>(sides: &'a mut Sides, settings: &'a Settings) -> Injection<'a> {
    let is_fault = !settings.has(USUAL);
    let injection = Injection::on_links(sides, move |control, (from, to)| {
        // A fault changes the link's own baseline, but a new baseline replaces the old one.
        let usual = match control.cluster.usual_links.get(&(from, to)) {
            Some(baseline) if is_fault => baseline.clone(),
            _ => control.world.link_quality(),
        };
        let new = with_settings(usual.clone(), settings);
        let link = FaultTarget::Link(from, to);
        let quality = new.clone();
        control.world.inject(Fault::Network(NetworkFault::Quality { from, to, quality }))?;
        if !is_fault {
            control.history.hardware.add(hardware::of_link(&new));
            control.cluster.usual_links.insert((from, to), new);
        } else if new == usual {
            control.cluster.faults.end(link, |fault| fault == DEGRADED);
        } else {
            control.begin_fault_on(DEGRADED, link);
        }
        Ok(())
    });
    Injection { is_fault, ..injection.called(is_fault.then_some("link fault")) }
}

/// A link quality with the script's settings applied.
fn with_settings(mut quality: LinkQuality, settings: &Settings) -> LinkQuality {
    let rate = |name| settings.number(name).map(|rate| rate as u32);
    quality.latency = settings.span("latency").unwrap_or(quality.latency);
    quality.loss_per_10k = rate("loss").unwrap_or(quality.loss_per_10k);
    quality.duplicate_per_10k = rate("duplicate").unwrap_or(quality.duplicate_per_10k);
    quality.reorder_per_10k = rate("reorder").unwrap_or(quality.reorder_per_10k);
    quality.tail_per_10k = rate("tail").unwrap_or(quality.tail_per_10k);
    quality.bandwidth = settings.number("bandwidth").unwrap_or(quality.bandwidth);
    quality
}
