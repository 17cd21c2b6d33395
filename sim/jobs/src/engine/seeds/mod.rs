//! Seed ranges on the command line.

pub mod shard;

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use crate::engine::Usage;

/// An inclusive seed range, optionally unbounded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seeds {
    /// The first seed.
    pub first: u64,
    /// The last seed, which must not be less than `first`, or `None` if the range has no end.
    pub last: Option<u64>,
}

impl Seeds {
    /// All seeds from 1 on.
    pub const ALL: Seeds = Seeds { first: 1, last: None };

    /// The seeds from 1 to `last`, which must be at least 1.
    pub const fn up_to(last: u64) -> Seeds {
        Seeds { first: 1, last: Some(last) }
    }

    /// A single seed.
    pub const fn one(seed: u64) -> Seeds {
        Seeds { first: seed, last: Some(seed) }
    }

    /// The seeds in ascending order.
    pub fn iter(self) -> RangeInclusive<u64> {
        self.first..=self.last.unwrap_or(u64::MAX)
    }

    /// The seed at a 0-based offset, or `None` beyond the end.
    pub fn at(self, offset: u64) -> Option<u64> {
        let seed = self.first.checked_add(offset)?;
        self.last.is_none_or(|last| seed <= last).then_some(seed)
    }

    /// The number of seeds; `None` if unbounded.
    pub fn count(self) -> Option<u64> {
        self.last.map(|last| (last - self.first).saturating_add(1))
    }
}

impl fmt::Display for Seeds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..", self.first)?;
        if let Some(last) = self.last {
            write!(f, "{last}")?;
        }
        Ok(())
    }
}

impl FromStr for Seeds {
    type Err = Usage;

    fn from_str(text: &str) -> Result<Seeds, Usage> {
        if let Ok(number) = text.parse::<u64>() {
            return Err(Usage(format!("expected a range: `1..{number}`, or `{number}..{number}`")));
        }
        let malformed =
            || Usage("expected a range like `1..500`, or `1000..` without an end".to_owned());
        let (first, last) = text.split_once("..").ok_or_else(malformed)?;
        match (first.parse(), last.parse()) {
            (Ok(first), Ok(last)) if first <= last => Ok(Seeds { first, last: Some(last) }),
            (Ok(first), _) if last.is_empty() => Ok(Seeds { first, last: None }),
            _ => Err(malformed()),
        }
    }
}

/// Parses a bounded range, for commands that must run every seed.
///
/// # Errors
///
/// If the text is not a range, or the range has no end.
pub fn bounded(text: &str) -> Result<Seeds, Usage> {
    let seeds: Seeds = text.parse()?;
    if seeds.last.is_none() {
        return Err(Usage("give a bounded range, such as `1..50`".into()));
    }
    Ok(seeds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_ranges_with_or_without_an_end() {
        assert_eq!("3..9".parse(), Ok(Seeds { first: 3, last: Some(9) }));
        assert_eq!("3..".parse(), Ok(Seeds { first: 3, last: None }));
        for wrong in ["3", "9..3", "..9", "a..b"] {
            assert!(wrong.parse::<Seeds>().is_err(), "{wrong}");
        }
        assert!(bounded("3..").is_err() && bounded("3..9").is_ok());
    }

    #[test]
    fn offsets_count_from_the_first_seed() {
        let seeds = Seeds { first: 3, last: Some(5) };
        assert_eq!(
            (0..4).map(|offset| seeds.at(offset)).collect::<Vec<_>>(),
            [Some(3), Some(4), Some(5), None]
        );
        assert_eq!(seeds.count(), Some(3));
        assert_eq!(Seeds { first: 3, last: None }.at(7), Some(10));
    }
}
