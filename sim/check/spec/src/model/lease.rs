//! Live leases, with their granted TTLs and attached keys. The model has no clock: a lease ends by
//! a revoke or by an explicit expiry command.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::Blob;

/// The longest TTL that etcd grants, in seconds (`MaxLeaseTTL`).
pub const TTL_MAX_S: i64 = 9_000_000_000;

/// A lease that has been granted and not yet revoked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lease {
    /// The granted TTL in seconds.
    pub ttl_s: i64,
    /// The keys that are attached to the lease.
    pub keys: BTreeSet<Blob>,
}

/// How to undo a grant or a removal.
#[derive(Clone, Debug)]
enum Undo {
    Remove(i64),
    Restore { id: i64, ttl_s: i64 },
}

/// The live leases, with a journal for undoing grants and removals.
#[derive(Clone, Debug, Default)]
pub(super) struct Leases {
    live: BTreeMap<i64, Lease>,
    journal: Vec<Undo>,
}

impl Leases {
    pub fn get(&self, id: i64) -> Option<&Lease> {
        self.live.get(&id)
    }

    /// All leases, in the order of their IDs.
    pub fn iter(&self) -> impl Iterator<Item = (i64, &Lease)> {
        self.live.iter().map(|(&id, lease)| (id, lease))
    }

    /// Adds a lease that does not exist.
    pub fn grant(&mut self, id: i64, ttl_s: i64) {
        let before = self.live.insert(id, Lease { ttl_s, keys: BTreeSet::new() });
        assert!(before.is_none(), "a lease is granted once");
        self.journal.push(Undo::Remove(id));
    }

    /// Removes a lease whose keys are gone.
    pub fn remove(&mut self, id: i64) {
        let lease = self.live.remove(&id).expect("only leases that exist are removed");
        assert!(lease.keys.is_empty(), "a lease is removed after its keys");
        self.journal.push(Undo::Restore { id, ttl_s: lease.ttl_s });
    }

    /// Moves a key from one lease to another; 0 means no lease. A lease that does not exist is
    /// skipped, because the keys of an imported snapshot are not checked against its leases.
    pub fn reattach(&mut self, key: &Blob, from: i64, to: i64) {
        if from == to {
            return;
        }
        if let Some(lease) = self.live.get_mut(&from) {
            lease.keys.remove(key);
        }
        if let Some(lease) = self.live.get_mut(&to) {
            lease.keys.insert(key.clone());
        }
    }

    /// The number of grants and removals so far.
    pub fn steps(&self) -> usize {
        self.journal.len()
    }

    /// Undoes the last grant or removal.
    pub fn undo(&mut self) {
        match self.journal.pop().expect("there is a step to undo") {
            Undo::Remove(id) => {
                self.live.remove(&id);
            }
            Undo::Restore { id, ttl_s } => {
                self.live.insert(id, Lease { ttl_s, keys: BTreeSet::new() });
            }
        }
    }
}
