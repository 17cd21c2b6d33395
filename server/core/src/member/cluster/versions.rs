//! The leader's cluster version monitor. It polls every member's version, and raises the cluster
//! version to the lowest of them, or lowers it to the target of a downgrade in progress
//! (contract-cluster.md, section 4.2).

use std::time::Duration;

use litemap::LiteMap;

use crate::config::CompatVersion;
use crate::id::{CallId, MemberId};
use crate::member::io::{Outputs, PeerAnswer, PeerCall, PeerResult};
use crate::member::part::{Action, Calls, Facts};
use crate::membership::{Membership, server_version};
use crate::state::Command;
use crate::time::Monotonic;
use crate::version::Version;

/// The time between two checks of a version: etcd's `monitorVersionInterval`.
pub(super) const INTERVAL: Duration = Duration::from_secs(4);

/// The monitor's state. A new poll abandons an unfinished one.
#[derive(Debug, Default)]
pub struct VersionMonitor {
    next_at: Option<Monotonic>,
    /// `check_now` has asked for a poll ahead of `next_at`.
    is_due: bool,
    /// The unanswered calls of the current poll.
    calls: LiteMap<CallId, MemberId>,
    /// The lowest version reported in this poll; `None` once any member has failed to respond.
    lowest: Option<Version>,
}

impl VersionMonitor {
    /// Schedules an immediate poll, after the leader's first commit in its term.
    pub fn check_now(&mut self) {
        self.is_due = true;
    }

    pub fn next_deadline(&self, is_leader: bool) -> Option<Monotonic> {
        if !is_leader {
            return None;
        }
        if self.is_due { Some(Monotonic::ZERO) } else { self.next_at }
    }

    /// Begins a poll if one is due.
    pub fn timer(
        &mut self,
        facts: &Facts,
        membership: &Membership,
        calls: &mut Calls,
        out: &mut Outputs,
    ) -> Option<Action> {
        if !facts.is_leader {
            *self = VersionMonitor::default();
            return None;
        }
        let next_at = *self.next_at.get_or_insert(facts.now.after(INTERVAL));
        if !self.is_due && facts.now < next_at {
            return None;
        }
        self.is_due = false;
        self.next_at = Some(facts.now.after(INTERVAL));
        let asked = ask_versions(facts, membership, calls, out);
        self.calls = asked.calls;
        self.lowest = asked.without_url.is_empty().then(|| server_version(facts.compat));
        self.decide(facts, membership)
    }

    /// Handles a peer's response, if it belongs to the current poll.
    pub(super) fn answered(
        &mut self,
        call: CallId,
        result: &PeerResult,
        facts: &Facts,
        membership: &Membership,
    ) -> Option<Action> {
        self.calls.remove(&call)?;
        let version = match result {
            Ok(PeerAnswer::Version { server, .. }) => Version::parse(server).ok(),
            _ => None,
        };
        self.lowest = self.lowest.take().zip(version).map(|(lowest, version)| lowest.min(version));
        self.decide(facts, membership)
    }

    /// Decides the cluster version once the poll has finished.
    fn decide(&mut self, facts: &Facts, membership: &Membership) -> Option<Action> {
        if !self.calls.is_empty() || !facts.is_leader {
            return None;
        }
        let lowest = self.lowest.take();
        let value = next_cluster_version(lowest, facts.compat, membership)?.to_string();
        // No waiter is needed: if the proposal is lost, the next poll repeats it.
        if facts.compat == CompatVersion::V3_5 {
            Some(Action::SubmitV2 { path: "/0/version".to_owned(), value, waiter: None })
        } else {
            Some(Action::Submit(Command::ClusterVersion(value), None))
        }
    }
}

/// The version to which the cluster must change, if any. `lowest` is the lowest version of its
/// members, or `None` if one of them did not answer.
fn next_cluster_version(
    lowest: Option<Version>,
    compat: CompatVersion,
    membership: &Membership,
) -> Option<Version> {
    let Some(current) = membership.cluster_version() else {
        // A new cluster gets a version even if some member did not answer.
        return Some(lowest.unwrap_or(Version::MIN_CLUSTER).major_minor());
    };
    let lowest = lowest?.major_minor();
    let downgrade = membership.downgrade();
    if compat == CompatVersion::V3_5 {
        // etcd 3.5 follows the lowest member version, up or one minor version down.
        (*current < lowest || lowest.next_minor() == *current).then_some(lowest)
    } else if downgrade.enabled {
        // A downgrade lowers the version by one step, while the lowest member still runs the
        // current one. The target was validated when the downgrade was enabled.
        let target = Version::parse(&downgrade.target).ok()?;
        (target.next_minor() == *current && lowest == *current).then_some(target.major_minor())
    } else {
        (*current < lowest).then_some(lowest)
    }
}

/// The requests of a poll.
#[derive(Default)]
pub(super) struct Asked {
    /// The peer of each call.
    pub calls: LiteMap<CallId, MemberId>,
    /// The peers that could not be asked.
    pub without_url: Vec<MemberId>,
}

/// Requests all peers' versions.
pub(super) fn ask_versions(
    facts: &Facts,
    membership: &Membership,
    calls: &mut Calls,
    out: &mut Outputs,
) -> Asked {
    assert!(facts.is_leader, "only the leader polls versions");
    let mut asked = Asked::default();
    for peer in membership.members().filter(|member| member.id != facts.id()) {
        match calls.call_member(peer, PeerCall::Version, out) {
            Some(call) => {
                asked.calls.insert(call, peer.id);
            }
            None => asked.without_url.push(peer.id),
        }
    }
    asked
}
