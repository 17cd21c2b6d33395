//! CRC-32C, the checksum of etcd's log and hashes, and of detcd's pages and rows.

use crc_fast::{CrcAlgorithm, Digest};

/// The checksum of `bytes`.
#[inline]
pub fn of(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// Continues the checksum of some bytes over those that follow them.
#[inline]
pub fn append(checksum: u32, bytes: &[u8]) -> u32 {
    // A checksum is the complement of the state that it leaves.
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!checksum));
    digest.update(bytes);
    digest.finalize() as u32
}

/// Like `append`, for `len` bytes of which only the checksum is at hand.
pub fn join(checksum: u32, of_bytes: u32, len: usize) -> u32 {
    shifted(checksum, len) ^ of_bytes
}

/// Multiplies a CRC-32C by x^(8 * bytes). XORing the result with the checksum of `bytes` more bytes
/// gives the checksum of the concatenation. The `crc-fast` crate does this by squaring matrices,
/// which is slower than reading the bytes. `bytes` must be below 2^32, as the size of a page is.
fn shifted(checksum: u32, bytes: usize) -> u32 {
    /// x^(8 * digit * 256^place), by place and digit. Polynomials are bit-reflected, so 1 is bit 31
    /// and x^8 is bit 23.
    static POWERS: [[u32; 256]; 4] = {
        let mut powers = [[1 << 31; 256]; 4];
        let mut unit = 1 << 23;
        let mut at = 0;
        while at < 4 * 256 {
            let place = at / 256;
            let digit = at % 256;
            let next = product(powers[place][digit], unit);
            if digit < 255 {
                powers[place][digit + 1] = next;
            } else {
                // This is the power for digit 1 of the next place.
                unit = next;
            }
            at += 1;
        }
        powers
    };
    // A checksum's state is multiplied in the same way by as many zeros, which is faster for few.
    if let Some(zeros) = [0; 1 << 10].get(..bytes) {
        return !append(!checksum, zeros);
    }
    let digits = POWERS.iter().zip(bytes.to_le_bytes()).filter(|(_, digit)| *digit > 0);
    digits.fold(checksum, |sum, (powers, digit)| product(sum, powers[usize::from(digit)]))
}

/// Multiplies two polynomials modulo the CRC-32C polynomial, which is 0x82F63B78 when reflected.
const fn product(left: u32, mut right: u32) -> u32 {
    let mut sum = 0;
    let mut bit = u32::BITS;
    while bit > 0 {
        bit -= 1;
        sum ^= right * (left >> bit & 1);
        right = (right >> 1) ^ (0x82F6_3B78 * (right & 1));
    }
    sum
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_check_value_of_the_standard_can_be_computed_in_parts() {
        assert_eq!(super::of(b"123456789"), 0xE306_9283);
        assert_eq!(super::append(super::append(0, b"1234"), b"56789"), 0xE306_9283);
    }

    #[test]
    fn a_checksum_continues_as_if_the_bytes_were_read() {
        for len in [0, 1, 2, 3, 255, 1_024, 1_025, 4_096, 5_001, 1_500_000] {
            let row: Vec<u8> = (0..len).map(|at: usize| (at * 31 + at / 7) as u8).collect();
            for before in [0, 1, 0xDEAD_BEEF] {
                let joined = super::join(before, super::of(&row), len);
                assert_eq!(joined, super::append(before, &row), "{len}");
            }
        }
    }
}
