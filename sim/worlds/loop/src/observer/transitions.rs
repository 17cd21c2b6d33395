//! Records when a member's disk switches from one kind of job to another. A crash at such a moment
//! is likely to leave a change half done, so sweeps branch new runs from there.

use detcd::driver::disk::Lane;

/// The name that stands for the previous job before a process has run any.
const OPEN: &str = "open";

/// The kinds of disk jobs that one process has run.
#[derive(Debug, Default)]
pub struct Transitions {
    /// Each lane's latest job.
    latest: [Option<&'static str>; 2],
    /// The pairs of consecutive jobs that were already reported.
    seen: Vec<(&'static str, &'static str)>,
}

impl Transitions {
    /// Notes that a lane has run a job. Returns the name of the transition from the lane's previous
    /// job, if this process has not made it before.
    pub fn note(&mut self, lane: Lane, job: &'static str) -> Option<String> {
        let before = self.latest[lane as usize].replace(job).unwrap_or(OPEN);
        if before == job || self.seen.contains(&(before, job)) {
            return None;
        }
        self.seen.push((before, job));
        Some(format!("{job} after {before}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_transition_within_a_lane_is_named_once() {
        let log = Lane::Log;
        let database = Lane::Database;
        let jobs = [(log, "log"), (log, "log"), (database, "install"), (log, "save"), (log, "log")];
        let mut transitions = Transitions::default();
        let all = jobs.iter().chain(&jobs).filter_map(|(lane, job)| transitions.note(*lane, job));
        let named = ["log after open", "install after open", "save after log", "log after save"];
        assert_eq!(all.collect::<Vec<_>>(), named);
    }
}
