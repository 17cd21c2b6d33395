//! Peer traffic other than raft messages: dials, calls and their responses (contract-cluster.md,
//! sections 5.1 to 5.3).

use super::dial::{Local, check_dial, refusal_line, refused_line};
use super::promotions::Requester;
use crate::api::ApiError;
use crate::config::quote;
use crate::id::{CallId, MemberId};
use crate::member::Server;
use crate::member::io::{
    Credentials, DialRefusal, Output, Outputs, PeerAnswer, PeerCall, PeerCallError, PeerChange,
    PeerHeader,
};
use crate::member::raft::consensus::{Fatal, Refusal};
use crate::member::server::{ProposalWaiter, WorkWaiter};
use crate::member::work::{Job, WorkResult};
use crate::message::RaftMessage;
use crate::planted::Defect;
use crate::report::{Level, LogLine};
use crate::time::Now;

const REMOVED: &str = "the member has been permanently removed from the cluster";

/// The peer protocol's text for `ApiError::NotLearner`.
pub(super) const NOT_LEARNER: &str = "membership: can only promote a learner member";

impl Server {
    pub(in crate::member) fn peer_dial(
        &mut self,
        id: CallId,
        header: &PeerHeader,
        out: &mut Outputs,
    ) {
        let local = Local {
            identity: self.identity,
            compat: self.config.compat,
            is_removed: &|member| self.state.membership.is_removed(member),
            is_peer: &|member| self.peer_table.has(member),
        };
        let result = check_dial(local, header);
        if let Err(refusal) = result
            && let Some(line) = refusal_line(local, header, refusal)
        {
            out.push(Output::LogLine(line));
        }
        self.remember_remote(header, result, out);
        out.push(Output::DialAnswer { id, result });
    }

    /// Registers an unknown sender so that it can be answered. Otherwise a member that lacks the
    /// entries which add its peers could never receive them.
    fn remember_remote(
        &self,
        header: &PeerHeader,
        result: Result<(), DialRefusal>,
        out: &mut Outputs,
    ) {
        let is_unknown = !self.peer_table.has(header.from) && header.from != self.id();
        let is_reached = matches!(result, Ok(()) | Err(DialRefusal::SenderNotFound));
        let is_removed = self.state.membership.is_removed(header.from);
        if is_unknown && is_reached && !is_removed && !header.peer_urls.is_empty() {
            let (id, urls) = (header.from, header.peer_urls.clone());
            out.push(Output::Peers(PeerChange::Remote { id, urls }));
        }
    }

    pub(in crate::member) fn dial_refused(
        &mut self,
        peer: MemberId,
        refusal: DialRefusal,
        out: &mut Outputs,
    ) {
        self.peer_lost(peer, out);
        if let Some(line) = refused_line(self.identity, peer, refusal) {
            out.push(Output::LogLine(line));
        }
        if refusal == DialRefusal::Removed && !self.ending.is_removed() {
            self.removed_by_peers(out);
        }
    }

    /// Applies a change to the peer table and passes it to the transport.
    pub(in crate::member) fn change_peers(&mut self, change: PeerChange, out: &mut Outputs) {
        match &change {
            PeerChange::Add { id, .. } => self.peer_table.add(*id),
            PeerChange::Remove(id) => self.peer_table.remove(*id),
            PeerChange::Remote { .. } | PeerChange::Update { .. } => {}
        }
        out.push(Output::Peers(change));
    }

    /// Stops at once because a peer reports that this member was removed.
    fn removed_by_peers(&mut self, out: &mut Outputs) {
        self.removed_lines(out);
        self.stop_removed(out);
    }

    pub(super) fn removed_lines(&self, out: &mut Outputs) {
        out.push(Output::LogLine(LogLine::new(Level::Warn, "server error").with("error", REMOVED)));
        self.log(Level::Warn, "data-dir used by this member must be removed", out);
    }

    /// Stops a removed member. Before readiness this counts as a failed start.
    pub(in crate::member) fn stop_removed(&mut self, out: &mut Outputs) {
        if self.publish.is_ready() {
            return self.ending.stop(0, REMOVED);
        }
        let reason = "server is stopping";
        let line = LogLine::new(Level::Fatal, "listener failed").with("error", reason);
        out.push(Output::LogLine(line));
        self.ending.stop(1, reason);
    }

    pub(in crate::member) fn peer_active(&mut self, peer: MemberId, now: Now, out: &mut Outputs) {
        if self.peer_table.found(peer, now.monotonic) {
            out.push(Output::LogLine(
                LogLine::new(Level::Info, "peer became active").with("peer-id", peer.to_string()),
            ));
        }
        if self.config.initial_election_tick_advance
            && self.leadership.may_fast_forward(now.monotonic)
            && self.peer_table.active_since().len() > 1
            && self.consensus.leader().is_none()
        {
            self.leadership.end_fast_forward();
            let text = "initialized peer connections; fast-forwarding election ticks";
            let line = self.fast_forward_line(text, self.election_ticks() - 2);
            let active = self.peer_table.active_since().len().to_string();
            out.push(Output::LogLine(line.with("active-remote-members", active)));
            self.consensus.fast_forward(self.election_ticks() - 2);
        }
    }

    pub(in crate::member) fn raft_message(
        &mut self,
        from: MemberId,
        message: RaftMessage,
        out: &mut Outputs,
    ) {
        let is_foreign = message.to() != self.id();
        // A snapshot is accepted only with its database, as `Input::SnapshotArrived`.
        if is_foreign || message.snapshot_index() > 0 {
            return;
        }
        if self.state.membership.is_removed(from) {
            let line = LogLine::new(Level::Warn, "rejected Raft message from removed member")
                .with("local-member-id", self.id().to_string());
            return out.push(Output::LogLine(line.with("removed-member-id", from.to_string())));
        }
        if let Err(refusal) = self.consensus.step(message) {
            self.message_refused(from, refusal, out);
        }
    }

    pub(in crate::member) fn message_refused(
        &mut self,
        from: MemberId,
        refusal: Refusal,
        out: &mut Outputs,
    ) {
        match refusal {
            Refusal::Fatal(Fatal(reason)) => self.panic(reason),
            Refusal::Malformed(invariant) => {
                let line = LogLine::new(Level::Warn, "dropped a malformed Raft message");
                let line = line.with("from", from.to_string()).with("expected", invariant);
                out.push(Output::LogLine(line));
            }
        }
    }

    pub(in crate::member) fn peer_unreachable(&mut self, peer: MemberId, out: &mut Outputs) {
        self.peer_lost(peer, out);
        self.consensus.report_unreachable(peer);
    }

    fn peer_lost(&mut self, peer: MemberId, out: &mut Outputs) {
        if self.peer_table.lost(peer) {
            let text = "peer became inactive (message send to peer failed)";
            let line = LogLine::new(Level::Warn, text).with("peer-id", peer.to_string());
            out.push(Output::LogLine(line));
        }
    }

    /// The log line for fast-forwarding the first election.
    pub(in crate::member) fn fast_forward_line(&self, text: &str, ticks: usize) -> LogLine {
        let tick_nanos = self.config.heartbeat_interval_ms as i64 * 1_000_000;
        let duration = |ticks: usize| quote::duration(ticks as i64 * tick_nanos);
        LogLine::new(Level::Info, text)
            .with("local-member-id", self.id().to_string())
            .with("forward-ticks", ticks.to_string())
            .with("forward-duration", duration(ticks))
            .with("election-ticks", self.election_ticks().to_string())
            .with("election-timeout", duration(self.election_ticks()))
    }

    /// Serves a peer's request.
    pub(in crate::member) fn peer_call(
        &mut self,
        id: CallId,
        call: PeerCall,
        now: Now,
        out: &mut Outputs,
    ) {
        let answer = match call {
            PeerCall::Members => PeerAnswer::Members {
                cluster: self.cluster_id(),
                members: self.state.membership.members().cloned().collect(),
            },
            PeerCall::Version => PeerAnswer::Version {
                server: self.config.compat.server_version().to_owned(),
                cluster: self
                    .state
                    .membership
                    .cluster_version()
                    .map_or_else(|| "not_decided".to_owned(), ToString::to_string),
            },
            PeerCall::DowngradeEnabled => {
                let reader = crate::member::server::ReadWaiter::DowngradeEnabled(id);
                return self.register_read(reader, now, out);
            }
            PeerCall::Promote(member, token) => {
                let credentials = token.map_or(Credentials::None, Credentials::Token);
                return self.peer_promote(id, member, &credentials, now, out);
            }
            PeerCall::LeaseKeepAlive(request) => {
                return self.peer_keep_alive(id, &request, now, out);
            }
            PeerCall::LeaseTimeToLive(request) => {
                return self.peer_time_to_live(id, request, now, out);
            }
            PeerCall::HashKv { cluster, revision } => {
                let is_foreign = cluster.is_some_and(|cluster| cluster != self.cluster_id());
                if is_foreign && !self.config.defect().is(Defect::HashNoClusterId) {
                    return refuse(id, 412, "cluster ID mismatch", out);
                }
                return self.start_work(WorkWaiter::PeerHashKv(id), Job::HashKv(revision), out);
            }
        };
        out.push(Output::PeerAnswer { id, result: Ok(answer) });
    }

    /// Handles a forwarded promotion, which requires root. As in etcd, other users get no reason.
    fn peer_promote(
        &mut self,
        id: CallId,
        member: MemberId,
        credentials: &Credentials,
        now: Now,
        out: &mut Outputs,
    ) {
        self.logins.touch(credentials, &self.state.auth, now, out);
        if self.caller_of(credentials).and_then(|who| self.state.auth.require_root(&who)).is_err() {
            return refuse(id, 500, r#"{"message":"Internal Server Error"}"#, out);
        }
        if !self.consensus.is_leader() {
            let token = match credentials {
                Credentials::Token(token) => Some(token.clone()),
                _ => None,
            };
            return self.forward_promotion(Requester::Peer(id), member, token, now, out);
        }
        if let Err(error) = self.promote(member, ProposalWaiter::PeerPromote(id), now, out) {
            self.promote_refused(id, error, out);
        }
    }

    pub(in crate::member) fn answer_downgrade_enabled(&self, id: CallId, out: &mut Outputs) {
        let enabled = self.state.membership.downgrade().enabled;
        let result = Ok(PeerAnswer::DowngradeEnabled(enabled));
        out.push(Output::PeerAnswer { id, result });
    }

    pub(in crate::member) fn refuse_downgrade_enabled(
        &self,
        id: CallId,
        error: ApiError,
        out: &mut Outputs,
    ) {
        refuse(id, 500, &format!("failed linearized read: {error}"), out);
    }

    pub(in crate::member) fn answer_hash_kv(
        &self,
        id: CallId,
        result: Result<WorkResult, ApiError>,
        out: &mut Outputs,
    ) {
        match result {
            Ok(WorkResult::HashKv(mut response)) => {
                response.hash_revision = self.reported_hash_revision(&response);
                let result = Ok(PeerAnswer::HashKv(response));
                out.push(Output::PeerAnswer { id, result });
            }
            Ok(_) => refuse(id, 500, "unexpected result", out),
            // The peer path answers without the API's prefix.
            Err(error) => refuse(id, 400, error.text().trim_start_matches("etcdserver: "), out),
        }
    }

    pub(in crate::member) fn promoted(
        &mut self,
        id: CallId,
        error: Option<ApiError>,
        out: &mut Outputs,
    ) {
        match error {
            Some(error) => self.promote_refused(id, error, out),
            None => {
                let members = self.state.membership.members().cloned().collect();
                out.push(Output::PeerAnswer { id, result: Ok(PeerAnswer::Promoted(members)) });
            }
        }
    }

    pub(in crate::member) fn promote_refused(
        &self,
        id: CallId,
        error: ApiError,
        out: &mut Outputs,
    ) {
        let status = match error {
            ApiError::MemberNotFound => 404,
            ApiError::Timeout
            | ApiError::TimeoutLeaderFailure
            | ApiError::TimeoutConnectionLost => 408,
            _ => 412,
        };
        let text = match error {
            ApiError::MemberNotFound => "membership: ID not found",
            ApiError::NotLearner => NOT_LEARNER,
            other => other.text(),
        };
        refuse(id, status, text, out);
    }

    pub(in crate::member) fn peer_call_done(
        &mut self,
        id: CallId,
        result: Result<PeerAnswer, PeerCallError>,
        now: Now,
        out: &mut Outputs,
    ) {
        let Some(id) = self.call_ended(id, &result, out) else { return };
        if self.promotion_answer(id, &result, now, out)
            || self.version_answer(id, &result)
            || self.downgrade_answer(id, &result, now, out)
            || self.corruption_answer(id, &result, now, out)
        {
            return;
        }
        self.lease_answer(id, result, now, out);
    }
}

/// Answers a call with an HTTP status and a text.
pub(in crate::member) fn refuse(id: CallId, status: u16, text: &str, out: &mut Outputs) {
    let result = Err(PeerCallError::Refused { status, body: text.to_owned() });
    out.push(Output::PeerAnswer { id, result });
}
