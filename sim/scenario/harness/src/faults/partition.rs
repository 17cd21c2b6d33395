//! Network partitions: links block all messages, or those of one class.

use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream};
use detsim_language::CLASSES;
use detsim_language::ast::{Action, Direction, Sides};
use detsim_language::capability::Capability;
use detsim_language::fault::{Fault, FaultEffect, FaultTarget, MessageClass, NetworkFault};
use detsim_language::value::Parameter;
use detsim_language::value::ValueType::Span;
use detsim_record::{FaultKind, MemberIndex};
use detsim_world::WorldError;

use super::Kind;
use super::injection::Injection;
use super::nemesis::view::View;
use super::nemesis::{Aim, EVERY, FOR, NOW, Nemesis, Parts, TARGETS, choice, parameter};
use crate::cluster::Control;
use crate::cluster::active_faults::{ActiveFault, Detail, Impairs, Lifetime};

pub const KIND: Kind = Kind { nemeses: NEMESES, heal_network, ..Kind::DEFAULT };

/// The words of `direction=`, which [`directed`] applies.
pub const DIRECTIONS: &[&str] = &["both", "in", "out"];

const SHAPE: Parameter = choice(
    "shape",
    &["leader", "one", "minority", "leader-minority", "halves", "bridge", "ring", "app"],
    "leader,one,minority,leader-minority,halves,bridge,ring",
    "the shape of the partition",
);
const DIRECTION: Parameter = choice(
    "direction",
    DIRECTIONS,
    "both",
    "in: the targets cannot receive; out: they cannot send",
);
const WAY: Parameter = choice(
    "way",
    &["leader-in", "leader-out", "one-in", "one-out"],
    "leader-in,leader-out,one-in,one-out",
    "the member, and whether its incoming or its outgoing messages are blocked",
);
const CLASS: Parameter = choice(
    "class",
    &["heartbeats", "appends", "votes", "read-index", "snapshots"],
    "heartbeats,appends,votes,read-index,snapshots",
    "the class of the messages that are lost",
);
const PERIOD: Parameter = parameter("period", Span, "100ms..400ms", "time between flaps");

const NEMESES: &[Nemesis] = &[
    Nemesis::new("partition", "members are partitioned from each other")
        .takes(&[SHAPE, DIRECTION, EVERY, FOR])
        .needs(&[Capability::LinkFaults])
        .draws(Aim::PeerLinks, |strike| {
            let links =
                links_of_shape(strike.word("shape"), strike.view, strike.stream).into_iter();
            let direction = strike.word("direction");
            partition_for(
                strike.lasts,
                links.map(|sides| directed(sides, direction)),
                MessageClass::All,
            )
        }),
    Nemesis::new("one-way", "a member cannot receive, or cannot send")
        .takes(&[WAY, EVERY, FOR])
        .needs(&[Capability::LinkFaults])
        .draws(Aim::PeerLinks, |strike| {
            let (role, direction) = strike
                .word("way")
                .split_once('-')
                .expect("each value of `way=` has a role and a direction");
            let sides = strike.view.links_of(&strike.view.role(role, strike.stream));
            partition_for(strike.lasts, [directed(sides, direction)], MessageClass::All)
        }),
    Nemesis::new("flapping", "a member is partitioned and healed repeatedly")
        .takes(&[TARGETS, PERIOD, EVERY, FOR])
        .needs(&[Capability::LinkFaults])
        .draws(Aim::PeerLinks, |strike| {
            let Some(sides) = nonempty(strike.peer_links()) else { return Vec::new() };
            strike.toggle(
                &Action::Partition(sides.clone(), MessageClass::All),
                &Action::Heal(Some(sides)),
            )
        }),
    Nemesis::new("messages", "messages of one class between a member and the others are lost")
        .takes(&[CLASS, TARGETS, EVERY, FOR])
        .needs(&[Capability::MessageClasses])
        .draws(Aim::PeerLinks, |strike| {
            let class = strike.one_of(&CLASSES, "class");
            partition_for(strike.lasts, [strike.peer_links()], class)
        }),
    Nemesis::new("clients", "traffic from clients to a member, or back, is dropped")
        .takes(&[TARGETS, Parameter { default: "both,in,out", ..DIRECTION }, EVERY, FOR])
        .needs(&[Capability::LinkFaults])
        .draws(Aim::Own, |strike| {
            if strike.view.has_client_link_faults {
                return Vec::new();
            }
            let sides = directed(strike.client_links(), strike.word("direction"));
            partition_for(strike.lasts, [sides], MessageClass::All)
        }),
];

/// Restricts links to one direction. `in` keeps the links towards the first side, `out` keeps those
/// away from it, and any other word changes nothing.
pub fn directed(Sides { from, to, direction }: Sides, word: &str) -> Sides {
    match word {
        "in" => Sides { from: to, to: from, direction: Direction::OneWay },
        "out" => Sides { from, to, direction: Direction::OneWay },
        _ => Sides { from, to, direction },
    }
}

/// The sides, unless one of them is empty.
pub fn nonempty(sides: Sides) -> Option<Sides> {
    (!sides.from.is_empty() && !sides.to.is_empty()).then_some(sides)
}

fn partition_for(
    lasts: Duration,
    links: impl IntoIterator<Item = Sides>,
    class: MessageClass,
) -> Parts {
    let links: Vec<Sides> = links.into_iter().filter_map(nonempty).collect();
    let begin = links.iter().map(|sides| (NOW, Action::Partition(sides.clone(), class)));
    begin.chain(links.iter().map(|sides| (lasts, Action::Heal(Some(sides.clone()))))).collect()
}

/// The links that a partition of this shape blocks. A shape without an arm of its own is a role of
/// [`View::role`], whose members are isolated.
fn links_of_shape(shape: &str, view: &View, stream: &mut Stream) -> Vec<Sides> {
    let apart = |side: &[MemberIndex]| vec![view.links_of(side)];
    let mut order = view.configured.clone();
    stream.shuffle(&mut order);
    let count = order.len();
    match shape {
        "leader-minority" => {
            // The minority is the leader with as many other members as still leave a majority on
            // the other side. In a cluster of two, it is the leader alone.
            let leader = view.leader.filter(|leader| order.contains(leader));
            let Some(leader) = leader else { return Vec::new() };
            order.retain(|member| *member != leader);
            order.insert(0, leader);
            order.truncate(((count - 1) / 2).max(1));
            order.sort_unstable();
            apart(&order)
        }
        "halves" => {
            order.truncate(count / 2);
            order.sort_unstable();
            apart(&order)
        }
        // Two partitioned halves, and one member connected to both.
        "bridge" if count >= 3 => {
            let (one, other) = order[1..].split_at((count - 1) / 2);
            vec![view.sides(one, other, Direction::Both)]
        }
        // Each member reaches only its nearest neighbours, which form a distinct majority.
        "ring" if count >= 5 => distant_pairs(count)
            .map(|(i, j)| view.sides(&[order[i]], &[order[j]], Direction::Both))
            .collect(),
        // The cluster is too small for the shape, so one member is isolated instead.
        "bridge" | "ring" => apart(&order[..1]),
        role => apart(&view.role(role, stream)),
    }
}

/// The pairs of positions in a ring that must not reach each other, if each member is to reach just
/// a majority.
fn distant_pairs(members: usize) -> impl Iterator<Item = (usize, usize)> {
    // A member needs `members / 2` others for a majority, and has half of them on each side.
    let reach = (members / 2).div_ceil(2);
    let pairs = (0..members).flat_map(move |i| (i + 1..members).map(move |j| (i, j)));
    pairs.filter(move |(i, j)| (j - i).min(members - (j - i)) > reach)
}

/// Implements the statement `partition SIDES [class=CLASS]`.
pub fn partition(sides: &mut Sides, class: MessageClass) -> Injection<'_> {
    use FaultEffect::{ByteHeld, ConnectUnanswered, MessageHeld, MessageLost};
    let effects: &[FaultEffect] = match class {
        MessageClass::All => &[MessageHeld, ConnectUnanswered, ByteHeld],
        _ => &[MessageLost],
    };
    let fault = ActiveFault::lasting(FaultKind::Partition, effects).with(Detail::Class(class));
    let fault = ActiveFault { lifetime: Lifetime::UntilEnded, impairs: Impairs::Link, ..fault };
    let injection = Injection::on_links(sides, move |control, (from, to)| {
        control.world.inject(Fault::Network(NetworkFault::Cut { from, to, class }))?;
        control.begin_fault_on(fault, FaultTarget::Link(from, to));
        Ok(())
    });
    injection.called("partition")
}

/// Implements the statement `heal SIDES`.
pub fn heal(sides: &mut Sides) -> Injection<'_> {
    let injection = Injection::on_links(sides, |control, (from, to)| {
        control.world.inject(Fault::Network(NetworkFault::Heal { from, to }))?;
        control.cluster.faults.end(FaultTarget::Link(from, to), is_partition);
        Ok(())
    });
    Injection {
        is_fault: false,
        why_needless: |cluster| {
            cluster.faults.links(is_partition).next().is_none().then_some("there was no partition")
        },
        ..injection
    }
}

fn is_partition(fault: ActiveFault) -> bool {
    matches!(fault.detail, Detail::Class(_))
}

/// Ends all partitions and link faults. `HealAll` also resets the quality of every link, so the
/// scenario's usual qualities are set again.
fn heal_network(control: &mut Control<'_>) -> Result<(), WorldError> {
    if control.cluster.faults.impaired_links().next().is_some() {
        control.world.inject(Fault::Network(NetworkFault::HealAll))?;
        for ((from, to), quality) in control.cluster.usual_links.clone() {
            control.world.inject(Fault::Network(NetworkFault::Quality { from, to, quality }))?;
        }
    }
    control.cluster.faults.end_where(|what, _| what.impairs == Impairs::Link);
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_member_of_a_ring_reaches_a_majority_but_not_all() {
        for members in 5..=9 {
            for member in 0..members {
                let links =
                    super::distant_pairs(members).filter(|(i, j)| [*i, *j].contains(&member));
                let reached = members - links.count();
                assert!(members / 2 < reached && reached < members, "{reached} of {members}");
            }
        }
    }
}
