//! The lessor: a member's table of leases, as in etcd.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use super::{
    CHECKPOINT_INTERVAL, CheckpointStorage, LeaseId, LessorConfig, RenewError, SPREAD_LEASES_MIN,
    SPREAD_PER_SECOND, TimeToLive,
};
use crate::api::ApiError;
use crate::api::check::TTL_SECONDS_MAX;
use crate::digest::{Digest, Part};
use crate::planted::{Defect, Planted};
use crate::time::Monotonic;

/// All leases of a member.
#[derive(Debug)]
pub struct Lessor {
    config: LessorConfig,
    defect: Planted,
    is_primary: bool,
    leases: BTreeMap<LeaseId, Lease>,
    /// When to check each lease for expiry. Empty unless primary.
    expiry_queue: BTreeSet<(Monotonic, LeaseId)>,
    /// When to checkpoint each lease; empty unless primary.
    checkpoints: BTreeSet<(Monotonic, LeaseId)>,
    /// Sum of the digests of all leases.
    digest: u64,
}

#[derive(Debug)]
struct Lease {
    ttl_seconds: i64,
    /// The checkpointed remaining TTL; 0 for none.
    remaining_seconds: i64,
    /// The checkpointed remaining TTL in the database, which survives a restart.
    stored_remaining_seconds: i64,
    keys: BTreeSet<Bytes>,
    deadline: Option<Deadline>,
    /// When the lease's next checkpoint is due, if it is in `Lessor::checkpoints`.
    checkpoint: Option<Monotonic>,
}

/// The primary's unreplicated state for a lease.
#[derive(Clone, Copy, Debug)]
struct Deadline {
    expiry: Monotonic,
    /// Set once `take_expired` has reported the lease: when it is reported again, unless it is
    /// revoked first.
    retry_at: Option<Monotonic>,
}

impl Deadline {
    /// The time under which the lease is in `Lessor::expiry_queue`.
    fn check_at(self) -> Monotonic {
        self.retry_at.unwrap_or(self.expiry)
    }
}

impl Lease {
    /// The TTL that the lease starts with when the lessor becomes primary.
    fn remaining(&self) -> Duration {
        seconds(if self.remaining_seconds > 0 { self.remaining_seconds } else { self.ttl_seconds })
    }

    fn digest(&self, id: LeaseId) -> u64 {
        // The TTL is left out, because each member raises it to its own configured minimum.
        Digest::of(Part::Lease).i64(id).i64(self.stored_remaining_seconds).finish()
    }
}

/// Converts a TTL. A negative one, which only a damaged database holds, has already run out.
fn seconds(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

/// Sorts expiries, and delays each to at least a second after the one that is `SPREAD_PER_SECOND`
/// places earlier.
fn spread(expiries: &mut [(Monotonic, LeaseId)]) {
    expiries.sort_unstable();
    for later in SPREAD_PER_SECOND..expiries.len() {
        let (earlier, _) = expiries[later - SPREAD_PER_SECOND];
        let (expiry, _) = &mut expiries[later];
        *expiry = earlier.after(Duration::from_secs(1)).max(*expiry);
    }
}

impl Lessor {
    /// No leases, not primary.
    pub fn new(config: LessorConfig) -> Lessor {
        Lessor {
            config,
            defect: Planted::NONE,
            is_primary: false,
            leases: BTreeMap::new(),
            expiry_queue: BTreeSet::new(),
            checkpoints: BTreeSet::new(),
            digest: 0,
        }
    }

    /// Enables a planted defect.
    pub fn with_defect(self, defect: Planted) -> Lessor {
        Lessor { defect, ..self }
    }

    /// Grants a lease and returns its TTL, which may have been raised to the minimum. `id` is
    /// chosen before the grant is proposed.
    ///
    /// # Errors
    ///
    /// If `id` is 0 or taken, or the TTL exceeds `TTL_SECONDS_MAX`.
    pub fn grant(&mut self, id: LeaseId, ttl: i64, now: Monotonic) -> Result<i64, ApiError> {
        if id == 0 {
            return Err(ApiError::LeaseNotFound);
        }
        if ttl > TTL_SECONDS_MAX {
            return Err(ApiError::LeaseTtlTooLarge);
        }
        if self.leases.contains_key(&id) {
            return Err(ApiError::LeaseExists);
        }
        let ttl_seconds = self.insert(id, ttl, 0);
        if self.is_primary {
            self.set_expiry(id, now.after(seconds(ttl_seconds)));
            self.schedule_checkpoint(id, now);
        }
        Ok(ttl_seconds)
    }

    /// Restores a lease from the `lease` bucket. Leases are restored before keys.
    pub fn restore_lease(&mut self, id: LeaseId, ttl_seconds: i64, remaining_seconds: i64) {
        assert!(!self.is_primary, "a lessor is restored before it is promoted");
        self.insert(id, ttl_seconds, remaining_seconds);
    }

    /// Adds a lease without a deadline. Returns its TTL, raised to the minimum.
    fn insert(&mut self, id: LeaseId, ttl_seconds: i64, remaining_seconds: i64) -> i64 {
        let ttl_seconds = ttl_seconds.max(self.config.ttl_seconds_min);
        let lease = Lease {
            ttl_seconds,
            remaining_seconds,
            stored_remaining_seconds: remaining_seconds,
            keys: BTreeSet::new(),
            deadline: None,
            checkpoint: None,
        };
        self.digest = self.digest.wrapping_add(lease.digest(id));
        self.leases.insert(id, lease);
        ttl_seconds
    }

    /// Whether there is such a lease.
    pub fn exists(&self, id: LeaseId) -> bool {
        self.leases.contains_key(&id)
    }

    /// Removes a lease and returns its keys, ascending.
    ///
    /// # Errors
    ///
    /// `LeaseNotFound` if there is no such lease.
    pub fn revoke(&mut self, id: LeaseId) -> Result<Vec<Bytes>, ApiError> {
        let lease = self.leases.remove(&id).ok_or(ApiError::LeaseNotFound)?;
        self.digest = self.digest.wrapping_sub(lease.digest(id));
        assert_eq!(lease.deadline.is_some(), self.is_primary, "only the primary has deadlines");
        if let Some(deadline) = lease.deadline {
            let was_queued = self.expiry_queue.remove(&(deadline.check_at(), id));
            assert!(was_queued, "every deadline is in the expiry queue");
        }
        if let Some(due) = lease.checkpoint {
            let was_queued = self.checkpoints.remove(&(due, id));
            assert!(was_queued, "every scheduled checkpoint is queued");
        }
        Ok(lease.keys.into_iter().collect())
    }

    /// Attaches a key to a lease that exists. The caller detaches it from another first: a key
    /// belongs to at most one lease.
    pub fn attach(&mut self, id: LeaseId, key: &Bytes) {
        let lease = self.leases.get_mut(&id).expect("a lease exists when keys are attached");
        lease.keys.insert(key.clone());
    }

    /// Detaches a key from a lease, if that still exists.
    pub fn detach(&mut self, id: LeaseId, key: &[u8]) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.keys.remove(key);
        }
    }

    /// Extends a lease by its granted TTL, which it returns in seconds.
    ///
    /// # Errors
    ///
    /// If this lessor is not the primary, or the lease is unknown or has expired.
    pub fn renew(&mut self, id: LeaseId, now: Monotonic) -> Result<i64, RenewError> {
        if !self.is_primary {
            return Err(RenewError::NotPrimary);
        }
        let lease = self.leases.get(&id).ok_or(RenewError::NotFound)?;
        let expiry = lease.deadline.expect("the primary has deadlines").expiry;
        if expiry <= now && !self.defect.is(Defect::LeaseRenewExpired) {
            return Err(RenewError::Expired);
        }
        let ttl_seconds = lease.ttl_seconds;
        self.set_expiry(id, now.after(seconds(ttl_seconds)));
        Ok(ttl_seconds)
    }

    /// Whether the lease has a checkpoint that a renewal must first clear, by checkpointing 0. A
    /// later primary would otherwise start from the TTL that remained before the renewal.
    pub fn must_clear_checkpoint(&self, id: LeaseId, now: Monotonic) -> bool {
        let Some(lease) = self.leases.get(&id) else { return false };
        let is_alive = lease.deadline.is_some_and(|deadline| deadline.expiry > now);
        self.is_primary && self.config.checkpoint && lease.remaining_seconds > 0 && is_alive
    }

    /// How long a lease has to live; none if there is no such lease or this is not the primary.
    pub fn time_to_live(&self, id: LeaseId, now: Monotonic) -> Option<TimeToLive> {
        let lease = self.leases.get(&id)?;
        let left = lease.deadline?.expiry.since(now);
        Some(TimeToLive { ttl_seconds: left.as_secs() as i64, granted_seconds: lease.ttl_seconds })
    }

    /// The keys of a lease, ascending.
    pub fn keys(&self, id: LeaseId) -> Vec<Bytes> {
        self.key_set(id).into_iter().flatten().cloned().collect()
    }

    /// The keys of a lease, if it exists.
    pub fn key_set(&self, id: LeaseId) -> Option<&BTreeSet<Bytes>> {
        self.leases.get(&id).map(|lease| &lease.keys)
    }

    /// The keys of each lease.
    pub fn key_sets(&self) -> impl ExactSizeIterator<Item = &BTreeSet<Bytes>> {
        self.leases.values().map(|lease| &lease.keys)
    }

    /// How many keys a lease has; 0 if there is no such lease.
    pub fn key_count(&self, id: LeaseId) -> usize {
        self.key_set(id).map_or(0, BTreeSet::len)
    }

    /// A lessor that knows only which of these leases exist, without their TTLs and keys. A worker
    /// that runs a large write outside the step checks the write's leases against it.
    pub fn excerpt(&self, ids: impl IntoIterator<Item = LeaseId>) -> Lessor {
        let mut excerpt = Lessor::new(self.config);
        for id in ids {
            if self.exists(id) {
                excerpt.restore_lease(id, 0, 0);
            }
        }
        excerpt
    }

    /// All ids, ascending.
    pub fn leases(&self) -> Vec<LeaseId> {
        self.leases.keys().copied().collect()
    }

    /// The granted TTL and the checkpointed remaining TTL (0 for none), as stored in the `lease`
    /// bucket.
    pub fn stored(&self, id: LeaseId) -> Option<(i64, i64)> {
        self.leases.get(&id).map(|lease| (lease.ttl_seconds, lease.stored_remaining_seconds))
    }

    /// Makes this lessor the primary. Each lease expires after its remaining TTL plus `extend`, or
    /// later if too many would expire within one second.
    ///
    /// A leader calls this again at each empty entry, such as a refused membership change. A lease
    /// whose revocation is already proposed stays expired, because a renewal would otherwise
    /// succeed just before the lease is revoked.
    pub fn promote(&mut self, now: Monotonic, extend: Duration) {
        let mut reported = Vec::new();
        let mut expiries = Vec::new();
        for (&id, lease) in &self.leases {
            if let Some(deadline) = lease.deadline
                && deadline.retry_at.is_some()
            {
                reported.push((id, deadline));
            }
            expiries.push((now.after(extend.saturating_add(lease.remaining())), id));
        }
        if expiries.len() >= SPREAD_LEASES_MIN {
            spread(&mut expiries);
        }
        self.demote();
        self.is_primary = true;
        for (expiry, id) in expiries {
            self.set_expiry(id, expiry);
            self.schedule_checkpoint(id, now);
        }
        for (id, deadline) in reported {
            self.set_deadline(id, deadline);
        }
    }

    /// Steps down as primary and clears all deadlines.
    pub fn demote(&mut self) {
        self.is_primary = false;
        self.expiry_queue.clear();
        self.checkpoints.clear();
        for lease in self.leases.values_mut() {
            lease.deadline = None;
            lease.checkpoint = None;
        }
    }

    /// Whether this lessor is the primary, which expires leases.
    pub fn is_primary(&self) -> bool {
        self.is_primary
    }

    fn set_expiry(&mut self, id: LeaseId, expiry: Monotonic) {
        self.set_deadline(id, Deadline { expiry, retry_at: None });
    }

    fn set_deadline(&mut self, id: LeaseId, deadline: Deadline) {
        assert!(self.is_primary, "only the primary has deadlines");
        let lease = self.leases.get_mut(&id).expect("deadlines are set for leases that exist");
        if let Some(old) = lease.deadline.replace(deadline)
            && !self.defect.is(Defect::LeaseQueueGrows)
        {
            let was_queued = self.expiry_queue.remove(&(old.check_at(), id));
            assert!(was_queued, "every deadline is in the expiry queue");
        }
        self.expiry_queue.insert((deadline.check_at(), id));
    }

    /// Takes up to `limit` expired leases in order of expiry; each is due again after the retry
    /// interval, unless it is revoked. None unless primary.
    pub fn take_expired(&mut self, now: Monotonic, limit: usize) -> Vec<LeaseId> {
        if self.defect.is(Defect::LeaseQueueGrows) {
            // The planted defect leaves superseded deadlines queued. They are dropped when they
            // are due, so that it wastes memory but expires no lease early.
            let Lessor { expiry_queue, leases, .. } = self;
            expiry_queue.retain(|(check_at, id)| {
                let own = leases.get(id).and_then(|lease| lease.deadline);
                *check_at > now || own.is_some_and(|deadline| deadline.check_at() == *check_at)
            });
        }
        let deadlines = if self.is_primary { self.leases.len() } else { 0 };
        assert!(
            self.expiry_queue.len() == deadlines || self.defect.is(Defect::LeaseQueueGrows),
            "the expiry queue has each of the primary's leases once"
        );
        let due = self.expiry_queue.iter().take_while(|(check_at, _)| *check_at <= now).take(limit);
        let ids: Vec<LeaseId> = due.map(|(_, id)| *id).collect();
        for id in &ids {
            let deadline = self.leases[id].deadline.expect("a queued lease has a deadline");
            let retry_at = Some(now.after(self.config.retry));
            self.set_deadline(*id, Deadline { retry_at, ..deadline });
        }
        ids
    }

    /// The number of leases.
    pub fn lease_count(&self) -> usize {
        self.leases.len()
    }

    /// The length of the expiry queue.
    pub fn timer_count(&self) -> usize {
        self.expiry_queue.len()
    }

    /// When the next lease expires or is reported again; none unless primary.
    pub fn next_expiry(&self) -> Option<Monotonic> {
        self.expiry_queue.first().map(|(check_at, _)| *check_at)
    }

    fn schedule_checkpoint(&mut self, id: LeaseId, now: Monotonic) {
        assert!(self.is_primary, "only the primary schedules checkpoints");
        if !self.config.checkpoint {
            return;
        }
        let lease = self.leases.get_mut(&id).expect("checkpoints are scheduled for known leases");
        if lease.remaining() <= CHECKPOINT_INTERVAL {
            return;
        }
        let due = now.after(CHECKPOINT_INTERVAL);
        if let Some(old) = lease.checkpoint.replace(due) {
            self.checkpoints.remove(&(old, id));
        }
        self.checkpoints.insert((due, id));
    }

    /// Takes up to `limit` leases whose remaining TTL (in seconds, rounded up) must be
    /// checkpointed. Applying the checkpoint schedules the next one.
    pub fn take_due_checkpoints(&mut self, now: Monotonic, limit: usize) -> Vec<(LeaseId, i64)> {
        let mut due = Vec::new();
        while due.len() < limit
            && let Some(&(when, id)) = self.checkpoints.first()
            && when <= now
        {
            self.checkpoints.pop_first();
            let lease = self.leases.get_mut(&id).expect("a revoked lease has no checkpoint");
            let scheduled = lease.checkpoint.take();
            assert_eq!(scheduled, Some(when), "a lease has one checkpoint queued, its latest");
            let expiry = lease.deadline.expect("the primary has deadlines").expiry;
            let left = expiry.since(now).as_nanos().div_ceil(1_000_000_000) as i64;
            if left >= lease.ttl_seconds {
                // The lease was just renewed, so there is nothing to checkpoint yet.
                self.schedule_checkpoint(id, now);
            } else if left > 0 {
                due.push((id, left));
            }
        }
        due
    }

    /// When the next checkpoint is due; none unless primary.
    pub fn next_checkpoint(&self) -> Option<Monotonic> {
        self.checkpoints.first().map(|(due, _)| *due)
    }

    /// Applies a checkpoint: the remaining TTL with which a later primary starts; 0 clears it.
    /// Unknown leases are ignored.
    pub fn set_checkpoint(
        &mut self,
        id: LeaseId,
        remaining_seconds: i64,
        storage: CheckpointStorage,
        now: Monotonic,
    ) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        let before = lease.digest(id);
        lease.remaining_seconds = remaining_seconds;
        if storage == CheckpointStorage::InDatabase {
            lease.stored_remaining_seconds = remaining_seconds;
        }
        let after = lease.digest(id);
        self.digest = self.digest.wrapping_sub(before).wrapping_add(after);
        if self.is_primary {
            self.schedule_checkpoint(id, now);
        }
    }

    /// Digest of the replicated lease state. Attached keys are left out, because the store's digest
    /// covers each key's lease.
    pub fn digest(&self) -> u64 {
        self.digest
    }
}
