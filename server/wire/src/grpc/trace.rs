//! The trace context of client calls (W3C Trace Context, level 1).

use detcd::time::Monotonic;

/// A parsed `traceparent` header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parent {
    /// The trace id.
    pub trace: [u8; 16],
    /// The id of the client's span.
    pub span: [u8; 8],
    /// The `sampled` flag.
    pub is_sampled: bool,
}

/// Trace data of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Traced {
    /// The parent span, if the client sent one.
    pub parent: Option<Parent>,
    /// The start time on the monotonic clock.
    pub began_at: Monotonic,
}

impl Parent {
    /// Parses the header. A malformed value is treated as absent.
    pub(super) fn read(field: &[u8]) -> Option<Parent> {
        let mut parts = str::from_utf8(field).ok()?.trim().split('-');
        let [version] = bytes(parts.next()?)?;
        let trace = bytes(parts.next()?)?;
        let span = bytes(parts.next()?)?;
        let [flags] = bytes(parts.next()?)?;
        // Version ff is invalid, and only versions after 00 may have further fields.
        let is_known = version < 0xff && (version > 0 || parts.next().is_none());
        let parent = Parent { trace, span, is_sampled: flags & 1 == 1 };
        (is_known && trace != [0; 16] && span != [0; 8]).then_some(parent)
    }
}

/// Decodes exactly `N` bytes (at most 16) of lowercase hex.
fn bytes<const N: usize>(text: &str) -> Option<[u8; N]> {
    let is_plain = |digit: u8| matches!(digit, b'0'..=b'9' | b'a'..=b'f');
    if text.len() != 2 * N || !text.bytes().all(is_plain) {
        return None;
    }
    u128::from_str_radix(text, 16).ok()?.to_be_bytes().last_chunk().copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traceparent_is_parsed_and_malformed_values_are_ignored() {
        let trace = "0af7651916cd43dd8448eb211c80319c";
        let span = "b7ad6b7169203331";
        let read = |text: String| Parent::read(text.as_bytes());
        let parent = read(format!("00-{trace}-{span}-01")).unwrap();
        assert_eq!((parent.trace[0], parent.span[7], parent.is_sampled), (0x0a, 0x31, true));
        assert!(!read(format!("00-{trace}-{span}-00")).unwrap().is_sampled);
        assert!(read(format!("01-{trace}-{span}-01-more")).is_some(), "of a later version");
        for wrong in [
            format!("00-{trace}-{span}-01-more"),
            format!("ff-{trace}-{span}-01"),
            format!("00-{}-{span}-01", "0".repeat(32)),
            format!("00-{}-{span}-01", trace.to_uppercase()),
            format!("00-{trace}-{span}"),
            String::new(),
        ] {
            assert_eq!(read(wrong.clone()), None, "{wrong}");
        }
    }
}
