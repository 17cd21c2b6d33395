//! Cluster downgrades: client requests, and detection of a completed downgrade (contract-api.md,
//! section 5.5).
//!
//! Enabling a downgrade only commits a log entry. The leader then lowers the cluster version
//! (`versions`), members downgrade their databases (`storage_version`), and an operator restarts
//! them one by one with the older version. The leader polls their versions, and cancels the
//! downgrade once all have reached the target.

use std::time::Duration;

use litemap::LiteMap;

use super::versions::ask_versions;
use crate::api::{ApiError, Response};
use crate::config::CompatVersion;
use crate::id::{CallId, MemberId, RequestId};
use crate::member::io::{Outputs, PeerAnswer, PeerResult};
use crate::member::part::waiters::{PendingDowngrade, ProposalWaiter, ReadWaiter};
use crate::member::part::{Action, Calls, Facts};
use crate::membership::{Downgrade, Membership};
use crate::proto::etcdserverpb as pb;
use crate::proto::etcdserverpb::downgrade_request::DowngradeAction;
use crate::report::LogLine;
use crate::state::Command;
use crate::time::Monotonic;
use crate::version::Version;

/// The versions that a member reports.
#[derive(Debug)]
struct Reported {
    server: String,
    cluster: String,
}

impl Reported {
    /// Checks that a member has reached the target version. The error is the line to log.
    fn check(
        &self,
        member: MemberId,
        target: &Version,
        compat: CompatVersion,
    ) -> Result<(), LogLine> {
        // etcd 3.5 only requires that all members report the lowered cluster version.
        let version = match compat {
            CompatVersion::V3_5 => Version::parse(&self.cluster),
            _ => Version::parse(&self.server).map(|version| version.major_minor()),
        };
        match version {
            Ok(version) if version == *target => Ok(()),
            Ok(version) => Err(LogLine::warn("remotes server has mismatching etcd version")
                .with("remote-member-id", member)
                .with("current-server-version", version)
                .with("target-version", target)),
            // Like etcd 3.5, this line shows the server version even if the other one was parsed.
            Err(error) => Err(LogLine::warn("failed to parse server version of the remote member")
                .with("remote-member-id", member)
                .with("remote-member-version", &self.server)
                .with("error", error)),
        }
    }
}

/// The leader's check for a completed downgrade. A new poll abandons an unfinished one.
#[derive(Debug, Default)]
pub struct DowngradeMonitor {
    next_at: Option<Monotonic>,
    /// The unanswered calls of the current poll.
    calls: LiteMap<CallId, MemberId>,
    /// The answers of the current poll; `None` for a member that could not be asked.
    reported: LiteMap<MemberId, Option<Reported>>,
}

impl DowngradeMonitor {
    /// Polls all members for their versions once per `period` of a downgrade; zero disables this.
    /// The monitor asks for no deadline, because the server runs all timers at each raft tick.
    pub fn timer(
        &mut self,
        period: Duration,
        facts: &Facts,
        membership: &Membership,
        calls: &mut Calls,
        out: &mut Outputs,
    ) -> Option<Action> {
        if !membership.downgrade().enabled || period.is_zero() || !facts.is_leader {
            *self = DowngradeMonitor::default();
            return None;
        }
        let at = *self.next_at.get_or_insert(facts.now.after(period));
        if facts.now < at {
            return None;
        }
        self.next_at = Some(facts.now.after(period));
        let own = Reported {
            server: facts.compat.server_version().to_owned(),
            cluster: membership.cluster_version().map_or_else(String::new, Version::to_string),
        };
        let asked = ask_versions(facts, membership, calls, out);
        self.calls = asked.calls;
        self.reported.clear();
        self.reported.insert(facts.id(), Some(own));
        for peer in asked.without_url {
            self.reported.insert(peer, None);
        }
        self.conclude(facts, membership, out)
    }

    /// Handles a peer's response, if it belongs to the current poll.
    pub(super) fn answered(
        &mut self,
        call: CallId,
        result: &PeerResult,
        facts: &Facts,
        membership: &Membership,
        out: &mut Outputs,
    ) -> Option<Action> {
        let peer = self.calls.remove(&call)?;
        let reported = match result {
            Ok(PeerAnswer::Version { server, cluster }) => {
                Some(Reported { server: server.clone(), cluster: cluster.clone() })
            }
            _ => None,
        };
        let earlier = self.reported.insert(peer, reported);
        assert!(earlier.is_none(), "a poll asks each member once");
        self.conclude(facts, membership, out)
    }

    /// Once the poll has finished, cancels the downgrade if it is complete.
    fn conclude(
        &mut self,
        facts: &Facts,
        membership: &Membership,
        out: &mut Outputs,
    ) -> Option<Action> {
        if !self.calls.is_empty() {
            return None;
        }
        let reported = std::mem::take(&mut self.reported);
        let target = &membership.downgrade().target;
        // The target is empty if the downgrade was canceled during the poll.
        let Ok(target_version) = Version::parse(target) else { return None };
        for (member, reported) in reported {
            // A member that did not answer may still run the newer version.
            let reported = reported?;
            if let Err(line) = reported.check(member, &target_version, facts.compat) {
                out.log(line);
                return None;
            }
        }
        out.log(LogLine::info("the cluster has been downgraded").with("cluster-version", target));
        Some(Action::Read(ReadWaiter::Downgrade(PendingDowngrade::Cancel(None))))
    }
}

/// Handles a client's `Downgrade` request.
pub fn request(
    id: RequestId,
    request: &pb::DowngradeRequest,
    out: &mut Outputs,
) -> Result<Action, ApiError> {
    let pending = match DowngradeAction::try_from(request.action) {
        Ok(DowngradeAction::Validate) => {
            PendingDowngrade::Validate(id, parse_target(&request.version)?)
        }
        Ok(DowngradeAction::Enable) => match parse_target(&request.version) {
            Ok(version) => PendingDowngrade::Enable(id, version),
            Err(error) => return Err(log_rejection(error, out)),
        },
        Ok(DowngradeAction::Cancel) => PendingDowngrade::Cancel(Some(id)),
        Err(_) => return Err(ApiError::UnknownMethod),
    };
    Ok(Action::Read(ReadWaiter::Downgrade(pending)))
}

/// Executes a request once its read index is applied.
pub fn confirmed(
    pending: PendingDowngrade,
    facts: &Facts,
    membership: &Membership,
    out: &mut Outputs,
) -> Option<Action> {
    let downgrade = match &pending {
        PendingDowngrade::Validate(id, version) => {
            let result = may_downgrade(version, membership).map(|()| response(facts, membership));
            return Some(Action::Reply(*id, result));
        }
        PendingDowngrade::Enable(_, version) => may_downgrade(version, membership)
            .map(|()| Downgrade { enabled: true, target: version.to_string() }),
        PendingDowngrade::Cancel(_) if membership.downgrade().enabled => Ok(Downgrade::default()),
        PendingDowngrade::Cancel(_) => Err(ApiError::NoInflightDowngrade),
    };
    match downgrade {
        Ok(downgrade) => Some(Action::Submit(
            Command::Downgrade(downgrade),
            Some(ProposalWaiter::Downgrade(pending)),
        )),
        Err(error) => failed(&pending, error, facts, membership, out),
    }
}

/// Fails a request. Since etcd 3.6, a failed cancel still reports success to the client.
pub fn failed(
    pending: &PendingDowngrade,
    error: ApiError,
    facts: &Facts,
    membership: &Membership,
    out: &mut Outputs,
) -> Option<Action> {
    let is_lenient = facts.compat >= CompatVersion::V3_6;
    match *pending {
        PendingDowngrade::Validate(id, _) => Some(Action::Reply(id, Err(error))),
        PendingDowngrade::Enable(id, _) => Some(Action::Reply(id, Err(log_rejection(error, out)))),
        PendingDowngrade::Cancel(Some(id)) if !is_lenient => Some(Action::Reply(id, Err(error))),
        PendingDowngrade::Cancel(_) => {
            out.log(LogLine::warn("failed to cancel downgrade").with("error", error.text()));
            succeeded(pending, facts, membership)
        }
    }
}

/// Reports success to the client of a request, if it has one.
pub fn succeeded(
    pending: &PendingDowngrade,
    facts: &Facts,
    membership: &Membership,
) -> Option<Action> {
    pending.client().map(|id| Action::Reply(id, Ok(response(facts, membership))))
}

fn response(facts: &Facts, membership: &Membership) -> Response {
    let compat = facts.compat;
    let show = |version: &Version| match compat {
        CompatVersion::V3_5 => version.to_string(),
        _ => version.short(),
    };
    Response::Downgrade(pb::DowngradeResponse {
        header: Some(facts.header()),
        version: membership.cluster_version().map_or_else(String::new, show),
    })
}

/// The target must be one minor version below the cluster's, with no downgrade in progress.
fn may_downgrade(target: &Version, membership: &Membership) -> Result<(), ApiError> {
    let Some(cluster) = membership.cluster_version() else {
        return Err(ApiError::ClusterVersionUnavailable);
    };
    if target.next_minor() != cluster.major_minor() {
        return Err(ApiError::InvalidDowngradeTarget);
    }
    if membership.downgrade().enabled {
        return Err(ApiError::DowngradeInProcess);
    }
    Ok(())
}

/// Parses `X.Y` or `X.Y.Z`, ignoring the patch version.
fn parse_target(text: &str) -> Result<Version, ApiError> {
    Version::parse(text)
        .or_else(|_| Version::parse(&format!("{text}.0")))
        .map(|version| version.major_minor())
        .map_err(|_| ApiError::WrongDowngradeFormat)
}

/// Logs why a downgrade is not enabled, and returns that error.
fn log_rejection(error: ApiError, out: &mut Outputs) -> ApiError {
    out.log(LogLine::warn("reject downgrade request").with("error", error.text()));
    error
}
