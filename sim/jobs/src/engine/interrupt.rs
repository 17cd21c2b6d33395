//! Handles SIGINT and SIGTERM. The state is global, because signals belong to the whole process.
//!
//! By default, a signal ends the process and all of its descendants. A command that has results to
//! lose calls [`defer`]. A signal then abandons only the runs in progress, and the command reports
//! the finished ones. A second signal ends the process in any case.
#![allow(clippy::disallowed_methods, reason = "it waits for signals, outside of the runs")]

use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;
use std::{fs, io, panic, process, thread};

use detsim_record::{Ending, RunRecord, Verdict};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, Signal, getpid, kill_process};
use signal_hook::consts::{SIGINT, SIGPIPE, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;

/// The exit code of an interrupted command without findings, as if SIGINT had killed it.
const INTERRUPTED: u8 = 128 + SIGINT as u8;
/// Signals within this time count as one, because `timeout` signals first its command and then the
/// whole process group.
const SAME_SIGNAL: Duration = Duration::from_millis(200);

static IS_REQUESTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);
static IS_DEFERRED: AtomicBool = AtomicBool::new(false);
static IGNORES_SIGINT: AtomicBool = AtomicBool::new(false);
/// Held while a signal ends the process.
static ENDING: Mutex<()> = Mutex::new(());

/// Handles signals from now on. A broken pipe, as in `detsim list | head`, ends the process
/// quietly, where Rust would panic.
///
/// # Errors
///
/// If the operating system refuses a handler or a thread.
pub fn handle_signals() -> io::Result<()> {
    // SIGPIPE itself stays ignored, since the pipe to a guest that was killed raises it too.
    let previous = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if has_lost_reader(io::stdout()) || has_lost_reader(io::stderr()) {
            process::exit(128 + SIGPIPE);
        }
        previous(info);
    }));
    let signals = Signals::new([SIGINT, SIGTERM])?;
    thread::Builder::new().name("signals".to_owned()).spawn(|| wait_for(signals)).map(drop)
}

/// Whether a stream is a pipe that nobody reads any more.
fn has_lost_reader(stream: impl AsFd) -> bool {
    let mut polled = [PollFd::new(&stream, PollFlags::OUT)];
    poll(&mut polled, Some(&Timespec::default())).is_ok()
        && polled[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}

/// Reacts to each signal, for as long as the process lives.
fn wait_for(mut signals: Signals) {
    while let Some(signal) = signals.forever().next() {
        if signal == SIGINT && IGNORES_SIGINT.load(Relaxed) {
            continue;
        }
        if IS_DEFERRED.load(Relaxed) && !is_requested() {
            IS_REQUESTED.store(true, Relaxed);
        } else {
            let _ending = ENDING.lock();
            kill_descendants();
            emulate_default_handler(signal).expect("both signals end a process");
        }
        // Signals that follow at once are dropped, so that they do not count as a second request.
        thread::sleep(SAME_SIGNAL);
        signals.pending().for_each(drop);
    }
}

/// Promises that the command will notice [`is_requested`] soon, and will then end by itself.
pub fn defer() {
    IS_DEFERRED.store(true, Relaxed);
}

/// Undoes [`defer`], so that the next signal ends the process at once.
pub fn stop_deferring() {
    IS_DEFERRED.store(false, Relaxed);
}

/// Blocks forever if a signal is ending the process. The command may have seen its children die
/// from that, and must not report their deaths as its result.
pub fn wait_if_ending() {
    drop(ENDING.lock());
}

/// Waits briefly for a signal to this process. Call it after a child has died unexpectedly.
///
/// Slurm and systemd signal the processes of a job one by one, so a child may die before our own
/// signal arrives. Its death must then not count as a result.
pub fn wait_for_own_signal() {
    thread::sleep(SAME_SIGNAL);
}

/// Calls [`wait_for_own_signal`] if a signal to a server or an application may have cut this run
/// short. A wrong guess costs a pause and changes no verdict.
pub(crate) fn wait_if_signalled(record: &RunRecord) {
    let has_children = record.environment.is_some() || !record.history.apps.is_empty();
    let is_cut_short = matches!(record.execution.ending, Ending::CutShort(_));
    if has_children && is_cut_short && record.verdict == Verdict::Undecided {
        wait_for_own_signal();
    }
}

/// Ignores Ctrl-C from now on, so that it reaches only a program that shares the terminal, such as
/// gdb.
pub(crate) fn ignore_sigint() {
    IGNORES_SIGINT.store(true, Relaxed);
}

/// Whether a signal has arrived since [`defer`].
pub fn is_requested() -> bool {
    IS_REQUESTED.load(Relaxed)
}

/// The flag behind [`is_requested`], for a world that ends its run with it.
pub fn flag() -> Arc<AtomicBool> {
    IS_REQUESTED.clone()
}

/// Returns 130 if the command was interrupted before anything failed, and otherwise `code`. An
/// undecided result is no failure here, because the interruption may have caused it.
pub fn exit_code(code: u8) -> u8 {
    let has_failed = code != 0 && code != Verdict::Undecided.exit_code();
    if is_requested() && !has_failed { INTERRUPTED } else { code }
}

/// Kills all descendants of this process. They have their own process groups, so a signal from the
/// terminal does not reach them. They are found through `/proc`, so this does nothing on macOS.
pub(crate) fn kill_descendants() {
    let mut family = vec![getpid()];
    loop {
        let mut found = children_of(&family);
        found.retain(|child| !family.contains(child));
        if found.is_empty() {
            break;
        }
        // A stopped process cannot fork. Unlike a killed process, it also stays the parent of its
        // children, so the next iteration finds them.
        send(&found, Signal::STOP);
        family.extend(found);
    }
    send(&family[1..], Signal::KILL);
}

fn send(processes: &[Pid], signal: Signal) {
    for process in processes {
        // It may have exited meanwhile.
        let _ = kill_process(*process, signal);
    }
}

/// The children of these processes. A process that exits during the search is skipped.
fn children_of(parents: &[Pid]) -> Vec<Pid> {
    let pid = |text: &str| Pid::from_raw(text.trim().parse().ok()?);
    let child = |entry: fs::DirEntry| {
        let process = pid(entry.file_name().to_str()?)?;
        let status = fs::read(entry.path().join("status")).ok()?;
        // Linux cuts the name of a process after 15 bytes, even in the middle of a character.
        let status = String::from_utf8_lossy(&status);
        let parent = pid(status.lines().find_map(|line| line.strip_prefix("PPid:"))?)?;
        parents.contains(&parent).then_some(process)
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(child).collect()
}
