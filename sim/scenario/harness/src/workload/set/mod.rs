//! `set`: clients add unique elements and read whole sets. When a set is full, a new one begins.
//!
//! A set is stored as one key per element, or as one list that is extended by compare-and-swap.
//! Reads cover the current set, a full one, or all keys. Failed additions are not retried.

#[cfg(test)]
mod tests;

use detsim_kernel::seed::Draw;
use detsim_language::value::ValueType::{Count, Percent, Rate, Text, Words};
use detsim_language::value::{Entry, Settings};
use detsim_record::{Blob, Call, Operation, Outcome, Put, Range, TxnOp};

use super::seen::Seen;
use super::{Clients, Pace, Workload, parameter, send};

/// The workload's name and parameters.
pub const ENTRY: Entry = Entry {
    name: "set",
    needs: &[],
    meaning: "clients add elements to sets and read whole sets",
    parameters: &[
        parameter("clients", Count, "5", "number of clients"),
        parameter("rate", Rate, "60/s", "requests per second of all clients together"),
        parameter("prefix", Text, "s", "key prefix"),
        parameter("elements", Count, "100", "number of elements in a set before a new set begins"),
        parameter("reads", Percent, "35%", "share of operations that read"),
        parameter("local", Percent, "10%", "share of reads that are serializable"),
        parameter(
            "as",
            Words(&["keys", "list"]),
            "keys,list",
            "how a set is stored: one key per element, or one key with a list; sets \
             alternate between the listed forms",
        ),
    ],
};

/// How a set is stored.
#[derive(Clone, Copy)]
enum Form {
    Keys,
    List,
}

#[derive(Default)]
struct Slot {
    seen: Seen,
    /// The list that is being read, and the element that will be appended to it.
    pending_append: Option<(Blob, u64)>,
}

/// The state of the `set` workload.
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
        // The parser accepts only `list` and `keys`.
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

    /// Reads the current set, an earlier one, or all sets at once.
    fn read(&self, slot: usize, clients: &mut dyn Clients) -> Call {
        let stream = clients.stream(slot);
        let serializable = stream.chance_per_10k(self.local_per_10k);
        let current_set = self.elements / self.capacity;
        let read = |set| match self.form(set) {
            Form::List => Range::get(self.name(set)),
            Form::Keys => Range::with_prefix(&self.name(set)),
        };
        let range = match stream.below(100) {
            0..70 => read(current_set),
            // An earlier set, which is full, unless there is none yet.
            70..97 => read(if current_set > 0 { stream.below(current_set) } else { current_set }),
            _ => Range::with_prefix(&Blob::text(&self.prefix)),
        };
        Call::Range(Range { serializable, ..range })
    }

    /// Adds the next element. For a list, this first reads the list, and `completed` then appends
    /// to it.
    fn add(&mut self, slot: usize) -> Call {
        let element = self.elements;
        let set = element / self.capacity;
        self.elements += 1;
        let name = self.name(set);
        match self.form(set) {
            Form::Keys => {
                let value = Blob::text(&element.to_string());
                let key = [&name.0[..], &value.0[..]].concat();
                Call::Put(Put::new(Blob(key.into()), value))
            }
            Form::List => {
                self.slots[slot].pending_append = Some((name.clone(), element));
                Call::Range(Range::get(name))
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
        send(slot, call, clients);
    }

    fn completed(
        &mut self,
        slot: usize,
        operation: &Operation,
        outcome: &Outcome,
        clients: &mut dyn Clients,
    ) {
        let Slot { seen, pending_append } = &mut self.slots[slot];
        seen.learn(&operation.call, outcome);
        if let Some((key, element)) = pending_append.take()
            && outcome.is_ok()
        {
            let value = seen.extended(&key, &[element]);
            let call =
                Call::txn(vec![seen.guard(&key)], vec![TxnOp::Put(Put::new(key, value))], vec![]);
            return send(slot, call, clients);
        }
        self.pace.rest(slot, clients);
    }
}
