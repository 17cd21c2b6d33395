//! Sets: what was added once and never taken away is there for every read that begins later.
//!
//! An element is a key that nobody may delete, or an element of a list that only grows. It is known
//! once its addition was acknowledged or anybody read it. A read that begins later, is not local,
//! and covers it must show it: if a read after that does, the first one was stale, otherwise the
//! element is lost. No element is there twice. Elements that no read covered later are counted, for
//! nobody knows whether they are there.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use detsim_reports::record::{Blob, CheckReport, History, KeyValue, Operation, Range};

use super::Checker;
use super::describe;
use super::fate::{Fate, fate, is_one_cluster, is_serializable_read};
use super::report::{Evidence, Report};
use super::steps::{DeletableKeys, Step, each_attempt, growing_lists, is_whole, list, taken};
use crate::model::Span;

/// A key, or an element of the list that it holds.
type Element<'a> = (&'a Blob, Option<&'a [u8]>);

/// What is known of an element.
#[derive(Clone, Copy, Debug)]
struct Known<'a> {
    /// From whose answer first.
    by: &'a Operation,
    /// The last read that showed it, and the last that should have.
    present: Option<&'a Operation>,
    absent: Option<&'a Operation>,
}

/// All elements that anybody added or read, each with a number and the first operation to return
/// from which it is known. Reads name them by number, for they show the same ones over and over.
#[derive(Default)]
struct Elements<'a> {
    numbers: BTreeMap<Element<'a>, usize>,
    firsts: Vec<&'a Operation>,
}

impl<'a> Elements<'a> {
    fn learn(&mut self, element: Element<'a>, operation: &'a Operation) -> usize {
        let number = *self.numbers.entry(element).or_insert(self.firsts.len());
        match self.firsts.get_mut(number) {
            Some(first) if operation.completed < first.completed => *first = operation,
            Some(_) => {}
            None => self.firsts.push(operation),
        }
        number
    }
}

/// What a read showed.
struct Look<'a> {
    operation: &'a Operation,
    range: &'a Range,
    /// By number.
    elements: Vec<usize>,
}

/// Checks all keys that nobody may delete.
pub(super) fn check(history: &History) -> CheckReport {
    let mut report = Report::new(Checker::SetFull);
    if !is_one_cluster(history) {
        report.not_checked("elements: replies come from several clusters");
        return report.finish();
    }
    let subjects = Subjects::of(history);
    let mut looks = Vec::new();
    let mut elements = Elements::default();
    let mut found = Vec::new();
    for operation in &history.operations {
        let Fate::Answered(reply) = fate(operation) else { continue };
        for step in taken(&operation.call, reply).steps {
            match step {
                Step::Put { put, .. } if !put.ignore_value => {
                    subjects.elements(&put.key, &put.value, &mut found);
                    found.drain(..).for_each(|it| _ = elements.learn(it, operation));
                }
                Step::Range { range, reply, .. } => {
                    twice(operation, &reply.kvs, &subjects, &mut report);
                    subjects.shown(range, &reply.kvs, &mut found);
                    let shown = found.drain(..).map(|it| elements.learn(it, operation)).collect();
                    if is_whole(range, reply) && !is_serializable_read(&operation.call) {
                        looks.push(Look { operation, range, elements: shown });
                    }
                }
                Step::Put { .. } | Step::Delete { .. } => {}
            }
        }
    }
    looks.sort_by_key(|look| look.operation.invoked);
    let known = follow(&looks, &elements);
    judge(&known, &mut report);
    report.checked(looks.len(), &format!("reads of {} elements", known.len()));
    report.finish()
}

/// Whose presence is owed: keys, and whether each holds a list that only grows.
struct Subjects<'a>(BTreeMap<&'a Blob, bool>);

impl<'a> Subjects<'a> {
    fn of(history: &'a History) -> Subjects<'a> {
        let mortal = DeletableKeys::of(history);
        let mut keys: BTreeSet<&Blob> = BTreeSet::new();
        for operation in &history.operations {
            each_attempt(&operation.call, &mut |attempt| {
                keys.insert(&attempt.put.key);
            });
        }
        keys.retain(|key| !mortal.holds(key));
        let lists = growing_lists(history, &mortal);
        Subjects(keys.into_iter().map(|key| (key, lists.contains(key))).collect())
    }

    fn is_list(&self, key: &Blob) -> bool {
        self.0.get(key).is_some_and(|is_list| *is_list)
    }

    /// The key, and what its list holds.
    fn elements(&self, key: &'a Blob, value: &'a Blob, found: &mut Vec<Element<'a>>) {
        let Some(is_list) = self.0.get(key) else { return };
        found.push((key, None));
        if *is_list {
            let items = list(value).unwrap_or_default();
            found.extend(items.into_iter().map(|item| (key, Some(item))));
        }
    }

    /// What a range shows.
    fn shown(&self, range: &Range, kvs: &'a [KeyValue], found: &mut Vec<Element<'a>>) {
        for kv in kvs {
            if range.keys_only && self.0.contains_key(&kv.key) {
                found.push((&kv.key, None));
            } else if !range.keys_only {
                self.elements(&kv.key, &kv.value, found);
            }
        }
    }
}

/// No key and no element of a list is there twice.
fn twice(operation: &Operation, kvs: &[KeyValue], subjects: &Subjects<'_>, report: &mut Report) {
    let mut keys = BTreeSet::new();
    for kv in kvs {
        let mut items = BTreeSet::new();
        let listed = subjects.is_list(&kv.key).then(|| list(&kv.value)).flatten();
        let again = listed.unwrap_or_default().into_iter().find(|item| !items.insert(*item));
        let what = match again {
            Some(item) => format!("element {} of {:?}", item.escape_ascii(), kv.key),
            None if !keys.insert(&kv.key) => format!("key {:?}", kv.key),
            None => continue,
        };
        let text = format!("{} shows {what} twice", describe::operation(operation));
        report.safety("duplicated-element", Evidence::of(&[operation]), text);
    }
}

/// Notes of every element which read showed it last, and which should have.
fn follow<'a>(looks: &[Look<'a>], elements: &Elements<'a>) -> Vec<(Element<'a>, Known<'a>)> {
    let unseen = |(element, number): (&Element<'a>, &usize)| {
        (*element, Known { by: elements.firsts[*number], present: None, absent: None })
    };
    let mut known: Vec<_> = elements.numbers.iter().map(unseen).collect();
    let numbers: Vec<usize> = elements.numbers.values().copied().collect();
    // Which look showed an element last, by number.
    let mut shown = vec![usize::MAX; known.len()];
    for (at, Look { operation, range, elements }) in looks.iter().enumerate() {
        elements.iter().for_each(|number| shown[*number] = at);
        let span = Span::new(&range.key, &range.range_end);
        let from = known.partition_point(|((key, _), _)| **key < range.key);
        for (((key, item), known), number) in known[from..].iter_mut().zip(&numbers[from..]) {
            if !span.holds(key) {
                break;
            }
            // What is learned at the moment of a read's invocation need not be in it.
            if (range.keys_only && item.is_some()) || known.by.completed >= operation.invoked {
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

/// Says of every element what became of it.
fn judge(known: &[(Element<'_>, Known<'_>)], report: &mut Report) {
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
                    "{} lacks {what}, which was known {:.3} ms before it was invoked, when {} \
                     returned; {}",
                    describe::operation(absent),
                    absent.invoked.since(known.by.completed).as_secs_f64() * 1e3,
                    describe::operation(known.by),
                    match found {
                        Some(found) => format!("op {} shows it again", found.id.0),
                        None => "no later read shows it".to_owned(),
                    }
                );
                let rule = if found.is_some() { "stale-element" } else { "lost-element" };
                latest = latest.max(absent.invoked.since(known.by.completed));
                report.safety(rule, Evidence::of(&[known.by, absent]), text);
            }
        }
    }
    report.checked(stable, "elements that every later read shows");
    report.checked(unread, "elements that no later read covered");
    if !latest.is_zero() {
        let what = "ms at most from knowing an element to a read without it";
        report.checked(latest.as_millis() as usize, what);
    }
}
