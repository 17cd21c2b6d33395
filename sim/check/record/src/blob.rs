//! The byte string type for keys and values. Checkers copy and compare millions of them. Most are
//! short and are stored inline, so they need no reference count and compare as three integers.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The most bytes that are held inline.
const INLINE_MAX: usize = 23;

/// A key or a value, in bytewise order. It is serialized as text if it is UTF-8 and does not begin
/// with `\x`, and otherwise as `\x` and hexadecimal digits.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Blob(pub SmallBytes);

/// Immutable bytes that are cheap to clone.
#[derive(Clone)]
pub struct SmallBytes(Layout);

#[derive(Clone)]
enum Layout {
    /// The bytes, zero padding, and a final length byte. The array sorts as the bytes do.
    Inline([u8; INLINE_MAX + 1]),
    /// Always longer than `INLINE_MAX`.
    Shared(Bytes),
}

impl Blob {
    /// A blob with the UTF-8 bytes of this text.
    #[inline]
    pub fn text(text: &str) -> Blob {
        Blob(text.as_bytes().into())
    }

    /// A blob for use in constants. Panics if there are more than 23 bytes.
    pub const fn short(bytes: &[u8]) -> Blob {
        Blob(SmallBytes::inline(bytes))
    }

    /// Whether it has no bytes.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<Bytes> for Blob {
    #[inline]
    fn from(bytes: Bytes) -> Blob {
        Blob(bytes.into())
    }
}

impl SmallBytes {
    #[inline]
    const fn inline(bytes: &[u8]) -> SmallBytes {
        assert!(bytes.len() <= INLINE_MAX);
        let mut inline = [0; INLINE_MAX + 1];
        inline.split_at_mut(bytes.len()).0.copy_from_slice(bytes);
        inline[INLINE_MAX] = bytes.len() as u8;
        SmallBytes(Layout::Inline(inline))
    }

    /// Converts to `Bytes`. Long values are shared instead of copied.
    #[inline]
    pub fn to_bytes(&self) -> Bytes {
        match &self.0 {
            Layout::Inline(_) => Bytes::copy_from_slice(self),
            Layout::Shared(bytes) => bytes.clone(),
        }
    }
}

/// The inline bytes as three integers that sort as the bytes do.
#[inline]
fn words(inline: &[u8; INLINE_MAX + 1]) -> (u64, u64, u64) {
    let word = |at: usize| u64::from_be_bytes(inline.as_chunks().0[at]);
    (word(0), word(1), word(2))
}

impl Default for SmallBytes {
    #[inline]
    fn default() -> SmallBytes {
        SmallBytes::inline(&[])
    }
}

impl Deref for SmallBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Layout::Inline(inline) => &inline[..usize::from(inline[INLINE_MAX])],
            Layout::Shared(bytes) => bytes,
        }
    }
}

impl AsRef<[u8]> for SmallBytes {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl From<&[u8]> for SmallBytes {
    #[inline]
    fn from(bytes: &[u8]) -> SmallBytes {
        match bytes.len() {
            0..=INLINE_MAX => SmallBytes::inline(bytes),
            _ => SmallBytes(Layout::Shared(Bytes::copy_from_slice(bytes))),
        }
    }
}

impl From<Bytes> for SmallBytes {
    #[inline]
    fn from(bytes: Bytes) -> SmallBytes {
        match bytes.len() {
            0..=INLINE_MAX => SmallBytes::inline(&bytes),
            _ => SmallBytes(Layout::Shared(bytes)),
        }
    }
}

impl From<Vec<u8>> for SmallBytes {
    #[inline]
    fn from(bytes: Vec<u8>) -> SmallBytes {
        match bytes.len() {
            0..=INLINE_MAX => SmallBytes::inline(&bytes),
            _ => SmallBytes(Layout::Shared(bytes.into())),
        }
    }
}

impl From<String> for SmallBytes {
    #[inline]
    fn from(text: String) -> SmallBytes {
        text.into_bytes().into()
    }
}

impl PartialEq for SmallBytes {
    #[inline]
    fn eq(&self, other: &SmallBytes) -> bool {
        match (&self.0, &other.0) {
            (Layout::Inline(one), Layout::Inline(other)) => one == other,
            (Layout::Shared(one), Layout::Shared(other)) => {
                std::ptr::eq(&one[..], &other[..]) || one == other
            }
            _ => false,
        }
    }
}

impl Eq for SmallBytes {}

impl Ord for SmallBytes {
    // Not `#[inline]`: debug builds do not optimize the checkers, so an inlined copy would be slow.
    fn cmp(&self, other: &SmallBytes) -> Ordering {
        match (&self.0, &other.0) {
            (Layout::Inline(one), Layout::Inline(other)) => words(one).cmp(&words(other)),
            _ => compare(self, other),
        }
    }
}

/// Compares values of any length. It is out of line, so that the common case in `cmp` stays small.
#[inline(never)]
fn compare(one: &SmallBytes, other: &SmallBytes) -> Ordering {
    one[..].cmp(&other[..])
}

impl PartialOrd for SmallBytes {
    #[inline]
    fn partial_cmp(&self, other: &SmallBytes) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for SmallBytes {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self[..].hash(state);
    }
}

impl fmt::Debug for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.escape_ascii())
    }
}

impl Serialize for Blob {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match std::str::from_utf8(&self.0) {
            Ok(text) if !text.starts_with("\\x") => serializer.serialize_str(text),
            _ => {
                let hex: String = self.0.iter().map(|byte| format!("{byte:02x}")).collect();
                serializer.serialize_str(&format!("\\x{hex}"))
            }
        }
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Blob, D::Error> {
        let text = String::deserialize(deserializer)?;
        let Some(hex) = text.strip_prefix("\\x") else {
            return Ok(Blob(text.into()));
        };
        let digits: Option<Vec<u8>> = (0..hex.len())
            .step_by(2)
            .map(|at| hex.get(at..at + 2).and_then(|pair| u8::from_str_radix(pair, 16).ok()))
            .collect();
        digits
            .map(|bytes| Blob(bytes.into()))
            .ok_or_else(|| serde::de::Error::custom("\\x must be followed by hexadecimal pairs"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blobs_compare_as_their_bytes_do_on_both_sides_of_the_inline_limit() {
        let mut texts: Vec<Vec<u8>> = vec![Vec::new()];
        for length in [1, 2, 7, 8, 9, 16, 17, 22, 23, 24, 25] {
            for (at, byte) in (0..length).flat_map(|at| [0, 1, 0xff].map(|byte| (at, byte))) {
                for fill in [0, 0xff] {
                    let mut text = vec![fill; length];
                    text[at] = byte;
                    texts.push(text);
                }
            }
        }
        for one in &texts {
            let blob = Blob(one[..].into());
            assert_eq!((&blob.0[..], &blob.0.to_bytes()[..]), (&one[..], &one[..]));
            assert_eq!(blob, Blob(Bytes::from(one.clone()).into()));
            for other in &texts {
                let found = Blob(other.clone().into());
                assert_eq!(blob.cmp(&found), one.cmp(other), "{one:?} {other:?}");
                assert_eq!(blob == found, one == other, "{one:?} {other:?}");
            }
        }
    }

    #[test]
    fn inline_bytes_take_no_more_room_than_shared_ones() {
        assert_eq!(size_of::<Blob>(), size_of::<Bytes>());
    }
}
