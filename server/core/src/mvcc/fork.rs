//! Forks the store, so that a worker can apply one large request while the original serves reads. A
//! fork shares the store's copy-on-write maps, so forking and merging back copy almost nothing.

use bytes::Bytes;

use super::store::Store;

/// A key's change from one lease to another. Lease 0 means none.
#[derive(Debug)]
pub struct LeaseMove {
    /// The key.
    pub key: Bytes,
    /// The lease that the key was attached to.
    pub from: i64,
    /// The lease that the key is attached to now.
    pub to: i64,
}

impl Store {
    /// Makes a store with the same keys and history, for one request. Until the fork is joined or
    /// dropped, `self` must be neither written nor compacted.
    pub fn fork(&self) -> Store {
        let mut fork = Store::new();
        fork.state = self.state.clone();
        fork.finished_compact_revision = self.finished_compact_revision;
        fork.live_digest = self.live_digest;
        if self.written.is_recording() {
            fork.start_recording();
        }
        fork
    }

    /// Starts recording the keys whose lease changes. A fork has only an excerpt of the lessor, so
    /// these moves must be repeated on the real lessor afterwards.
    pub fn start_recording_moves(&mut self) {
        self.moves = Some(Vec::new());
    }

    /// Takes the recorded moves in order, and stops recording. There are none if recording was
    /// never started, as in a fork that only deletes the keys of a revoked lease.
    pub fn take_moves(&mut self) -> Vec<LeaseMove> {
        self.moves.take().unwrap_or_default()
    }

    /// Takes over what a fork has changed, as if the request had been applied here. The fork's
    /// `take_written` must have been called.
    pub fn join(&mut self, mut fork: Store) {
        let own = &self.state;
        let forked = &fork.state;
        assert_eq!(
            own.log.appended() + fork.last_changes.len(),
            forked.log.appended(),
            "only the fork was written"
        );
        assert_eq!(own.log.removed, forked.log.removed, "no compaction went on beside a fork");
        assert_eq!(own.compact_revision, forked.compact_revision, "a fork is not compacted");
        assert!(fork.take_written().is_empty(), "a fork's changes are taken before it is joined");
        self.history_digest.join(&fork.history_digest);
        self.live_digest = fork.live_digest;
        self.value_bytes_max = self.value_bytes_max.max(fork.value_bytes_max);
        self.counts.add(&fork.counts);
        self.state = fork.state;
        if !fork.last_changes.is_empty() {
            self.last_changes = fork.last_changes;
        }
    }
}
