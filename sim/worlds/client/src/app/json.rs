//! Splits a JSON object into its fields without parsing their values. Python writes values that are
//! not valid JSON, such as `NaN` and lone surrogates. The other fields must stay readable.

use std::collections::BTreeMap;

/// The unparsed value of each field of a JSON object, by the field's name.
pub type Fields<'a> = BTreeMap<&'a str, &'a str>;

/// Splits the JSON object at the start of `text`. Returns its fields and its length in bytes, or
/// `None` if the object is incomplete. The syntax is not validated, and escapes in names stay as
/// they are. Text that is no object gives arbitrary fields, or `None`.
pub fn object(text: &str) -> Option<(Fields<'_>, usize)> {
    let mut fields = Fields::new();
    let mut name = None;
    // The first character is the opening brace, unless the application has written no object.
    let mut start = text.chars().next()?.len_utf8();
    let mut depth = 0_usize;
    let mut is_quoted = false;
    let mut bytes = text.bytes().enumerate().skip(start);
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => is_quoted = !is_quoted,
            b'\\' => _ = bytes.next(),
            _ if is_quoted => {}
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth > 0 => depth -= 1,
            b':' if name.is_none() => {
                name = Some(text[start..at].trim().trim_matches('"'));
                start = at + 1;
            }
            b',' | b'}' if depth == 0 => {
                if let Some(name) = name.take() {
                    fields.insert(name, text[start..at].trim());
                }
                start = at + 1;
                if byte == b'}' {
                    return Some((fields, start));
                }
            }
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_starts_with_a_wide_character_is_not_sliced_within_it() {
        assert_eq!(object("é: 1"), None);
    }
}
