//! The operations of a disk, and the functions with which traces hash and print them.

use super::timing::Kind;

/// The code of each operation in the trace. Trace hashes depend on these numbers.
#[derive(Clone, Copy)]
pub(super) enum Code {
    Open = 1,
    Create,
    MakeDir,
    Rename,
    Remove,
    RemoveDir,
    List,
    SyncDir,
    Read,
    Write,
    SetLen,
    Sync,
}

impl Code {
    /// The kind, which decides how long the operation takes.
    pub fn kind(self) -> Kind {
        match self {
            Code::Read => Kind::Read,
            Code::Write => Kind::Write,
            Code::Sync | Code::SyncDir => Kind::Sync,
            Code::Open
            | Code::Create
            | Code::MakeDir
            | Code::Rename
            | Code::Remove
            | Code::RemoveDir
            | Code::List
            | Code::SetLen => Kind::Metadata,
        }
    }

    /// Describes an operation for the human-readable trace. An operation on a name has no
    /// `operands`, and its `content` is the path. The `operands` of any other operation are the
    /// inode and, except for a sync, an offset or a length.
    pub fn describe(self, operands: &[u64], content: &[u8]) -> String {
        let name = match self {
            Code::Open => "open",
            Code::Create => "create",
            Code::MakeDir => "make directory",
            Code::Rename => "rename",
            Code::Remove => "remove",
            Code::RemoveDir => "remove directory",
            Code::List => "list",
            Code::SyncDir => "sync directory",
            Code::Read => "read",
            Code::Write => "write",
            Code::SetLen => "set length",
            Code::Sync => "sync",
        };
        if operands.is_empty() {
            return format!("{name} {:?}", String::from_utf8_lossy(content));
        }
        format!(
            "{name} file and place {operands:?}, {} bytes {:016x}",
            content.len(),
            digest(content)
        )
    }
}

/// Hashes data to eight bytes, for traces. Words go round-robin to independent hashes, for speed.
/// Like each mixing step, combining those hashes preserves a difference in any one of them.
pub fn digest(bytes: &[u8]) -> u64 {
    const WIDTH: usize = 4;
    let (words, rest) = bytes.as_chunks::<8>();
    let (rows, words) = words.as_chunks::<WIDTH>();
    let mut hashes: [u64; WIDTH] = [bytes.len() as u64, 1, 2, 3];
    for row in rows {
        for (hash, word) in hashes.iter_mut().zip(row) {
            *hash = mix(*hash, u64::from_le_bytes(*word));
        }
    }
    let hash = hashes.into_iter().reduce(mix).expect("the width is not zero");
    let hash = words.iter().fold(hash, |hash, word| mix(hash, u64::from_le_bytes(*word)));
    rest.iter().fold(hash, |hash, &byte| mix(hash, u64::from(byte)))
}

/// One step of FxHash.
pub(super) fn mix(hash: u64, word: u64) -> u64 {
    (hash.rotate_left(5) ^ word).wrapping_mul(0x517c_c1b7_2722_0a95)
}
