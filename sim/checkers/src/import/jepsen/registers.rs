//! Registers: `:read`, `:write` and `:cas`, on one register or on independent keys (`[key value]`).
//! Also strings: `:get`, `:put` and `:append`.
//!
//! jepsen.etcd writes values as `[version value]`; these versions are checked too.

use super::super::by_key;
use super::super::edn::Edn;
use super::{Done, Part, Wrong};
use crate::objects::{Access, CellAccess, Effects};

/// The initial value of a register.
const EMPTY: &str = "nil";

/// The only register of a history without keys.
const REGISTER: &str = "register";

/// Each register's operations.
pub(super) fn parts(done: &[Done]) -> Result<Vec<Part>, Wrong> {
    let touches = done.iter().map(|done| {
        let (key, value) = keyed(done, done.value()).map_err(|what| (done.line, what))?;
        let (version, access) = access(&done.function, &value).map_err(|what| (done.line, what))?;
        let text = format!("{} {value}", done.function);
        Ok((key.clone(), done.operation(text), vec![CellAccess { key, access, version }]))
    });
    Ok(by_key(touches.collect::<Result<_, Wrong>>()?, |touches| {
        Effects::States(EMPTY.to_owned(), touches)
    }))
}

/// Each string's operations. Strings are initially empty.
pub(super) fn texts(done: &[Done]) -> Result<Vec<Part>, Wrong> {
    let touches = done.iter().map(|done| {
        let key = done.key.as_ref().map_or_else(|| "text".to_owned(), Edn::to_string);
        let content = |value: &Edn| match value {
            Edn::Text(text) => text.clone(),
            Edn::Nil => String::new(),
            value => value.to_string(),
        };
        let access = match done.function.as_str() {
            "get" => Access::Read(content(done.value())),
            "put" => Access::Write(content(&done.asked)),
            _ => Access::Append(content(&done.asked)),
        };
        let text = format!("{} {}", done.function, done.value());
        Ok((key.clone(), done.operation(text), vec![CellAccess { key, access, version: None }]))
    });
    Ok(by_key(touches.collect::<Result<_, Wrong>>()?, |touches| {
        Effects::States(String::new(), touches)
    }))
}

/// Splits the key off `[key value]`, or off `[key old new]` for a compare-and-set. A bare value or
/// `[old new]` belongs to the single register.
fn keyed(done: &Done, value: &Edn) -> Result<(String, Edn), String> {
    let is_pair = |value: &Edn| value.list().is_some_and(|items| items.len() == 2);
    let is_swap = done.function == "cas";
    match value.list() {
        _ if let Some(key) = &done.key => Ok((key.to_string(), value.clone())),
        Some([key, inner]) if !is_swap || is_pair(inner) => Ok((key.to_string(), inner.clone())),
        Some([key, old, new]) if is_swap => {
            Ok((key.to_string(), Edn::List(vec![old.clone(), new.clone()])))
        }
        Some([_, _]) | None => Ok((REGISTER.to_owned(), value.clone())),
        Some(_) => Err(format!("expected a value or `[key value]`, found `{value}`")),
    }
}

/// The version that an operation returned, and its access.
fn access(function: &str, value: &Edn) -> Result<(Option<u64>, Access), String> {
    let version = |version: &Edn| version.integer().and_then(|version| u64::try_from(version).ok());
    let is_pair = |value: &Edn| value.list().is_some_and(|items| items.len() == 2);
    let (version, value) = match value.list() {
        // `[old new]` looks like `[version value]`.
        Some([recorded, value]) if function != "cas" || is_pair(value) => {
            (version(recorded), value)
        }
        _ => (None, value),
    };
    let access = match (function, value.list()) {
        ("read", _) => Access::Read(value.to_string()),
        ("write", _) => Access::Write(value.to_string()),
        (_, Some([old, new])) => Access::Swap(old.to_string(), new.to_string()),
        _ => return Err(format!("expected `[old new]` to swap, found `{value}`")),
    };
    Ok((version, access))
}
