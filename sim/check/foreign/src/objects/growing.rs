//! Checks linearizability of append-only lists and grow-only sets, whose reads reveal the order of
//! the additions.
//!
//! An addition of unknown outcome took effect if its element was read, and can be ignored
//! otherwise, so no search is needed.
//!
//! As in Adya's model, a **version** is one state of a list or a set. This module derives the
//! sequence of each object's versions, and `order` checks that sequence against real time.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::Rule;

use super::order::{Interval, Order, Version};
use super::{End, Judgement, Operation, Violation};

/// What an operation did with a list or a set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Growth {
    /// A read of a key, with the elements that it returned. For a list, they are in order.
    Read(String, Vec<String>),
    /// The addition of an element to a key. A list adds the element at its end.
    Add(String, String),
}

/// The kind of collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// Lists, whose reads show in which order elements were added.
    Lists,
    /// Sets, whose reads show only which elements were present.
    Sets,
}

/// The additions and reads of one object.
#[derive(Default)]
struct Object<'a> {
    /// The operations that added each element, excluding failed ones.
    added: BTreeMap<&'a str, Vec<usize>>,
    /// The first read of each operation, in the order of the operations.
    reads: Vec<Read<'a>>,
}

/// The elements that an operation read, without its own additions: the version it started from.
struct Read<'a> {
    operation: usize,
    found: Vec<&'a str>,
}

/// Checks a history of lists or sets.
pub(super) fn judge(operations: &[Operation], growths: &[Vec<Growth>], shape: Shape) -> Judgement {
    let mut violations = Vec::new();
    let objects = group_by_object(operations, growths, shape, &mut violations);
    let has_effect = took_effect(operations, &objects);
    let mut intervals: Vec<Interval> = operations
        .iter()
        .map(|operation| Interval { earliest: operation.invoked, latest: operation.returned })
        .collect();
    let mut versions_by_object = Vec::with_capacity(objects.len());
    for (key, object) in &objects {
        let judge = Judge { key, object, operations, growths, has_effect: &has_effect };
        let versions = match shape {
            Shape::Lists => judge.list_versions(),
            Shape::Sets => judge.set_versions(&mut intervals),
        };
        match versions {
            Ok(versions) => versions_by_object.push(versions),
            Err(found) => violations.extend(found),
        }
    }
    if violations.is_empty() {
        let mut order = Order::new(intervals);
        for versions in &versions_by_object {
            order.add_object(versions);
        }
        violations.extend(order.violation(operations));
    }
    if violations.is_empty() {
        Judgement::Linearizable
    } else {
        Judgement::NotLinearizable(violations)
    }
}

/// Groups accesses by object, and reports internally inconsistent operations.
///
/// An operation's own additions are expected at the end of its reads, which holds only for lists.
/// So an operation must not read a set after adding to it. The importer of sets gives each access
/// an operation of its own.
fn group_by_object<'a>(
    operations: &'a [Operation],
    growths: &'a [Vec<Growth>],
    shape: Shape,
    violations: &mut Vec<Violation>,
) -> BTreeMap<&'a str, Object<'a>> {
    let mut objects: BTreeMap<&str, Object<'_>> = BTreeMap::new();
    for (index, (operation, growths)) in operations.iter().zip(growths).enumerate() {
        if operation.end == End::Failed {
            continue;
        }
        // The elements that this operation has added so far. Its later reads must end with them.
        let mut own: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for growth in growths {
            match growth {
                Growth::Add(key, element) => {
                    own.entry(key).or_default().push(element);
                    let object = objects.entry(key).or_default();
                    object.added.entry(element).or_default().push(index);
                }
                Growth::Read(..) if operation.end == End::Unknown => {}
                Growth::Read(key, found) => {
                    let mut found: Vec<&str> = found.iter().map(String::as_str).collect();
                    if shape == Shape::Sets {
                        found.sort_unstable();
                    }
                    let own = own.get(key.as_str()).map_or(&[][..], Vec::as_slice);
                    let reads = &mut objects.entry(key).or_default().reads;
                    let earlier = reads.last().filter(|last| last.operation == index);
                    // Without the operation's own additions, each of its reads must show the same
                    // version. Only the first is kept.
                    let before = found.strip_suffix(own);
                    match (before, earlier) {
                        (Some(before), Some(earlier)) if earlier.found == before => {}
                        (Some(before), None) => {
                            found.truncate(before.len());
                            reads.push(Read { operation: index, found });
                        }
                        _ => {
                            let fact = "contradicts its own earlier reads and appends";
                            violations.push(report_internal(operations, index, key, fact));
                        }
                    }
                }
            }
        }
    }
    objects
}

/// Reports a read that contradicts the other accesses of its own operation.
fn report_internal(operations: &[Operation], reader: usize, key: &str, fact: &str) -> Violation {
    let text = format!("{}: its read of {key} {fact}", operations[reader].name());
    Violation { rule: Rule::Internal, operations: vec![reader], text }
}

/// Whether each operation took effect: it was acknowledged, or one of its elements was read.
fn took_effect(operations: &[Operation], objects: &BTreeMap<&str, Object<'_>>) -> Vec<bool> {
    let mut has_effect: Vec<bool> = operations.iter().map(|op| op.end == End::Done).collect();
    for object in objects.values() {
        // The elements that have an adder of which no effect is known yet.
        let mut uncertain = object.added.clone();
        uncertain.retain(|_, adders| adders.iter().any(|adder| !has_effect[*adder]));
        if uncertain.is_empty() {
            continue;
        }
        for element in object.reads.iter().flat_map(|read| &read.found) {
            for &adder in uncertain.get(element).into_iter().flatten() {
                has_effect[adder] = true;
            }
        }
    }
    has_effect
}

/// Derives the versions of one list or set from its reads.
struct Judge<'a> {
    key: &'a str,
    object: &'a Object<'a>,
    operations: &'a [Operation],
    growths: &'a [Vec<Growth>],
    has_effect: &'a [bool],
}

impl Judge<'_> {
    /// Checks that the elements of the longest read of a list are explained, and that every read is
    /// a prefix of it.
    fn check_prefixes(&self, longest: &Read<'_>) -> Result<(), Vec<Violation>> {
        let mut violations = self.report_unexplained(&longest.found);
        for read in self.object.reads.iter().filter(|read| !longest.found.starts_with(&read.found))
        {
            let text = format!(
                "{} and {} show the elements of {} in incompatible orders",
                self.name(read.operation),
                self.name(longest.operation),
                self.key
            );
            let operations = vec![read.operation, longest.operation];
            violations.push(Violation { rule: Rule::IncompatibleOrder, operations, text });
        }
        if violations.is_empty() { Ok(()) } else { Err(violations) }
    }

    /// The versions of a list. The elements that one operation appends form one version.
    fn list_versions(&self) -> Result<Vec<Version>, Vec<Violation>> {
        let longest = self.object.reads.iter().max_by_key(|read| read.found.len());
        let found = longest.map_or(&[][..], |longest| longest.found.as_slice());
        let unread = self.unread_adders(found);
        let mut versions = match longest {
            Some(longest) => self.versions_within(longest, &unread)?,
            None => vec![Version::default()],
        };
        add_unread_versions(&mut versions, unread);
        Ok(versions)
    }

    /// The versions of a list up to its `longest` read, each with its readers. `unread` has the
    /// operations that took effect, and appended an element that this read lacks.
    fn versions_within(
        &self,
        longest: &Read<'_>,
        unread: &BTreeSet<usize>,
    ) -> Result<Vec<Version>, Vec<Violation>> {
        self.check_prefixes(longest)?;
        let mut violations = Vec::new();
        let mut versions = vec![Version::default()];
        // How long the list is in each version.
        let mut lengths = vec![0];
        let mut length = 0;
        // `check_prefixes` has found an adder for each element, and an importer allows only one.
        let writer_of = |element: &str| self.object.added[element][0];
        for elements in longest.found.chunk_by(|one, next| writer_of(one) == writer_of(next)) {
            let writer = writer_of(elements[0]);
            length += elements.len();
            lengths.push(length);
            versions.push(Version::written_by(vec![writer]));
            violations.extend(self.report_reordered(longest, writer, elements));
            // The longest read shows only some of this writer's elements. If the writer is that
            // reader itself, the next loop reports it as inconsistent instead.
            if unread.contains(&writer) && writer != longest.operation {
                violations.push(self.report_intermediate(longest, writer));
            }
        }
        for read in &self.object.reads {
            match lengths.binary_search(&read.found.len()) {
                _ if self.shows_own(read) => {
                    let fact = "contains an element that the same transaction appends only later";
                    violations.push(report_internal(
                        self.operations,
                        read.operation,
                        self.key,
                        fact,
                    ));
                }
                Ok(version) => versions[version].readers.push(read.operation),
                // The read ends within the elements of one operation.
                Err(version) => {
                    violations.push(self.report_intermediate(read, versions[version].writers[0]))
                }
            }
        }
        if violations.is_empty() { Ok(versions) } else { Err(violations) }
    }

    /// The elements that an operation adds to this object, in order.
    fn added_by(&self, operation: usize) -> impl Iterator<Item = &str> {
        self.growths[operation].iter().filter_map(|growth| match growth {
            Growth::Add(key, element) if key == self.key => Some(element.as_str()),
            _ => None,
        })
    }

    /// Whether the version that an operation started from already holds one of its own elements.
    fn shows_own(&self, read: &Read<'_>) -> bool {
        self.added_by(read.operation).any(|element| read.found.contains(&element))
    }

    /// Reports a read that shows one operation's `elements` out of the order of their appends.
    fn report_reordered(
        &self,
        read: &Read<'_>,
        writer: usize,
        elements: &[&str],
    ) -> Option<Violation> {
        // Each search resumes where the previous one ended, so this tests for a subsequence.
        let mut appended = self.added_by(writer);
        if elements.iter().all(|element| appended.any(|own| own == *element)) {
            return None;
        }
        let text = format!(
            "{} shows the appends of {} to {} out of order",
            self.name(read.operation),
            self.name(writer),
            self.key
        );
        let operations = vec![writer, read.operation];
        Some(Violation { rule: Rule::IncompatibleOrder, operations, text })
    }

    /// The operations that took effect and added an element that was never read.
    fn unread_adders(&self, found: &[&str]) -> BTreeSet<usize> {
        let found: BTreeSet<&str> = found.iter().copied().collect();
        let unread = self.object.added.iter().filter(|(element, _)| !found.contains(*element));
        unread
            .flat_map(|(_, adders)| adders)
            .copied()
            .filter(|adder| self.has_effect[*adder])
            .collect()
    }

    /// Reports elements that are duplicated, or that no operation can have added.
    fn report_unexplained(&self, found: &[&str]) -> Vec<Violation> {
        let mut seen = BTreeMap::new();
        let mut violations = Vec::new();
        for element in found {
            let copies = *seen.entry(element).and_modify(|copies| *copies += 1).or_insert(1);
            // The second copy proves a duplicate, so further copies are not reported again.
            if copies > 2 || (copies == 1 && self.object.added.contains_key(element)) {
                continue;
            }
            // The first read that shows the problem is blamed.
            let count =
                |read: &Read<'_>| read.found.iter().filter(|found| *found == element).count();
            let reader = self.object.reads.iter().find(|read| count(read) >= copies);
            let reader = reader.expect("some read returned the element").operation;
            let adds = |operation: &usize| self.added_by(*operation).any(|added| added == *element);
            // `added` lacks only the operations that failed. So if it lacks the element, any
            // operation that adds the element has failed.
            let (rule, why) = match (0..self.operations.len()).find(adds) {
                _ if copies > 1 => (
                    Rule::DuplicateElement,
                    format!("{element} appears more often than it was added"),
                ),
                Some(failed) => {
                    let failed = self.name(failed);
                    (
                        Rule::AbortedRead,
                        format!("{element} was added only by {failed}, which failed"),
                    )
                }
                None => (Rule::UnwrittenValue, format!("no operation added {element}")),
            };
            let text = format!("{}: {why}", self.name(reader));
            violations.push(Violation { rule, operations: vec![reader], text });
        }
        violations
    }

    /// Reports a read that shows some elements of one operation, but not all.
    fn report_intermediate(&self, read: &Read<'_>, writer: usize) -> Violation {
        let text = format!(
            "{} shows only part of what {} added to {}",
            self.name(read.operation),
            self.name(writer),
            self.key
        );
        Violation { rule: Rule::IntermediateRead, operations: vec![writer, read.operation], text }
    }

    /// The versions of a set. Every read must contain all smaller reads. This widens some of the
    /// `intervals`, as `version_added_by` explains.
    fn set_versions(&self, intervals: &mut [Interval]) -> Result<Vec<Version>, Vec<Violation>> {
        let mut reads: Vec<&Read<'_>> = self.object.reads.iter().collect();
        reads.sort_by_key(|read| read.found.len());
        let mut violations: Vec<Violation> = Vec::new();
        let mut versions = vec![Version::default()];
        let mut previous: &[&str] = &[];
        for read in &reads {
            if read.found != previous {
                let new = without(&read.found, previous);
                violations.extend(self.report_unexplained(&new));
                if !without(previous, &read.found).is_empty() {
                    violations.push(self.report_incomparable(read));
                } else if new.len() + previous.len() != read.found.len() {
                    // The two reads show some old element a different number of times.
                    violations.extend(self.report_unexplained(&read.found));
                }
                let adders = new.iter().filter_map(|element| self.object.added.get(*element));
                versions.push(version_added_by(adders, intervals));
                previous = &read.found;
            }
            let version = versions.last_mut().expect("the initial version exists");
            version.readers.push(read.operation);
        }
        let lost = self.report_lost();
        if !lost.is_empty() {
            // A lost element also makes reads incomparable, and is the clearer finding.
            violations.retain(|violation| violation.rule != Rule::IncompatibleOrder);
            violations.extend(lost);
        }
        if !violations.is_empty() {
            return Err(violations);
        }
        // The additions that no read shows form one last version.
        let unread = self.object.added.iter().filter(|(element, adders)| {
            previous.binary_search(element).is_err()
                && adders.iter().any(|adder| self.has_effect[*adder])
        });
        versions.push(version_added_by(unread.map(|(_, adders)| adders), intervals));
        Ok(versions)
    }

    /// Reports a read that lacks an element of a smaller or equally large read, so that neither
    /// contains the other.
    fn report_incomparable(&self, read: &Read<'_>) -> Violation {
        let is_other = |other: &&Read<'_>| {
            other.found.len() <= read.found.len() && !without(&other.found, &read.found).is_empty()
        };
        let other = self
            .object
            .reads
            .iter()
            .find(is_other)
            .expect("some smaller read is not a subset of this one");
        let lacks = listed(&without(&other.found, &read.found));
        let text = format!(
            "{} lacks {lacks}, which {} shows, but that read lacks other elements, so neither \
             can come first",
            self.name(read.operation),
            self.name(other.operation)
        );
        let operations = vec![other.operation, read.operation];
        Violation { rule: Rule::IncompatibleOrder, operations, text }
    }

    /// Reports reads that lack an element acknowledged before their invocation.
    fn report_lost(&self) -> Vec<Violation> {
        let returned = |adder: &usize| self.operations[*adder].returned;
        // Each element with the addition that returned first, ordered by the time of that return.
        let mut added = Vec::with_capacity(self.object.added.len());
        for (&element, adders) in &self.object.added {
            let first = adders.iter().copied().min_by_key(returned).expect("it has an adder");
            added.push((returned(&first), element, first));
        }
        added.sort_unstable();
        let mut lost = Vec::new();
        for read in &self.object.reads {
            let invoked = self.operations[read.operation].invoked;
            let before = added.partition_point(|(returned, ..)| *returned < invoked);
            let missing: Vec<_> = added[..before]
                .iter()
                .filter(|(_, element, _)| read.found.binary_search(element).is_err())
                .collect();
            let Some((.., adder)) = missing.first() else { continue };
            let elements: Vec<&str> = missing.iter().map(|(_, element, _)| *element).collect();
            let text = format!(
                "{} lacks {}, added before this read was invoked; the first missing element was \
                 added by {}",
                self.name(read.operation),
                listed(&elements),
                self.name(*adder)
            );
            let operations = vec![*adder, read.operation];
            lost.push(Violation { rule: Rule::LostElement, operations, text });
        }
        lost
    }

    fn name(&self, operation: usize) -> String {
        self.operations[operation].name()
    }
}

/// Extends the versions of a list by those of the `unread` appenders. An operation that read the
/// longest list and then appended must precede the others, whose order is unknown.
fn add_unread_versions(versions: &mut Vec<Version>, unread: BTreeSet<usize>) {
    // The readers are sorted, because reads are collected in the order of their operations.
    let readers = &versions.last().expect("the initial version exists").readers;
    let (next, rest): (Vec<usize>, _) =
        unread.into_iter().partition(|adder| readers.binary_search(adder).is_ok());
    versions.extend(next.into_iter().map(|writer| Version::written_by(vec![writer])));
    if !rest.is_empty() {
        versions.push(Version::written_by(rest));
    }
}

/// The version of a set that adds some elements, given the adders of each. An element appears
/// between the first invocation and the first return of its adders. So the adder that returns first
/// represents all of them, and its interval is widened to begin at that invocation.
fn version_added_by<'a>(
    elements: impl Iterator<Item = &'a Vec<usize>>,
    intervals: &mut [Interval],
) -> Version {
    let mut writers = Vec::new();
    for adders in elements {
        let first_to_return = adders.iter().min_by_key(|adder| intervals[**adder].latest);
        let writer = *first_to_return.expect("an added element has an adder");
        for &adder in adders {
            intervals[writer].earliest = intervals[writer].earliest.min(intervals[adder].earliest);
        }
        writers.push(writer);
    }
    Version::written_by(writers)
}

/// The set difference of two sorted slices.
fn without<'a>(elements: &[&'a str], others: &[&str]) -> Vec<&'a str> {
    elements.iter().copied().filter(|element| others.binary_search(element).is_err()).collect()
}

/// Lists the first few elements, and counts the rest.
fn listed(elements: &[&str]) -> String {
    /// The most elements to print.
    const SHOWN_MAX: usize = 5;
    let shown = elements[..elements.len().min(SHOWN_MAX)].join(", ");
    match elements.len().saturating_sub(SHOWN_MAX) {
        0 => shown,
        rest => format!("{shown} and {rest} more"),
    }
}
