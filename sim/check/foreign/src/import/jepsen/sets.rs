//! Imports Jepsen's set operations, `:add` and `:read`. Counter histories use the same names, and
//! are told apart by reads that return numbers.

use std::collections::BTreeMap;

use super::super::edn::Edn;
use super::super::{KeyedAccess, by_key};
use super::keys::{self, Keyed};
use super::{Paired, Part, Wrong};
use crate::objects::{Effects, End, Growth, Shape};

/// The name of the only set in a history without keys.
const SET: &str = "set";

/// One part for each set. An error says what is not understood.
pub(super) fn parts(ops: &[Paired]) -> Result<Vec<Part>, Wrong> {
    let all = if has_pairs(ops) { keys::of_one(ops, SET) } else { keys::split(ops, SET)? };
    // How often each element may have been added to each set.
    let mut additions: BTreeMap<(&str, String), usize> = BTreeMap::new();
    for add in all.iter().filter(|keyed| !keyed.op.is_read() && keyed.op.end != End::Failed) {
        *additions.entry((&add.key, add.written()?.to_string())).or_default() += 1;
    }
    let mut growths = Vec::with_capacity(all.len());
    for keyed in &all {
        let key = keyed.key.clone();
        let (value, growth) = if keyed.op.is_read() {
            // A multiset shows an element as often as it was added, so such copies are dropped.
            // More copies than that stay, because they are a violation.
            let mut elements = elements(keyed)?;
            elements.sort_unstable();
            let kept = elements.chunk_by(String::eq).flat_map(|copies| {
                let added = additions.get(&(&key, copies[0].clone()));
                if added >= Some(&copies.len()) { &copies[..1] } else { copies }
            });
            (keyed.read()?, Growth::Read(key.clone(), kept.cloned().collect()))
        } else {
            let element = keyed.written()?;
            (element, Growth::Add(key.clone(), element.to_string()))
        };
        let text = format!("{} {value}", keyed.op.function);
        growths.push(KeyedAccess { key, operation: keyed.op.operation(text), access: growth });
    }
    Ok(by_key(growths, |growths| Effects::Growing(Shape::Sets, growths)))
}

/// Whether the history has a single set whose elements are pairs. Its additions would otherwise be
/// mistaken for `[key element]`.
fn has_pairs(ops: &[Paired]) -> bool {
    let reads = ops.iter().filter(|op| op.is_read() && op.key.is_none());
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
    Err(keyed.op.wrong(what))
}

/// Whether Clojure's `*print-length*` has truncated a collection.
pub(super) fn is_abridged(items: &[Edn]) -> bool {
    matches!(items.last(), Some(Edn::Word(word)) if word == "...")
}
