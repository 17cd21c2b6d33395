//! Removes old key versions after a compaction, in batches with pauses. A physical compaction is
//! answered after the last batch.

use std::collections::VecDeque;

use crate::api::{ApiError, Response};
use crate::config::quote::{size, span};
use crate::config::{CompatVersion, Config};
use crate::id::RequestId;
use crate::member::io::{Note, Output, Outputs};
use crate::member::part::{Action, Facts};
use crate::member::work::SLICE_BUDGET;
use crate::mvcc::{CompactionBudget, Store};
use crate::report::LogLine;
use crate::storage::database::DatabaseSize;
use crate::time::Monotonic;

/// The removal in progress, and the clients waiting for it.
#[derive(Debug, Default)]
pub struct Removal {
    /// When the next batch is due.
    next_at: Monotonic,
    /// The revision and the start of each unfinished compaction.
    begun: VecDeque<(i64, Monotonic)>,
    /// The store's count of removed versions when a compaction last finished.
    versions_logged: u64,
    /// The clients of physical compactions, with their responses.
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

    /// When the next batch is due, if the store has old versions to remove.
    pub fn next_deadline(&self, store: &Store) -> Option<Monotonic> {
        store.compacting().map(|_| self.next_at)
    }

    /// Removes a batch of old versions. After the last batch, answers the waiting clients.
    pub fn remove_batch(
        &mut self,
        store: &mut Store,
        config: &Config,
        now: Monotonic,
        out: &mut Outputs,
    ) -> Vec<Action> {
        let mut budget = CompactionBudget::of_changes(config.compaction_batch_limit as u64)
            .with_units_max(SLICE_BUDGET);
        let done = store.compact_within(&mut budget);
        out.spend(budget.units_spent());
        self.next_at = now.after(config.compaction_sleep_interval);
        if done { self.answer_all(Ok(())) } else { Vec::new() }
    }

    /// Records and logs the start of the store's newest compaction.
    pub fn begin(&mut self, store: &Store, now: Monotonic, out: &mut Outputs) {
        let revision = store.compact_revision();
        self.begun.push_back((revision, now));
        out.log(LogLine::info("compact tree index").with("revision", revision));
    }

    /// Logs the compactions that the last batch has finished. A compaction that was resumed from a
    /// loaded database has no hash.
    pub fn log_finished(
        &mut self,
        store: &Store,
        database: DatabaseSize,
        facts: &Facts,
        out: &mut Outputs,
    ) {
        let finished = store.finished_compact_revision();
        while let Some((revision, began)) =
            self.begun.pop_front_if(|(revision, _)| *revision <= finished)
        {
            let took = facts.now.since(began);
            let hash = store.compaction_hashes().iter().find(|hash| hash.revision == revision);
            let mut line = LogLine::info("finished scheduled compaction")
                .with("compact-revision", revision)
                .with("took", span(took));
            // If one batch finishes several compactions, the first is credited with all versions.
            let keys = store.counts.compacted - self.versions_logged;
            self.versions_logged = store.counts.compacted;
            if facts.compat >= CompatVersion::V3_7 {
                line = line.with("number-of-keys-compacted", keys);
            }
            if let Some(hash) = hash {
                line = line.with("hash", hash.hash);
            }
            let line = line
                .with("current-db-size-bytes", database.total_bytes)
                .with("current-db-size", size(database.total_bytes))
                .with("current-db-size-in-use-bytes", database.in_use_bytes)
                .with("current-db-size-in-use", size(database.in_use_bytes));
            out.log(line);
            out.extend_lines(hash.map(|hash| {
                LogLine::info("storing new hash")
                    .with("hash", hash.hash)
                    .with("revision", revision)
                    .with("compact-revision", hash.compact_revision)
            }));
            out.push(Output::Note(Note::Compacted(took)));
        }
    }

    /// Answers the client of the compaction at `index`. If the compaction is physical, the response
    /// is held back until the old versions are removed.
    pub fn applied(
        &mut self,
        id: RequestId,
        response: Response,
        index: u64,
        store: &Store,
    ) -> Option<Action> {
        if self.awaited_index != index || store.compacting().is_none() {
            return Some(Action::Reply(id, Ok(response)));
        }
        self.waiting.push((id, response));
        None
    }

    /// Continues with a store that was loaded from a database, and resumes its compaction.
    pub fn adopt(&mut self, store: &Store, now: Monotonic, out: &mut Outputs) -> Vec<Action> {
        self.begun.clear();
        let Some(revision) = store.compacting() else { return self.answer_all(Ok(())) };
        let line = LogLine::info("resume scheduled compaction");
        out.log(line.with("scheduled-compact-revision", revision));
        self.begin(store, now, out);
        Vec::new()
    }

    /// Answers all waiting clients, each with its response or with the error.
    pub fn answer_all(&mut self, result: Result<(), ApiError>) -> Vec<Action> {
        let answer = |(id, response)| Action::Reply(id, result.map(|()| response));
        self.waiting.drain(..).map(answer).collect()
    }
}
