//! Peer requests other than raft messages. A member may have several URLs: if one is unreachable,
//! the next is tried, as in etcd.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::config::Config;
use crate::id::CallId;
use crate::member::io::{Output, Outputs, PeerCall, PeerCallError, PeerResult};
use crate::membership::MemberInfo;

/// The HTTP statuses with which etcd refuses a peer's request.
pub mod status {
    pub const BAD_REQUEST: u16 = 400;
    pub const NOT_FOUND: u16 = 404;
    pub const REQUEST_TIMEOUT: u16 = 408;
    pub const PRECONDITION_FAILED: u16 = 412;
    pub const INTERNAL_ERROR: u16 = 500;
}

/// One attempt at a peer request.
#[derive(Debug)]
struct Attempt {
    /// The ID of the first attempt, which is the ID that the caller knows.
    known_as: CallId,
    call: PeerCall,
    untried: std::vec::IntoIter<String>,
}

/// The peer requests in flight.
#[derive(Debug)]
pub struct Calls {
    next: u64,
    dial_timeout: Duration,
    request_timeout: Duration,
    attempts: BTreeMap<CallId, Attempt>,
}

impl Calls {
    /// IDs below `next` were used by the bootstrap.
    pub fn new(next: CallId, config: &Config) -> Calls {
        let dial_timeout = config.dial_timeout();
        let request_timeout = config.request_timeout();
        Calls { next: next.0, dial_timeout, request_timeout, attempts: BTreeMap::new() }
    }

    /// Sends a request to a URL. The result arrives as `Input::PeerCallDone` with the returned ID.
    pub fn call(&mut self, url: String, call: PeerCall, out: &mut Outputs) -> CallId {
        let id = CallId(self.next);
        self.next += 1;
        let timeout = match call {
            PeerCall::Promote(..) | PeerCall::HashKv { .. } => self.request_timeout,
            _ => self.dial_timeout,
        };
        out.push(Output::PeerCall { id, url, call, timeout });
        id
    }

    /// Sends a request to a member, unless it has no peer URL. Each result must be passed to
    /// `call_ended`, which tries the next URL.
    pub fn call_member(
        &mut self,
        peer: &MemberInfo,
        call: PeerCall,
        out: &mut Outputs,
    ) -> Option<CallId> {
        let mut untried = peer.peer_urls.clone().into_iter();
        let id = self.call(untried.next()?, call.clone(), out);
        self.attempts.insert(id, Attempt { known_as: id, call, untried });
        Some(id)
    }

    /// Returns the call that this result completes, or `None` if it is retried at another URL.
    pub fn call_ended(
        &mut self,
        id: CallId,
        result: &PeerResult,
        out: &mut Outputs,
    ) -> Option<CallId> {
        let Some(mut attempt) = self.attempts.remove(&id) else { return Some(id) };
        if let Err(PeerCallError::Unreachable(_)) = result
            && let Some(url) = attempt.untried.next()
        {
            let retry = self.call(url, attempt.call.clone(), out);
            self.attempts.insert(retry, attempt);
            return None;
        }
        Some(attempt.known_as)
    }
}

/// The output that refuses a peer's request with an HTTP status and a text.
pub fn peer_refusal(id: CallId, status: u16, text: &str) -> Output {
    Output::PeerAnswer { id, result: Err(PeerCallError::Refused { status, body: text.to_owned() }) }
}
