//! Extracts facts about locks and elections from replies and watch events. Each fact has a
//! revision, and the operation that proves it.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{
    Blob, Body, Call, Compare, History, KeyValue, Operation, Operator, Range, Reply, SortOrder,
    SortTarget, Target, Txn, TxnOp, TxnOpReply,
};

use super::{ContestKind, prefix_of};
use crate::check::support::completion::{Completion, completion};
use crate::check::support::steps::{Attempt, Step, attempts, each_attempt, has_changes, taken};
use crate::model::Span;

/// A revision and the operation that serves as evidence.
type Shown<'a> = (i64, &'a Operation);

/// One lifetime of a contender's key.
#[derive(Debug)]
pub(super) struct Tenure<'a> {
    /// The contest's prefix.
    pub prefix: Blob,
    pub key: Blob,
    /// The fencing token.
    pub create_revision: i64,
    /// Revisions at which the key existed.
    pub present: Vec<Shown<'a>>,
    /// Revisions at which a write's comparison of the token succeeded.
    pub fenced: Vec<Shown<'a>>,
}

impl<'a> Tenure<'a> {
    /// An operation that observed the tenure.
    pub fn shown_by(&self) -> Option<&'a Operation> {
        self.present.first().or(self.fenced.first()).map(|&(_, operation)| operation)
    }
}

/// At `revision`, no contender under the prefix had a token in `from..=to`.
#[derive(Debug)]
pub(super) struct Vacancy<'a> {
    pub prefix: Blob,
    pub from: i64,
    pub to: i64,
    pub revision: i64,
    pub operation: &'a Operation,
}

/// Everything the history shows about contests of one kind.
#[derive(Debug, Default)]
pub(super) struct Facts<'a> {
    pub tenures: Vec<Tenure<'a>>,
    pub vacancies: Vec<Vacancy<'a>>,
    /// Acknowledged operations that entered a contest, with their tokens.
    pub entered: Vec<(&'a Operation, i64)>,
    /// When answers about contests arrived, and their revisions.
    pub seen: Vec<(i64, &'a Operation)>,
    /// Revisions at which a contender's key was absent.
    absent: BTreeMap<Blob, Vec<Shown<'a>>>,
    indices: BTreeMap<(Blob, i64), usize>,
    /// The prefixes of contests.
    pub contests: BTreeSet<Blob>,
    /// The prefix of each contender's key.
    prefixes: BTreeMap<Blob, Blob>,
    /// Each lease's contender keys, except those that a put may have detached from it.
    by_lease: BTreeMap<i64, Vec<Blob>>,
    /// Fenced puts of unknown outcome, by key and value.
    doubtful: BTreeMap<(Blob, Blob), (Blob, i64, &'a Operation)>,
    /// Versions that an acknowledged put has written.
    acknowledged: BTreeSet<(&'a Blob, i64)>,
    /// Keys that an `ignore_value` put of unknown outcome may have rewritten, at any revision.
    kept: BTreeSet<&'a Blob>,
}

impl<'a> Facts<'a> {
    /// Collects the facts about contests of one kind.
    pub fn of(history: &'a History, kind: ContestKind) -> Facts<'a> {
        let mut facts = Facts::default();
        facts.recognise(history, kind);
        if facts.contests.is_empty() {
            return facts;
        }
        facts.identify_writers(history);
        let unknown =
            history.operations.iter().filter(|it| matches!(completion(it), Completion::Unknown));
        unknown.for_each(|it| facts.mark_uncertain(it));
        facts.drop_ambiguous(history);
        for operation in &history.operations {
            if let Completion::Answered(reply) = completion(operation) {
                facts.answered(operation, reply);
            }
        }
        facts.observe(history);
        facts.served(history);
        facts
    }

    /// The earliest revision by which the tenure is known to have ended, with the evidence.
    pub fn end_of(&self, tenure: &Tenure<'a>) -> Option<Shown<'a>> {
        let absent = self.absent.get(&tenure.key).map_or(&[][..], Vec::as_slice);
        let absent = absent.iter().copied().filter(|(at, _)| *at >= tenure.create_revision);
        let next = (tenure.key.clone(), tenure.create_revision + 1);
        let again = self.indices.range(next..).next().filter(|((key, _), _)| *key == tenure.key);
        let again = again.and_then(|((_, create_revision), &index)| {
            Some((*create_revision, self.tenures[index].shown_by()?))
        });
        absent.chain(again).min_by_key(|(revision, _)| *revision)
    }

    /// Identifies the contender keys.
    fn recognise(&mut self, history: &'a History, kind: ContestKind) {
        let mut elections: BTreeSet<Blob> = BTreeSet::new();
        let mut found: Vec<(Blob, Blob, i64)> = Vec::new();
        let mut others: Vec<&Blob> = Vec::new();
        let mut note = |Attempt { put, .. }: Attempt<'a>| {
            let Some(prefix) = prefix_of(&put.key, put.lease) else {
                return others.push(&put.key);
            };
            if !put.value.is_empty() {
                elections.insert(prefix.clone());
            }
            found.push((put.key.clone(), prefix, put.lease));
        };
        history.operations.iter().for_each(|operation| each_attempt(&operation.call, &mut note));
        for (key, prefix, lease) in found {
            if elections.contains(&prefix) != (kind == ContestKind::Election) {
                continue;
            }
            self.contests.insert(prefix.clone());
            if self.prefixes.insert(key.clone(), prefix).is_none() {
                self.by_lease.entry(lease).or_default().push(key);
            }
        }
        others.retain(|key| self.prefixes.contains_key(*key));
        let taken: BTreeSet<&Blob> = others.into_iter().collect();
        self.by_lease.values_mut().for_each(|keys| keys.retain(|key| !taken.contains(key)));
    }

    fn tenure(&mut self, key: &Blob, create_revision: i64) -> Option<&mut Tenure<'a>> {
        let prefix = self.prefixes.get(key)?;
        let index = *self.indices.entry((key.clone(), create_revision)).or_insert_with(|| {
            self.tenures.push(Tenure {
                prefix: prefix.clone(),
                key: key.clone(),
                create_revision,
                present: Vec::new(),
                fenced: Vec::new(),
            });
            self.tenures.len() - 1
        });
        Some(&mut self.tenures[index])
    }

    pub fn present(&mut self, key: &Blob, create_revision: i64, at: i64, operation: &'a Operation) {
        if let Some(tenure) = self.tenure(key, create_revision) {
            tenure.present.push((at, operation));
        }
    }

    pub fn absent(&mut self, key: &Blob, at: i64, operation: &'a Operation) {
        if self.prefixes.contains_key(key) {
            self.absent.entry(key.clone()).or_default().push((at, operation));
        }
    }

    fn see(&mut self, operation: &'a Operation, revision: i64) {
        self.seen.push((revision, operation));
    }

    fn answered(&mut self, operation: &'a Operation, reply: &'a Reply) {
        let revision = reply.header.revision;
        match (&operation.call, &reply.body) {
            (Call::Range(range), Body::Range(body)) => {
                let at = if range.revision > 0 { range.revision } else { revision };
                self.range(range, &body.kvs, at, operation);
            }
            (Call::DeleteRange(delete), Body::DeleteRange { .. })
                if delete.range_end.is_empty() && self.prefixes.contains_key(&delete.key) =>
            {
                self.absent(&delete.key, revision, operation);
                self.see(operation, revision);
            }
            (Call::LeaseRevoke { id }, _) => {
                for key in self.by_lease.get(id).cloned().unwrap_or_default() {
                    self.absent(&key, revision, operation);
                }
            }
            (Call::Txn(txn), Body::Txn(body)) => {
                let ops = if body.succeeded { &txn.success } else { &txn.failure };
                self.compared(txn, body.succeeded, has_changes(body), operation, reply);
                for (index, (op, response)) in ops.iter().zip(&body.responses).enumerate() {
                    let is_last =
                        ops[index + 1..].iter().all(|later| matches!(later, TxnOp::Range(_)));
                    match (op, response) {
                        (TxnOp::Range(range), TxnOpReply::Range { reply, .. })
                            if is_last && range.revision == 0 =>
                        {
                            self.range(range, &reply.kvs, revision, operation);
                        }
                        (TxnOp::DeleteRange(delete), _)
                            if is_last && delete.range_end.is_empty() =>
                        {
                            self.absent(&delete.key, revision, operation);
                        }
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }

    /// A lone comparison of a contender's create revision shows whether its key existed.
    fn compared(
        &mut self,
        txn: &'a Txn,
        succeeded: bool,
        is_changing: bool,
        operation: &'a Operation,
        reply: &Reply,
    ) {
        let [compare] = txn.compare.as_slice() else { return };
        let Some((key, token)) = fence(compare) else { return };
        if !self.prefixes.contains_key(key) {
            return;
        }
        let revision = reply.header.revision;
        self.see(operation, revision);
        match (succeeded, token) {
            (true, 0) => {
                let takes = |op: &TxnOp| matches!(op, TxnOp::Put(put) if put.key == *key);
                if txn.success.iter().any(takes) {
                    self.present(key, revision, revision, operation);
                    self.entered.push((operation, revision));
                }
            }
            (true, token) => {
                // The comparison saw the revision before the transaction's write.
                let at = revision - i64::from(is_changing);
                let writes = txn.success.iter().any(|op| matches!(op, TxnOp::Put(_)));
                if let Some(tenure) = self.tenure(key, token) {
                    let shown = if writes { &mut tenure.fenced } else { &mut tenure.present };
                    shown.push((at, operation));
                }
            }
            (false, 0) => {}
            (false, _) if !is_changing => {
                // The key may exist with another token, which the failure branch shows.
                if shows_nothing(txn, key, reply) {
                    self.absent(key, revision, operation);
                }
            }
            (false, _) => {}
        }
    }

    fn range(&mut self, range: &Range, kvs: &[KeyValue], at: i64, operation: &'a Operation) {
        if range.count_only {
            return;
        }
        let span = Span::new(&range.key, &range.range_end);
        let mut concerns = false;
        for kv in kvs {
            self.present(&kv.key, kv.create_revision, at, operation);
            concerns |= self.prefixes.contains_key(&kv.key);
            self.doubted(kv);
        }
        let is_filtered = range.min_mod_revision > 0
            || range.max_mod_revision > 0
            || range.min_create_revision > 0;
        if is_filtered {
            return;
        }
        if let Span::One(key) = span {
            if kvs.is_empty() && range.max_create_revision == 0 {
                self.absent(key, at, operation);
            }
        } else if self.contests.contains(&range.key) && is_whole(&range.key, &range.range_end) {
            concerns = true;
            self.vacant(range, kvs, at, operation);
        }
        if concerns && range.revision == 0 && !range.serializable {
            self.see(operation, at);
        }
    }

    /// Records the tokens that a range sorted by create revision proves absent.
    fn vacant(&mut self, range: &Range, kvs: &[KeyValue], at: i64, operation: &'a Operation) {
        if range.sort_target != SortTarget::Create {
            return;
        }
        let top = if range.max_create_revision > 0 { range.max_create_revision } else { at };
        let (from, to) = match (range.sort_order, kvs.first()) {
            (_, None) => (0, top),
            (SortOrder::Ascend, Some(first)) => (0, first.create_revision - 1),
            (SortOrder::Descend, Some(first)) => (first.create_revision + 1, top),
            (SortOrder::None, Some(_)) => return,
        };
        let prefix = range.key.clone();
        self.vacancies.push(Vacancy { prefix, from, to, revision: at, operation });
    }

    /// Finds the versions whose writer is known, and the keys whose values cannot tell it.
    fn identify_writers(&mut self, history: &'a History) {
        for operation in &history.operations {
            match completion(operation) {
                Completion::Answered(reply) => {
                    for step in taken(&operation.call, reply).steps {
                        if let Step::Put { put, revision, .. } = step {
                            self.acknowledged.insert((&put.key, revision));
                        }
                    }
                }
                Completion::Unknown => {
                    let keeping =
                        attempts(&operation.call).into_iter().filter(|it| it.put.ignore_value);
                    self.kept.extend(keeping.map(|it| &it.put.key));
                }
                Completion::Refused(_) | Completion::Failed => {}
            }
        }
    }

    /// Indexes a fenced write of unknown outcome by key and value.
    fn mark_uncertain(&mut self, operation: &'a Operation) {
        let Call::Txn(txn) = &operation.call else { return };
        let [compare] = txn.compare.as_slice() else { return };
        let Some((key, token @ 1..)) = fence(compare) else { return };
        if !self.prefixes.contains_key(key) {
            return;
        }
        for op in &txn.success {
            if let TxnOp::Put(put) = op
                && !put.ignore_value
                && !self.kept.contains(&put.key)
            {
                let written = (put.key.clone(), put.value.clone());
                self.doubtful.insert(written, (key.clone(), token, operation));
            }
        }
    }

    /// A value names its writer only if no other operation may have written it. An application can
    /// well repeat one.
    fn drop_ambiguous(&mut self, history: &History) {
        for operation in history.operations.iter().filter(|it| it.reply().is_none()) {
            for Attempt { put, .. } in attempts(&operation.call) {
                let written = (put.key.clone(), put.value.clone());
                if self.doubtful.get(&written).is_some_and(|it| it.2.id != operation.id) {
                    self.doubtful.remove(&written);
                }
            }
        }
    }

    /// Records a fenced write of unknown outcome as applied if `kv` holds its value.
    fn doubted(&mut self, kv: &KeyValue) {
        if self.acknowledged.contains(&(&kv.key, kv.mod_revision)) {
            return;
        }
        let written = (kv.key.clone(), kv.value.clone());
        if let Some((key, token, operation)) = self.doubtful.get(&written).cloned()
            && let Some(tenure) = self.tenure(&key, token)
        {
            tenure.fenced.push((kv.mod_revision - 1, operation));
        }
    }

    fn observe(&mut self, history: &'a History) {
        for watched in &history.watched {
            let Some(operation) = history.operations.get(watched.op.0 as usize) else { continue };
            for event in &watched.message.events {
                let kv = &event.kv;
                if event.is_delete {
                    self.absent(&kv.key, kv.mod_revision, operation);
                } else {
                    self.present(&kv.key, kv.create_revision, kv.mod_revision, operation);
                    self.doubted(kv);
                }
                if let Some(before) = &event.prev_kv {
                    let at = kv.mod_revision - 1;
                    self.present(&before.key, before.create_revision, at, operation);
                }
            }
        }
    }
}

/// The key and revision of a `create_revision ==` comparison.
fn fence(compare: &Compare) -> Option<(&Blob, i64)> {
    match compare.target {
        Target::Create(revision)
            if compare.operator == Operator::Equal && compare.range_end.is_empty() =>
        {
            Some((&compare.key, revision))
        }
        _ => None,
    }
}

/// Whether the failure branch read the key and found it absent.
fn shows_nothing(txn: &Txn, key: &Blob, reply: &Reply) -> bool {
    let Body::Txn(body) = &reply.body else { return false };
    txn.failure.iter().zip(&body.responses).any(|pair| match pair {
        (TxnOp::Range(range), TxnOpReply::Range { reply, .. }) => {
            range.key == *key && range.range_end.is_empty() && reply.kvs.is_empty()
        }
        _ => false,
    })
}

/// Whether the span covers exactly a contest's prefix.
fn is_whole(key: &Blob, range_end: &Blob) -> bool {
    let Some(name) = key.0.strip_suffix(b"/") else { return false };
    range_end.0.len() == key.0.len()
        && range_end.0.starts_with(name)
        && range_end.0.last() == Some(&(b'/' + 1))
}
