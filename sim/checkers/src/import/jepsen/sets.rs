//! Sets: `:add` and `:read`, on one set or on independent sets (`[key element]`).

use super::super::by_key;
use super::super::edn::Edn;
use super::{Completion, Done, Part, Wrong};
use crate::objects::{Effects, Growth, Shape};

/// The only set of a history without keys.
const SET: &str = "set";

/// Each set's operations.
pub(super) fn parts(done: &[Done]) -> Result<Vec<Part>, Wrong> {
    let mut adds = done.iter().filter(|done| done.function == "add");
    let is_keyed = adds.all(|add| add.asked.list().is_some_and(|pair| pair.len() == 2));
    let growths = done.iter().map(|done| {
        let wrong = |what: String| (done.line, what);
        let (set, value) = match (done.value(), done.value().list()) {
            (value, _) if !is_keyed => (SET.to_owned(), value),
            (_, Some([key, inner])) => (key.to_string(), inner),
            (value, _) => return Err(wrong(format!("expected `[key value]`, found `{value}`"))),
        };
        let growth = match done.function.as_str() {
            "add" => vec![Growth::Add(set.clone(), value.to_string())],
            "read" if !matches!(done.completion, Completion::Ok(_)) => Vec::new(),
            "read" => vec![Growth::Read(set.clone(), elements(value).map_err(wrong)?)],
            other => return Err(wrong(format!("`:{other}` is not a set operation"))),
        };
        let text = format!("{} {value}", done.function);
        Ok((set, done.operation(text), growth))
    });
    Ok(by_key(growths.collect::<Result<_, Wrong>>()?, |growths| {
        Effects::Growing(Shape::Sets, growths)
    }))
}

fn elements(recorded: &Edn) -> Result<Vec<String>, String> {
    match recorded {
        Edn::Nil => Ok(Vec::new()),
        Edn::List(items) => Ok(items.iter().map(Edn::to_string).collect()),
        recorded => Err(format!("expected a set, found `{recorded}`")),
    }
}
