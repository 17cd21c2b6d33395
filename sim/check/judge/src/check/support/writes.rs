//! Finds the acknowledged puts that a linearizable read must show and does not. It needs no order
//! of effects.

use std::collections::BTreeMap;

use detsim_record::{Blob, History, Operation, Put, Range};
use detsim_spec::model::Span;
use detsim_spec::outcomes::had_no_effect;
use detsim_spec::requests::{Step, deletions, is_whole, puts, taken};

/// A put, together with the operation that contains it in one of its branches.
pub(crate) type Write<'a> = (&'a Operation, &'a Put);

/// The puts and deletions of a history, in the order of their invocations.
pub(crate) struct Writes<'a> {
    puts: BTreeMap<&'a Blob, Vec<Write<'a>>>,
    deletions: Vec<(&'a Operation, Span<'a>)>,
}

impl<'a> Writes<'a> {
    /// Collects all deletions, and all puts to those keys that have at least one put for which
    /// `is_wanted` holds.
    pub fn of(history: &'a History, is_wanted: fn(&Put) -> bool) -> Writes<'a> {
        let mut writes = Writes { puts: BTreeMap::new(), deletions: Vec::new() };
        for operation in &history.operations {
            for put in puts(&operation.call) {
                writes.puts.entry(&put.key).or_default().push((operation, put));
            }
            let spans = deletions(&operation.call).filter(|_| !had_no_effect(operation));
            writes.deletions.extend(spans.map(|span| (operation, span)));
        }
        writes.puts.retain(|_, puts| puts.iter().any(|(_, put)| is_wanted(put)));
        writes
    }

    /// The puts of one key, whatever their outcome.
    pub fn of_key(&self, key: &Blob) -> &[Write<'a>] {
        self.puts.get(key).map_or(&[], Vec::as_slice)
    }

    /// The puts that were acknowledged before a read began, and that it lacks although no request
    /// can have deleted or replaced them. The result includes puts with a lease, so the caller must
    /// allow for their expiry. It is empty unless `read` is an answered, linearizable call.
    pub fn missed_by(&self, read: &Operation) -> Vec<Write<'a>> {
        if !read.call.is_linearizable() {
            return Vec::new();
        }
        let mut missed = Vec::new();
        for step in taken(read).steps {
            let Step::Range { range: range @ Range { revision: 0, .. }, reply, .. } = step else {
                continue;
            };
            let shown = BTreeMap::from_iter(reply.kvs.iter().map(|kv| (&kv.key, kv)));
            let bounds = range.span().bounds();
            for (key, puts) in bounds.into_iter().flat_map(|it| self.puts.range::<Blob, _>(it)) {
                let Some((write, put)) = last_before(puts, read) else { continue };
                let is_missed = match shown.get(key) {
                    // Compare values and not revisions, because members that have diverged may also
                    // number their revisions differently.
                    Some(kv) if kv.value != put.value && !range.keys_only && !put.ignore_value => {
                        // The read misses `write` if every put of the value that it shows came
                        // earlier, or if there is no such put.
                        let mut sources =
                            puts.iter().rev().filter(|(_, other)| other.value == kv.value);
                        sources.all(|(source, _)| source.has_succeeded() && source.precedes(write))
                    }
                    Some(_) => false,
                    None => is_whole(range, reply) && !self.may_be_deleted((write, put), read),
                };
                if is_missed {
                    missed.push((write, put));
                }
            }
        }
        missed
    }

    /// Whether a request, or the end of another lease, may have deleted a put before a read.
    fn may_be_deleted(&self, (write, put): Write<'_>, read: &Operation) -> bool {
        // An operation without a reply may take effect at any later time.
        let may_be_between = |operation: &Operation| {
            !read.precedes(operation) && (!operation.has_succeeded() || !operation.precedes(write))
        };
        let has_other_lease = |other: &Put| other.lease != 0 && other.lease != put.lease;
        // With `ignore_lease`, the key keeps a lease that the request does not show.
        put.ignore_lease
            || self
                .deletions
                .iter()
                .rev()
                .any(|(it, span)| may_be_between(it) && span.holds(&put.key))
            || self
                .of_key(&put.key)
                .iter()
                .any(|(it, other)| has_other_lease(other) && may_be_between(it))
    }
}

/// The last of a key's puts that was carried out and acknowledged before a read.
fn last_before<'a>(puts: &[Write<'a>], read: &Operation) -> Option<Write<'a>> {
    let earlier = &puts[..puts.partition_point(|(it, _)| it.invoked <= read.invoked)];
    earlier.iter().rev().filter(|(it, _)| it.precedes(read)).find_map(|&(write, put)| {
        let is_own =
            |step: &Step<'_>| matches!(step, Step::Put { put: taken, .. } if *taken == put);
        let is_taken = taken(write).steps.iter().any(is_own);
        is_taken.then_some((write, put))
    })
}
