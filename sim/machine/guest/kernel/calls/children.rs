//! Creates and ends threads and processes: `clone`, `execve` and `exit`. These calls must update
//! the scheduler, the process table, address spaces, descriptors and timers together.

use alloc::boxed::Box;
use alloc::string::String;

use crate::Kernel;
use crate::abi::{O_RDWR, SIGCHLD};
use crate::machine::frame::Frame;
use crate::machine::frame::register::{RAX, RSP};
use crate::machine::user;
use crate::outcome::{Channel, Exit, Outcome, Stop, done};
use crate::parts::descriptors::{Device, Object};
use crate::parts::futexes;
use crate::parts::paths::At;
use crate::parts::processes::CLONE_VFORK;
use crate::parts::scheduler::{Pending, Thread};
use crate::protocol::{Call, Executable, STDERR, STDOUT};

const CLONE_VM: u64 = 0x100;
const CLONE_THREAD: u64 = 0x1_0000;
const CLONE_SETTLS: u64 = 0x8_0000;
const CLONE_PARENT_SETTID: u64 = 0x10_0000;
const CLONE_CHILD_CLEARTID: u64 = 0x20_0000;
const CLONE_CHILD_SETTID: u64 = 0x100_0000;
pub const VFORK_FLAGS: u64 = CLONE_VM | CLONE_VFORK | SIGCHLD;

/// The `Pending::progress` of the `clone` call that a new process finishes when it first runs.
const IN_CHILD: u64 = u64::MAX;

/// The virtual time after which a new thread first runs. It is a chosen value, within the range of
/// the scheduler's wake-up times.
const START_NS: u64 = 20_000;

impl Kernel {
    /// Loads the guest's program, and opens its standard input, output and error.
    pub fn start_first_process(&mut self) {
        self.processes.add_first(&self.program, self.spaces.add_first());
        let executable = core::mem::take(&mut self.program.executable);
        let frame = self.load(executable);
        self.scheduler.spawn(0, frame, 0);
        for device in [Device::Null, Device::Output(STDOUT), Device::Output(STDERR)] {
            self.open_object(Object::Device(device), O_RDWR).expect("the table is empty");
        }
    }

    /// Loads an executable into the current address space. Returns the registers of its first
    /// thread.
    fn load(&mut self, executable: Executable) -> Frame {
        let process = self.processes.current();
        let arguments = process.arguments.iter().map(|word| String::from_utf8_lossy(word).into());
        self.tell_of_sidecar(&Call::Executed {
            process: process.id(),
            arguments: arguments.collect(),
        });
        let process = self.processes.current_mut();
        self.spaces.current_mut().load(executable, process, &self.program, &mut self.entropy.stream)
    }

    /// Reports a process event to the world, which follows the processes only of sidecars. A
    /// sidecar is a guest that shares its host with a server.
    fn tell_of_sidecar(&mut self, call: &Call) {
        if self.program.is_sidecar {
            self.tell(call);
        }
    }

    /// Serves `clone`, `fork` and `vfork`. The call is dispatched more than once, and
    /// `Pending::progress` tells the cases apart: it is 0 on the parent's first attempt, the
    /// child's ID when a parent retries that waits in `vfork`, and `IN_CHILD` when a new process
    /// first runs.
    pub fn clone_task(&mut self, arguments @ [flags, _, _, child_tid, ..]: [u64; 6]) -> Outcome {
        match self.scheduler.call().progress {
            0 => self.create_task(arguments),
            // Only now is the child's address space the current one.
            IN_CHILD if flags & CLONE_CHILD_SETTID != 0 => {
                done(user::write(child_tid, self.processes.current().id()))
            }
            IN_CHILD => Ok(0),
            child_id => self.await_vfork(child_id as u32),
        }
    }

    /// Creates a thread or a process. `parent_tid` and `child_tid` are addresses, as in clone(2).
    fn create_task(&mut self, [flags, stack, parent_tid, child_tid, tls, _]: [u64; 6]) -> Outcome {
        let has = |flag| flags & flag != 0;
        let is_thread = has(CLONE_THREAD);
        let process =
            if is_thread { self.processes.current_index() } else { self.copy_process(flags)? };
        let parent_id = self.scheduler.current().id;
        let child_id = self.scheduler.next_id();
        self.tell_of_sidecar(&Call::Cloned { parent: parent_id, child: child_id });

        let number = self.scheduler.call().number;
        let parent = self.scheduler.current();
        let signals =
            if is_thread { parent.signals.for_new_thread() } else { parent.signals.after_fork() };
        let thread_pointer = if has(CLONE_SETTLS) { tls } else { parent.thread_pointer };
        let mut frame = (*parent.frame).clone();
        frame.general[RAX] = 0;
        if stack != 0 {
            frame.general[RSP] = stack;
        }

        let child = self.scheduler.spawn(process, frame, self.scheduler.now() + START_NS);
        child.thread_pointer = thread_pointer;
        child.signals = signals;
        if has(CLONE_CHILD_CLEARTID) {
            child.exit_futex = child_tid;
        }
        if has(CLONE_PARENT_SETTID) {
            user::write(parent_tid, child_id);
        }
        if is_thread {
            if has(CLONE_CHILD_SETTID) {
                user::write(child_tid, child_id);
            }
            return Ok(child_id.into());
        }
        child.call.insert(Pending::new(number, &child.frame.general)).progress = IN_CHILD;
        self.await_vfork(child_id)
    }

    /// Returns the child's ID, but first blocks as long as a child of `vfork` uses the parent's
    /// memory.
    fn await_vfork(&mut self, child: u32) -> Outcome {
        self.scheduler.call().progress = child.into();
        if self.processes.holds_parent(child) {
            self.scheduler.block(Channel::Vfork)
        } else {
            Ok(child.into())
        }
    }

    /// Adds a child process for the thread that is spawned next, and returns its index.
    fn copy_process(&mut self, flags: u64) -> Outcome<usize> {
        self.processes.admit_child(flags)?;
        let space = if flags & CLONE_VM != 0 {
            self.spaces.current_index()
        } else {
            self.spaces.fork(&mut self.world)?
        };
        Ok(self.processes.add_child(&mut self.descriptions, self.scheduler.next_id(), space, flags))
    }

    /// Replaces the program of the current process. `lists` has the addresses of `argv` and `envp`.
    pub fn execve(&mut self, at: At, lists: [u64; 2], flags: u64) -> Outcome {
        let (reply, name) = self.path_calls().find_executable(at, flags)?;
        let process = self.processes.current_index();
        if self.processes.count_in(self.spaces.current_index()) > 1 {
            // Another process shares this address space, as after `vfork`. So the caller gets a
            // copy, and retries the call there with the world's saved reply.
            self.processes[process].space = self.spaces.fork(&mut self.world)?;
            self.scheduler.call().reply = Some(Box::new(reply));
            return Err(Stop::Blocked);
        }
        self.processes[process].begin_exec(&name, lists);
        let signals = self.scheduler.current().signals.after_exec();
        self.remove_threads(|thread| thread.process == process);
        self.close_where(process, |descriptor| descriptor.closes_on_exec);
        self.timers.remove_at_exec(process);
        self.spaces.current_mut().clear();
        self.forget_unused_inodes();
        let frame = self.load(reply.executable.expect("the world has found it"));
        let thread = self.scheduler.spawn(process, frame, self.scheduler.now() + START_NS);
        thread.id = self.processes[process].id();
        thread.signals = signals;
        self.processes[process].release_parent(&mut self.scheduler);
        Err(Stop::ThreadEnded)
    }

    pub fn exit_thread(&mut self, code: u64) -> Outcome {
        if self.scheduler.threads_of(self.processes.current_index()).count() == 1 {
            return self.signal_calls().exit_group(code);
        }
        futexes::clear_at_exit(&mut self.scheduler, &self.spaces);
        let id = self.scheduler.current().id;
        self.remove_threads(|thread| thread.id == id);
        Err(Stop::ThreadEnded)
    }

    /// Frees the resources of the processes that have exited or were killed, and makes them
    /// zombies.
    pub fn end_dying_processes(&mut self) -> Result<(), Exit> {
        for index in self.processes.take_dying() {
            let dying = &self.processes[index];
            self.tell_of_sidecar(&Call::Ended {
                process: dying.id(),
                has_failed: dying.has_failed(),
            });
            self.remove_threads(|thread| thread.process == index);
            self.close_where(index, |_| true);
            self.timers.remove_at_exit(index);
            self.spaces.note_ended_process();
            self.signal_calls().make_zombie(index)?;
        }
        self.processes.reap_orphans();
        Ok(())
    }

    /// Removes the matching threads, and aborts their calls. Afterwards there is no current thread.
    fn remove_threads(&mut self, should_remove: impl Fn(&Thread) -> bool) {
        while let Some(index) = self.scheduler.threads().iter().position(&should_remove) {
            self.end_call(index);
            self.scheduler.remove(index);
        }
    }
}
