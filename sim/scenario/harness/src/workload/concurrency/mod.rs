//! The `lock` and `election` workloads. Clients compete either with etcd's client-side recipes over
//! keys and leases, or through the server's `Lock` and `Election` services.
//!
//! Each client has two slots: the contender, and a renewer that keeps its session's lease alive in
//! the background. Elections also have observers. Lock holders write to guarded keys, usually with
//! a fence: a comparison of the lock key's create revision. A careless contender lets its lease
//! expire and continues as if it were still the owner.

mod contender;
mod observer;
mod recipe;
#[cfg(test)]
mod tests;

use std::time::Duration;

use detsim_language::value::ValueType::{Count, Percent, Span, Text};
use detsim_language::value::{Entry, Parameter, Settings};
use detsim_record::{Call, Operation, Outcome, WatchMessage};

use self::contender::{Contender, ContenderConfig};
use self::observer::Observer;
pub use self::recipe::Recipe;
use super::lease::is_renewal_too_late;
use super::{Clients, Workload, parameter, send, wake_within};

/// Each value and lease ID contains the number of its author, which is the contender that made it.
/// Each workload of one kind (a round) gets this many numbers, so its values differ from those of
/// the other rounds as long as it has no more clients than this.
const AUTHORS_PER_ROUND: usize = 10_000;

const CLIENTS: Parameter = parameter("clients", Count, "4", "number of contending clients");
const TTL: Parameter =
    parameter("ttl", Span, "2s..5s", "TTL of a session's lease, in whole seconds");
const PAUSE: Parameter =
    parameter("pause", Span, "10ms..200ms", "how long a client pauses between operations");
const WAIT_TIMEOUT: Parameter = parameter(
    "patience",
    Span,
    "3s..15s",
    "how long a client waits for a lock or for leadership before it gives up",
);
const CARELESS: Parameter = parameter(
    "careless",
    Percent,
    "15%",
    "share of sessions whose client stops renewing the lease but keeps working",
);
const SERVICE: Parameter = parameter(
    "service",
    Percent,
    "0%",
    "share of sessions that use etcd's Lock or Election API instead of the client-side \
     algorithm",
);

/// The parameters of `lock`.
pub const LOCK: Entry = Entry {
    name: "lock",
    needs: &[],
    meaning: "clients take etcd locks and write to the keys that these protect, with and without \
              fencing",
    parameters: &[
        CLIENTS,
        parameter("locks", Count, "2", "number of locks"),
        parameter("prefix", Text, "lock", "prefix of keys and values"),
        TTL,
        PAUSE,
        WAIT_TIMEOUT,
        parameter("writes", Count, "6", "maximum uses of the lock before it is released"),
        CARELESS,
        SERVICE,
    ],
};

/// The parameters of `election`.
pub const ELECTION: Entry = Entry {
    name: "election",
    needs: &[],
    meaning: "clients campaign, proclaim and resign as in etcd's election recipe; others observe",
    parameters: &[
        CLIENTS,
        parameter("observers", Count, "2", "number of observing clients"),
        parameter("elections", Count, "1", "number of elections"),
        parameter("prefix", Text, "elect", "prefix of keys and values"),
        TTL,
        PAUSE,
        WAIT_TIMEOUT,
        parameter("writes", Count, "4", "maximum proclamations before a leader resigns"),
        CARELESS,
        SERVICE,
    ],
};

/// The pause of a renewing slot when it has no lease, and after a failure.
const IDLE: Duration = Duration::from_millis(200);

/// The `lock` or the `election` workload. Slots are the contenders, then their renewers, then the
/// observers.
pub struct ConcurrencyWorkload {
    config: ContenderConfig,
    contenders: Vec<Contender>,
    observers: Vec<Observer>,
}

/// A slot's role.
enum Role {
    Contender(usize),
    /// Renews the lease of the contender with this index.
    SessionRenewer(usize),
    Observer(usize),
}

impl ConcurrencyWorkload {
    /// Creates `lock` or `election`. `settings` must include the defaults.
    pub fn new(recipe: Recipe, settings: &Settings) -> ConcurrencyWorkload {
        let number = |name| settings.number(name).expect("every parameter is set");
        let span = |name| settings.span(name).expect("every parameter is set");
        let (contests, observers) = match recipe {
            Recipe::Lock => (number("locks"), 0),
            Recipe::Election => (number("elections"), number("observers")),
        };
        let config = ContenderConfig {
            recipe,
            prefix: settings.text("prefix").expect("every parameter is set").to_owned(),
            first_author: settings.number(super::ROUND).unwrap_or(0) as usize * AUTHORS_PER_ROUND,
            contests,
            ttl_s: super::ttl_s(settings),
            pause: span("pause"),
            wait_timeout: span("patience"),
            writes: number("writes"),
            careless_per_10k: number("careless") as u32,
            service_per_10k: number("service") as u32,
        };
        let clients = number("clients") as usize;
        ConcurrencyWorkload {
            contenders: (0..clients).map(|slot| Contender::new(&config, slot)).collect(),
            observers: (0..observers).map(|_| Observer::default()).collect(),
            config,
        }
    }

    fn role(&self, slot: usize) -> Role {
        let clients = self.contenders.len();
        if slot < clients {
            Role::Contender(slot)
        } else if slot < 2 * clients {
            Role::SessionRenewer(slot - clients)
        } else {
            Role::Observer(slot - 2 * clients)
        }
    }
}

impl Workload for ConcurrencyWorkload {
    fn slots(&self) -> usize {
        2 * self.contenders.len() + self.observers.len()
    }

    fn begin(&mut self, clients: &mut dyn Clients) {
        for slot in 0..self.slots() {
            wake_within(slot, self.config.pause, clients);
        }
    }

    fn woken(&mut self, slot: usize, clients: &mut dyn Clients) {
        match self.role(slot) {
            Role::Contender(at) => self.contenders[at].woken(slot, &self.config, clients),
            Role::SessionRenewer(at) => match self.contenders[at].lease_to_renew() {
                Some(held) => send(slot, Call::LeaseKeepAlive { id: held.id }, clients),
                None => clients.wake(slot, clients.now().after(IDLE)),
            },
            Role::Observer(at) => self.observers[at].woken(slot, &self.config, clients),
        }
    }

    fn completed(
        &mut self,
        slot: usize,
        operation: &Operation,
        outcome: &Outcome,
        clients: &mut dyn Clients,
    ) {
        match self.role(slot) {
            Role::Contender(at) => {
                self.contenders[at].completed(slot, operation, outcome, &self.config, clients);
            }
            Role::SessionRenewer(at) => {
                if let Call::LeaseKeepAlive { id } = operation.call
                    && is_renewal_too_late(outcome)
                {
                    self.contenders[at].note_lease_gone(id);
                }
                // As in etcd's client, a lease is renewed after a third of its TTL.
                let pause = match (self.contenders[at].lease_to_renew(), outcome) {
                    (Some(held), Outcome::Ok(_)) => {
                        Duration::from_millis(held.ttl_s as u64 * 1_000 / 3)
                    }
                    _ => IDLE,
                };
                clients.wake(slot, clients.now().after(pause));
            }
            Role::Observer(at) => {
                self.observers[at].completed(slot, outcome, &self.config, clients);
            }
        }
    }

    fn watched(&mut self, slot: usize, message: &WatchMessage, clients: &mut dyn Clients) {
        if let Role::Contender(at) = self.role(slot) {
            self.contenders[at].watched(slot, message, clients);
        }
    }
}
