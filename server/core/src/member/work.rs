//! Slow work that runs outside the step. Each job has an immutable view of the store; the driver
//! runs it on any thread and returns the result as `Input::WorkDone`.

use std::any::Any;
use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::events::large::{LargeEvents, LargeRevision};
use crate::api::ApiError;
use crate::auth::password;
use crate::mvcc::{Counting, Store, View, units_of};
use crate::proto::etcdserverpb as pb;
use crate::state::{Fork, Forked};
use crate::stored::{DamagedPage, Pins, ReadError, StoredRow};

/// The most work that one step of the member may do, whatever its input. A *unit* of this budget is
/// one key, entry, event or watcher visited, or a kibibyte of values. Longer work is divided into
/// *slices*, and a slice begins only while less than half of the budget is spent.
///
/// The largest piece of a step that cannot be divided is exempt (see `Outputs::exempt`). One such
/// piece is a revision, whose events go to each watcher as a whole. If a revision has more changes
/// than `Config::step_keys_max`, a worker makes its events, and the step only passes them on.
pub const STEP_BUDGET: u64 = 20_000;

/// The most that a request or a slice of background work may cost within a step. A larger request
/// becomes `Output::Work`.
pub const SLICE_BUDGET: u64 = STEP_BUDGET / 4;
const _: () = assert!(crate::config::STEP_KEYS_MAX as u64 <= SLICE_BUDGET);

/// Identifies a `Work` and its result. The member chooses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkId(pub u64);

/// A job, with everything that the driver needs to queue and run it.
#[derive(Debug)]
pub struct Work {
    /// Identifies the result.
    pub id: WorkId,
    /// The view of the store to read.
    pub view: View,
    /// The work to perform.
    pub job: Job,
    /// The queue to wait in.
    pub queue: WorkQueue,
    /// The units that the job is expected to take.
    pub weight: u64,
    /// The `RequestId` or `StreamId` of the client's call that waits for it, if one does.
    pub call: Option<u64>,
    /// Has no strong reference once the member no longer needs the result.
    waiter: Weak<()>,
}

/// The queues of jobs. A driver gives each queue its own threads, so that no job waits for a job of
/// another queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkQueue {
    /// Large entries. All later entries wait for such a job.
    Entries,
    /// Password hashing, which even unauthenticated clients can cause.
    Passwords,
    /// Reads that are expected to take no more than `SLICE_BUDGET`.
    ShortReads,
    /// Other reads, and hashes.
    LongReads,
}

/// A computation on a view of the store.
#[derive(Debug, Hash)]
pub enum Job {
    /// A range read.
    Range(pb::RangeRequest, Counting),
    /// A read-only transaction.
    Txn(pb::TxnRequest),
    /// Applies a large entry to a fork of the store.
    Entry(Box<Fork>),
    /// Stored rows that a step could not pin.
    Load(Vec<StoredRow>),
    /// The events of a large revision.
    Events(LargeRevision),
    /// The hash of the key space at a revision. It is different if the database's file is damaged,
    /// as in etcd, which hashes the rows in the file.
    HashKv(i64),
    /// Only frees the value and the view. The view may be the last reference to a large store.
    Discard(Garbage),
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

/// A value that is no longer needed and takes long to free.
#[derive(Debug)]
pub struct Garbage {
    _value: Box<dyn Any + Send>,
}

impl Hash for Garbage {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// The result of a `Work`.
#[derive(Debug)]
pub struct WorkDone {
    /// The ID of the `Work`.
    pub id: WorkId,
    /// The job's result.
    pub result: Result<WorkResult, ApiError>,
    /// Why a value could not be read from the database's file. The member stops then.
    pub read_failure: Option<String>,
    /// The damage that a `Job::HashKv` has found.
    pub damage: Option<DamagedPage>,
}

/// A result by kind of job.
#[derive(Debug, Hash)]
pub enum WorkResult {
    /// The result of `Job::Range`; its header has only the revision.
    Range(pb::RangeResponse),
    /// The result of `Job::Txn`; its header has only the revision.
    Txn(pb::TxnResponse),
    /// The result of `Job::Entry`.
    Entry(Box<Forked>),
    /// The result of `Job::Load`.
    Loaded(Pins),
    /// The result of `Job::Events`.
    Events(LargeEvents),
    /// The result of `Job::HashKv`; its header has only the revision.
    HashKv(pb::HashKvResponse),
    /// The result of `Job::HashPassword`.
    Password(String),
    /// The result of `Job::CheckPassword`.
    PasswordMatches(bool),
}

impl Job {
    /// The job's expected cost in the units of `STEP_BUDGET`, including the bytes that it reads.
    fn weight(&self, store: &Store) -> u64 {
        match self {
            Job::Load(rows) => rows.iter().map(|row| 1 + units_of(row.size_bytes)).sum(),
            Job::Range(request, _) => store.range_weight(request),
            Job::Txn(request) => store.txn_weight(request),
            Job::HashPassword { .. } | Job::CheckPassword { .. } | Job::Discard(_) => 1,
            // The size of these jobs is not estimated, so they count as long.
            Job::Entry(_) | Job::Events(_) | Job::HashKv(_) => STEP_BUDGET,
        }
    }

    fn queue(&self, weight: u64) -> WorkQueue {
        match self {
            Job::Entry(_) => WorkQueue::Entries,
            Job::HashPassword { .. } | Job::CheckPassword { .. } => WorkQueue::Passwords,
            _ if weight <= SLICE_BUDGET => WorkQueue::ShortReads,
            _ => WorkQueue::LongReads,
        }
    }
}

impl Work {
    /// Runs the job. May be called on any thread. If the job has no waiter, nothing is computed,
    /// and the result is an error that the member ignores. A `Job::Discard` never has a waiter: it
    /// is done by being dropped here.
    pub fn run(self) -> WorkDone {
        let Work { id, view, job, waiter, .. } = self;
        let mut read_failure = None;
        let mut damage = None;
        let note_failure = |error: ReadError| {
            read_failure = Some(error.to_string());
            ApiError::Stopped
        };
        let result = match job {
            _ if waiter.strong_count() == 0 => Err(ApiError::Stopped),
            Job::Discard(_) => unreachable!("a discard has no waiter"),
            Job::Range(request, counting) => view.range(&request, counting).map(WorkResult::Range),
            Job::Txn(request) => view.read_txn(&request).map(WorkResult::Txn),
            Job::Entry(fork) => {
                let forked = fork.run();
                read_failure = forked.read_failure().map(str::to_owned);
                Ok(WorkResult::Entry(Box::new(forked)))
            }
            Job::Load(rows) => Pins::load(&rows).map(WorkResult::Loaded).map_err(note_failure),
            Job::Events(large) => large.read(&view).map(WorkResult::Events).map_err(note_failure),
            Job::HashKv(revision) => view.hash_kv(revision).and_then(|mut response| {
                damage = view.scrub().map_err(note_failure)?;
                response.hash = damage.map_or(response.hash, |page| page.spoil(response.hash));
                Ok(WorkResult::HashKv(response))
            }),
            Job::HashPassword { password: text, cost, salt } => {
                password::hash(&text, cost, salt).map(WorkResult::Password)
            }
            Job::CheckPassword { password: text, hash } => {
                Ok(WorkResult::PasswordMatches(password::verify(&text, &hash)))
            }
        };
        let read_failure = read_failure.or_else(|| view.read_failure().map(str::to_owned));
        WorkDone { id, result, read_failure, damage }
    }
}

/// The waiters for work that was handed to the driver.
#[derive(Debug)]
pub(super) struct PendingWork<W> {
    /// Each waiter, with the strong reference that keeps its `Work::waiter` alive.
    waiters: BTreeMap<WorkId, (W, Arc<()>)>,
    last_id: u64,
}

impl<W> PendingWork<W> {
    pub fn new() -> PendingWork<W> {
        PendingWork { waiters: BTreeMap::new(), last_id: 0 }
    }

    /// Registers a waiter, and returns the work to hand to the driver.
    pub fn register(&mut self, waiter: W, call: Option<u64>, job: Job, store: &Store) -> Work {
        self.last_id += 1;
        let id = WorkId(self.last_id);
        let interest = Arc::new(());
        let view = store.view();
        let weight = job.weight(store);
        let queue = job.queue(weight);
        let work = Work { id, view, job, queue, weight, call, waiter: Arc::downgrade(&interest) };
        self.waiters.insert(id, (waiter, interest));
        work
    }

    /// Returns work that only frees `view` and `garbage`, which may take too long for a step.
    pub fn discard(&mut self, view: View, garbage: impl Any + Send) -> Box<Work> {
        self.last_id += 1;
        let id = WorkId(self.last_id);
        let job = Job::Discard(Garbage { _value: Box::new(garbage) });
        Box::new(Work {
            id,
            view,
            job,
            queue: WorkQueue::LongReads,
            weight: 1,
            call: None,
            waiter: Weak::new(),
        })
    }

    /// Removes a waiter. If its job has not started, the job is skipped.
    pub fn take(&mut self, id: WorkId) -> Option<W> {
        self.waiters.remove(&id).map(|(waiter, _)| waiter)
    }

    /// Removes all waiters when the member stops.
    pub fn drain(&mut self) -> impl Iterator<Item = W> + use<W> {
        std::mem::take(&mut self.waiters).into_values().map(|(waiter, _)| waiter)
    }
}
