//! Decides which built-in profiles a seed combines. This depends only on the seed and the scale.
//!
//! Most seeds have three or five members, on which several families of faults act at once. The
//! other seeds begin with a scripted procedure, or have another cluster size. Procedures and
//! workloads rotate, so that each procedure is combined with each workload. Each feature has its
//! own chance, and is added unless it conflicts with an earlier choice. [`Part`] defines these
//! kinds of profiles, and the *start*, which prepares the state in which a procedure begins.

use detsim_kernel::seed::{Draw, Stream, Streams};
use detsim_language::choices::Pairs;

use super::Scale;
use super::profiles::{Part, SwarmProfile};

/// The kind of scenario that a seed gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Overlapping faults on three or five members.
    Chaos,
    /// One family of faults on a cluster of another size.
    OtherSize,
    /// A scripted procedure, and then one family of faults.
    Procedure,
    /// A scripted procedure, and no fault phase.
    OnlyProcedure,
    /// An expensive profile that is combined with no other.
    Whole,
}

/// The kinds of consecutive seeds.
const ROTATION: [Kind; 25] = {
    use Kind::{Chaos, OtherSize, Procedure, Whole};
    [
        Chaos, Procedure, Chaos, Chaos, Chaos, OtherSize, Chaos, Procedure, Chaos, Chaos, Chaos,
        Procedure, Chaos, Whole, Chaos, Chaos, Chaos, Procedure, Chaos, OtherSize, Chaos, Chaos,
        Chaos, Procedure, Chaos,
    ]
};
/// The length of a series of seeds. Each series covers the pairs of parts anew.
const SERIES: u64 = 500;
/// The length of a series for the choices within a profile that is chosen independently of the
/// others.
const OWN_SERIES: u64 = 32;
/// A feature with `turns=N` is chosen in N of this many seeds.
const FEATURE_TURNS: u64 = 40;

/// A profile, and the variant of it that a seed gets. See `Template::of_series`.
#[derive(Clone, Copy, Debug)]
pub struct Turn<'a> {
    pub profile: &'a SwarmProfile,
    /// The number of the series of variants.
    pub series: u64,
    /// The variant's position in its series.
    pub nth: u32,
    /// The index of the cluster's size in the profile's `sizes`.
    pub size: usize,
}

impl<'a> Turn<'a> {
    /// The variant that a seed gets of a profile that is not part of the rotation.
    pub fn alone(profile: &'a SwarmProfile, seed: u64) -> Turn<'a> {
        let series = seed.wrapping_sub(1) / OWN_SERIES;
        let nth = seed.wrapping_sub(1) % OWN_SERIES;
        let size = Streams::new(seed).stream("swarm/size").below(profile.sizes.len() as u64);
        Turn { profile, series, nth: nth as u32, size: size as usize }
    }
}

/// The profiles that one seed combines.
#[derive(Debug, Default)]
pub struct Lineup<'a> {
    /// The profiles other than families of faults. Earlier ones take precedence.
    pub turns: Vec<Turn<'a>>,
    /// The size of the cluster. It is 0 until a choice has fixed it.
    pub members: usize,
    /// The families of faults, in the order in which they are tried. A world may not support all of
    /// them.
    pub families: Vec<&'a SwarmProfile>,
    /// How many families of faults act at the same time.
    pub overlapping: usize,
}

impl<'a> Lineup<'a> {
    /// The lineup of a seed.
    pub fn of(seed: u64, scale: &'a Scale) -> Lineup<'a> {
        let (mut lineup, kind) = Rota::replay(seed, scale, &ROTATION);
        let streams = Streams::new(seed);
        // Of two features that exclude each other, the rarer one wins.
        let mut features = Vec::from_iter(scale.parts(Part::Feature));
        features.sort_by_key(|feature| feature.turns);
        for feature in features {
            let lot =
                streams.stream(&format!("swarm/feature/{}", feature.name)).below(FEATURE_TURNS);
            if lot < feature.turns.into() && lineup.admits(feature) {
                lineup.turns.push(Turn::alone(feature, seed));
            }
        }

        let mut stream = streams.stream("swarm/families");
        lineup.overlapping = match kind {
            Kind::Chaos => *stream.pick(&[2, 3]),
            Kind::OtherSize | Kind::Procedure => 1,
            Kind::OnlyProcedure | Kind::Whole => 0,
        };
        lineup.families = Lineup::families(&mut stream, scale, lineup.members);
        lineup
    }

    /// The `nth` procedure that runs without a fault phase, with its start.
    pub fn only_procedure(nth: u64, scale: &'a Scale) -> Lineup<'a> {
        Rota::replay(nth, scale, &[Kind::OnlyProcedure]).0
    }

    /// The families of faults for a cluster of this size, in a random order.
    pub fn families(
        stream: &mut Stream,
        scale: &'a Scale,
        members: usize,
    ) -> Vec<&'a SwarmProfile> {
        let fitting = scale.parts(Part::Faults).filter(|family| family.sizes[0] <= members);
        let mut left = Vec::from_iter(fitting.map(|family| (family.turns.into(), family)));
        let mut families = Vec::new();
        while !left.is_empty() {
            let next = *stream.weigh(&left);
            left.retain(|(_, family)| family.name != next.name);
            families.push(next);
        }
        families
    }

    /// Whether a profile is compatible with the cluster's size and with the profiles chosen so far.
    fn admits(&self, other: &SwarmProfile) -> bool {
        // Once the size is fixed, only parts with a single size are added. That size is a minimum.
        let fits = self.members == 0 || other.sizes[0] <= self.members;
        fits && self
            .turns
            .iter()
            .all(|turn| turn.profile.admits(other) && other.admits(turn.profile))
    }
}

/// Hands out the procedures, starts and workloads to the seeds of a series.
struct Rota<'a> {
    scale: &'a Scale,
    /// Tracks which pairs were combined. A profile is identified by its index in the scale. The
    /// next number stands for "no start", and the numbers after it for the cluster sizes.
    pairs: Pairs,
    series: u64,
}

impl<'a> Rota<'a> {
    /// The lineup and the kind of a seed, if consecutive seeds have these kinds.
    fn replay(seed: u64, scale: &'a Scale, kinds: &[Kind]) -> (Lineup<'a>, Kind) {
        // Sweeps begin with seed 1.
        let series = seed.wrapping_sub(1) / SERIES;
        let nth = seed.wrapping_sub(1) % SERIES;
        let kind = |row: u64| kinds[row as usize % kinds.len()];
        let pairs = Pairs::new(Streams::new(series).stream("swarm/lineup"));
        let mut rota = Rota { scale, pairs, series };
        // A choice depends on the earlier ones of its series, so those are repeated first.
        for row in 0..nth {
            rota.next(kind(row));
        }
        (rota.next(kind(nth)), kind(nth))
    }

    /// The number that stands in `pairs` for a procedure without a start.
    fn no_start(&self) -> usize {
        self.scale.profiles.len()
    }

    /// The lineup of the series' next seed, without its features and its families of faults.
    fn next(&mut self, kind: Kind) -> Lineup<'a> {
        let mut lineup = Lineup::default();
        self.pairs.next_row();
        match kind {
            Kind::Whole => self.add(&mut lineup, None),
            Kind::Procedure | Kind::OnlyProcedure => {
                self.add(&mut lineup, Some(Part::Procedure));
                self.add(&mut lineup, Some(Part::Start));
            }
            Kind::Chaos | Kind::OtherSize => {
                let sizes =
                    if kind == Kind::Chaos { self.scale.sizes } else { self.scale.other_sizes };
                // Sizes are at least 1, so none of them gets the number of "no start".
                let offset = self.no_start();
                let sizes =
                    Vec::from_iter(sizes.iter().map(|(turns, size)| (offset + size, *turns)));
                lineup.members = self.pairs.choose(&sizes) - offset;
            }
        }
        // This adds nothing to a whole profile, which admits no other.
        if kind != Kind::OnlyProcedure {
            self.add(&mut lineup, Some(Part::Workload));
        }
        lineup
    }

    /// Adds the profile of this part whose turn it is, or a whole profile for `None`. A start is
    /// optional: having none takes turns like a profile of weight 1.
    fn add(&mut self, lineup: &mut Lineup<'a>, part: Option<Part>) {
        let all = self.scale.profiles().enumerate();
        let fitting = all.filter(|(_, profile)| profile.part == part && lineup.admits(profile));
        let mut candidates = Vec::from_iter(fitting.map(|(index, profile)| (index, profile.turns)));
        if candidates.is_empty() {
            return;
        }
        if part == Some(Part::Start) {
            candidates.push((self.no_start(), 1));
        }
        let index = match part {
            Some(_) => self.pairs.choose(&candidates),
            None => self.pairs.rotate(&candidates),
        };
        if index == self.no_start() {
            return;
        }
        let profile = &self.scale.profiles[index];
        // The count includes the choice that was just made.
        let nth = self.pairs.count(index) - 1;
        // The sizes take turns, and one is skipped after every four uses. Otherwise the size would
        // move in step with any other choice that has as many alternatives.
        let size = (nth + nth / 4) as usize % profile.sizes.len();
        if lineup.members == 0 {
            lineup.members = profile.sizes[size];
        }
        lineup.turns.push(Turn { profile, series: self.series, nth, size });
    }
}
