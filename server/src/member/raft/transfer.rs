//! Leadership transfer, for `MoveLeader` and at the start of a graceful stop (contract-cluster.md,
//! section 4.8).

use crate::api::{ApiError, Response};
use crate::config::quote;
use crate::id::{MemberId, RequestId};
use crate::member::Server;
use crate::member::clients::pending_requests::WaitReason;
use crate::member::io::{Output, Outputs};
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::report::{Level, LogLine};
use crate::time::{Monotonic, Now};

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
pub(in crate::member) struct Transfers(Vec<Transfer>);

impl Transfers {
    /// Drops a canceled request.
    pub fn forget(&mut self, id: RequestId) {
        self.0.retain(|transfer| transfer.request != Some(id));
    }

    /// Ends all transfers, and returns the requests that waited for them.
    pub fn drain(&mut self) -> Vec<RequestId> {
        self.0.drain(..).filter_map(|transfer| transfer.request).collect()
    }

    /// Takes the transfers that have succeeded or timed out.
    fn take_ended(&mut self, leader: Option<MemberId>, now: Monotonic) -> Vec<Transfer> {
        self.0.extract_if(.., |it| leader == Some(it.to) || now >= it.until).collect()
    }
}

/// The line for a transfer that no client waits for.
fn failure(error: &ApiError) -> Output {
    let line = LogLine::new(Level::Warn, "leadership transfer failed");
    Output::LogLine(line.with("error", error.text()))
}

impl Server {
    pub(in crate::member) fn move_leader(
        &mut self,
        id: RequestId,
        target: u64,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApiError> {
        let to = MemberId(target);
        if !self.consensus.is_leader() {
            return Err(ApiError::NotLeader);
        }
        if self.state.membership.get(to).is_none_or(|member| member.is_learner) {
            return Err(ApiError::BadLeaderTransferee);
        }
        self.transfer(Some(id), to, now, out);
        self.transfer_timers(now, out);
        Ok(())
    }

    fn transfer(&mut self, request: Option<RequestId>, to: MemberId, now: Now, out: &mut Outputs) {
        let line = LogLine::new(Level::Info, "leadership transfer starting")
            .with("local-member-id", self.id().to_string())
            .with("current-leader-member-id", self.id().to_string());
        out.push(Output::LogLine(line.with("transferee-member-id", to.to_string())));
        if to != self.id() {
            self.consensus.transfer_leader(to);
        }
        let until = now.monotonic.after(self.request_timeout());
        self.waiting.pending_requests.enter(request, WaitReason::Transfer);
        self.waiting.transfers.0.push(Transfer { request, to, began: now.monotonic, until });
    }

    /// Finishes completed or timed-out transfers, and then a graceful stop that waited for one.
    pub(in crate::member) fn transfer_timers(&mut self, now: Now, out: &mut Outputs) {
        if self.waiting.transfers.0.is_empty() && self.ending.leaves_by().is_none() {
            return;
        }
        let leader = self.consensus.leader();
        for transfer in self.waiting.transfers.take_ended(leader, now.monotonic) {
            let result = if leader == Some(transfer.to) {
                let took = quote::span(now.monotonic.since(transfer.began));
                let line = LogLine::new(Level::Info, "leadership transfer finished")
                    .with("local-member-id", self.id().to_string())
                    .with("old-leader-member-id", self.id().to_string())
                    .with("new-leader-member-id", transfer.to.to_string());
                out.push(Output::LogLine(line.with("took", took)));
                Ok(Response::MoveLeader(pb::MoveLeaderResponse::default()))
            } else {
                Err(ApiError::TimeoutLeaderTransfer)
            };
            match (transfer.request, result) {
                (Some(id), result) => self.reply(id, result, out),
                (None, Err(error)) => out.push(failure(&error)),
                (None, Ok(_)) => {}
            }
        }
        let Some(leaves_by) = self.ending.leaves_by() else { return };
        let is_over = self.waiting.transfers.0.iter().all(|transfer| transfer.request.is_some());
        if is_over || now.monotonic >= leaves_by {
            self.ending.stop(0, "received signal");
        }
    }

    /// Stops gracefully: a leader of several voters hands leadership first to the voter that has
    /// been connected longest.
    pub(in crate::member) fn shutdown(&mut self, now: Now, out: &mut Outputs) {
        if !self.ending.leave_by(now.monotonic.after(self.request_timeout())) {
            return;
        }
        self.log(Level::Info, "closing etcd server", out);
        if !self.consensus.is_leader() {
            let text = "skipped leadership transfer; local server is not leader";
            self.log(Level::Info, text, out);
        } else if self.state.membership.voters().count() <= 1 {
            let text = "skipped leadership transfer for single voting member cluster";
            self.log(Level::Info, text, out);
        } else {
            let may_be_learner = self.config.defect().is(Defect::RaftTransferLearner);
            let longest = self
                .peer_table
                .active_since()
                .iter()
                .filter(|(peer, _)| may_be_learner || self.consensus.is_voter(**peer))
                .min_by_key(|(_, since)| **since)
                .map(|(peer, _)| *peer);
            match longest {
                Some(to) => self.transfer(None, to, now, out),
                None => out.push(failure(&ApiError::Unhealthy)),
            }
        }
        self.transfer_timers(now, out);
    }
}
