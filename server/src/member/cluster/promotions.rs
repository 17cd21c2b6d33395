//! Promotions that a follower forwards to the leader. As in etcd, it retries until the request
//! timeout, unless the leader reports that the member is unknown, not a learner, or not in sync.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::peers::NOT_LEARNER;
use super::reconfigure::to_proto;
use crate::api::{ApiError, Response};
use crate::id::{CallId, MemberId, RequestId};
use crate::member::Server;
use crate::member::clients::pending_requests::WaitReason;
use crate::member::io::{Output, Outputs, PeerAnswer, PeerCall, PeerCallError};
use crate::member::server::ProposalWaiter;
use crate::membership::MemberInfo;
use crate::proto::etcdserverpb as pb;
use crate::time::{Monotonic, Now};

const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Who asked for a promotion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::member) enum Requester {
    Client(RequestId),
    /// A peer that believes this member is the leader.
    Peer(CallId),
}

impl From<Requester> for ProposalWaiter {
    fn from(requester: Requester) -> ProposalWaiter {
        match requester {
            Requester::Client(id) => ProposalWaiter::Client(id),
            Requester::Peer(id) => ProposalWaiter::PeerPromote(id),
        }
    }
}

#[derive(Debug)]
struct Promotion {
    learner: MemberId,
    token: Option<Bytes>,
    /// The latest attempt, if there has been a leader to ask.
    call: Option<CallId>,
    /// `None` while an attempt is in flight.
    retry_at: Option<Monotonic>,
    until: Monotonic,
}

impl Promotion {
    fn deadline(&self) -> Monotonic {
        self.retry_at.map_or(self.until, |at| at.min(self.until))
    }
}

/// The forwarded promotions that have no answer yet.
#[derive(Debug, Default)]
pub(in crate::member) struct Promotions(BTreeMap<Requester, Promotion>);

impl Promotions {
    pub fn forget(&mut self, id: RequestId) {
        self.0.remove(&Requester::Client(id));
    }

    pub fn drain(&mut self) -> impl Iterator<Item = Requester> + use<> {
        std::mem::take(&mut self.0).into_keys()
    }

    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.0.values().map(Promotion::deadline).min()
    }
}

impl Server {
    pub(super) fn forward_promotion(
        &mut self,
        id: Requester,
        learner: MemberId,
        token: Option<Bytes>,
        now: Now,
        out: &mut Outputs,
    ) {
        let until = now.monotonic.after(self.request_timeout());
        let promotion = Promotion { learner, token, call: None, retry_at: None, until };
        if let Requester::Client(id) = id {
            self.waiting.pending_requests.enter(Some(id), WaitReason::Promotion);
        }
        self.attempt_promotion(id, promotion, now, out);
    }

    pub(in crate::member) fn promotion_timers(&mut self, now: Now, out: &mut Outputs) {
        for (id, promotion) in std::mem::take(&mut self.waiting.promotions.0) {
            if promotion.deadline() <= now.monotonic {
                self.attempt_promotion(id, promotion, now, out);
            } else {
                self.waiting.promotions.0.insert(id, promotion);
            }
        }
    }

    fn attempt_promotion(
        &mut self,
        id: Requester,
        mut promotion: Promotion,
        now: Now,
        out: &mut Outputs,
    ) {
        if now.monotonic >= promotion.until {
            // Clients take "no leader" to mean that nothing happened.
            let error =
                if promotion.call.is_some() { ApiError::Timeout } else { ApiError::NoLeader };
            return self.end_promotion(id, Err(error), out);
        }
        // Raft ignores a change of members until a new leader has applied an entry of its term.
        if self.consensus.is_leader() && self.applied.term() == self.consensus.term() {
            let proposed = self.promote(promotion.learner, id.into(), now, out);
            return proposed.unwrap_or_else(|error| self.end_promotion(id, Err(error), out));
        }
        let leader = self.consensus.leader().filter(|leader| *leader != self.id());
        let question = PeerCall::Promote(promotion.learner, promotion.token.clone());
        let call = leader.and_then(|leader| self.call_member(leader, question, out));
        promotion.call = call.or(promotion.call);
        promotion.retry_at = call.is_none().then(|| now.monotonic.after(RETRY_PAUSE));
        self.waiting.promotions.0.insert(id, promotion);
    }

    /// Handles the result of a call. False if no promotion waits for it.
    pub(super) fn promotion_answer(
        &mut self,
        call: CallId,
        result: &Result<PeerAnswer, PeerCallError>,
        now: Now,
        out: &mut Outputs,
    ) -> bool {
        let mut all = self.waiting.promotions.0.iter_mut();
        let Some((&id, promotion)) = all.find(|(_, it)| it.call == Some(call)) else {
            return false;
        };
        let answer = match result {
            Ok(PeerAnswer::Promoted(members)) => Ok(members.clone()),
            Err(PeerCallError::Refused { status: 404, .. }) => Err(ApiError::MemberNotFound),
            Err(PeerCallError::Refused { body, .. }) if body == NOT_LEARNER => {
                Err(ApiError::NotLearner)
            }
            Err(PeerCallError::Refused { body, .. })
                if ApiError::from_text(body) == Some(ApiError::LearnerNotReady) =>
            {
                Err(ApiError::LearnerNotReady)
            }
            _ => {
                promotion.retry_at = Some(now.monotonic.after(RETRY_PAUSE));
                return true;
            }
        };
        self.waiting.promotions.0.remove(&id);
        self.end_promotion(id, answer, out);
        true
    }

    pub(in crate::member) fn end_promotion(
        &mut self,
        requester: Requester,
        result: Result<Vec<MemberInfo>, ApiError>,
        out: &mut Outputs,
    ) {
        match (requester, result) {
            (Requester::Client(id), Ok(members)) => {
                let members = members.iter().map(to_proto).collect();
                let response = pb::MemberPromoteResponse { header: Some(self.header(0)), members };
                self.reply(id, Ok(Response::MemberPromote(response)), out);
            }
            (Requester::Client(id), Err(error)) => self.reply(id, Err(error), out),
            (Requester::Peer(id), Ok(members)) => {
                out.push(Output::PeerAnswer { id, result: Ok(PeerAnswer::Promoted(members)) });
            }
            (Requester::Peer(id), Err(error)) => self.promote_refused(id, error, out),
        }
    }
}
