//! Leadership transfer, for `MoveLeader` and at the start of a graceful stop (contract-cluster.md,
//! section 4.8).

use crate::api::{ApiError, Response};
use crate::config::quote;
use crate::id::{MemberId, RequestId};
use crate::member::cluster::peer_table::PeerTable;
use crate::member::io::{Output, Outputs};
use crate::member::part::{Action, Facts};
use crate::membership::Membership;
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::report::LogLine;
use crate::time::Monotonic;

#[derive(Debug)]
struct Transfer {
    /// `None` for the transfer that begins a graceful stop.
    request: Option<RequestId>,
    to: MemberId,
    began: Monotonic,
    until: Monotonic,
}

/// The leadership transfers in progress.
#[derive(Debug, Default)]
pub struct Transfers(Vec<Transfer>);

impl Transfers {
    /// Drops a canceled request.
    pub fn forget(&mut self, id: RequestId) {
        self.0.retain(|transfer| transfer.request != Some(id));
    }

    /// Ends all transfers, and returns the requests that waited for them.
    pub fn drain(&mut self) -> Vec<RequestId> {
        self.0.drain(..).filter_map(|transfer| transfer.request).collect()
    }

    /// Records a transfer. The caller must also ask raft to perform it.
    pub fn begin(
        &mut self,
        request: Option<RequestId>,
        to: MemberId,
        facts: &Facts,
        out: &mut Outputs,
    ) {
        assert!(facts.is_leader, "only the leader transfers leadership");
        let line = LogLine::info("leadership transfer starting")
            .with("local-member-id", facts.id())
            .with("current-leader-member-id", facts.id());
        out.log(line.with("transferee-member-id", to));
        let until = facts.now.after(facts.request_timeout);
        self.0.push(Transfer { request, to, began: facts.now, until });
    }

    /// Whether the transfer that begins a graceful stop is in progress.
    pub fn delays_stop(&self) -> bool {
        self.0.iter().any(|transfer| transfer.request.is_none())
    }

    /// Finishes completed or timed-out transfers.
    pub fn timer(&mut self, facts: &Facts) -> Vec<Action> {
        let mut actions = Vec::new();
        let leader = facts.leader;
        for transfer in self
            .0
            .extract_if(.., |transfer| leader == Some(transfer.to) || facts.now >= transfer.until)
        {
            let result = if leader == Some(transfer.to) {
                let took = quote::span(facts.now.since(transfer.began));
                let line = LogLine::info("leadership transfer finished")
                    .with("local-member-id", facts.id())
                    .with("old-leader-member-id", facts.id())
                    .with("new-leader-member-id", transfer.to);
                actions.push(Action::Emit(Output::LogLine(line.with("took", took))));
                Ok(Response::MoveLeader(pb::MoveLeaderResponse::default()))
            } else {
                Err(ApiError::TimeoutLeaderTransfer)
            };
            match (transfer.request, result) {
                (Some(id), result) => actions.push(Action::Reply(id, result)),
                (None, Err(error)) => actions.push(Action::Emit(failure_line(error))),
                (None, Ok(_)) => {}
            }
        }
        actions
    }
}

/// The line for a transfer that no client waits for.
fn failure_line(error: ApiError) -> Output {
    Output::LogLine(LogLine::warn("leadership transfer failed").with("error", error.text()))
}

/// Checks a `MoveLeader` request.
pub fn may_move_leader(
    to: MemberId,
    facts: &Facts,
    membership: &Membership,
) -> Result<(), ApiError> {
    if !facts.is_leader {
        return Err(ApiError::NotLeader);
    }
    match membership.get(to) {
        Some(member) if !member.is_learner => Ok(()),
        _ => Err(ApiError::BadLeaderTransferee),
    }
}

/// The member to which a stopping leader hands leadership: the voter that has been connected
/// longest. If there is none, logs why.
pub fn successor(
    facts: &Facts,
    membership: &Membership,
    peers: &PeerTable,
    is_voter: impl Fn(MemberId) -> bool,
    out: &mut Outputs,
) -> Option<MemberId> {
    if !facts.is_leader || membership.voters().count() <= 1 {
        let text = if facts.is_leader {
            "skipped leadership transfer for single voting member cluster"
        } else {
            "skipped leadership transfer; local server is not leader"
        };
        out.log(LogLine::info(text));
        return None;
    }
    let may_be_learner = facts.defect.is(Defect::RaftTransferLearner);
    let eligible =
        peers.active_since().iter().filter(|(peer, _)| may_be_learner || is_voter(**peer));
    let longest = eligible.min_by_key(|(_, since)| **since).map(|(peer, _)| *peer);
    if longest.is_none() {
        out.push(failure_line(ApiError::Unhealthy));
    }
    longest
}
