//! Checks before a membership change is proposed (`--strict-reconfig-check`): the change must not
//! cost the cluster its quorum. They use one member's view, so they are only best-effort.

use std::time::Duration;

use litemap::LiteMap;

use super::{Identity, MemberInfo, Membership};
use crate::api::ApiError;
use crate::id::MemberId;
use crate::report::LogLine;
use crate::time::Monotonic;

/// A peer is healthy once it has been connected for longer than this: etcd's `HealthInterval`.
pub const HEALTH_INTERVAL: Duration = Duration::from_secs(5);

/// The local member's connections to its peers.
#[derive(Clone, Copy, Debug)]
pub struct Connectivity<'a> {
    /// The current time.
    pub now: Monotonic,
    /// The time since which each active peer has been continuously connected.
    pub active_since: &'a LiteMap<MemberId, Monotonic>,
}

impl Connectivity<'_> {
    /// How many of `members` are healthy. The local member always is.
    fn count_healthy(&self, local: MemberId, members: &[&MemberInfo]) -> usize {
        members.iter().filter(|member| member.id == local || self.is_healthy(member.id)).count()
    }

    fn is_healthy(&self, peer: MemberId) -> bool {
        let since = self.active_since.get(&peer);
        since.is_some_and(|since| self.now.since(*since) > HEALTH_INTERVAL)
    }
}

/// A change was rejected before being proposed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The error for the client.
    pub error: ApiError,
    /// The lines to log.
    pub lines: Vec<LogLine>,
}

/// Whether a learner can be promoted: its match index is at least 90% of the leader's, as in
/// etcd.
pub fn learner_is_ready(learner_match: u64, leader_match: u64) -> bool {
    u128::from(learner_match) * 10 >= u128::from(leader_match) * 9
}

/// The log field for the member to remove. etcd also uses it for the member to promote.
const REMOVED_ID: &str = "requested-member-remove-id";

const fn quorum(members: usize) -> usize {
    members / 2 + 1
}

impl Membership {
    /// Whether a voter or learner may be added.
    ///
    /// # Errors
    ///
    /// If too few voters have started, or are connected, for a quorum of the larger cluster.
    pub fn may_add(
        &self,
        member: &MemberInfo,
        identity: Identity,
        connectivity: Connectivity<'_>,
    ) -> Result<(), Refused> {
        let request =
            Request { verb: "add", field: "requested-member-add", value: describe(member) };
        let voters: Vec<&MemberInfo> = self.voters().collect();
        let started = started(&voters);
        let needed = quorum(voters.len() + 1);
        // Growing a cluster of one is how a cluster is rebuilt from a single survivor.
        let is_single = voters.len() == 1;
        let is_from_survivor = is_single && started == 1;
        if !member.is_learner && !is_from_survivor {
            request.require_started(started, needed, identity)?;
        }
        // As in etcd, a learner too needs a healthy quorum of a cluster with one more voter. A
        // single voter is exempt, because it alone can never be a quorum of two.
        if is_single || connectivity.count_healthy(identity.member, &voters) >= needed {
            return Ok(());
        }
        let line = LogLine::warn(
            "rejecting member add request; local member has not been connected to majority peers, \
             reconfigure breaks active quorum",
        )
        .with("local-member-id", identity.member)
        .with(request.field, request.value)
        .with("error", ApiError::Unhealthy.text());
        Err(Refused { error: ApiError::Unhealthy, lines: vec![line] })
    }

    /// Whether a member may be removed.
    ///
    /// # Errors
    ///
    /// If too few of the remaining voters have started, or are connected, for a quorum.
    pub fn may_remove(
        &self,
        id: MemberId,
        identity: Identity,
        connectivity: Connectivity<'_>,
    ) -> Result<(), Refused> {
        if self.get(id).is_some_and(|member| member.is_learner) {
            return Ok(());
        }
        let rest: Vec<&MemberInfo> = self.voters().filter(|member| member.id != id).collect();
        let request = Request { verb: "remove", field: REMOVED_ID, value: id.to_string() };
        request.require_started(started(&rest), quorum(rest.len()), identity)?;
        // A member that is down is not part of the active quorum.
        if id != identity.member && !connectivity.active_since.contains_key(&id) {
            return Ok(());
        }
        let voters: Vec<&MemberInfo> = self.voters().collect();
        let active = connectivity.count_healthy(identity.member, &voters);
        // The removed member is assumed to be one of the healthy ones. As in etcd, the others must
        // be a quorum of the remaining voters: `active - 1 >= quorum`.
        if active > quorum(voters.len().saturating_sub(1)) {
            return Ok(());
        }
        let line = LogLine::warn(
            "rejecting member remove request; local member has not been connected to all peers, \
             reconfigure breaks active quorum",
        )
        .with("local-member-id", identity.member)
        .with("requested-member-remove", id)
        .with("active-peers", active)
        .with("error", ApiError::Unhealthy.text());
        Err(Refused { error: ApiError::Unhealthy, lines: vec![line] })
    }

    /// Whether a learner may be promoted, as far as quorum goes.
    ///
    /// # Errors
    ///
    /// If too few voters have started for a quorum that counts the learner.
    pub fn may_promote(&self, id: MemberId, identity: Identity) -> Result<(), Refused> {
        let voters: Vec<&MemberInfo> = self.voters().collect();
        let request = Request { verb: "promote", field: REMOVED_ID, value: id.to_string() };
        // The learner counts as started.
        request.require_started(started(&voters) + 1, quorum(voters.len() + 1), identity)
    }
}

/// How many of `members` have started. A member has no name until it publishes its attributes.
fn started(members: &[&MemberInfo]) -> usize {
    members.iter().filter(|member| !member.name.is_empty()).count()
}

/// A requested change, as etcd's log lines describe it.
struct Request {
    verb: &'static str,
    /// The log field that names the member.
    field: &'static str,
    value: String,
}

impl Request {
    /// Refuses the change unless the voters that have started are a quorum afterwards.
    fn require_started(
        &self,
        started: usize,
        quorum: usize,
        identity: Identity,
    ) -> Result<(), Refused> {
        if started >= quorum {
            return Ok(());
        }
        let Request { verb, field, value } = self;
        let error = ApiError::NotEnoughStarted;
        let text = format!("rejecting member {verb}; started member will be less than quorum");
        let cause = LogLine::warn(text)
            .with("number-of-started-member", started)
            .with("quorum", quorum)
            .with("cluster-id", identity.cluster)
            .with("local-member-id", identity.member);
        let text = format!("rejecting member {verb} request; not enough healthy members");
        let refusal = LogLine::warn(text)
            .with("local-member-id", identity.member)
            .with(field, value)
            .with("error", error.text());
        Err(Refused { error, lines: vec![cause, refusal] })
    }
}

/// Formats a member like Go's `%+v`.
pub(crate) fn describe(member: &MemberInfo) -> String {
    format!(
        "{{ID:{} RaftAttributes:{{PeerURLs:[{}] IsLearner:{}}} \
         Attributes:{{Name:{} ClientURLs:[{}]}}}}",
        member.id,
        member.peer_urls.join(" "),
        member.is_learner,
        member.name,
        member.client_urls.join(" "),
    )
}
