//! Finds the key of each Jepsen operation. A history has a single implicit key, or `:key` fields,
//! or values of the form `[key value]`, as `jepsen.independent` writes them.
//!
//! A pair may also be an ordinary value, so the form is inferred from the whole history.

use super::super::edn::Edn;
use super::{Done, Wrong};
use crate::objects::End;

/// An operation on one object, with the key taken out of its values.
pub(super) struct Keyed<'a> {
    pub done: &'a Done,
    pub key: String,
    pub requested: Edn,
    /// The completion's value, if it is `:ok`.
    pub answered: Option<Edn>,
}

impl Keyed<'_> {
    /// What a read returned; nil unless it is `:ok`.
    pub(crate) fn read(&self) -> Result<&Edn, Wrong> {
        let answered = self.answered.as_ref().unwrap_or(&self.requested);
        if !self.requested.is_default() && self.requested != *answered {
            return Err(self.done.wrong(format!("a read with the argument `{}`", self.requested)));
        }
        Ok(self.answered.as_ref().unwrap_or(&Edn::Nil))
    }

    /// The value that an update wrote. The completion may supply that value, repeat it, or be a
    /// mere acknowledgement.
    pub(crate) fn written(&self) -> Result<&Edn, Wrong> {
        let is_acknowledgement = |value: &Edn| {
            matches!(value, Edn::Nil | Edn::Bool(true))
                || value.name().is_some_and(|name| name.eq_ignore_ascii_case("ok"))
        };
        let function = &self.done.function;
        match (&self.requested, &self.answered) {
            (Edn::Nil, None) if self.done.end == End::Unknown => Err(self
                .done
                .wrong(format!("a `:{function}` of unknown outcome and unknown value"))),
            (requested, None) => Ok(requested),
            (requested, Some(answered))
                if requested == answered || is_acknowledgement(answered) =>
            {
                Ok(requested)
            }
            (Edn::Nil, Some(answered)) => Ok(answered),
            (requested, Some(answered)) => Err(self
                .done
                .wrong(format!("a `:{function}` of `{requested}` that returns `{answered}`"))),
        }
    }
}

/// Splits `[key value]`, or `[key old new]` of a compare-and-set.
fn tuple<'a>(done: &Done, value: &'a Edn) -> Option<(&'a Edn, Edn)> {
    let is_swap = done.function == "cas";
    match value.list()? {
        [key, ..] if *key == Edn::Nil || key.is_collection() => None,
        [key, inner] if !is_swap || inner.list().is_some() => Some((key, inner.clone())),
        [key, old, new] if is_swap => Some((key, Edn::List(vec![old.clone(), new.clone()]))),
        _ => None,
    }
}

/// The operations of a history with one object, which is called `name`.
pub(super) fn of_one<'a>(done: &'a [Done], name: &str) -> Vec<Keyed<'a>> {
    done.iter().map(|done| whole(done, name.to_owned())).collect()
}

/// An operation whose values do not contain its key.
fn whole(done: &Done, key: String) -> Keyed<'_> {
    Keyed { done, key, requested: done.requested.clone(), answered: done.answered.clone() }
}

/// The operations with their keys. If there are none, the only object is called `name`.
pub(super) fn split<'a>(done: &'a [Done], name: &str) -> Result<Vec<Keyed<'a>>, Wrong> {
    let has_field = done.iter().any(|done| done.key.is_some());
    let has_updates = done.iter().any(|done| !done.is_read());
    // The invocation of a read often lacks its key, so updates decide the form if there are any.
    let mut telling = done.iter().filter(|done| !done.is_read() || !has_updates);
    if !has_field && !telling.any(|done| tuple(done, &done.requested).is_some()) {
        return Ok(of_one(done, name));
    }
    let mut all = Vec::with_capacity(done.len());
    for done in done {
        let keyed = match &done.key {
            Some(key) => Some(whole(done, key.to_string())),
            None if has_field => None,
            None => independent(done),
        };
        match keyed {
            Some(keyed) => all.push(keyed),
            // These operations neither changed nor showed anything, so they need no key.
            None if done.end == End::Failed || done.is_read() && done.end == End::Unknown => {}
            None => {
                let what = "an operation that does not name exactly one key, although others do";
                return Err(done.wrong(what));
            }
        }
    }
    Ok(all)
}

/// Takes the key from the invocation or the completion; `None` if neither has one, or they differ.
fn independent(done: &Done) -> Option<Keyed<'_>> {
    let requested = tuple(done, &done.requested);
    let answered = done.answered.as_ref().and_then(|value| tuple(done, value));
    let (key, requested, answered) = match (requested, answered) {
        (Some((key, requested)), Some((same, answered))) if key == same => {
            (key, requested, Some(answered))
        }
        (Some((key, requested)), None) => (key, requested, done.answered.clone()),
        (None, Some((key, answered))) if done.requested == Edn::Nil || done.requested == *key => {
            (key, Edn::Nil, Some(answered))
        }
        _ => return None,
    };
    Some(Keyed { done, key: key.to_string(), requested, answered })
}
