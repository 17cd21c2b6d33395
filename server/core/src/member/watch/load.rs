//! Jobs that a worker runs for watchers that are catching up: loading values that the page cache
//! lacks, and making the events of a large revision. Catching up (`sync`) pauses until the job is
//! done. It resumes at the loaded revision, so watchers advance even if nothing is ever cached.

use std::borrow::Cow;

use super::WatchHub;
use crate::member::io::Outputs;
use crate::member::work::{Job, WorkResult};
use crate::mvcc::Change;
use crate::stored::Pins;
use crate::time::Monotonic;

/// A job loads the rows of one revision, and then the rows of later ones up to this total size. The
/// value is a chosen margin, which trades pinned memory for fewer jobs.
pub const LOADED_BYTES: usize = 4 << 20;

/// The state of the hub's one job. Each `i64` is the revision that the job is for.
#[derive(Debug)]
pub enum JobState {
    Idle,
    /// The job waits for `take_job`.
    Wanted(i64, Box<Job>),
    Running(i64),
    /// The values are loaded, and stay pinned until the next turn has read them.
    Done(i64, #[expect(dead_code, reason = "they are only held")] Pins),
}

impl JobState {
    pub fn is_idle(&self) -> bool {
        matches!(self, JobState::Idle)
    }

    /// Whether turns have to wait.
    pub fn is_pending(&self) -> bool {
        matches!(self, JobState::Wanted(..) | JobState::Running(_))
    }
}

/// Pins the values of the changes. Returns false at the first value that a job must load.
pub fn try_pin_all<'c>(
    changes: impl IntoIterator<Item = Cow<'c, Change>>,
    pins: &mut Pins,
) -> bool {
    changes.into_iter().all(|change| change.try_pin(pins))
}

impl WatchHub {
    /// Takes the job that the last `tick` asked for. It must run on the history that this `tick`
    /// saw. Unsynced watchers wait until `job_done` is called.
    pub fn take_job(&mut self) -> Option<Job> {
        match std::mem::replace(&mut self.job, JobState::Idle) {
            JobState::Wanted(revision, job) => {
                self.job = JobState::Running(revision);
                Some(*job)
            }
            other => {
                self.job = other;
                None
            }
        }
    }

    /// Handles the result of the job, and lets unsynced watchers continue.
    pub fn job_done(&mut self, result: WorkResult, now: Monotonic, out: &mut Outputs) {
        let JobState::Running(revision) = self.job else { unreachable!("one job runs at a time") };
        self.job = match result {
            WorkResult::Loaded(pins) => JobState::Done(revision, pins),
            WorkResult::Events(events) => {
                self.send_large(events, now, out);
                JobState::Idle
            }
            other => unreachable!("no job of watchers gives {other:?}"),
        };
        self.schedule(now);
    }
}
