//! The compaction hash check. Every member compacts at the same revisions and keeps a hash of each
//! compaction, so members can be compared long after a revision was current.
//!
//! The newest compactions are checked first. Once all members agree on a compaction, neither it nor
//! any older one is checked again. If some member returns no hash, the check goes on to the next
//! older compaction, and the next check retries the newer one.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::raise_corrupt;
use super::survey::{PeerHash, Survey};
use crate::config::quote;
use crate::id::{CallId, MemberId};
use crate::member::io::{Outputs, PeerResult};
use crate::member::part::waiters::WorkWaiter;
use crate::member::part::{Action, Calls, Facts};
use crate::member::work::Job;
use crate::membership::Membership;
use crate::mvcc::{CompactionHash, Store};
use crate::planted::Defect;
use crate::report::{Level, LogLine};
use crate::time::Monotonic;

/// The state and schedule of the check.
#[derive(Debug)]
pub struct CompactCheck {
    interval: Duration,
    stage: CompactCheckStage,
    /// The newest compaction revision on which all members agreed.
    agreed_revision: i64,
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
    survey: Survey,
    /// The hashes left to check, newest first.
    rest: VecDeque<CompactionHash>,
    /// The number of hashes checked, including the current one.
    hashes_checked: usize,
}

impl CompactCheck {
    /// An interval of `None` disables the check.
    pub fn new(interval: Option<Duration>, now: Monotonic) -> CompactCheck {
        let (interval, stage) = match interval {
            Some(interval) => (interval, CompactCheckStage::Waiting(now.after(interval))),
            None => (Duration::ZERO, CompactCheckStage::Off),
        };
        CompactCheck { interval, stage, agreed_revision: 0 }
    }

    /// Begins a check if one is due. A stored hash does not show damage to the file, so the leader
    /// has its own file read, as the peers do when they are asked.
    pub fn timer(
        &mut self,
        store: &Store,
        facts: &Facts,
        membership: &Membership,
        calls: &mut Calls,
        out: &mut Outputs,
    ) -> Option<Action> {
        if !matches!(self.stage, CompactCheckStage::Waiting(until) if until <= facts.now) {
            return None;
        }
        if !facts.is_leader {
            self.wait(facts);
            return None;
        }
        out.log(
            LogLine::info("starting compact hash check")
                .with("local-member-id", facts.id())
                .with("timeout", quote::span(facts.request_timeout)),
        );
        let stored = store.compaction_hashes().iter().rev();
        let unchecked = stored.take_while(|hash| hash.revision > self.agreed_revision);
        let rest: VecDeque<_> = unchecked.copied().collect();
        let own = rest.front().map(|newest| Job::HashKv(newest.revision));
        self.ask_for_next_hash(rest, 0, facts, membership, calls, out);
        own.map(|job| Action::Work(WorkWaiter::CompactCheck, job))
    }

    /// The alarm for a leader whose own file is damaged.
    pub fn found_damage(facts: &Facts) -> Action {
        raise_corrupt(facts.id(), facts)
    }

    fn wait(&mut self, facts: &Facts) {
        self.stage = CompactCheckStage::Waiting(facts.now.after(self.interval));
    }

    fn finish(&mut self, hashes_checked: usize, facts: &Facts, out: &mut Outputs) {
        let line = LogLine::info("finished compaction hash check");
        out.log(line.with("number-of-hashes-checked", hashes_checked));
        self.wait(facts);
    }

    /// Asks the peers for the next hash, after `hashes_checked` others. Finishes if there are no
    /// more hashes, or no peers.
    fn ask_for_next_hash(
        &mut self,
        mut rest: VecDeque<CompactionHash>,
        hashes_checked: usize,
        facts: &Facts,
        membership: &Membership,
        calls: &mut Calls,
        out: &mut Outputs,
    ) {
        let Some(current) = rest.pop_front() else {
            return self.finish(hashes_checked, facts, out);
        };
        assert!(current.revision > self.agreed_revision, "an agreed hash is not checked again");
        let mut survey = Survey::new(current.revision, facts.identity, membership.members());
        if survey.ask_next(calls, out) {
            let round = Round { current, survey, rest, hashes_checked: hashes_checked + 1 };
            self.stage = CompactCheckStage::Asking(round);
        } else {
            // Without peers, all remaining hashes count as checked.
            self.finish(hashes_checked + 1 + rest.len(), facts, out);
        }
    }

    /// Handles the result of a call, if the check made that call.
    pub fn answered(
        &mut self,
        call: CallId,
        result: &PeerResult,
        facts: &Facts,
        membership: &Membership,
        calls: &mut Calls,
        out: &mut Outputs,
    ) -> Vec<Action> {
        let mut round = match std::mem::replace(&mut self.stage, CompactCheckStage::Off) {
            CompactCheckStage::Asking(round) if round.survey.awaits(call) => round,
            other => {
                self.stage = other;
                return Vec::new();
            }
        };
        out.extend_lines(round.survey.answered(result));
        if round.survey.ask_next(calls, out) {
            self.stage = CompactCheckStage::Asking(round);
            return Vec::new();
        }
        let Round { current, survey, rest, hashes_checked } = round;
        match compare_hashes(current, &survey.hashes, facts, out) {
            Verdict::Incomplete => {
                self.ask_for_next_hash(rest, hashes_checked, facts, membership, calls, out)
            }
            Verdict::Agreed => {
                self.agreed_revision = self.agreed_revision.max(current.revision);
                self.finish(hashes_checked, facts, out);
            }
            Verdict::Differs(blamed) => {
                self.finish(hashes_checked, facts, out);
                return blamed.into_iter().map(|member| raise_corrupt(member, facts)).collect();
            }
        }
        Vec::new()
    }
}

/// The outcome of comparing one hash.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// All members returned the same hash.
    Agreed,
    /// The returned hashes match, but some are missing.
    Incomplete,
    /// These members differ from a quorum. Without a quorum the corrupt member is unknown, and
    /// etcd blames the ID 0.
    Differs(Vec<MemberId>),
}

/// The log line for a hash without mismatches. Some peers may not have responded.
fn agreed_line(own: CompactionHash, peers_checked: usize, peers: usize) -> LogLine {
    let line =
        |level, text| LogLine::new(level, text).with("number-of-peers-checked", peers_checked);
    let line = if peers_checked == peers {
        line(Level::Info, "successfully checked hash on whole cluster")
    } else {
        let text = "skipped revision in compaction hash check; was not able to check all peers";
        line(Level::Warn, text).with("number-of-peers", peers)
    };
    line.with("revision", own.revision).with("compactRevision", own.compact_revision)
}

/// Groups the members by their hash of one compaction, and logs the outcome. A peer without a
/// comparable hash is skipped.
fn compare_hashes(
    own: CompactionHash,
    peers: &[PeerHash],
    facts: &Facts,
    out: &mut Outputs,
) -> Verdict {
    let mut groups = BTreeMap::from([(own.hash, vec![facts.id()])]);
    let mut peers_checked = 0;
    for peer in peers {
        let reason = match &peer.answer {
            Err(_) => "no response".to_owned(),
            Ok(answer) if answer.compact_revision != own.compact_revision => format!(
                "the peer's CompactRevision {} doesn't match leader's CompactRevision {}",
                answer.compact_revision, own.compact_revision
            ),
            Ok(answer) => {
                groups.entry(answer.hash).or_default().push(peer.member);
                peers_checked += 1;
                continue;
            }
        };
        if facts.defect.is(Defect::HashIgnoreErrors) {
            peers_checked += 1;
        }
        out.log(skipped_line(facts, peer, peers.len(), reason));
    }
    if groups.len() == 1 {
        out.log(agreed_line(own, peers_checked, peers.len()));
        return if peers_checked == peers.len() { Verdict::Agreed } else { Verdict::Incomplete };
    }
    Verdict::Differs(blame(groups, peers.len() + 1, own, facts, out))
}

/// Logs a mismatch between `groups`, which are the members by their hash. Returns the members to
/// blame, as `Verdict::Differs` describes them.
fn blame(
    mut groups: BTreeMap<u32, Vec<MemberId>>,
    member_count: usize,
    own: CompactionHash,
    facts: &Facts,
    out: &mut Outputs,
) -> Vec<MemberId> {
    let quorum = member_count / 2 + 1;
    let majority = groups.iter().find(|(_, members)| members.len() >= quorum);
    let has_quorum = majority.is_some();
    if let Some((&hash, _)) = majority {
        groups.remove(&hash);
    } else {
        let text = "Detected compaction hash mismatch but cannot identify the corrupted \
                    members, so intentionally set the memberID as 0";
        out.log(mismatch_line(facts, text, own));
    }
    for (hash, members) in &groups {
        let line = mismatch_line(facts, "Detected compaction hash mismatch", own);
        let ids: Vec<String> = members.iter().map(ToString::to_string).collect();
        out.log(
            line.with("peer-hash", hash)
                .with("peer-ids", ids.join(","))
                .with("quorum-exist", has_quorum),
        );
    }
    if has_quorum { groups.into_values().flatten().collect() } else { vec![MemberId(0)] }
}

fn skipped_line(facts: &Facts, peer: &PeerHash, peers: usize, reason: String) -> LogLine {
    LogLine::warn("Skipped peer's hash")
        .with("number-of-peers", peers)
        .with("leader-id", facts.id())
        .with("peer-id", peer.member)
        .with("reason", reason)
}

fn mismatch_line(facts: &Facts, text: &str, own: CompactionHash) -> LogLine {
    LogLine::error(text)
        .with("leader-id", facts.id())
        .with("leader-revision", own.revision)
        .with("leader-compact-revision", own.compact_revision)
        .with("leader-hash", own.hash)
}
