//! Sets: an element that was added and never removed must be in every later read.
//!
//! An element is a key that nothing may delete, or an item of an append-only list. It is known once
//! its addition is acknowledged or a read returns it. Every later linearizable read that covers it
//! must return it. If one does not, the read is stale if the element reappears, and otherwise the
//! element is lost. No element appears twice. Elements that no later read covers are only counted,
//! since their presence is unknown.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use detsim_record::words::counted;
use detsim_record::{Blob, CheckReport, History, KeyValue, Operation, Range, Rule};

use crate::check::Checker;
use crate::check::obligations;
use crate::check::report::{Evidence, Report};
use crate::check::support::completion::{Completion, completion, is_one_cluster};
use crate::check::support::describe;
use crate::check::support::steps::{
    DeletableKeys, Step, each_attempt, growing_lists, is_whole, items, list, repeated, taken,
};
use crate::model::Span;

/// A key, or an element of the list that it holds.
type Element<'a> = (&'a Blob, Option<&'a [u8]>);

/// The observations of an element.
#[derive(Clone, Copy, Debug)]
struct Observations<'a> {
    /// The first operation whose reply showed that the element exists.
    by: &'a Operation,
    /// The last read that returned the element, and the last that missed it.
    present: Option<&'a Operation>,
    absent: Option<&'a Operation>,
}

/// All elements added or read, each with a number and the first operation to reveal it. Reads refer
/// to elements by number, since they return the same ones many times.
struct Elements<'a> {
    /// The keys to check.
    sets: BTreeMap<&'a Blob, SetKey<'a>>,
    firsts: Vec<&'a Operation>,
}

/// A key that nothing may delete, with the numbers of its elements.
#[derive(Default)]
struct SetKey<'a> {
    /// It holds an append-only list.
    is_list: bool,
    own: Option<usize>,
    items: BTreeMap<&'a [u8], usize>,
    /// The last item seen at each position. The next list mostly repeats them.
    recent: Vec<(&'a [u8], usize)>,
}

impl<'a> Elements<'a> {
    fn of(history: &'a History) -> Elements<'a> {
        let mortal = DeletableKeys::of(history);
        let mut sets: BTreeMap<&Blob, SetKey<'_>> = BTreeMap::new();
        for operation in &history.operations {
            each_attempt(&operation.call, &mut |attempt| {
                sets.entry(&attempt.put.key).or_default();
            });
        }
        let lists = growing_lists(history, &mortal);
        sets.retain(|key, set| {
            set.is_list = lists.contains(key);
            !mortal.holds(key)
        });
        Elements { sets, firsts: Vec::new() }
    }

    /// Notes that an operation shows a key, and the items of its list if `value` is given. Adds
    /// their numbers to `shown`.
    fn learn(
        &mut self,
        (key, value): (&Blob, Option<&'a Blob>),
        operation: &'a Operation,
        shown: &mut Vec<usize>,
    ) {
        let Some(set) = self.sets.get_mut(key) else { return };
        let firsts = &mut self.firsts;
        let from = shown.len();
        let mut new = || {
            firsts.push(operation);
            firsts.len() - 1
        };
        shown.push(*set.own.get_or_insert_with(&mut new));
        let listed = value.filter(|_| set.is_list).and_then(items);
        for (at, item) in listed.into_iter().flatten().enumerate() {
            if set.recent.get(at).is_none_or(|(recent, _)| *recent != item) {
                set.recent.truncate(at);
                set.recent.push((item, *set.items.entry(item).or_insert_with(&mut new)));
            }
            shown.push(set.recent[at].1);
        }
        for &number in &shown[from..] {
            if operation.completion() < firsts[number].completion() {
                firsts[number] = operation;
            }
        }
    }

    /// Every element with its number, ascending.
    fn all(&self) -> impl Iterator<Item = (Element<'a>, usize)> {
        self.sets.iter().flat_map(|(&key, set)| {
            let own = set.own.map(|number| ((key, None), number));
            let items = set.items.iter();
            own.into_iter().chain(items.map(move |(item, number)| ((key, Some(*item)), *number)))
        })
    }

    fn is_list(&self, key: &Blob) -> bool {
        self.sets.get(key).is_some_and(|set| set.is_list)
    }
}

/// The result of a read.
struct SetRead<'a> {
    operation: &'a Operation,
    range: &'a Range,
    /// The numbers of the elements returned.
    elements: Vec<usize>,
}

/// Checks all keys that nothing may delete.
pub(in crate::check) fn check(history: &History) -> CheckReport {
    let mut report = Report::new(Checker::SetFull);
    if !is_one_cluster(history) {
        report.not_checked("set elements: replies come from several clusters");
        return report.finish();
    }
    let mut elements = Elements::of(history);
    let (mut looks, mut shown) = (Vec::new(), Vec::new());
    for operation in &history.operations {
        let Completion::Answered(reply) = completion(operation) else { continue };
        for step in taken(&operation.call, reply).steps {
            shown.clear();
            match step {
                Step::Put { put, .. } if !put.ignore_value => {
                    elements.learn((&put.key, Some(&put.value)), operation, &mut shown);
                }
                Step::Range { range, reply, .. } => {
                    for kv in &reply.kvs {
                        let value = (!range.keys_only).then_some(&kv.value);
                        elements.learn((&kv.key, value), operation, &mut shown);
                    }
                    shown.sort_unstable();
                    if !shown.is_sorted_by(usize::lt) || repeated(&reply.kvs).is_some() {
                        twice(operation, &reply.kvs, &elements, &mut report);
                    }
                    if is_whole(range, reply) && !operation.call.is_serializable_read() {
                        looks.push(SetRead { operation, range, elements: shown.clone() });
                    }
                }
                Step::Put { .. } | Step::Delete { .. } => {}
            }
        }
    }
    looks.sort_by_cached_key(|look| look.operation.invoked);
    let known = follow(&looks, &elements);
    judge(&known, &mut report);
    report.checked(
        obligations::SET_READS,
        looks.len(),
        &format!("reads of {}", counted(known.len(), "elements")),
    );
    report.finish()
}

/// Reports the keys and list items that a read returns twice.
fn twice(operation: &Operation, kvs: &[KeyValue], elements: &Elements<'_>, report: &mut Report) {
    let mut keys = BTreeSet::new();
    for kv in kvs {
        let mut items = BTreeSet::new();
        let listed = elements.is_list(&kv.key).then(|| list(&kv.value)).flatten();
        let again = listed.unwrap_or_default().into_iter().find(|item| !items.insert(*item));
        let what = match again {
            Some(item) => format!("element {} of {:?}", item.escape_ascii(), kv.key),
            None if !keys.insert(&kv.key) => format!("key {:?}", kv.key),
            None => continue,
        };
        let text = format!("{} shows {what} twice", describe::operation(operation));
        report.find(Rule::DuplicatedElement, Evidence::of(&[operation]), text);
    }
}

/// Finds, for each element, the last read that returned it and the last that missed it.
fn follow<'a>(
    looks: &[SetRead<'a>],
    elements: &Elements<'a>,
) -> Vec<(Element<'a>, Observations<'a>)> {
    let unseen = |(element, number): (Element<'a>, usize)| {
        let by = elements.firsts[number];
        ((element, Observations { by, present: None, absent: None }), number)
    };
    let (mut known, numbers): (Vec<_>, Vec<_>) = elements.all().map(unseen).unzip();
    // The last read that returned each element, by element number.
    let mut shown = vec![usize::MAX; known.len()];
    for (at, SetRead { operation, range, elements }) in looks.iter().enumerate() {
        elements.iter().for_each(|number| shown[*number] = at);
        let span = Span::new(&range.key, &range.range_end);
        let from = known.partition_point(|((key, _), _)| **key < range.key);
        for (((key, item), known), number) in known[from..].iter_mut().zip(&numbers[from..]) {
            if !span.holds(key) {
                break;
            }
            // An element that becomes known exactly at the read's invocation may be missing.
            if (range.keys_only && item.is_some()) || !known.by.precedes(operation) {
                continue;
            }
            match shown[*number] == at {
                true => known.present = Some(operation),
                false => known.absent = Some(operation),
            }
        }
    }
    known
}

/// Classifies each element as stable, unread, stale or lost.
fn judge(known: &[(Element<'_>, Observations<'_>)], report: &mut Report) {
    let (mut stable, mut unread, mut latest) = (0, 0, Duration::ZERO);
    for ((key, item), known) in known {
        match (known.present, known.absent) {
            (Some(_), None) => stable += 1,
            (None, None) => unread += 1,
            (present, Some(absent)) => {
                let found = present.filter(|present| present.invoked > absent.invoked);
                let what = match item {
                    Some(item) => format!("element {} of {key:?}", item.escape_ascii()),
                    None => format!("key {key:?}"),
                };
                let text = format!(
                    "{} lacks {what}, which was known to exist {:.3} ms before this read was \
                     invoked, when {} returned; {}",
                    describe::operation(absent),
                    absent.invoked.since(known.by.completed).as_secs_f64() * 1e3,
                    describe::operation(known.by),
                    match found {
                        Some(found) => format!("op {} shows it again", found.id.0),
                        None => "no later read shows it".to_owned(),
                    }
                );
                let rule = if found.is_some() { Rule::StaleElement } else { Rule::LostElement };
                latest = latest.max(absent.invoked.since(known.by.completed));
                report.find(rule, Evidence::of(&[known.by, absent]), text);
            }
        }
    }
    report.note(stable, "set elements that every later read returned");
    report.note(unread, "set elements that no client tried to read afterwards");
    if !latest.is_zero() {
        let what = "ms was the longest time from confirming an element to a read that lacked it";
        report.note(latest.as_millis() as usize, what);
    }
}
