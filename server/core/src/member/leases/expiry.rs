//! The leader's background lease proposals: revocations of expired leases, and checkpoints of
//! remaining TTLs.

use crate::lease::{LeaseId, Lessor, SCAN_INTERVAL, SCAN_LIMIT};
use crate::member::io::Outputs;
use crate::member::part::waiters::ReadWaiter;
use crate::member::part::{Action, Facts};
use crate::planted::{Defect, Stash};
use crate::proto::etcdserverpb as pb;
use crate::state::Command;
use crate::time::Monotonic;

/// The maximum number of leases in one checkpoint entry: etcd's `maxLeaseCheckpointBatchSize`.
const CHECKPOINTS_MAX: usize = 1_000;

/// The scan for expired leases.
#[derive(Debug, Default)]
pub struct LeaseScan {
    /// The earliest time of the next scan.
    next: Monotonic,
    /// The scan waits for a read index to confirm that this member is still the leader.
    is_confirming: bool,
    /// Leases that a planted defect revoked while leadership was unconfirmed.
    stale: Stash<Vec<LeaseId>>,
    /// How many revocations the scans have proposed.
    pub revocations_proposed: u64,
}

impl LeaseScan {
    /// Records that the read index request failed.
    pub fn confirmation_failed(&mut self) {
        assert!(self.is_confirming, "the scan asked for the read index");
        self.is_confirming = false;
    }

    /// Scans for expired leases and proposes checkpoints, if either is due.
    pub fn timer(&mut self, facts: &Facts, lessor: &mut Lessor, out: &mut Outputs) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.scan_at(lessor).is_some_and(|at| at <= facts.now) {
            // A leader that has missed ticks may have been deposed, and the leases renewed at its
            // successor. It scans only once a quorum has confirmed a read index.
            if facts.is_doubtful && !facts.defect.is(Defect::LeaseStaleRevoke) {
                self.is_confirming = true;
                actions.push(Action::Read(ReadWaiter::LeaseScan));
            } else {
                actions = self.scan(facts, lessor, out);
            }
        }
        if lessor.next_checkpoint().is_some_and(|at| at <= facts.now) {
            actions.extend(checkpoint(
                &lessor.take_due_checkpoints(facts.now, CHECKPOINTS_MAX),
                facts,
            ));
        }
        actions
    }

    /// Proposes the revocation of expired leases. These proposals are never forwarded, so a deposed
    /// leader cannot revoke leases through its successor.
    pub fn scan(&mut self, facts: &Facts, lessor: &mut Lessor, out: &mut Outputs) -> Vec<Action> {
        self.is_confirming = false;
        self.next = facts.now.after(SCAN_INTERVAL);
        if !facts.is_leader {
            return Vec::new();
        }
        let expired = lessor.take_expired(facts.now, SCAN_LIMIT);
        assert!(expired.len() <= SCAN_LIMIT, "a scan revokes a bounded number of leases");
        out.spend(expired.len() as u64);
        self.revocations_proposed += expired.len() as u64;
        if facts.defect.is(Defect::LeaseStaleRevoke) && facts.is_doubtful {
            self.stale.update(|stale| stale.extend(&expired));
        }
        expired.into_iter().map(revoke).collect()
    }

    /// Planted defect: forwards stale revocations to the new leader.
    pub fn revoke_stale(&mut self) -> Vec<Action> {
        self.stale.take().into_iter().map(revoke).collect()
    }

    /// When the next scan is due; `None` if no lease can expire or a read index is awaited.
    fn scan_at(&self, lessor: &Lessor) -> Option<Monotonic> {
        if self.is_confirming {
            return None;
        }
        lessor.next_expiry().map(|expiry| expiry.max(self.next))
    }

    pub fn next_deadline(&self, lessor: &Lessor) -> Option<Monotonic> {
        self.scan_at(lessor).into_iter().chain(lessor.next_checkpoint()).min()
    }
}

/// Proposes a lease's revocation. If the proposal is dropped, the lease is due again after the
/// request timeout.
fn revoke(id: LeaseId) -> Action {
    Action::Submit(Command::LeaseRevoke(pb::LeaseRevokeRequest { id }), None)
}

/// Proposes to record the remaining TTLs of leases, if this member is the leader.
pub(super) fn checkpoint(checkpoints: &[(LeaseId, i64)], facts: &Facts) -> Option<Action> {
    let is_deposed = !facts.is_leader && !facts.defect.is(Defect::LeaseCkptAfterDemote);
    if is_deposed || checkpoints.is_empty() {
        return None;
    }
    let checkpoints = checkpoints
        .iter()
        .map(|&(id, remaining_ttl)| pb::LeaseCheckpoint { id, remaining_ttl })
        .collect();
    Some(Action::Submit(Command::LeaseCheckpoint(pb::LeaseCheckpointRequest { checkpoints }), None))
}
