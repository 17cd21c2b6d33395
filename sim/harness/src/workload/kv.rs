//! `kv`: plain puts and gets at a given rate, as etcd's own `benchmark` sends them. It is meant for
//! measurements, and is always an open loop.

use detsim_kernel::seed::Draw;
use detsim_language::value::{Entry, Settings, ValueType};
use detsim_record::{Blob, Call, Operation, Outcome, Put, Range};

use super::generator::ValueGenerator;
use super::{Clients, ROUND, Workload, parameter};

/// The workload's name and parameters.
pub const ENTRY: Entry = Entry {
    name: "kv",
    needs: &[],
    meaning: "puts and gets of random keys, for benchmarks; there are as many clients as the rate needs",
    parameters: &[
        parameter(
            "rate",
            ValueType::Ramp,
            "200/s",
            "requests per second, or a ramp that lasts for the next `run`",
        ),
        parameter("reads", ValueType::Percent, "50%", "share of linearizable gets"),
        parameter("keys", ValueType::Count, "1000", "number of keys"),
        parameter("key-size", ValueType::Size, "16", "bytes of a key"),
        parameter("size", ValueType::Size, "256", "bytes of a value"),
    ],
};

/// The workload.
pub struct Kv {
    rates: (u64, u64),
    reads_per_10k: u32,
    keys: u64,
    key_bytes: usize,
    value_bytes: usize,
    values: ValueGenerator,
    /// Requests go to the members in turn.
    sent: usize,
}

impl Kv {
    /// Creates the workload. `settings` must include the defaults.
    pub fn new(settings: &Settings) -> Kv {
        let number = |name| settings.number(name).expect("every parameter is set");
        Kv {
            rates: settings.ramp("rate").expect("every parameter is set"),
            reads_per_10k: number("reads") as u32,
            keys: number("keys").max(1),
            key_bytes: number("key-size") as usize,
            value_bytes: number("size") as usize,
            values: ValueGenerator::new("kv", settings.number(ROUND).unwrap_or(0) as usize),
            sent: 0,
        }
    }
}

impl Workload for Kv {
    fn slots(&self) -> usize {
        1
    }

    fn rates(&self) -> Option<(u64, u64)> {
        Some(self.rates)
    }

    fn begin(&mut self, _: &mut dyn Clients) {}

    fn woken(&mut self, slot: usize, clients: &mut dyn Clients) {
        let stream = clients.stream(slot);
        let mut key = format!("kv/{}.", stream.below(self.keys)).into_bytes();
        key.resize(key.len().max(self.key_bytes), b'.');
        let key = Blob(key.into());
        let call = match stream.chance_per_10k(self.reads_per_10k) {
            true => Call::Range(Range { key, ..Range::default() }),
            false => {
                Call::Put(Put { key, value: self.values.value(self.value_bytes), ..Put::default() })
            }
        };
        self.sent += 1;
        clients.invoke(slot, clients.member(self.sent), call);
    }

    fn completed(&mut self, _: usize, _: &Operation, _: &Outcome, _: &mut dyn Clients) {}
}
