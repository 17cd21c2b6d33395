//! The system call table. Each call follows its Linux manual page, as far as a program can observe
//! when it is the only process on its machine.

mod descriptors;
mod files;
mod memory;
mod paths;
mod poll;
mod process;
mod signals;
mod sockets;
mod time;

use alloc::format;
use alloc::string::String;

use self::descriptors::Buffers;
pub use self::descriptors::{DescriptionId, Descriptors};
pub use self::files::Files;
pub use self::memory::{Memory, STACK_BYTES};
pub use self::process::{PROCESS, USER};
pub use self::signals::{Signals, ThreadSignals};
pub use self::sockets::Sockets;
use self::time::{milliseconds, timespec};
use crate::abi::sys::*;
use crate::abi::{AT_FDCWD, EFAULT, EINVAL, ENOSYS};
use crate::machine::user;
use crate::{Kernel, Outcome};

impl Kernel {
    /// Ends the guest, because the current thread needs what the sandbox lacks.
    pub fn unsupported(&mut self, what: String) -> ! {
        let stack = crate::stall::stack(&self.threads.current().frame.general);
        crate::world::give_up(what, stack.collect())
    }

    pub fn system_call(&mut self, number: u64, arguments: [u64; 6]) -> Outcome {
        let [a, b, c, d, e, _] = arguments;
        match number {
            FUTEX => self.futex(a, b, c as u32, d),
            CLOCK_GETTIME => self.clock_gettime(a, b),
            CLOCK_GETRES => done(user::write_optional(b, [0_u64, 1])),
            GETTIMEOFDAY => self.gettimeofday(a),
            TIME => self.time(a),
            NANOSLEEP => self.sleep(timespec(a), b),
            CLOCK_NANOSLEEP => self.clock_nanosleep(a, b, c, d),
            SCHED_YIELD => self.sched_yield(),
            CLONE => self.clone_thread(a, b, c, d, e),
            FORK | VFORK | EXECVE => self.unsupported("start a child process".into()),
            EXIT => self.exit_thread(a),
            EXIT_GROUP => self.exit((a & 0xff) as i32, 0),
            SET_TID_ADDRESS => self.set_tid_address(a),
            ARCH_PRCTL => self.arch_prctl(a, b),
            PRCTL => self.prctl(a, b, c),
            GETTID => Ok(self.threads.current().id.into()),
            GETPID => Ok(PROCESS.into()),
            GETPPID => Ok(1),
            GETUID | GETEUID | GETGID | GETEGID => Ok(USER),
            UMASK => Ok(0o22),
            UNAME => process::uname(a, &self.program.hostname),
            SYSINFO => process::sysinfo(a),
            GETRLIMIT => process::limit(a, b),
            PRLIMIT64 => process::limit(b, d),
            GETRUSAGE => done(user::write(b, [0_u64; 18])),
            SCHED_GETAFFINITY => process::affinity(b, c, self.cores.count()),
            GETCPU => done([a, b].into_iter().for_each(|at| user::write_optional(at, 0_u32))),
            GETRANDOM => done(self.random.entropy.fill(user::bytes(a, b))).and(Ok(b)),
            RT_SIGACTION => self.sigaction(a, b, c),
            RT_SIGPROCMASK => self.sigprocmask(a, b, c),
            RT_SIGRETURN => self.sigreturn(),
            SIGALTSTACK => self.sigaltstack(a, b),
            KILL => self.kill(a, None, b),
            TKILL => self.kill(0, Some(a), b),
            TGKILL => self.kill(a, Some(b), c),
            MMAP => self.mmap(arguments),
            MUNMAP => self.munmap(a, b),
            MPROTECT => self.memory.protect(a, b, c),
            MADVISE => self.madvise(a, b, c),
            MREMAP => self.mremap(arguments),
            // A heap that cannot grow: `malloc` maps memory instead.
            BRK => Ok(0),
            // Hints, and what makes no difference here.
            SETRLIMIT | SET_ROBUST_LIST | FADVISE64 | SYNC_FILE_RANGE | MSYNC | MLOCK | MUNLOCK
            | MLOCKALL | FCHMOD => Ok(0),
            // Programs cope with kernels that lack these.
            CLONE3 | RSEQ | STATX | INOTIFY_INIT1 | MEMBARRIER | COPY_FILE_RANGE | SENDFILE
            | PIDFD_OPEN | FACCESSAT2 | EPOLL_PWAIT2 | STATFS | FSTATFS => Err(ENOSYS.into()),
            SPLICE => Err(EINVAL.into()),
            _ => self.descriptor_call(number, arguments),
        }
    }

    fn descriptor_call(&mut self, number: u64, arguments: [u64; 6]) -> Outcome {
        let [a, b, c, d, e, f] = arguments;
        match number {
            READ => self.read(a, Buffers::One(b, c), None, 0),
            WRITE => self.write(a, Buffers::One(b, c), None, 0),
            READV => self.read(a, Buffers::Many(b, c), None, 0),
            WRITEV => self.write(a, Buffers::Many(b, c), None, 0),
            PREAD64 => self.read(a, Buffers::One(b, c), Some(d), 0),
            PWRITE64 => self.write(a, Buffers::One(b, c), Some(d), 0),
            PREADV | PREADV2 => self.read(a, Buffers::Many(b, c), Some(d), 0),
            PWRITEV => self.write(a, Buffers::Many(b, c), Some(d), 0),
            RECVFROM => {
                // A stream names no sender.
                user::write_optional(f, 0_u32);
                self.read(a, Buffers::One(b, c), None, d)
            }
            SENDTO => self.write(a, Buffers::One(b, c), None, d),
            RECVMSG => self.read(a, Buffers::of_received_message(b), None, c),
            SENDMSG => self.write(a, Buffers::of_message(b), None, c),
            CLOSE => self.close(a),
            DUP => self.duplicate(a, 0),
            DUP2 | DUP3 => self.duplicate_to(a, b),
            FCNTL => self.fcntl(a, b, c),
            IOCTL => self.ioctl(a, b, c),
            EVENTFD2 => self.eventfd(a, b),
            PIPE => self.pair(a, 0),
            PIPE2 => self.pair(a, b),
            SOCKETPAIR => self.pair(d, b),
            SOCKET => self.socket(a, b, c),
            BIND => self.bind(a, b),
            LISTEN => self.listen(a),
            ACCEPT => self.accept(a, b, c, 0),
            ACCEPT4 => self.accept(a, b, c, d),
            CONNECT => self.connect(a, b),
            SHUTDOWN => self.shutdown(a, b),
            GETSOCKNAME | GETPEERNAME => self.socket_name(a, number == GETPEERNAME, b, c),
            SETSOCKOPT => self.stream(a).and(Ok(0)),
            GETSOCKOPT => self.getsockopt(a, (b, c), d, e),
            EPOLL_CREATE | EPOLL_CREATE1 => self.epoll_create(),
            EPOLL_CTL => self.epoll_ctl(a, b, c, d),
            EPOLL_WAIT | EPOLL_PWAIT => self.epoll_wait(a, b, c, milliseconds(d)),
            POLL => self.poll(a, b, milliseconds(c)),
            PPOLL => self.poll(a, b, timespec(c)),
            _ => self.file_call(number, arguments),
        }
    }

    fn file_call(&mut self, number: u64, [a, b, c, d, e, _]: [u64; 6]) -> Outcome {
        match number {
            OPEN => self.open(AT_FDCWD, a, b),
            OPENAT => self.open(a, b, c),
            STAT | LSTAT => self.stat(AT_FDCWD, a, b),
            // Rust's standard library asks so whether `statx` exists.
            NEWFSTATAT if b == 0 => Err(EFAULT.into()),
            NEWFSTATAT if user::read::<u8>(b) == 0 => self.fstat(a, c),
            NEWFSTATAT => self.stat(a, b, c),
            FSTAT => self.fstat(a, b),
            ACCESS | CHMOD => self.stat(AT_FDCWD, a, 0),
            FACCESSAT | FCHMODAT => self.stat(a, b, 0),
            // There are no symbolic links.
            READLINK => self.stat(AT_FDCWD, a, 0).and(Err(EINVAL.into())),
            READLINKAT => self.stat(a, b, 0).and(Err(EINVAL.into())),
            GETCWD => paths::getcwd(a, b),
            MKDIR => self.mkdir(AT_FDCWD, a),
            MKDIRAT => self.mkdir(a, b),
            UNLINK | RMDIR => self.remove(AT_FDCWD, a, number == RMDIR),
            UNLINKAT => self.remove(a, b, c != 0),
            RENAME => self.rename((AT_FDCWD, a), (AT_FDCWD, b)),
            RENAMEAT2 if e as u32 != 0 => Err(EINVAL.into()),
            RENAMEAT | RENAMEAT2 => self.rename((a, b), (c, d)),
            GETDENTS64 => self.getdents(a, b, c),
            LSEEK => self.lseek(a, b as i64, c),
            FSYNC | FDATASYNC => self.sync(a),
            FTRUNCATE => self.truncate(a, b),
            FALLOCATE => self.fallocate(a, b, c.saturating_add(d)),
            FLOCK => self.flock(a, b),
            _ => self.unsupported(format!("serve system call {number} of x86-64 Linux")),
        }
    }
}

/// The outcome of a call that returns nothing.
fn done((): ()) -> Outcome {
    Ok(0)
}
