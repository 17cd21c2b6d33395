//! Decodes strings in HPACK's Huffman code (RFC 7541, section 5.2 and appendix B).

use httlib_huffman::DecoderSpeed;
use httlib_huffman::encoder::table::ENCODE_TABLE;

/// Decodes a string. Returns `None` if it contains EOS, or if its padding is longer than seven bits
/// or is not a prefix of EOS.
pub fn decode(coded: &[u8]) -> Option<Vec<u8>> {
    // The shortest code has five bits.
    let mut text = Vec::with_capacity(coded.len() * 8 / 5);
    httlib_huffman::decode(coded, &mut text, DecoderSpeed::FourBits).ok()?;
    // The library accepts padding that begins with zeros. RFC 7541 requires all ones.
    let code_bits = text.iter().map(|byte| {
        let (bits, _code) = ENCODE_TABLE[usize::from(*byte)];
        usize::from(bits)
    });
    let padding_bits = coded.len() * 8 - code_bits.sum::<usize>();
    let final_ones = coded.last().map_or(0, |byte| byte.trailing_ones() as usize);
    (padding_bits <= final_ones.min(7)).then_some(text)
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
        assert_eq!(decode(&[0b0000_0011]), None, "begins with a zero");
        assert_eq!(decode(&[0b0000_0000]), None, "all zeros");
        assert_eq!(decode(&[0b0000_0110]), None, "not ones");
        assert_eq!(decode(&[0b0000_0111, 0xff]), None, "a whole byte too many");
        assert_eq!(decode(&[0xff, 0xff, 0xff, 0xff]), None, "the end itself");
    }
}
