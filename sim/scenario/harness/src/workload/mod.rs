//! Workloads are deterministic state machines of clients. They invoke operations, and react to
//! completions and timers.
//!
//! A workload has slots, numbered from 0. Each slot is one client session, with its own random
//! stream and at most one operation in flight. After an unknown outcome, the runner gives the slot
//! a new client ID, as Jepsen does. There are no hidden retries: every attempt is an operation in
//! the history.
//!
//! To add a workload, put a file beside this one and add a line to `BUILT_IN`. Another crate can
//! call `Registry::with_workload` instead.

mod auth;
mod caches;
mod concurrency;
pub mod control_plane;
mod generator;
mod kubernetes;
mod kv;
mod lease;
pub mod mixed;
mod monitor;
mod pool;
mod register;
mod seen;
mod set;
pub mod stage;
mod transactions;
mod watch;

use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream};
use detsim_language::value::{Entry, Parameter, Settings, ValueType};
use detsim_record::{
    Blob, Call, Compare, MemberIndex, Operation, Outcome, Range, Target, Time, TxnOp, WatchMessage,
};
use detsim_spec::model::Refusal;

use self::concurrency::{ConcurrencyWorkload, Recipe};
use self::transactions::{Transactions, Written};

pub use detsim_world::options::KV;

pub use self::monitor::Scraper;

/// A parameter of a workload or a nemesis, with its default value.
pub const fn parameter(
    name: &'static str,
    kind: ValueType,
    default: &'static str,
    meaning: &'static str,
) -> Parameter {
    Parameter { name, kind, default, meaning }
}

/// Creates a workload from its settings, which include the defaults.
pub type Build = fn(&Settings) -> Box<dyn Workload>;

/// The built-in workloads.
pub const BUILT_IN: &[(Entry, Build)] = &[
    (transactions::APPEND, |given| Box::new(Transactions::new(Written::Lists, given))),
    (auth::ENTRY, |given| Box::new(auth::AuthWorkload::new(given))),
    (caches::ENTRY, |given| Box::new(caches::Caches::new(given))),
    (control_plane::ENTRY, |given| Box::new(control_plane::Requests::new(given))),
    (concurrency::ELECTION, |given| Box::new(ConcurrencyWorkload::new(Recipe::Election, given))),
    (kubernetes::ENTRY, |given| Box::new(kubernetes::Kubernetes::new(given))),
    (kv::ENTRY, |given| Box::new(kv::Kv::new(given))),
    (lease::ENTRY, |given| Box::new(lease::LeaseWorkload::new(given))),
    (concurrency::LOCK, |given| Box::new(ConcurrencyWorkload::new(Recipe::Lock, given))),
    (mixed::ENTRY, |given| Box::new(mixed::Mixed::new(given))),
    (monitor::ENTRY, |given| Box::new(monitor::Monitor::new(given))),
    (register::ENTRY, |given| Box::new(register::Register::new(given))),
    (set::ENTRY, |given| Box::new(set::Sets::new(given))),
    (watch::ENTRY, |given| Box::new(watch::WatchWorkload::new(given))),
    (transactions::WR, |given| Box::new(Transactions::new(Written::Registers, given))),
];

/// The names and parameters of the built-in workloads, for the parser.
pub const KINDS: &[Entry] = &{
    let mut entries = [BUILT_IN[0].0; BUILT_IN.len()];
    let mut at = 0;
    while at < entries.len() {
        entries[at] = BUILT_IN[at].0;
        at += 1;
    }
    entries
};

/// The interface through which a workload sends requests and sets timers.
pub trait Clients {
    /// The current time of the run.
    fn now(&self) -> Time;
    /// The number of members. Requests may go to any index below it.
    fn members(&self) -> usize;
    /// The member with the index `number`, modulo the number of members.
    fn member(&self, number: usize) -> MemberIndex {
        MemberIndex(number % self.members())
    }
    /// A slot's random stream.
    fn stream(&mut self, slot: usize) -> &mut Stream;
    /// Sends a request to a member. The slot is busy until `Workload::completed`. A slot that has
    /// logged in presents its own token from then on.
    fn invoke(&mut self, slot: usize, member: MemberIndex, call: Call);
    /// Closes the slot's watch; `Workload::completed` follows.
    fn close(&mut self, slot: usize);
    /// Schedules `Workload::woken` for the slot. A slot has one timer; setting it again moves it.
    fn wake(&mut self, slot: usize, at: Time);
    /// Wakes the slot for its next request after 0.5 to 1.5 times `mean`. In a measured run, the
    /// pause counts from when the last request was due instead of from its response.
    fn rest(&mut self, slot: usize, mean: Duration) {
        let after = self.stream(slot).duration(mean / 2, mean * 3 / 2);
        self.wake(slot, self.now().after(after));
    }
}

/// A setting that the runner adds: how many workloads of the same kind have begun before.
pub const ROUND: &str = "round";

/// A setting that the runner adds for `kv`: the index of the member that `via=` selects.
pub const VIA_INDEX: &str = "via-index";

/// Part of etcd's error for an invalid token. Clients then log in again, as etcd's own clients do.
pub const LOGGED_OUT: &str = "invalid auth token";

/// A set of simulated clients. The runner calls these methods as events occur.
pub trait Workload {
    /// The number of the workload's slots.
    fn slots(&self) -> usize;

    /// Whether the run has lacked its load if no operation of this workload succeeds.
    fn needs_answer(&self) -> bool {
        true
    }

    /// The requests per second before and after a ramp, if the workload can run as an open loop. A
    /// measured run then wakes a free slot whenever a request is due. For that, `woken` must send
    /// exactly one request, and must accept slot numbers beyond `slots`.
    fn rates(&self) -> Option<(u64, u64)> {
        None
    }

    /// The timeout of this workload's requests, if it is shorter than that of other clients.
    fn timeout(&self) -> Option<Duration> {
        None
    }

    /// Starts the workload.
    fn begin(&mut self, clients: &mut dyn Clients);
    /// Called when a slot's timer has fired.
    fn woken(&mut self, slot: usize, clients: &mut dyn Clients);
    /// Called when a slot's operation has completed.
    fn completed(
        &mut self,
        slot: usize,
        operation: &Operation,
        outcome: &Outcome,
        clients: &mut dyn Clients,
    );
    /// Called when a message has arrived on a slot's watch.
    fn watched(&mut self, _slot: usize, _message: &WatchMessage, _clients: &mut dyn Clients) {}
    /// Called when a thread of a member has begun to stall. A request that is sent now may overtake
    /// that thread.
    fn stalled(&mut self, _member: MemberIndex, _clients: &mut dyn Clients) {}
    /// Called when the workload must stop. Afterwards, invocations are ignored and timers no longer
    /// fire. The runner closes open watches once all other operations have completed and the
    /// watches have had time to deliver.
    fn settle(&mut self, _clients: &mut dyn Clients) {}
}

/// Chooses the member for a slot's next request. Even slots stay with one member, and odd slots
/// pick one at random. Both kinds take a random number.
fn choose_member(slot: usize, clients: &mut dyn Clients) -> MemberIndex {
    let members = clients.members();
    let drawn = clients.stream(slot).below(members as u64) as usize;
    clients.member(if slot.is_multiple_of(2) { slot / 2 } else { drawn })
}

/// Sends a slot's request to the member that [`choose_member`] selects.
fn send(slot: usize, call: Call, clients: &mut dyn Clients) {
    let member = choose_member(slot, clients);
    clients.invoke(slot, member, call);
}

/// Whether a client should send a failed call again. Only reads and renewals are safe to repeat. A
/// refusal that follows from the request and the state is final, since any member would repeat it.
fn should_retry(call: &Call, outcome: &Outcome) -> bool {
    let is_repeatable = call.is_read() || matches!(call, Call::LeaseKeepAlive { .. });
    is_repeatable && !outcome.is_ok() && refusal(outcome).is_none()
}

/// A transaction that executes `write` if the key is as `expected`, and otherwise reads the key.
fn write_or_read(key: &Blob, expected: Target, write: TxnOp) -> Call {
    let read = TxnOp::Range(Range::get(key.clone()));
    Call::txn(vec![Compare::equal(key.clone(), expected)], vec![write], vec![read])
}

/// The reason for which etcd's state machine has refused a request, if it has.
fn refusal(outcome: &Outcome) -> Option<Refusal> {
    let Outcome::Fail(text) = outcome else { return None };
    Refusal::from_text(text)
}

/// Paces one of several clients that share a total request rate. The delay between operations is
/// drawn from 0.5 to 1.5 times the mean.
#[derive(Clone, Copy)]
pub struct Pace {
    mean: Duration,
}

impl Pace {
    /// The pace of one of `clients` clients that together send `per_second` requests per second.
    pub fn new(per_second: u64, clients: usize) -> Pace {
        let nanos = 1_000_000_000 * clients.max(1) as u64 / per_second.max(1);
        // Half of the mean is the shortest pause, which must let time pass.
        Pace { mean: Duration::from_nanos(nanos.max(2)) }
    }

    /// Schedules the slot's next operation.
    pub fn rest(self, slot: usize, clients: &mut dyn Clients) {
        clients.rest(slot, self.mean);
    }
}

/// The bounds of a workload's `ttl=`, in whole seconds.
fn ttl_s(settings: &Settings) -> (u64, u64) {
    let (low, high) = settings.span("ttl").expect("every parameter is set");
    (low.as_secs(), high.as_secs())
}

/// Draws one of these lease IDs. It takes a random number even if there is none.
fn pick_any(leases: &[i64], stream: &mut Stream) -> Option<i64> {
    leases.get(stream.below(leases.len().max(1) as u64) as usize).copied()
}

/// Draws a TTL in seconds, from `low` to `high` inclusive.
fn draw_ttl_s((low, high): (u64, u64), stream: &mut Stream) -> i64 {
    stream.within(low..=high) as i64
}

/// Wakes the slot after a random delay from `low` to `high`.
fn wake_within(slot: usize, (low, high): (Duration, Duration), clients: &mut dyn Clients) {
    let after = clients.stream(slot).duration(low, high);
    clients.wake(slot, clients.now().after(after));
}
