//! Keeps a run apart from the other clients of its cluster.

use std::collections::BTreeSet;

use detsim_record::{Blob, History, Outcome};

use super::fields::{self, Field};

/// The keys and leases of one run.
#[derive(Clone, Debug)]
pub struct Namespace {
    /// The prefix of all keys of the run. It ends with a slash.
    pub prefix: String,
    /// Random bits, which keep the lease IDs that workloads choose apart from all others.
    salt: i64,
}

impl Namespace {
    /// A namespace below `parent`, named after a random number.
    pub fn new(parent: &str, random: u64) -> Namespace {
        let prefix = format!("{}/{random:016x}/", parent.trim_end_matches('/'));
        // The salt is positive, and its high bit keeps a small lease ID from becoming 0.
        Namespace { prefix, salt: (random >> 2 | 1 << 61) as i64 }
    }

    /// The `key` and `range_end` of all its keys.
    pub fn all(&self) -> (Blob, Blob) {
        // `0` is the character after `/`.
        let end = format!("{}0", &self.prefix[..self.prefix.len() - 1]);
        (Blob::text(&self.prefix), Blob::text(&end))
    }

    /// Translates a field of a request: keys get the prefix, and lease IDs get the salt.
    pub fn outward(&self, field: Field<'_>) {
        match field {
            // In etcd's API, an empty end selects a single key, and `\0` all keys from there on.
            Field::End(end) if end.0.is_empty() => {}
            Field::End(end) if *end.0 == *b"\0" => *end = self.all().1,
            Field::Key(key) | Field::End(key) => {
                *key = Blob([self.prefix.as_bytes(), &key.0].concat().into())
            }
            // The ID 0 means no lease, or in a grant that the server chooses the ID.
            Field::Lease(id) if *id != 0 => *id ^= self.salt,
            Field::Lease(_) | Field::Revision(_) | Field::Since(_) => {}
        }
    }

    /// Undoes `outward` for a field of a response. A key outside the prefix stays as it is.
    pub fn inward(&self, field: Field<'_>) {
        match field {
            Field::Key(key) if key.0.starts_with(self.prefix.as_bytes()) => {
                *key = Blob(key.0[self.prefix.len()..].to_vec().into());
            }
            // An XOR with the salt is its own inverse.
            Field::Lease(_) => self.outward(field),
            // Responses have no range ends, and `renumber` translates revisions after the run.
            _ => {}
        }
    }
}

/// Numbers a history's revisions as an empty cluster would have. `own` are the cluster's revisions
/// at which the run's keys changed. Their order is kept, and so is every anomaly among them.
/// Returns `own` as a sorted list.
pub fn renumber(history: &mut History, own: &BTreeSet<i64>) -> Vec<i64> {
    let own = Vec::from_iter(own.iter().copied());
    let visit = &mut |field: Field<'_>| match field {
        // An empty cluster is at revision 1, and each change up to this revision adds one. Lower
        // values mean "not set", and stay.
        Field::Revision(revision @ 1..) => {
            *revision = 1 + own.partition_point(|change| change <= revision) as i64
        }
        // A bound becomes the new number of the first change at or after it. The first change of
        // all gets revision 2, so a bound below 2 excludes nothing, and stays.
        Field::Since(bound @ 2..) => {
            *bound = 2 + own.partition_point(|change| change < bound) as i64
        }
        _ => {}
    };
    for operation in &mut history.operations {
        fields::visit_call(&mut operation.call, visit);
        if let Some(Outcome::Ok(reply)) = &mut operation.outcome {
            fields::visit_reply(reply, visit);
        }
    }
    for watched in &mut history.watched {
        fields::visit_message(&mut watched.message, visit);
    }
    own
}

#[cfg(test)]
mod tests {
    use detsim_record::{Call, DeleteRange, Txn, TxnOp};

    use super::*;

    #[test]
    fn no_request_leaves_the_prefix() {
        let namespace = Namespace::new("/detsim/", 0xab);
        let everything =
            DeleteRange { key: Blob::text("\0"), range_end: Blob::text("\0"), prev_kv: false };
        let inner = Txn { failure: vec![TxnOp::DeleteRange(everything)], ..Txn::default() };
        let mut call =
            Call::Txn(Box::new(Txn { success: vec![TxnOp::Txn(inner)], ..Txn::default() }));
        assert!(fields::visit_call(&mut call, &mut |it| namespace.outward(it)));
        let mut keys = Vec::new();
        fields::visit_call(&mut call, &mut |field| {
            if let Field::Key(key) | Field::End(key) = field {
                keys.push(key.clone());
            }
        });
        assert_eq!(
            keys,
            ["/detsim/00000000000000ab/\0", "/detsim/00000000000000ab0"].map(Blob::text)
        );
        for mut call in
            [Call::Compact { revision: 2, physical: false }, Call::Defragment, Call::LeaseLeases]
        {
            assert!(!fields::visit_call(&mut call, &mut |_| {}), "{call:?}");
        }
    }
}
