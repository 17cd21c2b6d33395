//! System calls that start and end threads, or return fixed facts about the process and machine.

use super::STACK_BYTES;
use super::descriptors::DESCRIPTORS_MAX;
use crate::abi::EINVAL;
use crate::machine::cpu::ARCH_SET_FS;
use crate::machine::entry::register::{RAX, RSP};
use crate::machine::user;
use crate::scheduler::Channel;
use crate::{Kernel, Outcome, Stop};

/// The ID of the process and of its first thread. etcd treats process 1 specially.
pub const PROCESS: u32 = 100;
/// The ID of its user and its group.
pub const USER: u64 = 1000;

const MEMORY_BYTES: u64 = 8 << 30;

const CLONE_THREAD: u64 = 0x1_0000;
const CLONE_SETTLS: u64 = 0x8_0000;
const CLONE_PARENT_SETTID: u64 = 0x10_0000;
const CLONE_CHILD_CLEARTID: u64 = 0x20_0000;
const CLONE_CHILD_SETTID: u64 = 0x100_0000;

impl Kernel {
    pub fn clone_thread(
        &mut self,
        flags: u64,
        stack: u64,
        parent_id: u64,
        child_id: u64,
        tls: u64,
    ) -> Outcome {
        if flags & CLONE_THREAD == 0 {
            self.unsupported("start a child process".into());
        }
        let given = |flag: u64, value: u64| (flags & flag != 0).then_some(value);
        let parent = self.threads.current();
        let (mut frame, signals) = ((*parent.frame).clone(), parent.signals.inherited());
        let thread_pointer = given(CLONE_SETTLS, tls).unwrap_or(parent.thread_pointer);
        (frame.general[RAX], frame.general[RSP]) = (0, stack);
        let child = self.threads.spawn(frame, self.clock.now + 20_000);
        (child.thread_pointer, child.signals) = (thread_pointer, signals);
        child.exit_futex = given(CLONE_CHILD_CLEARTID, child_id).unwrap_or(0);
        let places = [given(CLONE_PARENT_SETTID, parent_id), given(CLONE_CHILD_SETTID, child_id)];
        places.into_iter().flatten().for_each(|at| user::write(at, child.id));
        Ok(child.id.into())
    }

    pub fn exit_thread(&mut self, code: u64) -> Outcome {
        if self.threads.all.len() == 1 {
            self.exit((code & 0xff) as i32, 0);
        }
        let futex = self.threads.current().exit_futex;
        user::write_optional(futex, 0_u32);
        self.wake(Channel::Futex(futex), 1);
        self.threads.remove_current();
        Err(Stop::Blocked)
    }

    pub fn set_tid_address(&mut self, futex: u64) -> Outcome {
        let thread = self.threads.current();
        thread.exit_futex = futex;
        Ok(thread.id.into())
    }

    pub fn arch_prctl(&mut self, operation: u64, address: u64) -> Outcome {
        if operation != ARCH_SET_FS {
            return Err(EINVAL.into());
        }
        self.threads.current().thread_pointer = address;
        Ok(0)
    }

    pub fn prctl(&mut self, operation: u64, to: u64, room: u64) -> Outcome {
        const PR_SET_NAME: u32 = 15;
        const PR_GET_AUXV: u32 = 0x4155_5856;
        match operation as u32 {
            PR_SET_NAME => Ok(0),
            PR_GET_AUXV => {
                let words = &self.memory.auxiliary;
                (0..room / 8).zip(words).for_each(|(at, word)| user::write(to + 8 * at, *word));
                Ok(8 * words.len() as u64)
            }
            _ => Err(EINVAL.into()),
        }
    }
}

pub fn uname(to: u64, hostname: &str) -> Outcome {
    for (index, text) in (0..).zip(["Linux", hostname, "6.1.0", "#1", "x86_64", ""]) {
        let field = user::bytes(to + 65 * index, 65);
        field.fill(0);
        field[..text.len()].copy_from_slice(text.as_bytes());
    }
    Ok(0)
}

pub fn sysinfo(to: u64) -> Outcome {
    // Total and free memory, in units of one byte.
    user::write(to, [0, 0, 0, 0, MEMORY_BYTES, MEMORY_BYTES, 0, 0, 0, 0, 1, 0, 0, 1]);
    Ok(0)
}

pub fn limit(resource: u64, to: u64) -> Outcome {
    const RLIMIT_STACK: u32 = 3;
    const RLIMIT_NOFILE: u32 = 7;
    let limit = match resource as u32 {
        RLIMIT_STACK => STACK_BYTES,
        RLIMIT_NOFILE => DESCRIPTORS_MAX as u64,
        _ => u64::MAX,
    };
    user::write_optional(to, [limit; 2]);
    Ok(0)
}

pub fn affinity(room: u64, to: u64, processors: u32) -> Outcome {
    if room < 8 {
        return Err(EINVAL.into());
    }
    user::write(to, u64::MAX >> (64 - processors));
    Ok(8)
}
