//! Classifies the outcomes of operations: whether they took effect, and why they failed.
//!
//! etcd's guarantees call an operation complete when its client has a response. After a timeout or
//! a lost connection, a write may have taken effect, or may do so at any later time.

use std::collections::BTreeSet;

use detsim_record::{AuthCall, Blob, Body, Call, History, Operation, Outcome, Reply};

use crate::model::{Refusal, Span};
use crate::requests::{deletions, puts};

/// The client's error if it gives up.
pub const TIMED_OUT: &str = "context deadline exceeded";

/// The error of a full database. The write that reaches the quota is applied, and still gets this
/// error.
pub const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";

/// The refusal of a request above `--max-request-bytes`.
pub const TOO_LARGE: &str = "etcdserver: request is too large";

/// The refusal of a token that has expired or was revoked.
pub const INVALID_TOKEN: &str = "etcdserver: invalid auth token";

/// The error for a request without permission.
pub const DENIED: &str = "etcdserver: permission denied";

/// The error for a request authenticated before users or roles changed.
pub const OLD_AUTH_REVISION: &str = "etcdserver: revision of auth store is old";

/// Whether the client gave up before any response.
pub fn is_client_timeout(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Fail(text) | Outcome::Unknown(text)
        if text.starts_with(TIMED_OUT))
}

/// Whether the client or the member gave up.
pub fn is_timeout(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Fail(text) | Outcome::Unknown(text) if is_timeout_text(text))
}

/// Like [`is_timeout`], for the text of an error.
pub(crate) fn is_timeout_text(text: &str) -> bool {
    text.starts_with(TIMED_OUT) || text.starts_with("etcdserver: request timed out")
}

/// Whether the operation failed with the quota error.
pub fn is_no_space_error(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Fail(text) | Outcome::Unknown(text) if text == NO_SPACE)
}

/// How an operation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completion<'a> {
    /// The operation succeeded.
    Answered(&'a Reply),
    /// The request was invalid, in itself or in the state at that moment.
    Refused(Refusal),
    /// The cluster could not serve the request, which had no effect.
    Failed,
    /// The operation may have taken effect, may do so later, or may never.
    Unknown,
}

/// How the operation ended.
pub fn completion(operation: &Operation) -> Completion<'_> {
    let is_stream_of_the_present =
        matches!(&operation.call, Call::Range(it) if it.streamed && it.revision <= 0);
    match &operation.outcome {
        Some(Outcome::Ok(reply)) => Completion::Answered(reply),
        Some(Outcome::Fail(text)) => match Refusal::from_text(text) {
            // A compaction happened while the range was streamed, so no single state explains the
            // error. The checker `answers` verifies that there was such a compaction.
            Some(Refusal::Compacted) if is_stream_of_the_present => Completion::Failed,
            Some(refusal) => Completion::Refused(refusal),
            None if text == NO_SPACE => Completion::Unknown,
            None => Completion::Failed,
        },
        Some(Outcome::Unknown(_)) | None => Completion::Unknown,
    }
}

/// Whether a request, if it takes effect, revokes the token of an earlier login.
pub fn revokes_token(call: &Call, login: &Call) -> bool {
    let (Call::Auth(change), Call::Authenticate { user: own, .. }) = (call, login) else {
        return false;
    };
    match &**change {
        AuthCall::UserPassword { user, .. } | AuthCall::UserDelete { user } => user == own,
        change => *change == AuthCall::Disable,
    }
}

/// Whether all replies that carry a cluster id carry the same one.
pub fn is_one_cluster(history: &History) -> bool {
    let mut clusters = history.operations.iter().filter_map(Operation::cluster_id);
    clusters.next().is_none_or(|first| clusters.all(|other| other == first))
}

/// The request with the server-chosen lease id filled in; `None` if that id is unknown.
pub fn resolved(operation: &Operation) -> Option<Call> {
    match (&operation.call, operation.body()) {
        (&Call::LeaseGrant { id: 0, ttl_s }, Some(&Body::LeaseGrant { id, .. })) => {
            Some(Call::LeaseGrant { id, ttl_s })
        }
        (Call::LeaseGrant { id: 0, .. }, _) => None,
        (call, _) => Some(call.clone()),
    }
}

/// Whether the operation certainly had no effect.
pub fn had_no_effect(operation: &Operation) -> bool {
    matches!(completion(operation), Completion::Failed | Completion::Refused(_))
}

/// The keys that may have been deleted: a delete request covers them, they were put with a lease,
/// or a restored snapshot has them as deleted or leased.
#[derive(Clone, Debug, Default)]
pub struct DeletableKeys<'a> {
    spans: Vec<Span<'a>>,
    single: BTreeSet<&'a Blob>,
}

impl<'a> DeletableKeys<'a> {
    /// Collects the deletable keys of a history.
    pub fn of(history: &'a History) -> DeletableKeys<'a> {
        let restored =
            history.restored.iter().flat_map(|it| &it.content).flat_map(|it| it.changes.iter());
        let restored = restored.filter(|it| it.is_delete || it.kv.lease != 0).map(|it| &it.kv.key);
        let calls = history.operations.iter().filter(|it| !had_no_effect(it)).map(|it| &it.call);
        let leased = calls.clone().flat_map(puts).filter(|put| put.lease != 0).map(|put| &put.key);
        DeletableKeys {
            spans: calls.flat_map(deletions).collect(),
            single: restored.chain(leased).collect(),
        }
    }

    /// Whether the key may be deleted.
    pub fn holds(&self, key: &Blob) -> bool {
        self.single.contains(key) || self.spans.iter().any(|span| span.holds(key))
    }
}
