//! The leader's background lease proposals: revocations of expired leases, and checkpoints of
//! remaining TTLs.

use crate::lease::{LeaseId, SCAN_INTERVAL, SCAN_LIMIT};
use crate::member::Server;
use crate::member::io::Outputs;
use crate::member::server::ReadWaiter;
use crate::planted::{Defect, Stash};
use crate::proto::etcdserverpb as pb;
use crate::state::Command;
use crate::time::{Monotonic, Now};

/// Leases per checkpoint entry.
const CHECKPOINTS_MAX: usize = 1_000;

/// The scan for expired leases.
#[derive(Debug, Default)]
pub(in crate::member) struct LeaseScan {
    next: Monotonic,
    /// The scan waits for a read index to confirm that this member is still the leader.
    is_confirming: bool,
    /// Leases that a planted defect revoked while leadership was unconfirmed.
    stale: Stash<Vec<LeaseId>>,
}

impl LeaseScan {
    /// Records that the read index request failed.
    pub fn unconfirmed(&mut self) {
        self.is_confirming = false;
    }
}

impl Server {
    pub(super) fn expiry_timers(&mut self, now: Now, out: &mut Outputs) {
        let is_due = self.state.lessor.next_expiry().is_some_and(|expiry| expiry <= now.monotonic);
        if is_due
            && now.monotonic >= self.maintenance.lease_scan.next
            && !self.maintenance.lease_scan.is_confirming
        {
            let is_reckless = self.config.defect().is(Defect::LeaseStaleRevoke);
            if self.leadership.is_doubtful() && !is_reckless {
                self.maintenance.lease_scan.is_confirming = true;
                self.register_read(ReadWaiter::LeaseScan, now, out);
            } else {
                self.lease_scan(now, out);
            }
        }
        if self.state.lessor.next_checkpoint().is_some_and(|at| at <= now.monotonic) {
            let due = self.state.lessor.due_checkpoints(now.monotonic, CHECKPOINTS_MAX);
            self.propose_checkpoint(&due);
        }
    }

    /// Proposes the revocation of expired leases. These proposals are never forwarded, so a deposed
    /// leader cannot revoke leases through its successor.
    pub(in crate::member) fn lease_scan(&mut self, now: Now, out: &mut Outputs) {
        self.maintenance.lease_scan.is_confirming = false;
        self.maintenance.lease_scan.next = now.monotonic.after(SCAN_INTERVAL);
        if !self.consensus.is_leader() {
            return;
        }
        let expired = self.state.lessor.expired(now.monotonic, SCAN_LIMIT);
        out.spend(expired.len() as u64);
        self.lease_counts.expired += expired.len() as u64;
        let is_reckless = self.config.defect().is(Defect::LeaseStaleRevoke);
        if is_reckless && self.leadership.is_doubtful() {
            self.maintenance.lease_scan.stale.update(|it| it.extend(&expired));
        }
        for id in expired {
            self.propose_revoke(id);
        }
    }

    fn propose_revoke(&mut self, id: LeaseId) {
        // If the proposal is dropped, the lease is due again after the request timeout.
        self.submit_unawaited(Command::LeaseRevoke(pb::LeaseRevokeRequest { id }));
    }

    /// Planted defect: forwards stale revocations to the new leader.
    pub(in crate::member) fn revoke_stale(&mut self) {
        for id in self.maintenance.lease_scan.stale.take() {
            self.propose_revoke(id);
        }
    }

    pub(super) fn propose_checkpoint(&mut self, checkpoints: &[(LeaseId, i64)]) {
        let is_deposed =
            !self.consensus.is_leader() && !self.config.defect().is(Defect::LeaseCkptAfterDemote);
        if is_deposed || checkpoints.is_empty() {
            return;
        }
        let checkpoints = checkpoints
            .iter()
            .map(|&(id, remaining_ttl)| pb::LeaseCheckpoint { id, remaining_ttl })
            .collect();
        self.submit_unawaited(Command::LeaseCheckpoint(pb::LeaseCheckpointRequest { checkpoints }));
    }

    pub(super) fn expiry_deadline(&self) -> Option<Monotonic> {
        let scan = self
            .state
            .lessor
            .next_expiry()
            .filter(|_| !self.maintenance.lease_scan.is_confirming)
            .map(|expiry| expiry.max(self.maintenance.lease_scan.next));
        scan.into_iter().chain(self.state.lessor.next_checkpoint()).min()
    }
}
