//! Automatic compaction: the leader compacts history older than a period or a number of revisions
//! (contract-cluster.md, section 8.5).
//!
//! Every member samples its revision, but only the leader compacts. The wall clock is not used. One
//! compaction runs at a time, and sampling pauses until it ends.

use std::collections::VecDeque;
use std::time::Duration;

use crate::api::ApiError;
use crate::config::{AutoCompaction, quote};
use crate::member::Server;
use crate::member::io::{Output, Outputs};
use crate::member::server::ProposalWaiter;
use crate::proto::etcdserverpb as pb;
use crate::report::{Level, LogLine};
use crate::state::Command;
use crate::time::{Monotonic, Now};

const HOUR: Duration = Duration::from_secs(3_600);
/// Samples in a period, or in an hour if that is shorter.
const SAMPLES: u32 = 10;
/// The resolution of etcd's timers.
const INTERVAL_MIN: Duration = Duration::from_millis(1);
const REVISIONS_INTERVAL: Duration = Duration::from_secs(300);

/// The retention policy and the progress of automatic compaction.
#[derive(Debug)]
pub(in crate::member) struct Compactor {
    mode: AutoCompaction,
    /// Revisions at past samples, oldest first: the first is a period old once there are enough.
    samples: VecDeque<i64>,
    /// The last revision that was compacted by this member, 0 for none.
    last_revision: i64,
    /// The time of that compaction, or of the member's start.
    last_at: Monotonic,
    /// The minimum time from `last_at` to the next compaction.
    timeout: Duration,
    state: CompactorState,
}

#[derive(Debug)]
enum CompactorState {
    Waiting { until: Monotonic },
    Compacting { revision: i64, since: Monotonic },
}

impl Compactor {
    /// Creates the compactor of a member that starts at `revision`.
    pub(in crate::member) fn new(mode: AutoCompaction, revision: i64, now: Monotonic) -> Compactor {
        let timeout = match mode {
            AutoCompaction::Periodic(period) => period,
            AutoCompaction::Off | AutoCompaction::Revisions(_) => Duration::ZERO,
        };
        let mut compactor = Compactor {
            mode,
            samples: VecDeque::new(),
            last_revision: 0,
            last_at: now,
            timeout,
            state: CompactorState::Waiting { until: now },
        };
        compactor.wait(revision, now);
        compactor
    }

    fn interval(&self) -> Duration {
        match self.mode {
            AutoCompaction::Periodic(period) => (period.min(HOUR) / SAMPLES).max(INTERVAL_MIN),
            AutoCompaction::Off | AutoCompaction::Revisions(_) => REVISIONS_INTERVAL,
        }
    }

    /// Samples a revision and schedules the next check.
    fn wait(&mut self, revision: i64, now: Monotonic) {
        let interval = self.interval();
        if let AutoCompaction::Periodic(period) = self.mode {
            self.samples.push_back(revision);
            let kept = period.as_nanos() / interval.as_nanos() + 1;
            while self.samples.len() as u128 > kept {
                self.samples.pop_front();
            }
        }
        self.state = CompactorState::Waiting { until: now.after(interval) };
    }

    /// Returns the revision to compact, if a compaction is due.
    fn advance(&mut self, is_leader: bool, revision: i64, now: Monotonic) -> Option<i64> {
        match self.state {
            CompactorState::Waiting { until }
                if self.mode != AutoCompaction::Off && until <= now => {}
            _ => return None,
        }
        let target = self.target(revision, now).filter(|_| is_leader);
        match target {
            Some(revision) => self.state = CompactorState::Compacting { revision, since: now },
            None => self.wait(revision, now),
        }
        target
    }

    fn target(&self, revision: i64, now: Monotonic) -> Option<i64> {
        let target = match self.mode {
            AutoCompaction::Off => return None,
            AutoCompaction::Periodic(_) if now.since(self.last_at) < self.timeout => return None,
            AutoCompaction::Periodic(_) => *self.samples.front()?,
            AutoCompaction::Revisions(kept) => revision.saturating_sub(kept),
        };
        let is_new = target != self.last_revision;
        (is_new && (target > 0 || matches!(self.mode, AutoCompaction::Periodic(_))))
            .then_some(target)
    }

    /// Ends the running compaction. Returns its revision and start time.
    fn ended(&mut self, is_done: bool, newest: i64, now: Monotonic) -> Option<(i64, Monotonic)> {
        let CompactorState::Compacting { revision, since } = self.state else { return None };
        if is_done {
            self.last_revision = revision;
            self.last_at = now;
        }
        self.wait(newest, now);
        Some((revision, since))
    }

    fn name(&self) -> &'static str {
        match self.mode {
            AutoCompaction::Revisions(_) => "revision",
            AutoCompaction::Off | AutoCompaction::Periodic(_) => "periodic",
        }
    }

    fn line(&self, level: Level, how: &str, revision: i64) -> LogLine {
        let line = LogLine::new(level, format!("{how} auto {} compaction", self.name()));
        let line = line.with("revision", revision.to_string());
        match self.mode {
            AutoCompaction::Revisions(kept) => {
                line.with("revision-compaction-retention", kept.to_string())
            }
            AutoCompaction::Periodic(period) => line.with("compact-period", span(period)),
            AutoCompaction::Off => line,
        }
    }
}

fn span(duration: Duration) -> String {
    quote::duration(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
}

impl Server {
    /// Proposes a compaction if one is due.
    pub(super) fn compactor_timer(&mut self, now: Now, out: &mut Outputs) {
        let (is_leader, revision) = (self.consensus.is_leader(), self.state.store.revision());
        let Some(revision) = self.maintenance.compactor.advance(is_leader, revision, now.monotonic)
        else {
            return;
        };
        // The first compaction waits for the whole period, later ones for an hour at most.
        self.maintenance.compactor.timeout = self.maintenance.compactor.timeout.min(HOUR);
        out.push(Output::LogLine(self.maintenance.compactor.line(
            Level::Info,
            "starting",
            revision,
        )));
        if self.has_apply_gap() {
            return self.auto_compacted(Err(ApiError::TooManyRequests), now, out);
        }
        let command = Command::Compact(pb::CompactionRequest { revision, physical: false });
        self.submit(command, ProposalWaiter::Compactor, now, out);
    }

    /// Handles the result of an automatic compaction. `Compacted` counts as success.
    pub(in crate::member) fn auto_compacted(
        &mut self,
        result: Result<(), ApiError>,
        now: Now,
        out: &mut Outputs,
    ) {
        let is_done = matches!(result, Ok(_) | Err(ApiError::Compacted));
        let newest = self.state.store.revision();
        let Some((revision, since)) =
            self.maintenance.compactor.ended(is_done, newest, now.monotonic)
        else {
            return;
        };
        let line = match result {
            Err(error) if !is_done => self
                .maintenance
                .compactor
                .line(Level::Warn, "failed", revision)
                .with("retry-interval", span(self.maintenance.compactor.interval()))
                .with("error", error.text()),
            _ => self
                .maintenance
                .compactor
                .line(Level::Info, "completed", revision)
                .with("took", span(now.monotonic.since(since))),
        };
        out.push(Output::LogLine(line));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Monotonic {
        Monotonic::from_nanos(seconds * 1_000_000_000)
    }

    /// Runs at one revision per second, and returns the time and revision of each compaction.
    fn compactions(
        mode: AutoCompaction,
        seconds: u64,
        is_leader: impl Fn(u64) -> bool,
    ) -> Vec<(u64, i64)> {
        let mut compactor = Compactor::new(mode, 1, at(0));
        let mut found = Vec::new();
        for second in 0..=seconds {
            let revision = second as i64 + 1;
            if let Some(target) = compactor.advance(is_leader(second), revision, at(second)) {
                compactor.timeout = compactor.timeout.min(HOUR);
                found.push((second, target));
                compactor.ended(true, revision, at(second));
            }
        }
        found
    }

    #[test]
    fn periodic_mode_retains_one_period_and_compacts_once_per_period() {
        let period = AutoCompaction::Periodic(Duration::from_secs(100));
        assert_eq!(
            compactions(period, 310, |_| true),
            [(100, 1), (200, 91), (300, 191)],
            "what is compacted is at least a period old"
        );
    }

    #[test]
    fn a_long_period_is_compacted_every_hour_after_the_first() {
        let period = AutoCompaction::Periodic(2 * HOUR);
        assert_eq!(
            compactions(period, 14_500, |_| true),
            [(7_200, 1), (10_800, 3_241), (14_400, 6_841)]
        );
    }

    #[test]
    fn revision_mode_compacts_every_five_minutes() {
        let kept = AutoCompaction::Revisions(400);
        assert_eq!(compactions(kept, 1_000, |_| true), [(600, 201), (900, 501)]);
    }

    #[test]
    fn a_follower_only_samples_revisions() {
        let period = AutoCompaction::Periodic(Duration::from_secs(100));
        let led = |second| second >= 150;
        assert_eq!(compactions(period, 260, led), [(150, 41), (250, 141)]);
        assert_eq!(compactions(AutoCompaction::Off, 10_000, |_| true), []);
    }

    #[test]
    fn a_failed_compaction_is_tried_again_after_an_interval() {
        let period = AutoCompaction::Periodic(Duration::from_secs(100));
        let mut compactor = Compactor::new(period, 1, at(0));
        for second in (10..100).step_by(10) {
            assert_eq!(compactor.advance(true, second as i64, at(second)), None);
        }
        assert_eq!(compactor.advance(true, 100, at(100)), Some(1));
        assert_eq!(compactor.advance(true, 120, at(120)), None, "nothing is noted meanwhile");
        compactor.ended(false, 125, at(125));
        assert_eq!(compactor.advance(true, 134, at(134)), None);
        assert_eq!(compactor.advance(true, 135, at(135)), Some(1));
    }
}
