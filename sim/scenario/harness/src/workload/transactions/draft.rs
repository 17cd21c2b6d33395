//! Builds the requests for a transaction's reads and writes, with the guards that make them atomic.

use std::collections::BTreeSet;

use detsim_record::{Blob, Call, Put, Range, TxnOp};

use super::{Form, Micro, Written};
use crate::workload::seen::Seen;

/// A transaction's first request.
pub enum Step {
    /// The request is the whole transaction.
    Last(Call),
    /// The request is the read phase, and `Draft::guarded` follows.
    Read(Call),
}

/// Builds the requests of one client session.
pub struct Draft<'a> {
    /// Whether the keys hold lists or registers.
    pub written: Written,
    /// The workload's `prefix=`, with which the values of registers begin.
    pub prefix: &'a str,
    /// The keys as the session last saw them. Guards and appended lists are based on them.
    pub seen: &'a Seen,
}

impl Draft<'_> {
    /// The first request of a transaction. A read-only transaction has no second, and only its
    /// reads can be `serializable`.
    pub fn first(&self, micros: &[Micro], form: Form, serializable: bool) -> Step {
        let is_read_only = micros.iter().all(|micro| matches!(micro, Micro::Read(_)));
        match (micros, form, self.written) {
            _ if is_read_only => Step::Last(read(micros.iter().map(Micro::key), serializable)),
            (_, Form::TwoPhase, _) => Step::Read(read(keys(micros).iter(), false)),
            ([Micro::Write(key, numbers)], Form::Native, Written::Registers) => {
                Step::Last(Call::Put(self.put(key, numbers)))
            }
            (_, Form::Native, Written::Registers) => {
                Step::Last(Call::txn(vec![], self.ops(micros), vec![]))
            }
            // etcd cannot append, so even a native append is guarded by the lists as last seen.
            (_, Form::Native, Written::Lists) => Step::Last(self.guarded(micros)),
        }
    }

    /// Performs all operations if their keys are unchanged, otherwise reads the keys again.
    pub fn guarded(&self, micros: &[Micro]) -> Call {
        let keys = keys(micros);
        let guards = keys.iter().map(|key| self.seen.guard(key)).collect();
        let reads = keys.into_iter().map(|key| TxnOp::Range(Range::get(key))).collect();
        Call::txn(guards, self.ops(micros), reads)
    }

    fn ops(&self, micros: &[Micro]) -> Vec<TxnOp> {
        let op = |micro: &Micro| match micro {
            Micro::Read(key) => TxnOp::Range(Range::get(key.clone())),
            Micro::Write(key, numbers) => TxnOp::Put(self.put(key, numbers)),
        };
        micros.iter().map(op).collect()
    }

    fn put(&self, key: &Blob, numbers: &[u64]) -> Put {
        let value = match self.written {
            Written::Lists => self.seen.extended(key, numbers),
            Written::Registers => {
                let number = numbers.first().expect("a write of a register has a number");
                Blob::text(&format!("{}-{number}", self.prefix))
            }
        };
        Put::new(key.clone(), value)
    }
}

fn keys(micros: &[Micro]) -> BTreeSet<Blob> {
    micros.iter().map(|micro| micro.key().clone()).collect()
}

/// Reads keys at one revision: a single key with a get, and several with a transaction.
fn read<'a>(keys: impl Iterator<Item = &'a Blob>, serializable: bool) -> Call {
    let ranges = Vec::from_iter(keys.map(|key| Range { serializable, ..Range::get(key.clone()) }));
    match &ranges[..] {
        [only] => Call::Range(only.clone()),
        _ => Call::txn(vec![], ranges.into_iter().map(TxnOp::Range).collect(), vec![]),
    }
}
