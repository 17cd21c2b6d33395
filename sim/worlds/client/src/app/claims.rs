//! Parses the claims in a line of an application's output. A claim is a JSON object with one field.
//! It is either an assertion in the format of Antithesis' SDKs, or says that the application has
//! acquired or released a resource. A claim may share its line with other text.

use detsim_record::{Assertion, AssertionKind, Claim};
use serde::de::DeserializeOwned;
use serde_json::Value;
use thiserror::Error;

use super::json::{self, Fields};

/// The message of an assertion that the Go SDK itself fails in a program built without cgo. It is
/// ignored, because only Antithesis' platform needs cgo.
const ABOUT_THE_BUILD: &str = "Go application under test compiled with CGO enabled";

const ASSERT: &str = "antithesis_assert";
const ACQUIRE: &str = "detsim_acquire";
const RELEASE: &str = "detsim_release";
/// A hint that the SDKs write for Antithesis' platform. It is ignored.
const GUIDANCE: &str = "antithesis_guidance";

/// Why something that is meant to be a claim cannot be read.
#[derive(Debug, Error)]
pub enum Flaw {
    #[error("its JSON is incomplete")]
    CutOff,
    #[error("{0}")]
    Malformed(String),
}

/// Splits a line into its claims, in order, and the remaining text. An incomplete claim ends the
/// line, and its text is dropped.
pub fn read(mut line: &str) -> (Vec<Result<Claim, Flaw>>, String) {
    let mut claims = Vec::new();
    let mut other = String::new();
    while let Some((before, name, content)) = find_claim(line) {
        // The braces around the claim's only field belong to the claim, and not to the other text.
        other += before.trim_end().strip_suffix('{').unwrap_or(before);
        let Some((fields, length)) = json::object(content) else {
            claims.push(Err(Flaw::CutOff));
            return (claims, other);
        };
        let (content, after) = content.split_at(length);
        let holding = || serde_json::from_str(content).map_err(|error| error.to_string());
        let claim = match name {
            GUIDANCE => Ok(None),
            ASSERT => assertion(&fields),
            ACQUIRE => holding().map(Claim::Acquire).map(Some),
            RELEASE => holding().map(Claim::Release).map(Some),
            _ => Err(format!("expected `{ACQUIRE}` or `{RELEASE}`")),
        };
        claims.extend(claim.map_err(Flaw::Malformed).transpose());
        line = after.trim_start().strip_prefix('}').unwrap_or(after);
    }
    (claims, other + line)
}

/// Finds the first claim of a line. Returns the text before the claim's name, the name, and the
/// text from the claim's content on.
fn find_claim(line: &str) -> Option<(&str, &str, &str)> {
    line.match_indices('"').find_map(|(at, _)| {
        let before = &line[..at];
        let (name, after) = line[at + 1..].split_once('"')?;
        let content = after.trim_start().strip_prefix(':')?.trim_start();
        let is_known = [ASSERT, ACQUIRE, RELEASE, GUIDANCE].contains(&name);
        // An unknown name counts only at the start of the line, where a claim would stand.
        let is_misspelled = name.starts_with("detsim_") && before.trim() == "{";
        (is_known || is_misspelled).then_some((before, name, content))
    })
}

fn field<T: DeserializeOwned>(fields: &Fields<'_>, name: &str) -> Result<T, String> {
    let text = fields.get(name).ok_or_else(|| format!("missing field `{name}`"))?;
    serde_json::from_str(text).map_err(|error| format!("`{name}`: {error}"))
}

/// Reads an assertion. Returns `None` for the one that is [`ABOUT_THE_BUILD`].
fn assertion(fields: &Fields<'_>) -> Result<Option<Claim>, String> {
    // A message that is not valid JSON, such as one with a lone surrogate, is kept as written.
    let as_written = || fields.get("message")?.strip_prefix('"')?.strip_suffix('"');
    let message: String =
        field(fields, "message").or_else(|why| as_written().map(str::to_owned).ok_or(why))?;
    if message == ABOUT_THE_BUILD {
        return Ok(None);
    }
    let kind = field(fields, "display_type")?;
    // A line with `"hit": false` only declares the assertion, which has not been evaluated yet.
    let is_declaration = fields.contains_key("hit") && !field::<bool>(fields, "hit")?;
    let holds = if is_declaration {
        None
    } else if let Some(condition) = fields.get("condition") {
        Some(is_truthy(condition).ok_or("`condition` is neither true nor false")?)
    } else if matches!(kind, AssertionKind::Reachable | AssertionKind::Unreachable) {
        // These kinds need no condition. The line itself shows that the code was reached.
        Some(true)
    } else {
        return Err("missing field `condition`".to_owned());
    };
    let location = location(fields).unwrap_or_default();
    let details = match fields.get("details") {
        None => String::new(),
        Some(text) => match serde_json::from_str(text) {
            Ok(Value::Null) => String::new(),
            Ok(Value::Object(object)) if object.is_empty() => String::new(),
            Ok(details) => details.to_string(),
            // Details with a value that JSON lacks, such as `NaN`, are kept as written.
            Err(_) => (*text).to_owned(),
        },
    };
    Ok(Some(Claim::Assertion(Box::new(Assertion { kind, message, holds, location, details }))))
}

/// Where an assertion is in the source, as `FILE:LINE`, or as `FILE` if it names no line. An
/// assertion is valid without a location.
fn location(fields: &Fields<'_>) -> Option<String> {
    let location: Value = field(fields, "location").ok()?;
    // Keep only the file name. The directories are those of the machine that built the program.
    let file = location["file"].as_str()?.rsplit('/').next()?;
    (!file.is_empty()).then(|| match &location["begin_line"] {
        Value::Null => file.to_owned(),
        line => format!("{file}:{line}"),
    })
}

/// Whether a condition holds. The Python SDK writes any value unchanged, so Python's rules of truth
/// apply. Returns `None` if the text is no JSON value, or is the string `"false"`.
fn is_truthy(text: &str) -> Option<bool> {
    let inside = |open, close| text.strip_prefix::<char>(open)?.strip_suffix::<char>(close);
    match text {
        "true" => Some(true),
        "false" | "null" => Some(false),
        // Python treats this string as true, but it is more likely a violation that was quoted by
        // mistake.
        _ if text.eq_ignore_ascii_case("\"false\"") => None,
        _ => {
            // A list, an object or a string is true unless it is empty, and a number unless it is
            // zero. Spaces are content only in a string.
            let items = inside('[', ']').or(inside('{', '}')).map(str::trim).or(inside('"', '"'));
            match items {
                Some(items) => Some(!items.is_empty()),
                None => Some(text.parse::<f64>().ok()? != 0.0),
            }
        }
    }
}
