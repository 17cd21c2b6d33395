//! Jobs that a worker runs for watchers that are catching up: loading values that the page cache
//! lacks, and making the events of a large revision. Catching up (`sync`) pauses until the job is
//! done. It resumes at the loaded revision, so watchers advance even if nothing is ever cached.

use super::WatchHub;
use crate::member::io::Outputs;
use crate::member::work::{Job, WorkResult};
use crate::stored::Pins;
use crate::time::Monotonic;

/// Rows of further revisions are loaded up to this size.
pub const LOADED_BYTES: usize = 4 << 20;

/// The state of the job. The numbers are the revision before which the turn ended.
#[derive(Debug)]
pub enum Load {
    None,
    Wanted(i64, Box<Job>),
    Running(i64),
    Done(i64, #[expect(dead_code, reason = "they are only held")] Pins),
}

impl Load {
    /// Whether turns have to wait.
    pub fn is_pending(&self) -> bool {
        matches!(self, Load::Wanted(..) | Load::Running(_))
    }
}

impl WatchHub {
    /// The job that the last `tick` needs done, on the history that it saw. Watchers that are
    /// behind wait for `job_done`.
    pub fn take_job(&mut self) -> Option<Job> {
        let Load::Wanted(revision, _) = self.load else { return None };
        let Load::Wanted(_, job) = std::mem::replace(&mut self.load, Load::Running(revision))
        else {
            unreachable!("it was wanted")
        };
        Some(*job)
    }

    /// Takes the result of the job.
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
