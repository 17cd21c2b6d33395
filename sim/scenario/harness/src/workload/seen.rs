//! Support for read-modify-write: the version of each key that a client last saw, and comparisons
//! that require the key to be unchanged. Lists are append-only values like `[3 1 4]`.

use std::collections::BTreeMap;

use detsim_record::{
    Blob, Body, Call, Compare, KeyValue, Outcome, Put, Range, RangeReply, Target, TxnOp,
    TxnOpReply, TxnReply,
};

/// What a slot has seen.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    kvs: BTreeMap<Blob, Version>,
}

#[derive(Clone, Debug)]
struct Version {
    /// The key's modification revision.
    modified: i64,
    value: Blob,
}

impl Seen {
    /// The value seen last, if the key existed.
    pub fn value(&self, key: &Blob) -> Option<&Blob> {
        self.kvs.get(key).map(|version| &version.value)
    }

    /// The condition that the key is unchanged since the slot last saw it. An unseen key must be
    /// absent.
    pub fn guard(&self, key: &Blob) -> Compare {
        let modified = self.kvs.get(key).map_or(0, |version| version.modified);
        Compare::equal(key.clone(), Target::Mod(modified))
    }

    /// The key's last observed list with `elements` appended.
    pub fn extended(&self, key: &Blob, elements: &[u64]) -> Blob {
        // A value that is no list was written by another client, and is replaced by a new list.
        let held = self.value(key).and_then(|value| std::str::from_utf8(&value.0).ok());
        let held = held.and_then(|text| text.strip_prefix('[')?.strip_suffix(']')).unwrap_or("");
        let added: Vec<String> = elements.iter().map(u64::to_string).collect();
        let blank = if held.is_empty() || added.is_empty() { "" } else { " " };
        Blob::text(&format!("[{held}{blank}{}]", added.join(" ")))
    }

    /// Remembers what a successful operation has read or put. Deletions and nested transactions are
    /// ignored, because the workloads that use this type send none.
    pub fn learn(&mut self, call: &Call, outcome: &Outcome) {
        let Outcome::Ok(reply) = outcome else { return };
        match (call, &reply.body) {
            (Call::Range(range), Body::Range(body)) => self.learn_range(range, body),
            (Call::Put(put), Body::Put { .. }) => self.learn_put(put, reply.header.revision),
            (Call::Txn(txn), Body::Txn(body)) => {
                self.learn_branch(txn.branch(body.succeeded), body);
            }
            _ => {}
        }
    }

    fn learn_branch(&mut self, ops: &[TxnOp], body: &TxnReply) {
        for pair in ops.iter().zip(&body.responses) {
            match pair {
                (TxnOp::Range(range), TxnOpReply::Range { reply, .. }) => {
                    self.learn_range(range, reply);
                }
                (TxnOp::Put(put), TxnOpReply::Put { revision, .. }) => {
                    self.learn_put(put, *revision);
                }
                _ => {}
            }
        }
    }

    fn learn_put(&mut self, put: &Put, modified: i64) {
        self.kvs.insert(put.key.clone(), Version { modified, value: put.value.clone() });
    }

    fn learn_range(&mut self, range: &Range, reply: &RangeReply) {
        if range.range_end.is_empty() {
            self.kvs.remove(&range.key);
        }
        for KeyValue { key, value, mod_revision, .. } in &reply.kvs {
            let version = Version { modified: *mod_revision, value: value.clone() };
            self.kvs.insert(key.clone(), version);
        }
    }
}

#[cfg(test)]
mod tests {
    use detsim_record::{Header, Reply};

    use super::*;

    #[test]
    fn lists_grow_at_their_end_and_guards_name_what_was_seen() {
        let key = Blob::text("a");
        let mut seen = Seen::default();
        assert_eq!(seen.extended(&key, &[1, 2]), Blob::text("[1 2]"));
        assert_eq!(seen.guard(&key).target, Target::Mod(0));
        let put = Put::new(key.clone(), Blob::text("[1 2]"));
        let reply = |revision, body| {
            Outcome::Ok(Reply { header: Header { revision, ..Header::default() }, body })
        };
        seen.learn(&Call::Put(put), &reply(7, Body::Put { prev_kv: None }));
        assert_eq!(seen.extended(&key, &[3]), Blob::text("[1 2 3]"));
        assert_eq!(seen.guard(&key).target, Target::Mod(7));
        let none = Body::Range(RangeReply::default());
        seen.learn(&Call::Range(Range::get(key.clone())), &reply(8, none));
        assert_eq!(seen.guard(&key).target, Target::Mod(0));
    }
}
