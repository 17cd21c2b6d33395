//! The trace: a hash over all events with their times, and optionally human-readable lines.
//!
//! Equal runs have equal hashes. The hash distinguishes runs but is not cryptographic, and is
//! comparable only between builds of one simulation version. It uses Rust's `Hash`, which a new
//! compiler may change. The test of pinned hashes then fails, and that version must rise.

use std::hash::{Hash, Hasher};

use crate::Time;
use crate::clock::seconds;
use crate::disk::{Lines, digest};

/// 2^64 divided by the golden ratio. It is odd, so multiplying by it is a bijection.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// More bytes than this are hashed faster in parallel lanes.
const SHORT_MAX: usize = 64;

/// A streaming 64-bit hash. Every step is a bijection of the state, so identical later input never
/// cancels an earlier difference.
///
/// `write` pads its last word with zeros, so trailing zero bytes may not change the hash. Slices
/// are not affected, because `Hash` writes their length first.
#[derive(Clone, Copy, Debug)]
pub struct TraceHasher(u64);

impl Default for TraceHasher {
    fn default() -> TraceHasher {
        // The first fractional digits of pi. Any constant but zero would do.
        TraceHasher(0x243f_6a88_85a3_08d3)
    }
}

impl TraceHasher {
    #[inline]
    fn add(&mut self, word: u64) {
        // A product carries a difference only towards the high bits. The rotation brings it back.
        self.0 = (self.0.rotate_left(23) ^ word).wrapping_mul(MULTIPLIER);
    }
}

impl Hasher for TraceHasher {
    fn write(&mut self, bytes: &[u8]) {
        if bytes.len() > SHORT_MAX {
            return self.add(digest(bytes));
        }
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.add(u64::from_le_bytes(*word));
        }
        if !rest.is_empty() {
            self.add(rest.iter().rfold(0, |word, byte| (word << 8) | u64::from(*byte)));
        }
    }

    fn write_u8(&mut self, value: u8) {
        self.add(u64::from(value));
    }

    fn write_u32(&mut self, value: u32) {
        self.add(u64::from(value));
    }

    fn write_u64(&mut self, value: u64) {
        self.add(value);
    }

    fn write_usize(&mut self, value: usize) {
        self.add(value as u64);
    }

    fn finish(&self) -> u64 {
        // The shifts fold the high bits, which depend on most of the input, into the low ones.
        let mixed = (self.0 ^ (self.0 >> 32)).wrapping_mul(MULTIPLIER);
        mixed ^ (mixed >> 29)
    }
}

/// The trace of a run.
#[derive(Debug, Default)]
pub struct Trace {
    hash: TraceHasher,
    lines: Option<Lines>,
}

impl Trace {
    /// The hash so far.
    pub fn hash(&self) -> u64 {
        self.hash.finish()
    }

    /// Keeps lines from now on.
    pub fn keep_lines(&mut self) {
        self.lines.get_or_insert_default();
    }

    /// The human-readable lines, if enabled.
    pub fn lines(&self) -> Option<&Lines> {
        self.lines.as_ref()
    }

    /// Traces a program's input or output: adds it to the hash, and to the lines if they are kept.
    /// The time goes only into the line.
    #[inline]
    pub fn record(
        &mut self,
        time: Time,
        hash: impl FnOnce(&mut TraceHasher),
        line: impl FnOnce() -> String,
    ) {
        hash(&mut self.hash);
        if let Some(lines) = &self.lines {
            lines.push(format!("{} {}", seconds(time.0), line()));
        }
    }

    /// Adds the time and the host of an event to the hash. It leaves no line.
    pub(crate) fn event(&mut self, time: u64, host: usize) {
        self.hash.add(time);
        self.hash.add(host as u64);
    }

    /// Traces bytes that a process sends, by their length and digest.
    pub(crate) fn bytes(&mut self, time: u64, bytes: &[u8]) {
        self.fact(Time(time), ("bytes", bytes.len(), digest(bytes)));
    }

    /// Traces any other event that affects the run, such as a fault, a start or a disk job.
    pub fn fact(&mut self, Time(time): Time, what: impl Hash + std::fmt::Debug) {
        self.hash.add(time);
        what.hash(&mut self.hash);
        if let Some(lines) = &self.lines {
            lines.push(format!("{} * {what:?}", seconds(time)));
        }
    }
}

/// A line in which two traces differ.
#[derive(Debug, PartialEq, Eq)]
pub struct Difference<'a> {
    /// The number of the line, from 1.
    pub number: usize,
    /// The line of each trace; `None` if that trace has ended.
    pub lines: [Option<&'a str>; 2],
}

/// The first difference between two traces; `None` if they are equal.
pub fn first_difference<'a>(one: &'a [String], other: &'a [String]) -> Option<Difference<'a>> {
    let longest = one.len().max(other.len());
    let at = (0..longest).find(|&at| one.get(at) != other.get(at))?;
    let lines = [one, other].map(|trace| trace.get(at).map(String::as_str));
    Some(Difference { number: at + 1, lines })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_any_length_are_hashed_to_their_end() {
        let of = |bytes: &[u8]| {
            let mut hasher = TraceHasher::default();
            bytes.hash(&mut hasher);
            hasher.finish()
        };
        assert_ne!(of(b"12345678a"), of(b"12345678b"));
        assert_ne!(of(b"a"), of(b"a\0"));
        assert_ne!(of(b""), of(b"\0"));
        let long = |last: u8| of(&[&[7; 2 * SHORT_MAX][..], &[last]].concat());
        assert_ne!(long(1), long(2));
    }

    #[test]
    fn the_first_difference_is_found() {
        let lines = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let one = lines("a b c");
        let other = lines("a x c d");
        assert_eq!(
            first_difference(&one, &other),
            Some(Difference { number: 2, lines: [Some("b"), Some("x")] })
        );
        assert_eq!(
            first_difference(&one, &lines("a b")),
            Some(Difference { number: 3, lines: [Some("c"), None] })
        );
        assert_eq!(first_difference(&one, &one), None);
    }
}
