//! Corruption checks: once before a member serves, and periodically on the leader
//! (contract-cluster.md, section 8.6).
//!
//! Each check compares all members' hashes of the key space at a revision. A member that does not
//! respond is not blamed. The leader raises a CORRUPT alarm on a mismatch; nothing is repaired.

mod compact;
mod initial;
mod periodic;
mod survey;

pub(in crate::member) use compact::CompactCheck;
pub(in crate::member) use initial::{InitialCheck, Progress};
pub(in crate::member) use periodic::PeriodicCheck;

use self::survey::PeerPoll;
use crate::id::{CallId, MemberId};
use crate::member::Server;
use crate::member::io::{Outputs, PeerAnswer, PeerCallError};
use crate::member::server::ProposalWaiter;
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::time::Now;

impl Server {
    /// Creates a poll of all peers for their hash at `revision`.
    fn survey(&self, revision: i64) -> PeerPoll {
        PeerPoll::new(revision, self.identity, self.state.membership.members())
    }

    /// Sends a poll's next request. Returns false when the poll is complete.
    fn ask_next(&mut self, survey: &mut PeerPoll, out: &mut Outputs) -> bool {
        let Some(url) = survey.next_url() else { return false };
        let question = survey.question();
        survey.call_sent(self.call(url, question, out));
        true
    }

    /// Handles a peer's response. Returns whether it belonged to one of the checks.
    pub(in crate::member) fn corruption_answer(
        &mut self,
        call: CallId,
        result: &Result<PeerAnswer, PeerCallError>,
        now: Now,
        out: &mut Outputs,
    ) -> bool {
        if self.maintenance.periodic.survey().is_some_and(|survey| survey.awaits(call)) {
            self.periodic_answer(result, now, out);
            return true;
        }
        if self.maintenance.compact.survey().is_some_and(|survey| survey.awaits(call)) {
            self.compact_check_answer(result, now, out);
            return true;
        }
        false
    }

    /// Proposes a CORRUPT alarm for a member, without waiting for the result.
    fn raise_corrupt(&mut self, member: MemberId, now: Now, out: &mut Outputs) {
        let is_nameless = self.config.defect().is(Defect::AlarmZeroId);
        let member = if is_nameless { MemberId(0) } else { member };
        self.raise_alarm(member, pb::AlarmType::Corrupt, ProposalWaiter::Unawaited, now, out);
    }
}
