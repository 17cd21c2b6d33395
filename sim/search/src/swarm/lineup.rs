//! Decides which built-in profiles a seed combines. This depends only on the seed and the scale.
//!
//! Seeds take the procedures in turn. The other parts are chosen so that each gets its share of the
//! seeds, and meets each other part with which it is compatible.

use std::collections::BTreeMap;

use detsim_kernel::seed::{Draw, Streams};
use detsim_language::choices::Pairs;

use super::Scale;
use super::profiles::{Part, SwarmProfile};

/// So many consecutive seeds draw every procedure.
const ROTATION: usize = 50;
/// How many of them run a whole profile. Those are dear, and take these turns one after another.
const WHOLE: usize = 3;
/// Pairs are covered within so many seeds, and then anew.
const SERIES: u64 = 500;
/// The same for a profile that the user has named, which gets every seed.
const OWN_SERIES: u64 = 32;
/// The parts that are chosen after the procedure, each with the turns of a seed that has none. Such
/// a seed draws from all workloads or nemeses.
const LATER: [(Part, u32); 4] =
    [(Part::Start, 0), (Part::Feature, 14), (Part::Faults, 5), (Part::Workload, 3)];

/// A profile, and which of its scripts a seed gets: see `Template::of_series`.
#[derive(Clone, Copy, Debug)]
pub struct Turn<'a> {
    pub profile: &'a SwarmProfile,
    pub series: u64,
    pub nth: u32,
    pub size: usize,
}

impl<'a> Turn<'a> {
    /// A seed's turn with a profile that gets every seed.
    pub fn alone(profile: &'a SwarmProfile, seed: u64) -> Turn<'a> {
        let series = seed.wrapping_sub(1) / OWN_SERIES;
        let nth = seed.wrapping_sub(1) % OWN_SERIES;
        let size = Streams::new(seed).stream("swarm/size").below(profile.sizes.len() as u64);
        Turn { profile, series, nth: nth as u32, size: size as usize }
    }
}

/// The profiles of a seed, of which earlier ones take precedence, and its number of members.
#[derive(Debug, Default)]
pub struct Lineup<'a> {
    pub turns: Vec<Turn<'a>>,
    pub members: usize,
}

/// A scale's profiles, with what follows from them. Each is known by its index.
#[derive(Debug)]
pub struct Catalog {
    pub profiles: Vec<SwarmProfile>,
    /// For each seed of a rotation, the profiles that take turns in it. Empty for no procedure.
    rotation: Vec<Vec<usize>>,
    /// For each profile, a bit for each one with which it is compatible.
    compatible: Vec<u128>,
}

impl Catalog {
    pub fn new(profiles: Vec<SwarmProfile>) -> Catalog {
        assert!(profiles.len() <= u128::BITS as usize, "combine profiles instead of adding more");
        let of = |part| Vec::from_iter((0..profiles.len()).filter(|it| profiles[*it].part == part));
        let mut by_turns = BTreeMap::from([(WHOLE, vec![of(None)])]);
        let mut free = ROTATION - WHOLE;
        for index in of(Some(Part::Procedure)) {
            let turns = profiles[index].turns as usize;
            by_turns.entry(turns).or_default().push(vec![index]);
            free = free.checked_sub(turns).expect("the procedures fit into a rotation");
        }
        by_turns.entry(free).or_default().push(Vec::new());
        // Each has its turns at equal distances, so a short sweep gets a fair mixture.
        let mut placed = Vec::new();
        for (turns, slots) in by_turns {
            let count = turns * slots.len();
            placed.extend(
                (0..count)
                    .map(|at| ((2 * at + 1) * 500_000 / count, slots[at % slots.len()].clone())),
            );
        }
        placed.sort();
        let bits = |one: &SwarmProfile| {
            let others = profiles.iter().enumerate();
            others.map(|(at, other)| u128::from(one.admits(other) && other.admits(one)) << at).sum()
        };
        let compatible = profiles.iter().map(bits).collect();
        Catalog { rotation: placed.into_iter().map(|it| it.1).collect(), compatible, profiles }
    }
}

/// The lineup of a seed.
pub fn of(seed: u64, scale: &Scale) -> Lineup<'_> {
    let series = seed.wrapping_sub(1) / SERIES;
    let nth = seed.wrapping_sub(1) % SERIES;
    let mut pairs = Pairs::new(Streams::new(series).stream("swarm/lineup"));
    (0..nth).for_each(|row| _ = next(scale, &mut pairs, series, row));
    next(scale, &mut pairs, series, nth)
}

fn next<'a>(scale: &'a Scale, pairs: &mut Pairs, series: u64, row: u64) -> Lineup<'a> {
    let Catalog { profiles, rotation, compatible } = &*scale.catalog;
    // Numbers beyond the profiles stand for the lack of each part, and then for the sizes.
    let no_part = profiles.len();
    let sizes = profiles.len() + LATER.len();
    pairs.next_row();
    let turn = |pairs: &Pairs, index: usize| {
        let profile = &profiles[index];
        let nth = pairs.count(index) - 1;
        // The offset keeps the size from following a choice with as many alternatives.
        let size = (nth + nth / 4) as usize % profile.sizes.len();
        Turn { profile, series, nth, size }
    };
    let mut lineup = Lineup::default();
    let mut open = u128::MAX;
    let first = Vec::from_iter(rotation[row as usize % ROTATION].iter().map(|it| (*it, 1)));
    if first.is_empty() {
        let all = scale.sizes.iter().map(|(turns, size)| (sizes + size, *turns));
        lineup.members = pairs.choose(&Vec::from_iter(all)) - sizes;
    } else {
        let index = pairs.choose(&first);
        let turn = turn(pairs, index);
        (lineup.members, open) = (turn.profile.sizes[turn.size], compatible[index]);
        lineup.turns.push(turn);
    }
    for (nth, (part, without)) in LATER.into_iter().enumerate().skip(usize::from(first.is_empty()))
    {
        let mut all = Vec::new();
        for (index, it) in profiles.iter().enumerate() {
            if open >> index & 1 == 1 && it.part == Some(part) && it.sizes[0] <= lineup.members {
                all.push((index, it.turns));
            }
        }
        if all.is_empty() {
            continue;
        }
        all.extend((without > 0).then_some((no_part + nth, without)));
        let index = pairs.choose(&all);
        if index < no_part {
            lineup.turns.push(turn(pairs, index));
            open &= compatible[index];
        }
    }
    lineup
}
