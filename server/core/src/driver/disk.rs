//! The queue of a member's disk jobs, and the order in which they may run.
//!
//! There are two lanes with one worker each: one writes the log, the other the database. The log
//! never waits for the database, except while a received snapshot is being installed. Each lane
//! runs its jobs in order, and batches consecutive writes of the same kind.
//!
//! An install involves both lanes: the log records the snapshot, the received database replaces the
//! member's, and only then is the member notified that the record is durable. After a crash at any
//! point in between, recovery finds the snapshot record and a database that covers it.
//!
//! A **pin** keeps one state of the database readable while later writes are committed, so that the
//! state can be sent in chunks to a client or a peer.

use std::collections::{BTreeSet, VecDeque};

use litemap::LiteMap;

use crate::id::{CallId, MemberId};
use crate::member::io::Input;
use crate::membership::Membership;
use crate::message::{RaftMessage, SnapshotMark};
use crate::proto::etcdserverpb::SnapshotResponse;
use crate::report::LogLine;
use crate::state::Recovered;
use crate::storage::backend::{Chunk, OpenTransfers};
use crate::storage::database::{
    DatabaseAnswer, DatabaseNumber, DatabaseReceipt, DatabaseTask, DatabaseTaskId, DatabaseWrite,
    PinId, SnapshotTask,
};
use crate::storage::log::{LogDurable, LogNumber, LogWrite, Staged};
use crate::storage::snap::MembersImage;

/// The worker that runs a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Writes the log and the raft snapshot files.
    Log,
    /// Owns the database.
    Database,
}

/// A snapshot from a peer, whose database follows in chunks.
#[derive(Debug)]
pub struct Incoming {
    /// Chosen by the driver, which must respond to the sender.
    pub id: CallId,
    /// The ID that the sender claims.
    pub from: MemberId,
    /// The raft snapshot message.
    pub message: RaftMessage,
}

/// A job for the log worker.
#[derive(Debug)]
pub enum LogJob {
    /// Append a batch of writes.
    Write {
        /// The writes, in the order the member issued them.
        staged: Vec<Staged>,
        /// If one of the writes installs a snapshot, the membership in its database.
        arrived: Option<Box<Membership>>,
    },
    /// Save a raft snapshot.
    Save {
        /// The snapshot's position in the log.
        mark: SnapshotMark,
        /// The membership at that position.
        members: MembersImage,
    },
    /// Delete old snapshots and segments.
    Purge,
}

impl LogJob {
    /// The job's name, for diagnostics.
    pub fn name(&self) -> &'static str {
        match self {
            LogJob::Write { arrived: None, .. } => "log",
            LogJob::Write { arrived: Some(_), .. } => "record install",
            LogJob::Save { .. } => "save",
            LogJob::Purge => "purge",
        }
    }
}

/// The result of a log job.
#[derive(Debug)]
pub enum LogDone {
    /// Writes are durable.
    Written {
        /// The writes that the member is waiting for.
        durable: Vec<LogDurable>,
        /// Whether the batch records a snapshot whose database still has to be installed.
        installs: bool,
    },
    /// A snapshot is saved.
    Saved(SnapshotMark),
    /// Old snapshots and segments were deleted.
    Purged,
}

/// A job for the database worker.
#[derive(Debug)]
pub enum DatabaseJob {
    /// Commit a batch of writes in one transaction.
    Commit(Vec<DatabaseWrite>),
    /// Pin the database's current state.
    Pin(PinId),
    /// Read the next chunk of a pinned state for a client.
    Read(PinId),
    /// Prepare to send a pinned state to a peer.
    Send {
        /// The peer.
        to: MemberId,
        /// The raft snapshot message.
        message: RaftMessage,
        /// The pinned state.
        pin: PinId,
    },
    /// Read the next chunk of a pinned state for a peer.
    ReadForPeer(PinId),
    /// Release a pinned state.
    Unpin(PinId),
    /// Run a task on the whole database.
    Task(DatabaseTaskId, DatabaseTask),
    /// Write a chunk of an incoming snapshot's database to disk.
    Receive {
        /// The call that carries the snapshot.
        id: CallId,
        /// The raft snapshot message.
        message: RaftMessage,
        /// The chunk.
        chunk: Chunk,
    },
    /// Discard a partially received database.
    Abandon(CallId),
    /// Replace the member's database with the database of the received snapshot at this index.
    Install(u64),
    /// Delete the databases of received snapshots older than this index.
    Release(u64),
    /// Delete received databases that were never installed.
    Purge,
}

impl DatabaseJob {
    /// The job's name, for diagnostics.
    pub fn name(&self) -> &'static str {
        match self {
            DatabaseJob::Commit(_) => "database",
            DatabaseJob::Pin(_) => "pin",
            DatabaseJob::Read(_) => "read piece",
            DatabaseJob::Send { .. } => "send snapshot",
            DatabaseJob::ReadForPeer(_) => "read snapshot",
            DatabaseJob::Unpin(_) => "unpin",
            DatabaseJob::Task(..) => "whole",
            DatabaseJob::Receive { .. } => "receive snapshot",
            DatabaseJob::Abandon(_) => "abandon snapshot",
            DatabaseJob::Install(_) => "install",
            DatabaseJob::Release(_) => "release",
            DatabaseJob::Purge => "purge databases",
        }
    }
}

/// The result of a database job.
#[derive(Debug)]
pub enum DatabaseDone {
    /// Writes are durable.
    Committed(DatabaseReceipt),
    /// A state was pinned at this log position.
    Pinned(PinId, SnapshotMark),
    /// The next chunk for a client, or the read error.
    Chunk(PinId, Result<SnapshotResponse, String>),
    /// A state is ready to send, if it is still pinned.
    Sendable {
        /// The peer.
        to: MemberId,
        /// The raft snapshot message.
        message: RaftMessage,
        /// The pinned state.
        pin: PinId,
        /// The state's size; `None` if it is no longer pinned.
        size_bytes: Option<u64>,
    },
    /// The next chunk for a peer; `None` if the state is no longer pinned.
    ChunkForPeer(PinId, Option<Chunk>),
    /// A whole-database task finished.
    Answered(DatabaseTaskId, DatabaseAnswer),
    /// A chunk of an incoming database was written, and more are expected.
    Taken(CallId),
    /// An incoming database was saved and loaded, or failed.
    Received(CallId, Result<Box<Recovered>, String>),
    /// A received database replaced the member's.
    Installed,
    /// Databases that were never installed were deleted, which completes a purge.
    Purged,
    /// A cleanup job finished; nothing waits for it.
    CleanedUp,
}

/// The database sent with a snapshot. `DiskQueue::read_for_peer` requests its chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SentDatabase {
    /// The pinned state.
    pub pin: PinId,
    /// The number of bytes to transfer.
    pub size_bytes: u64,
}

/// The driver's next step after a disk job completes.
#[derive(Debug)]
pub enum DiskEvent {
    /// Deliver an input to the member.
    Deliver(Input),
    /// Send a snapshot to a peer.
    Send {
        /// The peer.
        to: MemberId,
        /// The raft snapshot message.
        message: RaftMessage,
        /// The database that follows the message.
        database: SentDatabase,
    },
    /// The next chunk for a peer; `None` if the state is no longer pinned.
    Chunk(PinId, Option<Chunk>),
    /// A chunk of an incoming database was written, so the next may be queued.
    Taken(CallId),
    /// Respond to the sender of a snapshot.
    Answer {
        /// The call that carries the snapshot.
        id: CallId,
        /// The sender.
        from: MemberId,
        /// Whether the snapshot was saved.
        is_saved: bool,
    },
    /// A message to log.
    LogLine(LogLine),
}

/// The numbers of a lane's last queued write and of its last durable one.
#[derive(Debug, Default)]
struct Progress {
    queued: u64,
    durable: u64,
}

impl Progress {
    fn queue(&mut self, number: u64) {
        assert_eq!(number, self.queued + 1, "writes are queued in order, and none is left out");
        self.queued = number;
    }

    fn confirm(&mut self, number: u64) {
        assert!(number > self.durable, "writes become durable in order, and once");
        assert!(number <= self.queued, "only a queued write becomes durable");
        self.durable = number;
    }
}

/// A member's pending disk jobs.
#[derive(Debug, Default)]
pub struct DiskQueue {
    log: VecDeque<LogJob>,
    database: VecDeque<DatabaseJob>,
    log_progress: Progress,
    database_progress: Progress,
    /// Log receipts held back until the snapshot's database is installed.
    installing: Option<Vec<LogDurable>>,
    /// The pins still in use.
    pins: BTreeSet<PinId>,
    /// Snapshots whose databases are being received.
    arriving: LiteMap<CallId, Incoming>,
    /// The membership in each received database, by snapshot index.
    memberships: LiteMap<u64, Membership>,
    /// The process is shutting down, so all pending writes are flushed.
    is_ending: bool,
}

impl DiskQueue {
    /// Queues a log write. A write that installs a snapshot also drops the pending commits to the
    /// database that it replaces, unless a pin or a hash is queued. The dropped commits get no
    /// receipt of their own.
    pub fn log(&mut self, write: Staged) {
        let LogNumber(number) = write.number();
        self.log_progress.queue(number);
        let mut arrived = None;
        if let LogWrite::Snapshot(mark) = write.write() {
            let members = self.memberships.get(&mark.index);
            let members = members.expect("a snapshot's database arrives before it is installed");
            arrived = Some(Box::new(members.clone()));
            // The snapshot supersedes the waiting commits, but a pin or a hash that runs before the
            // install must still see them.
            let has_reader = self.database.iter().any(|job| {
                matches!(job, DatabaseJob::Pin(_) | DatabaseJob::Task(_, DatabaseTask::Hash))
            });
            if !has_reader {
                self.database.retain(|job| !matches!(job, DatabaseJob::Commit(_)));
            }
            self.database.push_back(DatabaseJob::Install(mark.index));
        }
        // Join the last batch, unless that would put two snapshots into one.
        match self.log.back_mut() {
            Some(LogJob::Write { staged, arrived: in_batch })
                if in_batch.is_none() || arrived.is_none() =>
            {
                staged.push(write);
                *in_batch = in_batch.take().or(arrived);
            }
            _ => {
                // Most jobs are a commit index and the entries that follow it.
                let mut staged = Vec::with_capacity(2);
                staged.push(write);
                self.log.push_back(LogJob::Write { staged, arrived });
            }
        }
    }

    /// Queues a database write.
    pub fn write(&mut self, write: DatabaseWrite) {
        let DatabaseNumber(number) = write.number;
        self.database_progress.queue(number);
        match self.database.back_mut() {
            Some(DatabaseJob::Commit(writes)) => writes.push(write),
            _ => self.database.push_back(DatabaseJob::Commit(vec![write])),
        }
    }

    /// Queues a snapshot task.
    pub fn snapshot(&mut self, task: SnapshotTask) {
        let job = match task {
            SnapshotTask::Save { mark, members } => {
                return self.log.push_back(LogJob::Save { mark: *mark, members });
            }
            SnapshotTask::Purge => return self.log.push_back(LogJob::Purge),
            SnapshotTask::Pin(pin) => {
                let is_new = self.pins.insert(pin);
                assert!(is_new, "a pin is taken once");
                DatabaseJob::Pin(pin)
            }
            SnapshotTask::Read(pin) => {
                assert!(self.pins.contains(&pin), "only a pinned state is read");
                DatabaseJob::Read(pin)
            }
            SnapshotTask::Send { to, message, pin } => {
                assert!(self.pins.contains(&pin), "only a pinned state is sent");
                DatabaseJob::Send { to, message, pin }
            }
            SnapshotTask::Unpin(unpinned) => {
                let was_held = self.pins.remove(&unpinned);
                assert!(was_held, "a pin is released once");
                self.database.retain(|job| match job {
                    DatabaseJob::Pin(pin)
                    | DatabaseJob::Read(pin)
                    | DatabaseJob::ReadForPeer(pin)
                    | DatabaseJob::Send { pin, .. } => *pin != unpinned,
                    _ => true,
                });
                DatabaseJob::Unpin(unpinned)
            }
        };
        self.database.push_back(job);
    }

    /// The open transfers, including those whose first job is still queued.
    pub fn transfers(&self) -> OpenTransfers {
        OpenTransfers { pins: self.pins.len(), arriving: self.arriving.len() }
    }

    /// Queues a task on the whole database.
    pub fn database_task(&mut self, id: DatabaseTaskId, task: DatabaseTask) {
        self.database.push_back(DatabaseJob::Task(id, task));
    }

    /// Queues a read of the next chunk of a pinned state for a peer.
    pub fn read_for_peer(&mut self, pin: PinId) {
        self.database.push_back(DatabaseJob::ReadForPeer(pin));
    }

    /// Registers an incoming snapshot, whose database follows. Returns a line to log.
    pub fn receive(&mut self, incoming: Incoming) -> LogLine {
        let index = incoming.message.snapshot_index();
        let line = LogLine::info("receiving database snapshot")
            .with("remote-snapshot-sender-id", incoming.from)
            .with("incoming-snapshot-index", index);
        let replaced = self.arriving.insert(incoming.id, incoming);
        assert!(replaced.is_none(), "each transfer has an ID of its own");
        line
    }

    /// Queues the next chunk of an incoming database. A caller that waits for `DiskEvent::Taken`
    /// after each chunk has at most one in memory.
    pub fn receive_chunk(&mut self, id: CallId, chunk: Chunk) {
        // After an error, the remaining chunks are dropped.
        if let Some(incoming) = self.arriving.get(&id) {
            let message = incoming.message.clone();
            self.database.push_back(DatabaseJob::Receive { id, message, chunk });
        }
    }

    /// Aborts the transfer of an incoming database.
    pub fn abandon(&mut self, id: CallId) {
        if self.forget(id).is_some() {
            self.database.push_back(DatabaseJob::Abandon(id));
        }
    }

    /// Removes an incoming snapshot and its queued chunks.
    fn forget(&mut self, arriving: CallId) -> Option<Incoming> {
        self.database
            .retain(|job| !matches!(job, DatabaseJob::Receive { id, .. } if *id == arriving));
        self.arriving.remove(&arriving)
    }

    /// Completes an incoming snapshot: hands it to the member if it was saved, then responds to the
    /// sender.
    fn received(
        &mut self,
        id: CallId,
        result: Result<Box<Recovered>, String>,
        events: &mut Vec<DiskEvent>,
    ) {
        let Some(Incoming { from, message, .. }) = self.forget(id) else { return };
        let index = message.snapshot_index();
        let is_saved = result.is_ok();
        match result {
            Ok(state) => {
                self.memberships.insert(index, state.membership().clone());
                let line = LogLine::info("received and saved database snapshot")
                    .with("incoming-snapshot-index", index);
                events.push(DiskEvent::LogLine(line));
                events.push(DiskEvent::Deliver(Input::SnapshotArrived { from, message, state }));
            }
            Err(error) => {
                let text = "failed to save incoming database snapshot";
                events.push(DiskEvent::LogLine(LogLine::warn(text).with("error", error)));
            }
        }
        events.push(DiskEvent::Answer { id, from, is_saved });
    }

    /// Starts a graceful shutdown: keeps pending writes and installs, and drops all other jobs.
    pub fn begin_shutdown(&mut self) {
        self.is_ending = true;
        self.log.retain(|job| matches!(job, LogJob::Write { .. }));
        self.database.retain(|job| matches!(job, DatabaseJob::Commit(_) | DatabaseJob::Install(_)));
    }

    /// The number of queued jobs and log writes, excluding writes the member does not wait for.
    pub fn awaited(&self) -> usize {
        let awaited = self.log.iter().map(|job| match job {
            LogJob::Write { staged, .. } => {
                staged.iter().filter(|write| write.is_awaited()).count()
            }
            _ => 1,
        });
        awaited.sum::<usize>() + self.database.len()
    }

    /// Whether a lane has a job that can run now.
    #[inline]
    pub fn is_due(&self, lane: Lane) -> bool {
        match lane {
            // Later records build on the snapshot, so they wait until its database is in place.
            Lane::Log if self.installing.is_some() => false,
            // A lone commit index would only be buffered, so it is batched with the next write.
            Lane::Log => match self.log.front() {
                None => false,
                Some(LogJob::Write { staged, .. }) => {
                    self.is_ending || self.log.len() > 1 || staged.iter().any(Staged::is_awaited)
                }
                Some(_) => true,
            },
            Lane::Database => match self.database.front() {
                None => false,
                // The database is replaced only once the log's record of the snapshot is durable.
                Some(DatabaseJob::Install(_)) => self.installing.is_some(),
                Some(_) => true,
            },
        }
    }

    /// Takes the log worker's next job.
    pub fn next_log(&mut self) -> Option<LogJob> {
        if self.is_due(Lane::Log) { self.log.pop_front() } else { None }
    }

    /// Takes the database worker's next job.
    pub fn next_database(&mut self) -> Option<DatabaseJob> {
        if self.is_due(Lane::Database) { self.database.pop_front() } else { None }
    }

    /// Handles the completion of a log job.
    pub fn log_done(&mut self, done: LogDone, events: &mut Vec<DiskEvent>) {
        assert!(self.installing.is_none(), "the log waits while a snapshot is installed");
        match done {
            LogDone::Written { durable, installs: true } => {
                assert!(!durable.is_empty(), "the member awaits a snapshot's record");
                self.installing = Some(durable);
            }
            LogDone::Written { durable, installs: false } => self.report_durable(durable, events),
            // A shutdown starts no follow-up jobs.
            LogDone::Saved(_) | LogDone::Purged if self.is_ending => {}
            LogDone::Saved(mark) => {
                self.database.push_back(DatabaseJob::Release(mark.index));
                events.push(DiskEvent::Deliver(Input::SnapshotDone(Box::new(mark))));
            }
            LogDone::Purged => self.database.push_back(DatabaseJob::Purge),
        }
    }

    fn report_durable(&mut self, durable: Vec<LogDurable>, events: &mut Vec<DiskEvent>) {
        for write in durable {
            self.log_progress.confirm(write.number().0);
            events.push(DiskEvent::Deliver(Input::LogDurable(write)));
        }
    }

    /// Handles the completion of a database job.
    pub fn database_done(&mut self, done: DatabaseDone, events: &mut Vec<DiskEvent>) {
        let input = match done {
            DatabaseDone::Committed(receipt) => {
                self.database_progress.confirm(receipt.up_to().0);
                Input::DatabaseDurable(receipt)
            }
            DatabaseDone::Answered(id, answer) => Input::DatabaseTaskDone { id, answer },
            DatabaseDone::Pinned(pin, mark) if self.pins.contains(&pin) => {
                Input::SnapshotPinned { pin, mark: Box::new(mark) }
            }
            DatabaseDone::Chunk(pin, chunk) if self.pins.contains(&pin) => {
                Input::SnapshotRead { pin, chunk: Box::new(chunk) }
            }
            DatabaseDone::Sendable { to, message, pin, size_bytes } if self.pins.contains(&pin) => {
                let Some(size_bytes) = size_bytes else {
                    let lost = Input::SnapshotStatus { peer: to, delivered: false };
                    return events.push(DiskEvent::Deliver(lost));
                };
                let database = SentDatabase { pin, size_bytes };
                return events.push(DiskEvent::Send { to, message, database });
            }
            DatabaseDone::ChunkForPeer(pin, chunk) if self.pins.contains(&pin) => {
                return events.push(DiskEvent::Chunk(pin, chunk));
            }
            DatabaseDone::Taken(id) if self.arriving.contains_key(&id) => {
                return events.push(DiskEvent::Taken(id));
            }
            // Nothing waits for these results: the pin was released, the transfer was aborted, or
            // the job only cleaned up.
            DatabaseDone::Pinned(..)
            | DatabaseDone::Chunk(..)
            | DatabaseDone::Sendable { .. }
            | DatabaseDone::ChunkForPeer(..)
            | DatabaseDone::Taken(_)
            | DatabaseDone::Purged
            | DatabaseDone::CleanedUp => return,
            DatabaseDone::Received(id, result) => return self.received(id, result, events),
            DatabaseDone::Installed => {
                // The member drops every snapshot that arrives during an install, so none of the
                // others will be installed.
                self.memberships.clear();
                let durable = self.installing.take().expect("an install follows its log record");
                return self.report_durable(durable, events);
            }
        };
        events.push(DiskEvent::Deliver(input));
    }
}
