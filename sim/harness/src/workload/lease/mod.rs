//! The `lease` workload. A client grants a lease, attaches keys, renews and inspects it, moves and
//! detaches keys, revokes it or lets it expire, and finally reads the keys.
//!
//! Each client has its own keys. It moves some to other clients' leases, and they are deleted with
//! those leases. Failed reads and renewals are retried; writes are not.

mod life;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream};
use detsim_language::value::{Entry, Parameter, Settings, ValueType};
use detsim_record::{Blob, Body, Call, DeleteRange, Operation, Outcome, Put, Range};
use detsim_record::{Txn, TxnOp};
use detsim_spec::model::Refusal;

use self::life::{Act, Pause, Step};
use super::generator::ValueGenerator;
use super::pool::Pool;
use super::{Clients, Workload, is_refusal, is_repeatable, targets};

/// The workload's name and parameters.
pub const ENTRY: Entry = Entry {
    name: "lease",
    needs: &[],
    meaning: "clients grant leases, attach keys, renew, and revoke or let expire",
    parameters: &[
        Parameter {
            name: "clients",
            kind: ValueType::Count,
            default: "4",
            meaning: "number of clients",
        },
        Parameter {
            name: "keys",
            kind: ValueType::Count,
            default: "4",
            meaning: "how many keys each client has",
        },
        Parameter {
            name: "prefix",
            kind: ValueType::Text,
            default: "l",
            meaning: "prefix of keys and values",
        },
        Parameter {
            name: "ttl",
            kind: ValueType::Span,
            default: "2s..10s",
            meaning: "lease TTL, in whole seconds; short ones are likelier",
        },
        Parameter {
            name: "renewals",
            kind: ValueType::Count,
            default: "6",
            meaning: "maximum renewals of a lease, about one per third of its TTL",
        },
        Parameter {
            name: "pause",
            kind: ValueType::Span,
            default: "10ms..200ms",
            meaning: "how long a client pauses between other operations",
        },
    ],
};

/// Retries of a failed read or renewal.
const REPEATS_MAX: u32 = 3;
/// The minimum TTL that a client assumes until the server reports the granted one.
const TTL_MIN_S: i64 = 2;

/// The maximum distance of a `Pause::Brink` renewal from the lease's expiry.
const BRINK: Duration = Duration::from_millis(500);
/// The maximum delay between a lease's expiry and the read that follows.
const LATE: Duration = Duration::from_secs(4);

/// The workload.
pub struct LeaseWorkload {
    ttl_s: (u64, u64),
    renewals: u64,
    pause: (Duration, Duration),
    slots: Vec<Slot>,
}

/// A lease as its slot knows it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Held {
    pub id: i64,
    pub ttl_s: i64,
}

struct Slot {
    generator: ValueGenerator,
    keys: Pool,
    /// The remaining steps of the lifecycle.
    steps: VecDeque<Step>,
    /// The final steps, which run even if the lease is lost early.
    after: VecDeque<Step>,
    /// The scheduled or running step.
    step: Option<Step>,
    held: Option<Held>,
    second: Option<Held>,
    repeats: u32,
}

impl LeaseWorkload {
    /// Creates the workload. `settings` must include the defaults.
    pub fn new(settings: &Settings) -> LeaseWorkload {
        let number = |name| settings.number(name).expect("every parameter is set");
        let span = |name| settings.span(name).expect("every parameter is set");
        let prefix = settings.text("prefix").expect("every parameter is set");
        let slot = |slot| Slot {
            generator: ValueGenerator::new(prefix, slot),
            keys: Pool::new(&format!("{prefix}{slot}-"), number("keys")),
            steps: VecDeque::new(),
            after: VecDeque::new(),
            step: None,
            held: None,
            second: None,
            repeats: 0,
        };
        let ttl = span("ttl");
        LeaseWorkload {
            ttl_s: (ttl.0.as_secs(), ttl.1.as_secs()),
            renewals: number("renewals"),
            pause: span("pause"),
            slots: (0..number("clients") as usize).map(slot).collect(),
        }
    }

    /// Schedules the slot's next step.
    fn go_on(&mut self, slot: usize, clients: &mut dyn Clients) {
        let now = clients.now();
        let stream = clients.stream(slot);
        let state = &mut self.slots[slot];
        let mut step = state.steps.pop_front().or_else(|| state.after.pop_front());
        if step.is_none() {
            let life = life::draw(self.ttl_s, self.renewals, &state.keys, stream);
            (state.steps, state.after) = life;
            (state.held, state.second) = (None, None);
            step = state.steps.pop_front();
        }
        let step = step.expect("a life begins with a grant");
        let ttl_s = state.held.map_or(TTL_MIN_S, |held| held.ttl_s) as u64;
        let ttl = Duration::from_secs(ttl_s);
        let (low, high) = match step.pause {
            Pause::Short => self.pause,
            Pause::Third => (ttl * 4 / 15, ttl * 6 / 15),
            Pause::Brink => (ttl.saturating_sub(BRINK), ttl + BRINK),
            Pause::Over => (ttl, ttl + LATE),
        };
        let at = now.after(stream.duration(low, high));
        state.step = Some(step);
        clients.wake(slot, at);
    }

    /// The request of a step.
    fn call(&mut self, slot: usize, act: &Act, stream: &mut Stream) -> Call {
        let others: Vec<i64> =
            self.slots.iter().filter_map(|slot| slot.held).map(|h| h.id).collect();
        let state = &mut self.slots[slot];
        let own = state.held.map_or(0, |held| held.id);
        let mut put = |key: &Blob, lease: i64| {
            let value = state.generator.value(0);
            Put { key: key.clone(), value, lease, ..Put::default() }
        };
        match act {
            Act::Grant { ttl_s, is_automatic: true } => Call::LeaseGrant { id: 0, ttl_s: *ttl_s },
            Act::Grant { ttl_s, .. } | Act::GrantSecond { ttl_s } => {
                let id = state.generator.lease();
                let id = if stream.below(10) == 0 { -id } else { id };
                Call::LeaseGrant { id, ttl_s: *ttl_s }
            }
            Act::GrantAgain => Call::LeaseGrant { id: own, ttl_s: TTL_MIN_S },
            Act::Attach(key) => Call::Put(put(key, own)),
            Act::AttachAll(keys) => {
                let success = keys.iter().map(|key| TxnOp::Put(put(key, own))).collect();
                Call::Txn(Box::new(Txn { success, ..Txn::default() }))
            }
            Act::Detach(key) => Call::Put(put(key, 0)),
            Act::Move(key) => {
                let other = others.get(stream.below(others.len().max(1) as u64) as usize);
                let other = other.copied().unwrap_or(own);
                Call::Put(put(key, state.second.map_or(other, |second| second.id)))
            }
            Act::Retain(key) => Call::Put(Put { ignore_lease: true, ..put(key, 0) }),
            Act::Delete(key) => {
                Call::DeleteRange(DeleteRange { key: key.clone(), ..DeleteRange::default() })
            }
            Act::Renew => Call::LeaseKeepAlive { id: own },
            Act::Look { keys } => Call::LeaseTimeToLive { id: own, keys: *keys },
            Act::List => Call::LeaseLeases,
            Act::Read => {
                let (key, range_end) = state.keys.all();
                Call::Range(Range { key, range_end, ..Range::default() })
            }
            Act::Revoke => Call::LeaseRevoke { id: own },
            Act::RevokeSecond => {
                Call::LeaseRevoke { id: state.second.map_or(own, |second| second.id) }
            }
        }
    }
}

impl Slot {
    /// Processes a step's outcome.
    fn learn(&mut self, step: Step, call: &Call, outcome: &Outcome) {
        let is_ok = matches!(outcome, Outcome::Ok(_));
        let is_final = is_ok || matches!(outcome, Outcome::Fail(text) if is_refusal(text));
        if !is_final && is_repeatable(call) && self.repeats < REPEATS_MAX {
            self.repeats += 1;
            self.steps.push_front(Step { pause: Pause::Short, ..step });
            return;
        }
        self.repeats = 0;
        match step.act {
            Act::Grant { .. } => {
                self.held = granted(call, outcome);
                if self.held.is_none() {
                    self.steps.clear();
                    self.after.clear();
                }
            }
            Act::GrantSecond { .. } => self.second = granted(call, outcome),
            Act::Renew if is_gone(outcome) => self.steps.clear(),
            Act::Attach(_) | Act::AttachAll(_) if is_missing(outcome) => self.steps.clear(),
            _ => {}
        }
    }
}

/// The lease that a grant made, or may have made.
pub(super) fn granted(call: &Call, outcome: &Outcome) -> Option<Held> {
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

/// Whether a renewal came too late.
pub(super) fn is_gone(outcome: &Outcome) -> bool {
    let Outcome::Ok(reply) = outcome else { return false };
    matches!(reply.body, Body::LeaseKeepAlive { ttl_s: 0, .. })
}

/// Whether a request was refused because its lease does not exist.
pub(super) fn is_missing(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Fail(text)
        if Refusal::from_text(text) == Some(Refusal::LeaseNotFound))
}

impl Workload for LeaseWorkload {
    fn slots(&self) -> usize {
        self.slots.len()
    }

    fn begin(&mut self, clients: &mut dyn Clients) {
        for slot in 0..self.slots.len() {
            self.go_on(slot, clients);
        }
    }

    fn woken(&mut self, slot: usize, clients: &mut dyn Clients) {
        let step = self.slots[slot].step.clone().expect("a slot that waits has a step");
        let call = self.call(slot, &step.act, clients.stream(slot));
        let member = targets(slot, clients);
        clients.invoke(slot, member, call);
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
        self.go_on(slot, clients);
    }
}
