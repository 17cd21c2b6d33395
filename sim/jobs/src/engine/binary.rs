//! Identifies this build of detsim. The version and the commit say where to get it. Builds with the
//! same simulation version give the same run for a seed. The digest of the executable also
//! distinguishes builds with uncommitted changes.

use std::fs::File;
use std::hash::Hasher;
use std::io::Read;
use std::sync::{LazyLock, OnceLock};

use detsim::trace::TraceHasher;
use detsim_record::Build;

/// One line for each simulation version, with a hash of the runs of some sample seeds. The number
/// of lines is the current simulation version.
pub const SIMULATIONS: &str = include_str!("../../simulation-versions.txt");

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Records the commit from which this program was built. The binary passes it in, because compiling
/// it into this crate would rebuild the crate after every commit.
///
/// # Panics
///
/// If it is called twice.
pub fn set_commit(commit: &'static str) {
    assert!(COMMIT.set(commit).is_ok(), "a program is built from one commit");
}

/// The description of this build that is written into plans, records and archives.
pub fn build() -> Build {
    Build {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        format: Build::FORMAT,
        simulation: SIMULATIONS.lines().count() as u32,
        commit: COMMIT.get().map(|&commit| commit.to_owned()),
    }
}

/// The digest of this executable in hexadecimal, or `unknown` if the file cannot be read.
pub fn digest() -> &'static str {
    static DIGEST: LazyLock<String> = LazyLock::new(|| {
        let program = std::env::current_exe().and_then(File::open).and_then(digest_of);
        program.unwrap_or_else(|_| "unknown".to_owned())
    });
    &DIGEST
}

/// The header of the ELF build ID note: name length, hash length, type 3, and the name `GNU`.
const BUILD_ID_NOTE: &[u8] = b"\x04\0\0\0\x14\0\0\0\x03\0\0\0GNU\0";

/// How many bytes are searched for the build ID. This covers the ELF notes, and excludes other data
/// that could match by chance.
const HEAD_BYTES: usize = 4_096;

/// How much of an executable without a build ID is in memory at a time.
const CHUNK_BYTES: usize = 256 << 10;

/// The first eight bytes of the linker's build ID, which is near the start and cheap to read. Falls
/// back to hashing the whole file, in chunks because it can be 100 MB.
fn digest_of(mut program: File) -> std::io::Result<String> {
    let mut head = Vec::with_capacity(HEAD_BYTES);
    program.by_ref().take(HEAD_BYTES as u64).read_to_end(&mut head)?;
    let note = head.windows(BUILD_ID_NOTE.len()).position(|bytes| bytes == BUILD_ID_NOTE);
    if let Some(id) = note.and_then(|at| head[at + BUILD_ID_NOTE.len()..].first_chunk()) {
        return Ok(format!("{:016x}", u64::from_be_bytes(*id)));
    }
    let mut hasher = TraceHasher::default();
    hasher.write(&head);
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        match program.read(&mut chunk)? {
            0 => return Ok(format!("{:016x}", hasher.finish())),
            read => hasher.write(&chunk[..read]),
        }
    }
}

/// The text that `--version` prints.
pub fn version() -> String {
    format!("{} (binary {})", build(), digest())
}
