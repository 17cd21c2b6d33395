//! `register`: clients read, write, delete and compare-and-swap a few keys. Values are unique
//! within one such workload, so a read identifies the write it saw.

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_kernel::seed::Draw;
use detsim_language::value::{Entry, Settings, ValueType};
use detsim_record::{Blob, Body, Call, DeleteRange, Operation, Outcome, Put, Range, Target, TxnOp};

use super::generator::{SIZE, ValueGenerator};
use super::pool::{Pool, ZIPF};
use super::{Clients, Pace, Workload, parameter, send, write_or_read};

/// The workload's name and parameters.
pub const ENTRY: Entry = Entry {
    name: "register",
    needs: &[],
    meaning: "clients read, write, delete and compare-and-swap a few keys",
    parameters: &[
        parameter(
            "clients",
            ValueType::Count,
            "4",
            "number of clients; a measured run adds more when all are busy",
        ),
        parameter(
            "rate",
            ValueType::Ramp,
            "100/s",
            "operations per second of all clients together, or a ramp for the next `run`",
        ),
        parameter("keys", ValueType::Count, "4", "number of keys"),
        ZIPF,
        SIZE,
        parameter(
            "timeout",
            ValueType::Duration,
            "",
            "a client timeout below `option client-timeout`, so that clients soon leave a silent \
             member",
        ),
    ],
};

/// The state of the `register` workload.
pub struct Register {
    clients: usize,
    keys: Pool,
    pace: Pace,
    rates: (u64, u64),
    value_bytes: usize,
    timeout: Option<Duration>,
    /// The slots up to the highest one that has been woken. A measured run may exceed `clients`.
    slots: Vec<Slot>,
}

struct Slot {
    generator: ValueGenerator,
    /// The value of each key at the slot's last get. The read in a failed swap is not used.
    seen: BTreeMap<Blob, Blob>,
}

impl Register {
    /// Creates the workload. `settings` must include the defaults.
    pub fn new(settings: &Settings) -> Register {
        let number = |name| settings.number(name).expect("every parameter is set");
        let clients = number("clients") as usize;
        let rates @ (first_rate, _) = settings.ramp("rate").expect("every parameter is set");
        Register {
            clients,
            keys: Pool::new("r", number("keys")).with_zipf(settings),
            pace: Pace::new(first_rate, clients),
            rates,
            // `size=` has no default. Without it, values are not padded.
            value_bytes: settings.number(SIZE.name).unwrap_or(0) as usize,
            timeout: settings.duration("timeout"),
            slots: Vec::new(),
        }
    }

    fn value(&mut self, slot: usize) -> Blob {
        self.slots[slot].generator.value(self.value_bytes)
    }

    fn call(&mut self, slot: usize, clients: &mut dyn Clients) -> Call {
        let stream = clients.stream(slot);
        let key = self.keys.key(stream);
        match stream.below(100) {
            0..35 => Call::Range(Range::get(key)),
            35..45 => Call::Range(Range { key, serializable: true, ..Range::default() }),
            45..80 => Call::Put(Put::new(key, self.value(slot))),
            80..85 => Call::DeleteRange(DeleteRange::key(key)),
            _ => self.swap(slot, key),
        }
    }

    /// A compare-and-swap: writes a new value if the key is as at the slot's last get, and
    /// otherwise reads the key.
    fn swap(&mut self, slot: usize, key: Blob) -> Call {
        let target = match self.slots[slot].seen.get(&key) {
            Some(value) => Target::Value(value.clone()),
            None => Target::Version(0),
        };
        let put = TxnOp::Put(Put::new(key.clone(), self.value(slot)));
        write_or_read(&key, target, put)
    }
}

impl Workload for Register {
    fn slots(&self) -> usize {
        self.clients
    }

    fn rates(&self) -> Option<(u64, u64)> {
        Some(self.rates)
    }

    fn timeout(&self) -> Option<Duration> {
        self.timeout
    }

    fn begin(&mut self, clients: &mut dyn Clients) {
        for slot in 0..self.clients {
            self.pace.rest(slot, clients);
        }
    }

    fn woken(&mut self, slot: usize, clients: &mut dyn Clients) {
        // A measured run adds slots as it needs them.
        for new in self.slots.len()..=slot {
            self.slots
                .push(Slot { generator: ValueGenerator::new("", new), seen: BTreeMap::new() });
        }
        let call = self.call(slot, clients);
        send(slot, call, clients);
    }

    fn completed(
        &mut self,
        slot: usize,
        operation: &Operation,
        outcome: &Outcome,
        clients: &mut dyn Clients,
    ) {
        if let Call::Range(range) = &operation.call
            && let Outcome::Ok(reply) = outcome
            && let Body::Range(body) = &reply.body
        {
            match body.kvs.first() {
                Some(kv) => self.slots[slot].seen.insert(range.key.clone(), kv.value.clone()),
                None => self.slots[slot].seen.remove(&range.key),
            };
        }
        self.pace.rest(slot, clients);
    }
}
