//! Chooses which of a host's addresses to dial, from the outcomes of earlier dials.

use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Chooses among the addresses of a host: one is used until a dial to it fails.
#[derive(Debug, Default)]
pub struct AddressChooser {
    /// The dialed address of each connection that has had no successful write yet.
    pending: BTreeMap<u32, SocketAddr>,
    /// Addresses whose dial failed, the most recent last.
    failed: Vec<SocketAddr>,
}

impl AddressChooser {
    /// Bounds `failed`, since addresses change over time.
    const FAILED_MAX: usize = 256;

    /// The first address that has not failed, or else the one that failed longest ago.
    pub fn choose(&mut self, connection: u32, all: &[SocketAddr]) -> SocketAddr {
        // `None`, the rank of an address that has not failed, is less than any position.
        let rank = |address: &&SocketAddr| self.failed.iter().position(|failed| failed == *address);
        let address = *all.iter().min_by_key(rank).expect("a lookup without an address fails");
        self.pending.insert(connection, address);
        address
    }

    /// Marks a dial as successful after a write.
    pub fn succeeded(&mut self, connection: u32) {
        self.pending.remove(&connection);
    }

    /// Handles a closed connection. If it was still pending, its address counts as failed.
    pub fn ended(&mut self, connection: u32) {
        let Some(address) = self.pending.remove(&connection) else { return };
        self.failed.retain(|failed| *failed != address);
        self.failed.push(address);
        if self.failed.len() > Self::FAILED_MAX {
            self.failed.remove(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_address_is_dialed_only_after_a_failure() {
        let all = [1, 2, 3].map(|last| SocketAddr::from(([127, 0, 0, last], 1)));
        let mut chooser = AddressChooser::default();
        let steps = [(0, false), (1, true), (1, false), (2, false), (0, true), (0, true)];
        for (connection, (index, succeeds)) in (1..).zip(steps) {
            assert_eq!(chooser.choose(connection, &all), all[index], "dial {connection}");
            if succeeds {
                chooser.succeeded(connection);
            }
            chooser.ended(connection);
        }
    }
}
