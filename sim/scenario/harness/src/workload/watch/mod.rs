//! The `watch` workload. Some clients write. Others watch from past, current or future revisions,
//! or resume their last watch. One client may compact concurrently.

mod compactor;
#[cfg(test)]
mod tests;
mod watcher;
mod writer;

use std::time::Duration;

use detsim_kernel::seed::Draw;
use detsim_language::value::ValueType::{Count, Percent, Rate, Size, Span, Text, Words};
use detsim_language::value::{Entry, Settings};
use detsim_record::{Operation, Outcome, WatchMessage};

use self::compactor::Compactor;
use self::watcher::{Watcher, WatcherConfig};
use self::writer::Writer;
use super::generator::{PADDING, ValueGenerator};
use super::pool::{Pool, ZIPF};
use super::{Clients, Pace, Workload, parameter, send, wake_within};

/// The workload's name and parameters.
pub const ENTRY: Entry = Entry {
    name: "watch",
    needs: &[],
    meaning: "clients write keys, others watch them from past, present and future revisions",
    parameters: &[
        parameter("writers", Count, "4", "clients that write"),
        parameter(
            "watchers",
            Count,
            "4",
            "number of watching clients; each has one watch open at a time",
        ),
        parameter("rate", Rate, "100/s", "writes per second of all writers together"),
        parameter("keys", Count, "16", "number of keys"),
        ZIPF,
        parameter("prefix", Text, "w", "prefix of keys and values"),
        parameter("large", Size, "8KB", "size of large values; one write in sixteen is large"),
        PADDING,
        parameter(
            "open",
            Span,
            "200ms..3s",
            "how long a watch stays open; one watch in eight stays open four times as long",
        ),
        parameter(
            "slow",
            Size,
            "16KB",
            "bytes per second that a slow watcher reads; one watch in six is slow",
        ),
        parameter("whole", Percent, "5%", "share of new watches that start at the first revision"),
        parameter("invalid", Percent, "1%", "share of deliberately invalid watches"),
        parameter(
            "shared",
            Percent,
            "30%",
            "share of fast watches that are multiplexed, on two streams per member",
        ),
        parameter(
            "slow-shared",
            Percent,
            "0%",
            "share of slow watches that are multiplexed on one stream per member",
        ),
        parameter(
            "slow-beside",
            Percent,
            "0%",
            "share of slow watches that share a stream with fast ones, among those not \
             chosen by `slow-shared`",
        ),
        parameter(
            "require-leader",
            Percent,
            "0%",
            "share of watches that require a leader (`hasleader`)",
        ),
        parameter(
            "compact",
            Span,
            "",
            "interval at which an extra client compacts; no compaction if unset",
        ),
        parameter(
            "avoid",
            Words(&["nothing", "previous", "progress-requests", "negative-revision"]),
            "nothing",
            "watch features that are never used; on real etcd, those that trigger known bugs",
        ),
    ],
};

/// The delay between two watches.
const BETWEEN: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(50));
/// The delay after a failed watch.
const AFTER_FAILURE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(200));

/// One watch in this many stays open longer than `open=` says. The help of `open=` quotes this
/// number and the next.
const LONG_WATCH_ONE_IN: u64 = 8;
/// How many times as long such a watch stays open.
const LONG_WATCH_FACTOR: u32 = 4;

/// The state of the `watch` workload.
pub struct WatchWorkload {
    pool: Pool,
    pace: Pace,
    config: WatcherConfig,
    slots: Slots,
}

/// The workload's slots, in the order of their numbers.
struct Slots {
    writers: Vec<Writer>,
    watchers: Vec<Watcher>,
    compactor: Option<Compactor>,
}

/// A slot's role.
enum Role<'a> {
    Writer(&'a mut Writer),
    Watcher(&'a mut Watcher),
    Compactor(&'a mut Compactor),
}

impl WatchWorkload {
    /// Creates the workload. `settings` must include the defaults.
    pub fn new(settings: &Settings) -> WatchWorkload {
        let number = |name| settings.number(name).expect("every parameter is set");
        let prefix = settings.text("prefix").expect("every parameter is set");
        let avoids = |what| settings.words("avoid").iter().any(|word| word == what);
        let writers = number("writers") as usize;
        let large_bytes = number("large") as usize;
        let pool = Pool::new(prefix, number("keys")).with_zipf(settings);
        let values = |slot| ValueGenerator::new(prefix, slot).padded(settings, writers);
        WatchWorkload {
            pace: Pace::new(number("rate"), writers),
            slots: Slots {
                writers: (0..writers)
                    .map(|slot| Writer { generator: values(slot), large_bytes })
                    .collect(),
                watchers: (0..number("watchers")).map(|_| Watcher::default()).collect(),
                compactor: settings
                    .span("compact")
                    .map(|every| Compactor::new(every, pool.read_all())),
            },
            config: WatcherConfig {
                open: settings.span("open").expect("every parameter is set"),
                slow_bytes_per_s: number("slow"),
                whole_per_10k: number("whole"),
                invalid_per_10k: number("invalid") as u32,
                shared_per_10k: number("shared") as u32,
                slow_shared_per_10k: number("slow-shared") as u32,
                slow_beside_per_10k: number("slow-beside") as u32,
                require_leader_per_10k: number("require-leader") as u32,
                avoids_previous: avoids("previous"),
                avoids_progress_requests: avoids("progress-requests"),
                avoids_negative_revision: avoids("negative-revision"),
            },
            pool,
        }
    }
}

impl Slots {
    fn role(&mut self, slot: usize) -> Role<'_> {
        if slot < self.writers.len() {
            return Role::Writer(&mut self.writers[slot]);
        }
        match self.watchers.get_mut(slot - self.writers.len()) {
            Some(watcher) => Role::Watcher(watcher),
            None => Role::Compactor(self.compactor.as_mut().expect("the last slot compacts")),
        }
    }
}

impl Workload for WatchWorkload {
    fn slots(&self) -> usize {
        let Slots { writers, watchers, compactor } = &self.slots;
        writers.len() + watchers.len() + usize::from(compactor.is_some())
    }

    fn begin(&mut self, clients: &mut dyn Clients) {
        for slot in 0..self.slots() {
            match self.slots.role(slot) {
                Role::Writer(_) => self.pace.rest(slot, clients),
                Role::Watcher(_) => wake_within(slot, BETWEEN, clients),
                Role::Compactor(compactor) => wake_within(slot, compactor.every, clients),
            }
        }
    }

    fn woken(&mut self, slot: usize, clients: &mut dyn Clients) {
        let call = match self.slots.role(slot) {
            Role::Writer(writer) => writer.call(&self.pool, clients.stream(slot)),
            Role::Compactor(compactor) => compactor.call(clients.stream(slot)),
            // The timer of an open watch says that its time is over.
            Role::Watcher(watcher) if watcher.is_open => {
                clients.close(slot);
                return;
            }
            Role::Watcher(watcher) => {
                let call = watcher.call(&self.pool, &self.config, clients.stream(slot));
                let is_long = clients.stream(slot).one_in(LONG_WATCH_ONE_IN);
                let factor = if is_long { LONG_WATCH_FACTOR } else { 1 };
                let (low, high) = self.config.open;
                wake_within(slot, (low * factor, high * factor), clients);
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
        match self.slots.role(slot) {
            Role::Writer(_) => self.pace.rest(slot, clients),
            Role::Watcher(watcher) => {
                watcher.ended(outcome);
                wake_within(slot, if outcome.is_ok() { BETWEEN } else { AFTER_FAILURE }, clients);
            }
            Role::Compactor(compactor) => {
                let pause = compactor.completed(operation, outcome);
                wake_within(slot, pause, clients);
            }
        }
    }

    fn watched(&mut self, slot: usize, message: &WatchMessage, _clients: &mut dyn Clients) {
        if let Role::Watcher(watcher) = self.slots.role(slot) {
            watcher.watched(message);
        }
    }
}
