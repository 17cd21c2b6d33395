//! Asks members for their status. These calls are not part of the history. If a member refuses
//! because authentication is on, its leader and term are read from its log.

use std::time::Duration;

use detcd::api::ApiError;
use detcd::member::io::Credentials;
use detsim_record::{Body, Call, MemberIndex, OpId, Outcome, PerMember, Reply};
use detsim_servers::log;
use detsim_world::{MemberStatus, World};

use crate::{Member, ProcessWorld, direct_endpoint};

/// How long the runner waits for a status. It is short, because a healthy member responds from
/// memory, and no client sends a request meanwhile.
const PATIENCE: Duration = Duration::from_millis(250);
/// The timeout of a status call. The member is not asked again while the call is open: the runner
/// may ask after every event, and would hold up the clients each time.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The leader's ID in the status of a member that has none.
const NO_LEADER: u64 = 0;
/// The errors that a serving member returns for missing, stale or insufficient credentials.
const REFUSALS: [&str; 4] = [
    ApiError::UserEmpty.text(),
    ApiError::InvalidAuthToken.text(),
    ApiError::AuthRevisionOld.text(),
    ApiError::PermissionDenied.text(),
];

/// The state of the latest Status call to a member.
#[derive(Debug, PartialEq)]
pub(crate) enum Probe {
    Unsent,
    Open(OpId),
    Ended(Outcome),
}

impl ProcessWorld {
    /// A member's status. Returns `None` if `probe` does not ask the member, or if the call fails
    /// for another reason than authentication. If authentication refuses the call, the revision and
    /// the applied index are unknown, and stay 0.
    pub(crate) fn ask_status(&mut self, member: MemberIndex) -> Option<MemberStatus> {
        let mut status = MemberStatus { running: true, ..MemberStatus::default() };
        let leader = match self.probe(member)? {
            Outcome::Ok(Reply {
                header,
                body: Body::Status { leader, raft_applied_index, .. },
            }) => {
                status.term = header.raft_term;
                status.revision = header.revision;
                status.applied = raft_applied_index;
                leader
            }
            Outcome::Fail(error) if REFUSALS.contains(&&*error) => {
                match log::last_role(&self.members[member].host.log(), member) {
                    Some(logged) => {
                        status.term = logged.term;
                        logged.leader
                    }
                    None => NO_LEADER,
                }
            }
            _ => return None,
        };
        status.ready = !self.members[member].host.is_stopping;
        status.identity = self.members[member].identity;
        Some(MemberStatus { leader: self.index_of(leader), ..status })
    }

    /// Calls Status on a running member, and notes its ID. Other operations go on meanwhile.
    /// Returns `None` without a call if the host is down, paused or an application's, or if the
    /// member has logged its own removal. Also returns `None` if the member does not answer.
    fn probe(&mut self, member: MemberIndex) -> Option<Outcome> {
        let Member { host, app, .. } = &mut self.members[member];
        if !host.is_running() || host.is_paused || app.is_some() || host.has_logged_own_removal() {
            return None;
        }
        if self.is_silent(member) {
            return None;
        }
        let mut outcome = self.call_status(member);
        if outcome.is_none() && matches!(self.clients.credentials, Credentials::Token(_)) {
            // A request with an outdated token may hang, so try once more without the token.
            let token = std::mem::replace(&mut self.clients.credentials, Credentials::None);
            outcome = self.call_status(member);
            self.clients.credentials = token;
        }
        let probed = &mut self.members[member];
        probed.identity = match &outcome {
            Some(Outcome::Ok(reply)) => Some(reply.header.member_id),
            _ if probed.identity.is_some() => probed.identity,
            _ => log::last_role(&probed.host.log(), member).map(|role| role.identity),
        };
        outcome
    }

    /// Whether the member has still not answered a call that was given up on.
    fn is_silent(&mut self, member: MemberIndex) -> bool {
        let is_open = |world: &Self| matches!(world.members[member].probe, Probe::Open(_));
        if is_open(self) {
            self.poll_clients(Duration::ZERO);
        }
        is_open(self)
    }

    /// Sends a Status request and waits for its outcome. Other events stay queued for the runner.
    /// Returns `None`, and leaves the call open, if that takes longer than `PATIENCE`.
    fn call_status(&mut self, member: MemberIndex) -> Option<Outcome> {
        // Probes count down from the largest ID, so that they do not collide with the runner's IDs.
        self.last_probe.0 -= 1;
        self.members[member].probe = Probe::Open(self.last_probe);
        let endpoint = direct_endpoint(member);
        self.clients.invoke(&mut self.sockets, self.last_probe, endpoint, &Call::Status, TIMEOUT);
        let until = self.now().after(PATIENCE);
        loop {
            // Poll once more after the deadline, in case this thread was the late one.
            let left = until.since(self.now());
            self.poll_clients(left);
            if let Probe::Ended(outcome) = &self.members[member].probe {
                return Some(outcome.clone());
            }
            if left.is_zero() {
                return None;
            }
        }
    }

    /// Keeps the outcome of a Status call, unless its member has got a later one.
    pub(crate) fn end_probe(&mut self, op: OpId, outcome: Outcome) {
        if let Some(member) = self.members.index_where(|member| member.probe == Probe::Open(op)) {
            self.members[member].probe = Probe::Ended(outcome);
        }
    }

    /// The index of the member with this ID. If no member is known to have it, this asks the
    /// members whose IDs are still unknown.
    fn index_of(&mut self, identity: u64) -> Option<MemberIndex> {
        if identity == NO_LEADER {
            return None;
        }
        let known = |world: &ProcessWorld| {
            world.members.index_where(|member| member.identity == Some(identity))
        };
        if known(self).is_none() {
            for member in self.members.indices() {
                if self.members[member].identity.is_none() {
                    self.probe(member);
                }
            }
        }
        known(self)
    }
}
