//! Finds the key of each Jepsen operation. A history has a single implicit key, or `:key` fields,
//! or values of the form `[key value]`, as `jepsen.independent` writes them.
//!
//! A pair may also be an ordinary value, so the form is inferred from the whole history.

use super::super::edn::Edn;
use super::{Paired, Wrong};
use crate::objects::End;

/// An operation on one object, with the key taken out of its values.
pub(super) struct Keyed<'a> {
    pub op: &'a Paired,
    pub key: String,
    pub requested: Edn,
    /// The completion's value, if it is `:ok`.
    pub answered: Option<Edn>,
}

impl Keyed<'_> {
    /// What a read returned; nil unless it is `:ok`. An `:ok` read with an argument is not
    /// understood, unless it returns that argument.
    pub fn read(&self) -> Result<&Edn, Wrong> {
        let Some(answered) = &self.answered else { return Ok(&Edn::Nil) };
        if !self.requested.is_default() && self.requested != *answered {
            return Err(self.op.wrong(format!("a read with the argument `{}`", self.requested)));
        }
        Ok(answered)
    }

    /// The value that an update wrote. The completion may supply that value, repeat it, or be a
    /// mere acknowledgement. Any other completion is not understood.
    pub fn written(&self) -> Result<&Edn, Wrong> {
        let is_acknowledgement = |value: &Edn| {
            matches!(value, Edn::Nil | Edn::Bool(true))
                || value.name().is_some_and(|name| name.eq_ignore_ascii_case("ok"))
        };
        let function = &self.op.function;
        match (&self.requested, &self.answered) {
            (Edn::Nil, None) if self.op.end == End::Unknown => {
                Err(self.op.wrong(format!("a `:{function}` of unknown outcome and unknown value")))
            }
            (requested, None) => Ok(requested),
            (requested, Some(answered))
                if requested == answered || is_acknowledgement(answered) =>
            {
                Ok(requested)
            }
            (Edn::Nil, Some(answered)) => Ok(answered),
            (requested, Some(answered)) => Err(self
                .op
                .wrong(format!("a `:{function}` of `{requested}` that returns `{answered}`"))),
        }
    }
}

/// Splits `[key value]`, or `[key old new]` of a compare-and-set.
fn split_value<'a>(op: &Paired, value: &'a Edn) -> Option<(&'a Edn, Edn)> {
    let is_swap = op.function == "cas";
    match value.list()? {
        [key, ..] if *key == Edn::Nil || key.is_collection() => None,
        // The pair of a compare-and-set is `[old new]`, unless it has the form `[key [old new]]`.
        [key, inner] if !is_swap || inner.list().is_some() => Some((key, inner.clone())),
        [key, old, new] if is_swap => Some((key, Edn::List(vec![old.clone(), new.clone()]))),
        _ => None,
    }
}

/// The operations of a history with one object, which is called `name`.
pub(super) fn of_one<'a>(ops: &'a [Paired], name: &str) -> Vec<Keyed<'a>> {
    ops.iter().map(|op| with_key(op, name.to_owned())).collect()
}

/// An operation whose values do not contain its key.
fn with_key(op: &Paired, key: String) -> Keyed<'_> {
    Keyed { op, key, requested: op.requested.clone(), answered: op.answered.clone() }
}

/// The operations with their keys. If the history has no keys, its only object is called `name`.
pub(super) fn split<'a>(ops: &'a [Paired], name: &str) -> Result<Vec<Keyed<'a>>, Wrong> {
    let has_key_field = ops.iter().any(|op| op.key.is_some());
    let has_updates = ops.iter().any(|op| !op.is_read());
    // The invocation of a read often lacks its key, so updates decide the form if there are any.
    let mut decisive = ops.iter().filter(|op| !op.is_read() || !has_updates);
    if !has_key_field && !decisive.any(|op| split_value(op, &op.requested).is_some()) {
        return Ok(of_one(ops, name));
    }
    let mut all = Vec::with_capacity(ops.len());
    for op in ops {
        let keyed = match &op.key {
            Some(key) => Some(with_key(op, key.to_string())),
            None if has_key_field => None,
            None => with_key_from_values(op),
        };
        match keyed {
            Some(keyed) => all.push(keyed),
            // These operations neither changed nor showed anything, so they need no key.
            None if op.end == End::Failed || (op.is_read() && op.end == End::Unknown) => {}
            None => {
                let what = "an operation that does not name exactly one key, although others do";
                return Err(op.wrong(what));
            }
        }
    }
    Ok(all)
}

/// Takes the key from the invocation or the completion; `None` if neither has one, or they differ.
fn with_key_from_values(op: &Paired) -> Option<Keyed<'_>> {
    let requested = split_value(op, &op.requested);
    let answered = op.answered.as_ref().and_then(|value| split_value(op, value));
    let (key, requested, answered) = match (requested, answered) {
        (Some((key, requested)), Some((same, answered))) if key == same => {
            (key, requested, Some(answered))
        }
        (Some((key, requested)), None) => (key, requested, op.answered.clone()),
        // A read may be invoked with nil or with its bare key, and return `[key value]`.
        (None, Some((key, answered))) if op.requested == Edn::Nil || op.requested == *key => {
            (key, Edn::Nil, Some(answered))
        }
        _ => return None,
    };
    Some(Keyed { op, key: key.to_string(), requested, answered })
}
