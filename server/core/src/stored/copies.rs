//! The stored rows that are in memory, because a pin or a response holds them.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use super::RowId;
use crate::table::Table;

/// Clones share the copies. The lock is never held while the disk is read.
#[derive(Clone, Default)]
pub(super) struct Copies(Arc<Mutex<Table<RowId, Weak<RowCopy>>>>);

/// The bytes of a row, shared by all its readers. Dropping it removes the row from `Copies`.
pub(super) struct RowCopy {
    id: RowId,
    bytes: Vec<u8>,
    owner: Copies,
}

/// The owner behind a `Bytes`: it keeps the copy alive while any slice of the row is in use.
pub(super) struct Held(pub Arc<RowCopy>);

impl Copies {
    pub(super) fn get(&self, id: RowId) -> Option<Arc<RowCopy>> {
        self.lock().get(&id)?.upgrade()
    }

    /// Adds a row that was read. If another thread has read it meanwhile, that copy stays, because
    /// it may be pinned.
    pub(super) fn add(&self, id: RowId, bytes: Vec<u8>) -> Arc<RowCopy> {
        let mut copies = self.lock();
        let known = copies.entry(id);
        known.upgrade().unwrap_or_else(|| {
            let copy = Arc::new(RowCopy { id, bytes, owner: self.clone() });
            *known = Arc::downgrade(&copy);
            copy
        })
    }

    fn lock(&self) -> MutexGuard<'_, Table<RowId, Weak<RowCopy>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for RowCopy {
    fn drop(&mut self) {
        let mut copies = self.owner.lock();
        // Another thread may have added a new copy of the row since the last reference to this one
        // was dropped. That copy must stay.
        copies.remove_if(&self.id, |copy| copy.strong_count() == 0);
    }
}

impl fmt::Debug for RowCopy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "RowCopy({:?})", self.id)
    }
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.0.bytes
    }
}
