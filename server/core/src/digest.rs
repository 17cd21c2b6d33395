//! Hashes that are not cryptographically secure: FNV-1a, and a 64-bit digest of parts of state, for
//! comparing members. Sums of digests do not depend on the order in which the parts were changed.

/// Digests one part: feed its fields in a fixed order, then `finish`.
#[derive(Clone, Copy, Debug)]
pub struct Digest(u64);

/// The kinds of parts. Each seeds its digests differently, so that parts of different kinds with
/// the same fields do not collide. The order is fixed, because the digests enter trace hashes.
pub(crate) enum Part {
    Store,
    /// A change of a key, together with the version that it replaces.
    Change,
    KeyValue,
    Alarms,
    Lease,
    Auth,
    User,
    Role,
}

/// Two odd constants with evenly mixed bits.
const FIRST: u64 = 0x9e37_79b9_7f4a_7c15;
const SECOND: u64 = 0xd6e8_feb8_6659_fd93;

/// 64-bit FNV-1a.
pub(crate) fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, &byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

/// Multiplies two words, and XORs the halves of the 128-bit product.
fn fold(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    (product as u64) ^ ((product >> 64) as u64)
}

impl Digest {
    /// An empty digest, seeded with the kind of part.
    pub(crate) fn of(kind: Part) -> Digest {
        Digest(fold(kind as u64 ^ FIRST, SECOND))
    }

    fn pair(self, first: u64, second: u64) -> Digest {
        Digest(fold(first ^ FIRST, second ^ self.0) ^ SECOND)
    }

    /// Adds a number.
    #[must_use]
    pub fn u64(self, value: u64) -> Digest {
        self.pair(value, SECOND)
    }

    /// Adds a number.
    #[must_use]
    pub fn i64(self, value: i64) -> Digest {
        self.u64(value as u64)
    }

    /// Adds bytes and their length.
    #[must_use]
    pub fn bytes(self, bytes: &[u8]) -> Digest {
        bytes.chunks(16).fold(self.u64(bytes.len() as u64), |digest, chunk| {
            let mut block = [0; 16];
            block[..chunk.len()].copy_from_slice(chunk);
            let word = u128::from_le_bytes(block);
            digest.pair(word as u64, (word >> 64) as u64)
        })
    }

    /// The digest.
    pub fn finish(self) -> u64 {
        fold(self.0 ^ FIRST, SECOND)
    }
}
