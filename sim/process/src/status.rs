//! What members say of themselves, asked by the harness outside the history.

use std::time::Duration;

use detcd::api::ApiError;
use detsim::world::{MemberStatus, WorldEvent};
use detsim_record::{Body, Call, MemberIndex, OpId, Outcome, PerMember};

use crate::{ProcessWorld, direct};

/// A member answers from memory or not at all.
const TIMEOUT: Duration = Duration::from_millis(250);
/// The errors that a serving member returns for missing or stale credentials.
const ASKS_WHO: [&str; 3] = [
    ApiError::UserEmpty.text(),
    ApiError::InvalidAuthToken.text(),
    ApiError::AuthRevisionOld.text(),
];

impl ProcessWorld {
    /// A member's status; `None` if it does not answer.
    pub(crate) fn ask_status(&mut self, member: MemberIndex) -> Option<MemberStatus> {
        let outcome = self.probe(member)?;
        let requested = &self.members[member];
        let (ready, identity) = (!requested.host.is_stopping(), requested.identity);
        let serving = MemberStatus { running: true, ready, identity, ..MemberStatus::default() };
        let reply = match outcome {
            Outcome::Ok(reply) => reply,
            Outcome::Fail(error) if ASKS_WHO.contains(&&*error) => return Some(serving),
            _ => return None,
        };
        let Body::Status { leader, raft_applied_index, .. } = reply.body else { return None };
        Some(MemberStatus {
            leader: self.index_of(leader),
            term: reply.header.raft_term,
            applied: raft_applied_index,
            revision: reply.header.revision,
            ..serving
        })
    }

    /// Calls Status on a running member, and notes its ID. Other operations go on meanwhile.
    fn probe(&mut self, member: MemberIndex) -> Option<Outcome> {
        let host = &self.members[member].host;
        if !host.is_running() || host.is_paused() {
            return None;
        }
        self.last_probe = OpId(self.last_probe.0 - 1);
        let probe = self.last_probe;
        self.clients.invoke(&mut self.sockets, probe, direct(member), &Call::Status, TIMEOUT);
        let is_answer =
            |it: &WorldEvent| matches!(it, WorldEvent::Completed { op, .. } if *op == probe);
        let at = loop {
            self.poll_clients(TIMEOUT);
            if let Some(at) = self.waiting.iter().rposition(is_answer) {
                break at;
            }
        };
        let Some(WorldEvent::Completed { outcome, .. }) = self.waiting.remove(at) else {
            unreachable!("it was found")
        };
        if let Outcome::Ok(reply) = &outcome {
            self.members[member].identity = Some(reply.header.member_id);
        }
        Some(outcome)
    }

    /// The index of the member with this ID, if any running member reports it.
    fn index_of(&mut self, identity: u64) -> Option<MemberIndex> {
        if identity == 0 {
            return None;
        }
        let known = |world: &ProcessWorld| {
            world.members.index_where(|member| member.identity == Some(identity))
        };
        known(self).or_else(|| {
            for member in self.members.indices() {
                if self.members[member].identity.is_none() {
                    self.probe(member);
                }
            }
            known(self)
        })
    }
}
