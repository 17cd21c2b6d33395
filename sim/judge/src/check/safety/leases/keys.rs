//! Checks that a lease's keys are deleted with it, all in one revision.
//!
//! That revision is known from an acknowledged revoke, or from a watch event that deletes one of
//! the keys. A deletion that a client may have requested is not evidence.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{
    Blob, Body, Call, Event, History, KeyValue, OpId, Operation, Rule, Time, TxnOpReply, TxnReply,
};

use super::life::Life;
use crate::check::obligations;
use crate::check::report::{Evidence, Report};
use crate::check::support::completion::{Completion, completion};
use crate::check::support::describe;
use crate::check::support::steps::{deletions, each_attempt};
use crate::model::Span;

/// A leased key observed at a revision.
struct Present<'a> {
    revision: i64,
    key: &'a Blob,
    operation: &'a Operation,
}

/// A lease's end at a revision.
struct Ended<'a> {
    revision: i64,
    how: String,
    operation: &'a Operation,
}

/// What the history shows of the keys of leases.
pub(super) struct Keys<'a> {
    present: BTreeMap<i64, Vec<Present<'a>>>,
    ended: BTreeMap<i64, Vec<Ended<'a>>>,
}

impl<'a> Keys<'a> {
    /// Collects evidence from reads, revokes and watch events.
    pub fn of(history: &'a History) -> Keys<'a> {
        let mut keys = Keys { present: BTreeMap::new(), ended: BTreeMap::new() };
        for operation in &history.operations {
            let Completion::Answered(reply) = completion(operation) else { continue };
            match (&operation.call, &reply.body) {
                (Call::Range(range), Body::Range(body)) => {
                    let at =
                        if range.revision > 0 { range.revision } else { reply.header.revision };
                    keys.see(&body.kvs, at, operation);
                }
                (Call::LeaseRevoke { id }, _) => keys.ended.entry(*id).or_default().push(Ended {
                    revision: reply.header.revision,
                    how: describe::operation(operation),
                    operation,
                }),
                _ => {}
            }
        }
        keys.watched(history);
        keys
    }

    fn see(&mut self, kvs: &'a [KeyValue], revision: i64, operation: &'a Operation) {
        for kv in kvs.iter().filter(|kv| kv.lease != 0) {
            let present = Present { revision, key: &kv.key, operation };
            self.present.entry(kv.lease).or_default().push(present);
        }
    }

    fn watched(&mut self, history: &'a History) {
        let deletes = Deletes::of(history);
        for watched in &history.watched {
            let Some(operation) = history.operations.get(watched.op.0 as usize) else { continue };
            for event in &watched.message.events {
                if event.kv.lease != 0 {
                    self.see(std::slice::from_ref(&event.kv), event.kv.mod_revision, operation);
                }
                self.deleted(event, operation, watched.at, &deletes);
            }
        }
    }

    fn deleted(
        &mut self,
        event: &Event,
        operation: &'a Operation,
        at: Time,
        deletes: &Deletes<'_>,
    ) {
        let Some(before) = event.prev_kv.as_ref().filter(|kv| event.is_delete && kv.lease != 0)
        else {
            return;
        };
        let revision = event.kv.mod_revision;
        if deletes.may_have(&event.kv.key, revision, at) {
            return;
        }
        let how = format!(
            "no request deleted {:?}, which disappeared at revision {revision}",
            event.kv.key
        );
        self.ended.entry(before.lease).or_default().push(Ended { revision, how, operation });
    }

    /// Checks that each lease ended at a single revision, and that none of its keys outlived it.
    pub fn check(&self, lives: &[Life<'_>], report: &mut Report) {
        let mut ends = 0;
        for life in lives {
            let ended = self.ended.get(&life.id).map_or(&[][..], Vec::as_slice);
            let ended = ended.iter().filter(|it| life.revisions.contains(&it.revision));
            let Some(first) = ended.clone().min_by_key(|ended| ended.revision) else { continue };
            ends += 1;
            let Some(last) = ended.max_by_key(|ended| ended.revision) else { continue };
            if last.revision != first.revision {
                let text = format!(
                    "lease {} ended at two revisions, {} and {}: {}; {}",
                    life.id, first.revision, last.revision, first.how, last.how
                );
                let evidence = Evidence::of(&[first.operation, last.operation]);
                report.find(Rule::PartialRevoke, evidence, text);
            }
            let present = self.present.get(&life.id).map_or(&[][..], Vec::as_slice);
            let after = first.revision..life.revisions.end;
            for present in present.iter().filter(|present| after.contains(&present.revision)) {
                let text = format!(
                    "lease {} ended at revision {} ({}), yet {} shows its key {:?} at revision {}",
                    life.id,
                    first.revision,
                    first.how,
                    describe::operation(present.operation),
                    present.key,
                    present.revision
                );
                let evidence = Evidence::of(&[first.operation, present.operation]);
                report.find(Rule::KeysOutliveLease, evidence, text);
            }
        }
        report.checked(
            obligations::LEASE_KEYS,
            ends,
            "expired or revoked leases checked for the deletion of their keys",
        );
    }
}

/// What clients may have deleted.
struct Deletes<'a> {
    /// Revisions at which an acknowledged request deleted something.
    revisions: BTreeMap<i64, OpId>,
    /// Deletes of unknown outcome, with their invocation times.
    doubtful: Vec<(Time, Span<'a>)>,
}

impl<'a> Deletes<'a> {
    fn of(history: &'a History) -> Deletes<'a> {
        let mut deletes = Deletes { revisions: BTreeMap::new(), doubtful: Vec::new() };
        for operation in &history.operations {
            let has_deleted = match completion(operation) {
                Completion::Answered(reply) => match &reply.body {
                    Body::DeleteRange { deleted, .. } => *deleted > 0,
                    Body::Txn(txn) => deletes_something(txn),
                    _ => false,
                },
                Completion::Unknown => {
                    let spans = deletions(&operation.call).into_iter();
                    let spans = spans.map(|delete| Span::new(&delete.key, &delete.range_end));
                    deletes.doubtful.extend(spans.map(|span| (operation.invoked, span)));
                    false
                }
                Completion::Refused(_) | Completion::Failed => false,
            };
            if let (true, Completion::Answered(reply)) = (has_deleted, completion(operation)) {
                deletes.revisions.insert(reply.header.revision, operation.id);
            }
        }
        deletes
    }

    /// Whether a client may have caused the key's deletion at `revision`, observed at time `by`.
    fn may_have(&self, key: &Blob, revision: i64, by: Time) -> bool {
        self.revisions.contains_key(&revision)
            || self.doubtful.iter().any(|(since, span)| *since <= by && span.holds(key))
    }
}

fn deletes_something(txn: &TxnReply) -> bool {
    txn.responses.iter().any(|response| match response {
        TxnOpReply::DeleteRange { deleted, .. } => *deleted > 0,
        TxnOpReply::Txn(txn) => deletes_something(txn),
        TxnOpReply::Range { .. } | TxnOpReply::Put { .. } => false,
    })
}

/// The keys that puts attached to leases, in whichever branch, with whatever outcome.
pub(super) fn attachments(history: &History) -> BTreeSet<(i64, &Blob)> {
    let mut attachments = BTreeSet::new();
    for operation in &history.operations {
        each_attempt(&operation.call, &mut |attempt| {
            if attempt.put.lease != 0 {
                attachments.insert((attempt.put.lease, &attempt.put.key));
            }
        });
    }
    attachments
}
