//! Fails over between members as etcd's Go client does.
//!
//! That client sends only over connections that are ready, and reconnects in the background. It
//! retries a write only if the write was never sent, and a read after any `Unavailable` error.
//! Without keep-alives it does not notice a member that is paused or partitioned, and neither does
//! this module.

use std::time::Duration;

use detsim_record::{Call, MemberIndex, Outcome, Time};
use detsim_spec::errors::{CONNECTION_LOST, REFUSED, UNCONNECTED};
use litemap::LiteMap;

/// How long a client waits before it reconnects: gRPC's first backoff.
const RECONNECT: Duration = Duration::from_secs(1);
/// The pause before a request is tried again while no member is reachable.
pub const RETRY: Duration = Duration::from_millis(250);

/// How the simulated client says that a request was never sent.
const UNSENT: [&str; 2] = [REFUSED, UNCONNECTED];
/// Parts of the errors of a read that have the code `Unavailable`. An `Outcome` keeps only an
/// error's text.
const UNAVAILABLE: [&str; 4] =
    ["no leader", "leader changed", "request timed out", "server stopped"];

/// The members to which clients have no connection.
#[derive(Debug, Default)]
pub struct Failover {
    /// When each member is tried again. The time is `Time::NEVER` while an attempt is in flight.
    down: LiteMap<MemberIndex, Time>,
    /// Spreads the requests of members that are down over the others.
    turn: usize,
}

impl Failover {
    /// The member that gets a request for `wanted`; `None` if all are down. While `wanted` is down,
    /// each call moves on to the next of the members that are up.
    pub fn route(&mut self, wanted: MemberIndex, members: usize) -> Option<MemberIndex> {
        if !self.down.contains_key(&wanted) {
            return Some(wanted);
        }
        let up = Vec::from_iter(
            MemberIndex::below(members).filter(|member| !self.down.contains_key(member)),
        );
        self.turn += 1;
        up.get(self.turn.checked_rem(up.len())?).copied()
    }

    /// Marks the reconnection attempts that are due as in flight, and returns their members. The
    /// caller must make each attempt, and pass its outcome to [`Self::end_reconnect`].
    pub fn begin_reconnects(&mut self, now: Time) -> Vec<MemberIndex> {
        let mut due = Vec::new();
        for (member, at) in self.down.iter_mut().filter(|(_, at)| **at <= now) {
            *at = Time::NEVER;
            due.push(*member);
        }
        due
    }

    /// Handles the outcome of an attempt to reach a member that was down.
    pub fn end_reconnect(&mut self, member: MemberIndex, outcome: &Outcome, now: Time) {
        if outcome.is_ok() {
            self.down.remove(&member);
        } else {
            self.down.insert(member, now.after(RECONNECT));
        }
    }

    /// Notes from the outcome of a request whether its member is down.
    pub fn note_outcome(&mut self, member: MemberIndex, outcome: &Outcome, now: Time) {
        let (Outcome::Fail(text) | Outcome::Unknown(text)) = outcome else {
            self.down.remove(&member);
            return;
        };
        if is_unsent(text) || text == CONNECTION_LOST {
            self.down.entry(member).or_insert(now.after(RECONNECT));
        }
    }
}

/// Whether the client sends a request again after this outcome. It never does that for a watch,
/// which its workload reopens.
pub fn is_retried(call: &Call, outcome: &Outcome) -> bool {
    let (Outcome::Fail(text) | Outcome::Unknown(text)) = outcome else { return false };
    let is_unavailable =
        text == CONNECTION_LOST || UNAVAILABLE.iter().any(|error| text.contains(error));
    !matches!(call, Call::Watch(_)) && (is_unsent(text) || (call.is_read() && is_unavailable))
}

/// Whether an error says that the request was never sent.
fn is_unsent(text: &str) -> bool {
    UNSENT.iter().any(|error| text.contains(error))
}

#[cfg(test)]
mod tests {
    use detsim_record::{Body, Header, Put, Range, Reply};

    use super::*;

    #[test]
    fn a_member_is_avoided_from_a_lost_connection_until_it_answers() {
        let mut failover = Failover::default();
        let [n1, n2] = [0, 1].map(MemberIndex);
        let put = Call::Put(Put::default());
        let get = Call::Range(Range::default());
        let lost = Outcome::Unknown(CONNECTION_LOST.to_owned());
        assert!(!is_retried(&put, &lost), "it may have been applied");
        assert!(is_retried(&get, &Outcome::Fail(CONNECTION_LOST.to_owned())));
        failover.note_outcome(n1, &lost, Time::ZERO);
        assert_eq!((failover.route(n1, 2), failover.route(n1, 1)), (Some(n2), None));
        let later = Time::ZERO.after(RECONNECT);
        let reconnects = [Time::ZERO, later, later].map(|at| failover.begin_reconnects(at).len());
        assert_eq!(reconnects, [0, 1, 0]);
        let status = Outcome::Ok(Reply { header: Header::default(), body: Body::Compact });
        failover.end_reconnect(n1, &status, later);
        assert_eq!(failover.route(n1, 2), Some(n1));
    }
}
