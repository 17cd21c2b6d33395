//! The status of a call: a code and a message, sent in the trailers.

use std::borrow::Cow;

use detcd::api::{CallError, Code};
use detcd::config::CompatVersion;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::h2::Fields;

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// gRPC's code.
    pub code: Code,
    /// The error message; empty on success.
    pub message: Cow<'static, str>,
}

impl Status {
    /// The status of a call whose connection buffers too many bytes of incomplete or delayed
    /// requests.
    pub(super) fn too_much_buffered() -> Status {
        Status::new(Code::ResourceExhausted, "grpc: too many unfinished messages on a connection")
    }

    /// The status of a successful call.
    pub const OK: Status = Status { code: Code::Ok, message: Cow::Borrowed("") };

    /// The status of a call whose deadline expired.
    pub const DEADLINE_EXCEEDED: Status = Status {
        code: Code::DeadlineExceeded,
        message: Cow::Borrowed("context deadline exceeded"),
    };

    /// Creates a status.
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Status {
        Status { code, message: message.into() }
    }

    /// Converts a member's error, using the code that this etcd version returns.
    pub fn of(error: &CallError, compat: CompatVersion) -> Status {
        let message = match error {
            CallError::Api(error) | CallError::Relayed(error) => Cow::Borrowed(error.text()),
            CallError::Disk(text) => Cow::Owned(text.clone()),
        };
        Status::new(error.code_for(compat), message)
    }

    /// The trailers that carry this status.
    pub fn fields(&self) -> Fields {
        vec![("grpc-status", number(self.code)), ("grpc-message", percent_encoded(&self.message))]
    }
}

/// Returns a static string, which the HPACK encoder indexes for reuse.
fn number(code: Code) -> Cow<'static, str> {
    const NUMBERS: [&str; 17] = [
        "0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12", "13", "14", "15", "16",
    ];
    NUMBERS[code as usize].into()
}

/// Escapes `%` and all but printable ASCII. A static text without them stays static, so that the
/// HPACK encoder indexes it.
#[expect(clippy::ptr_arg, reason = "the result depends on whether the text is static")]
fn percent_encoded(text: &Cow<'static, str>) -> Cow<'static, str> {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
    match text {
        Cow::Borrowed(text) => utf8_percent_encode(text, ESCAPED).into(),
        Cow::Owned(text) => utf8_percent_encode(text, ESCAPED).to_string().into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_messages_are_percent_encoded() {
        let status = Status::new(Code::Unknown, "50% of a\nline, é");
        assert_eq!(status.fields()[1].1, "50%25 of a%0Aline, %C3%A9");
        assert_eq!(status.fields()[0].1, "2");
    }
}
