//! Constructors for the most common forms of etcd's requests.

use super::call::{Call, Compare, DeleteRange, Operator, Put, Range, Target, Txn, TxnOp};
use crate::Blob;

impl Blob {
    /// etcd's `"\0"`. As a key it is the lowest one, and as a `range_end` it means "no end".
    pub const UNBOUNDED: Blob = Blob::short(b"\0");

    /// The `range_end` that selects all keys with this prefix, as `clientv3.WithPrefix` sets it.
    pub fn prefix_end(&self) -> Blob {
        let mut end = self.0.to_vec();
        while let Some(last) = end.pop() {
            if last < u8::MAX {
                end.push(last + 1);
                return Blob(end.into());
            }
        }
        Blob::UNBOUNDED
    }
}

impl Range {
    /// A linearizable read of one key.
    pub fn get(key: Blob) -> Range {
        Range { key, ..Range::default() }
    }

    /// A linearizable read of the keys from `key` up to, but not including, `range_end`.
    pub fn between(key: Blob, range_end: Blob) -> Range {
        Range { key, range_end, ..Range::default() }
    }

    /// A linearizable read of all keys with a prefix. The prefix may be empty.
    pub fn with_prefix(prefix: &Blob) -> Range {
        let key = if prefix.is_empty() { Blob::UNBOUNDED } else { prefix.clone() };
        Range::between(key, prefix.prefix_end())
    }
}

impl Put {
    /// A put without a lease or any option.
    pub fn new(key: Blob, value: Blob) -> Put {
        Put { key, value, ..Put::default() }
    }
}

impl DeleteRange {
    /// A deletion of one key.
    pub fn key(key: Blob) -> DeleteRange {
        DeleteRange { key, ..DeleteRange::default() }
    }
}

impl Compare {
    /// The condition that a field of one key equals the operand in `target`.
    pub fn equal(key: Blob, target: Target) -> Compare {
        Compare { key, range_end: Blob::default(), operator: Operator::Equal, target }
    }
}

impl Call {
    /// A transaction that executes `success` if all comparisons hold, and otherwise `failure`.
    pub fn txn(compare: Vec<Compare>, success: Vec<TxnOp>, failure: Vec<TxnOp>) -> Call {
        Txn { compare, success, failure }.into()
    }
}

impl From<Txn> for Call {
    fn from(txn: Txn) -> Call {
        Call::Txn(Box::new(txn))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_the_next_one() {
        assert_eq!(Blob::text("ab").prefix_end(), Blob::text("ac"));
        assert_eq!(Blob(vec![b'a', 0xff].into()).prefix_end(), Blob::text("b"));
        assert_eq!(Blob(vec![0xff].into()).prefix_end(), Blob::UNBOUNDED);
    }
}
