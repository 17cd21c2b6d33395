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

use crate::id::MemberId;
use crate::member::part::waiters::ProposalWaiter;
use crate::member::part::{Action, Facts};
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;

/// Proposes a CORRUPT alarm for a member, without waiting for the result.
fn raise_corrupt(member: MemberId, facts: &Facts) -> Action {
    let member = if facts.defect.is(Defect::AlarmZeroId) { MemberId(0) } else { member };
    Action::alarm(member, pb::AlarmType::Corrupt, ProposalWaiter::Unawaited)
}
