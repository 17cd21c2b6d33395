//! A survey asks the other members for their hash at one revision: one member at a time, trying its
//! peer URLs in turn.

use crate::api::ApiError;
use crate::config::quote;
use crate::id::{CallId, MemberId};
use crate::member::io::{Outputs, PeerAnswer, PeerCall, PeerCallError, PeerResult};
use crate::member::part::Calls;
use crate::member::part::calls::status;
use crate::membership::{Identity, MemberInfo};
use crate::proto::etcdserverpb as pb;
use crate::report::LogLine;

/// Why a member returned no hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NoHash {
    /// The peer has compacted the revision.
    Compacted,
    /// The peer does not have the revision yet.
    Future,
    /// The peer belongs to another cluster.
    OtherCluster,
    /// The peer was unreachable or returned another error.
    Failed(String),
}

impl NoHash {
    /// Classifies a failed call by the status and the text that etcd responds with.
    fn of(error: &PeerCallError) -> NoHash {
        let (status, body) = match error {
            PeerCallError::Unreachable(error) => return NoHash::Failed(error.clone()),
            PeerCallError::Refused { status, body } => (*status, body),
        };
        let says = |error: ApiError| body.contains(error.text_for_peer());
        match status {
            status::BAD_REQUEST if says(ApiError::Compacted) => NoHash::Compacted,
            status::BAD_REQUEST if says(ApiError::FutureRevision) => NoHash::Future,
            status::PRECONDITION_FAILED if says(ApiError::ClusterIdMismatch) => {
                NoHash::OtherCluster
            }
            _ => NoHash::Failed(format!("unknown error: {body}")),
        }
    }

    pub fn text(&self) -> &str {
        match self {
            NoHash::Compacted => ApiError::Compacted.text(),
            NoHash::Future => ApiError::FutureRevision.text(),
            NoHash::OtherCluster => ApiError::ClusterIdMismatch.text(),
            NoHash::Failed(error) => error,
        }
    }
}

/// The result of asking one member.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct PeerHash {
    pub member: MemberId,
    pub urls: Vec<String>,
    pub answer: Result<pb::HashKvResponse, NoHash>,
}

impl PeerHash {
    pub fn endpoints(&self) -> String {
        quote::quote_list(&self.urls)
    }
}

/// A survey in progress.
#[derive(Debug)]
pub(super) struct Survey {
    revision: i64,
    identity: Identity,
    /// The members to ask, each with its peer URLs.
    members: Vec<(MemberId, Vec<String>)>,
    /// An index into the current member's URLs.
    url_index: usize,
    call: Option<CallId>,
    /// The results so far. Their number is the index of the member that is being asked.
    pub hashes: Vec<PeerHash>,
}

impl Survey {
    /// Creates a survey without sending a request. Members without URLs are skipped.
    pub fn new<'a>(
        revision: i64,
        identity: Identity,
        members: impl Iterator<Item = &'a MemberInfo>,
    ) -> Survey {
        let others = members
            .filter(|member| member.id != identity.member && !member.peer_urls.is_empty())
            .map(|member| (member.id, member.peer_urls.clone()));
        let members = others.collect();
        Survey { revision, identity, members, url_index: 0, call: None, hashes: Vec::new() }
    }

    pub fn awaits(&self, call: CallId) -> bool {
        self.call == Some(call)
    }

    /// Records a result, and returns a line to log if it is a failure. The result must be that of
    /// the call that the survey `awaits`.
    pub fn answered(&mut self, result: &PeerResult) -> Option<LogLine> {
        assert!(self.call.is_some(), "only a pending call is answered");
        self.call = None;
        let (member, urls) = self.members[self.hashes.len()].clone();
        let answer = match result {
            Ok(PeerAnswer::HashKv(response)) => Ok(*response),
            Ok(_) => Err(NoHash::Failed("unexpected response type".to_owned())),
            Err(error) => Err(NoHash::of(error)),
        };
        let line = answer.as_ref().err().map(|error| {
            LogLine::warn("failed hash kv request")
                .with("local-member-id", self.identity.member)
                .with("requested-revision", self.revision)
                .with("remote-peer-endpoint", &urls[self.url_index])
                .with("error", error.text())
        });
        self.url_index += 1;
        if answer.is_ok() || self.url_index == urls.len() {
            self.hashes.push(PeerHash { member, urls, answer });
            self.url_index = 0;
        }
        line
    }

    /// Sends the next request. Returns false when the survey is complete.
    pub fn ask_next(&mut self, calls: &mut Calls, out: &mut Outputs) -> bool {
        let Some((_, urls)) = self.members.get(self.hashes.len()) else { return false };
        assert!(self.call.is_none(), "a survey makes one call at a time");
        let question =
            PeerCall::HashKv { cluster: Some(self.identity.cluster), revision: self.revision };
        self.call = Some(calls.call(urls[self.url_index].clone(), question, out));
        true
    }
}
