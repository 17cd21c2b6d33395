//! Removes old key versions after a compaction, in batches with pauses. A physical compaction is
//! answered after the last batch.

use crate::api::{ApiError, Response};
use crate::id::RequestId;
use crate::member::Server;
use crate::member::clients::pending_requests::WaitReason;
use crate::member::io::{Outputs, SLICE_BUDGET};
use crate::time::{Monotonic, Now};

/// The removal in progress, and the clients waiting for it.
#[derive(Debug, Default)]
pub(in crate::member) struct Removal {
    /// When the next batch is due.
    next: Monotonic,
    waiting: Vec<(RequestId, Response)>,
    /// Index of the last compaction whose client waits for the physical removal.
    awaited_index: u64,
}

impl Removal {
    /// Records that the client of the compaction at `index` waits for the last batch.
    pub fn set_awaited_index(&mut self, index: u64) {
        self.awaited_index = index;
    }

    /// Drops a canceled request.
    pub fn forget(&mut self, id: RequestId) {
        self.waiting.retain(|(client, _)| *client != id);
    }
}

impl Server {
    /// Whether there are old versions to remove, the database backlog has room, and the store has
    /// no fork.
    fn may_remove(&self) -> bool {
        self.state.store.compacting().is_some()
            && !self.persistence.is_full()
            && self.large_entry.is_none()
    }

    /// When the next batch is due.
    pub(in crate::member) fn removal_deadline(&self) -> Option<Monotonic> {
        self.may_remove().then_some(self.waiting.removal.next)
    }

    /// Removes a batch of old versions if one is due, commits it, and pauses.
    pub(in crate::member) fn removal_timer(&mut self, now: Now, out: &mut Outputs) {
        if self.removal_deadline().is_none_or(|at| at > now.monotonic) || !out.has_budget() {
            return;
        }
        let batch = self.config.compaction_batch_limit as u64;
        let (spent, done) = self.state.store.compact_within(batch, SLICE_BUDGET);
        out.spend(spent);
        self.record_rows();
        self.persistence.flush_soon();
        self.waiting.removal.next = now.monotonic.after(self.config.compaction_sleep_interval);
        if done {
            self.compacted(out);
        }
    }

    /// Answers the compaction being applied, or defers a physical one until old versions are
    /// removed.
    pub(in crate::member) fn compaction_applied(
        &mut self,
        id: RequestId,
        response: Response,
        out: &mut Outputs,
    ) {
        let is_awaited = self.waiting.removal.awaited_index == self.applied.next_index();
        if is_awaited && self.state.store.compacting().is_some() {
            self.waiting.pending_requests.enter(Some(id), WaitReason::Compaction);
            self.waiting.removal.waiting.push((id, response));
        } else {
            self.reply(id, Ok(response), out);
        }
    }

    /// Answers the waiting clients once all old versions are removed.
    pub(in crate::member) fn compacted(&mut self, out: &mut Outputs) {
        for (id, response) in std::mem::take(&mut self.waiting.removal.waiting) {
            self.reply(id, Ok(response), out);
        }
    }

    /// Fails all waiting clients.
    pub(in crate::member) fn removal_fails(&mut self, error: ApiError, out: &mut Outputs) {
        for (id, _) in std::mem::take(&mut self.waiting.removal.waiting) {
            self.reply(id, Err(error), out);
        }
    }
}
