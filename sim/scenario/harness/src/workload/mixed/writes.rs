//! Writes of the `mixed` workload: puts and deletes with every option, compactions and leases.

use detsim_kernel::seed::Draw;
use detsim_record::{Blob, Call, DeleteRange, Put};

use super::draft::Draft;
use crate::workload::{draw_ttl_s, pick_any};

/// A grant becomes a revocation if the workload holds this many leases. Grants in flight do not
/// count, so the number can be exceeded.
const LEASES_HELD_MAX: usize = 8;
/// The bounds of a TTL. They exceed a day, so that no lease expires in a shorter run.
pub const TTL_MIN_S: u64 = 100_000;
const TTL_MAX_S: u64 = 200_000;

impl Draft<'_> {
    /// A put without a lease or `ignore_` options, which is valid whatever keys exist.
    pub fn plain_put(&mut self) -> Put {
        let prev_kv = self.stream.one_in(4);
        Put { key: self.pool.key(self.stream), value: self.value(), prev_kv, ..Put::default() }
    }

    /// Usually a plain put. Otherwise a put that keeps the value or the lease of a key that the
    /// slot has seen.
    pub fn put(&mut self) -> Put {
        let put = self.plain_put();
        let form = self.stream.below(20);
        // The first four of the twenty forms have options, and the rest are plain.
        if form >= 4 {
            return put;
        }
        let key = self.known_key();
        let none = Blob::default();
        match form {
            0 => Put { key, value: none, ignore_value: true, ..put },
            1 => Put { key, ignore_lease: true, ..put },
            2 => Put { key, value: none, ignore_value: true, ignore_lease: true, ..put },
            _ => Put { key, value: none, ignore_value: true, lease: self.held_or_none(), ..put },
        }
    }

    /// A put that attaches the key to a lease, if any is held.
    pub fn attach(&mut self) -> Put {
        Put { lease: self.held_or_none(), ..self.plain_put() }
    }

    /// Deletes one key, most often one that was seen.
    pub fn delete(&mut self) -> DeleteRange {
        let key = match self.stream.below(3) {
            0 => self.pool.key(self.stream),
            _ => self.known_key(),
        };
        let prev_kv = self.stream.one_in(2);
        DeleteRange { key, range_end: Blob::default(), prev_kv }
    }

    /// Deletes several keys: mostly a few, rarely all.
    pub fn delete_several(&mut self) -> DeleteRange {
        let (key, range_end) = match self.stream.below(16) {
            0 => self.pool.all(),
            1 => self.pool.span(self.stream),
            _ => self.pool.few(self.stream),
        };
        DeleteRange { key, range_end, prev_kv: self.stream.one_in(2) }
    }

    /// Usually compacts a little behind the newest revision; sometimes at the newest, a compacted,
    /// or a future one.
    pub fn compact(&mut self) -> Call {
        let newest = self.observed.newest;
        let revision = match self.stream.below(100) {
            0..60 => newest - 10 - self.stream.below(90) as i64,
            60..76 => newest - self.stream.below(10) as i64,
            76..86 => newest,
            86..94 => self.observed.compacted,
            _ => newest + 3 + self.stream.below(10) as i64,
        };
        Call::Compact { revision: revision.max(0), physical: self.stream.one_in(4) }
    }

    /// Grants a lease, or revokes one if there are many.
    pub fn grant(&mut self) -> Call {
        if self.leases.len() >= LEASES_HELD_MAX {
            return self.revoke();
        }
        let ttl_s = draw_ttl_s((TTL_MIN_S, TTL_MAX_S), self.stream);
        Call::LeaseGrant { id: self.generator.lease(), ttl_s }
    }

    /// Revokes a lease, or grants one if there is none.
    pub fn revoke(&mut self) -> Call {
        match self.held() {
            Some(id) => Call::LeaseRevoke { id },
            None => self.grant(),
        }
    }

    /// Renews a lease, which may never have existed.
    pub fn keep_alive(&mut self) -> Call {
        Call::LeaseKeepAlive { id: self.held_or_unknown() }
    }

    /// Reads the TTL of a lease, which may never have existed.
    pub fn time_to_live(&mut self) -> Call {
        let id = self.held_or_unknown();
        Call::LeaseTimeToLive { id, keys: self.stream.one_in(2) }
    }

    /// A random lease held by any slot.
    pub fn held(&mut self) -> Option<i64> {
        pick_any(self.leases, self.stream)
    }

    /// Like [`Self::held`], but returns 0, which means no lease, if none is held.
    pub fn held_or_none(&mut self) -> i64 {
        self.held().unwrap_or(0)
    }

    /// Usually a held lease, if there is one, and otherwise an ID that was never granted.
    fn held_or_unknown(&mut self) -> i64 {
        let Some(id) = self.held() else { return self.generator.lease() };
        if self.stream.one_in(10) { self.generator.lease() } else { id }
    }

    /// A key that the slot has seen, or a random one if it has seen none.
    pub fn known_key(&mut self) -> Blob {
        match self.observed.random_key(self.stream) {
            Some(key) => key.clone(),
            None => self.pool.key(self.stream),
        }
    }

    /// A value that no other put has.
    pub fn value(&mut self) -> Blob {
        self.generator.value(self.value_bytes)
    }
}
