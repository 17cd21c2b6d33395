//! The checksums by which plans and bundles identify binaries and other files.

use std::io::{self, Read};

use aws_lc_rs::digest::{Context, SHA256};

/// The SHA-256 of everything that `reader` yields, as 64 hexadecimal digits.
///
/// Every command that runs a server hashes its binary. Unlike the crate `sha2`, AWS-LC has vector
/// code for processors without SHA instructions.
///
/// # Errors
///
/// If reading fails.
pub fn sha256(mut reader: impl Read) -> io::Result<String> {
    let mut hasher = Hasher(Context::new(&SHA256));
    io::copy(&mut reader, &mut hasher)?;
    Ok(hasher.0.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect())
}

struct Hasher(Context);

impl io::Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    /// The example of FIPS 180-2, appendix B.3, which needs many reads.
    #[test]
    fn a_million_letters_have_the_published_checksum() {
        let expected = "cdc76e5c9914fb9281a1c7e284d73e67f1809a48a497200e046d39ccc7112cd0";
        assert_eq!(super::sha256(&vec![b'a'; 1_000_000][..]).unwrap(), expected);
    }
}
