//! A process's two disk workers, one for the log and one for the database. Each has its own *lane*
//! of the host's disk, which stands for one thread that does blocking I/O. A job's code runs at
//! once, and the node gets its result when the simulated disk has completed the job's operations.

use std::sync::Arc;

use detcd::driver::disk::{DatabaseDone, DatabaseJob, Lane, LogDone, LogJob};
use detcd::driver::open::{self, OpenError, OpenSettings};
use detcd::driver::workers::DatabaseWorker;
use detcd::member::DiskImage;
use detcd::report::LogLine;
use detcd::storage::backend::{Failure, Layout, LogStore};
use detcd::storage::disk::Disk;
use detcd::storage::wal::REPAIRED;
use detcd::time::Now;
use detcd_wire::node::Node;
use detsim_hosts::{host_of, path};
use detsim_record::{DiskTransition, FileStats, Held, MemberIndex, Repair, Time};

use super::super::Shared;
use super::super::observer::{Transitions, WorkerCounts};

/// The work that a worker does on the disk.
#[derive(Debug)]
pub(super) enum Job {
    Open,
    Log(LogJob),
    Database(DatabaseJob),
    CloseLog,
}

/// The state of a worker, with the result of its job until the disk completes it.
#[derive(Debug, Default)]
enum WorkerState {
    #[default]
    Idle,
    /// The job waits for a hung disk.
    Hung(Job),
    Opening {
        image: Box<DiskImage>,
        /// The corruption in the database, which opening may not notice.
        damage: Vec<String>,
    },
    Log(LogDone),
    Database(DatabaseDone),
    Closing,
}

#[derive(Debug, Default)]
pub(super) struct Workers {
    /// The member's index.
    index: MemberIndex,
    log: Option<LogStore>,
    database: Option<DatabaseWorker>,
    /// The state of each worker, indexed by `Lane`.
    states: [WorkerState; 2],
    /// The virtual time at which the job of each worker began.
    began: [Time; 2],
    transitions: Transitions,
    /// The files left after the last purge.
    pub files: FileStats,
    /// The index of the newest snapshot at the last purge.
    newest_snapshot: u64,
    abandoned_transfers: u64,
}

impl Workers {
    pub fn new(index: MemberIndex) -> Workers {
        Workers { index, ..Workers::default() }
    }

    /// Whether a lane's job waits for a hung disk.
    pub fn waits(&self, lane: Lane) -> bool {
        matches!(self.states[lane as usize], WorkerState::Hung(_))
    }

    /// The workers' open transfers and temporary files, and their counters.
    pub fn counts(&self, world: &Shared) -> WorkerCounts {
        let open = self.database.as_ref().map(DatabaseWorker::transfers).unwrap_or_default();
        let names = self.snap_files(world);
        let temporary_files = names.iter().filter(|name| !is_permanent(name)).count() as u64;
        let held = Held { pins: open.pins as u64, receipts: open.arriving as u64, temporary_files };
        WorkerCounts { files: self.files, held, abandoned_transfers: self.abandoned_transfers }
    }

    /// Starts the jobs that have waited for a hung disk.
    pub fn resume(&mut self, world: &mut Shared, node: &mut Node) {
        for lane in [Lane::Log, Lane::Database] {
            if self.waits(lane)
                && let WorkerState::Hung(job) = std::mem::take(&mut self.states[lane as usize])
            {
                self.run(world, job, node);
            }
        }
    }

    /// Starts a job. On a hung disk, the job waits for `resume`. If it fails, the node is told at
    /// once and decides to exit. From then on, all jobs are dropped.
    ///
    /// The job's worker must be idle. The node ensures that, because it issues a lane's next job
    /// only after it has received the result of the previous one.
    pub fn run(&mut self, world: &mut Shared, job: Job, node: &mut Node) {
        let lane = if matches!(job, Job::Database(_)) { Lane::Database } else { Lane::Log };
        let host = host_of(self.index);
        if node.core.exit().is_some() {
            return;
        }
        if !world.testbed.kernel.begin_io(host, lane as usize) {
            self.states[lane as usize] = WorkerState::Hung(job);
            return;
        }
        let state = match job {
            Job::Open => match self.open(world, node) {
                Ok(state) => state,
                // A member that fails to open needs no entropy.
                Err(error) => {
                    node.opened(Err(error), [0; 32], super::now(&world.testbed.kernel, host));
                    return;
                }
            },
            Job::Log(job) => match self.run_log_job(world, job) {
                Ok(state) => state,
                Err(error) => return node.core.log_done(Err(error)),
            },
            Job::Database(job) => match self.run_database_job(world, job) {
                Ok(state) => state,
                Err(error) => return node.core.database_done(Err(error)),
            },
            Job::CloseLog => match self.log.take().expect("the log is closed once").close() {
                Ok(_) => WorkerState::Closing,
                Err(error) => return node.core.log_closed(Err(error)),
            },
        };
        self.states[lane as usize] = state;
        self.began[lane as usize] = world.now();
        world.testbed.kernel.end_io(host, lane as usize);
    }

    /// Gives the node the result of a job whose disk operations are complete. `lane` is the number
    /// that `run` has given to the kernel for the job's `Lane`.
    pub fn finish(&mut self, world: &mut Shared, lane: usize, node: &mut Node, now: Now) {
        let took = world.now().since(self.began[lane]);
        match std::mem::take(&mut self.states[lane]) {
            WorkerState::Log(done) => node.log_done(Ok(done), took),
            WorkerState::Database(done) => node.database_done(Ok(done), took),
            WorkerState::Closing => node.core.log_closed(Ok(())),
            WorkerState::Opening { image, damage } => {
                self.observe_start(world, &image, damage, node);
                node.opened(Ok(*image), world.entropy(self.index), now);
            }
            WorkerState::Idle | WorkerState::Hung(_) => unreachable!("the lane had a job"),
        }
    }

    /// Opens the data directory, and keeps its log and its database for later jobs.
    fn open(&mut self, world: &mut Shared, node: &Node) -> Result<WorkerState, OpenError> {
        let config = node.core.config();
        let disk = world.disk(self.index);
        let Layout { wal_dir, snap_dir, .. } = open::layout(config, path);
        let engine = world.options.engine;
        let mut damage = Vec::new();
        if disk.names(&snap_dir).iter().any(|name| name == "db") {
            // Check a copy of the disk, so that the check takes no simulated time. If the check
            // cannot open the database, the member fails to open it below.
            damage = engine.check(&disk.fork(0), &format!("{snap_dir}/db")).unwrap_or_default();
        }
        let host = &mut world.testbed.hosts[self.index];
        host.wal_dir = wal_dir;
        host.snap_dir = snap_dir;
        let wal = world.options.wal;
        let files: Arc<dyn Disk> = Arc::new(disk);
        let mut lines = Vec::new();
        let opened =
            open::open(&files, config, &OpenSettings { engine, wal, locate: path }, &mut lines);
        for line in lines {
            if line.message == REPAIRED {
                let repair = Repair { at: world.now(), member: self.index };
                world.observer.internals.repairs.push(repair);
            }
            world.log(self.index, line);
        }
        let mut opened = opened?;
        self.log = Some(opened.log);
        self.database = Some(opened.database);
        // Members have mostly the same entries, so they share the memory of the payloads.
        for entry in opened.image.log.iter_mut().flat_map(|log| &mut log.entries) {
            world.payloads.intern(&mut entry.data);
        }
        Ok(WorkerState::Opening { image: Box::new(opened.image), damage })
    }

    /// Tells the observer what a starting process has found on its disk.
    fn observe_start(
        &self,
        world: &mut Shared,
        image: &DiskImage,
        damage: Vec<String>,
        node: &Node,
    ) {
        // A new database has no index. If the row is malformed, the member refuses to start.
        let index = image.database.consistent_index().ok().flatten().unwrap_or(0);
        if let Some(log) = &image.log
            && node.core.config().force_new_cluster
        {
            // The forced cluster keeps what the WAL records as committed, or the database contains.
            let kept = log.hard_state.commit.max(index);
            world.observer.forced_new_cluster(world.now(), self.index, kept);
        }
        world.observer.ledger.started(self.index, image.log.as_ref(), index, damage);
    }

    fn run_log_job(&mut self, world: &mut Shared, job: LogJob) -> Result<WorkerState, Failure> {
        let name = job.name();
        let changes_before = world.testbed.disk(self.index).changes();
        let log = self.log.as_mut().expect("a process opens its log before it writes");
        let done = log.perform(job)?;
        let lines = log.take_lines();
        self.observe_job(world, Lane::Log, name, changes_before, lines);
        if matches!(done, LogDone::Purged) {
            self.count_files_left(world);
        }
        Ok(WorkerState::Log(done))
    }

    fn run_database_job(
        &mut self,
        world: &mut Shared,
        job: DatabaseJob,
    ) -> Result<WorkerState, Failure> {
        let name = job.name();
        let changes_before = world.testbed.disk(self.index).changes();
        self.abandoned_transfers += u64::from(matches!(job, DatabaseJob::Abandon(_)));
        let worker = self.database.as_mut().expect("a process opens its database before it writes");
        let done = worker.perform(job)?;
        let lines = worker.take_lines();
        self.observe_job(world, Lane::Database, name, changes_before, lines);
        if matches!(done, DatabaseDone::Purged) {
            let names = self.snap_files(world);
            // A received database is obsolete once the member has a newer snapshot.
            let obsolete =
                raft_indices(&names, ".snap.db").filter(|index| *index < self.newest_snapshot);
            self.files.received = obsolete.count() as u64;
            self.files.done += 1;
        }
        Ok(WorkerState::Database(done))
    }

    /// The names in the member's snapshot directory.
    fn snap_files(&self, world: &Shared) -> Vec<String> {
        world.disk(self.index).names(&world.testbed.hosts[self.index].snap_dir)
    }

    /// Records a job that has run. `changes_before` is the disk's count of changes before it.
    fn observe_job(
        &mut self,
        world: &mut Shared,
        lane: Lane,
        name: &'static str,
        changes_before: u64,
        lines: Vec<LogLine>,
    ) {
        for line in lines {
            world.log(self.index, line);
        }
        // `LogJob::name` calls an ordinary write "log". Such a write is in the trace already, as
        // the member's output.
        if name != "log" {
            world.testbed.fact((name, self.index));
        }
        // A crash cannot leave a job half done that has not changed the disk.
        if world.testbed.disk(self.index).changes() == changes_before {
            return;
        }
        let transition = self.transitions.note(lane, name);
        if let Some(name) = transition {
            let transition = DiskTransition { at: world.now(), member: self.index, name };
            world.observer.internals.transitions.push(transition);
        }
    }

    /// Counts the segments and snapshots that a purge has left, without a disk operation.
    fn count_files_left(&mut self, world: &Shared) {
        let wal_files = world.disk(self.index).names(&world.testbed.hosts[self.index].wal_dir);
        let snapshots: Vec<u64> = raft_indices(&self.snap_files(world), ".snap").collect();
        let segments: Vec<u64> = raft_indices(&wal_files, ".wal").collect();
        self.newest_snapshot = snapshots.last().copied().unwrap_or(0);
        self.files.snapshots = snapshots.len() as u64;
        self.files.segments = segments.len() as u64;
        // A single segment never becomes obsolete, so no snapshot may reach this index.
        self.files.second_begins = segments.get(1).copied().unwrap_or(u64::MAX);
    }
}

/// Whether a file in the snapshot directory is meant to outlast the job that has created it.
fn is_permanent(name: &str) -> bool {
    name == "db" || [".snap", ".snap.db", ".broken"].iter().any(|suffix| name.ends_with(suffix))
}

/// The raft index in each of the names that have this suffix, in the order of `names`. The index is
/// the last hexadecimal number before the suffix.
fn raft_indices(names: &[String], suffix: &str) -> impl Iterator<Item = u64> {
    let digits = names.iter().filter_map(move |name| name.strip_suffix(suffix)?.rsplit('-').next());
    digits.filter_map(|digits| u64::from_str_radix(digits, 16).ok())
}
