//! Values that watchers need and the page cache lacks. A turn ends before the revision that has
//! such a value, and names the rows to load. No turn is taken until a worker has pinned them. The
//! next one then begins at that revision, so watchers advance even if nothing is ever cached.

use std::sync::Arc;

use super::WatchHub;
use crate::stored::{Pins, StoredRow};
use crate::time::Monotonic;

/// Rows of further revisions are loaded up to this size.
pub const LOADED_BYTES: usize = 4 << 20;

/// The state of loading. The numbers are the revision before which the turn ended.
#[derive(Debug)]
pub enum Load {
    None,
    Wanted(i64, Vec<Arc<StoredRow>>),
    Running(i64),
    Done(i64, #[expect(dead_code, reason = "they are only held")] Pins),
}

impl Load {
    /// Whether turns have to wait.
    pub fn is_pending(&self) -> bool {
        matches!(self, Load::Wanted(..) | Load::Running(_))
    }
}

impl WatchHub {
    /// The rows that the last `tick` could not pin. Watchers that are behind wait for `loaded`.
    pub fn take_rows_to_load(&mut self) -> Option<Vec<Arc<StoredRow>>> {
        let Load::Wanted(revision, rows) = &mut self.load else { return None };
        let rows = std::mem::take(rows);
        self.load = Load::Running(*revision);
        Some(rows)
    }

    /// Takes the pins of the rows that were to be loaded.
    pub fn loaded(&mut self, pins: Pins, now: Monotonic) {
        let Load::Running(revision) = self.load else { unreachable!("one load runs at a time") };
        self.load = Load::Done(revision, pins);
        self.schedule(now);
    }
}
