//! `append` and `wr`: transactions of several reads and writes over a few keys.
//!
//! In `append`, a write appends unique elements to a list, and a key is replaced after a number of
//! appends. In `wr`, a write puts a unique value. A transaction is either `native` (one request) or
//! `two-phase` (a read, then a write guarded by what was read). A failed guard aborts the
//! transaction. Nothing is retried.

mod draft;
#[cfg(test)]
mod tests;

use detsim_kernel::seed::Draw;
use detsim_language::value::ValueType::{Count, Percent, Rate, Text, Words};
use detsim_language::value::{Entry, Parameter, Settings};
use detsim_record::{Blob, Operation, Outcome};

use self::draft::{Draft, Step};
use super::seen::Seen;
use super::{Clients, Pace, Workload, parameter, send};

const CLIENTS: Parameter = parameter("clients", Count, "6", "number of clients");
const RATE: Parameter =
    parameter("rate", Rate, "100/s", "requests per second of all clients together");
const KEYS: Parameter = parameter("keys", Count, "3", "how many keys are in use at a time");
const OPS: Parameter = parameter("ops", Count, "4", "maximum reads and writes per transaction");
const FORMS: Parameter = parameter(
    "forms",
    Words(&["two-phase", "native"]),
    "two-phase,native",
    "one request (`native`), or a read and a guarded write",
);
const LOCAL: Parameter =
    parameter("local", Percent, "10%", "share of read-only transactions that are serializable");

/// The parameters of `append`.
pub const APPEND: Entry = Entry {
    name: "append",
    needs: &[],
    meaning: "transactions that read lists and append to them",
    parameters: &[
        CLIENTS,
        RATE,
        KEYS,
        parameter("prefix", Text, "a", "key prefix"),
        OPS,
        FORMS,
        LOCAL,
        parameter("appends", Count, "32", "append attempts on a key before a new key replaces it"),
    ],
};

/// The parameters of `wr`.
pub const WR: Entry = Entry {
    name: "wr",
    needs: &[],
    meaning: "transactions that read and write registers",
    parameters: &[
        CLIENTS,
        RATE,
        KEYS,
        parameter("prefix", Text, "t", "prefix of keys and values"),
        OPS,
        FORMS,
        LOCAL,
    ],
};

/// The share of a transaction's operations that are drawn as reads.
const READS_PER_10K: u32 = 5_000;
/// The share of appends that add two elements instead of one.
const DOUBLE_APPENDS_PER_10K: u32 = 2_000;

/// The kind of values that the workload writes.
#[derive(Clone, Copy)]
pub enum Written {
    /// The lists of `append`.
    Lists,
    /// The registers of `wr`.
    Registers,
}

/// Whether a transaction is one request, or a read followed by a guarded write.
#[derive(Clone, Copy)]
enum Form {
    TwoPhase,
    Native,
}

/// A read or a write of one key, which Jepsen calls a micro-operation.
enum Micro {
    Read(Blob),
    /// A write, with the elements to append or the number that makes the value unique.
    Write(Blob, Vec<u64>),
}

impl Micro {
    fn key(&self) -> &Blob {
        let (Micro::Read(key) | Micro::Write(key, _)) = self;
        key
    }
}

/// A key in use.
struct Active {
    /// The number that follows the prefix in the key.
    number: u64,
    /// How many writes of the key were attempted.
    writes: u64,
}

#[derive(Default)]
struct Slot {
    /// How many unique numbers the slot has used.
    numbers: u64,
    seen: Seen,
    /// The transaction whose first phase is under way.
    under_way: Option<Vec<Micro>>,
}

/// The state of the `append` or the `wr` workload.
pub struct Transactions {
    written: Written,
    prefix: String,
    pace: Pace,
    ops: u64,
    forms: Vec<Form>,
    local_per_10k: u32,
    /// The number of writes after which a key is replaced, if keys are ever replaced.
    writes_per_key: Option<u64>,
    active: Vec<Active>,
    /// The number of the key that will replace the next exhausted one.
    next_key: u64,
    slots: Vec<Slot>,
}

impl Transactions {
    /// Creates the workload. `settings` must include the defaults.
    pub fn new(written: Written, settings: &Settings) -> Transactions {
        let number = |name| settings.number(name).expect("every parameter is set");
        let clients = number("clients") as usize;
        let keys = number("keys").max(1);
        // The parser accepts only `native` and `two-phase`.
        let form = |word: &String| match word.as_str() {
            "native" => Form::Native,
            _ => Form::TwoPhase,
        };
        Transactions {
            written,
            prefix: settings.text("prefix").expect("every parameter is set").to_owned(),
            pace: Pace::new(number("rate"), clients),
            ops: number("ops").max(1),
            forms: settings.words("forms").iter().map(form).collect(),
            local_per_10k: number("local") as u32,
            // Only `append` has this parameter.
            writes_per_key: settings.number("appends").map(|appends| appends.max(1)),
            active: (0..keys).map(|number| Active { number, writes: 0 }).collect(),
            next_key: keys,
            slots: (0..clients).map(|_| Slot::default()).collect(),
        }
    }

    /// Generates a transaction. It writes each key at most once, as etcd requires. A key that
    /// reaches `writes_per_key` is replaced by a new one.
    fn draw_micros(&mut self, slot: usize, clients: &mut dyn Clients) -> Vec<Micro> {
        let stream = clients.stream(slot);
        let mut micros: Vec<Micro> = Vec::new();
        for _ in 0..stream.within(1..=self.ops) {
            let index = stream.below(self.active.len() as u64) as usize;
            let key = Blob::text(&format!("{}{}", self.prefix, self.active[index].number));
            let is_drawn_as_read = stream.chance_per_10k(READS_PER_10K);
            let is_written =
                micros.iter().any(|micro| matches!(micro, Micro::Write(other, _) if *other == key));
            if is_drawn_as_read || is_written {
                micros.push(Micro::Read(key));
                continue;
            }
            let elements = match self.written {
                Written::Lists => 1 + u64::from(stream.chance_per_10k(DOUBLE_APPENDS_PER_10K)),
                Written::Registers => 1,
            };
            let numbers = (0..elements).map(|_| self.fresh_number(slot)).collect();
            micros.push(Micro::Write(key, numbers));
            let active = &mut self.active[index];
            active.writes += 1;
            if Some(active.writes) == self.writes_per_key {
                *active = Active { number: self.next_key, writes: 0 };
                self.next_key += 1;
            }
        }
        micros
    }

    /// A fresh number, unique across slots.
    fn fresh_number(&mut self, slot: usize) -> u64 {
        let clients = self.slots.len() as u64;
        self.slots[slot].numbers += 1;
        self.slots[slot].numbers * clients + slot as u64
    }
}

impl Workload for Transactions {
    fn slots(&self) -> usize {
        self.slots.len()
    }

    fn begin(&mut self, clients: &mut dyn Clients) {
        for slot in 0..self.slots.len() {
            self.pace.rest(slot, clients);
        }
    }

    fn woken(&mut self, slot: usize, clients: &mut dyn Clients) {
        let micros = self.draw_micros(slot, clients);
        let stream = clients.stream(slot);
        let form = *stream.pick(&self.forms);
        let serializable = stream.chance_per_10k(self.local_per_10k);
        let Slot { seen, under_way, .. } = &mut self.slots[slot];
        let draft = Draft { written: self.written, prefix: &self.prefix, seen };
        let call = match draft.first(&micros, form, serializable) {
            Step::Last(call) => call,
            Step::Read(call) => {
                *under_way = Some(micros);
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
        let Slot { seen, under_way, .. } = &mut self.slots[slot];
        seen.learn(&operation.call, outcome);
        if let Some(micros) = under_way.take()
            && outcome.is_ok()
        {
            let draft = Draft { written: self.written, prefix: &self.prefix, seen };
            let call = draft.guarded(&micros);
            return send(slot, call, clients);
        }
        self.pace.rest(slot, clients);
    }
}
