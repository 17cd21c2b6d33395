//! Sharding of seeds across machines. The shard is given explicitly or read from the job
//! scheduler's environment.

use std::fmt;
use std::num::NonZeroU64;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::engine::Usage;
use crate::engine::seeds::Seeds;

/// The part of the seeds that one machine runs: those whose remainder modulo `of` is `index`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shard {
    /// The number of this shard, counted from 0. Users count from 1.
    index: u64,
    /// The number of shards.
    of: u64,
}

impl Shard {
    /// The single shard that holds all seeds.
    pub const ALL: Shard = Shard { index: 0, of: 1 };

    /// Returns the shards that `among` lacks. The total number of shards is taken from its first
    /// element.
    pub fn missing(among: &[Shard]) -> Vec<Shard> {
        let of = among.first().map_or(0, |first| first.of);
        let all = (0..of).map(|index| Shard { index, of });
        all.filter(|shard| !among.contains(shard)).collect()
    }

    /// The number of shards.
    pub const fn total(self) -> u64 {
        self.of
    }

    /// Whether this is the first shard, which also does the work that must be done only once.
    pub const fn is_first(self) -> bool {
        self.index == 0
    }

    /// Whether a seed belongs to this shard.
    pub const fn has(self, seed: u64) -> bool {
        seed % self.of == self.index
    }

    /// How many of `seeds` belong to this shard; `None` if unbounded.
    pub fn count(self, seeds: Seeds) -> Option<u64> {
        // The number of this shard's seeds from 0 to `seed`, not counting `seed` itself.
        let below = |seed: u64| seed.saturating_sub(self.index).div_ceil(self.of);
        let last = seeds.last?;
        Some((below(last) - below(seeds.first)).saturating_add(self.has(last).into()))
    }

    /// Parses `3/8`, `auto/8` or `auto`. `variable` looks up the scheduler's environment variables.
    fn read(text: &str, variable: impl Fn(&str) -> Option<u64>) -> Result<Shard, String> {
        // A Slurm array may begin at any number and have gaps, as in `--array=3-9:2`.
        let slurm_index = || {
            let first = variable("SLURM_ARRAY_TASK_MIN").unwrap_or(0);
            let step = variable("SLURM_ARRAY_TASK_STEP").unwrap_or(1).max(1);
            Some((variable("SLURM_ARRAY_TASK_ID")?.checked_sub(first)?) / step)
        };
        let lacking = |what: &str| {
            format!("`{text}` needs {what}: give the shard and the shard count, such as `3/8`")
        };
        let malformed =
            || format!("expected a shard like `3/8`, `auto/8` or `auto`, found `{text}`");
        let positive = |number: &str| number.parse::<NonZeroU64>().map_err(|_| malformed());
        let (index, of) = match text.split_once('/') {
            None if text == "auto" => slurm_index()
                .zip(variable("SLURM_ARRAY_TASK_COUNT"))
                .ok_or_else(|| lacking("the variables of a Slurm array"))?,
            None => return Err(malformed()),
            Some(("auto", of)) => {
                let index = slurm_index()
                    .or_else(|| variable("JOB_COMPLETION_INDEX"))
                    .ok_or_else(|| lacking("the variables of a Slurm array or an indexed job"))?;
                (index, positive(of)?.get())
            }
            Some((number, of)) => (positive(number)?.get() - 1, positive(of)?.get()),
        };
        if index >= of {
            return Err(if text.starts_with("auto") {
                lacking("a job whose index is within the shard count")
            } else {
                malformed()
            });
        }
        Ok(Shard { index, of })
    }
}

impl Default for Shard {
    fn default() -> Shard {
        Shard::ALL
    }
}

impl FromStr for Shard {
    type Err = Usage;

    fn from_str(text: &str) -> Result<Shard, Usage> {
        Shard::read(text, |name| std::env::var(name).ok()?.parse().ok()).map_err(Usage)
    }
}

impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.index + 1, self.of)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_seed_is_in_exactly_one_shard() {
        let seeds = Seeds { first: 5, last: Some(27) };
        for of in 1..=7 {
            let parts = (0..of).map(|index| Shard { index, of });
            for seed in seeds.iter() {
                assert_eq!(parts.clone().filter(|part| part.has(seed)).count(), 1);
            }
            for part in parts {
                let count = seeds.iter().filter(|seed| part.has(*seed)).count() as u64;
                assert_eq!(part.count(seeds), Some(count), "{part}");
            }
        }
    }

    #[test]
    fn missing_shards_are_listed() {
        let part = |text: &str| text.parse::<Shard>().expect("it is one");
        assert_eq!(Shard::missing(&[part("3/3"), part("1/3")]), [part("2/3")]);
        assert_eq!(Shard::missing(&[Shard::ALL]), []);
    }

    #[test]
    fn the_shard_is_read_from_scheduler_variables() {
        let slurm = |name: &str| match name {
            "SLURM_ARRAY_TASK_ID" => Some(7),
            "SLURM_ARRAY_TASK_MIN" => Some(3),
            "SLURM_ARRAY_TASK_STEP" => Some(2),
            "SLURM_ARRAY_TASK_COUNT" => Some(4),
            _ => None,
        };
        let job = |name: &str| (name == "JOB_COMPLETION_INDEX").then_some(2);
        let third = Shard { index: 2, of: 4 };
        assert_eq!(Shard::read("auto", slurm), Ok(third));
        assert_eq!(Shard::read("auto/4", job), Ok(third));
        assert_eq!(Shard::read("3/4", |_| None), Ok(third));
        let refusal = |text: &str, variable: fn(&str) -> Option<u64>| {
            Shard::read(text, variable).expect_err("it is refused")
        };
        assert!(refusal("auto", job).starts_with("`auto` needs the variables of a Slurm array"));
        assert!(refusal("auto/2", job).starts_with("`auto/2` needs a job whose index"));
        for wrong in ["0/4", "5/4", "4", "1/0", "a/b"] {
            assert!(refusal(wrong, |_| None).contains("expected a shard like `3/8`"), "{wrong}");
        }
    }

    #[test]
    fn a_range_may_end_at_the_largest_seed() {
        let seeds = Seeds { first: u64::MAX - 7, last: Some(u64::MAX) };
        for index in 0..4 {
            assert_eq!(Shard { index, of: 4 }.count(seeds), Some(2));
        }
    }
}
