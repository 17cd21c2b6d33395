//! The leader's cluster version monitor. It polls every member's version, and raises the cluster
//! version to the lowest of them, or lowers it to the target of a downgrade in progress
//! (contract-cluster.md, section 4.2).

use std::collections::BTreeMap;
use std::time::Duration;

use super::publish::v2_put;
use crate::config::CompatVersion;
use crate::id::{CallId, MemberId};
use crate::member::Server;
use crate::member::io::{Outputs, PeerAnswer, PeerCall, PeerCallError};
use crate::state::Command;
use crate::storage::log::EntryKind;
use crate::time::{Monotonic, Now};
use crate::version::Version;

const INTERVAL: Duration = Duration::from_secs(4);

/// The monitor's state. One poll runs at a time.
#[derive(Debug, Default)]
pub(in crate::member) struct VersionMonitor {
    next_at: Option<Monotonic>,
    is_due: bool,
    calls: BTreeMap<CallId, MemberId>,
    /// The versions reported in this poll; `None` once any member has failed to respond.
    answers: Option<Vec<Version>>,
}

impl VersionMonitor {
    /// Schedules an immediate poll, after the leader's first commit in its term.
    pub(in crate::member) fn check_now(&mut self) {
        self.is_due = true;
    }

    fn is_idle(&self) -> bool {
        let VersionMonitor { next_at, is_due, calls, answers } = self;
        next_at.is_none() && !is_due && calls.is_empty() && answers.is_none()
    }

    pub(in crate::member) fn next_deadline(&self, is_leader: bool) -> Option<Monotonic> {
        if !is_leader {
            return None;
        }
        if self.is_due { Some(Monotonic::ZERO) } else { self.next_at }
    }
}

impl Server {
    pub(in crate::member) fn version_timer(&mut self, now: Now, out: &mut Outputs) {
        if !self.consensus.is_leader() {
            if !self.maintenance.versions.is_idle() {
                self.maintenance.versions = VersionMonitor::default();
            }
            return;
        }
        let next_at =
            *self.maintenance.versions.next_at.get_or_insert(now.monotonic.after(INTERVAL));
        if !self.maintenance.versions.is_due && now.monotonic < next_at {
            return;
        }
        self.maintenance.versions.is_due = false;
        self.maintenance.versions.next_at = Some(now.monotonic.after(INTERVAL));
        let own = Version::parse(self.config.compat.server_version());
        self.maintenance.versions.answers = Some(own.into_iter().collect());
        let (calls, unreachable) = self.ask_versions(out);
        self.maintenance.versions.calls = calls;
        if !unreachable.is_empty() {
            self.maintenance.versions.answers = None;
        }
        self.decide_version();
    }

    /// Requests all peers' versions. Returns the peer of each call, and the peers without a URL.
    pub(super) fn ask_versions(
        &mut self,
        out: &mut Outputs,
    ) -> (BTreeMap<CallId, MemberId>, Vec<MemberId>) {
        let others = self.state.membership.members().filter(|member| member.id != self.id());
        let others: Vec<MemberId> = others.map(|member| member.id).collect();
        let (mut calls, mut unreachable) = (BTreeMap::new(), Vec::new());
        for peer in others {
            match self.call_member(peer, PeerCall::Version, out) {
                Some(call) => _ = calls.insert(call, peer),
                None => unreachable.push(peer),
            }
        }
        (calls, unreachable)
    }

    /// Handles a peer's response. Returns whether it belonged to the current poll.
    pub(super) fn version_answer(
        &mut self,
        call: CallId,
        result: &Result<PeerAnswer, PeerCallError>,
    ) -> bool {
        if self.maintenance.versions.calls.remove(&call).is_none() {
            return false;
        }
        let version = match result {
            Ok(PeerAnswer::Version { server, .. }) => Version::parse(server).ok(),
            _ => None,
        };
        match (version, &mut self.maintenance.versions.answers) {
            (Some(version), Some(answers)) => answers.push(version),
            _ => self.maintenance.versions.answers = None,
        }
        self.decide_version();
        true
    }

    /// Decides the cluster version once the poll has finished.
    fn decide_version(&mut self) {
        if !self.maintenance.versions.calls.is_empty() || !self.consensus.is_leader() {
            return;
        }
        let lowest =
            self.maintenance.versions.answers.take().and_then(|answers| answers.into_iter().min());
        let downgrade = self.state.membership.downgrade();
        let target = match (self.state.membership.cluster_version(), lowest) {
            // etcd 3.5 follows the lowest member version, up or one minor version down.
            (Some(version), Some(lowest)) if self.config.compat == CompatVersion::V3_5 => {
                let lowest = lowest.major_minor();
                match *version < lowest || lowest.next_minor() == *version {
                    true => lowest,
                    false => return,
                }
            }
            (Some(version), Some(lowest)) if downgrade.enabled => {
                match Version::parse(&downgrade.target) {
                    Ok(target)
                        if target.next_minor() == *version
                            && target.next_minor() == lowest.major_minor() =>
                    {
                        target.major_minor()
                    }
                    _ => return,
                }
            }
            (None, lowest) => lowest.unwrap_or(Version::MIN_CLUSTER).major_minor(),
            (Some(version), Some(lowest)) if *version < lowest.major_minor() => {
                lowest.major_minor()
            }
            _ => return,
        };
        // No waiter is needed: if the proposal is lost, the next poll repeats it.
        if self.config.compat == CompatVersion::V3_5 {
            let id = self.ids.next_id();
            let data = v2_put(id, "/0/version".to_owned(), target.to_string());
            let _ = self.consensus.propose([(EntryKind::Normal, data.into())]);
        } else {
            self.submit_unawaited(Command::ClusterVersion(target.to_string()));
        }
    }
}
