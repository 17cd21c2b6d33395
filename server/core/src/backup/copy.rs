//! Copies a snapshot's database to a file, verifying and stripping the trailing hash.

use super::restore::HashCheck;
use super::{BackupError, HASH_BYTES, NamedPath, has_hash, sha256};
use crate::storage::disk::{Disk, File, parent};

/// The size of one read or write, which bounds the memory that a copy needs.
const CHUNK_BYTES: u64 = 1 << 16;

/// Verifies a snapshot against its trailing hash, as a restore does.
///
/// # Errors
///
/// If the snapshot ends in no hash, or in another one than its content has.
pub fn verify(snapshot: &[u8]) -> Result<(), BackupError> {
    match snapshot.split_last_chunk() {
        Some((body, expected)) if has_hash(snapshot.len() as u64) => {
            let mut hash = sha256::begin();
            hash.add(body);
            compare(*expected, hash.finish())
        }
        _ => Err(BackupError::HashMissing),
    }
}

fn compare(expected: [u8; 32], found: [u8; 32]) -> Result<(), BackupError> {
    if expected == found { Ok(()) } else { Err(BackupError::HashMismatch { expected, found }) }
}

/// Copies the database and syncs the copy. If the hash is wrong or missing, the copy is left
/// behind, as in etcd, so the next attempt fails on a non-empty directory.
pub(super) fn copy(
    disk: &dyn Disk,
    from: &NamedPath,
    to: &NamedPath,
    check: HashCheck,
) -> Result<(), BackupError> {
    let source = disk.open_read_only(&from.path).map_err(BackupError::io("open", from))?;
    let size_bytes = source.len().map_err(BackupError::io("stat", from))?;
    // etcdutl fails here, when it seeks to the hash.
    if size_bytes < HASH_BYTES {
        let invalid = std::io::ErrorKind::InvalidInput.into();
        return Err(BackupError::io("seek", from)(invalid));
    }
    let is_hashed = has_hash(size_bytes);
    let body_bytes = if is_hashed { size_bytes - HASH_BYTES } else { size_bytes };
    let mut expected = [0; HASH_BYTES as usize];
    fill(&*source, from, size_bytes - HASH_BYTES, &mut expected)?;
    let directory = parent(&to.path);
    disk.create_dir_all(directory).map_err(BackupError::io("mkdir", to))?;
    let mut target = disk.create(&to.path).map_err(BackupError::io("open", to))?;
    let mut hash = sha256::begin();
    let mut offset = 0;
    while offset < body_bytes {
        let mut chunk = vec![0; CHUNK_BYTES.min(body_bytes - offset) as usize];
        fill(&*source, from, offset, &mut chunk)?;
        hash.add(&chunk);
        target.write_at(offset, &chunk).map_err(BackupError::io("write", to))?;
        offset += chunk.len() as u64;
    }
    target.sync_data().map_err(BackupError::io("fsync", to))?;
    disk.sync_dir(directory).map_err(BackupError::io("fsync", to))?;
    if check == HashCheck::Skipped {
        return Ok(());
    }
    if !is_hashed {
        return Err(BackupError::HashMissing);
    }
    compare(expected, hash.finish())
}

/// Fills the buffer. The file's size is already known, so a short read is an error.
fn fill(
    file: &dyn File,
    path: &NamedPath,
    offset: u64,
    buffer: &mut [u8],
) -> Result<(), BackupError> {
    let read = file.read_at(offset, buffer).map_err(BackupError::io("read", path))?;
    if read < buffer.len() {
        let short = std::io::ErrorKind::UnexpectedEof.into();
        return Err(BackupError::io("read", path)(short));
    }
    Ok(())
}
