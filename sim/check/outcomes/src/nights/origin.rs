//! The identity that a nightly run gets when it begins, and its place in the history.
//!
//! The number of a nightly run cannot identify it. Shards do not write to the archive, so their
//! nightly run gets its number only when they are merged, and others may have been archived by
//! then. For the same reason, the history is in the order in which the nightly runs began, and not
//! in that of their numbers.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Night;

/// What was decided about a nightly run when it began.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The value of `--resume`, or an ID that detsim has chosen.
    pub id: String,
    /// The IDs of shards that began too late to get `id`, and were merged into this nightly run.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub aliases: BTreeSet<String>,
    /// A digest of the binary, the scenarios, the servers and the options. The same ID with another
    /// digest is another nightly run, because their results could not be added up.
    pub setup: String,
    /// The highest number in the archive at that time, or 0 if it was empty.
    pub follows: u64,
    /// Later nightly runs leave the seeds below this one alone while this one is incomplete.
    pub reserved_until: u64,
}

impl Origin {
    /// The ID and its aliases.
    pub fn ids(&self) -> impl Iterator<Item = &String> {
        self.aliases.iter().chain([&self.id])
    }
}

impl Night {
    /// Whether this is the nightly run that began with `origin`.
    pub fn has_origin(&self, origin: &Origin) -> bool {
        let Some(own) = &self.origin else { return false };
        own.setup == origin.setup && own.ids().any(|id| *id == origin.id)
    }

    /// The ID. Nightly runs that older versions have archived have none.
    pub fn id(&self) -> Option<&str> {
        Some(&self.origin.as_ref()?.id)
    }

    /// The highest number in the archive when this nightly run began.
    pub fn follows(&self) -> u64 {
        self.origin.as_ref().map_or(self.number.saturating_sub(1), |origin| origin.follows)
    }

    /// Sorts nightly runs by their beginning. If two follow the same one, then the one with the
    /// lower number was not in the archive when the other began, and counts as the newer.
    pub fn rank(&self) -> (u64, Reverse<u64>) {
        (self.follows(), Reverse(self.number))
    }

    /// The first seed that this nightly run leaves to later ones.
    pub fn first_free_seed(&self) -> u64 {
        let incomplete = self.origin.as_ref().filter(|_| !self.gaps.is_empty());
        self.next_seed.max(incomplete.map_or(0, |origin| origin.reserved_until))
    }
}
