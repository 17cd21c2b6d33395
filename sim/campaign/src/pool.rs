//! A thread pool that runs each job on one thread, until jobs run out, the deadline passes, or it
//! is interrupted. Jobs in progress always finish.
#![allow(clippy::disallowed_types, reason = "a budget is real time, outside of the runs")]

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// The progress refresh interval while no run finishes.
const TICK: Duration = Duration::from_millis(200);

/// The deadline of a budget that starts now.
pub fn deadline(budget: Option<Duration>) -> Option<Instant> {
    Instant::now().checked_add(budget?)
}

/// Whether a deadline has passed.
pub fn is_past(deadline: Option<Instant>) -> bool {
    deadline.is_some_and(|deadline| Instant::now() >= deadline)
}

/// The thread count: as requested, or one per core; at least one.
pub fn threads(requested: Option<usize>) -> usize {
    requested.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from)).max(1)
}

/// Locks what the jobs of a pool share.
pub fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().expect("nobody panics while holding it")
}

/// A pool's size and stop conditions.
#[derive(Clone, Copy, Debug)]
pub struct Pool<'a> {
    /// The number of threads.
    pub threads: usize,
    /// No job starts after this.
    pub deadline: Option<Instant>,
    /// No job starts once this is set.
    pub stop: &'a AtomicBool,
}

impl Pool<'_> {
    /// Runs `work` on each item. `on_result` gets each result, and `None` on idle ticks.
    pub fn run<I, T: Send>(
        &self,
        all: impl Iterator<Item = I> + Send,
        work: impl Fn(I) -> T + Sync,
        on_result: &mut dyn FnMut(Option<T>),
    ) {
        let all = Mutex::new(all);
        let (results, arrived) = mpsc::channel();
        #[allow(clippy::disallowed_methods, reason = "each run stays on one thread")]
        std::thread::scope(|scope| {
            for _ in 0..self.threads {
                let (results, all, work) = (results.clone(), &all, &work);
                scope.spawn(move || {
                    while let Some(one) = self.next(all) {
                        // The receiver is gone only when the command is exiting.
                        let _ = results.send(work(one));
                    }
                });
            }
            drop(results);
            loop {
                match arrived.recv_timeout(TICK) {
                    Ok(result) => on_result(Some(result)),
                    Err(RecvTimeoutError::Timeout) => on_result(None),
                    Err(RecvTimeoutError::Disconnected) => return,
                }
            }
        });
    }

    fn next<I>(&self, all: &Mutex<impl Iterator<Item = I>>) -> Option<I> {
        if is_past(self.deadline) || self.stop.load(Ordering::Relaxed) {
            return None;
        }
        lock(all).next()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_seed_is_worked_on_once() {
        let stop = AtomicBool::new(false);
        let pool = Pool { threads: 3, deadline: None, stop: &stop };
        let mut done = Vec::new();
        pool.run(1..=100, |seed| seed, &mut |seed| done.extend(seed));
        done.sort_unstable();
        assert_eq!(done, (1..=100).collect::<Vec<u64>>());
    }

    #[test]
    fn jobs_in_progress_finish_after_a_stop() {
        let stop = AtomicBool::new(false);
        let pool = Pool { threads: 1, deadline: None, stop: &stop };
        let mut done = Vec::new();
        let work = |seed| {
            stop.store(seed == 3, Ordering::Relaxed);
            seed
        };
        pool.run(1.., work, &mut |seed| done.extend(seed));
        assert_eq!(done, [1, 2, 3]);
    }

    #[test]
    fn no_job_starts_after_the_deadline() {
        let stop = AtomicBool::new(false);
        let pool = Pool { threads: 2, deadline: Some(Instant::now()), stop: &stop };
        pool.run(1.., |seed| seed, &mut |seed: Option<u64>| assert_eq!(seed, None));
    }
}
