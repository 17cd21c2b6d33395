//! Breakpoints in a server's code. Each removes itself when it is hit, so none needs a single step.
//!
//! A coverage breakpoint is set only once, and hitting it does not affect the run. A stall
//! breakpoint marks a site at which the fault `stall` may delay a thread. It is set again after a
//! pause, called its rest. If an address has both, the stall breakpoint was set later, and is hit
//! first.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::machine::user;

const INT3: u8 = 0xcc;

#[derive(Default)]
pub struct Breakpoints {
    /// The coverage breakpoints in ascending order, each with the original byte. There are tens of
    /// thousands.
    coverage: Vec<(u64, u8)>,
    /// The stall breakpoints that are currently set, each with the original byte.
    stalls: BTreeMap<u64, u8>,
    /// The stall breakpoints that are disabled for a while, each as the time at which it is set
    /// again and its address.
    resting: BTreeSet<(u64, u64)>,
    /// The number of stalls at each site so far.
    counts: BTreeMap<u64, u64>,
}

/// The purpose of a breakpoint that was hit.
pub enum Hit {
    Coverage,
    Stall,
}

/// Writes a breakpoint instruction. Returns the byte that was there.
fn set(address: u64) -> u8 {
    let original = user::read(address);
    user::write(address, INT3);
    original
}

impl Breakpoints {
    /// Sets the coverage breakpoints. The addresses must ascend, and no stall may be set yet.
    pub fn cover(&mut self, addresses: Vec<u64>) {
        assert!(addresses.is_sorted_by(|a, b| a < b) && self.stalls.is_empty());
        self.coverage = addresses.into_iter().map(|at| (at, set(at))).collect();
    }

    /// Replaces the sites of stalls. The addresses must ascend.
    pub fn stall_at(&mut self, addresses: &[u64]) {
        assert!(addresses.is_sorted_by(|a, b| a < b));
        for (address, original) in &self.stalls {
            user::write(*address, *original);
        }
        self.stalls = addresses.iter().map(|&at| (at, set(at))).collect();
        self.resting.clear();
        self.counts.clear();
    }

    /// Removes all breakpoints, and so restores the program's original code.
    pub fn remove_all(&mut self) {
        self.stall_at(&[]);
        for (address, original) in self.coverage.drain(..) {
            user::write(address, original);
        }
    }

    /// Removes the breakpoint at an address, if there is one.
    pub fn hit(&mut self, address: u64) -> Option<Hit> {
        if let Some(original) = self.stalls.remove(&address) {
            user::write(address, original);
            return Some(Hit::Stall);
        }
        let index = self.coverage.binary_search_by_key(&address, |(site, _)| *site).ok()?;
        let (_, original) = self.coverage[index];
        user::write(address, original);
        Some(Hit::Coverage)
    }

    /// Lets a site rest after a stall of this length. The rest grows with the site's stalls and
    /// with the number of resting sites. So code that runs seldom stalls every time, while hot code
    /// cannot bring the server to a halt. A `span` of 0 means that the thread has passed the site
    /// without a stall, and the site then does not rest.
    pub fn rest(&mut self, address: u64, now: u64, span: u64) {
        let count = self.counts.entry(address).or_default();
        *count += u64::from(span > 0);
        // The 2 makes even a lone site rest for twice as long as it has stalled.
        let rest = span.saturating_mul(*count * (self.resting.len() as u64 + 2));
        self.resting.insert((now.saturating_add(rest), address));
    }

    /// Sets the stall breakpoints again whose rest is over.
    pub fn wake(&mut self, now: u64) {
        while let Some(&(until, address)) = self.resting.first()
            && until <= now
        {
            self.resting.pop_first();
            self.stalls.insert(address, set(address));
        }
    }
}
