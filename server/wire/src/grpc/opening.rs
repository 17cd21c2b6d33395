//! Request and response headers, and the validation that precedes method lookup. Error messages and
//! the order of checks match grpc-go.

use std::borrow::Cow;
use std::time::Duration;

use detcd::api::Code;

use super::status::Status;
use crate::h2::{Fields, Head};

const GRPC: &str = "application/grpc";

/// The HTTP status and gRPC status of a rejected request.
pub(super) struct Refusal {
    pub http_status: &'static str,
    pub status: Status,
}

/// Response headers with this status and content type.
pub(super) fn first_fields(http_status: &'static str, content_type: Cow<'static, str>) -> Fields {
    vec![(":status", http_status.into()), ("content-type", content_type)]
}

/// The content type of the response. It echoes the request's gRPC subtype, if any.
pub(super) fn answer_type(head: &Head) -> Cow<'static, str> {
    match subtype(head) {
        None | Some(b"") => GRPC.into(),
        Some(subtype) => format!("{GRPC}+{}", lossy(subtype).to_lowercase()).into(),
    }
}

/// The subtype after `application/grpc`, or `None` if the content type is not gRPC.
fn subtype(head: &Head) -> Option<&[u8]> {
    let rest = head.field("content-type")?.strip_prefix(GRPC.as_bytes())?;
    match rest {
        [] => Some(rest),
        [b'+' | b';', subtype @ ..] => Some(subtype),
        _ => None,
    }
}

/// Validates request headers. Returns the client's timeout, if any.
pub(super) fn check(head: &Head) -> Result<Option<Duration>, Refusal> {
    if subtype(head).is_none() {
        let content_type =
            head.field("content-type").map_or(Cow::default(), |content_type| lossy(content_type));
        let text = format!("invalid gRPC request content-type {content_type:?}");
        return Err(Refusal {
            http_status: "415",
            status: Status::new(Code::InvalidArgument, text),
        });
    }
    let timeout = head.field("grpc-timeout").map(|field| parse_timeout(field)).transpose();
    let timeout = timeout.map_err(|why| {
        let text = format!("malformed grpc-timeout: {why}");
        Refusal { http_status: "400", status: Status::new(Code::Internal, text) }
    })?;
    if &*head.method != b"POST" {
        let method = lossy(&head.method);
        let text = format!("Received a HEADERS frame with :method {method:?} which should be POST");
        return Err(Refusal { http_status: "405", status: Status::new(Code::Internal, text) });
    }
    match timeout {
        Some(Duration::ZERO) => {
            Err(Refusal { http_status: "200", status: Status::DEADLINE_EXCEEDED })
        }
        _ => Ok(timeout),
    }
}

fn lossy(field: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(field)
}

/// Parses a `grpc-timeout` (at most eight digits and a unit). It saturates at `u64::MAX`
/// nanoseconds.
///
/// # Errors
///
/// The text of grpc-go for a malformed value, which is only passed on to the client.
pub(crate) fn parse_timeout(field: &[u8]) -> Result<Duration, String> {
    let invalid = |what| Err(format!("transport: timeout {what}: {:?}", lossy(field)));
    let (number, unit) = match field {
        [] | [_] => return invalid("string is too short"),
        [number @ .., unit] if number.len() <= 8 => (number, unit),
        _ => return invalid("string is too long"),
    };
    let unit_ns = match unit {
        b'H' => 3_600_000_000_000,
        b'M' => 60_000_000_000,
        b'S' => 1_000_000_000,
        b'm' => 1_000_000,
        b'u' => 1_000,
        b'n' => 1,
        _ => return invalid("unit is not recognized"),
    };
    let number = lossy(number);
    match number.parse::<u64>() {
        Ok(count) if !number.starts_with('+') => {
            Ok(Duration::from_nanos(count.saturating_mul(unit_ns)))
        }
        _ => Err(format!("strconv.ParseUint: parsing {number:?}: invalid syntax")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_is_a_number_of_at_most_eight_digits_and_a_unit() {
        for (text, ns) in [("5S", 5_000_000_000), ("0n", 0), ("00000070u", 70_000)] {
            assert_eq!(parse_timeout(text.as_bytes()), Ok(Duration::from_nanos(ns)), "{text}");
        }
        assert_eq!(parse_timeout(b"99999999H"), Ok(Duration::from_nanos(u64::MAX)));
        for (text, expected) in [
            ("5", "string is too short: \"5\""),
            ("123456789S", "string is too long: \"123456789S\""),
            ("5s", "unit is not recognized: \"5s\""),
            ("-5S", "parsing \"-5\": invalid syntax"),
            ("+5S", "parsing \"+5\": invalid syntax"),
        ] {
            let wrong = parse_timeout(text.as_bytes()).unwrap_err();
            assert!(wrong.ends_with(expected), "{wrong}");
        }
    }
}
