//! Progress display: a bar on a terminal, otherwise occasional plain lines.
#![allow(
    clippy::disallowed_types,
    reason = "progress is measured on real clocks, outside of the runs"
)]

use std::io::IsTerminal;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use detsim_record::words::counted;
use indicatif::{ProgressBar, ProgressStyle};

use crate::interrupt::Interrupt;
use crate::pool::Pool;

/// The initial and maximum interval between plain lines; the interval grows over time.
const LINES: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(60));

/// The total amount of work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Goal {
    /// The number of runs, if known.
    pub runs: Option<u64>,
    /// The time budget, if any.
    pub time: Option<Duration>,
    /// The minimum number of runs, regardless of the budget.
    pub least: u64,
}

/// The work done so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Totals {
    /// A status shown instead of the number of findings.
    state: Option<String>,
    runs: u64,
    findings: u64,
    elapsed: Duration,
}

/// The progress display.
#[derive(Debug)]
pub struct Progress {
    goal: Goal,
    began: Instant,
    measurements: Totals,
    bar: Option<ProgressBar>,
    /// When the next plain line is due.
    next: Duration,
    /// The interrupt notice has been printed.
    has_shown_interrupt: bool,
}

/// Runs `work` on each item in parallel and shows progress. On an interrupt, only the items in
/// progress finish. `finished` must count each result with `Progress::done`.
pub fn follow<I, T: Send>(
    (threads, deadline): (usize, Option<Instant>),
    goal: Goal,
    interrupt: &Interrupt,
    all: impl Iterator<Item = I> + Send,
    work: impl Fn(I) -> T + Sync,
    finished: &mut dyn FnMut(T, &mut Progress),
) {
    let pool = Pool { threads, deadline, stop: interrupt.flag() };
    let mut progress = Progress::new(goal);
    progress.follow(&pool, all, work, finished);
    progress.end();
}

impl Progress {
    /// Starts the display and its clock.
    pub fn new(goal: Goal) -> Progress {
        let bar = std::io::stderr().is_terminal().then(|| {
            let bar = ProgressBar::new(1_000);
            let style = ProgressStyle::with_template("{bar:30} {msg}");
            bar.set_style(style.expect("the template is legal"));
            bar
        });
        let (began, measurements, has_shown_interrupt) = (Instant::now(), Totals::default(), false);
        Progress { goal, began, measurements, bar, next: LINES.0, has_shown_interrupt }
    }

    /// Runs one batch of the total work in parallel.
    pub fn follow<I, T: Send>(
        &mut self,
        pool: &Pool<'_>,
        all: impl Iterator<Item = I> + Send,
        work: impl Fn(I) -> T + Sync,
        finished: &mut dyn FnMut(T, &mut Progress),
    ) {
        pool.run(all, work, &mut |result| {
            if let Some(result) = result {
                finished(result, self);
            }
            if pool.stop.load(Ordering::Relaxed) && !self.has_shown_interrupt {
                self.has_shown_interrupt = true;
                self.suspend(|| eprintln!("interrupted: finishing the runs in progress"));
            }
            self.show();
        });
    }

    /// Sets a status to show instead of the number of findings.
    pub fn set_status(&mut self, state: String) {
        self.measurements.state = Some(state);
    }

    /// Counts a finished run.
    pub fn done(&mut self, has_failed: bool) {
        self.measurements.runs += 1;
        self.measurements.findings += u64::from(has_failed);
    }

    /// Refreshes the display.
    fn show(&mut self) {
        self.measurements.elapsed = self.began.elapsed();
        let text = line(self.goal, &self.measurements);
        match &self.bar {
            Some(bar) => {
                bar.set_position(per_mille(self.goal, &self.measurements));
                bar.set_message(text);
            }
            None if self.measurements.elapsed >= self.next => {
                self.next += self.next.min(LINES.1);
                eprintln!("{text}");
            }
            None => {}
        }
    }

    /// Prints other output without garbling the bar.
    pub fn suspend(&self, write: impl FnOnce()) {
        match &self.bar {
            Some(bar) => bar.suspend(write),
            None => write(),
        }
    }

    /// Removes the bar.
    pub fn end(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// Elapsed time in thousandths of the estimated total.
fn per_mille(goal: Goal, now: &Totals) -> u64 {
    let Some(left) = left(goal, now) else { return 0 };
    let all = (now.elapsed + left).as_millis().max(1);
    (now.elapsed.as_millis() * 1_000 / all) as u64
}

/// `40 of 500 runs, 2 findings, 3.1 runs/s, 2m 28s left`.
fn line(goal: Goal, now: &Totals) -> String {
    let runs = match goal.runs {
        Some(all) => format!("{} of {}", now.runs, counted(all, "runs")),
        None => counted(now.runs, "runs"),
    };
    let findings = now.state.clone().unwrap_or_else(|| counted(now.findings, "findings"));
    let millis = now.elapsed.as_millis() as u64;
    let tenths = now.runs * 10_000 / millis.max(1);
    let mut text = format!("{runs}, {findings}, {}.{} runs/s", tenths / 10, tenths % 10);
    if let Some(left) = left(goal, now) {
        text.push_str(&format!(", {} left", rough_duration(left)));
    }
    text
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

/// The estimated time left: until all runs finish at the current rate, or until the budget is spent
/// and the minimum runs are done, whichever comes first.
fn left(goal: Goal, now: &Totals) -> Option<Duration> {
    let at_this_rate = |runs: u64| {
        let nanos = now.elapsed.as_nanos() * u128::from(runs.saturating_sub(now.runs));
        Some(Duration::from_nanos((nanos / u128::from(now.runs.max(1))) as u64))
            .filter(|_| now.runs > 0)
    };
    let by_time = goal.time.map(|all| {
        let least = at_this_rate(goal.least).unwrap_or_default();
        all.saturating_sub(now.elapsed).max(least)
    });
    by_time.into_iter().chain(goal.runs.and_then(at_this_rate)).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_shows_rate_findings_and_time_left() {
        let elapsed = Duration::from_secs(20);
        let now = &Totals { runs: 40, findings: 1, elapsed, ..Totals::default() };
        let goal = Goal { runs: Some(500), ..Goal::default() };
        assert_eq!(line(goal, now), "40 of 500 runs, 1 finding, 2.0 runs/s, 3m 50s left");
        let goal = Goal { time: Some(Duration::from_secs(60)), ..Goal::default() };
        assert_eq!(line(goal, now), "40 runs, 1 finding, 2.0 runs/s, 40s left");
        assert_eq!(per_mille(goal, now), 333);
        let small = Totals { state: Some("12 lines left".to_owned()), ..now.clone() };
        assert_eq!(line(goal, &small), "40 runs, 12 lines left, 2.0 runs/s, 40s left");
        let nothing = &Totals::default();
        let goal = Goal { runs: Some(5), ..Goal::default() };
        assert_eq!(line(goal, nothing), "0 of 5 runs, 0 findings, 0.0 runs/s");
    }

    #[test]
    fn the_minimum_runs_count_towards_the_time_left() {
        let elapsed = Duration::from_secs(50);
        let now = &Totals { runs: 100, elapsed, ..Totals::default() };
        let time = Some(Duration::from_secs(60));
        let left = |least| left(Goal { runs: Some(1_000), time, least }, now);
        assert_eq!(left(100), Some(Duration::from_secs(10)));
        assert_eq!(left(300), Some(Duration::from_secs(100)));
        assert_eq!(rough_duration(Duration::from_secs(28_799)), "7h 59m");
    }
}
