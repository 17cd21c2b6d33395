//! Inputs from peers: raft messages, changes of connectivity, and requests on the peer port
//! (contract-cluster.md, sections 5.1 to 5.3).

use bytes::Bytes;

use super::Server;
use crate::api::ApiError;
use crate::config::quote;
use crate::exit;
use crate::id::{CallId, MemberId};
use crate::member::cluster::dial::dialing_side_line;
use crate::member::io::{Credentials, DialRefusal, Output, Outputs, PeerAnswer, PeerCall};
use crate::member::leases::tasks::{LeaseRequest, Requester};
use crate::member::part::calls::{peer_refusal, status};
use crate::member::part::waiters::{Promoter, ReadWaiter, WorkWaiter};
use crate::member::raft::consensus::{Fatal, Refusal};
use crate::member::work::{Job, WorkResult};
use crate::message::RaftMessage;
use crate::planted::Defect;
use crate::report::LogLine;
use crate::time::Now;

const REMOVED: &str = "the member has been permanently removed from the cluster";

impl Server {
    /// Handles a peer's refusal of a raft stream. This member stops if the reason is its removal.
    pub(super) fn dial_refused(&mut self, peer: MemberId, refusal: DialRefusal, out: &mut Outputs) {
        self.cluster.peers.mark_inactive(peer, out);
        out.extend_lines(dialing_side_line(self.identity, peer, refusal));
        if refusal == DialRefusal::Removed && !self.shutdown.is_removed() {
            self.log_removed(out);
            self.stop_removed(out);
        }
    }

    pub(super) fn log_removed(&self, out: &mut Outputs) {
        out.log(LogLine::warn("server error").with("error", REMOVED));
        out.log(LogLine::warn("data-dir used by this member must be removed"));
    }

    /// Stops a removed member. Before readiness this counts as a failed start.
    pub(super) fn stop_removed(&mut self, out: &mut Outputs) {
        if self.cluster.publish.is_ready() {
            return self.shutdown.stop(exit::clean(REMOVED));
        }
        let reason = "server is stopping";
        out.log(LogLine::fatal("listener failed").with("error", reason));
        self.shutdown.stop(exit::fatal(reason));
    }

    /// Records that a peer is reachable. Shortly after startup, a second reachable peer shortens
    /// the wait for the first election.
    pub(super) fn peer_active(&mut self, peer: MemberId, now: Now, out: &mut Outputs) {
        if self.cluster.peers.mark_active(peer, now.monotonic) {
            out.log(LogLine::info("peer became active").with("peer-id", peer));
        }
        if self.config.initial_election_tick_advance
            && self.leadership.may_fast_forward(now.monotonic)
            && self.cluster.peers.active_since().len() > 1
            && self.consensus.leader().is_none()
        {
            self.leadership.end_fast_forward();
            let text = "initialized peer connections; fast-forwarding election ticks";
            // As in etcd, two ticks are left for the heartbeat of an existing leader to arrive.
            let ticks = self.consensus.election_ticks - 2;
            let active = self.cluster.peers.active_since().len();
            out.log(self.fast_forward_line(text, ticks).with("active-remote-members", active));
            self.consensus.fast_forward(ticks);
        }
    }

    /// Hands a peer's message to raft, unless it is misaddressed or its sender was removed.
    pub(super) fn raft_message(&mut self, from: MemberId, message: RaftMessage, out: &mut Outputs) {
        let is_foreign = message.to() != self.id();
        // A snapshot is accepted only with its database, as `Input::SnapshotArrived`.
        if is_foreign || message.snapshot_index() > 0 {
            return;
        }
        if self.state.membership.is_removed(from) {
            let line = LogLine::warn("rejected Raft message from removed member")
                .with("local-member-id", self.id());
            return out.log(line.with("removed-member-id", from));
        }
        if let Err(refusal) = self.consensus.step(message) {
            self.message_refused(from, refusal, out);
        }
    }

    /// Handles a message that raft has refused. A fatal refusal stops the member.
    pub(super) fn message_refused(&mut self, from: MemberId, refusal: Refusal, out: &mut Outputs) {
        match refusal {
            Refusal::Fatal(Fatal(reason)) => self.panic(reason),
            Refusal::Malformed(invariant) => {
                let line = LogLine::warn("dropped a malformed Raft message");
                let line = line.with("from", from).with("expected", invariant);
                out.log(line);
            }
        }
    }

    /// The log line for fast-forwarding the first election.
    pub(super) fn fast_forward_line(&self, text: &str, ticks: usize) -> LogLine {
        let duration = |ticks: usize| quote::span(self.consensus.tick_interval * ticks as u32);
        LogLine::info(text)
            .with("local-member-id", self.id())
            .with("forward-ticks", ticks)
            .with("forward-duration", duration(ticks))
            .with("election-ticks", self.consensus.election_ticks)
            .with("election-timeout", duration(self.consensus.election_ticks))
    }

    /// Serves a peer's request.
    pub(super) fn peer_call(&mut self, id: CallId, call: PeerCall, now: Now, out: &mut Outputs) {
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
                return self.register_read(ReadWaiter::DowngradeEnabled(id), now, out);
            }
            PeerCall::Promote(member, token) => {
                return self.peer_promote(id, member, token, now, out);
            }
            PeerCall::LeaseKeepAlive(request) => {
                let facts = &self.facts(now);
                let task =
                    self.leases.add(Requester::Peer(id), LeaseRequest::Renew, request.id, facts);
                return self.advance_lease(task, now, out);
            }
            PeerCall::LeaseTimeToLive(request) => {
                let question = LeaseRequest::TimeToLive { keys: request.keys };
                let task =
                    self.leases.add(Requester::Peer(id), question, request.id, &self.facts(now));
                return self.advance_lease(task, now, out);
            }
            PeerCall::HashKv { cluster, revision } => {
                let is_foreign = cluster.is_some_and(|cluster| cluster != self.cluster_id());
                if is_foreign && !self.config.planted.is(Defect::HashNoClusterId) {
                    return out.push(peer_refusal(
                        id,
                        status::PRECONDITION_FAILED,
                        ApiError::ClusterIdMismatch.text_for_peer(),
                    ));
                }
                self.start_work(WorkWaiter::PeerHashKv(id), Job::HashKv(revision), out);
                return;
            }
        };
        out.push(Output::PeerAnswer { id, result: Ok(answer) });
    }

    /// Handles a forwarded promotion, which requires root. As in etcd, other users get no reason.
    fn peer_promote(
        &mut self,
        id: CallId,
        member: MemberId,
        token: Option<Bytes>,
        now: Now,
        out: &mut Outputs,
    ) {
        let credentials = &token.clone().map_or(Credentials::None, Credentials::Token);
        self.logins.touch(credentials, &self.state.auth, now, out);
        let caller = self.callers().caller_of(credentials);
        if caller.and_then(|who| self.state.auth.require_root(&who)).is_err() {
            return out.push(peer_refusal(
                id,
                status::INTERNAL_ERROR,
                r#"{"message":"Internal Server Error"}"#,
            ));
        }
        self.promote(Promoter::Peer(id), member, token, now, out);
    }

    /// Responds to a peer's `GET /members/hashkv` with the worker's result.
    pub(super) fn answer_hash_kv(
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
            Ok(other) => unreachable!("a hash has no result like {other:?}"),
            Err(error) => out.push(peer_refusal(id, status::BAD_REQUEST, error.text_for_peer())),
        }
    }
}
