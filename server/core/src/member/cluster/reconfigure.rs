//! Requests that change or list members: the checks before a proposal, and the responses.

use super::peer_table::PeerTable;
use crate::api::{ApiError, Response};
use crate::config::{Config, url};
use crate::id::{MemberId, RequestId};
use crate::member::identity::added_member_id;
use crate::member::io::Outputs;
use crate::member::part::waiters::ProposalWaiter;
use crate::member::part::{Action, Facts};
use crate::membership::{
    Connectivity, Identity, MemberChange, MemberInfo, Membership, Refused, learner_is_ready,
};
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::report::LogLine;
use crate::time::{Now, Wall};

/// A read-only view that turns requests for changes of membership into proposals, or refuses them.
pub struct Reconfigure<'a> {
    pub now: Now,
    pub identity: Identity,
    pub config: &'a Config,
    pub membership: &'a Membership,
    pub peers: &'a PeerTable,
}

impl Reconfigure<'_> {
    /// Checks a `MemberAdd` request, and proposes the new member under a fresh ID.
    pub fn add(
        &self,
        id: RequestId,
        request: pb::MemberAddRequest,
        out: &mut Outputs,
    ) -> Result<Action, ApiError> {
        let peer_urls = parse_urls(&request.peer_ur_ls)?;
        let salt = if self.config.planted.is(Defect::MemberIdReuse) {
            Wall::default()
        } else {
            self.now.wall
        };
        let member = MemberInfo {
            id: added_member_id(&peer_urls, salt),
            peer_urls,
            is_learner: request.is_learner,
            ..MemberInfo::default()
        };
        if self.config.strict_reconfig_check {
            let refusal = self.membership.may_add(&member, self.identity, self.connectivity());
            log_refusal(refusal, out)?;
            if self.config.planted.is(Defect::MemberQuorumMath) && !self.reaches_all_voters() {
                return Err(ApiError::Unhealthy);
            }
        }
        Ok(Action::Configure(MemberChange::Add(member), ProposalWaiter::Client(id)))
    }

    /// Checks a `MemberRemove` request, and proposes the removal.
    pub fn remove(
        &self,
        id: RequestId,
        request: &pb::MemberRemoveRequest,
        out: &mut Outputs,
    ) -> Result<Action, ApiError> {
        let member = MemberId(request.id);
        // Removing an unknown member cannot cost a quorum, so the check does not apply to it.
        if self.config.strict_reconfig_check && self.membership.get(member).is_some() {
            let refusal = self.membership.may_remove(member, self.identity, self.connectivity());
            log_refusal(refusal, out)?;
        }
        Ok(Action::Configure(MemberChange::Remove(member), ProposalWaiter::Client(id)))
    }

    /// Checks a `MemberUpdate` request, and proposes the member's new peer URLs.
    pub fn update(
        &self,
        id: RequestId,
        request: pb::MemberUpdateRequest,
    ) -> Result<Action, ApiError> {
        // If both the URLs and the ID are wrong, the error is about the ID.
        let member = self.membership.get(MemberId(request.id));
        let peer_urls = parse_urls(&request.peer_ur_ls)
            .map_err(|error| if member.is_some() { error } else { ApiError::MemberNotFound })?;
        let is_learner = member.is_some_and(|member| member.is_learner);
        let change = MemberChange::Update { id: MemberId(request.id), peer_urls, is_learner };
        Ok(Action::Configure(change, ProposalWaiter::Client(id)))
    }

    /// Checks that a learner has caught up, and proposes its promotion. `matched` gives the last
    /// index that the leader knows to be in a member's log.
    pub fn promote(
        &self,
        member: MemberId,
        waiter: ProposalWaiter,
        matched: impl Fn(MemberId) -> Option<u64>,
        out: &mut Outputs,
    ) -> Result<Action, ApiError> {
        let info = self.membership.get(member).ok_or(ApiError::MemberNotFound)?;
        if !info.is_learner {
            return Err(ApiError::NotLearner);
        }
        // Raft has matched nothing for a member whose progress it does not track.
        let leader_match = matched(self.identity.member).unwrap_or_default();
        let mut learner_match = matched(member).unwrap_or_default();
        if self.config.planted.is(Defect::MemberPromoteUnstarted) && learner_match == 0 {
            learner_match = leader_match;
        }
        if !learner_is_ready(learner_match, leader_match) {
            return Err(ApiError::LearnerNotReady);
        }
        if self.config.strict_reconfig_check {
            log_refusal(self.membership.may_promote(member, self.identity), out)?;
        }
        Ok(Action::Configure(MemberChange::Promote(member), waiter))
    }

    /// Whether all voters are reachable. Only a planted defect requires this.
    fn reaches_all_voters(&self) -> bool {
        let mut voters = self.membership.voters();
        voters.all(|voter| {
            voter.id == self.identity.member || self.peers.active_since().contains_key(&voter.id)
        })
    }

    fn connectivity(&self) -> Connectivity<'_> {
        Connectivity { now: self.now.monotonic, active_since: self.peers.active_since() }
    }
}

/// Answers `MemberList`.
pub fn member_list(id: RequestId, facts: &Facts, membership: &Membership) -> Action {
    let (header, members) = listing(membership.members(), facts);
    Action::Reply(id, Ok(Response::MemberList(pb::MemberListResponse { header, members })))
}

/// The response to the client of a change that was just applied.
pub fn change_response(change: &MemberChange, facts: &Facts, membership: &Membership) -> Response {
    let (header, members) = listing(membership.members(), facts);
    match change {
        MemberChange::Add(added) => {
            let member = Some(to_proto(added));
            Response::MemberAdd(pb::MemberAddResponse { header, member, members })
        }
        MemberChange::Remove(_) => {
            Response::MemberRemove(pb::MemberRemoveResponse { header, members })
        }
        MemberChange::Update { .. } => {
            Response::MemberUpdate(pb::MemberUpdateResponse { header, members })
        }
        MemberChange::Promote(_) => {
            Response::MemberPromote(pb::MemberPromoteResponse { header, members })
        }
    }
}

/// The header and the members of a response. Responses about members carry no revision.
pub(super) fn listing<'a>(
    members: impl Iterator<Item = &'a MemberInfo>,
    facts: &Facts,
) -> (Option<pb::ResponseHeader>, Vec<pb::Member>) {
    (Some(pb::ResponseHeader { revision: 0, ..facts.header() }), members.map(to_proto).collect())
}

/// Logs the lines of a failed strict reconfiguration check, and returns its error.
fn log_refusal(result: Result<(), Refused>, out: &mut Outputs) -> Result<(), ApiError> {
    result.map_err(|refused| {
        out.extend_lines(refused.lines);
        refused.error
    })
}

/// Validates peer URLs, and returns them in canonical form.
pub fn parse_urls(texts: &[String]) -> Result<Vec<String>, ApiError> {
    let urls = url::parse_list(texts.iter().map(String::as_str));
    urls.map(|urls| url::print(&urls)).map_err(|_| ApiError::BadMemberUrls)
}

fn to_proto(member: &MemberInfo) -> pb::Member {
    pb::Member {
        id: member.id.0,
        name: member.name.clone(),
        peer_ur_ls: member.peer_urls.clone(),
        client_ur_ls: member.client_urls.clone(),
        is_learner: member.is_learner,
    }
}

/// The line of etcd's raft library for a new configuration. Its lists have decimal IDs.
pub fn configuration_line(own: MemberId, voters: &[MemberId], learners: &[MemberId]) -> LogLine {
    let list = |ids: &[MemberId]| ids.iter().map(|id| id.0.to_string()).collect::<Vec<_>>();
    let mut text = format!("{own} switched to configuration voters=({})", list(voters).join(" "));
    if !learners.is_empty() {
        text += &format!(" learners=({})", list(learners).join(" "));
    }
    LogLine::info(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_urls_are_validated() {
        let valid = vec!["http://127.0.0.1:2380".to_owned()];
        assert_eq!(parse_urls(&valid), Ok(valid));
        assert_eq!(parse_urls(&["nonsense".to_owned()]), Err(ApiError::BadMemberUrls));
    }
}
