//! Keeps a world's thread and its guests on one processor. They only ever run in turn, and waking
//! each other across processors takes a third more CPU time, and on a busy machine twice as long.

#[cfg(target_os = "linux")]
pub use self::linux::{Pinned, share_with};

/// Elsewhere there are no guests.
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

    /// The processors of this process's worlds, each once for each world.
    static TAKEN: Mutex<Vec<usize>> = Mutex::new(Vec::new());

    /// Moves a process to the processors of the current thread. A fork has those of its origin.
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
        /// Takes a processor with the fewest worlds; of those the current one, which Linux has
        /// chosen with other processes in mind. `None` if that is not allowed.
        pub fn current_thread() -> Option<Pinned> {
            let allowed = sched_getaffinity(None).ok()?;
            let current = sched_getcpu();
            let mut taken = lock(&TAKEN);
            let load = |processor: &usize| {
                (taken.iter().filter(|other| *other == processor).count(), *processor != current)
            };
            let processor =
                (0..CpuSet::MAX_CPU).filter(|it| allowed.is_set(*it)).min_by_key(load)?;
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
            let own = taken.iter().position(|it| *it == self.processor).expect("it was taken");
            taken.swap_remove(own);
            // This fails only if none of them is allowed any more, and then Linux has chosen.
            let _ = sched_setaffinity(None, &self.allowed);
        }
    }
}
