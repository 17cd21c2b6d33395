//! Link faults: partitions and degraded links. Faults on peer links never overlap, because ending
//! one would heal the other.

use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream};
use detsim_language::CLASSES;
use detsim_language::ast::{Action, Direction, Sides, Target};
use detsim_language::fault::MessageClass;
use detsim_language::value::{Settings, Value};
use detsim_record::MemberIndex;

use super::view::View;
use super::{Parts, are_clients, drawn, to_and_fro};

/// Draws a fault of links.
pub fn draw(
    kind: &str,
    settings: &Settings,
    view: &View,
    stream: &mut Stream,
    lasts: Duration,
) -> Parts {
    match kind {
        "partition" => {
            let shape = stream.pick(settings.words("shape")).clone();
            let mut cuts = shape_cuts(&shape, view, stream);
            let direction = stream.pick(settings.words("direction")).clone();
            cuts.iter_mut().for_each(|sides| aim(sides, &direction));
            between(&cuts, MessageClass::All, lasts)
        }
        "one-way" => {
            let way = stream.pick(settings.words("way")).clone();
            let targets = view.role(way.split('-').next().unwrap_or_default(), stream);
            let others = view.others(&targets);
            let (from, to) =
                if way.ends_with("in") { (&others, &targets) } else { (&targets, &others) };
            between(&[view.sides(from, to, Direction::OneWay)], MessageClass::All, lasts)
        }
        "flapping" => flapping(settings, view, stream, lasts),
        "messages" => {
            let class = drawn(&CLASSES, settings, "class", stream);
            between(&around(settings, view, stream), class, lasts)
        }
        "slow-link" | "lossy" | "heavy-tail" | "narrow" => {
            bad_link(kind, settings, &around(settings, view, stream), lasts)
        }
        "reset" => {
            let sides = connections(settings, view, stream);
            real(&sides).map(|sides| (Duration::ZERO, Action::Reset(sides.clone()))).collect()
        }
        "half-open" => {
            let mut sides = connections(settings, view, stream);
            let direction = stream.pick(settings.words("direction")).clone();
            sides.iter_mut().for_each(|sides| aim(sides, &direction));
            let parts = real(&sides).map(|sides| (Duration::ZERO, Action::HalfOpen(sides.clone())));
            parts.collect()
        }
        other => unreachable!("{other} is no nemesis of links"),
    }
}

/// Cuts the links between clients and members, in one or both directions.
pub fn clients(settings: &Settings, view: &View, stream: &mut Stream, lasts: Duration) -> Parts {
    let mut sides = to_clients(settings, view, stream);
    aim(&mut sides, &stream.pick(settings.words("direction")).clone());
    between(&[sides], MessageClass::All, lasts)
}

/// Degrades client links like peer links. Client links are ordered, so loss shows as delay and
/// nothing is duplicated.
pub fn degrade_client_links(
    kind: &str,
    settings: &Settings,
    view: &View,
    stream: &mut Stream,
    lasts: Duration,
) -> Parts {
    bad_link(kind, settings, &[to_clients(settings, view, stream)], lasts)
}

/// The links between the members of `targets=` and clients.
fn to_clients(settings: &Settings, view: &View, stream: &mut Stream) -> Sides {
    let from = view.named(&view.targets(settings, stream));
    Sides { from, to: vec![Target::Clients], direction: Direction::Both }
}

/// The links between the members of `targets=` and the others.
fn around(settings: &Settings, view: &View, stream: &mut Stream) -> Vec<Sides> {
    let targets = view.targets(settings, stream);
    vec![view.sides(&targets, &view.others(&targets), Direction::Both)]
}

/// The targets' client links with probability `clients=`, otherwise their peer links.
fn connections(settings: &Settings, view: &View, stream: &mut Stream) -> Vec<Sides> {
    match are_clients(settings, stream) {
        true => vec![to_clients(settings, view, stream)],
        false => around(settings, view, stream),
    }
}

/// Restricts links to one direction: `in` to the first side, or `out` of it.
fn aim(sides: &mut Sides, direction: &str) {
    if direction != "both" {
        sides.direction = Direction::OneWay;
    }
    if direction == "in" {
        std::mem::swap(&mut sides.from, &mut sides.to);
    }
}

/// The cuts whose sides are both non-empty.
fn real(cuts: &[Sides]) -> impl Iterator<Item = &Sides> {
    cuts.iter().filter(|sides| !sides.from.is_empty() && !sides.to.is_empty())
}

/// Cuts the links now and heals them after `lasts`.
fn between(cuts: &[Sides], class: MessageClass, lasts: Duration) -> Parts {
    let begin = real(cuts).map(|sides| (Duration::ZERO, Action::Cut(sides.clone(), class)));
    let end = real(cuts).map(|sides| (lasts, Action::Heal(Some(sides.clone()))));
    begin.chain(end).collect()
}

/// Which links a shape cuts.
fn shape_cuts(shape: &str, view: &View, stream: &mut Stream) -> Vec<Sides> {
    let apart = |side: &[MemberIndex]| vec![view.sides(side, &view.others(side), Direction::Both)];
    let mut order = view.healthy.clone();
    stream.shuffle(&mut order);
    let count = order.len();
    match shape {
        "leader-minority" => {
            // The leader and as many others as leave a majority on the other side.
            let leader = view.leader.filter(|leader| order.contains(leader));
            let Some(leader) = leader else { return Vec::new() };
            order.retain(|member| *member != leader);
            order.insert(0, leader);
            order.truncate(((view.members - 1) / 2).max(1));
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
        "ring" if count >= 5 => ring_cuts(count)
            .map(|(i, j)| view.sides(&[order[i]], &[order[j]], Direction::Both))
            .collect(),
        "bridge" | "ring" => apart(&order[..1]),
        role => apart(&view.role(role, stream)),
    }
}

/// The pairs of positions in a ring that are further apart than a majority needs.
pub(super) fn ring_cuts(members: usize) -> impl Iterator<Item = (usize, usize)> {
    let reach = (members / 2).div_ceil(2);
    let pairs = (0..members).flat_map(move |i| (i + 1..members).map(move |j| (i, j)));
    pairs.filter(move |(i, j)| (j - i).min(members - (j - i)) > reach)
}

fn flapping(settings: &Settings, view: &View, stream: &mut Stream, lasts: Duration) -> Parts {
    let around = around(settings, view, stream);
    let Some(sides) = real(&around).next() else { return Vec::new() };
    let cut = Action::Cut(sides.clone(), MessageClass::All);
    to_and_fro(&cut, &Action::Heal(Some(sides.clone())), settings, stream, lasts)
}

/// Temporarily degrades links according to the nemesis' settings.
fn bad_link(kind: &str, settings: &Settings, links: &[Sides], lasts: Duration) -> Parts {
    let Some(sides) = real(links).next() else { return Vec::new() };
    let qualities: &[&str] = match kind {
        "slow-link" => &["latency", "loss"],
        "lossy" => &["loss", "duplicate", "reorder"],
        "heavy-tail" => &["latency", "tail"],
        _ => &["bandwidth"],
    };
    let given = |name: &&str| Some(((*name).to_owned(), settings.get(name)?.clone()));
    let bad = Settings(qualities.iter().filter_map(given).collect());
    // Unspecified qualities revert to their baseline.
    let normal = Settings(vec![("loss".to_owned(), Value::Percent(0))]);
    vec![
        (Duration::ZERO, Action::Link(sides.clone(), bad)),
        (lasts, Action::Link(sides.clone(), normal)),
    ]
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_member_of_a_ring_reaches_a_majority_but_not_all() {
        for members in 5..=9 {
            for member in 0..members {
                let cuts = super::ring_cuts(members).filter(|(i, j)| [*i, *j].contains(&member));
                let reached = members - cuts.count();
                assert!(members / 2 < reached && reached < members, "{reached} of {members}");
            }
        }
    }
}
