//! The transport's peers, and since when each has been reachable.

use std::collections::{BTreeMap, BTreeSet};

use crate::id::MemberId;
use crate::time::Monotonic;

/// The other members known to the transport.
#[derive(Debug, Default)]
pub(in crate::member) struct PeerTable {
    known: BTreeSet<MemberId>,
    active_since: BTreeMap<MemberId, Monotonic>,
    /// How often each peer was disconnected, for the metrics.
    pub disconnects: BTreeMap<MemberId, u64>,
}

impl PeerTable {
    /// Adds a peer.
    pub fn add(&mut self, peer: MemberId) {
        self.known.insert(peer);
    }

    /// Removes a peer.
    pub fn remove(&mut self, peer: MemberId) {
        self.disconnects.remove(&peer);
        self.known.remove(&peer);
        self.active_since.remove(&peer);
    }

    /// Whether the transport knows this peer.
    pub fn has(&self, peer: MemberId) -> bool {
        self.known.contains(&peer)
    }

    /// All peers.
    pub fn all(&self) -> impl Iterator<Item = MemberId> {
        self.known.iter().copied()
    }

    /// Marks a peer reachable. False if it already was.
    pub fn found(&mut self, peer: MemberId, now: Monotonic) -> bool {
        let is_new = !self.active_since.contains_key(&peer);
        self.active_since.entry(peer).or_insert(now);
        is_new
    }

    /// Marks a peer unreachable. False if it already was.
    pub fn lost(&mut self, peer: MemberId) -> bool {
        let was_active = self.active_since.remove(&peer).is_some();
        if was_active {
            *self.disconnects.entry(peer).or_default() += 1;
        }
        was_active
    }

    /// The reachable peers, each with the time at which it became reachable.
    pub fn active_since(&self) -> &BTreeMap<MemberId, Monotonic> {
        &self.active_since
    }

    /// Whether a peer has been continuously reachable since `since`.
    pub fn is_active_since(&self, peer: MemberId, since: Monotonic) -> bool {
        self.active_since.get(&peer).is_some_and(|active| *active <= since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: MemberId = MemberId(2);

    #[test]
    fn a_removed_peer_leaves_no_state() {
        let mut table = PeerTable::default();
        table.found(PEER, Monotonic::ZERO);
        table.remove(PEER);
        assert!(table.disconnects.is_empty() && table.active_since.is_empty());
    }

    #[test]
    fn an_active_peer_keeps_its_activation_time() {
        let mut table = PeerTable::default();
        assert!(table.found(PEER, Monotonic::ZERO));
        assert!(!table.found(PEER, Monotonic::from_nanos(1)));
        assert!(table.is_active_since(PEER, Monotonic::ZERO));
    }
}
