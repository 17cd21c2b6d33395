//! The table of processes: their parents, groups and sessions, and waiting for children.
//!
//! The guest ends when its first process does, as a container would.

pub mod delivery;
pub mod settings;

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::{Index, IndexMut};

use self::settings::Settings;
use super::descriptors::{Descriptions, Descriptors};
use super::scheduler::{FIRST_ID, Scheduler};
use super::signals::{ProcessSignals, Queue, Signal};
use crate::abi::*;
use crate::machine::user;
use crate::outcome::{Channel, Outcome, Wait, refuse, unsupported};
use crate::protocol::Program;
use crate::slots::Slots;

/// The ID of the imaginary parent of the first process and of orphans. It reaps them at once.
const INIT: u32 = 1;
/// The limit on processes. Each address space is a real process, so a fork bomb must be stopped.
const PROCESSES_MAX: usize = 1_000;

pub const CLONE_VFORK: u64 = 0x4000;
const CLONE_NAMESPACES: u64 = 0x7e02_0000;
/// CLONE_FS, CLONE_FILES, CLONE_SIGHAND, CLONE_PIDFD and CLONE_PARENT.
const CLONE_SHARING: u64 = 0x9e00;

const WNOHANG: u64 = 1;
const WSTOPPED: u64 = 2;
const WEXITED: u64 = 4;
const WCONTINUED: u64 = 8;
const WNOWAIT: u64 = 0x100_0000;

/// A `struct rusage`. It is all zeros, because computing takes no time.
pub const NO_USAGE: [u64; 18] = [0; 18];

/// A change in the state of a process, with an exit code or a signal.
#[derive(Clone, Copy)]
enum Change {
    Exited(u64),
    Killed(u64),
    Stopped(u64),
    Continued,
}

impl Change {
    /// The option of `waitid` that asks for it.
    const fn option(self) -> u64 {
        match self {
            Change::Exited(_) | Change::Killed(_) => WEXITED,
            Change::Stopped(_) => WSTOPPED,
            Change::Continued => WCONTINUED,
        }
    }

    /// The change, encoded as the status of `wait`.
    const fn status(self) -> u64 {
        match self {
            Change::Exited(code) => code << 8,
            Change::Killed(signal) => signal,
            Change::Stopped(signal) => signal << 8 | 0x7f,
            Change::Continued => 0xffff,
        }
    }
}

/// A change of a child, in the forms in which `wait4` and `waitid` report it.
struct Report {
    id: u32,
    status: u64,
    signal: Signal,
}

#[derive(Clone, Default)]
pub struct Process {
    id: u32,
    parent: u32,
    group: u32,
    session: u32,
    /// The ID of its user, and of that user's group.
    user: u32,
    /// The index of its address space.
    pub space: usize,
    pub descriptors: Descriptors,
    signals: ProcessSignals,
    pub settings: Settings,
    pub directory: String,
    pub executable: String,
    /// The last part of the path that was given to `execve`.
    pub name: String,
    pub arguments: Vec<Vec<u8>>,
    pub environment: Vec<Vec<u8>>,
    has_executed: bool,
    /// Whether the parent is waiting in `vfork`.
    holds_parent: bool,
    /// How it has ended, or is about to.
    end: Option<Change>,
    is_zombie: bool,
    /// The change of state that the parent has not waited for yet.
    change: Option<Change>,
}

impl Process {
    pub fn id(&self) -> u32 {
        self.id
    }

    pub fn parent(&self) -> u32 {
        self.parent
    }

    pub fn group(&self) -> u32 {
        self.group
    }

    pub fn session(&self) -> u32 {
        self.session
    }

    pub fn user(&self) -> u32 {
        self.user
    }

    /// Whether the process has exited with a code other than 0. Death by a signal does not count.
    pub fn has_failed(&self) -> bool {
        matches!(self.end, Some(Change::Exited(1..)))
    }

    pub fn has_executed(&self) -> bool {
        self.has_executed
    }

    /// The absolute path of a name, which may be relative to the working directory.
    pub fn absolute(&self, name: &str) -> String {
        if name.starts_with('/') { name.into() } else { format!("{}/{name}", self.directory) }
    }

    pub fn getcwd(&self, to: u64, room: u64) -> Outcome {
        let path = format!("{}\0", self.directory);
        if super::removed::is_marked(&self.directory) {
            Err(ENOENT.into())
        } else if path.len() as u64 > room {
            Err(ERANGE.into())
        } else {
            Ok(user::write_bytes(to, room, path.as_bytes()))
        }
    }

    /// Updates the process for `execve`, given the path, and the addresses of `argv` and `envp`.
    pub fn begin_exec(&mut self, path: &str, [arguments, environment]: [u64; 2]) {
        self.arguments = read_strings(arguments);
        self.environment = read_strings(environment);
        self.name = file_name(path);
        self.has_executed = true;
        self.signals.reset_handlers();
    }

    /// Wakes the parent if it waits in `vfork`.
    pub fn release_parent(&mut self, scheduler: &mut Scheduler) {
        if core::mem::take(&mut self.holds_parent) {
            scheduler.wake_all(Channel::Vfork);
        }
    }

    /// The `SIGCHLD` for a change.
    fn sigchld(&self, change: Change) -> Signal {
        // The codes are CLD_EXITED, CLD_KILLED, CLD_STOPPED and CLD_CONTINUED.
        let (code, status) = match change {
            Change::Exited(code) => (1, code),
            Change::Killed(signal) => (2, signal),
            Change::Stopped(signal) => (5, signal),
            Change::Continued => (6, SIGCONT),
        };
        Signal { number: SIGCHLD, code, fields: [self.as_sender(), status] }
    }

    /// `si_pid` and `si_uid`.
    fn as_sender(&self) -> u64 {
        u64::from(self.id) | u64::from(self.user) << 32
    }
}

#[derive(Default)]
pub struct Processes {
    all: Slots<Process>,
    /// The index of the current thread's process.
    current: usize,
    /// Some process is about to end.
    has_dying: bool,
}

/// Finding processes.
impl Processes {
    pub fn current(&self) -> &Process {
        &self.all[self.current]
    }

    pub fn current_mut(&mut self) -> &mut Process {
        &mut self.all[self.current]
    }

    pub fn current_index(&self) -> usize {
        self.current
    }

    pub fn switch_to(&mut self, index: usize) {
        self.current = index;
    }

    pub fn ids(&self) -> impl Iterator<Item = u32> {
        self.all.iter().map(|(_, process)| process.id)
    }

    pub fn directories_mut(&mut self) -> impl Iterator<Item = &mut String> {
        self.all.values_mut().map(|process| &mut process.directory)
    }

    pub fn index_of(&self, id: u32) -> Option<usize> {
        self.all.position(|process| process.id == id)
    }

    /// The index of the process with this ID. 0 means the current one.
    pub fn find(&self, id: u64) -> Outcome<usize> {
        match id as u32 {
            0 => Ok(self.current),
            id => Ok(self.index_of(id).ok_or(ESRCH)?),
        }
    }

    /// The indices of the processes that the first argument of `kill` or `wait4` names: one
    /// process, the current group (0), all other processes (-1), or a group by its negated ID.
    fn select(&self, selector: i32) -> Vec<usize> {
        self.all.select(|process| match selector {
            1.. => process.id == selector as u32,
            0 => process.group == self.current().group,
            -1 => process.id != self.current().id,
            _ => process.group == selector.unsigned_abs(),
        })
    }

    /// The number of live processes in an address space.
    pub fn count_in(&self, space: usize) -> usize {
        self.all.iter().filter(|(_, process)| process.space == space && !process.is_zombie).count()
    }

    /// Whether the parent of the process with this ID must go on waiting in `vfork`.
    pub fn holds_parent(&self, id: u32) -> bool {
        self.index_of(id).is_some_and(|index| self.all[index].holds_parent)
    }

    /// The signals that wait for a process or any of its threads. The index may be that of no
    /// process, because an inherited signalfd can outlive the process that has created it.
    pub fn pending_signals(&self, scheduler: &Scheduler, index: usize) -> u64 {
        let own = self.all.get(index).map_or(0, |process| process.signals.pending.as_set());
        scheduler.threads_of(index).fold(own, |set, thread| set | thread.signals.pending.as_set())
    }
}

/// The creation and termination of processes, and their relations.
impl Processes {
    pub fn add_first(&mut self, program: &Program, space: usize) {
        let bytes = |all: &[String]| all.iter().map(|string| string.as_bytes().to_vec()).collect();
        self.all.add(Process {
            id: FIRST_ID,
            parent: INIT,
            group: FIRST_ID,
            session: FIRST_ID,
            user: program.user,
            space,
            directory: program.directory.clone(),
            name: file_name(&program.arguments[0]),
            arguments: bytes(&program.arguments),
            environment: bytes(&program.environment),
            ..Process::default()
        });
    }

    /// Succeeds if `clone` can make a process with these flags.
    pub fn admit_child(&self, flags: u64) -> Outcome<()> {
        if flags & CLONE_NAMESPACES != 0 {
            return refuse("create a namespace", EPERM);
        }
        // The low byte of the flags is the signal that the parent gets when the child ends.
        if flags & CLONE_SHARING != 0 || flags & 0xff != SIGCHLD {
            return unsupported(format!("serve `clone` with the flags {flags:#x}"));
        }
        if self.all.iter().count() >= PROCESSES_MAX {
            return refuse(format!("run more than {PROCESSES_MAX} processes"), EAGAIN);
        }
        Ok(())
    }

    /// Adds a copy of the current process, without a thread, and returns its index.
    pub fn add_child(
        &mut self,
        descriptions: &mut Descriptions,
        id: u32,
        space: usize,
        flags: u64,
    ) -> usize {
        let mut child = Process {
            id,
            parent: self.current().id,
            space,
            has_executed: false,
            holds_parent: flags & CLONE_VFORK != 0,
            change: None,
            ..self.current().clone()
        };
        child.signals.pending = Queue::default();
        child.settings.parent_death_signal = 0;
        for (_, descriptor) in child.descriptors.iter() {
            descriptions.add_reference(descriptor.id);
        }
        self.all.add(child)
    }

    pub fn has_dying(&self) -> bool {
        self.has_dying
    }

    /// The processes that are about to end. The caller must make zombies of them.
    pub fn take_dying(&mut self) -> Vec<usize> {
        self.has_dying = false;
        self.all.select(|process| process.end.is_some() && !process.is_zombie)
    }

    pub fn reap_orphans(&mut self) {
        for index in self.all.select(|process| process.is_zombie && process.parent == INIT) {
            self.all.remove(index);
        }
    }

    /// Waits for a child to change its state. Returns `None` if WNOHANG is set and no child has
    /// changed. Fails with ECHILD if the selector names no child.
    fn await_child(&mut self, selector: i32, options: u64) -> Outcome<Option<Report>> {
        let mut children = self.select(selector);
        children.retain(|index| self.all[*index].parent == self.current().id);
        for index in children.iter().copied() {
            let child = &mut self.all[index];
            let Some(change) = child.change.filter(|change| change.option() & options != 0) else {
                continue;
            };
            let report =
                Report { id: child.id, status: change.status(), signal: child.sigchld(change) };
            if options & WNOWAIT == 0 {
                child.change = None;
                if child.is_zombie {
                    self.all.remove(index);
                }
            }
            return Ok(Some(report));
        }
        if children.is_empty() {
            Err(ECHILD.into())
        } else if options & WNOHANG == 0 {
            Err(Wait::restartable(Channel::Child, None).into())
        } else {
            Ok(None)
        }
    }

    pub fn wait4(&mut self, selector: u64, to: u64, options: u64, usage: u64) -> Outcome {
        let found = self.await_child(selector as i32, options | WEXITED)?;
        let Some(Report { id, status, .. }) = found else { return Ok(0) };
        user::write_optional(to, status as u32);
        user::write_optional(usage, NO_USAGE);
        Ok(id.into())
    }

    pub fn waitid(&mut self, [kind, id, to, options, usage, _]: [u64; 6]) -> Outcome {
        // The kinds are P_ALL, P_PID and P_PGID.
        let selector = match (kind as u32, id as i32) {
            (0, _) => -1,
            (1, id @ 1..) => id,
            // No child is in init's group, whose negated ID would select all children.
            (2, 1) => return Err(ECHILD.into()),
            (2, id @ 0..) => -id,
            _ => return Err(EINVAL.into()),
        };
        let found = self.await_child(selector, options)?;
        user::write_optional(to, found.map_or([0; 16], |report| report.signal.info()));
        user::write_optional(usage, NO_USAGE);
        Ok(0)
    }

    /// Serves `setpgid`. Unlike Linux, it also moves a session's leader, and a child that is in
    /// another session.
    pub fn setpgid(&mut self, id: u64, group: u32) -> Outcome {
        let index = self.find(id)?;
        let target = &self.all[index];
        let is_own = index == self.current;
        let group = if group == 0 { target.id } else { group };
        let is_member = |other: &Process| other.group == group && other.session == target.session;
        if !is_own && target.parent != self.current().id {
            return Err(ESRCH.into());
        }
        if !is_own && target.has_executed {
            return Err(EACCES.into());
        }
        if group != target.id && self.all.position(is_member).is_none() {
            return Err(EPERM.into());
        }
        self.all[index].group = group;
        Ok(0)
    }

    pub fn setsid(&mut self) -> Outcome {
        let id = self.current().id;
        if self.all.position(|other| other.group == id).is_some() {
            return Err(EPERM.into());
        }
        self.current_mut().group = id;
        self.current_mut().session = id;
        Ok(id.into())
    }
}

impl Index<usize> for Processes {
    type Output = Process;

    fn index(&self, index: usize) -> &Process {
        &self.all[index]
    }
}

impl IndexMut<usize> for Processes {
    fn index_mut(&mut self, index: usize) -> &mut Process {
        &mut self.all[index]
    }
}

/// Reads a null-terminated array of strings, such as `argv`. A null address means an empty array.
fn read_strings(array: u64) -> Vec<Vec<u8>> {
    if array == 0 {
        return Vec::new();
    }
    let pointers = (array..).step_by(8).map(user::read::<u64>);
    pointers
        .take_while(|pointer| *pointer != 0)
        .map(|pointer| user::string(pointer).to_vec())
        .collect()
}

fn file_name(path: &str) -> String {
    path.rsplit('/').next().unwrap_or(path).into()
}
