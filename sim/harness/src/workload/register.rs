//! `register`: clients read, write, delete and compare-and-swap a few keys. Values are unique, so a
//! read identifies the write it saw.

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_kernel::seed::Draw;
use detsim_language::value::{Entry, Parameter, Settings, ValueType};
use detsim_record::{
    Blob, Body, Call, Compare, DeleteRange, Operation, Operator, Outcome, Put, Range, Target, Txn,
    TxnOp,
};

use super::generator::SIZE;
use super::pool::{Pool, ZIPF};
use super::{Clients, Pace, Workload, targets};

/// The workload's name and parameters.
pub const ENTRY: Entry = Entry {
    name: "register",
    needs: &[],
    meaning: "clients read, write, delete and compare-and-swap a few keys",
    parameters: &[
        Parameter {
            name: "clients",
            kind: ValueType::Count,
            default: "4",
            meaning: "number of clients; a measured run adds more when all are busy",
        },
        Parameter {
            name: "rate",
            kind: ValueType::Ramp,
            default: "100/s",
            meaning: "operations per second of all clients together, or a ramp for the next `run`",
        },
        Parameter { name: "keys", kind: ValueType::Count, default: "4", meaning: "number of keys" },
        ZIPF,
        SIZE,
        Parameter {
            name: "timeout",
            kind: ValueType::Duration,
            default: "",
            meaning: "a shorter timeout than `option client-timeout`, so that its clients soon \
                      leave a member that does not answer",
        },
    ],
};

/// The workload.
pub struct Register {
    clients: usize,
    keys: Pool,
    pace: Pace,
    rates: (u64, u64),
    value_bytes: usize,
    timeout: Option<Duration>,
    /// Values written by each slot.
    written: Vec<u64>,
    /// The value that a slot saw last, by key.
    seen: Vec<BTreeMap<Blob, Blob>>,
}

impl Register {
    /// Creates the workload. `settings` must include the defaults.
    pub fn new(settings: &Settings) -> Register {
        let number = |name| settings.number(name).expect("every parameter is set");
        let clients = number("clients") as usize;
        let rates = settings.ramp("rate").expect("every parameter is set");
        Register {
            clients,
            keys: Pool::new("r", number("keys")).chosen(settings),
            pace: Pace::new(rates.0, clients),
            rates,
            value_bytes: settings.number(SIZE.name).unwrap_or(0) as usize,
            timeout: settings.duration("timeout"),
            written: vec![0; clients],
            seen: vec![BTreeMap::new(); clients],
        }
    }

    fn value(&mut self, slot: usize) -> Blob {
        self.written[slot] += 1;
        let mut value = format!("c{slot}-{}", self.written[slot]).into_bytes();
        value.resize(value.len().max(self.value_bytes), b'.');
        Blob(value.into())
    }

    fn call(&mut self, slot: usize, clients: &mut dyn Clients) -> Call {
        let stream = clients.stream(slot);
        let key = self.keys.key(stream);
        match stream.below(100) {
            0..35 => Call::Range(Range { key, ..Range::default() }),
            35..45 => Call::Range(Range { key, serializable: true, ..Range::default() }),
            45..80 => Call::Put(Put { key, value: self.value(slot), ..Put::default() }),
            80..85 => Call::DeleteRange(DeleteRange { key, ..DeleteRange::default() }),
            _ => self.swap(slot, key),
        }
    }

    /// If the key holds what the slot saw last, write something new, else read.
    fn swap(&mut self, slot: usize, key: Blob) -> Call {
        let target = match self.seen[slot].get(&key) {
            Some(value) => Target::Value(value.clone()),
            None => Target::Version(0),
        };
        let compare = Compare {
            key: key.clone(),
            range_end: Blob::default(),
            operator: Operator::Equal,
            target,
        };
        let put = Put { key: key.clone(), value: self.value(slot), ..Put::default() };
        Call::Txn(Box::new(Txn {
            compare: vec![compare],
            success: vec![TxnOp::Put(put)],
            failure: vec![TxnOp::Range(Range { key, ..Range::default() })],
        }))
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
        let slots = self.written.len().max(slot + 1);
        self.written.resize(slots, 0);
        self.seen.resize_with(slots, BTreeMap::new);
        let call = self.call(slot, clients);
        let member = targets(slot, clients);
        clients.invoke(slot, member, call);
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
                Some(kv) => self.seen[slot].insert(range.key.clone(), kv.value.clone()),
                None => self.seen[slot].remove(&range.key),
            };
        }
        self.pace.rest(slot, clients);
    }
}
