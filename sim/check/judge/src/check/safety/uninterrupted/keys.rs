//! Compares the final keys of a run that had a crash with the keys of the crash-free run at a given
//! revision, allowing for later writes.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{Blob, History, KeyValue, MemberIndex, RunRecord, Sample, Time};
use detsim_spec::model::{Model, Span};
use detsim_spec::outcomes::{Completion, completion};
use detsim_spec::requests::{deletions, puts};

/// Keys that may have changed after a revision: those written by any request not known to have
/// taken effect by then.
pub(super) struct Touched<'a> {
    spans: Vec<Span<'a>>,
    /// Keys that may be deleted with a lease.
    leased: BTreeSet<&'a Blob>,
}

impl<'a> Touched<'a> {
    /// Collects the keys that may have changed after `revision`.
    pub fn after(history: &'a History, revision: i64) -> Touched<'a> {
        let mut touched = Touched { spans: Vec::new(), leased: BTreeSet::new() };
        for operation in &history.operations {
            let is_later = match completion(operation) {
                Completion::Answered(reply) => reply.header.revision > revision,
                Completion::Refused(_) | Completion::Failed => false,
                Completion::Unknown => true,
            };
            for put in puts(&operation.call) {
                if is_later {
                    touched.spans.push(Span::One(&put.key));
                }
                if put.lease != 0 {
                    touched.leased.insert(&put.key);
                }
            }
            if is_later {
                touched.spans.extend(deletions(&operation.call));
            }
        }
        touched
    }

    fn holds(&self, key: &Blob) -> bool {
        self.leased.contains(key) || self.spans.iter().any(|span| span.holds(key))
    }
}

/// The final sample of each member of a cluster that is still running at the end.
pub(super) fn final_samples(
    record: &RunRecord,
    generation: usize,
) -> impl Iterator<Item = &Sample> {
    let running = record.history.facts().processes.running(Time::NEVER);
    let mut last: BTreeMap<MemberIndex, &Sample> = BTreeMap::new();
    for sample in &record.internals.samples {
        last.insert(sample.member, sample);
    }
    let is_there =
        move |sample: &&Sample| sample.generation == generation && running.contains(&sample.member);
    last.into_values().filter(is_there)
}

/// A key that has changed without a reason. `None` means that the key is absent.
pub(super) struct Changed<'a> {
    /// The pair at the reference revision.
    pub was: Option<&'a KeyValue>,
    /// The pair in the later sample.
    pub is: Option<&'a KeyValue>,
}

/// The first key that differs from its state at `revision` with no later request to explain it.
pub(super) fn unexplained_change<'a>(
    model: &'a Model,
    revision: i64,
    sample: &'a Sample,
    touched: &Touched<'_>,
) -> Option<Changed<'a>> {
    let mut current: BTreeMap<&Blob, &KeyValue> =
        sample.keys.iter().map(|kv| (&kv.key, kv)).collect();
    let lowest_key = Blob::default();
    for kv in model.range_at(Span::From(&lowest_key), revision) {
        let now = current.remove(&kv.key);
        let is_newer = now.is_some_and(|now| now.mod_revision > revision);
        let is_explained = || (now.is_none() || is_newer) && touched.holds(&kv.key);
        if now != Some(kv) && !is_explained() {
            return Some(Changed { was: Some(kv), is: now });
        }
    }
    let appeared =
        current.into_values().find(|now| now.mod_revision <= revision || !touched.holds(&now.key));
    appeared.map(|now| Changed { was: None, is: Some(now) })
}
