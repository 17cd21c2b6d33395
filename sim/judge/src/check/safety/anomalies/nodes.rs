//! Operations as transactions: the versions that each read and wrote. A version is identified by
//! its mod revision; 0 means that the key is absent. A successful comparison counts as a read of
//! the state before the transaction.

use std::collections::BTreeSet;

use detsim_record::{Blob, Call, History, KeyValue, Operation, Range, RangeReply, Rule};

use crate::check::report::{Evidence, Violation};
use crate::check::support::completion::{Completion, completion};
use crate::check::support::describe;
use crate::check::support::steps::{Step, Taken, compared_version, is_whole, taken};
use crate::model::Span;

/// A version of a key that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Read<'a> {
    pub key: &'a Blob,
    pub version: i64,
}

/// A version of a key that was written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write<'a> {
    pub key: &'a Blob,
    pub version: i64,
    /// `None` when it is not known, or the key was deleted.
    pub value: Option<&'a Blob>,
    pub is_delete: bool,
}

/// A read of a whole span: keys not in `present` were absent.
#[derive(Clone, Debug)]
pub(super) struct Scan<'a> {
    pub range: &'a Range,
    pub present: BTreeSet<&'a Blob>,
    pub revision: i64,
}

/// An operation.
#[derive(Clone, Debug)]
pub(super) struct Vertex<'a> {
    pub operation: &'a Operation,
    pub reads: Vec<Read<'a>>,
    pub scans: Vec<Scan<'a>>,
    pub writes: Vec<Write<'a>>,
    /// The operation was answered, so it precedes operations invoked later.
    pub is_over: bool,
    /// The operation must follow all that returned before its invocation. False for serializable
    /// and historical reads.
    pub is_current: bool,
}

impl Vertex<'_> {
    /// Whether the operation has any known read, scan or write.
    pub fn is_known(&self) -> bool {
        !(self.reads.is_empty() && self.scans.is_empty() && self.writes.is_empty())
    }
}

/// Derives each operation's reads and writes from its reply, and reports internal inconsistencies.
pub(super) fn nodes<'a>(history: &'a History, violations: &mut Vec<Violation>) -> Vec<Vertex<'a>> {
    let mut memory = Memory::default();
    history.operations.iter().map(|operation| memory.node(operation, violations)).collect()
}

/// The reads and writes of the current operation so far. Reused across operations.
#[derive(Debug, Default)]
struct Memory<'a> {
    /// Versions read from the state before the operation.
    before: Sorted<'a, i64>,
    /// The operation's own writes; `None` for a deleted key.
    own: Sorted<'a, Option<Write<'a>>>,
    /// Spans deleted without the reply listing the deleted keys.
    cleared: Vec<Span<'a>>,
}

/// A map kept as a sorted vector: an operation touches either few keys, or many in key order.
#[derive(Debug)]
struct Sorted<'a, T>(Vec<(&'a Blob, T)>);

impl<T> Default for Sorted<'_, T> {
    fn default() -> Self {
        Sorted(Vec::new())
    }
}

impl<'a, T> Sorted<'a, T> {
    fn position(&self, key: &Blob) -> Result<usize, usize> {
        match self.0.last() {
            Some((last, _)) if *last < key => Err(self.0.len()),
            _ => self.0.binary_search_by(|(one, _)| (*one).cmp(key)),
        }
    }

    fn get(&self, key: &Blob) -> Option<&T> {
        self.position(key).ok().map(|index| &self.0[index].1)
    }

    fn insert(&mut self, key: &'a Blob, value: T) {
        match self.position(key) {
            Ok(index) => self.0[index].1 = value,
            Err(index) => self.0.insert(index, (key, value)),
        }
    }
}

impl<'a> Memory<'a> {
    fn node(&mut self, operation: &'a Operation, violations: &mut Vec<Violation>) -> Vertex<'a> {
        let is_historic = matches!(&operation.call, Call::Range(range) if range.revision != 0);
        self.before.0.clear();
        self.own.0.clear();
        self.cleared.clear();
        let mut reader = Reader {
            node: Vertex {
                operation,
                reads: Vec::new(),
                scans: Vec::new(),
                writes: Vec::new(),
                is_over: false,
                is_current: !is_historic && !operation.call.is_serializable_read(),
            },
            is_historic,
            memory: self,
            mismatch: None,
        };
        if let Completion::Answered(reply) = completion(operation) {
            reader.node.is_over = true;
            reader.take(&taken(&operation.call, reply));
        }
        if let Some(text) = reader.mismatch {
            let explanation = format!("{}: {text}", describe::operation(operation));
            let evidence = Evidence::of(&[operation]);
            violations.push(Violation { rule: Rule::Internal, evidence, explanation });
        }
        reader.node
    }
}

struct Reader<'m, 'a> {
    node: Vertex<'a>,
    is_historic: bool,
    memory: &'m mut Memory<'a>,
    mismatch: Option<String>,
}

impl<'a> Reader<'_, 'a> {
    fn take(&mut self, taken: &Taken<'a>) {
        for compare in &taken.held {
            if let Some(version) = compared_version(compare) {
                self.read(&compare.key, version);
            }
        }
        for &step in taken.steps.iter() {
            match step {
                Step::Range { range, reply, revision } => self.range(range, reply, revision),
                Step::Put { put, prev_kv, revision } => {
                    match prev_kv {
                        Some(kv) => self.saw(kv, false),
                        None if put.prev_kv => self.saw_none(&put.key),
                        None => {}
                    }
                    let value = (!put.ignore_value).then_some(&put.value);
                    self.write(&put.key, revision, value, false);
                }
                Step::Delete { delete, deleted, prev_kvs, revision } => {
                    for kv in prev_kvs {
                        self.saw(kv, false);
                        self.write(&kv.key, revision, None, true);
                    }
                    let is_one = delete.range_end.is_empty();
                    if is_one && deleted == 0 {
                        self.saw_none(&delete.key);
                    } else if is_one && prev_kvs.is_empty() {
                        self.write(&delete.key, revision, None, true);
                    } else if deleted > 0 && prev_kvs.is_empty() {
                        self.memory.cleared.push(Span::new(&delete.key, &delete.range_end));
                    }
                }
            }
        }
    }

    fn range(&mut self, range: &'a Range, reply: &'a RangeReply, revision: i64) {
        if range.revision != 0 && !self.is_historic {
            return;
        }
        for kv in &reply.kvs {
            self.saw(kv, range.keys_only);
        }
        let is_one = range.range_end.is_empty();
        if !is_whole(range, reply) {
            return;
        }
        if is_one && reply.kvs.is_empty() {
            return self.saw_none(&range.key);
        }
        if is_one {
            return;
        }
        let present: BTreeSet<&Blob> = reply.kvs.iter().map(|kv| &kv.key).collect();
        let span = Span::new(&range.key, &range.range_end);
        let missing = self
            .memory
            .own
            .0
            .iter()
            .find(|(key, own)| own.is_some() && span.holds(key) && !present.contains(*key));
        if let Some((key, _)) = missing {
            self.mismatch.get_or_insert(format!("it does not see {key:?}, which it wrote itself"));
        }
        if !self.memory.cleared.is_empty() {
            return;
        }
        self.node.scans.push(Scan { range, present, revision });
    }

    fn saw(&mut self, kv: &'a KeyValue, is_stripped: bool) {
        let Some(own) = self.memory.own.get(&kv.key) else {
            return self.read(&kv.key, kv.mod_revision);
        };
        let is_own = own.is_some_and(|own| {
            let is_value = own.value.is_none_or(|value| is_stripped || *value == kv.value);
            own.version == kv.mod_revision && is_value
        });
        if !is_own {
            let text =
                format!("it reads {} after it wrote {:?} itself", describe::key_value(kv), kv.key);
            self.mismatch.get_or_insert(text);
        }
    }

    fn saw_none(&mut self, key: &'a Blob) {
        match self.memory.own.get(key) {
            None if self.memory.cleared.iter().any(|span| span.holds(key)) => {}
            None => self.read(key, 0),
            Some(None) => {}
            Some(Some(_)) => {
                self.mismatch
                    .get_or_insert(format!("it does not see {key:?}, which it wrote itself"));
            }
        }
    }

    fn read(&mut self, key: &'a Blob, version: i64) {
        match self.memory.before.get(key) {
            None => {
                self.memory.before.insert(key, version);
                self.node.reads.push(Read { key, version });
            }
            Some(&earlier) if earlier != version => {
                let text = format!(
                    "it finds {key:?} {}, and then {}, although it did not write it in between",
                    version_name(earlier),
                    version_name(version)
                );
                self.mismatch.get_or_insert(text);
            }
            Some(_) => {}
        }
    }

    fn write(&mut self, key: &'a Blob, version: i64, value: Option<&'a Blob>, is_delete: bool) {
        let write = Write { key, version, value, is_delete };
        self.memory.own.insert(key, (!is_delete).then_some(write));
        self.node.writes.retain(|earlier| earlier.key != key);
        self.node.writes.push(write);
    }
}

/// `absent`, `as of revision 4`.
pub(super) fn version_name(version: i64) -> String {
    match version {
        0 => "absent".to_owned(),
        version => format!("as of revision {version}"),
    }
}
