//! The real process in which a guest kernel runs, and the pipes to it.

use std::fmt;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

use detsim_guest::protocol::{self, Batch, Call, Event, Field};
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
    let made = rustix::fs::memfd_create("detsim-guest", rustix::fs::MemfdFlags::CLOEXEC);
    let written = made.map_err(io::Error::from).map(File::from).and_then(|mut file| {
        file.write_all(detsim_guest::IMAGE)?;
        Ok(file)
    });
    written.map_err(|error| Unavailable(format!("keep its guest kernel in memory ({error})")))
}

#[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
fn image() -> Result<File, Unavailable> {
    use std::env::consts::{ARCH, OS};
    Err(Unavailable(format!("run on {OS} on {ARCH}, only on Linux on x86-64")))
}

/// Starts a guest kernel, which ends with the current thread at the latest.
fn spawn(arguments: &[&str]) -> Result<std::process::Child, Unavailable> {
    static IMAGE: LazyLock<Result<File, Unavailable>> = LazyLock::new(image);
    let image = IMAGE.as_ref().map_err(Clone::clone)?;
    // Not by `self`: an emulator opens the file after `execve` has closed the child's descriptor.
    let own = std::fs::canonicalize("/proc/self");
    let own = own.map_err(|error| Unavailable(format!("work without /proc ({error})")))?;
    let path = own.join(format!("fd/{}", image.as_raw_fd())).into_os_string();
    let line = Vec::from_iter(std::env::var_os(EMULATOR).into_iter().chain([path]));
    let mut command = Command::new(&line[0]);
    command.args(&line[1..]);
    // In a group of its own, it does not get the terminal's SIGINT, so a run can be finished.
    command.arg0("detsim-guest").args(arguments).env_clear().process_group(0);
    let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    spawned.map_err(|error| Unavailable(format!("start its guest kernel ({error})")))
}

/// The calls in a batch, with their times.
fn calls(mut batch: &[u8]) -> impl Iterator<Item = (u64, Call)> {
    std::iter::from_fn(move || Some((u64::take(&mut batch)?, Call::take(&mut batch)?)))
}

/// Tries whether guests can run here, once for each process.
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
        Err(Unavailable(match calls(output.stdout.get(4..).unwrap_or_default()).next() {
            Some((_, Call::Unsupported { what, .. })) => what,
            _ => format!("run its guest kernel ({})", output.status),
        }))
    });
    PROBED.clone()
}

/// A guest kernel that runs. Dropping it ends its process.
#[derive(Debug)]
pub struct Child {
    process: std::process::Child,
    /// The events that it has not been told yet.
    events: Batch,
    buffer: Vec<u8>,
}

impl Child {
    pub fn start() -> Result<Child, Unavailable> {
        Ok(Child { process: spawn(&[])?, events: Batch::default(), buffer: Vec::new() })
    }

    /// Adds an event to those of the next exchange.
    pub fn post(&mut self, event: &Event) {
        self.events.push(event);
    }

    /// Sends the events with a last one, and waits for the calls with which the guest answers. If
    /// its process is gone, the answer is that it is unsupported.
    pub fn exchange(&mut self, last: &Event) -> Vec<(u64, Call)> {
        self.post(last);
        let (Some(input), Some(output)) = (&mut self.process.stdin, &mut self.process.stdout)
        else {
            unreachable!("both are pipes")
        };
        // A guest that has given up has still said why.
        let _ = self.events.send(|bytes| input.write_all(bytes));
        let mut read = |to: &mut [u8]| loop {
            match output.read(to) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => break read.unwrap_or(0),
            }
        };
        if let Some(batch) = protocol::receive(&mut self.buffer, &mut read) {
            return calls(batch).collect();
        }
        let status =
            self.process.wait().map_or_else(|error| error.to_string(), |it| it.to_string());
        let what = format!("continue after a sandboxed process has died ({status})");
        vec![(0, Call::Unsupported { what, stack: Vec::new() })]
    }

    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// The processor time that it has used.
    pub fn cpu_time(&self) -> Duration {
        let counters = std::fs::read_to_string(format!("/proc/{}/schedstat", self.process.id()));
        let nanos = counters.ok().and_then(|it| it.split(' ').next()?.parse().ok());
        Duration::from_nanos(nanos.unwrap_or(0))
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        // These fail only if it has been reaped.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
