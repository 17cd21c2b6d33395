//! The system call table. Each call follows its Linux manual page. The table is split into several
//! `dispatch` functions, each of which passes unknown calls on to the next. `decline` comes last,
//! and lists the calls that are not implemented.
//!
//! Most calls go straight to one part. The submodules implement the calls that need several parts.

mod children;
mod control;
mod descriptors;
mod locking;
mod mappings;
mod transfers;
mod waits;

use alloc::format;
use alloc::vec::Vec;

use crate::Kernel;
use crate::abi::sys::*;
use crate::abi::*;
use crate::buffers::Buffers;
use crate::machine::user;
use crate::outcome::{Outcome, done, privileged, refuse, unsupported};
use crate::parts::clock::TimeFormat::{Timespec, Timeval};
use crate::parts::clock::{milliseconds, timespec};
use crate::parts::descriptors::{Counter, Object};
use crate::parts::paths::changes::{new_mode, new_owner};
use crate::parts::paths::reading::write_file_system;
use crate::parts::processes::NO_USAGE;
use crate::parts::timers::{TIMER_ABSTIME, TimerId};
use crate::parts::{futexes, memory, system};

impl Kernel {
    /// Attempts a system call of the current thread. This function itself serves time, signals and
    /// memory. `a` to `f` are the call's raw arguments, in order.
    pub fn dispatch(&mut self, number: u64, arguments: [u64; 6]) -> Outcome {
        let [a, b, c, d, ..] = arguments;
        let clock = self.scheduler.clock();
        let process = self.processes.current_index();
        let timer = TimerId::Posix(process, a as u32);
        match number {
            FUTEX => futexes::futex(&mut self.scheduler, &self.spaces, arguments),
            CLOCK_GETTIME => clock.clock_gettime(a, b),
            // Every clock has a resolution of one nanosecond.
            CLOCK_GETRES => done(user::write_optional(b, [0_u64, 1])),
            GETTIMEOFDAY => clock.gettimeofday(a),
            TIME => clock.time(a),
            NANOSLEEP => self.sleep(timespec(a), b),
            CLOCK_NANOSLEEP if b & TIMER_ABSTIME != 0 => self.sleep(clock.until(a, c), 0),
            CLOCK_NANOSLEEP => self.sleep(timespec(c), d),
            SCHED_YIELD => self.scheduler.sched_yield(),
            ALARM => self.timers.alarm(clock, process, a as u32),
            SETITIMER => self.timers.setitimer(clock, process, a as u32, b, c),
            // A call that gets a timer is the call that sets it, with a null new setting.
            GETITIMER => self.timers.setitimer(clock, process, a as u32, 0, b),
            TIMER_CREATE => self.timers.timer_create(process, a, b, c),
            TIMER_SETTIME => self.timers.exchange(clock, timer, b, c, d),
            TIMER_GETTIME => self.timers.exchange(clock, timer, 0, 0, b),
            TIMER_DELETE => self.timers.timer_delete(timer),
            TIMERFD_SETTIME => self.timers.exchange(clock, TimerId::File(self.find(a)?), b, c, d),
            TIMERFD_GETTIME => self.timers.exchange(clock, TimerId::File(self.find(a)?), 0, 0, b),
            RT_SIGACTION => self.signal_calls().sigaction(a, b, c),
            RT_SIGPROCMASK => self.signal_calls().sigprocmask(a, b, c),
            RT_SIGRETURN => self.scheduler.current().sigreturn(),
            RT_SIGPENDING => self.signal_calls().sigpending(a),
            RT_SIGSUSPEND => self.with_mask(a).sleep(None, 0),
            RT_SIGTIMEDWAIT => self.signal_calls().sigtimedwait(a, b, c),
            PAUSE => self.sleep(None, 0),
            SIGALTSTACK => self.scheduler.current().sigaltstack(a, b),
            KILL => self.signal_calls().kill(a, b, 0),
            TKILL => self.signal_calls().kill_thread(a, b, 0),
            // A thread's ID is unique in the guest, so the process's ID in `a` is not checked.
            TGKILL => self.signal_calls().kill_thread(b, c, 0),
            RT_SIGQUEUEINFO => self.signal_calls().kill(a, b, c),
            RT_TGSIGQUEUEINFO => self.signal_calls().kill_thread(b, c, d),
            MMAP => self.mmap(arguments),
            MUNMAP => self.munmap(a, b),
            MPROTECT | PKEY_MPROTECT => self.spaces.current_mut().mprotect(&self.files, a, b, c),
            MADVISE => memory::madvise(a, b, c),
            MREMAP => self.mremap(arguments),
            MSYNC => self.msync(a, c),
            MINCORE => self.spaces.current().memory().mincore(a, b, c),
            SHMGET => self.segment_calls().shmget(a as u32, b, c as u32),
            SHMAT => self.segment_calls().shmat(a as u32, b, c as u32),
            SHMDT => self.segment_calls().shmdt(a),
            SHMCTL => self.segment_calls().shmctl(a as u32, b as u32, c),
            _ => self.dispatch_transfer(number, arguments),
        }
    }

    /// Reading, writing, waiting for readiness, and sockets.
    fn dispatch_transfer(&mut self, number: u64, arguments: [u64; 6]) -> Outcome {
        const RWF_NOWAIT: u32 = 8;
        let [a, b, c, d, e, f] = arguments;
        // For `preadv2` and `pwritev2`, an offset of -1 means the file's current offset.
        let offset = (d != u64::MAX).then_some(d);
        match number {
            READ => self.read(a, Buffers::One(b, c), None),
            WRITE => self.write(a, Buffers::One(b, c), None),
            READV => self.read(a, Buffers::Many(b, c), None),
            WRITEV => self.write(a, Buffers::Many(b, c), None),
            PREAD64 | PWRITE64 | PREADV | PWRITEV if (d as i64) < 0 => Err(EINVAL.into()),
            PREAD64 => self.read(a, Buffers::One(b, c), Some(d)),
            PWRITE64 => self.write(a, Buffers::One(b, c), Some(d)),
            PREADV2 | PWRITEV2 if f as u32 & !RWF_NOWAIT != 0 => {
                refuse("serve the flags of `preadv2` and `pwritev2`", EOPNOTSUPP)
            }
            PREADV | PREADV2 => self.read(a, Buffers::Many(b, c), offset),
            PWRITEV | PWRITEV2 => self.write(a, Buffers::Many(b, c), offset),
            SENDFILE => self.sendfile(a, b, c, d),
            RECVFROM => self.recvfrom(arguments),
            SENDTO => self.socket_calls().sendto(arguments),
            RECVMSG => self.recvmsg(a, b, c),
            SENDMSG => self.socket_calls().sendmsg(a, b, c),
            RECVMMSG | SENDMMSG => self.transfer_first_message(number, arguments),
            SOCKET => self.socket_calls().open(a, b, c).and_then(|id| self.install(id, 0, b)),
            SOCKETPAIR => {
                let ends = self.socket_calls().open_pair(a, b)?;
                self.install_pair(ends, b, d)
            }
            BIND => self.socket_calls().bind(a, b, c),
            LISTEN => self.socket_calls().listen(a),
            ACCEPT | ACCEPT4 => {
                let flags = if number == ACCEPT4 { d } else { 0 };
                let id = self.socket_calls().accept(a, b, c, flags)?;
                self.install(id, 0, flags)
            }
            CONNECT => self.connect(a, b, c),
            SHUTDOWN => self.socket_calls().shutdown(a, b as u32),
            GETSOCKNAME => self.socket_calls().getsockname(a, b, c),
            GETPEERNAME => self.socket_calls().getpeername(a, b, c),
            SETSOCKOPT => self.socket_calls().setsockopt(a, (b as u32, c as u32), d, e as u32),
            GETSOCKOPT => self.socket_calls().getsockopt(a, (b as u32, c as u32), d, e),
            EPOLL_CTL => self.poll_calls().epoll_ctl(a, b as u32, c, d),
            EPOLL_WAIT => self.epoll_wait(a, b, c, milliseconds(d)),
            EPOLL_PWAIT => self.with_mask(e).epoll_wait(a, b, c, milliseconds(d)),
            EPOLL_PWAIT2 => self.with_mask(e).epoll_wait(a, b, c, timespec(d)),
            POLL => self.poll_calls().poll(a, b, milliseconds(c)),
            PPOLL => self.with_mask(d).poll_calls().poll(a, b, timespec(c)),
            SELECT => self.select(arguments, Timeval),
            // The last argument points to the address of the mask, if there is one.
            PSELECT6 => {
                self.with_mask(user::read_optional(f).unwrap_or(0)).select(arguments, Timespec)
            }
            _ => self.dispatch_descriptor(number, arguments),
        }
    }

    /// The remaining calls that create descriptors or operate on them.
    fn dispatch_descriptor(&mut self, number: u64, arguments: [u64; 6]) -> Outcome {
        const MFD_CLOEXEC: u64 = 1;
        let [a, b, c, d, ..] = arguments;
        match number {
            CLOSE => self.close(a),
            CLOSE_RANGE => self.close_range(a as u32, b as u32, c as u32),
            DUP => self.duplicate(a, 0, 0),
            DUP2 => self.duplicate_to(a, b, 0),
            DUP3 if a as u32 == b as u32 || u64::from(c as u32) & !O_CLOEXEC != 0 => {
                Err(EINVAL.into())
            }
            DUP3 => self.duplicate_to(a, b, c),
            FCNTL => self.fcntl(a, b as u32, c),
            IOCTL => self.ioctl(a, b as u32, c),
            PIPE => self.pipe(a, 0),
            PIPE2 => self.pipe(a, b),
            SIGNALFD => self.signalfd(a, b, 0),
            SIGNALFD4 => self.signalfd(a, b, d),
            EVENTFD | EVENTFD2 => {
                let flags = if number == EVENTFD2 { b } else { 0 };
                let counter = Object::Counter(Counter::new(a as u32, flags));
                // EFD_SEMAPHORE has the value of O_WRONLY, and must not count as an access mode.
                self.open_object(counter, flags & !O_ACCMODE | O_RDWR)
            }
            EPOLL_CREATE | EPOLL_CREATE1 => {
                let flags = if number == EPOLL_CREATE1 { a } else { 0 };
                let id = self.descriptions.add(Object::Epoll, flags | O_RDWR);
                self.pollers.add_epoll(id);
                self.install(id, 0, flags)
            }
            TIMERFD_CREATE => {
                let id = self.descriptions.add(Object::Timer, b | O_RDWR);
                self.timers.open_timerfd(id, a);
                self.install(id, 0, b)
            }
            MEMFD_CREATE => {
                let id = self.path_calls().memfd_create(a)?;
                self.install(id, 0, if b & MFD_CLOEXEC != 0 { O_CLOEXEC } else { 0 })
            }
            INOTIFY_INIT => self.open_object(Object::Watches(Vec::new()), 0),
            INOTIFY_INIT1 => self.open_object(Object::Watches(Vec::new()), a),
            FSTATFS => self.find(a).and_then(|_| write_file_system(b)),
            GETDENTS64 => self.hold(a).and_then(|id| self.path_calls().getdents(id, b, c)),
            LSEEK => self.hold(a).and_then(|id| self.file_calls().lseek(id, b as i64, c as u32)),
            FSYNC | FDATASYNC => self.hold(a).and_then(|id| self.file_calls().fsync(id)),
            SYNC => self.file_calls().sync_all(),
            SYNCFS => self.hold(a).and_then(|_| self.file_calls().sync_all()),
            FTRUNCATE if (b as i64) < 0 => Err(EINVAL.into()),
            FTRUNCATE => self.hold(a).and_then(|id| self.file_calls().truncate(id, b)),
            FALLOCATE => {
                self.hold(a).and_then(|id| self.file_calls().fallocate(id, b as u32, c, d))
            }
            FLOCK => self.flock(a, b as u32),
            _ => self.dispatch_path(number, arguments),
        }
    }

    /// The calls that take a path.
    fn dispatch_path(&mut self, number: u64, arguments: [u64; 6]) -> Outcome {
        let [a, b, c, d, e, _] = arguments;
        // The three ways in which the first arguments name a file.
        let in_cwd = (AT_FDCWD, a);
        let by_descriptor = (a, 0);
        let in_directory = (a, b);
        let mut paths = self.path_calls();
        match number {
            OPEN => self.open(in_cwd, b, c),
            CREAT => self.open(in_cwd, O_WRONLY | O_CREAT | O_TRUNC, b),
            OPENAT => self.open(in_directory, c, d),
            STAT => paths.stat(in_cwd, b, 0),
            LSTAT => paths.stat(in_cwd, b, AT_SYMLINK_NOFOLLOW),
            FSTAT => paths.stat(by_descriptor, b, AT_EMPTY_PATH),
            NEWFSTATAT => paths.stat(in_directory, c, d),
            STATFS => paths.statfs(in_cwd, b),
            ACCESS => paths.access(in_cwd, b, 0),
            FACCESSAT => paths.access(in_directory, c, 0),
            FACCESSAT2 => paths.access(in_directory, c, d),
            READLINK => paths.readlink(in_cwd, b, c),
            READLINKAT => paths.readlink(in_directory, c, d),
            GETCWD => self.processes.current().getcwd(a, b),
            CHDIR => paths.chdir(in_cwd, 0),
            FCHDIR => paths.chdir(by_descriptor, AT_EMPTY_PATH),
            MKDIR => paths.make(in_cwd, b & 0o1777 | S_IFDIR),
            MKDIRAT => paths.make(in_directory, c & 0o1777 | S_IFDIR),
            MKNOD => paths.make(in_cwd, b),
            MKNODAT => paths.make(in_directory, c),
            SYMLINK => paths.symlink(a, (AT_FDCWD, b)),
            SYMLINKAT => paths.symlink(a, (b, c)),
            LINK => paths.link(in_cwd, (AT_FDCWD, b), 0),
            LINKAT => paths.link(in_directory, (c, d), e),
            UNLINK | RMDIR => paths.remove(in_cwd, number == RMDIR),
            // The only flag is AT_REMOVEDIR.
            UNLINKAT => paths.remove(in_directory, c as u32 != 0),
            RENAME => paths.rename(in_cwd, (AT_FDCWD, b), 0),
            RENAMEAT => paths.rename(in_directory, (c, d), 0),
            RENAMEAT2 => paths.rename(in_directory, (c, d), e as u32),
            CHMOD => paths.change(in_cwd, new_mode(b), 0),
            FCHMOD => paths.change(by_descriptor, new_mode(b), AT_EMPTY_PATH),
            FCHMODAT => paths.change(in_directory, new_mode(c), 0),
            FCHMODAT2 => paths.change(in_directory, new_mode(c), d),
            CHOWN => paths.change(in_cwd, new_owner(b, c), 0),
            LCHOWN => paths.change(in_cwd, new_owner(b, c), AT_SYMLINK_NOFOLLOW),
            FCHOWN => paths.change(by_descriptor, new_owner(b, c), AT_EMPTY_PATH),
            FCHOWNAT => paths.change(in_directory, new_owner(c, d), e),
            UTIME => paths.set_times(in_cwd, b, None, 0),
            UTIMES => paths.set_times(in_cwd, b, Some(Timeval), 0),
            FUTIMESAT => paths.set_times(in_directory, c, Some(Timeval), 0),
            UTIMENSAT => paths.set_times(in_directory, c, Some(Timespec), d),
            TRUNCATE if (b as i64) < 0 => Err(EINVAL.into()),
            TRUNCATE => paths.truncate(a, b),
            INOTIFY_ADD_WATCH => paths.add_watch(a, b),
            _ => self.dispatch_process(number, arguments),
        }
    }

    /// The calls on processes and threads, and those that describe the machine.
    fn dispatch_process(&mut self, number: u64, arguments: [u64; 6]) -> Outcome {
        let [a, b, c, d, e, _] = arguments;
        let process = self.processes.current_mut();
        let thread = self.scheduler.current();
        match number {
            CLONE => self.clone_task(arguments),
            FORK => self.clone_task([SIGCHLD, 0, 0, 0, 0, 0]),
            VFORK => self.clone_task([children::VFORK_FLAGS, 0, 0, 0, 0, 0]),
            EXECVE => self.execve((AT_FDCWD, a), [b, c], 0),
            EXECVEAT => self.execve((a, b), [c, d], e),
            EXIT => self.exit_thread(a),
            EXIT_GROUP => self.signal_calls().exit_group(a),
            WAIT4 => self.processes.wait4(a, b, c, d),
            WAITID => self.processes.waitid(arguments),
            SET_TID_ADDRESS => thread.set_tid_address(a),
            ARCH_PRCTL => thread.arch_prctl(a, b),
            PRCTL => process.prctl(thread, self.spaces.current().auxiliary(), a as u32, b, c),
            GETTID => Ok(thread.id.into()),
            GETPID => Ok(process.id().into()),
            GETPPID => Ok(process.parent().into()),
            GETPGRP => Ok(process.group().into()),
            GETPGID => Ok(self.processes[self.processes.find(a)?].group().into()),
            GETSID => Ok(self.processes[self.processes.find(a)?].session().into()),
            SETPGID => self.processes.setpgid(a, b as u32),
            SETSID => self.processes.setsid(),
            GETUID | GETEUID | SETFSUID | GETGID | GETEGID | SETFSGID => Ok(process.user().into()),
            GETRESUID | GETRESGID => {
                for address in [a, b, c] {
                    user::write(address, process.user());
                }
                Ok(0)
            }
            SETUID | SETGID => process.set_credentials(&[a]),
            SETREUID | SETREGID => process.set_credentials(&[a, b]),
            SETRESUID | SETRESGID => process.set_credentials(&[a, b, c]),
            CAPGET => system::capget(a, b),
            UMASK => Ok(core::mem::replace(&mut process.settings.umask, a & 0o777)),
            UNAME => system::uname(&self.program.hostname, a),
            SYSINFO => system::sysinfo(self.scheduler.clock(), a),
            GETRLIMIT => self.processes.prlimit(0, a, 0, b),
            SETRLIMIT => self.processes.prlimit(0, a, b, 0),
            PRLIMIT64 => self.processes.prlimit(a, b, c, d),
            // The raw call returns 20 minus the nice value, so that it is never negative. Both
            // calls ignore their target, and use the current process's value, which has no effect.
            GETPRIORITY => Ok((20 - process.settings.nice) as u64),
            SETPRIORITY => done(process.settings.nice = (c as i32).clamp(-20, 19)),
            GETRUSAGE => done(user::write(b, NO_USAGE)),
            TIMES => system::times(self.scheduler.clock(), a),
            SCHED_GETAFFINITY => system::sched_getaffinity(self.cores.count(), b, c),
            SCHED_RR_GET_INTERVAL => done(user::write(b, [0_u64; 2])),
            SCHED_GETPARAM => done(user::write(b, 0_u32)),
            // A process has no supplementary groups, and the default policies and personality.
            GETGROUPS | SCHED_GETSCHEDULER | IOPRIO_GET => Ok(0),
            // The argument -1 only queries the personality.
            PERSONALITY if a as u32 == u32::MAX => Ok(0),
            // Only SCHED_FIFO (1) and SCHED_RR (2) have priorities, from 1 to 99.
            SCHED_GET_PRIORITY_MIN => Ok(matches!(a as u32, 1 | 2).into()),
            SCHED_GET_PRIORITY_MAX => Ok(if matches!(a as u32, 1 | 2) { 99 } else { 0 }),
            GETCPU => {
                user::write_optional(a, 0_u32);
                done(user::write_optional(b, 0_u32))
            }
            GETRANDOM => {
                self.entropy.stream.fill(user::bytes(a, b));
                Ok(b)
            }
            _ => self.decline(number),
        }
    }

    /// The calls that are not implemented. `docs/applications/linux.md` has the same lists.
    fn decline(&self, number: u64) -> Outcome {
        match number {
            // Harmless: these tune caching, paging and scheduling, and promise nothing else.
            FADVISE64 | READAHEAD | SYNC_FILE_RANGE | MLOCK | MLOCK2 | MUNLOCK | MLOCKALL
            | MUNLOCKALL | SCHED_SETAFFINITY | SCHED_SETPARAM | SCHED_SETSCHEDULER | IOPRIO_SET
            | INOTIFY_RM_WATCH => Ok(0),
            // The program break never moves, so `malloc` falls back to `mmap`.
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
            // Some real file systems lack `splice` and extended attributes too.
            SPLICE if self.spaces.current().is_go() => Err(EINVAL.into()),
            SPLICE => refuse("serve the system call `splice`", EINVAL),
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
            | MOUNT_SETATTR => privileged(),
            _ => unsupported(format!("serve the system call `{}`", name(number))),
        }
    }
}
