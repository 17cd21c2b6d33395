//! Long reads, taken out of the step: each is a job on an immutable view of the store, which the
//! driver runs wherever it likes and hands back as `Input::WorkDone`.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::server::WorkWaiter;
use crate::api::ApiError;
use crate::auth::password;
use crate::mvcc::View;
use crate::proto::etcdserverpb as pb;

/// Names a piece of work; chosen by the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkId(pub u64);

/// A piece of work.
#[derive(Debug)]
pub struct Work {
    /// Which one.
    pub id: WorkId,
    /// On what.
    pub view: View,
    /// What to do.
    pub job: Job,
}

/// What is to be computed from a view.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Job {
    /// A range read.
    Range(pb::RangeRequest),
    /// The hash of the key space at a revision.
    HashKv(i64),
    /// The hash of the whole key space as it is.
    Hash,
    /// What is kept of a password. Neither this nor the next looks at the view.
    HashPassword {
        /// The password.
        password: String,
        /// `--bcrypt-cost`.
        cost: u64,
        /// Drawn anew for each.
        salt: [u8; 16],
    },
    /// Whether a password is the right one.
    CheckPassword {
        /// What somebody says.
        password: String,
        /// What is kept of the right one.
        hash: Bytes,
    },
}

/// The result of a piece of work.
#[derive(Debug)]
pub struct WorkDone {
    /// Which one.
    pub id: WorkId,
    /// Its result.
    pub result: Result<WorkResult, ApiError>,
}

/// A result by kind of job.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum WorkResult {
    /// Of `Job::Range`; its header has only the revision.
    Range(pb::RangeResponse),
    /// Of `Job::HashKv`; its header has only the revision.
    HashKv(pb::HashKvResponse),
    /// Of `Job::Hash`.
    Hash(u32),
    /// Of `Job::HashPassword`.
    Password(String),
    /// Of `Job::CheckPassword`.
    IsRight(bool),
}

impl Work {
    /// Does the work, on whatever thread the driver likes.
    pub fn run(self) -> WorkDone {
        let result = match &self.job {
            Job::Range(request) => self.view.range(request).map(WorkResult::Range),
            Job::HashKv(revision) => self.view.hash_kv(*revision).map(WorkResult::HashKv),
            Job::Hash => self.view.hash_kv(0).map(|response| WorkResult::Hash(response.hash)),
            Job::HashPassword { password: text, cost, salt } => {
                password::hash(text, *cost, *salt).map(WorkResult::Password)
            }
            Job::CheckPassword { password: text, hash } => {
                Ok(WorkResult::IsRight(password::verify(text, hash)))
            }
        };
        WorkDone { id: self.id, result }
    }
}

/// Work that the driver has, and who waits for it.
#[derive(Debug, Default)]
pub(super) struct PendingWork {
    waiters: BTreeMap<WorkId, WorkWaiter>,
    last: u64,
}

impl PendingWork {
    pub fn register(&mut self, waiter: WorkWaiter) -> WorkId {
        self.last += 1;
        let id = WorkId(self.last);
        self.waiters.insert(id, waiter);
        id
    }

    pub fn take(&mut self, id: WorkId) -> Option<WorkWaiter> {
        self.waiters.remove(&id)
    }

    pub fn drain(&mut self) -> impl Iterator<Item = WorkWaiter> + use<> {
        std::mem::take(&mut self.waiters).into_values()
    }
}
