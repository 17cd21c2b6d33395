//! The system call table. Each call follows its Linux manual page. `other_call` says what happens
//! to those that are not implemented.

mod children;
mod control;
mod descriptors;
mod files;
mod locks;
mod memory;
mod names;
mod paths;
mod pipes;
mod poll;
mod process;
mod signals;
mod sockets;
mod special;
mod time;
mod timers;

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

pub use self::children::{PROCESS, Process};
use self::descriptors::{Buffers, Object};
pub use self::descriptors::{Description, DescriptionId};
pub use self::files::Files;
pub use self::memory::{Memory, STACK_BYTES};
use self::paths::{new_mode, new_owner, write_file_system};
pub use self::pipes::Pipe;
pub use self::signals::{ERESTART, ThreadSignals};
pub use self::sockets::Sockets;
pub use self::time::Futex;
use self::time::{CLOCK_MONOTONIC, SECOND, milliseconds, timespec};
pub use self::timers::Timer;
use self::timers::TimerId;
use crate::abi::sys::*;
use crate::abi::*;
use crate::machine::user;
use crate::protocol::Call;
use crate::{Kernel, Outcome};

impl Kernel {
    /// Ends the guest, because the current thread needs what the sandbox lacks.
    pub fn unsupported(&mut self, mut what: String) -> ! {
        if self.process.has_executed {
            what += &format!(" (in {})", self.process.name);
        }
        let stack = crate::machine::frame::backtrace(&self.threads.current().frame.general);
        crate::world::give_up(what, stack.collect())
    }

    /// Fails a call that Linux would have served, and tells the world that it "cannot `what`".
    pub fn refuse<T>(&mut self, what: impl Into<String>, errno: Errno) -> Outcome<T> {
        self.note_refusal(what);
        Err(errno.into())
    }

    /// Only tells the world, for a call that does a part of its work.
    pub fn note_refusal(&mut self, what: impl Into<String>) {
        let what = what.into();
        if self.refused.insert(what.clone()) {
            self.tell(&Call::Refused { what });
        }
    }

    /// Fails a call that Linux serves only for root.
    pub fn privileged<T>(&mut self) -> Outcome<T> {
        let name = name(self.threads.call().number);
        self.refuse(format!("serve `{name}` with the privileges of root"), EPERM)
    }

    pub fn system_call(&mut self, number: u64, arguments: [u64; 6]) -> Outcome {
        let [a, b, c, d, ..] = arguments;
        let timer = TimerId::Posix(self.process.index, a as u32);
        match number {
            FUTEX => self.futex(arguments),
            CLOCK_GETTIME => self.clock_gettime(a, b),
            CLOCK_GETRES => done(user::write_optional(b, [0_u64, 1])),
            GETTIMEOFDAY => self.gettimeofday(a),
            TIME => self.time(a),
            NANOSLEEP => self.sleep(timespec(a), b),
            CLOCK_NANOSLEEP => self.clock_nanosleep(a, b, c, d),
            SCHED_YIELD => self.sched_yield(),
            ALARM => self.alarm(a as u32),
            SETITIMER => self.setitimer(a, b, c),
            GETITIMER => self.setitimer(a, 0, b),
            TIMER_CREATE => self.timer_create(a, b, c),
            TIMER_SETTIME => self.set_timer(timer, b, c, d),
            TIMER_GETTIME => self.set_timer(timer, 0, 0, b),
            TIMER_DELETE => done(_ = self.timers.remove(self.find_timer(timer)?)),
            TIMERFD_CREATE => self.timerfd_create(a, b),
            TIMERFD_SETTIME => self.set_timer(TimerId::File(self.find(a)?), b, c, d),
            TIMERFD_GETTIME => self.set_timer(TimerId::File(self.find(a)?), 0, 0, b),
            RT_SIGACTION => self.sigaction(a, b, c),
            RT_SIGPROCMASK => self.sigprocmask(a, b, c),
            RT_SIGRETURN => self.sigreturn(),
            RT_SIGPENDING => done(user::write(a, self.pending_signals(self.process.index))),
            RT_SIGSUSPEND => self.with_mask(a).sleep(None, 0),
            RT_SIGTIMEDWAIT => self.sigtimedwait(a, b, c),
            PAUSE => self.sleep(None, 0),
            SIGALTSTACK => self.sigaltstack(a, b),
            SIGNALFD => self.signalfd(a, b, 0),
            SIGNALFD4 => self.signalfd(a, b, d),
            KILL => self.kill(a, b, 0),
            TKILL => self.kill_thread(a, b, 0),
            TGKILL => self.kill_thread(b, c, 0),
            RT_SIGQUEUEINFO => self.kill(a, b, c),
            RT_TGSIGQUEUEINFO => self.kill_thread(b, c, d),
            MMAP => self.mmap(arguments),
            MUNMAP => self.munmap(a, b),
            MPROTECT | PKEY_MPROTECT => self.mprotect(a, b, c),
            MADVISE => self.madvise(a, b, c),
            MREMAP => self.mremap(arguments),
            MSYNC => self.msync(a, c),
            MINCORE => self.mincore(a, b, c),
            _ => self.descriptor_call(number, arguments),
        }
    }

    fn descriptor_call(&mut self, number: u64, arguments: [u64; 6]) -> Outcome {
        const RWF_NOWAIT: u32 = 8;
        let [a, b, c, d, e, f] = arguments;
        let offset = Some(d).filter(|it| *it != u64::MAX);
        match number {
            READ => self.read(a, Buffers::One(b, c), None),
            WRITE => self.write(a, Buffers::One(b, c), None),
            READV => self.read(a, Buffers::Many(b, c), None),
            WRITEV => self.write(a, Buffers::Many(b, c), None),
            PREAD64 => self.read(a, Buffers::One(b, c), Some(d)),
            PWRITE64 => self.write(a, Buffers::One(b, c), Some(d)),
            PREADV2 | PWRITEV2 if f as u32 & !RWF_NOWAIT != 0 => {
                self.refuse("serve the flags of `preadv2` and `pwritev2`", EOPNOTSUPP)
            }
            PREADV | PREADV2 => self.read(a, Buffers::Many(b, c), offset),
            PWRITEV | PWRITEV2 => self.write(a, Buffers::Many(b, c), offset),
            SENDFILE => self.sendfile(a, b, c, d),
            RECVFROM => self.recvfrom(arguments),
            SENDTO => self.sendto(arguments),
            RECVMSG => self.recvmsg(a, b, c),
            SENDMSG => self.sendmsg(a, b, c),
            RECVMMSG | SENDMMSG => self.one_of_many(number == SENDMMSG, arguments),
            CLOSE => self.close(a),
            CLOSE_RANGE => self.close_range(a as u32, b as u32, c as u32),
            DUP => self.duplicate(a, 0, 0),
            DUP2 => self.duplicate_to(a, b, 0),
            DUP3 if a as u32 == b as u32 => Err(EINVAL.into()),
            DUP3 => self.duplicate_to(a, b, c),
            FCNTL => self.fcntl(a, b as u32, c),
            IOCTL => self.ioctl(a, b as u32, c),
            EVENTFD => self.eventfd(a, 0),
            EVENTFD2 => self.eventfd(a, b),
            PIPE => self.pipe(a, 0),
            PIPE2 => self.pipe(a, b),
            SOCKETPAIR => self.socketpair(a, b, d),
            SOCKET => self.open_socket(a, b, c),
            BIND => self.bind(a, b, c),
            LISTEN => self.listen(a),
            ACCEPT => self.accept(a, b, c, 0),
            ACCEPT4 => self.accept(a, b, c, d),
            CONNECT => self.connect(a, b, c),
            SHUTDOWN => self.shutdown(a, b as u32),
            GETSOCKNAME | GETPEERNAME => self.socket_name(a, number == GETPEERNAME, b, c),
            SETSOCKOPT => self.setsockopt(a, (b as u32, c as u32), d, e as u32),
            GETSOCKOPT => self.getsockopt(a, (b as u32, c as u32), d, e),
            EPOLL_CREATE => self.epoll_create(0),
            EPOLL_CREATE1 => self.epoll_create(a),
            EPOLL_CTL => self.epoll_ctl(a, b, c, d),
            EPOLL_WAIT => self.epoll_wait(a, b, c, milliseconds(d)),
            EPOLL_PWAIT => self.with_mask(e).epoll_wait(a, b, c, milliseconds(d)),
            EPOLL_PWAIT2 => self.with_mask(e).epoll_wait(a, b, c, timespec(d)),
            POLL => self.poll(a, b, milliseconds(c)),
            PPOLL => self.with_mask(d).poll(a, b, timespec(c)),
            SELECT => self.select(arguments, 1_000),
            PSELECT6 => self.with_mask(if f == 0 { 0 } else { user::read(f) }).select(arguments, 1),
            _ => self.file_call(number, arguments),
        }
    }

    fn file_call(&mut self, number: u64, arguments: [u64; 6]) -> Outcome {
        let [a, b, c, d, e, _] = arguments;
        let (named, open, at) = ((AT_FDCWD, a), (a, 0), (a, b));
        match number {
            OPEN => self.open(named, b, c),
            CREAT => self.open(named, O_WRONLY | O_CREAT | O_TRUNC, b),
            OPENAT => self.open(at, c, d),
            MEMFD_CREATE => self.memfd_create(a, b),
            STAT => self.stat(named, b, 0),
            LSTAT => self.stat(named, b, AT_SYMLINK_NOFOLLOW),
            FSTAT => self.stat(open, b, AT_EMPTY_PATH),
            NEWFSTATAT => self.stat(at, c, d),
            STATFS => self.look_up(named, 0).and_then(|_| write_file_system(b)),
            FSTATFS => self.find(a).and_then(|_| write_file_system(b)),
            ACCESS => self.access(named, b, 0),
            FACCESSAT => self.access(at, c, 0),
            FACCESSAT2 => self.access(at, c, d),
            READLINK => self.readlink(named, b, c),
            READLINKAT => self.readlink(at, c, d),
            GETCWD => self.getcwd(a, b),
            CHDIR => self.chdir(named, 0),
            FCHDIR => self.chdir(open, AT_EMPTY_PATH),
            MKDIR => self.make(named, b & 0o1777 | S_IFDIR),
            MKDIRAT => self.make(at, c & 0o1777 | S_IFDIR),
            MKNOD => self.make(named, b),
            MKNODAT => self.make(at, c),
            SYMLINK => self.symlink(a, (AT_FDCWD, b)),
            SYMLINKAT => self.symlink(a, (b, c)),
            LINK => self.link(named, (AT_FDCWD, b), 0),
            LINKAT => self.link(at, (c, d), e),
            UNLINK | RMDIR => self.remove(named, number == RMDIR),
            UNLINKAT => self.remove(at, c as u32 != 0),
            RENAME => self.rename(named, (AT_FDCWD, b), 0),
            RENAMEAT => self.rename(at, (c, d), 0),
            RENAMEAT2 => self.rename(at, (c, d), e as u32),
            CHMOD => self.change(named, new_mode(b), 0),
            FCHMOD => self.change(open, new_mode(b), AT_EMPTY_PATH),
            FCHMODAT => self.change(at, new_mode(c), 0),
            FCHMODAT2 => self.change(at, new_mode(c), d),
            CHOWN => self.change(named, new_owner(b, c), 0),
            LCHOWN => self.change(named, new_owner(b, c), AT_SYMLINK_NOFOLLOW),
            FCHOWN => self.change(open, new_owner(b, c), AT_EMPTY_PATH),
            FCHOWNAT => self.change(at, new_owner(c, d), e),
            UTIME => self.set_times(named, b, 0, 0),
            UTIMES => self.set_times(named, b, 1_000, 0),
            FUTIMESAT => self.set_times(at, c, 1_000, 0),
            UTIMENSAT => self.set_times(at, c, 1, d),
            GETDENTS64 => self.getdents(a, b, c),
            LSEEK => self.lseek(a, b as i64, c as u32),
            FSYNC | FDATASYNC => self.sync(a),
            SYNC | SYNCFS => self.sync_all(),
            TRUNCATE => self.truncate_path(a, b),
            FTRUNCATE => self.truncate(a, b),
            FALLOCATE => self.fallocate(a, b, c.saturating_add(d)),
            FLOCK => self.flock(a, b as u32),
            INOTIFY_INIT => self.open_object(Object::Watches(Vec::new()), 0),
            INOTIFY_INIT1 => self.open_object(Object::Watches(Vec::new()), a),
            INOTIFY_ADD_WATCH => self.add_watch(a, b),
            _ => self.process_call(number, arguments),
        }
    }

    fn process_call(&mut self, number: u64, arguments: [u64; 6]) -> Outcome {
        let ([a, b, c, d, e, _], [user, group]) = (arguments, self.process.credentials);
        match number {
            CLONE => self.clone_task(arguments),
            FORK => self.clone_task([SIGCHLD, 0, 0, 0, 0, 0]),
            VFORK => self.clone_task([children::VFORK_FLAGS, 0, 0, 0, 0, 0]),
            EXECVE => self.execve((AT_FDCWD, a), [b, c], 0),
            EXECVEAT => self.execve((a, b), [c, d], e),
            EXIT => self.exit_thread(a),
            EXIT_GROUP => self.exit_group(a),
            WAIT4 => self.wait4(a, b, c, d),
            WAITID => self.waitid(arguments),
            SET_TID_ADDRESS => self.set_tid_address(a),
            ARCH_PRCTL => self.arch_prctl(a, b),
            PRCTL => self.prctl(a as u32, b, c),
            GETTID => Ok(self.threads.current().id.into()),
            GETPID => Ok(self.process.id.into()),
            GETPPID => Ok(self.process.parent.into()),
            GETPGRP => Ok(self.process.group.into()),
            GETPGID => Ok(self.process.all[self.find_process(a)?].group.into()),
            GETSID => Ok(self.process.all[self.find_process(a)?].session.into()),
            SETPGID => self.setpgid(a, b as u32),
            SETSID => self.setsid(),
            GETUID | GETEUID | SETFSUID => Ok(user.into()),
            GETGID | GETEGID | SETFSGID => Ok(group.into()),
            GETRESUID => done([a, b, c].into_iter().for_each(|at| user::write(at, user))),
            GETRESGID => done([a, b, c].into_iter().for_each(|at| user::write(at, group))),
            SETUID | SETGID => self.set_credentials((number == SETGID).into(), &[a]),
            SETREUID | SETREGID => self.set_credentials((number == SETREGID).into(), &[a, b]),
            SETRESUID | SETRESGID => self.set_credentials((number == SETRESGID).into(), &[a, b, c]),
            CAPGET => self.capget(a, b),
            UMASK => Ok(core::mem::replace(&mut self.process.settings.umask, a & 0o777)),
            UNAME => self.uname(a),
            SYSINFO => self.sysinfo(a),
            GETRLIMIT => self.limit(0, a, 0, b),
            SETRLIMIT => self.limit(0, a, b, 0),
            PRLIMIT64 => self.limit(a, b, c, d),
            GETPRIORITY => Ok((20 - self.process.settings.nice) as u64),
            SETPRIORITY => done(self.process.settings.nice = (c as i32).clamp(-20, 19)),
            // Computing takes no time.
            GETRUSAGE => done(user::write(b, [0_u64; 18])),
            TIMES => done(user::write_optional(a, [0_u64; 4]))
                .and(Ok(self.reading(CLOCK_MONOTONIC) / (SECOND / 100))),
            SCHED_GETAFFINITY => self.affinity(b, c),
            SCHED_RR_GET_INTERVAL => done(user::write(b, [0_u64; 2])),
            SCHED_GETPARAM => done(user::write(b, 0_u32)),
            // No further groups, the default policies, and the default execution domain.
            GETGROUPS | SCHED_GETSCHEDULER | IOPRIO_GET => Ok(0),
            PERSONALITY if a as u32 == u32::MAX => Ok(0),
            SCHED_GET_PRIORITY_MIN => Ok(matches!(a as u32, 1 | 2).into()),
            SCHED_GET_PRIORITY_MAX => Ok(if matches!(a as u32, 1 | 2) { 99 } else { 0 }),
            GETCPU => done([a, b].into_iter().for_each(|at| user::write_optional(at, 0_u32))),
            GETRANDOM => done(self.random.entropy.fill(user::bytes(a, b))).and(Ok(b)),
            _ => self.other_call(number),
        }
    }

    /// The calls that are not implemented. `docs/applications/linux.md` has the same lists.
    fn other_call(&mut self, number: u64) -> Outcome {
        match number {
            // Harmless: these tune caching, paging and scheduling, and promise nothing else.
            FADVISE64 | READAHEAD | SYNC_FILE_RANGE | MLOCK | MLOCK2 | MUNLOCK | MLOCKALL
            | MUNLOCKALL | SCHED_SETAFFINITY | SCHED_SETPARAM | SCHED_SETSCHEDULER | IOPRIO_SET
            | INOTIFY_RM_WATCH => Ok(0),
            // A heap that cannot grow: `malloc` maps memory instead.
            BRK => Ok(0),
            // Old kernels and containers lack these, so runtimes and libraries have a fallback.
            CLONE3
            | RSEQ
            | STATX
            | MEMBARRIER
            | COPY_FILE_RANGE
            | OPENAT2
            | SET_ROBUST_LIST
            | PIDFD_OPEN
            | PIDFD_SEND_SIGNAL
            | IO_URING_SETUP
            | PKEY_ALLOC
            | PKEY_FREE
            | MSEAL
            | GET_MEMPOLICY
            | SET_MEMPOLICY
            | MBIND
            | MAP_SHADOW_STACK
            | FUTEX_WAITV
            | LANDLOCK_CREATE_RULESET
            | STATMOUNT
            | LISTMOUNT
            | SETXATTRAT..=REMOVEXATTRAT => Err(ENOSYS.into()),
            // So do some file systems.
            SPLICE if self.space.is_go => Err(EINVAL.into()),
            SPLICE => self.refuse("serve the system call `splice`", EINVAL),
            SETXATTR..=FREMOVEXATTR => Err(EOPNOTSUPP.into()),
            // Linux itself no longer has these, or never had them.
            USELIB
            | SYSCTL
            | CREATE_MODULE
            | GET_KERNEL_SYMS
            | QUERY_MODULE
            | NFSSERVCTL..=SECURITY
            | LOOKUP_DCOOKIE
            | EPOLL_CTL_OLD
            | EPOLL_WAIT_OLD
            | VSERVER => Err(ENOSYS.into()),
            SETGROUPS
            | CAPSET
            | CHROOT
            | PIVOT_ROOT
            | ACCT
            | SETTIMEOFDAY..=IOPERM
            | CLOCK_SETTIME
            | INIT_MODULE
            | FINIT_MODULE
            | DELETE_MODULE
            | KEXEC_LOAD
            | KEXEC_FILE_LOAD
            | SYSLOG
            | VHANGUP
            | QUOTACTL
            | UNSHARE
            | SETNS
            | BPF
            | PERF_EVENT_OPEN
            | USERFAULTFD
            | FANOTIFY_INIT
            | OPEN_BY_HANDLE_AT
            | OPEN_TREE..=FSPICK
            | MOUNT_SETATTR => self.privileged(),
            _ => self.unsupported(format!("serve the system call `{}`", name(number))),
        }
    }
}

/// The outcome of a call that returns nothing.
fn done((): ()) -> Outcome {
    Ok(0)
}
