//! JSON as Go's encoder writes it.

use std::io;

use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};

/// Formats a list of strings for a log line.
pub fn list(texts: &[String]) -> String {
    to_json(&texts)
}

/// Serializes a value with Go's escapes for HTML. Numbers are formatted as in `serde_json`.
///
/// # Panics
///
/// If the value has no JSON form, as when the keys of a map are lists.
pub fn to_json(value: &impl Serialize) -> String {
    let mut bytes = Vec::new();
    let mut serializer = Serializer::with_formatter(&mut bytes, GoEscapes);
    value.serialize(&mut serializer).expect("texts, numbers and lists always have a JSON form");
    String::from_utf8(bytes).expect("JSON is UTF-8")
}

/// Adds Go's escaping of characters that are unsafe in HTML.
struct GoEscapes;

impl Formatter for GoEscapes {
    fn write_string_fragment<W: ?Sized + io::Write>(
        &mut self,
        writer: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        let mut rest = fragment;
        while let Some(at) = rest.find(['<', '>', '&', '\u{2028}', '\u{2029}']) {
            let (plain, tail) = rest.split_at(at);
            let special = tail.chars().next().expect("found at this place");
            writer.write_all(plain.as_bytes())?;
            write!(writer, "\\u{:04x}", u32::from(special))?;
            rest = &tail[special.len_utf8()..];
        }
        writer.write_all(rest.as_bytes())
    }
}
