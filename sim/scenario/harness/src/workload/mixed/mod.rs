//! The `mixed` workload sends all of etcd's key-value and lease requests, with every option, in the
//! proportions of a busy cluster. It includes historical reads, failing comparisons, and a few
//! invalid requests.
//!
//! Every put writes a unique value. Only reads and renewals are retried. After a write with an
//! unknown outcome, the slot reads all keys to reveal whether the write took effect.

pub mod avoid;
mod conflicts;
mod draft;
mod invalid;
mod observed;
mod reads;
#[cfg(test)]
mod tests;
mod txns;
mod writes;

use detsim_kernel::seed::Draw;
use detsim_language::value::ValueType::{Count, Percent, Rate, Size, Text, Words};
use detsim_language::value::{Entry, Settings};
use detsim_record::{Blob, Call, MemberIndex, Operation, Outcome, Range, SortOrder, SortTarget};

use self::avoid::Avoid;
use self::draft::{Draft, Next, Shares};
use self::observed::Observed;
use super::generator::{PADDING, ValueGenerator};
use super::lease::{is_lease_not_found, is_renewal_too_late};
use super::pool::{Pool, ZIPF};
use super::{Clients, Pace, Workload, choose_member, parameter, should_retry};

/// The workload's name and parameters.
pub const ENTRY: Entry = Entry {
    name: "mixed",
    needs: &[],
    meaning: "clients use all key-value and lease requests, with every option",
    parameters: &[
        parameter("clients", Count, "8", "number of clients"),
        parameter("rate", Rate, "200/s", "operations per second of all clients together"),
        parameter("keys", Count, "16", "number of keys"),
        ZIPF,
        parameter("prefix", Text, "m", "prefix of keys and values"),
        parameter(
            "writes",
            Words(&["prefix", ANYWHERE]),
            "prefix",
            "whether the workload also overwrites and deletes keys outside its prefix",
        ),
        parameter("value", Size, "16", "minimum value size in bytes"),
        PADDING,
        parameter(
            "reads",
            Percent,
            "45%",
            "share of operations that read, a fifth of them at past revisions",
        ),
        parameter(
            "leases",
            Percent,
            "6%",
            "share of operations that grant, use, revoke, renew or inspect leases",
        ),
        parameter("compactions", Percent, "0.5%", "share of operations that compact"),
        parameter(
            "deletes",
            Percent,
            "0%",
            "share of operations that are deletes; ordinary writes may also delete keys",
        ),
        parameter("streams", Percent, "0%", "share of range reads that are streamed (since 3.7)"),
        parameter(
            "invalid",
            Percent,
            "1%",
            "share of deliberately invalid operations; all remaining operations write",
        ),
        parameter(
            "avoid",
            Words(avoid::WORDS),
            "nothing",
            "kinds of request that are never sent; on real etcd, those that trigger known bugs",
        ),
    ],
};

/// The value of `writes=` with which the workload may change any key.
const ANYWHERE: &str = "anywhere";

/// The limit on writes in flight that have no unique value, such as deletes. If their outcomes are
/// unknown, the checker has to consider every order of them.
const ANONYMOUS_WRITES_MAX: usize = 3;
/// Retries of a failed read or renewal.
const RETRIES_MAX: u32 = 2;

/// The state of the `mixed` workload.
pub struct Mixed {
    pool: Pool,
    /// The prefix of the keys that the workload may change.
    own_prefix: Blob,
    value_bytes: usize,
    pace: Pace,
    shares: Shares,
    avoid: Avoid,
    /// The share of ranges that are streamed, per 10,000.
    streamed_per_10k: u32,
    slots: Vec<Slot>,
    /// Leases that were granted, or may have been, and not revoked.
    leases: Vec<i64>,
    /// The number of writes in flight that have no unique value.
    anonymous_writes: usize,
}

#[derive(Default)]
struct Slot {
    generator: ValueGenerator,
    observed: Observed,
    /// The key to swap, after the read that is under way.
    swap: Option<Blob>,
    /// Whether the slot reads all keys next, because its last write has an unknown outcome.
    must_read_all: bool,
    /// The call to retry.
    retry: Option<Call>,
    /// How often the current call has been retried.
    retries: u32,
    /// Whether a request is in flight.
    is_busy: bool,
    /// The slot's request in flight and its member. Cleared once a conflicting request was sent.
    unopposed: Option<(MemberIndex, Call)>,
    /// A member with a stalled request. The slot compacts there as soon as its write succeeds, to
    /// overtake that request.
    compacts_at: Option<MemberIndex>,
}

impl Mixed {
    /// Creates the workload. `settings` must include the defaults.
    pub fn new(settings: &Settings) -> Mixed {
        let number = |name| settings.number(name).expect("every parameter is set");
        let prefix = settings.text("prefix").expect("every parameter is set");
        let clients = number("clients") as usize;
        let writes_anywhere = settings.words("writes").iter().any(|word| word == ANYWHERE);
        let own_prefix = Blob::text(if writes_anywhere { "" } else { prefix });
        let slot = |slot| Slot {
            generator: ValueGenerator::new(prefix, slot).padded(settings, clients),
            observed: Observed::of(own_prefix.clone()),
            ..Slot::default()
        };
        Mixed {
            pool: Pool::new(prefix, number("keys")).with_zipf(settings),
            value_bytes: number("value") as usize,
            pace: Pace::new(number("rate"), clients),
            shares: Shares {
                invalid: number("invalid"),
                compactions: number("compactions"),
                deletes: number("deletes"),
                leases: number("leases"),
                reads: number("reads"),
            },
            avoid: Avoid::of(settings.words("avoid")),
            streamed_per_10k: number("streams") as u32,
            slots: (0..clients).map(slot).collect(),
            own_prefix,
            leases: Vec::new(),
            anonymous_writes: 0,
        }
    }

    /// The builder of the slot's requests.
    fn draft<'a>(&'a mut self, slot: usize, clients: &'a mut dyn Clients) -> Draft<'a> {
        let Slot { generator, observed, .. } = &mut self.slots[slot];
        Draft {
            stream: clients.stream(slot),
            pool: &self.pool,
            observed,
            generator,
            leases: &self.leases,
            value_bytes: self.value_bytes,
        }
    }

    /// The slot's next request. What its last request has left to do comes first.
    fn next_call(&mut self, slot: usize, clients: &mut dyn Clients) -> Call {
        let state = &mut self.slots[slot];
        if let Some(call) = state.retry.take() {
            return call;
        }
        if let Some(key) = state.swap.take() {
            let mut draft = self.draft(slot, clients);
            let txn = if draft.stream.one_in(4) { draft.confirm(key) } else { draft.swap(key) };
            return txn.into();
        }
        if state.must_read_all {
            state.must_read_all = false;
            return Call::Range(self.pool.read_all());
        }
        self.draw_call(slot, clients)
    }

    /// Draws a new request, and adapts it to the workload's settings and limits.
    fn draw_call(&mut self, slot: usize, clients: &mut dyn Clients) -> Call {
        let shares = self.shares;
        let mut call = match self.draft(slot, clients).next(&shares) {
            Next::Call(call) => self.avoid.sanitize(call),
            Next::SwapAfter(key) => {
                self.slots[slot].swap = Some(key.clone());
                Call::Range(Range::get(key))
            }
        };
        match &mut call {
            // Keep the deletion within the prefix. Only an open-ended range can leave it, and
            // transactions never delete such a range.
            Call::DeleteRange(delete) if delete.range_end == Blob::UNBOUNDED => {
                delete.key = (&delete.key).max(&self.own_prefix).clone();
                delete.range_end = self.own_prefix.prefix_end();
            }
            // With `streams=0%`, no random number is taken.
            Call::Range(range) if self.streamed_per_10k > 0 && may_be_streamed(range) => {
                let is_drawn = clients.stream(slot).chance_per_10k(self.streamed_per_10k);
                range.streamed = is_drawn && self.avoid.may_stream(range);
            }
            _ => {}
        }
        // A plain put has a unique value, so it is always within the limit.
        if self.may_send(&call) { call } else { Call::Put(self.draft(slot, clients).plain_put()) }
    }

    /// Whether the call stays within [`ANONYMOUS_WRITES_MAX`].
    fn may_send(&self, call: &Call) -> bool {
        !is_anonymous(call) || self.anonymous_writes < ANONYMOUS_WRITES_MAX
    }

    fn send(&mut self, slot: usize, member: MemberIndex, call: Call, clients: &mut dyn Clients) {
        self.anonymous_writes += usize::from(is_anonymous(&call));
        self.slots[slot].is_busy = true;
        clients.invoke(slot, member, call);
    }

    /// Takes the slot's planned compaction, or draws a question about the lease that `done` has
    /// granted or revoked. Returns the request with its member.
    fn take_follow_up(
        &mut self,
        slot: usize,
        done: &Operation,
        clients: &mut dyn Clients,
    ) -> Option<(MemberIndex, Call)> {
        let Slot { compacts_at, observed, .. } = &mut self.slots[slot];
        if let Some(member) = compacts_at.take() {
            let compact = Call::Compact { revision: observed.newest, physical: false };
            return Some((member, self.avoid.sanitize(compact)));
        }
        // Ask about the lease through the next member right away. The leader serves these calls
        // without the Raft log, and may not have applied the grant or revocation yet.
        let (Call::LeaseGrant { id, .. } | Call::LeaseRevoke { id }) = done.call else {
            return None;
        };
        let call = match clients.stream(slot).below(4) {
            0 => Call::LeaseKeepAlive { id },
            1 => Call::LeaseTimeToLive { id, keys: true },
            _ => return None,
        };
        Some((clients.member(done.member.0 + 1), call))
    }

    /// Adds a lease that may have been granted to `leases`, or removes one that may have been
    /// revoked or that the server did not find.
    fn update_held_leases(&mut self, call: &Call, outcome: &Outcome) {
        let may_be_applied = !matches!(outcome, Outcome::Fail(_));
        let lost = match call {
            Call::LeaseGrant { id, .. } if may_be_applied && !self.leases.contains(id) => {
                self.leases.push(*id);
                return;
            }
            Call::LeaseRevoke { id } if may_be_applied || is_lease_not_found(outcome) => id,
            Call::LeaseKeepAlive { id } if is_renewal_too_late(outcome) => id,
            Call::Put(put) if is_lease_not_found(outcome) => &put.lease,
            _ => return,
        };
        self.leases.retain(|held| held != lost);
    }
}

impl Workload for Mixed {
    fn slots(&self) -> usize {
        self.slots.len()
    }

    fn begin(&mut self, clients: &mut dyn Clients) {
        for slot in 0..self.slots.len() {
            self.pace.rest(slot, clients);
        }
    }

    fn woken(&mut self, slot: usize, clients: &mut dyn Clients) {
        // The slot was used for a conflicting request during its pause.
        if self.slots[slot].is_busy {
            return;
        }
        let call = self.next_call(slot, clients);
        let member = choose_member(slot, clients);
        self.slots[slot].unopposed = Some((member, call.clone()));
        self.send(slot, member, call, clients);
    }

    /// Lets a free slot send a conflicting request for each request in flight on this member.
    fn stalled(&mut self, member: MemberIndex, clients: &mut dyn Clients) {
        let is_free = |slot: &Slot| !slot.is_busy && !slot.must_read_all && slot.retry.is_none();
        for stalled_slot in 0..self.slots.len() {
            let Some(free) = self.slots.iter().position(is_free) else { return };
            let on_member = self.slots[stalled_slot].unopposed.take_if(|(via, _)| *via == member);
            let Some((_, stalled_call)) = on_member else { continue };
            let conflicting = self.draft(free, clients).conflicting(&stalled_call);
            let call = self.avoid.sanitize(conflicting);
            if self.may_send(&call) {
                let may_compact = self.shares.compactions > 0 && call.is_write();
                let compacts = may_compact && clients.stream(free).one_in(3);
                self.slots[free].compacts_at = compacts.then_some(member);
                self.send(free, member, call, clients);
            }
        }
    }

    fn completed(
        &mut self,
        slot: usize,
        operation: &Operation,
        outcome: &Outcome,
        clients: &mut dyn Clients,
    ) {
        let call = &operation.call;
        self.anonymous_writes -= usize::from(is_anonymous(call));
        self.update_held_leases(call, outcome);
        let state = &mut self.slots[slot];
        state.is_busy = false;
        state.unopposed = None;
        state.observed.learn(call, outcome);
        let is_ok = outcome.is_ok();
        if !is_ok {
            state.swap = None;
        }
        if should_retry(call, outcome) && state.retries < RETRIES_MAX {
            state.retries += 1;
            state.retry = Some(call.clone());
        } else {
            state.retries = 0;
            state.must_read_all = matches!(outcome, Outcome::Unknown(_));
        }
        // A follow-up is sent only after a success. After a failure, it is taken and dropped.
        match self.take_follow_up(slot, operation, clients) {
            Some((member, call)) if is_ok => self.send(slot, member, call, clients),
            _ => self.pace.rest(slot, clients),
        }
    }
}

/// Whether a write has no unique value, so that its effect cannot be attributed to it. Transactions
/// never count, whatever they contain.
fn is_anonymous(call: &Call) -> bool {
    match call {
        Call::DeleteRange(_) | Call::LeaseRevoke { .. } => true,
        Call::Put(put) => put.ignore_value,
        _ => false,
    }
}

/// Whether the workload may stream a read. Sorted or filtered ranges cannot be streamed, and the
/// workload does not stream reads of a single key.
fn may_be_streamed(range: &Range) -> bool {
    let bounds = [
        range.min_mod_revision,
        range.max_mod_revision,
        range.min_create_revision,
        range.max_create_revision,
    ];
    let is_by_key = range.sort_order == SortOrder::None && range.sort_target == SortTarget::Key;
    is_by_key && bounds == [0; 4] && !range.range_end.is_empty()
}
