//! What a member tracks about leadership beyond raft's current state.

use std::time::Duration;

use crate::id::MemberId;
use crate::time::Monotonic;

/// How long after startup peer connections fast-forward the first election (contract-cluster.md,
/// section 4.2).
const FAST_FORWARD_WINDOW: Duration = Duration::from_secs(5);

/// The leader as of the last step, and the times of leadership changes.
#[derive(Debug)]
pub(in crate::member) struct Leadership {
    leader: Option<MemberId>,
    is_leading: bool,
    /// When this member last learned of a new leader.
    elected_at: Option<Monotonic>,
    leaderless_since: Option<Monotonic>,
    /// When this leader last noticed missed ticks, unless a quorum has confirmed it since.
    doubtful_since: Option<Monotonic>,
    /// Until when the first election may be started early. It is `None` once that is ruled out.
    fast_forward_until: Option<Monotonic>,
}

impl Leadership {
    pub fn new(now: Monotonic) -> Leadership {
        Leadership {
            leader: None,
            is_leading: false,
            elected_at: None,
            leaderless_since: Some(now),
            doubtful_since: None,
            fast_forward_until: Some(now.after(FAST_FORWARD_WINDOW)),
        }
    }

    /// Records whether this member leads. True if it has just stepped down.
    pub fn set_leading(&mut self, is_leading: bool) -> bool {
        std::mem::replace(&mut self.is_leading, is_leading) && !is_leading
    }

    /// Records the leader. True if it changed.
    pub fn set_leader(&mut self, leader: Option<MemberId>, now: Monotonic) -> bool {
        if leader == self.leader {
            return false;
        }
        self.leader = leader;
        self.doubtful_since = None;
        self.leaderless_since = leader.is_none().then_some(now);
        if leader.is_some() {
            self.elected_at = Some(now);
        }
        true
    }

    /// Whether the last leader was elected after `since`, by less than `span`.
    pub fn was_elected_within(&self, since: Monotonic, span: Duration) -> bool {
        self.elected_at.is_some_and(|elected| since < elected && elected.since(since) < span)
    }

    pub fn is_leaderless_for(&self, span: Duration, now: Monotonic) -> bool {
        self.leaderless_since.is_some_and(|since| now >= since.after(span))
    }

    /// Records that this leader has missed ticks, and so may have been deposed without knowing.
    pub fn doubt(&mut self, now: Monotonic) {
        self.doubtful_since = Some(now);
    }

    /// Clears the doubt if the confirmed read index was requested after the doubt arose.
    pub fn confirm(&mut self, requested: Monotonic) {
        self.doubtful_since.take_if(|since| *since <= requested);
    }

    /// Whether this leader must confirm that it leads before it touches leases.
    pub fn is_doubtful(&self) -> bool {
        self.doubtful_since.is_some()
    }

    /// Whether the first election may still be started early.
    pub fn may_fast_forward(&self, now: Monotonic) -> bool {
        self.fast_forward_until.is_some_and(|until| now <= until)
    }

    /// Prevents a second election from being started early.
    pub fn end_fast_forward(&mut self) {
        self.fast_forward_until = None;
    }
}
