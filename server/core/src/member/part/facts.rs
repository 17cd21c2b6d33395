//! The values that every part may know about its member, and the response headers made from them.

use std::time::Duration;

use super::waiters::Answer;
use crate::api::{ApiError, Response};
use crate::config::CompatVersion;
use crate::id::MemberId;
use crate::membership::Identity;
use crate::planted::Planted;
use crate::proto::etcdserverpb as pb;
use crate::time::Monotonic;

/// A copy of the member's role and progress, taken just before a part is called.
#[derive(Clone, Copy, Debug)]
pub struct Facts {
    pub now: Monotonic,
    pub identity: Identity,
    pub compat: CompatVersion,
    /// The planted defects that are switched on.
    pub defect: Planted,
    pub request_timeout: Duration,
    pub leader: Option<MemberId>,
    pub is_leader: bool,
    /// This leader has missed ticks, so it may have been deposed without knowing.
    pub is_doubtful: bool,
    pub term: u64,
    pub commit: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The term of the last applied entry.
    pub applied_term: u64,
    /// The store's revision.
    pub revision: i64,
}

impl Facts {
    pub fn id(&self) -> MemberId {
        self.identity.member
    }

    /// The response header at the store's revision.
    pub fn header(&self) -> pb::ResponseHeader {
        response_header(self.identity, self.term, self.revision)
    }
}

/// Builds the header of a response from this member.
pub fn response_header(identity: Identity, raft_term: u64, revision: i64) -> pb::ResponseHeader {
    pb::ResponseHeader {
        cluster_id: identity.cluster.0,
        member_id: identity.member.0,
        revision,
        raft_term,
    }
}

/// Turns the result of an entry or a job into a response. The result's header has only a revision,
/// and its other fields are filled in from `own`, whose revision is ignored. Kinds of responses
/// that come from neither entries nor jobs are returned unchanged.
///
/// # Errors
///
/// The result's own error, or `UnknownMethod` if the result has no response.
pub fn completed(answer: Answer, own: pb::ResponseHeader) -> Result<Response, ApiError> {
    let mut response = answer?.ok_or(ApiError::UnknownMethod)?;
    let header = match &mut response {
        Response::Range(response) => &mut response.header,
        Response::HashKv(response) => &mut response.header,
        Response::Put(response) => &mut response.header,
        Response::DeleteRange(response) => &mut response.header,
        Response::Txn(response) => &mut response.header,
        Response::Compact(response) => &mut response.header,
        Response::LeaseGrant(response) => &mut response.header,
        Response::LeaseRevoke(response) => &mut response.header,
        Response::Alarm(response) => &mut response.header,
        Response::Auth(response) => response.header_mut(),
        _ => return Ok(response),
    };
    *header =
        Some(pb::ResponseHeader { revision: header.map_or(0, |header| header.revision), ..own });
    Ok(response)
}
