//! Settings from a configuration file, which the driver has read as JSON.
//!
//! The file's rules differ from the command line's, because etcd decodes it with Go's
//! `encoding/json`. Keys are case-insensitive, null leaves the default, and values are never
//! converted to another type. The flag parsers' checks do not apply, and a few defaults differ.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde_json::{Map, Value as Json};

use super::derived::Derived;
use super::keys::{Effect, Key, Shape, file_keys};
use super::{ConfigError, DefaultHost, Settings, configure, find};
use crate::quote::quote;
use crate::report::LogLine;
use crate::value::{self, Value, ValueKind};
use crate::{CompatVersion, Config};

/// A known key that occurs in the file, with its value.
#[derive(Clone, Copy)]
struct Entry<'a> {
    key: &'a Key,
    value: &'a Json,
    /// Whether the name is spelled in exactly etcd's case. Only then does etcd count a key as
    /// given.
    is_exact: bool,
}

/// Builds the configuration from the content of the file at `path`. Keys that etcd does not know
/// are ignored, as there, but with a warning in `lines`. An error names the file and the keys.
///
/// # Errors
///
/// If the content is no map, a value has the wrong type, or etcd would refuse the settings.
pub fn parse_file(
    path: &str,
    file: &Json,
    compat: CompatVersion,
    default_host: DefaultHost,
    lines: &mut Vec<LogLine>,
) -> Result<Config, ConfigError> {
    let keys = file_keys(compat);
    let mut reader = Reader { keys: &keys, entries: BTreeMap::new(), unknown: Vec::new() };
    let read = match file {
        Json::Null => Ok(()),
        Json::Object(top) => reader.section("", top),
        _ => Err(format!("the file contains {file}: expected a map of keys")),
    };
    for key in reader.unknown {
        let line = LogLine::warn("unrecognized key in the configuration file");
        lines.push(line.with("key", key).with("path", path));
    }
    read.map_err(|text| ConfigError::unreadable(path, text))?;
    let entries: Vec<Entry<'_>> = reader.entries.into_values().collect();
    let error = match config(&entries, compat, default_host) {
        Ok(config) => return Ok(config),
        Err(error) => error,
    };
    // etcd's messages often name no key. So blame each key whose removal changes the outcome.
    let mut blamed: Vec<&str> = Vec::new();
    for (at, entry) in entries.iter().enumerate() {
        let mut others = entries.clone();
        others.remove(at);
        if config(&others, compat, default_host).err().as_ref() != Some(&error) {
            blamed.push(&entry.key.path);
        }
    }
    Err(error.in_file(path, &blamed))
}

/// Matches the names in a file with the known keys.
struct Reader<'a> {
    keys: &'a [Key],
    /// The entries that were found, by the position of their key in `keys`.
    entries: BTreeMap<usize, Entry<'a>>,
    unknown: Vec<String>,
}

impl<'a> Reader<'a> {
    /// Reads the keys of one section, whose paths begin with `prefix`. Names may differ only in
    /// case, as `Name` and `name` do. The one that sorts last by its bytes then wins, unless its
    /// value is null.
    fn section(&mut self, prefix: &str, map: &'a Map<String, Json>) -> Result<(), String> {
        for (name, value) in map.iter().collect::<BTreeMap<_, _>>() {
            let path = format!("{prefix}{name}");
            let exact = self.keys.iter().position(|key| key.path == path);
            let folded = || self.keys.iter().position(|key| key.path.eq_ignore_ascii_case(&path));
            // A dot separates sections only in `Key::path`, and not in a file.
            let Some(at) = exact.or_else(folded).filter(|_| !name.contains('.')) else {
                self.unknown.push(path);
                continue;
            };
            let key = &self.keys[at];
            check_shape(key.shape, value)
                .map_err(|expected| format!("{path} is {value}: expected {expected}"))?;
            if let (Shape::Section, Json::Object(section)) = (key.shape, value) {
                self.section(&format!("{}.", key.path), section)?;
            }
            let entry = self.entries.entry(at).or_insert(Entry { key, value, is_exact: false });
            entry.is_exact |= exact.is_some();
            if !value.is_null() {
                entry.value = value;
            }
        }
        Ok(())
    }
}

/// Checks the type of a value. The error says what is expected.
fn check_shape(shape: Shape, value: &Json) -> Result<(), String> {
    let each = |fits: fn(&Json) -> bool| {
        value.as_array().is_some_and(|all| all.iter().all(|one| one.is_null() || fits(one)))
    };
    let (fits, expected) = match shape {
        Shape::Bool => (value.is_boolean(), "true or false, without quotes".into()),
        Shape::Int => (value.is_i64(), "a whole number, without quotes or unit".into()),
        Shape::Uint(most) => (
            value.as_u64().is_some_and(|number| number <= most),
            format!("a whole number from 0 to {most}, without quotes or unit"),
        ),
        Shape::Nanos => (value.is_i64(), "a whole number of nanoseconds, without unit".into()),
        Shape::Text if value.is_array() => (false, "one string, with commas if needed".into()),
        Shape::Text => (value.is_string(), "a string, in quotes if needed".into()),
        Shape::Texts => (each(Json::is_string), "a list of strings".into()),
        Shape::UrlParts => (each(Json::is_object), "a list of maps with Scheme and Host".into()),
        Shape::List => (value.is_array(), "a list".into()),
        Shape::Map | Shape::Section => (value.is_object(), "a map".into()),
        Shape::Function => (false, "null".into()),
        Shape::Any => (true, String::new()),
    };
    if fits || value.is_null() { Ok(()) } else { Err(expected) }
}

/// Builds the configuration from the keys of a file.
fn config(
    entries: &[Entry<'_>],
    compat: CompatVersion,
    default_host: DefaultHost,
) -> Result<Config, ConfigError> {
    let mut settings = Settings::defaults(compat);
    if compat == CompatVersion::V3_5 {
        // Only the flag has a default mode. Without one, a retention in hours is ignored.
        settings.store("auto-compaction-mode", Value::Text(String::new()));
    }
    for entry in entries {
        store_entry(entry, &mut settings)
            .map_err(|cause| format!("{} is {}: {cause}", entry.key.path, entry.value))?;
    }
    let derived = Derived::of_file(&settings);
    configure(settings, derived, default_host)
}

/// Stores the value of a key. The error is only the cause.
fn store_entry(entry: &Entry<'_>, settings: &mut Settings) -> Result<(), String> {
    let Entry { key, value, is_exact } = *entry;
    // Since 3.6, etcd lists the keys of this section to learn which peer flags are given. It fails
    // if the section is null, which is how YAML reads a section without keys.
    let is_null_peer_section = key.path == "peer-transport-security" && is_exact && value.is_null();
    if is_null_peer_section && settings.compat > CompatVersion::V3_5 {
        return Err("invalid peer-transport-security, expected a map".to_owned());
    }
    let name = match key.effect {
        Effect::Sets(name) => name,
        Effect::Unsupported if !is_zero(value) => return Err("this is not supported".to_owned()),
        Effect::Unsupported | Effect::Unused => return Ok(()),
    };
    // A setting without a flag is a list or a boolean. `convert` ignores the kind of a boolean.
    let kind = find(name, settings.compat).map_or(ValueKind::List, |flag| flag.kind);
    if let Some(value) = convert(name, kind, key.shape, value)? {
        if let (ValueKind::Gates, Value::Text(text)) = (kind, &value) {
            settings.set_gates(text)?;
        }
        settings.store(name, value);
    }
    if is_exact && settings.get(name).is_some() {
        settings.mark_explicit(name);
    }
    Ok(())
}

/// Converts a value of the right shape. `None` leaves the default.
fn convert(
    name: &str,
    kind: ValueKind,
    shape: Shape,
    value: &Json,
) -> Result<Option<Value>, String> {
    // `check_shape` has left only strings and nulls. Go reads a null in a list as an empty string.
    let text = |value: &Json| value.as_str().unwrap_or_default().to_owned();
    Ok(match (shape, value) {
        (Shape::Any, _) | (_, Json::Null) => None,
        (Shape::Bool, _) => value.as_bool().map(Value::Bool),
        (Shape::Int, _) => value.as_i64().map(Value::Int),
        (Shape::Nanos, _) => value.as_i64().map(Value::Duration),
        // etcd replaces a validity of zero years by the default, but only in a file.
        (Shape::Uint(_), _) if name == "self-signed-cert-validity" && is_zero(value) => None,
        (Shape::Uint(_), _) => value.as_u64().map(Value::Uint),
        (_, Json::String(text)) if kind == ValueKind::Text => Some(Value::Text(text.clone())),
        // Only strings and lists reach the remaining arms. An empty one counts as missing.
        _ if is_zero(value) => None,
        (Shape::UrlParts, Json::Array(all)) => {
            value::parse(kind, &all.iter().map(url).collect::<Vec<_>>().join(","))
                .map_err(|error| error.to_string())?
        }
        (_, Json::Array(all)) => Some(Value::List(all.iter().map(text).collect())),
        _ => match kind {
            // A key such as `AllowedCN` holds a single item of a list, which may contain commas.
            ValueKind::List => Some(Value::List(vec![text(value)])),
            // This is `v2-deprecation`, whose words are checked only by the flag's parser.
            ValueKind::Choices(_) => Some(Value::Text(text(value))),
            ValueKind::Choice(choices) if !choices.contains(&&*text(value)) => {
                let choices: Vec<String> = choices.iter().map(|choice| quote(choice)).collect();
                return Err(format!("expected {}", choices.join(" or ")));
            }
            _ => value::parse(kind, &text(value)).map_err(|error| error.to_string())?,
        },
    })
}

/// Prints a URL that is given as the fields of Go's `url.URL`. Only `Scheme`, `Host` and `Path` are
/// read, and one that is not a string counts as missing. A missing scheme means `http`. The caller
/// parses the result, and so refuses an HTTP URL without a host and a port.
fn url(parts: &Json) -> String {
    let part = |expected: &str| {
        let (_, value) =
            parts.as_object()?.iter().rfind(|(name, _)| name.eq_ignore_ascii_case(expected))?;
        value.as_str()
    };
    let [host, path] = ["Host", "Path"].map(|name| part(name).unwrap_or_default());
    format!("{}://{host}{path}", part("Scheme").unwrap_or("http"))
}

/// Whether a value is the zero value of its Go type.
fn is_zero(value: &Json) -> bool {
    let is_empty = value.as_array().is_some_and(Vec::is_empty) || value == "";
    is_empty || value.is_null() || value == false || value == 0
}
