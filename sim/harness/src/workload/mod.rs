//! Workloads: deterministic client state machines that invoke operations and react to completions
//! and timers.
//!
//! A workload has slots, numbered from 0. Each is one client session with its own random stream and
//! at most one operation in flight. After an unknown outcome, the slot's logical client is
//! transparently replaced by a new one. There are no hidden retries: every attempt is an operation
//! in the history.
//!
//! To add a workload: a file beside this one and a line in `BUILT_IN`; or, from another crate,
//! `Registry::with_workload`.

mod auth;
mod concurrency;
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
use detsim_record::{Call, MemberIndex, Operation, Outcome, Time, WatchMessage};
use detsim_spec::model::Refusal;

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
    (transactions::APPEND, |it| Box::new(transactions::Transactions::append(it))),
    (auth::ENTRY, |it| Box::new(auth::AuthWorkload::new(it))),
    (concurrency::ELECTION, |it| Box::new(concurrency::ConcurrencyWorkload::elections(it))),
    (kubernetes::ENTRY, |it| Box::new(kubernetes::Kubernetes::new(it))),
    (kv::ENTRY, |it| Box::new(kv::Kv::new(it))),
    (lease::ENTRY, |it| Box::new(lease::LeaseWorkload::new(it))),
    (concurrency::LOCK, |it| Box::new(concurrency::ConcurrencyWorkload::locks(it))),
    (mixed::ENTRY, |it| Box::new(mixed::Mixed::new(it))),
    (monitor::ENTRY, |it| Box::new(monitor::Monitor::new(it))),
    (register::ENTRY, |it| Box::new(register::Register::new(it))),
    (set::ENTRY, |it| Box::new(set::Sets::new(it))),
    (watch::ENTRY, |it| Box::new(watch::WatchWorkload::new(it))),
    (transactions::WR, |it| Box::new(transactions::Transactions::wr(it))),
];

/// Their entries, for the parser.
pub const KINDS: &[Entry] = &{
    let mut entries = [BUILT_IN[0].0; BUILT_IN.len()];
    let mut at = 0;
    while at < entries.len() {
        entries[at] = BUILT_IN[at].0;
        at += 1;
    }
    entries
};

/// What a workload can do, handed to each of its methods.
pub trait Clients {
    /// The time.
    fn now(&self) -> Time;
    /// The number of members. Requests may go to any index below it.
    fn members(&self) -> usize;
    /// The member that a number stands for, counting round the members.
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
    /// Wakes the slot for its next request, after 0.5 to 1.5 times `mean`. In a measured run, that
    /// counts from when the last request was due, and not from its answer.
    fn rest(&mut self, slot: usize, mean: Duration) {
        let after = self.stream(slot).duration(mean / 2, mean * 3 / 2);
        self.wake(slot, self.now().after(after));
    }
}

/// A setting that the runner adds: how many workloads of the same kind have begun before.
pub const ROUND: &str = "round";

/// Another: the index of the member that the `via=` of `kv` selects.
pub const VIA_INDEX: &str = "via-index";

/// A workload.
pub trait Workload {
    /// How many slots it has.
    fn slots(&self) -> usize;

    /// Its requests per second, before and after a ramp, if it can be an open loop: `woken` sends
    /// exactly one request, for any slot, even beyond `slots`. A measured run then wakes a free
    /// slot whenever a request is due.
    fn rates(&self) -> Option<(u64, u64)> {
        None
    }

    /// When its clients give up on a request, if that is sooner than for other clients.
    fn timeout(&self) -> Option<Duration> {
        None
    }

    /// Starts the workload.
    fn begin(&mut self, clients: &mut dyn Clients);
    /// A slot's timer fired.
    fn woken(&mut self, slot: usize, clients: &mut dyn Clients);
    /// A slot's operation completed.
    fn completed(
        &mut self,
        slot: usize,
        operation: &Operation,
        outcome: &Outcome,
        clients: &mut dyn Clients,
    );
    /// A message arrived on a slot's watch.
    fn watched(&mut self, _slot: usize, _message: &WatchMessage, _clients: &mut dyn Clients) {}
    /// A thread of a member has begun to stall, so that a request sent now may overtake it.
    fn stalled(&mut self, _member: MemberIndex, _clients: &mut dyn Clients) {}
    /// The workload is stopping: after this call, invocations are ignored and timers no longer
    /// fire. The runner closes open watches once all other operations have completed and the
    /// watches have had time to deliver.
    fn settle(&mut self, _clients: &mut dyn Clients) {}
}

/// Chooses the member for a slot's next request. Even slots stay with one member, and odd slots
/// pick one at random.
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

/// The reason for which etcd's state machine has refused a request, if it has.
fn refusal(outcome: &Outcome) -> Option<Refusal> {
    let Outcome::Fail(text) = outcome else { return None };
    Refusal::from_text(text)
}

/// Paces one of several clients that share a total request rate. The delay between operations is
/// drawn from 0.5 to 1.5 times the mean.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    mean: Duration,
}

impl Pace {
    /// For each of `clients` clients.
    pub fn new(per_second: u64, clients: usize) -> Pace {
        let nanos = 1_000_000_000 * clients.max(1) as u64 / per_second.max(1);
        Pace { mean: Duration::from_nanos(nanos.max(2)) }
    }

    /// Schedules the slot's next operation.
    pub fn rest(self, slot: usize, clients: &mut dyn Clients) {
        clients.rest(slot, self.mean);
    }
}

/// Wakes the slot after a random delay within `bounds`.
fn wake_within(slot: usize, bounds: (Duration, Duration), clients: &mut dyn Clients) {
    let after = clients.stream(slot).duration(bounds.0, bounds.1);
    clients.wake(slot, clients.now().after(after));
}
