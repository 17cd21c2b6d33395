//! Numbers the values of a history's registers and strings, for the linearizability search.
//!
//! Values that no operation observes are indistinguishable, so they share one number, `UNOBSERVED`.
//! The exception is a string that appends can extend to an observed one.

use std::collections::BTreeMap;
use std::ops::Range;

/// A value, by its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Value(pub u32);

/// Any value that was not observed and cannot become an observed one.
pub(super) const UNOBSERVED: Value = Value(0);

impl Value {
    /// The value at an index of `Values::observed`. These numbers begin after `UNOBSERVED`.
    fn at(index: usize) -> Value {
        Value(index as u32 + 1)
    }
}

/// A cell's content as recorded in the history.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Content {
    /// How often a register was written.
    Version(u64),
    /// The value of a register, or the content of a string.
    Text(String),
}

/// All values of a history.
pub(super) struct Values {
    /// The observed contents, sorted by cell and content. Values are numbered from 1 in this order.
    observed: Vec<(usize, Content)>,
    /// Unobserved prefixes of observed texts. Their numbers follow those of the observed values.
    prefixes: Vec<String>,
    /// The number of each prefix in `prefixes`, by its cell and text.
    prefix_numbers: BTreeMap<(usize, String), Value>,
    /// For each value, the half-open range of observed values reachable from it by appends alone.
    reach: Vec<Range<u32>>,
    /// The results of `append`, by its value and the number of its text.
    appended: BTreeMap<(Value, u32), Value>,
    /// Whether texts are appended to.
    has_appends: bool,
}

impl Values {
    /// Numbers the observed contents, given in any order with their cells. Prefixes are told apart
    /// only if the history `has_appends`.
    pub fn new(mut observed: Vec<(usize, Content)>, has_appends: bool) -> Values {
        observed.sort_unstable();
        observed.dedup();
        let mut values = Values {
            observed,
            prefixes: Vec::new(),
            prefix_numbers: BTreeMap::new(),
            // The first entry is that of `UNOBSERVED`, which reaches nothing.
            reach: vec![Range::default()],
            appended: BTreeMap::new(),
            has_appends,
        };
        for index in 0..values.observed.len() {
            let reach = match &values.observed[index] {
                (cell, Content::Text(text)) if has_appends => values.beginning_with(*cell, text),
                _ => Value::at(index).0..Value::at(index + 1).0,
            };
            values.reach.push(reach);
        }
        values
    }

    /// The number of observed values, plus one for `UNOBSERVED`.
    pub fn count(&self) -> usize {
        self.observed.len() + 1
    }

    /// The cell and the content of an observed value; `None` for `UNOBSERVED` and for a prefix.
    pub fn entry(&self, value: Value) -> Option<&(usize, Content)> {
        self.observed.get((value.0 as usize).checked_sub(1)?)
    }

    /// The half-open range of a cell's observed values that start with `text`.
    fn beginning_with(&self, cell: usize, text: &str) -> Range<u32> {
        // Within a cell, versions sort before texts.
        let is_before = |(its_cell, content): &(usize, Content)| match content {
            Content::Text(observed) => (*its_cell, observed.as_str()) < (cell, text),
            Content::Version(_) => *its_cell <= cell,
        };
        let first = self.observed.partition_point(is_before);
        let begins = |(its_cell, content): &(usize, Content)| {
            *its_cell == cell
                && matches!(content, Content::Text(observed) if observed.starts_with(text))
        };
        let count = self.observed[first..].partition_point(begins);
        Value::at(first).0..Value::at(first + count).0
    }

    /// The number of a cell's content. A prefix of an observed text gets one at its first use.
    pub fn intern(&mut self, cell: usize, content: &Content) -> Value {
        let found = self
            .observed
            .binary_search_by(|(its_cell, observed)| (*its_cell, observed).cmp(&(cell, content)));
        match (found, content) {
            (Ok(index), _) => Value::at(index),
            (Err(_), Content::Text(text)) if self.has_appends => self.intern_prefix(cell, text),
            _ => UNOBSERVED,
        }
    }

    /// The number of an unobserved text; `UNOBSERVED` unless it is a prefix of an observed one.
    fn intern_prefix(&mut self, cell: usize, text: &str) -> Value {
        let reach = self.beginning_with(cell, text);
        if reach.is_empty() {
            return UNOBSERVED;
        }
        let key = (cell, text.to_owned());
        if let Some(&known) = self.prefix_numbers.get(&key) {
            return known;
        }
        let value = Value(self.reach.len() as u32);
        self.reach.push(reach);
        self.prefixes.push(text.to_owned());
        self.prefix_numbers.insert(key, value);
        value
    }

    /// The value after appending `text` to a cell that holds `value`. Results are cached by
    /// `text_number`, so different texts must have different numbers.
    pub fn append(&mut self, cell: usize, value: Value, text_number: u32, text: &str) -> Value {
        if value == UNOBSERVED {
            return UNOBSERVED;
        }
        if let Some(&known) = self.appended.get(&(value, text_number)) {
            return known;
        }
        let longer = match self.entry(value) {
            Some((_, Content::Text(before))) => format!("{before}{text}"),
            Some((_, Content::Version(_))) => return UNOBSERVED,
            None => format!("{}{text}", self.prefixes[value.0 as usize - self.count()]),
        };
        let longer = self.intern(cell, &Content::Text(longer));
        self.appended.insert((value, text_number), longer);
        longer
    }

    /// The version after this one, or `UNOBSERVED` if that has no number. The versions that were
    /// given to [`Self::new`] must have no gaps.
    pub fn next(&self, value: Value) -> Value {
        let next = Value(value.0 + 1);
        match (self.entry(value), self.entry(next)) {
            (Some((cell, Content::Version(_))), Some((next_cell, _))) if cell == next_cell => next,
            _ => UNOBSERVED,
        }
    }

    /// The numbers of the observed values that `value` is, or can become by appends alone.
    pub fn reach(&self, value: Value) -> Range<u32> {
        self.reach[value.0 as usize].clone()
    }
}
