//! Slow work that runs outside the step. Each job has an immutable view of the store; the driver
//! runs it on any thread and returns the result as `Input::WorkDone`.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::server::WorkWaiter;
use crate::api::ApiError;
use crate::auth::password;
use crate::mvcc::View;
use crate::proto::etcdserverpb as pb;

/// Names a unit of work; chosen by the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkId(pub u64);

/// A unit of work.
#[derive(Debug)]
pub struct Work {
    /// Identifies the result.
    pub id: WorkId,
    /// The view of the store to read.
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
    /// The hash of the current key space.
    Hash,
    /// Hashes a password. The password jobs do not use the view.
    HashPassword {
        /// The password.
        password: String,
        /// `--bcrypt-cost`.
        cost: u64,
        /// A fresh random salt.
        salt: [u8; 16],
    },
    /// Verifies a password.
    CheckPassword {
        /// The password that the client supplied.
        password: String,
        /// The stored hash.
        hash: Bytes,
    },
}

/// The result of a unit of work.
#[derive(Debug)]
pub struct WorkDone {
    /// The ID of the `Work`.
    pub id: WorkId,
    /// Its result.
    pub result: Result<WorkResult, ApiError>,
}

/// A result by kind of job.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum WorkResult {
    /// The result of `Job::Range`; its header has only the revision.
    Range(pb::RangeResponse),
    /// The result of `Job::HashKv`; its header has only the revision.
    HashKv(pb::HashKvResponse),
    /// The result of `Job::Hash`.
    Hash(u32),
    /// The result of `Job::HashPassword`.
    Password(String),
    /// The result of `Job::CheckPassword`.
    PasswordMatches(bool),
}

impl Work {
    /// Runs the job. May be called on any thread.
    pub fn run(self) -> WorkDone {
        let result = match &self.job {
            Job::Range(request) => self.view.range(request).map(WorkResult::Range),
            Job::HashKv(revision) => self.view.hash_kv(*revision).map(WorkResult::HashKv),
            Job::Hash => self.view.hash_kv(0).map(|response| WorkResult::Hash(response.hash)),
            Job::HashPassword { password: text, cost, salt } => {
                password::hash(text, *cost, *salt).map(WorkResult::Password)
            }
            Job::CheckPassword { password: text, hash } => {
                Ok(WorkResult::PasswordMatches(password::verify(text, hash)))
            }
        };
        WorkDone { id: self.id, result }
    }
}

/// The waiters for work that was handed to the driver.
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
