//! Tracks where each client request waits. A cancellation costs one lookup regardless of the number
//! of pending requests, and an answered request leaves no state behind.

use std::collections::BTreeMap;

use crate::id::RequestId;
use crate::member::work::WorkId;
use crate::storage::database::DatabaseTaskId;

/// What a request is waiting for. A client that contends for a lock or an election is also tracked
/// in the module `server::concurrency`, because its key must be removed when it gives up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitReason {
    /// The entry that issued its token, which this member has not applied yet.
    Token,
    /// The result of the entry with this request ID.
    Proposal(u64),
    /// A read index. The number identifies the reader in `Reads`.
    Read(u64),
    /// A job that a worker runs outside the step.
    Work(WorkId),
    /// The leader's answer to a promotion.
    Promotion,
    /// The task with this ID in `LeaseTasks`.
    Lease(u64),
    /// The removal of old versions.
    Compaction,
    /// A leadership transfer.
    Transfer,
    /// A database task.
    Task(DatabaseTaskId),
}

/// The reason why each pending request is waiting. A request is in one queue at a time.
#[derive(Debug, Default)]
pub struct PendingRequests(BTreeMap<RequestId, WaitReason>);

impl PendingRequests {
    /// Records what a client's request now waits for. The member's own work has no client, and is
    /// not recorded.
    pub fn enter(&mut self, client: Option<RequestId>, reason: WaitReason) {
        if let Some(client) = client {
            self.0.insert(client, reason);
        }
    }

    /// The number of pending requests.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn reason(&self, client: RequestId) -> Option<WaitReason> {
        self.0.get(&client).copied()
    }

    /// Forgets a request that was answered or canceled. Returns what it waited for.
    pub fn remove(&mut self, client: RequestId) -> Option<WaitReason> {
        self.0.remove(&client)
    }
}
