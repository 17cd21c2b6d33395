//! The `kv` workload: plain puts and gets, for measurements. With a rate, it is an open loop. With
//! a number of clients, it is a closed loop like etcd's own `benchmark` tool.

use std::time::Duration;

use detsim_kernel::seed::Draw;
use detsim_language::value::ValueType::{Count, Percent, Ramp, Size, Switch, Text};
use detsim_language::value::{Entry, Settings};
use detsim_record::{Blob, Call, MemberIndex, Operation, Outcome, Put, Range};

use super::generator::ValueGenerator;
use super::{Clients, ROUND, VIA_INDEX, Workload, parameter};

/// The workload's name and parameters.
pub const ENTRY: Entry = Entry {
    name: detsim_world::options::KV,
    needs: &[],
    meaning: "puts and gets of random keys for benchmarks, in an open or a closed loop",
    parameters: &[
        parameter(
            "rate",
            Ramp,
            "200/s",
            "requests per second, or a ramp that lasts for the next `run`",
        ),
        parameter("reads", Percent, "50%", "share of gets"),
        parameter("serializable", Switch, "", "makes gets serializable"),
        parameter(
            "clients",
            Count,
            "",
            "number of clients in a closed loop, instead of a rate; each sends again after a \
             response",
        ),
        parameter(
            "via",
            Text,
            "",
            "the member that gets all requests: a name, `leader` or `follower`; otherwise all in \
             turn",
        ),
        parameter("keys", Count, "1000", "number of keys"),
        parameter("key-size", Size, "16", "bytes of a key"),
        parameter("size", Size, "256", "bytes of a value"),
    ],
};

/// The pause of a closed loop's client after an error. Without it, errors that take no simulated
/// time would loop forever.
const BACKOFF: Duration = Duration::from_millis(25);

/// The state of the `kv` workload.
pub struct Kv {
    /// The requests per second before and after a ramp, or `None` for a closed loop.
    rates: Option<(u64, u64)>,
    clients: usize,
    via: Option<MemberIndex>,
    serializable: bool,
    reads_per_10k: u32,
    keys: u64,
    key_bytes: usize,
    value_bytes: usize,
    values: ValueGenerator,
    /// The number of requests so far, by which they are sent to the members in turn.
    sent: usize,
}

impl Kv {
    /// Creates the workload. `settings` must include the defaults.
    pub fn new(settings: &Settings) -> Kv {
        let number = |name| settings.number(name).expect("every parameter is set");
        Kv {
            rates: settings.ramp("rate"),
            clients: settings.number("clients").unwrap_or(1) as usize,
            via: settings.number(VIA_INDEX).map(|index| MemberIndex(index as usize)),
            serializable: settings.has("serializable"),
            reads_per_10k: number("reads") as u32,
            keys: number("keys").max(1),
            key_bytes: number("key-size") as usize,
            value_bytes: number("size") as usize,
            // All clients share one generator. The round takes the place of its slot number, so
            // that the values differ from those of an earlier `kv` workload.
            values: ValueGenerator::new("kv", settings.number(ROUND).unwrap_or(0) as usize),
            sent: 0,
        }
    }
}

impl Workload for Kv {
    fn slots(&self) -> usize {
        self.clients
    }

    fn rates(&self) -> Option<(u64, u64)> {
        self.rates
    }

    /// Starts a closed loop. In an open loop, the runner wakes a slot whenever a request is due.
    fn begin(&mut self, clients: &mut dyn Clients) {
        if self.rates.is_none() {
            for slot in 0..self.clients {
                self.woken(slot, clients);
            }
        }
    }

    fn woken(&mut self, slot: usize, clients: &mut dyn Clients) {
        let stream = clients.stream(slot);
        let mut key = format!("kv/{}.", stream.below(self.keys)).into_bytes();
        key.resize(key.len().max(self.key_bytes), b'.');
        let key = Blob(key.into());
        let call = if stream.chance_per_10k(self.reads_per_10k) {
            Call::Range(Range { key, serializable: self.serializable, ..Range::default() })
        } else {
            Call::Put(Put::new(key, self.values.value(self.value_bytes)))
        };
        self.sent += 1;
        clients.invoke(slot, self.via.unwrap_or(clients.member(self.sent)), call);
    }

    fn completed(
        &mut self,
        slot: usize,
        _: &Operation,
        outcome: &Outcome,
        clients: &mut dyn Clients,
    ) {
        if self.rates.is_none() {
            let pause = if outcome.is_ok() { Duration::ZERO } else { BACKOFF };
            clients.wake(slot, clients.now().after(pause));
        }
    }
}
