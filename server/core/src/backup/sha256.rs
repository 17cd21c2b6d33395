//! The SHA-256 of snapshots. On processors without instructions for it, the portable code of `sha2`
//! has a third of the speed of assembly, so a program may install another implementation.

use std::sync::OnceLock;

use sha2::Digest;

/// A SHA-256 that is being computed.
pub trait Sha256 {
    /// Adds bytes.
    fn add(&mut self, bytes: &[u8]);
    /// The hash of all bytes that were added.
    fn finish(self: Box<Self>) -> [u8; 32];
}

/// Begins a hash.
type Begin = fn() -> Box<dyn Sha256>;

static INSTALLED: OnceLock<Begin> = OnceLock::new();

/// Chooses the implementation for this process. Only the first call has an effect.
pub fn install_sha256(begin: Begin) {
    INSTALLED.get_or_init(|| begin);
}

/// Begins a hash with the installed implementation, or else with `sha2`.
pub(super) fn begin() -> Box<dyn Sha256> {
    INSTALLED.get().map_or_else(|| Box::new(sha2::Sha256::new()) as _, |begin| begin())
}

impl Sha256 for sha2::Sha256 {
    fn add(&mut self, bytes: &[u8]) {
        self.update(bytes);
    }

    fn finish(self: Box<Self>) -> [u8; 32] {
        self.finalize().into()
    }
}

impl std::fmt::Debug for dyn Sha256 {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Sha256")
    }
}
