//! `set`: clients add unique elements and read whole sets. When a set is full, a new one begins.
//!
//! A set is stored as one key per element, or as one list that is extended by compare-and-swap.
//! Reads cover the current set, a full one, or all keys. Failed additions are not retried.

#[cfg(test)]
mod tests;

use detsim_kernel::seed::Draw;
use detsim_language::value::{Entry, Parameter, Settings, ValueType};
use detsim_record::{Blob, Call, Operation, Outcome, Put, Range, Txn, TxnOp};

use super::generator::prefix_end;
use super::seen::{Seen, get};
use super::{Clients, Pace, Workload, targets};

/// The workload's name and parameters.
pub const ENTRY: Entry = Entry {
    name: "set",
    needs: &[],
    meaning: "clients add elements to sets and read whole sets",
    parameters: &[
        Parameter {
            name: "clients",
            kind: ValueType::Count,
            default: "5",
            meaning: "number of clients",
        },
        Parameter {
            name: "rate",
            kind: ValueType::Rate,
            default: "60/s",
            meaning: "requests per second of all clients together",
        },
        Parameter { name: "prefix", kind: ValueType::Text, default: "s", meaning: "key prefix" },
        Parameter {
            name: "elements",
            kind: ValueType::Count,
            default: "100",
            meaning: "how many elements are added to a set before a new set is started",
        },
        Parameter {
            name: "reads",
            kind: ValueType::Percent,
            default: "35%",
            meaning: "share of operations that read",
        },
        Parameter {
            name: "local",
            kind: ValueType::Percent,
            default: "10%",
            meaning: "share of reads that are serializable",
        },
        Parameter {
            name: "as",
            kind: ValueType::Words(&["keys", "list"]),
            default: "keys,list",
            meaning: "how a set is stored: one key per element, or one key with a list; sets \
                      alternate between the listed forms",
        },
    ],
};

/// How a set is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Keys,
    List,
}

/// Which set is read.
#[derive(Clone, Copy, Debug)]
enum SetRead {
    InUse,
    Full,
    Everything,
}

const SET_READS: [(u64, SetRead); 3] =
    [(70, SetRead::InUse), (27, SetRead::Full), (3, SetRead::Everything)];

#[derive(Default)]
struct Slot {
    seen: Seen,
    /// The list that is read, and the element that is to be appended to it.
    under_way: Option<(Blob, u64)>,
}

/// The workload.
pub struct Sets {
    prefix: String,
    pace: Pace,
    capacity: u64,
    reads_per_10k: u32,
    local_per_10k: u32,
    forms: Vec<Form>,
    /// The number of attempted additions, across all sets.
    elements: u64,
    slots: Vec<Slot>,
}

impl Sets {
    /// Creates the workload. `settings` must include the defaults.
    pub fn new(settings: &Settings) -> Sets {
        let number = |name| settings.number(name).expect("every parameter is set");
        let clients = number("clients") as usize;
        let form = |word: &String| match word.as_str() {
            "list" => Form::List,
            _ => Form::Keys,
        };
        Sets {
            prefix: settings.text("prefix").expect("every parameter is set").to_owned(),
            pace: Pace::new(number("rate"), clients),
            capacity: number("elements").max(1),
            reads_per_10k: number("reads") as u32,
            local_per_10k: number("local") as u32,
            forms: settings.words("as").iter().map(form).collect(),
            elements: 0,
            slots: (0..clients).map(|_| Slot::default()).collect(),
        }
    }

    fn form(&self, set: u64) -> Form {
        self.forms[(set % self.forms.len() as u64) as usize]
    }

    /// The key of a list, or the prefix of a set's element keys.
    fn name(&self, set: u64) -> Blob {
        match self.form(set) {
            Form::Keys => Blob::text(&format!("{}{set}-", self.prefix)),
            Form::List => Blob::text(&format!("{}{set}", self.prefix)),
        }
    }

    fn read(&self, slot: usize, clients: &mut dyn Clients) -> Call {
        let stream = clients.stream(slot);
        let serializable = stream.chance_per_10k(self.local_per_10k);
        let in_use = self.elements / self.capacity;
        let set = match stream.weigh(&SET_READS) {
            SetRead::Everything => {
                let key = Blob::text(&self.prefix);
                let range_end = prefix_end(&key);
                return Call::Range(Range { key, range_end, serializable, ..Range::default() });
            }
            SetRead::Full if in_use > 0 => stream.below(in_use),
            _ => in_use,
        };
        let key = self.name(set);
        match self.form(set) {
            Form::List => Call::Range(get(&key, serializable)),
            Form::Keys => {
                let range_end = prefix_end(&key);
                Call::Range(Range { key, range_end, serializable, ..Range::default() })
            }
        }
    }

    /// Adds the next element, or reads the list that it is to be added to.
    fn add(&mut self, slot: usize) -> Call {
        let element = self.elements;
        let set = element / self.capacity;
        self.elements += 1;
        let name = self.name(set);
        match self.form(set) {
            Form::Keys => {
                let mut key = name.0.to_vec();
                key.extend_from_slice(element.to_string().as_bytes());
                let value = Blob::text(&element.to_string());
                Call::Put(Put { key: Blob(key.into()), value, ..Put::default() })
            }
            Form::List => {
                self.slots[slot].under_way = Some((name.clone(), element));
                Call::Range(get(&name, false))
            }
        }
    }
}

impl Workload for Sets {
    fn slots(&self) -> usize {
        self.slots.len()
    }

    fn begin(&mut self, clients: &mut dyn Clients) {
        for slot in 0..self.slots.len() {
            self.pace.rest(slot, clients);
        }
    }

    fn woken(&mut self, slot: usize, clients: &mut dyn Clients) {
        let is_read = clients.stream(slot).chance_per_10k(self.reads_per_10k);
        let call = if is_read { self.read(slot, clients) } else { self.add(slot) };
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
        let Slot { seen, under_way } = &mut self.slots[slot];
        seen.learn(&operation.call, outcome);
        if let Some((key, element)) = under_way.take()
            && let Outcome::Ok(_) = outcome
        {
            let value = seen.extended(&key, &[element]);
            let call = Call::Txn(Box::new(Txn {
                compare: vec![seen.guard(&key)],
                success: vec![TxnOp::Put(Put { key, value, ..Put::default() })],
                failure: Vec::new(),
            }));
            let member = targets(slot, clients);
            return clients.invoke(slot, member, call);
        }
        self.pace.rest(slot, clients);
    }
}
