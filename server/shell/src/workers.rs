//! The threads beside the loop: one writes the log, one has the database, and a few do what takes
//! long and touches neither. What they are asked for, and in which order, the driver decides.
#![allow(clippy::disallowed_methods, reason = "this is where the process has its threads")]

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, Builder};
use std::time::Duration;

use bytes::Bytes;
use detcd::config::Config;
use detcd::config::flags::Tracing;
use detcd::driver::disk::{DatabaseDone, DatabaseJob, LogDone, LogJob};
use detcd::driver::open::{self, OpenError, OpenSettings};
use detcd::member::DiskImage;
use detcd::member::work::{Work, WorkDone};
use detcd::report::{Level, LogLine, Stop};
use detcd::storage::backend::{BoltEngine, Failure, LogStore};
use detcd::storage::bolt::BoltOptions;
use detcd::storage::wal::WalSettings;
use detcd::version::Version;
use detcd_wire::tls::Lookup;
use mio::Waker;

use crate::admission;
use crate::clock::Clock;
use crate::collector::Collector;
use crate::discovery;
use crate::files::{self, locate};
use crate::metered;
use crate::profile;
use crate::srv;

/// How many do what takes long.
const HELPERS: usize = 2;

/// Messages that wait for a collector of traces.
const TRACES_MAX: usize = 4;

/// What a thread has to say.
#[derive(Debug)]
pub enum Message {
    /// A registry has told who founds the cluster.
    Founders(Result<String, String>),
    /// The data directory is open, or cannot be; with what there is to log.
    Opened(Box<Result<DiskImage, OpenError>>, Vec<LogLine>),
    /// The log's worker is done with a job, which took so long.
    Log(Result<LogDone, Failure>, Vec<LogLine>, Duration),
    /// The database's worker is.
    Database(Result<DatabaseDone, Failure>, Vec<LogLine>, Duration),
    /// The log is closed.
    Closed(Result<(), Failure>),
    /// A piece of work is done.
    Work(WorkDone),
    /// The profile that a client waits for, or why there is none.
    Profile(u32, Result<Vec<u8>, String>),
    /// The address of a host and port was looked up.
    Resolved((String, String), Result<Vec<SocketAddr>, String>),
    /// Whether who called on a connection has one of its certificate's names.
    LookedUp(u32, Result<(), String>),
    /// There is something to log.
    LogLine(LogLine),
    /// A signal arrived.
    Signal(i32),
}

/// Tells the loop something, and wakes it.
#[derive(Clone, Debug)]
pub struct Mailbox {
    sender: Sender<Message>,
    waker: Arc<Waker>,
}

impl Mailbox {
    /// A mailbox that wakes a loop, and where the loop looks into it.
    pub fn new(waker: Waker) -> (Mailbox, Receiver<Message>) {
        let (sender, receiver) = channel();
        (Mailbox { sender, waker: Arc::new(waker) }, receiver)
    }

    /// Tells it.
    pub fn send(&self, message: Message) {
        // A loop that has ended wants to hear nothing.
        if self.sender.send(message).is_ok() {
            let _ = self.waker.wake();
        }
    }
}

/// What the log's worker is asked for.
#[derive(Debug)]
enum LogTask {
    Job(LogJob),
    Close,
}

/// All threads.
#[derive(Debug)]
pub struct Workers {
    log: Sender<LogTask>,
    database: Sender<DatabaseJob>,
    tasks: Sender<Box<Work>>,
    traces: SyncSender<Bytes>,
}

impl Workers {
    /// Starts them. The data directory is opened, and `Message::Opened` follows.
    pub fn start(config: Config, mailbox: &Mailbox) -> io::Result<Workers> {
        let (log, log_tasks) = channel();
        let (database, database_jobs) = channel();
        let (tasks, waiting) = channel();
        let traces = keep_collector(&config, mailbox)?;
        let own = mailbox.clone();
        Builder::new().name("database".to_owned()).spawn(move || {
            keep_database(&config, &own, log_tasks, &database_jobs);
        })?;
        let waiting = Arc::new(Mutex::new(waiting));
        for _ in 0..HELPERS {
            let (waiting, own) = (Arc::clone(&waiting), mailbox.clone());
            Builder::new().name("helper".to_owned()).spawn(move || help(&waiting, &own))?;
        }
        Ok(Workers { log, database, tasks, traces })
    }

    /// Gives the log's worker a job.
    pub fn log(&self, job: LogJob) {
        let _ = self.log.send(LogTask::Job(job));
    }

    /// Closes the log: `Message::Closed` follows.
    pub fn close_log(&self) {
        let _ = self.log.send(LogTask::Close);
    }

    /// Gives the database's worker a job.
    pub fn database(&self, job: DatabaseJob) {
        let _ = self.database.send(job);
    }

    /// Does a piece of work somewhere else.
    pub fn work(&self, work: Box<Work>) {
        let _ = self.tasks.send(work);
    }

    /// Tells the collector of traces something, unless it is far behind.
    pub fn trace(&self, spans: Bytes) {
        let _ = self.traces.try_send(spans);
    }
}

/// Tells a collector of traces what there is to tell, if there is a collector.
fn keep_collector(config: &Config, mailbox: &Mailbox) -> io::Result<SyncSender<Bytes>> {
    let (traces, waiting) = sync_channel::<Bytes>(TRACES_MAX);
    if let Some(tracing) = Tracing::of(&config.flags) {
        let (mut collector, own) = (Collector::new(tracing.address.to_owned()), mailbox.clone());
        own.send(Message::LogLine(LogLine::new(Level::Info, "distributed tracing setup enabled")));
        Builder::new().name("traces".to_owned()).spawn(move || {
            for spans in waiting {
                if let Err(error) = collector.send(&spans) {
                    let line = LogLine::new(Level::Warn, "traces were not exported");
                    own.send(Message::LogLine(line.with("error", error)));
                }
            }
        })?;
    }
    Ok(traces)
}

/// How long nobody is told that another process has the database.
const LOCK_TOLD_EVERY: u32 = 100;
const LOCK_TRIED_EVERY: Duration = Duration::from_millis(100);

/// Another process may still have the database: whoever comes second waits, as etcd does.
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
        if tries % LOCK_TOLD_EVERY == 0 {
            let text = "db file is flocked by another process, or taking too long";
            let line = LogLine::new(Level::Info, text).with("path", &*path);
            let took = LOCK_TRIED_EVERY * tries;
            mailbox.send(Message::LogLine(line.with("took", format!("{took:?}"))));
        }
        thread::sleep(LOCK_TRIED_EVERY);
    }
}

/// What a server of a newer version than its cluster's begins, and cannot be undone by exchanging
/// it for the old one.
fn upgrade(config: &Config, image: &DiskImage) -> Option<LogLine> {
    let cluster = image.database.as_ref()?.cluster_version().ok()??;
    let own = Version::parse(config.compat.cluster_version()).ok()?;
    let text = "the cluster will be of this server's version once all its members are, and etcd of \
                the old one does not start from it then; `--compat-version` stays with the old one, \
                `etcdctl downgrade enable` goes back to it";
    let line = LogLine::new(Level::Warn, text).with("cluster-version", cluster.short());
    (cluster < own).then(|| line.with("server-version", own.short()))
}

/// Opens the data directory, hands the log over, and keeps the database.
fn keep_database(
    config: &Config,
    mailbox: &Mailbox,
    log_tasks: Receiver<LogTask>,
    jobs: &Receiver<DatabaseJob>,
) {
    let engine = BoltEngine::new(BoltOptions::ETCD);
    let settings = OpenSettings { engine: Some(Rc::new(engine)), wal: WalSettings::ETCD, locate };
    wait_for_lock(config, mailbox);
    let mut lines = Vec::new();
    let opened = match open::open(&metered::disk(files::disk()), config, &settings, &mut lines) {
        Ok(opened) => opened,
        Err(error) => return mailbox.send(Message::Opened(Box::new(Err(error)), lines)),
    };
    let tell = |line| mailbox.send(Message::LogLine(line));
    if srv::is_wanted(config, opened.image.log.is_some()) {
        mailbox.send(Message::Founders(srv::members(config, &tell)));
    }
    if discovery::is_wanted(config, opened.image.log.is_some()) {
        lines.drain(..).for_each(tell);
        match discovery::founders(config, &tell) {
            Ok(founders) => mailbox.send(Message::Founders(Ok(founders))),
            Err(reason) => {
                let refused = OpenError::Refused(Stop { exit_code: 1, reason });
                return mailbox.send(Message::Opened(Box::new(Err(refused)), lines));
            }
        }
    }
    lines.extend(upgrade(config, &opened.image));
    let (log, own) = (opened.log, mailbox.clone());
    let keeps = Builder::new().name("log".to_owned());
    let started = keeps.spawn(move || keep_log(log, &own, &log_tasks));
    started.expect("there is room for a thread more");
    mailbox.send(Message::Opened(Box::new(Ok(opened.image)), lines));
    let mut database = opened.database.expect("it was opened with an engine");
    for job in jobs {
        let began = Clock::start();
        let done = database.perform(job);
        mailbox.send(Message::Database(done, database.take_lines(), began.elapsed()));
    }
}

fn keep_log(mut log: LogStore, mailbox: &Mailbox, tasks: &Receiver<LogTask>) {
    for task in tasks {
        match task {
            LogTask::Job(job) => {
                let began = Clock::start();
                let done = log.perform(job);
                mailbox.send(Message::Log(done, log.take_lines(), began.elapsed()));
            }
            LogTask::Close => return mailbox.send(Message::Closed(log.close().map(drop))),
        }
    }
}

fn help(waiting: &Mutex<Receiver<Box<Work>>>, mailbox: &Mailbox) {
    loop {
        let task = waiting.lock().unwrap_or_else(PoisonError::into_inner).recv();
        let Ok(work) = task else { return };
        mailbox.send(Message::Work(work.run()));
    }
}

/// Watches the process for so long, for a client: `Message::Profile` follows.
pub fn profile(connection: u32, time: Duration, mailbox: &Mailbox) {
    let own = mailbox.clone();
    let watch = move || own.send(Message::Profile(connection, profile::take(time)));
    if let Err(error) = Builder::new().name("profile".to_owned()).spawn(watch) {
        mailbox.send(Message::Profile(connection, Err(format!("{error}\n"))));
    }
}

/// Asks for a caller's names: `Message::LookedUp` follows. Each has a thread, so that names without
/// an answer keep no other member out; only those with a trusted certificate get so far.
pub fn look_up(connection: u32, lookup: Lookup, mailbox: &Mailbox) {
    let own = mailbox.clone();
    let ask = move || own.send(Message::LookedUp(connection, admission::look_up(&lookup)));
    if let Err(error) = Builder::new().name("caller".to_owned()).spawn(ask) {
        mailbox.send(Message::LookedUp(connection, Err(error.to_string())));
    }
}

/// A thread that waits for something outside of the process.
pub fn spawn(name: &str, wait: impl FnOnce() + Send + 'static) -> io::Result<()> {
    Builder::new().name(name.to_owned()).spawn(wait).map(drop)
}
