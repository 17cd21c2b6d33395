//! The `lease` workload. A client grants a lease, attaches keys, renews and inspects it, moves and
//! detaches keys, revokes it or lets it expire, and finally reads the keys.
//!
//! Each client has its own keys. It moves some to other clients' leases, and they are deleted with
//! those leases. Failed reads and renewals are retried; writes are not.

mod lifecycle;
#[cfg(test)]
mod tests;

use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream};
use detsim_language::value::ValueType::{Count, Span, Text};
use detsim_language::value::{Entry, Settings};
use detsim_record::{Blob, Body, Call, DeleteRange, Operation, Outcome, Put, TxnOp};
use detsim_spec::model::Refusal;

use self::lifecycle::{Act, Lifecycle, Pause, Step};
use super::generator::ValueGenerator;
use super::pool::Pool;
use super::{Clients, Workload, parameter, refusal, send, should_retry, wake_within};

/// The workload's name and parameters.
pub const ENTRY: Entry = Entry {
    name: "lease",
    needs: &[],
    meaning: "clients grant leases, attach keys, renew them, and revoke them or let them expire",
    parameters: &[
        parameter("clients", Count, "4", "number of clients"),
        parameter("keys", Count, "4", "number of keys per client"),
        parameter("prefix", Text, "l", "prefix of keys and values"),
        parameter("ttl", Span, "2s..10s", "lease TTL, in whole seconds; short ones are likelier"),
        parameter(
            "renewals",
            Count,
            "6",
            "maximum renewals of a lease, about one per third of its TTL",
        ),
        parameter(
            "pause",
            Span,
            "10ms..200ms",
            "how long a client pauses between other operations",
        ),
    ],
};

/// Retries of a failed read or renewal.
const RETRIES_MAX: u32 = 3;
/// The minimum TTL that a client assumes until the server reports the granted one.
const TTL_MIN_S: i64 = 2;

/// The maximum distance of a `Pause::NearExpiry` renewal from the lease's expiry.
const NEAR_EXPIRY: Duration = Duration::from_millis(500);
/// The maximum delay between a lease's expiry and the read that follows.
const LATE: Duration = Duration::from_secs(4);

/// The state of the `lease` workload.
pub struct LeaseWorkload {
    ttl_s: (u64, u64),
    renewals: u64,
    pause: (Duration, Duration),
    slots: Vec<Slot>,
}

/// A lease as its slot knows it.
#[derive(Clone, Copy, Debug)]
pub struct Held {
    pub id: i64,
    pub ttl_s: i64,
}

#[derive(Default)]
struct Slot {
    generator: ValueGenerator,
    keys: Pool,
    lifecycle: Lifecycle,
    /// The scheduled or running step.
    step: Option<Step>,
    /// The lifecycle's lease. It is set in every step that follows the grant.
    held: Option<Held>,
    /// The lease of `Act::GrantSecond`, if that grant may have succeeded.
    second: Option<Held>,
    /// How often the current step has been retried.
    retries: u32,
}

impl LeaseWorkload {
    /// Creates the workload. `settings` must include the defaults.
    pub fn new(settings: &Settings) -> LeaseWorkload {
        let number = |name| settings.number(name).expect("every parameter is set");
        let prefix = settings.text("prefix").expect("every parameter is set");
        let slot = |slot| Slot {
            generator: ValueGenerator::new(prefix, slot),
            keys: Pool::new(&format!("{prefix}{slot}-"), number("keys")),
            ..Slot::default()
        };
        LeaseWorkload {
            ttl_s: super::ttl_s(settings),
            renewals: number("renewals"),
            pause: settings.span("pause").expect("every parameter is set"),
            slots: (0..number("clients") as usize).map(slot).collect(),
        }
    }

    /// Schedules the slot's next step.
    fn schedule_next(&mut self, slot: usize, clients: &mut dyn Clients) {
        let state = &mut self.slots[slot];
        if state.lifecycle.steps.is_empty() && state.lifecycle.inspection.is_empty() {
            state.lifecycle =
                lifecycle::draw(self.ttl_s, self.renewals, &state.keys, clients.stream(slot));
            state.held = None;
            state.second = None;
        }
        let Lifecycle { steps, inspection } = &mut state.lifecycle;
        let step = steps.pop_front().or_else(|| inspection.pop_front());
        let step = step.expect("a lifecycle begins with a grant");
        let ttl_s = state.held.map_or(TTL_MIN_S, |held| held.ttl_s) as u64;
        let ttl = Duration::from_secs(ttl_s);
        let bounds = match step.pause {
            Pause::Short => self.pause,
            // A third of the TTL, give or take a fifth of that.
            Pause::ThirdOfTtl => (ttl * 4 / 15, ttl * 6 / 15),
            Pause::NearExpiry => (ttl.saturating_sub(NEAR_EXPIRY), ttl + NEAR_EXPIRY),
            Pause::PastExpiry => (ttl, ttl + LATE),
        };
        state.step = Some(step);
        wake_within(slot, bounds, clients);
    }

    /// The request of a step.
    fn call(&mut self, slot: usize, act: &Act, stream: &mut Stream) -> Call {
        let ids_of_all_slots: Vec<i64> =
            self.slots.iter().filter_map(|slot| Some(slot.held?.id)).collect();
        let state = &mut self.slots[slot];
        // Only the first grant finds no lease here, and it does not use the ID.
        let own_id = state.held.map_or(0, |held| held.id);
        let mut put = |key: &Blob, lease: i64| {
            let value = state.generator.value(0);
            Put { key: key.clone(), value, lease, ..Put::default() }
        };
        match act {
            Act::Grant { ttl_s, is_automatic: true } => Call::LeaseGrant { id: 0, ttl_s: *ttl_s },
            Act::Grant { ttl_s, .. } | Act::GrantSecond { ttl_s } => {
                let id = state.generator.lease();
                // etcd accepts negative IDs too.
                let id = if stream.one_in(10) { -id } else { id };
                Call::LeaseGrant { id, ttl_s: *ttl_s }
            }
            Act::GrantAgain => Call::LeaseGrant { id: own_id, ttl_s: TTL_MIN_S },
            Act::Attach(key) => Call::Put(put(key, own_id)),
            Act::AttachAll(keys) => {
                let success = keys.iter().map(|key| TxnOp::Put(put(key, own_id))).collect();
                Call::txn(vec![], success, vec![])
            }
            Act::Detach(key) => Call::Put(put(key, 0)),
            Act::Move(key) => {
                // The draw is made even if the key moves to the second lease, so that later draws
                // do not depend on whether that lease was granted.
                let other = super::pick_any(&ids_of_all_slots, stream).unwrap_or(own_id);
                Call::Put(put(key, state.second.map_or(other, |second| second.id)))
            }
            Act::Retain(key) => Call::Put(Put { ignore_lease: true, ..put(key, 0) }),
            Act::Delete(key) => Call::DeleteRange(DeleteRange::key(key.clone())),
            Act::Renew => Call::LeaseKeepAlive { id: own_id },
            Act::TimeToLive { with_keys } => Call::LeaseTimeToLive { id: own_id, keys: *with_keys },
            Act::List => Call::LeaseLeases,
            Act::Read => Call::Range(state.keys.read_all()),
            Act::Revoke => Call::LeaseRevoke { id: own_id },
            Act::RevokeSecond => {
                // If the second grant failed, the first lease is revoked instead.
                Call::LeaseRevoke { id: state.second.map_or(own_id, |second| second.id) }
            }
        }
    }
}

impl Slot {
    /// Schedules a retry of a failed step, or notes what its outcome says about the leases.
    fn learn(&mut self, step: Step, call: &Call, outcome: &Outcome) {
        if should_retry(call, outcome) && self.retries < RETRIES_MAX {
            self.retries += 1;
            // `steps` is drained before `inspection`, so this also repeats a step of the latter.
            self.lifecycle.steps.push_front(Step { pause: Pause::Short, ..step });
            return;
        }
        self.retries = 0;
        match step.act {
            Act::Grant { .. } => {
                self.held = granted(call, outcome);
                // Without a lease, no further step makes sense, and a new lifecycle begins.
                if self.held.is_none() {
                    self.lifecycle = Lifecycle::default();
                }
            }
            Act::GrantSecond { .. } => self.second = granted(call, outcome),
            // The lease has expired early, so only the inspection remains.
            Act::Renew if is_renewal_too_late(outcome) => self.lifecycle.steps.clear(),
            Act::Attach(_) | Act::AttachAll(_) if is_lease_not_found(outcome) => {
                self.lifecycle.steps.clear()
            }
            // No other outcome changes the lifecycle, which goes on even after a failed step.
            _ => {}
        }
    }
}

/// The lease that a grant made, or may have made. It is `None` after an unknown outcome if the
/// server was to choose the ID.
pub fn granted(call: &Call, outcome: &Outcome) -> Option<Held> {
    match (call, outcome) {
        (_, Outcome::Ok(reply)) => match reply.body {
            Body::LeaseGrant { id, ttl_s } => Some(Held { id, ttl_s }),
            _ => None,
        },
        (&Call::LeaseGrant { id, ttl_s }, Outcome::Unknown(_)) if id != 0 => {
            Some(Held { id, ttl_s: ttl_s.max(TTL_MIN_S) })
        }
        _ => None,
    }
}

/// Whether a renewal came too late. etcd reports that with a TTL of 0, and not with an error.
pub fn is_renewal_too_late(outcome: &Outcome) -> bool {
    let Outcome::Ok(reply) = outcome else { return false };
    matches!(reply.body, Body::LeaseKeepAlive { ttl_s: 0, .. })
}

/// Whether a request was refused because its lease does not exist.
pub fn is_lease_not_found(outcome: &Outcome) -> bool {
    refusal(outcome) == Some(Refusal::LeaseNotFound)
}

impl Workload for LeaseWorkload {
    fn slots(&self) -> usize {
        self.slots.len()
    }

    fn begin(&mut self, clients: &mut dyn Clients) {
        for slot in 0..self.slots.len() {
            self.schedule_next(slot, clients);
        }
    }

    fn woken(&mut self, slot: usize, clients: &mut dyn Clients) {
        let step = self.slots[slot].step.clone().expect("a slot that waits has a step");
        let call = self.call(slot, &step.act, clients.stream(slot));
        send(slot, call, clients);
    }

    fn completed(
        &mut self,
        slot: usize,
        operation: &Operation,
        outcome: &Outcome,
        clients: &mut dyn Clients,
    ) {
        let state = &mut self.slots[slot];
        let step = state.step.take().expect("a slot that was busy has a step");
        state.learn(step, &operation.call, outcome);
        self.schedule_next(slot, clients);
    }
}
