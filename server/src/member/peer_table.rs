//! Whom the transport talks to, and since when each can be reached.

use std::collections::{BTreeMap, BTreeSet};

use crate::id::MemberId;
use crate::time::Monotonic;

/// The other members, as the transport has them.
#[derive(Debug, Default)]
pub(super) struct PeerTable {
    known: BTreeSet<MemberId>,
    active_since: BTreeMap<MemberId, Monotonic>,
    /// How often each peer was lost, for the metrics.
    pub disconnects: BTreeMap<MemberId, u64>,
}

impl PeerTable {
    /// The transport talks to somebody from now on.
    pub fn add(&mut self, peer: MemberId) {
        self.known.insert(peer);
    }

    /// The transport does not talk to somebody any more.
    pub fn remove(&mut self, peer: MemberId) {
        self.disconnects.remove(&peer);
        self.known.remove(&peer);
        self.lost(peer);
    }

    /// Whether the transport talks to somebody.
    pub fn has(&self, peer: MemberId) -> bool {
        self.known.contains(&peer)
    }

    /// All of them.
    pub fn all(&self) -> impl Iterator<Item = MemberId> {
        self.known.iter().copied()
    }

    /// Somebody can be reached. False if that was known.
    pub fn found(&mut self, peer: MemberId, now: Monotonic) -> bool {
        self.active_since.insert(peer, now).is_none()
    }

    /// Somebody cannot be reached any more.
    pub fn lost(&mut self, peer: MemberId) {
        if self.active_since().contains_key(&peer) {
            *self.disconnects.entry(peer).or_default() += 1;
        }
        self.active_since.remove(&peer);
    }

    /// Since when those are reached without interruption who can be reached.
    pub fn active_since(&self) -> &BTreeMap<MemberId, Monotonic> {
        &self.active_since
    }

    /// Whether somebody was reached without interruption since then.
    pub fn is_active_since(&self, peer: MemberId, since: Monotonic) -> bool {
        self.active_since.get(&peer).is_some_and(|active| *active <= since)
    }
}
