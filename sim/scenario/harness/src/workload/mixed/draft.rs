//! Chooses and builds the next operation of the `mixed` workload.
//!
//! Each slot has its own random stream, so its choices do not shift those of other slots. They
//! depend on the responses that the slot has seen, and on the leases of all slots.

use detsim_kernel::seed::{Draw, Stream};
use detsim_record::{Blob, Call, Range};

use super::observed::Observed;
use crate::workload::generator::ValueGenerator;
use crate::workload::pool::Pool;

/// The share of each kind of operation, per 10,000; the rest are writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shares {
    /// Deliberately invalid requests.
    pub invalid: u64,
    /// Compactions.
    pub compactions: u64,
    /// Deletes, in addition to those among the writes.
    pub deletes: u64,
    /// Lease operations.
    pub leases: u64,
    /// Reads.
    pub reads: u64,
}

/// What a slot does next.
pub enum Next {
    /// A single call.
    Call(Call),
    /// A read of this key, followed by a compare-and-swap on the result.
    SwapAfter(Blob),
}

/// The builder of one operation.
pub struct Draft<'a> {
    /// The slot's random stream.
    pub stream: &'a mut Stream,
    /// The workload's keys.
    pub pool: &'a Pool,
    /// What the slot has seen.
    pub observed: &'a Observed,
    /// The slot's source of unique values and lease ids.
    pub generator: &'a mut ValueGenerator,
    /// The leases held by any slot.
    pub leases: &'a [i64],
    /// The minimum length of a value.
    pub value_bytes: usize,
}

impl Draft<'_> {
    /// Chooses the next operation according to the shares.
    pub fn next(&mut self, shares: &Shares) -> Next {
        // The shares are consecutive intervals of the numbers below 10,000. If they add up to more,
        // the later ones are cut off, and no ordinary writes remain.
        let drawn = self.stream.below(10_000);
        let compactions_end = shares.invalid + shares.compactions;
        let deletes_end = compactions_end + shares.deletes;
        let leases_end = deletes_end + shares.leases;
        Next::Call(if drawn < shares.invalid {
            self.invalid()
        } else if drawn < compactions_end {
            self.compact()
        } else if drawn < deletes_end {
            let is_single = self.stream.below(4) < 3;
            Call::DeleteRange(if is_single { self.delete() } else { self.delete_several() })
        } else if drawn < leases_end {
            self.any_lease_call()
        } else if drawn < leases_end + shares.reads {
            self.any_read()
        } else {
            return self.any_write();
        })
    }

    fn any_read(&mut self) -> Call {
        Call::Range(match self.stream.below(100) {
            0..34 => self.get(),
            34..46 => Range { serializable: true, ..self.get() },
            46..62 => self.list(),
            62..72 => Range { serializable: true, ..self.list() },
            72..94 => self.historic(),
            _ => return self.read_only_txn().into(),
        })
    }

    fn any_write(&mut self) -> Next {
        Next::Call(match self.stream.below(100) {
            0..48 => Call::Put(self.put()),
            48..54 => Call::Put(self.attach()),
            54..64 => Call::DeleteRange(self.delete()),
            64..67 => Call::DeleteRange(self.delete_several()),
            67..72 => {
                let key = self.known_key();
                self.swap(key).into()
            }
            72..83 => return Next::SwapAfter(self.pool.key(self.stream)),
            83..96 => self.multi_op_txn().into(),
            _ => self.nested_txn().into(),
        })
    }

    fn any_lease_call(&mut self) -> Call {
        match self.stream.below(140) {
            0..40 => Call::Put(self.attach()),
            40..70 => self.grant(),
            70..90 => self.revoke(),
            90..110 => self.keep_alive(),
            110..130 => self.time_to_live(),
            _ => Call::LeaseLeases,
        }
    }
}
