//! Compares the checkers with brute force on small random histories.

use std::collections::BTreeMap;

use crate::objects::*;
use detsim_kernel::seed::{Draw, Stream, Streams};

/// What every object holds, by key: elements of a list or a set, or one value.
type Contents = BTreeMap<String, Vec<String>>;

/// Applies an operation, and returns whether the result matches the recorded one.
type Step<'a> = &'a dyn Fn(&mut Contents, usize) -> bool;

/// Whether some order of the operations explains them.
fn has_order(operations: &[Operation], step: Step<'_>, held: &Contents, placed: u32) -> bool {
    let left = |index: &usize| placed & 1 << index == 0;
    let all = 0..operations.len();
    let required = all.clone().filter(left).filter(|it| operations[*it].end == End::Done);
    let Some(until) = required.map(|it| operations[it].returned).min() else { return true };
    let mut next = all.filter(left).filter(|it| operations[*it].invoked <= until);
    next.any(|index| {
        let mut held = held.clone();
        operations[index].end != End::Failed
            && step(&mut held, index)
            && has_order(operations, step, &held, placed | 1 << index)
    })
}

fn operations(rng: &mut Stream, count: usize) -> Vec<Operation> {
    let operation = |index: usize| {
        let invoked = rng.below(20);
        let end = match rng.below(8) {
            0 => End::Failed,
            1 | 2 => End::Unknown,
            _ => End::Done,
        };
        let returned = if end == End::Unknown { u64::MAX } else { invoked + 1 + rng.below(12) };
        Operation {
            process: index as u32,
            text: format!("operation {index}"),
            location: format!("line {index}"),
            invoked,
            returned,
            times: (invoked, returned),
            end,
        }
    };
    (0..count).map(operation).collect()
}

/// Compares checker and brute force on many histories, which must include valid and invalid ones.
fn agree(
    name: &str,
    draw: impl Fn(&mut Stream, &[Operation]) -> Effects,
    step: impl Fn(&Effects, &[Operation], &mut Contents, usize) -> bool,
) {
    let mut kept = 0;
    const SEEDS: u64 = 4_000;
    for seed in 0..SEEDS {
        let mut rng = Streams::new(seed).stream(name);
        let count = rng.within(2..=7) as usize;
        let operations = operations(&mut rng, count);
        let effects = draw(&mut rng, &operations);
        let in_order = |held: &mut Contents, index| step(&effects, &operations, held, index);
        let expected = has_order(&operations, &in_order, &Contents::new(), 0);
        let history = History { operations: operations.clone(), effects: effects.clone() };
        let judgement = judge(&history, 1_000_000);
        assert_eq!(
            judgement == Judgement::Linearizable,
            expected,
            "{name} seed {seed}: {history:#?}\n{judgement:?}"
        );
        kept += u64::from(expected);
    }
    assert!(kept > SEEDS / 20 && kept < SEEDS * 19 / 20, "{name}: {kept} of {SEEDS} are good");
}

fn touch(effects: &Effects, operations: &[Operation], held: &mut Contents, index: usize) -> bool {
    let Effects::States(initial, accesses) = effects else { panic!("they are of registers") };
    let is_observed = operations[index].end == End::Done;
    accesses[index].iter().all(|touch| {
        let held = held.entry(touch.key.clone()).or_insert_with(|| vec![initial.clone()]);
        let mut value = held.last().expect("there is the first one").clone();
        let fits = match &touch.access {
            Access::Read(found) => !is_observed || *found == value,
            Access::Write(new) => {
                value.clone_from(new);
                true
            }
            Access::Swap(old, new) => {
                let fits = *old == value;
                value.clone_from(new);
                fits
            }
            Access::FailedCas(old) => *old != value,
            Access::Append(more) => {
                value += more;
                true
            }
        };
        if !matches!(touch.access, Access::Read(_) | Access::FailedCas(_)) {
            held.push(value);
        }
        let now = held.len() as u64 - 1;
        let is_version = touch.version.is_none_or(|observed| observed == now);
        fits && (!is_observed || is_version)
    })
}

fn value(rng: &mut Stream) -> String {
    ["a", "b", "c"][rng.below(3) as usize].to_owned()
}

fn on(key: &str, access: Access) -> CellAccess {
    CellAccess { key: key.to_owned(), access, version: None }
}

#[test]
fn register_verdicts_match_brute_force() {
    let draw = |rng: &mut Stream, operations: &[Operation]| {
        let access = |operation: &Operation| match rng.below(9) {
            0..=3 => Access::Read(value(rng)),
            4 | 5 => Access::Write(value(rng)),
            6 if operation.end == End::Done => Access::FailedCas(value(rng)),
            _ => Access::Swap(value(rng), value(rng)),
        };
        let accesses = operations.iter().map(access).map(|access| vec![on("x", access)]).collect();
        Effects::States("a".to_owned(), accesses)
    };
    agree("registers", draw, touch);
}

#[test]
fn versioned_register_verdicts_match_brute_force() {
    let draw = |rng: &mut Stream, operations: &[Operation]| {
        let touch = |operation: &Operation| {
            let access = match rng.below(3) {
                0 => Access::Write(value(rng)),
                _ => Access::Read(value(rng)),
            };
            let is_observed = operation.end == End::Done && rng.below(4) > 0;
            let version = is_observed.then(|| match access {
                Access::Write(_) => rng.within(1..=2),
                _ => rng.below(3),
            });
            vec![CellAccess { key: "x".to_owned(), access, version }]
        };
        let accesses = operations.iter().map(touch).collect();
        Effects::States("a".to_owned(), accesses)
    };
    agree("versions", draw, touch);
}

#[test]
fn text_verdicts_match_brute_force() {
    let draw = |rng: &mut Stream, operations: &[Operation]| {
        let access = |_: &Operation| match rng.below(6) {
            0 | 1 => Access::Read((0..rng.below(4)).map(|_| value(rng)).collect()),
            2 => Access::Write(value(rng)),
            _ => Access::Append(value(rng)),
        };
        let accesses = operations.iter().map(access).map(|access| vec![on("x", access)]).collect();
        Effects::States(String::new(), accesses)
    };
    agree("texts", draw, touch);
}

#[test]
fn register_transaction_verdicts_match_brute_force() {
    let draw = |rng: &mut Stream, operations: &[Operation]| {
        let step = |rng: &mut Stream| {
            let key = ["x", "y"][rng.below(2) as usize];
            let is_read = rng.below(2) == 0;
            on(key, if is_read { Access::Read(value(rng)) } else { Access::Write(value(rng)) })
        };
        let steps = |_: &Operation| (0..rng.within(1..=3)).map(|_| step(rng)).collect();
        Effects::States("a".to_owned(), operations.iter().map(steps).collect())
    };
    agree("transactions", draw, touch);
}

fn grow(effects: &Effects, operations: &[Operation], held: &mut Contents, index: usize) -> bool {
    let Effects::Growing(shape, growths) = effects else { panic!("they grow") };
    growths[index].iter().all(|growth| match growth {
        Growth::Add(key, element) => {
            let held = held.entry(key.clone()).or_default();
            if *shape == Shape::Lists || !held.contains(element) {
                held.push(element.clone());
            }
            true
        }
        Growth::Read(key, found) => {
            let mut held = held.get(key).cloned().unwrap_or_default();
            let mut found = found.clone();
            if *shape == Shape::Sets {
                held.sort();
                found.sort();
            }
            operations[index].end != End::Done || held == found
        }
    })
}

#[test]
fn list_verdicts_match_brute_force() {
    let draw = |rng: &mut Stream, operations: &[Operation]| {
        let mut added: Vec<(String, String)> = Vec::new();
        let mut step = |rng: &mut Stream| {
            let key = ["x", "y"][rng.below(2) as usize].to_owned();
            if rng.below(2) == 0 {
                let element = added.len().to_string();
                added.push((key.clone(), element.clone()));
                return Growth::Add(key, element);
            }
            // Return most of the elements added so far.
            let found = added.iter().filter(|(of, _)| *of == key && rng.below(4) > 0);
            let found = found.map(|(_, element)| element.clone()).collect();
            Growth::Read(key, found)
        };
        let steps = |_: &Operation| (0..rng.within(1..=2)).map(|_| step(rng)).collect();
        Effects::Growing(Shape::Lists, operations.iter().map(steps).collect())
    };
    agree("lists", draw, grow);
}

#[test]
fn set_verdicts_match_brute_force() {
    let draw = |rng: &mut Stream, operations: &[Operation]| {
        let step = |_: &Operation| {
            let is_add = rng.below(2) == 0;
            vec![match is_add {
                true => Growth::Add("x".to_owned(), value(rng)),
                false => {
                    let found = ["a", "b", "c"].iter().filter(|_| rng.below(2) == 0);
                    Growth::Read("x".to_owned(), found.map(|it| (*it).to_owned()).collect())
                }
            }]
        };
        Effects::Growing(Shape::Sets, operations.iter().map(step).collect())
    };
    agree("sets", draw, grow);
}
