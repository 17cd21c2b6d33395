//! The threads that do the runs. Each thread takes the next item until no item is left, the budget
//! is spent, or a signal arrives.
#![allow(clippy::disallowed_types, reason = "a budget is real time, outside of the runs")]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use detsim_record::Time;

use crate::engine::progress::{Goal, Monitor, Progress};
use crate::engine::{budget, interrupt};

/// How often progress is shown while no run ends.
const TICK: Duration = Duration::from_millis(200);
/// After this time without a result, progress also shows how far a run has come.
const LONG_RUN: Duration = Duration::from_secs(2);
/// A worker that has not stopped this long after a signal is probably waiting for a child process,
/// so all children are then killed.
const GRACE: Duration = Duration::from_secs(1);

thread_local! {
    /// The time in nanoseconds that this thread's run has reached.
    static REACHED: RefCell<Arc<AtomicU64>> = RefCell::default();
}

/// Records the simulated time of this thread's run, for the progress display.
pub(crate) fn report_time(now: Time) {
    REACHED.with_borrow(|reached| reached.store(now.0, Relaxed));
}

/// Whether a deadline has passed.
pub(crate) fn is_past(deadline: Option<Instant>) -> bool {
    deadline.is_some_and(|deadline| Instant::now() >= deadline)
}

/// Locks a mutex that workers share. It panics if the mutex is poisoned.
pub fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().expect("nobody panics while holding it")
}

/// How many runs are done at a time, and where their progress is shown.
#[derive(Clone, Copy, Debug)]
pub struct Workers {
    /// The number of threads, at least 1.
    pub threads: usize,
    /// Shows the progress to the user.
    pub monitor: &'static dyn Monitor,
}

impl Workers {
    /// Uses the given number of threads, or else one thread for each core.
    pub fn new(threads: Option<usize>, monitor: &'static dyn Monitor) -> Workers {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Workers { threads: threads.unwrap_or(cores).max(1), monitor }
    }

    /// Creates a pool that works towards `goal`. Its time budget begins now.
    ///
    /// # Panics
    ///
    /// If `threads` is 0.
    pub fn begin(self, goal: Goal) -> Pool {
        assert!(self.threads > 0, "no work is done without a thread");
        Pool { workers: self, began: Instant::now(), progress: Progress::new(goal) }
    }
}

/// Workers with one goal and one time budget. A search may give them several batches of work in
/// turn.
#[derive(Debug)]
pub struct Pool {
    workers: Workers,
    began: Instant,
    /// The work that is done so far.
    pub progress: Progress,
}

impl Pool {
    /// The moment at which the budget is spent, or `None` if there is no budget.
    pub fn deadline(&self) -> Option<Instant> {
        self.began.checked_add(self.progress.goal.time?)
    }

    /// Whether neither its own budget nor the command's is spent, and no signal has arrived.
    pub fn has_time(&self) -> bool {
        !is_past(self.deadline()) && !budget::is_spent() && !interrupt::is_requested()
    }

    /// Does `work` on each item in parallel. `read` gets each result on the calling thread, and
    /// should count it in the progress. The results of work that a signal has interrupted are
    /// dropped. The first [`Goal::runs_min`] items of each call begin even after the deadline.
    ///
    /// # Panics
    ///
    /// If `work` has panicked, once the other threads have stopped.
    pub fn run<I, T: Send>(
        &mut self,
        items: impl Iterator<Item = I> + Send,
        work: impl Fn(I) -> T + Sync,
        read: impl FnMut(T, &mut Progress),
    ) {
        let deadline = self.deadline();
        let runs_min = self.progress.goal.runs_min;
        let limit = budget::current();
        let has_time = || !is_past(deadline) && !budget::is_spent();
        let is_due = |nth: &u64| (*nth < runs_min || has_time()) && !interrupt::is_requested();
        // The counter comes first, so that no item is taken once the time is up.
        let items = Mutex::new((0..).take_while(is_due).zip(items));
        // In a closure, the lock is released before the work on the item begins.
        let next = || lock(&items).next();
        let threads = self.workers.threads;
        let clocks: Vec<Arc<AtomicU64>> = (0..threads).map(|_| Arc::default()).collect();
        let (sender, results) = mpsc::channel();
        let worker = |clock: Arc<AtomicU64>, sender: mpsc::Sender<T>| {
            REACHED.set(clock);
            let _budget = budget::adopt(limit);
            while let Some((_, item)) = next() {
                let result = work(item);
                report_time(Time::ZERO);
                if interrupt::is_requested() || sender.send(result).is_err() {
                    break;
                }
            }
        };
        #[allow(clippy::disallowed_methods, reason = "each run stays on one thread")]
        std::thread::scope(|scope| {
            for clock in &clocks {
                let sender = sender.clone();
                scope.spawn(|| worker(clock.clone(), sender));
            }
            drop(sender);
            self.follow(results, &clocks, read);
        });
    }

    /// Does `work` on each item in parallel, and returns the results in the order of the items.
    /// Results are missing if the budget is spent or a signal arrives. `has_failed` says which
    /// results the progress display counts as findings.
    pub fn map<I, T: Send>(
        &mut self,
        items: impl Iterator<Item = I> + Send,
        work: impl Fn(I) -> T + Sync,
        has_failed: impl Fn(&T) -> bool,
    ) -> Vec<T> {
        let mut results = BTreeMap::new();
        self.run(
            items.enumerate(),
            |(index, item)| (index, work(item)),
            |(index, result), progress| {
                progress.count(has_failed(&result));
                results.insert(index, result);
            },
        );
        results.into_values().collect()
    }

    /// Reads results and shows progress until all workers have stopped.
    fn follow<T>(
        &mut self,
        results: Receiver<T>,
        clocks: &[Arc<AtomicU64>],
        mut read: impl FnMut(T, &mut Progress),
    ) {
        let mut last_result = Instant::now();
        let mut interrupted_at = None;
        loop {
            let received = results.recv_timeout(TICK);
            self.progress.elapsed = self.began.elapsed();
            match received {
                Ok(result) => {
                    read(result, &mut self.progress);
                    last_result = Instant::now();
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if interrupt::is_requested() {
                let since = interrupted_at.get_or_insert_with(Instant::now);
                if since.elapsed() >= GRACE {
                    interrupt::kill_descendants();
                }
            }
            let farthest = clocks.iter().map(|clock| clock.load(Relaxed)).max();
            let shown = farthest.filter(|nanos| *nanos > 0 && last_result.elapsed() >= LONG_RUN);
            self.progress.reached = shown.map(Duration::from_nanos);
            self.workers.monitor.show(&self.progress);
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.workers.monitor.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn done(goal: Goal) -> Vec<u64> {
        let mut pool =
            Workers { threads: 3, monitor: &crate::engine::progress::Silent }.begin(goal);
        let mut done = Vec::new();
        pool.run(1..=100, |seed| seed, |seed, _| done.push(seed));
        done.sort_unstable();
        done
    }

    #[test]
    fn every_item_is_worked_on_once() {
        assert_eq!(done(Goal::default()), Vec::from_iter(1..=100));
    }

    #[test]
    fn only_the_minimum_starts_after_the_deadline() {
        assert!(done(Goal::within(Duration::ZERO)).is_empty());
        assert_eq!(done(Goal { runs_min: 2, ..Goal::within(Duration::ZERO) }), [1, 2]);
    }
}
