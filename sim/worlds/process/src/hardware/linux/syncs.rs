//! Delays a process's `fsync` and `fdatasync`, without privileges (`man 2 seccomp_unotify`).
//!
//! A seccomp filter belongs to a thread and to its children. So a new thread installs one, starts
//! the process, and then answers the calls that the filter holds up.
#![allow(unsafe_code, reason = "seccomp's notifications have only a C interface")]

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::Path;
use std::process::Child;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak, mpsc};
use std::time::{Duration, Instant};

use detsim_kernel::seed::Streams;
use detsim_language::fault::SyncTime;
use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, BPF_W};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// How soon an idle thread notices that its process has been replaced.
const IDLE_POLL: Duration = Duration::from_millis(100);

/// How many real syncs are timed. Their median ignores a few slow ones, and more would delay a run.
const PROBES: usize = 15;

/// The delay that is imposed on each sync.
#[derive(Clone, Debug)]
pub struct Delay {
    pub time: SyncTime,
    /// Each sync begins only when the previous one has ended, as on a faulty device.
    pub is_serial: bool,
    /// If set, the real sync runs after the delay, so that throttling counts its writes. The value
    /// is the duration of a real sync, which is subtracted from `time`. If not set, the sync
    /// succeeds without reaching the disk, which is safe because this world has no power losses.
    pub real_sync_time: Option<Duration>,
}

#[derive(Debug, Default)]
struct Shared {
    delay: Option<Delay>,
    delayed: u64,
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The syncs of one host's processes.
#[derive(Debug, Default)]
pub struct SlowSyncs {
    shared: Arc<Mutex<Shared>>,
    /// The thread that answers the current process's syncs has a weak reference to this value, and
    /// ends once the value is dropped or replaced.
    current: Arc<()>,
}

impl SlowSyncs {
    /// Fails if this machine does not allow seccomp notifications.
    pub fn probe() -> io::Result<()> {
        std::thread::spawn(|| install_filter().map(drop)).join().expect("it does not panic")
    }

    /// Sets the delay from now on.
    pub fn set(&self, delay: Option<Delay>) {
        lock(&self.shared).delay = delay;
    }

    /// How many syncs have been delayed.
    pub fn delayed(&self) -> u64 {
        lock(&self.shared).delayed
    }

    /// Starts a process whose syncs are delayed. The previous process must have ended, because
    /// nothing answers its syncs any more.
    pub fn supervise(
        &mut self,
        mut spawn: impl FnMut() -> io::Result<Child> + Send + 'static,
    ) -> io::Result<Child> {
        self.current = Arc::new(());
        let shared = Arc::clone(&self.shared);
        let wanted = Arc::downgrade(&self.current);
        let (sender, started) = mpsc::channel();
        std::thread::Builder::new().name("syncs".to_owned()).spawn(move || {
            // The sends cannot fail, because the caller waits for the result.
            match install_filter() {
                Ok(listener) => {
                    let _ = sender.send(spawn());
                    serve(&listener, &shared, &wanted);
                }
                Err(error) => {
                    let _ = sender.send(Err(error));
                }
            }
        })?;
        started.recv().expect("the thread answers")
    }
}

/// How long this machine's disk usually takes for a small append and its sync. No other run may use
/// the directory.
pub fn measure_sync_time(directory: &Path) -> io::Result<Duration> {
    let path = directory.join(".sync-probe");
    let mut file = File::create_new(&path)?;
    let mut times = [Duration::ZERO; PROBES];
    for time in &mut times {
        let began = Instant::now();
        file.write_all(&[0; 512])?;
        file.sync_data()?;
        *time = began.elapsed();
    }
    std::fs::remove_file(path)?;
    times.sort_unstable();
    Ok(times[PROBES / 2])
}

/// Makes the syncs of this thread and of its children wait. Returns the descriptor that reports
/// each waiting call.
fn install_filter() -> io::Result<OwnedFd> {
    let instruction =
        |code: u32, jt: u8, k: u32| libc::sock_filter { code: code as u16, jt, jf: 0, k };
    // The program loads the number of the system call. For either sync it jumps `jt` instructions
    // ahead to the last one, and it allows every other call.
    let mut filter = [
        instruction(BPF_LD | BPF_W | BPF_ABS, 0, 0),
        instruction(BPF_JMP | BPF_JEQ, 2, libc::SYS_fsync as u32),
        instruction(BPF_JMP | BPF_JEQ, 1, libc::SYS_fdatasync as u32),
        instruction(BPF_RET, 0, libc::SECCOMP_RET_ALLOW),
        instruction(BPF_RET, 0, libc::SECCOMP_RET_USER_NOTIF),
    ];
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    rustix::thread::set_no_new_privs(true)?;
    // Older kernels slow a process down against Spectre once it has a filter, unless told not to.
    let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    // SAFETY: the call only reads the program, which outlives it.
    match unsafe {
        libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &program)
    } {
        // SAFETY: it has returned a new descriptor, which nothing else owns.
        listener @ 0.. => Ok(unsafe { OwnedFd::from_raw_fd(listener as i32) }),
        _ => Err(io::Error::last_os_error()),
    }
}

/// The ID of the next call that waits; `None` if its thread has been killed meanwhile.
fn receive(listener: &OwnedFd) -> Option<u64> {
    // SAFETY: the structure has only integers, and the kernel requires them to be zero.
    let mut call: libc::seccomp_notif = unsafe { std::mem::zeroed() };
    // SAFETY: this request fills such a structure.
    let result =
        unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_RECV, &mut call) };
    (result == 0).then_some(call.id)
}

/// A sync that the filter holds up. Syncs are ordered by the time at which they are due.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct HeldSync {
    due: Instant,
    /// The ID of its notification.
    id: u64,
    /// The call goes on to the disk when it is released. Otherwise it only reports success.
    reaches_disk: bool,
}

/// Lets a sync go on to the disk, or succeed. This fails only if its thread has been killed.
fn release(listener: &OwnedFd, sync: &HeldSync) {
    let flags = if sync.reaches_disk { libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32 } else { 0 };
    let answer = libc::seccomp_notif_resp { id: sync.id, val: 0, error: 0, flags };
    // SAFETY: this request reads such a structure.
    unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_SEND, &answer) };
}

/// Answers each sync after its delay, for as long as `wanted` refers to `SlowSyncs::current`.
fn serve(listener: &OwnedFd, shared: &Mutex<Shared>, wanted: &Weak<()>) {
    // Any seed will do, because this world is not deterministic.
    let mut draws = Streams::new(listener.as_raw_fd() as u64).stream("disk");
    let mut held = BTreeSet::<HeldSync>::new();
    while wanted.strong_count() > 0 {
        // Wait for a new sync, but only until the first held one is due.
        let left = held
            .first()
            .map_or(IDLE_POLL, |next| next.due.saturating_duration_since(Instant::now()));
        let limit = Timespec::try_from(left.min(IDLE_POLL)).expect("it is short");
        let ready = poll(&mut [PollFd::new(listener, PollFlags::IN)], Some(&limit));
        if ready == Ok(1)
            && let Some(id) = receive(listener)
        {
            let mut sync = HeldSync { due: Instant::now(), id, reaches_disk: true };
            if let Shared { delay: Some(delay), delayed } = &mut *lock(shared) {
                if delay.is_serial
                    && let Some(previous) = held.last()
                {
                    sync.due = sync.due.max(previous.due);
                }
                let time = Duration::from_nanos(delay.time.draw(&mut draws));
                sync.due += time.saturating_sub(delay.real_sync_time.unwrap_or_default());
                sync.reaches_disk = delay.real_sync_time.is_some();
                *delayed += 1;
            }
            held.insert(sync);
        }
        while let Some(sync) = held.first()
            && sync.due <= Instant::now()
        {
            release(listener, sync);
            held.pop_first();
        }
    }
}
