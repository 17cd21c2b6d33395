//! HPACK's Huffman code (RFC 7541, section 5.2 and appendix B).
//!
//! The code is canonical: codes of equal length are consecutive in symbol order, and each length
//! continues where the previous one ends. The lengths alone therefore define the code.

/// The EOS symbol. Only a prefix of it may appear, as padding.
const END: u16 = 256;

/// Code lengths of symbols 0 to 256, run-length encoded as (count, bits).
#[rustfmt::skip]
const LENGTHS: [(u8, u8); 149] = [
    (1, 13), (1, 23), (7, 28), (1, 24), (1, 30), (2, 28), (1, 30), (8, 28), (1, 30), (9, 28),
    (1, 6), (2, 10), (1, 12), (1, 13), (1, 6), (1, 8), (1, 11), (2, 10), (1, 8), (1, 11), (1, 8),
    (3, 6), (3, 5), (7, 6), (1, 7), (1, 8), (1, 15), (1, 6), (1, 12), (1, 10), (1, 13), (1, 6),
    (22, 7), (1, 8), (1, 7), (1, 8), (1, 13), (1, 19), (1, 13), (1, 14), (1, 6), (1, 15), (1, 5),
    (1, 6), (1, 5), (1, 6), (1, 5), (3, 6), (1, 5), (2, 7), (3, 6), (1, 5), (1, 6), (1, 7), (1, 6),
    (2, 5), (1, 6), (5, 7), (1, 15), (1, 11), (1, 14), (1, 13), (1, 28), (1, 20), (1, 22), (2, 20),
    (3, 22), (1, 23), (1, 22), (5, 23), (1, 24), (1, 23), (2, 24), (1, 22), (1, 23), (1, 24),
    (4, 23), (1, 21), (1, 22), (1, 23), (1, 22), (2, 23), (1, 24), (1, 22), (1, 21), (1, 20),
    (2, 22), (2, 23), (1, 21), (1, 23), (2, 22), (1, 24), (1, 21), (1, 22), (2, 23), (2, 21),
    (1, 22), (1, 21), (1, 23), (1, 22), (2, 23), (1, 20), (3, 22), (1, 23), (2, 22), (1, 23),
    (2, 26), (1, 20), (1, 19), (1, 22), (1, 23), (1, 22), (1, 25), (3, 26), (2, 27), (1, 26),
    (1, 24), (1, 25), (1, 19), (1, 21), (1, 26), (2, 27), (1, 26), (1, 27), (1, 24), (2, 21),
    (2, 26), (1, 28), (3, 27), (1, 20), (1, 24), (1, 20), (1, 21), (1, 22), (2, 21), (1, 23),
    (2, 22), (2, 25), (2, 24), (1, 26), (1, 23), (1, 26), (1, 27), (2, 26), (5, 27), (1, 28),
    (5, 27), (1, 26), (1, 30),
];

/// The width of the decoding word, in bits.
const WORD: u32 = 32;

/// Decoding tables derived from the lengths.
struct Code {
    /// All symbols, by the length of their codes.
    symbols: [u16; 257],
    /// For each length: the first code, left-aligned in a word.
    first: [u64; 31],
    /// For each length: the index of its first symbol in `symbols`.
    start: [u16; 31],
    /// For each byte that begins with a whole code: its symbol and length; length 0 for others.
    short: [(u8, u8); 256],
}

const CODE: Code = code();

const fn code() -> Code {
    let mut lengths = [0; 257];
    let mut run = 0;
    let mut symbol = 0;
    while run < LENGTHS.len() {
        let mut left = LENGTHS[run].0;
        while left > 0 {
            lengths[symbol] = LENGTHS[run].1;
            (symbol, left) = (symbol + 1, left - 1);
        }
        run += 1;
    }
    let mut code = Code { symbols: [0; 257], first: [0; 31], start: [0; 31], short: [(0, 0); 256] };
    let mut length = 1;
    let mut next = 0;
    let mut index = 0;
    while length <= 30 {
        code.first[length] = next;
        code.start[length] = index;
        let mut symbol = 0;
        while symbol < 257 {
            if lengths[symbol] as usize == length {
                code.symbols[index as usize] = symbol as u16;
                let mut byte = (next >> 24) as usize;
                next += 1 << (WORD - length as u32);
                while length <= 8 && byte < (next >> 24) as usize {
                    code.short[byte] = (symbol as u8, length as u8);
                    byte += 1;
                }
                index += 1;
            }
            symbol += 1;
        }
        length += 1;
    }
    code
}

/// The symbol whose code a word begins with, and the code's length.
fn first_symbol(word: u32) -> (u16, u32) {
    let (symbol, length) = CODE.short[(word >> 24) as usize];
    if length > 0 {
        return (u16::from(symbol), u32::from(length));
    }
    let mut length = 9;
    while length < 30 && u64::from(word) >= CODE.first[length + 1] {
        length += 1;
    }
    let index = (u64::from(word) - CODE.first[length]) >> (WORD - length as u32);
    (CODE.symbols[usize::from(CODE.start[length]) + index as usize], length as u32)
}

/// Decodes a string. Returns `None` if it contains EOS, or if its padding is longer than seven bits
/// or is not a prefix of EOS.
pub fn decode(coded: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::with_capacity(coded.len() * 8 / 5);
    let mut bytes = coded.iter();
    // The pending bits, left-aligned, and their count.
    let mut bits = 0_u64;
    let mut count = 0;
    loop {
        while count <= 56
            && let Some(byte) = bytes.next()
        {
            bits |= u64::from(*byte) << (56 - count);
            count += 8;
        }
        // Pad with ones, as if EOS followed.
        let word = (bits | u64::MAX.checked_shr(count).unwrap_or(0)) >> WORD;
        let (symbol, length) = first_symbol(word as u32);
        if length > count {
            return (count < 8 && word as u32 == u32::MAX).then_some(text);
        }
        if symbol == END {
            return None;
        }
        text.push(symbol as u8);
        bits <<= length;
        count -= length;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 7541, appendix C.4 and C.6.
    #[test]
    fn the_rfc_example_strings_decode() {
        for (coded, text) in [
            (
                &[0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4, 0xff][..],
                "www.example.com",
            ),
            (&[0xa8, 0xeb, 0x10, 0x64, 0x9c, 0xbf], "no-cache"),
            (&[0x25, 0xa8, 0x49, 0xe9, 0x5b, 0xa9, 0x7d, 0x7f], "custom-key"),
            (&[0x64, 0x02], "302"),
            (&[], ""),
        ] {
            assert_eq!(decode(coded).as_deref(), Some(text.as_bytes()));
        }
    }

    #[test]
    fn padding_is_validated() {
        assert_eq!(decode(&[0b0000_0111]).as_deref(), Some(&b"0"[..]));
        assert_eq!(decode(&[0b0000_0110]), None, "not ones");
        assert_eq!(decode(&[0b0000_0111, 0xff]), None, "a whole byte too many");
        assert_eq!(decode(&[0xff, 0xff, 0xff, 0xff]), None, "the end itself");
    }
}
