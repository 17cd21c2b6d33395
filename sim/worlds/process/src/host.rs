//! A member's host on this machine: its directory, log file and process.
//!
//! Each start of a server or a tool is an *incarnation*, and all of a host's incarnations append to
//! one log file. A process is reaped only here, on the thread that also signals it, so a signal
//! never reaches a reused PID. What a disk held before it was wiped or replaced is set aside, as
//! `disk-1-before-wipe` and so on.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::symlink;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::LazyLock;
use std::time::Instant;

use detsim_servers::log;
use detsim_world::{Exit, Program, WorldError};
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, kill_process, kill_process_group, waitid,
};

use super::files::{copy_directory, empty, find_link};
use super::hardware::Hardware;
use super::io_error;
use super::small_disk::SmallDisk;

/// A shell reports the end by a signal as this exit code plus the signal's number.
const SIGNALLED: i32 = 128;

/// The name of the member's disk in the host's directory.
const DISK: &str = "disk";

/// The name of the copy of a disk that `remember` saves in the host's directory.
const REMEMBERED: &str = "remembered";

/// A member's directory and process.
#[derive(Debug)]
pub struct Host {
    directory: PathBuf,
    /// The member's own file system, if it does not use the machine's disk.
    small_disk: Option<SmallDisk>,
    /// The speed of its disk, and its cores.
    pub hardware: Hardware,
    child: Option<Child>,
    /// The host runs an application, whose signals go to its whole process group.
    has_group: bool,
    pub is_paused: bool,
    /// The process was asked to stop.
    pub is_stopping: bool,
    /// The servers and tools that wrote to the log, oldest first.
    incarnations: Vec<Incarnation>,
    /// How many disks were set aside.
    former_disks: u32,
    exit: Option<Exit>,
}

/// One process of a server or a tool.
#[derive(Clone, Copy, Debug)]
pub struct Incarnation {
    /// The offset in the log at which this process's lines begin.
    log_start: u64,
    /// The offset up to which `has_logged_own_removal` has searched the log without a match.
    log_searched: u64,
    /// When the process was started.
    pub started: Instant,
    /// When the process was found to have ended.
    pub ended: Option<Instant>,
}

impl Host {
    /// Creates the host's directory. With a `small_disk`, the disk in it is a link to that.
    pub(crate) fn new(
        directory: PathBuf,
        small_disk: Option<SmallDisk>,
    ) -> Result<Host, WorldError> {
        fs::create_dir_all(&directory).map_err(io_error(&directory))?;
        if let Some(disk) = &small_disk {
            let link = directory.join(DISK);
            symlink(disk.path(), &link).map_err(io_error(&link))?;
        }
        Ok(Host {
            directory,
            small_disk,
            hardware: Hardware::default(),
            child: None,
            has_group: false,
            is_paused: false,
            is_stopping: false,
            incarnations: Vec::new(),
            former_disks: 0,
            exit: None,
        })
    }

    /// Fills the member's disk. Returns false if the member uses the machine's disk.
    pub(crate) fn fill_disk(&self) -> Result<bool, WorldError> {
        let Some(disk) = &self.small_disk else { return Ok(false) };
        // Filling frees the unwritten ranges of files, which would erase a concurrent write to such
        // a range. So the process is paused meanwhile.
        let must_pause = self.is_running() && !self.is_paused;
        if must_pause {
            self.stop_threads()?;
        }
        let filled = disk.fill().map_err(io_error(&disk.path()));
        if must_pause {
            self.signal(Signal::CONT)?;
        }
        filled?;
        Ok(true)
    }

    /// Undoes `fill_disk`.
    pub(crate) fn restore_capacity(&self) -> Result<(), WorldError> {
        let Some(disk) = &self.small_disk else { return Ok(()) };
        disk.restore_capacity().map_err(io_error(&disk.path()))
    }

    /// Copies the member's own file system to the machine's disk, so that its files persist.
    pub fn keep_disk(&mut self) -> io::Result<()> {
        let Some(disk) = self.small_disk.take() else { return Ok(()) };
        let directory = self.disk();
        fs::remove_file(&directory)?;
        copy_directory(&disk.path(), &directory)
    }

    /// The directory that serves as the member's disk.
    fn disk(&self) -> PathBuf {
        self.directory.join(DISK)
    }

    /// Where a path is on the member's disk, which neither `/` nor `..` leaves.
    pub fn data(&self, path: &str) -> PathBuf {
        self.disk().join(detsim_hosts::path(path))
    }

    /// Finds a symbolic link on the member's disk. The disk's directory itself counts, unless it is
    /// the link to the member's own file system.
    pub fn find_link(&self) -> Option<PathBuf> {
        let disk = self.disk();
        let expected_target = self.small_disk.as_ref().map(SmallDisk::path);
        if disk.read_link().ok() == expected_target { find_link(&disk) } else { Some(disk) }
    }

    /// Saves a copy of the member's disk, in place of any earlier one.
    pub fn remember(&self) -> io::Result<()> {
        let aside = self.directory.join(REMEMBERED);
        empty(&aside)?;
        copy_directory(&self.disk(), &aside)
    }

    /// Restores the copy saved by `remember`, and uses it up. Returns false if there is none.
    pub fn roll_back(&mut self) -> io::Result<bool> {
        let aside = self.directory.join(REMEMBERED);
        if !aside.exists() {
            return Ok(false);
        }
        self.set_disk_aside("rollback")?;
        copy_directory(&aside, &self.disk())?;
        fs::remove_dir_all(&aside)?;
        Ok(true)
    }

    /// Replaces the disk's content with a copy of `other`'s. Fails if either host runs a process.
    pub fn copy_disk(&mut self, other: &Host) -> io::Result<()> {
        if self.is_running() || other.is_running() {
            return Err(io::Error::other(
                "a running process has the disk open: stop both members first",
            ));
        }
        self.set_disk_aside("copy")?;
        copy_directory(&other.disk(), &self.disk())
    }

    /// Empties the disk, and keeps what it held before this `event` beside it.
    fn set_disk_aside(&mut self, event: &str) -> io::Result<()> {
        let disk = self.disk();
        if fs::read_dir(&disk).is_ok_and(|mut entries| entries.next().is_some()) {
            self.former_disks += 1;
            let name = format!("disk-{}-before-{event}", self.former_disks);
            copy_directory(&disk, &self.directory.join(name))?;
        }
        empty(&disk)
    }

    /// The path of the log file.
    fn log_path(&self) -> PathBuf {
        let mut path = self.directory.clone().into_os_string();
        path.push(".log");
        path.into()
    }

    /// Whether the process runs, as far as `reap` has seen.
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// The process ID, until the process is reaped.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// How the last process ended.
    pub fn exit(&self) -> Option<&Exit> {
        self.exit.as_ref()
    }

    /// Empties the member's disk, and sets its content aside.
    pub(crate) fn wipe(&mut self) -> Result<(), WorldError> {
        self.set_disk_aside("wipe").map_err(io_error(&self.directory))
    }

    /// Opens the log for a process that starts at this time.
    fn begin_incarnation(&mut self, started: Instant) -> io::Result<File> {
        let mut file = OpenOptions::new().create(true).append(true).open(self.log_path())?;
        let log_start = file.seek(SeekFrom::End(0))?;
        self.incarnations.push(Incarnation {
            log_start,
            log_searched: log_start,
            started,
            ended: None,
        });
        Ok(file)
    }

    fn end_incarnation(&mut self) {
        self.is_paused = false;
        self.incarnations.last_mut().expect("a process was started").ended = Some(Instant::now());
    }

    /// Appends the output of a tool that ran from `started` until now to the log. The output is
    /// dropped if a server runs.
    pub fn log_tool(&mut self, started: Instant, printed: &[u8]) -> io::Result<()> {
        if self.is_running() {
            // The running server owns the log file. The tool's exit status still says why it
            // failed.
            return Ok(());
        }
        self.begin_incarnation(started)?.write_all(printed)?;
        self.end_incarnation();
        Ok(())
    }

    /// Starts a process with only these variables, because an inherited `ETCD_...` or proxy
    /// variable would affect the run.
    pub(crate) fn start(
        &mut self,
        program: &Path,
        arguments: &[String],
        variables: Vec<(String, String)>,
    ) -> Result<(), WorldError> {
        let mut command = dying_with_harness(program);
        command.args(arguments).env_clear().envs(variables).current_dir(&self.directory);
        self.spawn(command, program)
    }

    /// Starts an application as the user's shell would, but in a process group of its own, which
    /// gets its signals. Returns its log, from where it begins.
    pub(crate) fn start_app(&mut self, path: &Path, program: &Program) -> Result<File, WorldError> {
        let mut command = dying_with_harness(path);
        command.args(&program.arguments).envs(program.environment.iter().cloned()).process_group(0);
        self.spawn(command, path)?;
        self.has_group = true;
        self.open_log(|process| process.log_start).map_err(io_error(&self.log_path()))
    }

    /// Starts a command with its output in the log. `program` is only for error messages.
    ///
    /// # Panics
    ///
    /// If the previous process has not been reaped.
    fn spawn(&mut self, mut command: Command, program: &Path) -> Result<(), WorldError> {
        assert!(self.child.is_none(), "the world asks for one process at a time");
        let disk = self.disk();
        fs::create_dir_all(&disk).map_err(io_error(&disk))?;
        let log = self.log_path();
        let file = self.begin_incarnation(Instant::now()).map_err(io_error(&log))?;
        let output = file.try_clone().map_err(io_error(&log))?;
        command.stdin(Stdio::null()).stdout(output).stderr(file);
        let child = self.hardware.spawn(command).map_err(io_error(program))?;
        self.child = Some(child);
        self.is_stopping = false;
        self.exit = None;
        Ok(())
    }

    /// Kills the process, if there is one, and reaps it.
    pub fn kill(&mut self) {
        // Signalling and waiting fail only if there is no process.
        let _ = self.signal(Signal::KILL);
        let Some(mut child) = self.child.take() else { return };
        let _ = child.wait();
        self.end_incarnation();
        self.exit =
            Some(Exit { code: SIGNALLED + Signal::KILL.as_raw(), reason: "killed".to_owned() });
    }

    /// Asks the process to stop.
    pub(crate) fn terminate(&mut self) -> Result<(), WorldError> {
        self.is_stopping = true;
        self.signal(Signal::TERM)
    }

    /// Pauses the process until `resume`.
    pub(crate) fn pause(&mut self) -> Result<(), WorldError> {
        self.stop_threads()?;
        self.is_paused = true;
        Ok(())
    }

    /// Sends SIGSTOP, and returns once all threads of the process have stopped, or it has exited.
    fn stop_threads(&self) -> Result<(), WorldError> {
        self.signal(Signal::STOP)?;
        let pid = Pid::from_child(self.child.as_ref().expect("it was just signalled"));
        // `NOWAIT` leaves an exited process for `reap`.
        let changes = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(pid), changes).map_err(|error| {
            WorldError::Harness(format!(
                "cannot wait for the process to stop after SIGSTOP: {error}"
            ))
        })?;
        Ok(())
    }

    /// Resumes the process.
    pub(crate) fn resume(&mut self) -> Result<(), WorldError> {
        self.signal(Signal::CONT)?;
        self.is_paused = false;
        Ok(())
    }

    /// Reaps the process if it has exited, and sets `exit`. Each status is returned only once.
    pub fn reap(&mut self) -> Option<ExitStatus> {
        let ended = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let pid = Pid::from_child(self.child.as_ref()?);
        // The result is `None` while the process runs. `NOWAIT` leaves an ended one unreaped.
        waitid(WaitId::Pid(pid), ended).expect("only this host reaps its child")?;
        // Kill the children that remain in an application's process group. That is safe before
        // reaping, because the ID cannot be reused yet.
        let _ = self.signal(Signal::KILL);
        let status = self.child.take()?.wait().expect("the child has exited");
        self.end_incarnation();
        self.exit = Some(self.exit_from(status));
        Some(status)
    }

    /// Opens the log at the offset that `from` selects in the last process.
    fn open_log(&self, from: fn(&Incarnation) -> u64) -> io::Result<File> {
        let mut file = File::open(self.log_path())?;
        file.seek(SeekFrom::Start(self.incarnations.last().map_or(0, from)))?;
        Ok(file)
    }

    /// Reads the last process's log from one of its offsets. A log that cannot be read counts as
    /// empty, because a member that was never started has no log file.
    fn read_log(&self, from: fn(&Incarnation) -> u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        let read = self.open_log(from).and_then(|mut file| file.read_to_end(&mut bytes));
        read.map(|_| bytes).unwrap_or_default()
    }

    /// The log since the last start.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&self.read_log(|process| process.log_start)).into_owned()
    }

    /// Whether the last process has logged its own removal from the cluster. Lines that did not
    /// match are not read again.
    pub(crate) fn has_logged_own_removal(&mut self) -> bool {
        let unread = self.read_log(|process| process.log_searched);
        let Some(process) = self.incarnations.last_mut() else { return false };
        let lines = unread.split_inclusive(|&byte| byte == b'\n');
        for line in lines.filter(|line| line.ends_with(b"\n")) {
            if log::is_own_removal(&String::from_utf8_lossy(line)) {
                return true;
            }
            process.log_searched += line.len() as u64;
        }
        false
    }

    /// Each process with its part of the log, oldest first.
    pub fn logs(&self) -> Vec<(Incarnation, String)> {
        // A member that was never started has no log file.
        let mut bytes = fs::read(self.log_path()).unwrap_or_default();
        let mut logs = Vec::new();
        for incarnation in self.incarnations.iter().rev() {
            let part = bytes.split_off(bytes.len().min(incarnation.log_start as usize));
            logs.push((*incarnation, String::from_utf8_lossy(&part).into_owned()));
        }
        logs.reverse();
        logs
    }

    /// Converts an exit status as a shell would.
    fn exit_from(&self, status: ExitStatus) -> Exit {
        if let Some(signal) = status.signal() {
            return Exit { code: SIGNALLED + signal, reason: format!("ended by signal {signal}") };
        }
        let code = status.code().expect("a process ends by a code or by a signal");
        Exit { code, reason: log::exit_reason(&self.log()) }
    }

    /// Signals the process, or an application's whole group. Fails if no process runs.
    fn signal(&self, signal: Signal) -> Result<(), WorldError> {
        let Some(child) = &self.child else {
            return Err(WorldError::Harness("the member is not running".to_owned()));
        };
        let send = if self.has_group { kill_process_group } else { kill_process };
        send(Pid::from_child(child), signal)
            .map_err(|error| WorldError::Harness(format!("cannot signal the process: {error}")))
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A command whose process dies with the harness, even if the harness is killed. Without a suitable
/// `setpriv`, the process outlives a killed harness.
fn dying_with_harness(program: &Path) -> Command {
    static HAS_SETPRIV: LazyLock<bool> = LazyLock::new(|| {
        let tried = through_setpriv(Path::new("true")).env_clear().output();
        tried.is_ok_and(|output| output.status.success())
    });
    if *HAS_SETPRIV { through_setpriv(program) } else { Command::new(program) }
}

/// A command whose process is killed when the thread that spawned it exits.
fn through_setpriv(program: &Path) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--"]).arg(program);
    // A separate process group shields the member from the terminal's SIGINT, so an interrupted
    // harness can finish its current work.
    command.process_group(0);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_counts_from_the_end_of_its_line_until_the_next_start() {
        let directory = crate::files::Scratch::create().unwrap();
        let mut host = Host::new(directory.join("n1"), None).unwrap();
        let mut log = host.begin_incarnation(Instant::now()).unwrap();
        log.write_all(b"started\n{\"msg\":\"removed member\",").unwrap();
        assert!(!host.has_logged_own_removal());
        writeln!(log, r#""local-member-id":"a","removed-remote-peer-id":"a"}}"#).unwrap();
        assert!(host.has_logged_own_removal());
        writeln!(log, "stopping").unwrap();
        assert!(host.has_logged_own_removal());
        host.begin_incarnation(Instant::now()).unwrap();
        assert!(!host.has_logged_own_removal());
    }

    #[test]
    fn a_process_ends_with_the_thread_that_started_it() {
        let mut command = dying_with_harness(Path::new("sh"));
        if command.get_program() == "sh" {
            return scripts::peers::skip("this machine has no setpriv with --pdeathsig");
        }
        command.args(["-c", "echo up; exec sleep 1000"]).stdout(Stdio::piped());
        let started = std::thread::spawn(move || {
            let mut process = command.spawn().unwrap();
            // Keep the thread alive until the parent death signal is set.
            process.stdout.take().unwrap().read_exact(&mut [0; 3]).unwrap();
            process
        });
        assert_eq!(started.join().unwrap().wait().unwrap().signal(), Some(9));
    }

    #[test]
    fn only_a_remembered_disk_is_rolled_back() {
        let directory = crate::files::Scratch::create().unwrap();
        let mut host = Host::new(directory.join("n1"), None).unwrap();
        fs::create_dir(host.disk()).unwrap();
        assert!(!host.roll_back().unwrap());
        host.remember().unwrap();
        assert!(host.roll_back().unwrap());
    }
}
