//! What a part can ask the server to do.

use prost::Message as _;

use super::waiters::{Promoter, ProposalWaiter, ReadWaiter, WorkWaiter};
use crate::api::{ApiError, CallError, Response};
use crate::id::{MemberId, RequestId, StreamId};
use crate::member::io::{Credentials, Output};
use crate::member::work::Job;
use crate::membership::MemberChange;
use crate::proto::{etcdserverpb as pb, v2pb};
use crate::state::Command;
use crate::storage::database::{DatabaseTask, DatabaseTaskId};
use pb::alarm_request::AlarmAction;

/// A part's request to the server.
#[derive(Debug)]
#[must_use = "the server must perform it"]
pub enum Action {
    /// Emit an output that must keep its place among other actions.
    Emit(Output),
    /// Answer a client.
    Reply(RequestId, Result<Response, ApiError>),
    /// Answer a client with an error that is not one of the API's.
    Fail(RequestId, CallError),
    /// Close a stream and send its final status.
    EndStream(StreamId, Result<(), CallError>),
    /// Authorize and begin the queued renewals of a keep-alive stream.
    Renew(StreamId),
    /// Wait until a linearizable read is possible.
    Read(ReadWaiter),
    /// Run a job outside the step.
    Work(WorkWaiter, Job),
    /// Write all applied changes to the database, and then run a client's task on it.
    Database(RequestId, DatabaseTaskId, DatabaseTask),
    /// Propose a client's command with the client's permissions.
    Write(RequestId, Command, Credentials),
    /// Propose a command as root. A proposal without a waiter is lost if there is no leader.
    Submit(Command, Option<ProposalWaiter>),
    /// Like `Submit`, for a write to the v2 store, where etcd 3.5 keeps data about its cluster.
    SubmitV2 { path: String, value: String, waiter: Option<ProposalWaiter> },
    /// Propose a change of membership.
    Configure(MemberChange, ProposalWaiter),
    /// Check a learner's progress as the leader, and propose its promotion.
    Promote(Promoter, MemberId),
}

impl Action {
    /// Proposes an alarm for a member.
    pub fn alarm(member: MemberId, alarm: pb::AlarmType, waiter: ProposalWaiter) -> Action {
        let action = AlarmAction::Activate as i32;
        let request = pb::AlarmRequest { action, member_id: member.0, alarm: alarm as i32 };
        Action::Submit(Command::Alarm(request), Some(waiter))
    }
}

/// Encodes the entry of an `Action::SubmitV2`: a v2 store PUT, with every field that etcd sets.
pub fn v2_put(id: u64, path: String, value: String) -> Vec<u8> {
    v2pb::Request {
        id: Some(id),
        method: Some("PUT".to_owned()),
        path: Some(path),
        val: Some(value),
        dir: Some(false),
        prev_value: Some(String::new()),
        prev_index: Some(0),
        prev_exist: None,
        expiration: Some(0),
        wait: Some(false),
        since: Some(0),
        recursive: Some(false),
        sorted: Some(false),
        quorum: Some(false),
        time: Some(0),
        stream: Some(false),
        refresh: None,
    }
    .encode_to_vec()
}
