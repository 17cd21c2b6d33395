//! Removes old key versions after a compaction, in batches with pauses. A physical compaction is
//! answered after the last batch.

use std::collections::VecDeque;

use crate::api::{ApiError, Response};
use crate::config::CompatVersion;
use crate::config::quote::{size, span};
use crate::id::RequestId;
use crate::member::Server;
use crate::member::clients::pending_requests::WaitReason;
use crate::member::io::{Note, Output, Outputs, SLICE_BUDGET};
use crate::report::{Level, LogLine};
use crate::time::{Monotonic, Now};

/// The removal in progress, and the clients waiting for it.
#[derive(Debug, Default)]
pub(in crate::member) struct Removal {
    /// When the next batch is due.
    next: Monotonic,
    /// The revision and the start of each unfinished compaction.
    begun: VecDeque<(i64, Monotonic)>,
    /// The store's count of removed versions when a compaction last finished.
    removed: u64,
    waiting: Vec<(RequestId, Response)>,
    /// Index of the last compaction whose client waits for the physical removal.
    awaited_index: u64,
}

impl Removal {
    /// Records that the client of the compaction at `index` waits for the last batch.
    pub fn set_awaited_index(&mut self, index: u64) {
        self.awaited_index = index;
    }

    /// Forgets the compactions of a store that was replaced.
    pub fn forget_begun(&mut self) {
        self.begun.clear();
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
        self.log_finished(now.monotonic, out);
        if done {
            self.compacted(out);
        }
    }

    /// Logs the start of the store's newest compaction.
    pub(in crate::member) fn removal_begins(&mut self, now: Monotonic, out: &mut Outputs) {
        let revision = self.state.store.compact_revision();
        self.waiting.removal.begun.push_back((revision, now));
        let line = LogLine::new(Level::Info, "compact tree index");
        out.push(Output::LogLine(line.with("revision", revision.to_string())));
    }

    /// Logs the compactions that the last batch has finished. One that was resumed has no hash.
    fn log_finished(&mut self, now: Monotonic, out: &mut Outputs) {
        let finished = self.state.store.finished_compact_revision();
        while let Some((revision, began)) =
            self.waiting.removal.begun.pop_front_if(|(revision, _)| *revision <= finished)
        {
            let (took, database) = (now.since(began), self.database_size());
            let hash =
                self.state.store.compaction_hashes().iter().find(|it| it.revision == revision);
            let mut line = LogLine::new(Level::Info, "finished scheduled compaction")
                .with("compact-revision", revision.to_string())
                .with("took", span(took));
            let removed = self.state.store.counts.compacted;
            let keys = removed - std::mem::replace(&mut self.waiting.removal.removed, removed);
            if self.config.compat >= CompatVersion::V3_7 {
                line = line.with("number-of-keys-compacted", keys.to_string());
            }
            line.fields.extend(hash.map(|it| ("hash", it.hash.to_string())));
            let line = line
                .with("current-db-size-bytes", database.total_bytes.to_string())
                .with("current-db-size", size(database.total_bytes))
                .with("current-db-size-in-use-bytes", database.in_use_bytes.to_string())
                .with("current-db-size-in-use", size(database.in_use_bytes));
            out.push(Output::LogLine(line));
            out.extend_lines(hash.map(|hash| {
                LogLine::new(Level::Info, "storing new hash")
                    .with("hash", hash.hash.to_string())
                    .with("revision", revision.to_string())
                    .with("compact-revision", hash.compact_revision.to_string())
            }));
            out.push(Output::Note(Note::Compacted(took)));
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
