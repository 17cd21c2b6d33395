//! `fcntl` and `ioctl`.

use alloc::format;

use super::descriptors::Object;
use super::locks::Owner;
use super::{done, names};
use crate::abi::*;
use crate::machine::user;
use crate::{Kernel, Outcome};

const O_ASYNC: u64 = 0o20000;

impl Kernel {
    fn closes_on_exec(&mut self, descriptor: u64) -> &mut bool {
        &mut self.process.descriptors[descriptor as u32 as usize].closes_on_exec
    }

    pub fn fcntl(&mut self, descriptor: u64, command: u32, argument: u64) -> Outcome {
        use names::fcntl::*;
        const SETTABLE: u64 = O_APPEND | O_NONBLOCK;
        let (id, process) = (self.hold(descriptor)?, Owner::Process(self.process.id));
        let flags = &mut self.descriptions[id].flags;
        match command {
            F_DUPFD => self.duplicate(descriptor, argument, 0),
            F_DUPFD_CLOEXEC => self.duplicate(descriptor, argument, O_CLOEXEC),
            F_GETFD => Ok((*self.closes_on_exec(descriptor)).into()),
            F_SETFD => done(*self.closes_on_exec(descriptor) = argument & 1 != 0),
            F_GETFL => Ok(*flags),
            F_SETFL if argument & O_ASYNC != 0 => self.refuse("send SIGIO for O_ASYNC", EINVAL),
            F_SETFL => done(*flags = *flags & !SETTABLE | argument & SETTABLE),
            F_GETLK => self.test_lock(id, process, argument),
            F_OFD_GETLK => self.test_lock(id, Owner::Description(id), argument),
            F_SETLK | F_SETLKW => self.set_lock(id, process, argument, command == F_SETLKW),
            F_OFD_SETLK | F_OFD_SETLKW => {
                self.set_lock(id, Owner::Description(id), argument, command == F_OFD_SETLKW)
            }
            F_GETPIPE_SZ => self.pipe_capacity(id, None),
            F_SETPIPE_SZ => self.pipe_capacity(id, Some(argument as u32 as usize)),
            // nginx insists on this and on FIOASYNC, but does without the signal.
            F_SETOWN => done(self.note_refusal("send SIGIO")),
            F_GETOWN | F_GETSIG => Ok(0),
            _ => self.refuse(format!("serve `fcntl` with {}", name(command)), EINVAL),
        }
    }

    pub fn ioctl(&mut self, descriptor: u64, request: u32, argument: u64) -> Outcome {
        use names::ioctl::*;
        let id = self.find(descriptor)?;
        let description = &mut self.descriptions[id];
        let answer = |count: usize| done(user::write(argument, count as u32));
        match (request, &description.object) {
            (FIONREAD, Object::Socket(socket)) => answer(socket.unread()),
            (FIONREAD, Object::Pipe(pipe)) => answer(self.pipes[*pipe].buffer.len()),
            (FIONREAD, Object::File(file)) => {
                answer(self.files.status(file).length.saturating_sub(file.offset) as usize)
            }
            (FIONBIO, _) if user::read::<u32>(argument) == 0 => {
                done(description.flags &= !O_NONBLOCK)
            }
            (FIONBIO, _) => done(description.flags |= O_NONBLOCK),
            (FIOASYNC, _) => done(self.note_refusal("send SIGIO")),
            (FIOCLEX | FIONCLEX, _) => done(*self.closes_on_exec(descriptor) = request == FIOCLEX),
            (SIOCOUTQ | SIOCATMARK, Object::Socket(_)) => answer(0),
            (SIOCGIFNAME..=SIOCGIFINDEX, Object::Socket(_)) => {
                self.interface_ioctl(request, argument)
            }
            // Many file systems lack these.
            (FICLONE | FICLONERANGE | FIDEDUPERANGE | FS_IOC_FIEMAP | FS_IOC_GETFLAGS, _) => {
                Err(EOPNOTSUPP.into())
            }
            // Nothing here is a terminal or a tape.
            _ if request != FIOQSIZE && b"Tm".contains(&((request >> 8) as u8)) => {
                Err(ENOTTY.into())
            }
            _ => self.refuse(format!("serve `ioctl` with {}", name(request)), ENOTTY),
        }
    }
}
