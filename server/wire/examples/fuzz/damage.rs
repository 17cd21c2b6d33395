//! Generates fuzz inputs by mutating valid messages.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;

/// Boundary values for sizes and counts: big-endian, varint and decimal.
const HUGE: &[&[u8]] = &[
    &[0xff; 8],
    &[0x7f, 0xff, 0xff, 0xff],
    &[0x80, 0, 0, 0],
    &[0, 0, 0, 0, 0, 0, 0, 0],
    &[0x40, 0],
    &[0xff, 0xff, 0xff, 0xff, 0x0f],
    &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
    b"99999999999999999999",
    b"-1",
];

/// A random number below `end`, or 0 if `end` is 0.
fn below(draws: &mut ChaCha8Rng, end: usize) -> usize {
    draws.next_u32() as usize % end.max(1)
}

/// A random range of `bytes`, usually short.
fn part(bytes: &[u8], draws: &mut ChaCha8Rng) -> std::ops::Range<usize> {
    let start = below(draws, bytes.len());
    let longest = if below(draws, 4) == 0 { bytes.len() } else { 16 };
    start..(start + 1 + below(draws, longest)).min(bytes.len())
}

/// Picks a message and mutates it in a few places.
pub fn damaged(messages: &[Vec<u8>], draws: &mut ChaCha8Rng) -> Vec<u8> {
    let mut bytes = messages[below(draws, messages.len())].clone();
    for _ in 0..=below(draws, 4) {
        let range = part(&bytes, draws);
        // Cut off, delete, repeat, splice, insert a boundary value, or flip a bit.
        match below(draws, 8) {
            0 => bytes.truncate(range.end),
            1 => drop(bytes.drain(range)),
            2 => {
                let again = bytes[range.clone()].to_vec();
                bytes.splice(range.start..range.start, again);
            }
            3 => {
                let other = &messages[below(draws, messages.len())];
                let other = other[part(other, draws)].to_vec();
                bytes.splice(range, other);
            }
            4 | 5 => {
                let huge = HUGE[below(draws, HUGE.len())];
                let end = (range.start + huge.len()).min(bytes.len());
                bytes.splice(range.start..end, huge.iter().copied());
            }
            _ => {
                if let Some(byte) = bytes.get_mut(range.start) {
                    *byte ^= 1 << below(draws, 8);
                }
            }
        }
    }
    bytes
}
