//! Peer requests other than raft messages. A member may have several URLs: if one is unreachable,
//! the next is tried, as in etcd.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::id::{CallId, MemberId};
use crate::member::Server;
use crate::member::io::{Output, Outputs, PeerAnswer, PeerCall, PeerCallError};

/// One attempt at a peer request.
#[derive(Debug)]
struct Attempt {
    /// The ID that the caller knows: that of the first attempt.
    known_as: CallId,
    call: PeerCall,
    untried: std::vec::IntoIter<String>,
}

/// The peer requests in flight.
#[derive(Debug)]
pub(in crate::member) struct Calls {
    next: u64,
    attempts: BTreeMap<CallId, Attempt>,
}

impl Calls {
    /// IDs below `next` were used by the bootstrap.
    pub(in crate::member) fn new(next: CallId) -> Calls {
        Calls { next: next.0, attempts: BTreeMap::new() }
    }
}

impl Server {
    /// Sends a request to a URL. The result arrives as `Input::PeerCallDone` with the returned ID.
    pub(in crate::member) fn call(
        &mut self,
        url: String,
        call: PeerCall,
        out: &mut Outputs,
    ) -> CallId {
        let id = CallId(self.calls.next);
        self.calls.next += 1;
        let dial = Duration::from_millis(1_000 + self.config.election_timeout_ms);
        let timeout = match call {
            PeerCall::Promote(..) | PeerCall::HashKv { .. } => self.request_timeout(),
            _ => dial,
        };
        out.push(Output::PeerCall { id, url, call, timeout });
        id
    }

    /// Sends a request to a member, unless it has no peer URL.
    pub(in crate::member) fn call_member(
        &mut self,
        peer: MemberId,
        call: PeerCall,
        out: &mut Outputs,
    ) -> Option<CallId> {
        let mut untried = self.state.membership.get(peer)?.peer_urls.clone().into_iter();
        let id = self.call(untried.next()?, call.clone(), out);
        self.calls.attempts.insert(id, Attempt { known_as: id, call, untried });
        Some(id)
    }

    /// Returns the call that this result completes, or `None` if it is retried at another URL.
    pub(super) fn call_ended(
        &mut self,
        id: CallId,
        result: &Result<PeerAnswer, PeerCallError>,
        out: &mut Outputs,
    ) -> Option<CallId> {
        let Some(mut attempt) = self.calls.attempts.remove(&id) else { return Some(id) };
        let (Err(PeerCallError::Unreachable(_)), Some(url)) = (result, attempt.untried.next())
        else {
            return Some(attempt.known_as);
        };
        let next = self.call(url, attempt.call.clone(), out);
        self.calls.attempts.insert(next, attempt);
        None
    }
}
