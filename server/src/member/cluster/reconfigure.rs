//! Requests that change or list members, and what a committed change does to this member.

use prost::Message as _;

use super::promotions::Requester;
use crate::api::{ApiError, Response};
use crate::config::url;
use crate::id::{MemberId, RequestId};
use crate::member::Server;
use crate::member::identity::added_member_id;
use crate::member::io::{Credentials, Note, Output, Outputs, PeerChange};
use crate::member::server::ProposalWaiter;
use crate::membership::{Connectivity, MemberChange, MemberInfo, Refused, learner_is_ready};
use crate::planted::Defect;
use crate::proto::{etcdserverpb as pb, raftpb};
use crate::report::{Level, LogLine};
use crate::storage::log::EntryKind;
use crate::time::{Now, Wall};

impl Server {
    pub(in crate::member) fn member_add(
        &mut self,
        id: RequestId,
        request: pb::MemberAddRequest,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApiError> {
        let peer_urls = parse_urls(&request.peer_ur_ls)?;
        let salt = match self.config.defect().is(Defect::MemberIdReuse) {
            true => Wall::default(),
            false => now.wall,
        };
        let member = MemberInfo {
            id: added_member_id(&peer_urls, salt),
            peer_urls,
            is_learner: request.is_learner,
            ..MemberInfo::default()
        };
        if self.config.strict_reconfig_check {
            let refusal =
                self.state.membership.may_add(&member, self.identity, self.connectivity(now));
            refused(refusal, out)?;
            if self.config.defect().is(Defect::MemberQuorumMath) && !self.reaches_all_voters() {
                return Err(ApiError::Unhealthy);
            }
        }
        self.configure(MemberChange::Add(member), ProposalWaiter::Client(id), now, out);
        Ok(())
    }

    pub(in crate::member) fn member_remove(
        &mut self,
        id: RequestId,
        request: &pb::MemberRemoveRequest,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApiError> {
        let member = MemberId(request.id);
        if self.config.strict_reconfig_check && self.state.membership.get(member).is_some() {
            let refusal =
                self.state.membership.may_remove(member, self.identity, self.connectivity(now));
            refused(refusal, out)?;
        }
        self.configure(MemberChange::Remove(member), ProposalWaiter::Client(id), now, out);
        Ok(())
    }

    pub(in crate::member) fn member_update(
        &mut self,
        id: RequestId,
        request: pb::MemberUpdateRequest,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApiError> {
        let is_known = self.state.membership.get(MemberId(request.id)).is_some();
        let peer_urls = parse_urls(&request.peer_ur_ls)
            .map_err(|error| if is_known { error } else { ApiError::MemberNotFound })?;
        let change = MemberChange::Update { id: MemberId(request.id), peer_urls };
        self.configure(change, ProposalWaiter::Client(id), now, out);
        Ok(())
    }

    /// Only the leader knows a learner's progress, so other members forward the request.
    pub(in crate::member) fn member_promote(
        &mut self,
        id: RequestId,
        request: &pb::MemberPromoteRequest,
        credentials: &Credentials,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApiError> {
        let member = MemberId(request.id);
        if self.consensus.is_leader() {
            return self.promote(member, ProposalWaiter::Client(id), now, out);
        }
        // As in etcd, a client with only a certificate must contact the leader directly.
        let token = match credentials {
            Credentials::Token(token) if self.state.auth.is_enabled() => Some(token.clone()),
            _ => None,
        };
        self.forward_promotion(Requester::Client(id), member, token, now, out);
        Ok(())
    }

    pub(in crate::member) fn promote(
        &mut self,
        member: MemberId,
        waiter: ProposalWaiter,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApiError> {
        let info = self.state.membership.get(member).ok_or(ApiError::MemberNotFound)?;
        if !info.is_learner {
            return Err(ApiError::NotLearner);
        }
        let leader_match = self.consensus.matched(self.id()).unwrap_or_default();
        let mut learner_match = self.consensus.matched(member).unwrap_or_default();
        if self.config.defect().is(Defect::MemberPromoteUnstarted) && learner_match == 0 {
            learner_match = leader_match;
        }
        if !learner_is_ready(learner_match, leader_match) {
            return Err(ApiError::LearnerNotReady);
        }
        if self.config.strict_reconfig_check {
            refused(self.state.membership.may_promote(member, self.identity), out)?;
        }
        self.configure(MemberChange::Promote(member), waiter, now, out);
        Ok(())
    }

    /// Proposes a configuration change.
    fn configure(
        &mut self,
        change: MemberChange,
        waiter: ProposalWaiter,
        now: Now,
        out: &mut Outputs,
    ) {
        let id = self.ids.next_id();
        if let ProposalWaiter::Client(request) = waiter {
            out.push(Output::Note(Note::Proposed { request, entry_id: id }));
        }
        let data = change.encode(Some(id)).encode_to_vec();
        self.propose(id, EntryKind::ConfChange, data.into(), waiter, now, out);
    }

    /// The precondition that a planted defect adds.
    fn reaches_all_voters(&self) -> bool {
        let mut voters = self.state.membership.voters();
        voters.all(|voter| {
            voter.id == self.id() || self.peer_table.active_since().contains_key(&voter.id)
        })
    }

    fn connectivity(&self, now: Now) -> Connectivity<'_> {
        Connectivity { now: now.monotonic, active_since: self.peer_table.active_since() }
    }

    pub(in crate::member) fn member_list(&mut self, id: RequestId, out: &mut Outputs) {
        let response =
            pb::MemberListResponse { header: Some(self.header(0)), members: self.members() };
        self.reply(id, Ok(Response::MemberList(response)), out);
    }

    fn members(&self) -> Vec<pb::Member> {
        self.state.membership.members().map(to_proto).collect()
    }

    /// Applies a committed configuration change, or reports why it is invalid.
    pub(in crate::member) fn apply_member_change(
        &mut self,
        entry: &raftpb::ConfChange,
        now: Now,
        out: &mut Outputs,
    ) {
        let change = match MemberChange::decode(entry) {
            Ok(change) => change,
            Err(error) => return self.panic(error.to_string()),
        };
        let waiter = self.waiting.proposals.take(entry.id());
        if self.config.defect().is(Defect::MemberIdReuse) {
            self.state.membership.readmit(change.id());
        }
        if let Err(error) = self.state.membership.validate(&change, self.config.max_learners) {
            let line = LogLine::new(Level::Error, "Validation on configuration change failed")
                .with("shouldApplyV3", "true")
                .with("error", error.to_string());
            out.push(Output::LogLine(line));
            if let Some(waiter) = waiter {
                self.fail(waiter, error.api(), now, out);
            }
            return;
        }
        if let Err(error) = self.consensus.apply_conf_change(entry) {
            return self.panic(error);
        }
        let (voters, learners) = self.consensus.configuration();
        let index = self.applied.next_index();
        out.push(Output::LogLine(configuration_line(self.id(), &voters, &learners)));
        let line = LogLine::new(Level::Info, "applied a configuration change through raft")
            .with("local-member-id", self.id().to_string())
            .with("raft-conf-change", entry.r#type().as_str_name())
            .with("raft-conf-change-node-id", MemberId(entry.node_id()).to_string());
        out.push(Output::LogLine(line));
        out.push(Output::Note(Note::Configured { index, voters, learners }));
        self.changed_peers(&change, out);
        let response = self.change_response(&change);
        let is_unlisted = self.config.defect().is(Defect::MemberPromoteUnlisted)
            && matches!(change, MemberChange::Promote(_));
        if !is_unlisted {
            let line = self.state.change_members(change, self.identity);
            out.push(Output::LogLine(line));
            self.persistence.configured();
        }
        if self.state.membership.is_removed(self.id()) {
            self.removed(now, out);
        }
        let Some(waiter) = waiter else { return };
        match waiter {
            ProposalWaiter::Client(id) => {
                let response = self.with_members(response);
                self.reply(id, Ok(response), out);
            }
            ProposalWaiter::PeerPromote(call) => self.promoted(call, None, out),
            ProposalWaiter::Publish
            | ProposalWaiter::NoSpace(_)
            | ProposalWaiter::Compactor
            | ProposalWaiter::Downgrade(_)
            | ProposalWaiter::Login(_)
            | ProposalWaiter::ContenderStep(_)
            | ProposalWaiter::Unawaited => {}
        }
    }

    fn changed_peers(&mut self, change: &MemberChange, out: &mut Outputs) {
        let own = self.id();
        let change = match change {
            MemberChange::Add(member) if member.id != own => {
                PeerChange::Add { id: member.id, urls: member.peer_urls.clone() }
            }
            MemberChange::Remove(id) if *id != own => PeerChange::Remove(*id),
            MemberChange::Update { id, peer_urls } if *id != own => {
                PeerChange::Update { id: *id, urls: peer_urls.clone() }
            }
            _ => return,
        };
        self.change_peers(change, out);
    }

    fn change_response(&self, change: &MemberChange) -> Response {
        match change {
            MemberChange::Add(member) => Response::MemberAdd(pb::MemberAddResponse {
                member: Some(to_proto(member)),
                ..pb::MemberAddResponse::default()
            }),
            MemberChange::Remove(_) => Response::MemberRemove(pb::MemberRemoveResponse::default()),
            MemberChange::Update { .. } => {
                Response::MemberUpdate(pb::MemberUpdateResponse::default())
            }
            MemberChange::Promote(_) => {
                Response::MemberPromote(pb::MemberPromoteResponse::default())
            }
        }
    }

    /// Fills in the header and the current members. Member responses carry no revision.
    fn with_members(&self, mut response: Response) -> Response {
        let (header, members) = match &mut response {
            Response::MemberAdd(response) => (&mut response.header, &mut response.members),
            Response::MemberRemove(response) => (&mut response.header, &mut response.members),
            Response::MemberUpdate(response) => (&mut response.header, &mut response.members),
            Response::MemberPromote(response) => (&mut response.header, &mut response.members),
            _ => return response,
        };
        *header = Some(self.header(0));
        *members = self.members();
        response
    }

    /// Handles this member's removal. It lingers for a second so that peers learn of it, then
    /// stops.
    pub(in crate::member) fn removed(&mut self, now: Now, out: &mut Outputs) {
        if self.ending.removed(now.monotonic) {
            // Raft keeps this member as leader, but its successor would miss its lease renewals.
            // etcd keeps renewing.
            self.state.lessor.demote();
            self.removed_lines(out);
        }
    }
}

fn refused(result: Result<(), Refused>, out: &mut Outputs) -> Result<(), ApiError> {
    result.map_err(|refused| {
        for line in refused.lines {
            out.push(Output::LogLine(line));
        }
        refused.error
    })
}

pub(in crate::member) fn parse_urls(texts: &[String]) -> Result<Vec<String>, ApiError> {
    let urls = url::parse_list(texts.iter().map(String::as_str));
    urls.map(|urls| url::print(&urls)).map_err(|_| ApiError::BadMemberUrls)
}

pub(super) fn to_proto(member: &MemberInfo) -> pb::Member {
    pb::Member {
        id: member.id.0,
        name: member.name.clone(),
        peer_ur_ls: member.peer_urls.clone(),
        client_ur_ls: member.client_urls.clone(),
        is_learner: member.is_learner,
    }
}

/// The line of etcd's raft library for a new configuration. Its lists have decimal IDs.
fn configuration_line(own: MemberId, voters: &[MemberId], learners: &[MemberId]) -> LogLine {
    let list = |ids: &[MemberId]| ids.iter().map(|id| id.0.to_string()).collect::<Vec<_>>();
    let mut text = format!("{own} switched to configuration voters=({})", list(voters).join(" "));
    if !learners.is_empty() {
        text += &format!(" learners=({})", list(learners).join(" "));
    }
    LogLine::new(Level::Info, text)
}
