//! Inspects a run at one moment: its goroutines, its disks, or a process under gdb. Each inspection
//! repeats the run up to that moment, so it cannot disturb the run whose verdict is reported.

use std::io;
use std::path::{Component, Path};
use std::process::{Child, Command};
use std::time::Duration;

use detsim::world::{DiskFile, GuestProcess, World};
use detsim_record::words::seconds;
use detsim_record::{Goroutines, MemberIndex, MemberName, RunRecord, Time, Verdict, file_stem};
use detsim_servers::goroutines;

use crate::engine::case::{Case, Probe};
use crate::engine::store::Store;
use crate::engine::{About, Usage, interrupt};

/// The real time between two checks of whether gdb has attached.
const ATTACH_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A host at one moment.
#[derive(Debug)]
pub struct Host {
    /// The name of the member or application.
    pub name: MemberName,
    /// The prefix of the names of the files that [`Host::save`] writes.
    pub stem: String,
    /// The files on its disk.
    pub files: Vec<DiskFile>,
    /// Go's dump of its goroutines; empty unless it runs a Go program in the sandbox.
    pub dump: String,
}

impl Host {
    /// The host's goroutines, with the likeliest causes of a hang first.
    pub fn goroutines(&self) -> Vec<Goroutines> {
        goroutines::parse(&self.name.0, &self.dump)
    }

    /// Writes the host's disk as the directory `STEM`, and its goroutines as `STEM.goroutines`.
    ///
    /// # Errors
    ///
    /// If a file cannot be written.
    ///
    /// # Panics
    ///
    /// If the path of one of `files` could lead out of the directory.
    pub fn save(&self, directory: &Store) -> Result<(), Usage> {
        for DiskFile { path, bytes, length } in &self.files {
            let is_inside =
                Path::new(path).components().all(|part| matches!(part, Component::Normal(_)));
            assert!(is_inside, "a simulated disk resolves `..` before it creates {path}");
            let file = directory.put(&format!("{}/{path}", self.stem), bytes)?;
            // `length` can exceed the bytes that are given, and the rest is then zeros.
            let opened = std::fs::File::options().write(true).open(&file);
            opened.and_then(|opened| opened.set_len(*length)).in_file(&file)?;
        }
        if !self.dump.is_empty() {
            directory.put(&format!("{}.goroutines", self.stem), &self.dump)?;
        }
        Ok(())
    }
}

/// The time of a run's primary finding, or else of the first finding that its scenario expected.
pub fn time_of_finding(record: &RunRecord) -> Option<Time> {
    Some(record.primary().or(record.expected.first())?.at.min(record.history.ended))
}

/// Repeats a run, and calls `look` when the run reaches the time `at`. `look` returns whether the
/// run should continue. The errors are those of [`hosts_at`].
fn stop_at(
    case: &Case<'_>,
    at: Time,
    look: impl FnOnce(&mut dyn World) -> bool,
) -> Result<(), Usage> {
    case.world().require_deterministic("--stop-at")?;
    let mut look = Some(look);
    let mut once = |world: &mut dyn World| look.take().is_some_and(|look| look(world));
    let record = case.run_with(Probe { stop: Some((at, &mut once)), ..Probe::default() });
    if look.is_some() {
        let ended = seconds(record.simulated_ns, 3);
        return Err(Usage(format!(
            "--stop-at: the run ends earlier, at {ended} s; name a time before that"
        )));
    }
    Ok(())
}

/// Repeats a run, and returns the state of all hosts at the time `at`.
///
/// # Errors
///
/// If the world is not deterministic, or the run ends earlier. A run that a signal interrupts
/// counts as having ended.
pub fn hosts_at(case: &Case<'_>, at: Time) -> Result<Vec<Host>, Usage> {
    let mut hosts = Vec::new();
    stop_at(case, at, |world| {
        let names = world.members().to_vec();
        let simulation = world.simulation_mut().expect("the world is deterministic");
        for (index, name) in MemberIndex::enumerate(names) {
            let stem = file_stem(&name, index);
            let files = simulation.files(index);
            // Go prints its goroutines on SIGQUIT. A host without such a program has no dump.
            let dump = simulation.quit(index).unwrap_or_default();
            hosts.push(Host { name, stem, files, dump });
        }
        // The world must not advance after `quit`.
        false
    })?;
    Ok(hosts)
}

/// If a sandboxed etcd has violated liveness, adds its goroutines at that time to the record. They
/// are only a hint, so a run that cannot be repeated to that time stays without them.
pub fn explain_hang(case: &Case<'_>, record: &mut RunRecord) {
    if record.verdict == Verdict::Liveness
        && case.world().servers().iter().any(|server| server.release.is_some())
        && let Some(at) = time_of_finding(record)
        && let Ok(hosts) = hosts_at(case, at)
    {
        record.evidence.goroutines = hosts.iter().flat_map(Host::goroutines).collect();
    }
}

/// Repeats a run, and attaches gdb to a host's program at a time. Simulated time stands still
/// whenever gdb has stopped that program. Returns when gdb has exited.
///
/// # Errors
///
/// As [`hosts_at`], if the host runs no sandboxed program then, and if gdb cannot be started.
pub fn debug(case: &Case<'_>, at: Time, host: &str) -> Result<(), Usage> {
    // This error stands unless the host turns out to have a process.
    let mut gdb = Err(io::Error::other(format!(
        "{host} runs no program in the sandbox at that time; name a host that does, or another \
         time"
    )));
    stop_at(case, at, |world| {
        let index = world.members().iter().position(|name| name.0 == host).map(MemberIndex);
        if let Some(process) = index.and_then(|index| world.simulation()?.process(index)) {
            gdb = attach(&process);
        }
        gdb.is_ok()
    })?;
    gdb.and_then(|mut gdb| gdb.wait()).map(drop).about("--gdb")
}

/// Starts gdb, and waits until gdb has attached to the process or has exited.
#[allow(
    clippy::disallowed_methods,
    reason = "it waits for a real process, while the run stands still"
)]
fn attach(GuestProcess { id, program, load_bias }: &GuestProcess) -> io::Result<Child> {
    interrupt::ignore_sigint();
    let mut gdb = Command::new("gdb");
    for command in [
        // The sandbox's guest kernel uses these signals, so gdb must pass them on.
        "handle SIGSYS SIGSEGV SIGVTALRM nostop noprint pass".to_owned(),
        "set confirm off".to_owned(),
        "set auto-load python-scripts off".to_owned(),
        format!("file /proc/{id}/exe"),
        format!("add-symbol-file {program:?} -o {load_bias}"),
        "set exec-file-mismatch off".to_owned(),
        format!("attach {id}"),
    ] {
        gdb.args(["-ex", &command]);
    }
    let mut gdb = gdb
        .arg("--quiet")
        .spawn()
        .map_err(|error| io::Error::other(format!("cannot start gdb: {error}")))?;
    let status = || std::fs::read_to_string(format!("/proc/{id}/status"));
    while gdb.try_wait()?.is_none() && status()?.contains("TracerPid:\t0") {
        std::thread::sleep(ATTACH_POLL_INTERVAL);
    }
    Ok(gdb)
}
