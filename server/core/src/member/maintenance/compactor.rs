//! Automatic compaction: the leader compacts history older than a period or a number of revisions
//! (contract-cluster.md, section 8.5).
//!
//! Every member samples its revision, but only the leader compacts. The wall clock is not used. One
//! compaction runs at a time, and sampling pauses until it ends.

use std::collections::VecDeque;
use std::time::Duration;

use crate::api::ApiError;
use crate::config::AutoCompaction;
use crate::config::quote::span;
use crate::member::io::Outputs;
use crate::member::part::waiters::ProposalWaiter;
use crate::member::part::{Action, Facts};
use crate::proto::etcdserverpb as pb;
use crate::report::{Level, LogLine};
use crate::state::Command;
use crate::time::Monotonic;

const HOUR: Duration = Duration::from_secs(3_600);
/// How many samples are taken per period, or per hour if the period is longer, as in etcd.
const SAMPLES: u32 = 10;
/// The resolution of etcd's timers.
const INTERVAL_MIN: Duration = Duration::from_millis(1);
/// The time between two checks when a number of revisions is retained, as in etcd.
const REVISIONS_INTERVAL: Duration = Duration::from_secs(300);

/// The retention policy and the progress of automatic compaction.
#[derive(Debug)]
pub struct Compactor {
    mode: AutoCompaction,
    /// The store's revision at past checks, oldest first. Once the queue is full, its first sample
    /// is at least one period old at the next check.
    samples: VecDeque<i64>,
    /// The last revision that was compacted by this member, 0 for none.
    last_revision: i64,
    /// The time of that compaction, or of the member's start.
    last_at: Monotonic,
    /// The minimum time from `last_at` to the next compaction.
    pause_min: Duration,
    state: CompactorState,
}

#[derive(Debug)]
enum CompactorState {
    Waiting { until: Monotonic },
    Compacting(Compaction),
}

/// A compaction that was proposed at the time `since`.
#[derive(Clone, Copy, Debug)]
struct Compaction {
    revision: i64,
    since: Monotonic,
}

impl Compactor {
    /// Creates the compactor of a member that starts at `revision`.
    pub fn new(mode: AutoCompaction, revision: i64, now: Monotonic) -> Compactor {
        let pause_min = match mode {
            AutoCompaction::Periodic(period) => period,
            AutoCompaction::Off | AutoCompaction::Revisions(_) => Duration::ZERO,
        };
        let mut compactor = Compactor {
            mode,
            samples: VecDeque::new(),
            last_revision: 0,
            last_at: now,
            pause_min,
            state: CompactorState::Waiting { until: now },
        };
        compactor.sample_and_wait(revision, now);
        compactor
    }

    /// The time between two checks.
    fn interval(&self) -> Duration {
        match self.mode {
            AutoCompaction::Periodic(period) => (period.min(HOUR) / SAMPLES).max(INTERVAL_MIN),
            AutoCompaction::Off | AutoCompaction::Revisions(_) => REVISIONS_INTERVAL,
        }
    }

    /// Samples a revision and schedules the next check.
    fn sample_and_wait(&mut self, revision: i64, now: Monotonic) {
        let interval = self.interval();
        if let AutoCompaction::Periodic(period) = self.mode {
            self.samples.push_back(revision);
            // A check reads the oldest sample before it adds its own, so that sample is then
            // `samples_max` intervals old. The division rounds down, and one more interval ensures
            // that this covers the period.
            let samples_max = period.as_nanos() / interval.as_nanos() + 1;
            while self.samples.len() as u128 > samples_max {
                self.samples.pop_front();
            }
        }
        self.state = CompactorState::Waiting { until: now.after(interval) };
    }

    /// Begins a compaction if one is due, and returns its revision.
    fn begin_if_due(&mut self, is_leader: bool, revision: i64, now: Monotonic) -> Option<i64> {
        let CompactorState::Waiting { until } = self.state else { return None };
        if self.mode == AutoCompaction::Off || now < until {
            return None;
        }
        let target = if is_leader { self.target(revision, now) } else { None };
        match target {
            Some(revision) => {
                self.state = CompactorState::Compacting(Compaction { revision, since: now });
                // The first compaction waits for the whole period, later ones for an hour at most.
                self.pause_min = self.pause_min.min(HOUR);
            }
            None => self.sample_and_wait(revision, now),
        }
        target
    }

    /// The revision up to which the policy allows compacting, unless that is already done.
    fn target(&self, revision: i64, now: Monotonic) -> Option<i64> {
        let target = match self.mode {
            AutoCompaction::Off => return None,
            AutoCompaction::Periodic(_) if now.since(self.last_at) < self.pause_min => return None,
            AutoCompaction::Periodic(_) => *self.samples.front()?,
            AutoCompaction::Revisions(kept) if revision <= kept => return None,
            AutoCompaction::Revisions(kept) => revision.saturating_sub(kept),
        };
        (target != self.last_revision).then_some(target)
    }

    /// Ends the running compaction, and returns it. `newest` is the store's revision.
    fn end_compaction(
        &mut self,
        result: Result<(), ApiError>,
        newest: i64,
        now: Monotonic,
    ) -> Compaction {
        let CompactorState::Compacting(compaction) = self.state else {
            unreachable!("only a running compaction ends")
        };
        if result.is_ok() {
            self.last_revision = compaction.revision;
            self.last_at = now;
        }
        self.sample_and_wait(newest, now);
        compaction
    }

    fn line(&self, level: Level, progress: &str, revision: i64) -> LogLine {
        let mode = match self.mode {
            AutoCompaction::Revisions(_) => "revision",
            AutoCompaction::Off | AutoCompaction::Periodic(_) => "periodic",
        };
        let line = LogLine::new(level, format!("{progress} auto {mode} compaction"));
        let line = line.with("revision", revision);
        match self.mode {
            AutoCompaction::Revisions(kept) => line.with("revision-compaction-retention", kept),
            AutoCompaction::Periodic(period) => line.with("compact-period", span(period)),
            AutoCompaction::Off => line,
        }
    }

    /// Proposes a compaction if one is due. It fails if the member is refusing new proposals.
    pub fn timer(
        &mut self,
        is_overloaded: bool,
        facts: &Facts,
        out: &mut Outputs,
    ) -> Option<Action> {
        let revision = self.begin_if_due(facts.is_leader, facts.revision, facts.now)?;
        out.log(self.line(Level::Info, "starting", revision));
        if is_overloaded {
            self.compacted(Err(ApiError::TooManyRequests), facts, out);
            return None;
        }
        let command = Command::Compact(pb::CompactionRequest { revision, physical: false });
        Some(Action::Submit(command, Some(ProposalWaiter::Compactor)))
    }

    /// Handles the result of an automatic compaction. `Compacted` counts as success.
    pub fn compacted(&mut self, result: Result<(), ApiError>, facts: &Facts, out: &mut Outputs) {
        let result = if result == Err(ApiError::Compacted) { Ok(()) } else { result };
        let Compaction { revision, since } = self.end_compaction(result, facts.revision, facts.now);
        let line = match result {
            Err(error) => self
                .line(Level::Warn, "failed", revision)
                .with("retry-interval", span(self.interval()))
                .with("error", error.text()),
            Ok(()) => self
                .line(Level::Info, "completed", revision)
                .with("took", span(facts.now.since(since))),
        };
        out.log(line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::CompatVersion;
    use crate::id::{ClusterId, MemberId};
    use crate::membership::Identity;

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
            if let Some(target) = compactor.begin_if_due(is_leader(second), revision, at(second)) {
                found.push((second, target));
                compactor.end_compaction(Ok(()), revision, at(second));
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
            assert_eq!(compactor.begin_if_due(true, second as i64, at(second)), None);
        }
        assert_eq!(compactor.begin_if_due(true, 100, at(100)), Some(1));
        assert_eq!(compactor.begin_if_due(true, 120, at(120)), None, "nothing is noted meanwhile");
        compactor.end_compaction(Err(ApiError::Timeout), 125, at(125));
        assert_eq!(compactor.begin_if_due(true, 134, at(134)), None);
        assert_eq!(compactor.begin_if_due(true, 135, at(135)), Some(1));
    }

    /// The facts of a leader whose store stays at revision 500.
    fn leader_at(second: u64) -> Facts {
        Facts {
            now: at(second),
            identity: Identity { cluster: ClusterId(1), member: MemberId(1) },
            compat: CompatVersion::V3_7,
            defect: Default::default(),
            request_timeout: Duration::from_secs(7),
            leader: Some(MemberId(1)),
            is_leader: true,
            is_doubtful: false,
            term: 2,
            commit: 500,
            applied: 500,
            applied_term: 2,
            revision: 500,
        }
    }

    #[test]
    fn overload_postpones_a_compaction_and_a_compacted_revision_is_not_retried() {
        let mut compactor = Compactor::new(AutoCompaction::Revisions(400), 500, at(0));
        let out = &mut Outputs::new();
        assert!(compactor.timer(true, &leader_at(300), out).is_none());
        assert!(compactor.timer(false, &leader_at(599), out).is_none());
        let action = compactor.timer(false, &leader_at(600), out);
        let Some(Action::Submit(Command::Compact(request), _)) = action else {
            panic!("no compaction was proposed: {action:?}")
        };
        assert_eq!(request.revision, 100);
        compactor.compacted(Err(ApiError::Compacted), &leader_at(600), out);
        assert!(compactor.timer(false, &leader_at(900), out).is_none());
    }
}
