//! What waits for a member's disk, and in which order it may go.
//!
//! There are two lanes with a worker each: one writes the log, the other the database. The log
//! never waits for the database, but for the moment in which a snapshot that arrived takes the
//! place of everything a member has. What a lane is asked for is done in order; writes of the same
//! kind that wait go together.
//!
//! An install crosses the lanes: the log records the snapshot, then its database takes the place of
//! the member's own, then the member is told that the record is durable. Wherever a process ends in
//! between, the next one finds the snapshot's record with a database that covers it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::id::{CallId, MemberId};
use crate::member::io::Input;
use crate::membership::Membership;
use crate::message::{RaftMessage, SnapshotMark};
use crate::proto::etcdserverpb::SnapshotResponse;
use crate::report::{Level, LogLine};
use crate::state::Recovered;
use crate::storage::backend::Piece;
use crate::storage::database::{
    DatabaseAnswer, DatabaseReceipt, DatabaseTask, DatabaseTaskId, DatabaseWrite, PinId,
    SnapshotTask,
};
use crate::storage::log::{LogDurable, LogWrite, Staged};
use crate::storage::snap::MembersImage;

/// Which worker does something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// The one that writes the log and the files of its snapshots.
    Log,
    /// The one that has the database.
    Database,
}

/// A peer's snapshot, whose database follows in pieces.
#[derive(Debug)]
pub struct Incoming {
    /// Chosen by the driver, which owes the sender an answer.
    pub id: CallId,
    /// Who the sender says it is.
    pub from: MemberId,
    /// Raft's message.
    pub message: RaftMessage,
}

/// Something for the log's worker.
#[derive(Debug)]
pub enum LogJob {
    /// Writes that go together.
    Write {
        /// In the member's order.
        staged: Vec<Staged>,
        /// The members by the database of the snapshot that one of them installs.
        arrived: Option<Box<Membership>>,
    },
    /// A snapshot of the log is saved.
    Save {
        /// Where it stands.
        mark: SnapshotMark,
        /// The members there.
        members: Box<MembersImage>,
    },
    /// Old snapshots and segments go.
    Purge,
}

impl LogJob {
    /// For whoever watches the driver.
    pub fn name(&self) -> &'static str {
        match self {
            LogJob::Write { arrived: None, .. } => "log",
            LogJob::Write { arrived: Some(_), .. } => "record install",
            LogJob::Save { .. } => "save",
            LogJob::Purge => "purge",
        }
    }
}

/// What the log's worker has done.
#[derive(Debug)]
pub enum LogDone {
    /// Writes are durable.
    Written {
        /// Those that the member waits for.
        durable: Vec<LogDurable>,
        /// Whether a snapshot's record is among them, whose database is still to be installed.
        installs: bool,
    },
    /// A snapshot is saved.
    Saved(SnapshotMark),
    /// Old snapshots and segments are gone.
    Purged,
}

/// Something for the database's worker.
#[derive(Debug)]
pub enum DatabaseJob {
    /// Writes that go together, in one transaction.
    Commit(Vec<DatabaseWrite>),
    /// The state that the database is in is held.
    Pin(PinId),
    /// The next piece of a state that is held is read for a client.
    Read(PinId),
    /// A state that is held is to be sent to a peer.
    Send {
        /// The peer.
        to: MemberId,
        /// Raft's message.
        message: RaftMessage,
        /// The state.
        pin: PinId,
    },
    /// The next piece of a state that is held is read for a peer.
    ReadForPeer(PinId),
    /// A state need not be held any longer.
    Unpin(PinId),
    /// Work on all of it.
    Whole(DatabaseTaskId, DatabaseTask),
    /// A piece of the database that comes with a peer's snapshot goes to the disk.
    Receive {
        /// As in `Incoming`.
        id: CallId,
        /// The snapshot's index.
        index: u64,
        /// The piece.
        piece: Piece,
    },
    /// No more comes of a database.
    Abandon(CallId),
    /// The database that came with the snapshot at this index takes the place of the member's own.
    Install(u64),
    /// Databases that came with snapshots older than this index go.
    Release(u64),
    /// Databases that nobody installed go.
    Purge,
}

impl DatabaseJob {
    /// For whoever watches the driver.
    pub fn name(&self) -> &'static str {
        match self {
            DatabaseJob::Commit(_) => "database",
            DatabaseJob::Pin(_) => "pin",
            DatabaseJob::Read(_) => "read piece",
            DatabaseJob::Send { .. } => "send snapshot",
            DatabaseJob::ReadForPeer(_) => "read snapshot",
            DatabaseJob::Unpin(_) => "unpin",
            DatabaseJob::Whole(..) => "whole",
            DatabaseJob::Receive { .. } => "receive snapshot",
            DatabaseJob::Abandon(_) => "abandon snapshot",
            DatabaseJob::Install(_) => "install",
            DatabaseJob::Release(_) => "release",
            DatabaseJob::Purge => "purge databases",
        }
    }
}

/// What the database's worker has done.
#[derive(Debug)]
pub enum DatabaseDone {
    /// Writes are durable.
    Committed(DatabaseReceipt),
    /// A state is held, and stands there.
    Pinned(PinId, SnapshotMark),
    /// The next piece of a state is read, or cannot be.
    Piece(PinId, Result<SnapshotResponse, String>),
    /// A state can be sent, unless it is no longer held.
    Sendable {
        /// To whom.
        to: MemberId,
        /// With what.
        message: RaftMessage,
        /// Which.
        pin: PinId,
        /// How much it is.
        size_bytes: Option<u64>,
    },
    /// The next piece of a state is read for a peer, unless it is no longer held.
    PieceForPeer(PinId, Option<Piece>),
    /// Work on all of it is done.
    Answered(DatabaseTaskId, DatabaseAnswer),
    /// A piece of a database is on the disk, and more may come.
    Taken(CallId),
    /// The whole database of a snapshot is on the disk, or cannot be put there.
    Received(CallId, Result<Box<Recovered>, String>),
    /// A snapshot's database is the member's own.
    Installed,
    /// Databases that nobody installed are gone, the last part of a purge.
    Purged,
    /// Something that nobody waits for.
    Tidied,
}

/// The database that goes with a snapshot: `DiskQueue::read_for_peer` asks for its pieces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SentDatabase {
    /// The state.
    pub pin: PinId,
    /// How much a link is to carry for it.
    pub size_bytes: u64,
}

/// What a driver does about something that is done.
#[derive(Debug)]
pub enum DiskEvent {
    /// The member is told.
    Tell(Input),
    /// A snapshot leaves for a peer.
    Send {
        /// The peer.
        to: MemberId,
        /// Raft's message.
        message: RaftMessage,
        /// What follows.
        database: SentDatabase,
    },
    /// The next piece of a state for a peer; none if it is no longer held.
    Piece(PinId, Option<Piece>),
    /// A piece of a peer's database was taken: there is room for the next.
    Taken(CallId),
    /// The sender of a snapshot is told whether it was saved.
    Answer {
        /// As in `Incoming`.
        id: CallId,
        /// The sender.
        from: MemberId,
        /// Whether it was.
        is_saved: bool,
    },
    /// A line for the member's log.
    LogLine(LogLine),
}

/// What waits for a member's disk.
#[derive(Debug, Default)]
pub struct DiskQueue {
    log: VecDeque<LogJob>,
    database: VecDeque<DatabaseJob>,
    /// What the member is told once the database of a snapshot is in place.
    installing: Option<Vec<LogDurable>>,
    /// States that somebody needs.
    held: BTreeSet<PinId>,
    /// Snapshots whose databases arrive.
    arriving: BTreeMap<CallId, Incoming>,
    /// The members by databases that have arrived, by the indexes of their snapshots.
    arrived: BTreeMap<u64, Membership>,
    /// The process ends: what was to be written is written, all of it.
    is_ending: bool,
}

impl DiskQueue {
    /// Takes a log write. One that installs a snapshot voids what waits to be written to the
    /// database that it replaces.
    pub fn log(&mut self, write: Staged) {
        let mut arrived = None;
        if let LogWrite::Snapshot(mark) = write.write() {
            arrived = self.arrived.get(&mark.index).cloned().map(Box::new);
            self.database.retain(|job| !matches!(job, DatabaseJob::Commit(_)));
            self.database.push_back(DatabaseJob::Install(mark.index));
        }
        match self.log.back_mut() {
            Some(LogJob::Write { staged, arrived: before })
                if before.is_none() || arrived.is_none() =>
            {
                staged.push(write);
                *before = before.take().or(arrived);
            }
            _ => self.log.push_back(LogJob::Write { staged: vec![write], arrived }),
        }
    }

    /// Takes a database write.
    pub fn write(&mut self, write: DatabaseWrite) {
        match self.database.back_mut() {
            Some(DatabaseJob::Commit(writes)) => writes.push(write),
            _ => self.database.push_back(DatabaseJob::Commit(vec![write])),
        }
    }

    /// Takes something to do with snapshots.
    pub fn snapshot(&mut self, task: SnapshotTask) {
        let job = match task {
            SnapshotTask::Save { mark, members } => {
                return self.log.push_back(LogJob::Save { mark, members });
            }
            SnapshotTask::Purge => return self.log.push_back(LogJob::Purge),
            SnapshotTask::Pin(pin) => {
                self.held.insert(pin);
                DatabaseJob::Pin(pin)
            }
            SnapshotTask::Read(pin) => DatabaseJob::Read(pin),
            SnapshotTask::Send { to, message, pin } => DatabaseJob::Send { to, message, pin },
            SnapshotTask::Unpin(unpinned) => {
                self.held.remove(&unpinned);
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

    /// Takes work on the whole database.
    pub fn work(&mut self, id: DatabaseTaskId, task: DatabaseTask) {
        self.database.push_back(DatabaseJob::Whole(id, task));
    }

    /// Has the next piece of a state read that goes to a peer.
    pub fn read_for_peer(&mut self, pin: PinId) {
        self.database.push_back(DatabaseJob::ReadForPeer(pin));
    }

    /// Takes a peer's snapshot, whose database follows; returns what there is to say.
    pub fn receive(&mut self, incoming: Incoming) -> LogLine {
        let index = incoming.message.snapshot_index();
        let line = LogLine::new(Level::Info, "receiving database snapshot")
            .with("remote-snapshot-sender-id", incoming.from.to_string())
            .with("incoming-snapshot-index", index.to_string());
        self.arriving.insert(incoming.id, incoming);
        line
    }

    /// Takes the next piece of that database. Whoever gives no more before `DiskEvent::Taken` holds
    /// no more than one in memory.
    pub fn receive_piece(&mut self, id: CallId, piece: Piece) {
        // After an error nobody wants the rest.
        if let Some(incoming) = self.arriving.get(&id) {
            let index = incoming.message.snapshot_index();
            self.database.push_back(DatabaseJob::Receive { id, index, piece });
        }
    }

    /// The rest of a database does not come.
    pub fn abandon(&mut self, id: CallId) {
        if self.forget(id).is_some() {
            self.database.push_back(DatabaseJob::Abandon(id));
        }
    }

    fn forget(&mut self, arriving: CallId) -> Option<Incoming> {
        let is_of =
            |job: &DatabaseJob| matches!(job, DatabaseJob::Receive { id, .. } if *id == arriving);
        self.database.retain(|job| !is_of(job));
        self.arriving.remove(&arriving)
    }

    /// The database of a snapshot is on the disk, or could not be put there: the member is told,
    /// and then the sender.
    fn received(
        &mut self,
        id: CallId,
        result: Result<Box<Recovered>, String>,
        events: &mut Vec<DiskEvent>,
    ) {
        let Some(Incoming { from, message, .. }) = self.forget(id) else { return };
        let (index, is_saved) = (message.snapshot_index(), result.is_ok());
        match result {
            Ok(state) => {
                self.arrived.insert(index, state.membership().clone());
                let line = LogLine::new(Level::Info, "received and saved database snapshot")
                    .with("incoming-snapshot-index", index.to_string());
                events.push(DiskEvent::LogLine(line));
                events.push(DiskEvent::Tell(Input::SnapshotArrived { from, message, state }));
            }
            Err(error) => {
                let text = "failed to save incoming database snapshot";
                let line = LogLine::new(Level::Warn, text).with("error", error);
                events.push(DiskEvent::LogLine(line));
            }
        }
        events.push(DiskEvent::Answer { id, from, is_saved });
    }

    /// The process ends in good order: what its log and its database were to hold is written, and
    /// nothing else is done.
    pub fn begin_shutdown(&mut self) {
        self.is_ending = true;
        self.log.retain(|job| matches!(job, LogJob::Write { .. }));
        self.database.retain(|job| matches!(job, DatabaseJob::Commit(_) | DatabaseJob::Install(_)));
    }

    /// How much waits that the member wants to be told of.
    pub fn awaited(&self) -> usize {
        let awaited = self.log.iter().map(|job| match job {
            LogJob::Write { staged, .. } => staged.iter().filter(|it| it.is_awaited()).count(),
            _ => 1,
        });
        awaited.sum::<usize>() + self.database.len()
    }

    /// Whether there is something that a worker can do now.
    pub fn is_due(&self, lane: Lane) -> bool {
        match lane {
            // A commit index alone would only fill the writer's buffer: it goes with what follows.
            Lane::Log => {
                let is_awaited = match self.log.front() {
                    None => false,
                    Some(LogJob::Write { staged, .. }) => {
                        self.log.len() > 1 || staged.iter().any(Staged::is_awaited)
                    }
                    Some(_) => true,
                };
                self.installing.is_none() && (is_awaited || self.is_ending && !self.log.is_empty())
            }
            Lane::Database => match self.database.front() {
                None => false,
                Some(DatabaseJob::Install(_)) => self.installing.is_some(),
                Some(_) => true,
            },
        }
    }

    /// The next job of the log's worker.
    pub fn next_log(&mut self) -> Option<LogJob> {
        if self.is_due(Lane::Log) { self.log.pop_front() } else { None }
    }

    /// The next job of the database's worker.
    pub fn next_database(&mut self) -> Option<DatabaseJob> {
        if self.is_due(Lane::Database) { self.database.pop_front() } else { None }
    }

    /// The log's worker is done with a job.
    pub fn log_done(&mut self, done: LogDone, events: &mut Vec<DiskEvent>) {
        match done {
            LogDone::Written { durable, installs: true } => self.installing = Some(durable),
            LogDone::Written { durable, installs: false } => {
                events.extend(durable.into_iter().map(Input::LogDurable).map(DiskEvent::Tell));
            }
            LogDone::Saved(mark) if self.is_ending => drop(mark),
            LogDone::Saved(mark) => {
                self.database.push_back(DatabaseJob::Release(mark.index));
                events.push(DiskEvent::Tell(Input::SnapshotDone(mark)));
            }
            LogDone::Purged if self.is_ending => {}
            LogDone::Purged => self.database.push_back(DatabaseJob::Purge),
        }
    }

    /// The database's worker is done with a job.
    pub fn database_done(&mut self, done: DatabaseDone, events: &mut Vec<DiskEvent>) {
        let input = match done {
            DatabaseDone::Committed(receipt) => Input::DatabaseDurable(receipt),
            DatabaseDone::Answered(id, answer) => Input::DatabaseTaskDone { id, answer },
            DatabaseDone::Pinned(pin, mark) if self.held.contains(&pin) => {
                Input::SnapshotPinned { pin, mark }
            }
            DatabaseDone::Piece(pin, piece) if self.held.contains(&pin) => {
                Input::SnapshotRead { pin, piece: Box::new(piece) }
            }
            DatabaseDone::Sendable { to, message, pin, size_bytes } if self.held.contains(&pin) => {
                let Some(size_bytes) = size_bytes else {
                    let lost = Input::SnapshotStatus { peer: to, delivered: false };
                    return events.push(DiskEvent::Tell(lost));
                };
                let database = SentDatabase { pin, size_bytes };
                return events.push(DiskEvent::Send { to, message, database });
            }
            DatabaseDone::PieceForPeer(pin, piece) if self.held.contains(&pin) => {
                return events.push(DiskEvent::Piece(pin, piece));
            }
            DatabaseDone::Taken(id) if self.arriving.contains_key(&id) => {
                return events.push(DiskEvent::Taken(id));
            }
            DatabaseDone::Pinned(..)
            | DatabaseDone::Piece(..)
            | DatabaseDone::Sendable { .. }
            | DatabaseDone::PieceForPeer(..)
            | DatabaseDone::Taken(_)
            | DatabaseDone::Purged
            | DatabaseDone::Tidied => return,
            DatabaseDone::Received(id, result) => return self.received(id, result, events),
            DatabaseDone::Installed => {
                self.arrived.clear();
                let durable = self.installing.take().unwrap_or_default();
                return events
                    .extend(durable.into_iter().map(Input::LogDurable).map(DiskEvent::Tell));
            }
        };
        events.push(DiskEvent::Tell(input));
    }
}
