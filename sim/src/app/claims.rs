//! The lines in which an application makes claims. Each is a JSON object with one member: the
//! assertions that Antithesis' SDKs write locally, and two events of our own.

use detsim_record::{Assertion, AssertionKind, Claim, Holding};
use serde::Deserialize;
use serde_json::Value;

/// The Go SDK fails this assertion of its own in a program without cgo, which only its own platform
/// needs.
const ABOUT_THE_BUILD: &str = "Go application under test compiled with CGO enabled";

#[derive(Deserialize)]
struct Written {
    message: String,
    display_type: AssertionKind,
    /// False in a line that only declares it.
    #[serde(default = "yes")]
    hit: bool,
    condition: Option<bool>,
    #[serde(default)]
    location: Value,
    #[serde(default)]
    details: Value,
}

const fn yes() -> bool {
    true
}

/// The claim that a line makes, if it makes one. Fails if it is meant to, and cannot be read.
pub fn read(line: &str) -> Result<Option<Claim>, String> {
    let name = line.trim_start().strip_prefix('{').and_then(|it| it.split('"').nth(1));
    let Some(name) = name.filter(|it| *it == "antithesis_assert" || it.starts_with("detsim_"))
    else {
        return Ok(None);
    };
    let text = |error: serde_json::Error| error.to_string();
    let content = serde_json::from_str::<Value>(line).map_err(text)?[name].take();
    if content["message"] == ABOUT_THE_BUILD {
        return Ok(None);
    }
    Ok(Some(match name {
        "antithesis_assert" => assertion(Written::deserialize(content).map_err(text)?)?,
        "detsim_acquire" => Claim::Acquire(Holding::deserialize(content).map_err(text)?),
        "detsim_release" => Claim::Release(Holding::deserialize(content).map_err(text)?),
        _ => return Err("expected `detsim_acquire` or `detsim_release`".to_owned()),
    }))
}

fn assertion(written: Written) -> Result<Claim, String> {
    let Written { message, display_type: kind, hit, condition, location, details } = written;
    let is_unconditional = matches!(kind, AssertionKind::Reachable | AssertionKind::Unreachable);
    let condition = condition.or((is_unconditional || !hit).then_some(true));
    let holds = Some(condition.ok_or("missing field `condition`")?).filter(|_| hit);
    // The folders of the machine that built the program say nothing.
    let file = location["file"].as_str().and_then(|it| it.rsplit('/').next());
    let location =
        file.filter(|it| !it.is_empty()).map(|it| format!("{it}:{}", location["begin_line"]));
    let is_empty = details.is_null() || details.as_object().is_some_and(|it| it.is_empty());
    let details = if is_empty { String::new() } else { details.to_string() };
    let location = location.unwrap_or_default();
    Ok(Claim::Assertion(Box::new(Assertion { kind, message, holds, location, details })))
}
