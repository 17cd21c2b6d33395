//! Splits a JSON object into its fields without parsing their values. Python writes values that are
//! not valid JSON, such as `NaN` and lone surrogates. The other fields must stay readable.

use std::collections::BTreeMap;

/// The unparsed value of each field of a JSON object, by the field's name.
pub type Members<'a> = BTreeMap<&'a str, &'a str>;

/// Splits the JSON object at the start of `text`. Returns its fields and its length in bytes, or
/// `None` if the object is incomplete.
pub fn object(text: &str) -> Option<(Members<'_>, usize)> {
    let mut members = Members::new();
    let mut name = None;
    let mut start = 1;
    let mut depth = 0_usize;
    let mut is_quoted = false;
    let mut bytes = text.bytes().enumerate().skip(1);
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => is_quoted = !is_quoted,
            b'\\' => _ = bytes.next(),
            _ if is_quoted => {}
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth > 0 => depth -= 1,
            b':' if name.is_none() => (name, start) = (Some(text[start..at].trim()), at + 1),
            b',' | b'}' if depth == 0 => {
                members
                    .extend(name.take().map(|it| (it.trim_matches('"'), text[start..at].trim())));
                start = at + 1;
                if byte == b'}' {
                    return Some((members, start));
                }
            }
            _ => {}
        }
    }
    None
}
