//! A host's disk and the two disk workers of its process, one for the log and one for the database.
//! The driver (`detcd::driver`) decides which jobs they run, and in which order.
//!
//! A job's code runs immediately, but its disk operations take virtual time: the receipt exists at
//! once, and is delivered to the member when the operations complete. A kill or power loss in
//! between undoes the operations that end later. While both workers are busy, the device
//! interleaves their operations.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use detcd::backup::{self, BackupError, NamedPath, RestoreSettings};
use detcd::config::Config;
use detcd::driver::disk::{DatabaseDone, DiskEvent, DiskQueue, Lane, LogDone};
use detcd::driver::open::{self, OpenError, OpenSettings};
use detcd::driver::workers::DatabaseWorker;
use detcd::member::DiskImage;
use detcd::member::bootstrap::Resolver;
use detcd::report::LogLine;
use detcd::storage::backend::{Engine, Failure, Layout, LogStore};
use detcd::storage::database::SnapshotTask;
use detcd::storage::wal::WalSettings;
use detsim_reports::record::{FileStats, MemberName};
use rand_chacha::rand_core::RngCore;

use super::transitions::Transitions;
use crate::disk::{DiskTimes, Fault, Lines, OperationKind, VirtualDisk};
use crate::fault::{CrashTrigger, DiskFault, Side, Trap};
use crate::seed::{Stream, Streams};
use crate::world::backup::put_file;
use crate::world::effect_counts::{EffectCounts, FaultEffect};

/// A data directory that was read.
#[derive(Debug)]
pub struct Opened {
    /// The directory's content.
    pub image: DiskImage,
    /// Corruption found in the database, which opening it does not necessarily detect.
    pub damage: Vec<String>,
}

/// A job whose code has run but whose disk operations are still in flight.
#[derive(Debug)]
enum RunningJob {
    /// Opening the data directory, or working on it as a tool.
    Alone,
    Log(LogDone),
    Database(DatabaseDone),
}

/// One of the two workers.
#[derive(Debug, Default)]
struct Worker {
    doing: Option<RunningJob>,
    /// The completion time for which the world has scheduled an event.
    announced: Option<u64>,
}

/// A job that was just started.
#[derive(Debug)]
pub struct StartedJob {
    /// The job's name, for the trace.
    pub what: &'static str,
    /// Log lines.
    pub lines: Vec<LogLine>,
    /// The name of the transition that it makes, if that is new, and how many changes it makes.
    pub transition: Option<(String, u64)>,
}

const LANES: [Lane; 2] = [Lane::Log, Lane::Database];

/// A disk with its workers.
#[derive(Debug)]
pub struct Device {
    disk: VirtualDisk,
    settings: WalSettings,
    times: DiskTimes,
    /// The storage engine, if members have a database.
    engine: Option<Rc<dyn Engine>>,
    /// Where the log is, or was when it was last opened.
    dir: String,
    /// Where the database and the snapshots are.
    snap_dir: String,
    log: Option<LogStore>,
    database: Option<DatabaseWorker>,
    /// Jobs that no worker has started yet.
    queue: DiskQueue,
    workers: [Worker; 2],
    transitions: Transitions,
    /// The trap's position relative to the awaited disk operation, until `take_trigger_time`.
    side: Option<Side>,
    /// The same position after `take_trigger_time`.
    triggered_side: Option<Side>,
    /// The content saved by `DiskFault::Remember`.
    remembered: Option<VirtualDisk>,
    /// The member index and the sink for the human-readable trace.
    trace_sink: Option<(usize, Lines)>,
    /// The files left after this process's last purge.
    files: FileStats,
    /// The index of the newest snapshot at the last purge.
    newest: u64,
    /// Fault effects, except those that the current disk counts itself.
    effect_counts: EffectCounts,
    /// The combined trace hash of wiped disks.
    past: u64,
    stream: Stream,
}

impl Device {
    /// An empty disk.
    pub fn new(
        streams: &Streams,
        name: &MemberName,
        times: DiskTimes,
        settings: WalSettings,
        engine: Option<Rc<dyn Engine>>,
    ) -> Device {
        let mut stream = streams.stream(&format!("disk/{}", name.0));
        Device {
            disk: VirtualDisk::new(times, stream.split()),
            settings,
            times,
            engine,
            dir: String::new(),
            snap_dir: String::new(),
            log: None,
            database: None,
            queue: DiskQueue::default(),
            workers: Default::default(),
            transitions: Transitions::default(),
            side: None,
            triggered_side: None,
            remembered: None,
            trace_sink: None,
            files: FileStats::default(),
            newest: 0,
            effect_counts: EffectCounts::default(),
            past: 0,
            stream,
        }
    }

    /// Replaces the disk by an empty one.
    pub fn wipe(&mut self) {
        self.past = self.past.rotate_left(1) ^ self.disk.trace_hash();
        self.effect_counts = self.effect_counts();
        self.disk = VirtualDisk::new(self.times, self.stream.split());
        if let Some((place, lines)) = &self.trace_sink {
            self.disk.trace_to(*place, lines.clone());
        }
    }

    /// Logs every further disk operation to `lines`, labeled with the member index `place`.
    pub fn trace_to(&mut self, place: usize, lines: Lines) {
        self.disk.trace_to(place, lines.clone());
        self.trace_sink = Some((place, lines));
    }

    /// Whether the disk is hung.
    pub fn is_hung(&self) -> bool {
        self.disk.is_hung()
    }

    /// Syncs of files and directories so far.
    pub fn syncs(&self) -> u64 {
        self.disk.syncs()
    }

    /// The files left after the last purge, if there is a database.
    pub fn files(&self) -> Option<FileStats> {
        self.database.is_some().then_some(self.files)
    }

    /// Counts the files left after a purge, without a disk operation. The log lane purges segments
    /// and snapshots first; the database lane then purges received databases.
    fn purged(&mut self, lane: Lane) {
        let index = |digits: &str| u64::from_str_radix(digits, 16).ok();
        let names = self.disk.names(&self.snap_dir);
        if lane == Lane::Database {
            let received = names.iter().filter_map(|name| index(name.strip_suffix(".snap.db")?));
            self.files.received = received.filter(|index| *index < self.newest).count() as u64;
            self.files.done += 1;
            return;
        }
        let snapshot = |name: &String| index(name.strip_suffix(".snap")?.rsplit('-').next()?);
        let snapshots: Vec<u64> = names.iter().filter_map(snapshot).collect();
        self.newest = snapshots.last().copied().unwrap_or(0);
        let logs = self.disk.names(&self.dir);
        let begins = |name: &String| index(name.strip_suffix(".wal")?.rsplit('-').next()?);
        let segments: Vec<u64> = logs.iter().filter_map(begins).collect();
        self.files.snapshots = snapshots.len() as u64;
        self.files.segments = segments.len() as u64;
        self.files.second_begins = segments.get(1).copied().unwrap_or(u64::MAX);
    }

    /// Hash of every operation with its content and time.
    pub fn trace_hash(&self) -> u64 {
        self.past ^ self.disk.trace_hash()
    }

    /// Opens a member's data directory, reading its log and database if they exist. The device is
    /// busy until these operations complete. Appends log output to `lines`.
    pub fn open(
        &mut self,
        now: u64,
        config: &Config,
        lines: &mut Vec<LogLine>,
    ) -> Result<Opened, OpenError> {
        self.begin_anew(now);
        (self.files, self.transitions) = Default::default();
        let Layout { wal_dir, snap_dir, .. } = open::layout(config, path);
        (self.dir, self.snap_dir) = (wal_dir, snap_dir);
        let damage = self.damage();
        let disk: Arc<dyn detcd::storage::disk::Disk> = Arc::new(self.disk.mount());
        let (engine, wal) = (self.engine.clone(), self.settings);
        let settings = OpenSettings { engine, wal, locate: path };
        let opened = open::open(&disk, config, &settings, lines)?;
        (self.log, self.database) = (Some(opened.log), opened.database);
        self.busy_alone();
        Ok(Opened { image: opened.image, damage })
    }

    /// Reserves the device until the operations since `begin_anew` complete.
    fn busy_alone(&mut self) {
        self.workers[Lane::Log as usize].doing = Some(RunningJob::Alone);
    }

    /// Starts a new process's disk operations. On a slow processor, the previous process may have
    /// advanced the disk's clock past `now`.
    fn begin_anew(&mut self, now: u64) {
        self.disk.begin(now.max(self.disk.completion()));
    }

    /// Checks the database for corruption, without a disk operation.
    fn damage(&self) -> Vec<String> {
        let Some(engine) = &self.engine else { return Vec::new() };
        if !self.disk.names(&self.snap_dir).iter().any(|name| name == "db") {
            return Vec::new();
        }
        // A database that cannot be opened at all is rejected later, in `open`.
        engine.check(&self.disk.fork(0), &format!("{}/db", self.snap_dir)).unwrap_or_default()
    }

    /// The queue of the member's disk jobs.
    pub fn queue(&mut self) -> &mut DiskQueue {
        &mut self.queue
    }

    /// Queues a snapshot task.
    pub fn snapshot(&mut self, task: SnapshotTask) {
        self.files.asked += u64::from(matches!(task, SnapshotTask::Purge));
        self.queue.snapshot(task);
    }

    /// Whether a job is in flight.
    pub fn is_busy(&self) -> bool {
        self.workers.iter().any(|worker| worker.doing.is_some())
    }

    /// Takes the next job completion time for which the world has not yet scheduled an event.
    pub fn take_due(&mut self) -> Option<u64> {
        LANES.into_iter().find_map(|lane| {
            let (worker, ends) = (&mut self.workers[lane as usize], self.disk.completion_in(lane));
            let is_known = worker.doing.is_none() || worker.announced == Some(ends);
            (!is_known).then(|| *worker.announced.insert(ends))
        })
    }

    /// Makes `take_due` return completions again, after a hang or pause caused them to be missed.
    pub fn forget_due(&mut self) {
        self.workers.iter_mut().for_each(|worker| worker.announced = None);
    }

    /// A lane whose worker is idle and has a job due, unless the device is hung or reserved.
    pub fn free_lane(&self) -> Option<Lane> {
        let can_begin =
            |lane: &Lane| self.workers[*lane as usize].doing.is_none() && self.queue.is_due(*lane);
        let lane = LANES.into_iter().find(can_begin)?;
        let is_alone = matches!(self.workers[Lane::Log as usize].doing, Some(RunningJob::Alone));
        (!is_alone && !self.is_hung()).then_some(lane)
    }

    /// Starts the next job of a free lane.
    pub fn begin(&mut self, lane: Lane, now: u64) -> Result<StartedJob, Failure> {
        self.disk.begin_in(lane, now);
        let earlier = self.changes();
        let (what, doing, lines) = match lane {
            Lane::Log => {
                let job = self.queue.next_log().expect("one is due");
                let log = self.log.as_mut().expect("a process opens its log before it writes");
                (job.name(), RunningJob::Log(log.perform(job)?), log.take_lines())
            }
            Lane::Database => {
                let job = self.queue.next_database().expect("one is due");
                let worker = self.database.as_mut().expect("only members with a database ask");
                (job.name(), RunningJob::Database(worker.perform(job)?), worker.take_lines())
            }
        };
        if matches!(
            doing,
            RunningJob::Log(LogDone::Purged) | RunningJob::Database(DatabaseDone::Purged)
        ) {
            self.purged(lane);
        }
        self.workers[lane as usize] = Worker { doing: Some(doing), announced: None };
        let changes = self.changes() - earlier;
        let named = (changes > 0).then(|| self.transitions.note(lane, what)).flatten();
        Ok(StartedJob { what, lines, transition: named.map(|name| (name, changes)) })
    }

    /// Lets files created from now on share their pages with an imported snapshot.
    pub fn share_pages_with(&self, snapshot: Bytes) {
        self.disk.share_pages_with(snapshot);
    }

    /// Copies a snapshot file to the disk and restores a data directory from it. Completes at
    /// `tool_ends`.
    pub fn restore(
        &mut self,
        now: u64,
        snapshot: &[u8],
        settings: &RestoreSettings,
        resolver: &dyn Resolver,
        lines: &mut Vec<LogLine>,
    ) -> Result<(), BackupError> {
        self.begin_anew(now);
        let disk: Arc<dyn detcd::storage::disk::Disk> = Arc::new(self.disk.mount());
        let copied = put_file(&*disk, &settings.snapshot.path, snapshot);
        let restored = copied
            .map_err(|error| BackupError::io("write", &settings.snapshot)(error))
            .and_then(|()| backup::restore(&disk, settings, resolver, lines));
        self.busy_alone();
        restored
    }

    /// Defragments the database in a data directory. Completes at `tool_ends`.
    pub fn defragment_offline(
        &mut self,
        now: u64,
        data_dir: &NamedPath,
        lines: &mut Vec<LogLine>,
    ) -> Result<(), BackupError> {
        self.begin_anew(now);
        let disk: Arc<dyn detcd::storage::disk::Disk> = Arc::new(self.disk.mount());
        let rewritten = backup::defragment(&disk, data_dir, lines);
        self.busy_alone();
        rewritten
    }

    /// When the running tool's disk operations complete.
    pub fn tool_ends(&self) -> u64 {
        self.disk.completion()
    }

    /// Appends the events of completed jobs; returns false if no job has completed. None completes
    /// while the device is hung.
    pub fn finish(&mut self, now: u64, events: &mut Vec<DiskEvent>) -> bool {
        let mut is_done = false;
        for lane in LANES {
            if self.is_hung() || self.disk.completion_in(lane) > now {
                continue;
            }
            let Some(doing) = self.workers[lane as usize].doing.take() else { continue };
            is_done = true;
            match doing {
                RunningJob::Alone => {}
                RunningJob::Log(done) => self.queue.log_done(done, events),
                RunningJob::Database(done) => self.queue.database_done(done, events),
            }
        }
        is_done
    }

    /// The fault effects so far.
    pub fn effect_counts(&self) -> EffectCounts {
        let fault_counts = self.disk.fault_counts();
        let mut effect_counts = self.effect_counts;
        for (deed, many) in [
            (FaultEffect::OperationSlowed, fault_counts.slowed),
            (FaultEffect::OperationRefused, fault_counts.refused),
            (FaultEffect::OperationFailed, fault_counts.failed),
            (FaultEffect::SyncFaked, fault_counts.faked),
            (FaultEffect::WriteLost, fault_counts.lost),
        ] {
            effect_counts.add_many(deed, many as i64);
        }
        effect_counts
    }

    fn note_damage(&mut self, is_done: bool) {
        self.effect_counts.add_many(FaultEffect::Damage, i64::from(is_done));
    }

    /// Injects a fault, or recovers from faults.
    pub fn fault(&mut self, now: u64, fault: &DiskFault) {
        match fault {
            DiskFault::SyncLatency(time) => self.disk.inject(Fault::SyncTime(*time)),
            DiskFault::Bandwidth(bytes) => self.disk.inject(Fault::Bandwidth(*bytes)),
            DiskFault::Hang => self.disk.hang(now),
            DiskFault::SyncError => self.disk.inject(Fault::SyncError),
            DiskFault::WriteError => self.disk.inject(Fault::WriteError),
            DiskFault::Full => self.disk.inject(Fault::Full),
            DiskFault::ReadOnly => self.disk.inject(Fault::ReadOnly),
            DiskFault::Lose(missing) => {
                let lost = self.disk.lose_segments(&self.dir, *missing);
                self.note_damage(!lost.is_empty());
            }
            DiskFault::FileDamage(harm) => {
                let damage = self.disk.harm(&self.snap_dir, *harm);
                self.note_damage(damage.is_some());
            }
            DiskFault::TearLogTail => {
                let damage = self.disk.tear_log_tail(&self.dir);
                self.note_damage(damage.is_some());
            }
            DiskFault::CorruptLogMiddle => {
                let damage = self.disk.corrupt_log_middle(&self.dir);
                self.note_damage(damage.is_some());
            }
            DiskFault::ReadError => self.disk.inject(Fault::ReadError),
            DiskFault::Rot => {
                let damage = self.disk.rot_log(&self.dir);
                self.note_damage(damage.is_some());
            }
            DiskFault::LostWrite => self.disk.inject(Fault::LostWrite),
            DiskFault::MisdirectedWrite => self.disk.inject(Fault::MisdirectedWrite),
            DiskFault::SyncsLie => self.disk.inject(Fault::SyncsLie),
            DiskFault::NamesLie => self.disk.inject(Fault::NamesLie),
            DiskFault::Remember => {
                self.remembered = Some(self.disk.fork(self.stream.next_u64()));
            }
            DiskFault::RollBack => {
                if let Some(old) = self.remembered.take() {
                    self.disk.take_content(&old);
                    self.note_damage(true);
                }
            }
            DiskFault::Recover => {
                if self.is_hung() {
                    let doing = self.workers.iter().filter(|worker| worker.doing.is_some());
                    let waiting = doing.count() + self.queue.awaited();
                    self.effect_counts.add_many(FaultEffect::OperationHung, waiting as i64);
                }
                self.disk.recover(now);
                self.forget_due();
            }
        }
    }

    /// Replaces the disk's content with a copy of `other`'s.
    pub fn copy(&mut self, other: &Device) {
        self.disk.take_copy(&other.disk);
    }

    /// Watches for the trap's disk operation. `None` or a message trap stops watching.
    pub fn await_trigger(&mut self, trap: Option<Trap>) {
        let awaited = trap.and_then(|trap| {
            let kinds: &[OperationKind] = match trap.occasion {
                CrashTrigger::Write => &[OperationKind::Write],
                CrashTrigger::Sync => &[OperationKind::Sync],
                CrashTrigger::Name => &[OperationKind::Metadata],
                CrashTrigger::Disk => {
                    &[OperationKind::Write, OperationKind::Sync, OperationKind::Metadata]
                }
                CrashTrigger::Send(_) => return None,
            };
            Some((kinds, trap.count))
        });
        (self.side, self.triggered_side) = (trap.map(|trap| trap.side), None);
        self.disk.await_operation(awaited);
    }

    /// The time at which the trap fires, once its operation is issued. Returned only once.
    pub fn take_trigger_time(&mut self) -> Option<u64> {
        self.disk.awaited()?;
        self.triggered_side = Some(self.side.take()?);
        self.occasion()
    }

    /// The trap's current firing time, which the other worker's operations may have delayed.
    pub fn occasion(&self) -> Option<u64> {
        let (begins, ends) = self.disk.awaited()?;
        self.triggered_side.map(|side| match side {
            Side::Before => begins,
            Side::Within => begins + (ends - begins) / 2,
            Side::After => ends,
        })
    }

    /// The number of writes, syncs and metadata operations so far.
    pub fn changes(&self) -> u64 {
        self.disk.changes()
    }

    /// The injected errors that have not occurred yet.
    pub fn pending_errors(&self) -> Vec<DiskFault> {
        let errors = [DiskFault::ReadError, DiskFault::WriteError, DiskFault::SyncError];
        let errors = errors.into_iter().zip(self.disk.fails_next());
        errors.filter_map(|(error, is_pending)| is_pending.then_some(error)).collect()
    }

    /// When the disk completes all queued operations.
    pub fn busy_until(&self) -> u64 {
        self.disk.busy_until()
    }

    /// Simulates process death, which drops its handles and queued jobs.
    pub fn kill(&mut self, now: u64) {
        self.disk.kill(now);
        self.abandon();
    }

    /// Simulates a power loss.
    pub fn power_loss(&mut self, now: u64) {
        self.disk.power_loss(now);
        self.abandon();
    }

    fn abandon(&mut self) {
        self.log = None;
        self.database = None;
        self.queue = DiskQueue::default();
        self.workers = Default::default();
    }
}

/// Converts a configured path to one relative to the disk's root.
pub fn path(dir: &str) -> String {
    let parts = dir.split('/').filter(|part| !matches!(*part, "" | "." | ".."));
    parts.collect::<Vec<_>>().join("/")
}
