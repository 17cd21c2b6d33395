//! Worker threads: one writes the write-ahead log, one owns the database, and a few serve each
//! queue of slow work that touches neither. The driver decides which jobs they run and in what
//! order. Traces, profiles and DNS checks have threads too. All results reach the event loop
//! through a `Mailbox`.
//!
//! In this module, "the log" is the write-ahead log. Messages for the operator are "log lines",
//! which only the event loop writes.
#![allow(clippy::disallowed_methods, reason = "this is where the process has its threads")]

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, Builder};
use std::time::Duration;

use bytes::Bytes;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded, unbounded};
use detcd::config::Config;
use detcd::config::flags::Tracing;
use detcd::driver::disk::{DatabaseDone, DatabaseJob, LogDone, LogJob};
use detcd::driver::open::{self, OpenError, OpenSettings};
use detcd::driver::turns::Turns;
use detcd::member::DiskImage;
use detcd::member::bootstrap::Resolution;
use detcd::member::work::{Work, WorkDone, WorkQueue};
use detcd::report::{LogLine, Stop};
use detcd::storage::backend::{BoltEngine, Failure, LogStore};
use detcd::storage::bolt::BoltOptions;
use detcd::storage::wal::WalSettings;
use detcd::version::Version;
use detcd_tls::Lookup;
use detcd_wire::ids;
use mio::Waker;

use crate::allocator;
use crate::clock::Clock;
use crate::discovery;
use crate::discovery::srv;
use crate::files::{self, locate};
use crate::security::admission;
use crate::telemetry::collector::Collector;
use crate::telemetry::metered;
use crate::telemetry::profile;

/// The queues of slow work, with the name and the number of their threads. `WorkQueue::Entries`
/// needs only one thread, because no later Raft entry is applied until the job of a large entry is
/// done. In the other queues, a second thread keeps one slow job from blocking the queue, and more
/// would take CPU time from the event loop.
const HELPERS: [(WorkQueue, &str, usize); 4] = [
    (WorkQueue::Entries, "entries", 1),
    (WorkQueue::Passwords, "passwords", 2),
    (WorkQueue::ShortReads, "short reads", 2),
    (WorkQueue::LongReads, "long reads", 2),
];

/// How often an idle worker returns memory to the operating system.
const RELEASE_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of batches queued for the trace collector.
const TRACES_MAX: usize = 4;

/// A message from another thread to the event loop.
#[derive(Debug)]
pub enum Message {
    /// The result of discovery: the initial cluster or an error.
    Founders(Result<String, String>),
    /// The result of opening the data directory, with lines to log.
    Opened(Box<Result<DiskImage, OpenError>>, Vec<LogLine>),
    /// The result, log lines and duration of a log job.
    Log(Result<LogDone, Failure>, Vec<LogLine>, Duration),
    /// The result, log lines and duration of a database job.
    Database(Result<DatabaseDone, Failure>, Vec<LogLine>, Duration),
    /// The log is closed.
    LogClosed(Result<(), Failure>),
    /// The result of slow work.
    Work(WorkDone),
    /// A client's connection number, and the result of its profile request.
    Profile(u32, Result<Vec<u8>, String>),
    /// The result of resolving the host and port of a peer that is to be dialed.
    DialResolved((String, String), Result<Vec<SocketAddr>, String>),
    /// The result of resolving a host name for the member.
    ResolvedForMember(Resolution),
    /// An inbound connection's number, and the result of checking its certificate's DNS names.
    CallerChecked(u32, Result<(), String>),
    /// A line to log.
    LogLine(LogLine),
    /// A signal arrived.
    Signal(i32),
}

/// Sends messages to the event loop and wakes it.
#[derive(Clone, Debug)]
pub struct Mailbox {
    sender: Sender<Message>,
    waker: Arc<Waker>,
}

impl Mailbox {
    /// Creates a mailbox and the event loop's receiver.
    pub fn new(waker: Waker) -> (Mailbox, Receiver<Message>) {
        let (sender, receiver) = unbounded();
        (Mailbox { sender, waker: Arc::new(waker) }, receiver)
    }

    /// Sends a message and wakes the loop.
    pub fn send(&self, message: Message) {
        // Sending fails only after the loop has exited.
        if self.sender.send(message).is_ok() {
            let _ = self.waker.wake();
        }
    }

    /// Runs `work` on a new thread, and sends the `message` of its result. If the system refuses
    /// the thread, that error is the result.
    pub fn send_result<T: 'static, E: Display + 'static>(
        &self,
        thread_name: &str,
        work: impl FnOnce() -> Result<T, E> + Send + 'static,
        message: impl FnOnce(Result<T, String>) -> Message + Clone + Send + 'static,
    ) {
        let thread_mailbox = self.clone();
        let thread_message = message.clone();
        let run = move || {
            let result = work().map_err(|error| error.to_string());
            thread_mailbox.send(thread_message(result));
        };
        if let Err(error) = spawn(thread_name, run) {
            self.send(message(Err(error.to_string())));
        }
    }
}

/// A request to the log worker.
#[derive(Debug)]
enum LogTask {
    Job(LogJob),
    Close,
}

/// The slow work of one queue.
type Waiting = Arc<Mutex<Turns<Box<Work>>>>;

fn lock(waiting: &Waiting) -> MutexGuard<'_, Turns<Box<Work>>> {
    waiting.lock().unwrap_or_else(PoisonError::into_inner)
}

/// One queue of slow work, as the event loop sees it.
#[derive(Debug)]
struct Helpers {
    queue: WorkQueue,
    waiting: Waiting,
    /// Has one message for each item of `waiting`.
    arrivals: Sender<()>,
}

/// Channels to the worker threads. A send fails only if its thread has ended, because the data
/// directory could not be opened or is closed. The event loop has then been told, so the job is
/// dropped.
#[derive(Debug)]
pub struct Workers {
    log: Sender<LogTask>,
    database: Sender<DatabaseJob>,
    helpers: Vec<Helpers>,
    traces: Sender<Bytes>,
}

impl Workers {
    /// Starts the threads and opens the data directory. The result arrives as `Message::Opened`.
    ///
    /// # Errors
    ///
    /// If the system refuses a thread, other than the log thread, which starts later.
    pub fn start(config: Config, mailbox: &Mailbox) -> io::Result<Workers> {
        let (log, log_tasks) = unbounded();
        let (database, database_jobs) = unbounded();
        let traces = start_collector(&config, mailbox)?;
        let thread_mailbox = mailbox.clone();
        spawn("database", move || {
            run_database(&config, &thread_mailbox, log_tasks, &database_jobs);
        })?;
        let mut helpers = Vec::new();
        for (queue, name, threads) in HELPERS {
            let waiting = Waiting::default();
            let (sender, arrivals) = unbounded();
            for _ in 0..threads {
                let waiting = waiting.clone();
                let arrivals = arrivals.clone();
                let thread_mailbox = mailbox.clone();
                spawn(name, move || run_helper(&waiting, &arrivals, &thread_mailbox))?;
            }
            helpers.push(Helpers { queue, waiting, arrivals: sender });
        }
        Ok(Workers { log, database, helpers, traces })
    }

    /// Sends a job to the log worker.
    pub fn log(&self, job: LogJob) {
        let _ = self.log.send(LogTask::Job(job));
    }

    /// Closes the log: `Message::LogClosed` follows.
    pub fn close_log(&self) {
        let _ = self.log.send(LogTask::Close);
    }

    /// Sends a job to the database worker.
    pub fn database(&self, job: DatabaseJob) {
        let _ = self.database.send(job);
    }

    /// Queues slow work for a helper thread. Client connections take turns within each queue.
    pub fn work(&self, work: Box<Work>) {
        let found = self.helpers.iter().find(|helpers| helpers.queue == work.queue);
        let Helpers { waiting, arrivals, .. } = found.expect("every queue has threads");
        let connection = work.call.map(ids::split).map(|(connection, _)| connection);
        lock(waiting).push(connection, work.weight, work);
        let _ = arrivals.send(());
    }

    /// Queues spans for the trace collector, or drops them if the queue is full.
    pub fn trace(&self, spans: Bytes) {
        let _ = self.traces.try_send(spans);
    }
}

/// Starts the trace export thread if tracing is enabled. Otherwise the channel has no receiver.
fn start_collector(config: &Config, mailbox: &Mailbox) -> io::Result<Sender<Bytes>> {
    let (traces, waiting) = bounded::<Bytes>(TRACES_MAX);
    if let Some(tracing) = Tracing::of(&config.flags) {
        let mut collector = Collector::new(tracing.address.to_owned());
        let thread_mailbox = mailbox.clone();
        thread_mailbox.send(Message::LogLine(LogLine::info("distributed tracing setup enabled")));
        spawn("traces", move || {
            for spans in waiting {
                if let Err(error) = collector.send(&spans) {
                    let line = LogLine::warn("traces were not exported");
                    thread_mailbox.send(Message::LogLine(line.with("error", error)));
                }
            }
        })?;
    }
    Ok(traces)
}

/// The number of lock attempts between log messages.
const LOCK_LOG_INTERVAL: u32 = 100;
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until no other process holds the database lock, as etcd does. Any other error ends the
/// wait: a new member has no database yet, and opening the data directory reports the rest.
fn wait_for_lock(config: &Config, mailbox: &Mailbox) {
    let path = format!("{}/db", config.snap_dir());
    let is_locked = || {
        let opened = files::disk().open(&locate(&path));
        opened.is_ok_and(|mut file| {
            file.try_lock().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
        })
    };
    let mut tries = 0;
    while is_locked() {
        tries += 1;
        if tries % LOCK_LOG_INTERVAL == 0 {
            let text = "db file is flocked by another process, or taking too long";
            let line = LogLine::info(text).with("path", &path);
            let took = LOCK_RETRY_INTERVAL * tries;
            mailbox.send(Message::LogLine(line.with("took", format!("{took:?}"))));
        }
        thread::sleep(LOCK_RETRY_INTERVAL);
    }
}

/// A warning if this server is newer than its cluster: that starts an upgrade, which swapping the
/// old binary back in cannot undo.
fn upgrade_warning(config: &Config, image: &DiskImage) -> Option<LogLine> {
    // This is only advice, so there is none if the version is missing or cannot be read.
    let cluster = image.database.cluster_version().ok()??;
    let own = Version::parse(config.compat.cluster_version()).expect("it is a constant");
    let text = "the cluster will be upgraded to this server's version once all members run it, and \
                the older etcd then refuses the data directory; set `--compat-version` to keep \
                the old version, or return to it with `etcdctl downgrade enable`";
    let line = LogLine::warn(text).with("cluster-version", cluster.short());
    (cluster < own).then(|| line.with("server-version", own.short()))
}

/// Runs the discovery that a member without a log needs, and sends `Message::Founders`. A failure
/// of SRV discovery is passed on in that message; only that of the discovery service is an error.
fn discover(
    config: &Config,
    image: &DiskImage,
    mailbox: &Mailbox,
    lines: &mut Vec<LogLine>,
) -> Result<(), OpenError> {
    let has_log = image.log.is_some();
    let log_line = |line| mailbox.send(Message::LogLine(line));
    if srv::is_needed(config, has_log) {
        let founders = srv::members(config, &log_line).map_err(|error| error.to_string());
        mailbox.send(Message::Founders(founders));
    }
    if discovery::is_needed(config, has_log) {
        // The wait for the other members may be long, so the earlier lines are logged first.
        for line in lines.drain(..) {
            log_line(line);
        }
        let founders = discovery::founders(config, &log_line).map_err(|error| {
            OpenError::Refused(Stop { exit_code: 1, reason: error.to_string() })
        })?;
        mailbox.send(Message::Founders(Ok(founders)));
    }
    Ok(())
}

/// Opens the data directory, runs discovery, starts the log thread, and then runs database jobs.
///
/// # Panics
///
/// If the system refuses the log thread.
fn run_database(
    config: &Config,
    mailbox: &Mailbox,
    log_tasks: Receiver<LogTask>,
    jobs: &Receiver<DatabaseJob>,
) {
    let engine = BoltEngine::new(BoltOptions::ETCD);
    let settings = OpenSettings { engine, wal: WalSettings::ETCD, locate };
    wait_for_lock(config, mailbox);
    let mut lines = Vec::new();
    let opened = match open::open(&metered::disk(files::disk()), config, &settings, &mut lines)
        .and_then(|opened| discover(config, &opened.image, mailbox, &mut lines).map(|()| opened))
    {
        Ok(opened) => opened,
        Err(error) => return mailbox.send(Message::Opened(Box::new(Err(error)), lines)),
    };
    lines.extend(upgrade_warning(config, &opened.image));
    let log = opened.log;
    let thread_mailbox = mailbox.clone();
    spawn("log", move || run_log(log, &thread_mailbox, &log_tasks)).expect("the log thread starts");
    mailbox.send(Message::Opened(Box::new(Ok(opened.image)), lines));
    let mut database = opened.database;
    while let Some(job) = next_task(jobs) {
        let began = Clock::start();
        let done = database.perform(job);
        mailbox.send(Message::Database(done, database.take_lines(), began.elapsed()));
    }
}

fn run_log(mut log: LogStore, mailbox: &Mailbox, tasks: &Receiver<LogTask>) {
    for task in tasks {
        match task {
            LogTask::Job(job) => {
                let began = Clock::start();
                let done = log.perform(job);
                mailbox.send(Message::Log(done, log.take_lines(), began.elapsed()));
            }
            LogTask::Close => return mailbox.send(Message::LogClosed(log.close().map(drop))),
        }
    }
}

/// Runs the slow work of one queue, until the event loop exits.
fn run_helper(waiting: &Waiting, arrivals: &Receiver<()>, mailbox: &Mailbox) {
    while next_task(arrivals).is_some() {
        let work = lock(waiting).pop().expect("work is queued before it is announced");
        mailbox.send(Message::Work(work.run()));
    }
}

/// Waits for a task. While idle, returns to the operating system the memory of earlier results,
/// which the event loop has freed by then.
fn next_task<T>(tasks: &Receiver<T>) -> Option<T> {
    loop {
        match tasks.recv_timeout(RELEASE_INTERVAL) {
            Ok(task) => return Some(task),
            Err(RecvTimeoutError::Timeout) => allocator::release_freed(),
            Err(RecvTimeoutError::Disconnected) => return None,
        }
    }
}

/// Takes a CPU profile for a client. The result arrives as `Message::Profile`.
pub fn profile(connection: u32, time: Duration, mailbox: &Mailbox) {
    let take = move || profile::take(time);
    mailbox.send_result("profile", take, move |taken| {
        Message::Profile(connection, taken.map_err(|text| text + "\n"))
    });
}

/// Runs a connection's DNS check; the result arrives as `Message::CallerChecked`. Each check has
/// its own thread so that a slow name blocks no other member. Only trusted certificates get this
/// far.
pub fn check_caller(connection: u32, lookup: Lookup, mailbox: &Mailbox) {
    let check = move || admission::look_up(&lookup);
    mailbox
        .send_result("caller", check, move |verdict| Message::CallerChecked(connection, verdict));
}

/// Spawns a detached thread.
///
/// # Errors
///
/// If the system refuses another thread.
pub fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<()> {
    Builder::new().name(name.to_owned()).spawn(run).map(drop)
}
