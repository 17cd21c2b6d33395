//! Changes to a store that have not been written to the database yet.

use super::change::Change;

/// A change to the store that must be persisted.
#[derive(Clone, Debug, PartialEq)]
pub enum Written {
    /// A put or a delete was recorded.
    Recorded(Change),
    /// Compaction removed a put or a tombstone.
    Removed(Change),
    /// A compaction at this revision was scheduled.
    Scheduled(i64),
    /// The physical compaction at this revision finished.
    Finished(i64),
}

/// The changes not taken yet; `None` until recording is enabled.
#[derive(Debug, Default)]
pub(super) struct WrittenLog(Option<Vec<Written>>);

impl WrittenLog {
    pub fn begin(&mut self) {
        self.0.get_or_insert_default();
    }

    pub fn is_recording(&self) -> bool {
        self.0.is_some()
    }

    pub fn add(&mut self, written: impl FnOnce() -> Written) {
        if let Some(log) = &mut self.0 {
            log.push(written());
        }
    }

    pub fn take(&mut self) -> Vec<Written> {
        self.0.as_mut().map(std::mem::take).unwrap_or_default()
    }
}
