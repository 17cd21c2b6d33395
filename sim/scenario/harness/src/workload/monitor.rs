//! The `monitor` workload imitates production monitoring. It scrapes each member's metrics as
//! Prometheus does, and probes its health as the kubelet and load balancers do.

use std::time::Duration;

use detsim_kernel::seed::Draw;
use detsim_language::capability::Capability;
use detsim_language::value::{Entry, Settings, ValueType};
use detsim_record::{Call, Operation, Outcome};

use super::{Clients, Workload, parameter, wake_within};

/// The workload's name and parameters.
pub const ENTRY: Entry = Entry {
    name: detsim_world::options::MONITOR,
    needs: &[Capability::Http],
    meaning: "one client scrapes the members' metrics in turn, and another probes their health",
    parameters: &[parameter(
        "every",
        ValueType::Span,
        "200ms..2s",
        "each client's pause between two requests",
    )],
};

const METRICS_PATH: &str = "/metrics";

/// The HTTP paths that each slot requests.
const PATHS: [&[&str]; 2] = [
    &[METRICS_PATH],
    &[
        "/health",
        "/health?serializable=true&exclude=NOSPACE",
        "/livez",
        "/readyz",
        "/readyz?verbose&exclude=data_corruption",
        "/readyz/linearizable_read",
        "/debug/vars",
    ],
];

/// The state of the `monitor` workload.
pub struct Monitor {
    pause: (Duration, Duration),
    /// How many requests each slot has made.
    turns: [usize; PATHS.len()],
}

impl Monitor {
    /// Creates the workload. `settings` must include the defaults.
    pub fn new(settings: &Settings) -> Monitor {
        Monitor { pause: settings.span("every").expect("every parameter is set"), turns: [0; _] }
    }
}

impl Workload for Monitor {
    fn slots(&self) -> usize {
        PATHS.len()
    }

    fn begin(&mut self, clients: &mut dyn Clients) {
        for slot in 0..self.slots() {
            wake_within(slot, self.pause, clients);
        }
    }

    fn woken(&mut self, slot: usize, clients: &mut dyn Clients) {
        let path = (*clients.stream(slot).pick(PATHS[slot])).to_owned();
        clients.invoke(slot, clients.member(self.turns[slot]), Call::Http { path });
        self.turns[slot] += 1;
    }

    fn completed(&mut self, slot: usize, _: &Operation, _: &Outcome, clients: &mut dyn Clients) {
        wake_within(slot, self.pause, clients);
    }
}

/// A workload that scrapes every member's metrics once a second, for the alerts of a benchmark.
pub struct Scraper {
    /// The number of members. Each has a slot.
    pub members: usize,
    /// Whether a scrape has ended, with or without success.
    pub has_scraped: bool,
}

const SCRAPE_INTERVAL: Duration = Duration::from_secs(1);

impl Workload for Scraper {
    fn slots(&self) -> usize {
        self.members
    }

    /// The user has not asked for this workload, and a run may end before its first scrape.
    fn needs_answer(&self) -> bool {
        self.has_scraped
    }

    fn begin(&mut self, clients: &mut dyn Clients) {
        for slot in 0..self.members {
            wake_within(slot, (Duration::ZERO, SCRAPE_INTERVAL), clients);
        }
    }

    fn woken(&mut self, slot: usize, clients: &mut dyn Clients) {
        clients.invoke(slot, clients.member(slot), Call::Http { path: METRICS_PATH.to_owned() });
    }

    fn completed(
        &mut self,
        slot: usize,
        scrape: &Operation,
        _: &Outcome,
        clients: &mut dyn Clients,
    ) {
        self.has_scraped = true;
        // The interval counts from the invocation, so that slow responses do not stretch it.
        clients.wake(slot, scrape.invoked.after(SCRAPE_INTERVAL).max(clients.now()));
    }
}
