//! `kubernetes`: the traffic of Kubernetes API servers and controllers. Writers update objects
//! conditionally, informers list and watch, compactors coordinate through a key, candidates
//! elect a leader through another, and events are attached to leases.
//!
//! Requests have the same form as an API server's. Every retry is a separate operation.

mod candidate;
mod compactor;
mod informer;
mod requests;
#[cfg(test)]
mod tests;
mod writer;

use std::time::Duration;

use detsim_language::value::ValueType::{Count, Rate, Span, Text};
use detsim_language::value::{Entry, Settings};
use detsim_record::{Operation, Outcome, WatchMessage};

use self::candidate::Candidate;
use self::compactor::Compactor;
use self::informer::Informer;
use self::writer::Writer;
use super::generator::SIZE;
use super::{Clients, Pace, Workload, parameter, send, wake_within};

/// The workload's name and parameters.
pub const ENTRY: Entry = Entry {
    name: "kubernetes",
    needs: &[],
    meaning: "Kubernetes-style writers, informers, compactors and leader election",
    parameters: &[
        parameter("writers", Count, "4", "clients that create, change and delete objects"),
        parameter("rate", Rate, "60/s", "operations per second of all writers together"),
        parameter("informers", Count, "4", "clients that list and watch a resource"),
        parameter("resources", Count, "2", "number of resources"),
        parameter("objects", Count, "20", "maximum objects per resource"),
        parameter("page", Count, "5", "objects per list page"),
        parameter(
            "open",
            Span,
            "1s..8s",
            "how long a watch is open before the informer reopens it",
        ),
        parameter("compactors", Count, "2", "clients that race to compact"),
        parameter("compact", Span, "2s..3s", "how long a compactor waits between rounds"),
        parameter(
            "candidates",
            Count,
            "2",
            "clients that compete in Kubernetes-style leader election",
        ),
        parameter("ttl", Span, "4s..10s", "TTL of Kubernetes Event objects, in whole seconds"),
        parameter("prefix", Text, "/registry/", "prefix of keys and values"),
        SIZE,
    ],
};

/// The informers begin at random moments within this time.
const INFORMERS_BEGIN_WITHIN: Duration = Duration::from_millis(500);

/// Settings shared by all slots.
struct KubernetesConfig {
    prefix: String,
    resources: u64,
    objects: u64,
    page: i64,
    ttl_s: (u64, u64),
    /// The size of values. It is 0 without `size=`, and values then have a few bytes.
    object_bytes: usize,
}

impl KubernetesConfig {
    /// The prefix of a resource's objects.
    fn resource(&self, number: u64) -> String {
        format!("{}r{number}/", self.prefix)
    }
}

/// The state of the `kubernetes` workload.
pub struct Kubernetes {
    config: KubernetesConfig,
    pace: Pace,
    open: (Duration, Duration),
    compact: (Duration, Duration),
    slots: Slots,
}

/// The workload's slots, in the order of their numbers.
struct Slots {
    writers: Vec<Writer>,
    informers: Vec<Informer>,
    compactors: Vec<Compactor>,
    candidates: Vec<Candidate>,
}

/// A slot's role.
enum Role<'a> {
    Writer(&'a mut Writer),
    Informer(&'a mut Informer),
    Compactor(&'a mut Compactor),
    Candidate(&'a mut Candidate),
}

impl Slots {
    fn role(&mut self, slot: usize) -> Role<'_> {
        let first_informer = self.writers.len();
        let first_compactor = first_informer + self.informers.len();
        let first_candidate = first_compactor + self.compactors.len();
        if slot < first_informer {
            Role::Writer(&mut self.writers[slot])
        } else if slot < first_compactor {
            Role::Informer(&mut self.informers[slot - first_informer])
        } else if slot < first_candidate {
            Role::Compactor(&mut self.compactors[slot - first_compactor])
        } else {
            Role::Candidate(&mut self.candidates[slot - first_candidate])
        }
    }
}

impl Kubernetes {
    /// Creates the workload. `settings` must include the defaults.
    pub fn new(settings: &Settings) -> Kubernetes {
        let number = |name| settings.number(name).expect("every parameter is set");
        let span = |name| settings.span(name).expect("every parameter is set");
        let prefix = settings.text("prefix").expect("every parameter is set");
        let config = KubernetesConfig {
            prefix: prefix.to_owned(),
            resources: number("resources").max(1),
            objects: number("objects"),
            page: number("page").max(1) as i64,
            ttl_s: super::ttl_s(settings),
            object_bytes: settings.number(SIZE.name).unwrap_or(0) as usize,
        };
        let writers = number("writers") as usize;
        let informer = |index| Informer::new(&config.resource(index % config.resources));
        Kubernetes {
            pace: Pace::new(number("rate"), writers),
            open: span("open"),
            compact: span("compact"),
            slots: Slots {
                writers: (0..writers).map(|slot| Writer::new(prefix, slot)).collect(),
                informers: (0..number("informers")).map(informer).collect(),
                compactors: (0..number("compactors")).map(|_| Compactor::new(prefix)).collect(),
                candidates: (0..number("candidates") as usize)
                    .map(|index| Candidate::new(prefix, writers + index))
                    .collect(),
            },
            config,
        }
    }

    /// Schedules a slot's next operation after its role's usual pause. An informer gets only its
    /// first pause here, because it chooses the later ones itself.
    fn rest(&mut self, slot: usize, clients: &mut dyn Clients) {
        let bounds = match self.slots.role(slot) {
            Role::Writer(_) => return self.pace.rest(slot, clients),
            Role::Informer(_) => (Duration::ZERO, INFORMERS_BEGIN_WITHIN),
            Role::Compactor(_) => self.compact,
            Role::Candidate(_) => candidate::EVERY,
        };
        wake_within(slot, bounds, clients);
    }
}

impl Workload for Kubernetes {
    fn slots(&self) -> usize {
        let Slots { writers, informers, compactors, candidates } = &self.slots;
        writers.len() + informers.len() + compactors.len() + candidates.len()
    }

    fn begin(&mut self, clients: &mut dyn Clients) {
        for slot in 0..self.slots() {
            self.rest(slot, clients);
        }
    }

    fn woken(&mut self, slot: usize, clients: &mut dyn Clients) {
        let now = clients.now();
        let call = match self.slots.role(slot) {
            Role::Writer(writer) => writer.call(&self.config, now, clients.stream(slot)),
            Role::Compactor(compactor) => compactor.call(),
            Role::Candidate(candidate) => candidate.call(now),
            Role::Informer(informer) if informer.is_open => {
                clients.close(slot);
                return;
            }
            Role::Informer(informer) => {
                let call = informer.call(&self.config, clients.stream(slot));
                if informer.is_open {
                    wake_within(slot, self.open, clients);
                }
                call
            }
        };
        send(slot, call, clients);
    }

    fn completed(
        &mut self,
        slot: usize,
        operation: &Operation,
        outcome: &Outcome,
        clients: &mut dyn Clients,
    ) {
        let now = clients.now();
        match self.slots.role(slot) {
            Role::Writer(writer) => writer.completed(&operation.call, outcome, now),
            Role::Candidate(candidate) => candidate.completed(outcome, now),
            Role::Informer(informer) => {
                let pause = informer.completed(outcome, clients.stream(slot));
                return wake_within(slot, pause, clients);
            }
            Role::Compactor(compactor) => {
                let compacts_next = compactor.completed(&operation.call, outcome);
                if compacts_next {
                    return clients.wake(slot, now);
                }
            }
        }
        self.rest(slot, clients);
    }

    fn watched(&mut self, slot: usize, message: &WatchMessage, _clients: &mut dyn Clients) {
        if let Role::Informer(informer) = self.slots.role(slot) {
            informer.watched(message);
        }
    }
}
