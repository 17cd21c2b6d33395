//! The calls that control an open file: `fcntl` and `ioctl`.

use alloc::format;

use crate::abi::*;
use crate::machine::user;
use crate::outcome::{DescriptionId, Outcome, done, refuse};
use crate::parts::descriptors::Object;
use crate::parts::processes::settings::RLIMIT_NOFILE;
use crate::parts::sockets::interfaces;
use crate::protocol::Status;
use crate::{Kernel, names};

const O_ASYNC: u64 = 0o20000;

impl Kernel {
    pub fn fcntl(&mut self, descriptor: u64, command: u32, argument: u64) -> Outcome {
        use names::fcntl::*;
        const SETTABLE: u64 = O_APPEND | O_NONBLOCK;
        let id = match command {
            // These work even with `O_PATH`.
            F_DUPFD | F_DUPFD_CLOEXEC | F_GETFD | F_SETFD | F_GETFL => self.find(descriptor)?,
            _ => self.hold(descriptor)?,
        };
        let [limit, _] = self.processes.current().settings.limits(RLIMIT_NOFILE);
        let table = &mut self.processes.current_mut().descriptors;
        match command {
            F_DUPFD | F_DUPFD_CLOEXEC if u64::from(argument as u32) >= limit => Err(EINVAL.into()),
            F_DUPFD => self.duplicate(descriptor, argument, 0),
            F_DUPFD_CLOEXEC => self.duplicate(descriptor, argument, O_CLOEXEC),
            F_GETFD => Ok(table.get_mut(descriptor).closes_on_exec.into()),
            // The only descriptor flag is FD_CLOEXEC, which is 1.
            F_SETFD => done(table.get_mut(descriptor).closes_on_exec = argument & 1 != 0),
            F_GETFL => Ok(self.descriptions[id].flags()),
            F_SETFL if argument & O_ASYNC != 0 => refuse("send SIGIO for O_ASYNC", EINVAL),
            F_SETFL => done(self.descriptions[id].set_flags(SETTABLE, argument)),
            F_GETLK | F_SETLK | F_SETLKW | F_OFD_GETLK | F_OFD_SETLK | F_OFD_SETLKW => {
                self.record_lock(id, command, argument)
            }
            F_GETPIPE_SZ | F_SETPIPE_SZ => {
                let Object::Pipe(inode) = self.descriptions[id].object else {
                    return Err(EBADF.into());
                };
                let pipe = self.pipes.get_mut(inode);
                if command == F_GETPIPE_SZ {
                    return Ok(pipe.capacity());
                }
                pipe.resize(&mut self.pollers, &mut self.scheduler, argument as u32)
            }
            // nginx fails unless this and FIOASYNC succeed, but it works without SIGIO.
            F_SETOWN => done(self.world.note_refusal(self.scheduler.now(), "send SIGIO")),
            // No owner and no signal is ever set.
            F_GETOWN | F_GETSIG => Ok(0),
            _ => refuse(format!("serve `fcntl` with {}", name(command)), EINVAL),
        }
    }

    pub fn ioctl(&mut self, descriptor: u64, request: u32, argument: u64) -> Outcome {
        use names::ioctl::*;
        let id = self.hold(descriptor)?;
        let table = &mut self.processes.current_mut().descriptors;
        let description = &mut self.descriptions[id];
        let answer = |count: usize| done(user::write(argument, count as u32));
        match (request, &description.object) {
            (FIONREAD, Object::Socket) => answer(self.sockets.unread(id)),
            (FIONREAD, Object::Pipe(inode)) => answer(self.pipes.get(*inode).unread()),
            (FIONREAD, Object::File) => {
                let offset = self.files.get(id)?.offset;
                answer(self.known_status(id).length.saturating_sub(offset) as usize)
            }
            (FIONBIO, _) => {
                let flags = if user::read::<u32>(argument) == 0 { 0 } else { O_NONBLOCK };
                done(description.set_flags(O_NONBLOCK, flags))
            }
            (FIOASYNC, _) => done(self.world.note_refusal(self.scheduler.now(), "send SIGIO")),
            (FIOCLEX | FIONCLEX, _) => {
                done(table.get_mut(descriptor).closes_on_exec = request == FIOCLEX)
            }
            // A socket always claims that it has no unsent bytes, and no urgent data.
            (SIOCOUTQ | SIOCATMARK, Object::Socket) => answer(0),
            (SIOCGIFNAME..=SIOCGIFINDEX, Object::Socket) => {
                interfaces::ioctl(self.program.ip, request, argument)
            }
            // Many real file systems lack these requests too, so programs have a fallback.
            (FICLONE | FICLONERANGE | FIDEDUPERANGE | FS_IOC_FIEMAP | FS_IOC_GETFLAGS, _) => {
                Err(EOPNOTSUPP.into())
            }
            // The second byte of a request is its type: `T` for terminals and `m` for tapes. The
            // sandbox has neither. `FIOQSIZE` has the type `T` too, but concerns ordinary files.
            _ if request != FIOQSIZE && b"Tm".contains(&((request >> 8) as u8)) => {
                Err(ENOTTY.into())
            }
            _ => refuse(format!("serve `ioctl` with {}", name(request)), ENOTTY),
        }
    }

    pub(super) fn known_status(&self, id: DescriptionId) -> Status {
        self.files.known_status(&self.descriptions, id, self.program.user)
    }
}
