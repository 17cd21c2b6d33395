//! `corrupt-check-time`: the leader compares its hash with each peer's at the same revision, and
//! with a second hash of its own, taken after a linearizable read.
//!
//! ```text
//! idle ─tick─▶ first hash ─▶ peers ─all asked─▶ confirming ─read index─▶ second hash ─▶ idle
//! ```

use std::time::Duration;

use super::raise_corrupt;
use super::survey::{NoHash, PeerHash, Survey};
use crate::api::ApiError;
use crate::config::quote;
use crate::id::{CallId, MemberId};
use crate::member::io::{Outputs, PeerResult};
use crate::member::part::waiters::{ReadWaiter, WorkWaiter};
use crate::member::part::{Action, Calls, Facts};
use crate::member::work::{Job, WorkResult};
use crate::membership::Membership;
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::report::LogLine;
use crate::time::Monotonic;

/// The state and schedule of the check.
#[derive(Debug)]
pub struct PeriodicCheck {
    interval: Duration,
    /// The next tick of the check's own timer, which ticks once per `interval`. It is `None` if the
    /// check is disabled.
    next_at: Option<Monotonic>,
    /// A tick is pending. Ticks that arrive during a check coalesce into one.
    has_tick: bool,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Idle,
    /// A worker computes the leader's first hash, which the later stages carry.
    FirstHash,
    /// The peers are asked for their hashes at the same revision.
    Peers(pb::HashKvResponse, Survey),
    /// The leader waits for a read index.
    Confirming(pb::HashKvResponse, Vec<PeerHash>),
    /// A worker computes the leader's second hash.
    SecondHash(pb::HashKvResponse, Vec<PeerHash>),
}

impl PeriodicCheck {
    /// An interval of zero disables the check.
    pub fn new(interval: Duration, now: Monotonic) -> PeriodicCheck {
        let next_at = (!interval.is_zero()).then(|| now.after(interval));
        PeriodicCheck { interval, next_at, has_tick: false, stage: Stage::Idle }
    }

    /// The line to log at startup, if the check is enabled.
    pub fn startup_line(&self, member: MemberId) -> Option<LogLine> {
        self.next_at.map(|_| {
            LogLine::info("enabled corruption checking")
                .with("local-member-id", member)
                .with("interval", quote::span(self.interval))
        })
    }

    /// Begins a check if one is due.
    pub fn timer(&mut self, facts: &Facts) -> Option<Action> {
        if let Some(next_at) = &mut self.next_at
            && *next_at <= facts.now
        {
            self.has_tick = true;
            *next_at = next_at.tick_after(facts.now, self.interval);
        }
        if !self.has_tick || !matches!(self.stage, Stage::Idle) {
            return None;
        }
        self.has_tick = false;
        if facts.is_leader { Some(self.start_hash(Stage::FirstHash)) } else { None }
    }

    /// Has a worker hash the newest revision, which revision 0 stands for.
    fn start_hash(&mut self, stage: Stage) -> Action {
        self.stage = stage;
        Action::Work(WorkWaiter::CorruptionCheck, Job::HashKv(0))
    }

    /// Handles this member's first or second hash.
    pub fn hashed(
        &mut self,
        result: Result<WorkResult, ApiError>,
        facts: &Facts,
        membership: &Membership,
        calls: &mut Calls,
        out: &mut Outputs,
    ) -> Option<Action> {
        match (std::mem::replace(&mut self.stage, Stage::Idle), result) {
            (_, Err(error)) => {
                self.failed(error, out);
                None
            }
            (Stage::FirstHash, Ok(WorkResult::HashKv(first))) => {
                let survey = Survey::new(first.hash_revision, facts.identity, membership.members());
                self.ask_next_peer(first, survey, calls, out)
            }
            (Stage::SecondHash(first, peers), Ok(WorkResult::HashKv(second))) => {
                compare(first, second, &peers, facts, out)
            }
            other => unreachable!("a check gets only the hashes that it asked for: {other:?}"),
        }
    }

    /// Asks the next peer for its hash, or requests the read index once all have been asked.
    fn ask_next_peer(
        &mut self,
        first: pb::HashKvResponse,
        mut survey: Survey,
        calls: &mut Calls,
        out: &mut Outputs,
    ) -> Option<Action> {
        if survey.ask_next(calls, out) {
            self.stage = Stage::Peers(first, survey);
            return None;
        }
        self.stage = Stage::Confirming(first, survey.hashes);
        Some(Action::Read(ReadWaiter::CorruptionCheck))
    }

    /// Handles the result of a call, if the check made that call.
    pub fn answered(
        &mut self,
        call: CallId,
        result: &PeerResult,
        calls: &mut Calls,
        out: &mut Outputs,
    ) -> Option<Action> {
        match std::mem::replace(&mut self.stage, Stage::Idle) {
            Stage::Peers(first, mut survey) if survey.awaits(call) => {
                out.extend_lines(survey.answered(result));
                self.ask_next_peer(first, survey, calls, out)
            }
            other => {
                self.stage = other;
                None
            }
        }
    }

    /// Starts the second hash once the read index is applied.
    pub fn confirmed(&mut self) -> Action {
        let Stage::Confirming(first, peers) = std::mem::replace(&mut self.stage, Stage::Idle)
        else {
            unreachable!("a check waits for its read index")
        };
        self.start_hash(Stage::SecondHash(first, peers))
    }

    /// Ends the check because the leader's own file is damaged. Comparing its hash would blame an
    /// intact follower.
    pub fn found_damage(&mut self, facts: &Facts) -> Action {
        self.stage = Stage::Idle;
        raise_corrupt(facts.id(), facts)
    }

    /// Aborts the check.
    pub fn failed(&mut self, error: ApiError, out: &mut Outputs) {
        self.stage = Stage::Idle;
        out.log(LogLine::warn("failed to check hash KV").with("error", error.text()));
    }
}

/// The log line for two different hashes that the leader computed at the same revision.
fn changed_line(first: pb::HashKvResponse, second: pb::HashKvResponse) -> LogLine {
    LogLine::warn("found hash mismatch")
        .with("revision-1", first.hash_revision)
        .with("compact-revision-1", first.compact_revision)
        .with("hash-1", first.hash)
        .with("revision-2", second.hash_revision)
        .with("compact-revision-2", second.compact_revision)
        .with("hash-2", second.hash)
}

/// Returns a log line for each inconsistency between a follower's `answer` and the leader's `first`
/// or `second` hash.
fn differences(
    first: pb::HashKvResponse,
    second: pb::HashKvResponse,
    peer: MemberId,
    answer: &pb::HashKvResponse,
) -> Vec<LogLine> {
    let revision_of = |hash: &pb::HashKvResponse| hash.header.map_or(0, |header| header.revision);
    let mut lines = Vec::new();
    if revision_of(answer) > revision_of(&second) {
        let text = "revision from follower must be less than or equal to leader's";
        lines.push(
            LogLine::warn(text)
                .with("leader-revision", revision_of(&second))
                .with("follower-revision", revision_of(answer))
                .with("follower-peer-id", peer),
        );
    }
    if answer.compact_revision > second.compact_revision {
        let text = "compact revision from follower must be less than or equal to leader's";
        lines.push(
            LogLine::warn(text)
                .with("leader-compact-revision", second.compact_revision)
                .with("follower-compact-revision", answer.compact_revision)
                .with("follower-peer-id", peer),
        );
    }
    if answer.compact_revision == first.compact_revision && answer.hash != first.hash {
        // The first hash is compared, but etcd's line names the second one's compact revision.
        let text = "same compact revision then hashes must match";
        lines.push(
            LogLine::warn(text)
                .with("leader-compact-revision", second.compact_revision)
                .with("leader-hash", first.hash)
                .with("follower-compact-revision", answer.compact_revision)
                .with("follower-hash", answer.hash)
                .with("follower-peer-id", peer),
        );
    }
    lines
}

/// Compares all hashes, and raises an alarm for the first member that mismatches.
fn compare(
    first: pb::HashKvResponse,
    second: pb::HashKvResponse,
    peers: &[PeerHash],
    facts: &Facts,
    out: &mut Outputs,
) -> Option<Action> {
    let mut blamed = None;
    let is_same_point = (first.hash_revision, first.compact_revision)
        == (second.hash_revision, second.compact_revision);
    if is_same_point && first.hash != second.hash {
        out.log(changed_line(first, second));
        blamed = Some(facts.id());
    }
    let mut checked = 0;
    for peer in peers {
        let answer = match &peer.answer {
            Ok(answer) => answer,
            Err(NoHash::Compacted) if facts.defect.is(Defect::HashCompacted) => {
                blamed = blamed.or(Some(peer.member));
                continue;
            }
            // A missing hash is no evidence of corruption, and the survey has logged the failure.
            Err(_) => continue,
        };
        checked += 1;
        for line in differences(first, second, peer.member, answer) {
            out.log(line);
            blamed = blamed.or(Some(peer.member));
        }
    }
    let line = LogLine::info("finished peer corruption check");
    out.log(line.with("number-of-peers-checked", checked));
    blamed.map(|member| raise_corrupt(member, facts))
}
