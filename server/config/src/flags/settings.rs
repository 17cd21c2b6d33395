//! A server's flag values, explicit or default.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::table::{Flag, TABLE};
use crate::CompatVersion;
use crate::value::{Value, ValueKind, parse};

/// A value for every flag of one etcd version.
///
/// The program, not the user, chooses which flag to read as which type, so a getter panics if the
/// flag has another type. The getters of numbers also panic if this version lacks the flag.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The etcd version whose flags these are.
    pub(super) compat: CompatVersion,
    values: BTreeMap<&'static str, Value>,
    explicit: BTreeSet<&'static str>,
    /// The feature gates that were set.
    pub(super) gates: BTreeMap<&'static str, bool>,
}

/// Looks up a flag of the given etcd version.
pub fn find(name: &str, compat: CompatVersion) -> Option<&'static Flag> {
    TABLE.iter().find(|flag| flag.name == name && flag.is_in(compat))
}

impl Settings {
    /// All defaults.
    pub fn defaults(compat: CompatVersion) -> Settings {
        let mut values = BTreeMap::new();
        for flag in TABLE.iter().filter(|flag| flag.is_in(compat)) {
            let value = match flag.kind {
                ValueKind::Ignored => continue,
                ValueKind::Urls | ValueKind::List | ValueKind::Set if flag.default.is_empty() => {
                    Value::List(Vec::new())
                }
                kind => parse(kind, flag.default)
                    .expect("defaults are valid")
                    .expect("a default is a value"),
            };
            values.insert(flag.name, value);
        }
        Settings { compat, values, ..Settings::default() }
    }

    /// Marks a flag as explicitly set.
    pub(super) fn mark_explicit(&mut self, name: &'static str) {
        self.explicit.insert(name);
    }

    /// Stores a value without marking its flag as explicitly set.
    pub(super) fn store(&mut self, name: &'static str, value: Value) {
        self.values.insert(name, value);
    }

    /// Whether the flag was given.
    pub fn is_explicit(&self, name: &str) -> bool {
        self.explicit.contains(name)
    }

    /// The names of the flags that were given, sorted.
    pub fn explicit(&self) -> impl Iterator<Item = &'static str> {
        self.explicit.iter().copied()
    }

    /// A flag's value, if this etcd has the flag.
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.values.get(name)
    }

    /// The value of a text flag; empty if this etcd does not have it.
    pub fn text(&self, name: &str) -> &str {
        match self.get(name) {
            Some(Value::Text(text)) => text,
            None => "",
            Some(other) => panic!("flag {name} is not a string: {other:?}"),
        }
    }

    /// The value of a list; empty if this etcd does not have it.
    pub fn list(&self, name: &str) -> &[String] {
        match self.get(name) {
            Some(Value::List(list)) => list,
            None => &[],
            Some(other) => panic!("flag {name} is not a list: {other:?}"),
        }
    }

    /// Whether a boolean is on; off if this etcd does not have it.
    pub fn is_on(&self, name: &str) -> bool {
        match self.get(name) {
            Some(Value::Bool(on)) => *on,
            None => false,
            Some(other) => panic!("flag {name} is not a boolean: {other:?}"),
        }
    }

    /// The value of an unsigned number.
    pub fn uint(&self, name: &str) -> u64 {
        match self.get(name) {
            Some(Value::Uint(value)) => *value,
            other => panic!("flag {name} is not an unsigned number: {other:?}"),
        }
    }

    /// The value of a signed number.
    pub fn int(&self, name: &str) -> i64 {
        match self.get(name) {
            Some(Value::Int(value)) => *value,
            other => panic!("flag {name} is not a number: {other:?}"),
        }
    }

    /// The value of a duration, in nanoseconds.
    pub fn nanos(&self, name: &str) -> i64 {
        match self.get(name) {
            Some(Value::Duration(nanos)) => *nanos,
            other => panic!("flag {name} is not a duration: {other:?}"),
        }
    }

    /// The value of a duration, or zero if it is negative.
    pub fn duration(&self, name: &str) -> Duration {
        Duration::from_nanos(self.nanos(name).max(0).unsigned_abs())
    }

    /// Chooses between a flag and its `experimental-` predecessor. The predecessor wins if it was
    /// set explicitly or if this version lacks the new flag.
    pub fn effective_flag(&self, name: &'static str) -> &'static str {
        let is_forerunner = |flag: &&Flag| flag.name.strip_prefix("experimental-") == Some(name);
        let forerunner = TABLE.iter().find(is_forerunner).map_or(name, |flag| flag.name);
        let has_name = self.values.contains_key(name);
        if !has_name || self.is_explicit(forerunner) { forerunner } else { name }
    }
}
