//! A fake database for member tests: rows in memory, snapshots delivered directly, and etcd's
//! choice of snapshot at startup.

use std::collections::{BTreeMap, VecDeque};

use raft::eraftpb::MessageType;

use crate::id::MemberId;
use crate::member::DiskImage;
use crate::member::io::Input;
use crate::member::tests::cluster::Cluster;
use crate::message::{RaftMessage, SnapshotMark};
use crate::proto::etcdserverpb::SnapshotResponse;
use crate::state::Recovered;
use crate::storage::database::{
    DatabaseAnswer, DatabaseSize, DatabaseTask, DatabaseTaskId, DatabaseWrite, PinId, SnapshotTask,
};
use crate::storage::log::{LogImage, LogWrite};
use crate::storage::schema::{DatabaseImage, HashScope};

/// One host's database.
#[derive(Debug, Default)]
pub(in crate::member::tests) struct Database {
    /// What is durable.
    pub image: DatabaseImage,
    /// Marks of snapshots in the log.
    pub marks: Vec<SnapshotMark>,
    /// Nothing becomes durable while this is set.
    pub is_hung: bool,
    /// Snapshots are asked for, but not saved, while this is set.
    pub holds_saves: bool,
    /// Tasks are begun, but not finished, while this is set.
    pub holds_tasks: bool,
    /// Pins are taken, but not reported to the member.
    pub holds_pins: bool,
    pub queued: VecDeque<DatabaseWrite>,
    tasks: VecDeque<(DatabaseTaskId, DatabaseTask)>,
    pub pins: BTreeMap<PinId, DatabaseImage>,
    /// The number of chunks read from each pin.
    reads: BTreeMap<PinId, u64>,
    /// The number of purges requested.
    pub purges: usize,
    /// Received databases, by snapshot index.
    received: BTreeMap<u64, DatabaseImage>,
    total_bytes: u64,
}

impl Database {
    /// Discards everything that is not durable, as a crash does.
    pub(in crate::member::tests) fn crash(&mut self) {
        self.queued.clear();
        self.pins.clear();
        self.reads.clear();
        self.tasks.clear();
        self.received.clear();
    }

    pub(in crate::member::tests) fn queue(&mut self, write: DatabaseWrite) {
        let last = self.queued.back().map(|last| last.number.0 + 1);
        assert_eq!(last.unwrap_or(write.number.0), write.number.0, "no write is left out");
        self.queued.push_back(write);
    }

    /// Discards the queued writes before the database is replaced.
    pub(in crate::member::tests) fn replace(&mut self) {
        self.queued.clear();
    }

    pub(in crate::member::tests) fn install(&mut self, mark: &SnapshotMark) {
        self.image = self.received.remove(&mark.index).expect("it was received");
        self.marks.push(mark.clone());
    }

    pub(in crate::member::tests) fn mark(&self) -> SnapshotMark {
        self.image.mark().expect("rows of our own")
    }

    fn size(&mut self) -> DatabaseSize {
        let rows = self.image.buckets().flat_map(|(_, rows)| rows.iter());
        let in_use_bytes = rows.map(|(key, value)| (key.len() + value.len()) as u64).sum();
        self.total_bytes = self.total_bytes.max(in_use_bytes);
        DatabaseSize { total_bytes: self.total_bytes, in_use_bytes }
    }
}

/// What a member is given at its start: the newest snapshot that the log's commit index covers,
/// what follows it, and the database.
pub(in crate::member::tests) fn disk_image(
    log: Option<&LogImage>,
    database: Option<&Database>,
) -> DiskImage {
    let Some(database) = database else {
        return DiskImage { log: log.cloned(), ..DiskImage::default() };
    };
    let log = log.cloned().map(|mut log| {
        let usable = |mark: &&SnapshotMark| mark.index <= log.hard_state.commit;
        let newest = database.marks.iter().filter(usable).max_by_key(|mark| mark.index);
        log.snapshot = newest.cloned().unwrap_or_default();
        let above = log.entries.iter().filter(|entry| entry.index > log.snapshot.index);
        log.entries = above.cloned().collect();
        log
    });
    DiskImage {
        log,
        database: (database.mark().index > 0).then(|| database.image.clone()),
        database_size: DatabaseSize::default(),
        keeps_database: true,
    }
}

impl Cluster {
    pub(in crate::member::tests) fn database_mut(&mut self, index: usize) -> &mut Database {
        self.host_mut(index).database.as_mut().expect("nobody asked for a database")
    }

    /// Commits what is queued, unless the database hangs or is about to be replaced.
    pub(in crate::member::tests) fn commit(&mut self, index: usize) {
        let host = self.host_mut(index);
        let is_replaced =
            host.staged.iter().any(|staged| matches!(staged.write(), LogWrite::Snapshot(_)));
        let Some(database) = &mut host.database else { return };
        if database.is_hung || is_replaced {
            return;
        }
        let mut receipt = None;
        while let Some(write) = database.queued.pop_front() {
            database.image.apply(&write.changes);
            assert_eq!(database.mark().index, write.consistent.0);
            let size = database.size();
            receipt = Some(write.committed(size));
        }
        self.inputs.extend(receipt.map(|receipt| (index, Input::DatabaseDurable(receipt))));
    }

    pub(in crate::member::tests) fn database_task(
        &mut self,
        index: usize,
        id: DatabaseTaskId,
        task: DatabaseTask,
    ) {
        self.commit(index);
        self.database_mut(index).tasks.push_back((id, task));
        self.finish_tasks(index);
    }

    /// Finishes the started tasks, unless `holds_tasks` is set.
    pub(super) fn finish_tasks(&mut self, index: usize) {
        let compat = self.configs[index].compat;
        while !self.database_mut(index).holds_tasks {
            let database = self.database_mut(index);
            let Some((id, task)) = database.tasks.pop_front() else { return };
            let answer = match task {
                DatabaseTask::Hash => {
                    DatabaseAnswer::Hash(database.image.hash(HashScope::Replicated(compat)))
                }
                DatabaseTask::Defragment => {
                    database.total_bytes = 0;
                    DatabaseAnswer::Defragmented(database.size())
                }
            };
            self.inputs.push_back((index, Input::DatabaseTaskDone { id, answer }));
        }
    }

    pub(in crate::member::tests) fn snapshot_task(&mut self, index: usize, task: SnapshotTask) {
        if task == SnapshotTask::Purge {
            self.database_mut(index).purges += 1;
            return;
        }
        self.commit(index);
        let database = self.database_mut(index);
        match task {
            SnapshotTask::Save { mark, .. } => {
                assert!(database.mark().index >= mark.index, "the database covers a snapshot");
                if !database.holds_saves {
                    database.marks.push((*mark).clone());
                    self.inputs.push_back((index, Input::SnapshotDone(mark)));
                }
            }
            SnapshotTask::Pin(pin) => {
                database.pins.insert(pin, database.image.clone());
                let mark = Box::new(database.mark());
                if !database.holds_pins {
                    self.inputs.push_back((index, Input::SnapshotPinned { pin, mark }));
                }
            }
            SnapshotTask::Send { to, message, pin } => {
                let image = database.pins[&pin].clone();
                self.deliver(index, to, message, image);
            }
            SnapshotTask::Read(pin) => {
                let sent = database.reads.entry(pin).or_insert(0);
                *sent += 1;
                // Three chunks, then the hash.
                let blob = vec![*sent as u8; if *sent > 3 { 32 } else { 32_768 }].into();
                let remaining_bytes = 32_768 * 3_u64.saturating_sub(*sent);
                let chunk = SnapshotResponse { blob, remaining_bytes, ..Default::default() };
                self.inputs
                    .push_back((index, Input::SnapshotRead { pin, chunk: Box::new(Ok(chunk)) }));
            }
            SnapshotTask::Unpin(pin) => {
                assert!(database.pins.remove(&pin).is_some(), "it was held");
            }
            SnapshotTask::Purge => unreachable!("it was done above"),
        }
    }

    fn deliver(&mut self, from: usize, peer: MemberId, message: RaftMessage, image: DatabaseImage) {
        let target = self.index_of(peer).filter(|target| {
            self.is_up(*target)
                && !self.is_cut(from, *target)
                && self.lost != Some(MessageType::MsgSnapshot)
        });
        if let Some(target) = target {
            let sender = self.host(from).member.id().expect("running");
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
        let index = message.snapshot().expect("a snapshot").index;
        self.database_mut(member_index).received.insert(index, image.clone());
        let state = Recovered::load(&image, &self.configs[member_index]).expect("rows of our own");
        let arrived = Input::SnapshotArrived { from, message, state: Box::new(state) };
        self.inputs.push_back((member_index, arrived));
    }
}
