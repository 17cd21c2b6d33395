//! Questions to other members, beside raft's messages. A member may have several URLs: where nobody
//! answers at one, the next is asked, as etcd does.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Server;
use super::io::{Output, Outputs, PeerAnswer, PeerCall, PeerCallError};
use crate::id::{CallId, MemberId};

/// A question to a member.
#[derive(Debug)]
struct Attempt {
    /// By which its asker knows it: the id of the first attempt.
    known_as: CallId,
    call: PeerCall,
    untried: std::vec::IntoIter<String>,
}

/// The questions under way.
#[derive(Debug)]
pub(super) struct Calls {
    next: u64,
    attempts: BTreeMap<CallId, Attempt>,
}

impl Calls {
    /// Those before this one were made by the bootstrap.
    pub(super) fn new(next: CallId) -> Calls {
        Calls { next: next.0, attempts: BTreeMap::new() }
    }
}

impl Server {
    /// Asks at a URL; the answer comes as `Input::PeerCallDone` under the returned id.
    pub(super) fn call(&mut self, url: String, call: PeerCall, out: &mut Outputs) -> CallId {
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

    /// Asks a member, unless it has no address.
    pub(super) fn call_member(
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

    /// Which question this result ends; none while there is another URL to ask at.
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
