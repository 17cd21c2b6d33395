//! Generates requests that conflict with a request in flight. They are sent while a thread of that
//! request's member stalls, because a race shows only if something changes the response during the
//! stall.

use detsim_kernel::seed::Draw;
use detsim_record::{Blob, Call, DeleteRange, Put, Range, TxnOp};
use detsim_spec::model::Span;

use super::draft::Draft;

/// How many random keys are tried to find one within a range.
const TRIES: usize = 8;

impl Draft<'_> {
    /// A request that conflicts with `call`: a write that changes what a read returns, or a read
    /// that could see a write half done.
    pub fn conflicting(&mut self, call: &Call) -> Call {
        match call {
            Call::Range(range) => self.change(&range.key, &range.range_end),
            Call::Txn(txn) if call.is_read() => match (txn.compare.first(), txn.success.first()) {
                (Some(compare), _) => self.change(&compare.key, &compare.range_end),
                (_, Some(TxnOp::Range(range))) => self.change(&range.key, &range.range_end),
                _ => Call::Put(self.plain_put()),
            },
            &Call::LeaseKeepAlive { id } | &Call::LeaseTimeToLive { id, .. } => {
                Call::LeaseRevoke { id }
            }
            &Call::LeaseRevoke { id } | &Call::LeaseGrant { id, .. } => {
                match self.stream.below(2) {
                    0 => Call::LeaseKeepAlive { id },
                    _ => Call::LeaseTimeToLive { id, keys: true },
                }
            }
            // The read is at the oldest revision that the compaction keeps, or at the newest that
            // it discards.
            Call::Compact { revision, .. } => {
                let revision = (revision - self.stream.below(2) as i64).max(0);
                Call::Range(Range { revision, serializable: true, ..self.pool.read_all() })
            }
            // The read is serializable, because a linearizable one would wait for the write.
            _ => Call::Range(Range { serializable: true, ..self.pool.read_all() }),
        }
    }

    /// Puts or deletes one of the workload's keys, within a range if possible.
    fn change(&mut self, start: &Blob, end: &Blob) -> Call {
        // A single key is changed directly if the slot has seen it, because the slot remembers only
        // keys that the workload may change.
        let key = if end.is_empty() && self.observed.get(start).is_some() {
            Some(start.clone())
        } else {
            (0..TRIES)
                .map(|_| self.pool.key(self.stream))
                .find(|key| Span::new(start, end).holds(key))
        };
        match (key, self.stream.below(4)) {
            (Some(key), 0) => Call::DeleteRange(DeleteRange { key, ..self.delete() }),
            (Some(key), _) => Call::Put(Put { key, ..self.plain_put() }),
            (None, _) => Call::Put(self.plain_put()),
        }
    }
}
