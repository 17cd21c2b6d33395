//! Histories of one register: ten clients read, write and swap, and each operation takes effect at
//! some moment of its interval. One in twenty is never answered, and takes effect late or not at
//! all.

use crate::objects::{Access, CellAccess, Effects, End, History, Operation};
use detsim_kernel::seed::{Draw, Stream, Streams};

const CLIENTS: u64 = 10;

struct Register {
    rng: Stream,
    /// The number of distinct values; `None` makes every written value unique.
    values: Option<u64>,
    written: u64,
    held: String,
    operations: Vec<Operation>,
    accesses: Vec<Access>,
    now: u64,
}

/// A client's operation in progress.
#[derive(Clone, Copy)]
struct Running {
    operation: usize,
    has_effect: bool,
    is_unknown: bool,
}

/// A linearizable history of one register.
pub fn register(seed: u64, count: usize, values: Option<u64>) -> History {
    let mut register = Register {
        rng: Streams::new(seed).stream("register"),
        values,
        written: 0,
        held: "nil".to_owned(),
        operations: Vec::with_capacity(count),
        accesses: Vec::with_capacity(count),
        now: 0,
    };
    let mut clients: Vec<Option<Running>> = vec![None; CLIENTS as usize];
    let mut late = Vec::new();
    while register.operations.len() < count || clients.iter().any(Option::is_some) {
        register.now += 1;
        if !late.is_empty() && register.rng.below(20) == 0 {
            let operation = late.swap_remove(register.rng.below(late.len() as u64) as usize);
            if register.rng.below(2) == 0 {
                register.take_effect(operation);
                register.operations[operation].end = End::Unknown;
            }
        }
        let client = register.rng.below(CLIENTS) as usize;
        clients[client] = match clients[client] {
            None if register.operations.len() < count => Some(register.invoke(client as u32)),
            None => None,
            Some(Running { operation, is_unknown: true, .. }) => {
                late.push(operation);
                None
            }
            Some(running) if running.has_effect => {
                register.operations[running.operation].returned = register.now;
                None
            }
            Some(running) => {
                register.take_effect(running.operation);
                Some(Running { has_effect: true, ..running })
            }
        };
    }
    let touch = |access| vec![CellAccess { key: "register".to_owned(), access, version: None }];
    let touches = register.accesses.into_iter().map(touch).collect();
    History { operations: register.operations, effects: Effects::States("nil".to_owned(), touches) }
}

impl Register {
    fn value(&mut self) -> String {
        self.written += 1;
        self.values.map_or(self.written, |values| self.rng.below(values)).to_string()
    }

    fn invoke(&mut self, process: u32) -> Running {
        let access = match self.rng.below(10) {
            0..=3 => Access::Read(String::new()),
            4..=7 => Access::Write(self.value()),
            _ => Access::Swap(self.held.clone(), self.value()),
        };
        self.accesses.push(access);
        let operation = self.operations.len();
        self.operations.push(Operation {
            process,
            text: format!("operation {operation}"),
            location: format!("line {operation}"),
            invoked: self.now,
            returned: u64::MAX,
            times: (self.now, self.now),
            end: End::Unknown,
        });
        Running { operation, has_effect: false, is_unknown: self.rng.below(20) == 0 }
    }

    /// The operation takes effect now.
    fn take_effect(&mut self, operation: usize) {
        let end = match &mut self.accesses[operation] {
            Access::Read(found) => {
                found.clone_from(&self.held);
                End::Done
            }
            Access::Write(new) => {
                self.held.clone_from(new);
                End::Done
            }
            Access::Swap(old, new) if *old == self.held => {
                self.held.clone_from(new);
                End::Done
            }
            _ => End::Failed,
        };
        self.operations[operation].end = end;
    }
}

/// Makes a read near the end return the value of a much earlier read.
pub fn read_from_the_past(history: &mut History) {
    let Effects::States(_, touches) = &mut history.effects else { panic!("it is of a register") };
    let is_read = |index: &usize| {
        matches!(touches[*index][0].access, Access::Read(_))
            && history.operations[*index].end == End::Done
    };
    let old = (touches.len() / 3..).find(is_read).expect("there are reads");
    let late = (touches.len() * 9 / 10..).find(is_read).expect("there are reads");
    touches[late][0].access = touches[old][0].access.clone();
}
