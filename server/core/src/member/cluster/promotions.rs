//! Promotions that a follower forwards to the leader. As in etcd, it retries until the request
//! timeout, unless the leader reports that the member is unknown, not a learner, or not in sync.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::reconfigure;
use crate::api::{ApiError, Response};
use crate::id::{CallId, MemberId, RequestId};
use crate::member::io::{Output, Outputs, PeerAnswer, PeerCall, PeerCallError, PeerResult};
use crate::member::part::calls::{peer_refusal, status};
use crate::member::part::waiters::Promoter;
use crate::member::part::{Action, Calls, Facts};
use crate::membership::{MemberInfo, Membership, MembershipError};
use crate::proto::etcdserverpb as pb;
use crate::time::Monotonic;

/// The pause between two attempts. It is chosen to equal etcd's pause between forwarded renewals.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A forwarded request to promote a learner.
#[derive(Debug)]
struct Promotion {
    learner: MemberId,
    token: Option<Bytes>,
    /// The latest attempt, if there has been a leader to ask.
    call: Option<CallId>,
    /// When to try again; `None` before the first attempt, and while one is in flight.
    retry_at: Option<Monotonic>,
    /// When the request times out.
    until: Monotonic,
}

impl Promotion {
    fn deadline(&self) -> Monotonic {
        self.retry_at.map_or(self.until, |at| at.min(self.until))
    }
}

/// The forwarded promotions that have no answer yet.
#[derive(Debug, Default)]
pub struct Promotions(BTreeMap<Promoter, Promotion>);

impl Promotions {
    pub fn forget(&mut self, id: RequestId) {
        self.0.remove(&Promoter::Client(id));
    }

    /// Fails all promotions when the member stops.
    pub fn fail_all(&mut self, error: ApiError) -> Vec<Action> {
        std::mem::take(&mut self.0).into_keys().map(|promoter| refuse(promoter, error)).collect()
    }

    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.0.values().map(Promotion::deadline).min()
    }

    /// Begins a promotion. Only the leader knows a learner's progress, so any other member returns
    /// no action and keeps the request. The caller must then `attempt` it.
    pub fn begin(
        &mut self,
        promoter: Promoter,
        learner: MemberId,
        token: Option<Bytes>,
        facts: &Facts,
    ) -> Option<Action> {
        if facts.is_leader {
            return Some(Action::Promote(promoter, learner));
        }
        let until = facts.now.after(facts.request_timeout);
        self.0.insert(promoter, Promotion { learner, token, call: None, retry_at: None, until });
        None
    }

    /// The promotions that need another `attempt`.
    pub fn due(&self, now: Monotonic) -> Vec<Promoter> {
        self.0
            .iter()
            .filter(|(_, promotion)| promotion.deadline() <= now)
            .map(|(promoter, _)| *promoter)
            .collect()
    }

    /// Asks the leader for a promotion, unless it has timed out.
    pub fn attempt(
        &mut self,
        promoter: Promoter,
        facts: &Facts,
        membership: &Membership,
        calls: &mut Calls,
        out: &mut Outputs,
    ) -> Option<Action> {
        let mut promotion =
            self.0.remove(&promoter).expect("only a pending promotion is attempted");
        if facts.now >= promotion.until {
            // Clients assume that "no leader" means no effect, so that error is returned only if no
            // leader was ever asked.
            let error =
                if promotion.call.is_some() { ApiError::Timeout } else { ApiError::NoLeader };
            return Some(refuse(promoter, error));
        }
        let is_in_flight = promotion.call.is_some() && promotion.retry_at.is_none();
        assert!(!is_in_flight, "a promotion makes one call at a time");
        // Raft ignores a change of members until a new leader has applied an entry of its term.
        if facts.is_leader && facts.applied_term == facts.term {
            return Some(Action::Promote(promoter, promotion.learner));
        }
        let question = PeerCall::Promote(promotion.learner, promotion.token.clone());
        let leader = facts.leader.filter(|leader| *leader != facts.id());
        let call = match leader.and_then(|leader| membership.get(leader)) {
            Some(leader) => calls.call_member(leader, question, out),
            None => None,
        };
        if call.is_some() {
            promotion.call = call;
            promotion.retry_at = None;
        } else {
            promotion.retry_at = Some(facts.now.after(RETRY_PAUSE));
        }
        self.0.insert(promoter, promotion);
        None
    }

    /// Handles the result of a call, if a promotion waits for it.
    pub(super) fn answered(
        &mut self,
        call: CallId,
        result: &PeerResult,
        facts: &Facts,
    ) -> Option<Action> {
        let (&promoter, promotion) =
            self.0.iter_mut().find(|(_, promotion)| promotion.call == Some(call))?;
        let answer = match result {
            Ok(PeerAnswer::Promoted(members)) => Ok(members.clone()),
            Err(PeerCallError::Refused { status: status::NOT_FOUND, .. }) => {
                Err(ApiError::MemberNotFound)
            }
            // etcd gives the next two refusals the same status, so only their texts differ.
            Err(PeerCallError::Refused { body, .. })
                if *body == MembershipError::NotLearner.to_string() =>
            {
                Err(ApiError::NotLearner)
            }
            Err(PeerCallError::Refused { body, .. })
                if body == ApiError::LearnerNotReady.text() =>
            {
                Err(ApiError::LearnerNotReady)
            }
            _ => {
                promotion.retry_at = Some(facts.now.after(RETRY_PAUSE));
                return None;
            }
        };
        self.0.remove(&promoter);
        Some(match answer {
            Ok(members) => promoted(promoter, members, facts),
            Err(error) => refuse(promoter, error),
        })
    }
}

/// Reports a successful promotion, with the members after it.
pub fn promoted(promoter: Promoter, members: Vec<MemberInfo>, facts: &Facts) -> Action {
    match promoter {
        Promoter::Client(id) => {
            let (header, members) = reconfigure::listing(members.iter(), facts);
            let response = pb::MemberPromoteResponse { header, members };
            Action::Reply(id, Ok(Response::MemberPromote(response)))
        }
        Promoter::Peer(id) => {
            Action::Emit(Output::PeerAnswer { id, result: Ok(PeerAnswer::Promoted(members)) })
        }
    }
}

/// Reports a failed promotion.
pub fn refuse(promoter: Promoter, error: ApiError) -> Action {
    let id = match promoter {
        Promoter::Client(id) => return Action::Reply(id, Err(error)),
        Promoter::Peer(id) => id,
    };
    let status = match error {
        ApiError::MemberNotFound => status::NOT_FOUND,
        ApiError::Timeout | ApiError::TimeoutLeaderFailure | ApiError::TimeoutConnectionLost => {
            status::REQUEST_TIMEOUT
        }
        _ => status::PRECONDITION_FAILED,
    };
    let text = match error {
        ApiError::MemberNotFound => MembershipError::IdNotFound.to_string(),
        ApiError::NotLearner => MembershipError::NotLearner.to_string(),
        other => other.to_string(),
    };
    Action::Emit(peer_refusal(id, status, &text))
}
