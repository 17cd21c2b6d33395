//! Classifies etcd's errors. Some errors assert something about the request or the cluster, which
//! must be true. All other errors need a cause, such as a fault.

use detsim_record::{AuthCall, Call, ConcurrencyCall, History, Operation, Outcome};

use crate::limits::TOO_MANY_VALUES;
use crate::model::{Model, NOT_PRIMARY, Refusal, stream_refusal, users};
use crate::outcomes::{
    DENIED, INVALID_TOKEN, NO_SPACE, OLD_AUTH_REVISION, TOO_LARGE, is_timeout_text, revokes_token,
};

/// The client's error if nothing listens at a member's address.
pub const REFUSED: &str = "connection refused";
/// The client's error if its connection breaks before the answer.
pub const CONNECTION_LOST: &str = "connection lost";
/// The client's error if its deadline passes before it has been able to connect.
pub const UNCONNECTED: &str =
    "context deadline exceeded while waiting for connections to become ready";
/// The client's error if a member closes a stream normally, but without a response.
pub const STREAM_ENDED: &str = "the stream ended without an answer";
/// The prefix that the client adds to an error that ends a stream after its first response.
pub const STREAM_BROKE: &str = "the stream broke off: ";
/// The error of the placeholder that stands for an operation of another store.
pub const ELSEWHERE: &str = "an operation of another cluster";

/// The error while the alarm CORRUPT is active.
pub const CORRUPT: &str = "etcdserver: corrupt cluster";
/// The error of a learner for anything but a status or a serializable read.
pub const LEARNER: &str = "etcdserver: rpc not supported for learner";
/// The error of a follower that is asked to transfer the leadership.
pub const NOT_LEADER: &str = "etcdserver: not leader";
/// The error of the call `Leader` for an election without contenders.
pub const ELECTION_NO_LEADER: &str = "election: no leader";
/// The error of the `Election` service if the caller's key is gone.
pub const ELECTION_NOT_LEADER: &str = "election: not leader";
/// The error of the `Lock` service if the caller's key is gone.
pub const SESSION_EXPIRED: &str = "mutex: session is expired";
/// The error for a request without a token while authentication is enabled.
pub const NO_USER: &str = "etcdserver: user name is empty";
/// The error for a login while authentication is not enabled.
pub const NOT_ENABLED: &str = "etcdserver: authentication is not enabled";
/// The response of a failing `/health` in etcd 3.4, which gives no reason.
pub const UNHEALTHY_FOR_NO_REASON: &str = r#"HTTP 503: {"health":"false"}"#;

/// The category of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meaning {
    /// The error states a fact about the request or the cluster's state.
    Assertion,
    /// The client gave up.
    ClientTimeout,
    /// The client could not reach the member, or the member does not serve yet.
    Connection,
    /// The member could not reach a leader or a quorum in time.
    Unavailable,
    /// Any other error. Only a fault of the member itself explains it.
    Other,
}

/// The HTTP paths that every release serves.
const ALWAYS_SERVED: [&str; 3] = ["/health", "/metrics", "/version"];
/// Substrings of the errors that mean `Connection`.
const OF_CONNECTIONS: [&str; 4] = [REFUSED, CONNECTION_LOST, UNCONNECTED, "not capable"];
/// Substrings of the failed health checks that assert an alarm or a role.
const OF_STATE: [&str; 3] = ["ALARM ", "[-]data_corruption", "[-]non_learner"];
/// Substrings of the errors that mean `Unavailable`.
const OF_QUORUMS: [&str; 7] = [
    "no leader",
    "RAFT NO LEADER",
    "leader changed",
    "request timed out",
    "proposal dropped",
    "too many requests",
    NOT_PRIMARY,
];

/// The text of an operation's error. `None` if there is no error, or if the operation is only a
/// placeholder for one of another cluster.
pub fn error_of(operation: &Operation) -> Option<&str> {
    match &operation.outcome {
        Some(Outcome::Fail(text) | Outcome::Unknown(text)) if text != ELSEWHERE => Some(text),
        _ => None,
    }
}

/// An error's text without the status code, and without what the client has added.
pub fn bare(text: &str) -> &str {
    let text = text.strip_prefix(STREAM_BROKE).unwrap_or(text);
    text.strip_prefix("rpc error: ")
        .and_then(|it| it.split_once(" desc = "))
        .map_or(text, |(_, description)| description)
}

/// Classifies the error `text` that a call has received. An assertion counts as one even if it
/// cannot apply to such a call: the checker `answers` reports that.
pub fn meaning(call: &Call, text: &str) -> Meaning {
    match call {
        _ if applies(call, bare(text)).is_some() => Meaning::Assertion,
        _ if contains_any(text, &OF_QUORUMS) => Meaning::Unavailable,
        _ if contains_any(text, &OF_CONNECTIONS) => Meaning::Connection,
        // A member that knows its client's deadline may end the call first.
        _ if contains_any(text, &["deadline exceeded", "RST_STREAM"]) => Meaning::ClientTimeout,
        // These calls pass on any error from the way to the leader, or from the requests that the
        // member makes for them.
        Call::LeaseKeepAlive { .. }
        | Call::LeaseTimeToLive { .. }
        | Call::MemberPromote { .. }
        | Call::Concurrency(_) => Meaning::Unavailable,
        _ => Meaning::Other,
    }
}

fn contains_any(text: &str, parts: &[&str]) -> bool {
    parts.iter().any(|part| text.contains(part))
}

/// Whether an error shows that the cluster does not serve, even if what the error asserts is true.
/// For requests that are not about keys or leases, only a timeout shows that, and only if the call
/// is not meant to wait.
pub fn is_unserved(call: &Call, text: &str) -> bool {
    if Model::covers(call) {
        meaning(call, text) != Meaning::Assertion || [NO_SPACE, CORRUPT, LEARNER].contains(&text)
    } else {
        is_timeout_text(text) && !waits(call)
    }
}

/// Whether a call stays open by design: a contender waits for as long as another holds the lock or
/// leads, and a stream until its client closes it.
pub fn waits(call: &Call) -> bool {
    use ConcurrencyCall::{Campaign, Lock, Observe};
    match call {
        Call::Concurrency(requested) => {
            matches!(**requested, Lock(_) | Campaign { .. } | Observe { .. })
        }
        _ => matches!(call, Call::Watch(_) | Call::Foreign { .. }),
    }
}

/// Whether any call can get this error while authentication is enabled.
pub fn is_auth_error(text: &str) -> bool {
    [DENIED, INVALID_TOKEN, OLD_AUTH_REVISION, NO_USER].contains(&bare(text))
}

/// Whether etcd can return this error for such a call in some state. `None` if the error asserts
/// nothing.
pub fn applies(call: &Call, text: &str) -> Option<bool> {
    if let Some(refusal) = Refusal::from_text(text) {
        return Some(refusal_applies(call, refusal));
    }
    let is_http = matches!(call, Call::Http { .. });
    Some(match text {
        // A login needs no permission and no user.
        DENIED | NO_USER if matches!(call, Call::Authenticate { .. }) => false,
        // etcd cancels a watch instead of returning an error, and keeps its stream open.
        _ if is_auth_error(text) => !is_http && !matches!(call, Call::Watch(_)),
        TOO_LARGE => call.is_proposal(),
        TOO_MANY_VALUES => matches!(call, Call::Txn(_)),
        NO_SPACE | CORRUPT => {
            call.is_linearizable()
                || call.is_serializable_read()
                || matches!(call, Call::Concurrency(_))
        }
        // A learner serves HTTP, its status and serializable reads, but no streamed reads.
        LEARNER => {
            !is_http
                && *call != Call::Status
                && !matches!(call, Call::Range(it) if it.serializable && !it.streamed)
        }
        UNHEALTHY_FOR_NO_REASON => is_http,
        _ => return service_error_applies(call, text),
    })
}

/// Like [`applies`], for the errors that belong to one service, such as `Auth` or `Cluster`.
fn service_error_applies(call: &Call, text: &str) -> Option<bool> {
    use Call::{MemberAdd, MemberPromote, MemberRemove, MemberUpdate};
    Some(match text.strip_prefix("etcdserver: ").unwrap_or(text) {
        // The caller of any administrative request may have been deleted.
        "user name not found" => !call.is_about_keys() && !matches!(call, Call::Http { .. }),
        _ if users::REFUSALS.contains(&text) => matches!(call, Call::Auth(_)),
        "invalid auth management" | "role name is empty" | "permission not given" => {
            matches!(call, Call::Auth(_))
        }
        "bcrypt: password length exceeds 72 bytes" => matches!(call, Call::Auth(it) if matches!(
            &**it,
            AuthCall::UserAdd { password, .. } | AuthCall::UserPassword { password, .. }
                if password.len() > users::PASSWORD_BYTES_MAX
        )),
        "root user does not exist" | "root user does not have root role" => {
            matches!(call, Call::Auth(it) if **it == AuthCall::Enable)
        }
        "authentication is not enabled" | "authentication failed, invalid user ID or password" => {
            matches!(call, Call::Authenticate { .. })
        }
        "member ID already exist" | "too many learner members in cluster" => {
            matches!(call, MemberAdd { .. })
        }
        "Peer URLs already exists" | "given member URLs are invalid" => {
            matches!(call, MemberAdd { .. } | MemberUpdate { .. })
        }
        "member not found" => call.is_membership_change(),
        "unhealthy cluster" | "re-configuration failed due to not enough started members" => {
            matches!(call, MemberAdd { .. } | MemberRemove { .. } | MemberPromote { .. })
        }
        error if error.starts_with("can only promote a learner member") => {
            matches!(call, MemberPromote { .. })
        }
        "not leader" | "bad leader transferee" => matches!(call, Call::MoveLeader { .. }),
        error if error.contains("downgrade") => matches!(call, Call::Downgrade { .. }),
        error if error.starts_with("election: ") || error.starts_with("mutex: ") => {
            concurrency_error_applies(call, error)
        }
        error => return protocol_error_applies(call, error),
    })
}

/// Like [`applies`], for HTTP's status codes, gRPC's own limits, and methods that a release lacks.
fn protocol_error_applies(call: &Call, text: &str) -> Option<bool> {
    let is_http = matches!(call, Call::Http { .. });
    Some(if text.starts_with("HTTP 503") && contains_any(text, &OF_STATE) {
        is_http
    } else if text.starts_with("HTTP 4") {
        matches!(call, Call::Http { path } if !ALWAYS_SERVED.contains(&path.as_str()))
    } else if text.contains("message larger than max") {
        !is_http
    } else if text.starts_with("RangeStream ") {
        matches!(call, Call::Range(range) if stream_refusal(range) == Some(text))
    } else if text.starts_with("unknown method") {
        matches!(call, Call::Range(range) if range.streamed)
            || matches!(call, Call::Downgrade { .. } | Call::Auth(_))
    } else {
        return None;
    })
}

/// Whether a call can get one of the model's refusals.
fn refusal_applies(call: &Call, refusal: Refusal) -> bool {
    match call {
        Call::HashKv { .. } => matches!(refusal, Refusal::Compacted | Refusal::FutureRevision),
        // A call that waits does so with a watch, which a compaction can cancel.
        Call::Concurrency(_) if refusal == Refusal::Compacted => waits(call),
        // The member puts a contender's key, with the contender's lease, in a transaction.
        Call::Concurrency(call) => {
            call.contender().is_some()
                && matches!(refusal, Refusal::LeaseNotFound | Refusal::TooManyOps)
        }
        // This is deliberately wide. The model decides which refusal fits a call that it covers.
        _ => call.is_linearizable() || call.is_serializable_read(),
    }
}

/// Whether a call can get this error of the `Lock` or the `Election` service.
fn concurrency_error_applies(call: &Call, text: &str) -> bool {
    let Call::Concurrency(call) = call else { return false };
    match **call {
        ConcurrencyCall::Leader { .. } => text == ELECTION_NO_LEADER,
        ConcurrencyCall::Campaign { .. } | ConcurrencyCall::Proclaim { .. } => {
            text == ELECTION_NOT_LEADER
        }
        ConcurrencyCall::Lock(_) => text == SESSION_EXPIRED,
        _ => false,
    }
}

/// The login whose token an operation presents: its own, or else the last one before it that all
/// clients share.
pub fn login_of<'a>(history: &'a History, operation: &Operation) -> Option<&'a Operation> {
    let is_shared = |operation: &&Operation| {
        matches!(operation.call, Call::Authenticate { .. })
            && operation.login.is_none()
            && operation.has_succeeded()
    };
    let own = operation.login.map(|login| history.operation(login));
    own.or_else(|| history.operations.iter().filter(is_shared).rfind(|it| it.precedes(operation)))
}

/// Whether the member may rightly have forgotten the token of an operation. A member keeps tokens
/// only in memory, so a restart loses them, and a change of their user revokes them.
pub fn may_lack_token(history: &History, operation: &Operation) -> bool {
    let Some(login) = login_of(history, operation) else { return false };
    let has_restarted = history.process_of(operation).is_some_and(|it| it.started >= login.invoked);
    let mut changes = history.operations.iter().filter(|it| revokes_token(&it.call, &login.call));
    // A change without a reply may take effect at any later time.
    let may_come_between = |change: &Operation| {
        (!change.has_succeeded() || !change.precedes(login)) && !operation.precedes(change)
    };
    has_restarted || changes.any(may_come_between)
}
