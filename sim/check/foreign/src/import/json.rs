//! Splits a JSON file into records: either concatenated values, or the items of one array.

use std::path::Path;

use serde_json::{Deserializer, Value};

use super::ImportError;

/// One operation, event or watch of a file.
pub(super) struct Record {
    /// The line on which the record begins, or on which its enclosing array begins.
    pub line: usize,
    /// The record's 1-based position in its array, if it is in one.
    nth: Option<usize>,
    pub value: Value,
}

impl Record {
    /// The record's location, for messages.
    pub fn location(&self) -> String {
        self.nth.map_or_else(|| format!("line {}", self.line), |nth| format!("operation {nth}"))
    }

    /// An error at this record.
    pub fn wrong(&self, path: &Path, what: impl std::fmt::Display) -> ImportError {
        let what = match self.nth {
            Some(nth) => format!("operation {nth}: {what}"),
            None => what.to_string(),
        };
        ImportError::new(path, Some(self.line), what)
    }
}

/// The records of a file.
pub(super) fn records(path: &Path, text: &str) -> Result<Vec<Record>, ImportError> {
    let mut values = Deserializer::from_str(text).into_iter::<Value>();
    let mut records = Vec::new();
    let mut line = 1;
    let mut counted = 0;
    loop {
        let start = text.len() - text[values.byte_offset()..].trim_start().len();
        line += text[counted..start].matches('\n').count();
        counted = start;
        match values.next() {
            None => return Ok(records),
            Some(Ok(Value::Array(items))) => {
                let record = |(value, nth)| Record { line, nth: Some(nth), value };
                records.extend(items.into_iter().zip(1..).map(record));
            }
            Some(Ok(value)) => records.push(Record { line, nth: None, value }),
            Some(Err(error)) => return Err(ImportError::new(path, Some(error.line()), error)),
        }
    }
}

/// Whether a value is what Go writes for a field that was never set.
pub(super) fn is_default(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is) => !is,
        Value::Number(number) => number.as_i64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_default),
    }
}

/// Looks up a field, ignoring case, as Go does.
pub(super) fn field<'a>(of: &'a Value, name: &str) -> Option<&'a Value> {
    let fields = of.as_object()?;
    fields.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

/// The names of an object's fields that are set and are not `known`.
pub(super) fn other_fields<'a>(of: &'a Value, known: &'a [&str]) -> impl Iterator<Item = &'a str> {
    let is_other = |(name, value): &(&String, &Value)| {
        !known.iter().any(|known| known.eq_ignore_ascii_case(name)) && !is_default(value)
    };
    of.as_object().into_iter().flatten().filter(is_other).map(|(name, _)| name.as_str())
}
