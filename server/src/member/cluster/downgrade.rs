//! Cluster downgrades: client requests, and detection of a completed downgrade (contract-api.md,
//! section 5.5).
//!
//! Enabling a downgrade only commits a log entry. The leader then lowers the cluster version
//! (`versions`), members downgrade their databases (`storage_version`), and an operator restarts
//! them one by one with the older version. The leader polls their versions, and cancels the
//! downgrade once all have reached the target.

use std::collections::BTreeMap;

use crate::api::{ApiError, Response};
use crate::config::CompatVersion;
use crate::id::{CallId, MemberId, RequestId};
use crate::member::Server;
use crate::member::io::{Output, Outputs, PeerAnswer, PeerCallError};
use crate::member::server::{ProposalWaiter, ReadWaiter};
use crate::membership::Downgrade;
use crate::proto::etcdserverpb as pb;
use crate::proto::etcdserverpb::downgrade_request::DowngradeAction;
use crate::report::{Level, LogLine};
use crate::state::Command;
use crate::storage::log::EntryKind;
use crate::time::{Monotonic, Now};
use crate::version::Version;

const CANCEL_FAILED: &str = "failed to cancel downgrade";

/// A downgrade request, executed after a linearizable read.
#[derive(Clone, Debug)]
pub(in crate::member) enum PendingDowngrade {
    /// Check whether the cluster can be downgraded to this version.
    Validate(RequestId, Version),
    /// Start a downgrade to this version.
    Enable(RequestId, Version),
    /// Cancel the downgrade; `None` if the member itself requests it.
    Cancel(Option<RequestId>),
}

impl PendingDowngrade {
    pub(in crate::member) fn client(&self) -> Option<RequestId> {
        match self {
            PendingDowngrade::Validate(id, _) | PendingDowngrade::Enable(id, _) => Some(*id),
            PendingDowngrade::Cancel(id) => *id,
        }
    }
}

/// The server and cluster versions that a member reports.
type ReportedVersions = Option<(String, String)>;

/// The leader's check for a completed downgrade. One poll runs at a time.
#[derive(Debug, Default)]
pub(in crate::member) struct DowngradeMonitor {
    next_at: Option<Monotonic>,
    calls: BTreeMap<CallId, MemberId>,
    reported: BTreeMap<MemberId, ReportedVersions>,
}

impl Server {
    /// Handles a client's `Downgrade` request.
    pub(in crate::member) fn downgrade(
        &mut self,
        id: RequestId,
        request: &pb::DowngradeRequest,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApiError> {
        let pending = match DowngradeAction::try_from(request.action) {
            Ok(DowngradeAction::Validate) => {
                PendingDowngrade::Validate(id, target(&request.version)?)
            }
            Ok(DowngradeAction::Enable) => match target(&request.version) {
                Ok(version) => PendingDowngrade::Enable(id, version),
                Err(error) => return Err(rejected(error, out)),
            },
            Ok(DowngradeAction::Cancel) => PendingDowngrade::Cancel(Some(id)),
            Err(_) => return Err(ApiError::UnknownMethod),
        };
        self.register_read(ReadWaiter::Downgrade(pending), now, out);
        Ok(())
    }

    /// Executes a request once its read index is applied.
    pub(in crate::member) fn downgrade_confirmed(
        &mut self,
        pending: PendingDowngrade,
        now: Now,
        out: &mut Outputs,
    ) {
        let set = match &pending {
            PendingDowngrade::Validate(id, version) => {
                let result = self.may_downgrade(version).map(|()| self.downgrade_response());
                return self.reply(*id, result, out);
            }
            PendingDowngrade::Enable(_, version) => self
                .may_downgrade(version)
                .map(|()| Downgrade { enabled: true, target: version.to_string() }),
            PendingDowngrade::Cancel(_) if self.state.membership.downgrade().enabled => {
                Ok(Downgrade::default())
            }
            PendingDowngrade::Cancel(_) => Err(ApiError::NoInflightDowngrade),
        };
        let set = match set {
            Ok(set) => set,
            Err(error) => return self.downgrade_refused(pending, error, out),
        };
        let proposal = self.internal_proposal(Command::Downgrade(set));
        let id = proposal.id;
        if let Some(request) = pending.client() {
            out.push(Output::Note(crate::member::io::Note::Proposed { request, entry_id: id }));
        }
        let (data, waiter) = (proposal.encode().into(), ProposalWaiter::Downgrade(pending));
        self.propose(id, EntryKind::Normal, data, waiter, now, out);
    }

    /// Fails a request. Since etcd 3.6, a failed cancel still reports success to the client.
    pub(in crate::member) fn downgrade_refused(
        &mut self,
        pending: PendingDowngrade,
        error: ApiError,
        out: &mut Outputs,
    ) {
        let is_lenient = self.config.compat >= CompatVersion::V3_6;
        match pending {
            PendingDowngrade::Validate(id, _) => self.reply(id, Err(error), out),
            PendingDowngrade::Enable(id, _) => {
                let error = rejected(error, out);
                self.reply(id, Err(error), out);
            }
            PendingDowngrade::Cancel(Some(id)) if !is_lenient => self.reply(id, Err(error), out),
            PendingDowngrade::Cancel(client) => {
                let line = LogLine::new(Level::Warn, CANCEL_FAILED).with("error", error.text());
                out.push(Output::LogLine(line));
                if let Some(id) = client {
                    let response = self.downgrade_response();
                    self.reply(id, Ok(response), out);
                }
            }
        }
    }

    /// Answers a request once its entry is applied.
    pub(in crate::member) fn downgrade_set(
        &mut self,
        pending: &PendingDowngrade,
        out: &mut Outputs,
    ) {
        if let Some(id) = pending.client() {
            let response = self.downgrade_response();
            self.reply(id, Ok(response), out);
        }
    }

    fn downgrade_response(&self) -> Response {
        let compat = self.config.compat;
        let show = |version: &Version| match compat {
            CompatVersion::V3_5 => version.to_string(),
            _ => version.short(),
        };
        Response::Downgrade(pb::DowngradeResponse {
            header: Some(self.header(self.state.store.revision())),
            version: self.state.membership.cluster_version().map_or_else(String::new, show),
        })
    }

    /// The target must be one minor version below the cluster's, with no downgrade in progress.
    fn may_downgrade(&self, target: &Version) -> Result<(), ApiError> {
        let Some(cluster) = self.state.membership.cluster_version() else {
            return Err(ApiError::ClusterVersionUnavailable);
        };
        if target.next_minor() != cluster.major_minor() {
            return Err(ApiError::InvalidDowngradeTarget);
        }
        if self.state.membership.downgrade().enabled {
            return Err(ApiError::DowngradeInProcess);
        }
        Ok(())
    }

    /// Polls all members for their versions during a downgrade.
    pub(in crate::member) fn downgrade_timer(&mut self, now: Now, out: &mut Outputs) {
        let period = self.config.downgrade_check_time;
        let is_watched = self.state.membership.downgrade().enabled && !period.is_zero();
        if !is_watched || !self.consensus.is_leader() {
            if self.maintenance.downgrades.next_at.is_some() {
                self.maintenance.downgrades = DowngradeMonitor::default();
            }
            return;
        }
        let at = *self.maintenance.downgrades.next_at.get_or_insert(now.monotonic.after(period));
        if now.monotonic < at {
            return;
        }
        self.maintenance.downgrades.next_at = Some(now.monotonic.after(period));
        let cluster = self.state.membership.cluster_version().map(Version::to_string);
        let own = (self.config.compat.server_version().to_owned(), cluster.unwrap_or_default());
        let (calls, unreachable) = self.ask_versions(out);
        let mut reported = BTreeMap::from([(self.id(), Some(own))]);
        reported.extend(unreachable.into_iter().map(|peer| (peer, None)));
        (self.maintenance.downgrades.calls, self.maintenance.downgrades.reported) =
            (calls, reported);
        self.end_downgrade(now, out);
    }

    /// Handles a peer's response. Returns whether it belonged to the current poll.
    pub(super) fn downgrade_answer(
        &mut self,
        call: CallId,
        result: &Result<PeerAnswer, PeerCallError>,
        now: Now,
        out: &mut Outputs,
    ) -> bool {
        let Some(peer) = self.maintenance.downgrades.calls.remove(&call) else { return false };
        let reported = match result {
            Ok(PeerAnswer::Version { server, cluster }) => Some((server.clone(), cluster.clone())),
            _ => None,
        };
        self.maintenance.downgrades.reported.insert(peer, reported);
        self.end_downgrade(now, out);
        true
    }

    /// Once the poll has finished, cancels the downgrade if it is complete.
    fn end_downgrade(&mut self, now: Now, out: &mut Outputs) {
        let target = self.state.membership.downgrade().target.clone();
        if !self.maintenance.downgrades.calls.is_empty()
            || self.maintenance.downgrades.reported.is_empty()
        {
            return;
        }
        let reported = std::mem::take(&mut self.maintenance.downgrades.reported);
        let Ok(target_version) = Version::parse(&target) else { return };
        // etcd 3.5 only requires that all members report the lowered cluster version.
        let is_of_cluster = self.config.compat == CompatVersion::V3_5;
        for (member, reported) in reported {
            let Some((server, cluster)) = reported else { return };
            let text = if is_of_cluster { &cluster } else { &server };
            let version = match Version::parse(text) {
                Ok(version) if is_of_cluster => version,
                Ok(version) => version.major_minor(),
                Err(error) => {
                    let text = "failed to parse server version of the remote member";
                    out.push(Output::LogLine(
                        LogLine::new(Level::Warn, text)
                            .with("remote-member-id", member.to_string())
                            .with("remote-member-version", server)
                            .with("error", error.to_string()),
                    ));
                    return;
                }
            };
            if version != target_version {
                let line = LogLine::new(Level::Warn, "remotes server has mismatching etcd version")
                    .with("remote-member-id", member.to_string())
                    .with("current-server-version", version.to_string())
                    .with("target-version", target_version.to_string());
                return out.push(Output::LogLine(line));
            }
        }
        let line = LogLine::new(Level::Info, "the cluster has been downgraded")
            .with("cluster-version", target);
        out.push(Output::LogLine(line));
        self.register_read(ReadWaiter::Downgrade(PendingDowngrade::Cancel(None)), now, out);
    }
}

/// Parses `X.Y` or `X.Y.Z`, ignoring the patch version.
fn target(text: &str) -> Result<Version, ApiError> {
    Version::parse(text)
        .or_else(|_| Version::parse(&format!("{text}.0")))
        .map(|version| version.major_minor())
        .map_err(|_| ApiError::WrongDowngradeFormat)
}

fn rejected(error: ApiError, out: &mut Outputs) -> ApiError {
    let text = "reject downgrade request";
    out.push(Output::LogLine(LogLine::new(Level::Warn, text).with("error", error.text())));
    error
}
