//! Metrics of client requests, from the member's inputs and outputs and the connections' tallies.

use std::collections::{BTreeMap, BTreeSet};

use detcd::api::check::is_read_only;
use detcd::api::{ApiError, AuthRequest, CallError, Request};
use detcd::config::{CompatVersion, Config};
use detcd::id::{CallId, RequestId};
use detcd::member::io::{Input, Note, Output, PeerCall, PeerCallError, Role};
use detcd::time::Monotonic;
use litemap::LiteMap;

use super::page::{Histogram, Kind, Page};
use crate::tally::{Tally, UNKNOWN_VERSION};

/// Clients choose their API version, so versions beyond this many are counted as `UNKNOWN_VERSION`.
const VERSIONS_MAX: usize = 32;

#[derive(Debug, Default)]
struct Started {
    unary: u64,
    stream: u64,
}

#[derive(Debug, Default)]
pub(super) struct Requests {
    /// Started calls, by the client's API version.
    by_version: BTreeMap<String, Started>,
    /// Whether requests are timed, which etcd does from 3.7 on with `--metrics extensive`.
    is_timing: bool,
    /// The type and arrival of timed requests without a reply.
    pending: BTreeMap<RequestId, (&'static str, Monotonic)>,
    /// Request durations, by success and request type.
    durations: LiteMap<(bool, &'static str), Histogram>,
    is_leader: bool,
    /// Unanswered promotions that arrived while this member led, from clients and from followers.
    client_promotions: BTreeSet<RequestId>,
    peer_promotions: BTreeSet<CallId>,
    promoted: u64,
    /// Failed promotions, by reason.
    not_promoted: LiteMap<String, u64>,
}

impl Requests {
    pub fn new(config: &Config) -> Requests {
        let is_timing =
            config.compat >= CompatVersion::V3_7 && config.flags.text("metrics") == "extensive";
        Requests { is_timing, ..Requests::default() }
    }

    /// Adds the calls that one connection has counted.
    pub fn collect(&mut self, tally: &Tally) {
        let has_capacity = self.by_version.len() < VERSIONS_MAX;
        let version = match &tally.api_version {
            Some(version) if has_capacity || self.by_version.contains_key(version) => {
                version.as_str()
            }
            _ => UNKNOWN_VERSION,
        };
        let started = self.by_version.entry(version.to_owned()).or_default();
        started.unary += tally.unary_calls;
        started.stream += tally.stream_calls;
    }

    pub fn on_input(&mut self, input: &Input, now: Monotonic) {
        match input {
            Input::Request { id, request, .. } => {
                if self.is_leader && matches!(**request, Request::MemberPromote(_)) {
                    self.client_promotions.insert(*id);
                } else if self.is_timing
                    && let Some(kind) = timed_type(request)
                {
                    self.pending.insert(*id, (kind, now));
                }
            }
            Input::Cancel(id) => self.ended(*id, Some("etcdserver: request cancelled"), now),
            Input::PeerCall { id, call: PeerCall::Promote(..) } if self.is_leader => {
                self.peer_promotions.insert(*id);
            }
            _ => {}
        }
    }

    pub fn on_output(&mut self, output: &Output, now: Monotonic) {
        match output {
            Output::Note(Note::Role { role, .. }) => self.is_leader = *role == Role::Leader,
            // Usually no request is tracked, and a reply then costs no lookup.
            Output::Reply { id, result }
                if self.is_timing || !self.client_promotions.is_empty() =>
            {
                self.ended(*id, (**result).as_ref().err().map(reason), now);
            }
            Output::PeerAnswer { id, result } if self.peer_promotions.contains(id) => {
                self.peer_promotions.remove(id);
                self.promotion_ended(result.as_ref().err().map(peer_reason));
            }
            _ => {}
        }
    }

    /// Counts the end of a timed request or of a promotion. `failure` is its error, if it failed.
    fn ended(&mut self, id: RequestId, failure: Option<&str>, now: Monotonic) {
        if let Some((kind, began)) = self.pending.remove(&id) {
            self.durations.entry((failure.is_none(), kind)).or_default().add(now.since(began));
        } else if self.client_promotions.remove(&id) {
            self.promotion_ended(failure);
        }
    }

    fn promotion_ended(&mut self, failure: Option<&str>) {
        match failure {
            Some(reason) => *self.not_promoted.entry(reason.to_owned()).or_default() += 1,
            None => self.promoted += 1,
        }
    }

    pub fn write(&self, page: &mut Page) {
        let rows = self.by_version.iter().flat_map(|(version, &Started { unary, stream })| {
            [([version.as_str(), "stream"], stream), ([version.as_str(), "unary"], unary)]
        });
        let name = "etcd_server_client_requests_total";
        let labels = ["client_api_version", "type"];
        page.table(
            name,
            Kind::Counter,
            "Calls begun.",
            labels,
            rows.filter(|(_, calls)| *calls > 0),
        );
        let name = "etcd_server_learner_promote_successes";
        page.counter(name, "Learners promoted as the leader.", self.promoted);
        let name = "etcd_server_learner_promote_failures";
        let rows = self.not_promoted.iter().map(|(reason, count)| ([reason], *count));
        page.table(name, Kind::Counter, "Promotions that failed at this leader.", ["Reason"], rows);
        let name = "etcd_server_request_duration_seconds";
        if !self.durations.is_empty() {
            page.family(name, Kind::Histogram, "Time from a request to its reply.");
        }
        for ((is_ok, kind), histogram) in &self.durations {
            page.distribution(name, &[("success", &is_ok.to_string()), ("type", kind)], histogram);
        }
    }
}

/// etcd labels a failure with its internal error, which peers see and clients do not.
fn reason(error: &CallError) -> &str {
    match error.api() {
        Some(ApiError::MemberNotFound) => "membership: ID not found",
        Some(ApiError::NotLearner) => "membership: can only promote a learner member",
        _ => error.text(),
    }
}

fn peer_reason(error: &PeerCallError) -> &str {
    match error {
        PeerCallError::Refused { body, .. } | PeerCallError::Unreachable(body) => body,
    }
}

/// The `type` label of a request that etcd times: reads of keys, and proposals of normal entries.
fn timed_type(request: &Request) -> Option<&'static str> {
    Some(match request {
        Request::Txn(txn) if is_read_only(txn) => "ReadonlyTxn",
        Request::Compact(_) => "Compaction",
        Request::Range(_) => "Range",
        Request::Put(_) => "Put",
        Request::DeleteRange(_) => "DeleteRange",
        Request::Txn(_) => "Txn",
        Request::LeaseGrant(_) => "LeaseGrant",
        Request::LeaseRevoke(_) => "LeaseRevoke",
        Request::Alarm(_) => "Alarm",
        Request::Authenticate(_) => "Authenticate",
        Request::Auth(auth) => match **auth {
            AuthRequest::Enable(_) => "AuthEnable",
            AuthRequest::Disable(_) => "AuthDisable",
            AuthRequest::Status(_) => "AuthStatus",
            AuthRequest::UserAdd(_) => "AuthUserAdd",
            AuthRequest::UserGet(_) => "AuthUserGet",
            AuthRequest::UserList(_) => "AuthUserList",
            AuthRequest::UserDelete(_) => "AuthUserDelete",
            AuthRequest::UserChangePassword(_) => "AuthUserChangePassword",
            AuthRequest::UserGrantRole(_) => "AuthUserGrantRole",
            AuthRequest::UserRevokeRole(_) => "AuthUserRevokeRole",
            AuthRequest::RoleAdd(_) => "AuthRoleAdd",
            AuthRequest::RoleGet(_) => "AuthRoleGet",
            AuthRequest::RoleList(_) => "AuthRoleList",
            AuthRequest::RoleDelete(_) => "AuthRoleDelete",
            AuthRequest::RoleGrantPermission(_) => "AuthRoleGrantPermission",
            AuthRequest::RoleRevokePermission(_) => "AuthRoleRevokePermission",
        },
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_cannot_grow_or_break_the_page() {
        let mut requests = Requests::default();
        let invalid = ["\u{7f}".to_owned(), "1".repeat(1_000)];
        for version in invalid.into_iter().chain((0..100).map(|number| number.to_string())) {
            let mut tally = Tally::default();
            tally.count_call(false, || Some(version.as_bytes()));
            requests.collect(&tally);
        }
        assert_eq!(requests.by_version.len(), VERSIONS_MAX);
        let Started { unary, stream } = requests.by_version[UNKNOWN_VERSION];
        assert_eq!((unary, stream), (71, 0));
    }
}
