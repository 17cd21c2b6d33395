//! Jobs that a worker runs for watchers that are catching up: loading values that the page cache
//! lacks, and making the events of a large revision. Catching up (`sync`) pauses until the job is
//! done. It resumes at the loaded revision, so watchers advance even if nothing is ever cached.

use super::WatchHub;
use crate::member::io::Outputs;
use crate::member::work::{Job, WorkResult};
use crate::stored::Pins;
use crate::time::Monotonic;

/// A job loads the rows of one revision, and then the rows of later ones up to this total size. The
/// value is a chosen margin, which trades pinned memory for fewer jobs.
pub const LOADED_BYTES: usize = 4 << 20;

/// The state of the hub's one job. Each `i64` is the revision that the job is for.
#[derive(Debug)]
pub enum Load {
    None,
    /// The job waits for `take_job`.
    Wanted(i64, Box<Job>),
    Running(i64),
    /// The values are loaded, and stay pinned until the next turn has read them.
    Done(i64, #[expect(dead_code, reason = "they are only held")] Pins),
}

impl Load {
    /// Whether turns have to wait.
    pub fn is_pending(&self) -> bool {
        matches!(self, Load::Wanted(..) | Load::Running(_))
    }
}

impl WatchHub {
    /// Takes the job that the last `tick` asked for. It must run on the history that this `tick`
    /// saw. Unsynced watchers wait until `job_done` is called.
    pub fn take_job(&mut self) -> Option<Job> {
        match std::mem::replace(&mut self.load, Load::None) {
            Load::Wanted(revision, job) => {
                self.load = Load::Running(revision);
                Some(*job)
            }
            other => {
                self.load = other;
                None
            }
        }
    }

    /// Handles the result of the job, and lets unsynced watchers continue.
    pub fn job_done(&mut self, result: WorkResult, now: Monotonic, out: &mut Outputs) {
        let Load::Running(revision) = self.load else { unreachable!("one job runs at a time") };
        self.load = match result {
            WorkResult::Loaded(pins) => Load::Done(revision, pins),
            WorkResult::Events(events) => {
                self.send_large(events, now, out);
                Load::None
            }
            other => unreachable!("no job of watchers gives {other:?}"),
        };
        self.schedule(now);
    }
}
