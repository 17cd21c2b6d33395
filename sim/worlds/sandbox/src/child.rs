//! The real process in which a guest kernel runs, and the pipes to it.

use std::ffi::OsString;
use std::fmt;
use std::fs::File;
use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

use detsim_guest::protocol::{self, Aside, Batch, Call, Event, Field, HEAD};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use thiserror::Error;

/// The variable that names an emulator for guests, such as `/usr/bin/qemu-x86_64`. It is for tests:
/// a machine that needs an emulator starts it through `binfmt_misc`.
const EMULATOR: &str = "DETSIM_EMULATOR";

/// The sandbox cannot work on this machine.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("the sandbox world cannot {0}; `--world process` runs real servers here, in real time")]
pub struct Unavailable(pub(crate) String);

/// The processor features that guests see. A seed names one run only where they are the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cpu {
    name: String,
    /// The instructions that the host cannot trap, as in `Program::patched`.
    pub(crate) untrapped: u32,
}

impl fmt::Display for Cpu {
    /// `fixed-1`, or `host-` and the bits that remain where the host lacks some of its features.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// The guest kernel as a file in memory, so that nothing has to be installed beside `detsim`.
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
fn image() -> Result<File, Unavailable> {
    let create = || -> io::Result<File> {
        let mut file =
            File::from(rustix::fs::memfd_create("detsim-guest", rustix::fs::MemfdFlags::CLOEXEC)?);
        file.write_all(detsim_guest::IMAGE)?;
        Ok(file)
    };
    create().map_err(|error| Unavailable(format!("keep its guest kernel in memory ({error})")))
}

#[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
fn image() -> Result<File, Unavailable> {
    use std::env::consts::{ARCH, OS};
    Err(Unavailable(format!(
        "run on this machine ({OS}, {ARCH}). Use a machine or VM with Linux on x86-64, as \
         docs/sandbox.md describes"
    )))
}

/// The path by which other processes open a file descriptor of this one.
fn path_of(descriptor: RawFd) -> Result<OsString, Unavailable> {
    let own = std::fs::canonicalize("/proc/self");
    let own = own.map_err(|error| Unavailable(format!("work without /proc ({error})")))?;
    Ok(own.join(format!("fd/{descriptor}")).into_os_string())
}

/// Starts a guest kernel, which ends with the current thread at the latest.
fn spawn(arguments: &[&str]) -> Result<std::process::Child, Unavailable> {
    static IMAGE: LazyLock<Result<File, Unavailable>> = LazyLock::new(image);
    let image = IMAGE.as_ref().map_err(Clone::clone)?;
    // An emulator opens the file after `execve` has closed the child's descriptor.
    let path = path_of(image.as_raw_fd())?;
    let line = Vec::from_iter(std::env::var_os(EMULATOR).into_iter().chain([path]));
    let mut command = Command::new(&line[0]);
    command.args(&line[1..]);
    // In its own process group, the guest does not get the terminal's SIGINT, so detsim can finish
    // the run after Ctrl-C.
    command.arg0("detsim-guest").args(arguments).env_clear().process_group(0);
    let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    spawned.map_err(|error| Unavailable(format!("start its guest kernel ({error})")))
}

/// The calls in a batch, with their times.
pub fn calls(mut batch: &[u8]) -> impl Iterator<Item = (u64, Call)> {
    std::iter::from_fn(move || Some((u64::take(&mut batch)?, Call::take(&mut batch)?)))
}

/// Checks whether guests can run on this machine, and returns the CPU that they see. The result is
/// cached.
///
/// # Errors
///
/// On another system or processor, or where writable code is forbidden.
pub fn probe() -> Result<Cpu, Unavailable> {
    static PROBED: LazyLock<Result<Cpu, Unavailable>> = LazyLock::new(|| {
        let output = spawn(&["--probe"])?.wait_with_output();
        let output =
            output.map_err(|error| Unavailable(format!("wait for its test process ({error})")))?;
        if output.status.success()
            && let Some((name, untrapped)) = String::from_utf8_lossy(&output.stdout).split_once(' ')
            && let Ok(untrapped) = untrapped.parse()
        {
            return Ok(Cpu { name: name.to_owned(), untrapped });
        }
        Err(Unavailable(match calls(output.stdout.get(HEAD..).unwrap_or_default()).next() {
            Some((_, Call::Unsupported { what, .. })) => what,
            _ => format!("run its guest kernel ({})", output.status),
        }))
    });
    PROBED.clone()
}

/// A guest kernel that runs. Dropping it ends its processes.
#[derive(Debug)]
pub struct Child {
    id: Pid,
    input: PipeWriter,
    output: PipeReader,
    buffer: Vec<u8>,
    /// The exit status, once the process has been reaped.
    status: Option<ExitStatus>,
    /// The processes of its other address spaces.
    others: Vec<Pid>,
    /// The CPU time of the processes that were removed from `others`.
    spent: Duration,
}

impl Child {
    pub fn start() -> Result<Child, Unavailable> {
        let mut process = spawn(&[])?;
        let input = OwnedFd::from(process.stdin.take().expect("it is a pipe")).into();
        let output = OwnedFd::from(process.stdout.take().expect("it is a pipe")).into();
        Ok(Child::new(Pid::from_child(&process), input, output))
    }

    fn new(id: Pid, input: PipeWriter, output: PipeReader) -> Child {
        Child {
            id,
            input,
            output,
            buffer: Vec::new(),
            status: None,
            others: Vec::new(),
            spent: Duration::ZERO,
        }
    }

    /// Sends a batch of events, and waits for the calls with which the guest answers.
    ///
    /// # Errors
    ///
    /// If its process is gone.
    pub fn exchange(&mut self, batch: &[u8]) -> Result<&[u8], Unavailable> {
        let mut length = self.round_trip(batch)?.len();
        while let Some(request) = protocol::aside(&self.buffer[HEAD..][..length]) {
            let mut answer = Batch::default();
            answer.push(&self.serve(request));
            length = answer.send(|batch| self.round_trip(batch).map(<[u8]>::len))?;
        }
        Ok(&self.buffer[HEAD..][..length])
    }

    /// Handles a request that the guest makes in the middle of a turn. Only `Inspect` has a result.
    fn serve(&mut self, request: Aside) -> Vec<u64> {
        match request {
            Aside::Inspect { code } => return crate::instructions::in_generated(&code),
            Aside::Adopt { process } => self.others.extend(Pid::from_raw(process as i32)),
            Aside::Reap { process } => {
                for id in self.others.extract_if(.., |id| id.as_raw_pid() == process as i32) {
                    self.spent += cpu_time(id);
                    end(id);
                }
            }
        }
        Vec::new()
    }

    fn round_trip(&mut self, batch: &[u8]) -> Result<&[u8], Unavailable> {
        // A write error is ignored, because a guest that has given up may have left its reason in
        // the pipe.
        if self.status.is_none() {
            let _ = self.input.write_all(batch);
        }
        let Child { id, output, buffer, status, .. } = self;
        let read = |to: &mut [u8]| loop {
            match output.read(to) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // Any other error counts as the end of the pipe, which is reported below.
                read => break read.unwrap_or(0),
            }
        };
        protocol::receive(buffer, read).ok_or_else(|| {
            let status = status.get_or_insert_with(|| end(*id));
            Unavailable(format!("continue after a sandboxed process has died ({status})"))
        })
    }

    /// A copy of the process, which ends with `detsim` at the latest. `None` if the guest
    /// or the machine does not allow that.
    pub fn fork(&mut self) -> Option<Child> {
        let (its_input, input) = io::pipe().ok()?;
        let (output, its_output) = io::pipe().ok()?;
        let path = |descriptor: RawFd| path_of(descriptor).ok()?.into_string().ok();
        let from = path(its_input.as_raw_fd())?;
        let to = path(its_output.as_raw_fd())?;
        let mut request = Batch::default();
        request.push(&Event::Fork { input: from, output: to });
        let answer = request.send(|batch| calls(self.exchange(batch).ok()?).next());
        let (_, Call::Forked { process }) = answer? else { return None };
        let id = Pid::from_raw(process as i32)?;
        crate::affinity::share_with(id);
        Some(Child::new(id, input, output))
    }

    pub fn id(&self) -> u32 {
        self.id.as_raw_pid() as u32
    }

    /// The processor time that it has used.
    pub fn cpu_time(&self) -> Duration {
        self.spent + self.others.iter().copied().chain([self.id]).map(cpu_time).sum::<Duration>()
    }
}

/// The CPU time of a process, which is the first field of its `schedstat`, or zero if that is
/// unreadable. Only statistics use it.
fn cpu_time(id: Pid) -> Duration {
    let path = format!("/proc/{}/schedstat", id.as_raw_pid());
    let Ok(counters) = std::fs::read_to_string(path) else { return Duration::ZERO };
    Duration::from_nanos(counters.split(' ').next().and_then(|ns| ns.parse().ok()).unwrap_or(0))
}

/// Ends a process that has not been reaped, and reaps it. The status is only for messages, and is 0
/// if the process cannot be waited for.
fn end(id: Pid) -> ExitStatus {
    // It may have ended by itself.
    let _ = kill_process(id, Signal::KILL);
    let reaped = rustix::io::retry_on_intr(|| waitpid(Some(id), WaitOptions::empty()));
    ExitStatus::from_raw(reaped.ok().flatten().map_or(0, |(_, status)| status.as_raw()))
}

impl Drop for Child {
    fn drop(&mut self) {
        for id in &self.others {
            end(*id);
        }
        if self.status.is_none() {
            end(self.id);
        }
    }
}
