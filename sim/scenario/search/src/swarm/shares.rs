//! Shares a sweep's CPU time among its generators. Their costs differ, so the cheap ones get more
//! seeds. The weights are fixed, and a seed alone determines its share.

/// What generates the scenario of a seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Share {
    /// Several profiles. On etcd, a seed costs about twice as much as one of the others.
    Profiles,
    /// A careless operator.
    Operator,
    /// The profile of one procedure, without a fault phase. Cheap ones have more `turns`.
    Procedure,
    /// A built-in scenario.
    BuiltIn,
}

/// The shares of consecutive seeds.
const ROTATION: [Share; 20] = {
    use Share::{BuiltIn, Operator, Procedure, Profiles};
    [
        Profiles, Operator, Procedure, Profiles, Operator, Procedure, Profiles, Operator, BuiltIn,
        Procedure, Profiles, Operator, Procedure, Profiles, Operator, Procedure, Profiles,
        Operator, Procedure, Profiles,
    ]
};

impl Share {
    /// The share of a seed, and which of that share's seeds it is. Both count from 1.
    pub fn of(seed: u64) -> (Share, u64) {
        let length = ROTATION.len() as u64;
        let (round, position) =
            (seed.wrapping_sub(1) / length, (seed.wrapping_sub(1) % length) as usize);
        let share = ROTATION[position];
        let count = |all: &[Share]| all.iter().filter(|it| **it == share).count() as u64;
        (share, round * count(&ROTATION) + count(&ROTATION[..=position]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_share_numbers_its_seeds_without_a_gap() {
        use Share::{BuiltIn, Operator, Procedure, Profiles};
        for (share, count) in [(Profiles, 35), (Operator, 30), (Procedure, 30), (BuiltIn, 5)] {
            let own = (1..=100).map(Share::of).filter(|(of, _)| *of == share);
            assert!(own.map(|(_, nth)| nth).eq(1..=count), "{share:?}");
        }
    }
}
