//! Finds the longest partial linearization of a non-linearizable history, as Porcupine shows it.
//!
//! This needs the search, which handles only registers and strings. A list is therefore translated
//! to a string that elements are appended to, and a set to one register per element.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::LongestOrder;

use super::{Access, CellAccess, Effects, Growth, History, Shape, states};

/// Sets are translated only up to this cost, which takes under a second. The cost of a read is the
/// square of the set's size: it becomes one access for each element, and each of those is compared
/// with the earlier ones when they are merged into steps.
const SET_COST_MAX: usize = 500_000_000;

/// The longest legal order, as indexes into the history. `None` if the search finds no operation
/// that is blocked, or if the history is of a set too large to search.
pub fn longest_order(history: &History) -> Option<LongestOrder<usize>> {
    let History { operations, effects } = history;
    match effects {
        Effects::States(initial, accesses) => states::longest_order(operations, accesses, initial),
        Effects::Growing(Shape::Lists, growths) => {
            let accesses: Vec<_> =
                growths.iter().map(|transaction| as_texts(transaction)).collect();
            states::longest_order(operations, &accesses, "")
        }
        Effects::Growing(Shape::Sets, growths) => {
            states::longest_order(operations, &as_registers(growths)?, "")
        }
    }
}

fn access(key: &str, access: Access) -> CellAccess {
    CellAccess { key: key.to_owned(), access, version: None }
}

/// Translates a transaction on lists to accesses of strings: first its reads without its own
/// appends, then one append for each list.
fn as_texts(growths: &[Growth]) -> Vec<CellAccess> {
    /// Appends cannot produce this text, because each appended element ends with a NUL.
    const IMPOSSIBLE: &str = "?";
    let mut own: BTreeMap<&str, String> = BTreeMap::new();
    let mut accesses = Vec::new();
    for growth in growths {
        match growth {
            Growth::Add(key, element) => {
                own.entry(key).or_default().extend([element.as_str(), "\0"])
            }
            Growth::Read(key, found) => {
                let text: String =
                    found.iter().flat_map(|element| [element.as_str(), "\0"]).collect();
                let before = text.strip_suffix(own.get(key.as_str()).map_or("", String::as_str));
                accesses.push(access(key, Access::Read(before.unwrap_or(IMPOSSIBLE).to_owned())));
            }
        }
    }
    accesses.extend(own.into_iter().map(|(key, text)| access(key, Access::Append(text))));
    accesses
}

/// Translates operations on sets to one register for each element. A read of a set reads the
/// registers of all elements that the set ever has. Returns `None` if that would cost too much.
fn as_registers(growths: &[Vec<Growth>]) -> Option<Vec<Vec<CellAccess>>> {
    /// The value of an element's register once it is in the set. Before that it is empty.
    const PRESENT: &str = "in";
    let mut sets: BTreeMap<&str, BTreeSet<&String>> = BTreeMap::new();
    let mut reads = 0_usize;
    for growth in growths.iter().flatten() {
        match growth {
            Growth::Add(key, element) => sets.entry(key).or_default().extend([element]),
            Growth::Read(key, found) => {
                reads += 1;
                sets.entry(key).or_default().extend(found);
            }
        }
    }
    let size = sets.values().map(BTreeSet::len).max()?;
    // An access costs at least as much as a thousand comparisons, because its register's name must
    // be built and looked up.
    if reads.saturating_mul(size).saturating_mul(size.max(1_000)) > SET_COST_MAX {
        return None;
    }
    let register = |key: &str, element: &str, kind| access(&format!("{key}\0{element}"), kind);
    let translate = |growth: &Growth| match growth {
        Growth::Add(key, element) => {
            vec![register(key, element, Access::Write(PRESENT.to_owned()))]
        }
        Growth::Read(key, found) => {
            let found: BTreeSet<&String> = found.iter().collect();
            let held =
                |element: &String| if found.contains(&element) { PRESENT } else { "" }.to_owned();
            sets[key.as_str()]
                .iter()
                .map(|element| register(key, element, Access::Read(held(element))))
                .collect()
        }
    };
    Some(growths.iter().map(|growths| growths.iter().flat_map(translate).collect()).collect())
}
