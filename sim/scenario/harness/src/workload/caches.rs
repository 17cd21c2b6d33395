//! The `caches` workload: watches that stay open, as those of Kubernetes' API servers do. It adds
//! their cost to a benchmark, and writes nothing itself.

use std::time::Duration;

use detsim_language::value::ValueType::{self, Count, Switch, Text};
use detsim_language::value::{Entry, Settings};
use detsim_record::{Blob, Body, Call, Operation, Outcome, Range, Reply, Watch};

use super::{Clients, Workload, parameter};

/// The workload's name and parameters.
pub const ENTRY: Entry = Entry {
    name: detsim_world::options::CACHES,
    needs: &[],
    meaning: "watches that stay open, for benchmarks",
    parameters: &[
        parameter("key", Text, "kv/", "the prefix of the watched keys, or the first of them"),
        parameter("to", Text, "", "the end of the watched keys"),
        parameter("copies", Count, "1", "number of watches of these keys"),
        parameter("idle", Count, "0", "number of watches of keys that nobody writes"),
        parameter("prev-kv", Switch, "", "asks for previous values"),
        parameter(
            "restart",
            ValueType::Duration,
            "",
            "after this time, the first copy lists its keys, and then watches them again",
        ),
        parameter("page", Count, "10000", "keys in a page of that list"),
    ],
};

/// The pause before a client tries the next member.
const BACKOFF: Duration = Duration::from_millis(100);

/// The state of the `caches` workload. Each watch has a slot, and the idle ones come last.
pub struct Caches {
    key: Blob,
    end: Blob,
    copies: usize,
    prev_kv: bool,
    restart: Option<Duration>,
    page: i64,
    /// How many requests of each slot have failed, by which it moves on to the next member.
    failures: Vec<usize>,
    /// The next page of the first slot, while it lists.
    list: Option<Range>,
    /// Whether the first slot has its watch open.
    is_watching: bool,
}

impl Caches {
    /// Creates the workload. `settings` must include the defaults.
    pub fn new(settings: &Settings) -> Caches {
        let number = |name| settings.number(name).expect("every parameter is set") as usize;
        let key = Blob::text(settings.text("key").expect("every parameter is set"));
        Caches {
            end: settings.text("to").map_or_else(|| key.prefix_end(), Blob::text),
            key,
            copies: number("copies"),
            prev_kv: settings.has("prev-kv"),
            restart: settings.duration("restart").filter(|_| number("copies") > 0),
            page: number("page") as i64,
            failures: vec![0; number("copies") + number("idle")],
            list: None,
            is_watching: false,
        }
    }

    /// The slot that only times the restart.
    fn timer(&self) -> usize {
        self.failures.len()
    }

    fn send(&mut self, slot: usize, clients: &mut dyn Clients) {
        let member = clients.member(slot + self.failures[slot]);
        if let Some(page) = self.list.clone().filter(|_| slot == 0) {
            return clients.invoke(slot, member, Call::Range(page));
        }
        let idle = Blob::text(&format!("idle/{slot}/"));
        let (key, range_end) = match slot < self.copies {
            true => (self.key.clone(), self.end.clone()),
            false => (idle.clone(), idle.prefix_end()),
        };
        self.is_watching |= slot == 0;
        let watch = Watch { key, range_end, prev_kv: self.prev_kv, ..Watch::default() };
        clients.invoke(slot, member, Call::Watch(watch));
    }
}

impl Workload for Caches {
    fn slots(&self) -> usize {
        self.timer() + 1
    }

    fn begin(&mut self, clients: &mut dyn Clients) {
        (0..self.timer()).for_each(|slot| self.send(slot, clients));
        if let Some(after) = self.restart {
            clients.wake(self.timer(), clients.now().after(after));
        }
    }

    fn woken(&mut self, slot: usize, clients: &mut dyn Clients) {
        if slot != self.timer() {
            return self.send(slot, clients);
        }
        let (key, range_end) = (self.key.clone(), self.end.clone());
        self.list = Some(Range { key, range_end, limit: self.page, ..Range::default() });
        if self.is_watching {
            clients.close(0);
        }
    }

    fn completed(
        &mut self,
        slot: usize,
        _: &Operation,
        outcome: &Outcome,
        clients: &mut dyn Clients,
    ) {
        self.is_watching &= slot != 0;
        if let Outcome::Ok(Reply { body: Body::Range(found), header }) = outcome {
            let last = found.kvs.last().filter(|_| found.more);
            self.list = self.list.take().zip(last).map(|(page, last)| Range {
                key: Blob([last.key.0.as_ref(), b"\0"].concat().into()),
                revision: if page.revision == 0 { header.revision } else { page.revision },
                ..page
            });
        }
        let is_planned = outcome.is_ok() && slot == 0;
        self.failures[slot] += usize::from(!is_planned);
        clients.wake(slot, clients.now().after(if is_planned { Duration::ZERO } else { BACKOFF }));
    }
}
