//! Tracks how many runs are done, and estimates how long the rest will take.

use std::fmt;
use std::time::Duration;

use detsim_outcomes::outcome::Details;
use detsim_outcomes::run_summary::RunSummary;
use detsim_record::words::counted;

/// Shows a user what a job is doing. Each method does nothing by default.
pub trait Monitor: fmt::Debug + Sync {
    /// Called after each run, and several times a second while none ends.
    fn show(&self, _progress: &Progress) {}
    /// Called when a batch of runs has ended.
    fn clear(&self) {}
    /// Gets a warning, or a line about what the job does next.
    fn note(&self, _text: &str) {}
    /// Gets a part of the job's result, as soon as that part is known.
    fn announce(&self, _text: &str) {}
    /// Asks the user a question. The default answer is no.
    fn confirm(&self, _question: &str) -> bool {
        false
    }
    /// Whether the monitor wants calls of [`Monitor::run_ended`].
    fn wants_runs(&self) -> bool {
        false
    }
    /// Gets each run as soon as its verdict is final.
    fn run_ended(&self, _run: &RunSummary, _details: &Details) {}
}

/// The monitor that shows nothing.
#[derive(Debug)]
pub struct Silent;

impl Monitor for Silent {}

/// The total amount of work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Goal {
    /// The number of runs, if known.
    pub runs: Option<u64>,
    /// The time budget, if any. Once it is spent, runs start only to reach `runs_min`.
    pub time: Option<Duration>,
    /// The minimum number of runs, regardless of the budget.
    pub runs_min: u64,
}

impl Goal {
    /// As many runs as fit into a budget.
    pub const fn within(time: Duration) -> Goal {
        Goal { runs: None, time: Some(time), runs_min: 0 }
    }
}

/// The work done so far. It prints as `40 of 500 runs, 2 findings, 3.1 runs/s, 2m 28s left`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub(crate) goal: Goal,
    /// A status to show instead of the number of findings.
    pub status: Option<String>,
    runs: u64,
    /// The number of runs that have failed, which is printed as the number of findings.
    failed_runs: u64,
    /// The real time since the work began.
    pub elapsed: Duration,
    /// The simulated time of the run that has advanced farthest. It is set only if no run has ended
    /// for a while.
    pub(crate) reached: Option<Duration>,
}

impl Progress {
    pub(crate) fn new(goal: Goal) -> Progress {
        Progress { goal, ..Progress::default() }
    }

    /// Counts a finished run.
    pub fn count(&mut self, has_failed: bool) {
        self.runs += 1;
        self.failed_runs += u64::from(has_failed);
    }

    /// The elapsed time, in thousandths of the estimated total. It is 0 without an estimate.
    pub fn per_mille(&self) -> u64 {
        let Some(left) = self.time_left() else { return 0 };
        let all = (self.elapsed + left).as_millis().max(1);
        (self.elapsed.as_millis() * 1_000 / all) as u64
    }

    /// The estimated time left: until all runs finish at the current rate, or until the budget is
    /// spent and the minimum runs are done, whichever comes first.
    fn time_left(&self) -> Option<Duration> {
        // The time until `runs` runs are done in all. It is unknown before the first run has ended.
        let at_this_rate = |runs: u64| {
            let nanos = self.elapsed.as_nanos() * u128::from(runs.saturating_sub(self.runs));
            Some(Duration::from_nanos(nanos.checked_div(self.runs.into())? as u64))
        };
        let by_time = self.goal.time.map(|budget| {
            let for_minimum = at_this_rate(self.goal.runs_min).unwrap_or_default();
            budget.saturating_sub(self.elapsed).max(for_minimum)
        });
        by_time.into_iter().chain(self.goal.runs.and_then(at_this_rate)).min()
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let runs = match self.goal.runs {
            Some(all) => format!("{} of {}", self.runs, counted(all, "runs")),
            None => counted(self.runs, "runs"),
        };
        let findings = self.status.clone().unwrap_or_else(|| counted(self.failed_runs, "findings"));
        // The rate is in tenths of a run per second.
        let tenths = self.runs * 10_000 / (self.elapsed.as_millis() as u64).max(1);
        write!(f, "{runs}, {findings}, {}.{} runs/s", tenths / 10, tenths % 10)?;
        if let Some(left) = self.time_left() {
            write!(f, ", {} left", rough_duration(left))?;
        }
        if let Some(reached) = self.reached {
            write!(f, "; a run has reached {:.1} s of its scenario", reached.as_secs_f64())?;
        }
        Ok(())
    }
}

/// An approximate duration: `40s`, `3m 50s`, `7h 59m`.
pub fn rough_duration(time: Duration) -> String {
    let seconds = time.as_secs();
    match (seconds / 3_600, seconds / 60 % 60, seconds % 60) {
        (0, 0, seconds) => format!("{seconds}s"),
        (0, minutes, 0) => format!("{minutes}m"),
        (0, minutes, seconds) => format!("{minutes}m {seconds}s"),
        (hours, 0, _) => format!("{hours}h"),
        (hours, minutes, _) => format!("{hours}h {minutes}m"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_shows_rate_findings_and_time_left() {
        let mut now = Progress::new(Goal { runs: Some(500), ..Goal::default() });
        assert_eq!(now.to_string(), "0 of 500 runs, 0 findings, 0.0 runs/s");
        now = Progress { runs: 40, failed_runs: 1, elapsed: Duration::from_secs(20), ..now };
        assert_eq!(now.to_string(), "40 of 500 runs, 1 finding, 2.0 runs/s, 3m 50s left");
        now.goal = Goal::within(Duration::from_secs(60));
        assert_eq!(now.to_string(), "40 runs, 1 finding, 2.0 runs/s, 40s left");
        assert_eq!(now.per_mille(), 333);
        now.status = Some("12 lines left".to_owned());
        assert_eq!(now.to_string(), "40 runs, 12 lines left, 2.0 runs/s, 40s left");
    }

    #[test]
    fn the_minimum_runs_count_towards_the_time_left() {
        let left = |runs_min| {
            let goal = Goal { runs: Some(1_000), time: Some(Duration::from_secs(60)), runs_min };
            Progress { runs: 100, elapsed: Duration::from_secs(50), ..Progress::new(goal) }
                .time_left()
        };
        assert_eq!(left(100), Some(Duration::from_secs(10)));
        assert_eq!(left(300), Some(Duration::from_secs(100)));
        assert_eq!(rough_duration(Duration::from_secs(28_799)), "7h 59m");
    }
}
