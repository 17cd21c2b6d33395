//! Chooses and builds the next operation of the `mixed` workload.
//!
//! Each client session (slot) has its own random stream, so its draws do not affect the others. Its
//! choices depend on the replies that it has seen, and on the leases of all sessions.

use detsim_kernel::seed::{Draw, Stream};
use detsim_record::{Call, Range};

use super::observed::Observed;
use crate::workload::generator::ValueGenerator;
use crate::workload::pool::Pool;

/// A kind of operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OperationKind {
    Get,
    SerializableGet,
    List,
    SerializableList,
    Historic,
    Put,
    Attach,
    Delete,
    DeleteSeveral,
    Swap,
    SwapLater,
    Several,
    Nested,
    Reading,
    Grant,
    Revoke,
    KeepAlive,
    TimeToLive,
    Leases,
}

const READS: [(u64, OperationKind); 6] = [
    (34, OperationKind::Get),
    (12, OperationKind::SerializableGet),
    (16, OperationKind::List),
    (10, OperationKind::SerializableList),
    (22, OperationKind::Historic),
    (6, OperationKind::Reading),
];

const WRITES: [(u64, OperationKind); 8] = [
    (48, OperationKind::Put),
    (6, OperationKind::Attach),
    (10, OperationKind::Delete),
    (3, OperationKind::DeleteSeveral),
    (5, OperationKind::Swap),
    (11, OperationKind::SwapLater),
    (13, OperationKind::Several),
    (4, OperationKind::Nested),
];

const DELETES: [(u64, OperationKind); 2] =
    [(3, OperationKind::Delete), (1, OperationKind::DeleteSeveral)];

const LEASES: [(u64, OperationKind); 6] = [
    (40, OperationKind::Attach),
    (30, OperationKind::Grant),
    (20, OperationKind::Revoke),
    (20, OperationKind::KeepAlive),
    (20, OperationKind::TimeToLive),
    (10, OperationKind::Leases),
];

/// The share of each kind of operation, per 10,000; the rest are writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shares {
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
pub(super) enum Next {
    /// A single call.
    Call(Call),
    /// A read of a key, followed by a compare-and-swap on the result.
    SwapAfter(Range),
}

/// The builder of one operation.
pub(super) struct Draft<'a> {
    /// The slot's random stream.
    pub stream: &'a mut Stream,
    /// The keys.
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
    /// An operation of the mix.
    pub(super) fn next(&mut self, shares: &Shares) -> Next {
        let mut at = self.stream.below(10_000);
        let mut falls_in = |share: u64| {
            let is_here = at < share;
            at = at.saturating_sub(share);
            is_here
        };
        if falls_in(shares.invalid) {
            return Next::Call(self.invalid());
        }
        if falls_in(shares.compactions) {
            return Next::Call(self.compact());
        }
        let kind = if falls_in(shares.deletes) {
            self.stream.weigh(&DELETES)
        } else if falls_in(shares.leases) {
            self.stream.weigh(&LEASES)
        } else if falls_in(shares.reads) {
            self.stream.weigh(&READS)
        } else {
            self.stream.weigh(&WRITES)
        };
        self.of_kind(*kind)
    }

    fn of_kind(&mut self, kind: OperationKind) -> Next {
        let txn = |txn| Call::Txn(Box::new(txn));
        Next::Call(match kind {
            OperationKind::Get => Call::Range(self.get()),
            OperationKind::SerializableGet => {
                Call::Range(Range { serializable: true, ..self.get() })
            }
            OperationKind::List => Call::Range(self.list()),
            OperationKind::SerializableList => {
                Call::Range(Range { serializable: true, ..self.list() })
            }
            OperationKind::Historic => Call::Range(self.historic()),
            OperationKind::Put => Call::Put(self.put()),
            OperationKind::Attach => Call::Put(self.attach()),
            OperationKind::Delete => Call::DeleteRange(self.delete()),
            OperationKind::DeleteSeveral => Call::DeleteRange(self.delete_several()),
            OperationKind::Swap => {
                let key = self.known_key();
                txn(self.swap(key))
            }
            OperationKind::SwapLater => {
                let key = self.pool.key(self.stream);
                return Next::SwapAfter(Range { key, ..Range::default() });
            }
            OperationKind::Several => txn(self.several()),
            OperationKind::Nested => txn(self.nested()),
            OperationKind::Reading => txn(self.reading()),
            OperationKind::Grant => self.grant(),
            OperationKind::Revoke => self.revoke(),
            OperationKind::KeepAlive => self.keep_alive(),
            OperationKind::TimeToLive => self.time_to_live(),
            OperationKind::Leases => Call::LeaseLeases,
        })
    }
}
