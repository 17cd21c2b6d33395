//! Registers: `:read`, `:write` and `:cas`. Also strings: `:get`, `:put` and `:append`.
//!
//! jepsen.etcd invokes updates with `[nil value]` and completes operations with `[version value]`;
//! these versions are checked too.

use super::super::edn::Edn;
use super::super::{KeyedAccess, by_key};
use super::keys::{self, Keyed};
use super::{Paired, Part, Wrong};
use crate::objects::{Access, CellAccess, Effects};

/// One part for each register. An error says what is not understood.
pub(super) fn parts(ops: &[Paired], initial: &str) -> Result<Vec<Part>, Wrong> {
    let mut all = keys::split(ops, "register")?;
    // The displayed values keep their versions.
    let texts: Vec<String> = all.iter().map(text).collect();
    let versions = if all.iter().any(is_versioned) {
        all.iter_mut().map(take_version).collect()
    } else {
        vec![None; all.len()]
    };
    let has_collections = all.iter().any(writes_collection);
    let mut accesses = Vec::with_capacity(all.len());
    for ((keyed, version), text) in all.iter().zip(versions).zip(texts) {
        let access = if keyed.op.is_read() {
            let read = keyed.read()?;
            // A map may show some of several registers, or the accounts of a bank.
            if matches!(read, Edn::Map(_)) || read.is_collection() && !has_collections {
                let what = "a read of a collection, which is not a register's value";
                return Err(keyed.op.wrong(what));
            }
            Access::Read(read.to_string())
        } else {
            update(keyed)?
        };
        accesses.push(access_of(keyed, text, access, version));
    }
    Ok(by_key(accesses, |accesses| Effects::States(initial.to_owned(), accesses)))
}

/// Whether an operation is invoked with jepsen.etcd's `[nil value]`.
fn is_versioned(keyed: &Keyed<'_>) -> bool {
    let Some([Edn::Nil, inner]) = keyed.requested.list() else { return false };
    // A compare-and-set from nil to a plain value has the same shape.
    keyed.op.function != "cas" || inner.is_collection()
}

/// Whether an operation is an update with a collection as its old or new value.
fn writes_collection(keyed: &Keyed<'_>) -> bool {
    match keyed.requested.list() {
        Some(pair) if keyed.op.function == "cas" => pair.iter().any(Edn::is_collection),
        _ => !keyed.op.is_read() && keyed.requested.is_collection(),
    }
}

/// The access of a write or a compare-and-set.
fn update(keyed: &Keyed<'_>) -> Result<Access, Wrong> {
    let written = keyed.written()?;
    match (keyed.op.function.as_str(), written.list()) {
        ("cas", Some([old, new])) => Ok(Access::Swap(old.to_string(), new.to_string())),
        ("cas", _) => Err(keyed
            .op
            .wrong(format!("a `:cas` whose value is `{written}` instead of `[old new]`"))),
        _ => Ok(Access::Write(written.to_string())),
    }
}

/// Removes the versions from an operation's values, and returns the version in the completion.
///
/// A value that is not a pair, such as the nil with which a read is invoked, stays as it is. A
/// version that is not a natural number counts as unrecorded, so it is not checked.
fn take_version(keyed: &mut Keyed<'_>) -> Option<u64> {
    let take = |value: &mut Edn| {
        let [version, inner] = value.list()? else { return None };
        let version = version.integer().and_then(|version| u64::try_from(version).ok());
        *value = inner.clone();
        version
    };
    take(&mut keyed.requested);
    take(keyed.answered.as_mut()?)
}

/// Whether `:get`, `:put` and `:append` work on strings, and not on other values. One append, or
/// one completion with a string or `[key string]`, decides this for the whole history.
pub(super) fn are_strings(ops: &[Paired]) -> bool {
    let is_string =
        |value: &Edn| matches!(value.list().and_then(<[_]>::last).unwrap_or(value), Edn::Text(_));
    ops.iter().any(|op| op.function == "append" || op.answered.iter().any(is_string))
}

/// One part for each string. Nil stands for the empty string.
pub(super) fn strings(ops: &[Paired], initial: &str) -> Result<Vec<Part>, Wrong> {
    let mut accesses = Vec::with_capacity(ops.len());
    for keyed in &keys::split(ops, "text")? {
        let content = |value: &Edn| match value {
            Edn::Text(text) => Ok(text.clone()),
            Edn::Nil => Ok(String::new()),
            Edn::Integer(number) => Ok(number.to_string()),
            _ => Err(keyed
                .op
                .wrong(format!("a `:{}` whose value is not a string", keyed.op.function))),
        };
        let access = match keyed.op.function.as_str() {
            "get" => Access::Read(content(keyed.read()?)?),
            "put" => Access::Write(content(keyed.written()?)?),
            _ => Access::Append(content(keyed.written()?)?),
        };
        accesses.push(access_of(keyed, text(keyed), access, None));
    }
    // The user writes the initial value as the history would, in quotes. `content` has none.
    let initial = initial.trim_matches('"');
    Ok(by_key(accesses, |accesses| Effects::States(initial.to_owned(), accesses)))
}

/// How an operation is displayed. A read shows the value of its completion, and so does an update
/// that completes with a collection, which may include a version. Others show their invocation's.
fn text(keyed: &Keyed<'_>) -> String {
    let value =
        keyed.answered.as_ref().filter(|answer| keyed.op.is_read() || answer.is_collection());
    format!("{} {}", keyed.op.function, value.unwrap_or(&keyed.requested))
}

fn access_of(
    keyed: &Keyed<'_>,
    text: String,
    access: Access,
    version: Option<u64>,
) -> KeyedAccess<CellAccess> {
    let access = CellAccess { key: keyed.key.clone(), access, version };
    KeyedAccess { key: keyed.key.clone(), operation: keyed.op.operation(text), access }
}
