//! The log worker and the database worker. Each runs one job at a time.

use litemap::LiteMap;

use super::disk::{DatabaseDone, DatabaseJob, LogDone, LogJob};
use crate::backup::SnapshotStream;
use crate::config::Config;
use crate::id::CallId;
use crate::membership::Membership;
use crate::message::RaftMessage;
use crate::proto::etcdserverpb::SnapshotResponse;
use crate::report::LogLine;
use crate::state::{RaftRecord, Recovered, Repair};
use crate::storage::backend::{Backend, Cause, Chunk, Failure, LogStore, OpenTransfers};
use crate::storage::bolt::BoltError;
use crate::storage::damage;
use crate::storage::database::{DatabaseSize, PinId};
use crate::storage::log::Staged;
use crate::storage::snap::V2Store;

impl LogStore {
    /// Runs a log job.
    ///
    /// # Errors
    ///
    /// If a file cannot be written, synced or removed; the member must then stop.
    pub fn perform(&mut self, job: LogJob) -> Result<LogDone, Failure> {
        match job {
            LogJob::Write { staged, arrived } => {
                let receipt = self.write(&staged, arrived.as_deref())?;
                let awaited = staged.into_iter().filter(Staged::is_awaited);
                let durable = awaited.map(|staged| staged.release(receipt)).collect();
                Ok(LogDone::Written { durable, installs: arrived.is_some() })
            }
            LogJob::Save { mark, members } => {
                self.save(&mark, &members)?;
                Ok(LogDone::Saved(mark))
            }
            LogJob::Purge => self.purge().map(|()| LogDone::Purged),
        }
    }
}

/// The worker that owns the database.
#[derive(Debug)]
pub struct DatabaseWorker {
    backend: Backend,
    /// Snapshots being streamed to clients, in the configured version's format.
    exports: LiteMap<PinId, SnapshotStream>,
    config: Config,
    lines: Vec<LogLine>,
}

impl DatabaseWorker {
    /// Wraps an open database.
    pub fn new(backend: Backend, config: Config) -> DatabaseWorker {
        DatabaseWorker { backend, exports: LiteMap::new(), config, lines: Vec::new() }
    }

    /// How large the database is.
    pub fn size(&self) -> DatabaseSize {
        self.backend.size()
    }

    /// The open transfers, as far as this worker has run their jobs.
    pub fn transfers(&self) -> OpenTransfers {
        let mut open = self.backend.transfers();
        // `exports` is keyed by pins, so it exceeds the backend's count only if it leaks entries.
        // Taking the maximum exposes such a leak.
        open.pins = open.pins.max(self.exports.len());
        open
    }

    /// Takes the lines logged since the last call.
    pub fn take_lines(&mut self) -> Vec<LogLine> {
        let mut lines = self.backend.take_lines();
        lines.append(&mut self.lines);
        lines
    }

    /// Runs a database job.
    ///
    /// # Errors
    ///
    /// If the database or its directory cannot be read or written; the member must then stop. A
    /// failed transfer is not an error, and is reported in the `DatabaseDone`.
    pub fn perform(&mut self, job: DatabaseJob) -> Result<DatabaseDone, Failure> {
        let backend = &mut self.backend;
        Ok(match job {
            DatabaseJob::Commit(writes) => DatabaseDone::Committed(backend.commit(writes)?),
            DatabaseJob::Pin(pin) => DatabaseDone::Pinned(pin, backend.pin(pin)?),
            DatabaseJob::Read(pin) => DatabaseDone::Chunk(pin, self.read_chunk(pin)),
            DatabaseJob::Send { to, message, pin } => {
                DatabaseDone::Sendable { to, message, pin, size_bytes: backend.pinned_bytes(pin) }
            }
            DatabaseJob::ReadForPeer(pin) => {
                DatabaseDone::ChunkForPeer(pin, backend.next_chunk(pin)?)
            }
            DatabaseJob::Unpin(pin) => {
                backend.unpin(pin);
                self.exports.remove(&pin);
                DatabaseDone::CleanedUp
            }
            DatabaseJob::Task(id, task) => DatabaseDone::Answered(id, backend.perform(task)?),
            DatabaseJob::Receive { id, message, chunk } => {
                match self.receive(id, &message, &chunk) {
                    Ok(None) => DatabaseDone::Taken(id),
                    Ok(Some(state)) => DatabaseDone::Received(id, Ok(state)),
                    Err(cause) => DatabaseDone::Received(id, Err(cause.to_string())),
                }
            }
            DatabaseJob::Abandon(id) => {
                // Leftover files are removed at the next start.
                let _ = backend.abandon(id);
                DatabaseDone::CleanedUp
            }
            DatabaseJob::Install(index) => {
                backend.install(index)?;
                DatabaseDone::Installed
            }
            DatabaseJob::Release(index) => {
                backend.release(index)?;
                DatabaseDone::CleanedUp
            }
            DatabaseJob::Purge => {
                backend.purge()?;
                DatabaseDone::Purged
            }
        })
    }

    /// Writes a chunk of a snapshot's database. After the last one, repairs the database and loads
    /// it here, so that this does not stall a step of the member. Returns `None` while more chunks
    /// are expected.
    fn receive(
        &mut self,
        id: CallId,
        message: &RaftMessage,
        chunk: &Chunk,
    ) -> Result<Option<Box<Recovered>>, Cause> {
        let index = message.snapshot_index();
        let mut v2_members = None;
        if chunk.is_last {
            match self.v2_members(message) {
                Ok(members) => v2_members = members,
                Err(cause) => {
                    // Leftover files are removed at the next start.
                    let _ = self.backend.abandon(id);
                    return Err(cause);
                }
            }
        }
        let Some(mut image) = self.backend.receive(id, index, chunk)? else { return Ok(None) };
        // A message without a snapshot gives nothing to repair from. The member drops it later.
        let snapshot = &message.snapshot().unwrap_or_default();
        let record = RaftRecord { snapshot, v2_members: v2_members.as_ref(), entries: &[] };
        if let Some(repair) = Repair::of(&image, record, &self.config) {
            image.apply(&repair.rows);
            self.backend.repair_received(index, repair.rows)?;
            self.lines.extend(repair.lines);
        }
        let size = self.backend.received_size(index);
        Ok(Some(Box::new(Recovered { size, ..Recovered::load(&image, &self.config)? })))
    }

    /// The membership in a snapshot message's v2 store, if it has one. Fails if the store also
    /// holds v2 keys that the configuration does not allow.
    fn v2_members(&mut self, message: &RaftMessage) -> Result<Option<Membership>, Cause> {
        let Some(json) = message.v2_store() else { return Ok(None) };
        let store = V2Store::parse(json)?;
        self.lines.extend(store.data.check("the leader's snapshot", self.config.v2_data_policy())?);
        Ok(Some(store.membership))
    }

    /// Reads the next message of a client's snapshot stream.
    fn read_chunk(&mut self, pin: PinId) -> Result<SnapshotResponse, String> {
        let no_file = || "there is no file to read".to_owned();
        let mut failed = |error: BoltError| {
            self.lines.extend(error.is_damage().then(|| damage::found_line(&error)));
            error.to_string()
        };
        if !self.exports.contains_key(&pin) {
            let body = self.backend.body(pin).ok_or_else(no_file)?;
            let stream = SnapshotStream::new(body, self.config.compat);
            self.exports.insert(pin, stream.map_err(&mut failed)?);
        }
        let stream = self.exports.get_mut(&pin).expect("the export was just inserted");
        stream.next_message().map_err(failed)?.ok_or_else(no_file)
    }
}
