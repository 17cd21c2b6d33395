//! The lifecycle of one lease, generated in advance as steps and delays. Failures may end it early.

use std::collections::VecDeque;

use detsim_kernel::seed::{Draw, Stream};
use detsim_record::Blob;

use crate::workload::draw_ttl_s;
use crate::workload::pool::Pool;

/// How long a slot waits before a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    /// The usual pause between operations.
    Short,
    /// About a third of the TTL, which is how often etcd's client renews a lease.
    ThirdOfTtl,
    /// About the TTL, so that the step races with the expiry.
    NearExpiry,
    /// Until the lease should have expired, or a little longer.
    PastExpiry,
}

/// A step's action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Act {
    /// Grants the lease. With `is_automatic`, the server chooses its ID.
    Grant {
        ttl_s: i64,
        is_automatic: bool,
    },
    /// Grants a second lease, to move keys to.
    GrantSecond {
        ttl_s: i64,
    },
    /// Grants the same ID again, which is refused while the lease exists.
    GrantAgain,
    Attach(Blob),
    /// Attaches the keys in one transaction.
    AttachAll(Vec<Blob>),
    /// Puts the key without a lease.
    Detach(Blob),
    /// Puts the key with the second lease, or else with any slot's.
    Move(Blob),
    /// Puts the key with `ignore_lease`.
    Retain(Blob),
    Delete(Blob),
    Renew,
    /// Reads the lease's TTL, and optionally its keys.
    TimeToLive {
        with_keys: bool,
    },
    /// Lists all leases.
    List,
    /// Reads all keys of the slot.
    Read,
    Revoke,
    RevokeSecond,
}

/// One step of a lifecycle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The delay before the action.
    pub pause: Pause,
    pub act: Act,
}

/// The remaining steps of a lease.
#[derive(Default)]
pub struct Lifecycle {
    /// The steps up to the lease's end.
    pub steps: VecDeque<Step>,
    /// The final steps, which inspect what is left. They run even if the lease is lost early.
    pub inspection: VecDeque<Step>,
}

/// Generates a lifecycle with a TTL within the bounds `ttl_s`, and with up to `renewals` renewals.
pub fn draw(ttl_s: (u64, u64), renewals: u64, keys: &Pool, stream: &mut Stream) -> Lifecycle {
    let mut builder = Builder { steps: VecDeque::new(), keys, ttl_s, stream };
    let has_second = builder.begin();
    for _ in 0..builder.stream.below(renewals + 1) {
        builder.renew();
    }
    let pause = builder.end();
    let steps = std::mem::take(&mut builder.steps);
    builder.inspect_remains(pause, has_second);
    Lifecycle { steps, inspection: builder.steps }
}

struct Builder<'a> {
    steps: VecDeque<Step>,
    keys: &'a Pool,
    ttl_s: (u64, u64),
    stream: &'a mut Stream,
}

impl Builder<'_> {
    fn then(&mut self, act: Act) {
        self.steps.push_back(Step { pause: Pause::Short, act });
    }

    fn later(&mut self, pause: Pause, act: Act) {
        self.steps.push_back(Step { pause, act });
    }

    /// A random TTL. The lower of two is used, so that a run has more lifecycles. Sometimes it is
    /// below etcd's minimum.
    fn next_ttl_s(&mut self) -> i64 {
        let shorter = draw_ttl_s(self.ttl_s, self.stream).min(draw_ttl_s(self.ttl_s, self.stream));
        let is_too_short = self.stream.one_in(12);
        if is_too_short { self.stream.below(2) as i64 } else { shorter }
    }

    /// Grants the lease and attaches keys. Returns whether there is a second lease.
    fn begin(&mut self) -> bool {
        let ttl_s = self.next_ttl_s();
        let is_automatic = self.stream.one_in(5);
        self.then(Act::Grant { ttl_s, is_automatic });
        if self.stream.one_in(16) {
            self.then(Act::GrantAgain);
        }
        let has_second = self.stream.one_in(3);
        if has_second {
            let ttl_s = self.next_ttl_s();
            self.then(Act::GrantSecond { ttl_s });
        }
        let keys = self.keys.distinct_keys(1 + self.stream.below(self.keys.size()), self.stream);
        if self.stream.one_in(3) {
            self.then(Act::AttachAll(keys));
        } else {
            for key in keys {
                self.then(Act::Attach(key));
            }
        }
        has_second
    }

    /// Renews once, optionally followed by reads and a write.
    fn renew(&mut self) {
        let pause = if self.stream.one_in(10) { Pause::NearExpiry } else { Pause::ThirdOfTtl };
        self.later(pause, Act::Renew);
        if self.stream.one_in(3) {
            let with_keys = !self.stream.one_in(4);
            self.then(Act::TimeToLive { with_keys });
        }
        if self.stream.one_in(6) {
            self.then(Act::List);
        }
        if self.stream.one_in(4) {
            self.then(Act::Read);
        }
        if self.stream.one_in(3) {
            let key = self.keys.key(self.stream);
            let act = match self.stream.below(8) {
                0 | 1 => Act::Detach(key),
                2..5 => Act::Move(key),
                5 => Act::Retain(key),
                6 => Act::Delete(key),
                _ => Act::Attach(key),
            };
            self.then(act);
        }
    }

    /// Revokes the lease, awaits its expiry, or abandons it. Returns the pause before the
    /// inspection.
    fn end(&mut self) -> Pause {
        match self.stream.below(10) {
            0..4 => {
                self.then(Act::Revoke);
                Pause::Short
            }
            // The lease expires during the pause, because nothing renews it any more.
            4..9 => Pause::PastExpiry,
            // The lease is abandoned, and expires during a later lifecycle.
            _ => Pause::Short,
        }
    }

    /// Reads the keys and the lease after the lease should be gone, or was abandoned.
    fn inspect_remains(&mut self, pause: Pause, has_second: bool) {
        self.later(pause, Act::Read);
        self.then(Act::TimeToLive { with_keys: true });
        if has_second && self.stream.one_in(2) {
            self.then(Act::RevokeSecond);
            self.then(Act::Read);
        }
    }
}
