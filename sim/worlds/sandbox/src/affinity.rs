//! Keeps a world's thread and its guests on one processor. They only ever run in turn, and waking
//! each other across processors takes a third more CPU time, and on a busy machine twice as long.

#[cfg(target_os = "linux")]
pub use self::linux::{Pinned, share_with};

/// A stub for other systems, on which no guests run.
#[cfg(not(target_os = "linux"))]
#[derive(Debug)]
pub struct Pinned;

#[cfg(not(target_os = "linux"))]
impl Pinned {
    pub fn current_thread() -> Option<Pinned> {
        None
    }
}

#[cfg(not(target_os = "linux"))]
pub fn share_with(_: rustix::process::Pid) {}

#[cfg(target_os = "linux")]
mod linux {
    use std::sync::Mutex;

    use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};

    use crate::lock;

    /// The processor of each pinned world in this process. A processor occurs once for each of its
    /// worlds.
    static TAKEN: Mutex<Vec<usize>> = Mutex::new(Vec::new());

    /// Gives a process the affinity of the current thread. A fork of a checkpoint would otherwise
    /// keep the affinity of the thread that made the checkpoint.
    pub fn share_with(process: rustix::process::Pid) {
        // If this fails, the run is only slower.
        let _ = sched_getaffinity(None).and_then(|own| sched_setaffinity(Some(process), &own));
    }

    /// While it lives, the thread and the processes that it starts run on one processor.
    #[derive(Debug)]
    pub struct Pinned {
        processor: usize,
        allowed: CpuSet,
    }

    impl Pinned {
        /// Pins the current thread to a processor with the fewest worlds. Among those it prefers
        /// the current one, because Linux chose it knowing the load of other processes. Returns
        /// `None` if pinning fails.
        pub fn current_thread() -> Option<Pinned> {
            let allowed = sched_getaffinity(None).ok()?;
            let current = sched_getcpu();
            let mut taken = lock(&TAKEN);
            let load = |processor: &usize| {
                (taken.iter().filter(|other| *other == processor).count(), *processor != current)
            };
            let processor = (0..CpuSet::MAX_CPU)
                .filter(|processor| allowed.is_set(*processor))
                .min_by_key(load)?;
            let mut only = CpuSet::new();
            only.set(processor);
            sched_setaffinity(None, &only).ok()?;
            taken.push(processor);
            Some(Pinned { processor, allowed })
        }
    }

    impl Drop for Pinned {
        fn drop(&mut self) {
            let mut taken = lock(&TAKEN);
            let own =
                taken.iter().position(|other| *other == self.processor).expect("it was taken");
            taken.swap_remove(own);
            // This fails only if none of these processors is allowed any more. Linux has then moved
            // the thread already.
            let _ = sched_setaffinity(None, &self.allowed);
        }
    }
}
