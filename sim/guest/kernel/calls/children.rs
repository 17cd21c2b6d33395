//! The life of processes and threads: `clone`, `execve`, `exit`, waiting, groups and sessions.
//!
//! The guest ends when its first process does, as a container would.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::descriptors::Descriptor;
use super::process::Settings;
use super::signals::{Signal, Signals};
use crate::abi::*;
use crate::machine::frame::register::{RAX, RSP};
use crate::machine::user;
use crate::protocol::FileOperation;
use crate::scheduler::{Channel, Pending};
use crate::slots::Slots;
use crate::space::Space;
use crate::{Kernel, Outcome, Stop};

/// The ID of the first process and of its first thread. etcd treats process 1 specially.
pub const PROCESS: u32 = 100;
/// The parent of that process and of orphans, which reaps them at once.
const INIT: u32 = 1;
/// Each address space is a real process, so a fork bomb must end.
const PROCESSES_MAX: usize = 1_000;

const CLONE_VM: u64 = 0x100;
const CLONE_VFORK: u64 = 0x4000;
const CLONE_THREAD: u64 = 0x1_0000;
const CLONE_SETTLS: u64 = 0x8_0000;
const CLONE_PARENT_SETTID: u64 = 0x10_0000;
const CLONE_CHILD_CLEARTID: u64 = 0x20_0000;
const CLONE_CHILD_SETTID: u64 = 0x100_0000;
const CLONE_NAMESPACES: u64 = 0x7e02_0000;
/// CLONE_FS, CLONE_FILES, CLONE_SIGHAND, CLONE_PIDFD and CLONE_PARENT.
const CLONE_SHARING: u64 = 0x9e00;
pub const VFORK_FLAGS: u64 = CLONE_VM | CLONE_VFORK | SIGCHLD;

/// `Pending::progress` of the call from which a new process returns.
const IN_CHILD: u64 = u64::MAX;

const WNOHANG: u64 = 1;
const WSTOPPED: u64 = 2;
const WEXITED: u64 = 4;
const WCONTINUED: u64 = 8;
const WNOWAIT: u64 = 0x100_0000;

/// What has happened to a process, with an exit code or a signal.
#[derive(Clone, Copy)]
pub enum Change {
    Exited(u64),
    Killed(u64),
    Stopped(u64),
    Continued,
}

impl Change {
    /// The option of `waitid` that asks for it, `si_code`, `si_status`, and the status of `wait`.
    const fn encodings(self) -> (u64, i32, u64, u64) {
        match self {
            Change::Exited(code) => (WEXITED, 1, code, code << 8),
            Change::Killed(signal) => (WEXITED, 2, signal, signal),
            Change::Stopped(signal) => (WSTOPPED, 5, signal, signal << 8 | 0x7f),
            Change::Continued => (WCONTINUED, 6, SIGCONT, 0xffff),
        }
    }
}

#[derive(Clone, Default)]
pub struct Process {
    pub id: u32,
    pub parent: u32,
    pub group: u32,
    pub session: u32,
    /// The IDs of its user and its group.
    pub credentials: [u32; 2],
    /// The index of its address space.
    pub space: usize,
    pub descriptors: Slots<Descriptor>,
    pub signals: Signals,
    pub settings: Settings,
    pub directory: String,
    pub executable: String,
    /// The last part of the path that was given to `execve`.
    pub name: String,
    pub arguments: Vec<Vec<u8>>,
    pub environment: Vec<Vec<u8>>,
    pub has_executed: bool,
    /// Its parent waits in `vfork`.
    holds_parent: bool,
    /// How it has ended, or is about to.
    pub end: Option<Change>,
    pub is_zombie: bool,
    /// What its parent has not waited for yet.
    change: Option<Change>,
}

impl Process {
    /// The `SIGCHLD` for a change.
    fn signal(&self, change: Change) -> Signal {
        let (_, code, status, _) = change.encodings();
        Signal { number: SIGCHLD, code, fields: [self.as_sender(), status] }
    }

    /// `si_pid` and `si_uid`.
    pub fn as_sender(&self) -> u64 {
        u64::from(self.id) | u64::from(self.credentials[0]) << 32
    }
}

fn strings(array: u64) -> Vec<Vec<u8>> {
    let pointers = (array..).step_by(8).take_while(|_| array != 0).map(user::read::<u64>);
    pointers.take_while(|it| *it != 0).map(|it| user::string(it).to_vec()).collect()
}

fn file_name(path: &str) -> String {
    path.rsplit('/').next().unwrap_or_default().into()
}

impl Kernel {
    pub fn start_first_process(&mut self) {
        let bytes = |all: &[String]| all.iter().map(|it| it.as_bytes().to_vec()).collect();
        self.process.all.add(Process {
            id: PROCESS,
            parent: INIT,
            group: PROCESS,
            session: PROCESS,
            credentials: [self.program.user; 2],
            space: self.space.all.add(Space::default()),
            directory: self.program.directory.clone(),
            name: file_name(&self.program.arguments[0]),
            arguments: bytes(&self.program.arguments),
            environment: bytes(&self.program.environment),
            ..Process::default()
        });
        let executable = core::mem::take(&mut self.program.executable);
        let frame = self.load(executable);
        self.threads.spawn(0, frame, 0);
        self.open_standard_streams();
    }

    pub fn clone_task(&mut self, [flags, stack, parent_id, child_id, tls, _]: [u64; 6]) -> Outcome {
        let given = |flag: u64, value: u64| (flags & flag != 0).then_some(value);
        match self.threads.call().progress {
            0 => {}
            IN_CHILD => {
                let id = self.process.id;
                given(CLONE_CHILD_SETTID, child_id).into_iter().for_each(|at| user::write(at, id));
                return Ok(0);
            }
            child => return self.await_vfork(child as u32),
        }
        let is_thread = flags & CLONE_THREAD != 0;
        let process = if is_thread { self.process.index } else { self.copy_process(flags)? };
        let number = self.threads.call().number;
        let parent = self.threads.current();
        let (mut frame, signals) = ((*parent.frame).clone(), parent.signals.inherited(is_thread));
        let thread_pointer = given(CLONE_SETTLS, tls).unwrap_or(parent.thread_pointer);
        frame.general[RAX] = 0;
        if stack != 0 {
            frame.general[RSP] = stack;
        }
        let child = self.threads.spawn(process, frame, self.clock.now + 20_000);
        (child.thread_pointer, child.signals) = (thread_pointer, signals);
        child.exit_futex = given(CLONE_CHILD_CLEARTID, child_id).unwrap_or(0);
        let own = given(CLONE_CHILD_SETTID, child_id).filter(|_| is_thread);
        let (id, places) = (child.id, [given(CLONE_PARENT_SETTID, parent_id), own]);
        places.into_iter().flatten().for_each(|at| user::write(at, id));
        if is_thread {
            return Ok(id.into());
        }
        child.call.insert(Pending::new(number, &child.frame.general)).progress = IN_CHILD;
        self.process.all[process].id = id;
        self.await_vfork(id)
    }

    fn await_vfork(&mut self, child: u32) -> Outcome {
        self.threads.call().progress = child.into();
        match self.process.all.position(|it| it.id == child && it.holds_parent) {
            Some(_) => self.block(Channel::Vfork),
            None => Ok(child.into()),
        }
    }

    /// Adds a child process without a thread or an ID, and returns its index.
    fn copy_process(&mut self, flags: u64) -> Outcome<usize> {
        if flags & CLONE_NAMESPACES != 0 {
            return self.refuse("create a namespace", EPERM);
        } else if flags & CLONE_SHARING != 0 || flags & 0xff != SIGCHLD {
            self.unsupported(format!("serve `clone` with the flags {flags:#x}"));
        } else if self.process.all.iter().count() >= PROCESSES_MAX {
            return self.refuse(format!("run more than {PROCESSES_MAX} processes"), EAGAIN);
        }
        let mut child = Process {
            parent: self.process.id,
            space: if flags & CLONE_VM != 0 { self.space.index } else { self.fork_space() },
            has_executed: false,
            holds_parent: flags & CLONE_VFORK != 0,
            change: None,
            ..self.process.clone()
        };
        child.signals.pending.clear();
        child.settings.parent_death_signal = 0;
        child.descriptors.iter().for_each(|(_, it)| self.descriptions[it.id].references += 1);
        Ok(self.process.all.add(child))
    }

    pub fn execve(
        &mut self,
        (directory, name): (u64, u64),
        lists: [u64; 2],
        flags: u64,
    ) -> Outcome {
        let path = self.path(directory, name, flags)?;
        let name = match self.text(name)? {
            name if directory as u32 == AT_FDCWD as u32 => name,
            _ => path.clone(),
        };
        let reply = self.on_disk(|| FileOperation::Execute { path, name: name.clone() })?;
        if self.process.all.select(|it| it.space == self.space.index && !it.is_zombie).len() > 1 {
            // The call is tried again in an address space of its own.
            self.process.space = self.fork_space();
            self.threads.call().reply = Some(Box::new(reply));
            return Err(Stop::Blocked);
        }
        [self.process.arguments, self.process.environment] = lists.map(strings);
        (self.process.name, self.process.has_executed) = (file_name(&name), true);
        let (process, signals) = (self.process.index, self.threads.current().signals.after_exec());
        self.remove_threads(|it| it.process == process);
        self.close_where(process, |it| it.closes_on_exec);
        self.timers.retain(|it| it.survives_exec(process));
        self.process.signals.reset_handlers();
        self.clear_space();
        let frame = self.load(reply.executable.expect("the world has found it"));
        let thread = self.threads.spawn(process, frame, self.clock.now + 20_000);
        (thread.id, thread.signals) = (self.process.id, signals);
        self.release_parent(process);
        Err(Stop::Blocked)
    }

    fn release_parent(&mut self, process: usize) {
        if core::mem::take(&mut self.process.all[process].holds_parent) {
            self.wake(Channel::Vfork, u64::MAX);
        }
    }

    pub fn exit_thread(&mut self, code: u64) -> Outcome {
        if self.threads.all.iter().filter(|it| it.process == self.process.index).count() == 1 {
            return self.exit_group(code);
        }
        let (id, futex) = (self.threads.current().id, self.threads.current().exit_futex);
        user::write_optional(futex, 0_u32);
        self.wake(self.futex_at(futex, false), 1);
        self.remove_threads(|it| it.id == id);
        Err(Stop::Blocked)
    }

    pub fn exit_group(&mut self, code: u64) -> Outcome {
        self.end_process(self.process.index, Change::Exited(code & 0xff));
        Err(Stop::Blocked)
    }

    /// Has a process end before any thread goes on.
    pub fn end_process(&mut self, process: usize, end: Change) {
        match (process, end) {
            (0, Change::Exited(code)) => self.exit(code as i32, 0),
            (0, Change::Killed(signal)) => self.exit(0, signal as u32),
            _ => _ = self.process.all[process].end.get_or_insert(end),
        }
        self.has_dying = true;
        self.threads.preempt();
    }

    pub fn end_dying_processes(&mut self) {
        for index in self.process.all.select(|it| it.end.is_some() && !it.is_zombie) {
            self.remove_threads(|it| it.process == index);
            self.close_where(index, |_| true);
            self.timers.retain(|it| !it.belongs_to(index));
            self.release_parent(index);
            let process = &mut self.process.all[index];
            (process.is_zombie, self.has_idle_spaces) = (true, true);
            let (id, end) = (process.id, process.end.expect("it was selected for that"));
            for orphan in self.process.all.select(|it| it.parent == id) {
                self.process.all[orphan].parent = INIT;
                if let signal @ 1.. = self.process.all[orphan].settings.parent_death_signal {
                    self.raise(orphan, None, Signal::of_kernel(signal));
                }
            }
            self.tell_parent(index, end);
        }
        for index in self.process.all.select(|it| it.is_zombie && it.parent == INIT) {
            self.process.all.remove(index);
        }
    }

    pub fn tell_parent(&mut self, index: usize, change: Change) {
        let Ok(parent) = self.find_process(self.process.all[index].parent.into()) else { return };
        let (waits, hears_of_stops) = self.process.all[parent].signals.interest_in_children();
        let child = &mut self.process.all[index];
        child.change = Some(change);
        if child.is_zombie && !waits {
            child.parent = INIT;
        }
        if child.is_zombie || hears_of_stops {
            let signal = child.signal(change);
            self.raise(parent, None, signal);
        }
        self.wake(Channel::Child, u64::MAX);
    }

    /// The index of the process with this ID. 0 means the current one.
    pub fn find_process(&self, id: u64) -> Outcome<usize> {
        match id as u32 {
            0 => Ok(self.process.index),
            id => Ok(self.process.all.position(|it| it.id == id).ok_or(ESRCH)?),
        }
    }

    /// The indices of the processes that the first argument of `kill` or `wait4` names.
    pub fn select_processes(&self, selector: i32) -> Vec<usize> {
        self.process.all.select(|it| match selector {
            1.. => it.id == selector as u32,
            0 => it.group == self.process.group,
            -1 => it.id != self.process.id,
            _ => it.group == selector.unsigned_abs(),
        })
    }

    /// Takes a child's change, as its signal and as the status of `wait`.
    fn await_child(&mut self, selector: i32, options: u64) -> Outcome<Option<(Signal, u64)>> {
        let mut children = self.select_processes(selector);
        children.retain(|it| self.process.all[*it].parent == self.process.id);
        for index in children.iter().copied() {
            let child = &mut self.process.all[index];
            let Some(change) = child.change.filter(|it| it.encodings().0 & options != 0) else {
                continue;
            };
            let found = (child.signal(change), change.encodings().3);
            if options & WNOWAIT == 0 && child.change.take().is_some() && child.is_zombie {
                self.process.all.remove(index);
            }
            return Ok(Some(found));
        }
        match options & WNOHANG {
            _ if children.is_empty() => Err(ECHILD.into()),
            0 => self.wait_restartably(Channel::Child, None),
            _ => Ok(None),
        }
    }

    pub fn wait4(&mut self, selector: u64, to: u64, options: u64, usage: u64) -> Outcome {
        let found = self.await_child(selector as i32, options | WEXITED)?;
        let Some((signal, status)) = found else { return Ok(0) };
        user::write_optional(to, status as u32);
        user::write_optional(usage, [0_u64; 18]);
        Ok(signal.fields[0] & 0xffff_ffff)
    }

    pub fn waitid(&mut self, [kind, id, to, options, usage, _]: [u64; 6]) -> Outcome {
        // P_ALL, P_PID and P_PGID.
        let selectors = [-1, id as i32, (id as i32).wrapping_neg()];
        let found =
            self.await_child(*selectors.get(kind as u32 as usize).ok_or(EINVAL)?, options)?;
        user::write_optional(to, found.map_or([0; 16], |(signal, _)| signal.info()));
        user::write_optional(usage, [0_u64; 18]);
        Ok(0)
    }

    pub fn setpgid(&mut self, id: u64, group: u32) -> Outcome {
        let index = self.find_process(id)?;
        let (target, is_own) = (&self.process.all[index], index == self.process.index);
        let group = if group == 0 { target.id } else { group };
        let is_member = |it: &Process| it.group == group && it.session == target.session;
        if !is_own && target.parent != self.process.id {
            return Err(ESRCH.into());
        } else if !is_own && target.has_executed {
            return Err(EACCES.into());
        } else if group != target.id && self.process.all.position(is_member).is_none() {
            return Err(EPERM.into());
        }
        self.process.all[index].group = group;
        Ok(0)
    }

    pub fn setsid(&mut self) -> Outcome {
        let id = self.process.id;
        if self.process.all.position(|it| it.group == id).is_some() {
            return Err(EPERM.into());
        }
        (self.process.group, self.process.session) = (id, id);
        Ok(id.into())
    }
}
