//! Imports Jepsen's set operations, `:add` and `:read`. Counter histories use the same names, and
//! are told apart by reads that return numbers.

use std::collections::{BTreeMap, BTreeSet};

use super::super::edn::Edn;
use super::super::{KeyedAccess, by_key};
use super::keys::{self, Keyed};
use super::{Done, Part, Wrong};
use crate::objects::{Effects, Growth, Shape};

/// The name of the only set in a history without keys.
const SET: &str = "set";

/// One part for each set.
pub(super) fn parts(done: &[Done]) -> Result<Vec<Part>, Wrong> {
    let all = if has_pairs(done) { keys::of_one(done, SET) } else { keys::split(done, SET)? };
    let mut adds: BTreeMap<(&str, String), usize> = BTreeMap::new();
    for add in all.iter().filter(|it| !it.done.is_read()) {
        *adds.entry((&add.key, add.written()?.to_string())).or_default() += 1;
    }
    adds.retain(|_, times| *times > 1);
    let mut growths = Vec::with_capacity(all.len());
    for keyed in &all {
        let key = keyed.key.clone();
        let (value, growth) = if keyed.done.is_read() {
            // A multiset shows an element as often as it was added, so drop the repeats of elements
            // that were added several times.
            let mut seen = BTreeSet::new();
            let mut elements = elements(keyed)?;
            if !adds.is_empty() {
                let is_repeated =
                    |element: &String| adds.contains_key(&(key.as_str(), element.clone()));
                elements.retain(|it| !is_repeated(it) || seen.insert(it.clone()));
            }
            (keyed.read()?, Growth::Read(key.clone(), elements))
        } else {
            (keyed.written()?, Growth::Add(key.clone(), keyed.written()?.to_string()))
        };
        let text = format!("{} {value}", keyed.done.function);
        growths.push(KeyedAccess { key, operation: keyed.done.operation(text), access: growth });
    }
    Ok(by_key(growths, |growths| Effects::Growing(Shape::Sets, growths)))
}

/// Whether the history has a single set whose elements are pairs. Its additions would otherwise be
/// mistaken for `[key element]`.
fn has_pairs(done: &[Done]) -> bool {
    let reads = done.iter().filter(|done| done.is_read() && done.key.is_none());
    reads.filter_map(|read| read.answered.as_ref()).any(|read| match read {
        Edn::List(items) | Edn::Set(items) => items.first().is_some_and(Edn::is_collection),
        _ => false,
    })
}

/// The elements that a read returned.
fn elements(keyed: &Keyed<'_>) -> Result<Vec<String>, Wrong> {
    let what = match keyed.read()? {
        Edn::Nil => return Ok(Vec::new()),
        Edn::List(items) | Edn::Set(items) if !is_abridged(items) => {
            return Ok(items.iter().map(Edn::to_string).collect());
        }
        Edn::Integer(_) => {
            "`:add` with reads of numbers: a counter, which is not a supported model"
        }
        _ => "`:add` with a read that is not a whole set",
    };
    Err(keyed.done.wrong(what))
}

/// Whether Clojure's `*print-length*` has truncated a collection.
pub(super) fn is_abridged(items: &[Edn]) -> bool {
    matches!(items.last(), Some(Edn::Word(word)) if word == "...")
}
