//! The compaction hash check. Every member compacts at the same revisions and keeps a hash of each
//! compaction, so members can be compared long after a revision was current.
//!
//! The newest compactions are checked first. One on which all members agree is not checked again;
//! one for which some member returns no hash is retried in the next check.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::survey::{PeerHash, PeerPoll};
use crate::config::quote;
use crate::id::MemberId;
use crate::member::Server;
use crate::member::io::{Output, Outputs, PeerAnswer, PeerCallError};
use crate::mvcc::CompactionHash;
use crate::planted::Defect;
use crate::report::{Level, LogLine};
use crate::time::{Monotonic, Now};

/// The state and schedule of the check.
#[derive(Debug)]
pub(in crate::member) struct CompactCheck {
    interval: Duration,
    stage: CompactCheckStage,
    /// The newest compaction revision on which all members agreed.
    checked: i64,
}

#[derive(Debug)]
enum CompactCheckStage {
    Off,
    Waiting(Monotonic),
    Asking(Round),
}

/// The hashes of one check.
#[derive(Debug)]
struct Round {
    current: CompactionHash,
    survey: PeerPoll,
    /// The hashes left to check, newest first.
    rest: VecDeque<CompactionHash>,
    /// The number of hashes checked, including the current one.
    count: usize,
}

impl CompactCheck {
    /// An interval of `None` disables the check.
    pub(in crate::member) fn new(interval: Option<Duration>, now: Monotonic) -> CompactCheck {
        let stage = interval.map_or(CompactCheckStage::Off, |interval| {
            CompactCheckStage::Waiting(now.after(interval))
        });
        CompactCheck { interval: interval.unwrap_or_default(), stage, checked: 0 }
    }

    pub(super) fn survey(&self) -> Option<&PeerPoll> {
        match &self.stage {
            CompactCheckStage::Asking(round) => Some(&round.survey),
            CompactCheckStage::Off | CompactCheckStage::Waiting(_) => None,
        }
    }
}

/// The outcome of comparing one hash.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// All members returned the same hash.
    Agreed,
    /// The returned hashes match, but some are missing.
    Incomplete,
    /// These members differ from a quorum. Without a quorum, the corrupt member is unknown.
    Differs { wrong: Vec<MemberId>, has_quorum: bool },
}

impl Server {
    pub(in crate::member) fn compact_check_timer(&mut self, now: Now, out: &mut Outputs) {
        match self.maintenance.compact.stage {
            CompactCheckStage::Waiting(until) if until <= now.monotonic => {}
            _ => return,
        }
        if !self.consensus.is_leader() {
            return self.compact_check_later(now);
        }
        let timeout = self.config.request_timeout().as_nanos() as i64;
        out.push(Output::LogLine(
            LogLine::new(Level::Info, "starting compact hash check")
                .with("local-member-id", self.id().to_string())
                .with("timeout", quote::duration(timeout)),
        ));
        let stored = self.state.store.compaction_hashes().iter().rev();
        let unchecked = stored.take_while(|hash| hash.revision > self.maintenance.compact.checked);
        let rest = unchecked.copied().collect();
        self.next_hash(rest, 0, now, out);
    }

    fn compact_check_later(&mut self, now: Now) {
        let until = now.monotonic.after(self.maintenance.compact.interval);
        self.maintenance.compact.stage = CompactCheckStage::Waiting(until);
    }

    fn finish_compact_check(&mut self, count: usize, now: Now, out: &mut Outputs) {
        let line = LogLine::new(Level::Info, "finished compaction hash check");
        out.push(Output::LogLine(line.with("number-of-hashes-checked", count.to_string())));
        self.compact_check_later(now);
    }

    /// Polls the peers for the next hash. Finishes if there are no more hashes, or no peers.
    fn next_hash(
        &mut self,
        mut rest: VecDeque<CompactionHash>,
        count: usize,
        now: Now,
        out: &mut Outputs,
    ) {
        let Some(current) = rest.pop_front() else {
            return self.finish_compact_check(count, now, out);
        };
        let mut survey = self.survey(current.revision);
        if self.ask_next(&mut survey, out) {
            let round = Round { current, survey, rest, count: count + 1 };
            self.maintenance.compact.stage = CompactCheckStage::Asking(round);
        } else {
            self.finish_compact_check(count + 1 + rest.len(), now, out);
        }
    }

    pub(super) fn compact_check_answer(
        &mut self,
        result: &Result<PeerAnswer, PeerCallError>,
        now: Now,
        out: &mut Outputs,
    ) {
        let waiting = CompactCheckStage::Waiting(now.monotonic);
        let stage = std::mem::replace(&mut self.maintenance.compact.stage, waiting);
        let CompactCheckStage::Asking(mut round) = stage else { return };
        out.extend_lines(round.survey.answered(result));
        if self.ask_next(&mut round.survey, out) {
            self.maintenance.compact.stage = CompactCheckStage::Asking(round);
            return;
        }
        let Round { current, survey, rest, count } = round;
        let peers = survey.hashes();
        match self.judge(current, &peers, out) {
            Verdict::Incomplete => self.next_hash(rest, count, now, out),
            Verdict::Agreed => {
                self.maintenance.compact.checked =
                    self.maintenance.compact.checked.max(current.revision);
                self.finish_compact_check(count, now, out);
            }
            Verdict::Differs { wrong, has_quorum } => {
                let nobody = [MemberId(0)];
                for member in if has_quorum { &wrong[..] } else { &nobody } {
                    self.raise_corrupt(*member, now, out);
                }
                self.finish_compact_check(count, now, out);
            }
        }
    }

    fn judge(&self, own: CompactionHash, peers: &[PeerHash], out: &mut Outputs) -> Verdict {
        let mut groups = BTreeMap::from([(own.hash, vec![self.id()])]);
        let mut checked = 0;
        for peer in peers {
            let reason = match &peer.answer {
                Err(_) => "no response".to_owned(),
                Ok(answer) if answer.compact_revision != own.compact_revision => format!(
                    "the peer's CompactRevision {} doesn't match leader's CompactRevision {}",
                    answer.compact_revision, own.compact_revision
                ),
                Ok(answer) => {
                    groups.entry(answer.hash).or_default().push(peer.member);
                    checked += 1;
                    continue;
                }
            };
            if self.config.defect().is(Defect::HashIgnoreErrors) {
                checked += 1;
            }
            out.push(Output::LogLine(self.skipped_line(peer, peers.len(), reason)));
        }
        if groups.len() == 1 {
            out.push(Output::LogLine(agreed_line(own, checked, peers.len())));
            let is_whole = checked == peers.len();
            return if is_whole { Verdict::Agreed } else { Verdict::Incomplete };
        }
        let members = peers.len() + 1;
        let quorum = members / 2 + 1;
        let right = groups.iter().find(|(_, members)| members.len() >= quorum);
        let right = right.map(|(hash, _)| *hash);
        match right {
            Some(hash) => groups.remove(&hash),
            None => {
                let text = "Detected compaction hash mismatch but cannot identify the corrupted \
                            members, so intentionally set the memberID as 0";
                out.push(Output::LogLine(self.mismatch_line(text, own)));
                None
            }
        };
        let has_quorum = right.is_some();
        for (hash, members) in &groups {
            let line = self.mismatch_line("Detected compaction hash mismatch", own);
            let ids: Vec<String> = members.iter().map(ToString::to_string).collect();
            out.push(Output::LogLine(
                line.with("peer-hash", hash.to_string())
                    .with("peer-ids", ids.join(","))
                    .with("quorum-exist", has_quorum.to_string()),
            ));
        }
        Verdict::Differs { wrong: groups.into_values().flatten().collect(), has_quorum }
    }

    fn skipped_line(&self, peer: &PeerHash, peers: usize, reason: String) -> LogLine {
        LogLine::new(Level::Warn, "Skipped peer's hash")
            .with("number-of-peers", peers.to_string())
            .with("leader-id", self.id().to_string())
            .with("peer-id", peer.member.to_string())
            .with("reason", reason)
    }

    fn mismatch_line(&self, text: &str, own: CompactionHash) -> LogLine {
        LogLine::new(Level::Error, text)
            .with("leader-id", self.id().to_string())
            .with("leader-revision", own.revision.to_string())
            .with("leader-compact-revision", own.compact_revision.to_string())
            .with("leader-hash", own.hash.to_string())
    }
}

/// The log line for a hash without mismatches. Some peers may not have responded.
fn agreed_line(own: CompactionHash, checked: usize, peers: usize) -> LogLine {
    let line = |level, text| {
        LogLine::new(level, text).with("number-of-peers-checked", checked.to_string())
    };
    let line = if checked == peers {
        line(Level::Info, "successfully checked hash on whole cluster")
    } else {
        let text = "skipped revision in compaction hash check; was not able to check all peers";
        line(Level::Warn, text).with("number-of-peers", peers.to_string())
    };
    line.with("revision", own.revision.to_string())
        .with("compactRevision", own.compact_revision.to_string())
}
