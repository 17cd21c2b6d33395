//! Decides which unsynced changes survive a power loss. One style is chosen at random for the whole
//! disk, so some power losses resemble an in-order device and others the worst legal one.

use crate::seed::{Draw, Stream};

/// The style of one power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Survival {
    /// No unsynced change survives.
    Nothing,
    /// All changes submitted to the device survive.
    Everything,
    /// Changes before this time survive; the one at this time is torn.
    Until(u64),
    /// Changes before this time survive, and so does a prefix of the one at this time, as on a
    /// device that writes sectors in order.
    Prefix(u64),
    /// Each change survives or is lost independently.
    Changes,
    /// Each sector independently keeps any of the states that it had since the last sync.
    Sectors,
}

/// The effect of a power loss on one unsynced change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Persistence {
    /// The whole change survives.
    Kept,
    /// No part of the change survives.
    Lost,
    /// A random subset of the change's sectors survives.
    Torn,
    /// A prefix of the change's sectors survives.
    Prefix,
}

impl Survival {
    /// Draws a style. `ends` are the end times of the unsynced changes. The weights are chosen, not
    /// measured: the two extremes have one outcome each, so they get half the weight of the others.
    /// The styles that need a moment become `Nothing` if there is no unsynced change.
    pub fn draw(ends: &[u64], rng: &mut Stream) -> Survival {
        let style = rng.below(10);
        let moment = rng.below(ends.len().max(1) as u64) as usize;
        match (style, ends.get(moment)) {
            (0, _) | (2..=5, None) => Survival::Nothing,
            (1, _) => Survival::Everything,
            (2 | 3, Some(&end)) => Survival::Until(end),
            (4 | 5, Some(&end)) => Survival::Prefix(end),
            (6 | 7, _) => Survival::Changes,
            _ => Survival::Sectors,
        }
    }

    /// What becomes of the change that the device completed at `end`.
    pub fn persistence(self, end: u64, rng: &mut Stream) -> Persistence {
        match self {
            Survival::Nothing => Persistence::Lost,
            Survival::Everything => Persistence::Kept,
            Survival::Until(moment) | Survival::Prefix(moment) if end < moment => Persistence::Kept,
            Survival::Until(moment) if end == moment => Persistence::Torn,
            Survival::Prefix(moment) if end == moment => Persistence::Prefix,
            Survival::Until(_) | Survival::Prefix(_) => Persistence::Lost,
            Survival::Changes if rng.one_in(2) => Persistence::Kept,
            Survival::Changes => Persistence::Lost,
            Survival::Sectors => Persistence::Torn,
        }
    }

    /// How many of a file's unsynced changes, counted from the oldest, keep their effect on its
    /// length. They form a prefix, because changes of the length are never reordered. The count
    /// includes writes that left the length alone. `persistences` has one entry for each change.
    pub fn surviving_lengths(self, persistences: &[Persistence], rng: &mut Stream) -> usize {
        let ordered = persistences
            .iter()
            .take_while(|persistence| **persistence == Persistence::Kept)
            .count();
        match self {
            Survival::Nothing | Survival::Everything => ordered,
            Survival::Until(_) | Survival::Prefix(_) => {
                // The change in progress may or may not have updated the length.
                (ordered + rng.below(2) as usize).min(persistences.len())
            }
            Survival::Changes | Survival::Sectors => {
                rng.below(persistences.len() as u64 + 1) as usize
            }
        }
    }
}

impl Persistence {
    /// Whether each sector of a change survives. A directory change counts as one sector.
    pub fn survivors(self, sectors: usize, rng: &mut Stream) -> Vec<bool> {
        match self {
            Persistence::Kept => vec![true; sectors],
            Persistence::Lost => vec![false; sectors],
            Persistence::Torn => (0..sectors).map(|_| rng.one_in(2)).collect(),
            Persistence::Prefix => {
                let written = rng.below(sectors as u64 + 1) as usize;
                (0..sectors).map(|sector| sector < written).collect()
            }
        }
    }
}
