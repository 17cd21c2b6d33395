//! The versions of every key, and their writers. An acknowledged write reports the version it
//! wrote. A write of unknown outcome is identified by its value, unless another put may have
//! written that value or copied it with `ignore_value`. Reading a value that was never written, or
//! only by a failed operation, is an anomaly in itself.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{Blob, History, KeyValue, Operation, Rule};

use super::nodes::{Read, Vertex, Write};
use crate::check::report::{Evidence, Violation};
use crate::check::support::completion::{Completion, completion};
use crate::check::support::describe;
use crate::check::support::steps::{
    Attempt, DeletableKeys, attempts, compared_version, each_attempt, growing_lists, had_no_effect,
    items, list, taken,
};

/// A version of a key.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Version<'a> {
    /// The operation that wrote it.
    pub writer: Option<usize>,
    value: Option<&'a Blob>,
    is_delete: bool,
    /// The operation that saw it first.
    seen_by: Option<usize>,
}

/// Versions by key and revision.
pub(super) type Versions<'a> = BTreeMap<&'a Blob, BTreeMap<i64, Version<'a>>>;

/// The operations that may have put each orphan's key and value.
type Index<'a> = BTreeMap<(&'a Blob, &'a Blob), Vec<(usize, Attempt<'a>)>>;

/// Finds all versions and their writers, and completes the nodes of writers that were not answered.
pub(super) fn versions<'a>(
    history: &'a History,
    nodes: &mut [Vertex<'a>],
    mortal: &DeletableKeys<'_>,
    violations: &mut Vec<Violation>,
) -> Versions<'a> {
    let (versions, kept) = (Versions::new(), BTreeSet::new());
    let mut table = Table { history, mortal, versions, kept, violations };
    for (index, node) in nodes.iter().enumerate() {
        for write in &node.writes {
            table.written(index, write);
        }
    }
    for (index, operation) in history.operations.iter().enumerate() {
        if let Completion::Answered(reply) = completion(operation) {
            for step in taken(&operation.call, reply).steps {
                let (kvs, is_stripped) = step.kvs();
                for kv in kvs {
                    table.seen(index, kv, is_stripped);
                }
            }
        }
    }
    for watched in &history.watched {
        for event in &watched.message.events {
            let put = (!event.is_delete).then_some(&event.kv);
            for kv in put.into_iter().chain(&event.prev_kv) {
                table.seen(watched.op.0 as usize, kv, false);
            }
        }
    }
    table.attribute(nodes);
    table.grow();
    table.versions
}

struct Table<'a, 'v> {
    history: &'a History,
    mortal: &'v DeletableKeys<'v>,
    versions: Versions<'a>,
    /// Keys that an `ignore_value` put of unknown outcome may have rewritten.
    kept: BTreeSet<&'a Blob>,
    violations: &'v mut Vec<Violation>,
}

impl<'a> Table<'a, '_> {
    fn operation(&self, index: usize) -> &'a Operation {
        &self.history.operations[index]
    }

    fn violation(&mut self, rule: Rule, indices: &[usize], explanation: String) {
        let operations: Vec<&Operation> =
            indices.iter().map(|index| self.operation(*index)).collect();
        let evidence = Evidence::of(&operations);
        self.violations.push(Violation { rule, evidence, explanation });
    }

    fn named(&self, index: usize) -> String {
        describe::operation(self.operation(index))
    }

    fn written(&mut self, index: usize, write: &Write<'a>) {
        let Write { key, version, value, is_delete } = *write;
        let entry = self.versions.entry(key).or_default().entry(version).or_default();
        match entry.writer {
            None => {
                *entry = Version { writer: Some(index), value, is_delete, ..*entry };
            }
            Some(other) if other != index => {
                let text = format!(
                    "{} and {} both report writing revision {version} of {key:?}",
                    self.named(other),
                    self.named(index)
                );
                self.violation(Rule::TwoWriters, &[other, index], text);
            }
            Some(_) => {}
        }
    }

    fn seen(&mut self, index: usize, kv: &'a KeyValue, is_stripped: bool) {
        let of_key = self.versions.entry(&kv.key).or_default();
        let entry = of_key.entry(kv.mod_revision).or_default();
        let first = entry.seen_by.or(entry.writer);
        entry.seen_by = entry.seen_by.or(Some(index));
        if is_stripped {
            return;
        }
        if entry.value.is_none() && !entry.is_delete {
            entry.value = Some(&kv.value);
            return;
        }
        if entry.value == Some(&kv.value) {
            return;
        }
        let (known, writer) = (entry.value.cloned(), entry.writer);
        let before = of_key.range(..kv.mod_revision).next_back().and_then(|(_, last)| last.value);
        let (rule, what) = match (&known, writer) {
            (Some(written), Some(_)) if is_between(before, &kv.value, written) => {
                (Rule::G1b, "a list with only some of one transaction's appends")
            }
            _ => (Rule::WrongValue, "a conflicting value"),
        };
        let text = format!(
            "{} reads {:?}={:?} as of revision {}, which is {what}: {} {} {}",
            self.named(index),
            kv.key,
            kv.value,
            kv.mod_revision,
            first.map_or_else(String::new, |first| self.named(first)),
            if entry_is_written(&self.versions, kv) { "wrote" } else { "saw" },
            known.map_or_else(|| "a deletion".to_owned(), |known| format!("{known:?}")),
        );
        let indices: Vec<usize> = first.into_iter().chain([index]).collect();
        self.violation(rule, &indices, text);
    }

    /// Finds the writers of versions that no acknowledged write accounts for.
    fn attribute(&mut self, nodes: &mut [Vertex<'a>]) {
        let orphans: Vec<(&'a Blob, i64)> = self
            .versions
            .iter()
            .flat_map(|(key, versions)| {
                let seen_from = self.history.preexisting();
                let is_orphan = move |(revision, version): &(&i64, &Version<'_>)| {
                    version.writer.is_none() && **revision > seen_from
                };
                let orphans = versions.iter().filter(is_orphan);
                orphans.map(|(revision, _)| (*key, *revision))
            })
            .collect();
        if orphans.is_empty() {
            return;
        }
        let mut index = Index::new();
        for (key, revision) in &orphans {
            if let Some(value) = self.versions[key][revision].value {
                index.insert((key, value), Vec::new());
            }
        }
        for (position, operation) in self.history.operations.iter().enumerate() {
            let is_open = completion(operation) == Completion::Unknown;
            each_attempt(&operation.call, &mut |attempt| {
                let put = attempt.put;
                if put.ignore_value && is_open {
                    self.kept.insert(&put.key);
                }
                if let Some(candidates) = index.get_mut(&(&put.key, &put.value)) {
                    candidates.push((position, attempt));
                }
            });
        }
        for (key, revision) in orphans {
            let version = self.versions[key][&revision];
            let (Some(value), None, false) = (version.value, version.writer, version.is_delete)
            else {
                continue;
            };
            let candidates = index.get(&(key, value)).map_or(&[][..], Vec::as_slice);
            match self.writer(candidates) {
                _ if self.kept.contains(key) => {}
                Ok(Some((position, attempt))) => {
                    self.adopt(nodes, position, &attempt, key, revision)
                }
                Ok(None) => {}
                Err(()) => self.report_violation(candidates, key, revision),
            }
        }
    }

    /// The only candidate of unknown outcome; `None` if there are several, `Err` if there is none.
    fn writer(
        &self,
        candidates: &[(usize, Attempt<'a>)],
    ) -> Result<Option<(usize, Attempt<'a>)>, ()> {
        let is_open = |index: usize| completion(self.operation(index)) == Completion::Unknown;
        let mut open = candidates.iter().filter(|(index, _)| is_open(*index));
        match (open.next(), open.next()) {
            (None, _) => Err(()),
            (Some(only), None) => Ok(Some(*only)),
            (Some(_), Some(_)) => Ok(None),
        }
    }

    /// Records a version's writer, and attributes every put of its branch to the same revision.
    fn adopt(
        &mut self,
        nodes: &mut [Vertex<'a>],
        index: usize,
        attempt: &Attempt<'a>,
        key: &'a Blob,
        revision: i64,
    ) {
        if let Some(other) = nodes[index].writes.iter().find(|write| write.key == key) {
            return self.twice(index, key, other.version, revision);
        }
        let all = attempts(&self.operation(index).call);
        for put in all.iter().filter(|one| one.branch == attempt.branch).map(|one| one.put) {
            let value = (!put.ignore_value).then_some(&put.value);
            let write = Write { key: &put.key, version: revision, value, is_delete: false };
            nodes[index].writes.push(write);
            self.written(index, &write);
        }
        for guard in attempt.guards {
            if let Some(version) = compared_version(guard) {
                nodes[index].reads.push(Read { key: &guard.key, version });
            }
        }
    }

    fn twice(&mut self, index: usize, key: &Blob, first: i64, second: i64) {
        if self.kept.contains(key) {
            return;
        }
        let seen = self.versions[key][&second].seen_by;
        let text = format!(
            "{} wrote {key:?} at revision {first} and, as {} shows, once more at revision {second}",
            self.named(index),
            seen.map_or_else(String::new, |seen| self.named(seen))
        );
        let indices: Vec<usize> = seen.into_iter().chain([index]).collect();
        self.violation(Rule::DuplicateWrite, &indices, text);
    }

    /// Reports a read of a version that no operation can have written.
    fn report_violation(
        &mut self,
        candidates: &[(usize, Attempt<'a>)],
        key: &'a Blob,
        revision: i64,
    ) {
        let version = self.versions[key][&revision];
        let Some(reader) = version.seen_by else { return };
        let of_answered = candidates.iter().find_map(|(index, _)| {
            let versions = self.versions[key].iter();
            let mut own = versions.filter(|(_, version)| version.writer == Some(*index));
            own.next().map(|(first, version)| (*index, *first, version.value))
        });
        if let Some((index, first, value)) = of_answered
            && value == version.value
        {
            return self.twice(index, key, first, revision);
        }
        let value = version.value.expect("only versions with a value are attributed");
        let read =
            format!("{} reads {key:?}={value:?} as of revision {revision}", self.named(reader));
        match candidates.first() {
            None => {
                let text = format!("{read}, which was never written");
                self.violation(Rule::GarbageRead, &[reader], text);
            }
            Some(&(index, _)) => {
                let why = match had_no_effect(self.operation(index)) {
                    true => "which failed",
                    false => "which took its other branch",
                };
                let text = format!("{read}; that value comes from {}, {why}", self.named(index));
                self.violation(Rule::G1a, &[index, reader], text);
            }
        }
    }

    /// Checks that each version of an append-only list is a prefix of the next.
    fn grow(&mut self) {
        let lists = growing_lists(self.history, self.mortal);
        let mut found = Vec::new();
        for (key, versions) in self.versions.iter().filter(|(key, _)| lists.contains(*key)) {
            let mut last: Option<(i64, Version<'_>)> = None;
            for (&revision, version) in versions {
                if let (Some((before, older)), Some(value)) = (last, version.value)
                    && !older.value.is_some_and(|older| is_beginning(older, value))
                {
                    found.push((*key, (before, older), (revision, *version)));
                }
                last = version.value.map(|_| (revision, *version)).or(last);
            }
        }
        for (key, (before, older), (revision, newer)) in found {
            let text = format!(
                "list {key:?} was {:?} as of revision {before} and {:?} as of revision {revision}; \
                 the earlier list is not a prefix of the later one",
                older.value.cloned().unwrap_or_default(),
                newer.value.cloned().unwrap_or_default()
            );
            let who = |version: Version<'_>| version.writer.or(version.seen_by);
            let indices: Vec<usize> = who(older).into_iter().chain(who(newer)).collect();
            self.violation(Rule::IncompatibleOrder, &indices, text);
        }
    }
}

fn entry_is_written(versions: &Versions<'_>, kv: &KeyValue) -> bool {
    versions[&kv.key][&kv.mod_revision].writer.is_some()
}

/// Whether list `first` is a prefix of `second`. True if either is not a list.
fn is_beginning(first: &Blob, second: &Blob) -> bool {
    match (items(first), items(second)) {
        (Some(mut first), Some(mut second)) => first.all(|item| second.next() == Some(item)),
        _ => true,
    }
}

/// Whether a list lies between the one before a write and the one that was written.
fn is_between(before: Option<&Blob>, read: &Blob, written: &Blob) -> bool {
    let (Some(read), Some(written)) = (list(read), list(written)) else { return false };
    let before = before.and_then(list).unwrap_or_default();
    read.len() > before.len() && read.len() < written.len() && written.starts_with(&read)
}
