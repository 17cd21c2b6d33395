//! A fake database for member tests: rows in memory, snapshots delivered directly, and etcd's
//! choice of snapshot at startup.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft::eraftpb::MessageType;

use crate::config::Config;
use crate::driver::disk::{DatabaseDone, DatabaseJob, Incoming, LogDone};
use crate::id::{CallId, MemberId};
use crate::member::DiskImage;
use crate::member::io::Input;
use crate::member::tests::cluster::Cluster;
use crate::message::{RaftMessage, SnapshotMark};
use crate::proto::etcdserverpb::SnapshotResponse;
use crate::state::Recovered;
use crate::storage::backend::Chunk;
use crate::storage::database::{
    DatabaseAnswer, DatabaseReceipt, DatabaseSize, DatabaseTask, DatabaseTaskId, DatabaseWrite,
    PinId,
};
use crate::storage::log::LogImage;
use crate::storage::schema::{self, DatabaseImage, HashScope};

/// One host's database.
#[derive(Debug, Default)]
pub(in crate::member::tests) struct Database {
    /// What is durable.
    pub image: DatabaseImage,
    /// Marks of snapshots in the log.
    pub marks: Vec<SnapshotMark>,
    /// No job is performed while this is set.
    pub is_hung: bool,
    /// Snapshots are asked for, but not saved, while this is set.
    pub holds_saves: bool,
    /// Tasks are performed, but their answers held back, while this is set.
    pub holds_tasks: bool,
    /// Pins are taken, but not reported to the member.
    pub holds_pins: bool,
    answers: Vec<(DatabaseTaskId, DatabaseAnswer)>,
    pub pins: BTreeMap<PinId, DatabaseImage>,
    /// The number of chunks read from each pin.
    reads: BTreeMap<PinId, u64>,
    /// The number of purges requested.
    pub purges: usize,
    /// Databases that peers have sent, by transfer.
    sent: BTreeMap<CallId, DatabaseImage>,
    transfers: u64,
    /// Received databases, by snapshot index.
    received: BTreeMap<u64, DatabaseImage>,
    total_bytes: u64,
}

impl Database {
    /// The database of a new member.
    pub(in crate::member::tests) fn new() -> Database {
        let mut database = Database::default();
        database.image.apply(&[schema::auth_revision(1)]);
        database
    }

    /// Discards everything that is not durable, as a crash does.
    pub(in crate::member::tests) fn crash(&mut self) {
        self.pins.clear();
        self.reads.clear();
        self.answers.clear();
        self.sent.clear();
        self.received.clear();
    }

    /// Notes a snapshot's record in the log. Its database is installed then or at the next start.
    pub(in crate::member::tests) fn record(&mut self, mark: &SnapshotMark) {
        self.image = self.received.remove(&mark.index).expect("it was received");
        self.marks.push(mark.clone());
    }

    /// Saves a snapshot, unless `holds_saves` is set.
    pub(in crate::member::tests) fn save(&mut self, mark: SnapshotMark) -> LogDone {
        assert!(self.mark().index >= mark.index, "the database covers a snapshot");
        if self.holds_saves {
            return LogDone::Written { durable: Vec::new(), installs: false };
        }
        self.marks.push(mark.clone());
        LogDone::Saved(mark)
    }

    /// Performs a job. One whose result is held back ends as `DatabaseDone::CleanedUp`, which tells
    /// the member nothing and frees the lane.
    pub(in crate::member::tests) fn perform(
        &mut self,
        job: DatabaseJob,
        config: &Config,
    ) -> DatabaseDone {
        match job {
            DatabaseJob::Commit(writes) => return DatabaseDone::Committed(self.commit(&writes)),
            DatabaseJob::Pin(pin) => {
                self.pins.insert(pin, self.image.clone());
                if !self.holds_pins {
                    return DatabaseDone::Pinned(pin, self.mark());
                }
            }
            DatabaseJob::Read(pin) => return DatabaseDone::Chunk(pin, Ok(self.read(pin))),
            DatabaseJob::Send { to, message, pin } => {
                let size_bytes = self.pins.get(&pin).map(|_| 0);
                return DatabaseDone::Sendable { to, message, pin, size_bytes };
            }
            DatabaseJob::Unpin(pin) => drop(self.pins.remove(&pin)),
            DatabaseJob::Task(id, task) => {
                let answer = self.answer(task, config);
                if !self.holds_tasks {
                    return DatabaseDone::Answered(id, answer);
                }
                self.answers.push((id, answer));
            }
            DatabaseJob::Receive { id, message, .. } => {
                let image = self.sent.remove(&id).expect("it was sent");
                let state = Recovered::load(&image, config).expect("rows of our own");
                self.received.insert(message.snapshot_index(), image);
                return DatabaseDone::Received(id, Ok(Box::new(state)));
            }
            DatabaseJob::Install(_) => return DatabaseDone::Installed,
            DatabaseJob::Purge => return DatabaseDone::Purged,
            DatabaseJob::Release(_) => {}
            DatabaseJob::ReadForPeer(_) | DatabaseJob::Abandon(_) => {
                unreachable!("snapshots are delivered whole")
            }
        }
        DatabaseDone::CleanedUp
    }

    fn commit(&mut self, writes: &[DatabaseWrite]) -> DatabaseReceipt {
        for two in writes.windows(2) {
            assert_eq!(two[0].number.0 + 1, two[1].number.0, "no write is left out");
        }
        for write in writes {
            self.image.apply(&write.changes);
            assert_eq!(self.mark().index, write.consistent_index);
        }
        writes.last().expect("a job has a write").committed(self.size())
    }

    /// Three chunks, then the hash.
    fn read(&mut self, pin: PinId) -> SnapshotResponse {
        let sent = self.reads.entry(pin).or_insert(0);
        *sent += 1;
        let blob = vec![*sent as u8; if *sent > 3 { 32 } else { 32_768 }].into();
        let remaining_bytes = 32_768 * 3_u64.saturating_sub(*sent);
        SnapshotResponse { blob, remaining_bytes, ..Default::default() }
    }

    fn answer(&mut self, task: DatabaseTask, config: &Config) -> DatabaseAnswer {
        match task {
            DatabaseTask::Hash => {
                DatabaseAnswer::Hash(self.image.hash(HashScope::Replicated(config.compat)))
            }
            DatabaseTask::Defragment => {
                self.total_bytes = 0;
                DatabaseAnswer::Defragmented(self.size())
            }
        }
    }

    pub(in crate::member::tests) fn mark(&self) -> SnapshotMark {
        self.image.mark().expect("rows of our own")
    }

    fn size(&mut self) -> DatabaseSize {
        let rows = self.image.buckets().flat_map(|(_, rows)| rows.iter());
        let in_use_bytes = rows.map(|(key, value)| (key.len() + value.len()) as u64).sum();
        self.total_bytes = self.total_bytes.max(in_use_bytes);
        DatabaseSize { total_bytes: self.total_bytes, in_use_bytes, freed_bytes: 0 }
    }
}

/// What a member is given at its start: the newest snapshot that the log's commit index covers,
/// what follows it, and the database.
pub(in crate::member::tests) fn disk_image(
    log: Option<&LogImage>,
    database: &Database,
) -> DiskImage {
    let log = log.cloned().map(|mut log| {
        let usable = |mark: &&SnapshotMark| mark.index <= log.hard_state.commit;
        let newest = database.marks.iter().filter(usable).max_by_key(|mark| mark.index);
        log.snapshot = newest.cloned().unwrap_or_default();
        let above = log.entries.iter().filter(|entry| entry.index > log.snapshot.index);
        log.entries = above.cloned().collect();
        log
    });
    DiskImage { log, database: database.image.clone(), database_size: DatabaseSize::default() }
}

impl Cluster {
    pub(in crate::member::tests) fn database_mut(&mut self, index: usize) -> &mut Database {
        &mut self.host_mut(index).database
    }

    /// Ends `holds_tasks`, and queues the answers that it has held back.
    pub(super) fn finish_tasks(&mut self, index: usize) {
        let database = self.database_mut(index);
        database.holds_tasks = false;
        for (id, answer) in std::mem::take(&mut database.answers) {
            self.inputs.push_back((index, Input::DatabaseTaskDone { id, answer }));
        }
    }

    pub(in crate::member::tests) fn send_snapshot(
        &mut self,
        from: usize,
        peer: MemberId,
        message: RaftMessage,
        pin: PinId,
    ) {
        let image = self.database_mut(from).pins[&pin].clone();
        let target = self.index_of(peer).filter(|target| {
            self.is_up(*target)
                && !self.is_cut(from, *target)
                && self.lost != Some(MessageType::MsgSnapshot)
        });
        if let Some(target) = target {
            let sender = self.host(from).member().id().expect("running");
            self.arrived.push((target, sender, message.clone(), image.clone()));
            self.arrive(target, sender, message, image);
        }
        let status = Input::SnapshotStatus { peer, delivered: target.is_some() };
        self.inputs.push_back((from, status));
    }

    /// Delivers a snapshot, possibly a duplicate.
    pub(super) fn arrive(
        &mut self,
        member_index: usize,
        from: MemberId,
        message: RaftMessage,
        image: DatabaseImage,
    ) {
        let host = self.host_mut(member_index);
        let database = &mut host.database;
        database.transfers += 1;
        let id = CallId(database.transfers);
        database.sent.insert(id, image);
        let disk = &mut host.node.queues.disk;
        disk.receive(Incoming { id, from, message });
        disk.receive_chunk(id, Chunk { bytes: Bytes::new(), is_last: true });
    }
}
