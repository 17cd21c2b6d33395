//! Reads the configuration file's YAML, or JSON, into the JSON that etcd makes of it.
//!
//! A library parses the syntax. The meaning is that of etcd's reader, which follows YAML 1.1 and is
//! lenient: `yes` and `off` are booleans, `010` is octal, a repeated key overrides the earlier one,
//! a whole float is an integer, and nothing after the first document is read.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Map, Value};
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle, Span};

use crate::value::{parse_int, parse_uint};

/// Aliases can multiply a small file. It may expand to this many bytes of JSON.
const ALIASED_BYTES_MAX: usize = 4 << 20;

/// Why a file is not YAML that etcd would read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct YamlError {
    /// The number of the line, counted from 1.
    pub line: usize,
    /// What is wrong there.
    pub reason: String,
}

impl YamlError {
    fn at(line: usize, reason: impl Into<String>) -> YamlError {
        YamlError { line, reason: reason.into() }
    }
}

/// The first document of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document {
    /// Its content. That of an empty file is null.
    pub value: Value,
    /// Whether anything follows that is not empty. etcd ignores that.
    pub is_followed: bool,
}

/// Reads the content of a file.
///
/// # Errors
///
/// If the text cannot be decoded, is not valid YAML, or expands too many aliases.
pub fn read(bytes: &[u8]) -> Result<Document, YamlError> {
    let text = space_comments(decode(bytes)?);
    let events = Parser::new_from_str(&text)
        .map(|event| event.map_err(|error| YamlError::at(error.marker().line(), error.info())));
    let is_unterminated = !text.trim_end_matches(' ').ends_with(['\n', '\r']);
    let unterminated_end = is_unterminated.then(|| text.chars().count());
    let mut reader =
        Reader { events, unterminated_end, anchors: BTreeMap::new(), aliased_bytes: 0 };
    let value = reader.node()?.unwrap_or_default();
    let mut later = std::iter::from_fn(|| reader.node().transpose());
    Ok(Document { value, is_followed: later.any(|document| document != Ok(Value::Null)) })
}

/// Inserts the space that YAML requires, and etcd does not, between a quote or bracket and `#`.
fn space_comments(mut text: String) -> String {
    loop {
        let error = Parser::new_from_str(&text).find_map(Result::err);
        let position = error.and_then(|error| text.char_indices().nth(error.marker().index()));
        match position {
            Some((at, '#')) if text[..at].ends_with(['"', '\'', ']', '}', ',']) => {
                text.insert(at, ' ')
            }
            _ => return text,
        }
    }
}

/// Decodes UTF-8, or UTF-16 after a byte order mark.
fn decode(bytes: &[u8]) -> Result<String, YamlError> {
    match encoding_rs::UTF_8.decode(bytes) {
        (text, _, false) => Ok(text.into_owned()),
        (text, encoding, true) => {
            let valid = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
            Err(YamlError::at(valid.split('\n').count(), format!("invalid {}", encoding.name())))
        }
    }
}

/// Builds JSON values from the parser's events.
struct Reader<I> {
    events: I,
    /// The position of the end of the file, if its last line has no line break. Like the parser's
    /// positions, it counts characters.
    unterminated_end: Option<usize>,
    anchors: BTreeMap<usize, Value>,
    /// The total size, as JSON, of the values that aliases have copied so far.
    aliased_bytes: usize,
}

impl<'a, I: Iterator<Item = Result<(Event<'a>, Span), YamlError>>> Reader<I> {
    /// The next value, or `None` at the end of the enclosing collection or of the file.
    fn node(&mut self) -> Result<Option<Value>, YamlError> {
        self.next()?.map(|(event, span)| self.value(event, span)).transpose()
    }

    /// The first event of the next value, or `None` at the end of the collection or of the file.
    fn next(&mut self) -> Result<Option<(Event<'a>, Span)>, YamlError> {
        while let Some((event, span)) = self.events.next().transpose()? {
            match event {
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => break,
                _ if event.is_node() => return Ok(Some((event, span))),
                _ => {}
            }
        }
        Ok(None)
    }

    fn value(&mut self, event: Event<'a>, span: Span) -> Result<Value, YamlError> {
        let at = |error: String| YamlError::at(span.start.line(), error);
        let value = match &event {
            Event::Scalar { value, style, .. } => match event.tag() {
                Some(tag) => {
                    let name = tag.suffix_in_namespace("tag:yaml.org,2002:");
                    tagged(&name.unwrap_or_default(), value).map_err(at)?
                }
                None => self.untagged(value, style, span).map_err(at)?,
            },
            Event::SequenceStart { .. } => {
                std::iter::from_fn(|| self.node().transpose()).collect::<Result<_, _>>()?
            }
            Event::MappingStart { .. } => Value::Object(self.mapping()?),
            // The only other kind of node is an alias.
            _ => self.alias(event.alias_id()).map_err(at)?,
        };
        if let Some(anchor) = event.anchor_id() {
            self.anchors.insert(anchor, value.clone());
        }
        Ok(value)
    }

    /// A scalar without a tag. Only a plain one can be anything but a string.
    fn untagged(&self, text: &str, style: &ScalarStyle, span: Span) -> Result<Value, String> {
        match style {
            ScalarStyle::Plain { .. } => plain(text),
            // The parser ends a block scalar with a line break even if the file ends without one.
            // etcd's reader adds none, so it is removed.
            ScalarStyle::Literal { .. } | ScalarStyle::Folded { .. }
                if self.unterminated_end == Some(span.end.index()) =>
            {
                Ok(text.strip_suffix('\n').unwrap_or(text).into())
            }
            _ => Ok(text.into()),
        }
    }

    fn alias(&mut self, anchor: Option<usize>) -> Result<Value, String> {
        let value = anchor.and_then(|anchor| self.anchors.get(&anchor));
        // An anchor is recorded only once its value is complete.
        let value = value.ok_or("an anchor's value contains itself")?;
        self.aliased_bytes += value.to_string().len();
        if self.aliased_bytes > ALIASED_BYTES_MAX {
            return Err("document contains excessive aliasing".to_owned());
        }
        Ok(value.clone())
    }

    /// Reads the pairs of a mapping. A later key overrides an earlier one, even if a merge key
    /// (`<<`) brings it in.
    fn mapping(&mut self) -> Result<Map<String, Value>, YamlError> {
        let mut map = Map::new();
        while let Some((event, span)) = self.next()? {
            let at = |error| YamlError::at(span.start.line(), error);
            let is_merge = matches!(event.scalar(), Some(("<<", ScalarStyle::Plain { .. })));
            let key = self.value(event, span)?;
            let value = self.node()?.unwrap_or_default();
            if is_merge {
                let sources = if let Value::Array(all) = value { all } else { vec![value] };
                // In a list of maps to merge, the first has precedence, so it is applied last.
                for source in sources.into_iter().rev() {
                    let Value::Object(source) = source else {
                        return Err(at("only maps can be merged"));
                    };
                    map.extend(source);
                }
                continue;
            }
            let name = match key {
                Value::String(name) => name,
                Value::Bool(_) | Value::Number(_) => key.to_string(),
                _ => return Err(at("a key must be a string, a number or a boolean")),
            };
            map.insert(name, value);
        }
        Ok(map)
    }
}

/// A scalar with a tag. `name` is empty for a tag that is not one of YAML's own.
fn tagged(name: &str, text: &str) -> Result<Value, String> {
    let wrong = || format!("cannot decode `{text}` as a !!{name}");
    let fits: fn(&Value) -> bool = match name {
        "bool" => Value::is_boolean,
        "int" | "float" => Value::is_number,
        "null" => Value::is_null,
        "binary" => {
            let bytes = BASE64.decode(text.replace(['\r', '\n'], "")).map_err(|_| wrong())?;
            return Ok(String::from_utf8_lossy(&bytes).into());
        }
        _ => return Ok(text.into()),
    };
    let value = plain(text)?;
    if fits(&value) { Ok(value) } else { Err(wrong()) }
}

/// The value of a scalar without quotes or tag.
///
/// # Errors
///
/// If it is a number that JSON does not have.
pub fn plain(text: &str) -> Result<Value, String> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    if [".inf", ".Inf", ".INF"].contains(&unsigned) || [".nan", ".NaN", ".NAN"].contains(&text) {
        return Err(format!("{text} is not a number that JSON has"));
    }
    Ok(match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => true.into(),
        "true" | "True" | "TRUE" => true.into(),
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => false.into(),
        "false" | "False" | "FALSE" => false.into(),
        _ => number(text).unwrap_or_else(|| text.into()),
    })
}

/// Parses a number as Go does. A float without a fraction becomes an integer.
fn number(text: &str) -> Option<Value> {
    if !text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first)) {
        return None;
    }
    let digits = text.replace('_', "");
    let whole = |digits: &str| {
        parse_int(digits).map(Value::from).or_else(|_| parse_uint(digits).map(Value::from)).ok()
    };
    whole(&digits).or_else(|| {
        let float = digits.parse::<f64>().ok().filter(|float| float.is_finite())?;
        whole(&float.to_string()).or(Some(float.into()))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn to_json(bytes: &[u8]) -> Result<Value, YamlError> {
        read(bytes).map(|document| document.value)
    }

    #[test]
    fn only_a_later_document_with_content_is_noted() {
        for (text, is_followed) in
            [("a: 1\n---\n", false), ("a: 1\n---\n---\nb: 2", true), ("a: 1\n---\n[", true)]
        {
            assert_eq!(read(text.as_bytes()).unwrap().is_followed, is_followed, "{text}");
        }
    }

    #[test]
    fn scalars_have_the_types_of_yaml_1_1() {
        let text =
            "[yes, Off, oN, 'no', ~, 010, 0x1_0, 08, 8.0e+09, 1.5, 1e30, 1:30, -inf, !!str 1]";
        let expected = json!([
            true,
            false,
            "oN",
            "no",
            null,
            8,
            16,
            8,
            8_000_000_000_u64,
            1.5,
            1e30,
            "1:30",
            "-inf",
            "1"
        ]);
        assert_eq!(to_json(text.as_bytes()), Ok(expected));
    }

    #[test]
    fn later_keys_win_and_later_documents_are_not_read() {
        let text = "x: &x {a: 1, b: 1}\na: 2\n<<: *x\nb: 3\nc:\n---\nb: 4\n";
        let expected = json!({"x": {"a": 1, "b": 1}, "a": 1, "b": 3, "c": null});
        assert_eq!(to_json(text.as_bytes()), Ok(expected));
        assert_eq!(to_json(b"# nothing\n"), Ok(Value::Null));
        assert_eq!(to_json(b"\xff\xfea\0:\0 \0b\0"), Ok(json!({"a": "b"})));
    }

    #[test]
    fn errors_name_the_line() {
        for text in [&b"a: 1\nb: \xe9\n"[..], b"a: 1\nb: .inf", b"a: 1\n<<: 2", b"a: 1\nb: c: d"] {
            let error = to_json(text).unwrap_err().to_string();
            assert!(error.contains("line 2"), "{error}");
        }
    }

    #[test]
    fn aliases_expand_only_so_far() {
        let text = format!("a: &a {}\nb: [{}]", "x".repeat(1 << 16), "*a, ".repeat(100));
        assert!(to_json(text.as_bytes()).unwrap_err().to_string().ends_with("excessive aliasing"));
    }

    #[test]
    fn utf_16_that_ends_within_a_character_is_refused() {
        assert!(to_json(b"\xff\xfea\0").is_ok());
        assert!(to_json(b"\xff\xfea\0b").is_err());
    }
}
