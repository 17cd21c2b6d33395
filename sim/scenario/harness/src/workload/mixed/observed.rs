//! One client session's possibly stale view of the store: the newest revision in any reply, the
//! compaction revision, and the keys as last read.

use std::collections::BTreeMap;

use detsim_kernel::seed::{Draw, Stream};
use detsim_record::{Blob, Call, KeyValue, Outcome, Range, RangeReply};
use detsim_spec::model::Refusal;
use detsim_spec::requests::{Step, Taken};

use super::avoid::ANCHOR;

/// How many of the newest revisions count as recent.
const RECENT_REVISIONS: u64 = 50;

/// What a slot has seen.
#[derive(Default)]
pub struct Observed {
    /// The prefix of the keys that the slot remembers.
    prefix: Blob,
    /// The newest revision in any response, or 0 before the first.
    pub newest: i64,
    /// The highest revision that is known to be compacted, or 0.
    pub compacted: i64,
    kvs: BTreeMap<Blob, KeyValue>,
}

impl Observed {
    /// An empty view of the keys with this prefix.
    pub fn of(prefix: Blob) -> Observed {
        Observed { prefix, ..Observed::default() }
    }

    /// A key as it was seen last.
    pub fn get(&self, key: &Blob) -> Option<&KeyValue> {
        self.kvs.get(key)
    }

    /// A random one of the keys that the slot has seen. It takes a random number even if there is
    /// none.
    pub fn random_key(&self, stream: &mut Stream) -> Option<&Blob> {
        let index = stream.below(self.kvs.len().max(1) as u64);
        self.kvs.keys().nth(index as usize)
    }

    /// One of the [`RECENT_REVISIONS`], but at least 1.
    pub fn recent_revision(&self, stream: &mut Stream) -> i64 {
        (self.newest - stream.below(RECENT_REVISIONS) as i64).max(1)
    }

    /// A revision to read at: usually recent, but sometimes old, compacted, at the compaction
    /// boundary, in the future, or negative.
    pub fn revision_to_read(&self, stream: &mut Stream) -> i64 {
        let newest = self.newest.max(1);
        match stream.below(100) {
            0..66 => self.recent_revision(stream),
            66..76 => newest,
            76..82 => self.compacted.max(1),
            82..89 => 1 + stream.below(self.compacted.max(1) as u64) as i64,
            89..94 => 1 + stream.below(newest as u64) as i64,
            94..99 => newest + 1 + stream.below(5) as i64,
            _ => -1,
        }
    }

    /// Processes an operation's outcome. Only its reads are remembered, not its writes.
    pub fn learn(&mut self, call: &Call, outcome: &Outcome) {
        match outcome {
            Outcome::Ok(reply) => {
                self.newest = self.newest.max(reply.header.revision);
                if let Call::Compact { revision, .. } = call {
                    self.compacted_to(*revision);
                }
                for step in Taken::of(call, reply).steps {
                    if let Step::Range { range, reply } = step {
                        self.learn_range(range, reply);
                    }
                }
            }
            Outcome::Fail(text) if Refusal::from_text(text) == Some(Refusal::Compacted) => {
                match call {
                    // The compaction revision must be above the revision that was refused.
                    Call::Range(range) => self.compacted_to(range.revision + 1),
                    Call::Compact { revision, .. } => self.compacted_to(*revision),
                    // A refused transaction does not say which of its reads was too old.
                    _ => {}
                }
            }
            Outcome::Fail(_) | Outcome::Unknown(_) => {}
        }
    }

    fn compacted_to(&mut self, revision: i64) {
        self.compacted = self.compacted.max(revision);
    }

    /// Caches the result even if it is stale: that only makes a later comparison fail.
    fn learn_range(&mut self, range: &Range, reply: &RangeReply) {
        // These replies lack the values, or the keys altogether.
        if range.keys_only || range.count_only {
            return;
        }
        if range.range_end.is_empty() && reply.kvs.is_empty() {
            self.kvs.remove(&range.key);
        }
        // Only the workload's own keys are remembered, because it may later delete them or attach
        // them to a lease.
        let is_own = |key: &[u8]| key.starts_with(&self.prefix.0) && key != ANCHOR.as_bytes();
        for kv in reply.kvs.iter().filter(|kv| is_own(&kv.key.0)) {
            self.kvs.insert(kv.key.clone(), kv.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_of_all_keys_does_not_make_the_anchor_a_target() {
        let keys = [ANCHOR, "m0"].map(Blob::text);
        let kvs = keys.iter().map(|key| KeyValue { key: key.clone(), ..KeyValue::default() });
        let mut observed = Observed::default();
        observed.learn_range(
            &Range::default(),
            &RangeReply { kvs: kvs.collect(), more: false, count: 2 },
        );
        assert_eq!(keys.map(|key| observed.get(&key).is_some()), [false, true]);
    }
}
